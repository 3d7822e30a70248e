//! How the settings of a queue change: pure functions from one value to the next, and an answer.

use std::time::Duration;

use bytes::Bytes;

use super::value::{QueueOptions, QueueOptionsPatch, QueueValue};
use crate::consensus::register::{Attempt, Kind, Publish, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::types::kind::KIND_QUEUE;
use crate::types::token::Ballot;

/// The kind of register that stores the settings of a queue.
#[derive(Debug)]
pub struct QueueKind;

/// A change of a queue's settings, as data.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueChange {
    /// Change some settings. Creates the queue if it does not exist.
    Configure(QueueOptionsPatch),
    /// Store exported settings. Answers with those from before.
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
}

/// The answer to a [`QueueChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum QueueAnswer {
    /// The settings after the change.
    Options(QueueOptions),
    /// The queue does not exist.
    NoSuchQueue,
    /// Whether the queue existed.
    Removed(bool),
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
        match change {
            QueueChange::Configure(patch) => {
                let options = patch.applied_to(old.options.clone().unwrap_or_default());
                with_options(old, options, attempt)
            }
            QueueChange::Restore { options, overwrite } => {
                let answer = old.options.clone().map_or(QueueAnswer::NoSuchQueue, QueueAnswer::Options);
                match *overwrite || old.options.is_none() {
                    true => Verdict::Changed(value_of(options, attempt), answer),
                    false => Verdict::Unchanged(answer),
                }
            }
            QueueChange::Pause(is_paused) => match old.options.clone() {
                Some(options) => {
                    with_options(old, QueueOptions { is_paused: *is_paused, ..options }, attempt)
                }
                None => Verdict::Unchanged(QueueAnswer::NoSuchQueue),
            },
            QueueChange::Remove if old.options.is_some() => {
                Verdict::Changed(QueueValue::default(), QueueAnswer::Removed(true))
            }
            QueueChange::Touch => match old.options.clone() {
                Some(options) => with_options(old, options, attempt),
                None => Verdict::Unchanged(QueueAnswer::NoSuchQueue),
            },
            QueueChange::Expire(used) if old.used == Some(*used) => {
                Verdict::Changed(QueueValue::default(), QueueAnswer::Removed(true))
            }
            QueueChange::Remove | QueueChange::Expire(_) => Verdict::Unchanged(QueueAnswer::Removed(false)),
        }
    }

    fn is_soft(_: &QueueChange) -> bool {
        false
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

    fn publish(_: &QueueValue, _: &QueueValue) -> Publish {
        Publish::default()
    }
}

fn with_options(
    old: &QueueValue,
    options: QueueOptions,
    attempt: &Attempt<'_>,
) -> Verdict<QueueValue, QueueAnswer> {
    Verdict::of(old, value_of(&options, attempt), QueueAnswer::Options(options))
}

fn value_of(options: &QueueOptions, attempt: &Attempt<'_>) -> QueueValue {
    QueueValue {
        options: Some(options.clone()),
        used: (!options.idle_expiry.is_zero()).then(|| attempt.stamp()),
    }
}

impl QueueOptionsPatch {
    /// These settings with the changes.
    pub fn applied_to(&self, old: QueueOptions) -> QueueOptions {
        QueueOptions {
            lease_ttl: self.lease_ttl.unwrap_or(old.lease_ttl),
            max_attempts: self.max_attempts.unwrap_or(old.max_attempts),
            backoff_min: self.backoff_min.unwrap_or(old.backoff_min),
            backoff_max: self.backoff_max.unwrap_or(old.backoff_max),
            max_items: self.max_items.unwrap_or(old.max_items),
            done_retention: self.done_retention.unwrap_or(old.done_retention),
            is_paused: old.is_paused,
            max_in_flight: self.max_in_flight.unwrap_or(old.max_in_flight),
            rate_limit: self.rate_limit.unwrap_or(old.rate_limit),
            rate_period: self.rate_period.unwrap_or(old.rate_period),
            idle_expiry: self.idle_expiry.unwrap_or(old.idle_expiry),
        }
    }
}
