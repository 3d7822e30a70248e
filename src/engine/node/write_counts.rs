//! [`WriteCounts`]: how many writes a daemon knows a node to have counted. A node that shows fewer has
//! gone back in time (`docs/internals/design/data-loss.md#rollback-detection`).

use crate::types::ids::Incarnation;

/// A join gives a node a new incarnation id while the daemon's member list may still name the one before.
const INCARNATIONS_MAX: usize = 2;

/// The highest known counts of a node's latest incarnation ids.
#[derive(Debug, Default)]
pub(super) struct WriteCounts(Vec<(Incarnation, u64)>);

impl WriteCounts {
    /// Notes that the node has reached this count.
    pub(super) fn raise(&mut self, incarnation: Incarnation, writes: u64) {
        let known = self.0.iter().position(|(known, _)| *known == incarnation);
        let before = known.map_or(0, |at| self.0.remove(at).1);
        self.0.insert(0, (incarnation, writes.max(before)));
        self.0.truncate(INCARNATIONS_MAX);
    }

    /// The count of an incarnation id; 0 if none is known.
    pub(super) fn of(&self, incarnation: Incarnation) -> u64 {
        self.0.iter().find(|(known, _)| *known == incarnation).map_or(0, |(_, writes)| *writes)
    }

    /// The counts, the latest first.
    pub(super) fn all(&self) -> &[(Incarnation, u64)] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_grow_and_old_incarnations_go() {
        let mut counts = WriteCounts::default();
        for (incarnation, writes) in [(1, 5), (2, 1), (1, 3), (3, 7)] {
            counts.raise(Incarnation(incarnation), writes);
        }
        assert_eq!(counts.all(), [(Incarnation(3), 7), (Incarnation(1), 5)]);
    }
}
