//! Keys: values under names, for small data that must never be out of date. Each key is
//! linearizable.
//!
//! From the rules up to the calls:
//!
//! * [`value`] is what a register stores for one key. `rules` and [`change`] say how it changes.
//!   `requests` and `plain_ids` apply each request at most once, and `fences` refuses late writers. `bookmarks`
//!   serves both. They are pure functions.
//! * `archive` has the request ids that busy keys have pushed out. `core` has the state that all calls share.
//! * [`keys`] is the interface for callers. `watch` has the streams of changes, and `watchers` says
//!   which watches a change concerns.
//!
//! This file has the requests and answers of that interface.

mod archive;
mod backup;
mod bookmarks;
pub mod change;
mod core;
pub mod error;
mod fences;
mod invariants;
pub mod keys;
mod plain_ids;
mod requests;
mod rules;
mod stored;
mod tickets;
pub mod value;
mod watch;
mod watchers;

#[cfg(test)]
mod change_tests;
#[cfg(test)]
mod requests_tests;
#[cfg(test)]
mod ticket_tests;

use std::time::Duration;

use bytes::Bytes;

pub use self::core::KeySettings;
pub use error::KvError;
pub use keys::Keys;
pub use value::KeyBackup;

use crate::types::ids::{Key, LockName, RequestId};
use crate::types::token::Token;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The content.
    pub data: Bytes,
    /// The token of the write that made the value, higher than that of every earlier write or
    /// removal of the key.
    pub version: Token,
    /// The least time until the value expires; zero if it may have expired. `None` without a TTL.
    pub remaining: Option<Duration>,
}

/// A condition on the current value. If it is not met, a write is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Precondition {
    /// Always met.
    #[default]
    None,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The value has this version.
    Version(Token),
}

/// A change of a key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Replace the value.
    Set {
        /// The new content.
        data: Bytes,
        /// How long the value lasts; `None` for no limit.
        ttl: Option<Duration>,
        /// The condition on the current value.
        precondition: Precondition,
    },
    /// Remove the value.
    Delete {
        /// Remove only this version.
        version: Option<Token>,
    },
    /// Add to a decimal number.
    Increment {
        /// The number to add.
        delta: i64,
        /// The number to start from if the key has no value.
        initial: i64,
        /// The new TTL; `None` keeps the old one.
        ttl: Option<Duration>,
    },
    /// Replace the TTL and keep the value.
    Touch {
        /// The new TTL; `None` for no limit.
        ttl: Option<Duration>,
    },
}

/// Ties a write to a lock. The write is refused if the key has been written under a higher token of
/// the same lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The lock that protects the key.
    pub lock: LockName,
    /// The fencing token of its holder.
    pub token: Token,
}

/// A write, with options that make it safe to repeat it and to deliver it late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// The change.
    pub write: Write,
    /// A repeat with the same id is not applied again, and gets the answer to the first request.
    pub request: Option<RequestId>,
    /// The client has sent an earlier copy, which may have been applied. Matters only with a numbered id.
    pub is_repeat: bool,
    /// The lock under which the client writes.
    pub fence: Option<Fence>,
    /// Return the previous value in the answer.
    pub previous: bool,
}

impl From<Write> for Mutation {
    fn from(write: Write) -> Self {
        Self { write, request: None, is_repeat: false, fence: None, previous: false }
    }
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteResult {
    /// The value was replaced.
    Set {
        /// The new version.
        version: Token,
        /// The TTL of the value.
        ttl: Option<Duration>,
    },
    /// The key has no value now.
    Deleted {
        /// The version of the removal; `None` if there was no value to remove.
        version: Option<Token>,
    },
    /// The number was changed.
    Counted {
        /// The new number.
        number: i64,
        /// The new version.
        version: Token,
    },
    /// The TTL was replaced.
    Touched {
        /// The version of the value, which stays the same; `None` if there was no value.
        version: Option<Token>,
        /// The new TTL.
        ttl: Option<Duration>,
    },
}

/// The answer to a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The result of the write.
    pub result: WriteResult,
    /// The previous value, if the client asked for it and there was one. Never set in the answer to
    /// a repeat.
    pub previous: Option<Entry>,
    /// The request id was known: nothing was written now, and `result` is that of the first
    /// request.
    pub repeated: bool,
}

/// A key in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedKey {
    /// Its name.
    pub key: Key,
    /// Its value.
    pub entry: Entry,
}

/// A page of a list of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPage {
    /// In byte order of the names.
    pub keys: Vec<ListedKey>,
    /// The next page starts after this name; `None` on the last page.
    pub next: Option<String>,
}

/// A request to watch keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys to watch.
    pub scope: WatchScope,
    /// Leave out first values up to this version, because the client has them already.
    pub after: Option<Token>,
}

/// The keys that a watch covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchScope {
    /// A single key.
    Key(Key),
    /// All keys whose names start with this.
    Prefix(String),
}

impl WatchScope {
    fn contains(&self, name: &str) -> bool {
        match self {
            WatchScope::Key(key) => key.as_str() == name,
            WatchScope::Prefix(prefix) => name.starts_with(prefix.as_str()),
        }
    }
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// A key has a new value.
    Value {
        /// The key.
        key: Key,
        /// Its value.
        entry: Entry,
        /// At least this many writes and removals happened between the previous event of the key
        /// and this one.
        missed: u64,
    },
    /// A key has no value.
    Removed {
        /// The key.
        key: Key,
        /// The version of the removal. If its record was forgotten, the version of the last
        /// reported value; zero if there was none.
        version: Token,
        /// At least this many writes and removals happened between the previous event of the key
        /// and this one.
        missed: u64,
    },
    /// The client has received all first values. From now on it receives changes. Sent once.
    Synced,
}
