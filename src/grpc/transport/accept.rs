//! [`Acceptor`]: turns accepted sockets into connections for the server.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::{self, BoxFuture, Either};
use futures::{FutureExt, SinkExt, Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::server::TlsStream;

use super::admission::{Admission, ConnectionPermits};
use super::connection::ClientConnection;
use super::connection_info::ConnectionInfo;
use super::handshake::Handshakes;
use super::peer_certificate::{self, PeerCertificate};
use super::preface::{self, Protocol};
use super::refusal;
use super::slow_reader::{SlowReaderCheck, UnreadAnswers};
use crate::grpc::budget::{Budgets, ClientName, Resource};
use crate::grpc::status;
use crate::runtime::Runtime;
use crate::security::access::Rules;
use crate::telemetry::calls::CallMeter;

/// Most refused connections that get an answer at the same time. Further ones are closed without
/// one.
const REFUSALS_MAX: usize = 64;
/// How long such an answer may take.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a refused client may take to make its first call. Other clients wait this long before
/// they try the next address.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause after a failed accept. Without it the daemon would spin: mostly it has no file
/// descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Limits of connections.
#[derive(Clone, Copy, Debug)]
pub struct AcceptorSettings {
    /// Most connections at a time.
    pub connections_max: usize,
    /// Most calls in flight on each.
    pub calls_max: usize,
    /// How long a connection may take to show which protocol it speaks.
    pub preface_timeout: Duration,
    /// How long its client may leave answers unread.
    pub reading_timeout: Duration,
    /// How long it may take to make a call with a valid credential; `None` if none is needed.
    pub probation: Option<Duration>,
}

/// Accepts the connections of one daemon, over all its listeners.
pub struct Acceptor {
    settings: AcceptorSettings,
    permits: ConnectionPermits,
    refusals: Semaphore,
    /// Whether the last socket found no free permit. The log gets one line for each time that this
    /// begins.
    is_full: AtomicBool,
    budgets: Budgets,
    rules: Option<watch::Receiver<Arc<Rules>>>,
    runtime: Runtime,
    calls: Arc<CallMeter>,
}

impl Acceptor {
    /// An acceptor whose connections share these budgets.
    pub fn new(
        settings: AcceptorSettings,
        budgets: Budgets,
        rules: Option<watch::Receiver<Arc<Rules>>>,
        runtime: Runtime,
        calls: Arc<CallMeter>,
    ) -> Arc<Self> {
        let AcceptorSettings { connections_max, probation, .. } = settings;
        Arc::new(Self {
            settings,
            permits: ConnectionPermits::new(connections_max, probation, runtime.clock.clone(), calls.clone()),
            refusals: Semaphore::new(REFUSALS_MAX),
            is_full: AtomicBool::new(false),
            budgets,
            rules,
            runtime,
            calls,
        })
    }

    /// Connections without TLS.
    pub fn plaintext<S>(
        self: &Arc<Self>,
        sockets: impl Stream<Item = io::Result<S>> + Send + 'static,
        address: fn(&S) -> Option<SocketAddr>,
    ) -> impl Stream<Item = Result<ClientConnection<S>, Infallible>> + Send + 'static
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let acceptor = self.clone();
        self.open_each(sockets, move |socket: S| match acceptor.admit() {
            Some(admission) => {
                let address = address(&socket);
                acceptor.clone().open_plaintext(socket, address, admission).boxed()
            }
            None => acceptor.clone().refuse(socket).map(|()| None).boxed(),
        })
    }

    /// Connections with TLS.
    pub fn encrypted(
        self: &Arc<Self>,
        sockets: impl Stream<Item = io::Result<TcpStream>> + Send + 'static,
        handshakes: Arc<Handshakes>,
    ) -> impl Stream<Item = Result<ClientConnection<TlsStream<TcpStream>>, Infallible>> + Send + 'static {
        let acceptor = self.clone();
        self.open_each(sockets, move |socket| match acceptor.admit() {
            Some(admission) => acceptor.clone().open_encrypted(socket, handshakes.clone(), admission).boxed(),
            // The client expects TLS and would not understand an answer, so it gets none.
            None => future::ready(None).boxed(),
        })
    }

    /// Opens each socket in a task of its own, so that a slow client delays no other.
    fn open_each<S: Send + 'static, C: Send + 'static>(
        self: &Arc<Self>,
        sockets: impl Stream<Item = io::Result<S>> + Send + 'static,
        open: impl Fn(S) -> BoxFuture<'static, Option<C>> + Send + 'static,
    ) -> impl Stream<Item = Result<C, Infallible>> + Send + 'static {
        let (sender, opened) = mpsc::channel(0);
        let Runtime { clock, spawner, .. } = self.runtime.clone();
        let accepting = async move {
            let mut sockets = pin!(sockets);
            while let Some(accepted) = sockets.next().await {
                match accepted {
                    Ok(socket) => {
                        let opening = open(socket);
                        let mut sender = sender.clone();
                        let task = async move {
                            if let Some(connection) = opening.await {
                                // This fails if the server is stopping.
                                let _ = sender.send(connection).await;
                            }
                        };
                        spawner.spawn(task.boxed());
                    }
                    Err(error) => {
                        tracing::warn!(
                            error = &error as &dyn std::error::Error,
                            "could not accept a connection"
                        );
                        clock.sleep_until(clock.now() + ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        opened.map(Ok).take_until(accepting)
    }

    fn admit(&self) -> Option<Admission> {
        let admission = self.permits.admit();
        let was_full = self.is_full.swap(admission.is_none(), Ordering::Relaxed);
        if admission.is_none() {
            self.calls.connections.refused.inc();
            if !was_full {
                let max = self.settings.connections_max;
                tracing::warn!(max, "refusing connections: all are in use (grpc.max_connections)");
            }
        }
        admission
    }

    /// Sends the client to another daemon.
    ///
    /// Most gRPC libraries make calls only after the server's SETTINGS. If the connection ends before,
    /// they try the next address; if it ends later, they start again at the first one. Others, such as
    /// tonic, make a call at once, and need an error that says that it was not carried out.
    async fn refuse<S: AsyncRead + AsyncWrite + Unpin>(self: Arc<Self>, mut socket: S) {
        let Ok(_permit) = self.refusals.try_acquire() else { return };
        let mut timer = self.timer(FIRST_CALL_TIMEOUT);
        let full = || status::too_many_connections(self.settings.connections_max);
        let answer = match within(&mut timer, preface::read_until_call(&mut socket)).await {
            Some(Ok(Protocol::Http2)) => refusal::http2_refusal(full().message()),
            Some(Ok(Protocol::Http1(_))) => refusal::http1_refusal(&full()),
            Some(Ok(Protocol::Unknown) | Err(_)) | None => return,
        };
        within(&mut self.timer(REFUSAL_TIMEOUT), refusal::send(socket, &answer)).await;
    }

    async fn open_plaintext<S>(
        self: Arc<Self>,
        socket: S,
        address: Option<SocketAddr>,
        mut admission: Admission,
    ) -> Option<ClientConnection<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let opened = admission.unless_ended(self.read_preface(socket)).await??;
        Some(self.connection(opened, address, admission, None))
    }

    async fn open_encrypted(
        self: Arc<Self>,
        socket: TcpStream,
        handshakes: Arc<Handshakes>,
        mut admission: Admission,
    ) -> Option<ClientConnection<TlsStream<TcpStream>>> {
        let address = socket.peer_addr().ok();
        let opening = async {
            let stream = handshakes.perform(socket).await?;
            self.read_preface(*stream).await
        };
        let opened = admission.unless_ended(opening).await??;
        let chain = opened.0.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        let certificate =
            chain.map(|chain| peer_certificate::watch(chain, handshakes.server().clone(), &self.runtime));
        Some(self.connection(opened, address, admission, certificate))
    }

    /// Waits until the client has sent the HTTP/2 preface, or begun a request of HTTP/1. `None` if it
    /// does neither.
    ///
    /// hyper pings a connection only after the preface, so a connection that says nothing would
    /// stay open without end. Therefore the preface has a timeout of its own.
    async fn read_preface<S: AsyncRead + AsyncWrite + Unpin>(&self, mut stream: S) -> Option<(S, Protocol)> {
        let mut timer = self.timer(self.settings.preface_timeout);
        let Some(protocol) = within(&mut timer, preface::read_protocol(&mut stream)).await else {
            self.calls.connections.silent.inc();
            return None;
        };
        Some((stream, protocol.ok().filter(|protocol| *protocol != Protocol::Unknown)?))
    }

    fn connection<S>(
        &self,
        (stream, protocol): (S, Protocol),
        address: Option<SocketAddr>,
        admission: Admission,
        certificate: Option<(PeerCertificate, BoxFuture<'static, ()>)>,
    ) -> ClientConnection<S> {
        let (certificate, certificate_ended) = certificate.unzip();
        let client = ClientName::of_address(address.map(|address| address.ip()));
        let info = Arc::new(ConnectionInfo {
            address,
            certificate,
            is_http1: protocol != Protocol::Http2,
            is_waiting: false.into(),
            heartbeat: Arc::default(),
            budget: self.budgets.of_connection(self.settings.calls_max),
            address_budget: self.budgets.of_client(client),
            unread: UnreadAnswers::default(),
            permit: admission.permit().clone(),
        });
        let slow_reader = SlowReaderCheck::new(self.runtime.clock.clone(), self.settings.reading_timeout);
        let credential_ended = match (certificate_ended, self.revoked(&info)) {
            (Some(one), Some(other)) => Some(future::select(one, other).map(drop).boxed()),
            (one, other) => one.or(other),
        };
        ClientConnection::new(
            stream,
            protocol,
            info,
            admission,
            slow_reader,
            credential_ended,
            self.calls.clone(),
        )
    }

    /// Completes when the connection has to be closed because the rules have changed.
    fn revoked(&self, info: &ConnectionInfo) -> Option<BoxFuture<'static, ()>> {
        let rules = self.rules.clone()?;
        let permit = info.permit.clone();
        let budget = info.budget.clone();
        let clock = self.runtime.clock.clone();
        let calls = self.calls.clone();
        let revoked = async move {
            permit.revoked(rules, || budget.used(Resource::Calls) == 0, &*clock).await;
            calls.connections.no_credentials.inc();
        };
        Some(revoked.boxed())
    }

    fn timer(&self, timeout: Duration) -> BoxFuture<'static, ()> {
        self.runtime.clock.sleep_until(self.runtime.clock.now() + timeout)
    }
}

/// The result of some work; `None` if the timer completes first.
async fn within<T>(timer: &mut BoxFuture<'static, ()>, work: impl Future<Output = T>) -> Option<T> {
    match future::select(pin!(work), timer).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}
