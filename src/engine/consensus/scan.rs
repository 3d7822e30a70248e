//! Steps of tasks that go over all registers: a [`Walk`] over a member's keys, and the floor, which
//! stands for all registers without a record.

use std::time::Duration;

use bytes::Bytes;

use super::cluster::Cluster;
use super::members::View;
use crate::node::data_size::DataSize;
use crate::node::operation::{Answer, ForgetRequest, Operation, PageRequest, RecordPage, RegisterKey};
use crate::runtime::{Moment, Runtime};
use crate::types::ids::NodeIndex;
use crate::types::token::{Ballot, Token};

/// How many keys a page covers. A node needs about a millisecond for it.
pub(super) const PAGE_COUNT: usize = 200;
/// A node passes over this many keys of other programs in the time that it needs for one record.
const STRANGERS_PER_RECORD: usize = 10;

/// A walk over the keys of one node, page by page. It meets each key that exists all the time at least
/// once.
pub(super) struct Walk {
    /// `None` after the last page.
    cursor: Option<Bytes>,
    /// How many keys to read each second; zero for no limit.
    rate: usize,
    /// How many keys the node examines for a page, including those of other programs.
    count: usize,
    /// When the rate allows the next page.
    due: Moment,
}

impl Walk {
    pub(super) fn new(rate: usize, count: usize) -> Self {
        Self { cursor: Some(PageRequest::START), rate, count, due: Moment::ZERO }
    }

    /// Goes on with another node, at the same rate.
    pub(super) fn begin_again(&mut self) {
        self.cursor = Some(PageRequest::START);
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// The next page, which `read` gets by its cursor. `None` if the walk is complete, or if `read` has
    /// failed. Then the next call asks for the same page.
    pub(super) async fn next<F>(
        &mut self,
        runtime: &Runtime,
        read: impl FnOnce(Bytes) -> F,
    ) -> Option<RecordPage>
    where
        F: Future<Output = Option<RecordPage>>,
    {
        let cursor = self.cursor.clone()?;
        let now = runtime.clock.now();
        if now < self.due {
            runtime.clock.sleep_until(self.due).await;
        }
        let page = read(cursor).await?;
        let work = page.rows.len().max(self.count / STRANGERS_PER_RECORD);
        let length = Duration::from_secs(work as u64).checked_div(self.rate as u32);
        self.due = self.due.max(now) + length.unwrap_or_default();
        self.cursor = Some(page.cursor.clone()).filter(|cursor| *cursor != PageRequest::START);
        Some(page)
    }
}

impl RecordPage {
    /// The keys of the rows.
    pub(super) fn into_keys(self) -> Vec<RegisterKey> {
        self.rows.into_iter().map(|(key, _)| key).collect()
    }
}

impl Cluster {
    /// A page of a member's keys, without the member list. `None` if it gives no answer that counts.
    pub(super) async fn page_of_keys(
        &self,
        view: &View,
        node: NodeIndex,
        cursor: Bytes,
    ) -> Option<RecordPage> {
        let request = PageRequest::of_keys(cursor, PAGE_COUNT);
        let mut answers =
            self.ask_under(view.vid, std::iter::once((node, Operation::Page(request).encode()))).await;
        let (_, incarnation, Answer::Page(mut page)) = answers.pop()? else { return None };
        let members = RegisterKey::members();
        page.rows.retain(|(key, _)| *key != members);
        view.counts(node, incarnation).then_some(page)
    }

    /// Estimates the cluster's data from a sample of one member's records.
    pub(super) async fn estimate_data(&self, view: &View) -> DataSize {
        match view.members().find(|node| self.is_reachable(view, *node)) {
            Some(member) => self.sample_data(member, None).await,
            None => DataSize::default(),
        }
    }

    /// The same for this node, which may be in a recovery.
    pub(super) async fn sample_data(&self, node: NodeIndex, recovery: Option<Ballot>) -> DataSize {
        let sample = PageRequest::of_keys(PageRequest::START, DataSize::SAMPLE);
        let question = Operation::Page(PageRequest { bytes: 1 << 20, with_values: true, recovery, ..sample });
        let Some((.., Answer::Page(page))) = self.ask_each(vec![node], &question).await.pop() else {
            return DataSize::default();
        };
        let lengths =
            page.rows.iter().filter_map(|(key, raw)| Some((key.as_bytes().len(), raw.as_ref()?.len())));
        DataSize::estimate(&page.cursor, page.rows.len(), lengths)
    }

    /// Makes a quorum refuse this token, and lower ones, for all registers without a record. Returns whether
    /// it does.
    pub(super) async fn raise_floor(&self, view: &View, token: Token) -> bool {
        // A node raises its floor when it forgets a promise.
        let key = RegisterKey::unused(self.next_ballot());
        let ballot = Ballot { token: token.plus(1), proposer: self.proposer };
        let prepared =
            self.ask_members(view, &Operation::Prepare { key: key.clone(), ballot, soft: false }).await;
        let records = vec![ForgetRequest { key, ballot: Ballot::ZERO, promise: ballot.token }];
        let forgotten = self.ask_members(view, &Operation::Forget { records }).await;
        // A conflict means that the floor was high enough.
        let is_raised = |answer: &Answer| matches!(answer, Answer::Conflict { .. } | Answer::Forgotten(1));
        prepared.iter().chain(&forgotten).filter(|(_, answer)| is_raised(answer)).count()
            >= view.list.size().quorum()
    }
}
