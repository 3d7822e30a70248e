//! [`OwnGarbage`]: removes the free locks and done items that this daemon has written.
//!
//! The daemon has seen all members accept them, so it needs neither the due index nor the members' ballots. It
//! may drop a note at any time, because [`super::garbage_collection`] finds the record a few seconds later.
//! `docs/internals/design/maintenance.md#a-daemons-own-garbage` has the reasons.

use std::sync::Arc;
use std::time::Duration;

use super::removal::{PAGE, allows_removal, remove};
use crate::consensus::cluster::Cluster;
use crate::consensus::machine::FreeMemory;
use crate::consensus::members::View;
use crate::node::garbage_notes::{KEPT_MIN, NotedMembers};
use crate::runtime::mutant;
use crate::types::token::Ballot;

const INTERVAL: Duration = Duration::from_secs(1);
/// The removals of one interval are spread over this time, so that a call waits behind one page at most.
const SPREAD: Duration = Duration::from_millis(800);
/// A server that syncs every second has a write on its disk after this time.
const SYNCED_AFTER: Duration = Duration::from_secs(2);

/// The task of one daemon.
pub(super) struct OwnGarbage {
    cluster: Arc<Cluster>,
    /// The member list of the notes.
    list: Ballot,
    /// The number of the nodes' [setbacks](crate::node::tracker::NodeTracker::clock_setbacks) before the notes.
    setbacks: u64,
}

impl OwnGarbage {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, list: Ballot::ZERO, setbacks: 0 }
    }

    /// Runs until the daemon stops.
    pub(super) async fn run(mut self) {
        let clock = self.cluster.runtime.clock.clone();
        loop {
            let next = clock.now() + INTERVAL;
            self.collect().await;
            clock.sleep_until(next).await;
        }
    }

    async fn collect(&mut self) {
        let cluster = self.cluster.clone();
        let notes = &cluster.connections.garbage;
        // A removal would end the standby, which costs more than the due index does.
        let Some(view) = cluster.views.current().filter(|_| !cluster.duty.stands_by()) else {
            notes.set_members(None);
            return notes.clear();
        };
        if !self.are_notes_valid(&view) {
            // No answer under the old list may come between the two steps.
            notes.set_members(None);
            notes.clear();
        }
        let is_ordinary = self.may_remove(&view) && cluster.free_memory() == FreeMemory::Everywhere;
        mutant!(NotedInAnOutage, let is_ordinary = true);
        notes.set_members(is_ordinary.then(|| members_of(&view)));
        let records = notes.take_due(cluster.runtime.clock.slow_now());
        let began = cluster.runtime.clock.now();
        let pages = records.len().div_ceil(PAGE) as u32;
        for (number, page) in (0..).zip(records.chunks(PAGE)) {
            cluster.runtime.clock.sleep_until(began + SPREAD * number / pages).await;
            if !self.may_remove(&view) || !self.have_synced(&view) {
                return;
            }
            remove(&cluster, &view, page.to_vec()).await;
        }
    }

    /// Whether the list and the nodes' clocks are as at the last call. After a setback, one node would keep a done
    /// item that the others remove, and a repair would bring its id back.
    fn are_notes_valid(&mut self, view: &View) -> bool {
        let setbacks = self.cluster.batchers().iter().map(|link| link.clock_setbacks()).sum();
        let has_same_list = std::mem::replace(&mut self.list, view.vid) == view.vid;
        mutant!(NotesOutliveList, let has_same_list = true);
        let has_same_clocks = std::mem::replace(&mut self.setbacks, setbacks) == setbacks;
        mutant!(NotesOutliveSetback, let has_same_clocks = true);
        has_same_list && has_same_clocks
    }

    fn may_remove(&self, view: &View) -> bool {
        allows_removal(view) && view.members().all(|node| self.cluster.is_reachable(view, node))
    }

    /// Whether each member has answered since the latest write that can be due was [`SYNCED_AFTER`] old.
    fn have_synced(&self, view: &View) -> bool {
        mutant!(ForgottenBeforeSync, return true);
        let now = self.cluster.runtime.clock.slow_now();
        view.members().all(|node| {
            let last = self.cluster.batcher(node).and_then(|link| link.last_reply());
            last.is_some_and(|last| {
                view.counts(node, last.incarnation) && now.since(last.sent) < KEPT_MIN - SYNCED_AFTER
            })
        })
    }
}

fn members_of(view: &View) -> NotedMembers {
    let with_id = |node| Some((node, view.list.entry(node)?.incarnation));
    NotedMembers { list: view.vid, members: view.members().filter_map(with_id).collect() }
}
