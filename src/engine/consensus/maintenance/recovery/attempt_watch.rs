//! [`AttemptWatch`]: notices that some daemon is recovering the cluster, so that the others leave it alone. Pure.
//!
//! `docs/internals/design/recovery.md#one-attempt-at-a-time` has the reasons.

use std::time::Duration;

use crate::consensus::members::list_state::ListAnswer;
use crate::runtime::{Moment, mutant};
use crate::types::token::Ballot;

/// An attempt has stopped if the servers show no step of it for this long. Before and after its merge, it needs a few
/// round trips from one visible step to the next.
const STEP_WITHIN: Duration = Duration::from_secs(4);
/// Steps that follow each other for longer without a merged page are those of attempts that fail.
const MERGE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct AttemptWatch {
    /// The highest promise and the highest ballot that a node has shown for the member list.
    highest: Option<(Ballot, Ballot)>,
    /// Until when an attempt may be between two steps.
    busy_until: Moment,
    /// Until when these steps must lead to a merged page.
    merge_by: Moment,
}

impl AttemptWatch {
    /// Looks at the answers to a read of the list. Returns whether a daemon has prepared or written it since the last
    /// look.
    pub fn observe(&mut self, answers: &[ListAnswer], now: Moment) -> bool {
        let before = self.highest.unwrap_or((Ballot::ZERO, Ballot::ZERO));
        let records = answers.iter().filter_map(|answer| answer.record.as_ref());
        let (promise, ballot) = records.fold(before, |(promise, ballot), record| {
            (promise.max(record.promise), ballot.max(record.ballot))
        });
        self.highest = Some((promise, ballot));
        let has_changed = (promise, ballot) != before;
        let is_recovering = || answers.iter().filter_map(ListAnswer::list).any(|list| list.is_recovering());
        // The last list before an outage is new to this watch, too, but no attempt has made it.
        if has_changed && (promise > ballot || is_recovering()) {
            if now >= self.busy_until {
                self.merge_by = now + MERGE_WITHIN;
            }
            self.busy_until = now + STEP_WITHIN;
        }
        has_changed
    }

    /// An attempt has just merged a page.
    pub fn note_merge(&mut self, now: Moment) {
        self.merge_by = now + MERGE_WITHIN;
        self.busy_until = now + STEP_WITHIN;
    }

    /// Whether an attempt may still be running.
    pub fn is_busy(&self, now: Moment) -> bool {
        mutant!(AttemptsOutbid, return false);
        mutant!(FailuresCountAsProgress, return now < self.busy_until);
        now < self.busy_until.min(self.merge_by)
    }
}
