//! The calls that wait for items, and what this daemon knows of their queues. Plain data: nothing here sends, sleeps or
//! starts tasks. `wait_queues` has a `wait_queue` for each queue, and the other files are its parts.

mod audits;
mod hearing;
mod marks;
mod own_items;
mod sharing;
mod wait_queue;
mod wait_queues;

pub use audits::AUDIT_WAIT;
pub use marks::{InUse, MARK_TTL};
pub use own_items::OwnItem;
pub use wait_queue::{CLAIM_MAX, EMPTY_FOR_POLLS, ItemWaitQueue, ItemWaiter, Wanted};
pub use wait_queues::ItemWaitQueues;
