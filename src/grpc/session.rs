//! `SessionService`: many calls over one stream. Each takes the same way as a call of its own: it is counted,
//! traced, limited and checked by the access rules of its moment.

use std::collections::{BTreeMap, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, AbortHandle, AbortRegistration, Abortable, BoxFuture};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};
use tracing::Instrument;

use super::call::{self, Api, Call, Origin, StreamCall, failed};
use super::call_record::CallRecord;
use super::deadline::CallTime;
use super::fields::{Fields, ValidationLimits, duration, duration_from_wire};
use super::handler::{self, Events, UnaryRequest};
use super::violation::Invalid;
use super::{lists, status};
use crate::client::reason::{CallOutcome, Reason, Retry};
use crate::lock::LockError;
use crate::proto::v1::session_answer::{Beat, Failure, Item, Result as Answer, Withdrawal, failure};
use crate::proto::v1::session_call::{Call as Asked, Withdraw};
use crate::proto::{grouped, v1};
use crate::runtime::Moment;
use crate::session::{LeasedResource, NotExtended, REFUSED_LEASE_KEPT_FOR, SessionLease, SessionLeases};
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
    /// The calls that can be withdrawn.
    waits: Mutex<BTreeMap<WaitKey, AbortHandle>>,
}

/// The id of a call, and its position in the stream: a client may give two calls the same id.
type WaitKey = (u64, usize);

/// A lock or an item, and the id of its lease.
type NamedLease = (LeasedResource, String);

/// A `SessionRequest`. It may have any number of calls, so each is decoded only when its turn comes.
#[derive(Message)]
pub struct EncodedCalls {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    calls: Vec<Bytes>,
}

/// Answers the calls of a stream.
pub fn session(call: StreamCall, requests: Streaming<EncodedCalls>) -> Events<v1::SessionResponse> {
    let StreamCall { api, origin } = call;
    let stopping = api.stopping.clone();
    let session = Arc::new(Session { api, origin, leases: Mutex::default(), waits: Mutex::default() });
    // The stream ends at a message that can't be read. Its error comes after the answers to all calls
    // before it, because it says that the calls without an answer were not applied.
    let unreadable = Arc::new(Mutex::new(None));
    let problem = unreadable.clone();
    let refusal = unreadable.clone();
    // The same if the token is removed. Otherwise the client would never open a session with its new one.
    let forgotten = session.origin.caller.forgotten().map(move |status| *refusal.lock() = Some(status));
    let answers = requests
        .take_until(call::stopped(stopping.clone()))
        .take_until(forgotten)
        .map_ok(|message| stream::iter(message.calls).map(lists::decode::<v1::SessionCall>))
        .try_flatten()
        .scan((), move |(), call| {
            let call = call.map_err(|status| *problem.lock() = Some(status::unreadable(status)));
            future::ready(call.ok())
        })
        .enumerate()
        .map(move |(position, call)| {
            // Before the call starts: its withdrawal may be in the same message.
            let wait = session.add_wait(&call, position);
            session.clone().answer(call, wait).map(Ok).boxed()
        })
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
    /// Lets the client withdraw this call, if it is one that waits.
    fn add_wait(&self, call: &v1::SessionCall, position: usize) -> Option<(WaitKey, AbortRegistration)> {
        matches!(call.call, Some(Asked::Acquire(_) | Asked::Reserve(_))).then(|| {
            let (handle, registration) = AbortHandle::new_pair();
            self.waits.lock().insert((call.id, position), handle);
            ((call.id, position), registration)
        })
    }

    async fn answer(
        self: Arc<Self>,
        call: v1::SessionCall,
        wait: Option<(WaitKey, AbortRegistration)>,
    ) -> v1::SessionAnswer {
        let v1::SessionCall { id, timeout, call } = call;
        let running = async {
            let (timeout, call) = self.api.parse((timeout, call), parse_call)?;
            self.run(call, CallTime::with_timeout(self.api.clock.now(), timeout)).await
        };
        let running = running.boxed();
        let result = match wait {
            None => running.await,
            Some((key, registration)) => {
                // A call that is dropped gives back what it was granted.
                let result = Abortable::new(running, registration).await;
                self.waits.lock().remove(&key);
                result.unwrap_or_else(|_| Err(withdrawn(id)))
            }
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
                    let id = lease.lease_id.clone();
                    let token = lease.fencing_token;
                    let lock = LeasedResource::Lock(lease.name.clone());
                    self.leases.lock().remember(lock, SessionLease { id, token, is_alone });
                }
                Answer::Acquire(answer)
            }
            Asked::Extend(request) => Answer::Extend(self.call(request, time).await?),
            Asked::Release(request) => {
                let lease = (LeasedResource::Lock(request.name.clone()), request.lease_id.clone());
                Answer::Release(
                    self.end_leases(request, &[lease], Some(REFUSED_LEASE_KEPT_FOR), time, |_| &[]).await?,
                )
            }
            Asked::Put(request) => Answer::Put(self.call(request, time).await?),
            Asked::Reserve(request) => {
                let queue = request.queue.clone();
                let answer = self.call(request, time).await?;
                for item in &answer.items {
                    let id = item.lease_id.clone();
                    let token = item.fencing_token;
                    let item = LeasedResource::Item { queue: queue.clone(), id: item.id.clone() };
                    self.leases.lock().remember(item, SessionLease { id, token, is_alone: true });
                }
                Answer::Reserve(answer)
            }
            Asked::ExtendItems(request) => Answer::ExtendItems(self.call(request, time).await?),
            Asked::Ack(request) => {
                let leases = request.leases.iter();
                let leases: Vec<_> =
                    leases.map(|lease| item(&request.queue, &lease.id, &lease.lease_id)).collect();
                let kept_for = Some(REFUSED_LEASE_KEPT_FOR);
                Answer::Ack(
                    self.end_leases(request, &leases, kept_for, time, |answer| &answer.results).await?,
                )
            }
            Asked::AckThen(request) => {
                let lease =
                    request.lease.as_ref().map(|lease| item(&request.queue, &lease.id, &lease.lease_id));
                Answer::AckThen(self.end_leases(request, lease.as_slice(), None, time, |_| &[]).await?)
            }
            Asked::Nack(request) => {
                let leases = request.items.iter();
                let leases: Vec<_> =
                    leases.map(|nack| item(&request.queue, &nack.id, &nack.lease_id)).collect();
                let kept_for = Some(REFUSED_LEASE_KEPT_FOR);
                Answer::Nack(
                    self.end_leases(request, &leases, kept_for, time, |answer| &answer.results).await?,
                )
            }
            Asked::Withdraw(request) => Answer::Withdraw(self.withdraw(&request)),
        })
    }

    /// One task polls all calls of a session, so none of them ends while this runs.
    fn withdraw(&self, Withdraw { id, lease_id }: &Withdraw) -> Withdrawal {
        if !lease_id.is_empty() {
            self.leases.lock().forget_unwanted(lease_id);
        }
        let waits = self.waits.lock();
        let calls = waits.range((*id, 0)..=(*id, usize::MAX));
        calls.clone().for_each(|(_, call)| call.abort());
        Withdrawal { withdrawn: calls.count() > 0 }
    }

    /// Makes a call that ends these leases. The session keeps those for which the call was not applied:
    /// for `kept_for`, or like any other lease. `results` finds the result for each lease in an answer.
    async fn end_leases<M: UnaryRequest>(
        &self,
        request: M,
        named: &[NamedLease],
        kept_for: Option<Duration>,
        time: CallTime,
        results: fn(&M::Response) -> &[v1::SettleResult],
    ) -> Result<M::Response, Status> {
        for (of, lease_id) in named {
            self.leases.lock().begin_to_end(of, lease_id);
        }
        let answer = self.call(request, time).await;
        let is_call_refused = answer.as_ref().is_err_and(is_not_applied);
        let results = answer.as_ref().map_or(&[][..], results);
        let until = kept_for.map_or(Moment::FAR, |kept_for| self.api.clock.now() + kept_for);
        let mut leases = self.leases.lock();
        for (at, (of, lease_id)) in named.iter().enumerate() {
            let is_refused = match results.get(at).and_then(|result| result.result.as_ref()) {
                Some(v1::settle_result::Result::Error(error)) => is_not_applied(&status::of_message(error)),
                Some(v1::settle_result::Result::Outcome(_)) | None => is_call_refused,
            };
            if is_refused {
                leases.keep(of, lease_id, until);
            } else {
                leases.forget(of, lease_id);
            }
        }
        answer
    }

    /// Makes a call as if it had come by itself: the steps of [`middleware`](super::middleware).
    async fn call<M: UnaryRequest>(&self, request: M, time: CallTime) -> Result<M::Response, Status> {
        let api = &*self.api;
        let Origin { caller, budgets, connection, .. } = &self.origin;
        let method = &M::METHOD;
        let headers = HeaderMap::new();
        let mut record = CallRecord::start(method.path, &headers, connection.address, &api.clock, &api.calls);
        let admitted = caller.for_method(method);
        if let Some(identity) = admitted.as_ref().unwrap_or(caller).identity() {
            record.set_identity(identity, &api.calls);
        }
        let admitted = admitted.and_then(|caller| record.enter(budgets, Some(method)).map(|()| caller));
        let answered = match admitted {
            Ok(caller) => {
                let handled = record.span.in_scope(|| {
                    handler::run(
                        Call {
                            api,
                            caller: &caller,
                            time,
                            connection,
                            budgets,
                            recovery: None,
                            is_repeat: false,
                        },
                        request,
                    )
                });
                let handled = AssertUnwindSafe(handled.instrument(record.span.clone())).catch_unwind();
                handled.await.unwrap_or_else(|_| Err(status::panicked()))
            }
            Err(refusal) => Err(refusal),
        };
        record.set_result(&answered);
        answered
    }

    /// Extends all leases.
    async fn beat(&self, time: CallTime) -> Beat {
        let mut locks = Vec::new();
        let mut items = BTreeMap::<String, Vec<_>>::new();
        self.leases.lock().forget_given_up(time.arrived);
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
        let is_lost = status::reason_of(status) == Some(Reason::LeaseLost);
        let failures = match self.leases.lock().not_extended(&of, lease, is_lost) {
            Some(NotExtended::Failed) => &mut beat.failures,
            Some(NotExtended::Replaced) => &mut beat.replaced,
            None => return 0,
        };
        let of = match of {
            LeasedResource::Lock(name) => failure::Lease::Lock(name),
            LeasedResource::Item { queue, id } => failure::Lease::Item(Item { queue, id }),
        };
        let error = Some(status::as_message(status));
        let lease_id = lease.id.clone();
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

fn item(queue: &str, id: &str, lease_id: &str) -> NamedLease {
    (LeasedResource::Item { queue: queue.to_owned(), id: id.to_owned() }, lease_id.to_owned())
}

fn is_not_applied(status: &Status) -> bool {
    status::reason_of(status).is_some_and(|reason| reason.outcome() == CallOutcome::NotApplied)
}

/// The answer to a call that the client has withdrawn.
fn withdrawn(id: u64) -> Status {
    let reason = Reason::Withdrawn;
    let metadata = HashMap::from([("id".to_owned(), id.to_string())]);
    let details = ErrorDetails::with_error_info(reason.as_str(), "majorityd", metadata);
    Status::with_error_details(
        reason.code(Retry::Safe),
        format!("the client has withdrawn call {id}"),
        details,
    )
}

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
