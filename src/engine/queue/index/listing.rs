//! Lists the members of a queue's sets.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Index, census_in, census_request};
use crate::consensus::register::{Names, RegisterError, merge_names, wait_unless};
use crate::node::operation::{Census, CensusRequest, MemberPosition, NameList, Operation};
use crate::queue::{ItemCursor, ItemListRequest, ItemState};
use crate::runtime::Moment;
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::limits;

/// How long a page waits for the node that the list follows, before it changes to another one.
const FOLLOWED_NODE_WAIT: Duration = Duration::from_secs(1);

/// A page of a set. It may be empty, although more members follow.
pub struct Members {
    pub cursors: Vec<ItemCursor>,
    pub more: bool,
}

/// The members of a set by each index of a quorum.
pub struct MemberLists {
    pub lists: Vec<Vec<MemberPosition>>,
    /// They took several requests, so they may have items that were put meanwhile.
    pub is_late: bool,
}

impl MemberLists {
    pub fn of(answers: Vec<Census>, limit: usize, is_late: bool) -> Self {
        let positions = |census: Census| {
            let dues = census.dues.into_iter().chain(std::iter::repeat(0));
            let members = census.members.into_iter().zip(dues).take(limit);
            members.map(|(member, due_unix_ms)| MemberPosition { member, due_unix_ms }).collect()
        };
        Self { lists: answers.into_iter().map(positions).collect(), is_late }
    }

    pub fn into_names(self) -> Vec<Vec<String>> {
        self.lists.into_iter().map(|list| list.into_iter().map(|it| it.member).collect()).collect()
    }
}

impl Index {
    /// The next members of the set that has the items in a state.
    pub async fn members(
        &self,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<Members, RegisterError> {
        let ItemListRequest { queue, state, page_size, after, .. } = request;
        let after = after.as_ref().map(|after| after.member.as_str());
        let set = state.index_set();
        match state {
            ItemState::Blocked => return self.by_score(set, |of| of.blocked, request, deadline).await,
            ItemState::Delayed => return self.by_score(set, |of| of.delayed, request, deadline).await,
            ItemState::Leased => return self.by_score(set, |of| of.leased, request, deadline).await,
            ItemState::Done => return Ok(Members { cursors: Vec::new(), more: false }),
            ItemState::Ready | ItemState::Dead => {}
        }
        let after_member = after.map(|member| MemberPosition { member: member.to_owned(), due_unix_ms: 0 });
        let question = census_request(queue, set, *page_size, after_member);
        let Some(lists) = self.complete_members(question, deadline).await? else {
            return Ok(Members { cursors: Vec::new(), more: true });
        };
        let mut indexes = lists.into_names();
        if *state == ItemState::Ready {
            // Items that a daemon has claimed a moment ago are in a set of their own, by time.
            let marked = self
                .ask(census_request(queue, IndexSet::Marked, limits::BATCH_ITEMS_MAX, None), deadline)
                .await?;
            let marked: BTreeSet<String> = marked.into_iter().flat_map(|census| census.members).collect();
            let is_next = |member: &String| after.is_none_or(|after| member.as_str() > after);
            indexes.push(marked.into_iter().filter(is_next).take(*page_size).collect());
        }
        let merged = merge_names(full_lists(indexes, *page_size), *page_size);
        let cursors =
            merged.names.into_iter().map(|member| ItemCursor { member, due_unix_ms: 0, node: None });
        Ok(Members { cursors: cursors.collect(), more: merged.next.is_some() })
    }

    /// The members of [`IndexSet::Front`] in any index of a quorum: the ready ones, and the others.
    pub async fn front(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<(Names, Members), RegisterError> {
        let limit = limits::BATCH_ITEMS_MAX;
        let answers = self.ask(census_request(queue, IndexSet::Front, limit, None), deadline).await?;
        let more = has_misplaced(&answers);
        let mut others = BTreeSet::new();
        let mut ready = Vec::new();
        for Census { mut members, dues, .. } in answers {
            ready.push(members.split_off(dues.len().min(members.len())));
            others.extend(members);
        }
        let cursors = others.into_iter().map(|member| ItemCursor { member, due_unix_ms: 0, node: None });
        Ok((merge_names(full_lists(ready, limit), limit), Members { cursors: cursors.collect(), more }))
    }

    /// Asks for members of a set until no node has any left to move there. Otherwise those would later land before the
    /// end of this page. Returns `None` if that takes half of the time; the nodes keep what they have moved.
    pub async fn complete_members(
        &self,
        mut question: CensusRequest,
        deadline: Moment,
    ) -> Result<Option<MemberLists>, RegisterError> {
        let began = self.items.now();
        let limit = question.limit;
        let mut answers = self.ask(question.clone(), deadline).await?;
        let is_late = has_misplaced(&answers);
        // A census moves only as many due items as it lists.
        question.limit = limit.max(limits::BATCH_ITEMS_MAX);
        while has_misplaced(&answers) {
            if self.is_half_over(began, deadline) {
                return Ok(None);
            }
            answers = self.ask(question.clone(), deadline).await?;
        }
        Ok(Some(MemberLists::of(answers, limit, is_late)))
    }

    fn is_half_over(&self, began: Moment, deadline: Moment) -> bool {
        self.items.now().since(began) >= deadline.since(began) / 2
    }

    /// Nodes differ in the order of items that are due at nearly the same time, so a list of several pages follows one
    /// node. It takes the one with the median count: a node that has missed writes has too few items, or too many.
    async fn by_score(
        &self,
        set: IndexSet,
        count: fn(&Census) -> u64,
        request: &ItemListRequest,
        deadline: Moment,
    ) -> Result<Members, RegisterError> {
        let began = self.items.now();
        let limit = request.page_size;
        let cursor = request.after.as_ref().filter(|after| !after.is_start());
        let followed = cursor.and_then(|after| after.node);
        let after =
            cursor.map(|it| MemberPosition { member: it.member.clone(), due_unix_ms: it.due_unix_ms });
        let question = Operation::Census(census_request(&request.queue, set, limit, after));
        let find = |answers: &[(NodeIndex, Census)]| answers.iter().position(|it| Some(it.0) == followed);
        let agree = |a: &Census, b: &Census| count(a) == count(b) && a.members == b.members;
        let wait = |answers: &[(NodeIndex, Census)]| match (followed, find(answers)) {
            (_, Some(_)) => Duration::ZERO,
            (Some(_), None) => FOLLOWED_NODE_WAIT,
            (None, None) => wait_unless(answers.windows(2).all(|pair| agree(&pair[0].1, &pair[1].1))),
        };
        let pick = |node, answer| Some((node, census_in(answer)?));
        let mut answers = loop {
            let answers = self.items.registers.ask_by_node(&question, pick, wait, deadline).await?;
            if !has_misplaced(answers.iter().map(|(_, census)| census)) {
                break answers;
            }
            if self.is_half_over(began, deadline) {
                return Ok(Members { cursors: Vec::new(), more: true });
            }
        };
        answers.sort_by_key(|(_, census)| count(census));
        let chosen = &answers[find(&answers).unwrap_or(answers.len() / 2)];
        let mut members =
            Members { cursors: cursors(chosen).collect(), more: chosen.1.members.len() >= limit };
        if cursor.is_none() && !members.more {
            // A short list also gets what that node lacks. Its own members may all be outdated.
            let mut seen: BTreeSet<_> = chosen.1.members.iter().cloned().collect();
            members
                .cursors
                .extend(answers.iter().flat_map(cursors).filter(|it| seen.insert(it.member.clone())));
        }
        Ok(members)
    }
}

fn has_misplaced<'a>(answers: impl IntoIterator<Item = &'a Census>) -> bool {
    answers.into_iter().any(|census| census.misplaced > 0)
}

fn cursors((node, census): &(NodeIndex, Census)) -> impl Iterator<Item = ItemCursor> {
    let members = census.members.iter().cloned().zip(census.dues.iter().copied());
    members.map(|(member, due_unix_ms)| ItemCursor { member, due_unix_ms, node: Some(*node) })
}

/// A list with as many names as were asked for may have more after the last one.
pub fn full_lists(lists: Vec<Vec<String>>, limit: usize) -> Vec<NameList> {
    let full =
        |names: Vec<String>| NameList { last: names.last().filter(|_| names.len() >= limit).cloned(), names };
    lists.into_iter().map(full).collect()
}
