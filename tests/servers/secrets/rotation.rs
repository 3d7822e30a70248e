//! The servers' users, passwords and certificates, set up and changed as the security guide says.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use harness::certificates::Authority;
use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, Reply, addresses, servers};
use harness::waiting::{beside, seen};
use tonic_health::pb::health_check_response::ServingStatus;

use super::{NO_WAIT, WAIT};

const GUIDE: &str = include_str!("../../../docs/guides/security.md");
const STALE: &str = "majorityd_reload_stale{what=\"nodes_password\"}";
const LOGIN_FAILS: &str = "majorityd_node_login_fails{node=\"0\"}";

fn run(servers: &[RedisServer], line: &str) {
    for server in servers {
        let reply = server.command(&line.split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

/// The commands that create the guide's users.
fn users() -> Vec<String> {
    let rules = GUIDE.lines().filter_map(|line| line.strip_prefix("user ")?.split_once(" on >"));
    let command = |(user, rest): (&str, &str)| format!("ACL SETUSER {user} reset on >{rest}");
    rules.map(|rule| command(rule).replace(">PASSWORD", ">OLD_PASSWORD")).collect()
}

fn protected_servers(count: usize) -> Vec<RedisServer> {
    let options = ["--requirepass", "ADMIN_PASSWORD", "--appendonly", "yes", "--appendfsync", "always"];
    let servers: Vec<_> = (0..count).map(|_| RedisServer::start_with(&options)).collect();
    users().iter().for_each(|user| run(&servers, user));
    servers
}

async fn serving(addresses: &[String], settings: &[(&str, &str)]) -> DaemonProcess {
    let daemon =
        DaemonProcess::start(addresses, &[settings, &[("http.listen", "127.0.0.1:0")]].concat()).await;
    daemon.until_health(ServingStatus::Serving).await;
    daemon
}

async fn with_password(servers: &[RedisServer], file: &Path) -> DaemonProcess {
    let settings = [("nodes.username", "majorityd"), ("nodes.password_file", file.to_str().unwrap())];
    serving(&addresses(servers), &settings).await
}

/// Closes the daemon's connections, and waits until it has new ones.
async fn reconnects(daemon: &DaemonProcess, servers: &[RedisServer]) {
    let before = daemon.log().matches("node is ready").count();
    run(servers, "CLIENT KILL TYPE normal");
    daemon.until_logged_times(before + servers.len(), &["node is ready"]).await;
    daemon.client().await.must_acquire("after", "a", WAIT, WAIT).await;
}

/// Exit code and output of `majorityd check`.
fn check(addresses: &[String], settings: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = majorityd();
    command.args(["check", "--accept", "persistence", "--accept", "latency", "--set", "cluster.name=e2e"]);
    for (name, value) in [settings, &[("nodes.addresses", &addresses.join(","))]].concat() {
        command.arg("--set").arg(format!("{name}={value}"));
    }
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test]
async fn guide_closes_the_default_user() {
    let servers = servers(1);
    let settings = [
        ("nodes.username", "majorityd"),
        ("nodes.password", "OLD_PASSWORD"),
        ("nodes.allow_data_loss", "true"),
    ];
    let (default, own): (Vec<_>, Vec<_>) = users().into_iter().partition(|user| user.contains(" default "));
    run(&servers, &own[0]);
    let (code, text) = check(&addresses(&servers), &settings);
    assert!(code == Some(0) && text.contains("also answers without a password"), "{text}");
    run(&servers, &default[0]);
    assert!(matches!(servers[0].command(&["FLUSHALL"]), Reply::Error(error) if error.starts_with("NOAUTH")));
    let (code, text) = check(&addresses(&servers), &settings);
    assert!(code == Some(0) && !text.contains("without a password"), "{text}");
}

/// With `user default off`, Redis 7.0 and Valkey 9.1 skip the writes of scripts in this file.
#[test]
fn users_of_the_guide_let_a_server_load_its_append_only_file() {
    let mut options =
        vec!["--appendonly", "yes", "--appendfsync", "always", "--requirepass", "ADMIN_PASSWORD"];
    for user in GUIDE.lines().filter_map(|line| line.strip_prefix("user default ")) {
        options.extend(["--user", "default"].into_iter().chain(user.split(' ')));
    }
    assert!(options.contains(&"--user"), "the guide must set up the default user");
    let mut server = RedisServer::start_with(&options);
    server.command(&["EVAL", "redis.call('SET', 'a', 1) redis.call('SET', 'b', 1)", "0"]);
    server.kill();
    server.revive();
    assert_eq!(server.keys("*").len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_changes_under_load_as_the_guide_says() {
    let servers = protected_servers(3);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "OLD_PASSWORD\n").unwrap();
    let daemon = with_password(&servers, &file).await;
    let client = daemon.client().await;
    let ends = Arc::<AtomicBool>::default();
    let done = Arc::<AtomicU64>::default();
    let held = client.must_acquire("held", "a", 2 * WAIT, WAIT).await;
    let load_ends = ends.clone();
    let load_done = done.clone();
    let load = beside(async move {
        while !load_ends.load(Ordering::SeqCst) {
            let lease = client.must_acquire("x", "a", WAIT, NO_WAIT).await;
            assert!(client.release(&lease).await.unwrap());
            load_done.fetch_add(1, Ordering::SeqCst);
        }
    });
    let steps: Vec<&str> =
        GUIDE.split('`').filter(|code| code.starts_with("ACL SETUSER majorityd ")).collect();
    let [add, remove] = steps[..] else { panic!("the guide has these commands: {steps:?}") };

    run(&servers, add);
    std::fs::write(&file, "NEW_PASSWORD\n").unwrap();
    daemon.until_logged_times(3, &["node accepts the current credentials"]).await;
    run(&servers, remove);
    let before = done.load(Ordering::SeqCst);
    seen("more calls", || async { (done.load(Ordering::SeqCst) > before + 20).then_some(()) }).await;
    ends.store(true, Ordering::SeqCst);
    load.await.expect("no call may fail");

    reconnects(&daemon, &servers).await;
    daemon.client().await.extend(&held).await.unwrap();
    let shown = daemon.log() + &daemon.page("/metrics").await + &daemon.page("/cluster").await;
    assert!(!shown.contains("OLD_PASSWORD") && !shown.contains("NEW_PASSWORD"));
}

#[tokio::test]
async fn missing_or_empty_password_file_keeps_the_password() {
    let servers = protected_servers(1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "OLD_PASSWORD").unwrap();
    let daemon = with_password(&servers, &file).await;
    std::fs::remove_file(&file).unwrap();
    daemon.until_metric(STALE, 1.0).await;
    reconnects(&daemon, &servers).await;
    std::fs::write(&file, "").unwrap();
    daemon.until_logged(&["can't be used", "single line"]).await;
    reconnects(&daemon, &servers).await;
    std::fs::write(&file, "OLD_PASSWORD").unwrap();
    daemon.until_metric(STALE, 0.0).await;
}

#[tokio::test]
async fn failed_login_is_not_reported_for_a_stopped_server() {
    let mut servers = protected_servers(1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "OLD_PASSWORD").unwrap();
    let daemon = with_password(&servers, &file).await;
    std::fs::write(&file, "NEW_PASSWORD").unwrap();
    daemon.until_metric(LOGIN_FAILS, 1.0).await;
    servers[0].kill();
    daemon.until_metric("majorityd_node_connection{node=\"0\",state=\"unreachable\"}", 1.0).await;
    assert_eq!(daemon.metric(LOGIN_FAILS).await, None);
}

/// The file changes as in a Kubernetes volume, and before the server knows the password.
#[tokio::test]
async fn refused_password_is_reported_while_connections_are_open() {
    let servers = protected_servers(1);
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let mount = |password: &str| {
        let version = tempfile::tempdir_in(folder.path()).unwrap().keep();
        std::fs::write(version.join("password"), password).unwrap();
        std::os::unix::fs::symlink(version, at("..new")).unwrap();
        std::fs::rename(at("..new"), at("..data")).unwrap();
    };
    mount("OLD_PASSWORD");
    std::os::unix::fs::symlink("..data/password", at("password")).unwrap();
    let daemon = with_password(&servers, &at("password")).await;
    daemon.until_metric(LOGIN_FAILS, 0.0).await;
    mount("NEW_PASSWORD");
    daemon.until_metric(LOGIN_FAILS, 1.0).await;
    daemon.until_logged(&["a new connection to the node fails", "WRONGPASS"]).await;
    daemon.client().await.must_acquire("x", "a", WAIT, WAIT).await;
    run(&servers, "ACL SETUSER majorityd resetpass >NEW_PASSWORD");
    daemon.until_metric(LOGIN_FAILS, 0.0).await;
    reconnects(&daemon, &servers).await;
    assert!(!daemon.log().contains("NEW_PASSWORD"));
}

#[tokio::test]
async fn password_from_a_pipe_is_read_once() {
    let servers = protected_servers(1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    let pipe = folder.path().join("password");
    assert!(std::process::Command::new("mkfifo").arg(&file).status().unwrap().success());
    std::thread::spawn(move || std::fs::write(pipe, "OLD_PASSWORD"));
    let mut daemon = with_password(&servers, &file).await;
    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
}

#[tokio::test]
async fn certificates_warn_before_they_expire_and_can_be_replaced() {
    const SOON_S: u64 = 3 * 86_400;
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let old = Authority::expiring("old", SOON_S);
    old.server_for(SOON_S).write(folder.path(), "server");
    old.client_for(&["daemon"], SOON_S).write(folder.path(), "client");
    let [ca, server_crt, server_key, client_crt, client_key] =
        ["ca.crt", "server.crt", "server.key", "client.crt", "client.key"].map(at);
    std::fs::write(&ca, &old.pem).unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let files = format!("--tls-cert-file {server_crt} --tls-key-file {server_key} --tls-ca-cert-file {ca}");
    let options = format!("--tls-port {port} {files}");
    let servers = [RedisServer::start_with(&options.split(' ').collect::<Vec<_>>())];
    let addresses = [format!("rediss://127.0.0.1:{port}")];
    let settings = [
        ("nodes.tls.ca_file", &*ca),
        ("nodes.tls.cert_file", &client_crt),
        ("nodes.tls.key_file", &client_key),
    ];
    let daemon = serving(&addresses, &settings).await;

    let expiry = |what| format!("majorityd_certificate_expiry_seconds{{what=\"{what}\"}}");
    let all = ["nodes.tls.ca_file", "nodes.tls.cert_file", "node 0"];
    for what in all {
        daemon.until_logged(&["a certificate expires soon", what]).await;
        assert!(daemon.metric(&expiry(what)).await.is_some(), "{what}");
    }
    let of_clients = [
        ("grpc.tls.cert_file", &*server_crt),
        ("grpc.tls.key_file", &server_key),
        ("grpc.tls.client_ca_file", &ca),
    ];
    let (_, text) = check(&addresses, &[settings, of_clients].concat());
    for setting in
        ["nodes.tls.ca_file", "nodes.tls.cert_file", "grpc.tls.cert_file", "grpc.tls.client_ca_file"]
    {
        assert!(text.contains(&format!("{setting} has a certificate that expires in 2 days")), "{text}");
    }

    // A half-written key is not loaded.
    std::fs::write(&client_key, &old.client(&["daemon"]).key[..100]).unwrap();
    daemon.until_metric("majorityd_reload_stale{what=\"nodes_tls\"}", 1.0).await;
    reconnects(&daemon, &servers).await;

    let new = Authority::new("new");
    std::fs::write(&ca, &new.pem).unwrap();
    new.server().write(folder.path(), "server");
    new.client(&["daemon"]).write(folder.path(), "client");
    // Redis reads the files again only if a setting changes.
    run(&servers, &format!("CONFIG SET tls-cert-file {}", at("./server.crt")));
    daemon.hang_up();
    for what in all {
        // The year 4096, the default of rcgen.
        daemon.until_metric(&expiry(what), 67_090_118_400.0).await;
    }
    reconnects(&daemon, &servers).await;
}
