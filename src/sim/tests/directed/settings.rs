//! A change of a queue's settings holds at all daemons when its call returns
//! (`docs/internals/design/queues.md#changes-of-settings`).

use std::time::Duration;

use majorityd_engine::backup::BackupRecord;
use majorityd_engine::queue::{QueueError, QueueOptions, QueueOptionsPatch};
use majorityd_engine::runtime::mutant::Mutant;

use super::backup::backups;
use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{cluster, configure, put, putting, queue, reserve, reserving};

/// Daemon B has just read the settings.
fn two() -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    put(&cluster, &a, "first");
    putting(&cluster, &b, "second");
    (cluster, a, b)
}

fn set_paused(cluster: &TestCluster, daemon: &Daemon, is_paused: bool) {
    cluster
        .ask(daemon, |queues, deadline| async move { queues.set_paused(&queue(), is_paused, deadline).await })
        .expect("q nodes answer");
}

fn exists(cluster: &TestCluster, daemon: &Daemon) -> bool {
    cluster.ask(daemon, |queues, deadline| async move { queues.get(&queue(), deadline).await }).is_ok()
}

fn delete(cluster: &TestCluster, daemon: &Daemon) -> Result<u64, QueueError> {
    cluster.ask(daemon, |queues, deadline| async move { queues.delete(&queue(), deadline).await })
}

#[test]
fn paused_queue_delivers_at_no_daemon() {
    fails_only_without(Mutant::SettingsUnawaited, || {
        let (cluster, a, b) = two();
        set_paused(&cluster, &a, true);
        guarantee(reserve(&cluster, &b, 30).is_none(), "a job began after the pause")
    });
}

#[test]
fn slow_lease_is_not_delivered_after_a_pause() {
    fails_only_without(Mutant::OldSettingsDeliver, || {
        let (cluster, a, b) = two();
        (0..3).for_each(|node| b.link_for(node, ACCEPT, Link::HoldRequest));
        let reserving = reserving(&cluster, &b, 30);
        b.freeze();
        set_paused(&cluster, &a, true);
        (0..3).for_each(|node| b.link(node, Link::Open));
        b.resume();
        cluster.advance(1_000);
        let items = reserving.ended().expect("it is answered by now").expect("q nodes answer");
        guarantee(items.is_empty(), "a job began after the pause")
    });
}

#[test]
fn resumed_queue_delivers_at_once() {
    let (cluster, a, b) = two();
    set_paused(&cluster, &a, true);
    assert!(reserve(&cluster, &b, 30).is_none());
    set_paused(&cluster, &a, false);
    assert!(reserve(&cluster, &b, 30).is_some());
}

#[test]
fn changed_limit_holds_at_all_daemons() {
    fails_only_without(Mutant::SettingsUnawaited, || {
        let (cluster, a, b) = two();
        configure(&cluster, &a, QueueOptionsPatch { max_items: Some(2), ..Default::default() });
        let refused = putting(&cluster, &b, "third");
        cluster.advance(500);
        guarantee(
            refused.ended().expect("it is answered").unwrap()[0].is_err(),
            "the queue is above its limit",
        )
    });
}

/// Two hosts start at the same time, and configure the queue alike.
#[test]
fn repeat_of_a_change_waits_only_while_that_spreads() {
    let (cluster, a, b) = two();
    let begin = || {
        let workflows = a.workflows.clone();
        let patch = QueueOptionsPatch { max_items: Some(2), ..Default::default() };
        let call = cluster.begin(&a, |_, deadline| async move {
            workflows.configure_queue(&queue(), patch, deadline).await
        });
        cluster.advance(100);
        call
    };
    begin();
    let repeat = begin();
    while repeat.ended().is_none() {
        cluster.advance(100);
    }
    let refused = putting(&cluster, &b, "third");
    cluster.advance(500);
    assert!(refused.ended().expect("it is answered").unwrap()[0].is_err(), "the queue is above its limit");
    assert!(begin().ended().is_some(), "a call that changes nothing has waited");
}

#[test]
fn imported_pause_holds_at_all_daemons() {
    fails_only_without(Mutant::SettingsUnawaited, || {
        let (cluster, a, b) = two();
        let records =
            vec![BackupRecord::Queue(queue(), QueueOptions { is_paused: true, ..Default::default() })];
        let backups = backups(&a);
        cluster.ask(&a, |_, deadline| async move { backups.import(records, true, deadline).await }).unwrap();
        guarantee(reserve(&cluster, &b, 30).is_none(), "a job began after the pause")
    });
}

#[test]
fn call_with_a_short_deadline_says_that_the_change_is_not_everywhere() {
    let (cluster, a, _) = two();
    let deadline = a.cluster.runtime.clock.now() + Duration::from_secs(1);
    let paused =
        cluster.ask(&a, |queues, _| async move { queues.set_paused(&queue(), true, deadline).await });
    assert!(matches!(paused, Err(QueueError::Spreading { .. })), "{paused:?}");
}

#[test]
fn put_during_or_after_a_deletion_creates_the_queue() {
    for after_ms in [100, 3_000] {
        fails_only_without(Mutant::SettingsUnawaited, || {
            let (cluster, a, b) = two();
            let deleting =
                cluster.begin(&a, |queues, deadline| async move { queues.delete(&queue(), deadline).await });
            let mut waited = 0;
            while waited < after_ms && deleting.ended().is_none() {
                cluster.advance(50);
                waited += 50;
            }
            put(&cluster, &b, "late");
            cluster.advance(3_000);
            guarantee(exists(&cluster, &a), "an item is in a queue that no list shows")
        });
    }
}

#[test]
fn put_that_outlasts_a_deletion_creates_the_queue() {
    fails_only_without(Mutant::SlowPutsHide, || {
        let (cluster, a, b) = two();
        (0..3).for_each(|node| b.link_for(node, ACCEPT, Link::HoldRequest));
        let putting = putting(&cluster, &b, "late");
        assert_eq!(delete(&cluster, &a).unwrap(), 2);
        assert!(!exists(&cluster, &a));
        (0..3).for_each(|node| b.link(node, Link::Open));
        b.resume();
        cluster.advance(1_000);
        assert!(putting.ended().expect("it is answered by now").unwrap()[0].is_ok());
        guarantee(exists(&cluster, &a), "an item is in a queue that no list shows")
    });
}

#[test]
fn repeat_of_an_interrupted_deletion_finds_items_without_settings() {
    let (cluster, a, b) = two();
    cluster.begin(&a, |queues, deadline| async move { queues.delete(&queue(), deadline).await });
    cluster.advance(100);
    a.freeze();
    put(&cluster, &b, "late");
    assert_eq!(delete(&cluster, &b).unwrap(), 1);
    assert!(matches!(delete(&cluster, &b), Err(QueueError::NoSuchQueue { .. })));
}
