//! [`LockError`]: how a call to [`Locks`](super::Locks) can fail.

use crate::consensus::register::RegisterError;
use crate::consensus::register::leases::Recovering;
use crate::types::ids::LockName;
use crate::types::token::Token;

/// Why a call failed, and whether it may have changed anything. One variant for each case that a
/// client handles differently.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LockError {
    /// The lease id does not hold the lock. The record does not tell why: the id may be wrong, the
    /// lease may have ended, or a recovery of the cluster may have lost it.
    #[error(
        "lock {name} is not held under this lease_id: the lease was released, has expired, was taken over by another client, or lost in a recovery of the cluster, or the id is wrong"
    )]
    LeaseLost {
        /// The lock.
        name: LockName,
    },
    /// The clients that hold the lock, or wait for it, have named another limit. Nothing happened.
    #[error(
        "lock {name} is in use with a limit of {current} at a time, and this request has the limit {requested}"
    )]
    OtherLimit {
        /// The lock.
        name: LockName,
        /// The limit of the clients that use the lock.
        current: u32,
        /// The limit in the request.
        requested: u32,
    },
    /// Too many clients wait at this daemon. Nothing happened.
    #[error("cannot wait for {name}: {waiting} callers are waiting at this daemon, and the limit is {max}")]
    TooManyWaiters {
        /// The lock that the client wanted to wait for.
        name: LockName,
        /// The number of waiters: of this lock, or of all locks if that limit was reached.
        waiting: usize,
        /// The limit.
        max: usize,
    },
    /// The daemon is shutting down. Nothing happened.
    #[error("this daemon is shutting down")]
    ShuttingDown,
    /// The lease that an operator wanted to end does not hold the lock.
    #[error("lock {name} is not held under fencing token {token}; the highest known token is {highest}")]
    TokenNotHeld {
        /// The lock.
        name: LockName,
        /// The token that the operator gave.
        token: Token,
        /// The highest token that the lock has granted.
        highest: Token,
    },
    /// No leases are granted yet.
    #[error(transparent)]
    Recovering(#[from] Recovering),
    /// The nodes could not agree on the change.
    #[error(transparent)]
    Register(#[from] RegisterError),
}

impl LockError {
    /// Whether something may have changed all the same.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Register(RegisterError::OutcomeUnknown))
    }
}
