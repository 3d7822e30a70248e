//! [`LeaseTracker`]: finds out when the limits for leases in the member list must change.

use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::persistence::{PersistenceCheck, Saved};
use crate::consensus::maintenance::settings::MembershipSettings;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::lease_limits::LeaseDemand;
use crate::consensus::members::list_state::{ListAnswer, ListState};
use crate::consensus::members::{LeaseLimits, MemberList};
use crate::node::operation::Record;
use crate::runtime::Moment;

/// How long a client's request for a longer lease counts. While it waits, its daemon tries again
/// more often.
const DEMANDED_FOR: Duration = Duration::from_secs(2);

/// What this daemon remembers about the limits and the demand for longer leases.
pub(super) struct LeaseTracker {
    /// The longest lease that a client is waiting for, and when the daemon last tried to grant it.
    demanded: (Duration, Moment),
    /// The mark of the current limits, and since when this daemon has known that they are agreed
    /// on.
    limits: (u64, Moment),
    pub(super) persistence: PersistenceCheck,
}

impl LeaseTracker {
    pub(super) fn new(now: Moment, persistence: PersistenceCheck) -> Self {
        Self { demanded: (Duration::ZERO, Moment::ZERO), limits: (0, now), persistence }
    }

    /// Whether a client of this daemon waits for a longer lease.
    pub(super) fn is_demanded(&self, now: Moment) -> bool {
        !self.demanded.0.is_zero() && now.since(self.demanded.1) < DEMANDED_FOR
    }

    /// The next change of the limits, or of the notes about the disks that keep them, if one is due.
    pub(super) async fn next_change(
        &mut self,
        cluster: &Cluster,
        settings: &MembershipSettings,
        record: &Record,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> Option<MemberChange> {
        let was = list.leases.mark;
        let now = cluster.runtime.clock.now();
        let (demanded, at) = self.demanded;
        let still_demanded = if now.since(at) < DEMANDED_FOR { demanded } else { Duration::ZERO };
        let requested = cluster.views.take_lease_request();
        let wanted = requested.max(still_demanded);
        if !requested.is_zero() {
            self.demanded = (wanted, now);
        } else if wanted.is_zero() {
            cluster.views.forget_refused_lease();
        }
        if self.limits.0 != was {
            self.limits = (was, now);
        }
        let saved = if list.leases.allow(wanted.max(settings.ttl_default)) {
            Saved::default()
        } else {
            self.persistence.check(cluster, list, record, answers).await
        };
        if let Some(note) = self.persistence.note_policies(cluster, list, answers).await {
            return Some(note);
        }
        let demand = LeaseDemand {
            wanted,
            usual: settings.ttl_default,
            allowed: settings.ttl_max,
            seen_for: now.since(self.limits.1),
            keep: settings.ttl_keep,
            saved: saved.by_quorum,
            saves_at_once: saved.at_once,
        };
        let next = list.leases.next(&demand, cluster.runtime.entropy.next_u64());
        let new = after_wait(cluster, list, answers).or(next)?;
        Some(MemberChange::LimitLeases { was, new })
    }
}

/// The lower limits that are due because the wait of a founding or recovery has passed. The nodes
/// decide that anew: a daemon with a higher `ttl_max` may have prolonged the wait.
fn after_wait(cluster: &Cluster, list: &MemberList, answers: &[ListAnswer]) -> Option<LeaseLimits> {
    let lowered = list.leases.after_wait(list.recovery?)?;
    let state = ListState::of(answers, cluster.connections.configured);
    matches!(state, ListState::Committed { list: read, wait, .. } if wait.is_zero() && read == *list)
        .then_some(lowered)
}
