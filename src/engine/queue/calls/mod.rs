//! The interface for callers.

pub mod admin;
pub mod backup;
pub mod consume;
pub mod items;
pub mod put;
pub mod queues;
pub mod reserve;
