//! The gRPC API: serves locks, queues and keys to clients, with health, reflection and a graceful
//! shutdown.
//!
//! ```text
//! transport:  socket -> TLS -> HTTP/2 or 1       which connections may stay
//! middleware: authenticate, limit, time, count   every call, in one visible order
//! connect:    JSON over HTTP <-> gRPC            called by the middleware
//! routes:     path -> handler                    by the table in `methods`
//! lock, queue, kv, cluster, session              the handlers: checks, call and answer of each method
//! ```
//!
//! To add a method, write its handler and add it to the table in [`methods`]. [`fields`] has what validates
//! requests, [`reason`] all errors. Nothing here decides anything about locks, queues or keys.

pub mod access;
pub mod backup;
pub mod budget;
mod call;
mod call_record;
mod cluster;
mod connect;
pub mod deadline;
mod descriptions;
pub mod fields;
mod handler;
mod health;
mod heartbeats;
mod kv;
mod lists;
mod lock;
pub mod method;
pub mod methods;
pub mod middleware;
mod prefix;
mod queue;
mod recovery;
pub mod request_limits;
mod response_limits;
mod routes;
mod session;
pub mod status;
pub mod transport;
mod unary;
mod unpack;
pub mod violation;
pub mod web_pages;

pub use crate::client::reason;

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, TryFutureExt, future};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::transport::server::{Connected, TcpIncoming};
use tower::Layer;

pub use methods::calls;

use crate::config::Secret;
use crate::consensus::{Observer, Readiness, Serving};
use crate::kv::Keys;
use crate::lock::Locks;
use crate::queue::Queues;
use crate::runtime::Runtime;
use crate::security::access::Rules;
use crate::security::tls;
use crate::telemetry::calls::CallMeter;
use crate::types::limits;
use crate::types::memory::MemoryBudget;
use crate::workflow::Workflows;
use access::Gate;
use budget::{Budgets, SharedLimits};
use call::{Api, stopped};
use fields::ValidationLimits;
use health::Health;
pub use health::{LIVENESS, READINESS};
use middleware::Middleware;
use request_limits::RequestLimits;
use routes::Routes;
use transport::{Acceptor, AcceptorSettings, ClientConnection, Handshakes, serve_http1};

/// HTTP/2 streams that a connection may have beyond [`Settings::calls_per_connection_max`]. A call
/// past that setting must reach the daemon, which then refuses it with a reason. And a release must
/// always reach it: if HTTP/2 held it back, it could wait for the very call that it would end.
const SPARE_STREAMS: u32 = 256;
/// h2 counts each waiting message as at least this many bytes.
const MESSAGE_BYTES_MIN: u32 = 256;
/// The default window of a connection in hyper, in bytes.
const CONNECTION_WINDOW_MIN: u32 = 1 << 20;
/// The largest window that HTTP/2 allows, in bytes.
const CONNECTION_WINDOW_MAX: u32 = (1 << 31) - 1;
/// The range of idle times that Linux accepts.
const TCP_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(32_767));

/// Limits and timeouts of the server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The limits that requests must keep to.
    pub limits: ValidationLimits,
    /// The deadline of calls whose clients set none, on top of the time that the call asks to wait.
    pub deadline_default: Duration,
    /// How long calls in flight may take to end during a shutdown.
    pub shutdown_grace: Duration,
    /// How often a quiet connection is pinged. Pings keep proxies from closing it and find dead
    /// clients.
    pub keepalive_interval: Duration,
    /// The connection is closed if the answer to a ping takes longer.
    pub keepalive_timeout: Duration,
    /// Largest request message, in bytes.
    pub message_bytes_max: usize,
    /// Most connections at a time, over all listeners. Further clients are sent to another daemon.
    pub connections_max: usize,
    /// How long a connection may take to send its first bytes.
    pub opening_timeout: Duration,
    /// If there are access rules: how long a connection may take to make a call with a valid
    /// credential.
    pub newcomer_timeout: Duration,
    /// How long a request may take to arrive, even if its client's deadline is later.
    pub arrival_timeout: Duration,
    /// How long a client may leave its answers unread.
    pub reading_timeout: Duration,
    /// Most calls in flight on one connection, including streams.
    pub calls_per_connection_max: usize,
    /// Most calls in flight in the daemon, including streams. Each needs about 10 KiB.
    pub calls_max: usize,
    /// Most calls that wait for locks.
    pub waiters_max: usize,
    /// Limits the bytes of requests, answers and watches.
    pub memory: MemoryBudget,
    /// Most TLS handshakes in progress. If there are more, the oldest is given up. Each needs some
    /// tens of KiB.
    pub handshakes_max: usize,
    /// How long a TLS handshake may take. The default allows for some round trips around the world
    /// with lost packets.
    pub handshake_timeout: Duration,
    /// The port for metrics and probes. The server names it to clients that ask for a page.
    pub operators: Option<SocketAddr>,
}

impl Settings {
    /// Most bytes of incomplete requests in the daemon, and likewise of unread answers.
    pub fn transfer_bytes_max(&self) -> usize {
        self.memory.transfers(self.message_bytes_max)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            limits: ValidationLimits::default(),
            deadline_default: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(10),
            keepalive_interval: Duration::from_secs(20),
            keepalive_timeout: Duration::from_secs(10),
            // A batch of 4 MiB, with its encoding.
            message_bytes_max: 5 << 20,
            connections_max: limits::CONNECTIONS_MAX,
            opening_timeout: limits::OPENING_TIMEOUT,
            newcomer_timeout: limits::NEWCOMER_TIMEOUT,
            arrival_timeout: limits::ARRIVAL_TIMEOUT,
            reading_timeout: limits::READING_TIMEOUT,
            // As many as one lock may have waiters in a daemon: all threads of one client may wait
            // for it.
            calls_per_connection_max: limits::WAITERS_PER_NAME_MAX,
            // All waiters, and as many calls that do not wait.
            calls_max: 2 * limits::WAITERS_MAX,
            waiters_max: limits::WAITERS_MAX,
            memory: MemoryBudget::MAX,
            handshakes_max: 1_024,
            handshake_timeout: Duration::from_secs(10),
            operators: None,
        }
    }
}

/// Everything that the server needs.
#[derive(Clone)]
pub struct Services {
    /// Does the work of `LockService`.
    pub locks: Locks,
    /// Does the work of `QueueService`.
    pub queues: Queues,
    /// Does the work of `ScheduleService`, and the effects of acks.
    pub workflows: Workflows,
    /// Does the work of `KvService`.
    pub keys: Keys,
    /// Knows the status for `ClusterService`.
    pub observer: Arc<Observer>,
    /// Clock and tasks.
    pub runtime: Runtime,
    /// Which calls can be served; the health service reports it.
    pub serving: watch::Receiver<Serving>,
    /// Whether load balancers should send clients here; the health service reports it.
    pub readiness: watch::Receiver<Readiness>,
    /// Counts the calls; see [`calls`].
    pub calls: Arc<CallMeter>,
    /// The TLS configuration for TCP, which may change; `None` for no encryption.
    pub tls: Option<watch::Receiver<Arc<tls::Server>>>,
    /// The access rules, which may change. `None` allows everything to every client.
    pub access: Option<watch::Receiver<Arc<Rules>>>,
    /// The password that the daemon sends to a new Redis server, which may change; `None` if it has none.
    pub redis_password: Option<watch::Receiver<Arc<Secret>>>,
    /// Limits and timeouts.
    pub settings: Settings,
}

/// Why the server ended, other than by a shutdown.
#[derive(Debug, thiserror::Error)]
pub enum GrpcServerError {
    /// The transport failed.
    #[error("the gRPC server failed")]
    Transport(#[from] tonic::transport::Error),
    /// The descriptors in this binary are malformed.
    #[error("server reflection can't be built")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// Serves on bound listeners until `shutdown` completes and calls in flight have ended, or the
/// grace has passed.
///
/// A shutdown has these steps: health reports NOT_SERVING; the listeners close and connections get
/// GOAWAY; waiters, watches and held streams end with the error SHUTTING_DOWN; other calls in
/// flight finish. Calls that take longer than [`Settings::shutdown_grace`] are cut off.
///
/// # Errors
/// [`GrpcServerError`] if the server ends for another reason.
pub async fn serve(
    services: Services,
    tcp: Option<TcpListener>,
    unix: Option<UnixListener>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), GrpcServerError> {
    let (stop, stopping) = watch::channel(false);
    let health = Health {
        serving: services.serving.clone(),
        readiness: services.readiness.clone(),
        stopping: stopping.clone(),
    };
    let api = services.api(stopping.clone());
    let routes = Routes::new(api, health.server(), services.settings.message_bytes_max)?;
    let budgets = Budgets::new(
        services.settings.calls_max,
        services.settings.transfer_bytes_max(),
        services.shared_limits(),
    );
    let server = ApiServer {
        routes,
        middleware: services.middleware(budgets.clone()),
        settings: services.settings.clone(),
        runtime: services.runtime.clone(),
        stopping,
    };

    let acceptor = services.acceptor(budgets);
    // HTTP/1 has no pings, so TCP has to find the clients whose machine is gone.
    let keepalive = Some(services.settings.keepalive_interval.clamp(TCP_KEEPALIVE.0, TCP_KEEPALIVE.1));
    let serve_tcp = async {
        let Some(tcp) = tcp else { return Ok(()) };
        let tcp = TcpIncoming::from(tcp).with_nodelay(Some(true)).with_keepalive(keepalive);
        match services.handshakes() {
            Some(handshakes) => server.serve(acceptor.encrypted(tcp, handshakes)).await,
            None => server.serve(acceptor.plaintext(tcp, |socket: &TcpStream| socket.peer_addr().ok())).await,
        }
    };
    let serve_unix = async {
        match unix {
            Some(unix) => server.serve(acceptor.plaintext(UnixListenerStream::new(unix), |_| None)).await,
            None => Ok(()),
        }
    };
    let served = future::try_join(serve_tcp, serve_unix).map_ok(|((), ())| ());

    let end = async {
        shutdown.await;
        stop.send_replace(true);
        services.locks.shut_down();
        services.queues.shut_down();
        services.keys.shut_down();
        let clock = &services.runtime.clock;
        clock.sleep_until(clock.now() + services.settings.shutdown_grace).await;
    };
    tokio::select! {
        served = served => served,
        () = end => {
            let grace = services.settings.shutdown_grace;
            tracing::warn!(?grace, "calls still in flight at the end of the shutdown are cut off");
            Ok(())
        }
    }
}

impl Services {
    fn api(&self, stopping: watch::Receiver<bool>) -> Arc<Api> {
        Arc::new(Api {
            locks: self.locks.clone(),
            queues: self.queues.clone(),
            workflows: self.workflows.clone(),
            keys: self.keys.clone(),
            observer: self.observer.clone(),
            redis_password: self.redis_password.clone(),
            clock: self.runtime.clock.clone(),
            limits: self.settings.limits.clone(),
            deadline_default: self.settings.deadline_default,
            stopping,
            calls: self.calls.clone(),
        })
    }

    fn shared_limits(&self) -> SharedLimits {
        SharedLimits {
            connections: transport::permits_beside_newcomers(self.settings.connections_max),
            waiters: self.settings.waiters_max,
            written_bytes: self.keys.writes_bytes().1,
            watched_bytes: self.settings.memory.watches(),
        }
    }

    fn middleware(&self, budgets: Budgets) -> Middleware {
        let clock = self.runtime.clock.clone();
        Middleware {
            gate: Gate::new(self.access.clone(), self.calls.clone()),
            budgets,
            requests: RequestLimits::new(clock.clone(), self.settings.arrival_timeout),
            message_bytes_max: self.settings.message_bytes_max,
            operators: self.settings.operators,
            calls: self.calls.clone(),
            clock,
        }
    }

    fn acceptor(&self, budgets: Budgets) -> Arc<Acceptor> {
        let settings = AcceptorSettings {
            connections_max: self.settings.connections_max,
            calls_max: self.settings.calls_per_connection_max,
            preface_timeout: self.settings.opening_timeout,
            reading_timeout: self.settings.reading_timeout,
            probation: self.access.as_ref().map(|_| self.settings.newcomer_timeout),
        };
        Acceptor::new(settings, budgets, self.access.clone(), self.runtime.clone(), self.calls.clone())
    }

    /// `None` if TCP is not encrypted.
    fn handshakes(&self) -> Option<Arc<Handshakes>> {
        let Settings { handshakes_max, handshake_timeout, operators, .. } = self.settings;
        let runtime = self.runtime.clone();
        let calls = self.calls.clone();
        let tls = self.tls.clone()?;
        Some(Handshakes::new(tls, handshakes_max, handshake_timeout, operators, runtime, calls))
    }
}

/// Serves the API on any kind of listener: HTTP/2 with tonic, and HTTP/1 beside it.
struct ApiServer {
    routes: Routes,
    middleware: Middleware,
    settings: Settings,
    runtime: Runtime,
    stopping: watch::Receiver<bool>,
}

impl ApiServer {
    /// Serves until the daemon stops and all connections are closed.
    async fn serve<IO>(
        &self,
        connections: impl Stream<Item = Result<ClientConnection<IO>, Infallible>>,
    ) -> Result<(), GrpcServerError>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let settings = &self.settings;
        let calls_max = u32::try_from(settings.calls_per_connection_max).unwrap_or(u32::MAX);
        let streams = calls_max.saturating_add(SPARE_STREAMS);
        // Each connection of HTTP/1 has a receiver.
        let (http1, _) = watch::channel(());
        let connections = connections.filter_map(|Ok(connection)| {
            future::ready(if connection.connect_info().is_http1 {
                self.spawn_http1(connection, http1.subscribe());
                None
            } else {
                Some(Ok::<_, Infallible>(connection))
            })
        });
        // Clients may ping as often as they like, with or without a call. hyper has no limit for
        // that, unlike grpc-go and grpc-core, which would send GOAWAY with "too_many_pings".
        Server::builder()
            .http2_keepalive_interval(Some(settings.keepalive_interval))
            .http2_keepalive_timeout(Some(settings.keepalive_timeout))
            .max_concurrent_streams(streams)
            // A client may cancel all its calls at once. With the default, the 21st would end the
            // connection with all other calls.
            .http2_max_pending_accept_reset_streams(Some(streams as usize))
            .initial_connection_window_size(connection_window(streams))
            .http2_max_header_list_size(Some(limits::HEADERS_BYTES_READ))
            .layer(self.middleware.clone())
            .serve_with_incoming_shutdown(self.routes.clone(), connections, stopped(self.stopping.clone()))
            .await?;
        http1.closed().await;
        Ok(())
    }

    /// Drops `open` when the connection has ended.
    fn spawn_http1<IO>(&self, connection: ClientConnection<IO>, open: watch::Receiver<()>)
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let calls = self.middleware.layer(self.routes.clone());
        let clock = self.runtime.clock.clone();
        let stopping = self.stopping.clone();
        let task = async move {
            serve_http1(connection, calls, &*clock, stopped(stopping)).await;
            drop(open);
        };
        self.runtime.spawner.spawn(task.boxed());
    }
}

/// h2 closes a connection ("too_many_data_frames") if the small messages that wait to be read fill
/// half of its window, each counted as [`MESSAGE_BYTES_MIN`]. And a client may send a request on
/// all of its streams at once.
fn connection_window(streams: u32) -> u32 {
    streams.saturating_mul(2 * MESSAGE_BYTES_MIN).clamp(CONNECTION_WINDOW_MIN, CONNECTION_WINDOW_MAX)
}
