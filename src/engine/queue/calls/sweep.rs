//! What the comparison does for queues: it removes what has expired.

use crate::consensus::register::RegisterError;
use crate::queue::item::{GroupWork, ItemAnswer, ItemChange, name_of};
use crate::queue::{Edited, ItemState, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;

impl Queues {
    /// Buries an item whose last lease has expired, or removes one that has expired. Returns whether it did.
    pub(crate) async fn tidy(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let QueueOptions { done_retention: retention, max_attempts, .. } =
            self.options.current(queue, deadline).await?.unwrap_or_default();
        let tidied = self
            .items
            .registers
            .query(&name_of(queue, id), ItemChange::Tidy { retention, max_attempts }, deadline)
            .await?;
        let (answer, work) = GroupWork::split(id, tidied.answer);
        self.turns.pass_on(queue, work.filter(|_| tidied.first_sent.is_some()), deadline).await;
        let ItemAnswer::Edited(Some(Edited { is_changed: true, state })) = answer else { return Ok(false) };
        if state == ItemState::Dead { &self.items.meter().buried } else { &self.items.meter().expired }.inc();
        Ok(true)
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
