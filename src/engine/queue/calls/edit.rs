//! [`Edit`]: applies one change to many items of a queue.

use std::collections::BTreeSet;

use futures::{StreamExt, future, stream};

use crate::queue::item::{ItemAnswer, ItemChange, parse_member};
use crate::queue::{Edited, ItemState, QueueError, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};
use crate::types::token::Token;

/// How many items are changed at the same time.
const CHANGE_AT_ONCE: usize = 64;
/// How many items one request to the indexes returns.
const PAGE: usize = 2_048;

pub struct Edit<'a> {
    pub queues: &'a Queues,
    pub queue: &'a QueueName,
    pub change: ItemChange,
    pub deadline: Moment,
}

impl Edit<'_> {
    /// Changes the items that are in these sets now. Returns their number.
    ///
    /// The first page of each set is exact. Further pages are read later, so there the order of an item has to
    /// show that it was put before.
    pub async fn all(&self, sets: &[char]) -> Result<u64, QueueError> {
        let began = self.queues.items.cluster().next_ballot().token;
        let firsts = future::try_join_all(sets.iter().map(|set| self.page(*set, None))).await?;
        let is_long = firsts.iter().flatten().any(|list| list.len() >= PAGE);
        let mut changed = 0;
        let edits = async {
            for (set, first) in sets.iter().zip(firsts) {
                self.all_of(*set, first, [Token::MAX, began], &mut changed).await?;
            }
            // Items whose delay or lease has ended meanwhile have left their sets before their pages were read.
            if is_long
                && matches!(&self.change, ItemChange::Purge { states, .. } if states.contains(&ItemState::Ready))
            {
                self.all_of('r', self.page('r', None).await?, [began; 2], &mut changed).await?;
            }
            Ok::<_, QueueError>(())
        };
        edits.await.map(|()| changed).map_err(|error| error.after(self.queue, changed))
    }

    /// `until` is the latest order to change on the first page, and `began` that on the others.
    async fn all_of(
        &self,
        set: char,
        mut lists: Vec<Vec<String>>,
        [mut until, began]: [Token; 2],
        changed: &mut u64,
    ) -> Result<(), QueueError> {
        let (mut after, mut passed) = (None, BTreeSet::new());
        loop {
            // Other sets are sorted by scores, so a list of them continues only after a member that stays.
            let is_by_order = matches!(set, 'r' | 'd');
            let full =
                lists.iter().filter(|list| list.len() >= PAGE).filter_map(|list| list.last()).min().cloned();
            let members: BTreeSet<_> = lists.into_iter().flatten().collect();
            let members = members
                .iter()
                .filter(|member| !is_by_order || full.as_ref().is_none_or(|last| *member <= last));
            let items = members.filter_map(|member| parse_member(member));
            // Items that came after the change began stay as they are.
            mutant!(LaterItemsEdited, until = Token::MAX);
            let some =
                self.count(items.filter(|(order, _)| *order <= until).map(|(_, id)| id).collect()).await?;
            *changed += some;
            match full {
                None => {
                    mutant!(
                        LaterItemsEdited,
                        if some > 0 {
                            lists = self.page(set, after.clone()).await?;
                            continue;
                        }
                    );
                    return Ok(());
                }
                Some(_) if !is_by_order && some > 0 => {}
                Some(last) if passed.insert(last.clone()) => after = Some(last),
                Some(_) => return Ok(()),
            }
            (lists, until) = (self.page(set, after.clone()).await?, began);
        }
    }

    /// The next members of a set, by each index of a quorum.
    async fn page(&self, set: char, after: Option<String>) -> Result<Vec<Vec<String>>, QueueError> {
        let page = self.queues.index.page(self.queue, set, PAGE, after.as_deref(), self.deadline).await?;
        page.ok_or_else(|| QueueError::Unfinished { queue: self.queue.clone(), items: 0 })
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
