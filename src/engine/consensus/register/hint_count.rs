//! [`HintCount`]: when to act on a hint that nodes pass on. Plain data.
//!
//! Every node passes a hint on by itself, and the first may be ahead of the quorum. A read at that
//! moment would meet the very write that caused the hint half way. So a waiter wakes when q nodes
//! have passed the hint on, or a little after the first. It wakes once: the copies that come later are no news.

use std::time::Duration;

use crate::runtime::mutant;
use crate::types::ids::NodeIndex;

/// How long after the first node's hint the waiter wakes, if fewer than q nodes have passed it on.
pub const HINT_PATIENCE: Duration = Duration::from_millis(20);

/// The nodes that have passed on a hint, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HintCount {
    /// Since the waiter woke last.
    heard: u8,
    /// Those that had not when it woke. Their next hint is a copy of that one.
    late: u8,
    /// How often the waiter has woken.
    wake_ups: u32,
}

/// What follows from a hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintEffect {
    /// Nothing.
    Wait,
    /// Call [`HintCount::time_out`] with this number after [`HINT_PATIENCE`].
    StartTimer(u32),
    /// The waiter wakes.
    Wake,
}

impl HintCount {
    /// Counts a node's hint.
    pub fn add(&mut self, node: NodeIndex, quorum: usize) -> HintEffect {
        let bit = 1 << node.0;
        if self.late & bit != 0 {
            self.late &= !bit;
            return HintEffect::Wait;
        }
        let is_first = self.heard == 0;
        self.heard |= bit;
        if self.heard.count_ones() as usize >= quorum {
            self.wake();
            HintEffect::Wake
        } else if is_first {
            HintEffect::StartTimer(self.wake_ups)
        } else {
            HintEffect::Wait
        }
    }

    /// Whether the waiter wakes at the end of this timer.
    pub fn time_out(&mut self, timer: u32) -> bool {
        mutant!(HintWakesTwice, return true);
        let is_waiting = timer == self.wake_ups && self.heard != 0;
        if is_waiting {
            // The others may be slower than the quorum's write, so their copies count.
            (self.heard, self.wake_ups) = (0, self.wake_ups.wrapping_add(1));
        }
        is_waiting
    }

    fn wake(&mut self) {
        self.late = !self.heard;
        self.heard = 0;
        self.wake_ups = self.wake_ups.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A digit is the hint of that node, and `t` the end of the oldest timer. Returns `!` for each step that wakes.
    fn wake_ups(steps: &str) -> String {
        let mut count = HintCount::default();
        let mut timers = std::collections::VecDeque::new();
        let step = |step: char| match step.to_digit(10) {
            None => timers.pop_front().is_some_and(|timer| count.time_out(timer)),
            Some(node) => match count.add(NodeIndex(node as u8), 2) {
                HintEffect::StartTimer(timer) => {
                    timers.push_back(timer);
                    false
                }
                effect => effect == HintEffect::Wake,
            },
        };
        steps.chars().map(step).map(|wakes| if wakes { '!' } else { '.' }).collect()
    }

    #[test]
    fn each_hint_wakes_once() {
        for (steps, expected) in [
            ("012tt", ".!..."),
            ("012201tt", ".!..!..."),
            // Node 2 is down.
            ("01t01t", ".!..!."),
            // Only one node passes it on.
            ("0t0t", ".!.!"),
            // The copy of node 2 was lost. Then node 1 is down.
            ("01t20t", ".!...!"),
            // The quorum is slow, so the first attempt may have come too early.
            ("0t12t", ".!.!."),
        ] {
            assert_eq!(wake_ups(steps), expected, "{steps}");
        }
    }
}
