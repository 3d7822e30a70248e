//! `Acquire`: tries once, or waits for the lock ([`super::waiter`]).

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{self, BoxFuture};

use super::change::{Acquire, LockAnswer, LockChange};
use super::core::{AbandonGuard, LockCore};
use super::locks::Locks;
use super::waiter::{Arrival, OnPosition};
use super::{AcquireRequest, Acquisition, LockError, Terms, rules};
use crate::consensus::register::RegisterError;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Attributes, LeaseId, LockName, Owner};
use crate::types::token::Token;

impl Locks {
    /// Tries once, or waits for up to `request.wait`, but never past `deadline`. If the future is
    /// dropped, the client leaves the wait queue, and a lease that was granted meanwhile is
    /// released.
    ///
    /// # Errors
    /// [`LockError`] says whether the client may hold the lock.
    pub fn acquire(
        &self,
        request: AcquireRequest,
        deadline: Moment,
    ) -> BoxFuture<'_, Result<Acquisition, LockError>> {
        self.core.acquire(request, deadline, None)
    }

    /// The rank of a client that begins to wait now. If its wait is cut short, it can ask again with
    /// this rank, at any daemon, and keeps its turn. Only the order of waiters depends on ranks.
    pub fn next_rank(&self) -> Token {
        self.core.registers.cluster().next_rank()
    }
}

impl LockCore {
    /// See [`Locks::acquire`]. `on_position` is called whenever the number of waiters ahead
    /// changes; only `Hold` streams have it.
    ///
    /// Each branch returns a boxed future of its own, so a waiter takes up no more memory than it
    /// needs: a daemon can have many thousands of them.
    pub fn acquire<'a>(
        self: &'a Arc<Self>,
        request: AcquireRequest,
        deadline: Moment,
        on_position: OnPosition<'a>,
    ) -> BoxFuture<'a, Result<Acquisition, LockError>> {
        self.acquire_under(None, request, deadline, on_position)
    }

    pub(super) fn new_lease_id(&self) -> LeaseId {
        LeaseId::from_bytes(self.runtime().entropy.next_u128().to_be_bytes())
    }

    /// Like [`LockCore::acquire`], but the caller may choose the lease id. It must be new.
    pub fn acquire_under<'a>(
        self: &'a Arc<Self>,
        chosen_id: Option<LeaseId>,
        request: AcquireRequest,
        deadline: Moment,
        on_position: OnPosition<'a>,
    ) -> BoxFuture<'a, Result<Acquisition, LockError>> {
        let lease_id = chosen_id.unwrap_or_else(|| self.new_lease_id());
        if let Err(error) = self.check_open() {
            return future::ready(Err(error)).boxed();
        }
        let AcquireRequest { name, owner, terms, wait, rank, attributes } = request;
        let has_named_owner = owner.is_some();
        // This daemon has to learn at once when the lease of one of its `Hold` streams ends.
        let extended_by = on_position.is_some().then_some(self.registers.cluster().proposer);
        let acquire = Acquire { extended_by, ..self.change_of(lease_id, owner, terms, attributes) };
        let started = self.now();
        let until = deadline.min(started + wait);
        if wait.is_zero() {
            return async move { self.counted(self.try_once(&name, acquire, deadline).await) }.boxed();
        }
        // A ballot drawn now is higher than those of all clients that came earlier.
        let newest = self.registers.cluster().next_rank();
        let rank = rank.map_or(newest, |rank| rank.min(newest));
        let mut arrival = Arrival { rank, acquire, started, is_unsure: false };
        // The owner may hold the lock already. Then it gets the lock again without waiting.
        if has_named_owner && self.wait_queues.has(name.as_str()) {
            return async move {
                let repeat_until = if chosen_id.is_some() { started } else { until };
                let tried = self.try_until_known(&name, &mut arrival.acquire, repeat_until, deadline).await;
                if !matches!(tried, Ok(Acquisition::Contended(_))) {
                    return self.counted(tried);
                }
                self.wait_for_lock(name, arrival, until, deadline, on_position).await
            }
            .boxed();
        }
        // If the lock seems to be new or to have room, try at once: that saves starting a dispatcher.
        if !self.wait_queues.has(name.as_str())
            && (self.registers.is_unknown(name.as_str())
                || self.registers.is_idle_with(name.as_str(), |value| rules::is_open_for(value, &terms)))
        {
            return async move {
                match self.try_before_waiting(&name, arrival, until, deadline).await {
                    Ok(result) => self.counted(result),
                    Err(arrival) => self.wait_for_lock(name, arrival, until, deadline, on_position).await,
                }
            }
            .boxed();
        }
        self.wait_for_lock(name, arrival, until, deadline, on_position)
    }

    fn check_open(&self) -> Result<(), LockError> {
        if self.shutdown.has_begun() {
            return Err(LockError::ShuttingDown);
        }
        self.check_grants()
    }

    pub(super) fn change_of(
        &self,
        lease_id: LeaseId,
        owner: Option<Owner>,
        terms: Terms,
        attributes: Attributes,
    ) -> Acquire {
        Acquire {
            lease_id,
            owner: owner.unwrap_or_else(|| Owner::unique(self.runtime().entropy.next_u128())),
            terms,
            attributes,
            grace: self.settings.offer_grace,
            waiting: None,
            extended_by: None,
        }
    }

    pub(super) async fn try_once(
        self: &Arc<Self>,
        name: &LockName,
        acquire: Acquire,
        deadline: Moment,
    ) -> Result<Acquisition, LockError> {
        let lease_id = acquire.lease_id;
        let requested = acquire.terms.limit;
        let [pending] = self.registers.enqueue(name.as_str(), [LockChange::Acquire(acquire)], deadline)?;
        // If the client goes away or the outcome is unknown, no client will use the lease.
        let mut guard = AbandonGuard::new(self.clone(), name.clone(), lease_id, pending.cancellation());
        let result = self.registers.wait(pending, deadline).await;
        if !matches!(result, Err(RegisterError::OutcomeUnknown)) {
            guard.disarm();
        }
        let committed = result?;
        match &committed.answer {
            LockAnswer::Contended(contention) => Ok(Acquisition::Contended(contention.clone())),
            LockAnswer::OtherLimit { limit } => {
                Err(LockError::OtherLimit { name: name.clone(), current: *limit, requested })
            }
            _ => {
                self.check_grants().inspect_err(|_| self.abandon(name.clone(), lease_id))?;
                Ok(Acquisition::Acquired(self.lease_of(name, &committed)))
            }
        }
    }

    /// Tries again while the outcome is unknown. Each try has a new lease id, because the daemon abandons the
    /// earlier one in the background, which would end a lease that the client relies on.
    async fn try_until_known(
        self: &Arc<Self>,
        name: &LockName,
        acquire: &mut Acquire,
        until: Moment,
        deadline: Moment,
    ) -> Result<Acquisition, LockError> {
        let mut doubt = None;
        loop {
            match self.try_once(name, acquire.clone(), deadline).await {
                Err(error)
                    if error.is_outcome_unknown() && self.now() < until && self.check_open().is_ok() =>
                {
                    doubt = Some(error);
                }
                tried => return tried.map_err(|error| doubt.unwrap_or(error)),
            }
            mutant!(RepeatedTryKeepsLeaseId, continue);
            acquire.lease_id = self.new_lease_id();
        }
    }

    /// Tries once for a client that is willing to wait. If that fails, returns the arrival, to wait
    /// with the same rank and lease id.
    #[expect(clippy::result_large_err, reason = "the caller gets its own arrival back")]
    async fn try_before_waiting(
        self: &Arc<Self>,
        name: &LockName,
        arrival: Arrival,
        until: Moment,
        deadline: Moment,
    ) -> Result<Result<Acquisition, LockError>, Arrival> {
        let lease_id = arrival.acquire.lease_id;
        let deadline = deadline.min(arrival.started + self.settings.patience);
        let change = LockChange::Acquire(arrival.acquire.clone());
        let Ok([pending]) = self.registers.enqueue(name.as_str(), [change], deadline) else {
            return Err(arrival);
        };
        // Covers the time until the client is in the wait queue, which has a guard of its own.
        let mut guard = AbandonGuard::new(self.clone(), name.clone(), lease_id, pending.cancellation());
        let result = self.registers.wait(pending, deadline).await;
        guard.disarm();
        let waits = &self.meter().waits;
        let waited = || self.now().since(arrival.started);
        let is_unsure = match result {
            Ok(committed) => match &committed.answer {
                LockAnswer::Contended(contention) if self.now() >= until => {
                    waits.timed_out.observe_duration(waited());
                    return Ok(Ok(Acquisition::Contended(contention.clone())));
                }
                LockAnswer::Contended(_) => false,
                LockAnswer::OtherLimit { limit } => {
                    let requested = arrival.acquire.terms.limit;
                    return Ok(Err(LockError::OtherLimit { name: name.clone(), current: *limit, requested }));
                }
                // A recovery started in between: the client must not rely on this grant.
                _ if self.check_grants().is_err() => true,
                _ => {
                    waits.served.observe_duration(waited());
                    return Ok(Ok(Acquisition::Acquired(self.lease_of(name, &committed))));
                }
            },
            Err(error) => error == RegisterError::OutcomeUnknown,
        };
        Err(Arrival { is_unsure, ..arrival })
    }
}
