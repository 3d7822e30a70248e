//! [`MembershipSettings`]: the settings of the tasks that keep the member list.

use std::time::Duration;

use super::recovery::RecoveryMode;
use crate::types::limits;

/// The settings of the member list.
#[derive(Clone, Copy, Debug)]
pub struct MembershipSettings {
    /// The operator says that this is a new cluster, so locks are granted at once after the
    /// founding.
    pub bootstrap: bool,
    /// Only an operator founds a cluster: by a command, or by `bootstrap`.
    pub founds_on_request: bool,
    /// The daemon adds no data unless a quorum syncs each write.
    pub requires_sync: bool,
    /// The longest TTL that this daemon grants.
    pub ttl_max: Duration,
    /// The TTL that most leases have. Leases of this length are always allowed.
    pub ttl_default: Duration,
    /// How long leases above the default TTL stay allowed after the last change of the limits.
    pub ttl_keep: Duration,
    /// How many records a join copies each second; zero for no limit.
    pub join_rate: usize,
    /// What happens if too many nodes lose their data.
    pub recovery: RecoveryMode,
    /// A node that no daemon has reached for this time is put out.
    pub out_after: Duration,
    /// How many daemons are on duty.
    pub roster_size: usize,
}

impl Default for MembershipSettings {
    fn default() -> Self {
        Self {
            bootstrap: false,
            founds_on_request: false,
            requires_sync: false,
            ttl_max: limits::TTL_MAX,
            ttl_default: limits::TTL_DEFAULT,
            ttl_keep: limits::TTL_KEEP,
            join_rate: limits::JOIN_RATE,
            recovery: RecoveryMode::default(),
            out_after: limits::OUT_AFTER,
            roster_size: limits::ROSTER_SIZE,
        }
    }
}
