//! `--reason` and `--group` choose the items to list, redrive and cancel.

use harness::in_process::InProcess;
use serde_json::Value;

use super::daemon;

fn run(daemon: &InProcess, line: &str) -> Value {
    let output = daemon
        .command(&["queue", "-o", "json"])
        .args(line.split(' '))
        .env_remove("MAJORITYD_JSON")
        .output()
        .unwrap();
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
