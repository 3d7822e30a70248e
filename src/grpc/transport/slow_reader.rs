//! Finds clients that do not read their answers.
//!
//! A client that answers pings may still read nothing else: it ignores the socket, or gives its
//! streams no window (flow control of HTTP/2). Meanwhile its answers stay in the daemon's memory.
//! So a client with large unread answers must read some of them in each period, or the daemon
//! closes the connection. Events of streams do not count: a consumer may work on one event for as
//! long as it likes before it reads the next.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;

use crate::runtime::Clock;

/// In each period a client must read one part in this many of its unread answers. With the default
/// period of 30 s, it needs at most ten minutes for all of them, and 15 kbit/s are enough for one
/// answer of 1 MiB.
const PARTS: usize = 20;

/// Bytes of large answers on one connection, without those of streams.
#[derive(Debug, Default)]
pub struct UnreadAnswers {
    waiting: AtomicUsize,
    /// Bytes that were read, or dropped with their calls, since the connection began.
    done: AtomicUsize,
}

impl UnreadAnswers {
    /// Counts an answer that waits to be read.
    pub fn add(&self, bytes: usize) {
        self.waiting.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes an answer that was read, or whose call has ended.
    pub fn remove(&self, bytes: usize) {
        self.waiting.fetch_sub(bytes, Ordering::Relaxed);
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Checks the progress of one connection's client.
pub(super) struct SlowReaderCheck {
    clock: Arc<dyn Clock>,
    period: Duration,
    /// Bytes that were written to the socket since the connection began.
    written: usize,
    /// The socket accepts no more bytes.
    is_blocked: bool,
    /// The current period; `None` while nothing waits to be read.
    watch: Option<Watch>,
}

/// One period.
struct Watch {
    end: BoxFuture<'static, ()>,
    /// The client's progress at the start of the period, in bytes.
    progress: usize,
    /// The progress that it must make until the end, in bytes.
    due: usize,
}

impl SlowReaderCheck {
    pub(super) fn new(clock: Arc<dyn Clock>, period: Duration) -> Self {
        Self { clock, period, written: 0, is_blocked: false, watch: None }
    }

    /// Notes the result of a write to the socket.
    pub(super) fn wrote(&mut self, written: &Poll<std::io::Result<usize>>) {
        self.is_blocked = written.is_pending();
        if let Poll::Ready(Ok(bytes)) = written {
            self.written = self.written.wrapping_add(*bytes);
        }
    }

    /// Notes whether a flush of the socket was completed.
    pub(super) fn flushed(&mut self, is_complete: bool) {
        self.is_blocked = !is_complete;
    }

    /// Completes when the client has stopped reading.
    pub(super) fn poll_stopped(&mut self, unread: &UnreadAnswers, context: &mut Context<'_>) -> Poll<()> {
        loop {
            let progress = self.written.wrapping_add(unread.done.load(Ordering::Relaxed));
            match &mut self.watch {
                Some(watch) => {
                    ready!(watch.end.as_mut().poll(context));
                    if progress.wrapping_sub(watch.progress) < watch.due {
                        return Poll::Ready(());
                    }
                    self.watch = None;
                }
                None => {
                    let waiting = unread.waiting.load(Ordering::Relaxed);
                    if waiting == 0 && !self.is_blocked {
                        return Poll::Pending;
                    }
                    let end = self.clock.sleep_until(self.clock.now() + self.period);
                    self.watch = Some(Watch { end, progress, due: (waiting / PARTS).max(1) });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::task::Waker;

    use futures::FutureExt;

    use super::*;
    use crate::runtime::Moment;

    /// A clock that the test advances, in seconds.
    #[derive(Clone, Default)]
    struct ManualClock(Arc<AtomicU64>);

    impl Clock for ManualClock {
        fn now(&self) -> Moment {
            Moment::from_start(Duration::from_secs(self.0.load(Ordering::Relaxed)))
        }

        fn wall_unix_ms(&self) -> u64 {
            0
        }

        fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
            let clock = self.clone();
            let passed = move |_: &mut Context<'_>| {
                if clock.now() >= moment { Poll::Ready(()) } else { Poll::Pending }
            };
            futures::future::poll_fn(passed).boxed()
        }
    }

    struct TestConnection {
        clock: ManualClock,
        check: SlowReaderCheck,
        unread: UnreadAnswers,
    }

    impl TestConnection {
        fn new() -> Self {
            let clock = ManualClock::default();
            let check = SlowReaderCheck::new(Arc::new(clock.clone()), Duration::from_secs(10));
            Self { clock, check, unread: UnreadAnswers::default() }
        }

        /// Advances the clock, then says whether the client counts as one that has stopped reading.
        fn has_stopped_after(&mut self, seconds: u64) -> bool {
            self.clock.0.fetch_add(seconds, Ordering::Relaxed);
            self.check.poll_stopped(&self.unread, &mut Context::from_waker(Waker::noop())).is_ready()
        }
    }

    #[test]
    fn client_without_progress_is_found() {
        let mut connection = TestConnection::new();
        assert!(!connection.has_stopped_after(1_000), "nothing waits to be read");
        connection.unread.add(1_000);
        assert!(!connection.has_stopped_after(1) && !connection.has_stopped_after(9));
        // An answered ping is less progress than was due.
        connection.check.wrote(&Poll::Ready(Ok(17)));
        assert!(connection.has_stopped_after(1));
    }

    #[test]
    fn slow_client_with_progress_may_continue() {
        let mut connection = TestConnection::new();
        connection.unread.add(1_000);
        assert!(!connection.has_stopped_after(0));
        for _ in 0..20 {
            connection.check.wrote(&Poll::Ready(Ok(50)));
            assert!(!connection.has_stopped_after(10));
        }
        connection.unread.remove(1_000);
        assert!(!connection.has_stopped_after(10) && !connection.has_stopped_after(1_000));
    }

    #[test]
    fn cancelled_calls_count_as_progress() {
        let mut connection = TestConnection::new();
        connection.unread.add(1_000);
        assert!(!connection.has_stopped_after(0));
        connection.unread.remove(1_000);
        // The next answer has waited only a moment when the period of the first one ends.
        connection.unread.add(1_000);
        assert!(!connection.has_stopped_after(10));
        assert!(connection.has_stopped_after(10));
    }

    #[test]
    fn full_socket_without_progress_is_found() {
        let mut connection = TestConnection::new();
        connection.check.wrote(&Poll::Pending);
        assert!(!connection.has_stopped_after(1));
        connection.check.wrote(&Poll::Ready(Ok(1)));
        connection.check.wrote(&Poll::Pending);
        assert!(!connection.has_stopped_after(10));
        assert!(connection.has_stopped_after(10));
    }
}
