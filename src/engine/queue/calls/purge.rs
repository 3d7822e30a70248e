//! [`Purge`]: removes the items that are in certain states (`docs/internals/design/queues.md#purge-and-redrive`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, future, stream};

use super::edit::{CHANGE_AT_ONCE, Edit, PAGE, Spared};
use crate::queue::index::census_request;
use crate::queue::index::listing::MemberLists;
use crate::queue::item::ItemChange;
use crate::queue::{Ending, ItemState, QueueError, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::index_set::IndexSet;

/// The sets in the order of a purge, with the state of their items. Items whose delay, lease or mark has expired move
/// to the ready ones, so those come after them.
const SETS: [(IndexSet, ItemState); 6] = [
    (IndexSet::Blocked, ItemState::Blocked),
    (IndexSet::Delayed, ItemState::Delayed),
    (IndexSet::Leased, ItemState::Leased),
    (IndexSet::Marked, ItemState::Ready),
    (IndexSet::Ready, ItemState::Ready),
    (IndexSet::Dead, ItemState::Dead),
];

pub struct Purge<'a> {
    edit: Edit<'a>,
    states: Vec<ItemState>,
}

impl<'a> Purge<'a> {
    /// The ids of removed items are remembered for `retention`.
    pub fn new(
        queues: &'a Queues,
        queue: &'a QueueName,
        states: &[ItemState],
        retention: Duration,
        deadline: Moment,
    ) -> Self {
        let mut states = states.to_vec();
        // Otherwise each would become ready during the purge, and be removed or not by chance.
        if states.contains(&ItemState::Ready) {
            states.push(ItemState::Blocked);
        }
        let change = ItemChange::Purge { states: states.clone(), retention, ending: Ending::Purged };
        Self { edit: Edit { queues, queue, change, deadline }, states }
    }

    /// Returns the number of removed items.
    pub async fn run(&self) -> Result<u64, QueueError> {
        let mut removed = 0;
        let ended = self.remove(&mut removed).await;
        ended.map(|()| removed).map_err(|error| error.after(self.edit.queue, removed))
    }

    /// Whether it would remove an item.
    pub async fn finds_any(&self) -> Result<bool, QueueError> {
        let Edit { queues, queue, deadline, .. } = self.edit;
        if queues.index.is_empty(queue, deadline).await? {
            return Ok(false);
        }
        let ids: BTreeSet<_> =
            self.first_pages().await?.iter().flat_map(|(_, page)| page.items().into_keys()).collect();
        let views = stream::iter(ids)
            .map(|id| queues.view(queue, Some(id), deadline))
            .buffer_unordered(CHANGE_AT_ONCE);
        Ok(views
            .try_any(|view| future::ready(view.is_some_and(|view| self.states.contains(&view.state))))
            .await?)
    }

    async fn remove(&self, removed: &mut u64) -> Result<(), QueueError> {
        let mut spared = self.edit.spare_later_puts();
        let firsts = self.first_pages().await?;
        let is_long = firsts.iter().any(|(_, page)| page.is_full() || page.is_late);
        let mut knows_others = true;
        if is_long {
            let others = self.other_pages().await?;
            knows_others = !others.iter().any(MemberLists::is_full);
            let items = || others.iter().flat_map(MemberLists::items);
            spared.ids.extend(items().filter_map(|(id, is_agreed)| is_agreed.then_some(id)));
            self.spare_disputed(items(), &mut spared).await?;
        } else {
            self.spare_disputed(firsts.iter().flat_map(|(_, page)| page.items()), &mut spared).await?;
        }
        for (set, first) in firsts {
            let has_unseen_groups = set == IndexSet::Blocked && first.is_full();
            self.walk(set, first, &spared, removed).await?;
            if has_unseen_groups {
                spared.turns_until = self.edit.token_now();
            }
        }
        // During a long pass, items move to pages that it has already read, for example when their delay ends.
        if is_long && knows_others && self.states.contains(&ItemState::Ready) {
            for (set, first) in self.first_pages().await? {
                self.walk(set, MemberLists { is_late: true, ..first }, &spared, removed).await?;
            }
        }
        Ok(())
    }

    async fn walk(
        &self,
        set: IndexSet,
        first: MemberLists,
        spared: &Spared,
        removed: &mut u64,
    ) -> Result<(), QueueError> {
        if set == IndexSet::Blocked {
            self.edit.walk_groups(first, spared, removed).await
        } else {
            self.edit.walk(set, first, spared, removed).await
        }
    }

    async fn first_pages(&self) -> Result<Vec<(IndexSet, MemberLists)>, QueueError> {
        let chosen = SETS.into_iter().filter(|(_, state)| self.states.contains(state));
        let pages = chosen.map(|(set, _)| async move { Ok((set, self.edit.page(set, None).await?)) });
        future::try_join_all(pages).await
    }

    /// The first page of each state that the purge leaves out. Those items are the next to change their state.
    async fn other_pages(&self) -> Result<Vec<MemberLists>, QueueError> {
        let Edit { queues, queue, deadline, .. } = self.edit;
        let others = SETS.into_iter().filter(|(_, state)| !self.states.contains(state));
        let pages = others.map(|(set, _)| async move {
            let answers = queues.index.ask(census_request(queue, set, PAGE, None), deadline).await?;
            Ok(MemberLists::of(answers, PAGE, false))
        });
        future::try_join_all(pages).await
    }

    /// Reads the items on which the indexes don't agree, and spares those that are in other states.
    async fn spare_disputed(
        &self,
        items: impl Iterator<Item = (ItemId, bool)>,
        spared: &mut Spared,
    ) -> Result<(), QueueError> {
        let Edit { queues, queue, deadline, .. } = self.edit;
        let disputed: BTreeSet<_> = items.filter_map(|(id, is_agreed)| (!is_agreed).then_some(id)).collect();
        let reads = disputed.into_iter().map(|id| async move {
            queues.view(queue, Some(id.clone()), deadline).await.map(|view| (id, view))
        });
        let mut views = stream::iter(reads).buffer_unordered(CHANGE_AT_ONCE);
        while let Some((id, view)) = views.try_next().await? {
            if !view.is_some_and(|view| self.states.contains(&view.state)) {
                spared.ids.insert(id);
            }
        }
        Ok(())
    }
}
