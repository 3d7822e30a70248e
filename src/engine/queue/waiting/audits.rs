//! [`Audits`]: when a claim asks all nodes, because the dealer may lack items or be outdated
//! (`docs/internals/design/queues.md#audits`). Pure.

use std::time::Duration;

use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;

/// How long a daemon with waiters may be missing from the idle lists of the other nodes. An audit enters it there, and
/// the next put removes it, so a busy daemon would do little else with a much shorter time.
pub const AUDIT_WAIT: Duration = Duration::from_millis(150);
/// A node counts as outdated after this many suggestions in a row that were not ready. A few may be lost races.
const WRONG_MAX: u8 = 8;

#[derive(Default)]
pub struct Audits {
    /// A claim from this moment on is an audit. So is the first one.
    regular: Moment,
    /// An audit is due then, even if the queue seems empty.
    requested: Option<Moment>,
    /// When the last audit began.
    last: Moment,
    /// The dealer at that time. On the other nodes, the audit has marked items that this daemon may not have leased.
    last_dealer: Option<NodeIndex>,
    /// This daemon has left the idle lists of all nodes.
    has_left: bool,
    /// For each node, the number of its latest suggestions that were not ready.
    wrong: [u8; u8::BITS as usize],
}

impl Audits {
    /// Whether the next claim is an audit.
    pub fn is_due(&self, dealer: Option<NodeIndex>, now: Moment) -> bool {
        let is_new_dealer = dealer != self.last_dealer;
        mutant!(NewDealerKeepsMarks, let is_new_dealer = false);
        self.regular <= now || self.is_requested(now) || is_new_dealer || !self.trusts(dealer.as_slice())
    }

    /// Whether an audit that is needed soon may be made now.
    pub fn may_be_early(&self, now: Moment) -> bool {
        self.last + AUDIT_WAIT <= now
    }

    pub fn is_requested(&self, now: Moment) -> bool {
        self.requested.is_some_and(|at| at <= now)
    }

    pub fn requested(&self) -> Option<Moment> {
        self.requested
    }

    /// Asks for an audit at this moment at the latest.
    pub fn request(&mut self, at: Moment) {
        self.requested = Some(self.requested.map_or(at, |before| before.min(at)));
    }

    /// An audit begins. The `next` one is due then.
    pub fn begin(&mut self, dealer: Option<NodeIndex>, now: Moment, next: Moment) {
        self.last = now;
        self.last_dealer = dealer;
        self.requested = None;
        self.regular = next;
    }

    /// This daemon has entered the idle lists of all nodes, or has left them.
    pub fn note_listed_everywhere(&mut self, is_listed: bool) {
        self.has_left = !is_listed;
    }

    /// It has entered the dealer's list alone. The next dealer must be able to wake it, too.
    pub fn note_listed_at_dealer(&mut self, now: Moment) {
        if std::mem::take(&mut self.has_left) {
            self.request(now + AUDIT_WAIT);
        }
    }

    /// After a poll, which is as good as an audit if it has found nothing.
    pub fn set_regular(&mut self, next: Moment) {
        self.regular = next;
    }

    /// A round has found out whether an item is ready that these nodes have suggested.
    pub fn note_outcome(&mut self, nodes: &[NodeIndex], was_ready: bool) {
        for node in nodes {
            let wrong = &mut self.wrong[usize::from(node.0)];
            *wrong = if was_ready { 0 } else { wrong.saturating_add(1) };
        }
    }

    /// Whether any of these nodes seems up to date.
    pub fn trusts(&self, nodes: &[NodeIndex]) -> bool {
        mutant!(OutdatedNodeTrusted, return true);
        nodes.iter().any(|node| self.wrong[usize::from(node.0)] < WRONG_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEALER: NodeIndex = NodeIndex(0);

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn earliest_request_counts_and_outlasts_a_poll() {
        let mut audits = Audits::default();
        assert!(audits.is_due(Some(DEALER), at(0)));
        audits.begin(Some(DEALER), at(0), at(1_000));
        [300, 200, 400].into_iter().for_each(|ms| audits.request(at(ms)));
        audits.set_regular(at(5_000));
        assert_eq!([199, 200].map(|ms| audits.is_due(Some(DEALER), at(ms))), [false, true]);
    }

    #[test]
    fn daemon_that_is_listed_at_the_dealer_alone_enters_the_other_lists() {
        let mut audits = Audits::default();
        for (was_listed, requested) in [(true, None), (false, Some(at(10) + AUDIT_WAIT))] {
            audits.note_listed_everywhere(was_listed);
            audits.note_listed_at_dealer(at(10));
            assert_eq!(audits.requested(), requested);
        }
    }

    #[test]
    fn outdated_dealer_is_audited_until_it_is_right_again() {
        let mut audits = Audits::default();
        audits.begin(Some(DEALER), at(0), at(1_000));
        for _ in 0..WRONG_MAX {
            assert!(!audits.is_due(Some(DEALER), at(0)));
            audits.note_outcome(&[DEALER], false);
        }
        assert!(audits.is_due(Some(DEALER), at(0)));
        assert!(audits.trusts(&[DEALER, NodeIndex(1)]));
        audits.note_outcome(&[DEALER, NodeIndex(1)], true);
        assert!(!audits.is_due(Some(DEALER), at(0)));
    }
}
