//! A call costs what it returns or changes, and not what else is stored. Each call that lists, counts, exports or
//! removes runs beside some unrelated data, and beside ten times as much. `docs/reference/limits.md` names the
//! exceptions.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use majorityd_engine::backup::{Backups, Selection};
use majorityd_engine::kv::{Mutation, Precondition, WatchEvent, WatchRequest, WatchScope, Write};
use majorityd_engine::queue::{ItemListRequest, ItemState, Nack, NewItem, Queues, ReserveRequest};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{GroupName, ItemId, Key, QueueName, ScheduleName};
use majorityd_engine::workflow::{ScheduleSpec, Timing};

use super::backup::backups;
use super::cluster::{Daemon, EXACT, TestCluster};
use super::effects::lease;
use super::keys::{DELETE, fenced, set};
use super::queues::{cluster, new_item};
use super::timers::finish;

/// The number of names or items that a call is about.
const FEW: usize = 5;
/// Enough that estimates of memory take all their samples.
const UNRELATED: usize = 40;
const HOUR: Duration = Duration::from_secs(3_600);
/// In this order, a reservation gets only the items that were put for it.
const STATES: [ItemState; 6] = [
    ItemState::Done,
    ItemState::Dead,
    ItemState::Leased,
    ItemState::Delayed,
    ItemState::Blocked,
    ItemState::Ready,
];

/// What one node has done for a call.
#[derive(Debug)]
struct Cost {
    requests: usize,
    commands: usize,
    /// Of the records that scripts have read, and of requests and replies.
    bytes: usize,
}

impl Cost {
    fn exceeds(&self, other: &Self) -> bool {
        let exceeds = |large: usize, small: usize| large > small + small / 4;
        exceeds(self.requests, other.requests)
            || exceeds(self.commands, other.commands)
            || exceeds(self.bytes, other.bytes)
    }
}

/// Returns the number of things that it has listed or changed.
type CostedCall = Box<dyn Fn(Backups, Moment) -> BoxFuture<'static, usize>>;

struct Row {
    name: String,
    /// The expected result of the call.
    count: usize,
    call: CostedCall,
}

fn row<F: Future<Output = usize> + Send + 'static>(
    name: &str,
    count: usize,
    call: impl Fn(Backups, Moment) -> F + 'static,
) -> Row {
    Row { name: name.to_owned(), count, call: Box::new(move |all, deadline| call(all, deadline).boxed()) }
}

fn queue(name: &str) -> QueueName {
    QueueName::parse(name).expect("a good name")
}

/// The queue that has few items in this state, and many in all others.
fn queue_with_few(state: ItemState) -> QueueName {
    queue(&format!("few-{state:?}"))
}

fn key(name: &str) -> Key {
    Key::parse(name).expect("a good name")
}

fn schedule(name: &str) -> ScheduleName {
    ScheduleName::parse(name).expect("a good name")
}

fn names(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{prefix}{number:04}"))
}

fn ids(state: ItemState, count: usize) -> Vec<ItemId> {
    names(&format!("{state:?}"), count).map(|id| ItemId::parse(&id).expect("a good id")).collect()
}

async fn put_items(queues: &Queues, queue: &QueueName, state: ItemState, count: usize, deadline: Moment) {
    let is_blocked = state == ItemState::Blocked;
    let item = |id: ItemId| {
        let mut item = NewItem { id: Some(id), ..new_item(None, "payload") };
        item.content.group = GroupName::parse("group").ok().filter(|_| is_blocked);
        item.delay = if is_blocked || state == ItemState::Delayed { HOUR } else { Duration::ZERO };
        item
    };
    // The first item of a group is not blocked.
    let items = ids(state, count + usize::from(is_blocked)).into_iter().map(item).collect();
    queues.put(queue, items, deadline).await.expect("q nodes answer");
    let mut left =
        if matches!(state, ItemState::Done | ItemState::Dead | ItemState::Leased) { count } else { 0 };
    while left > 0 {
        let wait = Duration::from_secs(1);
        let request = ReserveRequest {
            queue: queue.clone(),
            max_items: left,
            lease_ttl: Some(HOUR),
            wait,
            consumer: None,
        };
        let leases: Vec<_> =
            queues.reserve(request, deadline).await.expect("q nodes answer").iter().map(lease).collect();
        left -= leases.len();
        let bury = |lease| Nack {
            lease,
            delay: None,
            reason: String::new(),
            without_attempt: false,
            is_dead: true,
            details: None,
        };
        if state == ItemState::Done {
            queues.ack(queue, leases, deadline).await;
        } else if state == ItemState::Dead {
            queues.nack(queue, leases.into_iter().map(bury).collect(), deadline).await;
        }
    }
}

async fn write_keys(all: &Backups, names: impl Iterator<Item = String>, write: Mutation, deadline: Moment) {
    let writes = names.map(|name| (key(&name), write.clone()));
    let writes = writes.map(|(key, write)| async move { all.keys.write(&key, write, deadline).await });
    future::try_join_all(writes.collect::<Vec<_>>()).await.expect("q nodes answer");
}

/// Calls are about the names that begin with `own`, and the unrelated names come before those.
fn filled(unrelated: usize) -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    let all = backups(&daemon);
    let deadline = daemon.deadline();
    let all_names: Vec<_> = names("other", unrelated).chain(names("own", FEW)).collect();
    for name in &all_names {
        assert!(cluster.acquire_one(&daemon, name, "owner", 30, 0).lease().is_some());
    }
    finish(&cluster, async move {
        for (few, state) in STATES.into_iter().flat_map(|few| STATES.map(|state| (few, state))) {
            // A purge of ready items includes the blocked ones.
            let is_few = state == few || (few, state) == (ItemState::Ready, ItemState::Blocked);
            put_items(
                &all.queues,
                &queue_with_few(few),
                state,
                if is_few { FEW } else { unrelated },
                deadline,
            )
            .await;
        }
        put_items(&all.queues, &queue("finished"), ItemState::Done, unrelated, deadline).await;
        put_items(&all.queues, &queue("finished"), ItemState::Ready, FEW, deadline).await;
        put_items(&all.queues, &queue("retried"), ItemState::Dead, FEW, deadline).await;
        put_items(&all.queues, &queue("retried"), ItemState::Ready, unrelated, deadline).await;
        for name in &all_names {
            put_items(&all.queues, &queue(name), ItemState::Ready, 1, deadline).await;
            let item = new_item(None, "");
            let timing = Timing::Every(HOUR);
            let spec = ScheduleSpec {
                queue: queue(name),
                item,
                timing,
                skips_missed: false,
                skips_overlapping: false,
            };
            all.workflows.schedules.put(&schedule(name), spec, deadline).await.expect("q nodes answer");
        }
        write_keys(&all, all_names.into_iter().chain(names("sparse/z", FEW)), set("value").into(), deadline)
            .await;
        write_keys(&all, names("sparse/", unrelated), fenced(set("value"), 1), deadline).await;
        write_keys(&all, names("sparse/", unrelated), fenced(DELETE, 1), deadline).await;
    });
    cluster.advance(100);
    (cluster, daemon)
}

fn list_keys(name: &str, prefix: &'static str) -> Row {
    row(name, FEW, move |all, deadline| async move {
        all.keys.list(prefix, FEW, "", deadline).await.expect("q nodes answer").keys.len()
    })
}

fn reads() -> Vec<Row> {
    let mut rows = vec![
        list_keys("ListKeys", "own"),
        list_keys("ListKeys of a first page", "other"),
        row("Watch", FEW, |all, _| {
            let watch =
                all.keys.watch(WatchRequest { scope: WatchScope::Prefix("own".to_owned()), after: None });
            watch.take_while(|event| future::ready(matches!(event, Ok(WatchEvent::Value { .. })))).count()
        }),
        row("ListLocks", FEW, |all, deadline| async move {
            all.locks.list("own", 100, "", deadline).await.expect("q nodes answer").locks.len()
        }),
        row("ListSchedules", FEW, |all, deadline| async move {
            all.workflows.schedules.list("own", 100, "", deadline).await.expect("q nodes answer").0.len()
        }),
        row("ListQueues", FEW, |all, deadline| async move {
            all.queues.list("own", 100, "", deadline).await.expect("q nodes answer").queues.len()
        }),
        row("GetQueue", FEW, |all, deadline| async move {
            all.queues.get(&queue_with_few(ItemState::Dead), deadline).await.expect("it exists").counts.dead
                as usize
        }),
    ];
    for state in STATES.into_iter().filter(|state| *state != ItemState::Done) {
        for queue in [queue_with_few(state), queue_with_few(ItemState::Done)] {
            rows.push(row(&format!("ListItems of {state:?} in {queue}"), FEW, move |all, deadline| {
                let queue = queue.clone();
                let bytes_max = 1 << 20;
                let request = ItemListRequest { queue, state, page_size: FEW, after: None, bytes_max, with_payloads: true };
                async move { all.queues.list_items(&request, deadline).await.expect("q nodes answer").items.len() }
            }));
        }
    }
    rows
}

fn purge(state: ItemState, count: usize) -> Row {
    row(&format!("Purge of {state:?}"), count, move |all, deadline| async move {
        all.queues.purge(&queue_with_few(state), &[state], deadline).await.expect("q nodes answer") as usize
    })
}

fn changes() -> Vec<Row> {
    let many = || queue_with_few(ItemState::Done);
    vec![
        row("Redrive by id", FEW, move |all, deadline| async move {
            all.queues.redrive(&many(), &ids(ItemState::Dead, FEW), deadline).await.expect("q nodes answer")
                as usize
        }),
        row("Redrive of all", FEW, |all, deadline| async move {
            all.queues.redrive(&queue("retried"), &[], deadline).await.expect("q nodes answer") as usize
        }),
        purge(ItemState::Dead, FEW),
        purge(ItemState::Leased, FEW),
        // The first item of the group is delayed, too.
        purge(ItemState::Delayed, FEW + 1),
        purge(ItemState::Blocked, FEW),
        purge(ItemState::Ready, 2 * FEW),
        row("Purge with forget_ids", FEW, move |all, deadline| async move {
            all.queues.remove_and_forget(&many(), Some(&[]), deadline).await.expect("q nodes answer").1
                as usize
        }),
        row("Cancel of blocked items", FEW, move |all, deadline| async move {
            let ids = ids(ItemState::Blocked, FEW + 1).split_off(1);
            all.queues
                .cancel(&many(), ids, false, deadline)
                .await
                .expect("q nodes answer")
                .iter()
                .flatten()
                .count()
        }),
        row("Reschedule", FEW, move |all, deadline| async move {
            all.queues
                .reschedule(&many(), ids(ItemState::Ready, FEW), HOUR, deadline)
                .await
                .iter()
                .flatten()
                .count()
        }),
        row("DeleteQueue", FEW, |all, deadline| async move {
            all.queues.delete(&queue("finished"), deadline).await.expect("q nodes answer") as usize
        }),
        row("DeleteSchedule", 1, |all, deadline| async move {
            all.workflows.schedules.delete(&schedule("own0000"), deadline).await.iter().count()
        }),
        row("Delete", 1, |all, deadline| async move {
            all.keys.write(&key("own0000"), DELETE.into(), deadline).await.iter().count()
        }),
    ]
}

/// These would need an index that the nodes don't have.
fn exceptions(daemon: &Daemon) -> Vec<Row> {
    let cluster = daemon.cluster.clone();
    vec![
        list_keys("ListKeys behind deleted keys", "sparse/"),
        row("Export", FEW + 2, |all, _| {
            let records = all.export(Selection { keys: Some("own".to_owned()), ..Selection::default() });
            records.try_collect().map(|records| records.map_or(0, |records: Vec<_>| records.len()))
        }),
        row("the largest queues", FEW, |all, deadline| async move {
            all.queues.largest(FEW, deadline).await.expect("q nodes answer").queues.len()
        }),
        row("the counts of GetStatus", 1, move |_, _| {
            let cluster = cluster.clone();
            async move { cluster.inventory(0).await.iter().count() }
        }),
    ]
}

fn cost_of(cluster: &TestCluster, daemon: &Daemon, row: &Row) -> Cost {
    let server = &cluster.nodes.servers[0];
    server.edit_stats(|stats| stats.bytes_read = 0);
    let mut commands_before = 0;
    server.edit_stats(|stats| commands_before = stats.commands);
    let reads_before = daemon.plain_reads(0).len();
    cluster.take_exchanges();

    let count = finish(cluster, (row.call)(backups(daemon), daemon.deadline()));
    assert_eq!(count, row.count, "the result of {}", row.name);
    cluster.advance(100);

    let reads = daemon.plain_reads(0).split_off(reads_before);
    let mut cost = Cost { requests: reads.len(), commands: reads.iter().sum(), bytes: 0 };
    for exchange in cluster.take_exchanges().into_iter().filter(|exchange| exchange.node == 0) {
        let parts = exchange.batch.keys.iter().chain(&exchange.batch.args).chain(&exchange.reply);
        cost.requests += 1;
        cost.bytes += parts.map(|part| part.len()).sum::<usize>();
    }
    server.edit_stats(|stats| {
        cost.commands += (stats.commands - commands_before) as usize;
        cost.bytes += stats.bytes_read;
    });
    cost
}

#[test]
fn calls_cost_the_same_beside_ten_times_as_much_data() {
    let [small, large] = [UNRELATED, 10 * UNRELATED].map(|unrelated| {
        let (cluster, daemon) = filled(unrelated);
        let exceptions = exceptions(&daemon).into_iter().map(|row| (row, true));
        let rows = exceptions.chain(reads().into_iter().chain(changes()).map(|row| (row, false)));
        Vec::from_iter(rows.map(|(row, grows)| (cost_of(&cluster, &daemon, &row), row.name, grows)))
    });
    let mut wrong = Vec::new();
    for ((small, name, grows), (large, ..)) in small.iter().zip(&large) {
        let line = format!("{name}: {small:?} became {large:?}");
        println!("{line}");
        let skips_slowly = name.contains("deleted keys") && large.requests > small.requests + 2;
        if large.exceeds(small) != *grows || skips_slowly {
            wrong.push(line);
        }
    }
    assert!(wrong.is_empty(), "these calls cost more, or are no longer exceptions: {wrong:#?}");
}

#[test]
fn list_of_keys_gets_further_if_it_has_no_time_for_all_deleted_ones() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    let all = backups(&daemon);
    let deadline = daemon.deadline();
    finish(&cluster, async move {
        write_keys(&all, names("a", 25), fenced(set("value"), 1), deadline).await;
        write_keys(&all, names("a", 20), fenced(DELETE, 1), deadline).await;
    });
    let keys = daemon.keys.clone();
    let deadline = daemon.cluster.runtime.clock.now();
    let page =
        finish(&cluster, async move { keys.list("", 10, "a0002", deadline).await }).expect("q nodes answer");
    assert_eq!((page.keys.len(), page.next.as_deref()), (0, Some("a0012")));
}

#[test]
fn keys_with_a_history_are_listed_if_they_have_a_value() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    let all = backups(&daemon);
    let deadline = daemon.deadline();
    let page = finish(&cluster, async move {
        for (name, bytes) in [("deleted", 5), ("empty", 0), ("large", 100_000), ("small", 5)] {
            let set =
                Write::Set { data: vec![b'x'; bytes].into(), ttl: None, precondition: Precondition::None };
            all.keys.write(&key(name), fenced(set, 1), deadline).await.expect("q nodes answer");
        }
        all.keys.write(&key("deleted"), fenced(DELETE, 1), deadline).await.expect("q nodes answer");
        all.keys.list("", 10, "", deadline).await.expect("q nodes answer")
    });
    assert_eq!(Vec::from_iter(page.keys.iter().map(|it| it.key.as_str())), ["empty", "large", "small"]);
    let of_daemon = daemon.cluster.clone();
    assert_eq!(
        finish(&cluster, async move { of_daemon.inventory(0).await }).map(|counts| counts.keys),
        Some(3)
    );
}

#[test]
fn largest_queues_are_shown_if_there_is_no_time_for_all() {
    let (cluster, daemon) = filled(UNRELATED);
    let mut shown = Vec::new();
    let mut round_trips = 0;
    while shown.is_empty() {
        round_trips += 1;
        daemon.pause_after_calls(3 * round_trips);
        let queues = daemon.queues.clone();
        let deadline = daemon.cluster.runtime.clock.now() + Duration::from_secs(3);
        let found = finish(&cluster, async move { queues.largest(40, deadline).await });
        daemon.resume();
        cluster.advance(1_000);
        shown = found.map_or(Vec::new(), |found| found.queues);
    }
    assert_eq!(shown.len(), 8);
    assert!(shown.iter().all(|view| view.counts.dead > 0 || view.bytes > 10_000), "{shown:?}");
}
