//! [`ClientConnection`]: the one wrapper around a socket, between the socket (or TLS) and HTTP.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::admission::Admission;
use super::authority::AuthorityEraser;
use super::connection_info::ConnectionInfo;
use super::pings::PingWriter;
use super::preface::{PREFACE, Protocol};
use super::slow_reader::SlowReaderCheck;
use crate::grpc::budget::Resource;
use crate::telemetry::calls::CallMeter;
use crate::types::limits::READ_IN_TURN_BYTES;

/// A connection whose client speaks HTTP.
///
/// While the server reads and writes, this closes the connection if its client reads no answers,
/// has no credential, or has one that is no longer valid. It also pings the client when a
/// lease depends on it, and lets other connections have their turn.
pub struct ClientConnection<S> {
    stream: S,
    info: Arc<ConnectionInfo>,
    admission: Admission,
    slow_reader: SlowReaderCheck,
    pings: PingWriter,
    /// The first bytes, which the server has not read. The acceptor has already taken them from the
    /// stream, so the server gets them from here.
    preface: Bytes,
    /// `None` for HTTP/1.
    authorities: Option<AuthorityEraser>,
    /// Completes when the connection is to be closed because its certificate or token is no longer valid.
    credential_ended: Option<BoxFuture<'static, ()>>,
    /// Bytes that were read since other connections had a turn.
    read_in_turn: usize,
    calls: Arc<CallMeter>,
}

impl<S> ClientConnection<S> {
    /// Wraps a stream whose first bytes have been read.
    pub(super) fn new(
        stream: S,
        protocol: Protocol,
        info: Arc<ConnectionInfo>,
        admission: Admission,
        slow_reader: SlowReaderCheck,
        credential_ended: Option<BoxFuture<'static, ()>>,
        calls: Arc<CallMeter>,
    ) -> Self {
        let pings = PingWriter::new(info.heartbeat.clone());
        let (preface, authorities) = match protocol {
            Protocol::Http1(read) => (read, None),
            Protocol::Http2 | Protocol::Unknown => {
                (Bytes::from_static(PREFACE), Some(AuthorityEraser::default()))
            }
        };
        Self {
            stream,
            info,
            admission,
            slow_reader,
            pings,
            preface,
            authorities,
            credential_ended,
            read_in_turn: 0,
            calls,
        }
    }

    /// Fails if the daemon has to close the connection. The server polls reads and writes, and
    /// while a write waits it may not read, so both come here.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let calls = self.info.budget.used(Resource::Calls);
        if let Poll::Ready(reason) = self.admission.poll_ended(calls, context) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }
        if self.credential_ended.as_mut().is_some_and(|ended| ended.as_mut().poll(context).is_ready()) {
            self.credential_ended = None;
            let reason = "the credential of the client is no longer valid";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }
        if self.slow_reader.poll_stopped(&self.info.unread, context).is_ready() {
            self.calls.connections.unread.inc();
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its answers"));
        }
        Ok(())
    }
}

impl<S> Connected for ClientConnection<S> {
    type ConnectInfo = Arc<ConnectionInfo>;

    fn connect_info(&self) -> Arc<ConnectionInfo> {
        self.info.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientConnection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.check(context)?;
        if !this.preface.is_empty() {
            buffer.put_slice(&this.preface.split_to(this.preface.len().min(buffer.remaining())));
            return Poll::Ready(Ok(()));
        }
        if this.read_in_turn >= READ_IN_TURN_BYTES {
            // Data that a client sends without a pause would otherwise be processed in one go.
            this.read_in_turn = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        this.pings.on_read(&mut this.stream, context)?;
        let before = buffer.filled().len();
        let polled = Pin::new(&mut this.stream).poll_read(context, buffer);
        let received = buffer.filled().len() - before;
        if received > 0 {
            this.info.heartbeat.notify();
        }
        if let Some(authorities) = &mut this.authorities {
            authorities.erase(&mut buffer.filled_mut()[before..]);
        }
        this.read_in_turn = if polled.is_ready() { this.read_in_turn + received } else { 0 };
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientConnection<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        ready!(this.pings.poll_before_write(&mut this.stream, context))?;
        let written = Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        this.slow_reader.wrote(&written);
        this.check(context)?;
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.pings.poll_before_flush(&mut this.stream, context))?;
        let flushed = Pin::new(&mut this.stream).poll_flush(context);
        // TLS has a buffer of its own, so a client that does not read may show only here.
        this.slow_reader.flushed(flushed.is_ready());
        this.check(context)?;
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.pings.poll_before_write(&mut this.stream, context))?;
        Pin::new(&mut this.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::admission::ConnectionPermits;
    use super::*;

    fn connection<S>(stream: S) -> ClientConnection<S> {
        let clock = crate::runtime::system::runtime().clock;
        let calls = Arc::new(CallMeter::of([], []));
        let admission =
            ConnectionPermits::new(1, None, clock.clone(), calls.clone()).admit().expect("a free permit");
        let slow_reader = SlowReaderCheck::new(clock, Duration::from_secs(30));
        ClientConnection::new(
            stream,
            Protocol::Http2,
            ConnectionInfo::testing(None),
            admission,
            slow_reader,
            None,
            calls,
        )
    }

    #[tokio::test]
    async fn endless_data_does_not_starve_other_connections() {
        let endless = tokio::io::join(tokio::io::repeat(7), tokio::io::sink());
        let mut endless = connection(endless);
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut bytes = vec![0; 1_000];
        let mut turn = || {
            let mut read = 0;
            loop {
                let mut buffer = ReadBuf::new(&mut bytes);
                match Pin::new(&mut endless).poll_read(&mut context, &mut buffer) {
                    Poll::Ready(result) => result.unwrap(),
                    Poll::Pending => return read,
                }
                read += buffer.filled().len();
            }
        };
        for _ in 0..3 {
            let read = turn();
            assert!((READ_IN_TURN_BYTES..READ_IN_TURN_BYTES + 1_000).contains(&read), "{read}");
        }
    }
}
