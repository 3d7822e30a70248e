//! [`Observer`]: reports the status of the cluster, now or whenever it changes.

use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use futures::{Stream, future, stream};

use super::cluster::Cluster;
use super::maintenance::bootstrap::{self, BootstrapError};
use super::maintenance::recovery::command::{self, RecoveryError, RecoveryState};
use super::maintenance::resize::{self, ResizeError, ResizeStart};
use super::maintenance::ttl_max::{self, LowerError, Lowered};
use super::maintenance::upgrade::{self, UpgradeError};
use super::status::{ClusterStatus, DaemonFacts, NodeFacts};
use crate::node::stalls::Pace;
use crate::runtime::Moment;
use crate::types::level::Level;

/// How often to check for changes that come without a notification, such as a new incarnation in an
/// answer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reports the status of the cluster.
pub struct Observer {
    cluster: Arc<Cluster>,
    daemon: Arc<DaemonFacts>,
    /// Notified when the state of a connection changes.
    states: Arc<Event>,
}

impl Observer {
    /// Creates an observer. `states` must be notified when the state of a connection changes.
    pub fn new(cluster: Arc<Cluster>, daemon: DaemonFacts, states: Arc<Event>) -> Self {
        Self { cluster, daemon: Arc::new(daemon), states }
    }

    /// Whether enough nodes sync each write for this daemon to add data.
    pub fn takes_additions(&self) -> bool {
        self.cluster.durability.takes_additions()
    }

    /// The current status, for an operator. Ends standby, so that the next ones are fresh.
    pub fn requested_status(&self) -> ClusterStatus {
        self.cluster.wake();
        self.status()
    }

    /// The current status. In standby it may be some seconds old.
    pub fn status(&self) -> ClusterStatus {
        let cluster = &*self.cluster;
        let view = cluster.views.current();
        let size = view.as_ref().map_or_else(|| cluster.size(), |view| view.list.size());
        let batchers = cluster.batchers();
        let starvation = cluster.starvation();
        let unsynced = cluster.durability.unsynced();
        let is_listed = |node| view.as_ref().is_none_or(|view| view.list.entry(node).is_some());
        let nodes = batchers.iter().filter(|batcher| is_listed(batcher.index())).map(|batcher| {
            let node = batcher.node();
            let index = node.index();
            NodeFacts {
                index,
                address: node.address().to_owned(),
                state: batcher.state(),
                last: batcher.last_reply(),
                counts: view.as_ref().is_some_and(|view| cluster.is_reachable(view, index)),
                storage: batcher.storage(),
                refusal_cause: batcher.refusal_cause(),
                memory: node.memory_use(),
                is_too_small: cluster.is_too_small(index),
                is_unsynced: unsynced.contains(&index),
                notes: cluster.history.notes(index),
                // A starved daemon can't tell whose fault a stall is.
                pace: match batcher.pace() {
                    Pace::Slow if starvation.is_some() => Pace::Stalled,
                    pace => pace,
                },
            }
        });
        let nodes = nodes.collect();
        let wait = cluster.views.time_until_grants(cluster.runtime.clock.now());
        let daemon = self.daemon.clone();
        let mut status = ClusterStatus::new(size, view.as_deref(), wait, nodes, &cluster.history, daemon);
        if let Some(starvation) = starvation.filter(|_| status.counting < size.nodes()) {
            status.summary = format!("{} {starvation}", status.summary);
        }
        let advice = view.as_ref().and_then(|view| view.list.ttl_max_advice(cluster.own_ttls.get()?.max));
        status.ttl_max_advice = advice.map(|(found, advice)| format!("{found}: {advice}"));
        let outdated_addresses = view.and_then(|view| cluster.connections.outdated(&view.list.servers));
        ClusterStatus { outdated_addresses, ..status }
    }

    /// Begins to add a server, to remove one, or both in this order. The status shows the progress.
    ///
    /// # Errors
    /// A [`ResizeError`].
    pub async fn resize(
        &self,
        add: Option<&str>,
        remove: Option<&str>,
        deadline: Moment,
    ) -> Result<ResizeStart, ResizeError> {
        resize::begin(&self.cluster, add, remove, deadline).await
    }

    /// Lets a new cluster grant locks at once. `false` if it does so already.
    ///
    /// # Errors
    /// A [`BootstrapError`].
    pub async fn bootstrap(&self) -> Result<bool, BootstrapError> {
        bootstrap::end_wait(&self.cluster).await
    }

    /// Whether the cluster needs a recovery or waits after one, by a fresh look at the servers.
    ///
    /// # Errors
    /// A [`RecoveryError`].
    pub async fn recovery_state(&self) -> Result<RecoveryState, RecoveryError> {
        command::state(&self.cluster).await
    }

    /// Begins the recovery of this plan. `false` if the cluster needs none.
    ///
    /// # Errors
    /// A [`RecoveryError`].
    pub async fn recover(&self, plan_id: &str) -> Result<bool, RecoveryError> {
        command::begin(&self.cluster, plan_id).await
    }

    /// Ends this wait after a recovery. `false` if there is none.
    ///
    /// # Errors
    /// A [`RecoveryError`].
    pub async fn end_recovery_wait(&self, wait_id: &str) -> Result<bool, RecoveryError> {
        command::end_wait(&self.cluster, wait_id).await
    }

    /// Lowers the cluster's `ttl_max` to this daemon's.
    ///
    /// # Errors
    /// A [`LowerError`].
    pub async fn lower_ttl_max(&self) -> Result<Lowered, LowerError> {
        ttl_max::lower(&self.cluster).await
    }

    /// The cluster's level, once the daemon has raised it to the latest one.
    ///
    /// # Errors
    /// An [`UpgradeError`].
    pub fn served_level(&self) -> Result<Level, UpgradeError> {
        upgrade::served_level(&self.cluster)
    }

    /// A stream of the current status, and of a new one whenever it has changed, but not more often
    /// than once per `min_interval`. A status is taken when the reader asks for it, so a slow
    /// reader gets the latest one.
    pub fn watch(
        self: Arc<Self>,
        min_interval: Duration,
    ) -> impl Stream<Item = ClusterStatus> + Send + 'static {
        let last: Option<(ClusterStatus, Moment)> = None;
        stream::unfold((self, last), move |(observer, last)| async move {
            if let Some((_, at)) = &last {
                observer.cluster.runtime.clock.sleep_until(*at + min_interval).await;
            }
            let status = observer.next_change(last.as_ref().map(|(last, _)| last)).await;
            let now = observer.cluster.runtime.clock.now();
            Some((status.clone(), (observer, Some((status, now)))))
        })
    }

    /// Waits until the status differs from the last one in more than measurements.
    async fn next_change(&self, last: Option<&ClusterStatus>) -> ClusterStatus {
        loop {
            // Listen before taking the status, so that no change is missed.
            let changed = future::select(self.cluster.history.changed(), self.cluster.views.refreshed());
            let changed = future::select(changed, self.states.listen());
            let status = self.requested_status();
            if last.is_none_or(|last| status.differs_from(last)) {
                return status;
            }
            let clock = &self.cluster.runtime.clock;
            future::select(changed, clock.sleep_until(clock.now() + CHECK_INTERVAL)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;
    use crate::consensus::members::EventKind;
    use crate::node::embedded::{EmbeddedNode, EmbeddedServer};
    use crate::node::{DaemonIdentity, Node};
    use crate::runtime::system;
    use crate::types::ids::{NodeIndex, ProposerId};
    use crate::types::quorum::ClusterSize;

    fn observer(server: &Arc<EmbeddedServer>) -> Arc<Observer> {
        let identity = DaemonIdentity {
            cluster: "blue".into(),
            nodes: 1,
            daemon: ProposerId(1),
            known: Default::default(),
        };
        let states = Arc::new(Event::new());
        let hints = states.clone();
        let sink = Arc::new(move |_, _| {
            hints.notify(usize::MAX);
        });
        let node = EmbeddedNode::new(server.clone(), identity, NodeIndex(0), sink) as Arc<dyn Node>;
        let size = ClusterSize::new(1).unwrap();
        let cluster = Arc::new(Cluster::new(size, vec![node], ProposerId(1), system::runtime()));
        let daemon = DaemonFacts {
            cluster: "blue".into(),
            host: "web-1".into(),
            version: "0.1.0",
            proposer: ProposerId(1),
            started_unix_ms: 0,
            settings: Vec::new(),
        };
        Arc::new(Observer::new(cluster, daemon, states))
    }

    #[tokio::test]
    async fn slow_reader_gets_only_the_latest_status() {
        let server = EmbeddedServer::new(0, Arc::new(|| 0));
        let observer = observer(&server);
        let mut watch = Box::pin(observer.clone().watch(Duration::ZERO));
        assert_eq!(watch.next().await.unwrap().nodes[0].missed, 0);
        assert!(watch.next().now_or_never().is_none(), "nothing has changed");
        let history = &observer.cluster.history;
        for missed in 1..=100 {
            history.note(NodeIndex(0), |notes| notes.missed = missed);
            history.record(missed, EventKind::ClockJumped, None, "odd".into());
        }
        let status = watch.next().await.unwrap();
        assert_eq!((status.nodes[0].missed, status.events.len()), (100, 100));
        assert!(watch.next().now_or_never().is_none(), "earlier changes are not reported");
    }

    #[tokio::test]
    async fn watch_waits_for_the_interval_after_a_change() {
        let server = EmbeddedServer::new(0, Arc::new(|| 0));
        let observer = observer(&server);
        let interval = Duration::from_millis(100);
        let mut watch = Box::pin(observer.clone().watch(interval));
        watch.next().await;
        let clock = system::runtime().clock;
        let reported = clock.now();
        server.stop();
        let status = watch.next().await.unwrap();
        assert_eq!(status.nodes[0].connection, crate::consensus::NodeConnection::Unreachable);
        let waited = clock.now().since(reported);
        // A busy machine may take longer, so there is no upper bound.
        assert!(waited >= interval - Duration::from_millis(10), "{waited:?}");
    }
}
