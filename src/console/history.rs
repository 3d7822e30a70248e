//! [`History`]: the last hour of calls and queues, for the charts.
//!
//! The daemon counts calls anyway, so a sample of these counters costs nothing that matters. It is
//! taken every 15 seconds. The sizes of queues are on the nodes, so they are noted only when a page
//! or a scrape has read them. Without viewers they cost nothing.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;

use crate::queue::QueueView;
use crate::runtime::Moment;
use crate::telemetry::calls::CallMeter;
use crate::types::ids::QueueName;

/// Time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_secs(15);
/// How long samples are kept.
pub(super) const SPAN: Duration = Duration::from_secs(3_600);
/// The most samples that are kept of one thing.
const SAMPLES_MAX: usize = 241;
/// The period of the current figures, in samples.
const RECENT: usize = 4;
/// The most queues that have a history. The oldest samples go first.
const QUEUES_MAX: usize = 2_000;

/// The call counters at one moment.
#[derive(Clone, Debug)]
struct CallSample {
    at: Moment,
    /// Upper bounds of the buckets, in seconds.
    bounds: Vec<f64>,
    /// Finished calls, without streams.
    count: u64,
    /// The same by duration, without methods that may wait: an idle worker is no slow call.
    buckets: Vec<u64>,
    /// Failed calls and streams by reason, in the order of `ReasonMeter::all`.
    reasons: Vec<u64>,
}

/// Calls between two samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct CallFigures {
    /// At the end of the period.
    pub at: Moment,
    pub per_second: f64,
    /// In seconds; `None` without calls.
    pub median: Option<f64>,
    /// In seconds; `None` without calls.
    pub p99: Option<f64>,
}

/// A queue at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct QueueSample {
    pub at: Moment,
    pub ready: u64,
    pub delayed: u64,
    pub leased: u64,
    pub dead: u64,
    /// Done items per second.
    pub done_rate: f64,
}

/// Samples of the last hour.
#[derive(Default)]
pub(super) struct History {
    calls: Mutex<VecDeque<CallSample>>,
    queues: Mutex<BTreeMap<QueueName, VecDeque<QueueSample>>>,
}

impl History {
    /// Adds a sample of the call counters.
    pub fn note_calls(&self, calls: &CallMeter, now: Moment) {
        let mut bounds = Vec::new();
        let mut buckets = Vec::new();
        let mut count = 0;
        for method in calls.all().filter(|method| !method.streams) {
            let shown = method.times.snapshot();
            count += shown.buckets.iter().map(|(_, count)| count).sum::<u64>();
            if method.waits {
                continue;
            }
            bounds = shown.buckets.iter().map(|(bound, _)| *bound).collect();
            buckets.resize(bounds.len(), 0);
            buckets.iter_mut().zip(&shown.buckets).for_each(|(sum, (_, count))| *sum += count);
        }
        let reasons = calls.reasons.all().map(|(_, count)| count).collect();
        push(&mut self.calls.lock(), CallSample { at: now, bounds, count, buckets, reasons });
    }

    /// Calls in each interval.
    pub fn calls(&self) -> Vec<CallFigures> {
        let samples = self.calls.lock();
        let pairs = samples.iter().zip(samples.iter().skip(1));
        pairs.map(|(one, next)| figures(one, next)).collect()
    }

    /// Calls in the last minute; `None` before the second sample.
    pub fn recent_calls(&self) -> Option<CallFigures> {
        let samples = self.calls.lock();
        let last = samples.back()?;
        let first = samples.get(samples.len().saturating_sub(RECENT + 1))?;
        (first.at < last.at).then(|| figures(first, last))
    }

    /// How often each reason occurred in the last hour.
    pub fn errors(&self, calls: &CallMeter) -> Vec<(&'static str, u64)> {
        let samples = self.calls.lock();
        let first = samples.front();
        let before = |at: usize| first.and_then(|first| first.reasons.get(at)).copied().unwrap_or(0);
        let counts = calls.reasons.all().enumerate().map(|(at, (name, count))| (name, count - before(at)));
        let mut errors: Vec<_> = counts.filter(|(_, count)| *count > 0).collect();
        errors.sort_by_key(|(name, count)| (std::cmp::Reverse(*count), *name));
        errors
    }

    /// Notes the size of a queue, unless the last note is recent.
    pub fn note_queue(&self, view: &QueueView, now: Moment) {
        let mut queues = self.queues.lock();
        if queues.len() >= QUEUES_MAX && !queues.contains_key(&view.queue) {
            queues.retain(|_, samples| samples.back().is_some_and(|last| now.since(last.at) < SPAN / 60));
        }
        let samples = queues.entry(view.queue.clone()).or_default();
        // Somewhat less than the interval, because scrapes and pages come with a jitter.
        if samples.back().is_some_and(|last| now.since(last.at) < INTERVAL / 2) {
            samples.pop_back();
        }
        let counts = view.counts;
        let sample = QueueSample {
            at: now,
            ready: counts.ready,
            delayed: counts.delayed,
            leased: counts.leased,
            dead: counts.dead,
            done_rate: view.done_rate.unwrap_or(0.0),
        };
        push(samples, sample);
    }

    /// The samples of a queue, the oldest first.
    pub fn queue(&self, queue: &QueueName) -> Vec<QueueSample> {
        self.queues.lock().get(queue).map_or_else(Vec::new, |samples| samples.iter().copied().collect())
    }
}

fn push<T>(samples: &mut VecDeque<T>, sample: T) {
    if samples.len() >= SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back(sample);
}

fn figures(first: &CallSample, last: &CallSample) -> CallFigures {
    let counts: Vec<u64> = last
        .buckets
        .iter()
        .enumerate()
        .map(|(at, count)| count - first.buckets.get(at).copied().unwrap_or(0))
        .collect();
    let seconds = last.at.since(first.at).as_secs_f64();
    CallFigures {
        at: last.at,
        per_second: (last.count - first.count) as f64 / seconds.max(0.001),
        median: quantile(&counts, &last.bounds, 0.5),
        p99: quantile(&counts, &last.bounds, 0.99),
    }
}

/// The duration that this share of the calls did not exceed, by linear interpolation within its
/// bucket.
fn quantile(counts: &[u64], bounds: &[f64], share: f64) -> Option<f64> {
    let total: u64 = counts.iter().sum();
    let wanted = total as f64 * share;
    let mut below = 0.0;
    let mut lower = 0.0;
    for (count, upper) in counts.iter().zip(bounds) {
        let within = *count as f64;
        if within > 0.0 && below + within >= wanted {
            // The last bucket has no upper bound.
            let upper = if upper.is_finite() { *upper } else { lower };
            return Some(lower + (upper - lower) * (wanted - below) / within);
        }
        below += within;
        lower = *upper;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::{QueueCounts, QueueOptions};

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    const BOUNDS: [f64; 3] = [0.001, 0.01, f64::INFINITY];

    #[test]
    fn quantiles_are_interpolated() {
        for (counts, share, expected) in [
            ([0, 0, 0], 0.5, None),
            ([10, 0, 0], 0.5, Some(0.0005)),
            ([10, 10, 0], 0.75, Some(0.0055)),
            ([10, 0, 10], 0.99, Some(0.01)),
        ] {
            let found = quantile(&counts, &BOUNDS, share);
            let is_same = match (found, expected) {
                (Some(found), Some(expected)) => (found - expected).abs() < 1e-9,
                (None, None) => true,
                _ => false,
            };
            assert!(is_same, "{counts:?} {share}: {found:?}");
        }
    }

    #[test]
    fn calls_and_errors_count_from_the_first_sample() {
        let meter = CallMeter::of([("/a.B/C", false)], ["NO_QUORUM", "OTHER"]);
        let history = History::default();
        let call = |count: u64| {
            for _ in 0..count {
                meter.at("/a.B/C").began();
                meter.at("/a.B/C").ended(Some(0), Duration::from_micros(700));
            }
        };
        meter.reasons.count("NO_QUORUM");
        call(5);
        assert_eq!(history.recent_calls(), None);
        history.note_calls(&meter, at(0));
        assert_eq!(history.recent_calls(), None);
        call(30);
        meter.reasons.count("OTHER");
        history.note_calls(&meter, at(15));
        let recent = history.recent_calls().unwrap();
        assert_eq!(recent.per_second, 2.0);
        assert!((0.0005..=0.001).contains(&recent.median.unwrap()), "{recent:?}");
        assert_eq!(history.calls(), [recent]);
        assert_eq!(history.errors(&meter), [("OTHER", 1)]);
    }

    #[test]
    fn waiting_calls_count_but_have_no_time() {
        let meter =
            CallMeter::of([("/a.B/Reserve", false), ("/a.B/Ack", false)], []).with_waiting(["/a.B/Reserve"]);
        let history = History::default();
        history.note_calls(&meter, at(0));
        for (method, ms) in [(meter.at("/a.B/Reserve"), 10_000), (meter.at("/a.B/Ack"), 1)] {
            method.began();
            method.ended(Some(0), Duration::from_millis(ms));
        }
        history.note_calls(&meter, at(1));
        let recent = history.recent_calls().unwrap();
        assert!(recent.per_second == 2.0 && recent.p99.unwrap() < 0.01, "{recent:?}");
    }

    #[test]
    fn queue_is_sampled_once_per_interval() {
        let history = History::default();
        let view = |ready| QueueView {
            queue: QueueName::parse("mail").unwrap(),
            options: QueueOptions::default(),
            counts: QueueCounts { ready, ..QueueCounts::default() },
            oldest_ready_age: None,
            oldest_blocked_age: None,
            bytes: 0,
            done_rate: None,
        };
        for (seconds, ready) in [(0, 1), (2, 2), (15, 3), (30, 4)] {
            history.note_queue(&view(ready), at(seconds));
        }
        let found: Vec<u64> = history.queue(&view(0).queue).iter().map(|sample| sample.ready).collect();
        assert_eq!(found, [2, 3, 4]);
        for seconds in 2..1_000 {
            history.note_queue(&view(0), at(15 * seconds));
        }
        assert_eq!(history.queue(&view(0).queue).len(), SAMPLES_MAX);
    }
}
