//! [`View`]: the member list that a daemon uses, and [`Views`], which holds the latest one.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use event_listener::{Event, EventListener};

use super::{MemberList, MemberState};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::level::Level;
use crate::types::token::Ballot;

/// A member list that this daemon has read as committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The ballot that made the list. Each batch names it, and nodes with another list refuse the
    /// batch.
    pub vid: Ballot,
    /// The list.
    pub list: MemberList,
    /// Whether new locks may be granted. `false` after a founding or recovery, until every lease
    /// from before has expired.
    pub grants: bool,
}

impl View {
    /// The nodes that are members.
    pub fn members(&self) -> impl Iterator<Item = NodeIndex> {
        let is_member =
            |node: &NodeIndex| self.list.entry(*node).is_some_and(|entry| entry.state == MemberState::Member);
        self.list.size().indexes().filter(is_member)
    }

    /// Whether an answer of this node counts, if it gave the answer with this incarnation.
    pub fn counts(&self, node: NodeIndex, incarnation: Option<Incarnation>) -> bool {
        self.list.counts(node, incarnation)
    }

    /// Whether the cluster was recovered, adopted or founded again since an earlier view, so that data may be lost.
    pub fn has_recovered_since(&self, then: &View) -> bool {
        let (then, now) = (&then.list, &self.list);
        then.id != now.id || then.recovery != now.recovery && now.recovery.is_some()
    }
}

/// The latest [`View`], and requests for a newer one. Rounds read the view and make the requests;
/// the membership task handles the requests and installs new views.
#[derive(Default)]
pub struct Views {
    current: ArcSwapOption<View>,
    refreshed: Event,
    refresh_requested: Event,
    /// The longest lease that was requested since the membership task last looked, in milliseconds;
    /// 0 for none.
    lease_requested_ms: AtomicU64,
    /// The longest lease that no list has allowed yet, in milliseconds; 0 for none.
    lease_refused_ms: AtomicU64,
    /// An estimate of when locks are granted again.
    grants_from: Mutex<Moment>,
}

impl Views {
    /// The current view; `None` until this daemon has read a committed list.
    pub fn current(&self) -> Option<Arc<View>> {
        self.current.load_full()
    }

    /// Replaces the current view. Rounds that a node refused because of its list are sent again.
    pub fn install(&self, view: View) {
        let is_served = view.list.level.number == Level::LATEST;
        mutant!(LowerLevelServed, let is_served = true);
        debug_assert!(is_served, "no rule asks for the level, so a daemon must use no list with another one");
        if view.list.leases.allow(self.lease_refused()) {
            self.forget_refused_lease();
        }
        self.current.store(Some(Arc::new(view)));
        self.refreshed.notify(usize::MAX);
    }

    /// Removes the current view, because this daemon must not serve the cluster.
    pub fn remove(&self) {
        self.current.store(None);
        self.refreshed.notify(usize::MAX);
    }

    /// Nodes that were behind now have the current list, so rounds that they refused are sent
    /// again.
    pub fn nodes_updated(&self) {
        self.refreshed.notify(usize::MAX);
    }

    /// Completes at the next [`Views::install`] or [`Views::nodes_updated`] after this call.
    pub fn refreshed(&self) -> EventListener {
        self.refreshed.listen()
    }

    /// Asks the membership task to read the list, because a node seems to use another one.
    pub fn request_refresh(&self) {
        self.refresh_requested.notify(1);
    }

    /// Completes at the next [`Views::request_refresh`] after this call.
    pub fn refresh_requested(&self) -> EventListener {
        self.refresh_requested.listen()
    }

    /// Asks the membership task for a list that allows leases of this length.
    pub fn request_lease(&self, length: Duration) {
        let length_ms = u64::try_from(length.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        self.lease_requested_ms.fetch_max(length_ms, Ordering::Relaxed);
        self.lease_refused_ms.fetch_max(length_ms, Ordering::Relaxed);
        self.request_refresh();
    }

    /// The longest lease that was refused because no list has allowed it yet; zero for none.
    pub fn lease_refused(&self) -> Duration {
        Duration::from_millis(self.lease_refused_ms.load(Ordering::Relaxed))
    }

    /// No client waits for that lease any more, so it is not the cause of later errors.
    pub fn forget_refused_lease(&self) {
        self.lease_refused_ms.store(0, Ordering::Relaxed);
    }

    /// Takes the longest lease of the calls to [`Views::request_lease`] since the last call; zero
    /// for none.
    pub fn take_lease_request(&self) -> Duration {
        Duration::from_millis(self.lease_requested_ms.swap(0, Ordering::Relaxed))
    }

    /// Sets the estimate of when locks are granted again after a founding or recovery.
    pub fn expect_grants(&self, from: Moment) {
        *self.grants_from.lock() = from;
    }

    /// How much longer no locks are granted, by the latest estimate.
    pub fn time_until_grants(&self, now: Moment) -> Duration {
        self.grants_from.lock().since(now)
    }
}
