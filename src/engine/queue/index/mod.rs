//! The indexes of the nodes.

pub mod census;
