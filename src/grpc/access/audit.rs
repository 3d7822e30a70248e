//! [`AuditEntry`]: the line in the log for a call that needs the permission `force` or `admin`, cancels items, or has
//! an unknown credential.

use std::net::SocketAddr;

use tonic::Status;

use super::names::NamedResource;
use crate::client::reason::Reason;
use crate::grpc::method::Method;
use crate::grpc::status;
use crate::runtime::system;
use crate::security::access::AccessScope;
use crate::telemetry::audit::{AuditLine, LineLimit};

/// For cancels that need no `force`. Some programs cancel most of their items.
static CANCELS: LineLimit = LineLimit::new(600);
static STRANGERS: LineLimit = LineLimit::new(10);

/// A call in flight. Dropping this writes the line.
pub(in crate::grpc) struct AuditEntry(Box<AuditLine>);

impl AuditEntry {
    /// `None` if the call gets no line.
    pub(in crate::grpc) fn of(
        method: &Method,
        identity: Option<&str>,
        peer: Option<SocketAddr>,
        resources: &[NamedResource<'_>],
        what: Option<String>,
    ) -> Option<Self> {
        let mut needs = method.need().into_iter().chain(resources.iter().filter_map(|named| named.need));
        let skipped = if needs.any(|need| need.right.is_audited()) {
            0
        } else {
            method.may_force.then(|| CANCELS.admit(system::clock().now()))??
        };
        let mut names = resources.iter().map(|named| {
            let (AccessScope::Name(name) | AccessScope::Prefix(name)) = named.scope;
            name
        });
        let (first, last) = (names.next(), names.clone().next_back());
        let last = last.filter(|_| names.any(|name| Some(name) != first));
        Some(Self(Box::new(AuditLine {
            identity: identity.map(str::to_owned),
            name: first.map(status::bounded),
            last: last.map(|last| (status::bounded(last), resources.len())),
            what,
            ..line(method, peer, skipped)
        })))
    }

    /// For any call with a credential that the rules don't know.
    pub(super) fn of_stranger(method: &Method, peer: Option<SocketAddr>) -> Option<Self> {
        Some(Self(Box::new(line(method, peer, STRANGERS.admit(system::clock().now())?))))
    }

    /// The call has ended, and may say how many things it has changed.
    pub(in crate::grpc) fn end(mut self, result: Result<Option<u64>, &Status>) {
        (self.0.outcome, self.0.changed) = match result {
            Ok(changed) => ("OK", changed),
            Err(error) => (status::reason_of(error).unwrap_or(Reason::InternalError).as_str(), None),
        };
    }
}

fn line(method: &Method, peer: Option<SocketAddr>, skipped: u64) -> AuditLine {
    AuditLine {
        method: method.path.rsplit('/').next().unwrap_or_default(),
        peer: peer.map_or("local".to_owned(), |peer| peer.to_string()),
        skipped,
        // A change goes on if its caller goes away.
        outcome: Reason::OutcomeUnknown.as_str(),
        ..AuditLine::default()
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        self.0.write();
    }
}
