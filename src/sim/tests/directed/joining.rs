//! Nodes that join again (`docs/internals/protocol.md#when-a-node-loses-its-data`).

use majorityd_engine::consensus::members::MemberState;
use majorityd_engine::lock::change::LockChange;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::{Answer, ForgetRequest, Operation, RegisterKey};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::token::Ballot;

use super::cluster::{ACCEPT, EXACT, Link, PREPARE, TestCluster};
use super::daemons::not_both;
use super::manual_join::Join;
use super::members::agreed;
use super::nodes::{
    ScenarioResult, TestNodes, ballot, each_is_enough, fails_only_without, first_view, guarantee, one_holder,
};

// ---- members have a complete copy

/// x gets the lock while node `missed` is cut off. Then node 2 is emptied and joins again. y asks
/// node 2 and the node that x missed.
fn copied_to_node_2(missed: u8) -> ScenarioResult {
    copied_after_missing(missed, ACCEPT)
}

/// If the node misses the prepare, it has no record at all.
fn copied_after_missing(missed: u8, first_missed: u8) -> ScenarioResult {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let maintainer = cluster.maintainer(2, false);
    cluster.advance(1_000);
    [first_missed, ACCEPT].into_iter().for_each(|kind| a.link_for(missed, kind, Link::Cut));
    let x = cluster.acquire(&a, "x", 60, 0).lease();
    assert!(x.is_some(), "it was free");
    cluster.restart(2, After::Wiped, &[&a, &maintainer]);
    cluster.advance(5_000);
    assert!(
        maintainer.view().list.entries.iter().all(|entry| entry.state == MemberState::Member),
        "node 2 is a member again"
    );
    maintainer.link(1 - missed, Link::Cut);
    let y = cluster.acquire(&maintainer, "y", 60, 0);
    cluster.advance(1_000);
    not_both(a.relies(x.as_ref()), maintainer.relies(y.lease().as_ref()))
}

#[test]
fn join_copies_what_the_first_source_lacks() {
    fails_only_without(Mutant::JoinsByFirstKeys, || copied_after_missing(0, PREPARE));
    fails_only_without(Mutant::JoinsByFirstValues, || copied_after_missing(0, ACCEPT));
}

#[test]
fn node_becomes_member_after_a_full_copy() {
    fails_only_without(Mutant::PromotedEarly, || copied_to_node_2(1));
}

#[test]
fn copy_reads_q_other_members() {
    // The first source is node 0, which missed the lock.
    fails_only_without(Mutant::CopiedFromOne, || copied_to_node_2(0));
}

/// All nodes promise a low ballot, and then nodes 0 and 2 a high one. Only node 0 removes its record, so its floor
/// stands for that promise. Then node 2 joins, or the cluster recovers.
#[test]
fn promise_in_a_floor_outlives_a_merge() {
    for restarted in [&[2][..], &[0, 1, 2]] {
        fails_only_without(Mutant::MergeIgnoresFloors, || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            let daemon = cluster.maintainer(1, false);
            cluster.advance(1_000);
            let key = RegisterKey::new('l', "lock");
            let [low, between, high] = [(); 3].map(|()| daemon.cluster.next_ballot());
            let promises = |node, ballot| {
                let prepare = Operation::Prepare { key: key.clone(), ballot, soft: false };
                matches!(
                    cluster.nodes.run_by(daemon.view().vid, node, &prepare),
                    Some(Answer::Promised { .. })
                )
            };
            assert!((0..3).all(|node| promises(node, low)) && promises(0, high) && promises(2, high));
            let seen = ForgetRequest { key: key.clone(), ballot: Ballot::ZERO, promise: high.token };
            assert!(cluster.nodes.forget(daemon.view().vid, 0, &seen));
            let files = |node| if node == 2 { After::Wiped } else { After::Kept };
            restarted.iter().for_each(|node| cluster.restart(*node, files(*node), &[&daemon]));
            cluster.advance(10_000);
            assert_eq!(daemon.cluster.reachable(), 3);
            let votes = (0..3).filter(|node| promises(*node, between)).count();
            guarantee(votes < 2, "a quorum breaks the promise of an earlier one")
        });
    }
}

/// x's accept reaches node 2 and then, late, node 0. Between the two, node 2 joins.
#[test]
fn old_list_decides_nothing_during_a_copy() {
    fails_only_without(Mutant::GateOpen, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[2]);
        let join = Join::begun(&cluster, After::Kept, &[&a, &b]);
        assert!(join.copy(0));
        x.to(&[0]);
        assert!(join.copy(1) && join.end());
        b.use_list(&join.promoted(&[0, 1, 2]));
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn reply_from_before_a_join_does_not_count() {
    fails_only_without(Mutant::MixedLists, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[2]);
        let view = Join::begun(&cluster, After::Kept, &[&a, &b]).completed();
        a.use_list(&view);
        b.use_list(&view);
        // Node 2 has accepted with its old incarnation.
        x.resend();
        x.to(&[0]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn copy_starts_only_under_a_committed_list() {
    // A source that uses the old list returns nothing, and a join starts only under a committed
    // list. With three nodes a copy needs both other nodes under the list, so either mechanism is
    // enough.
    each_is_enough(&[Mutant::GateOpen, Mutant::ListUncommitted], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[2]);
        cluster.restart(2, After::Kept, &[&a, &b]);
        let join = Join::proposed(&cluster, 2, &first_view(3), ballot(40, 9), 33);
        join.put(&[2]);
        let begun = agreed(&cluster, &[0, 1, 2]) == Some(join.view.vid) && join.begin();
        let copied = begun && join.copy(0);
        x.to(&[0]);
        join.put(&[0, 1]);
        assert!((begun || join.begin()) && (copied || join.copy(0)) && join.copy(1) && join.end());
        b.use_list(&join.promoted(&[0, 1, 2]));
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

// ---- one join for each incarnation id

#[test]
fn restart_during_a_join_ends_it() {
    // The handshake compares run ids, and each batch compares replication ids and statistics. Each is enough.
    each_is_enough(&[Mutant::RestartUnnoticed, Mutant::CopiesUnnoticed, Mutant::ResetExcused], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0, 2]);
        // If restarts are not noticed, only a server that lost everything has lost its data.
        let join = Join::begun(&cluster, After::Wiped, &[&a, &b]);
        let before = cluster.snapshot(2);
        assert!(join.copy(0));
        cluster.restart(2, After::Replaced(before), &[&a, &b]);
        let complete = join.copy(1) && join.end();
        b.use_list(&if complete { join.promoted(&[0, 1, 2]) } else { join.view.clone() });
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn node_that_lost_data_after_its_join_does_not_vote() {
    // Such a node refuses to serve, and its answers do not count. Either is enough.
    each_is_enough(&[Mutant::ServesWithoutIncarnation, Mutant::IncarnationIgnored], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let join = Join::begun(&cluster, After::Wiped, &[&a, &b]);
        let view = join.completed();
        let older = cluster.snapshot(2);
        a.use_list(&view);
        b.use_list(&view);
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0, 2]);
        cluster.restart(2, After::Replaced(older), &[&a, &b]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn repeated_begin_join_keeps_merged_data() {
    fails_only_without(Mutant::BegunTwice, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0, 2]);
        let join = Join::begun(&cluster, After::Wiped, &[&a, &b]);
        assert!(join.copy(0));
        join.begin();
        assert!(join.copy(1) && join.end());
        b.use_list(&join.promoted(&[0, 1, 2]));
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        one_holder(&x, &y)
    });
}

/// No second holder can result, because the new incarnation id is not the one in the member list. But
/// the cluster loses a member without a fault, and tolerates one fault less.
#[test]
fn late_begin_join_removes_no_member() {
    fails_only_without(Mutant::BegunUnderAnyList, || {
        let cluster = TestNodes::founded(3);
        let b = cluster.daemon(2, 200);
        cluster.restart(2, After::Kept, &[&b]);
        let late = Join::proposed(&cluster, 2, &first_view(3), ballot(30, 9), 44);
        late.put(&[0, 1, 2]);
        // The join does not progress, so another daemon starts it again with another incarnation id.
        let join = Join::proposed(&cluster, 2, &late.view, ballot(40, 9), 33);
        join.put(&[0, 1, 2]);
        assert!(join.begin());
        b.use_list(&join.completed());
        late.begin();
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        guarantee(y.holds(), "only node 0 is down, but locks can't be acquired")
    });
}

// ---- what a merge copies

#[test]
fn promises_survive_a_node_replacement() {
    fails_only_without(Mutant::MergeForgetsPromise, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[0, 2]);
        // Node 2 gets x's promise first, and then y's.
        let view = Join::begun(&cluster, After::Kept, &[&a, &b]).completed();
        for (daemon, round) in [(&a, &mut x), (&b, &mut y)] {
            daemon.use_list(&view);
            round.resend();
            round.to(&[1, 2]);
        }
        one_holder(&x, &y)
    });
}

/// Daemons send nothing to a node that is not a member in their list, and a node becomes a member
/// only after its `end_join`. So the node itself refuses only for daemons that break this rule,
/// like the one here.
#[test]
fn joining_node_refuses_accepts() {
    fails_only_without(Mutant::ServesWhileJoining, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[0, 2]);
        let join = Join::begun(&cluster, After::Wiped, &[&a, &b]);
        let empty = majorityd_engine::node::operation::RecordPage {
            rows: Vec::new(),
            ..join.page(1).expect("a page")
        };
        assert!(join.merge(&empty), "the old data is gone");
        cluster.run_by(join.view.vid, 2, &x.message());
        let view = join.completed();
        // The same accept again. Node 2 has promised y by now.
        for (daemon, round) in [(&a, &mut x), (&b, &mut y)] {
            daemon.use_list(&view);
            round.resend();
            round.to(&[1, 2]);
        }
        one_holder(&x, &y)
    });
}

#[test]
fn merged_record_does_not_count_as_accepted() {
    fails_only_without(Mutant::MergeUnmarked, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0]);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[1, 2]);
        // Node 2 gets x's value from node 0, and y's promise from node 1.
        let view = Join::begun(&cluster, After::Kept, &[&a, &b]).completed();
        for (daemon, round) in [(&a, &mut x), (&b, &mut y)] {
            daemon.use_list(&view);
            round.resend();
            round.to(&[0, 2]);
        }
        one_holder(&x, &y)
    });
}

#[test]
fn copied_record_does_not_count_for_reads() {
    fails_only_without(Mutant::CopiedCounts, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0]);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[1, 2]);
        // Node 2 gets x's value by a merge, and y's promise, which was based on "absent".
        let view = Join::begun(&cluster, After::Kept, &[&a, &b, &c]).completed();
        c.use_list(&view);
        let read = cluster.holder(&c, &[0, 2]);
        b.use_list(&view);
        y.resend();
        y.to(&[0, 2]);
        guarantee(
            read.is_none() || !y.holds(),
            "x was read as the holder and did not release, but y got the lock",
        )
    });
}

#[test]
fn merged_stamps_restart_on_the_joining_node() {
    fails_only_without(Mutant::MergeKeepsTimes, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        // The clock of node 0 is behind and is corrected later. No other clock jumps.
        cluster.jump(0, -20);
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0, 1]);
        let join = Join::begun(&cluster, After::Wiped, &[&a, &b]);
        assert!(join.copy(0) && join.copy(1) && join.end());
        b.use_list(&join.promoted(&[0, 1, 2]));
        cluster.jump(0, 20);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 2]);
        one_holder(&x, &y)
    });
}
