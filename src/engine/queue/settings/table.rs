//! The table of a queue's settings. Their types, their stored form, the checks of requests and
//! the flags of `queue configure` are made from it. `docs/contributing.md#add-a-queue-setting` has the other
//! steps.

use std::time::Duration;

/// For the defaults and bounds in the table.
pub const SECOND: Duration = Duration::from_secs(1);
/// For the bounds in the table.
pub const DAY: Duration = Duration::from_secs(86_400);

/// The meaning of a setting that a stored value lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfAbsent {
    /// The setting is zero.
    Zero,
    /// The setting has its default.
    Default,
}

/// Calls the macro `$make` with one row for each setting:
///
/// ```text
/// /// Help of the flag
/// // The reason for the bounds.
/// name: type = default, check(bounds), stored tag, if absent;
/// ```
///
/// * The name is also that of the flag and of the fields in the API.
/// * The type is `Duration`, `u32` or `u64`.
/// * The check is a method of `Fields`: see `src/grpc/queue/settings.rs`.
/// * The tag never changes. 7 belongs to `is_paused`.
/// * The last column is an [`IfAbsent`]. It never changes, and is `Default` for a new setting.
#[macro_export]
macro_rules! with_queue_settings {
    ($make:ident) => {
        $make! {
            /// Default length of a lease
            lease_ttl: Duration = limits::TTL_DEFAULT, lease_ttl(), 1, Zero;
            /// Number of failed attempts after which an item is dead; 0 for no limit
            // For more, use zero.
            max_attempts: u32 = 10, limit(1_000_000), 2, Zero;
            /// Delay after the first failed attempt; it doubles with each further one
            backoff_min: Duration = SECOND, delay_within(DAY), 3, Zero;
            /// Longest delay after a failed attempt
            // A person should notice an item that fails once a day before its ten attempts are over.
            backoff_max: Duration = 300 * SECOND, delay_within(DAY), 4, Zero;
            /// Maximum number of items in the queue; 0 for no limit
            // The largest number that Lua counts exactly.
            max_items: u64 = 0, limit((1 << 53) - 1), 5, Zero;
            /// How long the ids and results of finished items are kept
            // Each is a record on every node.
            done_retention: Duration = 60 * SECOND, delay_within(7 * DAY), 6, Zero;
            /// Maximum number of items that consumers have at a time, over all daemons; 0 for no limit
            // One record names them all, and each delivery rewrites it.
            max_in_flight: u32 = 0, limit(1_000), 8, Default;
            /// Maximum number of deliveries in each rate period, over all daemons; 0 for no limit
            // A day of what one record can count.
            rate_limit: u32 = 0, limit(1_000_000_000), 9, Default;
            /// The time that the rate limit is for; 1s in a new queue
            // Quotas of other services are per second up to per day.
            rate_period: Duration = SECOND, period(SECOND, DAY), 10, Default;
            /// Delete the queue when it is empty and was not used for this long; 0s for never
            // Daemons report the use of a queue every few seconds.
            idle_expiry: Duration = Duration::ZERO, period_or_zero(10 * SECOND, 365 * DAY), 11, Default;
        }
    };
}
pub use with_queue_settings;

/// Chooses between two expressions by the type of a setting.
#[macro_export]
macro_rules! time_or_count {
    (Duration, $time:expr, $count:expr) => {
        $time
    };
    ($type:ident, $time:expr, $count:expr) => {
        $count
    };
}
pub use time_or_count;
