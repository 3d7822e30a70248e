//! The checks: each takes calls as they happen, and tells the judge what they prove. They do no I/O, and need
//! the same memory in a run of any length.
//!
//! A check reports only what no correct cluster could have answered, whatever became of the calls whose
//! outcome is unknown.

pub mod counter;
pub mod items;
pub mod key;
pub mod leases;
