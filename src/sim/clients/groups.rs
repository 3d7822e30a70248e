//! Clients of a queue with groups. Producers give up their calls, and repeat them at other daemons while they
//! still run. Consumers let items die, and an operator redrives and removes them. [`GroupNotes`] checks what
//! they see.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::{FutureExt, future};
use majorityd_engine::queue::{
    ItemContent, ItemListRequest, ItemState, ItemView, Leased, Nack, NewItem, QueueError, QueueOptionsPatch,
    Queues, Settled,
};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{GroupName, ItemId, QueueName};
use parking_lot::Mutex;

use super::locks::LockClients;
use super::queues::{SimQueueClient, insist};
use crate::invariants::groups::{GroupItem, GroupNotes};
use crate::world::ENVIRONMENT;

/// First number for these clients.
const CLIENTS: u32 = 550;
const PRODUCERS: u32 = 2;
/// The calls of each producer during the faults, and afterwards.
const CALLS: [u32; 2] = [6, 3];
/// For how long a producer repeats a put.
const REPEATS_FOR: Duration = Duration::from_secs(12);
/// Longer than that and the longest deadline together, so that every repeat finds its ids known.
const RETENTION: Duration = Duration::from_secs(45);
const SECOND: Duration = Duration::from_secs(1);

/// What these clients share.
pub struct Groups {
    clients: Arc<LockClients>,
    notes: Mutex<GroupNotes>,
    producing: AtomicU32,
    is_over: AtomicBool,
}

fn queue() -> QueueName {
    QueueName::parse("ordered").expect("a good name")
}

fn id(number: usize) -> ItemId {
    ItemId::parse(&number.to_string()).expect("a good id")
}

fn number(id: &ItemId) -> usize {
    id.as_str().parse().expect("a producer put it")
}

async fn list(queues: Queues, state: ItemState, deadline: Moment) -> Result<Vec<ItemView>, QueueError> {
    let queue = queue();
    let bytes_max = usize::MAX;
    let request =
        ItemListRequest { queue, state, page_size: 500, after: None, bytes_max, with_payloads: false };
    Ok(queues.list_items(&request, deadline).await?.items)
}

impl Groups {
    /// No client runs yet.
    pub fn new(clients: &Arc<LockClients>) -> Arc<Self> {
        let notes = Mutex::default();
        let producing = PRODUCERS.into();
        let is_over = false.into();
        Arc::new(Self { clients: clients.clone(), notes, producing, is_over })
    }

    /// Creates the queue, and starts the clients.
    pub async fn start(self: Arc<Self>) {
        let clients = &self.clients;
        let LockClients { world, judge, daemons, options, .. } = &**clients;
        let patch = QueueOptionsPatch {
            max_attempts: Some(2),
            done_retention: Some(RETENTION),
            ..Default::default()
        };
        insist(clients, |daemon, deadline| async move {
            daemon.workflows.configure_queue(&queue(), patch, deadline).await
        })
        .await;
        let consumers = if options.has_crowd { options.daemons as u32 } else { 2 };
        for at in 0..PRODUCERS + 2 + consumers {
            let client = SimQueueClient::new(world, CLIENTS + at, judge, daemons, &options.queues);
            let task = match at.checked_sub(PRODUCERS) {
                None => self.clone().produce(client, at.into()).boxed(),
                Some(0) => self.clone().operate(client).boxed(),
                Some(1) => self.clone().watch(client).boxed(),
                Some(_) => self.clone().consume(client).boxed(),
            };
            world.spawn(ENVIRONMENT, task);
        }
    }

    /// Waits until the queue is empty, checks the notes, and deletes the queue.
    pub async fn finish(self: Arc<Self>) {
        let mut empty = 0;
        while empty < 2 {
            self.clients.world.sleep(2 * SECOND).await;
            let is_put = self.producing.load(Ordering::Relaxed) == 0;
            let view = insist(&self.clients, |daemon, deadline| async move {
                daemon.queues.get(&queue(), deadline).await
            });
            empty = if view.await.counts.alive() == 0 && is_put { empty + 1 } else { 0 };
        }
        self.is_over.store(true, Ordering::Relaxed);
        self.clients.judge.expect(self.notes.lock().judge());
        insist(&self.clients, |daemon, deadline| async move {
            daemon.queues.delete(&queue(), deadline).await.map(drop).or_else(|error| match error {
                QueueError::NoSuchQueue { .. } => Ok(()),
                error => Err(error),
            })
        })
        .await;
    }

    fn is_calm(&self) -> bool {
        self.clients.faults_over.load(Ordering::Relaxed)
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    async fn produce(self: Arc<Self>, mut client: SimQueueClient, producer: u64) {
        let mut other = client.twin();
        for call in 0..CALLS[0] + CALLS[1] {
            client.rest(if call < CALLS[0] { self.clients.options.faults_for / 3 } else { 4 * SECOND }).await;
            while call >= CALLS[0] && !self.is_calm() {
                client.world.sleep(SECOND).await;
            }
            let first = self.notes.lock().items.len();
            let group = 2 * producer + client.random.below(2);
            let mut left = first..first + [1, 1, 2, 4, 10][client.random.index(5)];
            self.notes
                .lock()
                .items
                .resize(left.end, GroupItem { group, call: first, ..GroupItem::default() });
            let until = client.world.now() + REPEATS_FOR;
            while client.world.now() < until {
                let repeat = async {
                    if other.random.chance(50) {
                        other.rest(Duration::from_millis(10)).await;
                        self.put(&mut other, left.clone()).await;
                    }
                };
                future::join(self.put(&mut client, left.clone()), repeat).await;
                let open = left.clone().find(|number| !self.notes.lock().items[*number].is_put);
                let Some(open) = open.filter(|_| client.random.chance(75)) else { break };
                left.start = if client.random.chance(50) { open } else { left.start };
                client.rest(3 * SECOND).await;
            }
        }
        self.producing.fetch_sub(1, Ordering::Relaxed);
    }

    async fn put(&self, client: &mut SimQueueClient, numbers: Range<usize>) {
        let Some(daemon) = client.daemon().await else { return };
        let item = |number: usize| {
            let noted = &mut self.notes.lock().items[number];
            noted.tries += 1;
            let group = GroupName::parse(&noted.group.to_string()).ok();
            NewItem {
                id: Some(id(number)),
                content: ItemContent { group, ..Default::default() },
                delay: Duration::ZERO,
            }
        };
        let items = numbers.clone().map(item).collect();
        let deadline = client.deadline(&daemon);
        let answer =
            client.call(&daemon, |queues| async move { queues.put(&queue(), items, deadline).await }).await;
        client.log(format_args!("puts {numbers:?} into a group: {answer:?}"));
        let results = answer.map(|answer| answer.unwrap_or_else(|error| vec![Err(error); numbers.len()]));
        for (number, result) in numbers.zip(results.unwrap_or_default()) {
            let noted = &mut self.notes.lock().items[number];
            noted.is_put |= result.is_ok();
            noted.tries -= u32::from(result.is_err_and(|error| !error.is_outcome_unknown()));
            if noted.tries == 0 && noted.is_delivered {
                client
                    .judge
                    .violated(format!("item {number} was delivered, but each of its puts has failed"));
            }
        }
    }

    async fn consume(self: Arc<Self>, mut client: SimQueueClient) {
        while self.goes_on() {
            let Some((item, until)) = client.reserve_one(queue()).await else { continue };
            let number = number(&item.id);
            let now = client.world.now();
            if until <= now {
                continue;
            }
            client.log(format_args!("has item {number} of a group"));
            client.judge.expect(self.notes.lock().delivered(number, until, now));
            client.rest(Duration::from_millis(200)).await;
            let Some(daemon) = client.daemon().await else { continue };
            self.notes.lock().items[number].held_until = Moment::ZERO;
            let lease = Leased { id: item.id, lease_id: item.lease_id };
            let deadline = client.deadline(&daemon);
            match client.random.below(20) {
                0 => {}
                1..=4 => {
                    let nack = Nack {
                        lease,
                        delay: Some(Duration::ZERO),
                        reason: String::new(),
                        without_attempt: false,
                        is_dead: client.random.chance(15),
                        details: None,
                    };
                    client
                        .call(
                            &daemon,
                            |queues| async move { queues.nack(&queue(), vec![nack], deadline).await },
                        )
                        .await;
                }
                _ => {
                    let ack = client.call(&daemon, |queues| async move {
                        queues.ack(&queue(), vec![lease], deadline).await
                    });
                    let is_acked = matches!(ack.await.as_deref(), Some([Ok(Settled::Done)]));
                    self.notes.lock().items[number].is_acked |= is_acked;
                }
            }
        }
    }

    /// Redrives dead items. Now and then cancels an item, or purges many.
    async fn operate(self: Arc<Self>, mut client: SimQueueClient) {
        while self.goes_on() {
            client.rest(6 * SECOND).await;
            let Some(daemon) = client.daemon().await else { continue };
            let deadline = client.deadline(&daemon);
            let count = self.notes.lock().items.len();
            match client.random.below(20) {
                0..=2 if count > 0 => {
                    let number = count - 1 - client.random.index(count.min(10));
                    client.log(format_args!("cancels item {number} of a group"));
                    self.notes.lock().items[number].is_removed = true;
                    let ids = vec![id(number)];
                    client
                        .call(
                            &daemon,
                            |queues| async move { queues.cancel(&queue(), ids, false, deadline).await },
                        )
                        .await;
                }
                3 => {
                    let state =
                        [ItemState::Ready, ItemState::Blocked, ItemState::Dead][client.random.index(3)];
                    client.log(format_args!("purges the {state:?} items of groups"));
                    client
                        .call(
                            &daemon,
                            |queues| async move { queues.purge(&queue(), &[state], deadline).await },
                        )
                        .await;
                    self.notes.lock().items.iter_mut().for_each(|item| item.is_removed = true);
                }
                _ => {
                    let dead = client.call(&daemon, |queues| list(queues, ItemState::Dead, deadline)).await;
                    let ids: Vec<_> =
                        dead.and_then(Result::ok).into_iter().flatten().map(|item| item.id).collect();
                    if !ids.is_empty() {
                        client.log(format_args!("redrives {ids:?} of groups"));
                        ids.iter().for_each(|id| self.notes.lock().items[number(id)].is_redriven = true);
                        let deadline = client.deadline(&daemon);
                        client
                            .call(
                                &daemon,
                                |queues| async move { queues.redrive(&queue(), &ids, deadline).await },
                            )
                            .await;
                    }
                }
            }
        }
    }

    /// After the faults, looks for groups that stand still.
    async fn watch(self: Arc<Self>, mut client: SimQueueClient) {
        while self.goes_on() {
            client.world.sleep(SECOND).await;
            let Some(daemon) = client.daemon().await.filter(|_| self.is_calm()) else { continue };
            let queues = daemon.queues.clone();
            let deadline = daemon.now() + SECOND;
            let lists = daemon.call(async move {
                let blocked = list(queues.clone(), ItemState::Blocked, deadline)
                    .await
                    .ok()
                    .filter(|all| !all.is_empty())?;
                let others =
                    [ItemState::Ready, ItemState::Leased].map(|state| list(queues.clone(), state, deadline));
                Some((blocked, future::try_join_all(others).await.ok()?.concat()))
            });
            let (blocked, with_turn) = lists.await.flatten().unwrap_or_default();
            let mut notes = self.notes.lock();
            let of = |item: &ItemView| (notes.items[number(&item.id)].group, number(&item.id));
            let mut groups: BTreeMap<_, _> = blocked.iter().rev().map(of).collect();
            with_turn.iter().for_each(|item| _ = groups.remove(&of(item).0));
            client.judge.expect(notes.without_turn(groups, client.world.now()));
        }
    }
}
