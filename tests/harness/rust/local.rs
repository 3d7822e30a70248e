//! A daemon in the test process on real Redis servers, without gRPC, so that a test sees leases as
//! the daemon does.

use std::sync::Arc;
use std::time::Duration;

use majorityd::config::{NodeAddress, Settings};
use majorityd::queue::{
    Leased, Nack, NewItem, Put, QueueError, QueueOptions, QueueOptionsPatch, Queues, ReserveRequest,
    Reserved, Settled,
};
use majorityd::runtime::{Clock, Moment, system};
use majorityd::server::{Daemon, check};
use majorityd::types::ids::QueueName;
use majorityd::workflow::Workflows;

use crate::redis_server::RedisServer;
use crate::waiting::seen;

/// Deadline of a call, besides its wait.
pub const CALL: Duration = Duration::from_secs(20);
/// Longer than any test.
pub const LONG: Duration = Duration::from_secs(300);

/// Result of a call; `None` if its daemon is gone and the outcome unknown.
pub type CallResult<T> = Option<Result<T, QueueError>>;

/// A daemon with its own threads. Dropping it stops it at once, like SIGKILL.
pub struct LocalDaemon {
    caller: Caller,
    runtime: Option<tokio::runtime::Runtime>,
    daemon: Daemon,
}

/// Calls a daemon that may be gone.
#[derive(Clone)]
pub struct Caller {
    queues: Queues,
    workflows: Workflows,
    handle: tokio::runtime::Handle,
    clock: Arc<dyn Clock>,
}

/// Settings for tests, like those of [`crate::process::config`].
pub fn settings(servers: &[RedisServer]) -> Settings {
    let mut settings = Settings::default();
    settings.cluster.name = "e2e".into();
    settings.cluster.bootstrap = true;
    settings.cluster.founding = majorityd::config::FoundingPolicy::Automatic;
    settings.nodes.allow_data_loss = true;
    let addresses = servers.iter().map(|server| NodeAddress::parse(&server.address()).expect("an address"));
    settings.nodes.addresses = addresses.collect();
    settings.nodes.connect_timeout = Duration::from_secs(5);
    settings.nodes.reconnect_delay_max = Duration::from_millis(300);
    settings.nodes.inspect_interval = Duration::from_millis(300);
    settings
}

impl LocalDaemon {
    /// Starts a daemon with this many threads and waits until all nodes vote.
    pub async fn start(settings: &Settings, threads: usize) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(threads).enable_all().build().expect("threads can be started");
        let handle = runtime.handle().clone();
        let own = settings.clone();
        let started = handle.spawn(async move { Daemon::on_redis(&own, &system::runtime()) });
        let daemon = started.await.expect("a start does not panic").expect("a good number of servers");
        let clock = daemon.cluster.runtime.clock.clone();
        let caller =
            Caller { queues: daemon.queues.clone(), workflows: daemon.workflows.clone(), handle, clock };
        let local = Self { caller, runtime: Some(runtime), daemon };
        seen("all nodes to count", || async { (local.counting() == local.nodes()).then_some(()) }).await;
        local
    }

    /// Starts a daemon with the settings for tests and one thread.
    pub async fn serving(servers: &[RedisServer]) -> Self {
        Self::start(&settings(servers), 1).await
    }

    /// Returns a caller for the daemon.
    pub fn caller(&self) -> Caller {
        self.caller.clone()
    }

    fn counting(&self) -> usize {
        self.daemon.observer.status().counting
    }

    fn nodes(&self) -> usize {
        self.daemon.cluster.size().nodes()
    }
}

impl Drop for LocalDaemon {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Caller {
    /// Current time of the daemons' clock.
    pub fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Runs a call in the daemon. Returns `None` if the daemon is gone before it answers.
    pub async fn call<T, F>(&self, call: impl FnOnce(Queues) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.handle.spawn(call(self.queues.clone())).await.ok()
    }

    fn deadline(&self) -> Moment {
        self.now() + CALL
    }

    pub async fn put(
        &self,
        queue: &QueueName,
        items: Vec<NewItem>,
    ) -> CallResult<Vec<Result<Put, QueueError>>> {
        let queue = queue.clone();
        let deadline = self.deadline();
        self.call(|queues| async move { queues.put(&queue, items, deadline).await }).await
    }

    pub async fn reserve(
        &self,
        queue: &QueueName,
        max_items: usize,
        lease_ttl: Duration,
        wait: Duration,
    ) -> CallResult<Vec<Reserved>> {
        let request = ReserveRequest {
            queue: queue.clone(),
            max_items,
            lease_ttl: Some(lease_ttl),
            wait,
            consumer: None,
        };
        let deadline = self.deadline() + wait;
        self.call(|queues| async move { queues.reserve(request, deadline).await }).await
    }

    pub async fn ack(&self, queue: &QueueName, lease: Leased) -> CallResult<Settled> {
        let queue = queue.clone();
        let deadline = self.deadline();
        let acked = self.call(|queues| async move { queues.ack(&queue, vec![lease], deadline).await });
        acked.await.map(|mut results| results.pop().unwrap())
    }

    pub async fn nack(&self, queue: &QueueName, nack: Nack) -> CallResult<Settled> {
        let queue = queue.clone();
        let deadline = self.deadline();
        let nacked = self.call(|queues| async move { queues.nack(&queue, vec![nack], deadline).await });
        nacked.await.map(|mut results| results.pop().unwrap())
    }

    pub async fn configure(&self, queue: &QueueName, patch: QueueOptionsPatch) -> QueueOptions {
        let queue = queue.clone();
        let deadline = self.deadline();
        let workflows = self.workflows.clone();
        self.call(|_| async move { workflows.configure_queue(&queue, patch, deadline).await })
            .await
            .unwrap()
            .unwrap()
    }

    /// Puts one item, or fails the test.
    pub async fn must_put(&self, queue: &QueueName, item: NewItem) -> Put {
        let mut put = self.put(queue, vec![item]).await.unwrap().unwrap();
        put.pop().unwrap().unwrap()
    }

    /// Reserves up to this many items without a wait.
    pub async fn take(&self, queue: &QueueName, max_items: usize) -> Vec<Reserved> {
        self.reserve(queue, max_items, LONG, Duration::ZERO).await.unwrap().unwrap()
    }

    /// Reserves one item and waits for it.
    pub async fn must_get(&self, queue: &QueueName, lease_ttl: Duration) -> Reserved {
        let items = self.reserve(queue, 1, lease_ttl, Duration::from_secs(50)).await.unwrap().unwrap();
        let [item] = items.try_into().expect("one item");
        item
    }

    pub async fn must_ack(&self, queue: &QueueName, item: &Reserved) {
        assert_eq!(self.ack(queue, lease_of(item)).await.unwrap().unwrap(), Settled::Done);
    }

    /// Acks all items in one call.
    pub async fn must_ack_all(&self, queue: &QueueName, items: &[Reserved]) {
        let queue = queue.clone();
        let deadline = self.deadline();
        let leases = items.iter().map(lease_of).collect();
        let acked = self.call(|queues| async move { queues.ack(&queue, leases, deadline).await }).await;
        acked.unwrap().into_iter().for_each(|acked| assert_eq!(acked.unwrap(), Settled::Done));
    }
}

pub fn lease_of(item: &Reserved) -> Leased {
    Leased { id: item.id.clone(), lease_id: item.lease_id }
}

/// Waits until every node reports that it votes.
pub async fn until_all_count(settings: &Settings) {
    seen("all nodes to count", || async {
        let nodes = check::check_nodes(settings).await;
        nodes.iter().all(|node| node.state.is_ok() && node.counts).then_some(())
    })
    .await;
}
