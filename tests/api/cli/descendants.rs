//! Jobs that a wrapper such as `timeout` has moved out of their command's process group.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use harness::terminal::Terminal;
use rustix::process::{Pid, Signal, kill_process};

use super::commands::{Printed, behind, has_ended, start, wait_for_end};
use super::{daemon, json_of, signal};

const JOB: &str = "sh -c 'echo $$; exec sleep 120'";
/// Leaves no sign of where a process comes from.
const UNMARK: &str = "env -i prlimit --locks=unlimited";
/// Only reports SIGTERM.
const STUBBORN_JOB: &str = r#"sh -c 'trap "echo stopping" TERM; echo $$; while :; do sleep 0.05; done'"#;

pub(super) fn next_process(printed: &mut Printed) -> Pid {
    Pid::from_raw(printed.next().unwrap().unwrap().parse().unwrap()).unwrap()
}

#[test]
fn stop_keeps_the_lock_until_the_wrapped_job_has_ended() {
    let daemon = daemon();
    let script = format!("timeout 120 {STUBBORN_JOB}; :");
    for command in [&["lock", "a"][..], &["elect", "a"], &["once", "a", "--every=1h"]] {
        let mut holder = daemon.command(&[command, &["--", "sh", "-c", &script]].concat());
        let (mut child, job, mut printed) = start(&mut holder);
        signal(&child, Signal::TERM);
        assert_eq!(printed.next().unwrap().unwrap(), "stopping");
        let held = json_of(daemon.command(&["lock", "ls"])).to_string();
        assert!(held.contains(&format!(":{}:", child.id())), "{command:?} has not kept its lock: {held}");
        signal(&child, Signal::INT);
        assert_eq!(child.wait().unwrap().code(), Some(143));
        assert!(has_ended(job), "{command:?}");
    }
}

#[test]
fn leave_detached_spares_other_sessions_but_not_other_groups() {
    let daemon = daemon();
    let wrapped = format!("timeout 120 {JOB}");
    // The second has lost its parent and its environment, and the third its limits.
    let scripts = [
        format!("{wrapped}; :"),
        format!("(env -i {wrapped} &); sleep 120"),
        format!("{UNMARK} {wrapped}; :"),
    ];
    for (number, script) in scripts.iter().enumerate() {
        for end in ["stop", "lost", "killed", "frozen"] {
            let name = format!("{end}-{number}");
            let script = format!("setsid {JOB} & read go; {script}");
            let mut holder = daemon.command(&[
                "lock",
                &name,
                "--owner=twin",
                "--ttl=5s",
                "--leave-detached",
                "--",
                "sh",
                "-c",
                &script,
            ]);
            let (mut child, detached, mut printed) = start(holder.stdin(Stdio::piped()));
            drop(child.stdin.take());
            let job = next_process(&mut printed);
            match end {
                "stop" => signal(&child, Signal::TERM),
                "lost" => _ = daemon.command(&["lock", &name, "--owner=twin", "--", "true"]).status(),
                "killed" => signal(&child, Signal::KILL),
                _ => signal(&child, Signal::STOP),
            }
            wait_for_end(job);
            signal(&child, Signal::CONT);
            child.wait().unwrap();
            assert!(!has_ended(detached), "{name}: setsid was no way out");
            kill_process(detached, Signal::KILL).unwrap();
        }
    }
}

#[test]
fn wrapped_job_that_ignores_sigterm_is_killed_at_a_lost_lock() {
    let daemon = daemon();
    let script = format!("timeout 120 {STUBBORN_JOB}; :");
    let (mut child, job, _printed) =
        start(&mut daemon.command(&["lock", "a", "--owner=twin", "--", "sh", "-c", &script]));
    assert!(daemon.command(&["lock", "a", "--owner=twin", "--", "true"]).status().unwrap().success());
    assert_eq!(child.wait().unwrap().code(), Some(76));
    wait_for_end(job);
}

#[test]
fn item_is_not_done_if_the_worker_has_ended_its_job() {
    let daemon = daemon();
    assert!(daemon.command(&["queue", "put", "q", "x", "--id=a"]).output().unwrap().status.success());
    let script = format!("trap 'exit 0' TERM; timeout 120 {JOB} & wait");
    let mut worker = daemon.command(&["queue", "work", "q", "--signal-at-stop", "--", "sh", "-c", &script]);
    let (mut child, job, _printed) = start(&mut worker);
    signal(&child, Signal::TERM);
    assert!(child.wait().unwrap().success() && has_ended(job));
    let item = json_of(daemon.command(&["queue", "item", "q", "a"]));
    assert_eq!(item["item"]["state"], "ITEM_STATE_READY");
}

#[test]
fn helper_that_ends_with_its_job_does_not_undo_it() {
    let daemon = daemon();
    // The helper ends a moment after its input has closed.
    let script = "trap 'exit 0' TERM; exec 3> >(exec setsid sh -c 'echo $$; read end; exec sleep 0.01'); while :; do sleep 0.05; done";
    let is_clean = |_| {
        let (mut child, _, _printed) = start(&mut daemon.command(&["lock", "a", "--", "bash", "-c", script]));
        signal(&child, Signal::TERM);
        child.wait().unwrap().success()
    };
    // On a busy machine, the helper may sometimes be too slow.
    assert!((0..5).any(is_clean));
}

#[test]
fn jobs_that_finish_together_during_a_stop_are_done() {
    const JOBS: usize = 30;
    let daemon = daemon();
    for (queue, job) in [("plain", "sleep 1"), ("wrapped", "timeout 120 sleep 1")] {
        let mut put = daemon.command(&["queue", "put", queue, "--lines"]);
        let mut put = put.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        put.stdin.take().unwrap().write_all(&[b'\n'; JOBS]).unwrap();
        assert!(put.wait().unwrap().success());
        let script = format!("trap '' TERM; echo $$; {job}; :");
        let mut worker = daemon.command(&["queue", "work", queue, "--concurrency=30", "--signal-at-stop"]);
        let (mut child, _, mut printed) = start(worker.args(["--", "sh", "-c", &script]));
        assert_eq!(printed.by_ref().take(JOBS - 1).count(), JOBS - 1);
        signal(&child, Signal::TERM);
        assert!(child.wait().unwrap().success());
        let found = json_of(daemon.command(&["queue", "get", queue]));
        assert_eq!(found["queue"]["done"], JOBS.to_string(), "{found}");
    }
}

#[test]
fn watchdog_kills_a_job_that_has_outlived_its_command() {
    let daemon = daemon();
    let script = format!("{UNMARK} timeout 120 {STUBBORN_JOB}; :");
    let (mut child, job, mut printed) = start(&mut daemon.command(&["lock", "a", "--", "sh", "-c", &script]));
    signal(&child, Signal::TERM);
    assert_eq!(printed.next().unwrap().unwrap(), "stopping");
    child.kill().unwrap();
    child.wait().unwrap();
    wait_for_end(job);
}

/// The watchdog races with the end of `majorityd`, so this takes many rounds.
#[test]
fn watchdog_kills_a_job_with_its_command() {
    let daemon = daemon();
    let script = format!("{UNMARK} timeout 120 {JOB}; :");
    for round in 0..40 {
        let name = round.to_string();
        let (mut child, job, _printed) =
            start(&mut daemon.command(&["lock", &name, "--", "sh", "-c", &script]));
        child.kill().unwrap();
        child.wait().unwrap();
        wait_for_end(job);
    }
}

#[test]
fn watchdog_kills_the_job_of_a_suspended_command() {
    let daemon = daemon();
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("script");
    let job = r#"sh -c 'echo $$ >"$0"; echo up; exec sleep 120' "$0.job""#;
    let text = format!("{UNMARK} timeout 120 {job} &\nread x; echo reads; read x\n");
    std::fs::write(&script, text).unwrap();
    for round in 0..8 {
        let mut terminal = Terminal::shell(&daemon);
        terminal.type_until(&format!("$MAJORITYD lock {round} -- sh {}\n", script.display()), "\nup");
        terminal.type_until("\n", "reads");
        terminal.type_until("\x1a", "Stopped");
        terminal.type_until("kill -9 %1; echo $((6 * 7))\n", "42");
        let job = std::fs::read_to_string(script.with_extension("job")).unwrap();
        wait_for_end(Pid::from_raw(job.trim().parse().unwrap()).unwrap());
    }
}

#[test]
fn commands_that_are_suspended_together_are_all_continued() {
    const JOBS: usize = 100;
    let daemon = daemon();
    let mut put = daemon.command(&["queue", "put", "q", "--lines"]);
    let mut put = put.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(&[b'\n'; JOBS]).unwrap();
    assert!(put.wait().unwrap().success());
    // Without a shell in its session, the worker continues each command, and says so.
    let work = daemon.command(&["queue", "work", "q", "--concurrency=100", "--ttl=5m", "--", "sh", "-c"]);
    let mut worker = behind(&["setsid"], &work);
    worker.arg("echo $$; exec sleep 120").stderr(Stdio::piped());
    let (mut child, first, mut printed) = start(&mut worker);
    let jobs = Vec::from_iter((1..JOBS).map(|_| next_process(&mut printed)).chain([first]));
    signal(&child, Signal::STOP);
    for job in jobs {
        kill_process(job, Signal::TSTP).unwrap();
    }
    signal(&child, Signal::CONT);
    let said = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(said.filter(|line| line.contains("not suspended")).take(JOBS).count(), JOBS);
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn worker_ends_only_the_job_of_the_item_that_times_out() {
    let daemon = daemon();
    for payload in ["exit", "wait"] {
        assert!(daemon.command(&["queue", "put", "q", payload]).output().unwrap().status.success());
    }
    let script = format!("read end; timeout 120 {JOB} & $end");
    let mut worker = daemon.command(&["queue", "work", "q", "--max-items=2", "--timeout=3s", "--"]);
    let (mut child, one, mut printed) = start(worker.args(["sh", "-c", &script]));
    let jobs = [one, next_process(&mut printed)];
    assert!(child.wait().unwrap().success());
    let running: Vec<_> = jobs.into_iter().filter(|job| !has_ended(*job)).collect();
    assert_eq!(running.len(), 1, "only the job that outlives a normal end may be left");
    kill_process(running[0], Signal::KILL).unwrap();
}
