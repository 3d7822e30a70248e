//! What differs between Linux and macOS, apart from the clocks in `src/runtime/os.rs`, and `process_table`.
//!
//! What is read from `/proc` has a second way, which is taken wherever that is missing. So Linux can test it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

pub use specific::{MORE_SIGNALS, any_ended_child, disable_huge_pages};

#[cfg(target_os = "linux")]
mod specific {
    use nix::sys::wait::{Id, WaitPidFlag, waitid};
    use rustix::process::{Pid, Signal};

    /// The signals that end a process, and that not all systems have.
    pub const MORE_SIGNALS: &[Signal] = &[Signal::POWER, Signal::STKFLT];

    /// A child that has ended. It is not reaped.
    pub fn any_ended_child() -> Option<Pid> {
        let look = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        Pid::from_raw(waitid(Id::All, look).ok()?.pid()?.as_raw())
    }

    /// Some systems give huge pages to every process, 2 MB for the first byte that it uses. A failure only costs memory.
    pub fn disable_huge_pages() {
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

#[cfg(not(target_os = "linux"))]
mod specific {
    use rustix::process::{Pid, Signal};

    /// The signals that end a process, and that not all systems have.
    pub const MORE_SIGNALS: &[Signal] = &[Signal::EMT];

    /// Only the first process asks, and that is always launchd.
    pub fn any_ended_child() -> Option<Pid> {
        None
    }

    /// A process gets none unless it asks.
    pub fn disable_huge_pages() {}
}

/// Whether a child has ended. Does not reap it, so that its process id is not reused.
pub fn has_ended(child: Pid) -> bool {
    reports_end(child, WaitIdOptions::EXITED)
}

fn reports_end(child: Pid, events: WaitIdOptions) -> bool {
    match waitid(WaitId::Pid(child), events | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG) {
        // macOS also reports a stopped child, unasked. After Ctrl-Z, it would run on without its watchdog.
        Ok(report) => report.is_some_and(|it| it.exited() || it.killed() || it.dumped()),
        Err(error) => error != Errno::INTR,
    }
}

/// The file of this program.
pub fn own_program() -> PathBuf {
    // Only this link also works after an upgrade has replaced the file.
    let link = Path::new("/proc/self/exe");
    if link.exists() {
        return link.into();
    }
    let path =
        std::env::current_exe().unwrap_or_else(|_| std::env::args_os().next().unwrap_or_default().into());
    // A bare name is for a search of PATH.
    if path.components().count() > 1 { std::path::absolute(&path).unwrap_or(path) } else { path }
}

/// Those of the signals with these numbers that this process ignores.
pub fn ignored_signals(signals: &[i32]) -> Vec<i32> {
    if let Ok(Status { sigign: mask, .. }) = Status::from_file("/proc/self/status") {
        // The lowest bit is for signal 1.
        return signals.iter().copied().filter(|signal| mask >> (signal - 1) & 1 == 1).collect();
    }
    // POSIX: a shell can't trap a signal that was ignored at its start.
    let tries: Vec<_> =
        signals.iter().map(|n| format!("n={n}; trap n= {n}; kill -{n} $$; echo $n")).collect();
    output("/bin/sh", &["-c", &tries.join("\n")]).lines().filter_map(|line| line.parse().ok()).collect()
}

/// The parent of any process.
pub fn parent_of(process: Pid) -> Option<Pid> {
    let id = process.as_raw_pid().to_string();
    let parent = Stat::from_file(format!("/proc/{id}/stat")).ok().map(|stat| stat.ppid);
    Pid::from_raw(parent.or_else(|| parent_by_ps(&id).parse().ok())?)
}

fn parent_by_ps(id: &str) -> String {
    output("/bin/ps", &["-o", "ppid=", "-p", id])
}

/// The processes that have `NAME=VALUE` in their environment, as far as this one may see that.
pub fn processes_with(variable: &str) -> Vec<i32> {
    if !Path::new("/proc/self").exists() {
        return processes_by_ps(variable);
    }
    let marked = std::fs::read_dir("/proc").into_iter().flatten().flatten().filter(|process| {
        let environment = std::fs::read(process.path().join("environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|entry| entry == variable.as_bytes())
    });
    marked.filter_map(|process| process.file_name().to_str()?.parse().ok()).collect()
}

fn processes_by_ps(variable: &str) -> Vec<i32> {
    // Without a dash, `e` adds the environment on both systems.
    let table = output("/bin/ps", &["axeww", "-o", "pid=", "-o", "command="]);
    let marked = table.lines().filter(|line| line.split(' ').any(|word| word == variable));
    marked.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect()
}

/// Empty if the program can't be run.
fn output(program: &str, arguments: &[&str]) -> String {
    let run = Command::new(program).args(arguments).env_clear().stdin(Stdio::null()).output();
    run.map(|run| String::from_utf8_lossy(&run.stdout).trim().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, kill_process};

    use super::*;

    #[test]
    fn stopped_child_has_not_ended() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        // Asked in this way, Linux answers as macOS does.
        let id = Pid::from_child(&child);
        let both = WaitIdOptions::EXITED | WaitIdOptions::STOPPED;
        let ends = [(Signal::STOP, both), (Signal::KILL, WaitIdOptions::EXITED)].map(|(signal, events)| {
            kill_process(id, signal).unwrap();
            while signal == Signal::KILL && !has_ended(id) {}
            waitid(WaitId::Pid(id), events | WaitIdOptions::NOWAIT).unwrap();
            reports_end(id, both)
        });
        child.wait().unwrap();
        assert_eq!(ends, [false, true]);
    }

    #[test]
    fn ps_finds_parent_and_environment() {
        let id = std::process::id().to_string();
        assert_eq!(parent_by_ps(&id), std::os::unix::process::parent_id().to_string());
        let variable = format!("HOME={}", std::env::var("HOME").unwrap());
        assert!(processes_by_ps(variable.split(' ').next().unwrap()).contains(&id.parse().unwrap()));
        assert!(processes_by_ps("HOME=of-no-process").is_empty());
    }
}
