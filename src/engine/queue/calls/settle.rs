//! The calls that extend and end leases.

use std::time::Duration;

use futures::future;

use crate::consensus::register::{Leases, RegisterError};
use crate::counters::Counter;
use crate::queue::item::{Delay, GroupWork, ItemAnswer, ItemChange, name_of};
use crate::queue::{Extended, Leased, Nack, QueueError, Queues, Settled};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{LeaseId, QueueName};

/// The longest reason that full nodes store.
const SHORT_REASON_BYTES: usize = 64;

/// Returns whether the reason was too long for full nodes.
fn shorten(reason: &mut String) -> bool {
    let is_long = reason.len() > SHORT_REASON_BYTES;
    if is_long {
        reason.truncate((0..=SHORT_REASON_BYTES).rfind(|end| reason.is_char_boundary(*end)).unwrap_or(0));
    }
    is_long
}

impl Queues {
    /// Restarts leases, with another length if `ttl` is given. Returns one result for each, in
    /// order.
    pub async fn extend(
        &self,
        queue: &QueueName,
        leases: Vec<Leased>,
        ttl: Option<Duration>,
        recovery: Option<&str>,
        deadline: Moment,
    ) -> Vec<Result<Extended, QueueError>> {
        let extensions = leases.iter().map(|lease| self.extend_one(queue, lease, ttl, recovery, deadline));
        future::join_all(extensions).await
    }

    /// Marks items as done. Returns one result for each, in order. Safe to repeat.
    pub async fn ack(
        &self,
        queue: &QueueName,
        leases: Vec<Leased>,
        deadline: Moment,
    ) -> Vec<Result<Settled, QueueError>> {
        future::join_all(leases.iter().map(|lease| self.ack_one(queue, lease, deadline))).await
    }

    /// Gives items back. Returns one result for each, in order. Safe to repeat: the repeat is
    /// answered with [`Settled::LeaseLost`].
    pub async fn nack(
        &self,
        queue: &QueueName,
        nacks: Vec<Nack>,
        deadline: Moment,
    ) -> Vec<Result<Settled, QueueError>> {
        future::join_all(nacks.into_iter().map(|nack| self.nack_one(queue, nack, deadline))).await
    }

    pub(super) async fn extend_one(
        &self,
        queue: &QueueName,
        lease: &Leased,
        ttl: Option<Duration>,
        recovery: Option<&str>,
        deadline: Moment,
    ) -> Result<Extended, QueueError> {
        let until = self.leases.running_until(lease.lease_id);
        self.leases.check_extends(until, recovery)?;
        let change = ItemChange::Extend { lease_id: lease.lease_id, ttl };
        let committed = self.items.registers.change(&name_of(queue, &lease.id), change, deadline).await?;
        match committed.answer {
            // A recovery started in between. The lease was extended, but its holder must not rely
            // on that.
            ItemAnswer::Extended(_) if self.leases.check_extends(until, recovery).is_err() => {
                Err(RegisterError::OutcomeUnknown.into())
            }
            ItemAnswer::Extended(ttl) => {
                let from = committed.first_sent.expect("a change that extends a lease was sent");
                let valid_until = Leases::valid_until(from, ttl);
                self.leases.note(lease.lease_id, valid_until);
                self.items.meter().leases.extended.inc();
                Ok(Extended::Until { ttl, valid_until })
            }
            ItemAnswer::Settled(lost) => {
                self.items.meter().leases.taken.inc();
                self.leases.lost(lease.lease_id);
                Ok(Extended::Lost(lost))
            }
            other => unreachable!("an extension does not answer {other:?}"),
        }
    }

    pub(crate) async fn ack_one(
        &self,
        queue: &QueueName,
        lease: &Leased,
        deadline: Moment,
    ) -> Result<Settled, QueueError> {
        let options = self.options.or_default(queue, deadline).await?;
        let change = ItemChange::Ack { lease_id: lease.lease_id, retention: options.done_retention };
        let settled = self.end_lease(queue, lease, change, &self.items.meter().acked, deadline).await?;
        self.limiter.free(queue, lease, &options, deadline).await;
        Ok(settled)
    }

    pub(super) async fn nack_one(
        &self,
        queue: &QueueName,
        nack: Nack,
        deadline: Moment,
    ) -> Result<Settled, QueueError> {
        let options = self.options.or_default(queue, deadline).await?;
        let Nack { lease, delay, mut reason, without_attempt, is_dead, mut details } = nack;
        if self.items.cluster().is_full() {
            let is_shortened = details.take().is_some() | shorten(&mut reason);
            self.items.meter().details_dropped.add(is_shortened.into());
        }
        let runtime = self.items.runtime();
        let delay = match delay {
            _ if is_dead => Delay::Forever,
            Some(length) => Delay::Length(length),
            None => {
                Delay::Backoff(options.backoff_min, options.backoff_max, runtime.entropy.next_u64() as u16)
            }
        };
        let now_unix_ms = runtime.clock.wall_unix_ms();
        let lease_id = lease.lease_id;
        let max_attempts = options.max_attempts;
        let change =
            ItemChange::Nack { lease_id, delay, max_attempts, reason, without_attempt, details, now_unix_ms };
        let settled = self.end_lease(queue, &lease, change, &self.items.meter().nacked, deadline).await;
        self.wait_queues.note_change(queue);
        let settled = settled?;
        self.limiter.free(queue, &lease, &options, deadline).await;
        Ok(settled)
    }

    /// Ends a lease if it has expired.
    pub(crate) async fn revoke(
        &self,
        queue: &QueueName,
        lease: &Leased,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.tidy(queue, &lease.id, deadline).await?;
        let revoke = ItemChange::Revoke { lease_id: lease.lease_id };
        self.items.registers.query(&name_of(queue, &lease.id), revoke, deadline).await.map(drop)
    }

    /// Applies an ack or a nack, and passes on the turn if that ends it. `done` is the counter for success.
    async fn end_lease(
        &self,
        queue: &QueueName,
        lease: &Leased,
        change: ItemChange,
        done: &Counter,
        deadline: Moment,
    ) -> Result<Settled, RegisterError> {
        let group = if matches!(change, ItemChange::Ack { .. }) {
            self.items.group_of(queue, &lease.id)
        } else {
            None
        };
        let settle = self.settle(queue, lease, change, done, deadline);
        let Some(name) = group else {
            let (settled, work) = settle.await?;
            self.heads.pass_on(queue, work, deadline).await;
            return Ok(settled);
        };
        // Boxed, so that the futures of calls without groups stay small.
        Box::pin(async {
            let group = self.heads.groups.get(queue, &name, deadline);
            let (settled, next) = future::join(settle, group.peek()).await;
            let (settled, work) = settled?;
            if let Some(work) = work {
                // An item may have been put after an empty answer, so only an item counts.
                let next = next.ok().flatten().flatten().filter(|_| work.group == name);
                self.heads.pass_to(queue, work, next, deadline).await;
            }
            Ok(settled)
        })
        .await
    }

    /// Lets an ack keep its item for the running exports. If the copy of their list lacks one, that export has not
    /// begun to read, so it will find all that was put or staged before this call.
    async fn in_exports(
        &self,
        queue: &QueueName,
        change: ItemChange,
        deadline: Moment,
    ) -> Result<ItemChange, RegisterError> {
        mutant!(AcksIgnoreExports, return Ok(change));
        if !matches!(change, ItemChange::Ack { .. } | ItemChange::AckThen { .. }) {
            return Ok(change);
        }
        let exports = self.options.exports.recent(deadline).await?;
        let of_queue = exports.iter().filter(|export| queue.as_str().starts_with(&export.prefix));
        let tickets: Vec<_> = of_queue.map(|export| (export.ticket, export.until)).collect();
        Ok(if tickets.is_empty() { change } else { ItemChange::AckInExports(Box::new(change), tickets) })
    }

    /// Applies an ack or a nack. The caller has to pass on the turn.
    pub(crate) async fn settle(
        &self,
        queue: &QueueName,
        lease: &Leased,
        change: ItemChange,
        done: &Counter,
        deadline: Moment,
    ) -> Result<(Settled, Option<GroupWork>), RegisterError> {
        let change = self.in_exports(queue, change, deadline).await?;
        let (answer, work) = self.items.change(queue, &lease.id, change, deadline).await?;
        let ItemAnswer::Settled(settled) = answer else {
            unreachable!("an ack or nack does not answer {answer:?}")
        };
        self.count_end(lease.lease_id, settled, done);
        Ok((settled, work))
    }

    fn count_end(&self, lease_id: LeaseId, settled: Settled, done: &Counter) {
        let meter = self.items.meter();
        match settled {
            Settled::Done => done.inc(),
            Settled::Buried => meter.buried.inc(),
            Settled::LeaseLost => {
                meter.leases.taken.inc();
                return self.leases.lost(lease_id);
            }
            // Usually a repeat of a call that succeeded, so no lease was lost.
            Settled::AlreadyDone(_) | Settled::NoSuchItem => return self.leases.lost(lease_id),
        }
        self.leases.ended(lease_id);
        meter.leases.ended.inc();
    }
}
