//! A relay between `verify` and a daemon that changes calls and answers.

use std::any::Any;
use std::convert::Infallible;
use std::time::Instant;

use bytes::Bytes;
use harness::verify::Verify;
use harness::waiting::now;
use http_body_util::{BodyExt, Full};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use super::{daemon, runtime, serve, url_of};

/// Starts a daemon, and `verify` behind a relay. The daemon and the relay end with the second value.
pub fn verify_behind(
    lie: impl Fn(&mut Exchange) + Clone + Send + Sync + 'static,
    flags: &[&str],
) -> (Verify, Box<dyn Any>) {
    let daemon = daemon();
    let threads = runtime();
    let channel = threads.block_on(async { Endpoint::from_shared(url_of(&daemon)).unwrap().connect_lazy() });
    let relay = tower::service_fn(move |call| relay(call, channel.clone(), lie.clone()));
    let (address, relay) = serve(axum::Router::new().fallback_service(relay).into());
    (
        Verify::start(&[&["--endpoint", &address.to_string()], flags].concat()),
        Box::new((relay, threads, daemon)),
    )
}

/// A call on its way through the relay. A lie sees it twice: before and after the daemon has answered. If it sets
/// an answer the first time, the daemon never gets the call.
#[derive(Clone)]
pub struct Exchange {
    pub method: String,
    pub arrived: Instant,
    pub request: Bytes,
    pub answer: Option<Result<Bytes, Status>>,
}

impl Exchange {
    pub fn change_request<M: Message + Default>(&mut self, method: &str, change: impl FnOnce(&mut M)) {
        if self.method == method && self.answer.is_none() {
            changed(&mut self.request, change);
        }
    }

    pub fn change_answer<M: Message + Default>(&mut self, method: &str, change: impl FnOnce(&mut M)) {
        if let (true, Some(Ok(answer))) = (self.method == method, &mut self.answer) {
            changed(answer, change);
        }
    }

    pub fn swallow(&mut self, method: &str, answer: impl Message) {
        if self.method == method {
            self.answer = Some(Ok(answer.encode_to_vec().into()));
        }
    }

    pub fn names(&self, end_of_name: &str) -> bool {
        String::from_utf8_lossy(&self.request).contains(end_of_name)
    }
}

fn changed<M: Message + Default>(bytes: &mut Bytes, change: impl FnOnce(&mut M)) {
    let mut message = M::decode(bytes.clone()).unwrap();
    change(&mut message);
    *bytes = message.encode_to_vec().into();
}

fn framed(message: &[u8]) -> Full<Bytes> {
    Full::new(harness::raw_http2::message(message).into())
}

async fn relay(
    call: axum::extract::Request,
    daemon: Channel,
    lie: impl Fn(&mut Exchange),
) -> Result<http::Response<Body>, Infallible> {
    let (head, body) = call.into_parts();
    let Ok(request) = body.collect().await else { return Ok(Status::cancelled("").into_http()) };
    let method = head.uri.path().trim_start_matches("/majority.v1.").to_owned();
    let mut exchange =
        Exchange { method, arrived: now(), request: request.to_bytes().slice(5..), answer: None };
    lie(&mut exchange);
    if exchange.answer.is_none() {
        let answer =
            daemon.oneshot(http::Request::from_parts(head, Body::new(framed(&exchange.request)))).await;
        let Ok(answer) = answer else { return Ok(Status::unavailable("").into_http()) };
        exchange.answer = Some(match Status::from_header_map(answer.headers()) {
            Some(error) => Err(error),
            None => answer.into_body().collect().await.map(|body| body.to_bytes().slice(5..)),
        });
        lie(&mut exchange);
    }
    let answer = exchange.answer.unwrap().map(|message| {
        let (mut head, ()) = Status::ok("").into_http().into_parts();
        let trailers = head
            .headers
            .remove("grpc-status")
            .map(|ok| http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), ok)]));
        http::Response::from_parts(
            head,
            Body::new(framed(&message).with_trailers(async { trailers.map(Ok) })),
        )
    });
    Ok(answer.unwrap_or_else(Status::into_http))
}
