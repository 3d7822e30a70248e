//! A daemon raises a lower level by itself (`docs/internals/design/membership.md#the-level`).

use majorityd_engine::consensus::members::{ClusterLevel, LevelStatus, MemberList};
use majorityd_engine::node::operation::{DaemonReport, Operation};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::level::Level;
use majorityd_engine::types::token::Ballot;

use super::cluster::{BEGIN_JOIN, Daemon, EXACT, Link, TestCluster};
use super::nodes::{TestNodes, ballot, fails_only_without, fails_without_any, first_list, guarantee};
use super::recovery::{RECOVERED, SYNCED, power_cut};

const LOW: Level = Level(8);
const ALL: [u8; 3] = [0, 1, 2];
/// Longer than a daemon counts as running after its last report, in milliseconds.
const FORGOTTEN: u64 = 17_000;

fn low_list() -> Ballot {
    ballot(2, 9)
}

/// A cluster with a lower level and without a daemon. Its register of numbers has a 1.
fn low_cluster() -> TestCluster {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let writer = cluster.daemon(50, EXACT);
    assert!(cluster.append(&writer, 1).done().is_some());
    writer.kill();
    let list = MemberList { level: ClusterLevel { number: LOW, since: "0.15.0".into() }, ..first_list(3) };
    ALL.into_iter().for_each(|node| cluster.nodes.put_list(node, low_list(), &list));
    cluster
}

/// A daemon that supports this level reports to all nodes.
fn report(cluster: &TestCluster, host: &str, level: Level) {
    let daemon =
        format!(r#"{{"proposer":"aa","host":"{host}","version":"1","started_unix_ms":1,"level":{level}}}"#);
    let report = Operation::Report(DaemonReport { daemon, ..DaemonReport::default() });
    ALL.into_iter().for_each(|node| _ = cluster.nodes.run_by(low_list(), node, &report));
}

fn stored_levels(cluster: &TestCluster) -> Vec<Level> {
    cluster.nodes.lists(&ALL).iter().filter_map(|answer| Some(answer.list()?.level.number)).collect()
}

fn serves(daemon: &Daemon) -> bool {
    daemon.cluster.views.current().is_some()
}

#[test]
fn level_is_raised_beside_daemons_that_support_it() {
    let cluster = low_cluster();
    report(&cluster, "predecessor", Level::LATEST);
    let daemon = cluster.maintainer(1, false);
    cluster.advance(1_000);
    assert_eq!(stored_levels(&cluster), [Level::LATEST; 3]);
    assert_eq!(cluster.numbers(&daemon), [1]);
}

#[test]
fn raise_waits_for_outdated_daemons() {
    fails_without_any(&[Mutant::LowerLevelServed, Mutant::RaiseIgnoresDaemons], || {
        let cluster = low_cluster();
        report(&cluster, "old", LOW);
        let daemon = cluster.maintainer(1, false);
        for _ in 0..30 {
            cluster.advance(1_000);
            report(&cluster, "old", LOW);
        }
        guarantee(stored_levels(&cluster) == [LOW; 3], "a running daemon was shut out")?;
        guarantee(!serves(&daemon), "the daemon stores values that a running one misreads")?;
        let outdated = vec!["old (version 1)".to_owned()];
        assert_eq!(daemon.cluster.history.lower_level(), Some(LevelStatus { level: LOW, outdated }));
        assert!(daemon.cluster.describe_problems().contains("old (version 1)"));
        cluster.advance(FORGOTTEN);
        assert_eq!((daemon.cluster.history.lower_level(), daemon.cluster.history.problem()), (None, None));
        assert_eq!(cluster.numbers(&daemon), [1]);
        Ok(())
    });
}

#[test]
fn problem_names_few_of_many_outdated_daemons() {
    let cluster = low_cluster();
    (0..50).for_each(|pod| report(&cluster, &format!("pod-{pod}"), LOW));
    let daemon = cluster.maintainer(1, false);
    cluster.advance(1_000);
    let problem = daemon.cluster.history.problem().expect("the daemon waits");
    assert!(problem.contains("pod-10 (version 1) and 47 more."), "{problem}");
}

/// The last report of the stopped daemon lies a day in the future.
#[test]
fn clocks_that_go_back_do_not_delay_the_raise() {
    let cluster = low_cluster();
    report(&cluster, "old", LOW);
    ALL.into_iter().for_each(|node| cluster.nodes.jump(node, -86_400));
    let daemon = cluster.maintainer(1, false);
    cluster.advance(FORGOTTEN);
    assert!(serves(&daemon), "{}", daemon.cluster.describe_problems());
}

#[test]
fn level_is_raised_without_one_node() {
    let cluster = low_cluster();
    cluster.stop(0);
    let daemon = cluster.maintainer(1, false);
    cluster.advance(3_000);
    assert_eq!(cluster.numbers(&daemon), [1]);
}

#[test]
fn daemons_that_start_together_raise_the_level() {
    let cluster = low_cluster();
    let daemons: Vec<_> = (1..=16).map(|id| cluster.maintainer(id, false)).collect();
    cluster.until("all daemons serve", || daemons.iter().all(serves));
}

/// The daemon dies after each of its messages. Then nothing happens, a node stops, or all nodes restart.
#[test]
fn raise_outlasts_an_interruption_at_any_message() {
    let aftermaths: [fn(&TestCluster); 3] =
        [|_| {}, |cluster| cluster.stop(0), |cluster| power_cut(cluster, SYNCED, &[])];
    let mut raised_nodes = Vec::new();
    for calls in 1..=6 {
        for aftermath in aftermaths {
            let cluster = low_cluster();
            let first = cluster.maintainer(1, false);
            first.pause_after_prepare(calls);
            cluster.until("the raise gets that far", || first.is_paused());
            assert!(!serves(&first), "after {calls} calls");
            first.kill();
            raised_nodes.push(stored_levels(&cluster).iter().filter(|level| **level > LOW).count());
            aftermath(&cluster);
            let second = cluster.maintainer(2, false);
            cluster.until("the next daemon serves", || serves(&second));
            assert_eq!(cluster.numbers(&second), [1], "after {calls} calls");
        }
    }
    raised_nodes.dedup();
    assert_eq!(raised_nodes, [0, 1, 2, 3], "the write has further steps");
}

#[test]
fn recovery_raises_the_level_with_its_first_write() {
    fails_only_without(Mutant::RecoveryKeepsLevel, || {
        let cluster = low_cluster();
        power_cut(&cluster, SYNCED, &[]);
        let daemon = cluster.maintainer(1, false);
        ALL.into_iter().for_each(|node| daemon.link_for(node, BEGIN_JOIN, Link::HoldRequest));
        cluster.until("the recovery has written its list", || daemon.has_held(0));
        guarantee(stored_levels(&cluster) == [Level::LATEST; 3], "an outdated daemon can serve this list")?;
        daemon.kill();
        let next = cluster.maintainer(2, false);
        cluster.advance(2 * RECOVERED);
        assert_eq!(cluster.numbers(&next), [1]);
        Ok(())
    });
}

/// The machines are restored from snapshots with the lower level. Each server has joined since, so no count of
/// writes is comparable.
#[test]
fn raise_hides_no_rollback() {
    fails_only_without(Mutant::AnyListRaised, || {
        let cluster = low_cluster();
        let restore =
            |node: u8, data| cluster.nodes.servers[usize::from(node)].edit(|keyspace| *keyspace = data);
        let snapshots = ALL.map(|node| cluster.nodes.snapshot(node));
        let daemon = cluster.maintainer(1, false);
        cluster.advance(3_000);
        for node in ALL.into_iter().cycle().take(6) {
            restore(node, Default::default());
            cluster.advance(3_000);
        }
        assert!(cluster.append(&daemon, 2).done().is_some());
        ALL.into_iter().zip(snapshots).for_each(|(node, data)| restore(node, data));
        cluster.advance(10_000);
        guarantee(!serves(&daemon), "the daemon serves data that lacks an acknowledged write")
    });
}
