//! [`QueueError`]: how a call to [`Queues`](super::Queues) can fail.

use crate::consensus::register::RegisterError;
use crate::consensus::register::leases::Recovering;
use crate::types::ids::{ItemId, QueueName};

/// Why a call failed, and whether it may have changed anything. One variant for each case that a
/// client handles differently.
#[derive(Clone, Debug, thiserror::Error)]
pub enum QueueError {
    /// The queue was never created, or it was deleted. Nothing happened.
    #[error("there is no queue {queue}")]
    NoSuchQueue {
        /// The missing queue.
        queue: QueueName,
    },
    /// The item was never put, or it is done and no longer remembered. Nothing happened.
    #[error("there is no item {id} in queue {queue}")]
    NoSuchItem {
        /// The queue.
        queue: QueueName,
        /// The missing item.
        id: ItemId,
    },
    /// The queue has reached its `max_items`. Nothing happened.
    #[error("queue {queue} is full: it has {items} items, and the limit is {max}; nothing happened")]
    QueueFull {
        /// The full queue.
        queue: QueueName,
        /// The number of items in it.
        items: u64,
        /// The limit.
        max: u64,
    },
    /// Too many calls wait for items of the queue at this daemon. Nothing happened.
    #[error(
        "cannot wait for items of {queue}: {waiting} calls are waiting at this daemon, and the limit is {max}; nothing happened"
    )]
    TooManyWaiters {
        /// The queue.
        queue: QueueName,
        /// The number of waiting calls.
        waiting: usize,
        /// The limit.
        max: usize,
    },
    /// This daemon is writing too many bytes at the moment. Nothing happened.
    #[error(
        "this daemon is already writing payloads of {bytes} bytes, and the limit is {max}; nothing happened"
    )]
    TooMuchToWrite {
        /// The bytes that are being written.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// No items are leased yet.
    #[error(transparent)]
    Recovering(#[from] Recovering),
    /// The deadline passed, or the nodes could not agree any more, when some items were changed.
    #[error(
        "{items} items of queue {queue} are done, but the call ended before the rest: repeat it to continue, or give it a longer deadline"
    )]
    Unfinished {
        /// The queue.
        queue: QueueName,
        /// The number of items that were changed. One step more may have happened.
        items: u64,
    },
    /// The settings have changed, but the deadline comes before all daemons use them.
    #[error(
        "the change of queue {queue} is stored, but other daemons may use its old settings for another 2 s: wait that \
         long, or give such calls a deadline of at least 3 s"
    )]
    Spreading {
        /// The queue.
        queue: QueueName,
    },
    /// An item of a group may have run during a purge, which has removed an earlier one. The purge has stopped.
    #[error(
        "the item {id:?} of queue {queue} may have run, although an earlier one of its group was removed; the \
         call has stopped there: pause the queue, and repeat it"
    )]
    GroupGap {
        /// The queue.
        queue: QueueName,
        /// The item that runs without its predecessor.
        id: String,
    },
    /// The daemon is shutting down. Nothing happened.
    #[error("this daemon is shutting down")]
    ShuttingDown,
    /// The nodes could not agree on the change.
    #[error(transparent)]
    Register(#[from] RegisterError),
}

impl QueueError {
    /// The error of a call that changes many items, after it has changed this many.
    pub(crate) fn after(self, queue: &QueueName, done: u64) -> Self {
        match self {
            Self::Unfinished { queue, items } => Self::Unfinished { queue, items: items + done },
            Self::Spreading { .. } | Self::GroupGap { .. } => self,
            error if done == 0 => error,
            _ => Self::Unfinished { queue: queue.clone(), items: done },
        }
    }

    /// Whether something may have changed all the same.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(
            self,
            Self::Register(RegisterError::OutcomeUnknown)
                | Self::Unfinished { .. }
                | Self::Spreading { .. }
                | Self::GroupGap { .. }
        )
    }
}
