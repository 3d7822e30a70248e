//! The prepare phase: gets promises for a ballot, finds the current value, and applies the changes
//! to it.

use super::super::agreement::agree;
use super::super::kind::{Attempt, Kind};
use super::super::queue_claim::Promises;
use super::core::{BaseValue, MORE_ANSWERS_WAIT, Phase, Preparing, Proposer, Step};
use super::round::{AgedFrom, AgreedValue, ChangeOutcome, RoundResult};
use crate::consensus::comparison::is_disputed;
use crate::consensus::machine::{Action, Context, NodeReply};
use crate::consensus::register::StampKind;
use crate::node::operation::{Answer, Operation};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::QuorumStatus;
use crate::types::token::{Ballot, Token};

impl<K: Kind> Proposer<K> {
    /// Sends a prepare with a new ballot. If it may be soft, and all changes are, nodes only show a
    /// guarded record and promise nothing ([`Kind::is_soft`]).
    pub(super) fn prepare(&mut self, may_be_soft: bool, context: &Context<'_>) -> Step<K> {
        self.sent_at = context.now;
        self.damaged.clear();
        let ballot = Ballot { token: (context.tokens)(Token::ZERO), proposer: self.proposer };
        self.first_ballot.get_or_insert(ballot);
        // After an accept was sent the changeset must be finished: with real promises, and on full
        // nodes too.
        let was_sent = !self.sent.is_empty();
        let soft = may_be_soft && !was_sent && self.changes.iter().all(|queued| K::is_soft(&queued.change));
        self.adds &= !was_sent;
        self.phase = Phase::Preparing(Preparing::new(ballot, self.size));
        self.send(Operation::Prepare { key: self.key.clone(), ballot, soft })
    }

    /// Begins with the promises that a claim of queue items has got. If fewer than q nodes gave
    /// one, all nodes are asked under the same ballot, and those that promised before promise
    /// again.
    pub(super) fn start_with_promises(&mut self, promises: Promises, context: &Context<'_>) -> Step<K> {
        let Promises { ballot, records, floor, .. } = promises;
        self.first_ballot.get_or_insert(ballot);
        let mut preparing = Preparing { floor, ..Preparing::new(ballot, self.size) };
        let needed = self.size.quorum();
        mutant!(LeasesOnFewer, let needed = 0);
        if records.len() < needed || is_disputed(records.iter().map(|(_, record)| record)) {
            self.sent_at = context.now;
            self.phase = Phase::Preparing(preparing);
            return Action::Send(Operation::Prepare { key: self.key.clone(), ballot, soft: false });
        }
        // No node is asked again, so none is outstanding.
        for node in self.size.indexes() {
            preparing.tally.count(node, records.iter().any(|(other, _)| *other == node));
        }
        self.phase = Phase::Preparing(Preparing { records, ..preparing });
        self.on_promises(true, context)
    }

    /// `has_waited`: the time for further answers is over.
    pub(super) fn on_prepare(&mut self, has_waited: bool, context: &Context<'_>) -> Step<K> {
        let Phase::Preparing(preparing) = &self.phase else { unreachable!("called while preparing") };
        match preparing.tally.status() {
            QuorumStatus::Pending => Action::Wait(None),
            QuorumStatus::Impossible => self.end_if_damaged().unwrap_or_else(|| self.pause(context)),
            QuorumStatus::Reached => self.on_promises(has_waited, context),
        }
    }

    /// q nodes have answered: applies the changes to the current value.
    fn on_promises(&mut self, has_waited: bool, context: &Context<'_>) -> Step<K> {
        let Phase::Preparing(preparing) = &self.phase else { unreachable!("called while preparing") };
        let records = || preparing.records.iter().map(|(_, record)| record);
        if !has_waited && preparing.tally.outstanding() > 0 && is_disputed(records()) {
            return Action::Wait(Some(MORE_ANSWERS_WAIT));
        }
        let agreement = agree(records().map(Some), self.size);
        let ages = self.ages(records(), preparing.tally.outstanding());
        let mut base = match Self::decode_base(records(), agreement.to_finish(records().map(Some))) {
            Ok(base) => base,
            Err(error) if self.sent.is_empty() => return self.end(ChangeOutcome::Unreadable(error)),
            Err(_) => return self.end(ChangeOutcome::Unknown),
        };
        // By the wall clock, which is the earlier one.
        let age_left = |(stamp, length)| AgedFrom {
            stamp,
            length,
            at: context.now + ages.remaining(StampKind::Ttl, stamp, length),
        };
        base.aged_from = K::stamps(&base.value).into_iter().map(age_left).collect();
        let (ballot, only_shown, floor) = (preparing.ballot, preparing.only_shown, preparing.floor);
        let is_committed = agreement.committed;
        mutant!(AnswersUnfinished, let is_committed = true);
        let highest = agreement.highest.map_or(Ballot::ZERO, |record| record.ballot);

        if let Some(found) = self.find_own_attempt(&base) {
            // One of our attempts was agreed on. Make sure that it stays, and answer as it would
            // have.
            let outcomes = self.sent[found].outcomes.clone();
            return self.finish(ballot, base, outcomes, context);
        }
        if !self.may_apply(&base, floor) {
            return self.end(ChangeOutcome::Unknown);
        }
        let changeset = self.apply(&base.value, &Attempt::new(ballot, &ages), only_shown == 0, context);
        if ages.is_undecided() && !has_waited {
            return Action::Wait(Some(MORE_ANSWERS_WAIT));
        }
        if changeset.is_changed {
            return self.propose(ballot, base, true, changeset, context);
        }
        let outcomes = changeset.into_unchanged(ballot);
        // After an accept was sent, there is no answer without another accept.
        let has_sent = !self.sent.is_empty();
        mutant!(AnswersWithoutAccept, let has_sent = false);
        if is_committed && !has_sent {
            let agreeing = preparing.records.iter().filter(|(_, record)| record.ballot == highest);
            let nodes = agreeing.map(|(node, _)| *node).collect();
            // If no node has promised anything, the warm promise is still valid.
            let warm = if only_shown == preparing.records.len() { self.warm.take() } else { None };
            let agreed = Some(Box::new(AgreedValue { value: base.value, vid: base.vid, ages, nodes }));
            return Action::Done(RoundResult { outcomes, warm, agreed, unreadable: None });
        }
        self.finish(ballot, base, outcomes, context)
    }
}

/// The retry rule: a change is never applied twice (`docs/internals/protocol.md#the-retry-rule`).
impl<K: Kind> Proposer<K> {
    /// The latest of our attempts that made the value, or one of the values before it.
    fn find_own_attempt(&self, base: &BaseValue<K::Value>) -> Option<usize> {
        let is_in_history = |ballot: &Ballot| *ballot == base.vid || base.recent.contains(ballot);
        mutant!(RetryAppliesAgain, return None);
        mutant!(RetryIgnoresHistory, return self.sent.iter().rposition(|sent| sent.ballot == base.vid));
        self.sent.iter().rposition(|sent| is_in_history(&sent.ballot))
    }

    /// Whether the changeset may be applied, given that none of our attempts is in the known history of
    /// the value. It may if the history is complete: it must reach back to the base of our last
    /// attempt.
    fn may_apply(&self, base: &BaseValue<K::Value>, floor: Ballot) -> bool {
        mutant!(RetryIgnoresFloor, let floor = Ballot::ZERO);
        let may_be_forgotten = |first| floor >= first;
        let Some(last) = self.sent.last() else {
            return base.vid != Ballot::ZERO || !self.unknown_since.is_some_and(may_be_forgotten);
        };
        let is_known = last.base == base.vid || base.recent.contains(&last.base);
        mutant!(RetryAssumesHistory, let is_known = true);
        // An attempt on an absent register may have been agreed on, removed, and forgotten by
        // garbage collection. Then the floor is at least as high as our first ballot.
        let first = self.first_ballot.expect("set before the first accept");
        let is_complete = is_known && (last.base != Ballot::ZERO || !may_be_forgotten(first));
        // A value from before our first ballot shows that the register was not absent. Its history may
        // be long, but it does not begin with our attempt.
        let is_older = |vid: &Ballot| *vid != Ballot::ZERO && *vid < first;
        let has_existed = last.base == Ballot::ZERO && base.recent.iter().chain([&base.vid]).any(is_older);
        mutant!(RetryTrustsNewRecord, let has_existed = last.base == Ballot::ZERO && base.vid != Ballot::ZERO);
        mutant!(RetryAppliesAgain, return true);
        is_complete || has_existed
    }
}

impl Preparing {
    pub(super) fn count(&mut self, node: NodeIndex, reply: NodeReply) {
        match reply {
            NodeReply::Answer(Answer::Promised { record, floor }) => {
                if self.tally.count(node, true) {
                    self.records.push((node, record));
                    self.floor = self.floor.max(floor);
                }
            }
            NodeReply::Answer(Answer::Held { record }) => {
                if self.tally.count(node, true) {
                    self.only_shown += 1;
                    self.records.push((node, record));
                }
            }
            NodeReply::Answer(_) | NodeReply::Refused | NodeReply::Lost => {
                self.tally.count(node, false);
            }
        }
    }
}
