//! Finishes plans as their causes have decided.

use std::time::Duration;

use super::chore::{Chore, ChoreChange, RETRY_AFTER};
use super::effects::{EffectPlan, PlanCause};
use super::{Workflows, switches};
use crate::consensus::register::RegisterError;
use crate::queue::Leased;
use crate::queue::item::{ItemChange, persist};
use crate::runtime::Moment;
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
        let Some(commit) = commit else { return };
        let finish = || self.finish_plan(commit.plan, plan, is_committed, deadline);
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
        let (is_open, tickets) = self.read_cause(&plan.cause, deadline).await?;
        if switches::keeps_plan(is_open) {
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
        self.effects.apply(id, plan, is_committed, deadline).await?;
        let commit = Ticket::commit(id);
        match &plan.cause {
            _ if !is_committed => {}
            PlanCause::Ack(queue, Leased { id, .. }) => {
                let (_, work) =
                    self.queues.items.change(queue, id, ItemChange::Discard(commit), deadline).await?;
                // Only now, so that the next item of the group sees the effects.
                self.queues.turns.pass_on(queue, work, deadline).await;
            }
            PlanCause::Occurrence(name, _) => self.schedules.discard(name, commit, deadline).await?,
        }
        self.chores.change(&Chore::Plan(id), ChoreChange::Remove, deadline).await.map(drop)
    }
}
