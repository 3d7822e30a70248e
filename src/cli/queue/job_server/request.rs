//! An item as an HTTP request, and what the answer means.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, RETRY_AFTER, TRANSFER_ENCODING};
use http::{Request, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::address::{Connection, JobUrl};
use crate::proto::v1;
use crate::runtime::Clock;

/// Far more than an item keeps, so that a token at the cut is still whole when the worker blanks it.
const KEPT_BYTES: usize = 16 << 10;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/').remove(b':');

pub(super) struct JobAnswer {
    pub status: StatusCode,
    pub retry_after: Option<Duration>,
    pub is_dead: bool,
    /// The end of the body, unless the job has succeeded.
    pub details: String,
    /// Otherwise the body ends with the connection, and so a server that dies seems to have finished.
    pub has_own_end: bool,
}

/// The lease id is secret, and no part of it.
pub(super) fn request_for(url: &JobUrl, queue: &str, item: &v1::ReservedItem) -> Request<Full<Bytes>> {
    let text = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
    let attributes: Vec<_> =
        item.attributes.iter().map(|(name, value)| format!("{}={}", text(name), text(value))).collect();
    let mut request = Request::post(url.path.clone())
        .header(HOST, &url.host)
        .header(CONNECTION, "close")
        .header(CONTENT_TYPE, "application/octet-stream")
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

/// Reads the answer to its end, because a handler may send the status before it has done its work.
pub(super) async fn send(
    connection: Box<dyn Connection>,
    request: Request<Full<Bytes>>,
    clock: &dyn Clock,
) -> hyper::Result<JobAnswer> {
    let (mut sender, transport) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await?;
    let answer = async {
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let has_own_end = body.size_hint().exact().is_some() || head.headers.contains_key(TRANSFER_ENCODING);
        let mut kept = Vec::new();
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref().filter(|_| !head.status.is_success()) {
                kept.extend_from_slice(data);
                kept.drain(..kept.len().saturating_sub(KEPT_BYTES));
            }
        }
        let now = UNIX_EPOCH + Duration::from_millis(clock.wall_unix_ms());
        Ok(JobAnswer {
            status: head.status,
            retry_after: head.headers.get(RETRY_AFTER).and_then(|value| delay_in(value.to_str().ok()?, now)),
            is_dead: head
                .headers
                .get("majorityd-dead")
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")),
            details: String::from_utf8_lossy(&kept).into_owned(),
            has_own_end,
        })
    };
    // The answer reports the errors of its transport.
    let transport = async {
        let _ = transport.await;
        std::future::pending().await
    };
    tokio::select! {
        answer = answer => answer,
        never = transport => never,
    }
}

/// Seconds or a date (RFC 9110, section 10.2.3).
fn delay_in(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let texts = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:00:01 GMT", "-1", "soon"];
        let delays =
            texts.map(|text| delay_in(text, UNIX_EPOCH + Duration::from_secs(10)).map(|it| it.as_secs()));
        assert_eq!(delays, [Some(7), Some(50), Some(0), None, None]);
    }
}
