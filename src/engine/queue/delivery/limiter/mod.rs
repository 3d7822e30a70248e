//! The limits of a queue over all daemons. An item is leased first, and delivered only if the limiter has
//! counted it. See "Limits of a queue" in `docs/internals/protocol.md`.

pub mod value;

#[cfg(test)]
mod value_tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future;

use self::value::{LimiterChange, LimiterKind, LimiterRoom};
use super::ItemWaitQueues;
use crate::consensus::register::{RegisterError, Registers};
use crate::queue::index::{Index, census_request};
use crate::queue::item::{ItemAnswer, ItemChange, name_of, parse_member, persist};
use crate::queue::{Leased, QueueOptions, switches};
use crate::runtime::Moment;
use crate::types::ids::QueueName;

/// How often a daemon checks the permits while its consumers wait for one.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Limiter {
    pub registers: Registers<LimiterKind>,
    pub index: Index,
    pub wait_queues: Arc<ItemWaitQueues>,
}

impl Limiter {
    /// How many items are worth claiming now.
    pub async fn room(
        &self,
        queue: &QueueName,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        let read = || self.registers.query(queue.as_str(), LimiterChange::Get(options.clone()), deadline);
        let room = persist(self.index.items.runtime(), deadline, read).await?.answer;
        if room.items > 0 || room.wait.is_some() || !self.is_check_due(queue) {
            return Ok(room);
        }
        self.free_ended(queue, room.permits, deadline).await?;
        Ok(persist(self.index.items.runtime(), deadline, read).await?.answer)
    }

    fn is_check_due(&self, queue: &QueueName) -> bool {
        let (mut queues, now) = (self.wait_queues.lock(), self.index.items.now());
        let due = queues.get_mut(queue).filter(|waiting| waiting.permits_check <= now);
        due.map(|waiting| waiting.permits_check = now + CHECK_INTERVAL).is_some()
    }

    /// Whether a leased item may be delivered.
    pub async fn take(
        &self,
        queue: &QueueName,
        lease: Leased,
        options: &QueueOptions,
        deadline: Moment,
    ) -> bool {
        let take = LimiterChange::Take(options.clone(), lease);
        let taken = self.registers.change(queue.as_str(), take, deadline).await;
        taken.is_ok_and(|taken| switches::may_deliver(taken.answer.items))
    }

    /// Frees the permit of a lease that has ended. If that fails, the next check of the permits does.
    pub async fn free(&self, queue: &QueueName, lease: &Leased, options: &QueueOptions, deadline: Moment) {
        if options.max_in_flight > 0 {
            let free = LimiterChange::Free(vec![lease.clone()]);
            let _ = Box::pin(self.registers.change(queue.as_str(), free, deadline)).await;
            self.wait_queues.wake_for_waiters(queue);
        }
    }

    /// Empties the limiter of a queue that has no consumers any more.
    pub async fn sweep(
        &self,
        queue: &QueueName,
        options: QueueOptions,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let room = self.registers.query(queue.as_str(), LimiterChange::Get(options), deadline).await?.answer;
        self.free_ended(queue, room.permits, deadline).await
    }

    /// Frees the permits of leases that have expired, or have ended in another way than by an ack or nack.
    async fn free_ended(
        &self,
        queue: &QueueName,
        permits: Vec<Leased>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let items = &self.index.items.registers;
        let checks = self.doubtful(queue, permits, deadline).await?.into_iter().map(|permit| async move {
            let revoke = ItemChange::Revoke { lease_id: permit.lease_id };
            let answer = items.query(&name_of(queue, &permit.id), revoke, deadline).await.ok()?.answer;
            matches!(answer, ItemAnswer::Value(value) if !value.has_lease(permit.lease_id)).then_some(permit)
        });
        let ended: Vec<_> = future::join_all(checks).await.into_iter().flatten().collect();
        if !ended.is_empty() {
            self.registers.change(queue.as_str(), LimiterChange::Free(ended), deadline).await?;
            self.wait_queues.note_change(queue);
        }
        Ok(())
    }

    /// Leaves out the permits that the indexes confirm, so that few items have to be read.
    async fn doubtful(
        &self,
        queue: &QueueName,
        mut permits: Vec<Leased>,
        deadline: Moment,
    ) -> Result<Vec<Leased>, RegisterError> {
        let answers =
            self.index.ask_fastest(census_request(queue, 'l', 2 * permits.len(), None), deadline).await?;
        // For each item, the confirmations that its permits still need.
        let mut needed = BTreeMap::new();
        for permit in &permits {
            *needed.entry(permit.id.clone()).or_insert(0) += answers.len();
        }
        let members = answers.iter().flat_map(|census| &census.members);
        for (_, id) in members.filter_map(|member| parse_member(member)) {
            needed.entry(id).and_modify(|count| *count = count.saturating_sub(1));
        }
        permits.retain(|permit| needed[&permit.id] > 0);
        Ok(permits)
    }
}
