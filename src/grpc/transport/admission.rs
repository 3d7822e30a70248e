//! How many connections the daemon accepts, and which of them it ends to make place for others.
//!
//! If there are access rules, a connection gets a permit only after a call with a valid credential
//! has come over it. Until then it is one of a bounded number of newcomers: if there are too many,
//! the oldest is closed. So clients without a credential can't lock out the others.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::grpc::status;
use crate::runtime::Clock;
use crate::security::newcomers::{Newcomer, Newcomers};
use crate::telemetry::calls::CallMeter;
use crate::types::limits::NEWCOMERS_PART;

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

impl ConnectionPermits {
    /// `probation` is `None` if calls need no credential.
    pub(super) fn new(
        max: usize,
        probation: Option<Duration>,
        clock: Arc<dyn Clock>,
        calls: Arc<CallMeter>,
    ) -> Self {
        let newcomers_max = probation.map_or(0, |_| max.min(Semaphore::MAX_PERMITS).div_ceil(NEWCOMERS_PART));
        let permits = (max.min(Semaphore::MAX_PERMITS) - newcomers_max).max(1);
        Self {
            max,
            free: Arc::new(Semaphore::new(permits)),
            newcomers: probation.map(|_| Newcomers::new(newcomers_max)),
            probation: probation.unwrap_or_default(),
            clock,
            calls,
        }
    }

    /// Admits a connection, as a newcomer if there are access rules. `None` if no permit is free.
    pub(super) fn admit(&self) -> Option<Admission> {
        let permit = ConnectionPermit { free: self.free.clone(), max: self.max, kept: OnceLock::new() };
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
}

impl ConnectionPermit {
    /// Keeps the connection until its client closes it, because a call with a valid credential has
    /// come over it or none is needed.
    ///
    /// # Errors
    /// The answer to the call if no permit is free.
    pub fn keep(&self) -> Result<(), Status> {
        if self.is_kept() {
            return Ok(());
        }
        let permit =
            self.free.clone().try_acquire_owned().map_err(|_| status::too_many_connections(self.max))?;
        // If two calls come here at once, the second gives its permit back.
        let _ = self.kept.set(permit);
        Ok(())
    }

    fn is_kept(&self) -> bool {
        self.kept.get().is_some()
    }

    #[cfg(test)]
    pub(super) fn testing() -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(1)), max: 1, kept: OnceLock::new() })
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
