//! The HTTP port for operators: pages about the cluster, locks and queues, `/metrics`, `/livez` and
//! `/readyz`.
//!
//! * `routes`: all paths. `pages` turn data into HTML.
//! * `viewer`: applies the access rules to pages. `actions`: handles the buttons.
//! * `history` and `samples`: the numbers behind the charts.
//! * [`metrics`]: everything for Prometheus.
//!
//! Probes and metrics need no token, even from other machines. So the port protects itself: a
//! connection carries one request, whose size and duration are limited. If there are too many
//! connections, the oldest is closed, so idle clients can't block a probe. [`Hosts`] rejects requests
//! from malicious web pages.

mod actions;
mod health;
mod history;
mod hosts;
pub mod metrics;
mod pages;
mod responses;
mod routes;
pub mod samples;
mod viewer;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, Either};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub use hosts::Hosts;
pub use samples::QueueSamples;
pub use viewer::ConsoleAccess;

use crate::consensus::{Cluster, ClusterInventory, Observer, Readiness};
use crate::console::metrics::Metrics;
use crate::lock::Locks;
use crate::queue::Queues;
use crate::runtime::{Moment, Runtime};
use crate::security::newcomers::Newcomers;
use crate::telemetry::calls::CallMeter;
use crate::workflow::Workflows;
use pages::{Frame, Tab, Visitor};
use viewer::Viewer;

/// Limits for the head of a request, in bytes and headers. A browser sends about a kilobyte.
const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
/// Pause after a failed accept. Usually file descriptors have run out, and retrying at once would
/// keep a CPU busy.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a page waits for the nodes.
const PATIENCE: Duration = Duration::from_secs(3);

/// Replaces the summary of the cluster while the daemon is shutting down.
pub const STOPPING: &str = "STOPPING: running calls are being finished";

/// Limits for the connections of operators.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// Maximum number of open connections.
    pub connections: usize,
    /// Maximum duration of a connection, including request and response.
    pub time: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        // Enough for scrapers, probes and browsers, whose requests take milliseconds.
        Self { connections: 128, time: Duration::from_secs(10) }
    }
}

/// Everything that the HTTP port serves.
pub struct Console {
    /// Serves `/metrics`.
    pub metrics: Metrics,
    /// Provides the state of the cluster.
    pub observer: Arc<Observer>,
    /// Lists what the cluster has.
    pub cluster: Arc<Cluster>,
    /// The locks to show.
    pub locks: Locks,
    /// The queues to show.
    pub queues: Queues,
    /// The schedules to show.
    pub workflows: Workflows,
    /// The sizes of queues, for metrics and charts.
    pub samples: Arc<QueueSamples>,
    /// The calls to show.
    pub calls: Arc<CallMeter>,
    /// Whether load balancers should send clients here.
    pub readiness: watch::Receiver<Readiness>,
    /// True once the daemon is shutting down.
    pub stopping: watch::Receiver<bool>,
    /// Limits for the connections of operators.
    pub limits: HttpLimits,
    /// Accepted host names.
    pub hosts: Hosts,
    /// Applies the access rules.
    pub access: ConsoleAccess,
    /// Clock and tasks for connections.
    pub runtime: Runtime,
}

/// Serves for as long as it is polled. Connections that are open then end within their time limit.
pub async fn serve(console: Arc<Console>, listener: TcpListener) -> Infallible {
    match future::select(Box::pin(accept(&console, listener)), Box::pin(sample_calls(&console))).await {
        Either::Left((never, _)) | Either::Right((never, _)) => match never {},
    }
}

async fn accept(console: &Arc<Console>, listener: TcpListener) -> Infallible {
    let connections = Newcomers::new(console.limits.connections);
    let Runtime { clock, spawner, .. } = console.runtime.clone();
    let router = routes::router(console.clone());
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let limit = clock.sleep_until(clock.now() + console.limits.time);
                let end = future::select(connections.enter(), limit);
                let connection = serve_connection(router.clone(), stream, peer);
                spawner.spawn(Box::pin(async move {
                    future::select(Box::pin(connection), end).await;
                }));
            }
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "could not accept a connection on the HTTP port"
                );
                clock.sleep_until(clock.now() + ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_connection(router: axum::Router, stream: TcpStream, peer: SocketAddr) {
    let service = tower::Layer::layer(&axum::Extension(peer), router);
    // `accept` limits the duration of the whole connection, so its parts need no timeouts.
    let served = http1::Builder::new()
        .keep_alive(false)
        .header_read_timeout(None::<Duration>)
        .max_header_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service))
        .await;
    if let Err(error) = served {
        tracing::debug!(error = &error as &dyn std::error::Error, "a connection on the HTTP port failed");
    }
}

/// Notes the call counters for the charts.
async fn sample_calls(console: &Console) -> Infallible {
    let clock = &console.runtime.clock;
    loop {
        console.samples.history.note_calls(&console.calls, clock.now());
        clock.sleep_until(clock.now() + history::INTERVAL).await;
    }
}

impl Console {
    fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// The time by which a page must have its data.
    fn deadline(&self) -> Moment {
        self.runtime.clock.now() + PATIENCE
    }

    async fn inventory(&self, daemons: usize) -> Option<ClusterInventory> {
        self.cluster.inventory(daemons).await
    }

    fn frame(&self, tab: Tab, viewer: &Viewer, did: &str) -> Frame {
        Frame {
            cluster: self.observer.requested_status().daemon.cluster.clone(),
            tab,
            root: "",
            visitor: match (viewer.name(), &self.access.rules) {
                (Some(name), _) => Visitor::Known(name.to_owned()),
                (None, Some(_)) => Visitor::Stranger,
                (None, None) => Visitor::Anyone,
            },
            notice: actions::notice(did),
            way_to_buttons: self
                .access
                .way_to_buttons(viewer)
                .filter(|_| matches!(tab, Tab::Locks | Tab::Queues | Tab::Schedules)),
            now: self.runtime.clock.now(),
            now_unix_ms: self.runtime.clock.wall_unix_ms(),
        }
    }
}
