//! [`Protocol`]: tells gRPC and Connect apart by the headers of a request.

use std::net::SocketAddr;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request, StatusCode, Version};
use prost_reflect::MethodDescriptor;
use tonic::Status;

use crate::grpc::deadline::{CONNECT_TIMEOUT, parse_milliseconds};
use crate::grpc::method::Method;
use crate::grpc::{descriptions, status};

/// How a call is wrapped.
#[derive(Clone, Debug)]
pub(in crate::grpc) enum Protocol {
    Grpc,
    Connect(Connect),
}

/// A call by the Connect protocol.
#[derive(Clone, Debug)]
pub(in crate::grpc) struct Connect {
    /// Whether each message has a prefix, as in gRPC. Otherwise the body is the message.
    pub(in crate::grpc) streams: bool,
    /// The types of the messages if they are JSON; `None` for protobuf.
    pub(in crate::grpc) json: Option<MethodDescriptor>,
    /// Whether the client is a library of Connect, which would drop the results of an answer with an error status.
    pub(in crate::grpc) is_library: bool,
}

/// A request that is a call in neither protocol. The HTTP status says why.
pub(in crate::grpc) type NoCall = (StatusCode, Status);

impl Protocol {
    /// `method` is the one at the path of the request, and `operators` the port that has pages.
    pub(in crate::grpc) fn of<B>(
        request: &Request<B>,
        method: Option<&Method>,
        operators: Option<SocketAddr>,
    ) -> Result<Self, NoCall> {
        let path = request.uri().path();
        let content_type = content_type(request.headers());
        if is_grpc(content_type) {
            return match request.version() {
                Version::HTTP_2 => Ok(Self::Grpc),
                _ => Err((StatusCode::HTTP_VERSION_NOT_SUPPORTED, status::grpc_over_http1())),
            };
        }
        let Some(method) = method else {
            return Err((StatusCode::NOT_FOUND, status::unknown_method(path, operators)));
        };
        if method.client_streams {
            return Err((StatusCode::NOT_IMPLEMENTED, status::needs_grpc(path)));
        }
        if request.method() != http::Method::POST {
            return Err((StatusCode::METHOD_NOT_ALLOWED, status::not_post(request.method().as_str())));
        }
        let streams = method.server_streams;
        let [json, proto] = content_types(streams);
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        let is_json = media_type.eq_ignore_ascii_case(json);
        if !is_json && !media_type.eq_ignore_ascii_case(proto) {
            return Err((
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                status::wrong_content_type(content_type, streams),
            ));
        }
        let timeout = request.headers().get(CONNECT_TIMEOUT);
        if timeout.is_some_and(|timeout| parse_milliseconds(timeout.as_bytes()).is_none()) {
            let rule = "must be a number of milliseconds, with at most 10 digits";
            return Err((StatusCode::BAD_REQUEST, status::malformed(CONNECT_TIMEOUT, rule)));
        }
        let is_library = request.headers().contains_key("connect-protocol-version");
        Ok(Self::Connect(Connect {
            streams,
            json: is_json.then(|| descriptions::of_method(method)),
            is_library,
        }))
    }

    /// The headers that name the compression of a request, and those that the daemon supports.
    pub(in crate::grpc) fn encoding_headers(&self) -> [&'static str; 2] {
        match self {
            Self::Grpc => ["grpc-encoding", "grpc-accept-encoding"],
            Self::Connect(Connect { streams: true, .. }) => {
                ["connect-content-encoding", "connect-accept-encoding"]
            }
            Self::Connect(Connect { streams: false, .. }) => ["content-encoding", "accept-encoding"],
        }
    }
}

impl Connect {
    /// The content type of the answer, which is that of the request.
    pub(super) fn content_type(&self) -> &'static str {
        let [json, proto] = content_types(self.streams);
        if self.json.is_some() { json } else { proto }
    }
}

/// For JSON and for protobuf.
fn content_types(streams: bool) -> [&'static str; 2] {
    if streams {
        ["application/connect+json", "application/connect+proto"]
    } else {
        ["application/json", "application/proto"]
    }
}

fn content_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(super) fn has_grpc_content(headers: &HeaderMap) -> bool {
    is_grpc(content_type(headers))
}

/// A format (`+proto`) and parameters may follow. `application/grpc-web` is a different protocol.
fn is_grpc(content_type: &str) -> bool {
    const GRPC: &str = "application/grpc";
    let Some((start, rest)) = content_type.split_at_checked(GRPC.len()) else { return false };
    start.eq_ignore_ascii_case(GRPC) && (rest.is_empty() || rest.starts_with(['+', ';', ' ']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types_of_grpc_are_recognized() {
        for good in
            ["application/grpc", "application/grpc+proto", "Application/gRPC;x=y", "application/grpc ; x"]
        {
            assert!(is_grpc(good), "{good}");
        }
        for bad in
            ["", "text/plain", "application/grpc-web", "application/grpc-web+proto", "application/json", "ä"]
        {
            assert!(!is_grpc(bad), "{bad}");
        }
    }
}
