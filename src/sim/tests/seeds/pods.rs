//! [`Pods`]: daemons with a worker each, and one more that puts jobs. All times are virtual.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use majorityd_engine::node::embedded::StoredValue;
use majorityd_engine::queue::{ItemContent, Leased, NewItem, QueueOptionsPatch};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{ItemId, QueueName};
use parking_lot::Mutex;

use super::fleet::{Fleet, one_item};
use crate::world::daemon::{SimDaemon, TTL_MAX};
use crate::world::network::NetworkFaults;

pub const SECOND: Duration = Duration::from_secs(1);
pub const MS: Duration = Duration::from_millis(1);
/// The longest time between two polls, the time for which a poll leaves an item to others, and some round trips.
pub const POLL: Duration = Duration::from_millis(3_300);
pub const ROUND_TRIP: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(600);

pub struct Pods {
    pub fleet: Fleet,
    pub producer: Arc<SimDaemon>,
    pub workers: Vec<Arc<SimDaemon>>,
    jobs: Arc<Mutex<Jobs>>,
}

#[derive(Default)]
struct Jobs {
    /// When each one is due, by the world's clock.
    due: BTreeMap<ItemId, Moment>,
    deliveries: BTreeMap<ItemId, Delivery>,
}

/// The first delivery of a job.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub at: Moment,
    pub pod: usize,
}

/// The servers' work for one job or write, without their load at rest.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    pub batches: f64,
    pub hints: f64,
}

pub fn queue() -> QueueName {
    QueueName::parse("mail").expect("a good name")
}

impl Pods {
    /// The daemons serve, but have no workers yet.
    pub fn start(seed: u64, count: usize, patch: QueueOptionsPatch) -> Self {
        let network = NetworkFaults { one_way: Some(ROUND_TRIP / 2), ..Default::default() };
        let fleet = Fleet::on(seed, network, count + 1, |options| options.ttl_default = TTL_MAX);
        let serves = (0..90).any(|_| {
            fleet.pass(SECOND);
            fleet.is_healthy()
        });
        assert!(serves, "the cluster did not start");
        let mut workers = fleet.daemons.living();
        let producer = workers.remove(0);
        let pods = Self { fleet, producer, workers, jobs: Arc::default() };
        let daemon = pods.producer.clone();
        pods.at_producer(async move {
            let configured = daemon.workflows.configure_queue(&queue(), patch, daemon.now() + TIMEOUT).await;
            configured.expect("the cluster is healthy");
        });
        pods.fleet.pass(SECOND);
        pods
    }

    /// Pods that have come to rest, each with one worker whose jobs take no time.
    pub fn idle(count: usize) -> Self {
        Self::start(super::number("SIM_SEED", 1), count, QueueOptionsPatch::default())
            .with_workers(1, Duration::ZERO)
    }

    /// Gives each pod this many workers, and lets them come to rest.
    pub fn with_workers(self, count: usize, job_length: Duration) -> Self {
        for pod in 0..self.workers.len() {
            (0..count).for_each(|_| self.start_worker(pod, job_length));
        }
        self.fleet.pass(SECOND * 10);
        self
    }

    fn start_worker(&self, pod: usize, job_length: Duration) {
        let daemon = self.workers[pod].clone();
        let world = self.fleet.world.clone();
        let jobs = self.jobs.clone();
        let work = async move {
            loop {
                let request = one_item(queue(), TIMEOUT);
                let reserved = daemon.queues.reserve(request, daemon.now() + TIMEOUT).await;
                let Some(item) = reserved.ok().and_then(|mut items| items.pop()) else {
                    daemon.cluster.runtime.sleep(SECOND / 10).await;
                    continue;
                };
                jobs.lock().deliveries.entry(item.id.clone()).or_insert(Delivery { at: world.now(), pod });
                daemon.cluster.runtime.sleep(job_length).await;
                let lease = Leased { id: item.id, lease_id: item.lease_id };
                daemon.queues.ack(&queue(), vec![lease], daemon.now() + TIMEOUT).await;
            }
        };
        self.fleet.world.spawn(self.workers[pod].actor, work.boxed());
    }

    pub fn at_producer(&self, call: impl Future<Output = ()> + Send + 'static) {
        self.fleet.world.spawn(self.producer.actor, call.boxed());
    }

    /// Begins to put jobs with one call.
    pub fn put(&self, count: usize, delay: Duration) {
        let daemon = self.producer.clone();
        let jobs = self.jobs.clone();
        let due = self.fleet.world.now() + delay;
        self.at_producer(async move {
            let items = vec![NewItem { id: None, content: ItemContent::default(), delay }; count];
            let puts = daemon.queues.put(&queue(), items, daemon.now() + TIMEOUT).await;
            for put in puts.expect("the cluster is healthy") {
                jobs.lock().due.insert(put.expect("the cluster is healthy").id, due);
            }
        });
    }

    /// Forgets the jobs so far, and returns their deliveries with their delays.
    ///
    /// # Panics
    /// If a job has not been delivered.
    pub fn take_deliveries(&self) -> Vec<(Delivery, Duration)> {
        let Jobs { due, deliveries } = std::mem::take(&mut *self.jobs.lock());
        assert!(!due.is_empty(), "no put has ended");
        let with_delay = |(id, due): (&ItemId, &Moment)| {
            let delivery = *deliveries.get(id).unwrap_or_else(|| panic!("the job of {due:?} still waits"));
            (delivery, delivery.at.since(*due))
        };
        due.iter().map(with_delay).collect()
    }

    pub fn take_longest_delay(&self) -> Duration {
        self.take_deliveries().into_iter().map(|(_, delay)| delay).max().unwrap_or_default()
    }

    /// The daemons in the idle list of the first node, in its order.
    pub fn idle_list(&self) -> Vec<Arc<SimDaemon>> {
        let names: Vec<_> =
            self.fleet.hosts[0].server.read(|keyspace| match keyspace.get(b"{majorityd}:i:w:mail") {
                Some(StoredValue::Sorted(list)) => list.iter().map(|(_, name)| name.clone()).collect(),
                _ => Vec::new(),
            });
        let find = |name| self.workers.iter().find(|daemon| name == daemon.cluster.proposer.to_string());
        names.into_iter().filter_map(find).cloned().collect()
    }

    /// The batches that one server gets in a second.
    pub fn batches_at_rest(&self) -> f64 {
        let before = self.fleet.batches();
        // Daemons in standby report once a minute.
        self.fleet.pass(SECOND * 60);
        (self.fleet.batches() - before) as f64 / 60.0
    }

    /// The cost of `act`, at this rate for a minute.
    pub fn cost(&self, per_second: u32, batches_at_rest: f64, act: impl Fn()) -> Cost {
        let hints =
            || self.fleet.network.hints_sent.load(Ordering::Relaxed) as f64 / self.fleet.hosts.len() as f64;
        let batches_before = self.fleet.batches();
        let hints_before = hints();
        for _ in 0..60 * per_second {
            act();
            self.fleet.pass(SECOND / per_second);
        }
        let count = f64::from(60 * per_second);
        Cost {
            batches: ((self.fleet.batches() - batches_before) as f64 - 60.0 * batches_at_rest) / count,
            hints: (hints() - hints_before) / count,
        }
    }
}
