//! A first value that is sent with its prepare (protocol, "New names").

use crate::bounds::Role;
use crate::model::Register;
use crate::mutants::Mutant;
use crate::state::*;

impl Register {
    fn is_fast(&self, ballot: u8) -> bool {
        ballot > 0 && self.role(ballot) == Role::Create
    }

    /// Orders the values of records: none, those under fast ballots, and all others.
    pub fn rank(&self, ballot: u8) -> u8 {
        let last = u8::try_from(DATA).expect("a handful");
        match ballot {
            0 => 0,
            _ if !self.is_fast(ballot) || self.is(Mutant::CreatesUnderOwnBallot) => last + ballot,
            _ if self.bounds.reverses_fast => last + 1 - ballot,
            _ => ballot,
        }
    }

    /// How many nodes commit a value under this ballot.
    pub fn needed(&self, ballot: u8) -> u32 {
        let all = u32::try_from(N).expect("a handful");
        if self.is_fast(ballot) && !self.is(Mutant::CreatedByQuorum) { all } else { Q }
    }

    /// Returns whether the node has stored the value. In any case the message is a prepare.
    pub fn deliver_creation(&self, state: &mut State, ballot: u8, node: usize, list: u8) -> bool {
        let goes_on = self.bounds.roles.get(usize::from(ballot)) == Some(&Role::AfterCreate);
        let promise = ballot + u8::from(goes_on);
        let Node { record, floor, .. } = &mut state.nodes[node];
        let is_absent = record.promise == 0 || record.ballot == 0 && self.is(Mutant::CreatesOverPromise);
        let is_stored = is_absent && (ballot > *floor || self.is(Mutant::CreatesBelowFloor));
        if is_stored {
            *record = Record { promise, ballot, copied: false };
        }
        self.deliver_prepare(state, promise, node, list);
        is_stored
    }
}
