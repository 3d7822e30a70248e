//! [`PersistenceCheck`]: whether a quorum has the member list on disk, and which nodes have weak settings.
//!
//! With `appendfsync everysec`, Redis begins an `fsync` within about a second of a write, or when
//! the last `fsync` has ended. So a write is on disk if the file was idle at some moment after it,
//! is idle again now, and more than that second has passed in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListAnswer;
use crate::node::operation::Record;
use crate::node::persistence::{FileState, STOPPED_SYNCING};
use crate::node::{Persistence, SyncPolicy};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;

/// Longer than it takes Redis to begin an `fsync` after a write.
const BEGINS_WITHIN: Duration = Duration::from_millis(1_250);
/// Redis begins no `fsync` while its clock is behind the time of the last one. Linux then writes the file by itself
/// within this time: `vm.dirty_expire_centisecs` and `vm.dirty_writeback_centisecs`, and a margin.
const WRITTEN_BACK_WITHIN: Duration = Duration::from_secs(40);
/// Time between two looks at the settings.
const SETTINGS_EVERY: Duration = Duration::from_secs(2);
/// The same if all servers hide them, and that refuses no call. Each refusal goes into their logs.
const HIDDEN_SETTINGS_EVERY: Duration = Duration::from_secs(60);

/// What this daemon knows about the disks of the nodes.
#[derive(Default)]
pub struct PersistenceCheck {
    /// The mark of the lease limits that must be on disk.
    mark: u64,
    /// For each node that has the list with these limits: when its file was first idle, and for how long after that
    /// its clock is behind.
    idle: BTreeMap<NodeIndex, (Moment, Duration)>,
    settings_due: Moment,
    /// The policies at the latest look.
    policies: Vec<(NodeIndex, SyncPolicy)>,
    /// The weak policies in the latest list.
    noted: Option<Vec<(NodeIndex, SyncPolicy)>>,
    /// The policies that this daemon has seen since those have changed. For other nodes, the list knows better.
    seen: BTreeMap<NodeIndex, SyncPolicy>,
    /// Whether the daemon adds no data unless a quorum syncs each write.
    requires_sync: bool,
    /// The nodes that this daemon has seen sync.
    have_synced: BTreeSet<NodeIndex>,
}

/// Whether writes are on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// q members have this list, or one with the same lease limits, on disk. Members that never sync
    /// count as well, because a recovery does not rely on their files.
    pub by_quorum: bool,
    /// Every node that a recovery would rely on has each write on disk before it answers.
    pub at_once: bool,
}

impl PersistenceCheck {
    /// For a daemon that has not looked yet.
    pub fn new(requires_sync: bool) -> Self {
        Self { requires_sync, ..Self::default() }
    }

    /// Call this before the daemon uses a list. Returns whether it may. The settings may have changed while no daemon
    /// ran, so the first list must wait for those of each node that has answered.
    pub async fn prepare_for(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> bool {
        self.seen.retain(|node, _| list.entry(*node).is_some());
        if self.noted.as_ref() != Some(&list.weak_disks) {
            self.seen.clear();
            let has_all = self.look(cluster, list, answers).await.len() == answers.len();
            mutant!(ServesBeforeLook, let has_all = true);
            if self.requires_sync && self.noted.is_none() && !has_all {
                return false;
            }
            self.noted = Some(list.weak_disks.clone());
        }
        self.conclude(cluster, list);
        true
    }

    /// Asks the nodes whether they have saved this list.
    pub async fn check(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        record: &Record,
        answers: &[ListAnswer],
    ) -> Saved {
        if self.mark != list.leases.mark {
            (self.mark, self.idle) = (list.leases.mark, BTreeMap::new());
        }
        let size = list.size();
        let clock = &cluster.runtime.clock;
        let nodes: Vec<_> =
            answers.iter().map(|answer| answer.node).filter(|node| size.contains(*node)).collect();
        // A report is also a write. Up to Redis 7.0.10, the end of a rewrite leaves the file unsynced until the next one.
        let witnesses = rounds::witnesses(cluster, nodes).await;
        let asked = clock.now();
        let disks = self.look(cluster, list, answers).await;
        let mut saved = 0;
        let mut at_once = 0;
        for (node, disk) in disks {
            let Some(witness) = witnesses.of(node) else { continue };
            let has_list = answers.iter().any(|answer| {
                answer.node == node
                    && answer.ballot() == record.ballot
                    && list.counts(node, answer.incarnation)
            });
            let is_at_once = saves_at_once(list, node, disk);
            let may_sync = disk.policy != Some(SyncPolicy::Never);
            let is_idle = has_list && disk.file == FileState::Idle && may_sync;
            let behind = witness.reported.clock_behind;
            mutant!(SetbackSyncs, let behind = Duration::ZERO);
            let is_synced = is_idle && asked >= self.saved_from(node, clock.now(), behind);
            at_once += usize::from(is_at_once);
            saved += usize::from(has_list && is_at_once || is_synced);
        }
        Saved { by_quorum: saved >= size.quorum(), at_once: at_once == size.nodes() }
    }

    /// The change that notes the present policies in the list, if they differ. Asks the nodes now and then.
    pub async fn note_policies(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> Option<MemberChange> {
        self.have_synced.retain(|node| list.entry(*node).is_some());
        // Daemons that are off duty look only to keep what they have seen themselves true.
        let has_warned = answers.iter().any(|answer| cluster.history.notes(answer.node).has_stopped_syncing);
        let has_reason = !cluster.duty.gives_way() || has_warned || self.differs_from(list);
        if has_reason && cluster.runtime.clock.now() >= self.settings_due {
            self.look(cluster, list, answers).await;
        }
        // Only a fresh look counts. Otherwise two daemons would undo each other's notes.
        let policies = std::mem::take(&mut self.policies);
        let change = MemberChange::NotePolicies { was: list.leases.mark, policies };
        change.apply(list).map(|_| change)
    }

    /// Whether this daemon has seen a policy that the list lacks. No change of the list may tell it of the next one.
    pub fn differs_from(&self, list: &MemberList) -> bool {
        self.seen
            .iter()
            .any(|(node, policy)| list.entry(*node).is_some() && list.noted_policy(*node) != *policy)
    }

    async fn look(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> Vec<(NodeIndex, Persistence)> {
        let disks = rounds::persistence(cluster, rounds::nodes_of(answers)).await;
        self.policies.clear();
        for &(node, disk) in &disks {
            cluster.history.note(node, |notes| notes.is_rewriting = disk.file == FileState::Unsettled);
            let known = self.known(list, node);
            let mut policy = disk.policy_after(known);
            if answers.iter().any(|answer| answer.node == node && list.counts(node, answer.incarnation)) {
                disk.settled_policy().inspect(|policy| self.warn_if_stopped(cluster, node, *policy));
            } else {
                // A recovery may yet use the files that it has written under its earlier settings.
                policy = policy.min(known);
            }
            self.policies.push((node, policy));
        }
        self.seen.extend(self.policies.iter().copied());
        self.conclude(cluster, list);
        let are_hidden = !disks.is_empty() && disks.iter().all(|(_, disk)| disk.policy.is_none());
        let may_rest = are_hidden && cluster.durability.takes_additions();
        let pause = if may_rest { HIDDEN_SETTINGS_EVERY } else { SETTINGS_EVERY };
        self.settings_due = cluster.runtime.clock.now() + pause;
        disks
    }

    fn known(&self, list: &MemberList, node: NodeIndex) -> SyncPolicy {
        self.seen.get(&node).copied().unwrap_or_else(|| list.noted_policy(node))
    }

    fn conclude(&self, cluster: &Cluster, list: &MemberList) {
        if self.requires_sync {
            cluster.durability.update(list.size(), |node| self.known(list, node));
        }
    }

    fn warn_if_stopped(&mut self, cluster: &Cluster, node: NodeIndex, policy: SyncPolicy) {
        self.have_synced.extend((policy > SyncPolicy::Never).then_some(node));
        let has_stopped = policy == SyncPolicy::Never && self.have_synced.contains(&node);
        match (cluster.history.notes(node).has_stopped_syncing, has_stopped) {
            (false, true) => tracing::warn!(node = node.0, "{STOPPED_SYNCING}"),
            (true, false) => tracing::info!(node = node.0, "the server syncs its append-only file again"),
            (false, false) | (true, true) => return,
        }
        cluster.history.note(node, |notes| notes.has_stopped_syncing = has_stopped);
    }

    /// Notes that a node's file is idle `now`. Returns from when on an idle file shows that the list is on disk.
    fn saved_from(&mut self, node: NodeIndex, now: Moment, behind: Duration) -> Moment {
        let (first, setback) = self.idle.entry(node).or_insert((now, behind));
        if !behind.is_zero() {
            *setback = (*setback).max(now.since(*first) + behind);
        }
        *first + (BEGINS_WITHIN + *setback).min(WRITTEN_BACK_WITHIN)
    }
}

/// Whether a node has each write on disk before it answers, or no recovery will rely on its files.
fn saves_at_once(list: &MemberList, node: NodeIndex, disk: Persistence) -> bool {
    mutant!(
        RewriteCountsAsSaved,
        if disk.file == FileState::Unsettled {
            return true;
        }
    );
    match disk.settled_policy() {
        Some(SyncPolicy::Always) => true,
        // A restart may bring back other settings. Then only the list tells the recovery about these.
        Some(SyncPolicy::Never) => list.noted_policy(node) == SyncPolicy::Never,
        Some(SyncPolicy::EverySecond) | None => false,
    }
}
