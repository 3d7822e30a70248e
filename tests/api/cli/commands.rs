//! Commands under a lease at a terminal, with signals, and when `majorityd` itself is killed.

use std::io::{BufRead as _, BufReader, Lines};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdout, Command, Stdio};

use harness::terminal::Terminal;
use harness::waiting::{PATIENCE, now};
use rustix::process::{Pid, Signal, kill_process};

use super::{daemon, signal};

/// The lines that the command prints.
pub(super) type Printed = Lines<BufReader<ChildStdout>>;

/// Starts a command and waits for its first line, which has its process id.
pub(super) fn start(command: &mut Command) -> (Child, Pid, Printed) {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let id = lines.next().unwrap().unwrap();
    (child, Pid::from_raw(id.parse().unwrap()).unwrap(), lines)
}

/// The same command, started by another program.
pub(super) fn behind(wrapper: &[&str], inner: &Command) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args());
    command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

/// Whether the process has ended. It may wait for its parent to read its exit status.
pub(super) fn has_ended(process: Pid) -> bool {
    let state = Command::new("ps").args(["-o", "state=", "-p", &process.as_raw_pid().to_string()]).output();
    matches!(state.unwrap().stdout.trim_ascii().first(), None | Some(b'Z'))
}

pub(super) fn wait_for_end(process: Pid) {
    let deadline = now() + PATIENCE;
    while !has_ended(process) {
        assert!(now() < deadline, "the command {process:?} still runs");
    }
}

/// Starts a command that waits for input, and types Ctrl-Z.
fn suspend(terminal: &mut Terminal, lock: &str) {
    let script = "echo up; read x; echo reads; read x; echo said $x";
    terminal.type_until(&format!("$MAJORITYD {lock} -- sh -c '{script}'\n"), "\nup");
    // The command may get the terminal with a SIGCONT, as after `fg`. That would cancel an earlier Ctrl-Z.
    terminal.type_until("\n", "reads");
    terminal.type_until("\x1a", "Stopped");
}

#[test]
fn command_can_ask_a_question() {
    let daemon = daemon();
    let mut terminal = Terminal::shell(&daemon);
    terminal.type_until("$MAJORITYD lock a -- sh -c 'echo Sure?; read x; echo said $x'\n", "\nSure?");
    terminal.type_until("yes\n", "said yes");
    // The shell has the terminal again.
    terminal.type_until("echo $((6 * 7))\n", "42");
    // A worker's command gets the payload as its input, but may still ask for a password.
    terminal.type_until("$MAJORITYD queue put q x >/dev/null\n", "ready$ ");
    let ask = "$MAJORITYD queue work q --once -- sh -c 'read x </dev/tty; echo said $x'\n";
    terminal.type_until(ask, "work q");
    terminal.type_until("secret\n", "said secret");
}

#[test]
fn ctrl_z_suspends_the_command_and_fg_continues_it() {
    let daemon = daemon();
    let mut terminal = Terminal::shell(&daemon);
    suspend(&mut terminal, "lock a");
    terminal.type_until("fg\n", "lock a");
    terminal.type_until("hi\n", "said hi");
}

#[test]
fn suspended_command_ends_with_its_lease() {
    let daemon = daemon();
    let mut terminal = Terminal::shell(&daemon);
    suspend(&mut terminal, "lock a --ttl 6s");
    terminal.type_until("$MAJORITYD lock a --wait 30s -- echo next has it\n", "\nnext has it");
    terminal.type_until("fg; echo code $?\n", "code 76");
}

#[test]
fn ctrl_c_ends_command_and_job() {
    let daemon = daemon();
    let mut terminal = Terminal::shell(&daemon);
    terminal.type_until("$MAJORITYD lock a -- cat\n", "cat");
    // The terminal shows it, and then `cat`, which is ready.
    terminal.type_until("first\n", "first");
    terminal.type_until("", "first");
    terminal.type_until("\x03", "ready$ ");
    terminal.type_until("echo code $?\n", "code 130");
    // The rest of the job also gets Ctrl-C.
    let job = r#"sh -c "trap 'echo job too' INT; $MAJORITYD lock a -- cat; :""#;
    let job = &format!("{job}\n");
    terminal.type_until(job, "cat");
    terminal.type_until("second\n", "second");
    terminal.type_until("", "second");
    terminal.type_until("\x03", "job too");
}

#[test]
fn background_command_gets_the_terminal_with_fg() {
    let daemon = daemon();
    let mut terminal = Terminal::shell(&daemon);
    terminal.type_until("$MAJORITYD lock a -- sh -c 'read x; echo said $x' &\n", "waits for the terminal");
    terminal.type_until("fg\n", "lock a");
    terminal.type_until("hi\n", "said hi");
}

#[test]
fn command_ends_if_majorityd_is_killed() {
    let daemon = daemon();
    let script = "echo $$; sleep 600 & wait";
    for arguments in [
        &["lock", "a", "--", "sh", "-c", script][..],
        &["elect", "b", "--", "sh", "-c", script],
        &["once", "a", "--every", "1h", "--", "sh", "-c", script],
        &["queue", "work", "q", "--", "sh", "-c", script],
    ] {
        assert!(daemon.command(&["queue", "put", "q", "x"]).output().unwrap().status.success());
        let (mut child, command, _printed) = start(&mut daemon.command(arguments));
        child.kill().unwrap();
        child.wait().unwrap();
        wait_for_end(command);
    }
}

#[test]
fn command_ends_with_its_lease_if_majorityd_is_stopped() {
    let daemon = daemon();
    let lock = ["lock", "a", "--ttl", "5s", "--", "sh", "-c", "echo $$; exec sleep 600"];
    let (mut child, command, _printed) = start(&mut daemon.command(&lock));
    signal(&child, Signal::STOP);
    let next = daemon.command(&["lock", "a", "--wait", "60s", "--", "true"]).output().unwrap();
    assert!(next.status.success(), "{next:?}");
    assert!(has_ended(command), "two clients held the lock");
    signal(&child, Signal::CONT);
    assert_eq!(child.wait().unwrap().code(), Some(76));
}

#[test]
fn every_signal_reaches_the_command() {
    let daemon = daemon();
    for name in ["HUP", "INT", "QUIT", "USR1", "USR2", "ALRM", "TERM", "PWR", "PROF", "XCPU"] {
        // bash can't trap signals that it ignores, and a background job ignores INT and QUIT.
        let script = format!("trap 'echo {name}' {name}; echo $$; while :; do sleep 0.05; done");
        let (mut child, command, mut lines) =
            start(&mut daemon.command(&["lock", name, "--", "bash", "-c", &script]));
        let kill = format!("kill -s {name} {}", child.id());
        let kill = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(kill.success());
        assert_eq!(lines.next().unwrap().unwrap(), name);
        kill_process(command, Signal::KILL).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(137));
    }
}

/// A start script that ends at a stop signal, and its service, which only reports one.
const SERVICE: &str = r#"sh -c 'trap "echo stopping" TERM INT; echo $$; while :; do sleep 0.05; done'; :"#;

#[test]
fn stop_keeps_the_lock_until_the_whole_group_has_ended() {
    let daemon = daemon();
    let run = |words: &[&str]| daemon.command(words).output().unwrap().status.code();
    for (end, code) in [("by itself", 143), ("second signal", 143), ("lost lock", 76)] {
        let mut command = daemon.command(&["elect", "a", "--owner=twin", "--", "sh", "-c", SERVICE]);
        let (mut child, service, _printed) = start(command.stderr(Stdio::piped()));
        signal(&child, Signal::TERM);
        let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().contains("process group")));
        assert_eq!(run(&["lock", "a", "--", "true"]), Some(75), "a successor runs beside the service");
        match end {
            "by itself" => kill_process(service, Signal::KILL).unwrap(),
            "second signal" => signal(&child, Signal::INT),
            _ => assert_eq!(run(&["lock", "a", "--owner=twin", "--", "true"]), Some(0)),
        }
        assert_eq!(child.wait().unwrap().code(), Some(code), "{end}");
        wait_for_end(service);
        assert_eq!(run(&["lock", "a", "--", "true"]), Some(0), "{end}");
    }
}

#[test]
fn script_that_hides_a_stop_does_not_free_the_lock() {
    let daemon = daemon();
    let service = r#"sh -c 'trap "" TERM HUP INT; echo $$; exec sleep 600' & wait"#;
    for (start_of_script, first, code) in [("trap 'exit 0' TERM", Signal::TERM, 137), (":", Signal::HUP, 129)]
    {
        let mut command =
            daemon.command(&["lock", "a", "--", "sh", "-c", &format!("{start_of_script}; {service}")]);
        let (mut child, service, _printed) = start(command.stderr(Stdio::piped()));
        signal(&child, first);
        let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().contains("process group")));
        [Signal::TERM, Signal::INT].into_iter().for_each(|next| signal(&child, next));
        assert_eq!(child.wait().unwrap().code(), Some(code));
        wait_for_end(service);
    }
}

#[test]
fn stopped_command_can_be_ended() {
    let daemon = daemon();
    let lock = ["lock", "a", "--", "sh", "-c", "echo $$; exec sleep 600"];
    let (mut child, command, _printed) = start(&mut daemon.command(&lock));
    kill_process(command, Signal::STOP).unwrap();
    signal(&child, Signal::TERM);
    assert_eq!(child.wait().unwrap().code(), Some(143));
}

/// As `kill -9 %1` does. The command races with the start of the watchdog, so this takes several rounds.
#[test]
fn watchdog_outlives_a_job_that_is_killed_at_its_start() {
    let daemon = daemon();
    let script = "echo $$; kill -s KILL -- -$JOB; exec sleep 120";
    for round in 0..10 {
        let lock = daemon.command(&["lock", &round.to_string(), "--", "sh", "-c", script]);
        let mut lock = behind(&["sh", "-c", r#"JOB=$$ exec "$@""#, "sh"], &lock);
        let (mut child, command, _printed) = start(lock.process_group(0));
        assert_eq!(child.wait().unwrap().code(), None);
        wait_for_end(command);
    }
}

#[test]
fn ignored_signal_stays_ignored() {
    let daemon = daemon();
    let lock = daemon.command(&["lock", "a", "--", "sh", "-c", "echo $$; read x; echo $x"]);
    let mut nohup = Command::new("nohup");
    nohup.arg(lock.get_program()).args(lock.get_args()).stdin(Stdio::piped()).stderr(Stdio::null());
    nohup.env("MAJORITYD_ENDPOINT", format!("http://{}", daemon.address));
    let (mut child, _, mut lines) = start(&mut nohup);
    signal(&child, Signal::HUP);
    std::io::Write::write_all(child.stdin.as_mut().unwrap(), b"still here\n").unwrap();
    assert_eq!(lines.next().unwrap().unwrap(), "still here");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn first_process_reaps_orphans() {
    let daemon = daemon();
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child", env!("CARGO_BIN_EXE_majorityd")]);
    // Each `sleep` loses its parent at once.
    let script =
        "for i in 1 2 3 4 5; do (sleep 0.1 &); done; while pgrep sleep >/dev/null; do :; done; echo clean";
    command.args(["elect", "a", "--", "sh", "-c", script]);
    command.env("MAJORITYD_ENDPOINT", format!("http://{}", daemon.address));
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    if text.starts_with("unshare: ") {
        harness::skipped("a process id namespace needs root, outside a chroot");
        return;
    }
    assert_eq!(String::from_utf8_lossy(&output.stdout), "clean\n", "{text}");
}

/// As on macOS.
#[test]
fn watchdog_and_nohup_work_without_proc() {
    let hidden = |script: &str| {
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--propagation=private",
            "sh",
            "-c",
            &format!("mount -t tmpfs none /proc && {script}"),
        ]);
        command
    };
    if !hidden("true").output().is_ok_and(|output| output.status.success()) {
        return harness::skipped("a mount namespace needs root");
    }
    let daemon = daemon();
    let script = "trap 'kill -HUP $$; echo alive' USR1; echo $$; while :; do sleep 0.05; done";
    let lock = daemon.command(&["lock", "a", "--", "sh", "-c", script]);
    let mut nohup = hidden(r#"exec nohup "$@""#);
    nohup.arg("sh").arg(lock.get_program()).args(lock.get_args());
    let (mut child, command, mut lines) =
        start(nohup.env("MAJORITYD_ENDPOINT", format!("http://{}", daemon.address)));
    signal(&child, Signal::USR1);
    assert_eq!(lines.next().unwrap().unwrap(), "alive");
    child.kill().unwrap();
    child.wait().unwrap();
    wait_for_end(command);
}
