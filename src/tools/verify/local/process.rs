//! [`Process`]: a child that can be killed, paused and started again. It ends with this process, however that
//! ends.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use majorityd_command::watchdog::WatchedCommand;
use majorityd_command::{os, reaper};
use majorityd_runtime::Moment;
use rustix::process::{Pid, Signal, kill_process_group};

/// Lines of a log that a message shows.
const TAIL_LINES: usize = 5;

pub struct Process {
    /// For people.
    pub name: String,
    /// The program and its arguments.
    words: Vec<OsString>,
    /// Its working directory, which has its log.
    pub folder: PathBuf,
    /// More variables of its environment.
    pub variables: Vec<(&'static str, OsString)>,
    /// More arguments, for its next start.
    pub flags: Vec<&'static str>,
    child: Option<(Child, WatchedCommand)>,
}

impl Process {
    pub fn new(name: String, words: Vec<OsString>, folder: PathBuf) -> Self {
        Self { name, words, folder, variables: Vec::new(), flags: Vec::new(), child: None }
    }

    /// # Errors
    /// A message for the user.
    pub fn start(&mut self) -> Result<(), String> {
        let failed = |error| format!("can't start {:?}: {error}", self.words[0]);
        std::fs::create_dir_all(&self.folder).map_err(failed)?;
        let log = File::create(self.folder.join("log")).map_err(failed)?;
        let watched = WatchedCommand::announce(Moment::FAR);
        let mut command = Command::new(&self.words[0]);
        // The environment may have the settings of a real cluster.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .envs([watched.variable()])
            .envs(self.variables.clone());
        command
            .args(&self.words[1..])
            .args(&self.flags)
            .current_dir(&self.folder)
            .env("STATE_DIRECTORY", &self.folder);
        // In a group of its own, it does not get the Ctrl-C that is meant for this process.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
        let child = reaper::hold_off(|owned| command.spawn().inspect(|child| _ = owned.insert(id_of(child))))
            .map_err(failed)?;
        watched.set(id_of(&child), Moment::FAR);
        self.child = Some((child, watched));
        Ok(())
    }

    pub fn id(&self) -> Option<i32> {
        self.child.as_ref().map(|(child, _)| id_of(child))
    }

    /// Also signals its own children, such as the one that rewrites a server's file. The child has not been
    /// waited for, so no other process group can have its id.
    pub fn signal(&self, signal: Signal) {
        if let Some(id) = self.id().and_then(Pid::from_raw) {
            let _ = kill_process_group(id, signal);
        }
    }

    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        if let Some((mut child, watched)) = self.child.take() {
            watched.end();
            let _ = child.wait();
            reaper::hold_off(|owned| owned.remove(&id_of(&child)));
        }
    }

    /// Whether it was started and has ended since.
    pub fn has_ended(&mut self) -> bool {
        let Some(id) = self.id().and_then(Pid::from_raw) else { return false };
        // It keeps its id until its own children have been killed.
        let has_ended = os::has_ended(id);
        if has_ended {
            self.kill();
        }
        has_ended
    }

    /// The end of its log.
    pub fn tail(&self) -> String {
        let log = std::fs::read_to_string(self.folder.join("log")).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn id_of(child: &Child) -> i32 {
    child.id().cast_signed()
}
