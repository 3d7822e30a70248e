//! Lists and purges of more items than fit into a page, and of items that change meanwhile.

use std::ops::Range;
use std::time::Duration;

use majorityd_engine::node::operation::{Answer, CensusRequest, Operation};
use majorityd_engine::queue::{ItemCursor, ItemListRequest, ItemState, NewItem, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::ItemId;
use majorityd_engine::types::index_set::IndexSet;

use super::cluster::{ACCEPT, CENSUS, Daemon, EXACT, Link, TestCluster};
use super::effects::drain;
use super::failures::nack;
use super::groups::{counts, two};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{cluster, new_item, put, queue, reserve};
use super::timers::{finish, maintained};

/// More than a purge reads at once.
const BACKLOG: u64 = 2_200;
const AMPLE: Duration = Duration::from_secs(9);

fn put_delayed(cluster: &TestCluster, daemon: &Daemon, numbers: Range<u64>, delay_ms: impl Fn(u64) -> u64) {
    let item = |number: u64| NewItem {
        delay: Duration::from_millis(delay_ms(number)),
        ..new_item(Some(&number.to_string()), "")
    };
    for items in Vec::from_iter(numbers.map(item)).chunks(500).map(<[_]>::to_vec) {
        let queues = daemon.queues.clone();
        let deadline = daemon.deadline();
        let put = finish(cluster, async move { queues.put(&queue(), items, deadline).await });
        assert!(put.expect("q nodes answer").iter().all(Result::is_ok));
    }
}

/// Purges these states. `meanwhile` runs when the nodes have listed their items, before the daemon has the lists.
fn purge_around(
    cluster: &TestCluster,
    daemon: &Daemon,
    states: &'static [ItemState],
    meanwhile: impl FnOnce(),
) -> u64 {
    (0..3).for_each(|node| daemon.link_for(node, CENSUS, Link::HoldReply));
    let purge = cluster
        .begin(daemon, |queues, deadline| async move { queues.purge(&queue(), states, deadline).await });
    // The first census only counts.
    (0..3).for_each(|node| daemon.deliver_held(node));
    cluster.run_ready();
    assert!(daemon.has_held(1), "the purge has asked for its lists");
    meanwhile();
    release(daemon);
    cluster.advance(5_000);
    purge.ended().expect("it has ended").expect("q nodes answer")
}

fn request(state: ItemState, after: Option<ItemCursor>) -> ItemListRequest {
    ItemListRequest { queue: queue(), state, page_size: 7, after, bytes_max: 1 << 20, with_payloads: false }
}

fn release(daemon: &Daemon) {
    for node in 0..3 {
        daemon.link(node, Link::Open);
        daemon.deliver_held(node);
    }
}

/// Reads the page after the cursor within this time, and moves the cursor.
fn page(
    cluster: &TestCluster,
    daemon: &Daemon,
    state: ItemState,
    time: Duration,
    cursor: &mut Option<ItemCursor>,
) -> Vec<u64> {
    let queues = daemon.queues.clone();
    let deadline = daemon.cluster.runtime.clock.now() + time;
    let request = request(state, cursor.clone());
    let page =
        finish(cluster, async move { queues.list_items(&request, deadline).await }).expect("q nodes answer");
    assert!(page.items.len() <= 7 && (page.next.is_none() || page.next != *cursor));
    *cursor = page.next;
    page.items.iter().map(|item| item.id.as_str().parse().expect("a number")).collect()
}

fn list(cluster: &TestCluster, daemon: &Daemon, state: ItemState, time: Duration) -> Vec<u64> {
    let mut cursor = None;
    let mut numbers = page(cluster, daemon, state, time, &mut cursor);
    while cursor.is_some() && numbers.len() < 200 {
        numbers.extend(page(cluster, daemon, state, time, &mut cursor));
    }
    numbers
}

fn ids(numbers: Range<u64>) -> Vec<ItemId> {
    numbers.map(|number| ItemId::parse(&number.to_string()).expect("a good id")).collect()
}

fn reschedule(cluster: &TestCluster, daemon: &Daemon, numbers: Range<u64>, delay: Duration) {
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    finish(cluster, async move { queues.reschedule(&queue(), ids(numbers), delay, deadline).await });
}

#[test]
fn items_whose_delay_has_ended_are_listed_as_ready() {
    // Half a nanosecond is no time, so the first pages are empty.
    for time in [AMPLE, Duration::from_nanos(1)] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        put_delayed(&cluster, &daemon, 0..60, |number| 2_000 - 10 * number);
        cluster.advance(3_000);
        assert_eq!(list(&cluster, &daemon, ItemState::Ready, time), Vec::from_iter(0..60));
    }
}

#[test]
fn purge_finds_items_whose_delay_ends_before_or_meanwhile() {
    for (before, meanwhile) in [(4_000, 0), (2_500, 900)] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        put_delayed(&cluster, &daemon, 0..BACKLOG, |number| 3_200 - number / 5);
        cluster.advance(before);
        (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
        let queues = daemon.queues.clone();
        let deadline = daemon.deadline();
        let states = [ItemState::Ready, ItemState::Delayed];
        let purge = cluster.call(async move { queues.purge(&queue(), &states, deadline).await });
        cluster.advance(meanwhile);
        release(&daemon);
        cluster.advance(5_000);
        assert_eq!(
            purge.ended().and_then(Result::ok),
            Some(BACKLOG),
            "{meanwhile} ms passed during the purge"
        );
    }
}

#[test]
fn delayed_items_are_listed_once_if_nodes_order_them_differently() {
    for way in [Link::HoldRequest, Link::Cut] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        put_delayed(&cluster, &daemon, 0..30, |_| 60_200);
        // At this node, the other items are due after those, or are missing.
        daemon.link(0, way);
        put_delayed(&cluster, &daemon, 30..60, |_| 60_000);
        cluster.advance(400);
        daemon.link(0, Link::Open);
        daemon.deliver_held(0);
        cluster.advance(1_000);
        let mut listed = list(&cluster, &daemon, ItemState::Delayed, AMPLE);
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter(0..60));
    }
}

#[test]
fn list_does_not_follow_its_last_item_to_the_end() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put_delayed(&cluster, &daemon, 0..10, |number| 60_000 + 2_000 * number);
    let mut cursor = None;
    page(&cluster, &daemon, ItemState::Delayed, AMPLE, &mut cursor);
    reschedule(&cluster, &daemon, 6..7, 100 * AMPLE);
    assert_eq!(page(&cluster, &daemon, ItemState::Delayed, AMPLE, &mut cursor), [7, 8, 9, 6]);
}

#[test]
fn last_item_may_move_while_its_page_is_read() {
    for calls in 0.. {
        let (cluster, a, b) = two();
        put_delayed(&cluster, &b, 0..10, |number| 60_000 + 2_000 * number);
        a.pause_after_calls(3 * calls);
        let first = cluster.begin(&a, |queues, deadline| async move {
            queues.list_items(&request(ItemState::Delayed, None), deadline).await
        });
        let was_paused = a.is_paused();
        reschedule(&cluster, &b, 6..7, 100 * AMPLE);
        a.resume();
        cluster.advance(1_000);
        let mut cursor = first.ended().expect("it has ended").expect("q nodes answer").next;
        let second = page(&cluster, &b, ItemState::Delayed, AMPLE, &mut cursor);
        assert!(second.ends_with(&[8, 9, 6]), "after {calls} calls: {second:?}");
        if !was_paused {
            break;
        }
    }
}

#[test]
fn long_purge_spares_items_that_were_in_other_states() {
    let (cluster, a, b) = two();
    let [buried, retried] = ["buried", "retried"].map(|id| {
        put(&cluster, &b, id);
        reserve(&cluster, &b, 60).expect("it is ready")
    });
    // Node 2 misses that item 0 is no longer delayed.
    put_delayed(&cluster, &b, 0..1, |_| 60_000);
    put_delayed(&cluster, &b, 1..BACKLOG, |_| 0);
    put_delayed(&cluster, &b, BACKLOG..BACKLOG + 1, |_| 60_000);
    cluster.advance(100);
    b.link(2, Link::Cut);
    reschedule(&cluster, &b, 0..1, Duration::ZERO);
    a.link(0, Link::Cut);
    a.link_for(1, ACCEPT, Link::HoldReply);

    let purge = cluster.begin(&a, |queues, deadline| async move {
        queues.purge(&queue(), &[ItemState::Ready, ItemState::Dead], deadline).await
    });
    cluster.advance(100);
    assert_eq!(nack(&cluster, &b, &buried, |nack| nack.is_dead = true), Settled::Buried);
    assert_eq!(nack(&cluster, &b, &retried, |_| ()), Settled::Done);
    reschedule(&cluster, &b, BACKLOG..BACKLOG + 1, Duration::ZERO);
    release(&a);
    cluster.advance(5_000);
    assert_eq!(purge.ended().and_then(Result::ok), Some(BACKLOG));
    assert_eq!(drain(&cluster, &a), ["retried", &BACKLOG.to_string()]);
}

#[test]
fn long_purge_of_delayed_items_spares_a_ready_one_that_is_delayed_meanwhile() {
    let (cluster, a, b) = two();
    put_delayed(&cluster, &b, 0..BACKLOG + 1, |number| 60_000 * number);
    cluster.advance(100);
    (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
    let purge = cluster.begin(&a, |queues, deadline| async move {
        queues.purge(&queue(), &[ItemState::Delayed], deadline).await
    });
    cluster.advance(100);
    reschedule(&cluster, &b, 0..1, 100 * AMPLE);
    release(&a);
    cluster.advance(5_000);
    assert_eq!(purge.ended().and_then(Result::ok), Some(BACKLOG));
    assert_eq!(list(&cluster, &a, ItemState::Delayed, AMPLE), [0]);
}

#[test]
fn short_purge_spares_a_ready_item_that_is_leased_or_delayed_meanwhile() {
    let (cluster, a, b) = two();
    put_delayed(&cluster, &b, 0..2, |_| 0);
    reserve(&cluster, &b, 60).expect("item 0 is ready");
    // Node 2 misses two puts.
    b.link(2, Link::Cut);
    put_delayed(&cluster, &b, 2..4, |number| 60_000 * (number / 3));
    let removed = purge_around(&cluster, &a, &[ItemState::Leased, ItemState::Delayed], || {
        reserve(&cluster, &b, 60).expect("item 1 is ready");
        reschedule(&cluster, &b, 2..3, 100 * AMPLE);
    });
    assert_eq!(removed, 2);
    assert_eq!(list(&cluster, &a, ItemState::Leased, AMPLE), [1]);
    assert_eq!(list(&cluster, &a, ItemState::Delayed, AMPLE), [2]);
}

#[test]
fn short_purge_spares_a_running_job_that_a_lagging_node_lists_as_ready() {
    let (cluster, a, b) = two();
    // More than a purge changes at once. The running job comes last.
    put_delayed(&cluster, &b, 0..100, |_| 5_000);
    put(&cluster, &b, "running");
    b.link(2, Link::Cut);
    let running = reserve(&cluster, &b, 60).expect("it is ready");
    cluster.advance(5_000);
    a.link(0, Link::Cut);
    a.link_for(1, ACCEPT, Link::HoldReply);
    let purge = cluster.begin(&a, |queues, deadline| async move {
        queues.purge(&queue(), &[ItemState::Ready], deadline).await
    });
    cluster.advance(100);
    assert_eq!(nack(&cluster, &b, &running, |_| ()), Settled::Done);
    release(&a);
    cluster.advance(5_000);
    assert_eq!(purge.ended().and_then(Result::ok), Some(100));
    assert_eq!(drain(&cluster, &a), ["running"]);
}

#[test]
fn purge_finds_a_leased_item_that_a_clock_step_has_listed_as_ready() {
    let (cluster, daemon) = maintained();
    put(&cluster, &daemon, "0");
    reserve(&cluster, &daemon, 60).expect("it is ready");
    (0..3).for_each(|node| cluster.nodes.jump(node, 3_600));
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let purge = finish(&cluster, async move { queues.purge(&queue(), &[ItemState::Leased], deadline).await });
    assert_eq!(purge.ok(), Some(1));
}

fn purge(cluster: &TestCluster, daemon: &Daemon, state: ItemState, time: Duration) -> Option<u64> {
    let queues = daemon.queues.clone();
    let deadline = daemon.cluster.runtime.clock.now() + time;
    finish(cluster, async move { queues.purge(&queue(), &[state], deadline).await }).ok()
}

fn put_urgent(cluster: &TestCluster, daemon: &Daemon, count: usize) {
    let mut item = new_item(None, "");
    item.content.priority = -1;
    for items in vec![item; count].chunks(500).map(<[_]>::to_vec) {
        cluster
            .ask(daemon, |queues, deadline| async move { queues.put(&queue(), items, deadline).await })
            .expect("q nodes answer");
    }
}

#[test]
fn running_job_is_found_behind_a_backlog_after_a_clock_step() {
    fails_only_without(Mutant::ClaimsByWallClock, || {
        let (cluster, daemon) = maintained();
        put(&cluster, &daemon, "0");
        reserve(&cluster, &daemon, 60).expect("it is ready");
        put_urgent(&cluster, &daemon, 100);
        (0..3).for_each(|node| cluster.nodes.jump(node, 3_600));
        reserve(&cluster, &daemon, 60).expect("an urgent item is ready");
        guarantee(purge(&cluster, &daemon, ItemState::Leased, AMPLE) == Some(2), "a running job was left")
    });
}

/// The clocks are ahead for a moment, so the nodes move item 0 to the ready items, behind all others.
fn delayed_item_behind_a_backlog() -> (TestCluster, Daemon) {
    let (cluster, daemon) = maintained();
    put_delayed(&cluster, &daemon, 0..1, |_| 600_000);
    put_urgent(&cluster, &daemon, BACKLOG as usize);
    (0..3).for_each(|node| cluster.nodes.jump(node, 3_600));
    assert_eq!(counts(&cluster, &daemon).ready, BACKLOG + 1);
    cluster.advance(2_000);
    (0..3).for_each(|node| cluster.nodes.jump(node, -3_600));
    cluster.advance(2_000);
    (cluster, daemon)
}

#[test]
fn repeated_purge_gets_further_after_a_setback() {
    let (cluster, daemon) = delayed_item_behind_a_backlog();
    // Each call has time for one request, and a node checks 1,000 ready items in it.
    let attempt = |_| purge(&cluster, &daemon, ItemState::Delayed, Duration::from_nanos(1)).is_some();
    assert!(!attempt(1) && !attempt(2), "a purge has ended before it could know of all items");
    let misplaced = |node| match cluster.nodes.run(node, &first_delayed()) {
        Some(Answer::Census(census)) => census.misplaced,
        other => panic!("node {node}: {other:?}"),
    };
    assert_eq!([0, 1, 2].map(misplaced), [0; 3], "the third request must check the last items");
    assert_eq!(purge(&cluster, &daemon, ItemState::Delayed, AMPLE), Some(1));
    assert_eq!(counts(&cluster, &daemon).ready, BACKLOG);
}

fn first_delayed() -> Operation {
    let queue = queue().to_string();
    Operation::Census(CensusRequest {
        queue,
        set: IndexSet::Delayed,
        limit: 1,
        after: None,
        from_back: false,
        kept_for: Duration::ZERO,
    })
}

#[test]
fn delayed_item_is_listed_after_a_setback() {
    for time in [AMPLE, Duration::from_nanos(1)] {
        let (cluster, daemon) = delayed_item_behind_a_backlog();
        assert_eq!(list(&cluster, &daemon, ItemState::Delayed, time), [0]);
    }
}

#[test]
fn nodes_forget_how_far_they_have_checked_a_deleted_queue() {
    let (cluster, daemon) = delayed_item_behind_a_backlog();
    let has_notes = || cluster.nodes.snapshot(0).iter().any(|(key, _)| key.ends_with(b":i:rescored"));
    assert_eq!(purge(&cluster, &daemon, ItemState::Delayed, AMPLE), Some(1));
    assert!(has_notes());
    let deleted =
        cluster.ask(&daemon, |queues, deadline| async move { queues.delete(&queue(), deadline).await });
    assert_eq!(deleted.ok(), Some(BACKLOG));
    assert!(!has_notes());
}

#[test]
fn long_purge_makes_no_second_pass_if_it_can_not_note_all_other_items() {
    let (cluster, a, b) = two();
    put_delayed(&cluster, &b, 0..BACKLOG, |number| 60_000 + number);
    put_delayed(&cluster, &b, BACKLOG..2 * BACKLOG, |_| 0);
    cluster.advance(100);
    (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
    let purge = cluster.begin(&a, |queues, deadline| async move {
        queues.purge(&queue(), &[ItemState::Ready], deadline).await
    });
    cluster.advance(100);
    reschedule(&cluster, &b, BACKLOG - 1..BACKLOG, Duration::ZERO);
    release(&a);
    cluster.advance(5_000);
    assert_eq!(purge.ended().and_then(Result::ok), Some(BACKLOG));
}

#[test]
fn outdated_members_leave_room_in_a_short_list() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put_delayed(&cluster, &daemon, 0..6, |_| 60_000);
    daemon.link(2, Link::Cut);
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    finish(&cluster, async move { queues.cancel(&queue(), ids(0..6), false, deadline).await })
        .expect("q nodes answer");
    put_delayed(&cluster, &daemon, 6..10, |_| 60_000);
    daemon.link(2, Link::Open);
    daemon.link(0, Link::Cut);
    assert_eq!(list(&cluster, &daemon, ItemState::Delayed, AMPLE), [6, 7, 8, 9]);
}
