//! [`AntiEntropy`]: walks slowly through all data and compares the members.
//!
//! It finds what the other tasks have not noted: changes that a member has missed, records that
//! were only copied, damaged records, and garbage without an entry in the due index.
//!
//! One member after the other lists its keys, page by page, and the [`GarbageCollector`] serves them. If the
//! members differ, the daemon checks again a moment later, because most differences are writes under way, and
//! then repairs the register.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::garbage_collection::{GarbageCollector, Served};
use super::repair::{RepairResult, repair};
use crate::consensus::members::MemberState;
use crate::consensus::scan::{PAGE_COUNT, Walk};
use crate::node::operation::{Answer, Operation, RecordDigest, RecordPage, RegisterKey};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::limits;

/// How long after the first check to check differences again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// The settings of anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AntiEntropySettings {
    /// Average time between the end of one walk and the start of the next.
    pub interval: Duration,
    /// How many keys to compare each second.
    pub rate: usize,
}

impl Default for AntiEntropySettings {
    fn default() -> Self {
        Self { interval: limits::COMPARE_INTERVAL, rate: limits::COMPARE_RATE }
    }
}

/// The task that compares the members.
pub struct AntiEntropy {
    /// Compares the registers, and removes garbage.
    pub collector: GarbageCollector,
    /// How often and how fast to compare.
    pub settings: AntiEntropySettings,
}

/// The result of a walk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AntiEntropyResult {
    /// Keys compared. A key counts once for each member that has it.
    pub keys: u64,
    /// Registers that were repaired.
    pub repaired: u64,
    /// Registers from which expired data was removed.
    pub swept: u64,
}

impl AntiEntropy {
    /// Runs until the daemon stops.
    pub async fn run(self) {
        let cluster = &self.collector.cluster;
        let runtime = &cluster.runtime;
        loop {
            // Random, so that many daemons do not compare at the same time.
            let pause = runtime.entropy.jitter(self.settings.interval * 2);
            runtime.sleep(pause).await;
            if !cluster.duty.is_on() {
                continue;
            }
            let mut result = AntiEntropyResult::default();
            for source in cluster.size().indexes() {
                self.walk(source, &mut result).await;
            }
            cluster.meter.maintenance.walks.inc();
            if result.repaired > 0 || result.swept > 0 {
                let AntiEntropyResult { keys, repaired, swept } = result;
                tracing::info!(keys, repaired, swept, "the members were compared");
            }
        }
    }

    /// Compares all keys that one member has.
    async fn walk(&self, source: NodeIndex, result: &mut AntiEntropyResult) {
        let (cluster, mut walk) = (&self.collector.cluster, Walk::new(self.settings.rate.max(1), PAGE_COUNT));
        while let Some(page) = walk.next(&cluster.runtime, |cursor| self.page(source, cursor)).await {
            let keys = page.into_keys();
            result.keys += keys.len() as u64;
            cluster.meter.maintenance.compared.add(keys.len() as u64);
            let (swept, differing) = self.compare(keys, |key| self.sweeps_itself(key)).await;
            result.swept += swept;
            if differing.is_empty() {
                continue;
            }
            cluster.runtime.sleep(RECHECK_AFTER).await;
            for key in self.compare(differing, |_| false).await.1 {
                let repaired = u64::from(repair(cluster, &key).await == RepairResult::Repaired);
                result.repaired += repaired;
                cluster.meter.maintenance.mended.add(repaired);
            }
        }
    }

    /// Lets garbage collection serve these registers. Returns how many it has swept, and those on which the members
    /// differ: in their ballots, or in any other byte that they should share.
    async fn compare(
        &self,
        keys: Vec<RegisterKey>,
        may_sweep: impl Fn(&RegisterKey) -> bool,
    ) -> (u64, Vec<RegisterKey>) {
        let mut differing = self.differing_digests(&keys).await;
        let Served { swept, differing: by_ballot } = self.collector.serve(keys, may_sweep).await;
        differing.extend(by_ballot.into_iter().map(|(key, _)| key));
        (swept, differing.into_iter().collect())
    }

    async fn differing_digests(&self, mut keys: &[RegisterKey]) -> BTreeSet<RegisterKey> {
        let (cluster, mut differing) = (&self.collector.cluster, BTreeSet::new());
        mutant!(DigestsUncompared, return differing);
        while !keys.is_empty()
            && let Some(view) = cluster.views.current()
        {
            let answers = cluster.ask_members(&view, &Operation::Digests { keys: keys.to_vec() }).await;
            let pick = |(_, answer)| if let Answer::Digests(column) = answer { Some(column) } else { None };
            let columns: Vec<_> = answers.into_iter().filter_map(pick).collect();
            let Some(answered @ 1..) = columns.iter().map(|column| column.len().min(keys.len())).min() else {
                break;
            };
            for (at, key) in keys[..answered].iter().enumerate() {
                let mut digests =
                    columns.iter().map(|column| column[at]).filter(|it| *it != RecordDigest::Absent);
                if digests
                    .next()
                    .is_some_and(|first| first == RecordDigest::Damaged || digests.any(|it| it != first))
                {
                    differing.insert(key.clone());
                }
            }
            keys = &keys[answered..];
        }
        differing
    }

    /// Whether to remove what has expired in this register now. One with holders goes into the due index instead,
    /// which leaves them some time to extend their leases.
    fn sweeps_itself(&self, key: &RegisterKey) -> bool {
        let has_holders = self.collector.has_holders(key);
        if has_holders {
            self.collector.cluster.note_bare(key.clone());
        }
        !has_holders
    }

    async fn page(&self, source: NodeIndex, cursor: Bytes) -> Option<RecordPage> {
        let cluster = &self.collector.cluster;
        let view = cluster.views.current()?;
        view.list.entry(source).filter(|entry| entry.state == MemberState::Member)?;
        cluster.page_of_keys(&view, source, cursor).await
    }
}
