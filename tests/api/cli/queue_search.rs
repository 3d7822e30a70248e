//! `--reason` and `--group` choose the items to list, redrive and cancel.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use harness::in_process::{InProcess, told};
use majorityd::proto::v1;
use serde_json::{Value, json};
use tonic::Code;

use super::daemon;
use super::proxies::{messages, watched};

fn run(daemon: &InProcess, line: &str) -> Value {
    let output = daemon.command(&["queue", "-o", "json"]).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn ids(list: &Value) -> String {
    list.as_array().into_iter().flatten().map(|item| item["id"].as_str().unwrap()).collect()
}

#[test]
fn reason_chooses_dead_items() {
    let daemon = daemon();
    for (id, reason) in [("a", "declined"), ("b", "timeout-1"), ("c", "declined"), ("d", "timeout-2")] {
        run(&daemon, &format!("put q x --id {id}"));
        let lease = run(&daemon, "reserve q --wait 1m")["items"][0]["leaseId"].take();
        run(&daemon, &format!("nack --dead --reason {reason} -- q {id} {}", lease.as_str().unwrap()));
    }
    assert_eq!(ids(&run(&daemon, "dead q --reason timeout")["items"]), "bd");
    assert_eq!(ids(&run(&daemon, "dead q --reason timeout --limit 1")["items"]), "b");
    for nothing in [
        "redrive q --reason other",
        "redrive q --all --group none",
        "cancel q --reason declined --state ready",
    ] {
        run(&daemon, nothing);
    }
    for refused in
        ["redrive q --reason=", "redrive q a --group g", "cancel q --state dead", "cancel q a --state dead"]
    {
        let output = daemon.command(&["queue"]).args(refused.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(64), "{refused}");
    }
    run(&daemon, "redrive q --reason timeout");
    assert_eq!(ids(&run(&daemon, "items q")["items"]), "bd");
    assert_eq!(ids(&run(&daemon, "cancel q --reason declined")["results"]), "ac");
}

#[test]
fn group_is_cancelled_from_its_end() {
    let daemon = daemon();
    for (id, group) in [("a", "ann"), ("b", "ann"), ("c", "anna"), ("d", "anna")] {
        run(&daemon, &format!("put q x --id {id} --group {group}"));
    }
    assert_eq!(ids(&run(&daemon, "items q --state blocked --group ann")["items"]), "b");
    assert_eq!(ids(&run(&daemon, "cancel q --group ann")["results"]), "ba");
    assert_eq!(ids(&run(&daemon, "items q")["items"]), "c");
}

/// Exit code, stdout and stderr.
fn run_as_text(daemon: &InProcess, line: &str) -> (i32, String, String) {
    told(daemon.command(&["queue"]).args(line.split(' ')).output().unwrap())
}

/// Returns the arguments for an ack or nack.
fn reserve(daemon: &InProcess, queue: &str) -> String {
    let item = run(daemon, &format!("reserve {queue} --wait 1m --ttl 5m"))["items"][0].take();
    format!("-- {queue} {} {}", item["id"].as_str().unwrap(), item["leaseId"].as_str().unwrap())
}

fn bury(daemon: &InProcess, items: &[(&str, &str)]) {
    for (id, reason) in items {
        run(daemon, &format!("put q x --id {id}"));
        run(daemon, &format!("nack --dead --reason={reason} {}", reserve(daemon, "q")));
    }
}

#[test]
fn dead_items_are_counted_by_reason() {
    let daemon = daemon();
    bury(&daemon, &[("a", "declined"), ("b", "time\nout"), ("c", "time\nout"), ("d", "")]);
    let (_, table, _) = run_as_text(&daemon, "dead q --by-reason");
    let cells: Vec<_> = table.split_whitespace().collect();
    assert_eq!(cells, ["ITEMS", "REASON", "2", r#""time\nout""#, "1", "-", "1", "declined"]);
    let counts = run(&daemon, "dead q --by-reason --reason time");
    assert_eq!(counts, json!({ "reasons": [{ "reason": "time\nout", "count": 2 }] }));
}

#[test]
fn redrive_and_cancel_can_be_tried_first() {
    let daemon = daemon();
    bury(&daemon, &[("a", "x"), ("b", "y"), ("c", "x"), ("d", "x"), ("e", "x"), ("f", "x")]);
    for (line, expected) in [
        ("redrive q --all", "abcdef"),
        ("redrive q --all --limit 2", "ab"),
        ("redrive q --reason x --limit 2", "ac"),
        ("redrive q c none c a", "ca"),
        ("cancel q --reason x", "acdef"),
        ("cancel q --reason x --limit 2", "ac"),
        ("cancel q none d c a --limit 2", "dc"),
    ] {
        assert_eq!(ids(&run(&daemon, &format!("{line} --dry-run"))["items"]), expected, "{line}");
    }
    assert_eq!(ids(&run(&daemon, "dead q")["items"]), "abcdef");
    assert_eq!(run_as_text(&daemon, "redrive other a --dry-run").0, 1);
    run(&daemon, "redrive q --all --limit 1");
    run(&daemon, "redrive q --reason x --limit 1");
    assert_eq!(run_as_text(&daemon, "redrive q none f b --limit 1").0, 1);
    assert_eq!(ids(&run(&daemon, "dead q")["items"]), "bde");

    // A running item uses none of the limit.
    run(&daemon, &format!("nack --delay 0s --reason x {}", reserve(&daemon, "q")));
    reserve(&daemon, "q");
    let (code, out, err) = run_as_text(&daemon, "cancel q --reason x --limit 1");
    assert_eq!((code, out.as_str(), err.as_str()), (0, "d: cancelled\n", "majorityd: 1 item cancelled\n"));
    assert!(run_as_text(&daemon, "cancel q none e b --limit 1").1.ends_with("e: cancelled\n"));
}

fn put_group(daemon: &InProcess, queue: &str, count: usize) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("lines");
    std::fs::write(&file, "x\n".repeat(count)).unwrap();
    let mut put = daemon.command(&["queue", "put", queue, "--group=g", "--lines"]);
    let (code, out, err) = told(put.stdin(std::fs::File::open(file).unwrap()).output().unwrap());
    assert_eq!(code, 0, "{err}");
    out.lines().map(str::to_owned).collect()
}

#[test]
fn limit_takes_the_last_items_of_a_group() {
    let daemon = daemon();
    let all = put_group(&daemon, "q", 100);
    let last = |range: std::ops::Range<usize>| all[range].iter().rev().cloned().collect::<String>();
    assert_eq!(ids(&run(&daemon, "cancel q --group g --dry-run")["items"]), last(0..100));
    assert_eq!(ids(&run(&daemon, "cancel q --group g --limit 10")["results"]), last(90..100));
    reserve(&daemon, "q");
    let (code, out, err) = run_as_text(&daemon, "cancel q --group g");
    assert!(code == 1 && err.starts_with("majorityd: 89 items cancelled, and 1 not\n"), "{code} {err}");
    assert!(err.contains("queue pause"), "{err}");
    assert_eq!(out.lines().map(|line| line.split(':').next().unwrap()).collect::<String>(), last(0..90));
}

#[test]
fn group_has_no_gap_if_its_consumer_goes_on() {
    let daemon = Arc::new(daemon());
    let all = put_group(&daemon, "q", 150);
    let consumer = daemon.clone();
    let ran = Arc::new(Mutex::new(Vec::new()));
    let ran_so_far = ran.clone();
    let (endpoint, _runtime) = watched(&daemon, move |_, _| {
        let (code, out, _) = run_as_text(&consumer, "reserve q -o json");
        if code == 0 {
            let item = &serde_json::from_str::<Value>(&out).unwrap()["items"][0];
            let id = item["id"].as_str().unwrap();
            run(&consumer, &format!("ack -- q {id} {}", item["leaseId"].as_str().unwrap()));
            ran_so_far.lock().unwrap().push(id.to_owned());
        }
        None
    });
    let cancelled =
        run(&daemon, &format!("cancel q --group g {endpoint}"))["results"].as_array().unwrap().len();
    let ran = ran.lock().unwrap();
    assert_eq!(*ran, all[..all.len() - cancelled]);
    assert!(ran.len() > 5 && cancelled > 50, "{} ran", ran.len());
}

#[test]
fn group_stays_whole_before_an_item_that_could_not_be_cancelled() {
    let daemon = daemon();
    let all = put_group(&daemon, "q", 3);
    let id = all[2].clone();
    let (endpoint, _runtime) = watched(&daemon, move |call, _| {
        let error = tonic_types::pb::Status { code: Code::Unavailable.into(), ..Default::default() };
        let results =
            vec![v1::ItemResult { id: id.clone(), result: Some(v1::item_result::Result::Error(error)) }];
        (call == 1).then(|| messages(&[v1::CancelResponse { results }], Code::Ok))
    });
    let (code, _, err) = run_as_text(&daemon, &format!("cancel q --group g {endpoint}"));
    assert!(code == 1 && err.contains("repeat this command"), "{code} {err}");
    assert_eq!(ids(&run(&daemon, "cancel q --group g --dry-run")["items"]).len(), all.concat().len());
}

/// The daemon finds the last item done when it cancels the one before it.
#[test]
fn cancel_tells_of_a_gap_but_not_of_another_removal() {
    for has_run in [true, false] {
        let daemon = Arc::new(daemon());
        let all = put_group(&daemon, "q", 35);
        let other = daemon.clone();
        let ids = all.clone();
        let is_first = Arc::new(AtomicBool::new(true));
        let (endpoint, _runtime) = watched(&daemon, move |_, path| {
            if !path.ends_with("/Cancel") || !is_first.swap(false, Ordering::SeqCst) {
                return None;
            }
            if has_run {
                run(&other, &format!("cancel -- q {}", ids[..34].join(" ")));
                run(&other, &format!("ack {}", reserve(&other, "q")));
            } else {
                run(&other, &format!("cancel -- q {}", ids[33..].join(" ")));
            }
            let results = [(34, false), (33, true)].map(|(number, changed)| {
                let found = v1::item_result::Found { changed, state: v1::ItemState::Done.into() };
                v1::ItemResult {
                    id: ids[number].clone(),
                    result: Some(v1::item_result::Result::Found(found)),
                }
            });
            Some(messages(&[v1::CancelResponse { results: results.into() }], Code::Ok))
        });
        let (code, _, err) = run_as_text(&daemon, &format!("cancel q --group g {endpoint}"));
        assert_eq!(code, i32::from(has_run), "{err}");
        assert_eq!(err.contains(&format!("{:?} may have run", all[34])), has_run, "{err}");
    }
}

#[test]
fn state_and_group_choose_only_the_item_with_the_turn() {
    let daemon = daemon();
    for id in ["a", "b", "c"] {
        run(&daemon, &format!("put q x --id {id} --group g --delay 1h"));
    }
    assert_eq!(ids(&run(&daemon, "cancel q --group g --state delayed")["results"]), "a");
}

/// An item goes round from ready to leased to delayed, and takes one step before each of two calls of the command.
#[test]
fn cancel_follows_an_item_that_changes_its_state() {
    const CALLS: usize = 8;
    let daemon = Arc::new(daemon());
    let moments = (0..CALLS).flat_map(|one| (one + 1..CALLS).map(move |other| [one, other]));
    for (number, moments) in moments.enumerate() {
        let queue = format!("q{number}");
        run(&daemon, &format!("put {queue} x --id a --group g"));
        let steps = Arc::new(AtomicUsize::new(0));
        let lease = Arc::new(Mutex::new(String::new()));
        let consumer = daemon.clone();
        let name = queue.clone();
        let step = move || {
            let is_done = run(&consumer, &format!("item {name} a"))["item"]["state"] == "ITEM_STATE_DONE";
            match steps.fetch_add(1, Ordering::SeqCst) % 3 {
                _ if is_done => {}
                0 => *lease.lock().unwrap() = reserve(&consumer, &name),
                1 => _ = run(&consumer, &format!("nack --delay 1h {}", lease.lock().unwrap())),
                _ => _ = run(&consumer, &format!("reschedule {name} a")),
            }
        };
        (0..number % 3).for_each(|_| step());
        let (endpoint, _runtime) = watched(&daemon, move |call, _| {
            moments.contains(&call).then(&step);
            None
        });
        let cancelled = run(&daemon, &format!("cancel {queue} --group g --even-if-leased {endpoint}"));
        assert_eq!(ids(&cancelled["results"]), "a", "steps before the calls {moments:?}");
    }
}

#[test]
fn cancel_fails_if_it_finds_ever_more_items() {
    let daemon = Arc::new(daemon());
    let producer = daemon.clone();
    let (endpoint, _runtime) = watched(&daemon, move |call, _| {
        (call % 4 == 0).then(|| run(&producer, "put q x --group g"));
        None
    });
    let (code, _, err) = run_as_text(&daemon, &format!("cancel q --group g {endpoint}"));
    assert!(code == 75 && err.contains("more and more items match"), "{code} {err}");
}

/// Before each call, a worker takes the item or gives it back, so that a list of one state never has it.
#[test]
fn cancel_finds_an_item_that_is_never_in_the_listed_state() {
    let daemon = Arc::new(daemon());
    run(&daemon, "put q x --id a --group g");
    let consumer = daemon.clone();
    let lease = Arc::new(Mutex::new(None));
    let (endpoint, _runtime) = watched(&daemon, move |call, path| {
        let mut lease = lease.lock().unwrap();
        // The fourth call lists the ready items.
        if call == 3 {
            *lease = Some(reserve(&consumer, "q"));
        } else if path.ends_with("/ListItems")
            && let Some(lease) = lease.take()
        {
            run(&consumer, &format!("nack --delay 0s {lease}"));
        }
        None
    });
    assert_eq!(ids(&run(&daemon, &format!("cancel q --group g {endpoint}"))["results"]), "a");
}

/// Each front is cut, and differs from the one before.
#[test]
fn cancel_fails_unless_it_can_show_that_no_match_is_left() {
    let daemon = daemon();
    run(&daemon, "put q x");
    for (is_paused, expected) in [(false, 1), (true, 0)] {
        if is_paused {
            run(&daemon, "pause q");
        }
        let (endpoint, _runtime) = watched(&daemon, move |call, path| {
            let items = vec![v1::Item { id: "a".into(), fencing_token: call as u64, ..Default::default() }];
            let list = v1::ListItemsResponse { items, is_front_whole: Some(false), ..Default::default() };
            path.ends_with("/ListItems").then(|| messages(&[list], Code::Ok))
        });
        let (code, _, err) = run_as_text(&daemon, &format!("cancel q --reason x {endpoint}"));
        assert_eq!((code, err.contains("queue pause")), (expected, !is_paused), "{err}");
    }
}
