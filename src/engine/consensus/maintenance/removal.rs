//! The last step of garbage collection: all members remove records that say nothing
//! (`docs/internals/protocol.md#garbage-collection`).

use crate::consensus::cluster::Cluster;
use crate::consensus::members::{MemberState, View};
use crate::node::operation::{Answer, ForgetRequest, Operation};
use crate::runtime::mutant;

/// How many registers one operation covers. A node needs some milliseconds for it.
pub(super) const PAGE: usize = 500;

/// Whether no node is joining or being drained.
pub(super) fn allows_removal(view: &View) -> bool {
    let is_joining = view.list.entries.iter().any(|entry| entry.state == MemberState::Joining);
    mutant!(ForgottenWhileJoining, return true);
    // Until its drain has ended, a recovery may merge the records of a node that is out.
    let awaits_drain = view.list.awaits_drain();
    mutant!(ForgottenBeforeDrain, let awaits_drain = false);
    !is_joining && !awaits_drain && view.list.servers.removing().is_none()
}

/// Lets the members remove these records, if they have not changed. All members must have had them under this list.
pub(super) async fn remove(cluster: &Cluster, view: &View, records: Vec<ForgetRequest>) {
    let answers = cluster.ask_members(view, &Operation::Forget { records }).await;
    let removed =
        answers.iter().map(|(_, answer)| if let Answer::Forgotten(count) = answer { *count } else { 0 });
    // Each member returns how many records it has removed. The highest number is nearly the total.
    cluster.meter.maintenance.forgotten.add(removed.max().unwrap_or(0));
}
