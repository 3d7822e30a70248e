//! Commands behind a proxy that cuts their connections, or delays an answer.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use harness::in_process::{InProcess, told};
use harness::relay::Relay;
use harness::waiting::{PATIENCE, now};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, Full};
use majorityd::proto::v1;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::Code;
use tonic::service::Routes;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;

use super::{daemon, expect, majorityd, printed, serve, signal};

struct Stage {
    daemon: InProcess,
    relay: Relay,
    folder: TempDir,
}

/// A command that is killed when it is dropped.
struct Running(Child);

impl Stage {
    fn new() -> Self {
        let daemon = daemon();
        Self { relay: Relay::to(daemon.address), daemon, folder: tempfile::tempdir().unwrap() }
    }

    /// Starts a command at this endpoint. `script` is what it runs, if any.
    fn start_at(&self, endpoint: &str, words: &str, script: &str) -> Running {
        let mut command = self.daemon.command(&words.split(' ').collect::<Vec<_>>());
        if !script.is_empty() {
            command.args(["--", "sh", "-c", script]);
        }
        command.env("MAJORITYD_ENDPOINT", endpoint).current_dir(&self.folder).stdin(Stdio::null());
        Running(command.spawn().unwrap())
    }

    fn behind_relay(&self, words: &str, script: &str) -> Running {
        self.start_at(&self.relay.url, words, script)
    }

    fn direct(&self, words: &str, script: &str) -> Running {
        self.start_at(&format!("http://{}", self.daemon.address), words, script)
    }

    /// The output of a command that calls the daemon directly.
    fn run(&self, words: &str) -> String {
        told(self.daemon.command(&words.split(' ').collect::<Vec<_>>()).output().unwrap()).1
    }

    /// Repeats a command until its output has this text, with single spaces.
    fn until(&self, words: &str, text: &str) {
        until(text, || self.run(words).split_whitespace().collect::<Vec<_>>().join(" ").contains(text));
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).unwrap_or_default()
    }
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = now() + PATIENCE;
    while !condition() {
        assert!(now() < deadline, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Running {
    /// Waits for the end. Returns the exit code and stderr.
    fn end(&mut self) -> (Option<i32>, String) {
        let mut messages = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut messages).unwrap();
        (self.0.wait().unwrap().code(), messages)
    }

    fn lines(&mut self) -> impl FnMut() -> String + use<> {
        let mut lines = BufReader::new(self.0.stdout.take().unwrap()).lines();
        move || lines.next().expect("the command has ended").unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn waiter_keeps_its_turn(names: &str, messages: &str) {
    let stage = Stage::new();
    let holder = stage.direct("lock job", "");
    stage.until("lock get job", "fencing token");
    let mut first = stage.behind_relay(&format!("lock run {names} --wait 1m"), "echo first >>order");
    stage.until("lock get job", "waiters: 1");
    let mut second = stage.direct("lock job --wait 1m", "echo second >>order");
    stage.until("lock get job", "waiters: 2");
    for _ in 0..3 {
        stage.relay.cut(|| stage.until("lock get job", "waiters: 1"));
        stage.until("lock get job", "waiters: 2");
    }
    signal(&holder.0, Signal::TERM);
    assert_eq!(first.end(), (Some(0), messages.to_owned()));
    assert_eq!((second.end().0, stage.file("order").as_str()), (Some(0), "first\nsecond\n"));
}

#[test]
fn waiter_for_one_lock_keeps_its_turn() {
    waiter_keeps_its_turn("job", "majorityd: waiting for the lock \"job\", first in the queue\n");
}

#[test]
fn waiter_for_several_locks_keeps_its_turn() {
    waiter_keeps_its_turn("a job", "");
}

#[test]
fn holder_notices_a_forced_release_after_a_cut() {
    let stage = Stage::new();
    // The next extension is due after 100 s.
    let script = "echo $MAJORITYD_FENCING_TOKEN >token; sleep 60";
    let mut holder = stage.behind_relay("lock job --ttl 5m", script);
    until("the token", || stage.file("token").ends_with('\n'));
    stage.relay.cut(|| {});
    stage.relay.cut(|| {});
    stage.run(&format!("lock release job --fencing-token {}", stage.file("token").trim()));
    let (code, messages) = holder.end();
    assert!(code == Some(76) && !messages.contains("lost before the command ended"), "{code:?} {messages}");
}

#[test]
fn key_watch_prints_each_change_once() {
    let stage = Stage::new();
    stage.run("kv set a 1");
    stage.run("kv set b 1");
    stage.run("kv set c 1");
    let mut watch = stage.behind_relay("kv watch --prefix=", "");
    let mut next = watch.lines();
    let mut expect = |start: &str| {
        let line = next();
        assert!(line.starts_with(start), "{line:?} instead of {start:?}");
    };
    ["a = 1", "b = 1", "c = 1", "-- end"].into_iter().for_each(&mut expect);
    stage.relay.cut(|| drop([stage.run("kv del a"), stage.run("kv set b 2")]));
    ["b = 2", "a was removed"].into_iter().for_each(&mut expect);
    stage.relay.cut(|| {});
    stage.run("kv set d 1");
    expect("d = 1");
    signal(&watch.0, Signal::KILL);
    assert_eq!(watch.end().1, "");
}

#[test]
fn status_watch_prints_each_change_once() {
    let stage = Stage::new();
    let mut watch = stage.behind_relay("status --watch -o json", "");
    let mut next = watch.lines();
    let mut status = || {
        let mut status = serde_json::from_str::<serde_json::Value>(&next()).unwrap()["status"].take();
        for node in status["nodes"].as_array_mut().unwrap() {
            ["roundTrip", "clockOffset", "measureTime"].into_iter().for_each(|field| _ = node[field].take());
        }
        status
    };
    let mut last = status();
    assert_eq!(last["counting"], 3);
    let mut repeats = 0;
    // Other parts of the status may change first.
    let mut expect = |counting: u64| {
        while last["counting"] != counting {
            let before = std::mem::replace(&mut last, status());
            repeats += usize::from(before == last);
        }
    };
    stage.relay.cut(|| stage.daemon.servers[0].stop());
    expect(2);
    stage.relay.cut(|| {});
    stage.relay.let_connect();
    stage.daemon.servers[1].stop();
    expect(1);
    // On a busy machine, a cut can come before the first message, or an attempt to connect can time out.
    signal(&watch.0, Signal::KILL);
    let errors = watch.end().1.lines().filter(|line| line.starts_with("majorityd: ")).count();
    assert!(repeats <= errors, "the same status was printed twice, without an error in between");
}

#[test]
fn waits_for_an_item_and_for_its_result_go_on() {
    let stage = Stage::new();
    let mut reserve = stage.behind_relay("queue reserve mail --wait 1m --ttl 20s -o json", "");
    let mut result = stage.behind_relay("queue item mail a --wait 1m --result", "");
    (0..3).for_each(|_| stage.relay.cut(|| {}));
    // Until the daemon has noticed a cut, it may lease the item to the call that was cut.
    stage.relay.cut(|| std::thread::sleep(Duration::from_millis(200)));
    stage.run("queue put mail x --id a");
    assert_eq!(reserve.end(), (Some(0), String::new()));
    let reserved: serde_json::Value = serde_json::from_reader(reserve.0.stdout.take().unwrap()).unwrap();
    stage.run(&format!(
        "queue ack mail a {} --result sent",
        reserved["items"][0]["leaseId"].as_str().unwrap()
    ));
    assert_eq!((result.end(), result.lines()().as_str()), ((Some(0), String::new()), "sent"));
}

#[test]
fn worker_goes_on_and_takes_no_more_than_it_can_run() {
    let stage = Stage::new();
    stage.run("queue put mail x --id a");
    let script = "echo $MAJORITYD_ITEM_ID >>started; until [ -e open ]; do sleep 0.05; done";
    let mut worker = stage.behind_relay("queue work mail --concurrency 1 --ttl 6s", script);
    until("the first command", || stage.file("started") == "a\n");
    stage.run("queue put mail x --id b");
    // Each extension opens a connection, so this takes longer than the lease.
    (0..4).for_each(|_| stage.relay.cut(|| {}));
    stage.until("queue item mail b", "state: ready");
    std::fs::write(stage.folder.path().join("open"), "").unwrap();
    stage.until("queue item mail b", "state: done");
    signal(&worker.0, Signal::TERM);
    let (code, messages) = worker.end();
    assert_eq!((code, stage.file("started").as_str()), (Some(0), "a\nb\n"), "{messages}");
    assert!(!messages.contains("again") && !messages.contains("can't"), "{messages}");
}

/// Answers the first call with `answer(0)`, and so on. Returns its endpoint.
pub fn scripted(answer: impl Fn(usize) -> Response + Clone + Send + Sync + 'static) -> (String, Runtime) {
    let calls = Arc::new(AtomicUsize::new(0));
    let handler = move || std::future::ready(answer(calls.fetch_add(1, Ordering::SeqCst)));
    let (address, runtime) = serve(Routes::from(axum::Router::new().fallback(handler)));
    (format!("--endpoint={address}"), runtime)
}

/// A proxy for a daemon. `before` gets the number of each call, from 0, and its path. It may answer in the daemon's place.
pub fn watched(
    daemon: &InProcess,
    before: impl Fn(usize, &str) -> Option<Response> + Clone + Send + Sync + 'static,
) -> (String, Runtime) {
    let calls = Arc::new(AtomicUsize::new(0));
    let daemon = Endpoint::from_shared(format!("http://{}", daemon.address)).unwrap();
    let handler = move |request: axum::extract::Request| async move {
        if let Some(answer) = before(calls.fetch_add(1, Ordering::SeqCst), request.uri().path()) {
            return answer;
        }
        let channel = daemon.connect().await.unwrap();
        channel.oneshot(request.map(tonic::body::Body::new)).await.unwrap().map(Body::new)
    };
    let (address, runtime) = serve(Routes::from(axum::Router::new().fallback(handler)));
    (format!("--endpoint={address}"), runtime)
}

pub fn error_page() -> Response {
    (StatusCode::BAD_GATEWAY, "<html>no daemon</html>").into_response()
}

/// Messages, and an end without a reason.
pub fn messages(messages: &[impl prost::Message], end: Code) -> Response {
    let mut body = Vec::new();
    for message in messages {
        // A flag for "not compressed", and the length.
        body.push(0);
        body.extend(u32::try_from(message.encoded_len()).unwrap().to_be_bytes());
        body.extend(message.encode_to_vec());
    }
    let status = (HeaderName::from_static("grpc-status"), HeaderValue::from(i32::from(end)));
    let trailers = std::future::ready(Some(Ok(HeaderMap::from_iter([status]))));
    let body = Full::new(Bytes::from(body)).with_trailers(trailers);
    ([(CONTENT_TYPE, "application/grpc")], Body::new(body)).into_response()
}

#[test]
fn worker_takes_no_error_page_for_a_daemon() {
    let (endpoint, _runtime) = scripted(|_| error_page());
    let (code, text) =
        printed(majorityd(&["queue", "work", "mail", &endpoint, "--", "true"]).output().unwrap());
    assert!(code == 69 && text.contains("502") && !text.contains("connected again"), "{code} {text}");
}

#[test]
fn write_is_repeated_after_an_error_page() {
    let sum = || messages(&[v1::IncrementResponse { number: 7, ..Default::default() }], Code::Ok);
    let (endpoint, _runtime) = scripted(move |call| if call == 0 { error_page() } else { sum() });
    expect(majorityd(&["kv", "incr", "a", &endpoint]), 0, "7");
}

#[test]
fn refusal_after_a_lost_answer_leaves_the_outcome_unknown() {
    use tonic_types::{ErrorDetails, StatusExt as _};
    let (endpoint, _runtime) = scripted(|call| {
        let details =
            ErrorDetails::with_error_info("NO_QUORUM", "majorityd", std::collections::HashMap::new());
        let refusal = tonic::Status::with_error_details(Code::Unavailable, "no quorum", details);
        if call == 0 { error_page() } else { refusal.into_http() }
    });
    expect(majorityd(&["kv", "incr", "a", &endpoint]), 69, "outcome is unknown");
}

#[test]
fn export_that_is_cut_begins_again_or_fails() {
    let answer = |call| {
        let lock = v1::BackupLock { name: "a".into(), highest_token: 1 };
        let record = Some(v1::BackupRecord { record: Some(v1::backup_record::Record::Lock(lock)) });
        let heartbeat = v1::ExportResponse { heartbeat: Some(v1::Heartbeat {}), ..Default::default() };
        let first = v1::ExportResponse { record, ..Default::default() };
        match call {
            0 => messages(&[heartbeat, first], Code::Ok),
            1 => messages(&[heartbeat, first], Code::Cancelled),
            _ => messages(&[first.clone(), heartbeat, v1::ExportResponse { last: true, ..first }], Code::Ok),
        }
    };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let (endpoint, _runtime) = scripted(answer);
    expect(majorityd(&["export", file.to_str().unwrap(), &endpoint]), 0, "Exported 2 records");
    let (endpoint, _runtime) = scripted(answer);
    expect(majorityd(&["export", &endpoint]), 69, "no new backup");
}

#[test]
fn purge_goes_on_after_a_cut() {
    let (endpoint, _runtime) = scripted(|call| match call {
        0 | 1 => {
            std::thread::sleep(Duration::from_millis(600));
            tonic::Status::deadline_exceeded("upstream request timeout").into_http()
        }
        _ => messages(&[v1::PurgeResponse { purged: 3, ..Default::default() }], Code::Ok),
    });
    let (code, text) = printed(majorityd(&["queue", "purge", "mail", "--yes", &endpoint]).output().unwrap());
    assert!(code == 0 && text.contains("3 deleted") && text.contains("cut and repeated"), "{code} {text}");
}

#[test]
fn wait_goes_on_after_a_grant_that_came_too_late() {
    let stage = Stage::new();
    let mut late = stage.behind_relay("lock overdue --ttl 3s --wait 10m", "echo late >>log");
    let other = async { stage.direct("lock overdue --wait 10m", "echo other >>log").end() };
    Runtime::new().unwrap().block_on(stage.relay.delay(other));
    let (code, messages) = late.end();
    assert_eq!((code, stage.file("log").as_str()), (Some(0), "other\nlate\n"), "{messages}");
}

/// After a wait, the client extends the lease before the command has the lock.
#[test]
fn signal_during_the_first_extension_releases_the_lock() {
    let stage = Stage::new();
    stage.relay.spare_one();
    stage.run("lock overdue --min-hold 5s -- true");
    let mut waiter = stage.behind_relay("lock overdue --ttl 9s --wait 10m --lost-delay 1h", "true");
    let interrupt = async {
        signal(&waiter.0, Signal::INT);
        stage.direct("lock overdue --wait 1m", "true").end()
    };
    let (code, messages) = Runtime::new().unwrap().block_on(stage.relay.delay(interrupt));
    assert_eq!(code, Some(0), "{messages}");
    waiter.end();
}
