//! The watchdog: a second process that kills commands if this one can't.
//!
//! This process may be killed or stopped (`kill -9`, the OOM killer, `kill -STOP`) while a command
//! runs. Then the watchdog kills the command's process group and its other
//! [descendants](crate::descendants): at once if this process has ended, otherwise before the lease
//! expires.
//!
//! The two are connected by a pipe. When this process ends, however that happens, the kernel closes
//! the pipe. The watchdog starts in its own session, so it survives signals to this job. Its name does
//! not contain "majorityd", so `pkill -f majorityd` does not end both. Its parent is not this
//! process, whose only children are the commands.

mod guard;
mod order;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use majorityd_runtime::Moment;
use majorityd_runtime::system::{self, SharedMoment};
use nix::sys::signal::{SigSet, SigmaskHow};
use parking_lot::Mutex;

use self::guard::Guard;
use self::order::{Group, Order};
use crate::descendants::Known;
use crate::exit_code::{EXIT_FAILURE, EXIT_OK};
use crate::message::say;
use crate::process_table::Process;
use crate::{mark, os, reaper};

/// The name of the process. The binary becomes a watchdog if it is started with this name.
pub const WATCHDOG: &str = "lease-watchdog";
/// The argument of the process that only starts the watchdog, so that it gets another parent and session.
const START: &str = "start";

/// The environment variable with the path of this binary, which the name [`WATCHDOG`] does not tell.
const PROGRAM: &str = "LEASE_WATCHDOG_PROGRAM";
/// The environment variable that describes this process, which may have ended before the watchdog can look at it.
const ORIGIN: &str = "LEASE_WATCHDOG_ORIGIN";

/// Hints leave the rest of the pipe to orders that must not be lost. It holds 64 KiB.
const HINT_BYTES_MAX: u64 = 16 << 10;

/// The watchdog of this process.
static RUNNING: Mutex<Watchdog> = Mutex::new(Watchdog { orders: None, commands: BTreeMap::new() });

struct Watchdog {
    orders: Option<OwnedFd>,
    /// By mark: the process group and the moment to kill it.
    commands: BTreeMap<u64, (Group, Moment)>,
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
        let watched = Self { mark: mark::draw() };
        watched.set(group, kill_at);
        watched
    }

    /// The environment variable that the command needs.
    pub fn variable(&self) -> (&'static str, String) {
        (mark::VARIABLE, self.mark.to_string())
    }

    /// The value of that variable.
    pub fn mark(&self) -> u64 {
        self.mark
    }

    /// Says which process group the command has, and when to kill it.
    pub fn set(&self, number: i32, kill_at: Moment) {
        let mut watchdog = RUNNING.lock();
        let before = watchdog.commands.get(&self.mark).copied();
        let group = Group { number, ..before.map(|(group, _)| group).unwrap_or_default() };
        if before != Some((group, kill_at)) {
            watchdog.commands.insert(self.mark, (group, kill_at));
            watchdog.send(self.mark);
        }
    }

    /// Names a descendant that the watchdog may not find by itself. A watchdog that lags far behind does not get it.
    pub fn add(&self, known: Known) {
        let has_room =
            |orders: &&OwnedFd| rustix::io::ioctl_fionread(orders).is_ok_and(|it| it < HINT_BYTES_MAX);
        if let Some(orders) = RUNNING.lock().orders.as_ref().filter(has_room) {
            let _ = rustix::io::write(orders, &Order::Add(known).encode(self.mark));
        }
    }

    /// The command's own group has ended, and only other descendants may be left.
    pub fn forget_group(&self) {
        let mut watchdog = RUNNING.lock();
        if let Some((group, _)) = watchdog.commands.get_mut(&self.mark) {
            group.has_ended = true;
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
        if self.orders.as_ref().is_some_and(|orders| self.write(orders, mark).is_ok()) {
            return;
        }
        // There is no watchdog yet, or it was killed.
        let started = start().and_then(|orders| {
            self.commands.keys().try_for_each(|&mark| self.write(&orders, mark))?;
            Ok(orders)
        });
        match started {
            Ok(orders) => self.orders = Some(orders),
            Err(error) => say(format!(
                "can't start the watchdog: {error}. If this process is killed, its command goes on without a lease"
            )),
        }
    }

    fn write(&self, orders: &OwnedFd, mark: u64) -> io::Result<()> {
        let order = match self.commands.get(&mark) {
            Some(&(group, kill_at)) => Order::Watch { group, kill_at: SharedMoment::from_local(kill_at) },
            None => Order::End,
        };
        rustix::io::write(orders, &order.encode(mark))?;
        Ok(())
    }
}

/// Starts a watchdog. Returns the end of the pipe that it reads from.
fn start() -> io::Result<OwnedFd> {
    let origin = Process::own().map(Process::encode).unwrap_or_default();
    let orders = reaper::hold_off(|_| {
        // Signals to this job or service are for its commands. The starter and the watchdog inherit this mask.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let starter = itself(START).env(ORIGIN, origin).stdin(Stdio::piped()).spawn();
        mask.thread_set_mask()?;
        let mut starter = starter?;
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
    if start_or_guard(argument).is_ok() { EXIT_OK } else { EXIT_FAILURE }
}

fn start_or_guard(argument: Option<&OsStr>) -> io::Result<()> {
    if argument == Some(OsStr::new(START)) {
        // Commands start when this process has ended. By then, a kill of their job or session must miss the watchdog.
        rustix::process::setsid()?;
        return itself("run").spawn().map(|_| ());
    }
    let origin = std::env::var(ORIGIN).ok().and_then(|origin| Process::decode(&origin));
    Guard::new(&*system::clock(), origin).run()
}
