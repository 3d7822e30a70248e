//! Brings items to the calls that wait for them.

pub mod dispatcher;
pub mod handoff;
pub mod leasing;
pub mod limiter;
pub mod own_items;
pub mod wait_queue;
