//! Unblocks the items of groups. `group_heads` takes the steps that `advance` chooses, and `reminders` has the items
//! that a daemon must see to.

mod advance;
mod group_heads;
mod reminders;

pub use advance::GroupNews;
pub use group_heads::GroupHeads;
pub use reminders::{REMINDERS_MAX, Reminder, Reminders};
