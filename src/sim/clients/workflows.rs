//! Clients of groups, limits, effects and a schedule. Each ack of the queue `flow` adds one to a counter and
//! puts an item into `flow-out`, as the schedule does. [`WorkflowNotes`] checks what they see.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{FutureExt, future};
use majorityd_engine::kv::Write;
use majorityd_engine::queue::{
    Extended, ItemContent, Leased, Nack, NewItem, QueueError, QueueOptions, QueueOptionsPatch, Reserved,
    Settled,
};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{GroupName, Key, QueueName, ScheduleName};
use majorityd_engine::types::kind::{KIND_GROUP, KIND_ITEM, KIND_LIMITER, KIND_SCHEDULE};
use majorityd_engine::workflow::{AckEffect, ScheduleSpec, Timing, WorkflowError};
use parking_lot::Mutex;

use super::locks::LockClients;
use super::queues::{SimQueueClient, WAIT, insist};
use crate::invariants::workflows::{EVERY, NotedDelivery, NotedJob, WorkflowNotes};
use crate::world::ENVIRONMENT;
use crate::world::host::Host;

/// First number for these clients.
const CLIENTS: u32 = 500;
/// The start of the lease ids that are counted in a share of the limits.
const SHARE_MARK: &str = "5aa7e1";

/// What these clients share.
pub struct Workflows {
    clients: Arc<LockClients>,
    patch: QueueOptionsPatch,
    /// Many items come at once and take no time, so that daemons ask for shares of the limits.
    is_busy: bool,
    notes: Mutex<WorkflowNotes>,
    is_over: AtomicBool,
}

fn flow() -> QueueName {
    QueueName::parse("flow").expect("a good name")
}

fn out() -> QueueName {
    QueueName::parse("flow-out").expect("a good name")
}

fn counter() -> Key {
    Key::parse("flow-counter").expect("a good name")
}

fn schedule() -> ScheduleName {
    ScheduleName::parse("flow-tick").expect("a good name")
}

fn item(payload: impl ToString, group: Option<u64>) -> NewItem {
    let group = group.map(|group| GroupName::parse(&group.to_string()).expect("a good name"));
    NewItem {
        id: None,
        content: ItemContent { payload: payload.to_string().into(), group, ..ItemContent::default() },
        delay: Duration::ZERO,
    }
}

fn number(bytes: &[u8]) -> Option<usize> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn lease_of(item: &Reserved) -> Leased {
    Leased { id: item.id.clone(), lease_id: item.lease_id }
}

/// Whether a call that failed has happened; `None` if that is unknown.
fn has_happened(error: &QueueError) -> Option<bool> {
    (!error.is_outcome_unknown()).then_some(false)
}

impl Workflows {
    /// Draws the settings of the queue.
    pub fn new(clients: &Arc<LockClients>) -> Arc<Self> {
        let mut random = clients.world.fork();
        let is_busy = clients.options.has_crowd || clients.options.daemons > 1 && random.chance(20);
        let scale = if is_busy { 3 } else { 1 };
        let notes = WorkflowNotes { skips_overlapping: random.chance(40), ..WorkflowNotes::default() };
        let patch = QueueOptionsPatch {
            max_attempts: Some(0),
            done_retention: Some(Duration::from_secs(random.below(2))),
            max_in_flight: Some([0, 0, 1, 2][random.index(4)].max(u32::from(is_busy)) * scale),
            rate_limit: Some([0, 0, 3][random.index(3)] * scale * scale),
            rate_period: Some(Duration::from_secs(2)),
            ..QueueOptionsPatch::default()
        };
        clients
            .judge
            .log(format_args!("workflows: {patch:?}, busy: {is_busy}, skips: {}", notes.skips_overlapping));
        Arc::new(Self {
            clients: clients.clone(),
            patch,
            is_busy,
            notes: Mutex::new(notes),
            is_over: AtomicBool::new(false),
        })
    }

    /// Creates the queues and the schedule, and starts the clients.
    pub async fn start(self: Arc<Self>) {
        let unlimited = QueueOptionsPatch { max_in_flight: None, rate_limit: None, ..self.patch.clone() };
        for (queue, patch) in [(flow(), self.patch.clone()), (out(), unlimited)] {
            insist(&self.clients, move |daemon, deadline| async move {
                daemon.workflows.configure_queue(&queue, patch, deadline).await
            })
            .await;
        }
        let spec = ScheduleSpec {
            queue: out(),
            item: item("", None),
            timing: Timing::Every(Duration::from_secs(EVERY)),
            skips_missed: false,
            skips_overlapping: self.notes.lock().skips_overlapping,
        };
        insist(&self.clients, |daemon, deadline| async move {
            daemon.workflows.schedules.put(&schedule(), spec, deadline).await
        })
        .await;
        let LockClients { world, judge, daemons, options, .. } = &*self.clients;
        let consumers = if self.is_busy { options.daemons.max(8) as u32 } else { 4 };
        for at in 0..3 + consumers {
            let client = SimQueueClient::new(world, CLIENTS + at, judge, daemons, &options.queues);
            world.spawn(
                ENVIRONMENT,
                match at {
                    0 | 1 => self.clone().produce(client, at.into()).boxed(),
                    2 => self.clone().collect(client).boxed(),
                    _ => self.clone().consume(client).boxed(),
                },
            );
        }
    }

    /// Waits until the nodes have no records of workflows any more, and checks the notes.
    pub async fn finish(self: Arc<Self>, hosts: Vec<Arc<Host>>) {
        let LockClients { world, judge, .. } = &*self.clients;
        let runs = insist(&self.clients, |daemon, deadline| async move {
            daemon.workflows.schedules.pause(&schedule(), deadline).await
        })
        .await
        .runs;
        insist(&self.clients, |daemon, deadline| async move {
            gone(daemon.workflows.schedules.delete(&schedule(), deadline).await)
        })
        .await;
        // The limiter is in use for as long as consumers wait.
        while self.records(&hosts).iter().any(|(kind, _)| *kind != KIND_LIMITER) {
            world.sleep(WAIT).await;
        }
        self.is_over.store(true, Ordering::Relaxed);
        while !self.records(&hosts).is_empty() {
            world.sleep(WAIT).await;
        }
        let entry =
            insist(
                &self.clients,
                |daemon, deadline| async move { daemon.keys.get(&counter(), deadline).await },
            )
            .await;
        let count = entry.and_then(|entry| number(&entry.data)).unwrap_or(0);
        judge.log(format_args!("workflows: {count} acks, {runs} occurrences"));
        judge.expect(self.notes.lock().judge(count, runs));
        insist(&self.clients, |daemon, deadline| async move {
            daemon.keys.write(&counter(), Write::Delete { version: None }.into(), deadline).await
        })
        .await;
        for queue in [flow(), out()] {
            insist(&self.clients, move |daemon, deadline| async move {
                gone(daemon.queues.delete(&queue, deadline).await)
            })
            .await;
        }
    }

    /// The items, chores, groups, limiters and schedules that the nodes have for these clients.
    pub fn records(&self, hosts: &[Arc<Host>]) -> BTreeSet<(char, String)> {
        let of_kind =
            |kind| hosts.iter().flat_map(move |host| host.records(kind)).map(move |name| (kind, name));
        [KIND_ITEM, KIND_GROUP, KIND_LIMITER, KIND_SCHEDULE]
            .into_iter()
            .flat_map(of_kind)
            .filter(|(_, name)| !name.starts_with('q'))
            .collect()
    }

    /// Puts items of two groups of its own, and some without a group.
    async fn produce(self: Arc<Self>, mut client: SimQueueClient, producer: u64) {
        for _ in 0..8 {
            client.rest(self.clients.options.faults_for / 4).await;
            if self.clients.faults_over.load(Ordering::Relaxed) {
                return;
            }
            let Some(daemon) = client.daemon().await else { continue };
            let first = self.notes.lock().jobs.len();
            let mut items = Vec::new();
            for job in first..=first + client.random.index(if self.is_busy { 20 } else { 3 }) {
                let group = client
                    .random
                    .chance(if self.is_busy { 5 } else { 85 })
                    .then(|| 2 * producer + client.random.below(2));
                self.notes.lock().jobs.push(NotedJob { group, is_put: None });
                let mut item = item(job, group);
                item.content.priority = client.random.below(2) as i32;
                item.delay = Duration::from_millis(if client.random.chance(10) { 700 } else { 0 });
                items.push(item);
            }
            let count = items.len();
            let deadline = client.deadline(&daemon);
            let answer = client
                .call(&daemon, |queues| async move { queues.put(&flow(), items, deadline).await })
                .await;
            let results = answer.map(|answer| answer.unwrap_or_else(|error| vec![Err(error); count]));
            for (job, result) in (first..).zip(results.unwrap_or_default()) {
                let noted = &mut self.notes.lock().jobs[job];
                noted.is_put = result.as_ref().map_or_else(has_happened, |_| Some(true));
                client.log(format_args!("puts item {job} of group {:?}: {result:?}", noted.group));
            }
        }
    }

    async fn consume(self: Arc<Self>, mut client: SimQueueClient) {
        while !self.is_over.load(Ordering::Relaxed) {
            let asked = client.world.now();
            let Some((reserved, until)) = client.reserve_one(flow()).await else { continue };
            let job = number(&reserved.content.payload).expect("a producer put it");
            let lease = lease_of(&reserved);
            let delivery = self.notes.lock().deliveries.len();
            let share = if lease.lease_id.expose().starts_with(SHARE_MARK) { ", in a share" } else { "" };
            client.log(format_args!("has item {job} as delivery {delivery} until {until:?}{share}"));
            self.notes.lock().deliveries.push(NotedDelivery { job, asked, until, acks: 0, open_acks: 0 });
            self.relies(delivery, until);
            if client.random.chance(12) {
                client.rest(3 * reserved.ttl).await;
                self.extend(&mut client, delivery, lease.clone()).await;
            }
            client.rest(Duration::from_millis(if self.is_busy { 40 } else { 400 })).await;
            self.relies(delivery, Moment::ZERO);
            match client.random.below(20) {
                0 => {}
                1..=3 => nack(&mut client, lease).await,
                4..=7 => {
                    let mut other = client.twin();
                    future::join(
                        self.ack(&mut client, delivery, lease.clone()),
                        self.ack(&mut other, delivery, lease),
                    )
                    .await;
                }
                _ => self.ack(&mut client, delivery, lease).await,
            }
        }
    }

    fn relies(&self, delivery: usize, until: Moment) {
        let mut notes = self.notes.lock();
        notes.deliveries[delivery].until = until;
        self.clients.judge.expect(notes.check(
            delivery,
            &self.patch.applied_to(QueueOptions::default()),
            self.clients.world.now(),
        ));
    }

    async fn extend(&self, client: &mut SimQueueClient, delivery: usize, lease: Leased) {
        let Some(daemon) = client.daemon().await else { return };
        let deadline = client.deadline(&daemon);
        let answer = client
            .call(&daemon, |queues| async move {
                queues.extend(&flow(), vec![lease], None, None, deadline).await.remove(0)
            })
            .await;
        if let Some(Ok(Extended::Until { valid_until, .. })) = answer {
            let until = daemon.clock.global(valid_until);
            client.log(format_args!("extends delivery {delivery} until {until:?}"));
            self.relies(delivery, until);
        }
    }

    /// Acks once or more often, whatever the answer.
    async fn ack(&self, client: &mut SimQueueClient, delivery: usize, lease: Leased) {
        while let Some(daemon) = client.daemon().await {
            let put = AckEffect::Put(out(), item(delivery, client.random.chance(30).then_some(0)));
            let lease = lease.clone();
            let effects = vec![AckEffect::Increment(counter(), 1, None), put];
            let deadline = client.deadline(&daemon);
            self.notes.lock().deliveries[delivery].open_acks += 1;
            let workflows = daemon.workflows.clone();
            let answer = client
                .call(&daemon, |_| async move {
                    workflows.ack_then(&flow(), lease, effects, None, deadline).await
                })
                .await;
            client.log(format_args!("acks delivery {delivery}: {answer:?}"));
            let now = answer.and_then(|answer| match answer {
                Ok(acked) => Some(acked.settled == Settled::Done),
                Err(WorkflowError::Queue(error)) => has_happened(&error),
                Err(_) => Some(false),
            });
            {
                let noted = &mut self.notes.lock().deliveries[delivery];
                noted.open_acks -= u32::from(now.is_some());
                noted.acks += u32::from(now == Some(true));
            }
            if client.random.chance(if now.is_none() { 30 } else { 85 }) {
                return;
            }
        }
    }

    /// Takes the items that effects and the schedule have put.
    async fn collect(self: Arc<Self>, mut client: SimQueueClient) {
        while !self.is_over.load(Ordering::Relaxed) {
            let Some((item, _)) = client.reserve_one(out()).await else { continue };
            let id = item.id.to_string();
            let put = item.put_unix_ms;
            if let Some(delivery) = number(&item.content.payload) {
                self.notes.lock().effects.entry(delivery).or_default().insert((id, put));
            } else {
                // Its lease then expires, and the next occurrence may be due before that.
                let is_left = !self.clients.faults_over.load(Ordering::Relaxed) && client.random.chance(25);
                client.log(format_args!("has occurrence {id}; leaves it: {is_left}"));
                self.clients.judge.expect(self.notes.lock().note_occurrence(id, put, !is_left));
                if is_left {
                    continue;
                }
            }
            let Some(daemon) = client.daemon().await else { continue };
            let deadline = client.deadline(&daemon);
            client
                .call(
                    &daemon,
                    |queues| async move { queues.ack(&out(), vec![lease_of(&item)], deadline).await },
                )
                .await;
        }
    }
}

/// A removal has succeeded if there is nothing to remove.
fn gone<T>(result: Result<T, impl Into<WorkflowError>>) -> Result<(), WorkflowError> {
    match result.map_err(Into::into) {
        Ok(_)
        | Err(WorkflowError::Queue(QueueError::NoSuchQueue { .. }) | WorkflowError::NoSuchSchedule { .. }) => {
            Ok(())
        }
        Err(error) => Err(error),
    }
}

async fn nack(client: &mut SimQueueClient, lease: Leased) {
    let Some(daemon) = client.daemon().await else { return };
    let delay = Some(Duration::from_millis(300 * client.random.below(3)));
    let deadline = client.deadline(&daemon);
    let nack = Nack {
        lease,
        delay,
        reason: String::new(),
        without_attempt: client.random.chance(50),
        is_dead: false,
        details: None,
    };
    client.call(&daemon, |queues| async move { queues.nack(&flow(), vec![nack], deadline).await }).await;
}
