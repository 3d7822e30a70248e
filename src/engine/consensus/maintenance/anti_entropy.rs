//! [`AntiEntropy`]: walks slowly through all data and compares the members.
//!
//! It finds what the other tasks have not noted: changes that a member has missed, records that
//! were only copied, damaged records, and garbage without an entry in the due index.
//!
//! The [`GarbageCollector`] serves the registers that are empty, have expired or differ. If the members differ, the
//! daemon checks again a moment later, because most differences are writes under way, and then repairs the register.

use std::time::Duration;

use super::garbage_collection::{GarbageCollector, Served};
use super::repair::{RepairResult, repair_all};
use super::row::RegisterRow;
use super::walk::{DataWalk, NodeFailed, PATIENCE, Peer, Sources};
use crate::node::operation::{Record, RegisterKey};
use crate::runtime::mutant;
use crate::types::limits;

/// For the rate, each this many bytes of a record count as another key.
const BYTES_PER_KEY: usize = 1 << 10;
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
            let mut members = self.members();
            while members.len() >= cluster.size().quorum()
                && let Err(NodeFailed(failed)) = self.walk(&members, &mut result).await
            {
                members.retain(|(node, _)| *node != failed);
            }
            cluster.meter.maintenance.walks.inc();
            if result.repaired > 0 || result.swept > 0 {
                let AntiEntropyResult { keys, repaired, swept } = result;
                tracing::info!(keys, repaired, swept, "the members were compared");
            }
        }
    }

    /// The members that this daemon can reach.
    fn members(&self) -> Vec<Peer> {
        let cluster = &self.collector.cluster;
        let Some(view) = cluster.views.current() else { return Vec::new() };
        let reachable = view.list.nodes().filter(|(node, _)| cluster.is_reachable(&view, *node));
        reachable.map(|(node, entry)| (node, entry.incarnation)).collect()
    }

    async fn walk(&self, nodes: &[Peer], result: &mut AntiEntropyResult) -> Result<(), NodeFailed> {
        let cluster = &*self.collector.cluster;
        let rate = self.settings.rate.max(1);
        let sources = Sources { cluster, nodes, recovery: None, patience: PATIENCE, goes_on: &|| true };
        let mut walk = DataWalk::new(sources, nodes[0], rate);
        while let Some(mut page) = walk.next().await? {
            page.rows.retain(|row| !row.key.is_members());
            let keys = (page.rows.len() + page.skipped) as u64;
            result.keys += keys;
            cluster.meter.maintenance.compared.add(keys);
            let weight: usize = page.rows.iter().map(|row| row.bytes() / BYTES_PER_KEY).sum();
            self.compare(page.rows, result).await;
            cluster.runtime.sleep(Duration::from_secs_f64(weight as f64 / rate as f64)).await;
        }
        Ok(())
    }

    async fn compare(&self, rows: Vec<RegisterRow>, result: &mut AntiEntropyResult) {
        let cluster = &self.collector.cluster;
        let mut wrong = Vec::new();
        let mut due = Vec::new();
        for row in rows {
            let has_damage = row.has_damage();
            mutant!(ContentsUncompared, let has_damage = false);
            let is_settled =
                row.has_one_ballot() && row.merged(cluster.size()).is_none_or(|it| it.is_committed);
            if has_damage {
                wrong.push(row.key);
            } else if !is_settled || row.records().flatten().any(may_be_garbage) {
                due.push(row.key);
            }
        }
        let Served { swept, differing } = self.collector.serve(due, |key| self.sweeps_itself(key)).await;
        result.swept += swept;
        if !differing.is_empty() {
            cluster.runtime.sleep(RECHECK_AFTER).await;
            let again =
                self.collector.serve(differing.into_iter().map(|(key, _)| key).collect(), |_| false).await;
            wrong.extend(again.differing.into_iter().map(|(key, _)| key));
        }
        let repairs = repair_all(cluster, wrong, None).await;
        let repaired = repairs.iter().filter(|(_, result)| *result == RepairResult::Repaired).count() as u64;
        result.repaired += repaired;
        cluster.meter.maintenance.mended.add(repaired);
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
}

/// Whether a record is empty, or its guard may have expired. A stamp from the future has no age, and guards nothing.
fn may_be_garbage(record: &Record) -> bool {
    match record.ages.first().filter(|_| !record.guard.is_zero()) {
        Some((_, age)) => *age >= record.guard || age.is_zero(),
        None => !record.listed,
    }
}
