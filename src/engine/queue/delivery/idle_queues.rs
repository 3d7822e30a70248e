//! [`IdleQueues`]: empty queues that consumers wait for. In case an announcement got lost, one question to the
//! nodes covers hundreds of them, instead of a claim for each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, future};
use parking_lot::Mutex;

use super::ItemWaitQueues;
use super::wait_queue::EMPTY_FOR_POLLS;
use crate::node::operation::{Answer, Operation, RegisterKey};
use crate::queue::item::Items;
use crate::types::ids::QueueName;
use crate::types::kind::KIND_QUEUE;

/// How many queues one question covers. A node needs about a millisecond for it.
const QUEUES_PER_QUESTION: usize = 500;

pub struct IdleQueues {
    items: Items,
    wait_queues: Arc<ItemWaitQueues>,
    poll_interval: Duration,
    /// `None` while no task polls.
    queues: Mutex<Option<BTreeSet<QueueName>>>,
}

impl IdleQueues {
    pub fn new(items: Items, wait_queues: Arc<ItemWaitQueues>, poll_interval: Duration) -> Arc<Self> {
        Arc::new(Self { items, wait_queues, poll_interval, queues: Mutex::default() })
    }

    /// Polls a queue until `woken` completes. Wakes its dispatcher if the queue may have an item, or no waiter.
    pub async fn poll_until(self: &Arc<Self>, queue: &QueueName, woken: impl Future) {
        let start = || {
            self.items.runtime().spawner.spawn(self.clone().run().boxed());
            BTreeSet::new()
        };
        self.queues.lock().get_or_insert_with(start).insert(queue.clone());
        woken.await;
        self.queues.lock().iter_mut().for_each(|queues| _ = queues.remove(queue));
    }

    async fn run(self: Arc<Self>) {
        let runtime = self.items.runtime();
        loop {
            runtime.sleep(self.poll_interval / 2 + runtime.entropy.jitter(self.poll_interval)).await;
            let queues: Vec<_> = {
                let mut queues = self.queues.lock();
                queues.take_if(|queues| queues.is_empty());
                let Some(queues) = &*queues else { return };
                queues.iter().cloned().collect()
            };
            future::join_all(queues.chunks(QUEUES_PER_QUESTION).map(|queues| self.poll(queues))).await;
        }
    }

    async fn poll(&self, queues: &[QueueName]) {
        let until = self.items.now() + self.poll_interval * EMPTY_FOR_POLLS;
        let known = |queue| self.wait_queues.with(queue, |waiting| waiting.empty_until()).flatten();
        let before: Vec<_> = queues.iter().map(known).collect();
        let keys = queues.iter().map(|queue| RegisterKey::new(KIND_QUEUE, queue.as_str())).collect();
        let pick = |answer| if let Answer::Names(names) = answer { Some(names) } else { None };
        let question = Operation::Occupied { queues: keys };
        let answers =
            self.items.registers.ask(&question, pick, |_| Duration::ZERO, self.items.deadline()).await;
        let occupied = answers.map(|answers| answers.into_iter().flatten().collect::<BTreeSet<_>>());
        for (queue, before) in queues.iter().zip(before) {
            let is_empty = occupied.as_ref().is_ok_and(|occupied| !occupied.contains(queue.as_str()));
            self.wait_queues.with(queue, |waiting| {
                if !is_empty || waiting.waiters.is_empty() || !waiting.stays_empty(before, until) {
                    waiting.wake.notify(1);
                }
            });
        }
    }
}
