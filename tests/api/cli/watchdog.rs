//! The watchdog: the parent of each command.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use harness::in_process::{InProcess, told};
use rustix::process::{Pid, Signal, kill_process};

use super::commands::{behind, has_ended, start, wait_for_end};
use super::descendants::next_process;
use super::{daemon, json_of, signal};

fn put(daemon: &InProcess, lines: &str) {
    let mut put = daemon.command(&["queue", "put", "q", "--lines"]);
    let mut put = put.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(put.wait().unwrap().success());
}

#[test]
fn command_inherits_what_it_would_without_majorityd() {
    let daemon = daemon();
    // A shell would reset the signal mask.
    let mut job = Command::new("grep");
    job.args(["-hE", "^(Sig(Blk|Ign)|THP_enabled|Umask|Max )", "/proc/self/status", "/proc/self/limits"]);
    let mut files = Command::new("ls");
    files.arg("/proc/self/fd");
    let wrappers = [
        &["env"][..],
        &["env", "--ignore-signal=PIPE,HUP", "--block-signal=USR2"],
        &["sh", "-c", r#"exec "$@" 7</"#, "sh"],
    ];
    for job in [job, files] {
        for wrapper in wrappers {
            let alone = told(behind(wrapper, &job).output().unwrap()).1;
            put(&daemon, "x\n");
            for way in [&["lock", "a", "--"][..], &["queue", "work", "q", "--once", "--"]] {
                let mut command = daemon.command(way);
                command.arg(job.get_program()).args(job.get_args());
                assert_eq!(told(behind(wrapper, &command).output().unwrap()).1, alone, "{wrapper:?} {way:?}");
            }
        }
    }
}

#[test]
fn worker_reuses_a_watchdog_unless_a_job_has_left_a_process() {
    let daemon = daemon();
    put(&daemon, ":\n:\nsetsid sleep 120 >&- 2>&- & echo $!\n:\n");
    let script = r#"echo $PPID; eval "$(cat)""#;
    let (mut child, first, mut printed) =
        start(&mut daemon.command(&["queue", "work", "q", "--max-items=5", "--", "sh", "-c", script]));
    let [second, third, left, fourth] = [(); 4].map(|()| next_process(&mut printed));
    assert_eq!(BTreeSet::from([first, second, third].map(Pid::as_raw_pid)).len(), 1);
    assert_ne!(fourth, first);
    child.kill().unwrap();
    child.wait().unwrap();
    wait_for_end(fourth);
    assert!(!has_ended(left), "a process that outlives a normal end must stay");
    kill_process(left, Signal::KILL).unwrap();
}

#[test]
fn worker_replaces_an_idle_watchdog_that_was_killed() {
    let daemon = daemon();
    put(&daemon, "x\n");
    let mut worker = daemon.command(&["queue", "work", "q", "--max-items=2", "--", "sh", "-c", "echo $PPID"]);
    let (child, watchdog, _printed) = start(worker.stderr(Stdio::piped()));
    while json_of(daemon.command(&["queue", "get", "q"]))["queue"]["done"] != "1" {}
    kill_process(watchdog, Signal::KILL).unwrap();
    wait_for_end(watchdog);
    put(&daemon, "x\n");
    assert_eq!(told(child.wait_with_output().unwrap()), (0, String::new(), String::new()));
}

#[test]
fn command_ends_if_its_watchdog_is_killed() {
    let daemon = daemon();
    // The signal shows that `majorityd` knows its command.
    let script =
        "trap 'echo $PPID' USR1; setsid sh -c 'echo $$; exec sleep 120' & while :; do sleep 0.05; done";
    let (mut child, job, mut printed) = start(&mut daemon.command(&["lock", "a", "--", "sh", "-c", script]));
    signal(&child, Signal::USR1);
    kill_process(next_process(&mut printed), Signal::KILL).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(137));
    wait_for_end(job);
}

/// A known fault: no process is left that could end the command.
#[test]
#[should_panic(expected = "two clients held the lock")]
fn command_ends_if_majorityd_and_its_watchdog_are_killed() {
    let daemon = daemon();
    let script = "echo $$; echo $PPID; exec sleep 120";
    let (mut child, command, mut printed) =
        start(&mut daemon.command(&["lock", "a", "--ttl=5s", "--", "sh", "-c", script]));
    signal(&child, Signal::STOP);
    kill_process(next_process(&mut printed), Signal::KILL).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(daemon.command(&["lock", "a", "--wait=60s", "--", "true"]).status().unwrap().success());
    assert!(kill_process(command, Signal::KILL).is_err(), "two clients held the lock");
}

#[test]
fn stop_reaches_the_command_of_a_frozen_watchdog() {
    let daemon = daemon();
    let script = "kill -s STOP $PPID; echo $$; exec sleep 120";
    let (mut child, _, _printed) = start(&mut daemon.command(&["lock", "a", "--", "sh", "-c", script]));
    signal(&child, Signal::TERM);
    assert_eq!(child.wait().unwrap().code(), Some(143));
}

#[test]
fn inner_command_of_nested_locks_ends_with_the_outer_one() {
    let daemon = daemon();
    for (number, end) in [Signal::TERM, Signal::KILL].into_iter().cycle().take(6).enumerate() {
        let job = "setsid sh -c 'echo $$; exec sleep 120' & wait";
        let mut outer = daemon.command(&["lock", &format!("outer-{number}"), "--"]);
        outer.arg(env!("CARGO_BIN_EXE_majorityd")).args(["lock", &number.to_string(), "--", "sh", "-c", job]);
        let (mut child, job, _printed) = start(&mut outer);
        signal(&child, end);
        child.wait().unwrap();
        wait_for_end(job);
    }
}

/// `majorityd` waits for the watchdog, so the shell would never get the terminal back. This races with its start.
#[test]
fn ctrl_z_does_not_suspend_a_watchdog_that_starts() {
    let daemon = daemon();
    for _ in 0..10 {
        let mut child = daemon.command(&["lock", "a", "--", "true"]).process_group(0).spawn().unwrap();
        let list = format!("/proc/{0}/task/{0}/children", child.id());
        while child.try_wait().unwrap().is_none() {
            let children = std::fs::read_to_string(&list).unwrap_or_default();
            if let Some(watchdog) = children.split_whitespace().next() {
                let _ = kill_process(Pid::from_raw(watchdog.parse().unwrap()).unwrap(), Signal::TSTP);
                wait_for_end(Pid::from_child(&child));
            }
        }
        assert!(child.wait().unwrap().success());
    }
}

#[test]
fn signal_to_the_parent_reaches_majorityd() {
    let daemon = daemon();
    for kill in ["kill", "env kill", "timeout 120 kill"] {
        let script = format!("{kill} $PPID; exec sleep 120");
        let status = daemon.command(&["lock", "a", "--", "sh", "-c", &script]).status().unwrap();
        assert_eq!(status.code(), Some(143), "{kill}");
    }
}

#[test]
fn job_that_proc_does_not_list_is_not_taken_for_ended() {
    let hidden = [
        "unshare",
        "--mount",
        "--propagation=private",
        "sh",
        "-c",
        r#"mount -t tmpfs none /proc && exec "$@""#,
        "sh",
    ];
    if !behind(&hidden, &Command::new("true")).output().is_ok_and(|output| output.status.success()) {
        return harness::skipped("a mount namespace needs root");
    }
    let daemon = daemon();
    let lock = |words: &[&str]| daemon.command(&[&["lock", "a", "--owner=twin", "--"], words].concat());
    let mut first =
        behind(&hidden, &lock(&["sh", "-c", "timeout 120 sh -c 'echo $$; exec sleep 120' 2>&-; :"]));
    let (child, job, _printed) = start(first.stderr(Stdio::piped()));
    assert!(lock(&["true"]).status().unwrap().success());
    let (code, _, said) = told(child.wait_with_output().unwrap());
    kill_process(job, Signal::KILL).unwrap();
    assert!(code == 76 && said.contains("still runs: /proc does not list"), "{code}: {said}");
}
