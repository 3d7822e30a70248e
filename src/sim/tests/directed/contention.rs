//! Rounds that lose to other daemons (`docs/internals/protocol.md#contention`).

use std::time::Duration;

use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::kv::{KvError, Written};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;

use super::cluster::{ACCEPT, Call, Daemon, EXACT, Link, TestCluster};
use super::keys::add;
use super::nodes::{TestNodes, fails_only_without, guarantee};

fn increment(cluster: &TestCluster, daemon: &Daemon) -> Call<Result<Written, KvError>> {
    let keys = daemon.keys.clone();
    let deadline = daemon.cluster.runtime.clock.now() + Duration::from_secs(10);
    cluster.call(
        async move { keys.write(&Key::parse("k").expect("a good name"), add(1).into(), deadline).await },
    )
}

/// For four seconds, the winner writes before each request of the loser arrives.
fn outbid(cluster: &TestCluster, loser: &Daemon, winner: &Daemon) {
    (0..3).for_each(|node| loser.link(node, Link::HoldRequest));
    for _ in 0..40 {
        cluster.advance(50);
        let _calls = [(); 2].map(|()| (increment(cluster, winner), cluster.advance(25)));
        (0..3).for_each(|node| loser.deliver_held(node));
    }
    (0..3).for_each(|node| loser.link(node, Link::Open));
    cluster.advance(1_500);
}

#[test]
fn contended_key_does_not_blame_the_nodes() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let detail = |call: Call<_>| match call.ended() {
        Some(Err(KvError::Register(RegisterError::NoQuorum { detail, .. }))) => detail,
        other => panic!("{other:?}"),
    };
    (0..3).for_each(|node| a.link(node, Link::HoldRequest));
    let call = increment(&cluster, &a);
    outbid(&cluster, &a, &b);
    assert!(detail(call).contains("is contended"));

    (0..3).for_each(|node| a.link(node, Link::HoldRequest));
    let call = increment(&cluster, &a);
    cluster.advance(4_000);
    assert!(!detail(call).contains("is contended"));
}

#[test]
fn outbid_round_gets_time_to_learn_its_outcome() {
    fails_only_without(Mutant::LoserGivesUpEarly, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        (1..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldRequest));
        let call = increment(&cluster, &a);
        outbid(&cluster, &a, &b);
        guarantee(matches!(call.ended(), Some(Ok(_))), "healthy nodes gave an unknown outcome")
    });
}

#[test]
fn waiting_acquire_outlasts_an_unknown_try() {
    fails_only_without(Mutant::RepeatedTryKeepsLeaseId, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        let _waiter = cluster.acquire(&a, "y", 60, 90);
        (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
        let again = cluster.acquire(&a, "x", 60, 90);
        (0..3).for_each(|node| a.link(node, Link::Cut));
        a.lose_held();
        cluster.advance(3_500);
        (0..3).for_each(|node| a.link(node, Link::Open));
        cluster.advance(2_000);
        let lease = again.lease().expect("the daemon has tried again");
        guarantee(cluster.extend(&a, &lease).lease().is_some(), "the daemon has abandoned its client's lease")
    });
}

#[test]
fn try_for_a_held_lock_takes_no_turn() {
    /// The code of that operation.
    const TURN: u8 = 63;
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let lease = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
    b.cluster.crowding.on_wake(&format!(":l:{}", lease.name), b.cluster.runtime.clock.now());
    b.link_for(0, TURN, Link::HoldRequest);
    assert!(matches!(cluster.acquire(&b, "y", 60, 0).ended(), Some(Ok(_))) && !b.has_held(0));
    assert!(cluster.extend(&b, &lease).ended().is_none() && b.has_held(0), "the lock is not crowded");
}
