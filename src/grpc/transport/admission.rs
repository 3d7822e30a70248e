//! How many connections the daemon accepts, and which of them it ends to make place for others.
//!
//! If there are access rules, a connection gets a permit only after a call with a valid credential
//! has come over it. Until then it is one of a bounded number of newcomers: if there are too many,
//! the oldest is closed. So clients without a credential can't lock out the others. Nor can an identity that leaks
//! connections: it gets only its share of the permits, and loses them with its credential.

use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::grpc::budget::{Exceeded, Taken};
use crate::grpc::status;
use crate::runtime::Clock;
use crate::security::access::{Credentials, Rules};
use crate::security::newcomers::{Newcomer, Newcomers};
use crate::telemetry::calls::CallMeter;
use crate::telemetry::identities::IdentityMeter;
use crate::types::limits::NEWCOMERS_PART;

/// A connection whose credential was removed stays this long, so that its client can read the errors of its streams,
/// and call with a new one.
const REVOKED_GRACE: Duration = Duration::from_secs(2);

/// The permits for connections of one daemon, over all its listeners.
pub(super) struct ConnectionPermits {
    max: usize,
    free: Arc<Semaphore>,
    /// Connections without a credential so far; `None` if the daemon has no access rules.
    newcomers: Option<Newcomers>,
    /// How long a newcomer may take until it has made a call with a valid credential.
    probation: Duration,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
}

/// How many of `max` connections may stay, if there are access rules.
pub fn permits_beside_newcomers(max: usize) -> usize {
    (max - max.div_ceil(NEWCOMERS_PART)).max(1)
}

impl ConnectionPermits {
    /// `probation` is `None` if calls need no credential.
    pub(super) fn new(
        max: usize,
        probation: Option<Duration>,
        clock: Arc<dyn Clock>,
        calls: Arc<CallMeter>,
    ) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        let permits = if probation.is_some() { permits_beside_newcomers(max) } else { max.max(1) };
        Self {
            max,
            free: Arc::new(Semaphore::new(permits)),
            newcomers: probation.map(|_| Newcomers::new(max.saturating_sub(permits))),
            probation: probation.unwrap_or_default(),
            clock,
            calls,
        }
    }

    /// Admits a connection, as a newcomer if there are access rules. `None` if no permit is free.
    pub(super) fn admit(&self) -> Option<Admission> {
        let permit = ConnectionPermit::new(self.free.clone(), self.max);
        let probation = match &self.newcomers {
            Some(newcomers) => Some(Probation::new(newcomers.enter(), self.probation, self.clock.clone())),
            None => {
                permit.keep().ok()?;
                None
            }
        };
        self.calls.connections.opened();
        Some(Admission { permit: Arc::new(permit), probation, calls: self.calls.clone() })
    }
}

/// The permit of one connection.
#[derive(Debug)]
pub struct ConnectionPermit {
    free: Arc<Semaphore>,
    max: usize,
    /// Set when the connection may stay.
    kept: OnceLock<OwnedSemaphorePermit>,
    owner: Mutex<Option<Owner>>,
    was_refused: AtomicBool,
}

/// The identity for which a connection counts: that of its first call.
struct Owner {
    /// Those of the latest call.
    credentials: Credentials,
    meter: Arc<IdentityMeter>,
    _share: Taken,
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Owner(..)")
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.meter.connections.dec();
    }
}

impl ConnectionPermit {
    fn new(free: Arc<Semaphore>, max: usize) -> Self {
        Self { free, max, kept: OnceLock::new(), owner: Mutex::default(), was_refused: false.into() }
    }

    /// Keeps the connection for a caller with a valid credential. `share` takes it from the caller's share.
    ///
    /// # Errors
    /// The answer to the call if no permit is free, or none for this caller.
    pub fn keep_for(
        &self,
        credentials: &Credentials,
        meter: &Arc<IdentityMeter>,
        share: impl FnOnce() -> Result<Taken, Exceeded>,
    ) -> Result<(), Status> {
        let mut owner = self.owner.lock();
        if let Some(owner) = &mut *owner {
            owner.credentials.clone_from(credentials);
            return Ok(());
        }
        let share = share().map_err(|exceeded| status::exceeded(&exceeded))?;
        self.keep()?;
        meter.connections.inc();
        *owner = Some(Owner { credentials: credentials.clone(), meter: meter.clone(), _share: share });
        Ok(())
    }

    /// Notes that the connection was refused. Returns whether that is new.
    pub fn is_first_refusal(&self) -> bool {
        !self.was_refused.swap(true, Ordering::Relaxed)
    }

    /// Completes when the rules no longer know the credential of the latest call, and `is_idle` says that the
    /// connection has no calls.
    pub(super) async fn revoked(
        &self,
        mut rules: watch::Receiver<Arc<Rules>>,
        is_idle: impl Fn() -> bool,
        clock: &dyn Clock,
    ) {
        let is_known = |rules: &watch::Receiver<Arc<Rules>>| {
            let credentials = self.owner.lock().as_ref().map(|owner| owner.credentials.clone());
            credentials
                .is_none_or(|it| rules.borrow().identify(&it).is_ok_and(|identity| !identity.anonymous))
        };
        while rules.changed().await.is_ok() {
            while !is_known(&rules) {
                clock.sleep_until(clock.now() + REVOKED_GRACE).await;
                if is_idle() && !is_known(&rules) {
                    return;
                }
            }
        }
        future::pending().await
    }

    fn keep(&self) -> Result<(), Status> {
        let permit =
            self.free.clone().try_acquire_owned().map_err(|_| status::too_many_connections(self.max))?;
        self.kept.get_or_init(|| permit);
        Ok(())
    }

    fn is_kept(&self) -> bool {
        self.kept.get().is_some()
    }

    #[cfg(test)]
    pub(super) fn testing() -> Arc<Self> {
        Arc::new(Self::new(Arc::new(Semaphore::new(1)), 1))
    }
}

/// An admitted connection, which counts as open until this is dropped.
pub(super) struct Admission {
    permit: Arc<ConnectionPermit>,
    /// `None` for a connection that may stay.
    probation: Option<Probation>,
    calls: Arc<CallMeter>,
}

impl Admission {
    pub(super) fn permit(&self) -> &Arc<ConnectionPermit> {
        &self.permit
    }

    /// Completes with the reason when the daemon has to close the connection. `calls` is the number
    /// of its calls in flight.
    pub(super) fn poll_ended(&mut self, calls: usize, context: &mut Context<'_>) -> Poll<&'static str> {
        if self.permit.is_kept() {
            self.probation = None;
        }
        let Some(probation) = &mut self.probation else { return Poll::Pending };
        let reason = ready!(probation.poll_failed(calls, context));
        self.calls.connections.no_credentials.inc();
        Poll::Ready(reason)
    }

    /// Does some work of a connection without calls. `None` if the connection has to be closed
    /// before the work is done.
    pub(super) async fn unless_ended<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let ended = future::poll_fn(|context| self.poll_ended(0, context));
        match future::select(pin!(work), ended).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.calls.connections.closed();
    }
}

/// The time in which a newcomer has to make a call with a valid credential.
struct Probation {
    newcomer: Newcomer,
    length: Duration,
    clock: Arc<dyn Clock>,
    timer: BoxFuture<'static, ()>,
}

impl Probation {
    fn new(newcomer: Newcomer, length: Duration, clock: Arc<dyn Clock>) -> Self {
        let timer = clock.sleep_until(clock.now() + length);
        Self { newcomer, length, clock, timer }
    }

    fn poll_failed(&mut self, calls: usize, context: &mut Context<'_>) -> Poll<&'static str> {
        if self.newcomer.poll_unpin(context).is_ready() {
            return Poll::Ready("newer connections needed the place, and no call with a credential had come");
        }
        loop {
            ready!(self.timer.as_mut().poll(context));
            // Some methods need no credential, and their calls may be streams. These may continue.
            if calls == 0 {
                return Poll::Ready("no call with a credential came in time");
            }
            self.timer = self.clock.sleep_until(self.clock.now() + self.length);
        }
    }
}
