//! [`Connections`]: the servers that a daemon is connected to.
//!
//! At first these are the configured ones. In a cluster that was resized they follow the member list.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::members::lineage::Lineage;
use super::members::{MemberList, Servers};
use crate::node::batch::Batcher;
use crate::node::clocks::NodeClocks;
use crate::node::connector::Connector;
use crate::node::garbage_notes::GarbageNotes;
use crate::node::handshake::ServerRefusal;
use crate::node::topic::Channel;
use crate::node::tracker::incarnation_of;
use crate::node::{DaemonIdentity, Node, NodeState};
use crate::runtime::{Moment, Runtime};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::quorum::ClusterSize;

/// The batch queue of a node, and where its server is.
#[derive(Clone)]
pub struct NodeLink {
    /// The server's [location](crate::node::connector).
    pub location: Arc<str>,
    batcher: Arc<Batcher>,
}

impl Deref for NodeLink {
    type Target = Batcher;

    fn deref(&self) -> &Batcher {
        &self.batcher
    }
}

impl NodeLink {
    /// The index of the node.
    pub fn index(&self) -> NodeIndex {
        self.node().index()
    }

    /// The incarnation id of the server; `None` if it has none, or the daemon can't use it.
    pub fn incarnation(&self) -> Option<Incarnation> {
        let NodeState::Ready(welcome) = self.state() else { return None };
        incarnation_of(&welcome, self.last_reply().as_ref())
    }

    /// Whether the link was made from the configuration, and the server's node record contradicts it.
    pub fn is_misconfigured(&self) -> bool {
        self.node().identity().nodes != DaemonIdentity::ANY_SIZE
            && matches!(self.node().state(), NodeState::Refused(ServerRefusal::Mismatch { .. }))
    }
}

/// The servers that a daemon is connected to.
pub struct Connections {
    /// The size by the configuration.
    pub configured: ClusterSize,
    /// Reaches further servers. A daemon with embedded nodes has none.
    pub connector: Option<Arc<dyn Connector>>,
    /// The identity of the daemon and its cluster.
    pub identity: DaemonIdentity,
    pub(super) search: Mutex<Search>,
    links: ArcSwap<Vec<NodeLink>>,
    /// Locked while the links change.
    state: Mutex<State>,
    /// The time at the nodes.
    pub clocks: Arc<NodeClocks>,
    /// The records that this daemon has written and will remove.
    pub garbage: Arc<GarbageNotes>,
    runtime: Runtime,
}

/// The search of the configured servers for a member list.
#[derive(Default)]
pub(super) struct Search {
    /// When the next one may begin.
    pub(super) next: Moment,
    /// Why the last one could not follow the list that it found.
    pub(super) doubt: Option<String>,
}

struct State {
    channels: BTreeMap<Channel, Subscribers>,
    /// Size and lineage of the list that the links follow, if they do.
    listed: Option<(ClusterSize, Lineage)>,
}

/// The users of one channel in this daemon.
#[derive(Default)]
struct Subscribers {
    count: usize,
    /// The nodes that have confirmed the subscription since a quorum last had, one bit each.
    confirmed: u8,
}

impl Connections {
    /// Starts with the configured nodes, which must be in the order of their indexes.
    pub fn new(
        size: ClusterSize,
        nodes: Vec<Arc<dyn Node>>,
        connector: Option<Arc<dyn Connector>>,
        runtime: Runtime,
    ) -> Self {
        assert!(nodes.iter().map(|node| node.index()).eq(size.indexes()), "one node per index, in order");
        let clocks = Arc::new(NodeClocks::new(size));
        let identity = nodes[0].identity().clone();
        let garbage = Arc::<GarbageNotes>::default();
        let mut locations = connector.iter().flat_map(|connector| connector.configured());
        let links = nodes.into_iter().map(|node| NodeLink {
            location: locations.next().unwrap_or_default().into(),
            batcher: Arc::new(Batcher::new(node, &runtime, clocks.clone(), garbage.clone())),
        });
        let links = ArcSwap::from_pointee(links.collect());
        let state = Mutex::new(State { channels: BTreeMap::new(), listed: None });
        Self {
            configured: size,
            connector,
            identity,
            search: Mutex::default(),
            links,
            state,
            clocks,
            garbage,
            runtime,
        }
    }

    /// All links, in the order of their indexes.
    pub fn links(&self) -> Arc<Vec<NodeLink>> {
        self.links.load_full()
    }

    /// The size by the member list that the links follow; `None` while they are the configured ones.
    pub fn listed(&self) -> Option<ClusterSize> {
        self.state.lock().listed.map(|(size, _)| size)
    }

    /// The lineage of the member list that the links follow.
    pub fn lineage(&self) -> Option<Lineage> {
        self.state.lock().listed.map(|(_, lineage)| lineage)
    }

    /// The locations of the configured servers; none if the nodes are embedded.
    pub fn configured_locations(&self) -> Vec<String> {
        self.connector.iter().flat_map(|connector| connector.configured()).collect()
    }

    /// Connects to the servers that a list names. The list need not be committed, so other links stay. A
    /// link to another server is replaced only if `may_replace` is set.
    pub fn follow(&self, list: &MemberList, may_replace: bool) {
        let Some(connector) = &self.connector else { return };
        let mut servers = list.servers.clone();
        let mut nodes = DaemonIdentity::ANY_SIZE;
        if servers.are_configured() {
            if list.size() != self.configured {
                return;
            }
            (servers.locations, nodes) =
                (connector.configured().into_iter().map(Some).collect(), list.size().nodes());
        }
        let mut state = self.state.lock();
        let mut links = Vec::clone(&self.links.load());
        for (node, location) in servers.iter() {
            let is_right = |link: &NodeLink| {
                link.index() == node && *link.location == *location && !link.is_misconfigured()
            };
            let is_in_the_way = |link: &NodeLink| link.index() == node || *link.location == *location;
            if links.iter().any(is_right) || !may_replace && links.iter().any(is_in_the_way) {
                continue;
            }
            links.retain(|link| !is_in_the_way(link));
            let identity = DaemonIdentity { nodes, ..self.identity.clone() };
            let Some(node) = connector.connect(location, node, identity) else { continue };
            node.subscribe(&state.channels.keys().cloned().collect::<Vec<_>>(), true);
            let batcher =
                Arc::new(Batcher::new(node, &self.runtime, self.clocks.clone(), self.garbage.clone()));
            links.push(NodeLink { location: location.into(), batcher });
        }
        links.sort_by_key(NodeLink::index);
        self.links.store(Arc::new(links));
        state.listed = (!list.servers.are_configured()).then(|| (list.size(), Lineage::of(list)));
    }

    /// Closes the links to nodes that a committed list does not have.
    pub fn keep_only(&self, list: &MemberList) {
        let mut state = self.state.lock();
        let mut links = Vec::clone(&self.links.load());
        links.retain(|link| list.entry(link.index()).is_some());
        self.links.store(Arc::new(links));
        self.clocks.resize(list.size());
        state.listed = (!list.servers.are_configured()).then(|| (list.size(), Lineage::of(list)));
    }

    /// Advice for operators, if the configured servers should be updated.
    pub fn outdated(&self, servers: &Servers) -> Option<String> {
        let problem = servers.problem_of(self.connector.as_ref()?.configured())?;
        Some(format!("Update nodes.addresses of this daemon: it {problem}"))
    }

    /// Adds a subscriber to these channels, or removes one.
    pub(super) fn subscribe(&self, channels: &[Channel], on: bool) {
        let mut state = self.state.lock();
        let mut changed = Vec::new();
        for channel in channels {
            let subscribers = state.channels.entry(channel.clone()).or_default();
            let was_used = subscribers.count > 0;
            subscribers.count = if on { subscribers.count + 1 } else { subscribers.count - 1 };
            let is_used = subscribers.count > 0;
            if !is_used {
                state.channels.remove(channel);
            }
            if is_used != was_used {
                changed.push(channel.clone());
            }
        }
        if !changed.is_empty() {
            self.links.load().iter().for_each(|link| link.node().subscribe(&changed, on));
        }
    }

    /// Counts a node that has confirmed a subscription. Returns `true` for every `quorum` nodes: until then, a change
    /// may have reached only nodes that did not pass it on.
    pub fn confirm(&self, node: NodeIndex, channel: &Channel, quorum: usize) -> bool {
        let mut state = self.state.lock();
        let Some(subscribers) = state.channels.get_mut(channel) else { return false };
        subscribers.confirmed |= 1 << node.0;
        let has_quorum = subscribers.confirmed.count_ones() as usize >= quorum;
        if has_quorum {
            subscribers.confirmed = 0;
        }
        has_quorum
    }
}
