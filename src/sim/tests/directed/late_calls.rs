//! Calls that are applied after a later call of the same client
//! (`docs/internals/design/calls.md#late-calls`).

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use majorityd_engine::lock::{AcquireRequest, DisconnectPolicy, HoldEvent, HoldRequest, Lease, Terms};
use majorityd_engine::queue::{Leased, Reserved};
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{LockName, Owner};

use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::daemons::not_both;
use super::nodes::{self, TestNodes, fails_only_without, guarantee};
use super::queues::{cluster, put, queue, reserve};

fn extend(cluster: &TestCluster, daemon: &Daemon, lease: &Lease, ttl: Option<u64>) -> Lease {
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    let lease = lease.clone();
    let ttl = ttl.map(Duration::from_secs);
    let call =
        cluster.call(async move { locks.extend(&lease.name, lease.lease_id, ttl, None, deadline).await });
    cluster.advance(100);
    call.lease().expect("no other client has the lock")
}

fn extend_item(cluster: &TestCluster, daemon: &Daemon, item: &Reserved, ttl: u64) {
    let leases = vec![Leased { id: item.id.clone(), lease_id: item.lease_id }];
    let ttl = Some(Duration::from_secs(ttl));
    cluster.ask(daemon, |queues, deadline| async move {
        queues.extend(&queue(), leases, ttl, None, deadline).await
    });
}

/// The late call arrives at another daemon, or at the one that has a warm promise.
#[test]
fn late_extension_does_not_shorten_a_lock() {
    for is_warm in [false, true] {
        fails_only_without(Mutant::ExtendShortens, || {
            let cluster = cluster();
            let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
            cluster.contact_in_turn([&a, &b]);
            let x = cluster.acquire(&a, "x", 3, 0).lease().expect("it was free");
            let x = extend(&cluster, &a, &x, Some(60));
            extend(&cluster, if is_warm { &a } else { &b }, &x, Some(3));
            cluster.advance(50_000);
            let y = cluster.acquire(&b, "y", 60, 0);
            cluster.advance(100);
            not_both(a.relies(Some(&x)), b.relies(y.lease().as_ref()))
        });
    }
}

#[test]
fn late_extension_does_not_shorten_the_lease_of_an_item() {
    fails_only_without(Mutant::ExtendShortens, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        put(&cluster, &a, "one");
        let item = reserve(&cluster, &a, 3).expect("there is an item");
        extend_item(&cluster, &a, &item, 60);
        extend_item(&cluster, &b, &item, 3);
        cluster.advance(50_000);
        guarantee(reserve(&cluster, &b, 3).is_none(), "two consumers have the item")
    });
}

#[test]
fn shorter_ttl_counts_when_the_promised_time_is_over() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.contact_in_turn([&a, &b]);
    let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
    assert_eq!(extend(&cluster, &a, &x, Some(3)).ttl.as_secs(), 3);
    for _ in 0..60 {
        cluster.advance(1_000);
        assert_eq!(extend(&cluster, &a, &x, None).ttl.as_secs(), 3);
    }
    cluster.advance(3_100);
    let y = cluster.acquire(&b, "y", 60, 0);
    cluster.advance(100);
    assert!(y.lease().is_some());
}

#[test]
fn owner_goes_on_after_late_acquires() {
    fails_only_without(Mutant::FormerIdsInvalid, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let x = cluster.acquire(&a, "x", 10, 0).lease().expect("it was free");
        let goes_on = |_| {
            for _ in 0..3 {
                cluster.acquire(&b, "x", 1, 0);
                cluster.advance(1_000);
            }
            let extended = cluster.extend(&a, &x);
            cluster.advance(100);
            extended.lease().is_some_and(|lease| lease.token == x.token)
        };
        guarantee((0..10).all(goes_on), "an owner lost its lock to a call of its own")
    });
}

#[test]
fn end_of_a_late_stream_does_not_release_the_lock() {
    fails_only_without(Mutant::DisconnectEndsAll, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        let acquire = AcquireRequest {
            name: LockName::parse("lock").expect("a good name"),
            owner: Some(Owner::parse("x").expect("a good owner")),
            terms: Terms::exclusive(Duration::from_secs(60)),
            wait: Duration::ZERO,
            rank: None,
            attributes: Vec::new(),
        };
        let disconnect = DisconnectPolicy::Release;
        let request = HoldRequest { acquire, hold_limit: None, client_extends: false, disconnect };
        let mut stream = b.locks.hold(request, Arc::new(AlwaysAlive), b.deadline());
        let first = cluster.call(async move { stream.next().await });
        cluster.advance(1_000);
        assert!(matches!(first.ended(), Some(Some(Ok(HoldEvent::Acquired(_))))));
        let y = cluster.acquire(&b, "y", 60, 0);
        cluster.advance(100);
        not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref()))
    });
}

/// A waiter's attempt has succeeded, but its daemon hears of that late. Meanwhile a client repeats its
/// release there, and an operator ends the waiter's lease.
#[test]
fn lease_that_was_forced_out_does_not_come_back() {
    fails_only_without(Mutant::SecondAttemptForWaiter, || {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let x = cluster.acquire(&b, "x", 60, 0).lease().expect("it was free");
        let y = cluster.acquire(&a, "y", 60, 90);
        cluster.advance(100);
        (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
        cluster.release(&a, &x);
        cluster.advance(100);
        cluster.release(&a, &x);
        let locks = b.locks.clone();
        let name = x.name.clone();
        let deadline = b.deadline();
        let forced = cluster.call(async move {
            let token = locks.get(&name, deadline).await.ok()?.holders.first()?.token;
            locks.force_release(&name, token, deadline).await.ok().map(|_| token)
        });
        cluster.advance(100);
        let forced = forced.ended().flatten().expect("the waiter has the lock");
        (0..3).for_each(|node| a.deliver_held(node));
        cluster.advance(100);
        // An accept under the warm promise is refused, and the next one is stored.
        (0..3).for_each(|node| a.deliver_held(node));
        cluster.advance(100);
        let y = y.lease().expect("the waiter is answered");
        assert_eq!(y.token, forced);
        let extended = cluster.extend(&b, &y);
        cluster.advance(100);
        guarantee(extended.lease().is_none(), "a lease came back under another token")
    });
}

/// The owner relies on its second lease id. A third call is given up, and late calls have the first id.
#[test]
fn late_calls_do_not_bring_back_an_old_lease_id() {
    fails_only_without(Mutant::ExtendRevivesId, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 900));
        let calls = [(); 3].map(|()| cluster.acquire("x"));
        let [first, _, third] = calls.each_ref().map(|call| call.lease_id);
        let [_, x, _] = calls.each_ref().map(|call| cluster.take(&a, call));
        for late in [nodes::extend(first), nodes::abandon(third), nodes::release(first)] {
            cluster.round(&a, &[late]).run(&cluster.all());
        }
        nodes::one_holder(&x, &cluster.take(&b, &cluster.acquire("y")))
    });
}
