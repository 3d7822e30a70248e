//! Locks (`docs/internals/design/locks.md`).

use std::time::Duration;

use majorityd_engine::lock::Terms;
use majorityd_engine::lock::change::Acquire;
use majorityd_engine::runtime::mutant::Mutant;

use super::nodes::{
    TestNodes, abandon, each_is_enough, extend, fails_only_without, guarantee, one_holder, release,
};

#[test]
fn late_release_does_not_end_a_newer_lease() {
    fails_only_without(Mutant::KeepsLeaseId, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        // The release is still under way when the same owner acquires the lock again at another
        // daemon.
        let late = cluster.warm_round(&a, release(first.lease_id), x.warm());
        let again = cluster.take(&b, &cluster.acquire("x"));
        a.set_next_token(300);
        late.run(&[0, 1, 2]);
        b.set_next_token(400);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&again, &y)
    });
}

#[test]
fn abandon_keeps_a_lease_with_another_id() {
    fails_only_without(Mutant::AbandonIgnoresFirst, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        // A second call of the same owner gets the lock, but its client has cancelled.
        let second = cluster.acquire("x");
        cluster.take(&b, &second);
        cluster.round(&b, &[abandon(second.lease_id)]).run(&[0, 1, 2]);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn abandon_keeps_a_lease_taken_over_since() {
    fails_only_without(Mutant::FirstStays, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        // The daemon does not know that the lock was granted. The client asks another daemon, and
        // relies on that lease.
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        let x = cluster.take(&b, &cluster.acquire("x"));
        // Now the first daemon tries again, and then abandons the lease because its client has
        // left.
        a.set_next_token(300);
        cluster.take(&a, &first);
        cluster.round(&a, &[abandon(first.lease_id)]).run(&[0, 1, 2]);
        b.set_next_token(400);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn lease_taken_again_ends_no_earlier() {
    fails_only_without(Mutant::TakenShorter, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        // An earlier call of the same owner with a shorter TTL is late.
        let older = Acquire { terms: Terms::exclusive(Duration::from_secs(2)), ..cluster.acquire("x") };
        cluster.take(&b, &older);
        cluster.advance_secs(3);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn release_needs_the_lease_id() {
    fails_only_without(Mutant::ReleaseByAnyone, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.take(&a, &cluster.acquire("x"));
        let stranger = cluster.acquire("stranger");
        cluster.round(&b, &[release(stranger.lease_id)]).run(&[0, 1, 2]);
        let y = cluster.take(&b, &cluster.acquire("y"));
        one_holder(&x, &y)
    });
}

#[test]
fn extend_needs_the_lease_id() {
    fails_only_without(Mutant::ExtendByAnyone, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let lost = cluster.acquire("x");
        cluster.take(&a, &lost);
        cluster.advance_secs(11);
        let y = cluster.take(&b, &cluster.acquire("y"));
        a.set_next_token(300);
        let x = cluster.round(&a, &[extend(lost.lease_id)]).run(&[0, 1, 2]);
        one_holder(&x, &y)
    });
}

#[test]
fn released_lock_goes_to_the_first_waiter() {
    fails_only_without(Mutant::WaitQueueIgnored, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        let waiter = cluster.wait_for(&b, "y", 150);
        cluster.take(&b, &waiter);
        a.set_next_token(300);
        cluster.round(&a, &[release(first.lease_id)]).run(&[0, 1, 2]);
        let z = cluster.take(&a, &cluster.acquire("z"));
        guarantee(!z.holds(), "a client got the lock before the first waiter")
    });
}

#[test]
fn unused_offer_expires() {
    fails_only_without(Mutant::OffersNeverExpire, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        // Daemon 2 crashes after its waiter has got a place in the wait queue.
        cluster.take(&b, &cluster.wait_for(&b, "y", 150));
        a.set_next_token(300);
        cluster.round(&a, &[release(first.lease_id)]).run(&[0, 1, 2]);
        cluster.advance_secs(3);
        let z = cluster.take(&a, &cluster.acquire("z"));
        guarantee(z.holds(), "the lock stays reserved for a crashed daemon longer than the grace period")
    });
}

#[test]
fn lock_is_not_reserved_forever_for_a_dead_daemon() {
    each_is_enough(&[Mutant::OffersNeverExpire, Mutant::EntriesNeverExpire], || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        cluster.take(&b, &cluster.wait_for(&b, "y", 150));
        a.set_next_token(300);
        cluster.round(&a, &[release(first.lease_id)]).run(&[0, 1, 2]);
        cluster.advance_secs(60);
        let z = cluster.take(&a, &cluster.acquire("z"));
        guarantee(z.holds(), "the lock stays reserved for a crashed daemon")
    });
}

#[test]
fn entry_without_renewal_expires() {
    fails_only_without(Mutant::EntriesNeverExpire, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        cluster.take(&a, &cluster.acquire("x"));
        cluster.take(&b, &cluster.wait_for(&b, "y", 150));
        cluster.advance_secs(60);
        a.set_next_token(300);
        let z = cluster.take(&a, &cluster.acquire("z"));
        guarantee(z.holds(), "the place of a waiter that crashed a minute ago still blocks others")
    });
}
