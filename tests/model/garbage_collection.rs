//! How daemons remove a record without a value (`docs/internals/protocol.md#garbage-collection`).

use crate::bounds::Role;
use crate::model::{Action, Register};
use crate::mutants::Mutant;
use crate::state::*;

impl Register {
    /// Whether a value is empty: the absent one, or the result of [`Role::Clear`].
    pub fn is_empty_value(&self, vid: u8) -> bool {
        vid == 0 || self.role(vid) == Role::Clear
    }

    pub fn forget_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let forget = &state.forget;
        match forget.phase {
            Phase::Idle => {
                let settled = |list: &u8| {
                    let joining = state.list(*list).iter().any(|entry| matches!(entry, Entry::Joining(_)));
                    !joining || self.is(Mutant::ForgottenWhileJoining)
                };
                let lists = self.known_lists(state).filter(settled);
                actions.extend(lists.map(|list| Action::BeginForget { list }));
            }
            Phase::Prepare => {
                actions.extend((0..N).map(|node| Action::ReadToForget { node }));
                actions.extend(self.to_forget(state).map(|ballot| Action::SendForget { ballot }));
            }
            Phase::Accept => actions.extend((0..N).map(|node| Action::Forget { node })),
            Phase::Over => {}
        }
    }

    /// The ballot whose record may be removed: all members have returned it, and on q of them it is
    /// not a copy.
    fn to_forget(&self, state: &State) -> Option<u8> {
        let forget = &state.forget;
        let list = state.list(forget.list);
        let members = list.iter().filter(|entry| matches!(entry, Entry::Member(_))).count();
        let needed = if self.is(Mutant::ForgottenByQuorum) { Q as usize } else { members };
        let answers = || forget.answers.iter().flatten();
        let ballot = answers().map(|(ballot, _)| *ballot).max()?;
        let same = answers().filter(|(held, _)| *held == ballot).count();
        let uncopied = answers().filter(|(held, copied)| *held == ballot && !copied).count();
        let enough = same >= needed && uncopied >= Q as usize;
        (enough && self.is_empty_value(state.vid(ballot))).then_some(ballot)
    }

    pub fn begin_forget(&self, state: &mut State, list: u8) {
        state.forget = Forget { phase: Phase::Prepare, list, ..Forget::default() };
    }

    pub fn read_to_forget(&self, state: &mut State, node: usize) {
        let list = state.forget.list;
        if self.passes(state, node, list) && self.counts(state, list, node) {
            let record = state.nodes[node].record;
            state.forget.answers[node].get_or_insert((record.ballot, record.copied));
        }
    }

    pub fn send_forget(&self, state: &mut State, ballot: u8) {
        // q equal answers that are not copies: a daemon that has read these may report the value as
        // committed.
        state.rounds[usize::from(ballot)].committed |= ballot > 0;
        state.forget = Forget { phase: Phase::Accept, ballot, list: state.forget.list, ..Forget::default() };
    }

    pub fn deliver_forget(&self, state: &mut State, node: usize) {
        let Forget { list, ballot, .. } = state.forget;
        if self.passes(state, node, list) {
            self.forget(state, node, ballot);
        }
    }
}
