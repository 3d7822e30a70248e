//! Lends the terminal to a command.
//!
//! Each command has a process group of its own, so that it can be ended with all its processes. But
//! only the terminal's *foreground* group may read from it, and gets Ctrl-C and Ctrl-Z. At first, that
//! is the group of this process: the shell's job. So this process does for its commands what a shell
//! does for its jobs.

use std::fs::File;
use std::io::IsTerminal as _;

use majorityd_command::os::parent_of;
use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, getpgid, getpgrp, getppid, getsid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The terminal, while a command has it.
pub struct LentTerminal {
    terminal: File,
    command: Pid,
    /// The modes before the command, such as echo.
    modes: Termios,
}

/// Whether commands can use the terminal for their input and output. In a pipeline another program
/// may need it, such as the pager in `majorityd lock a -- report | less`.
pub fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

impl LentTerminal {
    /// Puts the command's process group into the foreground. `None` if this process has no terminal,
    /// or if its job is not in the foreground.
    pub fn lend(command: Pid) -> Option<Self> {
        let terminal = File::options().read(true).write(true).open("/dev/tty").ok()?;
        if tcgetpgrp(&terminal).ok()? != getpgrp() {
            return None;
        }
        let modes = tcgetattr(&terminal).ok()?;
        tcsetpgrp(&terminal, command).ok()?;
        Some(Self { terminal, command, modes })
    }

    /// Puts the job of this process into the foreground again. A command that was stopped or killed
    /// has not restored the terminal's modes itself.
    pub fn take_back(self, restore_modes: bool) {
        let Ok(foreground) = tcgetpgrp(&self.terminal) else { return };
        // Interactive shells have groups for their own jobs. If another live group has the terminal,
        // the shell that started this process gave it to that one.
        let is_gone = || rustix::process::test_kill_process_group(foreground).is_err();
        if foreground != self.command && !is_gone() {
            return;
        }
        // A process in the background may change the terminal only if it blocks this signal.
        let mut blocked = SigSet::empty();
        blocked.add(nix::sys::signal::Signal::SIGTTOU);
        let Ok(before) = blocked.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK) else { return };
        let _ = tcsetpgrp(&self.terminal, getpgrp());
        if restore_modes {
            let _ = tcsetattr(&self.terminal, OptionalActions::Drain, &self.modes);
        }
        let _ = before.thread_set_mask();
    }
}

/// Suspends this process, as Ctrl-Z does.
pub fn suspend() {
    let _ = rustix::process::kill_process(rustix::process::getpid(), Signal::STOP);
}

/// Whether a shell with job control has started the job of this process: an ancestor in another
/// process group of this session. It can continue a suspended process.
pub fn has_shell() -> bool {
    let session = getsid(None);
    let group = getpgrp();
    let mut ancestor = getppid();
    while let Some(process) = ancestor.filter(|&process| getsid(Some(process)) == session) {
        if getpgid(Some(process)) != Ok(group) {
            return true;
        }
        ancestor = parent_of(process);
    }
    false
}
