//! Numbered request ids: see docs/reference/keys.md#numbered-ids.

use parking_lot::Mutex;

use crate::runtime::Entropy;

/// An id has 13 hexadecimal digits for its number.
const NUMBER_MAX: u64 = (1 << 52) - 1;
/// The largest distance between a caller's number and the clock, in microseconds. Without it, a caller would stay
/// in the future after a wrong date, and processes that are restored from one snapshot would share it.
const DISTANCE_MAX: u64 = 60_000_000;
/// Bounds the memory after a burst of calls. Further callers are used once.
const IDLE_MAX: usize = 1_024;

/// The request ids of one caller. A key remembers only the latest, so a caller makes one write at a time.
#[derive(Debug, Default)]
pub struct NumberedIds {
    caller: u64,
    /// Zero before the first id.
    last: u64,
}

impl NumberedIds {
    /// The id of the next write.
    pub fn draw(&mut self, wall_unix_ms: u64, entropy: &dyn Entropy) -> String {
        let now = wall_unix_ms.saturating_mul(1_000);
        if self.last == 0 || self.last == NUMBER_MAX || self.last.abs_diff(now) > DISTANCE_MAX {
            *self = Self { caller: entropy.next_u64() >> 24, last: 0 };
        }
        self.last = now.clamp(self.last + 1, NUMBER_MAX);
        let digits = format!("{:013x}", self.last);
        format!("{}-{}-8{}6d-a10c-e1{:010x}", &digits[..8], &digits[8..12], &digits[12..], self.caller)
    }
}

/// The callers that have no write under way. It is a stack, so that few of them take up entries of a key.
#[derive(Default)]
pub(crate) struct IdleCallers(Mutex<Vec<NumberedIds>>);

impl IdleCallers {
    pub(crate) fn take(&self) -> NumberedIds {
        self.0.lock().pop().unwrap_or_default()
    }

    pub(crate) fn give_back(&self, caller: NumberedIds) {
        let mut idle = self.0.lock();
        if idle.len() < IDLE_MAX {
            idle.push(caller);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(u64);

    impl Entropy for Fixed {
        fn next_u64(&self) -> u64 {
            self.0
        }
    }

    #[test]
    fn numbers_of_a_caller_rise_whatever_the_clock_says() {
        let mut ids = NumberedIds::default();
        for (clock, random, expected) in [
            (0, u64::MAX, "00000000-0000-816d-a10c-e1ffffffffff"),
            (1_000, 0, "00000000-f424-806d-a10c-e1ffffffffff"),
            (5, 0, "00000000-f424-816d-a10c-e1ffffffffff"),
            (u64::MAX, 1 << 24, "ffffffff-ffff-8f6d-a10c-e10000000001"),
            (u64::MAX, 0, "ffffffff-ffff-8f6d-a10c-e10000000000"),
        ] {
            assert_eq!(ids.draw(clock, &Fixed(random)), expected);
        }
    }

    #[test]
    fn caller_from_the_future_is_replaced() {
        let mut ids = NumberedIds::default();
        ids.draw(1_000_000, &Fixed(u64::MAX));
        assert_eq!(ids.draw(1_000, &Fixed(0)), "00000000-f424-806d-a10c-e10000000000");
    }

    #[test]
    fn stack_is_bounded() {
        let idle = IdleCallers::default();
        (0..=IDLE_MAX).for_each(|_| idle.give_back(NumberedIds::default()));
        assert_eq!(idle.0.lock().len(), IDLE_MAX);
    }
}
