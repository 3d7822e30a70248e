//! A daemon leases the items that it has put without a claim.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::random::Random;
use majorityd_engine::node::operation::{Answer, Operation, RegisterKey};
use majorityd_engine::queue::{ItemContent, Leased, Nack, NewItem, ReserveRequest, Reserved, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{ItemId, ProposerId};
use majorityd_engine::types::token::Ballot;

use super::cluster::{ACCEPT, CLAIM, ClockError, Daemon, EXACT, Link, TestCluster};
use super::nodes::{ScenarioResult, fails_only_without, guarantee};
use super::queues::{ack, cluster, done, put, putting, queue, relies, reserve, reserving};

/// A daemon that keeps putting items, and whose consumer has just emptied the queue.
fn with_queue() -> (TestCluster, Daemon) {
    let (cluster, daemon) = with_quiet_queue();
    ["1", "2"].iter().for_each(|id| put_now(&cluster, &daemon, id));
    assert_eq!([(); 3].map(|()| id(reserve_now(&cluster, &daemon))), ["1", "2", "nothing"]);
    (cluster, daemon)
}

/// The same with a single put. The daemon is neither in the idle list, nor does it hear the queue's channel.
fn with_quiet_queue() -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    put(&cluster, &daemon, "0");
    done(&cluster, &daemon);
    assert_eq!(reserve(&cluster, &daemon, 30), None);
    (cluster, daemon)
}

/// Puts an item without letting time pass.
fn put_now(cluster: &TestCluster, daemon: &Daemon, id: &str) {
    assert!(putting(cluster, daemon, id).ended().is_some_and(|put| put.is_ok_and(|put| put[0].is_ok())));
}

/// Reserves an item without letting time pass.
fn reserve_now(cluster: &TestCluster, daemon: &Daemon) -> Option<Reserved> {
    reserving(cluster, daemon, 30).ended()?.expect("q nodes answer").pop()
}

fn id(item: Option<Reserved>) -> String {
    item.map_or_else(|| "nothing".to_owned(), |item| item.id.to_string())
}

fn nack(cluster: &TestCluster, daemon: &Daemon, item: Reserved) {
    let lease = Leased { id: item.id, lease_id: item.lease_id };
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
}

/// Tells a daemon that another one has put an item.
fn announce(daemon: &Daemon, author: u64) {
    daemon.announce_item(&queue(), ProposerId(author));
}

#[test]
fn own_item_is_leased_in_one_round_trip() {
    let (cluster, daemon) = with_queue();
    put_now(&cluster, &daemon, "a");
    let answered =
        || daemon.cluster.batchers().iter().map(|batcher| batcher.meter().answered.get()).sum::<u64>();
    let before = answered();
    let item = reserve_now(&cluster, &daemon).expect("without time passing");
    assert_eq!((answered() - before, item.attempt), (3, 1));
    assert!(relies(&daemon, &item));
    assert_eq!(ack(&cluster, &daemon, &item), Settled::Done);
}

#[test]
fn returned_item_comes_before_own_ones() {
    fails_only_without(Mutant::OwnItemsFirst, || {
        let (cluster, daemon) = with_queue();
        ["a", "b"].iter().for_each(|id| put_now(&cluster, &daemon, id));
        let first = reserve_now(&cluster, &daemon).expect("there are two");
        nack(&cluster, &daemon, first);
        let next = id(reserve(&cluster, &daemon, 30));
        guarantee(next == "a", &format!("{next:?} overtook an item that was given back"))
    });
}

#[test]
fn item_whose_lease_has_expired_comes_before_own_ones() {
    let (cluster, daemon) = with_queue();
    ["a", "b"].iter().for_each(|id| put_now(&cluster, &daemon, id));
    assert_eq!(id(reserve(&cluster, &daemon, 1)), "a");
    cluster.advance(1_000);
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "a");
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "b");
}

#[test]
fn own_items_come_in_order() {
    let (cluster, daemon) = with_queue();
    let item = |(id, priority): (&str, i32)| NewItem {
        id: Some(ItemId::parse(id).expect("a good id")),
        content: ItemContent { priority, ..ItemContent::default() },
        delay: Duration::ZERO,
    };
    let items = [("c", 5), ("a", 1), ("b", 1)].map(item).into();
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let putting = cluster.call(async move { queues.put(&queue(), items, deadline).await });
    assert!(putting.ended().is_some());
    put_now(&cluster, &daemon, "last of its priority");
    let got = [(); 4].map(|()| id(reserve_now(&cluster, &daemon)));
    assert_eq!(got, ["last of its priority", "a", "b", "c"]);
}

/// Puts an item with a priority and a delay, without letting time pass.
fn put_with(cluster: &TestCluster, daemon: &Daemon, id: &str, priority: i32, delay_ms: u64) {
    let content = ItemContent { priority, ..ItemContent::default() };
    let item = NewItem { id: ItemId::parse(id).ok(), content, delay: Duration::from_millis(delay_ms) };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    assert!(cluster.call(async move { queues.put(&queue(), vec![item], deadline).await }).ended().is_some());
}

fn comes_in_order(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    let got = [(); 3].map(|()| id(reserve_now(cluster, daemon)));
    guarantee(got == ["a", "b", "c"], &format!("the items came as {got:?}"))
}

/// The daemon learns that the other one has a consumer, because that takes one of its items.
fn share(cluster: &TestCluster, daemon: &Daemon, other: &Daemon, item: &str) {
    put_now(cluster, daemon, item);
    cluster.advance(1);
    assert_eq!(id(reserve_now(cluster, other)), item);
    let late = reserving(cluster, daemon, 30);
    cluster.advance(100);
    assert_eq!(late.ended().expect("it is answered by now").expect("q nodes answer"), []);
}

#[test]
fn backlog_comes_between_own_items_of_other_priorities() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    ["0", "b"].iter().for_each(|id| put_with(&cluster, &daemon, id, 5, 0));
    assert_eq!(id(reserve_now(&cluster, &daemon)), "0");
    put_with(&cluster, &daemon, "a", 0, 0);
    put_with(&cluster, &daemon, "c", 9, 0);
    assert_eq!(comes_in_order(&cluster, &daemon), Ok(()));
}

#[test]
fn delayed_item_comes_between_own_ones() {
    fails_only_without(Mutant::OwnItemsKept, || {
        let (cluster, daemon) = with_queue();
        for (id, delay_ms) in [("a", 0), ("b", 100), ("c", 0)] {
            put_with(&cluster, &daemon, id, 0, delay_ms);
        }
        cluster.advance(200);
        comes_in_order(&cluster, &daemon)
    });
}

#[test]
fn item_of_another_daemon_comes_between_own_ones() {
    for has_consumer in [false, true] {
        fails_only_without(Mutant::OwnItemsKept, || {
            let (cluster, daemon) = with_queue();
            let other = cluster.daemon(2, EXACT);
            if has_consumer {
                share(&cluster, &daemon, &other, "taken");
            }
            for (at, author, id) in [(&daemon, 1, "a"), (&other, 2, "b"), (&daemon, 1, "c")] {
                put_now(&cluster, at, id);
                announce(&daemon, author);
                cluster.advance(2);
            }
            cluster.advance(if has_consumer { 100 } else { 0 });
            comes_in_order(&cluster, &daemon)
        });
    }
}

#[test]
fn daemon_that_hears_no_announcements_keeps_the_order() {
    fails_only_without(Mutant::DeafDaemonsTakeShortcuts, || {
        let (cluster, daemon) = with_quiet_queue();
        let other = cluster.daemon(2, EXACT);
        for (at, id) in [(&other, "a"), (&daemon, "b"), (&other, "c")] {
            put_now(&cluster, at, id);
            cluster.advance(2);
        }
        comes_in_order(&cluster, &daemon)
    });
}

#[test]
fn item_that_is_announced_during_a_put_keeps_its_place() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    let slow = putting(&cluster, &daemon, "a");
    cluster.advance(2);
    put_now(&cluster, &other, "b");
    announce(&daemon, 2);
    for node in 0..3 {
        daemon.link_for(node, ACCEPT, Link::Open);
        daemon.deliver_held_replies(node);
    }
    cluster.advance(2);
    assert!(slow.ended().is_some());
    put_now(&cluster, &daemon, "c");
    assert_eq!(comes_in_order(&cluster, &daemon), Ok(()));
}

/// Random puts and reserves, one at a time, must see the order of a sorted list.
#[test]
fn single_consumer_gets_the_first_ready_item() {
    for seed in 1..=20 {
        let (cluster, daemon) = with_queue();
        let other = cluster.daemon(2, EXACT);
        let mut random = Random::new(seed);
        let mut waiting = BTreeSet::new();
        for step in 0..60 {
            if random.chance(55) {
                let priority = if random.chance(20) { random.below(3) as i32 } else { 1 };
                let steps = if random.chance(10) { 4 } else { 0 };
                let (at, author) = if random.chance(15) { (&other, 2) } else { (&daemon, 1) };
                put_with(&cluster, at, &format!("item {step}"), priority, steps * 9);
                announce(&daemon, author);
                waiting.insert((priority, step, step + steps));
            } else {
                let first = waiting.iter().copied().find(|(.., due)| *due <= step);
                let expected =
                    first.and_then(|first| waiting.take(&first)).map(|(_, put, _)| format!("item {put}"));
                let got = reserve_now(&cluster, &daemon).map(|item| item.id.to_string());
                assert_eq!(got, expected, "seed {seed}, step {step}");
            }
            cluster.advance(10);
        }
    }
}

#[test]
fn change_during_a_claim_hides_no_own_item() {
    let (cluster, daemon) = with_queue();
    put_now(&cluster, &daemon, "a");
    cluster.advance(4_000);
    (0..3).for_each(|node| daemon.link_for(node, CLAIM, Link::HoldReply));
    let first = reserving(&cluster, &daemon, 30);
    announce(&daemon, 2);
    (0..3).for_each(|node| daemon.link_for(node, CLAIM, Link::Open));
    (0..3).for_each(|node| daemon.deliver_held_replies(node));
    cluster.advance(100);
    assert_eq!(id(first.ended().expect("it is answered by now").expect("q nodes answer").pop()), "a");
}

#[test]
fn waiter_gets_the_next_own_item_if_the_first_is_taken() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    ["a", "b", "c"].iter().for_each(|id| put_now(&cluster, &daemon, id));
    cluster.advance(1);
    assert_eq!([(); 2].map(|()| id(reserve_now(&cluster, &other))), ["a", "b"]);
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "c");
}

#[test]
fn waiter_gets_own_item_at_once_after_conflicts() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    ["x", "y"].iter().for_each(|item| share(&cluster, &daemon, &other, item));
    put_now(&cluster, &daemon, "a");
    let request = ReserveRequest {
        queue: queue(),
        max_items: 8,
        lease_ttl: None,
        wait: Duration::from_secs(60),
        consumer: None,
    };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let waiting = cluster.call(async move { queues.reserve(request, deadline).await });
    assert_eq!(id(waiting.ended().expect("without time passing").expect("q nodes answer").pop()), "a");
}

/// Consumers at other daemons have 50 ms to take an item. After that it is served in its order.
#[test]
fn items_of_other_daemons_are_not_passed_for_long() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    share(&cluster, &daemon, &other, "taken");
    put_now(&cluster, &other, "theirs");
    announce(&daemon, 2);
    cluster.advance(1);
    for own in ["a", "b", "c"] {
        put_now(&cluster, &daemon, own);
    }
    assert_eq!(id(reserve_now(&cluster, &daemon)), "a");
    cluster.advance(101);
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "theirs");
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "b");
}

/// By the clock of this daemon, the item is not there yet.
#[test]
fn item_of_a_daemon_with_another_clock_is_found() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, ClockError { behind_ms: 1_000, ..EXACT });
    let other = cluster.daemon(2, EXACT);
    put(&cluster, &daemon, "0");
    done(&cluster, &daemon);
    assert_eq!(reserve(&cluster, &daemon, 30), None);
    share(&cluster, &daemon, &other, "taken");
    put_now(&cluster, &daemon, "own");
    assert_eq!(id(reserve_now(&cluster, &daemon)), "own");
    put_now(&cluster, &other, "theirs");
    announce(&daemon, 2);
    let request = ReserveRequest {
        queue: queue(),
        max_items: 1,
        lease_ttl: None,
        wait: Duration::from_secs(60),
        consumer: None,
    };
    let queues = daemon.queues.clone();
    let deadline = daemon.deadline();
    let waiting = cluster.call(async move { queues.reserve(request, deadline).await });
    cluster.advance(200);
    let item = waiting.ended().expect("it is answered by now").expect("q nodes answer").pop();
    assert_eq!(id(item), "theirs");
}

#[test]
fn items_of_a_killed_daemon_are_ready_for_others() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    ["a", "b"].iter().for_each(|id| put_now(&cluster, &daemon, id));
    daemon.kill();
    assert_eq!(id(reserve_now(&cluster, &other)), "a");
    assert_eq!(id(reserve_now(&cluster, &other)), "b");
}

/// Both daemons lease the same item at the same time. One consumer gets it, and the other one the next.
#[test]
fn item_that_another_daemon_has_claimed_is_leased_once() {
    let (cluster, daemon) = with_queue();
    let other = cluster.daemon(2, EXACT);
    ["a", "b"].iter().for_each(|id| put_now(&cluster, &daemon, id));
    (0..3).for_each(|node| other.link_for(node, CLAIM, Link::HoldReply));
    let claiming = reserving(&cluster, &other, 30);
    (0..3).for_each(|node| {
        other.link_for(node, CLAIM, Link::Open);
        other.deliver_held(node);
    });
    let own = reserve(&cluster, &daemon, 30);
    cluster.advance(2_000);
    let theirs = claiming.ended().expect("it is answered by now").expect("q nodes answer").pop();
    let mut got = [id(own), id(theirs)];
    got.sort();
    assert_eq!(got, ["a", "b"]);
}

#[test]
fn item_of_a_cancelled_reserve_is_returned() {
    let (cluster, daemon) = with_queue();
    put_now(&cluster, &daemon, "a");
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    reserving(&cluster, &daemon, 30).cancel(&cluster);
    for node in 0..3 {
        daemon.link_for(node, ACCEPT, Link::Open);
        daemon.deliver_held_replies(node);
    }
    cluster.advance(100);
    let item = reserve(&cluster, &daemon, 30).expect("the item was returned");
    assert_eq!(item.attempt, 1, "the cancelled delivery does not count as an attempt");
}

#[test]
fn item_of_a_cancelled_put_is_found() {
    let (cluster, daemon) = with_queue();
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
    putting(&cluster, &daemon, "a").cancel(&cluster);
    for node in 0..3 {
        daemon.link_for(node, ACCEPT, Link::Open);
        daemon.deliver_held_replies(node);
    }
    announce(&daemon, 1);
    assert_eq!(id(reserve(&cluster, &daemon, 30)), "a");
}

/// Node 2 refuses an accept, because it has promised a higher ballot. Its answer comes after the others
/// have formed a quorum.
#[test]
fn late_refusal_counts_as_missed() {
    fails_only_without(Mutant::LateMissesIgnored, || {
        let (cluster, daemon) = with_queue();
        cluster.start_reports(&daemon);
        put_now(&cluster, &daemon, "a");
        let key = RegisterKey::new('q', "jobs\u{1f}a");
        let list = daemon.view().vid;
        let record = |node| match cluster.nodes.run_by(list, node, &Operation::Read { key: key.clone() }) {
            Some(Answer::Record(Some(record))) => record,
            other => panic!("node {node}: {other:?}"),
        };
        let ballot = Ballot { token: record(2).promise.token.plus(1), proposer: ProposerId(9) };
        let prepared = Operation::Prepare { key: key.clone(), ballot, soft: false };
        assert!(matches!(cluster.nodes.run_by(list, 2, &prepared), Some(Answer::Promised { .. })));
        daemon.link_for(2, ACCEPT, Link::HoldReply);
        reserve_now(&cluster, &daemon).expect("two nodes agree");
        daemon.link_for(2, ACCEPT, Link::Open);
        daemon.deliver_held_replies(2);
        cluster.advance(5_000);
        guarantee(record(2).ballot == record(0).ballot, "a node lacks a lease for long")
    });
}
