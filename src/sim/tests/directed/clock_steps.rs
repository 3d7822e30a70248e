//! The clocks of all nodes step while clients hold leases (protocol, "Leases and clocks").

use std::time::Duration;

use majorityd_engine::consensus::members::EventKind;
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, Terms};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::LockName;

use super::cluster::{Daemon, EXACT, TestCluster};
use super::daemons::not_both;
use super::nodes::{ScenarioResult, each_is_enough, fails_only_without, guarantee};
use super::queues::{cluster, put, reserve};
use super::recovery::{RECOVERED, SYNCED, power_cut, waits};
use super::timers::{finish, maintained, restart};

/// The TTL of all leases, in seconds.
const TTL: u64 = 30;

fn step(cluster: &TestCluster, seconds: i64) {
    (0..3).for_each(|node| cluster.nodes.jump(node, seconds));
}

/// Tries once to get the lock.
fn try_lock(cluster: &TestCluster, daemon: &Daemon, owner: &str) -> Option<Lease> {
    let call = cluster.acquire(daemon, owner, TTL, 0);
    cluster.advance(100);
    call.lease()
}

/// A daemon that has just started.
fn started(cluster: &TestCluster, id: u64) -> Daemon {
    let daemon = cluster.maintainer(id, false);
    cluster.start_reports(&daemon);
    cluster.advance(100);
    daemon
}

/// A rival tries for the lock until it has it. That must be after the holder's lease, and at most `late` seconds
/// later.
fn waits_for(
    cluster: &TestCluster,
    (holder, lease): (&Daemon, &Lease),
    rival: &Daemon,
    late: u64,
) -> ScenarioResult {
    while holder.relies(Some(lease)) {
        let second = try_lock(cluster, rival, "y");
        not_both(holder.relies(Some(lease)), second.is_some())?;
        if second.is_some() {
            return Ok(());
        }
        cluster.advance(400);
    }
    cluster.advance(late * 1_000);
    guarantee(try_lock(cluster, rival, "y").is_some(), "a lease ends too late")
}

#[test]
fn step_forward_ends_no_lease() {
    for seconds in [2, 22, 365 * 86_400] {
        fails_only_without(Mutant::LeasesByWallClock, || {
            let (cluster, a) = maintained();
            let x = try_lock(&cluster, &a, "x").expect("it was free");
            cluster.advance(9_000);
            step(&cluster, seconds);
            waits_for(&cluster, (&a, &x), &a, 1)
        });
    }
}

#[test]
fn many_steps_end_no_lease() {
    for steps in [[1, 1], [3, -1], [-1, 1], [60, -60], [-60, 70]] {
        let (cluster, a) = maintained();
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        for seconds in steps.into_iter().cycle().take(40) {
            step(&cluster, seconds);
            assert!(try_lock(&cluster, &a, "y").is_none(), "{steps:?}");
            cluster.advance(400);
        }
        assert_eq!(waits_for(&cluster, (&a, &x), &a, TTL), Ok(()), "{steps:?}");
    }
}

#[test]
fn step_ends_no_lease_of_an_item() {
    each_is_enough(&[Mutant::LeasesByWallClock, Mutant::ClaimsByWallClock], || {
        let (cluster, a) = maintained();
        put(&cluster, &a, "one");
        reserve(&cluster, &a, TTL).expect("there is an item");
        step(&cluster, 3_600);
        guarantee((0..55).all(|_| reserve(&cluster, &a, TTL).is_none()), "two consumers have the item")?;
        cluster.advance(3_000);
        guarantee(reserve(&cluster, &a, TTL).is_some(), "the item does not come back")
    });
}

#[test]
fn step_does_not_end_the_delay_after_a_forced_release() {
    fails_only_without(Mutant::ForcedDelayByWallClock, || {
        let (cluster, a) = maintained();
        let (name, length) = (LockName::parse("lock").expect("a good name"), Duration::from_secs(TTL));
        let terms = Terms { lost_delay: length, ..Terms::exclusive(length) };
        let request =
            AcquireRequest { name, owner: None, terms, wait: Duration::ZERO, rank: None, attributes: vec![] };
        let (locks, deadline) = (a.locks.clone(), a.deadline());
        finish(&cluster, async move {
            let Ok(Acquisition::Acquired(x)) = locks.acquire(request, deadline).await else {
                panic!("it was free")
            };
            locks.force_release(&x.name, x.token, deadline).await.expect("q nodes answer");
        });
        step(&cluster, 60);
        guarantee(
            try_lock(&cluster, &a, "y").is_none(),
            "the holder that was forced out may still be working",
        )
    });
}

#[test]
fn leased_items_hide_no_others_after_a_step() {
    fails_only_without(Mutant::ClaimsByWallClock, || {
        let (cluster, a) = maintained();
        (0..21).for_each(|id| _ = put(&cluster, &a, &format!("{id:02}")));
        (0..20).for_each(|_| _ = reserve(&cluster, &a, 60).expect("there is an item"));
        step(&cluster, 3_600);
        let operations = || a.cluster.batchers()[0].meter().answered.get();
        let before = operations();
        let is_quick = reserve(&cluster, &a, TTL).is_some() && operations() < before + 20;
        guarantee(is_quick, "a consumer has to try each leased item first")
    });
}

#[test]
fn step_while_no_daemon_runs_ends_no_lease() {
    fails_only_without(Mutant::AbsenceCounts, || {
        let (cluster, a) = maintained();
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        cluster.advance(5_000);
        a.kill();
        step(&cluster, 22);
        waits_for(&cluster, (&a, &x), &started(&cluster, 2), 3)
    });
}

#[test]
fn new_daemon_ends_a_lease_on_time() {
    fails_only_without(Mutant::CheckpointsUnshared, || {
        let (cluster, a) = maintained();
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        cluster.advance(25_000);
        waits_for(&cluster, (&a, &x), &started(&cluster, 2), 1)
    });
}

/// b sees neither of the two steps, and the clock never shows an earlier time than at the last batch.
#[test]
fn lease_between_two_steps_is_whole() {
    fails_only_without(Mutant::SetbacksUncounted, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        [&a, &b].into_iter().for_each(|daemon| cluster.contact(daemon));
        cluster.advance(20_000);
        step(&cluster, -10);
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        step(&cluster, 10);
        waits_for(&cluster, (&a, &x), &b, 11)
    });
}

/// The same, but a has started between the steps.
#[test]
fn lease_of_a_new_daemon_between_two_steps_is_whole() {
    fails_only_without(Mutant::NewcomersVouch, || {
        let cluster = cluster();
        let b = cluster.daemon(2, EXACT);
        cluster.contact(&b);
        cluster.advance(20_000);
        step(&cluster, -10);
        let a = cluster.daemon(1, EXACT);
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        step(&cluster, 10);
        waits_for(&cluster, (&a, &x), &b, 11)
    });
}

/// The same within a second, so the nodes take b for running. Only a delay of every lease would prevent this.
#[test]
#[ignore = "KNOWN FAULT: the lease is short by the step (protocol, \"Leases and clocks\")"]
fn lease_of_a_new_daemon_between_two_quick_steps_is_whole() {
    let cluster = cluster();
    let b = cluster.daemon(2, EXACT);
    cluster.contact(&b);
    cluster.advance(1_400);
    step(&cluster, -1);
    let a = cluster.daemon(1, EXACT);
    let x = try_lock(&cluster, &a, "x").expect("it was free");
    step(&cluster, 1);
    waits_for(&cluster, (&a, &x), &b, 2).unwrap();
}

#[test]
fn nodes_that_join_after_a_step_learn_the_true_age() {
    fails_only_without(Mutant::BackdatesByWallClock, || {
        let (cluster, a) = maintained();
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        step(&cluster, 3_600);
        (0..2).for_each(|node| restart(&cluster, &a, node));
        waits_for(&cluster, (&a, &x), &a, 2)
    });
}

/// The servers restart with a later time, and without the lease.
#[test]
fn step_does_not_end_the_wait_after_a_recovery() {
    fails_only_without(Mutant::LeasesByWallClock, || {
        let (cluster, a) = maintained();
        let before = [0, 1, 2].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        step(&cluster, 100);
        power_cut(&cluster, before, &[&a]);
        cluster.advance(RECOVERED);
        waits(&a);
        step(&cluster, 100);
        waits_for(&cluster, (&a, &x), &a, 20)
    });
}

#[test]
fn setback_does_not_bring_back_the_wait_after_a_recovery() {
    fails_only_without(Mutant::WaitRepeats, || {
        let (cluster, a) = maintained();
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED + 70_000);
        step(&cluster, -10);
        cluster.advance(5_000);
        guarantee(try_lock(&cluster, &started(&cluster, 2), "x").is_some(), "a new daemon waits again")
    });
}

#[test]
fn step_is_reported() {
    let (cluster, a) = maintained();
    cluster.advance(60_000);
    cluster.nodes.jump(1, -22);
    cluster.advance(30_000);
    let events = a.cluster.history.events();
    let jumps: Vec<_> = events.iter().filter(|event| event.kind == EventKind::ClockJumped).collect();
    assert!(matches!(jumps[..], [jump] if jump.node.is_some_and(|node| node.0 == 1)), "{events:?}");
    assert!(jumps[0].text.contains("back by about 22"), "{jumps:?}");
}
