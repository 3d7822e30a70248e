//! [`LockCore`]: the state that all calls about locks share, and the steps that several of them
//! need.

use std::sync::Arc;
use std::time::Duration;

use super::change::{Acquire, LockAnswer, LockChange, LockKind};
use super::value::LockValue;
use super::wait_queue::{LockWaitQueue, LockWaitQueues};
use super::watchers::LockWatchers;
use super::{Lease, LockError, LostReason};
use crate::consensus::Cluster;
use crate::consensus::register::Cancellation;
use crate::consensus::register::registers::{ChangeResult, PendingChange};
use crate::consensus::register::{Committed, Leases, RegisterError, Registers, URGENT_WAIT_MAX};
use crate::counters::LockMeter;
use crate::node::operation::Urgency;
use crate::runtime::shutdown::Shutdown;
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::ids::{LeaseId, LockName};
use crate::types::limits;
use crate::types::token::Token;

/// How long the daemon tries to end a lease that no client will use. After that the lease runs out.
const ABANDON_FOR: Duration = Duration::from_secs(30);
/// The pause between two such tries.
const ABANDON_PAUSE: Duration = Duration::from_millis(250);

/// An entry in a wait queue lasts for this many poll intervals unless it is renewed, and at least
/// for [`ENTRY_TTL_MIN`].
const ENTRY_TTL_IN_POLLS: u32 = 8;
const ENTRY_TTL_MIN: Duration = Duration::from_secs(15);

/// The settings of locks.
#[derive(Clone, Debug)]
pub struct LockSettings {
    /// The most clients of this daemon that may wait for one lock.
    pub waiters_per_name_max: usize,
    /// The most clients of this daemon that may wait for locks.
    pub waiters_max: usize,
    /// How long a free lock is reserved for the next waiter.
    pub offer_grace: Duration,
    /// About how often a daemon tries to acquire a lock for its first waiter if nothing wakes it.
    pub poll_interval: Duration,
    /// How long a round is retried without a quorum.
    pub patience: Duration,
}

impl Default for LockSettings {
    fn default() -> Self {
        Self {
            waiters_per_name_max: limits::WAITERS_PER_NAME_MAX,
            waiters_max: limits::WAITERS_MAX,
            offer_grace: Duration::from_secs(2),
            poll_interval: Duration::from_secs(2),
            patience: Duration::from_secs(3),
        }
    }
}

/// The state that all calls about locks share.
pub(super) struct LockCore {
    pub registers: Registers<LockKind>,
    pub settings: LockSettings,
    /// The clients of this daemon that wait for locks.
    pub wait_queues: LockWaitQueues,
    /// The streams of this daemon that want to know when a lock changes.
    pub watchers: Arc<LockWatchers>,
    pub leases: Leases,
    pub shutdown: Shutdown,
}

impl LockCore {
    pub fn new(cluster: Arc<Cluster>, settings: LockSettings) -> Self {
        Self {
            leases: Leases::new(cluster.clone()),
            registers: Registers::new(cluster, settings.patience),
            settings,
            wait_queues: LockWaitQueues::default(),
            watchers: Arc::default(),
            shutdown: Shutdown::default(),
        }
    }

    pub fn runtime(&self) -> &Runtime {
        &self.registers.cluster().runtime
    }

    pub fn now(&self) -> Moment {
        self.runtime().clock.now()
    }

    pub fn meter(&self) -> &LockMeter {
        &self.registers.cluster().meter.locks
    }

    /// Fails while no lock may be granted: see [`Leases::check_grants`].
    pub fn check_grants(&self) -> Result<(), LockError> {
        self.leases.check_grants().map_err(LockError::from)
    }

    /// The lease that a committed change granted or extended. The caller must pass it on to the
    /// client: from now on it counts as a lease of this daemon.
    pub fn lease_of(&self, name: &LockName, committed: &Committed<LockAnswer>) -> Lease {
        let lease = lease_of(name, committed);
        self.leases.note(lease.lease_id, lease.valid_until);
        lease
    }

    /// Extends a lease. The inner error is the answer that says why the lease is lost.
    pub async fn extend(
        &self,
        name: &LockName,
        lease_id: LeaseId,
        ttl: Option<Duration>,
        recovery: Option<&str>,
        deadline: Moment,
    ) -> Result<Result<Lease, LockAnswer>, LockError> {
        let until = self.leases.running_until(lease_id);
        self.leases.check_extends(until, recovery)?;
        // An extension lets a slow daemon finish its turn only if the lease surely outlasts that wait.
        let can_wait = until.is_some_and(|until| self.now() + URGENT_WAIT_MAX * 2 <= until);
        mutant!(ExtensionsNeverPress, let can_wait = true);
        let urgency = if can_wait { Urgency::Urgent } else { Urgency::Pressing };
        let change = LockChange::Extend { lease_id, ttl, urgency };
        let committed = self.registers.change(name.as_str(), change, deadline).await?;
        match &committed.answer {
            // A recovery started in between. The lease was extended, but its holder must not rely
            // on that.
            LockAnswer::Held { .. } if self.leases.check_extends(until, recovery).is_err() => {
                Err(RegisterError::OutcomeUnknown.into())
            }
            LockAnswer::Held { .. } => {
                self.meter().leases.extended.inc();
                Ok(Ok(self.lease_of(name, &committed)))
            }
            lost => {
                self.count_lost(lease_id);
                Ok(Err(lost.clone()))
            }
        }
    }

    /// Counts a lease as lost. The caller tells the client so.
    fn count_lost(&self, lease_id: LeaseId) {
        self.meter().leases.taken.inc();
        self.leases.lost(lease_id);
    }

    /// Why a lease is lost, if this value of its lock says so.
    pub fn loss_of(&self, lease: &Lease, value: &LockValue) -> Option<LostReason> {
        if value.holder_of(lease.lease_id).is_some() {
            return None;
        }
        self.count_lost(lease.lease_id);
        Some(lost_reason(lease.token, &LockAnswer::Lost { forced_token: value.forced_token }))
    }

    /// Ends a lease. If clients of this daemon wait for the lock, the same round tries to acquire
    /// it for the first of them.
    pub async fn end(
        &self,
        name: &LockName,
        change: LockChange,
        deadline: Moment,
    ) -> ChangeResult<LockAnswer> {
        let ended = match self.enqueue_with_first_attempt(name, &change, deadline) {
            Some(enqueued) => self.registers.wait(enqueued?, deadline).await?,
            None => self.registers.change(name.as_str(), change.clone(), deadline).await?,
        };
        if ended.answer == LockAnswer::Ended {
            self.count_end(&change);
        }
        Ok(ended)
    }

    fn count_end(&self, change: &LockChange) {
        match change {
            LockChange::Release { lease_id, .. } | LockChange::Disconnect { lease_id, .. } => {
                self.meter().leases.ended.inc();
                self.leases.ended(*lease_id);
            }
            LockChange::Abandon { lease_id, .. } => self.leases.ended(*lease_id),
            LockChange::Force { .. } => self.meter().forced.inc(),
            LockChange::Acquire(_)
            | LockChange::Extend { .. }
            | LockChange::Tidy { .. }
            | LockChange::Leave { .. }
            | LockChange::Read => {}
        }
    }

    /// Enqueues a change and right behind it an attempt for the first waiter. The dispatcher of the
    /// lock waits for the outcome of that attempt. `None`, and nothing is enqueued, if no client
    /// waits.
    ///
    /// A waiter has one attempt at a time. A second one could be applied after the waiter's lease has
    /// ended, and would bring its lease id back.
    ///
    /// The queues stay locked throughout. Otherwise the waiter could get the lock and its queue
    /// could be removed before the attempt is handed to the dispatcher.
    fn enqueue_with_first_attempt(
        &self,
        name: &LockName,
        change: &LockChange,
        deadline: Moment,
    ) -> Option<Result<PendingChange<LockAnswer>, RegisterError>> {
        self.check_grants().ok()?;
        let mut queues = self.wait_queues.lock();
        let queue = queues.get_mut(name.as_str())?;
        let attempt = self.first_attempt(queue, false)?;
        let lease_id = attempt.lease_id;
        let has_attempt = queue.attempted.contains(&lease_id);
        mutant!(SecondAttemptForWaiter, let has_attempt = false);
        let enqueued = if has_attempt {
            self.registers.enqueue(name.as_str(), [change.clone()], deadline).map(|[ended]| ended)
        } else {
            let changes = [change.clone(), LockChange::Acquire(attempt)];
            self.registers.enqueue(name.as_str(), changes, deadline).map(|[ended, attempt]| {
                queue.attempts_after_release.push((lease_id, attempt));
                queue.attempted.push(lease_id);
                ended
            })
        };
        queue.offers_to_itself = true;
        queue.wake.notify(1);
        Some(enqueued)
    }

    /// The change that acquires the lock for the first waiter of a queue. With `renew` it
    /// also renews the daemon's entry.
    pub fn first_attempt(&self, queue: &LockWaitQueue, renew: bool) -> Option<Acquire> {
        let daemon = self.registers.cluster().proposer;
        queue.first_attempt(daemon, self.entry_ttl(), renew)
    }

    /// How long this daemon's entry in a wait queue lasts unless it is renewed.
    pub fn entry_ttl(&self) -> Duration {
        (self.settings.poll_interval * ENTRY_TTL_IN_POLLS).max(ENTRY_TTL_MIN)
    }

    /// Ends a lease that no client will use, in the background. If that fails for too long, the
    /// lease runs out.
    pub fn abandon(self: &Arc<Self>, name: LockName, lease_id: LeaseId) {
        mutant!(NoAbandon, return);
        let core = self.clone();
        let task = async move {
            let give_up = core.now() + ABANDON_FOR;
            loop {
                let change = LockChange::Abandon { lease_id, grace: core.settings.offer_grace };
                let deadline = give_up.min(core.now() + core.settings.patience);
                match core.end(&name, change, deadline).await {
                    Ok(_) => return,
                    Err(error) => {
                        tracing::debug!(lock = %name, %error, "could not release an unused lease; will retry")
                    }
                }
                if !core.runtime().may_retry(ABANDON_PAUSE, give_up).await {
                    return;
                }
            }
        };
        self.shutdown.spawn(self.runtime(), task);
    }
}

fn lease_of(name: &LockName, committed: &Committed<LockAnswer>) -> Lease {
    let LockAnswer::Held { lease_id, token, owner, ttl, .. } = &committed.answer else {
        unreachable!("only called when the lock is held")
    };
    let from = committed.first_sent.expect("a change that grants or extends a lease was sent");
    Lease {
        name: name.clone(),
        owner: owner.clone(),
        lease_id: *lease_id,
        token: *token,
        ttl: *ttl,
        valid_until: Leases::valid_until(from, *ttl),
    }
}

/// Why the lease with this fencing token was lost, given the answer to its extension.
pub(super) fn lost_reason(token: Token, answer: &LockAnswer) -> LostReason {
    match answer {
        LockAnswer::Lost { forced_token } if *forced_token == token => LostReason::Forced,
        _ => LostReason::Replaced,
    }
}

/// Undoes an acquire when its caller goes away before the answer: the change is withdrawn if it was
/// not sent yet, and its lease is abandoned otherwise.
pub(super) struct AbandonGuard {
    armed: Option<UnansweredAcquire>,
}

struct UnansweredAcquire {
    core: Arc<LockCore>,
    name: LockName,
    lease_id: LeaseId,
    cancellation: Arc<Cancellation>,
}

impl AbandonGuard {
    pub fn new(
        core: Arc<LockCore>,
        name: LockName,
        lease_id: LeaseId,
        cancellation: Arc<Cancellation>,
    ) -> Self {
        Self { armed: Some(UnansweredAcquire { core, name, lease_id, cancellation }) }
    }

    /// The caller takes care of the lease from now on.
    pub fn disarm(&mut self) {
        self.armed = None;
    }
}

impl Drop for AbandonGuard {
    fn drop(&mut self) {
        let Some(UnansweredAcquire { core, name, lease_id, cancellation }) = self.armed.take() else {
            return;
        };
        if !cancellation.withdraw() {
            core.abandon(name, lease_id);
        }
    }
}
