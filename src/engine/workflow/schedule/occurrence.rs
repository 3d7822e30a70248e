//! Says when the next occurrence of a schedule is due, and what it puts.

use std::time::Duration;

use super::correction::Correction;
use super::overlap::occurrence_id;
use super::timing::timestamp;
use super::value::ScheduleChange;
use crate::consensus::register::RegisterError;
use crate::queue::{NewItem, QueueError};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, ScheduleName};
use crate::types::ticket::Ticket;
use crate::types::token::Token;
use crate::workflow::chore::RETRY_AFTER;
use crate::workflow::effects::{EffectPlan, PlanCause};
use crate::workflow::{AckEffect, Schedule, ScheduleSpec, Schedules};

/// Up to this time a chore waits for an occurrence in one piece.
const NEAR: Duration = Duration::from_secs(10);
/// The longest piece of a longer wait.
const WAIT_MAX: Duration = Duration::from_secs(600);

pub enum NextOccurrence {
    /// Look again after this time; `None` for never.
    After(Option<Duration>),
    /// The caller stages the plan, and commits it with [`Schedules::commit`].
    Due(Occurrence),
}

pub struct Occurrence {
    pub plan: EffectPlan,
    /// Of the schedule.
    version: Token,
    /// The time of the occurrence after this one.
    next: u64,
    /// Its own time, if it was missed.
    missed: Option<String>,
    /// The unfinished item because of which it puts nothing.
    overlapped: Option<ItemId>,
}

impl Schedules {
    pub(crate) async fn next(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<NextOccurrence, QueueError> {
        let value = self.read(name, deadline).await?;
        let Some(schedule @ Schedule { next_unix_ms: Some(due), .. }) = value.schedule else {
            return Ok(NextOccurrence::After(None));
        };
        if schedule.spec.timing.is_never() {
            tracing::warn!(schedule = %name, "the expression of a schedule matches no time; put it again with another");
            return Ok(NextOccurrence::After(None));
        }
        let now = self.unix_ms()?;
        match self.correct(name, &schedule, value.version, now, deadline).await? {
            Correction::Unneeded => {}
            Correction::Made(next) => return Ok(NextOccurrence::After(Some(wait_for(next, now)))),
            Correction::Undecided => return Ok(NextOccurrence::After(Some(RETRY_AFTER))),
        }
        if now < due {
            return Ok(NextOccurrence::After(Some(wait_for(due, now))));
        }
        let unreadable = || RegisterError::Unreadable {
            detail: "this version can't compute the schedule's next occurrence".to_owned(),
        };
        let (next, is_missed) = schedule.following(due, now).ok_or_else(unreadable)?;
        let (time, id) = timestamp(due).zip(occurrence_id(name, due)).ok_or_else(unreadable)?;
        let is_dropped = is_missed && schedule.spec.skips_missed;
        let overlapped = if is_dropped {
            None
        } else {
            self.unfinished_item(name, &schedule, !value.tickets.is_empty(), deadline).await?
        };
        let ScheduleSpec { queue, item, .. } = schedule.spec;
        let effects = if is_dropped || overlapped.is_some() {
            vec![]
        } else {
            vec![AckEffect::Put(queue, NewItem { id: Some(id), ..item })]
        };
        let plan = EffectPlan { cause: PlanCause::Occurrence(name.clone(), value.version), effects };
        let missed = is_missed.then(|| time.to_string());
        Ok(NextOccurrence::Due(Occurrence { plan, version: value.version, next, missed, overlapped }))
    }

    /// Goes on to the occurrence after this one. Returns whether the schedule was still unchanged.
    pub(crate) async fn commit(
        &self,
        name: &ScheduleName,
        occurrence: &Occurrence,
        commit: Option<Ticket>,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let Occurrence { version, next, .. } = *occurrence;
        let change = match occurrence.overlapped {
            Some(_) => ScheduleChange::Overlap { version, next },
            None => ScheduleChange::Advance { version, next, commit },
        };
        Ok(self.registers.change(name.as_str(), change, deadline).await?.answer.is_some())
    }

    /// Counts an occurrence that this daemon has committed. Returns when to look again.
    pub(crate) fn report(
        &self,
        name: &ScheduleName,
        occurrence: &Occurrence,
    ) -> Result<Duration, RegisterError> {
        if let Some(time) = &occurrence.missed {
            self.queues.items.meter().occurrences_missed.inc();
            let skipped = occurrence.plan.effects.is_empty();
            tracing::warn!(schedule = %name, since = %time, skipped, "a schedule has missed occurrences");
        } else if let Some(item) = &occurrence.overlapped {
            self.queues.items.meter().occurrences_overlapping.inc();
            tracing::info!(schedule = %name, %item, "a schedule has skipped an occurrence: its last item is unfinished");
        } else {
            self.queues.items.meter().occurrences_put.inc();
        }
        Ok(wait_for(occurrence.next, self.unix_ms()?))
    }
}

/// Half of a long wait: the timer of a chore starts again on a node that joins.
fn wait_for(due: u64, now: u64) -> Duration {
    let left = Duration::from_millis(due.saturating_sub(now));
    if left <= NEAR { left } else { (left / 2).min(WAIT_MAX) }
}
