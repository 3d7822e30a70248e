//! An interactive shell in a terminal. Needs `script`, which is a part of util-linux.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use crate::in_process::InProcess;

/// A shell with job control, which calls the binary as `$MAJORITYD`.
pub struct Terminal {
    script: Child,
    seen: String,
}

impl Terminal {
    /// Starts the shell. Its commands call this daemon.
    pub fn shell(daemon: &InProcess) -> Self {
        let mut command = Command::new("script");
        let shell = "PS1='ready$ ' exec bash --norc --noediting -i";
        command.args(["--quiet", "--flush", "--command", shell, "/dev/null"]);
        command.env("MAJORITYD", crate::binary());
        command.env("MAJORITYD_ENDPOINT", format!("http://{}", daemon.address));
        let script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut terminal = Self { script, seen: String::new() };
        terminal.until("ready$ ");
        terminal
    }

    /// Types these keys, and waits until the terminal shows this text.
    pub fn type_until(&mut self, keys: &str, text: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
        self.until(text);
    }

    /// Reads until the terminal shows this text. It blocks without it; then the test is stopped.
    fn until(&mut self, text: &str) {
        let mut buffer = [0; 1_024];
        while !self.seen.contains(text) {
            let read = self.script.stdout.as_mut().unwrap().read(&mut buffer).unwrap();
            assert!(read > 0, "the shell ended before {text:?}: {}", self.seen);
            self.seen.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
        let end = self.seen.find(text).unwrap() + text.len();
        self.seen.drain(..end);
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The kernel sends SIGHUP to the shell and its jobs.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
