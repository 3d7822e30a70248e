//! Finds the servers of a cluster that was resized. The member list names them, and the configured
//! addresses only have to lead to a list.

use std::time::Duration;

use futures::future;

use crate::consensus::cluster::Cluster;
use crate::consensus::connections::NodeLink;
use crate::consensus::members::MemberList;
use crate::consensus::members::list_state::ListAnswer;
use crate::node::DaemonIdentity;
use crate::node::connector::Connector;
use crate::node::operation::Record;
use crate::types::token::Ballot;

/// Shortest time between two searches. Each one opens new connections.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// Connects to the servers that the latest list in the answers names. Returns whether the answers, which
/// came over `links`, are from these servers.
pub(super) async fn follow(cluster: &Cluster, links: &[NodeLink], answers: &[ListAnswer]) -> bool {
    let latest =
        answers.iter().filter_map(|answer| answer.record.as_ref()).max_by_key(|record| record.ballot);
    let latest = latest.and_then(decode).filter(|(_, list)| !list.servers.are_configured());
    let may_be_resized = latest.is_some()
        || cluster.connections.listed().is_some()
        || links.iter().any(NodeLink::is_misconfigured);
    let is_ours = latest.as_ref().is_some_and(|(ballot, list)| connect(cluster, *ballot, list));
    let with_memory = answers.iter().filter(|answer| answer.memory.is_some()).count();
    if may_be_resized && with_memory < cluster.size().quorum() || latest.is_some() && !is_ours {
        search(cluster).await;
    }
    let Some((_, list)) = latest else { return true };
    let mut answering = links.iter().filter(|link| answers.iter().any(|answer| answer.node == link.index()));
    is_ours
        && answering
            .all(|link| list.servers.location(link.index()).is_none_or(|listed| *listed == *link.location))
}

fn decode(record: &Record) -> Option<(Ballot, MemberList)> {
    Some((record.ballot, MemberList::decode(&record.value).ok()?))
}

/// Connects to the servers of a list. Returns `false` if it is not known to be this cluster's.
fn connect(cluster: &Cluster, ballot: Ballot, list: &MemberList) -> bool {
    let is_ours = cluster.known().get() == Some(list.id);
    if is_ours {
        let is_recent = cluster.views.current().is_none_or(|view| view.vid <= ballot);
        cluster.connections.follow(list, is_recent);
    }
    is_ours
}

/// Looks for a list on the configured servers that can't be asked as nodes.
async fn search(cluster: &Cluster) {
    let (connections, clock) = (&cluster.connections, &cluster.runtime.clock);
    let Some(connector) = &connections.connector else { return };
    let mut locations = connector.configured();
    if cluster.known().get().is_some() {
        let links = connections.links();
        locations.retain(|location| {
            links.iter().all(|link| *link.location != **location || link.is_misconfigured())
        });
    }
    if locations.is_empty() || clock.now() < *connections.next_search.lock() {
        return;
    }
    let found = find(&**connector, &locations, &connections.identity).await;
    *connections.next_search.lock() = clock.now() + SEARCH_INTERVAL;
    if let Some((ballot, list)) = found {
        cluster.known().set(Some(list.id));
        connect(cluster, ballot, &list);
    }
}

/// The latest member list that these servers lead to, if it names its servers. If they belong to several
/// clusters, and the daemon knows none yet, most of them must agree.
pub async fn find(
    connector: &dyn Connector,
    locations: &[String],
    identity: &DaemonIdentity,
) -> Option<(Ballot, MemberList)> {
    let lists = lists_on(connector, locations, identity).await;
    let is_meant = |list: &MemberList| match identity.known.get() {
        Some(known) => known == list.id,
        None => 2 * lists.iter().filter(|(_, other)| other.id == list.id).count() > lists.len(),
    };
    let mut latest =
        lists.iter().filter(|(_, list)| is_meant(list)).max_by_key(|(ballot, _)| *ballot)?.clone();
    let mut asked = locations.to_vec();
    // A server that was removed has the list of that day, whose servers may have later ones.
    loop {
        let listed = latest.1.servers.iter().map(|(_, location)| location.to_owned());
        let further: Vec<_> = listed.filter(|location| !asked.contains(location)).collect();
        if further.is_empty() {
            return (!latest.1.servers.are_configured()).then_some(latest);
        }
        for (ballot, list) in lists_on(connector, &further, identity).await {
            if list.id == latest.1.id && ballot > latest.0 {
                latest = (ballot, list);
            }
        }
        asked.extend(further);
    }
}

async fn lists_on(
    connector: &dyn Connector,
    locations: &[String],
    identity: &DaemonIdentity,
) -> Vec<(Ballot, MemberList)> {
    let contents = future::join_all(locations.iter().map(|location| connector.inspect(location))).await;
    let named = contents
        .into_iter()
        .flatten()
        .filter(|content| content.cluster.as_deref() == Some(&identity.cluster));
    named.filter_map(|content| decode(&content.members?)).collect()
}
