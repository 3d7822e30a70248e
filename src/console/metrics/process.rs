//! The metrics of the process, with the names that Prometheus's own client libraries use.

use std::{fmt, fs};

use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use rustix::process::{Resource, getrlimit};

use super::page::{Labels, Page};

/// Linux counts processor time in these parts of a second (`USER_HZ`, proc_pid_stat(5)).
const TICKS: f64 = 100.0;

/// Without `/proc`, most have no sample.
pub(super) fn write(page: &mut Page<'_>, started_unix_s: f64) -> fmt::Result {
    let stat = Stat::from_file("/proc/self/stat").ok();
    let of = |field: fn(&Stat) -> f64| stat.as_ref().map(field);
    let seconds = of(|stat| (stat.utime + stat.stime) as f64 / TICKS);
    page.seconds("process_cpu_seconds", "Processor time in user and kernel mode.", seconds)?;
    let resident_kib = Status::from_file("/proc/self/status").ok().and_then(|status| status.vmrss);
    let open = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Resident memory.", resident_kib.map(|kib| kib as f64 * 1_024.0)),
        ("process_virtual_memory_bytes", "Virtual memory.", of(|stat| stat.vsize as f64)),
        ("process_threads", "Number of threads.", of(|stat| stat.num_threads as f64)),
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
