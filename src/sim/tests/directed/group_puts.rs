//! Puts into groups that are repeated, interrupted or late. The first letter of an item's id is its group.

use std::time::Duration;

use futures::{FutureExt, future};
use majorityd_engine::queue::{NewItem, QueueOptionsPatch};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::ItemId;
use majorityd_engine::types::memory::MemoryBudget;

use super::cluster::{CENSUS, ClockError, EXACT, FIRST_BLOCKED, FORGET, Link, PREPARE};
use super::effects::{at_every_message, drain, lease};
use super::groups::{members, put, putting, take, two};
use super::nodes::{fails_only_without, fails_without_any, guarantee};
use super::queues::{ack, configure, new_item, queue, reserve};

#[test]
fn repeat_at_another_daemon_keeps_the_order() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = two();
        a.pause_after_calls(calls);
        let first = putting(&cluster, &a, "a1 a2 a3 a4");
        let was_stopped = a.is_paused();
        b.pause_after_calls(5 + calls % 17);
        let second = putting(&cluster, &b, "a1 a2 a3 a4");
        a.resume();
        cluster.advance(50);
        b.resume();
        cluster.advance(2_000);
        let are_put = [first, second]
            .iter()
            .all(|call| matches!(call.ended(), Some(Ok(all)) if all.iter().all(Result::is_ok)));
        put(&cluster, &a, "a5");
        (
            was_stopped,
            guarantee(are_put && drain(&cluster, &b).concat() == "a1a2a3a4a5", "the order is wrong"),
        )
    });
    assert_eq!(result, Ok(()));
}

/// The daemon can't confirm the second item, but confirms the third, and dies.
#[test]
fn item_waits_for_the_draft_before_it() {
    fails_only_without(Mutant::LinksIgnored, || {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            configure(&cluster, &a, QueueOptionsPatch::default());
            a.pause_after_calls(3 * calls);
            putting(&cluster, &a, "a1 a2 a3");
            let was_stopped = a.is_paused();
            // This finds a draft at most, but its prepare outbids the other daemon.
            let ids = vec![ItemId::parse("a2").expect("a good id")];
            cluster
                .ask(&b, |queues, deadline| async move { queues.redrive(&queue(), &ids, deadline).await })
                .expect("q nodes answer");
            (0..3).for_each(|node| a.link_for(node, PREPARE, Link::Cut));
            a.resume();
            cluster.advance(300);
            a.kill();
            let early = drain(&cluster, &b);
            put(&cluster, &b, "a1 a2 a3");
            (
                was_stopped,
                guarantee(
                    [early, drain(&cluster, &b)].concat() == ["a1", "a2", "a3"],
                    "an item has overtaken",
                ),
            )
        })
    });
}

#[test]
fn items_after_a_failed_one_are_not_put() {
    fails_only_without(Mutant::GapsConfirmed, || {
        let (cluster, a, _) = two();
        let mut items = members("a1 a2 a3");
        items[1].content.payload = vec![0; MemoryBudget::MAX.writes() + 1].into();
        let results =
            cluster.ask(&a, |queues, deadline| async move { queues.put(&queue(), items, deadline).await });
        let are_put: Vec<_> = results.expect("q nodes answer").iter().map(Result::is_ok).collect();
        guarantee(are_put == [true, false, false] && drain(&cluster, &a) == ["a1"], "an item has overtaken")?;
        put(&cluster, &a, "a2 a3");
        guarantee(drain(&cluster, &a) == ["a2", "a3"], "the repeat has another order")
    });
}

#[test]
fn drafts_of_an_interrupted_put_are_removed() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = two();
        configure(&cluster, &a, QueueOptionsPatch::default());
        a.pause_after_calls(3 * calls);
        putting(&cluster, &a, "a1 a2");
        a.kill();
        let delivered = drain(&cluster, &b).len();
        cluster.start_anti_entropy(&b);
        cluster.start_garbage_collection(&b);
        cluster.advance(120_000);
        let is_gone = cluster.nodes_with_record(&b, "q:jobs\u{1f}a2").is_empty();
        (a.is_paused(), guarantee(delivered == 2 || is_gone, "a draft stays"))
    });
    assert_eq!(result, Ok(()));
}

/// The call stands still between two of its steps, for so long that its draft is removed. The id was used before.
#[test]
fn done_item_does_not_stand_in_for_a_removed_draft() {
    fails_only_without(Mutant::EarlierItemConfirms, || {
        (1..6).flat_map(|steps| [32, 42, 60].map(|pause| (steps, pause))).try_for_each(|(steps, pause)| {
            let (cluster, a, b) = two();
            let done_retention = Some(Duration::from_secs(1));
            configure(&cluster, &a, QueueOptionsPatch { done_retention, ..Default::default() });
            put(&cluster, &a, "a2");
            drain(&cluster, &a);
            cluster.advance(2_000);
            let queues = a.queues.clone();
            let deadline = a.deadline();
            let putting = async move { queues.put(&queue(), members("a1 a2"), deadline).await };
            let mut putting = Box::pin(future::maybe_done(putting));
            for _ in 0..steps {
                putting.as_mut().now_or_never();
                cluster.advance(10);
            }
            // The record of the done item stays.
            (0..3).for_each(|node| b.link_for(node, FORGET, Link::Cut));
            cluster.start_anti_entropy(&b);
            cluster.advance(pause * 1_000);
            let putting = cluster.call(async move {
                putting.as_mut().await;
                matches!(putting.as_mut().take_output(), Some(Ok(all)) if all[1].is_ok())
            });
            cluster.advance(5_000);
            let is_delivered = drain(&cluster, &b).iter().any(|id| id == "a2");
            guarantee(is_delivered || putting.ended() == Some(false), "an acknowledged item is lost")
        })
    });
}

#[test]
fn later_put_comes_after_all_items_of_a_call() {
    fails_only_without(Mutant::OrdersNotRaised, || {
        let (cluster, a, _) = two();
        let slow = cluster.daemon(3, ClockError { behind_ms: 60_000, ..EXACT });
        let ids: Vec<_> = (0..30).map(|number| format!("a{number}")).collect();
        put(&cluster, &a, &ids[..29].join(" "));
        put(&cluster, &slow, &ids[29]);
        guarantee(drain(&cluster, &a) == ids, "a later put comes first")
    });
}

/// The group gives its turn to an item whose daemon then pauses.
#[test]
fn late_item_does_not_take_a_turn_that_was_passed_on() {
    fails_without_any(&[Mutant::TurnUnfenced, Mutant::LateTurnTaken], || {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            configure(&cluster, &a, QueueOptionsPatch::default());
            a.pause_after_calls(calls);
            putting(&cluster, &a, "a1");
            let was_stopped = a.is_paused();
            cluster.advance(400);
            put(&cluster, &b, "a2");
            a.resume();
            cluster.advance(1_000);
            let in_flight = std::iter::from_fn(|| reserve(&cluster, &b, 60)).count();
            (was_stopped, guarantee(in_flight == 1, "the group has not exactly one item in flight"))
        })
    });
}

/// An item is put just as its group becomes idle, and its daemon can't give it the turn.
#[test]
fn put_into_an_idle_group_does_not_overtake() {
    fails_only_without(Mutant::TurnPastBlocked, || {
        at_every_message(|calls| {
            let (cluster, a, b) = two();
            put(&cluster, &a, "a1");
            let first = take(&cluster, &b);
            (0..3).for_each(|node| {
                [FIRST_BLOCKED, CENSUS].into_iter().for_each(|kind| a.link_for(node, kind, Link::Cut))
            });
            a.pause_after_calls(calls);
            putting(&cluster, &a, "a2");
            let was_stopped = a.is_paused();
            ack(&cluster, &b, &first);
            a.resume();
            cluster.advance(100);
            a.kill();
            put(&cluster, &b, "a3");
            (was_stopped, guarantee(drain(&cluster, &b) == ["a2", "a3"], "an item has overtaken"))
        })
    });
}

/// Counts the round trips beyond those of an item without a group.
#[test]
fn round_trips_do_not_depend_on_the_number_of_items() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "x1");
    drain(&cluster, &a);
    let round_trips = |has_ended: &dyn Fn() -> bool| {
        let mut count = 0;
        while !has_ended() {
            // After this time, a second batch is sent beside the first.
            cluster.advance(10);
            (0..3).for_each(|node| a.deliver_held_replies(node));
            cluster.run_ready();
            count += 1;
            assert!(count < 99, "the call does not end");
        }
        (0..3).for_each(|node| a.link(node, Link::Open));
        a.resume();
        cluster.advance(500);
        count
    };
    let hold = || {
        // Otherwise the call may have to read the settings again.
        configure(&cluster, &a, QueueOptionsPatch::default());
        (0..3).for_each(|node| a.link(node, Link::HoldReply));
    };
    let of_put = |items: Vec<NewItem>| {
        hold();
        let call =
            cluster.begin(&a, |queues, deadline| async move { queues.put(&queue(), items, deadline).await });
        round_trips(&|| call.ended().is_some())
    };
    let of_ack = || {
        // Now the reserve reads the settings, and the list of exports with them.
        cluster.advance(2_000);
        let lease = lease(&take(&cluster, &a));
        hold();
        let call = cluster
            .begin(&a, |queues, deadline| async move { queues.ack(&queue(), vec![lease], deadline).await });
        round_trips(&|| call.ended().is_some())
    };
    let plain = of_put(vec![new_item(Some("plain"), "")]);
    let many: Vec<_> = (0..100).map(|number| format!("c{number}")).collect();
    let puts = ["a1", "a2", "b1 b2", &many.join(" ")].map(|ids| of_put(members(ids)) - plain);
    let plain = of_ack();
    let in_group = of_ack();
    assert_eq!((puts, in_group - plain), ([2, 1, 3, 3], 2), "a plain ack takes {plain}");
}
