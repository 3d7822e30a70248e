//! Finishes plans as their causes have decided.

use std::time::Duration;

use parking_lot::Mutex;

use super::Workflows;
use super::chore::{Chore, ChoreChange, RETRY_AFTER};
use super::effects::{EffectOutcome, EffectPlan, PlanCause};
use crate::consensus::register::RegisterError;
use crate::queue::item::{ItemAnswer, ItemChange, persist};
use crate::queue::{EffectSet, Leased};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};
use crate::types::ticket::Ticket;

impl Workflows {
    /// Finishes a plan that this call has staged. If that fails, its chore does.
    pub(super) async fn conclude(
        &self,
        commit: Option<Ticket>,
        plan: &EffectPlan,
        is_committed: bool,
        deadline: Moment,
    ) {
        self.conclude_noting(commit, plan, is_committed, &pending(plan), deadline).await;
    }

    /// The same. Notes what becomes of each effect.
    pub(super) async fn conclude_noting(
        &self,
        commit: Option<Ticket>,
        plan: &EffectPlan,
        is_committed: bool,
        outcomes: &Mutex<Vec<EffectOutcome>>,
        deadline: Moment,
    ) {
        let Some(commit) = commit else { return };
        let finish = || self.finish_noting(commit.plan, plan, is_committed, outcomes, deadline);
        if let Err(error) = persist(self.queues.items.runtime(), deadline, finish).await {
            tracing::debug!(%error, "could not finish the effects; a chore will");
        }
    }

    /// Finishes a plan if its cause has decided. Otherwise returns when to check again.
    pub(super) async fn resume_plan(
        &self,
        id: u128,
        plan: &EffectPlan,
        deadline: Moment,
    ) -> Result<Option<Duration>, RegisterError> {
        if let PlanCause::Ack(queue, lease) = &plan.cause {
            // Otherwise the plan stays open for as long as no consumer asks for the item.
            self.queues.revoke(queue, lease, deadline).await?;
        }
        let (is_open, tickets) = self.read_cause(&plan.cause, deadline).await?;
        mutant!(OpenPlansDropped, let is_open = false);
        if is_open {
            return Ok(Some(RETRY_AFTER));
        }
        self.finish_plan(id, plan, tickets.contains(&Ticket::commit(id)), deadline).await.map(|()| None)
    }

    /// Whether the cause can still commit its plan, and its tickets.
    pub(super) async fn read_cause(
        &self,
        cause: &PlanCause,
        deadline: Moment,
    ) -> Result<(bool, Vec<Ticket>), RegisterError> {
        Ok(match cause {
            PlanCause::Ack(queue, lease) => {
                let value = self.queues.items.inspect(queue, &lease.id, deadline).await?;
                (value.has_lease(lease.lease_id), value.tickets)
            }
            PlanCause::Occurrence(name, version) => {
                let value = self.schedules.read(name, deadline).await?;
                (value.version == *version, value.tickets)
            }
        })
    }

    /// Redeems or discards all tickets, then forgets the commit, then the plan.
    pub(super) async fn finish_plan(
        &self,
        id: u128,
        plan: &EffectPlan,
        is_committed: bool,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.finish_noting(id, plan, is_committed, &pending(plan), deadline).await
    }

    async fn finish_noting(
        &self,
        id: u128,
        plan: &EffectPlan,
        is_committed: bool,
        outcomes: &Mutex<Vec<EffectOutcome>>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        mutant!(EffectsWithoutCommit, let is_committed = true);
        if is_committed {
            self.effects.apply(id, plan, outcomes, deadline).await?;
        } else {
            self.effects.discard(id, plan, deadline).await?;
        }
        let commit = Ticket::commit(id);
        match &plan.cause {
            _ if !is_committed => {}
            PlanCause::Ack(queue, Leased { id: item, .. }) => {
                let left_out = self.end_commit(queue, item, commit, outcomes, deadline).await?;
                self.effects.forget_left_out(id, plan, left_out, deadline).await?;
            }
            PlanCause::Occurrence(name, _) => self.schedules.discard(name, commit, deadline).await?,
        }
        self.chores.change(&Chore::Plan(id), ChoreChange::Remove, deadline).await.map(drop)
    }

    /// Removes the commit ticket from an item. Returns the effects that were left out: the daemon that removes
    /// the ticket has met them all, and notes them in the item.
    async fn end_commit(
        &self,
        queue: &QueueName,
        id: &ItemId,
        commit: Ticket,
        outcomes: &Mutex<Vec<EffectOutcome>>,
        deadline: Moment,
    ) -> Result<EffectSet, RegisterError> {
        let seen =
            (0..).zip(outcomes.lock().clone()).filter(|(_, outcome)| *outcome == EffectOutcome::LeftOut);
        let seen = seen.fold(EffectSet::default(), |set, (position, _)| set.with(position));
        let (answer, work) =
            self.queues.items.change(queue, id, ItemChange::Conclude(commit, seen), deadline).await?;
        let ItemAnswer::Value(value) = answer else { unreachable!("it answers with the value") };
        let left_out = EffectSet(seen.0 | value.item.map_or(0, |item| item.left_out.0));
        for (position, outcome) in (0..).zip(outcomes.lock().iter_mut()) {
            if *outcome == EffectOutcome::Pending {
                *outcome =
                    if left_out.contains(position) { EffectOutcome::LeftOut } else { EffectOutcome::Applied };
            }
        }
        // Only now, so that the next item of the group sees the effects.
        self.queues.heads.pass_on(queue, work, deadline).await;
        Ok(left_out)
    }

    /// Finishes the plan that an earlier ack of this item has committed, if there is one.
    pub(super) async fn finish_earlier(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let tickets = self.queues.items.inspect(queue, id, deadline).await?.tickets;
        for commit in tickets.iter().filter(|ticket| ticket.is_commit()) {
            if let Some(plan) =
                self.chores.read(&Chore::Plan(commit.plan), deadline).await?.and_then(|chore| chore.plan)
            {
                self.finish_plan(commit.plan, &EffectPlan::decode(plan)?, true, deadline).await?;
            }
        }
        Ok(())
    }
}

/// The outcomes of a plan's effects before the first has happened.
pub(super) fn pending(plan: &EffectPlan) -> Mutex<Vec<EffectOutcome>> {
    Mutex::new(vec![EffectOutcome::Pending; plan.effects.len()])
}
