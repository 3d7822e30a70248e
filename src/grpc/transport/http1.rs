//! Serves a connection whose client speaks HTTP/1. tonic could do that, too, but without limits for the size
//! of headers and for the time that they take.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures::future::{self, Either};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::transport::server::Connected;
use tower::Service;

use super::connection::ClientConnection;
use super::lookahead::Lookahead;
use crate::runtime::Clock;
use crate::types::limits::HEADERS_BYTES_READ;

/// How long a connection may take to send the headers of its next request. Longer than clients and proxies keep
/// an idle connection (Go 90 s, nginx 60 s): if both closed it at once, a call would fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the daemon discards the rest of a request that it has refused.
const LINGER: Duration = Duration::from_secs(2);

/// Serves until the connection ends. After `stopped`, it ends with the call in flight.
pub async fn serve_http1<S, C>(
    connection: ClientConnection<S>,
    calls: C,
    clock: &dyn Clock,
    stopped: impl Future<Output = ()>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
    C: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
{
    let info = connection.connect_info();
    let mut stopped = pin!(stopped);
    let connection = Lookahead::new(connection);
    let watched = info.clone();
    let has_left = future::poll_fn(|context| {
        if watched.is_waiting.load(Ordering::Relaxed) { connection.poll_end(context) } else { Poll::Pending }
    });
    let calls = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(info.clone());
        calls.clone().call(request.map(Body::new))
    });
    let mut builder = http1::Builder::new();
    builder
        .half_close(true)
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_header_size(HEADERS_BYTES_READ as usize);
    let served = {
        let mut serving = pin!(builder.serve_connection(TokioIo::new(&connection), calls));
        // hyper is polled first, so a call that has just begun to wait is watched at once.
        match future::select(future::select(serving.as_mut(), has_left), stopped.as_mut()).await {
            Either::Left((Either::Left((served, _)), _)) => served,
            Either::Left((Either::Right(_), _)) => return,
            Either::Right(_) => {
                serving.as_mut().graceful_shutdown();
                return drop(serving.await);
            }
        }
    };
    if let Err(error) = served {
        tracing::debug!(error = &error as &dyn std::error::Error, "an HTTP/1 connection failed");
        return;
    }
    // If the daemon closed the connection while the client still sends, TCP would reset it, and the client
    // might never see why its request was refused.
    let mut rest = &connection;
    let mut sink = tokio::io::sink();
    let discard = pin!(tokio::io::copy(&mut rest, &mut sink));
    future::select(discard, future::select(clock.sleep_until(clock.now() + LINGER), stopped)).await;
}
