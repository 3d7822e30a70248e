//! `AcquireAll`: acquires several locks, or none of them.
//!
//! The locks are acquired one after another, in the order of their names. So two calls never wait
//! for each other, however their clients list the names. While the call waits for one lock, it
//! holds and extends those before it.
//!
//! One lease id stands for all of them. The register of each lock stores an id that is derived from
//! it ([`LeaseId::for_lock`]), because every other part of the daemon relies on a lease having one
//! lock.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, Either};

use super::change::LockChange;
use super::core::LockCore;
use super::locks::Locks;
use super::{AcquireRequest, Acquisition, Contention, Lease, LockError, Terms, rules};
use crate::consensus::register::RegisterError;
use crate::extension;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Attributes, LeaseId, LockName, Owner};
use crate::types::token::Token;

/// A call that can't get all its locks stops a tenth before its deadline, but at most this much
/// earlier, to leave time for releasing the others.
const RELEASE_BEFORE_DEADLINE: Duration = Duration::from_millis(50);

/// A request to acquire several locks together.
#[derive(Clone, Debug)]
pub struct AcquireAllRequest {
    /// The locks. Each name occurs once.
    pub names: Vec<LockName>,
    /// The client's name. If it holds all locks already, it gets them again. `None` draws a new
    /// name.
    pub owner: Option<Owner>,
    /// How to hold them.
    pub terms: Terms,
    /// How long to wait for all locks; zero tries each once.
    pub wait: Duration,
    /// The client's rank from an earlier wait, for all locks; `None` if it is new.
    pub rank: Option<Token>,
    /// Labels to show to operators.
    pub attributes: Attributes,
}

/// The lease of several locks, as its holder receives it.
#[derive(Clone, Debug)]
pub struct JointLease {
    /// The locks and their fencing tokens, by name.
    pub locks: Vec<(LockName, Token)>,
    /// The holder.
    pub owner: Owner,
    /// Proves that a request comes from the holder. A secret.
    pub lease_id: LeaseId,
    /// The requested length.
    pub ttl: Duration,
    /// The holder may rely on all locks until this moment of the daemon's clock.
    pub valid_until: Moment,
}

/// The result of acquiring several locks.
#[derive(Clone, Debug)]
pub enum JointAcquisition {
    /// The caller holds all locks.
    Acquired(JointLease),
    /// The caller holds none of them, because another client holds this one.
    Contended(LockName, Contention),
}

impl Locks {
    /// Acquires all locks or none. Waits for up to `request.wait`, but never past `deadline`. If
    /// the future is dropped, the locks are released in the background.
    ///
    /// # Errors
    /// [`LockError`]. If the outcome is unknown, the client may hold some of the locks until their
    /// leases expire.
    pub async fn acquire_all(
        &self,
        request: AcquireAllRequest,
        deadline: Moment,
    ) -> Result<JointAcquisition, LockError> {
        let entropy = &self.core.runtime().entropy;
        let owner = request.owner.clone().unwrap_or_else(|| Owner::unique(entropy.next_u128()));
        let until = self.core.now() + request.wait;
        let names = rules::acquire_order(request.names.clone());
        let left = deadline.since(self.core.now());
        let acquire_until = deadline - (left / 10).min(RELEASE_BEFORE_DEADLINE);
        loop {
            let lease_id = self.core.new_lease_id();
            let mut held = HeldLocks {
                core: self.core.clone(),
                leases: Vec::new(),
                tried: None,
                extend_at: Moment::FAR,
            };
            let progress = held.acquire(&names, lease_id, &owner, &request, until, acquire_until).await;
            if let Ok(Progress::Done) = progress {
                return Ok(JointAcquisition::Acquired(held.finish(lease_id, owner)));
            }
            held.release(deadline).await?;
            if let Progress::Contended(name, contention) = progress? {
                return Ok(JointAcquisition::Contended(name, contention));
            }
            // One of the locks was lost. Start again, without any lock.
        }
    }

    /// Restarts the leases of locks that were acquired together.
    ///
    /// # Errors
    /// [`LockError::LeaseLost`] names a lock that is lost. The others stay held.
    pub async fn extend_all(
        &self,
        names: &[LockName],
        lease_id: LeaseId,
        ttl: Option<Duration>,
        recovery: Option<&str>,
        deadline: Moment,
    ) -> Result<JointLease, LockError> {
        let extended =
            names.iter().map(|name| self.extend(name, lease_id.for_lock(name), ttl, recovery, deadline));
        let is_lost = |extended: &_| matches!(extended, Err(LockError::LeaseLost { .. }));
        let (lost, extended): (Vec<_>, Vec<_>) =
            future::join_all(extended).await.into_iter().partition(is_lost);
        // A lock that is lost matters more than one whose nodes don't answer.
        if let Some(Err(lost)) = lost.into_iter().next() {
            return Err(lost);
        }
        Ok(join(all_or_unknown(extended, |_| true)?, lease_id))
    }

    /// Ends the leases of locks that were acquired together. Returns the locks that were held until
    /// now. Safe to repeat.
    ///
    /// # Errors
    /// [`LockError`]. If the outcome is unknown, some of the leases may have ended.
    pub async fn release_all(
        &self,
        names: &[LockName],
        lease_id: LeaseId,
        deadline: Moment,
    ) -> Result<Vec<LockName>, LockError> {
        let released = names.iter().map(|name| self.release(name, lease_id.for_lock(name), deadline));
        // Wait for all, so that an error does not leave the others unreleased.
        let released = all_or_unknown(future::join_all(released).await, |is_released| *is_released)?;
        let ended = names.iter().zip(released).filter(|(_, is_released)| *is_released);
        Ok(ended.map(|(name, _)| name.clone()).collect())
    }
}

/// The results of a call that changes several locks, one by one. If one of them fails after others were
/// changed, its error must not say that nothing happened.
fn all_or_unknown<T>(
    results: Vec<Result<T, LockError>>,
    has_changed: impl Fn(&T) -> bool,
) -> Result<Vec<T>, LockError> {
    let is_partly_done = results.iter().flatten().any(has_changed);
    let all: Result<Vec<T>, LockError> = results.into_iter().collect();
    all.map_err(|error| if is_partly_done { RegisterError::OutcomeUnknown.into() } else { error })
}

/// One lease for several: valid for as long as all of them are.
fn join(leases: Vec<Lease>, lease_id: LeaseId) -> JointLease {
    let first = leases.first().expect("a request names at least one lock");
    JointLease {
        owner: first.owner.clone(),
        lease_id,
        ttl: first.ttl,
        valid_until: leases.iter().map(|lease| lease.valid_until).min().unwrap_or(first.valid_until),
        locks: leases.iter().map(|lease| (lease.name.clone(), lease.token)).collect(),
    }
}

/// How far a call got.
enum Progress {
    /// It has all locks.
    Done,
    /// Another client holds this lock, also at the end of the wait.
    Contended(LockName, Contention),
    /// One of the locks was lost while the call waited for the next one.
    Lost,
}

/// The locks that a call holds so far. Dropping them releases them.
struct HeldLocks {
    core: Arc<LockCore>,
    leases: Vec<Lease>,
    /// The lock for which the call has stopped waiting. The last attempt to acquire it may succeed.
    tried: Option<(LockName, LeaseId)>,
    extend_at: Moment,
}

impl HeldLocks {
    async fn acquire(
        &mut self,
        names: &[LockName],
        lease_id: LeaseId,
        owner: &Owner,
        request: &AcquireAllRequest,
        until: Moment,
        deadline: Moment,
    ) -> Result<Progress, LockError> {
        let core = self.core.clone();
        for name in names {
            let acquire = AcquireRequest {
                name: name.clone(),
                owner: Some(owner.clone()),
                terms: request.terms,
                wait: until.since(core.now()),
                rank: request.rank,
                attributes: request.attributes.clone(),
            };
            let lease_id = lease_id.for_lock(name);
            let mut acquiring = core.acquire_under(Some(lease_id), acquire, deadline, None);
            let acquired = loop {
                let timer = core.runtime().clock.sleep_until(self.extend_at);
                match future::select(&mut acquiring, timer).await {
                    Either::Left((acquired, _)) => break acquired?,
                    Either::Right(_) if self.extend(deadline).await => {}
                    Either::Right(_) => {
                        self.tried = Some((name.clone(), lease_id));
                        return Ok(Progress::Lost);
                    }
                }
            };
            match acquired {
                Acquisition::Acquired(lease) => {
                    let next = extension::next_time(core.runtime(), request.terms.ttl);
                    self.extend_at = self.extend_at.min(next);
                    self.leases.push(lease);
                }
                Acquisition::Contended(contention) => {
                    self.tried = (!request.wait.is_zero()).then(|| (name.clone(), lease_id));
                    return Ok(Progress::Contended(name.clone(), contention));
                }
            }
        }
        if !request.terms.min_hold.is_zero()
            && !request.wait.is_zero()
            && !self.restart_min_hold(request, deadline).await?
        {
            return Ok(Progress::Lost);
        }
        // The client gets nearly the whole time on all locks.
        if core.now() >= self.extend_at && !self.extend(deadline).await {
            return Ok(Progress::Lost);
        }
        Ok(Progress::Done)
    }

    /// Acquires all locks but the last again, because their `min_hold` has passed during the wait. `false` if one is lost.
    async fn restart_min_hold(
        &mut self,
        request: &AcquireAllRequest,
        deadline: Moment,
    ) -> Result<bool, LockError> {
        mutant!(MinHoldPassesInWait, return Ok(true));
        let core = &self.core;
        let Some((_, earlier)) = self.leases.split_last_mut() else { return Ok(true) };
        let again = earlier.iter().map(|lease| {
            let owner = Some(lease.owner.clone());
            let attributes = request.attributes.clone();
            core.try_once(
                &lease.name,
                core.change_of(lease.lease_id, owner, request.terms, attributes),
                deadline,
            )
        });
        let again = future::join_all(again).await;
        for (lease, again) in earlier.iter_mut().zip(again) {
            match again? {
                Acquisition::Acquired(again) if again.token == lease.token => *lease = again,
                Acquisition::Acquired(_) | Acquisition::Contended(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Extends the leases. `false` if one is lost. The client need not answer a ping first, because the
    /// call has a deadline.
    async fn extend(&mut self, deadline: Moment) -> bool {
        let core = &self.core;
        let deadline = deadline.min(core.now() + core.settings.patience);
        let extended =
            self.leases.iter().map(|lease| core.extend(&lease.name, lease.lease_id, None, None, deadline));
        let extended = future::join_all(extended).await;
        let now = core.now();
        self.extend_at = Moment::FAR;
        for (lease, extended) in self.leases.iter_mut().zip(extended) {
            let next = match extended {
                Ok(Ok(extended)) => {
                    *lease = extended;
                    extension::next_time(core.runtime(), lease.ttl)
                }
                Ok(Err(_)) => return false,
                // Too few nodes answer, for example. The lease may still be valid.
                Err(error) => {
                    tracing::debug!(lock = %lease.name, %error, "could not extend a lock while waiting for others");
                    extension::retry_time(core.runtime())
                }
            };
            self.extend_at = self.extend_at.min(next);
        }
        self.leases.iter().all(|lease| now < lease.valid_until)
    }

    /// Releases the locks before the client gets its answer, or before the call starts again. If that
    /// fails, dropping the locks tries again in the background.
    async fn release(&mut self, deadline: Moment) -> Result<(), LockError> {
        mutant!(AcquiresSome, return Ok(()));
        let grace = self.core.settings.offer_grace;
        let release = async |name: &LockName, lease_id| {
            self.core.end(name, LockChange::Abandon { lease_id, grace }, deadline).await.is_ok()
        };
        let tried = async {
            match &self.tried {
                Some((name, lease_id)) => release(name, *lease_id).await,
                None => true,
            }
        };
        let held = future::join_all(self.leases.iter().map(|lease| release(&lease.name, lease.lease_id)));
        let (released, is_tried_released) = future::join(held, tried).await;
        let mut released = released.into_iter();
        self.leases.retain(|_| released.next() == Some(false));
        self.tried.take_if(|_| is_tried_released);
        let are_released = self.leases.is_empty() && self.tried.is_none();
        if are_released { Ok(()) } else { Err(RegisterError::OutcomeUnknown.into()) }
    }

    /// The caller takes care of the leases from now on.
    fn finish(mut self, lease_id: LeaseId, owner: Owner) -> JointLease {
        JointLease { owner, ..join(std::mem::take(&mut self.leases), lease_id) }
    }
}

impl Drop for HeldLocks {
    fn drop(&mut self) {
        mutant!(AcquiresSome, return);
        let held = self.leases.drain(..).map(|lease| (lease.name, lease.lease_id));
        for (name, lease_id) in held.chain(self.tried.take()) {
            self.core.abandon(name, lease_id);
        }
    }
}
