//! The limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS starts with 256, has no hard limit, and may refuse more than this.
const OPEN_MAX: u64 = 10_240;

/// Raises this process's limit of open files to the hard limit, and returns it; `None` means
/// unlimited. Each connection needs a file, and shells and containers often start with a soft limit
/// of 1,024.
pub fn raise_open_files() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_set = |wanted: &Option<u64>| {
        wanted.unwrap_or(u64::MAX) > current.unwrap_or(u64::MAX)
            && setrlimit(Resource::Nofile, Rlimit { current: *wanted, maximum }).is_ok()
    };
    [maximum, Some(OPEN_MAX)].into_iter().find(is_set).unwrap_or(current)
}
