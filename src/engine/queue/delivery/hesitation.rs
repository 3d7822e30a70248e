//! [`Hesitation`]: a daemon that was woken in vain reacts later the next time
//! (`docs/internals/design/turns.md#waking-fewer-daemons`). Pure.

use std::time::Duration;

use crate::runtime::{Moment, mutant};

/// The longest that an item waits for an idle consumer.
const WINDOW_MAX: Duration = Duration::from_millis(250);
/// Rarer wake-ups cost little, even if all daemons react at once.
const FORGET_AFTER: Duration = Duration::from_secs(1);
/// Each node announces an item, so a daemon without rivals is woken twice for it.
const FREE_WAKE_UPS: u32 = 2;

/// A delivery resets it to the default.
#[derive(Default)]
pub struct Hesitation {
    wake_ups: u32,
    last: Moment,
}

impl Hesitation {
    /// Counts a wake-up that other daemons get, too. The daemon waits for a random part of the result.
    pub fn window(&mut self, now: Moment, round_trip: impl FnOnce() -> Duration) -> Duration {
        mutant!(NoHesitation, return Duration::ZERO);
        let in_vain = if now.since(self.last) < FORGET_AFTER { self.wake_ups.min(16) } else { 0 };
        *self = Self { wake_ups: in_vain + 1, last: now };
        in_vain
            .checked_sub(FREE_WAKE_UPS)
            .map_or(Duration::ZERO, |times| WINDOW_MAX.min(round_trip() * (4 << times)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_doubles_up_to_its_limit_and_is_forgotten() {
        let (mut hesitation, ms) = (Hesitation::default(), Duration::from_millis);
        let windows =
            [0, 1, 2, 3, 4, 5, 2_000].map(|at| hesitation.window(Moment::from_start(ms(at)), || ms(10)));
        assert_eq!(windows, [0, 0, 40, 80, 160, 250, 0].map(ms));
    }
}
