//! Exports items and keys. A backup has no plans, so it must have the results of effects that have not
//! happened yet. See `docs/internals/design/backup.md#effects-in-an-export`.

use std::collections::HashMap;

use futures::future;
use parking_lot::Mutex;

use super::chore::Chore;
use super::effects::{EffectPlan, EffectStep, PlanCause};
use super::{AckEffect, Workflows};
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::Restored;
use crate::kv::KeyBackup;
use crate::queue::item::{ItemChange, persist, split};
use crate::queue::{ItemBackup, Leased, QueueOptions};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, Key, QueueName};
use crate::types::ticket::Ticket;
use crate::types::token::Token;

/// What one export needs for the plans that it meets.
#[derive(Default)]
pub struct ExportPlans {
    /// Keeps items for this export. `None` if it has no queues.
    pub ticket: Option<Ticket>,
    /// The committed plans that it could not finish, each with the order of its first effect. The export
    /// reads their targets at different times, but their items have to keep their order.
    stuck: Mutex<HashMap<u128, Token>>,
}

/// An effect that is committed, but can't be stored now, for example because the nodes are full.
struct StuckEffect {
    ticket: Ticket,
    /// For a put.
    order: Token,
    effect: AckEffect,
}

impl Workflows {
    /// The item in the register with this name; `None` if there is nothing to remember.
    pub(crate) async fn export_item(
        &self,
        name: &str,
        export: &ExportPlans,
        deadline: Moment,
    ) -> Result<Option<(QueueName, ItemBackup)>, RegisterError> {
        let parsed =
            split(name).and_then(|(queue, id)| QueueName::parse(queue).ok().zip(ItemId::parse(id).ok()));
        let Some((queue, id)) = parsed else { return Ok(None) };
        let registers = &self.queues.items.registers;
        let mut read = registers.read_timers(name, deadline).await?;
        if read.value.tickets.iter().any(is_of_effect) {
            let effects = self.catch_up(&read.value.tickets, export, deadline).await?;
            read = registers.read_timers(name, deadline).await?;
            for effect in effects {
                if let EffectStep::Put(_, _, item) = effect.effect.step(effect.ticket) {
                    let change = self.queues.redemption(effect.ticket, item, effect.order);
                    read.value = registers.preview(&change, read.value, &read.ages);
                }
            }
        }
        Ok(ItemBackup::of(id, read, export.ticket).map(|backup| (queue, backup)))
    }

    /// A key with the effects of all acks so far; `None` if it has no value.
    pub(crate) async fn export_key(
        &self,
        key: &Key,
        export: &ExportPlans,
        deadline: Moment,
    ) -> Result<Option<KeyBackup>, RegisterError> {
        let (backup, tickets) = self.effects.keys.export(key, Vec::new(), deadline).await?;
        if tickets.is_empty() {
            return Ok(backup);
        }
        let effects = self.catch_up(&tickets, export, deadline).await?;
        let writes = effects.iter().filter_map(|effect| match effect.effect.step(effect.ticket) {
            EffectStep::Write(_, write) => Some((effect.ticket, write)),
            EffectStep::Put(..) => None,
        });
        Ok(self.effects.keys.export(key, writes.collect(), deadline).await?.0)
    }

    pub(crate) async fn import_settings(
        &self,
        queue: &QueueName,
        options: QueueOptions,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        let is_stored = self.queues.options.restore(queue, options.clone(), overwrite, deadline).await?;
        self.watch_expiry(queue, &options, deadline).await;
        Ok(if is_stored { Restored::Stored } else { Restored::Existing })
    }

    /// Finishes the committed plans of these tickets, as their chores would. Returns the effects of these
    /// tickets that may still not have happened.
    async fn catch_up(
        &self,
        tickets: &[Ticket],
        export: &ExportPlans,
        deadline: Moment,
    ) -> Result<Vec<StuckEffect>, RegisterError> {
        let tickets = tickets.iter().filter(|ticket| is_of_effect(ticket));
        let effects = tickets.map(|ticket| self.catch_up_with(*ticket, export, deadline));
        Ok(future::try_join_all(effects).await?.into_iter().flatten().collect())
    }

    /// An ack that does not know of the export may still arrive, after the export has passed its targets.
    async fn keep_cause(
        &self,
        queue: &QueueName,
        lease: &Leased,
        ticket: Ticket,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        mutant!(LateAcksEscapeExports, return Ok(()));
        let items = &self.queues.items;
        let keep =
            || items.change(queue, &lease.id, ItemChange::KeepForExport(ticket, lease.lease_id), deadline);
        let (_, work) =
            persist(items.runtime(), deadline, keep).await.map_err(|error| items.harmless(error))?;
        self.queues.heads.pass_on(queue, work, deadline).await;
        Ok(())
    }

    async fn catch_up_with(
        &self,
        ticket: Ticket,
        export: &ExportPlans,
        deadline: Moment,
    ) -> Result<Option<StuckEffect>, RegisterError> {
        let id = ticket.plan;
        let chore = self.chores.read(&Chore::Plan(id), deadline).await?;
        let Some(plan) = chore.and_then(|chore| chore.plan) else { return Ok(None) };
        let plan = EffectPlan::decode(plan)?;
        let items = &self.queues.items;
        if let (PlanCause::Ack(queue, lease), Some(keep)) = (&plan.cause, export.ticket) {
            self.keep_cause(queue, lease, keep, deadline).await?;
        }
        let (_, of_cause) =
            self.read_cause(&plan.cause, deadline).await.map_err(|error| items.harmless(error))?;
        if !of_cause.contains(&Ticket::commit(id)) {
            return Ok(None);
        }
        // The export needs the rest of the time to read.
        let give_up = items.now() + deadline.since(items.now()) / 2;
        let is_stuck = export.stuck.lock().contains_key(&id);
        let finish = || self.finish_plan(id, &plan, true, give_up);
        if !is_stuck && persist(items.runtime(), give_up, finish).await.is_ok() {
            return Ok(None);
        }
        let first = *export.stuck.lock().entry(id).or_insert_with(|| items.cluster().next_ballot().token);
        let effect = plan.effects.get(usize::from(ticket.step)).cloned();
        Ok(effect.map(|effect| StuckEffect { ticket, order: first.plus(ticket.step.into()), effect }))
    }
}

fn is_of_effect(ticket: &Ticket) -> bool {
    !ticket.is_commit() && !ticket.is_of_export()
}
