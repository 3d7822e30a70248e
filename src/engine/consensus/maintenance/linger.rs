//! [`linger`]: the last work of a daemon that stops.
//!
//! Time without daemons does not count for a lease. If the only daemons are sidecars of jobs that take a second,
//! a dead holder's lease of five minutes would block 300 runs.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, future};

use super::{rounds, standby};
use crate::consensus::cluster::Cluster;
use crate::node::operation::DaemonReport;
use crate::runtime::mutant;
use crate::types::duration::duration_as_text;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The next daemon inherits a little less than this one has measured, if the node's clock runs slow.
const MARGIN: Duration = Duration::from_millis(150);
/// A node that hangs must not delay the exit.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);

/// Waits until the overdue stamps that callers have met are measured, for `max` at most. Then leaves this
/// daemon's checkpoints on the nodes, for the next one.
pub async fn linger(cluster: &Arc<Cluster>, max: Duration) {
    let runtime = &cluster.runtime;
    let until = runtime.clock.slow_now() + max;
    let mut has_logged = false;
    let mut margin = Duration::ZERO;
    loop {
        inherit(cluster).await;
        // The rest grows if another daemon starts meanwhile.
        let rest = cluster.overdue_for().min(until.since(runtime.clock.slow_now()));
        if rest.is_zero() || cluster.reachable() == 0 {
            break;
        }
        if rest >= CHECK_INTERVAL && !std::mem::replace(&mut has_logged, true) {
            let seconds = duration_as_text(Duration::from_secs(rest.as_secs()));
            tracing::info!(
                "staying for {seconds} to measure an overdue lease or id (healing.linger_max); a second SIGTERM or Ctrl-C ends this"
            );
        }
        cluster.duty.wake(runtime.clock.now());
        runtime.sleep(rest.clamp(CHECK_INTERVAL / 100, CHECK_INTERVAL)).await;
        margin = MARGIN;
    }
    if !margin.is_zero() {
        runtime.sleep(margin.min(until.since(runtime.clock.slow_now()))).await;
    }
    mutant!(NoLastReport, return);
    let Some(view) = cluster.views.current() else { return };
    let nodes = view.members().filter(|node| cluster.is_reachable(&view, *node)).collect();
    let report = rounds::reports(cluster, nodes, DaemonReport::default());
    future::select(report.boxed(), runtime.sleep(REPORT_TIMEOUT)).await;
}

/// Reads the stored checkpoints: another daemon may have measured the rest.
async fn inherit(cluster: &Cluster) {
    cluster.batchers().iter().for_each(|link| link.inherit_checkpoints_soon());
    let Some(view) = cluster.views.current() else { return };
    let reading = standby::read_reports(cluster, &view, false);
    future::select(reading.boxed(), cluster.runtime.sleep(REPORT_TIMEOUT)).await;
}
