//! [`Putting`]: stores the items of one call, for which the queue has room. `group_put` builds on it.

use std::time::Duration;

use futures::channel::oneshot;
use futures::future;

use crate::consensus::register::RegisterError;
use crate::consensus::register::registers::{ChangeOptions, ChangeResult, OrderedRounds, PendingChange};
use crate::consensus::register::write_budget::{BudgetGuard, WriteBudgetFull};
use crate::node::operation::ItemOrder;
use crate::queue::delivery::{Handoff, HandoffGuard};
use crate::queue::item::{ItemAnswer, ItemChange, PutItem, name_of};
use crate::queue::waiting::OwnItem;
use crate::queue::{Ending, ItemContent, NewItem, Put, QueueError, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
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
    /// Puts items without a group. They are sent together and in order, so a consumer that reserves meanwhile
    /// gets the first ones.
    pub async fn put_together(&self, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
        let handoffs = self.queues.dispatchers.choose_handoffs(self.queue, &items, self.options);
        let mut rounds = OrderedRounds::default();
        let start = |(item, handoff)| self.start_put(&mut rounds, item, handoff);
        let puts: Vec<_> = items.into_iter().zip(handoffs).map(start).collect();
        self.queues.items.registers.start_ordered(rounds);
        let guard = self.queues.wait_queues.wake_guard(self.queue);
        let puts = puts.into_iter().map(|started| async move { self.finish_put(started?).await });
        let finished = future::join_all(puts).await;
        if !finished.iter().any(is_unknown) {
            guard.disarm();
        }
        self.note_put(finished)
    }

    /// Takes the memory for a payload from the budget.
    pub fn take_budget(&self, content: &ItemContent) -> Result<BudgetGuard, QueueError> {
        let taken = self.queues.writes.take(content.payload.len());
        taken.map_err(|WriteBudgetFull { taken, max }| QueueError::TooMuchToWrite { bytes: taken, max })
    }

    fn start_put(
        &self,
        rounds: &mut OrderedRounds,
        item: NewItem,
        handoff: Option<Handoff>,
    ) -> Result<StartedPut, QueueError> {
        let Self { queues: Queues { items, dispatchers, .. }, queue, deadline, .. } = *self;
        let handoff = HandoffGuard::new(dispatchers, queue, handoff);
        let budget = self.take_budget(&item.content)?;
        let cluster = items.cluster();
        let ballot = cluster.next_ballot();
        let put = PutItem {
            content: item.content,
            order: ballot.token,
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
        let options = options.with_budget(budget);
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

    async fn finish_put(&self, started: StartedPut) -> Result<FinishedPut, QueueError> {
        let items = &self.queues.items;
        let ready = started.ready(items.now());
        let StartedPut { id, put, result } = started;
        let mut result = match result {
            FirstResult::Pending(pending) => items.registers.wait(pending, self.deadline).await,
            // The task was dropped because the runtime is stopping.
            FirstResult::FromHandoff(receiver) => {
                receiver.await.unwrap_or(Err(RegisterError::OutcomeUnknown))
            }
        };
        if matches!(result, Err(RegisterError::OutcomeUnknown)) {
            result = Box::pin(self.repeat(&id, put.order, ItemChange::Put(put))).await;
        }
        let answer = result?.answer;
        let known = if let ItemAnswer::Known(ending) = answer { Some(ending) } else { None };
        Ok(FinishedPut { put: self.counted(id, known), ready: (answer == ItemAnswer::Put).then_some(ready) })
    }

    /// `known` is the ending of the item that had the id already, if one had.
    pub fn counted(&self, id: ItemId, known: Option<Ending>) -> Put {
        let meter = self.queues.items.meter();
        let duplicate = known.is_some();
        if duplicate { &meter.duplicates } else { &meter.put }.inc();
        Put { id, duplicate, ending: known.unwrap_or_default() }
    }

    /// Repeats a put whose outcome is unknown: the stored item shows whether it came from this call. No attempt
    /// had a ballot below the token `first`.
    pub async fn repeat(&self, id: &ItemId, first: Token, change: ItemChange) -> ChangeResult<ItemAnswer> {
        let Self { queues: Queues { items, .. }, queue, deadline, .. } = *self;
        while items.runtime().may_retry(REPEAT_PAUSE, deadline).await {
            // The first attempt may have put the item, and it may be done and forgotten by now.
            let options =
                ChangeOptions::after_unknown(Ballot { token: first, ..items.cluster().next_ballot() });
            let Ok(pending) =
                items.registers.enqueue_with(&name_of(queue, id), change.clone(), options, deadline)
            else {
                break;
            };
            match items.registers.wait(pending, deadline).await {
                Ok(committed) => return Ok(committed),
                Err(RegisterError::OutcomeUnknown) => {}
                // The error says that nothing happened, but that is true of this repeat only.
                Err(_) => break,
            }
        }
        Err(RegisterError::OutcomeUnknown)
    }

    /// Tells the wait queue of the items that are ready, all at once: their order counts.
    fn note_put(&self, finished: Vec<Result<FinishedPut, QueueError>>) -> Vec<Result<Put, QueueError>> {
        let Self { queues: Queues { items, dispatchers, wait_queues, .. }, queue, .. } = *self;
        let mut ready = Vec::new();
        let now = items.now();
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
