//! An interactive shell in a terminal. Needs `script`, which is a part of util-linux.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use crate::in_process::InProcess;
use crate::waiting::{PATIENCE, now};

/// A shell with job control, which calls the binary as `$MAJORITYD`.
pub struct Terminal {
    script: Child,
    screen: Receiver<String>,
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
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = script.stdout.take().unwrap();
        let (shown, screen) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 1_024];
            while let Ok(count @ 1..) = output.read(&mut buffer) {
                let _ = shown.send(String::from_utf8_lossy(&buffer[..count]).into_owned());
            }
        });
        let mut terminal = Self { script, screen, seen: String::new() };
        terminal.until("ready$ ");
        terminal
    }

    /// Types these keys, and waits until the terminal shows this text.
    pub fn type_until(&mut self, keys: &str, text: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
        self.until(text);
    }

    fn until(&mut self, text: &str) {
        let deadline = now() + PATIENCE;
        while !self.seen.contains(text) {
            match self.screen.recv_timeout(deadline - now()) {
                Ok(more) => self.seen.push_str(&more),
                Err(why) => panic!("the terminal does not show {text:?} ({why}): {}", self.seen),
            }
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
