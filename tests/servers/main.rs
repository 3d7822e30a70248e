//! Daemons and real Redis servers: the guarantees hold while nodes crash, freeze, lose data and
//! have wrong clocks.
//!
//! Every test starts its own servers and the built binary:
//!
//! ```text
//! let mut servers = servers(3);
//! let daemon = DaemonProcess::serving(&servers).await;
//! servers[0].restart(Data::Wiped);                       // the server loses everything
//! ```
//!
//! Tests wait for events, and fail if one does not come within a minute. Some also check that an event
//! does not come too early, such as the end of a lease.

mod access;
mod bootstrap;
mod clocks;
mod command;
mod conformance;
mod connection;
mod contention;
mod defaults;
mod doctor;
mod full;
mod going_away;
mod healing;
mod hostile;
mod identity;
mod keys;
mod lifecycle;
mod managed;
mod memory_bound;
mod mistakes;
mod nodes_fail;
mod old_figures;
mod on_call;
mod order;
mod queues;
mod recover;
mod restarts;
mod saved_data;
mod schedules;
mod secrets;
mod status;
mod supervisor;
mod tracing;
mod unfit;
mod verify;
