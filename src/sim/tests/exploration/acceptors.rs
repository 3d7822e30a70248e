//! [`Acceptors`]: runs the real Lua scripts once for each request and state of a node.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::atomic::Ordering;

use majorityd_engine::consensus::machine::NodeReply;
use majorityd_engine::consensus::members::View;
use majorityd_engine::consensus::members::change::MemberChange;
use majorityd_engine::node::embedded::{After, Keyspace, Stats};
use majorityd_engine::node::operation::{Accept, Answer, Operation};
use majorityd_engine::types::ids::{Incarnation, NodeIndex};

use super::calls::Time;
use super::table::{Id, Table, fingerprint};
use crate::tests::directed::fast_ballots;
use crate::tests::directed::nodes::{TestNodes, ballot, first_view};

/// The node that restarts, and the incarnation id that it gets.
pub const JOINER: (NodeIndex, Incarnation) = (NodeIndex(2), Incarnation(33));

/// Counts of batches, statistics, measurements of the clock, and the due index. No round reads them, and they would
/// make each path a state of its own.
const BOOKKEEPING: [&str; 5] = [
    "{majorityd}:writes",
    "{majorityd}:stats",
    "{majorityd}:time",
    "{majorityd}:measured",
    "{majorityd}:i:due",
];

/// Seconds between the founding and the time zero, so that a clock can step back.
const START: u64 = 60;

/// The member lists, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum List {
    First,
    Joining,
    Joined,
}

#[derive(Debug)]
pub struct Request {
    pub list: List,
    pub operation: Operation,
}

/// A node, and the requests that may still reach it although their rounds have gone on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    state: Id,
    late: Id,
}

/// A node after these late requests.
pub type Variants = Rc<[(Node, Vec<Id>)]>;

#[derive(Clone, Debug)]
struct NodeState {
    server: u8,
    has_restarted: bool,
    /// Seconds by which its clock is ahead.
    skew: i8,
    keyspace: Keyspace,
}

pub struct Acceptors {
    pub requests: Table<Request>,
    pub replies: Table<NodeReply>,
    pub views: [View; 3],
    /// The servers before and after the restart.
    clusters: [TestNodes; 2],
    founded: [Keyspace; 3],
    states: Table<NodeState>,
    late: Table<BTreeSet<Id>>,
    runs: HashMap<(Id, Id, Time), (Id, Option<Id>)>,
    additions: HashMap<(Id, Id), Id>,
    variants: HashMap<(Node, Time), Variants>,
}

impl Acceptors {
    pub fn new() -> Self {
        let clusters = [TestNodes::founded(3), TestNodes::founded(3)];
        let (node, incarnation) = JOINER;
        clusters[1].restart(node.0, After::Wiped, &[]);
        let next = |was: &View, token, change: MemberChange| {
            let list = change.apply(&was.list).expect("the next step of a join");
            View { vid: ballot(token, 9), list, grants: true }
        };
        let first = first_view(3);
        let was = *first.list.entry(node).expect("one of three");
        let joining = next(&first, 2, MemberChange::Rejoin { node, was, fresh: incarnation });
        let joined = next(&joining, 3, MemberChange::Promote { node, incarnation });
        Self {
            requests: Table::default(),
            replies: Table::default(),
            views: [first, joining, joined],
            founded: [0, 1, 2].map(|server| clusters[0].snapshot(server)),
            clusters,
            states: Table::default(),
            late: Table::default(),
            runs: HashMap::new(),
            additions: HashMap::new(),
            variants: HashMap::new(),
        }
    }

    pub fn founded(&mut self, server: u8) -> Node {
        let keyspace = self.founded[usize::from(server)].clone();
        let state = self.state(NodeState { server, has_restarted: false, skew: 0, keyspace });
        Node { state, late: self.late.add(BTreeSet::new()) }
    }

    pub fn store_creation(&mut self, node: Node, creation: &Accept) -> Node {
        let state = &self.states[node.state];
        let cluster = self.load(state, 0);
        fast_ballots::store(cluster, self.views[0].vid, state.server, creation);
        let next = NodeState { keyspace: cluster.snapshot(state.server), ..*state };
        Node { state: self.state(next), ..node }
    }

    pub fn request(&mut self, list: List, operation: Operation) -> Id {
        let request = Request { list, operation };
        self.requests.add_as(fingerprint(&format!("{request:?}")), request)
    }

    pub fn reply(&mut self, reply: NodeReply) -> Id {
        self.replies.add_as(fingerprint(&format!("{reply:?}")), reply)
    }

    /// Delivers a request. There is no reply if the node has another member list.
    pub fn run(&mut self, node: Node, request: Id, now: Time) -> (Node, Option<Id>) {
        let key = (node.state, request, now);
        let (state, reply) = self.runs.get(&key).copied().unwrap_or_else(|| {
            let result = self.run_script(node.state, request, now);
            self.runs.insert(key, result);
            result
        });
        (Node { state, ..node }, reply)
    }

    /// From now on the request may reach the node at any time, and any number of times.
    pub fn leave_behind(&mut self, node: Node, request: Id) -> Node {
        let late = *self.additions.entry((node.late, request)).or_insert_with(|| {
            let requests = self.late[node.late].iter().copied().chain([request]).collect();
            self.late.add(requests)
        });
        Node { late, ..node }
    }

    /// Everything that late requests can make of the node. The first is the node itself.
    pub fn variants(&mut self, node: Node, now: Time) -> Variants {
        if let Some(known) = self.variants.get(&(node, now)) {
            return known.clone();
        }
        let mut found = vec![(node, Vec::new())];
        let mut done = 0;
        while let Some((from, path)) = found.get(done).cloned() {
            for request in self.late[node.late].clone() {
                let (next, _) = self.run(from, request, now);
                if found.iter().all(|(known, _)| *known != next) {
                    found.push((next, [&path[..], &[request]].concat()));
                }
            }
            done += 1;
        }
        self.variants.entry((node, now)).or_insert(found.into()).clone()
    }

    pub fn step_clock(&mut self, node: Node, skew: i8) -> Node {
        Node { state: self.state(NodeState { skew, ..self.states[node.state].clone() }), ..node }
    }

    /// The node after any of its earlier requests, in any order. That includes all data that it has had.
    pub fn snapshots(&mut self, node: Node, now: Time) -> Variants {
        let founded = self.founded(self.states[node.state].server);
        self.variants(Node { late: node.late, ..founded }, now)
    }

    /// The node after a restart and a handshake.
    pub fn restart(&mut self, node: Node, keeps_data: bool, now: Time) -> Node {
        let mut state = NodeState { has_restarted: true, ..self.states[node.state].clone() };
        if !keeps_data {
            state.keyspace = Keyspace::default();
        }
        let cluster = self.load(&state, now);
        cluster.connect(state.server);
        state.keyspace = cluster.snapshot(state.server);
        Node { state: self.state(state), ..node }
    }

    fn run_script(&mut self, state: Id, request: Id, now: Time) -> (Id, Option<Id>) {
        let state = &self.states[state];
        let Request { list, operation } = &self.requests[request];
        let cluster = self.load(state, now);
        let view = &self.views[*list as usize];
        let server = state.server;
        let reply = match cluster.send_by(view.vid, server, operation) {
            Some((_, None)) => None,
            None | Some((_, Some(Answer::NotServing))) => Some(NodeReply::Refused),
            Some((incarnation, Some(answer))) => {
                let counts = *list == List::Joining || view.counts(NodeIndex(server), incarnation);
                Some(if counts { NodeReply::Answer(answer) } else { NodeReply::Lost })
            }
        };
        let next = NodeState { keyspace: cluster.snapshot(server), ..*state };
        (self.state(next), reply.map(|reply| self.reply(reply)))
    }

    fn load(&self, state: &NodeState, now: Time) -> &TestNodes {
        let cluster = &self.clusters[usize::from(state.has_restarted)];
        let server = &cluster.servers[usize::from(state.server)];
        let seconds = (START + u64::from(now)).saturating_add_signed(state.skew.into());
        cluster.clock_ms.store(seconds * 1000, Ordering::Relaxed);
        server.edit(|keyspace| *keyspace = state.keyspace.clone());
        // The same count each time, and above that of the founding: a lower one would look like a reset.
        server.edit_stats(|stats| *stats = Stats { commands: 1_000, ..Stats::default() });
        cluster
    }

    fn state(&mut self, mut state: NodeState) -> Id {
        for key in BOOKKEEPING {
            state.keyspace.remove(key.as_bytes());
        }
        self.states.add_as(fingerprint(&format!("{state:?}")), state)
    }
}
