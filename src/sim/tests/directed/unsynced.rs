//! What nodes that don't sync each write still take (`docs/internals/design/durability.md#nodes-that-dont-sync`).

use std::time::Duration;

use majorityd_engine::consensus::ResizeError;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::kv::{KvError, Precondition, Write};
use majorityd_engine::lock::LockError;
use majorityd_engine::node::Persistence;
use majorityd_engine::queue::{NewItem, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, Key, QueueName, ScheduleName};
use majorityd_engine::workflow::{AckEffect, ScheduleSpec, Timing};

use super::cluster::{ALWAYS, Daemon, EVERY_SECOND, NEVER, TestCluster};
use super::effects::acking;
use super::groups::take;
use super::lease_limits::settings;
use super::nodes::{TestNodes, fails_only_without, guarantee};
use super::operators::summary;
use super::queues::{new_item, put, queue, remember};
use super::resizing::begin;
use super::timers::finish;
use crate::world::disk::DiskSettings;

const HIDDEN: Persistence = Persistence::UNKNOWN;

/// A daemon with default settings, which has yet to run.
fn strict(cluster: &TestCluster, id: u64, disks: [Persistence; 3]) -> Daemon {
    let daemon = cluster.maintainer_with(id, MembershipSettings { requires_sync: true, ..settings() });
    (0..).zip(disks).for_each(|(node, disk)| daemon.persists_on(node, Some(disk)));
    daemon
}

fn founded(disks: [Persistence; 3]) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = strict(&cluster, 1, disks);
    cluster.start_reports(&daemon);
    cluster.advance(5_000);
    (cluster, daemon)
}

fn change_disks(cluster: &TestCluster, daemon: &Daemon, disks: Persistence) {
    daemon.persists(disks);
    cluster.advance(4_000);
}

fn set() -> Write {
    Write::Set { data: "1".into(), ttl: None, precondition: Precondition::None }
}

fn write(cluster: &TestCluster, daemon: &Daemon, key: &str, write: Write) -> Result<(), KvError> {
    let keys = daemon.keys.clone();
    let key = Key::parse(key).expect("a good name");
    let deadline = daemon.deadline();
    finish(cluster, async move { keys.write(&key, write.into(), deadline).await.map(drop) })
}

/// Whether the write is applied. Otherwise it must be refused because of the disks.
fn is_written(cluster: &TestCluster, daemon: &Daemon, key: &str, change: Write) -> bool {
    match write(cluster, daemon, key, change) {
        Ok(()) => true,
        Err(KvError::Register(RegisterError::NotDurable { .. })) => false,
        Err(error) => panic!("{error}"),
    }
}

fn is_set(cluster: &TestCluster, daemon: &Daemon, key: &str) -> bool {
    is_written(cluster, daemon, key, set())
}

fn is_put(cluster: &TestCluster, daemon: &Daemon, item: NewItem) -> bool {
    let results = cluster
        .ask(daemon, |queues, deadline| async move { queues.put(&queue(), vec![item], deadline).await });
    results.is_ok_and(|results| results[0].is_ok())
}

fn is_scheduled(cluster: &TestCluster, daemon: &Daemon, seconds: u64) -> bool {
    let timing = Timing::Every(Duration::from_secs(seconds));
    let spec = ScheduleSpec {
        queue: queue(),
        item: new_item(None, ""),
        timing,
        skips_missed: false,
        skips_overlapping: false,
    };
    let name = ScheduleName::parse("tick").expect("a good name");
    cluster
        .ask_schedules(
            daemon,
            |schedules, deadline| async move { schedules.put(&name, spec, deadline).await },
        )
        .is_ok()
}

#[test]
fn new_data_needs_a_majority_that_syncs() {
    let threads = DiskSettings::THREADS.persistence(false);
    for weak in [NEVER, EVERY_SECOND, threads] {
        fails_only_without(Mutant::UnsyncedNodesTakeData, || {
            let (cluster, a) = founded([ALWAYS, weak, weak]);
            guarantee(!is_set(&cluster, &a, "a"), "a power cut could lose an acknowledged write")
        });
        let (cluster, a) = founded([ALWAYS, ALWAYS, weak]);
        assert!(is_set(&cluster, &a, "a") && summary(&a).starts_with("HEALTHY"), "{weak:?}");
    }
}

#[test]
fn lost_server_refuses_nothing() {
    let (cluster, a) = founded([ALWAYS, ALWAYS, NEVER]);
    cluster.stop(0);
    let b = strict(&cluster, 2, [ALWAYS, ALWAYS, NEVER]);
    cluster.advance(20_000);
    assert!(is_set(&cluster, &a, "a") && is_set(&cluster, &b, "b"));
}

#[test]
fn unreachable_server_that_hid_its_settings_does_not_count() {
    fails_only_without(Mutant::HiddenPolicyUnnoted, || {
        let (cluster, a) = founded([HIDDEN, ALWAYS, NEVER]);
        a.kill();
        cluster.stop(0);
        let b = strict(&cluster, 2, [HIDDEN, ALWAYS, NEVER]);
        cluster.advance(3_000);
        guarantee(!is_set(&cluster, &b, "a"), "unknown passes for yes")
    });
}

/// The settings may have changed while no daemon ran.
#[test]
fn new_daemon_asks_the_servers_before_its_first_write() {
    fails_only_without(Mutant::ServesBeforeLook, || {
        let (cluster, a) = founded([ALWAYS; 3]);
        a.kill();
        let b = strict(&cluster, 2, [NEVER; 3]);
        (0..2).for_each(|node| b.persists_on(node, None));
        cluster.advance(5_000);
        guarantee(write(&cluster, &b, "a", set()).is_err(), "the first write is not checked")?;
        change_disks(&cluster, &b, ALWAYS);
        assert!(is_set(&cluster, &b, "a"));
        Ok(())
    });
}

/// The new servers hide their settings. The second request comes as soon as the first has ended.
#[test]
fn data_does_not_move_to_servers_that_do_not_sync() {
    fails_only_without(Mutant::NewServerPassesForSyncing, || {
        let cluster = TestCluster::on(TestNodes::unused(5));
        let a =
            cluster.maintainer_of(1, MembershipSettings { requires_sync: true, ..settings() }, &[0, 1, 2]);
        a.persists(ALWAYS);
        cluster.advance(4_100);
        let _first = begin(&cluster, &a, Some(3), Some(0));
        cluster.until("server 0 has left", || {
            a.view().list.servers.iter().map(|(_, it)| it).eq(["1", "2", "3"])
        });
        let second = begin(&cluster, &a, Some(4), Some(1));
        cluster.advance(1_000);
        let is_refused =
            matches!(second.ended(), Some(Err(ResizeError::NotDurable { servers })) if servers == "4, 3");
        guarantee(is_refused, "only one server with the data syncs")
    });
}

#[test]
fn only_the_first_rewrite_keeps_data_out() {
    let (cluster, a) = founded([NEVER; 3]);
    for (is_rewriting, expected) in [(true, false), (false, true), (true, true)] {
        change_disks(&cluster, &a, DiskSettings::ALWAYS.persistence(is_rewriting));
        assert_eq!(is_set(&cluster, &a, "a"), expected);
    }
}

#[test]
fn each_kind_of_new_data_is_refused() {
    let (cluster, a) = founded([ALWAYS; 3]);
    assert!(
        is_set(&cluster, &a, "a")
            && is_scheduled(&cluster, &a, 60)
            && is_put(&cluster, &a, new_item(Some("known"), ""))
    );
    change_disks(&cluster, &a, EVERY_SECOND);
    assert!(
        !is_set(&cluster, &a, "a") && !is_set(&cluster, &a, "new"),
        "a value of the same length is new, too"
    );
    assert!(!is_written(&cluster, &a, "a", Write::Increment { delta: 1, initial: 0, ttl: None }));
    assert!(!is_scheduled(&cluster, &a, 30));
    let mut in_group = new_item(None, "");
    in_group.content.group = Some(GroupName::parse("new").expect("a good name"));
    assert!(!is_put(&cluster, &a, new_item(None, "")) && !is_put(&cluster, &a, in_group));
    assert!(cluster.nodes.snapshot(0).get(b"{majorityd}:r:g:jobs\x1fnew").is_none());
    assert!(is_put(&cluster, &a, new_item(Some("known"), "")), "a known id is a duplicate");
    let summary = summary(&a);
    assert!(summary.starts_with("NOT DURABLE") && summary.contains("nodes.allow_data_loss"), "{summary}");
}

#[test]
fn status_also_shows_a_wait() {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let a = cluster
        .maintainer_with(1, MembershipSettings { requires_sync: true, bootstrap: false, ..settings() });
    cluster.advance(10_000);
    let summary = summary(&a);
    assert!(summary.starts_with("NOT DURABLE") && summary.contains("no locks are granted"), "{summary}");
}

#[test]
fn holders_and_workers_go_on() {
    let (cluster, a) = founded([ALWAYS; 3]);
    put(&cluster, &a, "job");
    assert!(is_set(&cluster, &a, "a"));
    change_disks(&cluster, &a, NEVER);
    let lease = cluster
        .acquire_one(&a, &"long".repeat(128), &"x".repeat(128), 10, 0)
        .lease()
        .expect("locks are granted");
    assert!(matches!(cluster.extend(&a, &lease).ended(), Some(Ok(_))));
    let next = QueueName::parse("next").expect("a good name");
    let ack = acking(&cluster, &a, &take(&cluster, &a), vec![AckEffect::Put(next, new_item(None, "1"))]);
    cluster.advance(100);
    assert!(matches!(ack.ended(), Some(Ok(Settled::Done))));
    assert_eq!(a.cluster.meter.queues.effects_applied.get(), 1);
    assert!(is_written(&cluster, &a, "a", Write::Delete { version: None }));
}

#[test]
fn once_is_refused_before_its_job() {
    let (cluster, a) = founded([NEVER; 3]);
    for wait in [0, 60] {
        let lock = cluster.acquire_one(&a, "once/report", "x", 10, wait);
        cluster.advance(100);
        let ended = lock.ended();
        assert!(
            matches!(ended, Some(Err(LockError::Register(RegisterError::NotDurable { .. })))),
            "{ended:?}"
        );
    }
    assert!(is_set(&cluster, &a, "once/report"), "a job that was running can record its run");
}

#[test]
fn once_is_refused_after_an_earlier_holder() {
    let (cluster, a) = founded([ALWAYS; 3]);
    assert!(cluster.acquire_one(&a, "once/report", "x", 10, 0).lease().is_some());
    let waiter = cluster.acquire_one(&a, "once/report", "y", 10, 60);
    change_disks(&cluster, &a, NEVER);
    cluster.advance(15_000);
    let ended = waiter.ended();
    assert!(matches!(ended, Some(Err(LockError::Register(RegisterError::NotDurable { .. })))), "{ended:?}");
}

#[test]
fn schedule_waits_until_the_servers_sync() {
    let (cluster, a) = founded([ALWAYS; 3]);
    remember(&cluster, &a, 0);
    a.workflows.start_chores();
    assert!(is_scheduled(&cluster, &a, 60));
    let items = || {
        let view = cluster.ask(&a, |queues, deadline| async move { queues.get(&queue(), deadline).await });
        view.expect("the queue exists").counts.ready
    };
    let name = || ScheduleName::parse("tick").expect("a good name");
    cluster
        .ask_schedules(&a, |schedules, deadline| async move { schedules.pause(&name(), deadline).await })
        .expect("it exists");
    change_disks(&cluster, &a, NEVER);
    let resumed = cluster.ask_schedules(&a, |schedules, deadline| async move {
        schedules.resume(&name(), |_| Ok::<_, ()>(()), deadline).await
    });
    assert!(resumed.is_ok(), "{resumed:?}");
    cluster.advance(70_000);
    assert_eq!(items(), 0);
    change_disks(&cluster, &a, ALWAYS);
    cluster.advance(10_000);
    assert_eq!(items(), 1);
}
