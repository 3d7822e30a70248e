//! [`Timeline`]: what happened to the cluster, and how long callers got no answer. Its size is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::Serialize;

use super::call::{Time, seconds};

/// The latest events that are kept. Ten hours of `--local` have about 20,000.
const EVENTS_MAX: usize = 2_000;
/// At this number of slices, neighbours are merged.
const SLICES_MAX: usize = 512;
const FIRST_SLICE: Duration = Duration::from_millis(500);
/// An event may be noticed this long after it has begun.
const NOTICED_AFTER: Duration = Duration::from_secs(1);
/// An event explains the gaps that begin before the next one can have begun, but no later than this after it.
const EXPLAINS_FOR: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    #[serde(rename = "atSeconds", serialize_with = "seconds")]
    pub at: Time,
    pub text: String,
    /// Whether `--local` has caused it.
    pub is_fault: bool,
    /// The longest time for which a caller got no answer.
    #[serde(rename = "gapSeconds", serialize_with = "seconds")]
    pub gap: Duration,
    /// Gaps that begin later are not those of this event.
    #[serde(skip)]
    until: Time,
}

/// A part of the run.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Slice {
    pub answered: u64,
    pub failed: u64,
    /// The longest gap that ended in it.
    #[serde(rename = "gapSeconds", serialize_with = "seconds")]
    pub gap: Duration,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    pub events: VecDeque<Event>,
    /// Earlier ones that were not kept.
    pub events_dropped: u64,
    /// Failed calls by their reason.
    pub failures: BTreeMap<String, u64>,
    #[serde(rename = "sliceSeconds", serialize_with = "seconds")]
    pub slice: Duration,
    pub slices: Vec<Slice>,
    /// When the latest gaps ended, and their lengths.
    #[serde(skip)]
    recent: VecDeque<(Time, Duration)>,
}

impl Timeline {
    pub fn new() -> Self {
        let (events, recent) = Default::default();
        Self {
            events,
            events_dropped: 0,
            failures: BTreeMap::new(),
            slice: FIRST_SLICE,
            slices: Vec::new(),
            recent,
        }
    }

    /// A fault lasts until [`Timeline::end_fault`].
    pub fn add_event(&mut self, at: Time, text: String, is_fault: bool) {
        if let Some(last) = self.events.iter_mut().rfind(|event| !event.is_fault) {
            last.until = last.until.min(at.saturating_sub(NOTICED_AFTER)).max(last.at);
        }
        let before = self.recent.iter().filter(|(end, _)| *end + NOTICED_AFTER >= at && !is_fault);
        let gap = before.map(|(_, gap)| *gap).max().unwrap_or_default();
        let until = if is_fault { Time::MAX } else { at + EXPLAINS_FOR };
        self.events.push_back(Event { at, text, is_fault, gap, until });
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
            self.events_dropped += 1;
        }
    }

    pub fn end_fault(&mut self, at: Time) {
        if let Some(fault) = self.events.iter_mut().rfind(|event| event.is_fault) {
            fault.until = at;
        }
    }

    pub fn add_answer(&mut self, at: Time) {
        self.slice_at(at).answered += 1;
    }

    pub fn add_failure(&mut self, at: Time, reason: String) {
        self.slice_at(at).failed += 1;
        *self.failures.entry(reason).or_default() += 1;
    }

    /// A caller got no answer for so long, until `end`.
    pub fn add_gap(&mut self, end: Time, gap: Duration) {
        let slice = self.slice_at(end);
        slice.gap = slice.gap.max(gap);
        let begin = end.saturating_sub(gap);
        let noticed = self.events.iter_mut().rev().filter(|event| !event.is_fault);
        noticed.take_while(|event| event.until >= begin).for_each(|event| event.gap = event.gap.max(gap));
        // The time of a fault is exact, so each gets only its own part of a gap.
        let mut part_ends = end;
        for fault in self
            .events
            .iter_mut()
            .rev()
            .filter(|event| event.is_fault)
            .take_while(|fault| fault.until >= begin)
        {
            fault.gap = fault.gap.max(part_ends.saturating_sub(begin.max(fault.at)));
            part_ends = fault.at;
        }
        self.recent.push_back((end, gap));
        while self.recent.front().is_some_and(|(earlier, _)| *earlier + NOTICED_AFTER < end) {
            self.recent.pop_front();
        }
    }

    /// The whole run as one slice.
    pub fn total(&self) -> Slice {
        sum(&self.slices)
    }

    fn slice_at(&mut self, at: Time) -> &mut Slice {
        while at >= self.slice * SLICES_MAX as u32 {
            self.slices = self.slices.chunks(2).map(sum).collect();
            self.slice *= 2;
        }
        let index = (at.as_millis() / self.slice.as_millis()) as usize;
        self.slices.resize(self.slices.len().max(index + 1), Slice::default());
        &mut self.slices[index]
    }
}

fn sum(slices: &[Slice]) -> Slice {
    slices.iter().fold(Slice::default(), |sum, slice| Slice {
        answered: sum.answered + slice.answered,
        failed: sum.failed + slice.failed,
        gap: sum.gap.max(slice.gap),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn event_has_the_gaps_around_it() {
        let mut timeline = Timeline::new();
        timeline.add_gap(ms(1_000), ms(900));
        timeline.add_event(ms(4_000), "fault".into(), true);
        timeline.add_gap(ms(4_500), ms(300));
        timeline.add_event(ms(5_000), "noticed late".into(), false);
        timeline.add_event(ms(8_000), "long".into(), false);
        timeline.add_gap(ms(60_000), ms(50_000));
        timeline.end_fault(ms(61_000));
        timeline.add_event(ms(61_500), "next fault".into(), true);
        timeline.add_gap(ms(61_600), ms(700));
        timeline.end_fault(ms(61_700));
        timeline.add_event(ms(64_000), "harmless".into(), false);
        timeline.add_gap(ms(200_000), ms(90_000));
        let gaps: Vec<_> = timeline.events.iter().map(|event| event.gap).collect();
        assert_eq!(gaps, [ms(50_000), ms(300), ms(50_000), ms(100), ms(0)]);
        assert_eq!(timeline.total().gap, ms(90_000));
    }

    #[test]
    fn ten_hours_need_no_more_memory_than_one() {
        let mut timeline = Timeline::new();
        for second in 0..36_000 {
            let at = Duration::from_secs(second);
            timeline.add_answer(at);
            timeline.add_gap(at, ms(1));
            timeline.add_event(at, String::new(), second % 2 == 0);
            timeline.end_fault(at);
        }
        assert!(timeline.slices.len() <= SLICES_MAX && timeline.recent.len() <= 2);
        assert_eq!((timeline.events.len(), timeline.total().answered), (EVENTS_MAX, 36_000));
    }
}
