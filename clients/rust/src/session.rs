//! [`Session`]: many calls over one stream.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::channel::{mpsc, oneshot};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use tonic::{Status, Streaming};

use super::call::{item_error, to_proto};
use super::core::Client;
use super::daemons::{ANSWER_BYTES_MAX, Connection};
use crate::proto::v1::acquire_response::Outcome;
use crate::proto::v1::session_answer::{Beat, Result as Answer};
use crate::proto::v1::session_call::{Call, Heartbeat};
use crate::proto::v1::session_service_client::SessionServiceClient;
use crate::proto::{grouped, v1};
use crate::runtime::Runtime;

/// Many calls over one stream, for programs with a lot to do. Each call needs less processor time than
/// one of its own, and [`Session::heartbeat`] extends all leases of the session. Cheap to clone.
///
/// Any number of calls can be in flight. When the stream ends, all of them fail with `UNAVAILABLE`, and
/// their outcome is unknown: open a new session, and repeat them as `session.proto` describes.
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
enum Unwanted {
    /// A lock. A named owner can ask for its lease again, and another call of it may rely on it.
    UnnamedLock,
    /// Items of this queue.
    Items(String),
}

impl Unwanted {
    fn of(call: &Call) -> Option<Self> {
        match call {
            Call::Acquire(request) if request.owner.is_none() => Some(Self::UnnamedLock),
            Call::Reserve(request) => Some(Self::Items(request.queue.clone())),
            _ => None,
        }
    }

    /// The call that gives back what this answer leases.
    fn returned(self, answer: Answer) -> Option<Call> {
        match (self, answer) {
            (
                Self::UnnamedLock,
                Answer::Acquire(v1::AcquireResponse { outcome: Some(Outcome::Lease(lease)) }),
            ) => Some(Call::Release(v1::ReleaseRequest { name: lease.name, lease_id: lease.lease_id })),
            (Self::Items(queue), Answer::Reserve(v1::ReserveResponse { items })) if !items.is_empty() => {
                let nack = |item: v1::ReservedItem| v1::ItemNack {
                    id: item.id,
                    lease_id: item.lease_id,
                    delay: Some(to_proto(Duration::ZERO)),
                    reason: "the client did not wait for the item".to_owned(),
                    without_attempt: true,
                };
                Some(Call::Nack(v1::NackRequest { queue, items: items.into_iter().map(nack).collect() }))
            }
            _ => None,
        }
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
        let (waiting, calls) = (Arc::new(Mutex::new(Waiting::default())), Arc::new(calls));
        runtime.spawner.spawn(receive(answers, waiting.clone(), Arc::downgrade(&calls)).boxed());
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
        let id = {
            let mut waiting = self.waiting.lock();
            if let Some(end) = &waiting.end {
                return Err(end.clone());
            }
            waiting.last_id += 1;
            let id = waiting.last_id;
            waiting.answers.insert(id, (answer, Unwanted::of(&call)));
            id
        };
        let call = v1::SessionCall { id, timeout: Some(to_proto(timeout)), call: Some(call) };
        // If this fails, the stream has ended, and the receiver drops the sender of the answer.
        let _ = self.calls.unbounded_send(call);
        match answered.await {
            Ok(Answer::Error(error)) => Err(item_error(&error)),
            Ok(answer) => Ok(answer),
            Err(_) => Err(self.waiting.lock().end.clone().unwrap_or_else(ended)),
        }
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
            Some(Err(status)) => break status,
            None => break ended(),
        };
        let mut waiting = waiting.lock();
        for v1::SessionAnswer { id, result } in answers {
            let call = waiting.answers.remove(&id);
            // Without a result, the answer is of a kind that this version does not know.
            let Some(((caller, unwanted), result)) = call.zip(result) else { continue };
            let Err(unread) = caller.send(result) else { continue };
            let returned = unwanted.and_then(|unwanted| unwanted.returned(unread));
            if let (Some(call), Some(calls)) = (returned, calls.upgrade()) {
                // The answer is ignored. If this fails, the stream has ended, and the lease runs out.
                let _ = calls.unbounded_send(v1::SessionCall { id: 0, timeout: None, call: Some(call) });
            }
        }
    };
    let mut waiting = waiting.lock();
    waiting.end = Some(end);
    waiting.answers.clear();
}

fn ended() -> Status {
    Status::unavailable("the session has ended; the outcome of this call is unknown")
}

fn unexpected(answer: &Answer) -> Status {
    Status::internal(format!("the daemon answered another call: {answer:?}"))
}
