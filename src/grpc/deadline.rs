//! When a call has to be answered.
//!
//! tonic itself applies `grpc-timeout` and answers without an `ErrorInfo`. So handlers work with a
//! deadline that is a little earlier, and their more detailed answer arrives first.

use std::time::Duration;

use http::HeaderMap;

use crate::runtime::Moment;

/// The most time that an answer gets to travel to the client before the client's deadline.
const MARGIN_MAX: Duration = Duration::from_millis(100);
/// The header with the timeout in the Connect protocol.
pub const CONNECT_TIMEOUT: &str = "connect-timeout-ms";

/// When a call arrived and how long its client waits. `middleware` puts it into the extensions of
/// the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTime {
    /// When the daemon received the headers of the request.
    pub arrived: Moment,
    /// The client's deadline less a margin; `None` if the client set no deadline.
    pub client_deadline: Option<Moment>,
    /// When a stream ends at the latest. This is half a margin later than `client_deadline`, so the
    /// events that the deadline causes still reach the client.
    pub stream_deadline: Option<Moment>,
}

impl CallTime {
    /// Reads the headers of a request. A malformed `grpc-timeout` counts as none, as it does for
    /// tonic.
    pub fn of(headers: &HeaderMap, now: Moment) -> Self {
        let timeout = headers.get("grpc-timeout").and_then(|value| parse_timeout(value.as_bytes()));
        let timeout = timeout.or_else(|| parse_milliseconds(headers.get(CONNECT_TIMEOUT)?.as_bytes()));
        Self {
            arrived: now,
            client_deadline: timeout.map(|timeout| now + (timeout - margin(timeout))),
            stream_deadline: timeout.map(|timeout| now + (timeout - margin(timeout) / 2)),
        }
    }

    /// A call in a session that arrives now.
    pub fn with_timeout(now: Moment, timeout: Option<Duration>) -> Self {
        let client_deadline = timeout.map(|timeout| now + (timeout - margin(timeout)));
        Self { arrived: now, client_deadline, stream_deadline: None }
    }

    /// The client's deadline. Without one, `default` after the time that the call asks to wait.
    pub fn deadline(&self, default: Duration, wait: Duration) -> Moment {
        self.client_deadline.unwrap_or(self.arrived + wait + default)
    }

    /// The deadline for the first event of a stream. The client's deadline is for the whole stream
    /// and may be far away, so it can only make this one earlier.
    pub fn deadline_of_start(&self, default: Duration, wait: Duration) -> Moment {
        let without_client = self.arrived + wait + default;
        self.client_deadline.map_or(without_client, |deadline| deadline.min(without_client))
    }
}

/// A tenth of the time, and at most [`MARGIN_MAX`].
fn margin(timeout: Duration) -> Duration {
    (timeout / 10).min(MARGIN_MAX)
}

/// `TimeoutValue TimeoutUnit` of the gRPC specification: 1 to 8 digits and one of `H M S m u n`.
fn parse_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    match unit {
        b'H' => Some(Duration::from_secs(number * 3600)),
        b'M' => Some(Duration::from_secs(number * 60)),
        b'S' => Some(Duration::from_secs(number)),
        b'm' => Some(Duration::from_millis(number)),
        b'u' => Some(Duration::from_micros(number)),
        b'n' => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

/// The value of [`CONNECT_TIMEOUT`]: 1 to 10 digits.
pub fn parse_milliseconds(digits: &[u8]) -> Option<Duration> {
    let is_number = digits.len() <= 10 && digits.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(digits).ok().filter(|_| is_number)?.parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(timeout: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", timeout.parse().unwrap());
        headers
    }

    #[test]
    fn timeouts_follow_the_grpc_specification() {
        let cases = [
            ("1H", Some(Duration::from_secs(3600))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("0S", Some(Duration::ZERO)),
            ("00000004m", Some(Duration::from_millis(4))),
            ("5u", Some(Duration::from_micros(5))),
            ("6n", Some(Duration::from_nanos(6))),
            ("", None),
            ("S", None),
            ("5", None),
            ("5s", None),
            ("100000000n", None),
            ("-1S", None),
            ("+1S", None),
            ("1.5S", None),
            (" 1S", None),
            ("1 S", None),
            ("1SS", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_timeout(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(parse_timeout("5ü".as_bytes()), None);
    }

    #[test]
    fn margin_is_a_tenth_and_at_most_100_ms() {
        let now = Moment::from_start(Duration::from_secs(1000));
        let cases = [("500m", 450), ("1S", 900), ("2S", 1900), ("1M", 59_900), ("0m", 0)];
        for (timeout, milliseconds) in cases {
            let time = CallTime::of(&headers(timeout), now);
            assert_eq!(time.client_deadline, Some(now + Duration::from_millis(milliseconds)), "{timeout}");
        }
    }

    #[test]
    fn default_deadline_starts_after_the_wait() {
        let now = Moment::from_start(Duration::from_secs(1000));
        let default = Duration::from_secs(10);
        for time in [CallTime::of(&HeaderMap::new(), now), CallTime::of(&headers("soon"), now)] {
            assert_eq!(time.deadline(default, Duration::from_secs(60)), now + Duration::from_secs(70));
        }
        let time = CallTime::of(&headers("5S"), now);
        assert_eq!(time.deadline(default, Duration::from_secs(60)), now + Duration::from_millis(4900));
    }

    #[test]
    fn stream_start_ignores_late_client_deadlines() {
        let now = Moment::from_start(Duration::from_secs(1000));
        let default = Duration::from_secs(10);
        let wait = Duration::from_secs(60);
        let cases = [("1H", 70_000), ("1M", 59_900)];
        for (timeout, milliseconds) in cases {
            let time = CallTime::of(&headers(timeout), now);
            assert_eq!(time.deadline_of_start(default, wait), now + Duration::from_millis(milliseconds));
        }
    }
}
