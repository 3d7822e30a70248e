//! Rules of locks that decide nothing, but that a test can switch off ([`mutant`]). Each function is named
//! after its rule.

use std::time::Duration;

use crate::consensus::register::Attempt;
use crate::node::operation::Stamp;
use crate::runtime::Moment;
use crate::runtime::mutant::{self, Mutant};
use crate::types::ids::LeaseId;
use crate::types::limits;
use crate::types::token::Token;

/// A client that holds a lock without sharing it excludes those that want to share it.
pub(super) fn excludes_readers(is_held_alone: bool) -> bool {
    is_held_alone && !mutant::is_on(Mutant::ReaderBesideWriter)
}

/// A lock has at most as many holders as its limit says.
pub(super) fn most_holders(limit: u32) -> u32 {
    if mutant::is_on(Mutant::LimitIgnored) { limits::HOLDERS_MAX } else { limit }
}

/// The fencing token of a grant. Each change of a round has its own, so tokens strictly increase
/// also if a round grants several leases.
pub(super) fn new_token(attempt: &Attempt<'_>) -> Token {
    if mutant::is_on(Mutant::SecondTokenInRound) { attempt.ballot.token } else { attempt.token() }
}

/// How long a slot stays reserved if its lease ends without a release.
pub(super) fn lost_delay(requested: Duration) -> Duration {
    if mutant::is_on(Mutant::LostDelayIgnored) { Duration::ZERO } else { requested }
}

/// A release leaves the slot reserved until the minimum since the grant has passed.
pub(super) fn left_of_min_hold<T>(min_hold: Option<T>) -> Option<T> {
    min_hold.filter(|_| !mutant::is_on(Mutant::MinHoldIgnored))
}

/// The latest stamp stands for all leases that share it.
pub(super) fn shared_stamp(earliest: Stamp, latest: Stamp) -> Stamp {
    if mutant::is_on(Mutant::EarliestStampShared) { earliest } else { latest }
}

/// When an owner acquires its lock again, the new lease id replaces the old one, so that a late
/// release under the old id has no effect.
pub(super) fn replaced_lease_id(old: Option<LeaseId>, new: LeaseId) -> Option<LeaseId> {
    if mutant::is_on(Mutant::KeepsLeaseId) { old } else { Some(new) }
}

/// A dispatcher tries again at this moment even if nothing wakes it, because wake-ups can be lost.
pub(super) fn poll_at(moment: Moment) -> Moment {
    if mutant::is_on(Mutant::NeverPolls) { Moment::FAR } else { moment }
}

/// A release starts no attempt for a waiter that has one under way.
pub(super) fn has_attempt(is_under_way: bool) -> bool {
    is_under_way && !mutant::is_on(Mutant::SecondAttemptForWaiter)
}

/// A call that can't get all its locks keeps none.
pub(super) fn acquires_all_or_none() -> bool {
    !mutant::is_on(Mutant::AcquiresSome)
}

/// A lease that no client will use is released at once instead of running out.
pub(super) fn releases_unused_leases() -> bool {
    !mutant::is_on(Mutant::NoAbandon)
}

/// An extension does not change to which lease id a lease returns. A late release with an older one would end it.
pub(super) fn id_to_return_to(replaced: LeaseId, extended: LeaseId) -> LeaseId {
    if mutant::is_on(Mutant::ExtendRevivesId) { extended } else { replaced }
}

/// The `lost_delay` after a forced release is measured like a lease.
pub(super) fn measures_delay(has_delay: bool) -> bool {
    has_delay && !mutant::is_on(Mutant::ForcedDelayByWallClock)
}
