//! [`PersistenceCheck`]: whether a quorum has the member list on disk, and which nodes have weak settings.
//!
//! With `appendfsync everysec`, Redis begins an `fsync` within about a second of a write, or when
//! the last `fsync` has ended. So a write is on disk if the file was idle at some moment after it,
//! is idle again now, and more than that second has passed in between.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future;

use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListAnswer;
use crate::node::operation::Record;
use crate::node::persistence::{FileState, MarkChange, OLD_FILES};
use crate::node::{Persistence, SyncPolicy};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};

/// Longer than it takes Redis to begin an `fsync` after a write.
const BEGINS_WITHIN: Duration = Duration::from_millis(1_250);
/// Redis begins no `fsync` while its clock is behind the time of the last one. Linux then writes the file by itself
/// within this time: `vm.dirty_expire_centisecs` and `vm.dirty_writeback_centisecs`, and a margin.
const WRITTEN_BACK_WITHIN: Duration = Duration::from_secs(40);
/// Time between two looks at the settings.
const SETTINGS_EVERY: Duration = Duration::from_secs(2);
/// The same if all servers hide them. Each refusal goes into their logs.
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
    /// The nodes that had an abandoned file then, and have not been asked to rewrite it since.
    unrewritten: Vec<NodeIndex>,
    /// The nodes that were [weakened](Persistence::weakened) then.
    weakened: BTreeMap<NodeIndex, WeakenedNode>,
}

struct WeakenedNode {
    mark: u64,
    /// The incarnation in which it has the note of its policy.
    noted_in: Option<Incarnation>,
    /// The first look after that which has found its file in use. During a first rewrite, a restart would load the old one.
    written_by: Option<Moment>,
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
        let (size, clock) = (list.size(), &cluster.runtime.clock);
        let nodes: Vec<_> =
            answers.iter().map(|answer| answer.node).filter(|node| size.contains(*node)).collect();
        // A report is also a write. Up to Redis 7.0.10, the end of a rewrite leaves the file unsynced until the next one.
        let witnesses = rounds::witnesses(cluster, nodes.clone()).await;
        let asked = clock.now();
        let disks = self.look(cluster, nodes).await;
        let (mut saved, mut at_once) = (0, 0);
        for (node, disk) in disks {
            let Some(witness) = witnesses.of(node) else { continue };
            let has_list = answers.iter().any(|answer| {
                answer.node == node
                    && answer.ballot() == record.ballot
                    && list.counts(node, answer.incarnation)
            });
            let is_at_once = saves_at_once(list, node, disk);
            let may_sync = disk.policy != Some(SyncPolicy::Never) && !awaits_note(list, node, disk);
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
        let has_old_files = answers.iter().any(|answer| cluster.history.notes(answer.node).has_old_files);
        let is_due =
            cluster.runtime.clock.now() >= self.settings_due && (has_old_files || !cluster.duty.gives_way());
        if is_due && (list.has_evidence() || has_old_files) {
            let members = answers.iter().filter(|answer| list.counts(answer.node, answer.incarnation));
            self.look(cluster, members.map(|answer| answer.node).collect()).await;
        }
        self.rewrite_old_files(cluster, answers).await;
        self.confirm_weak_policies(cluster, list, answers).await;
        // Only a fresh look counts. Otherwise two daemons would undo each other's notes.
        let mut policies = Vec::new();
        for (node, policy) in std::mem::take(&mut self.policies) {
            // The mark comes first, so that no daemon sees the note without it.
            let is_weakened =
                policy == SyncPolicy::Never && list.has_evidence() && list.noted_policy(node) != policy;
            let mark = || MarkChange::Store(cluster.runtime.entropy.next_u64());
            match cluster.batcher(node).filter(|_| is_weakened) {
                Some(link) if !link.node().mark_weakened(mark()).await => {}
                Some(_) | None => policies.push((node, policy)),
            }
        }
        let change = MemberChange::NotePolicies { was: list.leases.mark, policies };
        change.apply(list).map(|_| change)
    }

    /// An abandoned file looks like that of a server that synced until the power failed, and a recovery from it would
    /// deny the loss. So it is rewritten as soon as the server's own list says that it never syncs.
    async fn rewrite_old_files(&mut self, cluster: &Cluster, answers: &[ListAnswer]) {
        mutant!(OldFilesStay, return);
        let is_noted = |node: &mut NodeIndex| {
            let own = answers.iter().find(|answer| answer.node == *node).and_then(ListAnswer::list);
            own.is_some_and(|own| own.noted_policy(*node) == SyncPolicy::Never)
        };
        let links: Vec<_> =
            self.unrewritten.extract_if(.., is_noted).filter_map(|node| cluster.batcher(node)).collect();
        future::join_all(links.iter().map(|link| link.node().rewrite_old_file())).await;
    }

    /// A server that has stopped syncing does not sync the note of that either. Linux has written the note once the
    /// server has had it for long enough.
    async fn confirm_weak_policies(&mut self, cluster: &Cluster, list: &MemberList, answers: &[ListAnswer]) {
        let now = cluster.runtime.clock.now();
        for answer in answers.iter().filter(|answer| list.counts(answer.node, answer.incarnation)) {
            let Some(node) = self.weakened.get_mut(&answer.node) else { continue };
            let has_note =
                answer.list().is_some_and(|own| own.noted_policy(answer.node) == SyncPolicy::Never);
            // If a list in between has lacked the note, the server has another mark.
            let noted_in = answer.incarnation.filter(|_| has_note);
            if node.noted_in != noted_in {
                (node.noted_in, node.written_by) = (noted_in, None);
            }
            let is_on_disk = node.written_by.is_some_and(|since| now.since(since) > WRITTEN_BACK_WITHIN);
            if is_on_disk && let Some(link) = cluster.batcher(answer.node) {
                link.node().mark_weakened(MarkChange::Remove(node.mark)).await;
            }
        }
    }

    async fn look(&mut self, cluster: &Cluster, nodes: Vec<NodeIndex>) -> Vec<(NodeIndex, Persistence)> {
        let disks = rounds::persistence(cluster, nodes).await;
        self.policies =
            disks.iter().filter_map(|(node, disk)| Some((*node, disk.settled_policy()?))).collect();
        let abandoned = disks.iter().filter(|(_, disk)| disk.file == FileState::Abandoned);
        self.unrewritten = abandoned.map(|(node, _)| *node).collect();
        for (node, disk) in &disks {
            self.follow_mark(*node, *disk, cluster.runtime.clock.now());
            let has_old_files = disk.file == FileState::Abandoned;
            if has_old_files && !cluster.history.notes(*node).has_old_files {
                tracing::warn!(node = node.0, "{OLD_FILES}");
            }
            cluster.history.note(*node, |notes| notes.has_old_files = has_old_files);
        }
        let are_hidden = !disks.is_empty() && disks.iter().all(|(_, disk)| disk.policy.is_none());
        let pause = if are_hidden { HIDDEN_SETTINGS_EVERY } else { SETTINGS_EVERY };
        self.settings_due = cluster.runtime.clock.now() + pause;
        disks
    }

    fn follow_mark(&mut self, node: NodeIndex, disk: Persistence, now: Moment) {
        let earlier = self.weakened.remove(&node);
        let Some(mark) = disk.weakened else { return };
        let new = WeakenedNode { mark, noted_in: None, written_by: None };
        let mut weakened = earlier.filter(|earlier| earlier.mark == mark).unwrap_or(new);
        if weakened.noted_in.is_some() && disk.file != FileState::Unsettled {
            weakened.written_by.get_or_insert(now);
        }
        self.weakened.insert(node, weakened);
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
    mutant!(OldFilesTrusted, let disk = Persistence { file: FileState::Idle, ..disk });
    match disk.settled_policy() {
        // The note of its policy reaches that file only by a rewrite, which may fail.
        _ if disk.file == FileState::Abandoned => false,
        _ if awaits_note(list, node, disk) => false,
        Some(SyncPolicy::Always) => true,
        // A restart may bring back other settings. Then only the list tells the recovery about these.
        Some(SyncPolicy::Never) => !list.has_evidence() || list.noted_policy(node) == SyncPolicy::Never,
        Some(SyncPolicy::EverySecond) | None => false,
    }
}

/// Whether a node has stopped syncing, and its disk may not say so yet. A daemon that may not read the settings takes the
/// policy from the list.
fn awaits_note(list: &MemberList, node: NodeIndex, disk: Persistence) -> bool {
    mutant!(NoteNotSaved, return false);
    let policy = disk.policy.unwrap_or(list.noted_policy(node));
    disk.weakened.is_some() && policy == SyncPolicy::Never && list.has_evidence()
}
