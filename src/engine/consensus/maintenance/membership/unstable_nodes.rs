//! [`UnstableNodes`]: finds nodes that join again and again. Between two joins such a node looks healthy.

use std::collections::VecDeque;
use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::runtime::Moment;
use crate::types::ids::NodeIndex;

/// A node is unstable after this many joins within [`WINDOW`]. Routine work needs one or two.
const UNSTABLE_FROM: usize = 5;
const WINDOW: Duration = Duration::from_secs(60);

/// The joins within the window, the oldest first.
#[derive(Default)]
pub(super) struct UnstableNodes(VecDeque<(NodeIndex, Moment)>);

impl UnstableNodes {
    /// Counts the joins between the daemon's view and a later list, and updates the notes of the nodes.
    pub(super) fn update(&mut self, cluster: &Cluster, list: &MemberList) {
        let now = cluster.runtime.clock.now();
        let before = cluster.views.current();
        self.0.retain(|(_, at)| now.since(*at) < WINDOW);
        for (node, entry) in list.nodes() {
            let was = before.as_ref().and_then(|before| before.list.entry(node));
            let has_joined = was.is_some_and(|was| was.incarnation != entry.incarnation);
            if was.is_none() {
                // The index may have been another server's.
                self.0.retain(|(other, _)| *other != node);
            }
            self.0.extend(has_joined.then_some((node, now)));
            let recent = self.0.iter().filter(|(other, _)| *other == node).count();
            cluster.history.note(node, |notes| {
                notes.joins += u64::from(has_joined);
                notes.is_unstable = recent >= UNSTABLE_FROM;
            });
        }
    }
}
