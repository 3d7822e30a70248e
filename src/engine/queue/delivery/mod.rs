//! Brings items to the calls that wait for them. Each file uses only those before it:
//!
//! * `own_items`, `marks`, `sharing`, `alarm`, `wait_queue`, `wait_queues`: the waiters, and what this daemon knows of
//!   their queues.
//! * `idle_queues` keeps this daemon in the idle lists of the nodes.
//! * `reminders` has the items that a daemon must see to.
//! * `advance` and `heads` unblock the items of groups, `limiter` counts deliveries, and `returns` undoes leases.
//! * `leasing` leases items, and `claim` finds them.
//! * `dispatchers` leases and delivers items for one waiter, and `wake_ups` takes the hints of the nodes.
//! * `dispatcher`: the task that claims items for the waiters of a queue. `findings` says when it claims again.
//! * `handoff`: a shortcut for items that are just being put.

mod advance;
mod alarm;
mod claim;
mod dispatcher;
mod dispatchers;
mod findings;
mod handoff;
mod heads;
mod idle_queues;
mod leasing;
mod limiter;
mod marks;
mod own_items;
mod reminders;
mod returns;
mod sharing;
mod wait_queue;
mod wait_queues;
mod wake_ups;

pub use advance::GroupNews;
pub use alarm::WakeUp;
pub use dispatchers::Dispatchers;
pub use handoff::{Handoff, HandoffGuard};
pub use heads::GroupHeads;
pub use idle_queues::IdleQueues;
pub use leasing::{Leaser, Leasing};
pub use limiter::Limiter;
pub use own_items::OwnItem;
pub use reminders::{REMINDERS_MAX, Reminder, Reminders};
pub use returns::Returns;
pub use wait_queue::Wanted;
pub use wait_queues::ItemWaitQueues;
