//! [`Drain`]: brings every value and every promise to a quorum of the members, so that they can do without a node.
//!
//! A value that two of three nodes accepted is on two of four after a node was added. If one of these two
//! left, a quorum of the other three could miss it. In the same way, a value may be on only one member after a node
//! was put out, and that member's failure would lose it. `docs/internals/design/membership.md#the-drain` and
//! `docs/internals/design/membership.md#nodes-that-are-out` have the reasons.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt, future};

use super::repair::{RepairResult, write_again};
use super::{rounds, upgrade};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::{DrainOrder, MemberList, Resize, View};
use crate::consensus::scan::{PAGE_COUNT, Walk};
use crate::node::operation::{Answer, Operation, PageRequest, RecordSummary, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::token::Ballot;

/// How often other daemons check that the daemon of a drain still runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// How long a step is tried. Then the drain starts over, perhaps with other members.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause before a step is tried again.
const PAUSE: Duration = Duration::from_millis(30);
/// How many registers are written at a time. Their values are in memory together.
const WRITES_AT_ONCE: usize = 32;

/// Why a drain runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A node is being removed.
    Removal(Resize),
    /// A node was put out.
    Absence(NodeIndex, DrainOrder),
}

impl Purpose {
    /// The drains that a list asks for, the most urgent first.
    fn all(list: &MemberList) -> impl Iterator<Item = Self> {
        let absences = list.absences.iter().filter_map(|it| Some(Self::Absence(it.node, it.drain?)));
        absences.chain(list.servers.resize.filter(|resize| resize.adding.is_none()).map(Self::Removal))
    }

    fn order(self) -> DrainOrder {
        match self {
            Self::Removal(Resize { daemon, mark, .. }) => DrainOrder { daemon, mark },
            Self::Absence(_, order) => order,
        }
    }

    fn is_in(self, list: &MemberList) -> bool {
        Self::all(list).any(|purpose| purpose == self)
    }
}

/// Starts the drains of this daemon, and takes over those of daemons that have died.
#[derive(Default)]
pub(super) struct Drains {
    running: Weak<Drain>,
    /// Another daemon's drain, and when that daemon last seemed to run.
    watched: Option<(DrainOrder, Moment)>,
}

impl Drains {
    /// Acts on a committed list. Returns a change if this daemon should take over.
    pub(super) async fn tend(
        &mut self,
        cluster: &Arc<Cluster>,
        list: &MemberList,
        rate: usize,
    ) -> Option<MemberChange> {
        let purpose = Purpose::all(list).next()?;
        let order = purpose.order();
        if order.daemon == cluster.proposer {
            if self.running.strong_count() == 0 {
                let drain = Arc::new(Drain::new(cluster, purpose, rate)?);
                self.running = Arc::downgrade(&drain);
                cluster.runtime.spawner.spawn(async move { drain.run().await }.boxed());
            }
            return None;
        }
        let now = cluster.runtime.clock.now();
        self.watched.take_if(|(watched, _)| *watched != order);
        if now.since(self.watched.get_or_insert((order, now)).1) < CHECK_INTERVAL {
            return None;
        }
        let watched = self.watched.take();
        let running = upgrade::running_daemons(cluster, &*cluster.views.current()?).await?;
        let is_gone = running.iter().all(|daemon| daemon.proposer != order.daemon);
        // The caller may leave the change to other daemons at first, so the next call checks again.
        self.watched = watched.filter(|_| is_gone);
        is_gone.then_some(MemberChange::TakeOver { was: order, daemon: cluster.proposer })
    }
}

/// One attempt to drain a node.
struct Drain {
    cluster: Arc<Cluster>,
    purpose: Purpose,
    /// A quorum. Between them, these members know of everything that was agreed on or promised.
    sources: Vec<(NodeIndex, Incarnation)>,
    /// How many records to compare each second; zero for no limit.
    rate: usize,
}

/// The records of one register on all sources.
type Summaries = Vec<Option<RecordSummary>>;

impl Drain {
    fn new(cluster: &Arc<Cluster>, purpose: Purpose, rate: usize) -> Option<Self> {
        let view = cluster.views.current()?;
        let quorum = view.list.size().quorum();
        let reachable = view.list.nodes().filter(|(node, _)| cluster.is_reachable(&view, *node));
        let sources: Vec<_> = reachable.map(|(node, entry)| (node, entry.incarnation)).take(quorum).collect();
        (sources.len() == quorum).then(|| Self { cluster: cluster.clone(), purpose, sources, rate })
    }

    async fn run(&self) {
        let (node, why) = match self.purpose {
            Purpose::Removal(resize) => (resize.removing.map(|node| node.0), "being removed"),
            Purpose::Absence(node, _) => (Some(node.0), "out"),
        };
        tracing::info!(node, "a node is {why}: the others get the records that they lack");
        let is_drained = self.spread_all().await.is_some();
        if is_drained && self.retry(|view| self.finish(view)).await.is_some() {
            tracing::info!(node, "the other nodes have all data of the node that is {why}");
            self.cluster.views.request_refresh();
        } else if self.cluster.views.current().is_some_and(|view| self.purpose.is_in(&view.list)) {
            let problems = self.cluster.describe_problems();
            tracing::warn!(
                node,
                problems,
                "the drain of a node that is {why} failed; it will be started over"
            );
        }
    }

    /// Notes the drain in the list. Removes no node while the others could not serve without it.
    async fn finish(&self, view: Arc<View>) -> Option<()> {
        let change = match self.purpose {
            Purpose::Removal(resize) => MemberChange::Remove(resize),
            Purpose::Absence(node, order) => MemberChange::Drained { node, mark: order.mark },
        };
        let size = change.apply(&view.list)?.size();
        let available = size.indexes().filter(|node| self.cluster.is_reachable(&view, *node)).count();
        (available >= size.quorum() && rounds::change(&self.cluster, Some(change)).await).then_some(())
    }

    async fn spread_all(&self) -> Option<()> {
        mutant!(RemovedUndrained, return Some(()));
        let cluster = &*self.cluster;
        let page_of = |node, cursor: bytes::Bytes| {
            self.retry(move |view| {
                let cursor = cursor.clone();
                async move { cluster.page_of_keys(&view, node, cursor).await }
            })
        };
        // From its first answer on, a source has a list with the drain. So it takes no rounds under earlier lists, and
        // forgets nothing.
        let mut floor = Ballot::ZERO;
        for (node, _) in &self.sources {
            floor = floor.max(page_of(*node, PageRequest::START).await?.floor);
        }
        let token = floor.token;
        mutant!(DrainIgnoresFloors, let token = Ballot::ZERO.token);
        self.retry(|view| async move { cluster.raise_floor(&view, token).await.then_some(()) }).await?;
        for (node, _) in &self.sources {
            let mut walk = Walk::new(self.rate, PAGE_COUNT);
            while !walk.is_complete() {
                let page = walk.next(&cluster.runtime, |cursor| page_of(*node, cursor)).await?;
                self.spread(page.into_keys(), floor).await?;
            }
        }
        Some(())
    }

    /// Brings what the sources have of these registers to a quorum.
    async fn spread(&self, keys: Vec<RegisterKey>, floor: Ballot) -> Option<()> {
        let first = self.summaries(&keys).await?;
        let uneven: Vec<_> =
            keys.into_iter().zip(first).filter(|(_, first)| !self.is_spread(first, first, floor)).collect();
        for some in uneven.chunks(WRITES_AT_ONCE) {
            let writes = some.iter().map(|(key, first)| {
                self.retry(move |view| async move {
                    // Most differences are writes in progress, which another round would only disturb.
                    let now = self.summaries(std::slice::from_ref(key)).await?.pop()?;
                    let is_done = self.is_spread(first, &now, floor)
                        || write_again(&self.cluster, &view, key).await != RepairResult::NotNow;
                    is_done.then_some(())
                })
            });
            future::join_all(writes).await.into_iter().collect::<Option<()>>()?;
        }
        Some(())
    }

    fn is_spread(&self, first: &Summaries, now: &Summaries, floor: Ballot) -> bool {
        let quorum_may_shrink = matches!(self.purpose, Purpose::Removal(_));
        mutant!(DrainWithoutAgreement, let quorum_may_shrink = false);
        has_caught_up(first, now, floor) && (!quorum_may_shrink || is_committed(now))
    }

    async fn summaries(&self, keys: &[RegisterKey]) -> Option<Vec<Summaries>> {
        let mut all = Vec::with_capacity(keys.len());
        // If records are large, members answer for the first ones only.
        while all.len() < keys.len() {
            let rest = &keys[all.len()..];
            all.extend(self.retry(|view| self.first_summaries(view, rest)).await?);
        }
        Some(all)
    }

    async fn first_summaries(&self, view: Arc<View>, keys: &[RegisterKey]) -> Option<Vec<Summaries>> {
        let question = Operation::Ballots { keys: keys.to_vec() }.encode();
        let questions: Vec<_> = self.sources.iter().map(|(node, _)| (*node, question.clone())).collect();
        let answers = self.cluster.ask_under(view.vid, questions.into_iter()).await;
        let counted = answers.into_iter().filter_map(|(node, incarnation, answer)| match answer {
            Answer::Ballots(summaries) if view.counts(node, incarnation) => Some(summaries),
            _ => None,
        });
        let counted: Vec<_> = counted.collect();
        let answered = counted.iter().map(Vec::len).min().filter(|_| counted.len() == self.sources.len())?;
        Some((0..answered).map(|at| counted.iter().map(|summaries| summaries[at]).collect()).collect())
    }

    /// Tries a step under the current list, as long as that has the drain and the sources.
    async fn retry<T, F: Future<Output = Option<T>>>(&self, step: impl Fn(Arc<View>) -> F) -> Option<T> {
        let runtime = &self.cluster.runtime;
        let deadline = runtime.clock.now() + PATIENCE;
        loop {
            let view = self.cluster.views.current().filter(|view| {
                self.purpose.is_in(&view.list)
                    && self.sources.iter().all(|(node, incarnation)| view.counts(*node, Some(*incarnation)))
            })?;
            let result = step(view).await;
            if result.is_some() || !runtime.may_retry(PAUSE, deadline).await {
                return result;
            }
        }
    }
}

/// Whether each source `now` has at least the ballot and the promise that any of them had at `first`. A
/// source without a record may have promised anything up to the highest floor.
fn has_caught_up(first: &Summaries, now: &Summaries, floor: Ballot) -> bool {
    let Some(ballot) = first.iter().flatten().map(|record| record.ballot).max() else { return true };
    let promises = first.iter().map(|record| record.map_or(floor, |record| record.promise));
    let promise = promises.fold(Ballot::ZERO, Ballot::max);
    mutant!(DrainIgnoresPromises, let promise = Ballot::ZERO);
    now.iter().all(|record| record.is_some_and(|record| record.ballot >= ballot && record.promise >= promise))
}

/// Whether these answers of a quorum would be enough for a read. Otherwise a value that was never committed could
/// be on a quorum of the smaller cluster.
fn is_committed(summaries: &Summaries) -> bool {
    let mut ballots = summaries.iter().map(|record| record.map_or(Ballot::ZERO, |record| record.ballot));
    let is_copied = summaries.iter().flatten().any(|record| record.copied);
    !is_copied
        && ballots.next().is_some_and(|first| !first.is_fast() && ballots.all(|ballot| ballot == first))
}
