//! Queues (`docs/internals/design/queues.md`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::node::operation::{Answer, Operation, RegisterKey};
use majorityd_engine::queue::{
    ConsumeEvent, ConsumeRequest, ItemContent, Leased, NewItem, Put, QueueError, QueueOptionsPatch, Queues,
    ReserveRequest, Reserved, Settled,
};
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, ItemId, ProposerId, QueueName};
use majorityd_engine::types::token::Ballot;

use super::cluster::{ACCEPT, Call, Daemon, EXACT, Link, TestCluster};
use super::nodes::{ScenarioResult, TestNodes, each_is_enough, fails_only_without, guarantee};

pub fn queue() -> QueueName {
    QueueName::parse("jobs").expect("a good name")
}

pub fn cluster() -> TestCluster {
    TestCluster::on(TestNodes::founded(3))
}

pub type Putting = Call<Result<Vec<Result<Put, QueueError>>, QueueError>>;

pub fn new_item(id: Option<&str>, payload: &str) -> NewItem {
    NewItem {
        id: id.map(|id| ItemId::parse(id).expect("a good id")),
        content: ItemContent {
            payload: Bytes::copy_from_slice(payload.as_bytes()),
            ..ItemContent::default()
        },
        delay: Duration::ZERO,
    }
}

/// Starts a put of one item with this id.
pub fn putting(cluster: &TestCluster, daemon: &Daemon, id: &str) -> Putting {
    let item = new_item(Some(id), "work");
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    cluster.call(async move { queues.put(&queue(), vec![item], deadline).await })
}

/// Puts one item.
pub fn put(cluster: &TestCluster, daemon: &Daemon, id: &str) -> Put {
    let putting = putting(cluster, daemon, id);
    cluster.advance(1_000);
    let mut put = putting.ended().expect("it is put by now").expect("q nodes answer");
    put.remove(0).expect("q nodes answer")
}

pub type Reserving = Call<Result<Vec<Reserved>, QueueError>>;

/// Starts a reservation of one item without a wait.
pub fn reserving(cluster: &TestCluster, daemon: &Daemon, ttl: u64) -> Reserving {
    let request = ReserveRequest {
        queue: queue(),
        max_items: 1,
        lease_ttl: Some(Duration::from_secs(ttl)),
        wait: Duration::ZERO,
        consumer: None,
    };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    cluster.call(async move { queues.reserve(request, deadline).await })
}

/// Reserves one item without a wait.
pub fn reserve(cluster: &TestCluster, daemon: &Daemon, ttl: u64) -> Option<Reserved> {
    let reserving = reserving(cluster, daemon, ttl);
    cluster.advance(500);
    reserving.ended().expect("it is answered by now").expect("q nodes answer").pop()
}

pub fn ack(cluster: &TestCluster, daemon: &Daemon, item: &Reserved) -> Settled {
    let lease = Leased { id: item.id.clone(), lease_id: item.lease_id };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let ack = cluster.call(async move { queues.ack(&queue(), vec![lease], deadline).await });
    cluster.advance(500);
    ack.ended().expect("it is answered by now").remove(0).expect("q nodes answer")
}

/// Reserves the item and acks it.
pub fn done(cluster: &TestCluster, daemon: &Daemon) {
    let item = reserve(cluster, daemon, 30).expect("there is an item");
    assert_eq!(ack(cluster, daemon, &item), Settled::Done);
}

/// Sets how long the ids of done items are remembered, in seconds.
pub fn remember(cluster: &TestCluster, daemon: &Daemon, seconds: u64) {
    let done_retention = Some(Duration::from_secs(seconds));
    configure(cluster, daemon, QueueOptionsPatch { done_retention, ..QueueOptionsPatch::default() });
}

pub fn configure(cluster: &TestCluster, daemon: &Daemon, patch: QueueOptionsPatch) {
    let workflows = daemon.workflows.clone();
    let deadline = daemon.deadline();
    let call = cluster.call(async move { workflows.configure_queue(&queue(), patch, deadline).await });
    let step = |_| {
        cluster.advance(500);
        call.ended()
    };
    (0..6).find_map(step).expect("it is answered by now").expect("q nodes answer");
}

pub fn relies(daemon: &Daemon, item: &Reserved) -> bool {
    daemon.cluster.runtime.clock.now() < item.valid_until
}

/// Node 2 misses the items that fill the queue. Then it is back, and node 1 is slow.
#[test]
fn max_items_holds_beside_a_stale_node() {
    fails_only_without(Mutant::LowerCountTaken, || {
        let cluster = cluster();
        let a = cluster.daemon(1, EXACT);
        configure(&cluster, &a, QueueOptionsPatch { max_items: Some(2), ..Default::default() });
        a.link(2, Link::Cut);
        ["a", "b"].into_iter().for_each(|id| _ = put(&cluster, &a, id));
        a.link(2, Link::Open);
        a.link(1, Link::HoldReply);
        let third = putting(&cluster, &a, "c");
        cluster.advance(1_000);
        let result = third.ended().expect("it has ended").expect("q nodes answer").remove(0);
        guarantee(matches!(result, Err(QueueError::QueueFull { .. })), "a full queue takes an item")
    });
}

// ---- one lease at a time

/// One node misses a lease, so its index still lists the item as ready. Then another daemon claims.
fn claimed_where_a_lease_was_missed() -> ScenarioResult {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    put(&cluster, &a, "i");
    a.link_for(0, ACCEPT, Link::Cut);
    let one = reserve(&cluster, &a, 30).expect("there is an item");
    // Claimed items are marked for a second.
    cluster.advance(2_000);
    let other = reserve(&cluster, &b, 30);
    guarantee(
        !(relies(&a, &one) && other.is_some_and(|other| relies(&b, &other))),
        "two clients hold a lease of the same item",
    )
}

#[test]
fn index_alone_grants_no_lease() {
    fails_only_without(Mutant::IndexTrusted, claimed_where_a_lease_was_missed);
}

#[test]
fn new_lease_of_an_item_has_a_new_token() {
    fails_only_without(Mutant::ItemTokenStays, || {
        let cluster = cluster();
        let a = cluster.daemon(1, EXACT);
        put(&cluster, &a, "i");
        let one = reserve(&cluster, &a, 1).expect("there is an item");
        cluster.advance(3_000);
        let other = reserve(&cluster, &a, 1).expect("the lease has expired");
        guarantee(one.token < other.token, "two leases of an item have the same fencing token")
    });
}

// ---- items are done once

#[test]
fn ack_needs_the_current_lease() {
    fails_only_without(Mutant::AckByAnyone, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.contact_in_turn([&a, &b]);
        put(&cluster, &a, "i");
        let late = reserve(&cluster, &a, 1).expect("there is an item");
        cluster.advance(3_000);
        let item = reserve(&cluster, &b, 30).expect("the lease has expired");
        ack(&cluster, &a, &late);
        guarantee(
            ack(&cluster, &b, &item) == Settled::Done,
            "a client acked an item after its lease was lost",
        )
    });
}

#[test]
fn done_item_is_not_put_again() {
    fails_only_without(Mutant::PutsAgain, || {
        let cluster = cluster();
        let a = cluster.daemon(1, EXACT);
        put(&cluster, &a, "i");
        done(&cluster, &a);
        let again = put(&cluster, &a, "i");
        let delivered = reserve(&cluster, &a, 30);
        guarantee(again.duplicate && delivered.is_none(), "a done item was delivered again")
    });
}

/// The record of a done item stays until garbage collection, which does not run here.
#[test]
fn full_queue_confirms_only_ids_that_are_remembered() {
    for group in [None, Some(GroupName::parse("g").expect("a good name"))] {
        for (retention, wait_ms, is_remembered) in [(0, 0, false), (5, 5_000, false), (5, 0, true)] {
            let cluster = cluster();
            let a = cluster.daemon(1, EXACT);
            let put = |id| {
                let mut item = new_item(Some(id), "work");
                item.content.group.clone_from(&group);
                let call = |queues: Queues, deadline| async move {
                    queues.put(&queue(), vec![item], deadline).await
                };
                cluster.ask(&a, call).expect("q nodes answer").remove(0)
            };
            remember(&cluster, &a, retention);
            configure(&cluster, &a, QueueOptionsPatch { max_items: Some(1), ..Default::default() });
            put("i").expect("the queue is empty");
            done(&cluster, &a);
            put("other").expect("done items don't count");
            cluster.advance(wait_ms);
            assert!(put("other").expect("it is in the queue").duplicate);
            match put("i") {
                Ok(Put { duplicate: true, .. }) if is_remembered => {}
                Err(QueueError::QueueFull { .. }) if !is_remembered => {}
                other => panic!("{other:?} with a retention of {retention} s, after {wait_ms} ms"),
            }
        }
    }
}

#[test]
fn item_is_kept_until_it_expires() {
    fails_only_without(Mutant::ExpiresAtOnce, || {
        let cluster = cluster();
        let a = cluster.daemon(1, EXACT);
        let mut item = new_item(Some("i"), "work");
        item.content.expires_after = Some(Duration::from_secs(60));
        let queues = a.queues.clone();
        let deadline = a.deadline();
        let putting = cluster.call(async move { queues.put(&queue(), vec![item], deadline).await });
        cluster.advance(500);
        putting.ended().expect("it is answered by now").expect("q nodes answer");
        guarantee(reserve(&cluster, &a, 30).is_some(), "an item was lost before it expired")
    });
}

#[test]
fn done_item_id_is_remembered_for_its_retention() {
    each_is_enough(&[Mutant::DoneForgottenEarly, Mutant::ForgetsGuarded], || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.start_garbage_collection(&a);
        remember(&cluster, &a, 60);
        put(&cluster, &a, "i");
        done(&cluster, &a);
        // By this clock alone, the item is due.
        cluster.nodes.jump(0, 100);
        cluster.advance(30_000);
        guarantee(put(&cluster, &b, "i").duplicate, "the id of an item that was just done was forgotten")
    });
}

/// The entry in the due index is that of the first, shorter retention.
#[test]
fn item_that_is_done_again_is_remembered_for_its_new_retention() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.contact_in_turn([&a, &b]);
    cluster.start_garbage_collection(&a);
    remember(&cluster, &a, 2);
    put(&cluster, &a, "i");
    done(&cluster, &a);
    cluster.advance(2_000);
    assert!(!put(&cluster, &b, "i").duplicate);
    remember(&cluster, &b, 60);
    done(&cluster, &b);
    cluster.advance(30_000);
    assert!(put(&cluster, &b, "i").duplicate, "the id of an item that was just done was forgotten");
}

#[test]
fn anti_entropy_removes_done_items_after_retention() {
    let cluster = cluster();
    let a = cluster.daemon(1, EXACT);
    cluster.start_anti_entropy(&a);
    put(&cluster, &a, "i");
    done(&cluster, &a);
    assert_eq!(cluster.nodes_with_record(&a, "q:jobs\x1fi").len(), 3);
    cluster.advance(180_000);
    assert_eq!(cluster.nodes_with_record(&a, "q:jobs\x1fi").len(), 0);
}

#[test]
fn unnoticed_done_items_are_removed_after_retention() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    put(&cluster, &a, "i");
    done(&cluster, &a);
    // This daemon has not seen the item.
    cluster.start_garbage_collection(&b);
    cluster.advance(75_000);
    assert_eq!(cluster.nodes_with_record(&b, "q:jobs\x1fi").len(), 0);
}

#[test]
fn late_put_retry_does_not_repeat_a_done_item() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.start_garbage_collection(&b);
    remember(&cluster, &a, 0);
    // The put is accepted, but its daemon gets no reply.
    [0, 1, 2].iter().for_each(|node| a.link_for(*node, ACCEPT, Link::HoldReply));
    let putting = putting(&cluster, &a, "i");
    cluster.advance(100);
    [0, 1, 2].iter().for_each(|node| a.link(*node, Link::Cut));
    cluster.advance(5_000);
    done(&cluster, &b);
    cluster.advance(20_000);
    assert_eq!(cluster.nodes_with_record(&b, "q:jobs\x1fi").len(), 0);
    [0, 1, 2].iter().for_each(|node| a.link(*node, Link::Open));
    cluster.advance(20_000);
    let reported = putting.ended().expect("it is answered by now").expect("it was tried").remove(0);
    assert!(matches!(reported, Err(QueueError::Register(RegisterError::OutcomeUnknown))), "{reported:?}");
    assert_eq!(reserve(&cluster, &b, 30), None, "one put made two items");
}

#[test]
fn puts_with_equal_tokens_make_one_item() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    remember(&cluster, &cluster.daemon(3, EXACT), 60);
    // No time passes between the two, so their daemons use the same token.
    let puts = [putting(&cluster, &a, "i"), putting(&cluster, &b, "i")];
    cluster.advance(1_000);
    let reported = puts.map(|put| put.ended().expect("it is put by now").expect("q nodes answer").remove(0));
    assert_eq!(reported.map(|put| put.expect("q nodes answer").duplicate), [false, true]);
}

// ---- attempts

#[test]
fn undelivered_leases_do_not_count_as_attempts() {
    fails_only_without(Mutant::LostClaimsCount, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        configure(&cluster, &a, QueueOptionsPatch { max_attempts: Some(1), ..QueueOptionsPatch::default() });
        put(&cluster, &a, "i");
        let all = [0, 1, 2];
        all.iter().for_each(|node| a.link_for(*node, ACCEPT, Link::HoldReply));
        let gone = reserving(&cluster, &a, 5);
        cluster.advance(100);
        gone.cancel(&cluster);
        all.iter().for_each(|node| a.link(*node, Link::Open));
        all.iter().for_each(|node| a.deliver_held(*node));
        cluster.advance(10_000);
        guarantee(
            reserve(&cluster, &b, 30).is_some(),
            "an item became dead although no client had received it",
        )
    });
}

// ---- streams

/// The client reads nothing until its leases have expired and the stream is full. Then it reads
/// again, and must get items whose leases are valid.
#[test]
fn stream_goes_on_when_its_client_reads_again() {
    let cluster = cluster();
    let a = cluster.daemon(1, EXACT);
    (0..9).for_each(|number| drop(put(&cluster, &a, &format!("{number}"))));
    let request = ConsumeRequest {
        queue: queue(),
        max_in_flight: 2,
        lease_ttl: Some(Duration::from_secs(1)),
        client_extends: false,
        consumer: None,
    };
    let mut events = a.queues.consume(request, Arc::new(AlwaysAlive), stream::pending().boxed());
    cluster.advance(20_000);
    let clock = a.cluster.runtime.clock.clone();
    let reading = cluster.call(async move {
        loop {
            match events.next().await.expect("the stream is open").expect("q nodes answer") {
                ConsumeEvent::Item(item) if clock.now() < item.valid_until => return item.id,
                _ => {}
            }
        }
    });
    cluster.advance(5_000);
    assert!(reading.ended().is_some(), "the stream delivers nothing any more");
}

/// An event about an extension does not fit into the stream of a client that reads nothing. The client
/// gives the item up when the time is over that it knows of, so the daemon must not extend it later.
#[test]
fn lease_that_its_client_has_given_up_is_not_extended() {
    let cluster = cluster();
    let a = cluster.daemon(1, EXACT);
    ["1", "2"].iter().for_each(|id| drop(put(&cluster, &a, id)));
    let ttl = Duration::from_secs(3);
    let request = ConsumeRequest {
        queue: queue(),
        max_in_flight: 2,
        lease_ttl: Some(ttl),
        client_extends: false,
        consumer: None,
    };
    let mut events = a.queues.consume(request, Arc::new(AlwaysAlive), stream::pending().boxed());
    let both = cluster.call(async move { (events.next().await, events.next().await, events) });
    cluster.advance(10);
    let (Some(Ok(ConsumeEvent::Item(one))), Some(Ok(ConsumeEvent::Item(two))), events) =
        both.ended().expect("both items are delivered")
    else {
        panic!("two items are ready");
    };
    cluster.advance(5_300);
    let mut known: BTreeMap<_, _> = [one, two].map(|item| (item.id, item.valid_until)).into();
    let reading = cluster.call(async move {
        let mut events = events;
        loop {
            match events.next().await.expect("the stream is open").expect("q nodes answer") {
                ConsumeEvent::Extended { lease, valid_until } => {
                    let until = known.insert(lease.id, valid_until).expect("it is in flight");
                    assert!(valid_until < until + ttl, "the lease was extended after its time was over");
                }
                ConsumeEvent::Lost { .. } => return,
                other => panic!("{other:?}"),
            }
        }
    });
    cluster.advance(1_000);
    assert!(reading.ended().is_some(), "the client learns that it has lost the item");
}

/// Another daemon has prepared an item on node 2 and gave up. So the node refuses the ack, and its index
/// still has the item.
#[test]
fn node_that_refused_an_ack_gets_it_soon() {
    let cluster = cluster();
    let a = cluster.daemon(1, EXACT);
    cluster.start_reports(&a);
    put(&cluster, &a, "job");
    let item = reserve(&cluster, &a, 30).expect("it is ready");
    let key = RegisterKey::new('q', "jobs\u{1f}job");
    let list = a.view().vid;
    let record = |node| match cluster.nodes.run_by(list, node, &Operation::Read { key: key.clone() }) {
        Some(Answer::Record(Some(record))) => record,
        other => panic!("node {node}: {other:?}"),
    };
    let promise = record(2).promise;
    let ballot = Ballot { token: promise.token.plus(1), proposer: ProposerId(9) };
    let prepared = Operation::Prepare { key: key.clone(), ballot, soft: false };
    assert!(matches!(cluster.nodes.run_by(list, 2, &prepared), Some(Answer::Promised { .. })));
    let queues = a.queues.clone();
    let deadline = a.deadline();
    let lease = Leased { id: item.id, lease_id: item.lease_id };
    let acked = cluster.call(async move { queues.ack(&queue(), vec![lease], deadline).await });
    assert!(matches!(acked.ended().as_deref(), Some([Ok(Settled::Done)])));
    assert_ne!(record(2).ballot, record(0).ballot, "the node has refused the ack");
    cluster.advance(5_000);
    assert_eq!(record(2).ballot, record(0).ballot);
}
