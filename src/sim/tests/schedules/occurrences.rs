//! The occurrences of a schedule that puts an item every minute.

use std::time::Duration;

use majorityd_engine::queue::{Schedule, ScheduleSpec, Timing};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::ScheduleName;

use super::cluster::{ClockError, Daemon, EXACT, TestCluster};
use super::effects::{at_every_message, drain};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{cluster, new_item, queue, remember};

fn name() -> ScheduleName {
    ScheduleName::parse("tick").expect("a good name")
}

fn put(cluster: &TestCluster, daemon: &Daemon, skips_missed: bool) -> Schedule {
    let spec = ScheduleSpec {
        queue: queue(),
        item: new_item(None, ""),
        timing: Timing::Every(Duration::from_secs(60)),
        skips_missed,
    };
    cluster
        .ask(daemon, |queues, deadline| async move { queues.put_schedule(&name(), spec, deadline).await })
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
        a.queues.start_chores();
        cluster.run_ready();
        a.kill();
        let early = drain(&cluster, &b).len();
        b.queues.start_chores();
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
            a.queues.start_chores();
            cluster.run_ready();
            let was_stopped = a.is_paused();
            put(&cluster, &b, false);
            b.queues.start_chores();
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
        cluster.daemon(3, ClockError { behind_ms: 3_600_000, ..EXACT }).queues.start_chores();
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
        a.queues.start_chores();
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
        .ask(&a, |queues, deadline| async move { queues.pause_schedule(&name(), deadline).await })
        .expect("it exists");
    a.queues.start_chores();
    assert_eq!(put(&cluster, &a, false).next_unix_ms, None, "a deployment does not resume it");
    cluster.advance(200_000);
    cluster
        .ask(&a, |queues, deadline| async move { queues.resume_schedule(&name(), deadline).await })
        .expect("it exists");
    cluster.advance(60_000);
    cluster
        .ask(&a, |queues, deadline| async move { queues.delete_schedule(&name(), deadline).await })
        .expect("it exists");
    cluster.advance(200_000);
    assert_eq!(drain(&cluster, &a).len(), 1);
}
