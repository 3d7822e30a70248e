//! Daemons log in to a server that a caller adds, so that server learns their password.

use std::io::{ErrorKind, Write as _};
use std::net::TcpListener;
use std::process::Stdio;

use harness::in_process::told;
use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, Reply};
use majorityd::security::access::bearer;
use tonic_health::pb::health_check_response::ServingStatus;

const OLD: &str = "hunter2 of yesterday";
const PASSWORD: &str = "hunter2 of today";

fn protected_server() -> RedisServer {
    RedisServer::start_with(&["--requirepass", PASSWORD, "--appendonly", "yes", "--appendfsync", "always"])
}

async fn serving(server: &RedisServer, settings: &[(&str, &str)]) -> DaemonProcess {
    let daemon = DaemonProcess::start(&[server.address()], settings).await;
    daemon.until_health(ServingStatus::Serving).await;
    daemon
}

/// Runs `majorityd cluster`, with a password on stdin unless it is empty. Returns its exit code and its errors.
fn cluster(daemon: &DaemonProcess, words: &[&str], password: &str, token: &str) -> (i32, String) {
    let mut command = majorityd();
    command.env("MAJORITYD_ENDPOINT", daemon.url()).env("MAJORITYD_TOKEN", token);
    command.arg("cluster").args(words).arg("--no-wait");
    let (stdin, mut writer) = std::io::pipe().unwrap();
    writeln!(writer, "{password}").unwrap();
    drop(writer);
    if !password.is_empty() {
        command.args(["--redis-password-file", "/dev/stdin"]);
    }
    let (code, _, errors) = told(command.stdin(Stdio::from(stdin)).output().unwrap());
    assert!(!errors.contains("hunter2"), "{errors}");
    (code, errors)
}

/// Requires that the daemon refuses to add a server, and does not connect to it.
fn assert_refused(daemon: &DaemonProcess, words: &[&str], password: &str, state: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (code, errors) = cluster(daemon, &[words, &[&address]].concat(), password, "");
    let parts = ["RESIZE_REFUSED", state, "--redis-password-file", "access.file"];
    assert!(code == 1 && parts.iter().all(|part| errors.contains(part)), "{words:?}: {code}: {errors}");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "the daemon has connected");
}

#[tokio::test]
async fn adding_a_server_needs_the_current_password() {
    let server = protected_server();
    assert!(!matches!(server.command(&["ACL", "SETUSER", "default", &format!(">{OLD}")]), Reply::Error(_)));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, OLD).unwrap();
    let daemon =
        serving(&server, &[("nodes.password_file", file.to_str().unwrap()), ("log.filter", "trace")]).await;
    assert_refused(&daemon, &["add"], "", "is missing");
    assert_refused(&daemon, &["replace", &server.address()], "", "is missing");
    assert_refused(&daemon, &["add"], PASSWORD, "is wrong");

    std::fs::write(&file, PASSWORD).unwrap();
    daemon.until_logged(&["node accepts the current credentials"]).await;
    assert_refused(&daemon, &["add"], OLD, "is wrong");
    let new = protected_server();
    assert_eq!(cluster(&daemon, &["add", &new.address()], PASSWORD, "").0, 0);
    assert!(!cluster(&daemon, &["remove", &new.address()], "", "").1.contains("password"));
    assert!(!daemon.log().contains("hunter2"));
}

#[tokio::test]
async fn only_a_named_identity_adds_a_server_without_the_password() {
    let server = protected_server();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("access.toml");
    let grants = r#"grants = [{ services = ["cluster"], rights = ["read", "admin"] }]"#;
    let hash = bearer::hash_text(&bearer::hash("ops"));
    let rules = format!(
        "[anonymous]\n{grants}\n[[identity]]\nname = \"ops\"\ntoken_sha256 = [\"{hash}\"]\n{grants}\n"
    );
    std::fs::write(&file, rules).unwrap();
    let daemon =
        serving(&server, &[("nodes.password", PASSWORD), ("access.file", file.to_str().unwrap())]).await;
    assert_refused(&daemon, &["add"], "", "is missing");
    let new = protected_server();
    let (code, errors) = cluster(&daemon, &["add", &new.address()], "", "ops");
    assert_eq!(code, 0, "{errors}");
}
