//! [`WorkflowError`]: how a call about effects or schedules can fail.

use crate::consensus::register::RegisterError;
use crate::kv::KvError;
use crate::queue::QueueError;
use crate::types::ids::ScheduleName;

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
    /// As for a call about queues.
    #[error(transparent)]
    Queue(#[from] QueueError),
}

impl WorkflowError {
    /// Whether something may have changed all the same.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Queue(error) if error.is_outcome_unknown())
    }
}

impl From<RegisterError> for WorkflowError {
    fn from(error: RegisterError) -> Self {
        Self::Queue(error.into())
    }
}
