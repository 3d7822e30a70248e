//! What the comparison does for the registers of queues: it removes what has expired, and finishes what a
//! daemon left behind that neither a claim nor a chore finds.

use futures::FutureExt;
use futures::future::BoxFuture;

use super::chore::value::Chore;
use crate::consensus::register::Sweep;
use crate::queue::calls::queues::Queues;
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::item::change::ItemChange;
use crate::queue::item::value::split;
use crate::runtime::Moment;
use crate::types::ids::{GroupName, ItemId, QueueName, ScheduleName};
use crate::types::kind::{KIND_GROUP, KIND_ITEM, KIND_KEY, KIND_LIMITER, KIND_QUEUE, KIND_SCHEDULE};

impl Sweep for Queues {
    fn letters(&self) -> &'static [char] {
        &[KIND_ITEM, KIND_GROUP, KIND_KEY, KIND_LIMITER, KIND_QUEUE, KIND_SCHEDULE]
    }

    fn sweep<'a>(&'a self, letter: char, name: &'a str) -> BoxFuture<'a, bool> {
        self.core.sweep(letter, name).map(|is_changed| is_changed == Some(true)).boxed()
    }

    /// Finds done items whose ids need not be remembered any more.
    fn find_unused<'a>(&'a self, found: &'a (dyn Fn(&str) + Send + Sync)) -> BoxFuture<'a, ()> {
        // After an error, the next search finds the rest.
        self.core.find_forgotten(found).map(drop).boxed()
    }
}

impl QueueCore {
    /// Returns whether an item was removed; `None` after an error.
    async fn sweep(&self, letter: char, name: &str) -> Option<bool> {
        let deadline = self.now() + self.settings.patience;
        let (first, second) = split(name).unwrap_or((name, ""));
        let queue = QueueName::parse(first).ok();
        match letter {
            KIND_ITEM => return self.sweep_item(&queue?, ItemId::parse(second).ok()?, deadline).await.ok(),
            KIND_GROUP => {
                self.advance_group(&queue?, &GroupName::parse(second).ok()?, deadline).await.ok()?
            }
            KIND_LIMITER => self.sweep_limiter(&queue?, deadline).await.ok()?,
            KIND_QUEUE => self.add_chore(&Chore::Expiry(queue?), deadline).await.ok()?,
            KIND_SCHEDULE => {
                self.add_chore(&Chore::Schedule(ScheduleName::parse(name).ok()?), deadline).await.ok()?
            }
            _ => {
                let tickets = self.keys.tickets(name, deadline).await.ok()?;
                for ticket in self.orphans(tickets, deadline).await.ok()? {
                    self.keys.discard(name, ticket, deadline).await.ok()?;
                }
            }
        }
        Some(false)
    }

    async fn sweep_item(&self, queue: &QueueName, id: ItemId, deadline: Moment) -> Result<bool, QueueError> {
        let value = self.inspect(queue, &id, deadline).await?;
        for ticket in self.orphans(value.tickets.clone(), deadline).await? {
            self.change(queue, &id, ItemChange::Discard(ticket), deadline).await?;
        }
        // Most blocked items just wait. Reads are enough to see that.
        if let Some(item) = value.item.filter(|item| item.is_blocked() && item.expiry.is_none())
            && let Some(group) = &item.content.group
        {
            self.advance_group(queue, group, deadline).await?;
            return Ok(false);
        }
        let retention = self.options.current(queue, deadline).await?.unwrap_or_default().done_retention;
        let removed = self.change_each(queue, vec![id], &ItemChange::Tidy { retention }, deadline).await?;
        self.meter().expired.add(removed);
        Ok(removed > 0)
    }
}
