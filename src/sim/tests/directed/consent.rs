//! By default, only a recovery that loses nothing begins by itself
//! (`docs/internals/design/recovery.md#consent-to-a-loss`).

use majorityd_engine::consensus::maintenance::bootstrap;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::members::EventKind;
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ALWAYS, Daemon, EVERY_SECOND, Link, PREPARE, TestCluster};
use super::lease_limits::settings;
use super::losses::{add, balance};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, guarantee};
use super::operators::{begin, plan, summary};
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::timers::finish;
use crate::world::disk::DiskSettings;

fn started(cluster: &TestCluster, id: u64, disks: Persistence) -> Daemon {
    let daemon =
        cluster.maintainer_with(id, MembershipSettings { recovery: RecoveryMode::Lossless, ..settings() });
    daemon.persists(disks);
    daemon
}

/// A cluster with a balance of 100.
fn founded(disks: Persistence) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = started(&cluster, 1, disks);
    cluster.start_reports(&daemon);
    cluster.advance(5_000);
    add(&cluster, &daemon, 100);
    (cluster, daemon)
}

fn recovers_by_itself(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    cluster.advance(RECOVERED);
    guarantee(daemon.cluster.reachable() == 3, "a plain power cut needs an operator")?;
    assert_eq!(balance(cluster, daemon).expect("it serves"), "100");
    assert_eq!(daemon.cluster.history.count(EventKind::PossibleLoss), 0);
    Ok(())
}

fn waits(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    cluster.advance(60_000);
    guarantee(balance(cluster, daemon).is_err(), "old data is served, and no operator has agreed")
}

#[test]
fn possible_loss_waits_for_an_operator() {
    for (disks, is_wiped) in [(EVERY_SECOND, false), (ALWAYS, true)] {
        fails_only_without(Mutant::LossNeedsNoConsent, || {
            let (cluster, a) = founded(disks);
            power_cut(
                &cluster,
                if is_wiped { [After::Kept, After::Wiped, After::Wiped] } else { SYNCED },
                &[&a],
            );
            waits(&cluster, &a)?;
            let summary = summary(&a);
            assert!(
                summary.contains("majorityd cluster recover") && summary.contains("allow_data_loss"),
                "{summary}"
            );
            assert_eq!(begin(&cluster, &a, &plan(&cluster, &a).id), Ok(true));
            cluster.advance(2_000);
            assert_eq!(balance(&cluster, &a).unwrap(), "100");
            Ok(())
        });
    }
}

#[test]
fn automatic_founding_is_no_consent_to_a_loss() {
    fails_only_without(Mutant::LossNeedsNoConsent, || {
        let (cluster, a) = founded(ALWAYS);
        power_cut(&cluster, [After::Wiped, After::Wiped, After::Wiped], &[&a]);
        waits(&cluster, &a)
    });
}

#[test]
fn bootstrap_founds_only_once() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let a = cluster
        .maintainer_with(1, MembershipSettings { bootstrap: false, founds_on_request: true, ..settings() });
    cluster.advance(1_000);
    let nodes = a.cluster.clone();
    finish(&cluster, async move { bootstrap::end_wait(&nodes).await }).expect("the servers are new");
    power_cut(&cluster, [After::Wiped, After::Wiped, After::Wiped], &[&a]);
    waits(&cluster, &a).unwrap();
}

/// The daemon has decided on a recovery without a loss. Two servers lose their data before they promise.
#[test]
fn attempt_judges_the_loss_again() {
    fails_only_without(Mutant::LossJudgedOnce, || {
        let (cluster, a) = founded(ALWAYS);
        (0..3).for_each(|node| a.link_for(node, PREPARE, Link::HoldRequest));
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.until("an attempt begins", || a.has_held(0));
        for node in 0..3 {
            a.link_for(node, PREPARE, Link::Open);
            if node > 0 {
                cluster.restart(node, After::Wiped, &[&a]);
            }
            a.deliver_held(node);
        }
        waits(&cluster, &a)
    });
}

#[test]
fn slow_server_is_awaited() {
    let (cluster, a) = founded(ALWAYS);
    a.kill();
    (0..3).for_each(|node| cluster.stop(node));
    let b = started(&cluster, 2, ALWAYS);
    for node in [2, 0, 1] {
        cluster.advance(60_000);
        cluster.restart(node, After::Kept, &[&b]);
    }
    recovers_by_itself(&cluster, &b).unwrap();
}

/// The servers' files have grown, so each rewrites its file when it has loaded it.
#[test]
fn rewrites_need_no_operator() {
    fails_only_without(Mutant::RewriteHidesPolicy, || {
        let (cluster, a) = founded(ALWAYS);
        a.persists(DiskSettings::ALWAYS.persistence(true));
        power_cut(&cluster, SYNCED, &[&a]);
        recovers_by_itself(&cluster, &a)
    });
}

/// No daemon reports the nodes' new incarnations before the power fails again.
#[test]
fn second_power_cut_needs_no_operator() {
    fails_only_without(Mutant::ReportsNeeded, || {
        let (cluster, mut daemon) = founded(ALWAYS);
        for id in [2, 3] {
            daemon.kill();
            power_cut(&cluster, SYNCED, &[]);
            daemon = started(&cluster, id, ALWAYS);
            recovers_by_itself(&cluster, &daemon)?;
        }
        Ok(())
    });
}

#[test]
fn power_cut_just_after_the_founding_needs_no_operator() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let a = started(&cluster, 1, ALWAYS);
    cluster.until("the cluster is founded", || a.cluster.reachable() == 3);
    add(&cluster, &a, 100);
    a.kill();
    power_cut(&cluster, SYNCED, &[]);
    recovers_by_itself(&cluster, &started(&cluster, 2, ALWAYS)).unwrap();
}
