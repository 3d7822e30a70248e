//! A daemon stops gracefully (`docs/internals/design/queues.md#a-daemon-stops`).

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _};
use majorityd_engine::queue::{
    ConsumeCommand, ConsumeEvent, ConsumeRequest, Leased, QueueError, ReserveRequest, Settled,
};
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{cluster, put, putting, queue, reserve};

fn hold_accepts(daemon: &Daemon) {
    (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldReply));
}

/// Stops the daemon while its nodes are slow. Its process ends as soon as it counts itself idle.
fn stop(cluster: &TestCluster, daemon: &Daemon) {
    let locks = daemon.locks.clone();
    let queues = daemon.queues.clone();
    let until = daemon.deadline();
    locks.shut_down();
    queues.shut_down();
    cluster.run_ready();
    let idle = cluster
        .call(async move { futures::join!(locks.wait_until_idle(until), queues.wait_until_idle(until)) });
    cluster.advance(50);
    while idle.ended().is_none() {
        (0..3).for_each(|node| daemon.deliver_held(node));
        cluster.advance(50);
    }
    daemon.kill();
}

#[test]
fn stop_returns_an_item_that_is_being_leased() {
    for is_handoff in [false, true] {
        fails_only_without(Mutant::StopLeavesLeases, || {
            let cluster = cluster();
            let leaves = cluster.daemon(1, EXACT);
            let stays = cluster.daemon(2, EXACT);
            put(&cluster, &stays, "first");
            if is_handoff {
                assert!(reserve(&cluster, &leaves, 60).is_some());
            }
            hold_accepts(&leaves);
            let wait = Duration::from_secs(3);
            let request =
                ReserveRequest { queue: queue(), max_items: 1, lease_ttl: None, wait, consumer: None };
            let queues = leaves.queues.clone();
            let deadline = leaves.deadline();
            let waiting = cluster.call(async move { queues.reserve(request, deadline).await });
            cluster.advance(50);
            let _put = is_handoff.then(|| putting(&cluster, &leaves, "second"));
            cluster.advance(50);
            stop(&cluster, &leaves);
            assert!(matches!(waiting.ended(), Some(Err(QueueError::ShuttingDown))));
            cluster.advance(5_000);
            let item = reserve(&cluster, &stays, 30);
            guarantee(item.is_some_and(|item| item.attempt == 1), "the item is leased to no client")
        });
    }
}

#[test]
fn stop_releases_the_lock_of_a_cancelled_call() {
    fails_only_without(Mutant::StopLeavesLeases, || {
        let cluster = cluster();
        let leaves = cluster.daemon(1, EXACT);
        let stays = cluster.daemon(2, EXACT);
        hold_accepts(&leaves);
        cluster.acquire(&leaves, "x", 60, 0).cancel(&cluster);
        stop(&cluster, &leaves);
        let next = cluster.acquire(&stays, "y", 60, 0);
        cluster.advance(1_000);
        guarantee(next.lease().is_some(), "the lock is held for no client")
    });
}

#[test]
fn stream_takes_acks_until_its_last_item_is_read() {
    for acks_last in [false, true] {
        fails_only_without(Mutant::StopCutsStream, || {
            let cluster = cluster();
            let daemon = cluster.daemon(1, EXACT);
            for id in ["a", "b", "never sent"] {
                put(&cluster, &daemon, id);
            }
            let request = ConsumeRequest {
                queue: queue(),
                max_in_flight: 2,
                lease_ttl: None,
                client_extends: true,
                consumer: None,
            };
            let (mut commands, received) = mpsc::channel(2);
            let mut events = daemon.queues.consume(request, Arc::new(AlwaysAlive), received.boxed());
            let mut next = |after_ms| {
                cluster.advance(after_ms);
                events.next().now_or_never().flatten()
            };
            let leases = [next(100), next(100)].map(|event| match event {
                Some(Ok(ConsumeEvent::Item(item))) => Leased { id: item.id, lease_id: item.lease_id },
                other => panic!("{other:?} is no item"),
            });
            daemon.queues.shut_down();
            guarantee(next(100).is_none(), "the stream ends right behind an item")?;
            commands.try_send(ConsumeCommand::Ack(leases[usize::from(acks_last)].clone())).unwrap();
            assert!(matches!(next(100), Some(Ok(ConsumeEvent::Settled { result: Ok(Settled::Done), .. }))));
            assert!(acks_last || next(100).is_none());
            assert!(matches!(next(if acks_last { 1 } else { 2_000 }), Some(Err(QueueError::ShuttingDown))));
            Ok(())
        });
    }
}
