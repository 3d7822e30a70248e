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
//! start     starts programs
//! deadline  when a command has to end
//! terminal  lends the terminal to a command
//! ```
//! The [watchdog](majorityd_command::watchdog) kills commands if this process can't.

mod deadline;
pub mod start;
mod terminal;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::message::{flush, say};
use majorityd_command::signals::{Signals, is_request_to_end, send_signal};
use majorityd_command::watchdog::WatchedCommand;
use majorityd_command::{os, reaper};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::client::LeaseState;
use crate::runtime::{Clock, Moment};
use deadline::Deadline;
use terminal::LentTerminal;

/// How long processes get between a worker's SIGTERM and its SIGKILL.
pub const KILL_AFTER: Duration = Duration::from_secs(5);
/// No signal tells of the end of a grandchild.
const GROUP_POLL: Duration = Duration::from_millis(50);

/// A running command in its own process group. Dropping it kills the group: nothing would watch the
/// lease any more.
pub struct LeasedCommand {
    child: Child,
    group: Pid,
    watched: WatchedCommand,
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
    is_over: bool,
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
        let child = start::spawn(words, |command| {
            configure(command);
            command.envs([watched.variable()]);
        })?;
        let number = child.id().and_then(|id| i32::try_from(id).ok());
        let group = number.and_then(Pid::from_raw).expect("a child that was not waited for has a process id");
        watched.set(group.as_raw_pid(), kill_at);
        Ok(Self {
            child,
            group,
            watched,
            clock,
            lease,
            child_changed,
            continued,
            terminal: None,
            pause: Pause::None,
            was_asked_to_end: false,
            is_over: false,
        })
    }

    /// The process group: the command and all processes that it has started.
    pub fn group(&self) -> Pid {
        self.group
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
    /// # Errors
    /// The exit status can't be read.
    pub async fn wait(self, signals: Option<&mut Signals>, subject: &str) -> io::Result<End> {
        self.wait_for_group(signals, subject, || false).await
    }

    /// The same. If the caller has signalled the group, a wrapper may end at once while its children save their work.
    /// These then keep the lease for up to [`KILL_AFTER`], so that they don't run beside the next holder.
    ///
    /// # Errors
    /// The exit status can't be read.
    pub async fn wait_for_group(
        mut self,
        mut signals: Option<&mut Signals>,
        subject: &str,
        is_signalled: impl Fn() -> bool,
    ) -> io::Result<End> {
        let (mut deadline, mut kill_at) = (Deadline::default(), None);
        while self.runs(&mut kill_at, is_signalled()) {
            let now = self.clock.now();
            let state = *self.lease.borrow_and_update();
            self.watched.set(self.group.as_raw_pid(), deadline::watchdog_at(&state));
            match deadline.signal_due(&state, now) {
                Some(signal) => self.enforce(signal, subject),
                None => self.follow_terminal(&state, subject),
            }
            let next = deadline.next_check(&state, now);
            let check = self.clock.sleep_until(kill_at.map_or(next, |_| next.min(now + GROUP_POLL)));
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
        if lease_lost {
            // The command has ended, but it is not reaped yet. So its process id still identifies
            // its group.
            send_signal(self.group, Signal::KILL);
        }
        self.is_over = true;
        self.watched.end();
        let status = self.child.wait().await;
        reaper::hold_off(|owned| owned.remove(&self.group.as_raw_pid()));
        let status = status?;
        self.leave_terminal(status);
        Ok(if lease_lost { End::LeaseLost } else { End::Exited(status) })
    }

    /// Whether to go on waiting. Sets `kill_at` when only children are left.
    fn runs(&mut self, kill_at: &mut Option<Moment>, with_children: bool) -> bool {
        let has_ended = kill_at.is_some() || os::has_ended(self.group);
        if !has_ended || !with_children {
            return !has_ended;
        }
        // Until it is reaped, the command is a member of its group. The id is not reused while that has any.
        let _ = self.child.try_wait();
        let now = self.clock.now();
        let is_over = now >= *kill_at.get_or_insert(now + KILL_AFTER);
        let has_members = rustix::process::test_kill_process_group(self.group).is_ok();
        if has_members && is_over {
            send_signal(self.group, Signal::KILL);
        }
        has_members && !is_over
    }

    fn enforce(&self, signal: Signal, subject: &str) {
        send_signal(self.group, signal);
        if signal == Signal::KILL {
            say(format!("killing the command: {subject} is lost or about to expire"));
        } else {
            // A suspended process receives SIGTERM only when it continues.
            send_signal(self.group, Signal::CONT);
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
                send_signal(self.group, signal);
                if is_request_to_end(signal) {
                    self.was_asked_to_end = true;
                    // A stopped process receives the signal only when it continues.
                    send_signal(self.group, Signal::CONT);
                }
            }
        }
    }

    /// Lends the terminal to a command that was stopped because it wants to use it, and suspends this
    /// process together with the command.
    fn follow_terminal(&mut self, lease: &LeaseState, subject: &str) {
        match self.stopped() {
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
            send_signal(self.group, Signal::CONT);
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
        if let Some(key) = key.filter(|_| !self.was_asked_to_end) {
            let _ = rustix::process::kill_current_process_group(key);
        }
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
            send_signal(self.group, Signal::KILL);
        }
    }
}

/// Never completes without signals.
async fn next_signal(signals: &mut Option<&mut Signals>) -> Signal {
    match signals {
        Some(signals) => signals.next_or_stop().await,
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
