//! Starts the rounds of registers, and sends their usual operations together.
//!
//! On the warm path the daemon has the promises already, so a round is one accept on each node. Otherwise one
//! prepare comes first. One task sends these operations of many registers as one bundle, and takes the answers
//! for all of them. A round that has got its promises joins the next bundle. One that needs anything else, such as
//! another ballot after a conflict, goes on in a task of its own ([`crate::consensus::driver`]).
//!
//! While a bundle is under way, changes collect for the next one. If the nodes are far away, bundles
//! overlap, as batches do ([`crate::node::batch`]).

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{self, Either};

use super::in_turns::RoundTime;
use super::kind::Kind;
use super::proposer::RoundResult;
use super::round_runner::{BegunRound, Round, RoundRunner};
use super::turn_gate::is_crowded;
use crate::consensus::cluster::{Cluster, ROUND_TIMEOUT};
use crate::consensus::driver::{Judged, Resume, judge};
use crate::consensus::machine::{Action, FreeMemory, Machine, NodeReply};
use crate::consensus::members::{MemberState, View};
use crate::node::batch::{BundleOutcomes, BundleReply, OperationBundle, OperationOutcome};
use crate::node::operation::{Answer, Operation};
use crate::node::wire::Encoded;
use crate::runtime::inbox::{Inbox, InboxSender};
use crate::runtime::{self, Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits;
use crate::types::quorum::ClusterSize;

/// Rounds whose operations are under way together.
struct Bundle<K: Kind> {
    view: Arc<View>,
    size: ClusterSize,
    operations: Arc<OperationBundle>,
    /// In the order of the operations; `None` if the round has ended or runs apart.
    rounds: Vec<Option<BundledRound<K>>>,
    /// The number of other rounds.
    open: usize,
    /// The nodes that have not answered.
    silent: Vec<NodeIndex>,
}

/// If a change panics, other registers must not wait for the task that served them.
struct PanicGuard<'a, K: Kind>(&'a Arc<RoundRunner<K>>);

impl<K: Kind> Drop for PanicGuard<'_, K> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.starts.lock().is_served = false;
            self.0.start([]);
        }
    }
}

struct BundledRound<K: Kind> {
    round: Box<Round<K>>,
    /// Its operation, if that is a prepare.
    prepare: Option<Operation>,
    /// When to wake its machine, unless a reply comes before.
    wake_at: Option<Moment>,
    /// The number of nodes that use another member list.
    gated: usize,
}

impl<K: Kind> RoundRunner<K> {
    /// Begins the next rounds of these registers soon, in this order.
    pub(super) fn start(self: &Arc<Self>, names: impl IntoIterator<Item = Arc<str>>) {
        let mut starts = self.starts.lock();
        starts.names.extend(names);
        let has_work = !starts.names.is_empty() || !starts.prepared.is_empty();
        if has_work && !std::mem::replace(&mut starts.is_served, true) {
            drop(starts);
            self.cluster.runtime.spawner.spawn(self.clone().serve().boxed());
        }
    }

    /// Runs the next round of a register in a task of its own.
    pub(super) async fn run_apart(self: Arc<Self>, name: Arc<str>) {
        if let Some((round, action)) = self.begin(&name) {
            let next = self.finish(round, Resume::Action(action)).await;
            self.start(next);
        }
    }

    /// Begins rounds until no register waits. If a bundle takes long, another task serves the registers
    /// that come meanwhile, and this one ends with its bundle.
    async fn serve(self: Arc<Self>) {
        let clock = &*self.cluster.runtime.clock;
        let _guard = PanicGuard(&self);
        loop {
            // Callers that have just got an answer often have another change.
            runtime::yield_once().await;
            let (prepared, names) = self.take_waiting();
            if prepared.is_empty() && names.is_empty() {
                return;
            }
            let begun = names.iter().filter_map(|name| self.begin(name));
            let Some(bundle) = self.bundle(prepared.into_iter().chain(begun)) else { continue };
            let overlap = clock.sleep_until(clock.now() + limits::BATCHES_OVERLAP_AFTER);
            let running = std::pin::pin!(self.run_bundle(bundle));
            if let Either::Right(((), running)) = future::select(running, overlap).await {
                self.starts.lock().is_served = false;
                self.start([]);
                return running.await;
            }
        }
    }

    /// The rounds of the next bundle: those that have their promises, and the registers whose round can begin.
    fn take_waiting(&self) -> (Vec<BegunRound<K>>, Vec<Arc<str>>) {
        let mut starts = self.starts.lock();
        let prepared = starts.prepared.len().min(limits::BATCH_OPERATIONS_MAX);
        let names = starts.names.len().min(limits::BATCH_OPERATIONS_MAX - prepared);
        starts.is_served = prepared + names > 0;
        (starts.prepared.drain(..prepared).collect(), starts.names.drain(..names).collect())
    }

    /// Returns the rounds that can travel together, and starts a task for each of the others.
    fn bundle(self: &Arc<Self>, begun: impl Iterator<Item = BegunRound<K>>) -> Option<Bundle<K>> {
        let view = self.cluster.views.current();
        let size = view.as_ref().map_or_else(|| self.cluster.size(), |view| view.list.size());
        let count = begun.size_hint().1.unwrap_or_default();
        let mut rounds = Vec::with_capacity(count);
        let mut operations = Vec::with_capacity(count);
        let now = self.now();
        for (mut round, action) in begun {
            let Some(operation) = view.as_ref().and_then(|view| self.bundled(&round, &action, view, now))
            else {
                self.finish_apart(round, Resume::Action(action));
                continue;
            };
            let prepare = match action {
                Action::Send(prepare @ Operation::Prepare { .. }) => Some(prepare),
                _ => None,
            };
            round.proposer.on_send(size);
            operations.push(operation);
            rounds.push(Some(BundledRound { round, prepare, wake_at: None, gated: 0 }));
        }
        let open = rounds.len();
        let silent = size.indexes().collect();
        view.filter(|_| open > 0).map(|view| {
            let operations = Arc::new(OperationBundle::new(view.vid, operations));
            Bundle { view, size, operations, rounds, open, silent }
        })
    }

    /// The next operation of a round, if it can travel with others.
    fn bundled(
        &self,
        round: &Round<K>,
        action: &Action<RoundResult<K>>,
        view: &View,
        now: Moment,
    ) -> Option<Encoded> {
        let cluster = &*self.cluster;
        let operation = match action {
            Action::Send(operation @ Operation::Accept(_)) => operation,
            Action::Add(operation @ Operation::Accept(_))
                if cluster.free_memory() == FreeMemory::Everywhere =>
            {
                operation
            }
            // At a crowded register, it waits for a turn.
            Action::Send(operation @ Operation::Prepare { key, .. })
                if !is_crowded::<K>(&cluster.crowding, key, now) =>
            {
                operation
            }
            _ => return None,
        };
        let is_same_list = round.view.as_ref().is_none_or(|then| then.vid == view.vid);
        let is_lease_allowed = view.list.leases.allow(round.proposer.lease());
        if !is_same_list || !is_lease_allowed || !round.span.is_disabled() || round.replaces_large {
            return None;
        }
        let operation = operation.encode().unsaved();
        (operation.size() <= limits::OPERATION_LARGE_BYTES).then_some(operation)
    }

    /// Runs a round to its end in a task of its own. Then the next one of the register can begin.
    fn finish_apart(self: &Arc<Self>, round: Box<Round<K>>, resume: Resume<RoundResult<K>>) {
        let runner = self.clone();
        let task = async move {
            let next = runner.finish(round, resume).await;
            runner.start(next);
        };
        self.cluster.runtime.spawner.spawn(task.boxed());
    }

    /// Sends a bundle, and takes the answers until each round has left it.
    async fn run_bundle(self: &Arc<Self>, mut bundle: Bundle<K>) {
        let cluster = &*self.cluster;
        let clock = &*self.cluster.runtime.clock;
        let replies = Inbox::with_capacity(bundle.size.nodes());
        bundle.send(cluster, &replies.sender());
        let times_out_at = clock.now() + ROUND_TIMEOUT;
        let first = bundle.next_alarm(times_out_at);
        let mut timer = (first, clock.sleep_until(first));
        // The other nodes' answers are not needed if these agree.
        let spare = bundle.size.nodes() - bundle.size.quorum();
        while bundle.open > 0 {
            let needed = bundle.silent.len().saturating_sub(spare).max(1);
            match future::select(replies.next(needed), &mut timer.1).await {
                Either::Left((reply, _)) => {
                    self.on_reply(&mut bundle, reply.expect("this task holds the inbox"))
                }
                Either::Right(_) if clock.now() >= times_out_at => return self.on_timeout(bundle),
                Either::Right(_) => self.on_wake(&mut bundle),
            }
            let next = bundle.next_alarm(times_out_at);
            if next != timer.0 {
                timer = (next, clock.sleep_until(next));
            }
        }
    }

    fn on_reply(self: &Arc<Self>, bundle: &mut Bundle<K>, reply: BundleReply) {
        let BundleReply { node, outcomes } = reply;
        bundle.silent.retain(|silent| *silent != node);
        let outcomes = match outcomes {
            BundleOutcomes::Accepted { incarnation } if bundle.view.counts(node, incarnation) => {
                return self.on_accepted(bundle, node);
            }
            BundleOutcomes::Accepted { incarnation } => {
                vec![
                    OperationOutcome::Answered { incarnation, answer: Answer::Accepted };
                    bundle.rounds.len()
                ]
            }
            BundleOutcomes::Each(outcomes) => outcomes,
        };
        self.cluster.with_context(|context| {
            for (at, outcome) in outcomes.into_iter().enumerate() {
                let Some(bundled) = &mut bundle.rounds[at] else { continue };
                if outcome.is_postponed() {
                    self.prepare_apart(bundle, at);
                    continue;
                }
                let action = match judge(&self.cluster, Some(&bundle.view), node, outcome) {
                    Judged::Gated => {
                        self.cluster.views.request_refresh();
                        bundled.gated += 1;
                        Action::Wait(None)
                    }
                    Judged::Reply(reply) => bundled.round.proposer.on_reply(node, reply, context),
                };
                self.advance(bundle, at, action);
            }
        });
    }

    /// The record is large, so a node has left out its prepare. Alone, that waits for its turn among the large ones.
    fn prepare_apart(self: &Arc<Self>, bundle: &mut Bundle<K>, at: usize) {
        let bundled = bundle.rounds[at].as_mut().expect("it is in the bundle");
        let prepare = bundled.prepare.take().expect("the batcher passes on only postponed prepares");
        bundled.round.proposer.on_resend();
        self.advance(bundle, at, Action::Send(prepare));
    }

    /// A node has accepted the whole bundle.
    fn on_accepted(self: &Arc<Self>, bundle: &mut Bundle<K>, node: NodeIndex) {
        self.cluster.with_context(|context| {
            for at in 0..bundle.rounds.len() {
                let Some(bundled) = &mut bundle.rounds[at] else { continue };
                let accepted = NodeReply::Answer(Answer::Accepted);
                let action = bundled.round.proposer.on_reply(node, accepted, context);
                self.advance(bundle, at, action);
            }
        });
    }

    /// Ends the rounds whose time is over, and wakes the machines that asked for it.
    fn on_wake(self: &Arc<Self>, bundle: &mut Bundle<K>) {
        let now = self.now();
        for at in 0..bundle.rounds.len() {
            let Some(bundled) = &mut bundle.rounds[at] else { continue };
            if bundled.deadline() <= now {
                let result = bundled.round.proposer.give_up();
                self.advance(bundle, at, Action::Done(result));
            } else if bundled.wake_at.take_if(|wake_at| *wake_at <= now).is_some() {
                let proposer = &mut bundled.round.proposer;
                let action = self.cluster.with_context(|context| proposer.on_wake(context));
                self.advance(bundle, at, action);
            }
        }
    }

    /// Reports the silent nodes as lost, so that each round can decide what to do.
    fn on_timeout(self: &Arc<Self>, bundle: Bundle<K>) {
        for (at, bundled) in bundle.rounds.into_iter().enumerate() {
            let Some(BundledRound { mut round, gated, .. }) = bundled else { continue };
            let mut action = Action::Wait(None);
            for node in &bundle.silent {
                if let Action::Wait(_) = action {
                    let proposer = &mut round.proposer;
                    action = self
                        .cluster
                        .with_context(|context| proposer.on_reply(*node, NodeReply::Lost, context));
                }
            }
            round.view = Some(bundle.view.clone());
            let resume = match action {
                Action::Wait(_) if gated > 0 => Resume::Resend(bundle.operations.operations()[at].clone()),
                action => Resume::Action(action),
            };
            self.finish_apart(round, resume);
        }
    }

    /// Follows a machine: it waits on in its bundle, has finished, joins the next bundle, or needs a task of its own.
    fn advance(self: &Arc<Self>, bundle: &mut Bundle<K>, at: usize, action: Action<RoundResult<K>>) {
        let resume = match (action, &mut bundle.rounds[at]) {
            (Action::Wait(limit), Some(bundled)) => {
                if let Some(limit) = limit {
                    bundled.wake_at = Some(self.now() + limit);
                }
                // Nodes with another member list don't matter while the others can form a quorum.
                let spare = bundle.size.nodes() - bundle.size.quorum();
                let may_end = bundled.gated <= spare && !bundle.silent.is_empty();
                if bundled.gated == 0 || may_end {
                    return;
                }
                Resume::Resend(bundle.operations.operations()[at].clone())
            }
            (action, _) => Resume::Action(action),
        };
        let Some(BundledRound { mut round, .. }) = bundle.rounds[at].take() else { return };
        bundle.open -= 1;
        match resume {
            Resume::Action(Action::Done(result)) => {
                let next = self.end(round, result);
                self.start(next);
            }
            Resume::Action(
                accept @ (Action::Send(Operation::Accept(_)) | Action::Add(Operation::Accept(_))),
            ) => {
                round.view = Some(bundle.view.clone());
                mutant!(BundledPromisesForgetList, round.view = None);
                self.starts.lock().prepared.push_back((round, accept));
                self.start([]);
            }
            resume => {
                round.view = Some(bundle.view.clone());
                self.finish_apart(round, resume);
            }
        }
    }
}

impl<K: Kind> BundledRound<K> {
    fn deadline(&self) -> Moment {
        mutant!(BundlesIgnoreDeadline, return Moment::FAR);
        let RoundTime { started, patience, latest } = self.round.time;
        latest.min(started + patience)
    }
}

impl<K: Kind> Bundle<K> {
    /// When a round needs attention without a reply, or else `latest`.
    fn next_alarm(&self, latest: Moment) -> Moment {
        let alarm =
            |bundled: &BundledRound<K>| bundled.deadline().min(bundled.wake_at.unwrap_or(Moment::FAR));
        self.rounds.iter().flatten().map(alarm).fold(latest, Moment::min)
    }

    fn send(&self, cluster: &Cluster, replies: &InboxSender<BundleReply>) {
        cluster.note_skipped(&self.view, self.operations.operations());
        for node in self.size.indexes() {
            if self.view.list.entry(node).is_some_and(|entry| entry.state == MemberState::Member)
                && let Some(batcher) = cluster.batcher(node)
            {
                batcher.submit_bundle(self.operations.clone(), replies);
            } else {
                let outcomes = vec![OperationOutcome::Unsent("not a member".into()); self.rounds.len()];
                let _ = replies.put(BundleReply { node, outcomes: BundleOutcomes::Each(outcomes) }, false);
            }
        }
    }
}
