//! [`Proposer`]: the state machine of one round of changes of one register. Pure: replies in,
//! actions out.
//!
//! ```text
//!  reads ─────────► read ──► q nodes agree ──────────────────────────► done
//!                    │
//!                    ▼ the value must change, or is half written
//!  changes ───────► prepare ──► q promises ──► apply ──► accept ──► q accepted ──► done
//!                    ▲                          ▲          │
//!  warm promise ─────┼──────────────────────────┘          │
//!                    └─── pause, higher ballot ◄─ conflict ┘
//! ```
//!
//! The changes of a changeset are applied in order and written as one value under one ballot. A change
//! can be withdrawn until the accept with it is sent. From then on the changeset is frozen, and the
//! retry rule decides about it as a whole: no change is applied twice, and if that can't be told,
//! its outcome is [`ChangeOutcome::Unknown`].
//!
//! `read`, `prepare` and `accept` hold the phases, and `changeset` applies the changes. `core` has the
//! state, and `round` what goes in and comes out. `history` has the retry rule.

mod accept;
mod changeset;
mod core;
mod history;
mod prepare;
mod read;
mod round;

#[cfg(test)]
pub(super) mod tests;

use std::time::Duration;

use super::kind::Kind;
use crate::consensus::machine::{Action, Context, FreeMemory, Machine, NodeReply};
use crate::node::operation::{Answer, RegisterKey, Urgency};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::{ClusterSize, Tally};
use crate::types::token::Ballot;

use self::core::{Phase, Preparing, Purpose, Step};

pub use self::core::{MORE_ANSWERS_WAIT, Proposer};
pub use super::cancellation::Cancellation;
pub use round::{AgreedValue, ChangeOutcome, RoundChange, RoundResult, WarmPromise};

/// From this many conflicts on, a round counts as contended. One is usual after a change of daemons.
const CONFLICTS_OF_CONTENTION: u32 = 2;

impl<K: Kind> Proposer<K> {
    /// A round for these changes. Without changes it reads the agreed value.
    pub fn new(
        key: RegisterKey,
        size: ClusterSize,
        proposer: ProposerId,
        changes: Vec<RoundChange<K>>,
        warm: Option<Box<WarmPromise<K::Value>>>,
    ) -> Self {
        Self {
            key,
            size,
            proposer,
            changes,
            warm,
            unknown_since: None,
            phase: Phase::Idle,
            sent: Vec::new(),
            has_ballot: false,
            sent_at: Moment::ZERO,
            conflict_after: None,
            conflicts: 0,
            was_outbid: false,
            reads_first: false,
            has_right_of_way: false,
            repeated_reads: 0,
            adds: false,
            damaged: Vec::new(),
        }
    }

    /// For changes that were tried before with an unknown outcome, under
    /// this ballot or a later one. They must recognize their own effect in the value. If the
    /// register is absent again, it may have been forgotten, and the outcome may stay unknown.
    pub fn after_unknown(mut self, first: Ballot) -> Self {
        self.unknown_since = Some(first);
        self
    }

    /// Begins with a read, for changes that probably change nothing. A read disturbs no other daemon.
    pub fn reading_first(mut self, reads_first: bool) -> Self {
        self.reads_first = reads_first;
        self
    }

    /// Makes no pause after the first conflict, because it is this daemon's turn. If its clock is behind, its first
    /// ballot is lower than that of the daemon before it.
    pub fn with_right_of_way(mut self, has_right_of_way: bool) -> Self {
        self.has_right_of_way = has_right_of_way;
        self
    }

    /// The register.
    pub fn key(&self) -> &RegisterKey {
        &self.key
    }

    /// Whether an accept with the changes was sent, and its outcome is open.
    pub fn has_open_accept(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether the round goes before others. An open accept must be looked for while the history still has it.
    pub fn urgency(&self) -> Urgency {
        let least = if self.has_open_accept() { Urgency::Urgent } else { Urgency::Normal };
        self.changes.iter().map(|queued| K::urgency(&queued.change)).fold(least, Urgency::max)
    }

    /// Adds a change. [`Self::prepare_again`] must follow. `unknown_since` is as for [`Self::after_unknown`].
    ///
    /// # Panics
    /// If an accept is open: its outcome would not be that of this change.
    pub fn add(&mut self, change: RoundChange<K>, unknown_since: Option<Ballot>) {
        assert!(!self.has_open_accept(), "the changeset is frozen");
        self.changes.push(change);
        self.unknown_since = self.unknown_since.into_iter().chain(unknown_since).min();
    }

    /// Replaces a prepare that was held back by one with a new ballot.
    pub fn prepare_again(&mut self, context: &Context<'_>) -> Step<K> {
        self.prepare(false, context)
    }

    /// Whether the latest attempt that has failed was lost to a conflict.
    pub fn was_outbid(&self) -> bool {
        self.was_outbid
    }

    /// The round's time has passed in the turns of other daemons, which counts as contention.
    pub fn note_missed_turn(&mut self) {
        self.was_outbid = true;
        self.conflicts += CONFLICTS_OF_CONTENTION;
    }

    /// Whether the round has done more than read.
    pub fn has_ballot(&self) -> bool {
        self.has_ballot
    }

    /// Whether other daemons keep this round from finishing.
    pub fn is_contended(&self) -> bool {
        self.was_outbid && self.conflicts >= CONFLICTS_OF_CONTENTION
    }

    /// Drops the answers so far, because the latest operation is sent again.
    fn forget_answers(&mut self) {
        self.damaged.clear();
        match &mut self.phase {
            Phase::Idle | Phase::BeforeRead => {}
            Phase::Reading { tally, answers } => {
                *tally = Tally::new(self.size);
                answers.clear();
            }
            Phase::Preparing(preparing) => *preparing = Preparing::new(preparing.ballot, self.size),
            Phase::Accepting { tally, maybe_stored, .. } => {
                *tally = Tally::new(self.size);
                // A node may have accepted the value under the other list.
                *maybe_stored = true;
            }
        }
    }
}

impl<K: Kind> Machine for Proposer<K> {
    type Outcome = RoundResult<K>;

    fn start(&mut self, context: &Context<'_>) -> Step<K> {
        self.sent_at = context.now;
        let only_reads = self.reads_first || self.changes.iter().all(|queued| K::is_read(&queued.change));
        match self.start_warm(context) {
            Some(step) => step,
            // A prepare of an absent register stores a record. If nodes are full, that must not
            // happen for a change which is then refused.
            None if only_reads || (context.free_memory)() != FreeMemory::Everywhere => self.read(),
            None => self.prepare(true, context),
        }
    }

    fn on_reply(&mut self, node: NodeIndex, reply: NodeReply, context: &Context<'_>) -> Step<K> {
        if matches!(reply, NodeReply::Answer(Answer::Conflict { .. })) {
            self.conflict_after = Some(context.now.since(self.sent_at));
        }
        if matches!(reply, NodeReply::Answer(Answer::Damaged { .. })) {
            self.damaged.push(node);
        }
        match &mut self.phase {
            Phase::Idle | Phase::BeforeRead => Action::Wait(None),
            Phase::Reading { tally, answers } => {
                match reply {
                    NodeReply::Answer(Answer::Record(record)) => {
                        if tally.count(node, true) {
                            answers.push((node, record));
                        }
                    }
                    NodeReply::Answer(_) | NodeReply::Refused | NodeReply::Lost => {
                        tally.count(node, false);
                    }
                }
                self.on_read(context)
            }
            Phase::Preparing(preparing) => {
                preparing.count(node, reply);
                self.on_prepare(false, context)
            }
            Phase::Accepting { .. } => {
                self.count_accept(node, &reply);
                self.on_accept(context)
            }
        }
    }

    fn on_wake(&mut self, context: &Context<'_>) -> Step<K> {
        match &self.phase {
            Phase::Preparing(_) => self.on_prepare(true, context),
            Phase::Accepting { .. } => self.pause(context),
            Phase::BeforeRead => self.read(),
            Phase::Idle | Phase::Reading { .. } => self.prepare(false, context),
        }
    }

    fn lease(&self) -> Duration {
        let outcomes = match &self.phase {
            Phase::Accepting { purpose: Purpose::Apply(sent), .. } => &self.sent[*sent].outcomes,
            Phase::Accepting { purpose: Purpose::Finish(outcomes), .. } => outcomes,
            Phase::Idle | Phase::BeforeRead | Phase::Reading { .. } | Phase::Preparing(_) => {
                return Duration::ZERO;
            }
        };
        let leases = outcomes.iter().map(|outcome| match outcome {
            ChangeOutcome::Done { answer, .. } => K::lease(answer),
            _ => Duration::ZERO,
        });
        leases.max().unwrap_or_default()
    }

    fn on_resend(&mut self) {
        mutant!(MixedLists, return);
        self.forget_answers();
    }

    fn on_send(&mut self, size: ClusterSize) {
        mutant!(RoundKeepsSize, return);
        if self.size == size {
            return;
        }
        self.size = size;
        match &mut self.phase {
            Phase::Idle | Phase::BeforeRead => {}
            Phase::Reading { tally, .. }
            | Phase::Preparing(Preparing { tally, .. })
            | Phase::Accepting { tally, .. } => *tally = Tally::new(size),
        }
    }

    /// The nodes answer, so one more won ballot would turn an unknown outcome into an answer.
    fn needs_more_time(&self) -> bool {
        mutant!(LoserGivesUpEarly, return false);
        self.was_outbid && !self.sent.is_empty()
    }

    fn give_up(&mut self) -> RoundResult<K> {
        self.result(if !self.sent.is_empty() { ChangeOutcome::Unknown } else { ChangeOutcome::NotApplied })
    }
}
