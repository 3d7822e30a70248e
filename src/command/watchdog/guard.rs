//! The watchdog's own side: starts commands, reaps and ends their processes, and reports.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use majorityd_runtime::Moment;
use majorityd_runtime::system::{self, SharedMoment, timer_length};
use nix::unistd::{getpgid, getppid, getsid};
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use rustix::process::{Pid, Signal, WaitOptions, getpid, test_kill_process_group};

use super::launch::Start;
use super::messages::{self, Order, Remains, Status};
use super::tree::{self, Process};
use crate::os::{self, BlockedSignals};
use crate::signals::{is_stop, send_signal};

/// Timers stand still while the machine sleeps, but leases expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// No signal tells of the end of a grandchild.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// A helper of a job often ends by itself just after it, when its input closes. SIGTERM would make that job look unfinished.
const ORPHAN_GRACE: Duration = Duration::from_millis(250);
/// After the end of `majorityd`, a process that we may not kill has this long to end by itself.
const GIVE_UP_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Guard {
    has_tree: bool,
    /// Descendants in other sessions are left alone. `None` stands for all sessions.
    sessions: Option<BTreeSet<i32>>,
    status: Status,
    /// The last status that was sent.
    reported: Status,
    kill_at: Moment,
    /// When the other groups get SIGTERM, after [`Order::WindDown`].
    terminate_at: Option<Moment>,
    /// The other groups that have got SIGTERM.
    terminated: BTreeSet<i32>,
}

/// Runs the process with the name [`WATCHDOG`](super::WATCHDOG). Its standard input is the socket.
///
/// # Errors
/// It can't watch commands, and has started none.
pub fn run() -> io::Result<()> {
    os::adopt_orphans()?;
    let signals = BlockedSignals::open()?;
    let socket = io::stdin();
    let clock = system::clock();
    let origin = getppid();
    let mut guard = Guard { has_tree: tree::is_readable(), ..Guard::default() };
    loop {
        match messages::receive(&socket, RecvFlags::DONTWAIT) {
            Ok((order, streams)) => guard.follow(order, &streams, clock.now()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // `kill $PPID` is meant for `majorityd`. Others, such as systemd, signal that one themselves.
                for (signal, sender) in signals.take_all() {
                    if sender != origin && guard.may_be_descendant(sender) && getppid() == origin {
                        let _ = nix::sys::signal::kill(origin, signal);
                    }
                }
                guard.advance(clock.now());
                let events = if guard.report() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
                signals.wait(Some(PollFd::new(&socket, events)), guard.pause(clock.now()));
            }
            Err(_) => break,
        }
    }
    let give_up = clock.now() + GIVE_UP_AFTER;
    guard.status.is_killing = true;
    while guard.advance(clock.now()) == Remains::Work {
        if !guard.status.obstacle.is_empty() && clock.now() >= give_up {
            return writeln!(io::stderr(), "majorityd: the command still runs: {}", guard.status.obstacle);
        }
        signals.wait(None, Some(LOOK_INTERVAL));
        signals.take_all();
    }
    Ok(())
}

impl Guard {
    fn follow(&mut self, order: Order, streams: &[OwnedFd], now: Moment) {
        match order {
            Order::Start(start) => self.start(&start, streams, now),
            Order::SpareNewSessions => {
                let present = self.descendants().into_iter().map(|process| process.session);
                self.sessions = Some(present.chain(getsid(None).map(nix::unistd::Pid::as_raw)).collect());
                self.status.is_sparing |= self.status.remains == Remains::Work;
            }
            _ if self.status.remains != Remains::Work => {}
            Order::KillAt(moment) => self.kill_at = SharedMoment(moment).to_local(),
            Order::Signal(signal) => {
                Signal::from_named_raw(signal).into_iter().for_each(|it| self.signal(it))
            }
            Order::TerminateOthers => self.terminate(&self.descendants(), &BTreeSet::new()),
            Order::WindDown => self.terminate_at = Some(now + ORPHAN_GRACE),
        }
    }

    fn start(&mut self, start: &Start, streams: &[OwnedFd], now: Moment) {
        self.kill_at = SharedMoment(start.kill_at).to_local();
        self.terminate_at = None;
        self.terminated.clear();
        self.status = match if now < self.kill_at { start.spawn(streams) } else { Err(nix::Error::ETIME) } {
            Ok(command) => Status { command, group_runs: true, remains: Remains::Work, ..Status::default() },
            Err(error) => Status { start_error: Some(error as i32), ..Status::default() },
        };
        self.reported = Status::default();
        self.report();
    }

    fn signal(&mut self, signal: Signal) {
        self.status.is_killing |= signal == Signal::KILL;
        self.signal_group(signal);
        if is_stop(signal) {
            self.status.obstacle = tree::denied(&self.descendants());
        }
    }

    /// After its end, a stranger may get the group's number.
    fn signal_group(&self, signal: Signal) {
        if let Some(group) = Pid::from_raw(self.status.command).filter(|_| self.status.group_runs) {
            send_signal(group, signal);
        }
    }

    /// The program `kill` may have ended by now.
    fn may_be_descendant(&self, process: nix::unistd::Pid) -> bool {
        let groups =
            Vec::from_iter(self.descendants().iter().map(|it| it.group).chain([self.status.command]));
        getpgid(Some(process)).ok().is_none_or(|group| groups.contains(&group.as_raw()))
    }

    fn advance(&mut self, now: Moment) -> Remains {
        if self.status.remains == Remains::Work {
            self.look(now);
        }
        self.status.remains
    }

    fn look(&mut self, now: Moment) {
        self.status.is_killing |= now >= self.kill_at;
        if self.status.is_killing {
            self.signal_group(Signal::KILL);
        }
        let has_children = self.reap();
        if self.status.exit.is_none() && !self.status.is_killing {
            return;
        }
        let processes = if has_children || !self.has_tree { self.descendants() } else { Vec::new() };
        let has_ended = self.status.exit.is_some();
        self.status.group_runs = !has_ended || processes.iter().any(|it| it.group == self.status.command);
        if !has_children && processes.is_empty() {
            self.status.remains = Remains::Nothing;
        } else if has_ended && processes.is_empty() && self.sessions.is_some() {
            self.status.remains = Remains::Strangers;
        } else if self.status.is_killing && processes.is_empty() && !self.has_tree {
            self.status.obstacle = "/proc does not list its descendants".to_owned();
        } else if self.status.is_killing {
            self.status.obstacle = tree::kill(&processes);
        } else if self.status.group_runs {
            self.terminate_at = self.terminate_at.and(Some(now + ORPHAN_GRACE));
        } else if self.terminate_at.is_some_and(|moment| now >= moment) {
            let with_parents =
                processes.iter().filter(|it| it.parent_group.is_some_and(|group| group != it.group));
            self.terminate(&processes, &with_parents.map(|it| it.group).collect());
        }
    }

    /// Returns whether a child is left.
    fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((child, change)))
                    if child.as_raw_pid() == self.status.command && self.status.exit.is_none() =>
                {
                    self.status.stopped_by = change.stopping_signal();
                    self.status.exit = (!change.stopped()).then_some(change.as_raw());
                }
                Ok(Some((_, change))) if self.status.is_killing && change.signaled() => {
                    self.status.cut_short_by = Some(Signal::KILL.as_raw());
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(error) => return error != Errno::CHILD,
            }
        }
    }

    /// Those that end with the command. Without a tree, its group stands for all of them.
    fn descendants(&self) -> Vec<Process> {
        if !self.has_tree {
            let exists = |group: &Pid| test_kill_process_group(*group) != Err(Errno::SRCH);
            return Vec::from_iter(Pid::from_raw(self.status.command).filter(exists).map(Process::leader));
        }
        let mut processes = tree::descendants(getpid());
        processes.retain(|it| self.sessions.as_ref().is_none_or(|sessions| sessions.contains(&it.session)));
        processes
    }

    /// Sends SIGTERM to the other groups, except to those that `wait`. No group gets it twice.
    fn terminate(&mut self, processes: &[Process], wait: &BTreeSet<i32>) {
        let groups: BTreeSet<_> = processes.iter().map(|process| process.group).collect();
        self.terminated.retain(|group| groups.contains(group));
        for process in
            processes.iter().filter(|it| it.group != self.status.command && !wait.contains(&it.group))
        {
            if self.terminated.insert(process.group) {
                process.signal(Signal::TERM);
                process.signal(Signal::CONT);
                self.status.cut_short_by = Some(Signal::TERM.as_raw());
            }
        }
    }

    /// Returns false if the socket is full.
    fn report(&mut self) -> bool {
        if self.reported != self.status {
            if messages::send(io::stdin(), &self.status, &[], SendFlags::DONTWAIT).is_err() {
                return false;
            }
            self.status.stopped_by = None;
            self.reported = self.status.clone();
        }
        true
    }

    /// How long to wait for an order or a signal.
    fn pause(&self, now: Moment) -> Option<Duration> {
        let is_ending = self.status.exit.is_some() || self.status.is_killing;
        let interval = if is_ending { LOOK_INTERVAL } else { CHECK_INTERVAL };
        let left = if self.status.is_killing { interval } else { timer_length(self.kill_at.since(now)) };
        (self.status.remains == Remains::Work).then_some(left.min(interval))
    }
}
