//! Directed tests: for each mechanism of the protocol, the few steps that break a guarantee if
//! the mechanism is missing.
//!
//! Each test runs one scenario twice. With the real code, the scenario must be harmless. With the
//! mechanism switched off ([`majorityd_engine::runtime::mutant`]), it must break the guarantee that it
//! names. So the scenarios also document what each mechanism is for. An example:
//!
//! ```text
//! fails_only_without(Mutant::ExpiredByOne, || {
//!     let cluster = TestNodes::founded(3);
//!     let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
//!     let x = cluster.take(&a, &cluster.acquire("x"));    // client x gets the lock at daemon a
//!     cluster.jump(0, 20);                                // the clock of node 0 jumps by 20 s
//!     let y = cluster.take(&b, &cluster.acquire("y"));    // client y tries at daemon b
//!     one_holder(&x, &y)                                  // an error if both rely on a lease
//! });
//! ```
//!
//! [`nodes`] has nodes and protocol rounds that a scenario moves step by step. [`cluster`] has
//! whole daemons, and a scenario moves time and messages.
//!
//! Two mechanisms have no scenario: that only the incarnation id whose `end_join` succeeded becomes a
//! member, and the delay before a record is removed, on which no guarantee depends.

mod absences;
mod backup;
mod batch_reads;
mod bundles;
mod client_events;
mod clock_steps;
pub mod cluster;
mod consent;
mod consume_batches;
mod contention;
mod costs;
mod daemons;
mod damage;
mod dealer;
mod disk;
mod due;
mod effects;
mod endings;
mod evidence;
mod expiry;
mod failures;
pub mod fast_ballots;
mod first_try;
mod full;
mod garbage_collection;
mod group_puts;
pub mod groups;
mod handoff;
mod history;
mod identity;
mod interrupted_joins;
mod interrupted_recoveries;
mod interrupted_twice;
mod invariants;
mod joining;
mod keys;
mod large_values;
mod late_calls;
mod lease_limits;
mod levels;
mod listing;
mod locks;
mod losses;
mod lost_lists;
mod manual_join;
mod many_holders;
mod members;
mod mistakes;
mod much_data;
pub mod nodes;
mod operators;
mod order;
mod own_garbage;
mod own_items;
mod proxies;
mod queue_limits;
mod queues;
mod recovery;
mod register;
mod repeats;
mod resizing;
mod schedules;
mod settings;
mod slow_nodes;
mod standby;
mod stops;
mod time;
mod timers;
mod unsynced;
mod warm_cache;
mod wrong_clocks;
mod year;
