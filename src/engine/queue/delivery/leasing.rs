//! [`Leasing`]: leases items for one waiter, and sends them to it: items that were claimed, or that this
//! daemon has put.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, future};

use super::own_items::OwnItem;
use super::wait_queue::{ItemWaiter, Wanted};
use crate::consensus::register::queue_claim::ClaimedItem;
use crate::consensus::register::registers::ChangeOptions;
use crate::consensus::register::{Leases, RegisterError};
use crate::queue::core::{QueueCore, reserved};
use crate::queue::item::change::{ItemAnswer, ItemChange};
use crate::queue::item::value::{name_of, parse_member};
use crate::queue::settings::value::QueueOptions;
use crate::queue::{ItemState, Leased, Reserved};
use crate::types::ids::{ItemId, LeaseId, QueueName};

/// The longest pause before a contended item is read: other daemons may lease it in a moment.
const CONTENDED_PAUSE: Duration = Duration::from_millis(8);

/// Leases items in the background.
pub(crate) struct Leasing {
    pub core: Arc<QueueCore>,
    pub queue: QueueName,
    pub lease_ttl: Duration,
    pub options: QueueOptions,
}

/// A claimed item that the dispatcher has chosen.
pub(crate) struct ChosenItem {
    pub item: ClaimedItem,
    /// Another daemon may lease it at the same time.
    pub is_contended: bool,
}

/// Why an item was not leased.
enum NotLeased {
    /// Another daemon has it.
    Taken,
    /// It is dead or has expired, or there was an error.
    Other,
}

impl Leasing {
    /// Leases the items and sends them to the waiter. `claim` tells the wait queue that the claim
    /// which they come from is in use.
    pub async fn run(self, waiter: ItemWaiter, items: Vec<ChosenItem>, claim: Arc<()>) {
        let leases = items.into_iter().map(|chosen| self.lease_chosen(chosen, &claim));
        let leased = future::join_all(leases).await.into_iter().flatten();
        // Before the waiter has its answer, because it may ask for more items at once.
        drop(claim);
        self.core.deliver(&self.queue, waiter, leased.collect());
    }

    /// Leases items that this daemon has put, and sends them to the waiter. The puts have left promises for
    /// them.
    async fn run_own(self, waiter: ItemWaiter, items: Vec<OwnItem>) {
        let leased = self.lease_own(items.into_iter().map(|item| (item.id, self.core.new_lease_id()))).await;
        if leased.is_empty() && !waiter.answer.is_canceled() {
            self.core.requeue(&self.queue, waiter);
            return self.core.lease_own(&self.queue);
        }
        self.core.deliver(&self.queue, waiter, leased);
    }

    /// Leases items that this daemon has put, each with its lease id.
    async fn lease_own(&self, items: impl Iterator<Item = (ItemId, LeaseId)>) -> Vec<Reserved> {
        let leases = items.map(|(id, lease_id)| self.lease(id, lease_id, ChangeOptions::default()));
        let results = future::join_all(leases).await;
        if results.iter().any(|result| matches!(result, Err(NotLeased::Taken))) {
            let unix_ms = self.core.order_time_ms();
            self.core.wait_queues.note_conflict(&self.queue, self.core.now(), unix_ms);
        }
        if results.iter().any(|result| matches!(result, Err(NotLeased::Other))) {
            self.core.wait_queues.note_change(&self.queue);
        }
        results.into_iter().flatten().collect()
    }

    async fn lease_chosen(&self, chosen: ChosenItem, claim: &Arc<()>) -> Option<Reserved> {
        let ClaimedItem { member, promised, outbid, .. } = chosen.item;
        let (_, id) = parse_member(&member)?;
        if chosen.is_contended && !self.is_still_ready(&id).await {
            return None;
        }
        let is_prepared = promised.records.len() >= promised.view.list.size().quorum();
        let options =
            if outbid && !is_prepared { ChangeOptions::default() } else { ChangeOptions::promised(promised) };
        let leased = self.lease(id, self.core.new_lease_id(), options).await;
        // The clock of a node may be ahead. Without its mark, that node would offer the item again at once.
        if let (Err(NotLeased::Taken), false) = (&leased, is_prepared || chosen.is_contended)
            && let Some(waiting) = self.core.wait_queues.lock().get_mut(&self.queue)
        {
            waiting.keep_marks(claim);
        }
        leased.ok()
    }

    async fn lease(
        &self,
        id: ItemId,
        lease_id: LeaseId,
        options: ChangeOptions,
    ) -> Result<Reserved, NotLeased> {
        let core = &self.core;
        let name = name_of(&self.queue, &id);
        let ttl = self.lease_ttl;
        let QueueOptions { max_attempts, done_retention: retention, .. } = self.options;
        let change = ItemChange::Lease { lease_id, ttl, max_attempts, retention };
        let deadline = core.now() + core.settings.patience;
        let pending =
            core.items.enqueue_with(&name, change, options, deadline).map_err(|_| NotLeased::Other)?;
        let committed = match core.items.wait(pending, deadline).await {
            Ok(committed) => committed,
            Err(RegisterError::OutcomeUnknown) => {
                core.return_undelivered(&self.queue, &id, lease_id);
                return Err(NotLeased::Other);
            }
            Err(_) => return Err(NotLeased::Other),
        };
        let item = match core.follow_up(&self.queue, &id, committed.answer, deadline).await {
            ItemAnswer::Leased(item) => item,
            ItemAnswer::Buried => {
                core.meter().buried.inc();
                return Err(NotLeased::Other);
            }
            ItemAnswer::Expired => {
                core.meter().expired.inc();
                return Err(NotLeased::Other);
            }
            ItemAnswer::NotReady => return Err(NotLeased::Taken),
            other => unreachable!("a lease does not answer {other:?}"),
        };
        if self.options.is_limited() {
            let lease = Leased { id: id.clone(), lease_id };
            if !Box::pin(core.pass_limiter(&self.queue, lease, &self.options, deadline)).await {
                return Err(NotLeased::Other);
            }
        }
        let from = committed.first_sent.expect("a change that leases an item was sent");
        Ok(reserved(id, *item, lease_id, ttl, Leases::valid_until(from, ttl)))
    }

    /// Reads an item that another daemon may be leasing. A read does not disturb that daemon.
    async fn is_still_ready(&self, id: &ItemId) -> bool {
        let core = &self.core;
        let pause = core.runtime().entropy.jitter(CONTENDED_PAUSE);
        core.runtime().clock.sleep_until(core.now() + pause).await;
        let deadline = core.now() + core.settings.patience;
        let Ok(read) = core.items.read(&name_of(&self.queue, id), deadline).await else { return false };
        read.value.must_pass_turn()
            || read.value.item.is_some_and(|item| item.state(&read.ages) == ItemState::Ready)
    }
}

/// Gives items back when it is dropped, if the call that leases them has ended early.
struct Undelivered<'a> {
    core: &'a Arc<QueueCore>,
    queue: &'a QueueName,
    leases: Vec<(ItemId, LeaseId)>,
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        for (id, lease_id) in self.leases.drain(..) {
            self.core.return_undelivered(self.queue, &id, lease_id);
        }
    }
}

impl QueueCore {
    /// Leases items that this daemon has put for a call that need not wait. Returns none if there are none,
    /// or if others may come first.
    pub async fn lease_at_once(self: &Arc<Self>, queue: &QueueName, wanted: Wanted) -> Vec<Reserved> {
        if self.leases.check_grants().is_err() || !self.wait_queues.has_own(queue) {
            return Vec::new();
        }
        let options = self.options.or_default(queue, self.now() + self.settings.patience).await;
        let Some(options) = options.ok().filter(|options| options.allows_shortcuts()) else {
            return Vec::new();
        };
        let items = self.wait_queues.take_own_at_once(queue, wanted, self.now());
        let leases = items.into_iter().map(|item| (item.id, self.new_lease_id())).collect();
        let mut undelivered = Undelivered { core: self, queue, leases };
        let lease_ttl = wanted.lease_ttl.unwrap_or(options.lease_ttl);
        let leasing = Leasing { core: self.clone(), queue: queue.clone(), lease_ttl, options };
        let leased = leasing.lease_own(undelivered.leases.iter().cloned()).await;
        undelivered.leases.clear();
        self.noted(queue, leased)
    }

    /// Notes leases that a consumer is about to get. Those that it can't have are given back: their time is
    /// over, or a recovery has started.
    fn noted(self: &Arc<Self>, queue: &QueueName, leased: Vec<Reserved>) -> Vec<Reserved> {
        // The items were leased one by one. The slowest may have taken longer than the lease of the first.
        let (now, may_grant) = (self.now(), self.leases.check_grants().is_ok());
        let (leased, lost): (Vec<_>, Vec<_>) =
            leased.into_iter().partition(|item| may_grant && now < item.valid_until);
        lost.iter().for_each(|item| self.return_undelivered(queue, &item.id, item.lease_id));
        leased.iter().for_each(|item| self.leases.note(item.lease_id, item.valid_until));
        // Then the item may be ready again, before those that are leased without a claim.
        if let Some(first) = leased.iter().map(|item| item.valid_until).min() {
            self.wait_queues.note_due(queue, first);
        }
        leased
    }

    /// Leases the items that this daemon has put for the first waiters, unless others may come first.
    pub fn lease_own(self: &Arc<Self>, queue: &QueueName) {
        if self.leases.check_grants().is_err() {
            return;
        }
        while let Some((waiter, items)) = self.wait_queues.take_own(queue, self.now()) {
            self.start_leasing_own(queue, waiter, items);
        }
    }

    pub fn start_leasing_own(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter, items: Vec<OwnItem>) {
        let (core, queue) = (self.clone(), queue.clone());
        let task = async move {
            let deadline = core.now() + core.settings.patience;
            let options = match core.options.or_default(&queue, deadline).await {
                Ok(options) if options.allows_shortcuts() => options,
                // The dispatcher knows what to do.
                Ok(_) | Err(_) => return core.put_back(&queue, waiter),
            };
            let lease_ttl = waiter.lease_ttl.unwrap_or(options.lease_ttl);
            Leasing { core, queue, lease_ttl, options }.run_own(waiter, items).await;
        };
        self.runtime().spawner.spawn(task.boxed());
    }

    /// Sends leased items to a waiter. Items that it can no longer have are given back. If there is
    /// none left and the call still waits, its waiter returns to the queue.
    pub fn deliver(self: &Arc<Self>, queue: &QueueName, waiter: ItemWaiter, leased: Vec<Reserved>) {
        let leased = self.noted(queue, leased);
        if leased.is_empty() && !waiter.answer.is_canceled() {
            return self.put_back(queue, waiter);
        }
        for item in waiter.answer.send(leased).err().into_iter().flatten() {
            self.return_undelivered(queue, &item.id, item.lease_id);
        }
    }
}
