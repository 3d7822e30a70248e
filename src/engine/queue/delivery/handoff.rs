//! Handoff: an item that a consumer of this daemon waits for is leased in the same step that puts
//! it. So it reaches the consumer after one round trip instead of three.
//!
//! This is done only if no other item is ready that comes first, as far as this daemon knows: its
//! last claim found nothing, and nothing has happened since ([`super::wait_queue`]). The nodes
//! agree on the item together with its lease, as if it had been put and leased right after. While
//! the item is being put, its waiter is out of the queue. It returns to the front if the put fails
//! or the id was known. If the outcome is unknown, it returns as well, and the lease is given back.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;

use super::Dispatchers;
use super::leasing::reserved;
use crate::consensus::register::registers::{ChangeResult, PendingChange};
use crate::consensus::register::{Committed, Leases, RegisterError};
use crate::queue::item::{Item, ItemAnswer, NewLease};
use crate::queue::waiting::ItemWaiter;
use crate::queue::{NewItem, QueueOptions};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, LeaseId, QueueName};

/// A waiter that receives an item which is being put.
pub struct Handoff {
    pub waiter: ItemWaiter,
    lease_id: LeaseId,
    ttl: Duration,
}

/// Returns the waiter to its queue when it is dropped, unless the put has started.
pub struct HandoffGuard<'a> {
    dispatchers: &'a Arc<Dispatchers>,
    queue: &'a QueueName,
    handoff: Option<Handoff>,
}

impl<'a> HandoffGuard<'a> {
    pub fn new(dispatchers: &'a Arc<Dispatchers>, queue: &'a QueueName, handoff: Option<Handoff>) -> Self {
        Self { dispatchers, queue, handoff }
    }

    /// The lease that the item is put with.
    pub fn lease(&self) -> Option<NewLease> {
        let Handoff { waiter, lease_id, ttl } = self.handoff.as_ref()?;
        Some(NewLease { id: *lease_id, ttl: *ttl, consumer: waiter.consumer.clone() })
    }

    /// The put has started.
    pub fn disarm(mut self) -> Option<Handoff> {
        self.handoff.take()
    }
}

impl Drop for HandoffGuard<'_> {
    fn drop(&mut self) {
        if let Some(handoff) = self.handoff.take() {
            self.dispatchers.put_back(self.queue, handoff.waiter);
        }
    }
}

impl Dispatchers {
    /// Chooses the waiters that receive these items directly, one entry for each item. The items
    /// that come first in the queue go to the waiters that came first.
    pub fn choose_handoffs(
        &self,
        queue: &QueueName,
        items: &[NewItem],
        options: &QueueOptions,
    ) -> Vec<Option<Handoff>> {
        let mut handoffs: Vec<Option<Handoff>> = items.iter().map(|_| None).collect();
        let mut ready: Vec<usize> = (0..items.len()).filter(|at| items[*at].delay.is_zero()).collect();
        ready.sort_by_key(|at| items[*at].content.priority);
        let may_lease = self.leaser.leases.check_grants().is_ok();
        let max = if may_lease && options.allows_shortcuts() { ready.len() } else { 0 };
        let waiters = self.wait_queues.with(queue, |waiting| waiting.take_for_handoff(max, self.items.now()));
        for (at, waiter) in ready.into_iter().zip(waiters.unwrap_or_default()) {
            let ttl = self.leaser.length(waiter.lease_ttl, options);
            handoffs[at] = Some(Handoff { waiter, lease_id: self.leaser.new_lease_id(), ttl });
        }
        handoffs
    }

    /// Waits for the put and sends the item to its waiter, in a task of its own: the waiter gets
    /// the item even if the call that puts it goes away. The receiver gets the result of the put.
    pub fn hand_off(
        self: &Arc<Self>,
        queue: &QueueName,
        id: &ItemId,
        handoff: Handoff,
        pending: PendingChange<ItemAnswer>,
        deadline: Moment,
    ) -> oneshot::Receiver<ChangeResult<ItemAnswer>> {
        let all = self.clone();
        let queue = queue.clone();
        let id = id.clone();
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            let result = all.items.registers.wait(pending, deadline).await;
            all.finish_handoff(&queue, id, handoff, &result).await;
            // This fails if the call has gone away.
            let _ = sender.send(result);
        };
        self.shutdown.spawn(self.items.runtime(), task);
        receiver
    }

    async fn finish_handoff(
        self: &Arc<Self>,
        queue: &QueueName,
        id: ItemId,
        handoff: Handoff,
        result: &ChangeResult<ItemAnswer>,
    ) {
        let Handoff { waiter, lease_id, ttl } = handoff;
        match result {
            Ok(Committed { answer: ItemAnswer::Leased(item), first_sent: Some(from), .. }) => {
                let item = reserved(id, Item::clone(item), lease_id, ttl, Leases::valid_until(*from, ttl));
                return self.deliver(queue, waiter, vec![item]).await;
            }
            // The item may be leased, now or later.
            Err(RegisterError::OutcomeUnknown) => self.leaser.returns.give_back(queue, &id, lease_id),
            // The id was known, or the item was not put.
            Ok(_) | Err(_) => {}
        }
        self.put_back(queue, waiter);
    }
}
