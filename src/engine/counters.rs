//! Counters, gauges and histograms of one daemon: plain atomic numbers.
//!
//! Other modules write them and never read them, and nothing here reads a clock or draws a random
//! number. So counting can't change what the daemon does, nor the course of a simulation. There is
//! no global state: each [`Cluster`](crate::consensus::Cluster) has its own [`Meter`].
//! Nothing is counted by the name of a lock, queue or key, so the memory stays constant.
//! The daemon's console publishes them as metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::types::kind::{
    KIND_GROUP, KIND_ITEM, KIND_KEY, KIND_LIMITER, KIND_LOCK, KIND_QUEUE, KIND_SCHEDULE,
};

/// Upper bounds of the buckets in microseconds: from a round trip inside one machine to the default
/// maximum of a lease.
const MICROSECONDS: [u64; 16] = [
    250,
    500,
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    10_000_000,
    60_000_000,
    300_000_000,
];
/// Upper bounds of the buckets. A batch or a round has at most 128 entries.
const SIZES: [u64; 8] = [1, 2, 4, 8, 16, 32, 64, 128];

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    pub fn inc(&self) {
        self.add(1);
    }

    /// Adds `more`.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// The current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that goes up and down, such as open streams.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Adds one until the returned guard is dropped.
    pub fn enter(&self) -> GaugeGuard<'_> {
        self.inc();
        GaugeGuard(self)
    }

    /// Adds one. [`Self::dec`] must follow.
    pub fn inc(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Subtracts one.
    pub fn dec(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    /// The current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts as one in its [`Gauge`] until it is dropped.
#[derive(Debug)]
pub struct GaugeGuard<'a>(&'a Gauge);

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// The distribution of durations.
#[derive(Debug, Default)]
pub struct DurationHistogram(Histogram<16>);

impl DurationHistogram {
    /// Records one duration.
    pub fn observe_duration(&self, length: Duration) {
        self.0.add(&MICROSECONDS, u64::try_from(length.as_micros()).unwrap_or(u64::MAX));
    }

    /// The current buckets, in seconds.
    pub fn snapshot(&self) -> HistogramSnapshot {
        self.0.snapshot(&MICROSECONDS, 1e-6)
    }
}

/// The distribution of sizes, such as operations per batch.
#[derive(Debug, Default)]
pub struct SizeHistogram(Histogram<8>);

impl SizeHistogram {
    /// Records one size.
    pub fn observe(&self, count: usize) {
        self.0.add(&SIZES, count as u64);
    }

    /// The current buckets.
    pub fn snapshot(&self) -> HistogramSnapshot {
        self.0.snapshot(&SIZES, 1.0)
    }
}

#[derive(Debug)]
struct Histogram<const N: usize> {
    buckets: [Counter; N],
    /// Values above the last bound.
    beyond: Counter,
    sum: Counter,
}

impl<const N: usize> Default for Histogram<N> {
    fn default() -> Self {
        Self {
            buckets: std::array::from_fn(|_| Counter::default()),
            beyond: Counter::default(),
            sum: Counter::default(),
        }
    }
}

impl<const N: usize> Histogram<N> {
    fn add(&self, bounds: &[u64; N], value: u64) {
        let bucket = bounds.iter().position(|bound| value <= *bound);
        bucket.map_or(&self.beyond, |bucket| &self.buckets[bucket]).inc();
        self.sum.add(value);
    }

    fn snapshot(&self, bounds: &[u64; N], unit: f64) -> HistogramSnapshot {
        let bounds = bounds.iter().map(|bound| *bound as f64 * unit).chain([f64::INFINITY]);
        let counts = self.buckets.iter().chain([&self.beyond]).map(Counter::get);
        HistogramSnapshot { buckets: bounds.zip(counts).collect(), sum: self.sum.get() as f64 * unit }
    }
}

/// A histogram at one moment. A value that is recorded at the same time may be in the buckets and
/// not yet in the sum.
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bound of each bucket, and the number of values in this bucket alone (not cumulative).
    pub buckets: Vec<(f64, u64)>,
    /// Sum of all values.
    pub sum: f64,
}

impl HistogramSnapshot {
    /// Number of values.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }
}

/// All counters of one daemon, except for gRPC calls and for those that each node's queue has
/// itself ([`NodeMeter`]).
#[derive(Debug, Default)]
pub struct Meter {
    /// Registers by kind.
    pub kinds: Kinds,
    /// Refusals by nodes that had promised a higher ballot to another daemon.
    pub conflicts: Counter,
    /// Changes that were refused because they would break an invariant.
    pub violations: Counter,
    /// Locks and their leases.
    pub locks: LockMeter,
    /// Queue items and their leases.
    pub queues: QueueMeter,
    /// Joins, repair, anti-entropy and garbage collection.
    pub maintenance: MaintenanceMeter,
}

/// The counters for each kind of register.
#[derive(Debug)]
pub struct Kinds {
    known: [(char, &'static str, KindMeter); 7],
    /// For kinds that only tests use. Not published.
    other: KindMeter,
}

impl Default for Kinds {
    fn default() -> Self {
        let names = [
            (KIND_LOCK, "lock"),
            (KIND_ITEM, "item"),
            (KIND_KEY, "key"),
            (KIND_QUEUE, "queue"),
            (KIND_GROUP, "group"),
            (KIND_LIMITER, "limiter"),
            (KIND_SCHEDULE, "schedule"),
        ];
        let known = names.map(|(letter, name)| (letter, name, KindMeter::default()));
        Self { known, other: KindMeter::default() }
    }
}

impl Kinds {
    /// The counters for the kind with this letter.
    pub fn of(&self, letter: char) -> &KindMeter {
        let known = self.known.iter().find(|(known, ..)| *known == letter);
        known.map_or(&self.other, |(.., meter)| meter)
    }

    /// The published kinds by name.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &KindMeter)> {
        self.known.iter().map(|(_, name, meter)| (*name, meter))
    }
}

/// Counts what happens to registers of one kind.
#[derive(Debug, Default)]
pub struct KindMeter {
    /// Durations of rounds.
    pub rounds: DurationHistogram,
    /// Number of changes per round.
    pub changes: SizeHistogram,
    /// Rounds that had a promise already and skipped the prepare phase.
    pub warm: Counter,
    /// Durations of reads that found a quorum.
    pub reads: DurationHistogram,
    /// Changes by outcome.
    pub outcomes: ChangeOutcomes,
}

/// Changes by outcome.
#[derive(Debug, Default)]
pub struct ChangeOutcomes {
    /// A quorum agreed, even if the value stayed the same.
    pub done: Counter,
    /// There was no quorum, and the change was certainly not applied.
    pub no_quorum: Counter,
    /// It is unknown whether the change was applied.
    pub unknown: Counter,
    /// The change was refused for another reason.
    pub refused: Counter,
}

/// Counts leases of locks or of items.
#[derive(Debug, Default)]
pub struct LeaseMeter {
    /// New leases.
    pub granted: Counter,
    /// Extensions.
    pub extended: Counter,
    /// Leases that their holder ended: released, acked or nacked.
    pub ended: Counter,
    /// Leases that were already lost when the holder wanted to extend or end them: another client
    /// got the lock or item, or the lease had been ended.
    pub taken: Counter,
    /// Leases that expired although a stream was extending them.
    pub expired: Counter,
}

/// Counts what happens to locks.
#[derive(Debug, Default)]
pub struct LockMeter {
    /// Leases of locks.
    pub leases: LeaseMeter,
    /// Acquires that failed because another client held the lock for the whole wait.
    pub contended: Counter,
    /// Leases that an operator ended by force.
    pub forced: Counter,
    /// Waiting times for locks.
    pub waits: Waits,
    /// `Hold` streams that extend a lease.
    pub holds: Gauge,
    /// Extensions for a stream that failed while the lease was still valid.
    pub jeopardies: Counter,
}

/// Counts what happens to queue items.
#[derive(Debug, Default)]
pub struct QueueMeter {
    /// Leases of items.
    pub leases: LeaseMeter,
    /// New items.
    pub put: Counter,
    /// Puts of an item that already existed.
    pub duplicates: Counter,
    /// Acked items.
    pub acked: Counter,
    /// Items that were nacked and will be delivered again.
    pub nacked: Counter,
    /// Items that were moved to the dead-letter state after their last attempt.
    pub buried: Counter,
    /// Items that were removed because no consumer got them in time.
    pub expired: Counter,
    /// Leased items that were returned because the consumer had left.
    pub returned: Counter,
    /// Effects of acks and schedules that this daemon has carried out.
    pub effects_applied: Counter,
    /// Increments that had become impossible after their ack.
    pub effects_refused: Counter,
    /// Nacks that lost their details or the end of their reason, because the nodes were full.
    pub details_dropped: Counter,
    /// Occurrences of schedules that were on time.
    pub occurrences_put: Counter,
    /// Times that a schedule had missed one or more occurrences.
    pub occurrences_missed: Counter,
    /// Occurrences that were on time, but put nothing because the last item was unfinished.
    pub occurrences_overlapping: Counter,
    /// Chores that failed and will be tried again.
    pub chores_failed: Counter,
    /// Times that consumers had to wait because of the limits of a queue.
    pub limited: Counter,
    /// Calls and streams that wait for items.
    pub waiters: Gauge,
    /// Waiting times for items.
    pub waits: Waits,
}

/// Waiting times by outcome.
#[derive(Debug, Default)]
pub struct Waits {
    /// The caller got the lock or item.
    pub served: DurationHistogram,
    /// The caller's time limit passed.
    pub timed_out: DurationHistogram,
    /// The call failed.
    pub failed: DurationHistogram,
}

/// Counts the work that keeps nodes consistent.
#[derive(Debug, Default)]
pub struct MaintenanceMeter {
    /// Joins that this daemon started.
    pub joins_begun: Counter,
    /// Joins that made the node a member again.
    pub joins_done: Counter,
    /// Joins that failed and are started again.
    pub joins_failed: Counter,
    /// Records copied to joining nodes, counted once for each source node.
    pub join_records: Counter,
    /// Registers repaired on nodes that had missed a change.
    pub repaired: Counter,
    /// Completed anti-entropy scans of all registers on the nodes.
    pub walks: Counter,
    /// Registers read by anti-entropy, counted once for each node that has them.
    pub compared: Counter,
    /// Registers that differed between nodes and were repaired.
    pub mended: Counter,
    /// Registers from which expired entries were removed.
    pub swept: Counter,
    /// Empty registers that were deleted.
    pub forgotten: Counter,
}

/// Counts the batches sent to one node.
#[derive(Debug, Default)]
pub struct NodeMeter {
    /// Durations of batches that were answered, or given up after a stall.
    pub batches: DurationHistogram,
    /// [Stalls](crate::node::stalls).
    pub stalls: Counter,
    /// Number of operations per batch.
    pub operations: SizeHistogram,
    /// Answered operations.
    pub answered: Counter,
    /// Operations that the node refused because it has another member list.
    pub gated: Counter,
    /// Operations that were not sent, or were refused with the whole batch.
    pub unsent: Counter,
    /// Operations that were sent and not answered.
    pub lost: Counter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_fall_into_the_first_fitting_bucket() {
        let sizes = SizeHistogram::default();
        for size in [0, 1, 2, 3, 128, 129, 1_000_000] {
            sizes.observe(size);
        }
        let snapshot = sizes.snapshot();
        let counts: Vec<u64> = snapshot.buckets.iter().map(|(_, count)| *count).collect();
        assert_eq!(counts, [2, 1, 1, 0, 0, 0, 0, 1, 2]);
        assert_eq!((snapshot.count(), snapshot.sum), (7, 1_000_263.0));
    }

    #[test]
    fn durations_are_published_in_seconds() {
        let times = DurationHistogram::default();
        times.observe_duration(Duration::from_micros(250));
        times.observe_duration(Duration::from_millis(3));
        times.observe_duration(Duration::from_secs(301));
        let snapshot = times.snapshot();
        let used: Vec<f64> =
            snapshot.buckets.iter().filter(|(_, count)| *count > 0).map(|(bound, _)| *bound).collect();
        assert_eq!(used, [0.00025, 0.005, f64::INFINITY]);
        assert!((snapshot.sum - 301.00325).abs() < 1e-6);
        assert!(MICROSECONDS.is_sorted() && SIZES.is_sorted());
    }

    #[test]
    fn gauge_falls_when_guards_are_dropped() {
        let gauge = Gauge::default();
        let first = gauge.enter();
        let second = gauge.enter();
        drop(first);
        assert_eq!(gauge.get(), 1);
        drop(second);
        assert_eq!(gauge.get(), 0);
    }
}
