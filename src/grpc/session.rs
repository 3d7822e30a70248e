//! `SessionService`: many calls over one stream. Each takes the same way as a call of its own: it is counted,
//! traced, limited and checked by the access rules of its moment.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::{FutureExt, StreamExt, stream};
use http::HeaderMap;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Status, Streaming};
use tonic_types::StatusExt;
use tracing::Instrument;

use super::call::{self, Api, Call, Origin, StreamCall, failed};
use super::call_record::CallRecord;
use super::deadline::CallTime;
use super::fields::{Fields, ValidationLimits, duration, duration_from_wire};
use super::handler::{self, Events, UnaryRequest};
use super::reason::Reason;
use super::status;
use super::violation::Invalid;
use crate::lock::LockError;
use crate::proto::v1::session_answer::{Beat, Failure, Item, Result as Answer, failure};
use crate::proto::v1::session_call::Call as Asked;
use crate::proto::{grouped, v1};
use crate::session::{LeasedResource, NotExtended, SessionLease, SessionLeases};
use crate::types::limits::BATCH_ITEMS_MAX;

/// Most bytes of the failures in one answer to a heartbeat: gRPC clients refuse messages above 4 MiB.
const FAILURES_BYTES_MAX: usize = 3 << 20;
/// Most calls of one session that run at a time. Past this, the daemon reads no further calls.
const CALLS_MAX: usize = 4_096;
/// Most locks that a heartbeat extends at a time. With all at once, the nodes could not answer in time,
/// and other clients would wait.
const EXTENSIONS_MAX: usize = 512;

/// One stream.
struct Session {
    api: Arc<Api>,
    origin: Origin,
    /// The leases that heartbeats extend.
    leases: Mutex<SessionLeases>,
}

/// Answers the calls of a stream.
pub fn session(call: StreamCall, requests: Streaming<v1::SessionRequest>) -> Events<v1::SessionResponse> {
    let StreamCall { api, origin } = call;
    let stopping = api.stopping.clone();
    let session = Arc::new(Session { api, origin, leases: Mutex::default() });
    // The stream ends at a message that can't be read. Its error comes after the answers to all calls
    // before it, because it says that the calls without an answer were not applied.
    let unreadable = Arc::new(Mutex::new(None));
    let problem = unreadable.clone();
    let answers = requests
        .take_until(call::stopped(stopping.clone()))
        .scan((), move |(), message| {
            let message = message.map_err(|status| *problem.lock() = Some(status::unreadable(status)));
            future::ready(message.ok())
        })
        .flat_map(|message| stream::iter(message.calls))
        .map(move |call| session.clone().answer(call).map(Ok).boxed())
        .buffer_unordered(CALLS_MAX);
    let end = stream::once(async move {
        let shut_down = || stopping.borrow().then(|| failed(LockError::ShuttingDown));
        unreadable.lock().take().or_else(shut_down).map(Err)
    });
    let answers = answers.chain(end.filter_map(future::ready));
    // An error ends the stream, so it travels alone.
    let size_of = |answer: &Result<_, _>| answer.as_ref().map_or(usize::MAX, Message::encoded_len);
    let responses = grouped(answers, size_of)
        .map(|answers| Ok(v1::SessionResponse { answers: answers.into_iter().collect::<Result<_, _>>()? }));
    responses.boxed()
}

impl Session {
    async fn answer(self: Arc<Self>, call: v1::SessionCall) -> v1::SessionAnswer {
        let v1::SessionCall { id, timeout, call } = call;
        let result = match self.api.parse((timeout, call), parse_call) {
            Ok((timeout, call)) => {
                self.run(call, CallTime::with_timeout(self.api.clock.now(), timeout)).await
            }
            Err(status) => Err(status),
        };
        let result = result.unwrap_or_else(|status| Answer::Error(status::as_message(&status)));
        v1::SessionAnswer { id, result: Some(result) }
    }

    async fn run(&self, call: Asked, time: CallTime) -> Result<Answer, Status> {
        Ok(match call {
            Asked::Heartbeat(_) => Answer::Heartbeat(self.beat(time).await),
            Asked::Acquire(request) => {
                let is_alone = !request.shared && request.limit.unwrap_or(1) == 1;
                let answer = self.call(request, time).await?;
                if let Some(v1::acquire_response::Outcome::Lease(lease)) = &answer.outcome {
                    let (id, token) = (lease.lease_id.clone(), lease.fencing_token);
                    let lock = LeasedResource::Lock(lease.name.clone());
                    self.leases.lock().remember(lock, SessionLease { id, token, is_alone });
                }
                Answer::Acquire(answer)
            }
            Asked::Extend(request) => Answer::Extend(self.call(request, time).await?),
            Asked::Release(request) => {
                self.leases.lock().forget(&LeasedResource::Lock(request.name.clone()), &request.lease_id);
                Answer::Release(self.call(request, time).await?)
            }
            Asked::Put(request) => Answer::Put(self.call(request, time).await?),
            Asked::Reserve(request) => {
                let queue = request.queue.clone();
                let answer = self.call(request, time).await?;
                for item in &answer.items {
                    let (id, token) = (item.lease_id.clone(), item.fencing_token);
                    let item = LeasedResource::Item { queue: queue.clone(), id: item.id.clone() };
                    self.leases.lock().remember(item, SessionLease { id, token, is_alone: true });
                }
                Answer::Reserve(answer)
            }
            Asked::ExtendItems(request) => Answer::ExtendItems(self.call(request, time).await?),
            Asked::Ack(request) => {
                for lease in &request.leases {
                    self.forget_item(&request.queue, &lease.id, &lease.lease_id);
                }
                Answer::Ack(self.call(request, time).await?)
            }
            Asked::AckThen(request) => {
                if let Some(lease) = &request.lease {
                    self.forget_item(&request.queue, &lease.id, &lease.lease_id);
                }
                Answer::AckThen(self.call(request, time).await?)
            }
            Asked::Nack(request) => {
                for item in &request.items {
                    self.forget_item(&request.queue, &item.id, &item.lease_id);
                }
                Answer::Nack(self.call(request, time).await?)
            }
        })
    }

    /// Makes a call as if it had come by itself: the steps of [`middleware`](super::middleware).
    async fn call<M: UnaryRequest>(&self, request: M, time: CallTime) -> Result<M::Response, Status> {
        let (api, Origin { caller, budgets, connection, .. }) = (&*self.api, &self.origin);
        let (method, headers) = (&M::METHOD, HeaderMap::new());
        let mut record = CallRecord::start(method.path, &headers, connection.address, &api.clock, &api.calls);
        let admitted = caller.for_method(method).and_then(|caller| {
            caller.identity().inspect(|identity| record.set_identity(identity));
            record.enter(budgets, Some(method)).map(|()| caller)
        });
        let answered = match admitted {
            Ok(caller) => {
                let handled = record.span.in_scope(|| handler::run(Call { api, time }, &caller, request));
                let handled = AssertUnwindSafe(handled.instrument(record.span.clone())).catch_unwind();
                handled.await.unwrap_or_else(|_| Err(status::panicked()))
            }
            Err(refusal) => Err(refusal),
        };
        record.set_result(&answered);
        answered
    }

    fn forget_item(&self, queue: &str, id: &str, lease_id: &str) {
        let item = LeasedResource::Item { queue: queue.to_owned(), id: id.to_owned() };
        self.leases.lock().forget(&item, lease_id);
    }

    /// Extends all leases.
    async fn beat(&self, time: CallTime) -> Beat {
        let (mut locks, mut items) = (Vec::new(), BTreeMap::<String, Vec<_>>::new());
        for (of, lease) in self.leases.lock().all() {
            match of {
                LeasedResource::Lock(name) => locks.push((name.clone(), lease.clone())),
                LeasedResource::Item { queue, id } => {
                    items.entry(queue.clone()).or_default().push((id.clone(), lease.clone()));
                }
            }
        }
        let locks = locks.into_iter().map(|(name, lease)| self.extend_lock(name, lease, time).boxed());
        let items = items.iter().flat_map(|(queue, items)| {
            items.chunks(BATCH_ITEMS_MAX).map(|items| self.extend_items(queue, items, time).boxed())
        });
        let extending: Vec<BoxFuture<'_, Vec<Extended>>> = locks.chain(items).collect();
        let mut extended = stream::iter(extending).buffered(EXTENSIONS_MAX);
        let mut beat = Beat::default();
        let mut shortest: Option<Duration> = None;
        let mut bytes = 0;
        while let Some(results) = extended.next().await {
            for (of, lease, result) in results {
                match result {
                    Ok(remaining) => {
                        beat.extended += 1;
                        shortest = Some(shortest.map_or(remaining, |shortest| shortest.min(remaining)));
                    }
                    // The session keeps these leases, so the next heartbeat reports them.
                    Err(_) if bytes > FAILURES_BYTES_MAX => {}
                    Err(status) => bytes += self.report(&mut beat, of, &lease, &status),
                }
            }
        }
        // If failures are missing, the client must not count on any lease.
        beat.remaining = shortest.filter(|_| bytes <= FAILURES_BYTES_MAX).map(duration);
        beat
    }

    /// Reports a lease that was not extended, and forgets it if it is lost. Returns the length of the
    /// report in bytes.
    fn report(&self, beat: &mut Beat, of: LeasedResource, lease: &SessionLease, status: &Status) -> usize {
        // With any other reason, the lease may still be valid.
        let info = status.get_details_error_info();
        let is_lost = info.is_some_and(|info| info.reason == Reason::LeaseLost.as_str());
        let failures = match self.leases.lock().not_extended(&of, lease, is_lost) {
            Some(NotExtended::Failed) => &mut beat.failures,
            Some(NotExtended::Replaced) => &mut beat.replaced,
            None => return 0,
        };
        let of = match of {
            LeasedResource::Lock(name) => failure::Lease::Lock(name),
            LeasedResource::Item { queue, id } => failure::Lease::Item(Item { queue, id }),
        };
        let (error, lease_id) = (Some(status::as_message(status)), lease.id.clone());
        let failure = Failure { lease: Some(of), error, lease_id };
        let bytes = failure.encoded_len();
        failures.push(failure);
        bytes
    }

    async fn extend_lock(&self, name: String, lease: SessionLease, time: CallTime) -> Vec<Extended> {
        let request = v1::ExtendRequest { name: name.clone(), lease_id: lease.id.clone(), ttl: None };
        let extended = self.call(request, time).await;
        let remaining = extended.map(|answer| time_left(answer.lease.and_then(|lease| lease.remaining)));
        vec![(LeasedResource::Lock(name), lease, remaining)]
    }

    async fn extend_items(
        &self,
        queue: &str,
        items: &[(String, SessionLease)],
        time: CallTime,
    ) -> Vec<Extended> {
        use v1::queue_service_extend_response::result::Outcome;
        let lease = |(id, lease): &(String, SessionLease)| v1::ItemLease {
            id: id.clone(),
            lease_id: lease.id.clone(),
        };
        let leases = items.iter().map(lease).collect();
        let request = v1::QueueServiceExtendRequest { queue: queue.to_owned(), leases, ttl: None };
        let mut results = self.call(request, time).await.map(|answer| answer.results.into_iter());
        let result_of = |(id, lease): &(String, SessionLease)| {
            // The results are in the order of the leases.
            let remaining = match &mut results {
                Ok(results) => match results.next().and_then(|result| result.outcome) {
                    Some(Outcome::Extended(extended)) => Ok(time_left(extended.remaining)),
                    Some(Outcome::Error(error)) => Err(status::of_message(&error)),
                    Some(Outcome::Ended(_)) | None => Err(status::item_lost(queue, id)),
                },
                Err(status) => Err(status.clone()),
            };
            (LeasedResource::Item { queue: queue.to_owned(), id: id.clone() }, lease.clone(), remaining)
        };
        items.iter().map(result_of).collect()
    }
}

/// A lease, and the time for which it is valid now, or why it was not extended.
type Extended = (LeasedResource, SessionLease, Result<Duration, Status>);

/// The timeout of a call, and the call.
///
/// # Errors
/// All violations.
fn parse_call(
    (timeout, call): (Option<prost_types::Duration>, Option<Asked>),
    limits: &ValidationLimits,
) -> Result<(Option<Duration>, Asked), Invalid> {
    let mut fields = Fields::new(limits);
    let parsed = match timeout.as_ref().map(duration_from_wire) {
        None => Some(None),
        Some(Ok(timeout)) if !timeout.is_zero() => Some(Some(timeout)),
        Some(_) => fields.refuse(
            "timeout",
            Reason::InvalidWaitTimeout,
            "must be a positive duration".to_owned(),
            vec![],
        ),
    };
    let call = match call {
        Some(call) => Some(call),
        None => fields.refuse("call", Reason::InvalidCommand, "is missing".to_owned(), vec![]),
    };
    fields.finish(parsed.zip(call))
}

/// The time for which a lease is valid, from an answer of this daemon.
fn time_left(remaining: Option<prost_types::Duration>) -> Duration {
    remaining.and_then(|remaining| duration_from_wire(&remaining).ok()).unwrap_or_default()
}
