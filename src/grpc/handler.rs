//! The handlers of methods: one trait for each kind. The table in [`methods`](super::methods) implements them.

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use prost::{Message, Name};
use tonic::{Status, Streaming};

use super::access::audit::AuditEntry;
use super::access::load::Load;
use super::access::names::ApiRequest;
use super::budget::{Resource, Taken};
use super::call::{Call, StreamCall};

/// Answers a request.
pub type Handler<M, R> = for<'a> fn(Call<'a>, M) -> BoxFuture<'a, Result<R, Status>>;
/// The events of an answer that is a stream.
pub type Events<R> = BoxStream<'static, Result<R, Status>>;
/// Starts the events for a request.
pub type StreamHandler<M, R> = fn(&StreamCall, M) -> Result<Events<R>, Status>;
/// Answers the messages of a client.
pub type ExchangeHandler<M, R> = fn(StreamCall, Streaming<M>) -> Events<R>;

/// The request of a method with one answer.
pub trait UnaryRequest: ApiRequest + Name {
    /// The answer.
    type Response: Message + 'static;

    /// Parses the request, carries it out and builds the answer.
    const HANDLER: Handler<Self, Self::Response>;
    /// For the audit log: the subject of the request, besides its names.
    const SUBJECT: Option<fn(&Self) -> String> = None;
    /// For the audit log: how many things the call has changed.
    const CHANGED: fn(&Self::Response) -> Option<u64> = |_| None;
}

/// The request of a method that answers with a stream.
pub trait StreamRequest: ApiRequest {
    /// A message of the answer.
    type Response: Message + 'static;

    /// Parses the request and starts the events.
    const HANDLER: StreamHandler<Self, Self::Response>;

    /// How often the client wants a sign of life.
    fn heartbeat_interval(&self) -> Option<prost_types::Duration>;

    /// The message that is one.
    fn heartbeat() -> Self::Response;
}

/// A message of a client that sends a stream.
pub trait ExchangeRequest: ApiRequest {
    /// The same message as the handler gets it.
    type Received: Message + Default + 'static;
    /// A message of the answer.
    type Response: Message + 'static;

    /// Answers the messages. The daemon sends the headers of its answer before the first message has
    /// arrived, because some clients send none until then. So the handler checks the caller's rights.
    const HANDLER: ExchangeHandler<Self::Received, Self::Response>;
}

/// From the request to the answer of a unary call, by itself or in a session.
pub(super) fn run<'a, M: UnaryRequest>(
    call: Call<'a>,
    request: M,
) -> BoxFuture<'a, Result<M::Response, Status>> {
    let caller = call.caller;
    let method = &M::METHOD;
    let audit = method.is_audited().then(|| {
        AuditEntry::of(
            method,
            caller.identity(),
            call.connection.address,
            &request.resources(),
            M::SUBJECT.map(|subject| subject(&request)),
        )
    });
    let (answer, shares) = match caller.permit(&request).and_then(|()| take_shares(call, &request)) {
        Err(refusal) => (future::ready(Err(refusal)).boxed(), Vec::new()),
        Ok(shares) if !method.waits => (M::HANDLER(call, request), shares),
        Ok(shares) => {
            let copy = caller.copy_if_revocable(&request);
            (caller.unless_revoked(copy, M::HANDLER(call, request)), shares)
        }
    };
    if audit.is_none() && shares.is_empty() {
        return answer;
    }
    let audit = audit.flatten();
    let ended = answer.map(move |answer| {
        drop(shares);
        audit.into_iter().for_each(|audit| audit.end(answer.as_ref().map(M::CHANGED)));
        answer
    });
    ended.boxed()
}

/// Takes the call's load from the caller's share of the daemon, if there are other identities.
fn take_shares(call: Call<'_>, request: &impl ApiRequest) -> Result<Vec<Taken>, Status> {
    if !call.caller.has_neighbours() {
        return Ok(Vec::new());
    }
    let Load { operations, waiters, stores } = request.load();
    let bytes = if stores { request.encoded_len() } else { 0 };
    let amounts =
        [(Resource::Operations, operations), (Resource::Waiters, waiters), (Resource::WrittenBytes, bytes)];
    let needed = amounts.into_iter().filter(|(_, amount)| *amount > 0);
    needed.map(|(resource, amount)| call.take_share(resource, amount)).collect()
}
