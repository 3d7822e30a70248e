//! [`Timing`]: when the occurrences of a schedule are. Pure. All times are milliseconds of Unix time.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::advice;
use super::cron::{CronTimes, is_occurrence_by_croner};
use crate::types::duration::millis;

/// Length of a cron expression in bytes: more than a list of all minutes, hours, days and months has.
const CRON_BYTES_MAX: usize = 512;

/// The search for any date that matches starts in 2030. Zones have had other rules before.
const SEARCH_FROM: u64 = 1_893_456_000_000;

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
    /// With the reason, and what to write instead.
    #[error("{0}")]
    Expression(String),
    /// For example 30 February.
    #[error("{NEVER}")]
    Never,
    /// The database has no such zone. With one that may be meant.
    #[error("must be the name of a time zone, such as {}", .0.as_deref().unwrap_or("Europe/Berlin or UTC"))]
    Zone(Option<String>),
}

const NEVER: &str = "matches no time: its months lack such a day, or a change of time always leaves it out. \
    If the day or the weekday begins with *, both must match. For the last day of a month, write L";

impl Timing {
    /// A timing by a cron expression.
    ///
    /// # Errors
    /// [`InvalidTiming`].
    pub fn cron(expression: &str, zone: &str) -> Result<Self, InvalidTiming> {
        let expression = expression.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        if expression.len() > CRON_BYTES_MAX {
            let length = expression.len();
            return Err(InvalidTiming::Expression(format!(
                "has {length} bytes, but at most {CRON_BYTES_MAX} are allowed: use ranges such as 1-5"
            )));
        }
        let is_printable = expression.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        if !is_printable || CronTimes::parse(&expression).is_err() {
            return Err(InvalidTiming::Expression(advice::expression_problem(&expression)));
        }
        let zone = TimeZone::get(zone)
            .ok()
            .and_then(|zone| zone.iana_name().map(str::to_owned))
            .ok_or_else(|| InvalidTiming::Zone(advice::similar_zone(zone)))?;
        Some(Self::Cron { expression, zone }).filter(|timing| !timing.is_never()).ok_or(InvalidTiming::Never)
    }

    /// Whether it has no occurrences. A put refuses such an expression, but a stored schedule may have one.
    /// False if this version can't read the expression or the zone.
    pub(super) fn is_never(&self) -> bool {
        let Self::Cron { expression, zone } = self else { return false };
        self.after(SEARCH_FROM).is_none()
            && CronTimes::parse(expression).is_ok()
            && TimeZone::get(zone).is_ok()
    }

    /// Says how it is read if people often expect something else.
    pub fn warnings(&self) -> Vec<String> {
        match self {
            Self::Every(interval) => advice::interval_warning(*interval).into_iter().collect(),
            Self::Cron { expression, .. } if self.is_never() => vec![format!("{expression:?} {NEVER}")],
            Self::Cron { expression, .. } => advice::expression_warnings(expression),
        }
    }

    /// The first occurrence after this time.
    pub fn after(&self, unix_ms: u64) -> Option<u64> {
        match self {
            Self::Every(interval) => unix_ms.checked_add(1)?.checked_next_multiple_of(millis(*interval)),
            Self::Cron { expression, zone } => {
                let times = CronTimes::parse(expression).ok()?;
                let zone = TimeZone::get(zone).ok()?;
                times.after(timestamp(unix_ms)?, &zone)?.as_millisecond().try_into().ok()
            }
        }
    }

    /// The occurrence that was meant by a time which was computed with other rules of the time zone:
    /// the nearest one, or the later of two. An occurrence by today's rules means itself. One that only
    /// croner sees in the expression is left out.
    pub(super) fn meant_by(&self, unix_ms: u64) -> Option<u64> {
        let Self::Cron { expression, zone } = self else { return Some(unix_ms) };
        let later = self.after(unix_ms.checked_sub(1)?)?;
        if later == unix_ms
            || is_occurrence_by_croner(expression, TimeZone::get(zone).ok()?, timestamp(unix_ms)?)
        {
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
