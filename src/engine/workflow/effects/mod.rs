//! Effects that happen exactly once: store the plan, give each target a ticket, commit, redeem the tickets.
//! See `docs/internals/design/workflows.md#effects`.

mod admission;
pub mod kind;
pub mod plan;

#[cfg(test)]
mod plan_tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future;
use parking_lot::Mutex;

use super::chore::{Chore, ChoreChange, Chores};
use super::{AckEffect, WorkflowError};
use crate::consensus::register::RegisterError;
use crate::kv::{Keys, KvError, Write};
use crate::queue::item::{ItemAnswer, ItemChange, persist};
use crate::queue::{EffectSet, Ending, QueueError, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ticket::Ticket;

pub use kind::{EffectOutcome, EffectStep};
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
    /// Stores a plan and its tickets. Returns the ticket that commits it; `None` if it has no effects. An ack must
    /// have passed [`Effects::admit`].
    pub async fn stage(&self, plan: &EffectPlan, deadline: Moment) -> Result<Option<Ticket>, WorkflowError> {
        if plan.effects.is_empty() {
            return Ok(None);
        }
        self.check_room(plan, deadline).await?;
        let items = &self.queues.items;
        let began = self.queues.items.now();
        let cluster = items.cluster();
        let conflicts = items.cluster().meter.conflicts.get();
        let is_contended =
            || cluster.meter.conflicts.get() > conflicts && cluster.reachable() >= cluster.size().quorum();
        // Each try has a new id, so no ticket is ever added twice.
        let stage = || self.stage_as(items.runtime().entropy.next_u128(), plan, deadline);
        match persist(items.runtime(), deadline, stage).await {
            Ok(staged) => staged.map(Some).map_err(WorkflowError::Effect),
            Err(RegisterError::OutcomeUnknown | RegisterError::NoQuorum { .. }) if is_contended() => {
                Err(WorkflowError::Contended { waited: items.now().since(began) })
            }
            Err(error) => Err(items.harmless_since(began, error).into()),
        }
    }

    /// The inner error says why an effect is impossible.
    async fn stage_as(
        &self,
        id: u128,
        plan: &EffectPlan,
        deadline: Moment,
    ) -> Result<Result<Ticket, KvError>, RegisterError> {
        let is_admitted = matches!(plan.cause, PlanCause::Ack(..));
        self.chores.add_plan(id, plan.encode(), is_admitted, deadline).await?;
        let items = &self.queues.items;
        let mut tickets = Vec::new();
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
            self.discard(id, plan, deadline).await?;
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
        let mut puts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for effect in &plan.effects {
            if let AckEffect::Put(queue, item) = effect {
                puts.entry(queue).or_default().push(item.id.as_ref());
            }
        }
        for (queue, ids) in puts {
            let leaving = match &plan.cause {
                PlanCause::Ack(own, lease) if own == queue => Some(&lease.id),
                _ => None,
            };
            self.queues.check_room(queue, &ids, leaving, deadline).await?;
        }
        Ok(())
    }

    /// Redeems the tickets of all effects in their order, and notes what became of each. An increment that
    /// another daemon has redeemed stays pending, because only the cause knows whether it was left out.
    pub async fn apply(
        &self,
        id: u128,
        plan: &EffectPlan,
        outcomes: &Mutex<Vec<EffectOutcome>>,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        for (ticket, step) in steps(id, plan) {
            let at = usize::from(ticket.step);
            if outcomes.lock()[at] == EffectOutcome::Pending {
                let outcome = self.redeem(ticket, step, deadline).await?;
                outcomes.lock()[at] = outcome;
            }
        }
        Ok(())
    }

    async fn redeem(
        &self,
        ticket: Ticket,
        step: EffectStep<'_>,
        deadline: Moment,
    ) -> Result<EffectOutcome, RegisterError> {
        let meter = self.queues.items.meter();
        let (is_by_this_call, outcome) = match step {
            EffectStep::Put(queue, id, item) => {
                match self.queues.redeem(ticket, queue, &id, item, deadline).await? {
                    ItemAnswer::Known(Ending::Unknown | Ending::Acked) => (true, EffectOutcome::Duplicate),
                    // The item with this id was removed, so the job has not run, and will not.
                    ItemAnswer::Known(_) => (false, EffectOutcome::LeftOut),
                    answer => (answer != ItemAnswer::NotReady, EffectOutcome::Applied),
                }
            }
            EffectStep::Write(key, write) => match self.keys.redeem(key, ticket, &write, deadline).await? {
                Some(false) if matches!(write, Write::Increment { .. }) => (false, EffectOutcome::Pending),
                Some(is_written) => (is_written, EffectOutcome::Applied),
                None => {
                    meter.effects_refused.inc();
                    tracing::warn!(%key, "an increment was left out: its key was changed during the ack");
                    (false, EffectOutcome::LeftOut)
                }
            },
        };
        meter.effects_applied.add(is_by_this_call.into());
        Ok(outcome)
    }

    /// Removes the tickets of a plan that is not committed.
    pub async fn discard(&self, id: u128, plan: &EffectPlan, deadline: Moment) -> Result<(), RegisterError> {
        let discards = steps(id, plan).map(|(ticket, step)| async move {
            match step {
                EffectStep::Put(queue, id, _) => self.queues.discard(queue, &id, ticket, deadline).await,
                EffectStep::Write(key, _) => self.keys.discard(key.as_str(), ticket, deadline).await,
            }
        });
        future::try_join_all(discards).await.map(drop)
    }

    /// Removes the marks of effects that were left out, once their cause has noted them.
    pub async fn forget_left_out(
        &self,
        id: u128,
        plan: &EffectPlan,
        left_out: EffectSet,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        for (ticket, step) in steps(id, plan).filter(|(ticket, _)| left_out.contains(ticket.step)) {
            if let EffectStep::Write(key, _) = step {
                self.keys.discard(key.as_str(), ticket.left_out(), deadline).await?;
            }
        }
        Ok(())
    }

    /// The tickets whose exports have ended, and those that reached their register after their plan was dropped.
    pub async fn orphans(
        &self,
        tickets: Vec<Ticket>,
        deadline: Moment,
    ) -> Result<Vec<Ticket>, RegisterError> {
        let mut orphans = Vec::new();
        for ticket in tickets {
            let has_plan = if ticket.is_of_export() {
                self.queues
                    .options
                    .exports
                    .recent(deadline)
                    .await?
                    .iter()
                    .any(|export| export.ticket == ticket)
            } else {
                self.chores.read(&Chore::Plan(ticket.plan), deadline).await?.is_some()
            };
            mutant!(LiveTicketsSwept, let has_plan = false);
            orphans.extend((!has_plan).then_some(ticket));
        }
        Ok(orphans)
    }
}
