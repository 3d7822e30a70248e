//! The start of the watchdog. These tests race with it, so they take several rounds.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use super::commands::wait_for_end;
use super::daemon;

const ROUNDS: usize = 10;

/// An outer `majorityd lock` kills what it finds in the session, and may miss the inner command.
#[test]
fn watchdog_has_left_the_session_when_the_command_starts() {
    let daemon = daemon();
    for _ in 0..ROUNDS {
        let lock = daemon.command(&["lock", "a", "--", "sh", "-c", "echo $PPID; exec cat /proc/[0-9]*/stat"]);
        let mut leader = Command::new("setsid");
        leader.arg(lock.get_program()).args(lock.get_args());
        let output = leader.env("MAJORITYD_ENDPOINT", format!("http://{}", daemon.address)).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let (session, table) = text.split_once('\n').unwrap();
        let is_member = |stat: &&str| {
            stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.split(' ').nth(3) == Some(session))
        };
        let members = Vec::from_iter(table.lines().filter(is_member));
        assert_eq!(members.len(), 2, "expected only majorityd and its command: {members:#?}");
    }
}

/// `majorityd` waits for the starter, so the shell would never get the terminal back.
#[test]
fn ctrl_z_does_not_suspend_the_starter_of_the_watchdog() {
    let daemon = daemon();
    let is_starter = |id: &&str| {
        std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|words| words == b"lease-watchdog\0start\0")
    };
    for _ in 0..ROUNDS {
        let mut child = daemon.command(&["lock", "a", "--", "true"]).process_group(0).spawn().unwrap();
        let list = format!("/proc/{0}/task/{0}/children", child.id());
        while child.try_wait().unwrap().is_none() {
            let children = std::fs::read_to_string(&list).unwrap_or_default();
            if let Some(starter) = children.split_whitespace().find(is_starter) {
                let _ = kill_process(Pid::from_raw(starter.parse().unwrap()).unwrap(), Signal::TSTP);
                wait_for_end(Pid::from_child(&child));
            }
        }
        assert!(child.wait().unwrap().success());
    }
}
