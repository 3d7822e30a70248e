//! What an operator sees and does: a stuttering server, the audit log, the log filter, and a change of tokens.

use std::time::Duration;

use harness::majorityd;
use harness::process::{DaemonProcess, config};
use harness::redis_server::{addresses, servers};
use harness::waiting::{pause, seen};
use majorityd::proto::v1;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::security::access::bearer;
use tonic_health::pb::health_check_response::ServingStatus;

use super::bootstrap::ask;

#[tokio::test]
async fn stuttering_server_holds_the_next_restart_back() {
    let servers = servers(3);
    let daemon = DaemonProcess::start(&addresses(&servers), &[("http.listen", "127.0.0.1:0")]).await;
    daemon.until_health(ServingStatus::Serving).await;
    let stalls = || daemon.metric("majorityd_node_stalls_total{node=\"0\"}");
    // Until a try follows its stall closely enough, also on a busy machine.
    seen("a refusal of the gate", || async {
        let before = stalls().await;
        servers[0].freeze();
        ask(&daemon, &["kv", "set", "a", "1"]);
        pause(Duration::from_millis(600)).await;
        servers[0].thaw();
        let (code, printed) = ask(&daemon, &["status", "--wait", "2s"]);
        (stalls().await > before && code == Some(3) && printed.contains("node 0 has stalled")).then_some(())
    })
    .await;
    assert_eq!(ask(&daemon, &["status", "--wait", "10m"]).0, Some(0));
    for sample in
        ["majorityd_node_memory_used_bytes{node=\"0\"}", "process_resident_memory_bytes", "process_open_fds"]
    {
        assert!(daemon.metric(sample).await > Some(0.0), "{sample}");
    }
    assert_eq!(daemon.metric("majorityd_node_disk_fails{node=\"0\"}").await, Some(0.0));
}

#[tokio::test]
async fn audit_log_has_forced_calls_and_on_request_all_leases() {
    let servers = servers(1);
    let daemon = DaemonProcess::start(&addresses(&servers), &[("log.filter", "info")]).await;
    daemon.until_health(ServingStatus::Serving).await;
    let acquire = async |name: &str, owner: &str, seconds| {
        let duration = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        let name = name.to_owned();
        let owner = Some(owner.to_owned());
        let request = v1::AcquireRequest {
            name,
            owner,
            ttl: duration(seconds),
            wait_timeout: duration(60),
            ..Default::default()
        };
        match LockServiceClient::new(daemon.channel().await)
            .acquire(request)
            .await
            .unwrap()
            .into_inner()
            .outcome
        {
            Some(v1::acquire_response::Outcome::Lease(lease)) => lease,
            other => panic!("{other:?}"),
        }
    };
    let force = |lease: &v1::Lease| {
        ask(&daemon, &["lock", "release", &lease.name, "--fencing-token", &lease.fencing_token.to_string()])
    };
    let logged = async |parts: &[&str]| {
        daemon.until_logged(&[&["\"target\":\"majorityd::audit\""], parts].concat()).await
    };
    let first = acquire("payroll", "ann", 30).await;
    force(&first);
    logged(&["ForceRelease", "\"name\":\"payroll\"", "\"peer\":\"127.0.0.1:", "\"outcome\":\"OK\""]).await;
    force(&first);
    logged(&["ForceRelease", "TOKEN_NOT_HELD"]).await;
    ask(&daemon, &["queue", "purge", "mail", "--state", "ready", "--yes"]);
    logged(&["Purge", "\"name\":\"mail\"", "all ready items"]).await;
    ask(&daemon, &["queue", "put", "mail", "x", "--id", "to-ann"]);
    ask(&daemon, &["queue", "cancel", "mail", "to-ann"]);
    logged(&["Cancel", "to-ann", "\"changed\":1"]).await;
    assert!(!daemon.log().contains("\"owner\""), "leases are not logged by default");

    let text = config(&addresses(&servers));
    let (start, rest) = text.split_once("filter").expect("the file has one");
    let filter = format!(
        "{start}filter = \"info,majorityd::audit=debug\"\n{}",
        rest.split_once('\n').unwrap_or_default().1
    );
    std::fs::write(daemon.dir().join("majorityd.toml"), filter).unwrap();
    daemon.until_logged(&["log.filter has changed"]).await;
    let bob = acquire("payroll", "bob", 1).await;
    let cy = acquire("payroll", "cy", 30).await;
    force(&cy);
    let dee = acquire("payroll", "dee", 30).await;
    LockServiceClient::new(daemon.channel().await)
        .release(v1::ReleaseRequest { name: dee.name.clone(), lease_id: dee.lease_id.clone() })
        .await
        .unwrap();
    for (lease, end) in [(bob, "expired"), (cy, "forced"), (dee, "released")] {
        for outcome in ["granted", end] {
            logged(&[&format!("\"owner\":\"{}\"", lease.owner), &lease.fencing_token.to_string(), outcome])
                .await;
        }
        assert!(!daemon.log().contains(&lease.lease_id));
    }
}

#[tokio::test]
async fn commands_keep_their_leases_through_a_change_of_token() {
    let servers = servers(1);
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let allow = |tokens: &[&str]| {
        let hashes = Vec::from_iter(tokens.iter().map(|token| bearer::hash_text(&bearer::hash(token))));
        let grant = "{ services = [\"locks\", \"queues\"], prefixes = [\"\"], rights = [\"read\", \"use\"] }";
        std::fs::write(
            at("access.toml"),
            format!("[[identity]]\nname = \"team\"\ntoken_sha256 = {hashes:?}\ngrants = [{grant}]\n"),
        )
        .unwrap();
    };
    allow(&["old", "new"]);
    std::fs::write(at("token"), "old").unwrap();
    let daemon = DaemonProcess::start(
        &addresses(&servers),
        &[("access.file", at("access.toml").to_str().unwrap()), ("http.listen", "127.0.0.1:0")],
    )
    .await;
    daemon.until_health(ServingStatus::Serving).await;
    let start = |words: &str, job: &str| {
        let mut command = majorityd();
        command
            .env("MAJORITYD_ENDPOINT", daemon.url())
            .env("MAJORITYD_TOKEN_FILE", at("token"))
            .current_dir(folder.path());
        let script = format!("echo >>{job}; until [ -e end ]; do sleep 0.1; done");
        command
            .args(words.split(' '))
            .args((!job.is_empty()).then_some(["--", "sh", "-c", &script]).iter().flatten());
        tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap()
    };
    let runs = |job: &str| std::fs::read(at(job)).map_or(0, |lines| lines.len());
    assert!(start("queue put mail first", "").wait().await.unwrap().success());
    let mut holder = start("lock a", "holder");
    let _worker = start("queue work mail", "worker");
    seen("both commands", || async { (runs("holder") + runs("worker") == 2).then_some(()) }).await;
    let mut waiter = start("lock a --wait 10m", "waiter");
    daemon.until_metric("majorityd_waiters{kind=\"lock\"}", 1.0).await;

    std::fs::write(at("token"), "new").unwrap();
    pause(Duration::from_secs(3)).await;
    allow(&["new"]);
    daemon.until_logged(&["reloaded", "access.file"]).await;
    assert!(start("queue put mail second", "").wait().await.unwrap().success());
    std::fs::write(at("end"), "").unwrap();
    assert!(holder.wait().await.unwrap().success() && waiter.wait().await.unwrap().success());
    daemon.until_metric("majorityd_queue_item_events_total{event=\"acked\"}", 2.0).await;
    assert_eq!((runs("worker"), runs("waiter")), (2, 1));
}
