//! [`Edit`]: applies one change to many items of a queue.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, future, stream};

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

/// The items that an edit leaves alone, because they come into its sets only while it runs.
struct Spared {
    put_after: Token,
    /// These were in other states.
    ids: BTreeSet<ItemId>,
    /// There were more of those.
    is_partial: bool,
}

impl Edit<'_> {
    /// Changes the items that are in these sets now. Returns their number.
    ///
    /// A page that is read at once is exact. On later ones, the order of an item has to show that it was put before.
    pub async fn all(&self, sets: &[char]) -> Result<u64, QueueError> {
        let put_after = self.queues.items.cluster().next_ballot().token;
        let mut spared = Spared { put_after, ids: BTreeSet::new(), is_partial: false };
        let first_pages = || future::try_join_all(sets.iter().map(|set| self.page(*set, None)));
        let firsts = first_pages().await?;
        let is_long = firsts.iter().flat_map(|page| &page.lists).any(|list| list.len() >= PAGE);
        if is_long {
            self.spare_other_states(sets, &mut spared).await?;
        }
        let mut changed = 0;
        let passes = async {
            for (set, first) in sets.iter().zip(firsts) {
                self.all_of(*set, first, &spared, &mut changed).await?;
            }
            // During a long pass, items move to pages that it has already read, for example when their delay ends.
            if is_long && self.removes_ready() && !spared.is_partial {
                for (set, first) in sets.iter().zip(first_pages().await?) {
                    self.all_of(*set, Page { is_late: true, ..first }, &spared, &mut changed).await?;
                }
            }
            Ok::<_, QueueError>(())
        };
        passes.await.map(|()| changed).map_err(|error| error.after(self.queue, changed))
    }

    fn removes_ready(&self) -> bool {
        matches!(&self.change, ItemChange::Purge { states, .. } if states.contains(&ItemState::Ready))
    }

    /// Notes the first page of each state that a purge leaves out. Those items are the next to change their state.
    async fn spare_other_states(&self, sets: &[char], spared: &mut Spared) -> Result<(), QueueError> {
        use ItemState::{Blocked, Dead, Delayed, Leased, Ready};
        let ItemChange::Purge { states, .. } = &self.change else { return Ok(()) };
        let all = [(Blocked, 'b'), (Delayed, 'w'), (Ready, 'r'), (Ready, 'm'), (Leased, 'l'), (Dead, 'd')];
        let others: Vec<_> =
            all.into_iter().filter(|(state, _)| !states.contains(state)).map(|it| it.1).collect();
        let pages = future::try_join_all(others.iter().map(|set| self.page(*set, None))).await?;
        for (set, Page { lists, .. }) in others.into_iter().zip(pages) {
            spared.is_partial |= lists.iter().any(|list| list.len() >= PAGE);
            let mut votes = BTreeMap::<ItemId, usize>::new();
            for (_, id) in lists.iter().flatten().filter_map(|member| parse_member(member)) {
                *votes.entry(id).or_default() += 1;
            }
            let nodes = lists.len();
            let checks = votes.into_iter().map(|(id, votes)| async move {
                if votes >= nodes && !sets.contains(&set) {
                    return Ok::<_, QueueError>(Some(id));
                }
                // An index is out of date, or the set can have items of a chosen state. So read the item.
                let view = self.queues.view(self.queue, Some(id), self.deadline).await?;
                Ok(view.filter(|view| !states.contains(&view.state)).map(|view| view.id))
            });
            let ids: Vec<_> = stream::iter(checks).buffer_unordered(CHANGE_AT_ONCE).try_collect().await?;
            spared.ids.extend(ids.into_iter().flatten());
        }
        Ok(())
    }

    async fn all_of(
        &self,
        set: char,
        first: Page,
        spared: &Spared,
        changed: &mut u64,
    ) -> Result<(), QueueError> {
        let mut until = if first.is_late { spared.put_after } else { Token::MAX };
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
            let items = items.filter(|(order, id)| *order <= until && !spared.ids.contains(id));
            let some = self.count(items.map(|(_, id)| id).collect()).await?;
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
            (lists, until) = (self.page(set, after.clone()).await?.lists, spared.put_after);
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
