//! `Put`: adds items to a queue.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future;

use super::items::ITEM_BYTES;
use super::queues::Queues;
use crate::consensus::register::registers::{ChangeOptions, ChangeResult, OrderedRounds, PendingChange};
use crate::consensus::register::write_budget::{WriteBudgetFull, WriteReservation};
use crate::consensus::register::{Committed, RegisterError};
use crate::node::operation::ItemOrder;
use crate::queue::core::QueueCore;
use crate::queue::delivery::handoff::{Handoff, HandoffGuard};
use crate::queue::delivery::own_items::OwnItem;
use crate::queue::error::QueueError;
use crate::queue::item::change::{ItemAnswer, ItemChange, PutItem};
use crate::queue::item::rules;
use crate::queue::item::value::name_of;
use crate::queue::settings::value::QueueOptions;
use crate::queue::{ItemContent, NewItem, Put};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::level::Level;
use crate::types::token::{Ballot, Token};

/// The longest pause before a put with an unknown outcome is tried again.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// How long after a put without a known outcome the item may still become ready.
const DOUBT_FOR: Duration = Duration::from_secs(10);

impl Queues {
    /// Puts items, each independently of the others. Returns one result for each, in order. Creates
    /// the queue if it does not exist.
    ///
    /// # Errors
    /// A [`QueueError`] for the whole call means that nothing was put. If the outcome for one item
    /// is unknown, the item was put once or not at all. If it has an id, it is safe to put it
    /// again.
    pub async fn put(
        &self,
        queue: &QueueName,
        mut items: Vec<NewItem>,
        deadline: Moment,
    ) -> Result<Vec<Result<Put, QueueError>>, QueueError> {
        let core = &self.core;
        core.check_open()?;
        let has_groups = items.iter().any(|item| item.content.group.is_some());
        let level = items.iter().map(|item| item.content.level()).fold(Level::FIRST, Level::max);
        core.items.require(level, deadline).await?;
        let options = core.options.of_created(queue, deadline).await?;
        let max = options.max_items;
        let alive =
            if max == 0 { 0 } else { core.census(queue, Duration::ZERO, deadline).await?.counts.alive() };
        let room =
            if max == 0 { items.len() } else { max.saturating_sub(alive).min(items.len() as u64) as usize };
        let surplus = items.split_off(room);
        let mut results = if has_groups {
            Box::pin(core.put_by_group(queue, items, &options, deadline)).await
        } else {
            core.put_together(queue, items, &options, deadline).await
        };
        let full = || QueueError::QueueFull { queue: queue.clone(), items: alive.max(max), max };
        results.extend(
            future::join_all(surplus.into_iter().map(|item| core.refuse(queue, item.id, full(), deadline)))
                .await,
        );
        Ok(results)
    }
}

fn is_unknown(result: &Result<FinishedPut, QueueError>) -> bool {
    matches!(result, Err(QueueError::Register(RegisterError::OutcomeUnknown)))
}

/// Tells the wait queue when it is dropped that items may become ready of which this call does not know:
/// the outcome of a put is unknown, or the call has ended early.
pub(crate) struct Doubt<'a> {
    pub core: &'a QueueCore,
    pub queue: &'a QueueName,
}

impl Doubt<'_> {
    /// The outcome is known.
    pub fn resolve(self) {
        std::mem::forget(self);
    }
}

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        let until = self.core.now() + DOUBT_FOR;
        if let Some(waiting) = self.core.wait_queues.lock().get_mut(self.queue) {
            waiting.note_doubt(until);
            waiting.wake.notify(1);
        }
    }
}

/// A put that has succeeded.
struct FinishedPut {
    put: Put,
    /// The item's place in the queue, if it was not leased in the same step, and when it is ready.
    ready: Option<(ItemOrder, OwnItem, Moment)>,
}

/// A put that has been enqueued.
struct StartedPut {
    id: ItemId,
    put: PutItem,
    result: FirstResult,
}

impl StartedPut {
    /// The item as it waits in the queue from now on.
    fn ready(&self, now: Moment) -> (ItemOrder, OwnItem, Moment) {
        let PutItem { content, order, delay, .. } = &self.put;
        (ItemOrder::new(content.priority, *order), own_item(&self.id, content), now + *delay)
    }
}

fn own_item(id: &ItemId, content: &ItemContent) -> OwnItem {
    let attributes = content.attributes.iter().map(|(key, value)| key.len() + value.len());
    let group = content.group.as_ref().map_or(0, |group| group.as_str().len());
    OwnItem { id: id.clone(), bytes: ITEM_BYTES + content.payload.len() + group + attributes.sum::<usize>() }
}

/// Where the result of the first attempt comes from.
enum FirstResult {
    /// The call itself waits for the change.
    Pending(PendingChange<ItemAnswer>),
    /// The task that hands the item to a waiter sends the result.
    FromHandoff(oneshot::Receiver<ChangeResult<ItemAnswer>>),
}

impl QueueCore {
    /// Puts items without a group. They are sent together and in order, so a consumer that reserves meanwhile
    /// gets the first ones.
    pub async fn put_together(
        self: &Arc<Self>,
        queue: &QueueName,
        items: Vec<NewItem>,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Vec<Result<Put, QueueError>> {
        let handoffs = self.choose_handoffs(queue, &items, options);
        let mut rounds = OrderedRounds::default();
        let start = |(item, handoff)| self.start_put(&mut rounds, queue, item, None, handoff, deadline);
        let puts: Vec<_> = items.into_iter().zip(handoffs).map(start).collect();
        self.items.start_ordered(rounds);
        let doubt = Doubt { core: self, queue };
        let puts =
            puts.into_iter().map(|started| async move { self.finish_put(queue, started?, deadline).await });
        let finished = future::join_all(puts).await;
        if !finished.iter().any(is_unknown) {
            doubt.resolve();
        }
        self.note_put(queue, finished)
    }

    /// Puts an item with the order that its group has drawn.
    pub async fn put_blocked(
        self: &Arc<Self>,
        queue: &QueueName,
        item: NewItem,
        order: Token,
        deadline: Moment,
    ) -> Result<Put, QueueError> {
        let mut rounds = OrderedRounds::default();
        let started = self.start_put(&mut rounds, queue, item, Some(order), None, deadline);
        self.items.start_ordered(rounds);
        Ok(self.finish_put(queue, started?, deadline).await?.put)
    }

    /// Tells the wait queue of an item that this daemon has just added to the end of the queue.
    pub fn note_ready(
        &self,
        queue: &QueueName,
        id: &ItemId,
        content: &ItemContent,
        place: Token,
        delay: Duration,
    ) {
        let now = self.now();
        if let Some(waiting) = self.wait_queues.lock().get_mut(queue) {
            waiting.note_put(
                ItemOrder::new(content.priority, place),
                own_item(id, content),
                now + delay,
                now,
            );
        }
        self.wait_queues.wake_for_waiters(queue);
    }

    fn start_put(
        self: &Arc<Self>,
        rounds: &mut OrderedRounds,
        queue: &QueueName,
        item: NewItem,
        order: Option<Token>,
        handoff: Option<Handoff>,
        deadline: Moment,
    ) -> Result<StartedPut, QueueError> {
        let handoff = HandoffGuard::new(self, queue, handoff);
        let reservation = self.reserve_writes(item.content.payload.len())?;
        let cluster = self.items.cluster();
        let ballot = cluster.next_ballot();
        let put = PutItem {
            content: item.content,
            order: order.unwrap_or(ballot.token),
            put_by: ballot.proposer,
            now_unix_ms: self.runtime().clock.wall_unix_ms(),
            delay: item.delay,
            lease: handoff.lease(),
        };
        let (id, options) = match item.id {
            Some(id) => (id, ChangeOptions::default()),
            None => (ItemId::unique(self.runtime().entropy.next_u128()), ChangeOptions::fresh(ballot)),
        };
        let change = ItemChange::Put(put.clone());
        let options = options.with_reservation(reservation);
        let pending = self.items.enqueue_ordered(rounds, &name_of(queue, &id), change, options, deadline)?;
        let result = match handoff.disarm() {
            None => FirstResult::Pending(pending),
            Some(handoff) => FirstResult::FromHandoff(self.hand_off(queue, &id, handoff, pending, deadline)),
        };
        Ok(StartedPut { id, put: PutItem { lease: None, ..put }, result })
    }

    fn reserve_writes(&self, bytes: usize) -> Result<WriteReservation, QueueError> {
        self.writes
            .take(bytes)
            .map_err(|WriteBudgetFull { taken, max }| QueueError::TooMuchToWrite { bytes: taken, max })
    }

    /// Waits for a put. If its outcome is unknown, puts the item again: the stored item shows
    /// whether it came from this call.
    async fn finish_put(
        &self,
        queue: &QueueName,
        started: StartedPut,
        deadline: Moment,
    ) -> Result<FinishedPut, QueueError> {
        let ready = started.ready(self.now());
        let StartedPut { id, put, result } = started;
        let mut result = match result {
            FirstResult::Pending(pending) => self.items.wait(pending, deadline).await,
            // The task was dropped because the runtime is stopping.
            FirstResult::FromHandoff(receiver) => {
                receiver.await.unwrap_or(Err(RegisterError::OutcomeUnknown))
            }
        };
        let mut is_in_doubt = false;
        loop {
            match result {
                Ok(Committed { answer: answer @ (ItemAnswer::Put | ItemAnswer::Leased(_)), .. }) => {
                    self.meter().put.inc();
                    let ready = (answer == ItemAnswer::Put).then_some(ready);
                    return Ok(FinishedPut { put: Put { id, duplicate: false }, ready });
                }
                Ok(Committed { answer: ItemAnswer::Known, .. }) => {
                    self.meter().duplicates.inc();
                    return Ok(FinishedPut { put: Put { id, duplicate: true }, ready: None });
                }
                Ok(_) => unreachable!("a put is answered with Put, Leased or Known"),
                Err(RegisterError::OutcomeUnknown) if self.now() < deadline => is_in_doubt = true,
                // The error says that nothing happened, but that is true of this repeat only.
                Err(_) if is_in_doubt => return Err(RegisterError::OutcomeUnknown.into()),
                Err(error) => return Err(error.into()),
            }
            let pause = self.runtime().entropy.jitter(REPEAT_PAUSE);
            self.runtime().clock.sleep_until(deadline.min(self.now() + pause)).await;
            // The first attempt may have put the item, and it may be done and forgotten by now.
            let options = ChangeOptions::after_unknown(Ballot {
                token: put.order,
                ..self.items.cluster().next_ballot()
            });
            let change = ItemChange::Put(put.clone());
            result = match self.items.enqueue_with(&name_of(queue, &id), change, options, deadline) {
                Ok(pending) => self.items.wait(pending, deadline).await,
                Err(error) => Err(error),
            };
        }
    }

    /// Tells the wait queue of the items that are ready, all at once: their order counts.
    fn note_put(
        self: &Arc<Self>,
        queue: &QueueName,
        finished: Vec<Result<FinishedPut, QueueError>>,
    ) -> Vec<Result<Put, QueueError>> {
        let (mut ready, now) = (Vec::new(), self.now());
        let results = finished.into_iter().map(|result| {
            let FinishedPut { put, ready: item } = result?;
            ready.extend(item);
            Ok(put)
        });
        let results = results.collect();
        if !ready.is_empty() {
            if let Some(waiting) = self.wait_queues.lock().get_mut(queue) {
                for (order, item, at) in ready {
                    waiting.note_put(order, item, at, now);
                }
            }
            self.lease_own(queue);
            self.wait_queues.wake_for_waiters(queue);
        }
        results
    }

    /// The queue is full: refuses the item, unless a put would have found its id known.
    async fn refuse(
        &self,
        queue: &QueueName,
        id: Option<ItemId>,
        full: QueueError,
        deadline: Moment,
    ) -> Result<Put, QueueError> {
        let Some(id) = id else { return Err(full) };
        let read = self.items.read(&name_of(queue, &id), deadline).await?;
        // The record of a done item outlasts its retention.
        let Some(item) = read.value.item.filter(|item| rules::is_duplicate(item, &read.ages)) else {
            return Err(full);
        };
        // The first put may have ended before this step.
        if let Some(group) = &item.content.group {
            Box::pin(self.advance_group(queue, group, deadline)).await?;
        }
        Ok(Put { id, duplicate: true })
    }
}
