//! The prepare phase: gets promises for a ballot, finds the current value, and applies the changes
//! to it.

use super::super::agreement::agree;
use super::super::kind::{Attempt, Kind};
use super::core::{MORE_ANSWERS_WAIT, Phase, Preparing, Proposer, Step};
use super::round::{AgedFrom, AgreedValue, ChangeOutcome, RoundResult};
use crate::consensus::comparison::is_disputed;
use crate::consensus::machine::{Action, Context, FreeMemory, NodeReply};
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
        self.has_ballot = true;
        // Once an accept was sent, a node may have it, and the caller's outcome is unknown until a round finishes.
        // That round needs real promises, and must ask full nodes too.
        let was_sent = !self.sent.is_empty();
        let soft = may_be_soft && !was_sent && self.changes.iter().all(|queued| K::is_soft(&queued.change));
        // A round that adds data leaves out full nodes, but only while the others are a quorum. Say node 3 is full, so
        // a put asks nodes 1 and 2. If node 2 fills up before the next attempt, node 1 alone can never answer for a
        // quorum. So that attempt asks all three, and the put can be refused for lack of memory.
        self.adds = self.adds && !was_sent && (context.free_memory)() == FreeMemory::Quorum;
        self.phase = Phase::Preparing(Preparing::new(ballot, self.size));
        self.send(Operation::Prepare { key: self.key.clone(), ballot, soft })
    }

    /// `has_waited`: the time for further answers is over.
    pub(super) fn on_prepare(&mut self, has_waited: bool, context: &Context<'_>) -> Step<K> {
        let Phase::Preparing(preparing) = &self.phase else { unreachable!("called while preparing") };
        match preparing.tally.status() {
            QuorumStatus::Pending if has_waited => self.pause(context),
            QuorumStatus::Pending => self.wait_for_votes(&preparing.tally),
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
        let ballot = preparing.ballot;
        let only_shown = preparing.only_shown;
        let floor = preparing.floor;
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
        if is_committed && !self.needs_accept() {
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
