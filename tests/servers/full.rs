//! Servers that run out of memory or disk space.

use std::process::Stdio;
use std::time::Duration;

use harness::lock_client::{reason, request};
use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{Data, RedisServer, Reply};
use harness::waiting::seen;
use majorityd::proto::v1;
use majorityd::proto::v1::set_request::Content;
use serde_json::Value;
use tonic::Status;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::keys::{Client as Keys, client as keys_of};

const CALL: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(300);
const NO_WAIT: Duration = Duration::ZERO;
const MAX: u64 = 8 << 20;
const VALUE_BYTES: usize = 64 << 10;

fn ok(server: &RedisServer, words: &[&str]) {
    assert_eq!(server.command(words), Reply::Status("OK".into()), "{words:?}");
}

pub fn used(server: &RedisServer) -> u64 {
    let Reply::Bytes(info) = server.command(&["INFO", "memory"]) else { panic!("INFO") };
    let info = String::from_utf8(info).unwrap();
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")).expect("is always reported");
    used.trim().parse().unwrap()
}

async fn set(keys: &Keys, key: &str) -> Result<(), Status> {
    let content = Some(Content::Value(vec![b'x'; VALUE_BYTES].into()));
    let message = v1::SetRequest { key: key.into(), content, ..v1::SetRequest::default() };
    keys.clone().set(request(message, CALL)).await.map(drop)
}

/// Sets keys until a write fails for lack of memory. Returns the number of keys.
async fn fill(keys: &Keys) -> usize {
    for number in 0.. {
        match set(keys, &format!("key/{number}")).await {
            Ok(()) => {}
            Err(status) => {
                assert_eq!(reason(&status).as_deref(), Some("OUT_OF_MEMORY"), "{status:?}");
                return number;
            }
        }
    }
    unreachable!("memory ends");
}

/// Number of log lines with these words, except at level `debug`, where every call is logged.
fn logged(daemon: &DaemonProcess, words: &str) -> usize {
    let is_told = |line: &&str| line.contains(words) && !line.contains(r#""level":"DEBUG""#);
    daemon.log().lines().filter(is_told).count()
}

/// `majorityd status --json`, and its exit code.
fn status(daemon: &DaemonProcess) -> (i32, Value) {
    let mut command = majorityd();
    command.args(["status", "--json", "--endpoint", &daemon.url()]).stderr(Stdio::null());
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["status"].clone(),
    )
}

#[tokio::test]
async fn full_servers_permit_removals() {
    let max = MAX.to_string();
    let mut servers: Vec<_> = (0..3).map(|_| RedisServer::start_with(&["--maxmemory", &max])).collect();
    let daemon = DaemonProcess::serving(&servers).await;
    let locks = daemon.client().await;
    let keys = keys_of(&daemon).await;
    let held = locks.must_acquire("held", "a", LONG, NO_WAIT).await;
    let count = fill(&keys).await;
    assert!(count > 50, "{count}");

    // Otherwise the servers have room again when they shrink the buffers of their connections.
    let lower = (MAX - MAX / 8).to_string();
    servers.iter().for_each(|server| ok(server, &["CONFIG", "SET", "maxmemory", &lower]));

    // Refused calls use no memory, and are not logged one by one.
    for number in 0..200 {
        // The reserve has 179 locks.
        match locks.acquire(&format!("new/{number}"), "a", LONG, NO_WAIT).await {
            Ok(_) => assert!(number < 199, "the reserve has no end"),
            Err(refused) => {
                assert!(
                    number > 170 && reason(&refused).as_deref() == Some("OUT_OF_MEMORY"),
                    "{number}: {refused:?}"
                );
            }
        }
        set(&keys, &format!("new/{number}")).await.unwrap_err();
    }
    for server in &servers {
        assert!(used(server) < MAX + MAX / 8, "{} of {MAX}", used(server));
    }
    let reported = logged(&daemon, "out of memory");
    assert!((4..=8).contains(&reported), "unexpected number of log lines: {reported}");
    let (code, shown) = status(&daemon);
    assert_eq!((code, &shown["serves"]), (4, &Value::Bool(false)), "{shown}");
    assert!(shown["summary"].as_str().unwrap().starts_with("OUT OF MEMORY"), "{shown}");
    assert!(!daemon.all_is_well(), "`majorityd check` must report the problem, too");

    // A server that restarts gets all data again, although it is full then.
    locks.extend(&held).await.unwrap();
    servers[2].restart(Data::Kept);
    seen("all nodes count", || async {
        let (_, shown) = status(&daemon);
        let nodes = shown["nodes"].as_array().unwrap().clone();
        nodes
            .iter()
            .all(|node| node["counts"] == true && node["member"] == "MEMBER_STATE_MEMBER")
            .then_some(())
    })
    .await;

    assert!(locks.release(&held).await.unwrap());
    for number in 0..count / 2 {
        let message = v1::DeleteRequest { key: format!("key/{number}"), ..v1::DeleteRequest::default() };
        keys.clone().delete(request(message, CALL)).await.unwrap();
    }
    seen("memory for a new key", || async { set(&keys, "after").await.ok() }).await;
    locks.must_acquire("after", "a", LONG, NO_WAIT).await;
}

#[tokio::test]
async fn gate_waits_until_a_server_that_was_full_has_all_keys() {
    let servers: Vec<_> = (0..3).map(|_| RedisServer::start_with(&[])).collect();
    let daemon = DaemonProcess::serving(&servers).await;
    let keys = keys_of(&daemon).await;
    ok(&servers[0], &["CONFIG", "SET", "maxmemory", "1"]);
    seen("a full node", || async { (status(&daemon).0 == 3).then_some(()) }).await;
    for number in 0..50 {
        set(&keys, &format!("key/{number}")).await.unwrap();
    }
    let stored = || match servers[0].command(&["EVAL", "return #redis.call('KEYS', '*key/*')", "0"]) {
        Reply::Integer(count) => count,
        other => panic!("{other:?}"),
    };
    assert!(stored() < 50);
    ok(&servers[0], &["CONFIG", "SET", "maxmemory", "0"]);
    assert_eq!(crate::bootstrap::ask(&daemon, &["status", "--wait", "10m"]).0, Some(0));
    assert_eq!(stored(), 50);
}

#[tokio::test]
async fn servers_that_cannot_save_do_not_vote() {
    let servers: Vec<_> =
        (0..3).map(|_| RedisServer::start_with(&["--enable-protected-configs", "yes"])).collect();
    let daemon = DaemonProcess::serving(&servers).await;
    let locks = daemon.client().await;
    let held = locks.must_acquire("held", "a", LONG, NO_WAIT).await;

    let gone = tempfile::tempdir().unwrap();
    for server in &servers[..2] {
        ok(server, &["CONFIG", "SET", "dir", &gone.path().to_string_lossy()]);
        ok(server, &["CONFIG", "SET", "save", "3600 1"]);
    }
    std::fs::remove_dir_all(gone.path()).unwrap();
    servers[..2].iter().for_each(|server| drop(server.command(&["BGSAVE"])));
    daemon.until_health(ServingStatus::NotServing).await;
    let reported = locks.must_lack_quorum("new", "a").await;
    assert!(reported.contains("1 of 3 nodes") && reported.contains("MISCONF"), "{reported}");
    let (code, shown) = status(&daemon);
    assert_eq!((code, &shown["counting"]), (4, &1.into()), "{shown}");
    assert!(!daemon.all_is_well(), "`majorityd check` must report the problem, too");
    locks.get("held").await.unwrap();
    let reported = logged(&daemon, "MISCONF");
    assert!((2..=4).contains(&reported), "unexpected number of log lines: {reported}");

    let dir = tempfile::tempdir().unwrap();
    for server in &servers[..2] {
        ok(server, &["CONFIG", "SET", "dir", &dir.path().to_string_lossy()]);
        server.command(&["BGSAVE"]);
    }
    daemon.until_health(ServingStatus::Serving).await;
    assert!(locks.release(&held).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_server_is_put_out_before_garbage_fills_the_others() {
    let mut servers = harness::redis_server::servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let mut keys = keys_of(&daemon).await;
    servers[2].kill();
    let item = |number: u32| v1::SetRequest {
        key: number.to_string(),
        content: Some(Content::Text("x".into())),
        ..v1::SetRequest::default()
    };
    // Not by TTLs: on a busy machine sweeps time out, and their keys are due again only after 15 s or more.
    for first in (0..800).step_by(20) {
        let message = v1::BatchSetRequest { items: (first..first + 20).map(item).collect() };
        keys.batch_set(request(message, CALL)).await.unwrap();
        let delete = |number: u32| {
            let mut keys = keys.clone();
            let message = v1::DeleteRequest { key: number.to_string(), ..Default::default() };
            async move { keys.delete(request(message, CALL)).await.unwrap() }
        };
        futures::future::join_all((first..first + 20).map(delete)).await;
    }
    // Less than twice the garbage is free.
    ok(&servers[0], &["CONFIG", "SET", "maxmemory", &(used(&servers[0]) + (512 << 10)).to_string()]);
    daemon.until_logged(&["while garbage fills the others"]).await;
    let has_no_keys = || servers[0].command(&["ZCARD", "{majorityd}:i:k"]) == Reply::Integer(0);
    seen("no records", || async { has_no_keys().then_some(()) }).await;
}
