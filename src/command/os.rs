//! What differs between Linux and macOS, apart from the clocks in `src/runtime/os.rs`.
//!
//! What is read from `/proc` has a second way, which is taken wherever that is missing. So Linux can test it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use rustix::process::Pid;

pub(crate) use specific::{BlockedSignals, adopt_orphans, with_huge_pages};
pub use specific::{MORE_SIGNALS, any_ended_child, disable_huge_pages};

#[cfg(target_os = "linux")]
mod specific {
    use std::io;
    use std::time::Duration;

    use nix::sys::signal::SigSet;
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use nix::sys::wait::{Id, WaitPidFlag, waitid};
    use rustix::event::{PollFd, PollFlags, poll};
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

    /// A process that `start` starts may use huge pages.
    pub fn with_huge_pages<T>(start: impl FnOnce() -> T) -> T {
        let _ = rustix::thread::disable_transparent_huge_pages(false);
        let started = start();
        disable_huge_pages();
        started
    }

    pub fn adopt_orphans() -> io::Result<()> {
        Ok(nix::sys::prctl::set_child_subreaper(true)?)
    }

    /// The signals to a process that blocks all of them.
    pub struct BlockedSignals(SignalFd);

    impl BlockedSignals {
        pub fn open() -> io::Result<Self> {
            Ok(Self(SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?))
        }

        /// Returns those that a process has sent, each with that process.
        pub fn take_all(&self) -> Vec<(nix::sys::signal::Signal, nix::unistd::Pid)> {
            let all = std::iter::from_fn(|| self.0.read_signal().ok()?);
            let sent = all.filter(|info| info.ssi_code == nix::libc::SI_USER);
            sent.filter_map(|info| {
                let sender = nix::unistd::Pid::from_raw(info.ssi_pid.cast_signed());
                Some((info.ssi_signo.cast_signed().try_into().ok()?, sender))
            })
            .collect()
        }

        /// Waits for a signal, such as SIGCHLD, or for an event of the socket.
        pub fn wait(&self, socket: Option<PollFd<'_>>, limit: Option<Duration>) {
            let mut files = Vec::from_iter(socket.into_iter().chain([PollFd::new(&self.0, PollFlags::IN)]));
            let _ = poll(&mut files, limit.and_then(|limit| limit.try_into().ok()).as_ref());
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod specific {
    use std::io;
    use std::time::Duration;

    use rustix::event::{PollFd, poll};
    use rustix::process::{Pid, Signal};

    /// The signals that end a process, and that not all systems have.
    pub const MORE_SIGNALS: &[Signal] = &[Signal::EMT];

    /// Only the first process asks, and that is always launchd.
    pub fn any_ended_child() -> Option<Pid> {
        None
    }

    /// A process gets none unless it asks.
    pub fn disable_huge_pages() {}

    pub fn with_huge_pages<T>(start: impl FnOnce() -> T) -> T {
        start()
    }

    /// Orphans always go to launchd.
    pub fn adopt_orphans() -> io::Result<()> {
        Ok(())
    }

    /// There is no signalfd(2), so the caller looks for ended children every 10 ms.
    pub struct BlockedSignals;

    impl BlockedSignals {
        pub fn open() -> io::Result<Self> {
            Ok(Self)
        }

        pub fn take_all(&self) -> Vec<(nix::sys::signal::Signal, nix::unistd::Pid)> {
            Vec::new()
        }

        pub fn wait(&self, mut socket: Option<PollFd<'_>>, limit: Option<Duration>) {
            let limit = limit.and_then(|limit| limit.min(Duration::from_millis(10)).try_into().ok());
            let _ = poll(socket.as_mut_slice(), limit.as_ref());
        }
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

/// Empty if the program can't be run.
fn output(program: &str, arguments: &[&str]) -> String {
    let run = Command::new(program).args(arguments).env_clear().stdin(Stdio::null()).output();
    run.map(|run| String::from_utf8_lossy(&run.stdout).trim().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ps_finds_the_parent() {
        let id = std::process::id().to_string();
        assert_eq!(parent_by_ps(&id), std::os::unix::process::parent_id().to_string());
    }
}
