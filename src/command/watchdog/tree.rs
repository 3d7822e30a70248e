//! The descendants of a process, from the kernel's lists of children.

use std::collections::BTreeSet;
use std::path::Path;

use nix::unistd::{getpgid, getppid, getsid};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group, test_kill_process};

/// The largest number of processes that a message names.
const NAMES_MAX: usize = 5;

pub(super) struct Process {
    id: Pid,
    pub group: i32,
    pub session: i32,
    /// `None` for a child of the root.
    pub parent_group: Option<i32>,
}

impl Process {
    /// Stands for a whole group.
    pub fn leader(id: Pid) -> Self {
        Self { id, group: id.as_raw_pid(), session: 0, parent_group: None }
    }

    fn read(number: &str, parent_group: Option<i32>) -> Option<Self> {
        let id = Pid::from_raw(number.parse().ok()?)?;
        // Its parent may never reap a zombie. But the root does, and then looks again for the orphans of that zombie.
        // Other threads can outlive the first one.
        if parent_group.is_some() && stat(id).is_some_and(|stat| stat.state == 'Z' && stat.num_threads == 1) {
            return None;
        }
        // These calls also answer for processes that `hidepid` hides.
        let raw = Some(nix::unistd::Pid::from_raw(id.as_raw_pid()));
        Some(Self {
            id,
            group: getpgid(raw).ok()?.as_raw(),
            session: getsid(raw).ok()?.as_raw(),
            parent_group,
        })
    }

    /// Signals its group, which also reaches a child that is just being forked. But it may have joined one of ours.
    pub fn signal(&self, signal: Signal) {
        let ours = [None, Some(getppid())].map(|id| getpgid(id).map(nix::unistd::Pid::as_raw));
        let is_ours = self.group <= 1 || ours.contains(&Ok(self.group));
        let _ = match Pid::from_raw(self.group).filter(|_| !is_ours) {
            Some(group) => kill_process_group(group, signal),
            None => kill_process(self.id, signal),
        };
    }
}

fn stat(id: Pid) -> Option<Stat> {
    Stat::from_file(format!("/proc/{id}/stat")).ok()
}

/// False on macOS, and if `/proc` is missing or has the numbers of another process id namespace.
pub(super) fn is_readable() -> bool {
    Path::new(&format!("/proc/self/task/{}/children", getpid())).exists()
}

/// Those that run, parents first. One that changes its parent meanwhile may be missing.
pub(super) fn descendants(root: Pid) -> Vec<Process> {
    let mut found = if is_readable() { children(root, None) } else { Vec::new() };
    let mut visited = 0;
    while let Some(parent) = found.get(visited) {
        found.extend(children(parent.id, Some(parent.group)));
        visited += 1;
    }
    found
}

fn children(parent: Pid, group: Option<i32>) -> Vec<Process> {
    let threads = std::fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists: String =
        threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("children"))).collect();
    lists.split_whitespace().filter_map(|number| Process::read(number, group)).collect()
}

/// Returns what [`denied`] does.
pub(super) fn kill(processes: &[Process]) -> String {
    let mut groups = BTreeSet::new();
    for process in processes {
        if groups.insert(process.group) {
            process.signal(Signal::KILL);
        }
        let _ = kill_process(process.id, Signal::KILL);
    }
    denied(processes)
}

/// Names those that this process may not signal. Empty if there are none.
pub(super) fn denied(processes: &[Process]) -> String {
    let denied =
        processes.iter().map(|process| process.id).filter(|id| test_kill_process(*id) == Err(Errno::PERM));
    let name =
        |id| stat(id).map_or(format!("process {id}"), |stat| format!("process {id} ({:?})", stat.comm));
    let names = Vec::from_iter(denied.take(NAMES_MAX).map(name)).join(", ");
    if names.is_empty() { names } else { format!("no permission to signal {names}") }
}
