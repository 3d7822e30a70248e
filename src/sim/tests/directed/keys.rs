//! Keys (`docs/internals/design/keys.md`), and what registers do for them.

use std::time::Duration;

use futures::StreamExt;
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::consensus::register::proposer::{ChangeOutcome, WarmPromise};
use majorityd_engine::kv::change::{KeyAnswer, KeyChange, KeyKind, WriteRefusal};
use majorityd_engine::kv::value::KeyValue;
use majorityd_engine::kv::{
    Fence, KvError, Mutation, Precondition, WatchEvent, WatchRequest, WatchScope, Write, WriteResult, Written,
};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{Key, LockName, RequestId};
use majorityd_engine::types::limits;
use majorityd_engine::types::token::Token;

use super::cluster::{ACCEPT, Call, Daemon, EXACT, Link, TestCluster};
use super::nodes::{ManualDaemon, Round, ScenarioResult, TestNodes, fails_only_without, guarantee};

const KEY: &str = "k:lock";

pub fn set(data: &'static str) -> Write {
    Write::Set { data: data.into(), ttl: None, precondition: Precondition::None }
}

/// A set that expires after ten seconds.
fn set_for_10_s(data: &'static str) -> Write {
    let ttl = Some(Duration::from_secs(10));
    Write::Set { data: data.into(), ttl, precondition: Precondition::None }
}

pub fn add(delta: i64) -> Write {
    Write::Increment { delta, initial: 0, ttl: None }
}

pub const DELETE: Write = Write::Delete { version: None };

pub fn requested(write: Write) -> Mutation {
    Mutation { request: Some(RequestId(1, 1)), ..write.into() }
}

/// A write under this fencing token.
pub fn fenced(write: Write, token: u64) -> Mutation {
    let lock = LockName::parse("guard").expect("a good name");
    let token = Token::new(token).expect("a small number");
    Mutation { fence: Some(Fence { lock, token }), ..write.into() }
}

/// A round of these writes.
fn writes<'a, M: Into<Mutation> + Clone>(
    cluster: &'a TestNodes,
    daemon: &'a ManualDaemon,
    all: &[M],
) -> Round<'a, KeyKind> {
    let changes = all.iter().map(|write| KeyChange::Write(write.clone().into())).collect();
    cluster.start(daemon, changes, None)
}

/// One write; all nodes answer.
fn write<'a>(
    cluster: &'a TestNodes,
    daemon: &'a ManualDaemon,
    mutation: impl Into<Mutation> + Clone,
) -> Round<'a, KeyKind> {
    writes(cluster, daemon, &[mutation]).run(&cluster.all())
}

fn warm_write<'a>(
    cluster: &'a TestNodes,
    daemon: &'a ManualDaemon,
    write: Write,
    warm: Option<Box<WarmPromise<KeyValue>>>,
) -> Round<'a, KeyKind> {
    cluster.start(daemon, vec![KeyChange::Write(write.into())], warm).run(&cluster.all())
}

fn getting<'a>(cluster: &'a TestNodes, daemon: &'a ManualDaemon) -> Round<'a, KeyKind> {
    cluster.start(daemon, vec![KeyChange::Get], None)
}

/// Reads the key from these nodes; empty if there is no value.
fn get(cluster: &TestNodes, daemon: &ManualDaemon, nodes: &[u8]) -> String {
    data(&getting(cluster, daemon).run(nodes))
}

fn data(round: &Round<'_, KeyKind>) -> String {
    match round.answer() {
        Some(KeyAnswer::Read(seen)) => seen.entry.as_ref().map_or_else(String::new, |entry| {
            String::from_utf8(entry.data.to_vec()).expect("only text is written here")
        }),
        other => panic!("unexpected answer to a read: {other:?}"),
    }
}

fn written(outcome: &ChangeOutcome<KeyAnswer>) -> Option<&Written> {
    match outcome {
        ChangeOutcome::Done { answer: KeyAnswer::Written(written), .. } => Some(written),
        _ => None,
    }
}

/// Versions in the answers to the writes.
fn versions(round: &Round<'_, KeyKind>) -> Vec<u64> {
    let version = |written: &Written| match written.result {
        WriteResult::Set { version, .. } | WriteResult::Counted { version, .. } => Some(version.get()),
        WriteResult::Deleted { version } | WriteResult::Touched { version, .. } => version.map(Token::get),
    };
    round.outcomes().iter().filter_map(written).filter_map(version).collect()
}

/// The number in the answer to an increment.
fn number(round: &Round<'_, KeyKind>) -> Option<i64> {
    match round.outcomes().first().and_then(written)?.result {
        WriteResult::Counted { number, .. } => Some(number),
        _ => None,
    }
}

fn is_fenced(round: &Round<'_, KeyKind>) -> bool {
    matches!(round.answer(), Some(KeyAnswer::Refused(WriteRefusal::Fenced(_))))
}

// ---- versions

#[test]
fn writes_have_unique_versions_across_rounds() {
    fails_only_without(Mutant::TokensNotSkipped, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 102));
        let three = writes(&cluster, &a, &[set("1"), set("2"), set("3")]).run(&cluster.all());
        let four = write(&cluster, &b, set("4"));
        let all = [versions(&three), versions(&four)].concat();
        assert_eq!(all.len(), 4, "{:?} {:?}", three.outcomes(), four.outcomes());
        guarantee(all.is_sorted_by(|one, next| one < next), "two writes have the same version")
    });
}

#[test]
fn versions_grow_after_garbage_collection() {
    fails_only_without(Mutant::VersionsCounted, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let one = write(&cluster, &a, set("1"));
        let gone = write(&cluster, &a, DELETE);
        cluster.forget_everywhere(KEY);
        let two = write(&cluster, &b, set("2"));
        let all = [versions(&one), versions(&gone), versions(&two)].concat();
        assert_eq!(all.len(), 3, "{:?} {:?}", one.outcomes(), two.outcomes());
        guarantee(
            all.is_sorted_by(|one, next| one < next),
            "a version was used again after the record was removed",
        )
    });
}

// ---- reads

#[test]
fn reader_asks_a_quorum() {
    fails_only_without(Mutant::ReadsFromOne, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        write(&cluster, &a, set("1"));
        // Node 2 misses this write.
        writes(&cluster, &a, &[set("2")]).run(&[0, 1]);
        guarantee(
            get(&cluster, &b, &[2, 0]) == "2",
            "a write was acknowledged, but a later read does not return it",
        )
    });
}

/// A write reaches only node 0, and its outcome is unknown.
fn half_written(cluster: &TestNodes, daemon: &ManualDaemon) {
    write(cluster, daemon, set("1"));
    let mut two = writes(cluster, daemon, &[set("2")]);
    two.to(&[0, 1]);
    two.to(&[0]);
    two.give_up();
    assert_eq!(two.outcomes(), [ChangeOutcome::Unknown]);
}

#[test]
fn partial_write_stays_visible_once_read() {
    fails_only_without(Mutant::AnswersUnfinished, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        half_written(&cluster, &a);
        let earlier = get(&cluster, &b, &[0, 1]);
        let later = get(&cluster, &b, &[1, 2]);
        guarantee(earlier == later, "a read returned a write, but a later read did not")
    });
}

#[test]
fn partial_write_is_hidden_by_a_later_write() {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    half_written(&cluster, &a);
    // Readers that don't ask node 0 return the old value each time. The write may still take
    // effect.
    assert_eq!([get(&cluster, &b, &[1, 2]), get(&cluster, &b, &[1, 2])], ["1", "1"]);
    writes(&cluster, &b, &[set("3")]).run(&[1, 2]);
    for nodes in [[0, 1], [0, 2], [1, 2]] {
        assert_eq!(get(&cluster, &b, &nodes), "3", "by {nodes:?}");
    }
}

// ---- expiry

#[test]
fn expired_value_is_removed_before_absent_is_reported() {
    fails_only_without(Mutant::AbsentUnagreed, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        write(&cluster, &a, set_for_10_s("1"));
        cluster.advance_secs(11);
        let earlier = get(&cluster, &b, &[0, 1]);
        // By the clock of node 2 the value has not expired.
        cluster.jump(2, -5);
        let later = get(&cluster, &c, &[1, 2]);
        assert_eq!(earlier, "");
        guarantee(
            later.is_empty(),
            "a read reported that the value has expired, but a later read returned it",
        )
    });
}

/// Two readers find that a value has expired. The removal by the slower one arrives after the next
/// write.
#[test]
fn late_removal_keeps_the_next_value() {
    fails_only_without(Mutant::AcceptIgnoresPromise, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        write(&cluster, &a, set_for_10_s("1"));
        cluster.advance_secs(11);
        let mut slow = getting(&cluster, &b);
        slow.to(&[0, 1]);
        slow.to(&[0, 1]);
        assert_eq!(get(&cluster, &c, &[0, 1, 2]), "");
        write(&cluster, &c, set("2"));
        slow.to(&[0, 1]);
        guarantee(get(&cluster, &a, &[0, 1]) == "2", "an acknowledged write was removed as if it had expired")
    });
}

#[test]
fn frequently_written_value_still_expires() {
    fails_only_without(Mutant::WarmNeverExpires, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let mut five = write(&cluster, &a, set_for_10_s("5"));
        cluster.advance_secs(6);
        let mut six = warm_write(&cluster, &a, add(1), five.warm());
        assert_eq!(number(&six), Some(6));
        cluster.advance_secs(6);
        let one = warm_write(&cluster, &a, add(1), six.warm());
        guarantee(number(&one) == Some(1), "an increment used a value that expired two seconds ago")
    });
}

// ---- requests

#[test]
fn repeated_request_is_done_once() {
    fails_only_without(Mutant::RequestIdIgnored, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut first = writes(&cluster, &a, &[requested(add(1))]);
        first.to(&[0, 1]);
        // The write is accepted, but the daemon gets no reply.
        first.send_to(&[0, 1]);
        first.give_up();
        let again = write(&cluster, &b, requested(add(1)));
        assert_eq!(again.outcomes().len(), 1, "{:?}", again.outcomes());
        guarantee(number(&again) == Some(1), "a request was done twice")
    });
}

/// Sends a request a second time, at another daemon, while the first one has reached one node.
fn repeated_while_under_way(nodes: &[u8]) -> ScenarioResult {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    let mut first = writes(&cluster, &a, &[requested(add(1))]);
    first.to(&[0, 1]);
    let late = first.send_to(&[0]);
    let again = writes(&cluster, &b, &[requested(add(1))]).run(nodes);
    first.receive(late);
    a.set_next_token(300);
    let first = first.run(&[0, 1, 2]);
    let reported = [number(&first), number(&again)];
    let seen = get(&cluster, &b, &[0, 1, 2]);
    guarantee(reported == [Some(1), Some(1)] && seen == "1", "a request was done twice")
}

#[test]
fn concurrently_repeated_request_is_done_once() {
    // The second request once misses the first one's write and once finds it.
    fails_only_without(Mutant::RequestIdIgnored, || repeated_while_under_way(&[1, 2]));
    fails_only_without(Mutant::RequestIdIgnored, || repeated_while_under_way(&[0, 1]));
}

#[test]
fn request_without_effect_is_remembered() {
    fails_only_without(Mutant::NoOpUnremembered, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        write(&cluster, &a, requested(DELETE));
        write(&cluster, &b, set("1"));
        write(&cluster, &b, requested(DELETE));
        guarantee(get(&cluster, &a, &[0, 1]) == "1", "a repeated request removed a later write")
    });
}

#[test]
fn request_ids_expire() {
    fails_only_without(Mutant::RequestsNeverExpire, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        write(&cluster, &a, requested(set("1")));
        let removed = write(&cluster, &a, DELETE);
        let has_content = |round: &Round<'_, KeyKind>| round.value().expect("seen").has_content();
        assert!(has_content(&removed), "the request is remembered");
        cluster.advance_secs(limits::REQUESTS_KEPT.as_secs() + 1);
        let tidy = cluster.start::<KeyKind>(&a, vec![KeyChange::Tidy], None).run(&cluster.all());
        guarantee(!has_content(&tidy), "a key that was removed long ago still remembers requests")
    });
}

#[test]
fn retry_keeps_an_unknown_outcome() {
    fails_only_without(Mutant::RepeatForgetsDoubt, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let key = || Key::parse("k").expect("a good name");
        (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
        let keys = a.keys.clone();
        let deadline = a.cluster.runtime.clock.now() + Duration::from_secs(5);
        let call = cluster.call(async move { keys.write(&key(), requested(set("1")), deadline).await });
        // After three seconds the daemon tries again, and reaches no node.
        cluster.advance(1_000);
        (0..3).for_each(|node| a.link(node, Link::Cut));
        cluster.advance(9_000);
        let reported = call.ended().expect("its deadline has passed").expect_err("no node was reached");
        let keys = b.keys.clone();
        let deadline = b.deadline();
        let seen = cluster.call(async move { keys.get(&key(), deadline).await }).ended();
        let seen = seen.expect("all nodes are there").expect("all nodes are there");
        let in_doubt = matches!(reported, KvError::Register(RegisterError::OutcomeUnknown));
        guarantee(
            in_doubt || seen.is_none(),
            "a write was answered with \"nothing happened\", but took effect",
        )
    });
}

// ---- fencing tokens

#[test]
fn lower_fencing_token_is_refused() {
    fails_only_without(Mutant::FenceIgnored, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        write(&cluster, &a, fenced(set("new"), 6));
        let old = write(&cluster, &b, fenced(set("old"), 5));
        let seen = get(&cluster, &a, &[0, 1]);
        guarantee(
            is_fenced(&old) && seen == "new",
            "a former holder of the lock overwrote a write of the next holder",
        )
    });
}

#[test]
fn equal_fencing_token_may_write_again() {
    fails_only_without(Mutant::FenceRefusesEqual, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        write(&cluster, &a, fenced(set("1"), 6));
        let again = write(&cluster, &a, fenced(set("2"), 6));
        guarantee(versions(&again).len() == 1, "the holder of the lock may not write a second time")
    });
}

#[test]
fn fence_survives_removal_of_the_value() {
    fails_only_without(Mutant::FencesGoWithValue, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        write(&cluster, &a, fenced(set("new"), 6));
        write(&cluster, &a, DELETE);
        let old = write(&cluster, &b, fenced(set("old"), 5));
        guarantee(
            is_fenced(&old),
            "a former holder of the lock restored a value that the next holder removed",
        )
    });
}

// ---- watches

/// The first `events` events of a watch, when there are that many.
fn watching(cluster: &TestCluster, daemon: &Daemon, events: usize) -> Call<Vec<Result<WatchEvent, KvError>>> {
    let scope = WatchScope::Key(Key::parse("lock").expect("a good name"));
    let watch = daemon.keys.watch(WatchRequest { scope, after: None });
    cluster.call(watch.take(events).collect())
}

fn write_at(cluster: &TestCluster, daemon: &Daemon, write: Write) {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let key = Key::parse("lock").expect("a good name");
    let done = cluster.call(async move { keys.write(&key, write.into(), deadline).await });
    assert!(matches!(done.ended(), Some(Ok(_))), "all nodes answer");
}

/// The test cluster loses all announcements.
#[test]
fn watch_finds_unannounced_changes() {
    fails_only_without(Mutant::WatchNeverScans, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        // Events: no value, synced, and the new value.
        let reported = watching(&cluster, &a, 3);
        write_at(&cluster, &b, set("1"));
        cluster.advance(20_000);
        guarantee(reported.ended().is_some(), "a watch did not report a write")
    });
}

#[test]
fn watch_versions_never_go_back() {
    fails_only_without(Mutant::WatchForgetsVersions, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let reported = watching(&cluster, &a, 4);
        write_at(&cluster, &b, set("1"));
        cluster.advance(20_000);
        write_at(&cluster, &b, DELETE);
        cluster.nodes.forget_everywhere(KEY);
        cluster.advance(20_000);
        let reported = reported.ended().expect("nothing, all of it, a value, nothing");
        let version = |event: &Result<WatchEvent, KvError>| match event {
            Ok(WatchEvent::Value { entry, .. }) => Some(entry.version),
            Ok(WatchEvent::Removed { version, .. }) => Some(*version),
            Ok(WatchEvent::Synced) | Err(_) => None,
        };
        let versions: Vec<Token> = reported.iter().filter_map(version).collect();
        guarantee(versions.len() == 3 && versions.is_sorted(), "a version of a key went backwards")
    });
}
