//! Quorum sizes, and counting votes.
//!
//! A quorum is `q = N/2 + 1` of the N nodes of the cluster, not of those that are reachable now. Two
//! quorums have at least one node in common, because `2q > N`. So whatever q nodes have accepted, any
//! other q nodes include one that knows it.

pub mod size;
pub mod tally;

pub use size::{ClusterSize, InvalidSize};
pub use tally::{QuorumStatus, Tally};
