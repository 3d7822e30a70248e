//! Pages, probes and metrics of the HTTP port.

use std::collections::BTreeSet;

use harness::whole::Daemon;
use majorityd::proto::v1;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;

use super::lists;

/// Labels whose values differ between clusters, or are listed elsewhere.
const OPEN_LABELS: [&str; 7] = ["address", "code", "method", "node", "queue", "service", "version"];

/// A line for each metric with its labels, and with their values if these are fixed. Metrics without
/// a value have only a name.
fn lines_of(scrape: &str) -> BTreeSet<String> {
    let types = scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let (histograms, others): (Vec<_>, Vec<_>) = types.partition(|(_, kind)| *kind == "histogram");
    let mut lines: BTreeSet<String> =
        histograms.iter().chain(&others).map(|(name, _)| (*name).to_owned()).collect();
    for sample in scrape.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, labels)) = sample.split_once('{') else { continue };
        let stem =
            |(stem, _): &(&'_ str, _)| name.strip_prefix(stem).is_some_and(|rest| rest.starts_with('_'));
        let name = histograms.iter().find(|of| stem(of)).map_or(name, |(stem, _)| stem);
        let labels = labels.rsplit_once('}').unwrap().0.split("\",").map(|label| label.trim_end_matches('"'));
        let mut labels: Vec<String> = labels
            .filter_map(|label| label.split_once("=\""))
            .filter(|(label, _)| *label != "le")
            .map(|(label, value)| {
                let is_open = OPEN_LABELS.contains(&label) || name == "majorityd_grpc_errors_total";
                if is_open { label.to_owned() } else { format!("{label}=\"{value}\"") }
            })
            .collect();
        labels.sort();
        lines.insert(format!("{name}{{{}}}", labels.join(",")));
    }
    lines
}

#[tokio::test]
async fn released_metrics_exist() {
    let daemon = Daemon::start().await;
    let mut queues = QueueServiceClient::new(daemon.channel().await);
    let content = Some(v1::new_item::Content::Text("x".to_owned()));
    let items = vec![v1::NewItem { content, ..Default::default() }];
    queues.put(v1::PutRequest { queue: "mail".into(), items }).await.unwrap();
    queues.get_queue(v1::GetQueueRequest { queue: "none".into() }).await.unwrap_err();
    for headers in ["", "Accept: application/openmetrics-text\r\n"] {
        let scrape = daemon.get("/metrics", headers).await.body;
        let has_counted = scrape.contains("majorityd_queue_items_total{event=\"put\"} 1\n");
        assert!(has_counted, "majorityd_queue_items_total is missing or wrong");
    }
    let scrape = daemon.get("/metrics", "").await.body;
    lists::check("metrics", &lines_of(&scrape));
}

#[tokio::test]
async fn released_paths_are_served() {
    let daemon = Daemon::start().await;
    for (path, part) in [
        ("/", "majorityd"),
        ("/livez", "ok"),
        ("/readyz", ""),
        ("/metrics", "majorityd_build_info"),
        ("/locks", "Locks"),
        ("/lock?name=report", "report"),
        ("/queues", "Queues"),
        ("/queue?name=mail", "mail"),
        ("/cluster", "Nodes"),
    ] {
        let answer = daemon.get(path, "").await;
        assert!(answer.code == 200 && answer.body.contains(part), "{path}: {} {}", answer.code, answer.body);
    }
}

#[tokio::test]
async fn proxies_may_use_public_names() {
    let daemon = Daemon::start().await;
    let browser = "Accept-Language: en\r\nSec-Fetch-Site: none\r\nSec-Fetch-Mode: navigate\r\n";
    for headers in ["", browser] {
        let headers = format!("Host: majorityd.example.com\r\n{headers}");
        for path in ["/", "/livez", "/readyz", "/metrics"] {
            assert_eq!(daemon.get(path, &headers).await.code, 200, "{path} with {headers}");
        }
    }
}
