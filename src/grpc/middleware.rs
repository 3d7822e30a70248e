//! What happens to every call before and after its handler.
//!
//! [`Middleware`] is one tower layer around all services. A call in a session takes the same steps 1, 4, 5,
//! 6 and 8; see `session`. In this order, a call
//!
//! 1. is counted and traced until the last byte of its answer (`CallRecord`),
//! 2. is refused if a web page sent it ([`web_pages`]),
//! 3. is refused if its headers are too long,
//! 4. is authenticated ([`Gate`]),
//! 5. takes a place among the calls in flight ([`Budgets`]),
//! 6. gets its deadline ([`CallTime`]),
//! 7. gets limits for the time and the bytes of its request ([`RequestLimits`]),
//! 8. is handled; a panic ends this call only,
//! 9. gets limits for the bytes of its answer (`ResponseLimits`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tracing::Instrument;

use super::access::Gate;
use super::budget::{Budgets, ClientName};
use super::call::Origin;
use super::call_record::CallRecord;
use super::deadline::CallTime;
use super::method::Method;
use super::request_limits::RequestLimits;
use super::response_limits::ResponseLimits;
use super::transport::ConnectionInfo;
use super::{methods, request_limits, status, web_pages};
use crate::runtime::Clock;
use crate::telemetry::calls::CallMeter;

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
}

impl Middleware {
    /// Steps 3 to 6.
    fn admit(
        &self,
        method: Option<&Method>,
        connection: Arc<ConnectionInfo>,
        request: &mut Request<Body>,
        call: &mut CallRecord,
    ) -> Result<Origin, Status> {
        request_limits::check_headers(request.headers())?;
        let caller = self.gate.admit(request, method)?;
        if let Some(identity) = caller.identity() {
            call.set_identity(identity);
        }
        let client = match caller.authenticated_identity() {
            Some(identity) => {
                connection.permit.keep()?;
                self.budgets.of_client(ClientName::Identity(identity.to_owned()))
            }
            None => connection.address_budget.clone(),
        };
        let budgets = self.budgets.of_call(connection.budget.clone(), client);
        call.enter(&budgets, method)?;
        let time = CallTime::of(request.headers(), call.started);
        Ok(Origin { caller, time, budgets, connection })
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
        let middleware = &*self.middleware;
        let connection = request.extensions().get::<Arc<ConnectionInfo>>().cloned();
        let connection = connection.expect("the transport gives every call its connection");
        let (path, peer) = (request.uri().path(), connection.address);
        let method = methods::at(path);
        let mut call = CallRecord::start(path, request.headers(), peer, &middleware.clock, &middleware.calls);
        if let Some((refusal, answer)) = web_pages::refusal(request.headers()) {
            call.set_error(&refusal);
            return future::ready(Ok(answer)).boxed();
        }
        let origin = match middleware.admit(method, connection.clone(), &mut request, &mut call) {
            Ok(origin) => origin,
            Err(refusal) => {
                call.set_error(&refusal);
                return future::ready(Ok(refusal.into_http())).boxed();
            }
        };
        let budgets = origin.budgets.clone();
        request.extensions_mut().insert(origin);
        let client_streams = method.is_some_and(|method| method.client_streams);
        let request = middleware.requests.apply(request, client_streams, budgets.clone());
        let writes = method.is_some_and(Method::writes);
        let answer = self.inner.call(request).instrument(call.span.clone());
        async move {
            // The state of a call ends with it, and shared state is kept consistent by its owners.
            // So after a panic the daemon can continue.
            let response = match AssertUnwindSafe(answer).catch_unwind().await {
                Ok(answer) => status::with_reason(answer?),
                Err(_) => status::panicked().into_http(),
            };
            // An error without a body has its code in the headers.
            call.read_result(response.headers());
            let is_stream = call.method.streams;
            let limits = ResponseLimits { budgets, connection, writes, call };
            Ok(match is_stream {
                true => limits.apply_to_stream(response),
                false => limits.apply_to_answer(response),
            })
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
        let calls = Arc::new(CallMeter::of([], []));
        let clock = crate::runtime::system::runtime().clock;
        let middleware = Middleware {
            requests: RequestLimits::new(clock.clone(), Duration::from_secs(1)),
            gate: Gate::new(None, calls.clone()),
            budgets: Budgets::new(2),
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
            let mut request = Request::new(Body::empty());
            request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
            request.extensions_mut().insert(ConnectionInfo::testing(None));
            let response = tower::Service::call(&mut service, request).await.unwrap();
            let status = tonic::Status::from_header_map(response.headers()).unwrap();
            assert_eq!(status.code(), Code::Internal);
        }
        assert_eq!(calls.at("/").codes().last(), Some(("INTERNAL", 2)));
    }
}
