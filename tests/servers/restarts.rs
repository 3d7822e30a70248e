//! Rolling restarts of the servers, and what operators wait for between them.

use std::process::Output;
use std::time::Duration;

use harness::lock_client::length;
use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{Data, RedisServer, Reply, addresses};
use harness::waiting::{now, pause, seen};
use majorityd::proto::v1;

use crate::bootstrap::ask;
use crate::keys;

/// The health check for servers in `docker-compose.yml` and `deploy/kubernetes`.
const IS_MEMBER: &str = include_str!("../../deploy/kubernetes/is-member.lua");

fn durable_servers() -> Vec<RedisServer> {
    (0..3).map(|_| RedisServer::start_with(&["--appendonly", "yes"])).collect()
}

/// Result of the health check. `Err` contains the reason.
fn is_member(server: &RedisServer) -> Result<(), String> {
    match server.command(&["EVAL", IS_MEMBER, "0"]) {
        Reply::Status(text) if text == "MEMBER" => Ok(()),
        Reply::Error(text) => Err(text),
        other => panic!("{other:?}"),
    }
}

/// Runs the command that operators use to wait.
fn wait_for_members(daemon: &DaemonProcess) {
    let output = majorityd().args(["status", "--wait", "1m", "--endpoint", &daemon.url()]).output();
    let Output { status, stdout, stderr } = output.expect("the binary was built");
    let text = String::from_utf8_lossy(&stdout) + String::from_utf8_lossy(&stderr);
    assert!(status.success(), "not every server is a member again: {status}\n{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_server_is_unhealthy_until_it_is_a_member() {
    let mut servers = durable_servers();
    assert!(is_member(&servers[0]).unwrap_err().contains("no daemon"));
    let mut daemon = DaemonProcess::serving(&servers).await;
    wait_for_members(&daemon);
    assert_eq!(servers.iter().map(is_member).collect::<Vec<_>>(), [Ok(()), Ok(()), Ok(())]);

    // With all its data, but without a daemon that could let it join.
    daemon.kill();
    servers[0].restart(Data::Kept);
    assert!(is_member(&servers[0]).unwrap_err().contains("since its last start"));
    assert_eq!(is_member(&servers[1]), Ok(()));

    let daemon = DaemonProcess::serving(&servers).await;
    wait_for_members(&daemon);
    assert_eq!(is_member(&servers[0]), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_needs_no_recovery() {
    let mut servers = durable_servers();
    let daemon = DaemonProcess::serving(&servers).await;
    wait_for_members(&daemon);
    for index in [0, 1, 2, 0] {
        servers[index].restart(Data::Kept);
        wait_for_members(&daemon);
    }
    let log = daemon.log();
    assert!(!log.contains("the cluster was recovered"), "{log}");
}

#[tokio::test]
async fn timers_outlast_restarts_in_turn() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let mut servers = durable_servers();
    let daemon = DaemonProcess::serving(&servers).await;
    let mut client = keys::client(&daemon).await;
    for (key, ttl) in [("short", Duration::from_secs(3)), ("long", HOUR)] {
        client
            .set(v1::SetRequest { ttl: Some(ttl.try_into().unwrap()), ..keys::set(key, "x") })
            .await
            .unwrap();
    }
    let set = now();
    pause(Duration::from_secs(4)).await;
    for server in &mut servers {
        server.restart(Data::Kept);
        seen("the join", || async { is_member(server).ok() }).await;
        wait_for_members(&daemon);
    }
    let due = HOUR - now().duration_since(set);
    assert_eq!(keys::value(&client, "short").await, None, "an expired key is back");
    let remaining = length(keys::value(&client, "long").await.expect("it lasts an hour").remaining);
    assert!(remaining < due + Duration::from_secs(2), "{remaining:?} instead of {due:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_outlast_a_power_cut() {
    let syncing = ["--appendonly", "yes", "--appendfsync", "always"];
    let mut servers: Vec<_> = (0..3).map(|_| RedisServer::start_with(&syncing)).collect();
    // This setting is accepted, and has no effect.
    let daemon = DaemonProcess::start(&addresses(&servers), &[("cluster.fast_creation", "true")]).await;
    wait_for_members(&daemon);
    let client = daemon.client().await;
    let mut held = Vec::new();
    for name in (0..10).map(|number| format!("order/{number}")) {
        held.push(client.must_acquire(&name, "a", Duration::from_secs(120), Duration::ZERO).await);
    }
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::revive);
    daemon.until_logged(&["the cluster was recovered"]).await;
    seen("all nodes count", || async { daemon.all_is_well().then_some(()) }).await;
    servers[2].kill();
    for lock in &held {
        let holders = client.get(&lock.lease.name).await.expect("two nodes answer").holders;
        assert_eq!(holders.first().map(|holder| holder.fencing_token), Some(lock.lease.fencing_token));
    }
}

/// Only the third server has the key intact, so no quorum can repair it.
#[tokio::test]
async fn damage_that_is_not_repaired_stops_a_rolling_restart() {
    const RECORD: &str = "{majorityd}:r:k:balance";
    let servers = durable_servers();
    let daemon = DaemonProcess::serving(&servers).await;
    assert_eq!(ask(&daemon, &["kv", "set", "balance", "one hundred"]).0, Some(0));
    let position = |server: &RedisServer| match server.command(&["GET", RECORD]) {
        Reply::Bytes(record) => record.windows(7).position(|bytes| bytes == b"hundred"),
        _ => None,
    };
    seen("the key on all servers", || async {
        servers.iter().all(|it| position(it).is_some()).then_some(())
    })
    .await;
    for server in &servers[..2] {
        server.command(&["SETRANGE", RECORD, &position(server).unwrap().to_string(), "i"]);
    }
    let is_stopped = || async {
        ask(&daemon, &["kv", "get", "balance"]);
        let is_unready = is_member(&servers[2]).is_err_and(|reason| reason.contains("DAMAGED"));
        (is_unready && ask(&daemon, &["status"]).0 == Some(3)).then_some(())
    };
    seen("a failing probe and a degraded status", is_stopped).await;
    servers.iter().for_each(|server| _ = server.command(&["UNLINK", RECORD]));
    wait_for_members(&daemon);
    seen("a passing probe", || async { is_member(&servers[2]).ok() }).await;
}
