//! Begins a resize: checks the operator's request, and writes it into the member list. The daemons
//! then carry it out by themselves.

use std::time::Duration;

use futures::future::{self, Either};

use super::{rounds, upgrade};
use crate::consensus::cluster::Cluster;
use crate::consensus::connections::NodeLink;
use crate::consensus::durability::ADVICE;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::resize::{ResizeRefusal, ResizeRequest};
use crate::consensus::members::{MemberList, Resize, View};
use crate::consensus::register::RegisterError;
use crate::node::connector::Connector;
use crate::node::{NodeState, SyncPolicy};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;

/// Time between two attempts to change the list.
const RETRY: Duration = Duration::from_millis(200);

/// The nodes that a request is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResizeStart {
    /// The index of the new server.
    pub added: Option<NodeIndex>,
    /// The index of the old server; `None` if it has left already.
    pub removed: Option<NodeIndex>,
    /// The running daemons whose `nodes.addresses` is out of date after the resize, each with the reason.
    pub outdated: Vec<String>,
}

/// Why a resize has not begun.
#[derive(Debug, thiserror::Error)]
pub enum ResizeError {
    /// An address is invalid.
    #[error("{field} {rule}")]
    Address {
        /// `add` or `remove`.
        field: &'static str,
        /// The rule that it breaks.
        rule: String,
    },
    /// The daemon has no Redis servers.
    #[error("the nodes of `majorityd dev` are in its memory and can't be changed")]
    Embedded,
    /// The member list does not allow it.
    #[error(transparent)]
    Refused(#[from] ResizeRefusal),
    /// The new server can't be a node.
    #[error("{location} can't be added: {problem}")]
    Unfit {
        /// The server.
        location: String,
        /// Its problem.
        problem: String,
    },
    /// The first resize would store an address that may not be the member's.
    #[error(
        "the first resize stores this daemon's addresses for all daemons, but it does not find node {node} at \
         {location}, and the cluster has never seen it there; correct nodes.addresses, or call another daemon"
    )]
    Unchecked {
        /// The member.
        node: NodeIndex,
        /// Its location in this daemon's configuration.
        location: String,
    },
    /// The cluster would stop serving.
    #[error(
        "only {available} of the remaining nodes are available, and {needed} are needed; repair or remove the others first"
    )]
    TooFewLeft {
        /// Available nodes after the resize.
        available: usize,
        /// The quorum after the resize.
        needed: usize,
    },
    /// The data would move to servers that don't sync.
    #[error(
        "a power cut could then lose the cluster's data, because too many servers are not known to sync each write \
         ({servers}): {ADVICE}"
    )]
    NotDurable {
        /// The servers that would remain, and don't sync.
        servers: String,
    },
    /// The nodes could not agree.
    #[error(transparent)]
    Register(#[from] RegisterError),
}

/// Begins to add a server, to remove one, or both. Returns when this daemon uses a list with the resize.
///
/// # Errors
/// A [`ResizeError`].
pub async fn begin(
    cluster: &Cluster,
    add: Option<&str>,
    remove: Option<&str>,
    deadline: Moment,
) -> Result<ResizeStart, ResizeError> {
    let connector = cluster.connections.connector.as_deref().ok_or(ResizeError::Embedded)?;
    let locate = |field, address: Option<&str>| {
        address
            .map(|address| connector.locate(address))
            .transpose()
            .map_err(|rule| ResizeError::Address { field, rule })
    };
    let mut request = ResizeRequest {
        add: locate("add", add)?,
        policy: SyncPolicy::Never,
        remove: locate("remove", remove)?,
        configured: connector.configured(),
        daemon: cluster.proposer,
        mark: rounds::fresh_incarnation(cluster).0,
        may_begin: true,
    };
    let view = cluster.views.current().filter(|view| cluster.reachable() >= view.list.size().quorum());
    let view = view.ok_or_else(|| RegisterError::no_quorum(cluster))?;
    let next = request.apply(&view.list)?;
    let new = next.servers.resize.filter(|resize| resize.mark == request.mark);
    request.may_begin = new.is_some();
    mutant!(LateCancelResizes, request.may_begin = true);
    if let Some(resize) = new {
        check_remaining(cluster, &view, resize)?;
        check_configured(cluster, &view).await?;
        if let Some(location) = &request.add {
            let checked = check_server(cluster, connector, location).await;
            request.policy =
                checked.map_err(|problem| ResizeError::Unfit { location: location.clone(), problem })?;
        }
        check_disks(cluster, &next, resize, request.policy)?;
    }
    let outdated = outdated_daemons(cluster, &view, next).await;
    let writing = std::pin::pin!(write_resize(cluster, &request));
    match future::select(writing, cluster.runtime.clock.sleep_until(deadline)).await {
        Either::Left((added, _)) => Ok(ResizeStart {
            added: added?,
            removed: request.index_of(&request.remove, &view.list),
            outdated,
        }),
        Either::Right(_) => Err(RegisterError::OutcomeUnknown.into()),
    }
}

/// Changes the list until this daemon reads it with the resize. Returns the index of the new server.
async fn write_resize(cluster: &Cluster, request: &ResizeRequest) -> Result<Option<NodeIndex>, ResizeError> {
    loop {
        let view = cluster.views.current().ok_or(RegisterError::OutcomeUnknown)?;
        match request.apply(&view.list) {
            Ok(next) if next == view.list => return Ok(request.index_of(&request.add, &next)),
            Ok(_) => {}
            Err(ResizeRefusal::NoSuchNode(_)) if request.add.is_none() => return Ok(None),
            // Another request came in between. It may also have canceled this one.
            Err(_) => return Err(RegisterError::OutcomeUnknown.into()),
        }
        // An earlier attempt may have been agreed on and canceled, so each has a mark of its own.
        let attempt = ResizeRequest { mark: rounds::fresh_incarnation(cluster).0, ..request.clone() };
        rounds::change(cluster, Some(MemberChange::Resize(attempt))).await;
        cluster.views.request_refresh();
        cluster.runtime.sleep(RETRY).await;
    }
}

fn check_remaining(cluster: &Cluster, view: &View, resize: Resize) -> Result<(), ResizeError> {
    let staying = || view.list.size().indexes().filter(|node| Some(*node) != resize.removing);
    let available = staying().filter(|node| cluster.is_reachable(view, *node)).chain(resize.adding).count();
    let needed = ClusterSize::of(staying().chain(resize.adding)).quorum();
    if available >= needed { Ok(()) } else { Err(ResizeError::TooFewLeft { available, needed }) }
}

/// `next` is the list with the resize, and `policy` is that of its new server.
fn check_disks(
    cluster: &Cluster,
    next: &MemberList,
    resize: Resize,
    policy: SyncPolicy,
) -> Result<(), ResizeError> {
    let staying = next.size().indexes().filter(|node| Some(*node) != resize.removing);
    let size = ClusterSize::of(staying.chain(resize.adding));
    let unsynced =
        cluster.durability.unsynced_after(size, resize.adding.filter(|_| policy < SyncPolicy::Always));
    let servers: Vec<_> = unsynced.into_iter().filter_map(|node| next.servers.location(node)).collect();
    if servers.is_empty() { Ok(()) } else { Err(ResizeError::NotDurable { servers: servers.join(", ") }) }
}

/// The first resize stores the configured addresses, so each must be that of its member.
async fn check_configured(cluster: &Cluster, view: &View) -> Result<(), ResizeError> {
    let list = &view.list;
    let links = cluster.batchers();
    let has_incarnation = |link: &&NodeLink| {
        list.entry(link.index()).is_some_and(|entry| link.incarnation() == Some(entry.incarnation))
    };
    let (found, missing): (Vec<_>, Vec<_>) = links.iter().partition(has_incarnation);
    if missing.is_empty() || !list.servers.are_configured() {
        return Ok(());
    }
    let witnesses = rounds::witnesses(cluster, found.into_iter().map(NodeLink::index).collect()).await;
    if witnesses.0.len() < list.size().quorum() {
        return Err(RegisterError::no_quorum(cluster).into());
    }
    for link in missing {
        let node = link.index();
        let location = &*link.location;
        // A server without a sighting that is not in use can't be checked, and must be replaceable.
        let is_long_gone = witnesses.locations(list, node).is_empty() && !witnesses.is_in_use(list, node);
        mutant!(StoresUnchecked, continue);
        if !witnesses.is_known_at(list, node, location) && !is_long_gone {
            return Err(ResizeError::Unchecked { node, location: location.to_owned() });
        }
    }
    Ok(())
}

/// Describes the running daemons whose configuration does not fit the servers that a resize leaves.
async fn outdated_daemons(cluster: &Cluster, view: &View, next: MemberList) -> Vec<String> {
    let mut servers = next.servers;
    if let Some(node) = servers.removing() {
        servers.locations[usize::from(node.0)] = None;
    }
    if servers.are_configured() {
        return Vec::new();
    }
    let Some(daemons) = upgrade::running_daemons(cluster, view).await else {
        return vec!["all daemons: the nodes did not list them, so check nodes.addresses of each".to_owned()];
    };
    let outdated = daemons.into_iter().filter_map(|daemon| {
        let problem = servers.problem_of(daemon.servers)?;
        Some(format!("daemon {} on {}: nodes.addresses {problem}", daemon.proposer, daemon.host))
    });
    outdated.collect()
}

/// A join removes what a server has of majorityd, so a new server must have nothing. Returns when it syncs.
async fn check_server(
    cluster: &Cluster,
    connector: &dyn Connector,
    location: &str,
) -> Result<SyncPolicy, String> {
    let content = connector.inspect(location).await?;
    for link in cluster.batchers().iter() {
        if matches!(link.node().state(), NodeState::Ready(welcome) if welcome.run_id() == content.run_id) {
            return Err(format!("it is the same server as node {}", link.index()));
        }
    }
    if content.members.is_some() {
        return Err(
            "it has data of a cluster; if no cluster needs that any more, run FLUSHDB on it".to_owned()
        );
    }
    Ok(connector.persistence(location).await?.policy_after(SyncPolicy::Never))
}
