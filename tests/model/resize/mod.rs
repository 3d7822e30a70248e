//! Two models of a cluster that changes its size, with up to five nodes.
//!
//! - [`data`]: a register keeps its value while nodes come and go.
//! - [`lists`]: daemons that want different changes agree on one sequence of lists.

pub mod data;
pub mod lists;

use stateright::{Checker, HasDiscoveries, Model};

use crate::state::{Set, has};

const NODES: usize = 5;
const SAFE: &str = "nothing that was committed is lost";
const DONE: &str = "the size has changed twice or more";

/// A rule that can be switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResizeMutant {
    /// A new node counts without a copy.
    AddedEmpty,
    /// A node leaves without a drain.
    RemovedUndrained,
    /// A drain compares accepted ballots, but no promises.
    DrainIgnoresPromises,
    /// A node leaves although the drain's sources show no committed value.
    DrainWithoutAgreement,
    /// A new node's record never has the flag `copied`.
    AddedUnflagged,
    /// A round keeps its votes under another list.
    VotesKept,
    /// The voters change before the plan for that is committed.
    PlanUncommitted,
}

/// Result of an exploration.
#[derive(Debug)]
pub struct ResizeResult {
    pub states: usize,
    /// The steps that lose something.
    pub violation: Option<String>,
    /// Whether some order of events completes the changes.
    pub completes: bool,
}

fn explore<M>(model: M) -> ResizeResult
where
    M: Model + Send + Sync + 'static,
    M::State: std::hash::Hash + Send + Sync + Clone + PartialEq + 'static,
    M::Action: std::fmt::Debug + Clone + PartialEq,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    ResizeResult {
        states: checker.unique_state_count(),
        violation: checker.discovery(SAFE).map(|path| format!("{:?}", path.into_actions())),
        completes: checker.discovery(DONE).is_some(),
    }
}

fn nodes(set: Set) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| has(set, *node))
}

fn is_quorum(set: Set, voters: Set) -> bool {
    (set & voters).count_ones() > voters.count_ones() / 2
}

/// The smallest quorums.
fn quorums(voters: Set) -> impl Iterator<Item = Set> {
    (1..=voters).filter(move |set| set & !voters == 0 && set.count_ones() == voters.count_ones() / 2 + 1)
}
