//! Turns an answer of gRPC into one of Connect, in two steps.
//!
//! [`Connect::translate`] rewrites the messages, before the limits for answers count their bytes.
//! [`Protocol::wrap`] rewrites the status afterwards, because those limits may replace it.

use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream;
use http::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use prost_reflect::MessageDescriptor;
use serde::Serialize;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

use super::batch::BatchErrors;
use super::json;
use super::protocol::{Connect, Protocol};
use crate::client::reason::Reason;
use crate::grpc::prefix::{PREFIX_BYTES, prefix};
use crate::grpc::status;
use crate::telemetry::calls::CODES;

const GRPC_STATUS: &str = "grpc-status";
/// The flag of the last message of a stream, which has its status.
const END_OF_STREAM: u8 = 2;
/// A repeat of such a batch could apply entries twice. Proxies and libraries repeat calls after 408, 409, 413, 421,
/// 425, 429 and 5xx, but not after this status.
const PARTIAL_FAILURE: StatusCode = StatusCode::UNPROCESSABLE_ENTITY;

impl Connect {
    /// The answer with its messages as the client wants them. The status is still that of gRPC.
    pub(in crate::grpc) async fn translate(&self, answer: Response<Body>) -> Response<Body> {
        let message = self.json.as_ref().map(|method| method.output());
        match (self.streams, message) {
            _ if answer.headers().contains_key(GRPC_STATUS) => answer,
            (false, message) => only_message(answer.into_body(), message, self.is_library)
                .await
                .unwrap_or_else(Status::into_http),
            (true, Some(message)) => answer.map(|body| events_as_json(body, message)),
            (true, None) => answer,
        }
    }
}

impl Protocol {
    /// The answer with its status as this protocol has it.
    pub(in crate::grpc) fn wrap(&self, mut answer: Response<Body>) -> Response<Body> {
        let Self::Connect(connect) = self else { return answer };
        let failure = Status::from_header_map(answer.headers()).filter(|status| status.code() != Code::Ok);
        let mut answer = match (connect.streams, failure) {
            (false, Some(failure)) => return error(http_status(failure.code()), &failure),
            (false, None) => {
                answer.headers_mut().remove(GRPC_STATUS);
                answer
            }
            (true, Some(failure)) => Response::new(Body::new(Full::new(end_of_stream(&failure)))),
            (true, None) => {
                let mut answer = Response::new(with_end_of_stream(answer.into_body()));
                // Otherwise nginx holds events back until its buffer is full.
                answer.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
                answer
            }
        };
        answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(connect.content_type()));
        answer
    }
}

/// The answer to a unary call: its message without the prefix.
async fn only_message(
    body: Body,
    json: Option<MessageDescriptor>,
    is_library: bool,
) -> Result<Response<Body>, Status> {
    let collected = body.collect().await?;
    if let Some(failure) = collected.trailers().and_then(Status::from_header_map)
        && failure.code() != Code::Ok
    {
        return Err(failure);
    }
    let mut message = collected.to_bytes().split_off(PREFIX_BYTES);
    let mut answer = Response::new(Body::empty());
    if let Some(json) = json {
        let decoded = json::answer(&json, message)?;
        let mut text = json::text_of(&decoded)?;
        if let Some(errors) = BatchErrors::of(&decoded).filter(|_| !is_library) {
            let mut value: Value = serde_json::from_slice(&text).expect("this daemon has written it");
            errors.annotate(&mut value);
            text = format!("{value}\n").into();
            let failure = errors.summary();
            let is_partial = status::reason_of(&failure) == Some(Reason::PartialFailure);
            answer = error(if is_partial { PARTIAL_FAILURE } else { http_status(failure.code()) }, &failure);
            // One object with the fields of both.
            text =
                [error_as_json(&failure).strip_suffix('}').unwrap_or_default().as_bytes(), b",", &text[1..]]
                    .concat();
        }
        message = text.into();
    }
    answer.headers_mut().insert(CONTENT_LENGTH, message.len().into());
    *answer.body_mut() = Body::new(Full::new(message));
    answer.headers_mut().insert(GRPC_STATUS, HeaderValue::from_static("0"));
    Ok(answer)
}

/// tonic puts one or more whole messages into each frame.
fn events_as_json(body: Body, message: MessageDescriptor) -> Body {
    let translate = move |frame: Frame<Bytes>| {
        let mut messages = match frame.into_data() {
            Ok(messages) => messages,
            Err(trailers) => return Ok(trailers),
        };
        let mut translated = BytesMut::new();
        while messages.has_remaining() {
            let flags = messages.get_u8();
            let length = messages.get_u32();
            let text = json::encode(&message, messages.split_to(length as usize))?;
            translated.put_slice(&prefix(flags, text.len()));
            translated.put_slice(&text);
        }
        Ok::<_, Status>(Frame::data(translated.freeze()))
    };
    let frames = futures::StreamExt::map(body.into_stream(), move |frame| translate(frame?));
    Body::new(StreamBody::new(frames))
}

/// Replaces the trailers, or an error, by a last message.
fn with_end_of_stream(body: Body) -> Body {
    let next = |body: Option<Body>| async move {
        let mut body = body?;
        let status = match body.frame().await?.map(Frame::into_data) {
            Ok(Ok(data)) => return Some((Ok::<_, Infallible>(Frame::data(data)), Some(body))),
            Ok(Err(end)) => {
                end.trailers_ref().and_then(Status::from_header_map).unwrap_or_else(status::panicked)
            }
            Err(status) => status,
        };
        Some((Ok(Frame::data(end_of_stream(&status))), None))
    };
    Body::new(StreamBody::new(stream::unfold(Some(body), next)))
}

fn end_of_stream(status: &Status) -> Bytes {
    let mut text = "{}\n".to_owned();
    if status.code() != Code::Ok {
        let metadata = status.metadata().as_ref().iter().filter(|(name, _)| *name != CONTENT_TYPE);
        let metadata = metadata.map(|(name, value)| (name.as_str(), [value.to_str().unwrap_or_default()]));
        text =
            format!("{{\"error\":{},\"metadata\":{}}}\n", error_as_json(status), metadata.collect::<Value>());
    }
    [&prefix(END_OF_STREAM, text.len()), text.as_bytes()].concat().into()
}

/// The answer to a request that is a call in neither protocol.
pub(in crate::grpc) fn no_call(code: StatusCode, status: &Status) -> Response<Body> {
    let mut answer = error(code, status);
    // These may go to a client of gRPC-Web, which reads only the headers.
    if matches!(code, StatusCode::FORBIDDEN | StatusCode::UNSUPPORTED_MEDIA_TYPE) {
        let mut headers = status.clone().into_http::<Body>().into_parts().0.headers;
        headers.extend(std::mem::take(answer.headers_mut()));
        *answer.headers_mut() = headers;
    }
    answer
}

/// An answer that consists of an error.
fn error(code: StatusCode, status: &Status) -> Response<Body> {
    let text = format!("{}\n", error_as_json(status));
    let mut headers = status.metadata().clone().into_headers();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CONTENT_LENGTH, text.len().into());
    // HTTP requires these.
    match code {
        StatusCode::UNAUTHORIZED => headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
        StatusCode::METHOD_NOT_ALLOWED => headers.insert(ALLOW, HeaderValue::from_static("POST")),
        _ => None,
    };
    let mut answer = Response::new(Body::new(Full::new(Bytes::from(text))));
    (*answer.status_mut(), *answer.headers_mut()) = (code, headers);
    answer
}

/// An error of Connect. People read it with curl, so the long details come last.
#[derive(Serialize)]
struct ErrorBody<'a> {
    code: String,
    message: &'a str,
    /// This and `outcome` are not part of Connect, whose clients ignore them. They save other clients the
    /// search in `details`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'a str>,
    details: Vec<Value>,
}

/// The text of an error, on one line.
pub(in crate::grpc) fn error_as_json(status: &Status) -> String {
    let detail = |any: &prost_types::Any| {
        let name = any.type_url.rsplit('/').next().unwrap_or_default();
        json!({"type": name, "value": STANDARD_NO_PAD.encode(&any.value), "debug": json::detail(name, &any.value)})
    };
    let code = match status.code() {
        Code::Cancelled => "canceled".to_owned(),
        code => CODES[code as usize].to_ascii_lowercase(),
    };
    let [reason, outcome] =
        [status::REASON, status::OUTCOME].map(|name| status.metadata().get(name)?.to_str().ok());
    let details = status::as_message(status).details.iter().map(detail).collect();
    let body = ErrorBody { code, message: status.message(), reason, outcome, details };
    serde_json::to_string(&body).expect("all keys are strings")
}

/// The table in the section "Error Codes" of the protocol.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Cancelled => StatusCode::from_u16(499).expect("it has three digits"),
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}
