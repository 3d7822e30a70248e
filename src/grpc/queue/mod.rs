//! `QueueService` and `ScheduleService`, over [`Queues`](crate::queue::Queues). This file has the fields that several requests
//! share.

pub mod consume;
mod consume_batch;
mod content;
pub mod effects;
pub mod items;
pub mod lease;
pub mod manage;
pub mod put;
pub mod schedule;
pub mod settings;

use std::time::Duration;

use super::fields::{Fields, ValidationLimits, within};
use super::violation::Invalid;
use crate::client::reason::Reason;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;

impl Fields<'_> {
    pub(super) fn queue(&mut self, field: &'static str, text: &str) -> Option<QueueName> {
        self.name_of(field, text, QueueName::parse)
    }

    fn item_id(&mut self, field: &'static str, text: &str) -> Option<ItemId> {
        match within(text, self.limits.name_bytes_max).and_then(ItemId::parse) {
            Ok(id) => Some(id),
            Err(error) => self.refuse_name(field, Reason::InvalidItemId, &error),
        }
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    fn delay_within(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
        max: Duration,
    ) -> Option<Option<Duration>> {
        self.time_within(field, value, (Duration::ZERO, max))
    }

    /// Like [`Fields::delay_within`], with a shortest time.
    fn time_within(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
        range: (Duration, Duration),
    ) -> Option<Option<Duration>> {
        let names = ["delay", "delay_min", "delay_max"];
        self.duration_within((field, Reason::InvalidDelay), value, range, names)
    }

    fn count_within(
        &mut self,
        field: &'static str,
        count: impl Into<i128>,
        (min, max): (i128, i128),
    ) -> Option<i128> {
        let count = count.into();
        if (min..=max).contains(&count) {
            return Some(count);
        }
        self.refuse(
            field,
            Reason::InvalidCount,
            format!("is {count}, but must be from {min} to {max}"),
            vec![
                ("count", count.to_string()),
                ("count_min", min.to_string()),
                ("count_max", max.to_string()),
            ],
        )
    }

    /// How many items a consumer wants.
    fn items_max(&mut self, field: &'static str, count: Option<i32>) -> Option<usize> {
        let count = self.count_within(field, count.unwrap_or(1), (1, limits::RESERVE_ITEMS_MAX as i128))?;
        Some(usize::try_from(count).expect("it is within its range"))
    }

    fn item_ids(&mut self, ids: Vec<String>) -> Option<Vec<ItemId>> {
        self.count("ids", ids.len())?;
        self.each("ids", ids, |fields, id| fields.item_id("", &id))
    }
}

/// The name of a queue, as the only field to check.
pub fn queue_name(queue: String, limits: &ValidationLimits) -> Result<QueueName, Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &queue);
    fields.finish(queue)
}
