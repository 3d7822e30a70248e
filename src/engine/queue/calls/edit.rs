//! [`Edit`]: applies one change to many items of a queue.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, future, stream};

use crate::node::operation::MemberPosition;
use crate::queue::index::census_request;
use crate::queue::item::{ItemAnswer, ItemChange, parse_member};
use crate::queue::{Edited, ItemState, QueueError, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};
use crate::types::index_set::IndexSet;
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

impl Page {
    fn is_full(&self) -> bool {
        self.lists.iter().any(|list| list.len() >= PAGE)
    }

    /// The items in any list, and for each whether it is in all lists.
    fn items(&self) -> BTreeMap<ItemId, bool> {
        let mut votes = BTreeMap::<ItemId, usize>::new();
        for (_, id) in self.lists.iter().flatten().filter_map(|member| parse_member(member)) {
            *votes.entry(id).or_default() += 1;
        }
        votes.into_iter().map(|(id, votes)| (id, votes >= self.lists.len())).collect()
    }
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
    pub async fn all(&self, sets: &[IndexSet]) -> Result<u64, QueueError> {
        let put_after = self.queues.items.cluster().next_ballot().token;
        let mut spared = Spared { put_after, ids: BTreeSet::new(), is_partial: false };
        let firsts = self.first_pages(sets).await?;
        let is_long = firsts.iter().any(|(_, page)| page.is_full());
        self.spare_other_states(&firsts, &mut spared).await?;
        let mut changed = 0;
        let passes = async {
            for (set, first) in firsts {
                if self.other_sets().contains(&set) {
                    let ids = first.items().into_keys().filter(|id| spared.ids.contains(id)).collect();
                    changed += self.misplaced(set, ids).await?;
                }
                self.all_of(set, first, &spared, &mut changed).await?;
            }
            // During a long pass, items move to pages that it has already read, for example when their delay ends.
            if is_long && self.removes_ready() && !spared.is_partial {
                for (set, first) in self.first_pages(sets).await? {
                    self.all_of(set, Page { is_late: true, ..first }, &spared, &mut changed).await?;
                }
            }
            Ok::<_, QueueError>(())
        };
        passes.await.map(|()| changed).map_err(|error| error.after(self.queue, changed))
    }

    fn removes_ready(&self) -> bool {
        matches!(&self.change, ItemChange::Purge { states, .. } if states.contains(&ItemState::Ready))
    }

    /// The sets of the states that a purge leaves out.
    fn other_sets(&self) -> Vec<IndexSet> {
        use ItemState::{Blocked, Dead, Delayed, Leased, Ready};
        let ItemChange::Purge { states, .. } = &self.change else { return Vec::new() };
        let all = [
            (Blocked, IndexSet::Blocked),
            (Delayed, IndexSet::Delayed),
            (Ready, IndexSet::Ready),
            (Ready, IndexSet::Marked),
            (Leased, IndexSet::Leased),
            (Dead, IndexSet::Dead),
        ];
        all.into_iter().filter(|(state, _)| !states.contains(state)).map(|(_, set)| set).collect()
    }

    /// Notes the first page of each state that a purge leaves out. Those items are the next to change their state.
    async fn spare_other_states(
        &self,
        firsts: &[(IndexSet, Page)],
        spared: &mut Spared,
    ) -> Result<(), QueueError> {
        let others = self.other_sets();
        let (known, chosen): (Vec<_>, Vec<_>) = firsts.iter().partition(|(set, _)| others.contains(set));
        let unknown = others.iter().filter(|set| known.iter().all(|(first, _)| first != *set));
        let pages = future::try_join_all(unknown.map(|set| self.page(*set, None))).await?;
        let listed = BTreeSet::from_iter(chosen.iter().flat_map(|(_, page)| page.items().into_keys()));
        let has_more = chosen.iter().any(|(_, page)| page.is_full());
        let mut disputed = BTreeSet::new();
        for page in known.iter().map(|(_, page)| page).chain(&pages) {
            spared.is_partial |= page.is_full();
            for (id, is_agreed) in page.items() {
                // One index may have it in a chosen state, so the item has to tell which one is out of date.
                if !is_agreed && (has_more || listed.contains(&id)) {
                    disputed.insert(id);
                } else {
                    spared.ids.insert(id);
                }
            }
        }
        let chosen = self.in_chosen_states(disputed.iter().cloned().collect()).await?;
        spared.ids.extend(disputed.into_iter().filter(|id| !chosen.contains(id)));
        Ok(())
    }

    /// Changes those of these items that a clock step has put into this set too early. Returns their number.
    ///
    /// They are in a chosen state. So is an item that has just changed, but that one has also left the set.
    async fn misplaced(&self, set: IndexSet, ids: Vec<ItemId>) -> Result<u64, QueueError> {
        let chosen = self.in_chosen_states(ids).await?;
        if chosen.is_empty() {
            return Ok(0);
        }
        let listed = self.page(set, None).await?.items();
        self.count(chosen.into_iter().filter(|id| listed.get(id) == Some(&true)).collect()).await
    }

    /// Reads these items. Returns those that are in a state which the purge removes.
    async fn in_chosen_states(&self, ids: Vec<ItemId>) -> Result<BTreeSet<ItemId>, QueueError> {
        let mut chosen = BTreeSet::new();
        let ItemChange::Purge { states, .. } = &self.change else { return Ok(chosen) };
        let reads = ids.into_iter().map(|id| self.queues.view(self.queue, Some(id), self.deadline));
        let mut views = stream::iter(reads).buffer_unordered(CHANGE_AT_ONCE);
        while let Some(view) = views.try_next().await? {
            chosen.extend(view.filter(|view| states.contains(&view.state)).map(|view| view.id));
        }
        Ok(chosen)
    }

    async fn all_of(
        &self,
        set: IndexSet,
        first: Page,
        spared: &Spared,
        changed: &mut u64,
    ) -> Result<(), QueueError> {
        let mut until = if first.is_late { spared.put_after } else { Token::MAX };
        let (mut lists, mut after, mut passed) = (first.lists, None, BTreeSet::new());
        loop {
            // Other sets are sorted by scores, so a list of them continues only after a member that stays.
            let is_by_order = matches!(set, IndexSet::Ready | IndexSet::Dead);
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

    async fn first_pages(&self, sets: &[IndexSet]) -> Result<Vec<(IndexSet, Page)>, QueueError> {
        let pages = future::try_join_all(sets.iter().map(|set| self.page(*set, None))).await?;
        Ok(sets.iter().copied().zip(pages).collect())
    }

    async fn page(&self, set: IndexSet, after: Option<String>) -> Result<Page, QueueError> {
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
        self.queues.heads.pass_on(self.queue, work, self.deadline).await;
        let ItemAnswer::Edited(edited) = answer else { unreachable!("an edit does not answer {answer:?}") };
        Ok(edited)
    }
}
