//! The configuration. [`settings`] declares every setting with its default, range and help.
//!
//! [`load()`] reads settings once at startup: defaults < TOML file < environment < flags.
//! [`validate`] checks the ranges, and the rules between settings. Both report all problems at once.
//! Nothing reads the environment later.

pub mod address;
mod declare;
pub mod duration;
mod forms;
pub mod load;
mod problem;
mod secret;
pub mod settings;
pub mod validate;

#[cfg(test)]
mod secrets_tests;

pub use address::{NodeAddress, NodeServer};
pub use declare::{Declaration, Ratio};
pub use load::{Sources, load};
pub use problem::{Problem, Problems};
pub use secret::{REDACTED, Secret};
pub use settings::{
    ClientAuth, FoundingPolicy, GrpcConfig, GrpcTlsConfig, HttpConfig, LocksConfig, LogConfig, LogFormat,
    NodesConfig, NodesTlsConfig, RecoveryPolicy, Settings, SocketAccess, TracingConfig,
};
