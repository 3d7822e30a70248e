//! Bounds of an exploration, and ways to start it at a later point.

use crate::model::{Action, Keeps, ListChange};
use crate::state::{N, has, with};

/// Purpose of an attempt. Attempt `i` (from 1) has ballot `i`. Each belongs to its own daemon, and
/// all run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Writes a new value.
    Write,
    /// Clears the value, so that the record may be removed.
    Clear,
    /// A change that changes nothing.
    NoChange,
    /// The same daemon's retry of the write under this ballot, whose outcome is unknown.
    RetryOf(u8),
}

/// Bounds of an exploration.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    /// Purposes of the attempts on the register, by ballot.
    pub roles: Vec<Role>,
    /// Number of attempts on the member list.
    pub lists: u8,
    /// Whether each promise for the member list is a separate step. Otherwise all are given in one
    /// step.
    pub lists_by_message: bool,
    /// Whether an attempt on the list may write again the list that it found.
    pub finishes: bool,
    /// Whether a join may be started again with another incarnation id.
    pub starts_over: bool,
    /// Total number of restarts, of any nodes.
    pub restarts: u8,
    /// Whether node 2 may save its data at any time before its first restart, and come back with
    /// it.
    pub saves: bool,
    /// Whether there is a quorum read.
    pub reads: bool,
    /// Whether there is an attempt to remove the record.
    pub forgets: bool,
    /// Whether nodes 0 and 1 may swap names from step to step. That halves the number of states,
    /// but makes traces hard to read.
    pub mirrors: bool,
    /// Steps before the exploration starts.
    pub after: Vec<Action>,
}

impl Bounds {
    /// The same bounds with a later start.
    pub fn after(self, parts: &[Vec<Action>]) -> Bounds {
        Bounds { after: parts.concat(), ..self }
    }
}

/// Attempt `ballot` under a list: the first nodes promise, the attempt is proposed with their
/// answers, and the others accept.
pub fn attempt(ballot: u8, list: u8, promised: &[usize], accepted: &[usize]) -> Vec<Action> {
    let quorum = promised.iter().copied().fold(0, with);
    let prepares = promised.iter().map(|node| Action::Prepare { ballot, node: *node, list });
    let accepts = accepted.iter().map(|node| Action::Accept { ballot, node: *node, list });
    prepares.chain([Action::Propose { ballot, quorum }]).chain(accepts).collect()
}

/// Node 2 restarts, the others agree that it joins, and the join has begun.
pub fn joining(keeps: Keeps) -> Vec<Action> {
    joining_as(1, 2, keeps)
}

/// The same for any node and list ballot.
pub fn joining_as(ballot: u8, node: usize, keeps: Keeps) -> Vec<Action> {
    let change = ListChange::Join(node);
    let quorum = 0b111 ^ with(0, node);
    let start = [Action::Restart { node, keeps }, Action::ProposeList { ballot, quorum, change }];
    let accepts = (0..N).map(|node| Action::AcceptList { ballot, node });
    start.into_iter().chain(accepts).chain([Action::BeginJoin { join: ballot, node }]).collect()
}

/// Node 2 has copied the current data of these nodes.
pub fn copied(sources: &[usize]) -> Vec<Action> {
    let copy = |source: &usize| {
        let join = 1;
        let node = 2;
        let source = *source;
        [Action::CopyFrom { join, node, source, list: 1 }, Action::Merge { join, node, source }]
    };
    sources.iter().flat_map(copy).collect()
}

/// Node 2 is a member again, and all nodes have that list.
pub fn promoted() -> Vec<Action> {
    let change = ListChange::Promote(2);
    let start =
        [Action::EndJoin { join: 1, node: 2 }, Action::ProposeList { ballot: 2, quorum: 0b011, change }];
    start.into_iter().chain((0..N).map(|node| Action::AcceptList { ballot: 2, node })).collect()
}

/// All nodes have returned the record with this ballot, and these nodes remove it.
pub fn forgotten(ballot: u8, list: u8, nodes: u8) -> Vec<Action> {
    let reads = (0..N).map(|node| Action::ReadToForget { node });
    let removals = (0..N).filter(|node| has(nodes, *node)).map(|node| Action::Forget { node });
    let send = [Action::SendForget { ballot }];
    [Action::BeginForget { list }].into_iter().chain(reads).chain(send).chain(removals).collect()
}
