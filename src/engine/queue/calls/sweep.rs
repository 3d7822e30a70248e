//! What the comparison does for queues: it removes what has expired, and finishes what a daemon left behind.

use super::edit::Edit;
use crate::consensus::register::RegisterError;
use crate::queue::delivery::GroupNews;
use crate::queue::item::{ItemChange, ItemValue};
use crate::queue::{QueueError, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;

impl Queues {
    /// Returns whether the item, which was read with this value, has expired and is removed now.
    pub(crate) async fn sweep_item(
        &self,
        queue: &QueueName,
        id: ItemId,
        value: ItemValue,
        deadline: Moment,
    ) -> Result<bool, QueueError> {
        // Most blocked items just wait. Reads are enough to see that.
        if let Some(item) = value.item.filter(|item| item.is_blocked() && item.expiry.is_none())
            && let Some(group) = &item.content.group
        {
            self.turns.advance(queue, group, GroupNews::None, deadline).await?;
            return Ok(false);
        }
        let retention = self.options.current(queue, deadline).await?.unwrap_or_default().done_retention;
        let tidy = Edit { queues: self, queue, change: ItemChange::Tidy { retention }, deadline };
        let removed = tidy.count(vec![id]).await?;
        self.items.meter().expired.add(removed);
        Ok(removed > 0)
    }

    /// Calls `found` with the names of done items that need not be remembered any more.
    pub(crate) async fn find_forgotten(
        &self,
        found: &(dyn Fn(&str) + Send + Sync),
    ) -> Result<(), RegisterError> {
        let mut after = String::new();
        loop {
            let deadline = self.items.deadline();
            let page = self.options.names("", &after, limits::PAGE_SIZE_MAX, deadline).await?;
            for queue in page.names.iter().filter_map(|name| QueueName::parse(name).ok()) {
                self.index.find_forgotten(&queue, found).await?;
            }
            match page.names.last() {
                Some(last) if page.more => after.clone_from(last),
                _ => return Ok(()),
            }
        }
    }
}
