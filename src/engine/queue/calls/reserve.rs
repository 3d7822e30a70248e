//! `Reserve`: the call that waits for items.
//!
//! The call adds itself to a wait queue. The dispatcher claims and leases items for it, or a handoff
//! brings it an item that was just put. When the call ends, its waiter leaves the queue, and items that
//! came too late are given back.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{self, Either};

use crate::consensus::register::RegisterError;
use crate::queue::delivery::{Leasing, Returns};
use crate::queue::waiting::Wanted;
use crate::queue::{QueueError, Queues, ReserveRequest, Reserved};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, LeaseId, QueueName};
use crate::types::limits;

/// A wait that lasts as long as its call ends a fifth earlier, but at most this much, to leave time for an audit.
const AUDIT_BEFORE_DEADLINE: Duration = Duration::from_millis(250);

impl Queues {
    /// Leases items. Waits for the first one for up to `request.wait`, but never past `deadline`.
    /// Returns no items if there were none, and sometimes fewer than are ready. A queue that does
    /// not exist counts as empty.
    ///
    /// # Errors
    /// [`QueueError`]. An item may have been leased all the same. It then becomes ready again.
    pub async fn reserve(
        &self,
        request: ReserveRequest,
        deadline: Moment,
    ) -> Result<Vec<Reserved>, QueueError> {
        self.check_open()?;
        self.leases.check_grants()?;
        let now = self.items.now();
        let early = (deadline.since(now) / 5).min(AUDIT_BEFORE_DEADLINE);
        let wanted = Wanted {
            items: request.max_items.clamp(1, limits::BATCH_ITEMS_MAX),
            lease_ttl: request.lease_ttl,
            consumer: request.consumer,
            until: (now + request.wait).min(deadline - early),
        };
        self.wait_for_items(&request.queue, wanted, deadline).await
    }

    /// Waits for items until there is one, or until `wanted.until`. If no quorum has been asked by
    /// then, it waits for that, up to `deadline`: even the shortest wait tries once.
    pub(super) async fn wait_for_items(
        &self,
        queue: &QueueName,
        wanted: Wanted,
        deadline: Moment,
    ) -> Result<Vec<Reserved>, QueueError> {
        let started = self.items.now();
        let meter = self.items.meter();
        let result = match self.lease_at_once(queue, &wanted).await {
            items if items.is_empty() => {
                let waiter = self.join(queue, wanted.clone())?;
                let _waiting = meter.waiters.enter();
                self.wait_as(waiter, started, wanted.until, deadline).await
            }
            items => Ok(items),
        };
        let waited = match &result {
            Ok(items) if items.is_empty() => &meter.waits.timed_out,
            Ok(items) => {
                meter.leases.granted.add(items.len() as u64);
                &meter.waits.served
            }
            Err(_) => &meter.waits.failed,
        };
        waited.observe_duration(self.items.now().since(started));
        result
    }

    /// Leases items that this daemon has put for a call that need not wait. Returns none if there are none,
    /// or if others may come first.
    async fn lease_at_once(&self, queue: &QueueName, wanted: &Wanted) -> Vec<Reserved> {
        let has_own = || self.wait_queues.with(queue, |waiting| !waiting.own.is_empty()) == Some(true);
        if self.leases.check_grants().is_err() || !has_own() {
            return Vec::new();
        }
        let options = self.options.or_default(queue, self.items.deadline()).await;
        let Some(options) = options.ok().filter(|options| options.allows_shortcuts()) else {
            return Vec::new();
        };
        let leaser = &self.dispatchers.leaser;
        let now = self.items.now();
        let items = self.wait_queues.with(queue, |waiting| waiting.take_own_at_once(wanted.items, now));
        let leases =
            items.unwrap_or_default().into_iter().map(|item| (item.id, leaser.new_lease_id())).collect();
        let mut undelivered = Undelivered { returns: &self.returns, queue, leases };
        let leasing = Leasing {
            leaser,
            queue,
            lease_ttl: wanted.lease_ttl,
            consumer: wanted.consumer.clone(),
            options: &options,
        };
        let leased = leasing.lease_own(undelivered.leases.iter().cloned()).await;
        let granted = self.dispatchers.grant(queue, leased).await;
        undelivered.leases.clear();
        granted
    }

    /// Adds the call to the wait queue, and starts a dispatcher if the queue is new.
    fn join<'a>(&'a self, queue: &'a QueueName, wanted: Wanted) -> Result<QueuedWaiter<'a>, QueueError> {
        let max = self.waiters_max;
        let mut queues = self.wait_queues.lock();
        let (is_new, waiting) = queues.get(queue).map_or((true, 0), |waiting| (false, waiting.waiters.len()));
        if !is_new && waiting >= max {
            return Err(QueueError::TooManyWaiters { queue: queue.clone(), waiting, max });
        }
        let id = self.wait_queues.next_id();
        let answer = queues.entry(queue.clone()).or_default().add(id, wanted, self.items.now());
        drop(queues);
        if is_new {
            self.dispatchers.start(queue);
        } else {
            self.dispatchers.lease_own(queue);
            self.wait_queues.wake_for_waiters(queue);
        }
        Ok(QueuedWaiter { queues: self, queue, id, answer })
    }

    async fn wait_as(
        &self,
        mut waiter: QueuedWaiter<'_>,
        started: Moment,
        until: Moment,
        deadline: Moment,
    ) -> Result<Vec<Reserved>, QueueError> {
        let queue = waiter.queue;
        let mut limit = if until <= started { deadline } else { until };
        loop {
            if self.shutdown.has_begun() {
                return Err(QueueError::ShuttingDown);
            }
            let timer = self.items.runtime().clock.sleep_until(limit);
            match future::select(&mut waiter.answer, future::select(timer, self.shutdown.wait())).await {
                Either::Left((Ok(items), _)) => return Ok(items),
                // The dispatcher has dropped the waiter: a claim found nothing, or the daemon stops.
                Either::Left((Err(_), _)) => {
                    return self.check_open().and_then(|()| self.no_items(queue, started));
                }
                Either::Right((Either::Right(_), _)) => {}
                Either::Right((Either::Left(_), _)) if limit < deadline => {
                    if self.wait_queues.with(queue, |waiting| waiting.time_out(waiter.id)) == Some(true) {
                        return self.no_items(queue, started);
                    }
                    // Items are being leased for it, or it has to wait for an audit.
                    limit = deadline;
                }
                Either::Right((Either::Left(_), _)) => {
                    mutant!(DeadlineSaysEmpty, return self.no_items(queue, started));
                    let late = RegisterError::DeadlineExceeded { waited: self.items.now().since(started) };
                    return self.no_items(queue, started).and(Err(late.into()));
                }
            }
        }
    }

    /// The answer to a call that got no items: none if the last claim found none, otherwise why it
    /// failed.
    fn no_items(&self, queue: &QueueName, started: Moment) -> Result<Vec<Reserved>, QueueError> {
        self.leases.check_grants()?;
        let error = self.wait_queues.lock().get(queue).and_then(|waiting| waiting.last_error.clone());
        match error {
            None => Ok(Vec::new()),
            Some(RegisterError::DeadlineExceeded { .. }) => {
                Err(RegisterError::DeadlineExceeded { waited: self.items.now().since(started) }.into())
            }
            Some(error) => Err(error.into()),
        }
    }
}

/// Keeps a waiter in its queue. Dropping it removes the waiter and gives back items that came too
/// late.
struct QueuedWaiter<'a> {
    queues: &'a Queues,
    queue: &'a QueueName,
    id: u64,
    answer: oneshot::Receiver<Vec<Reserved>>,
}

impl Drop for QueuedWaiter<'_> {
    fn drop(&mut self) {
        self.queues.wait_queues.with(self.queue, |waiting| waiting.remove(self.id));
        // After this, sending fails. So what was sent is received here, or the sender keeps it.
        self.answer.close();
        if let Ok(Some(items)) = self.answer.try_recv() {
            items.iter().for_each(|item| self.queues.returns.give_back(self.queue, &item.id, item.lease_id));
        }
    }
}

/// Gives items back when it is dropped, if the call that leases them has ended early.
struct Undelivered<'a> {
    returns: &'a Arc<Returns>,
    queue: &'a QueueName,
    leases: Vec<(ItemId, LeaseId)>,
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        for (id, lease_id) in self.leases.drain(..) {
            self.returns.give_back(self.queue, &id, lease_id);
        }
    }
}
