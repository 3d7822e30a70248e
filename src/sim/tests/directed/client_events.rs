//! Events that clients get while they hold a lock or wait for one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use event_listener::Event;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, future};
use majorityd_engine::lock::{
    AcquireRequest, Acquisition, DisconnectPolicy, HoldEvent, HoldRequest, Lease, LockView, LostReason, Terms,
};
use majorityd_engine::runtime::liveness::Liveness;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{LockName, Owner};
use parking_lot::Mutex;

use super::cluster::{Call, Daemon, EXACT, TestCluster};
use super::nodes::{TestNodes, fails_only_without, guarantee};

/// A client that answers until it is stopped.
#[derive(Default)]
struct Stoppable {
    is_stopped: AtomicBool,
    continued: Event,
    acquired: Mutex<Option<Lease>>,
}

impl Stoppable {
    fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    fn go_on(&self) {
        self.is_stopped.store(false, Ordering::Relaxed);
        self.continued.notify(usize::MAX);
    }
}

impl Liveness for Stoppable {
    fn answer(&self) -> BoxFuture<'static, ()> {
        if self.is_stopped.load(Ordering::Relaxed) {
            self.continued.listen().boxed()
        } else {
            future::ready(()).boxed()
        }
    }
}

/// Holds the lock until the stream ends. Returns the last event.
fn hold(
    cluster: &TestCluster,
    daemon: &Daemon,
    client: &Arc<Stoppable>,
    ttl: u64,
) -> Call<Option<HoldEvent>> {
    let acquire = AcquireRequest {
        name: LockName::parse("lock").expect("a good name"),
        owner: Some(Owner::parse("holder").expect("a good owner")),
        terms: Terms::exclusive(Duration::from_secs(ttl)),
        wait: Duration::ZERO,
        rank: None,
        attributes: Vec::new(),
    };
    let request =
        HoldRequest { acquire, hold_limit: None, client_extends: false, disconnect: DisconnectPolicy::Keep };
    let events = daemon.locks.hold(request, client.clone(), daemon.deadline());
    let client = client.clone();
    let events = events.map(|event| event.expect("nothing fails")).inspect(move |event| {
        if let HoldEvent::Acquired(lease) = event {
            *client.acquired.lock() = Some(lease.clone());
        }
    });
    cluster.call(events.fold(None, |_, event| async { Some(event) }))
}

fn lock_at(cluster: &TestCluster, daemon: &Daemon) -> LockView {
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    let name = LockName::parse("lock").expect("a good name");
    let read = cluster.call(async move { locks.get(&name, deadline).await });
    read.ended().expect("it is read at once").expect("a quorum answers")
}

#[test]
fn hanging_client_loses_its_lock_within_a_ttl() {
    fails_only_without(Mutant::ExtendsForTheSilent, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let client = Arc::new(Stoppable::default());
        let held = hold(&cluster, &a, &client, 6);
        cluster.advance(60_000);
        assert!(held.ended().is_none(), "the lease is extended while the client answers");
        client.stop();
        let next = cluster.acquire(&b, "next", 60, 90);
        cluster.advance(6_100);
        let reported = held.ended().flatten();
        guarantee(
            next.lease().is_some() && matches!(reported, Some(HoldEvent::Lost(LostReason::Expired))),
            "a client that has not answered for longer than its TTL still holds the lock",
        )
    });
}

/// `majorityd lock` extends its lease by a call, to know when it ends.
#[test]
fn hanging_client_that_has_extended_its_lease_loses_it_in_time() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let client = Arc::new(Stoppable::default());
    let held = hold(&cluster, &a, &client, 6);
    cluster.advance(100);
    let lease = client.acquired.lock().clone().expect("it was free");
    let locks = a.locks.clone();
    let deadline = a.deadline();
    let extend = async move { locks.extend(&lease.name, lease.lease_id, None, None, deadline).await };
    assert!(matches!(cluster.call(extend).ended(), Some(Ok(_))));
    client.stop();
    let next = cluster.acquire(&b, "next", 60, 90);
    cluster.advance(6_300);
    assert!(next.lease().is_some(), "the daemon has extended the lease of a client that does not answer");
    assert!(matches!(held.ended().flatten(), Some(HoldEvent::Lost(LostReason::Expired))));
}

#[test]
fn slow_client_keeps_its_lock() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let client = Arc::new(Stoppable::default());
    let held = hold(&cluster, &a, &client, 6);
    // The client answers again before two thirds of its TTL have passed.
    for _ in 0..10 {
        client.stop();
        cluster.advance(3_900);
        client.go_on();
        cluster.advance(2_100);
    }
    assert!(held.ended().is_none(), "the stream goes on");
    assert!(lock_at(&cluster, &a).holders.iter().any(|holder| !holder.remaining.is_zero()));
}

#[test]
fn timed_out_wait_reports_the_current_holder() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let first = cluster.acquire(&a, "first", 60, 0).lease().expect("it was free");
    let second = cluster.acquire(&a, "second", 60, 90);
    cluster.advance(10);
    // A waiter at another daemon, which reads the lock only now and then.
    let third = cluster.acquire(&b, "third", 60, 20);
    cluster.advance(19_900);
    cluster.release(&a, &first);
    cluster.advance(200);
    assert!(second.lease().is_some(), "second was the first waiter");
    match third.ended() {
        Some(Ok(Acquisition::Contended(contention))) => {
            let owner = contention.holder.map(|holder| holder.owner.to_string());
            assert_eq!(owner.as_deref(), Some("second"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn waiter_count_is_correct_within_a_second() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    cluster.acquire(&a, "holder", 60, 0).lease().expect("it was free");
    let mut waiting: Vec<_> =
        (0..8).map(|number| cluster.acquire(&a, &format!("waiter {number}"), 60, 90)).collect();
    cluster.advance(1_000);
    assert_eq!(lock_at(&cluster, &b).waiters, 8);
    waiting.push(cluster.acquire(&a, "one more", 60, 90));
    cluster.advance(1_000);
    assert_eq!(lock_at(&cluster, &b).waiters, 9);
    waiting.drain(..5).for_each(|waiter| waiter.cancel(&cluster));
    cluster.advance(1_000);
    assert_eq!(lock_at(&cluster, &b).waiters, 4);
}
