//! `majorityd bench`: runs the binary against a daemon in the test's process. No test judges the
//! speed.

use harness::in_process::{InProcess, told};
use serde_json::{Value, json};

use super::{daemon, majorityd, no_daemon};

/// Runs a short load test. On a busy machine that may complete no call, so then it runs a longer one.
fn report_of(daemon: &InProcess, arguments: &[&str]) -> Value {
    let mut report = Value::Null;
    for duration in ["300ms", "3s", "30s"] {
        let options = ["--duration", duration, "--warm-up", "50ms", "--output", "json"];
        let output = daemon.command(&[&["bench"], arguments, &options].concat()).output().unwrap();
        let (code, out, err) = told(output);
        assert_eq!(code, 0, "{arguments:?}: {out} {err}");
        report = serde_json::from_str(&out).unwrap();
        if report["done"] != json!(0) {
            break;
        }
    }
    report
}

#[test]
fn every_operation_works_and_cleans_up() {
    let daemon = daemon();
    for operation in ["locks", "get", "set", "cas", "increment", "queue", "consume", "jobs", "ping"] {
        let prefix = format!("b/{operation}/");
        let report =
            report_of(&daemon, &[operation, "--callers", "5", "--connections", "2", "--prefix", &prefix]);
        assert_eq!((&report["operation"], &report["failed"]), (&json!(operation), &json!({})), "{report}");
        assert!(report["done"].as_u64().unwrap() > 0, "{report}");
        let latency = &report["latency_us"];
        let [p50, p99, max] = ["p50", "p99", "max"].map(|part| latency[part].as_u64().unwrap());
        assert!(0 < p50 && p50 <= p99 && p99 <= max, "{report}");
    }
    let (code, out, _) = told(daemon.command(&["lock", "ls", "--output", "json"]).output().unwrap());
    assert_eq!((code, out.contains("b/")), (0, false), "a lock is still held: {out}");
    for queue in ["b/queue/0", "b/consume/0", "b/jobs/0"] {
        let (code, _, err) = told(daemon.command(&["queue", "stats", queue]).output().unwrap());
        assert_eq!(
            (code, err.contains("NO_SUCH_QUEUE")),
            (1, true),
            "the queue {queue} was not deleted: {err}"
        );
    }
}

#[test]
fn callers_can_share_streams() {
    let daemon = daemon();
    for operation in ["locks", "queue", "consume"] {
        let report = report_of(&daemon, &[operation, "--session", "--callers", "48", "--names", "3"]);
        assert_eq!(report["failed"], json!({}), "{report}");
        assert!(report["done"].as_u64().unwrap() > 0, "{report}");
    }
}

#[test]
fn drain_takes_each_item_of_the_backlog_and_says_when_none_is_left() {
    let arguments =
        ["bench", "drain", "--backlog=3", "--callers=1", "--warm-up=0s", "--duration=1s", "--rate=5"];
    let output = daemon().command(&[&arguments[..], &["--output=json"]].concat()).output().unwrap();
    let (_, out, err) = told(output);
    let report: Value = serde_json::from_str(&out).expect(&err);
    // A busy machine may send fewer than the five calls.
    let failed = report["failed"]["no item is left: raise --backlog"].as_u64().unwrap_or(0);
    let sent = 5 - report["missed"].as_u64().unwrap();
    assert_eq!((&report["done"], failed), (&json!(sent.min(3)), sent.saturating_sub(3)), "{report}");
}

#[test]
fn callers_can_compete_for_one_lock() {
    let report = report_of(&daemon(), &["locks", "--callers", "8", "--names", "1"]);
    assert_eq!((&report["names"], &report["failed"]), (&json!(1), &json!({})), "{report}");
    assert!(report["done"].as_u64().unwrap() > 0, "{report}");
}

#[test]
fn calls_not_sent_in_time_are_reported() {
    // No machine reaches this rate, so some calls are always missed.
    let report = report_of(&daemon(), &["set", "--callers", "2", "--rate", "1000000"]);
    assert!(report["missed"].as_u64().unwrap() > 0, "{report}");
}

#[test]
fn text_output_has_progress_and_a_summary() {
    let arguments = ["bench", "ping", "--callers", "2", "--duration", "1500ms", "--warm-up", "0s"];
    let (code, out, err) = told(daemon().command(&arguments).output().unwrap());
    assert_eq!(code, 0, "{err}");
    assert!(out.contains("ping: 2 callers on 4 connections") && out.contains("p99.9"), "{out}");
    assert!(err.contains("1 s") && err.contains("/s"), "{err}");
}

#[test]
fn failures_are_reported_with_their_reason() {
    let daemon = daemon();
    let too_large = ["bench", "set", "--payload", "2000000", "--callers", "1", "--duration", "1s"];
    let (code, out, _) = told(daemon.command(&too_large).output().unwrap());
    assert!(code == 1 && out.contains("TOO_LARGE"), "{code} {out}");
}

#[test]
fn missing_daemon_exits_with_69() {
    let output = majorityd(&["bench", "ping", "--endpoint", no_daemon()]).output().unwrap();
    let (code, _, err) = told(output);
    assert!(code == 69 && err.contains(no_daemon()), "{code} {err}");
}
