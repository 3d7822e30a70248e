//! majorityd: distributed locks, work queues and consistent keys over gRPC, agreed on by a majority
//! of independent Redis servers.
//!
//! A call passes through these modules from top to bottom. A module imports only modules below it.
//!
//! * [`cli`]: the commands. [`server`]: builds the daemon from its settings.
//! * [`grpc`]: the API. [`console`]: the operators' HTTP port.
//! * [`lock`], [`queue`], [`kv`] and what they build on: the engine, a crate in `src/engine`.
//! * [`redis`]: connects the engine to a Redis server.
//! * [`telemetry`], [`config`], [`security`]: used by all others.
//!
//! [`client`] is the Rust client in `clients/rust`, which the commands use, too.
//!
//! `docs/internals/architecture.md` follows one request through the modules.
//! `docs/internals/protocol.md` explains the protocol.

pub mod cli;
pub mod config;
pub mod console;
pub mod grpc;
pub mod redis;
pub mod security;
pub mod server;
pub mod telemetry;

pub use majorityd_engine::{
    backup, consensus, hints, kv, lock, node, queue, runtime, session, types, workflow,
};

pub use majorityd_client as client;
pub use majorityd_client::proto;
