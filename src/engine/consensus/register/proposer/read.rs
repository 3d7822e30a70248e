//! The read phase: answers changes that change nothing, without taking the promise from other
//! daemons.

use std::time::Duration;

use super::super::agreement::{agree, read_status, wait_for_all};
use super::super::kind::{Attempt, Kind};
use super::core::{MORE_ANSWERS_WAIT, Phase, Proposer, Step};
use super::round::{AgreedValue, ChangeOutcome, RoundResult};
use crate::consensus::comparison::is_disputed;
use crate::consensus::machine::{Action, Context, FreeMemory};
use crate::node::operation::{Operation, Record};
use crate::types::quorum::{QuorumStatus, Tally};
use crate::types::token::{Ballot, Token};

/// How often a read that meets a half-written value is repeated, before the proposer finishes that
/// value.
const REPEATED_READS_MAX: u32 = 3;
/// The longest pause before a repeated read. It is random.
const REPEAT_PAUSE: Duration = Duration::from_millis(4);

impl<K: Kind> Proposer<K> {
    pub(super) fn read(&mut self) -> Step<K> {
        self.damaged.clear();
        self.phase = Phase::Reading { tally: Tally::new(self.size), answers: Vec::new() };
        Action::Send(Operation::Read { key: self.key.clone() })
    }

    pub(super) fn on_read(&mut self, context: &Context<'_>) -> Step<K> {
        let Phase::Reading { tally, answers } = &self.phase else { unreachable!("called while reading") };
        match read_status(tally) {
            QuorumStatus::Pending => return Action::Wait(None),
            QuorumStatus::Impossible => {
                return self.end_if_damaged().unwrap_or_else(|| self.prepare(true, context));
            }
            QuorumStatus::Reached => {}
        }
        let agreement = agree(answers.iter().map(|(_, record)| record.as_ref()), self.size);
        if !agreement.may_answer_read() {
            // The slow nodes may show that the write has been finished.
            let needs_all = agreement.highest.is_some_and(|record| record.ballot.is_fast());
            return if tally.outstanding() > 0 {
                let wait =
                    if needs_all { wait_for_all(context.now.since(self.sent_at)) } else { MORE_ANSWERS_WAIT };
                Action::Wait(Some(wait))
            } else if needs_all && answers.len() < self.size.nodes() {
                self.prepare(false, context)
            } else {
                self.read_again(context)
            };
        }
        let records = || answers.iter().filter_map(|(_, record)| record.as_ref());
        if tally.outstanding() > 0 && is_disputed(records()) {
            return Action::Wait(Some(MORE_ANSWERS_WAIT));
        }
        let base = match Self::decode_base(records(), agreement.highest) {
            Ok(base) => base,
            Err(error) => return self.end(ChangeOutcome::Unreadable(error)),
        };
        let ages = self.ages(records(), tally.outstanding());
        // If nodes are full, all changes begin with a read, also those that ask for a token.
        let ballot = match (context.free_memory)() {
            FreeMemory::Everywhere if !self.reads_first => Ballot::ZERO,
            FreeMemory::Everywhere | FreeMemory::Quorum | FreeMemory::Short(_) => {
                Ballot { token: (context.tokens)(Token::ZERO), proposer: self.proposer }
            }
        };
        let changeset = self.apply(&base.value, &Attempt::new(ballot, &ages), false, context);
        if ages.is_undecided() && !changeset.is_changed {
            // The other nodes may confirm that something has expired. If they are silent, a prepare decides.
            return Action::Wait(Some(MORE_ANSWERS_WAIT));
        }
        if changeset.is_changed || self.needs_accept() {
            self.adds = changeset.adds;
            return self.prepare(false, context);
        }
        let ballot_of =
            |record: &Option<Record>| record.as_ref().map_or(Ballot::ZERO, |record| record.ballot);
        let highest = agreement.highest.map_or(Ballot::ZERO, |record| record.ballot);
        let agreeing = answers.iter().filter(|(_, record)| ballot_of(record) == highest);
        let nodes = agreeing.map(|(node, _)| *node).collect();
        Action::Done(RoundResult {
            outcomes: changeset.into_unchanged(Ballot::ZERO),
            warm: self.warm.take(),
            agreed: Some(Box::new(AgreedValue { value: base.value, vid: base.vid, ages, nodes })),
            unreadable: None,
        })
    }

    /// All nodes have answered, and a value is half written. Preparing would take the promise from
    /// its writer, so the writer gets a moment to finish first.
    fn read_again(&mut self, context: &Context<'_>) -> Step<K> {
        if self.repeated_reads == REPEATED_READS_MAX {
            return self.prepare(true, context);
        }
        self.repeated_reads += 1;
        self.phase = Phase::BeforeRead;
        Action::Pause((context.jitter)(REPEAT_PAUSE))
    }
}
