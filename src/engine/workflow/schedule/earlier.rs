//! How version 0.4 read cron expressions. Pure.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::cron::parser;

/// Whether version 0.4 had an occurrence at this time. It followed croner in everything.
pub(super) fn was_occurrence_in_0_4(expression: &str, zone: TimeZone, time: Timestamp) -> bool {
    let (Ok(cron), from) = (parser(false).parse(expression), time.to_zoned_datetime(zone)) else {
        return false;
    };
    cron.is_time_matching(&from).unwrap_or(false)
        && cron.find_next_occurrence(&from, true).is_ok_and(|next| next.timestamp() == time)
}
