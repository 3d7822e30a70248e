//! [`Inquiry`]: asks the servers for the evidence that a recovery decides by.

use std::time::Duration;

use futures::future;
use ring::digest;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::{noted_cluster, rounds};
use crate::consensus::members::evidence::{Evidence, Freshness, Holding, NodeEvidence, RecoveryOutcome};
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::witnesses::{RecoveryDoubt, Witness, Witnesses};
use crate::consensus::members::{Member, MemberList, MemberState, RecoveryLoss};
use crate::node::{Persistence, SyncPolicy};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::NodeIndex;
use crate::types::token::Ballot;

/// Another daemon's recovery is started over after this time without progress.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// A merge that has taken a step within this time is running.
const MOVING_WITHIN: Duration = Duration::from_secs(3);

/// The servers' answers at one time.
pub(super) struct Inquiry {
    /// The highest list, with the limits and weak disks of any later one that this daemon has used. The limits are at
    /// least those of its settings, which may have been raised since the files were written.
    pub(super) list: MemberList,
    pub(super) ballot: Ballot,
    pub(super) witnesses: Witnesses,
    pub(super) evidence: Evidence,
}

impl Inquiry {
    /// Asks the nodes that have given these answers. `None` if one of them fails.
    pub(super) async fn of(cluster: &Cluster, list: &MemberList, answers: &[ListAnswer]) -> Option<Self> {
        let nodes = rounds::nodes_of(answers);
        let asked = future::join(rounds::witnesses(cluster, nodes.clone()), disks(cluster, nodes));
        let (witnesses, disks) = asked.await;
        if witnesses.0.len() < answers.len() {
            return None;
        }
        let ballot = answers.iter().map(ListAnswer::ballot).max().unwrap_or(Ballot::ZERO);
        let later = cluster.views.current().filter(|view| view.list.id == list.id && view.vid > ballot);
        let mut list = list.clone();
        if let Some(view) = &later {
            list.ttl_max_ms = list.ttl_max_ms.max(view.list.ttl_max_ms);
            for (node, policy) in &view.list.weak_disks {
                list.note_policy(*node, list.noted_policy(*node).min(*policy));
            }
        }
        let own = cluster.own_ttls.get();
        mutant!(OwnLimitsIgnored, let own = None);
        if let Some(own) = own {
            list.ttl_max_ms = list.ttl_max_ms.max(millis(own.max));
            if own.default > Duration::from_millis(list.leases.running_ms) {
                list.leases = list.leases.uncertain(own.default, list.leases.mark);
            }
        }
        // Only an adoption writes a list that needs no confirmation and follows no other.
        let mut records = answers.iter().filter_map(|answer| answer.record.as_ref());
        let is_adopted =
            !list.founding && records.any(|it| it.ballot == ballot && it.recent == [Ballot::ZERO]);
        mutant!(AdoptedVouch, let is_adopted = false);
        let evidence_of = |node| NodeEvidence {
            node,
            holding: witnesses
                .of(node)
                .map_or(Holding::Silent, |it| holding(cluster, &list, &witnesses, it, is_adopted)),
            is_drained: list.is_drained(node),
            policy: witnesses.of(node).and_then(|witness| policy(&list, &disks, witness)),
        };
        let noted = noted_cluster::of_these_servers(cluster);
        let evidence = Evidence {
            size: list.size(),
            nodes: list.size().indexes().map(evidence_of).collect(),
            lacks_known_list: later.is_some()
                || noted.is_some_and(|note| note.id != list.id || note.last.vid > ballot),
            earlier: list.is_recovering().then(|| RecoveryOutcome::of(&list)),
        };
        Some(Self { list, ballot, witnesses, evidence })
    }

    /// Why these servers may not be the cluster's.
    pub(super) fn doubt(&self, cluster: &Cluster) -> Option<RecoveryDoubt> {
        let configured = cluster.connections.configured_locations();
        let moved =
            noted_cluster::note_of(cluster).filter(|note| note.has_left(self.ballot, &self.list, configured));
        self.witnesses
            .allow_recovery(&self.list)
            .err()
            .or(moved.map(|note| RecoveryDoubt::Moved(note.servers)))
    }

    /// Whether a recovery would report a possible loss.
    pub(super) fn may_lose_data(&self) -> bool {
        self.evidence.verdict().outcome.loss != RecoveryLoss::None
    }

    /// Whether some daemon's attempt is making progress.
    pub(super) fn is_under_way(&self) -> bool {
        self.has_merged_within(STALLED_AFTER)
    }

    /// Whether that attempt has just merged a page, so that it may be about to confirm its list.
    pub(super) fn is_merging_now(&self) -> bool {
        self.has_merged_within(MOVING_WITHIN)
    }

    fn has_merged_within(&self, length: Duration) -> bool {
        let mut joins = self.witnesses.0.iter().filter_map(|witness| witness.reported.join);
        self.list.is_recovering() && joins.any(|join| join.idle < length)
    }

    /// The [`MemberList::before`] of a new attempt. It passes on which nodes are trusted, because the attempt changes
    /// their ids and counts of writes. See `docs/internals/design/recovery.md#interrupted-attempts`.
    pub(super) fn next_before(&self) -> Vec<Member> {
        let mut before = self.list.entries_before_recovery().to_vec();
        for witness in &self.witnesses.0 {
            let Some(entry) = before.get_mut(usize::from(witness.node.0)) else { continue };
            if self.witnesses.has_kept_all(&self.list, witness) {
                mutant!(AttemptForgetsIds, continue);
                let incarnation = witness.whole_incarnation().unwrap_or(entry.incarnation);
                *entry = Member { state: MemberState::Member, incarnation };
            } else {
                mutant!(DistrustForgotten, continue);
                entry.state = MemberState::Joining;
            }
        }
        before
    }

    /// The time since the last report of a daemon in the nodes' data, by wall clocks.
    pub(super) fn unused(&self) -> Option<Duration> {
        let peers = self.witnesses.0.iter().flat_map(|witness| &witness.reported.nodes);
        peers.filter(|peer| peer.incarnation.is_some()).map(|peer| peer.unreached).min()
    }

    /// The time from the list's recovery to the last report of a daemon, by wall clocks. `now` is a new ballot.
    pub(super) fn in_use_since_recovery(&self, now: Ballot) -> Duration {
        let stamp = self.list.recovery.filter(|_| !self.list.is_recovering());
        let age = stamp.map_or(Duration::ZERO, |stamp| now.token.since(stamp.ballot.token));
        age.saturating_sub(self.unused().unwrap_or(age))
    }

    /// Names this outage, and what a recovery would keep and lose. Each outage ends with new incarnation ids.
    pub(super) fn plan_id(&self) -> String {
        self.plan_id_under(&self.list)
    }

    /// The id that the same plan has once the servers have this list of an attempt.
    pub(super) fn plan_id_under(&self, list: &MemberList) -> String {
        let verdict = self.evidence.verdict();
        // Without a node that is being added, which an attempt takes out of the list.
        let entry = |node: NodeIndex| list.entries_before_recovery().get(usize::from(node.0));
        let ids: Vec<_> = list.size().indexes().filter_map(entry).map(|entry| entry.incarnation).collect();
        mutant!(PlanOutlastsOutage, let ids = Vec::new());
        let kept = |node: &NodeEvidence| match node.holding {
            Holding::Silent => None,
            Holding::Nothing | Holding::Short | Holding::Holes(_) => Some(false),
            Holding::Kept(_) => Some(true),
        };
        let nodes: Vec<_> = self.evidence.nodes.iter().map(kept).collect();
        let plan = rmp_serde::to_vec(&(list.id, ids, nodes, verdict.outcome.loss));
        let sum = digest::digest(&digest::SHA256, &plan.expect("MessagePack can hold all of it"));
        sum.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

fn holding(
    cluster: &Cluster,
    list: &MemberList,
    witnesses: &Witnesses,
    witness: &Witness,
    is_adopted: bool,
) -> Holding {
    let Some(incarnation) = witnesses.kept_incarnation(list, witness) else {
        return match witness.reported.key_loss {
            Some(cause) => Holding::Holes(cause),
            None if witnesses.has_files_of_member(list, witness) => Holding::Short,
            None => Holding::Nothing,
        };
    };
    let sent = cluster.batcher(witness.node).map_or(0, |link| link.saved_writes(incarnation));
    mutant!(LossDenied, let sent = 0);
    let is_copy = witness.reported.is_copy;
    mutant!(ReplicasVouch, let is_copy = false);
    let is_in_place = witnesses.is_original(list, witness) && !is_adopted;
    mutant!(ReportsNeeded, let is_in_place = is_in_place && witnesses.have_heard_of(witness.node, incarnation));
    // The first attempt has checked where the server is, and its outcome stays. But a copy may be from the middle of a
    // recovery that has ended long ago.
    let is_known = !is_copy && (list.is_recovering() || is_in_place);
    mutant!(CopiesVouch, let is_known = true);
    Holding::Kept(match (witness.incarnation == Some(incarnation), witness.reported.writes < sent) {
        // The gate checks the count of a server that has not restarted, and calls may have raised it since.
        (false, true) => Freshness::Behind,
        _ if is_known => Freshness::Current,
        _ => Freshness::Unknown,
    })
}

/// Asks twice if an answer is missing, because an unknown policy costs the long wait.
async fn disks(cluster: &Cluster, nodes: Vec<NodeIndex>) -> Vec<(NodeIndex, Persistence)> {
    let mut disks = rounds::persistence(cluster, nodes.clone()).await;
    let missing = nodes.into_iter().filter(|node| disks.iter().all(|(other, _)| other != node)).collect();
    disks.extend(rounds::persistence(cluster, missing).await);
    disks
}

fn policy(list: &MemberList, disks: &[(NodeIndex, Persistence)], witness: &Witness) -> Option<SyncPolicy> {
    let node = witness.node;
    let (_, disk) = disks.iter().find(|(other, _)| *other == node)?;
    // A rewrite says nothing against the file that the server has loaded. Whether it has loaded one is in its holding.
    let now = disk.policy;
    mutant!(RewriteHidesPolicy, let now = disk.settled_policy());
    let now = now?;
    mutant!(WeakDisksForgotten, return Some(now));
    Some(now.min(list.noted_policy(node)))
}
