//! [`Reporter`]: tells the nodes what this daemon knows about the others, and repairs what a node
//! has missed.
//!
//! Nodes keep the reports, so these outlive the daemon: when each node was last reached, how many
//! writes it has counted, and which registers it has missed a change of. If q members say that no
//! daemon has reached a node for long, it is put out of the member list. Otherwise garbage
//! collection would wait for it.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::{StreamExt, future};
use parking_lot::Mutex;

use super::catch_up::{missed_by, needs_notes, repair_missed};
use super::repair::repair_noted_damage;
use super::standby::{Reports, Standby, read_reports};
use super::{damage, rounds};
use crate::consensus::cluster::Cluster;
use crate::consensus::duty::Role;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::{DrainOrder, EventKind, Member, MemberList, MemberState, View};
use crate::node::NodeState;
use crate::node::operation::{DaemonReport, NodeReport, ReportAnswer};
use crate::runtime::mutant;
use crate::types::duration::duration_as_text;
use crate::types::ids::NodeIndex;

/// Average time between two reports.
const INTERVAL: Duration = Duration::from_secs(1);
/// A node that is unreachable for less than this is never put out because of garbage.
const CROWDED_OUT_AFTER: Duration = Duration::from_secs(10);

/// Asks the members that have answered for the counts of writes that other daemons have seen. Returns
/// whether a quorum has told them.
pub(super) async fn ask_counts(cluster: &Cluster, list: &MemberList, answers: &[ListAnswer]) -> bool {
    let mut witnesses = rounds::witnesses(cluster, rounds::nodes_of(answers)).await.0;
    witnesses.retain(|witness| list.counts(witness.node, witness.incarnation));
    witnesses.iter().for_each(|witness| learn_counts(cluster, list, &witness.reported));
    // Otherwise a new daemon would say HEALTHY until its first report.
    damage::learn(cluster, witnesses.iter().map(|witness| &witness.reported));
    witnesses.len() >= list.size().quorum()
}

/// In standby, learns the counts of writes without waiting for the next check. A restored machine breaks its
/// connections, and the new one must not begin with old counts.
pub(super) async fn refresh_counts(cluster: &Cluster) {
    if let Some(view) = cluster.views.current().filter(|_| cluster.duty.stands_by()) {
        let reports = read_reports(cluster, &view, false).await;
        reports.iter().for_each(|(_, reported)| learn_counts(cluster, &view.list, reported));
    }
}

/// Lets the daemon expect the counts of writes that a member has been told.
fn learn_counts(cluster: &Cluster, list: &MemberList, reported: &ReportAnswer) {
    mutant!(OwnCountsOnly, return);
    for (node, entry) in list.nodes() {
        let peer = reported
            .nodes
            .get(usize::from(node.0))
            .filter(|peer| peer.incarnation == Some(entry.incarnation));
        if let Some((link, peer)) = cluster.batcher(node).zip(peer) {
            link.expect_writes(entry.incarnation, peer.writes, peer.saved_writes);
        }
    }
}

/// The task that reports and repairs.
pub struct Reporter {
    /// The cluster.
    pub cluster: Arc<Cluster>,
    /// A node that no daemon has reached for this time is put out.
    pub out_after: Duration,
    /// How many daemons are on duty.
    pub roster_size: usize,
}

impl Reporter {
    /// Runs until the daemon stops.
    pub async fn run(self) {
        // Repairs use the latest answers, and run concurrently so that they don't delay reports.
        let latest = Mutex::new(None);
        let (mut news, mut has_news) = mpsc::channel(0);
        let reporting = self.keep_reporting(|view, reports| {
            *latest.lock() = Some((view, reports));
            let _ = news.try_send(());
        });
        let repairing = async {
            while has_news.next().await.is_some() {
                let Some((view, reports)) = latest.lock().take() else { continue };
                repair_missed(&self.cluster, &view, &reports).await;
                repair_noted_damage(&self.cluster, &view, &reports).await;
            }
        };
        future::join(reporting, repairing).await;
    }

    async fn keep_reporting(&self, mut repair: impl FnMut(Arc<View>, Reports)) {
        let runtime = self.cluster.runtime.clone();
        let mut standby = Standby::new(self.roster_size);
        let mut whole_at = runtime.clock.now();
        self.cluster.duty.set(Role::Undecided, runtime.clock.now());
        loop {
            let pause = INTERVAL / 2 + runtime.entropy.jitter(INTERVAL);
            runtime.sleep(pause).await;
            self.tell_of_clock_steps();
            let Some(view) = self.cluster.views.current() else {
                self.cluster.duty.set(Role::Undecided, runtime.clock.now());
                continue;
            };
            // Other servers may not be this cluster's.
            let has_incarnation = |(node, entry): &(NodeIndex, &Member)| {
                self.cluster.batcher(*node).is_some_and(|link| link.incarnation() == Some(entry.incarnation))
            };
            let reached: Vec<_> = view.list.nodes().filter(has_incarnation).map(|(node, _)| node).collect();
            if self.cluster.reachable() == view.list.size().nodes() {
                whole_at = runtime.clock.now();
            }
            let mut report = self.report(&view, &reached);
            standby.prepare(&self.cluster, &mut report);
            if let Some(reports) = standby.check(&self.cluster, &view).await {
                self.learn(&view, &reports);
                continue;
            }
            let offer = report.duty;
            let reports = rounds::reports(&self.cluster, reached, report).await;
            let reports: Reports = reports
                .into_iter()
                .filter(|(node, incarnation, _)| view.counts(*node, *incarnation))
                .map(|(node, _, reported)| (node, reported))
                .collect();
            standby.update_role(&self.cluster, &view, offer, &reports);
            self.learn(&view, &reports);
            if !self.cluster.duty.stands_by() {
                self.put_out(&view, &reports, runtime.clock.now().since(whole_at)).await;
            }
            // All daemons read the same notes. If hundreds repaired one register, no ballot would get through.
            if !self.cluster.duty.gives_way() {
                repair(view, reports);
            }
        }
    }

    fn tell_of_clock_steps(&self) {
        for link in self.cluster.batchers().iter() {
            let Some(step_ms) = link.take_clock_step() else { continue };
            let node = link.index();
            let address = link.node().address();
            let length = Duration::from_millis((step_ms.unsigned_abs() + 50) / 100 * 100);
            let text = format!(
                "its clock has jumped {} by about {}. No lease ends early by that, but TTLs and delays may: check its \
                 time service",
                if step_ms > 0 { "forward" } else { "back" },
                duration_as_text(length)
            );
            tracing::warn!(node = node.0, address, step_ms, "{text}");
            self.cluster.record_event(EventKind::ClockJumped, Some(node), text);
        }
    }

    /// Notes the counts of writes and of missed registers that the members have been told.
    fn learn(&self, view: &View, reports: &Reports) {
        reports.iter().for_each(|(_, reported)| learn_counts(&self.cluster, &view.list, reported));
        damage::learn(&self.cluster, reports.iter().map(|(_, reported)| reported));
        for node in (0..view.list.entries.len() as u8).map(NodeIndex) {
            if let Some(missed) = reports.iter().map(|(_, reported)| missed_by(node, reported)).max() {
                self.cluster.history.note(node, |notes| notes.missed = missed);
            }
        }
    }

    fn report(&self, view: &View, reached: &[NodeIndex]) -> DaemonReport {
        let daemon = self.cluster.introduction.get().cloned().unwrap_or_default();
        let token = self.cluster.token_ahead().unwrap_or_default();
        let mut report = DaemonReport { daemon, token, ..DaemonReport::default() };
        for index in (0..view.list.entries.len() as u8).map(NodeIndex) {
            let Some((batcher, entry)) = self.cluster.batcher(index).zip(view.list.entry(index)) else {
                // Otherwise the next node with this index would seem to be gone for long.
                report.nodes.push(NodeReport { reached: true, ..NodeReport::default() });
                continue;
            };
            let node = batcher.node();
            let last = batcher.last_reply().filter(|last| last.incarnation == Some(entry.incarnation));
            report.nodes.push(NodeReport {
                reached: reached.contains(&index),
                incarnation: last.as_ref().and_then(|last| last.incarnation),
                writes: last.as_ref().map_or(0, |last| last.writes),
                saved_writes: last.map_or(0, |last| last.saved_writes),
            });
            // They stay with the daemon until a node can keep them.
            let (missed, has_overflowed) =
                if reached.is_empty() { Default::default() } else { batcher.take_misses() };
            if has_overflowed {
                tracing::warn!(
                    node = %node.index(),
                    "the node has missed more changes than this daemon can note; anti-entropy will find the others"
                );
            }
            if !missed.is_empty() && needs_notes(&view.list, index, entry) {
                report.missed.push((node.index(), missed));
            }
        }
        report
    }

    /// Puts out nodes that no daemon has reached for long, and those whose outage lets garbage fill the others.
    /// `degraded_for` is the time since this daemon could use all nodes.
    async fn put_out(&self, view: &View, reports: &Reports, degraded_for: Duration) {
        let cluster = &self.cluster;
        let is_connected =
            |node| cluster.batcher(node).is_some_and(|link| matches!(link.state(), NodeState::Ready(_)));
        let listed = view.list.nodes().filter(|(_, entry)| entry.state != MemberState::Out);
        let missing: Vec<_> = listed.filter(|(node, _)| !cluster.is_reachable(view, *node)).collect();
        let will_join = |node| is_connected(node) && cluster.can_join(view, node);
        // During a join or a removal, the garbage would stay anyway.
        let helps =
            view.list.servers.removing().is_none() && !missing.iter().any(|(node, _)| will_join(*node));
        let parked = cluster.backlog.lock().parked;
        let mut memories = reports.iter().filter_map(|(node, _)| cluster.batcher(*node)?.node().memory_use());
        let is_crowded = helps && memories.any(|memory| memory.is_crowded_by(parked));
        let out_after = if is_crowded { self.out_after.min(CROWDED_OUT_AFTER) } else { self.out_after };
        mutant!(NeverOut, return);
        for (node, entry) in missing {
            let peers = reports.iter().filter_map(|(_, reported)| reported.nodes.get(usize::from(node.0)));
            let is_gone =
                peers.filter(|peer| peer.unreached > out_after).count() >= view.list.size().quorum();
            let is_due =
                if is_connected(node) { is_crowded && degraded_for > CROWDED_OUT_AFTER } else { is_gone };
            if !is_due {
                continue;
            }
            let drain = DrainOrder { daemon: cluster.proposer, mark: cluster.runtime.entropy.next_u64() };
            if rounds::change(cluster, Some(MemberChange::PutOut { node, was: *entry, drain })).await {
                let why = if is_crowded { "while garbage fills the others" } else { "for long" };
                tracing::warn!(%node, "no daemon could use it {why}: it is out, and must join again when it is back");
                cluster.views.request_refresh();
            }
        }
    }
}
