//! [`Cluster`]: the nodes as one daemon reaches them, with the member list that it uses.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::backoff::ListBackoff;
use super::comparison::HeaderRules;
use super::connections::{Connections, NodeLink};
use super::crowding::Crowding;
use super::durability::Durability;
use super::duty::Duty;
use super::machine::{Context, FreeMemory};
use super::members::lease_limits::OwnTtls;
use super::members::{ClusterHistory, ClusterNote, EventKind, MemberState, View, Views};
use super::warm_cache::WarmCache;
use crate::counters::Meter;
use crate::node::admission::{MemoryNeed, Needs};
use crate::node::batch::OperationOutcome;
use crate::node::data_size::DataSize;
use crate::node::operation::{Answer, Backlog, DueRequest, Operation, RegisterKey};
use crate::node::storage::Storage;
use crate::node::tracker::incarnation_of;
use crate::node::wire::Encoded;
use crate::node::{KnownCluster, Node, NodeState};
use crate::runtime::inbox::Inbox;
use crate::runtime::lag::TimerLag;
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::duration::duration_as_text;
use crate::types::ids::{Incarnation, NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token, TokenClock};

/// How long a round waits for replies before it gives up on the silent nodes. A node that is known
/// to be unreachable fails at once, so this is for nodes that have just stopped answering.
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A daemon whose clock is further ahead of the nodes' draws tokens by theirs.
const CLOCK_AHEAD_MS_MAX: u64 = 3_600_000;
/// Clocks of daemons usually differ by less, so tokens may be this far ahead.
const TOKEN_AHEAD_MS_MAX: u64 = 60_000;

/// The nodes of one cluster, as one daemon reaches them.
pub struct Cluster {
    /// The servers that this daemon is connected to.
    pub connections: Connections,
    /// The member list that this daemon uses.
    pub views: Views,
    /// Events and problems of the nodes, for operators.
    pub history: ClusterHistory,
    /// How far garbage collection was behind when this daemon last asked.
    pub backlog: Mutex<Backlog>,
    /// How late this daemon's timers are.
    pub lag: Mutex<TimerLag>,
    /// The latest estimate of the cluster's data. It is made only while a node joins, or may be too small.
    pub(super) data_size: Mutex<Option<DataSize>>,
    /// The idle registers that keep their warm promise.
    pub warm: Arc<WarmCache>,
    /// The registers at which this daemon takes turns with others.
    pub crowding: Crowding,
    /// This daemon's part in maintenance.
    pub duty: Duty,
    /// Whether enough nodes sync each write.
    pub durability: Durability,
    /// Counters of everything that happens here.
    pub meter: Meter,
    /// Clock, randomness and tasks.
    pub runtime: Runtime,
    /// Makes this daemon's tokens.
    pub tokens: TokenClock,
    /// Identifies this run of this daemon in its ballots.
    pub proposer: ProposerId,
    /// What this daemon tells others about itself ([`super::KnownDaemon`]). Unset: nothing.
    pub introduction: OnceLock<String>,
    /// The cluster that this daemon has served last. Set it before maintenance starts, and store it
    /// when a view is installed.
    pub note: Mutex<Option<ClusterNote>>,
    /// Until when an operator's request to found a cluster holds.
    pub(super) founding_requested: Mutex<Moment>,
    /// The id of the plan for a recovery that an operator has agreed to, and until when that holds.
    pub(super) recovery_requested: Mutex<Option<(String, Moment)>>,
    /// This daemon's `locks.ttl_default` and `locks.ttl_max`, once it keeps the member list.
    pub(super) own_ttls: OnceLock<OwnTtls>,
    pub(super) list_backoff: ListBackoff,
    pub(super) header_rules: HeaderRules,
}

/// Why a round has not finished although a quorum is available.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stall {
    SlowNodes,
    Contention,
    Unexplained,
}

impl Stall {
    fn as_str(self) -> &'static str {
        match self {
            Self::SlowNodes => {
                "too few nodes have answered in time: they are slow, or have only just become available"
            }
            Self::Contention => {
                "the record is contended: the nodes answer, but other daemons keep changing it first; retry, or \
                 spread the calls over more names or fewer daemons"
            }
            Self::Unexplained => {
                "no round has finished in time: the record is contended, or the nodes are slow"
            }
        }
    }
}

impl Cluster {
    /// Creates a cluster of these nodes, which must be in the order of their indexes.
    pub fn new(size: ClusterSize, nodes: Vec<Arc<dyn Node>>, proposer: ProposerId, runtime: Runtime) -> Self {
        Self::over(Connections::new(size, nodes, None, runtime.clone()), proposer, runtime)
    }

    /// Creates a cluster of the nodes behind these connections.
    pub fn over(connections: Connections, proposer: ProposerId, runtime: Runtime) -> Self {
        Self {
            connections,
            views: Views::default(),
            history: ClusterHistory::default(),
            backlog: Mutex::default(),
            lag: Mutex::default(),
            data_size: Mutex::default(),
            warm: WarmCache::new(runtime.clone()),
            crowding: Crowding::default(),
            duty: Duty::default(),
            durability: Durability::default(),
            meter: Meter::default(),
            runtime,
            tokens: TokenClock::default(),
            proposer,
            introduction: OnceLock::new(),
            note: Mutex::default(),
            founding_requested: Mutex::default(),
            recovery_requested: Mutex::default(),
            own_ttls: OnceLock::new(),
            list_backoff: ListBackoff::default(),
            header_rules: HeaderRules::default(),
        }
    }

    /// N and q at this moment. Answers must be counted by the list that they were given under instead.
    pub fn size(&self) -> ClusterSize {
        match self.views.current() {
            Some(view) => view.list.size(),
            None => self.connections.listed().unwrap_or(self.connections.configured),
        }
    }

    /// The batch queues of the nodes, in the order of their indexes.
    pub fn batchers(&self) -> Arc<Vec<NodeLink>> {
        self.connections.links()
    }

    /// The batch queue of a node; `None` if it has left the cluster.
    pub fn batcher(&self, node: NodeIndex) -> Option<NodeLink> {
        self.batchers().iter().find(|link| link.index() == node).cloned()
    }

    /// The cluster id that this daemon expects. All nodes share it.
    pub fn known(&self) -> &KnownCluster {
        &self.connections.identity.known
    }

    /// Returns a ballot above all that this daemon has made or seen.
    pub fn next_ballot(&self) -> Ballot {
        let token = self.tokens.next(self.token_time_ms());
        Ballot { token, proposer: self.proposer }
    }

    /// A token above all earlier ones of this daemon, for a client that begins to wait.
    pub fn next_rank(&self) -> Token {
        let token = self.next_ballot().token;
        // Until the nodes have answered, tokens have no time. The margin keeps the rank below later ones.
        match self.views.current() {
            Some(_) => token,
            None => token.max(
                Token::at_unix_ms(self.runtime.clock.wall_unix_ms().saturating_sub(1_000))
                    .plus(token.get() % 4_096),
            ),
        }
    }

    /// The time in new tokens, in Unix milliseconds: this machine's, unless that is far ahead of the
    /// nodes'. Tokens never go back, so one wrong clock would push them ahead for good.
    pub fn token_time_ms(&self) -> u64 {
        let clock = &self.runtime.clock;
        let own = clock.wall_unix_ms();
        match self.connections.clocks.unix_ms(clock.now()) {
            Some(of_nodes) if own > of_nodes + CLOCK_AHEAD_MS_MAX => {
                mutant!(TokensFarAhead, return own);
                of_nodes
            }
            None if self.views.current().is_none() => 0,
            Some(_) | None => own,
        }
    }

    /// The highest token, if clocks that were wrong have left it far ahead of the time. Tokens then only
    /// count, and don't show when they were drawn.
    pub fn token_ahead(&self) -> Option<Token> {
        Some(self.tokens.last()).filter(|last| last.unix_ms() > self.token_time_ms() + TOKEN_AHEAD_MS_MAX)
    }

    /// Calls a protocol machine with the time, random numbers and facts that it may use.
    pub(super) fn with_context<T>(&self, call: impl FnOnce(&Context<'_>) -> T) -> T {
        call(&Context {
            now: self.runtime.clock.now(),
            tokens: &|above| {
                self.tokens.observe(above);
                self.tokens.next(self.token_time_ms())
            },
            jitter: &|most| self.runtime.entropy.jitter(most),
            free_memory: &|| self.free_memory(),
            takes_additions: &|| self.durability.takes_additions(),
        })
    }

    /// Adds an event to the history, with the current time.
    pub fn record_event(&self, kind: EventKind, node: Option<NodeIndex>, text: String) {
        self.history.record(self.runtime.clock.wall_unix_ms(), kind, node, text);
    }

    /// Ends standby for a while, so that this daemon's picture of the cluster is fresh.
    pub fn wake(&self) {
        if self.duty.wake(self.runtime.clock.now()) {
            self.views.request_refresh();
        }
    }

    /// Call this when a connection to a node has broken or is back. In standby, no task would notice it soon.
    pub fn on_connection_change(&self) {
        if self.duty.stands_by() {
            self.views.request_refresh();
        }
    }
}

/// The state of the nodes, as this daemon last saw it.
impl Cluster {
    /// Whether the members have memory left for new data.
    pub fn free_memory(&self) -> FreeMemory {
        if self.batchers().iter().all(|batcher| batcher.storage() != Storage::Full) {
            return FreeMemory::Everywhere;
        }
        let quorum = self.size().quorum();
        // Without a quorum, the missing quorum is the error to report, and not the memory.
        if self.reachable() < quorum || self.reachable_with_memory() >= quorum {
            FreeMemory::Quorum
        } else {
            // A node may fail meanwhile, which must not refuse a write that needs nothing.
            let is_free = |need| matches!(need, MemoryNeed::Nothing | MemoryNeed::Admitted);
            FreeMemory::Short(Needs::that(|need| is_free(need) || self.admitting(need) >= quorum))
        }
    }

    /// The number of [reachable](Cluster::is_reachable) members that can store new data.
    pub fn reachable_with_memory(&self) -> usize {
        self.admitting(MemoryNeed::Space)
    }

    /// Whether too few nodes have memory for new items and keys.
    pub fn is_full(&self) -> bool {
        !self.free_memory().admits(MemoryNeed::Space)
    }

    fn admitting(&self, need: MemoryNeed) -> usize {
        let Some(view) = self.views.current() else { return 0 };
        let batchers = self.batchers();
        let counted = batchers.iter().filter(|batcher| self.is_reachable(&view, batcher.node().index()));
        counted.filter(|batcher| batcher.admits(need)).count()
    }

    /// The number of [reachable](Cluster::is_reachable) members.
    pub fn reachable(&self) -> usize {
        let Some(view) = self.views.current() else { return 0 };
        self.size().indexes().filter(|node| self.is_reachable(&view, *node)).count()
    }

    /// The usual time until a quorum has answered.
    pub fn round_trip(&self) -> Duration {
        let Some(view) = self.views.current() else { return Duration::ZERO };
        let reachable = view.members().filter(|node| self.is_reachable(&view, *node));
        let mut times: Vec<_> =
            reachable.filter_map(|node| Some(self.batcher(node)?.usual_round_trip())).collect();
        times.sort_unstable();
        times.into_iter().take(view.list.size().quorum()).next_back().unwrap_or_default()
    }

    /// Whether a node is connected, can store something, and is a member with the incarnation that the
    /// list names.
    pub fn is_reachable(&self, view: &View, node: NodeIndex) -> bool {
        let Some(batcher) = self.batcher(node) else { return false };
        let NodeState::Ready(welcome) = batcher.state() else { return false };
        !batcher.storage().refuses_writes()
            && view.counts(node, incarnation_of(&welcome, batcher.last_reply().as_ref()))
    }

    /// Notes the accepts with timers that a joining node does not get. Its copy may be past them, and
    /// only while q other nodes have a timer can the node learn its age. Notes all accepts for a node that
    /// is out, as long as it may come back with its own data.
    pub(super) fn note_skipped(&self, view: &View, operations: &[Encoded]) {
        // These include a node that is being added, although it is not one of the N.
        for (node, entry) in view.list.nodes() {
            mutant!(
                AddedNodeUnnoted,
                if view.list.servers.adding() == Some(node) {
                    continue;
                }
            );
            let may_return = view.list.drain_of(node).is_some();
            if (may_return || entry.state == MemberState::Joining)
                && let Some(batcher) = self.batcher(node)
            {
                let noted = operations.iter().filter(|operation| may_return || operation.accepts_timer());
                noted.for_each(|operation| batcher.skip(operation));
            }
        }
    }

    /// Whether a node's `maxmemory` is far too small for the cluster's data.
    pub fn is_too_small(&self, node: NodeIndex) -> bool {
        let view = self.views.current();
        let size = *self.data_size.lock();
        view.zip(size)
            .is_some_and(|(view, size)| self.lacks_space(&view, node, size.bytes.unwrap_or(u64::MAX)))
    }

    /// Whether a node is too small for these bytes, and also for all that any other member has.
    pub(super) fn lacks_space(&self, view: &View, node: NodeIndex, bytes: u64) -> bool {
        let of = |node: NodeIndex| self.batcher(node)?.node().memory_use();
        let others = self.size().indexes().filter(|other| *other != node && self.is_reachable(view, *other));
        let others: Vec<_> = others.filter_map(of).collect();
        let used = others.iter().map(|other| other.used).min();
        of(node).zip(used).is_some_and(|(memory, used)| {
            let is_smaller = others.iter().any(|other| memory.is_smaller_than(*other));
            // An estimate may miss a few large values. Then the join itself shows that they don't fit.
            is_smaller && !memory.has_space_for(used.min(bytes.max(memory.used)))
        })
    }

    /// Whether a join of a node could succeed. One that can't would only keep garbage collection waiting.
    pub(super) fn can_join(&self, view: &View, node: NodeIndex) -> bool {
        // Only a report ends a refusal, and only nodes with their listed incarnation id get reports.
        let listed = view.list.entry(node).map(|entry| entry.incarnation);
        let refuses = |link: NodeLink| link.storage().refuses_writes() && link.incarnation() == listed;
        !self.is_too_small(node) && !self.batcher(node).is_some_and(refuses)
    }

    /// Lists the nodes that are out of memory, for error messages.
    pub fn full_nodes(&self) -> String {
        self.name_nodes(|link| link.storage() == Storage::Full)
    }

    /// Lists the nodes that keep this daemon from adding data because they don't sync, for error messages.
    pub fn unsynced_nodes(&self) -> String {
        let unsynced = self.durability.unsynced();
        self.name_nodes(|link| unsynced.contains(&link.index()))
    }

    fn name_nodes(&self, is_meant: impl Fn(&NodeLink) -> bool) -> String {
        let batchers = self.batchers();
        let meant = batchers.iter().filter(|link| is_meant(link));
        let named = meant.map(|link| format!("node {} at {}", link.index(), link.node().address()));
        named.collect::<Vec<_>>().join(", ")
    }

    /// Describes why the cluster does not serve, for error messages.
    pub fn describe_problems(&self) -> String {
        self.describe_stall(Stall::SlowNodes)
    }

    /// The same. If a quorum is available, it names this cause.
    pub(super) fn describe_stall(&self, stall: Stall) -> String {
        self.history.problem().unwrap_or_else(|| match self.history.recovery_advice() {
            Some(advice) => format!("{}. {advice}", self.describe_nodes_with(stall)),
            None => self.describe_nodes_with(stall),
        })
    }

    /// A sentence for operators, if this daemon has lacked processor time lately.
    pub fn starvation(&self) -> Option<String> {
        self.lag.lock().starvation(self.runtime.clock.now())
    }

    /// Describes why nodes are not available.
    pub(super) fn describe_nodes(&self) -> String {
        self.describe_nodes_with(Stall::SlowNodes)
    }

    fn describe_nodes_with(&self, stall: Stall) -> String {
        match self.starvation() {
            Some(starvation) => format!("{starvation} It sees: {}", self.problems_of_nodes(stall)),
            None => self.problems_of_nodes(stall),
        }
    }

    fn problems_of_nodes(&self, stall: Stall) -> String {
        let view = self.views.current();
        let batchers = self.batchers();
        let size = self.size();
        let problems =
            batchers.iter().filter(|batcher| size.contains(batcher.index())).filter_map(|batcher| {
                let node = batcher.node();
                let problem = match (batcher.state(), &view, batcher.storage_problem()) {
                    (NodeState::Unreachable(reason), ..) => reason.to_string(),
                    (NodeState::Refused(refusal), ..) => format!("refused: {refusal}"),
                    (NodeState::Ready(_), _, Some(problem)) => problem,
                    (NodeState::Ready(_), None, None) => return None,
                    (NodeState::Ready(_), Some(view), None) if !self.is_reachable(view, node.index()) => {
                        "it has restarted or lost data, and does not count yet".to_owned()
                    }
                    (NodeState::Ready(_), Some(_), None) => return None,
                };
                Some(format!("node {} at {}: {problem}", node.index(), node.address()))
            });
        let mut problems: Vec<_> = problems.collect();
        match view {
            None if problems.is_empty() => {
                problems.push("this daemon has not read the member list yet".to_owned())
            }
            Some(view) if problems.is_empty() || self.reachable() >= size.quorum() => {
                problems.insert(0, self.delay(&view, stall))
            }
            Some(_) | None => {}
        }
        problems.join("; ")
    }

    /// Why calls fail although a quorum is available.
    fn delay(&self, view: &View, stall: Stall) -> String {
        if stall == Stall::Contention || view.list.leases.allow(self.views.lease_refused()) {
            return stall.as_str().to_owned();
        }
        let cause = if view.members().any(|node| self.history.notes(node).is_rewriting) {
            "they are rewriting their append-only files"
        } else {
            "their disks have not confirmed it yet"
        };
        let allowed = duration_as_text(Duration::from_millis(view.list.leases.granted_ms));
        format!(
            "the servers must first save that leases may be longer than {allowed}, but {cause}: try again, or ask for a \
             shorter lease"
        )
    }
}

/// Single questions to the nodes, outside a protocol machine.
impl Cluster {
    /// Sends one operation, which must not depend on the member list, to all nodes. Waits until all
    /// have answered or failed, and leaves out those that failed.
    pub async fn ask_all(&self, operation: &Operation) -> Vec<(NodeIndex, Option<Incarnation>, Answer)> {
        let nodes: Vec<_> = self.batchers().iter().map(NodeLink::index).collect();
        self.ask_each(nodes, operation).await
    }

    /// Like [`Cluster::ask_all`], for these nodes.
    pub async fn ask_each(
        &self,
        nodes: Vec<NodeIndex>,
        operation: &Operation,
    ) -> Vec<(NodeIndex, Option<Incarnation>, Answer)> {
        let encoded = operation.encode();
        self.ask(nodes.into_iter().map(|node| (node, encoded.clone()))).await
    }

    /// Like [`Cluster::ask_all`], with an operation of its own for each node.
    pub async fn ask(
        &self,
        operations: impl Iterator<Item = (NodeIndex, Encoded)>,
    ) -> Vec<(NodeIndex, Option<Incarnation>, Answer)> {
        let list = self.views.current().map_or(Ballot::ZERO, |view| view.vid);
        self.ask_under(list, operations).await
    }

    /// Sends one operation to the members of a list. Returns only answers that count under it.
    pub async fn ask_members(&self, view: &View, operation: &Operation) -> Vec<(NodeIndex, Answer)> {
        let encoded = operation.encode();
        let answers = self.ask_under(view.vid, view.members().map(|node| (node, encoded.clone()))).await;
        let counted = answers.into_iter().filter(|(node, incarnation, _)| view.counts(*node, *incarnation));
        counted.map(|(node, _, answer)| (node, answer)).collect()
    }

    /// How long this daemon must go on to measure the overdue stamps that its callers wait for.
    pub fn overdue_for(&self) -> Duration {
        self.batchers().iter().map(|link| link.overdue_for()).max().unwrap_or_default()
    }

    /// Like [`Cluster::ask_members`], but `wait` gets the first q answers, and returns how long to wait for the
    /// others. `None` if fewer than q answer.
    pub(super) async fn ask_quorum<T>(
        &self,
        view: &View,
        question: &Operation,
        pick: impl Fn(NodeIndex, Answer) -> Option<T>,
        wait: impl Fn(&[T]) -> Duration,
    ) -> Option<Vec<T>> {
        let encoded = question.encode();
        let quorum = view.list.size().quorum();
        let ask = |node| self.ask_under(view.vid, std::iter::once((node, encoded.clone())));
        let replies: FuturesUnordered<_> = view.members().map(ask).collect();
        let mut answers = replies.filter_map(|mut reply| {
            let counted = reply.pop().filter(|(node, incarnation, _)| view.counts(*node, *incarnation));
            future::ready(counted.and_then(|(node, _, answer)| pick(node, answer)))
        });
        let mut counted: Vec<_> = answers.by_ref().take(quorum).collect().await;
        let wait = (counted.len() == quorum).then(|| wait(&counted))?;
        if !wait.is_zero() {
            counted.extend(answers.take_until(self.runtime.sleep(wait)).collect::<Vec<_>>().await);
        }
        Some(counted)
    }

    /// Sends an operation to one member, or to all, without waiting for answers. For hints, which may get lost.
    pub fn tell(&self, only: Option<NodeIndex>, operation: &Operation) {
        let Some(view) = self.views.current() else { return };
        let encoded = operation.encode();
        let replies = Inbox::with_capacity(1);
        let nodes = view.members().filter(|node| only.is_none_or(|only| only == *node));
        for link in nodes.filter_map(|node| self.batcher(node)) {
            link.submit(view.vid, encoded.clone(), 0, &replies.sender());
        }
    }

    /// Sends operations under a member list and waits until all nodes have answered or failed.
    /// Leaves out nodes that failed, and nodes that use another list.
    pub async fn ask_under(
        &self,
        list: Ballot,
        operations: impl Iterator<Item = (NodeIndex, Encoded)>,
    ) -> Vec<(NodeIndex, Option<Incarnation>, Answer)> {
        self.ask_over(&self.batchers(), list, operations).await
    }

    /// The same over these links, for a caller that must know which servers have answered.
    pub(super) async fn ask_over(
        &self,
        links: &[NodeLink],
        list: Ballot,
        operations: impl Iterator<Item = (NodeIndex, Encoded)>,
    ) -> Vec<(NodeIndex, Option<Incarnation>, Answer)> {
        let replies = Inbox::with_capacity(links.len());
        let mut outstanding = 0;
        for (node, operation) in operations {
            let Some(link) = links.iter().find(|link| link.index() == node) else { continue };
            outstanding += 1;
            link.submit(list, operation, 0, &replies.sender());
        }
        let mut timer = self.runtime.sleep(ROUND_TIMEOUT);
        let mut answers = Vec::with_capacity(outstanding);
        while outstanding > 0
            && let Either::Left((Some(reply), _)) =
                future::select(replies.next(outstanding), &mut timer).await
        {
            outstanding -= 1;
            if let OperationOutcome::Answered { incarnation, answer } = reply.delivery {
                self.observe(&answer);
                if matches!(answer, Answer::Conflict { .. }) {
                    self.list_backoff.on_conflict(&self.runtime, self.duty.gives_way());
                }
                answers.push((reply.node, incarnation, answer));
            }
        }
        answers.sort_by_key(|(node, ..)| *node);
        answers
    }

    /// Shows garbage collection a register that may lack an entry in the due index, such as one with only a
    /// promise. Waits for no answer.
    pub(super) fn note_bare(&self, key: RegisterKey) {
        let Some(view) = self.views.current() else { return };
        let note = Operation::Due(DueRequest { bare: vec![key], ..DueRequest::default() }).encode().unsaved();
        let ignored = Inbox::with_capacity(0).sender();
        self.batchers().iter().for_each(|link| link.submit(view.vid, note.clone(), 0, &ignored));
    }

    /// Raises this daemon's tokens above those in an answer, and counts conflicts.
    pub(super) fn observe(&self, answer: &Answer) {
        if matches!(answer, Answer::Conflict { .. }) {
            self.meter.conflicts.inc();
        }
        if let Some(token) = highest_token(answer) {
            self.observe_token(token);
        }
    }

    /// Makes later ballots higher than this token.
    pub(super) fn observe_token(&self, token: Token) {
        mutant!(TokensUnobserved, return);
        self.tokens.observe(token);
    }
}

/// The highest token in an answer.
fn highest_token(answer: &Answer) -> Option<Token> {
    match answer {
        Answer::Record(Some(record)) | Answer::Held { record } => Some(record.promise.token),
        Answer::Promised { record, floor } => Some(record.promise.token.max(floor.token)),
        Answer::Conflict { promise } => Some(promise.token),
        Answer::Page(page) => Some(page.floor.token),
        Answer::Reported(reported) => Some(reported.token),
        Answer::Ballots(held) => held.iter().flatten().map(|held| held.promise.token).max(),
        Answer::Claimed(claimed) => Some(claimed.promised),
        Answer::FirstBlocked(Some((_, Some(record)))) => Some(record.promise.token),
        Answer::Records(batch) => batch.rows.iter().flatten().map(|record| record.promise.token).max(),
        Answer::Record(None)
        | Answer::Census(_)
        | Answer::Sizes(_)
        | Answer::FirstBlocked(_)
        | Answer::Inventory(_)
        | Answer::Accepted
        | Answer::Names(_)
        | Answer::Turn { .. }
        | Answer::Idle(_)
        | Answer::Lacking(_)
        | Answer::Listing(_)
        | Answer::Due(_)
        | Answer::Forgotten(_)
        | Answer::Wiping
        | Answer::Partly(_)
        | Answer::Postponed
        | Answer::NotServing
        | Answer::Damaged { .. }
        | Answer::Failed { .. } => None,
    }
}
