//! No call waits for the slowest node, and idle consumers cost the nodes little.

use std::time::Duration;

use majorityd_engine::queue::{QueueOptionsPatch, ReserveRequest};
use majorityd_engine::types::ids::QueueName;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::queues::{Reserving, cluster, configure, put, putting, queue};

#[test]
fn counts_and_lists_do_not_wait_for_a_silent_node() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    configure(&cluster, &daemon, QueueOptionsPatch { max_items: Some(1), ..Default::default() });
    daemon.link(0, Link::HoldRequest);
    for (id, has_room) in [("first", true), ("second", false)] {
        let putting = putting(&cluster, &daemon, id);
        cluster.advance(60);
        assert_eq!(putting.ended().expect("two nodes have answered").unwrap()[0].is_ok(), has_room);
    }
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let listing = cluster.call(async move { keys.list("", 10, "", deadline).await.is_ok() });
    cluster.advance(1);
    assert_eq!(listing.ended(), Some(true));
    let nodes = daemon.cluster.clone();
    let inventory = cluster.call(async move { nodes.inventory(0).await.is_some() });
    cluster.advance(60);
    assert_eq!(inventory.ended(), Some(true));
}

/// Starts a consumer that waits for ten minutes.
fn waiting(cluster: &TestCluster, daemon: &Daemon, queue: QueueName) -> Reserving {
    let wait = Duration::from_secs(600);
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline() + wait;
    let request = ReserveRequest { queue, max_items: 1, lease_ttl: None, wait, consumer: None };
    cluster.call(async move { queues.reserve(request, deadline).await })
}

#[test]
fn one_question_polls_all_idle_queues() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let _others: Vec<_> =
        (0..50).map(|number| waiting(&cluster, &a, QueueName::parse(&number.to_string()).unwrap())).collect();
    let consumer = waiting(&cluster, &a, queue());
    cluster.advance(10_000);
    let operations = || a.cluster.batchers()[0].meter().answered.get();
    let before = operations();
    cluster.advance(20_000);
    assert!(operations() - before <= 20, "{} operations", operations() - before);

    // These daemons get no announcements.
    put(&cluster, &b, "i");
    cluster.advance(3_000);
    assert_eq!(consumer.ended().expect("a poll has found the item").unwrap().len(), 1);
}

#[test]
fn idle_consumer_keeps_a_queue_that_gets_an_expiry() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let _consumer = waiting(&cluster, &a, queue());
    cluster.advance(10_000);
    let patch = QueueOptionsPatch { idle_expiry: Some(Duration::from_secs(10)), ..Default::default() };
    configure(&cluster, &b, patch);
    let changes = || a.cluster.meter.kinds.of('c').outcomes.done.get();
    let before = changes();
    cluster.advance(9_000);
    assert!(changes() > before, "the consumer's daemon has not noted that the queue is in use");
}
