//! [`SortedSet`]: names with scores, sorted by score and then by name, as in Redis.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// A sorted set of Redis, with integers as scores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortedSet {
    scores: BTreeMap<Bytes, i64>,
    order: BTreeSet<(i64, Bytes)>,
}

impl SortedSet {
    /// Adds a name, or changes its score. Returns whether it is new.
    pub fn insert(&mut self, name: Bytes, score: i64) -> bool {
        let before = self.scores.insert(name.clone(), score);
        if let Some(before) = before {
            self.order.remove(&(before, name.clone()));
        }
        self.order.insert((score, name));
        before.is_none()
    }

    /// The score of a name.
    pub fn score(&self, name: &[u8]) -> Option<i64> {
        self.scores.get(name).copied()
    }

    /// Removes a name. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        match self.scores.remove_entry(name) {
            Some((name, score)) => self.order.remove(&(score, name)),
            None => false,
        }
    }

    /// Scores and names, sorted by score, then by name.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Bytes)> {
        self.order.iter().map(|(score, name)| (*score, name))
    }

    /// All names in byte order.
    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.scores.keys()
    }

    /// Number of names.
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether there are no names.
    pub fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }
}

impl<B: Into<Bytes>> FromIterator<B> for SortedSet {
    /// Creates a set in which all scores are 0.
    fn from_iter<I: IntoIterator<Item = B>>(names: I) -> Self {
        let mut set = Self::default();
        for name in names {
            set.insert(name.into(), 0);
        }
        set
    }
}
