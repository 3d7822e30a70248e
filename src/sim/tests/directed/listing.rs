//! Lists and purges of more items than fit into a page.

use std::ops::Range;
use std::time::Duration;

use majorityd_engine::queue::{ItemCursor, ItemListRequest, ItemState, NewItem};
use majorityd_engine::types::ids::ItemId;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::queues::{cluster, new_item, queue};
use super::timers::finish;

/// More than a purge reads at once.
const BACKLOG: u64 = 2_200;
const AMPLE: Duration = Duration::from_secs(9);

fn put_delayed(cluster: &TestCluster, daemon: &Daemon, numbers: Range<u64>, delay_ms: impl Fn(u64) -> u64) {
    let item = |number: u64| NewItem {
        delay: Duration::from_millis(delay_ms(number)),
        ..new_item(Some(&number.to_string()), "")
    };
    for items in Vec::from_iter(numbers.map(item)).chunks(500).map(<[_]>::to_vec) {
        let (queues, deadline) = (daemon.queues.clone(), daemon.deadline());
        let put = finish(cluster, async move { queues.put(&queue(), items, deadline).await });
        assert!(put.expect("q nodes answer").iter().all(Result::is_ok));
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
    let (queues, deadline) = (daemon.queues.clone(), daemon.cluster.runtime.clock.now() + time);
    let request = ItemListRequest {
        queue: queue(),
        state,
        page_size: 7,
        after: cursor.clone(),
        bytes_max: 1 << 20,
        with_payloads: false,
    };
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
        let (queues, deadline) = (daemon.queues.clone(), daemon.deadline());
        let states = [ItemState::Ready, ItemState::Delayed];
        let purge = cluster.call(async move { queues.purge(&queue(), &states, deadline).await });
        cluster.advance(meanwhile);
        for node in 0..3 {
            daemon.link(node, Link::Open);
            daemon.deliver_held(node);
        }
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
    let (queues, deadline) = (daemon.queues.clone(), daemon.deadline());
    finish(&cluster, async move { queues.reschedule(&queue(), ids(6..7), 100 * AMPLE, deadline).await });
    assert_eq!(page(&cluster, &daemon, ItemState::Delayed, AMPLE, &mut cursor), [7, 8, 9, 6]);
}

#[test]
fn outdated_members_leave_room_in_a_short_list() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put_delayed(&cluster, &daemon, 0..6, |_| 60_000);
    daemon.link(2, Link::Cut);
    let (queues, deadline) = (daemon.queues.clone(), daemon.deadline());
    finish(&cluster, async move { queues.cancel(&queue(), ids(0..6), false, deadline).await })
        .expect("q nodes answer");
    put_delayed(&cluster, &daemon, 6..10, |_| 60_000);
    daemon.link(2, Link::Open);
    daemon.link(0, Link::Cut);
    assert_eq!(list(&cluster, &daemon, ItemState::Delayed, AMPLE), [6, 7, 8, 9]);
}
