//! Many waiters for one lock.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use majorityd::types::limits::WAITERS_PER_NAME_MAX;
use tokio::sync::mpsc;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::stage::*;

const CROWD: usize = 10_000;
/// Each connection carries almost the maximum number of calls.
const CONNECTIONS: usize = 3;

/// Exactly the maximum number of clients wait. The others are refused at once. When all have left,
/// nothing remains of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_per_lock_are_limited_and_cleaned_up() {
    let (_cluster, served, mut client) = alone().await;
    let held = lease(&mut client, asking("orders", "ann")).await;
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(served.client().await);
    }
    let (refused, mut refusals) = mpsc::unbounded_channel::<Status>();
    let crowd: Vec<_> = (0..CROWD)
        .map(|number| {
            let mut client = clients[number % CONNECTIONS].clone();
            let refused = refused.clone();
            start(async move {
                let status = client.acquire(waiting("orders", "")).await.expect_err("ann holds it");
                refused.send(status).expect("the test counts");
            })
        })
        .collect();
    for number in 0..CROWD - WAITERS_PER_NAME_MAX {
        let status = within(refusals.recv()).await.expect("a refusal");
        let reported = (status.code(), reason(&status));
        assert_eq!(reported, (Code::ResourceExhausted, "TOO_MANY_WAITERS".to_owned()), "refusal {number}");
        assert_eq!(metadata(&status, "waiting_max"), WAITERS_PER_NAME_MAX.to_string());
        assert_eq!(metadata(&status, "lock"), "orders");
        assert!(status.get_details_retry_info().is_some());
    }
    // All others wait, and soon all of them are counted.
    until(&client, "orders", |lock| lock.waiters as usize == WAITERS_PER_NAME_MAX).await;
    assert!(refusals.try_recv().is_err(), "no waiter is refused later");

    crowd.iter().for_each(|waiter| waiter.abort());
    until(&client, "orders", |lock| lock.waiters == 0).await;
    assert_eq!(get(&mut client, "orders").await.holders.pop().unwrap().fencing_token, held.fencing_token);
    assert!(release(&mut client, &held).await);
    let next = lease(&mut client, asking("orders", "bob")).await;
    assert!(next.fencing_token > held.fencing_token);
    // New waiters are accepted again.
    let waiter = acquiring(&clients[0], waiting("orders", "carl"));
    until(&client, "orders", |lock| lock.waiters == 1).await;
    assert!(release(&mut client, &next).await);
    within(waiter).await.unwrap();
}

/// Every client gets the lock once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_passes_through_300_waiters() {
    const CROWD: usize = 300;
    let (_cluster, served, clients) = pair().await;
    let waiters = (0..CROWD).map(|number| {
        let mut client = clients[number % 2].clone();
        start(async move {
            let held = lease(&mut client, waiting("orders", "")).await;
            assert!(release(&mut client, &held).await);
            held.fencing_token
        })
    });
    let mut waiters: FuturesUnordered<_> = waiters.collect();
    let mut tokens = Vec::new();
    while let Some(token) = within(waiters.next()).await {
        tokens.push(token.unwrap());
    }
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), CROWD, "each had its own turn");
    let lock = until(&clients[0], "orders", |lock| lock.waiters == 0).await;
    assert_eq!(lock.holders, []);
    drop(served);
}

#[tokio::test]
async fn waiters_per_daemon_are_limited_over_all_locks() {
    let mut cluster = Cluster::new();
    cluster.settings.locks.waiters_max = 3;
    cluster.settings.locks.look_interval = Duration::from_millis(200);
    let served = cluster.daemon().await;
    let mut client = served.client().await;
    let mut leases = Vec::new();
    let mut waiters = Vec::new();
    for name in ["a", "b", "c"] {
        leases.push(lease(&mut client, asking(name, "ann")).await);
        waiters.push(acquiring(&client, waiting(name, "bob")));
        until(&client, name, |lock| lock.waiters == 1).await;
    }
    for name in ["a", "d"] {
        lease(&mut client, asking("d", "ann")).await;
        let status = within(client.acquire(waiting(name, "carl"))).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (Code::ResourceExhausted, "TOO_MANY_WAITERS"));
        assert_eq!(metadata(&status, "waiting_max"), "3");
    }
    // An acquire without a wait does not count.
    contention(&mut client, asking("a", "carl")).await;
    // A waiter that leaves makes room for another one.
    waiters.remove(0).abort();
    until(&client, "a", |lock| lock.waiters == 0).await;
    let waiter = acquiring(&client, waiting("d", "carl"));
    until(&client, "d", |lock| lock.waiters == 1).await;
    waiter.abort();
    waiters.into_iter().for_each(|waiter| waiter.abort());
}
