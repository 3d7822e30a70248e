//! Schedules while the clocks of all servers are changed.

use harness::majorityd;
use harness::process::DaemonProcess;
use harness::redis_server::{RedisServer, ServerTime};
use harness::waiting::seen;
use serde_json::Value;

const AHEAD: i64 = 8 * 3_600;

/// Runs `majorityd schedule`, and returns the schedule that it prints. `None` if the command fails.
fn schedule(daemon: &DaemonProcess, words: &[&str]) -> Option<Value> {
    let mut command = majorityd();
    command.env("MAJORITYD_ENDPOINT", daemon.url()).arg("schedule").args(words).args(["-o", "json"]);
    let printed: Value = serde_json::from_slice(&command.output().unwrap().stdout).ok()?;
    printed.get("schedule").cloned()
}

/// Waits until a time of the schedule fits. Such times sort like their texts.
async fn time(daemon: &DaemonProcess, name: &str, pointer: &str, fits: impl Fn(&str) -> bool) -> String {
    let look = || async {
        let schedule = schedule(daemon, &["get", name])?;
        Some(schedule.pointer(pointer)?.as_str()?.to_owned()).filter(|time| fits(time))
    };
    seen(&format!("{pointer} of {name}"), look).await
}

#[tokio::test]
async fn schedules_follow_corrected_clocks() {
    let servers = [(); 3].map(|()| RedisServer::start_with_clock(&[]));
    let set_clocks =
        |seconds| servers.iter().for_each(|server| server.set_time(ServerTime::Shifted(seconds)));
    let daemon = DaemonProcess::serving(&servers).await;
    let put = |name, every| schedule(&daemon, &["put", name, "--queue", name, "--every", every]).unwrap();
    put("fast", "1s");
    let hour = |time: &str| time[11..13].parse::<i64>().unwrap();
    let first = time(&daemon, "fast", "/lastTime", |_| true).await;

    set_clocks(AHEAD);
    let wrong = time(&daemon, "fast", "/lastTime", |last| (24 + hour(last) - hour(&first)) % 24 > 1).await;
    // Its chore sleeps for minutes.
    put("slow", "4h");
    time(&daemon, "slow", "/nextTimes/0", |next| next > &*wrong).await;

    set_clocks(0);
    let again = time(&daemon, "fast", "/lastTime", |last| last < &*wrong).await;
    time(&daemon, "fast", "/lastTime", |last| last > &*again).await;
    time(&daemon, "slow", "/nextTimes/0", |next| next < &*wrong).await;
}
