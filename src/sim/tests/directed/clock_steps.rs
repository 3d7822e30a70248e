//! The clocks of all nodes step while clients hold leases (`docs/internals/design/clocks.md`).

use std::time::Duration;

use majorityd_engine::consensus::maintenance::{self, rounds};
use majorityd_engine::consensus::members::EventKind;
use majorityd_engine::kv::{Mutation, Precondition, Write};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, Terms};
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::operation::{Answer, DaemonReport, Operation, RegisterKey};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{Key, LockName};
use majorityd_engine::types::kind::KIND_KEY;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::daemons::not_both;
use super::damage::{record, store};
use super::keys::{DELETE, add, fenced, requested};
use super::nodes::{ScenarioResult, each_is_enough, fails_only_without, fails_without_any, guarantee};
use super::queues::{cluster, done, put, remember, reserve};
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

fn report(cluster: &TestCluster, daemon: &Daemon) {
    let own = daemon.cluster.clone();
    let nodes = daemon.cluster.size().indexes().collect();
    finish(cluster, async move { rounds::reports(&own, nodes, DaemonReport::default()).await });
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
        let name = LockName::parse("lock").expect("a good name");
        let length = Duration::from_secs(TTL);
        let terms = Terms { lost_delay: length, ..Terms::exclusive(length) };
        let request =
            AcquireRequest { name, owner: None, terms, wait: Duration::ZERO, rank: None, attributes: vec![] };
        let locks = a.locks.clone();
        let deadline = a.deadline();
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
    fails_only_without(Mutant::NewcomersVouch, || grant_in_a_dip(20_000, 10));
}

/// A new daemon grants a lease while the clocks are behind, between two batches of b.
fn grant_in_a_dip(silence_ms: u64, dip: i64) -> ScenarioResult {
    let cluster = cluster();
    let b = cluster.daemon(2, EXACT);
    cluster.contact(&b);
    cluster.advance(silence_ms);
    step(&cluster, -dip);
    let a = cluster.daemon(1, EXACT);
    let x = try_lock(&cluster, &a, "x").expect("it was free");
    step(&cluster, dip);
    waits_for(&cluster, (&a, &x), &b, 2)
}

/// The same within a second, so the nodes take b for running.
#[test]
fn lease_of_a_new_daemon_between_two_quick_steps_is_whole() {
    fails_without_any(&[Mutant::NewcomersVouch, Mutant::DoubtsIgnored], || grant_in_a_dip(1_400, 1));
}

/// The servers' machine is paused. Its clocks go on where they stopped, and are corrected after the grant.
#[test]
fn lease_after_a_pause_of_the_servers_is_whole() {
    for age_ms in [0, 8_000] {
        fails_without_any(&[Mutant::NewcomersVouch, Mutant::DoubtsIgnored], || {
            let cluster = cluster();
            let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
            cluster.contact(&b);
            cluster.advance(10_200);
            step(&cluster, -10);
            cluster.contact(&a);
            cluster.advance(age_ms);
            let x = try_lock(&cluster, &a, "x").expect("it was free");
            step(&cluster, 10);
            waits_for(&cluster, (&a, &x), &b, 11)
        });
    }
}

/// b's batch waits out the pause. It expects an old time, and finds the doubt before the new daemon grants.
#[test]
fn delayed_batch_does_not_use_up_a_doubt() {
    fails_only_without(Mutant::DoubtedReadingKept, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.contact(&b);
        (0..3).for_each(|node| b.link(node, Link::HoldRequest));
        cluster.contact(&b);
        cluster.advance(2_000);
        step(&cluster, -2);
        cluster.contact(&a);
        for node in 0..3 {
            b.link(node, Link::Open);
            b.deliver_held(node);
        }
        cluster.advance(2_000);
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        step(&cluster, 2);
        waits_for(&cluster, (&a, &x), &b, 3)
    });
}

/// The first thing that b does after the dip is a report, which a third daemon then inherits.
#[test]
fn report_after_a_dip_shortens_no_lease() {
    fails_only_without(Mutant::DoubtedCheckpointsShared, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.contact(&b);
        cluster.advance(10_200);
        step(&cluster, -10);
        let x = try_lock(&cluster, &a, "x").expect("it was free");
        step(&cluster, 10);
        report(&cluster, &b);
        waits_for(&cluster, (&a, &x), &started(&cluster, 3), 2)
    });
}

/// a's only reply was slow, so it accepts a clock that is behind by as much.
fn grant_after_a_slow_reply(delay_ms: u64) -> ScenarioResult {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    (0..3).for_each(|node| a.link(node, Link::HoldReply));
    cluster.contact(&a);
    cluster.contact(&b);
    cluster.advance(delay_ms);
    for node in 0..3 {
        a.link(node, Link::Open);
        a.deliver_held(node);
    }
    cluster.run_ready();
    let dip_ms = delay_ms.cast_signed();
    (0..3).for_each(|node| cluster.nodes.jump_ms(node, -dip_ms));
    let x = cluster.acquire(&a, "x", 10, 0).lease().expect("it was free");
    (0..3).for_each(|node| cluster.nodes.jump_ms(node, dip_ms));
    cluster.advance(9_800);
    while a.relies(Some(&x)) {
        not_both(true, cluster.acquire(&b, "y", 10, 0).lease().is_some())?;
        cluster.advance(5);
    }
    Ok(())
}

#[test]
fn lease_of_a_daemon_with_slow_replies_is_whole() {
    fails_only_without(Mutant::VagueDaemonsVouch, || grant_after_a_slow_reply(5_000));
    fails_only_without(Mutant::SlackIgnored, || grant_after_a_slow_reply(90));
}

#[test]
fn new_daemons_all_the_time_delay_a_lease_little() {
    let (cluster, a) = maintained();
    let granted = cluster.nodes.now();
    cluster.acquire(&a, "x", 10, 0).lease().expect("it was free");
    let is_free = |id| {
        let sidecar = cluster.daemon(id, EXACT);
        let lease = try_lock(&cluster, &sidecar, "y");
        stop(&cluster, &sidecar);
        cluster.advance(100);
        lease.is_some()
    };
    (10..200).find(|id| is_free(*id)).expect("the lease ends");
    let length = cluster.nodes.now().since(granted);
    assert!((10..13).contains(&length.as_secs()), "{length:?}");
}

/// None of them lives until its first regular report.
#[test]
fn short_lives_of_sidecars_add_up() {
    fails_only_without(Mutant::NoLastReport, || {
        let (cluster, a) = maintained();
        let granted = cluster.nodes.now();
        cluster.acquire(&a, "x", 10, 0).lease().expect("it was free");
        a.kill();
        let is_free = |id| {
            let sidecar = started(&cluster, id);
            let lease = try_lock(&cluster, &sidecar, "y");
            stop(&cluster, &sidecar);
            lease.is_some()
        };
        let has_ended = (10..70).any(is_free);
        guarantee(has_ended && cluster.nodes.now().since(granted).as_secs() < 13, "a lease ends too late")
    });
}

/// Stops a daemon gracefully. Returns for how long it has stayed.
fn stop(cluster: &TestCluster, daemon: &Daemon) -> Duration {
    let own = daemon.cluster.clone();
    let began = cluster.nodes.now();
    let lingering = cluster.call(async move { maintenance::linger(&own, Duration::from_secs(600)).await });
    while lingering.ended().is_none() {
        cluster.advance(100);
    }
    daemon.kill();
    cluster.nodes.now().since(began)
}

/// Each hour a job starts the only daemon, tries once for what `take` has left behind, and stops the daemon.
fn job_loses_one_run(take: impl Fn(&TestCluster, &Daemon) -> bool) {
    fails_without_any(&[Mutant::OverdueUnnoted, Mutant::NoLastReport], || {
        let cluster = cluster();
        let mut runs = (1..).map(|id| {
            let sidecar = cluster.daemon(id, EXACT);
            cluster.contact(&sidecar);
            let has_taken = take(&cluster, &sidecar);
            stop(&cluster, &sidecar);
            cluster.advance(3_600_000);
            has_taken
        });
        assert_eq!([runs.next(), runs.next()], [Some(true), Some(false)]);
        guarantee(runs.next() == Some(true), "a job loses more than one run")
    });
}

#[test]
fn dead_holder_of_a_lock_costs_a_job_one_run() {
    job_loses_one_run(|cluster, daemon| {
        try_lock(cluster, daemon, &daemon.cluster.proposer.to_string()).is_some()
    });
}

#[test]
fn dead_holder_of_an_item_costs_a_job_one_run() {
    job_loses_one_run(|cluster, daemon| {
        if daemon.cluster.proposer.0 == 1 {
            put(cluster, daemon, "one");
        }
        reserve(cluster, daemon, TTL).is_some()
    });
}

/// The second sidecar starts just before the first has measured the lease. It reports after that one, and is killed.
#[test]
fn newcomer_does_not_undo_the_lingering() {
    fails_only_without(Mutant::CheckpointsReplaced, || {
        let (cluster, a) = maintained();
        cluster.acquire(&a, "x", 5, 0).lease().expect("it was free");
        a.kill();
        cluster.advance(3_600_000);
        let [first, second] = [2, 3].map(|id| cluster.daemon(id, EXACT));
        assert!((0..47).all(|_| try_lock(&cluster, &first, "y").is_none()));
        cluster.contact(&second);
        stop(&cluster, &first);
        report(&cluster, &second);
        second.kill();
        cluster.advance(3_600_000);
        guarantee(try_lock(&cluster, &started(&cluster, 4), "y").is_some(), "a job loses more than one run")
    });
}

/// Node 0 has these ages stored, and none of the checkpoints proves another. Returns the ages after a report.
fn ages_after_report(ages: impl IntoIterator<Item = i64>) -> Vec<i64> {
    const KEY: &str = "{majorityd}:measured";
    let (cluster, a) = maintained();
    // With the header of an array, the key's three values decode as a tuple.
    let stored = || -> (i64, i64, Vec<i64>) {
        rmp_serde::from_slice(&[vec![0x93], record(&cluster, 0, KEY)].concat()).expect("it has only numbers")
    };
    cluster.advance(3_000);
    let (line, time, _) = stored();
    let checkpoints: Vec<_> = ages.into_iter().zip(1..).flat_map(|(age, back)| [age, time - back]).collect();
    store(&cluster, 0, KEY, rmp_serde::to_vec(&(line, time, checkpoints)).expect("numbers")[1..].to_vec());
    report(&cluster, &a);
    stored().2.into_iter().step_by(2).collect()
}

#[test]
fn node_keeps_at_most_32_checkpoints() {
    assert_eq!(ages_after_report(3_600_000_000..3_600_000_100).len(), 32);
}

#[test]
fn report_drops_damaged_checkpoints() {
    let [sound, damaged] = [3_600_000_000, 1 << 60];
    let ages = ages_after_report([sound, damaged]);
    assert!(ages.contains(&sound) && !ages.contains(&damaged), "{ages:?}");
}

/// The first sidecar's claim puts the item back, so it no longer seems due.
#[test]
fn sidecar_lingers_in_place_of_one_that_was_killed() {
    let (cluster, a) = maintained();
    put(&cluster, &a, "one");
    reserve(&cluster, &a, TTL).expect("there is an item");
    a.kill();
    cluster.advance(3_600_000);
    let runs = [(2, true), (3, false), (4, false)].map(|(id, is_killed)| {
        let sidecar = started(&cluster, id);
        let item = reserve(&cluster, &sidecar, TTL);
        if is_killed {
            sidecar.kill()
        } else {
            _ = stop(&cluster, &sidecar)
        }
        item.is_some()
    });
    assert_eq!(runs, [false, false, true]);
}

#[test]
fn item_comes_back_after_a_step_ahead_and_back_between_two_reports() {
    fails_only_without(Mutant::JumpsByReports, || {
        let (cluster, a) = maintained();
        put(&cluster, &a, "one");
        let b = cluster.daemon(2, EXACT);
        cluster.contact(&b);
        a.kill();
        step(&cluster, 86_400);
        reserve(&cluster, &b, TTL).expect("there is an item");
        b.kill();
        step(&cluster, -86_400);
        let c = started(&cluster, 3);
        let is_back_after = |_: &u64| {
            cluster.advance(1_000);
            reserve(&cluster, &c, TTL).is_some()
        };
        guarantee((0..3 * TTL).find(is_back_after).is_some_and(|seconds| seconds >= TTL / 2), "it stays away")
    });
}

#[test]
fn step_ahead_and_further_back_between_two_reports_ends_no_ttl() {
    for seconds in [5, 20] {
        let (cluster, a) = maintained();
        let key = Key::parse("session").expect("a good name");
        let keys = a.keys.clone();
        let name = key.clone();
        let deadline = a.deadline();
        let ttl = Some(Duration::from_secs(600));
        let set = Write::Set { data: "1".into(), ttl, precondition: Precondition::None };
        finish(&cluster, async move { keys.write(&name, set.into(), deadline).await })
            .expect("q nodes answer");
        cluster.advance(2_000);
        let b = cluster.daemon(2, EXACT);
        a.kill();
        step(&cluster, 3_600);
        cluster.contact(&b);
        b.kill();
        step(&cluster, -3_600 - seconds);
        let c = started(&cluster, 3);
        let keys = c.keys.clone();
        let deadline = c.deadline();
        let entry = finish(&cluster, async move { keys.get(&key, deadline).await }).expect("q nodes answer");
        assert!(entry.is_some(), "{seconds}");
    }
}

/// The first batch after the second step reads the key. It must not go by the jump that was stored earlier.
#[test]
fn earlier_jump_does_not_age_a_ttl_from_a_step_ahead() {
    let (cluster, a) = maintained();
    for seconds in [7 * 86_400, -7 * 86_400] {
        step(&cluster, seconds);
        cluster.advance(2_000);
    }
    let [b, c] = [2, 3].map(|id| cluster.daemon(id, EXACT));
    cluster.contact_in_turn([&b, &c]);
    a.kill();
    step(&cluster, 3_600);
    let keys = b.keys.clone();
    let key = Key::parse("k").expect("a good name");
    let deadline = b.deadline();
    let ttl = Some(Duration::from_secs(600));
    let set = Write::Set { data: "1".into(), ttl, precondition: Precondition::None };
    finish(&cluster, async move { keys.write(&key, set.into(), deadline).await }).expect("q nodes answer");
    step(&cluster, -3_600);
    let nodes = c.cluster.clone();
    let read = Operation::Read { key: RegisterKey::new(KIND_KEY, "k") };
    let answers = finish(&cluster, async move { nodes.ask_all(&read).await });
    assert_eq!(answers.len(), 3);
    for (.., answer) in answers {
        let Answer::Record(Some(record)) = answer else { panic!("{answer:?}") };
        assert!(record.ages[0].1 < Duration::from_secs(5), "{:?}", record.ages);
    }
}

/// No report has seen the first step.
#[test]
fn item_comes_back_after_a_step_ahead_and_a_longer_one_back() {
    let (cluster, a) = maintained();
    put(&cluster, &a, "one");
    let b = cluster.daemon(2, EXACT);
    cluster.contact(&b);
    a.kill();
    step(&cluster, 86_400);
    reserve(&cluster, &b, TTL).expect("there is an item");
    b.kill();
    step(&cluster, -100 * 86_400);
    let c = started(&cluster, 3);
    let is_back_after = |_: &u64| {
        cluster.advance(1_000);
        reserve(&cluster, &c, TTL).is_some()
    };
    assert!((0..3 * TTL).find(is_back_after).is_some_and(|seconds| seconds >= TTL / 2));
}

/// The clock may have passed the time of the last report again when the next one comes.
#[test]
fn item_comes_back_although_no_report_follows_the_step_back() {
    for silent_ms in [0, 19_000, 40_000, 100_000] {
        let (cluster, a) = maintained();
        put(&cluster, &a, "one");
        let b = cluster.daemon(2, EXACT);
        cluster.contact(&b);
        a.kill();
        step(&cluster, 86_400);
        reserve(&cluster, &b, TTL).expect("there is an item");
        step(&cluster, -86_400 - 20);
        cluster.contact(&b);
        b.kill();
        cluster.advance(silent_ms);
        let c = started(&cluster, 3);
        let is_back_after = |_: &u64| {
            cluster.advance(1_000);
            reserve(&cluster, &c, TTL).is_some()
        };
        assert!((0..3 * TTL).find(is_back_after).is_some(), "{silent_ms}");
    }
}

/// The sidecar that knows less puts the item back for longer.
#[test]
fn claim_finds_an_item_that_was_put_back_for_too_long() {
    let (cluster, a) = maintained();
    put(&cluster, &a, "one");
    reserve(&cluster, &a, TTL).expect("there is an item");
    a.kill();
    cluster.advance(3_600_000);
    // Neither reports, so they learn nothing from each other.
    let [early, late] = [2, 3].map(|id| cluster.daemon(id, EXACT));
    for _ in 0..TTL / 2 {
        cluster.contact(&early);
        cluster.advance(1_000);
    }
    cluster.contact_in_turn([&late, &early]);
    assert!(reserve(&cluster, &late, TTL).is_none());
    cluster.advance(TTL * 600);
    assert!(reserve(&cluster, &early, TTL).is_some());
}

#[test]
fn id_of_a_done_item_costs_a_job_one_run() {
    job_loses_one_run(|cluster, daemon| {
        let is_new = !put(cluster, daemon, "one").duplicate;
        is_new.then(|| done(cluster, daemon)).is_some()
    });
}

#[test]
fn wait_after_a_recovery_costs_a_job_one_run() {
    fails_only_without(Mutant::OverdueUnnoted, || {
        let (cluster, a) = maintained();
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        waits(&a);
        stop(&cluster, &a);
        let grants = |id| {
            cluster.advance(3_600_000);
            let sidecar = started(&cluster, id);
            let grants = sidecar.view().grants;
            stop(&cluster, &sidecar);
            grants
        };
        guarantee([grants(2), grants(3)] == [false, true], "a job loses more than one run")
    });
}

#[test]
fn contention_keeps_no_daemon() {
    let (cluster, a) = maintained();
    try_lock(&cluster, &a, "x").expect("it was free");
    put(&cluster, &a, "one");
    reserve(&cluster, &a, TTL).expect("there is an item");
    let sidecar = started(&cluster, 2);
    assert!(try_lock(&cluster, &sidecar, "y").is_none() && reserve(&cluster, &sidecar, TTL).is_none());
    assert_eq!(stop(&cluster, &sidecar), Duration::ZERO);
}

#[test]
fn onlookers_and_garbage_collection_keep_no_daemon() {
    let (cluster, a) = maintained();
    try_lock(&cluster, &a, "x").expect("it was free");
    put(&cluster, &a, "one");
    done(&cluster, &a);
    a.kill();
    cluster.advance(3_600_000);
    let sidecar = cluster.full_daemon(2);
    cluster.advance(TTL * 500);
    let locks = sidecar.locks.clone();
    let deadline = sidecar.deadline();
    let name = LockName::parse("lock").expect("a good name");
    let view = finish(&cluster, async move { locks.get(&name, deadline).await }).expect("q nodes answer");
    assert_eq!(view.holders.len(), 1, "the lease is overdue");
    assert_eq!(stop(&cluster, &sidecar), Duration::ZERO);
}

/// After a step forward, garbage collection has its turn, and two nodes join in turn.
fn step_and_churn(cluster: &TestCluster, daemon: &Daemon) {
    step(cluster, 30 * 86_400);
    // It has not seen the step, so it has no reason to wait.
    let collector = cluster.full_daemon(9);
    cluster.advance(20_000);
    collector.kill();
    (0..2).for_each(|node| restart(cluster, daemon, node));
}

#[test]
fn step_forgets_no_done_item() {
    let mutants =
        [Mutant::RepeatsByWallClock, Mutant::DoneCollectedByWallClock, Mutant::BackdatesByWallClock];
    fails_without_any(&mutants, || {
        let (cluster, a) = maintained();
        remember(&cluster, &a, 300);
        put(&cluster, &a, "one");
        done(&cluster, &a);
        step_and_churn(&cluster, &a);
        guarantee(put(&cluster, &a, "one").duplicate, "an acked item comes again")?;
        cluster.start_garbage_collection(&a);
        cluster.advance(700_000);
        guarantee(cluster.nodes_with_record(&a, "q:jobs\x1fone").is_empty(), "the id is kept for ever")
    });
}

#[test]
fn step_forgets_no_request_id_and_no_fence() {
    fails_without_any(&[Mutant::RepeatsByWallClock, Mutant::BackdatesByWallClock], || {
        let (cluster, a) = maintained();
        let write = |key: &str, mutation: Mutation| {
            let keys = a.keys.clone();
            let key = Key::parse(key).expect("a good name");
            let deadline = a.deadline();
            finish(&cluster, async move { keys.write(&key, mutation, deadline).await })
        };
        write("counter", requested(add(1))).expect("q nodes answer");
        [add(1), DELETE]
            .into_iter()
            .for_each(|it| _ = write("fenced", fenced(it, 9)).expect("it is the first"));
        step_and_churn(&cluster, &a);
        let is_repeated = write("counter", requested(add(1))).expect("q nodes answer").repeated;
        let is_refused = write("fenced", fenced(add(1), 8)).is_err();
        assert_eq!(is_repeated, is_refused);
        guarantee(is_repeated, "an increment counts twice, and a stale writer gets through")
    });
}

#[test]
fn step_does_not_end_min_hold() {
    fails_only_without(Mutant::RepeatsByWallClock, || {
        let (cluster, a) = maintained();
        let name = LockName::parse("lock").expect("a good name");
        let length = Duration::from_secs(TTL);
        let terms = Terms { min_hold: length, ..Terms::exclusive(length) };
        let request =
            AcquireRequest { name, owner: None, terms, wait: Duration::ZERO, rank: None, attributes: vec![] };
        let locks = a.locks.clone();
        let deadline = a.deadline();
        let acquired = finish(&cluster, async move { locks.acquire(request, deadline).await });
        let Ok(Acquisition::Acquired(x)) = acquired else { panic!("it was free") };
        cluster.release(&a, &x);
        step(&cluster, 60);
        guarantee(try_lock(&cluster, &a, "y").is_none(), "a job runs twice in one period")
    });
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
