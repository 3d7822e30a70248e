//! Steps of tasks that go over all registers: pages of a member's keys, and the floor, which stands for
//! all registers without a record.

use bytes::Bytes;

use super::cluster::Cluster;
use super::members::View;
use crate::node::operation::{Answer, ForgetRequest, Operation, PageRequest, RecordPage, RegisterKey};
use crate::types::ids::NodeIndex;
use crate::types::kind::KIND_LOCK;
use crate::types::token::{Ballot, Token};

/// How many keys a page covers. A node needs about a millisecond for it.
const PAGE_COUNT: usize = 200;

impl Cluster {
    /// A page of a member's keys, without the member list. `None` if it gives no answer that counts.
    pub(super) async fn page_of_keys(
        &self,
        view: &View,
        node: NodeIndex,
        cursor: Bytes,
    ) -> Option<RecordPage> {
        let request = PageRequest {
            cursor,
            count: PAGE_COUNT,
            bytes: 0,
            recovery: None,
            with_values: false,
            keys: Vec::new(),
        };
        let mut answers =
            self.ask_under(view.vid, std::iter::once((node, Operation::Page(request).encode()))).await;
        let (_, memory, Answer::Page(mut page)) = answers.pop()? else { return None };
        let members = RegisterKey::members();
        page.rows.retain(|(key, _)| *key != members);
        view.counts(node, memory).then_some(page)
    }

    /// Makes a quorum refuse this token, and lower ones, for all registers without a record. Returns whether
    /// it does.
    pub(super) async fn raise_floor(&self, view: &View, token: Token) -> bool {
        // A node raises its floor when it forgets a promise. No lock has a control character in its name.
        let key = RegisterKey::new(KIND_LOCK, &format!("\u{1f}{}", self.next_ballot()));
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
