//! The accept phase: writes a value to a quorum. On the warm path a round begins here.

use std::sync::Arc;

use super::super::Ages;
use super::super::kind::{Attempt, Kind, Publish, header_of, reminder_text};
use super::changeset::AppliedChangeset;
use super::core::{BaseValue, MORE_ANSWERS_WAIT, Phase, Proposer, Purpose, SentAttempt, Step};
use super::history;
use super::round::{AgedFrom, AgreedValue, ChangeOutcome, RoundResult, WarmPromise};
use crate::consensus::comparison::Header;
use crate::consensus::machine::{Action, Context, NodeReply};
use crate::node::operation::{Accept, Answer, Operation};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::{QuorumStatus, Tally};
use crate::types::token::{Ballot, Token};

impl<K: Kind> Proposer<K> {
    /// Begins with the warm promise, if there is one and no stamp in the value may be old enough by
    /// now. If one may be, the change must know the ages, and only a prepare shows them.
    pub(super) fn start_warm(&mut self, context: &Context<'_>) -> Option<Step<K>> {
        let warm = self.warm.as_ref()?;
        let may_be_aged = warm.may_be_aged(context.now);
        mutant!(WarmNeverExpires, let may_be_aged = false);
        if may_be_aged {
            return None;
        }
        let ages = Ages::estimated(self.size, warm.estimated_ages(context.now));
        let changeset = self.apply(&warm.value, &Attempt::new(warm.next, &ages), true, context);
        if ages.are_needed() {
            return None;
        }
        if !changeset.is_changed || changeset.has_refusal() {
            mutant!(
                WarmAnswers,
                if !changeset.is_changed {
                    let outcomes = changeset.into_unchanged(Ballot::ZERO);
                    let warm = self.warm.take();
                    return Some(Action::Done(RoundResult {
                        outcomes,
                        warm,
                        agreed: None,
                        unreadable: None,
                    }));
                }
            );
            // Another daemon may have changed the value that this one remembers.
            return Some(self.read());
        }
        // It is used once, because one ballot carries one value.
        let warm = self.warm.take().expect("it was there a moment ago");
        mutant!(WarmTwice, self.warm = Some(warm.clone()));
        let WarmPromise { value, vid, recent, next, aged_from, .. } = *warm;
        let base = BaseValue { raw: Default::default(), value, vid, recent, aged_from };
        self.has_ballot = true;
        // This daemon knows that its last value was agreed on, so it will never look for it.
        let is_remembered = vid.proposer != self.proposer;
        Some(self.propose(next, base, is_remembered, changeset, context))
    }

    /// Sends the value that the changeset has made. `is_remembered`: the new value has the vid of its base
    /// in its history.
    pub(super) fn propose(
        &mut self,
        ballot: Ballot,
        base: BaseValue<K::Value>,
        is_remembered: bool,
        changeset: AppliedChangeset<K>,
        context: &Context<'_>,
    ) -> Step<K> {
        // A node that only showed its record has promised nothing.
        let lacks_promises = self.only_shown() > 0;
        mutant!(ProposesOnShown, let lacks_promises = false);
        if lacks_promises {
            return self.prepare(false, context);
        }
        if !self.freeze(&changeset, ballot) {
            // A change was withdrawn since it was applied. Apply the changeset again without it.
            return self.prepare(false, context);
        }
        let vids = is_remembered.then_some(base.vid).into_iter().chain(base.recent.iter().copied());
        let recent = history::shortened(vids.collect(), self.proposer);
        self.adds = changeset.adds;
        let (value, outcomes) = changeset.into_applied(ballot, context.now);
        self.sent.push(SentAttempt { ballot, base: base.vid, outcomes });
        let publish = K::publish(&base.value, &value);
        let raw = K::encode(&value, ballot);
        let new = BaseValue { value, raw, vid: ballot, recent, aged_from: base.aged_from };
        self.accept(ballot, new, publish, Purpose::Apply(self.sent.len() - 1), context)
    }

    /// Writes a value again that may be on fewer than q nodes. After that it is agreed on, and the
    /// changeset has these outcomes.
    ///
    /// If an accept of the changeset was sent before, this is needed even if the value is on q nodes:
    /// otherwise the earlier accept, stored on a single node, could surface later.
    pub(super) fn finish(
        &mut self,
        ballot: Ballot,
        base: BaseValue<K::Value>,
        outcomes: Vec<ChangeOutcome<K::Answer>>,
        context: &Context<'_>,
    ) -> Step<K> {
        let lacks_promises = self.only_shown() > 0;
        mutant!(FinishesOnShown, let lacks_promises = false);
        if lacks_promises {
            return self.prepare(false, context);
        }
        // Full nodes must take it, too.
        self.adds = false;
        self.accept(ballot, base, Publish::default(), Purpose::Finish(outcomes), context)
    }

    /// How many of the nodes that have answered a prepare have promised nothing.
    fn only_shown(&self) -> usize {
        match &self.phase {
            Phase::Preparing(preparing) => preparing.only_shown,
            Phase::Idle | Phase::BeforeRead | Phase::Reading { .. } | Phase::Accepting { .. } => 0,
        }
    }

    fn accept(
        &mut self,
        ballot: Ballot,
        new: BaseValue<K::Value>,
        publish: Publish,
        purpose: Purpose<K::Answer>,
        context: &Context<'_>,
    ) -> Step<K> {
        let (accept, warm) = self.accept_of(ballot, new, publish, context);
        self.sent_at = context.now;
        self.phase = Phase::Accepting { tally: Tally::new(self.size), maybe_stored: false, purpose, warm };
        self.send(Operation::Accept(Arc::new(accept)))
    }

    /// The accept of a value, and the promise that it leaves.
    fn accept_of(
        &self,
        ballot: Ballot,
        new: BaseValue<K::Value>,
        publish: Publish,
        context: &Context<'_>,
    ) -> (Accept, Box<WarmPromise<K::Value>>) {
        // No later ballot uses a token that a change of the changeset may have got.
        let used = self.last_token(ballot);
        mutant!(TokensNotSkipped, let used = crate::types::token::Token::ZERO);
        let next = (context.tokens)(used);
        let stamps = K::stamps(&new.value);
        let Header { guard, listed, place } = header_of::<K>(&new.value, &stamps);
        let aged_from = stamps.iter().map(|&(stamp, length)| {
            let known = new.aged_from.iter().find(|known| known.stamp == stamp).copied();
            known.unwrap_or(AgedFrom { stamp, length, at: context.now + length })
        });
        let accept = Accept {
            key: self.key.clone(),
            ballot,
            value: new.raw,
            vid: new.vid,
            recent: new.recent.clone(),
            stamps: stamps.iter().map(|(stamp, _)| *stamp).collect(),
            guard,
            listed,
            next,
            announce: publish.announce,
            wake: publish.wake,
            reminder: K::reminder(&new.value)
                .and_then(|subject| Some(reminder_text(ballot.token, self.key.parts()?.1, subject))),
            place,
        };
        let warm = Box::new(WarmPromise {
            aged_from: aged_from.collect(),
            value: new.value,
            stored_bytes: accept.value.len(),
            vid: new.vid,
            recent: new.recent,
            next: Ballot { token: next, proposer: self.proposer },
        });
        (accept, warm)
    }

    /// The last token that an attempt with this ballot may have given to a change
    /// ([`Attempt::token`]).
    fn last_token(&self, ballot: Ballot) -> Token {
        ballot.token.plus(self.changes.len().saturating_sub(1) as u64)
    }

    pub(super) fn count_accept(&mut self, node: NodeIndex, reply: &NodeReply) {
        let Phase::Accepting { tally, maybe_stored, .. } = &mut self.phase else { return };
        match reply {
            NodeReply::Answer(Answer::Accepted) => {
                tally.count(node, true);
            }
            NodeReply::Answer(Answer::Conflict { .. }) | NodeReply::Refused => {
                tally.count(node, false);
            }
            NodeReply::Answer(_) | NodeReply::Lost => {
                tally.count(node, false);
                mutant!(LostIsRefused, return);
                *maybe_stored = true;
            }
        }
    }

    pub(super) fn on_accept(&mut self, context: &Context<'_>) -> Step<K> {
        let Phase::Accepting { tally, maybe_stored, purpose, .. } = &self.phase else {
            unreachable!("called while accepting")
        };
        match tally.status() {
            QuorumStatus::Pending => self.wait_for_votes(tally),
            QuorumStatus::Impossible => {
                let is_nowhere = tally.yes() == 0 && !maybe_stored;
                if is_nowhere && tally.outstanding() > 0 {
                    // If the last nodes refuse it too, the outcome is certain.
                    return Action::Wait(Some(MORE_ANSWERS_WAIT));
                }
                if is_nowhere && matches!(purpose, Purpose::Apply(_)) {
                    // All nodes refused the accept, so it is as if it had never been sent.
                    self.sent.pop();
                    if self.sent.is_empty() {
                        self.changes.iter().for_each(|queued| queued.cancellation.reopen());
                    }
                }
                self.pause(context)
            }
            QuorumStatus::Reached => {
                let phase = std::mem::replace(&mut self.phase, Phase::Idle);
                let Phase::Accepting { purpose, warm, .. } = phase else { unreachable!("matched above") };
                let outcomes = match purpose {
                    Purpose::Apply(sent) => self.sent.swap_remove(sent).outcomes,
                    Purpose::Finish(outcomes) => outcomes,
                };
                // Callers that change something need only their answers.
                let agreed = self.changes.is_empty().then(|| {
                    let ages = Ages::unknown(self.size);
                    let nodes = Vec::new();
                    Box::new(AgreedValue { value: warm.value.clone(), vid: warm.vid, ages, nodes })
                });
                mutant!(LeaseFromAnswer, let outcomes = ChangeOutcome::as_if_sent_at(outcomes, context.now));
                Action::Done(RoundResult { outcomes, warm: Some(warm), agreed, unreadable: None })
            }
        }
    }
}
