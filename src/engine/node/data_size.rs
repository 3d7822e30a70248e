//! [`DataSize`]: estimates how much of a server's data is majorityd's. The server only knows the total, which
//! includes the keys of other programs.

/// Memory of a record besides its key and its bytes, with its entry in an index (`benches/backup`).
const RECORD_OVERHEAD: usize = 190;
/// In cluster mode, Redis 7.4 and Valkey 8 put the slot into the lowest bits of a cursor. This is that of our keys.
const SLOT: u64 = 8_121;
const SLOT_BITS: u32 = 14;

/// The amount of a cluster's data on one server. Both parts are `None` if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataSize {
    /// The number of records.
    pub records: Option<u64>,
    /// Their memory.
    pub bytes: Option<u64>,
}

impl DataSize {
    /// The `COUNT` for a sample. The estimate of the records is then within about 5 %.
    pub const SAMPLE: usize = 1_000;

    /// Extrapolates from the first page of a `SCAN`: its cursor, its number of records, and the lengths of the
    /// keys and values of some of them.
    pub fn estimate(cursor: &[u8], found: usize, lengths: impl Iterator<Item = (usize, usize)>) -> Self {
        let Some(share) = share_before(cursor) else { return Self::default() };
        // The name is in the key and in the index.
        let sizes: Vec<_> = lengths.map(|(key, value)| 2 * key + value + RECORD_OVERHEAD).collect();
        let records = (found as f64 / share) as u64;
        let each = sizes.iter().sum::<usize>() / sizes.len().max(1);
        Self { records: Some(records), bytes: Some(records.saturating_mul(each as u64)) }
    }
}

/// The share of the hash table that a scan has covered. A cursor counts with its bits in reverse order (`dictScan` in
/// Redis's dict.c).
fn share_before(cursor: &[u8]) -> Option<f64> {
    let cursor: u64 = str::from_utf8(cursor).ok()?.parse().ok()?;
    let cursor = if cursor % (1 << SLOT_BITS) == SLOT { cursor >> SLOT_BITS } else { cursor };
    Some(if cursor == 0 { 1.0 } else { cursor.reverse_bits() as f64 / u64::MAX as f64 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_shows_the_share_that_was_scanned() {
        let in_slot = (8 << SLOT_BITS | SLOT).to_string();
        for (cursor, records) in [
            ("0", Some(10)),
            ("1", Some(20)),
            ("8", Some(160)),
            ("3", Some(13)),
            (&in_slot, Some(160)),
            ("k", None),
        ] {
            let estimate = DataSize::estimate(cursor.as_bytes(), 10, [(5, 0), (5, 200)].into_iter());
            assert_eq!(
                estimate,
                DataSize { records, bytes: records.map(|records| 300 * records) },
                "{cursor}"
            );
        }
    }
}
