//! [`Returns`]: gives back items that were leased, but that no consumer received.

use std::sync::Arc;
use std::time::Duration;

use crate::consensus::register::Leases;
use crate::queue::item::{ItemChange, Items, name_of};
use crate::queue::waiting::ItemWaitQueues;
use crate::runtime::shutdown::Shutdown;
use crate::types::ids::{ItemId, LeaseId, QueueName};

/// How long the daemon tries to give back an item that no consumer received. After that the lease
/// runs out.
const RETURN_FOR: Duration = Duration::from_secs(30);
/// The usual pause between two such tries.
const RETURN_PAUSE: Duration = Duration::from_millis(250);

pub struct Returns {
    items: Items,
    leases: Arc<Leases>,
    wait_queues: Arc<ItemWaitQueues>,
    shutdown: Arc<Shutdown>,
}

impl Returns {
    pub fn new(
        items: Items,
        leases: Arc<Leases>,
        wait_queues: Arc<ItemWaitQueues>,
        shutdown: Arc<Shutdown>,
    ) -> Self {
        Self { items, leases, wait_queues, shutdown }
    }

    /// Gives an item back in the background. If that fails for too long, the lease runs out.
    pub fn give_back(self: &Arc<Self>, queue: &QueueName, id: &ItemId, lease_id: LeaseId) {
        self.postpone(queue, id, lease_id, Duration::ZERO, async {});
    }

    /// The same with a delay. `then` follows.
    pub fn postpone(
        self: &Arc<Self>,
        queue: &QueueName,
        id: &ItemId,
        lease_id: LeaseId,
        delay: Duration,
        then: impl Future<Output = ()> + Send + 'static,
    ) {
        let returns = self.clone();
        let name = name_of(queue, id);
        let queue = queue.clone();
        let task = async move {
            returns.return_lease(&queue, &name, lease_id, delay).await;
            then.await;
        };
        self.shutdown.spawn(self.items.runtime(), task);
    }

    async fn return_lease(&self, queue: &QueueName, name: &str, lease_id: LeaseId, delay: Duration) {
        let deadline = self.items.now() + RETURN_FOR;
        loop {
            let changed =
                self.items.registers.change(name, ItemChange::Return { lease_id, delay }, deadline).await;
            self.wait_queues.note_change(queue);
            match changed {
                Ok(_) => {
                    self.items.meter().returned.inc();
                    return self.leases.ended(lease_id);
                }
                Err(error) => tracing::debug!(%error, "could not give an item back; will retry"),
            }
            if !self.items.runtime().may_retry(RETURN_PAUSE, deadline).await {
                return;
            }
        }
    }
}
