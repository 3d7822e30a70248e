//! Liveness and readiness, by the command and over HTTP. The command asks the health service of gRPC.

use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, addresses, servers};
use harness::waiting::seen;
use tonic_health::pb::health_check_response::ServingStatus;

const HTTP: (&str, &str) = ("http.listen", "127.0.0.1:0");

/// The exit code and the message.
fn probe(endpoint: &str, flags: &[&str]) -> (i32, String) {
    let output = majorityd().args(["probe", "--endpoint", endpoint]).args(flags).output().unwrap();
    assert_eq!(output.stdout, b"");
    (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
}

async fn until_readiness(daemon: &DaemonProcess, is_ready: bool, reason: &str) {
    let page =
        seen(reason, || async { Some(daemon.page("/readiness").await).filter(|page| page.contains(reason)) });
    let code = if is_ready { " 200 " } else { " 503 " };
    assert!(page.await.lines().next().unwrap().contains(code));
    let patient = ["--timeout", "1m"];
    assert_eq!(probe(&daemon.url(), &patient), (0, String::new()));
    assert_eq!(probe(&daemon.url(), &["--ready", "--timeout", "1m"]).0, i32::from(!is_ready));
}

#[tokio::test]
async fn daemon_stays_ready_while_the_servers_are_full_or_down() {
    let mut servers = servers(3);
    let daemon = DaemonProcess::start(&addresses(&servers), &[HTTP]).await;
    until_readiness(&daemon, true, "has a quorum").await;
    servers.iter().for_each(|server| drop(server.command(&["CONFIG", "SET", "maxmemory", "1"])));
    seen("full servers", || async { (daemon.health().await == ServingStatus::NotServing).then_some(()) })
        .await;
    until_readiness(&daemon, true, "has a quorum").await;
    assert_eq!(probe(&daemon.url(), &["--quorum", "--timeout", "1m"]).0, 0);
    for stopped in [1..3, 0..1] {
        servers[stopped].iter_mut().for_each(RedisServer::kill);
        // Longer than the daemon's grace.
        harness::waiting::pause(std::time::Duration::from_secs(6)).await;
        until_readiness(&daemon, true, "no other daemon is known to have one").await;
        assert_eq!(probe(&daemon.url(), &["--quorum"]).0, 1);
    }
    assert!(!daemon.log().contains("not ready"), "{}", daemon.log());

    servers.iter_mut().for_each(RedisServer::revive);
    until_readiness(&daemon, true, "has a quorum").await;
    servers.iter().for_each(RedisServer::freeze);
    until_readiness(&daemon, false, "can use none of the Redis servers").await;
}

/// Otherwise an update with wrong settings would replace all daemons that work.
#[tokio::test]
async fn daemon_with_wrong_settings_is_not_ready() {
    let mut gone = servers(3);
    let servers = servers(3);
    gone.iter_mut().for_each(RedisServer::kill);
    let _serving = DaemonProcess::serving(&servers).await;
    let mistyped = [&servers[0], &gone[1], &gone[2]].map(RedisServer::address);
    let daemon = DaemonProcess::start(&mistyped, &[HTTP]).await;
    until_readiness(&daemon, false, "other daemons have one").await;
    daemon.until_logged(&["not ready", &gone[1].port().to_string()]).await;
    for (addresses, name) in [(addresses(&gone), "e2e"), (addresses(&servers), "other")] {
        let daemon = DaemonProcess::start(&addresses, &[HTTP, ("cluster.name", name)]).await;
        until_readiness(&daemon, false, "can use none of the Redis servers").await;
    }
}

#[test]
fn probe_says_why_it_fails() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let endpoint = format!("unix://{}", socket.display());
    let (code, message) = probe(&endpoint, &["--timeout", "1m"]);
    assert!(code == 1 && message.contains(&endpoint), "{message}");
    let _silent = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let (code, message) = probe(&endpoint, &["--timeout", "100ms"]);
    assert!(code == 1 && message.contains("did not answer within 100ms"), "{message}");
    assert_eq!(probe(&format!("{endpoint},{endpoint}"), &[]).0, 64);
}
