//! The first try: a daemon that knows that a lock is free tries to take it before the client gets a
//! place in the wait queue.

use majorityd_engine::lock::{Acquisition, Lease};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::nodes::{TestNodes, fails_only_without, guarantee};

/// A daemon that knows that the lock is free, because it has just released it.
fn freed(cluster: &TestCluster) -> Daemon {
    let a = cluster.daemon(1, EXACT);
    let before = cluster.acquire(&a, "before", 60, 90).lease().expect("it was free");
    cluster.release(&a, &before);
    a
}

/// Another daemon takes the lock.
fn taken(cluster: &TestCluster, b: &Daemon) -> Lease {
    let y = cluster.acquire(b, "y", 60, 0);
    cluster.advance(1_000);
    y.lease().expect("it was free")
}

fn keep_replies(a: &Daemon) {
    (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldReply));
}

fn open(cluster: &TestCluster, a: &Daemon) {
    (0..3).for_each(|node| {
        a.link(node, Link::Open);
        a.deliver_held(node);
    });
    cluster.advance(2_000);
}

#[test]
fn free_lock_is_acquired_without_queueing() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = freed(&cluster);
    keep_replies(&a);
    let x = cluster.acquire(&a, "x", 60, 90);
    assert_eq!(a.locks.waiters(), 0, "the client is not in the wait queue during the first try");
    open(&cluster, &a);
    assert!(x.lease().is_some());
}

#[test]
fn failed_first_try_keeps_its_arrival_order() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = freed(&cluster);
    let b = cluster.daemon(2, EXACT);
    let y = taken(&cluster, &b);
    keep_replies(&a);
    // x tries first. z arrives later and is the first in the wait queue.
    let x = cluster.acquire(&a, "x", 60, 90);
    let z = cluster.acquire(&a, "z", 60, 90);
    assert_eq!(a.locks.waiters(), 1);
    open(&cluster, &a);
    assert_eq!(a.locks.waiters(), 2);
    cluster.release(&b, &y);
    cluster.advance(10_000);
    let x = x.lease().expect("x arrived first");
    assert!(z.lease().is_none());
    cluster.release(&a, &x);
    cluster.advance(10_000);
    assert!(z.lease().is_some());
}

#[test]
fn first_try_after_the_wait_reports_the_holder() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = freed(&cluster);
    let b = cluster.daemon(2, EXACT);
    taken(&cluster, &b);
    keep_replies(&a);
    let x = cluster.acquire(&a, "x", 60, 1);
    cluster.advance(1_100);
    assert!(x.ended().is_none(), "the first try has not ended");
    (0..3).for_each(|node| {
        a.link(node, Link::Open);
        a.deliver_held(node);
    });
    cluster.advance(1_000);
    assert!(matches!(x.ended(), Some(Ok(Acquisition::Contended(_)))));
    assert_eq!(a.locks.waiters(), 0);
}

#[test]
fn unknown_first_try_continues_with_same_lease_id() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = freed(&cluster);
    let b = cluster.daemon(2, EXACT);
    keep_replies(&a);
    let x = cluster.acquire(&a, "x", 60, 90);
    cluster.advance(20_000);
    assert!(x.ended().is_none());
    assert_eq!(a.locks.waiters(), 1, "the outcome of the first try is unknown");
    open(&cluster, &a);
    cluster.advance(20_000);
    let x = x.lease().expect("no other client wants the lock");
    assert!(cluster.acquire(&b, "y", 60, 0).lease().is_none());
    cluster.release(&a, &x);
    cluster.advance(1_000);
    assert!(cluster.acquire(&b, "y", 60, 0).lease().is_some(), "the released lock is free");
}

/// No later request proves that the first one got the lock. Only the mark of the first request
/// shows that it must be undone.
#[test]
fn unknown_first_try_is_undone_after_cancel() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = freed(&cluster);
    let b = cluster.daemon(2, EXACT);
    keep_replies(&a);
    let x = cluster.acquire(&a, "x", 300, 90);
    (0..3).for_each(|node| a.link(node, Link::Cut));
    cluster.advance(10_000);
    assert_eq!(a.locks.waiters(), 1, "the outcome of the first try is unknown");
    x.cancel(&cluster);
    open(&cluster, &a);
    let y = cluster.acquire(&b, "y", 60, 0);
    cluster.advance(1_000);
    assert!(y.lease().is_some(), "the lock is held for a client that cancelled");
}

#[test]
fn cancelled_first_try_is_undone() {
    for milliseconds in [0, 20_000] {
        fails_only_without(Mutant::NoAbandon, || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            let a = freed(&cluster);
            let b = cluster.daemon(2, EXACT);
            keep_replies(&a);
            let x = cluster.acquire(&a, "x", 300, 90);
            // The first request is still running, or it has ended and the client is in the wait
            // queue.
            cluster.advance(milliseconds);
            x.cancel(&cluster);
            open(&cluster, &a);
            let y = cluster.acquire(&b, "y", 60, 0);
            cluster.advance(1_000);
            guarantee(y.lease().is_some(), "the lock is held for a client that cancelled")
        });
    }
}
