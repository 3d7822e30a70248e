//! Which nodes may vote (`docs/internals/protocol.md#membership`).

use majorityd_engine::consensus::members::change::MemberChange;
use majorityd_engine::consensus::members::list_state::ListState;
use majorityd_engine::consensus::members::{MemberState, View};
use majorityd_engine::lock::change::LockChange;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::Operation;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{Incarnation, NodeIndex};
use majorityd_engine::types::token::Ballot;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::nodes::{
    DRAIN, TestNodes, ballot, each_is_enough, fails_only_without, first_list, founding, guarantee, one_holder,
};

#[test]
fn server_restarted_with_old_data_does_not_vote() {
    // The handshake compares run ids, and each batch compares replication ids. Either is enough.
    each_is_enough(&[Mutant::RestartUnnoticed, Mutant::CopiesUnnoticed], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let older = cluster.snapshot(0);
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0, 1]);
        cluster.restart(0, After::Replaced(older), &[&a, &b]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn emptied_node_with_the_list_does_not_vote() {
    // Such a node refuses to serve, and its answers do not count. Either is enough.
    each_is_enough(&[Mutant::ServesWithoutIncarnation, Mutant::IncarnationIgnored], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0, 1]);
        cluster.restart(0, After::Wiped, &[&a, &b]);
        cluster.put_list(0, founding(), &first_list(3));
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 2]);
        one_holder(&x, &y)
    });
}

/// The list that these nodes show as committed.
pub fn agreed(cluster: &TestNodes, nodes: &[u8]) -> Option<Ballot> {
    match ListState::of(&cluster.lists(nodes), cluster.size) {
        ListState::Committed { record, .. } => Some(record.vid),
        _ => None,
    }
}

fn next_list() -> majorityd_engine::consensus::members::MemberList {
    MemberChange::RaiseTtl { ttl_max_ms: 90_000 }.apply(&first_list(3)).expect("it is longer")
}

#[test]
fn member_list_ignores_nodes_without_incarnation() {
    fails_only_without(Mutant::IncarnationIgnored, || {
        let cluster = TestNodes::founded(3);
        let older = cluster.snapshot(0);
        let next = ballot(50, 1);
        cluster.put_list(0, next, &next_list());
        cluster.put_list(1, next, &next_list());
        assert_eq!(agreed(&cluster, &[0, 1]), Some(next));
        cluster.restart(0, After::Replaced(older), &[]);
        guarantee(
            agreed(&cluster, &[0, 2]).is_none(),
            "an old list is read as committed although a later one is",
        )
    });
}

#[test]
fn member_list_needs_a_quorum() {
    fails_only_without(Mutant::ListUncommitted, || {
        let cluster = TestNodes::founded(3);
        cluster.put_list(0, ballot(50, 1), &next_list());
        let earlier = agreed(&cluster, &[0, 1]);
        let later = agreed(&cluster, &[1, 2]);
        guarantee(earlier <= later, "a daemon uses an older list than another daemon did before")
    });
}

#[test]
fn quorum_does_not_wait_for_a_node_with_another_list() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let daemon = cluster.daemon(1, EXACT);
    let lease = cluster.acquire(&daemon, "x", 60, 0).lease().expect("it was free");
    // No task of this daemon reads the list again.
    cluster.nodes.put_list(0, ballot(50, 1), &next_list());
    let extended = cluster.extend(&daemon, &lease).ended();
    assert!(extended.is_some_and(|lease| lease.is_ok()), "without time passing");
}

#[test]
fn late_found_removes_no_incarnation() {
    fails_only_without(Mutant::FoundUnchecked, || {
        let cluster = TestNodes::unused(3);
        let late = Operation::Found { founding: founding(), incarnation: 33, run: String::new() };
        (0..3).for_each(|node| cluster.put_list(node, founding(), &first_list(3)));
        // Another daemon starts the founding again, and gives node 2 its incarnation id.
        let over = ballot(50, 2);
        let mut list = first_list(3);
        list.entries[2].incarnation = Incarnation(44);
        cluster.put_list(2, over, &list);
        cluster.run(2, &Operation::Found { founding: over, incarnation: 44, run: String::new() });
        cluster.run(2, &late);
        let answers = cluster.lists(&[2]);
        guarantee(
            list.counts(NodeIndex(2), answers[0].incarnation),
            "a late message replaced the incarnation id of a member",
        )
    });
}

// ---- nodes that are `out`

/// Node 2 is down for a long time. Meanwhile x releases the lock, and the record is removed. Then
/// node 2 comes back with its old data.
fn gone_for_long(cluster: &TestCluster) -> (Daemon, Vec<u8>) {
    let maintainer = cluster.maintainer(1, false);
    cluster.start_reports(&maintainer);
    cluster.start_garbage_collection(&maintainer);
    cluster.advance(1_000);
    let x = cluster.acquire(&maintainer, "x", 60, 0).lease().expect("it was free");
    cluster.stop(2);
    cluster.release(&maintainer, &x);
    cluster.advance(30_000);
    let left = cluster.nodes_with_record(&maintainer, "l:lock");
    (maintainer, left)
}

fn state_of_node_2(maintainer: &Daemon) -> MemberState {
    maintainer.view().list.entries[2].state
}

#[test]
fn unreachable_node_does_not_stop_garbage_collection() {
    fails_only_without(Mutant::NeverOut, || {
        let (_, left) = gone_for_long(&TestCluster::on(TestNodes::founded(3)));
        guarantee(left.is_empty(), "records without a value stay while a node is down")
    });
}

#[test]
fn returning_node_joins_again() {
    fails_only_without(Mutant::KeepsOldData, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (maintainer, _) = gone_for_long(&cluster);
        assert_eq!(state_of_node_2(&maintainer), MemberState::Out);
        cluster.restart(2, After::Kept, &[&maintainer]);
        cluster.advance(10_000);
        assert_eq!(state_of_node_2(&maintainer), MemberState::Member);
        maintainer.link(1, Link::Cut);
        let z = cluster.acquire(&maintainer, "z", 60, 0);
        cluster.advance(1_000);
        guarantee(
            z.lease().is_some(),
            "x released the lock and the record was removed, but x holds the lock again",
        )
    });
}

/// A daemon finds that node 2 was unreachable for a long time. Before it changes the member list,
/// node 2 is back and node 1 loses its data.
#[test]
fn no_node_is_put_out_below_a_quorum() {
    fails_only_without(Mutant::OutBelowQuorum, || {
        let cluster = TestNodes::founded(3);
        let b = cluster.daemon(2, 200);
        cluster.restart(1, After::Wiped, &[&b]);
        let entries = first_list(3).entries;
        let joining = MemberChange::Rejoin { node: NodeIndex(1), was: entries[1], fresh: Incarnation(9) };
        let joining = joining.apply(&first_list(3)).expect("it was a member");
        let out = MemberChange::PutOut { node: NodeIndex(2), was: entries[2], drain: DRAIN }.apply(&joining);
        let list = out.unwrap_or(joining);
        let vid = ballot(50, 9);
        cluster.all().into_iter().for_each(|node| cluster.put_list(node, vid, &list));
        b.use_list(&View { vid, list, grants: true });
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&cluster.all());
        guarantee(y.holds(), "only node 1 has lost its data, but locks can't be acquired")
    });
}
