//! The value that a register stores for one lock. `stored` has its bytes.
//!
//! One value serves all kinds of locks. An exclusive lock has room for one holder, a semaphore for
//! `limit` of them. Clients that share a lock hold it together, and exclude all others.

use std::time::Duration;

use super::calls::Calls;
use super::{HolderView, Terms};
use crate::consensus::register::{Ages, StampKind};
use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::ids::{Attributes, LeaseId, Owner, ProposerId};
use crate::types::token::Token;

/// The state of a lock. The default is a lock without a record: free, and never held as far as the
/// nodes remember.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockValue {
    /// The most clients that may hold the lock at a time without sharing it. Agreed on with the
    /// first holder or waiter, and meaningless without any.
    pub limit: u32,
    /// The clients that acquired the lock and did not release it, and slots that stay reserved. The
    /// leases may have expired.
    pub holders: Vec<Holder>,
    /// The daemons that have waiters, in the order in which they get the lock.
    pub wait_queue: Vec<WaitingDaemon>,
    /// The highest fencing token granted so far.
    pub highest_token: Token,
    /// The fencing token of the lease that an operator ended last.
    pub forced_token: Token,
}

/// A client that holds a lock, or a slot that stays reserved after its holder has gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Proves that a request comes from the holder. Changes each time the same owner acquires
    /// again, and only the latest one releases the lock. `None` if the lease has ended and only the
    /// slot stays reserved: for the rest of `min_hold`, or for `lost_delay`.
    pub lease_id: Option<LeaseId>,
    /// The other calls that may rely on the lease.
    pub calls: Calls,
    /// The name that the client gave itself, or that its daemon gave it.
    pub owner: Owner,
    /// The fencing token. It also says when the client acquired the lock.
    pub token: Token,
    /// Whether others may share the lock with this holder.
    pub is_shared: bool,
    /// The length of the lease in milliseconds.
    pub ttl_ms: u64,
    /// How much longer the slot stays reserved if the lease ends without a release, in
    /// milliseconds.
    pub lost_delay_ms: u64,
    /// Marks the start of the lease, or its last extension.
    pub stamp: Stamp,
    /// The stamp is that of a later grant or extension: see `OWN_STAMPS_MAX` in `rules.rs`.
    pub shares_stamp: bool,
    /// The slot is reserved at least until this has expired, also after a release.
    pub min_hold: Option<MinHold>,
    /// Labels that the client attached. For display only.
    pub attributes: Attributes,
    /// The daemon that extends the lease for a client with a `Hold` stream. The nodes notify it
    /// when the lease ends. `None` if the client extends the lease itself.
    pub extended_by: Option<ProposerId>,
}

/// How long a slot is reserved from the grant on, whatever happens to the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinHold {
    /// Marks the grant.
    pub granted: Stamp,
    /// The length in milliseconds.
    pub length_ms: u64,
    /// Another call of the owner was answered and has let go. So abandoning this one keeps the slot reserved.
    pub is_relied_on: bool,
}

/// Reserves a free slot for the first waiter of one daemon until this offer expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The offer has expired when this stamp is older than `grace_ms`.
    pub stamp: Stamp,
    /// How long the offer lasts, in milliseconds.
    pub grace_ms: u64,
}

/// A daemon's entry in the wait queue of a lock. It stands for all waiters of that daemon, so the
/// size of the value does not grow with their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingDaemon {
    /// The daemon that has the waiters.
    pub daemon: ProposerId,
    /// The token that the first of them drew on arrival. Lower ranks get the lock earlier.
    pub rank: Token,
    /// The rank of the first waiter that does not want to share the lock. Waiters behind it, at
    /// any daemon, don't pass it.
    pub exclusive: Option<Token>,
    /// The number of waiters. Updated with a delay.
    pub count: u32,
    /// The entry has expired when this stamp is older than `ttl_ms`.
    pub stamp: Stamp,
    /// How long the entry lasts unless the daemon renews it, in milliseconds.
    pub ttl_ms: u64,
    /// The first waiter can have the lock now.
    pub offer: Option<Offer>,
}

/// One waiter, described by its daemon when it tries to acquire the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitRequest {
    /// The daemon that the waiter is connected to.
    pub daemon: ProposerId,
    /// The token that the waiter drew on arrival.
    pub rank: Token,
    /// No other waiter of the same daemon arrived earlier. `false` for one that gets its turn only
    /// if the waiters before it got theirs.
    pub first: bool,
    /// The rank of the next waiter of the same daemon.
    pub next: Option<Token>,
    /// The rank of the next waiter of the same daemon that does not want to share the lock.
    pub next_exclusive: Option<Token>,
    /// The number of waiters of the same daemon, including this one.
    pub count: u32,
    /// How long the daemon's entry in the wait queue lasts unless it is renewed.
    pub entry_ttl: Duration,
    /// Write the daemon's entry again even if its ranks are right.
    pub renew: bool,
}

impl Holder {
    /// The length of the lease.
    pub fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The TTL that the client has asked for. An extension without a TTL uses it again.
    pub fn asked_ttl(&self) -> Duration {
        Duration::from_millis(self.calls.asked_ttl_ms.unwrap_or(self.ttl_ms))
    }

    /// Sets the length of the lease, and the TTL that the client has asked for.
    pub fn set_ttl(&mut self, ttl_ms: u64, asked_ms: u64) {
        (self.ttl_ms, self.calls.asked_ttl_ms) = (ttl_ms, Some(asked_ms).filter(|asked| *asked < ttl_ms));
    }

    /// The stamps that must have expired before others can have the slot, each with its length.
    pub fn timers(&self) -> impl Iterator<Item = (Stamp, Duration)> + use<> {
        self.timers_of(self.stamp, self.ttl_ms)
    }

    /// The same for the lease under its former lease id.
    pub fn replaced_timers(&self) -> impl Iterator<Item = (Stamp, Duration)> + use<> {
        let replaced = self.calls.replaced.map(|replaced| self.timers_of(replaced.stamp, replaced.ttl_ms));
        replaced.into_iter().flatten()
    }

    fn timers_of(&self, stamp: Stamp, ttl_ms: u64) -> impl Iterator<Item = (Stamp, Duration)> + use<> {
        let lease = (stamp, Duration::from_millis(ttl_ms.saturating_add(self.lost_delay_ms)));
        let min_hold = self.min_hold.map(|min| (min.granted, Duration::from_millis(min.length_ms)));
        std::iter::once(lease).chain(min_hold)
    }

    /// Whether all of these timers have expired.
    pub fn have_expired(&self, mut timers: impl Iterator<Item = (Stamp, Duration)>, ages: &Ages) -> bool {
        timers.all(|(stamp, length)| ages.has_expired(self.stamp_kind(), stamp, length))
    }

    /// About how long the slot stays taken.
    pub fn remaining(&self, ages: &Ages) -> Duration {
        let left = self.timers().map(|(stamp, length)| ages.remaining(self.stamp_kind(), stamp, length));
        left.max().unwrap_or_default()
    }

    /// After a release, only `min_hold` keeps the slot.
    fn stamp_kind(&self) -> StampKind {
        mutant!(
            ForcedDelayByWallClock,
            if self.lease_id.is_none() {
                return StampKind::Timeout;
            }
        );
        if self.lease_id.is_some() || self.lost_delay_ms > 0 { StampKind::Lease } else { StampKind::MinHold }
    }

    /// Whether the client still has its lease, as far as a quorum can tell. Otherwise only the slot may
    /// be reserved.
    pub fn has_lease(&self, ages: &Ages) -> bool {
        self.lease_id.is_some() && !ages.has_expired(StampKind::Lease, self.stamp, self.ttl())
    }

    /// The public part: everything but the lease id.
    pub fn view(&self, ages: &Ages) -> HolderView {
        HolderView {
            owner: self.owner.clone(),
            token: self.token,
            is_shared: self.is_shared,
            is_released: !self.has_lease(ages),
            ttl: self.asked_ttl(),
            remaining: self.remaining(ages),
            attributes: self.attributes.clone(),
        }
    }
}

impl WaitingDaemon {
    /// Whether the first waiter wants to share the lock.
    pub fn is_shared(&self) -> bool {
        self.exclusive != Some(self.rank)
    }
}

impl WaitRequest {
    /// The rank of the daemon's first waiter, from this one on, that does not want to share.
    pub fn exclusive(&self, terms: &Terms) -> Option<Token> {
        if terms.is_shared { self.next_exclusive } else { Some(self.rank) }
    }
}

impl LockValue {
    /// Whether there is a holder, a reserved slot, or a waiter.
    pub fn is_used(&self) -> bool {
        !self.holders.is_empty() || !self.wait_queue.is_empty()
    }

    /// The approximate number of waiters at all daemons.
    pub fn waiters(&self) -> u32 {
        self.wait_queue.iter().fold(0, |sum, waiting| sum.saturating_add(waiting.count))
    }

    /// A daemon's entry in the wait queue.
    pub fn entry_of(&self, daemon: ProposerId) -> Option<&WaitingDaemon> {
        self.wait_queue.iter().find(|waiting| waiting.daemon == daemon)
    }

    /// The holder with this lease.
    pub fn holder_of(&self, lease_id: LeaseId) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.lease_id == Some(lease_id))
    }

    /// The client that got the lock last and still holds it.
    pub fn latest_holder(&self, ages: &Ages) -> Option<&Holder> {
        self.holders.iter().filter(|holder| holder.has_lease(ages)).max_by_key(|holder| holder.token)
    }
}
