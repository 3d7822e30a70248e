//! [`Table`]: numbers for values, so that a state of the whole cluster is a few integers.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU32;
use std::ops::Index;

/// The number of a value in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(NonZeroU32);

/// Among ten million values, two have the same with a chance of three in a million.
pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

pub struct Table<T> {
    values: Vec<T>,
    ids: HashMap<u64, Id>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { values: Vec::new(), ids: HashMap::new() }
    }
}

impl<T> Table<T> {
    /// The number of the first value that was added with this fingerprint.
    pub fn add_as(&mut self, fingerprint: u64, value: T) -> Id {
        *self.ids.entry(fingerprint).or_insert_with(|| {
            self.values.push(value);
            Id(NonZeroU32::new(self.values.len() as u32).expect("it has a value"))
        })
    }
}

impl<T: Hash> Table<T> {
    pub fn add(&mut self, value: T) -> Id {
        self.add_as(fingerprint(&value), value)
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.values[id.0.get() as usize - 1]
    }
}
