//! Items that fail, or crash their consumer (`docs/internals/design/queues.md#items-that-crash-their-consumer`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use majorityd_engine::queue::{
    ConsumeEvent, ConsumeRequest, ItemState, ItemView, Leased, Nack, QueueOptionsPatch, ReserveRequest,
    Reserved, Settled, Trail,
};
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{GroupName, ItemId};

use super::cluster::{Daemon, EXACT, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{ack, cluster, configure, new_item, put, queue, reserve};

fn view(cluster: &TestCluster, daemon: &Daemon, id: &str) -> ItemView {
    let id = ItemId::parse(id).expect("a valid id");
    cluster
        .ask(daemon, |queues, deadline| async move { queues.get_item(&queue(), &id, deadline).await })
        .expect("the cluster serves")
}

pub fn nack(
    cluster: &TestCluster,
    daemon: &Daemon,
    item: &Reserved,
    change: impl FnOnce(&mut Nack),
) -> Settled {
    let lease = Leased { id: item.id.clone(), lease_id: item.lease_id };
    let delay = Some(Duration::ZERO);
    let mut nack =
        Nack { lease, delay, reason: String::new(), without_attempt: false, is_dead: false, details: None };
    change(&mut nack);
    cluster
        .ask(
            daemon,
            |queues, deadline| async move { queues.nack(&queue(), vec![nack], deadline).await.remove(0) },
        )
        .expect("the cluster serves")
}

fn put_into(cluster: &TestCluster, daemon: &Daemon, id: &str, group: Option<&str>) {
    let mut item = new_item(Some(id), "work");
    item.content.group = group.map(|group| GroupName::parse(group).expect("a valid name"));
    cluster
        .ask(daemon, |queues, deadline| async move { queues.put(&queue(), vec![item], deadline).await })
        .expect("the cluster serves");
}

/// Each run of the worker takes what it gets within a moment. It dies with all of that if it has the bad item.
#[test]
fn crashing_item_leaves_its_neighbours_alive() {
    const IDS: [&str; 4] = ["a", "bad", "c", "d"];
    for (has_groups, max_in_flight) in [(false, 0), (true, 0), (true, 4)] {
        fails_only_without(Mutant::SuspectsMeet, || {
            let cluster = cluster();
            let daemon = cluster.daemon(1, EXACT);
            let max_attempts = Some(3);
            let max_in_flight = Some(max_in_flight);
            let done_retention = Some(Duration::from_secs(600));
            configure(
                &cluster,
                &daemon,
                QueueOptionsPatch { max_attempts, max_in_flight, done_retention, ..Default::default() },
            );
            IDS.iter().for_each(|id| put_into(&cluster, &daemon, id, has_groups.then_some(id)));
            for _ in 0..9 {
                let lease_ttl = Some(Duration::from_secs(5));
                let request = ConsumeRequest {
                    queue: queue(),
                    max_in_flight: 4,
                    lease_ttl,
                    client_extends: true,
                    consumer: None,
                };
                let mut events =
                    daemon.queues.consume(request, Arc::new(AlwaysAlive), stream::pending().boxed());
                cluster.advance(3_000);
                let mut items = Vec::new();
                while let Some(Some(Ok(ConsumeEvent::Item(item)))) = events.next().now_or_never() {
                    items.push(item);
                }
                drop(events);
                if items.iter().all(|item| item.id.as_str() != "bad") {
                    items.iter().for_each(|item| assert_eq!(ack(&cluster, &daemon, item), Settled::Done));
                }
                cluster.advance(8_000);
            }
            let [a, bad, c, d] = IDS.map(|id| view(&cluster, &daemon, id));
            assert_eq!(
                (bad.state, bad.trail.expired_leases, bad.trail.failure_unix_ms.is_some()),
                (ItemState::Dead, 3, true)
            );
            guarantee([a, c, d].iter().all(|item| item.state == ItemState::Done), "a good item is not done")
        });
    }
}

#[test]
fn dead_nack_frees_the_turn_and_the_permit() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    configure(
        &cluster,
        &daemon,
        QueueOptionsPatch { max_attempts: Some(0), max_in_flight: Some(1), ..Default::default() },
    );
    ["first", "second"].iter().for_each(|id| put_into(&cluster, &daemon, id, Some("group")));
    let first = reserve(&cluster, &daemon, 30).unwrap();
    let bury = || nack(&cluster, &daemon, &first, |nack| (nack.is_dead, nack.without_attempt) = (true, true));
    assert_eq!([bury(), bury()], [Settled::Buried, Settled::LeaseLost]);
    assert_eq!(reserve(&cluster, &daemon, 30).unwrap().id.as_str(), "second");
    assert_eq!(
        (view(&cluster, &daemon, "first").state, view(&cluster, &daemon, "first").attempts),
        (ItemState::Dead, 1)
    );
}

#[test]
fn trail_follows_leases_and_failures() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let trail = || view(&cluster, &b, "job").trail;
    let now = || a.cluster.runtime.clock.wall_unix_ms();
    let wait = Duration::from_secs(9);
    let consumer = Some("ann".into());
    let request = ReserveRequest { queue: queue(), max_items: 1, lease_ttl: None, wait, consumer };
    let waiting =
        cluster.begin(&a, |queues, deadline| async move { queues.reserve(request, deadline).await });
    cluster.advance(500);
    put(&cluster, &a, "job");
    assert_eq!(trail().consumer.as_deref(), Some("ann"), "a handoff has it, too");
    nack(&cluster, &a, &waiting.ended().unwrap().unwrap()[0], |nack| {
        nack.details = Trail::details_of("line 7")
    });
    let failed = trail().failure_unix_ms.unwrap();
    cluster.advance(20_000);
    let asked = now();
    let item = reserve(&cluster, &a, 30).unwrap();
    nack(&cluster, &a, &item, |nack| nack.without_attempt = true);
    assert!(trail().lease_unix_ms >= Some(asked));
    assert_eq!(
        (trail().consumer, trail().details, trail().failure_unix_ms),
        (None, Some("line 7".into()), Some(failed))
    );
    ack(&cluster, &a, &reserve(&cluster, &a, 30).unwrap());
    assert_eq!(trail(), Trail::default());
}

#[test]
fn backoff_has_jitter_within_its_limits() {
    for (max, latest) in [(1_000, 250), (200, 200)] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        let [backoff_min, backoff_max] = [200, max].map(|seconds| Some(Duration::from_secs(seconds)));
        configure(&cluster, &daemon, QueueOptionsPatch { backoff_min, backoff_max, ..Default::default() });
        let delays = BTreeSet::from_iter(["a", "b", "c", "d", "e"].map(|id| {
            put(&cluster, &daemon, id);
            nack(&cluster, &daemon, &reserve(&cluster, &daemon, 30).unwrap(), |nack| nack.delay = None);
            view(&cluster, &daemon, id).remaining.unwrap().as_secs()
        }));
        assert!(
            delays.iter().all(|delay| (198..=latest).contains(delay)) && (delays.len() > 2) == (max > 200),
            "{delays:?}"
        );
    }
}
