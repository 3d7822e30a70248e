//! [`Joins`]: lets nodes join that have lost their data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use super::decision;
use super::stalled_joins::StalledJoins;
use super::unstable_nodes::UnstableNodes;
use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::join::Join;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::{MemberState, View};
use crate::runtime::{Moment, mutant};
use crate::types::ids::Incarnation;

/// How long an estimate of the cluster's data is used.
const ESTIMATE_FOR: Duration = Duration::from_secs(10);
/// How many incarnation ids a daemon remembers whose changes may still be committed.
const UNBEGUN_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Joins {
    /// Incarnation ids that this daemon has made for joins which it has not begun yet.
    unbegun: BTreeSet<Incarnation>,
    stalled: StalledJoins,
    pub(super) unstable: UnstableNodes,
    estimate_from: Moment,
}

impl Joins {
    /// The change that lets a node join, if one needs it.
    pub(super) async fn next_change(
        &mut self,
        cluster: &Cluster,
        view: &View,
        answers: &[ListAnswer],
    ) -> Option<MemberChange> {
        let now = cluster.runtime.clock.now();
        let needs_estimate = view.list.nodes().any(|(node, entry)| {
            entry.state == MemberState::Joining || cluster.lacks_space(view, node, u64::MAX)
        });
        if needs_estimate && now >= self.estimate_from {
            self.estimate_from = now + ESTIMATE_FOR;
            let estimate = cluster.estimate_data(view).await;
            *cluster.data_size.lock() = Some(estimate);
        }
        let stalled = self.stalled.find(cluster, &view.list, answers).await;
        let mut needy = decision::must_join(&view.list, answers, stalled).into_iter();
        let (node, was) = needy.find(|(node, _)| cluster.can_join(view, *node))?;
        // A join would empty a node whose data the members may still need.
        let is_intact = answers.iter().any(|it| it.node == node && it.incarnation == Some(was.incarnation));
        mutant!(EmptiedBeforeDrain, let is_intact = false);
        if let Some(drain) = view.list.drain_of(node).filter(|_| is_intact) {
            return Some(MemberChange::Readmit { node, mark: drain.mark });
        }
        // Shows operators the cause, which the join removes.
        rounds::witnesses(cluster, vec![node]).await;
        Some(MemberChange::Rejoin { node, was, fresh: rounds::fresh_incarnation(cluster) })
    }

    /// Notes an id that this daemon has made. No other daemon may begin its join.
    pub(super) fn expect(&mut self, fresh: Incarnation) {
        // Others have failed long ago. If one is committed after all, its join stalls and is started over.
        if self.unbegun.len() >= UNBEGUN_MAX {
            self.unbegun.clear();
        }
        self.unbegun.insert(fresh);
    }

    /// Begins the joins whose ids this daemon has made, each once.
    pub(super) fn begin(&mut self, cluster: &Arc<Cluster>, view: &View, rate: usize) {
        for (node, entry) in view.list.nodes() {
            if entry.state == MemberState::Joining && self.unbegun.remove(&entry.incarnation) {
                let join = Join {
                    cluster: cluster.clone(),
                    node,
                    incarnation: entry.incarnation,
                    list: view.vid,
                    rate,
                };
                cluster.runtime.spawner.spawn(join.run().boxed());
            }
        }
    }
}
