//! [`TurnGate`]: the state machine that holds the prepares of a round back while it is another daemon's turn
//! (`docs/internals/design/turns.md`). The proposer sees that wait as a pause. Pure.

use std::time::Duration;

use super::kind::Kind;
use super::proposer::{Proposer, RoundResult};
use crate::consensus::crowding::Crowding;
use crate::consensus::machine::{Action, Context, Machine, NodeReply};
use crate::node::operation::{Answer, Operation, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;

/// Prepares in one turn. Daemons that take no turns may outbid the first ones.
const TRIES_PER_TURN: u32 = 3;
/// After this many turns in vain, other daemons evidently don't wait. Only random pauses then end the duel.
const TURNS_WITHOUT_PAUSE: u32 = 2;

pub(super) struct TurnGate<'a, K: Kind> {
    crowding: &'a Crowding,
    pub(super) proposer: &'a mut Proposer<K>,
    has_turn: bool,
    /// Prepares that the round may send before it waits again.
    tries_left: u32,
    waits: u32,
    /// The daemon of the latest conflict. If its clock is ahead, it never loses, and would not notice the others.
    rival: Option<ProposerId>,
}

pub(super) enum GateOutcome<K: Kind> {
    Finished(RoundResult<K>),
    /// Wait for a turn, call [`TurnGate::note_wait`], and start the machine again.
    NeedsTurn,
}

type Step<K> = Action<GateOutcome<K>>;

fn takes_turns<K: Kind>() -> bool {
    mutant!(NoTurns, return false);
    K::TAKES_TURNS
}

/// Whether a round of this register waits for a turn before its first prepare.
pub(super) fn is_crowded<K: Kind>(crowding: &Crowding, key: &RegisterKey, now: Moment) -> bool {
    takes_turns::<K>() && crowding.is_crowded(key, now)
}

impl<'a, K: Kind> TurnGate<'a, K> {
    pub(super) fn new(crowding: &'a Crowding, proposer: &'a mut Proposer<K>) -> Self {
        Self { crowding, proposer, has_turn: false, tries_left: 0, waits: 0, rival: None }
    }

    /// A wait has ended. Without a turn, no node could give one.
    pub(super) fn note_wait(&mut self, has_turn: bool) {
        self.has_turn = has_turn;
        self.tries_left = TRIES_PER_TURN;
        self.waits += 1;
    }

    pub(super) fn is_in_first_turn(&self) -> bool {
        self.has_turn && self.waits == 1
    }

    pub(super) fn take_rival(&mut self) -> Option<ProposerId> {
        self.rival.take()
    }

    /// Replaces a prepare out of turn by a wait, and leaves out the pauses that turns make needless.
    pub(super) fn filter(&mut self, action: Action<RoundResult<K>>, context: &Context<'_>) -> Step<K> {
        let step = match action {
            Action::Send(Operation::Prepare { .. }) | Action::Add(Operation::Prepare { .. })
                if !self.may_prepare(context.now) =>
            {
                Action::Done(GateOutcome::NeedsTurn)
            }
            Action::Pause(_) if self.proposer.was_outbid() && self.skips_pause(context.now) => {
                return self.on_wake(context);
            }
            Action::Pause(length) => Action::Pause(length),
            Action::Send(operation) => Action::Send(operation),
            Action::Add(operation) => Action::Add(operation),
            Action::BatchRead(keys) => Action::BatchRead(keys),
            Action::Wait(limit) => Action::Wait(limit),
            Action::Done(result) => Action::Done(GateOutcome::Finished(result)),
        };
        if self.has_turn && step.ends_turn() {
            self.has_turn = false;
            self.tries_left = 0;
        }
        step
    }

    fn needs_turn(&self, now: Moment) -> bool {
        (takes_turns::<K>() && self.proposer.is_contended())
            || is_crowded::<K>(self.crowding, self.proposer.key(), now)
    }

    fn may_prepare(&mut self, now: Moment) -> bool {
        if self.tries_left == 0 {
            return !self.needs_turn(now);
        }
        self.tries_left -= 1;
        true
    }

    fn skips_pause(&self, now: Moment) -> bool {
        match self.tries_left {
            0 => self.waits < TURNS_WITHOUT_PAUSE && self.needs_turn(now),
            _ => self.has_turn,
        }
    }
}

impl<K: Kind> Machine for TurnGate<'_, K> {
    type Outcome = GateOutcome<K>;

    /// Goes on after a wait.
    fn start(&mut self, context: &Context<'_>) -> Step<K> {
        let action = self.proposer.prepare_again(context);
        self.filter(action, context)
    }

    fn on_reply(&mut self, node: NodeIndex, reply: NodeReply, context: &Context<'_>) -> Step<K> {
        if let NodeReply::Answer(Answer::Conflict { promise }) = &reply {
            self.rival = Some(promise.proposer);
            mutant!(RivalIsNotAsked, self.rival = None);
        }
        let action = self.proposer.on_reply(node, reply, context);
        self.filter(action, context)
    }

    fn on_wake(&mut self, context: &Context<'_>) -> Step<K> {
        let action = self.proposer.on_wake(context);
        self.filter(action, context)
    }

    fn lease(&self) -> Duration {
        self.proposer.lease()
    }

    fn on_resend(&mut self) {
        self.proposer.on_resend();
    }

    fn on_send(&mut self, size: ClusterSize) {
        self.proposer.on_send(size);
    }

    fn needs_more_time(&self) -> bool {
        self.proposer.needs_more_time()
    }

    fn give_up(&mut self) -> GateOutcome<K> {
        GateOutcome::Finished(self.proposer.give_up())
    }
}
