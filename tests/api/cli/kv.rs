//! `majorityd kv`: runs the binary against a daemon in the test's process.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use harness::in_process::{InProcess, told};
use harness::terminal::Terminal;
use majorityd::config::Settings;
use serde_json::{Value, json};

use super::{expect, json_of, no_daemon};

/// A daemon with three embedded nodes, and commands that call it.
struct Stage {
    daemon: InProcess,
}

impl Stage {
    fn new() -> Self {
        let mut settings = Settings::default();
        // Watches must work without this regular check: writes are announced, and expiry times are
        // known.
        settings.keys.look_interval = Duration::from_secs(3_600);
        Self { daemon: InProcess::embedded(&settings) }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.daemon.command(&[&["kv"], arguments].concat())
    }

    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        told(self.command(arguments).output().unwrap())
    }

    fn json(&self, arguments: &[&str]) -> Value {
        json_of(self.command(arguments))
    }
}

/// Bytes in JSON as text.
fn text(value: &Value) -> String {
    String::from_utf8(BASE64.decode(value.as_str().unwrap()).unwrap()).unwrap()
}

#[test]
fn keys_are_written_read_listed_and_deleted() {
    let stage = Stage::new();
    let says = |arguments: &[&str], code, expected| expect(stage.command(arguments), code, expected);
    says(&["get", "a"], 1, "the key \"a\" has no value");
    says(&["set", "a", "hello"], 0, "version ");
    says(&["get", "a"], 0, "hello");
    says(&["set", "a", "x", "--absent"], 1, "PRECONDITION_FAILED");
    says(&["set", "new", "x", "--present"], 1, "PRECONDITION_FAILED");
    says(&["set", "a", "x", "--absent", "--present"], 64, "cannot be used with");
    let version = stage.json(&["get", "a"])["keyValue"]["version"].as_str().unwrap().to_owned();
    says(&["set", "a", "second", "--version", &version], 0, "version ");
    says(&["set", "a", "third", "--version", &version], 1, "PRECONDITION_FAILED");
    says(&["incr", "n"], 0, "1");
    says(&["incr", "n", "-43"], 0, "-42");
    says(&["incr", "m", "2", "--initial", "-5"], 0, "-3");
    says(&["incr", "a"], 1, "NOT_AN_INTEGER");
    says(&["touch", "a", "--ttl", "1h"], 0, "version ");
    says(&["touch", "nothing"], 1, "the key \"nothing\" has no value");
    says(&["ls", "n", "--values"], 0, "-42");
    says(&["del", "n"], 0, "deleted");
    says(&["rm", "n"], 1, "the key \"n\" has no value");
    says(&["get", ""], 64, "key must not be empty");
    let listed = stage.json(&["ls", "--values"])["keys"].clone();
    let names: Vec<_> =
        listed.as_array().unwrap().iter().map(|key| (&key["key"], text(&key["value"]))).collect();
    assert_eq!(names, [(&json!("a"), "second".to_owned()), (&json!("m"), "-3".to_owned())]);
    assert!(listed[0]["remaining"].as_str().is_some_and(|left| left.starts_with("35")), "{listed}");
    assert_eq!(listed[1]["remaining"], Value::Null);
}

#[test]
fn values_can_be_any_bytes() {
    let stage = Stage::new();
    let bytes = [0xff, 0x00, b'\n'];
    let mut child = stage.command(&["set", "bin", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(&bytes).unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(stage.command(&["get", "bin", "--raw"]).output().unwrap().stdout, bytes);
    assert_eq!(stage.command(&["get", "bin"]).output().unwrap().stdout, b"\xff\0\n\n");
    assert_eq!(stage.json(&["get", "bin"])["keyValue"]["value"], json!("/wAK"));
}

#[test]
fn get_replaces_bytes_only_for_a_terminal() {
    let stage = Stage::new();
    stage.run(&["set", "k", "a\tb"]);
    assert_eq!(stage.run(&["get", "k"]), (0, "a\tb\n".to_owned(), String::new()));
    let mut terminal = Terminal::shell(&stage.daemon);
    terminal.type_until("$MAJORITYD kv get k | tr '\\t' -\n", "a-b");
    terminal.type_until("$MAJORITYD kv get k\n", "use --raw");
}

#[test]
fn write_under_a_lock_is_fenced() {
    let stage = Stage::new();
    let set = |token: &str| {
        let mut command = stage.command(&["set", "a", token]);
        command.env("MAJORITYD_LOCK_NAME", "job").env("MAJORITYD_FENCING_TOKEN", token);
        told(command.output().unwrap())
    };
    assert_eq!(set("7").0, 0);
    let (code, _, err) = set("6");
    assert_eq!(code, 1);
    assert!(err.contains("FENCED") && err.contains("under token 7"), "{err}");
    assert_eq!(set("7").0, 0, "the same holder can write again");

    // `queue work` sets the fencing token of an item. It is not used as the token of a lock.
    let set = |arguments: &[&str]| {
        let mut command = stage.command(&[&["set", "b", "x"], arguments].concat());
        told(command.env("MAJORITYD_FENCING_TOKEN", "5").output().unwrap())
    };
    assert_eq!(set(&[]).0, 0);
    let (code, _, err) = set(&["--fence-lock", "other"]);
    assert!(code == 64 && err.contains("no fencing token for the lock"), "{err}");
}

#[test]
fn only_a_lock_with_one_holder_fences_writes() {
    let stage = Stage::new();
    let kv = |key: &str| format!("{} kv set {key} x", env!("CARGO_BIN_EXE_majorityd"));
    for (key, lock, words, flag, is_fenced) in [
        ("exclusive", "a", "a --", "", true),
        ("limit-1", "b", "b --limit 1 --", "", true),
        ("limit-2", "c", "c --limit 2 --", "", false),
        ("shared", "d", "d --shared --", "", false),
        ("switched-off", "e", "e --", "--no-fence", false),
        // The innermost lock counts.
        ("inside", "f", "c --limit 2 -- majorityd lock f --", "", true),
        ("around", "g", "a -- majorityd lock g --shared --", "", false),
        // The user names the token, so it counts.
        ("by-hand", "c", "c --limit 2 --", "--fence-lock c --fence-token 7", true),
    ] {
        let words = words.replace("majorityd", env!("CARGO_BIN_EXE_majorityd"));
        let words = format!("lock {words} {} {flag}", kv(key));
        let words: Vec<&str> = words.split_whitespace().collect();
        let (code, _, err) = told(stage.daemon.command(&words).output().unwrap());
        assert_eq!(code, 0, "{key}: {err}");
        // An earlier holder of the lock writes late.
        let late = stage.run(&["set", key, "late", "--fence-lock", lock, "--fence-token", "1"]);
        assert_eq!((late.0, late.2.contains("FENCED")), (i32::from(is_fenced), is_fenced), "{key}: {late:?}");
    }
}

#[test]
fn watch_prints_current_values_then_changes() {
    let stage = Stage::new();
    stage.run(&["set", "w/1", "one"]);
    let mut child = stage.command(&["watch", "--prefix", "w/", "-o", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let first = next();
    assert_eq!(text(&first["value"]["keyValue"]["value"]), "one");
    assert!(next()["synced"].is_object());
    stage.run(&["set", "elsewhere", "x"]);
    stage.run(&["set", "w/2", "two", "--ttl", "1s"]);
    let second = next();
    assert_eq!(text(&second["value"]["keyValue"]["value"]), "two");
    // The key expires after one second.
    let removed = next();
    assert_eq!((&removed["removed"]["key"], &removed["removed"]["missed"]), (&json!("w/2"), &json!("0")));
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn next_daemon_is_called_if_one_is_unavailable() {
    let stage = Stage::new();
    let mut command = stage.command(&["set", "a", "x"]);
    command.env("MAJORITYD_ENDPOINT", format!("{},http://{}", no_daemon(), stage.daemon.address));
    assert_eq!(told(command.output().unwrap()).0, 0);
    let mut command = stage.command(&["get", "a"]);
    command.env("MAJORITYD_ENDPOINT", no_daemon());
    assert_eq!(told(command.output().unwrap()).0, 69);
}

#[test]
fn script_for_the_flat_json_is_refused_before_it_writes() {
    let stage = Stage::new();
    let run = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        told(stage.daemon.command(&words).env("MAJORITYD_JSON", "0").output().unwrap())
    };
    for line in ["kv set k v -o json", "kv -o JSON set k v", "queue put q x --json", "status --json"] {
        let (code, out, err) = run(line);
        assert_eq!((code, out.as_str()), (64, ""), "{line}: {err}");
        assert!(err.contains("MAJORITYD_JSON=0") && err.contains("@base64d"), "{line}: {err}");
    }
    assert_eq!([run("kv get k").0, run("queue get q").0], [1, 1]);
    assert_eq!(run("kv set k v").0, 0, "the variable never had an effect on text");
}
