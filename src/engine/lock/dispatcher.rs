//! [`Dispatcher`]: the task that acquires one lock for the clients of this daemon that wait for it.
//!
//! It tries for the first waiter, and for those behind it while the lock has room. It passes each
//! lease on to the waiting call. It tries again when a client of this daemon releases the lock,
//! when the lock is offered to this daemon, when the queue changes, and every few seconds in case a
//! message got lost. When no client waits any more, it removes the daemon from the register's wait
//! queue and ends.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, Either};

use super::change::{EntryView, LockAnswer, LockChange};
use super::core::LockCore;
use super::wait_queue::{LockWaitQueue, WaitUpdate};
use super::{Contention, Lease, LockError};
use crate::consensus::register::RegisterError;
use crate::consensus::register::hint_count::{HINT_PATIENCE, HintEffect};
use crate::consensus::register::registers::{ChangeOptions, ChangeResult};
use crate::runtime::mutant;
use crate::types::ids::{LeaseId, LockName, NodeIndex};

/// When the number of waiters in the daemon's entry is wrong, it is written again after this time.
/// One write for each waiter would cost the holder a round trip each time, because it loses its
/// warm promise.
const RECOUNT_AFTER: Duration = Duration::from_millis(500);
/// After the holder's lease has expired by the nodes' clocks, the next attempt follows within this
/// time. The exact moment is random, so that daemons do not all try at once.
const AFTER_EXPIRY: Duration = Duration::from_millis(50);
/// Timers have a resolution of 1 ms, so a shorter head start would cost more than it saves.
const HEAD_START_MIN: Duration = Duration::from_micros(500);
const HEAD_START_MAX: Duration = Duration::from_millis(5);
/// The most waiters for which the dispatcher tries in one round.
const ATTEMPTS_MAX: usize = 64;

/// The task of one wait queue.
pub(super) struct Dispatcher {
    core: Arc<LockCore>,
    name: LockName,
    /// The number of waiters for which the next round tries. It doubles while there is room for all
    /// of them, because a lock may have many holders.
    attempts: usize,
}

/// The next step of the dispatcher after an attempt.
enum Next {
    /// The queue has been removed.
    Stop,
    /// Try again at once.
    Again,
    /// Wait this long, or until the queue's event wakes the dispatcher.
    Sleep(Duration),
}

/// How long a daemon with an offer lets the releasing one go first, whose client often asks again at once. A prepare
/// would defeat that write, and both daemons would need more round trips.
fn head_start(round_trip: Duration) -> Option<Duration> {
    mutant!(NoHeadStart, return None);
    Some((round_trip / 4).min(HEAD_START_MAX)).filter(|pause| *pause >= HEAD_START_MIN)
}

impl LockCore {
    /// A node passed on a wake-up: the lock may have been offered to this daemon.
    pub fn on_wake(self: &Arc<Self>, node: NodeIndex, name: &str) {
        let quorum = self.registers.cluster().size().quorum();
        let mut queues = self.wait_queues.lock();
        let Some(queue) = queues.get_mut(name) else { return };
        let (pause, timer) = match queue.hints.add(node, quorum) {
            HintEffect::Wait => return,
            HintEffect::StartTimer(timer) => (HINT_PATIENCE, Some(timer)),
            HintEffect::Wake => match head_start(self.registers.cluster().round_trip()) {
                Some(pause) => (pause, None),
                None => return queue.note_offer(),
            },
        };
        let core = self.clone();
        let name = name.to_owned();
        let wait = async move {
            core.runtime().sleep(pause).await;
            if let Some(queue) = core.wait_queues.lock().get_mut(name.as_str())
                && timer.is_none_or(|timer| queue.hints.time_out(timer))
            {
                queue.note_offer();
            }
        };
        self.runtime().spawner.spawn(wait.boxed());
    }

    /// Has the number of waiters in the daemon's entry corrected soon, if it is wrong.
    pub fn schedule_recount(self: &Arc<Self>, queue: &mut LockWaitQueue, name: &LockName) {
        if !queue.must_schedule_recount() {
            return;
        }
        let core = self.clone();
        let name = name.clone();
        let timer = async move {
            core.runtime().sleep(RECOUNT_AFTER).await;
            if let Some(queue) = core.wait_queues.lock().get_mut(name.as_str()) {
                queue.recount_is_due();
            }
        };
        self.runtime().spawner.spawn(timer.boxed());
    }
}

impl Dispatcher {
    /// Starts the task for a queue that was just created.
    pub fn start(core: Arc<LockCore>, name: LockName) {
        let spawner = core.runtime().spawner.clone();
        spawner.spawn(Self { core, name, attempts: 1 }.run().boxed());
    }

    async fn run(mut self) {
        let mut renewed = self.core.now();
        let mut has_slept = false;
        loop {
            // Listen before trying, so that nothing that happens in between is missed.
            let state = self
                .core
                .wait_queues
                .lock()
                .get_mut(self.name.as_str())
                .map(|queue| (queue.wake.listen(), queue.recorded.is_some(), queue.take_recount()));
            let Some((woken, has_entry, must_recount)) = state else { return };
            let now = self.core.now();
            let is_renewal_due = now.since(renewed) > self.core.entry_ttl() / 3;
            let renew = has_entry && (must_recount || is_renewal_due);
            let is_poll = std::mem::take(&mut has_slept) && has_entry && !renew;
            mutant!(PollsPrepare, let is_poll = false);
            match self.try_for_waiters(renew, is_poll).await {
                Next::Stop => return,
                Next::Again => {}
                Next::Sleep(pause) => {
                    if renew || !has_entry {
                        renewed = now;
                    }
                    // Wake-ups can be lost.
                    let until = self.core.now() + pause;
                    mutant!(NeverPolls, let until = crate::runtime::Moment::FAR);
                    let timer = self.core.runtime().clock.sleep_until(until);
                    has_slept = matches!(future::select(woken, timer).await, Either::Right(_));
                }
            }
        }
    }

    /// Tries to acquire the lock for the first waiters. If releases have started attempts already,
    /// waits for their outcomes instead.
    async fn try_for_waiters(&mut self, renew: bool, is_poll: bool) -> Next {
        let core = self.core.clone();
        let name = self.name.clone();
        let name = name.as_str();
        let deadline = core.now() + core.settings.patience;
        let may_grant = core.check_grants().is_ok();
        let (mut started, attempts, is_offered) = {
            let mut queues = core.wait_queues.lock();
            let Some(queue) = queues.get_mut(name) else { return Next::Stop };
            let daemon = core.registers.cluster().proposer;
            let attempts = queue.attempts(self.attempts, daemon, core.entry_ttl(), renew);
            queue.is_paused = !may_grant;
            if queue.attempts_after_release.is_empty() && may_grant {
                queue.attempted.extend(attempts.iter().map(|attempt| attempt.lease_id));
            }
            (std::mem::take(&mut queue.attempts_after_release), attempts, queue.take_offer())
        };
        let mut next = Next::Again;
        if started.is_empty() {
            if attempts.is_empty() {
                return self.leave().await;
            }
            if !may_grant {
                return self.try_later();
            }
            for attempt in attempts {
                let lease_id = attempt.lease_id;
                mutant!(OfferIsReadFirst, let is_offered = false);
                let options = if is_offered {
                    ChangeOptions::offered()
                } else if is_poll {
                    ChangeOptions::poll()
                } else {
                    ChangeOptions::default()
                };
                match core.registers.enqueue_with(name, LockChange::Acquire(attempt), options, deadline) {
                    Ok(pending) => started.push((lease_id, pending)),
                    Err(error) => next = self.on_result(lease_id, Err(error)),
                }
            }
        }
        for (lease_id, pending) in started {
            let result = core.registers.wait(pending, deadline).await;
            next = self.on_result(lease_id, result);
        }
        next
    }

    /// No client waits any more: removes the daemon from the register's wait queue. Then ends,
    /// unless a client came meanwhile.
    async fn leave(&self) -> Next {
        let core = &self.core;
        let name = self.name.as_str();
        let daemon = core.registers.cluster().proposer;
        let change = LockChange::Leave { daemon, grace: core.settings.offer_grace };
        // Also after a failed attempt: if its outcome is unknown, it may have added the entry.
        let may_have_entry = core
            .wait_queues
            .lock()
            .get(name)
            .is_some_and(|queue| queue.recorded.is_some() || queue.last_result.is_some());
        if may_have_entry {
            let deadline = core.now() + core.settings.patience;
            if let Err(error) = core.registers.change(name, change, deadline).await {
                tracing::debug!(lock = %self.name, %error, "could not leave the wait queue; the entry will expire");
            }
        }
        let mut queues = core.wait_queues.lock();
        let Some(queue) = queues.get_mut(name) else { return Next::Stop };
        queue.recorded = None;
        queue.last_result = None;
        if queue.is_unused() {
            queues.remove(name);
            return Next::Stop;
        }
        Next::Again
    }

    /// Handles the outcome of an attempt that was made under this lease id.
    fn on_result(&mut self, lease_id: LeaseId, result: ChangeResult<LockAnswer>) -> Next {
        let core = self.core.clone();
        let mut queues = core.wait_queues.lock();
        let Some(queue) = queues.get_mut(self.name.as_str()) else { return Next::Stop };
        queue.attempted.retain(|attempted| *attempted != lease_id);
        match result {
            Ok(committed) => match &committed.answer {
                LockAnswer::Waiting { contention, ahead, recorded } => {
                    self.attempts = 1;
                    queue.recorded = Some(*recorded);
                    core.schedule_recount(queue, &self.name);
                    queue.ahead_elsewhere = *ahead;
                    queue.offers_to_itself &= *ahead == 0;
                    queue.finish_attempt(Ok(contention.clone()));
                    Next::Sleep(self.pause(contention))
                }
                LockAnswer::Held { entry, .. } => {
                    if core.check_grants().is_err() && queue.mark_unsure(lease_id) {
                        // A recovery started in between: the client must not rely on this grant. It
                        // stays in the queue and tries again, under the same lease id, when locks
                        // are granted again.
                        queue.recorded = entry.as_ref().map(|entry| entry.count);
                        queue.finish_attempt(Err(RegisterError::OutcomeUnknown));
                        return self.try_later();
                    }
                    let lease = core.lease_of(&self.name, &committed);
                    self.deliver(queue, lease, entry.as_ref())
                }
                LockAnswer::OtherLimit { limit } => self.refuse_limit(queue, *limit),
                LockAnswer::Contended(_)
                | LockAnswer::Lost { .. }
                | LockAnswer::Ended
                | LockAnswer::NothingToEnd { .. } => {
                    unreachable!("an acquire that waits is not answered with {:?}", committed.answer)
                }
            },
            Err(error @ RegisterError::NotDurable { .. }) => self.refuse_all(queue, &error.into()),
            Err(error) => {
                tracing::debug!(lock = %self.name, %error, "could not try to acquire a lock for its waiters");
                // If the waiter is gone, no client will use the lease.
                if error == RegisterError::OutcomeUnknown && !queue.mark_unsure(lease_id) {
                    core.abandon(self.name.clone(), lease_id);
                }
                queue.finish_attempt(Err(error));
                self.try_later()
            }
        }
    }

    /// Passes a lease on to its waiter. If the waiter is gone, releases the lease.
    fn deliver(&mut self, queue: &mut LockWaitQueue, lease: Lease, entry: Option<&EntryView>) -> Next {
        let lease_id = lease.lease_id;
        let Some(waiter) = queue.remove_by_lease(lease_id) else {
            self.core.abandon(self.name.clone(), lease_id);
            return Next::Again;
        };
        self.core.wait_queues.count_removed();
        // Clients may have come after the attempt was sent. The daemon's entry does not count them
        // yet.
        queue.recorded = entry.map(|entry| entry.count);
        self.core.schedule_recount(queue, &self.name);
        queue.ahead_elsewhere = 0;
        // This can't fail: the waiting call removes its waiter before it drops the receiver.
        let _ = waiter.updates.put(WaitUpdate::Granted(lease), false);
        self.attempts = match entry {
            Some(entry) if entry.is_offered => (2 * self.attempts).min(ATTEMPTS_MAX),
            Some(_) | None => 1,
        };
        match entry {
            Some(entry) if queue.len() > 0 => {
                let pause = self.pause(&entry.contention);
                queue.finish_attempt(Ok(entry.contention.clone()));
                if entry.is_offered { Next::Again } else { Next::Sleep(pause) }
            }
            // The grant has removed the daemon's entry, and no earlier attempt can bring it back. So it need not leave.
            None if queue.len() == 0 => {
                mutant!(LeavesAfterGrant, return Next::Again);
                queue.last_result = None;
                Next::Again
            }
            Some(_) | None => {
                queue.inform_waiters();
                Next::Again
            }
        }
    }

    /// Other clients use the lock with another limit than the waiters of this queue.
    fn refuse_limit(&self, queue: &mut LockWaitQueue, current: u32) -> Next {
        // The answer may be for waiters that have left, and those that came since may name the right limit.
        let Some(requested) = queue.limit().filter(|limit| *limit != current) else { return Next::Again };
        self.refuse_all(queue, &LockError::OtherLimit { name: self.name.clone(), current, requested })
    }

    fn refuse_all(&self, queue: &mut LockWaitQueue, error: &LockError) -> Next {
        for waiter in queue.remove_all() {
            self.core.wait_queues.count_removed();
            if waiter.is_unsure {
                self.core.abandon(self.name.clone(), waiter.acquire.lease_id);
            }
            // This can't fail: the waiting call removes its waiter before it drops the receiver.
            let _ = waiter.updates.put(WaitUpdate::Refused(error.clone()), false);
        }
        Next::Again
    }

    /// The attempt failed, or no lock may be granted yet.
    fn try_later(&self) -> Next {
        Next::Sleep(self.core.runtime().entropy.jitter(self.core.settings.poll_interval))
    }

    /// The time until the next attempt if nothing wakes the dispatcher.
    fn pause(&self, contention: &Contention) -> Duration {
        let entropy = &self.core.runtime().entropy;
        let interval = self.core.settings.poll_interval;
        let slow = interval / 2 + entropy.jitter(interval);
        match &contention.holder {
            // If the holder has crashed, the lock is free when its lease has expired.
            Some(holder) => slow.min(holder.remaining + AFTER_EXPIRY / 10 + entropy.jitter(AFTER_EXPIRY)),
            // If the daemon that has the offer has crashed, the offer passes on after the grace
            // period.
            None => slow.min(self.core.settings.offer_grace + entropy.jitter(AFTER_EXPIRY)),
        }
    }
}
