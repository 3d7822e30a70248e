//! Removes blocked items from the back of their groups, so that no consumer gets an item whose predecessor was removed
//! (`docs/internals/design/groups.md#removing-a-group`).

use std::collections::{BTreeMap, BTreeSet};

use super::edit::{Edit, PAGE, Spared};
use crate::node::operation::MemberPosition;
use crate::queue::group::GROUP_DIGITS;
use crate::queue::index::listing::MemberLists;
use crate::queue::item::parse_member;
use crate::queue::{Ending, ItemState, QueueError};
use crate::runtime::mutant;
use crate::types::ids::ItemId;
use crate::types::index_set::IndexSet;
use crate::types::limits;

/// A blocked member, in the order of the index: by two parts of its group's digest, and then by its put.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BlockedMember<'a> {
    digest: u64,
    name: &'a str,
}

impl<'a> BlockedMember<'a> {
    fn at(position: &'a MemberPosition) -> Self {
        Self { digest: position.due_unix_ms, name: &position.member }
    }

    fn group(&self) -> (u64, Option<&'a str>) {
        (self.digest, self.name.get(..GROUP_DIGITS))
    }
}

impl Edit<'_> {
    /// Like [`Edit::walk`], for the blocked items. It lists a long group again after each half, because its
    /// consumer advances.
    pub async fn walk_groups(
        &self,
        first: MemberLists,
        spared: &Spared,
        removed: &mut u64,
    ) -> Result<(), QueueError> {
        let listed_at_once = if first.is_late { Default::default() } else { first.items() };
        let mut page = first;
        let mut end = None;
        // A node that lags still lists these.
        let mut tried = BTreeSet::new();
        let mut left = BTreeSet::new();
        loop {
            let listed = page.items();
            tried.retain(|id| listed.contains_key(id));
            let (start, members) = complete_part(&page);
            let chosen = members.into_iter().filter_map(|member| {
                let (order, id) = parse_member(member.name)?;
                let is_earlier = order <= spared.put_after || listed_at_once.contains_key(&id);
                (is_earlier && !spared.ids.contains(&id) && !tried.contains(&id)).then_some((member, id))
            });
            let chosen: Vec<_> = chosen.collect();
            left.extend(chosen.iter().map(|(_, id)| id.clone()));
            let steps = steps_for(&chosen);
            let groups: BTreeMap<_, _> = chosen.iter().map(|(member, id)| (id, member.group())).collect();
            match start {
                None if steps.is_empty() => break,
                Some(start) if steps.is_empty() => end = Some(start.clone()),
                None | Some(_) => {}
            }
            for ids in steps {
                for id in &ids {
                    left.remove(id);
                    tried.insert(id.clone());
                }
                let changed: BTreeSet<_> = self.changed_of(ids.clone()).await?.into_iter().collect();
                *removed += changed.len() as u64;
                for id in left_behind_removed(&ids, &changed, &groups) {
                    self.check_no_turn(id, listed.get(id) == Some(&true)).await?;
                }
            }
            page = self.page(IndexSet::Blocked, end.clone()).await?;
        }
        // These have got their turns meanwhile.
        *removed += self.apply_to(left.into_iter().collect()).await?;
        Ok(())
    }

    /// Fails if this item may have run. If all indexes have just listed it, it has not been forgotten long ago.
    async fn check_no_turn(&self, id: &ItemId, was_agreed: bool) -> Result<(), QueueError> {
        let has_had_turn = match self.queues.view(self.queue, Some(id.clone()), self.deadline).await? {
            Some(view) if view.state == ItemState::Done => view.ending == Ending::Acked && was_agreed,
            Some(view) => view.state != ItemState::Blocked,
            None => was_agreed,
        };
        mutant!(GapsUnreported, return Ok(()));
        if has_had_turn {
            Err(QueueError::GroupGap { queue: self.queue.clone(), id: id.to_string() })
        } else {
            Ok(())
        }
    }
}

/// The items of a step that it has left, although it has removed an earlier one of their group. A step has the last
/// item of each group first, and the result has it last.
fn left_behind_removed<'a, G: PartialEq>(
    step: &'a [ItemId],
    removed: &BTreeSet<ItemId>,
    groups: &BTreeMap<&ItemId, G>,
) -> Vec<&'a ItemId> {
    let in_order = step.chunk_by(|one, other| groups[one] == groups[other]).map(|group| group.iter().rev());
    let behind = in_order.flat_map(|group| group.skip_while(|id| !removed.contains(id)));
    behind.filter(|id| !removed.contains(id)).collect()
}

/// The members from which on no list lacks any, and the first of them if there may be more before it.
fn complete_part(page: &MemberLists) -> (Option<&MemberPosition>, BTreeSet<BlockedMember<'_>>) {
    let firsts = page.lists.iter().filter(|list| list.len() >= PAGE).filter_map(|list| list.first());
    let start = firsts.max_by_key(|first| BlockedMember::at(first));
    let members = page.lists.iter().flatten().map(BlockedMember::at);
    (start, members.filter(|member| start.is_none_or(|start| *member >= BlockedMember::at(start))).collect())
}

/// Lists of items that may be removed at the same time: the back of each long group, and all of a short one, an item in
/// each step.
fn steps_for(members: &[(BlockedMember<'_>, ItemId)]) -> Vec<Vec<ItemId>> {
    mutant!(
        GroupsPurgedFromFront,
        return members.chunks(PAGE).map(|all| all.iter().map(|it| it.1.clone()).collect()).collect()
    );
    let mut steps = Vec::new();
    for group in members.chunk_by(|(one, _), (other, _)| one.group() == other.group()) {
        let ids: Vec<_> = group.iter().rev().map(|(_, id)| id.clone()).collect();
        let at_once = limits::removable_at_once(ids.len());
        let step_count = if at_once == 1 { ids.len() } else { 1 };
        steps.resize(steps.len().max(step_count), Vec::new());
        for (step, ids) in steps.iter_mut().zip(ids.chunks(at_once).take(step_count)) {
            step.extend_from_slice(ids);
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_items_of_a_group_are_removed_one_by_one() {
        let sizes_of_steps = |groups: &[usize]| {
            let member = |digest| (BlockedMember { digest, name: "" }, ItemId::parse("a").unwrap());
            let members =
                groups.iter().zip(0..).flat_map(|(count, digest)| (0..*count).map(move |_| member(digest)));
            Vec::from_iter(steps_for(&Vec::from_iter(members)).iter().map(Vec::len))
        };
        assert_eq!(sizes_of_steps(&[3, 1]), [2, 1, 1]);
        assert_eq!(sizes_of_steps(&[33]), [1; 33]);
        assert_eq!(sizes_of_steps(&[40]), [8]);
        assert_eq!(sizes_of_steps(&[2, 2_000]), [1_001, 1]);
    }
}
