//! [`RecordCounter`]: shows on a terminal how far an export or import is.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use crate::runtime::{Moment, Runtime, system};

const INTERVAL: Duration = Duration::from_millis(200);

/// A line on stderr that is written again and again, and removed when this is dropped.
pub(super) struct RecordCounter {
    runtime: Runtime,
    /// When to write it next; `None` without a terminal.
    due: Option<Moment>,
}

impl RecordCounter {
    pub(super) fn new() -> Self {
        Self { runtime: system::runtime(), due: io::stderr().is_terminal().then_some(Moment::ZERO) }
    }

    pub(super) fn show(&mut self, records: u64) {
        if let Some(due) = &mut self.due
            && *due <= self.runtime.clock.now()
        {
            *due = self.runtime.clock.now() + INTERVAL;
            eprint!("\rrecords so far: {records}");
        }
    }

    /// Makes room for a message.
    pub(super) fn clear(&self) {
        if self.due.is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

impl Drop for RecordCounter {
    fn drop(&mut self) {
        self.clear();
    }
}
