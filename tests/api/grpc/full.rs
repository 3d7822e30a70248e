//! Nodes that are out of memory or can't write to disk.

use majorityd::node::embedded::{Keyspace, Shortage};
use majorityd::proto::v1::{self, ItemState, LeaseOutcome};
use tonic::{Code, Status};
use tonic_health::pb::health_check_response::ServingStatus;

use super::edge::check;
use super::kv::{set, setting, text, try_set};
use super::operators::get as page;
use super::queue::{ack, item, nack, nack_of, next, not_put, put};
use super::queue_operators::purge;
use super::stage::*;

fn shortage(cluster: &Cluster, nodes: &[usize], shortage: Shortage) {
    nodes.iter().for_each(|node| cluster.servers[*node].set_shortage(shortage));
}

/// The records of each server whose keys have this prefix.
fn records(cluster: &Cluster, prefix: &str) -> Vec<Vec<String>> {
    let prefix = format!("{{majorityd}}:r:{prefix}");
    let of = |keyspace: Keyspace| {
        let keys = keyspace.iter().map(|(key, _)| String::from_utf8_lossy(key).into_owned());
        keys.filter(|key| key.starts_with(&prefix)).collect()
    };
    cluster.servers.iter().map(|server| of(server.keyspace())).collect()
}

#[track_caller]
fn until_ready_says(served: &Served, code: u16, words: &'static str) -> impl Future<Output = ()> {
    let http = served.http;
    within(async move {
        loop {
            let answer = page(http, "/readyz").await;
            if answer.code == code && answer.body.contains(words) {
                return;
            }
            pause().await;
        }
    })
}

async fn until_health(served: &Served, service: &str, status: ServingStatus) {
    let channel = served.channel().await;
    within(async {
        while check(&channel, service).await != status {
            pause().await;
        }
    })
    .await;
}

/// Acquires a free lock.
async fn acquired(client: &mut Client, name: &str) -> Result<(), Status> {
    within(client.acquire(asking(name, "a"))).await.map(drop)
}

fn is_out_of_memory(status: &Status) {
    assert_eq!((status.code(), reason(status).as_str()), (Code::ResourceExhausted, "OUT_OF_MEMORY"));
    assert!(metadata(status, "full_nodes").contains("node 0 at embedded:0"), "{status:?}");
    assert!(status.message().contains("nothing happened"), "{status:?}");
}

#[tokio::test]
async fn full_cluster_accepts_only_writes_that_need_no_memory() {
    let (cluster, served, mut locks) = alone().await;
    let mut queues = served.queues().await;
    let mut keys = served.kv().await;
    let [held, forced] =
        [lease(&mut locks, asking("held", "a")).await, lease(&mut locks, asking("forced", "a")).await];
    for (key, value) in [("kept", "12345"), ("gone", "1"), ("number", "99999999999999999999")] {
        set(&mut keys, setting(key, value)).await;
    }
    put(&mut queues, "q", ["1", "2", "3", "4"].map(|id| item(id, "payload")).into()).await;

    shortage(&cluster, &[0, 1, 2], Shortage::Memory);
    until_ready_says(&served, 503, "OUT OF MEMORY: 0 of 3 nodes").await;
    until_health(&served, "", ServingStatus::NotServing).await;
    // Releases still work.
    until_health(&served, SERVICE, ServingStatus::Serving).await;

    // Operations that need more memory are refused and leave nothing behind.
    let before = records(&cluster, "");
    is_out_of_memory(&acquired(&mut locks, "new").await.unwrap_err());
    is_out_of_memory(&try_set(&mut keys, setting("new", "1")).await.unwrap_err());
    is_out_of_memory(&try_set(&mut keys, setting("kept", &"x".repeat(21))).await.unwrap_err());
    assert_eq!(not_put(&mut queues, "q", item("5", "x")).await.1, "OUT_OF_MEMORY");
    assert_eq!(not_put(&mut queues, "q", item("", "x")).await.1, "OUT_OF_MEMORY");
    assert_eq!(records(&cluster, ""), before);

    // Operations that need no more memory, or free some, succeed.
    extend(&mut locks, &held).await.unwrap();
    assert!(release(&mut locks, &held).await);
    force(&mut locks, "forced", forced.fencing_token).await.unwrap();
    set(&mut keys, setting("kept", "54321")).await;
    assert_eq!(text(&mut keys, "kept").await.as_deref(), Some("54321"));
    within(keys.delete(v1::DeleteRequest { key: "gone".into(), ..Default::default() })).await.unwrap();
    assert_eq!(text(&mut keys, "gone").await, None);
    let first = next(&mut queues, "q").await;
    assert_eq!(ack(&mut queues, "q", &first).await, LeaseOutcome::Ok);
    let second = next(&mut queues, "q").await;
    assert_eq!(nack(&mut queues, "q", vec![nack_of(&second, None)]).await, [LeaseOutcome::Ok]);
    assert_eq!(purge(&mut queues, "q", &[ItemState::Ready, ItemState::Delayed]).await.unwrap(), 3);

    shortage(&cluster, &[0, 1, 2], Shortage::None);
    until_ready_says(&served, 200, "HEALTHY").await;
    acquired(&mut locks, "new").await.unwrap();
}

#[tokio::test]
async fn removal_works_in_a_round_with_refused_writes() {
    let (cluster, served, _locks) = alone().await;
    let mut keys = served.kv().await;
    set(&mut keys, setting("key", "1")).await;
    shortage(&cluster, &[0, 1, 2], Shortage::Memory);
    until_ready_says(&served, 503, "OUT OF MEMORY: 0 of 3 nodes").await;
    // Many at once, so that some share a round.
    let long = "x".repeat(100);
    let writes = (0..20).map(|_| {
        let mut keys = keys.clone();
        let request = setting("key", &long);
        async move { try_set(&mut keys, request).await.map(drop) }
    });
    let mut deleting = keys.clone();
    let delete = within(deleting.delete(v1::DeleteRequest { key: "key".into(), ..Default::default() }));
    let (written, deleted) = futures::join!(futures::future::join_all(writes), delete);
    written.iter().for_each(|written| is_out_of_memory(written.as_ref().unwrap_err()));
    deleted.unwrap();
    assert_eq!(text(&mut keys, "key").await, None);
}

#[tokio::test]
async fn one_full_node_does_not_stop_writes() {
    let (cluster, served, mut locks) = alone().await;
    let mut keys = served.kv().await;
    set(&mut keys, setting("old", "1")).await;
    shortage(&cluster, &[2], Shortage::Memory);
    until_ready_says(&served, 200, "One more failure stops the service").await;
    for number in 0..100 {
        set(&mut keys, setting(&format!("new/{number}"), "1")).await;
    }
    acquired(&mut locks, "new").await.unwrap();
    within(keys.delete(v1::DeleteRequest { key: "old".into(), ..Default::default() })).await.unwrap();
    let counts: Vec<_> = records(&cluster, "k:new/").iter().map(Vec::len).collect();
    assert_eq!(counts, [100, 100, 0]);
}

#[tokio::test]
async fn disk_errors_stop_service_and_are_reported() {
    let (cluster, served, mut locks) = alone().await;
    let held = lease(&mut locks, asking("held", "a")).await;
    shortage(&cluster, &[0, 1], Shortage::Disk);
    until_ready_says(&served, 503, "DOWN: 1 of 3 nodes available").await;
    until_health(&served, SERVICE, ServingStatus::NotServing).await;
    let refused = acquired(&mut locks, "new").await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::Unavailable, "NO_QUORUM"));
    assert!(metadata(&refused, "detail").contains("MISCONF"), "{refused:?}");
    assert_eq!(
        get(&mut locks, "held").await.holders.pop().map(|holder| holder.fencing_token),
        Some(held.fencing_token)
    );
    shortage(&cluster, &[0, 1], Shortage::None);
    until_ready_says(&served, 200, "HEALTHY").await;
    assert!(release(&mut locks, &held).await);
}
