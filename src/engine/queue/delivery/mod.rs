//! Brings items to the calls that wait for them. Each file uses only those before it:
//!
//! * `idle_queues` keeps this daemon in the idle lists of the nodes.
//! * `claim` finds items, `leasing` leases them, and `returns` undoes leases.
//! * `dispatchers` leases and delivers items for one waiter, and `wake_ups` takes the hints of the nodes.
//! * `dispatcher`: the task that claims items for the waiters of a queue. `findings` says when it claims again.
//! * `handoff`: a shortcut for items that are just being put.

mod claim;
mod dispatcher;
mod dispatchers;
mod findings;
mod handoff;
mod idle_queues;
mod leasing;
mod returns;
mod wake_ups;

pub use dispatchers::Dispatchers;
pub use handoff::{Handoff, HandoffGuard};
pub use idle_queues::IdleQueues;
pub use leasing::{Leaser, Leasing};
pub use returns::Returns;
pub use wake_ups::QueueHint;
