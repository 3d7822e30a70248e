//! `majorityd status`: runs the binary against a daemon in the test's process.

use std::future::ready;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::Command;

use axum::body::Body;
use axum::routing::post;
use bytes::Bytes;
use harness::in_process::{InProcess, told};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt as _, Full};
use majorityd::config::{NodeAddress, Secret, Settings};
use majorityd::proto::v1;
use prost::Message as _;
use tokio::runtime::Runtime;
use tonic::service::Routes;

use super::{daemon, majorityd, no_daemon, no_server, serve};

/// A password that must never be printed.
const PASSWORD: &str = "hunter2";

/// A daemon, and commands that call it.
struct Stage {
    daemon: InProcess,
}

impl Stage {
    fn new() -> Self {
        Self { daemon: daemon() }
    }

    /// A daemon with passwords for Redis servers that do not exist.
    fn without_servers() -> Self {
        let mut settings = Settings::default();
        let server = no_server();
        let addresses = [
            format!("redis://me:{PASSWORD}@{server}"),
            format!("redis://:{PASSWORD}@{server}/1"),
            format!("redis://{server}/2"),
        ];
        settings.nodes.addresses = addresses.iter().map(|text| NodeAddress::parse(text).unwrap()).collect();
        settings.nodes.password = Some(Secret::new(PASSWORD));
        Self { daemon: InProcess::on_redis(&settings) }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.daemon.command(&[&["status"], arguments].concat())
    }

    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        told(self.command(arguments).output().unwrap())
    }

    fn json(&self) -> (i32, serde_json::Value) {
        let (code, out, err) = self.run(&["--json"]);
        let json: serde_json::Value =
            serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}{err}"));
        (code, json["status"].clone())
    }
}

#[test]
fn exit_code_and_headline_follow_the_nodes() {
    let stage = Stage::new();
    let (code, out, err) = stage.run(&[]);
    assert_eq!((code, err.as_str()), (0, ""), "{out}");
    assert!(
        out.contains("NODE  ADDRESS     CONNECTION  MEMBER  AVAILABLE") && out.contains("embedded:2"),
        "{out}"
    );
    assert!(out.starts_with("HEALTHY: 3 of 3 nodes available\n"), "{out}");
    assert!(out.contains("a cluster of 3 nodes was founded"), "{out}");

    stage.daemon.servers[2].stop();
    let (code, json) = stage.json();
    assert_eq!((code, &json["serves"], &json["counting"]), (3, &true.into(), &2.into()), "{json}");
    assert_eq!(json["nodes"][2]["connection"], "CONNECTION_STATE_UNREACHABLE", "{json}");
    assert_eq!(json["nodes"][0]["member"], "MEMBER_STATE_MEMBER", "{json}");
    let setting = serde_json::json!({ "key": "cluster.bootstrap", "value": "true" });
    assert!(json["daemon"]["settings"].as_array().unwrap().contains(&setting), "{json}");

    stage.daemon.servers[1].stop();
    let (code, out, _) = stage.run(&[]);
    assert_eq!(code, 4, "{out}");
    assert!(out.starts_with("DOWN: 1 of 3 nodes available, 2 needed.") && out.contains("node 1: "), "{out}");
}

/// `tests/servers/restarts.rs` tests servers that restart while the command waits.
#[test]
fn wait_ends_when_all_nodes_are_available_or_time_is_up() {
    let stage = Stage::new();
    let (code, out, err) = stage.run(&["--wait", "1m"]);
    assert_eq!((code, err.as_str()), (0, ""), "{out}");

    stage.daemon.servers[2].stop();
    let (code, out, err) = stage.run(&["--wait", "100ms"]);
    assert_eq!((code, err.as_str()), (3, ""), "{out}");
    assert!(out.starts_with("DEGRADED: 2 of 3 nodes available, 2 needed."), "{out}");
    assert_eq!(stage.run(&["--wait", "1m", "--watch"]).0, 64);
}

#[test]
fn watch_prints_one_json_object_per_change() {
    let stage = Stage::new();
    let mut child = stage.command(&["--watch", "--output", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<serde_json::Value>(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(next()["status"]["counting"], 3);
    stage.daemon.servers[0].stop();
    assert_eq!(next()["status"]["counting"], 2);
    // The command notices the closed pipe at the next change, and exits with the code of that
    // status.
    drop(lines);
    stage.daemon.servers[1].stop();
    let status = child.wait().unwrap();
    assert_eq!(status.code(), Some(4));
}

#[test]
fn passwords_of_servers_are_not_printed() {
    let stage = Stage::without_servers();
    let (code, text, _) = stage.run(&[]);
    assert_eq!(code, 4, "{text}");
    for address in [format!("redis://***@{}/1", no_server()), format!("redis://{}/2", no_server())] {
        assert!(text.contains(&address), "{text}");
    }
    let (code, json, _) = stage.run(&["--json"]);
    let settings: serde_json::Value = serde_json::from_str(&json).unwrap();
    let settings = settings["status"]["daemon"]["settings"].as_array().unwrap().clone();
    assert!(settings.contains(&serde_json::json!({ "key": "nodes.password", "value": "***" })), "{json}");
    assert_eq!(code, 4);
    for output in [text, json] {
        assert!(!output.contains(PASSWORD), "{output}");
    }
}

#[test]
fn missing_daemon_exits_with_1_and_usage_error_with_64() {
    let stage = Stage::new();
    let (code, out, err) = stage.run(&["--endpoint", no_daemon()]);
    assert_eq!((code, out.as_str()), (1, ""));
    assert!(err.contains(no_daemon()) && err.contains("majorityd serve"), "{err}");
    let (code, _, err) = stage.run(&["--watch", "--endpoint", no_daemon()]);
    assert_eq!(code, 1, "{err}");
    // If one daemon is unavailable, the command asks the next one.
    let both = format!("{},http://{}", no_daemon(), stage.daemon.address);
    assert_eq!(stage.run(&["--endpoint", &both]).0, 0);
    assert_eq!(stage.run(&["--fly"]).0, 64);
    assert_eq!(stage.run(&["--json", "--output", "text"]).0, 64);
}

/// A daemon that answers every call with this status, and with fields that this version does not know.
fn answering(status: v1::ClusterStatus) -> (SocketAddr, Runtime) {
    let mut status = status.encode_to_vec();
    // The field 1023 with the text "x".
    status.extend([0xfa, 0x3f, 1, b'x']);
    // `GetStatusResponse` has the status as its field 1.
    let mut answer = vec![0x0a];
    prost::encode_length_delimiter(status.len(), &mut answer).unwrap();
    answer.extend(status);
    // gRPC sends a flag, here for "not compressed", and the length before a message.
    let length = u32::try_from(answer.len()).unwrap().to_be_bytes();
    let message = Bytes::from([&[0], &length[..], &answer].concat());
    let answer = || async move {
        let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
        let body = Full::new(message).with_trailers(ready(Some(Ok(trailers))));
        ([(CONTENT_TYPE, "application/grpc")], Body::new(body))
    };
    serve(Routes::from(axum::Router::new().route("/majority.v1.ClusterService/GetStatus", post(answer))))
}

fn time(seconds: i64) -> Option<prost_types::Timestamp> {
    Some(prost_types::Timestamp { seconds, nanos: 0 })
}

/// The status of a healthy cluster.
fn healthy() -> v1::ClusterStatus {
    let node = |index| v1::NodeStatus {
        index,
        address: format!("redis://n{index}:6379"),
        connection: v1::ConnectionState::Ready.into(),
        member: v1::MemberState::Member.into(),
        counts: true,
        has_listed_memory: Some(true),
        round_trip: Some(prost_types::Duration { seconds: 0, nanos: 412_345 }),
        clock_offset: Some(prost_types::Duration { seconds: -3, nanos: -500_000_000 }),
        measure_time: time(1_800_000_100),
        server_version: "7.0.15".into(),
        ..v1::NodeStatus::default()
    };
    v1::ClusterStatus {
        cluster: "blue".into(),
        outdated_addresses: None,
        ttl_max_advice: None,
        node_count: 3,
        quorum: 2,
        counting: 3,
        serves: true,
        grants_locks: true,
        tolerates: Some(v1::Tolerance { stops: 1, memory_losses: 1 }),
        summary: "HEALTHY: 3 of 3 nodes available".into(),
        nodes: (0..3).map(node).collect(),
        events: vec![v1::ClusterEvent {
            number: 1,
            time: time(1_800_000_000),
            kind: v1::ClusterEventKind::Founded.into(),
            node: None,
            text: "a cluster of 3 nodes was founded".into(),
        }],
        daemon: Some(v1::DaemonStatus {
            version: "0.2.0".into(),
            proposer_id: "00c0ffee00c0ffee".into(),
            start_time: time(1_799_999_999),
            settings: vec![v1::Setting { key: "cluster.name".into(), value: "blue".into() }],
        }),
        level: Some(v1::ClusterLevel { level: 2, supported: 2, ..Default::default() }),
    }
}

/// Scripts may rely on every character.
#[test]
fn output_for_an_answer_stays_the_same() {
    let mut degraded = healthy();
    degraded.counting = 2;
    degraded.summary =
        "DEGRADED: 2 of 3 nodes available, 2 needed. One more failure stops the service.".into();
    degraded.nodes[1] = v1::NodeStatus {
        index: 1,
        address: "redis://n1:6379".into(),
        connection: v1::ConnectionState::Unreachable.into(),
        member: v1::MemberState::Out.into(),
        problem: "Connection refused\u{1b}[2J".into(),
        missed_records: 17,
        ..v1::NodeStatus::default()
    };
    degraded.nodes[2].member = v1::MemberState::Joining.into();
    degraded.nodes[2].join = Some(v1::JoinProgress {
        wiping: false,
        merged_records: 12,
        expected_records: Some(40),
        time_left: None,
    });
    degraded.events.push(v1::ClusterEvent {
        number: 2,
        time: None,
        kind: v1::ClusterEventKind::MemoryLost.into(),
        node: Some(2),
        text: "it restarted".into(),
    });
    let with_level = |outdated: &[&str]| {
        let outdated_daemons = outdated.iter().map(|&daemon| daemon.into()).collect();
        let level = Some(v1::ClusterLevel { level: 1, supported: 2, outdated_daemons, ..Default::default() });
        v1::ClusterStatus { level, ..healthy() }
    };
    // A later version may have further values.
    let mut newer = degraded.clone();
    (newer.nodes[0].connection, newer.nodes[0].member, newer.events[0].kind) = (99, 99, 99);

    let mut printed = String::new();
    let mut print = |title: &str, format: &str, endpoint: &str| {
        let status = majorityd(&["status", "--output", format, "--endpoint", endpoint]).output().unwrap();
        let (code, out, err) = told(status);
        let err = err.replace(no_server(), "HOST:PORT");
        printed += &format!("=== {title}, {format}: exit code {code}\n{out}{err}");
    };
    for (title, status, formats) in [
        ("healthy", healthy(), &["text"][..]),
        ("one node is gone", degraded, &["text"]),
        ("all daemons are upgraded", with_level(&[]), &["text"]),
        ("two daemons are not upgraded", with_level(&["a (0.1.0)", "b (0.1.0)"]), &["text"]),
        ("newer daemon", newer, &["text", "json"]),
        ("no field is set", v1::ClusterStatus::default(), &["text", "json"]),
    ] {
        let (address, _runtime) = answering(status);
        formats.iter().for_each(|format| print(title, format, &format!("http://{address}")));
    }
    print("no daemon", "text", no_daemon());
    let expected = include_str!("status.txt");
    assert!(printed == expected, "this is not what tests/api/cli/status.txt has:\n{printed}");
}
