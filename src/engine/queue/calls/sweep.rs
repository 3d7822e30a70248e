//! What maintenance does for queues: it removes what has expired.

use crate::consensus::register::RegisterError;
use crate::queue::item::{GroupWork, ItemAnswer, ItemChange, name_of};
use crate::queue::{Edited, ItemState, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};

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
            .query(
                &name_of(queue, id),
                ItemChange::Tidy {
                    retention,
                    max_attempts,
                    now_unix_ms: self.items.runtime().clock.wall_unix_ms(),
                },
                deadline,
            )
            .await?;
        let (answer, work) = GroupWork::split(id, tidied.answer);
        self.heads.pass_on(queue, work.filter(|_| tidied.first_sent.is_some()), deadline).await;
        let ItemAnswer::Edited(Some(Edited { is_changed: true, state })) = answer else { return Ok(false) };
        if state == ItemState::Dead { &self.items.meter().buried } else { &self.items.meter().expired }.inc();
        Ok(true)
    }
}
