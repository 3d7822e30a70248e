//! Lists the members of a queue's sets.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Index, census_in, census_request};
use crate::consensus::register::{Names, RegisterError, merge_names, wait_unless};
use crate::node::operation::{Census, CensusRequest, MemberPosition, NameList, Operation};
use crate::queue::{ItemCursor, ItemListRequest, ItemState};
use crate::runtime::Moment;
use crate::types::duration::millis;
use crate::types::ids::NodeIndex;
use crate::types::limits;

/// How long a page waits for the node that the list follows, before it changes to another one.
const FOLLOWED_NODE_WAIT: Duration = Duration::from_secs(1);

impl Index {
    /// The next members of the set that has the items in a state, and the node whose order they have. There may be
    /// none yet, although more follow.
    pub async fn members(
        &self,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<(Names, Option<NodeIndex>), RegisterError> {
        let ItemListRequest { queue, state, page_size, after, .. } = request;
        let after = after.as_ref().map(|after| after.member.as_str());
        let set = match state {
            ItemState::Ready => 'r',
            ItemState::Dead => 'd',
            ItemState::Blocked => return self.by_score('b', |of| of.blocked, request, deadline).await,
            ItemState::Delayed => return self.by_score('w', |of| of.delayed, request, deadline).await,
            ItemState::Leased => return self.by_score('l', |of| of.leased, request, deadline).await,
            ItemState::Done => return Ok((Names { names: Vec::new(), more: false }, None)),
        };
        let after_member = after.map(|member| MemberPosition { member: member.to_owned(), due_unix_ms: 0 });
        let question = census_request(queue, set, *page_size, after_member);
        let answers = self.ask(question.clone(), deadline).await?;
        let Some(mut indexes) = self.with_overdue(question, answers, deadline).await? else {
            return Ok((Names { names: Vec::new(), more: true }, None));
        };
        if *state == ItemState::Ready {
            // Items that a daemon has claimed a moment ago are in a set of their own, by time.
            let marked =
                self.ask(census_request(queue, 'm', limits::BATCH_ITEMS_MAX, None), deadline).await?;
            let marked: BTreeSet<String> = marked.into_iter().flat_map(|census| census.members).collect();
            let is_next = |member: &String| after.is_none_or(|after| member.as_str() > after);
            indexes.push(marked.into_iter().filter(is_next).take(*page_size).collect());
        }
        Ok((merge_names(full_lists(indexes, *page_size), *page_size).0, None))
    }

    /// The members in these answers, or in later ones.
    ///
    /// A census moves only as many due items to the ready ones as it lists. The others would later land before the end
    /// of this page, so this asks again until all are moved. Returns `None` if that takes half of the time.
    pub async fn with_overdue(
        &self,
        mut question: CensusRequest,
        mut answers: Vec<Census>,
        deadline: Moment,
    ) -> Result<Option<Vec<Vec<String>>>, RegisterError> {
        let (began, limit) = (self.items.now(), question.limit);
        question.limit = limit.max(limits::BATCH_ITEMS_MAX);
        while answers.iter().any(|census| census.overdue > 0) {
            if self.items.now().since(began) >= deadline.since(began) / 2 {
                return Ok(None);
            }
            answers = self.ask(question.clone(), deadline).await?;
        }
        Ok(Some(answers.into_iter().map(|census| census.members.into_iter().take(limit).collect()).collect()))
    }

    /// Nodes differ in the order of items that are due at nearly the same time, so a list of several pages follows one
    /// node. It takes the one with the median count: a node that has missed writes has too few items, or too many.
    async fn by_score(
        &self,
        set: char,
        count: fn(&Census) -> u64,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<(Names, Option<NodeIndex>), RegisterError> {
        let (limit, followed) = (request.page_size, request.after.as_ref().and_then(|after| after.node));
        let after =
            request.after.clone().map(|it| MemberPosition { member: it.member, due_unix_ms: it.due_unix_ms });
        let question = Operation::Census(census_request(&request.queue, set, limit, after));
        let find = |answers: &[(NodeIndex, Census)]| answers.iter().position(|it| Some(it.0) == followed);
        let wait = |answers: &[(NodeIndex, Census)]| match (followed, find(answers)) {
            (_, Some(_)) => Duration::ZERO,
            (Some(_), None) => FOLLOWED_NODE_WAIT,
            (None, None) => wait_unless(answers.windows(2).all(|pair| pair[0].1 == pair[1].1)),
        };
        let pick = |node, answer| Some((node, census_in(answer)?));
        let mut answers = self.items.registers.ask_by_node(&question, pick, wait, deadline).await?;
        answers.sort_by_key(|(_, census)| count(census));
        let (node, census) = &answers[find(&answers).unwrap_or(answers.len() / 2)];
        let mut names = Names { names: census.members.clone(), more: census.members.len() >= limit };
        if request.after.is_none() && !names.more {
            // A short list also gets what that node lacks. Its own members may all be outdated.
            let others = answers.iter().flat_map(|(_, other)| &other.members);
            let lacking: BTreeSet<_> = others.filter(|member| !census.members.contains(member)).collect();
            names.names.extend(lacking.into_iter().cloned());
        }
        Ok((names, Some(*node)))
    }
}

/// Where a list continues after this member. If the item is no longer in this state, the time of the
/// member before it counts: a list by time can't continue without one.
pub fn position_after(
    state: ItemState,
    member: &str,
    remaining: Option<Duration>,
    last: Option<&ItemCursor>,
    now_unix_ms: u64,
) -> ItemCursor {
    let due_unix_ms = match (state, remaining) {
        (ItemState::Ready | ItemState::Dead | ItemState::Done, _) => 0,
        (ItemState::Blocked, _) => last.map_or(0, |last| last.due_unix_ms),
        (ItemState::Delayed | ItemState::Leased, Some(remaining)) => now_unix_ms + millis(remaining),
        (ItemState::Delayed | ItemState::Leased, None) => last.map_or(now_unix_ms, |last| last.due_unix_ms),
    };
    ItemCursor { member: member.to_owned(), due_unix_ms, node: None }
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
        let last = ItemCursor { member: "a".to_owned(), due_unix_ms: 70, node: None };
        for (state, remaining, last, due) in [
            (ItemState::Delayed, Some(second), Some(&last), 1_050),
            (ItemState::Delayed, None, Some(&last), 70),
            (ItemState::Leased, None, None, 50),
            (ItemState::Ready, None, Some(&last), 0),
            (ItemState::Dead, None, None, 0),
        ] {
            let next = position_after(state, "b", remaining, last, 50);
            assert_eq!(
                next,
                ItemCursor { member: "b".to_owned(), due_unix_ms: due, node: None },
                "{state:?}"
            );
        }
    }
}
