//! With default settings, no write is lost and no loss is hidden unless an operator agrees.

use harness::process::DaemonProcess;
use harness::redis_server::{Data, RedisServer, addresses, servers};
use harness::waiting::seen;

use crate::bootstrap::ask;

/// Undoes the settings that other tests have for servers without disks.
const DEFAULTS: &[(&str, &str)] =
    &[("cluster.bootstrap", "false"), ("cluster.founding", "manual"), ("nodes.allow_data_loss", "false")];

fn syncing_servers() -> [RedisServer; 3] {
    [(); 3].map(|()| RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "always"]))
}

async fn founded(servers: &[RedisServer]) -> DaemonProcess {
    let daemon = DaemonProcess::start(&addresses(servers), DEFAULTS).await;
    daemon.until_logged(&["majorityd cluster bootstrap", "cluster.founding"]).await;
    assert_eq!(ask(&daemon, &["cluster", "bootstrap"]).0, Some(0));
    daemon
}

async fn until_printed(daemon: &DaemonProcess, words: &[&str], part: &str) {
    seen(part, || async { ask(daemon, words).1.contains(part).then_some(()) }).await;
}

#[tokio::test]
async fn servers_take_data_once_they_sync() {
    let servers = servers(3);
    let daemon = founded(&servers).await;
    for words in [
        &["queue", "put", "orders", "1"][..],
        &["kv", "incr", "a"],
        &["once", "a", "--every=1h", "--", "echo", "has run"],
    ] {
        let (code, printed) = ask(&daemon, words);
        let parts = ["NOT_DURABLE", &servers[2].address(), "appendfsync always", "nodes.allow_data_loss"];
        assert!(
            code == Some(1) && parts.iter().all(|part| printed.contains(part)),
            "{words:?}: {code:?} {printed}"
        );
        assert!(!printed.contains("has run"), "{printed}");
    }
    assert_eq!(ask(&daemon, &["lock", "a", "--", "true"]), (Some(0), String::new()));
    let (code, printed) = ask(&daemon, &["status"]);
    assert!(code == Some(4) && printed.contains("NOT DURABLE"), "{printed}");
    daemon.until_logged(&["ERROR", "nodes.allow_data_loss"]).await;
    let nodes = format!("nodes.addresses={}", addresses(&servers).join(","));
    let check = ["check", "--accept", "persistence", "--set", "cluster.name=e2e", "--set", &nodes];
    let (code, printed) = ask(&daemon, &check);
    assert!(code != Some(0) && printed.contains("nodes.allow_data_loss"), "{printed}");
    // These hide CONFIG, so they never count.
    if RedisServer::are_managed() {
        return;
    }
    for server in &servers[..2] {
        server.command(&["CONFIG", "SET", "appendonly", "yes", "appendfsync", "always"]);
    }
    until_printed(&daemon, &["status"], "HEALTHY").await;
    assert_eq!(ask(&daemon, &["kv", "incr", "a"]), (Some(0), "1\n".to_owned()));

    let (code, printed) = ask(&daemon, &["schedule", "put", "tick", "1", "--queue=orders", "--every=1h"]);
    assert!(code == Some(0) && !printed.contains("warning"), "{printed}");
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.jsonl").display().to_string();
    assert_eq!(ask(&daemon, &["export", &backup]).0, Some(0));
    servers[0].command(&["CONFIG", "SET", "appendfsync", "everysec"]);
    until_printed(&daemon, &["schedule", "get", "tick"], "it puts no items while").await;

    // No line is to blame.
    assert_eq!(ask(&daemon, &["kv", "rm", "a"]).0, Some(0));
    let (code, printed) = ask(&daemon, &["import", &backup]);
    assert!(code == Some(1) && printed.contains("NOT_DURABLE") && !printed.contains("Left out"), "{printed}");
}

/// As with `user default off`, but the test can still ask the servers.
#[tokio::test]
async fn server_that_would_skip_its_file_takes_no_data() {
    let options = "--appendonly yes --appendfsync always --user default on nopass ~* &* +@all -@write \
                   --user app on >secret ~* &* +@all";
    let mut servers = [RedisServer::start_with(&Vec::from_iter(options.split(' ')))];
    let settings = [DEFAULTS, &[("nodes.username", "app"), ("nodes.password", "secret")]].concat();
    let daemon = DaemonProcess::start(&addresses(&servers), &settings).await;
    daemon.until_logged(&["majorityd cluster bootstrap"]).await;
    assert_eq!(ask(&daemon, &["cluster", "bootstrap"]).0, Some(0));
    let (code, printed) = ask(&daemon, &["kv", "set", "invoice", "4711"]);
    assert!(code == Some(0) || printed.contains("NOT_DURABLE"), "{printed}");
    servers[0].kill();
    servers[0].revive();
    // Redis 8.8 loads everything.
    let has_skipped = servers[0].info_field("unexpected_error_replies") != "0";
    assert!(!has_skipped || code != Some(0), "the server has skipped an acknowledged write");
}

#[tokio::test]
async fn recovery_waits_for_the_files_or_an_operator() {
    if RedisServer::are_managed() {
        return;
    }
    let mut servers = syncing_servers();
    let daemon = founded(&servers).await;
    assert_eq!(ask(&daemon, &["kv", "set", "invoice", "4711"]).0, Some(0));
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::revive);
    daemon.until_logged(&["nothing was lost"]).await;

    servers.iter_mut().for_each(RedisServer::kill);
    servers[0].revive();
    servers[1..].iter_mut().for_each(|server| server.restart(Data::Wiped));
    until_printed(&daemon, &["status"], "may lose acknowledged writes").await;
    assert_eq!(ask(&daemon, &["cluster", "recover", "--yes"]).0, Some(0));
    until_printed(&daemon, &["kv", "get", "invoice"], "4711").await;

    // A daemon in a container has no note.
    drop(daemon);
    servers.iter_mut().for_each(|server| server.restart(Data::Wiped));
    let daemon = DaemonProcess::start(&addresses(&servers), DEFAULTS).await;
    until_printed(&daemon, &["status"], "all servers are empty").await;
}

#[tokio::test]
async fn daemon_with_its_own_note_bootstraps_only_once() {
    let mut servers = servers(1);
    let folder = tempfile::tempdir().unwrap();
    let addresses = addresses(&servers);
    let environment = [("STATE_DIRECTORY", folder.path().as_os_str())];
    let daemon = DaemonProcess::start_under(&addresses, &[], &environment).await;
    daemon.until_logged(&["noted this daemon's cluster"]).await;
    drop(daemon);
    servers[0].restart(Data::Wiped);
    let daemon = DaemonProcess::start_under(&addresses, &[], &environment).await;
    until_printed(&daemon, &["status"], "they have had a cluster").await;
}

#[tokio::test]
async fn data_does_not_move_to_servers_that_do_not_sync() {
    if RedisServer::are_managed() {
        return;
    }
    let old = syncing_servers();
    let new = servers(2);
    let daemon = founded(&old).await;
    let replace =
        |node: usize| ask(&daemon, &["cluster", "replace", &old[node].address(), &new[node].address()]);
    let (code, printed) = replace(0);
    assert_eq!(code, Some(0), "{printed}");
    let (code, printed) = replace(1);
    let [first, second] = [0, 1].map(|node| new[node].address().replace("redis://", ""));
    let parts = ["RESIZE_REFUSED", "allow_data_loss", &first, &second];
    assert!(code == Some(1) && parts.iter().all(|part| printed.contains(part)), "{printed}");
    assert_eq!(ask(&daemon, &["kv", "incr", "a"]).0, Some(0));
}
