//! `majorityd schedule`, and the warnings about times that people misread.

use std::io::Write as _;
use std::process::Stdio;

use harness::in_process::{InProcess, told};
use serde_json::json;

use super::{daemon, expect, json_of, majorityd, no_daemon};

fn command(daemon: &InProcess, line: &str) -> std::process::Command {
    daemon.command(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that has to succeed. Returns its stdout and stderr.
fn run(mut command: std::process::Command) -> (String, String) {
    let (code, out, err) = told(command.output().unwrap());
    assert_eq!(code, 0, "{command:?}: {err}");
    (out, err)
}

#[test]
fn misread_times_are_explained_on_stderr() {
    let daemon = daemon();
    let put = |cron| daemon.command(&["schedule", "put", "s", "--queue", "q", "-o", "json", "--cron", cron]);
    assert_eq!(run(put("*/15 * * * *")).1, "");
    for command in [put("*/90 * * * *"), command(&daemon, "schedule get s"), command(&daemon, "schedule ls")]
    {
        let warning = r#"majorityd: warning: schedule "s": "*/90" does not mean every 90 minutes"#;
        assert!(run(command).1.starts_with(warning));
    }
    assert!(!run(command(&daemon, "export")).0.contains("warnings"), "warnings are no data");
    expect(put("0 22-5 * * *"), 64, r#"a range can't run backwards: write "22-23,0-5""#);
    for (line, expected) in [
        ("schedule put s --queue q --every 5M", r#"--every "5M" is read as 152days 4h 48m: M means months"#),
        ("schedule put s --queue q --every 1month", "@monthly"),
        ("schedule put s --queue q --every 1week", "Thursdays"),
        ("kv set k v --ttl 5M", r#"--ttl "5M" is read as"#),
        ("queue configure q --idle-expiry 1M", r#"--idle-expiry "1M" is read as"#),
        ("once k2 --every 1month -- true", r#"--every "1month" is read as"#),
    ] {
        let err = run(command(&daemon, line)).1;
        assert!(err.contains(expected), "{line}: {err}");
    }
    assert_eq!(run(command(&daemon, "kv set 5M 5M --ttl 5m")).1, "");
    expect(command(&daemon, "queue put q x --expires-after 1M"), 64, "M means months");
    expect(
        majorityd(&["once", "k", "--every", "10M", "--endpoint", no_daemon(), "--", "true"]),
        64,
        "M means",
    );
}

#[test]
fn misread_settings_are_explained_on_stderr() {
    let check = majorityd(&["check", "--set", "keys.ttl_max=5M", "--set", "nodes.password=7M"]).output();
    let err = told(check.unwrap()).2;
    assert!(
        err.contains(r#"warning: keys.ttl_max = "5M": is read as 152days"#) && !err.contains("7M"),
        "{err}"
    );
}

#[test]
fn dash_reads_the_payload_from_stdin() {
    let daemon = daemon();
    let mut put = command(&daemon, "schedule put s - --queue q --cron @yearly");
    let mut put = put.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(b"\xff\n").unwrap();
    assert!(put.wait().unwrap().success());
    assert_eq!(json_of(command(&daemon, "schedule get s"))["schedule"]["item"]["payload"], "/wo=");
}

#[test]
fn backup_keeps_what_a_schedule_waits_for() {
    let (old, new) = (daemon(), daemon());
    run(command(&old, "schedule put s --queue q --cron @yearly --skip-overlapping"));
    let id = run(command(&old, "schedule run s")).0;
    let stored = json_of(command(&old, "schedule get s"));
    assert_eq!(stored["schedule"]["manualItemId"], id.trim());
    assert_eq!(stored["schedule"]["skipOverlapping"], json!(true));

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    run(old.command(&["export", file.to_str().unwrap()]));
    run(new.command(&["import", file.to_str().unwrap()]));
    assert_eq!(json_of(command(&new, "schedule get s")), stored);
    expect(command(&new, "schedule get s"), 0, "overlaps:  0 skipped");
}
