//! Looks for the cluster of the daemon's [note](crate::consensus::members::note) on servers that are not
//! in its configuration.

use futures::future;

use crate::consensus::cluster::Cluster;
use crate::consensus::members::ClusterNote;
use crate::consensus::members::MemberList;
use crate::node::connector::ServerContent;
use crate::runtime::mutant;

/// A daemon that has belonged to a cluster founds no other one, and revives none on servers that it has left.
pub(super) fn note_of(cluster: &Cluster) -> Option<ClusterNote> {
    mutant!(NoteIgnored, return None);
    cluster.note.lock().clone()
}

/// The note, if it is about the configured servers.
pub(super) fn of_these_servers(cluster: &Cluster) -> Option<ClusterNote> {
    mutant!(NotedListForgotten, return None);
    note_of(cluster).filter(|note| note.is_about(&cluster.connections.configured_locations()))
}

/// The noted servers that are not configured and still have the noted cluster.
pub(super) async fn found_elsewhere(cluster: &Cluster) -> Vec<String> {
    let Some((note, connector)) = note_of(cluster).zip(cluster.connections.connector.as_ref()) else {
        return Vec::new();
    };
    let others: Vec<_> = note.servers_besides(&connector.configured()).cloned().collect();
    let contents = future::join_all(others.iter().map(|location| connector.inspect(location))).await;
    let has_cluster = |content: ServerContent| {
        content
            .members
            .is_some_and(|record| MemberList::decode(&record.value).is_ok_and(|list| list.id == note.id))
    };
    let found = others.into_iter().zip(contents);
    found.filter_map(|(location, content)| content.is_ok_and(has_cluster).then_some(location)).collect()
}

/// Refuses another cluster on servers that the daemon's own has left, unless an operator has changed
/// the configuration since. The error is a message for operators.
pub(super) async fn allow(cluster: &Cluster, list: &MemberList) -> Result<(), String> {
    let configured = cluster.connections.configured_locations();
    if !note_of(cluster).is_some_and(|note| note.id != list.id && note.configured == configured) {
        return Ok(());
    }
    match found_elsewhere(cluster).await.as_slice() {
        [] => Ok(()),
        servers => Err(format!(
            "these servers have another cluster now, and the one that this daemon has belonged to is at {}: correct \
             nodes.addresses, or, to change clusters, delete the daemon's note (its log names the file) and restart it",
            servers.join(", ")
        )),
    }
}
