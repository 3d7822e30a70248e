//! [`AuditEntry`]: the line in the log for a call that needs the permission `force` or `admin`.
//!
//! Of the request it has only the names. The rest may be secret.

use std::net::SocketAddr;

use tonic::Status;

use super::names::NamedResource;
use crate::client::reason::Reason;
use crate::grpc::method::Method;
use crate::grpc::status;
use crate::runtime::AUDIT;
use crate::security::access::AccessScope;

/// A call in flight. Dropping this writes the line.
pub(in crate::grpc) struct AuditEntry {
    method: &'static str,
    identity: Option<String>,
    peer: Option<SocketAddr>,
    /// The first name, and the last one if there are several.
    names: [Option<String>; 2],
    count: usize,
    outcome: &'static str,
}

impl AuditEntry {
    /// `None` if the call needs neither permission.
    pub(in crate::grpc) fn of(
        method: &Method,
        identity: Option<&str>,
        peer: Option<SocketAddr>,
        resources: &[NamedResource<'_>],
    ) -> Option<Self> {
        let mut needs = method.need().into_iter().chain(resources.iter().filter_map(|named| named.need));
        let name = |named: &NamedResource<'_>| {
            let (AccessScope::Name(name) | AccessScope::Prefix(name)) = named.scope;
            status::bounded(name)
        };
        let (first, last) = (resources.first().map(name), resources.last().map(name));
        let last = last.filter(|last| first.as_ref() != Some(last));
        needs.any(|need| need.right.is_audited()).then(|| Self {
            method: method.path.rsplit('/').next().unwrap_or_default(),
            identity: identity.map(str::to_owned),
            peer,
            names: [first, last],
            count: resources.len(),
            // A change goes on if its caller goes away.
            outcome: Reason::OutcomeUnknown.as_str(),
        })
    }

    /// The call has ended, with this error if there is one.
    pub(in crate::grpc) fn end(mut self, error: Option<&Status>) {
        self.outcome =
            error.map_or("OK", |error| status::reason_of(error).unwrap_or(Reason::InternalError).as_str());
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let [name, last_name] = self.names.each_ref().map(Option::as_deref);
        tracing::info!(
            target: AUDIT,
            parent: None,
            method = self.method,
            identity = self.identity.as_deref(),
            peer = self.peer.map_or("local".to_owned(), |peer| peer.to_string()),
            name,
            last_name,
            names = last_name.map(|_| self.count),
            outcome = self.outcome,
            "call"
        );
    }
}
