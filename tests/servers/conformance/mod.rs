//! Runs the conformance suite ([`suite`]) on real Redis, and compares real
//! and embedded nodes with random batches.

pub mod suite;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use harness::redis_server::{CLUSTERED, RedisServer, Reply, ServerTime};
use harness::waiting::eventually;
use majorityd::config::NodeAddress;
use majorityd::node::embedded::{Keyspace, StoredValue};
use majorityd::node::operation::{
    Accept, Answer, CensusRequest, ClaimRequest, DaemonReport, ForgetRequest, IdleStanding, IdleTerms,
    ItemOrder, NodeReport, Operation, PageRequest, QueuePosition, RegisterKey, Stamp,
};
use majorityd::node::wire::{self, Batch, BatchReply};
use majorityd::node::{Hint, Node, NodeState, script};
use majorityd::redis::{RedisNode, RedisOptions, ServerRuns};
use majorityd::runtime::system;
use majorityd::types::ids::{Incarnation, NodeIndex, ProposerId};
use majorityd::types::index_set::IndexSet;
use majorityd::types::token::{Ballot, Token};
use proptest::prelude::*;
use suite::{
    CASES, Case, EmbeddedSubject, INCARNATION, INDEX, NODES, NodeConnection, START, SourceRecord, Subject,
    accept, ballot, found, founding, identity, lock, restarted, same_answers, without_observations,
    without_run,
};

struct RedisSubject(RedisServer);

impl RedisSubject {
    fn new() -> Self {
        Self(RedisServer::start_with_clock(&[]))
    }
}

impl Subject for RedisSubject {
    fn connect(&self, daemon: ProposerId) -> BoxFuture<'_, NodeConnection> {
        Box::pin(async move {
            let (sink, hints) = mpsc::unbounded();
            let sink = Arc::new(move |_: NodeIndex, hint: Hint| drop(sink.unbounded_send(hint)));
            let options = RedisOptions {
                address: NodeAddress::parse(&self.0.address()).expect("an address"),
                username: None,
                password: None,
                ca_file: None,
                client_pair: None,
                live: Default::default(),
                connect_timeout: Duration::from_secs(10),
                // Under libfaketime, the largest batch takes a busy machine over ten seconds.
                call_timeout: Duration::from_secs(60),
                reconnect_delay_max: Duration::from_millis(100),
                inspect_interval: Duration::from_secs(60),
                assume_noeviction: false,
            };
            let runs = Arc::new(ServerRuns::default());
            let node = RedisNode::new(INDEX, options, identity(daemon), runs, sink, &system::runtime());
            eventually("the node is ready", || matches!(node.state(), NodeState::Ready(_)).then_some(()))
                .await;
            NodeConnection { node: Arc::new(node), hints }
        })
    }

    fn set_time(&self, unix_seconds: u64) {
        self.0.set_time(ServerTime::Frozen(unix_seconds));
    }

    fn dump(&self) -> Keyspace {
        without_observations(self.0.dump())
    }

    fn put(&self, key: &[u8], entry: StoredValue) {
        self.0.put(key, &entry);
    }

    fn wipe(&self) {
        self.0.flushall();
    }

    fn replicate(&self) {
        self.0.replicate();
    }

    fn set_full(&self, is_full: bool) {
        let max = if is_full { "1" } else { "0" };
        assert_eq!(self.0.command(&["CONFIG", "SET", "maxmemory", max]), Reply::Status("OK".into()));
    }

    fn is_clustered(&self) -> bool {
        matches!(self.0.command(&["CLUSTER", "INFO"]), Reply::Bytes(_))
    }

    #[expect(clippy::disallowed_methods, reason = "tests against real servers wait in real time")]
    fn pause(&self) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(Duration::from_millis(10)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_passes_the_conformance_suite() {
    passes(&RedisSubject::new(), CASES).await;
}

/// Managed services often offer clusters only. One with a single shard can be a node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_with_one_shard_passes_the_conformance_suite() {
    let subject = RedisSubject(RedisServer::start_with_clock(&CLUSTERED).with_all_slots().await);
    // REPLICAOF does not work in clusters.
    let cases: Vec<_> = CASES
        .iter()
        .filter(|(name, _)| !name.ends_with("former_replica_has_lost_its_data"))
        .copied()
        .collect();
    passes(&subject, &cases).await;
}

async fn passes(subject: &RedisSubject, cases: &[(&str, Case)]) {
    for (name, case) in cases {
        println!("{name}");
        subject.set_time(START);
        subject.wipe();
        case(subject).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn embedded_nodes_lose_what_redis_does_not_save() {
    let mut real =
        RedisSubject(RedisServer::start_with_clock(&["--appendonly", "yes", "--appendfsync", "always"]));
    let embedded = EmbeddedSubject::default();
    real.set_time(START);
    let prepare = |name, token| Operation::Prepare { key: lock(name), ballot: ballot(token, 1), soft: false };
    let put = |name, token| Operation::Accept(Arc::new(accept(lock(name), ballot(token, 1), "x")));
    let batches = [
        vec![prepare("a", 2)],
        vec![put("a", 2), prepare("b", 3)],
        vec![prepare("a", 4), prepare("b", 4), prepare("c", 4)],
    ];
    let mut saved = Vec::new();
    for subject in [&real as &dyn Subject, &embedded] {
        let connection = subject.connect(ProposerId(1)).await;
        connection.send(Ballot::ZERO, &found()).await.expect("the founding");
        let mut dumps = Vec::new();
        for batch in &batches {
            let operations: Vec<_> = batch.iter().map(|operation| operation.encode().unsaved()).collect();
            connection.node.call(wire::encode(founding(), operations.iter())).await.expect("it answers");
            dumps.push(without_run(&subject.dump()));
        }
        assert_ne!(dumps[1], dumps[2], "the last batch has left promises");
        saved.push(dumps.swap_remove(1));
    }
    real.0.kill();
    real.0.revive();
    embedded.restart();
    assert_eq!(saved, [without_run(&real.dump()), without_run(&embedded.dump())]);
}

/// Redis itself can't forbid the call, so the script gets a `redis` without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_forbids_unsaved_writes_saves_promises() {
    let mut real =
        RedisSubject(RedisServer::start_with_clock(&["--appendonly", "yes", "--appendfsync", "always"]));
    real.set_time(START);
    real.connect(ProposerId(1)).await.send(Ballot::ZERO, &found()).await.expect("the founding");
    for (name, set_repl) in [("missing", "nil"), ("refused", "function() error('forbidden') end")] {
        let prepare = Operation::Prepare { key: lock(name), ballot: ballot(2, 1), soft: false };
        let Batch { keys, args, .. } = wire::encode(founding(), [prepare.encode().unsaved()].iter());
        let script = format!(
            "local redis = {{ call = redis.call, pcall = redis.pcall, set_repl = {set_repl} }}\n{}",
            script::batch(&identity(ProposerId(1)), INDEX)
        );
        let words = ["EVAL".into(), script.into(), keys.len().to_string().into()];
        let words: Vec<&[u8]> =
            words.iter().chain(&keys).chain(&args).map(|word: &Bytes| &word[..]).collect();
        let reply = real.0.command_bytes(&words);
        assert!(matches!(reply, Reply::Bytes(_)), "{name}: {reply:?}");
    }
    real.0.kill();
    real.0.revive();
    assert_eq!(real.0.lock_records(), 2, "both promises are on the disk");
}

fn key() -> impl Strategy<Value = RegisterKey> + Clone {
    prop_oneof![
        4 => Just(lock("a")),
        2 => Just(lock("b")),
        4 => (1usize..4).prop_map(item),
        1 => Just(RegisterKey::members()),
        1 => Just(lock("wrong type")),
    ]
}

const QUEUE: &str = "queue";

fn item(number: usize) -> RegisterKey {
    RegisterKey::new('q', &format!("{QUEUE}{}{number}", QueuePosition::SEPARATOR))
}

fn order(order: usize) -> ItemOrder {
    let mut bytes = ItemOrder::default();
    bytes.0[10] = order as u8;
    bytes
}

/// A member of the queue's index.
fn member(at: usize, id: &str) -> Vec<u8> {
    [&order(at).0[..], id.as_bytes()].concat()
}

/// Position of an item in its queue. Items that become due have a stamp.
fn place(key: &RegisterKey, set: char, at: usize, due: u64, stamps: &[Stamp]) -> Option<QueuePosition> {
    // Scores in the other states must be 0, so that their members are sorted as text.
    let timed = matches!(set, 'w' | 'l') && !stamps.is_empty();
    let due = Duration::from_millis(if timed { due * 2_500 } else { 0 });
    let is_item = key.parts().is_some_and(|(kind, _)| kind == 'q');
    (is_item && at < 5).then(|| QueuePosition { set: set_named(set), order: order(at), due })
}

/// The tables of these tests name a set by one letter.
fn set_named(letter: char) -> IndexSet {
    match letter {
        'm' => IndexSet::Marked,
        'r' => IndexSet::Ready,
        'w' => IndexSet::Delayed,
        'l' => IndexSet::Leased,
        'd' => IndexSet::Dead,
        'x' => IndexSet::Done,
        'b' => IndexSet::Blocked,
        'h' => IndexSet::Hidden,
        'k' => IndexSet::Kept,
        _ => panic!("no set has the letter {letter}"),
    }
}

fn standing() -> impl Strategy<Value = (char, usize, u64)> + Clone {
    (
        prop_oneof![3 => Just('r'), 2 => Just('w'), 2 => Just('l'), 1 => Just('d'), 1 => Just('x')],
        0usize..6,
        0u64..7,
    )
}

fn keys() -> impl Strategy<Value = Vec<RegisterKey>> + Clone {
    prop::collection::vec(key(), 0..4)
}

fn at() -> impl Strategy<Value = Ballot> + Clone {
    (0u64..6, 1u64..4).prop_map(|(token, proposer)| ballot(token, proposer))
}

fn stamps() -> impl Strategy<Value = Vec<Stamp>> + Clone {
    prop::collection::vec((0u64..3, 0u8..2), 0..3).prop_map(|stamps| {
        let stamps = stamps.into_iter();
        stamps.map(|(token, ordinal)| Stamp { ballot: ballot(token, 1), ordinal }).collect()
    })
}

fn value_length() -> impl Strategy<Value = usize> + Clone {
    prop_oneof![Just(0usize), 1usize..40, 250usize..260, 65_530usize..65_540]
}

/// Operations on few keys, ballots and values, so that they affect each other. Usually one at a
/// time. Joins are always complete, because a joining node refuses almost everything.
fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let one = prop_oneof![16 => change(), 6 => of_queue(), 2 => join(), 5 => upkeep()];
    let one = one.prop_map(|operation| vec![operation]);
    prop_oneof![23 => one, 1 => put_and_claim(), 1 => whole_join()]
}

/// A ready item and a claim that may get it. At random the two rarely match.
fn put_and_claim() -> impl Strategy<Value = Vec<Operation>> {
    let parts = (1usize..4, 20u64..40, 1u64..4, stamps());
    parts.prop_map(|(number, token, proposer, stamps)| {
        let place = place(&item(number), 'r', number, 0, &stamps);
        let put = Accept { place, stamps, ..accept(item(number), ballot(token, proposer), "put") };
        let claim = ClaimRequest {
            queue: QUEUE.to_owned(),
            count: 3,
            bytes: 1 << 20,
            mark: Duration::ZERO,
            ends_marks_except: None,
            caller: ballot(token + 1, proposer),
            before: None,
            idle: Default::default(),
        };
        vec![Operation::Accept(Arc::new(put)), Operation::Claim(claim)]
    })
}

/// A daemon never sends two different accepts with one ballot.
fn next_of(ballot: Ballot) -> Token {
    if ballot.proposer.0 == 1 { Token::ZERO } else { ballot.token.plus(ballot.proposer.0) }
}

fn change() -> impl Strategy<Value = Operation> {
    let key = key();
    let at = at();
    let stamps = stamps();
    let value = value_length();
    let parts = (key.clone(), at.clone(), value, stamps, 0u64..3, any::<(bool, bool)>(), standing());
    let accept = parts.prop_map(|(key, at, length, stamps, guard, (listed, announce), (set, order, due))| {
        Operation::Accept(Arc::new(Accept {
            place: place(&key, set, order, due, &stamps),
            value: Bytes::from(vec![length as u8; length]),
            recent: vec![ballot(0, 1); length % 9],
            // A guard needs a stamp.
            guard: Duration::from_secs(if stamps.is_empty() { 0 } else { guard * 10 }),
            stamps,
            listed,
            announce,
            next: next_of(at),
            wake: vec![ProposerId(2)],
            ..accept(key, at, "")
        }))
    });
    prop_oneof![
        2 => key.clone().prop_map(|key| Operation::Read { key }),
        4 => (key, at.clone(), any::<bool>()).prop_map(|(key, ballot, soft)| Operation::Prepare { key, ballot, soft }),
        6 => accept,
        1 => (Just("l".to_owned()), prop_oneof!["", "a", "b"], prop_oneof!["", "a"], 0usize..3)
            .prop_map(|(index, prefix, after, limit)| Operation::List { index, prefix, after, limit }),
        1 => at.prop_map(|founding| Operation::Found { founding, incarnation: 7, run: String::new() }),
    ]
}

fn of_queue() -> impl Strategy<Value = Operation> {
    let queue = prop_oneof![6 => Just(QUEUE.to_owned()), 1 => Just("empty".to_owned())];
    let mark = (0u64..30).prop_map(Duration::from_secs);
    let bytes = prop_oneof![1 => 0usize..500, 2 => Just(1 << 20)];
    // Ballots that rise, because low ones are mostly refused.
    let at = (0u64..40, 1u64..4).prop_map(|(token, proposer)| ballot(token, proposer));
    let kept = prop::option::of(prop::collection::vec((0usize..5).prop_map(order), 0..3));
    let claim =
        (queue.clone(), 1usize..4, bytes, mark, kept, at.clone(), prop::option::weighted(0.2, 0usize..5));
    let claim = claim.prop_map(|(queue, count, bytes, mark, kept, caller, before)| ClaimRequest {
        queue,
        count,
        bytes,
        mark,
        ends_marks_except: kept,
        caller,
        before: before.map(order),
        idle: IdleTerms {
            standing: (count > 1).then(|| IdleStanding::new(0, caller.token.get())),
            wakes: 0,
            soon: mark,
        },
    });
    let set = prop_oneof![Just('r'), Just('w'), Just('l'), Just('d'), Just('x')];
    let moved = (1usize..4, at, stamps(), standing()).prop_map(|(number, at, stamps, (set, order, due))| {
        let place = place(&item(number), set, order, due, &stamps);
        Operation::Accept(Arc::new(Accept { place, stamps, ..accept(item(number), at, "moved") }))
    });
    prop_oneof![
        4 => claim.prop_map(Operation::Claim),
        4 => moved,
        1 => (queue, set, 0usize..5).prop_map(|(queue, set, limit)| {
            Operation::Census(CensusRequest { queue, set: set_named(set), limit, after: None, from_back: false, kept_for: Duration::ZERO })
        }),
    ]
}

/// Placeholder for the list that the node has. [`suited`] replaces it.
const OWN_LIST: Ballot = Ballot::ZERO;
/// Placeholder for the node's incarnation id.
const OWN_INCARNATION: Incarnation = Incarnation(0);

fn join() -> impl Strategy<Value = Operation> {
    let list = prop_oneof![6 => Just(OWN_LIST), 1 => at()];
    let incarnation = prop_oneof![6 => Just(OWN_INCARNATION), 1 => (7u64..10).prop_map(Incarnation)];
    let recovery = prop::option::of(list.clone());
    let source = (at(), prop_oneof![Just(Ballot::ZERO), at()], value_length(), stamps(), any::<bool>());
    let row = (key(), source, standing()).prop_map(|(key, source, (set, order, due))| {
        let (promise, ballot, length, stamps, listed) = source;
        let place = place(&key, set, order, due, &stamps);
        let since = |i: usize| (START - 20 + 30 * i as u64) * 1_000_000;
        let value = vec![length as u8; length].into();
        let stamps = stamps.into_iter().enumerate().map(|(i, stamp)| (stamp, since(i))).collect();
        (key.clone(), SourceRecord { promise, ballot, value, stamps, listed, place }.raw_of(key))
    });
    let torn = key().prop_map(|key| (key, Bytes::from_static(b"torn")));
    let row = prop_oneof![20 => row, 1 => torn];
    let floor = prop_oneof![Just(Ballot::ZERO), at()];
    prop_oneof![
        2 => (list, 7u64..12, recovery)
            .prop_map(|(list, id, recovery)| Operation::BeginJoin { list, incarnation: Incarnation(id), recovery }),
        4 => (incarnation.clone(), floor, prop::collection::vec(row, 0..4))
            .prop_map(|(incarnation, floor, rows)| Operation::Merge { incarnation, floor, rows }),
        2 => incarnation.prop_map(|incarnation| Operation::EndJoin { incarnation }),
    ]
}

fn whole_join() -> impl Strategy<Value = Vec<Operation>> {
    let steps = (7u64..12, any::<bool>(), prop::collection::vec(join(), 1..6));
    steps.prop_map(|(id, recovery, mut steps)| {
        let recovery = recovery.then_some(OWN_LIST);
        steps.insert(0, Operation::BeginJoin { list: OWN_LIST, incarnation: Incarnation(id), recovery });
        steps.retain(|step| !matches!(step, Operation::EndJoin { .. }));
        steps.push(Operation::EndJoin { incarnation: OWN_INCARNATION });
        steps
    })
}

fn upkeep() -> impl Strategy<Value = Operation> {
    // The two kinds of node return records in different orders, so a page contains either all
    // records or given keys.
    let page = (keys(), 0usize..1_000, prop::option::weighted(0.2, Just(OWN_LIST)), any::<bool>());
    let page = page.prop_map(|(keys, bytes, recovery, with_values)| {
        let bytes = if keys.is_empty() { usize::MAX >> 12 } else { bytes };
        let cursor = PageRequest::START;
        Operation::Page(PageRequest { cursor, count: 10_000, bytes, recovery, with_values, keys })
    });
    let forgotten = (key(), prop_oneof![1 => Just(Ballot::ZERO), 3 => at()], at());
    let forgotten =
        forgotten.prop_map(|(key, ballot, promise)| ForgetRequest { key, ballot, promise: promise.token });
    let news = (any::<bool>(), prop::option::of((1u64..3).prop_map(Incarnation)), 0u64..300, 0u64..3);
    let news = news.prop_map(|(reached, incarnation, saved_writes, unsaved)| NodeReport {
        reached,
        incarnation,
        writes: saved_writes + unsaved,
        saved_writes,
    });
    let node = (0u8..NODES as u8).prop_map(NodeIndex);
    let missed = prop::collection::vec((node.clone(), keys()), 0..3);
    let ages = (stamps(), 0u64..40).prop_map(|(stamps, age)| {
        stamps.into_iter().map(|stamp| (stamp, Duration::from_secs(age))).collect()
    });
    prop_oneof![
        2 => page,
        1 => keys().prop_map(|keys| Operation::Lacking { keys }),
        2 => prop::collection::vec((key(), ages), 0..4).prop_map(|rows| Operation::Backdate { rows }),
        1 => keys().prop_map(|keys| Operation::Ballots { keys }),
        2 => prop::collection::vec(forgotten, 0..6).prop_map(|records| Operation::Forget { records }),
        2 => (prop::collection::vec(news, 0..=NODES), missed)
            .prop_map(|(nodes, missed)| Operation::Report(DaemonReport { nodes, missed, daemon: "d".into(), ..Default::default() })),
        1 => (node, keys(), 0usize..3)
            .prop_map(|(node, done, limit)| Operation::Missed { node, done, limit, from: 1 }),
    ]
}

/// Fills in the list and incarnation id of the node.
fn suited(operations: Vec<Operation>, own: Ballot, mut incarnation: Incarnation) -> Vec<Operation> {
    let list_of = |list: Ballot| if list == OWN_LIST { own } else { list };
    let operations = operations.into_iter().map(|operation| match operation {
        Operation::BeginJoin { list, incarnation: begun, recovery } => {
            incarnation = begun;
            Operation::BeginJoin { list: list_of(list), incarnation, recovery: recovery.map(list_of) }
        }
        Operation::Merge { incarnation: OWN_INCARNATION, floor, rows } => {
            Operation::Merge { incarnation, floor, rows }
        }
        Operation::EndJoin { incarnation: OWN_INCARNATION } => Operation::EndJoin { incarnation },
        Operation::Page(page) => {
            Operation::Page(PageRequest { recovery: page.recovery.map(list_of), ..page })
        }
        other => other,
    });
    operations.collect()
}

/// A batch, and what happens before it.
#[derive(Clone, Debug)]
struct Step {
    /// Restart the servers with their data.
    restart: bool,
    /// The batch uses the list that the node has.
    by_the_list: bool,
    /// Seconds that pass.
    later: u64,
    operations: Vec<Operation>,
}

fn script() -> impl Strategy<Value = Vec<Step>> {
    let operations = prop::collection::vec(operations(), 1..8).prop_map(|groups| groups.concat());
    let step = (prop::bool::weighted(0.02), prop::bool::weighted(0.9), 0u64..15, operations);
    let step = step.prop_map(|(restart, by_the_list, later, operations)| Step {
        restart,
        by_the_list,
        later,
        operations,
    });
    prop::collection::vec(step, 1..12)
}

#[test]
fn random_batches_give_equal_results_on_both_nodes() {
    let tokio = tokio::runtime::Runtime::new().expect("a runtime");
    let redis = RedisSubject::new();
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        cases: 150,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let claimed = AtomicUsize::new(0);
    let result = runner.run(&(script(), any::<bool>()), |(script, floor)| {
        claimed.fetch_add(tokio.block_on(compare(&redis, script, floor)), Ordering::Relaxed);
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    let claimed = claimed.into_inner();
    assert!(claimed > 40, "hardly anything was claimed: {claimed}");
}

/// Runs the batches on both nodes and compares them. Returns the number of claimed items.
async fn compare(redis: &RedisSubject, script: Vec<Step>, floor: bool) -> usize {
    let embedded = EmbeddedSubject::default();
    redis.wipe();
    let mut now = START;
    redis.set_time(now);
    let subjects: [&dyn Subject; 2] = [&embedded, redis];
    let mut connections = Vec::new();
    for subject in subjects {
        connections.push(subject.connect(ProposerId(1)).await);
        if floor {
            let floor = Bytes::copy_from_slice(&ballot(2, 2).to_bytes());
            subject.put(b"{majorityd}:floor", StoredValue::Bytes(floor));
        }
        subject.put(b"{majorityd}:r:l:wrong type", StoredValue::Sorted(["x"].into_iter().collect()));
        // Wrong index entries.
        let stale = [member(2, "1"), member(9, "2"), member(1, "none"), b"short".to_vec()];
        subject.put(b"{majorityd}:i:q:queue", StoredValue::Sorted(stale.into_iter().collect()));
    }
    for connection in &connections {
        connection.send(Ballot::ZERO, &found()).await.expect("the founding");
    }
    let mut list = founding();
    let mut incarnation = Some(INCARNATION);
    let mut claimed = 0;
    for Step { restart, by_the_list, later, operations } in script {
        now += later;
        subjects.iter().for_each(|subject| subject.set_time(now));
        if restart {
            connections.clear();
            for subject in subjects {
                connections.push(restarted(subject).await);
            }
        }
        let operations = suited(operations, list, incarnation.unwrap_or(INCARNATION));
        let by = if by_the_list { list } else { Ballot::ZERO };
        let one = connections[0].send(by, &operations).await.expect("an answer");
        let other = connections[1].send(by, &operations).await.expect("an answer");
        assert!(same_answers(&one, &other), "{operations:#?}\nembedded {one:#?}\nRedis {other:#?}");
        let dumps = subjects.map(|subject| without_run(&subject.dump()));
        assert_eq!(dumps[0], dumps[1], "after {operations:#?}");
        if let BatchReply::Done { list: held, incarnation: has, answers, .. } = one {
            (list, incarnation) = (held, has);
            claimed += answers.into_iter().flatten().map(|answer| items_of(&answer)).sum::<usize>();
        }
    }
    claimed
}

async fn answers(connection: &NodeConnection, operations: &[Operation]) -> Vec<Option<Answer>> {
    match connection.send(founding(), operations).await {
        Ok(BatchReply::Done { answers, .. }) => answers,
        other => panic!("{other:?}"),
    }
}

/// Whether an operation does the same in a batch with others as on its own. Operations that change
/// the list or the node record affect whether later batches are accepted, and a report contains the
/// number of batches.
fn stands_alone(operation: &Operation) -> bool {
    let key = match operation {
        Operation::Read { key } | Operation::Prepare { key, .. } => Some(key),
        Operation::Accept(accept) => Some(&accept.key),
        _ => None,
    };
    let others = matches!(
        operation,
        Operation::BeginJoin { .. }
            | Operation::Merge { .. }
            | Operation::EndJoin { .. }
            | Operation::Found { .. }
            | Operation::Report(_)
    );
    !others && key.is_none_or(|key| *key != RegisterKey::members())
}

/// A batch reads and writes each record and index once. That must not be visible.
#[test]
fn batch_equals_its_operations_one_by_one() {
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        cases: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let together = AtomicUsize::new(0);
    let met = AtomicUsize::new(0);
    let result = runner.run(&script(), |script| {
        let subjects = [EmbeddedSubject::default(), EmbeddedSubject::default()];
        let tokio = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        tokio.block_on(async {
            let mut connections = Vec::new();
            for subject in &subjects {
                let connection = subject.connect(ProposerId(1)).await;
                connection.send(Ballot::ZERO, &found()).await.expect("the founding");
                connections.push(connection);
            }
            let mut now = START;
            for Step { later, mut operations, .. } in script {
                now += later;
                subjects.iter().for_each(|subject| subject.set_time(now));
                operations.retain(stands_alone);
                let mut operations = suited(operations, founding(), INCARNATION);
                // A batch comes from one daemon, so the node takes one author for all its announcements.
                for operation in &mut operations {
                    if let Operation::Accept(accept) = operation {
                        let is_own = accept.ballot.proposer == ProposerId(1);
                        Arc::make_mut(accept).announce &= is_own;
                    }
                }
                let batch = answers(&connections[0], &operations).await;
                let mut one_by_one = Vec::new();
                for operation in &operations {
                    one_by_one.extend(answers(&connections[1], std::slice::from_ref(operation)).await);
                }
                assert_eq!(batch, one_by_one, "{operations:#?}");
                let dumps = subjects.each_ref().map(|subject| {
                    let mut dump = subject.dump();
                    dump.remove(b"{majorityd}:writes");
                    without_run(&dump)
                });
                assert_eq!(dumps[0], dumps[1], "after {operations:#?}");
                together.fetch_add(usize::from(operations.len() > 1), Ordering::Relaxed);
                let accepts = operations.iter().filter_map(|operation| match operation {
                    Operation::Accept(accept) => Some(accept.key.clone()),
                    _ => None,
                });
                let mut keys: Vec<_> = accepts.collect();
                let all = keys.len();
                keys.sort();
                keys.dedup();
                met.fetch_add(usize::from(keys.len() < all), Ordering::Relaxed);
            }
        });
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    let together = together.into_inner();
    let met = met.into_inner();
    assert!(together > 100 && met > 20, "hardly any met: {together}, {met}");
}

/// An accept for an item. Most have the ballot that the node has promised, as on the warm path.
#[derive(Clone, Debug)]
struct ItemAccept {
    number: usize,
    standing: (char, usize, u64),
    stamps: u8,
    announce: bool,
    /// Or this token.
    unpromised: Option<u64>,
}

fn item_accepts() -> impl Strategy<Value = Vec<ItemAccept>> {
    let unpromised = prop::option::weighted(0.2, 0u64..400);
    let accept = (0usize..5, standing(), 0u8..3, any::<bool>(), unpromised).prop_map(
        |(number, standing, stamps, announce, unpromised)| ItemAccept {
            number,
            standing,
            stamps,
            announce,
            unpromised,
        },
    );
    prop::collection::vec(accept, 1..5)
}

/// Makes the script look for earlier stamps in each record. Only its general path does that.
fn on_general_path(mut batch: Batch) -> Batch {
    let codes =
        batch.args[1].iter().map(|code| if (16..32).contains(code) { code - code % 4 + 2 } else { *code });
    batch.args[1] = codes.collect();
    batch
}

#[test]
fn quick_path_equals_the_general_one() {
    let config = ProptestConfig { cases: 120, failure_persistence: None, ..ProptestConfig::default() };
    let seeded = proptest::test_runner::TestRng::deterministic_rng(config.rng_algorithm);
    let mut runner = proptest::test_runner::TestRunner::new_with_rng(config, seeded);
    let accepted = AtomicUsize::new(0);
    let batches = prop::collection::vec((item_accepts(), 0u64..20), 1..12);
    let result = runner.run(&batches, |batches| {
        let subjects = [EmbeddedSubject::default(), EmbeddedSubject::default()];
        let tokio = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        tokio.block_on(async {
            let mut connections = Vec::new();
            for subject in &subjects {
                let connection = subject.connect(ProposerId(1)).await;
                connection.send(Ballot::ZERO, &found()).await.expect("the founding");
                connections.push(connection);
            }
            let mut now = START;
            let mut promised = [1; 5];
            for (accepts, later) in batches {
                now += later;
                subjects.iter().for_each(|subject| subject.set_time(now));
                let operations = accepts.into_iter().map(|item_accept| {
                    let ItemAccept { number, standing: (set, order, due), stamps, announce, unpromised } =
                        item_accept;
                    let token = unpromised.unwrap_or(promised[number]);
                    let at = ballot(token, 1);
                    let next = ballot(token + 7, 1).token;
                    promised[number] = promised[number].max(token + 7);
                    let stamps: Vec<_> = (0..stamps).map(|ordinal| Stamp { ballot: at, ordinal }).collect();
                    let place = place(&item(number), set, order, due, &stamps);
                    let accept = Accept { place, stamps, announce, next, ..accept(item(number), at, "x") };
                    Operation::Accept(Arc::new(accept)).encode()
                });
                let operations: Vec<_> = operations.collect();
                let batch = wire::encode(founding(), operations.iter());
                let quick = connections[0].node.call(batch.clone()).await.expect("an answer");
                let general = connections[1].node.call(on_general_path(batch)).await.expect("an answer");
                let [quick, general] = [quick, general].map(|reply| wire::decode(&reply).expect("a reply"));
                assert_eq!(quick, general, "{operations:#?}");
                let dumps = subjects.each_ref().map(|subject| without_run(&subject.dump()));
                assert_eq!(dumps[0], dumps[1], "after {operations:#?}");
                let BatchReply::Done { answers, .. } = quick else { panic!("the batch was not run") };
                let count = answers.iter().filter(|answer| **answer == Some(Answer::Accepted)).count();
                accepted.fetch_add(count, Ordering::Relaxed);
            }
        });
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    let accepted = accepted.into_inner();
    assert!(accepted > 500, "hardly any accept: {accepted}");
}

fn items_of(answer: &Answer) -> usize {
    match answer {
        Answer::Claimed(claimed) => claimed.items.len(),
        _ => 0,
    }
}

/// Lua values as source text, including some that the scripts never encode.
fn lua_value() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        Just("nil".to_owned()),
        any::<bool>().prop_map(|truth| truth.to_string()),
        (-70_000i64..70_000).prop_map(|number| number.to_string()),
        // Integers that Lua can represent exactly.
        (-(1i64 << 53)..(1i64 << 53)).prop_map(|number| number.to_string()),
        (0u32..63).prop_map(|bits| format!("2^{bits}")),
        (0u32..63).prop_map(|bits| format!("-2^{bits}-1")),
        (-1_000i32..1_000).prop_map(|eighths| format!("{eighths}/8")),
        (-1_000i32..1_000).prop_map(|thirds| format!("{thirds}/3")),
        Just("1/0".to_owned()),
        Just("1e300".to_owned()),
        prop_oneof![0usize..40, 250usize..260, 65_530usize..65_540]
            .prop_map(|n| format!("string.rep('x', {n})")),
        "[a-z]{0,6}".prop_map(|text| format!("'{text}'")),
    ];
    leaf.prop_recursive(4, 40, 20, |value| {
        prop_oneof![
            prop::collection::vec(value.clone(), 0..20).prop_map(|items| format!("{{{}}}", items.join(","))),
            prop::collection::btree_map("[a-z]{1,3}", value, 0..4).prop_map(|fields| {
                let fields: Vec<_> =
                    fields.iter().map(|(name, value)| format!("['{name}']={value}")).collect();
                format!("{{{}}}", fields.join(","))
            }),
        ]
    })
}

#[test]
fn messagepack_is_equal_on_both_nodes() {
    let redis = RedisServer::start();
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let nested = (1..20).map(|depth| format!("{}1{}", "{".repeat(depth), "}".repeat(depth)));
    let scripts = |value: &str| {
        [
            format!("return cmsgpack.pack({value})"),
            format!("return cmsgpack.pack(cmsgpack.unpack(cmsgpack.pack({value})))"),
        ]
    };
    let info = redis.command(&["INFO", "server"]);
    let is_valkey =
        matches!(info, Reply::Bytes(info) if String::from_utf8_lossy(&info).contains("valkey_version"));
    let compare = |value: &str| {
        for script in scripts(value) {
            let Reply::Bytes(mut theirs) = redis.command(&["EVAL", &script, "0"]) else { panic!("{script}") };
            let mut ours = majorityd::node::embedded::eval(&script, &[], &[]).expect(&script).to_vec();
            // Valkey's Lua has the named fields of a table in another order.
            if is_valkey && value.matches("['").count() > 1 {
                ours.sort_unstable();
                theirs.sort_unstable();
            }
            assert_eq!(ours, theirs, "{script}");
        }
    };
    nested.for_each(|value| compare(&value));
    let result = runner.run(&lua_value(), |value| {
        compare(&value);
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));

    // MessagePack from other encoders, and invalid data.
    let inputs: [&[u8]; 14] = [
        b"\xc4\x02ab",
        b"\xc5\x00\x02ab",
        b"\xc6\x00\x00\x00\x02ab",
        b"\xd9\x02ab",
        b"\xdc\x00\x01\x05",
        b"\xdd\x00\x00\x00\x01\x05",
        b"\xde\x00\x01\xa1a\x05",
        b"\xdf\x00\x00\x00\x01\xa1a\x05",
        b"\xcf\x00\x1f\xff\xff\xff\xff\xff\xff",
        b"\xd3\xff\xff\xff\xff\xff\xff\xff\xff",
        b"\xca\x3f\x00\x00\x00",
        b"\xc1",
        b"\x92\x01",
        b"\xd9",
    ];
    for input in inputs {
        let script = "local ok, value = pcall(cmsgpack.unpack, ARGV[1]) \
            return ok and cmsgpack.pack(value) or tostring(value)";
        let theirs = redis.command_bytes(&[b"EVAL", script.as_bytes(), b"0", input]);
        let ours =
            majorityd::node::embedded::eval(script, &[], &[Bytes::copy_from_slice(input)]).expect("a string");
        assert_eq!(Reply::Bytes(ours.to_vec()), theirs, "{input:x?}");
    }

    // Decodes some values from an offset, and returns where the rest starts.
    for (limit, offset) in [(1, 0), (2, 0), (3, 0), (9, 0), (1, 1), (2, 1), (9, 2), (1, 5), (1, 9)] {
        let script = format!(
            "local ok, value = pcall(function() \
                return cmsgpack.pack({{ cmsgpack.unpack_limit(ARGV[1], {limit}, {offset}) }}) end) \
            return ok and value or 'refused'"
        );
        let input = b"\x01\x02\xa1x\x03";
        let theirs = redis.command_bytes(&[b"EVAL", script.as_bytes(), b"0", input]);
        let ours = majorityd::node::embedded::eval(&script, &[], &[Bytes::copy_from_slice(input)])
            .expect("a string");
        assert_eq!(Reply::Bytes(ours.to_vec()), theirs, "{limit} from {offset}");
    }
}
