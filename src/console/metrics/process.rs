//! The metrics of the process, with the names that Prometheus's own client libraries use.

use std::{fmt, fs};

use rustix::process::{Resource, getrlimit};

use super::page::{Labels, Page};

/// Linux counts processor time in these parts of a second (`USER_HZ`, proc_pid_stat(5)).
const TICKS: f64 = 100.0;

/// Without `/proc`, most have no sample.
pub(super) fn write(page: &mut Page<'_>, started_unix_s: f64) -> fmt::Result {
    let [stat, status] =
        ["/proc/self/stat", "/proc/self/status"].map(|file| fs::read_to_string(file).unwrap_or_default());
    let of = |name: &str| number(status.lines().find_map(|line| line.strip_prefix(name))?, 0);
    // The name of the program may have spaces. Fields 14 and 15 are the times in user and kernel mode.
    let ticks = stat.rsplit_once(')').and_then(|(_, fields)| Some(number(fields, 11)? + number(fields, 12)?));
    page.seconds(
        "process_cpu_seconds",
        "Processor time in user and kernel mode.",
        ticks.map(|ticks| ticks / TICKS),
    )?;
    let open = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Resident memory.", of("VmRSS:").map(|kib| kib * 1_024.0)),
        ("process_virtual_memory_bytes", "Virtual memory.", of("VmSize:").map(|kib| kib * 1_024.0)),
        ("process_threads", "Number of threads.", of("Threads:")),
        ("process_open_fds", "Number of open file descriptors.", open),
        (
            "process_max_fds",
            "Limit of open file descriptors.",
            getrlimit(Resource::Nofile).current.map(|max| max as f64),
        ),
        ("process_start_time_seconds", "Start time of the process in Unix seconds.", Some(started_unix_s)),
    ] {
        page.gauges(name, help, value.map(|value| (Labels::new(), value)))?;
    }
    Ok(())
}

fn number(words: &str, position: usize) -> Option<f64> {
    words.split_whitespace().nth(position)?.parse().ok()
}
