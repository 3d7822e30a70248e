//! The waiting call: a client of this daemon that waits for a lock.
//!
//! The call adds itself to a [`wait queue`](super::wait_queue) and then only receives updates. The
//! [`dispatcher`](super::dispatcher) acquires the lock for it. When the call ends, its waiter
//! leaves the queue at once, and a lease that was granted too late is released.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};

use super::change::{Acquire, LockAnswer, LockChange};
use super::core::LockCore;
use super::dispatcher::Dispatcher;
use super::wait_queue::{Interest, LockWaiter, WaitUpdate};
use super::{Acquisition, Contention, Lease, LockError};
use crate::consensus::register::RegisterError;
use crate::runtime::Moment;
use crate::runtime::inbox::Inbox;
use crate::types::ids::{LeaseId, LockName, Owner};
use crate::types::token::Token;

/// Time limit for the read at the end of a wait. If there is no quorum, the client gets the result
/// of the last attempt instead.
const LAST_READ_MAX: Duration = Duration::from_millis(500);
/// A wait that lasts as long as its call ends a tenth earlier, but at most this much, to leave time
/// for that read.
const LAST_READ_BEFORE_DEADLINE: Duration = Duration::from_millis(50);
/// Pause before the lock is read again, if the first read found no holder.
const HANDOVER: Duration = Duration::from_millis(10);

/// Called with the number of waiters ahead, and whether the nodes lack memory, whenever that changes. `None` for
/// clients that don't ask for it.
pub(super) type OnPosition<'a> = Option<&'a mut (dyn FnMut(u32, bool) + Send)>;

/// A client that starts to wait.
pub(super) struct Arrival {
    /// Waiters get the lock in the order of their ranks.
    pub rank: Token,
    /// The attempt that the dispatcher makes for the client.
    pub acquire: Acquire,
    /// When the client called.
    pub started: Moment,
    /// The client may hold the lock already: the outcome of an earlier attempt is unknown.
    pub is_unsure: bool,
}

/// Keeps a waiter in its queue. Dropping it removes the waiter and releases a lease that came too
/// late.
struct QueuedWaiter {
    core: Arc<LockCore>,
    name: LockName,
    rank: Token,
    /// Tells this waiter from a later one with the same rank.
    lease_id: LeaseId,
    updates: Inbox<WaitUpdate>,
}

impl QueuedWaiter {
    /// Removes the waiter from its queue. Returns the lease if it was granted at the last moment.
    fn leave(&self) -> Option<Lease> {
        if let Some(lease_id) = self.remove() {
            // The attempt with the unknown outcome may have succeeded.
            self.core.abandon(self.name.clone(), lease_id);
        }
        // The dispatcher removes a waiter and sends its grant under one lock. So no grant can
        // follow now.
        while let Some(update) = self.updates.take() {
            if let WaitUpdate::Granted(lease) = update {
                return Some(lease);
            }
        }
        None
    }

    /// Returns the waiter's lease id if the outcome of an attempt for it is unknown.
    fn remove(&self) -> Option<LeaseId> {
        let mut queues = self.core.wait_queues.lock();
        let queue = queues.get_mut(self.name.as_str())?;
        queue.get(self.rank).filter(|waiter| waiter.acquire.lease_id == self.lease_id)?;
        let waiter = queue.remove(self.rank)?;
        self.core.wait_queues.count_removed();
        // Another waiter may be the first now, or the queue may be empty.
        queue.wake.notify(1);
        waiter.is_unsure.then_some(waiter.acquire.lease_id)
    }
}

impl Drop for QueuedWaiter {
    fn drop(&mut self) {
        if let Some(lease) = self.leave() {
            self.core.abandon(self.name.clone(), lease.lease_id);
        }
    }
}

impl LockCore {
    /// Waits until the client has the lock, or until `until`. If no attempt has ended by then, it
    /// waits for the first one, up to `deadline`: even the shortest wait tries once.
    pub fn wait_for_lock<'a>(
        self: &'a Arc<Self>,
        name: LockName,
        arrival: Arrival,
        until: Moment,
        deadline: Moment,
        on_position: OnPosition<'a>,
    ) -> BoxFuture<'a, Result<Acquisition, LockError>> {
        let started = arrival.started;
        let early = (deadline.since(self.now()) / 10).min(LAST_READ_BEFORE_DEADLINE);
        let until = until.min(deadline - early);
        let interest = if on_position.is_some() { Interest::Position } else { Interest::Grant };
        // Outside of the future, so that the future does not hold a second copy of the arrival.
        let waiter = match self.join_queue(name, arrival, interest) {
            Ok(waiter) => waiter,
            Err(error) => return future::ready(Err(error)).boxed(),
        };
        async move {
            let result = self.wait_as(waiter, started, until, deadline, on_position).await;
            let waits = &self.meter().waits;
            let waited = match &result {
                Ok(Acquisition::Acquired(_)) => &waits.served,
                Ok(Acquisition::Contended(_)) => &waits.timed_out,
                Err(_) => &waits.failed,
            };
            waited.observe_duration(self.now().since(started));
            self.counted(result)
        }
        .boxed()
    }

    /// Counts the result of an acquire.
    pub fn counted(&self, acquired: Result<Acquisition, LockError>) -> Result<Acquisition, LockError> {
        match &acquired {
            Ok(Acquisition::Acquired(_)) => self.meter().leases.granted.inc(),
            Ok(Acquisition::Contended(_)) => self.meter().contended.inc(),
            Err(_) => {}
        }
        acquired
    }

    /// Adds the client to the wait queue, and starts a dispatcher if the queue is new.
    fn join_queue(
        self: &Arc<Self>,
        name: LockName,
        arrival: Arrival,
        interest: Interest,
    ) -> Result<QueuedWaiter, LockError> {
        let settings = &self.settings;
        let Arrival { rank, acquire, is_unsure, .. } = arrival;
        let refuse = |error| {
            if is_unsure {
                self.abandon(name.clone(), acquire.lease_id);
            }
            Err(error)
        };
        let too_many = |waiting, max| refuse(LockError::TooManyWaiters { name: name.clone(), waiting, max });
        let mut queues = self.wait_queues.lock();
        let requested = acquire.terms.limit;
        if let Some(current) = queues.get(name.as_str()).and_then(|queue| queue.limit())
            && current != requested
        {
            return refuse(LockError::OtherLimit { name: name.clone(), current, requested });
        }
        let total = self.wait_queues.total();
        if total >= settings.waiters_max {
            return too_many(total, settings.waiters_max);
        }
        let is_new = match queues.get(name.as_str()).map(|queue| queue.len()) {
            Some(waiting) if waiting >= settings.waiters_per_name_max => {
                return too_many(waiting, settings.waiters_per_name_max);
            }
            Some(_) => false,
            None => true,
        };
        self.wait_queues.count_added();
        let updates = Inbox::with_capacity(0);
        let queue = queues.entry(name.as_str().into()).or_default();
        let lease_id = acquire.lease_id;
        let rank = queue.add(rank, LockWaiter { acquire, updates: updates.sender(), interest, is_unsure });
        if queue.recorded.is_some() && !queue.outdates_entry(rank) {
            // The daemon is in the register's queue already, so the client's position is known.
            queue.inform_added(rank);
            self.schedule_recount(queue, &name);
        } else {
            queue.wake.notify(1);
        }
        drop(queues);
        if is_new {
            Dispatcher::start(self.clone(), name.clone());
        }
        Ok(QueuedWaiter { core: self.clone(), name, rank, lease_id, updates })
    }

    async fn wait_as(
        self: &Arc<Self>,
        waiter: QueuedWaiter,
        started: Moment,
        until: Moment,
        deadline: Moment,
        mut on_position: OnPosition<'_>,
    ) -> Result<Acquisition, LockError> {
        let mut is_late = false;
        let mut timer = self.runtime().clock.sleep_until(until);
        let mut shutdown = self.shutdown.wait();
        let mut position = None;
        loop {
            if self.shutdown.has_begun() {
                return waiter.leave().map(Acquisition::Acquired).ok_or(LockError::ShuttingDown);
            }
            if is_late && self.has_tried(&waiter.name) {
                return self.time_out(waiter, started, deadline).await;
            }
            let interruption = future::select(&mut timer, &mut shutdown);
            match future::select(waiter.updates.next(1), interruption).await {
                Either::Left((Some(WaitUpdate::Granted(lease)), _)) => {
                    return Ok(Acquisition::Acquired(lease));
                }
                Either::Left((Some(WaitUpdate::Position(ahead, lacks_memory)), _)) => {
                    let now = (ahead, lacks_memory);
                    if let (Some(on_position), true) = (&mut on_position, position.replace(now) != Some(now))
                    {
                        on_position(ahead, lacks_memory);
                    }
                }
                Either::Left((Some(WaitUpdate::Attempted), _)) => {}
                Either::Left((Some(WaitUpdate::Refused(error)), _)) => return Err(error),
                // The dispatcher was dropped because the runtime is stopping.
                Either::Left((None, _)) => return Err(LockError::ShuttingDown),
                Either::Right((Either::Left(_), _)) if !is_late && until < deadline => {
                    is_late = true;
                    // First ask for news of attempts, then check for one (above), so that none is
                    // missed.
                    self.report_attempts_to(&waiter);
                    timer = self.runtime().clock.sleep_until(deadline);
                }
                Either::Right((Either::Left(_), _)) => {
                    let last = self.last_result(&waiter, started);
                    return waiter.leave().map_or(last, |lease| Ok(Acquisition::Acquired(lease)));
                }
                Either::Right((Either::Right(_), _)) => {}
            }
        }
    }

    fn report_attempts_to(&self, waiter: &QueuedWaiter) {
        if let Some(queue) = self.wait_queues.lock().get_mut(waiter.name.as_str()) {
            queue.report_attempts_to(waiter.rank);
        }
    }

    /// Whether the dispatcher has finished an attempt.
    fn has_tried(&self, name: &LockName) -> bool {
        self.wait_queues.lock().get(name.as_str()).is_some_and(|queue| queue.last_result.is_some())
    }

    /// The client's time is up: reads the current holder. The client stays in the queue
    /// meanwhile, and still gets the lock if it is granted before the read ends.
    async fn time_out(
        self: &Arc<Self>,
        waiter: QueuedWaiter,
        started: Moment,
        deadline: Moment,
    ) -> Result<Acquisition, LockError> {
        let limit = deadline.min(self.now() + LAST_READ_MAX);
        let mut found = self.last_result(&waiter, started);
        // If the outcome of an attempt for this client is unknown, a read can't clear that up.
        let is_unsure = matches!(found, Err(LockError::Register(RegisterError::OutcomeUnknown)));
        let was_refused = matches!(found, Err(LockError::Register(RegisterError::OutOfMemory { .. })));
        while !is_unsure && let Ok(contention) = self.read_contention(&waiter.name, limit).await {
            let holder = contention.holder.as_ref().map(|holder| holder.owner.clone());
            // The lock is free, but a recovery that began during the wait stops all grants.
            if let (None, Err(pause)) = (&holder, self.check_grants()) {
                found = Err(pause);
                break;
            }
            let lacks_memory = was_refused && holder.is_none();
            found = Ok(Acquisition::Contended(Contention { lacks_memory, ..contention }));
            let again = self.now() + HANDOVER;
            if holder.is_some() && holder != self.owner_of(&waiter) || again >= limit || lacks_memory {
                break;
            }
            // The lock is passing from one holder to the next, or was just granted to this client.
            self.wake_after_pause(&waiter.name);
            let timer = self.runtime().clock.sleep_until(again);
            if let Either::Left((Some(WaitUpdate::Granted(lease)), _)) =
                future::select(waiter.updates.next(1), timer).await
            {
                return Ok(Acquisition::Acquired(lease));
            }
        }
        waiter.leave().map_or(found, |lease| Ok(Acquisition::Acquired(lease)))
    }

    /// The dispatcher would notice the end of a recovery's pause only at its next poll.
    fn wake_after_pause(&self, name: &LockName) {
        if let Some(queue) = self.wait_queues.lock().get_mut(name.as_str())
            && std::mem::take(&mut queue.is_paused)
        {
            queue.wake.notify(1);
        }
    }

    fn owner_of(&self, waiter: &QueuedWaiter) -> Option<Owner> {
        let queues = self.wait_queues.lock();
        let waiter = queues.get(waiter.name.as_str()).and_then(|queue| queue.get(waiter.rank));
        waiter.map(|waiter| waiter.acquire.owner.clone())
    }

    async fn read_contention(&self, name: &LockName, deadline: Moment) -> Result<Contention, RegisterError> {
        let read = self.registers.query(name.as_str(), LockChange::Read, deadline).await?;
        match read.answer {
            LockAnswer::Contended(contention) => Ok(contention),
            other => unreachable!("a read does not answer {other:?}"),
        }
    }

    /// The answer for a client whose time is up, from the last attempt of the dispatcher.
    fn last_result(&self, waiter: &QueuedWaiter, started: Moment) -> Result<Acquisition, LockError> {
        let queues = self.wait_queues.lock();
        let queue = queues.get(waiter.name.as_str());
        let is_unsure =
            || queue.and_then(|queue| queue.get(waiter.rank)).is_some_and(|waiter| waiter.is_unsure);
        match queue.and_then(|queue| queue.last_result.as_ref()) {
            Some(Ok(contention)) => Ok(Acquisition::Contended(contention.clone())),
            Some(Err(_)) | None if is_unsure() => Err(RegisterError::OutcomeUnknown.into()),
            // The unknown outcome is that of an attempt for another client of this daemon.
            Some(Err(RegisterError::OutcomeUnknown)) | None => {
                Err(RegisterError::DeadlineExceeded { waited: self.now().since(started) }.into())
            }
            // That was the deadline of the attempt, not that of the client.
            Some(Err(RegisterError::DeadlineExceeded { .. })) => Err(self.registers.unfinished().into()),
            Some(Err(error)) => Err(error.clone().into()),
        }
    }
}
