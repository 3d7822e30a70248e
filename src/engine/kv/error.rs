//! [`KvError`]: how a call to [`Keys`](super::Keys) can fail.

use crate::consensus::register::RegisterError;
use crate::types::ids::{Key, LockName};
use crate::types::token::Token;

/// Why a call failed, and whether it may have changed anything. One variant for each case that a
/// client handles differently.
#[derive(Clone, Debug, thiserror::Error)]
pub enum KvError {
    /// The precondition of the write is not met. Nothing happened.
    #[error("the precondition is not met: {key} {}; nothing happened", match current {
        Some(version) => format!("has version {version}"),
        None => "has no value".to_owned(),
    })]
    PreconditionFailed {
        /// The key.
        key: Key,
        /// Its current version; `None` if it has no value.
        current: Option<Token>,
    },
    /// The value is not a decimal number of 64 bits. Nothing happened.
    #[error(
        "the value of {key} is not an integer (decimal, from -2^63 to 2^63 - 1, without leading zeros); nothing happened"
    )]
    NotAnInteger {
        /// The key.
        key: Key,
    },
    /// The result of an increment does not fit into 64 bits. Nothing happened.
    #[error("{number} + {delta} in {key} is outside -2^63 to 2^63 - 1; nothing happened")]
    Overflow {
        /// The key.
        key: Key,
        /// The current number.
        number: i64,
        /// The requested increment.
        delta: i64,
    },
    /// The key has been written under a higher fencing token of the lock, so the caller no longer
    /// holds the lock. Nothing happened.
    #[error(
        "token {token} of lock {lock} is out of date: {key} has been written under token {highest}; nothing happened"
    )]
    Fenced {
        /// The key.
        key: Key,
        /// The lock.
        lock: LockName,
        /// The token that the caller gave.
        token: Token,
        /// The highest token that the key was written under.
        highest: Token,
    },
    /// The key may have forgotten a higher token of the lock, and the lock does not confirm this one. Nothing happened.
    #[error(
        "token {token} is not the latest of lock {lock} in this cluster, and {key} was written under too many locks \
         to know that no later holder has written it; nothing happened"
    )]
    Unconfirmed {
        /// The key.
        key: Key,
        /// The lock.
        lock: LockName,
        /// The token that the caller gave.
        token: Token,
        /// The highest token that the key has forgotten, of any lock.
        floor: Token,
    },
    /// The request id was used for a different request. Nothing happened.
    #[error("the request_id was already used for a different request to {key}; nothing happened")]
    RequestIdReused {
        /// The key.
        key: Key,
    },
    /// The key can't tell whether the write was applied, and no repeat will find out.
    #[error(
        "the outcome is unknown: {key} can no longer tell whether this request was applied; don't repeat it, but read the key and decide"
    )]
    Forgotten {
        /// The key.
        key: Key,
    },
    /// This daemon is writing too many bytes at the moment. Nothing happened.
    #[error(
        "this daemon is already writing values of {bytes} bytes, and the limit is {max}; nothing happened"
    )]
    TooMuchToWrite {
        /// The bytes that are being written.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// A watched prefix has too many keys. The watch ends.
    #[error("cannot watch the prefix {prefix:?}: it has more than {max} keys, the limit for one watch")]
    TooManyKeys {
        /// The prefix.
        prefix: String,
        /// The limit.
        max: usize,
    },
    /// The daemon has no memory for more watched keys. The watch ends.
    #[error(
        "cannot watch the prefix {prefix:?}: this caller's watches may take {max} bytes of this daemon's memory now \
         (memory.bytes_max); use fewer watches, or share one"
    )]
    TooMuchToWatch {
        /// The prefix.
        prefix: String,
        /// The limit.
        max: usize,
    },
    /// The daemon is shutting down. Nothing happened.
    #[error("this daemon is shutting down")]
    ShuttingDown,
    /// The nodes could not agree on the change.
    #[error(transparent)]
    Register(#[from] RegisterError),
}
