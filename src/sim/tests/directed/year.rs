//! A light load with ever new names, for a long time. Servers restart and daemons come and go. The clock steps over
//! the idle part of each day.

use std::collections::BTreeMap;
use std::time::Duration;

use majorityd_engine::kv::{Fence, Mutation, Precondition, Write};
use majorityd_engine::node::embedded::{After, StoredValue};
use majorityd_engine::queue::{NewItem, QueueOptionsPatch, ReserveRequest};
use majorityd_engine::types::ids::{GroupName, Key, QueueName, RequestId, ScheduleName};
use majorityd_engine::workflow::{ScheduleSpec, Timing};

use super::cluster::{Daemon, TestCluster};
use super::effects::{count_up, lease};
use super::queues::{cluster, new_item};

const SECOND: Duration = Duration::from_secs(1);
const DAY: u64 = 86_400;
const DAYS_PER_MONTH: u64 = 30;

fn use_locks_and_keys(cluster: &TestCluster, daemon: &Daemon, day: u64) {
    let [released, abandoned] = ["released", "abandoned"].map(|name| {
        let acquiring = cluster.acquire_one(daemon, &format!("{name}/{day:03}"), "x", 5, 0);
        cluster.advance(10);
        acquiring.lease().expect("it was free")
    });
    cluster.release(daemon, &released);
    let set = |ttl| Write::Set { data: "x".into(), ttl, precondition: Precondition::None };
    let delete = Write::Delete { version: None };
    let fence = Fence { lock: abandoned.name, token: abandoned.token };
    let writes = [
        ("expires", set(Some(SECOND)).into()),
        ("deleted", Mutation { fence: Some(fence), ..set(None).into() }),
        ("deleted", Mutation { request: Some(RequestId(day, 1)), ..delete.clone().into() }),
        ("absent", delete.into()),
    ];
    for (name, mutation) in writes {
        let keys = daemon.keys.clone();
        let key = Key::parse(&format!("{name}/{day:03}")).expect("a good name");
        cluster
            .ask(daemon, |_, deadline| async move { keys.write(&key, mutation, deadline).await })
            .expect("q nodes answer");
    }
}

/// A new queue with limits gets items of every kind, and then expires.
fn use_a_queue(cluster: &TestCluster, daemon: &Daemon, day: u64) {
    let workflows = daemon.workflows.clone();
    let queue = QueueName::parse(&format!("{day:03}")).expect("a good name");
    cluster.ask(daemon, |queues, deadline| async move {
        let max_in_flight = Some(9);
        let rate_limit = Some(99);
        let idle_expiry = Some(3_600 * SECOND);
        let patch = QueueOptionsPatch { max_in_flight, rate_limit, idle_expiry, ..Default::default() };
        workflows.configure_queue(&queue, patch, deadline).await.expect("q nodes answer");
        let item = |group: Option<u64>, expires_after, delay| {
            let mut item = NewItem { delay, ..new_item(None, "work") };
            item.content.group =
                group.map(|group| GroupName::parse(&group.to_string()).expect("a good name"));
            item.content.expires_after = expires_after;
            item
        };
        let grouped = item(Some(day), None, Duration::ZERO);
        let plain = item(None, None, Duration::ZERO);
        let items = vec![grouped.clone(), grouped, plain, item(None, Some(SECOND), 30 * SECOND)];
        assert!(queues.put(&queue, items, deadline).await.expect("q nodes answer").iter().all(Result::is_ok));
        for _ in 0..3 {
            let request = ReserveRequest {
                queue: queue.clone(),
                max_items: 1,
                lease_ttl: None,
                wait: 5 * SECOND,
                consumer: None,
            };
            let reserved = queues.reserve(request, deadline).await.expect("q nodes answer");
            workflows
                .ack_then(&queue, lease(&reserved[0]), vec![count_up()], None, deadline)
                .await
                .expect("q nodes answer");
        }
        let name = ScheduleName::parse(&format!("{day:03}")).expect("a good name");
        let timing = Timing::Every(3_600 * SECOND);
        let item = item(None, Some(SECOND), Duration::ZERO);
        let spec = ScheduleSpec { queue, item, timing, skips_missed: true, skips_overlapping: false };
        workflows.schedules.put(&name, spec, deadline).await.expect("q nodes answer");
        workflows.schedules.delete(&name, deadline).await.expect("q nodes answer");
    });
}

/// The number of records, of entries of sorted sets, and of other keys, by the beginnings of their keys.
fn sizes(cluster: &TestCluster) -> BTreeMap<String, usize> {
    let mut sizes = BTreeMap::new();
    for node in 0..3 {
        for (key, value) in cluster.nodes.snapshot(node).iter() {
            let kind = String::from_utf8_lossy(key).split(':').take(3).collect::<Vec<_>>().join(":");
            *sizes.entry(kind).or_default() +=
                if let StoredValue::Sorted(set) = value { set.len() } else { 1 };
        }
    }
    sizes
}

/// Nothing is larger in December than in February. Each server restarts once a month.
#[test]
#[ignore = "tests/run --long"]
fn nothing_piles_up_in_a_year() {
    let cluster = cluster();
    let mut daemons = [1, 2].map(|id| cluster.full_daemon(id));
    let mut peaks = vec![BTreeMap::new(); 12];
    for day in 0..12 * DAYS_PER_MONTH {
        let month = day / DAYS_PER_MONTH;
        let date = day % DAYS_PER_MONTH;
        if date < 3 {
            cluster.restart(date as u8, After::Kept, &[&daemons[0], &daemons[1]]);
        }
        if date % 5 == 1 {
            std::mem::replace(&mut daemons[1], cluster.full_daemon(10 + day)).kill();
        }
        cluster.advance(15_000);
        use_locks_and_keys(&cluster, &daemons[date as usize % 2], day);
        use_a_queue(&cluster, &daemons[date as usize % 2], day);
        cluster.advance(65_000);
        for (kind, size) in sizes(&cluster) {
            let peak = peaks[month as usize].entry(kind).or_default();
            *peak = size.max(*peak);
        }
        cluster.nodes.advance_secs(DAY - 80);
    }
    let (early, late) = (&peaks[1], &peaks[11]);
    let grown: Vec<_> =
        late.iter().filter(|(kind, size)| early.get(*kind).is_none_or(|early| early < size)).collect();
    assert!(grown.is_empty(), "{grown:?} have grown from {early:?}");
    // Under load, the caches have whatever garbage collection has just touched. A leak shows once that is done.
    cluster.advance(600_000);
    assert_eq!(daemons.map(|daemon| daemon.cluster.warm.bytes()), [0, 0], "bytes in the warm caches");
}
