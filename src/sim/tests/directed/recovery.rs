//! Recovery: too many nodes lose their data at once
//! (`docs/internals/protocol.md#when-a-majority-loses-its-data`).

use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::maintenance::rounds;
use majorityd_engine::consensus::members::change::MemberChange;
use majorityd_engine::consensus::members::{EventKind, MemberState, RecoveryLoss};
use majorityd_engine::lock::{Lease, LockError};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{ACCEPT, ClockError, Daemon, EXACT, Link, PAGE, TestCluster};
use super::daemons::{bootstrap, not_both};
use super::nodes::{DRAIN, TestNodes, fails_only_without, guarantee};

/// Time in milliseconds after which a recovery without missing nodes has ended, but not the wait
/// for leases.
pub const RECOVERED: u64 = 15_000;

/// The data of servers that sync each write, after a power cut.
pub const SYNCED: [After; 3] = [After::Kept, After::Kept, After::Kept];

/// Restarts all servers with the given data.
pub fn power_cut(cluster: &TestCluster, after: [After; 3], daemons: &[&Daemon]) {
    for (node, after) in (0..).zip(after) {
        cluster.restart(node, after, daemons);
    }
}

/// Checks that the cluster has recovered and waits for earlier leases to expire.
pub fn waits(maintainer: &Daemon) {
    let view = maintainer.view();
    assert!(!view.grants && view.list.recovery.is_some(), "it has been recovered: {view:?}");
    assert!(view.list.entries.iter().all(|entry| entry.state == MemberState::Member), "{view:?}");
}

/// Nodes 1 and 2 freeze. Node 2 is put out, and node 0 restarts before the daemon has read that list.
#[test]
fn reports_of_a_node_that_is_out_do_not_prevent_a_recovery() {
    fails_only_without(Mutant::OwnReportsBlockRecovery, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let stale = cluster.maintainer(1, false);
        let other = cluster.daemon(2, EXACT);
        cluster.start_reports(&stale);
        cluster.advance(3_000);
        (1..3).for_each(|node| stale.link(node, Link::Cut));
        other.link(2, Link::Cut);
        cluster.contact(&other);
        let out =
            MemberChange::PutOut { node: NodeIndex(2), was: stale.view().list.entries[2], drain: DRAIN };
        let nodes = other.cluster.clone();
        let changed = cluster.call(async move { rounds::change(&nodes, Some(out)).await });
        cluster.advance(100);
        assert_eq!(changed.ended(), Some(true));
        cluster.restart(0, After::Kept, &[&stale]);
        (1..3).for_each(|node| stale.link(node, Link::Open));
        assert_eq!(stale.view().list.entries[2].state, MemberState::Member, "it has missed the list");
        cluster.advance(RECOVERED + 5_000);
        guarantee(stale.view().list.recovery.is_some(), "no recovery begins")
    });
}

/// Node 0 restarts while node 2 joins, as in a rolling restart that is too fast.
#[test]
fn reports_of_a_joining_node_do_not_prevent_a_recovery() {
    fails_only_without(Mutant::OwnReportsBlockRecovery, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let daemon = cluster.maintainer(1, false);
        cluster.start_reports(&daemon);
        cluster.advance(3_000);
        daemon.link_for(0, PAGE, Link::Cut);
        cluster.restart(2, After::Wiped, &[&daemon]);
        cluster.advance(4_000);
        assert_eq!(daemon.view().list.entries[2].state, MemberState::Joining);
        cluster.restart(0, After::Kept, &[&daemon]);
        daemon.link(0, Link::Open);
        cluster.advance(RECOVERED + 5_000);
        guarantee(daemon.view().list.recovery.is_some(), "no recovery begins")
    });
}

// ---- during the wait

/// x gets the lock for 20 s. After `passed` milliseconds y tries to get it. A power cut removes
/// every record of y's lease. Then x extends.
fn lost_grant(cluster: &TestCluster, passed: u64) -> (Daemon, [Option<Lease>; 2], Daemon) {
    let (a, b) = (cluster.maintainer(1, false), cluster.daemon(2, EXACT));
    cluster.contact(&b);
    cluster.advance(1_000);
    let x = cluster.acquire(&a, "x", 20, 0).lease().expect("it was free");
    cluster.advance(passed);
    let [first, second] = [0, 1].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
    b.link(2, Link::Cut);
    let y = cluster.acquire(&b, "y", 60, 0).lease();
    power_cut(cluster, [first, second, After::Kept], &[&a]);
    cluster.advance(RECOVERED);
    waits(&a);
    let x = cluster.extend(&a, &x);
    cluster.advance(1_000);
    (a, [x.lease(), y], b)
}

#[test]
fn expired_lease_is_not_extended_during_recovery_wait() {
    fails_only_without(Mutant::ExtendsWhileRecovering, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, [x, y], b) = lost_grant(&cluster, 30_000);
        assert!(b.relies(y.as_ref()), "y got the expired lock");
        not_both(a.relies(x.as_ref()), b.relies(y.as_ref()))
    });
}

#[test]
fn valid_lease_is_extended_during_recovery_wait() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, [x, y], _) = lost_grant(&cluster, 1_000);
    assert!(y.is_none(), "x still holds the lock");
    assert!(a.relies(x.as_ref()), "x's lease never expired, so no other client can have got the lock");
}

/// Another daemon releases x's lease, x learns of that, and y gets the lock. Then a power cut loses both changes.
#[test]
fn lost_lease_is_not_extended_during_recovery_wait() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.maintainer(1, false), cluster.daemon(2, EXACT));
    cluster.contact(&b);
    cluster.advance(1_000);
    let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
    let files = super::losses::snapshots(&cluster);
    cluster.release(&b, &x);
    let y = cluster.acquire(&b, "y", 60, 0).lease();
    assert!(reclaim(&cluster, &a, &x, None).is_err(), "it was released");
    power_cut(&cluster, files, &[&a]);
    cluster.advance(RECOVERED);
    waits(&a);
    assert!(b.relies(y.as_ref()), "y has the lock");
    assert!(reclaim(&cluster, &a, &x, None).is_err(), "x has it, too");
}

fn reclaim(
    cluster: &TestCluster,
    daemon: &Daemon,
    lease: &Lease,
    id: Option<&str>,
) -> Result<Lease, LockError> {
    let locks = daemon.locks.clone();
    let lease = lease.clone();
    let id = id.map(str::to_owned);
    cluster.ask(daemon, |_, deadline| async move {
        locks.extend(&lease.name, lease.lease_id, None, id.as_deref(), deadline).await
    })
}

/// x holds the lock for 30 s, and everything restarts. Returns the new daemon, and the id in its refusal.
fn restart_under_lease(cluster: &TestCluster) -> (Daemon, Lease, String) {
    let old = cluster.maintainer(1, false);
    cluster.advance(1_000);
    let x = cluster.acquire(&old, "x", 30, 0).lease().expect("it was free");
    old.kill();
    power_cut(cluster, SYNCED, &[]);
    let new = cluster.maintainer(2, false);
    cluster.advance(RECOVERED);
    let Err(LockError::Recovering(wait)) = reclaim(cluster, &new, &x, None) else {
        panic!("it is not refused")
    };
    (new, x, wait.id().expect("a recovery has an id"))
}

#[test]
fn holder_reclaims_its_lease_at_a_new_daemon() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (daemon, mut x, id) = restart_under_lease(&cluster);
    while !daemon.view().grants {
        x = reclaim(&cluster, &daemon, &x, Some(&id)).expect("it is extended");
        cluster.advance(10_000);
    }
    assert!(daemon.relies(Some(&x)) && cluster.acquire(&daemon, "y", 30, 0).lease().is_none());
}

/// x's call is delayed. Its lease ends, y gets the lock, and a second power cut loses that.
#[test]
fn late_reclaim_revives_no_lease() {
    fails_only_without(Mutant::AnyRecoveryReclaims, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (daemon, x, id) = restart_under_lease(&cluster);
        cluster.advance(65_000);
        let files = super::losses::snapshots(&cluster);
        let y = cluster.acquire(&daemon, "y", 30, 0).lease().expect("the wait has ended");
        power_cut(&cluster, files, &[&daemon]);
        cluster.advance(RECOVERED);
        let _ = reclaim(&cluster, &daemon, &x, Some(&id));
        not_both(daemon.relies(reclaim(&cluster, &daemon, &x, None).ok().as_ref()), daemon.relies(Some(&y)))
    });
}

/// a's append is about to be accepted when its daemon pauses. After a power cut no node remembers
/// its promise, even if it syncs each write. b appends. Then a continues.
#[test]
fn rounds_end_with_a_recovery() {
    for has_synced in [false, true] {
        fails_only_without(Mutant::RoundsCrossRecovery, || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            // The clock of a hardly moves during its pause. The clock of b is behind, so its ballots
            // are lower than a's.
            let maintainer = cluster.maintainer(1, false);
            let a = cluster.daemon(2, ClockError { rate: 1, ..EXACT });
            let b = cluster.daemon(3, ClockError { behind_ms: 60_000, ..EXACT });
            cluster.advance(1_000);
            let before = [0, 1, 2].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
            (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldRequest));
            let one = cluster.append(&a, 1);
            power_cut(&cluster, if has_synced { SYNCED } else { before }, &[&maintainer, &a, &b]);
            cluster.advance(RECOVERED);
            waits(&maintainer);
            [&a, &b].into_iter().for_each(|daemon| daemon.cluster.views.install(maintainer.view()));
            let two = cluster.append(&b, 2);
            cluster.advance(1_000);
            assert_eq!(two.done(), Some(vec![2]), "the cluster accepts changes after the recovery");
            (0..3).for_each(|node| {
                a.link(node, Link::Open);
                a.deliver_held(node);
            });
            cluster.advance(1_000);
            assert!(one.done() != Some(vec![1, 2]), "a's round started before the other change");
            guarantee(cluster.numbers(&b).contains(&2), "a change accepted after the recovery was lost")
        });
    }
}

/// No node remembers x's lease after the power cut. An operator takes the cluster for a new one.
#[test]
fn bootstrap_does_not_end_the_wait_after_a_recovery() {
    fails_only_without(Mutant::RecoveredIsNew, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.maintainer(1, false);
        cluster.advance(1_000);
        let before = [0, 1, 2].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "it was free");
        power_cut(&cluster, before, &[&a]);
        cluster.advance(RECOVERED);
        waits(&a);
        bootstrap(&cluster, &a);
        cluster.advance(5_000);
        let y = cluster.acquire(&a, "y", 60, 0);
        cluster.advance(1_000);
        not_both(a.relies(x.as_ref()), a.relies(y.lease().as_ref()))
    });
}

// ---- which data is kept

/// No data was lost. So holders keep their locks, and the cluster reports that the latest writes
/// may be lost.
#[test]
fn power_cut_without_data_loss_keeps_everything() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let maintainer = cluster.maintainer(1, false);
    cluster.start_reports(&maintainer);
    cluster.advance(1_000);
    let x = cluster.acquire(&maintainer, "x", 60, 0).lease().expect("it was free");
    assert!(cluster.append(&maintainer, 1).done().is_some());
    power_cut(&cluster, [After::Kept, After::Kept, After::Kept], &[&maintainer]);
    cluster.advance(RECOVERED);
    waits(&maintainer);
    assert_eq!(maintainer.view().list.loss, RecoveryLoss::LatestWrites);
    assert_eq!(cluster.nodes_with_record(&maintainer, "l:lock"), [0, 1, 2]);
    let x = cluster.extend(&maintainer, &x).lease();
    assert!(maintainer.relies(x.as_ref()), "the daemon kept running, so the lease is still valid");
    assert_eq!(cluster.numbers(&maintainer), [1]);
    // During the wait no new lock is granted.
    let y = cluster.acquire(&maintainer, "y", 60, 0);
    assert!(y.lease().is_none(), "another client may hold a lease that was lost");
    cluster.advance(65_000);
    let y = cluster.acquire(&maintainer, "y", 60, 0);
    cluster.advance(1_000);
    assert!(maintainer.view().grants && y.lease().is_some(), "the wait is over, and so is the lease");
}

/// Nodes 0 and 1 accept the number 1. Then all nodes lose power, and one of those two loses its
/// data.
#[test]
fn recovery_copies_data_of_a_single_node() {
    fails_only_without(Mutant::RecoversUnmerged, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let maintainer = cluster.maintainer(1, false);
        let a = cluster.daemon(2, EXACT);
        cluster.advance(1_000);
        let before = cluster.nodes.snapshot(0);
        a.link(2, Link::Cut);
        assert_eq!(cluster.append(&a, 1).done(), Some(vec![1]));
        power_cut(&cluster, [After::Replaced(before), After::Kept, After::Kept], &[&maintainer]);
        cluster.advance(RECOVERED);
        waits(&maintainer);
        maintainer.link(1, Link::Cut);
        guarantee(cluster.numbers(&maintainer) == [1], "the recovery lost data that one node still had")
    });
}

/// x has released the lock, and the record was removed. Node 0 comes back with older data.
#[test]
fn recovery_detects_lost_writes_by_their_count() {
    fails_only_without(Mutant::CountsIgnored, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let maintainer = cluster.maintainer(1, false);
        cluster.start_reports(&maintainer);
        cluster.start_garbage_collection(&maintainer);
        cluster.advance(1_000);
        let x = cluster.acquire(&maintainer, "x", 60, 0).lease().expect("it was free");
        let before = cluster.nodes.snapshot(0);
        cluster.release(&maintainer, &x);
        cluster.advance(20_000);
        assert!(cluster.nodes_with_record(&maintainer, "l:lock").is_empty(), "the record is removed");
        power_cut(&cluster, [After::Replaced(before), After::Kept, After::Kept], &[&maintainer]);
        cluster.advance(RECOVERED + 5_000);
        waits(&maintainer);
        guarantee(
            cluster.nodes_with_record(&maintainer, "l:lock").is_empty(),
            "x released the lock, but holds it again",
        )
    });
}

/// Fewer than q nodes have kept all their data. So everything is merged, and the cluster reports
/// that more than the latest writes may be lost.
#[test]
fn recovery_merges_all_data_and_reports_loss() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let maintainer = cluster.maintainer(1, false);
    cluster.start_reports(&maintainer);
    cluster.advance(1_000);
    let before = [0, 1].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
    assert_eq!(cluster.append(&maintainer, 1).done(), Some(vec![1]));
    // Time for the nodes to report their write counts.
    cluster.advance(5_000);
    let [first, second] = before;
    power_cut(&cluster, [first, second, After::Kept], &[&maintainer]);
    cluster.advance(RECOVERED);
    waits(&maintainer);
    assert_eq!(maintainer.view().list.loss, RecoveryLoss::Anything);
    assert!(maintainer.cluster.history.events().iter().any(|event| event.kind == EventKind::PossibleLoss));
    assert_eq!(cluster.numbers(&maintainer), [1], "one node had it");
}

// ---- missing nodes

/// Nodes 1 and 2 accept the number 1. Then all nodes lose power, node 1 loses its data, and node 2
/// stays down for a minute.
fn one_comes_late(mode: RecoveryMode) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let maintainer = cluster.maintainer_with_recovery(1, mode);
    let a = cluster.daemon(2, EXACT);
    cluster.advance(1_000);
    let before = cluster.nodes.snapshot(1);
    a.link(0, Link::Cut);
    assert_eq!(cluster.append(&a, 1).done(), Some(vec![1]));
    cluster.stop(2);
    cluster.restart(0, After::Kept, &[&maintainer]);
    cluster.restart(1, After::Replaced(before), &[&maintainer]);
    cluster.advance(60_000);
    (cluster, maintainer)
}

#[test]
fn recovery_waits_for_a_missing_node() {
    fails_only_without(Mutant::RecoversWithQuorum, || {
        let (cluster, maintainer) = one_comes_late(RecoveryMode::Automatic);
        cluster.restart(2, After::Kept, &[&maintainer]);
        cluster.advance(RECOVERED);
        waits(&maintainer);
        guarantee(
            cluster.numbers(&maintainer) == [1],
            "the recovery lost data of node 2 although no operator allowed that",
        )
    });
}

#[test]
fn available_mode_recovers_without_missing_nodes() {
    let (cluster, maintainer) = one_comes_late(RecoveryMode::Available);
    let states = |maintainer: &Daemon| {
        maintainer.view().list.entries.iter().map(|entry| entry.state).collect::<Vec<_>>()
    };
    let view = maintainer.view();
    assert!(!view.grants && view.list.loss == RecoveryLoss::NotAsked, "{view:?}");
    assert_eq!(states(&maintainer), [MemberState::Member, MemberState::Member, MemberState::Out]);
    assert!(maintainer.cluster.history.events().iter().any(|event| event.kind == EventKind::PossibleLoss));
    assert!(cluster.numbers(&maintainer).is_empty(), "only node 2 had it");
    // The node joins like any other. Its old data is not restored.
    cluster.restart(2, After::Kept, &[&maintainer]);
    cluster.advance(RECOVERED);
    assert_eq!(states(&maintainer), [MemberState::Member; 3]);
    assert!(cluster.numbers(&maintainer).is_empty());
}

#[test]
fn manual_mode_does_not_recover() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let maintainer = cluster.maintainer_with_recovery(1, RecoveryMode::Manual);
    cluster.advance(1_000);
    let before = maintainer.view();
    power_cut(&cluster, [After::Kept, After::Kept, After::Kept], &[&maintainer]);
    cluster.advance(120_000);
    assert_eq!(maintainer.view(), before, "the daemon keeps the old list, by which no node may vote");
    assert_eq!(maintainer.cluster.reachable(), 0);
    let other = cluster.maintainer(2, false);
    cluster.advance(RECOVERED);
    waits(&other);
}
