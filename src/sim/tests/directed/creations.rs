//! New locks and keys in one round trip (protocol, "New names").

use std::time::Duration;

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::members::{ClusterLevel, LeaseLimits, MemberList};
use majorityd_engine::consensus::register::proposer::ChangeOutcome;
use majorityd_engine::lock::change::{LockChange, LockKind};
use majorityd_engine::node::operation::{Answer, Operation, RegisterKey};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::LockName;
use majorityd_engine::types::level::Level;
use majorityd_engine::types::token::Ballot;

use super::cluster::{Daemon, EXACT, Link, PAGE, PREPARE, TestCluster};
use super::nodes::{
    ManualDaemon, Round, TestNodes, each_is_enough, extend, fails_only_without, first_list, founding,
    guarantee, one_holder, release,
};
use super::resizing;

/// An acquire that begins with a creation.
fn creation<'a>(cluster: &'a TestNodes, daemon: &'a ManualDaemon, owner: &str) -> Round<'a, LockKind> {
    let round = cluster.creating(daemon, LockChange::Acquire(cluster.acquire(owner)));
    assert!(matches!(round.message(), Operation::Create { .. }));
    round
}

// ---- safety

#[test]
fn creation_on_a_node_that_missed_the_lock_loses() {
    fails_only_without(Mutant::CreatesUnderOwnBallot, || {
        let cluster = TestNodes::founded(3);
        let (a, b, c) = (cluster.daemon(1, 100), cluster.daemon(2, 200), cluster.daemon(3, 300));
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0, 1]);
        creation(&cluster, &b, "y").send_to(&[2]);
        let y = cluster.round(&c, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

/// The order of two fast ballots is random, so each scenario tries several.
const TOKENS: std::ops::Range<u64> = 200..208;

#[test]
fn creation_needs_all_nodes() {
    fails_only_without(Mutant::CreatedByQuorum, || {
        TOKENS.into_iter().try_for_each(|token| {
            let cluster = TestNodes::founded(3);
            let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, token));
            let mut x = creation(&cluster, &a, "x");
            x.to(&[0, 1]);
            let y = creation(&cluster, &b, "y").run(&[2, 1]);
            one_holder(&x.run(&[0, 1]), &y)
        })
    });
}

/// Nodes 0 and 1 have the value of x, so they only show that to z, and promise nothing.
#[test]
fn creation_is_finished_only_with_promises() {
    fails_only_without(Mutant::FinishesOnShown, || {
        let cluster = TestNodes::founded(3);
        let (a, b, c) = (cluster.daemon(1, 100), cluster.daemon(2, 200), cluster.daemon(3, 900));
        creation(&cluster, &a, "x").send_to(&[0, 1]);
        let mut z = cluster.round(&c, &[LockChange::Acquire(cluster.acquire("z"))]);
        let shown = z.send_to(&[0, 1]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        assert!(y.holds());
        z.receive(shown);
        z.run(&[0, 1]);
        let holder = cluster.holder(&c, &[0, 1]);
        guarantee(holder.is_some_and(|owner| owner.as_str() == "y"), "a lease that was granted is lost")
    });
}

#[test]
fn read_finishes_a_creation_that_not_all_nodes_show() {
    fails_only_without(Mutant::FastReadByQuorum, || {
        TOKENS.into_iter().try_for_each(|token| {
            let cluster = TestNodes::founded(3);
            let (a, b, c) = (cluster.daemon(1, 100), cluster.daemon(2, token), cluster.daemon(3, 300));
            creation(&cluster, &a, "x").send_to(&[0, 1]);
            creation(&cluster, &b, "y").send_to(&[2]);
            let first = cluster.holder(&c, &[0, 1]);
            guarantee(first == cluster.holder(&c, &[1, 2]), "a value that was read is lost")
        })
    });
}

#[test]
fn refused_creation_never_takes_effect() {
    each_is_enough(&[Mutant::CreationRefusedByQuorum, Mutant::FinishesAnyCreation], || {
        let cluster = TestNodes::founded(3);
        let (a, b, c) = (cluster.daemon(1, 100), cluster.daemon(2, 500), cluster.daemon(3, 900));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        let y = creation(&cluster, &b, "y");
        let late = y.message();
        let y = y.run_beside_a_slow_node(&[0, 1]);
        assert!(y.answer().is_some() && !y.holds());
        if cluster.warm_round(&a, release(first.lease_id), x.warm()).run(&cluster.all()).answer().is_none() {
            cluster.round(&c, &[release(first.lease_id)]).run(&cluster.all());
        }
        cluster.forget_everywhere("l:lock");
        cluster.run(2, &late);
        guarantee(cluster.holder(&c, &[1, 2]).is_none(), "a client that was refused holds the lock")
    });
}

#[test]
fn creation_respects_the_floor() {
    fails_only_without(Mutant::CreatesBelowFloor, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let earlier = cluster.acquire("y");
        let y = cluster.take(&b, &earlier);
        cluster.round(&b, &[release(earlier.lease_id)]).run(&cluster.all());
        cluster.forget_everywhere("l:lock");
        let x = creation(&cluster, &a, "x").run(&cluster.all());
        guarantee(x.tokens().iter().all(|token| *token > y.tokens()[0]), "a fencing token went back")
    });
}

#[test]
fn creation_respects_promises() {
    fails_only_without(Mutant::CreatesOverPromise, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[0, 1]);
        let x = creation(&cluster, &a, "x").run(&cluster.all());
        y.to(&[0, 1]);
        one_holder(&x, &y)
    });
}

/// The ballots of a lock on the members.
fn ballots(cluster: &TestCluster, daemon: &Daemon, name: &str) -> Vec<Ballot> {
    let (view, read) = (daemon.view(), Operation::Read { key: RegisterKey::new('l', name) });
    let ballot = |node| match cluster.nodes.run_by(view.vid, node, &read) {
        Some(Answer::Record(record)) => record.map_or(Ballot::ZERO, |record| record.ballot),
        other => panic!("a record was expected: {other:?}"),
    };
    view.list.size().indexes().map(|node| ballot(node.0)).collect()
}

/// A daemon that knows how fast the nodes answer.
fn acquainted(cluster: &TestCluster, daemon: Daemon) -> Daemon {
    cluster.append(&daemon, 1);
    daemon
}

/// On a node without the value, another creation could replace it.
#[test]
fn added_node_has_every_created_value() {
    fails_only_without(Mutant::CreatesWhileResizing, || {
        let cluster = TestCluster::on(TestNodes::unused(5));
        let settings = MembershipSettings { bootstrap: true, ..Default::default() };
        let maintainer = cluster.maintainer_of(1, settings, &[0, 1, 2]);
        cluster.advance(3_000);
        let link = |kind, way| (0..3).for_each(|node| maintainer.link_for(node, kind, way));
        let until_held = || {
            while !(0..3).any(|node| maintainer.has_held(node)) {
                cluster.advance(100);
            }
        };
        link(PAGE, Link::HoldRequest);
        resizing::begin(&cluster, &maintainer, Some(3), None);
        until_held();
        // The copy ends, but the node does not become a member yet.
        link(PAGE, Link::Open);
        link(PREPARE, Link::HoldRequest);
        maintainer.resume();
        until_held();
        let other = cluster.stranger(2, EXACT, &[0, 1, 2]);
        other.use_list(maintainer.view().vid, maintainer.view().list);
        let other = acquainted(&cluster, other);
        assert!(cluster.acquire_one(&other, "new", "x", 10, 0).lease().is_some());
        link(PREPARE, Link::Open);
        maintainer.resume();
        cluster.advance(3_000);
        let ballots = ballots(&cluster, &maintainer, "new");
        assert_eq!(ballots.len(), 4);
        guarantee(
            !ballots[0].is_fast() || ballots[3] == ballots[0],
            "a member lacks a value with a fast ballot",
        )
    });
}

#[test]
fn earlier_daemons_never_meet_a_fast_ballot() {
    fails_only_without(Mutant::CreatesBelowLevel, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = acquainted(&cluster, cluster.daemon(1, EXACT));
        let mut list = first_list(3);
        list.level = ClusterLevel { number: Level::DRAFTS, ..list.level };
        a.use_list(founding(), list);
        assert!(cluster.acquire_one(&a, "new", "x", 10, 0).lease().is_some());
        guarantee(!ballots(&cluster, &a, "new")[0].is_fast(), "daemons of this level would misread the value")
    });
}

/// A recovery waits only as long as the list says that leases are.
#[test]
fn creation_grants_no_lease_that_the_list_forbids() {
    fails_only_without(Mutant::LeaseBeforeRaise, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = acquainted(&cluster, cluster.daemon(1, EXACT));
        let short = Duration::from_secs(1);
        a.use_list(founding(), MemberList { leases: LeaseLimits::new(short, short, 0), ..first_list(3) });
        assert!(cluster.acquire_one(&a, "short", "x", 1, 0).lease().is_some());
        assert!(ballots(&cluster, &a, "short")[0].is_fast());
        cluster.acquire_one(&a, "long", "x", 10, 0);
        guarantee(ballots(&cluster, &a, "long") == [Ballot::ZERO; 3], "a lease may outlast a recovery's wait")
    });
}

// ---- outcomes

#[test]
fn creation_that_two_nodes_stored_is_finished_once() {
    let cluster = TestNodes::founded(3);
    let a = cluster.daemon(1, 100);
    let x = creation(&cluster, &a, "x").run_beside_a_slow_node(&[0, 1]);
    assert_eq!(x.tokens(), [100]);
    assert!(cluster.holder(&cluster.daemon(2, 200), &[1, 2]).is_some());
}

#[test]
fn creation_that_all_nodes_refused_is_not_applied() {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 500), cluster.daemon(2, 100));
    let first = cluster.acquire("x");
    cluster.take(&a, &first);
    cluster.round(&a, &[release(first.lease_id)]).run(&cluster.all());
    let mut y = creation(&cluster, &b, "y");
    y.to(&[0, 1, 2]);
    y.give_up();
    assert_eq!(y.outcomes(), [ChangeOutcome::NotApplied]);
}

#[test]
fn old_lock_has_a_known_outcome_if_a_node_is_silent() {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 900));
    let first = cluster.acquire("x");
    cluster.take(&a, &first);
    for _ in 0..20 {
        cluster.round(&a, &[extend(first.lease_id)]).run(&cluster.all());
    }
    let y = creation(&cluster, &b, "y").run(&[0, 1]);
    assert!(y.answer().is_some() && !y.holds(), "{:?}", y.outcomes());
}

// ---- round trips

/// The batches that a step sends to node 0.
fn batches(daemon: &Daemon, step: impl FnOnce()) -> u64 {
    let sent = || daemon.cluster.batchers()[0].meter().operations.snapshot().count();
    let before = sent();
    step();
    sent() - before
}

#[test]
fn new_lock_takes_one_round_trip_and_others_lose_none() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let [a, b, c] = [1, 2, 3].map(|id| acquainted(&cluster, cluster.daemon(id, EXACT)));
    let acquire = |daemon, owner| {
        cluster.advance(10);
        cluster.acquire_one(daemon, "new", owner, 10, 0).lease()
    };
    let mut lease = None;
    assert_eq!(batches(&a, || lease = acquire(&a, "x")), 1);
    assert_eq!(batches(&b, || assert!(acquire(&b, "y").is_none())), 1);
    let (locks, deadline) = (c.locks.clone(), c.deadline());
    let read =
        async move { locks.get(&LockName::parse("new").expect("a good name"), deadline).await.is_ok() };
    assert_eq!(batches(&c, || assert_eq!(cluster.call(read).ended(), Some(true))), 1);
    assert_eq!(batches(&a, || cluster.release(&a, &lease.expect("x has the lock"))), 1);
    assert_eq!(batches(&c, || assert!(acquire(&c, "z").is_some())), 2);
}

#[test]
fn frozen_node_delays_only_the_first_creation() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = acquainted(&cluster, cluster.daemon(1, EXACT));
    a.link(2, Link::HoldRequest);
    let first = cluster.acquire_one(&a, "first", "x", 10, 0);
    assert!(first.lease().is_none());
    cluster.advance(10);
    assert!(first.lease().is_some());
    assert!(cluster.acquire_one(&a, "second", "x", 10, 0).lease().is_some());
}
