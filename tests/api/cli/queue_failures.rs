//! `majorityd queue work` with commands that fail for good, hang or meet a deploy.

use std::io::Read as _;
use std::process::{Command, Stdio};

use harness::in_process::InProcess;
use rustix::process::Signal;
use serde_json::Value;

use super::{daemon, printed, signal};

/// Puts an item, and prepares its worker.
fn worker(daemon: &InProcess, flags: &[&str], script: &str) -> Command {
    assert!(daemon.command(&["queue", "put", "q", "x", "--id", "job"]).output().unwrap().status.success());
    let mut command = daemon.command(&[&["queue", "work", "q"], flags, &["--", "sh", "-c", script]].concat());
    command.env("MAJORITYD_CONSUMER", "pod-7").env("MAJORITYD_TOKEN", "the-secret-of-this-worker");
    command
}

fn stored(daemon: &InProcess) -> Value {
    let output = daemon.command(&["queue", "item", "q", "job", "-o", "json"]).output();
    serde_json::from_slice::<Value>(&output.unwrap().stdout).unwrap()["item"].take()
}

#[test]
fn dead_item_has_the_end_of_stderr_only_on_request() {
    // The background process holds the pipe.
    let script = "seq 9999 >&2; echo $MAJORITYD_TOKEN declined >&2; sleep 5 >&- & exit 65";
    for choice in [&[][..], &["--no-details"], &["--details"]] {
        let daemon = daemon();
        let flags = [&["--once", "--dead-exit-code=65"], choice].concat();
        let (_, text) = printed(worker(&daemon, &flags, script).output().unwrap());
        assert!(text.contains(r#"the command for "job" failed"#), "{text}");
        assert!(text.contains("1\n2\n") && text.contains("declined"), "{text}");
        let item = stored(&daemon);
        assert!(item["state"] == "ITEM_STATE_DEAD" && item["consumer"] == "pod-7", "{item}");
        let details = item["details"].as_str().unwrap_or_default();
        let is_wanted = choice == ["--details"];
        assert_eq!(item["reason"], "exit status 65");
        assert_eq!(item.to_string().contains("declined"), is_wanted, "{item}");
        assert_eq!(details.starts_with('…'), is_wanted, "{item}");
        assert_eq!(details.contains("in the log of the worker pod-7"), !is_wanted, "{item}");
        assert!(details.len() <= 2_048 + '…'.len_utf8() && !details.contains("secret"), "{item}");
    }
}

#[test]
fn concurrent_worker_logs_stderr_under_the_id() {
    let daemon = daemon();
    let script = r"seq 9999 >&2; printf 'declined\033[2J\n' >&2; exit 1";
    let (_, text) = printed(worker(&daemon, &["--once", "--concurrency=2"], script).output().unwrap());
    let (_, end) = text.split_once(r#"the end of stderr for "job":"#).expect(&text);
    assert!(end.contains("\n  | 9999\n  | declined\u{fffd}[2J\n") && !end.contains("| 1000\n"), "{end}");
}

#[test]
fn command_that_ignores_its_time_limit_is_killed() {
    let daemon = daemon();
    let output = worker(&daemon, &["--once", "--exit-code", "--timeout=1s"], "trap '' TERM; sleep 9999")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(124));
    let item = stored(&daemon);
    assert!(item["attempts"] == 1 && item["reason"] == "timed out after 1 s", "{item}");
}

#[test]
fn command_that_a_stop_ends_uses_no_attempt() {
    for (flags, signals) in
        [(&["--signal-at-stop"][..], &[Signal::TERM][..]), (&[], &[Signal::TERM, Signal::HUP])]
    {
        let daemon = daemon();
        let mut child = worker(&daemon, flags, "echo; sleep 9999").stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        signals.iter().for_each(|it| signal(&child, *it));
        child.wait().unwrap();
        let item = stored(&daemon);
        assert!(item["state"] == "ITEM_STATE_READY" && item["attempts"] != 1, "{item}");
    }
}

/// As with systemd's default `KillMode`.
#[test]
fn signal_to_worker_and_command_uses_no_attempt() {
    let daemon = daemon();
    assert!(worker(&daemon, &[], "kill $PPID $$").status().unwrap().success());
    let item = stored(&daemon);
    assert!(item["state"] == "ITEM_STATE_READY" && item["attempts"] != 1, "{item}");
}

#[test]
fn job_behind_a_wrapper_keeps_its_item_while_it_saves() {
    let daemon = daemon();
    let job = r#"sh -c "trap 'sleep 0.5; echo saved >&2; exit' TERM; echo; while :; do sleep 0.1; done"; :"#;
    let mut command = worker(&daemon, &["--signal-at-stop"], job);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    signal(&child, Signal::TERM);
    // Only a worker that still runs passes this on.
    assert!(printed(child.wait_with_output().unwrap()).1.contains("saved"));
}

#[test]
fn slow_reader_gets_all_of_stderr() {
    let daemon = daemon();
    let mut child = worker(&daemon, &["--once"], "seq 20000 >&2").stderr(Stdio::piped()).spawn().unwrap();
    let read = Command::new("sh").args(["-c", "sleep 7; cat"]).stdin(child.stderr.take().unwrap()).output();
    assert!(child.wait().unwrap().success() && printed(read.unwrap()).1.contains("\n20000"));
}
