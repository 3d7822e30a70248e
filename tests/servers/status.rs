//! HEALTHY means that calls work, whatever is wrong with the servers.

use std::time::Duration;

use harness::lock_client::request;
use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, Reply, addresses};
use harness::waiting::{now, pause, seen};
use majorityd::proto::v1;
use majorityd::proto::v1::cluster_service_client::ClusterServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use tonic::Status;

use crate::keys;

const CALL: Duration = Duration::from_secs(20);
/// Calls must work once the status has said HEALTHY for this long.
const SETTLED: Duration = Duration::from_secs(2);
const SAMPLE_EVERY: Duration = Duration::from_millis(50);
/// Enough samples for several reports, each of which could make the status flap.
const SAMPLES: usize = 60;

async fn status(daemon: &DaemonProcess) -> v1::ClusterStatus {
    let mut client = ClusterServiceClient::new(daemon.channel().await);
    let response = client.get_status(request(v1::GetStatusRequest::default(), CALL)).await.unwrap();
    response.into_inner().status.unwrap()
}

fn is_healthy(status: &v1::ClusterStatus) -> bool {
    status.summary.starts_with("HEALTHY")
}

/// A lock, a put and a set.
pub async fn calls(daemon: &DaemonProcess) -> Result<(), Status> {
    let locks = daemon.client().await;
    let name = format!("lock/{:?}", now());
    let acquired = locks.acquire(&name, "a", Duration::from_secs(1), Duration::ZERO).await?;
    assert!(acquired.is_ok(), "no other client has this lock");
    let items =
        vec![v1::NewItem { content: Some(v1::new_item::Content::Text("x".into())), ..Default::default() }];
    let put = v1::PutRequest { queue: "jobs".into(), items };
    QueueServiceClient::new(daemon.channel().await).put(request(put, CALL)).await?;
    keys::client(daemon).await.set(request(keys::set("key", "x"), CALL)).await.map(drop)
}

/// Samples the status until it has said the same for a while, and returns the last one. Panics if calls
/// fail although it says HEALTHY.
async fn truthful_status(daemon: &DaemonProcess) -> v1::ClusterStatus {
    let mut healthy_since = None;
    let mut unhealthy = 0;
    loop {
        let shown = status(daemon).await;
        if !is_healthy(&shown) {
            (healthy_since, unhealthy) = (None, unhealthy + 1);
            if unhealthy == SAMPLES {
                return shown;
            }
        } else if now() >= *healthy_since.get_or_insert(now()) + SETTLED {
            let Err(failure) = calls(daemon).await else { return shown };
            assert!(!is_healthy(&status(daemon).await), "the status says HEALTHY, but: {failure:?}");
        }
        pause(SAMPLE_EVERY).await;
    }
}

/// In the commands, `_` stands for a space within a word.
fn run_on_all(servers: &[RedisServer], commands: &[&str]) {
    for (server, command) in servers.iter().flat_map(|server| commands.iter().map(move |one| (server, one))) {
        let words: Vec<_> = command.split(' ').map(|word| word.replace('_', " ")).collect();
        let reply = server.command(&words.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
    }
}

async fn until_calls_work(daemon: &DaemonProcess) {
    seen("HEALTHY", || async { is_healthy(&truthful_status(daemon).await).then_some(()) }).await;
}

/// Each case has the commands that break all servers, the cause in the status, and the repair.
async fn refusals_are_shown(cases: &[(&[&str], &str, &[&str])]) {
    let options = ["--enable-protected-configs", "yes"];
    let servers: Vec<_> = (0..3).map(|_| RedisServer::start_with(&options)).collect();
    let daemon = DaemonProcess::start(&addresses(&servers), &[("quorum.patience", "1s")]).await;
    seen("the founding", || async { calls(&daemon).await.ok() }).await;
    for (trouble, cause, repair) in cases {
        run_on_all(&servers, trouble);
        let has_cause =
            |shown: &v1::ClusterStatus| shown.nodes.iter().all(|node| node.problem.contains(cause));
        seen(cause, || async { has_cause(&status(&daemon).await).then_some(()) }).await;
        for _ in 0..SAMPLES {
            let shown = status(&daemon).await;
            assert!(!is_healthy(&shown) && !shown.serves, "{trouble:?}: {shown:?}");
            pause(SAMPLE_EVERY).await;
        }
        run_on_all(&servers, repair);
        seen("the repair", || async { calls(&daemon).await.ok() }).await;
    }
    until_calls_work(&daemon).await;
}

#[tokio::test]
async fn status_stays_down_while_servers_refuse_writes() {
    refusals_are_shown(&[
        // A managed server has one replica.
        (&["CONFIG SET min-replicas-to-write 2"], "NOREPLICAS", &["CONFIG SET min-replicas-to-write 0"]),
        // No file can be created in /proc.
        (
            &["CONFIG SET dir /proc", "CONFIG SET save 3600_1", "BGSAVE"],
            "MISCONF",
            &["CONFIG SET stop-writes-on-bgsave-error no"],
        ),
    ])
    .await;
}

/// Reports and the handshake work without these commands, and so do some calls.
#[tokio::test]
async fn status_names_a_missing_right() {
    refusals_are_shown(&[
        (&["ACL SETUSER default -mset"], "may not run MSET", &["ACL SETUSER default +mset"]),
        (&["ACL SETUSER default -incr"], "may not run INCR", &["ACL SETUSER default +incr"]),
    ])
    .await;
}

#[tokio::test]
async fn healthy_means_that_calls_work() {
    let servers: Vec<_> = (0..3).map(|_| RedisServer::start()).collect();
    let daemon = DaemonProcess::start(&addresses(&servers), &[("quorum.patience", "1s")]).await;
    seen("the founding", || async { calls(&daemon).await.ok() }).await;
    for (trouble, repair) in [
        ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
        ("CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE"),
        ("ACL SETUSER default -@sortedset", "ACL SETUSER default +@sortedset"),
    ] {
        run_on_all(&servers, &[trouble]);
        assert!(!is_healthy(&truthful_status(&daemon).await), "{trouble}");
        run_on_all(&servers, &[repair]);
    }
    until_calls_work(&daemon).await;
}
