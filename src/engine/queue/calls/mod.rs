//! The interface for callers. `queues` puts the parts together, and the other files add calls to it.

mod admin;
mod backup;
mod consume;
mod consume_events;
mod edit;
mod group_follow_up;
mod group_put;
mod group_removal;
mod items;
pub mod largest;
mod purge;
mod put;
mod putting;
pub mod queues;
mod reminded;
mod reserve;
mod settle;
mod sweep;
mod tickets;
