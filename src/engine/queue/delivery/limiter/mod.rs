//! The limits of a queue over all daemons. An item is leased first, and delivered only if the limiter has
//! counted it. See "Limits of a queue" in `docs/internals/protocol.md`.

pub mod value;

#[cfg(test)]
mod value_tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future;

use self::value::{LimiterChange, LimiterRoom};
use crate::consensus::register::RegisterError;
use crate::node::operation::{CensusRequest, Operation};
use crate::queue::core::QueueCore;
use crate::queue::index::census::census_in;
use crate::queue::item::change::{ItemAnswer, ItemChange};
use crate::queue::item::value::{name_of, parse_member};
use crate::queue::settings::value::QueueOptions;
use crate::queue::{Leased, switches};
use crate::runtime::Moment;
use crate::types::ids::QueueName;

/// How often a daemon checks the permits while its consumers wait for one.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl QueueCore {
    /// How many items are worth claiming now.
    pub async fn room(
        &self,
        queue: &QueueName,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        let read = || self.limiters.query(queue.as_str(), LimiterChange::Get(options.clone()), deadline);
        let room = self.persist(deadline, read).await?.answer;
        if room.items > 0 || room.wait.is_some() || !self.is_check_due(queue) {
            return Ok(room);
        }
        self.free_ended(queue, room.permits, deadline).await?;
        Ok(self.persist(deadline, read).await?.answer)
    }

    fn is_check_due(&self, queue: &QueueName) -> bool {
        let (mut queues, now) = (self.wait_queues.lock(), self.now());
        let due = queues.get_mut(queue).filter(|waiting| waiting.permits_check <= now);
        due.map(|waiting| waiting.permits_check = now + CHECK_INTERVAL).is_some()
    }

    /// Whether a leased item may be delivered. If not, it is given back.
    pub async fn pass_limiter(
        self: &Arc<Self>,
        queue: &QueueName,
        lease: Leased,
        options: &QueueOptions,
        deadline: Moment,
    ) -> bool {
        let taken = self
            .limiters
            .change(queue.as_str(), LimiterChange::Take(options.clone(), lease.clone()), deadline)
            .await;
        let may_deliver = taken.is_ok_and(|taken| switches::may_deliver(taken.answer.items));
        if !may_deliver {
            self.return_undelivered(queue, &lease.id, lease.lease_id);
        }
        may_deliver
    }

    /// Frees the permit of a lease that has ended. If that fails, the next check of the permits does.
    pub async fn free_permit(
        &self,
        queue: &QueueName,
        lease: &Leased,
        options: &QueueOptions,
        deadline: Moment,
    ) {
        if options.max_in_flight > 0 {
            let _ = Box::pin(self.limiters.change(
                queue.as_str(),
                LimiterChange::Free(vec![lease.clone()]),
                deadline,
            ))
            .await;
            self.wait_queues.wake_for_waiters(queue);
        }
    }

    /// Empties the limiter of a queue that has no consumers any more.
    pub async fn sweep_limiter(&self, queue: &QueueName, deadline: Moment) -> Result<(), RegisterError> {
        let options = self.options.current(queue, deadline).await?.unwrap_or_default();
        let room = self.limiters.query(queue.as_str(), LimiterChange::Get(options), deadline).await?.answer;
        self.free_ended(queue, room.permits, deadline).await
    }

    /// Frees the permits of leases that have expired, or have ended in another way than by an ack or nack.
    async fn free_ended(
        &self,
        queue: &QueueName,
        permits: Vec<Leased>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let checks = self.doubtful(queue, permits, deadline).await?.into_iter().map(|permit| async move {
            let revoke = ItemChange::Revoke { lease_id: permit.lease_id };
            let answer = self.items.query(&name_of(queue, &permit.id), revoke, deadline).await.ok()?.answer;
            matches!(answer, ItemAnswer::Value(value) if !value.has_lease(permit.lease_id)).then_some(permit)
        });
        let ended: Vec<_> = future::join_all(checks).await.into_iter().flatten().collect();
        if !ended.is_empty() {
            self.limiters.change(queue.as_str(), LimiterChange::Free(ended), deadline).await?;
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
        let request = CensusRequest {
            queue: queue.to_string(),
            set: 'l',
            limit: 2 * permits.len(),
            after: None,
            kept_for: Duration::ZERO,
        };
        let answers = self.items.ask_fastest(&Operation::Census(request), census_in, deadline).await?;
        // For each item, the confirmations that its permits still need.
        let mut needed = BTreeMap::new();
        for permit in &permits {
            *needed.entry(permit.id.clone()).or_insert(0) += answers.len();
        }
        for (_, id) in
            answers.iter().flat_map(|census| &census.members).filter_map(|member| parse_member(member))
        {
            needed.entry(id).and_modify(|count| *count = count.saturating_sub(1));
        }
        permits.retain(|permit| needed[&permit.id] > 0);
        Ok(permits)
    }
}
