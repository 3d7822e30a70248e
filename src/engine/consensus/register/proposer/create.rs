//! The creation of a register in one round trip ("New names" in `docs/internals/protocol.md`).
//!
//! The daemon guesses that the register is absent, and sends its prepare together with the value that
//! the changes would make. If all N nodes store that value, it is agreed on. Otherwise the answers are
//! those of an ordinary prepare, and the retry rule treats the value like any accept that was sent.

use std::sync::Arc;
use std::time::Duration;

use super::super::ages::Ages;
use super::super::agreement::wait_for_all;
use super::super::kind::{Attempt, Kind};
use super::core::{BaseValue, Creation, Phase, Preparing, Proposer, SentAttempt, Step};
use super::round::RoundResult;
use crate::consensus::machine::{Action, Context, NodeReply};
use crate::node::operation::{Accept, Answer, Operation, Record};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::limits;
use crate::types::quorum::QuorumStatus;
use crate::types::token::{Ballot, Token};

impl<K: Kind> Proposer<K> {
    /// Begins with a creation, if the changes would give an absent register a small, listed value.
    pub(super) fn start_creation(&mut self, context: &Context<'_>) -> Option<Step<K>> {
        // With a warm promise, even an expired one, the register probably exists.
        if !self.may_create || self.warm.is_some() || self.unknown_since.is_some() {
            return None;
        }
        let vid = Ballot { token: (context.tokens)(Token::ZERO), proposer: self.proposer };
        let (absent, ages) = (K::Value::default(), Ages::unknown(self.size));
        let changeset = self.apply(&absent, &Attempt::new(vid, &ages), context);
        let publish = K::publish(&absent, &changeset.value);
        let is_plain = publish.wake.is_empty() && K::reminder(&changeset.value).is_none();
        let is_small = K::weight(&changeset.value) <= limits::CREATION_BYTES_MAX;
        if !K::is_listed(&changeset.value) || !is_plain || !is_small || !self.freeze(&changeset) {
            return None;
        }
        let (value, outcomes) = changeset.into_applied(vid, context.now);
        self.first_ballot = Some(vid);
        self.sent.push(SentAttempt { ballot: vid, base: Ballot::ZERO, outcomes });
        let raw = K::encode(&value, vid);
        let new = BaseValue { value, raw, vid, recent: vec![Ballot::ZERO], aged_from: Vec::new() };
        let (accept, warm) = self.accept_of(vid, new, publish, context);
        // Every value from an ordinary round takes precedence over a fast ballot.
        let ballot = vid.to_fast();
        mutant!(CreatesUnderOwnBallot, let ballot = vid);
        let accept = Arc::new(Accept { ballot, ..accept });
        let preparing = Preparing::new(warm.next, self.size);
        let creation = Creation { accept: accept.clone(), warm, stored: 0, shown: 0, maybe_stored: false };
        self.sent_at = context.now;
        self.phase = Phase::Preparing(preparing);
        self.creation = Some(creation);
        let soft = self.changes.iter().all(|queued| K::is_soft(&queued.change));
        Some(Action::Send(Operation::Create { accept, soft }))
    }

    /// Notes whether a node has stored the value of a creation. That counts as its promise, too.
    pub(super) fn count_creation(&mut self, node: NodeIndex, reply: &NodeReply) {
        let (Some(creation), Phase::Preparing(preparing)) = (&mut self.creation, &mut self.phase) else {
            return;
        };
        match reply {
            NodeReply::Answer(Answer::Accepted) => {
                creation.stored |= u8::from(preparing.tally.count(node, true)) << node.0;
            }
            NodeReply::Lost => {
                mutant!(LostIsRefused, return);
                creation.maybe_stored = true;
            }
            NodeReply::Answer(_) | NodeReply::Refused => {}
        }
    }

    /// Decides about a creation by the answers so far. `None` if the round goes on like any prepare.
    pub(super) fn on_creation(&mut self, has_waited: bool, context: &Context<'_>) -> Option<Step<K>> {
        let (Some(creation), Phase::Preparing(preparing)) = (&mut self.creation, &mut self.phase) else {
            return None;
        };
        let (tally, stored) = (preparing.tally, creation.stored.count_ones() as usize);
        mutant!(
            CreatedByQuorum,
            if stored >= self.size.quorum() {
                return self.created(context);
            }
        );
        if stored >= self.size.nodes() {
            return self.created(context);
        }
        let have_all_answered = tally.outstanding() == 0;
        mutant!(CreationRefusedByQuorum, let have_all_answered = have_all_answered || tally.yes() > 1);
        if creation.is_nowhere() && have_all_answered {
            // It is as if the value had never been sent.
            self.creation = None;
            self.sent.clear();
            self.changes.iter().for_each(|queued| queued.cancellation.reopen());
            return None;
        }
        let may_succeed = stored + tally.outstanding() == self.size.nodes();
        match tally.status() {
            QuorumStatus::Pending => None,
            QuorumStatus::Reached if may_succeed && !has_waited => Some(self.wait_for_all(context)),
            QuorumStatus::Reached => {
                let unshown = creation.stored & !std::mem::replace(&mut creation.shown, creation.stored);
                let nodes = self.size.indexes().filter(|node| unshown >> node.0 & 1 == 1);
                preparing.records.extend(nodes.map(|node| (node, creation.record())));
                None
            }
            QuorumStatus::Impossible => self.wait_for_refusals(has_waited, context),
        }
    }

    /// Waits for the slow nodes if no node has stored the value so far. If they refuse it too, the round
    /// needs no accept in order to end.
    pub(super) fn wait_for_refusals(&self, has_waited: bool, context: &Context<'_>) -> Option<Step<K>> {
        let is_nowhere = self.creation.as_ref().is_some_and(Creation::is_nowhere);
        (is_nowhere && !has_waited).then(|| self.wait_for_all(context))
    }

    fn wait_for_all(&self, context: &Context<'_>) -> Step<K> {
        Action::Wait(Some(wait_for_all(context.now.since(self.sent_at))))
    }

    /// All nodes have stored the value.
    fn created(&mut self, context: &Context<'_>) -> Option<Step<K>> {
        (self.phase, self.has_created) = (Phase::Idle, true);
        let outcomes = self.sent.pop()?.outcomes;
        mutant!(LeaseFromAnswer, let outcomes = super::round::ChangeOutcome::as_if_sent_at(outcomes, context.now));
        Some(Action::Done(RoundResult {
            outcomes,
            warm: Some(self.creation.take()?.warm),
            agreed: None,
            unreadable: None,
        }))
    }
}

impl<V> Creation<V> {
    /// Whether all nodes that have answered have refused the value.
    fn is_nowhere(&self) -> bool {
        self.stored == 0 && !self.maybe_stored
    }

    /// The record of a node that has just stored the value.
    fn record(&self) -> Record {
        let accept = &*self.accept;
        Record {
            promise: self.warm.next,
            ballot: accept.ballot,
            value: accept.value.clone(),
            vid: accept.vid,
            recent: accept.recent.clone(),
            ages: accept.stamps.iter().map(|stamp| (*stamp, Duration::ZERO)).collect(),
            measure: Default::default(),
            copied: false,
            listed: accept.listed,
            guard: accept.guard,
            place: None,
        }
    }
}
