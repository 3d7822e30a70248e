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
use crate::queue::item::{Items, split};
use crate::queue::limiter::Limiter;
use crate::queue::settings::cache::OptionsCache;
use crate::queue::waiting::{ItemWaitQueues, WakeUp};
use crate::queue::{QueueError, QueueServiceSettings};
use crate::runtime::Moment;
use crate::runtime::shutdown::Shutdown;
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::token::Token;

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
    pub(super) dispatchers: Arc<Dispatchers>,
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

    /// A node passed on that a queue with `max_in_flight` has room again.
    pub fn on_room(&self, node: NodeIndex, queue: &str) {
        if let Ok(queue) = QueueName::parse(queue) {
            self.dispatchers.on_room(node, &queue);
        }
    }

    /// A node has chosen this daemon from an idle list. `hint` has the token of the cause, a colon and the queue.
    pub fn on_wake_up(&self, node: NodeIndex, wake_up: WakeUp, hint: &str) {
        if let Some((cause, queue)) = hint.split_once(':')
            && let Some(cause) = cause.parse().ok().and_then(Token::new)
            && let Ok(queue) = QueueName::parse(queue)
        {
            self.dispatchers.on_wake_up(node, &queue, wake_up, cause);
        }
    }

    /// A node passed on that an item may be ready. `hint` has the queue and the daemon that changed the item.
    pub fn on_ready(&self, node: NodeIndex, hint: &str) {
        if let Some((queue, author)) = split(hint)
            && let Ok(queue) = QueueName::parse(queue)
        {
            self.dispatchers.on_ready(node, &queue, author);
        }
    }

    /// The nodes have begun to announce the items of a queue to this daemon.
    pub fn on_subscribed(&self, queue: &str) {
        if let Ok(queue) = QueueName::parse(queue) {
            self.wait_queues.with(&queue, |waiting| waiting.give_up_own());
            self.wait_queues.wake_for_waiters(&queue);
        }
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
