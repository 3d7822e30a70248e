//! A recovery shortens its wait, or denies a loss, only on evidence (`docs/internals/design/recovery.md#evidence`).

use majorityd_engine::consensus::members::EventKind;
use majorityd_engine::lock::Lease;
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::{After, Stats};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{ALWAYS, Daemon, EVERY_SECOND, NEVER, TestCluster};
use super::daemons::not_both;
use super::lease_limits::{founded, settings};
use super::losses::{add, snapshots};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, guarantee};
use super::recovery::{RECOVERED, SYNCED, power_cut};
use crate::world::disk::DiskSettings;

/// x asks for the first lease of 50 s. Also returns the data of the servers from before.
fn first_long_lease(cluster: &TestCluster, daemon: &Daemon) -> (Option<Lease>, [After; 3]) {
    let before = snapshots(cluster);
    let x = cluster.acquire(daemon, "x", 50, 0);
    cluster.advance(4_000);
    (x.lease(), before)
}

fn newcomer(cluster: &TestCluster, persistence: Persistence) -> Daemon {
    let daemon = cluster.maintainer_with(2, settings());
    daemon.persists(persistence);
    daemon
}

/// y tries after a recovery and a wait for usual leases, while x may still rely on its lease.
fn has_one_holder(cluster: &TestCluster, daemon: &Daemon, x: Option<&Lease>) -> ScenarioResult {
    cluster.advance(28_000);
    assert!(daemon.view().list.recovery.is_some(), "the cluster has recovered");
    let y = cluster.acquire(daemon, "y", 10, 0);
    cluster.advance(1_000);
    not_both(daemon.relies(x), daemon.relies(y.lease().as_ref()))
}

/// The power fails before the servers sync, and no daemon survives. The servers come back with these settings.
fn unsynced_lease(cluster: &TestCluster, daemon: &Daemon, after: Persistence) -> ScenarioResult {
    let (x, before) = first_long_lease(cluster, daemon);
    daemon.kill();
    power_cut(cluster, before, &[]);
    has_one_holder(cluster, &newcomer(cluster, after), x.as_ref())
}

#[test]
fn rewrite_means_not_saved_yet() {
    for disk in [DiskSettings::EVERY_SECOND, DiskSettings::ALWAYS, DiskSettings::HIDDEN] {
        fails_only_without(Mutant::RewriteCountsAsSaved, || {
            let (cluster, a) = founded(EVERY_SECOND);
            a.persists(disk.persistence(true));
            unsynced_lease(&cluster, &a, EVERY_SECOND)
        });
    }
}

#[test]
fn refusal_of_a_long_lease_names_the_rewrite() {
    let (cluster, a) = founded(EVERY_SECOND);
    a.persists(DiskSettings::EVERY_SECOND.persistence(true));
    let x = cluster.acquire(&a, "x", 50, 0);
    cluster.advance(20_000);
    let text = x.ended().expect("it is answered").expect_err("it is refused").to_string();
    assert!(text.contains("rewriting") && !text.contains("3 of 3"), "{text}");
    assert!(!a.cluster.describe_problems().contains("rewriting"), "later errors have other causes");
}

#[test]
fn long_lease_is_granted_after_the_rewrite() {
    for disk in [DiskSettings::EVERY_SECOND, DiskSettings::ALWAYS, DiskSettings::HIDDEN] {
        let (cluster, a) = founded(disk.persistence(true));
        assert!(first_long_lease(&cluster, &a).0.is_none(), "{disk:?}");
        a.persists(disk.persistence(false));
        assert!(first_long_lease(&cluster, &a).0.is_some(), "{disk:?}");
    }
}

/// The daemon looks before a snapshot begins, and the servers sync nothing from then on.
#[test]
fn servers_that_skip_syncs_do_not_shorten_the_wait() {
    fails_only_without(Mutant::SkippedSyncsIgnored, || {
        let persistence = DiskSettings::SKIPS_SYNCS.persistence(false);
        let (cluster, a) = founded(persistence);
        unsynced_lease(&cluster, &a, persistence)
    });
}

/// An operator has weakened the settings with CONFIG SET, and the restart undoes that.
#[test]
fn settings_from_before_the_restart_count() {
    fails_only_without(Mutant::WeakDisksForgotten, || {
        let (cluster, a) = founded(ALWAYS);
        a.persists(DiskSettings::NO_SYNC.persistence(false));
        cluster.advance(5_000);
        unsynced_lease(&cluster, &a, ALWAYS)
    });
}

/// Outside assumption 2: the servers stop syncing, and say after a restart that they sync. Their files lack the note of
/// the weak setting, or no daemon could read that setting.
#[test]
fn outside_the_assumptions_old_files_protect_only_usual_leases() {
    for weak in [NEVER, DiskSettings::HIDDEN.persistence(false)] {
        for (ttl, overlaps) in [(10, false), (50, true)] {
            let (cluster, a) = founded(ALWAYS);
            let files = snapshots(&cluster);
            a.persists(weak);
            cluster.advance(10_000);
            let x = cluster.acquire(&a, "x", ttl, 0);
            cluster.advance(if overlaps { 4_000 } else { 10 });
            let x = x.lease().expect("it was free");
            a.kill();
            power_cut(&cluster, files, &[]);
            let b = newcomer(&cluster, ALWAYS);
            until_granted(&cluster, &b);
            assert_eq!(b.relies(Some(&x)), overlaps, "{ttl} s with {weak:?}");
            assert_eq!(b.cluster.history.count(EventKind::PossibleLoss), 0, "nothing shows the loss");
        }
    }
}

/// y asks ten times a second, until it gets the lock.
pub fn until_granted(cluster: &TestCluster, daemon: &Daemon) -> Lease {
    let attempt = |_| {
        let y = cluster.acquire(daemon, "y", 1, 0);
        cluster.advance(100);
        y.lease()
    };
    (0..1_000).find_map(attempt).expect("the wait ends")
}

#[test]
fn daemon_warns_while_a_server_has_stopped_syncing() {
    let (cluster, a) = founded(NEVER);
    for (disk, warns) in
        [(NEVER, false), (ALWAYS, false), (EVERY_SECOND, false), (NEVER, true), (ALWAYS, false)]
    {
        a.persists(disk);
        cluster.advance(5_000);
        assert_eq!(a.cluster.history.notes(NodeIndex(0)).has_stopped_syncing, warns, "{disk:?}");
    }
}

/// The servers come back with this data. Their statistics show its origin to the first handshake.
fn come_back(cluster: &TestCluster, data: [After; 3], origin: impl Fn(&mut Stats)) {
    for ((node, server), data) in (0..).zip(&cluster.nodes.servers).zip(data) {
        server.restart(data);
        server.edit_stats(&origin);
        cluster.nodes.connect(node);
    }
}

/// Replicas that lag take their masters' places. Or the servers load snapshots, and an operator switches their
/// append-only files on. In both cases they sync each write when the recovery asks.
#[test]
fn replicas_and_snapshots_vouch_for_nothing() {
    let origins = [
        ("aof_enabled:1", "aof_enabled:0"),
        ("aof_rewrites:0", "aof_rewrites:1"),
        ("aof_rewrite_scheduled:0", "aof_rewrite_scheduled:1"),
        ("master_replid2:0", "master_replid2:7"),
        ("repl_input_bytes:0", "repl_input_bytes:7"),
        ("cmdstat_", "cmdstat_replicaof:calls=1\r\ncmdstat_"),
        ("cmdstat_", "cmdstat_slaveof:calls=1\r\ncmdstat_"),
        ("cmdstat_", "cmdstat_config|resetstat:calls=1\r\ncmdstat_"),
        ("unexpected_error_replies:0", "unexpected_error_replies:2"),
        // Hidden statistics rule nothing out.
        ("cmdstat_", ""),
    ];
    for (origin, restarts_again) in origins.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        fails_only_without(Mutant::ReplicasVouch, || {
            let (cluster, a) = founded(ALWAYS);
            let (x, before) = first_long_lease(&cluster, &a);
            a.kill();
            come_back(&cluster, before, |stats| stats.reworded = Some(origin));
            if restarts_again {
                power_cut(&cluster, SYNCED, &[]);
            }
            let b = newcomer(&cluster, ALWAYS);
            has_one_holder(&cluster, &b, x.as_ref())?;
            guarantee(b.cluster.history.count(EventKind::PossibleLoss) == 1, "it says that nothing was lost")
        });
    }
}

/// The replicas lose their masters in the middle of a recovery, and take over much later.
#[test]
fn copy_from_the_middle_of_a_recovery_vouches_for_nothing() {
    fails_only_without(Mutant::ReplicasVouch, || {
        let (cluster, a) = founded(ALWAYS);
        power_cut(&cluster, SYNCED, &[&a]);
        let is_recovering = (0..RECOVERED / 5).any(|_| {
            a.resume();
            a.pause_after_calls(1);
            cluster.advance(5);
            let lists = cluster.nodes.lists(&[0, 1, 2]);
            lists.iter().all(|answer| answer.list().is_some_and(|list| list.is_recovering()))
        });
        assert!(is_recovering, "the recovery has begun");
        let copies = snapshots(&cluster);
        a.resume();
        cluster.advance(30_000);
        let (x, _) = first_long_lease(&cluster, &a);
        a.kill();
        come_back(&cluster, copies, |stats| stats.replicated = 1);
        let b = newcomer(&cluster, ALWAYS);
        has_one_holder(&cluster, &b, x.as_ref())?;
        guarantee(b.cluster.history.count(EventKind::PossibleLoss) == 1, "it says that nothing was lost")
    });
}

/// The mark of a copy ends with its incarnation.
#[test]
fn former_replicas_vouch_for_their_own_files() {
    let (cluster, a) = founded(ALWAYS);
    come_back(&cluster, SYNCED, |stats| stats.replicated = 1);
    a.reconnect();
    cluster.advance(RECOVERED);
    assert!(!a.view().list.has_lost_nothing(), "{:?}", a.view());
    power_cut(&cluster, SYNCED, &[&a]);
    cluster.advance(RECOVERED);
    assert!(a.view().list.has_lost_nothing(), "{:?}", a.view());
    assert_eq!(a.cluster.history.count(EventKind::PossibleLoss), 1, "it reports the first loss again");
}

/// Daemon a is cut off during both recoveries. The one that has reported the loss dies in the second power cut.
#[test]
fn recovery_without_a_loss_does_not_hide_an_earlier_one() {
    fails_only_without(Mutant::EarlierLossForgotten, || {
        let (cluster, a) = founded(ALWAYS);
        power_cut(&cluster, [After::Wiped, After::Wiped, After::Kept], &[]);
        for id in [3, 4] {
            let b = cluster.maintainer_with(id, settings());
            b.persists(ALWAYS);
            cluster.start_reports(&b);
            cluster.advance(RECOVERED);
            b.kill();
            power_cut(&cluster, SYNCED, &[]);
        }
        let c = newcomer(&cluster, ALWAYS);
        cluster.advance(RECOVERED);
        assert!(c.view().list.has_lost_nothing(), "{:?}", c.view());
        a.reconnect();
        cluster.advance(5_000);
        let has_reported = |daemon: &Daemon| daemon.cluster.history.count(EventKind::PossibleLoss) > 0;
        guarantee(has_reported(&a) && has_reported(&c), "a status says only that nothing was lost")
    });
}

/// Seven hours pass between the loss and the next recovery, with a daemon or without.
#[test]
fn loss_is_passed_on_until_daemons_have_reported_it_for_hours() {
    for is_in_use in [true, false] {
        let (cluster, a) = founded(ALWAYS);
        power_cut(&cluster, [After::Wiped, After::Wiped, After::Kept], &[&a]);
        cluster.advance(RECOVERED);
        if !is_in_use {
            a.kill();
        }
        cluster.jump_daemons(7 * 3_600);
        (0..3).for_each(|node| cluster.nodes.jump(node, 7 * 3_600));
        cluster.advance(3_000);
        a.kill();
        power_cut(&cluster, SYNCED, &[]);
        let b = newcomer(&cluster, ALWAYS);
        cluster.advance(RECOVERED);
        assert!(b.view().list.has_lost_nothing(), "{:?}", b.view());
        assert_eq!(b.cluster.history.count(EventKind::PossibleLoss), u64::from(!is_in_use));
    }
}

/// Seven hours pass after a loss, with a daemon or without. Then another one starts.
#[test]
fn old_loss_is_shown_but_not_counted() {
    for (is_in_use, have_joined) in [(false, false), (true, false), (true, true)] {
        let (cluster, a) = founded(NEVER);
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED + 70_000);
        a.freeze();
        cluster.advance(7 * 3_600_000);
        if is_in_use {
            a.resume();
            cluster.advance(10_000);
        }
        for node in (0..3).filter(|_| have_joined) {
            cluster.restart(node, After::Kept, &[&a]);
            cluster.advance(10_000);
        }
        a.kill();
        let b = newcomer(&cluster, NEVER);
        cluster.advance(5_000);
        let [first, second] = [&a, &b].map(|daemon| {
            let events = daemon.cluster.history.events();
            events.iter().find(|event| event.kind == EventKind::PossibleLoss).expect("it is shown").unix_ms
        });
        assert_eq!(first, second);
        let counts =
            [EventKind::Recovered, EventKind::PossibleLoss].map(|kind| b.cluster.history.count(kind));
        assert_eq!(counts, [u64::from(!is_in_use); 2], "in use: {is_in_use}, joined: {have_joined}");
    }
}

#[test]
fn only_synced_files_limit_a_loss_to_a_second() {
    for (disks, has_lost_more, losses) in
        [(EVERY_SECOND, false, (1, 0)), (EVERY_SECOND, true, (0, 1)), (NEVER, false, (0, 1))]
    {
        let (cluster, a) = founded(disks);
        if has_lost_more {
            power_cut(&cluster, [After::Wiped, After::Wiped, After::Kept], &[&a]);
            cluster.advance(RECOVERED);
        }
        a.kill();
        power_cut(&cluster, SYNCED, &[]);
        let b = newcomer(&cluster, disks);
        cluster.advance(RECOVERED);
        assert_eq!(b.cluster.history.possible_losses(), losses, "{disks:?}, lost more: {has_lost_more}");
    }
}

#[test]
fn old_files_may_lack_more_than_a_second() {
    let (cluster, a) = founded(EVERY_SECOND);
    a.kill();
    cluster.advance(20 * 60_000);
    power_cut(&cluster, SYNCED, &[]);
    let b = newcomer(&cluster, EVERY_SECOND);
    cluster.advance(RECOVERED);
    assert_eq!(b.cluster.history.possible_losses(), (0, 1));
}

#[test]
fn stronger_settings_count_once_a_daemon_has_seen_them() {
    let (cluster, a) = founded(DiskSettings::NO_SYNC.persistence(false));
    a.persists(ALWAYS);
    cluster.advance(5_000);
    power_cut(&cluster, SYNCED, &[&a]);
    cluster.advance(RECOVERED);
    assert!(a.view().list.has_lost_nothing(), "{:?}", a.view());
}

/// Redis syncs again when its wall clock is a second past the last sync.
#[test]
fn servers_whose_clocks_went_back_have_not_synced() {
    fails_only_without(Mutant::SetbackSyncs, || {
        let (cluster, a) = founded(EVERY_SECOND);
        (0..3).for_each(|node| cluster.nodes.jump(node, -20));
        cluster.advance(2_000);
        unsynced_lease(&cluster, &a, EVERY_SECOND)
    });
}

#[test]
fn long_lease_is_granted_although_the_clocks_stay_behind() {
    let (cluster, a) = founded(EVERY_SECOND);
    (0..3).for_each(|node| cluster.nodes.jump(node, -10_000));
    assert!(
        (0..12).any(|_| first_long_lease(&cluster, &a).0.is_some()),
        "the kernel has written the files by now"
    );
}

#[test]
fn servers_that_answer_before_the_sync_may_have_lost_writes() {
    fails_only_without(Mutant::ThreadsIgnored, || {
        let persistence = DiskSettings::THREADS.persistence(false);
        let (cluster, a) = founded(persistence);
        let before = snapshots(&cluster);
        add(&cluster, &a, 100);
        a.kill();
        power_cut(&cluster, before, &[]);
        let b = newcomer(&cluster, persistence);
        cluster.advance(RECOVERED);
        guarantee(b.cluster.history.count(EventKind::PossibleLoss) == 1, "it says that nothing was lost")
    });
}

/// The files lose their ends, as after `redis-check-aof --fix`. The daemon has kept running.
#[test]
fn files_known_to_be_short_do_not_shorten_the_wait() {
    for persistence in [ALWAYS, EVERY_SECOND] {
        fails_only_without(Mutant::ShortFilesTrusted, || {
            let (cluster, a) = founded(persistence);
            let before = snapshots(&cluster);
            add(&cluster, &a, 100);
            // The daemon can't know what else is missing, such as a longer lease of another daemon.
            power_cut(&cluster, before, &[&a]);
            cluster.advance(RECOVERED);
            guarantee(a.view().list.wait_ms.is_none(), "the wait is that of the short files")
        });
    }
}

/// The same, but a new daemon recovers while the one that knows better is cut off. That one is back during the short
/// wait, or after it.
#[test]
fn daemon_that_has_kept_running_prolongs_the_wait() {
    for cut_off_ms in [8_000, 20_000] {
        fails_only_without(Mutant::WaitNotProlonged, || {
            let (cluster, a) = founded(ALWAYS);
            let (x, before) = first_long_lease(&cluster, &a);
            assert!(x.is_some(), "it was free");
            power_cut(&cluster, before, &[]);
            let b = newcomer(&cluster, ALWAYS);
            cluster.advance(cut_off_ms);
            assert_eq!(b.view().list.wait_ms, Some(10_000), "the new daemon trusts the files");
            a.reconnect();
            cluster.advance(23_000 - cut_off_ms);
            for daemon in [&a, &b] {
                let y = cluster.acquire(daemon, "y", 10, 0);
                cluster.advance(1_000);
                not_both(a.relies(x.as_ref()), daemon.relies(y.lease().as_ref()))?;
            }
            guarantee(a.cluster.history.count(EventKind::PossibleLoss) == 1, "it does not report the loss")
        });
    }
}

/// The operator restores a backup from before the lease on other servers, and moves the clients there.
#[test]
fn copies_of_unknown_age_do_not_shorten_the_wait() {
    fails_only_without(Mutant::CopiesVouch, || {
        let cluster = TestCluster::on(TestNodes::unused(7));
        let a = cluster.maintainer_of(1, settings(), &[0, 1, 2]);
        a.persists(ALWAYS);
        cluster.start_reports(&a);
        cluster.advance(5_000);
        let (x, backup) = first_long_lease(&cluster, &a);
        a.kill();
        (4..).zip(backup).for_each(|(server, files)| cluster.restart(server, files, &[]));
        let b = cluster.maintainer_of(2, settings(), &[4, 5, 6]);
        b.persists(ALWAYS);
        has_one_holder(&cluster, &b, x.as_ref())
    });
}
