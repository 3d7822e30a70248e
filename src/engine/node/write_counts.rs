//! [`WriteCounts`]: how many writes a daemon knows a node to have counted. A node that shows fewer has
//! gone back in time (protocol, "Servers that go back in time").

use crate::types::ids::MemoryId;

/// A join gives a node a new memory id while the daemon's member list may still name the one before.
const MEMORIES_MAX: usize = 2;

/// The highest known counts of a node's latest memory ids.
#[derive(Debug, Default)]
pub(super) struct WriteCounts(Vec<(MemoryId, u64)>);

impl WriteCounts {
    /// Notes that the node has reached this count.
    pub(super) fn raise(&mut self, memory: MemoryId, writes: u64) {
        let known = self.0.iter().position(|(known, _)| *known == memory);
        let before = known.map_or(0, |at| self.0.remove(at).1);
        self.0.insert(0, (memory, writes.max(before)));
        self.0.truncate(MEMORIES_MAX);
    }

    /// The count of a memory id; 0 if none is known.
    pub(super) fn of(&self, memory: MemoryId) -> u64 {
        self.0.iter().find(|(known, _)| *known == memory).map_or(0, |(_, writes)| *writes)
    }

    /// The counts, the latest first.
    pub(super) fn all(&self) -> &[(MemoryId, u64)] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_grow_and_old_memories_go() {
        let mut counts = WriteCounts::default();
        for (memory, writes) in [(1, 5), (2, 1), (1, 3), (3, 7)] {
            counts.raise(MemoryId(memory), writes);
        }
        assert_eq!(counts.all(), [(MemoryId(3), 7), (MemoryId(1), 5)]);
    }
}
