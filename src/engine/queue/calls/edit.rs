//! [`Edit`]: applies one change to many items of a queue.

use std::collections::BTreeSet;

use futures::{StreamExt, future, stream};

use crate::node::operation::MemberPosition;
use crate::queue::index::census_request;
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

/// The next members of a set, by each index of a quorum.
struct Page {
    lists: Vec<Vec<String>>,
    /// It was not read at once, so it may have items that were put meanwhile.
    is_late: bool,
}

impl Edit<'_> {
    /// Changes the items that are in these sets now. Returns their number.
    ///
    /// The first page of each set is exact. Further pages are read later, so there the order of an item has to
    /// show that it was put before.
    pub async fn all(&self, sets: &[char]) -> Result<u64, QueueError> {
        let began = self.queues.items.cluster().next_ballot().token;
        let mut changed = 0;
        let passes = async {
            // During a long pass, items move to pages that it has already read, for example when their delay ends.
            if self.pass(sets, began, true, &mut changed).await? && self.removes_ready() {
                self.pass(sets, began, false, &mut changed).await?;
            }
            Ok::<_, QueueError>(())
        };
        passes.await.map(|()| changed).map_err(|error| error.after(self.queue, changed))
    }

    fn removes_ready(&self) -> bool {
        matches!(&self.change, ItemChange::Purge { states, .. } if states.contains(&ItemState::Ready))
    }

    /// Returns whether a set had several pages.
    async fn pass(
        &self,
        sets: &[char],
        began: Token,
        is_first: bool,
        changed: &mut u64,
    ) -> Result<bool, QueueError> {
        let firsts = future::try_join_all(sets.iter().map(|set| self.page(*set, None))).await?;
        let is_long = firsts.iter().flat_map(|page| &page.lists).any(|list| list.len() >= PAGE);
        for (set, first) in sets.iter().zip(firsts) {
            self.all_of(*set, Page { is_late: first.is_late || !is_first, ..first }, began, changed).await?;
        }
        Ok(is_long)
    }

    async fn all_of(
        &self,
        set: char,
        first: Page,
        began: Token,
        changed: &mut u64,
    ) -> Result<(), QueueError> {
        let mut until = if first.is_late { began } else { Token::MAX };
        let (mut lists, mut after, mut passed) = (first.lists, None, BTreeSet::new());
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
                            lists = self.page(set, after.clone()).await?.lists;
                            continue;
                        }
                    );
                    return Ok(());
                }
                Some(_) if !is_by_order && some > 0 => {}
                Some(last) if passed.insert(last.clone()) => after = Some(last),
                Some(_) => return Ok(()),
            }
            (lists, until) = (self.page(set, after.clone()).await?.lists, began);
        }
    }

    async fn page(&self, set: char, after: Option<String>) -> Result<Page, QueueError> {
        let after = after.map(|member| MemberPosition { member, due_unix_ms: 0 });
        let (index, question) = (&self.queues.index, census_request(self.queue, set, PAGE, after));
        let answers = index.ask(question.clone(), self.deadline).await?;
        let is_late = self.removes_ready() && answers.iter().any(|census| census.overdue > 0);
        let lists = match is_late {
            true => index.with_overdue(question, answers, self.deadline).await?,
            false => Some(answers.into_iter().map(|census| census.members).collect()),
        };
        let lists = lists.ok_or_else(|| QueueError::Unfinished { queue: self.queue.clone(), items: 0 })?;
        Ok(Page { lists, is_late })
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
