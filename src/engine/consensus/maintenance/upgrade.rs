//! Finds the daemons that keep the [level](crate::types::level) of the cluster from being raised.

use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::inventory::KnownDaemon;
use crate::consensus::members::{LevelStatus, View};
use crate::types::level::Level;

/// A daemon that has reported within this time is considered running. Daemons report every second, or
/// say in advance for how long they stand by.
const RUNNING: Duration = Duration::from_secs(15);
/// How many daemons are looked at.
const DAEMONS_MAX: usize = 10_000;
/// How many outdated daemons the status's summary and the log name.
const NAMED_MAX: usize = 3;
/// The 85 s are [`RUNNING`] after the longest standby.
const ADVICE: &str =
    "Stop them, or upgrade them to version 1.2.0 first. If they have stopped, wait up to 85 s";

/// Why the level was not raised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    /// Some running daemons don't support the next level.
    #[error("these daemons don't support level {}: {}. {ADVICE}", Level::LATEST, .outdated.join(", "))]
    Outdated {
        /// Their hosts and versions.
        outdated: Vec<String>,
    },
    /// The daemon has not read a member list with the latest level.
    #[error("no quorum confirmed the level: {detail}; run the command again")]
    Unconfirmed {
        /// The problems of the nodes.
        detail: String,
    },
}

/// The daemons that have reported lately. `None` without a quorum.
pub(super) async fn running_daemons(cluster: &Cluster, view: &View) -> Option<Vec<KnownDaemon>> {
    let daemons = cluster.inventory_under(view, DAEMONS_MAX).await?.daemons;
    Some(daemons.into_iter().filter(|(_, ago)| *ago < RUNNING).map(|(daemon, _)| daemon).collect())
}

/// Running daemons that don't support the latest level, with their versions. `None` without a quorum.
pub(super) async fn outdated_daemons(cluster: &Cluster, view: &View) -> Option<Vec<String>> {
    let outdated =
        running_daemons(cluster, view).await?.into_iter().filter(|daemon| daemon.level < Level::LATEST);
    Some(outdated.map(|daemon| format!("{} (version {})", daemon.host, daemon.version)).collect())
}

/// Describes what a daemon waits for, in one line of limited length.
pub(super) fn describe(LevelStatus { level, outdated }: &LevelStatus) -> String {
    let mut names = outdated[..outdated.len().min(NAMED_MAX)].join(", ");
    if outdated.len() > NAMED_MAX {
        names += &format!(" and {} more", outdated.len() - NAMED_MAX);
    }
    format!(
        "the cluster has level {level}, and this daemon serves only level {}. It raises the level when these daemons \
         have stopped: {names}. {ADVICE}",
        Level::LATEST
    )
}

/// The level of a cluster that this daemon serves.
///
/// # Errors
/// An [`UpgradeError`], if the daemon does not serve yet.
pub fn served_level(cluster: &Cluster) -> Result<Level, UpgradeError> {
    match (cluster.views.current(), cluster.history.lower_level()) {
        (Some(view), _) => Ok(view.list.level.number),
        (None, Some(LevelStatus { outdated, .. })) => Err(UpgradeError::Outdated { outdated }),
        (None, None) => Err(UpgradeError::Unconfirmed { detail: cluster.describe_problems() }),
    }
}
