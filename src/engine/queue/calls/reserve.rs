//! `Reserve`: the call that waits for items.
//!
//! The call adds itself to a [`wait queue`](super::wait_queue). The
//! [`dispatcher`](super::dispatcher) claims and leases items for it, or a
//! [`handoff`](super::handoff) brings it an item that was just put. When the call ends, its waiter
//! leaves the queue, and items that came too late are given back.

use std::sync::Arc;

use futures::channel::oneshot;
use futures::future::{self, Either};

use super::queues::Queues;
use crate::consensus::register::RegisterError;
use crate::queue::core::QueueCore;
use crate::queue::delivery::wait_queue::Wanted;
use crate::queue::error::QueueError;
use crate::queue::{ReserveRequest, Reserved};
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::limits;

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
        let core = &self.core;
        core.check_open()?;
        core.leases.check_grants()?;
        let wanted = Wanted {
            items: request.max_items.clamp(1, limits::BATCH_ITEMS_MAX),
            lease_ttl: request.lease_ttl,
            until: core.now() + request.wait,
        };
        core.wait_for_items(&request.queue, wanted, deadline).await
    }
}

/// Keeps a waiter in its queue. Dropping it removes the waiter and gives back items that came too
/// late.
struct QueuedWaiter<'a> {
    core: &'a Arc<QueueCore>,
    queue: &'a QueueName,
    id: u64,
    answer: oneshot::Receiver<Vec<Reserved>>,
}

impl Drop for QueuedWaiter<'_> {
    fn drop(&mut self) {
        if let Some(waiting) = self.core.wait_queues.lock().get_mut(self.queue) {
            waiting.remove(self.id);
        }
        // After this, sending fails. So what was sent is received here, or the sender keeps it.
        self.answer.close();
        if let Ok(Some(items)) = self.answer.try_recv() {
            items.iter().for_each(|item| self.core.return_undelivered(self.queue, &item.id, item.lease_id));
        }
    }
}

impl QueueCore {
    /// Waits for items until there is one, or until `wanted.until`. If no claim has been made by
    /// then, it waits for one, up to `deadline`: even the shortest wait tries once.
    pub async fn wait_for_items(
        self: &Arc<Self>,
        queue: &QueueName,
        wanted: Wanted,
        deadline: Moment,
    ) -> Result<Vec<Reserved>, QueueError> {
        let started = self.now();
        let meter = self.meter();
        let result = match self.lease_at_once(queue, wanted).await {
            items if items.is_empty() => {
                let waiter = self.join_queue(queue, wanted)?;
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
        waited.observe_duration(self.now().since(started));
        result
    }

    /// Adds the call to the wait queue, and starts a dispatcher if the queue is new.
    fn join_queue<'a>(
        self: &'a Arc<Self>,
        queue: &'a QueueName,
        wanted: Wanted,
    ) -> Result<QueuedWaiter<'a>, QueueError> {
        let max = self.settings.waiters_per_name_max;
        let mut queues = self.wait_queues.lock();
        let is_new = match queues.get(queue).map(|waiting| waiting.waiters.len()) {
            Some(waiting) if waiting >= max => {
                return Err(QueueError::TooManyWaiters { queue: queue.clone(), waiting, max });
            }
            Some(_) => false,
            None => true,
        };
        let id = self.wait_queues.next_id();
        let answer = queues.entry(queue.clone()).or_default().add(id, wanted, self.now());
        drop(queues);
        if is_new {
            self.start_dispatcher(queue);
        } else {
            self.lease_own(queue);
            self.wait_queues.wake_for_waiters(queue);
        }
        Ok(QueuedWaiter { core: self, queue, id, answer })
    }

    async fn wait_as(
        self: &Arc<Self>,
        mut waiter: QueuedWaiter<'_>,
        started: Moment,
        until: Moment,
        deadline: Moment,
    ) -> Result<Vec<Reserved>, QueueError> {
        let queue = waiter.queue;
        let mut limit = if until <= started { deadline } else { until.min(deadline) };
        loop {
            if self.shutdown.has_begun() {
                return Err(QueueError::ShuttingDown);
            }
            let timer = self.runtime().clock.sleep_until(limit);
            match future::select(&mut waiter.answer, future::select(timer, self.shutdown.wait())).await {
                Either::Left((Ok(items), _)) => return Ok(items),
                // The dispatcher has dropped the waiter: a claim found nothing.
                Either::Left((Err(_), _)) => return self.no_items(queue, started),
                Either::Right((Either::Right(_), _)) => {}
                Either::Right((Either::Left(_), _)) => {
                    let may_stay = limit < deadline;
                    if !self.time_out(&waiter, may_stay) && may_stay {
                        // Items are being leased for it, or it has to wait for its first claim.
                        limit = deadline;
                        continue;
                    }
                    // Items may have come at the last moment.
                    return match waiter.answer.try_recv() {
                        Ok(Some(items)) => Ok(items),
                        Ok(None) | Err(_) => self.no_items(queue, started),
                    };
                }
            }
        }
    }

    /// Removes a waiter whose time is up: see [`super::wait_queue::ItemWaitQueue::time_out`].
    fn time_out(&self, waiter: &QueuedWaiter<'_>, may_stay: bool) -> bool {
        let mut queues = self.wait_queues.lock();
        queues.get_mut(waiter.queue).is_some_and(|waiting| waiting.time_out(waiter.id, may_stay))
    }

    /// The answer to a call that got no items: none if the last claim found none, otherwise why it
    /// failed.
    fn no_items(&self, queue: &QueueName, started: Moment) -> Result<Vec<Reserved>, QueueError> {
        self.leases.check_grants()?;
        let error = self.wait_queues.lock().get(queue).and_then(|waiting| waiting.last_error.clone());
        match error {
            None => Ok(Vec::new()),
            Some(RegisterError::DeadlineExceeded { .. }) => {
                Err(RegisterError::DeadlineExceeded { waited: self.now().since(started) }.into())
            }
            Some(error) => Err(error.into()),
        }
    }
}
