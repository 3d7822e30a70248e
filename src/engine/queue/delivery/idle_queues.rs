//! [`IdleQueues`]: this daemon's entries in the idle lists of the nodes (`docs/internals/design/hints.md#the-idle-list`).
//! In case a wake-up got lost, one question to the nodes covers hundreds of queues, instead of a claim for each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, future};
use parking_lot::Mutex;

use crate::consensus::register::Leases;
use crate::node::operation::{Answer, IdlePlace, IdleStanding, IdleTerms, Operation, RegisterKey};
use crate::queue::item::Items;
use crate::queue::waiting::{EMPTY_FOR_POLLS, ItemWaitQueue, ItemWaitQueues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::kind::KIND_QUEUE;
use crate::types::token::{Ballot, Token};

/// How many queues one question covers. A node needs a few milliseconds for it.
const QUEUES_PER_QUESTION: usize = 500;

pub struct IdleQueues {
    items: Items,
    wait_queues: Arc<ItemWaitQueues>,
    leases: Arc<Leases>,
    poll_interval: Duration,
    delivered_unix_ms: AtomicU64,
    /// `None` while no task polls.
    queues: Mutex<Option<BTreeSet<QueueName>>>,
}

impl IdleQueues {
    pub fn new(
        items: Items,
        wait_queues: Arc<ItemWaitQueues>,
        leases: Arc<Leases>,
        poll_interval: Duration,
    ) -> Arc<Self> {
        let delivered_unix_ms = AtomicU64::new(0);
        Arc::new(Self {
            items,
            wait_queues,
            leases,
            poll_interval,
            delivered_unix_ms,
            queues: Mutex::default(),
        })
    }

    /// A consumer of this daemon gets an item.
    pub fn note_delivery(&self) {
        self.delivered_unix_ms.store(self.items.runtime().clock.wall_unix_ms(), Ordering::Relaxed);
    }

    /// It is the same for all queues, because a pod that is busy with one has less time for the others.
    pub fn standing(&self) -> IdleStanding {
        let leases = self.leases.held();
        mutant!(IdleListIgnoresLoad, let leases = 0);
        IdleStanding::new(leases, self.delivered_unix_ms.load(Ordering::Relaxed))
    }

    /// Items that are due within this time need a timer. Later ones are left to a poll, which comes sooner.
    pub fn soon(&self) -> Duration {
        self.poll_interval * EMPTY_FOR_POLLS
    }

    /// Enters the list without a claim, to be woken for a free permit. Returns the best place at any node.
    pub async fn enter(&self, queue: &QueueName) -> IdlePlace {
        let terms = IdleTerms { standing: Some(self.standing()), wakes: 0, soon: self.soon() };
        let enter = Operation::Idle {
            queue: queue.to_string(),
            caller: self.items.cluster().next_ballot(),
            terms,
            ends_marks: false,
        };
        let pick = |answer| if let Answer::Idle(place) = answer { Some(place) } else { None };
        let places = self.items.registers.ask(&enter, pick, |_| Duration::ZERO, self.items.deadline()).await;
        places.into_iter().flatten().max().unwrap_or_default()
    }

    /// Leaves the list at all nodes.
    pub fn leave(&self, queue: &QueueName, ends_marks: bool) {
        self.send_leave(queue, None, self.items.cluster().next_ballot().token, ends_marks);
    }

    /// A node has woken this daemon in vain, and should wake the next one.
    pub fn pass_on(&self, queue: &QueueName, node: NodeIndex, cause: Token) {
        self.send_leave(queue, Some(node), cause, false);
    }

    fn send_leave(&self, queue: &QueueName, only: Option<NodeIndex>, cause: Token, ends_marks: bool) {
        let cluster = self.items.cluster();
        let caller = Ballot { token: cause, proposer: cluster.proposer };
        let terms = IdleTerms { standing: None, wakes: 1, soon: self.soon() };
        cluster.tell(only, &Operation::Idle { queue: queue.to_string(), caller, terms, ends_marks });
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
            let mut queues: Vec<_> = {
                let mut queues = self.queues.lock();
                queues.take_if(|queues| queues.is_empty());
                let Some(queues) = &*queues else { return };
                queues.iter().cloned().collect()
            };
            // The question would enter a daemon without waiters into the lists again.
            queues.retain(|queue| self.has_waiters(queue));
            future::join_all(queues.chunks(QUEUES_PER_QUESTION).map(|queues| self.poll(queues))).await;
        }
    }

    /// If not, wakes the dispatcher, which leaves the list.
    fn has_waiters(&self, queue: &QueueName) -> bool {
        let check = |waiting: &mut ItemWaitQueue| {
            if waiting.waiters.is_empty() {
                waiting.wake.notify(1);
            }
            !waiting.waiters.is_empty()
        };
        self.wait_queues.with(queue, check) == Some(true)
    }

    async fn poll(&self, queues: &[QueueName]) {
        let until = self.items.now() + self.soon();
        let known = |queue| self.wait_queues.with(queue, |waiting| waiting.empty_until()).flatten();
        let before: Vec<_> = queues.iter().map(known).collect();
        let keys = queues.iter().map(|queue| RegisterKey::new(KIND_QUEUE, queue.as_str())).collect();
        let pick = |answer| if let Answer::Names(names) = answer { Some(names) } else { None };
        let question = Operation::Occupied {
            queues: keys,
            daemon: self.items.cluster().proposer,
            standing: self.standing(),
            soon: self.soon(),
        };
        let answers =
            self.items.registers.ask(&question, pick, |_| Duration::ZERO, self.items.deadline()).await;
        let occupied = answers.map(|answers| answers.into_iter().flatten().collect::<BTreeSet<_>>());
        for (queue, before) in queues.iter().zip(before) {
            let is_empty = occupied.as_ref().is_ok_and(|occupied| !occupied.contains(queue.as_str()));
            self.wait_queues.with(queue, |waiting| {
                // The dealer may lack the items that another node has.
                waiting.audits.set_regular(if is_empty { until } else { Moment::ZERO });
                if !is_empty || !waiting.stays_empty(before, until) {
                    waiting.give_up_own();
                    waiting.wake.notify(1);
                }
            });
        }
    }
}
