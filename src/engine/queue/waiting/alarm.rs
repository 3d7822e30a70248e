//! [`Alarm`]: when a dispatcher acts on the hints that nodes pass on (`docs/internals/design/hints.md#the-idle-list`).
//! Pure.
//!
//! Every node passes a hint on by itself, and the first may be ahead of the quorum. A claim at that moment would meet
//! the put half way. So the dispatcher claims when q nodes have passed the hint on, or a little after the first.

use std::collections::VecDeque;

use crate::runtime::Moment;
use crate::types::ids::NodeIndex;
use crate::types::token::Token;

/// How many causes are remembered. The hints of a node that is further behind cost a claim each.
const CAUSES_MAX: usize = 16;

/// Why a node has chosen this daemon from an idle list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeUp {
    /// It should claim now, and is no longer in the list.
    Chosen,
    /// It should claim a little later, in case the chosen daemon is frozen.
    Deputy,
}

#[derive(Default)]
pub struct Alarm {
    at: Option<Moment>,
    /// The nodes that have passed a hint on since the last claim, one bit each.
    nodes: u8,
    /// The causes that have set the alarm for good, the latest last. One cause can make a daemon the deputy, and
    /// then the chosen one.
    causes: VecDeque<(WakeUp, Token)>,
}

impl Alarm {
    /// When the next claim is due.
    pub fn at(&self) -> Option<Moment> {
        self.at
    }

    /// Asks for a claim at this moment at the latest. Returns whether that is earlier than before.
    pub fn set(&mut self, at: Moment) -> bool {
        let is_earlier = self.at.is_none_or(|before| at < before);
        if is_earlier {
            self.at = Some(at);
        }
        is_earlier
    }

    /// Counts the hint of a node. Returns whether it completes a quorum.
    pub fn count(&mut self, node: NodeIndex, quorum: usize) -> bool {
        self.nodes |= 1 << node.0;
        self.nodes.count_ones() as usize >= quorum
    }

    /// Whether further hints with this cause need no claim.
    pub fn has_handled(&self, wake_up: WakeUp, cause: Token) -> bool {
        self.causes.contains(&(wake_up, cause))
    }

    pub fn note_handled(&mut self, wake_up: WakeUp, cause: Token) {
        if self.causes.len() == CAUSES_MAX {
            self.causes.pop_front();
        }
        self.causes.push_back((wake_up, cause));
    }

    /// The dispatcher looks at the queue now.
    pub fn clear(&mut self) {
        self.at = None;
        self.nodes = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn earliest_moment_counts() {
        let at = |ms| Moment::from_start(Duration::from_millis(ms));
        let mut alarm = Alarm::default();
        assert_eq!([20, 30, 10].map(|ms| alarm.set(at(ms))), [true, false, true]);
        assert_eq!(alarm.at(), Some(at(10)));
    }

    #[test]
    fn repeated_hint_of_one_node_is_no_quorum() {
        let mut alarm = Alarm::default();
        assert_eq!([0, 0, 2].map(|node| alarm.count(NodeIndex(node), 2)), [false, false, true]);
        alarm.clear();
        assert!(!alarm.count(NodeIndex(1), 2));
    }

    #[test]
    fn causes_have_a_limit() {
        let token = |number: usize| Token::ZERO.plus(number as u64);
        let mut alarm = Alarm::default();
        (0..=CAUSES_MAX).for_each(|number| alarm.note_handled(WakeUp::Chosen, token(number)));
        assert_eq!(
            [0, 1, CAUSES_MAX].map(|number| alarm.has_handled(WakeUp::Chosen, token(number))),
            [false, true, true]
        );
    }
}
