//! [`ReadBatcher`]: collects reads that wait in this daemon and sends them together.
//!
//! If the daemon has no change of a register under way, a read of it needs no place in the
//! register's queue. Such reads of many registers share one round trip ([`super::batch_read`]).
//! While a round is under way, new reads form the next one. If the nodes are far away, rounds
//! overlap, as batches do ([`crate::node::batch`]).
//!
//! Large values must not hold up anything else, so there are three [`Lane`]s, each with rounds of its
//! own. The daemon remembers the size of the records that it read last ([`super::record_sizes`]). If a
//! round has registers of unknown size, the nodes may answer only the first ones, and the others change
//! to the lane for large values.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};
use tracing::Instrument;

use super::batch_read::{BatchRead, BatchReadResult, CommittedValue};
use super::kind::Kind;
use super::record_sizes::RecordSizes;
use super::spans::round_span;
use crate::consensus::cluster::Cluster;
use crate::consensus::driver::drive;
use crate::node::operation::RegisterKey;
use crate::runtime::Moment;
use crate::types::limits;

/// How long a round may take. After that, each register is read by a round of its own.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// A round that takes longer no longer counts towards the limit of rounds, because the nodes that
/// it waits for may never answer. What these nodes are asked meanwhile is limited by
/// [`limits::PLAIN_READS_IN_FLIGHT_MAX`].
const STUCK_AFTER: Duration = Duration::from_millis(250);
/// The longest time until a read is answered that found at most one round's reads before it, even
/// if all rounds ahead of it are stuck.
pub(super) const PROMPT: Duration = Duration::from_secs(3);

/// Collects the reads of one kind of register.
pub(super) struct ReadBatcher<K: Kind> {
    cluster: Arc<Cluster>,
    state: Mutex<State<K>>,
}

struct State<K: Kind> {
    queues: [ReadQueue<K>; 3],
    sizes: RecordSizes,
}

/// Which reads travel together.
#[derive(Clone, Copy)]
enum Lane {
    /// As many as a round may have are certainly not too large together.
    Small,
    /// The size is not known yet.
    Unknown,
    /// The record is large, or came after large ones in its round.
    Large,
}

struct ReadQueue<K: Kind> {
    reads: VecDeque<QueuedRead<K>>,
    /// A task takes the waiting reads, or is about to.
    is_served: bool,
    /// How many rounds are under way, without those that are stuck.
    rounds: usize,
}

struct QueuedRead<K: Kind> {
    name: Arc<str>,
    change: K::Change,
    answer: oneshot::Sender<Option<K::Answer>>,
    deadline: Moment,
    /// The span of the call that the read belongs to.
    span: tracing::Span,
}

/// The caller's side of a read.
pub(super) struct PendingRead<K: Kind> {
    /// Receives `None` if the register needs a round of its own. Nothing has happened then.
    pub(super) answer: oneshot::Receiver<Option<K::Answer>>,
    /// Whether the answer comes within [`PROMPT`].
    pub(super) is_prompt: bool,
}

/// The reads of one round.
struct ReadRound<K: Kind> {
    /// Each read with the position of its register in `keys`.
    reads: Vec<(QueuedRead<K>, usize)>,
    keys: Vec<RegisterKey>,
    /// Whether the records may be larger than one answer should be.
    may_be_large: bool,
}

impl Lane {
    fn of(size: Option<usize>) -> Self {
        match size {
            None => Self::Unknown,
            Some(bytes) if bytes <= limits::BATCH_READ_SMALL_BYTES => Self::Small,
            Some(_) => Self::Large,
        }
    }

    /// How many rounds may be under way.
    fn rounds_max(self) -> usize {
        match self {
            Self::Small | Self::Unknown => limits::BATCH_READS_IN_FLIGHT_MAX,
            Self::Large => 1,
        }
    }
}

impl<K: Kind> ReadBatcher<K> {
    pub(super) fn new(cluster: Arc<Cluster>) -> Arc<Self> {
        let queue = || ReadQueue { reads: VecDeque::new(), is_served: false, rounds: 0 };
        let state = State { queues: [queue(), queue(), queue()], sizes: RecordSizes::new() };
        Arc::new(Self { cluster, state: Mutex::new(state) })
    }

    /// The record may be larger now than this daemon knows.
    pub(super) fn forget_size(&self, name: &str) {
        self.state.lock().sizes.forget(name);
    }

    /// Adds a read to the next round. Returns `None` if too many reads are waiting.
    pub(super) fn join(
        self: &Arc<Self>,
        name: &str,
        change: K::Change,
        deadline: Moment,
    ) -> Option<PendingRead<K>> {
        let mut state = self.state.lock();
        let lane = Lane::of(state.sizes.get(name));
        let reads = &mut state.queues[lane as usize].reads;
        if reads.len() >= limits::CHANGES_QUEUED_MAX {
            return None;
        }
        let (sender, answer) = oneshot::channel();
        let span = tracing::Span::current();
        let is_prompt = matches!(lane, Lane::Small) && reads.len() < limits::BATCH_OPERATIONS_MAX;
        reads.push_back(QueuedRead { name: name.into(), change, answer: sender, deadline, span });
        self.serve(lane, state);
        Some(PendingRead { answer, is_prompt })
    }

    /// Starts a task for the waiting reads, unless there is one. If the limit of rounds is reached,
    /// the end of a round calls this again.
    fn serve(self: &Arc<Self>, lane: Lane, mut state: MutexGuard<'_, State<K>>) {
        let queue = &mut state.queues[lane as usize];
        let has_nothing_to_do = queue.reads.is_empty() || queue.rounds >= lane.rounds_max();
        if has_nothing_to_do || std::mem::replace(&mut queue.is_served, true) {
            return;
        }
        drop(state);
        self.cluster.runtime.spawner.spawn(self.clone().run(lane).boxed());
    }

    /// Runs one round after the other until no read waits. If a round takes long, another task may
    /// serve the reads that come meanwhile, and this one ends with its round.
    async fn run(self: Arc<Self>, lane: Lane) {
        let clock = &*self.cluster.runtime.clock;
        while let Some(round) = self.next_round(lane) {
            let started = clock.now();
            let round = std::pin::pin!(self.run_round(round));
            let overlap = clock.sleep_until(started + limits::BATCHES_OVERLAP_AFTER);
            let Either::Right(((), round)) = future::select(round, overlap).await else {
                self.end_round(lane);
                continue;
            };
            self.hand_over(lane);
            let stuck = future::select(round, clock.sleep_until(started + STUCK_AFTER)).await;
            self.end_round(lane);
            if let Either::Right(((), round)) = stuck {
                round.await;
            }
            return;
        }
    }

    /// Lets another task serve the reads that wait.
    fn hand_over(self: &Arc<Self>, lane: Lane) {
        let mut state = self.state.lock();
        state.queues[lane as usize].is_served = false;
        self.serve(lane, state);
    }

    /// A round has ended, or is stuck and no longer counts.
    fn end_round(self: &Arc<Self>, lane: Lane) {
        let mut state = self.state.lock();
        state.queues[lane as usize].rounds -= 1;
        self.serve(lane, state);
    }

    /// Takes the reads for the next round. If none wait, returns `None`, and the task must end.
    fn next_round(&self, lane: Lane) -> Option<ReadRound<K>> {
        let State { queues, sizes } = &mut *self.state.lock();
        let queue = &mut queues[lane as usize];
        queue.reads.retain(|read| !read.answer.is_canceled());
        let count = queue.reads.len().min(limits::BATCH_OPERATIONS_MAX);
        let mut positions = HashMap::with_capacity(count);
        let mut reads = Vec::with_capacity(count);
        let mut keys = Vec::with_capacity(count);
        let mut bytes = 0;
        let mut unknown = 0;
        while reads.len() < count {
            let name = &queue.reads.front().expect("at least `count` reads are waiting").name;
            let position = match positions.get(name) {
                Some(position) => *position,
                None => {
                    let size = sizes.get(name);
                    bytes += size.unwrap_or(0);
                    unknown += usize::from(size.is_none());
                    if !keys.is_empty() && bytes > limits::BATCH_READ_BYTES_MAX {
                        break;
                    }
                    positions.insert(name.clone(), keys.len());
                    keys.push(RegisterKey::new(K::LETTER, name));
                    keys.len() - 1
                }
            };
            reads.extend(queue.reads.pop_front().map(|read| (read, position)));
        }
        queue.is_served = count > 0;
        queue.rounds += usize::from(queue.is_served);
        let may_be_large = unknown > 0 && keys.len() > 1;
        queue.is_served.then_some(ReadRound { reads, keys, may_be_large })
    }

    async fn run_round(self: &Arc<Self>, round: ReadRound<K>) {
        let ReadRound { reads, keys, may_be_large } = round;
        let started = self.cluster.runtime.clock.now();
        let latest = reads.iter().map(|(read, _)| read.deadline).max().expect("a round is not empty");
        let deadline = latest.min(started + PATIENCE);
        let span = round_span(reads.iter().map(|(read, _)| &read.span));
        let mut machine = BatchRead::new(keys.into(), may_be_large, self.cluster.size());
        let result = drive(&self.cluster, &mut machine, deadline).instrument(span).await;
        if result.is_some() {
            let meter = self.cluster.meter.kinds.of(K::LETTER);
            meter.reads.observe_duration(self.cluster.runtime.clock.now().since(started));
        }
        let reads = self.note_sizes(reads, result.as_ref());
        // Each value is decoded once for all reads of it.
        let mut values: Vec<Option<Option<CommittedValue<K>>>> = Vec::new();
        for (read, position) in reads {
            values.resize_with(values.len().max(position + 1), || None);
            let value = values[position]
                .get_or_insert_with(|| result.as_ref().and_then(|result| result.committed(position)));
            let answer = value.as_ref().and_then(|value| value.answer(&read.change));
            // If the caller has gone away, nothing waits for the answer.
            let _ = read.answer.send(answer);
        }
    }

    /// Notes the sizes of the records. Returns the reads that have an answer, or need a round of their
    /// own. The others did not fit, and wait for their turn.
    fn note_sizes(
        self: &Arc<Self>,
        reads: Vec<(QueuedRead<K>, usize)>,
        result: Option<&BatchReadResult>,
    ) -> Vec<(QueuedRead<K>, usize)> {
        let now = self.cluster.runtime.clock.now();
        let mut state = self.state.lock();
        let mut noted = 0;
        for (read, position) in &reads {
            match result {
                // Perhaps the records were too large.
                None => state.sizes.forget(&read.name),
                // The first read of each register comes in the order of the positions.
                Some(result) if *position == noted && *position < result.registers() => {
                    state.sizes.set(&read.name, result.bytes(*position), now);
                    noted += 1;
                }
                Some(_) => {}
            }
        }
        let Some(read_to) = result.map(BatchReadResult::registers) else { return reads };
        let (reads, left): (Vec<_>, Vec<_>) =
            reads.into_iter().partition(|(_, position)| *position < read_to);
        if !left.is_empty() {
            state.queues[Lane::Large as usize].reads.extend(left.into_iter().map(|(read, _)| read));
            self.serve(Lane::Large, state);
        }
        reads
    }
}
