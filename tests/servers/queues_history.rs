//! Queues on real servers that are killed, frozen and emptied, with daemons that die: every item is
//! accounted for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use futures::future::join_all;
use harness::local::{CALL, CallResult, Caller, LocalDaemon, lease_of, settings, until_all_count};
use harness::redis_server::{Data, RedisServer, servers};
use harness::waiting::{beside, pause};
use majorityd::config::Settings;
use majorityd::consensus::register::RegisterError;
use majorityd::queue::{Extended, ItemState, Nack, QueueError, QueueOptionsPatch, Reserved, Settled};
use majorityd::runtime::Moment;
use majorityd::types::ids::{ItemId, LeaseId, QueueName};
use majorityd::types::token::Token;

use super::queues::{id, item, queue, text};

const PRODUCERS: u64 = 4;
const CONSUMERS: u64 = 6;
/// Short, so that items of dead consumers return soon.
const LEASE: Duration = Duration::from_millis(1_500);
/// How long a server is frozen.
const AWAY: Duration = Duration::from_millis(1_500);

/// Whether a put created its item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PutState {
    #[default]
    Nothing,
    Unknown,
    Done,
}

/// What is known about one item. Items are identified by their text, because the id is unknown if a
/// put has an unknown outcome.
#[derive(Debug, Default)]
struct ItemRecord {
    put: PutState,
    /// All ids under which the item was delivered.
    ids: BTreeSet<ItemId>,
    /// Puts that were answered with "new item".
    puts: u32,
    lease: Option<(LeaseId, Moment)>,
    token: Token,
    attempt: u32,
    /// Acks that were answered with "done".
    acks: u32,
    /// An ack had an unknown outcome.
    in_doubt: bool,
    /// Acks without an answer yet. They may have taken effect.
    under_way: u32,
}

/// Answers to all clients, checked as they arrive.
#[derive(Default)]
struct Ledger {
    records: Mutex<BTreeMap<String, ItemRecord>>,
    failed: Mutex<BTreeMap<String, u32>>,
}

/// Whether nothing happened or the outcome is unknown. Node failures may cause no other error.
fn put_state_of(error: &QueueError) -> PutState {
    match error {
        QueueError::Register(RegisterError::OutcomeUnknown) => PutState::Unknown,
        QueueError::Register(
            RegisterError::NoQuorum { .. }
            | RegisterError::DeadlineExceeded { .. }
            | RegisterError::Overloaded { .. },
        ) => PutState::Nothing,
        other => panic!("unexpected error: {other:?}"),
    }
}

impl Ledger {
    fn tell<T>(&self, text: &str, tell: impl FnOnce(&mut ItemRecord) -> T) -> T {
        tell(self.records.lock().unwrap().entry(text.to_owned()).or_default())
    }

    /// Outcome of a failed call; `error` is `None` if the daemon died.
    fn failed(&self, call: &str, error: Option<&QueueError>) -> PutState {
        let state = error.map_or(PutState::Unknown, put_state_of);
        let words = format!("{call}, {state:?}");
        *self.failed.lock().unwrap().entry(words).or_default() += 1;
        state
    }

    /// A consumer got a lease.
    fn delivered(&self, now: Moment, item: &Reserved) {
        self.tell(&text(item), |record| {
            record.ids.insert(item.id.clone());
            assert_eq!(record.ids.len(), 1, "one put made two items: {record:?}");
            if item.valid_until <= now {
                // The answer came after the lease expired, so another consumer may already have the
                // item, or have finished it.
                return;
            }
            assert_eq!(record.acks, 0, "an acked item was delivered again: {item:?}, {record:?}");
            assert!(item.token > record.token, "the fencing token did not grow: {item:?}, {record:?}");
            assert!(item.attempt > record.attempt, "the attempt counter did not grow: {item:?}, {record:?}");
            if let Some((_, until)) = record.lease {
                assert!(
                    until <= now,
                    "two leases at a time, for {:?}: {item:?}, {record:?}",
                    until.since(now)
                );
            }
            record.lease = Some((item.lease_id, item.valid_until));
            (record.token, record.attempt) = (item.token, item.attempt);
        });
    }

    /// The holder relies on its lease until another moment.
    fn holds_until(&self, item: &Reserved, until: Moment) {
        self.tell(&text(item), |record| {
            if let Some(lease) = record.lease.as_mut().filter(|(lease_id, _)| *lease_id == item.lease_id) {
                lease.1 = until;
            }
        });
    }
}

/// The running daemons.
#[derive(Clone)]
struct Daemons(Arc<RwLock<Vec<LocalDaemon>>>);

impl Daemons {
    async fn start(settings: &Settings, count: usize) -> Self {
        let daemons = join_all((0..count).map(|_| LocalDaemon::start(settings, 1))).await;
        Self(Arc::new(RwLock::new(daemons)))
    }

    /// One of the daemons, in turn.
    fn get(&self, turn: u64) -> Caller {
        let daemons = self.0.read().unwrap();
        daemons[turn as usize % daemons.len()].caller()
    }

    /// Kills a daemon and starts another one.
    async fn replace(&self, at: usize, settings: &Settings) {
        drop(self.0.write().unwrap().remove(at));
        let new = LocalDaemon::start(settings, 1).await;
        self.0.write().unwrap().insert(at, new);
    }
}

/// State shared by all clients.
#[derive(Clone)]
struct Scene {
    queue: QueueName,
    daemons: Daemons,
    ledger: Arc<Ledger>,
    /// Producers stop.
    put_up: Arc<AtomicBool>,
    /// Consumers stop.
    over: Arc<AtomicBool>,
}

impl Scene {
    /// Puts single items and batches until reported to stop.
    async fn produce(self, number: u64) {
        for turn in 0.. {
            if self.put_up.load(Ordering::Relaxed) {
                return;
            }
            let texts = (0..1 + turn % 3).map(|place| format!("{number}-{turn}-{place}"));
            if (turn + number).is_multiple_of(2) {
                self.put_by_id(turn, &texts.collect::<Vec<_>>()).await;
            } else {
                self.put_once(turn, &texts.collect::<Vec<_>>()).await;
            }
            pause(Duration::from_millis(10)).await;
        }
    }

    /// Puts items with ids, and repeats at one daemon after the other until all are acknowledged.
    async fn put_by_id(&self, turn: u64, texts: &[String]) {
        let mut open = texts.to_vec();
        texts.iter().for_each(|text| self.ledger.tell(text, |record| record.put = PutState::Unknown));
        for again in turn.. {
            let items = open.iter().map(|text| item(Some(id(text)), text)).collect();
            let Some(Ok(puts)) = self.daemons.get(again).put(&self.queue, items).await else { continue };
            let mut left = Vec::new();
            for (text, put) in open.into_iter().zip(puts) {
                match put {
                    Ok(put) => self.ledger.tell(&text, |record| {
                        record.put = PutState::Done;
                        record.puts += u32::from(!put.duplicate);
                        assert!(record.puts <= 1, "put anew for a second time: {record:?}");
                    }),
                    Err(error) => {
                        self.ledger.failed("put with an id", Some(&error));
                        left.push(text);
                    }
                }
            }
            if left.is_empty() {
                return;
            }
            open = left;
        }
    }

    /// Puts items without ids, once.
    async fn put_once(&self, turn: u64, texts: &[String]) {
        texts.iter().for_each(|text| self.ledger.tell(text, |record| record.put = PutState::Unknown));
        let items = texts.iter().map(|text| item(None, text)).collect();
        let reported = self.daemons.get(turn).put(&self.queue, items).await;
        let fates: Vec<(PutState, Option<ItemId>)> = match reported {
            Some(Ok(puts)) => puts
                .into_iter()
                .map(|put| match put {
                    Ok(put) => (PutState::Done, Some(put.id)),
                    Err(error) => (self.ledger.failed("put", Some(&error)), None),
                })
                .collect(),
            // The whole call failed: nothing was put.
            Some(Err(error)) => {
                self.ledger.failed("put", Some(&error));
                vec![(PutState::Nothing, None); texts.len()]
            }
            None => vec![(self.ledger.failed("put", None), None); texts.len()],
        };
        for (text, (state, id)) in texts.iter().zip(fates) {
            self.ledger.tell(text, |record| {
                record.put = state;
                record.ids.extend(id);
                assert!(record.ids.len() <= 1, "one put made two items: {record:?}");
            });
        }
    }

    /// Reserves items and processes them in different ways until reported to stop.
    async fn consume(self, number: u64) {
        let (mut count, mut work) = (number, Vec::new());
        for turn in number.. {
            if self.over.load(Ordering::Relaxed) {
                break;
            }
            let caller = self.daemons.get(turn);
            let wait = Duration::from_millis(300);
            let items = match caller.reserve(&self.queue, 1 + (turn % 4) as usize, LEASE, wait).await {
                Some(Ok(items)) => items,
                Some(Err(error)) => {
                    self.ledger.failed("reserve", Some(&error));
                    continue;
                }
                None => {
                    self.ledger.failed("reserve", None);
                    continue;
                }
            };
            let now = caller.now();
            items.iter().for_each(|item| self.ledger.delivered(now, item));
            for item in items {
                count += 1;
                let scene = self.clone();
                work.push(beside(async move { scene.work(count, item).await }));
            }
        }
        join_all(work).await.into_iter().for_each(|work| work.unwrap());
    }

    async fn work(&self, turn: u64, item: Reserved) {
        match turn % 12 {
            // The consumer dies with the item.
            3 => {}
            5 | 9 => self.give_back(turn, &item).await,
            7 => {
                pause(LEASE / 3).await;
                if self.extend(turn, &item).await {
                    pause(LEASE / 2).await;
                    self.ack(turn, &item).await;
                }
            }
            // Longer than the lease, so another consumer may have had the item by then.
            11 => {
                pause(LEASE * 2).await;
                self.ack(turn, &item).await;
            }
            _ => self.ack(turn, &item).await,
        }
    }

    async fn give_back(&self, turn: u64, item: &Reserved) {
        let caller = self.daemons.get(turn);
        let delay = Duration::from_millis(turn * 37 % 300);
        let nack = Nack {
            lease: lease_of(item),
            delay: Some(delay),
            reason: "not now".into(),
            without_attempt: false,
        };
        // Recorded before the nack is sent, because the next consumer may get the item before the
        // answer arrives.
        self.ledger.holds_until(item, caller.now());
        match caller.nack(&self.queue, nack).await {
            Some(Ok(Settled::Done | Settled::LeaseLost | Settled::AlreadyDone(_))) => {}
            Some(Ok(other)) => panic!("{other:?} to a nack of {item:?}"),
            Some(Err(error)) => drop(self.ledger.failed("nack", Some(&error))),
            None => drop(self.ledger.failed("nack", None)),
        }
    }

    /// Extends the lease. Returns whether the consumer still has the item.
    async fn extend(&self, turn: u64, item: &Reserved) -> bool {
        let (caller, queue, lease) = (self.daemons.get(turn), self.queue.clone(), lease_of(item));
        let deadline = caller.now() + CALL;
        let extended = caller
            .call(|queues| async move { queues.extend(&queue, vec![lease], None, deadline).await.remove(0) })
            .await;
        match extended {
            Some(Ok(Extended::Until { valid_until, .. })) => {
                self.ledger.holds_until(item, valid_until);
                true
            }
            Some(Ok(Extended::Lost(Settled::LeaseLost | Settled::AlreadyDone(_)))) => false,
            Some(Ok(other)) => panic!("{other:?} to an extension of {item:?}"),
            Some(Err(error)) => {
                self.ledger.failed("extend", Some(&error));
                false
            }
            None => {
                self.ledger.failed("extend", None);
                false
            }
        }
    }

    /// Acks and repeats at one daemon after the other until the outcome is known.
    async fn ack(&self, turn: u64, item: &Reserved) {
        let text = text(item);
        for again in turn.. {
            self.ledger.tell(&text, |record| record.under_way += 1);
            let reported: CallResult<Settled> =
                self.daemons.get(again).ack(&self.queue, lease_of(item)).await;
            let settled = match reported {
                Some(Ok(settled)) => settled,
                Some(Err(error)) => {
                    let state = self.ledger.failed("ack", Some(&error));
                    self.ledger.tell(&text, |record| {
                        record.under_way -= 1;
                        record.in_doubt |= state == PutState::Unknown;
                    });
                    continue;
                }
                None => {
                    self.ledger.failed("ack", None);
                    self.ledger.tell(&text, |record| {
                        record.under_way -= 1;
                        record.in_doubt = true;
                    });
                    continue;
                }
            };
            return self.ledger.tell(&text, |record| {
                record.under_way -= 1;
                match settled {
                    Settled::Done => {
                        record.acks += 1;
                        assert_eq!(record.acks, 1, "the item was done twice: {item:?}, {record:?}");
                    }
                    Settled::AlreadyDone(_) => {
                        let acked = record.acks > 0 || record.in_doubt || record.under_way > 0;
                        assert!(acked, "the item is done, but no client acked it: {item:?}, {record:?}");
                    }
                    Settled::LeaseLost => {}
                    Settled::Buried | Settled::NoSuchItem => {
                        panic!("{settled:?} to an ack of {item:?}, {record:?}")
                    }
                }
            });
        }
    }

    /// Reserves and acks all remaining items, until none has arrived for several lease times.
    async fn drain(&self) {
        let mut quiet = 0;
        for turn in 0.. {
            let caller = self.daemons.get(turn);
            let items = caller.reserve(&self.queue, 100, LEASE, LEASE * 2).await.unwrap().unwrap();
            quiet = if items.is_empty() { quiet + 1 } else { 0 };
            if quiet == 3 {
                return;
            }
            let now = caller.now();
            items.iter().for_each(|item| self.ledger.delivered(now, item));
            join_all(items.iter().map(|item| self.ack(turn, item))).await;
        }
    }

    /// Kills, freezes and empties one server after the other, and sometimes kills a daemon.
    async fn harass(&self, servers: &mut [RedisServer], settings: &Settings) {
        for (at, server) in servers.iter_mut().enumerate() {
            server.freeze();
            pause(AWAY).await;
            server.thaw();
            self.daemons.replace(at, settings).await;
            for data in [Data::Kept, Data::Wiped] {
                server.restart(data);
                until_all_count(settings).await;
            }
            server.flushall();
            until_all_count(settings).await;
        }
    }

    /// Checks the final state of every item.
    async fn judge(&self) {
        let records = std::mem::take(&mut *self.ledger.records.lock().unwrap());
        let mut counts = BTreeMap::new();
        for (text, record) in &records {
            let is_done = match record.ids.first() {
                Some(id) => {
                    let (queue, id, caller) = (self.queue.clone(), id.clone(), self.daemons.get(0));
                    let deadline = caller.now() + CALL;
                    let view = caller
                        .call(|queues| async move { queues.get_item(&queue, &id, deadline).await })
                        .await;
                    let view = view.unwrap().unwrap_or_else(|error| panic!("{text}: {error}, {record:?}"));
                    assert_eq!(view.state, ItemState::Done, "{text}: {view:?}, {record:?}");
                    true
                }
                None => false,
            };
            let is_settled = record.acks == 1 || record.acks == 0 && record.in_doubt;
            assert!(!is_done || is_settled, "{text} is done, but no client acked it: {record:?}");
            match record.put {
                PutState::Done => assert!(is_done, "{text} was put, and is nowhere: {record:?}"),
                PutState::Nothing => assert!(!is_done, "{text} was not put, and is there: {record:?}"),
                PutState::Unknown => {}
            }
            let words = match record.put {
                PutState::Done => "known to be put",
                PutState::Nothing => "known not to be put",
                PutState::Unknown if is_done => "unknown, and there",
                PutState::Unknown => "unknown, and not there",
            };
            *counts.entry(words).or_insert(0) += 1;
        }
        let attempts: u32 = records.values().map(|record| record.attempt.saturating_sub(1)).sum();
        println!("items: {counts:?}, {attempts} attempts that came to nothing");
        println!("calls that failed: {:?}", self.ledger.failed.lock().unwrap());
        assert!(counts["known to be put"] > 100, "{counts:?}");
    }
}

/// All mechanisms. `ROUNDS=20` runs this for some minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_item_is_done_once_during_failures() {
    let rounds: usize = std::env::var("ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for _ in 0..rounds {
        let mut servers = servers(3);
        let settings = settings(&servers);
        let daemons = Daemons::start(&settings, 3).await;
        let queue = queue("accounts");
        let patch = QueueOptionsPatch {
            max_attempts: Some(0),
            done_retention: Some(Duration::from_secs(3_600)),
            ..QueueOptionsPatch::default()
        };
        daemons.get(0).configure(&queue, patch).await;
        let scene =
            Scene { queue, daemons, ledger: Arc::default(), put_up: Arc::default(), over: Arc::default() };
        let producers: Vec<_> = (0..PRODUCERS).map(|number| beside(scene.clone().produce(number))).collect();
        let consumers: Vec<_> = (0..CONSUMERS).map(|number| beside(scene.clone().consume(number))).collect();
        scene.harass(&mut servers, &settings).await;
        scene.put_up.store(true, Ordering::Relaxed);
        join_all(producers).await.into_iter().for_each(|producer| producer.unwrap());
        scene.over.store(true, Ordering::Relaxed);
        join_all(consumers).await.into_iter().for_each(|consumer| consumer.unwrap());
        scene.drain().await;
        scene.judge().await;
    }
}
