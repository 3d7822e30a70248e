//! [`Queues`]: the parts that the calls about queues share.

use std::sync::Arc;
use std::time::Duration;

use crate::consensus::Cluster;
use crate::consensus::register::{Leases, Registers, WriteBudget};
use crate::queue::delivery::{Dispatchers, IdleQueues, Leaser, Returns};
use crate::queue::exports::RunningExports;
use crate::queue::group::Groups;
use crate::queue::heads::{GroupHeads, Reminders};
use crate::queue::index::Index;
use crate::queue::item::Items;
use crate::queue::limiter::Limiter;
use crate::queue::settings::cache::OptionsCache;
use crate::queue::waiting::ItemWaitQueues;
use crate::queue::{QueueError, QueueServiceSettings};
use crate::runtime::Moment;
use crate::runtime::shutdown::Shutdown;

/// How often [`Queues::wait_until_idle`] checks whether all items have been given back.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The queues of a cluster. Cheap to clone.
///
/// Each `deadline` is a moment of this daemon's clock. The answer comes before it.
#[derive(Clone)]
pub struct Queues {
    pub(crate) items: Items,
    pub(crate) options: Arc<OptionsCache>,
    pub(crate) index: Index,
    pub(crate) heads: Arc<GroupHeads>,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) shutdown: Arc<Shutdown>,
    pub(super) leases: Arc<Leases>,
    pub(super) returns: Arc<Returns>,
    pub(crate) wait_queues: Arc<ItemWaitQueues>,
    pub(crate) dispatchers: Arc<Dispatchers>,
    /// Limits the payloads that are being written.
    pub(super) writes: WriteBudget,
    pub(super) waiters_max: usize,
}

impl Queues {
    /// The queues of this cluster.
    pub fn new(cluster: Arc<Cluster>, settings: QueueServiceSettings) -> Self {
        let QueueServiceSettings { patience, poll_interval, waiters_per_name_max: waiters_max, .. } =
            settings;
        let items = Items { registers: Registers::new(cluster.clone(), patience), patience };
        let exports = RunningExports::new(items.clone());
        let options = Arc::new(OptionsCache::new(Registers::new(cluster.clone(), patience), exports));
        let wait_queues = Arc::new(ItemWaitQueues::new(cluster.runtime.clone()));
        let leases = Arc::new(Leases::new(cluster.clone()));
        let shutdown = Arc::<Shutdown>::default();
        let index = Index { items: items.clone() };
        let writes = WriteBudget::new(settings.writes_bytes_max);
        let groups = Groups { registers: Registers::new(cluster.clone(), patience), index: index.clone() };
        let heads = Arc::new(GroupHeads {
            groups,
            items: items.clone(),
            reminders: Arc::new(Reminders::new(items.clone())),
            wait_queues: wait_queues.clone(),
        });
        let limiter = Arc::new(Limiter {
            registers: Registers::new(cluster, patience),
            index: index.clone(),
            wait_queues: wait_queues.clone(),
        });
        let returns =
            Arc::new(Returns::new(items.clone(), leases.clone(), wait_queues.clone(), shutdown.clone()));
        let idle_queues = IdleQueues::new(items.clone(), wait_queues.clone(), leases.clone(), poll_interval);
        let leaser = Leaser {
            idle_queues: idle_queues.clone(),
            items: items.clone(),
            leases: leases.clone(),
            wait_queues: wait_queues.clone(),
            heads: heads.clone(),
            limiter: limiter.clone(),
            returns: returns.clone(),
            shutdown: shutdown.clone(),
            ttl_max: settings.ttl_max,
        };
        let dispatchers = Arc::new(Dispatchers {
            items: items.clone(),
            options: options.clone(),
            wait_queues: wait_queues.clone(),
            idle_queues,
            leaser,
            poll_interval,
            shutdown: shutdown.clone(),
        });
        Self {
            items,
            options,
            index,
            heads,
            limiter,
            shutdown,
            leases,
            returns,
            wait_queues,
            dispatchers,
            writes,
            waiters_max,
        }
    }

    pub(crate) fn check_open(&self) -> Result<(), QueueError> {
        if self.shutdown.has_begun() { Err(QueueError::ShuttingDown) } else { Ok(()) }
    }

    /// The number of valid leases that this daemon granted or extended last. An estimate: leases
    /// that ended at other daemons count until they expire.
    pub fn live_leases(&self) -> usize {
        self.leases.live()
    }

    /// The bytes of payloads that are being written, and the limit.
    pub fn writes_bytes(&self) -> (usize, usize) {
        self.writes.filled()
    }

    /// Stops accepting calls, except plain acks, nacks and extensions.
    /// Waiting calls and streams end with [`QueueError::ShuttingDown`].
    /// Items that were leased for them but not sent to the client are given back.
    pub fn shut_down(&self) {
        self.shutdown.begin();
    }

    /// Completes when all those items have been given back after [`Queues::shut_down`], or at
    /// `until`.
    pub async fn wait_until_idle(&self, until: Moment) {
        let clock = self.items.runtime().clock.clone();
        while self.shutdown.has_tasks() && clock.now() < until {
            clock.sleep_until(clock.now() + IDLE_CHECK_INTERVAL).await;
        }
    }
}
