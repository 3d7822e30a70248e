//! [`Leases`]: until when leases are valid, and whether any may be granted or extended. Locks and
//! queue items share it.
//!
//! After a recovery, the nodes' data does not show whether a lease is still running. It may have
//! expired, and the grant that came after it may be lost. But while a lease is valid by the clock
//! of the daemon that granted it, no other client can have got the lock or the item. So each daemon
//! remembers the ends of the leases that it has granted or extended, and during the wait after a
//! recovery only those can be extended, and those that their holders reclaim. See
//! `docs/internals/design/recovery.md#reclaiming-a-lease`.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Ages;
use crate::consensus::cluster::Cluster;
use crate::node::operation::Stamp;
use crate::runtime::{Moment, mutant};
use crate::types::ids::LeaseId;
use crate::types::limits;
use crate::types::token::Ballot;

/// Leases end this much earlier for their holders, because one clock may be 0.1 % fast and another
/// 0.1 % slow.
const DRIFT_PER_MILLE: u32 = 2;
/// How often a daemon that grants leases forgets those that have expired.
const PRUNE_EVERY: Duration = Duration::from_secs(5);

/// No lease may be granted yet, because leases from before may still run. Nothing happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Recovering {
    /// The cluster was founded a moment ago. Its servers may have had data before.
    #[error(
        "the cluster is new and grants no leases for another {} s, in case a client has one from before; if none can, run \
         `majorityd cluster bootstrap`", .wait_ms.div_ceil(1_000)
    )]
    New {
        /// About how much longer that will take, in milliseconds.
        wait_ms: u64,
    },
    /// The cluster has lost data. Until the wait is over, only leases that are known to be valid are
    /// extended.
    #[error(
        "the cluster has recovered and grants no leases for another {} s, until earlier ones have expired; if all \
         holders are stopped, run `majorityd cluster recover --end-wait`", .wait_ms.div_ceil(1_000)
    )]
    Recovered {
        /// The ballot of the recovery's stamp.
        ballot: Ballot,
        /// About how much longer that will take, in milliseconds.
        wait_ms: u64,
    },
}

impl Recovering {
    /// About how much longer no leases are granted, in milliseconds.
    pub fn wait_ms(self) -> u64 {
        match self {
            Self::New { wait_ms } | Self::Recovered { wait_ms, .. } => wait_ms,
        }
    }

    /// The id with which holders reclaim their leases. A new cluster has no records of any.
    pub fn id(self) -> Option<String> {
        match self {
            Self::New { .. } => None,
            Self::Recovered { ballot, .. } => Some(ballot.to_string()),
        }
    }
}

/// The leases that this daemon has granted or extended.
pub struct Leases {
    cluster: Arc<Cluster>,
    known: Mutex<KnownLeases>,
}

/// The end of each lease. The random order of the map does not matter.
#[derive(Default)]
struct KnownLeases {
    all: HashMap<LeaseId, Known>,
    prune_at: Moment,
}

#[derive(Clone, Copy)]
struct Known {
    until: Moment,
    /// See [`Leases::lost`].
    is_lost: bool,
}

impl Leases {
    /// No leases yet.
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, known: Mutex::default() }
    }

    /// Until when a lease is valid for its holder, if its accept was first sent after this moment.
    pub fn valid_until(first_sent: Moment, ttl: Duration) -> Moment {
        mutant!(NoDriftMargin, return first_sent + ttl);
        first_sent + (ttl - ttl * DRIFT_PER_MILLE / 1000)
    }

    /// The length to store when a lease is extended by `ttl`. The lease never ends earlier than it would
    /// have, because this may be an old call, and the holder may rely on the answer to a later one.
    pub fn extended_length((stamp, length): (Stamp, Duration), ttl: Duration, ages: &Ages) -> Duration {
        mutant!(ExtendShortens, return ttl);
        if length > ttl { ttl.max(ages.lease_left_at_most(stamp, length)) } else { ttl }
    }

    /// Remembers a lease that was granted or extended.
    pub fn note(&self, lease_id: LeaseId, valid_until: Moment) {
        self.known.lock().note(lease_id, valid_until, self.cluster.runtime.clock.now());
    }

    /// Until when a lease is valid, if this daemon remembers it.
    pub fn until(&self, lease_id: LeaseId) -> Option<Moment> {
        self.known.lock().all.get(&lease_id).map(|known| known.until)
    }

    /// The same, unless this daemon has seen that the lease was lost. The nodes may forget that.
    pub fn running_until(&self, lease_id: LeaseId) -> Option<Moment> {
        self.known.lock().all.get(&lease_id).filter(|known| !known.is_lost).map(|known| known.until)
    }

    /// Forgets a lease, because it was released.
    pub fn ended(&self, lease_id: LeaseId) {
        self.known.lock().all.remove(&lease_id);
    }

    /// A client was told that it has lost the lease, so [`Leases::live`] no longer counts it. Its
    /// end stays known to its stream, because the client may have named the wrong lock or item.
    pub fn lost(&self, lease_id: LeaseId) {
        self.known.lock().all.entry(lease_id).and_modify(|known| known.is_lost = true);
    }

    /// How many of the remembered leases are valid.
    pub fn live(&self) -> usize {
        let now = self.cluster.runtime.clock.now();
        self.known.lock().all.values().filter(|known| !known.is_lost && now < known.until).count()
    }

    /// About the same, without a look at each lease: those that have expired count for a few more seconds.
    pub fn held(&self) -> usize {
        let mut known = self.known.lock();
        known.prune_if_due(self.cluster.runtime.clock.now());
        known.all.len()
    }

    /// Checks whether leases may be granted under the current member list.
    ///
    /// Callers check this before they try to grant a lease, and again before they report one to a
    /// client. A grant that was under way when a recovery began may have been sent again under the
    /// list of the recovery, and may be agreed on only there.
    ///
    /// # Errors
    /// [`Recovering`] while earlier leases may still run.
    pub fn check_grants(&self) -> Result<(), Recovering> {
        mutant!(GrantsWhileRecovering, return Ok(()));
        match self.cluster.views.current() {
            Some(view) if !view.grants => {
                let left = self.cluster.views.time_until_grants(self.cluster.runtime.clock.now());
                // The nodes' clocks decide, so it may take a little longer than estimated.
                let wait_ms = left.as_millis().max(500) as u64;
                Err(match view.list.recovery.filter(|_| view.list.founding_wait().is_none()) {
                    Some(Stamp { ballot, .. }) => Recovering::Recovered { ballot, wait_ms },
                    None => Recovering::New { wait_ms },
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks whether a lease may be extended under the current member list. After a recovery,
    /// while earlier leases may still run, this one must certainly be running. `until` is its end,
    /// as this daemon knew it before it tried to extend the lease. With `recovery`, the holder says that its
    /// lease was still valid after it got this [id](Recovering::id).
    ///
    /// Callers check this before they try to extend a lease, and again before they report success.
    ///
    /// # Errors
    /// [`Recovering`] if the lease may have expired.
    pub fn check_extends(&self, until: Option<Moment>, recovery: Option<&str>) -> Result<(), Recovering> {
        let is_running = until.is_some_and(|until| self.cluster.runtime.clock.now() < until);
        mutant!(ExtendsWhileRecovering, let is_running = true);
        let Err(wait) = self.check_grants() else { return Ok(()) };
        let is_reclaimed = recovery.is_some() && recovery == wait.id().as_deref();
        mutant!(AnyRecoveryReclaims, let is_reclaimed = recovery.is_some());
        if is_running || is_reclaimed { Ok(()) } else { Err(wait) }
    }
}

impl KnownLeases {
    fn prune_if_due(&mut self, now: Moment) {
        if now >= self.prune_at {
            self.all.retain(|_, known| now < known.until);
            self.all.shrink_to(2 * self.all.len());
            self.prune_at = now + PRUNE_EVERY;
        }
    }

    fn note(&mut self, lease_id: LeaseId, until: Moment, now: Moment) {
        self.prune_if_due(now);
        if self.all.len() < limits::RUNNING_MAX || self.all.contains_key(&lease_id) {
            self.all.insert(lease_id, Known { until, is_lost: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_remembered_up_to_a_limit_and_until_they_expire() {
        let mut known = KnownLeases::default();
        let id = |number: usize| LeaseId::from_bytes((number as u128).to_be_bytes());
        let at = |seconds: u64| Moment::from_start(Duration::from_secs(seconds));
        (0..=limits::RUNNING_MAX).for_each(|number| known.note(id(number), at(9), at(0)));
        known.note(id(0), at(30), at(6));
        assert_eq!((known.all.len(), known.all[&id(0)].until), (limits::RUNNING_MAX, at(30)));
        known.note(id(1), at(30), at(20));
        assert_eq!((known.all.len(), known.all.capacity() < 10), (2, true));
    }
}
