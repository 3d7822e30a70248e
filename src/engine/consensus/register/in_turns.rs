//! [`InTurns`]: runs a round, and waits for a turn whenever its [`TurnGate`] asks for one
//! (`docs/internals/design/turns.md`).

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, select_biased};

use super::kind::Kind;
use super::proposer::{Proposer, RoundResult};
use super::turn_gate::{GateOutcome, TurnGate};
use crate::consensus::cluster::Cluster;
use crate::consensus::driver::{Deadlines, Resume, drive_on};
use crate::consensus::machine::Machine;
use crate::consensus::members::View;
use crate::consensus::turn::Turn;
use crate::node::operation::Urgency;
use crate::runtime::Moment;

/// The changes that wait in this daemon behind a round.
pub(super) trait Followers<K: Kind>: Send + Sync {
    /// The highest [urgency](Kind::urgency) among them.
    fn urgency(&self) -> Urgency;

    /// Adds them to the round. Returns the latest of their deadlines.
    fn join(&mut self, proposer: &mut Proposer<K>) -> Moment;
}

/// For a read, behind which no change waits.
impl<K: Kind> Followers<K> for () {
    fn urgency(&self) -> Urgency {
        Urgency::Normal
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
    gate: TurnGate<'a, K>,
}

impl<'a, K: Kind> InTurns<'a, K> {
    pub(super) fn new(cluster: &'a Arc<Cluster>, proposer: &'a mut Proposer<K>) -> Self {
        Self { cluster, gate: TurnGate::new(&cluster.crowding, proposer) }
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
            Resume::Action(action) => {
                Resume::Action(cluster.with_context(|context| self.gate.filter(action, context)))
            }
            Resume::Resend(operation) => Resume::Resend(operation),
        };
        let mut usual = time.started + time.patience;
        let longest = time.started + time.patience * 2;
        let mut turn = None;
        loop {
            let deadlines = Deadlines { usual: usual.min(time.latest), longest: longest.min(time.latest) };
            match drive_on(cluster, &mut self.gate, deadlines, view.take(), turn.take(), resume).await {
                GateOutcome::Finished(result) => return result,
                GateOutcome::NeedsTurn => {}
            }
            // One more won ballot would tell the outcome of an open accept, which is worth a longer wait.
            let deadline =
                if self.gate.proposer.has_open_accept() { deadlines.longest } else { deadlines.usual };
            let Ok(taken) = Box::pin(self.wait(deadline, &followers)).await else {
                return self.gate.proposer.give_up();
            };
            turn = taken;
            self.gate.note_wait(turn.is_some());
            // Only once, or a round that never succeeds would fail changes that have only just come.
            if self.gate.is_in_first_turn() && !self.gate.proposer.has_open_accept() {
                usual = longest.min(cluster.runtime.clock.now() + time.patience);
                time.latest = time.latest.max(followers.join(self.gate.proposer));
            }
            resume = Resume::Action(cluster.with_context(|context| self.gate.start(context)));
        }
    }

    /// Waits for a turn. `None` if no node can give one.
    async fn wait(
        &mut self,
        deadline: Moment,
        followers: &impl Followers<K>,
    ) -> Result<Option<Turn>, TimeIsUp> {
        let key = self.gate.proposer.key().clone();
        let own = self.gate.proposer.urgency();
        let urgency = || own.max(followers.urgency());
        let rival = self.gate.take_rival();
        let mut has_met_others = false;
        select_biased! {
            turn = Turn::take(self.cluster, &key, rival, urgency, &mut has_met_others).fuse() => return Ok(turn),
            () = self.cluster.runtime.clock.sleep_until(deadline).fuse() => {}
        }
        if has_met_others {
            self.gate.proposer.note_missed_turn();
        }
        Err(TimeIsUp)
    }
}

struct TimeIsUp;
