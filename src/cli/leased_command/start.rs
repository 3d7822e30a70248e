//! Starts commands, and explains why one can't be started.

use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use majorityd_command::watchdog::{Launch, Watchdog};
use rustix::io::Errno;
use rustix::process::Pid;
use which::which;

use crate::runtime::{Moment, system};

/// The beginning of a file that shows what it is. Linux looks at as many bytes.
const HEAD_BYTES: u64 = 256;
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a program, and returns its process group. Like a shell, runs a script without a `#!` line
/// with `sh`.
pub(super) async fn spawn(watchdog: &Watchdog, mut launch: Launch, kill_at: Moment) -> io::Result<Pid> {
    let start = async |launch: &Launch| {
        watchdog.launch(launch, kill_at)?;
        // A watchdog that was stopped would never answer.
        while let Either::Right(_) =
            select(pin!(watchdog.changed()), system::runtime().sleep(WAKE_INTERVAL)).await
        {
            watchdog.wake();
        }
        watchdog.started()
    };
    let started = start(&launch).await;
    if let Err(error) = &started
        && Errno::from_io_error(error) == Some(Errno::NOEXEC)
        && let Ok(script) = which(&launch.words[0])
        && is_text(&script)
    {
        launch.words.splice(..1, ["/bin/sh".into(), script.into()]);
        return start(&launch).await.or(started);
    }
    started
}

/// Whether a command was not started because its lease was about to expire.
pub fn was_too_late(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::TIME)
}

/// Why a command can't be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartProblem {
    /// The next attempt fails, too.
    Lasting,
    /// A later attempt may succeed. Nothing is wrong with the command.
    Passing,
    /// The arguments and environment variables are too long. Others may not be.
    TooLong,
}

impl StartProblem {
    /// Classifies an error. If the command was started successfully before (`has_run`), a deployment may
    /// be replacing its file, so the problem counts as passing.
    pub fn of(error: &io::Error, has_run: bool) -> Self {
        match Errno::from_io_error(error) {
            Some(Errno::TOOBIG) => Self::TooLong,
            Some(
                Errno::TXTBSY
                | Errno::MFILE
                | Errno::NFILE
                | Errno::NOMEM
                | Errno::AGAIN
                | Errno::INTR
                | Errno::IO
                | Errno::STALE
                | Errno::TIME
                | Errno::TOOMANYREFS,
            ) => Self::Passing,
            _ if has_run => Self::Passing,
            _ => Self::Lasting,
        }
    }
}

/// Says why a program can't be run, and what to do.
pub fn explain(program: &OsStr, error: &io::Error) -> String {
    let found = which(program).ok();
    let head = found.as_deref().map(head).unwrap_or_default();
    let first_line = String::from_utf8_lossy(head.split(|&byte| byte == b'\n').next().unwrap_or_default());
    let advice = match (Errno::from_io_error(error), first_line.strip_prefix("#!")) {
        (Some(Errno::NOENT), Some(line)) if line.ends_with('\r') => {
            ". It has the line ends of Windows: convert them, for example with dos2unix".to_owned()
        }
        (Some(Errno::NOENT), Some(line)) => format!(". Its first line names {:?}", line.trim()),
        (Some(Errno::NOEXEC), None) if head.is_empty() => ". The file is empty".to_owned(),
        (Some(Errno::NOEXEC), _) => ". It is not a program for this machine".to_owned(),
        (Some(Errno::ACCESS), _) if found.is_none() && Path::new(program).is_file() => {
            ". Make it executable: chmod +x".to_owned()
        }
        _ => String::new(),
    };
    format!("can't run {program:?}: {error}{advice}")
}

/// Whether a file can be a script. An empty one can't: `sh` would report success.
fn is_text(file: &Path) -> bool {
    let head = head(file);
    !head.is_empty() && !head.contains(&0)
}

fn head(file: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let opened = std::fs::File::open(file);
    let _ = opened.and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut bytes));
    bytes
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn error(errno: Errno) -> io::Error {
        io::Error::from_raw_os_error(errno.raw_os_error())
    }

    #[test]
    fn full_machine_is_not_the_fault_of_the_command() {
        for errno in [Errno::TXTBSY, Errno::MFILE, Errno::NOMEM, Errno::AGAIN] {
            assert_eq!(StartProblem::of(&error(errno), false), StartProblem::Passing, "{errno:?}");
        }
        for errno in [Errno::NOENT, Errno::ACCESS, Errno::NOEXEC] {
            assert_eq!(StartProblem::of(&error(errno), false), StartProblem::Lasting, "{errno:?}");
            assert_eq!(StartProblem::of(&error(errno), true), StartProblem::Passing, "{errno:?}");
        }
        assert_eq!(StartProblem::of(&error(Errno::TOOBIG), true), StartProblem::TooLong);
    }

    #[test]
    fn message_names_the_cause() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("job");
        let told = |content: &str, errno| {
            std::fs::write(&file, content).expect("written");
            std::fs::set_permissions(&file, Permissions::from_mode(0o755)).expect("changed");
            explain(file.as_os_str(), &error(errno))
        };
        assert!(told("#!/bin/bash\r\necho\r\n", Errno::NOENT).contains("line ends of Windows"));
        assert!(told("#!/opt/python\n", Errno::NOENT).contains("\"/opt/python\""));
        assert!(told("", Errno::NOEXEC).contains("empty"));
        assert!(told("\u{7f}ELF", Errno::NOEXEC).contains("not a program for this machine"));
    }
}
