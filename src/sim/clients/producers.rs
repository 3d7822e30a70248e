//! Clients that put items: single ones and batches, with item ids of their own, with ids that all
//! producers share, or without ids. They repeat requests at any daemon, with or without having had
//! an answer.

use std::time::Duration;

use majorityd_engine::queue::{NewItem, Put, QueueError};
use majorityd_engine::types::ids::{ItemId, QueueName};

use super::queues::SimQueueClient;
use crate::history::Outcome;
use crate::history::item::{ItemReply, ItemRequest, ItemToPut, outcome_of};
use crate::random::Random;

/// Longest pause between two calls.
const PAUSE: Duration = Duration::from_millis(1_000);
/// Most items of one call.
const BATCH: u64 = 4;
/// Most times that one request is sent.
const SENDS_MAX: u32 = 4;
/// Number of item ids that all producers share.
const SHARED: u64 = 3;

/// A client that puts items.
pub struct Producer {
    base: SimQueueClient,
    /// How many more items it may put while faults are injected.
    left: u64,
    /// A daemon answered that the queue is full. That counts as an answer, too.
    refused: bool,
}

impl Producer {
    /// Creates a producer.
    pub fn new(base: SimQueueClient) -> Self {
        let left = base.work.items_max;
        Self { base, left, refused: false }
    }

    /// Puts items until the faults are over, and then until one more put has been answered.
    pub async fn live(mut self, faults_over: impl Fn() -> bool) {
        while !self.base.judge.is_violated() {
            let were_over = faults_over();
            if self.left > 0 || were_over {
                self.base.set_activity("puts".to_owned());
                let answered = self.round().await;
                if were_over && answered {
                    return;
                }
            }
            self.base.rest(PAUSE).await;
        }
    }

    /// Sends one request and its repeats. Returns whether a daemon answered.
    async fn round(&mut self) -> bool {
        let queue = self.base.queue();
        let count = if self.base.random.chance(50) { 1 } else { 1 + self.base.random.below(BATCH) };
        let mut requests: Vec<ItemToPut> = (0..count).map(|_| self.request(&queue)).collect();
        self.left = self.left.saturating_sub(count);
        let mut answered = false;
        self.refused = false;
        for _ in 0..SENDS_MAX {
            let reply = self.send(&queue, &requests).await;
            answered |= reply.iter().any(Option::is_some);
            // Requests without an item id are not repeated: each repeat would put another item.
            let again = requests.iter().zip(&reply).map(|(request, reply)| {
                let percent = if reply.is_some() { 15 } else { 75 };
                request.id.is_some() && self.base.random.chance(percent)
            });
            let again: Vec<bool> = again.collect();
            requests =
                requests.into_iter().zip(again).filter(|(_, again)| *again).map(|(one, _)| one).collect();
            if requests.is_empty() {
                break;
            }
            self.base.rest(PAUSE * 2).await;
        }
        answered || self.refused
    }

    fn request(&mut self, queue: &QueueName) -> ItemToPut {
        let number = self.base.judge.queues(|notes| {
            notes.requests += 1;
            notes.requests
        });
        // A generator of its own, so that it does not change the other draws of the run.
        let mut expires = Random::new(self.base.random.clone().bits().rotate_left(8));
        let random = &mut self.base.random;
        let id = match random.below(100) {
            0..15 => Some(format!("s{}", random.below(SHARED))),
            at if at < 15 + self.base.work.named => Some(format!("i{number}")),
            _ => None,
        };
        ItemToPut {
            number,
            queue: queue.clone(),
            id: id.map(|id| ItemId::parse(&id).expect("a good id")),
            priority: random.below(3) as i32 - 1,
            delay: if random.chance(25) {
                Duration::from_millis(random.below(3_000))
            } else {
                Duration::ZERO
            },
            expires_after: (expires.chance(15)).then(|| Duration::from_millis(1_000 + expires.below(5_000))),
        }
    }

    /// Puts the items with one call to some daemon. Returns the answer for each.
    async fn send(&mut self, queue: &QueueName, requests: &[ItemToPut]) -> Vec<Option<Put>> {
        let Some(daemon) = self.base.daemon().await else { return vec![None; requests.len()] };
        let asked = |request: &ItemToPut| ItemRequest::Put(request.clone());
        let calls: Vec<_> =
            requests.iter().map(|request| self.base.begin(&request.item(), asked(request))).collect();
        let items: Vec<NewItem> = requests.iter().map(ItemToPut::new_item).collect();
        let queue = queue.clone();
        let deadline = self.base.deadline(&daemon);
        let answer =
            self.base.call(&daemon, |queues| async move { queues.put(&queue, items, deadline).await }).await;
        let results = match answer {
            // The error says that nothing was put.
            Some(Err(error)) => {
                calls.into_iter().for_each(|call| self.base.end(call, outcome_of(&error)));
                return vec![None; requests.len()];
            }
            Some(Ok(results)) => self.base.one_each(Some(results), requests.len()),
            None => self.base.one_each(None, requests.len()),
        };
        calls.into_iter().zip(results).map(|(call, result)| self.learn(call, result)).collect()
    }

    fn learn(
        &mut self,
        call: crate::history::CallId,
        result: Option<Result<Put, QueueError>>,
    ) -> Option<Put> {
        let outcome = match &result {
            Some(Ok(put)) => Outcome::Answered(ItemReply::Put(put.clone())),
            Some(Err(error)) => outcome_of(error),
            None => Outcome::Unknown("no answer".into()),
        };
        self.base.end(call, outcome);
        self.refused |= matches!(result, Some(Err(QueueError::QueueFull { .. })));
        result.and_then(Result::ok)
    }
}
