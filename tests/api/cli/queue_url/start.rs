//! When a server is ready, and which processes belong to it.

use std::process::Stdio;

use super::super::commands::behind;
use super::{SERVER, Stage, expect, server, wait_until};

#[test]
fn no_item_is_posted_while_the_server_loads() {
    let stage = Stage::with(&[("job", "")]);
    expect(stage.worker(&["--drain"], &server("slow")), 0, "");
    assert_eq!(stage.log(), "start\nloaded\npost job\n");
}

#[test]
fn server_that_fails_to_load_costs_no_attempt() {
    let stage = Stage::with(&[("job", "")]);
    expect(stage.worker(&["--start-timeout=3s"], &server("broken")), 1, "--start-timeout");
    assert_eq!(stage.item("job", "READY")["attempts"], 0);
}

/// The stop races with the watchdog's report of the start, so this takes several rounds.
#[test]
fn stop_during_the_start_ends_the_server() {
    let stage = Stage::with(&[]);
    for _ in 0..10 {
        let server = ["sh", "-c", "kill -s STOP $PPID; kill $WORKER; exec sleep 120"];
        let worker = stage.worker(&["--start-timeout=1h"], &server);
        let mut worker = behind(&["sh", "-c", r#"WORKER=$$ exec "$@""#, "sh"], &worker);
        assert!(worker.current_dir(&stage.folder).status().unwrap().success());
    }
}

#[test]
fn server_that_never_closes_an_empty_connection_is_awaited_once() {
    let stage = Stage::with(&[("job", "crash")]);
    expect(stage.worker(&["--drain", "--start-timeout=8s"], &server("deaf")), 1, "posting items anyway");
    stage.item("job", "DEAD");
}

#[test]
fn ready_path_is_asked_until_it_succeeds() {
    let stage = Stage::with(&[("job", "")]);
    expect(stage.worker(&["--drain", "--ready-path=/up?a", "--header=host: shop"], &SERVER), 0, "");
    assert_eq!(stage.log(), "start\nget /up?a shop 503\nget /up?a shop 503\nget /up?a shop 204\npost job\n");
}

#[test]
fn ready_path_is_asked_again_if_it_hangs() {
    let stage = Stage::with(&[("job", "")]);
    expect(stage.worker(&["--drain", "--ready-path=/up"], &server("mute")), 0, "");
    stage.item("job", "DONE");
}

#[test]
fn detached_job_can_write_to_stderr_after_the_worker_has_ended() {
    let stage = Stage::with(&[("job", "detach")]);
    assert!(
        stage
            .worker(&["--drain", "--leave-detached"], &SERVER)
            .stderr(Stdio::null())
            .status()
            .unwrap()
            .success()
    );
    std::fs::write(stage.folder.path().join("go"), "").unwrap();
    wait_until("the job has finished", || stage.folder.path().join("finished").exists());
}

#[cfg(target_os = "linux")]
#[test]
fn part_of_the_server_ends_with_it_and_so_does_a_detached_job_by_default() {
    use rustix::process::{Pid, Signal, kill_process};

    use super::super::commands::{has_ended, wait_for_end};
    use super::signal;

    // Like `php-fpm -D`, it calls setsid, and loses its parent and its environment.
    let script = r#"(setsid env -i sh -c 'echo $$ >>parts; exec sleep 120' &); until [ -s parts ]; do :; done; exec "$@""#;
    let words = [&["sh", "-c", script, "sh"][..], &SERVER].concat();
    let ends = [("--timeout=3s", None), ("--ttl=5s", Some(Signal::KILL)), ("--ttl=5s", Some(Signal::STOP))];
    for ((flag, fault), is_left) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
        let flags =
            Vec::from_iter(["--drain", flag].into_iter().chain(is_left.then_some("--leave-detached")));
        let stage = Stage::with(&[("job", "detach await=never")]);
        let mut worker = stage.worker(&flags, &words).spawn().unwrap();
        let processes = |file| -> Vec<_> {
            let text = std::fs::read_to_string(stage.folder.path().join(file)).unwrap_or_default();
            text.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)).collect()
        };
        wait_until("the job has detached", || !processes("detached").is_empty());
        if let Some(fault) = fault {
            signal(&worker, fault);
            wait_for_end(processes("parts")[0]);
            worker.kill().unwrap();
        }
        worker.wait().unwrap();
        assert!(processes("parts").into_iter().all(has_ended), "{fault:?}");
        let detached = processes("detached")[0];
        if is_left {
            assert!(!has_ended(detached), "{fault:?}");
            kill_process(detached, Signal::KILL).unwrap();
        }
        wait_for_end(detached);
    }
}
