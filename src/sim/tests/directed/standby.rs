//! Idle daemons (`docs/internals/design/maintenance.md#duty-and-standby`), and their readiness.

use majorityd_engine::consensus::duty::Role;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::members::MemberState;
use majorityd_engine::consensus::{EventKind, Readiness, ReadinessCheck};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;
use majorityd_engine::types::limits::ROSTER_SIZE;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use super::cluster::{ACCEPT, Daemon, END_JOIN, Link, TestCluster};
use super::nodes::{TestNodes, fails_only_without, guarantee};

const SERVERS: [u8; 3] = [0, 1, 2];

fn start(cluster: &TestCluster, id: u64, servers: &[u8]) -> Daemon {
    let settings = MembershipSettings { bootstrap: true, ..Default::default() };
    let daemon = cluster.maintainer_of(id, settings, servers);
    cluster.start_reports(&daemon);
    daemon
}

/// The daemons on duty, and one that stands by.
fn idle_cluster() -> (TestCluster, Vec<Daemon>, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(7));
    let on_duty: Vec<_> = (1..=ROSTER_SIZE as u64).map(|id| start(&cluster, id, &SERVERS)).collect();
    cluster.advance(5_000);
    let idle = start(&cluster, 9, &SERVERS);
    cluster.advance(8_000);
    assert!(on_duty.iter().all(|daemon| daemon.cluster.duty.is_on()));
    assert_eq!(idle.cluster.duty.role(), Role::Standby);
    (cluster, on_duty, idle)
}

/// Batches that the daemon has sent to node 0.
fn batches(daemon: &Daemon) -> u64 {
    daemon.cluster.batchers()[0].meter().operations.snapshot().count()
}

#[test]
fn daemon_in_standby_asks_rarely() {
    let (cluster, on_duty, idle) = idle_cluster();
    for daemon in [&on_duty[0], &idle] {
        daemon.workflows.start_chores();
        daemon.queues.start_reminders();
    }
    let before = (batches(&on_duty[0]), batches(&idle));
    cluster.advance(600_000);
    let of_duty = batches(&on_duty[0]) - before.0;
    let of_standby = batches(&idle) - before.1;
    assert!(of_standby * 12 < of_duty, "{of_standby} batches in standby, {of_duty} on duty");
}

#[test]
fn first_call_needs_no_wait_after_the_list_has_changed() {
    let (cluster, on_duty, idle) = idle_cluster();
    cluster.restart(1, After::Wiped, &on_duty.iter().collect::<Vec<_>>());
    while on_duty[0].cluster.reachable() < 3 {
        cluster.advance(100);
    }
    let call = cluster.append(&idle, 1);
    cluster.advance(100);
    assert_eq!(call.done(), Some(vec![1]));
}

#[test]
fn daemon_in_standby_takes_over() {
    fails_only_without(Mutant::StandsByForever, || {
        let (cluster, on_duty, idle) = idle_cluster();
        on_duty[0].kill();
        cluster.advance(10_000);
        guarantee(idle.cluster.duty.is_on(), "too few daemons are on duty")
    });
}

#[test]
fn daemon_that_shuts_down_leaves_the_roster() {
    let (cluster, on_duty, idle) = idle_cluster();
    on_duty[0].workflows.start_chores();
    on_duty[0].queues.shut_down();
    cluster.advance(12_000);
    assert!(idle.cluster.duty.is_on() && !on_duty[0].cluster.duty.is_on());
}

/// Nodes that no daemon has reached for five seconds are put out here, so the others lose the node in turn.
#[test]
fn node_that_only_an_idle_daemon_reaches_stays_a_member() {
    let (cluster, on_duty, idle) = idle_cluster();
    for daemon in &on_duty {
        daemon.link(2, Link::Cut);
        cluster.advance(10_000);
    }
    cluster.advance(30_000);
    assert_eq!((idle.cluster.reachable(), idle.cluster.history.count(EventKind::PutOut)), (3, 0));
}

#[test]
fn idle_daemon_lets_a_server_join_that_no_other_daemon_reaches() {
    let (cluster, on_duty, idle) = idle_cluster();
    cluster.restart(2, After::Wiped, &[&idle]);
    on_duty.iter().for_each(|daemon| daemon.link(2, Link::Cut));
    cluster.advance(30_000);
    assert_eq!(idle.cluster.reachable(), 3);
}

#[test]
fn idle_daemon_restarts_a_stalled_join_that_no_other_daemon_reaches() {
    let (cluster, on_duty, idle) = idle_cluster();
    on_duty.iter().for_each(|daemon| daemon.link_for(2, END_JOIN, Link::Cut));
    cluster.restart(2, After::Wiped, &on_duty.iter().chain([&idle]).collect::<Vec<_>>());
    cluster.advance(5_000);
    assert_eq!(on_duty[0].view().list.entries[2].state, MemberState::Joining);
    on_duty.iter().for_each(|daemon| daemon.link(2, Link::Cut));
    cluster.advance(45_000);
    assert_eq!(idle.cluster.reachable(), 3);
}

#[test]
fn missed_write_of_an_idle_daemon_is_repaired() {
    fails_only_without(Mutant::WritesInStandby, || {
        let (cluster, on_duty, idle) = idle_cluster();
        idle.link_for(2, ACCEPT, Link::Cut);
        assert!(cluster.append(&idle, 1).done().is_some());
        idle.link(2, Link::Open);
        cluster.advance(5_000);
        let repaired = |daemon: &Daemon| daemon.cluster.meter.maintenance.repaired.get();
        guarantee(on_duty.iter().chain([&idle]).map(repaired).sum::<u64>() > 0, "a node lacks a write")
    });
}

/// All daemons on duty die. The names of two servers lead to empty ones for their successor. It starts at each
/// moment between two checks of the idle daemon.
#[test]
fn cluster_of_idle_daemons_is_not_recovered() {
    fails_only_without(Mutant::StandbyOverlooked, || {
        (0..7).try_for_each(|delay| {
            let (cluster, on_duty, _idle) = idle_cluster();
            cluster.advance(delay * 1_000);
            on_duty.iter().for_each(Daemon::kill);
            let second = cluster.resolving(10, &SERVERS, &[0, 4, 5]);
            cluster.advance(30_000);
            guarantee(
                second.cluster.history.count(EventKind::Recovered) == 0,
                "a living cluster was recovered",
            )
        })
    });
}

/// A machine that was restored from a snapshot shows too few writes. This covers each moment between two checks.
#[test]
fn idle_daemon_learns_the_counts_when_a_connection_breaks() {
    let (cluster, on_duty, idle) = idle_cluster();
    let incarnation = idle.view().list.entries[0].incarnation;
    let expected = |daemon: &Daemon| daemon.cluster.batchers()[0].expected_writes(incarnation);
    for number in 0..5 {
        assert!(cluster.append(&on_duty[0], number).done().is_some());
        cluster.advance(1_600);
        idle.cluster.on_connection_change();
        cluster.advance(25);
        assert!(idle.cluster.duty.stands_by());
        assert_eq!(expected(&idle), expected(&on_duty[0]));
    }
}

#[test]
fn idle_daemon_follows_a_join_and_a_recovery() {
    let (cluster, on_duty, idle) = idle_cluster();
    let all: Vec<_> = on_duty.iter().chain([&idle]).collect();
    cluster.restart(2, After::Wiped, &all);
    cluster.advance(4_000);
    assert_eq!((idle.cluster.reachable(), idle.cluster.history.notes(NodeIndex(2)).joins), (3, 1));
    (1..3).for_each(|server| cluster.restart(server, After::Wiped, &all));
    cluster.advance(100_000);
    assert!(idle.cluster.reachable() == 3 && idle.view().grants);
}

// ---- readiness

/// Follows the readiness of a daemon. The returned function takes all states since its last call.
fn watch(daemon: &Daemon) -> impl Fn() -> Vec<Readiness> + use<> {
    let states = Arc::new(Mutex::new(Vec::new()));
    let mut check = ReadinessCheck::new(daemon.cluster.clone());
    let runtime = daemon.cluster.runtime.clone();
    let seen = states.clone();
    let task = async move {
        loop {
            let state = check.update().await;
            seen.lock().push(state);
            runtime.sleep(Duration::from_millis(250)).await;
        }
    };
    daemon.cluster.runtime.spawner.spawn(task.boxed());
    move || {
        let mut states = std::mem::take(&mut *states.lock());
        states.dedup();
        states
    }
}

#[test]
fn all_daemons_stay_ready_without_a_quorum() {
    let (cluster, on_duty, idle) = idle_cluster();
    let watches = [watch(&on_duty[0]), watch(&idle)];
    cluster.advance(1_000);
    (1..3).for_each(|server| cluster.stop(server));
    cluster.advance(20_000);
    for states in watches {
        assert_eq!(states(), [Readiness::Serves, Readiness::AsGoodAsOthers]);
    }
    let states = watch(&start(&cluster, 10, &SERVERS));
    cluster.advance(5_000);
    assert_eq!(states(), [Readiness::Starting, Readiness::AsGoodAsOthers]);
}

#[test]
fn daemon_without_a_quorum_gives_way_to_others() {
    let (cluster, _on_duty, _idle) = idle_cluster();
    (4..7).for_each(|server| cluster.stop(server));
    for (id, servers, expected) in
        [(10, [0, 5, 6], Readiness::OthersServe), (11, [4, 5, 6], Readiness::Isolated)]
    {
        let states = watch(&start(&cluster, id, &servers));
        cluster.advance(10_000);
        assert_eq!(states(), [Readiness::Starting, expected]);
    }
}

#[test]
fn daemon_that_awaits_the_bootstrap_is_ready() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let settings = MembershipSettings { founds_on_request: true, ..Default::default() };
    let states = watch(&cluster.maintainer_with(1, settings));
    cluster.advance(5_000);
    assert_eq!(states(), [Readiness::Starting, Readiness::AsGoodAsOthers]);
}
