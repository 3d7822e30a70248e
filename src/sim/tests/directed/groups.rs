//! Order within groups. The first letter of an item's id is its group.

use std::time::Duration;

use futures::TryStreamExt;
use majorityd_engine::backup::BackupRecord;
use majorityd_engine::node::operation::{Answer, Operation};
use majorityd_engine::queue::{
    ItemListRequest, ItemState, Nack, NewItem, QueueCounts, QueueError, QueueOptionsPatch, Reserved,
};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, ItemId};
use majorityd_engine::workflow::AckEffect;

use super::backup::{backups, everything};
use super::cluster::{
    ACCEPT, CENSUS, Call, ClockError, Daemon, EXACT, FIRST_BLOCKED, Link, PREPARE, TestCluster,
};
use super::effects::{acking, at_every_message, count, count_up, drain, lease};
use super::nodes::{fails_only_without, fails_without_any, guarantee};
use super::queues::{Putting, ack, cluster, configure, new_item, queue, remember, reserve, reserving};

pub fn members(ids: &str) -> Vec<NewItem> {
    let item = |id: &str| {
        let mut item = new_item(Some(id), "");
        item.content.group = GroupName::parse(&id[..1]).ok();
        item
    };
    ids.split(' ').map(item).collect()
}

pub fn putting(cluster: &TestCluster, daemon: &Daemon, ids: &str) -> Putting {
    let items = members(ids);
    cluster.begin(daemon, |queues, deadline| async move { queues.put(&queue(), items, deadline).await })
}

pub fn put(cluster: &TestCluster, daemon: &Daemon, ids: &str) {
    let putting = putting(cluster, daemon, ids);
    cluster.advance(200);
    assert!(putting.ended().expect("it is put by now").expect("q nodes answer").iter().all(Result::is_ok));
}

pub fn take(cluster: &TestCluster, daemon: &Daemon) -> Reserved {
    reserve(cluster, daemon, 60).expect("an item is ready")
}

pub fn nacking(cluster: &TestCluster, daemon: &Daemon, item: &Reserved) {
    let nack = Nack {
        lease: lease(item),
        delay: Some(Duration::from_secs(5)),
        reason: String::new(),
        without_attempt: false,
        is_dead: false,
        details: None,
    };
    cluster
        .begin(daemon, |queues, deadline| async move { queues.nack(&queue(), vec![nack], deadline).await });
}

pub fn counts(cluster: &TestCluster, daemon: &Daemon) -> QueueCounts {
    let view = cluster.ask(daemon, |queues, deadline| async move { queues.get(&queue(), deadline).await });
    view.expect("q nodes answer").counts
}

pub fn two() -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    (cluster, a, b)
}

#[test]
fn groups_take_turns() {
    fails_only_without(Mutant::TurnKeepsPlace, || {
        let (cluster, a, _) = two();
        put(&cluster, &a, "a1 a2 a3 a4");
        put(&cluster, &a, "b1 b2");
        guarantee(drain(&cluster, &a) == ["a1", "b1", "a2", "b2", "a3", "a4"], "a busy group comes first")
    });
}

#[test]
fn order_does_not_depend_on_clocks() {
    fails_only_without(Mutant::OrderByClock, || {
        let (cluster, a, _) = two();
        let slow = cluster.daemon(3, ClockError { behind_ms: 60_000, ..EXACT });
        put(&cluster, &slow, "a1");
        put(&cluster, &a, "a2");
        put(&cluster, &slow, "a3");
        guarantee(drain(&cluster, &a) == ["a1", "a2", "a3"], "a later put comes first")
    });
}

#[test]
fn failed_item_holds_up_its_group() {
    fails_only_without(Mutant::TurnEndsAtNack, || {
        let (cluster, a, b) = two();
        put(&cluster, &a, "a1");
        nacking(&cluster, &a, &take(&cluster, &a));
        put(&cluster, &b, "a2 b1");
        let first = drain(&cluster, &b);
        cluster.advance(5_000);
        guarantee([first, drain(&cluster, &b)].concat() == ["b1", "a1", "a2"], "an item has overtaken")
    });
}

#[test]
fn redriven_item_waits_for_the_turn() {
    fails_only_without(Mutant::RedriveKeepsTurn, || {
        let (cluster, a, b) = two();
        configure(&cluster, &a, QueueOptionsPatch { max_attempts: Some(1), ..Default::default() });
        put(&cluster, &a, "a1 a2 a3");
        nacking(&cluster, &a, &take(&cluster, &a));
        let second = take(&cluster, &a);
        cluster
            .ask(&b, |queues, deadline| async move { queues.redrive(&queue(), &[], deadline).await })
            .expect("q nodes answer");
        guarantee(reserve(&cluster, &b, 30).is_none(), "two items of a group are in flight")?;
        ack(&cluster, &a, &second);
        assert_eq!(drain(&cluster, &b), ["a1", "a3"]);
        Ok(())
    });
}

/// Neither chores nor anti-entropy run, and no consumer waits.
#[test]
fn group_goes_on_wherever_the_daemon_dies() {
    let dies_in = |call: &str| {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            configure(&cluster, &a, QueueOptionsPatch { max_attempts: Some(1), ..Default::default() });
            put(&cluster, &a, if call == "ack" { "a1 a2" } else { "a1" });
            let first = take(&cluster, &a);
            if call != "ack" {
                nacking(&cluster, &b, &first);
                cluster.advance(100);
            }
            a.pause_after_calls(calls);
            match call {
                "ack" => _ = acking(&cluster, &a, &first, vec![]),
                "put" => _ = putting(&cluster, &a, "a2 a3"),
                _ => {
                    _ = cluster.begin(&a, |queues, deadline| async move {
                        queues.redrive(&queue(), &[], deadline).await
                    })
                }
            }
            cluster.advance(100);
            a.kill();
            b.queues.start_reminders();
            cluster.advance(4_000);
            let counts = counts(&cluster, &b);
            (
                a.is_paused(),
                guarantee(counts.blocked == 0 || counts.ready + counts.leased == 1, "the group is stuck"),
            )
        })
    };
    for call in ["ack", "put", "redrive"] {
        fails_only_without(Mutant::NoReminders, || dies_in(call));
    }
}

#[test]
fn finished_calls_leave_no_reminders() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "a1 a2 a3");
    acking(&cluster, &a, &take(&cluster, &a), vec![count_up()]);
    assert_eq!(drain(&cluster, &a), ["a2", "a3"]);
    cluster.advance(2_000);
    let due = cluster.nodes.run(0, &Operation::Reminders { done: Vec::new(), limit: 9 });
    assert_eq!(due, Some(Answer::Names(Vec::new())));
}

#[test]
fn next_item_waits_for_the_effects_that_put_the_acked_id_again() {
    fails_only_without(Mutant::NewItemEndsTurn, || {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            remember(&cluster, &a, 0);
            put(&cluster, &a, "a1 a2");
            let first = take(&cluster, &a);
            a.pause_after_calls(3 * calls);
            acking(&cluster, &a, &first, vec![AckEffect::Put(queue(), new_item(Some("a1"), "")), count_up()]);
            let was_stopped = a.is_paused();
            put(&cluster, &b, "a3");
            let mut ids = drain(&cluster, &b);
            let is_in_time = !ids.contains(&"a2".to_owned()) || count(&cluster, &b) == "1";
            a.resume();
            cluster.advance(1_000);
            ids.extend(drain(&cluster, &b));
            ids.retain(|id| id != "a1");
            (was_stopped, guarantee(is_in_time && ids == ["a2", "a3"], "an item came too early, or never"))
        })
    });
}

#[test]
fn backlog_shows_its_age() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "a1 a2 a3");
    cluster.advance(60_000);
    put(&cluster, &a, "b1 b2 c1 c2 d1 d2");
    ack(&cluster, &a, &take(&cluster, &a));
    let age = || {
        let view = cluster.ask(&a, |queues, deadline| async move { queues.get(&queue(), deadline).await });
        view.expect("q nodes answer").oldest_blocked_age.map(|age| age.as_secs() / 60)
    };
    assert_eq!(age(), Some(1));
    drain(&cluster, &a);
    assert_eq!(age(), None);
}

/// A put passes the turn on while the daemon with the ack is slow.
#[test]
fn next_item_comes_alone_and_after_the_effects() {
    fails_without_any(&[Mutant::TurnUnchecked, Mutant::TurnEndsBeforeEffects], || {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            put(&cluster, &a, "a1 a2");
            let first = take(&cluster, &a);
            a.pause_after_calls(3 * calls);
            acking(&cluster, &a, &first, vec![count_up()]);
            let was_stopped = a.is_paused();
            put(&cluster, &b, "a3");
            let early = reserve(&cluster, &b, 60);
            let is_in_time = early.is_none() || count(&cluster, &b) == "1";
            a.resume();
            cluster.advance(1_000);
            let in_flight = early.into_iter().chain(std::iter::from_fn(|| reserve(&cluster, &b, 60))).count();
            (was_stopped, guarantee(is_in_time && in_flight == 1, "an item came too early"))
        })
    });
}

/// Node 0 answers a scan before two items are put. Node 1 answers it afterwards, and has missed the first.
#[test]
fn scan_does_not_skip_an_item() {
    fails_only_without(Mutant::FirstScanTrusted, || {
        let (cluster, a, b) = two();
        // Node 0 keeps a1 as blocked, so the first items of the nodes differ, and daemons have to scan.
        put(&cluster, &a, "a0 a1");
        a.link_for(0, ACCEPT, Link::Cut);
        ack(&cluster, &a, &take(&cluster, &a));
        let first = take(&cluster, &a);
        a.link_for(2, FIRST_BLOCKED, Link::Cut);
        a.link_for(2, CENSUS, Link::Cut);
        a.link_for(1, CENSUS, Link::HoldRequest);
        acking(&cluster, &a, &first, vec![]);

        (0..3).for_each(|node| b.link_for(node, CENSUS, Link::HoldRequest));
        b.link_for(1, ACCEPT, Link::Cut);
        b.link_for(2, FIRST_BLOCKED, Link::Cut);
        put(&cluster, &b, "a2");
        put(&cluster, &b, "a3");
        // This read brings the second item to node 1.
        let c = cluster.daemon(3, EXACT);
        let id = ItemId::parse("a3").expect("a good id");
        c.link(2, Link::Cut);
        cluster
            .ask(&c, |queues, deadline| async move { queues.get_item(&queue(), &id, deadline).await })
            .expect("it is put");

        a.link(1, Link::Open);
        a.deliver_held(1);
        cluster.advance(300);
        guarantee(drain(&cluster, &a) == ["a2", "a3"], "an item has overtaken")
    });
}

#[test]
fn outdated_index_does_not_stop_a_group() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "a1 a2 a3 a4 a5 a6 a7 a8 a9");
    a.link(0, Link::Cut);
    (0..7).for_each(|_| _ = ack(&cluster, &a, &take(&cluster, &a)));
    a.link(0, Link::Open);
    assert_eq!(drain(&cluster, &a), ["a8", "a9"]);
}

#[test]
fn blocked_items_are_counted_listed_and_removed() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "a1 a2 a3 b1 b2 b3 c1 c2");
    cluster.ask(&a, |queues, deadline| async move {
        let counts = async || {
            queues.get(&queue(), deadline).await.map(|view| (view.counts.ready, view.counts.blocked)).unwrap()
        };
        assert_eq!(counts().await, (3, 5));
        let mut request = ItemListRequest {
            queue: queue(),
            state: ItemState::Blocked,
            page_size: 2,
            after: None,
            bytes_max: 1 << 20,
            with_payloads: false,
        };
        let mut ids = Vec::new();
        for _ in 0..3 {
            let page = queues.list_items(&request, deadline).await.unwrap();
            ids.extend(page.items.iter().map(|item| item.id.to_string()));
            request.after = page.next;
        }
        ids.sort();
        assert_eq!((ids.join(" "), request.after), ("a2 a3 b2 b3 c2".to_owned(), None));
        let ids = ["a1", "a2"].map(|id| ItemId::parse(id).unwrap());
        queues.cancel(&queue(), ids.into(), false, deadline).await.unwrap();
        assert_eq!(counts().await, (3, 3));
        assert_eq!(queues.purge(&queue(), &[ItemState::Ready], deadline).await.unwrap(), 6);
    });
    put(&cluster, &a, "a4");
    assert_eq!(drain(&cluster, &a), ["a4"]);
}

#[test]
fn import_in_any_order_keeps_the_order() {
    let (old, a, _) = two();
    let (new, b, _) = two();
    put(&old, &a, "a1 a2 a3 a4");
    let mut records: Vec<_> =
        old.ask(&a, |_, _| backups(&a).export(everything()).try_collect()).expect("q nodes answer");
    records.sort_by_key(|record| match record {
        BackupRecord::Item(_, item) => Some(std::cmp::Reverse(item.order)),
        _ => None,
    });
    for record in records {
        let backups = backups(&b);
        new.ask(&b, |_, deadline| async move { backups.import(vec![record], false, deadline).await })
            .expect("q nodes answer");
    }
    put(&new, &b, "a5");
    assert_eq!(drain(&new, &b), ["a1", "a2", "a3", "a4", "a5"]);
}

fn put_numbered(cluster: &TestCluster, daemon: &Daemon, group: char, count: usize) -> Vec<String> {
    let ids: Vec<_> = (0..count).map(|number| format!("{group}{number}")).collect();
    ids.chunks(500).for_each(|ids| put(cluster, daemon, &ids.join(" ")));
    ids
}

fn purging(cluster: &TestCluster, daemon: &Daemon) -> Call<Result<u64, QueueError>> {
    let states = [ItemState::Ready, ItemState::Leased];
    cluster.begin(daemon, |queues, deadline| async move { queues.purge(&queue(), &states, deadline).await })
}

#[test]
fn interrupted_purge_leaves_no_gap_in_a_group() {
    fails_only_without(Mutant::GroupsPurgedFromFront, || {
        [8, 12, 30].into_iter().try_for_each(|round_trips| {
            let (cluster, a, b) = two();
            let ids = put_numbered(&cluster, &b, 'a', 140);
            a.pause_after_calls(3 * round_trips);
            purging(&cluster, &a);
            a.kill();
            let ran = drain(&cluster, &b);
            assert!(
                a.is_paused() && ran.len() < ids.len(),
                "{round_trips} round trips must remove some items"
            );
            guarantee(ids.starts_with(&ran), "an item ran although its predecessor was purged")
        })
    });
}

/// The first step of the purge has the items 33 to 40. The removal of 34 meets a conflict, and the purge stalls while a
/// consumer runs through the group.
#[test]
fn purge_names_an_item_that_runs_after_a_gap() {
    fails_only_without(Mutant::GapsUnreported, || {
        [3, 6, 9].into_iter().try_for_each(|calls| {
            let (cluster, a, b) = two();
            let ids = put_numbered(&cluster, &b, 'a', 41);
            (0..3).for_each(|node| a.link_for(node, PREPARE, Link::HoldRequest));
            let purge = purging(&cluster, &a);
            cluster.advance(10);
            let touched = vec![ItemId::parse("a34").unwrap()];
            cluster.ask(&b, |queues, deadline| async move {
                queues.reschedule(&queue(), touched, Duration::from_millis(1), deadline).await
            });
            (0..3).for_each(|node| a.link(node, Link::Open));
            a.pause_after_calls(calls);
            (0..3).for_each(|node| a.deliver_held(node));
            cluster.run_ready();
            let mut ran = Vec::new();
            loop {
                let reserving = reserving(&cluster, &b, 60);
                cluster.advance(5);
                let Some(item) = reserving.ended().and_then(|items| items.ok()?.pop()) else { break };
                ran.push(item.id.to_string());
                cluster.ask(&b, |queues, deadline| async move {
                    queues.ack(&queue(), vec![lease(&item)], deadline).await
                });
            }
            a.resume();
            cluster.advance(5_000);
            let is_named = matches!(purge.ended(), Some(Err(QueueError::GroupGap { id, .. })) if id == "a34");
            guarantee(ids.starts_with(&ran) != is_named, "a purge has not named the item behind its gap")
        })
    });
}

/// While the purge waits, a consumer finishes the first item of each group. With more blocked items than fit into a
/// page, the purge has never listed one of the items that get the turn.
#[test]
fn purge_finds_items_that_get_their_turn_meanwhile() {
    for count in [3, 2_100] {
        let (cluster, a, b) = two();
        put_numbered(&cluster, &b, 'a', count);
        put_numbered(&cluster, &b, 'b', 3);
        (0..3).for_each(|node| a.link_for(node, PREPARE, Link::HoldRequest));
        let purge = purging(&cluster, &a);
        for item in [take(&cluster, &b), take(&cluster, &b)] {
            ack(&cluster, &b, &item);
        }
        put(&cluster, &b, "c0 c1");
        (0..3).for_each(|node| a.link(node, Link::Open));
        a.resume();
        cluster.advance(5_000);
        assert_eq!(purge.ended().and_then(Result::ok), Some(count as u64 + 1));
        assert_eq!(drain(&cluster, &b), ["c0", "c1"]);
    }
}

#[test]
fn purge_passes_blocked_items_that_only_a_lagging_node_lists() {
    let (cluster, a, b) = two();
    put_numbered(&cluster, &b, 'a', 2_200);
    b.link(2, Link::Cut);
    let ids = (100..2_200).map(|number| ItemId::parse(&format!("a{number}")).expect("a good id")).collect();
    cluster
        .ask(&b, |queues, deadline| async move { queues.cancel(&queue(), ids, false, deadline).await })
        .expect("q nodes answer");
    // That node answers, but misses the repairs, too.
    a.link_for(2, ACCEPT, Link::Cut);
    a.link_for(2, PREPARE, Link::Cut);
    a.link_for(0, CENSUS, Link::Cut);
    let purge = purging(&cluster, &a);
    cluster.advance(20_000);
    assert_eq!(purge.ended().and_then(Result::ok), Some(100));
}
