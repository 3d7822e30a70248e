//! Puts that are effects of an ack or of a schedule.

use std::collections::BTreeSet;

use futures::future;

use crate::consensus::register::RegisterError;
use crate::queue::item::{ItemAnswer, ItemChange, PutItem};
use crate::queue::{NewItem, QueueError, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::ticket::Ticket;
use crate::types::token::Token;

impl Queues {
    /// Refuses items with these ids if they would take the queue above its `max_items`, while the item `leaving`
    /// is acked. A known id adds nothing.
    pub(crate) async fn check_room(
        &self,
        queue: &QueueName,
        ids: &[Option<&ItemId>],
        leaving: Option<&ItemId>,
        deadline: Moment,
    ) -> Result<(), QueueError> {
        let options = self.options.or_default(queue, deadline).await?;
        let max = options.max_items;
        let mut named = ids.iter().flatten().copied().collect::<BTreeSet<_>>();
        let count = named.len() + ids.iter().filter(|id| id.is_none()).count();
        let mut added = (count as u64).saturating_sub(leaving.is_some().into());
        if max == 0 || added == 0 {
            return Ok(());
        }
        let items = self.index.alive(queue, max.saturating_sub(added), deadline).await?;
        if items + added > max {
            // Without a retention, the ack makes its own id unknown.
            named.retain(|id| Some(*id) != leaving || !options.done_retention.is_zero());
            let known = future::try_join_all(named.iter().map(|id| self.known(queue, id, deadline))).await?;
            added = added.saturating_sub(known.into_iter().flatten().count() as u64);
        }
        let fits = added == 0 || items + added <= max;
        fits.then_some(()).ok_or_else(|| QueueError::QueueFull { queue: queue.clone(), items, max })
    }

    /// Puts the item if its id still has the ticket. Returns [`ItemAnswer::Put`], [`ItemAnswer::Known`], or
    /// [`ItemAnswer::NotReady`] if there was no ticket.
    pub(crate) async fn redeem(
        &self,
        ticket: Ticket,
        queue: &QueueName,
        id: &ItemId,
        item: &NewItem,
        deadline: Moment,
    ) -> Result<ItemAnswer, RegisterError> {
        let NewItem { content, delay, .. } = item;
        self.options.create_for_items(queue, deadline).await?;
        let order = match &content.group {
            Some(group) => self.heads.groups.get(queue, group, deadline).draw(None).await?.last,
            None => self.items.cluster().next_ballot().token,
        };
        let guard = self.wait_queues.wake_guard(queue);
        let (answer, work) =
            self.items.change(queue, id, self.redemption(ticket, item, order), deadline).await?;
        guard.disarm();
        self.items.meter().put.add((answer == ItemAnswer::Put).into());
        self.items.meter().duplicates.add(matches!(answer, ItemAnswer::Known(_)).into());
        if content.group.is_none() && answer == ItemAnswer::Put {
            self.wait_queues.note_ready(queue, id, content, order, *delay);
        }
        self.heads.pass_on(queue, work, deadline).await;
        self.keep_queue(queue, deadline).await;
        Ok(answer)
    }

    /// Removes the ticket of a put that will not happen. The id may have an item whose turn has ended.
    pub(crate) async fn discard(
        &self,
        queue: &QueueName,
        id: &ItemId,
        ticket: Ticket,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let (_, work) = self.items.change(queue, id, ItemChange::Discard(ticket), deadline).await?;
        self.heads.pass_on(queue, work, deadline).await;
        Ok(())
    }

    /// The change that puts the item of an effect.
    pub(crate) fn redemption(&self, ticket: Ticket, item: &NewItem, order: Token) -> ItemChange {
        let put = PutItem {
            content: item.content.clone(),
            order,
            put_by: self.items.cluster().proposer,
            now_unix_ms: self.items.runtime().clock.wall_unix_ms(),
            delay: item.delay,
            lease: None,
        };
        ItemChange::Redeem(ticket, Box::new(put))
    }
}
