//! Notes about registers with damage that is not repaired yet. While there are any, the status is not HEALTHY.
//!
//! The nodes keep them like the notes about missed writes, so all daemons know of them, and they outlive the
//! daemon that has found the damage.

use std::collections::BTreeSet;
use std::time::Duration;

use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::node::operation::{Answer, DaemonReport, Operation, RegisterKey, ReportAnswer};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;

/// Takes the place of a node in these notes. No node has this index.
const NOTES: NodeIndex = NodeIndex(u8::MAX);
/// How many notes are read at a time.
const NOTES_AT_ONCE: usize = 100;
/// Longer than the time between two reports of a daemon.
const KNOWN_AFTER: Duration = Duration::from_secs(2);

/// Stores notes on these nodes. Returns whether any has taken them.
pub(super) async fn note(cluster: &Cluster, keepers: Vec<NodeIndex>, keys: Vec<RegisterKey>) -> bool {
    let known = cluster.history.damaged();
    let records = keys.clone();
    let report = DaemonReport { missed: vec![(NOTES, keys)], ..DaemonReport::default() };
    let reports = rounds::reports(cluster, keepers, report).await;
    learn(cluster, reports.iter().map(|(.., reported)| reported));
    if cluster.history.damaged() > known {
        tracing::error!(
            ?records,
            "records are damaged and not repaired yet: restart no node until the status is HEALTHY"
        );
    }
    !reports.is_empty()
}

/// Takes the number of notes from the answers to a report.
pub(super) fn learn<'a>(cluster: &Cluster, reports: impl Iterator<Item = &'a ReportAnswer>) {
    mutant!(DamageUnreported, return);
    if let Some(damaged) = reports.map(|reported| reported.damaged).max() {
        cluster.history.set_damaged(damaged);
    }
}

/// If there are notes, gives the other daemons time to hear of them. Otherwise these would report HEALTHY for a
/// moment when a join ends, and a rolling restart would go on.
pub(super) async fn until_known(cluster: &Cluster) {
    if cluster.history.damaged() > 0 {
        cluster.runtime.sleep(KNOWN_AFTER).await;
    }
}

/// The first registers in the notes of these nodes.
pub(super) async fn noted(cluster: &Cluster, keepers: Vec<NodeIndex>) -> BTreeSet<RegisterKey> {
    let question = Operation::Missed { node: NOTES, done: Vec::new(), limit: NOTES_AT_ONCE, from: 0 };
    let answers = cluster.ask_each(keepers, &question).await.into_iter();
    let names =
        answers.flat_map(|(.., answer)| if let Answer::Names(names) = answer { names } else { Vec::new() });
    names.map(|name| RegisterKey::from_bytes(name.as_bytes())).collect()
}

pub(super) async fn remove_notes(cluster: &Cluster, keepers: Vec<NodeIndex>, done: Vec<RegisterKey>) {
    if !done.is_empty() {
        cluster.ask_each(keepers, &Operation::Missed { node: NOTES, done, limit: 0, from: 0 }).await;
    }
}
