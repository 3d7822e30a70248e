//! Deterministic simulation: the real code on one thread, in virtual time, with every random
//! decision drawn from one seed.
//!
//! The lock, queue and key services, the registers, the driver and the maintenance tasks run
//! unchanged. Below them, a [`world::World`] implements the traits of [`majorityd_engine::runtime`], and each
//! Redis server is an embedded node that runs the same Lua scripts. A [`world::network::SimNode`] stands
//! between daemon and server and delays, loses and reorders messages.
//!
//! [`run::run`] simulates one seed. The seed draws the sizes and the kinds of faults ([`world::options`]);
//! [`clients`] make calls while [`faults`] are injected; a [`judge::Judge`]
//! checks the [`invariants`] on what the clients were answered. `docs/internals/testing.md`
//! describes the results.
//!
//! Of the API, only sessions run here, because they keep state: the leases that a heartbeat extends.
//!
//! This crate is one test program. Each module imports only those before it in this list: [`random`],
//! [`history`], [`invariants`], [`world`], [`judge`], [`faults`], [`clients`], [`run`].

#[cfg(not(debug_assertions))]
compile_error!("the simulation needs debug assertions for its mutants; to optimise it, use --profile soak");

pub mod clients;
pub mod faults;
pub mod history;
pub mod invariants;
pub mod judge;
pub mod old_files;
pub mod power_cuts;
mod random;
pub mod run;
mod tests;
pub mod world;
