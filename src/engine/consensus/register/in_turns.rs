//! [`InTurns`]: runs a round, and holds its prepares back while it is another daemon's turn
//! (`docs/internals/design/turns.md`). The proposer sees that wait as a pause.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, select_biased};

use super::kind::Kind;
use super::proposer::{Proposer, RoundResult};
use crate::consensus::cluster::Cluster;
use crate::consensus::driver::{Resume, drive_on};
use crate::consensus::machine::{Action, Context, Machine, NodeReply};
use crate::consensus::members::View;
use crate::consensus::turn::Turn;
use crate::node::operation::{Answer, Operation, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;

/// Prepares in one turn. Daemons that take no turns may outbid the first ones.
const TRIES_PER_TURN: u32 = 3;
/// After this many turns in vain, other daemons evidently don't wait. Only random pauses then end the duel.
const TURNS_WITHOUT_PAUSE: u32 = 2;

/// The changes that wait in this daemon behind a round.
pub(super) trait Followers<K: Kind>: Send + Sync {
    /// Whether one of them [is urgent](Kind::is_urgent).
    fn are_urgent(&self) -> bool;

    /// Adds them to the round. Returns the latest of their deadlines.
    fn join(&mut self, proposer: &mut Proposer<K>) -> Moment;
}

/// For a read, behind which no change waits.
impl<K: Kind> Followers<K> for () {
    fn are_urgent(&self) -> bool {
        false
    }

    fn join(&mut self, _: &mut Proposer<K>) -> Moment {
        Moment::ZERO
    }
}

/// The time that a round has.
#[derive(Clone, Copy)]
pub(super) struct RoundTime {
    pub(super) started: Moment,
    pub(super) patience: Duration,
    /// No caller waits longer.
    pub(super) latest: Moment,
}

pub(super) struct InTurns<'a, K: Kind> {
    cluster: &'a Arc<Cluster>,
    proposer: &'a mut Proposer<K>,
    turn: Option<Turn>,
    /// Prepares that the round may send before it waits again.
    tries_left: u32,
    waits: u32,
    /// The daemon of the latest conflict. If its clock is ahead, it never loses, and would not notice the others.
    rival: Option<ProposerId>,
}

/// `None` if the round has to wait for a turn.
type Outcome<K> = Option<RoundResult<K>>;

fn takes_turns<K: Kind>() -> bool {
    mutant!(NoTurns, return false);
    K::TAKES_TURNS
}

/// Whether a round of this register waits for a turn before its first prepare.
pub(super) fn is_crowded<K: Kind>(cluster: &Cluster, key: &RegisterKey, now: Moment) -> bool {
    takes_turns::<K>() && cluster.crowding.is_crowded(key, now)
}

impl<'a, K: Kind> InTurns<'a, K> {
    pub(super) fn new(cluster: &'a Arc<Cluster>, proposer: &'a mut Proposer<K>) -> Self {
        Self { cluster, proposer, turn: None, tries_left: 0, waits: 0, rival: None }
    }

    /// Runs the round to its end, which takes twice the patience at most. `view` is as for [`drive_on`].
    pub(super) async fn run(
        mut self,
        mut time: RoundTime,
        mut view: Option<Arc<View>>,
        resume: Resume<RoundResult<K>>,
        mut followers: impl Followers<K>,
    ) -> RoundResult<K> {
        let cluster = self.cluster;
        let mut resume = match resume {
            Resume::Action(action) => Resume::Action(self.filter(action)),
            Resume::Resend(operation) => Resume::Resend(operation),
        };
        let (mut usual, longest) = (time.started + time.patience, time.started + time.patience * 2);
        loop {
            let deadlines = [usual, longest].map(|end| end.min(time.latest));
            if let Some(result) = drive_on(cluster, &mut self, deadlines, view.take(), resume).await {
                return result;
            }
            let deadline = deadlines[usize::from(self.proposer.has_open_accept())];
            if !Box::pin(self.wait(deadline, &followers)).await {
                return self.proposer.give_up();
            }
            // Only once, or a round that never succeeds would fail changes that have only just come.
            if self.waits == 1 && self.turn.is_some() && !self.proposer.has_open_accept() {
                usual = longest.min(cluster.runtime.clock.now() + time.patience);
                time.latest = time.latest.max(followers.join(self.proposer));
            }
            resume = Resume::Action(cluster.with_context(|context| self.start(context)));
        }
    }

    /// Returns false if the deadline comes first.
    async fn wait(&mut self, deadline: Moment, followers: &impl Followers<K>) -> bool {
        self.turn = None;
        let (key, is_urgent) = (self.proposer.key().clone(), self.proposer.is_urgent());
        let (is_urgent, mut has_met_others) = (|| is_urgent || followers.are_urgent(), false);
        let turn = select_biased! {
            turn = Turn::take(self.cluster, &key, self.rival.take(), is_urgent, &mut has_met_others).fuse() => turn,
            () = self.cluster.runtime.clock.sleep_until(deadline).fuse() => {
                if has_met_others {
                    self.proposer.note_missed_turn();
                }
                return false;
            }
        };
        (self.turn, self.tries_left, self.waits) = (turn, TRIES_PER_TURN, self.waits + 1);
        true
    }

    /// Replaces a prepare out of turn by a wait, and leaves out the pauses that turns make needless.
    fn filter(&mut self, action: Action<RoundResult<K>>) -> Action<Outcome<K>> {
        match action {
            Action::Send(Operation::Prepare { .. }) | Action::Add(Operation::Prepare { .. })
                if !self.may_prepare() =>
            {
                Action::Done(None)
            }
            Action::Pause(_) if self.proposer.was_outbid() && self.skips_pause() => {
                self.cluster.with_context(|context| self.on_wake(context))
            }
            Action::Pause(length) => {
                self.pass_turn_on();
                Action::Pause(length)
            }
            Action::Send(operation) => Action::Send(operation),
            Action::Add(operation) => Action::Add(operation),
            Action::BatchRead(keys) => Action::BatchRead(keys),
            Action::Wait(limit) => Action::Wait(limit),
            Action::Done(result) => Action::Done(Some(result)),
        }
    }

    fn needs_turn(&self) -> bool {
        (takes_turns::<K>() && self.proposer.is_contended())
            || is_crowded::<K>(self.cluster, self.proposer.key(), self.cluster.runtime.clock.now())
    }

    fn may_prepare(&mut self) -> bool {
        let has_try = self.tries_left > 0;
        self.tries_left -= u32::from(has_try);
        has_try || !self.needs_turn()
    }

    fn skips_pause(&self) -> bool {
        match self.tries_left {
            0 => self.waits < TURNS_WITHOUT_PAUSE && self.needs_turn(),
            _ => self.turn.is_some(),
        }
    }

    fn pass_turn_on(&mut self) {
        if self.turn.take().is_some() {
            self.tries_left = 0;
        }
    }
}

impl<K: Kind> Machine for InTurns<'_, K> {
    type Outcome = Outcome<K>;

    /// Goes on after a wait.
    fn start(&mut self, context: &Context<'_>) -> Action<Outcome<K>> {
        let action = self.proposer.prepare_again(context);
        self.filter(action)
    }

    fn on_reply(&mut self, node: NodeIndex, reply: NodeReply, context: &Context<'_>) -> Action<Outcome<K>> {
        if let NodeReply::Answer(Answer::Conflict { promise }) = &reply {
            self.rival = Some(promise.proposer);
            mutant!(RivalIsNotAsked, self.rival = None);
        }
        let action = self.proposer.on_reply(node, reply, context);
        self.filter(action)
    }

    fn on_wake(&mut self, context: &Context<'_>) -> Action<Outcome<K>> {
        let action = self.proposer.on_wake(context);
        self.filter(action)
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

    /// The next daemon's prepare arrives a round trip after this accept, so it need not wait for the answers.
    fn on_accept_sent(&mut self) {
        self.pass_turn_on();
    }

    fn needs_more_time(&self) -> bool {
        self.proposer.needs_more_time()
    }

    fn give_up(&mut self) -> Outcome<K> {
        Some(self.proposer.give_up())
    }
}
