//! Clients behind a proxy, which answers all pings and cuts streams.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, future, stream};
use majorityd_engine::lock::{
    AcquireRequest, DisconnectPolicy, HoldEvent, HoldRequest, Lease, LostReason, Terms,
};
use majorityd_engine::queue::{ConsumeEvent, ConsumeRequest, Extended, ItemState, Leased, Reserved};
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::types::ids::{ItemId, LockName, NodeIndex, Owner};
use majorityd_engine::types::token::Token;
use parking_lot::Mutex;

use super::cluster::{Acquiring, Call, Daemon, TestCluster};
use super::groups::{nacking, two};
use super::queues::{ack, put, queue};

const TTL: Duration = Duration::from_secs(6);

fn request(owner: &str, rank: Option<Token>) -> AcquireRequest {
    AcquireRequest {
        name: LockName::parse("lock").expect("a good name"),
        owner: Some(Owner::parse(owner).expect("a good owner")),
        terms: Terms::exclusive(TTL),
        wait: Duration::from_secs(90),
        rank,
        attributes: Vec::new(),
    }
}

fn wait(cluster: &TestCluster, daemon: &Daemon, request: AcquireRequest) -> Acquiring {
    let locks = daemon.locks.clone();
    let deadline = daemon.deadline();
    let waiting = cluster.call(async move { locks.acquire(request, deadline).await });
    cluster.advance(100);
    waiting
}

/// Passes on the wake-ups of the nodes, which this cluster does not deliver by itself.
fn wake(cluster: &TestCluster, daemon: &Daemon) {
    (0..3).for_each(|node| daemon.locks.on_wake(NodeIndex(node), "lock"));
    cluster.advance(100);
}

/// Holds the lock for a client that extends its lease itself. The call ends with the next event.
fn hold(cluster: &TestCluster, daemon: &Daemon) -> (Lease, Call<HoldEvent>) {
    let acquire = AcquireRequest { wait: Duration::ZERO, ..request("holder", None) };
    let request =
        HoldRequest { acquire, hold_limit: None, client_extends: true, disconnect: DisconnectPolicy::Keep };
    let events = daemon.locks.hold(request, Arc::new(AlwaysAlive), daemon.deadline());
    let first = cluster.call(events.into_future());
    cluster.advance(100);
    let Some((Some(Ok(HoldEvent::Acquired(lease))), mut events)) = first.ended() else {
        panic!("the lock was free");
    };
    (lease, cluster.call(async move { events.next().await.expect("a last event").expect("no error") }))
}

#[test]
fn hanging_client_that_extends_itself_loses_its_lock() {
    let (cluster, a, b) = two();
    let (lease, last) = hold(&cluster, &a);
    for _ in 0..15 {
        cluster.advance(2_000);
        assert!(matches!(cluster.extend(&b, &lease).ended(), Some(Ok(_))));
    }
    assert!(last.ended().is_none(), "the stream reports a lease that is extended at another daemon");
    cluster.advance(6_400);
    assert!(matches!(last.ended(), Some(HoldEvent::Lost(LostReason::Expired))));
    assert!(cluster.acquire(&b, "next", 60, 0).lease().is_some(), "the daemon has extended the lease");
}

#[test]
fn client_that_extends_itself_learns_of_a_forced_release() {
    let (cluster, a, b) = two();
    let (lease, last) = hold(&cluster, &a);
    let locks = b.locks.clone();
    let deadline = b.deadline();
    cluster.call(async move { locks.force_release(&lease.name, lease.token, deadline).await });
    wake(&cluster, &a);
    assert!(matches!(last.ended(), Some(HoldEvent::Lost(LostReason::Forced))));
}

#[test]
fn waiter_comes_back_with_its_rank_at_any_daemon() {
    for is_shared in [false, true] {
        for (comes_to, other_waits_at) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let (cluster, a, b) = two();
            let daemons = [&a, &b];
            let holder = cluster.acquire(&a, "holder", 60, 0).lease().expect("it was free");
            let rank = a.locks.next_rank();
            let first = AcquireRequest {
                terms: Terms { is_shared, ..Terms::exclusive(TTL) },
                ..request("first", Some(rank))
            };
            let cut = wait(&cluster, &a, first.clone());
            let second = wait(&cluster, daemons[other_waits_at], request("second", None));
            cut.cancel(&cluster);
            cluster.advance(300);
            let first = wait(&cluster, daemons[comes_to], first);
            cluster.release(&a, &holder);
            // Nodes send a wake-up only when they have the release, which may need a second ballot.
            cluster.advance(100);
            daemons.into_iter().rev().for_each(|daemon| wake(&cluster, daemon));
            assert!(first.lease().is_some(), "the waiter has lost its turn at daemon {comes_to}");
            assert!(second.ended().is_none());
        }
    }
}

#[test]
fn waiters_with_one_rank_are_all_served() {
    let (cluster, a, _) = two();
    let mut lease = cluster.acquire(&a, "holder", 60, 0).lease().expect("it was free");
    let rank = a.locks.next_rank();
    let waiters = ["1", "2", "3"].map(|owner| wait(&cluster, &a, request(owner, Some(rank))));
    for waiter in waiters {
        cluster.release(&a, &lease);
        cluster.advance(100);
        lease = waiter.lease().expect("it is next");
    }
}

/// The first call is granted the lock, but learns of it only after another waiter has taken its rank.
#[test]
fn call_that_ends_late_removes_no_other_waiter() {
    let (cluster, a, _) = two();
    let holder = cluster.acquire(&a, "holder", 60, 0).lease().expect("it was free");
    let rank = a.locks.next_rank();
    let locks = a.locks.clone();
    let deadline = a.deadline();
    let mut late = Box::pin(async move { locks.acquire(request("late", Some(rank)), deadline).await });
    assert!(futures::FutureExt::now_or_never(&mut late).is_none());
    cluster.advance(100);
    cluster.release(&a, &holder);
    cluster.advance(100);
    let other = wait(&cluster, &a, request("other", Some(rank)));
    drop(late);
    cluster.advance(1_000);
    assert!(other.lease().is_some(), "the waiter was removed with the other call");
}

#[test]
fn rank_from_the_future_counts_as_now() {
    let (cluster, a, _) = two();
    let holder = cluster.acquire(&a, "holder", 60, 0).lease().expect("it was free");
    let first = wait(&cluster, &a, request("first", Some(Token::MAX)));
    let _second = wait(&cluster, &a, request("second", None));
    cluster.release(&a, &holder);
    cluster.advance(100);
    assert!(first.lease().is_some());
}

/// Takes one item at a time for a client that extends its leases itself. The call ends with the stream.
fn consume(cluster: &TestCluster, daemon: &Daemon) -> (Arc<Mutex<Vec<Reserved>>>, Call<()>) {
    let request = ConsumeRequest {
        queue: queue(),
        max_in_flight: 1,
        lease_ttl: Some(TTL),
        client_extends: true,
        consumer: None,
    };
    let events = daemon.queues.consume(request, Arc::new(AlwaysAlive), stream::pending().boxed());
    let items = Arc::new(Mutex::new(Vec::new()));
    let received = items.clone();
    let stream = cluster.call(events.for_each(move |event| {
        match event.expect("q nodes answer") {
            ConsumeEvent::Item(item) => received.lock().push(item),
            ConsumeEvent::Lost { .. } => {}
            other => panic!("{other:?}"),
        }
        future::ready(())
    }));
    cluster.advance(100);
    (items, stream)
}

#[test]
fn item_stays_in_flight_while_its_client_extends_it_elsewhere() {
    let (cluster, a, b) = two();
    ["1", "2"].iter().for_each(|id| drop(put(&cluster, &a, id)));
    let (items, stream) = consume(&cluster, &a);
    let item = items.lock()[0].clone();
    for _ in 0..15 {
        cluster.advance(2_000);
        let leases = vec![Leased { id: item.id.clone(), lease_id: item.lease_id }];
        let extended = cluster.ask(&b, |queues, deadline| async move {
            queues.extend(&queue(), leases, None, None, deadline).await
        });
        assert!(matches!(extended[..], [Ok(Extended::Until { .. })]));
    }
    assert_eq!(items.lock().len(), 1, "the stream has more items in flight than its client allows");
    ack(&cluster, &b, &item);
    cluster.advance(2_100);
    assert_eq!(items.lock().len(), 2, "an item that is done still counts as in flight");
    assert!(stream.ended().is_none());
}

/// The client nacks in a call of its own, and the item is back before the stream has read it.
#[test]
fn old_lease_is_reported_as_lost_before_its_item_comes_again() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "1");
    let lease_ttl = Some(10 * TTL);
    let request =
        ConsumeRequest { queue: queue(), max_in_flight: 2, lease_ttl, client_extends: true, consumer: None };
    let mut events = a.queues.consume(request, Arc::new(AlwaysAlive), stream::pending().boxed());
    let mut next = |milliseconds| {
        cluster.advance(milliseconds);
        events.next().now_or_never().flatten().map(|event| event.expect("q nodes answer"))
    };
    let Some(ConsumeEvent::Item(first)) = next(100) else { panic!("the item is ready") };
    nacking(&cluster, &a, &first);
    assert!(matches!(next(9_000), Some(ConsumeEvent::Lost { lease }) if lease.lease_id == first.lease_id));
    assert!(matches!(next(0), Some(ConsumeEvent::Item(again)) if again.id == first.id));
}

#[test]
fn hanging_consumer_that_extends_itself_gets_no_more_items() {
    let (cluster, a, b) = two();
    cluster.contact_in_turn([&a, &b]);
    ["1", "2"].iter().for_each(|id| drop(put(&cluster, &a, id)));
    let (items, stream) = consume(&cluster, &a);
    cluster.advance(60_000);
    assert!(stream.ended().is_some(), "the stream goes on");
    assert_eq!(items.lock().len(), 1);
    let id = ItemId::parse("1").expect("a good id");
    let item =
        cluster.ask(&b, |queues, deadline| async move { queues.get_item(&queue(), &id, deadline).await });
    let item = item.expect("q nodes answer");
    assert_eq!((item.state, item.attempts), (ItemState::Ready, 1));
}

#[test]
fn stream_reads_an_item_only_if_another_daemon_extends_it() {
    for is_own in [true, false] {
        let (cluster, a, b) = two();
        put(&cluster, &a, "job");
        let (items, _stream) = consume(&cluster, &a);
        cluster.advance(100);
        let lease = super::effects::lease(&items.lock()[0]);
        let reads = a.plain_reads(0).len();
        cluster.take_exchanges();
        for _ in 0..5 {
            cluster.advance(1_900);
            let leases = vec![lease.clone()];
            cluster.ask(if is_own { &a } else { &b }, |queues, deadline| async move {
                queues.extend(&queue(), leases, None, None, deadline).await
            });
        }
        let exchanges = cluster.take_exchanges();
        let calls = exchanges.iter().filter(|it| it.node == 0 && it.daemon == a.cluster.proposer).count();
        let reads = calls + a.plain_reads(0).len() - reads - if is_own { 5 } else { 0 };
        assert_eq!(reads == 0, is_own, "{reads} reads");
    }
}
