//! [`GarbageCollector`]: removes registers that say nothing, such as free locks, so that the nodes'
//! memory holds only what is in use.
//!
//! It takes two steps, with a pause in between. First all members must have the same ballot, q of
//! them from a round and not from a copy. Then, under the same member list, each member removes the
//! record if it has not changed since, and remembers its promise in the floor. Nothing is removed
//! while a node joins. "Garbage collection" in `docs/internals/protocol.md` has the reasons.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::comparison::Sweeps;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::{MemberState, View};
use crate::node::operation::{Answer, ForgetRequest, Operation, RecordSummary, RegisterKey};
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::limits::FORGET_LAG;
use crate::types::token::{Ballot, Token};

/// Time between two looks for idle registers.
const INTERVAL: Duration = Duration::from_millis(250);
/// Average time between two searches of the indexes for registers that can be removed.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
/// How many registers one operation covers. A node needs some milliseconds for it.
const BATCH: usize = 500;
/// The most registers that are checked each second.
const RATE: usize = 20_000;

/// Adds registers that the indexes show to be unused. The daemon remembers only
/// [`IDLE_MAX`](crate::types::limits::IDLE_MAX) of those that it has used itself. Runs until the daemon stops.
pub async fn search_indexes(cluster: Arc<Cluster>, sweeps: Sweeps) {
    let Runtime { clock, entropy, .. } = &cluster.runtime;
    loop {
        clock.sleep_until(clock.now() + entropy.jitter(SEARCH_INTERVAL * 2)).await;
        for sweep in sweeps.iter().filter(|_| cluster.duty.is_on()) {
            let found =
                |name: &str| cluster.idle.found(&RegisterKey::new(sweep.letters()[0], name), clock.now());
            sweep.find_unused(&found).await;
        }
    }
}

/// The task that removes registers.
pub struct GarbageCollector {
    cluster: Arc<Cluster>,
    /// Registers that passed the first step: when that was, under which member list, and their
    /// records.
    checked: VecDeque<(Moment, Ballot, Vec<ForgetRequest>)>,
}

impl GarbageCollector {
    /// Creates the task; [`GarbageCollector::run`] runs it.
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, checked: VecDeque::new() }
    }

    /// Runs until the daemon stops.
    pub async fn run(mut self) {
        let clock = self.cluster.runtime.clock.clone();
        loop {
            clock.sleep_until(clock.now() + INTERVAL).await;
            let most = RATE * INTERVAL.as_millis() as usize / 1_000;
            let mut keys = self.cluster.idle.take(clock.now(), FORGET_LAG, most);
            while !keys.is_empty() {
                let rest = keys.split_off(keys.len().min(BATCH));
                self.check(keys).await;
                keys = rest;
            }
            while self.checked.front().is_some_and(|(at, ..)| clock.now().since(*at) >= FORGET_LAG) {
                if let Some((_, list, records)) = self.checked.pop_front() {
                    self.remove(list, records).await;
                }
            }
        }
    }

    /// The current view, unless a node is joining or being removed.
    fn view(&self) -> Option<Arc<View>> {
        let view = self.cluster.views.current()?;
        let is_joining = view.list.entries.iter().any(|entry| entry.state == MemberState::Joining);
        mutant!(ForgottenWhileJoining, return Some(view));
        (!is_joining && view.list.servers.removing().is_none()).then_some(view)
    }

    /// The first step: asks all members for the ballots of these registers.
    async fn check(&mut self, mut keys: Vec<RegisterKey>) {
        let Some(view) = self.view() else { return self.put_back(&keys) };
        let members = view.list.entries.iter().filter(|entry| entry.state == MemberState::Member).count();
        let answers = self.cluster.ask_members(&view, &Operation::Ballots { keys: keys.clone() }).await;
        let summaries: Vec<Vec<Option<RecordSummary>>> = answers
            .into_iter()
            .filter_map(|(_, answer)| match answer {
                Answer::Ballots(summaries) => Some(summaries),
                _ => None,
            })
            .collect();
        mutant!(ForgottenByQuorum, let members = members.min(view.list.size().quorum()));
        if summaries.len() < members {
            return self.put_back(&keys);
        }
        // If records are large, a member answers for the first ones only.
        let answered = summaries.iter().map(Vec::len).min().unwrap_or(0).min(keys.len());
        self.put_back(&keys.split_off(answered));
        let quorum = view.list.size().quorum();
        let mut records = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            if must_be_kept(summaries.iter().map(|summaries| summaries[at])) {
                self.put_back(&[key]);
                continue;
            }
            // If this finds nothing to remove, the register is in use again, or the members differ.
            // Then a comparison repairs it and adds it to the idle registers again.
            let removable = removable(summaries.iter().map(|summaries| summaries[at]), quorum);
            if let Some((ballot, promise)) = removable {
                records.push(ForgetRequest { key, ballot, promise });
            }
        }
        if !records.is_empty() {
            self.checked.push_back((self.cluster.runtime.clock.now(), view.vid, records));
        }
    }

    /// The second step: lets all members remove these records, if they have not changed since.
    async fn remove(&mut self, list: Ballot, records: Vec<ForgetRequest>) {
        let keys =
            |records: &[ForgetRequest]| records.iter().map(|record| record.key.clone()).collect::<Vec<_>>();
        match self.view().filter(|view| view.vid == list) {
            Some(view) => {
                let (count, all) = (records.len(), keys(&records));
                let answers = self.cluster.ask_members(&view, &Operation::Forget { records }).await;
                let removed = answers.iter().map(|(_, answer)| match answer {
                    Answer::Forgotten(removed) => *removed,
                    _ => 0,
                });
                let removed = removed.collect::<Vec<u64>>();
                // Each member returns how many records it has removed. The highest number is nearly
                // the total.
                self.cluster.meter.maintenance.forgotten.add(removed.iter().copied().max().unwrap_or(0));
                tracing::debug!(count, ?removed, "unused registers were removed");
                if removed.iter().all(|removed| *removed == 0) {
                    self.put_back(&all);
                }
            }
            // The member list has changed since the first step, which must be repeated.
            None => self.put_back(&keys(&records)),
        }
    }

    fn put_back(&self, keys: &[RegisterKey]) {
        let now = self.cluster.runtime.clock.now();
        keys.iter().for_each(|key| self.cluster.idle.add(key, now));
    }
}

/// Whether an unlisted register must still be kept for a while, by the clock of a member.
fn must_be_kept(summaries: impl Iterator<Item = Option<RecordSummary>>) -> bool {
    mutant!(DoneForgottenEarly, return false);
    summaries.flatten().any(|summary| summary.guarded && !summary.listed)
}

/// The ballot that all members have, and the highest token promised, if the register may be
/// removed.
pub fn removable(
    summaries: impl Iterator<Item = Option<RecordSummary>> + Clone,
    quorum: usize,
) -> Option<(Ballot, Token)> {
    let ballot_of = |summary: &Option<RecordSummary>| summary.map_or(Ballot::ZERO, |summary| summary.ballot);
    let records = || summaries.clone().flatten();
    let first = summaries.clone().map(|summary| ballot_of(&summary)).next()?;
    let are_same = summaries.clone().all(|summary| ballot_of(&summary) == first);
    let is_listed = records().any(|record| record.listed);
    // A register without a value was never reported to a client, so its promise need not come from
    // a round.
    let not_copied = records().filter(|record| !record.copied).count();
    let is_proven = not_copied >= quorum || first == Ballot::ZERO;
    // If the value had to be kept for a while, that time must be over on q members.
    let was_never_guarded = records().all(|record| !record.guard_expired && !record.guarded);
    let is_time_over = was_never_guarded || records().filter(|record| record.guard_expired).count() >= quorum;
    let promise = records().map(|record| record.promise.token).max()?;
    mutant!(DoneForgottenEarly, let is_time_over = true);
    (are_same && !is_listed && is_proven && is_time_over).then_some((first, promise))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    fn summary(token: u64, promise: u64, copied: bool, listed: bool) -> Option<RecordSummary> {
        let ballot = |token| Ballot {
            token: Token::new(token).unwrap(),
            proposer: if token == 0 { Ballot::ZERO.proposer } else { ProposerId(1) },
        };
        let (ballot, promise) = (ballot(token), ballot(promise));
        Some(RecordSummary { ballot, promise, copied, listed, guard_expired: false, guarded: false })
    }

    #[test]
    fn only_registers_that_all_members_agree_on_are_removed() {
        let plain = summary(5, 5, false, false);
        let copied = summary(5, 5, true, false);
        let guarded = plain.map(|record| RecordSummary { guarded: true, ..record });
        let expired = plain.map(|record| RecordSummary { guard_expired: true, ..record });
        for (records, expected) in [
            (vec![plain, plain, plain], Some(5)),
            (vec![plain, plain, summary(5, 9, false, false)], Some(9)),
            (vec![plain, plain, copied], Some(5)),
            (vec![plain, copied, copied], None),
            (vec![plain, plain, summary(6, 6, false, false)], None),
            (vec![plain, plain, None], None),
            (vec![plain, plain, summary(5, 5, false, true)], None),
            (vec![None, None, None], None),
            (vec![summary(0, 4, false, false), None, None], Some(4)),
            (vec![summary(0, 4, true, false), summary(0, 6, true, false), None], Some(6)),
            (vec![summary(0, 4, false, false), None, plain], None),
            // Records that had to be kept for a while.
            (vec![guarded, guarded, guarded], None),
            (vec![expired, guarded, guarded], None),
            (vec![expired, expired, guarded], Some(5)),
            (vec![expired, expired, expired], Some(5)),
        ] {
            let found = removable(records.iter().copied(), 2).map(|(_, promise)| promise.get());
            assert_eq!(found, expected, "{records:?}");
        }
    }
}
