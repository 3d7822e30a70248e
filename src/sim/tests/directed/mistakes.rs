//! Wrong addresses, copies, reboots and snapshots (`docs/internals/design/identity.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures::future::{self, BoxFuture};
use majorityd_engine::consensus::maintenance::adoption::{self, AdoptedData, Adoption, AdoptionError};
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::members::{MemberState, RecoveryLoss, View};
use majorityd_engine::consensus::{BootstrapError, EventKind, ResizeError};
use majorityd_engine::node::Persistence;
use majorityd_engine::node::connector::{Connector, ServerContent};
use majorityd_engine::node::embedded::{After, Keyspace};
use majorityd_engine::node::handshake::ServerRefusal;
use majorityd_engine::node::operation::{Accept, Operation};
use majorityd_engine::node::{DaemonIdentity, Node, NodeState};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{ACCEPT, ALWAYS, Daemon, EXACT, Link, PAGE, PREPARE, TestCluster};
use super::daemons::bootstrap;
use super::nodes::{
    ScenarioResult, TestNodes, fails_only_without, fails_without_any, guarantee, list_accept,
};
use super::resizing::{begin, resize};

const ORIGINAL: [u8; 3] = [0, 1, 2];
const COPY: [u8; 3] = [4, 5, 6];

/// Seven servers, and a cluster on some of them that has stored the number 1.
fn founded(servers: &[u8]) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(7));
    let settings = MembershipSettings { bootstrap: true, ..Default::default() };
    let daemon = cluster.maintainer_of(1, settings, servers);
    cluster.start_reports(&daemon);
    cluster.advance(3_000);
    assert!(cluster.append(&daemon, 1).done().is_some());
    cluster.advance(2_000);
    (cluster, daemon)
}

/// A daemon on default settings, after enough time for a recovery.
fn started(cluster: &TestCluster, id: u64, servers: &[u8]) -> Daemon {
    let daemon = cluster.maintainer_of(id, MembershipSettings::default(), servers);
    cluster.start_reports(&daemon);
    settle(cluster, &daemon);
    daemon
}

fn settle(cluster: &TestCluster, daemon: &Daemon) {
    for _ in 0..10 {
        daemon.reconnect();
        cluster.advance(2_000);
    }
}

/// Restarts a daemon with its note.
fn rebooted(cluster: &TestCluster, before: &Daemon, settings: MembershipSettings, servers: &[u8]) -> Daemon {
    let daemon = cluster.maintainer_of(9, settings, servers);
    daemon.cluster.note.lock().clone_from(&before.cluster.note.lock());
    settle(cluster, &daemon);
    daemon
}

fn load(cluster: &TestCluster, originals: &[u8], copies: &[u8]) {
    for (original, copy) in originals.iter().zip(copies) {
        cluster.nodes.restart(*copy, After::Replaced(cluster.nodes.snapshot(*original)), &[]);
    }
}

/// Gives a server other data. Its run id and its scripts stay, as in a snapshot of its machine.
fn go_back(cluster: &TestCluster, server: u8, data: Keyspace) {
    cluster.nodes.servers[usize::from(server)].edit(|keyspace| *keyspace = data);
}

fn adopt(cluster: &TestCluster, servers: &[u8]) -> Result<Adoption, AdoptionError> {
    let nodes = cluster.stranger(99, EXACT, servers).cluster;
    let adopting = cluster.call(async move {
        adoption::adopt(
            nodes.connections.connector.as_deref().expect("it has one"),
            "cluster",
            &nodes.runtime,
            false,
        )
        .await
    });
    adopting.ended().expect("the servers answer at once")
}

/// The daemon must not serve, and must say what to do.
fn refuses(daemon: &Daemon, advice: &str) -> ScenarioResult {
    guarantee(daemon.cluster.reachable() == 0, "the daemon serves a second cluster")?;
    let problem = daemon.cluster.describe_problems();
    guarantee(problem.contains(advice), &format!("{advice:?} is missing in: {problem}"))
}

fn refusal(daemon: &Daemon, node: usize) -> Option<ServerRefusal> {
    let NodeState::Refused(refusal) = daemon.cluster.batchers()[node].state() else { return None };
    Some(refusal)
}

// ---- recoveries with wrong servers

/// The names of two servers lead to empty ones, but only for the second daemon.
#[test]
fn living_cluster_is_not_recovered() {
    fails_only_without(Mutant::LivingClusterTaken, || {
        let (cluster, _first) = founded(&ORIGINAL);
        let second = cluster.resolving(2, &ORIGINAL, &[0, 4, 5]);
        settle(&cluster, &second);
        guarantee(second.cluster.history.count(EventKind::Recovered) == 0, "a living cluster was recovered")?;
        refuses(&second, "other daemons are using")
    });
}

#[test]
fn unknown_servers_take_no_places_in_a_recovery() {
    for has_files in [false, true] {
        fails_only_without(Mutant::RecoversAnywhere, || {
            let (cluster, first) = founded(&ORIGINAL);
            first.kill();
            load(&cluster, &[1, 2][..2 * usize::from(has_files)], &[4, 5]);
            refuses(&started(&cluster, 2, &[0, 4, 5]), "majorityd cluster adopt")
        });
    }
}

#[test]
fn emptied_servers_recover_at_either_of_their_addresses() {
    let (cluster, first) = founded(&ORIGINAL);
    let alias = cluster.resolving(2, &COPY, &ORIGINAL);
    cluster.advance(3_000);
    alias.kill();
    for server in ORIGINAL {
        cluster.restart(server, After::Kept, &[&first]);
        cluster.advance(5_000);
    }
    first.kill();
    (1..3).for_each(|server| cluster.restart(server, After::Wiped, &[]));
    let alias = cluster.resolving(3, &COPY, &ORIGINAL);
    settle(&cluster, &alias);
    assert_eq!(cluster.numbers(&alias), [1]);
}

// ---- one server for each place

#[test]
fn two_servers_do_not_push_each_other_out() {
    fails_only_without(Mutant::PlaceTakenOver, || {
        let (cluster, first) = founded(&ORIGINAL);
        let second = started(&cluster, 2, &[0, 1, 4]);
        guarantee(first.cluster.history.notes(NodeIndex(2)).joins == 0, "a healthy member was pushed out")?;
        assert_eq!(refusal(&second, 2), Some(ServerRefusal::PlaceTaken { found_at: Some("2".into()) }));
        assert_eq!(cluster.numbers(&second), [1], "two servers are a quorum");
        cluster.stop(2);
        cluster.advance(10_000);
        guarantee(second.cluster.reachable() == 3, "the new server joins when the old one has stopped")
    });
}

/// The second daemon starts before the founder's first report.
#[test]
fn member_of_a_new_cluster_keeps_its_place() {
    fails_only_without(Mutant::NewPlaceTakenOver, || {
        let cluster = TestCluster::on(TestNodes::unused(7));
        let settings = MembershipSettings { bootstrap: true, ..Default::default() };
        let first = cluster.maintainer_of(1, settings, &ORIGINAL);
        while first.cluster.views.current().is_none() {
            cluster.advance(10);
        }
        cluster.start_reports(&first);
        started(&cluster, 2, &[0, 1, 4]);
        guarantee(first.cluster.history.notes(NodeIndex(2)).joins == 0, "a healthy member was pushed out")
    });
}

/// The daemon with the right order is away while server 0 comes back empty.
#[test]
fn empty_server_does_not_join_in_the_place_of_another_member() {
    fails_only_without(Mutant::PlaceTakenOver, || {
        let (cluster, first) = founded(&[0, 1, 2, 3, 4]);
        first.kill();
        cluster.restart(0, After::Wiped, &[]);
        let swapped = started(&cluster, 2, &[1, 0, 2, 3, 4]);
        let is_refused = refusal(&swapped, 1) == Some(ServerRefusal::WrongPlace { known_as: 0 });
        swapped.kill();
        guarantee(
            is_refused && started(&cluster, 3, &[0, 1, 2, 3, 4]).cluster.reachable() == 5,
            "a member is lost",
        )
    });
}

#[test]
fn node_that_joins_again_and_again_is_unstable() {
    let (cluster, daemon) = founded(&ORIGINAL);
    let is_unstable = || daemon.cluster.history.notes(NodeIndex(2)).is_unstable;
    for _ in 0..5 {
        assert!(!is_unstable());
        cluster.restart(2, After::Kept, &[&daemon]);
        cluster.advance(3_000);
    }
    assert!(is_unstable() && daemon.cluster.reachable() == 3);
    cluster.advance(60_000);
    assert!(!is_unstable());
}

// ---- copies

#[test]
fn copy_that_has_run_never_merges_with_its_original() {
    for (is_running, mixed) in [(true, [0, 1, 6]), (false, [0, 1, 6]), (true, [4, 5, 2]), (false, [4, 5, 2])]
    {
        let scenario = || {
            let (cluster, original) = founded(&ORIGINAL);
            load(&cluster, &ORIGINAL, &COPY);
            let trial = started(&cluster, 2, &COPY);
            assert_eq!(cluster.append(&trial, 2).done(), Some(vec![1, 2]), "a copy runs by itself");
            if !is_running {
                [&original, &trial].into_iter().for_each(Daemon::kill);
            }
            let mixed = started(&cluster, 3, &mixed);
            guarantee(refusal(&mixed, 2) == Some(ServerRefusal::OtherLineage), "the server was not refused")?;
            let [original, trial] =
                [(4, ORIGINAL), (5, COPY)].map(|(id, servers)| started(&cluster, id, &servers));
            guarantee(
                cluster.numbers(&original) == [1] && cluster.numbers(&trial) == [1, 2],
                "the data was merged",
            )
        };
        fails_only_without(Mutant::CopiesMerge, scenario);
    }
}

/// A daemon of the copy has one address of the original, whose list it has not read yet.
#[test]
fn repair_gives_the_original_no_list_of_its_copy() {
    fails_only_without(Mutant::ListRepaired, || {
        let (cluster, original) = founded(&ORIGINAL);
        load(&cluster, &ORIGINAL, &COPY);
        let trial = started(&cluster, 2, &COPY);
        let View { vid, list, .. } = trial.view();
        let before = Some(original.view().list);
        [&original, &trial].into_iter().for_each(Daemon::kill);
        let mixed = cluster.stranger(3, EXACT, &[4, 5, 2]);
        mixed.use_list(vid, list.clone());
        cluster.contact(&mixed);
        // A round of the list reaches one node, and leaves a note about the other.
        mixed.link(1, Link::Cut);
        let accept = Accept { vid, ..list_accept(mixed.cluster.next_ballot(), &list) };
        let nodes = mixed.cluster.clone();
        let accept = Operation::Accept(accept.into()).encode();
        let sent = [0, 1].map(|node| (NodeIndex(node), accept.clone()));
        let _round = cluster.call(async move { nodes.ask_under(vid, sent.into_iter()).await.len() });
        mixed.link(1, Link::Open);
        cluster.start_reports(&mixed);
        cluster.advance(5_000);
        guarantee(cluster.nodes.lists(&[2])[0].list() == before, "the original has got the list of its copy")
    });
}

#[test]
fn own_server_with_files_from_before_a_recovery_joins() {
    let (cluster, daemon) = founded(&ORIGINAL);
    let old = cluster.nodes.snapshot(2);
    (0..3).for_each(|server| cluster.restart(server, After::Kept, &[&daemon]));
    cluster.advance(15_000);
    cluster.restart(2, After::Replaced(old), &[&daemon]);
    cluster.advance(5_000);
    assert_eq!(daemon.cluster.reachable(), 3);
}

/// After a power cut, a daemon with one wrong address begins the recovery, and dies. The other daemons refuse
/// the server that it has left out, until the operator empties it.
#[test]
fn recovery_ends_after_a_displaced_server_is_emptied() {
    let (cluster, first) = founded(&ORIGINAL);
    first.kill();
    (0..3).for_each(|server| cluster.restart(server, After::Kept, &[]));
    let wrong = cluster.maintainer_of(2, MembershipSettings::default(), &[0, 1, 3]);
    wrong.link_for(0, PAGE, Link::HoldRequest);
    (0..300).find(|_| (cluster.advance(100), wrong.has_held(0)).1).expect("it begins a recovery");
    wrong.kill();
    let right = started(&cluster, 3, &ORIGINAL);
    assert_eq!(refusal(&right, 2), Some(ServerRefusal::OtherLineage));
    assert!(right.cluster.describe_problems().contains("FLUSHDB"));
    go_back(&cluster, 2, Keyspace::default());
    settle(&cluster, &right);
    assert_eq!(cluster.numbers(&right), [1]);
}

/// Servers 0, 1 and 3, after server 2 was replaced.
fn resized() -> (TestCluster, Daemon) {
    let (cluster, daemon) = founded(&ORIGINAL);
    resize(&cluster, &daemon, Some(3), Some(2));
    (cluster, daemon)
}

#[test]
fn copy_of_a_resized_cluster_does_not_lead_to_the_original() {
    for servers in [&COPY[..], &[4], &[4, 5, 3]] {
        fails_only_without(Mutant::FollowsCopies, || {
            let (cluster, _original) = resized();
            load(&cluster, &[0, 1, 3], &COPY);
            refuses(
                &started(&cluster, 2, servers),
                if servers.contains(&3) { "its copy" } else { "cluster adopt" },
            )
        });
    }
}

/// Server 3 has joined after server 2 was there, and has the cluster's past from the others.
#[test]
fn one_address_among_strange_ones_does_not_lead_to_a_resized_cluster() {
    fails_only_without(Mutant::FollowsMinority, || {
        let (cluster, _original) = resized();
        [2, 5].into_iter().for_each(|server| cluster.stop(server));
        assert_eq!(cluster.numbers(&started(&cluster, 2, &[2, 3, 4])), [1], "server 2 was a member");
        refuses(&started(&cluster, 3, &[4, 3, 5]), "has never had the servers at 4, 5")
    });
}

/// The daemon adds server 1, and loses server 0 before the new one has the member list.
#[test]
fn new_server_does_not_make_the_members_look_empty() {
    let (cluster, daemon) = founded(&[0]);
    let _begun = begin(&cluster, &daemon, Some(1), None);
    cluster.stop(1);
    cluster.advance(3_000);
    assert_eq!(daemon.view().list.servers.adding(), Some(NodeIndex(1)));
    daemon.link(0, Link::Cut);
    cluster.restart(1, After::Wiped, &[]);
    daemon.cluster.batchers()[1].node().reset("it has restarted");
    settle(&cluster, &daemon);
    assert!(matches!(daemon.cluster.batchers()[1].state(), NodeState::Ready(_)));
    let problem = daemon.cluster.describe_problems();
    assert!(!problem.contains("bootstrap"), "{problem}");
}

#[test]
fn members_lead_to_their_cluster_after_a_restart() {
    let (cluster, daemon) = resized();
    daemon.kill();
    (0..4).for_each(|server| cluster.restart(server, After::Kept, &[]));
    let alias = cluster.resolving(2, &[6], &[3]);
    settle(&cluster, &alias);
    assert_eq!(cluster.numbers(&alias), [1], "a member at another address");
    assert_eq!(cluster.numbers(&started(&cluster, 3, &[2])), [1], "a former member");
}

#[test]
fn adopted_copy_is_a_cluster_of_its_own() {
    let (cluster, original) = resized();
    load(&cluster, &[3, 0, 1], &COPY);
    let trial = started(&cluster, 2, &COPY);
    assert!(adopt(&cluster, &COPY).unwrap().is_complete);
    settle(&cluster, &trial);
    assert_eq!(cluster.append(&trial, 2).done(), Some(vec![1, 2]));
    assert_eq!(trial.view().list.loss, RecoveryLoss::LatestWrites);
    assert_ne!(trial.view().list.id, original.view().list.id);
    assert_eq!((cluster.numbers(&original), original.cluster.reachable()), (vec![1], 3));
    assert_eq!(adopt(&cluster, &COPY), Err(AdoptionError::InUse("4".into())), "a repeat changes nothing");
}

/// The copies may be of any age, however their new servers sync.
#[test]
fn adopted_servers_vouch_for_nothing() {
    fails_only_without(Mutant::AdoptedVouch, || {
        let (cluster, _original) = founded(&ORIGINAL);
        load(&cluster, &ORIGINAL, &COPY);
        assert!(adopt(&cluster, &COPY).unwrap().is_complete);
        let trial = cluster.maintainer_of(2, MembershipSettings::default(), &COPY);
        trial.persists(ALWAYS);
        settle(&cluster, &trial);
        guarantee(!trial.view().list.has_lost_nothing(), "a backup passes for the latest data")
    });
}

#[test]
fn interrupted_adoption_can_be_repeated() {
    for written in 1..3 {
        let (cluster, _original) = resized();
        load(&cluster, &[0, 1, 3], &COPY);
        let before = COPY.map(|server| cluster.nodes.snapshot(server));
        let adopted = adopt(&cluster, &COPY);
        COPY.into_iter().zip(before).skip(written).for_each(|(server, data)| go_back(&cluster, server, data));
        assert_eq!(adopt(&cluster, &COPY), adopted);
        assert_eq!(adopt(&cluster, &COPY), adopted, "a repeat of the whole command changes nothing");
        assert_eq!(cluster.numbers(&started(&cluster, 2, &COPY)), [1]);
    }
}

/// Reaches the servers like another connector, but fails after some writes.
struct Interrupted {
    connector: Arc<dyn Connector>,
    writes_left: AtomicI64,
}

impl Connector for Interrupted {
    fn configured(&self) -> Vec<String> {
        self.connector.configured()
    }

    fn locate(&self, address: &str) -> Result<String, String> {
        self.connector.locate(address)
    }

    fn connect(&self, location: &str, index: NodeIndex, identity: DaemonIdentity) -> Option<Arc<dyn Node>> {
        self.connector.connect(location, index, identity)
    }

    fn inspect(&self, location: &str) -> BoxFuture<'static, Result<ServerContent, String>> {
        self.connector.inspect(location)
    }

    fn persistence(&self, location: &str) -> BoxFuture<'static, Result<Persistence, String>> {
        self.connector.persistence(location)
    }

    fn overwrite(
        &self,
        location: &str,
        values: Vec<(&'static str, Bytes)>,
    ) -> BoxFuture<'static, Result<(), String>> {
        if self.writes_left.fetch_sub(1, Ordering::Relaxed) > 0 {
            self.connector.overwrite(location, values)
        } else {
            Box::pin(future::ready(Err("the command was interrupted".to_owned())))
        }
    }
}

/// The command ends after it has changed this many servers.
fn interrupt_adoption(cluster: &TestCluster, servers: &[u8], changes: usize) {
    let nodes = cluster.stranger(99, EXACT, servers).cluster;
    let connector = nodes.connections.connector.clone().expect("it has one");
    let connector = Interrupted { connector, writes_left: AtomicI64::new(changes as i64) };
    cluster.call(async move { adoption::adopt(&connector, "cluster", &nodes.runtime, false).await });
}

/// Only server 0 has data. A daemon that need not wait for all nodes starts before the command is repeated.
#[test]
fn interrupted_adoption_leaves_no_quorum_without_the_data() {
    fails_only_without(Mutant::AdoptedInOrder, || {
        let (cluster, first) = founded(&ORIGINAL);
        first.kill();
        (1..3).for_each(|server| cluster.stop(server));
        cluster.advance(5_000);
        interrupt_adoption(&cluster, &[4, 5, 0], 2);
        let settings = MembershipSettings { recovery: RecoveryMode::Available, ..Default::default() };
        let daemon = cluster.maintainer_of(2, settings, &[4, 5, 0]);
        cluster.advance(40_000);
        guarantee(cluster.numbers(&daemon) == [1], "the cluster has recovered without its data")
    });
}

#[test]
fn repeated_adoption_reports_a_server_that_was_emptied_since() {
    for servers in [[0, 1, 5], [5, 0, 1]] {
        let (cluster, first) = founded(&ORIGINAL);
        first.kill();
        cluster.stop(2);
        cluster.advance(5_000);
        assert!(adopt(&cluster, &servers).unwrap().is_complete);
        cluster.restart(1, After::Wiped, &[]);
        assert!(!adopt(&cluster, &servers).unwrap().is_complete, "{servers:?}");
    }
}

#[test]
fn adoption_that_is_interrupted_twice_ends_alike() {
    fails_only_without(Mutant::AdoptedAgain, adopt_with_interruptions);
}

fn adopt_with_interruptions() -> ScenarioResult {
    let cases: [(&[u8], &[u8]); 6] = [
        (&ORIGINAL, &[0, 1, 2]),
        (&ORIGINAL, &[0, 1, 5]),
        (&ORIGINAL, &[0, 4, 5]),
        (&ORIGINAL, &[4, 1, 5]),
        (&ORIGINAL, &[0, 1, 4, 5, 6]),
        (&[0], &[0, 4, 5]),
    ];
    for (old, new) in cases {
        let ending = |interruptions: &[usize]| {
            let (cluster, first) = founded(old);
            first.kill();
            old.iter().filter(|server| !new.contains(server)).for_each(|server| cluster.stop(*server));
            cluster.advance(5_000);
            interruptions.iter().for_each(|changes| interrupt_adoption(&cluster, new, *changes));
            let adoption = adopt(&cluster, new);
            let daemon = cluster.maintainer_of(2, MembershipSettings::default(), new);
            cluster.advance(6_000);
            (adoption, daemon.view().list.loss, cluster.numbers(&daemon))
        };
        let expected = ending(&[]);
        for first in 1..new.len() {
            for second in 1..=new.len() - first {
                let found = ending(&[first, second]);
                guarantee(
                    found == expected,
                    &format!("{old:?} to {new:?} after {first} and {second}: {found:?}"),
                )?;
            }
        }
    }
    Ok(())
}

#[test]
fn adoption_replaces_lost_servers_and_reports_the_loss() {
    let (cluster, first) = founded(&ORIGINAL);
    first.kill();
    (1..3).for_each(|server| cluster.stop(server));
    let daemon = started(&cluster, 2, &[0, 4, 5]);
    let data: Vec<_> =
        adopt(&cluster, &[0, 4, 5]).unwrap().servers.into_iter().map(|(_, data)| data).collect();
    assert_eq!(data, [AdoptedData::Incomplete, AdoptedData::Empty, AdoptedData::Empty]);
    settle(&cluster, &daemon);
    assert_eq!((cluster.numbers(&daemon), daemon.view().list.loss), (vec![1], RecoveryLoss::Anything));
}

/// Server 0 is lost for good while node 2 joins. The daemon goes on reporting nodes 1 and 2, which can't serve.
#[test]
fn reports_of_a_joining_node_do_not_prevent_an_adoption() {
    fails_only_without(Mutant::OwnReportsBlockRecovery, || {
        let (cluster, first) = founded(&ORIGINAL);
        first.link_for(0, PAGE, Link::Cut);
        cluster.restart(2, After::Wiped, &[&first]);
        cluster.advance(4_000);
        assert_eq!(first.view().list.entries[2].state, MemberState::Joining);
        for servers in [ORIGINAL, [4, 1, 2]] {
            assert!(matches!(adopt(&cluster, &servers), Err(AdoptionError::InUse(_))), "nodes 0 and 1 serve");
        }
        cluster.stop(0);
        cluster.advance(4_000);
        let refusal = adopt(&cluster, &[4, 1, 5]).expect_err("node 2 may be a member").to_string();
        assert!(refusal.contains("together with node 2 at 2") && !refusal.contains("works"), "{refusal}");
        guarantee(adopt(&cluster, &[4, 1, 2]).is_ok(), "servers that can't serve are refused as in use")?;
        assert_eq!(cluster.numbers(&started(&cluster, 2, &[4, 1, 2])), [1]);
        Ok(())
    });
}

/// Node 2 is put out, and is back after server 0 was lost. By its old list, nodes 1 and 2 are a quorum of members.
#[test]
fn old_list_of_a_node_that_is_out_does_not_prevent_an_adoption() {
    let (cluster, first) = founded(&ORIGINAL);
    first.disconnect_from(2);
    cluster.advance(10_000);
    assert_eq!(first.view().list.entries[2].state, MemberState::Out);
    cluster.stop(0);
    first.reconnect();
    cluster.advance(4_000);
    adopt(&cluster, &[4, 1, 2]).expect("these servers can't serve");
    assert_eq!(cluster.numbers(&started(&cluster, 2, &[4, 1, 2])), [1]);
}

/// Only node 1 has a list without node 2. The daemon does not reach it, and serves with the other two.
#[test]
fn half_written_list_allows_no_adoption() {
    let (cluster, first) = founded(&ORIGINAL);
    first.disconnect_from(1);
    let mut list = first.view().list;
    list.entries[2].state = MemberState::Out;
    cluster.nodes.put_list(1, first.cluster.next_ballot(), &list);
    cluster.advance(4_000);
    assert_eq!(cluster.numbers(&first), [1]);
    assert!(matches!(adopt(&cluster, &ORIGINAL), Err(AdoptionError::InUse(_))));
}

#[test]
fn adoption_takes_no_member_of_a_cluster_that_goes_on() {
    for is_running in [true, false] {
        fails_only_without(Mutant::AdoptsMembers, || {
            let (cluster, first) = founded(&ORIGINAL);
            if !is_running {
                first.kill();
                cluster.advance(5_000);
            }
            guarantee(adopt(&cluster, &[0, 4, 5]).is_err(), "servers 1 and 2 go on as a second cluster")
        });
    }
}

#[test]
fn adoption_merges_no_two_clusters() {
    let (cluster, original) = founded(&ORIGINAL);
    assert_eq!(adopt(&cluster, &COPY), Err(AdoptionError::NoData));
    load(&cluster, &ORIGINAL, &COPY);
    [&original, &started(&cluster, 2, &COPY)].into_iter().for_each(Daemon::kill);
    cluster.advance(5_000);
    assert!(matches!(adopt(&cluster, &[0, 1, 6]), Err(AdoptionError::Mixed(..))));
}

// ---- reboots

/// Server 0 was the whole cluster, and has been replaced by server 1.
fn moved() -> (TestCluster, Daemon) {
    let (cluster, daemon) = founded(&[0]);
    resize(&cluster, &daemon, Some(1), Some(0));
    cluster.restart(0, After::Wiped, &[]);
    (cluster, daemon)
}

#[test]
fn daemon_with_a_note_founds_no_second_cluster() {
    for bootstraps in [false, true] {
        fails_only_without(Mutant::NoteIgnored, || {
            let (cluster, before) = moved();
            let settings = MembershipSettings { bootstrap: bootstraps, ..Default::default() };
            let daemon = rebooted(&cluster, &before, settings, &[0]);
            refuses(&daemon, "has belonged to a cluster on 1")?;
            let asked = bootstrap(&cluster, &daemon).ended();
            guarantee(
                asked == Some(Err(BootstrapError::LivesElsewhere { servers: vec!["1".into()] })),
                "it is founded",
            )
        });
    }
}

#[test]
fn daemon_that_was_away_during_a_move_founds_no_second_cluster() {
    fails_only_without(Mutant::NoteIgnored, || {
        let (cluster, before) = founded(&[0]);
        before.kill();
        resize(&cluster, &started(&cluster, 2, &[0]), Some(1), Some(0));
        cluster.restart(0, After::Wiped, &[]);
        refuses(&rebooted(&cluster, &before, Default::default(), &[0]), "majorityd cluster bootstrap")
    });
}

#[test]
fn daemon_with_a_note_revives_no_former_servers() {
    fails_only_without(Mutant::NoteIgnored, || {
        let (cluster, before) = founded(&[0]);
        let old = cluster.nodes.snapshot(0);
        resize(&cluster, &before, Some(1), Some(0));
        cluster.restart(0, After::Replaced(old), &[]);
        refuses(&rebooted(&cluster, &before, Default::default(), &[0]), "has moved to 1")
    });
}

#[test]
fn daemon_with_a_note_serves_no_other_cluster_on_former_servers() {
    fails_only_without(Mutant::NoteIgnored, || {
        let (cluster, before) = moved();
        let other = cluster.maintainer_of(2, MembershipSettings::default(), &[0]);
        cluster.advance(3_000);
        assert_ne!(other.view().list.id, before.view().list.id);
        refuses(&rebooted(&cluster, &before, Default::default(), &[0]), "have another cluster now")
    });
}

#[test]
fn daemon_with_a_note_and_new_addresses_changes_clusters() {
    let (cluster, before) = moved();
    let other = started(&cluster, 2, &[5]);
    assert_eq!(rebooted(&cluster, &before, Default::default(), &[5]).view().list.id, other.view().list.id);
}

#[test]
fn manual_founding_waits_for_the_command() {
    fails_only_without(Mutant::FoundsUnasked, || {
        let (cluster, _first) = moved();
        let settings = MembershipSettings { founds_on_request: true, ..Default::default() };
        let daemon = cluster.maintainer_of(2, settings, &[0]);
        cluster.advance(20_000);
        refuses(&daemon, "majorityd cluster bootstrap")?;
        let asked = bootstrap(&cluster, &daemon);
        cluster.advance(7_000);
        guarantee(asked.ended() == Some(Ok(true)) && daemon.view().grants, "the command founds nothing")
    });
}

#[test]
fn bootstrap_founds_again_after_the_noted_cluster_is_gone() {
    let (cluster, before) = moved();
    before.kill();
    cluster.stop(1);
    let daemon = rebooted(&cluster, &before, Default::default(), &[0]);
    let asked = bootstrap(&cluster, &daemon);
    cluster.advance(7_000);
    assert_eq!(asked.ended(), Some(Ok(true)));
    assert_eq!(daemon.cluster.note.lock().as_ref().map(|note| note.id), Some(daemon.view().list.id));
}

// ---- the first resize

#[test]
fn first_resize_stores_no_mistyped_address() {
    fails_only_without(Mutant::StoresUnchecked, || {
        let (cluster, good) = founded(&ORIGINAL);
        cluster.stop(4);
        let careless = started(&cluster, 2, &[0, 1, 4]);
        let begun = begin(&cluster, &careless, Some(3), None);
        cluster.advance(10_000);
        guarantee(good.cluster.is_reachable(&good.view(), NodeIndex(2)), "all daemons have lost a server")?;
        assert!(matches!(begun.ended(), Some(Err(ResizeError::Unchecked { node: NodeIndex(2), .. }))));
        Ok(())
    });
}

// ---- servers that go back in time

/// Servers 0 and 1 accept the number 2, and server 0 goes back. A new daemon reaches servers 0 and 2.
#[test]
fn new_daemon_notices_a_server_that_went_back() {
    fails_without_any(&[Mutant::GoesBackUnnoticed, Mutant::OwnCountsOnly], || {
        let (cluster, writer) = founded(&ORIGINAL);
        let before = cluster.nodes.snapshot(0);
        // Server 2 gets the reports, and no repair.
        [ACCEPT, PREPARE].into_iter().for_each(|kind| writer.link_for(2, kind, Link::Cut));
        assert_eq!(cluster.append(&writer, 2).done(), Some(vec![1, 2]));
        cluster.advance(2_000);
        writer.kill();
        go_back(&cluster, 0, before);
        cluster.stop(1);
        let appended = cluster.append(&started(&cluster, 2, &ORIGINAL), 3);
        cluster.advance(3_000);
        guarantee(appended.done() != Some(vec![1, 3]), "an acknowledged write is lost")
    });
}

#[test]
fn servers_that_went_back_together_recover_and_report_the_loss() {
    let (cluster, daemon) = founded(&ORIGINAL);
    let before = ORIGINAL.map(|server| cluster.nodes.snapshot(server));
    cluster.append(&daemon, 2);
    ORIGINAL.into_iter().zip(before).for_each(|(server, data)| go_back(&cluster, server, data));
    cluster.advance(15_000);
    assert_eq!((daemon.view().list.loss, daemon.view().grants), (RecoveryLoss::Anything, false));
}

/// Each server has joined since the snapshots, so no count of writes is comparable.
#[test]
fn daemon_does_not_go_back_to_an_earlier_list() {
    fails_only_without(Mutant::ListGoesBack, || {
        let (cluster, daemon) = founded(&ORIGINAL);
        let before = ORIGINAL.map(|server| cluster.nodes.snapshot(server));
        for server in ORIGINAL.into_iter().cycle().take(6) {
            go_back(&cluster, server, Keyspace::default());
            cluster.advance(3_000);
        }
        assert!(cluster.append(&daemon, 2).done().is_some());
        ORIGINAL.into_iter().zip(before).for_each(|(server, data)| go_back(&cluster, server, data));
        cluster.advance(10_000);
        refuses(&daemon, "restart all Redis servers")?;
        (0..3).for_each(|server| cluster.restart(server, After::Kept, &[&daemon]));
        cluster.advance(15_000);
        guarantee(daemon.cluster.history.count(EventKind::PossibleLoss) == 1, "the loss is not reported")
    });
}
