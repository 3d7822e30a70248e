//! What full nodes still take (`docs/internals/design/full-servers.md`).

use std::time::Duration;

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::lock::Acquisition;
use majorityd_engine::node::embedded::{After, Shortage};
use majorityd_engine::queue::{Nack, NewItem, Reserved, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, Key, QueueName};
use majorityd_engine::workflow::AckEffect;

use super::cluster::{Daemon, TestCluster};
use super::effects::{acking, lease};
use super::groups::{take, two};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{new_item, put, queue, remember};
use super::timers::{finish, maintained};

/// The names that fit into the reserve of these nodes.
const RESERVE: usize = 10;
const MAX: u64 = 409_600;

fn fill(cluster: &TestCluster, daemon: &Daemon, percent: u64) {
    let shortage = Shortage::Exceeds { used: MAX / 100 * percent, max: MAX };
    cluster.nodes.servers.iter().for_each(|server| server.set_shortage(shortage));
    cluster.start_reports(daemon);
    cluster.advance(2_000);
}

fn is_acquired(cluster: &TestCluster, daemon: &Daemon, name: &str) -> bool {
    cluster.acquire_one(daemon, name, "x", 60, 0).lease().is_some()
}

fn is_set(cluster: &TestCluster, daemon: &Daemon, key: &str) -> bool {
    let keys = daemon.keys.clone();
    let key = Key::parse(key).expect("a good name");
    let deadline = daemon.deadline();
    let set =
        Write::Set { data: "2027-03-28T00:30:00.000Z".into(), ttl: None, precondition: Precondition::None };
    finish(cluster, async move { keys.write(&key, set.into(), deadline).await }).is_ok()
}

fn is_put(cluster: &TestCluster, daemon: &Daemon, item: NewItem) -> bool {
    let results = cluster
        .ask(daemon, |queues, deadline| async move { queues.put(&queue(), vec![item], deadline).await });
    results.expect("the queue exists")[0].is_ok()
}

fn is_acked_with_result(cluster: &TestCluster, daemon: &Daemon, item: &Reserved) -> bool {
    let lease = lease(item);
    let workflows = daemon.workflows.clone();
    let deadline = daemon.deadline();
    let result = Some(vec![0; 60_000].into());
    finish(cluster, async move { workflows.ack_then(&queue(), lease, Vec::new(), result, deadline).await })
        .is_ok()
}

#[test]
fn locks_work_until_the_reserve_is_used_up() {
    fails_only_without(Mutant::FullNodesUnbounded, || {
        let (cluster, a, _) = two();
        fill(&cluster, &a, 200);
        let granted = (0..2 * RESERVE).filter(|name| is_acquired(&cluster, &a, &name.to_string())).count();
        guarantee(granted == RESERVE, "the reserve has another size")
    });
}

#[test]
fn once_gets_its_lock_only_if_its_key_will_fit() {
    let (cluster, a, _) = two();
    assert!(is_set(&cluster, &a, "a") && is_set(&cluster, &a, "z"));
    fill(&cluster, &a, 200);
    assert!(is_acquired(&cluster, &a, "once/first") && !is_set(&cluster, &a, "other"));
    let stored = (0..3 * RESERVE).filter(|name| is_set(&cluster, &a, &format!("once/{name}"))).count();
    assert_eq!(stored, 2 * RESERVE);
    assert!(!is_acquired(&cluster, &a, "once/second") && is_acquired(&cluster, &a, "leader"));
}

#[test]
fn waiter_learns_that_memory_is_the_cause() {
    let (cluster, a, _) = two();
    fill(&cluster, &a, 101);
    assert!((0..RESERVE).all(|name| is_acquired(&cluster, &a, &name.to_string())));
    for (name, expected) in [("new", true), ("0", false)] {
        let waiter = cluster.acquire_one(&a, name, "y", 60, 1);
        cluster.advance(2_000);
        let Some(Ok(Acquisition::Contended(contention))) = waiter.ended() else { panic!("no contention") };
        assert_eq!(contention.lacks_memory, expected, "{name}");
    }
}

#[test]
fn nack_keeps_only_the_start_of_its_reason() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "job");
    fill(&cluster, &a, 101);
    let nack = Nack {
        lease: lease(&take(&cluster, &a)),
        delay: None,
        reason: "€".repeat(100),
        without_attempt: false,
        is_dead: true,
        details: Some("Traceback".into()),
    };
    let item = cluster.ask(&a, |queues, deadline| async move {
        let id = nack.lease.id.clone();
        queues.nack(&queue(), vec![nack], deadline).await;
        queues.wait_for_item(&queue(), &id, Duration::ZERO, deadline).await.expect("it is dead")
    });
    assert_eq!((item.reason, item.trail.details), ("€".repeat(21), None));
    assert_eq!(a.cluster.meter.queues.details_dropped.get(), 1);
}

#[test]
fn results_wait_beyond_the_margin_until_earlier_ones_are_gone() {
    for (percent, retention, expected) in [(109, 5, 8), (110, 5, 5), (110, 0, 5)] {
        let (cluster, a, _) = two();
        remember(&cluster, &a, retention);
        (0..9).for_each(|id| _ = put(&cluster, &a, &id.to_string()));
        fill(&cluster, &a, percent);
        let acked = (0..8).filter(|_| is_acked_with_result(&cluster, &a, &take(&cluster, &a))).count();
        assert_eq!(acked, expected, "at {percent} % with a retention of {retention} s");
        cluster.start_garbage_collection(&a);
        cluster.advance(25_000);
        assert!(is_acked_with_result(&cluster, &a, &take(&cluster, &a)));
    }
}

#[test]
fn ack_that_frees_enough_may_put_into_new_queues() {
    let (cluster, a, _) = two();
    assert!(is_put(&cluster, &a, new_item(None, &"x".repeat(2_000))));
    fill(&cluster, &a, 200);
    let effects = ["mail", "ship"]
        .map(|name| AckEffect::Put(QueueName::parse(name).expect("a good name"), new_item(None, "1")));
    let ack = acking(&cluster, &a, &take(&cluster, &a), effects.into());
    cluster.advance(100);
    assert!(matches!(ack.ended(), Some(Ok(Settled::Done))));
    assert_eq!(a.cluster.meter.queues.effects_applied.get(), 2);
}

#[test]
fn refused_put_leaves_no_group() {
    let (cluster, a, _) = two();
    let in_group = |id, group| {
        let mut item = new_item(id, "");
        item.content.group = Some(GroupName::parse(group).expect("a good name"));
        item
    };
    assert!(is_put(&cluster, &a, in_group(Some("known"), "old")));
    fill(&cluster, &a, 101);
    assert!(is_put(&cluster, &a, in_group(Some("known"), "old")), "a known id is a duplicate");
    assert!(
        !is_put(&cluster, &a, in_group(None, "new")) && !is_put(&cluster, &a, in_group(Some("id"), "new"))
    );
    assert!(cluster.nodes.snapshot(0).get(b"{majorityd}:r:g:jobs\x1fnew").is_none());
}

#[test]
fn server_of_the_same_size_joins_full_ones() {
    let (cluster, daemon) = maintained();
    (0..3).for_each(|node| daemon.sees_memory(node, 2 * MAX, MAX));
    cluster.restart(2, After::Wiped, &[&daemon]);
    cluster.advance(10_000);
    assert_eq!(daemon.cluster.reachable(), 3);
}
