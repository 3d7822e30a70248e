//! Clocks of nodes that are changed while leases run.

use std::time::Duration;

use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, ServerTime};
use harness::waiting::{now, seen};
use majorityd::proto::v1;

use crate::keys;
use crate::status::calls;

const TTL: Duration = Duration::from_secs(2);
const WAIT: Duration = Duration::from_secs(40);
const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Holds a lease while the clocks of some nodes jump. No other client may get the lock
/// while the lease is valid, and another client must get it afterwards.
async fn clocks_jump(count: usize, jumps: &[&[i64]]) {
    let bad = jumps[0].len();
    let servers: Vec<_> = (0..count)
        .map(|n| if n < bad { RedisServer::start_with_clock(&[]) } else { RedisServer::start() })
        .collect();
    let first = DaemonProcess::serving(&servers).await;
    let second = DaemonProcess::serving(&servers).await;
    let (a, b) = (first.client().await, second.client().await);
    let mut token = 0;
    for jump in jumps {
        for server in &servers[..bad] {
            server.set_time(ServerTime::Shifted(0));
        }
        let held = a.must_acquire("x", "a", TTL, WAIT).await;
        assert!(held.lease.fencing_token > token, "{jump:?}");
        for (server, seconds) in servers.iter().zip(*jump) {
            server.set_time(ServerTime::Shifted(*seconds));
        }
        // Neither an acquire without a wait nor a waiter gets the lock.
        b.must_be_held("x").await;
        let held = a.extend(&held).await.unwrap();
        let next = b.must_acquire("x", "b", TTL, WAIT).await;
        assert!(now() >= held.valid_until, "{jump:?}: two holders");
        assert!(next.lease.fencing_token > held.lease.fencing_token, "{jump:?}");
        token = next.lease.fencing_token;
        assert!(b.release(&next).await.unwrap());
        // Normal operations continue with these clocks.
        let again = a.must_acquire("y", "a", TTL, WAIT).await;
        a.extend(&again).await.unwrap();
        b.must_be_held("y").await;
        assert!(a.release(&again).await.unwrap());
    }
}

/// Mechanisms: a lease has expired when q nodes say so, each by its own clock.
#[tokio::test]
async fn one_of_three_clocks_may_jump() {
    clocks_jump(3, &[&[HOUR], &[-HOUR], &[10 * YEAR], &[-2 * YEAR]]).await;
}

/// Mechanisms: daemons measure the age of a lease by their own clocks.
#[tokio::test]
async fn all_clocks_may_jump() {
    clocks_jump(3, &[&[22; 3], &[-HOUR; 3], &[10 * YEAR, HOUR, 5]]).await;
}

/// All but q clocks are wrong.
#[tokio::test]
async fn two_of_five_clocks_may_jump() {
    clocks_jump(5, &[&[HOUR, HOUR], &[-HOUR, -HOUR], &[10 * YEAR, -2 * YEAR]]).await;
}

#[tokio::test]
async fn emptied_server_with_slow_clock_joins_again() {
    let mut servers = [RedisServer::start_with_clock(&[]), RedisServer::start(), RedisServer::start()];
    let daemon = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let held = client.must_acquire("x", "a", WAIT, WAIT).await;
    servers[0].set_time(ServerTime::Shifted(-48 * HOUR));
    servers[0].flushall();
    daemon.until_logged(&["a node has joined and is a member again"]).await;
    // Now the quorum needs this server.
    servers[1].kill();
    client.extend(&held).await.unwrap();
    client.must_acquire("y", "a", TTL, WAIT).await;
}

/// The daemon's own clock is right. Directed tests have the other cases.
#[tokio::test]
async fn calls_and_timers_work_while_all_clocks_are_wrong_and_afterwards() {
    let servers = [(); 3].map(|()| RedisServer::start_with_clock(&[]));
    let set_clocks =
        |seconds| servers.iter().for_each(|server| server.set_time(ServerTime::Shifted(seconds)));
    let daemon = DaemonProcess::serving(&servers).await;
    let mut client = keys::client(&daemon).await;
    for off in [YEAR, -10 * YEAR] {
        set_clocks(off);
        seen("calls under wrong clocks", || async { calls(&daemon).await.ok() }).await;
        let ttl = Some((3 * TTL).try_into().unwrap());
        client.set(v1::SetRequest { ttl, ..keys::set("timer", "x") }).await.unwrap();
        // A node notices a jump by the time of its last report.
        for server in &servers {
            let time = || server.command(&["GET", "{majorityd}:clock"]);
            let before = time();
            seen("a report", || async { (time() != before).then_some(()) }).await;
        }
        set_clocks(0);
        seen("calls after the correction", || async { calls(&daemon).await.ok() }).await;
        seen("the end of the TTL", || async { keys::value(&client, "timer").await.is_none().then_some(()) })
            .await;
    }
}
