//! Nodes that crash, freeze and lose data.

use std::time::Duration;

use harness::embedded::set_daemon_timeout;
use harness::lock_client::reason;
use harness::process::{DaemonProcess, until_health};
use harness::redis_server::{Data, Reply, addresses, servers};
use tonic::{Code, Request};
use tonic_health::pb::health_check_response::ServingStatus;

use majorityd::proto::v1;

const NO_WAIT: Duration = Duration::ZERO;
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(60);
const WAIT: Duration = Duration::from_secs(30);

/// Mechanisms: q of N nodes are enough, so a frozen node delays nothing; a call without a reply
/// times out and its connection is replaced; the next round that finds an old record on a node
/// updates it.
#[tokio::test]
async fn five_nodes_serve_with_one_dead_and_one_frozen() {
    let mut servers = servers(5);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let stranger = other.client().await;
    let before = client.must_acquire("before", "a", LONG, NO_WAIT).await;

    servers[0].kill();
    servers[1].freeze();
    // One lock that the frozen node still has as held, and one that it never heard of.
    assert!(client.release(&before).await.unwrap());
    let during = client.must_acquire("during", "a", LONG, NO_WAIT).await;
    for _ in 0..5 {
        client.extend(&during).await.unwrap();
    }
    for round in 0..5 {
        let held = client.must_acquire("again", "a", LONG, NO_WAIT).await;
        stranger.must_be_held("again").await;
        assert!(client.release(&held).await.unwrap(), "round {round}");
    }

    servers[1].thaw();
    // From now on the quorum needs the node that was frozen.
    servers[2].freeze();
    let free = stranger.must_acquire("before", "b", LONG, WAIT).await;
    assert!(free.lease.fencing_token > before.lease.fencing_token);
    let contention = stranger.must_be_held("during").await;
    assert_eq!(contention.holder.unwrap().fencing_token, during.lease.fencing_token);
    client.extend(&during).await.unwrap();
    assert!(client.release(&during).await.unwrap());
    let next = stranger.must_acquire("during", "b", LONG, NO_WAIT).await;
    assert!(next.lease.fencing_token > during.lease.fencing_token);
}

/// Mechanisms: no answer without q nodes; a timeout before the caller's deadline; and if only
/// prepares were sent, nothing is held afterwards.
#[tokio::test]
async fn calls_without_quorum_fail_in_time_without_effect() {
    let mut servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let mut health = daemon.watch_health().await;
    until_health(&mut health, ServingStatus::Serving).await;
    let held = client.must_acquire("held", "a", LONG, NO_WAIT).await;

    servers[0].kill();
    servers[1].freeze();
    client.must_lack_quorum("fresh", "a").await;
    until_health(&mut health, ServingStatus::NotServing).await;
    // A deadline shorter than the daemon's timeout.
    for name in ["fresh", "held", "third"] {
        let message = v1::AcquireRequest {
            name: name.into(),
            ttl: Some(prost_types::Duration { seconds: 2, nanos: 0 }),
            ..v1::AcquireRequest::default()
        };
        let mut call = Request::new(message);
        set_daemon_timeout(&mut call, Duration::from_secs(1));
        let status = client.inner.clone().acquire(call).await.unwrap_err();
        assert_eq!(reason(&status).as_deref(), Some("NO_QUORUM"), "{status:?}");
        assert_eq!(status.code(), Code::Unavailable);
    }
    for status in [client.extend(&held).await.unwrap_err(), client.get("held").await.unwrap_err()] {
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(reason(&status).is_some(), "{status:?}");
    }

    servers[1].thaw();
    until_health(&mut health, ServingStatus::Serving).await;
    // NO_QUORUM says that nothing happened.
    let fresh = client.must_acquire("fresh", "b", LONG, NO_WAIT).await;
    client.must_be_held("fresh").await;
    let third = client.must_acquire("third", "b", LONG, NO_WAIT).await;
    client.must_be_held("held").await;
    client.extend(&held).await.unwrap();
    for held in [fresh, third, held] {
        assert!(client.release(&held).await.unwrap());
    }
}

/// The same. If an accept was under way when its node froze, the outcome is unknown until the
/// possible lease has expired, but not longer.
#[tokio::test]
async fn frozen_nodes_block_a_lock_at_most_for_a_ttl() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    // The next acquire has a warm promise, so its accept is sent at once.
    let first = client.must_acquire("warm", "a", LONG, NO_WAIT).await;
    assert!(client.release(&first).await.unwrap());
    servers[0].freeze();
    servers[1].freeze();
    let status = client.acquire("warm", "a", SHORT, NO_WAIT).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    let found = reason(&status).unwrap();
    assert!(found == "OUTCOME_UNKNOWN" || found == "NO_QUORUM", "{status:?}");
    daemon.until_health(ServingStatus::NotServing).await;
    servers[0].thaw();
    servers[1].thaw();
    daemon.until_health(ServingStatus::Serving).await;
    let next = client.must_acquire("warm", "b", LONG, WAIT).await;
    assert!(next.lease.fencing_token > first.lease.fencing_token);
}

/// Mechanism: a node that lost its data does not vote, so two empty nodes of three can't grant
/// anything. `healing.rs` tests the recovery.
#[tokio::test]
async fn two_of_three_empty_nodes_grant_nothing() {
    let mut servers = servers(3);
    let mut daemon = DaemonProcess::serving(&servers).await;
    let held = daemon.client().await.must_acquire("x", "a", LONG, NO_WAIT).await;
    daemon.kill();
    servers[0].restart(Data::Wiped);
    servers[1].restart(Data::Wiped);
    // All three nodes answer a new daemon, two of them without data.
    let settings = [("healing.recovery", "manual")];
    let fresh = DaemonProcess::start(&addresses(&servers), &settings).await;
    fresh.until_logged(&["Too many nodes have restarted or lost data", "majorityd cluster recover"]).await;
    let client = fresh.client().await;
    client.must_lack_quorum("x", "b").await;
    client.must_lack_quorum("y", "b").await;
    assert_eq!(client.extend(&held).await.unwrap_err().code(), Code::Unavailable);
}

/// How the node comes back that both quorums share.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Returns {
    Empty,
    WithOldSnapshot,
    WithAllData,
}

/// Waits until the daemon has closed its connection to a frozen node.
async fn without_connection(daemon: &DaemonProcess, node: usize) {
    daemon.until_logged(&[&format!("\"node\":{node},"), "node does not answer in time"]).await;
}

/// The lease of A is on nodes `0..q`. The last of them restarts. Then only this node and those
/// without the lease can be reached.
async fn the_classic(count: usize, returns: Returns) {
    let mut servers = servers(count);
    let quorum = count / 2 + 1;
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let (a, b) = (daemon.client().await, other.client().await);
    let witness = quorum - 1;
    if returns == Returns::WithOldSnapshot {
        assert_eq!(servers[witness].command(&["SAVE"]), Reply::Status("OK".into()));
    }
    for (node, server) in servers.iter().enumerate().skip(quorum) {
        server.freeze();
        // Requests to a frozen server wait in its socket and run when it continues. So none may be
        // sent.
        without_connection(&daemon, node).await;
    }
    let held = a.must_acquire("x", "a", LONG, NO_WAIT).await;
    if returns == Returns::WithAllData {
        assert_eq!(servers[witness].command(&["SAVE"]), Reply::Status("OK".into()));
    }
    servers[witness].kill();
    servers[witness].revive();
    for server in &servers[..witness] {
        server.freeze();
    }
    for server in &servers[quorum..] {
        server.thaw();
    }
    // Also by a daemon that has never seen the others.
    let late = DaemonProcess::start(&addresses(&servers), &[]).await;
    let c = late.client().await;
    b.must_lack_quorum("x", "b").await;
    c.must_lack_quorum("x", "c").await;
    c.must_lack_quorum("another", "c").await;

    for server in &servers[..witness] {
        server.thaw();
    }
    for daemon in [&daemon, &other, &late] {
        daemon.until_health(ServingStatus::Serving).await;
    }
    for client in [&b, &c] {
        let contention = client.must_be_held("x").await;
        assert_eq!(contention.holder.unwrap().fencing_token, held.lease.fencing_token, "{returns:?}");
    }
    a.extend(&held).await.unwrap();
    assert!(a.release(&held).await.unwrap());
    let next = b.must_acquire("x", "b", LONG, WAIT).await;
    assert!(next.lease.fencing_token > held.lease.fencing_token);
}

/// Mechanisms: a restart ends a node's incarnation id, and only nodes with the listed incarnation id vote.
#[tokio::test]
async fn five_nodes_with_one_emptied_make_no_second_quorum() {
    the_classic(5, Returns::Empty).await;
}

/// The same. The snapshot contains the incarnation id, but the run id stored with it is that of an
/// earlier run.
#[tokio::test]
async fn five_nodes_with_an_old_snapshot_make_no_second_quorum() {
    the_classic(5, Returns::WithOldSnapshot).await;
}

/// The same. Whether the data is complete can't be seen from outside.
#[tokio::test]
async fn five_nodes_with_one_restarted_make_no_second_quorum() {
    the_classic(5, Returns::WithAllData).await;
}

/// The same.
#[tokio::test]
async fn three_nodes_with_one_emptied_make_no_second_quorum() {
    the_classic(3, Returns::Empty).await;
}

/// The same.
#[tokio::test]
async fn three_nodes_with_old_snapshot_make_no_second_quorum() {
    the_classic(3, Returns::WithOldSnapshot).await;
}
