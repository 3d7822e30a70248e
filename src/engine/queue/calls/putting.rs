//! [`Putting`]: stores the items of one call, for which the queue has room.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future;

use crate::consensus::register::registers::{ChangeOptions, ChangeResult, OrderedRounds, PendingChange};
use crate::consensus::register::write_budget::WriteBudgetFull;
use crate::consensus::register::{Committed, RegisterError};
use crate::node::operation::ItemOrder;
use crate::queue::delivery::{GroupNews, Handoff, HandoffGuard, OwnItem};
use crate::queue::item::{ItemAnswer, ItemChange, PutItem, name_of};
use crate::queue::{NewItem, Put, QueueError, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::token::{Ballot, Token};

/// The usual pause before a put with an unknown outcome is tried again.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

pub struct Putting<'a> {
    pub queues: &'a Queues,
    pub queue: &'a QueueName,
    pub options: &'a QueueOptions,
    pub deadline: Moment,
}

fn is_unknown(result: &Result<FinishedPut, QueueError>) -> bool {
    matches!(result, Err(QueueError::Register(RegisterError::OutcomeUnknown)))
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
        (ItemOrder::new(content.priority, *order), OwnItem::new(&self.id, content), now + *delay)
    }
}

/// Where the result of the first attempt comes from.
enum FirstResult {
    /// The call itself waits for the change.
    Pending(PendingChange<ItemAnswer>),
    /// The task that hands the item to a waiter sends the result.
    FromHandoff(oneshot::Receiver<ChangeResult<ItemAnswer>>),
}

impl Putting<'_> {
    /// Puts different groups at the same time. Returns one result for each item, in order.
    pub async fn put_by_group(&self, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
        let mut groups: BTreeMap<_, (Vec<usize>, Vec<NewItem>)> = BTreeMap::new();
        for (at, item) in items.into_iter().enumerate() {
            groups.entry(item.content.group.clone()).or_default().extend([(at, item)]);
        }
        let puts = groups.into_iter().map(|(group, (positions, items))| async move {
            positions.into_iter().zip(match group {
                Some(group) => self.put_in_order(&group, items).await,
                None => self.put_together(items).await,
            })
        });
        future::join_all(puts).await.into_iter().flatten().collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Puts one item after the other. After an error the rest gets the same error, so that a retry keeps the
    /// order.
    async fn put_in_order(&self, name: &GroupName, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
        let Self { queues: Queues { turns, .. }, queue, deadline, .. } = *self;
        let (group, count) = (turns.groups.get(queue, name, deadline), items.len());
        let mut orders = match future::try_join_all((0..count).map(|_| group.draw())).await {
            Ok(orders) => orders,
            Err(error) => return vec![Err(error.into()); count],
        };
        orders.sort_unstable();
        let mut results = Vec::with_capacity(count);
        for (item, order) in items.into_iter().zip(orders) {
            let result = self.put_blocked(item, order).await;
            if result.is_err() {
                results.resize(count, result);
                break;
            }
            results.push(result);
        }
        if turns.advance(queue, name, GroupNews::None, deadline).await.is_err() {
            // No item may have the turn until the comparison comes by. A retry gives it at once.
            for result in results.iter_mut().filter(|result| result.is_ok()) {
                *result = Err(RegisterError::OutcomeUnknown.into());
            }
        }
        results
    }

    /// Puts items without a group. They are sent together and in order, so a consumer that reserves meanwhile
    /// gets the first ones.
    pub async fn put_together(&self, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
        let handoffs = self.queues.dispatchers.choose_handoffs(self.queue, &items, self.options);
        let mut rounds = OrderedRounds::default();
        let start = |(item, handoff)| self.start_put(&mut rounds, item, None, handoff);
        let puts: Vec<_> = items.into_iter().zip(handoffs).map(start).collect();
        self.queues.items.registers.start_ordered(rounds);
        let doubt = self.queues.wait_queues.doubt(self.queue);
        let puts = puts.into_iter().map(|started| async move { self.finish_put(started?).await });
        let finished = future::join_all(puts).await;
        if !finished.iter().any(is_unknown) {
            doubt.resolve();
        }
        self.note_put(finished)
    }

    /// Puts an item with the order that its group has drawn.
    async fn put_blocked(&self, item: NewItem, order: Token) -> Result<Put, QueueError> {
        let mut rounds = OrderedRounds::default();
        let started = self.start_put(&mut rounds, item, Some(order), None);
        self.queues.items.registers.start_ordered(rounds);
        Ok(self.finish_put(started?).await?.put)
    }

    fn start_put(
        &self,
        rounds: &mut OrderedRounds,
        item: NewItem,
        order: Option<Token>,
        handoff: Option<Handoff>,
    ) -> Result<StartedPut, QueueError> {
        let Self { queues: Queues { items, dispatchers, writes, .. }, queue, deadline, .. } = *self;
        let handoff = HandoffGuard::new(dispatchers, queue, handoff);
        let reservation = writes
            .take(item.content.payload.len())
            .map_err(|WriteBudgetFull { taken, max }| QueueError::TooMuchToWrite { bytes: taken, max })?;
        let cluster = items.cluster();
        let ballot = cluster.next_ballot();
        let put = PutItem {
            content: item.content,
            order: order.unwrap_or(ballot.token),
            put_by: ballot.proposer,
            now_unix_ms: items.runtime().clock.wall_unix_ms(),
            delay: item.delay,
            lease: handoff.lease(),
        };
        let (id, options) = match item.id {
            Some(id) => (id, ChangeOptions::default()),
            None => (ItemId::unique(items.runtime().entropy.next_u128()), ChangeOptions::fresh(ballot)),
        };
        let change = ItemChange::Put(put.clone());
        let options = options.with_reservation(reservation);
        let pending =
            items.registers.enqueue_ordered(rounds, &name_of(queue, &id), change, options, deadline)?;
        let result = match handoff.disarm() {
            None => FirstResult::Pending(pending),
            Some(handoff) => {
                FirstResult::FromHandoff(dispatchers.hand_off(queue, &id, handoff, pending, deadline))
            }
        };
        Ok(StartedPut { id, put: PutItem { lease: None, ..put }, result })
    }

    /// Waits for a put. If its outcome is unknown, puts the item again: the stored item shows
    /// whether it came from this call.
    async fn finish_put(&self, started: StartedPut) -> Result<FinishedPut, QueueError> {
        let Self { queues: Queues { items, .. }, queue, deadline, .. } = *self;
        let ready = started.ready(items.now());
        let StartedPut { id, put, result } = started;
        let mut result = match result {
            FirstResult::Pending(pending) => items.registers.wait(pending, deadline).await,
            // The task was dropped because the runtime is stopping.
            FirstResult::FromHandoff(receiver) => {
                receiver.await.unwrap_or(Err(RegisterError::OutcomeUnknown))
            }
        };
        let mut is_in_doubt = false;
        loop {
            match result {
                Ok(Committed { answer: answer @ (ItemAnswer::Put | ItemAnswer::Leased(_)), .. }) => {
                    items.meter().put.inc();
                    let ready = (answer == ItemAnswer::Put).then_some(ready);
                    return Ok(FinishedPut { put: Put { id, duplicate: false }, ready });
                }
                Ok(Committed { answer: ItemAnswer::Known, .. }) => {
                    items.meter().duplicates.inc();
                    return Ok(FinishedPut { put: Put { id, duplicate: true }, ready: None });
                }
                Ok(_) => unreachable!("a put is answered with Put, Leased or Known"),
                Err(RegisterError::OutcomeUnknown) => is_in_doubt = true,
                // The error says that nothing happened, but that is true of this repeat only.
                Err(_) if is_in_doubt => return Err(RegisterError::OutcomeUnknown.into()),
                Err(error) => return Err(error.into()),
            }
            if !items.runtime().may_retry(REPEAT_PAUSE, deadline).await {
                return Err(RegisterError::OutcomeUnknown.into());
            }
            // The first attempt may have put the item, and it may be done and forgotten by now.
            let options =
                ChangeOptions::after_unknown(Ballot { token: put.order, ..items.cluster().next_ballot() });
            let change = ItemChange::Put(put.clone());
            result = match items.registers.enqueue_with(&name_of(queue, &id), change, options, deadline) {
                Ok(pending) => items.registers.wait(pending, deadline).await,
                Err(error) => Err(error),
            };
        }
    }

    /// Tells the wait queue of the items that are ready, all at once: their order counts.
    fn note_put(&self, finished: Vec<Result<FinishedPut, QueueError>>) -> Vec<Result<Put, QueueError>> {
        let Self { queues: Queues { items, dispatchers, wait_queues, .. }, queue, .. } = *self;
        let (mut ready, now) = (Vec::new(), items.now());
        let results = finished.into_iter().map(|result| {
            let FinishedPut { put, ready: item } = result?;
            ready.extend(item);
            Ok(put)
        });
        let results = results.collect();
        if !ready.is_empty() {
            if let Some(waiting) = wait_queues.lock().get_mut(queue) {
                for (order, item, at) in ready {
                    waiting.note_put(order, item, at, now);
                }
            }
            dispatchers.lease_own(queue);
            wait_queues.wake_for_waiters(queue);
        }
        results
    }
}
