//! Sends the operations for one node in batches.
//!
//! Everything that a daemon does on a node is a batch of operations, run by one call of the script
//! (`docs/internals/design/batches.md#one-script-call-for-many-operations`). While a batch is in flight, new
//! operations collect for the next one; with little load, nothing waits. If the network is slow, up to three
//! batches overlap. Operations with large values are rationed (`Outbox`), so that others do not wait for all of
//! them. Each node has one [`Batcher`]. [`super::wire`] encodes the batches, and [`NodeTracker`] learns from the
//! replies.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::{self, Either};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;

use super::clocks::NodeClocks;
use super::garbage_notes::GarbageNotes;
use super::handshake::ServerRefusal;
use super::operation::Answer;
use super::plain_read::PlainRead;
use super::stalls::STALL;
use super::stopwatch::LocalTime;
use super::storage::Storage;
use super::tracker::NodeTracker;
use super::wire::{Batch, BatchReply, Encoded, Malformed, decode, decode_accepted, encode};
use super::{CallError, Node, NodeState};
use crate::runtime::inbox::{Inbox, InboxSender};
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::kind::KIND_ITEM;
use crate::types::limits;
use crate::types::token::Ballot;

const REFUSED: &str = "the daemon refuses this server";
const LOST_KEYS: &str = "it may have evicted or migrated keys, so its data no longer counts";
const WENT_BACK: &str = "it has lost writes without a restart (was its machine restored from a snapshot?)";

/// What happened to one operation on one node.
#[derive(Clone, Debug, PartialEq)]
pub enum OperationOutcome {
    /// The node answered.
    Answered {
        /// The node's incarnation id. The answer counts only if the member list has the same.
        incarnation: Option<Incarnation>,
        /// The node's answer.
        answer: Answer,
    },
    /// The node has another member list, so it did nothing.
    Gated {
        /// The vid of the node's member list.
        list: Ballot,
    },
    /// The operation was not sent, or the whole batch was refused. Nothing was done.
    Unsent(Arc<str>),
    /// The operation was sent, but it is unknown whether it was done.
    Lost(Arc<str>),
}

/// The outcome of an operation, for the round that sent it.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The node.
    pub node: NodeIndex,
    /// The receiver's number for this round.
    pub round: u32,
    /// The outcome.
    pub delivery: OperationOutcome,
}

/// Where a receiver gets its replies.
pub type ReplySender = InboxSender<Reply>;

/// One node's reply to a bundle of operations.
#[derive(Clone, Debug)]
pub struct BundleReply {
    /// The node.
    pub node: NodeIndex,
    /// The outcomes.
    pub outcomes: BundleOutcomes,
}

/// The outcomes of a bundle of operations.
#[derive(Clone, Debug)]
pub enum BundleOutcomes {
    /// The node accepted all of them.
    Accepted {
        /// As in [`OperationOutcome::Answered`].
        incarnation: Option<Incarnation>,
    },
    /// The outcome of each operation, in order.
    Each(Vec<OperationOutcome>),
}

/// Prepares, and accepts of small values, each for another register, under one member list. All nodes share it.
pub struct OperationBundle {
    list: Ballot,
    operations: Vec<Encoded>,
    /// Usually the bundle is a batch of its own.
    batch: OnceLock<Batch>,
}

impl OperationBundle {
    /// A bundle under the member list `list`.
    pub fn new(list: Ballot, operations: Vec<Encoded>) -> Self {
        Self { list, operations, batch: OnceLock::new() }
    }

    /// The operations.
    pub fn operations(&self) -> &[Encoded] {
        &self.operations
    }

    fn batch(&self) -> Batch {
        self.batch.get_or_init(|| encode(self.list, self.operations.iter())).clone()
    }
}

/// Operations that wait to be sent, for a daemon with this member list.
struct Queued {
    list: Ballot,
    parcel: Parcel,
    /// How often the node has [postponed](Answer::Postponed) them.
    postponements: u32,
}

/// Operations with one receiver. They are always sent in the same batch.
enum Parcel {
    Single { operation: Encoded, round: u32, reply: ReplySender },
    Bundle { bundle: Arc<OperationBundle>, reply: InboxSender<BundleReply> },
}

impl Queued {
    fn new(list: Ballot, parcel: Parcel) -> Self {
        Self { list, parcel, postponements: 0 }
    }

    fn operations(&self) -> &[Encoded] {
        match &self.parcel {
            Parcel::Single { operation, .. } => std::slice::from_ref(operation),
            Parcel::Bundle { bundle, .. } => &bundle.operations,
        }
    }

    fn len(&self) -> usize {
        self.operations().len()
    }

    /// Length in bytes.
    fn size(&self) -> usize {
        self.operations().iter().map(Encoded::size).sum()
    }

    /// Memory in bytes, with an estimate for the lists and names around each operation.
    fn memory(&self) -> usize {
        self.size() + self.len() * 2 * size_of::<Encoded>()
    }

    /// Whether the round of the operations has ended.
    fn has_ended(&self) -> bool {
        match &self.parcel {
            Parcel::Single { reply, .. } => reply.is_closed(),
            Parcel::Bundle { reply, .. } => reply.is_closed(),
        }
    }

    /// Whether it can be dropped: it changes nothing, and its round has ended.
    fn is_abandoned(&self) -> bool {
        self.has_ended() && self.operations().iter().all(|operation| operation.accepts().is_none())
    }

    /// Delivers an outcome for each operation.
    fn answer(self, node: NodeIndex, mut outcomes: impl Iterator<Item = OperationOutcome>) {
        match self.parcel {
            Parcel::Single { round, reply, .. } => {
                let delivery = outcomes.next().expect("one for each operation");
                let is_urgent = delivery.is_urgent();
                // If the receiver is gone, it already had its quorum or gave up.
                let _ = reply.put(Reply { node, round, delivery }, is_urgent);
            }
            Parcel::Bundle { bundle, reply } => {
                let outcomes: Vec<_> = outcomes.take(bundle.operations.len()).collect();
                let is_urgent = outcomes.iter().any(OperationOutcome::is_urgent);
                let _ = reply.put(BundleReply { node, outcomes: BundleOutcomes::Each(outcomes) }, is_urgent);
            }
        }
    }

    /// Delivers the same outcome for all operations.
    fn answer_all(self, node: NodeIndex, outcome: OperationOutcome) {
        self.answer(node, std::iter::repeat(outcome));
    }
}

impl OperationOutcome {
    /// Whether the node has left the operation out. Only the prepares of a bundle end that way.
    pub fn is_postponed(&self) -> bool {
        matches!(self, Self::Answered { answer: Answer::Postponed, .. })
    }

    /// If the list or the node has changed, the receiver should know it before the other replies
    /// arrive.
    fn is_urgent(&self) -> bool {
        match self {
            Self::Answered { answer, .. } => {
                matches!(answer, Answer::NotServing | Answer::Failed { .. } | Answer::Postponed)
            }
            Self::Gated { .. } | Self::Unsent(_) | Self::Lost(_) => true,
        }
    }
}

/// The queue of operations for one node.
pub struct Batcher {
    node: Arc<dyn Node>,
    queue: InboxSender<Queued>,
    shared: Arc<Shared>,
    sender: Arc<Sender>,
}

impl Batcher {
    /// Creates the queue and starts its task, which ends when the batcher is dropped. All nodes of
    /// a daemon share `clocks` and `garbage`.
    pub fn new(
        node: Arc<dyn Node>,
        runtime: &Runtime,
        clocks: Arc<NodeClocks>,
        garbage: Arc<GarbageNotes>,
    ) -> Self {
        let waiting = Inbox::with_capacity(limits::BATCH_OPERATIONS_MAX);
        let queue = waiting.sender();
        let shared = Arc::new(Shared::default());
        let tracker = NodeTracker::new(node.clone(), runtime.clone(), clocks);
        let sender = Arc::new(Sender {
            node: node.clone(),
            runtime: runtime.clone(),
            shared: shared.clone(),
            tracker,
            garbage,
        });
        let task = sender.clone();
        runtime.spawner.spawn(async move { task.run(waiting).await }.boxed());
        Self { node, queue, shared, sender }
    }

    /// The node of this queue.
    pub fn node(&self) -> &Arc<dyn Node> {
        &self.node
    }

    /// The state of the connection, or why the daemon has [refused](Batcher::refuse) the server.
    pub fn state(&self) -> NodeState {
        match (self.node.state(), &*self.shared.refusal.lock()) {
            (NodeState::Ready(_), Some(refusal)) => NodeState::Refused(refusal.clone()),
            (state, _) => state,
        }
    }

    /// Refuses a server that has passed the handshake, or uses it again. A refused server only gets
    /// [inquiries](Encoded::is_inquiry). Returns whether this is a change.
    pub fn refuse(&self, refusal: Option<ServerRefusal>) -> bool {
        std::mem::replace(&mut *self.shared.refusal.lock(), refusal.clone()) != refusal
    }

    /// Number of operations that wait to be sent.
    pub fn queued(&self) -> usize {
        self.shared.queued.load(Ordering::Relaxed)
    }

    /// Queues an operation that is valid under the member list `list`. Exactly one [`Reply`]
    /// follows.
    pub fn submit(&self, list: Ballot, operation: Encoded, round: u32, reply: &ReplySender) {
        self.enqueue(Queued::new(list, Parcel::Single { operation, round, reply: reply.clone() }));
    }

    /// Queues a bundle, which is sent in one batch. Exactly one [`BundleReply`] follows. Unlike
    /// [`Batcher::submit`], this also stores more on full nodes.
    pub fn submit_bundle(&self, bundle: Arc<OperationBundle>, reply: &InboxSender<BundleReply>) {
        self.enqueue(Queued::new(bundle.list, Parcel::Bundle { bundle, reply: reply.clone() }));
    }

    fn enqueue(&self, item: Queued) {
        let count = item.len();
        let queued = self.shared.queued.fetch_add(count, Ordering::Relaxed);
        let is_refused =
            self.shared.refusal.lock().is_some() && !item.operations().iter().all(Encoded::is_inquiry);
        if is_refused || queued >= limits::OPERATIONS_QUEUED_MAX {
            self.shared.queued.fetch_sub(count, Ordering::Relaxed);
            item.operations().iter().for_each(|operation| self.skip(operation));
            self.meter().unsent.add(count as u64);
            let reason = if is_refused { REFUSED } else { "too many operations wait for this node" };
            return item.answer_all(self.node.index(), OperationOutcome::Unsent(reason.into()));
        }
        if let Err(refused) = self.queue.put(item, false) {
            let outcome = OperationOutcome::Unsent("the daemon is stopping".into());
            refused.answer_all(self.node.index(), outcome);
        }
    }
}

impl Deref for Batcher {
    type Target = NodeTracker;

    fn deref(&self) -> &NodeTracker {
        &self.sender.tracker
    }
}

impl Drop for Batcher {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Batcher {
    /// Sends a plain read, which does not wait in the queue. Exactly one [`Reply`] follows, with
    /// [`Answer::Records`] if the gate is open.
    pub fn read_plain(&self, list: Ballot, question: PlainRead, round: u32, reply: &ReplySender) {
        let sender = self.sender.clone();
        let reply = reply.clone();
        let in_flight = self.shared.plain_reads.fetch_add(1, Ordering::Relaxed);
        let reading = async move {
            let delivery = if in_flight < limits::PLAIN_READS_IN_FLIGHT_MAX {
                sender.read_plain(list, &question).await
            } else {
                sender.tracker.meter().unsent.inc();
                OperationOutcome::Unsent("too many reads wait for this node".into())
            };
            sender.shared.plain_reads.fetch_sub(1, Ordering::Relaxed);
            let is_urgent = delivery.is_urgent();
            let _ = reply.put(Reply { node: sender.node.index(), round, delivery }, is_urgent);
        };
        self.sender.runtime.spawner.spawn(reading.boxed());
    }
}

/// State shared between the batcher and its task.
#[derive(Default)]
struct Shared {
    queued: AtomicUsize,
    /// Number of plain reads in flight.
    plain_reads: AtomicUsize,
    /// Operations that the node has [postponed](Answer::Postponed).
    postponed: Mutex<Vec<Queued>>,
    refusal: Mutex<Option<ServerRefusal>>,
}

/// The task that sends the batches.
struct Sender {
    node: Arc<dyn Node>,
    runtime: Runtime,
    shared: Arc<Shared>,
    tracker: NodeTracker,
    garbage: Arc<GarbageNotes>,
}

impl Sender {
    async fn run(&self, waiting: Inbox<Queued>) {
        let mut in_flight = FuturesUnordered::new();
        let mut next = VecDeque::new();
        let mut outbox = Outbox::default();
        let mut overlaps_from = Moment::ZERO;
        loop {
            let open = waiting.take_all(&mut next);
            next.drain(..).for_each(|item| outbox.add(item));
            outbox.add_postponed(std::mem::take(&mut self.shared.postponed.lock()));
            let has_room = in_flight.len() < limits::BATCHES_IN_FLIGHT_MAX;
            if has_room {
                self.shared.queued.fetch_sub(outbox.drop_abandoned(), Ordering::Relaxed);
            }
            for item in outbox.shed() {
                self.shared.queued.fetch_sub(item.len(), Ordering::Relaxed);
                self.tracker.meter().unsent.add(item.len() as u64);
                item.operations().iter().for_each(|operation| self.tracker.skip(operation));
            }
            if !open && in_flight.is_empty() && outbox.is_empty() {
                return;
            }
            if !outbox.is_empty() && has_room {
                let now = self.runtime.clock.now();
                if in_flight.is_empty() || overlaps_from <= now {
                    in_flight.push(self.send(outbox.take_batch()));
                    overlaps_from = now + limits::BATCHES_OVERLAP_AFTER;
                    continue;
                }
                // Operations that arrive in the meantime join this batch.
                let timer = self.runtime.clock.sleep_until(overlaps_from);
                future::select(in_flight.next(), timer).await;
            } else if open && in_flight.is_empty() {
                next.extend(waiting.next(1).await);
            } else if open {
                if let Either::Right((item, _)) = future::select(in_flight.next(), waiting.next(1)).await {
                    next.extend(item);
                }
            } else {
                in_flight.next().await;
            }
        }
    }

    /// Sends one batch and delivers its answers.
    async fn send(&self, batch: Vec<Queued>) {
        let count: usize = batch.iter().map(Queued::len).sum();
        self.shared.queued.fetch_sub(count, Ordering::Relaxed);
        let index = self.node.index();
        let meter = self.tracker.meter();
        let batch = self.without_additions(batch);
        let count: usize = batch.iter().map(Queued::len).sum();
        if count == 0 {
            return;
        }
        meter.operations.observe(count);
        let sent = self.tracker.local_time();
        let encoded = match &batch[..] {
            [Queued { parcel: Parcel::Bundle { bundle, .. }, .. }] => bundle.batch(),
            batch => {
                let operations: Vec<&Encoded> = batch.iter().flat_map(Queued::operations).collect();
                encode(batch[0].list, operations.into_iter())
            }
        };
        let with_checkpoints =
            batch.iter().any(|item| item.operations().first().is_some_and(Encoded::needs_checkpoints));
        let notes_garbage = self.garbage.are_taken_under(batch[0].list);
        let encoded = self.tracker.with_expectations(encoded, sent, with_checkpoints, notes_garbage);
        let is_saved = encoded.is_saved;
        self.tracker.note_sent(sent.moment());
        let reply = self.node.call(encoded).await;
        if let [Queued { parcel: Parcel::Bundle { bundle, reply: receiver }, .. }] = &batch[..]
            && let Some(done) = reply.as_ref().ok().and_then(|reply| decode_accepted(reply, count))
        {
            return self.finish_accepted(bundle, receiver, done, sent);
        }
        let mut outcomes =
            self.deliveries(reply.map(|reply| decode(&reply)), count, sent, is_saved).into_iter();
        for item in batch {
            let own = &mut outcomes.as_mut_slice()[..item.len()];
            if own.len() == 1 && own[0].is_postponed() {
                outcomes.next();
                self.shared.queued.fetch_add(1, Ordering::Relaxed);
                self.shared.postponed.lock().push(item);
                continue;
            }
            // A bundle is not sent again, because the node has done a part of it. The other rounds try again.
            for (operation, outcome) in item.operations().iter().zip(own.iter_mut()) {
                if outcome.is_postponed() && operation.accepts().is_some() {
                    *outcome = OperationOutcome::Unsent("the node is busy with large records".into());
                }
            }
            let own = &*own;
            mutant!(LateMissesIgnored, let own = if item.has_ended() { &[] } else { own });
            // A missed accept is remembered, also if its round has ended.
            for (operation, outcome) in item.operations().iter().zip(own) {
                self.note_outcome(item.list, operation, outcome);
            }
            item.answer(index, outcomes.by_ref());
        }
    }

    /// The node has accepted a whole bundle, as usual.
    fn finish_accepted(
        &self,
        bundle: &OperationBundle,
        receiver: &InboxSender<BundleReply>,
        done: BatchReply,
        sent: LocalTime,
    ) {
        let BatchReply::Done { incarnation, now_us, writes, memory, clock, .. } = done else {
            unreachable!("other replies have no answers")
        };
        let meter = self.tracker.meter();
        let round_trip = self.runtime.clock.now().since(sent.moment());
        meter.batches.observe_duration(round_trip);
        meter.answered.add(bundle.operations.len() as u64);
        self.tracker.note(incarnation, now_us, writes, true, round_trip);
        self.tracker.measure(now_us, clock, sent, &mut []);
        self.tracker.update_storage(&[], memory, None);
        self.tracker.misses().note_accepted(bundle.operations.iter().filter_map(Encoded::accepts));
        self.note_garbage(bundle.list, incarnation, &bundle.operations);
        // If the receiver is gone, it already had its quorum.
        let reply =
            BundleReply { node: self.node.index(), outcomes: BundleOutcomes::Accepted { incarnation } };
        let _ = receiver.put(reply, false);
    }

    fn note_garbage(&self, list: Ballot, incarnation: Option<Incarnation>, accepted: &[Encoded]) {
        let now = self.runtime.clock.slow_now();
        self.garbage.on_accepted(list, (self.node.index(), incarnation), accepted.iter(), now);
    }

    /// Remembers what the node has missed or accepted, and reports damaged records.
    fn note_outcome(&self, list: Ballot, operation: &Encoded, outcome: &OperationOutcome) {
        let tracker = &self.tracker;
        match outcome {
            OperationOutcome::Unsent(_) | OperationOutcome::Lost(_) => tracker.skip(operation),
            OperationOutcome::Answered { answer: Answer::Damaged { detail }, .. } => {
                operation.key().into_iter().for_each(|key| tracker.report_damage(key, detail));
            }
            OperationOutcome::Answered { answer, incarnation } => {
                operation.accepts().into_iter().for_each(|key| tracker.misses().note_answer(key, answer));
                if *answer == Answer::Accepted && operation.tombstone().is_some() {
                    self.note_garbage(list, *incarnation, std::slice::from_ref(operation));
                }
            }
            // The round sends it again, unless the other nodes are a quorum.
            OperationOutcome::Gated { .. } => {
                operation.accepts().into_iter().for_each(|key| tracker.misses().refuse(key));
            }
        }
    }

    /// Refuses operations that need more memory if the node is full.
    fn without_additions(&self, mut batch: Vec<Queued>) -> Vec<Queued> {
        if self.tracker.storage() != Storage::Full {
            return batch;
        }
        let adds =
            |item: &mut Queued| matches!(&item.parcel, Parcel::Single { operation, .. } if operation.adds());
        for item in batch.extract_if(.., adds) {
            self.tracker.meter().unsent.inc();
            self.tracker.misses().add_unstored(item.operations().iter().filter_map(Encoded::accepts));
            item.answer_all(self.node.index(), OperationOutcome::Unsent("the node is out of memory".into()));
        }
        batch
    }

    async fn read_plain(&self, list: Ballot, question: &PlainRead) -> OperationOutcome {
        if self.shared.refusal.lock().is_some() {
            self.tracker.meter().unsent.inc();
            return OperationOutcome::Unsent(REFUSED.into());
        }
        self.tracker.meter().operations.observe(1);
        // Counts that become known later may be of writes after the read.
        let sent = self.tracker.local_time();
        let counts = self.tracker.counts().all().to_vec();
        let reply = self.node.read_plain(question.clone()).await;
        let judged =
            reply.map(|reply| question.judge(self.node.identity(), self.node.index(), list, &counts, &reply));
        self.deliveries(judged, 1, sent, false).pop().expect("one for each operation")
    }

    /// Turns the reply to a batch into an outcome for each of its `count` operations.
    fn deliveries(
        &self,
        reply: Result<Result<BatchReply, Malformed>, CallError>,
        count: usize,
        sent: LocalTime,
        is_saved: bool,
    ) -> Vec<OperationOutcome> {
        let meter = self.tracker.meter();
        let failed = match reply {
            Ok(Ok(BatchReply::Done {
                incarnation,
                list,
                now_us,
                mut answers,
                writes,
                memory,
                trial,
                clock,
            })) if answers.len() == count => {
                let round_trip = self.runtime.clock.now().since(sent.moment());
                meter.batches.observe_duration(round_trip);
                self.tracker.note(incarnation, now_us, writes, is_saved, round_trip);
                self.tracker.measure(now_us, clock, sent, &mut answers);
                self.tracker.update_storage(&answers, memory, trial);
                let delivery = move |answered| match answered {
                    Some(Answer::Failed { message }) if Storage::of_refusal(&message).is_some() => {
                        meter.unsent.inc();
                        OperationOutcome::Unsent(message.into())
                    }
                    Some(answer) => {
                        meter.answered.inc();
                        OperationOutcome::Answered { incarnation, answer }
                    }
                    None => {
                        meter.gated.inc();
                        OperationOutcome::Gated { list }
                    }
                };
                return answers.into_iter().map(delivery).collect();
            }
            Ok(Ok(BatchReply::NoRecord)) => {
                self.node.reset("its data was deleted (FLUSHALL?)");
                OperationOutcome::Unsent("its data was deleted".into())
            }
            Ok(Ok(BatchReply::Foreign)) => {
                self.node.reset("its data was replaced, or it became a replica");
                OperationOutcome::Unsent("its data was replaced, or it became a replica".into())
            }
            Ok(Ok(BatchReply::WentBack)) => {
                self.node.reset(WENT_BACK);
                OperationOutcome::Unsent(WENT_BACK.into())
            }
            Ok(Ok(BatchReply::LostKeys)) => {
                tracing::error!(node = self.node.index().0, address = self.node.address(), "{LOST_KEYS}");
                self.node.reset(LOST_KEYS);
                OperationOutcome::Unsent(LOST_KEYS.into())
            }
            Ok(Ok(BatchReply::Done { .. })) => {
                OperationOutcome::Lost("the number of answers is wrong".into())
            }
            Ok(Err(malformed)) => OperationOutcome::Lost(malformed.to_string().into()),
            Err(CallError::Unsent(reason)) => OperationOutcome::Unsent(reason),
            Err(CallError::Lost(reason)) => {
                let now = self.runtime.clock.now();
                if now.since(sent.moment()) >= STALL {
                    meter.batches.observe_duration(now.since(sent.moment()));
                    self.tracker.note_pace(sent.moment(), now, None);
                }
                OperationOutcome::Lost(reason)
            }
        };
        let counted = if matches!(failed, OperationOutcome::Lost(_)) { &meter.lost } else { &meter.unsent };
        counted.add(count as u64);
        vec![failed; count]
    }
}

/// The operations that wait to be sent. Each batch takes small ones first, and then at least one large
/// one.
#[derive(Default)]
struct Outbox {
    small: VecDeque<Queued>,
    /// Operations with large values, and those that the node has postponed.
    large: VecDeque<Queued>,
    /// Number of accepts of queue items among the large ones.
    large_items: usize,
    /// Memory of the operations that were added since the last [`Outbox::shed`], in bytes.
    added: usize,
}

/// Whether this is an accept of a queue item. They keep their order, so that a consumer gets the items
/// of one call in order. A put is never postponed, because there is no large record yet.
fn is_item(item: &Queued) -> bool {
    let (Parcel::Single { operation, .. }, 0) = (&item.parcel, item.postponements) else { return false };
    operation.accepts().is_some_and(|key| key.as_bytes().first() == Some(&(KIND_ITEM as u8)))
}

impl Outbox {
    fn add(&mut self, item: Queued) {
        self.added += item.memory();
        let is_item = is_item(&item);
        let is_large = matches!(&item.parcel, Parcel::Single { operation, .. } if operation.size() > limits::OPERATION_LARGE_BYTES);
        if is_large || is_item && self.large_items > 0 {
            self.large_items += usize::from(is_item);
            self.large.push_back(item);
        } else {
            self.small.push_back(item);
        }
    }

    /// Operations that were postponed before have waited already, so they stay in front.
    fn add_postponed(&mut self, mut items: Vec<Queued>) {
        items.iter_mut().for_each(|item| item.postponements += 1);
        let again: Vec<_> = items.extract_if(.., |item| item.postponements > 1).collect();
        again.into_iter().rev().for_each(|item| self.large.push_front(item));
        self.large.extend(items);
    }

    fn is_empty(&self) -> bool {
        self.small.is_empty() && self.large.is_empty()
    }

    /// Removes large operations that change nothing and whose round has ended. Returns their number.
    fn drop_abandoned(&mut self) -> usize {
        let before = self.large.len();
        self.large.retain(|item| !item.is_abandoned());
        before - self.large.len()
    }

    /// Removes the oldest operations of ended rounds that exceed [`limits::ENDED_QUEUED_BYTES_MAX`], large ones
    /// first. No caller waits for them, so nothing else limits them.
    fn shed(&mut self) -> Vec<Queued> {
        if self.added < limits::ENDED_QUEUED_BYTES_MAX / 4 {
            return Vec::new();
        }
        self.added = 0;
        let ended = self.large.iter().chain(&self.small).filter(|item| item.has_ended());
        let mut surplus =
            ended.map(Queued::memory).sum::<usize>().saturating_sub(limits::ENDED_QUEUED_BYTES_MAX);
        let mut shed = Vec::new();
        for queue in [&mut self.large, &mut self.small] {
            for item in std::mem::take(queue) {
                if surplus > 0 && item.has_ended() {
                    surplus = surplus.saturating_sub(item.memory());
                    shed.push(item);
                } else {
                    queue.push_back(item);
                }
            }
        }
        self.large_items = self.large.iter().filter(|item| is_item(item)).count();
        shed
    }

    /// Takes the next operations that share a member list and fit into a batch; at least one.
    /// Operations that run alone are moved to the end.
    fn take_batch(&mut self) -> Vec<Queued> {
        let mut batch: Vec<Queued> = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let lists = (self.small.front().map(|item| item.list), self.large.front().map(|item| item.list));
        // Operations under an earlier list are not held up until no others come.
        let has_other_list = matches!(lists, (Some(small), Some(large)) if small != large);
        while !has_other_list && let Some(item) = self.small.front() {
            (bytes, count) = (bytes + item.size(), count + item.len());
            let full = count > limits::BATCH_OPERATIONS_MAX || bytes > limits::BATCH_BYTES_MAX;
            let other_list = batch.first().is_some_and(|first| first.list != item.list);
            if !batch.is_empty() && (full || other_list) {
                break;
            }
            batch.extend(self.small.pop_front());
        }
        let small = batch.len();
        let small_count: usize = batch.iter().map(Queued::len).sum();
        while let Some(item) = self.large.front() {
            bytes += item.size();
            let count = batch.len() - small;
            let full = count > 0 && (count >= limits::BATCH_LARGE_MAX || bytes > limits::BATCH_BYTES_MAX);
            let other_list = batch.first().is_some_and(|first| first.list != item.list);
            if full || other_list || small_count + count >= limits::BATCH_OPERATIONS_MAX {
                break;
            }
            self.large_items -= usize::from(is_item(item));
            batch.extend(self.large.pop_front());
        }
        // The order does not matter: a caller that needs one waits for the answer first. The node does the first
        // ones in any case, so new operations don't starve postponed ones.
        batch
            .sort_by_key(|item| (item.operations().iter().any(Encoded::runs_alone), item.postponements == 0));
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use event_listener::Event;
    use futures::channel::oneshot;
    use futures::executor::LocalPool;
    use futures::future::BoxFuture;
    use futures::task::LocalSpawnExt;

    use super::*;
    use crate::node::DaemonIdentity;
    use crate::node::operation::{Accept, Operation, RegisterKey};
    use crate::node::plain_read::PlainReadReply;
    use crate::node::wire::Batch;
    use crate::runtime::{Clock, Entropy, Spawn};
    use crate::types::ids::ProposerId;
    use crate::types::quorum::ClusterSize;
    use crate::types::token::Token;

    /// A node and a clock that the test controls.
    #[derive(Default)]
    struct Stage {
        calls: Mutex<Vec<oneshot::Sender<Result<Bytes, CallError>>>>,
        millis: AtomicUsize,
        moved: Event,
        tasks: Mutex<Vec<BoxFuture<'static, ()>>>,
    }

    /// Implements the traits that a batcher needs.
    #[derive(Clone)]
    struct Part(Arc<Stage>);

    impl Node for Part {
        fn index(&self) -> NodeIndex {
            NodeIndex(0)
        }

        fn address(&self) -> &str {
            "stage"
        }

        fn call(&self, _: Batch) -> BoxFuture<'static, Result<Bytes, CallError>> {
            let (sender, reply) = oneshot::channel();
            self.0.calls.lock().push(sender);
            async move { reply.await.unwrap_or(Err(CallError::Lost("gone".into()))) }.boxed()
        }

        fn read_plain(&self, _: PlainRead) -> BoxFuture<'static, Result<PlainReadReply, CallError>> {
            unreachable!("not used in these tests")
        }

        fn identity(&self) -> &DaemonIdentity {
            unreachable!("not used in these tests")
        }

        fn reset(&self, _: &str) {}

        fn state(&self) -> NodeState {
            NodeState::Unreachable("not used".into())
        }

        fn subscribe(&self, _: &[crate::node::topic::Channel], _: bool) {}
    }

    impl Clock for Part {
        fn now(&self) -> Moment {
            Moment::from_start(Duration::from_millis(self.0.millis.load(Ordering::Relaxed) as u64))
        }

        fn wall_unix_ms(&self) -> u64 {
            0
        }

        fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
            let part = self.clone();
            async move {
                while part.now() < moment {
                    let moved = part.0.moved.listen();
                    moved.await;
                }
            }
            .boxed()
        }
    }

    impl Entropy for Part {
        fn next_u64(&self) -> u64 {
            0
        }
    }

    impl Spawn for Part {
        fn spawn(&self, task: BoxFuture<'static, ()>) {
            self.0.tasks.lock().push(task);
        }
    }

    /// A batcher on a test node, and the executor for its task.
    struct Play {
        stage: Arc<Stage>,
        batcher: Batcher,
        pool: LocalPool,
        replies: Inbox<Reply>,
    }

    impl Play {
        fn new() -> Self {
            let part = Part(Arc::default());
            let shared = Arc::new(part.clone());
            let runtime = Runtime { clock: shared.clone(), entropy: shared.clone(), spawner: shared.clone() };
            let clocks = Arc::new(NodeClocks::new(ClusterSize::new(1).unwrap()));
            let batcher = Batcher::new(shared, &runtime, clocks, Arc::default());
            let pool = LocalPool::new();
            for task in part.0.tasks.lock().drain(..) {
                pool.spawner().spawn_local(task).unwrap();
            }
            Self { stage: part.0, batcher, pool, replies: Inbox::with_capacity(0) }
        }

        /// Submits operations and returns the number of calls in flight.
        fn comes(&mut self, operations: usize) -> usize {
            for _ in 0..operations {
                self.batcher.submit(Ballot::ZERO, Encoded::of_size(1), 0, &self.replies.sender());
            }
            self.pool.run_until_stalled();
            self.in_flight()
        }

        fn passes(&mut self, length: Duration) -> usize {
            self.stage.millis.fetch_add(length.as_millis() as usize, Ordering::Relaxed);
            self.stage.moved.notify(usize::MAX);
            self.pool.run_until_stalled();
            self.in_flight()
        }

        /// Answers the first call.
        fn comes_to(&mut self, reply: Result<Bytes, CallError>) {
            let call = self.stage.calls.lock().remove(0);
            call.send(reply).unwrap();
            self.pool.run_until_stalled();
        }

        /// Fails the first call and returns the number of replies.
        fn ends(&mut self) -> usize {
            self.comes_to(Err(CallError::Lost("as told".into())));
            let mut replies = VecDeque::new();
            self.replies.take_all(&mut replies);
            replies.len()
        }

        fn in_flight(&self) -> usize {
            self.stage.calls.lock().len()
        }
    }

    #[test]
    fn operations_collect_while_a_call_is_in_flight() {
        let mut play = Play::new();
        assert_eq!((play.comes(1), play.comes(1), play.comes(5)), (1, 1, 1));
        assert_eq!((play.ends(), play.in_flight()), (1, 1), "the next one sets out when the first is back");
        assert_eq!(play.ends(), 6);
        assert_eq!(
            (play.in_flight(), play.comes(1)),
            (0, 1),
            "what comes when nothing is under way does not wait"
        );
    }

    #[test]
    fn calls_overlap_on_a_slow_network() {
        let mut play = Play::new();
        let long = limits::BATCHES_OVERLAP_AFTER;
        assert_eq!((play.comes(1), play.comes(2)), (1, 1));
        assert_eq!(play.passes(long), 2, "what waited");
        assert_eq!(play.passes(long), 2, "nothing waits");
        assert_eq!(play.comes(1), 3, "it is long enough ago");
        assert_eq!((play.comes(4), play.passes(10 * long)), (3, 3), "that is all that may be under way");
        assert_eq!((play.ends(), play.in_flight()), (1, 3));
        assert_eq!((play.ends(), play.ends(), play.ends()), (2, 1, 4));
    }

    /// The script's reply for a batch with one operation and this answer.
    fn reply_of(answer: &[u8]) -> Bytes {
        let no_vid = 0xa0;
        [&[0x9f, 0, no_vid, no_vid, 0, 0x91][..], answer, &[0, 0, 0xc2, 0, 0, 0, 0, 0, 0, no_vid]]
            .concat()
            .into()
    }

    #[test]
    fn failures_wake_the_receiver_at_once() {
        let failed = [0x92, 9, 0xa1, b'x'];
        for (reply, at_once) in [
            (Err(CallError::Lost("as told".into())), true),
            (Err(CallError::Unsent("as told".into())), true),
            (Ok(reply_of(&[8])), true),
            (Ok(reply_of(&failed)), true),
            // ACCEPTED, and RECORD without a record.
            (Ok(reply_of(&[1])), false),
            (Ok(reply_of(&[0x92, 2, 0xc2])), false),
        ] {
            let mut play = Play::new();
            play.comes(1);
            let heard = {
                let replies = std::mem::replace(&mut play.replies, Inbox::with_capacity(0));
                play.pool.spawner().spawn_local_with_handle(async move { replies.next(3).await }).unwrap()
            };
            play.pool.run_until_stalled();
            play.comes_to(reply.clone());
            let heard = heard.now_or_never().map(|reply| reply.expect("there is one").delivery);
            assert_eq!(heard.is_some(), at_once, "{reply:?}: {heard:?}");
            let was_answered =
                heard.as_ref().is_none_or(|heard| matches!(heard, OperationOutcome::Answered { .. }));
            assert_eq!(was_answered, reply.is_ok(), "{heard:?}");
        }
    }

    fn single(list: u64, operation: Encoded, round: u32) -> Queued {
        let list = Ballot { token: Token::new(list).unwrap(), proposer: ProposerId(1) };
        let reply = Inbox::with_capacity(0).sender();
        Queued::new(list, Parcel::Single { operation, round, reply })
    }

    fn queued(list: u64, bytes: usize) -> Queued {
        single(list, Encoded::of_size(bytes), 0)
    }

    fn outbox(items: impl IntoIterator<Item = Queued>) -> Outbox {
        let mut outbox = Outbox::default();
        items.into_iter().for_each(|item| outbox.add(item));
        outbox
    }

    #[test]
    fn batches_have_one_list_and_limited_size() {
        let mut waiting = outbox([queued(1, 10), queued(1, 10), queued(2, 10)]);
        assert_eq!(waiting.take_batch().len(), 2);
        assert_eq!(waiting.take_batch().len(), 1);

        let mut waiting = outbox((0..200).map(|_| queued(1, 1)));
        assert_eq!(waiting.take_batch().len(), limits::BATCH_OPERATIONS_MAX);
    }

    #[test]
    fn large_operations_are_rationed() {
        let large = || accept('k', limits::BATCH_BYTES_MAX);
        let mut waiting = outbox([large(), large(), large(), accept('k', 1), accept('l', 1)]);
        assert_eq!(waiting.take_batch().len(), 3, "small ones do not wait for all large ones");
        waiting.add(accept('l', 1));
        assert_eq!(waiting.take_batch().len(), 2);
        assert_eq!(waiting.take_batch().len(), 1);
        assert!(waiting.is_empty());

        // Under another list, the large one does not wait until no small ones come.
        let mut waiting = outbox([large(), queued(2, 1)]);
        assert_eq!(waiting.take_batch()[0].list, queued(1, 1).list);
    }

    #[test]
    fn items_keep_their_order() {
        let sizes = [1, limits::BATCH_BYTES_MAX, 2, limits::BATCH_BYTES_MAX, 3];
        let mut waiting = outbox(sizes.map(|size| accept(KIND_ITEM, size)));
        let mut taken = Vec::new();
        while !waiting.is_empty() {
            taken.extend(waiting.take_batch().iter().map(Queued::size));
        }
        let overhead = accept(KIND_ITEM, 1).size() - 1;
        assert_eq!(taken, sizes.map(|size| size + overhead));
        assert_eq!(waiting.large_items, 0);
    }

    #[test]
    fn slow_node_misses_the_oldest_writes_of_ended_rounds() {
        let mut play = Play::new();
        for _ in 0..limits::BATCHES_IN_FLIGHT_MAX {
            play.comes(1);
            play.passes(limits::BATCHES_OVERLAP_AFTER);
        }
        let ended = Inbox::with_capacity(0).sender();
        let running = play.replies.sender();
        let megabyte = accept('k', 1 << 20).operations()[0].clone();
        for reply in [&running; 20].into_iter().chain([&ended; 100]) {
            play.batcher.submit(Ballot::ZERO, megabyte.clone(), 0, reply);
            play.pool.run_until_stalled();
        }
        assert!((20 + 7..=20 + 10).contains(&play.batcher.queued()), "{}", play.batcher.queued());
        assert_eq!(play.batcher.take_misses().0, [RegisterKey::new('k', "x")]);
    }

    #[test]
    fn postponed_operations_are_sent_again() {
        let mut play = Play::new();
        assert_eq!(play.comes(1), 1);
        play.comes_to(Ok(reply_of(&[21])));
        assert_eq!((play.in_flight(), play.batcher.queued()), (1, 0));
        assert_eq!(play.ends(), 1);
    }

    #[test]
    fn postponed_operations_are_not_starved() {
        let sizes = |batch: &[Queued]| batch.iter().map(Queued::size).collect::<Vec<_>>();
        let mut waiting = outbox([queued(1, 1)]);
        waiting.add_postponed(vec![queued(1, 2), queued(1, 3), queued(1, 4)]);
        let mut batch = waiting.take_batch();
        assert_eq!(sizes(&batch), [2, 3, 4, 1]);
        waiting.add_postponed(vec![queued(1, 5)]);
        waiting.add_postponed(batch.split_off(1));
        assert_eq!(sizes(&waiting.take_batch()), [3, 4, 5, 1]);
    }

    /// An accept with a value of this size.
    fn accept(kind: char, bytes: usize) -> Queued {
        let ballot = queued(1, 0).list;
        let operation = Operation::Accept(Arc::new(Accept {
            key: RegisterKey::new(kind, "x"),
            ballot,
            value: vec![0; bytes].into(),
            vid: ballot,
            recent: Vec::new(),
            stamps: Vec::new(),
            guard: Duration::ZERO,
            listed: true,
            next: Token::ZERO,
            announce: false,
            reminder: None,
            wake: Vec::new(),
            place: None,
        }));
        single(1, operation.encode(), 0)
    }

    #[test]
    fn operations_that_run_alone_come_last() {
        let read = |round| {
            let operation = Operation::Read { key: RegisterKey::new('t', "x") }.encode();
            single(1, operation, round)
        };
        let alone = |round| single(1, Encoded::of_size(1), round);
        let mut waiting = outbox([read(0), alone(1), read(2), alone(3), read(4)]);
        let round_of = |item: &Queued| match item.parcel {
            Parcel::Single { round, .. } => round,
            Parcel::Bundle { .. } => unreachable!("none was added"),
        };
        let rounds: Vec<_> = waiting.take_batch().iter().map(round_of).collect();
        assert_eq!(rounds, [0, 2, 4, 1, 3]);
    }
}
