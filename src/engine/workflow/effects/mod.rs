//! Effects that happen exactly once: store the plan, give each target a ticket, commit, redeem the tickets.
//! See "Effects" in `docs/internals/protocol.md`.

pub mod kind;
pub mod plan;

#[cfg(test)]
mod plan_tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future;

use super::chore::{Chore, ChoreChange, Chores};
use super::{AckEffect, WorkflowError, switches};
use crate::consensus::register::RegisterError;
use crate::kv::{Keys, KvError};
use crate::queue::item::{ItemChange, persist};
use crate::queue::{QueueError, Queues};
use crate::runtime::Moment;
use crate::types::ticket::Ticket;

pub use kind::EffectStep;
pub use plan::{EffectPlan, PlanCause};

#[derive(Clone)]
pub struct Effects {
    pub queues: Arc<Queues>,
    pub keys: Keys,
    pub chores: Arc<Chores>,
}

fn steps(id: u128, plan: &EffectPlan) -> impl Iterator<Item = (Ticket, EffectStep<'_>)> {
    let tickets = (0..).map(move |step| Ticket { plan: id, step });
    tickets.zip(&plan.effects).map(|(ticket, effect)| (ticket, effect.step(ticket)))
}

impl Effects {
    /// Stores a plan and its tickets. Returns the ticket that commits it; `None` if it has no effects.
    pub async fn stage(&self, plan: &EffectPlan, deadline: Moment) -> Result<Option<Ticket>, WorkflowError> {
        if plan.effects.is_empty() {
            return Ok(None);
        }
        self.check_room(plan, deadline).await?;
        let items = &self.queues.items;
        // Each try has a new id, so no ticket is ever added twice.
        let stage = || self.stage_as(items.runtime().entropy.next_u128(), plan, deadline);
        let staged =
            persist(items.runtime(), deadline, stage).await.map_err(|error| items.harmless(error))?;
        staged.map(Some).map_err(WorkflowError::Effect)
    }

    /// The inner error says why an effect is impossible.
    async fn stage_as(
        &self,
        id: u128,
        plan: &EffectPlan,
        deadline: Moment,
    ) -> Result<Result<Ticket, KvError>, RegisterError> {
        self.chores.add_plan(id, plan.encode(), deadline).await?;
        let (items, mut tickets) = (&self.queues.items, Vec::new());
        for (ticket, step) in steps(id, plan) {
            tickets.push(async move {
                match step {
                    EffectStep::Put(queue, id, _) => {
                        items.change(queue, &id, ItemChange::Stage(ticket), deadline).await.map(|_| Ok(()))
                    }
                    EffectStep::Write(key, write) => self.keys.stage(key, ticket, &write, deadline).await,
                }
            });
        }
        let staged: Result<Result<(), _>, _> = future::join_all(tickets).await.into_iter().collect();
        let abandon = || async {
            self.apply(id, plan, false, deadline).await?;
            self.chores.change(&Chore::Plan(id), ChoreChange::Remove, deadline).await
        };
        if !matches!(staged, Ok(Ok(())))
            && let Err(error) = persist(self.queues.items.runtime(), deadline, abandon).await
        {
            tracing::debug!(%error, "could not finish the effects; a chore will");
        }
        Ok(staged?.map(|()| Ticket::commit(id)))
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
            self.queues.check_room(queue, added, deadline).await?;
        }
        Ok(())
    }

    /// Redeems the tickets of all effects in their order, or discards them.
    pub async fn apply(
        &self,
        id: u128,
        plan: &EffectPlan,
        is_committed: bool,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        for (ticket, step) in steps(id, plan) {
            match step {
                step if switches::carries_out(is_committed) => self.redeem(ticket, step, deadline).await?,
                EffectStep::Put(queue, id, _) => self.queues.discard(queue, &id, ticket, deadline).await?,
                EffectStep::Write(key, _) => self.keys.discard(key.as_str(), ticket, deadline).await?,
            }
        }
        Ok(())
    }

    async fn redeem(
        &self,
        ticket: Ticket,
        step: EffectStep<'_>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let redeemed = match step {
            EffectStep::Put(queue, id, item) => {
                Ok(self.queues.redeem(ticket, queue, &id, item, deadline).await?)
            }
            EffectStep::Write(key, write) => self.keys.redeem(key, ticket, &write, deadline).await?,
        };
        match redeemed {
            Ok(is_applied) => self.queues.items.meter().effects_applied.add(is_applied.into()),
            Err(error) => {
                self.queues.items.meter().effects_refused.inc();
                tracing::warn!(%error, "an increment was left out: its key was changed during the ack");
            }
        }
        Ok(())
    }

    /// The tickets whose plans are gone: they reached their register after the plan was dropped.
    pub async fn orphans(
        &self,
        tickets: Vec<Ticket>,
        deadline: Moment,
    ) -> Result<Vec<Ticket>, RegisterError> {
        let mut orphans = Vec::new();
        for ticket in tickets {
            let has_plan = self.chores.read(&Chore::Plan(ticket.plan), deadline).await?.is_some();
            orphans.extend((!switches::keeps_ticket(has_plan)).then_some(ticket));
        }
        Ok(orphans)
    }
}
