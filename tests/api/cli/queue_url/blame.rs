//! Which item uses an attempt if there is no answer, and what the worker says about it.

use harness::in_process::told;
use rustix::process::Signal;

use super::{SERVER, Stage, expect, server, signal, wait_until};

/// The lines of the log before and after each post of this item.
fn neighbours(stage: &Stage, id: &str) -> Vec<(String, String)> {
    let log = stage.log() + "restart\n";
    let lines: Vec<_> = log.lines().collect();
    let posts = lines.windows(3).filter(|lines| lines[1] == format!("post {id}"));
    posts.map(|lines| (lines[0].to_owned(), lines[2].to_owned())).collect()
}

#[test]
fn crash_that_an_earlier_item_has_caused_uses_no_attempt() {
    let ids = ["a", "b", "c", "d"];
    let stage = Stage::with(&[]);
    for id in ids {
        stage.run(&["put", "q", "last", "--id", id, "--group=g"]);
    }
    stage.run(&["put", "q", "await=restart last", "--id=beside"]);
    expect(stage.worker(&["--drain"], &SERVER), 0, "exit status 5");
    ids.into_iter().chain(["beside"]).for_each(|id| _ = stage.item(id, "DONE"));
}

#[test]
fn server_that_dies_by_itself_costs_no_attempt() {
    let stage = Stage::with(&[]);
    for (id, steps) in [("first", "last"), ("job", "await=never")] {
        stage.run(&["put", "q", steps, "--id", id, "--group=g"]);
    }
    expect(stage.worker(&["--start-timeout=8s"], &server("fragile")), 1, "exit status 4");
    assert_eq!(stage.item("job", "READY")["attempts"], 0);
}

#[test]
fn item_that_has_crashed_a_server_gets_its_own_from_then_on() {
    let stage = Stage::with(&[
        ("poison", "crash"),
        ("other", "status=503 majorityd-without-attempt=true retry-after=1"),
    ]);
    stage.run(&["configure", "q", "--max-attempts=3", "--backoff-min=2s", "--backoff-max=2s"]);
    let mut worker = stage.start(&["--details"], 1);
    wait_until("the item is dead", || {
        stage.run(&["item", "q", "poison"])["item"]["state"] == "ITEM_STATE_DEAD"
    });
    signal(&worker, Signal::TERM);
    worker.wait().unwrap();
    let posts = neighbours(&stage, "poison");
    assert!(posts.len() <= 5, "{}", stage.log());
    assert!(
        posts.iter().rev().take(3).all(|lines| lines.0 == "restart" && lines.1 == "restart"),
        "{posts:?}"
    );
    let item = stage.item("poison", "DEAD");
    assert!(item["reason"].to_string().contains("the server has ended: exit status 3"), "{item}");
    assert!(item["details"].to_string().contains("out of ink"), "{item}");
}

#[test]
fn item_that_has_blocked_a_server_runs_alone_from_then_on() {
    let stage = Stage::with(&[("blocker", "await=never"), ("victim", "await=restart")]);
    stage.run(&["configure", "q", "--max-attempts=2"]);
    let mut worker = stage.start(&["--timeout=4s"], 3);
    stage.run(&["put", "q", "status=503 majorityd-without-attempt=true retry-after=1"]);
    wait_until("the item is dead", || {
        stage.run(&["item", "q", "blocker"])["item"]["state"] == "ITEM_STATE_DEAD"
    });
    signal(&worker, Signal::TERM);
    worker.wait().unwrap();
    let posts = neighbours(&stage, "blocker");
    assert!(posts[1..].iter().all(|(_, next)| next == "restart"), "{}", stage.log());
}

#[test]
fn worker_does_not_blame_the_server_for_its_own_signal() {
    let stage = Stage::with(&[("job", "drop")]);
    let (_, _, said) = told(stage.worker(&["--drain"], &SERVER).output().unwrap());
    let first = said.lines().next().unwrap();
    assert!(first.contains("the worker has ended") && first.contains("open items: \"job\""), "{said}");
    assert!(!said.contains("signal"), "{said}");
    assert!(stage.item("job", "DEAD")["reason"].to_string().contains("the worker has restarted"));
}

#[test]
fn interrupted_item_is_said_to_have_begun() {
    let stage = Stage::with(&[("job", "await=never")]);
    let mut worker = stage.start(&["--signal-at-stop"], 1);
    signal(&worker, Signal::TERM);
    assert!(worker.wait().unwrap().success());
    assert!(stage.item("job", "READY")["reason"].to_string().contains("interrupted"));
}

#[test]
fn application_that_has_died_behind_a_proxy_is_restarted() {
    let stage = Stage::with(&[("job", "lapse")]);
    expect(
        stage.worker(&["--drain", "--ready-path=/up"], &SERVER),
        0,
        "502, and --ready-path gave HTTP status 503",
    );
    stage.item("job", "DONE");
}
