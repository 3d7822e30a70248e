//! Handoff: a new item goes directly to a consumer that waits at the same daemon.

use std::time::Duration;

use bytes::Bytes;
use majorityd_engine::queue::{ItemContent, Leased, Nack, NewItem, ReserveRequest, Reserved, Settled};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, CLAIM, Daemon, EXACT, Link, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{Reserving, ack, cluster, done, put, putting, queue, relies, reserve};

/// A daemon and an empty queue.
fn with_queue() -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put(&cluster, &daemon, "0");
    done(&cluster, &daemon);
    (cluster, daemon)
}

/// A consumer that waits for an item after its claim found none.
fn waiting(cluster: &TestCluster, daemon: &Daemon) -> Reserving {
    waiting_for(cluster, daemon, Duration::from_secs(60))
}

fn waiting_for(cluster: &TestCluster, daemon: &Daemon, wait: Duration) -> Reserving {
    let lease_ttl = Some(Duration::from_secs(30));
    let request = ReserveRequest { queue: queue(), max_items: 1, lease_ttl, wait, consumer: None };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let waiting = cluster.call(async move { queues.reserve(request, deadline).await });
    cluster.advance(10);
    waiting
}

/// The item that the consumer got, if any.
fn item(waiting: &Reserving) -> Option<Reserved> {
    waiting.ended()?.expect("q nodes answer").pop()
}

/// Number of operations that the nodes have answered.
fn answered(daemon: &Daemon) -> u64 {
    daemon.cluster.batchers().iter().map(|batcher| batcher.meter().answered.get()).sum()
}

fn nack(cluster: &TestCluster, daemon: &Daemon, item: &Reserved) {
    let lease = Leased { id: item.id.clone(), lease_id: item.lease_id };
    let nack = Nack {
        lease,
        delay: Some(Duration::ZERO),
        reason: String::new(),
        without_attempt: false,
        is_dead: false,
        details: None,
    };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    cluster.call(async move { queues.nack(&queue(), vec![nack], deadline).await });
}

#[test]
fn waiter_gets_an_item_in_the_round_that_puts_it() {
    let (cluster, daemon) = with_queue();
    let waiting = waiting(&cluster, &daemon);
    let before = answered(&daemon);
    let putting = putting(&cluster, &daemon, "i");
    assert!(putting.ended().is_some_and(|put| put.is_ok_and(|put| put[0].is_ok())), "without time passing");
    let item = item(&waiting).expect("without time passing");
    // A prepare and an accept on each of three nodes, because the client chose the id.
    assert_eq!((answered(&daemon) - before, item.attempt), (6, 1));
    assert!(relies(&daemon, &item));
    assert_eq!(ack(&cluster, &daemon, &item), Settled::Done);
}

#[test]
fn ready_items_come_before_new_ones() {
    fails_only_without(Mutant::HandsOffPastReady, || {
        let (cluster, daemon) = with_queue();
        put(&cluster, &daemon, "first");
        let first = reserve(&cluster, &daemon, 30).expect("there is an item");
        let waiting = waiting(&cluster, &daemon);
        (0..3).for_each(|node| daemon.link_for(node, CLAIM, Link::HoldRequest));
        nack(&cluster, &daemon, &first);
        put(&cluster, &daemon, "second");
        (0..3).for_each(|node| {
            daemon.link_for(node, CLAIM, Link::Open);
            daemon.deliver_held(node);
        });
        cluster.advance(5_000);
        let next = item(&waiting).expect("there are two");
        guarantee(next.id == first.id, "a new item was delivered before a ready one")
    });
}

#[test]
fn handoff_takes_the_first_item_in_order() {
    let (cluster, daemon) = with_queue();
    let waiting = waiting(&cluster, &daemon);
    let item = |(payload, priority)| NewItem {
        id: None,
        content: ItemContent { payload: Bytes::from_static(payload), priority, ..ItemContent::default() },
        delay: Duration::ZERO,
    };
    let items: Vec<_> = [(&b"late"[..], 5), (&b"first"[..], 1), (&b"second"[..], 1)].map(item).into();
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let putting = cluster.call(async move { queues.put(&queue(), items, deadline).await });
    let put = putting.ended().expect("without time passing").expect("q nodes answer");
    assert!(put.iter().all(Result::is_ok), "{put:?}");
    let mut payloads = vec![self::item(&waiting).expect("without time passing").content.payload];
    payloads
        .extend((0..2).map(|_| reserve(&cluster, &daemon, 30).expect("there are two more").content.payload));
    assert_eq!(payloads, ["first", "second", "late"]);
}

#[test]
fn duplicate_put_hands_off_nothing() {
    let (cluster, daemon) = with_queue();
    put(&cluster, &daemon, "i");
    let held = reserve(&cluster, &daemon, 30).expect("there is an item");
    let waiting = waiting(&cluster, &daemon);
    assert!(put(&cluster, &daemon, "i").duplicate);
    assert_eq!(item(&waiting), None);
    assert_eq!(ack(&cluster, &daemon, &held), Settled::Done);
    // The waiter is still in the wait queue.
    put(&cluster, &daemon, "j");
    cluster.advance(5_000);
    assert_eq!(item(&waiting).map(|item| item.id.to_string()), Some("j".to_owned()));
}

#[test]
fn handoff_survives_cancelled_put() {
    let (cluster, daemon) = with_queue();
    let waiting = waiting(&cluster, &daemon);
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    putting(&cluster, &daemon, "i").cancel(&cluster);
    assert_eq!(item(&waiting), None);
    (0..3).for_each(|node| daemon.deliver_held_replies(node));
    cluster.run_ready();
    assert!(item(&waiting).is_some_and(|item| relies(&daemon, &item)));
}

#[test]
fn item_of_cancelled_waiter_is_returned() {
    let (cluster, daemon) = with_queue();
    let waiting = waiting(&cluster, &daemon);
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    let putting = putting(&cluster, &daemon, "i");
    waiting.cancel(&cluster);
    for node in 0..3 {
        daemon.link_for(node, ACCEPT, Link::Open);
        daemon.deliver_held_replies(node);
    }
    cluster.advance(100);
    assert!(putting.ended().is_some_and(|put| put.is_ok_and(|put| put[0].is_ok())));
    let item = reserve(&cluster, &daemon, 30).expect("the item was returned");
    assert_eq!(item.attempt, 1, "the cancelled delivery does not count as an attempt");
}

#[test]
fn unknown_put_is_delivered_once() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    let waiting = waiting(&cluster, &daemon);
    // The put reaches one node, and the reply arrives after the daemon has given up. A retry must
    // find that node's record.
    daemon.link(2, Link::Cut);
    daemon.link_for(0, ACCEPT, Link::HoldReply);
    daemon.link_for(1, ACCEPT, Link::Cut);
    let putting = putting(&cluster, &daemon, "i");
    cluster.advance(3_500);
    [0, 1].iter().for_each(|node| daemon.link_for(*node, ACCEPT, Link::Open));
    daemon.deliver_held_replies(0);
    cluster.advance(10_000);
    let put = putting.ended();
    assert!(matches!(&put, Some(Ok(put)) if put[0].is_ok()), "{put:?}");
    let item = item(&waiting).expect("it came");
    assert!(relies(&daemon, &item));
    assert_eq!(reserve(&cluster, &other, 30), None, "the put made a single item");
    assert_eq!(ack(&cluster, &daemon, &item), Settled::Done);
}

#[test]
fn no_claim_right_after_an_empty_one() {
    let (cluster, daemon) = with_queue();
    let _first = waiting(&cluster, &daemon);
    let before = answered(&daemon);
    let _second = waiting(&cluster, &daemon);
    assert_eq!(answered(&daemon), before);
    // A little later a new waiter claims again, at the dealer.
    cluster.advance(300);
    assert_eq!(answered(&daemon) - before, 1);
    // A waiter whose wait ends before the next regular claim also claims at once.
    let before = answered(&daemon);
    let hasty = waiting_for(&cluster, &daemon, Duration::from_millis(100));
    assert_eq!(answered(&daemon) - before, 3);
    cluster.advance(100);
    assert_eq!(hasty.ended().map(|items| items.expect("q nodes answer").len()), Some(0));
}
