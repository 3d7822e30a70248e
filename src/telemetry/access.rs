//! [`AccessMeter`]: TLS handshakes, refused calls, and the certificate and access files in use.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::counters::Counter;

/// Counts what happens before a call is let in.
#[derive(Debug, Default)]
pub struct AccessMeter {
    /// TLS handshakes with clients.
    pub handshakes: HandshakeCounters,
    /// Calls that authentication or permissions refused.
    pub refusals: RefusalCounters,
    /// The server certificate and its companions.
    pub certificate: FileMeter,
    /// The access rules.
    pub rules: FileMeter,
    /// The password for the servers.
    pub nodes_password: FileMeter,
    /// The certificates for the servers.
    pub nodes_tls: FileMeter,
    /// The CA of the collector of traces.
    pub tracing_ca: FileMeter,
    expiries_unix_s: Mutex<BTreeMap<Certificate, u64>>,
    revoked_until_unix_s: AtomicU64,
    login_fails: Mutex<BTreeMap<u8, bool>>,
}

/// A certificate that the daemon depends on. It is displayed as its setting, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certificate {
    /// The daemon's own, for its clients.
    Server,
    /// The CAs of its clients.
    ClientCa,
    /// The daemon's own, for the Redis servers.
    NodesClient,
    /// The CAs of the Redis servers.
    NodesCa,
    /// The CAs of the collector of traces.
    TracingCa,
    /// That of the Redis server with this index.
    Node(u8),
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Certificate::Server => f.write_str("grpc.tls.cert_file"),
            Certificate::ClientCa => f.write_str("grpc.tls.client_ca_file"),
            Certificate::NodesClient => f.write_str("nodes.tls.cert_file"),
            Certificate::NodesCa => f.write_str("nodes.tls.ca_file"),
            Certificate::TracingCa => f.write_str("tracing.ca_file"),
            Certificate::Node(index) => write!(f, "node {index}"),
        }
    }
}

/// Handshakes by outcome.
#[derive(Debug, Default)]
pub struct HandshakeCounters {
    /// Succeeded.
    pub done: Counter,
    /// Failed: the client rejected the certificate, presented an invalid one, or did not speak TLS
    /// properly.
    pub failed: Counter,
    /// Failed because the client spoke HTTP without TLS.
    pub plaintext: Counter,
    /// Did not complete in time.
    pub timed_out: Counter,
    /// Closed before completion, because too many newer connections were waiting.
    pub displaced: Counter,
}

/// Refused calls, and streams that were ended, by reason.
#[derive(Debug, Default)]
pub struct RefusalCounters {
    /// The call had no credential.
    pub no_credentials: Counter,
    /// The credential belongs to no identity.
    pub unknown_credentials: Counter,
    /// The certificate of the connection expired, was revoked, or lost its CA.
    pub certificate_lapsed: Counter,
    /// The identity has no permission for this call.
    pub access_denied: Counter,
}

/// Counts reloads of a group of files.
#[derive(Debug, Default)]
pub struct FileMeter {
    /// Changes that were loaded and are in use.
    pub reloaded: Counter,
    /// Changes that could not be used.
    pub failed: Counter,
    stale: AtomicU64,
}

impl FileMeter {
    /// Records whether the files have changed to something unusable, so that the earlier content is
    /// still in use.
    pub fn set_stale(&self, stale: bool) {
        self.stale.store(u64::from(stale), Ordering::Relaxed);
    }

    /// Whether the earlier content is in use because the files are unusable.
    pub fn stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed) != 0
    }
}

impl AccessMeter {
    /// Sets when the first revocation list must be replaced, in Unix seconds; `None` without a
    /// list.
    pub fn set_revoked_until(&self, unix_s: Option<u64>) {
        self.revoked_until_unix_s.store(unix_s.unwrap_or(0), Ordering::Relaxed);
    }

    /// When the first revocation list must be replaced; `None` without a list or if no list has a
    /// date.
    pub fn revoked_until(&self) -> Option<u64> {
        Some(self.revoked_until_unix_s.load(Ordering::Relaxed))
            .filter(|until| *until > 0 && *until < u64::MAX)
    }

    /// Sets when a certificate in use expires, in Unix seconds; `None` if that is unknown.
    pub fn set_expiry(&self, certificate: Certificate, unix_s: impl Into<Option<u64>>) {
        let mut expiries = self.expiries_unix_s.lock();
        match unix_s.into() {
            Some(unix_s) => expiries.insert(certificate, unix_s),
            None => expiries.remove(&certificate),
        };
    }

    /// When each certificate in use expires, in Unix seconds.
    pub fn expiries(&self) -> BTreeMap<Certificate, u64> {
        self.expiries_unix_s.lock().clone()
    }

    /// Records whether the latest trial connection to a node failed.
    pub fn set_login_fails(&self, node: u8, fails: bool) {
        self.login_fails.lock().insert(node, fails);
    }

    /// For each node that was tried, whether its latest trial connection failed.
    pub fn login_fails(&self) -> BTreeMap<u8, bool> {
        self.login_fails.lock().clone()
    }

    /// Forgets a node that was removed or replaced.
    pub fn forget_node(&self, node: u8) {
        self.login_fails.lock().remove(&node);
        self.set_expiry(Certificate::Node(node), None);
    }
}
