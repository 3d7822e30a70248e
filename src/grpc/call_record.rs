//! [`CallRecord`]: counts, times and traces one call.

use std::net::SocketAddr;
use std::sync::Arc;

use http::HeaderMap;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::budget::{CallBudgets, Resource, Taken};
use super::method::{Entrance, Method};
use super::status;
use crate::runtime::{Clock, Moment};
use crate::telemetry::calls::{CODES, CallMeter, MethodMeter, ReasonMeter};
use crate::telemetry::identities::IdentityMeter;
use crate::telemetry::log;
use crate::telemetry::log::field;

/// A call from its arrival to the last byte of its answer. Dropping this ends the call.
pub(super) struct CallRecord {
    clock: Arc<dyn Clock>,
    pub(super) started: Moment,
    pub(super) span: tracing::Span,
    /// The code of the answer; `None` until there is one, and if the client goes away before.
    code: Option<Code>,
    /// The call's place among the calls in flight; `None` for a refused call.
    in_flight: Option<Taken>,
    pub(super) method: Arc<MethodMeter>,
    reasons: Arc<ReasonMeter>,
    identity: Option<Arc<IdentityMeter>>,
}

impl CallRecord {
    /// Counts the call, and starts its span. The span gets only the method, the peer and, once they are
    /// known, the identity and (in traces) the names in the request. The rest of a request may be secret.
    pub(super) fn start(
        path: &str,
        headers: &HeaderMap,
        peer: Option<SocketAddr>,
        clock: &Arc<dyn Clock>,
        calls: &CallMeter,
    ) -> Self {
        let method = calls.at(path).clone();
        let span = if log::is_traced() {
            trace_span(headers, &method, peer)
        } else {
            tracing::debug_span!(
                "call",
                method = path,
                peer = peer.map(tracing::field::display),
                identity = tracing::field::Empty,
            )
        };
        method.began();
        Self {
            started: clock.now(),
            clock: clock.clone(),
            span,
            code: None,
            in_flight: None,
            method,
            reasons: calls.reasons.clone(),
            identity: None,
        }
    }

    /// Takes a place among the calls in flight until the call ends.
    ///
    /// # Errors
    /// The answer to a call that is refused because there are too many.
    pub(super) fn enter(&mut self, budgets: &CallBudgets, method: Option<&Method>) -> Result<(), Status> {
        let resource = match method.map(|method| method.entrance) {
            Some(Entrance::Open | Entrance::Reflection) => Resource::OpenCalls,
            Some(Entrance::Needs(_) | Entrance::Session) | None => Resource::Calls,
        };
        let taken = if method.is_some_and(|method| method.unlimited) {
            Ok(budgets.take_anyway(resource, 1))
        } else {
            budgets.take(resource, 1)
        };
        self.in_flight = Some(taken.map_err(|exceeded| status::exceeded(&exceeded))?);
        Ok(())
    }

    /// Counts the call for this identity. Returns its counters.
    pub(super) fn set_identity(&mut self, identity: &str, calls: &CallMeter) -> &Arc<IdentityMeter> {
        self.span.record(field::IDENTITY, identity);
        self.identity.get_or_insert_with(|| {
            let meter = calls.identities.of(identity);
            meter.calls.inc();
            meter.in_flight.inc();
            meter
        })
    }

    /// The call has ended with this result.
    pub(super) fn set_result<T>(&mut self, result: &Result<T, Status>) {
        match result {
            Ok(_) => self.code = Some(Code::Ok),
            Err(error) => self.set_error(error),
        }
    }

    /// The call was answered with this error.
    pub(super) fn set_error(&mut self, error: &Status) {
        self.code = Some(error.code());
        if let Some(info) = error.get_details_error_info() {
            self.reasons.count(&info.reason);
        }
    }

    /// Takes the result from headers or trailers, if it is there.
    pub(super) fn read_result(&mut self, headers: &HeaderMap) {
        let Some(code) = headers.get("grpc-status") else { return };
        self.code = Some(Code::from_bytes(code.as_bytes()));
        if self.code != Some(Code::Ok)
            && let Some(error) = Status::from_header_map(headers)
        {
            self.set_error(&error);
        }
    }
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        let took = self.clock.now().since(self.started);
        self.method.ended(self.code.map(|code| code as usize), took);
        if let Some(identity) = &self.identity {
            identity.in_flight.dec();
            match self.code {
                Some(Code::PermissionDenied) => identity.denied.inc(),
                Some(Code::ResourceExhausted) => identity.limited.inc(),
                _ => {}
            }
        }
        let duration_ms = took.as_secs_f64() * 1000.0;
        match self.code {
            Some(code @ (Code::Internal | Code::DataLoss)) => {
                tracing::warn!(parent: &self.span, ?code, duration_ms, "a call failed for a reason that needs an operator");
            }
            Some(code) => tracing::debug!(parent: &self.span, ?code, duration_ms, "answered"),
            None => tracing::debug!(parent: &self.span, duration_ms, "the client went away"),
        }
        // A span that is not traced does not have these fields.
        if let Some(code) = self.code {
            self.span.record("rpc.response.status_code", CODES[code as usize]);
            self.span.record("code", CODES[code as usize]);
        }
        if self.code.is_some_and(is_fault) {
            self.span.record("otel.status_code", "ERROR");
        }
    }
}

/// The span with the fields of a trace, as part of the client's trace if it has one. Its name comes
/// from the list of methods, because the path is whatever the client sends.
///
/// The fields with dots are those of OpenTelemetry's conventions for gRPC. Queries that were written
/// before them use `rpc.system`, `method`, `peer` and `code`.
fn trace_span(headers: &HeaderMap, method: &MethodMeter, peer: Option<SocketAddr>) -> tracing::Span {
    let name = format!("{}/{}", method.service, method.method);
    let span = tracing::debug_span!(
        "call",
        otel.name = name,
        otel.kind = "server",
        otel.status_code = tracing::field::Empty,
        rpc.system.name = "grpc",
        rpc.method = name,
        rpc.response.status_code = tracing::field::Empty,
        client.address = peer.map(|peer| tracing::field::display(peer.ip())),
        client.port = peer.map(|peer| peer.port()),
        rpc.system = "grpc",
        method = name,
        peer = peer.map(tracing::field::display),
        identity = tracing::field::Empty,
        lock = tracing::field::Empty,
        queue = tracing::field::Empty,
        key = tracing::field::Empty,
        prefix = tracing::field::Empty,
        names = tracing::field::Empty,
        code = tracing::field::Empty,
    );
    log::follow(&span, |name| headers.get(name)?.to_str().ok());
    span
}

/// Whether OpenTelemetry counts the code as a fault of the server.
fn is_fault(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}
