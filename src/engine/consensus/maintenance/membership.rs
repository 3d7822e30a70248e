//! [`Membership`]: the task that keeps the member list.
//!
//! It reads the list about once a second, and at once when a node turns out to use another one.
//! Then it does what the list needs: it finishes a half-written list, brings nodes up to date, lets
//! a node join that has lost its memory, and founds or recovers a cluster. [`ListState`] says what
//! the answers mean.
//!
//! It always begins with a read, and prepares only to change or finish the list. So many daemons
//! can do this at the same time without disturbing each other. "The member list" in
//! `docs/internals/protocol.md` has the reasons.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, future};

use super::drain::Drains;
use super::join::Join;
use super::lease_tracker::LeaseTracker;
use super::recovery::{self, Recovery, RecoveryMode};
use super::stalled_joins::StalledJoins;
use super::{rounds, rules};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::{ListAnswer, ListState, cluster_of_quorum};
use crate::consensus::members::{ClusterLevel, EventKind, MemberList, MemberState, RecoveryLoss, View};
use crate::node::NodeState;
use crate::node::handshake::ServerRefusal;
use crate::node::operation::{Accept, Answer, Operation, Record, Stamp};
use crate::runtime::Moment;
use crate::types::ids::{ClusterId, MemoryId, NodeIndex};

pub use super::settings::MembershipSettings;

/// Time between two reads of the list, if nothing calls for one.
const INTERVAL: Duration = Duration::from_secs(1);
/// Shortest time between two reads of the list.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// How long another daemon may take to finish a founding. For a half-written list it is a tenth of
/// that.
const PATIENCE: Duration = Duration::from_secs(3);

/// The task that keeps the member list.
pub struct Membership {
    pub(super) cluster: Arc<Cluster>,
    pub(super) settings: MembershipSettings,
    /// Since when this daemon has been waiting for another one to finish a founding or a list.
    waiting_since: Option<Moment>,
    /// The latest warning. It is logged only when it changes.
    last_warning: String,
    /// When the task was created. At first nodes need a moment to connect, which is worth no
    /// warning.
    started: Moment,
    /// Whether this daemon has ever seen a member list. If so, a cluster without one is not new.
    has_seen_list: bool,
    /// When this daemon last saw that all N nodes were without a list and without a memory.
    pub(super) seen_clean: Option<Moment>,
    /// Memory ids that this daemon has made for joins which it has not begun yet.
    unbegun_joins: BTreeSet<MemoryId>,
    stalled_joins: StalledJoins,
    drains: Drains,
    recovery: Recovery,
    /// The last recovery after which locks were granted again: q nodes said that the wait was over.
    /// This daemon remembers it, because nodes that join later have held the stamp for less long.
    recovered: Option<Stamp>,
    leases: LeaseTracker,
}

/// When to read the list again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextRead {
    /// After the interval, or when a node uses another list.
    Later,
    /// Soon, because something was changed or is about to be.
    Soon,
}

impl Membership {
    /// Creates the task; [`Membership::run`] runs it.
    pub fn new(cluster: Arc<Cluster>, settings: MembershipSettings) -> Self {
        let started = cluster.runtime.clock.now();
        let recovery = Recovery::new(cluster.clone(), settings.recovery);
        Self {
            cluster,
            settings,
            waiting_since: None,
            last_warning: String::new(),
            started,
            has_seen_list: false,
            seen_clean: None,
            unbegun_joins: BTreeSet::new(),
            stalled_joins: StalledJoins::default(),
            drains: Drains::default(),
            recovery,
            recovered: None,
            leases: LeaseTracker::new(started),
        }
    }

    /// Runs until the daemon stops.
    pub async fn run(mut self) {
        let mut pause_max = PAUSE_MIN;
        loop {
            // Listen before reading, so that no request is missed.
            let requested = self.cluster.views.refresh_requested();
            let runtime = &self.cluster.runtime.clone();
            let next = self.update().await;
            let has_list = self.cluster.views.current().is_some();
            if next == NextRead::Soon || !has_list {
                // A random pause that grows, so that daemons which want the same change do not
                // collide.
                pause_max = (pause_max * 2).min(INTERVAL / 2);
                let timer =
                    runtime.clock.sleep_until(runtime.clock.now() + runtime.entropy.jitter(pause_max));
                match next {
                    NextRead::Soon => timer.await,
                    // A node that has just become reachable may have a list.
                    NextRead::Later => drop(future::select(requested, timer).await),
                }
                runtime.clock.sleep_until(runtime.clock.now() + PAUSE_MIN).await;
                continue;
            }
            pause_max = PAUSE_MIN;
            let timer = runtime.clock.sleep_until(runtime.clock.now() + INTERVAL);
            future::select(requested, timer).await;
            runtime.clock.sleep_until(runtime.clock.now() + PAUSE_MIN).await;
        }
    }

    /// Reads the list once, and does what it needs.
    async fn update(&mut self) -> NextRead {
        self.follow_founding();
        let answers = rounds::read(&self.cluster).await;
        let state = ListState::of(&answers, self.cluster.connections.configured);
        self.cluster.history.set_problem(None);
        self.has_seen_list |= !matches!(state, ListState::Absent { .. });
        match state {
            ListState::Committed { record, list, behind, wait } => {
                self.on_committed(record, list, behind, wait, &answers).await
            }
            ListState::Unfinished { record, list } => self.on_unfinished(&record, &list, &answers).await,
            ListState::TooFew { counted, founding_stuck, list, .. } => {
                self.on_too_few(counted, founding_stuck, &list, &answers).await
            }
            ListState::Absent { .. } if self.cluster.connections.listed().is_some() => {
                self.on_list_missing(answers.len());
                NextRead::Soon
            }
            ListState::Absent { new_cluster: true } if self.may_found() => {
                self.found(None).await;
                NextRead::Soon
            }
            ListState::Absent { .. } => {
                let (answered, nodes) = (answers.len(), self.cluster.size().nodes());
                self.warn(format!(
                    "there is no member list yet: a new cluster is founded when all {nodes} nodes answer, and \
                     {answered} do: {}",
                    self.cluster.describe_problems()
                ));
                // If fewer than q nodes have answered, the next one to become reachable may have a
                // list.
                if answered < self.cluster.size().quorum() { NextRead::Later } else { NextRead::Soon }
            }
            ListState::Unreadable(error) => {
                self.warn(format!(
                    "the member list can't be read ({error}); a newer version of majorityd may have written it"
                ));
                NextRead::Soon
            }
            ListState::TooNew(level) => {
                self.on_too_new(&level);
                NextRead::Later
            }
            ListState::Mixed(clusters) => {
                self.on_mixed(&clusters);
                NextRead::Soon
            }
        }
    }

    /// A cluster that was resized is not founded again: its daemons may be configured with different
    /// servers, and each group would found a cluster of its own.
    fn on_list_missing(&mut self, answered: usize) {
        if answered < self.cluster.size().nodes() {
            return self.warn(format!(
                "no node has answered with a member list: {}",
                self.cluster.describe_problems()
            ));
        }
        let problem = "all nodes are empty: to found a new cluster, stop all daemons, and start them with the same nodes.addresses";
        self.cluster.history.set_problem(Some(problem.to_owned()));
        self.warn(problem.to_owned());
    }

    /// If a quorum of the nodes has moved to a new cluster, this daemon follows. All nodes had lost
    /// everything then, and another daemon has founded the new cluster.
    fn follow_founding(&self) {
        let batchers = self.cluster.batchers();
        let refused = batchers.iter().filter_map(|batcher| match batcher.node().state() {
            NodeState::Refused(ServerRefusal::OtherCluster { found, .. }) => {
                Some((batcher.node().index(), found))
            }
            _ => None,
        });
        if cluster_of_quorum(&refused.collect::<Vec<_>>(), self.cluster.size()).is_some() {
            self.cluster.known().set(None);
        }
    }

    async fn on_committed(
        &mut self,
        record: Record,
        list: MemberList,
        behind: Vec<NodeIndex>,
        wait: Duration,
        answers: &[ListAnswer],
    ) -> NextRead {
        if list.is_recovering() {
            return self.recover(&list, answers).await;
        }
        if rules::is_unconfirmed(list.founding) {
            // Usually the founder confirms it. If it does not, this daemon confirms it or starts
            // over.
            if self.has_waited(PATIENCE) {
                let all_count = answers.iter().all(|answer| list.counts(answer.node, answer.memory));
                if all_count || answers.len() < self.cluster.size().nodes() {
                    rounds::change(&self.cluster, Some(MemberChange::ConfirmFounding)).await;
                } else {
                    self.found(Some(&list)).await;
                }
            }
            return NextRead::Soon;
        }
        self.waiting_since = None;
        self.recovery.end();
        if wait.is_zero() {
            self.recovered = list.recovery;
        }
        let grants = self.recovered == list.recovery;
        if !grants {
            self.cluster.views.expect_grants(self.cluster.runtime.clock.now() + wait);
        }
        let view = View { vid: record.vid, grants, list };
        if self.cluster.views.current().as_deref() != Some(&view) {
            self.install(&view, wait);
        }
        self.cluster.connections.keep_only(&view.list);
        self.begin_joins(&view);
        let mut next = NextRead::Later;
        if !behind.is_empty() {
            next = self.bring_up_to_date(&record, &view.list, behind).await;
        }
        let mut without_memory = answers.iter().filter(|answer| !view.counts(answer.node, answer.memory));
        if let Some(answer) = without_memory.find(|answer| self.cluster.is_too_small(answer.node)) {
            let node = answer.node;
            self.warn(format!("node {node} can't join: its maxmemory is too small for the cluster's data"));
        }
        let stalled = self.stalled_joins.find(&self.cluster, &view.list, answers, &self.unbegun_joins).await;
        let limits =
            self.leases.next_change(&self.cluster, &self.settings, &record, &view.list, answers).await;
        let takeover = self.drains.tend(&self.cluster, &view.list, self.settings.join_rate).await;
        if let Some(change) = self.member_change(&view.list, answers, stalled).or(takeover).or(limits) {
            if let MemberChange::Rejoin { fresh, .. } = &change {
                // Remember the id before the change is sent. Only the daemon that made an id may
                // begin the join.
                self.unbegun_joins.insert(*fresh);
            }
            if rounds::change(&self.cluster, Some(change.clone())).await {
                match change {
                    // Nothing is wrong: a client has asked for a longer lease.
                    MemberChange::RaiseTtl { .. } | MemberChange::LimitLeases { .. } => {
                        tracing::info!(%change, "the member list was changed");
                    }
                    _ => tracing::warn!(%change, "the member list was changed"),
                }
            }
            next = NextRead::Soon;
        }
        next
    }

    /// Makes this the list that the daemon uses, and logs the difference.
    fn install(&mut self, view: &View, wait: Duration) {
        let members = view.list.entries.iter().filter(|entry| entry.state == MemberState::Member).count();
        tracing::info!(list = %view.vid, members, grants = view.grants, "using a new member list");
        let was_waiting = self.cluster.views.current().is_some_and(|before| !before.grants);
        let is_new = view.list.founding_wait().is_some();
        match (was_waiting, view.grants) {
            (false, false) if is_new => tracing::warn!(
                "no locks are granted for another {} s, in case a client has one from before. If the cluster is new, run \
                 `majorityd cluster bootstrap`",
                wait.as_secs() + 1
            ),
            (false, false) => tracing::warn!(
                "no locks are granted for another {} s: leases from before the recovery may still be running",
                wait.as_secs() + 1
            ),
            (true, true) => tracing::info!("locks are granted again: no lease from before is valid"),
            (true, false) | (false, true) => {}
        }
        self.last_warning.clear();
        self.record_events(view);
        self.record_resize(view);
        self.cluster.views.install(view.clone());
    }

    /// The change of the members that the list needs, by the answers of the nodes.
    fn member_change(
        &self,
        list: &MemberList,
        answers: &[ListAnswer],
        stalled: Option<NodeIndex>,
    ) -> Option<MemberChange> {
        let rejoining = answers.iter().find_map(|answer| {
            let entry = *list.entry(answer.node)?;
            let must_rejoin = match entry.state {
                MemberState::Member => answer.memory != Some(entry.memory),
                MemberState::Joining => stalled == Some(answer.node),
                MemberState::Out => true,
            };
            // A node that is too small would lose its old data and then run out of memory.
            (must_rejoin && !self.cluster.is_too_small(answer.node)).then_some((answer.node, entry))
        });
        if let Some((node, was)) = rejoining {
            let fresh = rounds::fresh_memory(&self.cluster);
            return Some(MemberChange::Rejoin { node, was, fresh });
        }
        let ttl_max_ms = u64::try_from(self.settings.ttl_max.as_millis()).unwrap_or(u64::MAX);
        (ttl_max_ms > list.ttl_max_ms).then_some(MemberChange::RaiseTtl { ttl_max_ms })
    }

    /// Begins the joins whose ids this daemon has made, each once.
    fn begin_joins(&mut self, view: &View) {
        for (node, entry) in view.list.nodes() {
            if entry.state == MemberState::Joining && self.unbegun_joins.remove(&entry.memory) {
                let join = Join {
                    cluster: self.cluster.clone(),
                    node,
                    memory: entry.memory,
                    list: view.vid,
                    rate: self.settings.join_rate,
                };
                self.cluster.runtime.spawner.spawn(join.run().boxed());
            }
        }
    }

    /// Records what a new list changes for the nodes, for operators.
    fn record_events(&self, view: &View) {
        let before = self.cluster.views.current();
        for (node, entry) in view.list.nodes() {
            if !view.list.size().contains(node)
                || before.as_ref().is_some_and(|before| !before.list.size().contains(node))
            {
                continue;
            }
            let was = before.as_ref().and_then(|before| before.list.entry(node)).copied();
            let (kind, text) = match (was.map(|was| was.state), entry.state) {
                (was, MemberState::Joining) if was != Some(MemberState::Joining) => (
                    EventKind::MemoryLost,
                    "it lost its memory (a restart, FLUSHALL or a new server) and is joining again",
                ),
                (was, MemberState::Out) if was != Some(MemberState::Out) => (
                    EventKind::PutOut,
                    "no daemon has reached it for long; it must join again when it is back",
                ),
                (Some(MemberState::Joining | MemberState::Out), MemberState::Member) => {
                    self.cluster.history.note(node, |notes| notes.join = None);
                    (EventKind::Joined, "it is a member again")
                }
                _ => continue,
            };
            self.cluster.record_event(kind, Some(node), text.to_owned());
        }
        let is_new_recovery = before.is_none_or(|before| before.list.recovery != view.list.recovery);
        if view.list.loss != RecoveryLoss::None && is_new_recovery {
            recovery::report_loss(&self.cluster, view.list.loss, &view.list);
        }
    }

    /// Records which nodes a new list adds or removes, and warns if the configuration is out of date now.
    fn record_resize(&self, view: &View) {
        let (before, size) =
            (self.cluster.views.current().map(|before| before.list.size()), view.list.size());
        if before == Some(size) {
            return;
        }
        let before = before.unwrap_or(size);
        for node in before
            .indexes()
            .chain(size.indexes())
            .filter(|node| before.contains(*node) != size.contains(*node))
        {
            let change = if size.contains(node) { "added" } else { "removed" };
            tracing::info!(%node, nodes = size.nodes(), "a node was {change}");
            self.cluster.history.note(node, |notes| notes.join = None);
            self.cluster.record_event(
                EventKind::Resized,
                Some(node),
                format!("it was {change}; the size of the cluster is {}", size.nodes()),
            );
        }
        if let Some(advice) = self.cluster.connections.outdated(&view.list.servers) {
            tracing::warn!("{advice}");
        }
    }

    async fn on_unfinished(
        &mut self,
        record: &Record,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> NextRead {
        self.warn(format!("the member list {} is not agreed on yet", record.ballot));
        if list.is_recovering() {
            return self.recover(list, answers).await;
        }
        let patience = if list.founding { PATIENCE } else { PATIENCE / 10 };
        if self.has_waited(patience) {
            match list.founding {
                true => self.found(Some(list)).await,
                false => _ = rounds::change(&self.cluster, None).await,
            }
        }
        NextRead::Soon
    }

    async fn on_too_few(
        &mut self,
        counted: usize,
        founding_stuck: bool,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> NextRead {
        if founding_stuck {
            if self.has_waited(PATIENCE) {
                self.found(Some(list)).await;
            }
            return NextRead::Soon;
        }
        if !list.founding || list.is_recovering() {
            return self.recover(list, answers).await;
        }
        let quorum = self.cluster.size().quorum();
        self.warn(format!(
            "{counted} of {} nodes have their memory, and {quorum} are needed: {}",
            self.cluster.size().nodes(),
            self.cluster.describe_problems()
        ));
        NextRead::Soon
    }

    /// Serves nothing any more: this daemon would store values without the parts that it does not know.
    fn on_too_new(&mut self, level: &ClusterLevel) {
        let problem = format!(
            "this daemon is too old for the cluster, whose level is {}: upgrade it to version {} or later",
            level.number, level.since
        );
        self.cluster.history.set_problem(Some(problem.clone()));
        self.cluster.views.remove();
        self.warn(problem);
    }

    fn on_mixed(&mut self, clusters: &[(NodeIndex, ClusterId)]) {
        let places = clusters.iter().filter_map(|(index, id)| {
            Some(format!("node {index} at {} to {id}", self.cluster.batcher(*index)?.node().address()))
        });
        let problem = format!(
            "the nodes belong to different clusters ({}), and no cluster has a majority of them: correct \
             nodes.addresses or, if a server's data may be deleted, send it FLUSHDB",
            places.collect::<Vec<_>>().join(", ")
        );
        self.cluster.history.set_problem(Some(problem.clone()));
        self.warn(problem);
    }

    /// Takes the next step of a recovery: too many nodes have lost their memory, or a recovery from
    /// that is not confirmed.
    async fn recover(&mut self, list: &MemberList, answers: &[ListAnswer]) -> NextRead {
        if let Some(problem) = self.recovery.step(list, answers).await {
            self.warn(problem);
        }
        NextRead::Soon
    }

    /// Whether a cluster that looks new may be founded. If this daemon has seen a list before, the
    /// cluster has lost everything, and the settings may leave that to the operator.
    fn may_found(&self) -> bool {
        !self.has_lost_everything() || self.settings.recovery != RecoveryMode::Manual
    }

    /// Whether a cluster without a list is not new, but has lost everything.
    pub(super) fn has_lost_everything(&self) -> bool {
        rules::has_lost_everything(self.has_seen_list)
    }

    /// Sends the committed list to nodes that have an older one.
    async fn bring_up_to_date(
        &mut self,
        record: &Record,
        list: &MemberList,
        behind: Vec<NodeIndex>,
    ) -> NextRead {
        let accept = rounds::accept_of(record.ballot, record.vid, None, list);
        let accept = Accept { recent: record.recent.clone(), value: record.value.clone(), ..accept };
        let encoded = Operation::Accept(Arc::new(accept)).encode();
        let answers = self.cluster.ask(behind.into_iter().map(|node| (node, encoded.clone()))).await;
        let is_refused = answers.iter().any(|(_, _, answer)| *answer != Answer::Accepted);
        if is_refused {
            // The node has promised a higher ballot, so it needs a round with an even higher one.
            rounds::change(&self.cluster, None).await;
        }
        self.cluster.views.nodes_updated();
        if is_refused { NextRead::Soon } else { NextRead::Later }
    }

    /// Whether this daemon has waited long enough for another one. If so, the wait begins anew.
    fn has_waited(&mut self, length: Duration) -> bool {
        let now = self.cluster.runtime.clock.now();
        let since = *self.waiting_since.get_or_insert(now);
        let is_over = now.since(since) >= length;
        if is_over {
            self.waiting_since = None;
        }
        is_over
    }

    /// Logs a warning unless it is the same as the last one.
    fn warn(&mut self, warning: String) {
        let has_just_started = self.cluster.runtime.clock.now().since(self.started) < INTERVAL;
        if self.last_warning != warning && !has_just_started {
            tracing::warn!("{warning}");
            self.last_warning = warning;
        }
    }
}
