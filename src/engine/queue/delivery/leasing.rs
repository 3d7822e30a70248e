//! [`Leaser`]: leases items that were claimed, or that this daemon has put.

use std::sync::Arc;
use std::time::Duration;

use futures::future;

use super::claim::order_time_ms;
use super::{IdleQueues, Returns};
use crate::consensus::register::queue_claim::ClaimedItem;
use crate::consensus::register::{Leases, RegisterError};
use crate::node::operation::RegisterKey;
use crate::queue::heads::GroupHeads;
use crate::queue::item::{GroupWork, Item, ItemAnswer, ItemChange, Items, name_of, parse_member};
use crate::queue::limiter::Limiter;
use crate::queue::limiter::keeper::LimitKeeper;
use crate::queue::waiting::ItemWaitQueues;
use crate::queue::{ConsumerName, Leased, QueueOptions, Reserved};
use crate::runtime::shutdown::Shutdown;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, LeaseId, NodeIndex, QueueName};
use crate::types::kind::KIND_ITEM;

pub struct Leaser {
    pub items: Items,
    pub leases: Arc<Leases>,
    pub wait_queues: Arc<ItemWaitQueues>,
    pub idle_queues: Arc<IdleQueues>,
    pub heads: Arc<GroupHeads>,
    pub limiter: Arc<Limiter>,
    pub returns: Arc<Returns>,
    pub shutdown: Arc<Shutdown>,
    pub ttl_max: Duration,
}

/// Leases items for one call.
pub struct Leasing<'a> {
    pub leaser: &'a Leaser,
    pub queue: &'a QueueName,
    /// `None` for the default of the queue.
    pub lease_ttl: Option<Duration>,
    pub options: &'a QueueOptions,
    pub consumer: ConsumerName,
}

/// Why an item was not leased.
enum NotLeased {
    /// Another daemon has it, or its record is wrong. Another attempt at once would fail, too.
    Taken,
    /// It is dead or has expired, or there was an error.
    Other,
}

impl Leaser {
    pub fn new_lease_id(&self) -> LeaseId {
        LeaseId::from_bytes(self.items.runtime().entropy.next_u128().to_be_bytes())
    }

    /// The length of a new lease. A queue's default may exceed `ttl_max`, and a recovery might not wait that long.
    pub fn length(&self, asked: Option<Duration>, options: &QueueOptions) -> Duration {
        mutant!(ItemLeaseUnlimited, return asked.unwrap_or(options.lease_ttl));
        asked.unwrap_or(options.lease_ttl.min(self.ttl_max))
    }

    /// Notes leases that a consumer is about to get. Those that it can't have are given back: their time is
    /// over, a recovery has started, or `is_open` is false.
    pub(super) fn grant(&self, queue: &QueueName, leased: Vec<Reserved>, is_open: bool) -> Vec<Reserved> {
        // The items were leased one by one. The slowest may have taken longer than the lease of the first.
        let now = self.items.now();
        let may_grant = is_open && self.leases.check_grants().is_ok();
        let (leased, lost): (Vec<_>, Vec<_>) =
            leased.into_iter().partition(|item| may_grant && now < item.valid_until);
        lost.iter().for_each(|item| self.returns.give_back(queue, &item.id, item.lease_id));
        leased.iter().for_each(|item| self.leases.note(item.lease_id, item.valid_until));
        // Then the item may be ready again, before those that are leased without a claim.
        if let Some(first) = leased.iter().map(|item| item.valid_until).min() {
            self.wait_queues.with(queue, |waiting| waiting.note_due(first));
            self.idle_queues.note_delivery();
        }
        leased
    }
}

impl Leasing<'_> {
    /// Leases the items that nodes have suggested, and notes how good the suggestions were. `limits` counts the items if
    /// the queue has limits.
    pub async fn lease_claimed(
        &self,
        items: &[ClaimedItem],
        limits: Option<&Arc<LimitKeeper>>,
    ) -> Vec<Reserved> {
        let lease = async |item: &ClaimedItem| {
            let (_, id) = parse_member(&item.member).ok_or(NotLeased::Taken)?;
            let random = self.leaser.new_lease_id();
            self.lease(id, limits.map_or(random, |limits| limits.lease_id(random)), limits).await
        };
        let results = future::join_all(items.iter().map(lease)).await;
        let now = self.leaser.items.now();
        self.leaser.wait_queues.with(self.queue, |waiting| {
            for (item, result) in items.iter().zip(&results) {
                match result {
                    Ok(_) => {
                        waiting.audits.note_outcome(&item.nodes, true);
                        // The dealer may lack more.
                        if item.is_stray {
                            waiting.request_audit(now);
                        }
                    }
                    Err(NotLeased::Taken) => {
                        waiting.audits.note_outcome(&item.nodes, false);
                        waiting.marks.note_not_ready(item.place, now);
                        let outdated = item.nodes.iter().filter(|node| !waiting.audits.trusts(&[**node]));
                        outdated.for_each(|node| self.repair(*node, item));
                    }
                    Err(NotLeased::Other) => waiting.marks.note_spare(),
                }
            }
        });
        results.into_iter().flatten().collect()
    }

    /// The round has not repaired the node if two others were quicker, and it would suggest the item again and again.
    fn repair(&self, node: NodeIndex, item: &ClaimedItem) {
        if let Some((link, (_, id))) =
            self.leaser.items.cluster().batcher(node).zip(parse_member(&item.member))
        {
            link.note_outdated(&RegisterKey::new(KIND_ITEM, &name_of(self.queue, &id)));
        }
    }

    /// Leases items that this daemon has put, each with its lease id. The puts have left promises for them.
    pub async fn lease_own(&self, items: impl Iterator<Item = (ItemId, LeaseId)>) -> Vec<Reserved> {
        self.lease_own_under(items, None).await
    }

    /// The same in a queue that may have limits.
    pub async fn lease_own_under(
        &self,
        items: impl Iterator<Item = (ItemId, LeaseId)>,
        limits: Option<&Arc<LimitKeeper>>,
    ) -> Vec<Reserved> {
        let leases = items.map(|(id, lease_id)| self.lease(id, lease_id, limits));
        let results = future::join_all(leases).await;
        let Leaser { items, wait_queues, .. } = self.leaser;
        if results.iter().any(|result| matches!(result, Err(NotLeased::Taken))) {
            let unix_ms = order_time_ms(items.cluster());
            let now = items.now();
            wait_queues.with(self.queue, |waiting| waiting.note_conflict(now, unix_ms));
        }
        if results.iter().any(|result| matches!(result, Err(NotLeased::Other))) {
            wait_queues.note_change(self.queue);
        }
        results.into_iter().flatten().collect()
    }

    async fn lease(
        &self,
        id: ItemId,
        lease_id: LeaseId,
        limits: Option<&Arc<LimitKeeper>>,
    ) -> Result<Reserved, NotLeased> {
        let Leaser { items, heads, returns, shutdown, .. } = self.leaser;
        if shutdown.has_begun() {
            return Err(NotLeased::Other);
        }
        let name = name_of(self.queue, &id);
        let ttl = self.leaser.length(self.lease_ttl, self.options);
        let QueueOptions { max_attempts, done_retention: retention, .. } = *self.options;
        let consumer = self.consumer.clone().filter(|_| !items.cluster().is_full());
        let now_unix_ms = items.runtime().clock.wall_unix_ms();
        let change = ItemChange::Lease { lease_id, ttl, max_attempts, retention, consumer, now_unix_ms };
        let deadline = items.deadline();
        let committed = match items.registers.change(&name, change, deadline).await {
            Ok(committed) => committed,
            Err(RegisterError::OutcomeUnknown) => {
                returns.give_back(self.queue, &id, lease_id);
                return Err(NotLeased::Other);
            }
            Err(RegisterError::Violation { .. } | RegisterError::Unreadable { .. }) => {
                return Err(NotLeased::Taken);
            }
            Err(_) => return Err(NotLeased::Other),
        };
        let (answer, work) = GroupWork::split(&id, committed.answer);
        // An item that is buried or has expired ends its turn.
        heads.pass_on(self.queue, work, deadline).await;
        let item = match answer {
            ItemAnswer::Leased(item) => item,
            ItemAnswer::Buried => {
                items.meter().buried.inc();
                return Err(NotLeased::Other);
            }
            ItemAnswer::Expired => {
                items.meter().expired.inc();
                return Err(NotLeased::Other);
            }
            ItemAnswer::NotReady => return Err(NotLeased::Taken),
            other => unreachable!("a lease does not answer {other:?}"),
        };
        if let Some(limits) = limits {
            let lease = Leased { id: id.clone(), lease_id };
            if !Box::pin(limits.take(lease, self.options, deadline)).await {
                returns.give_back(self.queue, &id, lease_id);
                return Err(NotLeased::Other);
            }
        }
        let from = committed.first_sent.expect("a change that leases an item was sent");
        Ok(reserved(id, *item, lease_id, ttl, Leases::valid_until(from, ttl)))
    }
}

/// The item as its consumer receives it.
pub fn reserved(id: ItemId, item: Item, lease_id: LeaseId, ttl: Duration, valid_until: Moment) -> Reserved {
    Reserved {
        id,
        content: item.content,
        attempt: item.attempts,
        expired_leases: item.trail.expired_leases,
        put_unix_ms: item.put_unix_ms,
        lease_id,
        token: item.token,
        ttl,
        valid_until,
    }
}
