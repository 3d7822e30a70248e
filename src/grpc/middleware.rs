//! What happens to every call before and after its handler.
//!
//! [`Middleware`] is one tower layer around all services. A call in a session takes the same steps 1, 4, 5,
//! 6 and 8; see `session`. In this order, a call
//!
//! 1. is counted and traced until the last byte of its answer (`CallRecord`),
//! 2. is refused if a web page sent it ([`web_pages`]), or if it is neither gRPC nor Connect,
//! 3. is refused if its headers are too long,
//! 4. is authenticated ([`Gate`]),
//! 5. takes a place among the calls in flight ([`Budgets`]),
//! 6. gets its deadline ([`CallTime`]),
//! 7. gets limits for the time and the bytes of its request ([`RequestLimits`]), which is then
//!    unpacked if it is compressed or comes by Connect,
//! 8. is handled; a panic ends this call only,
//! 9. gets limits for the bytes of its answer (`ResponseLimits`), which is wrapped again for Connect.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use http::{Request, Response, StatusCode};
use tonic::Status;
use tonic::body::Body;
use tracing::Instrument;

use super::access::{ApiCaller, Gate};
use super::budget::{Budgets, CallBudgets, ClientName, Resource};
use super::call::Origin;
use super::call_record::CallRecord;
use super::connect::{self, Connect, Leftover, NoCall, Protocol};
use super::deadline::CallTime;
use super::method::Method;
use super::request_limits::{Framing, RequestLimits};
use super::response_limits::ResponseLimits;
use super::transport::ConnectionInfo;
use super::unpack::unpack;
use super::{methods, request_limits, status, web_pages};
use crate::client::{RECOVERY_HEADER, REPEAT_HEADER};
use crate::runtime::Clock;
use crate::telemetry::calls::CallMeter;
use crate::telemetry::identities::IdentityMeter;

/// The layer around all services.
#[derive(Clone)]
pub struct Middleware {
    /// Measures deadlines and durations.
    pub clock: Arc<dyn Clock>,
    /// Counts the calls.
    pub calls: Arc<CallMeter>,
    /// Authenticates the callers.
    pub gate: Gate,
    /// Limits calls and bytes in flight.
    pub budgets: Budgets,
    /// Limits requests that are still arriving.
    pub requests: RequestLimits,
    /// Largest request message, in bytes, unless its method has a limit of its own.
    pub message_bytes_max: usize,
    /// The port for metrics and probes, for clients that ask for a page.
    pub operators: Option<SocketAddr>,
}

impl Middleware {
    /// Step 2, except for calls of gRPC from a web page: they are refused in their own protocol.
    fn protocol(&self, request: &Request<Body>, method: Option<&Method>) -> Result<Protocol, NoCall> {
        let protocol = Protocol::of(request, method, self.operators);
        if !matches!(protocol, Ok(Protocol::Grpc)) {
            web_pages::check(request.headers()).map_err(|refusal| (StatusCode::FORBIDDEN, refusal))?;
        }
        protocol
    }

    /// Step 7.
    fn receive(
        &self,
        request: Request<Body>,
        method: Option<&Method>,
        protocol: &Protocol,
        origin: Origin,
    ) -> Result<Request<Body>, Status> {
        let method = method.ok_or_else(|| status::unknown_method(request.uri().path(), None))?;
        let framing = match protocol {
            Protocol::Connect(Connect { streams: false, .. }) => Framing::Whole,
            Protocol::Connect(_) | Protocol::Grpc if method.client_streams => Framing::Stream,
            Protocol::Connect(_) | Protocol::Grpc => Framing::One,
        };
        let request = self.requests.apply(request, framing, origin.budgets.clone());
        let bytes_max = method.bytes_max.unwrap_or(self.message_bytes_max);
        let mut request = unpack(request, protocol, bytes_max, &origin.budgets)?;
        request.extensions_mut().insert(origin);
        Ok(request)
    }

    /// Lets the connection stay if the caller has a credential, and its share allows that.
    fn keep(
        &self,
        connection: &ConnectionInfo,
        caller: &ApiCaller,
        budgets: &CallBudgets,
        meter: &Arc<IdentityMeter>,
    ) -> Result<(), Status> {
        let Some(credentials) = caller.credentials() else { return Ok(()) };
        let share = || budgets.take_share(Resource::Connections, 1, caller.has_neighbours());
        connection.permit.keep_for(credentials, meter, share).inspect_err(|_| {
            if connection.permit.is_first_refusal() {
                self.calls.connections.refused.inc();
            }
            if meter.may_warn(self.clock.now()) {
                let identity = caller.identity();
                let connections = meter.connections.get();
                tracing::warn!(identity, connections, "refusing further connections (grpc.max_connections)");
            }
        })
    }

    /// Steps 3 to 6.
    fn admit(
        &self,
        method: Option<&Method>,
        protocol: &Protocol,
        connection: Arc<ConnectionInfo>,
        request: &mut Request<Body>,
        call: &mut CallRecord,
    ) -> Result<Origin, Status> {
        web_pages::check(request.headers())?;
        request_limits::check_headers(request.headers())?;
        let caller = self.gate.admit(request, method)?;
        let client = match caller.authenticated_identity() {
            Some(identity) => self.budgets.of_client(ClientName::Identity(identity.to_owned())),
            None => connection.address_budget.clone(),
        };
        let budgets = self.budgets.of_call(connection.budget.clone(), client);
        if let Some(identity) = caller.identity() {
            let meter = call.set_identity(identity, &self.calls);
            let kept = self.keep(&connection, &caller, &budgets, meter);
            // A holder can extend its lease on a connection that may not stay.
            if !method.is_some_and(|method| method.unlimited) {
                kept?;
            }
        }
        call.enter(&budgets, method)?;
        let time = CallTime::of(request.headers(), call.started);
        let recovery = request.headers().get(RECOVERY_HEADER).and_then(|id| Some(id.to_str().ok()?.into()));
        Ok(Origin {
            caller,
            time,
            budgets,
            connection,
            recovery,
            is_repeat: request
                .headers()
                .get(REPEAT_HEADER)
                .is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"false")),
            is_grpc: matches!(protocol, Protocol::Grpc),
        })
    }
}

impl<S> tower::Layer<S> for Middleware {
    type Service = CallService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        CallService { inner, middleware: Arc::new(self.clone()) }
    }
}

/// A service inside the [`Middleware`]. tonic clones it for each call.
#[derive(Clone)]
pub struct CallService<S> {
    inner: S,
    middleware: Arc<Middleware>,
}

impl<S> tower::Service<Request<Body>> for CallService<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(leftover) = Leftover::of(&mut request) else { return self.answer(request) };
        let answer = self.answer(request);
        let clock = self.middleware.clock.clone();
        async move {
            let answer = answer.await;
            leftover.discard(&*clock).await;
            answer
        }
        .boxed()
    }
}

impl<S> CallService<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    fn answer(&mut self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, S::Error>> {
        let middleware = &*self.middleware;
        let connection = request.extensions().get::<Arc<ConnectionInfo>>().cloned();
        let connection = connection.expect("the transport gives every call its connection");
        let path = request.uri().path();
        let peer = connection.address;
        let method = methods::at(path);
        connection.is_waiting.store(false, Ordering::Relaxed);
        let mut call = CallRecord::start(path, request.headers(), peer, &middleware.clock, &middleware.calls);
        let protocol = match middleware.protocol(&request, method) {
            Ok(protocol) => protocol,
            Err((code, refusal)) => {
                call.set_error(&refusal);
                return future::ready(Ok(connect::answer::no_call(code, &refusal))).boxed();
            }
        };
        let received = middleware
            .admit(method, &protocol, connection.clone(), &mut request, &mut call)
            .and_then(|origin| {
                Ok((origin.budgets.clone(), middleware.receive(request, method, &protocol, origin)?))
            });
        let (budgets, request) = match received {
            Ok(received) => received,
            Err(refusal) => {
                call.set_error(&refusal);
                return future::ready(Ok(protocol.wrap(refusal.into_http()))).boxed();
            }
        };
        let writes = method.is_some_and(Method::writes);
        let is_stream = call.method.streams;
        // All other streams wait for events.
        let waits = is_stream && !request.uri().path().ends_with("/Export");
        connection.is_waiting.store(waits, Ordering::Relaxed);
        let answer = self.inner.call(request).instrument(call.span.clone());
        async move {
            // The state of a call ends with it, and shared state is kept consistent by its owners.
            // So after a panic the daemon can continue.
            let mut response = match AssertUnwindSafe(answer).catch_unwind().await {
                Ok(answer) => status::with_reason(answer?),
                Err(_) => status::panicked().into_http(),
            };
            if let Protocol::Connect(connect) = &protocol {
                // In a box, so that calls of gRPC need no memory for it.
                response = connect.translate(response).boxed().await;
            }
            // An error without a body has its code in the headers.
            call.read_result(response.headers());
            connection.is_waiting.store(waits, Ordering::Relaxed);
            let limits = ResponseLimits { budgets, connection, writes, call };
            Ok(protocol.wrap(if is_stream {
                limits.apply_to_stream(response)
            } else {
                limits.apply_to_answer(response)
            }))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn panicking_handler_answers_internal() {
        const PATH: &str = "/majority.v1.KvService/Get";
        let calls = Arc::new(CallMeter::of([], []));
        let clock = crate::runtime::system::runtime().clock;
        let middleware = Middleware {
            requests: RequestLimits::new(clock.clone(), Duration::from_secs(1)),
            gate: Gate::new(None, calls.clone()),
            budgets: Budgets::new(2, usize::MAX, Default::default()),
            message_bytes_max: 100,
            operators: None,
            calls: calls.clone(),
            clock,
        };
        let broken = tower::service_fn(|_: Request<Body>| async {
            if true {
                panic!("a broken invariant");
            }
            Ok::<_, std::convert::Infallible>(Response::new(Body::empty()))
        });
        let mut service = tower::Layer::layer(&middleware, broken);
        // Twice, because the first call must give its place back.
        for _ in 0..2 {
            let request = Request::post(PATH).version(http::Version::HTTP_2);
            let mut request = request.body(Body::empty()).unwrap();
            request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
            request.extensions_mut().insert(ConnectionInfo::testing(None));
            let response = tower::Service::call(&mut service, request).await.unwrap();
            let status = tonic::Status::from_header_map(response.headers()).unwrap();
            assert_eq!(status.code(), Code::Internal);
        }
        assert_eq!(calls.at(PATH).codes().last(), Some(("INTERNAL", 2)));
    }
}
