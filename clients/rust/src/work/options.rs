//! What callers of a worker configure, return and observe.

use std::time::Duration;

use tonic::Status;

use crate::proto::v1;

/// How to work on a queue.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct WorkOptions {
    /// How many items are handled at the same time. At least one.
    pub max_in_flight: u16,
    /// The length of the leases. By default, the queue's setting.
    pub lease_ttl: Option<Duration>,
    /// Stop after this many items. One that is [not started](WorkEvent::NotStarted) does not count.
    pub max_items: Option<u64>,
    /// Stop when the worker has no item, and no more can come. It does not wait for delayed items, for
    /// those that are blocked behind them, or for items that other workers have. This needs the right
    /// to read the queue.
    pub drain: bool,
    /// Return an error if no daemon can be reached at the start. Otherwise the worker tries until
    /// it is stopped.
    pub fail_without_daemon: bool,
    /// The handler watches its lease and ends by itself when the lease is lost. Otherwise the
    /// worker drops its future.
    pub handler_watches_lease: bool,
}

impl Default for WorkOptions {
    fn default() -> Self {
        Self {
            max_in_flight: 1,
            lease_ttl: None,
            max_items: None,
            drain: false,
            fail_without_daemon: false,
            handler_watches_lease: false,
        }
    }
}

/// A handler could not process its item. The item is delivered again, or is dead after the queue's
/// last attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Refused {
    /// Stored with the item, for all readers of the queue. Log an error's message instead: it can have secrets.
    pub reason: String,
    /// When to deliver the item again. By default, after the queue's back-off. More than 7 days
    /// mean 7 days.
    pub delay: Option<Duration>,
}

impl<T: Into<String>> From<T> for Refused {
    fn from(reason: T) -> Self {
        Self { reason: reason.into(), delay: None }
    }
}

/// What to do with an item when its handler has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Settlement {
    /// The item is done.
    Ack,
    /// Return the item to the queue. After the queue's last attempt, the item is dead.
    Nack(Refused),
    /// Return the item to the queue without using up an attempt: the item is not at fault.
    Return(Refused),
    /// Give the item up: it is delivered again when its lease would have expired.
    Expire,
}

/// Something that happened to a worker. For messages and logs.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum WorkEvent {
    /// The connection to the daemon was lost. Handlers continue while their leases are valid, and
    /// the worker reconnects. Not sent if a stream is cut and the next one opens at once.
    Disconnected {
        /// The daemon.
        address: String,
        /// The error.
        status: Status,
        /// The number of items in flight.
        in_flight: usize,
    },
    /// The worker is connected again.
    Reconnected {
        /// The daemon.
        address: String,
    },
    /// The worker stops because of this error, and returns it when all handlers have ended.
    Failed {
        /// The daemon.
        address: String,
        /// The error.
        status: Status,
    },
    /// Leases could not be extended. The worker tries again until they expire.
    ExtensionFailed {
        /// The daemon.
        address: String,
        /// The error.
        status: Status,
    },
    /// Leases were extended after a failure.
    ExtensionResumed,
    /// The lease of an item expired before its handler was started. The item is delivered again.
    NotStarted {
        /// The item.
        id: String,
    },
    /// A lease ended otherwise than with a successful ack or nack.
    LeaseEnded {
        /// The item.
        id: String,
        /// The daemon's answer. `AlreadyDone` after a handler that had succeeded means that the item was
        /// removed without an ack, for example cancelled.
        outcome: v1::LeaseOutcome,
        /// The handler had succeeded, so its work may be done twice.
        was_done: bool,
    },
    /// An ack or nack failed until the lease expired. The item is delivered again.
    NotSettled {
        /// The item.
        id: String,
        /// The daemon that was called last.
        address: String,
        /// Its answer.
        status: Status,
        /// The handler had succeeded, so its work may be done twice.
        was_done: bool,
    },
}
