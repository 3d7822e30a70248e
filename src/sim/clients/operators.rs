//! Operators of queues: they read, list, redrive dead items, and purge in some runs. One operator
//! drains all queues at the end of a run.

use std::time::Duration;

use majorityd_engine::queue::{ItemListRequest, ItemState, QueueError};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{ItemId, QueueName};

use super::queues::{SimQueueClient, name};
use crate::history::Outcome;
use crate::history::item::{ItemReply, ItemRequest, QueueOperation, outcome_of};
use crate::invariants::item_history::outstanding;

/// Longest pause between two calls.
const PAUSE: Duration = Duration::from_secs(4);
/// Lease length while draining.
const DRAIN_TTL: Duration = Duration::from_secs(5);
/// How long each call waits for an item while draining.
const DRAIN_WAIT: Duration = Duration::from_millis(500);
/// Pause between two rounds over all queues while draining.
const DRAIN_PAUSE: Duration = Duration::from_secs(1);

/// An operator of queues.
pub struct Operator {
    base: SimQueueClient,
}

impl Operator {
    /// Creates an operator.
    pub fn new(base: SimQueueClient) -> Self {
        Self { base }
    }

    /// Operates until the faults are over.
    pub async fn live(mut self, faults_over: impl Fn() -> bool) {
        while !faults_over() && !self.base.judge.is_violated() {
            let queue = self.base.queue();
            match self.base.random.below(10) {
                0 | 1 => self.purge(&queue).await,
                2 | 3 => self.redrive(&queue).await,
                4 => self.read_views(&queue).await,
                _ => self.read().await,
            }
            self.base.rest(PAUSE).await;
        }
    }

    /// Makes a call that changes many items of a queue, and records it.
    async fn operate<F>(
        &mut self,
        queue: &QueueName,
        removes: bool,
        call: impl FnOnce(majorityd_engine::queue::Queues, QueueName, Moment) -> F,
    ) where
        F: Future<Output = Result<u64, QueueError>> + Send + 'static,
    {
        let Some(daemon) = self.base.daemon().await else { return };
        let operation = QueueOperation {
            queue: queue.clone(),
            removes,
            start: self.base.world.now(),
            end: Some(Moment::FAR),
        };
        let at = self.base.judge.queues(|notes| {
            notes.operations.push(operation);
            notes.operations.len() - 1
        });
        let deadline = self.base.deadline(&daemon);
        let asked = queue.clone();
        let answer = self.base.call(&daemon, |queues| call(queues, asked, deadline)).await;
        let what = if removes { "purges" } else { "redrives" };
        self.base.log(format_args!("{what} {queue}: {answer:?}"));
        // A call that failed may have changed some items, or may still change them.
        let end = match answer {
            Some(Ok(_)) => Some(self.base.world.now()),
            Some(Err(QueueError::NoSuchQueue { .. })) => None,
            Some(Err(_)) | None => Some(Moment::FAR),
        };
        self.base.judge.queues(|notes| notes.operations[at].end = end);
    }

    async fn purge(&mut self, queue: &QueueName) {
        if !self.base.work.purges {
            return;
        }
        let all = [ItemState::Ready, ItemState::Delayed, ItemState::Leased, ItemState::Dead];
        let states: Vec<ItemState> = all.into_iter().filter(|_| self.base.random.chance(50)).collect();
        self.operate(queue, true, |queues, queue, deadline| async move {
            queues.purge(&queue, &states, deadline).await
        })
        .await;
    }

    async fn redrive(&mut self, queue: &QueueName) {
        self.operate(queue, false, |queues, queue, deadline| async move {
            queues.redrive(&queue, &[], deadline).await
        })
        .await;
    }

    /// Makes the calls whose answers are only for display. No invariant checks them.
    async fn read_views(&mut self, queue: &QueueName) {
        let Some(daemon) = self.base.daemon().await else { return };
        let deadline = self.base.deadline(&daemon);
        let asked = queue.clone();
        let seen = self
            .base
            .call(&daemon, |queues| async move {
                let view = queues.get(&asked, deadline).await;
                let page = queues.list("", 10, "", deadline).await;
                let list = |state| ItemListRequest {
                    queue: asked.clone(),
                    state,
                    page_size: 10,
                    after: None,
                    bytes_max: 1 << 20,
                    with_payloads: false,
                };
                let dead = queues.list_items(&list(ItemState::Dead), deadline).await;
                let leased = queues.list_items(&list(ItemState::Leased), deadline).await;
                (view, page, dead, leased)
            })
            .await;
        if let Some((Ok(view), ..)) = seen {
            self.base.log(format_args!("sees {queue}: {:?}", view.counts));
        }
    }

    /// Reads the state of a random item.
    async fn read(&mut self) {
        let random = &mut self.base.random;
        let known = self.base.judge.queues(|notes| {
            let all: Vec<&str> = notes.items.keys().map(|(item, _)| item).collect();
            if all.is_empty() { None } else { Some(all[random.index(all.len())].to_owned()) }
        });
        let named =
            known.as_ref().and_then(|item| item.split_once('/')).filter(|(_, id)| !id.starts_with('#'));
        let (Some((queue, id)), Some(daemon)) = (named, self.base.daemon().await) else { return };
        let queue = QueueName::parse(queue).expect("the name of a queue");
        let id = ItemId::parse(id).expect("the id of an item");
        let call = self.base.begin(&format!("{queue}/{id}"), ItemRequest::Read);
        let deadline = self.base.deadline(&daemon);
        let seen = self
            .base
            .call(&daemon, |queues| async move { queues.get_item(&queue, &id, deadline).await })
            .await;
        let outcome = match seen {
            Some(Ok(view)) => Outcome::Answered(ItemReply::Seen(Some(view.state))),
            Some(Err(QueueError::NoSuchItem { .. })) => Outcome::Answered(ItemReply::Seen(None)),
            Some(Err(error)) => outcome_of(&error),
            None => Outcome::Unknown("no answer".into()),
        };
        self.base.end(call, outcome);
    }

    /// Reserves and acks all items, until none is missing and none has arrived for `quiet`.
    pub async fn drain(&mut self, quiet: Duration) {
        let mut last = self.base.world.now();
        while !self.base.judge.is_violated() {
            for queue in (0..self.base.work.queues).map(name) {
                let held =
                    self.base.reserve(&queue, 16, Some(DRAIN_TTL), DRAIN_WAIT).await.unwrap_or_default();
                if !held.is_empty() {
                    last = self.base.world.now();
                    self.base.settle(&held, None).await;
                } else {
                    self.redrive(&queue).await;
                }
            }
            let options = &self.base.work.options;
            let left = self.base.judge.queues(|notes| outstanding(notes, options));
            if left.is_empty() && self.base.world.now() >= last + quiet {
                return;
            }
            self.base.world.sleep(DRAIN_PAUSE).await;
        }
    }

    /// Deletes the queues.
    pub async fn delete(&mut self) {
        for queue in (0..self.base.work.queues).map(name) {
            let Some(daemon) = self.base.daemon().await else { return };
            let queues = daemon.queues.clone();
            let deadline = daemon.now() + Duration::from_secs(20);
            let asked = queue.clone();
            let deleted = daemon.call(async move { queues.delete(&asked, deadline).await }).await;
            if !matches!(deleted, Some(Ok(_))) {
                self.base.judge.violated(format!("queue {queue} can't be deleted at the end: {deleted:?}"));
            }
        }
    }
}
