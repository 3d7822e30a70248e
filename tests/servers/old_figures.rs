//! A daemon shows no figures of a server that it can no longer inspect. Old ones would mislead the alerts.

use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, addresses};
use harness::waiting::seen;

use super::bootstrap::ask;

const HTTP: (&str, &str) = ("http.listen", "127.0.0.1:0");
const FIGURES: [&str; 7] = [
    "majorityd_node_memory_used_bytes",
    "majorityd_node_memory_max_bytes",
    "majorityd_node_disk_fails",
    "majorityd_node_aof_bytes",
    "majorityd_node_delayed_fsyncs_total",
    "majorityd_node_round_trip_seconds",
    "majorityd_node_clock_offset_seconds",
];

fn server() -> RedisServer {
    RedisServer::start_with(&["--appendonly", "yes", "--maxmemory", "64mb"])
}

/// Waits for a scrape in which the connection to the node has this state. Returns the node's figures in it.
async fn figures_when(daemon: &DaemonProcess, node: usize, state: &str) -> Vec<&'static str> {
    let connection = format!("majorityd_node_connection{{node=\"{node}\",state=\"{state}\"}} 1");
    let scrape = || async { Some(daemon.page("/metrics").await).filter(|page| page.contains(&connection)) };
    let page = seen(&connection, scrape).await;
    FIGURES.into_iter().filter(|name| page.contains(&format!("{name}{{node=\"{node}\"}}"))).collect()
}

async fn until_figures(daemon: &DaemonProcess, node: usize, state: &str, expected: &[&str]) {
    let has_them = || async { (figures_when(daemon, node, state).await == expected).then_some(()) };
    seen(&format!("node {node} to be {state}, with the figures {expected:?}"), has_them).await;
}

#[tokio::test]
async fn stopped_server_has_no_figures() {
    let mut servers = [server(), server(), server()];
    let daemon = DaemonProcess::start(&addresses(&servers), &[HTTP]).await;
    for node in 0..3 {
        until_figures(&daemon, node, "ready", &FIGURES).await;
    }

    servers[2].kill();
    until_figures(&daemon, 2, "unreachable", &[]).await;
    until_figures(&daemon, 0, "ready", &FIGURES).await;
    let (_, printed) = ask(&daemon, &["status", "-o", "json"]);
    let answer: serde_json::Value = serde_json::from_str(&printed).unwrap();
    let nodes = &answer["status"]["nodes"];
    assert!(!nodes[0]["roundTrip"].is_null(), "{nodes}");
    for field in ["roundTrip", "clockOffset", "measureTime"] {
        assert!(nodes[2][field].is_null(), "the status has an old {field}: {nodes}");
    }

    servers[2].revive();
    until_figures(&daemon, 2, "ready", &FIGURES).await;
}

#[tokio::test]
async fn daemon_without_servers_has_no_figures() {
    let servers = [server()];
    let daemon = DaemonProcess::start(&addresses(&servers), &[HTTP]).await;
    let ready = "majorityd_queue_items{queue=\"mail\",state=\"ready\"}";
    daemon.until_metric("majorityd_cluster_serves", 1.0).await;
    assert_eq!(ask(&daemon, &["queue", "put", "mail", "x"]).0, Some(0));
    daemon.until_metric(ready, 1.0).await;

    // Like a cut network, this closes no connection.
    servers[0].freeze();
    until_figures(&daemon, 0, "unreachable", &[]).await;
    seen("a scrape without queues", || async { daemon.metric(ready).await.is_none().then_some(()) }).await;
    // The alert rules recognize such a daemon by this.
    daemon.until_metric("majorityd_cluster_quorum_margin", -1.0).await;
}

#[tokio::test]
async fn refused_server_has_figures_while_it_answers_info() {
    if RedisServer::are_managed() {
        return println!("SKIPPED: managed servers have no CONFIG SET");
    }
    let servers = [server()];
    let daemon = DaemonProcess::start(&addresses(&servers), &[HTTP]).await;
    until_figures(&daemon, 0, "ready", &FIGURES).await;

    servers[0].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert!(figures_when(&daemon, 0, "refused").await.contains(&"majorityd_node_disk_fails"));
    servers[0].command(&["ACL", "SETUSER", "default", "-info"]);
    until_figures(&daemon, 0, "refused", &[]).await;
}
