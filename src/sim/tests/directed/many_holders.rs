//! Locks with several holders, and several locks at once (`docs/internals/design/locks.md`).

use std::time::Duration;

use crate::clients::sessions::LockSession;
use majorityd_engine::lock::change::{Acquire, LockChange};
use majorityd_engine::lock::{AcquireAllRequest, AcquireRequest, JointAcquisition, Terms};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{LockName, Owner};
use majorityd_engine::types::token::Token;

use super::cluster::{Call, Daemon, EXACT, Link, TestCluster};
use super::nodes::{
    GRACE, ScenarioResult, TestNodes, extend, fails_only_without, guarantee, one_holder, release,
};

fn limited(acquire: Acquire, limit: u32) -> Acquire {
    Acquire { terms: Terms { limit, ..acquire.terms }, ..acquire }
}

fn shared(acquire: Acquire) -> Acquire {
    Acquire { terms: Terms { is_shared: true, ..acquire.terms }, ..acquire }
}

#[test]
fn semaphore_has_no_more_holders_than_its_limit() {
    fails_only_without(Mutant::LimitIgnored, || {
        let cluster = TestNodes::founded(3);
        let daemons = [1, 2, 3].map(|id| cluster.daemon(id, 100 * id));
        let holders = daemons.each_ref().map(|daemon| {
            let acquire = limited(cluster.acquire(&format!("client of {:?}", daemon.id)), 2);
            cluster.take(daemon, &acquire)
        });
        let relying = holders.iter().filter(|holder| holder.relies()).count();
        guarantee(relying == 2, "three clients hold a semaphore for two")
    });
}

#[test]
fn each_lease_of_a_round_has_its_own_token() {
    fails_only_without(Mutant::SecondTokenInRound, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let changes = ["x", "y"].map(|owner| LockChange::Acquire(limited(cluster.acquire(owner), 2)));
        let tokens = cluster.round(&a, &changes).run(&[0, 1, 2]).tokens();
        guarantee(tokens[0] < tokens[1], "two holders have the same fencing token")
    });
}

#[test]
fn client_with_a_higher_limit_does_not_get_in() {
    fails_only_without(Mutant::OtherLimitAccepted, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        let y = cluster.take(&b, &limited(cluster.acquire("y"), 2));
        one_holder(&x, &y)
    });
}

#[test]
fn writer_waits_for_readers() {
    fails_only_without(Mutant::LimitIgnored, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let reader = cluster.take(&a, &shared(cluster.acquire("reader")));
        let writer = cluster.take(&b, &cluster.acquire("writer"));
        one_holder(&reader, &writer)
    });
}

#[test]
fn reader_waits_for_the_writer() {
    fails_only_without(Mutant::ReaderBesideWriter, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let writer = cluster.take(&a, &cluster.acquire("writer"));
        let reader = cluster.take(&b, &shared(cluster.acquire("reader")));
        one_holder(&reader, &writer)
    });
}

#[test]
fn readers_do_not_pass_a_waiting_writer() {
    fails_only_without(Mutant::ReadersPassWriters, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        cluster.take(&a, &shared(cluster.acquire("reader")));
        cluster.take(&b, &cluster.wait_for(&b, "writer", 150));
        a.set_next_token(300);
        let late = cluster.take(&a, &shared(cluster.acquire("late reader")));
        guarantee(!late.holds(), "a reader that came later got the lock before a writer")
    });
}

/// More than 64 leases share one stamp. It must be the stamp of the latest lease.
#[test]
fn lease_among_many_does_not_expire_early() {
    fails_only_without(Mutant::EarliestStampShared, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let acquire = |number| limited(cluster.acquire(&format!("client {number}")), 100);
        (0..64).for_each(|number| drop(cluster.take(&a, &acquire(number))));
        cluster.advance_secs(9);
        let late = acquire(64);
        cluster.take(&a, &late);
        cluster.advance_secs(2);
        cluster.round(&a, &[LockChange::Tidy { grace: GRACE }]).run(&[0, 1, 2]);
        let extended = cluster.round(&a, &[extend(late.lease_id)]).run(&[0, 1, 2]);
        guarantee(extended.holds(), "a lease of ten seconds has ended after two")
    });
}

/// The first client acquires the lock on these terms, and may release it. Returns whether a second
/// client can acquire it after this many seconds.
fn gets_it_after(terms: Terms, seconds: u64, is_released: bool) -> bool {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    let first = Acquire { terms, ..cluster.acquire("x") };
    cluster.take(&a, &first);
    if is_released {
        cluster.round(&a, &[release(first.lease_id)]).run(&[0, 1, 2]);
    }
    cluster.advance_secs(seconds);
    cluster.take(&b, &cluster.acquire("y")).holds()
}

#[test]
fn released_lock_stays_kept_for_min_hold() {
    let terms = Terms { min_hold: Duration::from_secs(5), ..Terms::exclusive(Duration::from_secs(60)) };
    assert!(gets_it_after(terms, 6, true), "it is free after that");
    fails_only_without(Mutant::MinHoldIgnored, || {
        guarantee(!gets_it_after(terms, 4, true), "a client got the lock before min_hold had passed")
    });
}

/// The replies to a waiter's first attempt are lost, and its daemon tries again much later.
#[test]
fn min_hold_counts_from_the_attempt_that_is_answered() {
    fails_only_without(Mutant::MinHoldFromLostGrant, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let terms = Terms { min_hold: Duration::from_secs(5), ..Terms::exclusive(Duration::from_secs(60)) };
        let acquire = Acquire { terms, ..cluster.acquire("x") };
        cluster.take(&a, &acquire);
        cluster.advance_secs(7);
        assert!(cluster.take(&a, &acquire).holds());
        cluster.round(&a, &[release(acquire.lease_id)]).run(&[0, 1, 2]);
        cluster.advance_secs(4);
        let has_next = cluster.take(&b, &cluster.acquire("y")).holds();
        guarantee(!has_next, "a client got the lock before min_hold had passed")
    });
}

#[test]
fn repeated_call_keeps_the_min_hold_of_an_earlier_one() {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    let terms = Terms { min_hold: Duration::from_secs(3_600), ..Terms::exclusive(Duration::from_secs(10)) };
    let first = Acquire { terms, ..cluster.acquire("x") };
    let second = cluster.acquire("x");
    cluster.take(&a, &first);
    cluster.take(&a, &second);
    cluster.round(&a, &[release(first.lease_id)]).run(&[0, 1, 2]);
    assert!(cluster.take(&a, &second).holds());
    cluster.round(&a, &[release(second.lease_id)]).run(&[0, 1, 2]);
    assert!(!cluster.take(&b, &cluster.acquire("y")).holds());
}

#[test]
fn abandoned_call_keeps_the_min_hold_of_another_one() {
    for is_answered_first in [true, false] {
        fails_only_without(Mutant::AbandonEndsMinHold, || {
            let cluster = TestNodes::founded(3);
            let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
            let terms =
                Terms { min_hold: Duration::from_secs(3_600), ..Terms::exclusive(Duration::from_secs(10)) };
            let answered = Acquire { terms, ..cluster.acquire("x") };
            let late = cluster.acquire("x");
            for acquire in if is_answered_first { [&answered, &late] } else { [&late, &answered] } {
                cluster.take(&a, acquire);
            }
            cluster
                .round(&a, &[LockChange::Disconnect { lease_id: answered.lease_id, grace: GRACE }])
                .run(&[0, 1, 2]);
            cluster
                .round(&a, &[LockChange::Abandon { lease_id: late.lease_id, grace: GRACE }])
                .run(&[0, 1, 2]);
            cluster.advance_secs(60);
            let has_next = cluster.take(&b, &cluster.acquire("y")).holds();
            guarantee(!has_next, "a client got the lock before min_hold had passed")
        });
    }
}

#[test]
fn stream_that_has_taken_over_releases_after_min_hold() {
    let cluster = TestNodes::founded(3);
    let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
    let terms = Terms { min_hold: Duration::from_secs(1), ..Terms::exclusive(Duration::from_secs(60)) };
    let streams = [(); 2].map(|()| Acquire { terms, ..cluster.acquire("x") });
    streams.iter().for_each(|stream| assert!(cluster.take(&a, stream).holds()));
    for Acquire { lease_id, .. } in streams {
        cluster.round(&a, &[LockChange::Disconnect { lease_id, grace: GRACE }]).run(&[0, 1, 2]);
    }
    cluster.advance_secs(2);
    assert!(cluster.take(&b, &cluster.acquire("y")).holds());
}

#[test]
fn min_hold_begins_again_after_the_lease_of_its_owner_has_expired() {
    // Both lengths of `min_hold`, `lost_delay`, and when the slot is free. The second call comes after 5 s.
    for (first, second, lost_delay, free_after) in [(3, 3, 0, 3), (3, 3, 60, 3), (6, 6, 0, 6), (20, 3, 0, 20)]
    {
        let scene = || {
            let cluster = TestNodes::founded(3);
            let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
            let [crashed, next] = [first, second].map(|min_hold| {
                let [min_hold, lost_delay, ttl] = [min_hold, lost_delay, 1].map(Duration::from_secs);
                Acquire {
                    terms: Terms { min_hold, lost_delay, ..Terms::exclusive(ttl) },
                    ..cluster.acquire("x")
                }
            });
            cluster.take(&a, &crashed);
            cluster.advance_secs(5);
            assert!(cluster.take(&a, &next).holds());
            cluster.round(&a, &[release(next.lease_id)]).run(&[0, 1, 2]);
            cluster.advance_secs(free_after - 1);
            let has_next = cluster.take(&b, &cluster.acquire("y")).holds();
            guarantee(!has_next, "a client got the lock before min_hold had passed")?;
            cluster.advance_secs(2);
            guarantee(cluster.take(&b, &cluster.acquire("y")).holds(), "the slot is reserved for too long")
        };
        fails_only_without(Mutant::MinHoldFromExpiredLease, scene);
    }
}

#[test]
fn abandoned_polls_do_not_prolong_min_hold() {
    let cluster = TestNodes::founded(3);
    let a = cluster.daemon(1, 100);
    let terms = Terms { min_hold: Duration::from_secs(60), ..Terms::exclusive(Duration::from_secs(1)) };
    cluster.take(&a, &Acquire { terms, ..cluster.acquire("x") });
    for is_free in [false, false, true] {
        cluster.advance_secs(15);
        let poll = Acquire { terms, ..cluster.acquire("x") };
        cluster.take(&a, &poll);
        cluster.round(&a, &[LockChange::Abandon { lease_id: poll.lease_id, grace: GRACE }]).run(&[0, 1, 2]);
        cluster.advance_secs(10);
        assert_eq!(cluster.take(&a, &cluster.acquire("y")).holds(), is_free);
    }
}

#[test]
fn abandoned_call_after_an_expired_lease_reserves_nothing() {
    let cluster = TestNodes::founded(3);
    let a = cluster.daemon(1, 100);
    let terms = Terms::exclusive(Duration::from_secs(1));
    for _ in 0..2 {
        cluster.take(&a, &Acquire { terms, ..cluster.acquire("x") });
    }
    cluster.advance_secs(5);
    let terms = Terms { min_hold: Duration::from_secs(3_600), ..terms };
    let cancelled = Acquire { terms, ..cluster.acquire("x") };
    cluster.take(&a, &cancelled);
    cluster.round(&a, &[LockChange::Abandon { lease_id: cancelled.lease_id, grace: GRACE }]).run(&[0, 1, 2]);
    assert!(cluster.take(&a, &cluster.acquire("y")).holds());
}

#[test]
fn repeated_force_keeps_the_lost_delay_of_a_semaphore() {
    fails_only_without(Mutant::ForceEndsLostDelay, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let terms = Terms {
            limit: 2,
            lost_delay: Duration::from_secs(20),
            ..Terms::exclusive(Duration::from_secs(60))
        };
        let take = |owner| cluster.take(&a, &Acquire { terms, ..cluster.acquire(owner) });
        let [x, y] = ["x", "y"].map(|owner| Token::ZERO.plus(take(owner).tokens()[0]));
        for token in [x, y, x] {
            cluster.round(&a, &[LockChange::Force { token, grace: GRACE }]).run(&[0, 1, 2]);
        }
        guarantee(!take("z").holds(), "a client got a lost lock before lost_delay had passed")
    });
}

#[test]
fn lost_lock_stays_reserved_for_lost_delay() {
    let terms = Terms { lost_delay: Duration::from_secs(30), ..Terms::exclusive(Duration::from_secs(10)) };
    assert!(gets_it_after(terms, 41, false), "it is free after that");
    assert!(gets_it_after(terms, 0, true), "a release is no loss");
    fails_only_without(Mutant::LostDelayIgnored, || {
        guarantee(!gets_it_after(terms, 39, false), "a client got a lost lock before lost_delay had passed")
    });
}

// ---- Several locks at once

type AcquiringAll = Call<Result<JointAcquisition, majorityd_engine::lock::LockError>>;

fn acquire_all(
    cluster: &TestCluster,
    daemon: &Daemon,
    owner: &str,
    names: &[&str],
    wait: u64,
) -> AcquiringAll {
    acquire_all_on(Terms::exclusive(Duration::from_secs(10)), cluster, daemon, owner, names, wait)
}

fn acquire_all_on(
    terms: Terms,
    cluster: &TestCluster,
    daemon: &Daemon,
    owner: &str,
    names: &[&str],
    wait: u64,
) -> AcquiringAll {
    let request = AcquireAllRequest {
        names: names.iter().map(|name| LockName::parse(name).expect("a good name")).collect(),
        owner: Some(Owner::parse(owner).expect("a good owner")),
        terms,
        wait: Duration::from_secs(wait),
        rank: None,
        attributes: Vec::new(),
    };
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    cluster.call(async move { locks.acquire_all(request, deadline).await })
}

fn has_all(acquiring: &AcquiringAll) -> bool {
    matches!(acquiring.ended(), Some(Ok(JointAcquisition::Acquired(_))))
}

#[test]
fn clients_that_list_locks_differently_do_not_block_each_other() {
    fails_only_without(Mutant::LocksInAnyOrder, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let held = ["left", "right"]
            .map(|name| cluster.acquire_one(&a, name, "first", 60, 0).lease().expect("it was free"));
        let one = acquire_all(&cluster, &a, "one", &["left", "right"], 60);
        let other = acquire_all(&cluster, &b, "other", &["right", "left"], 60);
        cluster.advance(3_000);
        held.iter().for_each(|lease| cluster.release(&a, lease));
        cluster.advance(30_000);
        guarantee(
            has_all(&one) || has_all(&other),
            "two clients wait for each other, and neither gets its locks",
        )
    });
}

#[test]
fn client_without_all_its_locks_keeps_none() {
    fails_only_without(Mutant::AcquiresSome, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        cluster.acquire_one(&a, "right", "first", 60, 0).lease().expect("it was free");
        let all = acquire_all(&cluster, &a, "second", &["left", "right"], 0);
        assert!(!has_all(&all));
        cluster.advance(100);
        let left = cluster.acquire_one(&a, "left", "third", 60, 0);
        guarantee(left.lease().is_some(), "a client without all its locks keeps one of them")
    });
}

#[test]
fn min_hold_of_several_locks_counts_from_the_end_of_the_wait() {
    let scene = |is_retry: bool| {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        if is_retry {
            cluster.acquire_one(&a, "left", "second", 10, 0).lease().expect("it was free");
        }
        cluster.acquire_one(&a, "right", "first", 6, 0).lease().expect("it was free");
        let terms = Terms { min_hold: Duration::from_secs(5), ..Terms::exclusive(Duration::from_secs(10)) };
        let all = acquire_all_on(terms, &cluster, &a, "second", &["left", "right"], 60);
        cluster.advance(7_000);
        let Some(Ok(JointAcquisition::Acquired(lease))) = all.ended() else { panic!("both are free") };
        let locks = a.locks.clone();
        let deadline = a.deadline();
        let names = Vec::from_iter(lease.locks.into_iter().map(|(name, _)| name));
        let released =
            cluster.call(async move { locks.release_all(&names, lease.lease_id, deadline).await.is_ok() });
        assert_eq!(released.ended(), Some(true));
        guarantee(!is_free(&cluster, &a, "left"), "a client got the lock before min_hold had passed")
    };
    for is_retry in [false, true] {
        fails_only_without(Mutant::MinHoldPassesInWait, || scene(is_retry));
    }
}

/// Whether a third client gets the lock at once.
fn is_free(cluster: &TestCluster, daemon: &Daemon, name: &str) -> bool {
    let third = cluster.acquire_one(daemon, name, "third", 60, 0);
    cluster.advance(100);
    third.lease().is_some()
}

fn is_refused(acquiring: &AcquiringAll) -> bool {
    matches!(acquiring.ended(), Some(Ok(JointAcquisition::Contended(..))))
}

fn force_release(cluster: &TestCluster, daemon: &Daemon, name: &str) {
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    let name = LockName::parse(name).expect("a good name");
    let forced = cluster.call(async move {
        let token = locks.get(&name, deadline).await?.holders[0].token;
        locks.force_release(&name, token, deadline).await
    });
    cluster.advance(10);
    assert!(matches!(forced.ended(), Some(Ok(()))));
}

/// The call loses one lock while it waits for the last, and starts again.
#[test]
fn call_that_started_again_keeps_no_lock() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    cluster.acquire_one(&a, "c", "first", 60, 0).lease().expect("it was free");
    let all = acquire_all(&cluster, &a, "second", &["a", "b", "c"], 5);
    cluster.advance(1_000);
    force_release(&cluster, &a, "b");
    cluster.advance(9_000);
    assert!(is_refused(&all));
    assert!(is_free(&cluster, &a, "a") && is_free(&cluster, &a, "b"));
}

/// The call loses its first lock, and gets the second before it learns of either. It starts again, and
/// is refused the first.
#[test]
fn call_that_lost_a_lock_does_not_keep_the_next() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let right = cluster.acquire_one(&b, "right", "first", 60, 0).lease().expect("it was free");
    let all = acquire_all(&cluster, &a, "second", &["left", "right"], 4);
    cluster.advance(2_900);
    force_release(&cluster, &b, "left");
    cluster.acquire_one(&b, "left", "first", 60, 0).lease().expect("it was free");
    [0, 1, 2].iter().for_each(|node| a.link(*node, Link::HoldReply));
    cluster.release(&a, &right);
    // The call's extension is not answered until its wait is over.
    cluster.advance(1_200);
    let answer = (0..1_000).find_map(|round_trip| {
        // Ballots of the other daemon delay the release of the second lock.
        if round_trip < 20 {
            cluster.extend(&b, &right);
        }
        [0, 1, 2].iter().for_each(|node| a.deliver_held(*node));
        cluster.advance(10);
        all.ended()
    });
    assert!(matches!(answer, Some(Ok(JointAcquisition::Contended(..)))), "{answer:?}");
    assert!(is_free(&cluster, &b, "right"), "a refused client keeps a lock");
}

/// A client cancels its call and asks another daemon at once. The first daemon is late to release the
/// lock that it had acquired.
#[test]
fn client_that_asks_again_keeps_no_lock() {
    fails_only_without(Mutant::GivenUpLeasesStay, asked_again_before_the_release);
}

fn asked_again_before_the_release() -> ScenarioResult {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.acquire_one(&b, "right", "first", 60, 0).lease().expect("it was free");
    let cancelled = acquire_all(&cluster, &a, "second", &["left", "right"], 60);
    cluster.advance(100);
    let nodes = [0, 1, 2];
    nodes.iter().for_each(|node| a.link(*node, Link::HoldRequest));
    cancelled.cancel(&cluster);
    let again = acquire_all(&cluster, &b, "second", &["left", "right"], 0);
    cluster.advance(100);
    assert!(is_refused(&again));
    nodes.iter().for_each(|node| a.link(*node, Link::Open));
    nodes.iter().for_each(|node| a.deliver_held(*node));
    cluster.advance(5_000);
    guarantee(is_free(&cluster, &b, "left"), "a refused client keeps a lock")
}

/// The daemon has crashed with a lock that it held for a waiting call. Its client asks again and
/// again, which must not keep the lock from others for longer than the TTL.
#[test]
fn polling_does_not_prolong_a_lost_lease() {
    fails_only_without(Mutant::GivenUpLeasesStay, polled_after_a_crash);
}

fn polled_after_a_crash() -> ScenarioResult {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.acquire_one(&b, "right", "first", 60, 0).lease().expect("it was free");
    acquire_all(&cluster, &a, "second", &["left", "right"], 60);
    cluster.advance(100);
    a.kill();
    for _ in 0..11 {
        let again = acquire_all(&cluster, &b, "second", &["left", "right"], 0);
        cluster.advance(1_000);
        assert!(is_refused(&again));
    }
    guarantee(is_free(&cluster, &b, "left"), "a refused client that polls keeps others from a lock")
}

#[test]
fn refused_call_leaves_an_earlier_lease_as_it_was() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    cluster.acquire_one(&a, "right", "first", 60, 0).lease().expect("it was free");
    let own = cluster.acquire_one(&a, "left", "second", 60, 0).lease().expect("it was free");
    let all = acquire_all(&cluster, &a, "second", &["left", "right"], 0);
    cluster.advance(100);
    assert!(is_refused(&all));
    assert!(cluster.extend(&a, &own).lease().is_some());
}

// ---- Waiting for a semaphore

/// The daemon tries for its second and third waiter at once. Meanwhile a client releases its lease,
/// which must not start another attempt for the second.
#[test]
fn second_answer_does_not_end_the_lease_of_a_waiter() {
    fails_only_without(Mutant::SecondAttemptForWaiter, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let acquire = |daemon: &Daemon, owner: &str, wait| {
            let request = AcquireRequest {
                name: LockName::parse("lock").expect("a good name"),
                owner: Some(Owner::parse(owner).expect("a good owner")),
                terms: Terms { limit: 4, ..Terms::exclusive(Duration::from_secs(60)) },
                wait: Duration::from_secs(wait),
                rank: None,
                attributes: Vec::new(),
            };
            let locks = daemon.locks.clone();
            let deadline = daemon.deadline();
            cluster.call(async move { locks.acquire(request, deadline).await })
        };
        let held = ["e", "f", "g", "h"].map(|owner| acquire(&b, owner, 0).lease().expect("there is room"));
        let waiters = ["w", "x", "y", "z"].map(|owner| acquire(&a, owner, 60));
        cluster.advance(100);
        [0, 1, 2].iter().for_each(|node| a.link(*node, Link::HoldReply));
        held[..3].iter().for_each(|lease| cluster.release(&b, lease));
        let deliver = || {
            cluster.advance(100);
            [0, 1, 2].iter().for_each(|node| a.deliver_held(*node));
            cluster.run_ready();
        };
        while waiters[0].lease().is_none() {
            deliver();
        }
        assert!(waiters[1].lease().is_none());
        cluster.release(&a, &held[3]);
        (0..50).for_each(|_| deliver());
        let leases = waiters.each_ref().map(|waiter| waiter.lease().expect("there is room for all"));
        [0, 1, 2].iter().for_each(|node| a.link(*node, Link::Open));
        let lost = leases.iter().filter(|lease| cluster.extend(&a, lease).lease().is_none()).count();
        guarantee(lost == 0, "a waiter got the lock, and lost it at once")
    });
}

// ---- Sessions

/// A client has both slots of a semaphore in one session, and believes what heartbeats answer.
#[test]
fn heartbeat_extends_each_lease_of_a_lock() {
    fails_only_without(Mutant::OneLeaseOfEachLock, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.contact_in_turn([&a, &b]);
        let session = LockSession::new(a.locks.clone());
        let request = |owner: Option<&str>| AcquireRequest {
            name: LockName::parse("lock").expect("a good name"),
            owner: owner.map(|owner| Owner::parse(owner).expect("a good owner")),
            terms: Terms { limit: 2, ..Terms::exclusive(Duration::from_secs(10)) },
            wait: Duration::ZERO,
            rank: None,
            attributes: Vec::new(),
        };
        for owner in ["x", "y"] {
            let session = session.clone();
            let request = request(Some(owner));
            let deadline = a.deadline();
            let acquired = cluster.call(async move { session.acquire(request, deadline).await });
            cluster.advance(100);
            assert!(acquired.lease().is_some());
        }
        for _ in 0..5 {
            cluster.advance(3_000);
            let session = session.clone();
            let deadline = a.deadline();
            let beat = cluster.call(async move { session.heartbeat(deadline).await });
            cluster.advance(100);
            assert_eq!(beat.ended().expect("it is answered by now").failures, []);
        }
        let locks = b.locks.clone();
        let deadline = b.deadline();
        let third = cluster.call(async move { locks.acquire(request(None), deadline).await });
        guarantee(third.lease().is_none(), "three clients hold a semaphore for two")
    });
}
