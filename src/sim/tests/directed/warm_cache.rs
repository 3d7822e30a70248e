//! What a daemon remembers of idle registers has a limit in bytes, and an end.

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::types::ids::Key;

use super::cluster::{Daemon, EXACT, TestCluster};
use super::queues::{cluster, put};

/// Returns whether the write had a warm promise.
fn set(cluster: &TestCluster, daemon: &Daemon, name: &str, bytes: usize) -> bool {
    let warm = || daemon.cluster.meter.kinds.of('k').warm.get();
    let keys = daemon.keys.clone();
    let key = Key::parse(name).expect("a good name");
    let deadline = daemon.deadline();
    let before = warm();
    let write = Write::Set { data: vec![0; bytes].into(), ttl: None, precondition: Precondition::None };
    let call = cluster.call(async move { keys.write(&key, write.into(), deadline).await.is_ok() });
    cluster.advance(10);
    assert_eq!(call.ended(), Some(true));
    warm() > before
}

#[test]
fn all_kinds_share_one_budget_and_busy_registers_stay() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    daemon.cluster.warm.set_bytes_max(50_000);
    set(&cluster, &daemon, "idle", 10_000);
    set(&cluster, &daemon, "busy", 10_000);
    for number in 0..25 {
        put(&cluster, &daemon, &number.to_string());
        cluster.acquire_one(&daemon, &number.to_string(), "x", 60, 0);
        assert!(set(&cluster, &daemon, "busy", 10_000));
        assert!(daemon.cluster.warm.bytes() <= 50_000);
    }
    assert!(!set(&cluster, &daemon, "idle", 10_000));
    assert!(![0; 2].map(|_| set(&cluster, &daemon, "huge", 60_000))[1]);
}

#[test]
fn idle_registers_are_dropped() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    set(&cluster, &daemon, "key", 1);
    for _ in 0..3 {
        cluster.advance(25_000);
        assert!(set(&cluster, &daemon, "key", 1));
    }
    cluster.advance(32_000);
    assert_eq!(daemon.cluster.warm.bytes(), 0);
    assert!(!set(&cluster, &daemon, "key", 1));
}
