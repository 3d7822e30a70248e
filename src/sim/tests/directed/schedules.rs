//! The occurrences of a schedule. Unless a test says otherwise, it puts an item every minute.

use std::time::Duration;

use majorityd_engine::backup::BackupRecord;
use majorityd_engine::node::keyspace::WRITES_KEY;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{QueueName, ScheduleName};
use majorityd_engine::workflow::{Schedule, ScheduleSpec, Timing};

use super::backup::backups;
use super::cluster::{ClockError, Daemon, EXACT, Link, TestCluster};
use super::effects::{at_every_message, drain};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{ack, cluster, new_item, queue, remember, reserve};

fn name() -> ScheduleName {
    ScheduleName::parse("tick").expect("a good name")
}

fn put(cluster: &TestCluster, daemon: &Daemon, skips_missed: bool) -> Schedule {
    put_with(cluster, daemon, every(60), skips_missed)
}

fn anyone(_: &QueueName) -> Result<(), ()> {
    Ok(())
}

fn every(seconds: u64) -> Timing {
    Timing::Every(Duration::from_secs(seconds))
}

fn put_with(cluster: &TestCluster, daemon: &Daemon, timing: Timing, skips_missed: bool) -> Schedule {
    let item = new_item(None, "");
    put_spec(
        cluster,
        daemon,
        ScheduleSpec { queue: queue(), item, timing, skips_missed, skips_overlapping: false },
    )
}

fn put_spec(cluster: &TestCluster, daemon: &Daemon, spec: ScheduleSpec) -> Schedule {
    cluster
        .ask_schedules(
            daemon,
            |schedules, deadline| async move { schedules.put(&name(), spec, deadline).await },
        )
        .expect("q nodes answer")
}

/// The first occurrence is due now. No daemon does chores yet, and done items are forgotten at once.
fn due(skips_missed: bool) -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    remember(&cluster, &a, 0);
    let first = put(&cluster, &a, skips_missed).next_unix_ms.expect("it is not paused");
    cluster.advance(first - a.cluster.runtime.clock.wall_unix_ms());
    (cluster, a, b)
}

#[test]
fn one_item_wherever_the_daemon_dies() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = due(false);
        a.pause_after_calls(calls);
        a.workflows.start_chores();
        cluster.run_ready();
        a.kill();
        let early = drain(&cluster, &b).len();
        b.workflows.start_chores();
        cluster.advance(10_000);
        (
            a.is_paused(),
            guarantee(early + drain(&cluster, &b).len() == 1, "an occurrence did not put one item"),
        )
    });
    assert_eq!(result, Ok(()));
}

/// A repeated put of the schedule makes its chore due again, so two daemons do it at once.
#[test]
fn one_item_if_two_daemons_see_the_occurrence() {
    fails_only_without(Mutant::OccurrenceUnchecked, || {
        at_every_message(|calls| {
            let (cluster, a, b) = due(false);
            a.pause_after_calls(3 * calls);
            a.workflows.start_chores();
            cluster.run_ready();
            let was_stopped = a.is_paused();
            put(&cluster, &b, false);
            b.workflows.start_chores();
            cluster.advance(100);
            let early = drain(&cluster, &b).len();
            a.resume();
            cluster.advance(10_000);
            (
                was_stopped,
                guarantee(early + drain(&cluster, &b).len() == 1, "an occurrence did not put one item"),
            )
        })
    });
}

#[test]
fn clocks_of_a_quorum_decide() {
    fails_only_without(Mutant::ScheduleByOwnClock, || {
        let (cluster, a, _) = due(false);
        cluster.nodes.jump(0, 3_600);
        cluster.daemon(3, ClockError { behind_ms: 3_600_000, ..EXACT }).workflows.start_chores();
        cluster.advance(122_000);
        guarantee(drain(&cluster, &a).len() == 3, "occurrences are not on time")
    });
}

#[test]
fn missed_occurrences_are_put_once_or_skipped() {
    for (skips_missed, late_ms, items) in
        [(false, 630_000, 1), (true, 630_000, 0), (true, 603_000, 1), (true, 30_000, 1)]
    {
        let (cluster, a, _) = due(skips_missed);
        cluster.advance(late_ms);
        a.workflows.start_chores();
        cluster.advance(1_000);
        assert_eq!(drain(&cluster, &a).len(), items, "{skips_missed}, {late_ms}");
        cluster.advance(60_000);
        assert_eq!(drain(&cluster, &a).len(), 1);
    }
}

#[test]
fn paused_schedule_misses_nothing() {
    let (cluster, a, _) = due(false);
    cluster
        .ask_schedules(&a, |schedules, deadline| async move { schedules.pause(&name(), deadline).await })
        .expect("it exists");
    a.workflows.start_chores();
    assert_eq!(put(&cluster, &a, false).next_unix_ms, None, "a deployment does not resume it");
    cluster.advance(200_000);
    cluster
        .ask_schedules(
            &a,
            |schedules, deadline| async move { schedules.resume(&name(), anyone, deadline).await },
        )
        .expect("it exists")
        .expect("it is allowed");
    cluster.advance(60_000);
    cluster
        .ask_schedules(&a, |schedules, deadline| async move { schedules.delete(&name(), deadline).await })
        .expect("it exists");
    cluster.advance(200_000);
    assert_eq!(drain(&cluster, &a).len(), 1);
}

/// The caller may put items into the first queue, but not into the one that the schedule gets meanwhile.
#[test]
fn resume_never_starts_a_queue_that_was_not_allowed() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = due(false);
        let pause = || {
            cluster
                .ask_schedules(
                    &b,
                    |schedules, deadline| async move { schedules.pause(&name(), deadline).await },
                )
                .expect("it exists")
        };
        let other = ScheduleSpec { queue: QueueName::parse("other").expect("a good name"), ..pause().spec };
        a.pause_after_calls(calls);
        let schedules = a.workflows.schedules.clone();
        let deadline = a.cluster.runtime.clock.now() + Duration::from_secs(9);
        a.cluster.runtime.spawner.spawn(Box::pin(async move {
            let may_put = |found: &QueueName| if *found == queue() { Ok(()) } else { Err(()) };
            let _ = schedules.resume(&name(), may_put, deadline).await;
        }));
        cluster.run_ready();
        let was_stopped = a.is_paused();
        put_spec(&cluster, &b, other);
        pause();
        a.resume();
        cluster.advance(1_000);
        (was_stopped, guarantee(get(&cluster, &b).next_unix_ms.is_none(), "the other queue gets items"))
    });
    assert_eq!(result, Ok(()));
}

// ---- overlapping occurrences

/// Puts the schedule again, so that it skips overlapping occurrences.
fn put_alone(cluster: &TestCluster, daemon: &Daemon) -> Schedule {
    put_spec(cluster, daemon, ScheduleSpec { skips_overlapping: true, ..get(cluster, daemon).spec })
}

#[test]
fn occurrences_are_skipped_while_the_last_item_is_unfinished() {
    fails_only_without(Mutant::OverlapIgnored, || {
        let (cluster, a, b) = due(false);
        put_alone(&cluster, &a);
        a.workflows.start_chores();
        b.workflows.start_chores();
        cluster.advance(61_000);
        let item = reserve(&cluster, &b, 60).expect("the first occurrence has put it");
        put_alone(&cluster, &b);
        cluster.advance(60_000);
        ack(&cluster, &b, &item);
        cluster.advance(50_000);
        guarantee(drain(&cluster, &b).is_empty(), "an occurrence overlapped the last one")?;
        cluster.advance(10_000);
        let Schedule { runs, overlaps, .. } = get(&cluster, &a);
        guarantee((drain(&cluster, &b).len(), runs, overlaps) == (1, 2, 2), "the schedule did not go on")
    });
}

/// Daemon a stops anywhere in an occurrence. The next one is due before a chore finishes its plan.
#[test]
fn item_is_unfinished_before_it_is_in_its_queue() {
    fails_only_without(Mutant::PendingPutIgnored, || {
        at_every_message(|calls| {
            let (cluster, a, b) = due(false);
            put_with(&cluster, &a, every(1), false);
            put_alone(&cluster, &a);
            cluster.advance(1_000);
            a.pause_after_calls(3 * calls);
            a.workflows.start_chores();
            cluster.run_ready();
            let was_stopped = a.is_paused();
            put_alone(&cluster, &b);
            b.workflows.start_chores();
            cluster.advance(1_500);
            a.resume();
            cluster.advance(8_000);
            (was_stopped, guarantee(drain(&cluster, &b).len() == 1, "an occurrence overlapped the last one"))
        })
    });
}

#[test]
fn occurrence_does_not_overlap_an_item_that_was_put_by_hand() {
    let (cluster, a, _) = due(false);
    put_alone(&cluster, &a);
    let run = cluster.ask_schedules(&a, |schedules, deadline| async move {
        schedules.run(&name(), anyone, deadline).await
    });
    a.workflows.start_chores();
    cluster.advance(61_000);
    assert_eq!(drain(&cluster, &a), [run.expect("it exists").expect("it is allowed").to_string()]);
    cluster.advance(60_000);
    assert_eq!(drain(&cluster, &a).len(), 1);
}

/// No consumer runs, so no claim removes the item.
#[test]
fn expired_item_is_finished() {
    let (cluster, a, _) = due(false);
    let mut spec = put_alone(&cluster, &a).spec;
    spec.item.content.expires_after = Some(Duration::from_secs(119));
    put_spec(&cluster, &a, spec);
    a.workflows.start_chores();
    cluster.advance(121_000);
    let Schedule { runs, overlaps, .. } = get(&cluster, &a);
    assert_eq!((runs, overlaps), (2, 1));
}

// ---- wrong clocks

const HOUR: i64 = 3_600;
const DAY: u64 = 86_400;

fn get(cluster: &TestCluster, daemon: &Daemon) -> Schedule {
    cluster
        .ask_schedules(daemon, |schedules, deadline| async move { schedules.get(&name(), deadline).await })
        .expect("it exists")
}

fn now(daemon: &Daemon) -> u64 {
    daemon.cluster.runtime.clock.wall_unix_ms()
}

fn jump(cluster: &TestCluster, nodes: &[u8], seconds: i64) {
    nodes.iter().for_each(|node| cluster.nodes.jump(*node, seconds));
}

/// Two daemons that do chores, this many seconds before an occurrence. Done items are forgotten at once, so
/// their ids hide no repetition.
fn before(seconds: u64, timing: &Timing) -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    remember(&cluster, &a, 0);
    let first = timing.after(now(&a) + seconds * 1_000).expect("it has occurrences");
    cluster.advance(first - seconds * 1_000 - now(&a));
    a.workflows.start_chores();
    b.workflows.start_chores();
    cluster.advance(0);
    (cluster, a, b)
}

#[test]
fn schedule_goes_on_after_clocks_were_wrong() {
    for (nodes, seconds) in [
        (&[0, 1, 2][..], 8 * HOUR),
        (&[0, 1, 2], -8 * HOUR),
        (&[0, 1, 2], 30),
        (&[0, 1, 2], 400 * 24 * HOUR),
        (&[1, 2], 8 * HOUR),
        (&[0, 1], -8 * HOUR),
    ] {
        let (cluster, a, _b) = before(1, &every(2));
        put_with(&cluster, &a, every(2), false);
        cluster.advance(5_000);
        jump(&cluster, nodes, seconds);
        cluster.advance(8_000);
        jump(&cluster, nodes, -seconds);
        cluster.advance(5_000);
        let runs = get(&cluster, &a).runs;
        cluster.advance(10_000);
        let schedule = get(&cluster, &a);
        assert_eq!(schedule.runs - runs, 5, "{nodes:?} were off by {seconds} s");
        assert_eq!(schedule.next_unix_ms, every(2).after(now(&a)), "{nodes:?} were off by {seconds} s");
    }
}

/// The chore of a daily schedule sleeps for minutes. The occurrence comes early under the wrong clocks, and again
/// at its time.
#[test]
fn sleeping_schedule_wakes_after_a_correction() {
    let (cluster, a, _b) = before(120, &every(DAY));
    let first = put_with(&cluster, &a, every(DAY), false).next_unix_ms;
    jump(&cluster, &[0, 1, 2], 8 * HOUR);
    cluster.advance(8_000);
    let early = drain(&cluster, &a);
    assert_eq!(early.len(), 1);
    jump(&cluster, &[0, 1, 2], -8 * HOUR);
    cluster.advance(6_000);
    assert_eq!(get(&cluster, &a).next_unix_ms, first);
    assert!(drain(&cluster, &a).is_empty(), "it is not due yet");
    cluster.advance(120_000);
    assert_eq!(drain(&cluster, &a), early);
}

#[test]
fn new_daemon_writes_nothing_for_a_resting_schedule() {
    let (cluster, a, _b) = before(3_600, &every(DAY));
    put_with(&cluster, &a, every(DAY), false);
    cluster.advance(10_000);
    let writes = || cluster.nodes.snapshot(0).get(WRITES_KEY.as_bytes()).cloned();
    let before = writes();
    cluster.daemon(3, EXACT).workflows.start_chores();
    cluster.advance(10_000);
    assert_eq!(writes(), before, "the schedule's chore was written again");
}

#[test]
fn schedule_created_under_wrong_clocks_runs_on_time() {
    for is_restarted in [false, true] {
        let (cluster, a, b) = before(40, &every(DAY));
        jump(&cluster, &[0, 1, 2], 8 * HOUR);
        cluster.advance(4_000);
        put_with(&cluster, &a, every(DAY), false);
        cluster.advance(4_000);
        jump(&cluster, &[0, 1, 2], -8 * HOUR);
        let c = cluster.daemon(3, EXACT);
        if is_restarted {
            // No daemon sees the clocks go back.
            a.kill();
            b.kill();
            c.workflows.start_chores();
        }
        cluster.advance(30_000);
        assert_eq!(get(&cluster, &c).runs, 0, "restarted: {is_restarted}");
        cluster.advance(4_000);
        assert_eq!(get(&cluster, &c).runs, 1, "restarted: {is_restarted}");
    }
}

/// The next occurrence is right, but the chore has its timer from the wrong clocks.
#[test]
fn chore_from_wrong_clocks_does_not_delay_an_occurrence() {
    let (cluster, a, _) = due(false);
    jump(&cluster, &[0, 1, 2], 8 * HOUR);
    put(&cluster, &a, false);
    jump(&cluster, &[0, 1, 2], -8 * HOUR);
    a.workflows.start_chores();
    cluster.advance(5_000);
    assert_eq!(get(&cluster, &a).runs, 1);
}

#[test]
fn clocks_that_were_behind_repeat_no_past_occurrence() {
    let (cluster, a, _b) = before(5, &every(DAY));
    put_with(&cluster, &a, every(DAY), false);
    cluster.advance(100_000);
    let right = get(&cluster, &a);
    assert_eq!(right.runs, 1);
    jump(&cluster, &[0, 1, 2], -8 * HOUR);
    cluster.advance(17_000);
    jump(&cluster, &[0, 1, 2], 8 * HOUR);
    cluster.advance(6_000);
    assert_eq!(get(&cluster, &a), right);
}

#[test]
fn small_correction_repeats_no_occurrence() {
    for (interval, seconds) in [(2, 8), (60, 50), (DAY, 50)] {
        let (cluster, a, _b) = before(1, &every(interval));
        put_with(&cluster, &a, every(interval), false);
        cluster.advance(2_500);
        let mut ids = drain(&cluster, &a);
        assert!(!ids.is_empty());
        jump(&cluster, &[0, 1, 2], -seconds);
        cluster.advance(70_000);
        ids.extend(drain(&cluster, &a));
        assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");
    }
}

/// Daemon b has never reached node 2, so the wrong clock of node 0 is all that it can be sure of.
#[test]
fn one_slow_clock_repeats_no_occurrence() {
    let (cluster, a, _) = due(false);
    let b = cluster.daemon(3, EXACT);
    b.link(2, Link::Cut);
    a.workflows.start_chores();
    cluster.advance(1_000);
    let right = get(&cluster, &a);
    a.kill();
    cluster.nodes.jump(0, -HOUR);
    b.workflows.start_chores();
    cluster.advance(20_000);
    assert_eq!(get(&cluster, &b), right);
}

/// A reply shows the time at which the node sent it, however late it arrives.
#[test]
fn late_replies_repeat_no_occurrence() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = due(false);
        a.pause_after_calls(3 * calls);
        a.workflows.start_chores();
        cluster.advance(1_500);
        let was_stopped = a.is_paused();
        b.workflows.start_chores();
        cluster.advance(130_000);
        let mut ids = drain(&cluster, &b);
        a.resume();
        cluster.advance(10_000);
        ids.extend(drain(&cluster, &b));
        (was_stopped, guarantee(ids.len() == 3, "an occurrence did not put one item"))
    });
    assert_eq!(result, Ok(()));
}

// ---- new rules of a time zone

/// A backup stands in for a daemon with other rules: it has stored the occurrences an hour off.
#[test]
fn occurrence_by_old_zone_rules_runs_once_at_the_new_time() {
    for off_ms in [-3_600_000, 3_600_000] {
        let timing = Timing::cron("0 3 * * *", "Europe/Berlin").expect("it is valid");
        let (cluster, a, b) = before(4_000, &timing);
        a.kill();
        b.kill();
        let c = cluster.daemon(3, EXACT);
        let right = put_with(&cluster, &c, timing, false);
        let due = right.next_unix_ms.expect("it is not paused");
        let stored = Schedule { next_unix_ms: due.checked_add_signed(off_ms), ..right };
        let backups = backups(&c);
        let records = vec![BackupRecord::Schedule(name(), stored)];
        cluster
            .ask(&c, |_, deadline| async move { backups.import(records, true, deadline).await })
            .expect("q nodes answer");
        c.workflows.start_chores();
        cluster.advance(due - now(&c) - 2_000);
        assert_eq!(get(&cluster, &c).runs, 0, "{off_ms}");
        cluster.advance(4_000);
        assert_eq!(get(&cluster, &c).last_unix_ms, Some(due), "{off_ms}");
        cluster.advance(3_700_000);
        assert_eq!(get(&cluster, &c).runs, 1, "{off_ms}");
    }
}

/// Version 0.4 ran this expression daily, so it has stored a day that is not the first of its month.
#[test]
fn stored_occurrence_takes_the_meaning_of_cron() {
    for (expression, has_next) in [("0 3 1 * */1", true), ("0 3 30 2 */1", false)] {
        let daily = Timing::cron("0 3 2 * *", "UTC").expect("it is valid");
        let (cluster, a, _) = due(false);
        let timing = Timing::Cron { expression: expression.to_owned(), zone: "UTC".to_owned() };
        let old = get(&cluster, &a);
        let past = daily.after(now(&a) - 40 * DAY * 1_000).filter(|_| !has_next);
        let next_unix_ms = past.or(daily.after(now(&a)));
        let stored =
            Schedule { spec: ScheduleSpec { timing: timing.clone(), ..old.spec }, next_unix_ms, ..old };
        let backups = backups(&a);
        let records = vec![BackupRecord::Schedule(name(), stored)];
        cluster
            .ask(&a, |_, deadline| async move { backups.import(records, true, deadline).await })
            .expect("q nodes answer");
        a.workflows.start_chores();
        cluster.advance(5_000);
        let corrected = get(&cluster, &a);
        assert_eq!((corrected.upcoming().next(), corrected.runs), (timing.after(now(&a)), 0), "{expression}");
        assert!(put(&cluster, &a, false).upcoming().next().is_some(), "it runs again with other times");
    }
}

#[test]
fn many_schedules_do_not_delay_another_prefix() {
    fails_only_without(Mutant::ChoresInOneOrder, || {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        for name in (0..140).map(|number| format!("ads/{number}")).chain(["billing/report".to_owned()]) {
            let name = ScheduleName::parse(&name).expect("a good name");
            let item = new_item(None, "");
            let spec = ScheduleSpec {
                queue: queue(),
                item,
                timing: every(60),
                skips_missed: false,
                skips_overlapping: false,
            };
            let put = cluster.ask_schedules(&daemon, |schedules, deadline| async move {
                schedules.put(&name, spec, deadline).await
            });
            put.expect("q nodes answer");
            cluster.advance(1);
        }
        cluster.advance(61_000);
        // The first pass ends at once, and the next one begins after a pause.
        daemon.workflows.start_chores();
        cluster.run_ready();
        let name = ScheduleName::parse("billing/report").expect("a good name");
        let report = cluster.ask_schedules(&daemon, |schedules, deadline| async move {
            schedules.get(&name, deadline).await
        });
        let next = report.expect("q nodes answer").next_unix_ms;
        guarantee(next > Some(daemon.cluster.runtime.clock.wall_unix_ms()), "it waits for all others")
    });
}
