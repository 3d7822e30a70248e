//! `majorityd queue work` with `queue then` and `--drain`, on a daemon in the test's process.

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStderr, Command};

use harness::in_process::{InProcess, told};
use rustix::process::Signal;

use super::{daemon, expect, json_of, signal};

struct Stage {
    daemon: InProcess,
    folder: tempfile::TempDir,
}

impl Stage {
    fn new() -> Self {
        Self { daemon: daemon(), folder: tempfile::tempdir().unwrap() }
    }

    fn command(&self, line: &str) -> Command {
        self.daemon.command(&line.split(' ').collect::<Vec<_>>())
    }

    /// The output of a command that has to succeed.
    fn run(&self, line: &str) -> String {
        let (code, out, err) = told(self.command(line).output().unwrap());
        assert_eq!(code, 0, "{line}: {err}");
        out
    }

    /// A worker whose script has `queue then` as `next`.
    fn work(&self, options: &str, script: &str) -> Command {
        let mut command = self.command(&format!("queue work {options} -- sh -ec"));
        let binary = command.get_program().to_owned();
        command.arg(format!("next() {{ \"$0\" queue then \"$@\"; }}; {script}")).arg(binary);
        command.env("TMPDIR", self.folder.path());
        command
    }
}

/// Starts a worker, and waits until it says this.
fn started_until(mut worker: Command, words: &str) -> (Child, Lines<BufReader<ChildStderr>>) {
    let mut child = worker.spawn().unwrap();
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains(words)), "the worker never said {words:?}");
    (child, said)
}

#[test]
fn only_a_run_that_succeeds_has_effects_and_a_result() {
    let stage = Stage::new();
    stage.run("queue configure q --backoff-max 0s");
    stage.run("kv set old 1");
    stage.run("queue put q 12 --id a");
    let script = "next put ship - --id b --group g; next incr count -5; next set new x --ttl 1h; next delete old; \
                  printf '\\377' | next result -; [ $MAJORITYD_ATTEMPT = 2 ]";
    expect(stage.work("q --max-items 2", script), 0, "exit status 1");
    assert_eq!(stage.command("queue item q a --result").output().unwrap().stdout, [0xff]);
    assert_eq!(stage.run("queue item ship b --raw"), "12");
    assert_eq!([stage.run("kv get count").trim(), stage.run("kv get new").trim()], ["-5", "x"]);
    expect(stage.command("kv get old"), 1, "");
    assert_eq!(stage.folder.path().read_dir().unwrap().count(), 0, "the worker removes its files");
    expect(stage.command("queue then result 1"), 64, "only in a command that `queue work` runs");
}

#[test]
fn impossible_effects_fail_the_item() {
    let stage = Stage::new();
    stage.run("queue configure q --max-attempts 1");
    stage.run("queue configure small --max-items 1");
    for (id, script, code, reason) in [
        ("twice", "next incr k; next delete k", 64, "an earlier effect"),
        ("large", "head -c 70000 /dev/zero | next result -", 64, "65536"),
        ("never", "next put small 1; next put small 2", 75, "small"),
        ("damaged", "echo text > $MAJORITYD_THEN_FILE", 1, "can't read what `queue then` wrote"),
    ] {
        stage.run(&format!("queue put q x --id {id}"));
        expect(stage.work("q --once --exit-code", script), code, reason);
        let item = stage.run(&format!("queue item q {id}"));
        assert!(item.contains("dead") && item.contains(reason), "{item}");
    }
}

#[test]
fn worker_repeats_the_ack_while_the_next_queue_is_full() {
    let stage = Stage::new();
    stage.run("queue configure ship --max-items 1");
    stage.run("queue put ship x --id earlier");
    stage.run("queue put q x --id a");
    let worker =
        || started_until(stage.work("q --once", "echo run; next put ship - --id b"), "its ack waits");
    let (stopped, _said) = worker();
    signal(&stopped, Signal::TERM);
    assert_eq!(told(stopped.wait_with_output().unwrap()).0, 0);
    assert!(stage.run("queue item q a").contains("attempts:      0"));

    let (waiting, _said) = worker();
    stage.run("queue cancel ship earlier");
    assert_eq!(told(waiting.wait_with_output().unwrap()), (0, "run\n".to_owned(), String::new()));
    assert_eq!(stage.run("queue item ship b --raw"), "x");
}

#[test]
fn draining_worker_does_what_follows_from_its_own_items() {
    let stage = Stage::new();
    stage.run("queue put q first");
    // The worker has a free place and an empty queue for longer than two counts.
    let script = "text=$(cat); echo $text; [ $text = second ] || { sleep 1.5; next put q second; }";
    let (code, out, err) = told(stage.work("q --drain --concurrency 2", script).output().unwrap());
    assert_eq!((code, out.as_str()), (0, "first\nsecond\n"), "{err}");
}

#[test]
fn draining_worker_waits_for_blocked_items_but_not_for_a_delay() {
    let stage = Stage::new();
    stage.run("queue put q later --group late --delay 1h");
    stage.run("queue put q behind --group late");
    stage.run("queue put q a --group g");
    stage.run("queue put q b --group g");
    // A consumer that never acks.
    stage.run("queue reserve q --ttl 2s --wait 1m");
    let (code, out, err) = told(stage.work("q --drain", "cat").output().unwrap());
    assert_eq!((code, out.as_str()), (0, "ab"), "{err}");
}

#[test]
fn wait_for_a_removed_item_fails() {
    let stage = Stage::new();
    for (id, removal, words) in [
        ("cancelled", Some("queue cancel q cancelled"), "was cancelled"),
        ("purged", Some("queue purge q --state ready --yes"), "was purged"),
        ("expired", None, "has expired"),
    ] {
        stage.run(&format!("queue put q x --id {id} --expires-after {}", removal.map_or("1s", |_| "1h")));
        let waiting = stage.command(&format!("queue item q {id} --wait 1m")).spawn().unwrap();
        // A consumer that comes too late removes the expired item, unless a wait has done so.
        for line in
            removal.map_or(vec!["queue item q expired --wait 2s", "queue reserve q"], |line| vec![line])
        {
            stage.command(line).output().unwrap();
        }
        let (code, _, err) = told(waiting.wait_with_output().unwrap());
        assert!(code == 1 && err.contains(words), "{id}: {code} {err}");
        assert!(stage.run(&format!("queue item q {id}")).contains(&format!("ending:        {id}")));
        let ending = format!("ITEM_ENDING_{}", id.to_uppercase());
        assert_eq!(json_of(stage.command(&format!("queue item q {id}")))["item"]["ending"], ending);
    }
}

#[test]
fn ack_says_what_became_of_its_item_and_effects() {
    let stage = Stage::new();
    let ack = |id: &str| {
        stage.run(&format!("queue put q x --id {id}"));
        let items = json_of(stage.command("queue reserve q --wait 1m"));
        let lease = items["items"][0]["leaseId"].as_str().unwrap().to_owned();
        stage.command(&format!("queue ack q {id} {lease} --increment n"))
    };
    assert_eq!(json_of(ack("a"))["effects"], serde_json::json!(["EFFECT_OUTCOME_APPLIED"]));
    let late = ack("b");
    stage.run("queue cancel q b --even-if-leased");
    expect(late, 1, "the item was cancelled");

    stage.run("queue put q x --id c");
    expect(stage.work("q --once", "next put q x --id a"), 0, "the put into \"q\" has put nothing");
    stage.run("queue put q x --id d");
    let script = "\"$0\" queue cancel q d --even-if-leased";
    expect(stage.work("q --once --ttl 5m", script), 0, "was cancelled or purged before its ack");
}
