//! Brings nodes the writes that they have missed, by the notes that the other nodes keep.

use std::time::Duration;

use super::repair::{RepairResult, repair_all};
use super::rounds;
use super::standby::Reports;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::{Member, MemberList, MemberState, View};
use crate::node::operation::{Answer, Operation, RegisterKey, ReportAnswer};
use crate::types::ids::NodeIndex;

/// How many notes are read at a time.
const NOTES_AT_ONCE: usize = 256;
/// After this time the notes about other nodes come next. The next report has come by then, so there is no pause.
const TIME_SLICE: Duration = Duration::from_secs(2);

/// The number of registers that a node has missed, by the notes of a member.
pub(super) fn missed_by(node: NodeIndex, reported: &ReportAnswer) -> u64 {
    reported.nodes.get(usize::from(node.0)).map_or(0, |peer| peer.notes)
}

/// A node that is out will get a copy of everything, unless it is back before its drain has ended.
pub(super) fn needs_notes(list: &MemberList, node: NodeIndex, entry: &Member) -> bool {
    entry.state != MemberState::Out || list.drain_of(node).is_some()
}

/// Repairs registers that reachable members have missed a change of.
pub(super) async fn repair_missed(cluster: &Cluster, view: &View, reports: &Reports) {
    let is_current = || cluster.views.current().is_some_and(|current| current.vid == view.vid);
    for (node, entry) in (0..).map(NodeIndex).zip(&view.list.entries) {
        let is_reachable = reports.iter().any(|(reporter, _)| *reporter == node);
        let keepers = reports.iter().filter(|(_, reported)| missed_by(node, reported) > 0);
        let notes = Notes { cluster, node, keepers: keepers.map(|(keeper, _)| *keeper).collect() };
        for &keeper in &notes.keepers {
            // The others have the same notes as the node itself. A join uses those about its node.
            let are_needed = keeper != node && needs_notes(&view.list, node, entry);
            if !are_needed || is_reachable && entry.state == MemberState::Member {
                let until = cluster.runtime.clock.now() + TIME_SLICE;
                while is_current()
                    && notes.clear_some(keeper, are_needed).await > NOTES_AT_ONCE / 2
                    && cluster.runtime.clock.now() < until
                {}
            }
        }
    }
}

/// The notes about one node.
struct Notes<'a> {
    cluster: &'a Cluster,
    node: NodeIndex,
    keepers: Vec<NodeIndex>,
}

impl Notes<'_> {
    /// Removes some notes of a keeper, after a repair if they `are_needed`. Returns their number.
    async fn clear_some(&self, keeper: NodeIndex, are_needed: bool) -> usize {
        let Self { cluster, node, .. } = *self;
        // Random, so that the daemons on duty share the work.
        let from = cluster.runtime.entropy.next_u64() as u32;
        let question = Operation::Missed { node, done: Vec::new(), limit: NOTES_AT_ONCE, from };
        let Some((_, Answer::Names(names))) = rounds::ask_one(cluster, keeper, &question).await else {
            return 0;
        };
        let mut done: Vec<_> = names.iter().map(|name| RegisterKey::from_bytes(name.as_bytes())).collect();
        if are_needed {
            for (key, result) in repair_all(cluster, std::mem::take(&mut done), Some(node)).await {
                cluster.meter.maintenance.repaired.add(u64::from(result == RepairResult::Repaired));
                done.extend((result != RepairResult::NotNow).then_some(key));
            }
        }
        let count = done.len();
        let keepers = if are_needed { self.keepers.clone() } else { vec![keeper] };
        let removal = Operation::Missed { node, done, limit: 0, from };
        let is_removed =
            count > 0 && cluster.ask_each(keepers, &removal).await.iter().any(|(of, ..)| *of == keeper);
        if is_removed { count } else { 0 }
    }
}
