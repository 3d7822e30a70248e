//! Rules that every run must obey, one file each. They are checked on what clients were answered.
//!
//! Clients report what happens to them as [`ClientEvent`]s. Each [`Invariant`] receives all events
//! and reports a violation at once.

pub mod accounting;
pub mod counter;
pub mod deliveries;
pub mod ended;
pub mod exclusion;
pub mod groups;
pub mod item_history;
pub mod lateness;
pub mod leftovers;
pub mod progress;
pub mod tokens;
pub mod versions;
pub mod wait_order;
pub mod watches;
pub mod workflows;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{ItemId, Key, LeaseId, LockName, QueueName};
use majorityd_engine::types::token::Token;

/// What a lease is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leasable {
    /// A lock.
    Lock(LockName),
    /// A queue item.
    Item(QueueName, ItemId),
}

impl From<&LockName> for Leasable {
    fn from(name: &LockName) -> Self {
        Self::Lock(name.clone())
    }
}

impl fmt::Display for Leasable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(name) => write!(f, "{name}"),
            Self::Item(queue, id) => write!(f, "{queue}/{id}"),
        }
    }
}

/// Something that happens to a client. All moments are by the world's clock.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// The client starts to wait for a lock.
    StartsWaiting {
        /// Number of the client.
        client: u32,
        /// Name of the lock.
        name: LockName,
        /// The client wants to share the lock.
        is_shared: bool,
    },
    /// The client no longer waits for the lock.
    StopsWaiting {
        /// Number of the client.
        client: u32,
        /// Name of the lock.
        name: LockName,
    },
    /// A daemon answers that the client holds a lock or an item, newly or still.
    Holds(ClientLease),
    /// The client no longer relies on its lease.
    StopsRelying {
        /// Number of the client.
        client: u32,
        /// Lock or item.
        name: Leasable,
        /// Fencing token of the lease.
        token: Token,
        /// No other client may get the slot before this moment.
        reserved_until: Moment,
    },
    /// A daemon refuses to extend a lease, because it is lost.
    CannotExtend {
        /// Lock or item.
        name: Leasable,
        /// Fencing token of the lease.
        token: Token,
    },
    /// A daemon answers that a lease has ended by release or loss.
    LeaseEnded {
        /// Lock or item.
        name: Leasable,
        /// Lease id.
        lease: LeaseId,
    },
    /// An operator is about to end the lease with this fencing token.
    ForceReleases {
        /// Lock or item.
        name: Leasable,
        /// Fencing token of the lease.
        token: Token,
    },
    /// The faults have ended, and some time has passed since.
    FaultsOver {
        /// Largest difference between the daemons' wall clocks.
        skew: Duration,
    },
    /// An answer contains a version of a key.
    SeesVersion {
        /// Name of the key.
        key: Key,
        /// The version.
        version: Token,
        /// The value; `None` for a removal.
        data: Option<Bytes>,
        /// Whether the answer says that this client's write created the version.
        made: bool,
    },
}

/// A lease as reported to its client.
#[derive(Clone, Debug)]
pub struct ClientLease {
    /// Number of the client.
    pub client: u32,
    /// Lock or item.
    pub name: Leasable,
    /// Lease id.
    pub lease: LeaseId,
    /// Fencing token.
    pub token: Token,
    /// Until when the client relies on the lease.
    pub until: Moment,
    /// How many clients may hold a lease at the same time.
    pub limit: u32,
    /// Whether the client holds it together with others that share it.
    pub is_shared: bool,
    /// Fencing tokens that clients saw before this moment are lower. If there can be several
    /// holders, this is when the client asked: their answers can arrive in any order.
    pub above_all_since: Moment,
}

/// A rule that is checked event by event.
pub trait Invariant: Send {
    /// Checks an event.
    ///
    /// # Errors
    /// The violation, for the reader of the trace.
    fn observe(&mut self, now: Moment, event: &ClientEvent) -> Result<(), String>;

    /// Whether the event counts although it may be about writes that all servers have lost.
    fn outlasts_losses(&self, _event: &ClientEvent) -> bool {
        true
    }

    /// Forgets what a loss of data may undo.
    fn forget(&mut self) {}
}

/// All rules that are checked event by event.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(exclusion::Exclusion::default()),
        Box::new(tokens::TokensGrow::default()),
        Box::new(ended::EndedLeasesStayEnded::default()),
        Box::new(wait_order::WaitersServedInOrder::default()),
        Box::new(versions::VersionsAreUnique::default()),
    ]
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::time::Duration;

    /// A moment of a test.
    pub(crate) fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    /// The lock of the tests.
    pub(crate) fn name() -> LockName {
        LockName::parse("x").unwrap()
    }

    /// The item of the tests.
    pub(crate) fn item() -> Leasable {
        Leasable::Item(QueueName::parse("q").unwrap(), ItemId::parse("i").unwrap())
    }

    /// A lease of the test's lock.
    pub(crate) fn grant(client: u32, token: u64, until: u64) -> ClientEvent {
        grant_of(Leasable::Lock(name()), client, token, until)
    }

    /// A lease of another lock or item.
    pub(crate) fn grant_of(name: Leasable, client: u32, token: u64, until: u64) -> ClientEvent {
        let lease = LeaseId::from_bytes([token as u8; 16]);
        let token = Token::new(token).unwrap();
        ClientEvent::Holds(ClientLease {
            client,
            name,
            lease,
            token,
            until: at(until),
            limit: 1,
            is_shared: false,
            above_all_since: Moment::FAR,
        })
    }

    /// A grant of the test's lock with another limit, or shared.
    pub(crate) fn grant_with(client: u32, token: u64, limit: u32, is_shared: bool) -> ClientEvent {
        let ClientEvent::Holds(lease) = grant(client, token, 100) else { unreachable!() };
        ClientEvent::Holds(ClientLease { limit, is_shared, ..lease })
    }

    /// The client no longer relies on its lease of the test's lock.
    pub(crate) fn lets_go(client: u32, token: u64) -> ClientEvent {
        let name = Leasable::Lock(name());
        let token = Token::new(token).unwrap();
        ClientEvent::StopsRelying { client, name, token, reserved_until: Moment::ZERO }
    }
}
