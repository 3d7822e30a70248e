//! `majorityd queue`: runs the binary against a daemon in the test's process.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use harness::in_process::{InProcess, told};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{daemon, expect, json_of, no_daemon, signal};

/// A daemon with three embedded nodes, and commands that call it.
struct Stage {
    daemon: InProcess,
    folder: tempfile::TempDir,
}

impl Stage {
    fn new() -> Self {
        Self { daemon: daemon(), folder: tempfile::tempdir().unwrap() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.daemon.command(&[&["queue"], arguments].concat());
        command.current_dir(self.folder.path());
        command
    }

    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        told(self.command(arguments).output().unwrap())
    }

    /// Checks the exit code and a part of the output.
    fn expect(&self, arguments: &[&str], code: i32, expected: &str) {
        expect(self.command(arguments), code, expected);
    }

    fn json(&self, arguments: &[&str]) -> Value {
        json_of(self.command(arguments))
    }

    /// Leases the only ready item. Returns its id and lease id.
    fn reserve(&self, queue: &str) -> (String, String) {
        let items = self.json(&["reserve", queue, "--wait", "10s"]);
        let text = |name: &str| items["items"][0][name].as_str().unwrap().to_owned();
        (text("id"), text("leaseId"))
    }

    fn lines(&self, name: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.folder.path().join(name)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }
}

/// Bytes in JSON as text.
fn text(value: &Value) -> String {
    String::from_utf8(BASE64.decode(value.as_str().unwrap()).unwrap()).unwrap()
}

#[test]
fn items_are_put_reserved_and_acked() {
    let stage = Stage::new();
    stage.expect(&["reserve", "q"], 75, "the queue \"q\" has no ready item");
    stage.expect(&["put", "q", "late", "--id", "late", "--priority", "5"], 0, "late");
    stage.expect(
        &["put", "q", "first", "--id", "first", "--priority", "-1", "--attribute", "k=v=w"],
        0,
        "first",
    );
    stage.expect(&["put", "q", "other", "--id", "first"], 0, "already has the item \"first\"");
    assert_eq!(stage.json(&["put", "q", "x", "--id", "first"]), json!({ "id": "first", "duplicate": true }));
    stage.expect(&["put", "q", "hidden", "--delay", "1h"], 0, "");

    let items = stage.json(&["take", "q", "--max", "10", "--ttl", "1m"])["items"].clone();
    let seen: Vec<_> =
        items.as_array().unwrap().iter().map(|item| (&item["id"], text(&item["payload"]))).collect();
    assert_eq!(seen, [(&json!("first"), "first".to_owned()), (&json!("late"), "late".to_owned())]);
    let first = &items[0];
    assert_eq!(
        (&first["attempt"], &first["attributes"], &first["ttl"]),
        (&json!(1), &json!({ "k": "v=w" }), &json!("60s"))
    );
    assert!(first["fencingToken"].as_str().is_some_and(|token| token.len() > 9), "{first}");
    assert!(first["remaining"].as_str().is_some_and(|left| left.starts_with("59.")), "{first}");

    let lease = |at: usize| items[at]["leaseId"].as_str().unwrap();
    stage.expect(&["extend", "q", "first", lease(0)], 0, "remaining");
    stage.expect(&["ack", "q", "first", lease(0)], 0, "");
    stage.expect(&["ack", "q", "first", lease(0)], 1, "already done");
    stage.expect(&["extend", "q", "first", lease(0)], 1, "already done");
    stage.expect(&["ack", "q", "late", lease(0)], 1, "the lease has expired");
    stage.expect(&["nack", "q", "late", lease(1), "--delay", "0s", "--reason", "no\nluck"], 0, "");
    stage.expect(&["nack", "q", "late", lease(1)], 1, "the lease has expired");
    stage.expect(&["ack", "q", "nothing", lease(1)], 1, "no such item");
    stage.expect(&["ack", "q", "late", "no hex"], 64, "INVALID_LEASE_ID");
    stage.expect(&["put", "", "x"], 64, "INVALID_NAME");

    let item = stage.json(&["item", "q", "late"])["item"].clone();
    assert_eq!(
        (&item["state"], &item["reason"], &item["attempts"]),
        (&json!("ITEM_STATE_READY"), &json!("no\nluck"), &json!(1))
    );
    assert_eq!(item["leaseId"], Value::Null);
    stage.expect(&["item", "q", "late"], 0, r#"reason:        "no\nluck""#);
    stage.expect(&["item", "q", "first"], 0, "done");
    stage.expect(&["item", "q", "nothing"], 1, "NO_SUCH_ITEM");
    assert_eq!(stage.reserve("q").0, "late");
}

#[test]
fn payloads_can_be_any_bytes() {
    let stage = Stage::new();
    let bytes = [0xff, 0x00, b'\n'];
    std::fs::write(stage.folder.path().join("file"), bytes).unwrap();
    stage.expect(&["put", "q", "--file", "file", "--id", "file"], 0, "file");
    stage.expect(&["put", "q", "--file", "nothing"], 64, "can't read");
    let mut child = stage.command(&["put", "q", "-", "--id", "input"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(&bytes).unwrap();
    assert!(child.wait().unwrap().success());
    for id in ["file", "input"] {
        assert_eq!(stage.command(&["item", "q", id, "--raw"]).output().unwrap().stdout, bytes);
        assert_eq!(stage.json(&["item", "q", id])["item"]["payload"], json!("/wAK"));
        stage.expect(&["item", "q", id], 0, r#""\xff\x00\n""#);
    }
    let mut child = stage.command(&["put", "lines", "--lines"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"\xef\xbb\xbfone\r\n\r\nthree").unwrap();
    assert_eq!(told(child.wait_with_output().unwrap()).1.lines().count(), 3);
    let items = stage.json(&["reserve", "lines", "--max", "10"]);
    let payloads: Vec<_> =
        items["items"].as_array().unwrap().iter().map(|item| text(&item["payload"])).collect();
    assert_eq!(payloads, ["one", "", "three"]);
}

#[test]
fn operators_can_inspect_and_manage_queues() {
    let stage = Stage::new();
    stage.expect(&["stats", "q"], 1, "NO_SUCH_QUEUE");
    let configured = stage.json(&["configure", "q", "--max-attempts", "1", "--lease-ttl", "45s"]);
    let settings = &configured["settings"];
    assert_eq!((&settings["maxAttempts"], &settings["leaseTtl"]), (&json!(1), &json!("45s")));
    stage.expect(&["configure", "q", "--max-items", "2"], 0, "max items:      2");
    for id in ["a", "b"] {
        stage.expect(&["put", "q", "x", "--id", id], 0, id);
    }
    stage.expect(&["put", "q", "x"], 75, "QUEUE_FULL");
    for _ in 0..2 {
        let (id, lease) = stage.reserve("q");
        stage.expect(&["nack", "q", &id, &lease, "--reason", "never"], 0, "the item is dead now");
    }
    let queue = stage.json(&["get", "q"])["queue"].clone();
    assert_eq!(
        (&queue["ready"], &queue["dead"], &queue["settings"]["maxAttempts"]),
        (&json!("0"), &json!("2"), &json!(1))
    );
    stage.expect(&["stats", "q"], 0, "dead:            2");
    let dead = stage.json(&["dead", "q"])["items"].clone();
    assert_eq!(
        (&dead[0]["id"], &dead[0]["reason"], &dead[1]["id"]),
        (&json!("a"), &json!("never"), &json!("b"))
    );
    stage.expect(&["dead", "q"], 0, "never");
    stage.expect(&["redrive", "q", "a"], 0, "1 redriven");
    stage.expect(&["redrive", "q", "--all"], 0, "1 redriven");
    let listed = stage.json(&["ls", "q"])["queues"].clone();
    assert_eq!((&listed[0]["name"], &listed[0]["ready"]), (&json!("q"), &json!("2")));
    stage.expect(&["ls", "other"], 0, "NAME");
    stage.expect(&["purge", "q", "--state", "dead,delayed", "--yes"], 0, "0 deleted");
    stage.expect(&["purge", "q", "--state", "ready", "--yes"], 0, "2 deleted");
    stage.expect(&["put", "q", "x"], 0, "");
    stage.expect(&["delete", "q"], 64, "--yes");
    stage.expect(&["delete", "q", "--yes"], 0, "deleted the queue \"q\" with 1 items");
    stage.expect(&["delete", "q", "--yes"], 1, "NO_SUCH_QUEUE");
}

#[test]
fn operators_can_change_items_by_id_and_pause_queues() {
    let stage = Stage::new();
    stage.expect(&["put", "q", "soon", "--id", "a"], 0, "a");
    stage.expect(&["put", "q", "later", "--id", "b", "--delay", "1h", "--expires-after", "1h"], 0, "b");
    stage.expect(&["items", "q", "--payloads"], 0, "soon");
    let delayed = stage.json(&["items", "q", "--state", "delayed"])["items"].clone();
    assert_eq!((&delayed[0]["id"], delayed.as_array().unwrap().len()), (&json!("b"), 1));
    stage.expect(&["item", "q", "b"], 0, "expires in");
    stage.expect(&["items", "q", "--state", "ready", "--limit", "0"], 0, "ID");

    stage.expect(&["pause", "q"], 0, "paused \"q\"");
    stage.expect(&["get", "q"], 0, "paused");
    stage.expect(
        &["reserve", "q"],
        75,
        "the queue \"q\" is paused. To resume it: majorityd queue resume \"q\"",
    );
    stage.expect(&["ls"], 0, "paused");
    stage.expect(&["resume", "q"], 0, "resumed \"q\"");
    let (id, _) = stage.reserve("q");
    assert_eq!(id, "a");
    stage.expect(&["cancel", "q", "a", "b"], 1, "a: not changed: a consumer is working on it");
    stage.expect(&["cancel", "q", "a", "--even-if-leased"], 0, "a: cancelled");
    stage.expect(&["reschedule", "q", "a"], 1, "a: not changed: it is done");
    stage.expect(&["cancel", "q", "none"], 1, "there is no item none in queue q");
    stage.expect(&["pause", "none"], 1, "NO_SUCH_QUEUE");
}

#[test]
fn put_says_what_happened_to_an_item_with_the_same_id() {
    let stage = Stage::new();
    let again = |state: &str| stage.expect(&["put", "q", "x", "--id", "a"], 0, state);
    stage.expect(&["configure", "q", "--max-attempts", "1"], 0, "");
    stage.expect(&["put", "q", "x", "--id", "a", "--delay", "1h"], 0, "a");
    again("already has the item \"a\", which is delayed: nothing was put");
    stage.expect(&["reschedule", "q", "a"], 0, "");
    again("which is ready");
    let (id, lease) = stage.reserve("q");
    again("which is leased");
    stage.expect(&["nack", "q", &id, &lease], 0, "");
    again("which is dead: nothing was put. To deliver it again: majorityd queue redrive \"q\" \"a\"");
    stage.expect(&["cancel", "q", "a"], 0, "");
    stage.expect(&["put", "q", "x", "--id", "a"], 1, "whose item was cancelled (ITEM_REMOVED");
}

#[test]
fn worker_runs_each_item_and_retries_failures() {
    let stage = Stage::new();
    stage.expect(&["configure", "q", "--backoff-min", "0s", "--backoff-max", "0s"], 0, "");
    for id in ["a", "b", "c"] {
        stage.expect(&["put", "q", &format!("payload of {id}"), "--id", id], 0, id);
    }
    // The command for item b fails at its first attempt.
    let script = "echo \"$MAJORITYD_ITEM_ID $MAJORITYD_ATTEMPT $(cat)\" >> runs; \
                  [ \"$MAJORITYD_ITEM_ID $MAJORITYD_ATTEMPT\" != 'b 1' ] || exit 3";
    let (code, out, err) = stage.run(&["work", "q", "--drain", "--", "sh", "-c", script]);
    assert_eq!((code, out.as_str()), (0, ""), "{err}");
    assert!(err.contains("exit status 3"), "{err}");
    let mut runs = stage.lines("runs");
    runs.sort();
    assert_eq!(runs, ["a 1 payload of a", "b 1 payload of b", "b 2 payload of b", "c 1 payload of c"]);
    let queue = stage.json(&["get", "q"])["queue"].clone();
    assert_eq!((&queue["ready"], &queue["leased"], &queue["done"]), (&json!("0"), &json!("0"), &json!("3")));
    assert_eq!(stage.json(&["item", "q", "b"])["item"]["state"], json!("ITEM_STATE_DONE"));
}

#[test]
fn terminated_worker_finishes_running_commands() {
    let stage = Stage::new();
    stage.expect(&["put", "q", "x", "--id", "a"], 0, "a");
    let script = "echo started; while [ ! -e open ]; do sleep 0.02; done";
    let mut child = stage.command(&["work", "q", "--", "sh", "-c", script]).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(out.next().unwrap().unwrap(), "started");
    signal(&child, Signal::TERM);
    let mut err = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(err.next().unwrap().unwrap().contains("taking no more items"));
    stage.expect(&["put", "q", "x", "--id", "b"], 0, "b");
    std::fs::write(stage.folder.path().join("open"), "").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let states = ["a", "b"].map(|id| stage.json(&["item", "q", id])["item"]["state"].clone());
    assert_eq!(states, [json!("ITEM_STATE_DONE"), json!("ITEM_STATE_READY")]);
}

#[test]
fn next_daemon_is_called_if_one_is_unavailable() {
    let stage = Stage::new();
    let with = |endpoint: String, arguments: &[&str]| {
        told(stage.command(arguments).env("MAJORITYD_ENDPOINT", endpoint).output().unwrap())
    };
    let both = format!("{},http://{}", no_daemon(), stage.daemon.address);
    let (code, _, err) = with(both.clone(), &["put", "q", "x", "--id", "a"]);
    assert_eq!(code, 0, "{err}");
    assert_eq!(with(both, &["work", "q", "--once", "--", "true"]).0, 0);
    let (code, _, err) = with(no_daemon().to_owned(), &["put", "q", "x"]);
    assert!(code == 69 && err.contains("majorityd serve"), "{err}");
}
