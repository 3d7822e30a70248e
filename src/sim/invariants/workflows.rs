//! Order within groups, the limits of a queue, effects that happen exactly once, and one item for each
//! occurrence of a schedule. Items are known by numbers, which grow in the order of their puts.

use std::collections::{BTreeMap, BTreeSet};

use majorityd_engine::queue::QueueOptions;
use majorityd_engine::runtime::Moment;

/// The interval of the schedule, in seconds.
pub const EVERY: u64 = 2;

/// What clients have done and seen. All moments are by the world's clock.
#[derive(Debug, Default)]
pub struct WorkflowNotes {
    /// The items, by their numbers.
    pub jobs: Vec<NotedJob>,
    /// The deliveries, in the order of their arrival.
    pub deliveries: Vec<NotedDelivery>,
    /// For each delivery, id and time of each put that its ack has caused.
    pub effects: BTreeMap<usize, BTreeSet<(String, u64)>>,
    /// For each id of an item of the schedule, the times of its puts.
    pub occurrences: BTreeMap<String, BTreeSet<u64>>,
    /// Whether the schedule skips occurrences while its last item is unfinished.
    pub skips_overlapping: bool,
    /// The id of the last item of the schedule that was delivered, and whether an ack was ever sent for it.
    pub last_occurrence: Option<(String, bool)>,
}

/// An item. One client puts all items of a group, call after call.
#[derive(Debug)]
pub struct NotedJob {
    /// Its group.
    pub group: Option<u64>,
    /// Whether it was put; `None` if that is unknown.
    pub is_put: Option<bool>,
}

/// A lease that a consumer has received.
#[derive(Debug)]
pub struct NotedDelivery {
    /// The number of the item.
    pub job: usize,
    /// When the consumer asked for it.
    pub asked: Moment,
    /// Until when the consumer relies on the lease.
    pub until: Moment,
    /// The number of acks under this lease that have marked the item as done.
    pub acks: u32,
    /// The number of those whose outcome is unknown.
    pub open_acks: u32,
}

impl NotedDelivery {
    /// Whether the item was acked under this lease; `None` if that is unknown.
    fn is_acked(&self) -> Option<bool> {
        (self.acks > 0 || self.open_acks == 0).then_some(self.acks > 0)
    }
}

fn expect(holds: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(message()) }
}

impl WorkflowNotes {
    /// Checks a delivery that has just arrived or was extended.
    ///
    /// # Errors
    /// The violation.
    pub fn check(&self, delivery: usize, options: &QueueOptions, now: Moment) -> Result<(), String> {
        let NotedDelivery { job, until, .. } = self.deliveries[delivery];
        let recent = self
            .deliveries
            .iter()
            .filter(|other| now.since(other.asked) < options.rate_period.mul_f64(0.99))
            .count();
        expect(options.rate_limit == 0 || recent <= options.rate_limit as usize, || {
            format!("{recent} deliveries in one period")
        })?;
        let held = || self.deliveries.iter().filter(|other| now < other.until).map(|other| other.job);
        expect(options.max_in_flight == 0 || held().count() <= options.max_in_flight as usize, || {
            format!("{} items are in flight", held().count())
        })?;

        let Some(group) = self.jobs[job].group.filter(|_| now < until) else { return Ok(()) };
        let is_of_group = |other: &usize| self.jobs[*other].group == Some(group);
        expect(held().filter(is_of_group).count() == 1, || {
            format!("two items of group {group} are in flight")
        })?;
        for earlier in (0..job).filter(is_of_group).filter(|earlier| self.jobs[*earlier].is_put == Some(true))
        {
            let may_be_done =
                self.deliveries.iter().any(|other| other.job == earlier && other.is_acked() != Some(false));
            expect(may_be_done, || format!("item {job} has overtaken item {earlier} of its group"))?;
        }
        let has_later = self.deliveries.iter().any(|other| other.job > job && is_of_group(&other.job));
        expect(!has_later || self.jobs[job].is_put.is_none(), || {
            format!("item {job} comes after a later one of its group")
        })
    }

    /// The only consumer of the schedule has got an item, and may be about to ack it.
    ///
    /// # Errors
    /// The violation.
    pub fn note_occurrence(&mut self, id: String, put: u64, acks: bool) -> Result<(), String> {
        self.occurrences.entry(id.clone()).or_default().insert(put);
        let (last, was_acked) = self.last_occurrence.take().unwrap_or_else(|| (id.clone(), false));
        self.last_occurrence = Some((id.clone(), acks || id == last && was_acked));
        expect(!self.skips_overlapping || id == last || id > last && was_acked, || {
            format!("the occurrences {last} and {id} were unfinished at the same time")
        })
    }

    /// Checks everything when the queues are empty. Each ack has added one to `counter`; the schedule says that it
    /// had `runs`.
    ///
    /// # Errors
    /// The violation.
    pub fn judge(&self, counter: usize, runs: u64) -> Result<(), String> {
        let mut of_jobs = BTreeMap::new();
        for (at, delivery) in self.deliveries.iter().enumerate() {
            let job = &delivery.job;
            let is_acked = delivery.is_acked();
            expect(delivery.acks <= 1, || format!("two acks of delivery {at} have succeeded"))?;
            let effects = self.effects.get(&at).map_or(0, BTreeSet::len);
            expect(is_acked.is_none_or(|is_acked| effects == usize::from(is_acked)), || {
                format!("delivery {at} had {effects} effects; acked: {is_acked:?}")
            })?;
            *of_jobs.entry(*job).or_insert(0) += effects;
        }
        for (job, NotedJob { is_put, .. }) in self.jobs.iter().enumerate() {
            let effects = of_jobs.get(&job).copied();
            expect(effects == is_put.unwrap_or(effects.is_some()).then_some(1), || {
                format!("item {job} had {effects:?} effects; put: {is_put:?}")
            })?;
        }
        expect(counter == of_jobs.len(), || format!("{} items have counted to {counter}", of_jobs.len()))?;
        self.judge_schedule(runs)
    }

    fn judge_schedule(&self, runs: u64) -> Result<(), String> {
        let all = &self.occurrences;
        let is_once = all.len() as u64 == runs && all.values().all(|puts| puts.len() == 1);
        expect(is_once, || format!("{runs} occurrences have put {all:?}"))?;
        // The minute and the second of a time like 03:00:00Z.
        let second = |id: &String| {
            id[id.len() - 6..id.len() - 1]
                .split(':')
                .fold(0, |sum, part| sum * 60 + part.parse::<u64>().expect("digits"))
        };
        all.keys().zip(all.keys().skip(1)).try_for_each(|(first, next)| {
            let gap = (3_600 + second(next) - second(first)) % 3_600;
            expect(gap == EVERY || gap > 10 || gap == 0 || self.skips_overlapping, || {
                format!("an occurrence that was on time is missing after {first}")
            })
        })
    }
}
