//! Registers: one value under one key, which a majority of the nodes agrees on. Pure functions
//! change it. The protocol is CASPaxos (Rystsov, arXiv 1802.07000), extended for time and for nodes
//! that lose their data.
//!
//! Callers use [`Registers`], and define what a value means by implementing [`Kind`]. Behind it:
//!
//! * [`proposer`]: the state machine of one round of changes. Pure.
//! * [`agreement`]: whether a set of answers shows a committed value. Pure.
//! * [`queue_claim`]: asks the nodes which items of a queue come next.
//! * [`batch_read`]: the state machine that reads many registers in one round trip. Pure.
//! * [`leases`]: until when leases are valid, and whether any may be granted.
//! * [`registers`]: the facade. `change_queue`, `shards` and `warm_cache` hold the waiting changes
//!   and the warm promises, `round_runner` applies them, `bundles` sends the operations of many
//!   registers together, and `read_batcher` collects reads. `in_turns` runs rounds that other daemons
//!   compete with.

pub mod agreement;
pub mod backup;
pub mod batch_read;
mod bundles;
pub mod cancellation;
mod change_queue;
pub mod error;
pub mod hint_count;
mod in_turns;
mod kind;
pub mod leases;
mod listing;
pub mod proposer;
pub mod queue_claim;
mod read_batcher;
mod record_sizes;
pub mod registers;
mod round_runner;
mod shards;
mod spans;
pub mod stored;
pub mod sweep;
mod turn_gate;
pub mod write_budget;

#[cfg(test)]
mod batch_read_tests;
#[cfg(test)]
pub(crate) mod kind_tests;

pub use super::ages::Ages;
pub use super::subscription::Subscription;
pub use super::turn::{Turn, URGENT_WAIT_MAX};
pub use crate::node::admission::{MemoryNeed, RECORD_BYTES, SMALL_RECORD_BYTES};
pub use crate::node::keyspace::{DEPUTY_LETTER, WAKE_LETTER};
pub use crate::node::topic::Topic;
pub use crate::types::kind::StampKind;
pub use cancellation::Cancellation;
pub use error::RegisterError;
pub use kind::{Attempt, Kind, LeaseEvent, Publish, Verdict, reminder_text};
pub use leases::Leases;
pub use listing::{Names, merge_names, wait_unless};
pub use registers::{Committed, Observed, Registers};
pub use sweep::Sweep;
pub use write_budget::WriteBudget;
