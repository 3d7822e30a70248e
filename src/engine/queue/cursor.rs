//! [`ItemCursor`]: where a list of items continues.

use crate::types::ids::NodeIndex;

/// Comes before all members.
const FIRST: &str = "00";

/// The last item of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemCursor {
    /// Its name in the nodes' indexes.
    pub member: String,
    /// When it was due at that node, in case it has moved since.
    pub due_unix_ms: u64,
    /// The node whose order the list follows.
    pub node: Option<NodeIndex>,
}

impl ItemCursor {
    /// The same place among the ready items, or the start of another list. Clients give up if they get the same token
    /// twice, so this changes the node, which is ignored there.
    pub(super) fn again(after: Option<&Self>) -> Self {
        let node = after.is_none_or(|after| after.node.is_none()).then_some(NodeIndex(0));
        Self { member: after.map_or(FIRST, |after| &after.member).to_owned(), due_unix_ms: 0, node }
    }

    pub(super) fn is_start(&self) -> bool {
        self.member == FIRST
    }

    /// The time and the node as text. The node is a count of leading zeros.
    pub fn number(&self) -> String {
        let zeros = self.node.map_or(0, |node| usize::from(node.0) + 1);
        format!("{}{}", "0".repeat(zeros), self.due_unix_ms)
    }

    /// Reads what [`ItemCursor::number`] has written.
    pub fn parse(number: &str, member: &str) -> Option<Self> {
        let due_unix_ms: u64 = number.parse().ok().filter(|due| *due < 1 << 53)?;
        let zeros = u8::try_from(number.len() - due_unix_ms.to_string().len()).ok()?;
        let node = zeros.checked_sub(1).map(NodeIndex);
        (!member.is_empty()).then(|| Self { member: member.to_owned(), due_unix_ms, node })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_has_the_time_and_the_node() {
        for (due_unix_ms, node) in [(0, None), (0, Some(0)), (170, None), (170, Some(7))] {
            let cursor = ItemCursor { member: "a".to_owned(), due_unix_ms, node: node.map(NodeIndex) };
            assert_eq!(cursor.number().parse(), Ok(due_unix_ms));
            assert_eq!(ItemCursor::parse(&cursor.number(), "a"), Some(cursor));
        }
    }
}
