//! Says when the next occurrence of a schedule is due, and what it puts.

use std::time::Duration;

use super::correction::Correction;
use super::timing::timestamp;
use crate::consensus::register::RegisterError;
use crate::queue::NewItem;
use crate::runtime::Moment;
use crate::types::ids::{ItemId, ScheduleName};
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
    /// The caller stages the plan, and commits it with [`Schedules::advance`].
    Due(Occurrence),
}

pub struct Occurrence {
    pub plan: EffectPlan,
    /// Of the schedule.
    pub version: Token,
    /// The time of the occurrence after this one.
    pub next: u64,
    /// Its own time, if it was missed.
    missed: Option<String>,
}

impl Schedules {
    pub(crate) async fn next(
        &self,
        name: &ScheduleName,
        deadline: Moment,
    ) -> Result<NextOccurrence, RegisterError> {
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
        let ScheduleSpec { queue, item, skips_missed, .. } = schedule.spec;
        let time = timestamp(due).ok_or_else(unreadable)?;
        let id = Some(ItemId::parse(&format!("{name}@{time}")).expect("the name leaves room for a time"));
        let effects = if is_missed && skips_missed {
            vec![]
        } else {
            vec![AckEffect::Put(queue, NewItem { id, ..item })]
        };
        let plan = EffectPlan { cause: PlanCause::Occurrence(name.clone(), value.version), effects };
        let missed = is_missed.then(|| time.to_string());
        Ok(NextOccurrence::Due(Occurrence { plan, version: value.version, next, missed }))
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
