//! [`Edit`]: applies one change to many items of a queue.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};

use crate::queue::index::census_request;
use crate::queue::item::{ItemAnswer, ItemChange, parse_member};
use crate::queue::{Edited, QueueError, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};

/// How many items are changed at the same time.
const CHANGE_AT_ONCE: usize = 64;
/// How many items one request to the indexes returns.
const PAGE: usize = 512;

pub struct Edit<'a> {
    pub queues: &'a Queues,
    pub queue: &'a QueueName,
    pub change: ItemChange,
    pub deadline: Moment,
}

impl Edit<'_> {
    /// Changes all items of a set. The change must remove them from the set. Returns their number.
    pub async fn all(&self, set: char) -> Result<u64, QueueError> {
        let mut changed = 0;
        loop {
            match self.first(set).await {
                // The index is out of date, or the rest are in another state.
                Ok(0) => return Ok(changed),
                Ok(some) => changed += some,
                Err(error) => return Err(error.after(self.queue, changed)),
            }
        }
    }

    async fn first(&self, set: char) -> Result<u64, QueueError> {
        let censuses =
            self.queues.index.ask(census_request(self.queue, set, PAGE, None), self.deadline).await?;
        let members: BTreeSet<String> = censuses.into_iter().flat_map(|census| census.members).collect();
        self.count(members.iter().filter_map(|member| parse_member(member)).map(|(_, id)| id).collect()).await
    }

    /// Changes these items. Returns the number of those that the change applied to.
    pub async fn count(&self, ids: Vec<ItemId>) -> Result<u64, QueueError> {
        let count = ids.len();
        let edits = ids.into_iter().map(|id| async move { self.one(&id).await });
        let mut edits = stream::iter(edits).buffer_unordered(CHANGE_AT_ONCE);
        let mut changed = 0;
        while let Some(edited) = edits.next().await {
            match edited {
                Ok(edited) => changed += u64::from(edited.is_some_and(|edited| edited.is_changed)),
                Err(error) if count == 1 => return Err(error),
                // The error may say that nothing happened, but that is true of one item only.
                Err(_) => return Err(QueueError::Unfinished { queue: self.queue.clone(), items: changed }),
            }
        }
        Ok(changed)
    }

    /// Changes these items. Returns one result for each, in order.
    pub async fn each(&self, ids: Vec<ItemId>) -> Vec<Result<Edited, QueueError>> {
        let edits = ids.into_iter().map(|id| async move {
            self.one(&id).await?.ok_or_else(|| QueueError::NoSuchItem { queue: self.queue.clone(), id })
        });
        stream::iter(edits).buffered(CHANGE_AT_ONCE).collect().await
    }

    /// Returns `None` if there is no such item.
    async fn one(&self, id: &ItemId) -> Result<Option<Edited>, QueueError> {
        let (answer, work) =
            self.queues.items.change(self.queue, id, self.change.clone(), self.deadline).await?;
        self.queues.turns.pass_on(self.queue, work, self.deadline).await;
        let ItemAnswer::Edited(edited) = answer else { unreachable!("an edit does not answer {answer:?}") };
        Ok(edited)
    }
}
