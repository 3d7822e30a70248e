//! The messages of commands that hold a lease. They go through [`stderr`], so they never block or panic.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::stderr;

/// How long the process waits for the reader of stderr before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Set by [`silence`].
static IS_SILENT: AtomicBool = AtomicBool::new(false);

/// From now on, [`say`] writes nothing.
pub fn silence() {
    IS_SILENT.store(true, Ordering::Relaxed);
}

/// Writes a line to stderr, or drops it if stderr is blocked or closed.
pub fn say(text: impl Into<String>) {
    if IS_SILENT.load(Ordering::Relaxed) {
        return;
    }
    stderr::print(format!("majorityd: {}\n", text.into()));
    // If this fails, the line waits for the next attempt.
    let _ = stderr::start(report_dropped);
}

fn report_dropped(count: u64) {
    say(format!("dropped {count} messages: stderr was not read, or could not be written"));
}

/// Waits until all messages are written, for one second at most.
pub fn flush() {
    stderr::flush(FLUSH_TIMEOUT);
}
