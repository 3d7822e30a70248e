//! Which writes a node still gets above its `maxmemory`. Pure.
//!
//! The script can write beyond that limit, so only these rules bound a server's memory. See
//! `docs/internals/design/full-servers.md`.

use crate::runtime::mutant;

/// The most memory that a record may take from the reserve, in bytes.
pub const SMALL_RECORD_BYTES: usize = 2 << 10;
/// Memory of a record besides its name and its value, with its entries in the indexes, in bytes.
pub const RECORD_BYTES: usize = 300;
/// The reserve has as many small records as fit into this percentage of `maxmemory`.
const RESERVE_PERCENT: u64 = 5;
/// The margin ends at this percentage of `maxmemory`.
const MARGIN_PERCENT: u64 = 110;

/// The memory that a write needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryNeed {
    /// None, or a few bytes that keep a record in order. Every node gets the write.
    Nothing,
    /// The caller has admitted the write. Full nodes get it if it would lack a quorum otherwise.
    Admitted,
    /// A new lock, from the reserve.
    Lock,
    /// A new lock of `once`. Its key must fit, too, or every host would run the job.
    OnceLock,
    /// A new key of `once`.
    OnceKey,
    /// Memory from the margin above `maxmemory`.
    Margin,
    /// Memory below `maxmemory`.
    Space,
}

impl MemoryNeed {
    const ALL: [Self; 7] =
        [Self::Nothing, Self::Admitted, Self::Lock, Self::OnceLock, Self::OnceKey, Self::Margin, Self::Space];

    /// This need if the write adds something, and otherwise none.
    #[must_use]
    pub fn only_if(self, adds: bool) -> Self {
        if adds { self } else { Self::Nothing }
    }
}

/// The figures that a server reports when it refuses a write for lack of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Excess {
    /// The memory that counts towards `maxmemory`, in bytes.
    pub used: u64,
    /// Its `maxmemory`; 0 if it does not tell.
    pub max: u64,
    /// The number of locks with a record.
    pub locks: u64,
    /// The number of keys of `once`.
    pub once_keys: u64,
}

impl Excess {
    /// Whether the server takes a write. The reserve counts names, because draining small items alone takes a
    /// server beyond its margin.
    pub fn admits(self, need: MemoryNeed) -> bool {
        let reserve = self.max / 100 * RESERVE_PERCENT / SMALL_RECORD_BYTES as u64;
        mutant!(FullNodesUnbounded, return need != MemoryNeed::Space);
        match need {
            MemoryNeed::Nothing | MemoryNeed::Admitted => true,
            MemoryNeed::Lock => self.locks < reserve,
            MemoryNeed::OnceLock => self.locks < reserve && self.once_keys < reserve,
            MemoryNeed::OnceKey => self.once_keys < 2 * reserve,
            MemoryNeed::Margin => self.used < (self.max / 100).saturating_mul(MARGIN_PERCENT),
            MemoryNeed::Space => false,
        }
    }
}

/// A set of [`MemoryNeed`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs([bool; MemoryNeed::ALL.len()]);

impl Needs {
    /// The needs that pass this test.
    pub fn that(is_met: impl FnMut(MemoryNeed) -> bool) -> Self {
        Self(MemoryNeed::ALL.map(is_met))
    }

    /// Whether the set has this need.
    pub fn contains(self, need: MemoryNeed) -> bool {
        self.0[need as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_and_margin_end_independently() {
        // A reserve of 100 names.
        let max = 4_096_000;
        for (percent, locks, once_keys, expected) in [
            (109, 99, 99, "[Nothing, Admitted, Lock, OnceLock, OnceKey, Margin]"),
            (110, 99, 99, "[Nothing, Admitted, Lock, OnceLock, OnceKey]"),
            (101, 100, 0, "[Nothing, Admitted, OnceKey, Margin]"),
            (300, 0, 100, "[Nothing, Admitted, Lock, OnceKey]"),
            (300, 0, 200, "[Nothing, Admitted, Lock]"),
        ] {
            let excess = Excess { used: max / 100 * percent, max, locks, once_keys };
            let needs = Needs::that(|need| excess.admits(need));
            let met: Vec<_> = MemoryNeed::ALL.into_iter().filter(|need| needs.contains(*need)).collect();
            assert_eq!(format!("{met:?}"), expected, "{excess:?}");
        }
    }

    #[test]
    fn server_that_hides_its_limit_has_no_reserve() {
        assert!(
            ![MemoryNeed::Lock, MemoryNeed::OnceKey, MemoryNeed::Margin]
                .iter()
                .any(|need| Excess::default().admits(*need))
        );
    }
}
