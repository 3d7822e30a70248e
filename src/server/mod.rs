//! Builds a daemon from its settings, runs it, and shuts it down. May import every module except
//! `cli`.
//!
//! [`run`] shows the order: listeners, TLS and access files, the [`Daemon`] (nodes and services),
//! then gRPC, the operators' HTTP port and reports to systemd until shutdown. [`check`] inspects
//! the nodes without starting a daemon.

pub mod adoption;
mod allocator;
pub mod check;
mod connector;
mod daemon;
mod expiry;
pub mod findings;
mod forecast;
mod last_clients;
pub mod log_filter;
mod logins;
mod memory;
pub mod migration;
mod note_file;
pub mod open_files;
pub mod reload;
mod settings;
mod socket_file;
mod supervisor;

use std::convert::Infallible;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{FutureExt, future};
use tokio::net::{TcpListener, UnixListener};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

pub use daemon::{Daemon, embedded_servers};

use crate::config::{GrpcConfig, Settings};
use crate::consensus::maintenance;
use crate::console::metrics::{MetricSources, Metrics, PublishedLimits};
use crate::console::{self, Console, QueueSamples};
use crate::grpc;
use crate::runtime::system;
use crate::security::access::Rules;
use crate::telemetry::calls::CallMeter;
use crate::types::quorum::InvalidSize;
use crate::workflow::Workflows;
use connector::RedisConnector;
use note_file::NoteFile;
use settings::{grpc_settings, open_files_needed};
use socket_file::SocketFile;

/// How long a stopping daemon may take to leave wait queues and to end leases that no client got: the rest of
/// `grpc.shutdown_grace`, within these bounds. What it can't end in time expires on the nodes.
const CLEANUP_MIN: Duration = Duration::from_secs(1);
const CLEANUP_MAX: Duration = Duration::from_secs(5);

/// Which nodes a daemon uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodesKind {
    /// The Redis servers in the settings.
    Redis,
    /// This many nodes inside the process. Their data ends with it.
    Embedded(usize),
}

/// How a daemon stops. Either way, its calls end gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It may [stay](maintenance::linger) to measure overdue leases.
    Lingering,
    /// A person waits for it.
    Promptly,
}

/// Why a daemon could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The number of nodes is invalid.
    #[error(transparent)]
    Size(#[from] InvalidSize),
    /// The gRPC port can't be opened.
    #[error("can't listen on {address} (setting grpc.listen)")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// The HTTP port can't be opened.
    #[error("can't listen on {address} (setting http.listen; \"off\" disables this port)")]
    ListenHttp {
        /// The configured address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// The Unix socket can't be opened.
    #[error("can't listen on {} (setting grpc.unix_socket)", path.display())]
    ListenUnix {
        /// The configured path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// The TLS files or the access rules are unusable.
    #[error(transparent)]
    Files(#[from] reload::BadFiles),
    /// The gRPC server failed.
    #[error(transparent)]
    Grpc(#[from] grpc::GrpcServerError),
}

/// Runs a daemon until `shutdown` completes, then stops it gracefully. Calls `listening` once the ports
/// are open, with the settings that are in effect: their ports are never 0.
///
/// # Errors
/// [`ServeError`] if the daemon can't start or its gRPC server fails.
pub async fn run(
    mut settings: Settings,
    nodes: NodesKind,
    listening: impl FnOnce(&Settings),
    shutdown: impl Future<Output = Stop> + Send + 'static,
) -> Result<(), ServeError> {
    let runtime = system::runtime();
    raise_open_files(&settings);
    allocator::return_freed_memory(memory::budget(&settings), &runtime);

    let tcp = listen_tcp(settings.grpc.listen).await?;
    // Dropping `_socket_file` removes the file when the daemon ends.
    let (unix, _socket_file) = listen_unix(&settings.grpc).await?.unzip();
    let http = listen_http(settings.http.listen).await?;
    settings.grpc.listen = tcp.as_ref().and_then(|listener| listener.local_addr().ok());
    settings.http.listen = http.as_ref().and_then(|listener| listener.local_addr().ok());

    let calls = Arc::new(grpc::calls());
    let live_files = reload::start(&settings, &runtime, &calls).await?;
    let is_on_redis = matches!(nodes, NodesKind::Redis);
    let daemon = match nodes {
        NodesKind::Redis => {
            let note = NoteFile::of(&settings, |name| std::env::var_os(name));
            Daemon::on_redis_noting(&settings, &runtime, note, &live_files.nodes)?
        }
        NodesKind::Embedded(count) => {
            Daemon::on_embedded(&settings, &runtime, &embedded_servers(count, &runtime))?
        }
    };

    if let Some(rules) = live_files.access.clone() {
        runtime.spawner.spawn(follow_rules(rules, daemon.workflows.clone(), calls.clone()).boxed());
    }
    let (stop, stopping) = watch::channel(false);
    let reports = supervisor::report(
        daemon.observer.clone(),
        runtime.clone(),
        daemon.serving.clone(),
        stopping.clone(),
    );
    let console = Arc::new(console(&daemon, &settings, calls.clone(), live_files.access.clone(), stopping));
    let grace = settings.grpc.wait_for_clients.then_some(settings.grpc.shutdown_grace);
    let locks = daemon.locks.clone();
    let queues = daemon.queues.clone();
    let meter = calls.clone();
    let mut second_signal = None;
    let mut linger_max = Duration::ZERO;
    let mut grace_ends = runtime.clock.now();
    let shutdown = async {
        if shutdown.await == Stop::Lingering {
            linger_max = settings.healing.linger_max;
        }
        grace_ends = runtime.clock.now() + settings.grpc.shutdown_grace;
        // It may come while the last calls end.
        second_signal = next_signal().ok();
        supervisor::report_stopping();
        stop.send_replace(true);
        if let Some(grace) = grace {
            last_clients::wait(&locks, &queues, &meter, &runtime, grace).await;
        }
    };

    listening(&settings);
    let tls = live_files.tls.is_some();
    let rules = live_files.access.is_some();
    let nodes = daemon.cluster.size().nodes();
    let listen = settings.grpc.listen.map_or("off".to_owned(), |listen| listen.to_string());
    tracing::info!(%listen, tls, rules, cluster = settings.cluster.name, nodes, "serving gRPC");
    if let Some(listen) = settings.http.listen {
        tracing::info!(%listen, "serving operators over HTTP");
    }
    if is_on_redis {
        runtime.spawner.spawn(forecast::log(daemon.cluster.clone(), forecast::own_ttls(&settings)).boxed());
    }
    let observer = daemon.observer.clone();
    let connector = RedisConnector::new(&settings, Arc::new(|_, _| {}), &runtime).with(&live_files.nodes);
    let logins = logins::try_regularly(&settings, live_files.nodes, &observer, &meter.access, &runtime);
    let services = grpc::Services {
        locks: daemon.locks.clone(),
        queues: daemon.queues.clone(),
        workflows: daemon.workflows.clone(),
        keys: daemon.keys,
        observer: daemon.observer,
        runtime: runtime.clone(),
        serving: daemon.serving,
        readiness: daemon.readiness,
        calls,
        tls: live_files.tls,
        access: live_files.access,
        redis_password: connector.password_for_new_servers(),
        settings: grpc_settings(&settings),
    };
    // The HTTP port and the reports to systemd stay up until the last call has ended.
    tokio::select! {
        served = grpc::serve(services, tcp, unix, shutdown) => served?,
        never = serve_http(console, http) => match never {},
        never = reports => match never {},
        never = logins => match never {},
    }

    let now = runtime.clock.now();
    let until = grace_ends.clamp(now + CLEANUP_MIN, now + CLEANUP_MAX);
    futures::join!(daemon.locks.wait_until_idle(until), daemon.queues.wait_until_idle(until));
    if is_on_redis {
        tokio::select! {
            () = maintenance::linger(&daemon.cluster, linger_max) => {}
            Some(()) = OptionFuture::from(second_signal) => {}
        }
    }
    tracing::info!("stopped");
    Ok(())
}

/// Tells those parts about the access rules that don't ask them for each call.
async fn follow_rules(mut rules: watch::Receiver<Arc<Rules>>, workflows: Workflows, calls: Arc<CallMeter>) {
    loop {
        let current = rules.borrow_and_update().clone();
        workflows.share_among(current.prefixes());
        calls.identities.retain(|name| current.has(name));
        if rules.changed().await.is_err() {
            return;
        }
    }
}

/// Completes at the first SIGTERM or SIGINT after this call.
fn next_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

fn raise_open_files(settings: &Settings) {
    let needed = open_files_needed(settings);
    if let Some(open_files) = open_files::raise_open_files()
        && open_files < needed
    {
        tracing::warn!(
            open_files,
            needed,
            "the limit of open files is too low for grpc.max_connections: raise it (LimitNOFILE in systemd, ulimit -n)"
        );
    }
}

async fn listen_tcp(address: Option<SocketAddr>) -> Result<Option<TcpListener>, ServeError> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).map_err(|source| ServeError::Listen { address, source })
}

async fn listen_unix(grpc: &GrpcConfig) -> Result<Option<(UnixListener, SocketFile)>, ServeError> {
    let Some(path) = &grpc.unix_socket else { return Ok(None) };
    let opened = socket_file::listen(path).await.and_then(|opened| {
        let permissions = grpc.unix_socket_access.map(|access| Permissions::from_mode(access.mode()));
        permissions.map_or(Ok(()), |permissions| std::fs::set_permissions(path, permissions)).map(|()| opened)
    });
    opened.map(Some).map_err(|source| ServeError::ListenUnix { path: path.clone(), source })
}

async fn listen_http(address: Option<SocketAddr>) -> Result<Option<TcpListener>, ServeError> {
    let Some(address) = address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|source| ServeError::ListenHttp { address, source })
}

async fn serve_http(console: Arc<Console>, listener: Option<TcpListener>) -> Infallible {
    match listener {
        Some(listener) => console::serve(console, listener).await,
        None => future::pending().await,
    }
}

/// Creates the content of the HTTP port: the console, metrics and probes.
pub fn console(
    daemon: &Daemon,
    settings: &Settings,
    calls: Arc<CallMeter>,
    rules: Option<watch::Receiver<Arc<Rules>>>,
    stopping: watch::Receiver<bool>,
) -> Console {
    let grpc = grpc_settings(settings);
    let http = &settings.http;
    let runtime = daemon.cluster.runtime.clone();
    let samples = Arc::new(QueueSamples::new(
        daemon.queues.clone(),
        runtime.clock.clone(),
        http.queue_metrics_max,
        http.queue_metrics_by_size,
    ));
    let sources = MetricSources {
        cluster: daemon.cluster.clone(),
        locks: daemon.locks.clone(),
        queues: daemon.queues.clone(),
        keys: daemon.keys.clone(),
        observer: daemon.observer.clone(),
        calls: calls.clone(),
        samples: samples.clone(),
        limits: PublishedLimits {
            calls: grpc.calls_max,
            connections: grpc.connections_max,
            lock_waiters: settings.locks.waiters_max,
        },
    };
    Console {
        metrics: Metrics::new(sources),
        observer: daemon.observer.clone(),
        cluster: daemon.cluster.clone(),
        locks: daemon.locks.clone(),
        queues: daemon.queues.clone(),
        workflows: daemon.workflows.clone(),
        samples,
        calls,
        readiness: daemon.readiness.clone(),
        stopping,
        limits: console::HttpLimits::default(),
        hosts: console::Hosts { allowed: http.allowed_hosts.clone() },
        access: console::ConsoleAccess {
            rules,
            needs_certificate: settings.grpc.tls.client_ca_file.is_some(),
            allows_anyone: settings.access.allow_anyone,
            has_actions: http.actions,
            needs_token: !settings.has_local_console_for_all(),
        },
        runtime,
    }
}
