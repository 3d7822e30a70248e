//! The limits of a queue over all daemons, and the expiry of unused queues.

use std::time::Duration;

use majorityd_engine::queue::{Extended, QueueOptionsPatch};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{CLAIM, Daemon, EXACT, Link, TestCluster};
use super::effects::{drain, lease};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{ack, cluster, configure, new_item, put, queue, reserve, reserving};

fn with_items(patch: QueueOptionsPatch, items: usize) -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    configure(&cluster, &a, patch);
    (0..items).for_each(|id| _ = put(&cluster, &a, &id.to_string()));
    (cluster, a, b)
}

fn one_in_flight() -> QueueOptionsPatch {
    QueueOptionsPatch { max_in_flight: Some(1), ..Default::default() }
}

#[test]
fn two_daemons_do_not_take_the_last_slot() {
    fails_only_without(Mutant::LimitsUnchecked, || {
        let (cluster, a, b) = with_items(one_in_flight(), 2);
        (0..3).for_each(|node| a.link_for(node, CLAIM, Link::HoldRequest));
        let slow = reserving(&cluster, &a, 30);
        let first = reserve(&cluster, &b, 30).expect("the slot is free");
        (0..3).for_each(|node| a.link(node, Link::Open));
        a.resume();
        cluster.advance(500);
        guarantee(matches!(slow.ended(), Some(Ok(items)) if items.is_empty()), "two items are in flight")?;
        ack(&cluster, &b, &first);
        assert_eq!(reserve(&cluster, &a, 30).map(|item| item.attempt), Some(1));
        Ok(())
    });
}

#[test]
fn lease_without_a_slot_is_not_extended() {
    fails_only_without(Mutant::ExpiredLeaseStays, || {
        let (cluster, a, b) = with_items(one_in_flight(), 1);
        let expired = lease(&reserve(&cluster, &a, 1).expect("the slot is free"));
        let mut urgent = new_item(None, "");
        urgent.content.priority = -1;
        cluster
            .ask(&b, |queues, deadline| async move { queues.put(&queue(), vec![urgent], deadline).await })
            .expect("q nodes answer");
        cluster.advance(2_000);
        reserve(&cluster, &b, 30).expect("the first lease has expired");
        let extended = cluster.ask(&a, |queues, deadline| async move {
            queues.extend(&queue(), vec![expired], None, deadline).await
        });
        guarantee(matches!(extended[0], Ok(Extended::Lost(_))), "two items are in flight")
    });
}

#[test]
fn rate_holds_in_every_period() {
    let patch = QueueOptionsPatch {
        rate_limit: Some(3),
        rate_period: Some(Duration::from_secs(60)),
        ..Default::default()
    };
    let (cluster, a, b) = with_items(patch, 1);
    assert_eq!(drain(&cluster, &a).len(), 1);
    (1..9).for_each(|id| _ = put(&cluster, &a, &id.to_string()));
    for (daemon, count) in [(&b, 2), (&a, 0), (&b, 1), (&a, 2)] {
        cluster.advance(20_000);
        assert_eq!(drain(&cluster, daemon).len(), count);
    }
}

#[test]
fn queue_expires_only_when_empty_and_unused() {
    let (cluster, a, b) =
        with_items(QueueOptionsPatch { idle_expiry: Some(Duration::from_secs(10)), ..Default::default() }, 1);
    b.workflows.start_chores();
    let exists_after = |ms| {
        cluster.advance(ms);
        cluster.ask(&a, |queues, deadline| async move { queues.get(&queue(), deadline).await.is_ok() })
    };
    assert!(exists_after(60_000), "it has an item");
    for _ in 0..6 {
        drain(&cluster, &a);
        assert!(exists_after(8_000), "a consumer uses it");
    }
    assert!(!(0..10).all(|_| exists_after(1_000)), "looking at a queue is no use of it");
}
