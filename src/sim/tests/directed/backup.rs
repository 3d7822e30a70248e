//! Export and import.

use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use majorityd_engine::backup::{BackupRecord, Backups, ExportError, Selection};
use majorityd_engine::node::embedded::Shortage;
use majorityd_engine::queue::ItemState;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, Key, QueueName, ScheduleName};
use majorityd_engine::workflow::{AckEffect, ScheduleSpec, Timing};

use super::cluster::{ClockError, Daemon, EXACT, Link, TestCluster};
use super::disk::prepare_only;
use super::effects::{acking, at_every_message, count, count_up, drain};
use super::nodes::{ScenarioResult, fails_only_without, guarantee};
use super::queues::{cluster, done, new_item, put, queue, remember, reserve};
use super::recovery::{RECOVERED, SYNCED, power_cut};

pub fn backups(daemon: &Daemon) -> Backups {
    Backups {
        locks: daemon.locks.clone(),
        queues: daemon.queues.clone(),
        keys: daemon.keys.clone(),
        workflows: daemon.workflows.clone(),
    }
}

pub fn everything() -> Selection {
    Selection { locks: Some(String::new()), queues: Some(String::new()), keys: Some(String::new()) }
}

fn finish<T: Send + 'static>(cluster: &TestCluster, call: impl Future<Output = T> + Send + 'static) -> T {
    let call = cluster.call(call);
    cluster.advance(15_000);
    call.ended().expect("it has ended by now")
}

fn export(cluster: &TestCluster, daemon: &Daemon) -> Vec<BackupRecord> {
    finish(cluster, backups(daemon).export(everything()).try_collect()).expect("q nodes answer")
}

/// A new cluster with these records.
fn restored(records: Vec<BackupRecord>) -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.daemon(9, EXACT);
    let backups = backups(&daemon);
    let deadline = daemon.deadline();
    finish(&cluster, async move { backups.import(records, false, deadline).await }).expect("q nodes answer");
    (cluster, daemon)
}

fn items(records: &[BackupRecord]) -> usize {
    records.iter().filter(|record| matches!(record, BackupRecord::Item(..))).count()
}

#[test]
fn export_has_what_any_node_has_missed() {
    fails_only_without(Mutant::ExportsFromOne, || {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        for node in 0..3 {
            daemon.link(node, Link::Cut);
            put(&cluster, &daemon, &node.to_string());
            daemon.link(node, Link::Open);
        }
        guarantee(items(&export(&cluster, &daemon)) == 3, "an acknowledged item is not in the export once")
    });
}

#[test]
fn export_outlasts_one_node_and_fails_without_a_quorum() {
    for stopped in [1, 2] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        (0..250).for_each(|id| _ = put(&cluster, &daemon, &id.to_string()));
        let mut records = backups(&daemon).export(everything());
        let (first, rest) =
            finish(
                &cluster,
                async move { (records.by_ref().take(20).try_collect::<Vec<_>>().await, records) },
            );
        reserve(&cluster, &daemon, 30);
        (0..stopped).for_each(|node| cluster.stop(node));
        let rest = finish(&cluster, rest.try_collect::<Vec<_>>());
        let count = rest.ok().map(|rest| items(&first.expect("all nodes answer")) + items(&rest));
        assert_eq!(count, (stopped == 1).then_some(250));
    }
}

/// The clocks of the new daemons are an hour behind. The lock may have a record in both clusters, or in none.
#[test]
fn tokens_continue_above_those_of_the_backup() {
    for has_record in [false, true] {
        fails_only_without(Mutant::ImportIgnoresTokens, || {
            let (old, new) = (cluster(), cluster());
            let daemon = old.daemon(1, EXACT);
            let before = old.acquire(&daemon, "x", 30, 0).lease().expect("it is free");
            let [importer, other] =
                [2, 3].map(|id| new.daemon(id, ClockError { behind_ms: 3_600_000, ..EXACT }));
            if has_record {
                new.release(&other, &new.acquire(&other, "y", 30, 0).lease().expect("it is free"));
            } else {
                old.release(&daemon, &before);
                old.nodes.forget_everywhere("l:lock");
            }
            let records = export(&old, &daemon);
            let backups = backups(&importer);
            let deadline = importer.deadline();
            finish(&new, async move { backups.import(records, false, deadline).await })
                .expect("q nodes answer");
            let after = new.acquire(&other, "y", 30, 0);
            new.advance(1_000);
            guarantee(after.lease().expect("it is free").token > before.token, "a token went back")
        });
    }
}

/// An import leaves only a promise for a lock, and none if the node has a higher one. That one may be unsaved.
#[test]
fn imported_tokens_outlast_a_power_cut() {
    let (old, new) = (cluster(), cluster());
    let daemon = old.daemon(1, EXACT);
    let before = old.acquire(&daemon, "x", 30, 0).lease().expect("it is free");
    let behind = ClockError { behind_ms: 3_600_000, ..EXACT };
    let [importer, other] = [2, 3].map(|id| new.daemon(id, behind));
    new.release(&other, &new.acquire(&other, "y", 30, 0).lease().expect("it is free"));
    new.advance(1_000);
    let rival = new.daemon(4, EXACT);
    prepare_only(&new, &rival, || drop(new.acquire(&rival, "z", 30, 0)));
    let records = export(&old, &daemon);
    let backups = backups(&importer);
    let deadline = importer.deadline();
    rival.kill();
    finish(&new, async move { backups.import(records, false, deadline).await }).expect("q nodes answer");
    importer.kill();
    let maintainer = new.maintainer_with_clock(5, behind);
    power_cut(&new, SYNCED, &[&maintainer]);
    new.advance(RECOVERED + 65_000);
    let last = new.maintainer_with_clock(6, behind);
    new.advance(65_000);
    let after = new.acquire(&last, "y", 30, 0);
    new.advance(1_000);
    assert!(after.lease().expect("it is free").token > before.token, "a token went back");
}

/// A daemon dies during an ack, and another one exports before any chore has run. The first effect creates a
/// queue, which full nodes refuse, so the others can't happen either.
fn export_after_half_an_ack(calls: u32, shortage: Shortage) -> (bool, ScenarioResult) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    put(&cluster, &a, "cause");
    let item = reserve(&cluster, &a, 600).expect("it is ready");
    let ids = ["z", "x", "y"];
    let puts = ids.map(|id| {
        let mut item = new_item(Some(id), "next");
        item.content.group = GroupName::parse("g").ok();
        AckEffect::Put(queue(), item)
    });
    let set = AckEffect::Set(Key::parse("state").expect("a good name"), "paid".into(), None);
    let first = AckEffect::Put(QueueName::parse("new").expect("a good name"), new_item(None, "next"));
    a.pause_after_calls(calls);
    acking(&cluster, &a, &item, [first].into_iter().chain(puts).chain([count_up(), set]).collect());
    a.kill();
    if shortage != Shortage::None {
        cluster.nodes.servers.iter().for_each(|server| server.set_shortage(shortage));
        cluster.start_reports(&b);
        cluster.advance(5_000);
    }

    let records = export(&cluster, &b);
    let is_done = records.iter().any(|record| {
        matches!(record, BackupRecord::Item(_, item) if item.view.id.as_str() == "cause" && item.view.state == ItemState::Done)
    });
    let keys = records.iter().filter(|record| matches!(record, BackupRecord::Key(..))).count();
    let counts = (keys, items(&records));
    let (new, daemon) = restored(records);
    let found = (drain(&new, &daemon).join(" "), count(&new, &daemon), counts);
    let expected = if is_done {
        (ids.join(" "), "1".to_owned(), (2, 5))
    } else {
        ("cause".to_owned(), "0".to_owned(), (0, 1))
    };
    (
        a.is_paused(),
        guarantee(found == expected, &format!("the backup has {found:?} instead of {expected:?}")),
    )
}

#[test]
fn export_has_an_ack_with_all_its_effects_or_none() {
    assert_eq!(at_every_message(|calls| export_after_half_an_ack(calls, Shortage::None)), Ok(()));
}

#[test]
fn export_has_effects_that_full_nodes_refuse() {
    assert_eq!(at_every_message(|calls| export_after_half_an_ack(3 * calls, Shortage::Memory)), Ok(()));
}

fn work(records: &[BackupRecord]) -> Vec<String> {
    let items = records
        .iter()
        .filter_map(|record| if let BackupRecord::Item(_, item) = record { Some(&item.view) } else { None });
    items
        .filter(|view| view.state != ItemState::Done)
        .map(|view| String::from_utf8_lossy(&view.content.payload).into())
        .collect()
}

type Records = BoxStream<'static, Result<BackupRecord, ExportError>>;

/// An export whose client has read this many records.
fn begin_export(cluster: &TestCluster, daemon: &Daemon, count: usize) -> (Vec<BackupRecord>, Records) {
    let mut records = backups(daemon).export(everything());
    let (first, rest) = cluster
        .ask(daemon, |_, _| async move { (records.by_ref().take(count).try_collect().await, records) });
    (first.expect("all nodes answer"), rest)
}

/// A job is acked when the export has read the settings, and its record is removed as soon as possible.
#[test]
fn export_has_a_job_that_is_finished_meanwhile() {
    fails_only_without(Mutant::AcksIgnoreExports, || {
        let cluster = cluster();
        let (a, b) = (cluster.full_daemon(1), cluster.daemon(2, EXACT));
        remember(&cluster, &a, 0);
        put(&cluster, &a, "job");
        let (_, rest) = begin_export(&cluster, &b, 2);
        done(&cluster, &a);
        cluster.advance(90_000);
        let has_record = || !cluster.nodes_with_record(&a, "q:jobs\u{1f}job").is_empty();
        let was_kept = has_record();
        let records: Vec<_> = finish(&cluster, rest.try_collect()).expect("all nodes answer");
        assert_eq!(work(&export(&cluster, &b)), [""; 0], "a later export has a job that was done before");
        cluster.advance(90_000);
        assert!(!has_record(), "the item is kept after the export");
        let has_used_attempt =
            |record: &_| matches!(record, BackupRecord::Item(_, item) if item.view.attempts > 0);
        assert!(!records.iter().any(has_used_attempt), "the job may be dead after a restore");
        guarantee(was_kept && work(&records) == ["work"], "the backup lacks a job that existed at its start")
    });
}

/// A known fault: the new item replaces the one that was kept, and the export does not notice that.
#[test]
#[should_panic(expected = "the backup lacks a job that existed at its start")]
fn export_has_a_job_whose_id_is_put_again() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    remember(&cluster, &a, 0);
    put(&cluster, &a, "job");
    let (_, rest) = begin_export(&cluster, &b, 2);
    done(&cluster, &a);
    let again = vec![new_item(Some("job"), "other")];
    cluster
        .ask(&a, |queues, deadline| async move { queues.put(&queue(), again, deadline).await })
        .expect("q nodes answer");
    let Ok(records) = finish(&cluster, rest.try_collect::<Vec<_>>()) else { return };
    assert!(work(&records).contains(&"work".into()), "the backup lacks a job that existed at its start");
}

#[test]
fn export_keeps_no_item_that_is_put_long_after_its_start() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    remember(&cluster, &a, 600);
    let (_, rest) = begin_export(&cluster, &b, 2);
    cluster.advance(61_000);
    put(&cluster, &a, "job");
    done(&cluster, &a);
    let records: Vec<_> = finish(&cluster, rest.try_collect()).expect("all nodes answer");
    assert_eq!((items(&records), work(&records).len()), (1, 0));
}

/// The daemon of an ack pauses before the export begins, and goes on after any number of its records.
#[test]
fn export_has_a_job_or_its_successor_if_its_ack_is_late() {
    fails_only_without(Mutant::LateAcksEscapeExports, || {
        at_every_message(|calls| {
            let cluster = cluster();
            let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
            // The export reads the last names first.
            ["cause", "w", "x"].iter().for_each(|id| _ = put(&cluster, &a, id));
            let item = reserve(&cluster, &a, 600).expect("it is ready");
            a.pause_after_calls(calls);
            acking(&cluster, &a, &item, vec![AckEffect::Put(queue(), new_item(Some("y"), "next"))]);
            let is_paused = a.is_paused();
            a.freeze();
            let (mut records, rest) = begin_export(&cluster, &b, 3);
            a.resume();
            cluster.advance(100);
            records.extend(finish(&cluster, rest.try_collect::<Vec<_>>()).expect("all nodes answer"));
            (is_paused, guarantee(work(&records).len() >= 3, "the backup lacks both a job and its successor"))
        })
    });
}

#[test]
fn export_fails_if_its_lease_has_expired() {
    fails_only_without(Mutant::LapsedExportsPass, || {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        put(&cluster, &daemon, "job");
        let (_, rest) = begin_export(&cluster, &daemon, 2);
        (0..3).for_each(|node| daemon.link(node, Link::Cut));
        cluster.advance(70_000);
        (0..3).for_each(|node| daemon.link(node, Link::Open));
        let records: Vec<_> = finish(&cluster, rest.collect());
        assert!(matches!(records[0], Ok(BackupRecord::Item(..))), "{records:?}");
        guarantee(
            records.last() == Some(&Err(ExportError::Incomplete)),
            "an export without a lease has succeeded",
        )
    });
}

#[test]
fn export_has_the_item_of_each_counted_occurrence() {
    let result = at_every_message(|calls| {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let item = new_item(None, "");
        let timing = Timing::Every(Duration::from_secs(60));
        let spec =
            ScheduleSpec { queue: queue(), item, timing, skips_missed: false, skips_overlapping: false };
        let name = ScheduleName::parse("tick").expect("a good name");
        let put = cluster.ask_schedules(&a, |schedules, deadline| async move {
            schedules.put(&name, spec, deadline).await
        });
        let due = put.expect("q nodes answer").next_unix_ms.expect("it is not paused");
        cluster.advance(due - a.cluster.runtime.clock.wall_unix_ms());
        a.pause_after_calls(calls);
        a.workflows.start_chores();
        cluster.run_ready();
        a.kill();
        let records = export(&cluster, &b);
        let runs = records.iter().find_map(|record| match record {
            BackupRecord::Schedule(_, schedule) => Some(schedule.runs),
            _ => None,
        });
        (a.is_paused(), guarantee(runs == Some(items(&records) as u64), "the backup lacks an occurrence"))
    });
    assert_eq!(result, Ok(()));
}
