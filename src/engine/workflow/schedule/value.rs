//! The register of a schedule. Pure. All times are milliseconds of Unix time.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::consensus::register::stored::{self, StoredForm};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::queue::NewItem;
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::{ItemId, QueueName};
use crate::types::kind::KIND_SCHEDULE;
use crate::types::limits;
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};
use crate::workflow::effects::kind::StoredStep;
use crate::workflow::{AckEffect, Timing};

/// An occurrence is missed if it is later than the time to the next one, but within these bounds. The first is
/// longer than it takes until another daemon steps in for a dead one.
const LATE_MS: (u64, u64) = (10_000, 60_000);

/// The part of a schedule that its author chooses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleSpec {
    /// Where its items go.
    pub queue: QueueName,
    /// The item of each occurrence, without an id.
    pub item: NewItem,
    /// When the occurrences are.
    pub timing: Timing,
    /// Put nothing for missed occurrences, instead of one item for all of them.
    pub skips_missed: bool,
    /// Put nothing for an occurrence while the last item is unfinished.
    pub skips_overlapping: bool,
}

/// A schedule with its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Queue, item and times.
    pub spec: ScheduleSpec,
    /// The next occurrence; `None` while the schedule is paused.
    pub next_unix_ms: Option<u64>,
    /// The last occurrence that put an item.
    pub last_unix_ms: Option<u64>,
    /// The number of occurrences that put an item.
    pub runs: u64,
    /// The number of occurrences that put nothing because the last item was unfinished.
    pub overlaps: u64,
    /// The last item that was put by hand while the schedule skipped overlapping occurrences.
    pub manual_id: Option<ItemId>,
}

impl Schedule {
    /// One that is paused and has never run.
    pub(super) fn new(spec: ScheduleSpec) -> Self {
        Self { spec, next_unix_ms: None, last_unix_ms: None, runs: 0, overlaps: 0, manual_id: None }
    }

    /// The next occurrences.
    pub fn upcoming(&self) -> impl Iterator<Item = u64> {
        let first = self.next_unix_ms.filter(|_| !self.spec.timing.is_never());
        std::iter::successors(first, |last| self.spec.timing.after(*last))
    }

    /// For an occurrence that is due: the next one, and whether this one was missed.
    pub(super) fn following(&self, due: u64, now: u64) -> Option<(u64, bool)> {
        let next = self.spec.timing.after(due)?;
        if now <= due + tolerance(due, next) {
            Some((next, false))
        } else if self.spec.skips_missed {
            // An occurrence of the last seconds is on time, so it is not skipped.
            Some((self.spec.timing.after(now - LATE_MS.0)?, true))
        } else {
            Some((self.spec.timing.after(now)?, true))
        }
    }

    /// The next occurrence by today's rules of the time zone, and without those that have run already.
    /// `None` if the stored one is right.
    pub(super) fn recomputed(&self, now: u64) -> Option<u64> {
        let timing = &self.spec.timing;
        let stored = self.next_unix_ms?;
        let due = timing.meant_by(stored)?;
        let has_run = |last: &u64| {
            // Clocks that were behind have led back to it, and are right again.
            let is_past = || *last <= now && self.following(due, now).is_some_and(|(_, is_missed)| is_missed);
            due <= *last && (due != stored || is_past())
        };
        let next = match self.last_unix_ms.filter(has_run) {
            Some(last) => timing.after(last)?,
            None => due,
        };
        (next != stored).then_some(next)
    }

    /// The next occurrence if the stored one is from clocks that were ahead, and would leave out others. After a
    /// small correction it stays, so the occurrences that ran a little early do not come again.
    pub(super) fn rewound(&self, now: u64) -> Option<u64> {
        let timing = &self.spec.timing;
        let due = self.next_unix_ms?;
        let mut first = timing.after(now).filter(|first| *first < due)?;
        // New rules of the time zone may have moved the last occurrence from the past into the future.
        if self.last_unix_ms.is_some_and(|last| last <= now && timing.meant_by(last) == Some(first)) {
            first = timing.after(first)?;
        }
        let may_have_run = self.last_unix_ms.is_some_and(|last| first <= last);
        let early_ms = if may_have_run { tolerance(first, timing.after(first)?) } else { LATE_MS.0 };
        (first < due && timing.after(now + early_ms)? < due).then_some(first)
    }

    /// The schedule with occurrences from now on, but none a second time if the clocks were set back.
    fn started(self, now: u64) -> Self {
        Self { next_unix_ms: self.spec.timing.after(now.max(self.last_unix_ms.unwrap_or(0))), ..self }
    }
}

/// How early or late an occurrence may be, and still count as on time.
fn tolerance(due: u64, next: u64) -> u64 {
    next.saturating_sub(due).clamp(LATE_MS.0, LATE_MS.1)
}

pub struct ScheduleKind;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScheduleValue {
    pub schedule: Option<Schedule>,
    /// New with each change of the schedule.
    pub version: Token,
    /// For occurrences whose items may not be in their queue yet.
    pub tickets: Vec<Ticket>,
    /// Set while the schedule runs, so that anti-entropy adds its chore if that is missing.
    since: Option<Stamp>,
}

/// Each answers with the schedule, or with `None` if it does not apply.
#[derive(Clone, Debug)]
pub enum ScheduleChange {
    Put {
        spec: ScheduleSpec,
        now: u64,
    },
    Restore {
        schedule: Schedule,
        overwrite: bool,
    },
    Pause,
    /// Only if the schedule still has this queue: the caller's right was checked for it.
    Resume {
        now: u64,
        queue: QueueName,
    },
    Delete,
    /// Go on to this occurrence, if the schedule still has this version.
    Advance {
        version: Token,
        next: u64,
        commit: Option<Ticket>,
    },
    /// The same, and count the occurrence as skipped because the last item is unfinished.
    Overlap {
        version: Token,
        next: u64,
    },
    /// Remember an item that was put into this queue by hand.
    RanByHand(QueueName, ItemId),
    Discard(Ticket),
}

/// The schedule after a change; `None` if the change does not apply.
fn changed(change: &ScheduleChange, value: &ScheduleValue) -> Option<Schedule> {
    let old = value.schedule.clone();
    match change.clone() {
        ScheduleChange::Put { spec, now } => Some(match old {
            Some(old) if old.spec.timing == spec.timing || old.next_unix_ms.is_none() => {
                Schedule { spec, ..old }
            }
            Some(old) => Schedule { spec, ..old }.started(now),
            None => Schedule::new(spec).started(now),
        }),
        ScheduleChange::Restore { schedule, overwrite } => match old {
            None => Some(schedule),
            Some(_) if !overwrite => None,
            // Occurrences since the export must not come again.
            Some(old) if schedule.next_unix_ms.is_some() && schedule.next_unix_ms <= old.last_unix_ms => {
                Some(Schedule { spec: schedule.spec, ..old }.started(0))
            }
            Some(_) => Some(schedule),
        },
        ScheduleChange::Pause => Some(Schedule { next_unix_ms: None, ..old? }),
        ScheduleChange::Resume { now, queue } => {
            let old = old.filter(|old| old.spec.queue == queue)?;
            Some(if old.next_unix_ms.is_some() { old } else { old.started(now) })
        }
        ScheduleChange::Advance { version, next, commit } => {
            mutant!(OccurrenceUnchecked, let version = value.version);
            // Of the daemons that put the same occurrence, only the first one does.
            let old = old.filter(|_| version == value.version)?;
            let (last_unix_ms, runs) = if commit.is_some() {
                (old.next_unix_ms, old.runs.saturating_add(1))
            } else {
                (old.last_unix_ms, old.runs)
            };
            Some(Schedule { next_unix_ms: Some(next), last_unix_ms, runs, ..old })
        }
        ScheduleChange::Overlap { version, next } => {
            mutant!(OccurrenceUnchecked, let version = value.version);
            let old = old.filter(|_| version == value.version)?;
            Some(Schedule { next_unix_ms: Some(next), overlaps: old.overlaps.saturating_add(1), ..old })
        }
        ScheduleChange::RanByHand(queue, id) => {
            let old = old.filter(|old| old.spec.skips_overlapping && old.spec.queue == queue)?;
            Some(Schedule { manual_id: Some(id), ..old })
        }
        ScheduleChange::Delete | ScheduleChange::Discard(_) => old,
    }
}

#[derive(Clone, PartialEq, Message)]
struct StoredSchedule {
    /// Absent if the schedule was deleted.
    #[prost(message, optional, tag = "1")]
    put: Option<StoredStep>,
    /// 0 for a cron expression.
    #[prost(uint64, tag = "2")]
    every_ms: u64,
    #[prost(string, tag = "3")]
    expression: String,
    #[prost(string, tag = "4")]
    zone: String,
    #[prost(bool, tag = "5")]
    skips_missed: bool,
    #[prost(uint64, optional, tag = "6")]
    next_unix_ms: Option<u64>,
    #[prost(uint64, optional, tag = "7")]
    last_unix_ms: Option<u64>,
    #[prost(uint64, tag = "8")]
    runs: u64,
    #[prost(uint64, tag = "9")]
    version: u64,
    #[prost(bytes = "bytes", tag = "10")]
    tickets: Bytes,
    #[prost(bool, tag = "11")]
    skips_overlapping: bool,
    #[prost(uint64, tag = "12")]
    overlaps: u64,
    #[prost(string, optional, tag = "13")]
    manual_id: Option<String>,
}

impl StoredSchedule {
    fn of(schedule: Schedule) -> Self {
        let Schedule { spec, next_unix_ms, last_unix_ms, runs, overlaps, manual_id } = schedule;
        let ScheduleSpec { queue, item, timing, skips_missed, skips_overlapping } = spec;
        let rest = Self {
            put: Some(StoredStep::of(&AckEffect::Put(queue, item))),
            skips_missed,
            skips_overlapping,
            next_unix_ms,
            last_unix_ms,
            runs,
            overlaps,
            manual_id: manual_id.map(|id| id.to_string()),
            ..Self::default()
        };
        match timing {
            Timing::Every(interval) => Self { every_ms: millis(interval), ..rest },
            Timing::Cron { expression, zone } => Self { expression, zone, ..rest },
        }
    }

    fn load(self, record: &Record) -> Option<ScheduleValue> {
        let Self { put, every_ms, expression, zone, skips_missed, skips_overlapping, .. } = self;
        let timing = if every_ms > 0 {
            Timing::Every(Duration::from_millis(every_ms))
        } else {
            Timing::Cron { expression, zone }
        };
        let schedule = match put.map(StoredStep::load) {
            None => None,
            Some(Some(AckEffect::Put(queue, item))) => Some(Schedule {
                spec: ScheduleSpec { queue, item, timing, skips_missed, skips_overlapping },
                next_unix_ms: self.next_unix_ms,
                last_unix_ms: self.last_unix_ms,
                runs: self.runs,
                overlaps: self.overlaps,
                manual_id: self.manual_id.as_deref().map(ItemId::parse).transpose().ok()?,
            }),
            Some(_) => return None,
        };
        Some(ScheduleValue {
            schedule,
            version: Token::new(self.version)?,
            tickets: Ticket::decode_all(&self.tickets)?,
            since: StoredForm::of(record).stamp(0),
        })
    }
}

impl Kind for ScheduleKind {
    const LETTER: char = KIND_SCHEDULE;
    type Value = ScheduleValue;
    type Change = ScheduleChange;
    type Answer = Option<Schedule>;

    fn apply(
        change: &ScheduleChange,
        old: &ScheduleValue,
        attempt: &Attempt<'_>,
    ) -> Verdict<ScheduleValue, Option<Schedule>> {
        let answer = changed(change, old);
        let mut new = old.clone();
        new.schedule = answer.clone().or(new.schedule);
        match change {
            ScheduleChange::Delete => new.schedule = None,
            ScheduleChange::Advance { commit, .. } => new.tickets.extend(commit.filter(|_| answer.is_some())),
            ScheduleChange::Discard(ticket) => new.tickets.retain(|other| other != ticket),
            ScheduleChange::Put { .. }
            | ScheduleChange::Restore { .. }
            | ScheduleChange::Pause
            | ScheduleChange::Resume { .. }
            | ScheduleChange::Overlap { .. }
            | ScheduleChange::RanByHand(..) => {}
        }
        if new.schedule != old.schedule {
            new.version = attempt.token();
            new.since =
                new.schedule.as_ref().and_then(|schedule| schedule.next_unix_ms).map(|_| attempt.stamp());
        }
        Verdict::of(old, new, answer)
    }

    fn encode(value: &ScheduleValue, _: Ballot) -> Bytes {
        let schedule = value.schedule.clone().map(StoredSchedule::of).unwrap_or_default();
        stored::write(&StoredSchedule {
            version: value.version.get(),
            tickets: Ticket::encode_all(&value.tickets),
            ..schedule
        })
    }

    fn decode(record: &Record) -> Result<ScheduleValue, String> {
        let what = "a schedule";
        stored::read::<StoredSchedule>(record, what)?
            .unwrap_or_default()
            .load(record)
            .ok_or_else(|| stored::damaged(what))
    }

    fn stamps(value: &ScheduleValue) -> Vec<(Stamp, Duration)> {
        value.since.iter().map(|stamp| (*stamp, limits::RECHECK_AFTER)).collect()
    }

    fn is_guarded(value: &ScheduleValue) -> bool {
        value.since.is_some()
    }

    fn need(_: &str, _: &ScheduleChange, old: &ScheduleValue, new: &ScheduleValue) -> MemoryNeed {
        let bytes = |value: &ScheduleValue| value.schedule.as_ref().map(|it| it.spec.item.content.bytes());
        let need = if Self::is_listed(old) { MemoryNeed::Margin } else { MemoryNeed::Space };
        need.only_if(bytes(new) > bytes(old))
    }

    fn is_addition(_: &str, change: &ScheduleChange, _: &ScheduleValue, _: &ScheduleValue) -> bool {
        matches!(change, ScheduleChange::Put { .. } | ScheduleChange::Restore { .. })
    }

    fn is_listed(value: &ScheduleValue) -> bool {
        value.schedule.is_some() || !value.tickets.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::ItemContent;

    /// Times are in seconds since this midnight, UTC.
    const MIDNIGHT: u64 = 1_800_057_600_000;
    const HOUR: u64 = 3_600;
    const DAY: u64 = 24 * HOUR;

    fn at(seconds: u64) -> u64 {
        MIDNIGHT + seconds * 1_000
    }

    fn schedule(timing: &str, last: Option<u64>, next: u64) -> Schedule {
        let timing = match timing.parse() {
            Ok(seconds) => Timing::Every(Duration::from_secs(seconds)),
            Err(_) => Timing::cron(timing, "UTC").unwrap(),
        };
        let item = NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO };
        let queue = QueueName::parse("q").unwrap();
        let spec = ScheduleSpec { queue, item, timing, skips_missed: false, skips_overlapping: false };
        Schedule { next_unix_ms: Some(at(next)), last_unix_ms: last.map(at), runs: 1, ..Schedule::new(spec) }
    }

    #[test]
    fn only_large_corrections_lead_back() {
        for (timing, last, next, now, expected) in [
            ("2", Some(100), 102, 101, None),
            ("2", Some(100), 102, 90, None),
            ("2", Some(100), 102, 89, Some(90)),
            ("2", Some(400 * DAY), 400 * DAY + 2, 101, Some(102)),
            ("0 3 * * *", Some(3 * HOUR), 27 * HOUR, 3 * HOUR - 60, None),
            ("0 3 * * *", Some(3 * HOUR), 27 * HOUR, 3 * HOUR - 61, Some(3 * HOUR)),
            ("0 3 * * *", Some(3 * HOUR), 3 * HOUR + 7 * DAY, 3 * HOUR - 1, Some(3 * HOUR)),
            ("0 3 * * *", Some(3 * HOUR), 3 * HOUR + 7 * DAY, 4 * HOUR, Some(27 * HOUR)),
            // It was created while the clocks were ahead.
            ("0 3 * * *", None, 27 * HOUR, 3 * HOUR - 11, Some(3 * HOUR)),
            ("0 3 * * *", None, 27 * HOUR, 3 * HOUR - 10, None),
            // Today's occurrence ran at 2:00, by the old rules of the time zone.
            ("0 3 * * *", Some(2 * HOUR), 27 * HOUR, 2 * HOUR + 600, None),
        ] {
            let rewound = schedule(timing, last, next).rewound(at(now));
            assert_eq!(rewound, expected.map(at), "{timing}: last {last:?}, next {next}, now {now}");
        }
    }

    #[test]
    fn occurrence_is_recomputed_and_not_repeated() {
        for (timing, last, next, now, expected) in [
            ("0 3 * * *", Some(3 * HOUR), 27 * HOUR, 4 * HOUR, None),
            ("0 3 * * *", Some(3 * HOUR), 27 * HOUR, 9 * DAY, None),
            // The rules of the time zone have changed.
            ("0 3 * * *", Some(2 * HOUR), 26 * HOUR, 2 * HOUR + 600, Some(27 * HOUR)),
            ("0 3 * * *", Some(2 * HOUR), 26 * HOUR, 26 * HOUR, Some(27 * HOUR)),
            ("0 3 * * *", Some(4 * HOUR), 28 * HOUR, 5 * HOUR, Some(27 * HOUR)),
            ("0 3 * * *", Some(4 * HOUR), 28 * HOUR, 28 * HOUR, Some(27 * HOUR)),
            ("0 3 * * *", None, 9 * HOUR, HOUR, Some(27 * HOUR)),
            ("0 4,6 * * *", Some(3 * HOUR), 5 * HOUR, 3 * HOUR, Some(6 * HOUR)),
            ("0 3 * * *", Some(3 * HOUR), 4 * HOUR, 3 * HOUR, Some(27 * HOUR)),
            // Clocks were behind.
            ("0 3 * * *", Some(27 * HOUR), 3 * HOUR, 30 * HOUR, Some(51 * HOUR)),
            // Clocks were ahead: the occurrences come again, and may be missed.
            ("0 3 * * *", Some(3 * HOUR), 3 * HOUR, 3 * HOUR + 1, None),
            ("60", Some(7 * DAY), 120, 600, None),
        ] {
            let recomputed = schedule(timing, last, next).recomputed(at(now));
            assert_eq!(recomputed, expected.map(at), "{timing}: last {last:?}, next {next}, now {now}");
        }
    }
}
