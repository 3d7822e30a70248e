//! The counters of a load test.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

/// Latencies are kept in microseconds, up to an hour, with three significant digits.
const LATENCY_MAX_US: u64 = 3_600_000_000;
const DIGITS: u8 = 3;

/// Counts the calls of all callers.
pub(super) struct Tally(Mutex<Counts>);

struct Counts {
    done: u64,
    failed: BTreeMap<String, u64>,
    missed: u64,
    longest_gap: Duration,
    latency: Histogram<u64>,
    /// Latencies since the last progress report.
    recent: Histogram<u64>,
    /// Failures since the last progress report.
    recently_failed: u64,
}

/// The figures since the previous progress report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Progress {
    /// Time since measuring began.
    pub elapsed: Duration,
    /// Successful calls per second.
    pub per_second: f64,
    /// Failed calls.
    pub failed: u64,
    /// Median latency of successful calls.
    pub p50: Duration,
    /// 99th percentile of the latency of successful calls.
    pub p99: Duration,
}

/// The result of a load test.
#[derive(Clone, Debug)]
pub struct LoadReport {
    /// How long the test measured.
    pub duration: Duration,
    /// Successful calls.
    pub done: u64,
    /// Failed calls, by error text.
    pub failed: BTreeMap<String, u64>,
    /// Calls that were due but could not be sent before the end. Always 0 without a rate.
    pub missed: u64,
    /// The longest time in which one caller had no successful call.
    pub longest_gap: Duration,
    latency: Histogram<u64>,
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_US, DIGITS).expect("the bounds are valid")
}

impl Default for Tally {
    fn default() -> Self {
        Self(Mutex::new(Counts {
            done: 0,
            failed: BTreeMap::new(),
            missed: 0,
            longest_gap: Duration::ZERO,
            latency: histogram(),
            recent: histogram(),
            recently_failed: 0,
        }))
    }
}

impl Tally {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }

    /// Counts one call. Only successful calls enter the latency histogram.
    pub(super) fn count(&self, took: Duration, result: Result<(), String>) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let mut counts = self.counts();
        match result {
            Ok(()) => {
                counts.done += 1;
                counts.latency.saturating_record(micros);
                counts.recent.saturating_record(micros);
            }
            Err(why) => {
                counts.recently_failed += 1;
                *counts.failed.entry(why).or_default() += 1;
            }
        }
    }

    /// Notes the time since a caller's last successful call.
    pub(super) fn gap(&self, length: Duration) {
        let longest = &mut self.counts().longest_gap;
        *longest = length.max(*longest);
    }

    pub(super) fn missed(&self, calls: u64) {
        self.counts().missed += calls;
    }

    /// Returns the figures of the last `interval` and starts a new one.
    pub(super) fn progress(&self, elapsed: Duration, interval: Duration) -> Progress {
        let mut counts = self.counts();
        let progress = Progress {
            elapsed,
            per_second: counts.recent.len() as f64 / interval.as_secs_f64(),
            failed: counts.recently_failed,
            p50: quantile(&counts.recent, 0.5),
            p99: quantile(&counts.recent, 0.99),
        };
        counts.recent.reset();
        counts.recently_failed = 0;
        progress
    }

    pub(super) fn report(&self, duration: Duration) -> LoadReport {
        let counts = self.counts();
        LoadReport {
            duration,
            done: counts.done,
            failed: counts.failed.clone(),
            missed: counts.missed,
            longest_gap: counts.longest_gap,
            latency: counts.latency.clone(),
        }
    }
}

impl LoadReport {
    /// Successful calls per second.
    pub fn per_second(&self) -> f64 {
        self.done as f64 / self.duration.as_secs_f64()
    }

    /// The number of failed calls.
    pub fn failures(&self) -> u64 {
        self.failed.values().sum()
    }

    /// A quantile of the latency of successful calls: `quantile(0.99)` is the 99th percentile. 0
    /// without any calls.
    pub fn quantile(&self, part: f64) -> Duration {
        quantile(&self.latency, part)
    }

    /// The latency of the slowest successful call.
    pub fn slowest(&self) -> Duration {
        Duration::from_micros(self.latency.max())
    }

    /// The mean latency of successful calls.
    pub fn mean(&self) -> Duration {
        Duration::from_secs_f64(self.latency.mean() / 1e6)
    }
}

fn quantile(latency: &Histogram<u64>, part: f64) -> Duration {
    Duration::from_micros(latency.value_at_quantile(part).min(latency.max()))
}
