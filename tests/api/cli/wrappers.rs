//! Jobs behind programs that change their session or their user.

use std::fs::Permissions;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use harness::in_process::InProcess;
use harness::terminal::Terminal;
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

use super::commands::{behind, has_ended, start, wait_for_end};
use super::{daemon, signal};

/// It reports SIGTERM, and goes on. A shell stands before it, which ends at once.
const JOB: &str = r#"sh -c 'trap "echo stopping" TERM; echo $$; while :; do sleep 0.05; done'; :"#;

fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        harness::skipped("changing the user needs root");
    }
    is_root
}

fn job_ends_before_its_lease(wrapper: &[&str]) {
    let daemon = daemon();
    for (end, way) in [
        ("stop", &["elect", "a"][..]),
        ("lost", &["lock", "b", "--owner=twin"]),
        ("killed", &["once", "c", "--every=1h"]),
        ("killed", &["queue", "work", "q"]),
        ("frozen", &["lock", "d", "--ttl=5s"]),
    ] {
        assert!(daemon.command(&["queue", "put", "q", "x"]).output().unwrap().status.success());
        let mut holder = daemon.command(&[way, &["--"], wrapper, &[JOB]].concat());
        let (mut child, job, mut printed) = start(holder.current_dir("/").stdin(Stdio::null()));
        let lock = |flag| daemon.command(&["lock", way[1], flag, "--", "true"]).status().unwrap().code();
        match end {
            "stop" => {
                signal(&child, Signal::TERM);
                assert!(printed.any(|line| line.unwrap() == "stopping"), "the job got no SIGTERM");
                assert_eq!(lock("--wait=0s"), Some(75), "a successor runs beside the job");
                kill_process(job, Signal::KILL).unwrap();
            }
            "lost" => {
                assert_eq!(lock("--owner=twin"), Some(0));
                assert_eq!(child.wait().unwrap().code(), Some(76));
                assert!(has_ended(job), "the job has outlived majorityd");
            }
            "killed" => signal(&child, Signal::KILL),
            _ => {
                signal(&child, Signal::STOP);
                assert_eq!(lock("--wait=60s"), Some(0));
                assert!(has_ended(job), "two clients held the lock");
                signal(&child, Signal::CONT);
            }
        }
        child.wait().unwrap();
        wait_for_end(job);
    }
}

#[test]
fn job_under_su_ends_before_its_lease() {
    if is_root() {
        job_ends_before_its_lease(&["su", "nobody", "-s", "/bin/sh", "-c"]);
    }
}

#[test]
fn job_under_runuser_ends_before_its_lease() {
    if is_root() {
        job_ends_before_its_lease(&["/sbin/runuser", "nobody", "-s", "/bin/sh", "-c"]);
    }
}

#[test]
fn job_under_sudo_ends_before_its_lease() {
    if is_root() {
        job_ends_before_its_lease(&["sudo", "-u", "nobody", "sh", "-c"]);
    }
}

#[test]
fn job_under_dumb_init_ends_before_its_lease() {
    job_ends_before_its_lease(&["dumb-init", "sh", "-c"]);
}

#[test]
fn job_under_timeout_ends_before_its_lease() {
    job_ends_before_its_lease(&["sh", "-c", r#"timeout 120 sh -c "$0"; :"#]);
}

#[test]
fn job_after_a_double_fork_ends_before_its_lease() {
    job_ends_before_its_lease(&["sh", "-c", r#"(setsid env -i sh -c "$0" &); sleep 120"#]);
}

/// The user `nobody`, who may run anything with sudo. That rule exists only in a mount namespace.
struct Sudoer {
    folder: TempDir,
    daemon: InProcess,
}

impl Sudoer {
    fn new() -> Option<Self> {
        let sudoer = Self { folder: TempDir::new().unwrap(), daemon: daemon() };
        let rules = sudoer.folder.path().join("sudoers");
        std::fs::write(&rules, "nobody ALL=(ALL) NOPASSWD: ALL\n").unwrap();
        std::fs::set_permissions(&rules, Permissions::from_mode(0o440)).unwrap();
        if !sudoer.command(&["--version"]).output().is_ok_and(|output| output.status.success()) {
            harness::skipped("a mount namespace needs root");
            return None;
        }
        Some(sudoer)
    }

    /// The binary is passed as an open file, because this user may not be able to reach its folder.
    fn command(&self, words: &[&str]) -> Command {
        let script = r#"mount --bind "$0/sudoers" /etc/sudoers && exec 7<"$1" && shift && cd / &&
            exec setpriv --reuid=nobody --regid=65534 --clear-groups /proc/self/fd/7 "$@""#;
        let folder = self.folder.path().to_str().unwrap();
        let wrapper = ["unshare", "--mount", "--propagation=private", "sh", "-c", script, folder];
        let mut command = behind(&wrapper, &self.daemon.command(words));
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        command
    }
}

/// Only root may signal this job, and it outlives the SIGTERM that sudo may pass on.
const ROOT_JOB: [&str; 5] = ["--", "sudo", "sh", "-c", "trap '' TERM INT; echo $$; exec sleep 120"];

#[test]
fn job_that_may_not_be_signalled_keeps_its_lock() {
    let Some(user) = Sudoer::new() else { return };
    let lock = |wait| user.daemon.command(&["lock", "a", wait, "--", "true"]).status().unwrap().code();
    let words = [&["lock", "a", "--ttl=6s", "--", "sh", "-c", r#""$@"; :"#, "sh"], &ROOT_JOB[1..]].concat();
    let (mut child, job, _printed) = start(&mut user.command(&words));
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    signal(&child, Signal::TERM);
    assert!(said.any(|line| line.contains("A second Ctrl-C or SIGTERM kills them")));
    signal(&child, Signal::INT);
    assert_eq!(lock("--wait=8s"), Some(75), "a successor runs beside the job");
    kill_process(job, Signal::KILL).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(143));
    assert_eq!(lock("--wait=0s"), Some(0));
}

#[test]
fn job_that_outlives_its_lease_is_named() {
    let Some(user) = Sudoer::new() else { return };
    let run = |words: &[&str]| user.daemon.command(words).output().unwrap();
    run(&["queue", "put", "q", "x", "--id=a"]);
    for (way, loss) in [
        (&["lock", "a", "--owner=twin"][..], Some(&["lock", "a", "--owner=twin", "--", "true"][..])),
        (&["elect", "b", "--owner=twin"], Some(&["lock", "b", "--owner=twin", "--", "true"])),
        (
            &["queue", "work", "q", "--ttl=6s", "--no-details"],
            Some(&["queue", "cancel", "q", "a", "--even-if-leased"]),
        ),
        (&["lock", "c"], None),
    ] {
        let (mut child, job, _printed) = start(&mut user.command(&[way, &ROOT_JOB].concat()));
        match loss {
            Some(words) => assert!(run(words).status.success(), "{words:?}"),
            None => signal(&child, Signal::KILL),
        }
        let mut said = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        let last_word = said.find(|line| line.contains("the command still runs")).unwrap();
        assert!(last_word.contains(&format!("process {job} (\"sleep\")")), "{last_word}");
        assert_eq!(child.wait().unwrap().code(), loss.map(|_| 76), "{way:?}");
        kill_process(job, Signal::KILL).unwrap();
    }
}

#[test]
fn ctrl_z_suspends_a_wrapper_that_stops_itself() {
    let daemon = daemon();
    for wrapper in ["dumb-init", "$MAJORITYD lock inner --"] {
        let mut terminal = Terminal::shell(&daemon);
        let go = tempfile::NamedTempFile::new().unwrap();
        // dumb-init takes its job out of job control, so a second `read` could take the shell's input.
        // And a shell can't stop while it waits for the exec of a child that Ctrl-Z has stopped.
        let wait = format!("while [ -e {} ]; do :; done", go.path().display());
        let job = format!("sh -c 'echo up; read x; echo reads; {wait}; echo $((6 * 7)) done'");
        terminal.type_until(&format!("$MAJORITYD lock a -- {wrapper} {job}\n"), "\nup");
        terminal.type_until("\n", "reads");
        terminal.type_until("\x1a", "Stopped");
        drop(go);
        terminal.type_until("fg\n", "42 done");
        terminal.type_until("", "ready$ ");
    }
}
