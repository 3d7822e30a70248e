//! Schedules: each occurrence is an effect that the schedule's register commits. See
//! `docs/internals/design/workflows.md#schedules`.

mod advice;
mod correction;
mod cron;
pub mod occurrence;
mod overlap;
pub mod timing;
pub mod value;

#[cfg(test)]
mod cronsim_tests;
#[cfg(test)]
mod timing_tests;
#[cfg(test)]
mod value_tests;

use std::sync::Arc;

use futures::future;

use self::value::{ScheduleChange, ScheduleKind, ScheduleValue};
use super::chore::{Chore, Chores};
use super::{Schedule, ScheduleSpec, WorkflowError};
use crate::consensus::register::backup::Restored;
use crate::consensus::register::{RegisterError, Registers};
use crate::queue::Queues;
use crate::queue::item::persist;
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName, ScheduleName};
use crate::types::ticket::Ticket;

/// The schedules of a cluster. Cheap to clone.
///
/// After an error it is safe to repeat any call but [`Schedules::run`].
#[derive(Clone)]
pub struct Schedules {
    registers: Registers<ScheduleKind>,
    queues: Arc<Queues>,
    chores: Arc<Chores>,
}

impl Schedules {
    pub(crate) fn new(registers: Registers<ScheduleKind>, queues: Arc<Queues>, chores: Arc<Chores>) -> Self {
        Self { registers, queues, chores }
    }

    /// Creates a schedule or changes it. It stays paused if it is, and keeps its next occurrence if the timing is
    /// the same.
    pub async fn put(
        &self,
        name: &ScheduleName,
        spec: ScheduleSpec,
        deadline: Moment,
    ) -> Result<Schedule, WorkflowError> {
        self.queues.check_open()?;
        let now = self.read_time(name, deadline).await?;
        found(name, self.change(name, ScheduleChange::Put { spec, now }, deadline).await?)
    }

    /// Stops the occurrences. Those during the pause do not count as missed.
    pub async fn pause(&self, name: &ScheduleName, deadline: Moment) -> Result<Schedule, WorkflowError> {
        self.queues.check_open()?;
        found(name, self.change(name, ScheduleChange::Pause, deadline).await?)
    }

    /// Continues with the first occurrence from now on, if `may_put` allows its queue. The inner error is that of
    /// `may_put`.
    pub async fn resume<E>(
        &self,
        name: &ScheduleName,
        may_put: impl Fn(&QueueName) -> Result<(), E>,
        deadline: Moment,
    ) -> Result<Result<Schedule, E>, WorkflowError> {
        self.queues.check_open()?;
        loop {
            let queue = self.get(name, deadline).await?.spec.queue;
            if let Err(refusal) = may_put(&queue) {
                return Ok(Err(refusal));
            }
            // This does not apply if a put has changed the queue since the read.
            let resume = ScheduleChange::Resume { now: self.unix_ms()?, queue };
            if let Some(schedule) = self.change(name, resume, deadline).await? {
                return Ok(Ok(schedule));
            }
        }
    }

    /// Deletes a schedule. Its items stay.
    pub async fn delete(&self, name: &ScheduleName, deadline: Moment) -> Result<Schedule, WorkflowError> {
        self.queues.check_open()?;
        found(name, self.change(name, ScheduleChange::Delete, deadline).await?)
    }

    /// One schedule. The read is linearizable.
    ///
    /// # Errors
    /// [`WorkflowError::NoSuchSchedule`]; [`WorkflowError::Queue`] without a quorum.
    pub async fn get(&self, name: &ScheduleName, deadline: Moment) -> Result<Schedule, WorkflowError> {
        found(name, self.read(name, deadline).await?.schedule)
    }

    /// The schedules after `after` whose names start with `prefix`, and the name after which there may be more.
    ///
    /// # Errors
    /// [`WorkflowError::Queue`] without a quorum.
    pub async fn list(
        &self,
        prefix: &str,
        page_size: usize,
        after: &str,
        deadline: Moment,
    ) -> Result<(Vec<(ScheduleName, Schedule)>, Option<String>), WorkflowError> {
        let page = self.registers.list(prefix, after, page_size, deadline).await?;
        let names: Vec<_> = page.names.iter().filter_map(|name| ScheduleName::parse(name).ok()).collect();
        let schedules = future::try_join_all(names.iter().map(|name| self.read(name, deadline))).await?;
        let existing =
            names.into_iter().zip(schedules).filter_map(|(name, value)| Some((name, value.schedule?)));
        Ok((existing.collect(), page.next))
    }

    /// Puts the item of a schedule now, even if it is paused or its last item is unfinished. Its occurrences stay as they are.
    /// `may_put` is asked for the queue that gets the item, and the inner error is its own.
    ///
    /// # Errors
    /// [`WorkflowError::NoSuchSchedule`], or those of [`Queues::put`]. A repeat puts another item.
    pub async fn run<E>(
        &self,
        name: &ScheduleName,
        may_put: impl Fn(&QueueName) -> Result<(), E>,
        deadline: Moment,
    ) -> Result<Result<ItemId, E>, WorkflowError> {
        let ScheduleSpec { queue, item, skips_overlapping, .. } = self.get(name, deadline).await?.spec;
        if let Err(refusal) = may_put(&queue) {
            return Ok(Err(refusal));
        }
        let id = self.queues.put(&queue, vec![item], deadline).await?.remove(0)?.id;
        let ran = ScheduleChange::RanByHand(queue, id.clone());
        let remember = || self.registers.change(name.as_str(), ran.clone(), deadline);
        // The item is in its queue, so the call has succeeded. An error would make the client put another.
        if skips_overlapping
            && let Err(error) = persist(self.queues.items.runtime(), deadline, remember).await
        {
            tracing::warn!(schedule = %name, item = %id, %error, "the next occurrence may overlap an item that was put by hand");
        }
        Ok(Ok(id))
    }

    pub(crate) async fn read(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<ScheduleValue, RegisterError> {
        Ok(self.registers.read(name.as_str(), deadline).await?.value)
    }

    /// Forgets the commit of an occurrence whose item is in its queue.
    pub(crate) async fn discard(
        &self,
        name: &ScheduleName,
        commit: Ticket,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.registers.change(name.as_str(), ScheduleChange::Discard(commit), deadline).await.map(drop)
    }

    pub(crate) async fn import(
        &self,
        name: &ScheduleName,
        schedule: Schedule,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        let stored = self.change(name, ScheduleChange::Restore { schedule, overwrite }, deadline).await?;
        Ok(if stored.is_some() { Restored::Stored } else { Restored::Existing })
    }

    /// The time after a read, whose answers show the nodes' clocks.
    async fn read_time(&self, name: &ScheduleName, deadline: Moment) -> Result<u64, RegisterError> {
        self.read(name, deadline).await?;
        self.unix_ms()
    }

    async fn change(
        &self,
        name: &ScheduleName,
        change: ScheduleChange,
        deadline: Moment,
    ) -> Result<Option<Schedule>, RegisterError> {
        let may_start = !matches!(change, ScheduleChange::Pause | ScheduleChange::Delete);
        let schedule = self.registers.change(name.as_str(), change, deadline).await?.answer;
        // Without its chore the schedule would wait for anti-entropy, so the client has to retry.
        if self.chores.add(&Chore::Schedule(name.clone()), deadline).await.is_err() && may_start {
            return Err(RegisterError::OutcomeUnknown);
        }
        Ok(schedule)
    }
}

fn found(name: &ScheduleName, schedule: Option<Schedule>) -> Result<Schedule, WorkflowError> {
    schedule.ok_or_else(|| WorkflowError::NoSuchSchedule { name: name.clone() })
}
