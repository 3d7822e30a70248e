//! [`Verdict`]: a settlement, with the details of a failure.

use super::options::{Refused, Settlement};

/// What to do with an item when its handler has ended. A [`Settlement`] and a [`Refused`] convert into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The ack or nack.
    pub settlement: Settlement,
    /// With a nack: the item can never succeed, so it is dead at once.
    pub is_dead: bool,
    /// With a nack: where and how the work has failed. All readers of the queue see the last 2,048 bytes.
    pub details: String,
}

impl Verdict {
    /// The item can never succeed, for this reason.
    pub fn dead(reason: impl Into<String>) -> Self {
        Self { is_dead: true, ..Refused::from(reason).into() }
    }

    /// Adds text for all readers of the queue, such as a backtrace. The worker blanks only its own token in it.
    pub fn with_details(self, details: impl Into<String>) -> Self {
        Self { details: details.into(), ..self }
    }
}

impl From<Settlement> for Verdict {
    fn from(settlement: Settlement) -> Self {
        Self { settlement, is_dead: false, details: String::new() }
    }
}

impl From<Refused> for Verdict {
    fn from(refused: Refused) -> Self {
        Settlement::Nack(refused).into()
    }
}
