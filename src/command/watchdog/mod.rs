//! The watchdog: the parent of a command. It ends the command with all descendants, even if this process can't.
//!
//! ```text
//! majorityd ── socket ── lease-watchdog ── command ── descendants
//!                              └── orphans
//! ```
//! On Linux it is a child subreaper: see prctl(2). So each orphan becomes its child, whatever its group or session,
//! and the work has ended when it has no child left.
//!
//! This process may be killed or stopped while a command runs. Then the watchdog kills the command: at once if the
//! socket closes, otherwise before the lease expires. It blocks all signals and has its own process group, so it
//! survives signals to this job. Its name does not contain "majorityd", so `pkill -f majorityd` does not end both.

mod guard;
mod launch;
mod messages;
mod tree;

use std::cell::{Ref, RefCell};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use majorityd_runtime::Moment;
use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::net::{RecvFlags, SendFlags};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

pub use self::guard::run;
pub use self::launch::{INHERITED, Inherited, Launch};
pub use self::messages::{Order, Remains, Status};
use crate::message::say;
use crate::{os, reaper};

/// The name of the process. The binary becomes a watchdog if it is started with this name.
pub const WATCHDOG: &str = "lease-watchdog";

/// A watchdog, for one command at a time. Dropping it kills a command that was not [released](Self::release).
pub struct Watchdog {
    process: Child,
    socket: UnixStream,
    status: RefCell<Status>,
}

impl Watchdog {
    /// Starts one. Its commands run in `folder`, or else in the working directory of this process.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub fn start(folder: Option<&Path>) -> io::Result<Self> {
        // If it inherited an ignored SIGCHLD, the kernel would reap its children.
        drop(signal(SignalKind::child())?);
        let (socket, theirs) = UnixStream::pair()?;
        // Both sides wait for the rest of a message.
        rustix::io::ioctl_fionbio(&socket, false)?;
        rustix::io::ioctl_fionbio(&theirs, false)?;
        let mut command = Command::new(os::own_program());
        command
            .arg0(WATCHDOG)
            .stdin(OwnedFd::from(theirs.into_std()?))
            .stdout(Stdio::null())
            .process_group(0);
        if let Some(folder) = folder {
            command.current_dir(folder);
        }
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let process =
            reaper::hold_off(|owned| command.spawn().inspect(|it| _ = owned.insert(it.id().cast_signed())));
        mask.thread_set_mask()?;
        // The caller would blame the command for a missing file.
        let process = process.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                io::Error::other(format!("can't start its parent, {WATCHDOG}: {error}"))
            }
            _ => error,
        })?;
        Ok(Self { process, socket, status: RefCell::default() })
    }

    /// Orders the start of a command. The next status has the [result](Self::started).
    ///
    /// # Errors
    /// Nothing was started.
    pub fn launch(&self, launch: &Launch, kill_at: Moment) -> io::Result<()> {
        let (stdin, stdout, stderr) = (io::stdin(), io::stdout(), io::stderr());
        let streams = [
            launch.stdin.as_ref().map_or(stdin.as_fd(), OwnedFd::as_fd),
            launch.stdout.as_ref().map_or(stdout.as_fd(), OwnedFd::as_fd),
            launch.stderr.as_ref().map_or(stderr.as_fd(), OwnedFd::as_fd),
        ];
        self.wake();
        messages::send(&self.socket, &Order::Start(launch.prepare(kill_at)?), &streams, SendFlags::empty())?;
        self.status.replace(Status { remains: Remains::Work, ..Status::default() });
        Ok(())
    }

    /// The id of the command, and of its group.
    ///
    /// # Errors
    /// Why it has not started. `ETIME` if the time to kill it came first.
    pub fn started(&self) -> io::Result<Pid> {
        let status = self.status();
        let error = status.start_error.map(io::Error::from_raw_os_error);
        Pid::from_raw(status.command).ok_or_else(|| error.unwrap_or(io::Error::other("its parent has ended")))
    }

    /// If the watchdog has died, the next status says so.
    pub fn order(&self, order: &Order) {
        self.wake();
        let _ = messages::send(&self.socket, order, &[], SendFlags::empty());
    }

    /// `None` if it was killed while it had no command.
    pub fn if_alive(mut self) -> Option<Self> {
        matches!(self.process.try_wait(), Ok(None)).then_some(self)
    }

    /// Continues it: no process can block SIGSTOP.
    pub fn wake(&self) {
        let _ = kill_process(Pid::from_child(&self.process), Signal::CONT);
    }

    /// The last status that was received.
    pub fn status(&self) -> Ref<'_, Status> {
        self.status.borrow()
    }

    /// The signal that has stopped the command since the last call.
    pub fn take_stop(&self) -> Option<Signal> {
        self.status.borrow_mut().stopped_by.take().and_then(Signal::from_named_raw)
    }

    /// Waits for the next status. Never completes after the last one.
    pub async fn changed(&self) {
        if self.status().remains != Remains::Work {
            return std::future::pending().await;
        }
        let _ = self.socket.async_io(Interest::READABLE, || self.receive(RecvFlags::DONTWAIT)).await;
    }

    /// Receives the next status.
    ///
    /// # Errors
    /// There is none, and `flags` forbid a wait.
    pub fn receive(&self, flags: RecvFlags) -> io::Result<()> {
        let status = match messages::receive(&self.socket, flags) {
            Ok((status, _)) => status,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
            Err(_) => self.kill_without_it(),
        };
        self.status.replace(status);
        Ok(())
    }

    /// The watchdog has died, so its orphans can't be found.
    fn kill_without_it(&self) -> Status {
        let last = self.status().clone();
        say(format!("the command's parent, {WATCHDOG}, has ended; killing the command"));
        if let Some(command) = Pid::from_raw(last.command).filter(|_| last.group_runs) {
            let mut processes = vec![tree::Process::leader(command)];
            processes.extend(tree::descendants(command));
            let denied = tree::kill(&processes);
            if !denied.is_empty() {
                say(format!("the command still runs: {denied}"));
            }
        }
        let killed = Some(Signal::KILL.as_raw());
        Status { exit: last.exit.or(killed), cut_short_by: killed, remains: Remains::Strangers, ..last }
    }

    /// Lets the remaining processes live on.
    pub fn release(self) {
        self.status.borrow_mut().remains = Remains::Strangers;
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if self.status.get_mut().remains != Remains::Work {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
        reaper::hold_off(|owned| owned.remove(&self.process.id().cast_signed()));
    }
}
