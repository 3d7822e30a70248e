//! [`ProcessTable`]: the processes of this machine, from `/proc`. Without that, as on macOS, it is empty.

use std::collections::BTreeMap;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::io::Errno;
use rustix::process::Pid;

use crate::mark;

/// Names a process for ever. Its number alone is used again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessId {
    pub(crate) number: i32,
    /// In clock ticks since the boot.
    pub(crate) start: u64,
}

/// An entry of the table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Process {
    pub(crate) id: ProcessId,
    pub(crate) group: i32,
    pub(crate) session: i32,
    pub(crate) parent: i32,
    /// Zero if the parent is not in the table.
    pub(crate) parent_group: i32,
    pub(crate) mark: Option<u64>,
    pub(crate) is_zombie: bool,
}

impl Process {
    /// This process. `None` if `/proc` is missing, or has the numbers of another process id namespace.
    pub fn own() -> Option<Self> {
        Self::read("self").filter(|own| own.id.number.unsigned_abs() == std::process::id())
    }

    /// False only after its children have got another parent.
    pub(crate) fn still_runs(self) -> bool {
        Self::read(&self.id.number.to_string()).is_some_and(|now| now.id == self.id && !now.is_zombie)
    }

    /// Its id, group and session as text, for another process.
    pub(crate) fn encode(self) -> String {
        format!("{} {} {} {}", self.id.number, self.id.start, self.group, self.session)
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let [number, start, group, session] = Vec::from_iter(text.split(' ')).try_into().ok()?;
        Some(Self {
            id: ProcessId { number: number.parse().ok()?, start: start.parse().ok()? },
            group: group.parse().ok()?,
            session: session.parse().ok()?,
            ..Self::default()
        })
    }

    fn read(name: &str) -> Option<Self> {
        let stat = Stat::from_file(format!("/proc/{name}/stat")).ok()?;
        Some(Self {
            id: ProcessId { number: stat.pid, start: stat.starttime },
            parent: stat.ppid,
            group: stat.pgrp,
            session: stat.session,
            // Other threads can outlive the first one.
            is_zombie: stat.state == 'Z' && stat.num_threads == 1,
            ..Self::default()
        })
    }
}

/// Which processes a table has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Those in the session of the commands. That is quick also on a large machine.
    Session,
    /// All.
    Machine,
}

/// The processes at about one moment.
#[derive(Debug, Default)]
pub struct ProcessTable {
    /// The process that starts the commands.
    pub(crate) origin: Process,
    pub(crate) processes: Vec<Process>,
}

impl ProcessTable {
    /// Reads the table for the commands that `origin` starts.
    pub fn read(origin: Option<Process>, scope: Scope) -> Self {
        let Some(origin) = origin else { return Self::default() };
        let read = |entry: std::fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let number = nix::unistd::Pid::from_raw(name.parse().ok()?);
            if scope == Scope::Session && nix::unistd::getsid(Some(number)).ok()?.as_raw() != origin.session {
                return None;
            }
            Some(Process { mark: mark::of(&name), ..Process::read(&name)? })
        };
        Self::of(
            origin,
            std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect(),
        )
    }

    pub(crate) fn of(origin: Process, mut processes: Vec<Process>) -> Self {
        let groups: BTreeMap<_, _> = processes.iter().map(|it| (it.id.number, it.group)).collect();
        for process in &mut processes {
            process.parent_group = groups.get(&process.parent).copied().unwrap_or(0);
        }
        Self { origin, processes }
    }

    /// Whether a process group may have a member that has not ended. Zombies don't count, because the first process
    /// of a container may never reap them.
    pub fn group_runs(&self, group: Pid) -> bool {
        let mut members = self.processes.iter().filter(|it| it.group == group.as_raw_pid()).peekable();
        group_exists(group) && (members.peek().is_none() || members.any(|member| !member.is_zombie))
    }
}

/// Whether a process group has a member, be it a zombie. This needs no table.
pub fn group_exists(group: Pid) -> bool {
    rustix::process::test_kill_process_group(group) != Err(Errno::SRCH)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn group_of_zombies_has_ended() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let group = Pid::from_child(&child);
        let runs = || ProcessTable::read(Process::own(), Scope::Session).group_runs(group);
        assert!(runs());
        child.kill().unwrap();
        waitid(WaitId::Pid(group), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        assert!(!runs());
        child.wait().unwrap();
    }

    #[test]
    fn name_of_a_process_is_no_field() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join(OsStr::from_bytes(b"a) Z 1 1 1 \xff"));
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut child = Command::new(program).stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let process = Process::read(&child.id().to_string()).unwrap();
        child.wait().unwrap();
        let own = Process::own().unwrap();
        assert_eq!(process.id.number.unsigned_abs(), child.id());
        assert!(process.id.start >= own.id.start && !process.is_zombie);
        assert_eq!(
            (process.parent, process.group, process.session),
            (own.id.number, process.id.number, own.session)
        );
    }
}
