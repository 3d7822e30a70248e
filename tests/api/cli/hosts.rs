//! Commands that run on many hosts at once: `majorityd once`, `elect`, and `lock` without a command.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command};

use harness::in_process::told;
use rustix::process::Signal;

use super::{daemon, no_daemon, signal};

fn start(command: &mut Command) -> Child {
    command.spawn().unwrap()
}

/// The next line that the command or its child prints.
fn line(child: &mut Child) -> String {
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    line.trim_end().to_owned()
}

#[test]
fn once_runs_on_one_of_ten_hosts() {
    let stage = daemon();
    // Long periods, so that none ends during the test.
    let job = ["once", "nightly", "--every", "180days", "--", "echo", "done"];
    let hosts: Vec<Child> = (0..10).map(|_| start(&mut stage.command(&job))).collect();
    let ended: Vec<_> = hosts.into_iter().map(|host| told(host.wait_with_output().unwrap())).collect();
    assert!(ended.iter().all(|(code, _, err)| (*code, err.as_str()) == (0, "")), "{ended:?}");
    let output: String = ended.iter().map(|(_, out, _)| out.as_str()).collect();
    assert_eq!(output, "done\n");
    assert_eq!(told(stage.command(&job).output().unwrap()), (0, String::new(), String::new()));
}

#[test]
fn next_host_runs_what_has_failed() {
    let stage = daemon();
    let job = |script| stage.command(&["once", "job", "--every", "180days", "--", "sh", "-c", script]);
    let mut first = start(&mut job("echo started; read line || true; sleep 0.2; exit 3"));
    assert_eq!(line(&mut first), "started");
    let second = start(&mut job("echo second"));
    let (code, _, err) = told(first.wait_with_output().unwrap());
    assert!(code == 3 && err.contains("the next host tries it"), "{code} {err}");
    assert_eq!(told(second.wait_with_output().unwrap()), (0, "second\n".to_owned(), String::new()));
    for bad in [vec!["once", "job", "--", "x"], vec!["once", "job", "--every", "10ms", "--", "x"]] {
        assert_eq!(told(stage.command(&bad).output().unwrap()).0, 64, "{bad:?}");
    }
}

#[test]
fn call_is_due_after_most_of_the_period_unless_calls_come_often() {
    let stage = daemon();
    #[expect(clippy::disallowed_methods, reason = "the command reads the same clock")]
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    // 70 % of this period have passed, as periods are counted from 1970.
    let period = now * 10 / 2_007;
    let last = |percent| {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(now - period * percent / 100);
        humantime::format_rfc3339_millis(time).to_string()
    };
    let set = |value: &str| {
        assert_eq!(told(stage.command(&["kv", "set", "once/job", value]).output().unwrap()).0, 0);
    };
    let every = format!("{period}s");
    let job =
        || told(stage.command(&["once", "job", "--every", &every, "--", "echo", "ran"]).output().unwrap());
    set(&format!("{} single", last(65)));
    assert_eq!(job(), (0, "ran\n".to_owned(), String::new()));
    // After a run that was on time, which six digits say, this is a host in another time zone.
    set(&format!("{} single", last(65).replace('Z', "000Z")));
    assert_eq!(job(), (0, String::new(), String::new()));
    // Calls come more often than runs.
    set(&last(65));
    assert_eq!(job(), (0, String::new(), String::new()));
    // This call shows that they do.
    set(&format!("{} single", last(40)));
    assert_eq!(job(), (0, String::new(), String::new()));
    assert_eq!(told(stage.command(&["kv", "get", "once/job"]).output().unwrap()).1.trim_end(), last(40));
}

#[test]
fn next_host_leads_when_the_leader_is_killed() {
    let stage = daemon();
    let elect = ["elect", "boss", "--ttl", "6s", "--", "sh", "-c", "echo leader; exec sleep 60"];
    let mut first = start(&mut stage.command(&elect));
    assert_eq!(line(&mut first), "leader");
    let mut second = start(&mut stage.command(&elect));
    // A killed process can't release its lock: it expires.
    first.kill().unwrap();
    first.wait().unwrap();
    assert_eq!(line(&mut second), "leader");
    // Signals go to the command, and its exit code is that of `elect`.
    signal(&second, Signal::TERM);
    assert_eq!(second.wait().unwrap().code(), Some(128 + 15));
}

#[test]
fn waiting_without_a_daemon_is_reported() {
    let stage = daemon();
    let elect = ["elect", "boss", "--endpoint", no_daemon(), "--", "true"];
    let mut waiting = start(&mut stage.command(&elect));
    let mut line = String::new();
    BufReader::new(waiting.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("can't ask for the lock, and tries again: "), "{line}");
    waiting.kill().unwrap();
    waiting.wait().unwrap();
}

#[test]
fn lock_without_a_command_is_held_until_a_signal() {
    let stage = daemon();
    let mut holder = start(&mut stage.command(&["lock", "ls2"]));
    let mut line = String::new();
    BufReader::new(holder.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("holding the lock \"ls2\" until Ctrl-C; fencing token "), "{line}");
    assert_eq!(
        told(stage.command(&["lock", "ls2", "--quiet"]).output().unwrap()),
        (75, String::new(), String::new())
    );
    signal(&holder, Signal::INT);
    assert_eq!(holder.wait().unwrap().code(), Some(0));
    assert_eq!(told(stage.command(&["lock", "ls2", "--", "echo", "free"]).output().unwrap()).1, "free\n");
}

#[test]
fn semaphore_admits_three_at_a_time() {
    let stage = daemon();
    let job = ["lock", "gpu", "--limit", "3", "--wait", "10m", "--", "sh", "-c", "echo in; exec sleep 600"];
    let mut running: Vec<Child> = (0..3).map(|_| start(&mut stage.command(&job))).collect();
    assert!(running.iter_mut().all(|host| line(host) == "in"));
    let full = ["lock", "gpu", "--limit", "3", "--", "echo", "never"];
    let (code, out, err) = told(stage.command(&full).output().unwrap());
    assert_eq!((code, out.as_str()), (75, ""));
    assert!(err.contains("lock \"gpu\" is held by 3 clients"), "{err}");
    let mut fourth = start(&mut stage.command(&job));
    end(running.remove(0));
    assert_eq!(line(&mut fourth), "in");
    running.push(fourth);
    running.into_iter().for_each(end);
}

/// Ends the command that runs under the lock.
fn end(mut host: Child) {
    signal(&host, Signal::TERM);
    assert_eq!(host.wait().unwrap().code(), Some(128 + 15));
}
