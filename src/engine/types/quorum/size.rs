//! [`ClusterSize`]: the number of nodes N, and the quorum q.

use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::limits;

/// The nodes that quorums are made of, one bit for each index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSize(u8);

/// The number of nodes is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} nodes are configured; the number must be 1, 3, 5 or 7, so that two majorities always share a node"
)]
pub struct InvalidSize(pub usize);

impl ClusterSize {
    /// The nodes of a new cluster: 1, 3, 5 or 7.
    ///
    /// # Errors
    /// [`InvalidSize`] for 0, an even number, or more than [`limits::NODES_MAX`].
    pub fn new(nodes: usize) -> Result<Self, InvalidSize> {
        if nodes.is_multiple_of(2) || nodes > limits::NODES_MAX {
            return Err(InvalidSize(nodes));
        }
        Ok(Self::of((0..nodes as u8).map(NodeIndex)))
    }

    /// These nodes. A cluster that was resized may have an even number, and gaps between the indexes.
    pub fn of(nodes: impl Iterator<Item = NodeIndex>) -> Self {
        Self(nodes.fold(0, |bits, node| bits | 1 << node.0))
    }

    /// Whether this is one of the N nodes.
    pub fn contains(self, node: NodeIndex) -> bool {
        self.0 >> node.0 & 1 == 1
    }

    /// The number of nodes, N.
    pub fn nodes(self) -> usize {
        self.0.count_ones() as usize
    }

    /// The number of nodes that must agree, q.
    pub fn quorum(self) -> usize {
        majority(self.nodes())
    }

    /// The indexes of all nodes, in order.
    pub fn indexes(self) -> impl Iterator<Item = NodeIndex> {
        (0..limits::NODE_INDEXES as u8).map(NodeIndex).filter(move |node| self.contains(*node))
    }
}

/// More than half of the nodes, so that two quorums always share a node.
fn majority(nodes: usize) -> usize {
    mutant!(SmallQuorum, return (nodes / 2).max(1));
    nodes / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_quorums_share_a_node() {
        for n in [1, 3, 5, 7] {
            let size = ClusterSize::new(n).unwrap();
            assert!(2 * size.quorum() > n);
            assert!(2 * (size.quorum() - 1) <= n, "q is the smallest such number");
        }
    }

    #[test]
    fn invalid_sizes_are_refused() {
        for n in [0, 2, 4, 6, 8, 9, 300] {
            assert_eq!(ClusterSize::new(n), Err(InvalidSize(n)));
        }
    }
}
