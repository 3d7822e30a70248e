//! [`BatchRead`]: the state machine that reads many registers in one round trip. Pure.
//!
//! It ends with the records of q nodes, all given under one member list. If a record has a fast
//! ballot, it waits a moment for the other nodes. For each register,
//! [`agreement`](super::agreement) then decides whether they show a committed value. If not, or if
//! the read would have to change something, the register needs a round of its own.

use std::sync::Arc;

use super::Ages;
use super::agreement::{agree, read_status, wait_for_all};
use super::kind::{Attempt, Kind, Verdict};
use crate::consensus::machine::{Action, Context, Machine, NodeReply};
use crate::node::operation::{Answer, Operation, PageRequest, Record, RecordBatch, RecordPage, RegisterKey};
use crate::node::wire::show;
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits;
use crate::types::quorum::{ClusterSize, QuorumStatus, Tally};
use crate::types::token::Ballot;

/// The state machine of one batch read.
#[derive(Debug)]
pub struct BatchRead {
    keys: Arc<[RegisterKey]>,
    /// Whether the records may be too large for one answer.
    may_be_large: bool,
    size: ClusterSize,
    started: Moment,
    tally: Tally,
    answers: Vec<RecordBatch>,
}

/// The records of q nodes.
#[derive(Debug)]
pub struct BatchReadResult {
    pub(super) size: ClusterSize,
    pub(super) answers: Vec<RecordBatch>,
    /// How many nodes have not answered.
    pub(super) outstanding: usize,
}

impl BatchRead {
    /// A read of these registers. Each key must occur once. If the records may be large, the nodes
    /// return only the first of them, up to [`limits::BATCH_READ_BYTES_MAX`].
    pub fn new(keys: Arc<[RegisterKey]>, may_be_large: bool, size: ClusterSize) -> Self {
        Self { keys, may_be_large, size, started: Moment::ZERO, tally: Tally::new(size), answers: Vec::new() }
    }

    fn next_action(&mut self, context: &Context<'_>) -> Action<Option<BatchReadResult>> {
        match read_status(&self.tally) {
            QuorumStatus::Pending => Action::Wait(None),
            QuorumStatus::Impossible => Action::Done(None),
            QuorumStatus::Reached if self.needs_all() => {
                Action::Wait(Some(wait_for_all(context.now.since(self.started))))
            }
            QuorumStatus::Reached => Action::Done(self.result()),
        }
    }

    /// Whether a record has a fast ballot, and all nodes may still show it.
    fn needs_all(&self) -> bool {
        let outstanding = self.tally.outstanding();
        let mut records = self.answers.iter().take(1).flat_map(|batch| batch.rows.iter().flatten());
        outstanding > 0
            && self.answers.len() + outstanding == self.size.nodes()
            && records.any(|record| record.ballot.is_fast())
    }

    fn result(&mut self) -> Option<BatchReadResult> {
        let answers = std::mem::take(&mut self.answers);
        let outstanding = self.tally.outstanding();
        let has_quorum = read_status(&self.tally) == QuorumStatus::Reached;
        has_quorum.then_some(BatchReadResult { size: self.size, answers, outstanding })
    }
}

impl Machine for BatchRead {
    /// `None` without a quorum.
    type Outcome = Option<BatchReadResult>;

    fn start(&mut self, context: &Context<'_>) -> Action<Self::Outcome> {
        self.started = context.now;
        if !self.may_be_large {
            return Action::BatchRead(self.keys.clone());
        }
        // This needs the script, which costs the nodes three times as much.
        Action::Send(Operation::Page(PageRequest {
            cursor: PageRequest::START,
            count: self.keys.len(),
            bytes: limits::BATCH_READ_BYTES_MAX,
            recovery: None,
            with_values: true,
            keys: self.keys.to_vec(),
        }))
    }

    fn on_reply(
        &mut self,
        node: NodeIndex,
        reply: NodeReply,
        context: &Context<'_>,
    ) -> Action<Self::Outcome> {
        let batch = match reply {
            NodeReply::Answer(Answer::Records(batch)) if batch.rows.len() == self.keys.len() => Some(batch),
            NodeReply::Answer(Answer::Page(page)) if page.rows.len() == self.keys.len() => {
                Some(first_records(page))
            }
            _ => None,
        };
        if self.tally.count(node, batch.is_some()) {
            self.answers.extend(batch);
        }
        self.next_action(context)
    }

    fn on_wake(&mut self, _: &Context<'_>) -> Action<Self::Outcome> {
        Action::Done(self.result())
    }

    fn on_resend(&mut self) {
        mutant!(MixedLists, return);
        self.tally = Tally::new(self.size);
        self.answers.clear();
    }

    fn on_send(&mut self, size: ClusterSize) {
        if self.size != size {
            (self.size, self.tally) = (size, Tally::new(size));
        }
    }

    fn give_up(&mut self) -> Self::Outcome {
        None
    }
}

/// The records before the first one that did not fit on the page.
fn first_records(page: RecordPage) -> RecordBatch {
    let rows = page.rows[..page.examined].iter().map(|(_, raw)| raw.as_ref().map(show)).collect();
    RecordBatch { now_us: page.now_us, measure: page.measure, rows }
}

impl BatchReadResult {
    /// How many of the registers have been read, from the first on.
    pub fn registers(&self) -> usize {
        self.answers.iter().map(|batch| batch.rows.len()).min().unwrap_or(0)
    }

    /// The committed value of the register at this position. `None` if the register needs a round
    /// of its own, because a write is half way, a clock went back, or a record is damaged.
    pub fn committed<K: Kind>(&self, position: usize) -> Option<CommittedValue<K>> {
        let records = || self.answers.iter().map(|batch| (batch.now_us, batch.rows[position].as_ref()));
        let agreement = agree(records().map(|(_, record)| record), self.size);
        let is_ahead =
            records().any(|(now_us, stored)| stored.is_some_and(|stored| stored.is_ahead_of(now_us)));
        let is_disputed = agreement.highest.is_some_and(|highest| {
            records()
                .filter_map(|(_, stored)| stored)
                .any(|other| !std::ptr::eq(other, highest) && other.contradicts(highest))
        });
        mutant!(ValuesUncompared, let is_disputed = false);
        if is_ahead || is_disputed || !agreement.may_answer_read() {
            return None;
        }
        let value = match agreement.highest {
            Some(stored) => K::decode(&stored.record(0).ok()?).ok()?,
            None => K::Value::default(),
        };
        let ages = if K::stamps(&value).is_empty() {
            Ages::unknown(self.size)
        } else {
            let decode = |batch: &RecordBatch| {
                let record = batch.rows[position].as_ref()?.record(batch.now_us);
                Some(record.map(|record| Record { measure: batch.measure.clone(), ..record }))
            };
            let records: Vec<_> = self.answers.iter().filter_map(decode).collect::<Result<_, _>>().ok()?;
            Ages::in_records(self.size, records.iter(), self.outstanding)
        };
        Some(CommittedValue { value, ages })
    }

    /// The size of the largest record of the register at this position, in bytes.
    pub fn bytes(&self, position: usize) -> usize {
        let rows = self.answers.iter().filter_map(|batch| batch.rows[position].as_ref());
        rows.map(|stored| stored.raw.len()).max().unwrap_or(0)
    }
}

/// The committed value of one register.
#[derive(Debug)]
pub struct CommittedValue<K: Kind> {
    value: K::Value,
    ages: Ages,
}

impl<K: Kind> CommittedValue<K> {
    /// Answers a change that only reads. `None` if it would have to remove something that has
    /// expired, or if that depends on more answers. Both take a round of their own.
    pub fn answer(&self, change: &K::Change) -> Option<K::Answer> {
        match K::apply(change, &self.value, &Attempt::new(Ballot::ZERO, &self.ages)) {
            Verdict::Unchanged(answer) if !self.ages.is_undecided() => Some(answer),
            Verdict::Unchanged(_) | Verdict::Changed(..) => None,
        }
    }
}
