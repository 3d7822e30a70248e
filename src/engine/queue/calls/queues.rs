//! [`Queues`]: everything that callers can do with queues. [`Queues::put`], [`Queues::reserve`] and
//! [`Queues::consume`] have files of their own, and `admin.rs` has the calls for operators.

use std::sync::Arc;
use std::time::Duration;

use futures::future;

use crate::consensus::Cluster;
use crate::kv::Keys;
use crate::queue::core::{QueueCore, QueueSettings};
use crate::queue::error::QueueError;
use crate::queue::item::value::{name_of, split};
use crate::queue::settings::value::{QueueOptions, QueueOptionsPatch};
use crate::queue::{Extended, ItemView, Leased, Nack, Settled};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, NodeIndex, QueueName};

/// How often [`Queues::settled`] checks whether all items have been given back.
const SETTLE_INTERVAL: Duration = Duration::from_millis(10);

/// The shortest and the longest pause between two reads of an item that a client waits for. In between, it is
/// an eighth of the wait so far.
const RESULT_PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(500));

/// The queues of a cluster. Cheap to clone.
///
/// Each `deadline` is a moment of this daemon's clock. The answer comes before it.
#[derive(Clone)]
pub struct Queues {
    pub(crate) core: Arc<QueueCore>,
}

impl Queues {
    /// The queues of this cluster. The effects of acks write `keys`.
    pub fn new(cluster: Arc<Cluster>, keys: Keys, settings: QueueSettings) -> Self {
        Self { core: Arc::new(QueueCore::new(cluster, keys, settings)) }
    }

    /// Restarts leases, with another length if `ttl` is given. Returns one result for each, in
    /// order.
    pub async fn extend(
        &self,
        queue: &QueueName,
        leases: Vec<Leased>,
        ttl: Option<Duration>,
        deadline: Moment,
    ) -> Vec<Result<Extended, QueueError>> {
        let extensions = leases.iter().map(|lease| self.core.extend(queue, lease, ttl, deadline));
        future::join_all(extensions).await
    }

    /// Marks items as done. Returns one result for each, in order. Safe to repeat.
    pub async fn ack(
        &self,
        queue: &QueueName,
        leases: Vec<Leased>,
        deadline: Moment,
    ) -> Vec<Result<Settled, QueueError>> {
        future::join_all(leases.iter().map(|lease| self.core.ack(queue, lease, deadline))).await
    }

    /// Gives items back. Returns one result for each, in order. Safe to repeat: the repeat is
    /// answered with [`Settled::LeaseLost`].
    pub async fn nack(
        &self,
        queue: &QueueName,
        nacks: Vec<Nack>,
        deadline: Moment,
    ) -> Vec<Result<Settled, QueueError>> {
        future::join_all(nacks.into_iter().map(|nack| self.core.nack(queue, nack, deadline))).await
    }

    /// One item. The read is linearizable.
    ///
    /// # Errors
    /// [`QueueError::NoSuchItem`]; [`QueueError::Register`] without a quorum.
    pub async fn get_item(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<ItemView, QueueError> {
        let found = self.core.view(queue, id, deadline).await?;
        found.ok_or_else(|| QueueError::NoSuchItem { queue: queue.clone(), id: id.clone() })
    }

    /// One item, as soon as it is dead, or done with all its effects. After `wait`, in whatever state it is.
    ///
    /// # Errors
    /// [`QueueError::NoSuchItem`] if there is none after the wait: an effect may still put it meanwhile.
    /// [`QueueError::Register`] without a quorum.
    pub async fn wait_for_item(
        &self,
        queue: &QueueName,
        id: &ItemId,
        wait: Duration,
        deadline: Moment,
    ) -> Result<ItemView, QueueError> {
        let (core, name, started) = (&self.core, name_of(queue, id), self.core.now());
        let (shortest, longest) = RESULT_PAUSES;
        // The last read needs time, too.
        let until = (started + wait).min(deadline - (wait / 8).min(longest));
        loop {
            core.check_open()?;
            let read = core.items.read(&name, deadline).await?;
            if read.value.is_complete() || core.now() >= until {
                let view = read.value.item.map(|item| item.view(id.clone(), &read.ages));
                return view.ok_or_else(|| QueueError::NoSuchItem { queue: queue.clone(), id: id.clone() });
            }
            drop(read);
            let pause = (core.now().since(started) / 8).clamp(shortest, longest);
            core.runtime().clock.sleep_until(until.min(core.now() + pause)).await;
        }
    }

    /// Changes the settings of a queue, and creates the queue if it does not exist. Other daemons
    /// use the new settings within seconds.
    ///
    /// # Errors
    /// [`QueueError::Register`] says whether the settings may have changed. It is safe to repeat
    /// the call.
    pub async fn configure(
        &self,
        queue: &QueueName,
        patch: QueueOptionsPatch,
        deadline: Moment,
    ) -> Result<QueueOptions, QueueError> {
        self.core.check_open()?;
        let options = self.core.options.configure(queue, patch, deadline).await?;
        self.core.watch_expiry(queue, &options, deadline).await;
        self.core.wait_queues.wake_for_waiters(queue);
        Ok(options)
    }

    /// A node passed on that a queue with `max_in_flight` has room again.
    pub fn on_room(&self, queue: &str) {
        if let Ok(queue) = QueueName::parse(queue) {
            self.core.wait_queues.wake_for_waiters(&queue);
        }
    }

    /// A node passed on that an item may be ready. `hint` has the queue and the daemon that changed the item,
    /// or the item's id if that is an earlier version.
    pub fn on_ready(&self, node: NodeIndex, hint: &str) {
        if let Some((queue, author)) = split(hint)
            && let Ok(queue) = QueueName::parse(queue)
        {
            self.core.on_ready(node, &queue, author);
        }
    }

    /// The number of valid leases that this daemon granted or extended last. An estimate: leases
    /// that ended at other daemons count until they expire.
    pub fn live_leases(&self) -> usize {
        self.core.leases.live()
    }

    /// The bytes of payloads that are being written, and the limit.
    pub fn writes_bytes(&self) -> (usize, usize) {
        self.core.writes.filled()
    }

    /// Stops accepting calls. Waiting calls and streams end with [`QueueError::ShuttingDown`].
    /// Items that were leased for them but not sent to the client are given back.
    pub fn shut_down(&self) {
        self.core.shutdown.begin();
    }

    /// Completes when all those items have been given back after [`Queues::shut_down`], or at
    /// `until`.
    pub async fn settled(&self, until: Moment) {
        let clock = self.core.runtime().clock.clone();
        while self.core.is_returning() && clock.now() < until {
            clock.sleep_until(clock.now() + SETTLE_INTERVAL).await;
        }
    }
}
