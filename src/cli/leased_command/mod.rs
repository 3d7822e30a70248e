//! [`LeasedCommand`]: a command that may only run while a lease is valid.
//!
//! ```text
//!   last extension sent               terminate_at     kill_at  until
//!   |---------------------------------|----------------|--------|
//!                                       SIGTERM          SIGKILL
//! ```
//! The client extends the lease every third of its length, and each extension moves all three
//! moments. The clock also advances while the machine sleeps, but timers don't. So the lease is
//! checked at least every `CHECK_INTERVAL`.
//!
//! ```text
//! start      starts programs
//! deadline   when a command has to end
//! pool       keeps a worker's idle watchdogs
//! processes  signals a command and its descendants
//! shared     one of several leases of a command
//! terminal   lends the terminal to a command
//! ```
//! A [watchdog](majorityd_command::watchdog) is the parent of each command, and kills it if this process can't.

mod deadline;
pub mod pool;
mod processes;
pub mod shared;
pub mod start;
mod terminal;

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::message::{flush, say};
use majorityd_command::signals::{Requests, Signals, is_request_to_end, is_stop, signal_code};
use majorityd_command::watchdog::{Launch, Order, Remains, Watchdog};
use rustix::process::{Pid, Signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::client::LeaseState;
use crate::runtime::{Clock, Moment};
use deadline::Deadline;
pub use processes::Processes;
use terminal::LentTerminal;

/// How long processes get between a worker's SIGTERM and its SIGKILL.
pub const KILL_AFTER: Duration = Duration::from_secs(5);
/// How often to look for a stop after the end of a command.
const STOP_POLL: Duration = Duration::from_millis(50);
/// How long to wait for killed processes when the lease has ended. One that hangs in the kernel does no more work.
const KILL_WAIT: Duration = Duration::from_secs(1);
/// systemd signals all processes of a service, so a command may end before this process has got its own signal. It waits
/// for that signal: after a failure, if the command leaves processes behind, and if SIGTERM has ended it.
const LAG_AFTER_FAILURE: Duration = Duration::from_millis(10);
const LAG_WITH_CHILDREN: Duration = Duration::from_millis(100);
pub(in crate::cli) const LAG_AFTER_SIGTERM: Duration = Duration::from_millis(500);

/// A running command in its own process group. Dropping it kills the command: nothing would watch
/// the lease any more.
pub struct LeasedCommand {
    watchdog: Rc<Watchdog>,
    group: Pid,
    processes: Rc<Processes>,
    clock: Arc<dyn Clock>,
    lease: watch::Receiver<LeaseState>,
    /// When the watchdog kills the command.
    kill_at: Moment,
    /// SIGCONT: a shell has continued this process.
    continued: tokio::signal::unix::Signal,
    terminal: Option<LentTerminal>,
    pause: Pause,
    /// This process has passed on a request to end.
    was_asked_to_end: bool,
    stops: Requests,
    /// The process group has got a stop signal, from this process or from the terminal.
    was_stopped: bool,
    last_passed_on: Option<Signal>,
    /// The key that has ended the command, such as Ctrl-C. The other programs of this job get it at the end.
    key_for_job: Option<Signal>,
    stage: Stage,
    /// When this process learned that the watchdog kills all descendants.
    killed_at: Option<Moment>,
    has_named_obstacle: bool,
    /// Exit code 0 says that work is done.
    reports_work: bool,
}

/// What the lease is kept for.
#[derive(Clone, Copy)]
enum Stage {
    Command,
    /// The command has ended. A stop that comes before `until` may have been the cause.
    Ended {
        has_failed: bool,
        until: Moment,
    },
    /// The descendants of a command that was signalled.
    Children {
        kill_at: Moment,
    },
    /// The same, after SIGKILL. This process may not be allowed to signal all of them.
    Killed,
}

/// Why a command does not run, although it has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    None,
    /// It wants to use the terminal, which it does not have.
    NeedsTerminal,
    /// Ctrl-Z: this process is suspended, too.
    Suspended,
    /// This process was continued, and its lease has to be checked before the command may go on.
    Resuming,
}

/// How a command ended.
pub enum End {
    /// By itself, while the lease was valid.
    Exited(ExitStatus),
    /// The lease was lost or about to expire, so the command was ended.
    LeaseLost,
    /// The lease has ended, and a process that this one may not kill still runs. Stderr names it.
    Abandoned,
}

/// The flag for what ends with a command.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct DetachFlag {
    /// Don't end descendants of COMMAND that have called setsid; they go on without a lease. That includes jobs under `su -c`
    #[arg(long)]
    pub leave_detached: bool,
}

impl DetachFlag {
    /// Starts a watchdog that follows this flag.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub fn start_watchdog(self) -> io::Result<Watchdog> {
        let watchdog = Watchdog::start(None)?;
        if self.leave_detached {
            watchdog.order(&Order::SpareNewSessions);
        }
        Ok(watchdog)
    }
}

impl LeasedCommand {
    /// Starts a program under a watchdog that has no command.
    ///
    /// # Errors
    /// It can't be run. [`start::explain`] says why.
    pub async fn start(
        watchdog: Watchdog,
        launch: Launch,
        clock: Arc<dyn Clock>,
        lease: watch::Receiver<LeaseState>,
    ) -> io::Result<Self> {
        let continued = signal(SignalKind::from_raw(Signal::CONT.as_raw()))?;
        let kill_at = deadline::watchdog_at(&lease.borrow());
        let group = start::spawn(&watchdog, launch, kill_at).await?;
        let watchdog = Rc::new(watchdog);
        Ok(Self {
            processes: Rc::new(Processes::new(&watchdog, kill_at)),
            watchdog,
            group,
            clock,
            lease,
            kill_at,
            continued,
            terminal: None,
            pause: Pause::None,
            was_asked_to_end: false,
            stops: Requests::default(),
            was_stopped: false,
            last_passed_on: None,
            key_for_job: None,
            stage: Stage::Command,
            killed_at: None,
            has_named_obstacle: false,
            reports_work: true,
        })
    }

    /// The command and all processes that it has started.
    pub fn processes(&self) -> Rc<Processes> {
        self.processes.clone()
    }

    /// For a server: its exit status stays as it is, whatever happens to its descendants afterwards.
    pub fn keep_exit_status(&mut self) {
        self.reports_work = false;
    }

    /// Lends the terminal to the command, unless other programs may need it. A command without the
    /// terminal gets it when it tries to use it.
    pub fn lend_terminal(&mut self) {
        if self.terminal.is_none() && terminal::is_interactive() {
            self.terminal = LentTerminal::lend(self.group);
        }
    }

    /// Waits until the command has ended, and ends it before the lease expires. `subject` names the
    /// lease in messages. Passes `signals` on to the command.
    ///
    /// At a stop signal, a start script may end at once while its service shuts down. So this then waits for all
    /// descendants, which would otherwise run beside the next holder.
    pub async fn wait(self, signals: Option<&mut Signals>, subject: &str) -> End {
        self.wait_for_group(signals, subject, |_| false).await.0
    }

    /// The same for a group that others may signal. `is_signalled` says whether they have, given whether the command
    /// has failed. Its descendants then have [`KILL_AFTER`] to end. Also returns the watchdog, if it can take another
    /// command.
    pub async fn wait_for_group(
        mut self,
        mut signals: Option<&mut Signals>,
        subject: &str,
        is_signalled: impl Fn(bool) -> bool,
    ) -> (End, Option<Watchdog>) {
        let mut deadline = Deadline::default();
        let is_lost = loop {
            let now = self.clock.now();
            let state = *self.lease.borrow_and_update();
            let kill_at = deadline::watchdog_at(&state);
            // If this process was suspended, the watchdog may have killed the command.
            let is_lost = now >= kill_at || deadline.has_ended_command() || state.loss.is_some();
            let Some(look_again_at) = self.advance(&is_signalled, is_lost, subject) else { break is_lost };
            if self.gives_up(&state, now) {
                break true;
            }
            self.processes.move_deadline(Some(std::mem::replace(&mut self.kill_at, kill_at)), Some(kill_at));
            match deadline.signal_due(&state, now) {
                Some(signal) => self.enforce(signal, subject),
                None => self.follow_terminal(&state, subject),
            }
            let check = self.clock.sleep_until(deadline.next_check(&state, now).min(look_again_at));
            tokio::select! {
                () = self.watchdog.changed() => {}
                _ = self.continued.recv() => if self.pause == Pause::Suspended {
                    self.pause = Pause::Resuming;
                },
                signal = next_signal(&mut signals) => self.pass_on(signal),
                () = changed(&mut self.lease) => {}
                () = check => {}
            }
        };
        self.finish(is_lost, subject)
    }

    fn finish(mut self, is_lost: bool, subject: &str) -> (End, Option<Watchdog>) {
        let status = self.watchdog.status().clone();
        let cut_short_by = status.cut_short_by.filter(|_| self.reports_work);
        let end = match status.exit.filter(|_| !is_lost).map(ExitStatus::from_raw) {
            // A script has reported success, but its work was cut short.
            Some(exit) if exit.success() => End::Exited(cut_short_by.map_or(exit, ExitStatus::from_raw)),
            Some(exit) => End::Exited(exit),
            None if status.remains == Remains::Work && !status.obstacle.is_empty() => {
                say(format!("{subject} is lost, but the command still runs: {}", status.obstacle));
                End::Abandoned
            }
            None => End::LeaseLost,
        };
        if let Some(terminal) = self.terminal.take() {
            terminal.take_back(true);
        }
        if let Some(key) = self.key_for_job {
            let _ = rustix::process::kill_current_process_group(key);
        }
        let mut watchdog = Rc::into_inner(self.watchdog);
        if let Some(watchdog) = watchdog.take_if(|_| status.remains != Remains::Nothing) {
            watchdog.release();
        }
        (end, watchdog)
    }

    /// Whether it is of no use to wait for processes that have outlived SIGKILL. Until then, they keep the lease.
    fn gives_up(&mut self, lease: &LeaseState, now: Moment) -> bool {
        let status = self.watchdog.status();
        if !status.obstacle.is_empty() && !std::mem::replace(&mut self.has_named_obstacle, true) {
            say(format!("{}; waiting for the end of the command", status.obstacle));
        }
        status.is_killing && now >= *self.killed_at.get_or_insert(now) + KILL_WAIT && !lease.is_valid(now)
    }

    /// Moves on to the stage that applies now. Returns when to look again, or `None` if nothing is left to wait for.
    fn advance(
        &mut self,
        is_signalled: impl Fn(bool) -> bool,
        is_lost: bool,
        subject: &str,
    ) -> Option<Moment> {
        let now = self.clock.now();
        let status = self.watchdog.status().clone();
        let has_work = status.remains == Remains::Work;
        loop {
            self.stage = match self.stage {
                Stage::Command => match status.exit {
                    Some(exit) => self.on_end(ExitStatus::from_raw(exit), now),
                    None => return Some(Moment::FAR),
                },
                Stage::Ended { has_failed, .. } if self.was_stopped || is_signalled(has_failed) => {
                    if self.was_stopped && has_work {
                        let group = self.group.as_raw_pid();
                        say(format!(
                            "the command has ended; keeping {subject} until the rest of its process group {group} \
                             and its other descendants have ended, too. A second Ctrl-C or SIGTERM kills them"
                        ));
                    }
                    self.processes.order(&Order::WindDown);
                    Stage::Children { kill_at: if self.was_stopped { Moment::FAR } else { now + KILL_AFTER } }
                }
                Stage::Ended { .. } if is_lost || status.is_killing => self.kill(),
                Stage::Ended { until, .. } => return (now < until).then(|| until.min(now + STOP_POLL)),
                Stage::Children { kill_at } if now >= kill_at => self.kill(),
                Stage::Children { kill_at } => return has_work.then_some(kill_at),
                Stage::Killed => return has_work.then_some(Moment::FAR),
            };
        }
    }

    fn kill(&self) -> Stage {
        self.processes.signal(Signal::KILL);
        Stage::Killed
    }

    fn on_end(&mut self, status: ExitStatus, now: Moment) -> Stage {
        let is_cause = |signal: &Signal| status_code(status) == signal_code(*signal);
        // Such as a SIGHUP that a service takes for a reload, and its start script does not.
        self.was_stopped |= self.last_passed_on.as_ref().is_some_and(is_cause);
        // The terminal sends Ctrl-C to the group, and not to this process.
        if let Some(key) =
            [Signal::INT, Signal::QUIT].into_iter().find(is_cause).filter(|_| self.terminal.is_some())
        {
            self.stops.count(key, now);
            self.was_stopped = true;
        }
        self.leave_terminal(status);
        let lag = if is_cause(&Signal::TERM) {
            LAG_AFTER_SIGTERM
        } else if self.watchdog.status().group_runs {
            LAG_WITH_CHILDREN
        } else if status.success() {
            Duration::ZERO
        } else {
            LAG_AFTER_FAILURE
        };
        Stage::Ended { has_failed: !status.success(), until: now + lag }
    }

    /// If only the children of the command are left, kills them.
    fn kill_children(&mut self) {
        if let Stage::Children { .. } = self.stage {
            self.stage = self.kill();
        }
    }

    fn enforce(&mut self, signal: Signal, subject: &str) {
        if signal == Signal::KILL {
            self.processes.signal(signal);
            say(format!("killing the command: {subject} is lost or about to expire"));
        } else {
            self.processes.terminate();
            self.processes.order(&Order::TerminateOthers);
            say(format!("ending the command: {subject} is lost or about to expire"));
        }
    }

    fn pass_on(&mut self, signal: Signal) {
        match signal {
            // Another program of this job wants to use the terminal, and was stopped.
            Signal::TTIN | Signal::TTOU => {
                if let Some(terminal) = self.terminal.take() {
                    terminal.take_back(false);
                    let _ = rustix::process::kill_current_process_group(Signal::CONT);
                }
            }
            signal => {
                self.processes.signal(signal);
                self.last_passed_on = Some(signal);
                if is_stop(signal) {
                    self.was_stopped = true;
                    if self.stops.count(signal, self.clock.now()) > Some(1) {
                        self.kill_children();
                    }
                }
                if is_request_to_end(signal) {
                    self.was_asked_to_end = true;
                    // A stopped process receives the signal only when it continues.
                    self.processes.signal(Signal::CONT);
                }
            }
        }
    }

    /// Lends the terminal to a command that was stopped because it wants to use it, and suspends this
    /// process together with the command.
    fn follow_terminal(&mut self, lease: &LeaseState, subject: &str) {
        match self.watchdog.take_stop() {
            Some(Signal::TTIN | Signal::TTOU) => {
                self.pause = Pause::NeedsTerminal;
                if !self.resume() {
                    say("the command waits for the terminal. If this job is in the background, type fg");
                }
            }
            Some(Signal::TSTP) => self.suspend(lease, subject),
            // su, dumb-init and `majorityd` answer Ctrl-Z with this signal to themselves.
            Some(Signal::STOP) if self.terminal.is_some() => self.suspend(lease, subject),
            _ if matches!(self.pause, Pause::NeedsTerminal | Pause::Resuming) => drop(self.resume()),
            _ => {}
        }
    }

    /// Returns false if the command still has to wait for the terminal.
    fn resume(&mut self) -> bool {
        if self.terminal.is_none() && (self.pause == Pause::NeedsTerminal || terminal::is_interactive()) {
            self.terminal = LentTerminal::lend(self.group);
        }
        let can_run = self.terminal.is_some() || self.pause != Pause::NeedsTerminal;
        if can_run {
            self.pause = Pause::None;
            self.processes.signal(Signal::CONT);
        }
        can_run
    }

    fn suspend(&mut self, lease: &LeaseState, subject: &str) {
        if let Some(terminal) = self.terminal.take() {
            terminal.take_back(true);
        }
        if terminal::has_shell() {
            let left = deadline::watchdog_at(lease).since(self.clock.now()).as_secs();
            say(format!(
                "suspended. Type fg or bg within {left} s, or {subject} is lost and the command is killed"
            ));
            flush();
            self.pause = Pause::Suspended;
            terminal::suspend();
        } else {
            say("not suspended: no shell could continue it");
            self.pause = Pause::Resuming;
            self.resume();
        }
    }

    /// Takes the terminal back. If Ctrl-C ended the command, the programs that share the job of this
    /// process get it, too.
    fn leave_terminal(&mut self, status: ExitStatus) {
        let Some(terminal) = self.terminal.take() else { return };
        terminal.take_back(status.signal().is_some());
        let key = [Signal::INT, Signal::QUIT].into_iter().find(|key| status.signal() == Some(key.as_raw()));
        self.key_for_job = key.filter(|_| !self.was_asked_to_end);
    }
}

/// Never completes without signals.
async fn next_signal(signals: &mut Option<&mut Signals>) -> Signal {
    match signals {
        Some(signals) => signals.next_or_suspension().await,
        None => std::future::pending().await,
    }
}

/// Completes when the state changes. Never completes if the client no longer updates it.
async fn changed(lease: &mut watch::Receiver<LeaseState>) {
    if lease.changed().await.is_err() {
        std::future::pending().await
    }
}

/// The exit code for the end of a command, as in a shell.
pub fn status_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(EXIT_FAILURE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_those_of_a_shell() {
        assert_eq!(status_code(ExitStatus::from_raw(3 << 8)), 3);
        assert_eq!(status_code(ExitStatus::from_raw(15)), 143);
    }
}
