//! Order of a queue: without faults, one consumer gets the items of one producer in the order in
//! which they were put, however slow nodes and messages are.

use std::time::Duration;

use majorityd_engine::queue::{Leased, Nack, NewItem};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, CLAIM, ClockError, Daemon, EXACT, Link, TestCluster};
use super::nodes::{each_is_enough, fails_only_without, guarantee};
use super::queues::{Reserving, cluster, done, new_item, put, putting, queue, reserve, reserving};

const NODES: [u8; 3] = [0, 1, 2];

/// A daemon and an empty queue.
fn with_queue() -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put(&cluster, &daemon, "the first makes the queue");
    done(&cluster, &daemon);
    (cluster, daemon)
}

/// Sets the link for claims to all nodes.
fn claims(daemon: &Daemon, way: Link) {
    NODES.iter().for_each(|node| daemon.link_for(*node, CLAIM, way));
}

/// The id of the item that a call returned, if any.
fn taken(reserving: &Reserving) -> Option<String> {
    let items = reserving.ended().expect("it is answered by now").expect("q nodes answer");
    items.first().map(|item| item.id.to_string())
}

/// Reserves items one by one until there are none. Returns their ids.
fn take_all(cluster: &TestCluster, daemon: &Daemon) -> Vec<String> {
    std::iter::from_fn(|| reserve(cluster, daemon, 60)).map(|item| item.id.to_string()).collect()
}

#[test]
fn slow_claim_does_not_hide_new_items() {
    let (cluster, daemon) = with_queue();
    claims(&daemon, Link::HoldRequest);
    let slow = reserving(&cluster, &daemon, 60);
    // The nodes have promised these items to the producer's daemon under higher ballots than the
    // claim's.
    let puts = ["a", "b", "c"].map(|id| putting(&cluster, &daemon, id));
    cluster.advance(10);
    assert!(puts.iter().all(|put| put.ended().is_some()));
    claims(&daemon, Link::Open);
    NODES.iter().for_each(|node| daemon.deliver_held(*node));
    cluster.advance(100);
    let mut got: Vec<String> = taken(&slow).into_iter().collect();
    got.extend(take_all(&cluster, &daemon));
    assert_eq!(got, ["a", "b", "c"]);
}

#[test]
fn slow_clock_does_not_delay_items() {
    let (cluster, producer) = with_queue();
    let consumer = cluster.daemon(2, ClockError { behind_ms: 20_000, ..EXACT });
    put(&cluster, &producer, "a");
    assert!(reserve(&cluster, &consumer, 60).is_some(), "an item can't be reserved while a clock is behind");
}

#[test]
fn late_claim_replies_hide_no_item() {
    each_is_enough(&[Mutant::MarksOutlastUse, Mutant::SpareMarksStay], || {
        let (cluster, producer) = with_queue();
        let daemon = cluster.daemon(2, EXACT);
        let mut got = Vec::new();
        // The item arrives at one node after the other. Each time a claim has just been made there,
        // and its reply is late.
        [1, 2].iter().for_each(|node| producer.link_for(*node, ACCEPT, Link::HoldRequest));
        let first = putting(&cluster, &producer, "a");
        for node in [0, 1] {
            producer.link_for(node, ACCEPT, Link::Open);
            producer.deliver_held(node);
            daemon.link_for(node, CLAIM, Link::HoldReply);
            let early = reserving(&cluster, &daemon, 60);
            cluster.advance(50);
            got.extend(taken(&early));
            daemon.link_for(node, CLAIM, Link::Open);
        }
        producer.link_for(2, ACCEPT, Link::Open);
        NODES.iter().for_each(|node| {
            producer.deliver_held(*node);
            daemon.deliver_held(*node);
        });
        cluster.advance(10);
        assert!(first.ended().is_some());
        assert!(putting(&cluster, &producer, "b").ended().is_some());
        daemon.link_for(2, CLAIM, Link::HoldRequest);
        got.extend(take_all(&cluster, &daemon));
        guarantee(got == ["a", "b"], &format!("items of one producer came as {got:?}"))
    });
}

#[test]
fn items_of_a_cancelled_claim_keep_their_order() {
    each_is_enough(&[Mutant::MarksOutlastUse, Mutant::SpareMarksStay], || {
        let (cluster, producer) = with_queue();
        let daemon = cluster.daemon(2, EXACT);
        ["a", "b", "c"].iter().for_each(|id| drop(put(&cluster, &producer, id)));
        let first = reserve(&cluster, &daemon, 60).expect("there are three");
        claims(&daemon, Link::HoldReply);
        reserving(&cluster, &daemon, 60).cancel(&cluster);
        claims(&daemon, Link::Open);
        NODES.iter().for_each(|node| daemon.deliver_held(*node));
        cluster.run_ready();
        let lease = Leased { id: first.id, lease_id: first.lease_id };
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
        let nacked = cluster.call(async move { queues.nack(&queue(), vec![nack], deadline).await });
        assert!(nacked.ended().is_some());
        let got = take_all(&cluster, &daemon);
        guarantee(got == ["a", "b", "c"], &format!("items of one producer came as {got:?}"))
    });
}

#[test]
fn claim_that_came_too_early_hides_no_item() {
    fails_only_without(Mutant::SpareMarksStay, || {
        let (cluster, producer) = with_queue();
        let [early, other] = [2, 3].map(|id| cluster.daemon(id, EXACT));
        for daemon in [&early, &other] {
            assert!(reserve(&cluster, daemon, 60).is_none());
            daemon.link(2, Link::Cut);
        }
        let item = NewItem { delay: Duration::from_secs(1), ..new_item(Some("a"), "work") };
        let queues = producer.queues.clone();
        let deadline = producer.deadline();
        let _putting = cluster.call(async move { queues.put(&queue(), vec![item], deadline).await });
        cluster.advance(700);
        // Node 0 alone offers the item, and marks it.
        cluster.nodes.jump(0, 1);
        let too_early = reserving(&cluster, &early, 60);
        cluster.advance(400);
        assert_eq!(taken(&too_early), None);
        let in_time = reserving(&cluster, &other, 60);
        cluster.advance(10);
        guarantee(taken(&in_time).is_some(), "an item that is due stays hidden")
    });
}

#[test]
fn items_of_one_put_arrive_in_order() {
    fails_only_without(Mutant::PutsScattered, || {
        let (cluster, producer) = with_queue();
        let consumer = cluster.daemon(2, EXACT);
        put(&cluster, &producer, "0");
        done(&cluster, &consumer);
        cluster.run_latest_first();
        // The items need more than one batch, and the second batch is sent a moment later.
        NODES.iter().for_each(|node| producer.link_for(*node, ACCEPT, Link::HoldReply));
        let items = (1..200).map(|number| new_item(None, &number.to_string())).collect();
        let queues = producer.queues.clone();
        let deadline = producer.deadline();
        let _putting = cluster.call(async move { queues.put(&queue(), items, deadline).await });
        let next = reserve(&cluster, &consumer, 60).expect("the first batch has arrived").content.payload;
        guarantee(next == "1", &format!("the first item of a call is passed by {next:?}"))
    });
}
