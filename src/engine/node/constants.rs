//! The constants that the scripts share with each other or with the daemon. [`super::script`] writes their values
//! into the text. The Lua files that define the operations describe their arguments and answers.

use super::key_loss::KeyLoss;
use super::keyspace;
use super::operation::{IdlePlace, IdleStanding};
use crate::types::index_set::IndexSet;
use crate::types::limits;

macro_rules! constants {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $value:expr;)*) => {
        $($(#[$doc])* pub(super) const $name: $type = $value;)*

        /// Each name with its value in Lua.
        pub(super) fn in_lua() -> Vec<(&'static str, String)> {
            vec![$((stringify!($name), $name.literal())),*]
        }
    };
}

constants! {
    // Operations on registers. The code of an accept is a sum that also says what is in the record.
    READ: u8 = 1;
    PREPARE: u8 = 2;
    SOFT_PREPARE: u8 = 3;
    ACCEPT: u8 = 16;
    ONE_NEW_STAMP: u8 = 1;
    /// The old record may have the same stamps.
    OTHER_STAMPS: u8 = 2;
    OF_ITEM: u8 = 4;
    /// The daemons that watch for changes are notified.
    ANNOUNCED: u8 = 8;

    // All other operations.
    LIST: u8 = 40;
    FOUND: u8 = 41;
    BEGIN_JOIN: u8 = 42;
    MERGE: u8 = 43;
    END_JOIN: u8 = 44;
    PAGE: u8 = 45;
    BALLOTS: u8 = 46;
    FORGET: u8 = 47;
    REPORT: u8 = 48;
    MISSED: u8 = 49;
    CLAIM: u8 = 50;
    CENSUS: u8 = 51;
    INVENTORY: u8 = 52;
    BACKDATE: u8 = 54;
    FIRST_BLOCKED: u8 = 55;
    REMINDERS: u8 = 56;
    READ_REPORTS: u8 = 57;
    DISCARD: u8 = 58;
    DUE: u8 = 59;
    OCCUPIED: u8 = 60;
    LACKING: u8 = 61;
    CHECK_INDEX: u8 = 62;
    TURN: u8 = 63;
    SIZES: u8 = 64;
    IDLE: u8 = 65;
    LEAVE: u8 = 0;
    PRESSING: u8 = super::operation::Urgency::Pressing as u8;

    ONCE_PREFIX: &str = limits::ONCE_PREFIX;
    PREFIX_ENDS: &str = super::topic::PREFIX_ENDS;
    PREFIX_DEPTH_MAX: usize = super::topic::PREFIX_DEPTH_MAX;

    // Results of a whole batch.
    BATCH_DONE: u8 = 0;
    BATCH_NO_RECORD: u8 = 1;
    BATCH_FOREIGN: u8 = 2;
    BATCH_WENT_BACK: u8 = 3;
    BATCH_LOST_KEYS: u8 = 4;

    // Answers that are a number alone.
    ACCEPTED: u8 = 1;
    NOT_SERVING: u8 = 8;
    GATED: u8 = 10;
    WIPING_YET: u8 = 11;
    POSTPONED: u8 = 21;

    // Answers that are the first element of an array.
    RECORD: u8 = 2;
    PROMISED: u8 = 3;
    HELD: u8 = 4;
    CONFLICT: u8 = 5;
    NAMES: u8 = 6;
    FAILED: u8 = 9;
    PAGE_OF: u8 = 12;
    BALLOTS_OF: u8 = 13;
    FORGOTTEN: u8 = 14;
    REPORTED: u8 = 15;
    CLAIMED: u8 = 16;
    CENSUS_OF: u8 = 17;
    INVENTORY_OF: u8 = 18;
    DAMAGED: u8 = 19;
    LIST_OF: u8 = 20;
    FIRST_OF: u8 = 23;
    DUE_OF: u8 = 24;
    LACKING_OF: u8 = 25;
    PARTLY: u8 = 27;
    TURN_OF: u8 = 28;
    SIZES_OF: u8 = 29;
    IDLE_AT: u8 = 30;

    // The idle list.
    ABSENT: u8 = IdlePlace::Absent as u8;
    BEHIND: u8 = IdlePlace::Behind as u8;
    AT_FRONT: u8 = IdlePlace::Front as u8;
    STANDING_OF_LEASE: u64 = IdleStanding::OF_LEASE;
    WAKE: char = keyspace::WAKE_LETTER;
    DEPUTY: char = keyspace::DEPUTY_LETTER;
    /// After this many milliseconds, the woken daemon and its deputy have evidently missed an item.
    OVERDUE_AFTER: u64 = 250;

    // Positions in a record, from 1. `wire/record.rs` describes its bytes.
    BALLOT: usize = 17;
    VERSION: usize = 33;
    STATE: usize = 34;
    GUARD: usize = 35;
    STAMPS: usize = 40;
    REST: usize = 42;
    ITEM_NAMES: usize = 58;
    LIST_NAMES: usize = 74;
    NAME_LENGTH: usize = super::operation::Stamp::BYTES;
    /// The first byte of all values, except for the member list. Their length follows.
    VALUE_VERSION: u8 = 3;
    TIME_LENGTH: usize = 8;
    FORMAT: u8 = keyspace::FORMAT;
    /// No ballot.
    ZERO: &[u8] = &[0; 16];
    /// The bytes after the promise, in a record without a value.
    NO_VALUE: &[u8] = &{
        let mut bytes = [0; REST - BALLOT];
        bytes[VERSION - BALLOT] = FORMAT;
        bytes
    };

    // The byte at STATE: flags, and the state in the index.
    LIST_FLAG: u8 = 32;
    ITEM_FLAG: u8 = 64;
    COPIED: u8 = 128;
    LISTED: u8 = 1;
    READY: u8 = IndexSet::Ready as u8;
    DELAYED: u8 = IndexSet::Delayed as u8;
    LEASED: u8 = IndexSet::Leased as u8;
    DEAD: u8 = IndexSet::Dead as u8;
    DONE: u8 = IndexSet::Done as u8;
    BLOCKED: u8 = IndexSet::Blocked as u8;
    /// No state: a census lists the done items whose ids are still remembered.
    KEPT: u8 = IndexSet::Kept as u8;
    /// No state either: a census lists the items that consumers move.
    QUEUE_FRONT: u8 = IndexSet::Front as u8;

    // The rest is described in `keyspace.rs`. Fields of the node record, from 1:
    NODE_FORMAT: usize = 1;
    NODE_CLUSTER: usize = 2;
    NODE_NODES: usize = 3;
    NODE_INDEX: usize = 4;
    NODE_ID: usize = 5;
    NODE_RUN: usize = 6;
    NODE_INCARNATION: usize = 7;
    NODE_ASIDE: usize = 8;
    NODE_BEGUN: usize = 9;
    NODE_PHASE: usize = 10;
    NODE_CURSOR: usize = 11;
    NODE_RECOVERY: usize = 12;
    NODE_MERGED: usize = 13;
    NODE_MOVED: usize = 14;
    NODE_STATS: usize = 15;
    RUN_ID_LENGTH: usize = 40;

    // Phases of a join.
    SERVING: u64 = 0;
    WIPING: u64 = 1;
    MERGING: u64 = 2;

    // Fields of the statistics.
    STATS_RUN: usize = 1;
    STATS_EVICTED: usize = 3;
    STATS_MIGRATED: usize = 4;
    STATS_CHANGES: usize = 5;
    STATS_COMMANDS: usize = 6;
    STATS_POLICY: usize = 7;
    STATS_RESET: usize = 8;
    STATS_HIGHEST: usize = 9;
    STATS_LOSS: usize = 10;
    LOSS_EVICTED: u8 = KeyLoss::Evicted as u8;
    LOSS_RESET: u8 = KeyLoss::StatisticsReset as u8;
    LOSS_RESTARTED: u8 = KeyLoss::Restarted as u8;
    LOSS_MIGRATED: u8 = KeyLoss::Migrated as u8;

    // Fields of the latest jump of the clock.
    CLOCK_LAST: usize = 1;
    CLOCK_FROM: usize = 2;
    CLOCK_TO: usize = 3;
    CLOCK_EDGE: usize = 4;
    CLOCK_TOKEN: usize = 5;
    CLOCK_AHEAD: usize = 6;
    /// More than the time between two reports, in microseconds.
    STEP_MAX: u64 = 2_000_000;

    // Fields of the roster.
    DUTY_STANDBY: usize = 1;
    DUTY_ROSTER: usize = 2;
    DUTY_NOTES: usize = 3;
    DUTY_DAMAGED: usize = 4;
    /// A daemon that stands by reports again within this time, in microseconds.
    STANDBY_FOR: u64 = 70_000_000;

    // Keys, and their prefixes.
    NODE_KEY: &str = keyspace::NODE_KEY;
    MEMBERS_KEY: &str = keyspace::MEMBERS_KEY;
    FLOOR_KEY: &str = keyspace::FLOOR_KEY;
    WRITES_KEY: &str = keyspace::WRITES_KEY;
    SEEN_KEY: &str = keyspace::SEEN_KEY;
    DUTY_KEY: &str = keyspace::DUTY_KEY;
    SIGHTINGS_KEY: &str = keyspace::SIGHTINGS_KEY;
    TIME_KEY: &str = "{majorityd}:time";
    MEASURED_KEY: &str = "{majorityd}:measured";
    COPY_KEY: &str = "{majorityd}:copy";
    CLOCK_KEY: &str = "{majorityd}:clock";
    STATS_KEY: &str = "{majorityd}:stats";
    DUE_KEY: &str = "{majorityd}:i:due";
    REMINDERS_KEY: &str = "{majorityd}:i:reminders";
    TURNS_KEY: &str = "{majorityd}:i:turns";
    TURNS_OF: &str = "{majorityd}:i:t:";
    IDLE_KEY: &str = "{majorityd}:i:idle";
    IDLE_OF: &str = "{majorityd}:i:w:";
    RESCORED_KEY: &str = "{majorityd}:i:rescored";
    /// It never exists. Redis refuses the first write of a script if it is out of memory, but no deletion, and no
    /// later write. So a script deletes this key to write on a full server.
    NO_KEY: &str = "{majorityd}:none";
    RECORDS: &str = keyspace::RECORD_PREFIX;
    INDEX_OF: &str = keyspace::INDEX_PREFIX;
    TIMED: &str = "{majorityd}:i:d:";
    BY_AGE: &str = "{majorityd}:i:b:";
    /// The member list, without the prefix.
    MEMBERS: &str = "m:";
    /// Positions of kind and name in the full key of a record, from 1.
    KIND_AT: usize = RECORDS.len() + 1;
    NAME_AT: usize = KIND_AT + 2;
    /// Between a queue and the id of its item.
    SEPARATOR: &[u8] = &[super::operation::QueuePosition::SEPARATOR as u8];

    // The indexes.
    /// The range of scores for each state of items.
    STATE_SIZE: u64 = 1 << 50;
    TOKENS_PER_MS: u64 = 4_096;
    TOKEN_EPOCH_MS: u64 = 1_704_067_200_000;
    /// A mark that ends later than this, in milliseconds, was set by a clock that has gone back since.
    MARK_MAX: u64 = 10_000;
    /// How many marks, expired leases, and delayed items without an entry by priority one operation makes ready.
    MOVED_MAX: usize = 1_000;
    /// How many requests search for due items: one for each priority, and some for outdated entries.
    SEARCHES_MAX: usize = 32;
    PRIORITY_LENGTH: usize = 4;
    DUE_LENGTH: usize = 6;
    /// Seconds until a record that says nothing is due.
    FORGET_LAG: u64 = 5;
    /// Further seconds if its writer will remove it, which takes up to this much longer.
    LEFT_TO_WRITER: u64 = 7;
    /// Milliseconds until a reminder is due.
    REMIND_AFTER: u64 = 1_500;

    // Positions in the first read of a batch. The records of its registers follow the last.
    RAW_NODE: usize = 1;
    RAW_MEMBERS: usize = 2;
    RAW_FLOOR: usize = 3;
    RAW_WRITES: usize = 4;
    RAW_TIME: usize = 5;
    RAW_STATS: usize = 6;

    // The cost of a call: see `lua/records.lua`.
    SPENT_MAX: usize = limits::BATCH_BYTES_MAX;
    LARGE: usize = limits::OPERATION_LARGE_BYTES;
    /// How many records are read at once: while they are small, and otherwise.
    CHUNK: usize = 16;
    FEW: usize = 2;
    EXAMINED_MAX: usize = limits::NAMES_EXAMINED_MAX;
}

/// A value that can be written in Lua.
trait Literal {
    fn literal(self) -> String;
}

macro_rules! numbers {
    ($($type:ty),*) => {
        $(impl Literal for $type {
            fn literal(self) -> String {
                self.to_string()
            }
        })*
    };
}

numbers!(u8, u64, usize);

impl Literal for char {
    fn literal(self) -> String {
        format!("'{self}'")
    }
}

impl Literal for &str {
    fn literal(self) -> String {
        format!("'{self}'")
    }
}

impl Literal for &[u8] {
    fn literal(self) -> String {
        self.iter().map(|byte| format!("\\{byte}")).collect::<String>().literal()
    }
}
