//! `majorityd queue work`, and a few other subcommands: runs the binary against a fake queue that
//! misbehaves as each test needs.

use std::fs::Permissions;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use harness::fake_queue::FakeQueue;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{majorityd, no_daemon, printed, runtime, signal};

/// A lease that does not expire during a test.
const LONG: Duration = Duration::from_secs(60);
/// The shortest lease that a daemon grants. It is extended several times during a test.
const SHORT: Duration = Duration::from_secs(5);

struct Stage {
    fake: Arc<FakeQueue>,
    address: SocketAddr,
    folder: tempfile::TempDir,
    _runtime: tokio::runtime::Runtime,
}

impl Stage {
    fn new(ttl: Duration) -> Self {
        let runtime = runtime();
        let (fake, address) = FakeQueue::serve(ttl, &runtime);
        Self { fake, address, folder: tempfile::tempdir().unwrap(), _runtime: runtime }
    }

    /// A worker that runs a script in the test's folder.
    fn work(&self, options: &[&str], script: &str) -> Command {
        let mut command = self.queue(&[&["work", "q"], options, &["--", "bash", "-c", script]].concat());
        command.current_dir(self.folder.path());
        command
    }

    /// A program in the test's folder.
    fn program(&self, name: &str, content: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn run(&self, options: &[&str], program: &Path) -> Output {
        let program = [&["work", "q"], options, &["--", program.to_str().unwrap()]].concat();
        self.queue(&program).current_dir(self.folder.path()).output().unwrap()
    }

    fn queue(&self, arguments: &[&str]) -> Command {
        let mut command = majorityd(&[&["queue"], arguments].concat());
        command.env("MAJORITYD_ENDPOINT", format!("http://{}", self.address));
        command
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Waits until a file exists.
    fn wait_for_file(&self, name: &str) {
        let path = self.path(name);
        self.fake.until(name, |_| path.exists());
    }

    fn touch(&self, name: &str) {
        std::fs::write(self.path(name), "").unwrap();
    }

    fn lines(&self, name: &str) -> Vec<String> {
        lines(&self.path(name))
    }
}

fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// A script that waits for the file `open`.
const GATE: &str = "while [ ! -e open ]; do sleep 0.02; done";

#[test]
fn command_gets_the_item_but_not_the_lease_id() {
    let stage = Stage::new(LONG);
    stage.fake.put("i 1", "the payload\n");
    stage.fake.items.lock().unwrap().get_mut("i 1").unwrap().attributes =
        [("content-type".to_owned(), "text".to_owned())].into();
    let script =
        "cat > payload; env | grep '^MAJORITYD' | grep -v ENDPOINT | sed '/THEN_FILE/s/=.*//' | sort > env";
    let mut command = stage.work(&["--once"], script);
    // Variables of an outer lock or worker must not reach the command.
    command.env("MAJORITYD_LOCK_NAME", "outer").env("MAJORITYD_ATTRIBUTE_STALE", "x");
    let (code, text) = printed(command.output().unwrap());
    assert_eq!((code, text.as_str()), (0, ""));
    assert!(stage.fake.is_done("i 1"));
    assert_eq!(stage.lines("payload"), ["the payload"]);
    assert_eq!(
        stage.lines("env"),
        [
            "MAJORITYD_ATTEMPT=1",
            "MAJORITYD_ATTRIBUTE_CONTENT_TYPE=text",
            "MAJORITYD_FENCING_TOKEN=1",
            "MAJORITYD_ITEM_ID=i 1",
            "MAJORITYD_PRIORITY=0",
            "MAJORITYD_QUEUE=q",
            "MAJORITYD_THEN_FILE",
        ]
    );
}

#[test]
fn failed_items_are_retried() {
    let stage = Stage::new(LONG);
    stage.fake.put("i", "x");
    let script = "echo $MAJORITYD_ATTEMPT >> attempts; [ $MAJORITYD_ATTEMPT -gt 2 ] || exit 3";
    let (code, text) = printed(stage.work(&["--drain"], script).output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert_eq!(stage.lines("attempts"), ["1", "2", "3"]);
    assert!(stage.fake.is_done("i") && text.matches("exit status 3").count() == 2, "{text}");
    let item = stage.fake.item("i");
    assert_eq!((item.reason.as_str(), item.delay), ("exit status 3", None));
    // A command that does not read its large payload fails only because of its own exit status.
    stage.fake.put("large", &"x".repeat(1 << 20));
    let (code, text) = printed(stage.work(&["--once"], "kill -TERM $$").output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert_eq!(stage.fake.item("large").reason, "killed by signal 15");
}

#[test]
fn worker_stops_if_the_command_can_not_be_run() {
    let stage = Stage::new(LONG);
    // If the daemon learns late that the stream is closed, it must not deliver a returned item
    // again.
    stage.fake.hears_late.store(true, Ordering::SeqCst);
    for id in ["a", "b"] {
        stage.fake.put(id, "x");
    }
    let worker = |program| stage.queue(&["work", "q", "--concurrency", "2", "--", program]).output().unwrap();
    let (code, text) = printed(worker("/nonexistent/command"));
    assert_eq!(code, 127, "{text}");
    // The daemon notices the end of the stream a moment after the worker has ended.
    stage.fake.until("both returned", |fake| ["a", "b"].iter().all(|id| fake.item(id).lease_id.is_none()));
    let items = ["a", "b"].map(|id| stage.fake.item(id));
    // Nothing is wrong with the items.
    assert!(items.iter().all(|item| !item.done && item.attempts == 0), "{text}");
    assert!(items.iter().any(|item| item.reason.contains("can't run")), "{text}");
    let (code, text) = printed(worker("/etc/passwd"));
    assert_eq!(code, 126, "{text}");
}

#[test]
fn script_without_first_line_runs_in_a_shell() {
    let stage = Stage::new(LONG);
    let job = stage.program("job", "cat > payload\n");
    stage.fake.put("a", "x");
    let (code, text) = printed(stage.run(&["--once"], &job));
    assert_eq!((code, text.as_str()), (0, ""));
    assert_eq!(stage.lines("payload"), ["x"]);
    // An empty file would be a shell script that succeeds.
    let empty = stage.program("empty", "");
    stage.fake.put("b", "x");
    let (code, text) = printed(stage.run(&["--once"], &empty));
    assert!(code == 126 && text.contains("The file is empty"), "{text}");
    assert!(!stage.fake.is_done("b"));
}

#[test]
fn command_that_is_being_replaced_uses_no_attempt() {
    let stage = Stage::new(LONG);
    let job = stage.program("job", "#!/bin/sh\necho $MAJORITYD_ATTEMPT >> attempts\n");
    // Linux does not run a file that is open for writing.
    let open = std::fs::File::options().append(true).open(&job).unwrap();
    stage.fake.put("a", "x");
    let mut worker = stage.queue(&["work", "q", "--", job.to_str().unwrap()]);
    let mut child = worker.current_dir(stage.folder.path()).spawn().unwrap();
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
    let line = said.next().unwrap().unwrap();
    assert!(line.contains("waits until that is possible"), "{line}");
    drop(open);
    stage.fake.until("a is done", |fake| fake.is_done("a"));
    // A deployment removes the file for a moment.
    std::fs::rename(&job, stage.path("old")).unwrap();
    stage.fake.put("b", "x");
    let line = said.next().unwrap().unwrap();
    assert!(line.contains("No such file"), "{line}");
    std::fs::rename(stage.path("old"), &job).unwrap();
    stage.fake.until("b is done", |fake| fake.is_done("b"));
    signal(&child, Signal::TERM);
    assert_eq!(printed(child.wait_with_output().unwrap()).0, 0);
    assert_eq!(stage.lines("attempts"), ["1", "1"]);
}

#[test]
fn worker_can_pass_on_the_exit_code() {
    for (script, expected) in [("exit 7", 7), ("kill -TERM $$", 143), ("true", 0)] {
        let stage = Stage::new(LONG);
        stage.fake.put("a", "x");
        let (code, text) = printed(stage.work(&["--once", "--exit-code"], script).output().unwrap());
        assert_eq!(code, expected, "{text}");
    }
}

#[test]
fn repeated_sigterm_is_one_request() {
    let stage = Stage::new(LONG);
    stage.fake.put("a", "x");
    let mut child = stage.work(&[], &format!("touch started; {GATE}")).spawn().unwrap();
    stage.wait_for_file("started");
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
    // As timeout does it: first the process, then its group.
    signal(&child, Signal::TERM);
    assert!(said.next().unwrap().unwrap().contains("waiting for running commands"));
    signal(&child, Signal::TERM);
    stage.touch("open");
    assert_eq!(printed(child.wait_with_output().unwrap()).0, 0);
    assert!(stage.fake.is_done("a"));
}

#[test]
fn draining_worker_runs_commands_in_parallel_and_ends() {
    let stage = Stage::new(LONG);
    for id in ["a", "b", "c", "d", "e"] {
        stage.fake.put(id, "x");
    }
    // Each of the first two commands waits until the other one has started.
    let script = "echo . >> run; while [ $(wc -l < run) -lt 2 ]; do sleep 0.02; done";
    let (code, text) = printed(stage.work(&["--concurrency", "2", "--drain"], script).output().unwrap());
    assert_eq!((code, text.as_str()), (0, ""));
    assert!(stage.fake.items.lock().unwrap().values().all(|item| item.done && item.attempts == 1));
    // A worker also ends if the queue is empty from the start.
    assert_eq!(printed(stage.work(&["--drain"], "true").output().unwrap()), (0, String::new()));
}

#[test]
fn worker_stops_after_max_items() {
    let stage = Stage::new(LONG);
    for id in ["a", "b", "c"] {
        stage.fake.put(id, "x");
    }
    let (code, text) = printed(stage.work(&["--max-items", "2"], "true").output().unwrap());
    assert_eq!((code, text.as_str()), (0, ""));
    let attempts = ["a", "b", "c"].map(|id| stage.fake.item(id).attempts);
    assert_eq!((attempts, stage.fake.is_done("c")), ([1, 1, 0], false));
}

#[test]
fn first_signal_waits_for_running_commands() {
    let stage = Stage::new(LONG);
    stage.fake.put("a", "x");
    let mut child = stage.work(&[], &format!("touch started; {GATE}")).spawn().unwrap();
    stage.wait_for_file("started");
    signal(&child, Signal::TERM);
    let mut said = BufReader::new(child.stderr.take().unwrap()).lines();
    assert_eq!(
        said.next().unwrap().unwrap(),
        "majorityd: taking no more items; waiting for running commands: 1"
    );
    stage.fake.put("b", "x");
    stage.touch("open");
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert!(stage.fake.is_done("a"), "{text}");
    let later = stage.fake.item("b");
    assert!(!later.done && later.lease_id.is_none(), "{text}");

    // An idle worker ends too.
    let stage = Stage::new(LONG);
    let child = stage.work(&[], "true").spawn().unwrap();
    stage.fake.until("a stream", |fake| fake.streams.load(Ordering::SeqCst) == 1);
    signal(&child, Signal::INT);
    assert_eq!(printed(child.wait_with_output().unwrap()).0, 0);
}

#[test]
fn second_signal_kills_running_commands() {
    let stage = Stage::new(LONG);
    stage.fake.put("a", "x");
    let child = stage.work(&[], "trap '' TERM; touch started; sleep 600 & wait").spawn().unwrap();
    stage.wait_for_file("started");
    signal(&child, Signal::TERM);
    signal(&child, Signal::INT);
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert_eq!(stage.fake.item("a").reason, "killed by signal 9", "{text}");
}

#[test]
fn command_ends_when_its_item_is_lost() {
    let stage = Stage::new(LONG);
    stage.fake.put("a", "x");
    let script = "trap 'touch ended' EXIT; trap 'exit 0' TERM; touch started; while :; do sleep 0.02; done";
    let child = stage.work(&[], script).spawn().unwrap();
    stage.wait_for_file("started");
    stage.fake.steal("a");
    stage.wait_for_file("ended");
    signal(&child, Signal::TERM);
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert!(stage.path("ended").exists() && text.contains("was ended with its lease"), "{text}");
    let item = stage.fake.item("a");
    assert!(!item.done && item.reason.is_empty() && item.lease_id.is_some(), "neither acked nor returned");
}

#[test]
fn command_ends_when_its_lease_can_not_be_extended() {
    let stage = Stage::new(SHORT);
    stage.fake.put("a", "x");
    stage.fake.not_extending.store(true, Ordering::SeqCst);
    let script = "trap '' TERM; touch started; sleep 600 & wait; wait";
    let (code, text) = printed(stage.work(&["--once"], script).output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("can't extend leases") && text.contains("killing the command"), "{text}");
    assert!(!stage.fake.is_done("a"));
}

#[test]
fn commands_survive_a_broken_stream() {
    let stage = Stage::new(SHORT);
    stage.fake.put("a", "x");
    let child =
        stage.work(&["--concurrency", "1"], &format!("touch $MAJORITYD_ITEM_ID; {GATE}")).spawn().unwrap();
    stage.wait_for_file("a");
    let before = stage.fake.extensions.load(Ordering::SeqCst);
    stage.fake.break_streams();
    // An item from the next stream waits until the first command has ended.
    stage.fake.put("b", "x");
    stage.fake.until("another stream", |fake| fake.streams.load(Ordering::SeqCst) >= 2);
    stage.fake.until("b under a lease", |fake| fake.item("b").attempts == 1);
    // Wait for longer than a lease without extensions.
    stage.fake.until("extensions", |fake| fake.extensions.load(Ordering::SeqCst) >= before + 6);
    assert!(!stage.path("b").exists());
    stage.touch("open");
    stage.fake.until("both done", |fake| fake.is_done("a") && fake.is_done("b"));
    let items = ["a", "b"].map(|id| stage.fake.item(id).attempts);
    assert_eq!((items, stage.fake.calls.load(Ordering::SeqCst)), ([1, 1], 1));
    signal(&child, Signal::TERM);
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert!(code == 0 && text.contains("trying again") && text.contains("connected again"), "{text}");
}

#[test]
fn failed_ack_on_the_stream_is_repeated_by_a_call() {
    let stage = Stage::new(LONG);
    stage.fake.put("a", "x");
    stage.fake.not_settling.store(true, Ordering::SeqCst);
    let child = stage.work(&[], "true").spawn().unwrap();
    stage.fake.until("a done", |fake| fake.is_done("a"));
    signal(&child, Signal::TERM);
    assert_eq!(printed(child.wait_with_output().unwrap()).0, 0);
}

#[test]
fn failed_ack_is_reported() {
    let stage = Stage::new(SHORT);
    stage.fake.put("a", "x");
    let child = stage.work(&[], &format!("touch started; {GATE}")).spawn().unwrap();
    stage.wait_for_file("started");
    stage.fake.refusing.store(true, Ordering::SeqCst);
    stage.fake.break_streams();
    stage.touch("open");
    signal(&child, Signal::TERM);
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("is done but could not be acked"), "{text}");
}

#[test]
fn worker_fails_without_a_daemon() {
    let stage = Stage::new(LONG);
    let mut command = stage.work(&[], "true");
    command.env("MAJORITYD_ENDPOINT", no_daemon());
    let (code, text) = printed(command.output().unwrap());
    assert!(code == 69 && text.contains("majorityd serve"), "{code} {text}");
    // If one daemon is unavailable, the worker calls the next one.
    stage.fake.put("a", "x");
    let mut command = stage.work(&["--once"], "true");
    command.env("MAJORITYD_ENDPOINT", format!("{},http://{}", no_daemon(), stage.address));
    let (code, text) = printed(command.output().unwrap());
    assert_eq!(code, 0, "{text}");
    assert!(stage.fake.is_done("a"));
}

#[test]
fn put_reports_the_lines_that_failed() {
    let stage = Stage::new(LONG);
    let mut child = stage.queue(&["put", "q", "--lines"]).stdin(Stdio::piped()).spawn().unwrap();
    let lines: String = (0..2_500).map(|number| format!("line {number}\n")).collect();
    child.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert_eq!((code, text.lines().count()), (0, 2_500), "{text}");
    let put = stage.fake.items.lock().unwrap().clone();
    let order: Vec<_> = text.lines().map(|id| String::from_utf8(put[id].payload.clone()).unwrap()).collect();
    assert_eq!(order, lines.lines().collect::<Vec<_>>());

    let mut child = stage.queue(&["put", "q", "--lines", "--json"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"good\nfull\ngood\nunknown\n").unwrap();
    let (code, text) = printed(child.wait_with_output().unwrap());
    assert!(code == 75 && text.contains("line 2: ") && text.matches("QUEUE_FULL").count() == 1, "{text}");
    // The put with an unknown outcome was repeated, but it is not reported as a duplicate.
    let ids: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    assert_eq!(ids.len(), 3, "{text}");
    assert!(ids.iter().all(|put| put["duplicate"] == json!(false)), "{text}");
}

#[test]
fn lists_contain_all_pages() {
    let stage = Stage::new(LONG);
    for (arguments, list, name) in [(["ls", "pre"], "queues", "name"), (["dead", "q"], "items", "id")] {
        let (code, text) = printed(stage.queue(&arguments).arg("--json").output().unwrap());
        assert_eq!(code, 0, "{text}");
        let listed: Value = serde_json::from_str(&text).unwrap();
        let names: Vec<_> = listed[list].as_array().unwrap().iter().map(|entry| &entry[name]).collect();
        assert_eq!(names, [&json!("first"), &json!("second")]);
        let (code, text) = printed(stage.queue(&arguments).output().unwrap());
        assert!(code == 0 && text.contains("first") && text.contains("second"), "{text}");
    }
}
