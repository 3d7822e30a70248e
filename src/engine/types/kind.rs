//! The kinds of registers. Each has a letter, with which the keys of its registers start:
//! `l:report` is the lock `report`. And the kinds of their stamps.

use super::index_set::IndexSet;
use crate::runtime::mutant;

/// The member list.
pub const KIND_MEMBERS: char = 'm';
/// A lock.
pub const KIND_LOCK: char = 'l';
/// A key.
pub const KIND_KEY: char = 'k';
/// An item of a queue.
pub const KIND_ITEM: char = 'q';
/// The settings of a queue.
pub const KIND_QUEUE: char = 'c';
/// A group of items.
pub const KIND_GROUP: char = 'g';
/// What counts towards the limits of a queue.
pub const KIND_LIMITER: char = 'f';
/// A schedule.
pub const KIND_SCHEDULE: char = 's';

/// Begins the names of the keys that stand for running exports. No client's key has a control character.
pub const EXPORT_PREFIX: &str = "\u{1}e";
/// Begins the names of the keys that hold archived request ids.
pub const ARCHIVE_PREFIX: &str = "\u{1}r";
/// Comes after the names of all such hidden keys, and before those of clients.
pub const AFTER_HIDDEN_KEYS: &str = "\u{2}";

/// The ordinals of the stamps of a key's request ids, of its fences, and of its pins and mark.
pub const KEY_HISTORY_STAMPS: [u8; 3] = [1, 2, 4];

/// The purpose of a stamp, which decides which clock it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StampKind {
    /// The lease of a lock, an item or a share of a limit, with `lost_delay`; or the wait after a recovery.
    Lease,
    /// The `min_hold` of a lock.
    MinHold,
    /// The id of an item that is done.
    DoneId,
    /// The request ids of a key, or the fences of a deleted one.
    KeyHistory,
    /// The TTL of a key, or the expiry of an item or an idle queue.
    Ttl,
    /// The delay of an item or a chore, or a period of a rate.
    Delay,
    /// The time after which a daemon counts as gone: an offer, an entry in a wait queue, or a draft.
    Timeout,
}

impl StampKind {
    /// For maintenance, which may see a record without its value: the kind of the stamp at this position and with this
    /// ordinal, by the letter of the register and the state of an item. Locks and limiters also have short timeouts,
    /// which count as leases here.
    pub fn of(letter: Option<char>, state: Option<IndexSet>, position: usize, ordinal: u8) -> Self {
        match (letter, position, state) {
            (Some(KIND_LOCK | KIND_LIMITER | KIND_MEMBERS), ..) | (_, 0, Some(IndexSet::Leased)) => {
                Self::Lease
            }
            (Some(KIND_KEY), ..) if KEY_HISTORY_STAMPS.contains(&ordinal) => Self::KeyHistory,
            (_, 0, Some(IndexSet::Done | IndexSet::Hidden)) => Self::DoneId,
            _ => Self::Ttl,
        }
    }

    /// Whether it follows measured time, and not the nodes' wall clocks: it prevents a second holder, a repeat or
    /// a stale write.
    pub fn is_measured(self) -> bool {
        mutant!(RepeatsByWallClock, return self == Self::Lease);
        match self {
            Self::Lease | Self::MinHold | Self::DoneId | Self::KeyHistory => true,
            Self::Ttl | Self::Delay | Self::Timeout => false,
        }
    }
}
