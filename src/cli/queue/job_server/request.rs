//! [`Requests`]: turns items into HTTP requests.

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::address::JobUrl;
use crate::proto::v1;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/').remove(b':');

/// A header whose name has one of these parts is taken for a secret.
const SECRET_NAMES: [&str; 6] = ["auth", "cookie", "key", "password", "secret", "token"];

pub(super) type JobRequest = Request<Full<Bytes>>;

pub(super) struct Requests {
    path: PathAndQuery,
    /// Those of all requests.
    headers: HeaderMap,
    content_type: HeaderValue,
}

impl Requests {
    pub(super) fn new(url: &JobUrl, mut headers: HeaderMap) -> Self {
        let content_type = headers.remove(CONTENT_TYPE).expect("--url requires --content-type");
        headers.entry(HOST).or_insert(url.host.parse().expect("a host on this machine is ASCII"));
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Self { path: url.path.clone(), headers, content_type }
    }

    pub(super) fn get(&self, path: &PathAndQuery) -> JobRequest {
        let mut request = JobRequest::default();
        *request.uri_mut() = path.clone().into();
        *request.headers_mut() = self.headers.clone();
        request
    }

    /// The lease id is secret, and no part of it.
    pub(super) fn post(&self, queue: &str, item: &v1::ReservedItem) -> JobRequest {
        let text = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        let attributes: Vec<_> =
            item.attributes.iter().map(|(name, value)| format!("{}={}", text(name), text(value))).collect();
        let mut request = Request::post(self.path.clone());
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request = request
            .header(CONTENT_TYPE, &self.content_type)
            .header(CONTENT_LENGTH, item.payload.len())
            .header("majorityd-queue", text(queue))
            .header("majorityd-item-id", text(&item.id))
            .header("majorityd-attempt", item.attempt)
            .header("majorityd-priority", item.priority)
            .header("majorityd-fencing-token", item.fencing_token);
        if let Some(group) = &item.group {
            request = request.header("majorityd-group", text(group));
        }
        if !attributes.is_empty() {
            request = request.header("majorityd-attributes", attributes.join("&"));
        }
        request.body(Full::from(item.payload.clone())).expect("all texts are encoded")
    }

    /// Error pages often show the request, and all readers of the queue can see a failed item.
    pub(super) fn without_secrets(&self, text: String) -> String {
        let secret = self
            .headers
            .iter()
            .filter(|(name, _)| SECRET_NAMES.iter().any(|part| name.as_str().contains(part)));
        // In `Bearer 1f3a`, the first word is no secret.
        let secrets = secret.filter_map(|(_, value)| value.to_str().ok()?.split_whitespace().last());
        secrets.fold(text, |text, secret| text.replace(secret, "[token]"))
    }
}
