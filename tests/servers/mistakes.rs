//! Mistakes of operators on real servers: wrong addresses, copies, reboots and snapshots.

use std::path::Path;

use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{Data, RedisServer, Reply, addresses, servers};
use harness::waiting::seen;
use tonic_health::pb::health_check_response::ServingStatus;

const PLAIN: (&str, &str) = ("cluster.bootstrap", "false");

/// Runs a command with a daemon's endpoint and settings. Returns its exit code and all that it printed.
fn ask(daemon: &DaemonProcess, words: &str) -> (i32, String) {
    let mut command = majorityd();
    command
        .env("MAJORITYD_ENDPOINT", daemon.url())
        .env("MAJORITYD_CONFIG", daemon.dir().join("majorityd.toml"));
    let output = command.args(words.split(' ')).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

fn must(daemon: &DaemonProcess, words: &str) -> String {
    let (code, printed) = ask(daemon, words);
    assert_eq!(code, 0, "majorityd {words}: {printed}");
    printed
}

/// Waits until a command exits with this code and prints this text.
async fn until(daemon: &DaemonProcess, words: &str, code: i32, text: &str) {
    let what = format!("`majorityd {words}` to exit with {code} and print {text:?}");
    seen(&what, || async {
        Some(ask(daemon, words)).filter(|found| found.0 == code && found.1.contains(text))
    })
    .await;
}

async fn daemon_on(servers: &[&RedisServer]) -> DaemonProcess {
    DaemonProcess::start(&servers.iter().map(|server| server.address()).collect::<Vec<_>>(), &[PLAIN]).await
}

/// A server that has the data of another one, as if it had loaded its file.
fn copy_of(server: &RedisServer) -> RedisServer {
    let copy = RedisServer::start();
    server.dump().iter().for_each(|(key, value)| copy.put(key, value));
    copy
}

#[tokio::test]
async fn two_new_addresses_need_an_adoption() {
    let (mut old, new) = (servers(3), servers(2));
    let mut first = DaemonProcess::serving(&old).await;
    must(&first, "kv set invoice 1");
    let second = daemon_on(&[&old[0], &new[0], &new[1]]).await;
    until(&second, "status", 4, "other daemons are using").await;
    until(&second, "cluster adopt", 1, "daemons are using").await;

    first.kill();
    until(&second, "status", 4, "run majorityd cluster adopt").await;
    until(&second, "check", 2, "run majorityd cluster adopt").await;
    until(&second, "cluster adopt", 1, "has a quorum of other servers").await;

    old[1..].iter_mut().for_each(RedisServer::kill);
    assert!(must(&second, "cluster adopt --check").contains("Nothing was changed"));
    assert!(must(&second, "cluster adopt").contains("writes may be lost"));
    until(&second, "kv get invoice", 0, "1").await;
}

#[tokio::test]
async fn server_in_the_place_of_a_member_is_refused_until_that_stops() {
    let (mut old, new) = (servers(3), RedisServer::start());
    let first = DaemonProcess::serving(&old).await;
    must(&first, "status --wait 1m");
    let second = daemon_on(&[&old[0], &old[1], &new]).await;
    until(&second, "status", 3, &format!("another server as this node, at 127.0.0.1:{}", old[2].port()))
        .await;
    let spare = RedisServer::start();
    until(&second, &format!("cluster add {}", spare.address()), 1, "has never seen it there").await;
    assert!(!must(&first, "status").contains("memory_lost"), "a healthy member was pushed out");
    old[2].kill();
    must(&second, "status --wait 1m");
}

#[tokio::test]
async fn server_that_joins_again_and_again_is_degraded() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    for joins in 1..=5 {
        servers[2].flushall();
        daemon.until_logged_times(joins, &["has joined"]).await;
    }
    until(&daemon, "status", 3, "DEGRADED: node 2 joins again and again").await;
}

#[tokio::test]
async fn copy_that_has_run_is_refused_by_the_original() {
    let ours = servers(3);
    let original = DaemonProcess::serving(&ours).await;
    must(&original, "kv set whose original");
    let copies: Vec<_> = ours.iter().map(copy_of).collect();
    let trial = daemon_on(&copies.iter().collect::<Vec<_>>()).await;
    until(&trial, "kv set whose copy", 0, "").await;
    let mixed = daemon_on(&[&ours[0], &ours[1], &copies[2]]).await;
    until(&mixed, "status", 3, "a copy of this cluster").await;
    until(&mixed, "check", 1, "a copy of this cluster").await;
    assert_eq!(must(&mixed, "kv get whose").trim(), "original");
    assert_eq!(must(&trial, "kv get whose").trim(), "copy");
}

#[tokio::test]
async fn copy_of_a_resized_cluster_serves_only_after_its_adoption() {
    let ours = servers(4);
    let original = DaemonProcess::serving(&ours[..3]).await;
    must(&original, &format!("cluster replace {} {}", ours[2].address(), ours[3].address()));
    must(&original, "kv set customer real");
    let copies = [0, 1, 3].map(|index| copy_of(&ours[index]));
    let trial = daemon_on(&copies.each_ref()).await;
    until(&trial, "status", 4, "run majorityd cluster adopt").await;
    until(&trial, "check", 2, "run majorityd cluster adopt").await;
    assert_eq!(ask(&trial, "kv del customer").0, 69);
    let adopted: serde_json::Value = serde_json::from_str(&must(&trial, "cluster adopt -o json")).unwrap();
    assert_eq!((&adopted["adopted"], &adopted["nodes"][2]["index"]), (&true.into(), &2.into()), "{adopted}");
    until(&trial, "kv get customer", 0, "real").await;
    must(&trial, "kv del customer");
    assert_eq!(must(&original, "kv get customer").trim(), "real");
}

async fn daemon_in(folder: &Path, servers: &[RedisServer]) -> DaemonProcess {
    DaemonProcess::start_under(&addresses(servers), &[PLAIN], &[("STATE_DIRECTORY", folder.as_os_str())])
        .await
}

#[tokio::test]
async fn rebooted_daemon_founds_no_second_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let mut old = servers(1);
    let new = RedisServer::start();
    let mut daemon = daemon_in(folder.path(), &old).await;
    must(&daemon, "cluster bootstrap");
    let printed = must(&daemon, &format!("cluster replace {} {}", old[0].address(), new.address()));
    assert!(printed.contains("update the settings of daemon") && printed.contains("have left"), "{printed}");
    let noted = || std::fs::read_to_string(folder.path().join("e2e.json")).unwrap_or_default();
    seen("the new server in the note", || async { noted().contains(&new.port().to_string()).then_some(()) })
        .await;
    daemon.kill();
    old[0].restart(Data::Wiped);

    let daemon = daemon_in(folder.path(), &old).await;
    until(&daemon, "status", 4, &format!("127.0.0.1:{}", new.port())).await;
    until(&daemon, "cluster bootstrap", 1, "CLUSTER_NOT_NEW").await;
    drop(new);
    must(&daemon, "cluster bootstrap");
    must(&daemon, "lock report -- true");
}

#[tokio::test]
async fn manual_founding_waits_for_the_command() {
    let servers = servers(3);
    let daemon = DaemonProcess::start(&addresses(&servers), &[PLAIN, ("cluster.founding", "manual")]).await;
    until(&daemon, "status", 4, "run majorityd cluster bootstrap").await;
    until(&daemon, "kv set a 1", 69, "run majorityd cluster bootstrap").await;
    assert_eq!(must(&daemon, "cluster bootstrap"), "The cluster grants locks now.\n");
    must(&daemon, "lock report -- true");
}

/// `DEBUG RELOAD` brings older data back under the same run id, as a snapshot of the machine does.
#[tokio::test]
async fn server_that_went_back_joins_again() {
    let mut servers: Vec<_> =
        (0..3).map(|_| RedisServer::start_with(&["--enable-debug-command", "local"])).collect();
    let daemon = DaemonProcess::serving(&servers).await;
    must(&daemon, "kv set balance old");
    servers.iter().for_each(|server| drop(server.command(&["SAVE"])));
    (0..5).for_each(|_| drop(must(&daemon, "kv set balance new")));
    for (joins, server) in (1..).zip(&servers[..2]) {
        assert_eq!(server.command(&["DEBUG", "RELOAD", "NOSAVE"]), Reply::Status("OK".into()));
        daemon.until_logged_times(joins, &["has joined"]).await;
    }
    daemon.until_logged(&["restored from a snapshot"]).await;
    must(&daemon, "status --wait 1m");
    servers[2].kill();
    daemon.until_health(ServingStatus::Serving).await;
    until(&daemon, "kv get balance", 0, "new").await;
}
