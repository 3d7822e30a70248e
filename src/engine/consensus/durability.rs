//! [`Durability`]: whether enough nodes sync each write for this daemon to add data.
//!
//! `docs/internals/design/durability.md#nodes-that-dont-sync` has the reasons.

use parking_lot::Mutex;

use crate::node::SyncPolicy;
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;

/// What happens if too few nodes sync, for operators.
pub const EFFECT: &str = "too many servers are not known to sync each write, so new items, values and schedules are \
                          refused. Locks and acks work, but after a restart of most servers they wait for an operator";
/// What operators can do about nodes that don't sync. A server that first gets `appendonly yes` at a restart ignores
/// its snapshot, and starts empty.
pub const ADVICE: &str = "on each server, run `CONFIG SET appendonly yes appendfsync always`, and then put `appendonly \
                          yes` and `appendfsync always` into its redis.conf (`majorityd check` names other causes). If \
                          you use only locks, or can afford to lose data, set nodes.allow_data_loss = true";

/// The nodes and their disks. It stays empty if the settings allow the loss of data.
#[derive(Default)]
pub struct Durability(Mutex<Option<Disks>>);

struct Disks {
    size: ClusterSize,
    unsynced: Vec<NodeIndex>,
}

impl Durability {
    /// Whether every quorum has a node that syncs each write, or the settings allow the loss of data.
    pub fn takes_additions(&self) -> bool {
        self.0.lock().as_ref().is_none_or(|disks| !are_too_many(disks.size, disks.unsynced.len()))
    }

    /// The nodes to blame; none while [`Self::takes_additions`].
    pub fn unsynced(&self) -> Vec<NodeIndex> {
        let disks = self.0.lock();
        let too_many = disks.as_ref().filter(|disks| are_too_many(disks.size, disks.unsynced.len()));
        too_many.map_or_else(Vec::new, |disks| disks.unsynced.clone())
    }

    /// The nodes to blame if a resize to `size` would end [`Self::takes_additions`]; otherwise none. `added` is a new
    /// node that does not sync.
    pub(super) fn unsynced_after(&self, size: ClusterSize, added: Option<NodeIndex>) -> Vec<NodeIndex> {
        let disks = self.0.lock();
        let Some(disks) = disks.as_ref().filter(|disks| !are_too_many(disks.size, disks.unsynced.len()))
        else {
            return Vec::new();
        };
        let is_unsynced = |node| disks.unsynced.contains(&node) || added == Some(node);
        too_many_unsynced(size, |node| if is_unsynced(node) { SyncPolicy::Never } else { SyncPolicy::Always })
    }

    /// Concludes anew from the last known policy of each node.
    pub(super) fn update(&self, size: ClusterSize, policy: impl Fn(NodeIndex) -> SyncPolicy) {
        mutant!(UnsyncedNodesTakeData, return);
        *self.0.lock() = Some(Disks { size, unsynced: unsynced(size, policy) });
    }
}

/// The nodes that don't sync each write, if they are too many.
pub fn too_many_unsynced(size: ClusterSize, policy: impl Fn(NodeIndex) -> SyncPolicy) -> Vec<NodeIndex> {
    Some(unsynced(size, policy)).filter(|nodes| are_too_many(size, nodes.len())).unwrap_or_default()
}

fn unsynced(size: ClusterSize, policy: impl Fn(NodeIndex) -> SyncPolicy) -> Vec<NodeIndex> {
    size.indexes().filter(|node| policy(*node) < SyncPolicy::Always).collect()
}

/// Whether this many nodes could acknowledge a write alone. They count whether or not they answer.
fn are_too_many(size: ClusterSize, unsynced: usize) -> bool {
    unsynced >= size.quorum()
}
