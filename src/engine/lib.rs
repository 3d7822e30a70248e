//! The engine of majorityd: locks, queues and keys on independent nodes, agreed on by a majority.
//!
//! It knows neither gRPC nor Redis connections, reads no clock and starts no tasks by itself: the caller
//! passes in [`node::Node`]s and a [`runtime::Runtime`]. So the simulation in `src/sim` runs the same code.
//!
//! A module imports only modules below it.
//!
//! * [`backup`]: exports and imports the data of all services.
//! * [`hints`]: routes the notifications of the nodes to the services.
//! * [`session`]: the leases that a session's heartbeats extend.
//! * [`workflow`]: the effects of acks, and schedules.
//! * [`lock`], [`queue`], [`kv`]: the rules of each service, and the service around them.
//! * [`extension`]: when the daemon extends leases for its clients.
//! * [`consensus`]: agreement on one value per key, the member list, and maintenance.
//! * [`node`]: the operations of a node, their Lua script, and an embedded node.
//! * [`counters`], [`types`], [`runtime`]: used by all others.

pub mod backup;
pub mod consensus;
pub mod counters;
pub mod extension;
pub mod hints;
pub mod kv;
pub mod lock;
pub mod node;
pub mod queue;
pub mod runtime;
pub mod session;
pub mod types;
pub mod workflow;
