//! Logs, traces and counters.
//!
//! Every module counts in [`counters`] and never reads them, so counting can't change what the daemon
//! does. `console::metrics` publishes them.

pub mod access;
pub mod audit;
pub mod calls;
pub mod collector;
pub use majorityd_engine::counters;
pub mod identities;
pub mod log;
pub use majorityd_command::stderr;
