//! `verify --local`: a cluster of its own in a temporary folder, and the faults that it suffers.
//!
//! All servers and daemons listen on Unix sockets in that folder. Signals go only to children of this process,
//! and to their process groups.

pub mod clocks;
pub mod cluster;
pub mod faults;
mod link;
mod process;
mod server;
