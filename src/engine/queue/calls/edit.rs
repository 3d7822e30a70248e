//! [`Edit`]: applies one change to many items of a queue.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, future, stream};

use crate::node::operation::{CensusRequest, MemberPosition};
use crate::queue::index::census_request;
use crate::queue::index::listing::MemberLists;
use crate::queue::item::{ItemAnswer, ItemChange, name_of, parse_member};
use crate::queue::{Edited, QueueError, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::token::Token;

/// How many items are changed at the same time.
pub const CHANGE_AT_ONCE: usize = 64;
/// How many items one request to the indexes returns.
pub const PAGE: usize = 2_048;

pub struct Edit<'a> {
    pub queues: &'a Queues,
    pub queue: &'a QueueName,
    pub change: ItemChange,
    pub deadline: Moment,
}

impl MemberLists {
    pub(super) fn is_full(&self) -> bool {
        self.lists.iter().any(|list| list.len() >= PAGE)
    }

    /// The items in any list, and for each whether it is in all lists.
    pub(super) fn items(&self) -> BTreeMap<ItemId, bool> {
        let mut votes = BTreeMap::<ItemId, usize>::new();
        for (_, id) in self.lists.iter().flatten().filter_map(|it| parse_member(&it.member)) {
            *votes.entry(id).or_default() += 1;
        }
        votes.into_iter().map(|(id, votes)| (id, votes >= self.lists.len())).collect()
    }
}

/// The items that an edit leaves alone, because they come into its sets only while it runs.
pub struct Spared {
    pub put_after: Token,
    /// An item that gets the turn of its group gets a new order in the index. Up to this one, a later order may be that
    /// of an earlier item.
    pub turns_until: Token,
    /// These were in other states.
    pub ids: BTreeSet<ItemId>,
}

impl Edit<'_> {
    /// Changes the items that are in this set now. Returns their number.
    pub async fn all(&self, set: IndexSet) -> Result<u64, QueueError> {
        let spared = self.spare_later_puts();
        let first = self.page(set, None).await?;
        let mut changed = 0;
        let walked = self.walk(set, first, &spared, &mut changed).await;
        walked.map(|()| changed).map_err(|error| error.after(self.queue, changed))
    }

    pub fn spare_later_puts(&self) -> Spared {
        Spared { put_after: self.token_now(), turns_until: Token::ZERO, ids: BTreeSet::new() }
    }

    pub fn token_now(&self) -> Token {
        self.queues.items.cluster().next_ballot().token
    }

    /// Changes the items of a set, from its first page on, and adds their number to `changed`.
    ///
    /// A page that is read at once is exact. On later ones, the order of an item has to show that it was put before.
    pub async fn walk(
        &self,
        set: IndexSet,
        first: MemberLists,
        spared: &Spared,
        changed: &mut u64,
    ) -> Result<(), QueueError> {
        // Other sets are sorted by scores, so a list of them continues only after a member that stays.
        let is_by_order = matches!(set, IndexSet::Ready | IndexSet::Dead);
        let mut until = if first.is_late { spared.put_after } else { Token::MAX };
        let mut lists = first.into_names();
        let position = |member| MemberPosition { member, due_unix_ms: 0 };
        let mut after = None;
        let mut passed = BTreeSet::new();
        loop {
            let full =
                lists.iter().filter(|list| list.len() >= PAGE).filter_map(|list| list.last()).min().cloned();
            let members: BTreeSet<_> = lists.into_iter().flatten().collect();
            let members = members
                .iter()
                .filter(|member| !is_by_order || full.as_ref().is_none_or(|last| *member <= last));
            let items = members.filter_map(|member| parse_member(member));
            // Items that came after the change began stay as they are.
            mutant!(LaterItemsEdited, until = Token::MAX);
            let items = items.filter(|(_, id)| !spared.ids.contains(id));
            let some = self.apply_to(self.put_before(items.collect(), until, spared).await?).await?;
            *changed += some;
            match full {
                None => {
                    mutant!(
                        LaterItemsEdited,
                        if some > 0 {
                            lists = self.page(set, after.clone().map(position)).await?.into_names();
                            continue;
                        }
                    );
                    return Ok(());
                }
                Some(_) if !is_by_order && some > 0 => {}
                Some(last) if passed.insert(last.clone()) => after = Some(last),
                Some(_) => return Ok(()),
            }
            lists = self.page(set, after.clone().map(position)).await?.into_names();
            until = spared.put_after;
        }
    }

    /// Those of these items that were put before `until`, given their orders in the index.
    async fn put_before(
        &self,
        items: Vec<(Token, ItemId)>,
        until: Token,
        spared: &Spared,
    ) -> Result<Vec<ItemId>, QueueError> {
        let checks = items.into_iter().map(|(mut order, id)| async move {
            if order > until && order <= spared.turns_until {
                let read = self.queues.items.registers.read(&name_of(self.queue, &id), self.deadline).await?;
                order = read.value.item.map_or(order, |item| item.order);
            }
            Ok((order <= until).then_some(id))
        });
        stream::iter(checks).buffered(CHANGE_AT_ONCE).try_filter_map(future::ok).try_collect().await
    }

    /// The next members of a set. Blocked ones come from the back.
    pub async fn page(
        &self,
        set: IndexSet,
        after: Option<MemberPosition>,
    ) -> Result<MemberLists, QueueError> {
        let from_back = set == IndexSet::Blocked;
        let question = CensusRequest { from_back, ..census_request(self.queue, set, PAGE, after) };
        let page = self.queues.index.complete_members(question, self.deadline).await?;
        page.ok_or_else(|| QueueError::Unfinished { queue: self.queue.clone(), items: 0 })
    }

    /// Changes these items. Returns the number of those that the change applied to.
    pub async fn apply_to(&self, ids: Vec<ItemId>) -> Result<u64, QueueError> {
        Ok(self.changed_of(ids).await?.len() as u64)
    }

    /// The same. Returns the items that the change applied to.
    pub async fn changed_of(&self, ids: Vec<ItemId>) -> Result<Vec<ItemId>, QueueError> {
        let count = ids.len();
        let edits = ids.into_iter().map(|id| async move { (self.one(&id).await, id) });
        let mut edits = stream::iter(edits).buffer_unordered(CHANGE_AT_ONCE);
        let mut changed = Vec::new();
        while let Some((edited, id)) = edits.next().await {
            match edited {
                Ok(edited) => changed.extend(edited.is_some_and(|edited| edited.is_changed).then_some(id)),
                Err(error) if count == 1 => return Err(error),
                // The error may say that nothing happened, but that is true of one item only.
                Err(_) => {
                    return Err(QueueError::Unfinished {
                        queue: self.queue.clone(),
                        items: changed.len() as u64,
                    });
                }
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
