//! Transcripts: short scenes on the real code, with the messages that they cause.
//!
//! Each test compares its text with a file in this folder, and with the copy that a page of the manual has. After an
//! intended change, `TRANSCRIPTS=rewrite tests/run transcripts` rewrites both.

mod transcript;
mod words;

use majorityd_engine::kv::{Write, WriteResult};
use majorityd_engine::lock::{Acquisition, Lease};
use majorityd_engine::node::embedded::After;
use majorityd_engine::types::ids::Key;

use self::transcript::Transcript;
use super::directed::cluster::{ACCEPT, ALWAYS, Acquiring, Call, Daemon, EXACT, Link, PREPARE, TestCluster};
use super::directed::groups::put;
use super::directed::nodes::TestNodes;

const PROTOCOL: &str = "docs/internals/protocol.md";

/// Daemons A and B, without background work.
fn two_daemons() -> (TestCluster, Daemon, Daemon) {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.contact_in_turn([&a, &b]);
    (cluster, a, b)
}

/// Daemon A, which keeps the member list and sends reports. Alice holds the lock.
fn one_daemon_and_a_lease() -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let a = cluster.maintainer(1, true);
    a.persists(ALWAYS);
    cluster.start_reports(&a);
    cluster.advance(8_000);
    acquire(&cluster, &a, "Alice").lease().expect("it was free");
    (cluster, a)
}

fn acquire(cluster: &TestCluster, daemon: &Daemon, owner: &str) -> Acquiring {
    cluster.acquire_one(daemon, "invoices", owner, 30, 0)
}

/// Writes the answer to an acquire.
fn answer(text: &mut Transcript<'_>, owner: &str, call: &Acquiring) -> Option<Lease> {
    let lease = call.lease();
    text.says(&match call.ended().expect("it has ended") {
        Ok(Acquisition::Acquired(_)) => format!("{owner} holds the lock."),
        Ok(Acquisition::Contended(contention)) => {
            let holder = contention.holder.expect("it has one");
            format!(
                "{owner} is refused: {} holds the lock for another {:.0} s.",
                holder.owner,
                holder.remaining.as_secs_f64()
            )
        }
        Err(error) => format!("{owner} gets an error: {error}"),
    });
    lease
}

fn increment(cluster: &TestCluster, daemon: &Daemon) -> Call<i64> {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    cluster.call(async move {
        let key = Key::parse("visits").expect("a good name");
        let add = Write::Increment { delta: 1, initial: 5, ttl: None };
        match keys.write(&key, add.into(), deadline).await.map(|written| written.result) {
            Ok(WriteResult::Counted { number, .. }) => number,
            other => panic!("{other:?}"),
        }
    })
}

fn set_links(daemon: &Daemon, kind: u8, way: Link) {
    (0..3).for_each(|node| daemon.link_for(node, kind, way));
}

#[test]
fn acquire_of_a_free_lock() {
    let (cluster, a, b) = two_daemons();
    let mut text = Transcript::of(&cluster);
    text.says("Alice asks daemon A for the lock. A can't reach node 3.");
    a.link(2, Link::Cut);
    answer(&mut text, "Alice", &acquire(&cluster, &a, "Alice"));
    text.says("Bob asks daemon B, which can't reach node 1.");
    b.link(0, Link::Cut);
    let bob = acquire(&cluster, &b, "Bob");
    cluster.advance(100);
    answer(&mut text, "Bob", &bob);
    text.compare("acquire", PROTOCOL);
}

#[test]
fn warm_path() {
    let (cluster, a, b) = two_daemons();
    let mut text = Transcript::of(&cluster);
    for (name, daemon, words) in [("A", &a, "a key"), ("A", &a, "it again"), ("B", &b, "it"), ("A", &a, "it")]
    {
        text.says(&format!("Daemon {name} increments {words}."));
        let call = increment(&cluster, daemon);
        cluster.advance(100);
        call.ended().expect("it has ended");
    }
    text.compare("warm-path", PROTOCOL);
}

#[test]
fn conflict() {
    let (cluster, a, b) = two_daemons();
    let mut text = Transcript::of(&cluster);
    text.says("Alice asks daemon A for the lock. The promises reach A late.");
    set_links(&a, PREPARE, Link::HoldReply);
    let alice = acquire(&cluster, &a, "Alice");
    cluster.advance(1);
    text.says("Bob asks daemon B.");
    answer(&mut text, "Bob", &acquire(&cluster, &b, "Bob"));
    text.says("A gets its promises, which say that the lock is free.");
    set_links(&a, PREPARE, Link::Open);
    a.resume();
    cluster.advance(100);
    answer(&mut text, "Alice", &alice);
    text.compare("conflict", PROTOCOL);
}

#[test]
fn retry_after_an_unknown_outcome() {
    let (cluster, a, b) = two_daemons();
    let mut text = Transcript::of(&cluster);
    text.says("Daemon A increments a key that starts at 5.");
    set_links(&a, ACCEPT, Link::HoldReply);
    let first = increment(&cluster, &a);
    cluster.advance(1);
    text.says("Daemon B increments it, too.");
    let second = increment(&cluster, &b).ended().expect("it has ended");
    text.says(&format!("B answers {second}. A's connections break, so it does not know its outcome."));
    set_links(&a, ACCEPT, Link::Open);
    a.lose_held();
    cluster.advance(500);
    text.says(&format!("A answers {}.", first.ended().expect("it has ended")));
    text.compare("retry", PROTOCOL);
}

#[test]
fn expiry_beside_a_clock_step() {
    let (cluster, a) = one_daemon_and_a_lease();
    cluster.advance(9_000);
    let mut text = Transcript::of(&cluster);
    text.says("Alice's lease of 30 s is 9 s old. All clocks step forward by 22 s. Bob asks.");
    (0..3).for_each(|node| cluster.nodes.jump(node, 22));
    let tries = |text: &mut Transcript<'_>| {
        let bob = acquire(&cluster, &a, "Bob");
        cluster.advance(100);
        answer(text, "Bob", &bob);
    };
    tries(&mut text);
    cluster.advance(22_000);
    text.says("22 s later, Bob asks again.");
    tries(&mut text);
    text.compare("clock-step", PROTOCOL);
}

#[test]
fn join() {
    let (cluster, a) = one_daemon_and_a_lease();
    let mut text = Transcript::of(&cluster);
    text.says("Alice holds a lock. Node 3 restarts empty.");
    cluster.restart(2, After::Wiped, &[&a]);
    cluster.advance(3_000);
    text.says(&format!("{} nodes count.", a.cluster.reachable()));
    text.compare("join", PROTOCOL);
}

#[test]
fn recovery() {
    let (cluster, a) = one_daemon_and_a_lease();
    let mut text = Transcript::of(&cluster);
    text.says("Alice holds a lock. The power fails, and all nodes restart with their files.");
    (0..3).for_each(|node| cluster.restart(node, After::Kept, &[&a]));
    cluster.advance(8_000);
    text.says("Bob asks for the lock.");
    let bob = acquire(&cluster, &a, "Bob");
    cluster.advance(100);
    answer(&mut text, "Bob", &bob);
    text.compare("recovery", PROTOCOL);
}

#[test]
fn put_into_a_group() {
    let (cluster, a, _) = two_daemons();
    put(&cluster, &a, "b1");
    let mut text = Transcript::of(&cluster);
    for id in ["a1", "a2"] {
        text.says(&format!("Daemon A puts the item {id} into the group a."));
        put(&cluster, &a, id);
    }
    text.compare("group-put", "docs/internals/design/groups.md");
}
