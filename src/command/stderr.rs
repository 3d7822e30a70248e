//! Writes to stderr from a thread of its own: the daemon's log, and the messages of commands.
//!
//! A write to stderr blocks while the reader of a pipe hangs. In a task, that would stop calls, probes
//! and the extension of leases, or leave a command running after its lease has expired. So lines wait in
//! a buffer. Those that do not fit, or that can't be written, are dropped and counted.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use majorityd_engine::counters::Counter;
use parking_lot::{Condvar, Mutex};

/// Limit for the lines that wait: about 20,000 of them.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Pause before the next attempt, if another process has made stderr non-blocking and it is full.
const FULL_PAUSE: Duration = Duration::from_millis(10);

static BUFFER: std::sync::LazyLock<Buffer> = std::sync::LazyLock::new(Buffer::default);

/// Starts the thread that writes the lines, unless it runs already. `report` gets the number of dropped lines, once
/// it can [`print()`] again.
///
/// # Errors
/// The system refuses another thread.
pub fn start(report: fn(u64)) -> io::Result<()> {
    static IS_STARTED: Mutex<bool> = Mutex::new(false);
    let write = move || {
        let mut output = Output { file: io::stderr(), is_inside_line: false };
        loop {
            BUFFER.write_next(&mut output, report);
        }
    };
    let mut is_started = IS_STARTED.lock();
    if !*is_started {
        std::thread::Builder::new().name("stderr".into()).spawn(write)?;
        *is_started = true;
    }
    Ok(())
}

/// Adds text with its line end to the buffer, or drops it. Never waits for stderr.
pub fn print(text: impl Into<Vec<u8>>) {
    BUFFER.push(text.into());
}

/// Waits until all lines are written, or the timeout has passed.
pub fn flush(timeout: Duration) {
    let mut waiting = BUFFER.waiting.lock();
    BUFFER.emptied.wait_while_for(&mut waiting, |waiting| waiting.bytes > 0, timeout);
}

/// Number of lines that this process has dropped.
pub fn dropped_lines() -> u64 {
    BUFFER.dropped.get()
}

/// Sends the messages of panics through the buffer, too. The daemon survives the panic of a call, but
/// the standard hook would block the thread on a full stderr.
pub fn buffer_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let backtrace = std::backtrace::Backtrace::capture();
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            text += &format!("stack backtrace:\n{backtrace}");
        }
        print(text);
    }));
}

/// The buffer as a writer. Each write is one line.
pub struct BufferedStderr;

impl Write for BufferedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        print(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Default)]
struct Buffer {
    waiting: Mutex<Waiting>,
    filled: Condvar,
    emptied: Condvar,
    dropped: Counter,
}

#[derive(Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    /// Dropped lines that no report has mentioned yet.
    unreported: u64,
}

impl Buffer {
    fn push(&self, line: Vec<u8>) {
        let mut waiting = self.waiting.lock();
        if waiting.bytes + line.len() > WAITING_BYTES_MAX {
            waiting.unreported += 1;
            self.dropped.inc();
            return;
        }
        waiting.bytes += line.len();
        waiting.lines.push_back(line);
        self.filled.notify_one();
    }

    /// Waits for a line and writes it. Calls `report` with the number of dropped lines once writes
    /// succeed and the buffer has room again.
    fn write_next(&self, output: &mut Output<impl Write>, report: impl FnOnce(u64)) {
        let mut waiting = self.waiting.lock();
        self.filled.wait_while(&mut waiting, |waiting| waiting.lines.is_empty());
        let line = waiting.lines.pop_front().expect("the wait ends when there is a line");
        drop(waiting);
        let written = output.write_line(&line);

        let mut waiting = self.waiting.lock();
        if written.is_err() {
            waiting.unreported += 1;
            self.dropped.inc();
        } else if waiting.unreported > 0 && waiting.bytes - line.len() <= WAITING_BYTES_MAX / 2 {
            let dropped = std::mem::take(&mut waiting.unreported);
            // The report is a line, too. It comes first, so that a flush also waits for it.
            parking_lot::MutexGuard::unlocked(&mut waiting, || report(dropped));
        }
        waiting.bytes -= line.len();
        if waiting.bytes == 0 {
            self.emptied.notify_all();
        }
    }
}

struct Output<W> {
    file: W,
    /// A failed write has left a part of a line, as on a disk that became full.
    is_inside_line: bool,
}

impl<W: Write> Output<W> {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_inside_line {
            self.write_all(b"\n")?;
        }
        self.write_all(line)
    }

    fn write_all(&mut self, mut rest: &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.file.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(length) => {
                    rest = &rest[length..];
                    self.is_inside_line = !rest.is_empty();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(FULL_PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file on a disk with this many free bytes.
    struct Disk {
        content: Vec<u8>,
        free: usize,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let length = bytes.len().min(self.free);
            self.content.extend(&bytes[..length]);
            self.free -= length;
            if length == 0 { Err(ErrorKind::StorageFull.into()) } else { Ok(length) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn disk(free: usize) -> Output<Disk> {
        Output { file: Disk { content: Vec::new(), free }, is_inside_line: false }
    }

    /// Writes all lines. Returns the reports.
    fn drain(buffer: &Buffer, output: &mut Output<Disk>) -> Vec<u64> {
        let mut reports = Vec::new();
        while buffer.waiting.lock().bytes > 0 {
            buffer.write_next(output, |dropped| reports.push(dropped));
        }
        reports
    }

    #[test]
    fn lines_beyond_the_limit_are_dropped_and_reported_once() {
        let buffer = Buffer::default();
        let mut output = disk(usize::MAX);
        (0..11).for_each(|_| buffer.push(vec![b'x'; WAITING_BYTES_MAX / 8]));
        assert_eq!((drain(&buffer, &mut output), buffer.dropped.get()), (vec![3], 3));
        assert_eq!(output.file.content.len(), WAITING_BYTES_MAX);
    }

    #[test]
    fn log_goes_on_in_a_new_line_after_a_full_disk() {
        let buffer = Buffer::default();
        let mut output = disk(6);
        ["one\n", "two\n", "three\n"].into_iter().for_each(|line| buffer.push(line.into()));
        assert!(drain(&buffer, &mut output).is_empty(), "a report could not be written either");
        output.file.free = 100;
        buffer.push("four\n".into());
        assert_eq!(drain(&buffer, &mut output), [2]);
        assert_eq!(output.file.content, b"one\ntw\nfour\n");
    }
}
