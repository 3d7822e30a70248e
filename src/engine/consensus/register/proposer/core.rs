//! The state of a [`Proposer`], and the steps that its phases share.

use std::time::Duration;

use bytes::Bytes;

use super::super::Ages;
use super::super::kind::Kind;
use super::round::{AgedFrom, ChangeOutcome, RoundChange, RoundResult, WarmPromise};
use crate::consensus::comparison::{is_disputed, usable};
use crate::consensus::machine::{Action, Context};
use crate::node::operation::{Operation, Record, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::{ClusterSize, Tally};
use crate::types::token::Ballot;

/// How long to wait for more answers if the first q leave something undecided.
pub const MORE_ANSWERS_WAIT: Duration = Duration::from_millis(50);
/// Bounds of the pause after a conflict. The pause is random, up to twice the duration of the
/// round, and this maximum doubles with each further conflict.
///
/// It depends on the duration because the winners of the conflict go on meanwhile. After
/// [`RECENT_MAX`](crate::types::limits::RECENT_MAX) of them have written, the outcome of an earlier
/// accept can no longer be found out.
const CONFLICT_PAUSE: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(250));
/// The longest pause if too few nodes could be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// The state machine of one round of changes of one register. See the [module](super).
#[derive(Debug)]
pub struct Proposer<K: Kind> {
    pub(super) key: RegisterKey,
    pub(super) size: ClusterSize,
    pub(super) proposer: ProposerId,
    pub(super) changes: Vec<RoundChange<K>>,
    pub(super) warm: Option<Box<WarmPromise<K::Value>>>,
    /// An earlier round with an unknown outcome may have applied the changes, under this ballot or a later one.
    pub(super) unknown_since: Option<Ballot>,
    pub(super) phase: Phase<K>,
    /// The accepts that were sent with the changeset's changes. Their outcome is open.
    pub(super) sent: Vec<SentAttempt<K::Answer>>,
    /// The round has done more than read.
    pub(super) has_ballot: bool,
    /// When the latest prepare or accept was sent.
    pub(super) sent_at: Moment,
    /// How long after that a node reported a conflict.
    pub(super) conflict_after: Option<Duration>,
    /// How many rounds were lost to conflicts, up to 10.
    pub(super) conflicts: u32,
    /// The latest attempt that has failed was lost to a conflict.
    pub(super) was_outbid: bool,
    /// See [`Proposer::reading_first`].
    pub(super) reads_first: bool,
    /// See [`Proposer::with_right_of_way`].
    pub(super) has_right_of_way: bool,
    pub(super) repeated_reads: u32,
    /// The round stores more than before, so full nodes do not take part.
    pub(super) adds: bool,
    /// Nodes whose record is damaged, by their latest answers.
    pub(super) damaged: Vec<NodeIndex>,
}

/// The state of a round, with the answers so far.
#[derive(Debug)]
pub(super) enum Phase<K: Kind> {
    /// A pause before the next prepare, or nothing.
    Idle,
    /// A pause before another read.
    BeforeRead,
    Reading {
        tally: Tally,
        answers: Vec<(NodeIndex, Option<Record>)>,
    },
    Preparing(Preparing),
    Accepting {
        tally: Tally,
        /// A node that did not accept may have stored the value all the same.
        maybe_stored: bool,
        purpose: Purpose<K::Answer>,
        warm: Box<WarmPromise<K::Value>>,
    },
}

/// The answers to a prepare.
#[derive(Debug)]
pub(super) struct Preparing {
    pub(super) ballot: Ballot,
    pub(super) tally: Tally,
    /// The records of the nodes that answered.
    pub(super) records: Vec<(NodeIndex, Record)>,
    /// How many of these nodes only showed their record and promised nothing.
    pub(super) only_shown: usize,
    /// The highest promise that garbage collection has removed from these nodes.
    pub(super) floor: Ballot,
}

impl Preparing {
    pub(super) fn new(ballot: Ballot, size: ClusterSize) -> Self {
        let tally = Tally::new(size);
        let records = Vec::new();
        Self { ballot, tally, records, only_shown: 0, floor: Ballot::ZERO }
    }
}

/// Why an accept was sent.
#[derive(Debug)]
pub(super) enum Purpose<A> {
    /// To apply the changeset. The index is that of the attempt in [`Proposer::sent`].
    Apply(usize),
    /// To finish a value that another daemon, or an earlier attempt, has left half written. The
    /// changeset then has these outcomes.
    Finish(Vec<ChangeOutcome<A>>),
}

/// An accept that was sent with the changeset's changes in it.
#[derive(Debug)]
pub(super) struct SentAttempt<A> {
    pub(super) ballot: Ballot,
    /// The vid of the value that the changes were applied to.
    pub(super) base: Ballot,
    /// The outcomes of the changes, if this attempt is agreed on.
    pub(super) outcomes: Vec<ChangeOutcome<A>>,
}

/// The value that a step starts from.
#[derive(Clone, Debug)]
pub(super) struct BaseValue<V> {
    pub(super) value: V,
    /// The value as it is stored.
    pub(super) raw: Bytes,
    pub(super) vid: Ballot,
    pub(super) recent: Vec<Ballot>,
    /// When each stamp may be old enough.
    pub(super) aged_from: Vec<AgedFrom>,
}

pub(super) type Step<K> = Action<RoundResult<K>>;

impl<K: Kind> Proposer<K> {
    /// Sends an operation to all members, or only to those with free memory if it stores more than
    /// before.
    pub(super) fn send(&self, operation: Operation) -> Step<K> {
        if self.adds { Action::Add(operation) } else { Action::Send(operation) }
    }

    /// Whether an accept with the changes may be on a single node. Only a later accept keeps it from surfacing,
    /// so there is no answer without one.
    pub(super) fn needs_accept(&self) -> bool {
        mutant!(AnswersWithoutAccept, return false);
        mutant!(RepeatAnswersWithoutAccept, return !self.sent.is_empty());
        !self.sent.is_empty() || self.unknown_since.is_some()
    }

    /// The votes so far decide nothing. If q nodes have voted and one has reported a conflict, the others get little
    /// time: they may hang, and a higher ballot does not need them.
    pub(super) fn wait_for_votes(&self, tally: &Tally) -> Step<K> {
        let has_quorum_voted = self.size.nodes() - tally.outstanding() >= self.size.quorum();
        let is_split = has_quorum_voted && self.conflict_after.is_some();
        mutant!(SplitVoteWaits, let is_split = false);
        Action::Wait(is_split.then_some(MORE_ANSWERS_WAIT))
    }

    /// Pauses before the next prepare, so that other daemons can finish.
    pub(super) fn pause(&mut self, context: &Context<'_>) -> Step<K> {
        self.phase = Phase::Idle;
        let (shortest, longest) = CONFLICT_PAUSE;
        self.was_outbid = self.conflict_after.is_some();
        let most = match self.conflict_after.take() {
            Some(_) if std::mem::take(&mut self.has_right_of_way) => Duration::ZERO,
            Some(round) => {
                self.conflicts = (self.conflicts + 1).min(10);
                (round.max(shortest / 2) * 2u32.pow(self.conflicts)).min(longest)
            }
            None => UNREACHABLE_PAUSE,
        };
        Action::Pause((context.jitter)(most))
    }

    /// Ends the round with one outcome for all changes that were not withdrawn.
    pub(super) fn end(&mut self, outcome: ChangeOutcome<K::Answer>) -> Step<K> {
        Action::Done(self.result(outcome))
    }

    pub(super) fn result(&mut self, outcome: ChangeOutcome<K::Answer>) -> RoundResult<K> {
        let of = |change: &RoundChange<K>| {
            if change.cancellation.is_withdrawn() { ChangeOutcome::Withdrawn } else { outcome.clone() }
        };
        let outcomes = self.changes.iter().map(of).collect();
        let unreadable = match outcome {
            ChangeOutcome::Unreadable(detail) => Some(detail),
            _ => None,
        };
        mutant!(WarmTwice, return RoundResult { outcomes, warm: self.warm.take(), agreed: None, unreadable });
        self.warm = None;
        RoundResult { outcomes, warm: None, agreed: None, unreadable }
    }

    /// Ends the round if the record is damaged on so many nodes that no quorum can tell the agreed
    /// value. Not after an accept was sent, because then the outcome is unknown.
    pub(super) fn end_if_damaged(&mut self) -> Option<Step<K>> {
        let nodes = self.size.nodes();
        let quorum = self.size.quorum();
        if self.damaged.len() <= nodes - quorum || !self.sent.is_empty() {
            return None;
        }
        let damaged: Vec<_> = self.damaged.iter().map(ToString::to_string).collect();
        let detail = format!("it is damaged on nodes {}, and too few others are left", damaged.join(", "));
        Some(self.end(ChangeOutcome::Unreadable(detail)))
    }

    pub(super) fn ages<'a>(&self, records: impl Iterator<Item = &'a Record>, outstanding: usize) -> Ages {
        Ages::in_records(self.size, records, outstanding)
    }

    /// Decodes the value of the highest record. If records with its ballot have different values, some
    /// are damaged. Most of those that can be decoded must then agree.
    pub(super) fn decode_base<'a>(
        records: impl Iterator<Item = &'a Record> + Clone,
        highest: Option<&Record>,
    ) -> Result<BaseValue<K::Value>, String> {
        let Some(highest) = highest else {
            let value = K::Value::default();
            let raw = K::encode(&value, Ballot::ZERO);
            let recent = Vec::new();
            let aged_from = Vec::new();
            return Ok(BaseValue { value, raw, vid: Ballot::ZERO, recent, aged_from });
        };
        if !is_disputed(records.clone()) {
            return Self::decode(highest);
        }
        let same = records.filter(|record| record.ballot == highest.ballot);
        let readable: Vec<_> = same.filter(|record| Self::decode(record).is_ok()).collect();
        match usable(&readable) {
            Some(record) => Self::decode(record),
            None => Self::decode(highest).and(Err("it is damaged: nodes have different copies".to_owned())),
        }
    }

    fn decode(record: &Record) -> Result<BaseValue<K::Value>, String> {
        let value = K::decode(record)
            .map_err(|error| format!("{error}; a newer version of majorityd may have written it"))?;
        Ok(BaseValue {
            value,
            raw: record.value.clone(),
            vid: record.vid,
            recent: record.recent.clone(),
            aged_from: Vec::new(),
        })
    }
}
