//! [`ListState`]: the state of the member list, by the answers of a round. Pure.
//!
//! The list decides whose answers count, also for its own register: the value with the highest
//! ballot says which nodes those are. That is safe because only one entry changes at a time, and N
//! only by one, after a resize was committed.
//! So any q nodes that count under one list share a node with any q that count
//! under the next.

use std::time::Duration;

use crate::consensus::ages::Ages;
use crate::node::operation::Record;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex};
use crate::types::kind::StampKind;
use crate::types::level::Level;
use crate::types::quorum::ClusterSize;
use crate::types::token::Ballot;

use super::{ClusterLevel, MemberList};
use crate::runtime::mutant;

/// One node's answer to a read or prepare of the list.
#[derive(Clone, Debug, PartialEq)]
pub struct ListAnswer {
    /// The node that answered.
    pub node: NodeIndex,
    /// The incarnation that it has; `None` for a node without one.
    pub incarnation: Option<Incarnation>,
    /// Its record of the list.
    pub record: Option<Record>,
}

impl ListAnswer {
    /// The ballot of its list; [`Ballot::ZERO`] if it has none.
    pub fn ballot(&self) -> Ballot {
        self.record.as_ref().map_or(Ballot::ZERO, |record| record.ballot)
    }

    /// Its list, if it has one that can be read.
    pub fn list(&self) -> Option<MemberList> {
        MemberList::decode(&self.record.as_ref()?.value).ok()
    }
}

/// The cluster that each node belongs to, by its member list. Leaves out nodes without a list.
pub fn clusters(answers: &[ListAnswer]) -> Vec<(NodeIndex, ClusterId)> {
    mutant!(OtherClustersJoin, return Vec::new());
    answers.iter().filter_map(|answer| Some((answer.node, answer.list()?.id))).collect()
}

/// The cluster that a quorum of the nodes belongs to.
pub fn cluster_of_quorum(clusters: &[(NodeIndex, ClusterId)], size: ClusterSize) -> Option<ClusterId> {
    let is_of_quorum = |id| clusters.iter().filter(|(_, other)| *other == id).count() >= size.quorum();
    clusters.iter().map(|(_, id)| *id).find(|id| is_of_quorum(*id))
}

/// The state of the member list, as far as a round of answers shows it.
#[derive(Clone, Debug, PartialEq)]
pub enum ListState {
    /// No node that answered has a list.
    Absent {
        /// All N nodes answered and none has an incarnation, so this is a new cluster.
        new_cluster: bool,
    },
    /// The list is agreed on: q nodes that count have the highest ballot.
    Committed {
        /// The record of the list.
        record: Record,
        /// The list.
        list: MemberList,
        /// Nodes that answered with an older list.
        behind: Vec<NodeIndex>,
        /// How long leases from before a recovery may still run, as measured on q members; zero
        /// once they have expired.
        wait: Duration,
    },
    /// The highest list may or may not be agreed on. q answers count under it, so a daemon can
    /// finish it.
    Unfinished {
        /// The record with the highest ballot.
        record: Record,
        /// The list in it.
        list: MemberList,
    },
    /// Fewer than q answers count under the highest list.
    TooFew {
        /// The record with the highest ballot.
        record: Record,
        /// The list in it.
        list: MemberList,
        /// How many answers count.
        counted: usize,
        /// All N nodes answered, and the list is that of a founding which was never confirmed. So
        /// the founding may be started over.
        founding_stuck: bool,
    },
    /// The highest list can't be decoded, for this reason.
    Unreadable(String),
    /// The cluster has a level that this version does not support.
    TooNew(ClusterLevel),
    /// The nodes belong to several clusters. It is not clear which one is meant, so nothing may
    /// change.
    Mixed(Vec<(NodeIndex, ClusterId)>),
}

impl ListState {
    /// Evaluates the answers of one round of reads or prepares. `size` is the configured one, which
    /// applies unless the list names its servers.
    pub fn of(answers: &[ListAnswer], size: ClusterSize) -> Self {
        let clusters = clusters(answers);
        if clusters.iter().any(|(_, id)| *id != clusters[0].1) {
            return Self::Mixed(clusters);
        }
        let highest = answers.iter().max_by_key(|answer| answer.ballot());
        let highest = highest.filter(|answer| answer.ballot() != Ballot::ZERO);
        let all_answered = answers.len() >= founding_size(size);
        let Some(record) = highest.and_then(|answer| answer.record.clone()) else {
            let none_remembers = answers.iter().all(|answer| answer.incarnation.is_none());
            return Self::Absent { new_cluster: all_answered && none_remembers };
        };
        let list = match MemberList::decode(&record.value) {
            Ok(list) if list.level.number > Level::LATEST => return Self::TooNew(list.level),
            Ok(list) if !list.servers.are_configured() || list.entries.len() == size.nodes() => list,
            Ok(list) => return Self::Unreadable(format!("it has {} nodes", list.entries.len())),
            Err(error) => return Self::Unreadable(error),
        };
        let size = list.size();
        let counting: Vec<_> =
            answers.iter().filter(|answer| list.counts(answer.node, answer.incarnation)).collect();
        if counting.len() < size.quorum() {
            let founding_stuck = all_answered && list.founding && !list.is_recovering();
            return Self::TooFew { counted: counting.len(), founding_stuck, record, list };
        }
        // A copied record does not count: its node took no part in the round that agreed on it.
        let agreed = counting.iter().filter(|answer| {
            answer.ballot() == record.ballot && answer.record.as_ref().is_some_and(|record| !record.copied)
        });
        let is_agreed = agreed.count() >= size.quorum();
        mutant!(ListUncommitted, let is_agreed = true);
        if !is_agreed {
            return Self::Unfinished { record, list };
        }
        let is_behind =
            |answer: &&ListAnswer| answer.ballot() < record.ballot && list.entry(answer.node).is_some();
        let behind = answers.iter().filter(is_behind).map(|answer| answer.node).collect();
        let wait = list.recovery.filter(|_| !list.wait().is_zero()).map_or(Duration::ZERO, |stamp| {
            let ages = Ages::in_records(size, counting.iter().filter_map(|answer| answer.record.as_ref()), 0);
            let has_expired = ages.has_expired(StampKind::Lease, stamp, list.wait());
            ages.note_wait();
            if has_expired {
                Duration::ZERO
            } else {
                // One millisecond more: the stamp must be older than the wait, and not just as old.
                ages.lease_left_at_most(stamp, list.wait() + Duration::from_millis(1))
            }
        });
        Self::Committed { record, list, behind, wait }
    }

    /// What a founding may replace: `Some(None)` for nothing, in a new cluster, or the list of a
    /// founding that was never confirmed. `None` if no founding is allowed. An unconfirmed recovery
    /// is marked like a founding, but its nodes hold data that must be kept.
    pub fn founding_base(self) -> Option<Option<(MemberList, Record)>> {
        match self {
            Self::Absent { new_cluster: true } => Some(None),
            Self::TooFew { record, list, .. }
            | Self::Unfinished { record, list }
            | Self::Committed { record, list, .. }
                if list.founding && !list.is_recovering() =>
            {
                Some(Some((list, record)))
            }
            _ => None,
        }
    }
}

/// How many nodes a founding needs: all of them, because one that is left out might hold the list
/// of an existing cluster.
pub fn founding_size(size: ClusterSize) -> usize {
    mutant!(FoundsWithQuorum, return size.quorum());
    size.nodes()
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{ballot, cluster, list, record};
    use super::*;
    use crate::consensus::members::change::MemberChange;
    use crate::node::operation::Stamp;

    fn answer(node: u8, incarnation: u64, record: Option<Record>) -> ListAnswer {
        ListAnswer {
            node: NodeIndex(node),
            incarnation: (incarnation != 0).then_some(Incarnation(incarnation)),
            record,
        }
    }

    fn three() -> ClusterSize {
        ClusterSize::new(3).unwrap()
    }

    #[test]
    fn only_listed_incarnations_count() {
        let held = || Some(record(5, &list()));
        // Incarnations of the three nodes (0 for none), and whether the list is committed.
        for (incarnations, committed) in
            [([1, 2, 3], true), ([1, 2, 0], true), ([1, 0, 0], false), ([1, 9, 0], false), ([0, 0, 0], false)]
        {
            let answers: Vec<_> = (0..3).map(|i| answer(i, incarnations[usize::from(i)], held())).collect();
            let state = ListState::of(&answers, three());
            assert_eq!(
                matches!(state, ListState::Committed { .. }),
                committed,
                "{incarnations:?}: {state:?}"
            );
        }
    }

    #[test]
    fn newer_list_on_one_node_is_unfinished() {
        let was = list().entries[2];
        let newer =
            MemberChange::Rejoin { node: NodeIndex(2), was, fresh: Incarnation(7) }.apply(&list()).unwrap();
        let answers = [answer(0, 1, Some(record(6, &newer))), answer(1, 2, Some(record(5, &list())))];
        assert!(
            matches!(ListState::of(&answers, three()), ListState::Unfinished { list, .. } if list == newer)
        );
        let answers = [answer(0, 1, Some(record(6, &newer))), answer(2, 3, Some(record(5, &list())))];
        let state = ListState::of(&answers, three());
        assert!(
            matches!(state, ListState::TooFew { counted: 1, .. }),
            "node 2 is joining and does not count: {state:?}"
        );
    }

    #[test]
    fn clusters_are_told_apart() {
        let other = MemberList { id: cluster(2), ..list() };
        let held = |index, list: &MemberList| answer(index, u64::from(index) + 1, Some(record(5, list)));
        let two_to_one = [held(0, &list()), held(1, &list()), held(2, &other)];
        assert!(
            matches!(ListState::of(&two_to_one, three()), ListState::Mixed(clusters) if clusters.len() == 3)
        );
        assert_eq!(cluster_of_quorum(&clusters(&two_to_one), three()), Some(list().id));
        let one_each = [held(0, &list()), answer(1, 0, None), held(2, &other)];
        assert_eq!(cluster_of_quorum(&clusters(&one_each), three()), None);
    }

    #[test]
    fn copied_list_is_unfinished() {
        let copied = Record { copied: true, ..record(5, &list()) };
        let answers = [answer(0, 1, Some(copied)), answer(1, 2, Some(record(5, &list())))];
        assert!(matches!(ListState::of(&answers, three()), ListState::Unfinished { .. }));
    }

    #[test]
    fn unsupported_level_is_reported_with_the_version_to_use() {
        let level = ClusterLevel { number: Level(Level::LATEST.0 + 1), since: "9.0.0".into() };
        let newer = MemberList { level: level.clone(), ..list() };
        // One node is enough: the others may have an older list.
        let answers = [answer(0, 1, Some(record(6, &newer))), answer(1, 2, Some(record(5, &list())))];
        assert_eq!(ListState::of(&answers, three()), ListState::TooNew(level));
    }

    #[test]
    fn new_cluster_needs_all_nodes_without_incarnation() {
        let none = |n: u8| (0..n).map(|i| answer(i, 0, None)).collect::<Vec<_>>();
        assert_eq!(ListState::of(&none(3), three()), ListState::Absent { new_cluster: true });
        assert_eq!(ListState::of(&none(2), three()), ListState::Absent { new_cluster: false });
        let mut one_remembers = none(2);
        one_remembers.push(answer(2, 4, None));
        assert_eq!(ListState::of(&one_remembers, three()), ListState::Absent { new_cluster: false });
    }

    #[test]
    fn recovery_waits_until_q_stamps_are_old_enough() {
        let recovering = MemberList { recovery: Some(Stamp { ballot: ballot(5), ordinal: 0 }), ..list() };
        let young = Record {
            ages: vec![(Stamp { ballot: ballot(5), ordinal: 0 }, Duration::from_millis(1000))],
            ..record(5, &recovering)
        };
        let old = record(5, &recovering);
        for (second, expected) in [(young, Duration::from_millis(1)), (old.clone(), Duration::ZERO)] {
            let answers = [answer(0, 1, Some(old.clone())), answer(1, 2, Some(second))];
            let state = ListState::of(&answers, three());
            assert!(matches!(state, ListState::Committed { wait, .. } if wait == expected), "{state:?}");
        }
    }

    #[test]
    fn founding_never_replaces_a_recovery() {
        let stuck = MemberList { founding: true, ..list() };
        let recovering = MemberList { before: list().entries, ..stuck.clone() };
        let base = |held: Option<&MemberList>| {
            let answers: Vec<_> = (0..3).map(|i| answer(i, 0, held.map(|list| record(5, list)))).collect();
            ListState::of(&answers, three()).founding_base()
        };
        assert_eq!(base(None), Some(None));
        assert_eq!(base(Some(&stuck)).flatten().map(|(list, _)| list), Some(stuck));
        assert_eq!(base(Some(&list())), None, "the cluster is in use");
        assert_eq!(base(Some(&recovering)), None, "its data would be lost");
    }
}
