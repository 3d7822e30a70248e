//! Two writes of one register, while the cluster goes through a given sequence of lists.
//!
//! A node learns of a list only from an operation under it, which allows more orders than the protocol.

use stateright::{Model, Property};

use super::{DONE, NODES, ResizeMutant, ResizeResult, SAFE, is_quorum, nodes, quorums};
use crate::state::{Set, has, with};

const WRITES: usize = 2;

/// Explores all orders of events. `lists` has the voters of each list; neighbours differ by one node.
pub fn explore(lists: &[Set], mutant: Option<ResizeMutant>) -> ResizeResult {
    super::explore(Resizing { lists: lists.to_vec(), mutant })
}

struct Resizing {
    lists: Vec<Set>,
    mutant: Option<ResizeMutant>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Record {
    promise: u8,
    ballot: u8,
    /// The writes that the value includes.
    value: Set,
    copied: bool,
}

impl Record {
    fn merged(self, other: Self) -> Self {
        let highest = if other.ballot > self.ballot { other } else { self };
        Self { promise: self.promise.max(other.promise), ..highest }
    }
}

/// Write `i` has ballot `i + 1`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Write {
    list: u8,
    is_accepting: bool,
    votes: Set,
    /// The highest record among the promises, and later the proposal.
    record: Record,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// The latest committed list.
    list: u8,
    gates: [u8; NODES],
    records: [Record; NODES],
    writes: [Write; WRITES],
    acknowledged: Set,
    /// The writes that a read could have returned.
    shown: Set,
    /// The nodes that the copy or drain has read, and the merge of their records. That has the flag `copied`
    /// unless a read would return it.
    sources: Set,
    read: Record,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Deliver {
        write: usize,
        node: usize,
    },
    SendAgain {
        write: usize,
    },
    /// The last write has got its quorum of promises, and its prepare still reaches this node.
    PrepareLate(usize),
    ReadSource(usize),
    /// The drain writes the value again on this quorum. Then the node leaves.
    Rewrite(Set),
    NextList,
}

impl Resizing {
    fn is(&self, mutant: ResizeMutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn voters(&self, list: u8) -> Set {
        self.lists[usize::from(list)]
    }

    fn deliver(&self, state: &mut State, at: usize, node: usize) -> Option<()> {
        let write = &mut state.writes[at];
        let record = &mut state.records[node];
        let ballot = at as u8 + 1;
        if state.gates[node] > write.list || record.promise > ballot || has(write.votes, node) {
            return None;
        }
        (state.gates[node], record.promise, write.votes) = (write.list, ballot, with(write.votes, node));
        let is_reached = write.votes.count_ones() > self.voters(write.list).count_ones() / 2;
        if write.is_accepting {
            *record = write.record;
            state.acknowledged |= u8::from(is_reached) << at;
            return Some(());
        }
        write.record = write.record.merged(*record);
        if is_reached {
            write.record =
                Record { promise: ballot, ballot, value: with(write.record.value, at), copied: false };
            (write.is_accepting, write.votes) = (true, 0);
        }
        Some(())
    }

    /// Whether the sources agree, and have at least what the drain has read.
    fn is_spread(&self, state: &State) -> bool {
        let agree = readable(state, state.sources).is_some() || self.is(ResizeMutant::DrainWithoutAgreement);
        agree
            && nodes(state.sources).map(|node| state.records[node]).all(|record| {
                let has_promise =
                    record.promise >= state.read.promise || self.is(ResizeMutant::DrainIgnoresPromises);
                record.ballot >= state.read.ballot && has_promise
            })
    }

    fn next_list(&self, state: &mut State) {
        let added = self.voters(state.list + 1) & !self.voters(state.list);
        for node in nodes(added).filter(|_| !self.is(ResizeMutant::AddedEmpty)) {
            let copied = state.read.copied && !self.is(ResizeMutant::AddedUnflagged);
            state.records[node] = Record { copied, ..state.read };
        }
        (state.list, state.sources, state.read) = (state.list + 1, 0, Record::default());
    }
}

fn highest(state: &State, quorum: Set) -> Record {
    nodes(quorum).map(|node| state.records[node]).fold(Record::default(), Record::merged)
}

/// The value that a read of this quorum returns without a round.
fn readable(state: &State, quorum: Set) -> Option<Set> {
    let Record { ballot, value, .. } = highest(state, quorum);
    nodes(quorum)
        .map(|node| state.records[node])
        .all(|record| record.ballot == ballot && !record.copied)
        .then_some(value)
}

impl Model for Resizing {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for (write, Write { list, .. }) in state.writes.iter().enumerate() {
            steps.extend(nodes(self.voters(*list)).map(|node| Step::Deliver { write, node }));
            steps.extend(
                (*list < state.list && !has(state.acknowledged, write)).then_some(Step::SendAgain { write }),
            );
        }
        let voters = self.voters(state.list);
        if state.writes[WRITES - 1].is_accepting {
            let has_older_value = |node: &usize| (1..WRITES as u8).contains(&state.records[*node].ballot);
            steps.extend(nodes(voters).filter(has_older_value).map(Step::PrepareLate));
        }
        let Some(next) = self.lists.get(usize::from(state.list) + 1) else { return };
        if !is_quorum(state.sources, voters) {
            steps.extend(nodes(voters & !state.sources).map(Step::ReadSource));
        } else if *next > voters || self.is_spread(state) || self.is(ResizeMutant::RemovedUndrained) {
            steps.push(Step::NextList);
        } else {
            steps.extend(quorums(voters).map(Step::Rewrite));
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = *last;
        match step {
            Step::Deliver { write, node } => self.deliver(&mut state, write, node)?,
            Step::SendAgain { write } => {
                let write = &mut state.writes[write];
                write.list = state.list;
                if !self.is(ResizeMutant::VotesKept) {
                    write.votes = 0;
                    write.record = if write.is_accepting { write.record } else { Record::default() };
                }
            }
            Step::PrepareLate(node) => state.records[node].promise = WRITES as u8,
            Step::ReadSource(node) => {
                let read = state.read;
                let record = state.records[node];
                let copied =
                    read.copied || record.copied || state.sources != 0 && read.ballot != record.ballot;
                (state.gates[node], state.sources) = (state.list, with(state.sources, node));
                state.read = Record { copied, ..read.merged(record) };
            }
            Step::Rewrite(quorum) => {
                let ballot = WRITES as u8 + 1 + state.list;
                let record = Record { promise: ballot, ballot, copied: false, ..highest(&state, quorum) };
                nodes(quorum)
                    .for_each(|node| (state.gates[node], state.records[node]) = (state.list, record));
                self.next_list(&mut state);
            }
            Step::NextList => self.next_list(&mut state),
        }
        let shown = quorums(self.voters(state.list)).filter_map(|quorum| readable(&state, quorum));
        state.shown = shown.fold(state.shown, |all, value| all | value);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFE, |model: &Self, state: &State| {
                quorums(model.voters(state.list))
                    .all(|quorum| (state.acknowledged | state.shown) & !highest(state, quorum).value == 0)
            }),
            Property::sometimes(DONE, |model: &Self, state: &State| {
                usize::from(state.list) + 1 == model.lists.len()
                    && state.acknowledged.count_ones() == WRITES as u32
            }),
        ]
    }
}
