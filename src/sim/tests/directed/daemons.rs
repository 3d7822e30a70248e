//! Mechanisms of whole daemons: driver, lock service and member list.

use std::future::ready;
use std::time::Duration;

use futures::StreamExt as _;
use majorityd_engine::consensus::maintenance::bootstrap::{self, BootstrapError};
use majorityd_engine::consensus::members::MemberState;
use majorityd_engine::consensus::members::change::MemberChange;
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::lock::{AcquireRequest, DisconnectPolicy, HoldEvent, HoldRequest, LockError, Terms};
use majorityd_engine::node::embedded::{After, Keyspace};
use majorityd_engine::node::operation::Operation;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::LockName;

use super::cluster::{ACCEPT, Call, ClockError, Daemon, EXACT, Link, TestCluster};
use super::nodes::{ScenarioResult, TestNodes, ballot, fails_only_without, first_list, founding, guarantee};

pub fn not_both(one: bool, other: bool) -> ScenarioResult {
    guarantee(!(one && other), "two clients hold the lock at the same time")
}

#[test]
fn lease_ends_first_for_its_holder_despite_drift() {
    fails_only_without(Mutant::NoDriftMargin, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        // The clock of daemon 1 runs 0.1 % slow, those of daemon 2 and of the nodes 0.1 % fast.
        let [a, b] = [(1, 999), (2, 1001)].map(|(id, rate)| cluster.daemon(id, ClockError { rate, ..EXACT }));
        cluster.contact_in_turn([&a, &b]);
        let x = cluster.acquire(&a, "x", 1000, 0).lease();
        cluster.advance(999_500);
        (0..3).for_each(|node| cluster.nodes.jump(node, 1));
        let y = cluster.acquire(&b, "y", 1000, 0).lease();
        assert!(x.is_some() && y.is_some());
        not_both(a.relies(x.as_ref()), b.relies(y.as_ref()))
    });
}

#[test]
fn late_reply_counts_only_in_its_own_round() {
    fails_only_without(Mutant::LateAnswersCount, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let b = cluster.daemon(2, EXACT);
        let c = cluster.daemon(3, EXACT);
        b.link(0, Link::Cut);
        c.link(1, Link::Cut);
        // The first accept of x is stored on node 0 only, and its reply is late.
        a.link(2, Link::Cut);
        a.link_for(0, ACCEPT, Link::HoldReply);
        // A failed prepare takes the round out of its bundle, so both accepts have the same receiver.
        a.link(1, Link::Cut);
        let x = cluster.acquire(&a, "x", 60, 0);
        a.link(1, Link::Open);
        a.link_for(1, ACCEPT, Link::Cut);
        cluster.until("node 0 has answered the accept", || a.has_held(0));
        // Meanwhile the others agree on another value: y got the lock and released it.
        a.link(0, Link::HoldRequest);
        a.link(1, Link::Cut);
        cluster.advance(10);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(40);
        cluster.release(&b, &y.lease().expect("it was free"));
        // The second accept of x is stored on node 1 only.
        a.link(1, Link::Open);
        a.link(2, Link::Open);
        a.link_for(2, ACCEPT, Link::Cut);
        cluster.advance(400);
        a.deliver_held_replies(0);
        cluster.run_ready();
        let x = x.lease();
        let z = cluster.acquire(&c, "z", 60, 0);
        cluster.advance(100);
        not_both(a.relies(x.as_ref()), c.relies(z.lease().as_ref()))
    });
}

/// A client that holds a lock with a stream may also extend it with calls, as `majorityd lock`
/// does.
#[test]
fn hold_stream_ends_with_the_last_extension() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let acquire = AcquireRequest {
        name: LockName::parse("lock").expect("a good name"),
        owner: None,
        terms: Terms::exclusive(Duration::from_secs(10)),
        wait: Duration::ZERO,
        rank: None,
        attributes: Vec::new(),
    };
    let request =
        HoldRequest { acquire, hold_limit: None, client_extends: false, disconnect: DisconnectPolicy::Keep };
    let mut stream = a.locks.hold(
        request,
        std::sync::Arc::new(majorityd_engine::runtime::liveness::AlwaysAlive),
        a.deadline(),
    );
    let first = cluster.call(async move { (stream.next().await, stream) });
    let Some((Some(Ok(HoldEvent::Acquired(lease))), stream)) = first.ended() else { panic!("it was free") };
    let is_lost = |event: &Result<HoldEvent, LockError>| ready(matches!(event, Ok(HoldEvent::Lost(_))));
    let lost = cluster.call(async move { stream.filter(is_lost).next().await });

    cluster.advance(1_000);
    let extended = cluster.extend(&a, &lease).lease().expect("all nodes answer");
    (0..3).for_each(|node| a.link(node, Link::Cut));
    cluster.advance(9_500);
    assert!(a.relies(Some(&extended)) && !a.relies(Some(&lease)));
    assert!(lost.ended().is_none(), "the stream reported a valid lease as lost");
    cluster.advance(500);
    assert!(!a.relies(Some(&extended)) && lost.ended().is_some());
}

fn next_list() -> majorityd_engine::consensus::members::MemberList {
    MemberChange::RaiseTtl { ttl_max_ms: 90_000 }.apply(&first_list(3)).expect("it is longer")
}

#[test]
fn rounds_under_an_old_member_list_fail() {
    fails_only_without(Mutant::GateOpen, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        (0..2).for_each(|node| cluster.nodes.put_list(node, ballot(50, 9), &next_list()));
        let x = cluster.acquire(&a, "x", 60, 0);
        guarantee(x.lease().is_none(), "a round succeeded under the old list although q nodes have a new one")
    });
}

#[test]
fn replies_under_two_lists_make_no_quorum() {
    fails_only_without(Mutant::MixedLists, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        a.link(2, Link::Cut);
        a.link_for(1, ACCEPT, Link::HoldRequest);
        let x = cluster.acquire(&a, "x", 60, 0);
        // Node 0 has accepted under the old list. The others get the next list.
        (1..3).for_each(|node| cluster.nodes.put_list(node, ballot(50, 9), &next_list()));
        a.deliver_held(1);
        cluster.run_ready();
        a.link(0, Link::Cut);
        a.link(1, Link::Open);
        a.use_list(ballot(50, 9), next_list());
        cluster.run_ready();
        guarantee(x.lease().is_none(), "a round succeeded with one reply under each of two lists")
    });
}

#[test]
fn daemon_with_slow_clock_gets_locks() {
    fails_only_without(Mutant::TokensUnobserved, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let b = cluster.daemon(2, ClockError { behind_ms: 60_000, ..EXACT });
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        cluster.release(&a, &x);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(2_000);
        guarantee(y.lease().is_some(), "a daemon whose clock is a minute behind can't get a lock")
    });
}

#[test]
fn waiter_polls_when_hints_are_lost() {
    fails_only_without(Mutant::NeverPolls, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        cluster.advance(10);
        let y = cluster.acquire(&b, "y", 60, 90);
        cluster.advance(1_000);
        cluster.release(&a, &x);
        cluster.advance(20_000);
        guarantee(y.lease().is_some(), "the lock is free, but its waiter does not get it")
    });
}

#[test]
fn lock_of_a_cancelled_acquire_is_released() {
    fails_only_without(Mutant::NoAbandon, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
        let x = cluster.acquire(&a, "x", 60, 0);
        x.cancel(&cluster);
        (0..3).for_each(|node| {
            a.link(node, Link::Open);
            a.deliver_held(node);
        });
        cluster.advance(2_000);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(1_000);
        guarantee(y.lease().is_some(), "the lock is held for a client that cancelled")
    });
}

/// Runs `FLUSHALL` on these servers.
fn flush(cluster: &TestCluster, nodes: std::ops::Range<usize>) {
    cluster.nodes.servers[nodes].iter().for_each(|server| server.edit(|held| *held = Keyspace::default()));
}

#[test]
fn second_founding_waits_for_old_leases() {
    fails_only_without(Mutant::FoundsAgain, || {
        let cluster = TestCluster::on(TestNodes::unused(3));
        let a = cluster.maintainer(1, true);
        cluster.advance(5_000);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "a new cluster serves");
        flush(&cluster, 0..3);
        cluster.advance(10_000);
        let y = cluster.acquire(&a, "y", 60, 0);
        cluster.advance(5_000);
        not_both(a.relies(x.as_ref()), a.relies(y.lease().as_ref()))
    });
}

#[test]
fn founding_without_bootstrap_waits_for_leases() {
    fails_only_without(Mutant::GrantsWhileRecovering, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "it was free");
        flush(&cluster, 0..3);
        let b = cluster.maintainer(2, false);
        cluster.advance(10_000);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(5_000);
        not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref()))
    });
}

/// An operator declares the cluster new.
pub fn bootstrap(cluster: &TestCluster, daemon: &Daemon) -> Call<Result<bool, BootstrapError>> {
    let daemon = daemon.cluster.clone();
    cluster.call(async move { bootstrap::end_wait(&daemon).await })
}

#[test]
fn bootstrap_ends_the_wait_of_a_new_cluster() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemons = [1, 2].map(|id| cluster.maintainer(id, false));
    // The cluster is not founded yet.
    let ended = bootstrap(&cluster, &daemons[1]);
    cluster.advance(7_000);
    assert_eq!(ended.ended(), Some(Ok(true)));
    for (daemon, name) in daemons.iter().zip(["a", "b"]) {
        assert!(cluster.acquire_one(daemon, name, "x", 60, 0).lease().is_some(), "{name}");
    }
    let again = bootstrap(&cluster, &daemons[0]);
    assert_eq!(again.ended(), Some(Ok(false)), "a repeat changes nothing");
}

#[test]
fn bootstrap_needs_a_cluster() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = cluster.maintainer(1, false);
    daemon.link(2, Link::Cut);
    let ended = bootstrap(&cluster, &daemon);
    cluster.advance(8_000);
    assert!(matches!(ended.ended(), Some(Err(BootstrapError::Unconfirmed { .. }))), "one node is missing");
}

/// A node that joined later has stored the list, and its stamp, for a shorter time.
#[test]
fn finished_wait_does_not_start_again() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    flush(&cluster, 0..3);
    let a = cluster.maintainer(2, false);
    cluster.advance(15_000);
    let taken = |name| cluster.acquire_one(&a, name, "x", 30, 0).lease().is_some();
    assert!(!taken("early"), "another client may hold it");
    cluster.advance(70_000);
    assert!(taken("late"), "the wait is over");
    cluster.restart(2, After::Wiped, &[&a]);
    cluster.advance(20_000);
    assert!(a.view().list.entries.iter().all(|entry| entry.state == MemberState::Member), "it has joined");
    a.link(0, Link::Cut);
    cluster.advance(5_000);
    assert!(taken("later"), "two nodes are enough, and the wait is over");
}

#[test]
fn bootstrap_does_not_apply_to_a_foreign_founding() {
    fails_only_without(Mutant::FoundingTrusted, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "it was free");
        flush(&cluster, 0..3);
        // Another daemon started the founding without `bootstrap`, and crashed before the nodes had
        // their incarnation ids.
        let b = cluster.maintainer(2, true);
        let begun = majorityd_engine::consensus::members::MemberList { founding: true, ..first_list(3) };
        (0..3).for_each(|node| cluster.nodes.put_list(node, ballot(50, 9), &begun));
        cluster.advance(15_000);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(5_000);
        not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref()))
    });
}

#[test]
fn founding_needs_all_nodes() {
    fails_only_without(Mutant::FoundsWithQuorum, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "it was free");
        flush(&cluster, 0..2);
        // Node 2 still has the data, but can't be reached.
        let b = cluster.maintainer(2, true);
        b.link(2, Link::Cut);
        cluster.advance(10_000);
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(5_000);
        not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref()))
    });
}

#[test]
fn unconfirmed_founding_is_not_used() {
    fails_only_without(Mutant::FoundingServed, || {
        let cluster = TestNodes::unused(3);
        let begun = majorityd_engine::consensus::members::MemberList { founding: true, ..first_list(3) };
        for (node, member) in (0..3).zip(&begun.entries) {
            cluster.put_list(node, founding(), &begun);
            cluster.run(
                node,
                &Operation::Found {
                    founding: founding(),
                    incarnation: member.incarnation.0,
                    run: String::new(),
                },
            );
        }
        let cluster = TestCluster::on(cluster);
        let a = cluster.maintainer(1, true);
        cluster.advance(1_000);
        guarantee(a.cluster.views.current().is_none(), "a daemon uses a list whose founding may start again")
    });
}

#[test]
fn ended_wait_reports_missing_quorum_at_once() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    (0..3).for_each(|node| a.link(node, Link::Cut));
    let x = cluster.acquire(&a, "x", 60, 1);
    cluster.advance(900);
    assert!(x.ended().is_none(), "the wait has not ended yet");
    // Longer than a read continues without a quorum, but long before the deadline.
    cluster.advance(10_000);
    let reported = x.ended();
    let told_that_nobody_answers =
        matches!(&reported, Some(Err(LockError::Register(RegisterError::NoQuorum { .. }))));
    assert!(told_that_nobody_answers, "{reported:?}");
}

#[test]
fn member_list_is_read_when_nodes_are_back() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let daemon = cluster.maintainer(1, false);
    (0..3).for_each(|node| daemon.link(node, Link::Cut));
    cluster.advance(10_000);
    assert!(daemon.cluster.views.current().is_none());
    (0..3).for_each(|node| daemon.link(node, Link::Open));
    // The server does this when the state of a node changes.
    daemon.cluster.views.request_refresh();
    cluster.advance(25);
    assert!(daemon.cluster.views.current().is_some());
}
