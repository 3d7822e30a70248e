//! Locks: one client holds a lock at a time, or as many as its limit allows, or all that share it.
//! The others wait in order.
//!
//! **The order of waiters.** The client that has waited longest, at any daemon, is next.
//! `is_next_daemon` in `src/engine/lock/rules.rs` finds its daemon, and `first_attempt` in
//! `src/engine/lock/wait_queue.rs` the client. `is_next` decides when a client finds room in the lock.
//!
//! From the rules up to the calls:
//!
//! * [`value`] is what a register stores for one lock, and `stored` its bytes. `rules` and
//!   [`change`] say how it changes, and [`calls`] which acquires rely on a lease. They are pure functions.
//! * `audit` says which leases a change has granted and ended.
//! * `core` has the state that all calls share.
//! * `wait_queue` has the clients of this daemon that wait for a lock. `dispatcher` is the task
//!   that acquires the lock for them, `waiter` the waiting call.
//! * [`locks`] is the interface for callers, with `acquire`, `hold` and `watch` in files of their
//!   own.
//!
//! This file has the requests and answers of that interface.

mod acquire;
mod acquire_all;
mod audit;
pub mod calls;
pub mod change;
mod core;
mod dispatcher;
pub mod error;
mod hold;
mod invariants;
pub mod locks;
mod rules;
mod stored;
pub mod value;
mod wait_queue;
mod waiter;
mod watch;
mod watchers;

#[cfg(test)]
mod change_tests;

use std::time::Duration;

pub use self::core::LockSettings;
pub use acquire_all::{AcquireAllRequest, JointAcquisition, JointLease};
pub use error::LockError;
pub use locks::Locks;

use crate::runtime::Moment;
use crate::types::ids::{Attributes, LeaseId, LockName, NodeIndex, Owner, ProposerId};
use crate::types::token::Token;

/// The terms on which a client wants to hold a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The length of the lease. The gRPC layer has checked it against the configured range.
    pub ttl: Duration,
    /// The most clients that may hold the lock at a time. 1 for a lock that is shared.
    pub limit: u32,
    /// Hold the lock together with all others that want to share it.
    pub is_shared: bool,
    /// No other client gets the slot before this time has passed since the grant, also after a
    /// release.
    pub min_hold: Duration,
    /// No other client gets the slot for this long after the lease was lost.
    pub lost_delay: Duration,
}

impl Terms {
    /// One holder at a time.
    pub fn exclusive(ttl: Duration) -> Self {
        Self { ttl, limit: 1, is_shared: false, min_hold: Duration::ZERO, lost_delay: Duration::ZERO }
    }
}

/// A request to acquire a lock.
#[derive(Clone, Debug)]
pub struct AcquireRequest {
    /// The lock.
    pub name: LockName,
    /// The client's name. If it holds the lock already, it gets its lease again. `None` draws a new
    /// name.
    pub owner: Option<Owner>,
    /// How to hold it.
    pub terms: Terms,
    /// How long to wait for the lock; zero tries once.
    pub wait: Duration,
    /// The client's rank from an earlier wait ([`Locks::next_rank`]); `None` if it is new.
    pub rank: Option<Token>,
    /// Labels to show to operators.
    pub attributes: Attributes,
}

/// A lease, as its holder receives it.
#[derive(Clone, Debug)]
pub struct Lease {
    /// The lock.
    pub name: LockName,
    /// The holder.
    pub owner: Owner,
    /// Proves that a request comes from the holder. A secret.
    pub lease_id: LeaseId,
    /// The fencing token.
    pub token: Token,
    /// The requested length.
    pub ttl: Duration,
    /// The holder may rely on the lease until this moment of the daemon's clock. The margin for
    /// clock drift is subtracted already.
    pub valid_until: Moment,
}

/// The state of a lock that the caller could not get. An answer, not an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contention {
    /// The holder, or the one of several that is likely to leave first; `None` while the lock is
    /// reserved for the next waiter.
    pub holder: Option<HolderView>,
    /// The number of holders.
    pub holders: u32,
    /// The most holders that don't share the lock.
    pub limit: u32,
    /// The approximate number of waiters at all daemons.
    pub waiters: u32,
    /// The lock is free, but the nodes have no memory for it.
    pub lacks_memory: bool,
}

/// What other clients may know about the holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderView {
    /// The holder's name.
    pub owner: Owner,
    /// Its fencing token. It also says when the client acquired the lock.
    pub token: Token,
    /// The client shares the lock.
    pub is_shared: bool,
    /// The lease has ended, and the slot stays reserved for the remaining time.
    pub is_released: bool,
    /// The length of its lease.
    pub ttl: Duration,
    /// The time until other clients can get the lock, unless the holder extends its lease. Zero if
    /// they can get it now.
    pub remaining: Duration,
    /// The labels that it attached.
    pub attributes: Attributes,
}

/// The result of an acquire.
#[derive(Clone, Debug)]
pub enum Acquisition {
    /// The caller holds the lock.
    Acquired(Lease),
    /// Another client holds the lock, also at the end of the wait.
    Contended(Contention),
}

/// The state of one lock, for `GetLock` and `ListLocks`.
#[derive(Clone, Debug)]
pub struct LockView {
    /// The lock.
    pub name: LockName,
    /// Its holders, by fencing token.
    pub holders: Vec<HolderView>,
    /// The most holders that don't share the lock; zero if the lock is free.
    pub limit: u32,
    /// The approximate number of waiters at all daemons.
    pub waiters: u32,
    /// The approximate number of waiters at each daemon, by the time when their first one came.
    pub waiting: Vec<(ProposerId, u32)>,
    /// The nodes that agree on this state.
    pub nodes: Vec<NodeIndex>,
}

/// A client of this daemon that waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingClient {
    /// Its name.
    pub owner: Owner,
    /// How long it has waited, by wall clocks.
    pub waited: Duration,
}

/// A page of a list of locks.
#[derive(Clone, Debug)]
pub struct LockPage {
    /// In byte order of the names.
    pub locks: Vec<LockView>,
    /// The next page starts after this name; `None` on the last page.
    pub next: Option<LockName>,
}

/// The state of a fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenCheck {
    /// The lock has not granted a higher token, as far as its record shows.
    pub highest: bool,
    /// The token's lease still holds the lock and has not expired.
    pub held: bool,
    /// The highest token that the lock has granted; zero if its record was removed after the last
    /// release.
    pub highest_token: Token,
}

/// Why a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostReason {
    /// It expired before it could be extended.
    Expired,
    /// It was released, another client has the lock, the same owner acquired the lock again, or the
    /// record was lost in a recovery of the cluster.
    Replaced,
    /// An operator ended it.
    Forced,
}

/// An event on a `Hold` stream.
#[derive(Clone, Debug)]
pub enum HoldEvent {
    /// The client waits. Sent when its position changes.
    Waiting {
        /// The number of waiters ahead; 0 for the next one.
        position: u32,
        /// As in [`Contention`].
        lacks_memory: bool,
    },
    /// The wait ended without the lock. The last event.
    TimedOut(Contention),
    /// The client holds the lock.
    Acquired(Lease),
    /// The daemon extended the lease.
    Extended(Lease),
    /// The daemon could not extend the lease. It keeps trying until the lease expires.
    Jeopardy {
        /// The time until then.
        remaining: Duration,
    },
    /// The lease ended. The last event.
    Lost(LostReason),
    /// The daemon no longer extends the lease, because it shuts down or the `hold_limit` is
    /// reached. Another daemon can extend it. The last event.
    Ended {
        /// The rest of the lease; zero if it was released.
        remaining: Duration,
    },
}

/// What happens to the lease when the client goes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DisconnectPolicy {
    /// It expires after its TTL. The client may still be working.
    #[default]
    Keep,
    /// It is released at once.
    Release,
}

/// A request to acquire and hold a lock.
#[derive(Clone, Debug)]
pub struct HoldRequest {
    /// How to acquire it.
    pub acquire: AcquireRequest,
    /// The daemon stops extending the lease this long after it was acquired. `None` for no limit.
    pub hold_limit: Option<Duration>,
    /// The client extends the lease by calls, and the daemon only reports its loss.
    pub client_extends: bool,
    /// What happens when the stream ends.
    pub disconnect: DisconnectPolicy,
}

/// The holder of a watched lock has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderChange {
    /// The holder that acquired the lock last; `None` if the lock is free.
    pub holder: Option<HolderView>,
}
