//! [`Process`]: a child that can be killed, paused and started again. It ends with this process, however that
//! ends.

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;

use majorityd_command::watchdog::{Launch, Order, Remains, Watchdog};
use majorityd_runtime::Moment;
use rustix::net::RecvFlags;
use rustix::process::Signal;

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
    watchdog: Option<Watchdog>,
}

impl Process {
    pub fn new(name: String, words: Vec<OsString>, folder: PathBuf) -> Self {
        Self { name, words, folder, variables: Vec::new(), flags: Vec::new(), watchdog: None }
    }

    /// # Errors
    /// A message for the user.
    pub fn start(&mut self) -> Result<(), String> {
        let failed = |error| format!("can't start {:?}: {error}", self.words[0]);
        std::fs::create_dir_all(&self.folder).map_err(failed)?;
        let log = File::create(self.folder.join("log")).map_err(failed)?;
        // The environment may have the settings of a real cluster, so only PATH is passed on.
        let mut launch = Launch {
            words: self.words.iter().cloned().chain(self.flags.iter().map(Into::into)).collect(),
            variables: std::env::vars_os().filter(|(name, _)| name == "PATH").collect(),
            stdin: Some(File::open("/dev/null").map_err(failed)?.into()),
            stdout: Some(log.try_clone().map_err(failed)?.into()),
            stderr: Some(log.into()),
        };
        self.variables.iter().for_each(|(name, value)| launch.set(name, value));
        launch.set("STATE_DIRECTORY", &self.folder);
        let watchdog = Watchdog::start(Some(&self.folder)).map_err(failed)?;
        watchdog.launch(&launch, Moment::FAR).map_err(failed)?;
        watchdog.receive(RecvFlags::empty()).map_err(failed)?;
        watchdog.started().map_err(failed)?;
        self.watchdog = Some(watchdog);
        Ok(())
    }

    pub fn id(&self) -> Option<i32> {
        Some(self.watchdog.as_ref()?.started().ok()?.as_raw_pid())
    }

    /// Also signals its own children, such as the one that rewrites a server's file.
    pub fn signal(&self, signal: Signal) {
        self.watchdog.iter().for_each(|watchdog| watchdog.order(&Order::Signal(signal.as_raw())));
    }

    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        if let Some(watchdog) = self.watchdog.take() {
            while watchdog.status().remains == Remains::Work && watchdog.receive(RecvFlags::empty()).is_ok() {
            }
        }
    }

    /// Whether it was started and has ended since.
    pub fn has_ended(&mut self) -> bool {
        let Some(watchdog) = &self.watchdog else { return false };
        while watchdog.status().exit.is_none() && watchdog.receive(RecvFlags::DONTWAIT).is_ok() {}
        let has_ended = watchdog.status().exit.is_some();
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
