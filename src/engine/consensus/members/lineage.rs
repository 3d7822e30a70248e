//! [`Lineage`]: tells a cluster from its copies, which have the same id. Pure.
//!
//! `docs/internals/design/identity.md#a-copy-is-another-cluster` has the reasons.

use super::list_state::ListAnswer;
use super::witnesses::Witnesses;
use super::{MemberList, MemberState, RecoveryLoss};
use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::ids::{ClusterId, NodeIndex};
use crate::types::token::Ballot;

/// A cluster and its latest recovery. Restored files recover before they serve, so a copy that has
/// run by itself has a lineage of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    id: ClusterId,
    recovery: Option<Stamp>,
}

impl Lineage {
    /// The lineage of a list.
    pub fn of(list: &MemberList) -> Self {
        // The stamp of a founding changes when the founding starts over, and when its wait is ended.
        let has_recovered = !matches!(list.loss, RecoveryLoss::None | RecoveryLoss::Everything);
        mutant!(CopiesMerge, let has_recovered = false);
        Self { id: list.id, recovery: list.recovery.filter(|_| has_recovered) }
    }
}

/// Answers that show one cluster id with several lineages.
pub struct Fork {
    /// The highest list of the lineage that is the cluster.
    ours: (Ballot, MemberList),
    /// The nodes of the other lineages, with their lists.
    others: Vec<(NodeIndex, MemberList)>,
}

impl Fork {
    /// The fork in the answers; `None` if they have one lineage, or several cluster ids.
    pub fn of(answers: &[ListAnswer]) -> Option<Self> {
        let lists: Vec<_> = answers.iter().filter_map(|answer| Some((answer, answer.list()?))).collect();
        let first = Lineage::of(&lists.first()?.1);
        if lists.iter().any(|(_, list)| list.id != first.id)
            || lists.iter().all(|(_, list)| Lineage::of(list) == first)
        {
            return None;
        }
        let of_lineage = |lineage| lists.iter().filter(move |(_, list)| Lineage::of(list) == lineage);
        let has_quorum = |list: &MemberList| {
            let counting = of_lineage(Lineage::of(list))
                .filter(|(answer, _)| list.counts(answer.node, answer.incarnation));
            !list.is_recovering() && counting.count() >= list.size().quorum()
        };
        let highest = lists
            .iter()
            .filter_map(|(_, list)| of_lineage(Lineage::of(list)).max_by_key(|(answer, _)| answer.ballot()));
        let (answer, list) = highest.max_by_key(|(answer, list)| (has_quorum(list), answer.ballot()))?;
        let others = lists.iter().filter(|(_, other)| Lineage::of(other) != Lineage::of(list));
        let others = others.map(|(answer, list)| (answer.node, list.clone())).collect();
        Some(Self { ours: (answer.ballot(), list.clone()), others })
    }

    /// Leaves in the answers only servers of the cluster, and of a server that has taken part in a
    /// failed recovery no list. Returns the nodes whose servers belong to another cluster.
    pub fn resolve(&self, answers: &mut Vec<ListAnswer>, witnesses: &Witnesses) -> Vec<NodeIndex> {
        let (ballot, list) = &self.ours;
        let is_ours = |node| self.others.iter().all(|(other, _)| *other != node);
        let ours = Witnesses(witnesses.0.iter().filter(|witness| is_ours(witness.node)).cloned().collect());
        let mut strangers = Vec::new();
        for (node, own) in &self.others {
            let Some(witness) = witnesses.of(*node).filter(|_| !ours.0.is_empty()) else {
                answers.retain(|answer| answer.node != *node);
                continue;
            };
            // The sightings of a recovery may be absent.
            let was_left_out = list.is_recovering()
                || list.entry(*node).is_some_and(|entry| entry.state != MemberState::Member);
            let locations = ours.locations(list, *node);
            let is_known = locations.contains(&&*witness.location) || locations.is_empty() && was_left_out;
            let is_alive = witness.shows_quorum_in_use(own);
            mutant!(LivingClusterTaken, let is_alive = false);
            if !is_known || is_alive {
                strangers.push(*node);
            }
        }
        answers.retain(|answer| !strangers.contains(&answer.node));
        for answer in answers.iter_mut().filter(|answer| answer.ballot() > *ballot) {
            answer.record = None;
        }
        strangers
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{ballot, list, record};
    use super::super::witnesses::testing::witnesses;
    use super::*;
    use crate::types::ids::Incarnation;

    /// The first two servers have the test list. The third has recovered by itself.
    fn resolved(servers: &str) -> (Vec<u8>, Vec<bool>) {
        let witnesses = witnesses(servers);
        let recovery = Some(Stamp { ballot: ballot(9), ordinal: 0 });
        let mut copy = MemberList { recovery, loss: RecoveryLoss::LatestWrites, ..list() };
        copy.entries[..2].iter_mut().for_each(|entry| entry.incarnation = Incarnation(77));
        let records = [record(5, &list()), record(5, &list()), record(9, &copy)];
        let answer = |(witness, record): (&super::super::witnesses::Witness, _)| ListAnswer {
            node: witness.node,
            incarnation: witness.incarnation,
            record: Some(record),
        };
        let mut answers: Vec<_> = witnesses.0.iter().zip(records).map(answer).collect();
        let strangers = Fork::of(&answers).expect("two lineages").resolve(&mut answers, &witnesses);
        (
            strangers.iter().map(|node| node.0).collect(),
            answers.iter().map(|one| one.record.is_some()).collect(),
        )
    }

    #[test]
    fn quorum_with_incarnation_outweighs_a_higher_list() {
        assert_eq!(resolved("a+ b+ x+"), (vec![2], vec![true, true]));
        assert_eq!(resolved("a+ b+ c~"), (vec![], vec![true, true, false]), "its recovery has failed");
    }

    #[test]
    fn lineages_without_a_quorum_do_not_merge() {
        assert_eq!(resolved("a~ b~ x+"), (vec![0, 1], vec![true]));
    }
}
