//! TLS: server and client certificates, and their rotation under load.

use std::path::PathBuf;
use std::sync::Arc;

use harness::certificates::{Authority, Signed};
use majorityd::config::ClientAuth;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use rustls::pki_types::pem::PemObject;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Error, Identity};

use super::metrics::{Scrape, scraped};
use super::stage::*;

/// A daemon with TLS, and the folder with its certificate.
pub struct Secured {
    pub cluster: Cluster,
    pub folder: TempDir,
}

impl Secured {
    pub fn new(shown: &Signed) -> Self {
        let mut cluster = Cluster::new();
        let folder = tempfile::tempdir().unwrap();
        let (certificate, key) = shown.write(folder.path(), "server");
        (cluster.settings.grpc.tls.cert_file, cluster.settings.grpc.tls.key_file) =
            (Some(certificate), Some(key));
        Self { cluster, folder }
    }

    /// Asks clients for a certificate of this authority.
    pub fn asking(mut self, clients: &Authority, auth: ClientAuth) -> Self {
        let file: PathBuf = self.folder.path().join("clients.crt");
        std::fs::write(&file, &clients.pem).unwrap();
        self.cluster.settings.grpc.tls.client_ca_file = Some(file);
        self.cluster.settings.grpc.tls.client_auth = auth;
        self
    }

    /// Replaces the files one after the other.
    pub fn replace(&self, shown: &Signed) {
        shown.write(self.folder.path(), "server");
    }
}

pub fn endpoint(served: &Served, trusted: &[&Authority], shown: Option<&Signed>) -> Endpoint {
    let pem: Vec<&str> = trusted.iter().map(|authority| authority.pem.as_str()).collect();
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem.concat()));
    if let Some(Signed { certificate, key }) = shown {
        tls = tls.identity(Identity::from_pem(certificate, key));
    }
    Endpoint::from_shared(format!("https://{}", served.address)).unwrap().tls_config(tls).unwrap()
}

pub async fn connect(served: &Served, trusted: &Authority, shown: Option<&Signed>) -> Result<Channel, Error> {
    within(endpoint(served, &[trusted], shown).connect()).await
}

/// Checks that a connection works and calls are answered. With TLS 1.3 a client learns only after
/// its own handshake that it was refused.
pub async fn gets_in(served: &Served, trusted: &Authority, shown: Option<&Signed>) -> Result<(), String> {
    let channel = connect(served, trusted, shown).await.map_err(|error| chain(&error))?;
    let mut client = LockServiceClient::new(channel);
    let asked = within(client.acquire(asking("x", "ann"))).await;
    asked.map(drop).map_err(|status| chain(&status))
}

fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

async fn handshakes(served: &Served, outcome: &str, count: f64) {
    let outcome = [("outcome", outcome)];
    scraped(served, |now| now.sum("majorityd_tls_handshakes_total", &outcome) == count).await;
}

#[tokio::test]
async fn client_needs_to_trust_the_server_certificate() {
    let ours = Authority::new("ours");
    let others = Authority::new("others");
    let secured = Secured::new(&ours.server());
    let served = secured.cluster.daemon().await;
    gets_in(&served, &ours, None).await.unwrap();
    handshakes(&served, "done", 1.0).await;
    let refused = gets_in(&served, &others, None).await.unwrap_err();
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    handshakes(&served, "failed", 1.0).await;
    // A client certificate that the daemon did not ask for is ignored.
    gets_in(&served, &ours, Some(&others.client(&["x.example"]))).await.unwrap();
    let expiry = Scrape::of(&served).await.sum("majorityd_tls_certificate_expiry_seconds", &[]);
    assert_eq!(expiry, 67_090_118_400.0, "the end of the year 4095");
}

#[tokio::test]
async fn plaintext_client_gets_an_explanation() {
    let ours = Authority::new("ours");
    let served = Secured::new(&ours.server()).cluster.daemon().await;
    let channel = Endpoint::from_shared(format!("http://{}", served.address)).unwrap().connect_lazy();
    let status = within(LockServiceClient::new(channel).acquire(asking("x", "a"))).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().contains("speaks TLS: use an https:// address"), "{status:?}");
    scraped(&served, |now| now.sum("majorityd_tls_handshakes_total", &[("outcome", "plaintext")]) >= 1.0)
        .await;
}

/// Without TLS, and within it.
#[tokio::test]
async fn http1_client_gets_an_explanation_over_tls() {
    let ours = Authority::new("ours");
    let served = Secured::new(&ours.server()).cluster.daemon().await;
    for request in ["GET / HTTP/1.1\r\n\r\n", "POST / HTTP/1.1\r\n\r\n"] {
        let mut plain = TcpStream::connect(served.address).await.unwrap();
        plain.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        within(plain.read_to_string(&mut answer)).await.unwrap();
        assert!(
            answer.starts_with("HTTP/1.1 400 ") && answer.contains("speaks TLS: use https://"),
            "{answer}"
        );
    }
    let mut roots = rustls::RootCertStore::empty();
    roots.add(rustls::pki_types::CertificateDer::from_pem_slice(ours.pem.as_bytes()).unwrap()).unwrap();
    let provider = majorityd_client::tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let plain = TcpStream::connect(served.address).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let connecting = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, plain);
    let mut inside = within(connecting).await.unwrap();
    let http1 = [("reason", "http1")];
    super::metrics::scraped(&served, |now| {
        now.sum("majorityd_grpc_connections_refused_total", &http1) == 2.0
    })
    .await;
    inside.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    within(inside.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 404 ") && answer.contains("has no method at"), "{answer}");
}

#[tokio::test]
async fn required_client_certificate_is_checked() {
    let ours = Authority::new("ours");
    let clients = Authority::new("clients");
    let others = Authority::new("others");
    let secured = Secured::new(&ours.server()).asking(&clients, ClientAuth::Required);
    let served = secured.cluster.daemon().await;
    let names = &["billing.example"];
    gets_in(&served, &ours, Some(&clients.client(names))).await.unwrap();
    gets_in(&served, &ours, None).await.unwrap_err();
    gets_in(&served, &ours, Some(&others.client(names))).await.unwrap_err();
    gets_in(&served, &ours, Some(&clients.expired_client(names))).await.unwrap_err();
    // A certificate of the right authority, but for another purpose.
    gets_in(&served, &ours, Some(&clients.server())).await.unwrap_err();
    handshakes(&served, "done", 1.0).await;
    scraped(&served, |now| now.sum("majorityd_tls_handshakes_total", &[("outcome", "failed")]) >= 4.0).await;
}

#[tokio::test]
async fn optional_client_certificate_must_be_valid() {
    let ours = Authority::new("ours");
    let clients = Authority::new("clients");
    let others = Authority::new("others");
    let secured = Secured::new(&ours.server()).asking(&clients, ClientAuth::Optional);
    let served = secured.cluster.daemon().await;
    gets_in(&served, &ours, None).await.unwrap();
    gets_in(&served, &ours, Some(&clients.client(&["a.example"]))).await.unwrap();
    gets_in(&served, &ours, Some(&others.client(&["a.example"]))).await.unwrap_err();
}

#[tokio::test]
async fn clients_refuse_an_expired_server_certificate() {
    let ours = Authority::new("ours");
    let served = Secured::new(&ours.expired_server()).cluster.daemon().await;
    let refused = gets_in(&served, &ours, None).await.unwrap_err();
    assert!(refused.contains("xpired"), "{refused}");
    let expiry = Scrape::of(&served).await.sum("majorityd_tls_certificate_expiry_seconds", &[]);
    assert_eq!(expiry, 1_609_372_800.0, "2020-12-31");
}

/// Hanging handshakes do not block others, and if there are too many, the oldest is closed.
#[tokio::test]
async fn hanging_handshakes_do_not_block_others() {
    let ours = Authority::new("ours");
    let mut secured = Secured::new(&ours.server());
    secured.cluster.grpc.handshakes_max = 4;
    let served = secured.cluster.daemon().await;
    let mut hanging = Vec::new();
    for _ in 0..12 {
        hanging.push(TcpStream::connect(served.address).await.unwrap());
    }
    handshakes(&served, "displaced", 8.0).await;
    gets_in(&served, &ours, None).await.unwrap();
    // The first connection is closed without an answer.
    let mut answer = Vec::new();
    assert_eq!(within(hanging[0].read_to_end(&mut answer)).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn handshake_times_out() {
    let ours = Authority::new("ours");
    let mut secured = Secured::new(&ours.server());
    secured.cluster.grpc.handshake_timeout = std::time::Duration::from_millis(50);
    let served = secured.cluster.daemon().await;
    let mut hanging = TcpStream::connect(served.address).await.unwrap();
    handshakes(&served, "timed_out", 1.0).await;
    let mut answer = Vec::new();
    assert_eq!(within(hanging.read_to_end(&mut answer)).await.unwrap_or(0), 0);
}

/// Many clients hold and extend locks while the certificate is replaced by one of another
/// authority. No call fails, no connection is closed, and new connections see the new certificate.
#[tokio::test]
async fn certificate_rotation_under_load_fails_no_call() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let secured = Secured::new(&old.server());
    let served = secured.cluster.daemon().await;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut callers = Vec::new();
    for number in 0..8 {
        let channel = within(endpoint(&served, &[&old], None).connect()).await.unwrap();
        let mut client = LockServiceClient::new(channel);
        let stopped = stopped.clone();
        callers.push(start(async move {
            let name = format!("lock {number}");
            let mut held = lease(&mut client, asking(&name, "holder")).await;
            let mut calls = 0;
            while !*stopped.borrow() {
                held = extend(&mut client, &held).await.expect("no call fails");
                calls += 1;
            }
            assert!(release(&mut client, &held).await, "the lock must be held all the time");
            calls
        }));
    }
    let channel = within(endpoint(&served, &[&old], None).connect()).await.unwrap();
    let mut stream = hold(&mut LockServiceClient::new(channel), holding("held", "stream")).await;
    super::stage::held(&mut stream).await;

    secured.replace(&new.server());
    let done = [("what", "certificate"), ("outcome", "done")];
    scraped(&served, |now| now.sum("majorityd_reloads_total", &done) == 1.0).await;
    gets_in(&served, &new, None).await.unwrap();
    gets_in(&served, &old, None).await.unwrap_err();

    stop.send_replace(true);
    for caller in callers {
        assert!(within(caller).await.unwrap() > 0);
    }
    // Nine earlier connections, and one since.
    handshakes(&served, "done", 10.0).await;
    let mut client = LockServiceClient::new(connect(&served, &new, None).await.unwrap());
    assert_eq!(get(&mut client, "held").await.holders.pop().unwrap().owner, "stream");
}

#[tokio::test]
async fn invalid_new_certificate_is_reported_and_not_used() {
    let ours = Authority::new("ours");
    let secured = Secured::new(&ours.server());
    let served = secured.cluster.daemon().await;
    let failed = [("what", "certificate"), ("outcome", "failed")];
    let stale = |now: &Scrape| now.sum("majorityd_reload_stale", &[("what", "certificate")]);
    let Signed { certificate, .. } = ours.server();
    let bad = [
        Signed { certificate, ..ours.server() },
        Signed { certificate: "nonsense".to_owned(), key: String::new() },
        ours.expired_server(),
    ];
    for (at, bad) in bad.iter().enumerate() {
        secured.replace(bad);
        let now =
            scraped(&served, |now| now.sum("majorityd_reloads_total", &failed) == at as f64 + 1.0).await;
        assert_eq!(stale(&now), 1.0);
        gets_in(&served, &ours, None).await.unwrap();
    }
    let other = Authority::new("other");
    secured.replace(&other.server());
    scraped(&served, |now| stale(now) == 0.0).await;
    gets_in(&served, &other, None).await.unwrap();
}

/// The authority of client certificates can be replaced like everything else.
#[tokio::test]
async fn client_ca_can_be_rotated() {
    let ours = Authority::new("ours");
    let before = Authority::new("before");
    let after = Authority::new("after");
    let secured = Secured::new(&ours.server()).asking(&before, ClientAuth::Required);
    let served = secured.cluster.daemon().await;
    let names = &["a.example"];
    std::fs::write(secured.folder.path().join("clients.crt"), &after.pem).unwrap();
    let done = [("what", "certificate"), ("outcome", "done")];
    scraped(&served, |now| now.sum("majorityd_reloads_total", &done) == 1.0).await;
    gets_in(&served, &ours, Some(&after.client(names))).await.unwrap();
    gets_in(&served, &ours, Some(&before.client(names))).await.unwrap_err();
}

#[tokio::test]
async fn tls_does_not_affect_plaintext_or_unix_sockets() {
    let ours = Authority::new("ours");
    let secured = Secured::new(&ours.server());
    let path = secured.folder.path().join("majorityd.sock");
    let served = secured.cluster.daemon_on(tokio::net::UnixListener::bind(&path).unwrap()).await;
    let endpoint = Endpoint::from_shared(format!("unix://{}", path.display())).unwrap();
    let mut client = LockServiceClient::new(within(endpoint.connect()).await.unwrap());
    lease(&mut client, asking("x", "a")).await;
    assert_eq!(gets_in(&served, &ours, None).await, Ok(()));
    // And no TLS where none is configured.
    let (_cluster, plain, _client) = alone().await;
    assert!(gets_in(&plain, &ours, None).await.is_err());
    let status = within(plain.client().await.get_lock(majorityd::proto::v1::GetLockRequest::default())).await;
    assert_eq!(status.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn p521_keys_and_sha512_signatures_work() {
    let ours = Authority::with_p521("ours");
    let secured = Secured::new(&ours.server()).asking(&ours, ClientAuth::Required);
    let served = secured.cluster.daemon().await;
    gets_in(&served, &ours, Some(&ours.client(&["ann.example"]))).await.unwrap();
}
