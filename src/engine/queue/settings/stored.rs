//! The bytes of a [`QueueValue`].

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::value::{QueueOptions, QueueValue};
use crate::consensus::register::stored::{self, StoredForm};
use crate::node::operation::Record;
use crate::queue::item::value::millis;

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredOptions {
    #[prost(uint64, tag = "1")]
    lease_ttl_ms: u64,
    #[prost(uint32, tag = "2")]
    max_attempts: u32,
    #[prost(uint64, tag = "3")]
    backoff_min_ms: u64,
    #[prost(uint64, tag = "4")]
    backoff_max_ms: u64,
    #[prost(uint64, tag = "5")]
    max_items: u64,
    #[prost(uint64, tag = "6")]
    done_retention_ms: u64,
    #[prost(bool, tag = "7")]
    is_paused: bool,
    #[prost(uint32, tag = "8")]
    max_in_flight: u32,
    #[prost(uint32, tag = "9")]
    rate_limit: u32,
    /// Absent for the default.
    #[prost(uint64, optional, tag = "10")]
    rate_period_ms: Option<u64>,
    #[prost(uint64, tag = "11")]
    idle_expiry_ms: u64,
}

impl QueueValue {
    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        let Some(options) = &self.options else { return Bytes::new() };
        stored::write(&StoredOptions {
            lease_ttl_ms: millis(options.lease_ttl),
            max_attempts: options.max_attempts,
            backoff_min_ms: millis(options.backoff_min),
            backoff_max_ms: millis(options.backoff_max),
            max_items: options.max_items,
            done_retention_ms: millis(options.done_retention),
            is_paused: options.is_paused,
            max_in_flight: options.max_in_flight,
            rate_limit: options.rate_limit,
            rate_period_ms: (options.rate_period != QueueOptions::default().rate_period)
                .then(|| millis(options.rate_period)),
            idle_expiry_ms: millis(options.idle_expiry),
        })
    }

    /// Reads the value in a record.
    ///
    /// # Errors
    /// A description of the damage, for log and error messages.
    pub fn decode(record: &Record) -> Result<Self, String> {
        let stored = stored::read::<StoredOptions>(record, "a queue's settings")?;
        let options = stored.map(|stored| QueueOptions {
            lease_ttl: Duration::from_millis(stored.lease_ttl_ms),
            max_attempts: stored.max_attempts,
            backoff_min: Duration::from_millis(stored.backoff_min_ms),
            backoff_max: Duration::from_millis(stored.backoff_max_ms),
            max_items: stored.max_items,
            done_retention: Duration::from_millis(stored.done_retention_ms),
            is_paused: stored.is_paused,
            max_in_flight: stored.max_in_flight,
            rate_limit: stored.rate_limit,
            rate_period: stored
                .rate_period_ms
                .map_or(QueueOptions::default().rate_period, Duration::from_millis),
            idle_expiry: Duration::from_millis(stored.idle_expiry_ms),
        });
        Ok(Self { options, used: StoredForm::of(record).stamp(0) })
    }
}
