//! [`SlewGuard`]: two clocks for leases that a time service can't slow down or speed up. Pure.
//!
//! chrony corrects the time by changing the speed of `CLOCK_BOOTTIME`: by up to a twelfth by default,
//! and a tenth at most. A holder would then rely on a lease of 30 s for 32.7 s. `CLOCK_MONOTONIC_RAW` is
//! never slewed, but it stands still while the machine sleeps. So the fast clock follows whichever of
//! the two is faster at the moment, and the slow clock follows the other.
//!
//! Both come from two sums: the time that the boot clock has *lost* against the raw clock, and the time it has
//! *gained*. The fast clock is the boot clock plus the losses. The slow clock is the boot clock minus the
//! gains. All numbers are nanoseconds.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// For this long after a comparison, only the boot clock is read. A slew adds at most 11 µs of error.
const COMPARISON_LASTS: u64 = 100_000;
/// A comparison that took longer was interrupted, and may have missed that much. It is not reused.
const COMPARISON_TAKES: u64 = 10_000;
/// A slew delays a timer of this length by about 2 ms at most, which is not worth another wake-up.
const SHORT_TIMER: Duration = Duration::from_millis(20);

/// The kernel's clocks.
pub(crate) trait KernelClocks {
    /// `CLOCK_BOOTTIME`.
    fn boot(&self) -> u64;
    /// `CLOCK_MONOTONIC_RAW`.
    fn raw(&self) -> u64;
}

/// Needs no lock: each thread computes lower bounds of the two sums, and the highest bound stays.
pub(crate) struct SlewGuard<K> {
    kernel: K,
    lost: AtomicU64,
    gained: AtomicU64,
    /// The time of the boot clock from which the clocks have to be compared again.
    compare_at: AtomicU64,
    latest_slow: AtomicU64,
}

struct Reading {
    boot: u64,
    lost: u64,
    gained: u64,
}

impl<K: KernelClocks> SlewGuard<K> {
    pub(crate) const fn new(kernel: K) -> Self {
        Self {
            kernel,
            lost: AtomicU64::new(0),
            gained: AtomicU64::new(0),
            compare_at: AtomicU64::new(0),
            latest_slow: AtomicU64::new(0),
        }
    }

    /// Never runs slower than either clock.
    pub(crate) fn fast(&self) -> u64 {
        let Reading { boot, lost, .. } = self.read();
        boot + lost
    }

    /// Never runs faster than either clock.
    pub(crate) fn slow(&self) -> u64 {
        let Reading { boot, gained, .. } = self.read();
        // A comparison takes back what the boot clock has gained since the previous one.
        let slow = boot.saturating_sub(gained);
        self.latest_slow.fetch_max(slow, SeqCst).max(slow)
    }

    /// The times of the boot clock and the raw clock at this time of the fast clock, if neither falls behind.
    pub(crate) fn export(&self, fast: u64) -> [u64; 2] {
        let Reading { lost, gained, .. } = self.read();
        [fast.saturating_sub(lost), fast.saturating_sub(gained)]
    }

    /// The time of the fast clock at which the first of the two clocks reaches its number.
    pub(crate) fn import(&self, [boot, raw]: [u64; 2]) -> u64 {
        let Reading { lost, gained, .. } = self.read();
        boot.saturating_add(lost).min(raw.saturating_add(gained))
    }

    fn read(&self) -> Reading {
        // The order matters. The sums must be at least as new as `compare_at`, and older than the readings.
        let compare_at = self.compare_at.load(SeqCst);
        let (lost, gained) = (self.lost.load(SeqCst), self.gained.load(SeqCst));
        let boot = self.kernel.boot();
        if boot < compare_at { Reading { boot, lost, gained } } else { self.compare(lost, gained) }
    }

    fn compare(&self, lost: u64, gained: u64) -> Reading {
        // When the boot clock was read, the raw clock was between `before` and `after`. Only a difference
        // beyond that range counts. Otherwise the time between the reads would add up in both sums.
        let before = self.kernel.raw();
        let boot = self.kernel.boot();
        let after = self.kernel.raw();
        let reading = Reading {
            boot,
            lost: lost.max((before + gained).saturating_sub(boot)),
            gained: gained.max((boot + lost).saturating_sub(after)),
        };
        self.lost.fetch_max(reading.lost, SeqCst);
        self.gained.fetch_max(reading.gained, SeqCst);
        if after.saturating_sub(before) <= COMPARISON_TAKES {
            self.compare_at.fetch_max(boot + COMPARISON_LASTS, SeqCst);
        }
        reading
    }
}

/// How long to set a kernel timer for a moment that is `left` away. Timers are slewed, too, so this is a
/// tenth less. Read the clock when the timer ends, and set another for the rest.
pub fn timer_length(left: Duration) -> Duration {
    if left <= SHORT_TIMER { left } else { left - left / 10 }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::{Cell, RefCell};
    use std::collections::VecDeque;

    use super::*;

    const MS: u64 = 1_000_000;
    pub(crate) const SECOND: u64 = 1_000 * MS;
    /// The error that both clocks may have over any interval.
    const ERROR: u64 = 25_000;

    pub(crate) struct Machine {
        boot: Cell<u64>,
        raw: Cell<u64>,
        /// The speed of the boot clock, in sixtieths.
        speed: Cell<u64>,
        /// The time that passes before each of the next reads.
        delays: RefCell<VecDeque<u64>>,
    }

    impl Machine {
        pub(crate) fn new(speed: u64) -> Self {
            let boot = Cell::new(900 * SECOND);
            let raw = Cell::new(700 * SECOND);
            Self { boot, raw, speed: Cell::new(speed), delays: RefCell::default() }
        }

        fn run(&self, nanos: u64) {
            self.raw.set(self.raw.get() + nanos);
            self.boot.set(self.boot.get() + nanos * self.speed.get() / 60);
        }

        pub(crate) fn run_timer(&self, length: Duration) {
            self.run((u64::try_from(length.as_nanos()).unwrap() * 60).div_ceil(self.speed.get()));
        }

        fn suspend(&self, nanos: u64) {
            self.boot.set(self.boot.get() + nanos);
        }

        fn read(&self, clock: &Cell<u64>) -> u64 {
            self.run(self.delays.borrow_mut().pop_front().unwrap_or(0));
            clock.get()
        }
    }

    impl KernelClocks for &Machine {
        fn boot(&self) -> u64 {
            self.read(&self.boot)
        }

        fn raw(&self) -> u64 {
            self.read(&self.raw)
        }
    }

    /// Checks how far the fast and the slow clock advance during `events`.
    #[track_caller]
    fn assert_advance(guard: &SlewGuard<&Machine>, expected: [u64; 2], events: impl FnOnce()) {
        let (fast, slow) = (guard.fast(), guard.slow());
        events();
        let found = [guard.fast() - fast, guard.slow() - slow];
        let is_close = found.iter().zip(expected).all(|(found, expected)| found.abs_diff(expected) <= ERROR);
        assert!(is_close, "the fast and the slow clock advanced by {found:?}, not by {expected:?}");
    }

    #[test]
    fn slews_in_both_directions_move_only_one_clock() {
        for (speed, fast, slow) in [(55, 60, 55), (60, 60, 60), (65, 65, 60)] {
            let machine = Machine::new(speed);
            assert_advance(&SlewGuard::new(&machine), [fast * SECOND, slow * SECOND], || {
                machine.run(60 * SECOND)
            });
        }
    }

    #[test]
    fn earlier_slew_does_not_hide_opposite_one() {
        let machine = Machine::new(60);
        let guard = SlewGuard::new(&machine);
        for (speed, fast, slow) in [(65, 65, 60), (55, 60, 55), (55, 60, 55), (65, 65, 60)] {
            machine.speed.set(speed);
            assert_advance(&guard, [fast * SECOND, slow * SECOND], || machine.run(60 * SECOND));
        }
    }

    #[test]
    fn only_fast_clock_counts_suspend() {
        let machine = Machine::new(55);
        let guard = SlewGuard::new(&machine);
        assert_advance(&guard, [3_600 * SECOND, 0], || machine.suspend(3_600 * SECOND));
        assert_advance(&guard, [60 * SECOND, 55 * SECOND], || machine.run(60 * SECOND));
    }

    #[test]
    fn frequent_readings_follow_slew_and_never_go_back() {
        for (speed, fast, slow) in [(54, 60, 54), (66, 66, 60)] {
            let machine = Machine::new(speed);
            let guard = SlewGuard::new(&machine);
            assert_advance(&guard, [fast * MS, slow * MS], || {
                for _ in 0..20_000 {
                    let before = (guard.fast(), guard.slow());
                    machine.run(3_000);
                    assert!(guard.fast() >= before.0 && guard.slow() >= before.1, "a clock went back");
                }
            });
        }
    }

    #[test]
    fn time_between_reads_does_not_add_up() {
        let machine = Machine::new(60);
        let guard = SlewGuard::new(&machine);
        let delays = (0..400_000).map(|read: u64| 20 + read * read % 1_009 + read % 997 / 996 * MS);
        let sum = delays.clone().sum();
        assert_advance(&guard, [sum, sum], || {
            machine.delays.borrow_mut().extend(delays);
            while !machine.delays.borrow().is_empty() {
                guard.fast();
                guard.slow();
            }
        });
    }

    #[test]
    fn preemption_between_reads_leaves_no_error() {
        for (speed, fast, slow) in [(55, 66_000, 60_500), (60, 66_000, 66_000), (65, 71_500, 66_000)] {
            for reads_before in 0..4 {
                let machine = Machine::new(speed);
                let guard = SlewGuard::new(&machine);
                assert_advance(&guard, [fast * MS, slow * MS], || {
                    let start = guard.fast();
                    machine.run(60 * SECOND);
                    machine
                        .delays
                        .borrow_mut()
                        .extend([0].repeat(reads_before).into_iter().chain([6 * SECOND]));
                    let passed = guard.fast() - start;
                    assert!(
                        (60 * SECOND..=fast * MS).contains(&passed),
                        "{passed} is not a time during the call"
                    );
                });
            }
        }
    }

    #[test]
    fn deadline_means_same_in_process_with_another_history() {
        for (speed, expected) in [(55, 18_000), (60, 18_000), (65, 17_000)] {
            let machine = Machine::new(55);
            let sender = SlewGuard::new(&machine);
            sender.fast();
            machine.run(600 * SECOND);
            let deadline = sender.export(sender.fast() + 30 * SECOND);
            machine.speed.set(speed);
            machine.run(12 * SECOND);
            let receiver = SlewGuard::new(&machine);
            assert_eq!(receiver.import(deadline) - receiver.fast(), expected * MS, "speed {speed}");
        }
    }
}
