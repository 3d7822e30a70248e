//! Daemons whose log can't be written. They go on serving, and count the lines that they drop.

use std::io::{BufRead as _, BufReader, PipeReader, Read as _};
use std::process::{Command, Stdio};

use harness::majorityd;
use harness::process::DaemonProcess;
use harness::waiting::{beside, in_time, seen};

use super::{LONG, NO_WAIT};

const DROPPED: &str = "majorityd_log_lines_dropped_total";

/// Starts `majorityd dev` with its log in a pipe.
async fn piped(filter: &str) -> (DaemonProcess, PipeReader) {
    let (reader, writer) = std::io::pipe().unwrap();
    (DaemonProcess::dev(majorityd(), filter, writer.into()).await, reader)
}

/// Uses a lock until the daemon has dropped lines.
async fn serves_while_dropping(daemon: &DaemonProcess) {
    let client = daemon.client().await;
    seen("dropped lines", || async {
        for _ in 0..20 {
            let held = client.must_acquire("x", "a", LONG, NO_WAIT).await;
            assert!(client.release(&held).await.unwrap());
        }
        (daemon.metric(DROPPED).await? > 0.0).then_some(())
    })
    .await;
    assert!(daemon.page("/livez").await.starts_with("HTTP/1.1 200"));
}

async fn stops(mut daemon: DaemonProcess) {
    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
}

#[tokio::test]
async fn unread_log_stops_neither_calls_nor_shutdown() {
    let (daemon, _unread) = piped("trace").await;
    serves_while_dropping(&daemon).await;
    stops(daemon).await;
}

#[tokio::test]
async fn log_reports_dropped_lines_and_keeps_its_last_ones() {
    let (daemon, reader) = piped("trace").await;
    serves_while_dropping(&daemon).await;
    let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let read = tokio::task::spawn_blocking(move || {
        let mut has_stopped = false;
        for line in BufReader::new(reader).lines().map(Result::unwrap) {
            if line.contains("dropped log lines") {
                sender.send(line.rsplit_once("dropped=").unwrap().1.parse::<f64>().unwrap()).unwrap();
            }
            has_stopped |= line.ends_with("majorityd::server: stopped");
        }
        has_stopped
    });
    let dropped = in_time("the report", reports.recv()).await.unwrap();
    assert!(dropped > 0.0 && dropped <= daemon.metric(DROPPED).await.unwrap(), "{dropped}");
    stops(daemon).await;
    assert!(in_time("the end of the log", beside(read)).await.unwrap().unwrap(), "the last line is missing");
}

#[tokio::test]
async fn fatal_error_reaches_the_log() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = majorityd();
    command.args(["dev", "--listen", &taken.local_addr().unwrap().to_string()]);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut log = String::new();
    child.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert!(log.contains("can't serve"), "{log}");
}

#[tokio::test]
async fn daemon_serves_with_a_closed_log() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let daemon = DaemonProcess::dev(majorityd(), "info", writer.into()).await;
    serves_while_dropping(&daemon).await;
    stops(daemon).await;
}

#[tokio::test]
async fn daemon_serves_with_its_log_on_a_full_disk() {
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let daemon = DaemonProcess::dev(majorityd(), "info", full.into()).await;
    serves_while_dropping(&daemon).await;
    stops(daemon).await;
}

#[tokio::test]
async fn daemon_serves_with_its_log_at_the_size_limit() {
    let mut limited = Command::new("sh");
    limited.env_clear().args(["-c", "ulimit -f 1; exec \"$@\"", "sh"]).arg(majorityd().get_program());
    let daemon = DaemonProcess::dev(limited, "debug", tempfile::tempfile().unwrap().into()).await;
    serves_while_dropping(&daemon).await;
    stops(daemon).await;
}
