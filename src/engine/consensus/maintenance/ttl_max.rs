//! Lowers the cluster's `ttl_max` on an operator's word (`docs/internals/design/recovery.md#lowering-the-limit`).

use std::time::Duration;

use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListState;
use crate::types::duration::{duration_as_text, millis};
use crate::types::limits::TTL_KEEP;

/// How long a call tries while the list is changing.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
/// A daemon on duty that has a higher setting raises the value again within this time.
const RAISED_WITHIN: Duration = Duration::from_secs(3);

/// The cluster's `ttl_max` before and after the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// Before.
    pub from: Duration,
    /// Afterwards.
    pub to: Duration,
}

/// Why the cluster's `ttl_max` has stayed, or may have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LowerError {
    /// A lower value would shorten the wait that is running.
    #[error("the cluster waits for leases from before its recovery or founding: try again in {} s", .0.as_secs() + 1)]
    Waiting(Duration),
    /// Longer leases may be running.
    #[error(
        "leases of up to {} may still run: stop the daemons with a higher locks.ttl_max, and try again when this \
         daemon has run for another {}", duration_as_text(*.running), duration_as_text(*.left)
    )]
    Running {
        /// Their length.
        running: Duration,
        /// How long the member list may still say so, unless its limits change meanwhile.
        left: Duration,
    },
    /// Another daemon has undone the change.
    #[error("a daemon with locks.ttl_max = {} has raised the value again: change its setting first", duration_as_text(*.0))]
    RaisedAgain(Duration),
    /// The change was sent, and too few nodes have confirmed it.
    #[error("no quorum of nodes has confirmed the lower value, so it may apply or not")]
    OutcomeUnknown,
    /// Too few nodes have answered, for this reason.
    #[error("no quorum of nodes has answered with a member list: {0}")]
    Unconfirmed(String),
}

/// Sets the cluster's `ttl_max` to this daemon's, unless it is lower.
///
/// # Errors
/// A [`LowerError`].
pub async fn lower(cluster: &Cluster) -> Result<Lowered, LowerError> {
    let runtime = &cluster.runtime;
    let give_up = runtime.clock.now() + PATIENCE;
    let mut before = None;
    let mut is_lowered = false;
    loop {
        let (answers, _) = rounds::read(cluster).await;
        if let ListState::Committed { list, wait, .. } =
            ListState::of(&answers, cluster.connections.configured)
            && let Some(own) = cluster.own_ttls.get().filter(|_| !list.founding)
        {
            let found = Duration::from_millis(list.ttl_max_ms);
            let ttl_max_ms = millis(own.max);
            if found <= own.max {
                return Ok(Lowered { from: before.unwrap_or(found), to: found });
            }
            if is_lowered {
                return Err(LowerError::RaisedAgain(found));
            }
            check(&list, wait, ttl_max_ms)?;
            before = Some(found);
            let change = MemberChange::LowerTtl { was: list.leases.mark, ttl_max_ms };
            is_lowered = rounds::change(cluster, Some(change.clone())).await;
            if is_lowered {
                tracing::warn!(%change, "the member list was changed");
                cluster.views.request_refresh();
                runtime.sleep(RAISED_WITHIN).await;
                continue;
            }
        }
        if !runtime.may_retry(RETRY, if is_lowered { give_up + RAISED_WITHIN } else { give_up }).await {
            return Err(match before {
                Some(_) => LowerError::OutcomeUnknown,
                None => LowerError::Unconfirmed(cluster.describe_problems()),
            });
        }
    }
}

fn check(list: &MemberList, wait: Duration, ttl_max_ms: u64) -> Result<(), LowerError> {
    if !wait.is_zero() {
        return Err(LowerError::Waiting(wait));
    }
    if list.leases.running_ms > ttl_max_ms {
        let running = Duration::from_millis(list.leases.running_ms);
        let allowed_for = if list.leases.granted_ms > ttl_max_ms { TTL_KEEP } else { Duration::ZERO };
        return Err(LowerError::Running { running, left: allowed_for + running });
    }
    Ok(())
}
