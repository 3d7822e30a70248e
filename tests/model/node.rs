//! How a node handles one message (`docs/internals/protocol.md`). A node uses only its own state.

use crate::model::Register;
use crate::mutants::Mutant;
use crate::state::{Entry, Record, State};

impl Register {
    /// Whether a node accepts a batch under this list: its own list must be the same, and it must
    /// have an incarnation id.
    pub fn passes(&self, state: &State, node: usize, list: u8) -> bool {
        let gated = state.own_list(node) != list && !self.is(Mutant::NoGate);
        let without_incarnation =
            state.nodes[node].incarnation == 0 && !self.is(Mutant::IncarnationNotChecked);
        !gated && !without_incarnation
    }

    /// Whether a node accepts the prepares and accepts of this batch. A joining node accepts none.
    pub fn takes_live(&self, state: &State, node: usize, list: u8) -> bool {
        let own = state.list(state.own_list(node))[node];
        let joining = matches!(own, Entry::Joining(_)) && !self.is(Mutant::LiveWhileJoining);
        self.passes(state, node, list) && !joining
    }

    /// On an absent record, ballots up to the floor are refused.
    fn under_floor(&self, record: &Record, floor: u8, ballot: u8) -> bool {
        !record.exists() && ballot <= floor && !self.is(Mutant::NoFloor)
    }

    /// Returns whether the ballot was promised. A repeated prepare succeeds.
    pub fn prepare(&self, record: &mut Record, floor: u8, ballot: u8) -> bool {
        if self.under_floor(record, floor, ballot) || ballot < record.promise {
            return false;
        }
        record.promise = ballot;
        true
    }

    /// Returns whether the ballot was accepted. A repeated accept succeeds, even after a higher
    /// promise.
    pub fn accept(&self, record: &mut Record, floor: u8, ballot: u8) -> bool {
        let again = !record.copied || self.is(Mutant::CopiedAnswersAgain);
        if record.ballot == ballot && again {
            return true;
        }
        let refused = ballot < record.promise;
        if self.under_floor(record, floor, ballot) || refused {
            return false;
        }
        *record = Record { promise: ballot.max(record.promise), ballot, copied: false };
        true
    }

    /// `begin_join(id)`: only if the node's own list says `joining` with this id, and only once.
    pub fn begin_join(&self, state: &mut State, node: usize, id: u8) -> bool {
        let first = state.nodes[node].incarnation != id || self.is(Mutant::BegunTwice);
        if state.list(state.own_list(node))[node] != Entry::Joining(id) || !first {
            return false;
        }
        let node = &mut state.nodes[node];
        if self.is(Mutant::FlagFromFiles) && !node.record.copied {
            node.wiped = node.record.ballot;
        }
        if !self.is(Mutant::KeepsOldData) {
            node.record = Record::default();
            node.floor = 0;
        }
        node.incarnation = id;
        node.ended = false;
        true
    }

    /// `merge(id, …)`: the highest ballot wins, and promise and floor become the highest of both.
    pub fn merge(&self, state: &mut State, node: usize, id: u8, from: (Record, u8, Record)) -> bool {
        let node = &mut state.nodes[node];
        if node.incarnation != id || node.ended && !self.is(Mutant::MergedAfterEnd) {
            return false;
        }
        let copied = from.0.copied && from.0.ballot != node.wiped;
        self.merge_record(&mut node.record, Record { copied, ..from.0 });
        self.merge_record(&mut node.list, Record { copied: true, ..from.2 });
        if !self.is(Mutant::MergeForgetsFloor) {
            node.floor = node.floor.max(from.1);
        }
        true
    }

    fn merge_record(&self, record: &mut Record, from: Record) {
        if from.ballot > record.ballot {
            record.ballot = from.ballot;
            record.copied = from.copied;
            record.promise = record.promise.max(from.ballot);
        }
        if !self.is(Mutant::MergeForgetsPromise) {
            record.promise = record.promise.max(from.promise);
        }
    }

    /// `end_join(id)`: no more merges.
    pub fn end_join(&self, state: &mut State, node: usize, id: u8) -> bool {
        let node = &mut state.nodes[node];
        node.ended |= node.incarnation == id;
        node.incarnation == id
    }

    /// `forget(ballot)`: removes the record if it still has this ballot, and raises the floor to
    /// its promise. A real node also keeps a record whose promise has risen since it was read, so the
    /// model permits more removals.
    pub fn forget(&self, state: &mut State, node: usize, ballot: u8) {
        let node = &mut state.nodes[node];
        if node.record.ballot == ballot {
            node.floor = node.floor.max(node.record.promise);
            node.record = Record::default();
        }
    }
}
