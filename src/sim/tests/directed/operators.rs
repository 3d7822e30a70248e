//! An operator recovers the cluster, and ends the wait after that (`majorityd cluster recover`).

use std::sync::Arc;

use majorityd_engine::consensus::maintenance::recovery::{RecoveryMode, command};
use majorityd_engine::consensus::{
    DaemonFacts, Observer, RecoveryError, RecoveryLoss, RecoveryPlan, RecoveryState,
};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ALWAYS, Daemon, Link, TestCluster};
use super::daemons::not_both;
use super::losses::{add, balance, snapshots};
use super::nodes::{fails_only_without, guarantee};
use super::queues::cluster;
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::timers::{finish, maintained, maintained_on};

/// The first line of the status.
pub fn summary(daemon: &Daemon) -> String {
    let facts = DaemonFacts {
        cluster: String::new(),
        host: String::new(),
        version: "",
        proposer: daemon.cluster.proposer,
        started_unix_ms: 0,
        settings: Vec::new(),
    };
    Observer::new(daemon.cluster.clone(), facts, Arc::default()).status().summary
}

fn state(cluster: &TestCluster, daemon: &Daemon) -> RecoveryState {
    let nodes = daemon.cluster.clone();
    finish(cluster, async move { command::state(&nodes).await }).expect("a node answers")
}

pub fn plan(cluster: &TestCluster, daemon: &Daemon) -> RecoveryPlan {
    let RecoveryState::Needed(plan) = state(cluster, daemon) else { panic!("no recovery is needed") };
    plan
}

fn wait_id(cluster: &TestCluster, daemon: &Daemon) -> Option<String> {
    if let RecoveryState::Waiting { id, .. } = state(cluster, daemon) { Some(id) } else { None }
}

pub fn begin(cluster: &TestCluster, daemon: &Daemon, id: &str) -> Result<bool, RecoveryError> {
    let nodes = daemon.cluster.clone();
    let id = id.to_owned();
    finish(cluster, async move { command::begin(&nodes, &id).await })
}

fn end(cluster: &TestCluster, daemon: &Daemon, id: &str) -> Result<bool, RecoveryError> {
    let nodes = daemon.cluster.clone();
    let id = id.to_owned();
    finish(cluster, async move { command::end_wait(&nodes, &id).await })
}

/// Ends the wait after a recovery, if there is one.
pub fn end_wait(cluster: &TestCluster, daemon: &Daemon) {
    wait_id(cluster, daemon).into_iter().for_each(|id| assert_eq!(end(cluster, daemon, &id), Ok(true)));
}

/// Node 0 is in maintenance, and node 1 restarts with all its data.
fn outage(cluster: &TestCluster, daemon: &Daemon) {
    cluster.stop(0);
    cluster.restart(1, After::Kept, &[daemon]);
    cluster.advance(1_000);
}

#[test]
fn operator_recovers_without_a_node_in_maintenance() {
    let (cluster, a) = maintained_on(ALWAYS);
    add(&cluster, &a, 100);
    outage(&cluster, &a);
    for daemon in [&a, &cluster.maintainer(2, false)] {
        cluster.advance(2_000);
        let summary = summary(daemon);
        assert!(
            summary.contains("start node 0") && summary.contains("majorityd cluster recover"),
            "{summary}"
        );
    }
    let plan = plan(&cluster, &a);
    let sources: Vec<_> = plan.nodes.iter().map(|node| node.is_source).collect();
    assert_eq!(
        (sources, plan.outcome.loss, &plan.obstacle),
        (vec![false, true, true], RecoveryLoss::NotAsked, &None)
    );
    cluster.advance(60_000);
    assert_eq!(a.cluster.reachable(), 1, "a look at the plan changes nothing");
    assert_eq!(begin(&cluster, &a, &plan.id), Ok(true));
    cluster.advance(1_000);
    assert_eq!(balance(&cluster, &a).unwrap(), "100");
    assert_eq!(begin(&cluster, &a, &plan.id), Ok(false), "a repeat does nothing");
    assert!(summary(&a).contains("--end-wait"), "{}", summary(&a));
}

#[test]
fn operator_recovers_in_manual_mode() {
    let cluster = cluster();
    let a = cluster.maintainer_with_recovery(1, RecoveryMode::Manual);
    cluster.advance(1_000);
    power_cut(&cluster, SYNCED, &[&a]);
    cluster.advance(RECOVERED);
    assert!(summary(&a).contains("majorityd cluster recover"), "{}", summary(&a));
    assert_eq!(begin(&cluster, &a, &plan(&cluster, &a).id), Ok(true));
    cluster.advance(1_000);
    assert_eq!(a.cluster.reachable(), 3);
}

#[test]
fn operator_cannot_recover_with_a_minority() {
    let (cluster, a) = maintained();
    outage(&cluster, &a);
    cluster.stop(2);
    let plan = plan(&cluster, &a);
    assert!(matches!(begin(&cluster, &a, &plan.id), Err(RecoveryError::Obstacle(_))), "{plan:?}");
}

/// Node 1 loses its files after the operator has seen the plan: before the call, or before the daemon acts on it.
#[test]
fn plan_holds_only_while_the_servers_stay_as_they_are() {
    for has_called in [false, true] {
        let (cluster, a) = maintained();
        outage(&cluster, &a);
        cluster.advance(10_000);
        let plan = plan(&cluster, &a);
        if has_called {
            a.link_for(1, super::cluster::PREPARE, Link::Cut);
            assert_eq!(begin(&cluster, &a, &plan.id), Ok(true));
        }
        cluster.restart(1, After::Wiped, &[&a]);
        a.link(1, Link::Open);
        cluster.advance(60_000);
        assert_eq!(begin(&cluster, &a, &plan.id), Err(RecoveryError::Outdated));
        assert_eq!(a.view().list.recovery, None);
    }
}

#[test]
fn late_call_begins_no_later_recovery() {
    fails_only_without(Mutant::PlanOutlastsOutage, || {
        let (cluster, a) = maintained();
        outage(&cluster, &a);
        let first = plan(&cluster, &a);
        cluster.restart(0, After::Kept, &[&a]);
        cluster.advance(RECOVERED);
        outage(&cluster, &a);
        let _ = begin(&cluster, &a, &first.id);
        cluster.advance(RECOVERED);
        guarantee(
            a.view().list.loss != RecoveryLoss::NotAsked,
            "a node was left out that no operator has given up",
        )
    });
}

#[test]
fn late_call_ends_no_later_wait() {
    fails_only_without(Mutant::AnyWaitEnded, || {
        let (cluster, a) = maintained();
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        let first = wait_id(&cluster, &a).expect("it waits");
        assert_eq!([end(&cluster, &a, &first), end(&cluster, &a, &first)], [Ok(true), Ok(false)]);
        let before = snapshots(&cluster);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "the wait has ended");
        power_cut(&cluster, before, &[&a]);
        cluster.advance(RECOVERED);
        let _ = end(&cluster, &a, &first);
        let y = cluster.acquire(&a, "y", 60, 0);
        cluster.advance(1_000);
        not_both(a.relies(x.as_ref()), a.relies(y.lease().as_ref()))
    });
}

/// Daemon a has a warm promise with a value that the power cut loses. It hears nothing until the wait has ended.
#[test]
fn paused_daemon_learns_of_a_recovery_whose_wait_was_ended() {
    fails_only_without(Mutant::CutWaitDropsStamp, || {
        let (cluster, a) = maintained();
        add(&cluster, &a, 100);
        let before = snapshots(&cluster);
        add(&cluster, &a, 50);
        power_cut(&cluster, before, &[]);
        let b = cluster.maintainer(2, false);
        cluster.advance(10_000);
        end_wait(&cluster, &b);
        a.reconnect();
        cluster.advance(2_000);
        guarantee(add(&cluster, &a, 1) == 101, "a write builds on a value that no read shows")
    });
}
