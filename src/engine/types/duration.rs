//! Durations as text and as numbers.

use std::time::Duration;

/// The whole milliseconds of a duration.
pub fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a duration as `5m` or `365days`. Never uses months or years, whose length is ambiguous.
pub fn duration_as_text(length: Duration) -> String {
    const DAY: u64 = 86_400;
    match length.as_secs() / DAY {
        0..=1 => humantime::format_duration(length).to_string(),
        days => {
            let rest = length - Duration::from_secs(days * DAY);
            let rest = (!rest.is_zero()).then(|| format!(" {}", humantime::format_duration(rest)));
            format!("{days}days{}", rest.unwrap_or_default())
        }
    }
}
