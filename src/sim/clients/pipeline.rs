//! [`Pipeline`]: jobs that move between two queues for ever, and slow clients that export them. Each complete export
//! must have all jobs. A job seldom evades the walks of all nodes, so the items that exist at its start count, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use majorityd_engine::backup::{BackupRecord, Selection};
use majorityd_engine::queue::{
    ItemContent, ItemState, Leased, NewItem, QueueError, QueueOptionsPatch, Reserved,
};
use majorityd_engine::types::ids::{ItemId, QueueName};
use majorityd_engine::types::kind::{KIND_ITEM, KIND_QUEUE};
use majorityd_engine::workflow::AckEffect;
use parking_lot::Mutex;

use super::locks::LockClients;
use super::queues::{SimQueueClient, WAIT, insist};
use crate::world::ENVIRONMENT;
use crate::world::host::Host;

/// First number for these clients.
const CLIENTS: u32 = 800;
const PREFIX: &str = "hop";
const JOBS: usize = 12;
const EXPORTERS: u32 = 3;
const WORKERS: u32 = 4;

/// What these clients share.
pub struct Pipeline {
    clients: Arc<LockClients>,
    /// The items that are known to exist, and whether a worker has begun to finish each.
    is_ending: Mutex<BTreeMap<ItemId, bool>>,
}

fn queue(number: u32) -> QueueName {
    QueueName::parse(&format!("{PREFIX}{}", number % 2)).expect("a good name")
}

fn item(id: Option<ItemId>, content: ItemContent) -> NewItem {
    NewItem { id, content, delay: Duration::ZERO }
}

impl Pipeline {
    /// Creates no data yet.
    pub fn new(clients: &Arc<LockClients>) -> Arc<Self> {
        Arc::new(Self { clients: clients.clone(), is_ending: Mutex::default() })
    }

    /// Puts the jobs, and starts the clients.
    pub async fn start(self: Arc<Self>) {
        let LockClients { world, judge, daemons, options, .. } = &*self.clients;
        for number in 0..2 {
            let done_retention = Some(Duration::from_secs(number.into()));
            let patch = QueueOptionsPatch { max_attempts: Some(0), done_retention, ..Default::default() };
            insist(&self.clients, move |daemon, deadline| async move {
                daemon.workflows.configure_queue(&queue(number), patch, deadline).await
            })
            .await;
        }
        for job in (0..JOBS).map(|job| job.to_string()) {
            let job =
                item(ItemId::parse(&job).ok(), ItemContent { payload: job.into(), ..Default::default() });
            self.is_ending.lock().extend(job.id.clone().map(|id| (id, false)));
            insist(&self.clients, |daemon, deadline| async move {
                daemon.queues.put(&queue(0), vec![job], deadline).await?.remove(0)
            })
            .await;
        }
        for number in CLIENTS..CLIENTS + EXPORTERS + WORKERS {
            let client = SimQueueClient::new(world, number, judge, daemons, &options.queues);
            judge.progress(|progress| progress.begin(number));
            world.spawn(ENVIRONMENT, self.clone().live(client).boxed());
        }
    }

    /// Deletes the queues, and waits until no export keeps an item any more.
    pub async fn finish(self: Arc<Self>, hosts: Vec<Arc<Host>>) {
        while !self.records(&hosts).is_empty() {
            for number in 0..2 {
                insist(&self.clients, move |daemon, deadline| async move {
                    match daemon.queues.delete(&queue(number), deadline).await {
                        Err(QueueError::NoSuchQueue { .. }) => Ok(0),
                        deleted => deleted,
                    }
                })
                .await;
            }
            self.clients.world.sleep(5 * WAIT).await;
        }
    }

    /// The items and settings that the nodes have for these clients.
    pub fn records(&self, hosts: &[Arc<Host>]) -> BTreeSet<String> {
        let of_kind = |kind| hosts.iter().flat_map(move |host| host.records(kind));
        of_kind(KIND_ITEM).chain(of_kind(KIND_QUEUE)).filter(|name| name.starts_with(PREFIX)).collect()
    }

    async fn live(self: Arc<Self>, mut client: SimQueueClient) {
        let until = client.world.now() + self.clients.options.faults_for;
        while client.world.now() < until && !self.clients.faults_over.load(Ordering::Relaxed) {
            if client.client < CLIENTS + EXPORTERS {
                self.export(&mut client).await;
            } else if let Some((job, _)) = client.reserve_one(queue(client.client)).await {
                self.is_ending.lock().entry(job.id.clone()).or_default();
                if client.random.chance(30) {
                    client.rest(Duration::from_secs(5)).await;
                }
                self.is_ending.lock().insert(job.id.clone(), true);
                move_job(&mut client, job).await;
            }
            client.rest(Duration::from_millis(500)).await;
        }
        client.judge.progress(|progress| progress.end(client.client));
    }

    async fn export(&self, client: &mut SimQueueClient) {
        let Some(daemon) = client.daemon().await else { return };
        let selection = Selection { queues: Some(PREFIX.to_owned()), ..Selection::default() };
        let mut records = daemon.backups().export(selection);
        let mut jobs = BTreeSet::new();
        let mut missing: BTreeSet<_> = self.is_ending.lock().keys().cloned().collect();
        let mut has_begun = false;
        loop {
            // The daemon reads on only when its client does.
            let Some((record, rest)) = daemon.call(async move { (records.next().await, records) }).await
            else {
                return;
            };
            records = rest;
            match record {
                Some(Ok(BackupRecord::Item(_, item))) if item.view.state != ItemState::Done => {
                    missing.remove(&item.view.id);
                    jobs.insert(item.view.content.payload);
                }
                // From now on, all daemons know of the export.
                Some(Ok(BackupRecord::Queue(..))) if !has_begun => {
                    has_begun = true;
                    missing.retain(|id| !self.is_ending.lock()[id]);
                    client.rest(Duration::from_secs(3)).await;
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => return client.log(format_args!("can't export: {error}")),
                None => break,
            }
            client.rest(Duration::from_millis(300)).await;
        }
        client.log(format_args!("has exported the jobs {jobs:?}"));
        if jobs.len() != JOBS {
            client.judge.violated(format!("a complete export has only the jobs {jobs:?} of {JOBS}"));
        } else if has_begun && !missing.is_empty() {
            client.judge.violated(format!("a complete export lacks the items {missing:?}"));
        }
    }
}

/// Puts the job into the other queue: as an effect of its ack, or before its ack.
async fn move_job(client: &mut SimQueueClient, job: Reserved) {
    let from = client.client;
    let Some(daemon) = client.daemon().await else { return };
    let lease = Leased { id: job.id.clone(), lease_id: job.lease_id };
    let next = item(None, job.content);
    let deadline = client.deadline(&daemon);
    let workflows = daemon.workflows.clone();
    if client.random.chance(70) {
        let effects = vec![AckEffect::Put(queue(from + 1), next)];
        client
            .call(&daemon, |_| async move {
                workflows.ack_then(&queue(from), lease, effects, None, deadline).await
            })
            .await;
        return;
    }
    let put = client
        .call(
            &daemon,
            |queues| async move { queues.put(&queue(from + 1), vec![next], deadline).await?.remove(0) },
        )
        .await;
    if let Some(Ok(_)) = put
        && let Some(daemon) = client.daemon().await
    {
        let deadline = client.deadline(&daemon);
        client
            .call(&daemon, |queues| async move { queues.ack(&queue(from), vec![lease], deadline).await })
            .await;
    }
}
