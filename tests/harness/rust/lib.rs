//! Starts Redis servers and daemons for the tests and benches. Each ends when it is dropped.
//!
//! | A test needs | It uses |
//! | --- | --- |
//! | a real server | [`redis_server`] |
//! | a daemon that it can kill or signal, or its log | [`process`] |
//! | the API, with faults of nodes and moving clocks | [`embedded`] |
//! | a daemon for commands of the binary | [`in_process`] |
//! | the queues of a daemon on real servers, without gRPC | [`local`] |
//! | connections that are cut, as by a proxy | [`relay`] |
//! | a daemon with nothing replaced but its nodes | [`whole`] |

#![expect(missing_docs, reason = "a comment that repeats a name is noise")]

pub mod certificates;
pub mod embedded;
pub mod fake_queue;
pub mod http;
pub mod in_process;
pub mod local;
pub mod lock_client;
pub mod ports;
pub mod process;
pub mod raw_http2;
pub mod redis_server;
pub mod relay;
pub mod terminal;
pub mod verify;
mod virtual_time;
pub mod waiting;
pub mod whole;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Path of the built binary.
pub fn binary() -> PathBuf {
    // Older versions of Cargo don't set the variable. They put tests into `deps/`, beside the binary.
    std::env::var_os("CARGO_BIN_EXE_majorityd").map(PathBuf::from).unwrap_or_else(|| {
        let test = std::env::current_exe().expect("a test knows its path");
        test.parent().expect("it is in a folder").with_file_name("majorityd")
    })
}

/// The built binary, without settings from the environment of the test.
pub fn majorityd() -> Command {
    let mut command = Command::new(binary());
    clear_settings(&mut command);
    command.stdin(Stdio::null());
    command
}

/// Keeps the settings in the test's environment from a command, and those of a systemd service that
/// runs the tests.
pub fn clear_settings(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().to_uppercase().starts_with("MAJORITYD") {
            command.env_remove(name);
        }
    }
    command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID");
}

/// Whether a program is in PATH. If not, says that the test is skipped.
pub fn has_program(name: &str) -> bool {
    let is_there = program(name).is_some();
    if !is_there {
        skipped(&format!("it needs {name}, which `tests/install --all` installs"));
    }
    is_there
}

/// Finds a program among the tools that `tests/run` has installed, or in PATH.
pub fn program(name: &str) -> Option<PathBuf> {
    let tools = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../target/tools/bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(tools).chain(std::env::split_paths(&path));
    folders.map(|folder| folder.join(name)).find(|file| file.is_file())
}

/// Says why the running test checks nothing. Cargo would hide the output of `eprintln!`.
pub fn skipped(why: &str) {
    let line = format!("\nSKIPPED: {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
