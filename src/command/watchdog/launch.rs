//! [`Launch`]: starts a command as if no process of ours stood between it and the user's shell.

use std::collections::BTreeMap;
use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::OnceLock;

use majorityd_runtime::Moment;
use majorityd_runtime::system::SharedMoment;
use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawnp};
use nix::sys::signal::{SigSet, Signal};
use rustix::io::{FdFlags, fcntl_setfd};
use serde::{Deserialize, Serialize};

use crate::os;

/// `src/main.rs` sets this before `main`.
pub static INHERITED: OnceLock<Inherited> = OnceLock::new();

/// What this process got from its parent, and has changed since.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Inherited {
    /// The allocator switches transparent huge pages off.
    pub has_huge_pages: bool,
    /// Rust always ignores it.
    pub ignores_sigpipe: bool,
}

/// A command. A stream that is `None` is that of this process.
#[derive(Default)]
#[expect(missing_docs, reason = "the streams need no words")]
pub struct Launch {
    /// The program and its arguments.
    pub words: Vec<OsString>,
    /// Its whole environment.
    pub variables: BTreeMap<OsString, OsString>,
    pub stdin: Option<OwnedFd>,
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
}

/// A [`Launch`] on its way to the watchdog.
#[derive(Serialize, Deserialize)]
pub struct Start {
    words: Vec<CString>,
    environment: Vec<CString>,
    blocked_signals: Vec<i32>,
    inherited: Inherited,
    pub(super) kill_at: [u64; 2],
}

impl Launch {
    /// A command with the environment and the streams of this process.
    pub fn new(words: &[OsString]) -> Self {
        Self { words: words.to_vec(), variables: std::env::vars_os().collect(), ..Self::default() }
    }

    /// Sets an environment variable.
    pub fn set(&mut self, name: impl Into<OsString>, value: impl Into<OsString>) {
        self.variables.insert(name.into(), value.into());
    }

    pub(super) fn prepare(&self, kill_at: Moment) -> io::Result<Start> {
        let entry = |(name, value): (&OsString, &OsString)| {
            CString::new([name.as_encoded_bytes(), b"=", value.as_encoded_bytes()].concat())
        };
        Ok(Start {
            words: self
                .words
                .iter()
                .map(|word| CString::new(word.as_encoded_bytes()))
                .collect::<Result<_, _>>()?,
            environment: self.variables.iter().map(entry).collect::<Result<_, _>>()?,
            blocked_signals: SigSet::thread_get_mask()?.iter().map(|signal| signal as i32).collect(),
            inherited: INHERITED.get().copied().unwrap_or_default(),
            kill_at: SharedMoment::from_local(kill_at).0,
        })
    }
}

impl Start {
    /// Starts the command in a new process group, and returns its id. `std::process::Command` can't set the signal mask.
    pub(super) fn spawn(&self, streams: &[OwnedFd]) -> nix::Result<i32> {
        let mut actions = PosixSpawnFileActions::init()?;
        for (stream, number) in streams.iter().zip(0..) {
            let _ = fcntl_setfd(stream, FdFlags::CLOEXEC);
            actions.add_dup2(stream.as_raw_fd(), number)?;
        }
        let mut attributes = PosixSpawnAttr::init()?;
        let mut flags = PosixSpawnFlags::POSIX_SPAWN_SETPGROUP | PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK;
        flags.set(PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF, !self.inherited.ignores_sigpipe);
        attributes.set_flags(flags)?;
        attributes.set_sigdefault(&Signal::SIGPIPE.into())?;
        attributes.set_sigmask(&self.blocked_signals.iter().copied().flat_map(Signal::try_from).collect())?;
        let program = self.words.first().ok_or(nix::Error::EINVAL)?;
        let spawn = || posix_spawnp(program, &actions, &attributes, &self.words, &self.environment);
        let command = if self.inherited.has_huge_pages { os::with_huge_pages(spawn) } else { spawn() };
        Ok(command?.as_raw())
    }
}
