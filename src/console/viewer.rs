//! [`ConsoleAccess`]: applies the access rules to the pages.
//!
//! The pages show names, owners and payloads, which gRPC gives only to clients with the right to
//! read them. So the pages follow the same access rules. A browser signs in with an access token as
//! the password (HTTP Basic authentication); other programs can send `Bearer`, as for gRPC.
//!
//! Other machines get no page without a credential, unless `access.allow_anyone` is set.
//!
//! Browsers send the password with every request to this port, even if another web page causes it.
//! So a request that changes something must come from a page of this port.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HOST, ORIGIN};
use http::{HeaderMap, HeaderName};
use tokio::sync::watch;

use crate::security::access::{
    AccessScope, Credentials, Identity, Need, Refusal, Right, Rules, Service, bearer,
};

/// Says where a request comes from. Scripts can't set it.
pub(super) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Says what for: `navigate` if the reader has followed a link.
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// Applies the access rules to the pages.
pub struct ConsoleAccess {
    /// The access rules; `None` if every client may do everything.
    pub rules: Option<watch::Receiver<Arc<Rules>>>,
    /// Clients of the gRPC port need a certificate, which this port can't check.
    pub needs_certificate: bool,
    /// Other machines are treated like this one (`access.allow_anyone`).
    pub allows_anyone: bool,
    /// Whether the pages may change anything (`http.actions`).
    pub has_actions: bool,
    /// Whether actions need one. Only `majorityd dev` accepts settings in which they don't.
    pub needs_token: bool,
}

/// The client that requests a page.
#[derive(Clone)]
pub(super) enum Viewer {
    /// There are no access rules.
    Anyone,
    /// A known identity, possibly the anonymous one.
    Known(Arc<Identity>),
    /// No or wrong credentials.
    Unknown(Refusal),
    /// There are no access rules, but clients need a certificate.
    WithoutCertificate,
}

/// Why a viewer does not get something.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// A token would help.
    SignIn(String),
    /// A token would not help.
    Forbidden(String),
}

impl ConsoleAccess {
    pub(super) fn viewer(&self, headers: &HeaderMap) -> Viewer {
        let Some(rules) = &self.rules else {
            return if self.needs_certificate { Viewer::WithoutCertificate } else { Viewer::Anyone };
        };
        let identity = credentials(headers).and_then(|credentials| {
            let rules = rules.borrow();
            rules.identify(&credentials).cloned()
        });
        match identity {
            Ok(identity) => Viewer::Known(identity),
            Err(refusal) => Viewer::Unknown(refusal),
        }
    }

    /// Whether this peer may ask for pages at all. Without access rules, it has no way to show a credential: this
    /// port can't check the client certificates of the gRPC port.
    pub(super) fn admits(&self, peer: SocketAddr) -> bool {
        self.rules.is_some() || self.trusts(peer)
    }

    /// Checks whether the viewer may see the pages about the cluster. Any identity may. Another machine without
    /// a credential needs the permission that `GetStatus` needs.
    pub(super) fn may_see_cluster(&self, viewer: &Viewer, peer: SocketAddr) -> Result<(), Denial> {
        const READ_CLUSTER: Need = Need { service: Service::Cluster, right: Right::Read };
        match viewer {
            _ if self.trusts(peer) || viewer.name().is_some() => Ok(()),
            Viewer::Known(anonymous) if anonymous.has(READ_CLUSTER).is_ok() => Ok(()),
            _ => Err(Denial::SignIn(
                "Sign in with an access token to see this from another machine. The setting access.allow_anyone \
                 shows it to every client."
                    .to_owned(),
            )),
        }
    }

    fn trusts(&self, peer: SocketAddr) -> bool {
        self.allows_anyone || is_this_machine(peer.ip())
    }

    /// Whether a page should offer an action. The action itself is checked again.
    pub(super) fn offers(&self, viewer: &Viewer, need: Need, name: &str) -> bool {
        let is_admitted = viewer.name().is_some() || !self.needs_token && matches!(viewer, Viewer::Anyone);
        self.has_actions && is_admitted && viewer.may(need, AccessScope::Name(name)).is_ok()
    }

    /// How this viewer gets the buttons, if it has none.
    pub(super) fn way_to_buttons(&self, viewer: &Viewer) -> Option<&'static str> {
        match (self.has_actions, &self.rules, viewer.name()) {
            (false, None, _) => {
                Some("For buttons that change things, set access.file and http.actions = true, and sign in.")
            }
            (false, Some(_), _) => Some("For buttons that change things, set http.actions = true."),
            (true, Some(_), None) => Some("For buttons that change things, sign in."),
            (true, ..) => None,
        }
    }

    /// Checks whether the viewer may change something. Returns the name of its identity.
    pub(super) fn may_act(
        &self,
        headers: &HeaderMap,
        need: Need,
        name: &str,
    ) -> Result<Option<String>, Denial> {
        if !self.has_actions {
            let text = "Actions are off. Set http.actions = true to allow them.";
            return Err(Denial::Forbidden(text.to_owned()));
        }
        if !is_from_own_page(headers) {
            let text = "This request comes from another web page, so nothing was changed.";
            return Err(Denial::Forbidden(text.to_owned()));
        }
        let viewer = self.viewer(headers);
        match &viewer {
            Viewer::Known(identity) if !identity.anonymous => {
                viewer.may(need, AccessScope::Name(name))?;
                Ok(Some(identity.name.clone()))
            }
            Viewer::Anyone if !self.needs_token => Ok(None),
            Viewer::Known(_) | Viewer::Unknown(_) => {
                Err(Denial::SignIn("Sign in with an access token to change something.".to_owned()))
            }
            Viewer::Anyone | Viewer::WithoutCertificate => {
                Err(Denial::Forbidden("Actions need access rules. Set access.file.".to_owned()))
            }
        }
    }
}

impl Viewer {
    pub fn may(&self, need: Need, scope: AccessScope<'_>) -> Result<(), Denial> {
        match self {
            Viewer::Anyone => Ok(()),
            Viewer::Known(identity) => identity.may(need, scope).map_err(|refusal| {
                if identity.anonymous {
                    Denial::SignIn(format!("{refusal}. Sign in with an access token."))
                } else {
                    Denial::Forbidden(format!("{refusal}."))
                }
            }),
            Viewer::Unknown(Refusal::NoCredentials) => {
                Err(Denial::SignIn("Sign in with an access token to see this.".to_owned()))
            }
            Viewer::Unknown(refusal) => Err(Denial::SignIn(format!("Sign in again: {refusal}."))),
            Viewer::WithoutCertificate => Err(Denial::Forbidden(
                "Clients of this daemon need a certificate, which this port can't check. \
                 Set access.file to sign in with a token instead."
                    .to_owned(),
            )),
        }
    }

    /// Whether the viewer may read all names of a service.
    pub fn may_read(&self, service: Service) -> bool {
        self.may(Need { service, right: Right::Read }, AccessScope::Prefix("")).is_ok()
    }

    /// The name of the identity that has signed in.
    pub fn name(&self) -> Option<&str> {
        match self {
            Viewer::Known(identity) if !identity.anonymous => Some(&identity.name),
            Viewer::Known(_) | Viewer::Anyone | Viewer::Unknown(_) | Viewer::WithoutCertificate => None,
        }
    }
}

/// Not all of 127.0.0.0/8 counts: Istio forwards the connections of other machines from 127.0.0.6.
fn is_this_machine(peer: IpAddr) -> bool {
    match peer.to_canonical() {
        IpAddr::V4(peer) => peer == Ipv4Addr::LOCALHOST,
        IpAddr::V6(peer) => peer.is_loopback(),
    }
}

fn credentials(headers: &HeaderMap) -> Result<Credentials, Refusal> {
    let Some(header) = headers.get(AUTHORIZATION) else { return Ok(Credentials::default()) };
    let (scheme, value) =
        header.to_str().ok().and_then(|text| text.split_once(' ')).ok_or(Refusal::Malformed)?;
    let token = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => value.trim().to_owned(),
        "basic" => {
            let decoded = BASE64_STANDARD.decode(value.trim()).ok();
            let decoded =
                decoded.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(Refusal::Malformed)?;
            let (_, password) = decoded.split_once(':').ok_or(Refusal::Malformed)?;
            password.to_owned()
        }
        _ => return Err(Refusal::Malformed),
    };
    if token.is_empty() {
        return Err(Refusal::NoCredentials);
    }
    Ok(Credentials { token: Some(bearer::hash(&token)), certificate: Arc::default() })
}

/// Whether no other web page can have caused this request. Browsers say where a request comes from;
/// old ones only name the page's host, which a proxy may have changed. Other programs say nothing.
fn is_from_own_page(headers: &HeaderMap) -> bool {
    let text = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    match (text(&FETCH_SITE), text(&ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(origin)) => origin.split_once("://").map(|(_, host)| host) == text(&HOST),
        (None, None) => true,
    }
}

/// Whether another web page loads this address as an image, a script or the like. It could not read
/// the answer, but it could keep the nodes busy.
pub(super) fn is_embedded_elsewhere(headers: &HeaderMap) -> bool {
    let is = |name: &HeaderName, value: &str| headers.get(name).is_some_and(|found| found == value);
    is(&FETCH_SITE, "cross-site") && !is(&FETCH_MODE, "navigate")
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const RELEASE: Need = Need { service: Service::Locks, right: Right::Force };
    const READ: Need = Need { service: Service::Locks, right: Right::Read };

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
        pairs.collect()
    }

    fn basic(token: &str) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(format!("me:{token}")))
    }

    fn with_rules(anonymous: &str) -> ConsoleAccess {
        let hash: String = bearer::hash("hunter2hunter2").iter().map(|byte| format!("{byte:02x}")).collect();
        let text = format!(
            "{anonymous}\n[[identity]]\nname = \"ops\"\ntoken_sha256 = [\"{hash}\"]\n\
             [[identity.grants]]\nservices = [\"locks\"]\nprefixes = [\"a/\"]\nrights = [\"read\", \"force\"]\n"
        );
        let (_, rules) = watch::channel(Arc::new(Rules::parse(&text).unwrap()));
        ConsoleAccess { rules: Some(rules), ..without_rules() }
    }

    fn without_rules() -> ConsoleAccess {
        ConsoleAccess {
            rules: None,
            needs_certificate: false,
            allows_anyone: false,
            has_actions: true,
            needs_token: true,
        }
    }

    #[test]
    fn only_localhost_is_this_machine() {
        for peer in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert!(is_this_machine(peer.parse().unwrap()), "{peer}");
        }
        for peer in ["127.0.0.6", "192.0.2.1", "::ffff:192.0.2.1", "::6"] {
            assert!(!is_this_machine(peer.parse().unwrap()), "{peer}");
        }
    }

    #[test]
    fn pages_follow_the_access_rules() {
        let access = with_rules("");
        let may = |authorization: Option<&str>, scope| {
            let headers =
                authorization.map_or_else(HeaderMap::new, |value| headers(&[("authorization", value)]));
            access.viewer(&headers).may(READ, scope)
        };
        let token = basic("hunter2hunter2");
        assert_eq!(may(Some(&token), AccessScope::Name("a/1")), Ok(()));
        assert_eq!(may(Some("Bearer hunter2hunter2"), AccessScope::Prefix("a/")), Ok(()));
        assert!(matches!(may(Some(&token), AccessScope::Prefix("")), Err(Denial::Forbidden(_))));
        for wrong in [None, Some("Basic !"), Some("Digest x"), Some(basic("other").as_str())] {
            assert!(matches!(may(wrong, AccessScope::Name("a/1")), Err(Denial::SignIn(_))), "{wrong:?}");
        }
    }

    #[test]
    fn empty_password_is_no_token() {
        for authorization in [basic(""), "Bearer ".to_owned()] {
            assert!(credentials(&headers(&[("authorization", &authorization)])).is_err(), "{authorization}");
        }
    }

    #[test]
    fn without_rules_certificates_decide() {
        let open = without_rules();
        assert!(open.viewer(&HeaderMap::new()).may_read(Service::Locks));
        assert!(open.may_act(&HeaderMap::new(), RELEASE, "a").is_err(), "actions need a token");
        let dev = ConsoleAccess { needs_token: false, rules: None, ..open };
        assert_eq!(dev.may_act(&HeaderMap::new(), RELEASE, "a"), Ok(None));
        assert!(dev.may_act(&headers(&[("sec-fetch-site", "same-site")]), RELEASE, "a").is_err());
        let closed = ConsoleAccess { needs_certificate: true, ..open };
        assert!(!closed.viewer(&HeaderMap::new()).may_read(Service::Locks));
    }

    #[test]
    fn actions_need_a_token_and_an_own_page() {
        let access = with_rules(
            "[anonymous]\ngrants = [{ services = [\"locks\"], prefixes = [\"\"], rights = [\"force\"] }]",
        );
        let token = basic("hunter2hunter2");
        let may = |more: &[(&'static str, &str)], name| {
            let mut all = headers(&[("authorization", &token), ("host", "localhost:7481")]);
            all.extend(headers(more));
            access.may_act(&all, RELEASE, name).map(Option::unwrap)
        };
        assert_eq!(may(&[], "a/1"), Ok("ops".to_owned()));
        let own = [("origin", "http://localhost:7481"), ("sec-fetch-site", "same-origin")];
        assert_eq!(may(&own, "a/1"), Ok("ops".to_owned()));
        assert!(may(&own, "b").is_err(), "ops has no right to this lock");
        assert!(may(&[("origin", "http://evil.example")], "a/1").is_err());
        assert!(may(&[("origin", "null")], "a/1").is_err());
        assert!(may(&[("sec-fetch-site", "cross-site")], "a/1").is_err());
        let anonymous = access.may_act(&HeaderMap::new(), RELEASE, "a/1");
        assert!(
            matches!(anonymous, Err(Denial::SignIn(_))),
            "also if anonymous clients have the right over gRPC"
        );
        for (mode, is_embedded) in [("no-cors", true), ("navigate", false)] {
            let found = headers(&[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", mode)]);
            assert_eq!(is_embedded_elsewhere(&found), is_embedded, "{mode}");
        }
        let off = ConsoleAccess { has_actions: false, ..with_rules("") };
        assert!(off.may_act(&headers(&[("authorization", &token)]), RELEASE, "a/1").is_err());
    }
}
