//! [`JobAnswer`]: sends a request, and reads what the server says about the item.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::{LOCATION, RETRY_AFTER, TRANSFER_ENCODING};
use http::{HeaderValue, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::address::Connection;
use super::request::JobRequest;
use crate::runtime::Clock;

/// Far more than an item keeps, so that a token at the cut is still whole when the worker blanks it.
const KEPT_BYTES: usize = 16 << 10;

pub(super) struct JobAnswer {
    pub status: StatusCode,
    pub retry_after: Option<Duration>,
    pub is_dead: bool,
    pub is_without_attempt: bool,
    pub reason: Option<String>,
    /// The end of the body and the target of a redirect, unless the job has succeeded.
    pub details: String,
    /// Otherwise the body ends with the connection, and so a server that dies seems to have finished.
    pub has_own_end: bool,
}

impl JobAnswer {
    /// Whether it has a header that no proxy sets.
    pub(super) fn is_from_handler(&self) -> bool {
        self.is_dead || self.is_without_attempt || self.reason.is_some()
    }
}

/// Reads the answer to its end, because a handler may send the status before it has done its work.
pub(super) async fn send(
    connection: Box<dyn Connection>,
    request: JobRequest,
    clock: &dyn Clock,
) -> hyper::Result<JobAnswer> {
    let (mut sender, transport) =
        hyper::client::conn::http1::handshake(TokioIo::new(ReadsOn(connection))).await?;
    let answer = async {
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let has_own_end = body.size_hint().exact().is_some() || head.headers.contains_key(TRANSFER_ENCODING);
        let mut kept = Vec::new();
        while let Some(frame) = body.frame().await {
            // A server that closes the connection without reading the payload resets it.
            if frame.is_err() && !has_own_end && !head.status.is_success() {
                break;
            }
            if let Some(data) = frame?.data_ref().filter(|_| !head.status.is_success()) {
                kept.extend_from_slice(data);
                kept.drain(..kept.len().saturating_sub(KEPT_BYTES));
            }
        }
        let mut details = String::from_utf8_lossy(&kept).into_owned();
        if let Some(target) = head.headers.get(LOCATION).filter(|_| head.status.is_redirection()) {
            details = format!("{details}\nredirected to {}", text_of(target)).trim_start().to_owned();
        }
        let now = UNIX_EPOCH + Duration::from_millis(clock.wall_unix_ms());
        let is_true =
            |name| head.headers.get(name).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"true"));
        Ok(JobAnswer {
            status: head.status,
            retry_after: head.headers.get(RETRY_AFTER).and_then(|value| delay_in(value.to_str().ok()?, now)),
            is_dead: is_true("majorityd-dead"),
            is_without_attempt: is_true("majorityd-without-attempt"),
            reason: head.headers.get("majorityd-reason").filter(|value| !value.is_empty()).map(text_of),
            details,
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

fn text_of(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}

/// Seconds or a date (RFC 9110, section 10.2.3).
fn delay_in(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// Hides failed writes from hyper, which would stop reading. A server may answer and close before it has the whole
/// body (RFC 9112, section 9.5). Without an answer, the read fails.
struct ReadsOn(Box<dyn Connection>);

impl AsyncRead for ReadsOn {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ReadsOn {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes).map(|written| match written {
            Err(error) if is_closed(&error) => Ok(bytes.len()),
            written => written,
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected};
    matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::runtime::system;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let texts = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:00:01 GMT", "-1", "soon"];
        let delays =
            texts.map(|text| delay_in(text, UNIX_EPOCH + Duration::from_secs(10)).map(|it| it.as_secs()));
        assert_eq!(delays, [Some(7), Some(50), Some(0), None, None]);
    }

    #[test]
    fn headers_are_read_as_utf_8() {
        for (bytes, text) in [("größe".as_bytes(), "größe"), (b"gr\xfcn", "gr\u{fffd}n")] {
            assert_eq!(text_of(&HeaderValue::from_bytes(bytes).unwrap()), text);
        }
    }

    #[tokio::test]
    async fn answer_is_read_after_a_failed_write() {
        let (reader, mut server) = tokio::io::duplex(100);
        let (writer, _) = tokio::io::duplex(100);
        let connection = Box::new(tokio::io::join(reader, writer));
        let clock = system::clock();
        let (answer, _) = futures::join!(send(connection, JobRequest::default(), &*clock), async {
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await
        });
        assert_eq!(answer.unwrap().status, StatusCode::NO_CONTENT);
    }
}
