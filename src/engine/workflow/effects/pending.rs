//! The effects that an export meets before they have happened. A backup has no plans, so it must have their
//! results. See "Export and import" in `docs/internals/protocol.md`.

use std::collections::HashMap;

use futures::future;
use parking_lot::Mutex;

use super::kind::{AckEffect, EffectStep};
use super::plan::EffectPlan;
use crate::consensus::register::RegisterError;
use crate::queue::core::QueueCore;
use crate::runtime::Moment;
use crate::types::ticket::Ticket;
use crate::types::token::Token;
use crate::workflow::chore::value::Chore;

/// The committed plans that one export could not finish, each with the order of its first effect. The export
/// reads their targets at different times, but their items have to keep their order.
#[derive(Default)]
pub struct StuckPlans(Mutex<HashMap<u128, Token>>);

/// An effect that is committed, but can't be stored now, for example because the nodes are full.
pub struct StuckEffect {
    pub ticket: Ticket,
    /// For a put.
    pub order: Token,
    effect: AckEffect,
}

impl StuckEffect {
    pub fn step(&self) -> EffectStep<'_> {
        self.effect.step(self.ticket)
    }
}

impl QueueCore {
    /// Finishes the committed plans of these tickets, as their chores would. Returns the effects of these
    /// tickets that may still not have happened.
    pub async fn catch_up(
        &self,
        tickets: &[Ticket],
        stuck: &StuckPlans,
        deadline: Moment,
    ) -> Result<Vec<StuckEffect>, RegisterError> {
        let tickets = tickets.iter().filter(|ticket| !ticket.is_commit());
        let effects = tickets.map(|ticket| self.catch_up_with(*ticket, stuck, deadline));
        Ok(future::try_join_all(effects).await?.into_iter().flatten().collect())
    }

    async fn catch_up_with(
        &self,
        ticket: Ticket,
        stuck: &StuckPlans,
        deadline: Moment,
    ) -> Result<Option<StuckEffect>, RegisterError> {
        let id = ticket.plan;
        let chore = self.chores.read(&Chore::Plan(id).name(), deadline).await?.value;
        let Some(plan) = chore.and_then(|chore| chore.plan) else { return Ok(None) };
        let plan = EffectPlan::decode(plan)?;
        let (_, of_cause) =
            self.read_cause(&plan.cause, deadline).await.map_err(|error| self.harmless(error))?;
        if !of_cause.contains(&Ticket::commit(id)) {
            return Ok(None);
        }
        // The export needs the rest of the time to read.
        let give_up = self.now() + deadline.since(self.now()) / 2;
        let is_stuck = stuck.0.lock().contains_key(&id);
        if !is_stuck && self.persist(give_up, || self.finish_plan(id, &plan, true, give_up)).await.is_ok() {
            return Ok(None);
        }
        let first = *stuck.0.lock().entry(id).or_insert_with(|| self.items.cluster().next_ballot().token);
        let effect = plan.effects.get(usize::from(ticket.step)).cloned();
        Ok(effect.map(|effect| StuckEffect { ticket, order: first.plus(ticket.step.into()), effect }))
    }
}
