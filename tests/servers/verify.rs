//! `majorityd verify` judges daemons on real servers.

use std::time::Duration;

use futures::future::join_all;
use harness::process::DaemonProcess;
use harness::redis_server::{Data, servers};
use harness::verify::Verify;
use harness::waiting::{eventually, pause};
use rustix::process::Signal;

use super::keys::harass;

fn verifying(daemons: &[DaemonProcess], rate: &str) -> Verify {
    let endpoints: Vec<_> = daemons.iter().map(DaemonProcess::url).collect();
    Verify::start(&["--endpoint", &endpoints.join(","), "--ttl=1500ms", "--rate", rate])
}

/// All mechanisms. Servers are killed, frozen and emptied one after the other, and a daemon is killed.
#[tokio::test]
async fn guarantees_hold_while_servers_and_a_daemon_fail() {
    let mut servers = servers(3);
    let mut daemons = join_all((0..3).map(|_| DaemonProcess::serving(&servers))).await;
    let mut verify = verifying(&daemons, "400");
    verify.until_shown("Each guarantee has enough checks");
    harass(&mut servers[..2], &daemons[0]).await;
    daemons[2].kill();
    harass(&mut servers[2..], &daemons[0]).await;
    verify.until_shown(&format!("daemon {} does not answer", daemons[2].url()));
    let report = verify.expect_held();
    assert!(report["events"].to_string().contains("is unreachable"), "{}", report["events"]);
}

/// Nothing is promised if all servers lose their data.
#[tokio::test]
async fn loss_of_all_servers_is_a_violation() {
    let mut servers = servers(3);
    let mut daemons = [DaemonProcess::serving(&servers).await];
    let mut verify = verifying(&daemons, "100");
    verify.until_shown("Each guarantee has enough checks");
    servers.iter_mut().for_each(|server| server.kill());
    servers.iter_mut().for_each(|server| server.restart(Data::Wiped));
    let url = daemons[0].url();
    let bootstrap =
        || harness::majorityd().args(["cluster", "bootstrap", "--endpoint", &url]).output().unwrap();
    eventually("keys are served again", || {
        verify.read("log").contains("VIOLATED  Keys are linearizable").then_some(()).or_else(|| {
            bootstrap();
            None
        })
    })
    .await;
    assert_eq!(verify.stop().0, 1);
    daemons[0].kill();
}

/// The processes that have this folder in their command line or as their working directory.
fn processes_in(folder: &std::path::Path) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter(|process| {
            std::fs::read_link(process.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(folder))
        })
        .count()
}

#[tokio::test]
async fn local_run_survives_its_faults_and_a_pause() {
    let mut verify = Verify::start(&["--local", "--seed=1", "--rate=100", "--ttl=1s"]);
    verify.until_shown("FAULT");
    verify.signal(Signal::STOP);
    pause(Duration::from_secs(4)).await;
    verify.signal(Signal::CONT);
    for event in [
        "`verify` itself stood still",
        "is replaced by",
        "restart in turn",
        "power cut",
        "loses all",
        "cut off",
        "frozen",
        "the clocks of all servers are",
        "evicts keys",
        "of unconfirmed writes",
        "of unsynced writes",
    ] {
        verify.until_shown(event);
    }
    let report = verify.expect_held();
    let events = report["events"].as_array().unwrap();
    let power_cut =
        events.iter().find(|event| event["text"].as_str().unwrap().starts_with("power cut")).unwrap();
    assert!(power_cut["gapSeconds"].as_f64().unwrap() > 0.0, "{power_cut}");
    assert_eq!(processes_in(&verify.folder()), 0);
    assert_eq!(
        std::fs::read_dir(verify.folder()).unwrap().count(),
        3,
        "only the output, the log and the page stay"
    );
}

/// Waits until a power cut has taken back an acknowledged write. On a busy machine that may need several cuts.
fn survives_a_lossy_power_cut(flags: &[&str]) {
    let mut verify =
        Verify::start(&[&["--local", "--faults=rewrite-cut", "--rate=100", "--ttl=1s"], flags].concat());
    verify.until_shown("of unsynced writes, with a key");
    // The run finishes the fault and its checks. It may be too short to show all guarantees.
    let (code, report) = verify.stop();
    let is_clean = matches!(code, 0 | 3) && report["problems"] == serde_json::json!([]);
    assert!(is_clean, "{:#}\n{}", report["guarantees"], verify.read("log"));
    // A rewrite that has outlived its server would sleep for hours.
    verify.until("the end of all processes", |verify| processes_in(&verify.folder()) == 0);
}

#[test]
fn holder_keeps_its_lock_through_a_restart_of_everything() {
    let mut verify = Verify::start(&["--local", "--faults=restart-all", "--rate=100"]);
    verify.until_shown("a holder has kept its lock");
    let (code, report) = verify.stop();
    assert!(matches!(code, 0 | 3) && report["problems"] == serde_json::json!([]), "{report:#}");
}

#[test]
fn power_cut_during_a_rewrite_keeps_the_guarantees() {
    survives_a_lossy_power_cut(&[]);
}

#[test]
fn power_cut_during_a_rewrite_keeps_the_guarantees_on_managed_servers() {
    survives_a_lossy_power_cut(&["--managed"]);
}

#[test]
fn local_run_may_have_five_servers() {
    let mut verify = Verify::start(&["--local", "--servers=5", "--faults=resize", "--rate=100", "--ttl=1s"]);
    verify.until_shown("is replaced by server 5");
    verify.until_shown("Each guarantee has enough checks");
    verify.expect_held();
}

#[tokio::test]
async fn processes_of_a_local_run_end_when_it_is_killed() {
    let verify = Verify::start(&["--local", "--faults=pause", "--rate=10"]);
    // `verify` itself, and three servers and two daemons with their watchdogs.
    assert_eq!(processes_in(&verify.folder()), 11);
    verify.signal(Signal::KILL);
    eventually("all processes have ended", || (processes_in(&verify.folder()) == 0).then_some(())).await;
}
