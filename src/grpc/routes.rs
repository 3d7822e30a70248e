//! [`Routes`]: takes a call to the handler of its method, and the answer back to the transport.
//!
//! Calls with one answer are read and encoded by [`unary`], streams by tonic. The libraries for health checks
//! and reflection serve their own methods.

use std::sync::Arc;

use futures::FutureExt;
use futures::future;
use http::Request;
use prost::Message;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::call::{Api, Origin, StreamCall};
use super::handler::{Events, ExchangeRequest, StreamRequest, UnaryRequest};
use super::heartbeats;
use super::unary::{self, Answer};
use crate::proto::FILE_DESCRIPTOR_SET;
use crate::types::limits::STREAM_REQUEST_BYTES_MAX;

/// All methods by path. tonic clones this for each call.
#[derive(Clone)]
pub(super) struct Routes {
    api: Arc<Api>,
    /// Longest request of a unary call, in bytes.
    bytes_max: usize,
    /// Health and reflection.
    others: tonic::service::Routes,
}

impl Routes {
    /// # Errors
    /// The descriptors in this binary are malformed.
    pub(super) fn new(
        api: Arc<Api>,
        health: HealthServer<impl Health>,
        bytes_max: usize,
    ) -> Result<Self, tonic_reflection::server::Error> {
        // Older clients and many tools know only the reflection service v1alpha.
        let v1 = reflection().build_v1()?;
        let v1alpha = reflection().build_v1alpha()?;
        let max = STREAM_REQUEST_BYTES_MAX;
        let others = tonic::service::Routes::new(health.max_decoding_message_size(max))
            .add_service(v1.max_decoding_message_size(max))
            .add_service(v1alpha.max_decoding_message_size(max))
            .prepare();
        Ok(Self { api, bytes_max, others })
    }

    /// Answers a call with one request and one answer.
    pub(super) fn unary<M: UnaryRequest>(&self, call: Request<Body>) -> Answer {
        unary::answer::<M>(call, M::METHOD.bytes_max.unwrap_or(self.bytes_max), self.api.clone())
    }

    /// Answers a call with a stream. The stream ends when the caller loses its rights, or at the client's
    /// deadline.
    pub(super) fn stream<M: StreamRequest>(&self, call: Request<Body>) -> Answer {
        let api = self.api.clone();
        let start = move |request: tonic::Request<M>| -> Result<Events<M::Response>, Status> {
            let call = StreamCall { api: api.clone(), origin: Origin::of(request.extensions())? };
            let request = request.into_inner();
            call.origin.caller.permit(&request)?;
            let interval = heartbeats::interval(&api, "heartbeat_interval", request.heartbeat_interval())?;
            let events = heartbeats::add(&api, M::HANDLER(&call, request.clone())?, interval, M::heartbeat);
            Ok(call.until_deadline(call.origin.caller.until_revoked(request, events)))
        };
        let start = service_fn(move |request| future::ready(start(request).map(tonic::Response::new)));
        let mut grpc = codec(M::METHOD.bytes_max.unwrap_or(self.bytes_max));
        async move { Ok(grpc.server_streaming(start, call).await) }.boxed()
    }

    /// Answers a stream with a stream, which ends at the client's deadline.
    pub(super) fn exchange<M: ExchangeRequest>(&self, call: Request<Body>) -> Answer {
        let api = self.api.clone();
        let start =
            move |request: tonic::Request<Streaming<M::Received>>| -> Result<Events<M::Response>, Status> {
                let call = StreamCall { api: api.clone(), origin: Origin::of(request.extensions())? };
                Ok(call.until_deadline(M::HANDLER(call.clone(), request.into_inner())))
            };
        let start = service_fn(move |request| future::ready(start(request).map(tonic::Response::new)));
        let mut grpc = codec(M::METHOD.bytes_max.unwrap_or(self.bytes_max));
        async move { Ok(grpc.streaming(start, call).await) }.boxed()
    }

    /// Answers a call that is not for this API.
    pub(super) fn other(&self, call: Request<Body>) -> Answer {
        self.others.clone().call(call).boxed()
    }
}

/// Reads and writes messages of up to this size. tonic reserves memory for the announced length of a
/// message before it arrives.
fn codec<M, R>(bytes_max: usize) -> Grpc<ProstCodec<R, M>>
where
    M: Message + Default + 'static,
    R: Message + 'static,
{
    Grpc::new(ProstCodec::default()).max_decoding_message_size(bytes_max)
}

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}
