//! Many pods with idle workers (`docs/internals/design/hints.md`). All times are virtual.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use majorityd_engine::kv::{WatchEvent, WatchRequest, WatchScope, Write};
use majorityd_engine::queue::{QueueOptionsPatch, ReserveRequest};
use majorityd_engine::runtime::mutant::{Mutant, switch_on};
use majorityd_engine::types::ids::Key;
use parking_lot::Mutex;

use super::pods::{MS, POLL, Pods, ROUND_TRIP, SECOND, queue};
use crate::world::daemon::SimDaemon;

fn key() -> Key {
    Key::parse("app/count").expect("a good name")
}

fn increment(pods: &Pods) {
    let daemon = pods.producer.clone();
    pods.at_producer(async move {
        let write = Write::Increment { delta: 1, initial: 0, ttl: None };
        daemon.keys.write(&key(), write.into(), daemon.now() + SECOND).await.expect("the cluster is healthy");
    });
}

/// Returns the latest value that the watch has reported.
fn watch(pods: &Pods, daemon: &SimDaemon, scope: WatchScope) -> Arc<Mutex<String>> {
    let latest = Arc::<Mutex<String>>::default();
    let seen = latest.clone();
    let mut events = daemon.keys.watch(WatchRequest { scope, after: None });
    let read = async move {
        while let Some(event) = events.next().await {
            if let WatchEvent::Value { entry, .. } = event.expect("the cluster is healthy") {
                *seen.lock() = String::from_utf8_lossy(&entry.data).into_owned();
            }
        }
    };
    pods.fleet.world.spawn(daemon.actor, read.boxed());
    latest
}

fn scopes() -> [WatchScope; 3] {
    [WatchScope::Key(key()), WatchScope::Prefix("app/c".into()), WatchScope::Prefix("ap".into())]
}

fn freeze(pods: &Pods, daemon: &SimDaemon, length: Duration) {
    pods.fleet.world.pause(daemon.actor, pods.fleet.world.now() + length);
}

/// The longest delay of a job in a scene, with all rules and without one.
fn delays(mutant: Mutant, scene: impl Fn() -> Pods) -> (Duration, Duration) {
    let delay = || {
        let pods = scene();
        pods.fleet.pass(POLL * 2);
        pods.take_longest_delay()
    };
    let usual = delay();
    let _out = switch_on(mutant);
    let without = delay();
    println!("{usual:?}; {mutant}: {without:?}");
    (usual, without)
}

fn check_costs(count: usize) {
    let pods = Pods::idle(count);
    let at_rest = pods.batches_at_rest();
    println!("{count} pods at rest: {at_rest:.0} batches a second");
    // The daemons on duty send about four a second each.
    assert!(at_rest <= 0.71 * count as f64 + 16.0, "idle pods ask too often");
    for (per_second, batches_max) in [(1, 15.0), (20, 9.0)] {
        let cost = pods.cost(per_second, at_rest, || pods.put(1, Duration::ZERO));
        let delay = pods.take_longest_delay();
        println!("{per_second} jobs a second: {cost:.1?}, at most {delay:.1?} to the worker");
        assert!(cost.batches <= batches_max && cost.hints <= 2.5, "a job costs too much");
        assert!(delay <= ROUND_TRIP * 10, "a job was not taken by the daemon that it woke");
    }
    let cost = pods.cost(1, at_rest, || increment(&pods));
    assert_eq!(cost.hints, 0.0, "a write that no daemon watches was published");
    freeze(&pods, &pods.idle_list()[0], SECOND * 5);
    pods.put(1, Duration::ZERO);
    pods.fleet.pass(SECOND);
    let delay = pods.take_longest_delay();
    println!("the chosen pod is frozen: {delay:.1?} to the worker");
    assert!(delay <= MS * 50, "the deputy came late");
}

#[test]
fn job_costs_little_with_twenty_pods() {
    check_costs(20);
}

/// A long test.
#[test]
#[ignore = "tests/run --long"]
fn job_costs_the_same_with_thousand_daemons() {
    check_costs(super::number("SIM_DAEMONS", 1_000) as usize);
}

#[test]
fn queue_at_its_limit_wakes_few_pods() {
    let limits = [
        QueueOptionsPatch { max_in_flight: Some(2), ..Default::default() },
        QueueOptionsPatch { rate_limit: Some(10), ..Default::default() },
    ];
    for patch in limits {
        let batches = |seed, count| {
            let pods = Pods::start(seed, count, patch.clone()).with_workers(1, MS * 150);
            pods.put(300, Duration::ZERO);
            pods.fleet.pass(SECOND * 5);
            let before = pods.fleet.batches();
            pods.fleet.pass(SECOND * 20);
            let per_second = (pods.fleet.batches() - before) as f64 / 20.0;
            pods.fleet.pass(SECOND * 10);
            println!(
                "{count} pods: {per_second:.0} batches a second; all jobs after {:.1?}",
                pods.take_longest_delay()
            );
            per_second
        };
        let added = (1..=3).map(|seed| batches(seed, 100) - batches(seed, 40)).sum::<f64>() / 3.0;
        // Such a pod polls the settings and the limiter. If each job woke it, that would add ten batches a second.
        assert!(added < 60.0 * 3.0, "jobs wake the pods that wait at the limit");
    }
}

#[test]
fn resume_wakes_the_waiting_pods() {
    let pods = Pods::start(1, 8, QueueOptionsPatch::default()).with_workers(1, SECOND);
    let set_paused = |is_paused| {
        let daemon = pods.producer.clone();
        pods.at_producer(async move {
            daemon.queues.set_paused(&queue(), is_paused, daemon.now() + POLL).await.unwrap()
        });
    };
    set_paused(true);
    pods.fleet.pass(POLL);
    pods.put(8, Duration::ZERO);
    pods.fleet.pass(POLL);
    set_paused(false);
    pods.fleet.pass(MS * 100);
    assert!(pods.take_deliveries().iter().all(|(_, delay)| *delay > POLL), "a paused queue has delivered");
}

#[test]
fn deputy_covers_for_a_frozen_pod() {
    let (usual, without) = delays(Mutant::NoDeputy, || {
        let pods = Pods::idle(4);
        // Twice, because a poll may happen to find one job.
        for _ in 0..2 {
            freeze(&pods, &pods.idle_list()[0], SECOND * 2);
            pods.put(1, Duration::ZERO);
            pods.fleet.pass(POLL * 2);
        }
        pods
    });
    assert!(usual <= MS * 50 && without > MS * 50, "only the deputy takes the job in time");
}

#[test]
fn dead_pods_cost_no_time() {
    let pods = Pods::idle(8);
    for daemon in &pods.idle_list()[..5] {
        pods.fleet.daemons.kill(daemon);
        daemon.close_connections();
    }
    pods.put(1, Duration::ZERO);
    pods.fleet.pass(SECOND);
    assert!(pods.take_longest_delay() <= ROUND_TRIP * 10, "the node has not passed over them");
}

#[test]
fn pods_without_waiters_pass_a_wake_up_on() {
    let (usual, without) = delays(Mutant::WakeUpsNotPassedOn, || {
        let mut pods = Pods::start(1, 6, QueueOptionsPatch::default());
        let others = pods.workers.split_off(1);
        // Its lease puts the only lasting worker behind all others.
        let mut pods = pods.with_workers(2, SECOND * 8);
        pods.put(1, Duration::ZERO);
        pods.fleet.pass(SECOND * 4);
        pods.take_deliveries();
        for daemon in &others {
            let queues = daemon.queues.clone();
            let request = ReserveRequest {
                queue: queue(),
                max_items: 1,
                lease_ttl: None,
                wait: MS * 100,
                consumer: None,
            };
            let deadline = daemon.now() + SECOND;
            pods.fleet
                .world
                .spawn(daemon.actor, async move { drop(queues.reserve(request, deadline).await) }.boxed());
        }
        pods.workers.extend(others);
        pods.fleet.pass(MS * 110);
        assert_eq!(pods.idle_list().len(), 6, "the calls that have ended are still listed");
        pods.put(1, Duration::ZERO);
        pods
    });
    assert!(usual <= MS * 30 && without > MS * 30, "only passing on brings the job in time");
}

#[test]
fn burst_reaches_all_pods() {
    let burst = |seed| {
        let pods = Pods::start(seed, 20, QueueOptionsPatch::default()).with_workers(1, SECOND * 5);
        pods.put(20, Duration::ZERO);
        pods.fleet.pass(POLL);
        pods.take_longest_delay()
    };
    let delays: Vec<_> = (1..=20).map(burst).collect();
    println!("{delays:.0?}");
    let is_late = |delay: &Duration| *delay > MS * 100;
    assert!(!delays.iter().any(is_late), "the last job of a burst was late");
    let _out = switch_on(Mutant::ClaimsWakeNoDaemon);
    assert!((1..=5).map(burst).all(|delay| is_late(&delay)), "bursts are quick without the rule");
}

#[test]
fn put_wakes_a_pod_that_has_last_seen_the_queue_paused() {
    for seed in 1..=6 {
        let pods = Pods::start(seed, 1, QueueOptionsPatch::default());
        let set_paused = |pods: &Pods, is_paused| {
            let daemon = pods.producer.clone();
            pods.at_producer(async move {
                daemon
                    .queues
                    .set_paused(&queue(), is_paused, daemon.now() + SECOND * 3)
                    .await
                    .expect("it exists");
            });
            // Daemons keep settings for two seconds.
            pods.fleet.pass(MS * 2_050);
        };
        set_paused(&pods, true);
        let pods = pods.with_workers(1, Duration::ZERO);
        set_paused(&pods, false);
        pods.put(1, Duration::ZERO);
        pods.fleet.pass(POLL);
        assert!(pods.take_longest_delay() <= ROUND_TRIP * 10, "seed {seed}: the job has waited for a poll");
    }
}

#[test]
fn delayed_jobs_come_on_time() {
    let pods = Pods::start(1, 20, QueueOptionsPatch::default()).with_workers(1, SECOND * 5);
    for delay_ms in [100, 150, 200, 900, 3_900, 4_100, 20_000, 20_000, 20_000, 20_050, 20_100] {
        pods.put(1, MS * delay_ms);
    }
    pods.fleet.pass(SECOND * 21);
    let delay = pods.take_longest_delay();
    assert!(delay <= MS * 60, "a job came {delay:?} after it was due");
}

#[test]
fn item_for_tomorrow_costs_nothing_today() {
    let pods = Pods::idle(4);
    let empty = pods.batches_at_rest();
    pods.put(1, SECOND * 86_400);
    pods.fleet.pass(SECOND * 10);
    let delayed = pods.batches_at_rest();
    assert!(delayed < empty + 0.5, "{delayed:.1} batches a second instead of {empty:.1}");
}

#[test]
fn jobs_spread_over_pods() {
    let busy_pods = || {
        let pods = Pods::start(1, 8, QueueOptionsPatch::default()).with_workers(8, SECOND * 8);
        for _ in 0..8 {
            pods.put(1, Duration::ZERO);
            pods.fleet.pass(MS * 300);
        }
        pods.take_deliveries().iter().map(|(delivery, _)| delivery.pod).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(busy_pods(), 8, "a pod has a second job while another one has none");
    let _out = switch_on(Mutant::IdleListIgnoresLoad);
    assert!(busy_pods() < 8, "jobs spread without the rule");
}

#[test]
fn watch_reads_again_when_it_is_subscribed() {
    let values = || {
        let pods = Pods::start(1, 3, QueueOptionsPatch::default());
        pods.fleet.network.hints_late_ms.store(1_000, Ordering::Relaxed);
        let watches: Vec<_> =
            pods.workers.iter().zip(scopes()).map(|(daemon, scope)| watch(&pods, daemon, scope)).collect();
        pods.fleet.pass(MS * 10);
        increment(&pods);
        // The first poll comes after 2.5 s.
        pods.fleet.pass(MS * 2_100);
        watches.iter().map(|latest| latest.lock().clone()).collect::<Vec<_>>()
    };
    assert_eq!(values(), ["1"; 3], "a watch has missed the write");
    let _out = switch_on(Mutant::NoReadAfterSubscribing);
    assert_eq!(values(), [""; 3], "the write did not come before the subscriptions");
}

/// Loses, repeats and delays hints, and kills or freezes the daemons that the nodes would choose.
fn disturb_wake_ups(seed: u64) {
    const PODS: usize = 12;
    const ROUNDS: u64 = 6;
    let mut pods = Pods::start(seed, PODS, QueueOptionsPatch::default());
    let mut random = pods.fleet.world.fork();
    let watcher = pods.workers.pop().expect("there are several");
    let watches = scopes().map(|scope| watch(&pods, &watcher, scope));
    let pods = pods.with_workers(1 + random.index(3), Duration::ZERO);
    let network = &pods.fleet.network;
    for round in 0..ROUNDS {
        network.hints_lost.store([0, 30, 70, 100][random.index(4)], Ordering::Relaxed);
        network.hints_repeated.store(random.below(100), Ordering::Relaxed);
        network.hints_late_ms.store(random.magnitude(12), Ordering::Relaxed);
        let delay = if random.chance(30) { MS * random.below(6_000) as u32 } else { Duration::ZERO };
        let mut listed = pods.idle_list();
        listed.retain(|daemon| daemon.is_alive());
        for (place, daemon) in listed.iter().enumerate().take(random.index(4)) {
            if place == 0 && random.chance(50) {
                pods.fleet.daemons.kill(daemon);
                // Otherwise its machine has lost power, and the servers don't know yet.
                if random.chance(50) {
                    daemon.close_connections();
                }
            } else {
                freeze(&pods, daemon, delay + POLL);
            }
        }
        pods.put(1 + random.magnitude(3) as usize, delay);
        increment(&pods);
        pods.fleet.pass(delay + POLL * 2);
        let longest = pods.take_longest_delay();
        assert!(longest <= POLL, "seed {seed}, round {round}: a job has waited for {longest:?}");
    }
    // The longest time between two scans of a prefix.
    pods.fleet.pass(SECOND * 46);
    assert_eq!(
        watches.map(|latest| latest.lock().clone()),
        [ROUNDS; 3].map(|sum| sum.to_string()),
        "seed {seed}"
    );
}

/// `SIM_FROM` and `SIM_SEEDS` choose other seeds.
#[test]
fn lost_wake_ups_cost_at_most_a_poll() {
    let first = super::number("SIM_FROM", 1);
    (first..first + super::number("SIM_SEEDS", 10)).for_each(disturb_wake_ups);
}
