//! Rules of the driver that a test can switch off. Each function is named after its rule and
//! returns what the correct protocol needs, unless a test has taken the rule out
//! ([`mutant`](crate::runtime::mutant)).

use super::members::View;
use crate::runtime::mutant::{self, Mutant};
use crate::types::token::{Token, TokenClock};

/// Timers keep their age on a node that gets them by a copy or a repair.
pub(super) fn timers_keep_their_age() -> bool {
    !mutant::is_on(Mutant::CopiesRestartTimers)
}

/// Timers lose the time that their ages take to reach a node, so a slow attempt is repeated.
pub(super) fn repeats_ages(was_slow: bool) -> bool {
    was_slow && !mutant::is_on(Mutant::SlowAgesKept)
}

/// A daemon raises its tokens above all that it sees, so a daemon with a slow clock is served too.
pub(super) fn observe_token(tokens: &TokenClock, seen: Token) {
    if !mutant::is_on(Mutant::TokensUnobserved) {
        tokens.observe(seen);
    }
}

/// A lease begins only after the member list allows one of its length.
pub(super) fn may_begin_lease(is_allowed: bool) -> bool {
    is_allowed || mutant::is_on(Mutant::LeaseBeforeRaise)
}

/// A round ends when the cluster is recovered: what it relies on may be lost.
pub(super) fn has_recovered(then: &View, now: &View) -> bool {
    now.has_recovered_since(then) && !mutant::is_on(Mutant::RoundsCrossRecovery)
}

/// A late reply counts in its own round and in no other.
pub(super) fn is_of_round(reply: u32, current: u32) -> bool {
    reply == current || mutant::is_on(Mutant::LateAnswersCount)
}

/// A daemon does not draw tokens by a clock that is far ahead of the nodes' clocks.
pub(super) fn is_far_ahead(own_ms: u64, limit_ms: u64) -> bool {
    own_ms > limit_ms && !mutant::is_on(Mutant::TokensFarAhead)
}

/// A daemon waits after it has lost several attempts to change the member list.
pub(super) fn may_propose_list(has_waited: bool) -> bool {
    has_waited || mutant::is_on(Mutant::NoListBackoff)
}

/// A node learns the age of a lease as daemons have measured it.
pub(super) fn backdates_measured(is_lease: bool) -> bool {
    is_lease && !mutant::is_on(Mutant::BackdatesByWallClock)
}
