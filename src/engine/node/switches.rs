//! Rules of the protocol that tests can switch off, so that the other files show only the correct
//! protocol. Each function is named after its rule; [`Mutant`] says what goes wrong without it.

use crate::runtime::mutant::{self, Mutant};
use crate::types::ids::ClusterId;
use crate::types::token::Token;

/// A server that was a replica in the meantime does not count, because it may hold older data. It
/// then has another replication id than the `run` in its node record.
pub(super) fn has_kept_its_data(run: &str, replication_id: Option<&str>) -> bool {
    replication_id.is_some_and(|id| run.ends_with(id)) || mutant::is_on(Mutant::CopiesUnnoticed)
}

/// A server has lost data if it has counted fewer writes than a daemon knows of.
pub(super) fn has_gone_back(counted: u64, known: u64) -> bool {
    counted < known && !mutant::is_on(Mutant::ReadsOfThePast)
}

/// Two clusters with the same name never share a node.
pub(super) fn is_of_other_cluster(found: ClusterId, ours: ClusterId) -> bool {
    found != ours && !mutant::is_on(Mutant::OtherClustersJoin)
}

/// An accept that announces the proposer's next token also promises it.
pub(super) fn promises_next(next: Token, accepted: Token) -> bool {
    next > accepted && !mutant::is_on(Mutant::NextNotPromised)
}

/// An accept that a node has missed is remembered, also if its round ended before the node answered.
pub(super) fn is_miss_noted(has_ended: impl FnOnce() -> bool) -> bool {
    !mutant::is_on(Mutant::LateMissesIgnored) || !has_ended()
}

/// Only promises stay out of the append-only file.
pub(super) fn skips_disk(is_promise: bool) -> bool {
    is_promise || mutant::is_on(Mutant::AcceptsUnsaved)
}

/// A recovery expects of a node's disk only the writes up to its latest saved batch.
pub(super) fn is_on_disk(is_saved: bool) -> bool {
    is_saved || mutant::is_on(Mutant::ExpectsUnsavedWrites)
}

/// The age of a lease is what daemons have measured, not what the node's wall clock says.
pub(super) fn measures_leases() -> bool {
    !mutant::is_on(Mutant::LeasesByWallClock)
}

/// Of the time since another daemon's report, only the part counts that this daemon has measured.
pub(super) fn passed_since_report(measured: i64, by_node: i64) -> i64 {
    if mutant::is_on(Mutant::AbsenceCounts) { by_node.max(0) } else { measured }
}

/// A read without the script leaves it to the script to judge new evictions, and migrations.
pub(super) fn may_have_lost_keys(has_news: bool) -> bool {
    has_news && !mutant::is_on(Mutant::ReadsOfEvicted)
}

/// A value with a wrong checksum is damaged.
pub(super) fn checks_sums() -> bool {
    !mutant::is_on(Mutant::ChecksumIgnored)
}

/// A record whose checksum was made for another register is damaged.
pub(super) fn checks_names() -> bool {
    !mutant::is_on(Mutant::NameUnchecked)
}

/// A damaged record is noted like a missed write, so that it is repaired.
pub(super) fn repairs_damage() -> bool {
    !mutant::is_on(Mutant::DamageStays)
}
