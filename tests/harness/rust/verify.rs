//! A run of `majorityd verify`, for tests that inflict faults or expect a violation.

use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::waiting::{PATIENCE, now};

/// Each guarantee can be shown from this line on.
pub const ENOUGH: &str = "Each guarantee has enough checks";

/// Killed when dropped.
pub struct Verify {
    child: Child,
    folder: TempDir,
}

impl Verify {
    /// Starts a run that lasts until [`Verify::stop`].
    pub fn start(flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [out, log] = ["out", "log"].map(|name| std::fs::File::create(folder.path().join(name)).unwrap());
        let mut command = crate::majorityd();
        command.args(["verify", "--duration=1h", "--output=json", "--report=page.html"]).args(flags);
        command.current_dir(folder.path()).env("TMPDIR", folder.path()).stdout(out).stderr(log);
        let mut verify = Self { child: command.spawn().unwrap(), folder };
        verify.until_shown("Verifying for");
        verify
    }

    /// Its working directory, which also has its temporary files.
    pub fn folder(&self) -> PathBuf {
        self.folder.path().to_owned()
    }

    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(file)).unwrap()
    }

    /// Waits for this text on stderr.
    pub fn until_shown(&mut self, text: &str) {
        self.until(text, |verify| {
            let has_ended = verify.child.try_wait().unwrap().is_some();
            let is_shown = verify.read("log").contains(text);
            assert!(is_shown || !has_ended, "verify has ended without {text:?}:\n{}", verify.read("log"));
            is_shown
        });
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Presses Ctrl-C. Returns the exit code and the report.
    pub fn stop(&mut self) -> (i32, Value) {
        self.signal(Signal::INT);
        self.until("its end", |verify| verify.child.try_wait().unwrap().is_some());
        let report =
            serde_json::from_str(&self.read("out")).unwrap_or_else(|_| panic!("{}", self.read("log")));
        (self.child.wait().unwrap().code().unwrap(), report)
    }

    /// Waits until all guarantees can be shown, stops, and checks that they have held.
    pub fn expect_held(&mut self) -> Value {
        self.until_shown(ENOUGH);
        let (code, report) = self.stop();
        assert_eq!(code, 0, "{:#}\n{}", report["guarantees"], self.read("log"));
        report
    }

    /// Waits until something is there.
    pub fn until(&mut self, what: &str, mut is_there: impl FnMut(&mut Self) -> bool) {
        let give_up = now() + 4 * PATIENCE;
        while !is_there(self) {
            assert!(now() < give_up, "timed out waiting for {what:?} of verify:\n{}", self.read("log"));
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Verify {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
