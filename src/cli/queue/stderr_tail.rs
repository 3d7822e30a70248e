//! [`StderrTail`]: passes a command's stderr on, and keeps its end.

use std::io::{self, PipeReader, Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use majorityd_command::reaper;
use parking_lot::Mutex;
use tokio::process::Command;
use tokio::sync::oneshot;

use crate::runtime::Runtime;

/// Far more than an item keeps, so that a token at the cut is still whole when the worker blanks it.
const KEPT_BYTES: usize = 16 << 10;
const POLL: Duration = Duration::from_millis(50);
/// Ends an urgent wait for a reader of our own stderr that hangs.
const POLLS_MAX: usize = 100;

pub(super) struct StderrTail {
    pipe: Arc<PipeReader>,
    state: Arc<Mutex<Copied>>,
    closed: oneshot::Receiver<()>,
    is_closed: bool,
}

#[derive(Default)]
struct Copied {
    latest: Vec<u8>,
    /// The bytes that were read, and those of them that were passed on.
    read: u64,
    written: u64,
    is_handed_over: bool,
}

impl StderrTail {
    /// Copies in a thread: a full stderr must block the command, and not the task that watches its lease.
    pub(super) fn start(stderr: PipeReader) -> io::Result<Self> {
        let (open, closed) = oneshot::channel();
        let tail = Self { pipe: Arc::new(stderr), state: Arc::default(), closed, is_closed: false };
        let pipe = tail.pipe.clone();
        let state = tail.state.clone();
        std::thread::Builder::new().spawn(move || {
            copy(&pipe, &state);
            drop(open);
        })?;
        Ok(tail)
    }

    /// Call this when the command has ended. Waits until its output is passed on, but not for a background process that
    /// holds the pipe.
    pub(super) async fn end(&mut self, runtime: &Runtime, is_urgent: impl Fn() -> bool) -> String {
        let unread = || rustix::io::ioctl_fionread(&*self.pipe).unwrap_or(0);
        // The thread may have read a buffer that it has not counted yet.
        let last = unread() + self.state.lock().read + KEPT_BYTES as u64;
        for polls in 0.. {
            tokio::select! {
                _ = &mut self.closed => {
                    self.is_closed = true;
                    break;
                }
                () = runtime.sleep(POLL) => {}
            }
            let unread = unread();
            let state = self.state.lock();
            if state.written >= last.min(unread + state.read) || (polls >= POLLS_MAX && is_urgent()) {
                break;
            }
        }
        String::from_utf8_lossy(&self.state.lock().latest).into_owned()
    }

    /// The same for a server. A process that a job has detached may outlive the worker, and would die of SIGPIPE at its
    /// next message. So `cat` reads the pipe from now on, for as long as any process has it.
    pub(super) async fn end_and_hand_over(mut self, runtime: &Runtime) -> String {
        let end = self.end(runtime, || true).await;
        if !self.is_closed
            && let Ok(pipe) = self.pipe.try_clone()
        {
            let mut cat = Command::new("cat");
            cat.stdin(pipe).stdout(io::stderr()).current_dir("/").process_group(0);
            self.state.lock().is_handed_over = reaper::hold_off(|_| cat.spawn()).is_ok();
        }
        end
    }
}

fn copy(mut pipe: &PipeReader, state: &Mutex<Copied>) {
    let mut buffer = [0; KEPT_BYTES];
    while !state.lock().is_handed_over {
        let bytes = match pipe.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(count) => &buffer[..count],
        };
        {
            let Copied { latest: kept, read, .. } = &mut *state.lock();
            kept.extend(bytes);
            kept.drain(..kept.len().saturating_sub(KEPT_BYTES));
            *read += bytes.len() as u64;
        }
        let _ = io::stderr().write_all(bytes);
        state.lock().written += bytes.len() as u64;
    }
}
