//! How the settings of a queue change: pure functions from one value to the next, and an answer.

use std::time::Duration;

use bytes::Bytes;

use super::value::{QueueOptions, QueueOptionsPatch, QueueValue};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::types::kind::KIND_QUEUE;
use crate::types::token::{Ballot, Token};

/// The kind of register that stores the settings of a queue.
#[derive(Debug)]
pub struct QueueKind;

/// A change of a queue's settings, as data.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueChange {
    /// Change some settings. Creates the queue if it does not exist.
    Configure(QueueOptionsPatch),
    /// Create the queue for items that are stored or committed already, also on full nodes.
    Create,
    /// Store exported settings.
    Restore {
        /// The settings.
        options: QueueOptions,
        /// Also if the queue exists.
        overwrite: bool,
    },
    /// Pause or resume the queue, if it exists.
    Pause(bool),
    /// Delete the queue's settings, and with them the queue.
    Remove,
    /// Note that a queue which can expire is in use.
    Touch,
    /// Delete the queue if this is still its last use.
    Expire(Stamp),
    /// Note that all daemons use the change with this token.
    Spread(Token),
}

/// The answer to a [`QueueChange`].
#[derive(Clone, Debug, PartialEq)]
pub struct QueueAnswer {
    /// The settings before the change; `None` if the queue did not exist.
    pub before: Option<QueueOptions>,
    /// The settings after the change; `None` if the queue does not exist.
    pub options: Option<QueueOptions>,
    /// [`QueueValue::spreading`] after the change.
    pub spreading: Option<Token>,
}

impl Kind for QueueKind {
    const LETTER: char = KIND_QUEUE;
    type Value = QueueValue;
    type Change = QueueChange;
    type Answer = QueueAnswer;

    fn encode(value: &QueueValue, _: Ballot) -> Bytes {
        value.encode()
    }

    fn decode(record: &Record) -> Result<QueueValue, String> {
        QueueValue::decode(record)
    }

    fn apply(
        change: &QueueChange,
        old: &QueueValue,
        attempt: &Attempt<'_>,
    ) -> Verdict<QueueValue, QueueAnswer> {
        let before = old.options.clone();
        let answer = |options, spreading| QueueAnswer { before: old.options.clone(), options, spreading };
        let options = match change {
            QueueChange::Configure(patch) => Some(patch.applied_to(before.unwrap_or_default())),
            QueueChange::Restore { options, overwrite } if *overwrite || before.is_none() => {
                Some(options.clone())
            }
            QueueChange::Pause(is_paused) => {
                before.map(|options| QueueOptions { is_paused: *is_paused, ..options })
            }
            QueueChange::Create => Some(before.unwrap_or_default()),
            QueueChange::Touch | QueueChange::Spread(_) => before,
            QueueChange::Remove => None,
            QueueChange::Expire(used) if old.used == Some(*used) => None,
            QueueChange::Restore { .. } | QueueChange::Expire(_) => {
                return Verdict::Unchanged(answer(before, old.spreading));
            }
        };
        let used = options.as_ref().is_some_and(QueueOptions::can_expire).then(|| attempt.stamp());
        let is_replaced = old.options.is_some() && old.options != options;
        let spreading = if is_replaced && matches!(change, QueueChange::Configure(_)) {
            Some(attempt.token())
        } else {
            old.spreading.filter(|token| options.is_some() && *change != QueueChange::Spread(*token))
        };
        Verdict::of(old, QueueValue { options: options.clone(), used, spreading }, answer(options, spreading))
    }

    fn need(_: &str, change: &QueueChange, old: &QueueValue, new: &QueueValue) -> MemoryNeed {
        let need = if *change == QueueChange::Create { MemoryNeed::Admitted } else { MemoryNeed::Space };
        need.only_if(old.options.is_none() && new.options.is_some())
    }

    fn stamps(value: &QueueValue) -> Vec<(Stamp, Duration)> {
        value.used.zip(value.options.as_ref().map(|options| options.idle_expiry)).into_iter().collect()
    }

    fn is_guarded(value: &QueueValue) -> bool {
        value.used.is_some()
    }

    fn is_listed(value: &QueueValue) -> bool {
        value.options.is_some()
    }
}
