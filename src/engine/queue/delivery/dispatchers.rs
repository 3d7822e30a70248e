//! [`Dispatchers`]: the shared state of all dispatchers, and the task that leases items for one waiter and
//! delivers them.

use std::sync::Arc;
use std::time::Duration;

use super::{IdleQueues, Leaser, Leasing};
use crate::consensus::register::Turn;
use crate::consensus::register::queue_claim::ClaimedItem;
use crate::queue::item::Items;
use crate::queue::limiter::keeper::LimitKeeper;
use crate::queue::settings::cache::OptionsCache;
use crate::queue::waiting::{InUse, ItemWaitQueue, ItemWaitQueues, ItemWaiter, OwnItem};
use crate::queue::{QueueOptions, Reserved};
use crate::runtime::mutant;
use crate::runtime::shutdown::Shutdown;
use crate::types::ids::{ItemId, LeaseId, QueueName};

/// Starts the tasks that serve waiters. A waiter that gets no item returns here.
pub struct Dispatchers {
    pub items: Items,
    pub options: Arc<OptionsCache>,
    pub wait_queues: Arc<ItemWaitQueues>,
    pub idle_queues: Arc<IdleQueues>,
    pub leaser: Leaser,
    pub poll_interval: Duration,
    pub shutdown: Arc<Shutdown>,
}

/// The items to lease for one waiter.
pub(super) enum Candidates {
    /// This daemon has put them.
    Own(Vec<OwnItem>),
    /// The same in a queue with limits, of which this daemon has a share.
    OwnInShare { leases: Vec<(ItemId, LeaseId)>, options: QueueOptions, limits: Arc<LimitKeeper> },
    Claimed {
        items: Vec<ClaimedItem>,
        options: QueueOptions,
        in_use: InUse,
        limits: Option<Arc<LimitKeeper>>,
        /// See [`LimitKeeper::admit`].
        admission: Option<Arc<Turn>>,
    },
}

impl Dispatchers {
    /// Leases the items that this daemon has put for the first waiters, unless others may come first.
    pub fn lease_own(self: &Arc<Self>, queue: &QueueName) {
        if self.leaser.leases.check_grants().is_err() {
            return;
        }
        let take = |waiting: &mut ItemWaitQueue| {
            waiting.take_own(if waiting.is_limited { 0 } else { usize::MAX }, self.items.now())
        };
        while let Some((waiter, items)) = self.wait_queues.with(queue, take).flatten() {
            self.start_delivery(queue, waiter, Candidates::Own(items));
        }
    }

    /// Leases items for a waiter and delivers them, in a task of its own.
    pub(super) fn start_delivery(
        self: &Arc<Self>,
        queue: &QueueName,
        waiter: ItemWaiter,
        candidates: Candidates,
    ) {
        let all = self.clone();
        let queue = queue.clone();
        let task = async move { all.lease_and_deliver(&queue, waiter, candidates).await };
        self.shutdown.spawn(self.items.runtime(), task);
    }

    async fn lease_and_deliver(
        self: &Arc<Self>,
        queue: &QueueName,
        waiter: ItemWaiter,
        candidates: Candidates,
    ) {
        match candidates {
            Candidates::Own(items) => {
                let options = match self.options.or_default(queue, self.items.deadline()).await {
                    Ok(options) if options.allows_shortcuts() => options,
                    // The dispatcher knows what to do.
                    Ok(_) | Err(_) => return self.put_back(queue, waiter),
                };
                let leases = items.into_iter().map(|item| (item.id, self.leaser.new_lease_id()));
                let leased = self.leasing(queue, &waiter, &options).lease_own(leases).await;
                self.deliver_own(queue, waiter, leased).await;
            }
            Candidates::OwnInShare { leases, options, limits } => {
                let count = leases.len();
                let leasing = self.leasing(queue, &waiter, &options);
                let leased = leasing.lease_own_under(leases.into_iter(), Some(&limits)).await;
                limits.end_own(count);
                self.deliver_own(queue, waiter, leased).await;
            }
            Candidates::Claimed { items, options, in_use, limits, admission: _admission } => {
                let leased =
                    self.leasing(queue, &waiter, &options).lease_claimed(&items, limits.as_ref()).await;
                // Before the waiter has its answer, because it may ask for more items at once.
                drop(in_use);
                self.deliver(queue, waiter, leased).await;
            }
        }
    }

    fn leasing<'a>(
        &'a self,
        queue: &'a QueueName,
        waiter: &ItemWaiter,
        options: &'a QueueOptions,
    ) -> Leasing<'a> {
        Leasing {
            leaser: &self.leaser,
            queue,
            lease_ttl: waiter.lease_ttl,
            consumer: waiter.consumer.clone(),
            options,
        }
    }

    /// If other daemons have taken all of the items, the waiter tries the next ones of this daemon.
    async fn deliver_own(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter, leased: Vec<Reserved>) {
        if leased.is_empty() && !waiter.answer.is_canceled() {
            self.requeue(queue, waiter);
            return self.lease_own(queue);
        }
        self.deliver(queue, waiter, leased).await;
    }

    /// Notes leases that a consumer is about to get, and gives back those that it can't have. The queue may have been
    /// paused while they were made, so this needs settings that are still valid.
    pub async fn grant(&self, queue: &QueueName, leased: Vec<Reserved>) -> Vec<Reserved> {
        if leased.is_empty() {
            return leased;
        }
        let options = self.options.for_delivery(queue, self.items.deadline()).await;
        let is_open = options.is_ok_and(|options| !options.is_paused);
        mutant!(OldSettingsDeliver, let is_open = true);
        self.leaser.grant(queue, leased, is_open)
    }

    /// Sends leased items to a waiter. Items that it can no longer have are given back. If there is
    /// none left and the call still waits, its waiter returns to the queue.
    pub async fn deliver(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter, leased: Vec<Reserved>) {
        let leased = self.grant(queue, leased).await;
        if leased.is_empty() && !waiter.answer.is_canceled() {
            return self.put_back(queue, waiter);
        }
        for item in waiter.answer.send(leased).err().into_iter().flatten() {
            self.leaser.returns.give_back(queue, &item.id, item.lease_id);
        }
    }

    /// Puts a waiter that got no items back to the front of its queue. An item may be ready for it.
    pub fn put_back(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter) {
        self.requeue(queue, waiter);
        self.wait_queues.note_change(queue);
    }

    /// The same, if no item has become ready.
    fn requeue(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter) {
        let mut queues = self.wait_queues.lock();
        let is_new = !queues.contains_key(queue);
        let waiting = queues.entry(queue.clone()).or_default();
        waiting.put_first(waiter, self.items.now());
        waiting.wake.notify(1);
        drop(queues);
        if is_new {
            self.start(queue);
        }
    }
}
