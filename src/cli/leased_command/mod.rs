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
//! processes  signals a command and its descendants
//! shared     one of several leases of a command
//! terminal   lends the terminal to a command
//! ```
//! The [watchdog](majorityd_command::watchdog) kills commands if this process can't.

mod deadline;
mod processes;
pub mod shared;
pub mod start;
mod terminal;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::message::{flush, say};
use majorityd_command::signals::{Requests, Signals, is_request_to_end, is_stop, signal_code};
use majorityd_command::watchdog::WatchedCommand;
use majorityd_command::{os, reaper};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::client::LeaseState;
use crate::runtime::{Clock, Moment};
use deadline::Deadline;
pub use processes::Processes;
use terminal::LentTerminal;

/// How long processes get between a worker's SIGTERM and its SIGKILL.
pub const KILL_AFTER: Duration = Duration::from_secs(5);
/// No signal tells of the end of a grandchild.
const GROUP_POLL: Duration = Duration::from_millis(50);
/// How long to wait for killed processes, and how often to look. One that hangs in the kernel does no more work.
const KILL_WAIT: Duration = Duration::from_secs(1);
const KILL_POLL: Duration = Duration::from_millis(5);
/// systemd signals all processes of a service, so a command may end before this process has got its own signal. It waits
/// for that signal: after a failure, if the command leaves processes behind, and if SIGTERM has ended it.
const LAG_AFTER_FAILURE: Duration = Duration::from_millis(10);
const LAG_WITH_CHILDREN: Duration = Duration::from_millis(100);
pub(in crate::cli) const LAG_AFTER_SIGTERM: Duration = Duration::from_millis(500);

/// A running command in its own process group. Dropping it kills the command: nothing would watch
/// the lease any more.
pub struct LeasedCommand {
    child: Child,
    group: Pid,
    processes: Rc<Processes>,
    clock: Arc<dyn Clock>,
    lease: watch::Receiver<LeaseState>,
    /// SIGCHLD: some child of this process has ended or was stopped.
    child_changed: tokio::signal::unix::Signal,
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
    /// The signal with which this process has ended descendants after the command's own end.
    cut_short_by: Option<Signal>,
    /// Exit code 0 says that work is done.
    reports_work: bool,
    is_over: bool,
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
    /// Nothing any more: that rest was killed.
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
}

impl LeasedCommand {
    /// Starts a program with its arguments.
    ///
    /// # Errors
    /// It can't be run. [`start::explain`] says why.
    pub fn start(
        words: &[OsString],
        configure: impl Fn(&mut Command),
        clock: Arc<dyn Clock>,
        lease: watch::Receiver<LeaseState>,
    ) -> io::Result<Self> {
        // Catch these signals before the command can cause them.
        let child_changed = signal(SignalKind::child())?;
        let continued = signal(SignalKind::from_raw(Signal::CONT.as_raw()))?;
        let kill_at = deadline::watchdog_at(&lease.borrow());
        let watched = WatchedCommand::announce(kill_at);
        let child = start::spawn(words, watched.mark(), |command| {
            configure(command);
            command.envs([watched.variable()]);
        })?;
        let number = child.id().and_then(|id| i32::try_from(id).ok());
        let group = number.and_then(Pid::from_raw).expect("a child that was not waited for has a process id");
        watched.set(group.as_raw_pid(), kill_at);
        Ok(Self {
            child,
            group,
            processes: Rc::new(Processes::new(group, watched, clock.clone())),
            clock,
            lease,
            child_changed,
            continued,
            terminal: None,
            pause: Pause::None,
            was_asked_to_end: false,
            stops: Requests::default(),
            was_stopped: false,
            last_passed_on: None,
            key_for_job: None,
            stage: Stage::Command,
            cut_short_by: None,
            reports_work: true,
            is_over: false,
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

    /// The command's standard input, if it is a pipe.
    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// The same for its standard error.
    pub fn take_stderr(&mut self) -> Option<ChildStderr> {
        self.child.stderr.take()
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
    ///
    /// # Errors
    /// The exit status can't be read.
    pub async fn wait(self, signals: Option<&mut Signals>, subject: &str) -> io::Result<End> {
        self.wait_for_group(signals, subject, |_| false).await
    }

    /// The same for a group that others may signal. `is_signalled` says whether they have, given whether the command
    /// has failed. Its descendants then keep the lease for up to [`KILL_AFTER`].
    ///
    /// # Errors
    /// The exit status can't be read.
    pub async fn wait_for_group(
        mut self,
        mut signals: Option<&mut Signals>,
        subject: &str,
        is_signalled: impl Fn(bool) -> bool,
    ) -> io::Result<End> {
        let mut deadline = Deadline::default();
        while let Some(look_again_at) = self.advance(&is_signalled, subject) {
            if deadline.has_ended_command() && matches!(self.stage, Stage::Ended { .. }) {
                break;
            }
            let now = self.clock.now();
            let state = *self.lease.borrow_and_update();
            self.processes.watched.set(self.group.as_raw_pid(), deadline::watchdog_at(&state));
            match deadline.signal_due(&state, now) {
                Some(signal) => self.enforce(signal, subject),
                None => self.follow_terminal(&state, subject),
            }
            let check = self.clock.sleep_until(deadline.next_check(&state, now).min(look_again_at));
            tokio::select! {
                _ = self.child_changed.recv() => {}
                _ = self.continued.recv() => if self.pause == Pause::Suspended {
                    self.pause = Pause::Resuming;
                },
                signal = next_signal(&mut signals) => self.pass_on(signal),
                () = changed(&mut self.lease) => {}
                () = check => {}
            }
        }
        // If this process was suspended, the watchdog may have killed the command.
        let was_killed = self.clock.now() >= deadline::watchdog_at(&self.lease.borrow());
        let lease_lost = was_killed || deadline.has_ended_command() || self.lease.borrow().loss.is_some();
        if lease_lost || matches!(self.stage, Stage::Children { .. } | Stage::Killed) {
            self.kill_all().await;
        }
        self.is_over = true;
        self.processes.watched.end();
        let status = self.child.wait().await;
        reaper::hold_off(|owned| owned.remove(&self.group.as_raw_pid()));
        if let Some(key) = self.key_for_job {
            let _ = rustix::process::kill_current_process_group(key);
        }
        let status = match (status?, self.cut_short_by.filter(|_| self.reports_work)) {
            // A script has reported success, but its work was cut short.
            (status, Some(signal)) if status.success() => ExitStatus::from_raw(signal.as_raw()),
            (status, _) => status,
        };
        Ok(if lease_lost { End::LeaseLost } else { End::Exited(status) })
    }

    async fn kill_all(&self) {
        let give_up = self.clock.now() + KILL_WAIT;
        while !self.processes.have_ended() && self.clock.now() < give_up {
            self.processes.signal(Signal::KILL);
            self.clock.sleep_until(self.clock.now() + KILL_POLL).await;
        }
    }

    /// Moves on to the stage that applies now. Returns when to look again, or `None` if nothing is left to wait for.
    fn advance(&mut self, is_signalled: impl Fn(bool) -> bool, subject: &str) -> Option<Moment> {
        let now = self.clock.now();
        loop {
            self.stage = match self.stage {
                Stage::Command if os::has_ended(self.group) => self.on_end(now),
                Stage::Command => return Some(Moment::FAR),
                Stage::Ended { has_failed, .. } if self.was_stopped || is_signalled(has_failed) => {
                    if self.was_stopped && (self.processes.group_runs() || self.processes.others_run()) {
                        let group = self.group.as_raw_pid();
                        say(format!(
                            "the command has ended; keeping {subject} until the rest of its process group {group} \
                             and its other descendants have ended, too. A second Ctrl-C or SIGTERM kills them"
                        ));
                    }
                    Stage::Children { kill_at: if self.was_stopped { Moment::FAR } else { now + KILL_AFTER } }
                }
                Stage::Ended { until, .. } => return (now < until).then(|| until.min(now + GROUP_POLL)),
                Stage::Children { kill_at } if now < kill_at && !self.processes.have_ended() => {
                    if self.processes.terminate_orphans() {
                        self.cut_short_by = Some(Signal::TERM);
                    }
                    return Some(now + GROUP_POLL);
                }
                Stage::Children { kill_at } if now >= kill_at && self.processes.others_run() => {
                    self.cut_short_by = Some(Signal::KILL);
                    Stage::Killed
                }
                Stage::Children { .. } | Stage::Killed => return None,
            };
        }
    }

    fn on_end(&mut self, now: Moment) -> Stage {
        // Until it is reaped, the command is a member of its group.
        let Ok(Some(status)) = self.child.try_wait() else {
            return Stage::Ended { has_failed: true, until: now };
        };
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
        } else if self.processes.group_runs() {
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
            self.stage = Stage::Killed;
            self.cut_short_by = Some(Signal::KILL);
        }
    }

    fn enforce(&mut self, signal: Signal, subject: &str) {
        if signal == Signal::KILL {
            self.processes.signal(signal);
            self.kill_children();
            say(format!("killing the command: {subject} is lost or about to expire"));
        } else {
            self.processes.terminate();
            self.processes.terminate_others();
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
        let stopped = self.stopped();
        if stopped.is_some() {
            // If this process is killed now, the kernel ends the stopped group with SIGHUP before the watchdog looks.
            // Only one command has the terminal, but all commands of a worker may be stopped together.
            self.processes.remember_others(self.terminal.is_none());
        }
        match stopped {
            Some(Signal::TTIN | Signal::TTOU) => {
                self.pause = Pause::NeedsTerminal;
                if !self.resume() {
                    say("the command waits for the terminal. If this job is in the background, type fg");
                }
            }
            Some(Signal::TSTP) => self.suspend(lease, subject),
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

    /// The signal that has stopped the command since the last call.
    fn stopped(&self) -> Option<Signal> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let stopped = rustix::process::waitid(WaitId::Pid(self.group), options).ok()??;
        stopped.stopping_signal().and_then(Signal::from_named_raw)
    }
}

impl Drop for LeasedCommand {
    fn drop(&mut self) {
        if !self.is_over {
            self.processes.signal(Signal::KILL);
        }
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
