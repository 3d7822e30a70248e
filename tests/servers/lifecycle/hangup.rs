//! SIGHUP never ends a daemon.

use std::io::Write as _;
use std::process::{Command, Stdio};

use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::servers;
use rustix::process::{Pid, Signal, kill_process};

use super::{LONG, NO_WAIT};

#[tokio::test]
async fn sighup_reloads_a_daemon_without_files() {
    let servers = servers(1);
    let daemon = DaemonProcess::serving(&servers).await;
    for times in 1..=2 {
        daemon.hang_up();
        daemon.until_logged_times(times, &["received SIGHUP"]).await;
    }
    daemon.client().await.must_acquire("x", "a", LONG, NO_WAIT).await;
}

/// The configuration comes from a named pipe, so the signal arrives while the daemon reads it.
#[test]
fn sighup_does_not_end_a_starting_daemon() {
    for command in ["serve", "dev"] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("majorityd.toml");
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
        let mut daemon = majorityd();
        let mut daemon = daemon.args([command, "--config"]).arg(&file).stderr(Stdio::null()).spawn().unwrap();
        let mut pipe = std::fs::File::options().write(true).open(&file).unwrap();
        kill_process(Pid::from_child(&daemon), Signal::HUP).unwrap();
        let _ = pipe.write_all(b"unknown = 1\n");
        drop(pipe);
        let status = daemon.wait().unwrap();
        assert_eq!(status.code(), Some(2), "{command} must get as far as its configuration: {status}");
    }
}
