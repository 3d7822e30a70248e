//! Garbage collection: records without a value are removed, and do not come back
//! (`docs/internals/protocol.md#garbage-collection`).

use majorityd_engine::lock::change::LockChange;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::{DueRequest, Operation, RegisterKey};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{END_JOIN, EXACT, Link, PREPARE, TestCluster};
use super::manual_join::Join;
use super::nodes::{
    Append, ScenarioResult, TestNodes, fails_only_without, founding, guarantee, one_holder, release,
};

const LOCK: &str = "l:lock";

// ---- the floor

/// x is about to get the lock. y gets it and releases it, and the record is removed from all nodes.
/// Then the accept of x arrives.
fn a_late_accept_meets_nothing() -> ScenarioResult {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
    x.to(&[0, 1]);
    let between = cluster.acquire("y");
    let y = cluster.take(&b, &between);
    cluster.round(&b, &[release(between.lease_id)]).run(&cluster.all());
    cluster.forget_everywhere(LOCK);
    x.to(&[0, 1]);
    guarantee(
        x.tokens().iter().all(|token| *token > y.tokens()[0]),
        "a lock was granted with a lower fencing token than before",
    )
}

#[test]
fn late_accept_restores_no_removed_record() {
    fails_only_without(Mutant::FloorIgnored, a_late_accept_meets_nothing);
}

#[test]
fn removed_records_raise_the_floor() {
    fails_only_without(Mutant::ForgetsWithoutFloor, a_late_accept_meets_nothing);
}

#[test]
fn retry_on_absent_record_checks_the_floor() {
    fails_only_without(Mutant::RetryIgnoresFloor, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let mut change = cluster.numbers(&a, &[Append(7)]);
        change.to(&[0, 1]);
        // The change is accepted by all nodes, but its daemon gets no reply. This register is never
        // listed, so its record may be removed.
        change.send_to(&[0, 1, 2]);
        change.lose(&[0, 1, 2]);
        cluster.forget_everywhere("t:lock");
        a.set_next_token(300);
        guarantee(
            change.run(&[0, 1]).answer().is_none(),
            "a change was applied again after its record was removed",
        )
    });
}

// ---- which records are removed

#[test]
fn changed_records_are_not_removed() {
    fails_only_without(Mutant::ForgetsChanged, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        cluster.round(&a, &[release(first.lease_id)]).run(&cluster.all());
        let seen = cluster.summary(founding(), LOCK);
        let y = cluster.take(&b, &cluster.acquire("y"));
        cluster.all().into_iter().for_each(|node| _ = cluster.forget(founding(), node, &seen));
        let z = cluster.take(&c, &cluster.acquire("z"));
        one_holder(&y, &z)
    });
}

/// x has released the lock, so a client that asks nodes 0 and 2 must get it.
fn is_free(cluster: &TestCluster, daemon: &super::cluster::Daemon) -> ScenarioResult {
    daemon.link(1, Link::Cut);
    let z = cluster.acquire(daemon, "z", 60, 0);
    cluster.advance(1_000);
    guarantee(
        z.lease().is_some(),
        "x released the lock and the record was removed, but x holds the lock again",
    )
}

#[test]
fn only_records_equal_on_all_members_are_removed() {
    fails_only_without(Mutant::ForgottenByQuorum, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let c = cluster.daemon(3, EXACT);
        cluster.start_garbage_collection(&a);
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        // Node 2 misses the release.
        a.link(2, Link::Cut);
        cluster.release(&a, &x);
        cluster.advance(20_000);
        is_free(&cluster, &c)
    });
}

#[test]
fn no_record_is_removed_during_a_join() {
    fails_only_without(Mutant::ForgottenWhileJoining, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let maintainer = cluster.maintainer(2, false);
        cluster.start_garbage_collection(&maintainer);
        cluster.advance(1_000);
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        // Makes the lock due just after its release.
        let bare = vec![RegisterKey::from_bytes(LOCK.as_bytes())];
        cluster.nodes.run(0, &Operation::Due(DueRequest { bare, ..DueRequest::default() }));
        cluster.advance(3_500);
        // Node 2 joins. Its copy is complete, and its `end_join` is under way.
        maintainer.link_for(2, END_JOIN, Link::HoldRequest);
        cluster.restart(2, After::Wiped, &[&a, &maintainer]);
        cluster.advance(1_300);
        let joining = maintainer.view();
        assert_ne!(joining.vid, founding(), "a join is under way");
        a.use_list(joining.vid, joining.list);
        cluster.release(&a, &x);
        // It takes ten seconds until node 2 is a member.
        (0..3).for_each(|node| maintainer.link_for(node, PREPARE, Link::Cut));
        maintainer.link_for(2, END_JOIN, Link::Open);
        maintainer.deliver_held(2);
        cluster.advance(8_500);
        (0..3).for_each(|node| maintainer.link(node, Link::Open));
        cluster.advance(500);
        let entries = maintainer.view().list.entries;
        assert!(
            entries
                .iter()
                .all(|entry| entry.state == majorityd_engine::consensus::members::MemberState::Member),
            "{entries:?}"
        );
        is_free(&cluster, &maintainer)
    });
}

/// The daemons of the holder x and the waiter y die. No other client uses the lock. As after an earlier
/// version, it is not in the due index.
#[test]
fn anti_entropy_removes_an_abandoned_lock() {
    fails_only_without(Mutant::NeverSwept, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        let b = cluster.daemon(2, EXACT);
        let c = cluster.daemon(3, EXACT);
        cluster.start_anti_entropy(&c);
        cluster.start_garbage_collection(&c);
        assert!(cluster.acquire(&a, "x", 20, 0).lease().is_some(), "it was free");
        let y = cluster.acquire(&b, "y", 20, 90);
        cluster.advance(1_000);
        assert_eq!(cluster.nodes_with_record(&c, LOCK), [0, 1, 2]);
        for died in [&a, &b] {
            (0..3).for_each(|node| died.link(node, Link::Cut));
        }
        y.cancel(&cluster);
        for server in &cluster.nodes.servers {
            server.edit(|keys| assert!(keys.remove(b"{majorityd}:i:due")));
        }
        cluster.advance(120_000);
        guarantee(
            cluster.nodes_with_record(&c, LOCK).is_empty(),
            "the record of an expired lock stays on the nodes",
        )
    });
}

/// x has held and released the lock at the same daemon, and the record was removed from all nodes.
/// Node 0 does not answer.
#[test]
fn warm_promise_of_a_removed_record_is_dropped() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    cluster.start_garbage_collection(&a);
    let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
    cluster.release(&a, &x);
    cluster.advance(20_000);
    assert!(cluster.nodes_with_record(&a, LOCK).is_empty(), "the record is removed");
    a.link(0, Link::HoldRequest);
    let y = cluster.acquire(&a, "y", 60, 0);
    cluster.advance(1_000);
    assert!(
        y.lease().is_some(),
        "two nodes refused the first accept and one did not answer, so the daemon must try again"
    );
}

// ---- garbage collection and joins

/// Common end of these scenarios: x has released the lock, and the record was removed from all
/// nodes.
fn is_free_by_0_and_2(cluster: &TestNodes, daemon: &super::nodes::ManualDaemon) -> ScenarioResult {
    let z = cluster.round(daemon, &[LockChange::Acquire(cluster.acquire("z"))]).run(&[0, 2]);
    guarantee(z.holds(), "x released the lock and the record was removed, but x holds the lock again")
}

#[test]
fn node_with_old_data_restores_nothing() {
    fails_only_without(Mutant::KeepsOldData, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        let older = cluster.snapshot(2);
        cluster.round(&a, &[release(first.lease_id)]).run(&cluster.all());
        cluster.forget_everywhere(LOCK);
        b.use_list(&Join::begun(&cluster, After::Replaced(older), &[&a, &b]).completed());
        is_free_by_0_and_2(&cluster, &b)
    });
}

#[test]
fn copy_includes_the_floor() {
    fails_only_without(Mutant::MergeForgetsFloor, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        let between = cluster.acquire("y");
        let y = cluster.take(&b, &between);
        cluster.round(&b, &[release(between.lease_id)]).run(&cluster.all());
        cluster.forget_everywhere(LOCK);
        a.use_list(&Join::begun(&cluster, After::Kept, &[&a, &b]).completed());
        // x's accept arrives at node 2. The next attempt of x must treat it as one that may have
        // been accepted.
        x.resend();
        x.to(&[2]);
        x.lose(&[0, 1]);
        a.set_next_token(400);
        let x = x.run(&[0, 2]);
        guarantee(
            x.tokens().iter().all(|token| *token > y.tokens()[0]),
            "a lock was granted with a lower fencing token than before",
        )
    });
}

#[test]
fn late_merge_does_not_change_a_member() {
    fails_only_without(Mutant::MergeAfterEnd, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        let join = Join::begun(&cluster, After::Kept, &[&a, &b]);
        let late = join.page(0).expect("a page");
        let view = join.completed();
        [&a, &b].into_iter().for_each(|daemon| daemon.use_list(&view));
        cluster.round(&a, &[release(first.lease_id)]).run(&cluster.all());
        let seen = cluster.summary(view.vid, LOCK);
        assert!(cluster.all().into_iter().all(|node| cluster.forget(view.vid, node, &seen)));
        // The same page arrives again, as a late duplicate.
        join.merge(&late);
        is_free_by_0_and_2(&cluster, &b)
    });
}
