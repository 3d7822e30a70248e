//! Records that another program has damaged.

use std::sync::Arc;

use majorityd::node::embedded::{EmbeddedServer, StoredValue};
use majorityd::proto::v1;
use tonic::{Code, Status};

use super::kv::{set, setting, text, try_set};
use super::stage::*;

/// Possible contents of a damaged record.
fn damages(record: &[u8]) -> [StoredValue; 5] {
    let mut flipped = record.to_vec();
    // The format.
    flipped[32] ^= 0xff;
    let bytes = |bytes: &[u8]| StoredValue::Bytes(bytes.to_vec().into());
    let sorted = StoredValue::Sorted(["x"].into_iter().collect());
    [bytes(b"garbage"), bytes(b""), bytes(&record[..record.len() / 2]), bytes(&flipped), sorted]
}

fn damage(cluster: &Cluster, nodes: &[usize], record: &str, kind: usize) {
    let key = format!("{{majorityd}}:r:{record}");
    for node in nodes {
        cluster.servers[*node].edit(|keyspace| {
            let Some(StoredValue::Bytes(stored)) = keyspace.get(key.as_bytes()).cloned() else {
                panic!("no {key}")
            };
            keyspace.insert(key.clone(), damages(&stored)[kind].clone());
        });
    }
}

/// Waits until every node has these records, because a write returns when a quorum has them.
async fn until_stored(cluster: &Cluster, records: &[String]) {
    let has = |server: &Arc<EmbeddedServer>, record: &String| {
        server.keyspace().get(format!("{{majorityd}}:r:{record}").as_bytes()).is_some()
    };
    within(async {
        while !cluster.servers.iter().all(|server| records.iter().all(|record| has(server, record))) {
            pause().await;
        }
    })
    .await;
}

#[track_caller]
fn is_unreadable(status: &Status) {
    assert_eq!((status.code(), reason(status).as_str()), (Code::Internal, "UNREADABLE_RECORD"), "{status:?}");
    assert!(status.message().contains("damaged on nodes"), "{status:?}");
}

#[tokio::test]
async fn record_damaged_on_one_node_is_read_from_others() {
    let (cluster, served, mut locks) = alone().await;
    let mut keys = served.kv().await;
    for kind in 0..5 {
        let key = format!("key/{kind}");
        let lock = format!("lock/{kind}");
        set(&mut keys, setting(&key, "1")).await;
        let held = lease(&mut locks, asking(&lock, "a")).await;
        until_stored(&cluster, &[format!("k:{key}"), format!("l:{lock}")]).await;
        damage(&cluster, &[kind % 3], &format!("k:{key}"), kind);
        damage(&cluster, &[kind % 3], &format!("l:{lock}"), kind);
        // Another daemon, which has no cached promises and must ask the nodes.
        let other = cluster.daemon().await;
        let mut keys = other.kv().await;
        let mut locks = other.client().await;
        assert_eq!(text(&mut keys, &key).await.as_deref(), Some("1"), "{kind}");
        set(&mut keys, setting(&key, "2")).await;
        assert_eq!(text(&mut keys, &key).await.as_deref(), Some("2"), "{kind}");
        assert_eq!(contention(&mut locks, asking(&lock, "b")).await.holder.unwrap().owner, "a", "{kind}");
        extend(&mut locks, &held).await.unwrap();
        assert!(release(&mut locks, &held).await, "{kind}");
    }
}

#[tokio::test]
async fn record_damaged_on_a_majority_is_reported() {
    let (cluster, served, mut locks) = alone().await;
    let mut keys = served.kv().await;
    // A Redis key that is not a string counts as absent, like one that was deleted.
    for kind in 0..4 {
        let key = format!("key/{kind}");
        let lock = format!("lock/{kind}");
        set(&mut keys, setting(&key, "1")).await;
        lease(&mut locks, asking(&lock, "a")).await;
        let nodes: &[usize] = if kind % 2 == 0 { &[0, 1, 2] } else { &[0, 1] };
        until_stored(&cluster, &[format!("k:{key}"), format!("l:{lock}")]).await;
        damage(&cluster, nodes, &format!("k:{key}"), kind);
        damage(&cluster, nodes, &format!("l:{lock}"), kind);
        let other = cluster.daemon().await;
        let mut keys = other.kv().await;
        let mut locks = other.client().await;
        is_unreadable(&within(keys.get(v1::GetRequest { key: key.clone() })).await.unwrap_err());
        is_unreadable(&within(locks.get_lock(v1::GetLockRequest { name: lock.clone() })).await.unwrap_err());
        is_unreadable(&try_set(&mut keys, setting(&key, "2")).await.unwrap_err());
        is_unreadable(&within(locks.acquire(asking(&lock, "b"))).await.unwrap_err());
        set(&mut keys, setting("another", "1")).await;
        assert_eq!(text(&mut keys, "another").await.as_deref(), Some("1"));
    }
}
