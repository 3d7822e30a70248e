//! Pods with workers, while the node that deals their items fails (`docs/internals/design/queues.md#the-dealer`). All
//! times are virtual.

use std::sync::atomic::Ordering;
use std::time::Duration;

use majorityd_engine::queue::QueueOptionsPatch;

use super::pods::{MS, POLL, Pods, SECOND};
use crate::random::Random;
use crate::world::host::KeptData;
use crate::world::network::NetworkLink;

#[derive(Clone, Copy, Debug)]
enum Trouble {
    Frozen,
    /// It misses the puts.
    CutFromProducer,
    /// They choose another dealer than the rest.
    CutFromSomeWorkers,
    Emptied,
    /// It misses the leases and acks of a backlog.
    Outdated,
    Distant,
    ClockSteps,
}

const TROUBLES: [Trouble; 7] = [
    Trouble::Frozen,
    Trouble::CutFromProducer,
    Trouble::CutFromSomeWorkers,
    Trouble::Emptied,
    Trouble::Outdated,
    Trouble::Distant,
    Trouble::ClockSteps,
];

/// Puts at least one job at random times, on average one for each `pause`.
fn put_for(pods: &Pods, length: Duration, pause: Duration, random: &mut Random) {
    let until = pods.fleet.world.now() + length;
    while pods.fleet.world.now() < until {
        pods.put(1, Duration::ZERO);
        pods.fleet.pass(pause * random.below(201) as u32 / 100);
    }
}

/// The links to the first node: that of the producer, and then those of the workers.
fn links(pods: &Pods) -> Vec<&NetworkLink> {
    std::iter::once(&pods.producer).chain(&pods.workers).map(|daemon| &*daemon.links[0]).collect()
}

fn begin(pods: &Pods, trouble: Trouble, length: Duration, random: &mut Random) {
    let dealer = &pods.fleet.hosts[0];
    let links = links(pods);
    // Otherwise the daemons don't learn that their messages are lost.
    let is_noticed = random.chance(50);
    let cut = |links: &[&NetworkLink]| links.iter().for_each(|link| link.set(true, is_noticed));
    match trouble {
        Trouble::Frozen => dealer.freeze(pods.fleet.world.now() + length),
        Trouble::CutFromProducer => cut(&links[..1]),
        Trouble::CutFromSomeWorkers => cut(&links[1..2 + random.index(links.len() - 2)]),
        Trouble::Emptied => dealer.restart(KeptData::Nothing, random),
        Trouble::Outdated => {
            pods.put(50 + random.index(200), MS * 100);
            pods.fleet.pass(MS * 50);
            cut(&links[1..]);
        }
        Trouble::Distant => {
            let delay_ms = 5 + random.below(100);
            links.iter().for_each(|link| link.delay_ms.store(delay_ms, Ordering::Relaxed));
        }
        Trouble::ClockSteps => dealer.step_clock(random.below(120_000) as i64 - 60_000),
    }
}

fn trouble_dealer(seed: u64) {
    let pods = Pods::start(seed, 4, QueueOptionsPatch::default());
    let mut random = pods.fleet.world.fork();
    let pods = pods.with_workers(1 + random.index(3), MS * random.below(10) as u32);
    for round in 0..3 {
        let trouble = TROUBLES[(3 * seed as usize + round) % TROUBLES.len()];
        let length = MS * (50 + random.below(8_000) as u32);
        let pause = MS * [20, 200, 3_000][random.index(3)];
        pods.fleet.network.hints_lost.store([0, 0, 50, 100][random.index(4)], Ordering::Relaxed);
        put_for(&pods, SECOND / 2, pause, &mut random);
        begin(&pods, trouble, length, &mut random);
        put_for(&pods, length, pause, &mut random);
        for link in links(&pods) {
            link.set(false, false);
            link.delay_ms.store(0, Ordering::Relaxed);
        }
        put_for(&pods, SECOND, pause, &mut random);
        pods.fleet.pass(POLL * 2);
        let longest = pods.take_longest_delay();
        let scene = format!("seed {seed}: {trouble:?} for {length:?}, a job every {pause:?}");
        println!("{scene}: {longest:.0?}");
        assert!(longest <= POLL * 2, "{scene}: a job has waited for {longest:?}");
    }
}

/// `SIM_FROM` and `SIM_SEEDS` choose other seeds.
#[test]
fn troubled_dealer_costs_at_most_two_polls() {
    let first = super::number("SIM_FROM", 1);
    (first..first + super::number("SIM_SEEDS", 14)).for_each(trouble_dealer);
}

fn busy_pods(seed: u64) -> Pods {
    Pods::start(seed, 4, QueueOptionsPatch::default()).with_workers(4, Duration::ZERO)
}

#[test]
fn no_job_stays_hidden_among_busy_pods() {
    let pods = busy_pods(1);
    // So that claims would reach the nodes in different orders.
    pods.fleet.hosts.iter().for_each(|host| host.slow_ms.store(4, Ordering::Relaxed));
    put_for(&pods, SECOND * 5, MS * 5, &mut pods.fleet.world.fork());
    pods.fleet.pass(SECOND * 2);
    let longest = pods.take_longest_delay();
    assert!(longest <= MS * 150, "a job has waited for {longest:?} while workers were idle");
}

#[test]
fn jobs_hardly_notice_that_the_dealer_dies_or_hangs() {
    for seed in 1..=super::number("SIM_SEEDS", 24) {
        let pods = busy_pods(seed);
        let mut random = pods.fleet.world.fork();
        // With slow nodes and many jobs, the fault meets claims that are under way.
        let (slow_ms, pause) = if seed <= 6 { (0, MS * 20) } else { (4, MS * 4) };
        pods.fleet.hosts.iter().for_each(|host| host.slow_ms.store(slow_ms, Ordering::Relaxed));
        put_for(&pods, SECOND, pause, &mut random);
        let is_killed = seed % 2 == 0;
        if is_killed {
            links(&pods).iter().for_each(|link| link.set(true, true));
        } else {
            pods.fleet.hosts[0].freeze(pods.fleet.world.now() + SECOND * 60);
        }
        put_for(&pods, SECOND / 2, pause, &mut random);
        put_for(&pods, SECOND * 5 / 2, MS * 20, &mut random);
        pods.fleet.pass(SECOND);
        let longest = pods.take_longest_delay();
        println!("seed {seed}: {longest:.0?}");
        assert!(longest <= MS * 300, "seed {seed}: a job has waited for {longest:?}");
    }
}
