//! [`Misses`]: the registers with an accept that a node has probably missed. Plain data.

use std::collections::BTreeSet;

use super::operation::{Answer, RegisterKey};
use super::storage::Storage;
use crate::types::limits;

#[derive(Debug, Default)]
pub struct Misses {
    keys: BTreeSet<RegisterKey>,
    /// The node has refused the accept, because of a higher promise or another member list. It lacks nothing
    /// any more when it takes a later one.
    refused: BTreeSet<RegisterKey>,
    /// The node was full. These stay with the daemon until it has memory again, because notes would fill the others.
    unstored: BTreeSet<RegisterKey>,
    /// Whether there were more than fit.
    overflowed: bool,
}

impl Misses {
    pub fn add(&mut self, key: &RegisterKey) {
        if self.has_room() {
            self.keys.insert(key.clone());
        }
    }

    pub fn refuse(&mut self, key: &RegisterKey) {
        if self.has_room() {
            self.refused.insert(key.clone());
        }
    }

    pub fn add_unstored<'a>(&mut self, keys: impl Iterator<Item = &'a RegisterKey>) {
        let room = limits::MISSES_MAX - self.unstored.len();
        self.unstored.extend(keys.take(room).cloned());
    }

    /// Notes whether the node lacks the value of an accept.
    pub fn note_answer(&mut self, key: &RegisterKey, answer: &Answer) {
        match answer {
            Answer::Conflict { .. } => self.refuse(key),
            Answer::Accepted => self.note_accepted(std::iter::once(key)),
            _ => {}
        }
    }

    pub fn note_accepted<'a>(&mut self, keys: impl Iterator<Item = &'a RegisterKey>) {
        if !self.refused.is_empty() {
            keys.for_each(|key| _ = self.refused.remove(key));
        }
    }

    /// Removes the registers that a node with this storage can take now. Also returns whether there were too many
    /// to remember.
    pub fn take(&mut self, storage: Storage) -> (Vec<RegisterKey>, bool) {
        let mut keys = std::mem::take(&mut self.keys);
        let mut overflowed = std::mem::take(&mut self.overflowed);
        keys.append(&mut self.refused);
        if storage == Storage::Ready {
            overflowed |= self.unstored.len() == limits::MISSES_MAX;
            keys.append(&mut self.unstored);
        }
        (keys.into_iter().collect(), overflowed)
    }

    fn has_room(&mut self) -> bool {
        let has_room = self.keys.len() + self.refused.len() < limits::MISSES_MAX;
        self.overflowed |= !has_room;
        has_room
    }
}
