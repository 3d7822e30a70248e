//! Applies a changeset to a value, before the nodes have agreed.

use tracing::level_filters::LevelFilter;

use super::super::kind::{Attempt, Kind, LeaseEvent, Verdict};
use super::core::Proposer;
use super::round::ChangeOutcome;
use crate::consensus::machine::{Context, FreeMemory};
use crate::node::admission::MemoryNeed;
use crate::runtime::{Moment, mutant};
use crate::types::token::Ballot;

/// A changeset, applied to a value.
pub(super) struct AppliedChangeset<K: Kind> {
    pub(super) value: K::Value,
    /// Whether the value is new.
    pub(super) is_changed: bool,
    /// Whether the new value needs more memory, and has a quorum without the full nodes.
    pub(super) adds: bool,
    outcomes: Vec<PendingOutcome<K::Answer>>,
}

/// The outcome of a change, provided that the nodes agree.
#[derive(Debug)]
enum PendingOutcome<A> {
    Answer { answer: A, is_changed: bool, events: Vec<LeaseEvent> },
    Withdrawn,
    OutOfMemory,
    NotDurable,
    Violation(&'static str),
}

impl<K: Kind> Proposer<K> {
    /// Applies the changes in order. `is_promised`: q nodes have promised the attempt's ballot. Otherwise the result is
    /// never sent, and its tokens may be too low to pass [`Kind::check`].
    pub(super) fn apply(
        &self,
        old: &K::Value,
        attempt: &Attempt<'_>,
        is_promised: bool,
        context: &Context<'_>,
    ) -> AppliedChangeset<K> {
        // After an accept was sent the changeset must be finished, whatever it adds.
        let memory = if self.sent.is_empty() { (context.free_memory)() } else { FreeMemory::Everywhere };
        let takes_additions = !self.sent.is_empty() || (context.takes_additions)();
        let name = || self.key.parts().map(|(_, name)| name);
        let mut changeset = AppliedChangeset {
            value: old.clone(),
            is_changed: false,
            adds: false,
            outcomes: Vec::with_capacity(self.changes.len()),
        };
        for (queued, place) in self.changes.iter().zip(0..) {
            let attempt = &Attempt { place, ..*attempt };
            let outcome = if queued.cancellation.is_withdrawn() {
                PendingOutcome::Withdrawn
            } else {
                match K::apply(&queued.change, &changeset.value, attempt) {
                    Verdict::Unchanged(answer) => {
                        PendingOutcome::Answer { answer, is_changed: false, events: Vec::new() }
                    }
                    Verdict::Changed(value, answer) => {
                        let need = match (memory != FreeMemory::Everywhere).then(name).flatten() {
                            Some(name) => K::need(name, &queued.change, &changeset.value, &value),
                            None => MemoryNeed::Nothing,
                        };
                        let is_addition =
                            |name| K::is_addition(name, &queued.change, &changeset.value, &value);
                        let is_unsafe = !takes_additions && name().is_some_and(is_addition);
                        mutant!(InvariantsUnchecked, let is_promised = false);
                        match K::check(&changeset.value, &value) {
                            Err(violation) if is_promised => PendingOutcome::Violation(violation),
                            Ok(()) | Err(_) if is_unsafe => PendingOutcome::NotDurable,
                            Ok(()) | Err(_) if !memory.admits(need) => PendingOutcome::OutOfMemory,
                            Ok(()) | Err(_) => {
                                changeset.adds |= memory == FreeMemory::Quorum && need != MemoryNeed::Nothing;
                                changeset.change(&queued.change, value, answer)
                            }
                        }
                    }
                }
            };
            changeset.outcomes.push(outcome);
        }
        changeset
    }

    /// Rules out withdrawals, because the changeset is about to be sent. Returns `false` if a change
    /// was withdrawn since it was applied.
    pub(super) fn freeze(&self, changeset: &AppliedChangeset<K>, ballot: Ballot) -> bool {
        let first = self.sent.first().map_or(ballot, |sent| sent.ballot);
        let mut all_frozen = true;
        for (queued, outcome) in self.changes.iter().zip(&changeset.outcomes) {
            if !matches!(outcome, PendingOutcome::Withdrawn) && !queued.cancellation.freeze(first.token) {
                all_frozen = false;
            }
        }
        if !all_frozen && self.sent.is_empty() {
            self.changes.iter().for_each(|queued| queued.cancellation.reopen());
        }
        all_frozen
    }
}

impl<K: Kind> AppliedChangeset<K> {
    fn change(
        &mut self,
        change: &K::Change,
        value: K::Value,
        answer: K::Answer,
    ) -> PendingOutcome<K::Answer> {
        self.is_changed = true;
        let is_logged = LevelFilter::current() >= LevelFilter::DEBUG;
        let events = if is_logged { K::lease_events(change, &self.value, &value) } else { Vec::new() };
        self.value = value;
        PendingOutcome::Answer { answer, is_changed: true, events }
    }

    /// Whether a change was left out because too few nodes have memory for it, or sync it.
    pub(super) fn has_refusal(&self) -> bool {
        self.outcomes
            .iter()
            .any(|outcome| matches!(outcome, PendingOutcome::OutOfMemory | PendingOutcome::NotDurable))
    }

    /// The outcomes if the new value is agreed on, for an accept that is sent at `now`.
    pub(super) fn into_applied(
        self,
        ballot: Ballot,
        now: Moment,
    ) -> (K::Value, Vec<ChangeOutcome<K::Answer>>) {
        let outcomes = self.outcomes.into_iter().map(|outcome| outcome.resolve(ballot, Some(now)));
        (self.value, outcomes.collect())
    }

    /// The outcomes if no change made a new value.
    pub(super) fn into_unchanged(self, ballot: Ballot) -> Vec<ChangeOutcome<K::Answer>> {
        self.outcomes.into_iter().map(|outcome| outcome.resolve(ballot, None)).collect()
    }
}

impl<A> PendingOutcome<A> {
    fn resolve(self, ballot: Ballot, sent: Option<Moment>) -> ChangeOutcome<A> {
        match self {
            PendingOutcome::Answer { answer, is_changed, events } => {
                ChangeOutcome::Done { answer, ballot, first_sent: sent.filter(|_| is_changed), events }
            }
            PendingOutcome::Withdrawn => ChangeOutcome::Withdrawn,
            PendingOutcome::OutOfMemory => ChangeOutcome::OutOfMemory,
            PendingOutcome::NotDurable => ChangeOutcome::NotDurable,
            PendingOutcome::Violation(violation) => ChangeOutcome::Violation(violation),
        }
    }
}
