//! Rounds on the member list. Membership, joins and recovery use them to read and change it.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures::future;

use super::discovery;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::invariants;
use crate::consensus::members::lineage::Fork;
use crate::consensus::members::list_state::{ListAnswer, ListState, cluster_of_quorum, clusters};
use crate::consensus::members::witnesses::{Witness, Witnesses};
use crate::node::handshake::ServerRefusal;
use crate::node::operation::{Accept, Answer, DaemonReport, Operation, Record, RegisterKey, ReportAnswer};
use crate::node::{NodeState, Persistence};
use crate::runtime::mutant;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex};
use crate::types::limits;
use crate::types::token::{Ballot, Token};

/// The nodes that were left out because they belong to another cluster, or to a copy of this one.
pub type Strangers = BTreeMap<NodeIndex, ServerRefusal>;

/// Sends a read or prepare of the list to all nodes. Leaves out nodes that fail or refuse. If a
/// quorum belongs to one cluster, also leaves out the nodes of others. Returns no answers if the
/// latest list names other servers than were asked; the next round asks those.
async fn ask(cluster: &Cluster, operation: &Operation) -> (Vec<ListAnswer>, Strangers) {
    let links = cluster.batchers();
    let encoded = operation.encode();
    let list = cluster.views.current().map_or(Ballot::ZERO, |view| view.vid);
    let operations: Vec<_> = links.iter().map(|link| (link.index(), encoded.clone())).collect();
    let answers = cluster.ask_over(&links, list, operations.into_iter()).await;
    discard_damaged_lists(cluster, &answers).await;
    let mut answers: Vec<_> = answers
        .into_iter()
        .filter_map(|(node, incarnation, answer)| match answer {
            Answer::Record(record) => Some(ListAnswer { node, incarnation, record }),
            Answer::Promised { record, .. } => Some(ListAnswer { node, incarnation, record: Some(record) }),
            _ => None,
        })
        .collect();
    let mut strangers = drop_other_clusters(cluster, &mut answers);
    let mut copies = Vec::new();
    if let Some(fork) = Fork::of(&answers) {
        let witnesses = witnesses(cluster, nodes_of(&answers)).await;
        copies = fork.resolve(&mut answers, &witnesses);
    }
    strangers.extend(copies.iter().map(|node| (*node, ServerRefusal::OtherLineage)));
    if discovery::follow(cluster, &links, &answers, !copies.is_empty()).await {
        (answers, strangers)
    } else {
        (Vec::new(), strangers)
    }
}

/// A node whose list is damaged does not know what it has promised on it. If another node has a list, it
/// becomes like an emptied node, and joins.
async fn discard_damaged_lists(cluster: &Cluster, answers: &[(NodeIndex, Option<Incarnation>, Answer)]) {
    let has_list = |(_, _, answer): &(_, _, Answer)| matches!(answer, Answer::Record(Some(record)) if !record.value.is_empty());
    for (node, incarnation, answer) in answers {
        if matches!(answer, Answer::Damaged { .. }) && answers.iter().any(has_list) {
            ask_one(
                cluster,
                *node,
                &Operation::Discard { key: RegisterKey::members(), incarnation: *incarnation },
            )
            .await;
        }
    }
}

/// Returns those of the dropped nodes that no handshake will refuse.
fn drop_other_clusters(cluster: &Cluster, answers: &mut Vec<ListAnswer>) -> Strangers {
    let clusters = clusters(answers);
    let mut strangers = Strangers::new();
    let Some(ours) = cluster_of_quorum(&clusters, cluster.size()) else { return strangers };
    cluster.known().set(Some(ours));
    for (node, found) in clusters.into_iter().filter(|(_, id)| *id != ours) {
        let has_joined = answers.iter().any(|answer| answer.node == node && answer.incarnation.is_some());
        answers.retain(|answer| answer.node != node);
        let Some(batcher) = cluster.batcher(node) else { continue };
        // The handshake reads the cluster from the node's record, which names none before a join.
        let is_unnamed =
            matches!(batcher.node().state(), NodeState::Ready(welcome) if welcome.cluster.is_none());
        mutant!(ForeignListUnnamed, let is_unnamed = false);
        if is_unnamed && !has_joined {
            strangers.insert(node, ServerRefusal::OtherCluster { found, ours });
        } else {
            batcher.node().reset("it belongs to another cluster");
        }
    }
    strangers
}

/// The nodes that have answered.
pub fn nodes_of(answers: &[ListAnswer]) -> Vec<NodeIndex> {
    answers.iter().map(|answer| answer.node).collect()
}

/// Reads the list on all nodes.
pub async fn read(cluster: &Cluster) -> (Vec<ListAnswer>, Strangers) {
    ask(cluster, &Operation::Read { key: RegisterKey::members() }).await
}

/// Prepares the list on all nodes. Returns no promises while the daemon gives way to others.
pub async fn promises(cluster: &Cluster, ballot: Ballot) -> Vec<ListAnswer> {
    if !cluster.list_backoff.begin(cluster.runtime.clock.now()) {
        return Vec::new();
    }
    ask(cluster, &Operation::Prepare { key: RegisterKey::members(), ballot, soft: false }).await.0
}

/// Notes the runs of these servers. The result tells whether the daemon is still connected to the same runs.
pub fn watch_runs(cluster: &Cluster, nodes: Vec<NodeIndex>) -> impl Fn() -> bool {
    let run = move |node: &NodeIndex| run_of(cluster, *node);
    let before: Vec<_> = nodes.iter().map(run).collect();
    move || {
        mutant!(AttemptOutlastsRestart, return true);
        nodes.iter().zip(&before).all(|(node, before)| before.is_some() && run(node) == *before)
    }
}

/// The run of the server that a node is connected to.
pub fn run_of(cluster: &Cluster, node: NodeIndex) -> Option<Arc<str>> {
    match cluster.batcher(node)?.node().state() {
        NodeState::Ready(welcome) => Some(welcome.run),
        NodeState::Unreachable(_) | NodeState::Refused(_) => None,
    }
}

/// Sends one operation to one node. Returns its incarnation and its answer, or `None` if it has failed.
pub async fn ask_one(
    cluster: &Cluster,
    node: NodeIndex,
    operation: &Operation,
) -> Option<(Option<Incarnation>, Answer)> {
    let answers = cluster.ask(std::iter::once((node, operation.encode()))).await;
    answers.into_iter().next().map(|(_, incarnation, answer)| (incarnation, answer))
}

/// Asks these nodes what daemons have reported to them.
pub async fn witnesses(cluster: &Cluster, nodes: Vec<NodeIndex>) -> Witnesses {
    let links = cluster.batchers();
    let reports = reports(cluster, nodes, DaemonReport::default()).await.into_iter();
    let witnesses = reports.filter_map(|(node, incarnation, reported)| {
        note_key_loss(cluster, node, &reported);
        let location = links.iter().find(|link| link.index() == node)?.location.to_string();
        Some(Witness { node, location, incarnation, reported })
    });
    Witnesses(witnesses.collect())
}

/// Tells operators why a node has lost its incarnation id, if it may have lost keys.
fn note_key_loss(cluster: &Cluster, node: NodeIndex, reported: &ReportAnswer) {
    mutant!(KeyLossUnnamed, return);
    if let Some(cause) =
        reported.key_loss.filter(|cause| cluster.history.notes(node).key_loss != Some(*cause))
    {
        cluster.history.note(node, |notes| notes.key_loss = Some(cause));
        tracing::error!(%node, "the node's data no longer counts, because its server {cause}");
    }
}

/// Asks these nodes when they sync their writes. Leaves out those that fail.
pub async fn persistence(cluster: &Cluster, nodes: Vec<NodeIndex>) -> Vec<(NodeIndex, Persistence)> {
    let links = nodes.into_iter().filter_map(|node| cluster.batcher(node));
    let asked = links.map(|link| async move { Some((link.index(), link.node().persistence().await?)) });
    future::join_all(asked).await.into_iter().flatten().collect()
}

/// Sends a report to these nodes. They answer with what daemons have reported about each node.
pub async fn reports(
    cluster: &Cluster,
    nodes: Vec<NodeIndex>,
    report: DaemonReport,
) -> Vec<(NodeIndex, Option<Incarnation>, ReportAnswer)> {
    let answers = cluster.ask_each(nodes, &Operation::Report(report)).await.into_iter();
    answers
        .filter_map(|(node, incarnation, answer)| match answer {
            Answer::Reported(reported) => Some((node, incarnation, reported)),
            _ => None,
        })
        .collect()
}

/// Changes the list in a round of its own. Returns whether the change applied and q members have
/// accepted the new list. Without a change, the round finishes a half-written list and returns
/// `false`.
pub async fn change(cluster: &Cluster, change: Option<MemberChange>) -> bool {
    let ballot = cluster.next_ballot();
    let promised = promises(cluster, ballot).await;
    let (ListState::Committed { record, list, .. } | ListState::Unfinished { record, list }) =
        ListState::of(&promised, cluster.connections.configured)
    else {
        return false;
    };
    let changed = change.and_then(|change| apply_checked(cluster, &change, &list));
    let is_changed = changed.is_some();
    let accept = match &changed {
        Some(new) => accept_of(ballot, ballot, Some(&record), new),
        None => accept_of(ballot, record.vid, Some(&record), &list),
    };
    // Any other server may belong to a copy of the cluster, and would take the list.
    let answers = cluster.ask_each(nodes_of(&promised), &Operation::Accept(Arc::new(accept))).await;
    // The old list decides whose answers count.
    let accepted = answers.iter().filter(|(node, incarnation, answer)| {
        *answer == Answer::Accepted && list.counts(*node, *incarnation)
    });
    is_changed && accepted.count() >= list.size().quorum()
}

/// The new list, unless it is the same or breaks an invariant.
fn apply_checked(cluster: &Cluster, change: &MemberChange, old: &MemberList) -> Option<MemberList> {
    let new = change.apply(old)?;
    mutant!(InvariantsUnchecked, return Some(new));
    let Err(violation) = invariants::check(old, &new) else { return Some(new) };
    tracing::error!(%change, "a change of the member list would {violation}, so majorityd has a bug; nothing happened");
    cluster.meter.violations.inc();
    None
}

/// An accept of a list. `vid` is the ballot that made the list, and `base` the record that it
/// replaces or repeats.
pub fn accept_of(ballot: Ballot, vid: Ballot, base: Option<&Record>, list: &MemberList) -> Accept {
    let recent = match base {
        Some(base) if base.vid == vid => base.recent.clone(),
        Some(base) => std::iter::once(base.vid)
            .chain(base.recent.iter().copied())
            .take(limits::RECENT_SHORT_MAX)
            .collect(),
        None => vec![Ballot::ZERO],
    };
    Accept {
        key: RegisterKey::members(),
        ballot,
        value: list.encode().into(),
        vid,
        recent,
        stamps: list.recovery.into_iter().collect(),
        guard: Duration::ZERO,
        listed: false,
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
        place: None,
    }
}

/// A random id for an incarnation.
pub fn fresh_incarnation(cluster: &Cluster) -> Incarnation {
    Incarnation(fresh(cluster).get())
}

/// A random id for a cluster.
pub fn fresh_cluster(cluster: &Cluster) -> ClusterId {
    ClusterId(fresh(cluster))
}

/// A random number that is not zero, because zero means "none" on the wire.
fn fresh(cluster: &Cluster) -> NonZeroU64 {
    std::iter::repeat_with(|| cluster.runtime.entropy.next_u64()).find_map(NonZeroU64::new).expect("endless")
}
