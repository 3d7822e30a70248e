//! [`Trail`]: the latest consumer and failure of an item. Pure.
//!
//! A stored item may lack all of it, and exports leave it out. So no guarantee may rest on it.

use std::sync::Arc;

use crate::types::limits;

/// The name of a consumer, for people.
pub type ConsumerName = Option<Arc<str>>;

/// The latest lease and the latest failure of an item. Times are Unix milliseconds by a daemon's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trail {
    /// The consumer of the latest lease.
    pub consumer: ConsumerName,
    /// When that lease began. Its token does not tell: a warm promise has the time of the put.
    pub lease_unix_ms: Option<u64>,
    /// The end of a traceback or of stderr.
    pub details: Option<Arc<str>>,
    /// When a nack last counted, or the item became dead.
    pub failure_unix_ms: Option<u64>,
    /// The leases that have expired since that nack.
    pub expired_leases: u32,
}

impl Trail {
    /// The end of these details, with a mark if that is not all.
    pub fn details_of(text: &str) -> Option<Arc<str>> {
        const MARK: &str = "…";
        if text.len() <= limits::DETAILS_BYTES_MAX {
            return (!text.is_empty()).then(|| text.into());
        }
        let end =
            (text.len() + MARK.len() - limits::DETAILS_BYTES_MAX..).find_map(|start| text.get(start..))?;
        Some(format!("{MARK}{end}").into())
    }

    /// The length of its texts.
    pub fn bytes(&self) -> usize {
        self.consumer.iter().chain(&self.details).map(|text| text.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_keep_their_end() {
        let kept = Trail::details_of(&format!("{}KeyError", "ü".repeat(2_000))).unwrap();
        assert!(kept.starts_with("…ü") && kept.ends_with("KeyError") && kept.len() == 2_047, "{kept}");
        assert_eq!([Trail::details_of(""), Trail::details_of(&kept)], [None, Some(kept)]);
    }
}
