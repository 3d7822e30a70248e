//! The dealer suggests items, and audits find those that it lacks (`docs/internals/design/queues.md#the-dealer`). No
//! maintenance runs here, so a node that has missed a write stays outdated.

use std::time::Duration;

use majorityd_engine::queue::ReserveRequest;
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{CLAIM, Daemon, EXACT, Link, PREPARE, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{Reserving, cluster, new_item, put, putting, queue, reserve, reserving};

const DEALER: u8 = 0;

/// A producer, and a consumer whose first claim, an audit, is behind it.
fn with_consumer() -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let [producer, consumer] = [1, 2].map(|id| cluster.daemon(id, EXACT));
    put(&cluster, &producer, "first");
    let _first = reserving(&cluster, &consumer, 60);
    cluster.advance(10);
    (cluster, producer, consumer)
}

/// Starts a reservation that waits.
fn waiting(cluster: &TestCluster, daemon: &Daemon, max_items: usize) -> Reserving {
    waiting_for(cluster, daemon, max_items, Duration::from_secs(9))
}

fn waiting_for(cluster: &TestCluster, daemon: &Daemon, max_items: usize, wait: Duration) -> Reserving {
    waiting_until(cluster, daemon, max_items, wait, daemon.deadline())
}

/// Starts a reservation of one item whose deadline comes in `ms` milliseconds.
fn hurrying(cluster: &TestCluster, daemon: &Daemon, wait: Duration, ms: u64) -> Reserving {
    waiting_until(cluster, daemon, 1, wait, daemon.cluster.runtime.clock.now() + Duration::from_millis(ms))
}

fn waiting_until(
    cluster: &TestCluster,
    daemon: &Daemon,
    max_items: usize,
    wait: Duration,
    deadline: Moment,
) -> Reserving {
    let lease_ttl = Some(Duration::from_secs(60));
    let request = ReserveRequest { queue: queue(), max_items, lease_ttl, wait, consumer: None };
    let queues = daemon.queues.clone();
    cluster.call(async move { queues.reserve(request, deadline).await })
}

/// The ids that a call has got by now.
fn got(reserving: &Reserving) -> Vec<String> {
    let items = reserving.ended().into_iter().flat_map(|items| items.expect("q nodes answer"));
    items.map(|item| item.id.to_string()).collect()
}

fn has_ended_empty(reserving: &Reserving) -> bool {
    reserving.ended().is_some_and(|items| items.expect("q nodes answer").is_empty())
}

fn put_many(cluster: &TestCluster, daemon: &Daemon, count: usize) {
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let items = vec![new_item(None, ""); count];
    let putting = cluster.call(async move { queues.put(&queue(), items, deadline).await });
    cluster.advance(20);
    assert!(putting.ended().is_some());
}

/// The nodes that have got a batch of this kind since the last call, once for each batch.
fn asked(cluster: &TestCluster, kind: u8) -> Vec<u8> {
    cluster.take_exchanges().iter().filter(|sent| sent.kind() == kind).map(|sent| sent.node).collect()
}

#[test]
fn waiting_consumer_asks_the_dealer_alone() {
    let (cluster, producer, consumer) = with_consumer();
    let _put = putting(&cluster, &producer, "a");
    cluster.take_exchanges();
    let waiter = waiting(&cluster, &consumer, 1);
    cluster.advance(10);
    assert_eq!((got(&waiter), asked(&cluster, CLAIM)), (vec!["a".to_owned()], vec![DEALER]));
}

#[test]
fn item_of_a_cancelled_call_comes_next() {
    fails_only_without(Mutant::MarksOutlastUse, || {
        let (cluster, producer, consumer) = with_consumer();
        let _puts = ["a", "b"].map(|id| putting(&cluster, &producer, id));
        cluster.advance(10);
        consumer.link_for(DEALER, CLAIM, Link::HoldReply);
        waiting(&cluster, &consumer, 1).cancel(&cluster);
        consumer.link_for(DEALER, CLAIM, Link::Open);
        consumer.deliver_held(DEALER);
        cluster.run_ready();
        let next = waiting(&cluster, &consumer, 1);
        cluster.advance(10);
        guarantee(got(&next) == ["a"], "a later item has overtaken a marked one")
    });
}

#[test]
fn short_wait_without_a_quorum_is_not_answered_as_empty() {
    let (cluster, _, consumer) = with_consumer();
    [1, 2].into_iter().for_each(|node| consumer.link(node, Link::HoldRequest));
    let waiter = waiting_for(&cluster, &consumer, 1, Duration::from_millis(100));
    cluster.advance(10_000);
    assert!(matches!(waiter.ended(), Some(Err(_))));
}

#[test]
fn deadline_before_the_answers_is_not_answered_as_empty() {
    for wait in [Duration::ZERO, Duration::from_secs(9)] {
        fails_only_without(Mutant::DeadlineSaysEmpty, || {
            let (cluster, producer, consumer) = with_consumer();
            let _put = putting(&cluster, &producer, "a");
            (0..3).for_each(|node| consumer.link(node, Link::HoldRequest));
            let waiter = hurrying(&cluster, &consumer, wait, 50);
            cluster.advance(50);
            guarantee(waiter.ended().expect("it ends in time").is_err(), "a queue with an item seems empty")
        });
    }
}

#[test]
fn wait_as_long_as_its_call_leaves_time_for_an_audit() {
    let (cluster, producer, consumer) = with_consumer();
    let wait = Duration::from_secs(9);
    let waiter = hurrying(&cluster, &consumer, wait, 50);
    cluster.advance(50);
    assert!(has_ended_empty(&waiter));
    producer.link(DEALER, Link::Cut);
    let _put = putting(&cluster, &producer, "a");
    let waiter = hurrying(&cluster, &consumer, wait, 50);
    cluster.advance(50);
    assert_eq!(got(&waiter), ["a"]);
}

#[test]
fn short_wait_on_an_empty_queue_needs_one_claim() {
    let (cluster, _, consumer) = with_consumer();
    cluster.advance(300);
    cluster.take_exchanges();
    let waiter = waiting_for(&cluster, &consumer, 1, Duration::from_millis(50));
    cluster.advance(50);
    assert!(has_ended_empty(&waiter));
    assert_eq!(asked(&cluster, CLAIM), [0, 1, 2]);
}

#[test]
fn short_reserve_finds_an_item_that_the_dealer_lacks() {
    for wait in [Duration::ZERO, Duration::from_millis(50)] {
        fails_only_without(Mutant::DealerSaysEmpty, || {
            let (cluster, producer, consumer) = with_consumer();
            producer.link(DEALER, Link::Cut);
            let _put = putting(&cluster, &producer, "a");
            let waiter = waiting_for(&cluster, &consumer, 1, wait);
            cluster.advance(100);
            guarantee(got(&waiter) == ["a"], "a queue with an item seems empty")
        });
    }
}

#[test]
fn reserve_that_comes_during_a_claim_gets_its_own() {
    let (cluster, producer, consumer) = with_consumer();
    let _puts = ["a", "b"].map(|id| putting(&cluster, &producer, id));
    cluster.advance(10);
    (0..3).for_each(|node| consumer.link_for(node, CLAIM, Link::HoldReply));
    let calls = [(); 2].map(|()| reserving(&cluster, &consumer, 60));
    for node in 0..3 {
        consumer.link_for(node, CLAIM, Link::Open);
        consumer.deliver_held(node);
    }
    cluster.advance(10);
    assert_eq!(calls.each_ref().map(got), [["a"], ["b"]]);
}

#[test]
fn busy_consumer_gets_the_items_that_the_dealer_lacks() {
    fails_only_without(Mutant::NoAudits, || {
        let (cluster, producer, consumer) = with_consumer();
        producer.link(DEALER, Link::Cut);
        let _puts = ["a", "b", "c"].map(|id| putting(&cluster, &producer, id));
        cluster.advance(10);
        producer.link(DEALER, Link::Open);
        put_many(&cluster, &producer, 50);
        let take = |_| {
            let waiter = waiting(&cluster, &consumer, 1);
            cluster.advance(100);
            got(&waiter)
        };
        let ids: Vec<_> = (0..25).flat_map(take).collect();
        guarantee(ids.windows(3).any(|ids| ids == ["a", "b", "c"]), "items stay behind a backlog")
    });
}

#[test]
fn silent_dealer_is_passed_over() {
    fails_only_without(Mutant::SlowNodeDeals, || {
        let (cluster, producer, consumer) = with_consumer();
        put_many(&cluster, &producer, 2);
        consumer.link(DEALER, Link::HoldRequest);
        let first = waiting(&cluster, &consumer, 1);
        cluster.advance(250);
        assert_eq!(got(&first).len(), 1, "the other nodes have the item");
        let second = waiting(&cluster, &consumer, 1);
        cluster.advance(10);
        guarantee(got(&second).len() == 1, "each claim waits for a node that hangs")
    });
}

#[test]
fn distant_node_is_passed_over() {
    fails_only_without(Mutant::SlowNodeDeals, || {
        let (cluster, _, consumer) = with_consumer();
        consumer.link(DEALER, Link::HoldReply);
        for _ in 0..80 {
            reserving(&cluster, &consumer, 60);
            cluster.advance(60);
            consumer.deliver_held(DEALER);
            cluster.run_ready();
        }
        guarantee(consumer.cluster.dealer() == Some(NodeIndex(1)), "each claim waits for a distant node")
    });
}

#[test]
fn audit_looks_behind_the_items_that_the_dealer_has_given_away() {
    fails_only_without(Mutant::MarksFillAudits, || {
        let (cluster, producer, consumer) = with_consumer();
        put_many(&cluster, &producer, 3);
        (0..3).for_each(|node| consumer.link_for(node, PREPARE, Link::HoldRequest));
        let _leasing = waiting(&cluster, &consumer, 3);
        producer.link(DEALER, Link::Cut);
        let _put = putting(&cluster, &producer, "a");
        let other = reserve(&cluster, &cluster.daemon(3, EXACT), 60);
        guarantee(other.is_some_and(|item| item.id.as_str() == "a"), "a queue with an item seems empty")
    });
}

#[test]
fn marks_of_an_audit_hide_no_item_on_the_next_dealer() {
    fails_only_without(Mutant::NewDealerKeepsMarks, || {
        let (cluster, producer, consumer) = with_consumer();
        let _a = putting(&cluster, &producer, "a");
        consumer.link_for(DEALER, CLAIM, Link::HoldReply);
        let _lost = waiting(&cluster, &consumer, 1);
        consumer.kill();
        let other = cluster.daemon(3, EXACT);
        let waiter = waiting(&cluster, &other, 1);
        cluster.advance(300);
        assert!(waiter.ended().is_none(), "the dealer has marked the item");
        other.disconnect_from(DEALER);
        let _next = waiting(&cluster, &other, 1);
        cluster.advance(10);
        guarantee(got(&waiter) == ["a"], "an item stays hidden from a waiter")
    });
}

#[test]
fn audit_leaves_the_items_that_the_dealer_has_given_away() {
    fails_only_without(Mutant::AuditsIgnoreMarks, || {
        let (cluster, producer, consumer) = with_consumer();
        let _puts = ["a", "b"].map(|id| putting(&cluster, &producer, id));
        cluster.advance(10);
        (0..3).for_each(|node| consumer.link_for(node, PREPARE, Link::HoldRequest));
        let _leasing = waiting(&cluster, &consumer, 1);
        let other = reserve(&cluster, &cluster.daemon(3, EXACT), 60).expect("two are ready");
        guarantee(other.id.as_str() == "b", "two daemons compete for an item")
    });
}

#[test]
fn outdated_node_holds_up_no_item() {
    for outdated in [DEALER, 1] {
        fails_only_without(Mutant::OutdatedNodeTrusted, || {
            let (cluster, producer, consumer) = with_consumer();
            put_many(&cluster, &producer, 100);
            let other = cluster.daemon(3, EXACT);
            other.link(outdated, Link::Cut);
            let all = waiting(&cluster, &other, 100);
            cluster.advance(10);
            assert_eq!(got(&all).len(), 100);
            let _put = putting(&cluster, &producer, "a");
            // So the consumer's rounds don't repair the node.
            consumer.link_for(outdated, PREPARE, Link::Cut);
            cluster.take_exchanges();
            let item = reserve(&cluster, &consumer, 60).expect("one is ready");
            assert_eq!(item.id.as_str(), "a");
            let rounds = asked(&cluster, PREPARE).len() / 3;
            guarantee(rounds <= 10, &format!("an item has waited for {rounds} rounds"))
        });
    }
}

#[test]
fn items_that_an_outdated_dealer_suggests_are_noted_for_repair() {
    let (cluster, producer, consumer) = with_consumer();
    put_many(&cluster, &producer, 30);
    let other = cluster.daemon(3, EXACT);
    other.link(DEALER, Link::Cut);
    let _all = waiting(&cluster, &other, 30);
    cluster.advance(10);
    consumer.link_for(DEALER, PREPARE, Link::Cut);
    assert_eq!(reserve(&cluster, &consumer, 60), None);
    let (noted, _) = consumer.cluster.batchers()[0].take_misses();
    assert_eq!(noted.len(), 23, "all from the eighth on");
}

#[test]
fn claims_pause_while_many_items_are_being_leased() {
    let (cluster, producer, consumer) = with_consumer();
    (0..2).for_each(|_| put_many(&cluster, &producer, 700));
    // Claims get past the batches that wait, because the dealer answers all.
    [1, 2].into_iter().for_each(|node| consumer.link(node, Link::HoldReply));
    cluster.take_exchanges();
    let _waiters: Vec<_> = (0..14).map(|_| waiting(&cluster, &consumer, 128)).collect();
    cluster.advance(50);
    let claims = cluster.take_exchanges().iter().filter(|sent| sent.has(CLAIM)).count();
    assert_eq!(claims, 8, "each has 128 items");
}
