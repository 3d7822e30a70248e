//! `Put`: adds items to a queue.

use std::collections::BTreeMap;

use futures::future;

use super::group_put::GroupPut;
use super::putting::Putting;
use crate::queue::item::{name_of, rules};
use crate::queue::{Ending, NewItem, Put, QueueError, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};

impl Queues {
    /// Puts items, each independently of the others. Returns one result for each, in order. Creates
    /// the queue if it does not exist.
    ///
    /// # Errors
    /// A [`QueueError`] for the whole call means that nothing was put. If the outcome for one item
    /// is unknown, the item was put once or not at all. If it has an id, it is safe to put it
    /// again.
    pub async fn put(
        &self,
        queue: &QueueName,
        mut items: Vec<NewItem>,
        deadline: Moment,
    ) -> Result<Vec<Result<Put, QueueError>>, QueueError> {
        self.check_open()?;
        let has_groups = items.iter().any(|item| item.content.group.is_some());
        let options = self.options.of_created(queue, deadline).await?;
        let max = options.max_items;
        let mut alive = 0;
        let mut room = items.len();
        if max > 0 {
            alive = self.index.alive(queue, max.saturating_sub(room as u64), deadline).await?;
            room = max.saturating_sub(alive).min(room as u64) as usize;
        }
        let surplus = items.split_off(room);
        let putting = Putting { queues: self, queue, options: &options, deadline };
        let mut results = if has_groups {
            Box::pin(put_by_group(&putting, items)).await
        } else {
            putting.put_together(items).await
        };
        let full = || QueueError::QueueFull { queue: queue.clone(), items: alive.max(max), max };
        let refusals = surplus.into_iter().map(|item| self.refuse(queue, item.id, full(), deadline));
        results.extend(future::join_all(refusals).await);
        self.keep_queue(queue, deadline).await;
        Ok(results)
    }

    /// After a put: the queue may have been deleted since the put read its settings. While the copy of the settings
    /// lasts, the deleting call still has to look for items. Afterwards this call creates the queue again.
    pub(super) async fn keep_queue(&self, queue: &QueueName, deadline: Moment) {
        mutant!(SlowPutsHide, return);
        if let Err(error) = self.options.create_for_items(queue, deadline).await {
            tracing::debug!(%queue, %error, "could not check that a queue still exists");
        }
    }

    /// The queue is full: refuses the item, unless a put would have found its id known.
    async fn refuse(
        &self,
        queue: &QueueName,
        id: Option<ItemId>,
        full: QueueError,
        deadline: Moment,
    ) -> Result<Put, QueueError> {
        let Some(id) = id else { return Err(full) };
        let Some(ending) = self.known(queue, &id, deadline).await? else { return Err(full) };
        Ok(Put { id, duplicate: true, ending })
    }

    /// If a put of this id would be a duplicate: how its item ended.
    pub(super) async fn known(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<Option<Ending>, QueueError> {
        let read = self.items.registers.read(&name_of(queue, id), deadline).await?;
        // The record of a done item outlasts its retention.
        let known = read.value.item.filter(|item| rules::is_duplicate(item, &read.ages));
        read.ages.note_wait();
        Ok(known.map(|item| item.ending))
    }
}

/// Puts different groups at the same time. Returns one result for each item, in order.
async fn put_by_group(putting: &Putting<'_>, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
    let mut groups: BTreeMap<_, (Vec<usize>, Vec<NewItem>)> = BTreeMap::new();
    for (at, item) in items.into_iter().enumerate() {
        groups.entry(item.content.group.clone()).or_default().extend([(at, item)]);
    }
    let puts = groups.into_iter().map(|(group, (positions, items))| async move {
        positions.into_iter().zip(match group {
            Some(group) => GroupPut::new(putting, &group).put(items).await,
            None => putting.put_together(items).await,
        })
    });
    future::join_all(puts).await.into_iter().flatten().collect::<BTreeMap<_, _>>().into_values().collect()
}
