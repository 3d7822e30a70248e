//! The commands that test a cluster from outside: [`bench`](mod@bench) measures it, and [`verify`] checks its guarantees.
//! They know a daemon only by its API.

pub mod bench;
pub mod verify;
