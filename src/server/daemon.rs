//! [`Daemon`]: the nodes, and the services on top of them, without any listener.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;

use super::connector::RedisConnector;
use super::note_file::NoteFile;
use super::settings::{key_settings, lock_settings, maintenance_settings, queue_settings};
use crate::config::{FoundingPolicy, Settings};
use crate::consensus::connections::Connections;
use crate::consensus::durability;
use crate::consensus::maintenance::{self, Sweeps};
use crate::consensus::{Cluster, DaemonFacts, KnownDaemon, Observer, Readiness, ReadinessCheck, Serving};
use crate::hints::HintRouter;
use crate::kv::Keys;
use crate::lock::Locks;
use crate::node::connector::Connector;
use crate::node::embedded::{EmbeddedNode, EmbeddedServer};
use crate::node::{DaemonIdentity, HintSink, KnownCluster, Node};
use crate::queue::Queues;
use crate::redis::LiveCredentials;
use crate::runtime::Runtime;
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::level::Level;
use crate::types::quorum::{ClusterSize, InvalidSize};
use crate::workflow::Workflows;

/// How often the quorum is checked, in addition to the moments when a node's connection changes.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// A running daemon without its listeners.
pub struct Daemon {
    /// The nodes, and what all services share.
    pub cluster: Arc<Cluster>,
    /// The lock service.
    pub locks: Locks,
    /// The queue service.
    pub queues: Queues,
    /// Effects and schedules.
    pub workflows: Workflows,
    /// The key-value service.
    pub keys: Keys,
    /// Reports the state of the cluster.
    pub observer: Arc<Observer>,
    /// Which calls the cluster can serve now.
    pub serving: watch::Receiver<Serving>,
    /// Whether load balancers should send clients here.
    pub readiness: watch::Receiver<Readiness>,
}

impl Daemon {
    /// Creates the services on nodes that `nodes` creates, and starts the background tasks.
    ///
    /// # Errors
    /// [`InvalidSize`] if `size` is not a valid number of nodes.
    pub fn start(
        settings: &Settings,
        runtime: &Runtime,
        size: usize,
        nodes: impl FnOnce(&DaemonIdentity, HintSink) -> Vec<Arc<dyn Node>>,
    ) -> Result<Self, InvalidSize> {
        Self::start_with(settings, runtime, size, None, |identity, hints| (nodes(identity, hints), None))
    }

    fn start_with(
        settings: &Settings,
        runtime: &Runtime,
        size: usize,
        note: Option<NoteFile>,
        nodes: impl FnOnce(&DaemonIdentity, HintSink) -> (Vec<Arc<dyn Node>>, Option<Arc<dyn Connector>>),
    ) -> Result<Self, InvalidSize> {
        let size = ClusterSize::new(size)?;
        let proposer = ProposerId(runtime.entropy.next_u64());
        let identity = DaemonIdentity {
            cluster: settings.cluster.name.as_str().into(),
            nodes: size.nodes(),
            daemon: proposer,
            known: KnownCluster::default(),
        };
        let hints = Arc::new(HintRouter::default());
        let (nodes, connector) = nodes(&identity, hints.sink());
        let connections = Connections::new(size, nodes, connector, runtime.clone());
        let cluster = Arc::new(Cluster::over(connections, proposer, runtime.clone()));
        let budget = super::memory::budget(settings);
        cluster.warm.set_bytes_max(budget.cache());
        cluster.connections.garbage.set_bytes_max(budget.garbage_notes());
        let mut tasks = maintenance_settings(settings);
        if let Some(file) = note {
            let stored = file.load();
            cluster.note.lock().clone_from(&stored);
            // The cluster is not new to this daemon, so empty servers have lost their data.
            tasks.membership.bootstrap &= !(file.is_own && stored.is_some());
            let is_needed = settings.cluster.founding == FoundingPolicy::Automatic
                || file.is_own && settings.cluster.bootstrap;
            runtime.spawner.spawn(file.keep(cluster.clone(), stored, is_needed).boxed());
        }

        let locks = Locks::new(cluster.clone(), lock_settings(settings));
        let keys = Keys::new(cluster.clone(), key_settings(settings));
        let queues = Queues::new(cluster.clone(), queue_settings(settings));
        let workflows = Workflows::new(queues.clone(), keys.clone());
        workflows.start_chores();
        queues.start_reminders();
        hints.connect(cluster.clone(), locks.clone(), &queues, keys.clone());

        let observer = Observer::new(cluster.clone(), facts(settings, &cluster), hints.node_changed.clone());
        let sweeps: Sweeps =
            vec![Arc::new(locks.clone()), Arc::new(keys.clone()), Arc::new(workflows.clone())];
        maintenance::start(&cluster, tasks, sweeps);
        let (sender, serving) = watch::channel(Serving::Nothing);
        runtime.spawner.spawn(watch_quorum(cluster.clone(), hints, sender).boxed());
        let (sender, readiness) = watch::channel(Readiness::Starting);
        runtime.spawner.spawn(watch_readiness(cluster.clone(), sender).boxed());
        Ok(Self { cluster, locks, queues, workflows, keys, observer: Arc::new(observer), serving, readiness })
    }

    /// Starts a daemon on the Redis servers in the settings.
    ///
    /// # Errors
    /// See [`Daemon::start`].
    pub fn on_redis(settings: &Settings, runtime: &Runtime) -> Result<Self, InvalidSize> {
        Self::on_redis_noting(settings, runtime, None, &LiveCredentials::default())
    }

    /// The same, for a daemon that keeps a note of its cluster in a file, and reloads its credentials.
    pub(super) fn on_redis_noting(
        settings: &Settings,
        runtime: &Runtime,
        note: Option<NoteFile>,
        credentials: &LiveCredentials,
    ) -> Result<Self, InvalidSize> {
        Self::start_with(settings, runtime, settings.nodes.addresses.len(), note, |identity, hints| {
            let connector = RedisConnector::new(settings, hints, runtime).with(credentials);
            (connector.configured_nodes(identity), Some(Arc::new(connector)))
        })
    }

    /// Starts a daemon on nodes inside this process.
    ///
    /// # Errors
    /// See [`Daemon::start`].
    pub fn on_embedded(
        settings: &Settings,
        runtime: &Runtime,
        servers: &[Arc<EmbeddedServer>],
    ) -> Result<Self, InvalidSize> {
        Self::start(settings, runtime, servers.len(), |identity, hints| {
            let nodes = (0..).zip(servers).map(|(index, server)| {
                EmbeddedNode::new(server.clone(), identity.clone(), NodeIndex(index), hints.clone())
                    as Arc<dyn Node>
            });
            nodes.collect()
        })
    }
}

/// Creates servers for embedded nodes. They use this machine's clock, and their data ends with the
/// process.
pub fn embedded_servers(count: usize, runtime: &Runtime) -> Vec<Arc<EmbeddedServer>> {
    let server = |name: usize| {
        let clock = runtime.clock.clone();
        EmbeddedServer::new(name as u64, Arc::new(move || clock.wall_unix_ms() * 1_000))
    };
    (0..count).map(server).collect()
}

/// Facts about this daemon, which other daemons learn, too.
fn facts(settings: &Settings, cluster: &Cluster) -> DaemonFacts {
    let facts = DaemonFacts {
        cluster: settings.cluster.name.clone(),
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        version: env!("CARGO_PKG_VERSION"),
        proposer: cluster.proposer,
        started_unix_ms: cluster.runtime.clock.wall_unix_ms(),
        settings: settings.shown(),
    };
    let known = KnownDaemon {
        proposer: facts.proposer,
        host: facts.host.clone(),
        version: facts.version.to_owned(),
        started_unix_ms: facts.started_unix_ms,
        level: Level::LATEST,
        servers: cluster.connections.configured_locations(),
    };
    cluster.introduction.get_or_init(|| serde_json::to_string(&known).expect("its fields are plain"));
    facts
}

/// Updates `sender` and the log whenever the set of calls that the cluster can serve changes. Its timer also
/// shows whether the daemon gets enough processor time.
async fn watch_quorum(cluster: Arc<Cluster>, hints: Arc<HintRouter>, sender: watch::Sender<Serving>) {
    let clock = cluster.runtime.clock.clone();
    let mut is_starved = false;
    while !sender.is_closed() {
        let changed = futures::future::select(hints.node_changed.listen(), cluster.views.refreshed());
        if cluster.views.current().is_none() {
            // Read the member list now, instead of at the next regular interval.
            cluster.views.request_refresh();
        }
        let available = cluster.reachable();
        let is_durable = cluster.durability.takes_additions();
        let serving = Serving::of(cluster.size(), available, cluster.reachable_with_memory(), is_durable);
        if sender.send_if_modified(|now| std::mem::replace(now, serving) != serving) {
            log_serving(&cluster, serving, available);
        }
        let due = clock.now() + HEALTH_INTERVAL;
        futures::future::select(changed, clock.sleep_until(due)).await;
        cluster.lag.lock().note(due, clock.now());
        let starvation = cluster.starvation();
        if !std::mem::replace(&mut is_starved, starvation.is_some()) {
            starvation.inspect(|starvation| tracing::warn!("{starvation}"));
        }
    }
}

/// Updates `sender` whenever the readiness changes, and logs why the daemon is not ready.
async fn watch_readiness(cluster: Arc<Cluster>, sender: watch::Sender<Readiness>) {
    let mut check = ReadinessCheck::new(cluster.clone());
    while !sender.is_closed() {
        let refreshed = cluster.views.refreshed();
        let readiness = check.update().await;
        let is_news = sender.send_if_modified(|now| std::mem::replace(now, readiness) != readiness);
        if is_news && !readiness.is_ready() {
            tracing::warn!(detail = cluster.describe_problems(), "{}", readiness.describe());
        }
        futures::future::select(refreshed, cluster.runtime.sleep(HEALTH_INTERVAL)).await;
    }
}

fn log_serving(cluster: &Cluster, serving: Serving, available: usize) {
    let nodes = cluster.size().nodes();
    let needed = cluster.size().quorum();
    match serving {
        Serving::All => tracing::info!(available, nodes, needed, "quorum available"),
        Serving::NothingNew => tracing::error!(
            full = cluster.full_nodes(),
            "out of memory: nothing new can be stored until you free memory or raise maxmemory"
        ),
        Serving::NotDurable => {
            tracing::error!(
                unsynced = cluster.unsynced_nodes(),
                "{}: {}",
                durability::EFFECT,
                durability::ADVICE
            );
        }
        Serving::Nothing => {
            tracing::error!(available, nodes, needed, detail = cluster.describe_problems(), "no quorum");
        }
    }
}
