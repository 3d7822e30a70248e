//! Keeps SIGHUP from ending a daemon, from the start of the process on. `server::reload` acts on it.

use std::ffi::OsStr;
use std::io;

use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};

/// Holds SIGHUP back until [`catch`] if the command is a daemon: a handler needs the runtime, which
/// starts only after the command line is parsed. Call it before any other thread starts.
pub(super) fn hold_back(command: Option<&OsStr>) {
    if command.is_some_and(|command| command == "serve" || command == "dev") {
        // It fails only for invalid arguments.
        let _ = SigSet::from(Signal::SIGHUP).thread_block();
    }
}

/// Catches SIGHUP for the rest of the process: tokio never removes a handler. Call it in the main
/// thread.
pub(super) fn catch() -> io::Result<()> {
    drop(signal(SignalKind::hangup())?);
    Ok(SigSet::from(Signal::SIGHUP).thread_unblock()?)
}
