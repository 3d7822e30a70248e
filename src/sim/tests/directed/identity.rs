//! Servers with foreign data: copies of other servers, and members of another cluster
//! (`docs/internals/design/identity.md#two-clusters-of-one-name`).

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::lock::change::LockChange;
use majorityd_engine::node::NodeState;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::handshake::ServerRefusal;
use majorityd_engine::node::keyspace::MEMBERS_KEY;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{Daemon, TestCluster};
use super::nodes::{TestNodes, each_is_enough, fails_only_without, guarantee, one_holder};

#[test]
fn server_that_copied_old_data_does_not_vote() {
    fails_only_without(Mutant::CopiesUnnoticed, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let older = cluster.snapshot(0);
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0, 1]);
        // Run id, scripts and connections of the server stay.
        cluster.servers[0].replicate(older);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 2]);
        one_holder(&x, &y)
    });
}

/// Servers of two clusters with the same name.
const OURS: [u8; 3] = [0, 1, 2];
const THEIRS: [u8; 3] = [3, 4, 5];

fn founder(cluster: &TestCluster, id: u64, servers: [u8; 3]) -> Daemon {
    let founder = cluster.maintainer_of(id, new_cluster(), &servers);
    cluster.advance(5_000);
    assert!(founder.cluster.views.current().is_some(), "a cluster was founded");
    founder
}

fn new_cluster() -> MembershipSettings {
    MembershipSettings { bootstrap: true, ..MembershipSettings::default() }
}

#[test]
fn wrong_address_takes_no_foreign_server() {
    each_is_enough(&[Mutant::OtherClustersJoin, Mutant::RecoversAnywhere], || {
        let cluster = TestCluster::on(TestNodes::unused(7));
        let ours = founder(&cluster, 1, OURS);
        let theirs = founder(&cluster, 2, THEIRS);
        let _mistaken = cluster.maintainer_of(3, new_cluster(), &[0, 1, 5]);
        cluster.advance(30_000);
        cluster.stop(2);
        cluster.stop(4);
        for daemon in [&ours, &theirs] {
            let lease = cluster.acquire(daemon, "x", 30, 0);
            cluster.advance(5_000);
            guarantee(lease.lease().is_some(), "a cluster has lost a server to another cluster")?;
        }
        Ok(())
    });
}

/// Their daemon had its address by mistake, and stopped before the join began.
#[test]
fn server_with_only_the_list_of_another_cluster_is_reported() {
    fails_only_without(Mutant::ForeignListUnnamed, || {
        let cluster = TestCluster::on(TestNodes::unused(7));
        let ours = founder(&cluster, 1, OURS);
        let _theirs = founder(&cluster, 2, THEIRS);
        let list = cluster.nodes.snapshot(5).get(MEMBERS_KEY.as_bytes()).expect("it is a member").clone();
        cluster.restart(2, After::Wiped, &[&ours]);
        cluster.nodes.servers[2].edit(|data| data.insert(MEMBERS_KEY, list));
        cluster.advance(5_000);
        let is_advised = |_| {
            ours.reconnect();
            cluster.advance(300);
            ours.cluster.describe_problems().contains("FLUSHDB")
        };
        guarantee((0..20).all(is_advised), "the status names no remedy")?;
        cluster.restart(2, After::Wiped, &[&ours]);
        cluster.advance(10_000);
        guarantee(ours.cluster.reachable() == 3, "the remedy does not help")
    });
}

#[test]
fn server_of_another_cluster_is_reported() {
    let cluster = TestCluster::on(TestNodes::unused(7));
    let _ours = founder(&cluster, 1, OURS);
    let _theirs = founder(&cluster, 2, THEIRS);
    let mistaken = cluster.maintainer_of(3, new_cluster(), &[0, 1, 5]);
    cluster.advance(5_000);
    let state = mistaken.cluster.batchers()[2].node().state();
    assert!(matches!(state, NodeState::Refused(ServerRefusal::OtherCluster { .. })), "{state}");
    assert!(cluster.acquire(&mistaken, "x", 30, 0).lease().is_some(), "the other two are a majority");

    let undecided = cluster.maintainer_of(4, new_cluster(), &[0, 4, 6]);
    cluster.advance(30_000);
    assert!(undecided.cluster.views.current().is_none(), "no majority decides which cluster is meant");
    let complaint = undecided.cluster.describe_problems();
    assert!(complaint.contains("different clusters") && complaint.contains("node 1"), "{complaint}");
}

#[test]
fn daemon_follows_to_a_refounded_cluster() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemons = [1, 2].map(|id| founder(&cluster, id, OURS));
    let before = daemons[0].view().list.id;
    for server in &cluster.nodes.servers {
        server.edit(|keyspace| *keyspace = Default::default());
    }
    // One daemon founds a new cluster before the other one notices the loss.
    daemons[1].pause_after_calls(1);
    cluster.advance(20_000);
    daemons[1].resume();
    for _ in 0..10 {
        daemons.iter().for_each(|daemon| daemon.reconnect());
        cluster.advance(5_000);
    }
    let ids = daemons.each_ref().map(|daemon| daemon.view().list.id);
    assert!(ids[0] == ids[1] && ids[0] != before, "{before} and then {ids:?}");
}
