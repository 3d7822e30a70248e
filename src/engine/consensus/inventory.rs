//! [`ClusterInventory`]: how much the cluster has, and which daemons serve it.
//!
//! Daemons do not know each other. But each reports to the nodes regularly, and describes itself
//! in these reports ([`KnownDaemon`]). All of this is for display.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::Cluster;
use super::members::View;
use super::register::wait_unless;
use crate::node::operation::{Answer, Inventory, Operation};
use crate::types::ids::ProposerId;
use crate::types::level::Level;

/// What daemons tell others about themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDaemon {
    /// Identifies this run of the daemon.
    #[serde(with = "proposer_text")]
    pub proposer: ProposerId,
    /// The name of its machine, container or pod.
    pub host: String,
    /// Its version of majorityd.
    pub version: String,
    /// When it started, in milliseconds of Unix time by its clock.
    pub started_unix_ms: u64,
    /// The highest level that it supports. May be absent.
    #[serde(default)]
    pub level: Level,
    /// The locations in its `nodes.addresses`. May be absent.
    #[serde(default)]
    pub servers: Vec<String>,
}

/// Numbers of locks, keys and queues, by the indexes of a quorum, and the daemons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInventory {
    /// Locks with a holder or waiters.
    pub locks: u64,
    /// Keys with a value.
    pub keys: u64,
    /// Queues.
    pub queues: u64,
    /// Daemons that reported within the last hour.
    pub daemon_count: u64,
    /// Those that reported last, with the time since then; by host.
    pub daemons: Vec<(KnownDaemon, Duration)>,
}

impl ClusterInventory {
    /// A listed daemon by its id.
    pub fn daemon(&self, proposer: ProposerId) -> Option<&KnownDaemon> {
        self.daemons.iter().map(|(daemon, _)| daemon).find(|daemon| daemon.proposer == proposer)
    }

    /// Merges the answers of several nodes. The counts are medians, like those of queues.
    fn merge(answers: &[Inventory]) -> Self {
        let median = |pick: fn(&Inventory) -> u64| {
            let mut counts: Vec<u64> = answers.iter().map(pick).collect();
            counts.sort_unstable();
            counts.get(counts.len().saturating_sub(1) / 2).copied().unwrap_or(0)
        };
        let mut latest: BTreeMap<&str, Duration> = BTreeMap::new();
        for (text, ago) in answers.iter().flat_map(|answer| &answer.reported) {
            let known = latest.entry(text).or_insert(*ago);
            *known = (*known).min(*ago);
        }
        // A later version may describe itself differently. Such daemons only count.
        let daemons =
            latest.into_iter().filter_map(|(text, ago)| Some((serde_json::from_str(text).ok()?, ago)));
        let mut daemons: Vec<(KnownDaemon, Duration)> = daemons.collect();
        daemons.sort_by(|(one, _), (other, _)| {
            (&one.host, one.started_unix_ms).cmp(&(&other.host, other.started_unix_ms))
        });
        Self {
            locks: median(|answer| answer.locks),
            keys: median(|answer| answer.keys),
            queues: median(|answer| answer.queues),
            daemon_count: median(|answer| answer.daemons),
            daemons,
        }
    }
}

impl Cluster {
    /// Reads the inventory, with up to `daemons` of the daemons. `None` without a quorum.
    pub async fn inventory(&self, daemons: usize) -> Option<ClusterInventory> {
        self.inventory_under(&*self.views.current()?, daemons).await
    }

    pub(super) async fn inventory_under(&self, view: &View, daemons: usize) -> Option<ClusterInventory> {
        let pick = |answer| if let Answer::Inventory(inventory) = answer { Some(inventory) } else { None };
        let question = Operation::Inventory { limit: daemons };
        let answers =
            self.ask_quorum(view, &question, |_, answer| pick(answer), |_| wait_unless(false)).await?;
        Some(ClusterInventory::merge(&answers))
    }
}

/// Writes the id as text, because JSON numbers lose precision above 2^53.
mod proposer_text {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::types::ids::ProposerId;

    pub fn serialize<S: Serializer>(id: &ProposerId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{:016x}", id.0))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ProposerId, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map(ProposerId).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn daemon(id: u64, host: &str) -> KnownDaemon {
        KnownDaemon {
            proposer: ProposerId(id),
            host: host.into(),
            version: "0.1.0".into(),
            started_unix_ms: 1,
            level: Level::LATEST,
            servers: Vec::new(),
        }
    }

    #[test]
    fn answers_of_nodes_are_merged() {
        let text = |id, host| serde_json::to_string(&daemon(id, host)).unwrap();
        let seconds = Duration::from_secs;
        let answer = |locks, reported: Vec<(String, Duration)>| Inventory {
            locks,
            daemons: reported.len() as u64,
            reported,
            ..Inventory::default()
        };
        let newer = "{\"later\": true}".to_owned();
        let merged = ClusterInventory::merge(&[
            answer(7, vec![(text(u64::MAX, "b"), seconds(9)), (newer, seconds(1))]),
            answer(9, vec![(text(u64::MAX, "b"), seconds(1)), (text(2, "a"), seconds(3))]),
            answer(8, vec![]),
        ]);
        assert_eq!((merged.locks, merged.daemon_count), (8, 2));
        assert_eq!(merged.daemons, [(daemon(2, "a"), seconds(3)), (daemon(u64::MAX, "b"), seconds(1))]);
        assert_eq!(merged.daemon(ProposerId(u64::MAX)), Some(&daemon(u64::MAX, "b")));
    }
}
