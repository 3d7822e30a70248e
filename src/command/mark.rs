//! The mark of a command: a random number that all its descendants inherit, so that orphans can be traced to it.
//!
//! It is in their environment, but `env -i` clears that, and nginx and PHP-FPM overwrite theirs with a title. So on
//! Linux it is also their soft `RLIMIT_LOCKS`, which no kernel since 2.4.25 enforces: see getrlimit(2).

use majorityd_runtime::system;
use procfs_core::FromRead as _;
use procfs_core::process::{LimitValue, Limits};

/// The environment variable with the mark.
pub(crate) const VARIABLE: &str = "LEASE_WATCHDOG";

/// Far above any real limit, and below the number for "unlimited".
pub(crate) fn draw() -> u64 {
    system::runtime().entropy.next_u64() >> 2 | 1 << 62
}

/// Processes that `start` starts get this limit. Call it within [`hold_off`](crate::reaper::hold_off), so that no other
/// process starts meanwhile.
#[cfg(target_os = "linux")]
pub fn passed_on<T>(mark: u64, start: impl FnOnce() -> T) -> T {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let own = getrlimit(Resource::Locks);
    // This fails below a hard limit. Descendants are then found only by their parents.
    let _ = setrlimit(Resource::Locks, Rlimit { current: Some(mark), ..own });
    let started = start();
    let _ = setrlimit(Resource::Locks, own);
    started
}

/// Other systems have no such limit.
#[cfg(not(target_os = "linux"))]
pub fn passed_on<T>(_mark: u64, start: impl FnOnce() -> T) -> T {
    start()
}

/// The mark of the process with this folder in `/proc`.
pub(crate) fn of(process: &str) -> Option<u64> {
    match Limits::from_file(format!("/proc/{process}/limits")).ok()?.max_file_locks.soft_limit {
        LimitValue::Value(mark) => Some(mark),
        LimitValue::Unlimited => None,
    }
}
