//! [`Membership`]: the task that keeps the member list.
//!
//! It reads the list about once a second, except in standby, and at once when a node uses another one.
//! `decision` says what is next, and this file does it, with these parts:
//!
//! * `founding`: founds a cluster.
//! * `views`: makes a committed list the one that the daemon uses.
//! * `joins`: begins joins, with `stalled_joins` and `unstable_nodes`.
//! * `places`: keeps out servers that only have a member's address.
//! * `lease_tracker`: keeps the limits for leases.
//! * `patience`: leaves changes to other daemons for a while.
//!
//! It always begins with a read, and prepares only to change or finish the list. So many daemons
//! can do this at the same time without disturbing each other. `docs/internals/protocol.md#membership` has
//! the reasons.

mod decision;
mod founding;
mod joins;
mod lease_tracker;
mod patience;
mod places;
mod stalled_joins;
mod unstable_nodes;
mod views;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, Either};

use super::drain::Drains;
use super::persistence::PersistenceCheck;
use super::recovery::{Obstacle, Recovery};
use super::{reports, rounds, upgrade};
use crate::consensus::cluster::Cluster;
use crate::consensus::connections::NodeLink;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::lease_limits::OwnTtls;
use crate::consensus::members::list_state::{ListAnswer, ListState, cluster_of_quorum, clusters};
use crate::consensus::members::{ClusterLevel, LevelStatus, MemberList, View};
use crate::node::NodeState;
use crate::node::handshake::ServerRefusal;
use crate::node::operation::{Accept, Answer, Operation, Record};
use crate::runtime::{Moment, mutant};
use crate::types::duration::millis;
use crate::types::ids::NodeIndex;
use decision::{Committed, Facts, Step};
use founding::Founder;
use joins::Joins;
use lease_tracker::LeaseTracker;
use patience::{PATIENCE, Patience};
use places::{Places, Rivals};
use views::ViewKeeper;

pub use super::settings::MembershipSettings;

/// Time between two reads of the list, if nothing calls for one.
const INTERVAL: Duration = Duration::from_secs(1);
/// Shortest time between two reads of the list.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The task that keeps the member list.
pub struct Membership {
    cluster: Arc<Cluster>,
    settings: MembershipSettings,
    warnings: Warnings,
    patience: Patience,
    founder: Founder,
    recovery: Recovery,
    views: ViewKeeper,
    places: Places,
    joins: Joins,
    drains: Drains,
    leases: LeaseTracker,
}

/// What operators are told.
struct Warnings {
    /// The latest warning. It is logged only when it changes.
    last: String,
    /// At first nodes need a moment to connect, which is worth no warning.
    quiet_until: Moment,
    /// What an operator has to do, by the read that is being handled.
    problem: Option<String>,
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
        let now = cluster.runtime.clock.now();
        cluster.own_ttls.get_or_init(|| OwnTtls { default: settings.ttl_default, max: settings.ttl_max });
        Self {
            warnings: Warnings { last: String::new(), quiet_until: now + INTERVAL, problem: None },
            patience: Patience::default(),
            founder: Founder::new(cluster.clone(), settings),
            recovery: Recovery::new(cluster.clone(), settings.recovery),
            views: ViewKeeper::default(),
            places: Places::default(),
            joins: Joins::default(),
            drains: Drains::default(),
            leases: LeaseTracker::new(now, PersistenceCheck::new(settings.requires_sync)),
            cluster,
            settings,
        }
    }

    /// Runs until the daemon stops.
    pub async fn run(mut self) {
        let mut pause_max = PAUSE_MIN;
        loop {
            // Listen before reading, so that no request is missed.
            let mut requested = self.cluster.views.refresh_requested();
            let runtime = &self.cluster.runtime.clone();
            let next = self.update().await;
            self.cluster.history.set_problem(self.warnings.problem.take());
            let has_list = self.cluster.views.current().is_some();
            if next == NextRead::Soon || !has_list {
                // A random pause that grows, so that daemons which want the same change do not
                // collide.
                pause_max = (pause_max * 2).min(INTERVAL / 2);
                let timer = runtime.sleep(runtime.entropy.jitter(pause_max));
                match next {
                    NextRead::Soon => timer.await,
                    // A node that has just become reachable may have a list.
                    NextRead::Later => drop(future::select(requested, timer).await),
                }
                runtime.sleep(PAUSE_MIN).await;
                continue;
            }
            pause_max = PAUSE_MIN;
            while let Either::Right(_) = future::select(&mut requested, runtime.sleep(INTERVAL)).await
                && self.may_rest()
            {}
            runtime.sleep(PAUSE_MIN).await;
        }
    }

    /// Whether the next read can wait for a request: the daemon stands by, and expects no other list.
    fn may_rest(&self) -> bool {
        let cluster = &self.cluster;
        let Some(view) = cluster.views.current().filter(|_| cluster.duty.stands_by()) else { return false };
        let must_join = |link: &NodeLink| {
            matches!(link.node().state(), NodeState::Ready(_))
                && !view.counts(link.index(), link.incarnation())
        };
        // Only a read ends these states.
        let is_noted = |link: &NodeLink| {
            let notes = cluster.history.notes(link.index());
            notes.is_unstable || notes.has_stopped_syncing
        };
        view.grants
            && view.list.ttl_max_ms >= millis(self.settings.ttl_max)
            && view.list.servers.resize.is_none()
            && !view.list.awaits_drain()
            && !self.leases.persistence.differs_from(&view.list)
            && cluster.history.problem().is_none()
            && !cluster.batchers().iter().any(|link| must_join(link) || is_noted(link))
    }

    /// Reads the list once, and does what it needs.
    async fn update(&mut self) -> NextRead {
        self.follow_founding();
        let Some((mut state, mut answers, strangers)) = self.read().await else { return NextRead::Soon };
        if !matches!(state, ListState::Absent { .. }) {
            self.founder.has_seen_list = true;
            // An operator's request holds for one founding.
            *self.cluster.founding_requested.lock() = Moment::ZERO;
        }
        let mut rivals = Rivals::new();
        if let ListState::Committed { list, behind, .. } = &mut state
            && !list.founding
        {
            rivals = self.places.check(&self.cluster, list, &answers).await;
            behind.retain(|node| !rivals.contains_key(node));
            answers.retain(|answer| !rivals.contains_key(&answer.node));
        }
        self.refuse(&strangers, &rivals);
        let is_resized = self.cluster.connections.listed().is_some();
        let may_found = matches!(state, ListState::Absent { new_cluster: true }) && !is_resized;
        let refusal = may_found.then(|| self.founder.refusal()).flatten();
        self.cluster.history.set_awaits_bootstrap(refusal.is_some());
        let doubt = self.cluster.connections.search.lock().doubt.clone();
        let facts = Facts { size: self.cluster.size(), is_resized, refusal, doubt };
        self.execute(decision::next_step(state, &answers, facts), &answers).await
    }

    async fn execute(&mut self, step: Step, answers: &[ListAnswer]) -> NextRead {
        let cluster = self.cluster.clone();
        let now = self.cluster.runtime.clock.now();
        let needs_event = matches!(step, Step::AwaitQuorum | Step::AwaitOperator(_) | Step::Stop(_));
        if !matches!(step, Step::Recover(_)) {
            cluster.history.set_recovery_advice(None);
        }
        if !matches!(step, Step::Raise(_)) {
            cluster.history.set_lower_level(None);
        }
        match step {
            Step::Serve(committed) => return self.serve(*committed, answers).await,
            Step::Raise(committed) => self.raise(*committed).await,
            Step::Found => {
                cluster.history.set_problem(None);
                self.founder.found(None).await;
            }
            Step::FoundAgain(_) | Step::ConfirmFounding if !self.patience.has_waited(PATIENCE, now) => {}
            Step::FoundAgain(list) => self.founder.found(Some(&list)).await,
            Step::ConfirmFounding => _ = rounds::change(&cluster, Some(MemberChange::ConfirmFounding)).await,
            Step::Finish(list) => self.finish(&list).await,
            Step::Recover(list) => match self.recovery.step(&list, answers).await {
                Some(Obstacle::Waiting(reason)) => self.warn(reason),
                Some(Obstacle::Doubt(problem)) => self.report_problem(problem),
                None => {}
            },
            Step::AwaitQuorum => {
                let answered = answers.len();
                let size = cluster.size();
                let problems = cluster.describe_nodes();
                let nodes = size.nodes();
                let quorum = size.quorum();
                self.warn(format!("{answered} of {nodes} nodes answer, and {quorum} are needed: {problems}"));
            }
            Step::Retry(reason) => self.warn(format!("{reason}: {}", cluster.describe_nodes())),
            Step::AwaitOperator(problem) => self.report_problem(problem),
            Step::Mixed => self.report_mixed(answers),
            Step::Stop(problem) => self.stop(problem),
        }
        if needs_event { NextRead::Later } else { NextRead::Soon }
    }

    /// Reads the list. A daemon that has no list yet first learns which counts of writes to expect, and returns
    /// `None` if it can't.
    async fn read(&self) -> Option<(ListState, Vec<ListAnswer>, rounds::Strangers)> {
        let read = || async {
            let (answers, strangers) = rounds::read(&self.cluster).await;
            (ListState::of(&answers, self.cluster.connections.configured), answers, strangers)
        };
        let (first, ()) = future::join(read(), reports::refresh_counts(&self.cluster)).await;
        match &first.0 {
            ListState::Committed { list, .. } | ListState::Unfinished { list, .. }
                if !list.founding && self.cluster.views.current().is_none() =>
            {
                reports::ask_counts(&self.cluster, list, &first.1).await.then_some(())?;
                Some(read().await)
            }
            _ => Some(first),
        }
    }

    /// Refuses the servers that are not this cluster's, and uses all others.
    fn refuse(&self, strangers: &rounds::Strangers, rivals: &Rivals) {
        for link in self.cluster.batchers().iter() {
            let refusal =
                strangers.get(&link.index()).or_else(|| rivals.get(&link.index())?.as_ref()).cloned();
            if let (true, Some(reason)) = (link.refuse(refusal.clone()), refusal) {
                tracing::warn!(node = link.index().0, address = link.node().address(), %reason, "node is refused");
            }
        }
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

    /// Uses a committed list, and starts what it needs.
    async fn serve(&mut self, committed: Committed, answers: &[ListAnswer]) -> NextRead {
        let Committed { record, list, behind, wait } = committed;
        let cluster = self.cluster.clone();
        if let Err(problem) = self.views.allow(&cluster, record.vid, &list).await {
            self.stop(problem);
            return NextRead::Later;
        }
        if !self.leases.persistence.prepare_for(&cluster, &list, answers).await {
            return NextRead::Soon;
        }
        cluster.history.set_problem(None);
        self.patience.stop_waiting();
        self.recovery.end();
        let prolong = self.views.prolong(&cluster, &record, &list);
        let (view, waited) = self.views.view_of(&cluster, record.vid, list, wait);
        self.joins.unstable.update(&cluster, &view.list);
        if self.views.install(&cluster, &view, &record.recent, answers, wait) {
            self.warnings.last.clear();
            self.patience = Patience::default();
        }
        cluster.connections.keep_only(&view.list);
        self.recovery.joins.drain(..).for_each(|id| self.joins.expect(id));
        self.joins.begin(&cluster, &view, self.settings.join_rate);
        let is_refused = !behind.is_empty() && !self.bring_up_to_date(&record, &view.list, behind).await;
        // No other daemon may know what this one knows, so it does not wait for its turn.
        let Some(change) = prolong.or(self.next_change(&record, &view, answers, waited).await) else {
            return if is_refused { NextRead::Soon } else { NextRead::Later };
        };
        if let MemberChange::Rejoin { fresh, .. } = change {
            self.joins.expect(fresh);
        }
        match (rounds::change(&cluster, Some(change.clone())).await, decision::is_routine(&change)) {
            (true, true) => tracing::info!(%change, "the member list was changed"),
            (true, false) => tracing::warn!(%change, "the member list was changed"),
            (false, _) => {}
        }
        NextRead::Soon
    }

    /// Raises a lower level in one write of the list, unless a running daemon would be shut out.
    async fn raise(&mut self, Committed { record, list, .. }: Committed) {
        let cluster = self.cluster.clone();
        // The write would hide a rollback of the servers, or shut out the daemons of another cluster.
        let allowed = self.views.allow(&cluster, record.vid, &list).await;
        mutant!(AnyListRaised, let allowed = Ok(()));
        if let Err(problem) = allowed {
            return self.stop(problem);
        }
        let level = list.level.number;
        let view = View { vid: record.vid, list, grants: false };
        let Some(outdated) = upgrade::outdated_daemons(&cluster, &view).await else {
            return self
                .stop(format!("the cluster has level {level}, and the nodes have not listed its daemons"));
        };
        mutant!(RaiseIgnoresDaemons, let outdated = Vec::new());
        let awaited = (!outdated.is_empty()).then_some(LevelStatus { level, outdated });
        cluster.history.set_lower_level(awaited.clone());
        if let Some(awaited) = awaited {
            return self.stop(upgrade::describe(&awaited));
        }
        let change = MemberChange::RaiseLevel(ClusterLevel::latest());
        if rounds::change(&cluster, Some(change.clone())).await {
            tracing::info!(%change, "the member list was changed");
        }
    }

    /// The most urgent change that the list needs, if it is this daemon's turn.
    async fn next_change(
        &mut self,
        record: &Record,
        view: &View,
        answers: &[ListAnswer],
        waited: Option<MemberChange>,
    ) -> Option<MemberChange> {
        let cluster = self.cluster.clone();
        let list = &view.list;
        let rejoin = self.joins.next_change(&cluster, view, answers).await;
        let mut without_incarnation =
            answers.iter().filter(|answer| !view.counts(answer.node, answer.incarnation));
        if let Some(ListAnswer { node, .. }) = without_incarnation.find(|it| cluster.is_too_small(it.node)) {
            self.warn(format!("node {node} can't join: its maxmemory is too small for the cluster's data"));
        }
        let limits = self.leases.next_change(&cluster, &self.settings, record, list, answers).await;
        let takeover = self.drains.tend(&cluster, list, self.settings.join_rate).await;
        let ttl_max_ms = millis(self.settings.ttl_max);
        let raise = (ttl_max_ms > list.ttl_max_ms).then_some(MemberChange::RaiseTtl { ttl_max_ms });
        let is_for_client = self.leases.is_demanded(cluster.runtime.clock.now());
        let change = rejoin.or(raise).or(takeover).or(waited).filter(|_| self.patience.has_turn(&cluster));
        change.or(limits.filter(|_| is_for_client || self.patience.has_turn(&cluster)))
    }

    async fn finish(&mut self, list: &MemberList) {
        self.warn("the latest member list is not agreed on yet".to_owned());
        let length = if list.founding { PATIENCE } else { PATIENCE / 10 };
        let now = self.cluster.runtime.clock.now();
        if self.patience.has_turn(&self.cluster) && self.patience.has_waited(length, now) {
            if list.founding {
                self.founder.found(Some(list)).await
            } else {
                rounds::change(&self.cluster, None).await;
            }
        }
    }

    /// Sends the committed list to nodes that have an older one. Returns whether all that answer have taken it.
    async fn bring_up_to_date(&mut self, record: &Record, list: &MemberList, behind: Vec<NodeIndex>) -> bool {
        let accept = rounds::accept_of(record.ballot, record.vid, None, list);
        let accept = Accept { recent: record.recent.clone(), value: record.value.clone(), ..accept };
        let encoded = Operation::Accept(Arc::new(accept)).encode();
        let answers = self.cluster.ask(behind.into_iter().map(|node| (node, encoded.clone()))).await;
        let is_refused = answers.iter().any(|(_, _, answer)| *answer != Answer::Accepted);
        if is_refused && self.patience.has_turn(&self.cluster) {
            // The node has promised a higher ballot, so it needs a round with an even higher one.
            rounds::change(&self.cluster, None).await;
        }
        self.cluster.views.nodes_updated();
        !is_refused
    }

    fn report_mixed(&mut self, answers: &[ListAnswer]) {
        let places = clusters(answers).into_iter().filter_map(|(index, id)| {
            Some(format!("node {index} at {} to {id}", self.cluster.batcher(index)?.node().address()))
        });
        let problem = format!(
            "the nodes belong to different clusters ({}), and no cluster has a majority of them: correct \
             nodes.addresses or, if a server's data may be deleted, send it FLUSHDB",
            places.collect::<Vec<_>>().join(", ")
        );
        self.report_problem(problem);
    }

    fn stop(&mut self, problem: String) {
        self.report_problem(problem);
        self.cluster.views.remove();
    }

    /// Shows a problem that needs an operator in the status and in the log.
    fn report_problem(&mut self, problem: String) {
        self.cluster.history.set_problem(Some(problem.clone()));
        self.warnings.problem = Some(problem.clone());
        self.warn(problem);
    }

    /// Logs a warning unless it is the same as the last one.
    fn warn(&mut self, warning: String) {
        if self.warnings.last != warning && self.cluster.runtime.clock.now() >= self.warnings.quiet_until {
            tracing::warn!("{warning}");
            self.warnings.last = warning;
        }
    }
}
