//! [`Comparison`]: walks slowly through all data and compares the members.
//!
//! It finds what the other tasks have not noted: changes that a member has missed, records that
//! were only copied, data that has expired and that no client uses, and registers that can be
//! removed.
//!
//! One member after the other lists its keys, page by page, and all members tell which ballots they
//! have. If they differ, the daemon checks again a moment later, because most differences are
//! writes under way, and then repairs the register. If something has expired on q members, the
//! module of that kind of register removes it ([`Sweep`]). "Repair" in
//! `docs/internals/protocol.md` has the table of cases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::repair::{RepairResult, repair};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberState;
use crate::consensus::register::Sweep;
use crate::consensus::scan::Walk;
use crate::node::operation::{Answer, Operation, RecordPage, RecordSummary, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits;
use crate::types::token::Ballot;

/// How long after the first check to check differences again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// Removes expired data, with one entry for each kind of register that can have some.
pub type Sweeps = Vec<Arc<dyn Sweep>>;

/// The settings of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ComparisonSettings {
    /// Average time between the end of one walk and the start of the next.
    pub interval: Duration,
    /// How many keys to compare each second.
    pub rate: usize,
}

impl Default for ComparisonSettings {
    fn default() -> Self {
        Self { interval: limits::COMPARE_INTERVAL, rate: limits::COMPARE_RATE }
    }
}

/// The task that compares the members.
pub struct Comparison {
    /// The cluster.
    pub cluster: Arc<Cluster>,
    /// How often and how fast to compare.
    pub settings: ComparisonSettings,
    /// Removes expired data.
    pub sweeps: Sweeps,
}

/// The result of a walk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ComparisonResult {
    /// Keys compared. A key counts once for each member that has it.
    pub keys: u64,
    /// Registers that were repaired.
    pub repaired: u64,
    /// Registers from which expired data was removed.
    pub swept: u64,
}

/// The maintenance that a register needs, by the answers of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    /// The members differ, or too few have the value by a round of their own.
    Repair,
    /// Garbage collection: the register says nothing.
    Removal,
    /// A sweep: something has expired.
    Sweep,
}

impl Comparison {
    /// Runs until the daemon stops.
    pub async fn run(self) {
        let runtime = self.cluster.runtime.clone();
        loop {
            // Random, so that many daemons do not compare at the same time.
            let pause = runtime.entropy.jitter(self.settings.interval * 2);
            runtime.sleep(pause).await;
            if !self.cluster.duty.is_on() {
                continue;
            }
            let mut result = ComparisonResult::default();
            for source in self.cluster.size().indexes() {
                self.walk(source, &mut result).await;
            }
            self.cluster.meter.maintenance.walks.inc();
            if result.repaired > 0 || result.swept > 0 {
                let ComparisonResult { keys, repaired, swept } = result;
                tracing::info!(keys, repaired, swept, "the members were compared");
            }
        }
    }

    /// Compares all keys that one member has.
    async fn walk(&self, source: NodeIndex, result: &mut ComparisonResult) {
        let mut walk = Walk::new(self.settings.rate.max(1));
        while let Some(page) = walk.next(&self.cluster.runtime, |cursor| self.page(source, cursor)).await {
            let keys = page.into_keys();
            result.keys += keys.len() as u64;
            let meter = &self.cluster.meter.maintenance;
            meter.compared.add(keys.len() as u64);
            let began = self.now();
            let needs = self.compare(keys).await;
            let keys_with = |wanted| {
                needs.iter().filter(move |(_, need)| *need == wanted).map(|(key, _)| key.clone()).collect()
            };
            let (differing, expired): (Vec<_>, Vec<_>) = (keys_with(Need::Repair), keys_with(Need::Sweep));
            if !differing.is_empty() {
                self.cluster.runtime.sleep(RECHECK_AFTER).await;
                for (key, need) in self.compare(differing).await {
                    let is_repaired =
                        need == Need::Repair && repair(&self.cluster, &key).await == RepairResult::Repaired;
                    result.repaired += u64::from(is_repaired);
                    meter.mended.add(u64::from(is_repaired));
                }
            }
            for (key, _) in needs.iter().filter(|(_, need)| *need == Need::Removal) {
                self.cluster.idle.found(key, began);
            }
            for key in expired {
                let swept = u64::from(self.sweep(&key).await);
                result.swept += swept;
                meter.swept.add(swept);
                self.cluster
                    .runtime
                    .sleep(Duration::from_secs(1).div_f64(self.settings.rate.max(1) as f64))
                    .await;
            }
        }
    }

    /// Removes expired data from a register. Returns whether that changed anything.
    async fn sweep(&self, key: &RegisterKey) -> bool {
        let Some((kind, name)) = key.parts() else { return false };
        mutant!(NeverSwept, return false);
        let mut is_changed = false;
        for sweep in &self.sweeps {
            if sweep.letters().contains(&kind) {
                is_changed |= sweep.sweep(kind, name).await;
            }
        }
        is_changed
    }

    fn now(&self) -> Moment {
        self.cluster.runtime.clock.now()
    }

    async fn page(&self, source: NodeIndex, cursor: Bytes) -> Option<RecordPage> {
        let view = self.cluster.views.current()?;
        view.list.entry(source).filter(|entry| entry.state == MemberState::Member)?;
        self.cluster.page_of_keys(&view, source, cursor).await
    }

    /// Compares registers on all members. Leaves out those for which fewer than q members have
    /// answered.
    async fn compare(&self, mut keys: Vec<RegisterKey>) -> Vec<(RegisterKey, Need)> {
        let mut needs = Vec::with_capacity(keys.len());
        while !keys.is_empty() {
            // If records are large, members answer for the first ones only.
            let (some, answered) = self.compare_some(&keys).await;
            needs.extend(some);
            keys.drain(..answered);
        }
        needs
    }

    /// Compares the first of these registers. Also returns how many were compared.
    async fn compare_some(&self, keys: &[RegisterKey]) -> (Vec<(RegisterKey, Need)>, usize) {
        let Some(view) = self.cluster.views.current() else { return (Vec::new(), keys.len()) };
        let answers = self.cluster.ask_members(&view, &Operation::Ballots { keys: keys.to_vec() }).await;
        let mut answered = keys.len();
        let mut summaries: BTreeMap<usize, Vec<Option<RecordSummary>>> = BTreeMap::new();
        for (_, answer) in answers {
            let Answer::Ballots(all) = answer else { continue };
            answered = answered.min(all.len().max(1));
            all.into_iter().enumerate().for_each(|(at, one)| summaries.entry(at).or_default().push(one));
        }
        let quorum = view.list.size().quorum();
        let needs = keys[..answered].iter().enumerate().filter_map(|(at, key)| {
            let summaries = summaries.get(&at).filter(|summaries| summaries.len() >= quorum)?;
            Some((key.clone(), need_of(summaries, quorum)))
        });
        (needs.collect(), answered)
    }
}

/// Finds out which maintenance a register needs, by the answers of at least q members.
fn need_of(summaries: &[Option<RecordSummary>], quorum: usize) -> Need {
    let ballot_of = |summary: &Option<RecordSummary>| summary.map_or(Ballot::ZERO, |summary| summary.ballot);
    let highest = summaries.iter().map(ballot_of).max().unwrap_or(Ballot::ZERO);
    let are_same = summaries.iter().all(|summary| ballot_of(summary) == highest);
    let count =
        |is: fn(&RecordSummary) -> bool| summaries.iter().flatten().filter(|record| is(record)).count();
    if highest != Ballot::ZERO && (!are_same || count(|record| !record.copied) < quorum) {
        Need::Repair
    } else if count(|record| record.listed) == 0 {
        // A value that must be kept for a while is left alone until that time is over.
        let must_be_kept =
            count(|record| record.guarded) > 0 && count(|record| record.guard_expired) < quorum;
        if must_be_kept { Need::Nothing } else { Need::Removal }
    } else if count(|record| record.guard_expired) >= quorum {
        Need::Sweep
    } else {
        Need::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;
    use crate::types::token::Token;

    /// A member's answer as a word: the ballot, then `c` for copied, `l` for listed, `g` for
    /// guarded and `e` for an expired guard. `-` stands for no record.
    fn summary(word: &str) -> Option<RecordSummary> {
        let (ballot, flags) = word.split_at(1);
        let token = ballot.parse().ok()?;
        let ballot = match token {
            0 => Ballot::ZERO,
            token => Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) },
        };
        let has = |flag| flags.contains(flag);
        let (copied, listed, guarded, guard_expired) = (has('c'), has('l'), has('g'), has('e'));
        Some(RecordSummary { ballot, promise: ballot, copied, listed, guard_expired, guarded })
    }

    #[test]
    fn repair_comes_before_sweep_and_removal() {
        for (words, expected) in [
            ("5l 5l 5l", Need::Nothing),
            ("5l 5l", Need::Nothing),
            ("5 5 5", Need::Removal),
            ("0 0 -", Need::Removal),
            ("- - -", Need::Removal),
            ("5l 5l 6l", Need::Repair),
            ("5l 5l -", Need::Repair),
            ("5lc 5lc 5l", Need::Repair),
            ("5lc 5l 5l", Need::Nothing),
            // The clocks of q members decide what has expired.
            ("5le 5l 5l", Need::Nothing),
            ("5le 5le 5l", Need::Sweep),
            ("5le 5le", Need::Sweep),
            ("5le 5lec 5l", Need::Sweep),
            // An unlisted value is kept until its guard has expired.
            ("5e 5e 5e", Need::Removal),
            ("5e 5e 5g", Need::Removal),
            ("5e 5g 5g", Need::Nothing),
            ("5g 5g 5g", Need::Nothing),
            // Members that differ are repaired first.
            ("5le 5le 6l", Need::Repair),
            ("5lec 5lec 5le", Need::Repair),
        ] {
            let summaries: Vec<_> = words.split_whitespace().map(summary).collect();
            assert_eq!(need_of(&summaries, 2), expected, "{words}");
        }
    }
}
