//! [`MergeProgress`]: says how far the merge of a recovery has come.

use futures::future;

use crate::consensus::cluster::Cluster;
use crate::node::operation::{Answer, Operation};
use crate::types::ids::NodeIndex;
use crate::types::token::Ballot;

#[derive(Default)]
pub(super) struct MergeProgress {
    merged: Option<u64>,
    /// An estimate. It is made once, because hundreds of daemons may be waiting.
    records: Option<Option<u64>>,
}

impl MergeProgress {
    /// Asks the nodes about the recovery with this ballot, and updates the status.
    pub async fn update(&mut self, cluster: &Cluster, nodes: &[NodeIndex], recovery: Ballot) {
        let answers = cluster.ask_each(nodes.to_vec(), &Operation::ReadReports { is_gated: false }).await;
        let join_in =
            |(_, _, answer)| if let Answer::Reported(reported) = answer { reported.join } else { None };
        self.merged =
            answers.into_iter().filter_map(join_in).min_by_key(|join| join.idle).map(|join| join.merged);
        if self.records.is_none() {
            let samples =
                future::join_all(nodes.iter().map(|node| cluster.sample_data(*node, Some(recovery))));
            self.records = Some(samples.await.iter().filter_map(|sample| sample.records).max());
        }
        cluster.history.set_recovery_advice(Some(self.describe()));
    }

    /// For the status.
    pub fn describe(&self) -> String {
        let text = "The cluster needs a recovery, which is under way.";
        match (self.merged, self.records.flatten()) {
            (None, _) => text.to_owned(),
            (Some(merged), None) => format!("{text} It has merged {merged} records."),
            (Some(merged), Some(all)) => {
                format!("{text} It has merged {merged} of about {} records.", all.max(merged))
            }
        }
    }
}
