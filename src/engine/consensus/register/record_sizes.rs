//! [`RecordSizes`]: about how large the records of registers are, as far as this daemon knows.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use crate::runtime::Moment;

/// Number of registers that can be remembered. One whose hash ends with the same bits replaces another.
const BUCKETS: usize = 1 << 16;
/// All sizes are forgotten after this time, because other daemons may have written larger values.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A bucket has the size, as a power of two plus one, in this many bits. The rest is from the hash.
const SIZE_BITS: u32 = 6;

/// The sizes of the records that were read last.
pub(super) struct RecordSizes {
    /// Zero if unused. Allocated with the first size.
    buckets: Vec<u32>,
    since: Moment,
}

impl RecordSizes {
    pub(super) fn new() -> Self {
        Self { buckets: Vec::new(), since: Moment::ZERO }
    }

    /// The size in bytes, rounded up to a power of two; `None` if it is not known.
    pub(super) fn get(&self, name: &str) -> Option<usize> {
        let (index, tag) = place_of(name);
        let bucket = *self.buckets.get(index)?;
        let size = bucket % (1 << SIZE_BITS);
        (size > 0 && bucket >> SIZE_BITS == tag).then(|| 1 << (size - 1))
    }

    pub(super) fn set(&mut self, name: &str, bytes: usize, now: Moment) {
        if self.buckets.is_empty() || now.since(self.since) > KEPT_FOR {
            self.buckets = vec![0; BUCKETS];
            self.since = now;
        }
        let (index, tag) = place_of(name);
        self.buckets[index] = tag << SIZE_BITS | (bytes.max(1).next_power_of_two().ilog2() + 1);
    }

    pub(super) fn forget(&mut self, name: &str) {
        if let Some(bucket) = self.buckets.get_mut(place_of(name).0) {
            *bucket = 0;
        }
    }
}

/// The bucket of a register, and the bits that distinguish it from others there.
fn place_of(name: &str) -> (usize, u32) {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    let hash = hasher.finish();
    (hash as usize % BUCKETS, (hash >> 32) as u32 >> SIZE_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_up_and_forgotten() {
        let mut sizes = RecordSizes::new();
        let start = Moment::ZERO + Duration::from_secs(100);
        assert_eq!(sizes.get("a"), None);
        for (bytes, rounded) in [(0, 1), (1, 1), (1_000, 1_024), (1_024, 1_024), (16 << 20, 16 << 20)] {
            sizes.set("a", bytes, start);
            assert_eq!((sizes.get("a"), sizes.get("b")), (Some(rounded), None));
        }
        sizes.forget("a");
        assert_eq!(sizes.get("a"), None);
        sizes.set("a", 1, start);
        sizes.set("b", 1, start + KEPT_FOR + Duration::from_millis(1));
        assert_eq!((sizes.get("a"), sizes.get("b")), (None, Some(1)));
    }
}
