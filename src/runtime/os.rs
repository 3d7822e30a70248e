//! The kernel's clocks on each system.

use super::slew::KernelClocks;

pub(crate) struct Kernel;

impl KernelClocks for Kernel {
    fn boot(&self) -> u64 {
        nanos(clocks::read(clocks::BOOT))
    }

    fn raw(&self) -> u64 {
        nanos(clocks::read(clocks::RAW))
    }
}

fn nanos((seconds, nanos): (i64, i64)) -> u64 {
    u64::try_from(seconds * 1_000_000_000 + nanos).expect("the time since boot is not negative")
}

#[cfg(not(target_os = "macos"))]
mod clocks {
    use rustix::time::{ClockId, clock_gettime};

    pub const BOOT: ClockId = ClockId::Boottime;
    pub const RAW: ClockId = ClockId::MonotonicRaw;

    pub fn read(clock: ClockId) -> (i64, i64) {
        let time = clock_gettime(clock);
        (time.tv_sec, time.tv_nsec)
    }
}

/// The names mean other things than on Linux; see `gen/clock_gettime.c` in Apple's Libc. `CLOCK_MONOTONIC` has only
/// microseconds, and the slew guard would add up its roundings.
#[cfg(target_os = "macos")]
mod clocks {
    use nix::time::ClockId;

    /// `mach_continuous_time`, which counts sleep.
    pub const BOOT: ClockId = ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);
    /// `mach_absolute_time`, which does not. Neither is slewed.
    pub const RAW: ClockId = ClockId::from_raw(nix::libc::CLOCK_UPTIME_RAW);

    pub fn read(clock: ClockId) -> (i64, i64) {
        let time = clock.now().expect("macOS has these clocks since 10.12");
        (time.tv_sec(), time.tv_nsec())
    }
}
