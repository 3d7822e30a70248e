//! Ages of stamps, and leases (`docs/internals/protocol.md#expiry` and `docs/internals/protocol.md#leases`).

use majorityd_engine::lock::change::LockChange;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::{Answer, DaemonReport, Operation, ReportAnswer};
use majorityd_engine::runtime::mutant::Mutant;

use super::manual_join::Join;
use super::nodes::{TestNodes, extend, fails_only_without, guarantee, one_holder};

#[test]
fn extended_lease_restarts_on_every_node() {
    fails_only_without(Mutant::StampsInheritTime, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        cluster.advance_secs(6);
        let longer = cluster.warm_round(&a, extend(first.lease_id), x.warm()).run(&[0, 1, 2]);
        cluster.advance_secs(6);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&longer, &y)
    });
}

#[test]
fn other_changes_do_not_restart_a_lease() {
    fails_only_without(Mutant::StampsRestart, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        cluster.take(&a, &cluster.acquire("x"));
        let wait = LockChange::Acquire(cluster.wait_for(&b, "y", 150));
        cluster.advance_secs(6);
        cluster.round(&b, std::slice::from_ref(&wait)).run(&[0, 1, 2]);
        cluster.advance_secs(6);
        let y = cluster.round(&b, &[wait]).run(&[0, 1, 2]);
        guarantee(y.holds(), "the lease expired long ago, but the first waiter does not get the lock")
    });
}

#[test]
fn leases_expire_after_a_clock_is_set_back() {
    fails_only_without(Mutant::StampsFromTheFuture, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        cluster.jump(0, 1_000_000);
        cluster.take(&a, &cluster.acquire("x"));
        cluster.jump(0, -1_000_000);
        // Node 2 is down, so node 0 is needed to decide that the lease has expired.
        let wait = LockChange::Acquire(cluster.wait_for(&b, "y", 150));
        cluster.round(&b, std::slice::from_ref(&wait)).run(&[0, 1]);
        cluster.advance_secs(12);
        let y = cluster.round(&b, &[wait]).run(&[0, 1]);
        guarantee(y.holds(), "the lease expired long ago, but the first waiter does not get the lock")
    });
}

#[test]
fn one_jumping_clock_expires_no_lease() {
    fails_only_without(Mutant::ExpiredByOne, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        cluster.jump(0, 20);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn ages_of_older_stamps_do_not_count() {
    fails_only_without(Mutant::ExpiredByAnyStamp, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        cluster.advance_secs(6);
        let longer = cluster.warm_round(&a, extend(first.lease_id), x.warm()).run(&[0, 1]);
        // Only the clock of node 1 jumps. Node 2 has only the stamp from before the extension.
        cluster.jump(1, 10);
        cluster.advance_secs(6);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&longer, &y)
    });
}

#[test]
fn lock_is_free_only_after_the_whole_lease() {
    fails_only_without(Mutant::ExpiredEarly, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        cluster.advance_secs(6);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn lease_counts_from_before_the_accept() {
    fails_only_without(Mutant::LeaseFromAnswer, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        let answers = x.send_to(&[0, 1]);
        cluster.advance_secs(3);
        x.receive(answers);
        cluster.advance_secs(8);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn stamps_of_two_attempts_differ() {
    fails_only_without(Mutant::StampsWithoutBallot, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        cluster.advance_secs(1);
        // An extension that fails halfway leaves its stamp on node 0, after 1 s.
        let mut failed = cluster.warm_round(&a, extend(first.lease_id), x.warm());
        failed.to(&[0]);
        failed.give_up();
        cluster.advance_secs(8);
        // Another daemon extends from the same value. That is accepted after 9 s.
        let mut longer = cluster.round(&b, &[extend(first.lease_id)]);
        longer.to(&[1, 2]);
        longer.to(&[0, 1, 2]);
        cluster.jump(1, 10);
        cluster.advance_secs(3);
        let y = cluster.round(&c, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 1]);
        one_holder(&longer, &y)
    });
}

/// A daemon died while a node's old data was being removed, and the node's clock was set back by
/// hours. Other daemons must see how long the join has been idle. They must not see a recent step
/// until the clock has caught up.
#[test]
fn stalled_join_is_seen_despite_a_clock_set_back() {
    let cluster = TestNodes::founded(3);
    cluster.jump(2, 8_000);
    Join::begun(&cluster, After::Kept, &[]);
    let idle = || match cluster.run(2, &Operation::Report(DaemonReport::default())) {
        Some(Answer::Reported(ReportAnswer { join: Some(join), .. })) => {
            assert!(join.wiping);
            join.idle.as_secs()
        }
        other => panic!("a join was expected: {other:?}"),
    };
    assert_eq!(idle(), 0);
    cluster.jump(2, -8_000);
    assert_eq!(idle(), 0, "the idle time starts again");
    cluster.advance_secs(20);
    assert_eq!(idle(), 20);
}
