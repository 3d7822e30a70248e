//! [`Session`]: many calls over one stream.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::channel::{mpsc, oneshot};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use tonic::{Code, Status, Streaming};

use super::attempts::HEARTBEAT_INTERVAL;
use super::call::{has_lost_token, item_error, lacks_answer, to_proto};
use super::core::Client;
use super::daemons::{ANSWER_BYTES_MAX, Connection};
use crate::proto::v1::acquire_response::Outcome;
use crate::proto::v1::session_answer::{Beat, Result as Answer};
use crate::proto::v1::session_call::{Call, Heartbeat, Withdraw};
use crate::proto::v1::session_service_client::SessionServiceClient;
use crate::proto::{grouped, v1};
use crate::runtime::Runtime;

/// Many calls over one stream, for programs with a lot to do. Each call needs less processor time than
/// one of its own, and [`Session::heartbeat`] extends all leases of the session. Cheap to clone.
///
/// Any number of calls can be in flight. When the stream ends, all of them fail with `UNAVAILABLE`, and
/// their outcome is unknown: open a new session, and repeat them as `session.proto` describes. A
/// session shows signs of life, so a proxy does not end it for being silent.
///
/// Dropping the future of [`Session::acquire`] or [`Session::reserve`] withdraws the call. The session
/// gives back what the daemon has granted meanwhile.
#[derive(Clone)]
pub struct Session {
    calls: Arc<mpsc::UnboundedSender<v1::SessionCall>>,
    waiting: Arc<Mutex<Waiting>>,
}

/// The calls without an answer.
#[derive(Default)]
struct Waiting {
    last_id: u64,
    answers: HashMap<u64, (oneshot::Sender<Answer>, Option<Unwanted>)>,
    /// Why the stream ended.
    end: Option<Status>,
}

/// Leases to give back if the caller stops waiting for them. Otherwise heartbeats would extend them for
/// ever.
#[derive(Clone)]
enum Unwanted {
    /// A lock without an owner.
    UnnamedLock,
    /// A lock with an owner, which may have held it before. Only the daemon knows.
    NamedLock,
    /// Items of this queue.
    Items(String),
}

impl Unwanted {
    fn of(call: &Call) -> Option<Self> {
        match call {
            Call::Acquire(request) if request.owner.is_none() => Some(Self::UnnamedLock),
            Call::Acquire(_) => Some(Self::NamedLock),
            Call::Reserve(request) => Some(Self::Items(request.queue.clone())),
            _ => None,
        }
    }

    /// The call that gives back what the answer to the call `id` leases.
    fn returned(self, id: u64, answer: Answer) -> Option<Call> {
        match (self, answer) {
            (
                Self::UnnamedLock,
                Answer::Acquire(v1::AcquireResponse { outcome: Some(Outcome::Lease(lease)) }),
            ) => Some(Call::Release(v1::ReleaseRequest { name: lease.name, lease_id: lease.lease_id })),
            (
                Self::NamedLock,
                Answer::Acquire(v1::AcquireResponse { outcome: Some(Outcome::Lease(lease)) }),
            ) => Some(Call::Withdraw(Withdraw { id, lease_id: lease.lease_id })),
            (Self::Items(queue), Answer::Reserve(v1::ReserveResponse { items })) if !items.is_empty() => {
                let nack = |item: v1::ReservedItem| v1::ItemNack {
                    id: item.id,
                    lease_id: item.lease_id,
                    delay: Some(to_proto(Duration::ZERO)),
                    reason: "the client did not wait for the item".to_owned(),
                    without_attempt: true,
                    ..Default::default()
                };
                Some(Call::Nack(v1::NackRequest { queue, items: items.into_iter().map(nack).collect() }))
            }
            _ => None,
        }
    }
}

/// A call in flight. Dropping it before its answer was read withdraws it.
struct Pending<'a> {
    calls: &'a mpsc::UnboundedSender<v1::SessionCall>,
    id: u64,
    answer: oneshot::Receiver<Answer>,
    unwanted: Option<Unwanted>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Some(unwanted) = self.unwanted.take() else { return };
        // From now on sending fails. So the answer is here, or `receive` gives its leases back.
        self.answer.close();
        let call = match self.answer.try_recv() {
            Ok(Some(unread)) => unwanted.returned(self.id, unread),
            Ok(None) | Err(_) => Some(Call::Withdraw(Withdraw { id: self.id, lease_id: String::new() })),
        };
        send_and_forget(self.calls, call);
    }
}

/// Sends a call whose answer is ignored. If that fails, the stream has ended, and its leases run out.
fn send_and_forget(calls: &mpsc::UnboundedSender<v1::SessionCall>, call: Option<Call>) {
    if call.is_some() {
        let _ = calls.unbounded_send(v1::SessionCall { id: 0, timeout: None, call });
    }
}

/// Methods that send one message and return the message of the answer.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident: $variant:ident($request:ident) -> $response:ident;)+) => {
        $(
            $(#[$doc])*
            ///
            /// # Errors
            /// That of the call, or `UNAVAILABLE` if the session has ended.
            pub async fn $name(&self, request: v1::$request, timeout: Duration) -> Result<v1::$response, Status> {
                match self.call(Call::$variant(request), timeout).await? {
                    Answer::$variant(answer) => Ok(answer),
                    other => Err(unexpected(&other)),
                }
            }
        )+
    };
}

impl Session {
    /// Opens a session with the client's current daemon.
    ///
    /// # Errors
    /// The daemon can't be reached, or refuses the caller.
    pub async fn open(client: &Client) -> Result<Self, Status> {
        Self::over(client.daemons().connection(), &client.runtime).await
    }

    /// Opens a session over this connection.
    ///
    /// # Errors
    /// The daemon can't be reached, or refuses the caller.
    pub async fn over(connection: Connection, runtime: &Runtime) -> Result<Self, Status> {
        let (calls, sent) = mpsc::unbounded();
        let requests = grouped(sent, Message::encoded_len).map(|calls| v1::SessionRequest { calls });
        let mut client = SessionServiceClient::new(connection).max_decoding_message_size(ANSWER_BYTES_MAX);
        let answers = client.session(requests).await?.into_inner();
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let calls = Arc::new(calls);
        runtime.spawner.spawn(receive(answers, waiting.clone(), Arc::downgrade(&calls)).boxed());
        runtime.spawner.spawn(keep_alive(runtime.clone(), Arc::downgrade(&calls)).boxed());
        Ok(Self { calls, waiting })
    }

    calls! {
        /// Acquires a lock.
        acquire: Acquire(AcquireRequest) -> AcquireResponse;
        /// Extends the lease of a lock.
        extend: Extend(ExtendRequest) -> ExtendResponse;
        /// Releases a lock.
        release: Release(ReleaseRequest) -> ReleaseResponse;
        /// Puts items into a queue.
        put: Put(PutRequest) -> PutResponse;
        /// Takes items from a queue.
        reserve: Reserve(ReserveRequest) -> ReserveResponse;
        /// Extends the leases of items.
        extend_items: ExtendItems(QueueServiceExtendRequest) -> QueueServiceExtendResponse;
        /// Finishes items.
        ack: Ack(AckRequest) -> AckResponse;
        /// Finishes an item, with what follows.
        ack_then: AckThen(AckThenRequest) -> AckThenResponse;
        /// Gives items back.
        nack: Nack(NackRequest) -> NackResponse;
    }

    /// Extends all leases that the session got. Call it whenever a third of the shortest TTL has passed.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the session has ended. Leases that were not extended are in the answer.
    pub async fn heartbeat(&self, timeout: Duration) -> Result<Beat, Status> {
        match self.call(Call::Heartbeat(Heartbeat {}), timeout).await? {
            Answer::Heartbeat(beat) => Ok(beat),
            other => Err(unexpected(&other)),
        }
    }

    async fn call(&self, call: Call, timeout: Duration) -> Result<Answer, Status> {
        let (answer, answered) = oneshot::channel();
        let unwanted = Unwanted::of(&call);
        let id = {
            let mut waiting = self.waiting.lock();
            if let Some(end) = &waiting.end {
                return Err(end.clone());
            }
            waiting.last_id += 1;
            let id = waiting.last_id;
            waiting.answers.insert(id, (answer, unwanted.clone()));
            id
        };
        let call = v1::SessionCall { id, timeout: Some(to_proto(timeout)), call: Some(call) };
        // If this fails, the stream has ended, and the receiver drops the sender of the answer.
        let _ = self.calls.unbounded_send(call);
        let mut pending = Pending { calls: &self.calls, id, answer: answered, unwanted };
        let answer = (&mut pending.answer).await;
        pending.unwanted = None;
        match answer {
            Ok(Answer::Error(error)) => {
                Err(Some(item_error(&error)).filter(|it| !has_lost_token(it)).unwrap_or_else(ended))
            }
            Ok(answer) => Ok(answer),
            Err(_) => Err(self.waiting.lock().end.clone().unwrap_or_else(ended)),
        }
    }
}

/// Makes a call without an effect now and then, until the session has ended or is dropped. A heartbeat
/// would extend leases.
async fn keep_alive(runtime: Runtime, calls: Weak<mpsc::UnboundedSender<v1::SessionCall>>) {
    loop {
        runtime.sleep(HEARTBEAT_INTERVAL).await;
        let Some(calls) = calls.upgrade().filter(|calls| !calls.is_closed()) else { return };
        // No call that waits has this id.
        send_and_forget(&calls, Some(Call::Withdraw(Withdraw { id: 0, lease_id: String::new() })));
    }
}

/// Hands the answers to the calls until the stream ends.
async fn receive(
    mut responses: Streaming<v1::SessionResponse>,
    waiting: Arc<Mutex<Waiting>>,
    calls: Weak<mpsc::UnboundedSender<v1::SessionCall>>,
) {
    let end = loop {
        let answers = match responses.next().await {
            Some(Ok(response)) => response.answers,
            Some(Err(status)) if lacks_answer(&status) || has_lost_token(&status) => break ended(),
            Some(Err(status)) => break status,
            None => break ended(),
        };
        let mut waiting = waiting.lock();
        for v1::SessionAnswer { id, result } in answers {
            let Some((caller, unwanted)) = waiting.answers.remove(&id) else { continue };
            let Err(unread) = caller.send(result.unwrap_or_else(unknown_answer)) else { continue };
            if let (Some(unwanted), Some(calls)) = (unwanted, calls.upgrade()) {
                send_and_forget(&calls, unwanted.returned(id, unread));
            }
        }
    };
    let mut waiting = waiting.lock();
    waiting.end = Some(end);
    waiting.answers.clear();
}

fn unknown_answer() -> Answer {
    let message = "the daemon's answer is of a kind that this client does not know".to_owned();
    Answer::Error(tonic_types::Status { code: Code::Unknown.into(), message, details: Vec::new() })
}

fn ended() -> Status {
    Status::unavailable("the session has ended; the outcome of this call is unknown")
}

fn unexpected(answer: &Answer) -> Status {
    Status::internal(format!("the daemon answered another call: {answer:?}"))
}
