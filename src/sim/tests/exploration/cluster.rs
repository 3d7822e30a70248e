//! [`Cluster`]: the states of three nodes and their daemons, and the events that lead from one to the next.

use std::collections::{HashMap, VecDeque};
use std::marker::PhantomData;
use std::rc::Rc;

use majorityd_engine::consensus::machine::NodeReply;
use majorityd_engine::node::operation::{Answer, Operation};
use majorityd_engine::types::ids::NodeIndex;

use super::acceptors::{Acceptors, JOINER, List, Node, Variants};
use super::calls::{Call, Outcome, Subject, Time, Told};
use super::history::{CallId, History, OpenCall};
use super::proposers::{Input, Output, Proposers, Reaction, Setup, Summary};
use super::table::{Id, Table, fingerprint};
use crate::tests::directed::fast_ballots;

/// More than half a TTL, and less than a whole one.
const TICK: Time = 6;
/// The client that reads in every state, without changing it.
const PROBE: u8 = 3;
/// See [`Scene::has_bystander`].
pub const BYSTANDER: usize = 1;
/// The place of the garbage collector among those that wait for replies.
pub const COLLECTOR: usize = 3;

/// The bounds of one exploration.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    /// The calls of up to three clients, each at a daemon of its own.
    pub clients: &'static [&'static [Call]],
    /// A call of the first client that version 0.6 has stored under a fast ballot, on one, two or all nodes.
    pub created: Option<Call>,
    /// How often rounds start again after a pause, in all.
    pub retries: u8,
    /// How often [`TICK`] seconds pass.
    pub ticks: u8,
    /// Seconds by which the clock of one node steps, at any moment.
    pub clock_step: i8,
    /// How often garbage collection checks the register.
    pub collections: u8,
    /// Whether a node restarts and joins. It has its data or none; with one client, also any older data.
    pub joins: bool,
    /// Whether removals, and the calls of the second client, run on all nodes at once. That leaves far fewer states.
    pub has_bystander: bool,
    /// Whether writes have request ids. A daemon then repeats one whose outcome is unknown, which counts as a retry.
    pub has_ids: bool,
}

/// A node, and the reply that it has made to the current request of each daemon and of the collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Column {
    pub node: Node,
    pub replies: [Option<Id>; 4],
}

#[derive(Clone, Copy, Debug, Hash)]
pub struct State {
    pub columns: [Column; 3],
    pub daemons: [Id; 3],
    /// The broken promise, if there is one.
    pub history: Result<Id, &'static str>,
    pub now: Time,
    /// Zero after the step.
    pub clock_step: i8,
    pub retries: u8,
    pub collections: u8,
    /// The request of the collector.
    pub check: Option<Id>,
    /// The position in [`JOIN`](super::maintenance::JOIN).
    pub join: u8,
    /// The records that the join has read and not merged yet.
    pub page: Option<Id>,
}

impl State {
    /// States that differ only in the order of their nodes are the same.
    pub fn fingerprint(mut self) -> u64 {
        self.columns.sort_unstable();
        fingerprint(&self)
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Begins {
        daemon: usize,
    },
    /// A request reaches a node, after the late requests of one of its [variants](Acceptors::variants).
    Reaches {
        node: usize,
        variant: usize,
        request: Id,
    },
    Unsent {
        daemon: usize,
    },
    Late {
        node: usize,
        variant: usize,
    },
    Reacts {
        daemon: usize,
        reaction: usize,
    },
    /// A whole call of the bystander.
    Passes,
    Refreshes {
        daemon: usize,
        list: List,
    },
    Ticks,
    ClockSteps {
        node: usize,
    },
    Checks,
    Removes,
    Restarts {
        keeps_data: bool,
    },
    RestartsFromSnapshot {
        snapshot: usize,
    },
}

pub type Steps = Vec<(Event, State)>;

pub struct Cluster<K> {
    pub scene: Scene,
    pub nodes: Acceptors,
    pub proposers: Proposers,
    histories: Table<History>,
    begun: HashMap<(Id, OpenCall), Id>,
    ended: HashMap<(Id, CallId, Told, Time), Result<Id, &'static str>>,
    probe: Id,
    probed: HashMap<([Node; 2], List, Time), Rc<[Told]>>,
    kind: PhantomData<K>,
}

impl<K: Subject> Cluster<K> {
    pub fn new(scene: Scene) -> Self {
        let mut nodes = Acceptors::new();
        let mut proposers = Proposers::new();
        let setup = Setup { client: PROBE, calls: &[Call::Read], first_token: 1_000, has_ids: false };
        let probe = proposers.start::<K>(&mut nodes, setup);
        let (histories, begun, ended, probed) = Default::default();
        Self { scene, nodes, proposers, histories, begun, ended, probe, probed, kind: PhantomData }
    }

    /// One state for each order of the daemons' clocks, and one in which they draw the same tokens.
    pub fn first_states(&mut self) -> Vec<State> {
        let clocks: &[[u64; 3]] = match self.scene.clients.len() {
            1 => &[[1, 0, 0]],
            2 if self.scene.has_bystander => &[[2, 1, 0]],
            2 => &[[1, 1, 0], [1, 2, 0], [2, 1, 0]],
            _ => &[[1, 1, 1], [1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]],
        };
        let states = Vec::from_iter(clocks.iter().map(|clocks| self.first_state(*clocks)));
        let Some(call) = self.scene.created else { return states };
        let cases = states.into_iter().flat_map(|state| (1..=3).map(move |nodes| (state, nodes)));
        cases.map(|(state, nodes)| self.after_creation(state, call, nodes)).collect()
    }

    /// The client has its answer only if all nodes have the value.
    fn after_creation(&mut self, mut state: State, call: Call, nodes: usize) -> State {
        let creation = fast_ballots::creation::<K>(K::change(call, 0, None));
        for column in &mut state.columns[..nodes] {
            column.node = self.nodes.store_creation(column.node, &creation);
        }
        let id = (0, u8::MAX);
        let token = Some(fast_ballots::TOKEN);
        let told =
            if nodes == 3 { Told::Answer { outcome: Outcome::Done, token, until: 0 } } else { Told::Unknown };
        state.history = state.history.and_then(|history| {
            let history = self.begin(history, OpenCall { id, call, began: 0, seen: None });
            self.end(history, id, told, 0)
        });
        state
    }

    fn first_state(&mut self, clocks: [u64; 3]) -> State {
        let Scene { clients, retries, clock_step, collections, joins, .. } = self.scene;
        // Without a join the nodes are interchangeable, so one server plays them all.
        let nodes = [0, 1, 2].map(|server| self.nodes.founded(if joins { server } else { 0 }));
        let daemons = [0, 1, 2].map(|at| {
            let calls = clients.get(at).copied().unwrap_or_default();
            let setup =
                Setup { client: at as u8, calls, first_token: 100 * clocks[at], has_ids: self.scene.has_ids };
            self.proposers.start::<K>(&mut self.nodes, setup)
        });
        let columns = nodes.map(|node| Column { node, replies: [None; 4] });
        let history = Ok(self.histories.add(History::new()));
        State {
            columns,
            daemons,
            history,
            now: 0,
            clock_step,
            retries,
            collections,
            check: None,
            join: 0,
            page: None,
        }
    }

    pub fn steps(&mut self, state: &State, steps: &mut Steps) {
        for daemon in 0..self.scene.clients.len() {
            if self.scene.has_bystander && daemon == BYSTANDER {
                self.steps_of_bystander(state, steps)
            } else {
                self.steps_of_daemon(state, daemon, steps)
            }
        }
        self.steps_of_collector(state, steps);
        self.steps_of_join(state, steps);
        self.steps_of_clocks(state, steps);
    }

    fn steps_of_clocks(&mut self, state: &State, steps: &mut Steps) {
        let may_tick = state.now < self.scene.ticks * TICK;
        let may_step = state.clock_step != 0;
        steps.extend(may_tick.then_some((Event::Ticks, State { now: state.now + TICK, ..*state })));
        for node in (0..3).filter(|_| may_step) {
            let mut next = State { clock_step: 0, ..*state };
            next.columns[node].node = self.nodes.step_clock(state.columns[node].node, state.clock_step);
            steps.push((Event::ClockSteps { node }, next));
        }
        // Once the clocks stand still, a late request shows only in the next reply of its node, and is delivered
        // just before.
        for node in (0..3).filter(|_| may_tick || may_step) {
            for (variant, (changed, _)) in self.variants(state, node).iter().enumerate().skip(1) {
                let mut next = *state;
                next.columns[node].node = *changed;
                steps.push((Event::Late { node, variant }, next));
            }
        }
    }

    fn steps_of_daemon(&mut self, state: &State, daemon: usize, steps: &mut Steps) {
        let id = state.daemons[daemon];
        let summary = self.proposers.daemons[id];
        let Some(call) = summary.call else { return };
        let Some(request) = summary.request else {
            for list in summary.lists_to_learn(state.committed_list()) {
                let (after, output) =
                    self.proposers.step::<K>(&mut self.nodes, id, Input::Refresh(list), state.now);
                steps.push((Event::Refreshes { daemon, list }, self.follow(*state, daemon, after, output)));
            }
            let (after, output) = self.proposers.step::<K>(&mut self.nodes, id, Input::Begin, state.now);
            let history =
                state.history.map(|history| self.begin(history, OpenCall { began: state.now, ..call }));
            return steps.push((
                Event::Begins { daemon },
                self.follow(State { history, ..*state }, daemon, after, output),
            ));
        };
        self.deliveries(state, daemon, request, steps);
        self.fail_to_send(state, daemon, request, steps);
        for (reaction, next) in self.reactions(state, daemon).iter().enumerate() {
            let is_allowed = match next.output {
                Output::Retries => state.retries > 0,
                // That tells no more than a call that never ends.
                Output::Answers(Told::Unknown) => !summary.is_last_call,
                Output::Waits | Output::Sends | Output::Answers(_) => true,
            };
            if is_allowed {
                steps.push((
                    Event::Reacts { daemon, reaction },
                    self.follow(*state, daemon, next.daemon, next.output),
                ));
            }
        }
    }

    fn steps_of_bystander(&mut self, state: &State, steps: &mut Steps) {
        let Some(call) = self.daemon(state, BYSTANDER).call else { return };
        let now = state.now;
        let mut next = *state;
        let mut inputs = VecDeque::from([Input::Begin]);
        let told = loop {
            let before = next.daemons[BYSTANDER];
            let input = inputs.pop_front().unwrap_or(Input::Wake);
            let (after, output) = self.proposers.step::<K>(&mut self.nodes, before, input, now);
            next.daemons[BYSTANDER] = after;
            match output {
                Output::Answers(told) => break told,
                Output::Waits => continue,
                Output::Sends | Output::Retries => inputs.clear(),
            }
            let request = self.proposers.daemons[after].request.expect("it has sent one");
            for (index, column) in (0..).zip(&mut next.columns) {
                let reply;
                (column.node, reply) = self.nodes.run(column.node, request, now);
                inputs.push_back(Input::Reply(NodeIndex(index), reply.expect("no node joins")));
            }
        };
        next.history = next.history.and_then(|history| {
            let history = self.begin(history, OpenCall { began: now, ..call });
            self.end(history, call.id, told, now)
        });
        steps.push((Event::Passes, next));
    }

    /// The daemon has no connection to the nodes that have not replied. That differs from lost messages only if it
    /// proves that no node has an accept.
    fn fail_to_send(&mut self, state: &State, daemon: usize, request: Id, steps: &mut Steps) {
        let mut next = *state;
        let refused = self.nodes.reply(NodeReply::Refused);
        let mut replies = next.columns[self.members(request)]
            .iter_mut()
            .map(|column| &self.nodes.replies[*column.replies[daemon].get_or_insert(refused)]);
        if matches!(self.nodes.requests[request].operation, Operation::Accept(_))
            && replies
                .all(|reply| matches!(reply, NodeReply::Refused | NodeReply::Answer(Answer::Conflict { .. })))
        {
            steps.push((Event::Unsent { daemon }, next));
        }
    }

    pub fn variants(&mut self, state: &State, node: usize) -> Variants {
        self.nodes.variants(state.columns[node].node, state.now)
    }

    pub fn reactions(&mut self, state: &State, daemon: usize) -> Rc<[Reaction]> {
        let mut replies = state.columns.map(|column| column.replies[daemon]);
        if self.proposers.daemons[state.daemons[daemon]].list == List::Joining {
            replies[usize::from(JOINER.0.0)] = Some(self.nodes.reply(NodeReply::Refused));
        }
        // The proposer treats all nodes alike. Only in a join can it meet a node twice in one phase.
        if !self.scene.joins {
            replies.sort_unstable();
        }
        let id = state.daemons[daemon];
        let list = state.committed_list();
        self.proposers.reactions::<K>(&mut self.nodes, id, replies, list, state.now)
    }

    pub fn daemon(&self, state: &State, daemon: usize) -> Summary {
        self.proposers.daemons[state.daemons[daemon]]
    }

    /// The request reaches a member that has not replied yet.
    pub fn deliveries(&mut self, state: &State, sender: usize, request: Id, steps: &mut Steps) {
        for node in self.members(request).filter(|node| state.columns[*node].replies[sender].is_none()) {
            for (variant, (before, _)) in self.variants(state, node).iter().enumerate() {
                let mut next = *state;
                let (after, reply) = self.nodes.run(*before, request, state.now);
                (next.columns[node].node, next.columns[node].replies[sender]) = (after, reply);
                steps.extend(reply.map(|_| (Event::Reaches { node, variant, request }, next)));
            }
        }
    }

    fn members(&self, request: Id) -> std::ops::Range<usize> {
        0..if self.nodes.requests[request].list == List::Joining { JOINER.0.0.into() } else { 3 }
    }

    /// The state after a daemon has sent its next request, or answered its client.
    fn follow(&mut self, mut state: State, daemon: usize, after: Id, output: Output) -> State {
        let before = self.daemon(&state, daemon);
        if let Some(request) = before.request {
            let reads = matches!(self.nodes.requests[request].operation, Operation::Read { .. });
            for column in &mut state.columns[self.members(request)] {
                // No batch is sent twice, and a proposer relies on that after these replies.
                let is_final = column.replies[daemon].take().is_some_and(|reply| {
                    matches!(
                        self.nodes.replies[reply],
                        NodeReply::Refused | NodeReply::Answer(Answer::Held { .. })
                    )
                });
                if !reads && !is_final {
                    column.node = self.nodes.leave_behind(column.node, request);
                }
            }
        }
        state.daemons[daemon] = after;
        state.retries -= u8::from(output == Output::Retries);
        if let (Output::Answers(told), Some(call)) = (output, before.call) {
            state.history = state.history.and_then(|history| self.end(history, call.id, told, state.now));
        }
        state
    }

    fn begin(&mut self, history: Id, call: OpenCall) -> Id {
        *self.begun.entry((history, call)).or_insert_with(|| {
            let mut next = self.histories[history].clone();
            next.begin(call);
            self.histories.add(next)
        })
    }

    fn end(&mut self, history: Id, call: CallId, told: Told, now: Time) -> Result<Id, &'static str> {
        *self.ended.entry((history, call, told, now)).or_insert_with(|| {
            let mut next = self.histories[history].clone();
            next.end(call, told, now).map(|()| self.histories.add(next))
        })
    }

    /// Fails if an answer has broken a promise, or if a read from any two nodes would now.
    pub fn check(&mut self, state: &State) -> Result<(), String> {
        let read = OpenCall { id: (PROBE, 0), call: Call::Read, began: state.now, seen: None };
        let history = self.begin(state.history?, read);
        let list = state.committed_list();
        for quorum in [[0, 1], [0, 2], [1, 2]].into_iter().take(if list == List::Joining { 1 } else { 3 }) {
            for told in self.reads(quorum.map(|node| state.columns[node].node), list, state.now).iter() {
                let judged = self.end(history, read.id, *told, state.now);
                judged.map_err(|broken| format!("a read from nodes {quorum:?} gets {told:?}: {broken}"))?;
            }
        }
        Ok(())
    }

    /// The answers that a new daemon can read from these nodes, after any late requests and in either order.
    fn reads(&mut self, nodes: [Node; 2], list: List, now: Time) -> Rc<[Told]> {
        if let Some(known) = self.probed.get(&(nodes, list, now)) {
            return known.clone();
        }
        let [ones, others] = nodes.map(|node| self.nodes.variants(node, now));
        let mut found = Vec::new();
        for (one, _) in ones.iter() {
            for (other, _) in others.iter() {
                for order in [[*one, *other], [*other, *one]] {
                    found.extend(self.read(order, list, now).filter(|told| !found.contains(told)));
                }
            }
        }
        self.probed.entry((nodes, list, now)).or_insert(found.into()).clone()
    }

    /// `None` if the nodes don't serve under this list.
    fn read(&mut self, mut nodes: [Node; 2], list: List, now: Time) -> Option<Told> {
        let (mut daemon, _) =
            self.proposers.step::<K>(&mut self.nodes, self.probe, Input::Refresh(list), now);
        (daemon, _) = self.proposers.step::<K>(&mut self.nodes, daemon, Input::Begin, now);
        loop {
            let request = self.proposers.daemons[daemon].request?;
            let mut inputs = Vec::new();
            for (index, node) in (0..).zip(&mut nodes) {
                let (after, reply) = self.nodes.run(*node, request, now);
                *node = after;
                inputs.push(Input::Reply(
                    NodeIndex(index),
                    reply.filter(|id| matches!(self.nodes.replies[*id], NodeReply::Answer(_)))?,
                ));
            }
            // The third node is silent.
            let mut inputs = inputs.into_iter().chain([Input::Wake, Input::Wake]);
            loop {
                let input = inputs.next().expect("two nodes are a quorum");
                let output;
                (daemon, output) = self.proposers.step::<K>(&mut self.nodes, daemon, input, now);
                match output {
                    Output::Waits => {}
                    Output::Sends | Output::Retries => break,
                    Output::Answers(told) => return Some(told),
                }
            }
        }
    }
}
