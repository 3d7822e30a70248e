//! [`RoundRunner`]: runs the rounds of registers that have changes waiting.
//!
//! Each register has at most one round at a time. The usual rounds travel with
//! those of other registers ([`super::bundles`]). All others have a task of their own. Rounds of
//! different registers never wait for each other. A caller that goes away stops nothing half way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use parking_lot::Mutex;
use tracing::Instrument;

use super::change_queue::{ChangeOptions, ChangeResult, Changeset, Committed};
use super::error::RegisterError;
use super::in_turns::{Followers, InTurns, RoundTime};
use super::kind::{Kind, LeaseEvent};
use super::proposer::{ChangeOutcome, Proposer, RoundResult};
use super::shards::Shards;
use super::spans::round_span;
use super::turn_gate::is_crowded;
use crate::consensus::cluster::{Cluster, Stall};
use crate::consensus::driver::Resume;
use crate::consensus::machine::{Action, Machine};
use crate::consensus::members::View;
use crate::counters::KindMeter;
use crate::node::operation::{RegisterKey, Urgency};
use crate::runtime::{AUDIT, Moment, mutant};
use crate::types::limits;
use crate::types::token::Ballot;

/// Runs the rounds of all registers of one kind.
pub(super) struct RoundRunner<K: Kind> {
    pub(super) cluster: Arc<Cluster>,
    /// How long a round is retried without a quorum.
    pub(super) patience: Duration,
    pub(super) shards: Arc<Shards<K>>,
    pub(super) starts: Mutex<RoundStarts<K>>,
}

/// The rounds that wait for the next bundle, in order.
pub(super) struct RoundStarts<K: Kind> {
    /// The registers whose next round can begin.
    pub(super) names: VecDeque<Arc<str>>,
    /// Rounds that have got their promises in a bundle, with their accepts.
    pub(super) prepared: VecDeque<BegunRound<K>>,
    /// A task begins the rounds, or is about to.
    pub(super) is_served: bool,
}

impl<K: Kind> Default for RoundStarts<K> {
    fn default() -> Self {
        Self { names: VecDeque::new(), prepared: VecDeque::new(), is_served: false }
    }
}

/// A round of one register.
pub(super) struct Round<K: Kind> {
    pub(super) name: Arc<str>,
    pub(super) proposer: Proposer<K>,
    callers: Callers<K>,
    pub(super) time: RoundTime,
    /// The member list that its promises rely on.
    pub(super) view: Option<Arc<View>>,
    pub(super) span: tracing::Span,
    /// Whether the nodes are known to have a large record, so that they may postpone an accept.
    pub(super) replaces_large: bool,
}

/// Where the results go. The options hold on to the memory of a change until it has ended.
type Callers<K> = Vec<(oneshot::Sender<ChangeResult<<K as Kind>::Answer>>, ChangeOptions)>;

/// The changes that have come while a round has waited for its turn. Without them, each turn would carry only half.
struct Latecomers<'a, K: Kind> {
    shards: &'a Shards<K>,
    name: &'a str,
    callers: &'a mut Callers<K>,
}

impl<K: Kind> Followers<K> for Latecomers<'_, K> {
    fn urgency(&self) -> Urgency {
        let shard = self.shards.lock(self.name);
        shard.queues[self.name]
            .waiting
            .iter()
            .map(|change| K::urgency(&change.queued.change))
            .fold(Urgency::Normal, Urgency::max)
    }

    fn join(&mut self, proposer: &mut Proposer<K>) -> Moment {
        let mut shard = self.shards.lock(self.name);
        let mut latest = Moment::ZERO;
        let queue = shard.queues.get_mut(self.name).expect("its queue stays while a round runs");
        queue.waiting.retain(|change| !change.queued.cancellation.is_withdrawn());
        let count = queue.waiting.len().min(limits::CHANGESET_MAX - self.callers.len());
        for change in queue.waiting.drain(..count) {
            latest = latest.max(change.deadline);
            proposer.add(change.queued, change.options.unknown_since);
            self.callers.push((change.result, change.options));
        }
        latest
    }
}

/// A round and its next action.
pub(super) type BegunRound<K> = (Box<Round<K>>, Action<RoundResult<K>>);

impl<K: Kind> RoundRunner<K> {
    /// Begins the next round of a register, for the changes that wait. `None` if there are none.
    pub(super) fn begin(&self, name: &Arc<str>) -> Option<BegunRound<K>> {
        let current = self.cluster.views.current();
        let mut shard = self.shards.lock(name);
        let Some(changeset) = shard.queues.get_mut(name)?.take_changeset(self.now(), current.clone()) else {
            self.shards.set_idle(shard, name);
            return None;
        };
        drop(shard);
        let cluster = &*self.cluster;
        let unknown_since = changeset.unknown_since();
        let Changeset { changes, warm } = changeset;
        let key = RegisterKey::new(K::LETTER, name);
        let started = self.now();
        let is_crowded = is_crowded::<K>(&cluster.crowding, &key, started);
        // Other daemons have outbid the warm promise, or wait for their turn.
        let warm = warm.filter(|_| !is_crowded);
        // A try for a lock that is held must not take a turn.
        let reads_first = changes
            .iter()
            .all(|change| change.options.is_poll || (is_crowded && K::is_soft(&change.queued.change)));
        let is_offered = changes.iter().any(|change| change.options.is_offered);
        mutant!(OfferPauses, let is_offered = false);
        let meter = self.meter();
        meter.changes.observe(changes.len());
        if warm.is_some() {
            meter.warm.inc();
        }
        let span = round_span(changes.iter().map(|change| &change.span));
        let latest = changes.iter().map(|change| change.deadline).max().expect("a changeset is not empty");
        let (changes, callers): (Vec<_>, Vec<_>) =
            changes.into_iter().map(|change| (change.queued, (change.result, change.options))).unzip();
        let view = current.filter(|_| warm.is_some());
        let replaces_large = warm.as_ref().is_some_and(|warm| warm.is_large());
        let mut proposer = Proposer::<K>::new(key, cluster.size(), cluster.proposer, changes, warm)
            .reading_first(reads_first)
            .with_right_of_way(is_offered);
        if let Some(first) = unknown_since {
            proposer = proposer.after_unknown(first);
        }
        let mut round = Box::new(Round {
            name: name.clone(),
            proposer,
            callers,
            time: RoundTime { started, patience: self.patience, latest },
            view,
            span,
            replaces_large,
        });
        let action = cluster.with_context(|context| round.proposer.start(context));
        Some((round, action))
    }

    /// Runs a round to its end, apart from others. Returns what [`RoundRunner::end`] does.
    pub(super) async fn finish(
        &self,
        mut round: Box<Round<K>>,
        resume: Resume<RoundResult<K>>,
    ) -> Option<Arc<str>> {
        let view = round.view.take();
        let latecomers = Latecomers { shards: &self.shards, name: &round.name, callers: &mut round.callers };
        let driving =
            InTurns::new(&self.cluster, &mut round.proposer).run(round.time, view, resume, latecomers);
        let result = driving.instrument(round.span.clone()).await;
        self.end(round, result)
    }

    /// Sends the results of a round. Returns the register's name if changes wait for the next one.
    pub(super) fn end(&self, round: Box<Round<K>>, result: RoundResult<K>) -> Option<Arc<str>> {
        let is_absent = result.agreed.as_ref().is_some_and(|agreed| agreed.vid == Ballot::ZERO);
        if is_absent && round.proposer.has_ballot() {
            self.cluster.note_bare(RegisterKey::new(K::LETTER, &round.name));
        }
        let is_contended = round.proposer.is_contended();
        let Round { name, callers, time, .. } = *round;
        let RoundResult { outcomes, warm, .. } = result;
        let now = self.now();
        let is_cold = callers.iter().all(|(_, options)| options.is_cold);
        for (outcome, (result, _options)) in outcomes.into_iter().zip(callers) {
            // If the caller has gone away, nothing waits for the result.
            let _ = result.send(self.result_of(&name, outcome, is_contended));
        }
        let mut shard = self.shards.lock(&name);
        self.meter().rounds.observe_duration(now.since(time.started));
        let queue = shard.queues.get_mut(&name).expect("its queue stays while a round runs");
        queue.warm = warm.filter(|warm| !is_cold && !K::is_final(warm.value()));
        queue.ended = now;
        if !queue.waiting.is_empty() {
            return Some(name);
        }
        self.shards.set_idle(shard, &name);
        None
    }

    fn result_of(
        &self,
        name: &str,
        outcome: ChangeOutcome<K::Answer>,
        is_contended: bool,
    ) -> ChangeResult<K::Answer> {
        let counters = &self.meter().outcomes;
        let (counter, result) = match outcome {
            ChangeOutcome::Done { answer, ballot, first_sent, events } => {
                for LeaseEvent { what, owner, token } in events {
                    let owner = owner.as_str();
                    let fencing_token = token.get();
                    tracing::debug!(target: AUDIT, parent: None, name, owner, fencing_token, outcome = what, "lease");
                }
                let slack = || self.cluster.batchers().iter().map(|link| link.clock_slack()).max();
                let first_sent = first_sent.map(|sent| sent - slack().unwrap_or_default());
                (&counters.done, Ok(Committed { answer, ballot, first_sent }))
            }
            ChangeOutcome::Withdrawn | ChangeOutcome::NotApplied => {
                (&counters.no_quorum, Err(self.given_up(is_contended)))
            }
            ChangeOutcome::Unknown => (&counters.unknown, Err(RegisterError::OutcomeUnknown)),
            ChangeOutcome::Unreadable(detail) => {
                (&counters.refused, Err(RegisterError::Unreadable { detail }))
            }
            ChangeOutcome::OutOfMemory => {
                (&counters.refused, Err(RegisterError::OutOfMemory { nodes: self.cluster.full_nodes() }))
            }
            ChangeOutcome::NotDurable => (&counters.refused, Err(RegisterError::not_durable(&self.cluster))),
            ChangeOutcome::Violation(violation) => {
                let error = RegisterError::Violation { violation };
                tracing::error!(kind = %K::LETTER, name, "{error}");
                self.cluster.meter.violations.inc();
                (&counters.refused, Err(error))
            }
        };
        counter.inc();
        result
    }

    pub(super) fn now(&self) -> Moment {
        self.cluster.runtime.clock.now()
    }

    pub(super) fn meter(&self) -> &KindMeter {
        self.cluster.meter.kinds.of(K::LETTER)
    }

    /// The error for a change that began to wait at this moment, had no answer by its deadline, and
    /// was not sent.
    pub(super) fn not_sent(&self, began: Moment) -> RegisterError {
        if self.cluster.reachable() < self.cluster.size().quorum() {
            return self.no_quorum();
        }
        RegisterError::DeadlineExceeded { waited: self.now().since(began) }
    }

    /// The error of a round whose time is over, and that has changed nothing.
    pub(super) fn given_up(&self, is_contended: bool) -> RegisterError {
        RegisterError::stalled(&self.cluster, if is_contended { Stall::Contention } else { Stall::SlowNodes })
    }

    pub(super) fn no_quorum(&self) -> RegisterError {
        RegisterError::no_quorum(&self.cluster)
    }
}
