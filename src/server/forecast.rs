//! Says once in the log how long a joint restart of the servers would stop locks.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Settings;
use crate::consensus::Cluster;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::lease_limits::OwnTtls;
use crate::consensus::members::wait_advice;
use crate::node::data_size::DataSize;
use crate::types::duration::duration_as_text;

/// The pause while too few servers answer.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The pace of loading the files and merging them, by `benches/walks` on two cores.
const MERGED_RECORDS_PER_SECOND: f64 = 25_000.0;
const MERGED_BYTES_PER_SECOND: f64 = 50e6;
/// The longest time from the servers' return to the merge.
const RECOVERY_BEGINS_AFTER: Duration = Duration::from_secs(5);

pub(super) fn own_ttls(settings: &Settings) -> OwnTtls {
    OwnTtls { default: settings.locks.ttl_default, max: settings.locks.ttl_max }
}

/// Says how long the merge of a recovery would take with this data. `None` if that is less than a second.
pub(super) fn merge(data: DataSize, ttl: Duration) -> Option<String> {
    let (records, bytes) = data.records.zip(data.bytes)?;
    let seconds =
        (records as f64 / MERGED_RECORDS_PER_SECOND + bytes as f64 / MERGED_BYTES_PER_SECOND) as u64;
    // A holder extends after a third of its lease, and stops its job after four fifths.
    let jobs = if Duration::from_secs(seconds) + RECOVERY_BEGINS_AFTER >= ttl * 7 / 15 {
        format!(", so running jobs with leases of {} could be lost", duration_as_text(ttl))
    } else {
        String::new()
    };
    (seconds > 0).then(|| {
        format!(
            "no call would be served while about {records} records are loaded and merged, which takes roughly \
             {seconds} s and grows with their number and size{jobs}"
        )
    })
}

pub(super) async fn log(cluster: Arc<Cluster>, own: OwnTtls) {
    loop {
        let refreshed = cluster.views.refreshed();
        let Some(view) = cluster.views.current() else {
            refreshed.await;
            continue;
        };
        // A joint restart would stop locks until an operator acts, which the log has said.
        if !cluster.durability.takes_additions() {
            return;
        }
        let size = view.list.size();
        let disks = rounds::persistence(&cluster, size.indexes().collect()).await;
        let policies: Vec<_> = disks.iter().map(|(_, disk)| disk.policy).collect();
        if let Some((forecast, advice)) = wait_advice::forecast(size, &policies, Some(&view.list), own) {
            return tracing::info!("{forecast}: {advice}");
        }
        cluster.runtime.sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_grows_with_the_data_until_jobs_are_lost() {
        let of = |records, each| {
            merge(DataSize { records: Some(records), bytes: Some(records * each) }, Duration::from_secs(30))
        };
        assert_eq!(of(1_000, 400), None);
        for (records, each, loses_jobs) in
            [(100_000, 400, false), (1_000_000, 400, true), (10_000, 100_000, true)]
        {
            assert_eq!(of(records, each).unwrap().contains("could be lost"), loses_jobs, "{records}");
        }
    }
}
