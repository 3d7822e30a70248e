//! The member list itself, while daemons plan, cancel and complete changes of its voters.
//!
//! It starts with four voters and the committed plan to add a fifth. An attempt is one step: any nodes
//! answer its prepare, and any nodes accept. An accept that arrives later either meets a higher promise,
//! or has the same effect as one that arrives at once.

use stateright::{Model, Property};

use super::{DONE, NODES, ResizeMutant, ResizeResult, SAFE, is_quorum, nodes};
use crate::state::{Set, has, with};

const BALLOTS: usize = 4;
/// The nodes that may come and go.
const CHANGING: [u8; 3] = [0, 1, 4];

/// Explores all sequences of attempts.
pub fn explore(mutant: Option<ResizeMutant>) -> ResizeResult {
    super::explore(Lists { mutant })
}

struct Lists {
    mutant: Option<ResizeMutant>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct List {
    ballot: u8,
    voters: Set,
    /// The node to add or remove, and the ballot that planned that.
    plan: Option<(u8, u8)>,
    /// The ballots of the changes that it includes.
    history: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    ballot: u8,
    held: [List; NODES],
    committed: Set,
    is_forked: bool,
}

impl Model for Lists {
    type State = State;
    /// The proposal, the voters of its base, and the nodes that accept it.
    type Action = (List, Set, Set);

    fn init_states(&self) -> Vec<State> {
        let first = List { ballot: 0, voters: 0b01111, plan: Some((4, 0)), history: 1 };
        vec![State { ballot: 0, held: [first; NODES], committed: 1, is_forked: false }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        if usize::from(state.ballot) == BALLOTS {
            return;
        }
        let ballot = state.ballot + 1;
        let base_of = |answers: Set| {
            nodes(answers).map(|node| state.held[node]).max().filter(|base| is_quorum(answers, base.voters))
        };
        for base in (1..1 << NODES).filter_map(base_of).collect::<std::collections::BTreeSet<_>>() {
            let changed = List { ballot, history: with(base.history, ballot.into()), ..base };
            let planned = CHANGING.map(|node| List { plan: Some((node, ballot)), ..changed });
            let is_due = |(_, planned): &(u8, u8)| {
                has(state.committed, usize::from(*planned))
                    || self.mutant == Some(ResizeMutant::PlanUncommitted)
            };
            let completed = base.plan.filter(is_due).map(|(node, _)| List {
                voters: base.voters ^ 1 << node,
                plan: None,
                ..changed
            });
            for list in planned.into_iter().chain(completed).chain([List { ballot, ..base }]) {
                actions.extend((1..1 << NODES).map(|accepted| (list, base.voters, accepted)));
            }
        }
    }

    fn next_state(&self, last: &State, (list, before, accepted): Self::Action) -> Option<State> {
        let mut state = State { ballot: list.ballot, ..*last };
        nodes(accepted).for_each(|node| state.held[node] = list);
        // The proposer counts by the old voters, and a reader by the new ones.
        if is_quorum(accepted, before) || is_quorum(accepted, list.voters) {
            state.is_forked |= state.committed & !list.history != 0;
            state.committed |= list.history;
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFE, |_, state: &State| !state.is_forked),
            Property::sometimes(DONE, |_, state: &State| {
                state.held.iter().all(|list| list.voters == 0b11110)
            }),
        ]
    }
}
