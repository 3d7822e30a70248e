//! The calls for single items: list them, and redrive, reschedule or cancel them by id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, future, stream};

use super::queues::Queues;
use crate::consensus::register::{Names, merge_names};
use crate::node::operation::{CensusRequest, MemberPosition, NameList};
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::item::change::{ItemAnswer, ItemChange, States};
use crate::queue::item::value::{blocked_position, millis, parse_member};
use crate::queue::{Edited, ItemContent, ItemListRequest, ItemPage, ItemState, ItemView};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;
use crate::types::token::Token;

/// How many items are read at the same time, and about how many bytes. A node answers nothing else
/// while it sends them.
const READ_AT_ONCE: usize = 16;
const READ_BYTES: usize = 256 << 10;
/// About how many bytes an item has besides its texts and its payload.
pub(crate) const ITEM_BYTES: usize = 512;
/// How many items are changed at the same time.
const CHANGE_AT_ONCE: usize = 64;

impl Queues {
    /// Lists the items in one state. The list is not a snapshot: items that change their state
    /// meanwhile may be missing.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]; [`QueueError::Register`] without a quorum.
    pub async fn list_items(
        &self,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<ItemPage, QueueError> {
        let core = &self.core;
        core.check_exists(&request.queue, deadline).await?;
        let members = core.members(request, deadline).await?;
        let mut page = ItemPage { items: Vec::new(), next: None };
        let (mut rest, mut last) = (members.names.as_slice(), request.after.clone());
        let (mut bytes, mut largest) = (0, READ_BYTES / 2);
        while !rest.is_empty() {
            let (some, others) = rest.split_at(rest.len().min((READ_BYTES / largest).clamp(1, READ_AT_ONCE)));
            let views = some.iter().map(|member| core.view_member(&request.queue, member, deadline));
            let views: Vec<Option<ItemView>> = future::try_join_all(views).await?;
            for (member, view) in some.iter().zip(views) {
                let size = view.as_ref().map_or(0, bytes_of) + ITEM_BYTES;
                (bytes, largest) = (bytes + size, size.max(largest / 2));
                if bytes > request.bytes_max && !page.items.is_empty() {
                    page.next = last;
                    return Ok(page);
                }

                let now_unix_ms = core.runtime().clock.wall_unix_ms();
                let group = view.as_ref().and_then(|view| view.content.group.clone());
                // The index may be out of date, and the item in another state by now.
                let view = view.filter(|view| view.state == request.state);
                let remaining = view.as_ref().and_then(|view| view.remaining);
                last = Some(match group.filter(|_| request.state == ItemState::Blocked) {
                    Some(group) => MemberPosition {
                        member: member.clone(),
                        due_unix_ms: millis(blocked_position(&group, Token::ZERO).due),
                    },
                    None => position(request.state, member, remaining, last.as_ref(), now_unix_ms),
                });
                let shown = |view: ItemView| match request.with_payloads {
                    true => view,
                    false => {
                        let content = ItemContent { payload: Bytes::new(), ..view.content };
                        ItemView { content, ..view }
                    }
                };
                page.items.extend(view.map(shown));
            }
            rest = others;
        }
        page.next = last.filter(|_| members.more);
        Ok(page)
    }

    /// Makes dead items ready again and resets their attempts: the items with these ids, or all of
    /// them if `ids` is empty. Returns their number.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. After any other error some items may have been redriven. A
    /// repeat continues.
    pub async fn redrive(
        &self,
        queue: &QueueName,
        ids: &[ItemId],
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let core = &self.core;
        core.check_exists(queue, deadline).await?;
        let redriven = match ids.is_empty() {
            true => core.change_all(queue, 'd', &ItemChange::Redrive, deadline).await,
            false => core.change_each(queue, ids.to_vec(), &ItemChange::Redrive, deadline).await,
        };
        core.wait_queues.note_change(queue);
        redriven
    }

    /// Delivers items after `delay`, counted from now. Dead items start again with zero attempts.
    /// Items that a consumer has are not changed. Returns one result for each, in order.
    pub async fn reschedule(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        delay: Duration,
        deadline: Moment,
    ) -> Vec<Result<Edited, QueueError>> {
        let results = self.edit_each(queue, ids, &ItemChange::Reschedule { delay }, deadline).await;
        self.core.wait_queues.note_change(queue);
        results
    }

    /// Removes items, as if they had been acked. Those that a consumer has only if `even_if_leased`
    /// is set. Returns one result for each, in order.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn cancel(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        even_if_leased: bool,
        deadline: Moment,
    ) -> Result<Vec<Result<Edited, QueueError>>, QueueError> {
        let retention = self.core.options.or_default(queue, deadline).await?.done_retention;
        let states = States { ready: true, blocked: true, delayed: true, dead: true, leased: even_if_leased };
        Ok(self.edit_each(queue, ids, &ItemChange::Purge { states, retention }, deadline).await)
    }

    async fn edit_each(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        change: &ItemChange,
        deadline: Moment,
    ) -> Vec<Result<Edited, QueueError>> {
        let edits = ids.into_iter().map(|id| async move {
            match self.core.edit(queue, &id, change, deadline).await? {
                Some(edited) => Ok(edited),
                None => Err(QueueError::NoSuchItem { queue: queue.clone(), id }),
            }
        });
        stream::iter(edits).buffered(CHANGE_AT_ONCE).collect().await
    }
}

impl QueueCore {
    /// The next members of the set that has the items in a state, by the indexes of a quorum.
    async fn members(&self, request: &ItemListRequest, deadline: Moment) -> Result<Names, QueueError> {
        let ItemListRequest { queue, state, page_size, after, .. } = request;
        let ask = async |set, limit, after| {
            let queue = queue.as_str().to_owned();
            let census = CensusRequest { queue, set, limit, after, kept_for: Duration::ZERO };
            let answers = self.ask_census(census, deadline).await?;
            Ok::<_, QueueError>(answers.into_iter().map(|census| census.members).collect::<Vec<_>>())
        };
        let in_set = async |set| ask(set, *page_size, after.clone()).await;
        Ok(match state {
            ItemState::Ready => {
                let mut indexes = in_set('r').await?;
                // Items that a daemon has claimed a moment ago are in a set of their own, by time.
                let marked: BTreeSet<String> =
                    ask('m', limits::BATCH_ITEMS_MAX, None).await?.into_iter().flatten().collect();
                let is_next = |member: &String| after.as_ref().is_none_or(|after| *member > after.member);
                indexes.push(marked.into_iter().filter(is_next).take(*page_size).collect());
                merge_names(full_lists(indexes, *page_size), *page_size).0
            }
            ItemState::Dead => merge_names(full_lists(in_set('d').await?, *page_size), *page_size).0,
            ItemState::Blocked => merge_by_rank(in_set('b').await?, *page_size),
            ItemState::Delayed => merge_by_rank(in_set('w').await?, *page_size),
            ItemState::Leased => merge_by_rank(in_set('l').await?, *page_size),
            ItemState::Done => Names { names: Vec::new(), more: false },
        })
    }

    async fn view_member(
        &self,
        queue: &QueueName,
        member: &str,
        deadline: Moment,
    ) -> Result<Option<ItemView>, QueueError> {
        match parse_member(member) {
            Some((_, id)) => self.view(queue, &id, deadline).await,
            None => Ok(None),
        }
    }

    /// Returns the number of items that the change applied to.
    pub async fn change_each(
        &self,
        queue: &QueueName,
        ids: Vec<ItemId>,
        change: &ItemChange,
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let count = ids.len();
        let edits = ids.into_iter().map(|id| async move { self.edit(queue, &id, change, deadline).await });
        let mut edits = stream::iter(edits).buffer_unordered(CHANGE_AT_ONCE);
        let mut changed = 0;
        while let Some(edited) = edits.next().await {
            match edited {
                Ok(edited) => changed += u64::from(edited.is_some_and(|edited| edited.is_changed)),
                Err(error) if count == 1 => return Err(error),
                // The error may say that nothing happened, but that is true of one item only.
                Err(_) => return Err(QueueError::Unfinished { queue: queue.clone(), items: changed }),
            }
        }
        Ok(changed)
    }

    /// Changes one item by its id. Returns `None` if there is no such item.
    async fn edit(
        &self,
        queue: &QueueName,
        id: &ItemId,
        change: &ItemChange,
        deadline: Moment,
    ) -> Result<Option<Edited>, QueueError> {
        match self.change(queue, id, change.clone(), deadline).await?.answer {
            ItemAnswer::Edited(edited) => Ok(edited),
            other => unreachable!("this change does not answer {other:?}"),
        }
    }
}

fn bytes_of(view: &ItemView) -> usize {
    let attributes = view.content.attributes.iter().map(|(key, value)| key.len() + value.len());
    view.id.as_str().len() + view.content.payload.len() + view.reason.len() + attributes.sum::<usize>()
}

/// Where a list continues after this member. If the item is no longer in this state, the time of the
/// member before it counts: a list by time can't continue without one.
fn position(
    state: ItemState,
    member: &str,
    remaining: Option<Duration>,
    last: Option<&MemberPosition>,
    now_unix_ms: u64,
) -> MemberPosition {
    let due_unix_ms = match (state, remaining) {
        (ItemState::Ready | ItemState::Dead | ItemState::Done, _) => 0,
        (ItemState::Blocked, _) => last.map_or(0, |last| last.due_unix_ms),
        (ItemState::Delayed | ItemState::Leased, Some(remaining)) => now_unix_ms + millis(remaining),
        (ItemState::Delayed | ItemState::Leased, None) => last.map_or(now_unix_ms, |last| last.due_unix_ms),
    };
    MemberPosition { member: member.to_owned(), due_unix_ms }
}

/// Merges lists that are in the order of time. Nodes measure time differently, but they agree on the
/// order of members that are not due at nearly the same moment.
fn merge_by_rank(indexes: Vec<Vec<String>>, limit: usize) -> Names {
    let is_full = indexes.iter().any(|names| names.len() >= limit);
    let mut ranks: BTreeMap<String, usize> = BTreeMap::new();
    for (rank, name) in indexes.into_iter().flat_map(|names| names.into_iter().enumerate()) {
        ranks.entry(name).and_modify(|best| *best = rank.min(*best)).or_insert(rank);
    }
    let mut names: Vec<(usize, String)> = ranks.into_iter().map(|(name, rank)| (rank, name)).collect();
    names.sort_unstable();
    let more = is_full || names.len() > limit;
    Names { names: names.into_iter().take(limit).map(|(_, name)| name).collect(), more }
}

/// A list with as many names as were asked for may have more after the last one.
pub(crate) fn full_lists(lists: Vec<Vec<String>>, limit: usize) -> Vec<NameList> {
    let full =
        |names: Vec<String>| NameList { last: names.last().filter(|_| names.len() >= limit).cloned(), names };
    lists.into_iter().map(full).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_by_time_continue_after_items_that_have_left() {
        let second = Duration::from_secs(1);
        let last = MemberPosition { member: "a".to_owned(), due_unix_ms: 70 };
        for (state, remaining, last, due) in [
            (ItemState::Delayed, Some(second), Some(&last), 1_050),
            (ItemState::Delayed, None, Some(&last), 70),
            (ItemState::Leased, None, None, 50),
            (ItemState::Ready, None, Some(&last), 0),
            (ItemState::Dead, None, None, 0),
        ] {
            let next = position(state, "b", remaining, last, 50);
            assert_eq!(next, MemberPosition { member: "b".to_owned(), due_unix_ms: due }, "{state:?}");
        }
    }

    #[test]
    fn lists_by_time_keep_their_order() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        for (one, two, limit, page, more) in [
            (&["c", "a"][..], &["c", "a"][..], 5, &["c", "a"][..], false),
            (&["c", "a"], &["c", "a"], 2, &["c", "a"], true),
            // The second node has missed `c`, and the first one `b`.
            (&["c", "a"], &["a", "b"], 5, &["a", "c", "b"], false),
            (&["c", "a"], &["b"], 2, &["b", "c"], true),
            (&[], &[], 5, &[], false),
        ] {
            let merged = merge_by_rank(vec![names(one), names(two)], limit);
            assert_eq!(merged, Names { names: names(page), more }, "{one:?} {two:?} {limit}");
        }
    }
}
