//! [`Marks`]: the claims of one queue for which this daemon needs the nodes' marks
//! (`docs/internals/design/queues.md#marks`). Plain data.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::runtime::{Moment, mutant};

/// When several daemons have claimed the same items, they ask a single node for this long. It gives
/// each item to one daemon only.
const SINGLE_NODE_FOR: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Marks {
    /// The oldest first.
    claims: VecDeque<ClaimInUse>,
    single_node_until: Moment,
    /// Until then the nodes may have marks of this daemon on items that it has not leased.
    spare_until: Moment,
}

/// A claim whose marks the nodes keep. All other marks of this daemon end with its next claim.
/// Otherwise later items could overtake an item that a node has marked in an answer that came late
/// or got lost.
struct ClaimInUse {
    /// Just before it was sent.
    made: Moment,
    /// Exists while the claimed items are being leased.
    leasing: Weak<()>,
    /// Some of its items were left to other daemons.
    has_leftovers: bool,
}

impl Marks {
    /// Whether the next claim asks only one node.
    pub fn asks_single_node(&self, now: Moment) -> bool {
        now < self.single_node_until
    }

    /// Notes whether another daemon has claimed the same items. A single node is enough while it fills the claims.
    pub fn note_contest(&mut self, is_contested: bool, was_filled_by_one: bool, now: Moment) {
        if is_contested {
            self.single_node_until = now + SINGLE_NODE_FOR;
        } else if !was_filled_by_one {
            self.single_node_until = Moment::ZERO;
        }
    }

    /// Notes a claim whose items are being leased, for as long as `leasing` exists.
    pub fn add_claim(&mut self, made: Moment, leasing: &Arc<()>, has_leftovers: bool) {
        self.claims.push_back(ClaimInUse { made, leasing: Arc::downgrade(leasing), has_leftovers });
    }

    /// Lets the marks of a claim last until they expire, or until no call waits any more.
    pub fn keep(&mut self, leasing: &Arc<()>, mark_ttl: Duration) {
        let is_it = |claim: &&mut ClaimInUse| claim.leasing.ptr_eq(&Arc::downgrade(leasing));
        for claim in self.claims.iter_mut().filter(is_it) {
            claim.has_leftovers = true;
            self.spare_until = self.spare_until.max(claim.made + mark_ttl);
        }
    }

    /// A claim may have marked more items than it has leased. The marks end at this moment.
    pub fn note_spare(&mut self, until: Moment) {
        self.spare_until = until;
    }

    /// Whether the daemon should end its marks now, because it has spare ones and needs no others. Says so once.
    pub fn take_spare(&mut self, now: Moment) -> bool {
        mutant!(SpareMarksStay, return false);
        !self.is_leasing() && now < std::mem::take(&mut self.spare_until)
    }

    /// Whether claimed items are being leased.
    pub fn is_leasing(&self) -> bool {
        self.claims.iter().any(|claim| claim.leasing.strong_count() > 0)
    }

    /// When the oldest claim was made that is in use. Nodes drop all marks after `mark_ttl`.
    pub fn oldest_claim(&mut self, now: Moment, mark_ttl: Duration) -> Option<Moment> {
        self.claims.retain(|claim| {
            now < claim.made + mark_ttl && (claim.has_leftovers || claim.leasing.strong_count() > 0)
        });
        self.claims.front().map(|claim| claim.made)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn kept_marks_are_spare_once_the_leasing_has_ended() {
        let mut marks = Marks::default();
        let leasing = Arc::new(());
        marks.add_claim(at(0), &leasing, false);
        marks.keep(&leasing, Duration::from_secs(1));
        assert!(!marks.take_spare(at(10)));
        drop(leasing);
        assert!(marks.take_spare(at(60)), "the item stays hidden from other daemons");
    }

    #[test]
    fn oldest_claim_in_use_counts() {
        let ttl = Duration::from_secs(1);
        let mut marks = Marks::default();
        let (first, second) = (Arc::new(()), Arc::new(()));
        marks.add_claim(at(0), &first, false);
        marks.add_claim(at(100), &second, true);
        assert_eq!(marks.oldest_claim(at(200), ttl), Some(at(0)));
        drop((first, second));
        assert_eq!(marks.oldest_claim(at(200), ttl), Some(at(100)), "other daemons have its leftovers");
        assert_eq!(marks.oldest_claim(at(1_100), ttl), None, "its marks have expired");
    }
}
