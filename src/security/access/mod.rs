//! Authentication and permissions: identities, their credentials, and what they may do.
//!
//! Pure. [`Rules`] come from the text of `access.file`. [`Rules::identify`] finds the identity for
//! the credentials of a call, and [`Identity::may`] checks its permissions. `grpc::methods` lists the
//! permission that each API method needs. `grpc` extracts credentials and names from calls.
//!
//! Everything is denied unless it is granted. The file contains only SHA-256 hashes of tokens, no
//! secrets. A token is compared with all hashes in constant time, so response times reveal nothing.

pub mod bearer;
pub mod rules;

use std::fmt;
use std::sync::Arc;

use serde::Deserialize;

pub use rules::{BadRules, Rules};

use crate::security::tls::CertificateName;

/// A service of the API, as named in grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    /// Locks, by name.
    Locks,
    /// Queues, by name.
    Queues,
    /// Keys, by name.
    Keys,
    /// The whole cluster. It has no names.
    Cluster,
}

/// What an identity may do in a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Get, list, watch and count.
    Read,
    /// Acquire and release; put, reserve and ack; set and delete.
    Use,
    /// Release locks of other clients, and remove their items.
    Force,
    /// Change the settings of queues.
    Admin,
}

impl Right {
    /// Whether the calls that need it go into the audit log.
    pub fn is_audited(self) -> bool {
        matches!(self, Right::Force | Right::Admin)
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Service::Locks => "locks",
            Service::Queues => "queues",
            Service::Keys => "keys",
            Service::Cluster => "cluster",
        })
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Right::Read => "read",
            Right::Use => "use",
            Right::Force => "force",
            Right::Admin => "admin",
        })
    }
}

/// The permission that a method needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    /// The service.
    pub service: Service,
    /// The right in this service.
    pub right: Right,
}

/// The names that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessScope<'a> {
    /// One name.
    Name(&'a str),
    /// All names with this prefix.
    Prefix(&'a str),
}

/// The credentials of a call.
#[derive(Clone, Default)]
pub struct Credentials {
    /// SHA-256 of the bearer token, if there is one. The token itself is not stored.
    pub token: Option<[u8; 32]>,
    /// Names in the client certificate, which the TLS handshake has verified; empty without one.
    pub certificate: Arc<[CertificateName]>,
}

/// A known client or group of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Name for error messages and logs.
    pub name: String,
    /// True for clients without credentials.
    pub anonymous: bool,
    pub(crate) grants: Vec<AccessGrant>,
}

/// Allows rights in services, for names with one of the prefixes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccessGrant {
    pub(crate) services: Vec<Service>,
    pub(crate) prefixes: Vec<String>,
    pub(crate) rights: Vec<Right>,
}

impl AccessGrant {
    fn has(&self, need: Need) -> bool {
        self.services.contains(&need.service) && self.rights.contains(&need.right)
    }

    /// A requested prefix is covered if it starts with a granted prefix, because then all its names
    /// do too.
    fn covers(&self, scope: AccessScope<'_>) -> bool {
        let (AccessScope::Name(text) | AccessScope::Prefix(text)) = scope;
        self.prefixes.iter().any(|prefix| text.starts_with(prefix.as_str()))
    }
}

impl Identity {
    /// Checks that the identity has the permission for at least some names.
    ///
    /// # Errors
    /// [`Refusal::Denied`] if it does not.
    pub fn has(&self, need: Need) -> Result<(), Refusal> {
        if self.grants.iter().any(|grant| grant.has(need)) { Ok(()) } else { Err(self.denied(need, None)) }
    }

    /// Checks that a single grant allows the right and covers the whole scope.
    ///
    /// # Errors
    /// [`Refusal::Denied`] if it does not.
    pub fn may(&self, need: Need, scope: AccessScope<'_>) -> Result<(), Refusal> {
        if self.grants.iter().any(|grant| grant.has(need) && grant.covers(scope)) {
            Ok(())
        } else {
            Err(self.denied(need, Some(scope)))
        }
    }

    fn denied(&self, need: Need, scope: Option<AccessScope<'_>>) -> Refusal {
        let asked = scope.map(|scope| match scope {
            AccessScope::Name(name) => Asked { name: name.to_owned(), prefix: false },
            AccessScope::Prefix(name) => Asked { name: name.to_owned(), prefix: true },
        });
        Refusal::Denied { identity: self.name.clone(), need, asked }
    }
}

/// The name or prefix that was denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The name or prefix.
    pub name: String,
    /// Whether it is a prefix.
    pub prefix: bool,
}

/// Why a call was refused. Messages never contain a part of a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The call has no credentials, and the rules allow nothing without them.
    #[error(
        "authentication required: send a token as `authorization: Bearer TOKEN`, or use a client certificate"
    )]
    NoCredentials,
    /// The `authorization` header is malformed.
    #[error("the header `authorization` must be `Bearer`, a space and a token")]
    Malformed,
    /// No identity has this token.
    #[error("unknown token; it may have been replaced")]
    UnknownToken,
    /// No identity has a certificate with any of these names.
    #[error("no identity of this daemon matches the client certificate for {names}")]
    UnknownCertificate {
        /// The names in the certificate, separated by commas.
        names: String,
    },
    /// The certificate was valid when the client connected, but not any longer.
    #[error("the client certificate of this connection {why}: reconnect with a valid one")]
    CertificateLapsed {
        /// Completes the sentence "the certificate …".
        why: &'static str,
    },
    /// The identity is known but lacks the permission.
    #[error("{}", denied(.identity, *.need, .asked.as_ref()))]
    Denied {
        /// Name of the identity.
        identity: String,
        /// The missing permission.
        need: Need,
        /// The name or prefix; `None` if the identity lacks the permission for all names.
        asked: Option<Asked>,
    },
}

fn denied(identity: &str, need: Need, asked: Option<&Asked>) -> String {
    let Need { service, right } = need;
    match asked {
        None => format!("{identity} lacks the permission {right} for {service}"),
        Some(Asked { name, prefix }) => {
            let kind = if *prefix { "all names with the prefix " } else { "" };
            let name = name.escape_debug();
            format!("{identity} lacks the permission {right} for {service} on {kind}\"{name}\"")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(grants: Vec<AccessGrant>) -> Identity {
        Identity { name: "billing".to_owned(), anonymous: false, grants }
    }

    fn grant(services: &[Service], prefixes: &[&str], rights: &[Right]) -> AccessGrant {
        let prefixes = prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
        AccessGrant { services: services.to_vec(), prefixes, rights: rights.to_vec() }
    }

    const USE_LOCKS: Need = Need { service: Service::Locks, right: Right::Use };
    const READ_KEYS: Need = Need { service: Service::Keys, right: Right::Read };

    #[test]
    fn service_right_and_name_must_be_in_one_grant() {
        let billing = identity(vec![
            grant(&[Service::Locks], &["billing/", "shared"], &[Right::Use]),
            grant(&[Service::Keys, Service::Locks], &[""], &[Right::Read]),
        ]);
        for (need, scope, granted) in [
            (USE_LOCKS, AccessScope::Name("billing/1"), true),
            (USE_LOCKS, AccessScope::Name("billing/"), true),
            (USE_LOCKS, AccessScope::Name("billing"), false),
            (USE_LOCKS, AccessScope::Name("shared-not"), true),
            (USE_LOCKS, AccessScope::Name("orders"), false),
            (USE_LOCKS, AccessScope::Name("Billing/1"), false),
            (USE_LOCKS, AccessScope::Name(""), false),
            (READ_KEYS, AccessScope::Name("orders"), true),
            (READ_KEYS, AccessScope::Name(""), true),
            (READ_KEYS, AccessScope::Prefix(""), true),
            (USE_LOCKS, AccessScope::Prefix("billing/a"), true),
            (USE_LOCKS, AccessScope::Prefix("billing/"), true),
            (USE_LOCKS, AccessScope::Prefix("billing"), false),
            (USE_LOCKS, AccessScope::Prefix(""), false),
            (Need { service: Service::Keys, right: Right::Use }, AccessScope::Name("billing/1"), false),
            (Need { service: Service::Locks, right: Right::Force }, AccessScope::Name("billing/1"), false),
            (Need { service: Service::Queues, right: Right::Read }, AccessScope::Name("billing/1"), false),
        ] {
            assert_eq!(billing.may(need, scope).is_ok(), granted, "{need:?} {scope:?}");
        }
        assert!(billing.has(USE_LOCKS).is_ok() && billing.has(READ_KEYS).is_ok());
        assert!(billing.has(Need { service: Service::Cluster, right: Right::Read }).is_err());
    }

    #[test]
    fn refusal_names_identity_permission_and_name() {
        let billing = identity(vec![]);
        let text = |scope| billing.may(USE_LOCKS, scope).unwrap_err().to_string();
        let start = "billing lacks the permission use for locks on ";
        assert_eq!(text(AccessScope::Name("a\n\"b")), format!("{start}\"a\\n\\\"b\""));
        assert_eq!(text(AccessScope::Prefix("")), format!("{start}all names with the prefix \"\""));
        let text = billing.has(READ_KEYS).unwrap_err().to_string();
        assert_eq!(text, "billing lacks the permission read for keys");
    }
}
