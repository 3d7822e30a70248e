//! [`ChangeQueue`]: the changes of one register that wait for their round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;

use super::cancellation::Cancellation;
use super::error::RegisterError;
use super::kind::Kind;
use super::proposer::{RoundChange, WarmPromise};
use super::write_budget::BudgetGuard;
use crate::consensus::members::View;
use crate::runtime::{Moment, mutant};
use crate::types::limits;
use crate::types::token::Ballot;

/// Other daemons need 500 writes a second to overflow a key's request ids in this time.
const RECENT_WARM: Duration = Duration::from_millis(250);

/// A change that was agreed on.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed<A> {
    /// The change's answer.
    pub answer: A,
    /// The ballot that the change was applied under. Has a meaning only if the change made a new
    /// value.
    pub ballot: Ballot,
    /// A moment before the accept was first sent; leases count from it. `None` if the change made
    /// no new value.
    pub first_sent: Option<Moment>,
}

/// The result of a change.
pub type ChangeResult<A> = Result<Committed<A>, RegisterError>;

/// The caller's side of a change that waits for its round. Dropping it does not withdraw the
/// change.
#[derive(Debug)]
pub struct PendingChange<A> {
    pub(super) cancellation: Arc<Cancellation>,
    pub(super) result: oneshot::Receiver<ChangeResult<A>>,
    pub(super) enqueued: Moment,
    /// It is in the next round, which ends in time by itself.
    pub(super) is_next: bool,
}

impl<A> PendingChange<A> {
    /// The right to withdraw the change.
    pub fn cancellation(&self) -> Arc<Cancellation> {
        self.cancellation.clone()
    }
}

/// Facts about a change and its register that only the caller knows.
#[derive(Default)]
pub struct ChangeOptions {
    /// See [`ChangeOptions::fresh`].
    first_ballot: Option<Ballot>,
    pub(super) unknown_since: Option<Ballot>,
    /// Memory that the change uses while it waits and is written.
    budget: Option<BudgetGuard>,
    /// See [`ChangeOptions::recent_ballot`].
    needs_recent_ballot: bool,
    /// See [`ChangeOptions::cold`].
    pub(super) is_cold: bool,
    /// See [`ChangeOptions::poll`].
    pub(super) is_poll: bool,
    /// See [`ChangeOptions::offered`].
    pub(super) is_offered: bool,
}

impl ChangeOptions {
    /// For a register whose random name no other daemon can know. It is certainly absent, so it
    /// needs no prepare.
    pub fn fresh(ballot: Ballot) -> Self {
        Self { first_ballot: Some(ballot), ..Self::default() }
    }

    /// For a change that was tried before with an unknown outcome, under this ballot or a later
    /// one. The change must recognize its own effect in the value, and is answered only after an accept.
    /// If the register is absent, it may have been forgotten since,
    /// and unless the nodes can rule that out, the outcome stays unknown.
    pub fn after_unknown(first: Ballot) -> Self {
        Self { unknown_since: Some(first), ..Self::default() }
    }

    /// For a change whose outcome is certain only if the value shows what has happened since its first ballot. An old
    /// warm ballot would ask for too much, so it is used only where the history is likely to give the answer.
    pub fn recent_ballot() -> Self {
        Self { needs_recent_ballot: true, ..Self::default() }
    }

    /// For a change that no other is likely to follow. The daemon keeps no warm promise, which saves memory.
    pub fn cold() -> Self {
        Self { is_cold: true, ..Self::default() }
    }

    /// For a change that probably changes nothing. Its round begins with a read.
    pub fn poll() -> Self {
        Self { is_poll: true, ..Self::default() }
    }

    /// For a change that another daemon's write has asked for. That write has outbid the warm promise.
    pub fn offered() -> Self {
        Self { is_offered: true, ..Self::default() }
    }

    /// The bytes that the change holds on to.
    pub(super) fn budget_bytes(&self) -> usize {
        self.budget.as_ref().map_or(0, BudgetGuard::bytes)
    }

    /// Holds on to memory from a budget until the change has ended.
    pub fn with_budget(self, budget: BudgetGuard) -> Self {
        Self { budget: Some(budget), ..self }
    }
}

/// The daemon's side of a change that waits for its round.
pub(super) struct QueuedChange<K: Kind> {
    pub(super) queued: RoundChange<K>,
    pub(super) result: oneshot::Sender<ChangeResult<K::Answer>>,
    pub(super) deadline: Moment,
    pub(super) options: ChangeOptions,
    /// The span of the call that the change belongs to.
    pub(super) span: tracing::Span,
}

/// The changes that one round applies together, and what it can begin with instead of a prepare.
pub(super) struct Changeset<K: Kind> {
    pub(super) changes: Vec<QueuedChange<K>>,
    pub(super) warm: Option<Box<WarmPromise<K::Value>>>,
}

impl<K: Kind> Changeset<K> {
    /// See [`ChangeOptions::after_unknown`].
    pub(super) fn unknown_since(&self) -> Option<Ballot> {
        self.changes.iter().filter_map(|change| change.options.unknown_since).min()
    }
}

/// The changes of one register that wait in this daemon, in order.
pub(super) struct ChangeQueue<K: Kind> {
    pub(super) waiting: VecDeque<QueuedChange<K>>,
    /// A task runs rounds for this register, or is about to.
    pub(super) is_running: bool,
    pub(super) warm: Option<Box<WarmPromise<K::Value>>>,
    /// The member list when the last round began.
    pub(super) began_under: Option<Arc<View>>,
    /// When the last round ended.
    pub(super) ended: Moment,
    /// Its bytes in the [`WarmCache`](crate::consensus::warm_cache::WarmCache); 0 if it has no entry there.
    pub(super) cached: usize,
}

impl<K: Kind> Default for ChangeQueue<K> {
    fn default() -> Self {
        let waiting = VecDeque::new();
        Self { waiting, is_running: false, warm: None, began_under: None, ended: Moment::ZERO, cached: 0 }
    }
}

impl<K: Kind> ChangeQueue<K> {
    /// Takes the changes for the next round, up to [`limits::CHANGESET_MAX`]. `None` if no change
    /// waits. `view` is the current member list.
    pub(super) fn take_changeset(&mut self, now: Moment, view: Option<Arc<View>>) -> Option<Changeset<K>> {
        self.waiting.retain(|change| !change.queued.cancellation.is_withdrawn());
        if self.waiting.is_empty() {
            return None;
        }
        let count = self.waiting.len().min(limits::CHANGESET_MAX);
        // A warm promise ends with a recovery, because its value may be lost.
        let views = self.began_under.as_deref().zip(view.as_deref());
        let is_valid = views.is_some_and(|(then, now)| !now.has_recovered_since(then));
        mutant!(WarmOutlivesRecovery, let is_valid = true);
        let is_old = now.since(self.ended) > RECENT_WARM
            && self.waiting.iter().take(count).any(|change| change.options.needs_recent_ballot);
        mutant!(KeyWriteStartsOld, let is_old = false);
        self.warm.take_if(|warm| is_old && warm.has_full_history());
        self.warm.take_if(|_| self.waiting.iter().take(count).any(|change| change.options.is_offered));
        self.began_under = view;
        let warm = self.warm.take().filter(|_| is_valid).filter(|warm| {
            // Garbage collection may have removed an unlisted value, and the warm promise with it.
            // All nodes refuse an accept that relies on a removed promise. If one of them does not
            // answer, the outcome of that accept stays unknown, so it is better not to send it.
            K::is_listed(warm.value()) || now.since(self.ended) < limits::FORGET_LAG
        });
        let mut changes: Vec<_> = self.waiting.drain(..count).collect();
        let first_ballot = changes.iter_mut().find_map(|change| change.options.first_ballot.take());
        // A warm promise is newer than the first ballot.
        let warm = warm.or_else(|| first_ballot.map(|ballot| Box::new(WarmPromise::absent(ballot))));
        Some(Changeset { changes, warm })
    }
}
