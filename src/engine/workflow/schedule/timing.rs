//! [`Timing`]: when the occurrences of a schedule are. Pure. All times are milliseconds of Unix time.

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::types::duration::millis;

/// Length of a cron expression in bytes: more than a list of all minutes, hours, days and months has.
const CRON_BYTES_MAX: usize = 512;

/// The search for a date that matches starts in the year 4917. The parser gives up after 5000, which would
/// take 50 ms from today, and every date falls on every weekday within 40 years.
const SEARCH_FROM: u64 = 93_000_000_000_000;

/// New rules of a time zone move an occurrence by at most this. A move by a whole day keeps its time.
const MOVED_MS_MAX: u64 = 3 * 3_600_000;

/// When the occurrences of a schedule are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Timing {
    /// At the multiples of this interval since 1970.
    Every(Duration),
    /// Whenever the local time matches. [`Timing::cron`] checks both texts.
    Cron {
        /// Five fields, or a word such as `@daily`.
        expression: String,
        /// A name from the IANA database.
        zone: String,
    },
}

/// Why a timing is invalid. The text follows the name of a field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTiming {
    /// With the parser's message.
    #[error(
        "must have five fields (minute 0-59, hour 0-23, day 1-31, month 1-12, weekday 0-7), such as \"0 3 * * *\". {0}"
    )]
    Expression(String),
    /// For example 30 February.
    #[error("matches no date")]
    Never,
    /// The database has no such zone.
    #[error("must be the name of a time zone, such as Europe/Berlin or UTC")]
    Zone,
}

fn parse(expression: &str) -> Result<Cron, InvalidTiming> {
    if expression.len() > CRON_BYTES_MAX
        || !expression.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
    {
        return Err(InvalidTiming::Expression(format!(
            "At most {CRON_BYTES_MAX} printable ASCII characters are allowed"
        )));
    }
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser.parse(expression).map_err(|error| InvalidTiming::Expression(error.to_string()))
}

impl Timing {
    /// A timing by a cron expression.
    ///
    /// # Errors
    /// [`InvalidTiming`].
    pub fn cron(expression: &str, zone: &str) -> Result<Self, InvalidTiming> {
        let expression = expression.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        parse(&expression)?;
        let zone = TimeZone::get(zone)
            .ok()
            .and_then(|zone| zone.iana_name().map(str::to_owned))
            .ok_or(InvalidTiming::Zone)?;
        let timing = Self::Cron { expression, zone };
        timing.after(SEARCH_FROM).map(|_| timing).ok_or(InvalidTiming::Never)
    }

    /// The first occurrence after this time.
    pub fn after(&self, unix_ms: u64) -> Option<u64> {
        match self {
            Self::Every(interval) => unix_ms.checked_add(1)?.checked_next_multiple_of(millis(*interval)),
            Self::Cron { expression, zone } => {
                let from = timestamp(unix_ms)?.to_zoned_datetime(TimeZone::get(zone).ok()?);
                let next = parse(expression).ok()?.find_next_occurrence(&from, false).ok()?;
                next.timestamp().as_millisecond().try_into().ok()
            }
        }
    }

    /// The occurrence that was meant by a time which was computed with other rules of the time zone:
    /// the nearest one, or the later of two. An occurrence by today's rules means itself.
    pub(super) fn meant_by(&self, unix_ms: u64) -> Option<u64> {
        let Self::Cron { .. } = self else { return Some(unix_ms) };
        let later = self.after(unix_ms.checked_sub(1)?)?;
        if later == unix_ms {
            return Some(later);
        }
        let from = unix_ms.saturating_sub(later.saturating_sub(unix_ms).min(MOVED_MS_MAX + 1));
        let earlier = std::iter::successors(self.after(from), |last| self.after(*last));
        Some(earlier.take_while(|time| *time < unix_ms).last().unwrap_or(later))
    }

    /// A time in the timing's zone, in the form of RFC 3339.
    pub fn local_time(&self, unix_ms: u64) -> String {
        let time = timestamp(unix_ms).unwrap_or(Timestamp::MAX);
        match self {
            Self::Every(_) => time.to_string(),
            Self::Cron { zone, .. } => time
                .display_with_offset(TimeZone::get(zone).unwrap_or(TimeZone::UTC).to_offset(time))
                .to_string(),
        }
    }
}

/// In whole seconds.
pub fn timestamp(unix_ms: u64) -> Option<Timestamp> {
    Timestamp::from_second((unix_ms / 1_000).cast_signed()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Day, time and offset of the next occurrences in Berlin.
    fn next(expression: &str, from: &str, count: usize) -> Vec<String> {
        let timing = Timing::cron(expression, "europe/berlin").unwrap();
        let first = timing.after(from.parse::<Timestamp>().unwrap().as_millisecond() as u64);
        std::iter::successors(first, |last| timing.after(*last))
            .take(count)
            .map(|time| timing.local_time(time)[8..22].to_owned())
            .collect()
    }

    #[test]
    fn fixed_time_runs_once_when_the_clocks_change() {
        assert_eq!(next("30 2 * * *", "2027-03-27T12:00Z", 2), ["28T03:00:00+02", "29T02:30:00+02"]);
        assert_eq!(next("30 2,14 * * *", "2027-10-30T20:00Z", 2), ["31T02:30:00+02", "31T14:30:00+01"]);
        assert_eq!(next("30 2 * * *", "2027-10-31T01:10Z", 1), ["01T02:30:00+01"]);
    }

    #[test]
    fn wildcard_follows_real_time_when_the_clocks_change() {
        assert_eq!(next("30 * * * *", "2027-03-28T00:00Z", 2), ["28T01:30:00+01", "28T03:30:00+02"]);
        assert_eq!(next("30 * * * *", "2027-10-31T00:00Z", 2), ["31T02:30:00+02", "31T02:30:00+01"]);
    }

    #[test]
    fn occurrences_mean_themselves_when_the_clocks_change() {
        for (zone, days) in [
            ("Europe/Berlin", ["2027-03-27", "2027-10-30"]),
            ("Australia/Lord_Howe", ["2027-04-02", "2027-10-01"]),
            ("America/Santiago", ["2027-04-03", "2027-09-04"]),
            ("Antarctica/Troll", ["2027-03-27", "2027-10-30"]),
        ] {
            for expression in
                ["30 2 * * *", "0,15,45 0-3,23 * * *", "30 * * * *", "*/20 2 * * *", "10 */2 * * *", "@daily"]
            {
                let timing = Timing::cron(expression, zone).unwrap();
                for day in days {
                    let from = format!("{day}T00:00Z").parse::<Timestamp>().unwrap().as_millisecond() as u64;
                    let times = std::iter::successors(timing.after(from), |last| timing.after(*last));
                    for time in times.take_while(|time| *time < from + 3 * 86_400_000) {
                        let local = timing.local_time(time);
                        assert_eq!(timing.meant_by(time), Some(time), "{expression} in {zone} at {local}");
                    }
                }
            }
        }
    }

    #[test]
    fn days_are_those_of_crontab() {
        for sunday in ["0 0 * * 0", "0 0 * * 7", "0\t0 * * sun\n", "@weekly"] {
            assert_eq!(next(sunday, "2027-01-01T12:00:00.5Z", 1), ["03T00:00:00+01"], "{sunday}");
        }
        assert_eq!(next("0 0 2 * MON", "2027-01-01T12:00Z", 2), ["02T00:00:00+01", "04T00:00:00+01"]);
    }

    #[test]
    fn invalid_timings_are_refused() {
        for expression in ["", "* * * *", "0 0 3 * * *", "61 * * * *", "*/0 * * * *", "@reboot", "ä * * * *"]
        {
            assert!(
                matches!(Timing::cron(expression, "UTC"), Err(InvalidTiming::Expression(_))),
                "{expression}"
            );
        }
        assert!(Timing::cron("0 0 29 2 *", "UTC").is_ok());
        assert_eq!(Timing::cron("0 0 30 2 *", "UTC"), Err(InvalidTiming::Never));
        for zone in ["Berlin", "Etc/Unknown", ""] {
            assert_eq!(Timing::cron("@daily", zone), Err(InvalidTiming::Zone), "{zone}");
        }
    }
}
