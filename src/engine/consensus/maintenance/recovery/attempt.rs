//! [`Attempt`]: one attempt to recover the cluster.
//!
//! The nodes promise a new member list, so that no older round can go on. The sources get each other's records. Then
//! the list is confirmed, and the other nodes join.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, select_biased};

use super::inquiry::Inquiry;
use super::progress::MergeProgress;
use super::report::LOSS_REPORTED_FOR;
use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::copy::Transfer;
use crate::consensus::maintenance::rounds;
use crate::consensus::maintenance::walk::{self, Sources};
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::evidence::{RecoveryVerdict, Wait};
use crate::consensus::members::list_state::ListState;
use crate::consensus::members::witnesses::Witnesses;
use crate::consensus::members::{ClusterLevel, LeaseLimits, Member, MemberList, MemberState, RecoveryLoss};
use crate::node::operation::{Accept, Answer, DaemonReport, Operation, Record, Stamp};
use crate::runtime::mutant;
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::quorum::ClusterSize;
use crate::types::token::Ballot;

/// Under which condition an attempt may go on.
pub(super) enum Permission {
    /// The settings allow it, if these nodes take part.
    Settings { nodes: Vec<NodeIndex>, may_lose_data: bool },
    /// An operator has agreed to the plan with this id.
    Plan(String),
}

pub(super) struct Attempt<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) size: ClusterSize,
    pub(super) permission: Permission,
}

impl Attempt<'_> {
    /// Recovers the cluster. Sets `joins` to the ids that it makes for joining nodes.
    pub(super) async fn run(&self, joins: &mut Vec<Incarnation>) -> Result<(), &'static str> {
        let cluster = self.cluster;
        let size = self.size;
        let ballot = cluster.next_ballot();
        let mut promised = rounds::promises(cluster, ballot).await;
        let state = ListState::of(&promised, cluster.connections.configured);
        promised.retain(|answer| size.contains(answer.node));
        let nodes = rounds::nodes_of(&promised);
        if nodes.len() < size.quorum() {
            return Err("not all nodes gave a promise");
        }
        let (record, mut list) = match state {
            ListState::TooFew { record, list, .. } => (record, list),
            ListState::Unfinished { record, list } | ListState::Committed { record, list, .. }
                if list.is_recovering() =>
            {
                (record, list)
            }
            // Another daemon was faster.
            _ => return Ok(()),
        };
        if list.size() != size {
            return Err("the size of the cluster has changed");
        }
        // A join or drain for it may rely on data that is lost.
        list.cancel_resize();
        if list.founding && !list.is_recovering() {
            return Err("the cluster was never completely founded");
        }
        let inquiry = Inquiry::of(cluster, &list, &promised)
            .await
            .ok_or("not all nodes reported which data they have")?;
        self.check_permission(&inquiry)?;
        let verdict = inquiry.evidence.verdict();
        let new = self.new_list(&inquiry, &verdict, ballot);
        self.store_sightings(&list, &new, &inquiry.witnesses).await?;
        tracing::error!(
            sources = verdict.sources.len(),
            loss = %verdict.outcome.loss,
            "too many nodes have restarted or lost data: recovering the cluster with the data that the nodes still have"
        );
        let have_kept_running =
            rounds::watch_runs(cluster, [&verdict.sources[..], &verdict.refilled].concat());
        let accept = Operation::Accept(Arc::new(accept_of(ballot, &record, &list, &new)));
        self.follow_plan(&inquiry, &new);
        let accepted = cluster.ask_each(nodes.clone(), &accept).await;
        if accepted.iter().filter(|(_, _, answer)| *answer == Answer::Accepted).count() < nodes.len() {
            return Err("not all nodes accepted the member list");
        }
        self.merge(&new, &verdict, ballot).await?;
        if !have_kept_running() {
            return Err("a node has restarted, or its connection has ended");
        }
        let joining = new.entries.iter().filter(|entry| entry.state == MemberState::Joining);
        *joins = joining.map(|entry| entry.incarnation).collect();
        let confirm = MemberChange::ConfirmRecovery { entries: new.entries.clone() };
        if rounds::change(cluster, Some(confirm)).await {
            Ok(())
        } else {
            Err("the member list could not be confirmed")
        }
    }

    /// Checks again with the servers that have promised. From here on, no other round changes them.
    fn check_permission(&self, inquiry: &Inquiry) -> Result<(), &'static str> {
        let takes_part = |node: &NodeIndex| inquiry.witnesses.of(*node).is_some();
        let would_lose = inquiry.may_lose_data();
        mutant!(LossJudgedOnce, let would_lose = false);
        match &self.permission {
            Permission::Settings { nodes, .. } if !nodes.iter().all(takes_part) => {
                Err("not all nodes gave a promise")
            }
            Permission::Settings { may_lose_data: false, .. } if would_lose => {
                Err("the servers have changed")
            }
            Permission::Plan(id) if *id != inquiry.plan_id() => {
                *self.cluster.recovery_requested.lock() = None;
                Err("the servers no longer fit the plan that the operator has seen")
            }
            Permission::Settings { .. } | Permission::Plan(_) => match inquiry.doubt(self.cluster) {
                Some(_) => Err("the servers have changed"),
                None => Ok(()),
            },
        }
    }

    /// Lets the operator's request hold for the next attempt, in case this one fails.
    fn follow_plan(&self, inquiry: &Inquiry, new: &MemberList) {
        mutant!(AttemptOutdatesPlan, return);
        let mut requested = self.cluster.recovery_requested.lock();
        if let Some((id, _)) = requested.as_mut().filter(|(id, _)| *id == inquiry.plan_id()) {
            *id = inquiry.plan_id_under(new);
        }
    }

    /// The list of the recovery. The nodes that get all data are members with a new incarnation, and the others must
    /// join.
    fn new_list(&self, inquiry: &Inquiry, verdict: &RecoveryVerdict, ballot: Ballot) -> MemberList {
        let old = &inquiry.list;
        let outcome = verdict.outcome;
        let mark = LeaseLimits::first_mark(ballot);
        let leases = match outcome.wait {
            Wait::Recorded => LeaseLimits { mark, ..old.leases },
            Wait::Longest => old.leases.uncertain(Duration::from_millis(old.ttl_max_ms), mark),
        };
        let entries = (0..old.entries.len() as u8).map(NodeIndex).map(|node| {
            let is_member = verdict.sources.contains(&node) || verdict.refilled.contains(&node);
            let state = match (is_member, inquiry.witnesses.of(node)) {
                (true, _) => MemberState::Member,
                (false, Some(_)) => MemberState::Joining,
                (false, None) => MemberState::Out,
            };
            Member { state, incarnation: rounds::fresh_incarnation(self.cluster) }
        });
        let has_lost_earlier =
            old.may_have_lost() && inquiry.in_use_since_recovery(ballot) < LOSS_REPORTED_FOR;
        mutant!(EarlierLossForgotten, let has_lost_earlier = false);
        let is_fresh = inquiry.unused().is_some_and(|unused| unused < super::report::RESTART_MAX);
        // Daemons send no reports during a recovery, so the files look older with each attempt. If all servers have
        // restarted since, they may have loaded a backup from the middle of the recovery.
        let has_kept_running = inquiry.witnesses.0.iter().any(|witness| witness.incarnation.is_some());
        let was_fresh = old.is_recovering() && old.has_lost_last_second() && has_kept_running;
        mutant!(FilesAgeInRecovery, let was_fresh = false);
        let is_fresh = is_fresh || was_fresh;
        let is_mild =
            outcome.wait == Wait::Recorded && is_fresh && (!has_lost_earlier || old.has_lost_last_second());
        let ordinal = match outcome.loss {
            RecoveryLoss::None if has_lost_earlier => MemberList::LOST_EARLIER,
            RecoveryLoss::None => MemberList::NOTHING_LOST,
            RecoveryLoss::LatestWrites if is_mild => MemberList::LOST_LAST_SECOND,
            _ => outcome.cause.map_or(0, MemberList::ordinal_of),
        };
        let level = ClusterLevel::latest();
        mutant!(RecoveryKeepsLevel, let level = old.level.clone());
        MemberList {
            entries: entries.collect(),
            founding: true,
            leases,
            recovery: Some(Stamp { ballot, ordinal }),
            wait_ms: (outcome.wait == Wait::Recorded).then_some(leases.running_ms),
            loss: outcome.loss.max(RecoveryLoss::LatestWrites),
            before: inquiry.next_before(),
            level,
            ..old.clone()
        }
    }

    /// Makes the locations of the new incarnation ids known before any node has the new list. Otherwise the
    /// nodes that don't get it would look like those of a copy.
    async fn store_sightings(
        &self,
        old: &MemberList,
        new: &MemberList,
        witnesses: &Witnesses,
    ) -> Result<(), &'static str> {
        let is_copy = !witnesses.0.iter().any(|witness| witnesses.is_original(old, witness));
        let sighted = new.nodes().flat_map(|(node, entry)| {
            let location = match witnesses.of(node) {
                Some(witness) => &*witness.location,
                // The known locations of a node that a copy lacks are those of the original.
                None => {
                    witnesses.locations(old, node).first().copied().filter(|_| !is_copy).unwrap_or_default()
                }
            };
            witnesses.sighted(node, entry.incarnation, location)
        });
        // Many failed attempts must not push out the sightings that the next one needs.
        let kept = old.nodes().flat_map(|(node, entry)| witnesses.sighted_before(node, entry.incarnation));
        let report = DaemonReport { sightings: kept.chain(sighted).collect(), ..DaemonReport::default() };
        let nodes = witnesses.0.iter().map(|witness| witness.node).collect();
        if rounds::reports(self.cluster, nodes, report).await.len() == witnesses.0.len() {
            Ok(())
        } else {
            Err("not all nodes stored the locations")
        }
    }

    async fn show_progress(&self, sources: &[NodeIndex], ballot: Ballot) -> Infallible {
        let mut progress = MergeProgress::default();
        loop {
            self.cluster.runtime.sleep(Duration::from_secs(1)).await;
            progress.update(self.cluster, sources, ballot).await;
        }
    }

    /// Gives each member of the new list the records of all sources.
    async fn merge(
        &self,
        list: &MemberList,
        verdict: &RecoveryVerdict,
        ballot: Ballot,
    ) -> Result<(), &'static str> {
        let RecoveryVerdict { sources, refilled, .. } = verdict;
        let target = |node: &NodeIndex| (*node, list.entries[usize::from(node.0)].incarnation);
        let all: Vec<_> = sources.iter().chain(refilled).map(target).collect();
        for (node, incarnation) in all.iter().copied() {
            // Outside a recovery, a join begins by removing the node's data.
            let recovery = sources.contains(&node).then_some(ballot);
            let begin = Operation::BeginJoin { list: ballot, incarnation, recovery };
            if !matches!(rounds::ask_one(self.cluster, node, &begin).await, Some((_, Answer::Accepted))) {
                return Err("a node refused to begin");
            }
        }
        let cluster = self.cluster;
        let nodes = &all[..sources.len()];
        mutant!(RecoversUnmerged, let nodes = &nodes[..0]);
        let copy = Transfer {
            sources: Sources {
                cluster,
                nodes,
                recovery: Some(ballot),
                patience: walk::PATIENCE,
                goes_on: &|| true,
            },
            targets: &all,
            size: list.size(),
            on_page: &|_| {},
        };
        let copied = select_biased! {
            copied = copy.all(0).fuse() => copied,
            never = self.show_progress(sources, ballot).fuse() => match never {},
        };
        copied.map_err(|_| "a copy was not complete")?;
        for (node, incarnation) in all.iter().copied() {
            copy.send(node, &Operation::EndJoin { incarnation })
                .await
                .map_err(|_| "a node could not finish")?;
        }
        Ok(())
    }
}

/// The accept of an attempt's list. Earlier attempts stay out of its history: no daemon has used their lists, and they
/// would push out those that daemons look for.
fn accept_of(ballot: Ballot, base: &Record, old: &MemberList, new: &MemberList) -> Accept {
    let accept = rounds::accept_of(ballot, ballot, Some(base), new);
    mutant!(AttemptsFillHistory, return accept);
    if old.is_recovering() { Accept { recent: base.recent.clone(), ..accept } } else { accept }
}
