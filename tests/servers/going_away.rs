//! Holders, waiters and daemons that stop in different ways.

use std::time::Duration;

use harness::lock_client::{Client, Held, acquired, length, reason};
use harness::process::DaemonProcess;
use harness::redis_server::servers;
use harness::waiting::{beside, in_time, now, pause, seen};
use majorityd::proto::v1::hold_response::Event;
use majorityd::proto::v1::{DisconnectPolicy, Lock};
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;

const NO_WAIT: Duration = Duration::ZERO;
const SHORT: Duration = Duration::from_secs(2);
/// For a lease that must outlast some steps of a test, and then expires.
const MEDIUM: Duration = Duration::from_secs(10);
const LONG: Duration = Duration::from_secs(120);
const WAIT: Duration = Duration::from_secs(40);

async fn lock_with_waiters(client: &Client, name: &str, waiters: u32) -> Lock {
    seen(&format!("{waiters} waiters of {name}"), || async {
        let lock = client.get(name).await.expect("a quorum");
        (lock.waiters == waiters).then_some(lock)
    })
    .await
}

/// Mechanisms: leases expire; fencing tokens grow; a lease id is invalid once another client has
/// had the lock.
#[tokio::test]
async fn holder_that_slept_past_its_ttl_loses_the_lock() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let (a, b) = (daemon.client().await, other.client().await);
    let slept = a.must_acquire("x", "a", Duration::from_secs(1), NO_WAIT).await;
    let next = b.must_acquire("x", "b", LONG, WAIT).await;
    assert!(now() >= slept.valid_until, "two holders");
    assert!(next.lease.fencing_token > slept.lease.fencing_token);

    for client in [&a, &b] {
        let status = client.extend(&slept).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(reason(&status).as_deref(), Some("LEASE_LOST"));
        assert!(!client.release(&slept).await.unwrap());
        let old = client.check_token("x", slept.lease.fencing_token).await;
        assert!(!old.highest && !old.held);
        assert_eq!(old.highest_fencing_token, next.lease.fencing_token);
        let new = client.check_token("x", next.lease.fencing_token).await;
        assert!(new.highest && new.held);
    }
}

/// Mechanism: cancelling a wait removes its waiter, and the last waiter of a daemon gives up the
/// daemon's place.
#[tokio::test]
async fn cancelled_waiters_leave_the_wait_queue() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let held = client.must_acquire("x", "a", LONG, NO_WAIT).await;
    let mut waiters = Vec::new();
    for (number, daemon) in [&daemon, &other].into_iter().enumerate() {
        let waiter = daemon.client().await;
        let wait = async move { waiter.acquire("x", &format!("w{number}"), SHORT, WAIT).await };
        waiters.push(beside(wait));
    }
    lock_with_waiters(&client, "x", 2).await;
    for waiter in &waiters {
        waiter.abort();
    }
    let lock = lock_with_waiters(&client, "x", 0).await;
    assert_eq!(lock.holders[0].clone().fencing_token, held.lease.fencing_token);
    assert!(client.release(&held).await.unwrap());
    // No other client is waiting.
    client.must_acquire("x", "b", SHORT, NO_WAIT).await;
}

/// Mechanism: the daemon stops extending when the client disconnects; with `KEEP` the lease then
/// runs out.
#[tokio::test]
async fn lost_hold_keeps_its_lock_for_one_ttl() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let mut stream = daemon.client().await.hold("x", MEDIUM, DisconnectPolicy::Keep).await;
    let lease = acquired(&mut stream).await;
    // The lease was extended beyond its first TTL.
    let first_end = now() + MEDIUM;
    let mut last = now();
    while last < first_end {
        let event = in_time("extensions", stream.message()).await.unwrap().unwrap().event;
        let Some(Event::Extended(extended)) = event else { panic!("{event:?}") };
        assert_eq!(extended.fencing_token, lease.fencing_token);
        last = now();
    }
    client.must_be_held("x").await;
    drop(stream);
    client.must_be_held("x").await;
    let next = client.must_acquire("x", "b", SHORT, WAIT).await;
    assert!(next.lease.fencing_token > lease.fencing_token);
}

/// Mechanism: `RELEASE` ends the lease long before its TTL, even if the whole connection breaks.
#[tokio::test]
async fn lost_hold_with_release_policy_releases() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = other.client().await;
    let mut stream = daemon.client().await.hold("x", LONG, DisconnectPolicy::Release).await;
    let lease = acquired(&mut stream).await;
    client.must_be_held("x").await;
    // This stream was the last one on its connection.
    drop(stream);
    let next = client.must_acquire("x", "b", SHORT, WAIT).await;
    assert!(next.lease.fencing_token > lease.fencing_token);
}

/// Mechanism: if the caller of an acquire has disconnected, the attempt is cancelled if nothing was
/// sent, and undone if it was. So the lock is free long before its TTL.
#[tokio::test]
async fn cancelled_running_acquire_holds_nothing() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let warm = client.must_acquire("warm", "a", LONG, NO_WAIT).await;
    assert!(client.release(&warm).await.unwrap());
    for (before, name) in ["warm", "cold"].into_iter().enumerate() {
        // Requests sent now arrive, but are answered only after the caller has disconnected.
        servers[0].freeze();
        servers[1].freeze();
        let attempt = daemon.client().await;
        let attempt = beside(async move { attempt.acquire(name, "v", LONG, NO_WAIT).await });
        pause(Duration::from_millis(150)).await;
        attempt.abort();
        daemon.until_logged_times(before + 1, &["the client went away", "Acquire"]).await;
        servers[0].thaw();
        servers[1].thaw();
        daemon.until_health(ServingStatus::Serving).await;
        let next = other.client().await.must_acquire(name, "b", SHORT, WAIT).await;
        assert!(name == "cold" || next.lease.fencing_token > warm.lease.fencing_token);
    }
}

/// Mechanism: whatever a cancelled acquire did, even if its answer was already under way, it ends
/// by itself.
#[tokio::test]
async fn cancelled_acquires_hold_locks_at_most_a_ttl() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    for round in 0..40_u64 {
        let name = format!("x{}", round % 4);
        let attempt = client.clone();
        let attempt =
            beside(async move { attempt.acquire(&name, &format!("v{round}"), SHORT, NO_WAIT).await });
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        attempt.abort();
        // More than twenty calls that are cancelled before the server has read them look like an
        // attack to it.
        let _ = attempt.await;
        pause(Duration::from_millis(1)).await;
    }
    for name in ["x0", "x1", "x2", "x3"] {
        client.must_acquire(name, "b", SHORT, WAIT).await;
    }
}

/// Mechanisms: everything that a killed daemon leaves behind expires: leases by their TTL, offers
/// by their grace period, places because they are not renewed.
#[tokio::test]
async fn state_of_a_killed_daemon_expires() {
    let servers = servers(3);
    let mut doomed = DaemonProcess::serving(&servers).await;
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let mut stream = doomed.client().await.hold("x", MEDIUM, DisconnectPolicy::Release).await;
    let lease = acquired(&mut stream).await;
    let waiter = doomed.client().await;
    let wait = beside(async move { waiter.acquire("x", "w", LONG, WAIT).await });
    lock_with_waiters(&client, "x", 1).await;

    doomed.kill();
    // The connection broke, so there is no error of the daemon.
    assert_eq!(reason(&in_time("the waiter's end", wait).await.unwrap().unwrap_err()), None);
    client.must_be_held("x").await;
    let next = client.must_acquire("x", "b", LONG, WAIT).await;
    assert!(next.lease.fencing_token > lease.fencing_token);
    assert!(client.release(&next).await.unwrap());
    lock_with_waiters(&client, "x", 0).await;
    client.must_acquire("x", "c", SHORT, NO_WAIT).await;
}

/// Mechanisms: SIGTERM ends streams with their last event, and waiting calls with SHUTTING_DOWN. It
/// changes no lease, and a lease id is valid at every daemon.
#[tokio::test]
async fn sigterm_ends_calls_and_keeps_leases() {
    let servers = servers(3);
    let mut stopping = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = other.client().await;
    let mut stream = stopping.client().await.hold("x", LONG, DisconnectPolicy::Release).await;
    let lease = acquired(&mut stream).await;
    let waiter = stopping.client().await;
    let wait = beside(async move { waiter.acquire("x", "w", SHORT, LONG).await });
    lock_with_waiters(&client, "x", 1).await;

    stopping.terminate();
    let status = in_time("the waiter's end", wait).await.unwrap().unwrap_err();
    assert_eq!((status.code(), reason(&status).as_deref()), (Code::Unavailable, Some("SHUTTING_DOWN")));
    let mut last = None;
    while let Some(event) = in_time("the stream's end", stream.message()).await.unwrap() {
        last = event.event;
    }
    let Some(Event::Ended(ended)) = last else { panic!("{last:?}") };
    assert!(!length(ended.remaining).is_zero());
    assert_eq!(stopping.until_ended().await.code(), Some(0));

    client.must_be_held("x").await;
    let held = Held::new(lease.clone(), now());
    let extended = client.extend(&held).await.unwrap();
    assert_eq!(extended.lease.fencing_token, lease.fencing_token);
    lock_with_waiters(&client, "x", 0).await;
    assert!(client.release(&held).await.unwrap());
    client.must_acquire("x", "b", SHORT, NO_WAIT).await;
}
