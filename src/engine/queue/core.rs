//! [`QueueCore`]: the state that all calls about queues share, and the steps that several of them
//! need.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use event_listener::Event;
use futures::FutureExt;

use super::delivery::limiter::value::LimiterKind;
use super::delivery::wait_queue::ItemWaitQueues;
use super::error::QueueError;
use super::group::value::GroupKind;
use super::item::change::{Delay, ItemAnswer, ItemChange, ItemKind};
use super::item::value::{Item, ItemValue, name_of};
use super::settings::cache::OptionsCache;
use super::{Extended, ItemView, Leased, Nack, Reserved, Settled};
use crate::consensus::Cluster;
use crate::consensus::register::registers::ChangeResult;
use crate::consensus::register::{Leases, RegisterError, Registers, WriteBudget};
use crate::counters::{Counter, QueueMeter};
use crate::kv::Keys;
use crate::runtime::shutdown::Shutdown;
use crate::runtime::{Moment, Runtime};
use crate::types::ids::{ItemId, LeaseId, QueueName};
use crate::types::limits;
use crate::workflow::chore::value::ChoreKind;
use crate::workflow::schedule::value::ScheduleKind;

/// How long the daemon tries to give back an item that no consumer received. After that the lease
/// runs out.
const RETURN_FOR: Duration = Duration::from_secs(30);
/// The longest pause between two such tries.
const RETURN_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause before a step with an unknown outcome is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// The settings of all queues at this daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// How long a round is retried without a quorum.
    pub patience: Duration,
    /// About how often the daemon claims items for its waiters if nothing was announced.
    pub poll_interval: Duration,
    /// The most bytes of payloads that may be written at a time.
    pub writes_bytes_max: usize,
    /// The most calls of this daemon that may wait for items of one queue.
    pub waiters_per_name_max: usize,
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(3),
            poll_interval: Duration::from_secs(2),
            writes_bytes_max: limits::WRITES_BYTES_MAX,
            waiters_per_name_max: limits::WAITERS_PER_NAME_MAX,
        }
    }
}

/// The state that all calls about queues share.
pub(crate) struct QueueCore {
    pub items: Registers<ItemKind>,
    pub options: OptionsCache,
    pub groups: Registers<GroupKind>,
    pub limiters: Registers<LimiterKind>,
    pub schedules: Registers<ScheduleKind>,
    pub chores: Registers<ChoreKind>,
    /// Notified when this daemon has added a chore that is due at once.
    pub new_chore: Event,
    /// For the effects of acks.
    pub keys: Keys,
    pub leases: Leases,
    /// The calls of this daemon that wait for items.
    pub wait_queues: ItemWaitQueues,
    pub settings: QueueSettings,
    /// Limits the payloads that are being written.
    pub writes: WriteBudget,
    pub shutdown: Shutdown,
    /// The number of items that are being given back.
    returning: AtomicUsize,
}

impl QueueCore {
    pub fn new(cluster: Arc<Cluster>, keys: Keys, settings: QueueSettings) -> Self {
        Self {
            items: Registers::new(cluster.clone(), settings.patience),
            options: OptionsCache::new(Registers::new(cluster.clone(), settings.patience)),
            groups: Registers::new(cluster.clone(), settings.patience),
            limiters: Registers::new(cluster.clone(), settings.patience),
            schedules: Registers::new(cluster.clone(), settings.patience),
            chores: Registers::new(cluster.clone(), settings.patience),
            new_chore: Event::new(),
            keys,
            leases: Leases::new(cluster),
            wait_queues: ItemWaitQueues::default(),
            settings,
            writes: WriteBudget::new(settings.writes_bytes_max),
            shutdown: Shutdown::default(),
            returning: AtomicUsize::new(0),
        }
    }

    pub fn runtime(&self) -> &Runtime {
        &self.items.cluster().runtime
    }

    pub fn now(&self) -> Moment {
        self.runtime().clock.now()
    }

    pub fn meter(&self) -> &QueueMeter {
        &self.items.cluster().meter.queues
    }

    pub fn check_open(&self) -> Result<(), QueueError> {
        if self.shutdown.has_begun() { Err(QueueError::ShuttingDown) } else { Ok(()) }
    }

    pub fn new_lease_id(&self) -> LeaseId {
        LeaseId::from_bytes(self.runtime().entropy.next_u128().to_be_bytes())
    }

    pub async fn change(
        &self,
        queue: &QueueName,
        id: &ItemId,
        change: ItemChange,
        deadline: Moment,
    ) -> ChangeResult<ItemAnswer> {
        let mut changed = self.items.change(&name_of(queue, id), change, deadline).await?;
        changed.answer = self.follow_up(queue, id, changed.answer, deadline).await;
        Ok(changed)
    }

    /// Reads the value of an item, after the changes that this daemon has under way.
    pub async fn inspect(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<ItemValue, RegisterError> {
        match self.items.query(&name_of(queue, id), ItemChange::Inspect, deadline).await?.answer {
            ItemAnswer::Value(value) => Ok(*value),
            other => unreachable!("a read does not answer {other:?}"),
        }
    }

    /// Repeats a step for as long as its outcome is unknown, up to the deadline. After any error, an earlier
    /// try may have happened.
    pub async fn persist<T, F>(&self, deadline: Moment, step: impl Fn() -> F) -> Result<T, RegisterError>
    where
        F: Future<Output = Result<T, RegisterError>>,
    {
        loop {
            match step().await {
                Err(RegisterError::OutcomeUnknown) if self.now() + REPEAT_PAUSE < deadline => {}
                result => return result,
            }
            self.runtime().clock.sleep_until(self.now() + self.runtime().entropy.jitter(REPEAT_PAUSE)).await;
        }
    }

    /// The error of a step that clients can't see. Whatever became of it, nothing happened for them.
    pub fn harmless(&self, error: RegisterError) -> RegisterError {
        if error == RegisterError::OutcomeUnknown { self.items.no_quorum() } else { error }
    }

    /// Extends one lease.
    pub async fn extend(
        &self,
        queue: &QueueName,
        lease: &Leased,
        ttl: Option<Duration>,
        deadline: Moment,
    ) -> Result<Extended, QueueError> {
        self.check_open()?;
        let until = self.leases.until(lease.lease_id);
        self.leases.check_extends(until)?;
        let change = ItemChange::Extend { lease_id: lease.lease_id, ttl };
        let committed = self.change(queue, &lease.id, change, deadline).await?;
        match committed.answer {
            // A recovery started in between. The lease was extended, but its holder must not rely
            // on that.
            ItemAnswer::Extended(_) if self.leases.check_extends(until).is_err() => {
                Err(RegisterError::OutcomeUnknown.into())
            }
            ItemAnswer::Extended(ttl) => {
                let from = committed.first_sent.expect("a change that extends a lease was sent");
                let valid_until = Leases::valid_until(from, ttl);
                self.leases.note(lease.lease_id, valid_until);
                self.meter().leases.extended.inc();
                Ok(Extended::Until { ttl, valid_until })
            }
            ItemAnswer::Settled(lost) => {
                self.meter().leases.taken.inc();
                self.leases.lost(lease.lease_id);
                Ok(Extended::Lost(lost))
            }
            other => unreachable!("an extension does not answer {other:?}"),
        }
    }

    /// Acks one item.
    pub async fn ack(
        &self,
        queue: &QueueName,
        lease: &Leased,
        deadline: Moment,
    ) -> Result<Settled, QueueError> {
        self.check_open()?;
        let options = self.options.or_default(queue, deadline).await?;
        let change = ItemChange::Ack { lease_id: lease.lease_id, retention: options.done_retention };
        let settled = settled(self.change(queue, &lease.id, change, deadline).await?.answer)?;
        self.count_end(lease.lease_id, settled, &self.meter().acked);
        self.free_permit(queue, lease, &options, deadline).await;
        Ok(settled)
    }

    /// Nacks one item.
    pub async fn nack(&self, queue: &QueueName, nack: Nack, deadline: Moment) -> Result<Settled, QueueError> {
        self.check_open()?;
        let options = self.options.or_default(queue, deadline).await?;
        let Nack { lease: Leased { id, lease_id }, delay, reason, without_attempt } = nack;
        let delay = delay.map_or(Delay::Backoff(options.backoff_min, options.backoff_max), Delay::Length);
        let max_attempts = options.max_attempts;
        let change = ItemChange::Nack { lease_id, delay, max_attempts, reason, without_attempt };
        let changed = self.change(queue, &id, change, deadline).await;
        self.wait_queues.note_change(queue);
        let settled = settled(changed?.answer)?;
        self.count_end(lease_id, settled, &self.meter().nacked);
        self.free_permit(queue, &Leased { id, lease_id }, &options, deadline).await;
        Ok(settled)
    }

    /// Counts the result of an ack or a nack. `done` is the counter for success.
    pub fn count_end(&self, lease_id: LeaseId, settled: Settled, done: &Counter) {
        let meter = self.meter();
        match settled {
            Settled::Done => done.inc(),
            Settled::Buried => meter.buried.inc(),
            Settled::LeaseLost => {
                meter.leases.taken.inc();
                return self.leases.lost(lease_id);
            }
            // Usually a repeat of a call that succeeded, so no lease was lost.
            Settled::AlreadyDone | Settled::NoSuchItem => return self.leases.lost(lease_id),
        }
        self.leases.ended(lease_id);
        meter.leases.ended.inc();
    }

    /// Reads one item; `None` if there is none.
    pub async fn view(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<Option<ItemView>, QueueError> {
        let observed = self.items.read(&name_of(queue, id), deadline).await?;
        Ok(observed.value.item.map(|item| item.view(id.clone(), &observed.ages)))
    }

    /// Gives an item back that no consumer received, in the background. If that fails for too long,
    /// the lease runs out.
    pub fn return_undelivered(self: &Arc<Self>, queue: &QueueName, id: &ItemId, lease_id: LeaseId) {
        let (core, queue, name) = (self.clone(), queue.clone(), name_of(queue, id));
        self.returning.fetch_add(1, Ordering::AcqRel);
        let task = async move {
            core.return_lease(&queue, &name, lease_id).await;
            core.returning.fetch_sub(1, Ordering::AcqRel);
        };
        self.runtime().spawner.spawn(task.boxed());
    }

    /// Whether items are still being given back.
    pub fn is_returning(&self) -> bool {
        self.returning.load(Ordering::Acquire) > 0
    }

    async fn return_lease(&self, queue: &QueueName, name: &str, lease_id: LeaseId) {
        let deadline = self.now() + RETURN_FOR;
        while self.now() < deadline {
            let changed = self.items.change(name, ItemChange::Return { lease_id }, deadline).await;
            self.wait_queues.note_change(queue);
            match changed {
                Ok(_) => {
                    self.meter().returned.inc();
                    return self.leases.ended(lease_id);
                }
                Err(error) => tracing::debug!(%error, "could not give an item back; will retry"),
            }
            let pause = self.runtime().entropy.jitter(RETURN_PAUSE);
            self.runtime().clock.sleep_until(self.now() + pause).await;
        }
    }
}

pub(crate) fn settled(answer: ItemAnswer) -> Result<Settled, QueueError> {
    match answer {
        ItemAnswer::Settled(settled) => Ok(settled),
        other => unreachable!("an ack or nack does not answer {other:?}"),
    }
}

/// The item as its consumer receives it.
pub(crate) fn reserved(
    id: ItemId,
    item: Item,
    lease_id: LeaseId,
    ttl: Duration,
    valid_until: Moment,
) -> Reserved {
    Reserved {
        id,
        content: item.content,
        attempt: item.attempts,
        put_unix_ms: item.put_unix_ms,
        lease_id,
        token: item.token,
        ttl,
        valid_until,
    }
}
