//! Founds a new cluster and ends its wait, after an operator has declared that no client can have a lease
//! from before. `docs/internals/design/identity.md#the-wait-after-a-founding` has the reasons for the wait.

use std::time::Duration;

use futures::future;

use super::{noted_cluster, rounds};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::change::MemberChange;

/// How long to wait for a founding that has not finished.
const PATIENCE: Duration = Duration::from_secs(7);
/// Time between two attempts.
const RETRY: Duration = Duration::from_millis(200);
/// Daemons read the member list every second. After this time, all of them know that the wait is over.
const ALL_HAVE_READ: Duration = Duration::from_millis(1_200);

/// Why the wait goes on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The cluster is not new: it has recovered, or was founded again after it had lost everything.
    #[error(
        "this cluster is not new: its servers have lost data, and clients may still have leases from before; locks are \
         granted in {} s. If you have stopped all holders, run majorityd cluster recover --end-wait", .wait_ms.div_ceil(1_000)
    )]
    NotNew {
        /// About how long the wait still takes, in milliseconds.
        wait_ms: u64,
    },
    /// The cluster that this daemon has belonged to still exists.
    #[error(
        "this daemon's servers are empty, but the cluster that it has belonged to is still at {}: put that cluster's \
         servers into nodes.addresses. To found a second cluster, delete the daemon's note (its log names the file) and \
         restart it", .servers.join(", ")
    )]
    LivesElsewhere {
        /// The servers that have its data.
        servers: Vec<String>,
    },
    /// There is no cluster yet, or no quorum has confirmed the change.
    #[error("no quorum of nodes has confirmed the change: {detail}")]
    Unconfirmed {
        /// The problems of the nodes.
        detail: String,
    },
}

/// Lets a new cluster grant locks at once. Returns `false` if it does so already.
///
/// # Errors
/// A [`BootstrapError`].
pub async fn end_wait(cluster: &Cluster) -> Result<bool, BootstrapError> {
    let clock = &cluster.runtime.clock;
    let give_up = clock.now() + PATIENCE;
    let mut has_ended_wait = false;
    let mut has_requested = false;
    loop {
        if !has_requested && cluster.history.awaits_bootstrap() {
            let servers = noted_cluster::found_elsewhere(cluster).await;
            if !servers.is_empty() {
                return Err(BootstrapError::LivesElsewhere { servers });
            }
            has_requested = true;
            *cluster.founding_requested.lock() = give_up;
            cluster.views.request_refresh();
        }
        // Listen before looking at the list, so that no new one is missed.
        let refreshed = cluster.views.refreshed();
        let has_quorum = cluster.reachable() >= cluster.size().quorum();
        if let Some(view) = cluster.views.current().filter(|_| has_quorum) {
            if view.grants {
                if has_ended_wait {
                    clock.sleep_until(clock.now() + ALL_HAVE_READ).await;
                }
                return Ok(has_ended_wait);
            }
            let Some(waiting) = view.list.founding_wait() else {
                let wait_ms = cluster.views.time_until_grants(clock.now()).as_millis() as u64;
                return Err(BootstrapError::NotNew { wait_ms });
            };
            has_ended_wait |= rounds::change(cluster, Some(MemberChange::EndWait { waiting })).await;
            cluster.views.request_refresh();
        }
        if clock.now() >= give_up {
            return Err(BootstrapError::Unconfirmed { detail: cluster.describe_problems() });
        }
        future::select(refreshed, clock.sleep_until(clock.now() + RETRY)).await;
    }
}
