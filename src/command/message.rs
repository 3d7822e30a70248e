//! Writes messages to stderr without blocking.
//!
//! While a command holds a lease, writing to stderr must not block (a full pipe) and must not panic
//! (a closed pipe). Either would leave the command running after its lease has expired. So a
//! separate thread writes the messages, and messages are dropped when it can't keep up.

use std::io::Write as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// How many messages may wait for the writer. Further ones are dropped.
const QUEUE_MAX: usize = 64;
/// How long the process waits for the writer before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Order {
    Write(String),
    Flush(SyncSender<()>),
}

/// Set by [`silence`].
static IS_SILENT: AtomicBool = AtomicBool::new(false);

static WRITER: LazyLock<SyncSender<Order>> = LazyLock::new(|| {
    let (sender, receiver) = sync_channel(QUEUE_MAX);
    std::thread::spawn(move || write(&receiver));
    sender
});

fn write(orders: &Receiver<Order>) {
    // This loop runs until the process exits: the sender is never dropped.
    for order in orders {
        match order {
            Order::Write(text) => {
                let _ = writeln!(std::io::stderr(), "majorityd: {text}");
            }
            Order::Flush(done) => {
                let _ = done.try_send(());
            }
        }
    }
}

/// From now on, [`say`] writes nothing.
pub fn silence() {
    IS_SILENT.store(true, Ordering::Relaxed);
}

/// Writes a line to stderr, or drops it if stderr is blocked or closed.
pub fn say(text: impl Into<String>) {
    if IS_SILENT.load(Ordering::Relaxed) {
        return;
    }
    let _ = WRITER.try_send(Order::Write(text.into()));
}

/// Waits until all messages are written, for one second at most.
pub fn flush() {
    let (done, written) = sync_channel(1);
    if WRITER.try_send(Order::Flush(done)).is_ok() {
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}
