//! Says once in the log how long a joint restart of the servers would stop locks.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Settings;
use crate::consensus::Cluster;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::lease_limits::OwnTtls;
use crate::consensus::members::wait_advice;

/// The pause while too few servers answer.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub(super) fn own_ttls(settings: &Settings) -> OwnTtls {
    OwnTtls { default: settings.locks.ttl_default, max: settings.locks.ttl_max }
}

pub(super) async fn log(cluster: Arc<Cluster>, own: OwnTtls) {
    loop {
        let refreshed = cluster.views.refreshed();
        let Some(view) = cluster.views.current() else {
            refreshed.await;
            continue;
        };
        let size = view.list.size();
        let disks = rounds::persistence(&cluster, size.indexes().collect()).await;
        let policies: Vec<_> = disks.iter().map(|(_, disk)| disk.policy).collect();
        if let Some((forecast, advice)) = wait_advice::forecast(size, &policies, Some(&view.list), own) {
            return tracing::info!("{forecast}: {advice}");
        }
        cluster.runtime.sleep(RETRY_PAUSE).await;
    }
}
