//! [`WorkflowError`]: how a call about effects or schedules can fail.

use std::time::Duration;

use crate::consensus::register::RegisterError;
use crate::kv::KvError;
use crate::queue::QueueError;
use crate::types::ids::{ItemId, QueueName, ScheduleName};

/// Why a call failed, and whether it may have changed anything.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WorkflowError {
    /// The schedule was never put, or it was deleted. Nothing happened.
    #[error("there is no schedule {name}")]
    NoSuchSchedule {
        /// The missing schedule.
        name: ScheduleName,
    },
    /// An effect on a key is impossible. Nothing happened.
    #[error(transparent)]
    Effect(KvError),
    /// Other daemons kept changing the target of an effect. Nothing happened.
    #[error(
        "other callers kept changing a key or item of the effects for {waited:.1?}: repeat the call, or spread the writes over more keys; nothing happened"
    )]
    Contended {
        /// How long the call tried.
        waited: Duration,
    },
    /// The ack has succeeded, and its caller wanted to wait for the effects.
    #[error(
        "item {id} of queue {queue} is done, but some of its effects are still to come; they follow within seconds, and a repeat of the call waits for them"
    )]
    EffectsPending {
        /// The queue.
        queue: QueueName,
        /// The item.
        id: ItemId,
    },
    /// As for a call about queues.
    #[error(transparent)]
    Queue(#[from] QueueError),
}

impl WorkflowError {
    /// Whether something may have changed all the same.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::EffectsPending { .. })
            || matches!(self, Self::Queue(error) if error.is_outcome_unknown())
    }
}

impl From<RegisterError> for WorkflowError {
    fn from(error: RegisterError) -> Self {
        Self::Queue(error.into())
    }
}
