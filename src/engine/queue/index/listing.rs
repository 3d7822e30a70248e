//! Lists the members of a queue's sets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Index, census_request};
use crate::consensus::register::{Names, RegisterError, merge_names};
use crate::node::operation::{MemberPosition, NameList};
use crate::queue::{ItemListRequest, ItemState};
use crate::runtime::Moment;
use crate::types::duration::millis;
use crate::types::limits;

impl Index {
    /// The next members of the set that has the items in a state, by the indexes of a quorum.
    pub async fn members(&self, request: &ItemListRequest, deadline: Moment) -> Result<Names, RegisterError> {
        let ItemListRequest { queue, state, page_size, after, .. } = request;
        let ask = async |set, limit, after| {
            let answers = self.ask(census_request(queue, set, limit, after), deadline).await?;
            Ok::<_, RegisterError>(answers.into_iter().map(|census| census.members).collect::<Vec<_>>())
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
}

/// Where a list continues after this member. If the item is no longer in this state, the time of the
/// member before it counts: a list by time can't continue without one.
pub fn position_after(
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
pub fn full_lists(lists: Vec<Vec<String>>, limit: usize) -> Vec<NameList> {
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
            let next = position_after(state, "b", remaining, last, 50);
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
