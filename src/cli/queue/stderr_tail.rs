//! [`StderrTail`]: passes a command's stderr on, and keeps its end.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::process::ChildStderr;
use tokio::sync::oneshot;

use crate::runtime::Runtime;

/// Far more than an item keeps, so that a token at the cut is still whole when the worker blanks it.
const KEPT_BYTES: usize = 16 << 10;
const POLL: Duration = Duration::from_millis(50);
/// Ends the wait for a reader of our own stderr that hangs.
const POLLS_MAX: usize = 100;

pub(super) struct StderrTail {
    pipe: Arc<File>,
    /// The latest bytes, and whether some of them are still being passed on.
    state: Arc<Mutex<(Vec<u8>, bool)>>,
    closed: oneshot::Receiver<()>,
}

impl StderrTail {
    /// Copies in a thread: a full stderr must block the command, and not the task that watches its lease.
    pub(super) fn start(stderr: ChildStderr) -> io::Result<Self> {
        let (open, closed) = oneshot::channel();
        let tail = Self { pipe: Arc::new(stderr.into_owned_fd()?.into()), state: Arc::default(), closed };
        let (pipe, state) = (tail.pipe.clone(), tail.state.clone());
        std::thread::Builder::new().spawn(move || {
            copy(&pipe, &state);
            drop(open);
        })?;
        Ok(tail)
    }

    /// Call this when the command has ended. It does not wait for a background process that holds the pipe.
    pub(super) async fn end(mut self, runtime: &Runtime) -> String {
        for _ in 0..POLLS_MAX {
            tokio::select! {
                _ = &mut self.closed => break,
                () = runtime.sleep(POLL) => {}
            }
            if rustix::io::ioctl_fionread(&*self.pipe).unwrap_or(0) == 0 && !self.state.lock().1 {
                break;
            }
        }
        String::from_utf8_lossy(&self.state.lock().0).into_owned()
    }
}

fn copy(mut pipe: &File, state: &Mutex<(Vec<u8>, bool)>) {
    let mut buffer = [0; KEPT_BYTES];
    loop {
        let bytes = match pipe.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(count) => &buffer[..count],
        };
        {
            let (kept, is_writing) = &mut *state.lock();
            kept.extend(bytes);
            kept.drain(..kept.len().saturating_sub(KEPT_BYTES));
            *is_writing = true;
        }
        let _ = io::stderr().write_all(bytes);
        state.lock().1 = false;
    }
}
