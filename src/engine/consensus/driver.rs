//! [`drive`]: the asynchronous loop that runs a protocol machine.
//!
//! It sends a [`Machine`]'s operations to the nodes, feeds it their replies, and keeps its
//! deadline. The machines know nothing of futures, cancellation and late replies. Rounds that meet no
//! conflict are driven together instead, by `register/bundles.rs`.
//!
//! All answers of a round are given under one member list. If a node uses another list, the loop
//! waits until the membership task has read or repaired the list. Then it sends the same operation,
//! with the same ballot, to all nodes again.

use std::sync::Arc;

use event_listener::EventListener;
use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};

use super::cluster::{Cluster, ROUND_TIMEOUT};
use super::machine::{Action, Context, Machine, NodeReply};
use super::members::{MemberState, View};
use super::turn::Turn;
use crate::node::batch::{OperationOutcome, Reply};
use crate::node::operation::{Answer, Operation};
use crate::node::plain_read::PlainRead;
use crate::node::wire::Encoded;
use crate::runtime::inbox::Inbox;
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits::NODE_INDEXES;
use crate::types::quorum::ClusterSize;

/// Runs a machine until it has finished, or until `deadline`.
pub async fn drive<M: Machine>(cluster: &Cluster, machine: &mut M, deadline: Moment) -> M::Outcome {
    let mut drive = Drive::new(cluster, deadline);
    let action = drive.with_context(|context| machine.start(context));
    drive.run_from(machine, action).await
}

/// Where a machine goes on that began in a round with others ([`super::register::bundles`]).
pub(super) enum Resume<O> {
    /// With this action, its first one or the one after some replies.
    Action(Action<O>),
    /// A node has another member list, so this operation must be sent again.
    Resend(Encoded),
}

/// When a machine has to give up.
#[derive(Clone, Copy)]
pub(super) struct Deadlines {
    pub(super) usual: Moment,
    /// For a machine that [needs more time](Machine::needs_more_time).
    pub(super) longest: Moment,
}

/// Runs a machine on from a point that it has reached already. `view` is the member list that its last
/// round relies on. The `turn` lasts until an action [ends it](Action::ends_turn).
pub(super) async fn drive_on<M: Machine>(
    cluster: &Cluster,
    machine: &mut M,
    deadlines: Deadlines,
    view: Option<Arc<View>>,
    turn: Option<Turn>,
    resume: Resume<M::Outcome>,
) -> M::Outcome {
    let mut drive = Drive::new(cluster, deadlines.usual);
    drive.deadline_max = deadlines.longest;
    drive.round.view = view;
    drive.turn = turn;
    let action = match resume {
        Resume::Action(action) => action,
        Resume::Resend(operation) => {
            drive.round.request = Some(Request::Operation(operation));
            // If no other list can be read in time, the round ends as if no node had answered.
            machine.on_resend();
            drive.round.outstanding = drive.size().indexes().fold(0, |nodes, node| nodes | 1 << node.0);
            drive.alarm = Some((drive.now() + ROUND_TIMEOUT, Alarm::Round));
            drive.on_gated(machine)
        }
    };
    drive.run_from(machine, action).await
}

/// The outcome of an operation on one node, for the machine that asked for it.
pub(super) enum Judged {
    Reply(NodeReply),
    /// The node has another member list.
    Gated,
}

/// Judges an outcome under the member list that the operation was sent under.
pub(super) fn judge(
    cluster: &Cluster,
    view: Option<&View>,
    node: NodeIndex,
    outcome: OperationOutcome,
) -> Judged {
    let reply = match outcome {
        OperationOutcome::Answered { incarnation, answer } => {
            cluster.observe(&answer);
            let counts = view.is_some_and(|view| view.counts(node, incarnation));
            match answer {
                Answer::NotServing => {
                    cluster.views.request_refresh();
                    NodeReply::Refused
                }
                Answer::Failed { .. } => NodeReply::Lost,
                answer if counts => NodeReply::Answer(answer),
                // The node ran the operation, but may forget it: its incarnation is not the listed one.
                _ => {
                    cluster.views.request_refresh();
                    NodeReply::Lost
                }
            }
        }
        OperationOutcome::Gated { .. } => return Judged::Gated,
        OperationOutcome::Unsent(_) => NodeReply::Refused,
        OperationOutcome::Lost(_) => NodeReply::Lost,
    };
    Judged::Reply(reply)
}

/// One run of one machine.
struct Drive<'a> {
    cluster: &'a Cluster,
    deadline: Moment,
    deadline_max: Moment,
    turn: Option<Turn>,
    replies: Inbox<Reply>,
    round: Round,
    /// For tracing, a span for each node whose reply is outstanding.
    node_spans: [tracing::Span; NODE_INDEXES],
    /// When to wake up, and why.
    alarm: Option<(Moment, Alarm)>,
    /// Completes at the alarm or the deadline, whichever comes first. Kept until that moment
    /// changes.
    timer: Option<(Moment, BoxFuture<'static, ()>)>,
}

/// Why the driver wakes up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Alarm {
    /// The machine asked for it.
    Machine,
    /// The round has taken too long: the silent nodes count as lost.
    Round,
}

/// The latest operation, and which replies to it are outstanding.
struct Round {
    number: u32,
    request: Option<Request>,
    /// The member list under which the operation was sent.
    view: Option<Arc<View>>,
    /// Nodes that have not replied, one bit each.
    outstanding: u8,
    /// Set when a node uses another member list. Completes when the list may have changed.
    list_refreshed: Option<EventListener>,
}

impl Round {
    /// How many more replies it takes at least until the machine can decide anything: q nodes
    /// agree, or too many do not.
    fn replies_needed(&self, size: ClusterSize) -> usize {
        let least = size.quorum().min(size.nodes() - size.quorum() + 1);
        let replied = size.nodes().saturating_sub(self.outstanding.count_ones() as usize);
        least.saturating_sub(replied).max(1)
    }
}

/// The request that was sent to all members.
enum Request {
    Operation(Encoded),
    PlainRead(PlainRead),
}

#[expect(clippy::large_enum_variant, reason = "nearly all inputs are replies, and none is stored")]
enum Input {
    Reply(Reply),
    ListRefreshed,
    Alarm,
    Deadline,
}

impl<'a> Drive<'a> {
    fn new(cluster: &'a Cluster, deadline: Moment) -> Self {
        let replies = Inbox::with_capacity(cluster.size().nodes());
        let round = Round { number: 0, request: None, view: None, outstanding: 0, list_refreshed: None };
        let node_spans = [const { tracing::Span::none() }; NODE_INDEXES];
        Self {
            cluster,
            deadline,
            deadline_max: deadline,
            turn: None,
            replies,
            round,
            node_spans,
            alarm: None,
            timer: None,
        }
    }

    async fn run_from<M: Machine>(&mut self, machine: &mut M, mut action: Action<M::Outcome>) -> M::Outcome {
        loop {
            let ends_turn = action.ends_turn();
            match action {
                Action::Done(outcome) => return outcome,
                Action::Send(operation) => {
                    if !self.send_operation(&operation, operation.encode(), machine) {
                        return machine.give_up();
                    }
                }
                Action::Add(operation) => {
                    if !self.send_operation(&operation, operation.encode().adding(), machine) {
                        return machine.give_up();
                    }
                }
                Action::BatchRead(keys) => {
                    self.round.request = Some(Request::PlainRead(PlainRead::about(&keys)));
                    self.send(self.cluster.views.current(), machine);
                }
                Action::Wait(limit) => {
                    if let Some(limit) = limit {
                        self.alarm = Some((self.now() + limit, Alarm::Machine));
                    }
                }
                Action::Pause(length) => {
                    self.round.number += 1;
                    self.round.outstanding = 0;
                    self.round.list_refreshed = None;
                    self.alarm = Some((self.now() + length, Alarm::Machine));
                }
            }
            if ends_turn {
                self.turn = None;
            }
            action = match self.next_input().await {
                Input::Deadline if self.now() < self.deadline_max && machine.needs_more_time() => {
                    self.deadline = self.deadline_max;
                    Action::Wait(None)
                }
                Input::Deadline => return machine.give_up(),
                Input::ListRefreshed => self.resend(machine),
                Input::Alarm => self.on_alarm(machine),
                Input::Reply(reply) => {
                    self.end_span(&reply);
                    self.on_reply(machine, reply)
                }
            };
        }
    }

    /// Sends an operation to all members. Returns `false`, and sends nothing, for an accept that
    /// relies on promises from before a recovery: those may be lost.
    fn send_operation(
        &mut self,
        operation: &Operation,
        encoded: Encoded,
        machine: &mut impl Machine,
    ) -> bool {
        let view = self.cluster.views.current();
        if matches!(operation, Operation::Accept(_)) && self.has_recovered(view.as_deref()) {
            return false;
        }
        self.round.request = Some(Request::Operation(encoded.unsaved()));
        self.send(view, machine);
        true
    }

    /// N and q of the latest round.
    fn size(&self) -> ClusterSize {
        self.round.view.as_ref().map_or_else(|| self.cluster.size(), |view| view.list.size())
    }

    fn now(&self) -> Moment {
        self.cluster.runtime.clock.now()
    }

    fn with_context<T>(&self, call: impl FnOnce(&Context<'_>) -> T) -> T {
        self.cluster.with_context(call)
    }

    /// A span from sending an operation to one node until its reply. The batch that carries the
    /// operation has no span, because it carries operations of other calls, too.
    fn node_span(&self, node: NodeIndex) -> tracing::Span {
        tracing::debug_span!(
            target: "otlp",
            "node",
            node = node.0,
            otel.kind = "client",
            outcome = tracing::field::Empty
        )
    }

    fn end_span(&mut self, reply: &Reply) {
        let span = std::mem::replace(&mut self.node_spans[usize::from(reply.node.0)], tracing::Span::none());
        span.record(
            "outcome",
            match reply.delivery {
                OperationOutcome::Answered { .. } => "answered",
                OperationOutcome::Gated { .. } => "gated",
                OperationOutcome::Unsent(_) => "unsent",
                OperationOutcome::Lost(_) => "lost",
            },
        );
    }

    /// Begins a new round: sends the latest request to all members of a list.
    ///
    /// If the request begins a longer lease than the list allows, it goes to no node, and the
    /// machine sees a refusal from each. It can try again when the list has been changed.
    fn send(&mut self, view: Option<Arc<View>>, machine: &mut impl Machine) {
        let lease = machine.lease();
        self.round.number += 1;
        self.round.list_refreshed = None;
        let is_allowed = view.as_ref().is_none_or(|view| view.list.leases.allow(lease));
        mutant!(LeaseBeforeRaise, let is_allowed = true);
        let refusal = (!is_allowed).then(|| {
            self.cluster.views.request_lease(lease);
            "the member list does not allow leases of this length yet"
        });
        self.round.view = view;
        self.round.outstanding = 0;
        self.alarm = Some((self.now() + ROUND_TIMEOUT, Alarm::Round));
        let request = self.round.request.as_ref().expect("it is set before it is sent");
        let is_traced = !tracing::Span::current().is_none();
        let sender = self.replies.sender();
        let size = self.size();
        let batchers = self.cluster.batchers();
        machine.on_send(size);
        if let (Some(view), Request::Operation(operation)) = (&self.round.view, request) {
            self.cluster.note_skipped(view, std::slice::from_ref(operation));
        }
        for node in size.indexes() {
            let batcher = batchers.iter().find(|batcher| batcher.index() == node);
            self.round.outstanding |= 1 << node.0;
            if is_traced {
                self.node_spans[usize::from(node.0)] = self.node_span(node);
            }
            let is_member =
                |view: &View| view.list.entry(node).is_some_and(|entry| entry.state == MemberState::Member);
            let number = self.round.number;
            match self.round.view.as_ref().filter(|view| refusal.is_none() && is_member(view)).zip(batcher) {
                Some((view, batcher)) => match request {
                    Request::Operation(operation) => {
                        batcher.submit(view.vid, operation.clone(), number, &sender);
                    }
                    Request::PlainRead(read) => batcher.read_plain(view.vid, read.clone(), number, &sender),
                },
                None => {
                    let delivery = OperationOutcome::Unsent(refusal.unwrap_or("not a member").into());
                    sender
                        .put(Reply { node, round: number, delivery }, false)
                        .expect("this loop holds the inbox");
                }
            }
        }
    }

    /// Whether the cluster was recovered between the last round and the current member list.
    fn has_recovered(&self, now: Option<&View>) -> bool {
        mutant!(RoundsCrossRecovery, return false);
        self.round.view.as_ref().zip(now).is_some_and(|(then, now)| now.has_recovered_since(then))
    }

    /// Sends the latest request again, under the current member list. After a recovery it gives up
    /// instead: the promises that the round relies on may be lost, and its lease would count from a
    /// moment before leases that were granted since.
    fn resend<M: Machine>(&mut self, machine: &mut M) -> Action<M::Outcome> {
        let view = self.cluster.views.current();
        if self.has_recovered(view.as_deref()) {
            return Action::Done(machine.give_up());
        }
        machine.on_resend();
        self.send(view, machine);
        Action::Wait(None)
    }

    /// Waits for whatever comes first: a reply of this round, a new member list, the alarm or the
    /// deadline.
    async fn next_input(&mut self) -> Input {
        let wake_at = self.alarm.map_or(self.deadline, |(at, _)| at.min(self.deadline));
        if self.timer.as_ref().is_none_or(|(at, _)| *at != wake_at) {
            self.timer = Some((wake_at, self.cluster.runtime.clock.sleep_until(wake_at)));
        }
        let (_, mut timer) = self.timer.take().expect("it was set a moment ago");
        let input = self.first_input(&mut timer, wake_at).await;
        if let Input::Reply(_) | Input::ListRefreshed = input {
            self.timer = Some((wake_at, timer));
        }
        input
    }

    async fn first_input(&mut self, timer: &mut BoxFuture<'static, ()>, wake_at: Moment) -> Input {
        let needed = self.round.replies_needed(self.size());
        let mut list_refreshed = match &mut self.round.list_refreshed {
            Some(listener) => Either::Left(listener),
            None => Either::Right(future::pending()),
        };
        loop {
            futures::select_biased! {
                reply = self.replies.next(needed).fuse() => {
                    let reply = reply.expect("only this loop closes the inbox");
                    let is_current = reply.round == self.round.number;
                    mutant!(LateAnswersCount, let is_current = true);
                    if is_current && self.round.outstanding & (1 << reply.node.0) != 0 {
                        return Input::Reply(reply);
                    }
                    if let OperationOutcome::Answered { answer, .. } = &reply.delivery {
                        self.cluster.observe(answer);
                    }
                }
                () = (&mut list_refreshed).fuse() => return Input::ListRefreshed,
                () = timer.fuse() => {
                    return if wake_at >= self.deadline { Input::Deadline } else { Input::Alarm };
                }
            }
        }
    }

    fn on_alarm<M: Machine>(&mut self, machine: &mut M) -> Action<M::Outcome> {
        let Some((_, alarm)) = self.alarm.take() else { return Action::Wait(None) };
        if alarm == Alarm::Machine {
            return self.with_context(|context| machine.on_wake(context));
        }
        // Report the silent nodes as lost, one by one, until the machine can decide.
        while self.round.outstanding != 0 {
            let node = NodeIndex(self.round.outstanding.trailing_zeros() as u8);
            self.round.outstanding &= !(1 << node.0);
            match self.with_context(|context| machine.on_reply(node, NodeReply::Lost, context)) {
                Action::Wait(_) => {}
                action => return action,
            }
        }
        Action::Wait(None)
    }

    fn on_reply<M: Machine>(&mut self, machine: &mut M, reply: Reply) -> Action<M::Outcome> {
        match judge(self.cluster, self.round.view.as_deref(), reply.node, reply.delivery) {
            Judged::Gated => self.on_gated(machine),
            Judged::Reply(node_reply) => {
                self.round.outstanding &= !(1 << reply.node.0);
                self.with_context(|context| machine.on_reply(reply.node, node_reply, context))
            }
        }
    }

    /// A node uses another member list. Its reply stays outstanding: the round is sent again after this
    /// daemon has read the list, or brought the node up to date.
    fn on_gated<M: Machine>(&mut self, machine: &mut M) -> Action<M::Outcome> {
        if self.round.list_refreshed.is_none() {
            self.round.list_refreshed = Some(self.cluster.views.refreshed());
        }
        self.cluster.views.request_refresh();
        // Another task may have read the list since this round was sent.
        let current = self.cluster.views.current();
        if current.as_ref().map(|view| view.vid) != self.round.view.as_ref().map(|view| view.vid) {
            return self.resend(machine);
        }
        Action::Wait(None)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::members::{LeaseLimits, Member, MemberList, RecoveryLoss};
    use crate::node::embedded::{EmbeddedNode, EmbeddedServer};
    use crate::node::operation::{Accept, RegisterKey, Stamp};
    use crate::node::{DaemonIdentity, Node};
    use crate::runtime::system;
    use crate::types::ids::ProposerId;
    use crate::types::token::{Ballot, Token};

    /// A machine that sends one operation and reports whether the driver sent it.
    struct Sender(Option<Operation>);

    impl Machine for Sender {
        type Outcome = &'static str;

        fn on_send(&mut self, _: ClusterSize) {}

        fn start(&mut self, _: &Context<'_>) -> Action<Self::Outcome> {
            Action::Send(self.0.take().expect("started once"))
        }

        fn on_reply(&mut self, _: NodeIndex, _: NodeReply, _: &Context<'_>) -> Action<Self::Outcome> {
            Action::Done("sent")
        }

        fn on_wake(&mut self, _: &Context<'_>) -> Action<Self::Outcome> {
            Action::Done("woken")
        }

        fn on_resend(&mut self) {}

        fn give_up(&mut self) -> Self::Outcome {
            "given up"
        }
    }

    fn view(recovery: Option<u64>) -> View {
        let stamp = |token| {
            let ballot = Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) };
            Stamp { ballot, ordinal: 0 }
        };
        let list = MemberList {
            id: crate::types::ids::ClusterId(std::num::NonZeroU64::MIN),
            entries: vec![Member::NONE],
            founding: false,
            ttl_max_ms: 0,
            leases: LeaseLimits::default(),
            recovery: recovery.map(stamp),
            wait_ms: None,
            loss: RecoveryLoss::None,
            before: Vec::new(),
            level: crate::consensus::members::ClusterLevel::latest(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        };
        View { vid: Ballot::ZERO, list, grants: true }
    }

    #[tokio::test]
    async fn accept_is_not_sent_after_a_recovery() {
        let key = RegisterKey::new('t', "x");
        let accept = Operation::Accept(Arc::new(Accept {
            key: key.clone(),
            ballot: Ballot::ZERO,
            value: "v".into(),
            vid: Ballot::ZERO,
            recent: Vec::new(),
            stamps: Vec::new(),
            guard: Duration::ZERO,
            listed: false,
            next: Token::ZERO,
            announce: false,
            reminder: None,
            wake: Vec::new(),
            place: None,
        }));
        let read = Operation::Read { key };
        // Operation, recovery in the list that it relies on, recovery in the current list, outcome.
        for (operation, then, now, expected) in [
            (&accept, Some(None), None, "sent"),
            (&accept, Some(None), Some(1), "given up"),
            (&accept, Some(Some(1)), Some(1), "sent"),
            (&accept, Some(Some(1)), Some(2), "given up"),
            // An operator has ended the wait of the founding, which removes its stamp.
            (&accept, Some(Some(1)), None, "sent"),
            (&accept, None, Some(1), "sent"),
            (&read, Some(None), Some(1), "sent"),
        ] {
            let daemon = ProposerId(1);
            let identity =
                DaemonIdentity { cluster: "blue".into(), nodes: 1, daemon, known: Default::default() };
            let server = EmbeddedServer::new(0, Arc::new(|| 0));
            let node =
                EmbeddedNode::new(server, identity, NodeIndex(0), Arc::new(|_, _| {})) as Arc<dyn Node>;
            let size = ClusterSize::new(1).unwrap();
            let cluster = Cluster::new(size, vec![node], daemon, system::runtime());
            cluster.views.install(view(now));
            let deadline = cluster.runtime.clock.now() + Duration::from_secs(60);
            let mut machine = Sender(Some(operation.clone()));
            let then = then.map(|recovery| Arc::new(view(recovery)));
            let first = Resume::Action(cluster.with_context(|context| machine.start(context)));
            let deadlines = Deadlines { usual: deadline, longest: deadline };
            let outcome = drive_on(&cluster, &mut machine, deadlines, then, None, first).await;
            assert_eq!(outcome, expected, "{operation:?} from {now:?}");
        }
    }
}
