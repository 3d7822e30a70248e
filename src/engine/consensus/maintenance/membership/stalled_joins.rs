//! [`StalledJoins`]: finds joins that make no progress, so that they can be started over.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::{JoinProgress, MemberList, MemberState};
use crate::node::operation::{Answer, Operation, ReportAnswer};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};

/// A join without progress for this time, and up to half as much at random, has stalled.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// A node that has done a step of its join within this time makes progress, even if the step found no records.
const MOVING_WITHIN: Duration = Duration::from_secs(3);

/// The most time between two looks that counts towards a stall. A daemon looks only while the cluster has a quorum, and
/// no join can make progress without one.
const LOOK_WITHIN: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct StalledJoins(BTreeMap<NodeIndex, WatchedJoin>);

struct WatchedJoin {
    last: Progress,
    /// For how long this daemon has seen no progress.
    idle: Duration,
    looked: Moment,
    /// The first count of merged records that this daemon has seen, and when.
    first: Option<(u64, Moment)>,
}

/// The progress of a join, as the joining node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    /// The incarnation that the list names.
    incarnation: Incarnation,
    /// The incarnation that the node has.
    answered: Option<Incarnation>,
    merged: u64,
    wiping: bool,
}

impl StalledJoins {
    /// Asks the joining nodes for their progress. Returns a node whose join has stalled, each time
    /// until it is started over: the caller may leave that to other daemons at first.
    pub(super) async fn find(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> Option<NodeIndex> {
        let joining = |node: NodeIndex| list.entry(node).filter(|entry| entry.state == MemberState::Joining);
        self.0.retain(|node, join| {
            joining(*node).is_some_and(|entry| entry.incarnation == join.last.incarnation)
        });
        let mut stalled = None;
        for answer in answers {
            let Some(entry) = joining(answer.node) else { continue };
            let report = Operation::ReadReports { is_gated: false };
            let Some((answered, Answer::Reported(ReportAnswer { join, .. }))) =
                rounds::ask_one(cluster, answer.node, &report).await
            else {
                continue;
            };
            let join = join.filter(|_| answered == Some(entry.incarnation));
            let progress = Progress {
                incarnation: entry.incarnation,
                answered,
                merged: join.map_or(0, |join| join.merged),
                wiping: join.is_some_and(|join| join.wiping),
            };
            let now = cluster.runtime.clock.now();
            let new = WatchedJoin { last: progress, idle: Duration::ZERO, looked: now, first: None };
            let watched = self.0.entry(answer.node).or_insert(new);
            let unwatched = now.since(std::mem::replace(&mut watched.looked, now));
            let counted = unwatched.min(LOOK_WITHIN);
            mutant!(OutageCountsAsStall, let counted = unwatched);
            watched.idle += counted;
            if let Some(join) = join {
                let records = cluster.data_size.lock().and_then(|size| size.records);
                let expected = records.map(|records| records.saturating_mul(list.size().quorum() as u64));
                watched.first = watched.first.or((join.merged > 0).then_some((join.merged, now)));
                let pace =
                    watched.first.map(|(first, at)| (join.merged.saturating_sub(first), now.since(at)));
                let shown = JoinProgress::new(
                    join.wiping,
                    join.merged,
                    expected,
                    pace.filter(|_| join.idle < MOVING_WITHIN),
                );
                cluster.history.note(answer.node, |notes| notes.join = Some(shown));
            }
            // A step of removing old data may take longer than one of the copy.
            let is_moving =
                join.is_some_and(|join| join.idle < if join.wiping { STALLED_AFTER } else { MOVING_WITHIN });
            if watched.last != progress || is_moving {
                (watched.last, watched.idle) = (progress, Duration::ZERO);
            } else if watched.idle > STALLED_AFTER + cluster.runtime.entropy.jitter(STALLED_AFTER / 2) {
                stalled = Some(answer.node);
            }
        }
        stalled
    }
}
