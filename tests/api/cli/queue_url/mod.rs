//! `majorityd queue work --url`, with the server in `job_server.py`. Each queue allows one attempt.

mod answers;
mod blame;
mod start;

use std::os::unix::net::UnixStream;
use std::process::{Child, Command};

use harness::in_process::InProcess;
use harness::waiting::eventually;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::{daemon, expect, json_of, runtime, signal};

const SERVER: [&str; 3] = ["python3", "-c", include_str!("job_server.py")];

fn server(mode: &str) -> Vec<&str> {
    [&SERVER[..], &[mode]].concat()
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    runtime().block_on(eventually(what, || condition().then_some(())));
}

struct Stage {
    daemon: InProcess,
    folder: TempDir,
}

impl Stage {
    fn with(items: &[(&str, &str)]) -> Self {
        let stage = Self { daemon: daemon(), folder: TempDir::new().unwrap() };
        stage.run(&["configure", "q", "--max-attempts=1", "--done-retention=1h"]);
        items.iter().for_each(|(id, steps)| _ = stage.run(&["put", "q", steps, "--id", id]));
        stage
    }

    fn run(&self, words: &[&str]) -> Value {
        json_of(self.daemon.command(&[&["queue"], words].concat()))
    }

    fn worker(&self, flags: &[&str], server: &[&str]) -> Command {
        let url = format!("--url=unix://{}/socket:/job", self.folder.path().display());
        let has_type = flags.iter().any(|flag| flag.starts_with("--content-type"));
        let flags = &[flags, if has_type { &[] } else { &["--content-type=text/plain"] }].concat()[..];
        let mut command = self
            .daemon
            .command(&[&["queue", "work", "q", "--concurrency=4", &url], flags, &["--"], server].concat());
        command.current_dir(&self.folder);
        command
    }

    /// Starts a worker, and waits until its server has received `posts` requests.
    fn start(&self, flags: &[&str], posts: usize) -> Child {
        let child = self.worker(flags, &SERVER).spawn().unwrap();
        wait_until("the items are posted", || self.log().matches("post").count() >= posts);
        child
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    fn server_runs(&self) -> bool {
        UnixStream::connect(self.folder.path().join("socket")).is_ok()
    }

    #[track_caller]
    fn item(&self, id: &str, state: &str) -> Value {
        let item = self.run(&["item", "q", id])["item"].take();
        assert_eq!(item["state"], format!("ITEM_STATE_{state}"), "{item}\n{}", self.log());
        item
    }
}

#[test]
fn answer_decides_about_the_item() {
    let stage = Stage::with(&[("done", "status=201"), ("later", "status=302 retry-after=9000")]);
    stage.run(&["configure", "q", "--max-attempts=9"]);
    stage.run(&["put", "q", "status=404 majorityd-dead=true", "--id=é 1", "--group=a:b", "--attribute=K&=+"]);
    expect(stage.worker(&["--drain", "--details"], &SERVER), 1, "HTTP status 404");
    stage.item("done", "DONE");
    assert!(stage.item("later", "DELAYED")["remaining"].as_str().unwrap().starts_with('8'));
    let details = stage.item("é 1", "DEAD")["details"].to_string();
    for part in ["…xxx", "item-id: %C3%A9%201", "group: a:b", "attempt: 1", "attributes: K%26=%2B"] {
        assert!(details.contains(part), "{part}: {details}");
    }
    assert!(!stage.log().contains("restart") && !stage.server_runs());
}

#[test]
fn only_the_item_that_crashes_the_server_uses_an_attempt() {
    let stage = Stage::with(&[
        ("poison", "await=post+a await=post+b half crash"),
        ("a", "await=restart"),
        ("b", "await=restart"),
    ]);
    expect(stage.worker(&["--drain"], &SERVER), 1, "starting it again");
    assert!(stage.item("poison", "DEAD")["reason"].to_string().contains("no answer"));
    ["a", "b"].into_iter().for_each(|id| _ = stage.item(id, "DONE"));
}

#[test]
fn unanswered_item_keeps_its_lease_until_the_server_has_ended() {
    for (steps, reason) in [("await=never", "timed out"), ("drop", "no answer"), ("status=504", "timed out")]
    {
        let stage = Stage::with(&[]);
        [("first", steps), ("next", "")]
            .into_iter()
            .for_each(|(id, steps)| _ = stage.run(&["put", "q", steps, "--id", id, "--group=g"]));
        let limit = if steps == "await=never" { "--timeout=3s" } else { "--timeout=1h" };
        expect(stage.worker(&["--drain", limit], &SERVER), 1, reason);
        stage.item("first", "DEAD");
        assert!(stage.log().contains("post first\nrestart\npost next\n"), "{}", stage.log());
    }
}

#[test]
fn items_that_time_out_together_are_tried_alone() {
    let stage = Stage::with(&[("blocker", "await=never"), ("victim", "await=restart")]);
    expect(stage.worker(&["--drain", "--timeout=4s"], &SERVER), 1, "timed out");
    stage.item("blocker", "DEAD");
    stage.item("victim", "DONE");
}

#[test]
fn cancelled_item_costs_its_neighbour_no_attempt() {
    let stage = Stage::with(&[("cancelled", "await=never"), ("neighbour", "await=restart")]);
    let mut worker = stage.start(&["--drain", "--ttl=12s"], 2);
    stage.run(&["cancel", "q", "cancelled", "--even-if-leased"]);
    assert!(worker.wait().unwrap().success());
    stage.item("neighbour", "DONE");
}

#[test]
fn server_ends_if_its_worker_is_killed_or_frozen() {
    for fault in [Signal::KILL, Signal::STOP] {
        let stage = Stage::with(&[("job", "await=never")]);
        let mut worker = stage.start(&["--ttl=5s"], 1);
        signal(&worker, fault);
        wait_until("the server has ended", || !stage.server_runs());
        worker.kill().unwrap();
        worker.wait().unwrap();
    }
}

#[test]
fn stop_awaits_answers_unless_it_is_urged() {
    for (signals, state) in [(&[Signal::TERM][..], "DONE"), (&[Signal::TERM, Signal::HUP], "READY")] {
        let stage = Stage::with(&[("job", "await=go")]);
        let mut worker = stage.start(&[], 1);
        signals.iter().for_each(|it| signal(&worker, *it));
        if state == "DONE" {
            expect(stage.worker(&[], &SERVER), 1, "another program uses");
            std::fs::write(stage.folder.path().join("log"), "go").unwrap();
        }
        assert!(worker.wait().unwrap().success() && !stage.server_runs());
        stage.item("job", state);
    }
}

#[test]
fn worker_without_its_own_server_takes_no_item() {
    let stage = Stage::with(&[("job", "")]);
    for server in [&["sleep", "999"][..], &["false"]] {
        expect(stage.worker(&["--start-timeout=500ms"], server), 1, "has not listened at");
    }
    expect(stage.worker(&[], &["./missing"]), 127, "missing");
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("--url=http://{}", other.local_addr().unwrap());
    expect(
        stage.daemon.command(&["queue", "work", "q", &url, "--content-type=a/b", "--", "true"]),
        1,
        "another program uses",
    );
    assert_eq!(stage.item("job", "READY")["fencingToken"], "0");
}
