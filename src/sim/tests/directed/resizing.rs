//! Servers are added, removed and replaced.

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::resize;
use majorityd_engine::consensus::members::list_state::ListAnswer;
use majorityd_engine::consensus::{EventKind, ResizeError, ResizeStart};
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::{
    Accept, Answer, DaemonReport, ForgetRequest, Operation, RegisterKey,
};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;
use majorityd_engine::types::token::Ballot;

use super::cluster::{Call, Daemon, EXACT, Link, TestCluster};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, guarantee, list_accept};

/// Five servers, and a cluster on some of them.
pub fn founded(servers: &[u8]) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(5));
    let daemon = started(&cluster, 1, servers);
    (cluster, daemon)
}

fn started(cluster: &TestCluster, id: u64, servers: &[u8]) -> Daemon {
    let daemon =
        cluster.maintainer_of(id, MembershipSettings { bootstrap: true, ..Default::default() }, servers);
    cluster.advance(3_000);
    daemon
}

pub fn begin(
    cluster: &TestCluster,
    daemon: &Daemon,
    add: Option<u8>,
    remove: Option<u8>,
) -> Call<Result<ResizeStart, ResizeError>> {
    let nodes = daemon.cluster.clone();
    let deadline = daemon.deadline();
    let [add, remove] = [add, remove].map(|server| server.map(|server| server.to_string()));
    cluster.begin(daemon, |_, _| async move {
        resize::begin(&nodes, add.as_deref(), remove.as_deref(), deadline).await
    })
}

pub fn resize(cluster: &TestCluster, daemon: &Daemon, add: Option<u8>, remove: Option<u8>) {
    let begun = begin(cluster, daemon, add, remove);
    cluster.advance(5_000);
    begun.ended().expect("it is answered by now").expect("the resize is allowed");
    assert_eq!(daemon.view().list.servers.resize, None, "the resize has not ended");
}

/// Leaves nodes 2, 3 and 4 of five.
fn shrink(cluster: &TestCluster, daemon: &Daemon) {
    (0..2).for_each(|server| resize(cluster, daemon, None, Some(server)));
}

fn servers(daemon: &Daemon) -> String {
    daemon.view().list.servers.iter().map(|(_, location)| location).collect()
}

#[test]
fn value_outlives_the_nodes_that_accepted_it() {
    fails_only_without(Mutant::RemovedUndrained, || {
        let (cluster, daemon) = founded(&[0, 1, 2, 3, 4]);
        (3..5).for_each(|node| daemon.link(node, Link::Cut));
        assert_eq!(cluster.append(&daemon, 1).done(), Some(vec![1]));
        (3..5).for_each(|node| daemon.link(node, Link::Open));
        shrink(&cluster, &daemon);
        cluster.stop(2);
        guarantee(cluster.numbers(&daemon) == [1], "an acknowledged write is lost")
    });
}

/// Nodes 0, 1 and 2 promise a ballot. When two of them have left, 3 and 4 must not promise a lower one.
fn promise_is_kept(is_forgotten: bool) -> ScenarioResult {
    let (cluster, daemon) = founded(&[0, 1, 2, 3, 4]);
    let key = RegisterKey::new('l', "lock");
    let [lowest, low, high] = [(); 3].map(|()| daemon.cluster.next_ballot());
    let promises = |node, ballot| {
        let prepare = Operation::Prepare { key: key.clone(), ballot, soft: false };
        matches!(cluster.nodes.run_by(daemon.view().vid, node, &prepare), Some(Answer::Promised { .. }))
    };
    assert!(is_forgotten || (0..5).all(|node| promises(node, lowest)));
    assert!((0..3).all(|node| promises(node, high)));
    let seen = ForgetRequest { key: key.clone(), ballot: Ballot::ZERO, promise: high.token };
    assert!(!is_forgotten || (0..3).all(|node| cluster.nodes.forget(daemon.view().vid, node, &seen)));
    shrink(&cluster, &daemon);
    guarantee(!(3..5).all(|node| promises(node, low)), "a quorum breaks the promise of an earlier one")
}

#[test]
fn promise_outlives_the_nodes_that_gave_it() {
    fails_only_without(Mutant::DrainIgnoresPromises, || promise_is_kept(false));
}

#[test]
fn floor_outlives_the_nodes_that_had_it() {
    fails_only_without(Mutant::DrainIgnoresFloors, || promise_is_kept(true));
}

/// Nodes 0 and 1 of five accept a value, and node 2 copies it. A later round has not seen it. Of three nodes, the
/// first two are a quorum, so a read returns that value.
#[test]
fn smaller_quorum_commits_no_half_written_value() {
    fails_only_without(Mutant::DrainWithoutAgreement, || {
        let (cluster, daemon) = founded(&[0, 1, 2, 3, 4]);
        let key = RegisterKey::new('l', "lock");
        let [first, later] = [(); 2].map(|()| daemon.cluster.next_ballot());
        let run = |node, operation| cluster.nodes.run_by(daemon.view().vid, node, &operation);
        let accepts = |node, ballot| {
            let key = key.clone();
            let value = Default::default();
            let stamps = Vec::new();
            let accept = Accept { key, value, stamps, ..list_accept(ballot, &daemon.view().list) };
            run(node, Operation::Accept(accept.into())) == Some(Answer::Accepted)
        };
        assert!((0..2).all(|node| accepts(node, first)));
        (0..5).for_each(|node| {
            _ = run(node, Operation::Prepare { key: key.clone(), ballot: later, soft: false })
        });
        cluster.restart(2, After::Wiped, &[&daemon]);
        cluster.advance(10_000);
        [4, 3].into_iter().for_each(|server| resize(&cluster, &daemon, None, Some(server)));
        guarantee(!(0..2).all(|node| accepts(node, later)), "a round replaces a value that it has not seen")
    });
}

#[test]
fn round_counts_by_the_new_size() {
    fails_only_without(Mutant::RoundKeepsSize, || {
        let (cluster, daemon) = founded(&[0, 1, 2]);
        let late = cluster.stranger(2, EXACT, &[0, 1, 2]);
        late.use_list(daemon.view().vid, daemon.view().list);
        (3..5).for_each(|server| resize(&cluster, &daemon, Some(server), None));
        let appending = cluster.append(&late, 1);
        (2..5).for_each(|node| cluster.stop(node));
        late.cluster.connections.follow(&daemon.view().list, true);
        late.use_list(daemon.view().vid, daemon.view().list);
        cluster.advance(100);
        guarantee(appending.done().is_none(), "two of five nodes have acknowledged a write")
    });
}

/// A repair counts by the daemon's view. After two resizes, a quorum of that view may know nothing of the latest list.
#[test]
fn repair_leaves_the_list_alone() {
    // A note about a missed write, and one about damage, which only daemons before 1.1 make for the list.
    for noted in [1, 255] {
        fails_only_without(Mutant::ListRepaired, || {
            let (cluster, daemon) = founded(&[0, 1, 2]);
            let late = cluster.stranger(2, EXACT, &[0, 1, 2]);
            let view = daemon.view();
            daemon.kill();
            late.use_list(view.vid, view.list.clone());
            cluster.contact(&late);
            let run = |node, operation| cluster.nodes.run_by(view.vid, node, &operation);
            let repeat = Accept { vid: view.vid, ..list_accept(late.cluster.next_ballot(), &view.list) };
            assert_eq!(run(0, Operation::Accept(repeat.into())), Some(Answer::Accepted));
            let missed = vec![(NodeIndex(noted), vec![RegisterKey::members()])];
            run(0, Operation::Report(DaemonReport { missed, ..Default::default() }));
            let ballots = || Vec::from_iter(cluster.nodes.lists(&[0, 1, 2]).iter().map(ListAnswer::ballot));
            let before = ballots();
            cluster.start_reports(&late);
            cluster.advance(5_000);
            let notes = Operation::Missed { node: NodeIndex(noted), done: Vec::new(), limit: 1, from: 0 };
            assert_eq!(run(0, notes), Some(Answer::Names(Vec::new())), "the note must go");
            guarantee(ballots() == before, "the list was written by a view that no gate has checked")
        });
    }
}

#[test]
fn dead_node_is_replaced() {
    fails_only_without(Mutant::NewNodeCountedEarly, || {
        let (cluster, daemon) = founded(&[0, 1, 2]);
        cluster.append(&daemon, 1);
        cluster.stop(2);
        begin(&cluster, &daemon, Some(3), Some(2));
        cluster.advance(10_000);
        guarantee(servers(&daemon) == "013", "the cluster waits for a node without data")?;
        cluster.stop(0);
        assert_eq!(daemon.cluster.history.count(EventKind::DataLost), 0, "a new node has lost nothing");
        guarantee(cluster.numbers(&daemon) == [1], "an acknowledged write is lost")
    });
}

#[test]
fn one_resize_runs_at_a_time() {
    fails_only_without(Mutant::ResizesOverlap, || {
        let (cluster, daemon) = founded(&[0, 1, 2]);
        for server in [3, 4] {
            begin(&cluster, &daemon, Some(server), None);
            cluster.stop(server);
            cluster.advance(2_000);
        }
        cluster.stop(2);
        guarantee(cluster.append(&daemon, 1).done().is_some(), "one failure stops a cluster of three")
    });
}

#[test]
fn cluster_grows_from_one_node_and_shrinks_to_another() {
    let (cluster, daemon) = founded(&[0]);
    for (number, (add, remove)) in
        (1..).zip([(Some(1), None), (Some(2), None), (None, Some(0)), (None, Some(1))])
    {
        cluster.append(&daemon, number);
        resize(&cluster, &daemon, add, remove);
    }
    (0..2).for_each(|server| cluster.stop(server));
    assert_eq!(cluster.numbers(&daemon), [1, 2, 3, 4]);
}

#[test]
fn another_daemon_finishes_a_removal() {
    let (cluster, daemon) = founded(&[0, 1, 2]);
    let other = started(&cluster, 2, &[0, 1, 2]);
    begin(&cluster, &daemon, None, Some(0)).cancel(&cluster);
    daemon.kill();
    cluster.advance(5_000);
    assert_eq!(servers(&other), "012");
    cluster.advance(20_000);
    assert_eq!(servers(&other), "12");
}

#[test]
fn daemons_find_the_cluster_by_any_of_its_servers() {
    let (cluster, daemon) = founded(&[0, 1, 2]);
    cluster.append(&daemon, 1);
    (0..2).for_each(|old| resize(&cluster, &daemon, Some(old + 3), Some(old)));
    cluster.stop(1);
    for (id, configured) in (2..).zip([&[0, 1, 2][..], &[4], &[0], &[3, 2, 4], &[4, 3, 2, 1, 0]]) {
        let other = started(&cluster, id, configured);
        assert_eq!((other.cluster.reachable(), cluster.numbers(&other)), (3, vec![1]), "{configured:?}");
    }
}

#[test]
fn resized_cluster_recovers_without_its_former_nodes() {
    let (cluster, daemon) = founded(&[0, 1, 2, 3, 4]);
    cluster.append(&daemon, 1);
    shrink(&cluster, &daemon);
    (0..2).for_each(|server| cluster.stop(server));
    (2..5).for_each(|server| cluster.restart(server, After::Kept, &[&daemon]));
    cluster.advance(10_000);
    assert_eq!((servers(&daemon).as_str(), cluster.numbers(&daemon)), ("234", vec![1]));
}

/// Servers are added and removed. Then all restart with their files from before the last `count` resizes.
/// Also returns the servers of that time.
fn undone(resizes: &[(Option<u8>, Option<u8>)], count: usize) -> (TestCluster, Daemon, String) {
    let (cluster, daemon) = founded(&[0, 1, 2]);
    cluster.append(&daemon, 1);
    let (kept, lost) = resizes.split_at(resizes.len() - count);
    kept.iter().for_each(|(add, remove)| resize(&cluster, &daemon, *add, *remove));
    let before = servers(&daemon);
    let files = Vec::from_iter((0..5).map(|node| cluster.nodes.snapshot(node)));
    lost.iter().for_each(|(add, remove)| resize(&cluster, &daemon, *add, *remove));
    (0..).zip(files).for_each(|(server, files)| cluster.restart(server, After::Replaced(files), &[]));
    daemon.cluster.batchers().iter().for_each(|link| link.node().reset("it has restarted"));
    cluster.advance(40_000);
    (cluster, daemon, before)
}

fn undo(resizes: &[(Option<u8>, Option<u8>)], count: usize) -> ScenarioResult {
    let (cluster, daemon, before) = undone(resizes, count);
    guarantee(daemon.view().list.recovery.is_some(), "the recovery waits for a server that runs")?;
    assert_eq!((servers(&daemon), cluster.numbers(&daemon)), (before, vec![1]));
    Ok(())
}

#[test]
fn recovery_follows_a_resize_that_was_undone() {
    let add = |new| (Some(new), None);
    let replace = |new, old| (Some(new), Some(old));
    fails_only_without(Mutant::UndoneResizeIgnored, || undo(&[(None, Some(2))], 1));
    fails_only_without(Mutant::UndoneResizeIgnored, || undo(&[replace(3, 2)], 1));
    assert_eq!(undo(&[add(3)], 1), Ok(()));
    assert_eq!(undo(&[add(3), (None, Some(0))], 1), Ok(()));
    // The new server gets the index of the one that was removed.
    assert_eq!(undo(&[(None, Some(2)), add(3)], 2), Ok(()));
}

/// These may be the former servers of a cluster that lives on. Only an operator knows.
#[test]
fn undone_replacement_of_a_majority_is_reported() {
    let (_cluster, daemon, _) = undone(&[(Some(3), Some(1)), (Some(4), Some(2))], 2);
    let problem = daemon.cluster.describe_problems();
    assert!(problem.contains("has moved to") && problem.contains("cluster adopt"), "{problem}");
}

#[test]
fn removal_that_would_stop_the_cluster_is_refused() {
    let (cluster, daemon) = founded(&[0, 1, 2]);
    cluster.stop(2);
    let refused = begin(&cluster, &daemon, None, Some(0)).ended();
    assert!(matches!(refused, Some(Err(ResizeError::TooFewLeft { available: 1, needed: 2 }))), "{refused:?}");
}

#[test]
fn configuration_with_a_minority_of_the_servers_is_reported() {
    let (cluster, daemon) = founded(&[0]);
    let advice = || daemon.cluster.connections.outdated(&daemon.view().list.servers);
    assert_eq!(advice(), None);
    (1..3).for_each(|server| resize(&cluster, &daemon, Some(server), None));
    assert!(advice().expect("one address is too few").contains("only 1 of 3 servers"));
}

/// A daemon sleeps through a replacement whose new server takes an index that is free in its list.
#[test]
fn reports_by_an_outdated_list_do_not_prevent_a_recovery() {
    let (cluster, daemon) = founded(&[0, 1, 2]);
    cluster.start_reports(&daemon);
    resize(&cluster, &daemon, Some(3), Some(2));
    let stale = started(&cluster, 2, &[0, 1, 3]);
    cluster.start_reports(&stale);
    cluster.advance(3_000);
    stale.pause_after_calls(0);
    cluster.advance(3_000);
    resize(&cluster, &daemon, Some(4), Some(1));
    cluster.advance(3_000);
    daemon.kill();
    (3..5).for_each(|node| cluster.restart(node, After::Kept, &[]));
    stale.resume();
    let fresh = started(&cluster, 3, &[0, 3, 4]);
    cluster.advance(40_000);
    assert!(fresh.cluster.views.current().is_some_and(|view| view.list.recovery.is_some()));
}

/// The removed server still has its data, so it would never join, and no other resize could begin.
#[test]
fn late_cancellation_of_a_removal_adds_no_server() {
    fails_only_without(Mutant::LateCancelResizes, || {
        let (cluster, daemon) = founded(&[0, 1, 2, 3, 4]);
        let _removal = begin(&cluster, &daemon, None, Some(4));
        let mut views = (0..1_000).inspect(|_| cluster.advance(1)).map(|_| daemon.view());
        let view = views.find(|view| view.list.servers.resize.is_some()).expect("it begins");
        cluster.advance(5_000);
        assert_eq!(servers(&daemon), "0123");
        let late = cluster.stranger(2, EXACT, &[0, 1, 2, 3, 4]);
        late.use_list(view.vid, view.list);
        cluster.contact(&late);
        let _cancellation = begin(&cluster, &late, Some(4), None);
        cluster.advance(5_000);
        guarantee(servers(&daemon) == "0123", "a server is being added that can't join")
    });
}
