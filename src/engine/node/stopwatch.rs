//! [`Stopwatch`]: how old the stamps on one node are at least, by this daemon's monotonic clock. Pure.
//!
//! A node notes the time of a stamp by its wall clock, which may step. Its *steady time* is that clock
//! plus all its setbacks, so it only steps forward. The *offset* is the steady time minus this daemon's.
//! A checkpoint says that the offset has been at least so high since some moment. A stamp is from before
//! that moment, or its time shows at the latest when it was stored. "Leases and clocks" in
//! `docs/internals/protocol.md` has the reasons.
//!
//! All numbers are microseconds.

use std::sync::Arc;
use std::time::Duration;

use crate::runtime::{Moment, mutant};

/// Two clocks may drift apart by one part in this many. That is a little more than twice 0.1 %.
pub(super) const DRIFT_PARTS: i64 = 400;
/// A rise of the offset by less is not worth a checkpoint.
const RISE_MIN: i64 = 1_000;
/// The most checkpoints that are kept.
const CHECKPOINTS_MAX: usize = 16;
/// How often the checkpoints of other daemons are read.
const INHERIT_EVERY: i64 = 500_000;

/// A checkpoint as daemons exchange it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// How long ago its moment was.
    pub span: u64,
    /// The steady time that the node would show at the lowest offset since then.
    pub reached: u64,
}

/// A time in which a node can account for its setbacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// Changes if the steady time starts anew. Then no checkpoint holds.
    pub line: u64,
    /// Changes if a setback may have gone unnoticed. Then only the node's stored checkpoints hold.
    pub era: u64,
}

/// The state of the node's clock, from a reply of the script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The current period.
    pub period: Period,
    /// How far the clock has gone back on this line, in all.
    pub setback: u64,
    /// The checkpoints that a daemon has reported last, and the steady time of that report.
    pub inherited: Option<(u64, Vec<Checkpoint>)>,
}

/// The daemon's measurements of a node's clock, as sent in a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockExpectation {
    /// The period that the daemon knows.
    pub period: Period,
    /// The steady time has reached this. If the node shows less, its clock has gone back.
    pub lowest: u64,
    /// Whether the node should return its stored checkpoints.
    pub inherits: bool,
    /// The daemon's own checkpoints, if an operation may need them.
    pub checkpoints: Vec<Checkpoint>,
}

/// Turns ages by a node's wall clock into ages that are never too high. The default trusts that clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measure(Option<Arc<[Bound]>>);

/// A checkpoint at the moment of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bound {
    span: Duration,
    /// How much the wall clock may have gained within the span.
    gain: Duration,
}

impl Measure {
    /// How old a stamp is at least, if the node says `age`.
    pub fn at_least(&self, age: Duration) -> Duration {
        mutant!(LeasesByWallClock, return age);
        let Some(bounds) = &self.0 else { return age };
        bounds.iter().map(|bound| bound.span.min(age.saturating_sub(bound.gain))).max().unwrap_or_default()
    }
}

/// A checkpoint by this daemon's clock.
#[derive(Clone, Copy, Debug)]
struct Mark {
    since: i64,
    offset: i64,
}

/// What one daemon knows of the clock of one node.
#[derive(Debug, Default)]
pub struct Stopwatch {
    period: Period,
    setback: u64,
    /// The offset at the latest reply, at least.
    latest: Option<Mark>,
    /// The oldest first, with rising offsets.
    marks: Vec<Mark>,
    inherited_at: i64,
}

/// A moment in microseconds.
pub(super) fn micros(moment: Moment) -> i64 {
    signed(moment.since(Moment::ZERO).as_micros())
}

/// Numbers from a node may be damaged. With this limit, no sum of them overflows.
pub(super) fn signed(number: impl Into<u128>) -> i64 {
    number.into().min(1 << 58) as i64
}

fn unsigned(number: i64) -> u64 {
    number.max(0).cast_unsigned()
}

impl Stopwatch {
    /// What to tell the node in a batch that is sent now.
    pub fn expectation(&self, now: Moment, with_checkpoints: bool) -> ClockExpectation {
        let now = micros(now);
        let checkpoint = |mark: &Mark| Checkpoint {
            span: unsigned(now - mark.since),
            reached: unsigned(now + mark.offset),
        };
        ClockExpectation {
            period: self.period,
            lowest: self.offset_at(now).map_or(0, |offset| unsigned(now + offset)),
            inherits: now - self.inherited_at >= INHERIT_EVERY,
            checkpoints: self.marks.iter().filter(|_| with_checkpoints).map(checkpoint).collect(),
        }
    }

    /// Notes the reply to a batch that was sent at `sent`. The node's wall clock showed `node_us`.
    pub fn observe(&mut self, node_us: u64, reading: &ClockReading, sent: Moment, now: Moment) {
        let (sent, now) = (micros(sent), micros(now));
        if self.period != reading.period {
            *self = Self { period: reading.period, ..Self::default() };
        }
        self.setback = self.setback.max(reading.setback);
        let steady = signed(node_us) + signed(reading.setback);
        // A slow reply proves only a low offset. The one before is kept unless the reply contradicts it.
        let expected = self.offset_at(now).filter(|offset| *offset <= steady - sent);
        let offset = expected.unwrap_or(i64::MIN).max(steady - now);
        let latest = Mark { since: now, offset };
        self.latest = Some(latest);
        self.marks.iter_mut().for_each(|mark| mark.offset = mark.offset.min(offset));
        if self.marks.last().is_none_or(|last| offset >= last.offset + RISE_MIN) {
            self.marks.push(latest);
        }
        if let Some((reported, checkpoints)) = &reading.inherited {
            self.inherit(signed(*reported), checkpoints, latest);
        }
        self.thin_out(now);
    }

    /// The measure for ages in a reply that has just arrived, in which the wall clock showed `node_us`.
    pub fn measure(&self, node_us: u64, now: Moment) -> Measure {
        let (now, steady) = (micros(now), signed(node_us) + signed(self.setback));
        let length = |micros| Duration::from_micros(unsigned(micros));
        let bound =
            |mark: &Mark| Bound { span: length(now - mark.since), gain: length(steady - now - mark.offset) };
        Measure(Some(self.marks.iter().map(bound).collect()))
    }

    /// The lowest offset that drift explains.
    fn offset_at(&self, now: i64) -> Option<i64> {
        self.latest.map(|latest| latest.offset - (now - latest.since).max(0) / DRIFT_PARTS)
    }

    /// Adds the checkpoints of a report. Of the time since then, only what this daemon has measured counts.
    fn inherit(&mut self, reported: i64, checkpoints: &[Checkpoint], latest: Mark) {
        let now = latest.since;
        let measured = |mark: &Mark| (now - mark.since).min(now + mark.offset - reported);
        let passed = self.marks.iter().map(measured).max().unwrap_or(0).max(0);
        mutant!(AbsenceCounts, let passed = (now + latest.offset - reported).max(0));
        self.marks.extend(checkpoints.iter().map(|checkpoint| Mark {
            since: now - passed - signed(checkpoint.span),
            offset: (signed(checkpoint.reached).min(reported) + passed - now).min(latest.offset),
        }));
        self.marks.sort_by_key(|mark| (mark.since, -mark.offset));
        self.inherited_at = now;
    }

    /// Drops checkpoints that add nothing, and then those that add least in relation to their age.
    fn thin_out(&mut self, now: i64) {
        self.marks.dedup_by(|later, earlier| later.offset <= earlier.offset);
        while self.marks.len() > CHECKPOINTS_MAX {
            let loss = |at: &usize| {
                let [before, mark, after] = [at - 1, *at, at + 1].map(|at| self.marks[at]);
                let delay = (mark.offset - before.offset).min(after.since - mark.since);
                i128::from(delay) * 1_000_000 / i128::from(now - after.since + 1_000_000)
            };
            let least = (1..self.marks.len() - 1).min_by_key(loss).expect("there are more than two");
            self.marks.remove(least);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_790_000_000_000_000;
    const SECOND: u64 = 1_000_000;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    /// A reply without delay at this second, from a clock that is `ahead` seconds ahead.
    fn observe(watch: &mut Stopwatch, second: u64, ahead: u64, reading: &ClockReading) -> Measure {
        let node_us = NOON + (second + ahead) * SECOND - reading.setback;
        watch.observe(node_us, reading, at(second), at(second));
        watch.measure(node_us, at(second))
    }

    fn seconds(measure: &Measure, ages: [u64; 3]) -> [u64; 3] {
        ages.map(|age| measure.at_least(Duration::from_secs(age)).as_secs())
    }

    #[test]
    fn step_forward_does_not_count() {
        let (mut watch, reading) = (Stopwatch::default(), ClockReading::default());
        observe(&mut watch, 10, 0, &reading);
        assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 40, 90]), [5, 40, 40]);
        observe(&mut watch, 51, 22, &reading);
        assert_eq!(seconds(&observe(&mut watch, 55, 22, &reading), [3, 10, 30]), [3, 4, 8]);
    }

    #[test]
    fn setback_between_two_replies_counts_as_a_gain() {
        let mut watch = Stopwatch::default();
        observe(&mut watch, 10, 0, &ClockReading::default());
        let undone = ClockReading { setback: 5 * SECOND, ..ClockReading::default() };
        assert_eq!(seconds(&observe(&mut watch, 50, 5, &undone), [3, 10, 90]), [0, 5, 40]);
    }

    #[test]
    fn slow_reply_costs_only_the_allowance_for_drift() {
        let (mut watch, reading) = (Stopwatch::default(), ClockReading::default());
        observe(&mut watch, 10, 0, &reading);
        watch.observe(NOON + 11 * SECOND, &reading, at(11), at(20));
        assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 35, 90]), [4, 34, 40]);
    }

    #[test]
    fn new_daemon_goes_on_from_the_last_report() {
        let mut first = Stopwatch::default();
        observe(&mut first, 10, 0, &ClockReading::default());
        let inherited = Some((NOON + 50 * SECOND, first.expectation(at(50), true).checkpoints));
        let (mut next, reading) =
            (Stopwatch::default(), ClockReading { inherited, ..ClockReading::default() });
        // The node can't tell a pause of all daemons from a step.
        assert_eq!(seconds(&observe(&mut next, 150, 0, &reading), [50, 120, 900]), [0, 20, 40]);
        assert_eq!(seconds(&observe(&mut next, 157, 0, &reading), [57, 127, 907]), [7, 27, 47]);
    }

    #[test]
    fn new_period_ends_all_checkpoints() {
        let mut watch = Stopwatch::default();
        observe(&mut watch, 10, 0, &ClockReading::default());
        let reading = ClockReading { period: Period { line: 0, era: 1 }, ..ClockReading::default() };
        assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 40, 90]), [0, 0, 0]);
    }

    #[test]
    fn fast_clock_delays_no_lease_by_much() {
        let (mut watch, reading) = (Stopwatch::default(), ClockReading::default());
        let node_us = |second| NOON + second * (SECOND + 1_000);
        (0..=100_000).for_each(|second| watch.observe(node_us(second), &reading, at(second), at(second)));
        assert_eq!(watch.marks.len(), CHECKPOINTS_MAX);
        let measure = watch.measure(node_us(100_000), at(100_000));
        for length in [1, 30, 300, 43_200].map(Duration::from_secs) {
            assert!(measure.at_least(length + length / 100) >= length, "{length:?}");
        }
    }

    proptest::proptest! {
        /// Each entry is the time to the next reply, its delay, and a step forward before it.
        #[test]
        fn no_age_is_too_high(replies in proptest::collection::vec((1..5_000_000u64, 0..50_000u64, 0..3_000_000u64), 1..60)) {
            let (mut watch, mut stamps) = (Stopwatch::default(), Vec::new());
            let (mut now, mut ahead) = (0, 0);
            let moment = |micros| Moment::from_start(Duration::from_micros(micros));
            for (pause, delay, step) in replies {
                stamps.push((now, NOON + now + ahead));
                (now, ahead) = (now + pause + delay, ahead + step);
                let node_us = NOON + now - delay + ahead;
                watch.observe(node_us, &ClockReading::default(), moment(now - delay), moment(now));
                let measure = watch.measure(node_us, moment(now));
                for (stored, since) in &stamps {
                    let age = measure.at_least(Duration::from_micros(node_us - since));
                    assert!(age <= Duration::from_micros(now - stored));
                }
            }
        }

        #[test]
        fn damaged_numbers_do_not_panic(numbers: Vec<[u64; 5]>) {
            let mut watch = Stopwatch::default();
            for [node_us, setback, reported, span, reached] in numbers {
                let inherited = Some((reported, vec![Checkpoint { span, reached }]));
                watch.observe(node_us, &ClockReading { setback, inherited, ..ClockReading::default() }, at(1), at(2));
                watch.measure(node_us, at(2));
                watch.expectation(at(3), true);
            }
        }
    }
}
