//! The limits of a queue over all daemons, and the expiry of unused queues.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use majorityd_engine::queue::{Extended, QueueOptionsPatch, ReserveRequest, Reserved};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{CLAIM, Daemon, EXACT, Link, TestCluster};
use super::effects::{at_every_message, drain, lease};
use super::nodes::{ScenarioResult, fails_only_without, guarantee};
use super::queues::{Reserving, ack, cluster, configure, new_item, put, queue, reserve, reserving};

fn with_items(patch: QueueOptionsPatch, items: usize) -> (TestCluster, Daemon, Daemon) {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    configure(&cluster, &a, patch);
    (0..items).for_each(|id| _ = put(&cluster, &a, &id.to_string()));
    (cluster, a, b)
}

fn one_in_flight() -> QueueOptionsPatch {
    in_flight(1)
}

#[test]
fn two_daemons_do_not_take_the_last_slot() {
    fails_only_without(Mutant::LimitsUnchecked, || {
        let (cluster, a, b) = with_items(one_in_flight(), 2);
        (0..3).for_each(|node| a.link_for(node, CLAIM, Link::HoldRequest));
        let slow = reserving(&cluster, &a, 30);
        let first = reserve(&cluster, &b, 30).expect("the slot is free");
        (0..3).for_each(|node| a.link(node, Link::Open));
        a.resume();
        cluster.advance(500);
        guarantee(matches!(slow.ended(), Some(Ok(items)) if items.is_empty()), "two items are in flight")?;
        ack(&cluster, &b, &first);
        assert_eq!(reserve(&cluster, &a, 30).map(|item| item.attempt), Some(1));
        Ok(())
    });
}

#[test]
fn lease_without_a_slot_is_not_extended() {
    fails_only_without(Mutant::ExpiredLeaseStays, || {
        let (cluster, a, b) = with_items(one_in_flight(), 1);
        let expired = lease(&reserve(&cluster, &a, 1).expect("the slot is free"));
        let mut urgent = new_item(None, "");
        urgent.content.priority = -1;
        cluster
            .ask(&b, |queues, deadline| async move { queues.put(&queue(), vec![urgent], deadline).await })
            .expect("q nodes answer");
        cluster.advance(2_000);
        reserve(&cluster, &b, 30).expect("the first lease has expired");
        let extended = cluster.ask(&a, |queues, deadline| async move {
            queues.extend(&queue(), vec![expired], None, None, deadline).await
        });
        guarantee(matches!(extended[0], Ok(Extended::Lost(_))), "two items are in flight")
    });
}

#[test]
fn rate_holds_in_every_period() {
    let patch = QueueOptionsPatch {
        rate_limit: Some(3),
        rate_period: Some(Duration::from_secs(60)),
        ..Default::default()
    };
    let (cluster, a, b) = with_items(patch, 1);
    assert_eq!(drain(&cluster, &a).len(), 1);
    (1..9).for_each(|id| _ = put(&cluster, &a, &id.to_string()));
    for (daemon, count) in [(&b, 2), (&a, 0), (&b, 1), (&a, 2)] {
        cluster.advance(20_000);
        assert_eq!(drain(&cluster, daemon).len(), count);
    }
}

fn in_flight(limit: u32) -> QueueOptionsPatch {
    QueueOptionsPatch { max_in_flight: Some(limit), ..Default::default() }
}

fn per_period(limit: u32, seconds: u64) -> QueueOptionsPatch {
    let rate_period = Some(Duration::from_secs(seconds));
    QueueOptionsPatch { rate_limit: Some(limit), rate_period, ..Default::default() }
}

fn request(max_items: usize, wait: u64) -> ReserveRequest {
    ReserveRequest {
        queue: queue(),
        max_items,
        lease_ttl: None,
        wait: Duration::from_secs(wait),
        consumer: None,
    }
}

fn waiting(cluster: &TestCluster, daemon: &Daemon, count: usize, wait: u64) -> Reserving {
    cluster
        .begin(daemon, |queues, deadline| async move { queues.reserve(request(count, wait), deadline).await })
}

fn received(call: &Reserving) -> usize {
    call.ended().and_then(Result::ok).map_or(0, |items| items.len())
}

/// Reserves up to this many items, in a few milliseconds.
fn take(cluster: &TestCluster, daemon: &Daemon, count: usize) -> Vec<Reserved> {
    let mut items = Vec::new();
    while items.len() < count {
        let request = request(count - items.len(), 0);
        let more =
            cluster.ask(daemon, |queues, deadline| async move { queues.reserve(request, deadline).await });
        match more.expect("q nodes answer") {
            more if more.is_empty() => break,
            more => items.extend(more),
        }
    }
    items
}

/// The same without asking for a share: the daemon has met no other one of late.
fn take_alone(cluster: &TestCluster, daemon: &Daemon, count: usize) -> usize {
    let first = take(cluster, daemon, 1).len();
    cluster.advance(500);
    first + take(cluster, daemon, count - first).len()
}

fn finish(cluster: &TestCluster, daemon: &Daemon, items: &[Reserved]) {
    let leases = items.iter().map(lease).collect();
    cluster.ask(daemon, |queues, deadline| async move { queues.ack(&queue(), leases, deadline).await });
}

fn is_in_share(item: &Reserved) -> bool {
    item.lease_id.to_bytes().starts_with(&[0x5a, 0xa7, 0xe1])
}

/// Daemon a has delivered 16 items right after b has delivered one, so it has asked for a share. All 17 are done.
fn after_burst(limits: QueueOptionsPatch) -> (TestCluster, Daemon, Daemon) {
    let (cluster, a, b) = with_items(limits, 0);
    let items = (0..130).map(|_| new_item(None, "")).collect();
    let put = cluster.ask(&a, |queues, deadline| async move { queues.put(&queue(), items, deadline).await });
    put.expect("q nodes answer");
    let items = [take(&cluster, &b, 1), take(&cluster, &a, 16)].concat();
    finish(&cluster, &a, &items);
    (cluster, a, b)
}

/// Of 40 permits, daemon a has a share of 19.
fn with_share() -> (TestCluster, Daemon, Daemon) {
    after_burst(in_flight(40))
}

fn at_most(limit: usize, count: usize) -> ScenarioResult {
    guarantee(count <= limit, "more items are in flight than the limit allows")
}

/// Changes the limit at one daemon, and does not wait until the others have learnt of it, up to two seconds later.
fn set_limit(cluster: &TestCluster, daemon: &Daemon, limit: u32) {
    let workflows = daemon.workflows.clone();
    let set =
        |_, deadline| async move { workflows.configure_queue(&queue(), in_flight(limit), deadline).await };
    cluster.begin(daemon, set);
    cluster.advance(10);
}

#[test]
fn share_counts_towards_the_limit() {
    fails_only_without(Mutant::SharesUncounted, || {
        let (cluster, a, b) = with_share();
        let (of_b, of_a) = (take(&cluster, &b, 50), take(&cluster, &a, 50));
        at_most(40, of_a.len() + of_b.len())?;
        assert_eq!((of_a.len(), of_b.len()), (19, 21));
        assert!(of_a.iter().all(is_in_share));
        Ok(())
    });
}

#[test]
fn ack_at_another_daemon_frees_the_permit_of_a_share() {
    let (cluster, a, b) = with_share();
    let _ = take(&cluster, &b, 50);
    let of_a = take(&cluster, &a, 50);
    let next = waiting(&cluster, &a, 5, 5);
    finish(&cluster, &b, &of_a[..1]);
    cluster.advance(50);
    assert_eq!(received(&next), 1);
}

#[test]
fn daemon_without_consumers_gives_its_share_back() {
    let (cluster, a, b) = with_share();
    assert!(take(&cluster, &a, 3).iter().all(is_in_share));
    cluster.advance(1_300);
    assert_eq!(take(&cluster, &b, 50).len(), 37);
}

#[test]
fn items_of_a_dead_holder_still_count() {
    // The 17 items of the burst count only towards the rate.
    let left = 30;
    for limits in [in_flight(40), per_period(57, 60)] {
        fails_only_without(Mutant::ClosedShareForgotten, || {
            let (cluster, a, b) = after_burst(limits.clone());
            assert!(take(&cluster, &a, 10).iter().all(is_in_share));
            a.kill();
            cluster.advance(2_100);
            let count = take_alone(&cluster, &b, 50);
            at_most(left, count)?;
            assert_eq!(count, left, "the rest of the share is free again");
            cluster.advance(61_000);
            assert_eq!(take(&cluster, &b, 40).len(), 40, "the leases and the period have ended");
            Ok(())
        });
    }
}

#[test]
fn paused_holder_does_not_use_its_expired_share() {
    fails_only_without(Mutant::ExpiredShareUsed, || {
        at_every_message(|calls| {
            let (cluster, a, b) = with_share();
            a.pause_after_calls(calls);
            let slow = waiting(&cluster, &a, 1, 0);
            let has_paused = a.is_paused();
            cluster.advance(2_100);
            let of_b = take_alone(&cluster, &b, 50);
            a.resume();
            cluster.advance(100);
            (has_paused, at_most(40, of_b + received(&slow)))
        })
    });
}

#[test]
fn share_shrinks_only_when_its_items_are_done() {
    fails_only_without(Mutant::ShareShrinksAtOnce, || {
        let (cluster, a, b) = with_share();
        let (of_b, of_a) = (take(&cluster, &b, 50), take(&cluster, &a, 50));
        let at_a = waiting(&cluster, &a, 20, 10);
        let at_b = waiting(&cluster, &b, 20, 10);
        cluster.advance(1_300);
        at_most(40, of_a.len() + of_b.len() + received(&at_a) + received(&at_b))
    });
}

#[test]
fn lower_limit_ends_the_use_of_a_share() {
    fails_only_without(Mutant::ShareOutlastsSettings, || {
        let (cluster, a, _) = with_share();
        set_limit(&cluster, &a, 2);
        let count = take(&cluster, &a, 50).len();
        at_most(2, count)?;
        let rest = waiting(&cluster, &a, 50, 10);
        cluster.advance(2_000);
        assert!(count + received(&rest) > 0, "the old share blocks the queue");
        Ok(())
    });
}

#[test]
fn limit_of_a_holder_binds_daemons_with_older_settings() {
    fails_only_without(Mutant::HigherLimitUsed, || {
        let (cluster, a, b) = with_share();
        finish(&cluster, &a, &take(&cluster, &a, 16));
        set_limit(&cluster, &a, 30);
        finish(&cluster, &a, &take(&cluster, &a, 1));
        cluster.advance(600);
        at_most(30, take(&cluster, &b, 50).len() + take(&cluster, &a, 50).len())
    });
}

#[test]
fn late_trim_spares_a_share_that_is_open_again() {
    fails_only_without(Mutant::TrimUnchecked, || {
        at_every_message(|calls| {
            let (cluster, a, b) = with_share();
            let c = cluster.daemon(3, EXACT);
            a.kill();
            cluster.advance(2_100);
            let of_b = take_alone(&cluster, &b, 21);
            b.pause_after_calls(calls);
            let slow = waiting(&cluster, &b, 1, 0);
            let has_paused = b.is_paused();
            let of_c = take(&cluster, &c, 16).len() + take(&cluster, &c, 50).len();
            b.resume();
            cluster.advance(100);
            (has_paused, at_most(40, of_b + of_c + received(&slow) + take(&cluster, &b, 50).len()))
        })
    });
}

/// Callers put, reserve and ack at daemons whose messages reach each node every 10 ms. Returns how many items each daemon
/// delivers in `measured` milliseconds, once the daemons have divided the limits.
fn under_load(limits: &QueueOptionsPatch, daemons: u64, callers: usize, measured: u64) -> Vec<usize> {
    const INTERVAL: u64 = 10;
    const WARM_UP: u64 = 2_000;
    let cluster = cluster();
    let daemons: Vec<_> = (1..=daemons).map(|id| cluster.daemon(id, EXACT)).collect();
    configure(&cluster, &daemons[0], limits.clone());
    daemons.iter().for_each(|daemon| (0..3).for_each(|node| daemon.link(node, Link::HoldRequest)));
    let notes: Vec<Arc<(AtomicBool, AtomicUsize)>> = daemons.iter().map(|_| Arc::default()).collect();
    for (daemon, notes) in daemons.iter().zip(notes.iter().cloned()).cycle().take(callers) {
        cluster.begin(daemon, |queues, deadline| async move {
            let (has_put, delivered) = &*notes;
            while queues.put(&queue(), vec![new_item(None, "")], deadline).await.is_ok() {
                has_put.store(true, Ordering::Relaxed);
                let items = queues.reserve(request(1, 30), deadline).await.expect("q nodes answer");
                delivered.fetch_add(items.len(), Ordering::Relaxed);
                queues.ack(&queue(), items.iter().map(lease).collect(), deadline).await;
            }
        });
    }
    for ms in 0..WARM_UP + measured {
        for (at, (daemon, notes)) in (0..).zip(daemons.iter().zip(&notes)) {
            // The daemons reach the nodes in different orders.
            let is_due = |node: &u8| (ms + 3 * at + (at + u64::from(*node)) % 3).is_multiple_of(INTERVAL);
            (0..3).filter(is_due).for_each(|node| daemon.deliver_held(node));
            if notes.0.swap(false, Ordering::Relaxed) {
                daemons.iter().for_each(|other| other.announce_item(&queue(), daemon.cluster.proposer));
            }
            if ms == WARM_UP {
                notes.1.store(0, Ordering::Relaxed);
            }
        }
        cluster.advance(1);
    }
    notes.iter().map(|notes| notes.1.load(Ordering::Relaxed)).collect()
}

#[test]
fn more_daemons_deliver_nearly_as_much_as_one() {
    let limits = QueueOptionsPatch { max_in_flight: Some(1_000), ..per_period(100_000, 1) };
    let [one, two, eight] =
        [1, 2, 8].map(|daemons| under_load(&limits, daemons, 24, 500).iter().sum::<usize>());
    assert!(two.min(eight) * 10 >= one * 7, "one daemon delivers {one} items, two {two}, and eight {eight}");
}

#[test]
fn every_daemon_gets_its_part_of_a_tight_limit() {
    let counts = under_load(&in_flight(8), 4, 16, 500);
    assert!(
        counts.iter().all(|count| count * 8 >= counts.iter().sum()),
        "the daemons deliver {counts:?} items"
    );
}

#[test]
fn queue_expires_only_when_empty_and_unused() {
    let (cluster, a, b) =
        with_items(QueueOptionsPatch { idle_expiry: Some(Duration::from_secs(10)), ..Default::default() }, 1);
    b.workflows.start_chores();
    let exists_after = |ms| {
        cluster.advance(ms);
        cluster.ask(&a, |queues, deadline| async move { queues.get(&queue(), deadline).await.is_ok() })
    };
    assert!(exists_after(60_000), "it has an item");
    for _ in 0..6 {
        drain(&cluster, &a);
        assert!(exists_after(8_000), "a consumer uses it");
    }
    assert!(!(0..10).all(|_| exists_after(1_000)), "looking at a queue is no use of it");
}
