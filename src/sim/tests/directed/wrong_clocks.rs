//! All clocks are wrong for a while, and are then corrected (`docs/internals/design/clocks.md#clock-jumps`).

use std::time::Duration;

use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::token::Token;

use super::cluster::{Daemon, EXACT, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{done, put, queue, remember, reserve};
use super::timers::{Timers, finish, maintained, restart};

const WEEK: i64 = 7 * 86_400;
const YEAR: i64 = 365 * 86_400;

/// Lets the clocks of all nodes and those of all daemons jump, and a report follow.
fn jump(cluster: &TestCluster, nodes: i64, daemons: i64) {
    (0..3).for_each(|node| cluster.nodes.jump(node, nodes));
    cluster.jump_daemons(daemons);
    cluster.advance(2_000);
}

fn token_of(cluster: &TestCluster, daemon: &Daemon, name: &str) -> Token {
    let lock = cluster.acquire_one(daemon, name, &cluster.nodes.unix_ms().to_string(), 1, 0);
    cluster.advance(3_000);
    lock.lease().expect("the lock is free").token
}

#[test]
fn everything_works_after_a_correction() {
    // The last two are before the first token and after the last one.
    for off in [100, WEEK, -100, -WEEK, -30 * YEAR, 80 * YEAR] {
        for (nodes, daemons) in [(off, off), (off, 0), (0, off)] {
            let (cluster, daemon) = maintained();
            let before = token_of(&cluster, &daemon, "used");
            jump(&cluster, nodes, daemons);
            let during = token_of(&cluster, &daemon, "used");
            let timers = Timers::start(&cluster, &daemon);
            cluster.advance(10_000);
            jump(&cluster, -nodes, -daemons);
            let fresh = cluster.maintainer(2, false);
            cluster.advance(1_000);
            let after = token_of(&cluster, &fresh, "used");
            assert!(before < during && during < after, "{nodes} {daemons}");
            assert_eq!(timers.outlast_a_setback(&cluster, &daemon), Ok(()), "{nodes} {daemons}");
        }
    }
}

#[test]
fn earlier_timers_outlast_clocks_that_were_wrong() {
    for off in [WEEK, -WEEK] {
        let (cluster, daemon) = maintained();
        let timers = Timers::start(&cluster, &daemon);
        jump(&cluster, off, off);
        if off < 0 {
            // This corrects the index for a time that is wrong.
            assert!(reserve(&cluster, &daemon, 1).is_none());
        }
        jump(&cluster, -off, -off);
        assert_eq!(timers.outlast_a_setback(&cluster, &daemon), Ok(()), "{off}");
    }
}

/// No client meets the item, so no prepare starts its time again.
#[test]
fn done_id_from_the_future_ends_after_further_jumps() {
    let (cluster, daemon) = maintained();
    remember(&cluster, &daemon, 20);
    jump(&cluster, WEEK, 0);
    put(&cluster, &daemon, "one");
    done(&cluster, &daemon);
    [-WEEK, -100, 100].into_iter().for_each(|seconds| jump(&cluster, seconds, 0));
    cluster.advance(60_000);
    assert!(!put(&cluster, &daemon, "one").duplicate);
}

#[test]
fn timers_outlast_a_correction_and_then_restarts() {
    let (cluster, daemon) = maintained();
    jump(&cluster, WEEK, WEEK);
    let timers = Timers::start(&cluster, &daemon);
    cluster.advance(10_000);
    jump(&cluster, -WEEK, -WEEK);
    (0..3).for_each(|node| restart(&cluster, &daemon, node));
    assert_eq!(timers.outlast_a_setback(&cluster, &daemon), Ok(()));
}

#[test]
fn item_that_is_due_by_one_clock_does_not_hold_up_others() {
    let (cluster, daemon) = maintained();
    let timers = Timers::start(&cluster, &daemon);
    cluster.nodes.jump(0, WEEK);
    put(&cluster, &cluster.daemon(2, EXACT), "ready");
    assert_eq!(reserve(&cluster, &daemon, 60).expect("one item is ready").id.to_string(), "ready");
    assert_eq!(timers.are_on_time(&cluster, &daemon), Ok(()));
}

#[test]
fn one_daemon_pushes_no_tokens_ahead() {
    fails_only_without(Mutant::TokensFarAhead, || {
        let (cluster, _) = maintained();
        cluster.jump_daemons(WEEK);
        let daemon = cluster.maintainer(2, false);
        let early = cluster.acquire_one(&daemon, "early", "x", 1, 10);
        let token = token_of(&cluster, &daemon, "lock").max(early.lease().expect("it was free").token);
        guarantee(token.unix_ms() <= cluster.nodes.unix_ms(), "a fencing token is a week ahead")
    });
}

#[test]
fn queues_keep_order_and_age_while_tokens_are_ahead() {
    let (cluster, busy) = maintained();
    jump(&cluster, WEEK, WEEK);
    token_of(&cluster, &busy, "lock");
    jump(&cluster, -WEEK, -WEEK);
    let idle = cluster.maintainer(2, false);
    cluster.start_reports(&idle);
    for (daemon, id) in [(&idle, "a"), (&busy, "b"), (&busy, "c"), (&idle, "d")] {
        (0..1_000).for_each(|_| _ = busy.cluster.next_ballot());
        cluster.advance(4_000);
        put(&cluster, daemon, id);
    }
    let queues = idle.queues.clone();
    let deadline = idle.deadline();
    let view = finish(&cluster, async move { queues.get(&queue(), deadline).await }).expect("it exists");
    assert!(view.oldest_ready_age >= Some(Duration::from_secs(15)), "{view:?}");
    let ids = std::iter::from_fn(|| reserve(&cluster, &idle, 50)).map(|item| item.id.to_string());
    assert_eq!(ids.collect::<Vec<_>>(), ["a", "b", "c", "d"]);
}
