//! Authentication and rights of callers.
//!
//! [`Gate`] authenticates the [`ApiCaller`] of each call. Before a handler gets its request, the
//! `ApiCaller` checks that the rules grant everything that the request names.
//!
//! A short call is checked once, when it arrives. Streams and waiting calls are checked again
//! whenever the access rules change or the certificate of the connection becomes invalid, and end
//! if they are no longer allowed.

pub(super) mod audit;
pub mod load;
pub mod names;
pub(super) mod subjects;
mod trace_fields;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{self, BoxFuture, Either};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use http::{HeaderMap, header};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;

use self::audit::AuditEntry;
use self::names::{ApiRequest, NamedResource, USE_QUEUE};
use super::method::{Entrance, Method};
use super::status;
use super::transport::{ConnectionInfo, PeerCertificate};
use crate::proto::v1;
use crate::security::access::{AccessScope, Credentials, Identity, Need, Refusal, Rules, Service, bearer};
use crate::telemetry::calls::CallMeter;
use crate::telemetry::log;
use crate::types::ids::QueueName;

/// Authenticates calls. Without access rules, it admits all of them.
#[derive(Clone)]
pub struct Gate {
    rules: Option<watch::Receiver<Arc<Rules>>>,
    calls: Arc<CallMeter>,
}

/// The caller of one call.
#[derive(Clone)]
pub struct ApiCaller {
    /// `None` if the method or the daemon needs no credentials.
    authenticated: Option<Authenticated>,
    /// The certificate of the connection.
    certificate: Option<PeerCertificate>,
    /// The service of the method.
    service: Option<Service>,
    gate: Gate,
}

#[derive(Clone)]
struct Authenticated {
    credentials: Credentials,
    identity: Arc<Identity>,
    /// Whether the rules have other identities.
    has_neighbours: bool,
    /// `None` for a session, whose calls are checked one by one.
    need: Option<Need>,
}

impl fmt::Debug for ApiCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.authenticated {
            Some(authenticated) => write!(f, "ApiCaller({})", authenticated.identity.name),
            None => f.write_str("ApiCaller(unauthenticated)"),
        }
    }
}

impl Gate {
    /// A gate with these rules, which may change.
    pub fn new(rules: Option<watch::Receiver<Arc<Rules>>>, calls: Arc<CallMeter>) -> Self {
        Self { rules, calls }
    }

    /// Authenticates the caller and checks its right to call the method. What the request names is
    /// checked later, by [`ApiCaller::permit`]. Removes the token, so that nothing behind the gate can leak
    /// it.
    ///
    /// # Errors
    /// The answer to a call that is refused.
    pub(super) fn admit(
        &self,
        request: &mut http::Request<Body>,
        method: Option<&Method>,
    ) -> Result<ApiCaller, Status> {
        let caller = self.authenticate(request, method).map_err(|reason| {
            let refusal = self.refuse(&reason);
            let connection = request.extensions().get::<Arc<ConnectionInfo>>();
            let peer = connection.and_then(|connection| connection.address);
            let audit = method.and_then(|method| match &reason {
                NotAdmitted::Refused(Refusal::Denied { identity, .. }) => {
                    let meter = self.calls.identities.of(identity);
                    meter.calls.inc();
                    meter.denied.inc();
                    AuditEntry::of(method, Some(identity), peer, &[], None)
                }
                NotAdmitted::Refused(Refusal::NoCredentials) | NotAdmitted::NoSuchMethod => None,
                NotAdmitted::Refused(_) => AuditEntry::of_stranger(method, peer),
            });
            audit.into_iter().for_each(|audit| audit.end(Err(&refusal)));
            refusal
        });
        request.headers_mut().remove(header::AUTHORIZATION);
        caller
    }

    fn authenticate(
        &self,
        request: &http::Request<Body>,
        method: Option<&Method>,
    ) -> Result<ApiCaller, NotAdmitted> {
        let connection = request.extensions().get::<Arc<ConnectionInfo>>();
        let certificate = connection.and_then(|connection| connection.certificate.clone());
        // This applies to open methods, too: the client could not connect again with this
        // certificate.
        if let Some(refusal) = certificate.as_ref().and_then(PeerCertificate::refusal) {
            return Err(refusal.into());
        }
        let entrance = method.map(|method| method.entrance);
        let caller = |authenticated| {
            let service = method.and_then(Method::service);
            Ok(ApiCaller { authenticated, certificate: certificate.clone(), service, gate: self.clone() })
        };
        let Some(rules) = &self.rules else { return caller(None) };
        if entrance == Some(Entrance::Open) {
            return caller(None);
        }
        let rules = rules.borrow().clone();
        if entrance == Some(Entrance::Reflection) && rules.open_reflection {
            return caller(None);
        }
        let credentials = credentials(request.headers(), certificate.as_ref())?;
        let identity = rules.identify(&credentials)?.clone();
        let has_neighbours = rules.has_several();
        match entrance {
            Some(Entrance::Needs(need)) => {
                identity.has(need)?;
                caller(Some(Authenticated { credentials, identity, has_neighbours, need: Some(need) }))
            }
            Some(Entrance::Session) => {
                caller(Some(Authenticated { credentials, identity, has_neighbours, need: None }))
            }
            Some(Entrance::Reflection) if identity.anonymous => Err(Refusal::NoCredentials.into()),
            Some(Entrance::Reflection | Entrance::Open) => caller(None),
            None => Err(NotAdmitted::NoSuchMethod),
        }
    }

    /// Counts and logs a refusal.
    fn refuse(&self, reason: &NotAdmitted) -> Status {
        let NotAdmitted::Refused(refusal) = reason else {
            return Status::unimplemented("majorityd has no such method");
        };
        self.count(refusal);
        status::refused(refusal)
    }

    /// The same for a caller that was admitted before.
    fn revoke(&self, refusal: &Refusal) -> Status {
        self.count(refusal);
        status::revoked(refusal)
    }

    fn count(&self, refusal: &Refusal) {
        let refusals = &self.calls.access.refusals;
        match refusal {
            Refusal::NoCredentials => refusals.no_credentials.inc(),
            Refusal::Malformed | Refusal::UnknownToken | Refusal::UnknownCertificate { .. } => {
                refusals.unknown_credentials.inc();
            }
            Refusal::CertificateLapsed { .. } => refusals.certificate_lapsed.inc(),
            Refusal::Denied { .. } => refusals.access_denied.inc(),
        }
        tracing::debug!(reason = %refusal, "a call was refused");
    }
}

enum NotAdmitted {
    Refused(Refusal),
    NoSuchMethod,
}

impl From<Refusal> for NotAdmitted {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// The token in the headers of a call and the certificate of its connection.
fn credentials(headers: &HeaderMap, certificate: Option<&PeerCertificate>) -> Result<Credentials, Refusal> {
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    let token = match (given.next(), given.next()) {
        (None, _) => None,
        (Some(header), None) => {
            let header = header.to_str().map_err(|_| Refusal::Malformed)?;
            let (scheme, token) = header.split_once(' ').ok_or(Refusal::Malformed)?;
            let token = token.trim();
            if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() {
                return Err(Refusal::Malformed);
            }
            Some(bearer::hash(token))
        }
        // It is unclear which of two tokens would apply.
        (Some(_), Some(_)) => return Err(Refusal::Malformed),
    };
    let certificate = certificate.map(|certificate| certificate.names.clone()).unwrap_or_default();
    Ok(Credentials { token, certificate })
}

/// Checks the rights of an identity on everything that a request names.
fn check(identity: &Identity, need: Option<Need>, resources: &[NamedResource<'_>]) -> Result<(), Refusal> {
    let Some(need) = need else { return Err(Refusal::NoCredentials) };
    identity.has(need)?;
    resources.iter().try_for_each(|named| identity.may(named.need.unwrap_or(need), named.scope))
}

impl ApiCaller {
    /// The caller's identity in the access rules; `None` if it needed no credentials.
    pub fn identity(&self) -> Option<&str> {
        self.authenticated.as_ref().map(|authenticated| authenticated.identity.name.as_str())
    }

    /// The same, but `None` for the identity that the rules give to callers without credentials.
    pub fn authenticated_identity(&self) -> Option<&str> {
        let named = self.authenticated.as_ref().filter(|authenticated| !authenticated.identity.anonymous);
        named.map(|authenticated| authenticated.identity.name.as_str())
    }

    /// The credentials of the caller, if they are those of an identity.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.authenticated.as_ref().filter(|it| !it.identity.anonymous).map(|it| &it.credentials)
    }

    /// Whether the caller shares the daemon with other identities.
    pub fn has_neighbours(&self) -> bool {
        self.authenticated.as_ref().is_some_and(|it| it.has_neighbours)
    }

    /// Checks the caller's rights on everything that the request names, and adds the names to the
    /// trace of the call.
    ///
    /// # Errors
    /// The answer to a call that is refused.
    pub fn permit(&self, request: &impl ApiRequest) -> Result<(), Status> {
        if self.authenticated.is_none() && !log::is_traced() {
            return Ok(());
        }
        let resources = request.resources();
        trace_fields::record(self.service, &resources);
        let Some(Authenticated { identity, need, .. }) = &self.authenticated else { return Ok(()) };
        check(identity, *need, &resources).map_err(|refusal| self.gate.refuse(&refusal.into()))
    }

    /// Checks the caller's right to put items into a queue that its request does not name: that of a schedule.
    ///
    /// # Errors
    /// The answer to a call that is refused.
    pub fn permit_put(&self, queue: &QueueName) -> Result<(), Status> {
        let Some(Authenticated { identity, .. }) = &self.authenticated else { return Ok(()) };
        identity.may(USE_QUEUE, AccessScope::Name(queue.as_str())).map_err(|_| {
            // The name of the queue may be another team's secret.
            self.gate.refuse(
                &Refusal::Denied { identity: identity.name.clone(), need: USE_QUEUE, asked: None }.into(),
            )
        })
    }

    /// The caller of a call in this session, by the access rules of this moment.
    ///
    /// # Errors
    /// The answer to a call that is refused.
    pub fn for_method(&self, method: &Method) -> Result<Self, Status> {
        self.admit_again(method).map_err(|refusal| self.gate.revoke(&refusal))
    }

    fn admit_again(&self, method: &Method) -> Result<Self, Refusal> {
        if let Some(refusal) = self.certificate.as_ref().and_then(PeerCertificate::refusal) {
            return Err(refusal);
        }
        let Entrance::Needs(need) = method.entrance else { return Err(Refusal::NoCredentials) };
        let mut caller = Self { service: Some(need.service), ..self.clone() };
        if let (Some(authenticated), Some(rules)) = (&mut caller.authenticated, &self.gate.rules) {
            let rules = rules.borrow();
            authenticated.identity = rules.identify(&authenticated.credentials)?.clone();
            authenticated.has_neighbours = rules.has_several();
            authenticated.identity.has(need)?;
            authenticated.need = Some(need);
        }
        Ok(caller)
    }

    /// Whether the rights of this caller can end while a call is in flight.
    fn is_revocable(&self) -> bool {
        self.authenticated.is_some() || self.certificate.is_some()
    }

    /// Completes when the call would no longer be admitted. `None` if that can't happen.
    fn revoked<N: ApiRequest>(&self, request: N) -> Option<impl Future<Output = Status> + Send + use<N>> {
        if !self.is_revocable() {
            return None;
        }
        let Self { authenticated, certificate, gate, .. } = self.clone();
        Some(async move {
            let by_rules = async {
                match authenticated {
                    Some(authenticated) => authenticated.revoked(request, &gate).await,
                    None => future::pending().await,
                }
            };
            let by_certificate = async {
                match certificate {
                    Some(certificate) => certificate.ended().await,
                    None => future::pending().await,
                }
            };
            let (refusal, _) = future::select(pin!(by_rules), pin!(by_certificate)).await.factor_first();
            gate.revoke(&refusal)
        })
    }

    /// Completes when the rules no longer know the caller of this session.
    pub fn forgotten(&self) -> BoxFuture<'static, Status> {
        let Some(revoked) = self.revoked(v1::SessionRequest::default()) else {
            return future::pending().boxed();
        };
        revoked.boxed()
    }

    /// A copy of the request for [`ApiCaller::unless_revoked`]. `None` if the rights can't end, as
    /// for most callers: a waiting call then keeps no copy in memory.
    pub fn copy_if_revocable<N: Clone>(&self, request: &N) -> Option<N> {
        self.is_revocable().then(|| request.clone())
    }

    /// Ends a waiting call with an error if it would no longer be admitted. The call must be one
    /// that may be dropped at any moment: whatever it has taken by then is given back or expires.
    ///
    /// # Errors
    /// The refusal, or the error of the call itself.
    pub fn unless_revoked<'a, T: Send + 'a>(
        &self,
        request: Option<impl ApiRequest>,
        call: BoxFuture<'a, Result<T, Status>>,
    ) -> BoxFuture<'a, Result<T, Status>> {
        let Some(revoked) = request.and_then(|request| self.revoked(request)) else { return call };
        // The refusal is polled first, so a caller without rights does not get what arrives at the
        // same moment.
        let first = future::select(revoked.boxed(), call);
        first
            .map(|first| match first {
                Either::Left((status, _)) => Err(status),
                Either::Right((answer, _)) => answer,
            })
            .boxed()
    }

    /// Ends a stream with an error if it would no longer be admitted.
    pub fn until_revoked<T: Send + 'static>(
        &self,
        request: impl ApiRequest,
        events: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Status>> {
        let Some(revoked) = self.revoked(request) else { return events.boxed() };
        let state = Some((events.boxed(), revoked.boxed()));
        let next = move |state: Option<(BoxStream<'static, _>, BoxFuture<'static, Status>)>| async move {
            let (mut events, revoked) = state?;
            // The refusal is polled first, so an endless series of events can't delay it.
            match future::select(revoked, events.next()).await {
                Either::Left((status, _)) => Some((Err(status), None)),
                Either::Right((Some(event), revoked)) => Some((event, Some((events, revoked)))),
                Either::Right((None, _)) => None,
            }
        };
        stream::unfold(state, next).boxed()
    }
}

impl Authenticated {
    /// Completes when the rules no longer allow this.
    async fn revoked(self, request: impl ApiRequest, gate: &Gate) -> Refusal {
        let Some(mut rules) = gate.rules.clone() else { return future::pending().await };
        loop {
            let current = rules.borrow_and_update().clone();
            let identity = current.identify(&self.credentials);
            let checked = identity.and_then(|identity| match self.need {
                Some(_) => check(identity, self.need, &request.resources()),
                None => Ok(()),
            });
            if let Err(refusal) = checked {
                return refusal;
            }
            if rules.changed().await.is_err() {
                return future::pending().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::methods;
    use crate::security::tls::CertificateName;

    const RULES: &str = r#"
        [[identity]]
        name = "billing"
        token_sha256 = ["ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"]
        grants = [{ services = ["locks"], prefixes = ["b/"], rights = ["use"] }]
    "#;

    fn gate(rules: &str) -> (Gate, watch::Sender<Arc<Rules>>) {
        let (sender, rules) = watch::channel(Arc::new(Rules::parse(rules).unwrap()));
        (Gate::new(Some(rules), Arc::new(methods::calls())), sender)
    }

    fn call(path: &str, authorization: &[&str]) -> http::Request<Body> {
        let mut request = http::Request::new(Body::empty());
        *request.uri_mut() = path.parse().unwrap();
        for value in authorization {
            request.headers_mut().append(header::AUTHORIZATION, value.parse().unwrap());
        }
        request
    }

    fn admit(gate: &Gate, request: &mut http::Request<Body>) -> Result<ApiCaller, Status> {
        let method = methods::at(request.uri().path());
        gate.admit(request, method)
    }

    #[test]
    fn token_is_read_and_removed() {
        let (gate, _sender) = gate(RULES);
        let acquire = "/majority.v1.LockService/Acquire";
        for good in ["Bearer abc", "bearer abc", "BEARER  abc "] {
            let mut request = call(acquire, &[good]);
            let caller = admit(&gate, &mut request).unwrap();
            assert!(request.headers().is_empty());
            assert!(
                caller
                    .permit(&crate::proto::v1::ReleaseRequest { name: "b/1".into(), ..Default::default() })
                    .is_ok()
            );
        }
        for bad in [
            &["Bearer"][..],
            &["Bearer "],
            &["Basic abc"],
            &["abc"],
            &["Bearer abc", "Bearer abc"],
            &["Bearer abd"],
        ] {
            let mut request = call(acquire, bad);
            let status = admit(&gate, &mut request).unwrap_err();
            assert_eq!(status.code(), tonic::Code::Unauthenticated, "{bad:?}");
            assert!(request.headers().is_empty());
        }
        assert_eq!(gate.calls.access.refusals.unknown_credentials.get(), 6);
    }

    #[test]
    fn only_known_methods_are_admitted() {
        let (gate, _sender) = gate(RULES);
        let code = |path: &str, authorization: &[&str]| {
            admit(&gate, &mut call(path, authorization)).map(drop).map_err(|status| status.code())
        };
        use tonic::Code::{PermissionDenied, Unauthenticated, Unimplemented};
        let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        assert_eq!(code("/grpc.health.v1.Health/Check", &[]), Ok(()));
        assert_eq!(code("/grpc.health.v1.Health/Check", &["nonsense"]), Ok(()));
        assert_eq!(code(reflection, &[]), Err(Unauthenticated));
        assert_eq!(code(reflection, &["Bearer abc"]), Ok(()));
        assert_eq!(code("/majority.v1.LockService/GetLock", &["Bearer abc"]), Err(PermissionDenied));
        for unknown in ["/majority.v1.LockService/acquire", "/majority.v1.LockService/Acquire/", "/x"] {
            assert_eq!(code(unknown, &[]), Err(Unauthenticated));
            assert_eq!(code(unknown, &["Bearer abc"]), Err(Unimplemented));
        }
        let open = Gate::new(None, Arc::new(methods::calls()));
        assert!(admit(&open, &mut call("/x", &["nonsense"])).is_ok());
    }

    #[tokio::test]
    async fn stream_ends_when_its_rights_are_revoked() {
        let (gate, sender) = gate(RULES);
        let mut request = call("/majority.v1.LockService/Hold", &["Bearer abc"]);
        let caller = admit(&gate, &mut request).unwrap();
        let hold = crate::proto::v1::HoldRequest { name: "b/1".into(), ..Default::default() };
        let endless = || stream::repeat_with(|| Ok(1));
        let mut events = caller.until_revoked(hold.clone(), endless());
        assert_eq!(events.next().await.unwrap().unwrap(), 1);
        sender.send_replace(Arc::new(Rules::parse(&format!("open_reflection = true\n{RULES}")).unwrap()));
        assert_eq!(events.next().await.unwrap().unwrap(), 1);
        let narrower = RULES.replace("b/", "b/2");
        sender.send_replace(Arc::new(Rules::parse(&narrower).unwrap()));
        assert_eq!(events.next().await.unwrap().unwrap_err().code(), tonic::Code::PermissionDenied);
        assert!(events.next().await.is_none());

        // A change between the request and the start of its stream counts, too.
        let mut events = caller.until_revoked(hold, endless());
        assert_eq!(events.next().await.unwrap().unwrap_err().code(), tonic::Code::PermissionDenied);
    }

    #[test]
    fn token_takes_precedence_over_certificate() {
        let rules = RULES.replace("grants", "certificates = [\"b.example\"]\ngrants");
        let (gate, _sender) = gate(&rules);
        let with = |name: &str, authorization: &[&str]| {
            let mut request = call("/majority.v1.LockService/Acquire", authorization);
            let certificate = PeerCertificate::testing([CertificateName::parse(name)].into());
            request.extensions_mut().insert(ConnectionInfo::testing(Some(certificate)));
            admit(&gate, &mut request).is_ok()
        };
        assert!(with("b.example", &[]));
        assert!(!with("c.example", &[]));
        assert!(with("c.example", &["Bearer abc"]));
        assert!(!with("b.example", &["Bearer other"]));
    }
}
