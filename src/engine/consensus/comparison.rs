//! Compares the copies of a register that have the same ballot. Pure.
//!
//! A ballot carries one value, so copies that differ are damaged. Checksums show that for most records. Empty
//! values and records without a seal lack some, and only this comparison protects them. See
//! `docs/internals/design/data-loss.md#damaged-records`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::node::operation::{QueuePosition, Record, RegisterKey};
use crate::runtime::mutant;
use crate::types::token::Ballot;

/// The fields of a record that follow from its value. Only the order of an item is stored nowhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub guard: Duration,
    pub listed: bool,
    pub place: Option<QueuePosition>,
}

impl Header {
    fn of(record: &Record) -> Self {
        Self { guard: record.guard, listed: record.listed, place: record.place.as_deref().copied() }
    }
}

/// Derives the header from the value in a record; `None` if the value is of another kind, or damaged.
type HeaderRule = fn(&Record) -> Option<Header>;

/// The rule of each kind of register, by its letter and name. Items and chores share a letter.
#[derive(Default)]
pub struct HeaderRules(Mutex<BTreeMap<(char, &'static str), HeaderRule>>);

impl HeaderRules {
    pub fn add(&self, letter: char, name: &'static str, rule: HeaderRule) {
        self.0.lock().insert((letter, name), rule);
    }

    /// Reconstructs the intact record from the copies with this ballot. `None` if they don't show which is right.
    pub fn intact<'a>(
        &self,
        key: &RegisterKey,
        ballot: Ballot,
        records: impl Iterator<Item = &'a Record>,
    ) -> Option<Record> {
        let mut copies: Vec<_> = records.filter(|record| record.ballot == ballot).collect();
        if copies.iter().any(|record| !self.derive(key, record).is_empty()) {
            copies.retain(|record| !self.derive(key, record).is_empty());
        }
        let mut intact = majority(&copies)?.clone();
        copies.retain(|record| have_same_value(record, &intact));
        let Header { guard, listed, place } = self.header_for(key, &copies)?;
        (intact.guard, intact.listed, intact.place) = (guard, listed, place.map(Box::new));
        // A shorter history is safe: it only leaves the outcome of more calls unknown.
        for copy in copies {
            if copy.vid != intact.vid {
                (intact.vid, intact.recent) = (ballot, Vec::new());
            }
            let shared =
                intact.recent.iter().zip(&copy.recent).take_while(|(one, other)| one == other).count();
            intact.recent.truncate(shared);
        }
        Some(intact)
    }

    /// The header for copies with the same value.
    fn header_for(&self, key: &RegisterKey, copies: &[&Record]) -> Option<Header> {
        let stored: Vec<_> = copies.iter().map(|record| Header::of(record)).collect();
        mutant!(HeadersCopied, return stored.first().copied());
        match self.derive(key, copies.first()?)[..] {
            [derived] => Some(derived),
            ref derived => {
                let fitting = stored.iter().find(|header| derived.contains(header));
                fitting.or_else(|| most_of(&stored, Header::eq)).copied()
            }
        }
    }

    /// The header by each kind that can decode the value.
    fn derive(&self, key: &RegisterKey, record: &Record) -> Vec<Header> {
        let letter = key.parts().map(|(letter, _)| letter);
        let rules = self.0.lock();
        let own = rules.iter().filter(|((of, _), _)| Some(*of) == letter);
        let mut headers: Vec<_> = own.filter_map(|(_, rule)| rule(record)).collect();
        headers.dedup();
        headers
    }
}

/// Whether the records with the highest ballot have different values.
pub fn is_disputed<'a>(records: impl Iterator<Item = &'a Record> + Clone) -> bool {
    mutant!(ValuesUncompared, return false);
    let Some(highest) = records.clone().max_by_key(|record| record.ballot) else { return false };
    let mut others = records.filter(|other| other.ballot == highest.ballot && !std::ptr::eq(*other, highest));
    others.any(|other| !have_same_value(other, highest))
}

/// A record with the value that more than half of these have.
fn majority<'a>(copies: &[&'a Record]) -> Option<&'a Record> {
    most_of(copies, |one, other| have_same_value(one, other)).copied()
}

fn most_of<T>(all: &[T], are_same: impl Fn(&T, &T) -> bool) -> Option<&T> {
    all.iter().find(|one| 2 * all.iter().filter(|other| are_same(one, other)).count() > all.len())
}

/// Like [`majority`], but if the copies differ only in the order of an item, any will do. An item at the wrong
/// place in its queue is better than one that is never delivered.
pub fn usable<'a>(copies: &[&'a Record]) -> Option<&'a Record> {
    majority(copies).or_else(|| most_of(copies, |one, other| are_same_but_for_order(one, other)).copied())
}

/// A value refers to the stamps, the vid and the order in its record, so these are parts of it.
fn have_same_value(one: &Record, other: &Record) -> bool {
    let order = |record: &Record| record.place.as_ref().map(|place| place.order);
    are_same_but_for_order(one, other) && (one.value.is_empty() || order(one) == order(other))
}

fn are_same_but_for_order(one: &Record, other: &Record) -> bool {
    one.value == other.value
        && (one.value.is_empty() || one.vid == other.vid)
        && one.ages.iter().map(|(stamp, _)| stamp).eq(other.ages.iter().map(|(stamp, _)| stamp))
}

/// Whether two records are the same in all that an accept stores, except for the ballots.
pub fn have_same_content(one: &Record, other: &Record) -> bool {
    have_same_value(one, other)
        && (one.vid, &one.recent) == (other.vid, &other.recent)
        && Header::of(one) == Header::of(other)
}
