//! The clocks of machines: [`ActorClock`] for a daemon, and the [`Slews`] of any machine.

use std::time::Duration;

use majorityd_engine::runtime::Moment;

use crate::random::Random;

const MILLION: i64 = 1_000_000;
/// The fastest slew, in parts per million. It is chrony's default: one twelfth.
const SLEW_PPM_MAX: i64 = MILLION / 12;
/// How often a machine slews.
const SLEWS: usize = 3;
/// Longest slew, in milliseconds.
const SLEW_MS_MAX: u64 = 25_000;
/// Longest time before a slew, in milliseconds.
const BETWEEN_MS_MAX: u64 = 10_000;
/// The most by which all its slews move a machine's wall clock.
pub const SLEWED_MAX: Duration = Duration::from_millis(SLEWS as u64 * SLEW_MS_MAX / 12);

/// A time in which a time service makes a clock run faster or slower.
#[derive(Clone, Copy, Debug, Default)]
struct Slew {
    from: Moment,
    length: Duration,
    fast_ppm: i64,
}

impl Slew {
    /// The time that it has added to the clock, or taken off, by this moment.
    fn moved(&self, moment: Moment) -> Duration {
        scale(moment.since(self.from).min(self.length), self.fast_ppm.abs(), MILLION)
    }
}

/// The slews of a machine, in their order. They are planned at its start, because the judge must know at a grant
/// when the holder's clock will show the end of the lease.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slews([Slew; SLEWS]);

impl Slews {
    /// Plans slews from this moment on. Most have the highest rate, and half follow the one before at once.
    pub fn draw(mut from: Moment, random: &mut Random) -> Self {
        Self(std::array::from_fn(|_| {
            let between = if random.chance(50) { random.below(BETWEEN_MS_MAX) } else { 0 };
            let rate =
                if random.chance(70) { SLEW_PPM_MAX } else { random.below(SLEW_PPM_MAX as u64) as i64 };
            let slew = Slew {
                from: from + Duration::from_millis(between),
                length: Duration::from_millis(random.below(SLEW_MS_MAX)),
                fast_ppm: if random.chance(50) { rate } else { -rate },
            };
            from = slew.from + slew.length;
            slew
        }))
    }

    /// How far they have moved the wall clock by this moment, in microseconds.
    pub fn offset_us(&self, moment: Moment) -> i64 {
        self.gained(moment).as_micros() as i64 - self.lost(moment).as_micros() as i64
    }

    fn fast(&self) -> impl Iterator<Item = &Slew> {
        self.0.iter().filter(|slew| slew.fast_ppm > 0)
    }

    fn gained(&self, moment: Moment) -> Duration {
        self.fast().map(|slew| slew.moved(moment)).sum()
    }

    fn lost(&self, moment: Moment) -> Duration {
        self.0.iter().filter(|slew| slew.fast_ppm < 0).map(|slew| slew.moved(moment)).sum()
    }

    /// When a clock with the fast slews shows `shown`, rounded up.
    fn without_gains(&self, mut shown: Moment) -> Moment {
        for slew in self.fast() {
            let since = shown.since(slew.from);
            let gained = slew.moved(Moment::FAR);
            if since.is_zero() {
                break;
            }
            if since < slew.length + gained {
                return slew.from + scale(since, MILLION, MILLION + slew.fast_ppm) + Duration::from_nanos(1);
            }
            shown = shown - gained;
        }
        shown
    }
}

/// Clock errors of a daemon's machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct ActorClock {
    /// Offset of the wall clock, in milliseconds.
    pub skew_ms: i64,
    /// How much too fast the unadjusted clock runs, in parts per million; negative if it is too slow.
    pub fast_ppm: i64,
    /// The time service's changes of its speed.
    pub slews: Slews,
}

impl ActorClock {
    /// Converts a moment of the world to what `Clock::now` shows. That runs at the faster of the slewed and the
    /// unadjusted rate.
    pub fn local(self, moment: Moment) -> Moment {
        self.drifted(moment + self.slews.gained(moment))
    }

    /// The same for `Clock::slow_now`, which runs at the slower rate.
    pub fn slow(self, moment: Moment) -> Moment {
        self.drifted(moment - self.slews.lost(moment))
    }

    /// The same for the wall clock, without its offset. It follows all slews.
    pub fn slewed(self, moment: Moment) -> Moment {
        self.drifted(moment + self.slews.gained(moment) - self.slews.lost(moment))
    }

    /// The reverse of [`Self::local`]. Rounded up, so that no timer fires early.
    pub fn global(self, local: Moment) -> Moment {
        if local == Moment::FAR {
            return local;
        }
        let shown = scale(local.since(Moment::ZERO), MILLION, MILLION + self.fast_ppm);
        self.slews.without_gains(Moment::from_start(shown) + Duration::from_nanos(1))
    }

    fn drifted(self, moment: Moment) -> Moment {
        Moment::from_start(scale(moment.since(Moment::ZERO), MILLION + self.fast_ppm, MILLION))
    }
}

fn scale(length: Duration, by: i64, of: i64) -> Duration {
    let scaled = i128::try_from(length.as_nanos()).expect("fits") * i128::from(by) / i128::from(of);
    Duration::from_nanos(u64::try_from(scaled).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn each_reading_follows_the_slews_in_its_direction() {
        let slew = |from, fast_ppm| Slew { from: at(from), length: Duration::from_secs(20), fast_ppm };
        let slews = Slews([slew(10, 50_000), slew(40, -50_000), slew(60, 50_000)]);
        let clock = ActorClock { slews, ..ActorClock::default() };
        let readings = |moment| [clock.local(moment), clock.slewed(moment), clock.slow(moment)];
        assert_eq!(readings(at(35)), [36, 36, 35].map(at));
        assert_eq!(readings(at(60)), [61, 60, 59].map(at));
        assert_eq!(readings(at(90)), [92, 91, 89].map(at));
    }

    #[test]
    fn timers_fire_on_time_during_slews() {
        let mut random = Random::new(1);
        for fast_ppm in [-1_000, 0, 1_000].repeat(1_000) {
            let clock = ActorClock { skew_ms: 0, fast_ppm, slews: Slews::draw(at(1), &mut random) };
            let due = Moment::from_start(Duration::from_nanos(random.below(100_000_000_000)));
            let fired = clock.local(clock.global(due));
            assert!(fired >= due && fired.since(due).as_nanos() < 10, "{due:?}, {fired:?}: {clock:?}");
        }
    }
}
