//! [`TestNodes`]: embedded servers that run the real Lua scripts, and the real protocol state
//! machines. Nothing happens by itself: a scenario says which request reaches which node and which
//! reply comes back.
//!
//! ```text
//! let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
//! x.to(&[0, 1]);                   // its prepare reaches nodes 0 and 1, and their replies arrive
//! let replies = x.send_to(&[0]);   // its accept reaches node 0; the reply is still under way
//! ```

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use majorityd_engine::consensus::machine::{Action, Context, FreeMemory, Machine, NodeReply};
use majorityd_engine::consensus::members::list_state::ListAnswer;
use majorityd_engine::consensus::members::{
    ClusterLevel, DrainOrder, LeaseLimits, Member, MemberList, MemberState, RecoveryLoss, View,
};
use majorityd_engine::consensus::register::proposer::{
    Cancellation, ChangeOutcome, Proposer, RoundChange, RoundResult, WarmPromise,
};
use majorityd_engine::consensus::register::{Attempt, Kind, Publish, Verdict};
use majorityd_engine::lock::Terms;
use majorityd_engine::lock::change::{Acquire, LockAnswer, LockChange, LockKind};
use majorityd_engine::lock::value::{LockValue, WaitRequest};
use majorityd_engine::node::embedded::{After, EmbeddedNode, EmbeddedServer, Keyspace};
use majorityd_engine::node::operation::{
    Accept, Answer, ForgetRequest, Operation, Record, RegisterKey, Urgency,
};
use majorityd_engine::node::wire::{self, BatchReply};
use majorityd_engine::node::{DaemonIdentity, Node};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::mutant::{self, Mutant};
use majorityd_engine::types::ids::{Incarnation, LeaseId, NodeIndex, Owner, ProposerId};
use majorityd_engine::types::quorum::ClusterSize;
use majorityd_engine::types::token::{Ballot, Token};

/// Result of a scenario: an error names the broken guarantee.
pub type ScenarioResult = Result<(), String>;

/// Fails with `broken` unless the guarantee is `kept`.
pub fn guarantee(kept: bool, broken: &str) -> ScenarioResult {
    if kept { Ok(()) } else { Err(broken.to_owned()) }
}

/// Checks that the scenario is harmless, and that it breaks a guarantee if the mechanism is
/// missing.
pub fn fails_only_without(mutant: Mutant, scenario: impl Fn() -> ScenarioResult) {
    each_is_enough(&[mutant], scenario);
}

/// Checks mechanisms that one scenario needs all of.
pub fn fails_without_any(mutants: &[Mutant], scenario: impl Fn() -> ScenarioResult) {
    assert_eq!(scenario(), Ok(()), "the scenario breaks a guarantee of the real code");
    // The invariants back up several rules.
    let _unchecked = mutant::switch_on(Mutant::InvariantsUnchecked);
    for mutant in mutants {
        let _out = mutant::switch_on(*mutant);
        assert!(scenario().is_err(), "the scenario must break a guarantee with {mutant}");
    }
}

/// Checks mechanisms that back each other up: the scenario is harmless with any one of them, and
/// breaks a guarantee without all.
pub fn each_is_enough(mutants: &[Mutant], scenario: impl Fn() -> ScenarioResult) {
    assert_eq!(scenario(), Ok(()), "the scenario breaks a guarantee of the real code");
    // The invariants back up several rules.
    let _unchecked = mutant::switch_on(Mutant::InvariantsUnchecked);
    for left in mutants {
        let others = mutants.iter().filter(|mutant| *mutant != left);
        let _out: Vec<_> = others.map(|mutant| mutant::switch_on(*mutant)).collect();
        assert_eq!(scenario(), Ok(()), "{left} alone must keep the guarantee");
    }
    let _out: Vec<_> = mutants.iter().map(|mutant| mutant::switch_on(*mutant)).collect();
    let broken = scenario().expect_err("the scenario must break a guarantee without the mechanism");
    println!("{mutants:?}: {broken}");
}

const LOCK: &str = "lock";

pub fn ballot(token: u64, proposer: u64) -> Ballot {
    Ballot { token: Token::new(token).expect("a small number"), proposer: ProposerId(proposer) }
}

/// Ballot of the first member list.
pub fn founding() -> Ballot {
    ballot(1, 9)
}

/// Longest lease under the first member list.
const LEASES: Duration = Duration::from_secs(3_600);

/// A drain that no daemon runs.
pub const DRAIN: DrainOrder = DrainOrder { daemon: ProposerId(99), mark: 1 };

/// The first member list: all nodes are members, and node i has the incarnation id i + 1. They hide their settings.
pub fn first_list(nodes: usize) -> MemberList {
    let member = |id| Member { state: MemberState::Member, incarnation: Incarnation(id) };
    MemberList {
        id: majorityd_engine::types::ids::ClusterId(std::num::NonZeroU64::MIN),
        entries: (1..=nodes as u64).map(member).collect(),
        founding: false,
        ttl_max_ms: 60_000,
        leases: LeaseLimits::new(LEASES, LEASES, 0),
        recovery: None,
        wait_ms: None,
        loss: RecoveryLoss::None,
        before: vec![],
        level: ClusterLevel::latest(),
        servers: Default::default(),
        absences: Vec::new(),
        weak_disks: (0..nodes as u8)
            .map(|node| (NodeIndex(node), majorityd_engine::node::SyncPolicy::Never))
            .collect(),
    }
}

/// The first member list as a daemon's view.
pub fn first_view(nodes: usize) -> View {
    View { vid: founding(), list: first_list(nodes), grants: true }
}

/// An accept of a member list.
pub fn list_accept(at: Ballot, list: &MemberList) -> Accept {
    Accept {
        key: RegisterKey::members(),
        ballot: at,
        value: list.encode().into(),
        vid: at,
        recent: vec![Ballot::ZERO],
        stamps: list.recovery.into_iter().collect(),
        guard: Duration::ZERO,
        place: None,
        listed: false,
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
    }
}

/// Servers with clocks of their own, in one virtual time.
pub struct TestNodes {
    pub size: ClusterSize,
    pub servers: Vec<Arc<EmbeddedServer>>,
    /// Milliseconds since the start.
    pub clock_ms: Arc<AtomicU64>,
    skews_ms: Vec<Arc<AtomicI64>>,
    /// A daemon for the scenario's own operations.
    operator: ManualDaemon,
    leases: Cell<u8>,
}

/// A daemon without a runtime: its connections, and its tokens, which count up.
pub struct ManualDaemon {
    pub id: ProposerId,
    nodes: Vec<Arc<EmbeddedNode>>,
    token: Cell<u64>,
    /// The member list that it uses.
    view: RefCell<View>,
}

impl ManualDaemon {
    fn new(servers: &[Arc<EmbeddedServer>], id: u64, token: u64) -> Self {
        let id = ProposerId(id);
        let identity = DaemonIdentity {
            cluster: "cluster".into(),
            nodes: servers.len(),
            daemon: id,
            known: Default::default(),
        };
        let connect = |(index, server): (u8, &Arc<EmbeddedServer>)| {
            EmbeddedNode::new(server.clone(), identity.clone(), NodeIndex(index), Arc::new(|_, _| {}))
        };
        let view = RefCell::new(first_view(servers.len()));
        Self { id, nodes: (0..).zip(servers).map(connect).collect(), token: Cell::new(token), view }
    }

    /// Uses another member list from now on.
    pub fn use_list(&self, view: &View) {
        *self.view.borrow_mut() = view.clone();
    }

    /// Sets the token of the next ballot.
    pub fn set_next_token(&self, token: u64) {
        self.token.set(token);
    }
}

impl TestNodes {
    /// Start of the virtual time, in milliseconds of Unix time.
    pub const START_UNIX_MS: u64 = 1_790_000_000_000;

    /// A founded cluster of this many nodes.
    pub fn founded(nodes: usize) -> Self {
        let cluster = Self::unused(nodes);
        let list = first_list(nodes);
        for (node, member) in (0..).zip(&list.entries) {
            cluster.put_list(node, founding(), &list);
            cluster.run(
                node,
                &Operation::Found {
                    founding: founding(),
                    incarnation: member.incarnation.0,
                    run: String::new(),
                },
            );
        }
        cluster
    }

    /// Servers that have never been used.
    pub fn unused(nodes: usize) -> Self {
        let clock_ms = Arc::new(AtomicU64::new(0));
        let skews_ms: Vec<Arc<AtomicI64>> = (0..nodes).map(|_| Arc::default()).collect();
        let server = |(name, skew): (u64, &Arc<AtomicI64>)| {
            let clock = clock_ms.clone();
            let skew = skew.clone();
            let now = move || TestNodes::START_UNIX_MS + clock.load(Ordering::Relaxed);
            let skewed = move || now().saturating_add_signed(skew.load(Ordering::Relaxed)) * 1000;
            EmbeddedServer::new(name, Arc::new(skewed))
        };
        let servers: Vec<_> = (0..).zip(&skews_ms).map(server).collect();
        let operator = ManualDaemon::new(&servers, 99, 1);
        let size = ClusterSize::new(nodes).expect("an odd number");
        Self { size, servers, clock_ms, skews_ms, operator, leases: Cell::new(0) }
    }

    /// A daemon whose tokens count up from `token`.
    pub fn daemon(&self, id: u64, token: u64) -> ManualDaemon {
        ManualDaemon::new(&self.servers, id, token)
    }

    pub fn now(&self) -> Moment {
        Moment::from_start(Duration::from_millis(1_000 + self.clock_ms.load(Ordering::Relaxed)))
    }

    pub fn unix_ms(&self) -> u64 {
        Self::START_UNIX_MS + self.clock_ms.load(Ordering::Relaxed)
    }

    /// Lets time pass.
    pub fn advance_secs(&self, seconds: u64) {
        self.clock_ms.fetch_add(seconds * 1000, Ordering::Relaxed);
    }

    /// Makes the clock of one server jump.
    pub fn jump(&self, node: u8, seconds: i64) {
        self.jump_ms(node, seconds * 1000);
    }

    pub fn jump_ms(&self, node: u8, milliseconds: i64) {
        self.skews_ms[usize::from(node)].fetch_add(milliseconds, Ordering::Relaxed);
    }

    /// Restarts a server. These daemons connect to it again.
    pub fn restart(&self, node: u8, after: After, daemons: &[&ManualDaemon]) {
        let node = usize::from(node);
        self.servers[node].restart(after);
        daemons.iter().chain([&&self.operator]).for_each(|daemon| daemon.nodes[node].connect());
    }

    /// Repeats the handshake of the scenario's own connection to a server.
    pub fn connect(&self, node: u8) {
        self.operator.nodes[usize::from(node)].connect();
    }

    /// All data of a server, to be restored by a restart.
    pub fn snapshot(&self, node: u8) -> Keyspace {
        self.servers[usize::from(node)].keyspace()
    }

    /// Sends one operation to one node. Returns the node's incarnation id and the answer, which is
    /// `None` if the node refuses the member list.
    pub fn send(
        &self,
        from: &ManualDaemon,
        list: Ballot,
        node: u8,
        operation: &Operation,
    ) -> Option<(Option<Incarnation>, Option<Answer>)> {
        let payload = wire::encode(list, [&operation.encode()].into_iter());
        let reply = from.nodes[usize::from(node)].call(payload).now_or_never().expect("done when polled");
        match wire::decode(&reply.ok()?).expect("a reply of the script") {
            BatchReply::Done { incarnation, mut answers, .. } => {
                Some((incarnation, answers.pop().expect("one")))
            }
            BatchReply::NoRecord | BatchReply::Foreign | BatchReply::WentBack | BatchReply::LostKeys => None,
        }
    }

    /// Runs an operation under the first member list.
    pub fn run(&self, node: u8, operation: &Operation) -> Option<Answer> {
        self.run_by(founding(), node, operation)
    }

    /// Runs an operation under another member list.
    pub fn run_by(&self, list: Ballot, node: u8, operation: &Operation) -> Option<Answer> {
        self.send_by(list, node, operation)?.1
    }

    /// The same, with the node's incarnation id.
    pub fn send_by(
        &self,
        list: Ballot,
        node: u8,
        operation: &Operation,
    ) -> Option<(Option<Incarnation>, Option<Answer>)> {
        self.send(&self.operator, list, node, operation)
    }

    /// Prepares and accepts a member list on one node.
    pub fn put_list(&self, node: u8, at: Ballot, list: &MemberList) {
        self.run(node, &Operation::Prepare { key: RegisterKey::members(), ballot: at, soft: false });
        self.run(node, &Operation::Accept(Arc::new(list_accept(at, list))));
    }

    /// Answers of these nodes to a read of the member list.
    pub fn lists(&self, nodes: &[u8]) -> Vec<ListAnswer> {
        let read = Operation::Read { key: RegisterKey::members() };
        let ask = |node: &u8| match self.send(&self.operator, Ballot::ZERO, *node, &read)? {
            (incarnation, Some(Answer::Record(record))) => {
                Some(ListAnswer { node: NodeIndex(*node), incarnation, record })
            }
            _ => None,
        };
        nodes.iter().filter_map(ask).collect()
    }

    /// The state of a key on all nodes as garbage collection reads it before it removes the record.
    pub fn summary(&self, list: Ballot, key: &str) -> ForgetRequest {
        let key = RegisterKey::from_bytes(key.as_bytes());
        let ballots = Operation::Ballots { keys: vec![key.clone()] };
        let held = |node| match self.send(&self.operator, list, node, &ballots) {
            Some((_, Some(Answer::Ballots(held)))) => held[0].expect("a record"),
            other => panic!("ballots were expected: {other:?}"),
        };
        let held: Vec<_> = self.all().into_iter().map(held).collect();
        assert!(held.iter().all(|one| one.ballot == held[0].ballot && !one.listed), "{held:?}");
        let promise = held.iter().map(|one| one.promise.token).max().expect("there are nodes");
        ForgetRequest { key, ballot: held[0].ballot, promise }
    }

    /// Removes a record from a node unless it has changed since `seen`. Returns whether it was
    /// removed.
    pub fn forget(&self, list: Ballot, node: u8, seen: &ForgetRequest) -> bool {
        let forget = Operation::Forget { records: vec![seen.clone()] };
        let answer = self.send(&self.operator, list, node, &forget).and_then(|(_, answer)| answer);
        answer == Some(Answer::Forgotten(1))
    }

    /// Removes the record of a key from all nodes.
    pub fn forget_everywhere(&self, key: &str) {
        let seen = self.summary(founding(), key);
        assert!(self.all().into_iter().all(|node| self.forget(founding(), node, &seen)));
    }

    // ---- rounds

    /// A round of changes to a register. `warm` is the promise left by an earlier round.
    pub fn start<'a, K: Kind>(
        &'a self,
        daemon: &'a ManualDaemon,
        changes: Vec<K::Change>,
        warm: Option<Box<WarmPromise<K::Value>>>,
    ) -> Round<'a, K> {
        let entries: Vec<RoundChange<K>> =
            changes.into_iter().map(|change| RoundChange { change, cancellation: Arc::default() }).collect();
        let claims = entries.iter().map(|entry| entry.cancellation.clone()).collect();
        let key = RegisterKey::new(K::LETTER, LOCK);
        let machine = Proposer::new(key, self.size, daemon.id, entries, warm);
        let view = daemon.view.borrow().clone();
        let mut round = Round {
            cluster: self,
            daemon,
            machine,
            claims,
            view,
            sent: None,
            number: 0,
            rests: false,
            end: None,
        };
        let first = round.with(|machine, context| machine.start(context));
        round.follow(first);
        round
    }

    /// A round of changes to the lock.
    pub fn round<'a>(&'a self, daemon: &'a ManualDaemon, changes: &[LockChange]) -> Round<'a, LockKind> {
        self.start(daemon, changes.to_vec(), None)
    }

    /// A round of one change to the lock, with the promise left by an earlier round.
    pub fn warm_round<'a>(
        &'a self,
        daemon: &'a ManualDaemon,
        change: LockChange,
        warm: Option<Box<WarmPromise<LockValue>>>,
    ) -> Round<'a, LockKind> {
        self.start(daemon, vec![change], warm)
    }

    /// A round of changes to a register of numbers.
    pub fn numbers<'a>(&'a self, daemon: &'a ManualDaemon, changes: &[Append]) -> Round<'a, Numbers> {
        self.start(daemon, changes.to_vec(), None)
    }

    /// Reads the holder of the lock from these nodes.
    pub fn holder(&self, daemon: &ManualDaemon, nodes: &[u8]) -> Option<Owner> {
        let mut reader = self.start::<LockKind>(daemon, Vec::new(), None).run(nodes);
        let agreed = reader.end.take().expect("a read comes to an end").agreed.expect("q were asked");
        agreed.value.latest_holder(&agreed.ages).map(|holder| holder.owner.clone())
    }

    /// A request to take the lock for ten seconds.
    pub fn acquire(&self, owner: &str) -> Acquire {
        self.leases.set(self.leases.get() + 1);
        Acquire {
            lease_id: LeaseId::from_bytes([self.leases.get(); 16]),
            owner: Owner::parse(owner).expect("a good owner"),
            terms: Terms::exclusive(Duration::from_secs(10)),
            attributes: Vec::new(),
            grace: GRACE,
            waiting: None,
            extended_by: None,
        }
    }

    /// The same request, with a place in the wait queue if the lock is taken.
    pub fn wait_for(&self, daemon: &ManualDaemon, owner: &str, rank: u64) -> Acquire {
        let waiting = WaitRequest {
            daemon: daemon.id,
            rank: Token::new(rank).expect("a small number"),
            first: true,
            next: None,
            next_exclusive: None,
            count: 1,
            entry_ttl: Duration::from_secs(15),
            renew: false,
        };
        Acquire { waiting: Some(waiting), ..self.acquire(owner) }
    }

    /// Takes the lock; all nodes answer.
    pub fn take<'a>(&'a self, daemon: &'a ManualDaemon, acquire: &Acquire) -> Round<'a, LockKind> {
        self.round(daemon, &[LockChange::Acquire(acquire.clone())]).run(&self.all())
    }

    pub fn all(&self) -> Vec<u8> {
        self.size.indexes().map(|node| node.0).collect()
    }
}

pub const GRACE: Duration = Duration::from_secs(2);

pub fn release(lease_id: LeaseId) -> LockChange {
    LockChange::Release { lease_id, grace: GRACE }
}

pub fn abandon(lease_id: LeaseId) -> LockChange {
    LockChange::Abandon { lease_id, grace: GRACE }
}

pub fn extend(lease_id: LeaseId) -> LockChange {
    LockChange::Extend { lease_id, ttl: None, urgency: Urgency::Urgent }
}

/// One round of a daemon. The scenario delivers its requests and replies.
pub struct Round<'a, K: Kind> {
    cluster: &'a TestNodes,
    daemon: &'a ManualDaemon,
    machine: Proposer<K>,
    claims: Vec<Arc<Cancellation>>,
    /// Member list of the current request.
    view: View,
    sent: Option<Operation>,
    /// Counts requests. Replies to earlier ones are ignored.
    number: u32,
    rests: bool,
    end: Option<RoundResult<K>>,
}

/// Replies under way, with the number of their request.
pub struct Replies(u32, Vec<(u8, NodeReply)>);

impl<K: Kind> Round<'_, K> {
    fn with<T>(&mut self, call: impl FnOnce(&mut Proposer<K>, &Context<'_>) -> T) -> T {
        let token = &self.daemon.token;
        let tokens = |above: Token| {
            let next = token.get().max(above.get() + 1);
            token.set(next + 1);
            Token::new(next).expect("a small number")
        };
        call(
            &mut self.machine,
            &Context {
                now: self.cluster.now(),
                tokens: &tokens,
                jitter: &|_| Duration::ZERO,
                free_memory: &|| FreeMemory::Everywhere,
                takes_additions: &|| true,
            },
        )
    }

    fn follow(&mut self, action: Action<RoundResult<K>>) {
        match action {
            Action::Send(operation) | Action::Add(operation) => {
                self.sent = Some(operation);
                self.view = self.daemon.view.borrow().clone();
                self.number += 1;
            }
            Action::BatchRead(_) => unreachable!("a round of one register asks for no others"),
            Action::Wait(_) => {}
            Action::Pause(_) => {
                self.rests = true;
                self.number += 1;
            }
            Action::Done(end) => self.end = Some(end),
        }
    }

    /// The current request, to be sent to a node at another time.
    pub fn message(&self) -> Operation {
        self.sent.clone().expect("something was sent")
    }

    /// Delivers the request to these nodes. The replies are still under way.
    pub fn send_to(&mut self, nodes: &[u8]) -> Replies {
        let message = self.message();
        let View { vid, list, .. } = &self.view;
        let is_member = |node| list.entry(node).is_some_and(|entry| entry.state == MemberState::Member);
        let reply = |node: &u8| match self.cluster.send(self.daemon, *vid, *node, &message) {
            None | Some((_, None | Some(Answer::NotServing))) => NodeReply::Refused,
            Some((incarnation, Some(answer))) if list.counts(NodeIndex(*node), incarnation) => {
                NodeReply::Answer(answer)
            }
            Some(_) => NodeReply::Lost,
        };
        let reply = |node: &u8| if is_member(NodeIndex(*node)) { reply(node) } else { NodeReply::Refused };
        Replies(self.number, nodes.iter().map(|node| (*node, reply(node))).collect())
    }

    /// Delivers replies.
    pub fn receive(&mut self, replies: Replies) {
        for (node, reply) in replies.1 {
            if replies.0 == self.number && self.end.is_none() {
                let action = self.with(|machine, context| machine.on_reply(NodeIndex(node), reply, context));
                self.follow(action);
            }
        }
    }

    /// Delivers the request to these nodes, and their replies.
    pub fn to(&mut self, nodes: &[u8]) {
        let replies = self.send_to(nodes);
        self.receive(replies);
    }

    /// Sends the request again after a change of the member list. Earlier replies no longer count.
    pub fn resend(&mut self) {
        self.view = self.daemon.view.borrow().clone();
        self.machine.on_resend();
        self.number += 1;
    }

    /// Reports to the round that these nodes did not answer.
    pub fn lose(&mut self, nodes: &[u8]) {
        self.receive(Replies(self.number, nodes.iter().map(|node| (*node, NodeReply::Lost)).collect()));
    }

    /// Ends the round's pause.
    pub fn wake(&mut self) {
        self.rests = false;
        let action = self.with(|machine, context| machine.on_wake(context));
        self.follow(action);
    }

    /// The deadline of the round has passed.
    pub fn give_up(&mut self) {
        self.end = Some(self.machine.give_up());
    }

    /// Runs the round to its end, or for a few steps, with answers from these nodes only.
    pub fn run(mut self, nodes: &[u8]) -> Self {
        let silent: Vec<u8> = self.cluster.all().into_iter().filter(|node| !nodes.contains(node)).collect();
        for _ in 0..8 {
            if self.end.is_some() {
                break;
            }
            if self.rests {
                self.wake();
            }
            let before = self.number;
            self.to(nodes);
            self.lose(if before == self.number { &silent } else { &[] });
            if before == self.number && self.end.is_none() {
                self.wake();
            }
        }
        self
    }

    /// Cancels the first change.
    pub fn claim(&self) -> &Cancellation {
        &self.claims[0]
    }

    /// Outcome of each change; empty before the end.
    pub fn outcomes(&self) -> &[ChangeOutcome<K::Answer>] {
        self.end.as_ref().map_or(&[], |end| &end.outcomes)
    }

    /// The promise that the round leaves for the next one.
    pub fn warm(&mut self) -> Option<Box<WarmPromise<K::Value>>> {
        self.end.take().and_then(|end| end.warm)
    }

    /// The value that the round read or wrote.
    pub fn value(&self) -> Option<&K::Value> {
        let end = self.end.as_ref()?;
        let read = end.agreed.as_ref().map(|agreed| &agreed.value);
        read.or_else(|| end.warm.as_ref().map(|warm| warm.value()))
    }

    /// Answer to the first change.
    pub fn answer(&self) -> Option<&K::Answer> {
        match self.outcomes().first()? {
            ChangeOutcome::Done { answer, .. } => Some(answer),
            _ => None,
        }
    }
}

impl Round<'_, LockKind> {
    /// Fencing tokens of the changes that got the lock.
    pub fn tokens(&self) -> Vec<u64> {
        let token = |outcome: &ChangeOutcome<LockAnswer>| match outcome {
            ChangeOutcome::Done { answer: LockAnswer::Held { token, .. }, .. } => Some(token.get()),
            _ => None,
        };
        self.outcomes().iter().filter_map(token).collect()
    }

    /// Whether the first change got the lock.
    pub fn holds(&self) -> bool {
        matches!(self.answer(), Some(LockAnswer::Held { .. }))
    }

    /// Whether the client relies on its lease now.
    pub fn relies(&self) -> bool {
        match self.outcomes().first() {
            Some(ChangeOutcome::Done {
                answer: LockAnswer::Held { ttl, .. },
                first_sent: Some(sent),
                ..
            }) => self.cluster.now() < *sent + *ttl,
            _ => false,
        }
    }
}

/// Fails if both clients rely on their leases now.
pub fn one_holder(one: &Round<'_, LockKind>, other: &Round<'_, LockKind>) -> ScenarioResult {
    guarantee(!(one.relies() && other.relies()), "two clients hold the lock at the same time")
}

// ---- a register of numbers

/// A register whose value shows if a change was applied twice.
#[derive(Debug)]
pub struct Numbers;

/// Appends a number.
#[derive(Clone, Debug)]
pub struct Append(pub u8);

impl Kind for Numbers {
    const LETTER: char = 't';
    type Value = Vec<u8>;
    type Change = Append;
    type Answer = Vec<u8>;

    fn encode(value: &Vec<u8>, _: Ballot) -> Bytes {
        value.clone().into()
    }

    fn decode(record: &Record) -> Result<Vec<u8>, String> {
        Ok(record.value.to_vec())
    }

    fn apply(Append(number): &Append, old: &Vec<u8>, _: &Attempt<'_>) -> Verdict<Vec<u8>, Vec<u8>> {
        let new = [old.as_slice(), &[*number]].concat();
        Verdict::Changed(new.clone(), new)
    }

    fn is_soft(_: &Append) -> bool {
        false
    }

    fn stamps(_: &Vec<u8>) -> Vec<(majorityd_engine::node::operation::Stamp, Duration)> {
        Vec::new()
    }

    fn is_guarded(_: &Vec<u8>) -> bool {
        false
    }

    fn is_listed(_: &Vec<u8>) -> bool {
        false
    }

    fn publish(_: &Vec<u8>, _: &Vec<u8>) -> Publish {
        Publish::default()
    }
}
