//! [`Call`] and [`StreamCall`]: the context of a handler, with the steps that handlers share.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{self, Either};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use tokio::sync::watch;
use tonic::{Extensions, Status};

use super::access::ApiCaller;
use super::budget::{CallBudgets, Resource, Taken};
use super::deadline::CallTime;
use super::fields::ValidationLimits;
use super::status::{self, ServiceError};
use super::transport::ConnectionInfo;
use super::violation::Invalid;
use crate::client::reason::Retry;
use crate::config::Secret;
use crate::consensus::Observer;
use crate::consensus::register::RegisterError;
use crate::kv::Keys;
use crate::lock::{LockError, Locks};
use crate::queue::Queues;
use crate::runtime::{Clock, Moment};
use crate::security::access::Refusal;
use crate::telemetry::calls::CallMeter;
use crate::workflow::Workflows;

/// Services and settings, shared by all handlers.
pub struct Api {
    /// Does the work of `LockService`.
    pub locks: Locks,
    /// Does the work of `QueueService`.
    pub queues: Queues,
    /// Does the work of `ScheduleService`, and the effects of acks.
    pub workflows: Workflows,
    /// Does the work of `KvService`.
    pub keys: Keys,
    /// Knows the status for `ClusterService`.
    pub observer: Arc<Observer>,
    /// What a caller without an identity must know to add a server.
    pub redis_password: Option<watch::Receiver<Arc<Secret>>>,
    /// Measures deadlines and the remaining time of leases.
    pub clock: Arc<dyn Clock>,
    /// The limits that requests must keep to.
    pub limits: ValidationLimits,
    /// The deadline of calls whose clients set none, on top of the time that the call asks to wait.
    pub deadline_default: Duration,
    /// Turns true when the daemon starts to shut down.
    pub stopping: watch::Receiver<bool>,
    /// Counts the calls.
    pub calls: Arc<CallMeter>,
}

impl Api {
    /// Parses a request.
    ///
    /// # Errors
    /// The answer that names every field which breaks a rule.
    pub fn parse<M, T>(
        &self,
        request: M,
        parse: impl FnOnce(M, &ValidationLimits) -> Result<T, Invalid>,
    ) -> Result<T, Status> {
        parse(request, &self.limits).map_err(|invalid| status::invalid(&invalid))
    }
}

/// A call that its caller has the right to make.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// Services and settings.
    pub api: &'a Api,
    /// The client and its rights.
    pub caller: &'a ApiCaller,
    /// When the call arrived and how long its client waits.
    pub time: CallTime,
    /// The client's connection.
    pub connection: &'a ConnectionInfo,
    /// The limits for what the client has in flight.
    pub budgets: &'a CallBudgets,
    /// The id with which an extension reclaims its leases. Streams and sessions have none.
    pub recovery: Option<&'a str>,
    /// An earlier copy of this write may have been applied. Never set in streams and sessions.
    pub is_repeat: bool,
}

impl Call<'_> {
    /// Parses the request.
    ///
    /// # Errors
    /// The answer that names every field which breaks a rule.
    pub fn parse<M, T>(
        &self,
        request: M,
        parse: impl FnOnce(M, &ValidationLimits) -> Result<T, Invalid>,
    ) -> Result<T, Status> {
        self.api.parse(request, parse)
    }

    /// Takes an amount from the caller's share of the daemon, until the result is dropped.
    ///
    /// # Errors
    /// The answer to a call that is refused.
    pub fn take_share(&self, resource: Resource, amount: usize) -> Result<Taken, Status> {
        let taken = self.budgets.take_share(resource, amount, self.caller.has_neighbours());
        taken.map_err(|exceeded| status::exceeded(&exceeded))
    }

    /// The current time.
    pub fn now(&self) -> Moment {
        self.api.clock.now()
    }

    /// The deadline of a call that does not wait.
    pub fn deadline(&self) -> Moment {
        self.time.deadline(self.api.deadline_default, Duration::ZERO)
    }

    /// The deadline of a call that asks to wait. It waits no longer than that.
    pub fn deadline_with(&self, wait: &mut Duration) -> Moment {
        let deadline = self.time.deadline(self.api.deadline_default, *wait);
        *wait = (*wait).min(deadline.since(self.now()));
        self.connection.is_waiting.fetch_or(!wait.is_zero(), Ordering::Relaxed);
        deadline
    }
}

/// A call whose answer is a stream.
#[derive(Clone)]
pub struct StreamCall {
    /// Services and settings.
    pub api: Arc<Api>,
    /// The caller and its connection.
    pub origin: Origin,
}

/// Where a call comes from. The middleware puts it into the extensions of the request.
#[derive(Clone)]
pub struct Origin {
    /// The client and its rights.
    pub caller: ApiCaller,
    /// When the call arrived and how long its client waits.
    pub time: CallTime,
    /// The limits for what the client has in flight.
    pub budgets: CallBudgets,
    /// Also shows whether the client's program still runs.
    pub connection: Arc<ConnectionInfo>,
    /// Otherwise the call came by Connect, and its client may not have HTTP/2 with its pings.
    pub is_grpc: bool,
    /// The header `majorityd-recovery`.
    pub recovery: Option<Box<str>>,
    /// The request has the header `majorityd-repeat`, with any value but `false`.
    pub is_repeat: bool,
}

impl Origin {
    /// # Errors
    /// The call has not passed the middleware. That would be a bug in the daemon, so the call is refused.
    pub fn of(extensions: &Extensions) -> Result<Self, Status> {
        extensions.get::<Self>().cloned().ok_or_else(|| status::refused(&Refusal::NoCredentials))
    }
}

impl StreamCall {
    /// The same for the steps that all calls share.
    pub fn call(&self) -> Call<'_> {
        Call {
            api: &self.api,
            caller: &self.origin.caller,
            time: self.origin.time,
            connection: &self.origin.connection,
            budgets: &self.origin.budgets,
            recovery: None,
            is_repeat: false,
        }
    }

    /// Ends an endless stream with an error when the daemon starts to shut down.
    pub fn until_stopping<T: Send + 'static>(
        &self,
        events: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Status>> {
        let stopping = stopped(self.api.stopping.clone());
        let end = futures::stream::once(async { Err(failed(LockError::ShuttingDown)) });
        events.take_until(stopping).chain(end).boxed()
    }

    /// Ends a stream with an error at its client's deadline. Most clients end the call themselves, but
    /// not all.
    pub(super) fn until_deadline<T: Send + 'static>(
        &self,
        events: BoxStream<'static, Result<T, Status>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let time = self.origin.time;
        let Some(deadline) = time.stream_deadline else { return events };
        let waited = deadline.since(time.arrived);
        let state = Some((events, self.api.clock.sleep_until(deadline)));
        let next = move |state: Option<(BoxStream<'static, _>, future::BoxFuture<'static, ()>)>| async move {
            let (mut events, timer) = state?;
            match future::select(events.next(), timer).await {
                Either::Left((Some(event), timer)) => Some((event, Some((events, timer)))),
                Either::Left((None, _)) => None,
                Either::Right(_) => Some((Err(failed(RegisterError::DeadlineExceeded { waited })), None)),
            }
        };
        futures::stream::unfold(state, next).boxed()
    }
}

/// Completes when the daemon starts to shut down.
pub async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender is gone, so the daemon has stopped.
    let _ = stopping.wait_for(|is_stopping| *is_stopping).await;
}

/// The answer to a call that failed and is safe to retry. Logs the error with all its causes.
pub fn failed(error: impl ServiceError) -> Status {
    failed_with(Retry::Safe)(error)
}

/// The same for a call of which a retry may apply a change twice, or may not.
pub fn failed_with<E: ServiceError>(retry: Retry) -> impl Fn(E) -> Status {
    move |error| {
        tracing::debug!(error = &error as &dyn std::error::Error, "a call failed");
        error.status(retry)
    }
}
