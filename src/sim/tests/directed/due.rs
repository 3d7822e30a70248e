//! The due index: garbage goes away without anti-entropy
//! (`docs/internals/design/maintenance.md#the-due-index`).

use std::time::Duration;

use futures::future;
use majorityd_engine::consensus::members::MemberState;
use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::embedded::{After, Shortage, StoredValue};
use majorityd_engine::queue::ReserveRequest;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;

use super::cluster::{Daemon, END_JOIN, EXACT, Link, TestCluster};
use super::effects::lease;
use super::nodes::{TestNodes, each_is_enough, fails_only_without, guarantee};
use super::queues::{cluster, new_item, put, queue};

/// A cluster with one daemon for clients, and another one that collects.
fn collected() -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let writer = cluster.daemon(1, EXACT);
    let collector = cluster.daemon(2, EXACT);
    cluster.start_garbage_collection(&collector);
    (cluster, writer, collector)
}

/// Writes `count` keys.
fn write(cluster: &TestCluster, daemon: &Daemon, count: usize, write: Write) {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let call = cluster.call(async move {
        let names: Vec<_> =
            (0..count).map(|number| Key::parse(&number.to_string()).expect("a good name")).collect();
        let writes = names.iter().map(|name| keys.write(name, write.clone().into(), deadline));
        future::join_all(writes).await.iter().all(Result::is_ok)
    });
    cluster.advance(100);
    assert_eq!(call.ended(), Some(true));
}

fn set(ttl: Option<u64>) -> Write {
    Write::Set {
        data: "precious".into(),
        ttl: ttl.map(Duration::from_secs),
        precondition: Precondition::None,
    }
}

/// The most records of locks, keys and items on one node, and the most entries in a due index.
fn stored(cluster: &TestCluster) -> (usize, usize) {
    let of = |node| {
        let keyspace = cluster.nodes.snapshot(node);
        let is_record =
            |key: &[u8]| matches!(key.strip_prefix(b"{majorityd}:r:"), Some([b'l' | b'k' | b'q', ..]));
        let entries = match keyspace.get(b"{majorityd}:i:due") {
            Some(StoredValue::Sorted(set)) => set.len(),
            Some(StoredValue::Bytes(_)) | None => 0,
        };
        (keyspace.iter().filter(|(key, _)| is_record(key)).count(), entries)
    };
    (0..3).map(of).fold((0, 0), |most, one| (most.0.max(one.0), most.1.max(one.1)))
}

#[test]
fn expired_keys_of_a_dead_daemon_are_removed() {
    let (cluster, writer, _collector) = collected();
    write(&cluster, &writer, 1_100, set(Some(10)));
    writer.kill();
    cluster.advance(9_000);
    assert_eq!(stored(&cluster), (1_100, 1_100));
    cluster.advance(20_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn shorter_ttl_moves_the_entry() {
    let (cluster, writer, _collector) = collected();
    write(&cluster, &writer, 1, set(Some(86_400)));
    write(&cluster, &writer, 1, set(Some(1)));
    cluster.advance(20_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn longer_ttl_outlasts_the_entry() {
    for (ttl, later) in [(Some(100), (0, 0)), (None, (1, 0))] {
        let (cluster, writer, _collector) = collected();
        write(&cluster, &writer, 1, set(Some(1)));
        write(&cluster, &writer, 1, set(ttl));
        cluster.advance(99_000);
        assert_eq!(stored(&cluster).0, 1);
        cluster.advance(20_000);
        assert_eq!(stored(&cluster), later);
    }
}

#[test]
fn promises_of_calls_that_changed_nothing_are_removed() {
    let (cluster, writer, _collector) = collected();
    write(&cluster, &writer, 3, Write::Delete { version: None });
    assert_eq!(stored(&cluster), (3, 3));
    cluster.advance(15_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn expired_lease_can_be_extended_for_a_while_and_is_then_removed() {
    let (cluster, writer, collector) = collected();
    cluster.start_anti_entropy(&collector);
    let lease = cluster.acquire(&writer, "x", 10, 0).lease().expect("it was free");
    cluster.advance(35_000);
    let extended = cluster.extend(&writer, &lease);
    cluster.advance(100);
    assert!(extended.lease().is_some());
    cluster.advance(10_000 + 50_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn abandoned_lock_with_a_time_in_the_future_is_removed() {
    let (cluster, writer, _collector) = collected();
    cluster.acquire(&writer, "x", 10, 0).lease().expect("it was free");
    cluster.advance(100);
    for server in &cluster.nodes.servers {
        let next_year = server.clock_us() + 365 * 86_400_000_000;
        server.edit(|keys| {
            let (key, value) =
                keys.iter().find(|(key, _)| key.starts_with(b"{majorityd}:r:l:")).expect("it is held");
            let StoredValue::Bytes(record) = value else { unreachable!("a record is a string") };
            let changed = [&record[..record.len() - 8], &next_year.to_be_bytes()].concat();
            keys.insert(key.clone(), StoredValue::Bytes(changed.into()));
        });
    }
    cluster.advance(180_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn holder_can_extend_after_a_long_loss_of_the_quorum() {
    let (cluster, writer, collector) = collected();
    let lease = cluster.acquire(&writer, "x", 10, 0).lease().expect("it was free");
    collector.disconnect();
    cluster.advance(100_000);
    collector.reconnect();
    cluster.advance(25_000);
    let extended = cluster.extend(&writer, &lease);
    cluster.advance(100);
    assert!(extended.lease().is_some());
}

#[test]
fn expired_items_are_removed_without_a_consumer() {
    let (cluster, writer, _collector) = collected();
    let mut item = new_item(None, "work");
    item.content.expires_after = Some(Duration::from_secs(5));
    cluster.ask(&writer, |queues, deadline| async move {
        queues
            .put(&queue(), vec![item], deadline)
            .await
            .expect("q nodes answer")
            .remove(0)
            .expect("it is put")
    });
    assert_eq!(stored(&cluster), (1, 1));
    // Its id is remembered for a minute.
    cluster.advance(5_000 + 60_000 + 15_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn outage_keeps_empty_records_but_no_expired_values() {
    let cluster = cluster();
    let collector = cluster.maintainer(1, false);
    cluster.start_garbage_collection(&collector);
    cluster.advance(1_000);
    write(&cluster, &collector, 3, set(Some(1)));
    cluster.stop(2);
    cluster.advance(100_000);
    let backlog = *collector.cluster.backlog.lock();
    assert!(backlog.parked == 3 && backlog.lag > Duration::from_secs(60), "{backlog:?}");
    // The names of parked entries are used again.
    write(&cluster, &collector, 3, set(Some(1)));
    cluster.advance(5_000);
    assert_eq!(collector.cluster.meter.maintenance.swept.get(), 6);

    cluster.restart(2, After::Kept, &[&collector]);
    cluster.advance(20_000);
    assert_eq!((stored(&cluster), *collector.cluster.backlog.lock()), ((0, 0), Default::default()));
}

#[test]
fn garbage_that_the_first_node_has_missed_is_removed() {
    let (cluster, writer, _collector) = collected();
    writer.link(0, Link::Cut);
    write(&cluster, &writer, 1, set(None));
    write(&cluster, &writer, 1, Write::Delete { version: None });
    cluster.advance(55_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn garbage_is_removed_after_all_nodes_have_copied_it() {
    let cluster = cluster();
    let daemon = cluster.maintainer(1, false);
    cluster.start_garbage_collection(&daemon);
    cluster.advance(1_000);
    write(&cluster, &daemon, 3, set(Some(60)));
    for node in 0..3 {
        cluster.restart(node, After::Wiped, &[&daemon]);
        cluster.advance(10_000);
    }
    assert_eq!(stored(&cluster), (3, 3));
    cluster.advance(30_000 + 20_000);
    assert_eq!(stored(&cluster), (0, 0));
}

#[test]
fn short_mistake_of_all_clocks_ends_no_ttl() {
    fails_only_without(Mutant::SweptAfterClockStep, || {
        let (cluster, writer, collector) = collected();
        write(&cluster, &writer, 1, set(Some(3_600)));
        cluster.advance(10_000);
        for step in [86_400, -86_400] {
            (0..3).for_each(|node| cluster.nodes.jump(node, step));
            cluster.advance(60_000);
        }
        guarantee(
            collector.cluster.meter.maintenance.swept.get() == 0,
            "a key was removed before its TTL had passed",
        )
    });
}

#[test]
fn short_mistake_of_all_clocks_forgets_no_done_item() {
    each_is_enough(&[Mutant::SweptAfterClockStep, Mutant::DoneCollectedByWallClock], || {
        let (cluster, writer, _collector) = collected();
        put(&cluster, &writer, "once");
        let workflows = writer.workflows.clone();
        cluster.ask(&writer, |queues, deadline| async move {
            let request = ReserveRequest {
                queue: queue(),
                max_items: 1,
                lease_ttl: None,
                wait: Duration::ZERO,
                consumer: None,
            };
            let reserved = queues.reserve(request, deadline).await.expect("q nodes answer");
            let acked = workflows.ack_then(&queue(), lease(&reserved[0]), Vec::new(), None, deadline).await;
            acked.expect("q nodes answer");
        });
        cluster.advance(5_000);
        for step in [86_400, -86_400] {
            (0..3).for_each(|node| cluster.nodes.jump(node, step));
            cluster.advance(20_000);
        }
        guarantee(stored(&cluster).0 == 1, "an id was forgotten before its retention had passed")
    });
}

/// Lets 100 keys expire on servers that have room for 300.
fn crowd(cluster: &TestCluster, daemon: &Daemon) {
    (0..2).for_each(|node| daemon.sees_memory(node, 100 * 512, 300 * 512));
    write(cluster, daemon, 100, set(Some(1)));
    cluster.advance(40_000);
}

#[test]
fn any_outage_ends_before_garbage_fills_the_others() {
    for outage in ["stopped", "broken disk", "too small"] {
        let cluster = cluster();
        let daemon = cluster.full_daemon(1);
        cluster.advance(3_000);
        (0..2).for_each(|node| daemon.sees_memory(node, 100 * 512, 0));
        match outage {
            "stopped" => cluster.stop(2),
            "broken disk" => cluster.nodes.servers[2].set_shortage(Shortage::Disk),
            _ => {
                daemon.sees_memory(2, 0, 1);
                cluster.restart(2, After::Wiped, &[&daemon]);
            }
        }
        cluster.advance(60_000);
        assert_eq!(daemon.view().list.entries[2].state, MemberState::Member, "{outage}: nothing is crowded");
        crowd(&cluster, &daemon);
        assert_eq!(
            (daemon.view().list.entries[2].state, stored(&cluster).0),
            (MemberState::Out, 0),
            "{outage}"
        );

        cluster.nodes.servers[2].set_shortage(Shortage::None);
        daemon.sees_memory(2, 0, 0);
        if outage == "stopped" {
            cluster.restart(2, After::Kept, &[&daemon]);
        }
        cluster.advance(10_000);
        assert_eq!(daemon.view().list.entries[2].state, MemberState::Member, "{outage}: it is repaired");
    }
}

#[test]
fn node_is_not_put_out_if_a_join_keeps_the_garbage_anyway() {
    let cluster = TestCluster::on(TestNodes::founded(5));
    let daemon = cluster.full_daemon(1);
    cluster.advance(3_000);
    (0..5).for_each(|node| daemon.link_for(node, END_JOIN, Link::Cut));
    cluster.restart(3, After::Wiped, &[&daemon]);
    cluster.stop(4);
    crowd(&cluster, &daemon);
    let states: Vec<_> = daemon.view().list.entries[3..].iter().map(|entry| entry.state).collect();
    assert_eq!(states, [MemberState::Joining, MemberState::Member]);
}
