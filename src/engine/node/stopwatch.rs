//! [`Stopwatch`]: follows the clock of one node, and tells how old its stamps are at least. Pure.
//!
//! A node notes the time of a stamp by its wall clock, which fails in three ways:
//!
//! * It steps forward or runs fast, so stamps seem too old.
//! * It steps back, stands still or runs slow. Stamps from then seem too old after the correction.
//! * It does either while no daemon watches, or only one that never saw the right time.
//!
//! The node adds up its setbacks (`lua/clock.lua`), so its *steady time*, the clock plus that sum, never falls.
//! A *checkpoint* says that since some moment, the steady time has led this daemon's clock by at least so much.
//!
//! An example: the lead is 1,000 s from second 0. At second 40 the node gets a stamp, so its time is 1,040. At
//! second 45 the clock steps forward by 60 s, and at second 50 the node says that the stamp is 70 s old. By the
//! checkpoint, it came at second 1,040 − 1,000 at the latest. So its measured age is 10 s.
//!
//! A daemon that has just started can't tell the node of a setback. So the node notes a *doubt* before it stores
//! that daemon's stamps, and all others then assume that the steady time stood still since their last reply.
//! `docs/internals/design/clocks.md#doubts` has the consequences. All numbers are microseconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::{Moment, mutant};

/// Two clocks may drift apart by one part in this many. That is a little more than twice 0.1 %.
const DRIFT_PARTS: i64 = 400;
/// Embedded nodes count in whole milliseconds. A rise of the lead by less is not worth a checkpoint either.
const RESOLUTION: i64 = 1_000;
/// A daemon that knows the lead less exactly is treated like one that has just started.
const VAGUE_FROM: i64 = 100_000;
/// For how long the [slack](Stopwatch::slack) of a batch counts: longer than its round lasts.
const SLACK_FOR: i64 = 30_000_000;
const CHECKPOINTS_MAX: usize = 16;
const OVERDUE_MAX: usize = 16;
/// A stamp that is measured is kept for this long, because a doubt can still set it back.
const OVERDUE_KEPT: Duration = Duration::from_secs(3);
/// How often the checkpoints of other daemons are read.
const INHERIT_EVERY: i64 = 500_000;
/// Steps are reported when they add up to `STEP_MIN` within `STEPS_WITHIN`, and once in `REPORT_EVERY` at most.
const STEP_MIN: i64 = 500_000;
const STEPS_WITHIN: i64 = 60_000_000;
const REPORT_EVERY: i64 = 10_000_000;
/// For how long a step forward may still be undone.
const AHEAD_MAX: i64 = 600_000_000;

/// A moment by both clocks of this daemon. Checkpoints use the slow one.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalTime {
    fast: i64,
    slow: i64,
}

impl LocalTime {
    /// From the results of `now` and `slow_now`.
    pub fn new(fast: Moment, slow: Moment) -> Self {
        let micros = |moment: Moment| signed(moment.since(Moment::ZERO).as_micros());
        Self { fast: micros(fast), slow: micros(slow) }
    }

    /// The moment by the fast clock.
    pub fn moment(self) -> Moment {
        Moment::from_start(duration(self.fast))
    }
}

/// The state of the clock, from a reply of `clock.lua`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// Changes when the daemons must drop their checkpoints.
    pub timeline: [u64; 2],
    /// How far the clock has gone back, in all.
    pub setback: u64,
    /// The node's latest doubt before this batch.
    pub old_doubt: u64,
    /// The latest doubt after it, and the steady time that the node has stored, below which it can't fall.
    pub doubt: [u64; 2],
    /// The steady time of the latest report, and the stored checkpoints as in a [`ClockExpectation`].
    pub inherited: Option<(u64, Vec<[u64; 2]>)>,
}

/// The daemon's knowledge of the clock, which each batch passes to `clock.lua`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockExpectation {
    /// As in the last reply.
    pub timeline: [u64; 2],
    /// The steady time has reached this. If the node shows less, its clock has gone back.
    pub lowest: u64,
    /// Whether `lowest` may be far too low.
    pub is_vague: bool,
    /// As in the last reply.
    pub doubt: [u64; 2],
    /// Whether the node should return its stored checkpoints.
    pub inherits: bool,
    /// For each checkpoint, if an operation may need them: its age, and the steady time at its lead.
    pub checkpoints: Vec<[u64; 2]>,
}

#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    since: i64,
    lead: i64,
}

/// A time of the node, which it has read between two moments.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time: i64,
    sent: LocalTime,
    arrived: LocalTime,
}

impl Reading {
    /// The lowest and the highest time that the node's clock can show now if it has not stepped.
    fn range(&self, now: LocalTime) -> (i64, i64) {
        let least = now.slow - self.arrived.slow;
        let most = now.fast - self.sent.fast;
        (self.time + least - least.max(0) / DRIFT_PARTS, self.time + most + most.max(0) / DRIFT_PARTS)
    }
}

/// One daemon's view of the clock of one node.
#[derive(Debug, Default)]
pub struct Stopwatch {
    timeline: [u64; 2],
    setback: u64,
    doubt: [u64; 2],
    /// The reading that proves the highest steady time.
    steady: Option<Reading>,
    /// The oldest first, with rising leads.
    checkpoints: Vec<Checkpoint>,
    inherited_at: i64,
    /// The highest slack since `slack_since`, and in the time before.
    slack: [i64; 2],
    slack_since: i64,
    /// The reading of the wall clock that later ones are compared with.
    wall: Option<Reading>,
    unreported_step: i64,
    quiet_until: i64,
    ahead_until: i64,
    steps_back: u64,
    timelines: u64,
    overdue: Overdue,
}

/// The overdue stamps that callers wait for: for each length, the steady time of the latest.
type Overdue = Arc<Mutex<BTreeMap<Duration, i64>>>;

/// Numbers from a node may be damaged. With this limit, no sum of them overflows.
fn signed(number: impl Into<u128>) -> i64 {
    number.into().min(1 << 58) as i64
}

fn unsigned(number: i64) -> u64 {
    number.max(0).cast_unsigned()
}

impl Stopwatch {
    /// The expectation for a batch that is sent now.
    pub fn expectation(&mut self, now: LocalTime, with_checkpoints: bool) -> ClockExpectation {
        let (lowest, highest) = self.steady.map_or((0, i64::MAX), |steady| steady.range(now));
        let is_vague = highest.saturating_sub(lowest) > VAGUE_FROM;
        mutant!(VagueDaemonsVouch, let is_vague = false);
        if now.slow - self.slack_since > SLACK_FOR {
            (self.slack, self.slack_since) = ([0, self.slack[0]], now.slow);
        }
        if !is_vague && self.steady.is_some() {
            self.slack[0] = self.slack[0].max(highest - lowest).min(VAGUE_FROM);
        }
        let checkpoints = self.checkpoints.iter().filter(|_| with_checkpoints);
        ClockExpectation {
            timeline: self.timeline,
            lowest: unsigned(lowest - RESOLUTION),
            is_vague,
            doubt: self.doubt,
            inherits: now.slow - self.inherited_at >= INHERIT_EVERY,
            checkpoints: checkpoints
                .map(|it| [now.slow - it.since, now.slow + it.lead].map(unsigned))
                .collect(),
        }
    }

    /// Notes the reply to a batch that was sent at `sent`. The node's wall clock showed `node_us`.
    pub fn observe(&mut self, node_us: u64, reading: &ClockReading, sent: LocalTime, now: LocalTime) {
        let wall = Reading { time: signed(node_us), sent, arrived: now };
        self.note_step(wall);
        self.overdue.lock().retain(|length, stamp| self.age_of(*stamp, now) < *length + OVERDUE_KEPT);
        if self.timeline != reading.timeline {
            (self.timeline, self.setback, self.steady) = (reading.timeline, reading.setback, None);
            self.timelines += 1;
            self.checkpoints.clear();
            let steady = wall.time + signed(reading.setback);
            self.overdue.lock().values_mut().for_each(|stamp| *stamp = steady.min(*stamp));
        }
        // No stamp ages during a setback, and a clock that runs slow adds one with each batch.
        let added = (signed(reading.setback) - signed(self.setback)).max(0);
        self.overdue.lock().values_mut().for_each(|stamp| *stamp += added);
        self.setback = self.setback.max(reading.setback);
        let new = Reading { time: wall.time + signed(reading.setback), ..wall };
        let is_in_doubt = reading.old_doubt != self.doubt[0];
        mutant!(DoubtsIgnored, let is_in_doubt = false);
        // A slow reply proves little. The reading before is kept unless this one contradicts it, or a newcomer
        // may have taken a lower time for the right one.
        let may_keep = !is_in_doubt;
        mutant!(DoubtedReadingKept, let may_keep = true);
        let (lowest, highest) = new.range(now);
        let kept = self.steady.filter(|old| may_keep && (lowest + 1..=highest).contains(&old.range(now).0));
        let lead = self.steady.insert(kept.unwrap_or(new)).range(now).0 - now.slow;
        let latest = Checkpoint { since: now.slow, lead };

        let lead_max = if is_in_doubt { lead.min(signed(self.doubt[1]) - now.slow) } else { lead };
        self.doubt = reading.doubt;
        self.checkpoints.iter_mut().for_each(|it| it.lead = it.lead.min(lead_max));
        if self.checkpoints.last().is_none_or(|last| lead >= last.lead + RESOLUTION) {
            self.checkpoints.push(latest);
        }
        if let Some((reported, checkpoints)) = &reading.inherited {
            self.inherit(signed(*reported), checkpoints, latest);
        }
        self.thin_out(now.slow);
    }

    /// The measure for ages in a reply that has just arrived, in which the wall clock showed `node_us`.
    pub fn measure(&self, node_us: u64, now: LocalTime) -> Measure {
        let steady = signed(node_us) + signed(self.setback);
        let gain = |it: &Checkpoint| [now.slow - it.since, steady - now.slow - it.lead].map(duration);
        let gains = self.checkpoints.iter().map(gain).collect();
        Measure(Some(Arc::new(Gains { gains, steady, overdue: self.overdue.clone() })))
    }

    /// The largest setback that recent batches may have missed without leaving a doubt. Their stamps may seem that
    /// much older, so a holder takes it off its lease. Usually it is a round trip and a few milliseconds.
    pub fn slack(&self) -> Duration {
        mutant!(SlackIgnored, return Duration::ZERO);
        duration(self.slack[0].max(self.slack[1]))
    }

    /// How long this daemon must go on to measure all that was [overdue](Measure::note_overdue). A doubt or a
    /// setback makes that longer.
    pub fn overdue_for(&self, now: LocalTime) -> Duration {
        let rest = |(length, stamp): (&Duration, &i64)| length.saturating_sub(self.age_of(*stamp, now));
        self.overdue.lock().iter().map(rest).max().unwrap_or_default()
    }

    /// Lets the next batch read the checkpoints of other daemons.
    pub fn inherit_soon(&mut self) {
        self.inherited_at -= INHERIT_EVERY;
    }

    /// The step to tell operators of now, in milliseconds. It is negative if the clock went back.
    pub fn take_step(&mut self, now: LocalTime) -> Option<i64> {
        (self.unreported_step != 0 && now.slow >= self.quiet_until).then(|| {
            self.quiet_until = now.slow + REPORT_EVERY;
            std::mem::take(&mut self.unreported_step) / 1_000
        })
    }

    /// Whether the clock has just stepped forward. That holds for the length of the step, ten minutes at most.
    pub fn may_be_ahead(&self, now: LocalTime) -> bool {
        now.slow < self.ahead_until
    }

    /// How often the clock has stepped back.
    pub fn steps_back(&self) -> u64 {
        self.steps_back
    }

    /// How often measured timers were delayed by a step back, or have started again on a new timeline.
    pub fn setbacks(&self) -> u64 {
        self.steps_back + self.timelines
    }

    /// The measured age of a stamp with this steady time.
    fn age_of(&self, stamp: i64, now: LocalTime) -> Duration {
        let age = |it: &Checkpoint| (now.slow - it.since).min(now.slow + it.lead - stamp) - RESOLUTION;
        duration(self.checkpoints.iter().map(age).max().unwrap_or(0))
    }

    fn note_step(&mut self, new: Reading) {
        let old = *self.wall.get_or_insert(new);
        let now = new.arrived;
        let (was_lowest, was_highest) = old.range(now);
        let (lowest, highest) = new.range(now);
        let step = (lowest - was_highest).max(0) + (highest - was_lowest).min(0);
        if new.sent.slow < old.arrived.slow {
            return;
        }
        if step.abs() >= STEP_MIN {
            self.unreported_step = std::cmp::max_by_key(step, self.unreported_step, |step| step.abs());
            self.ahead_until = (self.ahead_until.max(now.slow) + step).min(now.slow + AHEAD_MAX);
            self.steps_back += u64::from(step < 0);
        }
        if step.abs() >= STEP_MIN || now.slow - old.arrived.slow > STEPS_WITHIN {
            self.wall = Some(new);
        }
    }

    /// Adds the checkpoints of a report. Of the time since then, only what this daemon has measured counts.
    fn inherit(&mut self, reported: i64, checkpoints: &[[u64; 2]], latest: Checkpoint) {
        let now = latest.since;
        let measured = |it: &Checkpoint| (now - it.since).min(now + it.lead - reported);
        let passed = self.checkpoints.iter().map(measured).max().unwrap_or(0).max(0);
        mutant!(AbsenceCounts, let passed = (now + latest.lead - reported).max(0));
        self.checkpoints.extend(checkpoints.iter().map(|[age, reached]| Checkpoint {
            since: now - passed - signed(*age),
            lead: (signed(*reached).min(reported) + passed - now).min(latest.lead),
        }));
        self.checkpoints.sort_by_key(|it| (it.since, -it.lead));
        self.inherited_at = now;
    }

    /// Drops checkpoints that add nothing, and then those that add least in relation to their age.
    fn thin_out(&mut self, now: i64) {
        self.checkpoints.dedup_by(|later, earlier| later.lead <= earlier.lead);
        while self.checkpoints.len() > CHECKPOINTS_MAX {
            let loss = |at: &usize| {
                let [before, own, after] = [at - 1, *at, at + 1].map(|at| self.checkpoints[at]);
                let delay = (own.lead - before.lead).min(after.since - own.since);
                i128::from(delay) * 1_000_000 / i128::from(now - after.since + 1_000_000)
            };
            let least = (1..self.checkpoints.len() - 1).min_by_key(loss).expect("there are more than two");
            self.checkpoints.remove(least);
        }
    }
}

fn duration(micros: i64) -> Duration {
    Duration::from_micros(unsigned(micros))
}

/// Turns the ages in one reply into ages that are never too high. The default trusts the node's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measure(Option<Arc<Gains>>);

#[derive(Debug)]
struct Gains {
    /// For each checkpoint: its age, and how much the node's clock may have gained since.
    gains: Vec<[Duration; 2]>,
    /// The node's steady time in the reply.
    steady: i64,
    overdue: Overdue,
}

impl PartialEq for Gains {
    fn eq(&self, other: &Self) -> bool {
        self.gains == other.gains
    }
}

impl Eq for Gains {}

impl Measure {
    /// How old a stamp is at least, if the node says `age`.
    pub fn at_least(&self, age: Duration) -> Duration {
        mutant!(LeasesByWallClock, return age);
        let Some(own) = &self.0 else { return age };
        own.gains.iter().map(|[since, gain]| age.saturating_sub(*gain).min(*since)).max().unwrap_or_default()
    }

    /// Notes that a caller waits for a stamp whose `age` is above its `length`, but is not measured yet.
    pub fn note_overdue(&self, age: Duration, length: Duration) {
        mutant!(OverdueUnnoted, return);
        let Some(own) = &self.0 else { return };
        let mut overdue = own.overdue.lock();
        let latest = overdue.entry(length).or_insert(i64::MIN);
        *latest = (own.steady - signed(age.as_micros())).max(*latest);
        if overdue.len() > OVERDUE_MAX {
            let rest = |length: &Duration| {
                length.saturating_sub(self.at_least(duration(own.steady - overdue[length])))
            };
            let least = overdue.keys().copied().min_by_key(rest).expect("it is not empty");
            overdue.remove(&least);
        }
    }
}

#[cfg(test)]
#[path = "stopwatch_tests.rs"]
mod tests;
