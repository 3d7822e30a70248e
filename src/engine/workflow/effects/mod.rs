//! Effects that happen exactly once: store the plan, give each target a ticket, commit, redeem the tickets.
//! See "Effects" in `docs/internals/protocol.md`.

pub mod kind;
pub mod pending;
pub mod plan;

#[cfg(test)]
mod plan_tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future;

use self::kind::{AckEffect, EffectStep};
use self::plan::{EffectPlan, PlanCause};
use super::chore::value::{Chore, ChoreChange, RETRY_AFTER};
use super::schedule::value::ScheduleChange;
use super::switches;
use crate::consensus::register::RegisterError;
use crate::consensus::register::registers::ChangeOptions;
use crate::queue::calls::put::Doubt;
use crate::queue::calls::queues::Queues;
use crate::queue::core::{QueueCore, settled};
use crate::queue::error::QueueError;
use crate::queue::item::change::{ItemAnswer, ItemChange, PutItem};
use crate::queue::{Leased, NewItem, Settled};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::level::Level;
use crate::types::ticket::Ticket;
use crate::types::token::Token;

impl Queues {
    /// Marks an item as done. If and only if this ack does that, the result is kept and the effects happen, once
    /// and in order. They have happened when the call returns, unless the nodes fail meanwhile.
    ///
    /// # Errors
    /// [`QueueError`] says whether the ack may have happened. It is safe to repeat the call.
    pub async fn ack_then(
        &self,
        queue: &QueueName,
        lease: Leased,
        effects: Vec<AckEffect>,
        result: Option<Bytes>,
        deadline: Moment,
    ) -> Result<Settled, QueueError> {
        let core = &self.core;
        core.check_open()?;
        let options = core.options.or_default(queue, deadline).await?;
        core.items
            .require(effects.iter().map(AckEffect::level).fold(Level::WORKFLOWS, Level::max), deadline)
            .await?;
        let plan = EffectPlan { cause: PlanCause::Ack(queue.clone(), lease.clone()), effects };
        let commit = match core.stage(&plan, deadline).await {
            Ok(commit) => commit,
            Err(error) => {
                return match core.inspect(queue, &lease.id, deadline).await {
                    // This may be a repeat of the ack whose effects have filled the queue. A plain ack changes
                    // nothing now, and tells what became of the item.
                    Ok(value) if !value.has_lease(lease.lease_id) => core.ack(queue, &lease, deadline).await,
                    Ok(_) | Err(_) => Err(error),
                };
            }
        };
        let ack = ItemChange::AckThen {
            lease_id: lease.lease_id,
            retention: options.done_retention,
            result,
            commit,
        };
        let settled = settled(core.change(queue, &lease.id, ack, deadline).await?.answer)?;
        core.count_end(lease.lease_id, settled, &core.meter().acked);
        core.conclude(commit, &plan, settled == Settled::Done, deadline).await;
        core.free_permit(queue, &lease, &options, deadline).await;
        Ok(settled)
    }
}

fn steps(id: u128, plan: &EffectPlan) -> Vec<(Ticket, EffectStep<'_>)> {
    (0..)
        .zip(&plan.effects)
        .map(|(step, effect)| (Ticket { plan: id, step }, effect))
        .map(|(ticket, effect)| (ticket, effect.step(ticket)))
        .collect()
}

impl QueueCore {
    /// Stores a plan and its tickets. Returns the ticket that commits it; `None` if it has no effects.
    pub async fn stage(&self, plan: &EffectPlan, deadline: Moment) -> Result<Option<Ticket>, QueueError> {
        if plan.effects.is_empty() {
            return Ok(None);
        }
        self.check_room(plan, deadline).await?;
        // Each try has a new id, so no ticket is ever added twice.
        let staged = self
            .persist(deadline, || self.stage_as(self.runtime().entropy.next_u128(), plan, deadline))
            .await;
        staged.map_err(|error| self.harmless(error))?.map(Some)
    }

    /// The inner error says why an effect is impossible.
    async fn stage_as(
        &self,
        id: u128,
        plan: &EffectPlan,
        deadline: Moment,
    ) -> Result<Result<Ticket, QueueError>, RegisterError> {
        let (add, fresh) = (
            ChoreChange::Add(RETRY_AFTER, Some(plan.encode())),
            ChangeOptions::fresh(self.chores.cluster().next_ballot()),
        );
        self.chores
            .wait(self.chores.enqueue_with(&Chore::Plan(id).name(), add, fresh, deadline)?, deadline)
            .await?;
        let mut tickets = Vec::new();
        for (ticket, step) in steps(id, plan) {
            tickets.push(async move {
                match step {
                    EffectStep::Put(queue, id, _) => {
                        self.change(queue, &id, ItemChange::Stage(ticket), deadline).await.map(|_| Ok(()))
                    }
                    EffectStep::Write(key, write) => self.keys.stage(key, ticket, &write, deadline).await,
                }
            });
        }
        let staged: Result<Result<(), _>, _> = future::join_all(tickets).await.into_iter().collect();
        if !matches!(staged, Ok(Ok(()))) {
            self.conclude(Some(Ticket::commit(id)), plan, false, deadline).await;
        }
        Ok(staged?.map(|()| Ticket::commit(id)).map_err(QueueError::Effect))
    }

    /// Refuses a plan that would take a queue above its `max_items`.
    async fn check_room(&self, plan: &EffectPlan, deadline: Moment) -> Result<(), QueueError> {
        let mut puts = BTreeMap::new();
        for effect in &plan.effects {
            if let AckEffect::Put(queue, _) = effect {
                *puts.entry(queue).or_insert(0) += 1;
            }
        }
        for (queue, puts) in puts {
            let added = puts - u64::from(matches!(&plan.cause, PlanCause::Ack(own, _) if own == queue));
            let max = self.options.or_default(queue, deadline).await?.max_items;
            if max > 0 && added > 0 {
                let items = self.census(queue, Duration::ZERO, deadline).await?.counts.alive();
                if items + added > max {
                    return Err(QueueError::QueueFull { queue: queue.clone(), items, max });
                }
            }
        }
        Ok(())
    }

    /// Finishes a plan that this call has staged. If that fails, its chore does.
    pub async fn conclude(
        &self,
        commit: Option<Ticket>,
        plan: &EffectPlan,
        is_committed: bool,
        deadline: Moment,
    ) {
        let Some(commit) = commit else { return };
        if let Err(error) =
            self.persist(deadline, || self.finish_plan(commit.plan, plan, is_committed, deadline)).await
        {
            tracing::debug!(%error, "could not finish the effects; a chore will");
        }
    }

    /// Finishes a plan if its cause has decided. Otherwise returns when to check again.
    pub async fn resume_plan(
        &self,
        id: u128,
        plan: &EffectPlan,
        deadline: Moment,
    ) -> Result<Option<Duration>, RegisterError> {
        let (is_open, tickets) = self.read_cause(&plan.cause, deadline).await?;
        if switches::keeps_plan(is_open) {
            return Ok(Some(RETRY_AFTER));
        }
        self.finish_plan(id, plan, tickets.contains(&Ticket::commit(id)), deadline).await.map(|()| None)
    }

    /// Whether the cause can still commit its plan, and its tickets.
    async fn read_cause(
        &self,
        cause: &PlanCause,
        deadline: Moment,
    ) -> Result<(bool, Vec<Ticket>), RegisterError> {
        Ok(match cause {
            PlanCause::Ack(queue, lease) => {
                let value = self.inspect(queue, &lease.id, deadline).await?;
                (value.has_lease(lease.lease_id), value.tickets)
            }
            PlanCause::Occurrence(name, version) => {
                let value = self.schedules.read(name.as_str(), deadline).await?.value;
                (value.version == *version, value.tickets)
            }
        })
    }

    /// Redeems or discards all tickets, then forgets the commit, then the plan.
    async fn finish_plan(
        &self,
        id: u128,
        plan: &EffectPlan,
        is_committed: bool,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        for (ticket, step) in steps(id, plan) {
            match step {
                step if switches::carries_out(is_committed) => self.redeem(ticket, step, deadline).await?,
                EffectStep::Put(queue, id, _) => {
                    drop(self.change(queue, &id, ItemChange::Discard(ticket), deadline).await?)
                }
                EffectStep::Write(key, _) => self.keys.discard(key.as_str(), ticket, deadline).await?,
            }
        }
        let commit = Ticket::commit(id);
        match &plan.cause {
            _ if !is_committed => {}
            PlanCause::Ack(queue, lease) => {
                drop(self.change(queue, &lease.id, ItemChange::Discard(commit), deadline).await?)
            }
            PlanCause::Occurrence(name, _) => {
                drop(self.schedules.change(name.as_str(), ScheduleChange::Discard(commit), deadline).await?)
            }
        }
        self.chores.change(&Chore::Plan(id).name(), ChoreChange::Remove, deadline).await.map(drop)
    }

    async fn redeem(
        &self,
        ticket: Ticket,
        step: EffectStep<'_>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let redeemed = match step {
            EffectStep::Put(queue, id, item) => {
                Ok(self.redeem_put(ticket, queue, &id, item, deadline).await?)
            }
            EffectStep::Write(key, write) => self.keys.redeem(key, ticket, &write, deadline).await?,
        };
        match redeemed {
            Ok(is_applied) => self.meter().effects_applied.add(is_applied.into()),
            Err(error) => {
                self.meter().effects_refused.inc();
                tracing::warn!(%error, "an increment was left out: its key was changed during the ack");
            }
        }
        Ok(())
    }

    /// Returns whether the ticket was still unused.
    async fn redeem_put(
        &self,
        ticket: Ticket,
        queue: &QueueName,
        id: &ItemId,
        item: &NewItem,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let NewItem { content, delay, .. } = item;
        self.options.of_created(queue, deadline).await?;
        let order = match &content.group {
            Some(group) => self.group(queue, group, deadline).draw().await?,
            None => self.items.cluster().next_ballot().token,
        };
        let doubt = Doubt { core: self, queue };
        let answer = self.change(queue, id, self.redemption(ticket, item, order), deadline).await?.answer;
        doubt.resolve();
        self.meter().put.add((answer == ItemAnswer::Put).into());
        self.meter().duplicates.add((answer == ItemAnswer::Known).into());
        match &content.group {
            Some(group) => self.advance_group(queue, group, deadline).await?,
            None if answer == ItemAnswer::Put => self.note_ready(queue, id, content, order, *delay),
            None => {}
        }
        Ok(answer != ItemAnswer::NotReady)
    }

    /// The change that puts the item of an effect.
    pub fn redemption(&self, ticket: Ticket, item: &NewItem, order: Token) -> ItemChange {
        let put = PutItem {
            content: item.content.clone(),
            order,
            put_by: self.items.cluster().proposer,
            now_unix_ms: self.runtime().clock.wall_unix_ms(),
            delay: item.delay,
            lease: None,
        };
        ItemChange::Redeem(ticket, Box::new(put))
    }

    /// The tickets whose plans are gone: they reached their register after the plan was dropped.
    pub async fn orphans(
        &self,
        tickets: Vec<Ticket>,
        deadline: Moment,
    ) -> Result<Vec<Ticket>, RegisterError> {
        let mut orphans = Vec::new();
        for ticket in tickets {
            let has_plan =
                self.chores.read(&Chore::Plan(ticket.plan).name(), deadline).await?.value.is_some();
            orphans.extend((!switches::keeps_ticket(has_plan)).then_some(ticket));
        }
        Ok(orphans)
    }
}
