//! [`CronTimes`]: what an expression means in Debian's cron. Pure.
//!
//! The library croner parses the fields and matches dates. It differs from Debian in how day and weekday
//! combine, and around changes of time, so those rules are here.

use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// Every date falls on every weekday within 40 years, so an expression without a match by then has none.
const SEARCH_MAX: SignedDuration = SignedDuration::from_hours(41 * 366 * 24);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// A parsed expression.
pub(super) struct CronTimes {
    cron: croner::Cron,
    hours: Vec<u16>,
    minutes: Vec<u16>,
    /// Neither minute nor hour begins with `*`. A change of time then neither leaves out nor repeats a run.
    is_fixed: bool,
}

pub(super) fn parser(needs_both_days: bool) -> CronParser {
    CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .dom_and_dow(needs_both_days)
        .build()
}

/// Cron looks only at the first character of a field, so `*/2` is starred and `1,*` is not.
fn is_starred(field: &str) -> bool {
    field.starts_with(['*', '?'])
}

/// Whether a date has to match both the day and the weekday. Otherwise either is enough.
pub(super) fn needs_both_days(day: &str, weekday: &str) -> bool {
    is_starred(day) || is_starred(weekday) || weekday.starts_with('+')
}

impl CronTimes {
    pub fn parse(expression: &str) -> Result<Self, CronError> {
        let (needs_both_days, is_fixed) = match expression.split(' ').collect::<Vec<_>>()[..] {
            [minute, hour, day, _, weekday] => {
                (needs_both_days(day, weekday), !is_starred(minute) && !is_starred(hour))
            }
            _ => (true, !expression.eq_ignore_ascii_case("@hourly")),
        };
        // croner would read this range as the whole week.
        let cron = parser(needs_both_days).parse(&expression.to_ascii_uppercase().replace("0-SUN", "0-0"))?;
        let hours = cron.pattern.hours.values();
        let minutes = cron.pattern.minutes.values();
        Ok(Self { cron, hours, minutes, is_fixed })
    }

    /// The first occurrence after this time. Searches from one change of the zone's offset to the next.
    pub fn after(&self, time: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let give_up = time.checked_add(SEARCH_MAX).unwrap_or(Timestamp::MAX);
        let mut from = time.checked_add(SECOND).ok()?;
        let mut offset = zone.to_offset(time);
        for change in zone.following(time).map(Some).chain([None]) {
            let end = change.as_ref().map_or(give_up, |change| change.timestamp().min(give_up));
            let next_offset = change.map_or(offset, |change| change.offset());
            // A fixed time that the clocks leave out runs at the change.
            let until = if self.is_fixed { offset.max(next_offset) } else { offset }.to_datetime(end);
            let found = self
                .local_times(offset.to_datetime(from), until)
                .filter_map(|local| offset.to_timestamp(local).ok())
                .find(|found| *found >= end || !(self.is_fixed && is_repeated(*found, zone)));
            if found.is_some() || end == give_up {
                return found.map(|found| found.min(end));
            }
            (from, offset) = (end, next_offset);
        }
        None
    }

    /// The times that match, from `from` and before `until`.
    fn local_times(&self, from: DateTime, until: DateTime) -> impl Iterator<Item = DateTime> {
        std::iter::successors(Some(from.date()), |date| date.tomorrow().ok())
            .take_while(move |date| *date <= until.date())
            .filter(|date| self.matches(*date))
            .flat_map(|date| self.times_of_day().map(move |time| date.to_datetime(time)))
            .skip_while(move |local| *local < from)
            .take_while(move |local| *local < until)
    }

    fn times_of_day(&self) -> impl Iterator<Item = Time> {
        self.hours.iter().flat_map(|hour| {
            self.minutes.iter().filter_map(|minute| Time::new(*hour as i8, *minute as i8, 0, 0).ok())
        })
    }

    fn matches(&self, date: Date) -> bool {
        let first = self.times_of_day().next().map(|time| date.to_datetime(time));
        first.is_some_and(|first| self.cron.is_time_matching(&first).unwrap_or(false))
    }
}

/// Whether the clocks have shown this time before, and were then set back.
fn is_repeated(time: Timestamp, zone: &TimeZone) -> bool {
    zone.to_ambiguous_timestamp(zone.to_datetime(time)).earlier().is_ok_and(|first| first < time)
}

/// Whether croner alone, without the rules of Debian's cron, has an occurrence at this time. The stored next time of
/// a schedule may have been computed that way.
pub(super) fn is_occurrence_by_croner(expression: &str, zone: TimeZone, time: Timestamp) -> bool {
    let Ok(cron) = parser(false).parse(expression) else { return false };
    let from = time.to_zoned_datetime(zone);
    cron.is_time_matching(&from).unwrap_or(false)
        && cron.find_next_occurrence(&from, true).is_ok_and(|next| next.timestamp() == time)
}
