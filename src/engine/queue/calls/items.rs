//! The calls for single items: read and list them, and redrive, reschedule or cancel them by id.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future;

use super::edit::Edit;
use crate::consensus::register::RegisterError;
use crate::queue::item::{ITEM_BYTES, ItemChange, StoredState, name_of, parse_member, rules};
use crate::queue::{
    Edited, Ending, ItemCursor, ItemListRequest, ItemPage, ItemState, ItemView, QueueError, QueueFront,
    Queues,
};
use crate::runtime::Moment;
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::limits;
use crate::types::token::Token;

/// How many items are read at the same time, and about how many bytes. A node answers nothing else
/// while it sends them.
const READ_AT_ONCE: usize = 16;
const READ_BYTES: usize = 256 << 10;

/// The shortest and the longest pause between two reads of an item that a client waits for. In between, it is
/// an eighth of the wait so far.
const RESULT_PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(500));

impl Queues {
    /// One item. The read is linearizable.
    ///
    /// # Errors
    /// [`QueueError::NoSuchItem`]; [`QueueError::Register`] without a quorum.
    pub async fn get_item(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<ItemView, QueueError> {
        let found = self.view(queue, Some(id.clone()), deadline).await?;
        found.ok_or_else(|| QueueError::NoSuchItem { queue: queue.clone(), id: id.clone() })
    }

    /// One item, as soon as it is dead, or done with all its effects. After `wait`, in whatever state it is.
    ///
    /// # Errors
    /// [`QueueError::NoSuchItem`] if there is none after the wait: an effect may still put it meanwhile.
    /// Also as soon as an item that was there is forgotten.
    /// [`QueueError::Register`] without a quorum.
    pub async fn wait_for_item(
        &self,
        queue: &QueueName,
        id: &ItemId,
        wait: Duration,
        deadline: Moment,
    ) -> Result<ItemView, QueueError> {
        let started = self.items.now();
        let mut was_there = false;
        let (shortest, longest) = RESULT_PAUSES;
        // The last read needs time, too.
        let until = (started + wait).min(deadline - (wait / 8).min(longest));
        loop {
            self.check_open()?;
            let is_last = self.items.now() >= until;
            match self.view(queue, Some(id.clone()), deadline).await? {
                Some(view) if is_last || view.state == ItemState::Dead => return Ok(view),
                Some(view) if view.state == ItemState::Done && !view.has_pending_effects => return Ok(view),
                Some(_) => was_there = true,
                None if is_last || was_there => {
                    return Err(QueueError::NoSuchItem { queue: queue.clone(), id: id.clone() });
                }
                None => {}
            }
            let pause = (self.items.now().since(started) / 8).clamp(shortest, longest);
            self.items.runtime().clock.sleep_until(until.min(self.items.now() + pause)).await;
        }
    }

    /// The item that the blocked ones of a group wait for.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn blocker(
        &self,
        queue: &QueueName,
        group: &GroupName,
        deadline: Moment,
    ) -> Result<Option<ItemId>, QueueError> {
        Ok(self.heads.groups.get(queue, group, deadline).turn().await?.map(|turn| turn.id))
    }

    /// Lists the items in one state. The list is not a snapshot: items that change their state
    /// meanwhile may be missing.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]; [`QueueError::Register`] without a quorum.
    pub async fn list_items(
        &self,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<ItemPage, QueueError> {
        self.check_exists(&request.queue, deadline).await?;
        if matches!(request.state, ItemState::Dead | ItemState::Ready) && request.after.is_none() {
            self.current_census(&request.queue, Duration::ZERO, deadline).await?;
        }
        let members = self.index.members(request, deadline).await?;
        if members.cursors.is_empty() && members.more {
            return Ok(ItemPage { items: Vec::new(), next: Some(ItemCursor::again(request.after.as_ref())) });
        }
        let mut page = ItemPage { items: Vec::new(), next: None };
        let mut rest = members.cursors.as_slice();
        let mut last = request.after.clone();
        let mut bytes = 0;
        let mut largest = READ_BYTES / 2;
        while !rest.is_empty() {
            let (some, others) = rest.split_at(rest.len().min((READ_BYTES / largest).clamp(1, READ_AT_ONCE)));
            let ids = some.iter().map(|cursor| parse_member(&cursor.member).map(|(_, id)| id));
            let views = ids.map(|id| self.view(&request.queue, id, deadline));
            let views: Vec<Option<ItemView>> = future::try_join_all(views).await?;
            for (cursor, view) in some.iter().zip(views) {
                let size = view.as_ref().map_or(0, bytes_of) + ITEM_BYTES;
                (bytes, largest) = (bytes + size, size.max(largest / 2));
                if (bytes > request.bytes_max || page.items.len() >= request.page_size)
                    && !page.items.is_empty()
                {
                    page.next = last;
                    return Ok(page);
                }

                last = Some(cursor.clone());
                // The index may be out of date, and the item in another state by now.
                let view = view.filter(|view| view.state == request.state);
                page.items.extend(view.map(|mut view| {
                    if !request.with_payloads {
                        view.content.payload = Bytes::new();
                    }
                    view
                }));
            }
            rest = others;
        }
        page.next = last.filter(|_| members.more);
        Ok(page)
    }

    /// Lists the items that consumers move, without their payloads. The indexes are read at one moment, so no item
    /// escapes by changing its state.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]; [`QueueError::Register`] without a quorum.
    pub async fn list_front(&self, queue: &QueueName, deadline: Moment) -> Result<QueueFront, QueueError> {
        self.check_exists(queue, deadline).await?;
        let (ready, others) = self.index.front(queue, deadline).await?;
        let id_of = |member: &str| parse_member(member).map(|(_, id)| id);
        let others_ids: Vec<_> = others.cursors.iter().map(|cursor| id_of(&cursor.member)).collect();
        let ready_ids: Vec<_> = ready.names.iter().map(|member| id_of(member)).collect();
        let steps = others_ids.chunks(READ_AT_ONCE).map(|ids| (ids, false));
        let mut items = BTreeMap::new();
        let mut bytes = 0;
        let mut is_whole = ready.next.is_none();
        for (ids, are_ready) in steps.chain(ready_ids.chunks(READ_AT_ONCE).map(|ids| (ids, true))) {
            let views =
                future::try_join_all(ids.iter().map(|id| self.view(queue, id.clone(), deadline))).await?;
            // Items that come back from a consumer are before those that have never run.
            let is_end = are_ready
                && views.iter().all(|view| view.as_ref().is_some_and(|view| view.token == Token::ZERO));
            for mut view in views.into_iter().flatten().filter(|view| view.state != ItemState::Done) {
                view.content.payload = Bytes::new();
                bytes += bytes_of(&view) + ITEM_BYTES;
                items.insert(view.id.clone(), view);
            }
            if is_end || bytes > limits::LIST_BYTES_MAX {
                is_whole = is_end;
                break;
            }
        }
        Ok(QueueFront { items: items.into_values().collect(), is_whole: is_whole && !others.more })
    }

    pub(super) async fn view(
        &self,
        queue: &QueueName,
        id: Option<ItemId>,
        deadline: Moment,
    ) -> Result<Option<ItemView>, RegisterError> {
        let Some(id) = id else { return Ok(None) };
        let name = name_of(queue, &id);
        let mut read = self.items.registers.read(&name, deadline).await?;
        let may_be_over = read.value.alive().is_some_and(|item| match item.state(&read.ages) {
            ItemState::Leased | ItemState::Dead | ItemState::Done => false,
            ItemState::Ready | ItemState::Delayed | ItemState::Blocked => {
                matches!(item.state, StoredState::Leased(..)) || rules::has_expired(item, &read.ages)
            }
        });
        // Whatever the outcome, the next read shows it.
        if may_be_over && Box::pin(self.tidy(queue, &id, deadline)).await != Ok(false) {
            read = self.items.registers.read(&name, deadline).await?;
        }
        Ok(read.value.view(id, &read.ages))
    }

    /// Makes dead items ready again and resets their attempts: the items with these ids, or all that
    /// are dead now if `ids` is empty. Returns their number.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. After any other error some items may have been redriven. A
    /// repeat continues.
    pub async fn redrive(
        &self,
        queue: &QueueName,
        ids: &[ItemId],
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        self.check_exists(queue, deadline).await?;
        self.current_census(queue, Duration::ZERO, deadline).await?;
        let edit = Edit { queues: self, queue, change: ItemChange::Redrive, deadline };
        let redriven =
            if ids.is_empty() { edit.all(IndexSet::Dead).await } else { edit.apply_to(ids.to_vec()).await };
        self.wait_queues.note_change(queue);
        redriven
    }

    /// Delivers items after `delay`, counted from now. Dead items start again with zero attempts.
    /// Items that a consumer has are not changed. Returns one result for each, in order.
    pub async fn reschedule(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        delay: Duration,
        deadline: Moment,
    ) -> Vec<Result<Edited, QueueError>> {
        // A dead item starts again with zero attempts. After an error here, the edits fail by themselves.
        let _ = self.current_census(queue, Duration::ZERO, deadline).await;
        let change = ItemChange::Reschedule { delay };
        let results = Edit { queues: self, queue, change, deadline }.each(ids).await;
        self.wait_queues.note_change(queue);
        results
    }

    /// Removes items. Those that a consumer has only if `even_if_leased`
    /// is set. Returns one result for each, in order.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn cancel(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        even_if_leased: bool,
        deadline: Moment,
    ) -> Result<Vec<Result<Edited, QueueError>>, QueueError> {
        let retention = self.options.or_default(queue, deadline).await?.done_retention;
        let change = cancellation(even_if_leased, retention);
        Ok(Edit { queues: self, queue, change, deadline }.each(ids).await)
    }

    /// Like [`Queues::cancel`], and frees the ids, also of items that were done already.
    pub async fn cancel_and_forget(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        even_if_leased: bool,
        deadline: Moment,
    ) -> Vec<Result<Edited, QueueError>> {
        let edit = |change| Edit { queues: self, queue, change, deadline };
        let mut results = edit(cancellation(even_if_leased, Duration::ZERO)).each(ids.clone()).await;
        let was_done = Edited { is_changed: false, state: ItemState::Done };
        let done = results.iter_mut().zip(ids).filter(|(result, _)| result.as_ref().ok() == Some(&was_done));
        let (done, ids): (Vec<_>, Vec<_>) = done.unzip();
        for (result, forgotten) in done.into_iter().zip(edit(ItemChange::Forget).each(ids).await) {
            *result = forgotten;
        }
        results
    }
}

fn cancellation(even_if_leased: bool, retention: Duration) -> ItemChange {
    let mut states = vec![ItemState::Ready, ItemState::Blocked, ItemState::Delayed, ItemState::Dead];
    states.extend(even_if_leased.then_some(ItemState::Leased));
    ItemChange::Purge { states, retention, ending: Ending::Cancelled }
}

fn bytes_of(view: &ItemView) -> usize {
    let attributes = view.content.attributes.iter().map(|(key, value)| key.len() + value.len());
    view.id.as_str().len()
        + view.content.payload.len()
        + view.reason.len()
        + view.trail.bytes()
        + attributes.sum::<usize>()
}
