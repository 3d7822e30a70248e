//! [`ResponseLimits`]: bounds the memory for answers that clients have not read.
//!
//! An answer stays in memory until its client reads it, and a client that opens streams without
//! ever giving them a window reads nothing. So large messages count in the budgets of the call
//! until their last byte has been written to the connection. Small ones do not count, because the
//! number of calls is limited.
//!
//! If the budgets do not allow the answer of a unary call, the daemon drops it and sends an error:
//! after a read, that nothing happened; after a write, that the outcome is unknown. The transport
//! closes connections whose clients do not read such answers in time.
//!
//! The events of a stream wait while their connection has too many unread bytes. If the client or
//! the daemon has too many, the stream ends.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use event_listener::EventListener;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

use super::budget::{CallBudgets, Exceeded, Resource, Taken};
use super::call_record::CallRecord;
use super::status;
use super::transport::ConnectionInfo;
use crate::types::limits::LEAVING_SMALL_BYTES as SMALL_BYTES;

/// How much memory a message uses, as a multiple of its length: tonic encodes the events of a
/// stream into a buffer that grows by doubling, and keeps all of it. Other answers count alike.
const MEMORY_FACTOR: usize = 2;

/// The limits for the answer to one call.
pub(super) struct ResponseLimits {
    pub(super) budgets: CallBudgets,
    pub(super) connection: Arc<ConnectionInfo>,
    /// Whether the call may have changed something.
    pub(super) writes: bool,
    /// Ends with the answer.
    pub(super) call: CallRecord,
}

impl ResponseLimits {
    /// Encodes and counts the answer of a unary call. Returns an error instead if the budgets do
    /// not allow it.
    pub(super) fn apply_to_answer(mut self, answer: Response<Body>) -> Response<Body> {
        let (head, mut body) = answer.into_parts();
        // If it is not ready, the server polls it again with its own context.
        let mut context = Context::from_waker(Waker::noop());
        let first = match Pin::new(&mut body).poll_frame(&mut context) {
            Poll::Ready(Some(Ok(frame))) => match self.count(frame, MessageKind::Answer) {
                Ok(frame) => Some(Ok(frame)),
                Err(exceeded) => {
                    let refusal = if self.writes {
                        status::answer_dropped(&exceeded)
                    } else {
                        status::exceeded(&exceeded)
                    };
                    self.call.set_error(&refusal);
                    return refusal.into_http();
                }
            },
            Poll::Ready(Some(Err(status))) => Some(Err(status)),
            Poll::Ready(None) | Poll::Pending => None,
        };
        Response::from_parts(head, Body::new(LimitedBody { first, body, limits: self, space: None }))
    }

    /// Lets each message of a stream wait until its connection has space.
    pub(super) fn apply_to_stream(self, answer: Response<Body>) -> Response<Body> {
        answer.map(|body| Body::new(LimitedBody { first: None, body, limits: self, space: None }))
    }

    /// The same frame. If it is large, it counts until it has been written.
    fn count(&self, frame: Frame<Bytes>, kind: MessageKind) -> Result<Frame<Bytes>, Exceeded> {
        let data = match frame.into_data() {
            Ok(data) if data.len() > SMALL_BYTES => data,
            Ok(data) => return Ok(Frame::data(data)),
            Err(trailers) => return Ok(trailers),
        };
        let bytes = data.len() * MEMORY_FACTOR;
        let (taken, must_be_read) = match kind {
            MessageKind::Answer => {
                let taken = self.budgets.take(Resource::LeavingBytes, bytes)?;
                self.connection.unread.add(data.len());
                (taken, Some(self.connection.clone()))
            }
            MessageKind::Event => (self.budgets.take_after_wait(Resource::LeavingBytes, bytes)?, None),
        };
        Ok(Frame::data(Bytes::from_owner(UnreadMessage { data, must_be_read, _taken: taken })))
    }
}

/// How a client reads a message.
#[derive(Clone, Copy)]
enum MessageKind {
    /// The only message of its call. Clients read it at once.
    Answer,
    /// One message of a stream. Its consumer reads it when it has time.
    Event,
}

/// Bytes of an answer, until they have been written.
struct UnreadMessage {
    data: Bytes,
    /// The connection on which they have to be read in time; `None` for events.
    must_be_read: Option<Arc<ConnectionInfo>>,
    _taken: Taken,
}

impl AsRef<[u8]> for UnreadMessage {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for UnreadMessage {
    fn drop(&mut self) {
        if let Some(connection) = &self.must_be_read {
            connection.unread.remove(self.data.len());
        }
    }
}

/// The body of an answer within its limits.
struct LimitedBody {
    /// A frame that has been encoded and counted already.
    first: Option<Result<Frame<Bytes>, Status>>,
    body: Body,
    limits: ResponseLimits,
    /// Completes when the connection may have space again.
    space: Option<EventListener>,
}

impl LimitedBody {
    /// Waits until the connection has space. The second check finds space that was freed between
    /// the first check and the start of the listener.
    fn poll_space(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let connection = self.limits.budgets.connection();
        while connection.is_full(Resource::LeavingBytes) {
            let space = self.space.get_or_insert_with(|| connection.freed());
            if connection.is_full(Resource::LeavingBytes) {
                ready!(Pin::new(space).poll(context));
            }
            self.space = None;
        }
        self.space = None;
        Poll::Ready(())
    }
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(first));
        }
        ready!(this.poll_space(context));
        let call = &mut this.limits.call;
        let polled = call.span.in_scope(|| Pin::new(&mut this.body).poll_frame(context));
        let Some(frame) = ready!(polled) else { return Poll::Ready(None) };
        let frame = frame?;
        if let Some(trailers) = frame.trailers_ref() {
            call.read_result(trailers);
        }
        let counted = this.limits.count(frame, MessageKind::Event);
        Poll::Ready(Some(counted.map_err(|exceeded| status::exceeded(&exceeded))))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::calls::CallMeter;

    const LARGE: usize = SMALL_BYTES + 1;

    /// A body of large messages and its budgets, in bytes: of the connection, the client and the
    /// daemon.
    fn streamed(messages: usize, max: [usize; 3]) -> (Body, CallBudgets) {
        let budgets = CallBudgets::testing(max);
        let clock = crate::runtime::system::runtime().clock;
        let call = CallRecord::start("/", &Default::default(), None, &clock, &CallMeter::of([], []));
        let connection = ConnectionInfo::testing(None);
        let limits = ResponseLimits { budgets: budgets.clone(), connection, writes: false, call };
        let frames = (0..messages).map(|_| Ok::<_, Status>(Frame::data(Bytes::from(vec![7; LARGE]))));
        let body = Body::new(http_body_util::StreamBody::new(futures::stream::iter(frames)));
        (limits.apply_to_stream(Response::new(body)).into_body(), budgets)
    }

    async fn next(body: &mut Body) -> Result<Bytes, Status> {
        let frame = std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await;
        frame.expect("one more").map(|frame| frame.into_data().expect("no trailers"))
    }

    #[tokio::test]
    async fn stream_waits_until_its_connection_has_space() {
        let (mut body, budgets) = streamed(3, [MEMORY_FACTOR * LARGE + 1, usize::MAX, usize::MAX]);
        let first = next(&mut body).await.unwrap();
        let second = next(&mut body).await.unwrap();
        assert_eq!(first.len(), LARGE);
        let mut third = Box::pin(next(&mut body));
        assert!(futures::poll!(&mut third).is_pending());
        // A part keeps all of the message in memory.
        let part = first.slice(..1);
        drop(first);
        assert!(futures::poll!(&mut third).is_pending());
        drop(part);
        let third = third.await.unwrap();
        drop((second, third));
        assert_eq!(budgets.connection().used(Resource::LeavingBytes), 0);
    }

    #[tokio::test]
    async fn stream_ends_if_its_client_has_too_many_unread_bytes() {
        let (mut body, budgets) = streamed(2, [usize::MAX, MEMORY_FACTOR * LARGE, usize::MAX]);
        let first = next(&mut body).await.unwrap();
        let refused = next(&mut body).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert!(refused.message().contains("one client may currently have"), "{refused:?}");
        drop(first);
        assert!(budgets.take_after_wait(Resource::LeavingBytes, MEMORY_FACTOR * LARGE).is_ok());
    }
}
