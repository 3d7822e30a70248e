//! [`GarbageNotes`]: the free locks and done items that this daemon has written, until it may remove them
//! (`docs/internals/design/maintenance.md#a-daemons-own-garbage`). Plain data, which all nodes of a daemon share.
//!
//! The tasks that send the batches fill it, because the last node usually answers after the round has ended.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use parking_lot::Mutex;

use super::operation::{ForgetRequest, RegisterKey};
use super::wire::Encoded;
use super::wire::record::Tombstone;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::limits::FORGET_LAG;
use crate::types::memory::MemoryBudget;
use crate::types::token::{Ballot, Token};

/// The shortest time from a write to its removal. Warm promises of empty registers end after half of it.
pub const KEPT_MIN: Duration = FORGET_LAG.saturating_mul(2);
/// Added to a retention, so that it has ended by the clock and the measure of each node, too.
const RETENTION_MARGIN: Duration = Duration::from_secs(2);
/// Over a longer time, clocks could drift by the margin, and such notes would leave no room for others.
const RETENTION_MAX: Duration = Duration::from_secs(600);
/// Notes that are due within this time share a list.
const SLOT: Duration = Duration::from_millis(250);
/// Memory of a note without its name, with the spare room in the map and in its slot.
const NOTE_BYTES: usize = 200;

/// The nodes that must all accept a write before it gets a note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotedMembers {
    /// The vid of the member list.
    pub list: Ballot,
    /// Its members.
    pub members: Vec<(NodeIndex, Incarnation)>,
}

/// The notes of one daemon. All moments are by its slow clock.
pub struct GarbageNotes(Mutex<State>);

struct State {
    /// `None` while the daemon takes no new notes.
    members: Option<NotedMembers>,
    /// Never iterated over, so its random order does not matter.
    notes: HashMap<RegisterKey, Note>,
    /// Each note has one entry, by the end of a slot. A later write of the register leaves it too early.
    slots: BTreeMap<Moment, Vec<RegisterKey>>,
    bytes: usize,
    bytes_max: usize,
}

struct Note {
    ballot: Ballot,
    promise: Token,
    due: Moment,
    /// The members that have not accepted the ballot, one bit each.
    missing: u8,
}

impl Default for GarbageNotes {
    fn default() -> Self {
        Self(Mutex::new(State {
            members: None,
            notes: HashMap::new(),
            slots: BTreeMap::new(),
            bytes: 0,
            bytes_max: MemoryBudget::MAX.garbage_notes(),
        }))
    }
}

impl GarbageNotes {
    /// Sets the budget. Beyond it, writes get no note.
    pub fn set_bytes_max(&self, bytes: usize) {
        self.0.lock().bytes_max = bytes;
    }

    /// The memory of all notes.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// Notes writes under this list from now on, or none.
    pub fn set_members(&self, members: Option<NotedMembers>) {
        self.0.lock().members = members;
    }

    /// Drops all notes.
    pub fn clear(&self) {
        let mut state = self.0.lock();
        state.notes = HashMap::new();
        state.slots.clear();
        state.bytes = 0;
    }

    /// Removes the notes that are due, and returns those of writes that all members have accepted.
    pub fn take_due(&self, now: Moment) -> Vec<ForgetRequest> {
        let state = &mut *self.0.lock();
        let mut records = Vec::new();
        while let Some(slot) = state.slots.first_entry().filter(|slot| *slot.key() <= now) {
            for key in slot.remove() {
                records.extend(state.take(key, now));
            }
        }
        if state.notes.capacity() > 8 * state.notes.len() {
            state.notes.shrink_to(2 * state.notes.len());
        }
        records
    }

    /// Whether the writes of a batch under this list will get notes.
    pub(super) fn are_taken_under(&self, list: Ballot) -> bool {
        let state = self.0.lock();
        state.bytes < state.bytes_max && state.members.as_ref().is_some_and(|members| members.list == list)
    }

    /// A node with this incarnation id has accepted these operations under a list.
    pub(super) fn on_accepted<'a>(
        &self,
        list: Ballot,
        (node, incarnation): (NodeIndex, Option<Incarnation>),
        accepts: impl Iterator<Item = &'a Encoded>,
        now: Moment,
    ) {
        let mut tombstones = accepts.filter_map(Encoded::tombstone).peekable();
        if tombstones.peek().is_none() {
            return;
        }
        let state = &mut *self.0.lock();
        let Some(NotedMembers { members, .. }) =
            state.members.as_ref().filter(|members| members.list == list)
        else {
            return;
        };
        let counts = incarnation.is_some_and(|incarnation| members.contains(&(node, incarnation)));
        mutant!(NotedWithoutIncarnation, let counts = true);
        if counts {
            let all = members.iter().fold(0, |all, (member, _)| all | 1 << member.0);
            tombstones.for_each(|(key, tombstone)| state.note(key, tombstone, node, all, now));
        }
    }
}

impl State {
    fn note(&mut self, key: &RegisterKey, tombstone: Tombstone, node: NodeIndex, members: u8, now: Moment) {
        let Tombstone { ballot, promise, retention } = tombstone;
        if retention > RETENTION_MAX {
            return;
        }
        let wait = KEPT_MIN.max(retention + RETENTION_MARGIN);
        mutant!(OwnGarbageRemovedEarly, let wait = Duration::ZERO);
        let others = !(1 << node.0);
        let new = Note { ballot, promise, due: now + wait, missing: members & others };
        let has_room = self.bytes < self.bytes_max;
        mutant!(GarbageNotesUnlimited, let has_room = true);
        match self.notes.get_mut(key) {
            Some(known) if known.ballot == ballot => {
                known.missing &= others;
                known.due = new.due;
            }
            Some(known) if known.ballot < ballot => *known = new,
            None if has_room => {
                self.bytes += memory_of(key);
                self.slots.entry(slot_of(new.due)).or_default().push(key.clone());
                self.notes.insert(key.clone(), new);
            }
            Some(_) | None => {}
        }
    }

    /// Ends the note of a slot that has come, or moves it to a later one.
    fn take(&mut self, key: RegisterKey, now: Moment) -> Option<ForgetRequest> {
        let Entry::Occupied(entry) = self.notes.entry(key) else { return None };
        if entry.get().due > now {
            self.slots.entry(slot_of(entry.get().due)).or_default().push(entry.key().clone());
            return None;
        }
        let (key, Note { ballot, promise, missing, .. }) = entry.remove_entry();
        self.bytes -= memory_of(&key);
        let is_everywhere = missing == 0;
        mutant!(NotedByQuorum, let is_everywhere = missing.count_ones() <= 1);
        is_everywhere.then_some(ForgetRequest { key, ballot, promise })
    }
}

fn memory_of(key: &RegisterKey) -> usize {
    NOTE_BYTES + key.as_bytes().len()
}

/// The end of the slot that has this moment.
fn slot_of(due: Moment) -> Moment {
    let slots = due.since(Moment::ZERO).as_nanos().div_ceil(SLOT.as_nanos());
    Moment::from_start(Duration::from_nanos((slots * SLOT.as_nanos()) as u64))
}
