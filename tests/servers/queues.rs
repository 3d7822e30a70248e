//! Queues on real servers without faults: order, waiting, limits, and removal of done items.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use harness::local::{Caller, LONG, LocalDaemon, lease_of, settings};
use harness::redis_server::{RedisServer, servers};
use harness::waiting::{beside, in_time, pause, seen};
use majorityd::queue::{
    ItemContent, ItemListRequest, ItemState, Nack, NewItem, Put, QueueError, QueueOptionsPatch, Reserved,
    Settled,
};
use majorityd::types::ids::{ItemId, QueueName};

const NO_WAIT: Duration = Duration::ZERO;

pub fn queue(name: &str) -> QueueName {
    QueueName::parse(name).unwrap()
}

pub fn id(text: &str) -> ItemId {
    ItemId::parse(text).unwrap()
}

/// An item with this text and default settings.
pub fn item(id: Option<ItemId>, text: &str) -> NewItem {
    let content = ItemContent { payload: Bytes::copy_from_slice(text.as_bytes()), ..ItemContent::default() };
    NewItem { id, content, delay: Duration::ZERO }
}

pub fn text(item: &Reserved) -> String {
    String::from_utf8(item.content.payload.to_vec()).unwrap()
}

async fn daemons(servers: &[RedisServer], count: usize) -> Vec<LocalDaemon> {
    join_all((0..count).map(|_| LocalDaemon::serving(servers))).await
}

/// Mechanisms: the sort order of the index, and claims that keep it.
#[tokio::test]
async fn one_consumer_gets_items_by_priority_and_put_order() {
    const ITEMS: usize = 3_000;
    let servers = servers(3);
    let daemons = daemons(&servers, 2).await;
    let producer = daemons[0].caller();
    let consumer = daemons[1].caller();
    let queue = queue("order");
    let mut expected = Vec::with_capacity(ITEMS);
    let mut number = 0;
    for batch in (1..).map(|turn| 1 + turn * 7 % 60) {
        let items = (number..ITEMS.min(number + batch)).map(|number| {
            let priority = (number * 31 % 7) as i32 - 3;
            let id = number.is_multiple_of(3).then(|| id(&format!("of-a-client-{}", ITEMS - number)));
            expected.push((priority, number));
            let mut item = item(id, &number.to_string());
            item.content.priority = priority;
            item
        });
        let items: Vec<_> = items.collect();
        number += items.len();
        for put in producer.put(&queue, items).await.unwrap().unwrap() {
            assert!(!put.unwrap().duplicate);
        }
        if number == ITEMS {
            break;
        }
    }
    expected.sort_unstable();
    let mut got = Vec::with_capacity(ITEMS);
    for turn in 0.. {
        let items = consumer.take(&queue, 1 + turn * 13 % 40).await;
        if items.is_empty() {
            break;
        }
        consumer.must_ack_all(&queue, &items).await;
        got.extend(items.iter().map(|item| (item.content.priority, text(item).parse::<usize>().unwrap())));
    }
    assert_eq!(got.len(), ITEMS);
    let wrong = got.iter().zip(&expected).position(|(got, expected)| got != expected);
    assert_eq!(wrong, None, "{:?}", wrong.map(|at| (&got[at], &expected[at])));
}

/// Events of one item, as numbers in the order of all events.
#[derive(Clone, Copy, Debug, Default)]
struct Journey {
    put_begun: usize,
    put_ended: usize,
    /// Arrival of the first delivery.
    got: usize,
}

/// For each item, how many later items of its priority overtook it: they were put after its put had
/// ended, and delivered earlier. Sorted.
fn passed(journeys: &[Journey]) -> Vec<usize> {
    let mut by_got = journeys.to_vec();
    by_got.sort_by_key(|journey| journey.got);
    let by = |at: usize| by_got[..at].iter().filter(|other| other.put_begun > by_got[at].put_ended).count();
    let mut all: Vec<usize> = (0..by_got.len()).map(by).collect();
    all.sort_unstable();
    all
}

#[test]
fn overtaken_items_are_counted() {
    let journey = |put_begun, put_ended, got| Journey { put_begun, put_ended, got };
    let first = journey(1, 2, 20);
    for (others, expected) in [
        ([journey(3, 4, 21), journey(5, 6, 22)], [0, 0, 0]),
        ([journey(3, 4, 10), journey(5, 6, 11)], [0, 0, 2]),
        ([journey(3, 4, 11), journey(5, 6, 10)], [0, 1, 2]),
        // Items that were put at the same time.
        ([journey(0, 4, 10), journey(2, 6, 11)], [0, 0, 0]),
    ] {
        assert_eq!(passed(&[first, others[0], others[1]]), expected, "{others:?}");
    }
}

/// Mechanisms: each node's index is sorted, and items that others have claimed are asked for, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_item_is_overtaken_for_long() {
    const PRODUCERS: usize = 4;
    const CONSUMERS: usize = 9;
    const EACH: usize = 750;
    const ALL: usize = PRODUCERS * EACH;
    let servers = servers(3);
    let daemons = daemons(&servers, 3).await;
    let callers: Vec<Caller> = daemons.iter().map(LocalDaemon::caller).collect();
    let queue = queue("turns");
    let clock = Arc::new(AtomicUsize::new(1));
    let tick = |clock: &AtomicUsize| clock.fetch_add(1, Ordering::SeqCst);
    let journeys = Arc::new(Mutex::new(vec![Journey::default(); ALL]));
    let got = Arc::new(AtomicUsize::new(0));
    let producers = (0..PRODUCERS).map(|number| {
        let caller = callers[number % callers.len()].clone();
        let queue = queue.clone();
        let clock = clock.clone();
        let journeys = journeys.clone();
        beside(async move {
            for at in number * EACH..(number + 1) * EACH {
                let put_begun = tick(&clock);
                caller.must_put(&queue, item(None, &at.to_string())).await;
                let mut journeys = journeys.lock().unwrap();
                (journeys[at].put_begun, journeys[at].put_ended) = (put_begun, tick(&clock));
            }
        })
    });
    let consumers = (0..CONSUMERS).map(|number| {
        let caller = callers[number % callers.len()].clone();
        let queue = queue.clone();
        let clock = clock.clone();
        let journeys = journeys.clone();
        let got = got.clone();
        beside(async move {
            while got.load(Ordering::Relaxed) < ALL {
                let wait = Duration::from_millis(500);
                let items = caller.reserve(&queue, 1 + number % 3, LONG, wait).await.unwrap().unwrap();
                let at = tick(&clock);
                for item in &items {
                    let number: usize = text(item).parse().unwrap();
                    let before = std::mem::replace(&mut journeys.lock().unwrap()[number].got, at);
                    assert_eq!((before, item.attempt), (0, 1), "{number} came twice");
                    got.fetch_add(1, Ordering::Relaxed);
                }
                caller.must_ack_all(&queue, &items).await;
            }
        })
    });
    let tasks: Vec<_> = producers.chain(consumers).collect();
    for task in join_all(tasks).await {
        task.unwrap();
    }
    let journeys = journeys.lock().unwrap();
    let passed = passed(&journeys);
    let most = passed[ALL - 1];
    let usual = passed[ALL * 99 / 100];
    println!("{ALL} items; at most {most} later items overtook one, and at most {usual} for 99 %");
    assert!(most <= ALL / 2, "an item was passed by {most} of {ALL}");
}

/// Mechanisms: nodes measure the lease by its stamp; an ack requires the lease.
#[tokio::test]
async fn consumer_that_slept_past_its_lease_loses_the_item() {
    let servers = servers(3);
    let daemons = daemons(&servers, 2).await;
    let sleeper = daemons[0].caller();
    let other = daemons[1].caller();
    let queue = queue("sleep");
    sleeper.must_put(&queue, item(None, "x")).await;
    let slept = sleeper.must_get(&queue, Duration::from_secs(1)).await;
    // The first consumer does nothing until another one has the item.
    let next = other.must_get(&queue, LONG).await;
    assert!(other.now() >= slept.valid_until, "the item had two leases at the same time");
    assert!(next.token > slept.token);
    assert_eq!((next.id.clone(), next.attempt), (slept.id.clone(), 2));
    assert_eq!(sleeper.ack(&queue, lease_of(&slept)).await.unwrap().unwrap(), Settled::LeaseLost);
    assert!(other.take(&queue, 1).await.is_empty());
    other.must_ack(&queue, &next).await;
    for (caller, lease) in [(&sleeper, &slept), (&other, &next), (&sleeper, &next)] {
        assert_eq!(
            caller.ack(&queue, lease_of(lease)).await.unwrap().unwrap(),
            Settled::AlreadyDone(majorityd::queue::Ending::Acked)
        );
    }
    assert!(sleeper.take(&queue, 1).await.is_empty());
}

/// Mechanism: the indexes of a quorum count the items.
#[tokio::test]
async fn full_queue_accepts_items_after_an_ack() {
    const MAX: u64 = 5;
    let servers = servers(3);
    let daemons = daemons(&servers, 2).await;
    let caller = daemons[0].caller();
    let other = daemons[1].caller();
    let queue = queue("full");
    caller.configure(&queue, QueueOptionsPatch { max_items: Some(MAX), ..Default::default() }).await;
    let items = (0..MAX + 2).map(|number| item(Some(id(&number.to_string())), "x")).collect();
    let puts = caller.put(&queue, items).await.unwrap().unwrap();
    let is_full = |put: &Result<Put, QueueError>| {
        matches!(put, Err(QueueError::QueueFull { items: MAX, max: MAX, .. }))
    };
    assert!(puts[..MAX as usize].iter().all(Result::is_ok), "{puts:?}");
    assert!(puts[MAX as usize..].iter().all(is_full), "{puts:?}");
    let known = caller.must_put(&queue, item(Some(id("3")), "x")).await;
    assert!(known.duplicate, "what is there may be put again");
    for round in 0..3 {
        for caller in [&caller, &other] {
            let put = caller.put(&queue, vec![item(None, "too many")]).await.unwrap().unwrap();
            assert!(is_full(&put[0]), "{put:?}");
        }
        // Any way out of the queue makes room.
        let leased = other.must_get(&queue, LONG).await;
        let put = caller.put(&queue, vec![item(None, "too many")]).await.unwrap().unwrap();
        assert!(is_full(&put[0]), "a leased item is in the queue: {put:?}");
        other.must_ack(&queue, &leased).await;
        let putter = if round == 1 { &other } else { &caller };
        // The count of one node may be old, but the others correct it.
        putter.must_put(&queue, item(None, "one more")).await;
    }
}

/// Redis keys of items and of their indexes.
fn left(server: &RedisServer) -> Vec<Vec<u8>> {
    [server.keys("{majorityd}:r:q:*"), server.keys("{majorityd}:i:q*")].concat()
}

/// All Redis keys, except the floor, which appears with the first removed record, and those that
/// the daemons' reports write at some time.
fn keys(server: &RedisServer) -> BTreeSet<String> {
    let of_reports = ["floor", "seen", "daemons", "duty", "clock", "sightings"];
    let keys = server.keys("*").into_iter().map(|key| String::from_utf8_lossy(&key).into_owned());
    let is_passing = |key: &str| {
        key.strip_prefix("{majorityd}:").is_some_and(|key| of_reports.contains(&key) || key.starts_with("n:"))
    };
    keys.filter(|key| !is_passing(key)).collect()
}

/// Mechanisms: done items are removed after their retention time, by the daemon that saw them done,
/// or by another daemon's comparison if that one is gone.
#[tokio::test]
async fn done_items_leave_nothing_behind() {
    const ITEMS: usize = 300;
    let servers = servers(3);
    let often = {
        let mut settings = settings(&servers);
        settings.healing.compare_interval = Duration::from_secs(1);
        settings
    };
    let (stays, goes) = futures::join!(LocalDaemon::start(&often, 1), LocalDaemon::serving(&servers));
    let queue = queue("short memory");
    let caller = stays.caller();
    let retention = Some(Duration::from_secs(2));
    caller.configure(&queue, QueueOptionsPatch { done_retention: retention, ..Default::default() }).await;
    let counts = || servers.iter().map(keys).collect::<Vec<_>>();
    // The options are acknowledged when two servers have them. The third gets them soon.
    let before = seen("the options on all servers", || async {
        let counts = counts();
        counts.iter().all(|count| *count == counts[0]).then_some(counts)
    })
    .await;
    let work = async |caller: &Caller, name: &str| {
        let new = |number| item(Some(id(&format!("{name}-{number}"))), "some work");
        for put in caller.put(&queue, (0..ITEMS).map(new).collect()).await.unwrap().unwrap() {
            put.unwrap();
        }
        let mut done = 0;
        while done < ITEMS {
            let items = caller.take(&queue, 100).await;
            caller.must_ack_all(&queue, &items).await;
            done += items.len();
        }
    };
    work(&stays.caller(), "stays").await;
    work(&goes.caller(), "goes").await;
    assert!(servers.iter().all(|server| left(server).len() > ITEMS));
    let known = caller.must_put(&queue, item(Some(id("goes-0")), "again")).await;
    assert!(known.duplicate, "the id of a done item is remembered for its retention time");
    drop(goes);
    seen("servers without items", || async {
        servers.iter().all(|server| left(server).is_empty()).then_some(())
    })
    .await;
    assert_eq!(counts(), before);
    let new = caller.must_put(&queue, item(Some(id("goes-0")), "again")).await;
    assert!(!new.duplicate, "its id is free again");
    assert_eq!(text(&caller.must_get(&queue, LONG).await), "again");
}

/// Mechanisms: operations on a whole queue use the indexes to find items, and consensus to change
/// each.
#[tokio::test]
async fn items_can_die_be_redriven_purged_and_deleted() {
    const ITEMS: usize = 200;
    let servers = servers(3);
    let daemons = daemons(&servers, 2).await;
    let caller = daemons[0].caller();
    let other = daemons[1].caller();
    let queue = queue("dead");
    let deadline = caller.now() + LONG;
    caller.configure(&queue, QueueOptionsPatch { max_attempts: Some(1), ..Default::default() }).await;
    let items = (0..ITEMS).map(|number| item(None, &number.to_string())).collect();
    for put in caller.put(&queue, items).await.unwrap().unwrap() {
        put.unwrap();
    }
    let mut buried = Vec::new();
    while buried.len() < ITEMS - 1 {
        for leased in caller.take(&queue, ITEMS - 1 - buried.len()).await {
            let nack = Nack {
                lease: lease_of(&leased),
                delay: Some(NO_WAIT),
                reason: "it can't be".into(),
                without_attempt: false,
                is_dead: false,
                details: None,
            };
            assert_eq!(other.nack(&queue, nack).await.unwrap().unwrap(), Settled::Buried);
            buried.push(leased.id);
        }
    }
    // An item whose consumer died becomes dead when the next consumer asks for it.
    let lost = caller.must_get(&queue, Duration::from_secs(1)).await;
    let counts = async |caller: &Caller| {
        let name = queue.clone();
        let view =
            caller.call(|queues| async move { queues.get(&name, deadline).await }).await.unwrap().unwrap();
        view.counts
    };
    let before = counts(&other).await;
    assert_eq!((before.dead, before.leased), (ITEMS as u64 - 1, 1));
    seen("one more that is dead", || async {
        assert!(caller.take(&queue, 1).await.is_empty());
        (counts(&other).await.dead == ITEMS as u64).then_some(())
    })
    .await;
    let mut listed = Vec::new();
    let mut after = None;
    loop {
        let request = ItemListRequest {
            queue: queue.clone(),
            state: ItemState::Dead,
            page_size: 50,
            after,
            bytes_max: 1 << 20,
            with_payloads: false,
        };
        let page = other.call(|queues| async move { queues.list_items(&request, deadline).await });
        let page = page.await.unwrap().unwrap();
        listed.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(listed.len(), ITEMS);
    assert!(listed.is_sorted_by_key(|view| view.put_unix_ms));
    assert!(
        listed
            .iter()
            .all(|view| view.state == ItemState::Dead && view.attempts == 1 && !view.reason.is_empty())
    );
    assert!(listed.iter().any(|view| view.id == lost.id));
    let some = buried[..5].to_vec();
    let name = queue.clone();
    let redriven = other.call(|queues| async move { queues.redrive(&name, &some, deadline).await }).await;
    assert_eq!(redriven.unwrap().unwrap(), 5);
    let name = queue.clone();
    let redriven = caller.call(|queues| async move { queues.redrive(&name, &[], deadline).await }).await;
    assert_eq!(redriven.unwrap().unwrap(), ITEMS as u64 - 5);
    let after = counts(&other).await;
    assert_eq!((after.dead, after.ready), (0, ITEMS as u64));
    let first = caller.must_get(&queue, LONG).await;
    assert_eq!((text(&first).as_str(), first.attempt), ("0", 1));
    // A purge of ready items keeps leased ones.
    let name = queue.clone();
    let purged =
        other.call(|queues| async move { queues.purge(&name, &[ItemState::Ready], deadline).await }).await;
    assert_eq!(purged.unwrap().unwrap(), ITEMS as u64 - 1);
    caller.must_ack(&queue, &first).await;
    caller.must_put(&queue, item(Some(id("last")), "x")).await;
    let name = queue.clone();
    let deleted = other.call(|queues| async move { queues.delete(&name, deadline).await }).await;
    assert_eq!(deleted.unwrap().unwrap(), 1);
    let name = queue.clone();
    let gone = caller.call(|queues| async move { queues.get(&name, deadline).await }).await.unwrap();
    assert!(matches!(gone, Err(QueueError::NoSuchQueue { .. })), "{gone:?}");
    assert!(caller.take(&queue, 10).await.is_empty());
    seen("servers without the item", || async {
        servers.iter().all(|server| server.keys("{majorityd}:r:q:*last").is_empty()).then_some(())
    })
    .await;
}

/// Mechanisms: announcements from the nodes, and a timer for items that become due. Polling would
/// be too late here.
#[tokio::test]
async fn put_wakes_consumer_at_another_daemon() {
    let servers = servers(3);
    let seldom = {
        let mut settings = settings(&servers);
        settings.queues.look_interval = Duration::from_secs(3_600);
        settings
    };
    let (putting, waiting) = futures::join!(LocalDaemon::start(&seldom, 1), LocalDaemon::start(&seldom, 1));
    let producer = putting.caller();
    let consumer = waiting.caller();
    let queue = queue("wake");
    producer.configure(&queue, QueueOptionsPatch::default()).await;
    let waits = |lease_ttl| {
        let consumer = consumer.clone();
        let queue = queue.clone();
        beside(async move { consumer.must_get(&queue, lease_ttl).await })
    };
    let came = async |wait: tokio::task::JoinHandle<Reserved>, what: &str| {
        let got = in_time(what, wait).await.unwrap();
        consumer.must_ack(&queue, &got).await;
        got
    };
    for round in 0..10 {
        let wait = waits(LONG);
        pause(Duration::from_millis(20 * (round % 5))).await;
        producer.must_put(&queue, item(None, "now")).await;
        came(wait, "what was put").await;
    }
    let wait = waits(LONG);
    pause(Duration::from_millis(100)).await;
    producer.must_put(&queue, NewItem { delay: Duration::from_secs(1), ..item(None, "later") }).await;
    came(wait, "what was put with a delay").await;
    // Another consumer takes the item. It nacks it once, and dies with it once.
    for dies in [false, true] {
        producer.must_put(&queue, item(None, "again")).await;
        let leased = producer.must_get(&queue, if dies { Duration::from_secs(1) } else { LONG }).await;
        let wait = waits(LONG);
        pause(Duration::from_millis(100)).await;
        if !dies {
            let nack = Nack {
                lease: lease_of(&leased),
                delay: Some(NO_WAIT),
                reason: String::new(),
                without_attempt: false,
                is_dead: false,
                details: None,
            };
            assert_eq!(producer.nack(&queue, nack).await.unwrap().unwrap(), Settled::Done);
        }
        let got = came(wait, if dies { "what ran out" } else { "what was given back" }).await;
        assert_eq!((got.id, got.attempt), (leased.id, 2));
    }
    // Many consumers wait at both daemons, and each item wakes one of them.
    let all: Vec<_> = (0..20)
        .map(|number| {
            let caller = if number % 2 == 0 { &consumer } else { &producer }.clone();
            let queue = queue.clone();
            beside(async move {
                let got = caller.must_get(&queue, LONG).await;
                caller.must_ack(&queue, &got).await;
                got.id
            })
        })
        .collect();
    pause(Duration::from_millis(100)).await;
    for number in 0..20 {
        producer.must_put(&queue, item(Some(id(&number.to_string())), "each")).await;
    }
    let mut times = BTreeMap::new();
    for waits in all {
        *times.entry(in_time("one for each", waits).await.unwrap()).or_insert(0) += 1;
    }
    assert!(times.len() == 20 && times.values().all(|times| *times == 1), "{times:?}");
}
