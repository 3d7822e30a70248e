//! Rules of maintenance that a test can switch off. Each function is named after its rule and does
//! what the correct protocol needs, unless a test has taken the rule out
//! ([`mutant`](crate::runtime::mutant)).

use std::sync::Arc;
use std::time::Duration;

use super::copy::{Copy, CopyFailed, CopyTarget};
use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::ClusterNote;
use crate::node::operation::{Answer, Operation};
use crate::runtime::mutant::{self, Mutant};
use crate::types::ids::{MemoryId, NodeIndex};
use crate::types::quorum::ClusterSize;
use crate::types::token::Ballot;

// ---- Founding

/// No daemon uses the list of a founding that is not confirmed, because the founding may be started
/// over.
pub(super) fn is_unconfirmed(founding: bool) -> bool {
    founding && !mutant::is_on(Mutant::FoundingServed)
}

/// If a daemon has seen a member list, a cluster without one is not new: it has lost everything.
pub(super) fn has_lost_everything(has_seen_list: bool) -> bool {
    has_seen_list && !mutant::is_on(Mutant::FoundsAgain)
}

/// Locks are granted at once only if the nodes were certainly clean.
pub(super) fn may_grant_at_once(was_clean: bool) -> bool {
    was_clean || mutant::is_on(Mutant::FoundingTrusted)
}

// ---- Joins

/// A join is begun once: a late repeat would empty a node that has got data since.
pub(super) async fn begin_once(cluster: &Arc<Cluster>, node: NodeIndex, begin: Operation) -> Option<Answer> {
    let begun = rounds::ask_one(cluster, node, &begin).await;
    if mutant::is_on(Mutant::BegunTwice) {
        let again = cluster.clone();
        cluster.runtime.spawner.spawn(Box::pin(async move {
            let clock = &again.runtime.clock;
            clock.sleep_until(clock.now() + Duration::from_secs(2)).await;
            rounds::ask_one(&again, node, &begin).await;
        }));
    }
    begun.map(|(_, answer)| answer)
}

/// A joining node gets a copy from q other members.
pub(super) fn sources_needed(size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::CopiedFromOne) { 1 } else { size.quorum() }
}

/// A joining node gets everything that a source has before it becomes a member.
pub(super) async fn copy_everything(
    copy: &Copy<'_>,
    source: NodeIndex,
    memory: Option<MemoryId>,
    target: CopyTarget,
) -> Result<(), CopyFailed> {
    if mutant::is_on(Mutant::PromotedEarly) {
        // Accepted when the node's old data has been removed.
        let nothing = Operation::Merge { memory: target.1, floor: Ballot::ZERO, rows: Vec::new() };
        return copy.send(target.0, &nothing).await;
    }
    copy.all(source, memory, &[target]).await
}

// ---- Drains

/// A node leaves only after a quorum has everything.
pub(super) fn must_drain() -> bool {
    !mutant::is_on(Mutant::RemovedUndrained)
}

/// A daemon may use a promise much later, so the remaining nodes have to keep it.
pub(super) fn promise_to_spread(highest: Ballot) -> Ballot {
    if mutant::is_on(Mutant::DrainIgnoresPromises) { Ballot::ZERO } else { highest }
}

/// The same holds for the promises that the floors stand for.
pub(super) fn must_spread_floor() -> bool {
    !mutant::is_on(Mutant::DrainIgnoresFloors)
}

// ---- Recovery

/// A recovery waits for all nodes, unless the settings say otherwise.
pub(super) fn may_leave_out_nodes(is_set: bool) -> bool {
    is_set || mutant::is_on(Mutant::RecoversWithQuorum)
}

/// A recovery is confirmed only after the data of all its nodes was merged.
pub(super) fn to_merge(nodes: &[NodeIndex]) -> &[NodeIndex] {
    if mutant::is_on(Mutant::RecoversUnmerged) { &[] } else { nodes }
}

// ---- Wrong addresses and copies

/// A daemon that has belonged to a cluster founds no other one, and revives none on servers that it
/// has left.
pub(super) fn note_of(cluster: &Cluster) -> Option<ClusterNote> {
    cluster.note.lock().clone().filter(|_| !mutant::is_on(Mutant::NoteIgnored))
}

/// With `cluster.founding = "manual"`, only an operator founds a cluster.
pub(super) fn needs_operator(is_manual: bool) -> bool {
    is_manual && !mutant::is_on(Mutant::FoundsUnasked)
}

/// A server does not join in the place of a member that other daemons use.
pub(super) fn is_taken(is_in_use: bool) -> bool {
    is_in_use && !mutant::is_on(Mutant::PlaceTakenOver)
}

/// A starting daemon also waits for the first report about a member.
pub(super) fn awaits_first_report(is_unreported: bool) -> bool {
    is_unreported && !mutant::is_on(Mutant::NewPlaceTakenOver)
}

/// The first resize stores a location only if it is that of the member.
pub(super) fn may_store(is_checked: bool) -> bool {
    is_checked || mutant::is_on(Mutant::StoresUnchecked)
}

/// An adoption takes no server from a cluster that goes on without it.
pub(super) fn is_in_use(has_quorum: bool) -> bool {
    has_quorum && !mutant::is_on(Mutant::AdoptsMembers)
}

/// A daemon also compares a node's count of writes with what other daemons have seen.
pub(super) fn learns_counts() -> bool {
    !mutant::is_on(Mutant::OwnCountsOnly)
}

/// A daemon never goes back to an older member list.
pub(super) fn has_gone_back(found: Ballot, used: Ballot) -> bool {
    found < used && !mutant::is_on(Mutant::ListGoesBack)
}

// ---- Duty and standby

/// A daemon leaves standby when a roster has room.
pub(super) fn is_spared(are_rosters_full: bool) -> bool {
    are_rosters_full || mutant::is_on(Mutant::StandsByForever)
}

/// A daemon leaves standby when it has written.
pub(super) fn has_news(has_written: bool) -> bool {
    has_written && !mutant::is_on(Mutant::WritesInStandby)
}

// ---- Nodes that are out of reach

/// A node that no daemon has reached for long is put out.
pub(super) fn is_out(unreached: Duration, out_after: Duration) -> bool {
    unreached > out_after && !mutant::is_on(Mutant::NeverOut)
}

// ---- Garbage collection

/// Nothing is removed while a node joins.
pub(super) fn may_collect(is_joining: bool) -> bool {
    !is_joining || mutant::is_on(Mutant::ForgottenWhileJoining)
}

/// A record is removed only if all members have answered.
pub(super) fn answers_needed(members: usize, size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::ForgottenByQuorum) { members.min(size.quorum()) } else { members }
}

/// A guarded record is kept, like that of a completed item whose id must stay known.
pub(super) fn is_kept(is_guarded: bool) -> bool {
    is_guarded && !mutant::is_on(Mutant::DoneForgottenEarly)
}

/// A guarded record is removed only after its time is over.
pub(super) fn may_remove(is_time_over: bool) -> bool {
    is_time_over || mutant::is_on(Mutant::DoneForgottenEarly)
}

/// Expired leases and values are removed even if no client uses the register.
pub(super) fn may_sweep() -> bool {
    !mutant::is_on(Mutant::NeverSwept)
}

/// A daemon that has seen the wait after a recovery end says so if the nodes no longer show it.
pub(super) fn noted<T>(waited: Option<T>) -> Option<T> {
    waited.filter(|_| !mutant::is_on(Mutant::WaitRepeats))
}

/// A recovery says that nothing was lost only if the nodes have all saved batches that its daemon knows of.
pub(super) fn has_own_writes(counted: u64, sent: u64) -> bool {
    counted >= sent || mutant::is_on(Mutant::LossDenied)
}
