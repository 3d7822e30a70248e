//! The watchdog: a second process that kills commands if this one can't.
//!
//! This process may be killed or stopped (`kill -9`, the OOM killer, `kill -STOP`) while a command
//! runs. Then the watchdog kills the command's process group: at once if this process has ended,
//! otherwise before the lease expires.
//!
//! The two are connected by a pipe. When this process ends, however that happens, the kernel closes
//! the pipe. The watchdog has its own session, so it survives signals to this job, and its name does
//! not contain "majorityd", so `pkill -f majorityd` does not end both. Its parent is not this
//! process, whose only children are the commands.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use majorityd_runtime::system::{self, SharedMoment, timer_length};
use majorityd_runtime::{Clock, Moment};
use nix::sys::signal::SigSet;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use crate::exit_code::{EXIT_FAILURE, EXIT_OK};
use crate::message::say;
use crate::signals::send_signal;
use crate::{os, reaper};

/// The name of the process. The binary becomes a watchdog if it is started with this name.
pub const WATCHDOG: &str = "lease-watchdog";
/// The argument of the process that only starts the watchdog, so that it gets another parent.
const START: &str = "start";

/// The environment variable with the mark of a command.
const MARK: &str = "LEASE_WATCHDOG";
/// The environment variable with the path of this binary, which the name [`WATCHDOG`] does not tell.
const PROGRAM: &str = "LEASE_WATCHDOG_PROGRAM";

/// Four numbers: the mark of a command, its process group, and two for the moment to kill it. The group
/// is zero until the command has started. The moment is [`ENDED`] when the command has ended.
/// Writes to a pipe are not divided up to 512 bytes.
const ORDER_BYTES: usize = 32;
const ENDED: SharedMoment = SharedMoment([0, 0]);
/// How long a command may take to appear after it was announced.
const APPEARS_WITHIN: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Timers stand still while the machine sleeps, but leases expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The watchdog of this process.
static RUNNING: Mutex<Watchdog> = Mutex::new(Watchdog { orders: None, commands: BTreeMap::new() });

struct Watchdog {
    orders: Option<OwnedFd>,
    /// By mark: the process group and the moment to kill it.
    commands: BTreeMap<u64, (i32, Moment)>,
}

/// A command that the watchdog kills, unless this is dropped first.
pub struct WatchedCommand {
    mark: u64,
}

impl WatchedCommand {
    /// Announces a command. If this process is killed before it can say which process group the command
    /// has, the watchdog finds it by a variable in its environment.
    pub fn announce(kill_at: Moment) -> Self {
        Self::running(0, kill_at)
    }

    /// Watches a process group. If it is watched several times, the earliest moment counts.
    pub fn running(group: i32, kill_at: Moment) -> Self {
        let watched = Self { mark: system::runtime().entropy.next_u64() };
        watched.set(group, kill_at);
        watched
    }

    /// The environment variable that the command needs.
    pub fn variable(&self) -> (&'static str, String) {
        (MARK, self.mark.to_string())
    }

    /// Says which process group the command has, and when to kill it.
    pub fn set(&self, group: i32, kill_at: Moment) {
        let mut watchdog = RUNNING.lock();
        if watchdog.commands.insert(self.mark, (group, kill_at)) != Some((group, kill_at)) {
            watchdog.send(self.mark);
        }
    }

    /// The command has ended.
    pub fn end(&self) {
        let mut watchdog = RUNNING.lock();
        if watchdog.commands.remove(&self.mark).is_some() {
            watchdog.send(self.mark);
        }
    }
}

impl Drop for WatchedCommand {
    fn drop(&mut self) {
        self.end();
    }
}

impl Watchdog {
    fn send(&mut self, mark: u64) {
        let order = match self.commands.get(&mark) {
            Some(&(group, kill_at)) => order(mark, group, SharedMoment::from_local(kill_at)),
            None => order(mark, 0, ENDED),
        };
        if self.orders.as_ref().is_some_and(|orders| rustix::io::write(orders, &order).is_ok()) {
            return;
        }
        // There is no watchdog yet, or it was killed.
        let started = start().and_then(|orders| {
            for (&mark, &(group, kill_at)) in &self.commands {
                rustix::io::write(&orders, &self::order(mark, group, SharedMoment::from_local(kill_at)))?;
            }
            Ok(orders)
        });
        match started {
            Ok(orders) => self.orders = Some(orders),
            Err(error) => say(format!(
                "can't start the watchdog: {error}. If this process is killed, its command goes on without a lease"
            )),
        }
    }
}

fn order(mark: u64, group: i32, SharedMoment([boot, raw]): SharedMoment) -> [u8; ORDER_BYTES] {
    let mut order = [0; ORDER_BYTES];
    for (bytes, number) in order.chunks_exact_mut(8).zip([mark, group.unsigned_abs().into(), boot, raw]) {
        bytes.copy_from_slice(&number.to_ne_bytes());
    }
    order
}

/// Starts a watchdog. Returns the end of the pipe that it reads from.
fn start() -> io::Result<OwnedFd> {
    let orders = reaper::hold_off(|_| {
        let mut starter = itself(START).stdin(Stdio::piped()).spawn()?;
        let orders = starter.stdin.take();
        starter.wait()?;
        orders.ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe))
    })?;
    let orders = OwnedFd::from(orders);
    // A watchdog that does not read must not block this process.
    rustix::io::ioctl_fionbio(&orders, true)?;
    Ok(orders)
}

/// The command that runs this binary as a watchdog.
fn itself(argument: &str) -> Command {
    let program =
        std::env::var_os(PROGRAM).filter(|_| argument != START).map_or_else(os::own_program, Into::into);
    let mut command = Command::new(&program);
    command.env(PROGRAM, program);
    command.arg0(WATCHDOG).arg(argument).current_dir("/").stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Runs the process with the name [`WATCHDOG`]. Returns the exit code.
pub fn run(argument: Option<&OsStr>) -> u8 {
    let ran = if argument == Some(OsStr::new(START)) {
        itself("run").spawn().map(|_| ())
    } else {
        // Signals to this job or service are for its commands.
        rustix::process::setsid().map_err(io::Error::from).and_then(|_| {
            SigSet::all().thread_block()?;
            guard(&*system::clock())
        })
    };
    if ran.is_ok() { EXIT_OK } else { EXIT_FAILURE }
}

/// Follows the orders until the pipe is closed. Then kills all commands that are left.
fn guard(clock: &dyn Clock) -> io::Result<()> {
    let orders = std::io::stdin();
    let mut commands: BTreeMap<u64, (i32, Moment)> = BTreeMap::new();
    let mut buffer = [0; 128 * ORDER_BYTES];
    loop {
        let now = clock.now();
        let (due, later) = commands.into_iter().partition(|(_, (_, kill_at))| *kill_at <= now);
        commands = later;
        BTreeMap::into_iter(due).for_each(|(mark, (group, _))| kill_command(mark, group, clock));
        let next =
            commands.values().map(|(_, kill_at)| timer_length(kill_at.since(now)).min(CHECK_INTERVAL)).min();
        let timeout = next.map(|next| Timespec::try_from(next).unwrap_or_default());
        match poll(&mut [PollFd::new(&orders, PollFlags::IN)], timeout.as_ref()) {
            Ok(0) | Err(Errno::INTR) => continue,
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
        let read = rustix::io::read(&orders, &mut buffer)?;
        if read == 0 {
            commands.into_iter().for_each(|(mark, (group, _))| kill_command(mark, group, clock));
            return Ok(());
        }
        for (mark, group, kill_at) in buffer[..read].chunks_exact(ORDER_BYTES).map(parse) {
            match kill_at {
                ENDED => commands.remove(&mark),
                kill_at => commands.insert(mark, (group, kill_at.to_local())),
            };
        }
    }
}

fn parse(order: &[u8]) -> (u64, i32, SharedMoment) {
    let [mark, group, boot, raw] = [0, 8, 16, 24].map(|at| {
        let mut number = [0; 8];
        number.copy_from_slice(&order[at..at + 8]);
        u64::from_ne_bytes(number)
    });
    (mark, i32::try_from(group).unwrap_or(0), SharedMoment([boot, raw]))
}

fn kill_command(mark: u64, group: i32, clock: &dyn Clock) {
    if group != 0 {
        return kill(group);
    }
    // The command may be about to start.
    let give_up = clock.now() + APPEARS_WITHIN;
    while clock.now() < give_up {
        let leaders = marked_groups(mark);
        if !leaders.is_empty() {
            return leaders.into_iter().for_each(kill);
        }
        let pause = Timespec::try_from(LOOK_INTERVAL).unwrap_or_default();
        let _ = poll(&mut [], Some(&pause));
    }
}

/// The process groups whose leaders have this mark. The processes that they have started have it, too.
fn marked_groups(mark: u64) -> Vec<i32> {
    os::processes_with(&format!("{MARK}={mark}")).into_iter().filter(|&id| is_group_leader(id)).collect()
}

fn is_group_leader(id: i32) -> bool {
    let process = Pid::from_raw(id);
    process.is_some() && rustix::process::getpgid(process).ok() == process
}

fn kill(group: i32) {
    if let Some(group) = Pid::from_raw(group) {
        send_signal(group, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_written() {
        let moment = SharedMoment([1_234_567, 7_654_321]);
        assert_eq!(parse(&order(u64::MAX, 4_321, moment)), (u64::MAX, 4_321, moment));
        assert_eq!(parse(&order(1, 0, ENDED)), (1, 0, ENDED));
    }
}
