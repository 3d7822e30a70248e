//! `majorityd cluster recover`, and the evidence that a recovery gets from real servers.

use harness::process::DaemonProcess;
use harness::redis_server::{Data, RedisServer, Reply, addresses};
use harness::waiting::seen;

use super::bootstrap::ask;

/// After a recovery, this wait outlasts any test.
const LONG_LEASES: [(&str, &str); 2] = [("locks.ttl_default", "30m"), ("locks.ttl_max", "1h")];

fn durable_servers() -> [RedisServer; 3] {
    [(); 3].map(|()| RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "always"]))
}

async fn serving(servers: &[RedisServer], settings: &[(&str, &str)]) -> DaemonProcess {
    let daemon = DaemonProcess::start(&addresses(servers), settings).await;
    until_status(&daemon, "HEALTHY").await;
    daemon
}

async fn until_status(daemon: &DaemonProcess, part: &str) -> String {
    seen(part, || async { Some(ask(daemon, &["status"]).1).filter(|status| status.contains(part)) }).await
}

fn power_cut(servers: &mut [RedisServer]) {
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::revive);
}

#[tokio::test]
async fn operator_recovers_beside_a_server_in_maintenance() {
    let mut servers = durable_servers();
    let daemon = serving(&servers, &LONG_LEASES).await;
    let recover = |flags: &[&str]| ask(&daemon, &[&["cluster", "recover"], flags].concat());
    assert_eq!(recover(&["--yes"]), (Some(0), "The cluster needs no recovery.\n".to_owned()));
    servers[0].kill();
    assert_eq!(ask(&daemon, &["kv", "set", "balance", "7"]).0, Some(0));
    power_cut(&mut servers[1..2]);
    let status = until_status(&daemon, "start node 0").await;
    assert!(status.contains("majorityd cluster recover"), "{status}");

    let (code, plan) =
        seen("a plan", || async { Some(recover(&[])).filter(|(_, plan)| plan.contains("add --yes")) }).await;
    assert!(
        code == Some(1) && plan.contains("does not answer") && plan.contains("What may be lost"),
        "{plan}"
    );
    assert!(ask(&daemon, &["status"]).1.starts_with("DOWN"), "the plan alone has changed something");
    let (code, printed) = recover(&["--yes", "--plan", "0123456789abcdef"]);
    assert!(code == Some(1) && printed.contains("RECOVERY_REFUSED"), "{printed}");
    let (code, printed) = recover(&["--yes", "--plan", ""]);
    assert!(code == Some(64) && printed.contains("plan_id"), "{printed}");
    assert!(recover(&["--end-wait"]).1.contains("Stop all holders"));
    // On a busy machine, a server may miss a round. The command then asks for another run.
    seen("a recovery", || async { (recover(&["--yes"]).0 == Some(0)).then_some(()) }).await;
    until_status(&daemon, "--end-wait").await;
    assert_eq!(ask(&daemon, &["kv", "get", "balance"]).1.trim(), "7");

    let (code, printed) = recover(&["--end-wait", "--yes", "--plan", "0123456789abcdef"]);
    assert!(code == Some(1) && printed.contains("leave out --plan"), "{printed}");
    assert_eq!(recover(&["--end-wait"]).0, Some(1));
    assert_eq!(ask(&daemon, &["lock", "a", "--", "true"]).0, Some(69), "the wait goes on without --yes");
    let (code, printed) = recover(&["--end-wait", "--yes"]);
    assert!(code == Some(0) && printed.contains("grants locks now"), "{printed}");
    servers[0].revive();
    until_status(&daemon, "HEALTHY").await;
    assert_eq!(ask(&daemon, &["lock", "a", "--", "true"]).0, Some(0));
}

#[tokio::test]
async fn settings_that_a_restart_undoes_still_count() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no CONFIG SET");
    }
    let mut servers = durable_servers();
    let daemon = serving(&servers, &[("locks.ttl_max", "1h")]).await;
    for server in &servers {
        server.command(&["CONFIG", "SET", "no-appendfsync-on-rewrite", "yes"]);
    }
    let is_noted = |server: &RedisServer| {
        let list = server.command(&["GET", "{majorityd}:r:m:"]);
        matches!(list, Reply::Bytes(list) if list.windows(5).filter(|it| *it == b"Never").count() == 3)
    };
    seen("a note of the settings", || async { servers.iter().all(is_noted).then_some(()) }).await;
    drop(daemon);
    power_cut(&mut servers);
    expect_long_wait_and_possible_loss(&servers).await;
}

/// Ends the daemon after it has reported the servers. Without that, no recovery would trust their files.
async fn serve_for_a_while(servers: &[RedisServer]) {
    let _daemon = serving(servers, &[("locks.ttl_max", "1h")]).await;
    until_reported(servers).await;
}

async fn until_reported(servers: &[RedisServer]) {
    // The first report may have begun before the founding.
    for server in [servers, servers].into_iter().flatten() {
        let report = || server.command(&["GET", "{majorityd}:seen"]);
        let earlier = report();
        seen("a report", || async { (report() != earlier).then_some(()) }).await;
    }
}

/// Starts a daemon on servers that sync each write now, but may lack some.
async fn expect_long_wait_and_possible_loss(servers: &[RedisServer]) {
    let daemon = DaemonProcess::start(&addresses(servers), &[("locks.ttl_max", "1h")]).await;
    let status = until_status(&daemon, "possible_loss").await;
    assert!(["59m", "58m", "1h"].iter().any(|left| status.contains(&format!("another {left}"))), "{status}");
}

#[tokio::test]
async fn failover_of_a_majority_may_have_lost_writes() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no REPLICAOF");
    }
    let mut servers = durable_servers();
    let copies = durable_servers();
    serve_for_a_while(&servers).await;
    let copy = async |from: &RedisServer, to: &RedisServer| {
        from.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        to.command(&["REPLICAOF", "127.0.0.1", &from.port().to_string()]);
        seen("a replica", || async { (to.info_field("master_link_status") == "up").then_some(()) }).await;
        to.command(&["REPLICAOF", "NO", "ONE"]);
        until_rewritten(to).await;
    };
    for (server, other) in servers.iter_mut().zip(&copies) {
        copy(server, other).await;
        server.restart(Data::Wiped);
        copy(other, server).await;
    }
    expect_long_wait_and_possible_loss(&servers).await;
}

/// They restart as replicas of masters that are gone, so they receive nothing before their promotion.
#[tokio::test]
async fn replicas_that_have_restarted_may_have_lost_writes() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no REPLICAOF");
    }
    let mut servers = durable_servers();
    serve_for_a_while(&servers).await;
    power_cut(&mut servers);
    servers.iter().for_each(RedisServer::replicate);
    expect_long_wait_and_possible_loss(&servers).await;
}

async fn until_rewritten(server: &RedisServer) {
    let is_idle =
        || ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].map(|it| server.info_field(it)) == ["0"; 2];
    seen("the end of a rewrite", || async { is_idle().then_some(()) }).await;
}

/// A rewrite that the power cut has interrupted begins again at once.
#[tokio::test]
async fn rewrite_after_a_power_cut_is_no_loss() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no BGREWRITEAOF");
    }
    let mut servers = durable_servers();
    serve_for_a_while(&servers).await;
    power_cut(&mut servers);
    for server in &servers {
        server.command(&["BGREWRITEAOF"]);
        until_rewritten(server).await;
    }
    let daemon = DaemonProcess::start(&addresses(&servers), &[]).await;
    let status = until_status(&daemon, "the cluster was recovered").await;
    assert!(status.contains("nothing was lost"), "{status}");
}

/// Their configuration lacks `appendonly yes`, and an operator sets it again before the recovery.
#[tokio::test]
async fn servers_that_have_loaded_snapshots_may_have_lost_writes() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no CONFIG SET");
    }
    let switch_on = async |server: &RedisServer| {
        server.command(&["CONFIG", "SET", "appendonly", "yes", "appendfsync", "always"]);
        until_rewritten(server).await;
    };
    let mut servers = [(); 3].map(|()| RedisServer::start());
    for server in &servers {
        switch_on(server).await;
    }
    serve_for_a_while(&servers).await;
    for server in &mut servers {
        server.restart(Data::Kept);
        switch_on(server).await;
    }
    expect_long_wait_and_possible_loss(&servers).await;
}

#[tokio::test]
async fn servers_that_switch_their_files_off_get_a_warning_and_no_fork() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no CONFIG SET");
    }
    let servers = durable_servers();
    let daemon = serving(&servers, &[("locks.ttl_max", "1h")]).await;
    let lock = async |ttl| {
        let is_granted = || ask(&daemon, &["lock", "a", "--ttl", ttl, "--", "true"]).0 == Some(0);
        seen("a long lease", || async { is_granted().then_some(()) }).await;
    };
    // The daemon looks at the settings before it grants this.
    lock("1m").await;
    let switch =
        |value| servers.iter().for_each(|server| _ = server.command(&["CONFIG", "SET", "appendonly", value]));
    switch("no");
    until_status(&daemon, "has stopped syncing").await;
    daemon.until_logged(&["has stopped syncing"]).await;
    lock("50m").await;
    assert!(servers.iter().all(|server| server.info_field("total_forks") == "0"));
    switch("yes");
    let has_ended = || !ask(&daemon, &["status"]).1.contains("has stopped syncing");
    seen("the end of the warning", || async { has_ended().then_some(()) }).await;
}

#[tokio::test]
async fn status_names_a_reset_of_the_statistics() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no CONFIG RESETSTAT");
    }
    let servers = durable_servers();
    drop(serving(&servers, &LONG_LEASES).await);
    servers.iter().for_each(|server| _ = server.command(&["CONFIG", "RESETSTAT"]));
    let daemon = DaemonProcess::start(&addresses(&servers), &LONG_LEASES).await;
    let status = until_status(&daemon, "STARTING").await;
    assert!(status.lines().next().unwrap().contains("CONFIG RESETSTAT"), "{status}");
    daemon.until_logged(&["no longer counts", "CONFIG RESETSTAT"]).await;
}

/// As with `user default off`, but the test can still ask the servers.
#[tokio::test]
async fn files_whose_writes_were_skipped_are_not_trusted() {
    let options = "--appendonly yes --appendfsync always --user default on nopass ~* &* +@all -@write \
                   --user app on >secret ~* &* +@all";
    let mut servers = [(); 3].map(|()| RedisServer::start_with(&Vec::from_iter(options.split(' '))));
    let login = [("nodes.username", "app"), ("nodes.password", "secret")];
    let daemon = serving(&servers, &login).await;
    until_reported(&servers).await;
    let warns = check(&servers, &login).contains("its default user may not write");
    for server in &servers {
        server.command(&["BGREWRITEAOF"]);
        until_rewritten(server).await;
    }
    assert_eq!(ask(&daemon, &["kv", "set", "balance", "7"]).0, Some(0));
    drop(daemon);
    power_cut(&mut servers);
    let daemon = DaemonProcess::start(&addresses(&servers), &login).await;
    let status = until_status(&daemon, "the cluster was recovered").await;
    // Redis 8.8 loads everything.
    let has_skipped = servers[0].info_field("unexpected_error_replies") != "0";
    assert_eq!(status.contains("nothing was lost"), !has_skipped, "{status}");
    assert!(warns || !has_skipped, "check has not warned");
    assert!(has_skipped || ask(&daemon, &["kv", "get", "balance"]).1.trim() == "7");
}

/// The output of `majorityd check`.
fn check(servers: &[RedisServer], settings: &[(&str, &str)]) -> String {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    std::fs::write(&file, harness::process::config(&addresses(servers))).unwrap();
    let variable = |name: &str| format!("MAJORITYD__{}", name.replace('.', "__").to_uppercase());
    let mut command = harness::majorityd();
    command.envs(settings.iter().map(|(name, value)| (variable(name), value)));
    let output = command.args(["check", "--output", "json", "--config"]).arg(file.path()).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[tokio::test]
async fn operator_lowers_the_ttl_max_of_a_former_daemon() {
    let servers = durable_servers();
    drop(serving(&servers, &[("locks.ttl_max", "2h")]).await);
    let settings = [("locks.ttl_max", "1h")];
    let daemon = serving(&servers, &settings).await;
    let advice = "is 1h here, but a daemon has had 2h";
    assert_eq!(ask(&daemon, &["cluster", "lower-ttl-max"]).0, Some(1));
    until_status(&daemon, advice).await;
    assert!(check(&servers, &settings).contains(advice));
    for expected in ["is now 1h. Before, it was 2h", "is 1h already"] {
        let (code, printed) = ask(&daemon, &["cluster", "lower-ttl-max", "--yes"]);
        assert!(code == Some(0) && printed.contains(expected), "{printed}");
    }
    seen("no advice", || async { (!ask(&daemon, &["status"]).1.contains(advice)).then_some(()) }).await;
}
