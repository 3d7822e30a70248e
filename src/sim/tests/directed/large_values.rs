//! Nodes read few large records in one call, and do the rest later (`docs/internals/design/batches.md#large-values`).

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::embedded::After;
use majorityd_engine::types::ids::Key;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::queues::{new_item, put, queue, reserve};
use super::recovery::{RECOVERED, power_cut, waits};
use super::timers::{finish, maintained, restart};

const LARGE: usize = 600_000;

fn keys() -> impl Iterator<Item = Key> {
    (0..8).map(|number| Key::parse(&format!("key{number}")).expect("a good name"))
}

/// Gives all keys values of this length, at the same time.
fn set_all(cluster: &TestCluster, daemon: &Daemon, length: usize) {
    set_all_within(cluster, daemon, length, 1_000);
}

fn set_all_within(cluster: &TestCluster, daemon: &Daemon, length: usize, milliseconds: u64) {
    let store = daemon.keys.clone();
    let deadline = daemon.deadline();
    let set = move |key: Key| {
        let write = Write::Set { data: vec![0; length].into(), ttl: None, precondition: Precondition::None };
        let store = store.clone();
        async move { store.write(&key, write.into(), deadline).await.map(drop) }
    };
    let call = cluster.call(futures::future::try_join_all(keys().map(set)));
    cluster.advance(milliseconds);
    call.ended().expect("they are answered by now").expect("q nodes answer");
}

fn have_length(cluster: &TestCluster, daemon: &Daemon, length: usize) -> bool {
    keys().all(|key| {
        let store = daemon.keys.clone();
        let deadline = daemon.deadline();
        let seen = finish(cluster, async move { store.get(&key, deadline).await }).expect("q nodes answer");
        seen.is_some_and(|entry| entry.data.len() == length)
    })
}

/// The second daemon does not know that the records have become large, so its accepts travel as a bundle.
#[test]
fn small_values_replace_large_ones() {
    let (cluster, a) = maintained();
    let b = cluster.daemon(2, EXACT);
    cluster.contact(&b);
    for (daemon, length) in [(&a, LARGE), (&a, 1), (&b, 2), (&a, LARGE), (&b, 3)] {
        set_all(&cluster, daemon, length);
        assert!(have_length(&cluster, &a, length), "{length}");
    }
    set_all(&cluster, &a, LARGE);
    (0..2).for_each(|node| restart(&cluster, &a, node));
    a.link(2, Link::Cut);
    assert!(have_length(&cluster, &a, LARGE), "after two joins");
}

/// The prepares travel as a bundle, of which the nodes postpone most.
#[test]
fn postponed_prepares_are_repeated_without_a_pause() {
    let (cluster, a) = maintained();
    set_all(&cluster, &a, LARGE);
    let b = cluster.daemon(2, EXACT);
    cluster.contact(&b);
    set_all_within(&cluster, &b, 1, 0);
}

/// The claim reads the large items, whose leases are overdue, only to put them back.
#[test]
fn large_items_hide_no_ready_one() {
    let (cluster, a) = maintained();
    for number in 0..6 {
        let item = new_item(Some(&format!("large{number}")), &"x".repeat(900_000));
        let queues = a.queues.clone();
        let deadline = a.deadline();
        finish(&cluster, async move { queues.put(&queue(), vec![item], deadline).await })
            .expect("q nodes answer");
        reserve(&cluster, &a, 30).expect("it is ready");
    }
    put(&cluster, &a, "small");
    a.kill();
    cluster.advance(60_000);
    let b = cluster.maintainer(2, false);
    cluster.advance(100);
    assert!(reserve(&cluster, &b, 30).is_some(), "the queue seems empty");
}

/// Only node 2 keeps the small values.
#[test]
fn recovery_replaces_large_values() {
    let (cluster, a) = maintained();
    set_all(&cluster, &a, LARGE);
    let lost = After::Replaced(cluster.nodes.snapshot(0));
    let b = cluster.daemon(2, EXACT);
    b.link(1, Link::Cut);
    cluster.contact(&b);
    set_all(&cluster, &b, 1);
    b.kill();
    power_cut(&cluster, [lost, After::Kept, After::Kept], &[&a]);
    cluster.advance(RECOVERED);
    waits(&a);
    a.link(2, Link::Cut);
    assert!(have_length(&cluster, &a, 1), "an acknowledged write is lost");
}
