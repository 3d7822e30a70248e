//! What others learn when a holder hangs, and when: its lease expires, and no message tells them.

use std::time::Duration;

use futures::StreamExt as _;
use majorityd_engine::lock::{AcquireRequest, HolderChange, LockError, Terms};
use majorityd_engine::queue::ReserveRequest;
use majorityd_engine::types::ids::{LockName, Owner};

use super::cluster::{Acquiring, Daemon, EXACT, TestCluster};
use super::nodes::TestNodes;
use super::queues::{put, queue, reserving};

/// Length of the leases, in milliseconds.
const TTL: u64 = 3_000;
/// Within this time after the end of a lease the next client has the lock, in milliseconds.
const SOON: u64 = 200;

const SHARED: Terms = Terms { is_shared: true, ..EXCLUSIVE };
const SEMAPHORE: Terms = Terms { limit: 2, ..EXCLUSIVE };
const EXCLUSIVE: Terms = Terms {
    ttl: Duration::from_millis(TTL),
    limit: 1,
    is_shared: false,
    min_hold: Duration::ZERO,
    lost_delay: Duration::ZERO,
};

fn name() -> LockName {
    LockName::parse("lock").expect("a good name")
}

fn acquire(cluster: &TestCluster, daemon: &Daemon, owner: &str, terms: Terms, wait: u64) -> Acquiring {
    let request = AcquireRequest {
        name: name(),
        owner: Some(Owner::parse(owner).expect("a good owner")),
        terms,
        wait: Duration::from_secs(wait),
        rank: None,
        attributes: Vec::new(),
    };
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    cluster.call(async move { locks.acquire(request, deadline).await })
}

#[test]
fn waiter_gets_the_lock_when_the_lease_expires() {
    for (held, wanted) in
        [(EXCLUSIVE, EXCLUSIVE), (SEMAPHORE, SEMAPHORE), (SHARED, EXCLUSIVE), (EXCLUSIVE, SHARED)]
    {
        // The client begins to wait early, in the middle and shortly before the end, at the daemon of the
        // holders and at another one.
        for (arrival, is_same_daemon) in
            [(10, true), (1_500, true), (2_900, true), (10, false), (2_900, false)]
        {
            let case = format!("{held:?}, then {wanted:?} after {arrival} ms, same daemon: {is_same_daemon}");
            let cluster = TestCluster::on(TestNodes::founded(3));
            let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
            cluster.contact_in_turn([&a, &b]);
            for owner in ["x", "y"].iter().take(held.limit as usize) {
                assert!(acquire(&cluster, &a, owner, held, 0).lease().is_some(), "{case}");
            }
            cluster.advance(arrival);
            let waiter = acquire(&cluster, if is_same_daemon { &a } else { &b }, "z", wanted, 60);
            cluster.advance(TTL - arrival - 10);
            assert!(waiter.lease().is_none(), "the holders still rely on their leases: {case}");
            cluster.advance(10 + SOON);
            assert!(waiter.lease().is_some(), "{case}");
        }
    }
}

/// The tokens of the holders that a watch has reported; zero for a free lock.
fn watch(cluster: &TestCluster, daemon: &Daemon) -> impl Fn() -> Vec<u64> + use<> {
    let events = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let mut stream = daemon.locks.watch(name());
    let seen = events.clone();
    cluster.call(async move {
        while let Some(event) = stream.next().await {
            let event: Result<HolderChange, LockError> = event;
            let holder = event.expect("the nodes answer").holder;
            seen.lock().push(holder.map_or(0, |holder| holder.token.get()));
        }
    });
    move || std::mem::take(&mut *events.lock())
}

#[test]
fn watch_reports_the_end_of_a_lease() {
    for terms in [EXCLUSIVE, SEMAPHORE, SHARED] {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let x = acquire(&cluster, &a, "x", terms, 0).lease().expect("it was free");
        let seen = watch(&cluster, &b);
        cluster.advance(TTL - 10);
        assert_eq!(seen(), [x.token.get()]);
        cluster.advance(10 + SOON);
        assert_eq!(seen(), [0], "{terms:?}");
        // No other client wanted the lock, so its holder can go on. The nodes announce that.
        assert!(cluster.extend(&a, &x).lease().is_some());
        b.locks.on_changed("lock");
        cluster.advance(TTL + SOON);
        assert_eq!(seen(), [x.token.get(), 0], "{terms:?}");
    }
}

#[test]
fn watch_names_a_holder_whose_lease_is_valid() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let long = Terms { ttl: Duration::from_secs(60), ..SEMAPHORE };
    let x = acquire(&cluster, &a, "x", long, 0).lease().expect("it was free");
    let y = acquire(&cluster, &a, "y", SEMAPHORE, 0).lease().expect("there is room");
    let seen = watch(&cluster, &a);
    cluster.advance(TTL + SOON);
    assert_eq!(seen(), [y.token.get(), x.token.get()]);
}

#[test]
fn expired_lease_is_not_shown_as_held() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let holders = || {
        let locks = a.locks.clone();
        let deadline = a.deadline();
        let read = cluster.call(async move {
            let view = locks.get(&name(), deadline).await.expect("the nodes answer");
            let page = locks.list("", 10, "", deadline).await.expect("the nodes answer");
            let released: Vec<bool> = view.holders.iter().map(|holder| holder.is_released).collect();
            (released, view.limit, page.locks.len())
        });
        cluster.advance(100);
        read.ended().expect("it is read by now")
    };
    acquire(&cluster, &a, "x", EXCLUSIVE, 0).lease().expect("it was free");
    assert_eq!(holders(), (vec![false], 1, 1));
    cluster.advance(TTL);
    assert_eq!(holders(), (vec![], 0, 0));
    // After a loss, the slot of this holder stays reserved for a while.
    let delayed = Terms { lost_delay: Duration::from_secs(10), ..EXCLUSIVE };
    acquire(&cluster, &a, "y", delayed, 0).lease().expect("the lease has expired");
    cluster.advance(TTL + SOON);
    assert_eq!(holders(), (vec![true], 1, 1));
    cluster.advance(10_000);
    assert_eq!(holders(), (vec![], 0, 0));
}

#[test]
fn consumer_gets_an_item_when_its_lease_expires() {
    for (arrival, is_same_daemon) in [(10, true), (2_900, true), (10, false), (2_900, false)] {
        let case = format!("after {arrival} ms, same daemon: {is_same_daemon}");
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        cluster.contact_in_turn([&a, &b]);
        put(&cluster, &a, "job");
        let first = reserving(&cluster, &a, TTL / 1_000);
        cluster.advance(arrival);
        assert_eq!(first.ended().expect("it was ready").expect("the nodes answer").len(), 1, "{case}");
        let request = ReserveRequest {
            queue: queue(),
            max_items: 1,
            lease_ttl: None,
            wait: Duration::from_secs(60),
            consumer: None,
        };
        let other = if is_same_daemon { &a } else { &b };
        let queues = other.queues.clone();
        let deadline = other.deadline();
        let second = cluster.call(async move { queues.reserve(request, deadline).await });
        cluster.advance(TTL - arrival - 10);
        assert!(second.ended().is_none(), "the first consumer still relies on its lease: {case}");
        cluster.advance(10 + SOON);
        assert_eq!(second.ended().expect("the lease is over").expect("the nodes answer").len(), 1, "{case}");
    }
}
