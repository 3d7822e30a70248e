//! Deterministic simulation: the real code on one thread, in virtual time, with every random
//! decision drawn from one seed.
//!
//! The lock, queue and key services, the registers, the driver and the maintenance tasks run
//! unchanged. Below them, a [`world::World`] implements the traits of [`majorityd_engine::runtime`], and each
//! Redis server is an embedded node that runs the same Lua scripts. A [`network::SimNode`] stands
//! between daemon and server and delays, loses and reorders messages.
//!
//! [`run::run`] simulates one seed. The seed draws the sizes and the kinds of faults ([`options`]);
//! [`clients`] and other client tasks make calls while [`faults`] are injected; a [`judge::Judge`]
//! checks the [`invariants`] on what the clients were answered. `docs/internals/testing.md`
//! describes the results.
//!
//! Of the API, only sessions run here, because they keep state: the leases that a heartbeat extends.
//! Nothing imports this module but tests.

pub mod cell;
pub mod cells;
pub mod clients;
pub mod conformance;
pub mod connector;
pub mod consumers;
pub mod daemon;
pub mod faults;
pub mod history;
pub mod host;
pub mod invariants;
pub mod item;
pub mod item_history;
pub mod judge;
pub mod key;
pub mod key_history;
pub mod keys;
pub mod linearizable;
pub mod mistakes;
pub mod network;
pub mod operators;
pub mod options;
pub mod producers;
pub mod proxy;
pub mod queues;
pub mod random;
pub mod resizer;
pub mod run;
pub mod sessions;
mod several_locks;
pub mod timeline;
mod timers;
pub mod watchers;
pub mod workflows;
pub mod world;
