//! [`ClusterHistory`]: events and problems of the nodes, as this daemon has seen them. Operators
//! read it; the protocol does not. It is lost when the daemon stops.

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use event_listener::{Event as Changed, EventListener};

use super::LevelStatus;
use crate::node::key_loss::KeyLoss;
use crate::types::ids::NodeIndex;

/// How many of the latest events are kept.
const EVENTS_MAX: usize = 256;

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// A new cluster was created.
    Founded,
    /// A node lost its data, by a restart, by `FLUSHALL` or because the server is new. It must
    /// rejoin.
    DataLost,
    /// A node has rejoined and is a member again.
    Joined,
    /// No daemon has reached a node for long, so it was put out of the member list. Garbage
    /// collection no longer waits for it.
    PutOut,
    /// A node's clock jumped, compared with this machine's.
    ClockJumped,
    /// The cluster was recovered, after too many nodes had lost their data.
    Recovered,
    /// Acknowledged writes may be lost, or removed data may be back.
    PossibleLoss,
    /// A node was added to the cluster, or removed from it.
    Resized,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Founded,
        Self::DataLost,
        Self::Joined,
        Self::PutOut,
        Self::ClockJumped,
        Self::Recovered,
        Self::PossibleLoss,
        Self::Resized,
    ];
}

/// Whether an event raises the counter of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// Other daemons have counted it long ago.
    No,
    /// It does.
    Yes,
    /// It does, and is a possible loss of no more than the last second.
    AsLastSecond,
}

/// An event in the life of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterEvent {
    /// Counts the events of this daemon, from 1.
    pub number: u64,
    /// When it happened, in milliseconds of Unix time by this machine's clock.
    pub unix_ms: u64,
    /// What kind of event it is.
    pub kind: EventKind,
    /// The node that it is about, if it is about one.
    pub node: Option<NodeIndex>,
    /// A description for operators.
    pub text: String,
}

/// The progress of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinProgress {
    /// The node's old data is still being removed.
    pub wiping: bool,
    /// Records copied so far. A record counts once for each node that it was copied from.
    pub merged: u64,
    /// About how many records there are to copy; `None` if that is not known.
    pub expected: Option<u64>,
    /// About how long that will take.
    pub time_left: Option<Duration>,
}

impl JoinProgress {
    /// `pace` is a number of merged records, and the time that they took.
    pub fn new(wiping: bool, merged: u64, expected: Option<u64>, pace: Option<(u64, Duration)>) -> Self {
        let expected = expected.map(|expected| expected.max(merged));
        let time_left = expected.zip(pace).and_then(|(expected, (records, took))| {
            let seconds = took.as_secs_f64() * (expected - merged) as f64 / records as f64;
            Duration::try_from_secs_f64(seconds.ceil()).ok()
        });
        Self { wiping, merged, expected, time_left }
    }
}

/// Facts about a node that its connection does not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeNotes {
    /// The progress of its join, if it is joining.
    pub join: Option<JoinProgress>,
    /// How many registers it has missed a change of, by the notes on the other nodes.
    pub missed: u64,
    /// How often this daemon has seen it get a new incarnation id.
    pub joins: u64,
    /// Whether it joins again and again.
    pub is_unstable: bool,
    /// Why it has lost its incarnation id, if it may have lost keys.
    pub key_loss: Option<KeyLoss>,
    /// Whether this daemon has seen it sync its append-only file, and it no longer does.
    pub has_stopped_syncing: bool,
    /// Whether it was rewriting that file when this daemon last asked.
    pub is_rewriting: bool,
}

/// The events, notes and problems that one daemon shows to operators.
#[derive(Default)]
pub struct ClusterHistory {
    inner: Mutex<Inner>,
    changed: Changed,
}

#[derive(Default)]
struct Inner {
    events: VecDeque<ClusterEvent>,
    /// How many events there have been, including dropped ones.
    total: u64,
    /// The same for each kind.
    kinds: BTreeMap<EventKind, u64>,
    last_second_losses: u64,
    nodes: BTreeMap<NodeIndex, NodeNotes>,
    problem: Option<String>,
    recovery_advice: Option<String>,
    awaits_bootstrap: bool,
    lower_level: Option<LevelStatus>,
    damaged: u64,
}

impl ClusterHistory {
    /// Adds an event.
    pub fn record(&self, unix_ms: u64, kind: EventKind, node: Option<NodeIndex>, text: String) {
        self.record_as(Counted::Yes, unix_ms, kind, node, text);
    }

    /// Adds an event that may be counted in another way.
    pub fn record_as(
        &self,
        counted: Counted,
        unix_ms: u64,
        kind: EventKind,
        node: Option<NodeIndex>,
        text: String,
    ) {
        let mut inner = self.inner.lock();
        inner.total += 1;
        *inner.kinds.entry(kind).or_default() += u64::from(counted != Counted::No);
        inner.last_second_losses += u64::from(counted == Counted::AsLastSecond);
        let number = inner.total;
        inner.events.push_back(ClusterEvent { number, unix_ms, kind, node, text });
        if inner.events.len() > EVENTS_MAX {
            inner.events.pop_front();
        }
        drop(inner);
        self.changed.notify(usize::MAX);
    }

    /// Sets or clears what [`Self::lower_level`] returns.
    pub fn set_lower_level(&self, level: Option<LevelStatus>) {
        if std::mem::replace(&mut self.inner.lock().lower_level, level.clone()) != level {
            self.changed.notify(usize::MAX);
        }
    }

    /// The cluster's level, while running daemons keep this one from raising it.
    pub fn lower_level(&self) -> Option<LevelStatus> {
        self.inner.lock().lower_level.clone()
    }

    /// Sets how many registers have damage that is not repaired yet.
    pub fn set_damaged(&self, damaged: u64) {
        if std::mem::replace(&mut self.inner.lock().damaged, damaged) != damaged {
            self.changed.notify(usize::MAX);
        }
    }

    /// How many registers have damage that is not repaired yet, by the notes on the nodes.
    pub fn damaged(&self) -> u64 {
        self.inner.lock().damaged
    }

    /// Changes a node's notes. Listeners are notified only if that makes a difference.
    pub fn note(&self, node: NodeIndex, change: impl FnOnce(&mut NodeNotes)) {
        let mut inner = self.inner.lock();
        let notes = inner.nodes.entry(node).or_default();
        let before = *notes;
        change(notes);
        let changed = *notes != before;
        drop(inner);
        if changed {
            self.changed.notify(usize::MAX);
        }
    }

    /// Sets the reason why this daemon can't use the member list, or clears it.
    pub fn set_problem(&self, problem: Option<String>) {
        self.inner.lock().problem = problem;
    }

    /// The reason why this daemon can't use the member list, if there is one.
    pub fn problem(&self) -> Option<String> {
        self.inner.lock().problem.clone()
    }

    /// Sets what a necessary recovery waits for, or clears it.
    pub fn set_recovery_advice(&self, advice: Option<String>) {
        self.inner.lock().recovery_advice = advice;
    }

    /// The reason why a recovery waits, with advice for operators.
    pub fn recovery_advice(&self) -> Option<String> {
        self.inner.lock().recovery_advice.clone()
    }

    /// Sets whether all servers are empty, and only `majorityd cluster bootstrap` founds a cluster.
    pub fn set_awaits_bootstrap(&self, awaits: bool) {
        self.inner.lock().awaits_bootstrap = awaits;
    }

    /// Whether the daemon waits for `majorityd cluster bootstrap`.
    pub fn awaits_bootstrap(&self) -> bool {
        self.inner.lock().awaits_bootstrap
    }

    /// A node's notes.
    pub fn notes(&self, node: NodeIndex) -> NodeNotes {
        self.inner.lock().nodes.get(&node).copied().unwrap_or_default()
    }

    /// The latest events, the oldest first.
    pub fn events(&self) -> Vec<ClusterEvent> {
        self.inner.lock().events.iter().cloned().collect()
    }

    /// How many events of this kind this daemon has seen.
    pub fn count(&self, kind: EventKind) -> u64 {
        self.inner.lock().kinds.get(&kind).copied().unwrap_or(0)
    }

    /// The counted possible losses: those of no more than the last second, and the others.
    pub fn possible_losses(&self) -> (u64, u64) {
        let inner = self.inner.lock();
        let all = inner.kinds.get(&EventKind::PossibleLoss).copied().unwrap_or(0);
        (inner.last_second_losses, all - inner.last_second_losses)
    }

    /// Completes at the next change after this call.
    pub fn changed(&self) -> EventListener {
        self.changed.listen()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_events_are_dropped() {
        let history = ClusterHistory::default();
        for i in 0..EVENTS_MAX as u64 + 5 {
            history.record(i, EventKind::Joined, Some(NodeIndex(1)), format!("event {i}"));
        }
        let events = history.events();
        assert_eq!((events.len(), events[0].number), (EVENTS_MAX, 6));
        assert_eq!(history.count(EventKind::Joined), EVENTS_MAX as u64 + 5, "dropped events stay counted");
        assert_eq!(history.count(EventKind::PutOut), 0);
    }

    #[test]
    fn listeners_wake_only_on_a_change() {
        use futures::FutureExt;
        let history = ClusterHistory::default();
        let mut listener = history.changed();
        history.note(NodeIndex(0), |notes| notes.missed = 0);
        assert!((&mut listener).now_or_never().is_none());
        history.note(NodeIndex(0), |notes| notes.missed = 3);
        assert!(listener.now_or_never().is_some());
        assert_eq!(history.notes(NodeIndex(0)).missed, 3);
    }
}
