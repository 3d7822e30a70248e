//! The servers have lost the member list that allowed a lease, and show an old one, another cluster's, or none
//! (`docs/internals/design/recovery.md#a-daemon-that-knows-a-later-list`).

use std::time::Duration;

use majorityd_engine::consensus::EventKind;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::ttl_max::{self, LowerError};
use majorityd_engine::consensus::members::MemberList;
use majorityd_engine::lock::Lease;
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::After;
use majorityd_engine::queue::{QueueServiceSettings, Queues, ReserveRequest, Reserved};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, ALWAYS, Daemon, Link, NEVER, PREPARE, TestCluster};
use super::daemons::{bootstrap, not_both};
use super::evidence::until_granted;
use super::losses::snapshots;
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, guarantee};
use super::queues::{self, put, putting, queue, reserve};
use super::recovery::{SYNCED, power_cut};

const EMPTY: [After; 3] = [After::Wiped, After::Wiped, After::Wiped];

/// Usual leases last 5 s.
fn settings(ttl_max: u64) -> MembershipSettings {
    let [ttl_default, ttl_max] = [5, ttl_max].map(Duration::from_secs);
    MembershipSettings { ttl_default, ttl_max, ..MembershipSettings::default() }
}

fn started(cluster: &TestCluster, id: u64, settings: MembershipSettings, disks: Persistence) -> Daemon {
    let mut daemon = cluster.maintainer_with(id, settings);
    let of_queues = QueueServiceSettings { ttl_max: settings.ttl_max, ..Default::default() };
    daemon.queues = Queues::new(daemon.cluster.clone(), of_queues);
    daemon.persists(disks);
    cluster.start_reports(&daemon);
    daemon
}

fn founded(ttl_max: u64, disks: Persistence) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = started(&cluster, 1, MembershipSettings { bootstrap: true, ..settings(ttl_max) }, disks);
    cluster.advance(5_000);
    (cluster, daemon)
}

/// Kills the daemon, and starts another one with its note.
fn restarted(
    cluster: &TestCluster,
    old: &Daemon,
    settings: MembershipSettings,
    disks: Persistence,
) -> Daemon {
    old.kill();
    let new = started(cluster, 9, settings, disks);
    new.cluster.note.lock().clone_from(&old.cluster.note.lock());
    new
}

/// x gets a lease of a minute.
fn held(cluster: &TestCluster, daemon: &Daemon) -> Lease {
    let x = cluster.acquire(daemon, "x", 60, 0);
    cluster.advance(4_000);
    x.lease().expect("it was free")
}

/// y tries after half a minute.
fn has_one_holder(cluster: &TestCluster, daemon: &Daemon, x: &Lease) -> ScenarioResult {
    cluster.advance(30_000);
    let y = cluster.acquire(daemon, "y", 5, 0);
    cluster.advance(1_000);
    assert!(daemon.cluster.reachable() >= 2, "the cluster serves: {}", daemon.cluster.describe_problems());
    not_both(daemon.relies(Some(x)), daemon.relies(y.lease().as_ref()))
}

fn reports_loss(daemon: &Daemon) -> ScenarioResult {
    guarantee(daemon.cluster.history.count(EventKind::PossibleLoss) > 0, "the loss is not reported")
}

/// The command grants locks at once, so the status must say what to do before.
#[test]
fn bootstrap_after_a_loss_is_warned_of_and_reports_it() {
    fails_only_without(Mutant::NotedListForgotten, || {
        let (cluster, a) = founded(60, NEVER);
        power_cut(&cluster, EMPTY, &[]);
        let b = restarted(&cluster, &a, settings(60), NEVER);
        cluster.advance(3_000);
        let advice = b.cluster.describe_problems();
        assert!(advice.contains("stop all holders"), "{advice}");
        let asked = bootstrap(&cluster, &b);
        cluster.advance(7_000);
        assert_eq!(asked.ended(), Some(Ok(true)));
        reports_loss(&b)
    });
}

/// A new daemon with a lower `locks.ttl_max` finds the servers empty, and founds a cluster. Then the old one returns.
fn founded_again_with_a_lower_limit() -> (TestCluster, Lease, [Daemon; 2]) {
    let (cluster, a) = founded(60, NEVER);
    let x = held(&cluster, &a);
    a.kill();
    power_cut(&cluster, EMPTY, &[]);
    let b = started(&cluster, 2, settings(5), NEVER);
    cluster.advance(12_000);
    assert!(b.view().grants, "its own wait has ended");
    let c = restarted(&cluster, &a, settings(5), NEVER);
    (cluster, x, [b, c])
}

#[test]
fn daemon_of_the_lost_cluster_prolongs_the_wait_of_a_new_one() {
    fails_only_without(Mutant::NotedListForgotten, || {
        let (cluster, x, [b, c]) = founded_again_with_a_lower_limit();
        has_one_holder(&cluster, &b, &x)?;
        reports_loss(&c)
    });
}

/// The daemon with the note dies before the list has its longer wait, and starts again.
#[test]
fn note_keeps_the_longer_wait_until_the_list_has_it() {
    let (cluster, x, [b, c]) = founded_again_with_a_lower_limit();
    (0..3).for_each(|node| c.link_for(node, PREPARE, Link::Cut));
    cluster.advance(2_000);
    assert!(b.view().grants && c.view().list.id == b.view().list.id, "only c knows of the lease");
    c.kill();
    let d = started(&cluster, 10, settings(5), NEVER);
    d.cluster.note.lock().clone_from(&c.cluster.note.lock());
    assert_eq!(has_one_holder(&cluster, &b, &x), Ok(()));
}

/// A daemon learns of longer leases while it can't commit its own wait, and the servers lose that list, too.
#[test]
fn note_follows_longer_leases_while_its_wait_is_not_stored() {
    let (cluster, a) = founded(60, ALWAYS);
    let files = snapshots(&cluster);
    cluster.acquire_one(&a, "other", "z", 20, 0);
    cluster.advance(4_000);
    a.kill();
    power_cut(&cluster, files, &[]);
    let b = started(&cluster, 2, settings(60), ALWAYS);
    cluster.advance(15_000);
    let c = restarted(&cluster, &a, settings(60), ALWAYS);
    (0..3).for_each(|node| c.link_for(node, PREPARE, Link::Cut));
    let files = snapshots(&cluster);
    let x = held(&cluster, &b);
    assert!(!c.view().grants, "its wait is not stored");
    [&b, &c].into_iter().for_each(Daemon::kill);
    power_cut(&cluster, files, &[]);
    started(&cluster, 3, settings(60), ALWAYS);
    cluster.advance(15_000);
    let d = started(&cluster, 10, settings(60), ALWAYS);
    d.cluster.note.lock().clone_from(&c.cluster.note.lock());
    assert_eq!(has_one_holder(&cluster, &d, &x), Ok(()));
}

/// The servers boot without their volumes, and later with them.
#[test]
fn files_of_an_earlier_cluster_do_not_shorten_the_wait() {
    for has_restarted in [false, true] {
        fails_only_without(Mutant::NotedListForgotten, || {
            let (cluster, a) = founded(60, ALWAYS);
            let volumes = snapshots(&cluster);
            power_cut(&cluster, EMPTY, &[&a]);
            cluster.advance(75_000);
            let x = held(&cluster, &a);
            power_cut(&cluster, volumes, &[&a]);
            let daemon = if has_restarted { restarted(&cluster, &a, settings(60), ALWAYS) } else { a };
            for _ in 0..3 {
                cluster.advance(2_000);
                daemon.reconnect();
            }
            has_one_holder(&cluster, &daemon, &x)?;
            guarantee(!daemon.view().list.has_lost_nothing(), "it says that nothing was lost")
        });
    }
}

/// Two servers boot without their volumes, and the cluster recovers from the third, which has no files. After a power
/// cut they have their volumes again. Another daemon may recover before the one with the note is back.
#[test]
fn files_from_before_a_recovery_do_not_shorten_the_wait() {
    for is_late in [false, true] {
        fails_only_without(Mutant::NotedListForgotten, || {
            let (cluster, a) = founded(60, ALWAYS);
            let [first, second, _] = snapshots(&cluster);
            (0..2).for_each(|node| cluster.restart(node, After::Wiped, &[&a]));
            cluster.advance(90_000);
            let x = held(&cluster, &a);
            a.kill();
            power_cut(&cluster, [first, second, After::Wiped], &[]);
            if is_late {
                started(&cluster, 2, settings(60), ALWAYS);
                cluster.advance(15_000);
            }
            let b = restarted(&cluster, &a, settings(60), ALWAYS);
            has_one_holder(&cluster, &b, &x)?;
            reports_loss(&b)
        });
    }
}

/// `locks.ttl_max` is raised after the last snapshot, and lowered again while a long lease runs.
fn limit_is_lowered(keeps_note: bool) -> ScenarioResult {
    let (cluster, first) = founded(5, NEVER);
    let files = snapshots(&cluster);
    first.kill();
    let a = started(&cluster, 2, settings(60), NEVER);
    cluster.advance(3_000);
    let x = held(&cluster, &a);
    power_cut(&cluster, files, &[]);
    let b = restarted(&cluster, &a, settings(5), NEVER);
    b.cluster.note.lock().take_if(|_| !keeps_note);
    has_one_holder(&cluster, &b, &x)
}

#[test]
fn note_remembers_leases_above_a_lowered_limit() {
    fails_only_without(Mutant::NotedListForgotten, || limit_is_lowered(true));
}

/// Outside assumption 6: no server, setting or note shows that longer leases were allowed.
#[test]
fn outside_the_assumptions_a_lowered_limit_gives_two_holders() {
    assert!(limit_is_lowered(false).is_err());
}

/// The settings are raised after the files were written. The first list that the new daemon uses must have the longer
/// wait, because a slow merge may have used up the shorter one.
#[test]
fn recovery_waits_for_the_limits_of_its_own_daemon() {
    let raised = MembershipSettings { ttl_default: Duration::from_secs(20), ..settings(60) };
    for (disks, seconds) in [(NEVER, 60), (ALWAYS, 20)] {
        fails_only_without(Mutant::OwnLimitsIgnored, || {
            let (cluster, first) = founded(5, disks);
            first.kill();
            power_cut(&cluster, SYNCED, &[]);
            let b = started(&cluster, 2, raised, disks);
            let wait = pause_at_unconfirmed_list(&cluster, &b).wait();
            guarantee(wait == Duration::from_secs(seconds), "the wait is that of the files")
        });
    }
}

/// Pauses the daemon when all nodes have accepted the list of its recovery or founding.
fn pause_at_unconfirmed_list(cluster: &TestCluster, daemon: &Daemon) -> MemberList {
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    let step = |_| {
        cluster.advance(20);
        let answers = cluster.nodes.lists(&[0, 1, 2]);
        let lists: Option<Vec<_>> = answers.iter().map(|it| it.list().filter(|list| list.founding)).collect();
        lists?.pop()
    };
    (0..2_000).find_map(step).expect("the daemon writes a list")
}

/// Daemon a pauses in its recovery or founding, and b takes over. Later the servers start on files from that moment.
#[test]
fn paused_attempt_does_not_go_on_after_a_restart() {
    for is_founding in [false, true] {
        fails_only_without(Mutant::AttemptOutlastsRestart, || {
            let cluster = TestCluster::on(TestNodes::unused(3));
            let a = started(&cluster, 1, settings(5), NEVER);
            if !is_founding {
                cluster.advance(10_000);
                power_cut(&cluster, SYNCED, &[&a]);
            }
            let stamp = pause_at_unconfirmed_list(&cluster, &a).recovery;
            a.freeze();
            let files = snapshots(&cluster);
            let b = started(&cluster, 2, settings(5), NEVER);
            cluster.advance(40_000);
            let x = cluster.acquire(&b, "x", 5, 0).lease().expect("the wait has ended");
            b.kill();
            power_cut(&cluster, files, &[&a]);
            (0..3).for_each(|node| a.link(node, Link::Open));
            a.resume();
            until_granted(&cluster, &a);
            not_both(a.relies(Some(&x)), true)?;
            guarantee(a.view().list.recovery != stamp, "the wait counts from before the lease")
        });
    }
}

fn lower(cluster: &TestCluster, daemon: &Daemon) -> Result<u64, LowerError> {
    let of_daemon = daemon.cluster.clone();
    cluster.ask(daemon, |_, _| async move { Ok(ttl_max::lower(&of_daemon).await?.to.as_secs()) })
}

#[test]
fn ttl_max_is_lowered_only_when_no_longer_lease_can_run() {
    let (cluster, high) = founded(60, NEVER);
    let a =
        started(&cluster, 2, MembershipSettings { ttl_keep: Duration::from_secs(20), ..settings(5) }, NEVER);
    cluster.advance(2_000);
    assert_eq!(lower(&cluster, &a), Err(LowerError::RaisedAgain(Duration::from_secs(60))));
    held(&cluster, &high);
    high.kill();
    assert!(matches!(lower(&cluster, &a), Err(LowerError::Running { .. })));
    power_cut(&cluster, SYNCED, &[&a]);
    assert!(matches!(lower(&cluster, &a), Err(LowerError::Unconfirmed(_) | LowerError::Waiting(_))));
    cluster.advance(20_000);
    assert!(matches!(lower(&cluster, &a), Err(LowerError::Waiting(_))));
    cluster.advance(90_000);
    assert_eq!([lower(&cluster, &a), lower(&cluster, &a)], [Ok(5), Ok(5)]);
    power_cut(&cluster, SYNCED, &[&a]);
    cluster.advance(20_000);
    assert_eq!((a.view().list.wait(), a.view().grants), (Duration::from_secs(5), true));
}

/// Reserves with the queue's default of 30 s. The item is there already, or is handed off.
fn default_lease(cluster: &TestCluster, daemon: &Daemon, is_handoff: bool) -> Reserved {
    let request = ReserveRequest {
        queue: queue(),
        max_items: 1,
        lease_ttl: None,
        wait: Duration::from_secs(9),
        consumer: None,
    };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let reserving = cluster.call(async move { queues.reserve(request, deadline).await });
    cluster.advance(10);
    if is_handoff {
        putting(cluster, daemon, "1");
    }
    cluster.advance(3_000);
    reserving.ended().expect("it is answered by now").expect("q nodes answer").remove(0)
}

#[test]
fn default_lease_of_a_queue_ends_within_the_wait() {
    for is_handoff in [false, true] {
        fails_only_without(Mutant::ItemLeaseUnlimited, || {
            let (cluster, a) = founded(5, NEVER);
            put(&cluster, &a, if is_handoff { "0" } else { "1" });
            if is_handoff {
                reserve(&cluster, &a, 5).map(|item| queues::ack(&cluster, &a, &item));
            }
            let files = snapshots(&cluster);
            let first = default_lease(&cluster, &a, is_handoff);
            a.kill();
            power_cut(&cluster, files, &[]);
            let b = started(&cluster, 2, settings(5), NEVER);
            cluster.advance(18_000);
            put(&cluster, &b, "1");
            reserve(&cluster, &b, 5).expect("the wait has ended");
            guarantee(!queues::relies(&b, &first), "two workers have the item")
        });
    }
}
