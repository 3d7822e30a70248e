//! The watchdog's own side: follows orders, and kills commands.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use majorityd_runtime::system::timer_length;
use majorityd_runtime::{Clock, Moment};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use super::order::{ORDER_BYTES, Order};
use crate::descendants::Descendants;
use crate::process_table::{Process, ProcessTable};
use crate::signals::send_signal;
use crate::{mark, os};

/// How long a command may take to appear after it was announced.
const APPEARS_WITHIN: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// How long a process may take to end after its pipe was closed, and how often to look.
const ENDS_WITHIN: Duration = Duration::from_secs(1);
const END_INTERVAL: Duration = Duration::from_millis(1);
/// Timers stand still while the machine sleeps, but leases expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// When a command has this many known descendants, the watchdog forgets those that have ended.
const FORGET_AFTER: usize = 1_024;
/// A group can start another one just before it is killed, so the search is repeated.
const SEARCHES: usize = 3;

struct Command {
    mark: u64,
    /// Zero until the command has started.
    group: i32,
    kill_at: Moment,
    /// When the search for a command without a group ends.
    appears_by: Option<Moment>,
    descendants: Descendants,
}

pub(super) struct Guard<'a> {
    clock: &'a dyn Clock,
    /// The process that starts the commands.
    origin: Option<Process>,
    commands: BTreeMap<u64, Command>,
}

impl<'a> Guard<'a> {
    pub(super) fn new(clock: &'a dyn Clock, origin: Option<Process>) -> Self {
        Self { clock, origin, commands: BTreeMap::new() }
    }

    /// Follows the orders until the pipe is closed. Then kills all commands that are left.
    pub(super) fn run(mut self) -> io::Result<()> {
        let orders = std::io::stdin();
        let mut buffer = [0; 128 * ORDER_BYTES];
        loop {
            self.kill_due(self.clock.now());
            let now = self.clock.now();
            let next = self.commands.values().map(|command| command.kill_at).min();
            let wait = next.map(|next| timer_length(next.since(now)).min(CHECK_INTERVAL));
            let timeout = wait.map(|wait| Timespec::try_from(wait).unwrap_or_default());
            match poll(&mut [PollFd::new(&orders, PollFlags::IN)], timeout.as_ref()) {
                Ok(0) | Err(Errno::INTR) => continue,
                Ok(_) => {}
                Err(error) => return Err(error.into()),
            }
            let read = rustix::io::read(&orders, &mut buffer)?;
            if read == 0 {
                self.wait_for_origin_to_end();
                self.kill_due(Moment::FAR);
                while !self.commands.is_empty() {
                    pause(LOOK_INTERVAL);
                    self.kill_due(Moment::FAR);
                }
                return Ok(());
            }
            for (mark, order) in buffer[..read].as_chunks().0.iter().map(Order::decode) {
                self.follow(mark, order);
            }
        }
    }

    fn follow(&mut self, mark: u64, order: Order) {
        match order {
            Order::Watch { group, kill_at } => {
                let mut descendants = self
                    .commands
                    .remove(&mark)
                    .map_or_else(|| Descendants::new(mark, None), |it| it.descendants);
                descendants.group = Pid::from_raw(group.number).filter(|_| !group.has_ended);
                let kill_at = kill_at.to_local();
                let command = Command { mark, group: group.number, kill_at, appears_by: None, descendants };
                self.commands.insert(mark, command);
            }
            Order::Add(known) => {
                let Some(Command { descendants, .. }) = self.commands.get_mut(&mark) else { return };
                descendants.learn(known);
                if descendants.known.len() % FORGET_AFTER == 0 {
                    descendants.find(&ProcessTable::read(self.origin, descendants.scope));
                }
            }
            Order::End => _ = self.commands.remove(&mark),
        }
    }

    /// A dying process closes its pipe before its commands become orphans. If we have stopped a command's group by
    /// then, the kernel sends it SIGHUP: see _exit(2). Its shell ends, and no parent leads to its jobs any more.
    fn wait_for_origin_to_end(&self) {
        let Some(first) = self.commands.values().map(|command| command.kill_at).min() else { return };
        let give_up = first.min(self.clock.now() + ENDS_WITHIN);
        while self.origin.is_some_and(Process::still_runs) && self.clock.now() < give_up {
            pause(END_INTERVAL);
        }
    }

    fn kill_due(&mut self, now: Moment) {
        // A server is watched once by itself, and once for each of its items. Only the first knows its parts.
        let is_late = |command: &Command| command.kill_at <= now;
        let groups: BTreeSet<_> =
            self.commands.values().filter(|it| is_late(it)).map(|it| it.group).collect();
        if groups.is_empty() {
            return;
        }
        let is_due = |it: &Command| is_late(it) || it.group != 0 && groups.contains(&it.group);
        let (due, later): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.commands).into_iter().partition(|(_, it)| is_due(it));
        self.commands = later;
        let (started, announced): (Vec<_>, _) = due.into_values().partition(|command| command.group != 0);
        self.kill(started.into_iter().map(|command| command.descendants).collect());
        announced.into_iter().for_each(|command| self.kill_announced(command));
    }

    /// The command may be about to start. Then it is due again a little later, so that others need not wait for it.
    fn kill_announced(&mut self, mut command: Command) {
        let mark = command.mark;
        let groups = self.marked_groups(mark).into_iter().map(Some);
        // `env -i` clears the variable, but not the limit that a search looks at.
        let was_found = self.kill(groups.chain([None]).map(|group| Descendants::new(mark, group)).collect());
        let now = self.clock.now();
        if !was_found && now < *command.appears_by.get_or_insert(now + APPEARS_WITHIN) {
            self.commands.insert(mark, Command { kill_at: now + LOOK_INTERVAL, ..command });
        }
    }

    /// Returns whether there was a group to kill.
    fn kill(&self, mut commands: Vec<Descendants>) -> bool {
        // Stopped processes do no more work, but keep their children for the search.
        commands
            .iter()
            .filter_map(|command| command.group)
            .for_each(|group| send_signal(group, Signal::STOP));
        let Some(scope) = commands.iter().map(|command| command.scope).max() else { return false };
        let mut was_found = false;
        for _ in 0..SEARCHES {
            let table = ProcessTable::read(self.origin, scope);
            for command in &mut commands {
                let others = command.find(&table).into_iter().map(|other| other.id);
                for group in others.chain(command.group.take()) {
                    send_signal(group, Signal::KILL);
                    was_found = true;
                }
            }
        }
        was_found
    }

    /// The process groups whose leaders have this mark in their environment.
    fn marked_groups(&self, mark: u64) -> Vec<Pid> {
        // Descendants that have called `setsid` have the mark, too. The command itself never leads a session.
        let is_detached = |id: i32| {
            let session = nix::unistd::getsid(Some(nix::unistd::Pid::from_raw(id))).map(|it| it.as_raw());
            self.origin.map_or(session == Ok(id), |origin| session != Ok(origin.session))
        };
        let is_leader = |id: &Pid| rustix::process::getpgid(Some(*id)) == Ok(*id);
        let marked = os::processes_with(&format!("{}={mark}", mark::VARIABLE));
        marked
            .into_iter()
            .filter(|id| !is_detached(*id))
            .filter_map(Pid::from_raw)
            .filter(is_leader)
            .collect()
    }
}

fn pause(length: Duration) {
    let _ = poll(&mut [], Some(&Timespec::try_from(length).unwrap_or_default()));
}

#[cfg(test)]
mod tests {
    use majorityd_runtime::system::{self, SharedMoment};

    use super::*;
    use crate::descendants::Known;
    use crate::process_table::ProcessId;
    use crate::watchdog::order::Group;

    #[cfg(target_os = "linux")]
    #[test]
    fn announced_command_does_not_include_what_it_has_detached() {
        use std::io::Read as _;
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};

        let mark = u64::from(std::process::id());
        let mut child = Command::new("sh")
            .args(["-c", r#"setsid sh -c 'timeout 60 sh -c "echo; read end"; :'; :"#])
            .env(mark::VARIABLE, mark.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let groups = Guard::new(&*system::clock(), Process::own()).marked_groups(mark);
        child.wait().unwrap();
        assert_eq!(groups, [Pid::from_child(&child)]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn announced_command_is_found_late_and_without_its_environment() {
        use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};

        use rustix::process::{Resource, Rlimit, prlimit};

        let mark = 1 << 62 | u64::from(std::process::id());
        let clock = system::clock();
        let mut guard = Guard::new(&*clock, Process::own());
        guard.follow(mark, Order::Watch { group: Group::default(), kill_at: SharedMoment([1, 1]) });
        guard.kill_due(Moment::FAR);
        assert!(guard.commands.contains_key(&mark), "other commands must not wait until this one appears");

        let mut child = std::process::Command::new("sleep").arg("30").process_group(0).spawn().unwrap();
        let limit = Rlimit { current: Some(mark), maximum: Some(mark) };
        prlimit(Some(Pid::from_child(&child)), Resource::Locks, limit).unwrap();
        guard.kill_due(Moment::FAR);
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
        assert!(guard.commands.is_empty());
    }

    #[test]
    fn descendants_that_have_ended_are_forgotten() {
        let clock = system::clock();
        let mut guard = Guard::new(&*clock, None);
        guard.follow(1, Order::Watch { group: Group::default(), kill_at: SharedMoment([1, 1]) });
        for start in 0..5_000 {
            guard.follow(1, Order::Add(Known { id: ProcessId { number: 7, start }, session: Some(2) }));
        }
        assert!(guard.commands[&1].descendants.known.len() < FORGET_AFTER);
    }
}
