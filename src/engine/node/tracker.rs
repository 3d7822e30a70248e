//! [`NodeTracker`]: the state of one node, according to its replies: its clock and pace, its counts of writes,
//! the state of its storage, and the writes that it has missed.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::admission::{Excess, MemoryNeed};
use super::clocks::NodeClocks;
use super::handshake::Welcome;
use super::misses::Misses;
use super::operation::{Answer, RegisterKey};
use super::stalls::{Pace, Stalls};
use super::stopwatch::{ClockReading, LocalTime, Stopwatch};
use super::storage::{Storage, StorageCell, StorageReports};
use super::wire::{Batch, Encoded};
use super::write_counts::WriteCounts;
use super::{Node, NodeState};
use crate::counters::NodeMeter;
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::ids::Incarnation;

/// Tracks the state of one node.
pub struct NodeTracker {
    node: Arc<dyn Node>,
    runtime: Runtime,
    clocks: Arc<NodeClocks>,
    last: Mutex<Option<LastReply>>,
    counts: Mutex<WriteCounts>,
    /// The same for saved batches.
    saved_counts: Mutex<WriteCounts>,
    stopwatch: Mutex<Stopwatch>,
    stalls: Mutex<Stalls>,
    misses: Mutex<Misses>,
    storage: StorageCell,
    storage_reports: Mutex<StorageReports>,
    meter: NodeMeter,
}

/// Information from a node's latest reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastReply {
    /// The run of the server, as in [`Welcome::run`].
    pub run: Arc<str>,
    /// The node's incarnation id.
    pub incarnation: Option<Incarnation>,
    /// The node's clock, in microseconds of Unix time.
    pub node_us: u64,
    /// This machine's clock when the reply arrived, in milliseconds of Unix time.
    pub here_ms: u64,
    /// A moment before the batch was sent, by this daemon's slow clock.
    pub sent: Moment,
    /// Time from sending the batch to its reply.
    pub round_trip: Duration,
    /// The highest count of writes that the node has reported with this incarnation id.
    pub writes: u64,
    /// The highest one of a [saved](crate::node::wire::Batch::is_saved) batch.
    pub saved_writes: u64,
}

/// The incarnation id of a connected node. A node may get one after the handshake, so the latest reply
/// counts if it is from the same run.
pub fn incarnation_of(welcome: &Welcome, last: Option<&LastReply>) -> Option<Incarnation> {
    last.filter(|last| last.run == welcome.run).map_or(welcome.incarnation, |last| last.incarnation)
}

impl NodeTracker {
    pub(super) fn new(node: Arc<dyn Node>, runtime: Runtime, clocks: Arc<NodeClocks>) -> Self {
        Self {
            node,
            runtime,
            clocks,
            last: Mutex::default(),
            counts: Mutex::default(),
            saved_counts: Mutex::default(),
            stopwatch: Mutex::default(),
            stalls: Mutex::default(),
            misses: Mutex::default(),
            storage: StorageCell::default(),
            storage_reports: Mutex::default(),
            meter: NodeMeter::default(),
        }
    }

    /// Notes that another daemon has seen the node with these counts of all and of saved writes.
    pub fn expect_writes(&self, incarnation: Incarnation, writes: u64, saved_writes: u64) {
        self.counts.lock().raise(incarnation, writes);
        self.saved_counts.lock().raise(incarnation, saved_writes);
    }

    /// The highest count of writes that the daemon knows of an incarnation id.
    #[cfg(debug_assertions)]
    pub fn expected_writes(&self, incarnation: Incarnation) -> u64 {
        self.counts.lock().of(incarnation)
    }

    /// The count of the latest saved batch of an incarnation id that this daemon knows of.
    pub fn saved_writes(&self, incarnation: Incarnation) -> u64 {
        self.saved_counts.lock().of(incarnation)
    }

    /// Information from the latest reply; `None` before the first.
    pub fn last_reply(&self) -> Option<LastReply> {
        self.last.lock().clone()
    }

    /// About the median time of the latest batches.
    pub fn usual_round_trip(&self) -> Duration {
        self.stalls.lock().usual
    }

    /// For how long this daemon has been waiting for any answer of the node.
    pub fn silence(&self) -> Duration {
        let since = self.stalls.lock().silent_since;
        since.map_or(Duration::ZERO, |since| self.runtime.clock.now().since(since))
    }

    /// How the node has answered lately.
    pub fn pace(&self) -> Pace {
        self.stalls.lock().pace(self.runtime.clock.now())
    }

    /// Returns a step of the node's clock that operators should hear of now, in milliseconds.
    pub fn take_clock_step(&self) -> Option<i64> {
        self.stopwatch.lock().take_step(self.local_time())
    }

    /// Whether the node's clock has stepped forward a short while ago.
    pub fn may_be_ahead(&self) -> bool {
        self.stopwatch.lock().may_be_ahead(self.local_time())
    }

    /// How often the node's clock has stepped back.
    pub fn steps_back(&self) -> u64 {
        self.stopwatch.lock().steps_back()
    }

    /// See [`Stopwatch::setbacks`].
    pub fn clock_setbacks(&self) -> u64 {
        self.stopwatch.lock().setbacks()
    }

    /// See [`Stopwatch::slack`].
    pub fn clock_slack(&self) -> Duration {
        self.stopwatch.lock().slack()
    }

    /// See [`Stopwatch::overdue_for`].
    pub fn overdue_for(&self) -> Duration {
        self.stopwatch.lock().overdue_for(self.local_time())
    }

    /// See [`Stopwatch::inherit_soon`].
    pub fn inherit_checkpoints_soon(&self) {
        self.stopwatch.lock().inherit_soon();
    }

    /// Whether the node can store new data, according to its latest answers.
    pub fn storage(&self) -> Storage {
        self.storage.get()
    }

    /// Whether the node has memory for a write.
    pub fn admits(&self, need: MemoryNeed) -> bool {
        self.storage() != Storage::Full || self.storage_reports.lock().admits_when_full(need)
    }

    /// Why the node can't store new data, if it can't.
    pub fn storage_problem(&self) -> Option<String> {
        self.storage().describe(self.refusal_cause().as_deref())
    }

    /// The server's error message, while it refuses writes.
    pub fn refusal_cause(&self) -> Option<Arc<str>> {
        self.storage_reports.lock().cause()
    }

    /// The counters of this node.
    pub fn meter(&self) -> &NodeMeter {
        &self.meter
    }

    /// Returns and clears the registers that the node has missed, and whether there were too many
    /// to remember.
    pub fn take_misses(&self) -> (Vec<RegisterKey>, bool) {
        self.misses().take(self.storage())
    }

    /// Logs that the node's record of a register is damaged, and has it repaired.
    pub fn note_damage(&self, key: &RegisterKey) {
        self.report_damage(key, "it was found in a copy");
    }

    /// Has the node's record of a register repaired, if it is outdated.
    pub fn note_outdated(&self, key: &RegisterKey) {
        self.misses().add(key);
    }

    /// Notes that the node has probably missed an operation: it is not sent, or has no answer.
    pub fn skip(&self, operation: &Encoded) {
        if let Some(key) = operation.accepts() {
            self.misses().add(key);
        }
    }
}

/// For the task that sends the batches.
impl NodeTracker {
    pub(super) fn misses(&self) -> MutexGuard<'_, Misses> {
        self.misses.lock()
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, WriteCounts> {
        self.counts.lock()
    }

    /// Adds to a batch what the daemon expects of the node's clock and count of writes.
    pub(super) fn with_expectations(
        &self,
        batch: Batch,
        sent: LocalTime,
        with_checkpoints: bool,
        notes_garbage: bool,
    ) -> Batch {
        let clock = self.stopwatch.lock().expectation(sent, with_checkpoints);
        batch.expecting(self.counts().all(), &clock, notes_garbage)
    }

    pub(super) fn note_sent(&self, sent: Moment) {
        self.stalls.lock().silent_since.get_or_insert(sent);
    }

    pub(super) fn note_pace(&self, sent: Moment, ended: Moment, run: Option<&Arc<str>>) {
        if self.stalls.lock().note(sent, ended, run) {
            self.meter.stalls.inc();
        }
        if self.storage.get() == Storage::Full {
            self.stalls.lock().full_at = Some(ended);
        }
    }

    pub(super) fn local_time(&self) -> LocalTime {
        LocalTime::new(self.runtime.clock.now(), self.runtime.clock.slow_now())
    }

    /// Notes what a reply says about the node's clock, and gives its records their measure.
    pub(super) fn measure(
        &self,
        node_us: u64,
        clock: Option<ClockReading>,
        sent: LocalTime,
        answers: &mut [Option<Answer>],
    ) {
        let mut stopwatch = self.stopwatch.lock();
        let now = self.local_time();
        if let Some(clock) = clock {
            stopwatch.observe(node_us, &clock, sent, now);
        }
        let measure = LazyCell::new(|| stopwatch.measure(node_us, now));
        for answer in answers.iter_mut().flatten() {
            answer.each_measure(|own| own.clone_from(&measure));
            if let Answer::Claimed(claimed) = answer
                && let Some([age, length]) = claimed.overdue
            {
                measure.note_overdue(age, length);
            }
        }
    }

    /// Updates what is known about the node's storage, and logs failed operations.
    pub(super) fn update_storage(
        &self,
        answers: &[Option<Answer>],
        memory: Option<Result<(), Excess>>,
        trial: Option<Result<(), String>>,
    ) {
        let now = self.runtime.clock.now();
        let reports = &self.storage_reports;
        if trial == Some(Ok(())) {
            reports.lock().after_trial();
        }
        let mut storage = match (trial, memory) {
            (Some(Err(message)), _) => Some(reports.lock().after_refusal(&message)),
            (_, Some(memory)) if memory.is_err() || self.storage.get() != Storage::Ready => {
                Some(reports.lock().after_write(memory.err(), self.node.memory_use(), now))
            }
            _ => None,
        };
        for answer in answers {
            let Some(Answer::Failed { message }) = answer else { continue };
            // Other errors may concern one key alone. If they don't, `trial` has them.
            if Storage::of_refusal(message).is_some() {
                storage = Some(reports.lock().after_refusal(message));
                continue;
            }
            let node = self.node.index().0;
            if let Some(times) = self.storage_reports.lock().is_due(message, now) {
                tracing::warn!(node, message, times, "an operation failed on the node");
            }
            if is_unfit(message) {
                self.node.reset("it refuses writes; reconnecting to find out why");
            }
        }
        if let Some(storage) = storage {
            self.set_storage(storage, now);
        }
    }

    pub(super) fn report_damage(&self, record: &RegisterKey, detail: &str) {
        // It is repaired like a missed write.
        let needs_repair = !record.is_members();
        mutant!(DamageStays, let needs_repair = false);
        if needs_repair {
            self.misses.lock().add(record);
        }
        let line = format!("{record:?} is damaged");
        if self.storage_reports.lock().is_due(&line, self.runtime.clock.now()).is_some() {
            let node = self.node.index().0;
            let address = self.node.address();
            tracing::error!(
                node,
                address,
                ?record,
                detail,
                "a record on this node is damaged: the daemons repair it if a majority has it intact; check the server's disk and memory"
            );
        }
    }

    fn set_storage(&self, storage: Storage, now: Moment) {
        if self.storage.replace(storage) == storage {
            return;
        }
        let node = self.node.index().0;
        let address = self.node.address();
        let cause = self.storage_reports.lock().cause();
        let line = storage.describe(cause.as_deref()).unwrap_or("it can store new data again".to_owned());
        if self.storage_reports.lock().is_due(&line, now).is_none() {
            return;
        }
        match storage {
            Storage::Ready => tracing::info!(node, address, "{line}"),
            Storage::Full | Storage::Failing | Storage::Unreplicated | Storage::Refusing => {
                tracing::warn!(node, address, "{line}")
            }
        }
    }

    /// Notes what every reply says: the node's time and its count of writes.
    pub(super) fn note(
        &self,
        incarnation: Option<Incarnation>,
        node_us: u64,
        writes: Option<u64>,
        is_saved: bool,
        round_trip: Duration,
    ) {
        let here_ms = self.runtime.clock.wall_unix_ms();
        let now = self.runtime.clock.now();
        self.clocks.answered(self.node.index(), node_us / 1_000, now - round_trip, now);
        if let Some((incarnation, writes)) = incarnation.zip(writes) {
            self.counts.lock().raise(incarnation, writes);
            if is_saved {
                self.saved_counts.lock().raise(incarnation, writes);
            }
        }
        let NodeState::Ready(welcome) = self.node.state() else { return };
        self.note_pace(now - round_trip, now, Some(&welcome.run));
        let mut last = self.last.lock();
        let known = last.as_ref().filter(|last| last.incarnation == incarnation);
        mutant!(ExpectsUnsavedWrites, let is_saved = true);
        let saved_writes = writes.filter(|_| is_saved);
        let saved_writes = saved_writes.max(known.map(|last| last.saved_writes)).unwrap_or(0);
        let writes = writes.max(known.map(|last| last.writes)).unwrap_or(0);
        *last = Some(LastReply {
            run: welcome.run,
            incarnation,
            node_us,
            here_ms,
            sent: self.runtime.clock.slow_now() - round_trip,
            round_trip,
            writes,
            saved_writes,
        });
    }
}

/// The server has become a replica, or the user has lost permissions. A new handshake reports the
/// details.
fn is_unfit(message: &str) -> bool {
    ["READONLY", "NOPERM"].iter().any(|code| message.contains(code))
}
