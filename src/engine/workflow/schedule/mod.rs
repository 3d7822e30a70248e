//! Schedules: each occurrence is an effect that the schedule's register commits. See "Schedules" in
//! `docs/internals/protocol.md`.

mod correction;
pub mod timing;
pub mod value;

#[cfg(test)]
mod value_tests;

use std::time::Duration;

use futures::future;

use self::correction::Correction;
use self::timing::timestamp;
use self::value::{Schedule, ScheduleChange, ScheduleSpec};
use super::chore::value::{Chore, RETRY_AFTER};
use super::effects::kind::AckEffect;
use super::effects::plan::{EffectPlan, PlanCause};
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::Restored;
use crate::queue::NewItem;
use crate::queue::calls::queues::Queues;
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::runtime::Moment;
use crate::types::ids::{ItemId, ScheduleName};

/// Up to this time a chore waits for an occurrence in one piece.
const NEAR: Duration = Duration::from_secs(10);
/// The longest piece of a longer wait.
const WAIT_MAX: Duration = Duration::from_secs(600);

impl Queues {
    /// Creates a schedule or changes it. It stays paused if it is, and keeps its next occurrence if the timing is
    /// the same.
    ///
    /// # Errors
    /// [`QueueError`]. It is safe to repeat the call.
    pub async fn put_schedule(
        &self,
        name: &ScheduleName,
        spec: ScheduleSpec,
        deadline: Moment,
    ) -> Result<Schedule, QueueError> {
        self.core.check_open()?;
        found(
            name,
            self.core
                .change_schedule(
                    name,
                    ScheduleChange::Put { spec, now: self.core.read_time(name, deadline).await? },
                    deadline,
                )
                .await?,
        )
    }

    /// Stops the occurrences. Those during the pause do not count as missed.
    ///
    /// # Errors
    /// [`QueueError`]. It is safe to repeat the call.
    pub async fn pause_schedule(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<Schedule, QueueError> {
        self.core.check_open()?;
        found(name, self.core.change_schedule(name, ScheduleChange::Pause, deadline).await?)
    }

    /// Continues with the first occurrence from now on.
    ///
    /// # Errors
    /// [`QueueError`]. It is safe to repeat the call.
    pub async fn resume_schedule(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<Schedule, QueueError> {
        self.core.check_open()?;
        found(
            name,
            self.core
                .change_schedule(
                    name,
                    ScheduleChange::Resume { now: self.core.read_time(name, deadline).await? },
                    deadline,
                )
                .await?,
        )
    }

    /// Deletes a schedule. Its items stay.
    ///
    /// # Errors
    /// [`QueueError`]. It is safe to repeat the call.
    pub async fn delete_schedule(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<Schedule, QueueError> {
        self.core.check_open()?;
        found(name, self.core.change_schedule(name, ScheduleChange::Delete, deadline).await?)
    }

    /// One schedule. The read is linearizable.
    ///
    /// # Errors
    /// [`QueueError::NoSuchSchedule`]; [`QueueError::Register`] without a quorum.
    pub async fn get_schedule(&self, name: &ScheduleName, deadline: Moment) -> Result<Schedule, QueueError> {
        found(name, self.read_schedule(name, deadline).await?)
    }

    /// The schedules after `after` whose names start with `prefix`, and the name after which there may be more.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn list_schedules(
        &self,
        prefix: &str,
        page_size: usize,
        after: &str,
        deadline: Moment,
    ) -> Result<(Vec<(ScheduleName, Schedule)>, Option<String>), QueueError> {
        let mut page = self.core.schedules.list(prefix, after, page_size, deadline).await?;
        let names: Vec<_> = page.names.iter().filter_map(|name| ScheduleName::parse(name).ok()).collect();
        let schedules =
            future::try_join_all(names.iter().map(|name| self.read_schedule(name, deadline))).await?;
        let existing =
            names.into_iter().zip(schedules).filter_map(|(name, schedule)| Some((name, schedule?)));
        Ok((existing.collect(), page.names.pop().filter(|_| page.more)))
    }

    /// Puts the item of a schedule now, even if it is paused. Its occurrences stay as they are.
    ///
    /// # Errors
    /// [`QueueError::NoSuchSchedule`], or those of [`Queues::put`]. A repeat puts another item.
    pub async fn run_schedule(&self, name: &ScheduleName, deadline: Moment) -> Result<ItemId, QueueError> {
        let ScheduleSpec { queue, item, .. } = self.get_schedule(name, deadline).await?.spec;
        Ok(self.put(&queue, vec![item], deadline).await?.remove(0)?.id)
    }

    pub(crate) async fn read_schedule(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<Option<Schedule>, RegisterError> {
        Ok(self.core.schedules.read(name.as_str(), deadline).await?.value.schedule)
    }

    pub(crate) async fn import_schedule(
        &self,
        name: &ScheduleName,
        schedule: Schedule,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        let stored = self
            .core
            .change_schedule(name, ScheduleChange::Restore { schedule, overwrite }, deadline)
            .await?;
        Ok(if stored.is_some() { Restored::Stored } else { Restored::Existing })
    }
}

fn found(name: &ScheduleName, schedule: Option<Schedule>) -> Result<Schedule, QueueError> {
    schedule.ok_or_else(|| QueueError::NoSuchSchedule { name: name.clone() })
}

impl QueueCore {
    /// The time after a read, whose answers show the nodes' clocks.
    async fn read_time(&self, name: &ScheduleName, deadline: Moment) -> Result<u64, RegisterError> {
        self.schedules.read(name.as_str(), deadline).await?;
        self.unix_ms()
    }

    async fn change_schedule(
        &self,
        name: &ScheduleName,
        change: ScheduleChange,
        deadline: Moment,
    ) -> Result<Option<Schedule>, RegisterError> {
        let may_start = !matches!(change, ScheduleChange::Pause | ScheduleChange::Delete);
        let schedule = self.schedules.change(name.as_str(), change, deadline).await?.answer;
        // Without its chore the schedule would wait for the comparison, so the client has to retry.
        if self.add_chore(&Chore::Schedule(name.clone()), deadline).await.is_err() && may_start {
            return Err(RegisterError::OutcomeUnknown);
        }
        Ok(schedule)
    }

    /// Handles the next occurrence if it is due. Returns when to look again; `None` for never.
    pub async fn tick(&self, name: &ScheduleName, deadline: Moment) -> Result<Option<Duration>, QueueError> {
        let value = self.schedules.read(name.as_str(), deadline).await?.value;
        let Some(schedule @ Schedule { next_unix_ms: Some(due), .. }) = value.schedule else {
            return Ok(None);
        };
        let now = self.unix_ms()?;
        match self.correct(name, &schedule, value.version, now, deadline).await? {
            Correction::Unneeded => {}
            Correction::Made(next) => return Ok(Some(wait_for(next, now))),
            Correction::Undecided => return Ok(Some(RETRY_AFTER)),
        }
        if now < due {
            return Ok(Some(wait_for(due, now)));
        }
        let unreadable = || RegisterError::Unreadable {
            detail: "this version can't compute the schedule's next occurrence".to_owned(),
        };
        let (next, is_missed) = schedule.following(due, now).ok_or_else(unreadable)?;
        let ScheduleSpec { queue, item, skips_missed, .. } = schedule.spec;
        let time = timestamp(due).ok_or_else(unreadable)?;
        let id = Some(ItemId::parse(&format!("{name}@{time}")).expect("the name leaves room for a time"));
        let effects = if is_missed && skips_missed {
            vec![]
        } else {
            vec![AckEffect::Put(queue, NewItem { id, ..item })]
        };
        let plan = EffectPlan { cause: PlanCause::Occurrence(name.clone(), value.version), effects };
        let commit = self.stage(&plan, deadline).await?;
        let advance = ScheduleChange::Advance { version: value.version, next, commit };
        let is_committed = self.schedules.change(name.as_str(), advance, deadline).await?.answer.is_some();
        self.conclude(commit, &plan, is_committed, deadline).await;
        match (is_committed, is_missed) {
            (false, _) => return Ok(Some(Duration::ZERO)),
            (true, false) => self.meter().occurrences_put.inc(),
            (true, true) => {
                self.meter().occurrences_missed.inc();
                tracing::warn!(schedule = %name, since = %time, skipped = skips_missed, "a schedule has missed occurrences");
            }
        }
        Ok(Some(wait_for(next, self.unix_ms()?)))
    }
}

/// Half of a long wait: the timer of a chore starts again on a node that joins.
fn wait_for(due: u64, now: u64) -> Duration {
    let left = Duration::from_millis(due.saturating_sub(now));
    if left <= NEAR { left } else { (left / 2).min(WAIT_MAX) }
}
