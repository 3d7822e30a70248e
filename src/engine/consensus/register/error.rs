//! [`RegisterError`]: why a change or read failed.
//!
//! Each error says what became of the change: either nothing happened, or the outcome is unknown.

use std::time::Duration;

use crate::consensus::cluster::{Cluster, Stall};
use crate::consensus::durability::ADVICE;

/// Why a change or read of a register failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    /// Too few members answered in time, or other daemons have won every round. Nothing happened.
    #[error("{}; nothing happened", shortage(*reachable, *nodes, *quorum, detail))]
    NoQuorum {
        /// How many members were available when the daemon last looked.
        reachable: usize,
        /// N, the number of configured nodes.
        nodes: usize,
        /// q, the number of nodes that must answer.
        quorum: usize,
        /// Describes the problems of the other nodes.
        detail: String,
    },
    /// The change was sent, but too few nodes confirmed it. It may have happened, or may still
    /// happen.
    #[error(
        "the outcome is unknown: the change was sent, but no quorum confirmed it; it may have happened, or may still happen"
    )]
    OutcomeUnknown,
    /// The caller's deadline passed before the change was sent. Nothing happened.
    #[error("the deadline passed after {waited:.1?}, before the change was sent; nothing happened")]
    DeadlineExceeded {
        /// How long the change waited.
        waited: Duration,
    },
    /// Too many changes of the register wait in this daemon. Nothing happened.
    #[error("{waiting} changes of this record are waiting already, and the limit is {max}; nothing happened")]
    Overloaded {
        /// How many changes are waiting.
        waiting: usize,
        /// The limit.
        max: usize,
    },
    /// The change needs memory, and too few nodes have any left. Nothing happened.
    #[error(
        "out of memory: {nodes} use more than their maxmemory, so this can't be stored: raise maxmemory, delete keys, or drain or purge the largest queues (--forget-ids frees their memory within a minute, but a repeated put then runs again); nothing happened"
    )]
    OutOfMemory {
        /// The full nodes, with their addresses.
        nodes: String,
    },
    /// The change adds data, and too few nodes sync each write. Nothing happened.
    #[error(
        "a power cut could lose this write, because too many servers are not known to sync each write ({nodes}): {ADVICE}; nothing happened"
    )]
    NotDurable {
        /// The nodes that don't sync, with their addresses.
        nodes: String,
    },
    /// The record is damaged, or this version of majorityd can't read it. Nothing happened.
    #[error("the record can't be read: {detail}; nothing happened")]
    Unreadable {
        /// Describes the problem.
        detail: String,
    },
    /// The change would break an invariant of its kind. Nothing happened.
    #[error("the change would {violation}, so majorityd has a bug or the record is wrong; nothing happened")]
    Violation {
        /// What the change would do.
        violation: &'static str,
    },
}

impl RegisterError {
    pub(super) fn not_durable(cluster: &Cluster) -> Self {
        Self::NotDurable { nodes: cluster.unsynced_nodes() }
    }

    /// A [`RegisterError::NoQuorum`] that describes the current problems of the nodes.
    pub fn no_quorum(cluster: &Cluster) -> Self {
        Self::stalled(cluster, Stall::SlowNodes)
    }

    /// The same. If a quorum is available, it names this cause.
    pub(super) fn stalled(cluster: &Cluster, stall: Stall) -> Self {
        let size = cluster.size();
        Self::NoQuorum {
            reachable: cluster.reachable(),
            nodes: size.nodes(),
            quorum: size.quorum(),
            detail: cluster.describe_stall(stall),
        }
    }
}

fn shortage(reachable: usize, nodes: usize, quorum: usize, detail: &str) -> String {
    if reachable < quorum {
        format!("no quorum: {reachable} of {nodes} nodes are available and {quorum} are needed ({detail})")
    } else {
        detail.to_owned()
    }
}
