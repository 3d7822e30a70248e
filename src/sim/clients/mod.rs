//! The clients of a run, one kind in each file. They call the daemons and record the answers.

pub mod cells;
pub mod consumers;
pub mod groups;
pub mod keys;
pub mod locks;
pub mod operators;
pub mod producers;
pub mod queues;
pub mod resizer;
pub mod sessions;
mod several_locks;
pub(crate) mod timers;
pub mod watchers;
pub mod workflows;
