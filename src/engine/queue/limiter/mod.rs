//! The limits of a queue over all daemons. An item is leased first, and delivered only if the limiter has
//! counted it. See `docs/internals/design/limits.md`.

pub mod keeper;
mod own_share;
mod shares;
pub mod value;

#[cfg(test)]
mod shares_tests;
#[cfg(test)]
mod value_tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future;

use self::shares::{SHARES_MAX, Share, share_of_lease};
use self::value::{LimiterChange, LimiterKind, LimiterRoom};
use crate::consensus::register::{RegisterError, Registers};
use crate::node::operation::{IdlePlace, QueuePosition};
use crate::queue::index::{Index, census_request};
use crate::queue::item::{ItemAnswer, ItemChange, name_of, parse_member, persist, split};
use crate::queue::waiting::{CLAIM_MAX, ItemWaitQueues};
use crate::queue::{Leased, QueueOptions};
use crate::runtime::{Moment, mutant};
use crate::types::ids::QueueName;
use crate::types::index_set::IndexSet;

/// How often a daemon checks the permits while its consumers wait for one.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A daemon behind the front of the idle list checks this much later, in case those at the front are frozen.
const CHECK_DELAY_BEHIND: Duration = Duration::from_secs(15);

pub struct Limiter {
    pub registers: Registers<LimiterKind>,
    pub index: Index,
    pub wait_queues: Arc<ItemWaitQueues>,
}

/// The register of the queue's limiter, or of that of a share.
fn limiter_name(queue: &QueueName, share: Option<u8>) -> String {
    share.map_or_else(|| queue.to_string(), |number| format!("{queue}{}{number}", QueuePosition::SEPARATOR))
}

impl Limiter {
    async fn get(
        &self,
        queue: &QueueName,
        share: Option<u8>,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        self.read(&limiter_name(queue, share), LimiterChange::Get(options.clone()), deadline).await
    }

    async fn read(
        &self,
        name: &str,
        change: LimiterChange,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        let read = || self.registers.query(name, change.clone(), deadline);
        Ok(persist(self.index.items.runtime(), deadline, read).await?.answer)
    }

    /// The room in the queue's limiter.
    async fn room(
        &self,
        queue: &QueueName,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        let poll = LimiterChange::Poll(options.clone());
        mutant!(LimiterPollWrites, let poll = LimiterChange::Get(options.clone()));
        let room = self.read(queue.as_str(), poll.clone(), deadline).await?;
        if room.items > 0 || room.wait.is_some() || !self.is_check_due(queue) {
            return Ok(room);
        }
        self.check(queue, room, None, options, deadline).await?;
        self.read(queue.as_str(), poll, deadline).await
    }

    /// How many items the consumers at this daemon wait for.
    pub fn wanted(&self, queue: &QueueName) -> u32 {
        self.wait_queues.with(queue, |waiting| waiting.wanted().min(CLAIM_MAX) as u32).unwrap_or(0)
    }

    fn is_check_due(&self, queue: &QueueName) -> bool {
        let now = self.index.items.now();
        let is_due = self.wait_queues.with(queue, |waiting| {
            let is_behind = waiting.hearing().place() == IdlePlace::Behind;
            let delay = if is_behind { CHECK_DELAY_BEHIND } else { Duration::ZERO };
            let is_due = waiting.permits_check + delay <= now;
            if is_due {
                waiting.permits_check = now + CHECK_INTERVAL;
            }
            is_due
        });
        is_due == Some(true)
    }

    /// Frees the permit of a lease that has ended. If that fails, the next check of the permits does.
    pub async fn free(&self, queue: &QueueName, lease: &Leased, options: &QueueOptions, deadline: Moment) {
        if options.max_in_flight > 0 {
            let free = LimiterChange::Free(vec![lease.clone()]);
            let name = limiter_name(queue, share_of_lease(lease.lease_id));
            let _ = Box::pin(self.registers.change(&name, free, deadline)).await;
            self.wait_queues.wake_for_waiters(queue);
        }
    }

    /// Empties the limiters of a queue that has no consumers any more.
    pub async fn sweep(
        &self,
        queue: &QueueName,
        options: QueueOptions,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let room = self.get(queue, None, &options, deadline).await?;
        let known: Vec<_> = room.shares.0.iter().map(|share| share.number).collect();
        self.check(queue, room, None, &options, deadline).await?;
        // A change that came too late may have counted an item in a share that no longer exists.
        let prefix = format!("{queue}{}", QueuePosition::SEPARATOR);
        let names = self.registers.list(&prefix, "", SHARES_MAX.into(), deadline).await?.names;
        let numbers = names.iter().filter_map(|name| split(name)?.1.parse().ok());
        for number in numbers.filter(|number| !known.contains(number)) {
            let permits = self.get(queue, Some(number), &options, deadline).await?.permits;
            self.free_ended(queue, Some(number), permits, deadline).await?;
        }
        Ok(())
    }

    /// Frees what is no longer used: in the queue's limiter, whose `room` was just read, in closed shares, and
    /// in this daemon's `own` share.
    async fn check(
        &self,
        queue: &QueueName,
        room: LimiterRoom,
        own: Option<u8>,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let shares = room.shares.0.iter().filter(|share| !share.is_open() || Some(share.number) == own);
        let shares = future::join_all(shares.map(|share| self.check_share(queue, share, options, deadline)));
        let (freed, checked) =
            future::join(self.free_ended(queue, None, room.permits, deadline), shares).await;
        freed.and(checked.into_iter().collect())
    }

    async fn check_share(
        &self,
        queue: &QueueName,
        share: &Share,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let LimiterRoom { permits, used, .. } =
            self.get(queue, Some(share.number), options, deadline).await?;
        let freed = self.free_ended(queue, Some(share.number), permits, deadline).await?;
        let used = [used[0] - freed, used[1]];
        mutant!(ClosedShareForgotten, let used = [0, 0]);
        if !share.is_open() && (used == [0, 0] || (0..2).any(|at| used[at] < share.size[at])) {
            let trim = LimiterChange::Trim { version: share.version, used };
            self.registers.change(queue.as_str(), trim, deadline).await?;
            self.wait_queues.wake_for_waiters(queue);
        }
        Ok(())
    }

    /// Frees the permits of leases that have expired, or have ended in another way than by an ack or nack.
    /// Returns their number.
    async fn free_ended(
        &self,
        queue: &QueueName,
        share: Option<u8>,
        permits: Vec<Leased>,
        deadline: Moment,
    ) -> Result<u32, RegisterError> {
        if permits.is_empty() {
            return Ok(0);
        }
        let items = &self.index.items.registers;
        let checks = self.doubtful(queue, permits, deadline).await?.into_iter().map(|permit| async move {
            let revoke = ItemChange::Revoke { lease_id: permit.lease_id };
            let answer = items.query(&name_of(queue, &permit.id), revoke, deadline).await.ok()?.answer;
            matches!(answer, ItemAnswer::Value(value) if !value.has_lease(permit.lease_id)).then_some(permit)
        });
        let ended: Vec<_> = future::join_all(checks).await.into_iter().flatten().collect();
        let count = ended.len() as u32;
        if count > 0 {
            self.registers.change(&limiter_name(queue, share), LimiterChange::Free(ended), deadline).await?;
            self.wait_queues.note_change(queue);
        }
        Ok(count)
    }

    /// Leaves out the permits that the indexes confirm, so that few items have to be read.
    async fn doubtful(
        &self,
        queue: &QueueName,
        mut permits: Vec<Leased>,
        deadline: Moment,
    ) -> Result<Vec<Leased>, RegisterError> {
        let answers = self
            .index
            .ask_fastest(census_request(queue, IndexSet::Leased, 2 * permits.len(), None), deadline)
            .await?;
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
