//! Promises stay out of the append-only file (`docs/internals/design/durability.md#unsaved-promises`).

use majorityd_engine::consensus::members::RecoveryLoss;
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::nodes::{TestNodes, fails_only_without, fails_without_any, guarantee};
use super::recovery::{RECOVERED, SYNCED, power_cut, waits};

/// Gets promises from all nodes for a change whose accept stays under way.
pub fn prepare_only(cluster: &TestCluster, daemon: &Daemon, change: impl FnOnce()) {
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldRequest));
    change();
    cluster.advance(100);
    assert!(daemon.has_held(0), "a quorum has promised");
}

/// Whether a restart of node 0 leaves its data as it is.
fn has_saved_all(cluster: &TestCluster) -> bool {
    let before = cluster.nodes.snapshot(0);
    cluster.nodes.servers[0].restart(After::Kept);
    cluster.nodes.snapshot(0) == before
}

#[test]
fn promises_are_not_saved() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    prepare_only(&cluster, &a, || drop(cluster.append(&a, 1)));
    assert!(!has_saved_all(&cluster), "the prepare has waited for the disk");
}

/// The nodes count promises and accepts in turn, and then only promises. They learn each other's counts.
#[test]
fn power_cut_loses_only_promises() {
    fails_without_any(
        &[Mutant::AcceptsUnsaved, Mutant::SavedCountLags, Mutant::ExpectsUnsavedWrites],
        || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            let maintainer = cluster.maintainer(1, false);
            let others = [2, 3, 4].map(|id| cluster.daemon(id, EXACT));
            cluster.start_reports(&maintainer);
            cluster.advance(1_000);
            (1..=3).for_each(|number| assert!(cluster.append(&maintainer, number).done().is_some()));
            for daemon in &others {
                cluster.start_reports(daemon);
                prepare_only(&cluster, daemon, || drop(cluster.append(daemon, 4)));
            }
            cluster.advance(3_000);
            others.iter().for_each(Daemon::kill);
            power_cut(&cluster, SYNCED, &[&maintainer]);
            cluster.advance(RECOVERED);
            waits(&maintainer);
            guarantee(cluster.numbers(&maintainer) == [1, 2, 3], "an acknowledged write is lost")?;
            guarantee(maintainer.view().list.loss == RecoveryLoss::LatestWrites, "it reports a loss of data")
        },
    );
}

/// b has promises from nodes 0 and 1, and the machine of node 1 goes back to before. a has a warm promise, and
/// knows only from b's report that node 1 has changed since.
#[test]
fn server_that_went_back_by_a_promise_does_not_count() {
    fails_only_without(Mutant::UnsavedUncounted, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        [&a, &b].into_iter().for_each(|daemon| cluster.start_reports(daemon));
        let append = cluster.appender(&a);
        assert_eq!(append(1).done(), Some(vec![1]));
        let before = cluster.nodes.snapshot(1);
        b.link(2, Link::Cut);
        prepare_only(&cluster, &b, || drop(cluster.append(&b, 2)));
        cluster.advance(3_000);
        cluster.nodes.servers[1].edit(|keyspace| *keyspace = before);
        a.link(0, Link::Cut);
        guarantee(append(3).done().is_none(), "node 1 has broken its promise, and counts")
    });
}
