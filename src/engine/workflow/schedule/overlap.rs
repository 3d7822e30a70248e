//! Finds out whether an occurrence would overlap the last run of its schedule. See
//! `docs/internals/design/workflows.md#overlapping-occurrences`.

use super::timing::timestamp;
use crate::queue::QueueError;
use crate::queue::item::ItemValue;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName, ScheduleName};
use crate::workflow::{Schedule, Schedules};

/// The id of the item that an occurrence puts.
pub(super) fn occurrence_id(name: &ScheduleName, unix_ms: u64) -> Option<ItemId> {
    ItemId::parse(&format!("{name}@{}", timestamp(unix_ms)?)).ok()
}

/// Whether an item of a schedule is unfinished. `is_putting` says whether the schedule had a commit before the
/// item was read. If it had none, an id without an item was put and is forgotten.
pub(super) fn is_unfinished(value: &ItemValue, is_putting: bool) -> bool {
    mutant!(PendingPutIgnored, let is_putting = false);
    match value.item {
        Some(_) => !value.is_complete(),
        None => is_putting,
    }
}

impl Schedules {
    /// The item that the next occurrence must not overlap: that of the last occurrence, or the last one that
    /// was put by hand.
    pub(super) async fn unfinished_item(
        &self,
        name: &ScheduleName,
        schedule: &Schedule,
        is_putting: bool,
        deadline: Moment,
    ) -> Result<Option<ItemId>, QueueError> {
        mutant!(OverlapIgnored, return Ok(None));
        if !schedule.spec.skips_overlapping {
            return Ok(None);
        }
        let last = schedule.last_unix_ms.and_then(|last| occurrence_id(name, last));
        for (id, is_putting) in [(last, is_putting), (schedule.manual_id.clone(), false)] {
            if let Some(id) = id
                && is_unfinished(&self.current_item(&schedule.spec.queue, &id, deadline).await?, is_putting)
            {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Tidies the item first. Without consumers, one that has expired would wait for garbage collection.
    async fn current_item(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<ItemValue, QueueError> {
        self.queues.tidy(queue, id, deadline).await?;
        Ok(self.queues.items.inspect(queue, id, deadline).await?)
    }
}
