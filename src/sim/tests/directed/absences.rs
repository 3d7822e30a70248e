//! A node that the daemons put out has lost nothing, so the cluster still bears one failure
//! (`docs/internals/design/membership.md#nodes-that-are-out`).

use majorityd_engine::consensus::members::{EventKind, MemberState};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{ACCEPT, ALWAYS, Daemon, END_JOIN, EXACT, Link, MERGE, PAGE, TestCluster};
use super::losses::{add, balance};
use super::nodes::{ScenarioResult, fails_only_without, fails_without_any, guarantee};
use super::operators::end_wait;
use super::queues::{done, put, remember, reserve};
use super::recovery::RECOVERED;
use super::timers::maintained_on;

const ABSENT: NodeIndex = NodeIndex(2);

/// Node 1 misses a write, and no daemon notes that. An item is acked while node 2 is unreachable, and node 2 is put
/// out. Unless `drains`, the drain makes no progress.
fn put_out(drains: bool) -> (TestCluster, Daemon) {
    let (cluster, a) = maintained_on(ALWAYS);
    cluster.start_garbage_collection(&a);
    remember(&cluster, &a, 1);
    put(&cluster, &a, "mail");
    let writer = cluster.daemon(2, EXACT);
    writer.use_list_of(&a);
    writer.link(1, Link::Cut);
    add(&cluster, &writer, 100);
    writer.kill();
    a.disconnect_from(2);
    if !drains {
        a.link_for(0, PAGE, Link::Cut);
    }
    done(&cluster, &a);
    cluster.until("node 2 is put out", || a.view().list.entries[2].state == MemberState::Out);
    // Time for garbage collection.
    cluster.advance(30_000);
    (cluster, a)
}

/// Node 0 comes back empty, and node 2 is reachable again.
fn lose_a_node(cluster: &TestCluster, daemon: &Daemon) {
    cluster.restart(0, After::Wiped, &[daemon]);
    daemon.reconnect();
    (0..3).for_each(|node| daemon.link(node, Link::Open));
}

fn has_lost_nothing(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    cluster.advance(2 * RECOVERED);
    end_wait(cluster, daemon);
    assert_eq!(daemon.cluster.reachable(), 3, "all nodes are members again");
    guarantee(balance(cluster, daemon).is_ok_and(|sum| sum == "100"), "an acknowledged write is lost")?;
    guarantee(reserve(cluster, daemon, 30).is_none(), "an acked item is delivered again")
}

#[test]
fn drained_node_brings_nothing_back() {
    fails_without_any(&[Mutant::DrainedNodeMerged, Mutant::RemovedUndrained], || {
        let (cluster, a) = put_out(true);
        assert!(a.view().list.is_drained(ABSENT));
        assert!(
            cluster.nodes.snapshot(1).iter().all(|(key, _)| !key.ends_with(b"mail")),
            "the garbage is gone"
        );
        lose_a_node(&cluster, &a);
        has_lost_nothing(&cluster, &a)?;
        guarantee(a.cluster.history.count(EventKind::PossibleLoss) == 0, "a loss is reported")
    });
}

#[test]
fn garbage_stays_until_the_drain_has_ended() {
    fails_only_without(Mutant::ForgottenBeforeDrain, || {
        let (cluster, a) = put_out(false);
        lose_a_node(&cluster, &a);
        has_lost_nothing(&cluster, &a)
    });
}

#[test]
fn node_that_is_back_before_its_drain_keeps_its_data() {
    fails_only_without(Mutant::EmptiedBeforeDrain, || {
        let (cluster, a) = put_out(false);
        a.reconnect();
        cluster.advance(3_000);
        lose_a_node(&cluster, &a);
        has_lost_nothing(&cluster, &a)
    });
}

#[test]
fn node_that_is_back_before_its_drain_gets_what_it_has_missed() {
    let (cluster, a) = put_out(false);
    put(&cluster, &a, "while-out");
    a.reconnect();
    cluster.advance(5_000);
    assert_eq!(cluster.nodes_with_record(&a, "q:jobs\x1fwhile-out"), [0, 1, 2]);
}

#[test]
fn drained_node_may_be_joining_when_another_fails() {
    let (cluster, a) = put_out(true);
    a.reconnect();
    a.link_for(2, MERGE, Link::Cut);
    cluster.until("node 2 begins to join", || a.view().list.entries[2].state == MemberState::Joining);
    lose_a_node(&cluster, &a);
    assert_eq!(has_lost_nothing(&cluster, &a), Ok(()));
}

/// Node 1 misses all accepts after the copy to node 2. If that could make node 2 a member, nodes 0 and 2 would take a
/// write. Then both come back empty.
#[test]
fn member_that_missed_a_promotion_does_not_take_the_node_for_drained() {
    fails_only_without(Mutant::PromotedWhileAbsent, || {
        let (cluster, a) = put_out(true);
        a.reconnect();
        a.link_for(2, END_JOIN, Link::HoldRequest);
        cluster.until("the copy is complete", || a.has_held(2));
        a.link_for(1, ACCEPT, Link::Cut);
        a.deliver_held(2);
        cluster.advance(2_000);
        let is_written = cluster.append(&a, 1).done().is_some();
        a.kill();
        [0, 2].into_iter().for_each(|node| cluster.restart(node, After::Wiped, &[]));
        let b = cluster.maintainer(3, false);
        b.persists(ALWAYS);
        cluster.advance(RECOVERED);
        guarantee(!(is_written && b.view().list.has_lost_nothing()), "a lost write is not reported")
    });
}

#[test]
fn another_daemon_takes_over_the_drain() {
    let (cluster, a) = put_out(false);
    a.kill();
    cluster.stop(2);
    let b = cluster.full_daemon(3);
    cluster.until("the drain ends", || {
        b.cluster.views.current().is_some_and(|view| view.list.is_drained(ABSENT))
    });
}

/// The daemon dies after it has begun to empty node 2, or when the copy to it is complete.
#[test]
fn interrupted_recovery_brings_nothing_back() {
    let scenario = |step| {
        let (cluster, a) = put_out(true);
        lose_a_node(&cluster, &a);
        a.link_for(2, step, Link::HoldRequest);
        cluster.until("the recovery begins", || a.has_held(2));
        a.kill();
        has_lost_nothing(&cluster, &cluster.maintainer(3, false))
    };
    fails_only_without(Mutant::HalfFilledTrusted, || scenario(MERGE));
    assert_eq!(scenario(END_JOIN), Ok(()));
}
