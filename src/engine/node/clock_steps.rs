//! [`ClockSteps`]: notices when a node's clock steps, so that operators hear of it. Pure.

use super::stopwatch::{DRIFT_PARTS, micros, signed};
use crate::runtime::Moment;

/// Steps are noticed when they add up to this many microseconds.
const STEP_MIN: i64 = 500_000;
/// For how long small steps add up, in microseconds.
const COMPARED_FOR: i64 = 60_000_000;
/// The shortest time between two reported steps, in microseconds.
const REPORT_EVERY: i64 = 10_000_000;

/// The longest time for which a step forward may still be undone, in microseconds.
const DOUBTED_FOR: i64 = 600_000_000;

/// The steps of one node's clock.
#[derive(Debug, Default)]
pub(super) struct ClockSteps {
    /// The reply that later ones are compared with.
    reference: Option<Reading>,
    /// The largest step that has not been reported, in microseconds.
    unreported: i64,
    quiet_until: i64,
    doubted_until: i64,
}

/// The node's clock minus this daemon's is within these bounds.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: i64,
    lowest: i64,
    highest: i64,
}

impl ClockSteps {
    /// Notes the time in the reply to a request that was sent at `sent`.
    pub(super) fn observe(&mut self, node_us: u64, sent: Moment, now: Moment) {
        let (sent, at) = (micros(sent), micros(now));
        let new = Reading { at, lowest: signed(node_us) - at, highest: signed(node_us) - sent };
        let old = *self.reference.get_or_insert(new);
        if sent < old.at {
            return;
        }
        let step = (new.lowest - old.highest).max(0) + (new.highest - old.lowest).min(0);
        let is_step = step.abs() >= STEP_MIN + (at - old.at) / DRIFT_PARTS;
        if is_step && step.abs() > self.unreported.abs() {
            self.unreported = step;
        }
        if is_step {
            self.doubted_until = (self.doubted_until.max(at) + step).min(at + DOUBTED_FOR);
        }
        if is_step || at - old.at > COMPARED_FOR {
            self.reference = Some(new);
        }
    }

    /// Whether the clock has just stepped forward. The doubt lasts as long as the step, ten minutes at most.
    pub(super) fn may_be_ahead(&self, now: Moment) -> bool {
        micros(now) < self.doubted_until
    }

    /// The step to report now, in milliseconds. It is negative if the clock went back.
    pub(super) fn take(&mut self, now: Moment) -> Option<i64> {
        (self.unreported != 0 && micros(now) >= self.quiet_until).then(|| {
            self.quiet_until = micros(now) + REPORT_EVERY;
            std::mem::take(&mut self.unreported) / 1_000
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The reported steps, for a clock that is ahead by these milliseconds in each second.
    fn reported(ahead_ms: impl IntoIterator<Item = u64>) -> Vec<i64> {
        let mut steps = ClockSteps::default();
        let report = |(second, ahead_ms): (u64, u64)| {
            let now = Moment::from_start(Duration::from_secs(second));
            steps.observe((second * 1_000 + ahead_ms) * 1_000, now, now);
            steps.take(now)
        };
        (0..).zip(ahead_ms).filter_map(report).collect()
    }

    #[test]
    fn steps_are_reported_and_drift_is_not() {
        assert_eq!(reported([0, 0, 22_000, 22_000]), [22_000]);
        assert_eq!(reported([9_000, 0]), [-9_000]);
        assert_eq!(reported([0, 200, 400, 600]), [600]);
        assert_eq!(reported((0..10_000).map(|second| 2 * second)), [0; 0]);
        assert_eq!(reported((0..30).map(|second| second % 2 * 5_000)).len(), 3);
    }
}
