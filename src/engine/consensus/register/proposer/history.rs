//! The history of a value, and the retry rule that reads it: a change is never applied twice
//! (`docs/internals/protocol.md#the-retry-rule`).

use super::super::kind::Kind;
use super::core::{BaseValue, Proposer};
use crate::runtime::mutant;
use crate::runtime::tiny_limits::capacity;
use crate::types::ids::ProposerId;
use crate::types::limits;
use crate::types::token::Ballot;

/// So many of the oldest vids stay, also if they are the writer's own. They show other daemons how far the history
/// reaches back. One would not do: it may be that of "absent", which proves nothing under a high floor.
const OLDEST_KEPT: usize = 2;

/// The history that `writer` stores, from the vids of earlier values, latest first. A daemon runs one round of a
/// register at a time, so it no longer looks for its own.
pub(super) fn shortened(mut vids: Vec<Ballot>, writer: ProposerId) -> Vec<Ballot> {
    let mut older = vids.len();
    vids.retain(|vid| {
        older -= 1;
        mutant!(HistoryKeepsOwn, return true);
        mutant!(HistoryDropsOthers, return older < OLDEST_KEPT);
        mutant!(HistoryDropsOldest, return vid.proposer != writer);
        vid.proposer != writer || older < OLDEST_KEPT
    });
    vids.truncate(capacity(limits::RECENT_MAX));
    vids
}

impl<K: Kind> Proposer<K> {
    /// The latest of our attempts that made the value, or one of the values before it.
    pub(super) fn find_own_attempt(&self, base: &BaseValue<K::Value>) -> Option<usize> {
        let is_in_history = |ballot: &Ballot| *ballot == base.vid || base.recent.contains(ballot);
        mutant!(RetryAppliesAgain, return None);
        mutant!(RetryIgnoresHistory, return self.sent.iter().rposition(|sent| sent.ballot == base.vid));
        self.sent.iter().rposition(|sent| is_in_history(&sent.ballot))
    }

    /// Whether the changeset may be applied, given that none of our attempts is in the history of the value. It
    /// may if the history reaches back before the first of them, or to the base of the last one.
    pub(super) fn may_apply(&self, base: &BaseValue<K::Value>, floor: Ballot) -> bool {
        mutant!(RetryIgnoresFloor, let floor = Ballot::ZERO);
        let Some((first, last)) = self.sent.first().zip(self.sent.last()) else {
            return base.vid != Ballot::ZERO || self.unknown_since.is_none_or(|first| floor < first);
        };
        mutant!(RetryCountsFromLast, let first = last);
        mutant!(RetryAppliesAgain, return true);
        mutant!(RetryAssumesHistory, return last.base != Ballot::ZERO || floor < first.ballot);
        mutant!(RetryTrustsNewRecord, let floor = if base.vid == Ballot::ZERO { floor } else { Ballot::ZERO });
        base.recent.iter().chain([&base.vid]).any(|vid| match *vid {
            // Garbage collection may have removed a record with our attempt. Then the floor has reached it.
            Ballot::ZERO => floor < first.ballot,
            vid => {
                // A fast ballot is lower than all others, however late its value was made.
                let is_dated = !vid.is_fast();
                mutant!(RetryTrustsFastBallot, let is_dated = true);
                vid == last.base || is_dated && vid < first.ballot
            }
        })
    }
}
