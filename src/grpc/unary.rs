//! Calls with one request and one answer: reads the request, calls the handler and encodes the
//! answer.
//!
//! tonic can do this, too, but treats both messages as streams. Without that, the daemon serves 14 % more
//! locks and 5 % more `Get` calls per second (`majorityd bench`, medians of 8 rounds in turn), and a waiting
//! call needs 1.2 KiB less memory (`benches/memory`). Besides, tonic reserves memory for a message as soon as
//! its length is announced, so a client could occupy memory without sending anything.
//!
//! The format is defined in "gRPC over HTTP/2" (`doc/PROTOCOL-HTTP2.md` of grpc). Compressed
//! requests were unpacked before.

use std::any::Any;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt, Full};
use prost::{Message, Name};
use tonic::Status;
use tonic::body::Body;

use super::call::{Api, Call, Origin};
use super::handler::{self, UnaryRequest};
use super::prefix::PREFIX_BYTES;
use super::{lists, queue, status};
use crate::client::RECOVERY_HEADER;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The answer to a call, for the transport.
pub(super) type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Answers a call whose request may have `bytes_max` bytes.
pub(super) fn answer<M: UnaryRequest>(call: Request<Body>, bytes_max: usize, api: Arc<Api>) -> Answer {
    // In a box of its own, this future uses no memory while the handler waits.
    let request = read::<M>(call, bytes_max).boxed();
    async move {
        let answered = match request.await {
            Ok((extensions, request)) => match Origin::of(&extensions) {
                Ok(Origin { caller, time, connection, budgets, recovery, is_repeat, .. }) => {
                    handler::run(
                        Call {
                            api: &api,
                            caller: &caller,
                            time,
                            connection: &connection,
                            budgets: &budgets,
                            recovery: recovery.as_deref(),
                            is_repeat,
                        },
                        request,
                    )
                    .await
                }
                Err(refusal) => Err(refusal),
            },
            Err(status) => Err(status),
        };
        Ok(answered.and_then(|answer| encode(&answer)).unwrap_or_else(Status::into_http))
    }
    .boxed()
}

async fn read<M: Name + Default>(call: Request<Body>, bytes_max: usize) -> Result<(Extensions, M), Status> {
    let (parts, mut body) = call.into_parts();
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        // Trailers of a request mean nothing.
        if let Ok(data) = frame?.into_data() {
            bytes.extend_from_slice(&data);
            check_length(&bytes, bytes_max)?;
        }
        if body.is_end_stream() {
            break;
        }
    }
    Ok((parts.extensions, decode(bytes.freeze())?))
}

/// The length that the prefix announces; `None` while the prefix is incomplete.
fn announced_length(bytes: &[u8]) -> Result<Option<usize>, Status> {
    match bytes {
        [0, a, b, c, d, ..] => Ok(Some(u32::from_be_bytes([*a, *b, *c, *d]) as usize)),
        [] | [0, ..] => Ok(None),
        [1, ..] => Err(Status::internal("the message is compressed, but no encoding is given")),
        [flag, ..] => Err(Status::internal(format!("the message begins with {flag} instead of 0 or 1"))),
    }
}

/// Refuses a message that is too large as soon as it announces its length.
fn check_length(bytes: &[u8], bytes_max: usize) -> Result<(), Status> {
    let Some(length) = announced_length(bytes)? else { return Ok(()) };
    if length > bytes_max {
        return Err(status::too_long("request", length, bytes_max));
    }
    if bytes.len() > PREFIX_BYTES + length {
        Err(Status::internal("there is more than one message"))
    } else {
        Ok(())
    }
}

fn decode<T: Name + Default>(mut bytes: Bytes) -> Result<T, Status> {
    if bytes.is_empty() {
        return Err(Status::internal("there is no message"));
    }
    let length = announced_length(&bytes)?;
    if length.is_none_or(|length| bytes.len() < PREFIX_BYTES + length) {
        return Err(Status::internal("the message is incomplete"));
    }
    bytes.advance(PREFIX_BYTES);
    lists::decode(bytes)
}

fn encode(message: &(impl Message + Any)) -> Result<Response<Body>, Status> {
    let length = message.encoded_len();
    // No answer is that large. The call has been carried out, so this must not look like an invalid
    // request.
    let announced = u32::try_from(length).map_err(|_| status::panicked())?;
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(announced);
    message.encode_raw(&mut bytes);
    // Many clients can't decode the details of an error inside an answer.
    let recovery = (message as &dyn Any).downcast_ref().and_then(queue::lease::recovery_in);
    let success = async {
        let recovery =
            recovery.and_then(|id| Some((HeaderName::from_static(RECOVERY_HEADER), id.parse().ok()?)));
        Some(Ok(HeaderMap::from_iter(
            [(GRPC_STATUS, HeaderValue::from_static("0"))].into_iter().chain(recovery),
        )))
    };
    let mut response = Response::new(Body::new(Full::new(bytes.freeze()).with_trailers(success)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use futures::stream;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tonic::Code;

    use super::*;
    use crate::proto::v1;

    const BYTES_MAX: usize = 1_000;

    /// A request whose bytes arrive in pieces of this size.
    fn request(bytes: &[u8], size: usize) -> Request<Body> {
        let pieces: Vec<_> = bytes
            .chunks(size)
            .map(|piece| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece))))
            .collect();
        http::Request::new(Body::new(StreamBody::new(stream::iter(pieces))))
    }

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    fn set() -> v1::SetRequest {
        let content = Some(v1::set_request::Content::Value(vec![7; 300].into()));
        v1::SetRequest { key: "k".into(), content, ..Default::default() }
    }

    fn reading(request: http::Request<Body>) -> Result<v1::SetRequest, Status> {
        block_on(read::<v1::SetRequest>(request, BYTES_MAX)).map(|(_, request)| request)
    }

    #[test]
    fn request_is_read_in_pieces_of_any_size() {
        let bytes = framed(&set().encode_to_vec());
        for size in [1, 2, 4, 5, 6, 100, bytes.len()] {
            assert_eq!(reading(request(&bytes, size)).unwrap(), set(), "{size} bytes at a time");
        }
        assert_eq!(reading(request(&framed(b""), 5)).unwrap(), v1::SetRequest::default());
    }

    #[test]
    fn malformed_requests_are_refused() {
        let whole = framed(&set().encode_to_vec());
        let internal = |bytes: &[u8], words: &str| (bytes.to_vec(), Code::Internal, words.to_owned());
        let large = [&[0][..], &(BYTES_MAX as u32 + 1).to_be_bytes()].concat();
        let cases = [
            internal(b"", "there is no message"),
            internal(&whole[..3], "the message is incomplete"),
            internal(&whole[..whole.len() - 1], "the message is incomplete"),
            internal(&[whole.clone(), vec![0]].concat(), "there is more than one message"),
            internal(&[1, 0, 0, 0, 0], "the message is compressed, but no encoding is given"),
            internal(&[7, 0, 0, 0, 0], "the message begins with 7 instead of 0 or 1"),
            internal(&framed(&[0xff]), "failed to decode Protobuf message: invalid varint"),
            // Refused before the message itself arrives.
            (
                large,
                Code::ResourceExhausted,
                "the request has 1001 bytes, but at most 1000 are allowed".to_owned(),
            ),
        ];
        for (bytes, code, words) in cases {
            for size in [1, bytes.len().max(1)] {
                let status = reading(request(&bytes, size)).unwrap_err();
                assert_eq!(status.code(), code, "{status:?}");
                assert!(status.message().starts_with(&words), "{status:?} for {words}");
            }
        }
    }

    #[test]
    fn answer_has_its_message_and_the_status_ok() {
        let response = encode(&set()).unwrap();
        assert_eq!(response.headers()["content-type"], "application/grpc");
        let collected = block_on(response.into_body().collect()).unwrap();
        assert_eq!(collected.trailers().unwrap().get("grpc-status").unwrap(), "0");
        assert_eq!(collected.to_bytes(), framed(&set().encode_to_vec()));
    }
}
