//! [`ClusterStatus`]: the state of the cluster as this daemon sees it, for operators. Pure.
//!
//! [`Observer`](super::observer::Observer) collects the facts. This module concludes which calls
//! can be served, what may still fail, and says so in words.

use std::sync::Arc;
use std::time::Duration;

use crate::consensus::durability::{ADVICE, EFFECT};
use crate::consensus::members::{
    ClusterEvent, ClusterHistory, JoinProgress, LevelStatus, MemberState, NodeNotes, View, wait_advice,
};
use crate::node::NodeState;
use crate::node::persistence::STOPPED_SYNCING;
use crate::node::stalls::Pace;
use crate::node::storage::{MemoryUse, Storage};
use crate::node::tracker::{LastReply, incarnation_of};
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;

/// Which calls the cluster can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serving {
    /// None, because there is no quorum.
    Nothing,
    /// Calls that store nothing new. A quorum is available, but too many of its nodes are out of
    /// memory.
    NothingNew,
    /// Calls that add no data. A quorum is available and has memory, but too few nodes sync each write.
    NotDurable,
    /// All calls.
    All,
}

impl Serving {
    /// `available` nodes are available, and `with_memory` of them have memory for new data.
    pub fn of(size: ClusterSize, available: usize, with_memory: usize, is_durable: bool) -> Self {
        match size.quorum() {
            quorum if available < quorum => Serving::Nothing,
            quorum if with_memory < quorum => Serving::NothingNew,
            _ if !is_durable => Serving::NotDurable,
            _ => Serving::All,
        }
    }
}

/// The cluster as this daemon sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// N and q.
    pub size: ClusterSize,
    /// How many nodes are available.
    pub counting: usize,
    /// Whether every call can be served: a quorum is available, has memory left, and syncs each write.
    pub serves: bool,
    /// Whether calls that add data are refused, and only because too few nodes sync each write.
    pub is_not_durable: bool,
    /// Whether new locks are granted. They are not for a while after a founding or a recovery.
    pub grants: bool,
    /// How many more failures the cluster survives.
    pub tolerates: Tolerance,
    /// How many registers have a damaged record that is not repaired yet.
    pub damaged: u64,
    /// The status in words, such as `HEALTHY: 3 of 3 nodes available`.
    pub summary: String,
    /// All nodes, by index.
    pub nodes: Vec<NodeStatus>,
    /// The latest events, the oldest first.
    pub events: Vec<ClusterEvent>,
    /// Which daemons may serve; `None` until this daemon has read the member list.
    pub level: Option<LevelStatus>,
    /// Why the addresses in this daemon's configuration should be updated, if they should.
    pub outdated_addresses: Option<String>,
    /// Set if the cluster's `ttl_max` is above this daemon's.
    pub ttl_max_advice: Option<String>,
    /// Whether all servers are empty, and the daemon waits for `majorityd cluster bootstrap`.
    pub awaits_bootstrap: bool,
    /// The daemon that reports this status.
    pub daemon: Arc<DaemonFacts>,
}

/// How many more failures the cluster survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// How many available nodes may stop until the cluster can no longer serve every call.
    pub stops: usize,
    /// How many more nodes may lose their data until acknowledged data may be lost. This assumes
    /// that unreachable nodes still have theirs.
    pub data_losses: usize,
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its position in the member list.
    pub index: NodeIndex,
    /// Its address, without secrets.
    pub address: String,
    /// The state of the connection.
    pub connection: NodeConnection,
    /// Its state in the member list; `None` until this daemon has read the list.
    pub listed: Option<MemberState>,
    /// Whether it is being added or removed.
    pub change: Option<NodeChange>,
    /// Whether it is available: its answers count.
    pub counts: bool,
    /// Whether it is out of memory, so that it stores nothing new.
    pub is_full: bool,
    /// Whether it joins again and again.
    pub is_unstable: bool,
    /// How it has answered lately.
    pub pace: Pace,
    /// How often this daemon has seen it get a new incarnation id.
    pub joins: u64,
    /// Why it is not available, or another problem, in words.
    pub problem: Option<String>,
    /// Whether it has the incarnation that the member list names; `None` if that is not known.
    pub has_listed_incarnation: Option<bool>,
    /// The progress of its join, if it is joining.
    pub join: Option<JoinProgress>,
    /// How many registers it has missed a change of.
    pub missed: u64,
    /// Measurements; `None` until the node has answered on the current connection.
    pub figures: Option<Figures>,
    /// The version of the server; `None` if it is not connected.
    pub version: Option<Arc<str>>,
}

/// The part of a node in a resize.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// It becomes one of the N nodes when it has its copy.
    Adding,
    /// It is one of the N nodes until the others can do without it.
    Removing,
}

/// The state of the connection to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeConnection {
    /// Not connected.
    Unreachable,
    /// Connected, but the server must not be used.
    Refused,
    /// Connected and usable.
    Ready,
}

/// Measurements, which change with every answer of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    /// The time from a request to its answer.
    pub round_trip: Duration,
    /// How far the node's clock is ahead of this machine's, in microseconds. The error is at most
    /// half the round trip, and the millisecond to which this machine's clock is read.
    pub clock_offset_us: i64,
    /// When this was measured, in milliseconds of Unix time by this machine's clock.
    pub measured_unix_ms: u64,
}

/// Facts about the daemon that do not change while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonFacts {
    /// The cluster's name.
    pub cluster: String,
    /// The name of its machine, container or pod.
    pub host: String,
    /// Its version of majorityd.
    pub version: &'static str,
    /// Identifies this run of the daemon.
    pub proposer: ProposerId,
    /// When it started, in milliseconds of Unix time.
    pub started_unix_ms: u64,
    /// Its settings by name, without secrets.
    pub settings: Vec<(String, String)>,
}

/// Facts about a node, from which [`NodeStatus`] is concluded.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// Its position in the member list.
    pub index: NodeIndex,
    /// Its address, without secrets.
    pub address: String,
    /// The state of the connection.
    pub state: NodeState,
    /// The last reply. It may be of an earlier run of the server.
    pub last: Option<LastReply>,
    /// Whether it is connected, and a member with the incarnation that the member list names.
    pub counts: bool,
    /// The state of its storage.
    pub storage: Storage,
    /// The server's error message, while it refuses writes.
    pub refusal_cause: Option<Arc<str>>,
    /// How much memory it uses.
    pub memory: Option<MemoryUse>,
    /// Whether its `maxmemory` is too small for the data of the other nodes.
    pub is_too_small: bool,
    /// Whether it is one of too many that don't sync each write.
    pub is_unsynced: bool,
    /// Notes from the history.
    pub notes: NodeNotes,
    /// How it has answered lately.
    pub pace: Pace,
}

impl ClusterStatus {
    /// Concludes the status from the facts about all nodes, in order. `wait` is how much longer no
    /// locks are granted, if the view grants none.
    pub fn new(
        size: ClusterSize,
        view: Option<&View>,
        wait: Duration,
        nodes: Vec<NodeFacts>,
        history: &ClusterHistory,
        daemon: Arc<DaemonFacts>,
    ) -> Self {
        let lower_level = history.lower_level();
        let is_durable = !nodes.iter().any(|facts| facts.is_unsynced);
        let nodes: Vec<_> =
            nodes.into_iter().map(|facts| NodeStatus::new(facts, view, lower_level.is_some())).collect();
        let counting = nodes.iter().filter(|node| node.counts).count();
        let with_memory = nodes.iter().filter(|node| node.counts && !node.is_full).count();
        let serving = Serving::of(size, counting, with_memory, is_durable);
        let serves = serving == Serving::All;
        let is_not_durable = serving == Serving::NotDurable;
        let grants = (serves || is_not_durable) && view.is_some_and(|view| view.grants);
        let mut tolerates = Tolerance::of(size, &nodes, view);
        let damaged = history.damaged();
        if damaged > 0 {
            tolerates.data_losses = 0;
        }
        let served = view.map(|view| LevelStatus { level: view.list.level.number, outdated: Vec::new() });
        let level = served.or(lower_level);
        let summary = String::new();
        let events = history.events();
        let mut status = Self {
            size,
            counting,
            serves,
            is_not_durable,
            grants,
            tolerates,
            damaged,
            summary,
            nodes,
            events,
            level,
            outdated_addresses: None,
            ttl_max_advice: None,
            awaits_bootstrap: history.awaits_bootstrap(),
            daemon,
        };
        status.summary = match history.problem() {
            Some(problem) if serving == Serving::Nothing => format!("DOWN: {problem}"),
            _ if serving == Serving::Nothing => status.down(view, history.recovery_advice()),
            Some(_) | None => status.summarize(view, wait, serving, with_memory),
        };
        status
    }

    /// Whether anything but measurements has changed.
    pub fn differs_from(&self, last: &ClusterStatus) -> bool {
        self.without_figures() != last.without_figures()
    }

    fn without_figures(&self) -> ClusterStatus {
        let mut status = self.clone();
        // The summary repeats the other fields, and counts down the time until locks are granted.
        status.summary.clear();
        status.nodes.iter_mut().for_each(|node| node.figures = None);
        status
    }

    /// The summary without a quorum. `advice` is set if a recovery is needed.
    fn down(&self, view: Option<&View>, advice: Option<String>) -> String {
        let available = self.counting;
        let nodes = self.size.nodes();
        let quorum = self.size.quorum();
        let ready = self.nodes.iter().filter(|node| node.connection == NodeConnection::Ready).count();
        let counts = format!("{available} of {nodes} nodes available, {quorum} needed.");
        match (view, advice) {
            (_, Some(advice)) => format!("DOWN: {counts} {advice}"),
            (Some(_), None) => {
                format!(
                    "DOWN: {counts} Repair or start the other nodes; `majorityd status` shows the problem of each."
                )
            }
            (None, None) => {
                format!(
                    "DOWN: no member list has been read yet. {ready} of {nodes} nodes connected, {quorum} needed."
                )
            }
        }
    }

    fn summarize(&self, view: Option<&View>, wait: Duration, serving: Serving, with_memory: usize) -> String {
        let nodes = self.size.nodes();
        let quorum = self.size.quorum();
        if serving == Serving::NothingNew {
            return format!(
                "OUT OF MEMORY: {with_memory} of {nodes} nodes can store new data, {quorum} needed. Raise `maxmemory`, \
                 delete keys, or drain or purge queues. Locks work within a reserve, and items can be acked."
            );
        }
        let degraded = self.with_damage(self.degraded(with_memory));
        let not_durable =
            self.is_not_durable.then(|| format!("NOT DURABLE: {EFFECT}. To end this, {ADVICE}."));
        let starting = (!self.grants).then(|| Self::starting(view, wait));
        if not_durable.is_none() && starting.is_none() {
            let state = degraded.unwrap_or_else(|| format!("HEALTHY: {nodes} of {nodes} nodes available"));
            return self.with_lag(state);
        }
        [not_durable, starting, degraded].into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    /// The summary during the wait of a founding or a recovery.
    fn starting(view: Option<&View>, wait: Duration) -> String {
        let list = view.map(|view| &view.list);
        let cause = list
            .and_then(|list| list.key_loss())
            .map(|cause| format!(" It was needed because servers {cause}."));
        let reason = match list.and_then(|list| list.founding_wait()) {
            Some(_) => "If the cluster is new, run `majorityd cluster bootstrap`.".to_owned(),
            None => format!(
                "Leases from before the recovery may still be valid.{} {} If you have stopped all holders, run \
                 `majorityd cluster recover --end-wait`.",
                cause.unwrap_or_default(),
                list.map(wait_advice::reason).unwrap_or_default()
            ),
        };
        format!("STARTING: no locks are granted for another {}. {reason}", in_seconds(wait))
    }

    /// Adds a sentence about the available node that has missed the most writes.
    fn with_lag(&self, state: String) -> String {
        let behind = self.nodes.iter().filter(|node| node.counts && node.missed > USUAL_MISSES);
        let Some(NodeStatus { index, missed, .. }) = behind.max_by_key(|node| node.missed) else {
            return state;
        };
        let state = state.trim_end_matches('.');
        format!("{state}. Node {index} has missed writes to {missed} records, and is catching up.")
    }

    /// Adds a warning about damaged records.
    fn with_damage(&self, degraded: Option<String>) -> Option<String> {
        let records = match self.damaged {
            0 => return degraded,
            1 => "1 record is".to_owned(),
            count => format!("{count} records are"),
        };
        Some(format!(
            "{} {records} damaged and not repaired yet. Restart no node: it may have the last good copy. The \
             daemons' logs name the records.",
            degraded.as_deref().unwrap_or("DEGRADED:")
        ))
    }

    /// Describes what is missing in a cluster that serves, and what may still fail. `None` if
    /// nothing is missing.
    fn degraded(&self, with_memory: usize) -> Option<String> {
        let available = self.counting;
        let nodes = self.size.nodes();
        let quorum = self.size.quorum();
        if available == nodes && with_memory == nodes {
            if let Some(slow) = self.nodes.iter().find(|node| node.pace == Pace::Slow) {
                return Some(format!(
                    "DEGRADED: node {} is slow, and stalls again and again. Restart no other node: it could not join.",
                    slow.index
                ));
            }
            let unstable = self.nodes.iter().find(|node| node.is_unstable)?.index;
            return Some(format!(
                "DEGRADED: node {unstable} joins again and again, and does not count meanwhile."
            ));
        }
        let full = match available - with_memory {
            0 => String::new(),
            full => format!(" ({full} out of memory)"),
        };
        let may_fail = match self.tolerates.stops {
            0 => "One more failure stops the service.".to_owned(),
            1 => "One more node may fail.".to_owned(),
            stops => format!("{stops} more nodes may fail."),
        };
        let may_lose = match self.tolerates.data_losses {
            0 => " If another node restarts, acknowledged writes may be lost.",
            _ => "",
        };
        Some(format!(
            "DEGRADED: {available} of {nodes} nodes available{full}, {quorum} needed. {may_fail}{may_lose}"
        ))
    }
}

impl Tolerance {
    /// Service needs q available nodes. Acknowledged data is on at least q of the nodes that were
    /// members at the time, so it is safe as long as q nodes are intact or drained.
    fn of(size: ClusterSize, nodes: &[NodeStatus], view: Option<&View>) -> Self {
        let with_memory = nodes.iter().filter(|node| node.counts && !node.is_full).count();
        let has_lost_data = |node: &&NodeStatus| {
            let is_drained = view.is_some_and(|view| view.list.is_drained(node.index));
            let is_needed = node.listed == Some(MemberState::Member)
                || view.is_some_and(|view| view.list.drain_of(node.index).is_some());
            !is_drained && (!is_needed || node.has_listed_incarnation == Some(false))
        };
        let lost = nodes.iter().filter(|node| size.contains(node.index)).filter(has_lost_data).count();
        Self {
            stops: with_memory.saturating_sub(size.quorum()),
            data_losses: (size.nodes() - size.quorum()).saturating_sub(lost),
        }
    }
}

/// Formats a duration like `4m10s`. It is rounded up to at least one second.
fn in_seconds(length: Duration) -> String {
    let seconds = length.as_millis().div_ceil(1_000).max(1) as u64;
    humantime::format_duration(Duration::from_secs(seconds)).to_string().replace(' ', "")
}

impl NodeStatus {
    fn new(facts: NodeFacts, view: Option<&View>, awaits_raise: bool) -> Self {
        let entry = view.and_then(|view| view.list.entry(facts.index));
        let listed = entry.map(|entry| entry.state);
        let (connection, welcome, failure) = match facts.state {
            NodeState::Unreachable(reason) => (NodeConnection::Unreachable, None, Some(reason.to_string())),
            NodeState::Refused(refusal) => (NodeConnection::Refused, None, Some(refusal.to_string())),
            NodeState::Ready(welcome) => (NodeConnection::Ready, Some(welcome), None),
        };
        let last = facts.last.filter(|last| welcome.as_ref().is_some_and(|w| w.run == last.run));
        let incarnation = welcome.as_ref().map(|welcome| incarnation_of(welcome, last.as_ref()));
        let has_listed_incarnation =
            incarnation.zip(entry).map(|(incarnation, entry)| incarnation == Some(entry.incarnation));
        let is_full = facts.storage == Storage::Full;
        let change = match view.and_then(|view| view.list.servers.resize) {
            Some(resize) if resize.adding == Some(facts.index) => Some(NodeChange::Adding),
            Some(resize) if resize.removing == Some(facts.index) => Some(NodeChange::Removing),
            Some(_) | None => None,
        };
        let is_slow = facts.pace == Pace::Slow;
        let problem = failure
            .map(|failure| if is_slow { format!("{SLOW}. Now: {failure}") } else { failure })
            .or_else(|| facts.storage.describe(facts.refusal_cause.as_deref()))
            .or_else(|| facts.is_too_small.then(|| TOO_SMALL.to_owned()))
            .or_else(|| facts.notes.is_unstable.then(|| UNSTABLE.to_owned()))
            .or_else(|| {
                facts.notes.key_loss.filter(|_| !facts.counts).map(|cause| format!("its server {cause}"))
            })
            .or_else(|| awaits_raise.then(|| AWAITS_RAISE.to_owned()))
            .or_else(|| (change == Some(NodeChange::Adding)).then(|| BEING_ADDED.to_owned()))
            .or_else(|| {
                (!facts.counts).then(|| reason_not_available(listed, has_listed_incarnation).to_owned())
            })
            .or_else(|| is_slow.then(|| SLOW.to_owned()))
            .or_else(|| facts.notes.has_stopped_syncing.then(|| STOPPED_SYNCING.to_owned()))
            .or_else(|| facts.is_unsynced.then(|| UNSYNCED.to_owned()))
            .or_else(|| facts.memory.and_then(nearly_full));
        Self {
            index: facts.index,
            address: facts.address,
            connection,
            listed,
            change,
            counts: facts.counts,
            is_full,
            is_unstable: facts.notes.is_unstable,
            pace: facts.pace,
            joins: facts.notes.joins,
            problem,
            has_listed_incarnation,
            join: facts.notes.join,
            missed: facts.notes.missed,
            figures: last.as_ref().map(Figures::of),
            version: welcome.map(|welcome| welcome.version),
        }
    }
}

const SLOW: &str =
    "it runs, but often needs over half a second for an answer: check its disk, processor and network";
const AWAITS_RAISE: &str =
    "this daemon can't use it until outdated daemons have stopped; `majorityd status` names them";
const UNSYNCED: &str = "it is not known to sync each write; `majorityd check` says why";
const BEING_ADDED: &str = "it is being added, and counts when it has a copy of the data";
const UNSTABLE: &str = "it joins again and again: its server keeps restarting or losing data, or daemons have different \
                        servers as this node (compare their nodes.addresses)";
const TOO_SMALL: &str =
    "its maxmemory is too small for the data of the other nodes: raise it, or the node can't join";
/// Under contention, every node may lack this many writes all the time.
const USUAL_MISSES: u64 = 100;
/// From this percentage of `maxmemory` on, the status of a node has a warning.
const NEARLY_FULL: u64 = 90;

fn nearly_full(memory: MemoryUse) -> Option<String> {
    let percent = memory.percent().filter(|percent| *percent >= NEARLY_FULL)?;
    Some(format!("it uses {percent} % of its maxmemory; a full node stores nothing new"))
}

/// Why a node is not available although it is connected.
fn reason_not_available(listed: Option<MemberState>, has_listed_incarnation: Option<bool>) -> &'static str {
    match (listed, has_listed_incarnation) {
        (None, _) => "this daemon has not read the member list yet",
        (Some(MemberState::Joining), _) => "it has restarted or lost data, and is joining again",
        (Some(MemberState::Out), _) => "it was put out because it was unusable, and must join again",
        (Some(MemberState::Member), Some(false) | None) => {
            "it has restarted or lost data, and counts again after a join or a recovery"
        }
        // The connection has changed while the facts were collected.
        (Some(MemberState::Member), Some(true)) => "its connection has just changed",
    }
}

impl Figures {
    fn of(last: &LastReply) -> Self {
        let half_us = i128::try_from(last.round_trip.as_micros() / 2).unwrap_or(i128::MAX);
        let here_us = i128::from(last.here_ms) * 1_000 - half_us;
        let ahead_us = i128::from(last.node_us) - here_us;
        let clock_offset_us =
            i64::try_from(ahead_us).unwrap_or(if ahead_us < 0 { i64::MIN } else { i64::MAX });
        Self { round_trip: last.round_trip, clock_offset_us, measured_unix_ms: last.here_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::members::{Member, MemberList, RecoveryLoss};
    use crate::node::handshake::Welcome;
    use crate::node::operation::Stamp;
    use crate::types::ids::Incarnation;
    use crate::types::token::Ballot;

    const T: Duration = Duration::from_millis(4);

    fn daemon() -> Arc<DaemonFacts> {
        Arc::new(DaemonFacts {
            cluster: "blue".into(),
            host: "web-1".into(),
            version: "0.1.0",
            proposer: ProposerId(7),
            started_unix_ms: 1,
            settings: Vec::new(),
        })
    }

    fn incarnation(index: u8) -> Incarnation {
        Incarnation(100 + u64::from(index))
    }

    fn view(states: &[MemberState]) -> View {
        let entry =
            |(index, state): (u8, &MemberState)| Member { state: *state, incarnation: incarnation(index) };
        let entries = (0..).zip(states).map(entry).collect();
        let list = MemberList {
            id: crate::types::ids::ClusterId(std::num::NonZeroU64::MIN),
            entries,
            founding: false,
            ttl_max_ms: 300_000,
            leases: crate::consensus::members::LeaseLimits::default(),
            recovery: None,
            wait_ms: None,
            loss: RecoveryLoss::None,
            before: Vec::new(),
            level: crate::consensus::members::ClusterLevel::latest(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        };
        View { vid: Ballot::ZERO, list, grants: true }
    }

    /// Facts about a node, by letter: `+` ready with its incarnation, `-` unreachable, `x` refused, `?`
    /// ready without its incarnation.
    fn facts_of(index: u8, letter: char, view: Option<&View>) -> NodeFacts {
        let index = NodeIndex(index);
        let welcome = |incarnation| {
            let run = "r".into();
            NodeState::Ready(Welcome { version: "7.2".into(), run, incarnation, cluster: None })
        };
        let state = match letter {
            '+' => welcome(Some(incarnation(index.0))),
            '?' => welcome(None),
            'x' => NodeState::Refused(crate::node::handshake::ServerRefusal::ClusterMode),
            _ => NodeState::Unreachable("Connection refused".into()),
        };
        let counts = letter == '+' && view.is_some_and(|view| view.counts(index, Some(incarnation(index.0))));
        let address = format!("redis://n{index}:6379");
        let storage = Storage::Ready;
        let refusal_cause = None;
        let memory = None;
        let is_too_small = false;
        let notes = NodeNotes::default();
        NodeFacts {
            index,
            address,
            state,
            last: None,
            counts,
            storage,
            refusal_cause,
            memory,
            is_too_small,
            is_unsynced: false,
            notes,
            pace: Pace::Steady,
        }
    }

    fn status(letters: &str, view: Option<&View>) -> ClusterStatus {
        let size = ClusterSize::new(letters.len()).unwrap();
        let nodes = (0..).zip(letters.chars()).map(|(index, letter)| facts_of(index, letter, view));
        ClusterStatus::new(
            size,
            view,
            Duration::from_millis(249_001),
            nodes.collect(),
            &ClusterHistory::default(),
            daemon(),
        )
    }

    #[test]
    fn tolerance_follows_from_earlier_failures() {
        use MemberState::{Joining as J, Member as M, Out as O};
        for (letters, states, counting, serves, stops, losses) in [
            ("+", &[M][..], 1, true, 0, 0),
            ("+++", &[M, M, M], 3, true, 1, 1),
            ("++-", &[M, M, M], 2, true, 0, 1),
            ("++x", &[M, M, M], 2, true, 0, 1),
            ("++?", &[M, M, M], 2, true, 0, 0),
            ("+++", &[M, M, J], 2, true, 0, 0),
            ("++-", &[M, M, O], 2, true, 0, 0),
            ("+--", &[M, M, M], 1, false, 0, 1),
            ("---", &[M, M, M], 0, false, 0, 1),
            ("+??", &[M, M, M], 1, false, 0, 0),
            ("+++++", &[M, M, M, M, M], 5, true, 2, 2),
            ("++++-", &[M, M, M, M, M], 4, true, 1, 2),
            ("++++-", &[M, M, M, J, M], 3, true, 0, 1),
            ("+++--", &[M, M, M, J, O], 3, true, 0, 0),
            ("+++++++", &[M, M, M, M, M, M, J], 6, true, 2, 2),
        ] {
            let found = status(letters, Some(&view(states)));
            let tolerates = Tolerance { stops, data_losses: losses };
            assert_eq!((found.counting, found.serves), (counting, serves), "{letters} {states:?}");
            assert_eq!(found.tolerates, tolerates, "{letters} {states:?}");
        }
    }

    #[test]
    fn summary_names_the_state_first() {
        use MemberState::Member as M;
        let of = |letters: &str, view: Option<&View>| status(letters, view).summary;
        let three = view(&[M, M, M]);
        assert_eq!(of("+++", Some(&three)), "HEALTHY: 3 of 3 nodes available");
        let mut behind = status("+++", Some(&three));
        behind.nodes[2].missed = 20_000;
        let lag =
            "HEALTHY: 3 of 3 nodes available. Node 2 has missed writes to 20000 records, and is catching up.";
        assert_eq!(behind.summarize(Some(&three), Duration::ZERO, Serving::All, 3), lag);
        assert_eq!(
            of("++-", Some(&three)),
            "DEGRADED: 2 of 3 nodes available, 2 needed. One more failure stops the service."
        );
        let out = view(&[M, M, M, M, MemberState::Out]);
        assert_eq!(
            of("++++-", Some(&out)),
            "DEGRADED: 4 of 5 nodes available, 3 needed. One more node may fail."
        );
        let lost = view(&[M, M, MemberState::Out]);
        assert_eq!(
            of("++-", Some(&lost)),
            "DEGRADED: 2 of 3 nodes available, 2 needed. One more failure stops the service. If another node \
             restarts, acknowledged writes may be lost."
        );
        let down = of("+--", Some(&three));
        assert!(down.starts_with("DOWN: 1 of 3 nodes available, 2 needed. Repair"), "{down}");
        assert_eq!(
            of("++-", None),
            "DOWN: no member list has been read yet. 2 of 3 nodes connected, 2 needed."
        );
        let mut waiting = View { grants: false, ..view(&[M]) };
        waiting.list.recovery = Some(Stamp { ballot: Ballot::ZERO, ordinal: 0 });
        let found = status("+", Some(&waiting));
        assert!(found.serves && !found.grants);
        assert_eq!(
            found.summary,
            "STARTING: no locks are granted for another 4m10s. If the cluster is new, run `majorityd cluster bootstrap`."
        );
        let mut recovered = waiting.clone();
        recovered.list.loss = RecoveryLoss::LatestWrites;
        let summary = status("+", Some(&recovered)).summary;
        assert!(summary.contains("Leases from before the recovery may still be valid."), "{summary}");
    }

    #[test]
    fn full_nodes_serve_nothing_new() {
        let view = view(&[MemberState::Member; 3]);
        let with = |storages: [Storage; 3]| {
            let facts = (0..).zip(storages);
            let facts =
                facts.map(|(index, storage)| NodeFacts { storage, ..facts_of(index, '+', Some(&view)) });
            ClusterStatus::new(
                ClusterSize::new(3).unwrap(),
                Some(&view),
                Duration::ZERO,
                facts.collect(),
                &ClusterHistory::default(),
                daemon(),
            )
        };
        let one = with([Storage::Full, Storage::Ready, Storage::Ready]);
        assert!(one.serves && one.nodes[0].counts && one.tolerates.stops == 0, "{one:?}");
        assert!(one.nodes[0].problem.as_ref().unwrap().contains("out of memory"), "{one:?}");
        let two = with([Storage::Full, Storage::Full, Storage::Ready]);
        assert!(!two.serves && !two.grants && two.counting == 3, "{two:?}");
        assert!(two.summary.starts_with("OUT OF MEMORY: 1 of 3 nodes"), "{}", two.summary);
    }

    #[test]
    fn slow_node_degrades_the_cluster() {
        let view = view(&[MemberState::Member]);
        let with = |pace| {
            let size = ClusterSize::new(1).unwrap();
            let facts = NodeFacts { pace, ..facts_of(0, '+', Some(&view)) };
            ClusterStatus::new(
                size,
                Some(&view),
                Duration::ZERO,
                vec![facts],
                &ClusterHistory::default(),
                daemon(),
            )
        };
        assert!(with(Pace::Stalled).summary.starts_with("HEALTHY"));
        assert!(with(Pace::Slow).summary.starts_with("DEGRADED: node 0 is slow"));
    }

    #[test]
    fn nearly_full_node_has_a_warning() {
        let view = view(&[MemberState::Member]);
        let with = |used| {
            let memory = MemoryUse::new(Some(used), Some(100));
            NodeStatus::new(NodeFacts { memory, ..facts_of(0, '+', Some(&view)) }, Some(&view), false).problem
        };
        assert_eq!(with(89), None);
        assert!(with(90).unwrap().contains("90 % of its maxmemory"));
    }

    #[test]
    fn unavailable_nodes_have_a_reason() {
        use MemberState::{Joining, Member, Out};
        let view = view(&[Member, Member, Member, Joining, Out]);
        let found = status("+-?++", Some(&view));
        let problems: Vec<_> = found.nodes.iter().map(|node| node.problem.as_deref()).collect();
        assert_eq!(problems[0], None);
        assert_eq!(problems[1], Some("Connection refused"));
        assert!(problems[2].unwrap().contains("has restarted or lost data"), "{problems:?}");
        assert!(problems[3].unwrap().contains("is joining again"), "{problems:?}");
        assert!(problems[4].unwrap().contains("was put out"), "{problems:?}");
        let incarnations: Vec<_> = found.nodes.iter().map(|node| node.has_listed_incarnation).collect();
        assert_eq!(incarnations, [Some(true), None, Some(false), Some(true), Some(true)]);
        let refused = status("x", Some(&view)).nodes.remove(0);
        assert!(refused.problem.unwrap().contains("cluster mode"));
        assert_eq!(refused.connection, NodeConnection::Refused);
        assert!(status("+", None).nodes[0].problem.as_ref().unwrap().contains("member list"));
    }

    fn reply(run: &str, node_us: u64) -> LastReply {
        let run = run.into();
        let incarnation = Some(incarnation(0));
        LastReply {
            run,
            incarnation,
            node_us,
            here_ms: 1_000,
            sent: crate::runtime::Moment::ZERO,
            round_trip: T,
            writes: 0,
            saved_writes: 0,
        }
    }

    #[test]
    fn clock_is_measured_in_the_middle_of_the_round_trip() {
        // The node read its clock when it was 998 ms here.
        assert_eq!(Figures::of(&reply("r", 998_000)).clock_offset_us, 0);
        assert_eq!(Figures::of(&reply("r", 1_998_500)).clock_offset_us, 1_000_500);
        assert_eq!(Figures::of(&reply("r", 0)).clock_offset_us, -998_000);
        assert_eq!(Figures::of(&reply("r", u64::MAX)).clock_offset_us, i64::MAX);
    }

    #[test]
    fn replies_of_an_earlier_run_are_ignored() {
        let view = view(&[MemberState::Member]);
        let of = |last| {
            let facts = NodeFacts { last: Some(last), ..facts_of(0, '?', Some(&view)) };
            NodeStatus::new(facts, Some(&view), false)
        };
        let earlier = of(reply("q", 0));
        let same = of(reply("r", 0));
        assert_eq!((earlier.figures, earlier.has_listed_incarnation), (None, Some(false)));
        assert!(same.figures.is_some());
        assert_eq!(
            same.has_listed_incarnation,
            Some(true),
            "the node got its incarnation after the handshake"
        );
    }

    #[test]
    fn new_figures_make_no_difference() {
        let view = view(&[MemberState::Member]);
        let with = |last| {
            let facts = NodeFacts { last, ..facts_of(0, '+', Some(&view)) };
            let size = ClusterSize::new(1).unwrap();
            ClusterStatus::new(
                size,
                Some(&view),
                Duration::ZERO,
                vec![facts],
                &ClusterHistory::default(),
                daemon(),
            )
        };
        let status = with(None);
        assert!(!with(Some(reply("r", 5))).differs_from(&status));
        let mut other = status.clone();
        other.nodes[0].missed = 1;
        assert!(other.differs_from(&status));
    }
}
