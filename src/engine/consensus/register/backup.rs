//! What export and import need of the registers, whatever their kind.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use ring::digest;

use super::Ages;
use super::error::RegisterError;
use super::kind::{Attempt, Kind, Verdict};
use super::listing::pause;
use super::registers::{ChangeOptions, ChangeResult, Registers};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::View;
use crate::consensus::scan::{PAGE_COUNT, Walk};
use crate::node::operation::{Answer, Operation, PageRequest, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::quorum::ClusterSize;
use crate::types::token::Token;

/// What became of an imported record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// It was stored.
    Stored,
    /// The cluster had it, and keeps what it had.
    Existing,
    /// It is an item that a consumer has acked since. The cluster keeps it as done.
    Done,
    /// Its time is over.
    Expired,
}

/// Finds each register that exists all the time, once. It goes over the keys of a quorum, one member after
/// the other. The indexes would not do: an item moves in them when its state changes.
pub struct RegisterScan {
    cluster: Arc<Cluster>,
    /// The nodes that `complete` must become a quorum of.
    size: ClusterSize,
    complete: BTreeSet<NodeIndex>,
    /// The member that is being read.
    source: Option<(NodeIndex, Incarnation, Walk)>,
    /// Digests of the keys so far, which take less memory than the keys.
    found: HashSet<[u8; 16]>,
}

impl RegisterScan {
    /// Begins a scan.
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { size: cluster.size(), cluster, complete: BTreeSet::new(), source: None, found: HashSet::new() }
    }

    /// The next registers that are wanted, perhaps none. `None` at the end.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn next(
        &mut self,
        is_wanted: impl Fn(&RegisterKey) -> bool,
        deadline: Moment,
    ) -> Result<Option<Vec<RegisterKey>>, RegisterError> {
        while !self.has_scanned_quorum() {
            if let Some(view) = self.cluster.views.current()
                && let Some(mut keys) = self.page(&view).await
            {
                keys.retain(|key| is_wanted(key) && self.found.insert(digest_of(key)));
                return Ok(Some(keys));
            }
            pause(&self.cluster, deadline).await?;
        }
        Ok(None)
    }

    /// Any member may have missed a register.
    fn has_scanned_quorum(&self) -> bool {
        mutant!(ExportsFromOne, return !self.complete.is_empty());
        self.complete.len() >= self.size.quorum()
    }

    async fn page(&mut self, view: &View) -> Option<Vec<RegisterKey>> {
        if view.list.size() != self.size {
            (self.size, self.complete, self.source) = (view.list.size(), BTreeSet::new(), None);
        }
        let is_usable =
            |node, incarnation| view.counts(node, Some(incarnation)) && self.cluster.is_reachable(view, node);
        if !self.source.as_ref().is_some_and(|(node, incarnation, _)| is_usable(*node, *incarnation)) {
            let mut unread = view.list.nodes().filter(|(node, _)| !self.complete.contains(node));
            let (node, entry) = unread.find(|(node, entry)| is_usable(*node, entry.incarnation))?;
            self.source = Some((node, entry.incarnation, Walk::new(0, PAGE_COUNT)));
        }
        let (node, _, walk) = self.source.as_mut()?;
        let read = |cursor| self.cluster.page_of_keys(view, *node, cursor);
        let page = walk.next(&self.cluster.runtime, read).await?;
        if walk.is_complete() {
            self.complete.insert(*node);
            self.source = None;
        }
        Some(page.into_keys())
    }
}

fn digest_of(key: &RegisterKey) -> [u8; 16] {
    *digest::digest(&digest::SHA256, key.as_bytes()).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

impl<K: Kind> Registers<K> {
    /// A token above those of all registers that have no record any more, of any kind.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn highest_token(&self, deadline: Moment) -> Result<Token, RegisterError> {
        // Each page has the node's floor, and a daemon's tokens are above all that it has seen.
        let page = PageRequest::of_keys(PageRequest::START, 1);
        self.ask_quorum(
            &Operation::Page(page),
            |answer| matches!(answer, Answer::Page(_)).then_some(()),
            deadline,
        )
        .await?;
        Ok(self.cluster().next_ballot().token)
    }

    /// The value that a change would make. Stores nothing.
    pub fn preview(&self, change: &K::Change, value: K::Value, ages: &Ages) -> K::Value {
        match K::apply(change, &value, &Attempt::new(self.cluster().next_ballot(), ages)) {
            Verdict::Changed(new, _) => new,
            Verdict::Unchanged(_) => value,
        }
    }

    /// Makes the tokens of all registers without a record, of any kind, continue above this one.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn raise_floor(&self, token: Token, deadline: Moment) -> Result<(), RegisterError> {
        mutant!(ImportIgnoresTokens, let token = Token::ZERO);
        let cluster = self.cluster();
        loop {
            if let Some(view) = cluster.views.current()
                && cluster.raise_floor(&view, token).await
            {
                return Ok(());
            }
            pause(cluster, deadline).await?;
        }
    }

    /// Makes the tokens of one register continue above this one.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn raise_promise(
        &self,
        name: &str,
        token: Token,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let cluster = self.cluster();
        let key = RegisterKey::new(K::LETTER, name);
        mutant!(ImportIgnoresTokens, let token = Token::ZERO);
        cluster.tokens.observe(token);
        cluster.note_bare(key.clone());
        let prepare = Operation::Prepare { key, ballot: cluster.next_ballot(), soft: false };
        // A conflict means that the node has promised even more.
        let is_raised =
            |answer| matches!(answer, Answer::Promised { .. } | Answer::Conflict { .. }).then_some(());
        self.ask_quorum(&prepare, is_raised, deadline).await.map(drop)
    }

    /// Changes a register under a ballot above this token.
    ///
    /// # Errors
    /// A [`RegisterError`], which says whether the change may have happened.
    pub async fn change_above(
        &self,
        name: &str,
        change: K::Change,
        token: Token,
        deadline: Moment,
    ) -> ChangeResult<K::Answer> {
        mutant!(ImportIgnoresTokens, let token = Token::ZERO);
        self.cluster().tokens.observe(token);
        // This daemon may have the promise for a lower ballot.
        let is_in_use = self.runner.shards.lock(name).queues.contains_key(name);
        if is_in_use {
            self.raise_promise(name, token, deadline).await?;
        }
        let pending = self.enqueue_with(name, change, ChangeOptions::cold(), deadline)?;
        self.wait(pending, deadline).await
    }
}
