//! [`DataWalk`]: reads every register on several nodes, for joins, recoveries and anti-entropy.
//!
//! It scans the first source, and reads the records of each page from all sources. Then it scans the keys of the
//! other sources, and reads only those that a reference node lacks.

use std::sync::Arc;
use std::time::Duration;

use futures::future;

use super::rounds;
use super::row::RegisterRow;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::View;
use crate::consensus::scan::Walk;
use crate::node::operation::{Answer, Operation, PageRequest, RecordPage, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::token::Ballot;

/// How many keys a page covers. A source needs about a millisecond for it.
const PAGE_COUNT: usize = 400;
/// A page covers at most the keys of this many seconds, so that a slow join shows some progress.
const PAGE_SECONDS: usize = 2;
/// The usual [`Sources::patience`].
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// Pause before a retry.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A node, as long as it has this incarnation.
pub(super) type Peer = (NodeIndex, Incarnation);

/// A node has not answered, or not with the expected incarnation, or has refused its part.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("node {0} has failed or refused")]
pub(super) struct NodeFailed(pub NodeIndex);

/// The nodes to read.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub cluster: &'a Cluster,
    pub nodes: &'a [Peer],
    /// The ballot of the recovery that reads, if any.
    pub recovery: Option<Ballot>,
    /// How long to retry if a node does not answer, or uses another member list at the moment.
    pub patience: Duration,
    /// Called before each request.
    pub goes_on: &'a (dyn Fn() -> bool + Sync),
}

/// Some registers, as all sources have them.
pub(super) struct RowPage {
    pub rows: Vec<RegisterRow>,
    /// The number of keys that were passed over, because the reference node has them.
    pub skipped: usize,
    /// The highest floor in the answers.
    pub floor: Ballot,
    /// A moment before the ages in the rows were read.
    pub asked: Moment,
    /// The member list, if all sources were read under the same one.
    pub view: Option<Arc<View>>,
}

pub(super) struct DataWalk<'a> {
    sources: Sources<'a>,
    /// Has a record for a key only if the walk has read that key on all sources.
    reference: Peer,
    /// The source that is being scanned.
    position: usize,
    scan: Walk,
    /// Keys of the last scan whose records have not fitted into a page.
    unread: Vec<RegisterKey>,
}

impl<'a> DataWalk<'a> {
    /// `rate` is the number of keys for each second; zero for no limit.
    pub fn new(sources: Sources<'a>, reference: Peer, rate: usize) -> Self {
        let count = if rate == 0 { PAGE_COUNT } else { PAGE_COUNT.min(PAGE_SECONDS * rate) };
        Self { sources, reference, position: 0, scan: Walk::new(rate, count), unread: Vec::new() }
    }

    /// `None` after the last page. A page may be empty.
    pub async fn next(&mut self) -> Result<Option<RowPage>, NodeFailed> {
        let sources = self.sources;
        if !self.unread.is_empty() {
            return sources.read(&mut self.unread).await.map(Some);
        }
        if self.scan.is_complete() {
            self.position += 1;
            self.scan.begin_again();
        }
        let Some(&source) = sources.nodes.get(self.position) else { return Ok(None) };
        let is_first = self.position == 0;
        let count = self.scan.count();
        let mut began = sources.begin();
        let read = |cursor| {
            began = sources.begin();
            let request =
                PageRequest { cursor, count, with_values: is_first, ..PageRequest::of_records(Vec::new()) };
            async move { sources.page(source, request).await.ok() }
        };
        let page = self.scan.next(&sources.cluster.runtime, read).await.ok_or(NodeFailed(source.0))?;
        self.unread = page.rows.iter().map(|(key, _)| key.clone()).collect();
        if is_first {
            return sources.complete(began, vec![page], &mut self.unread).await.map(Some);
        }
        let question = Operation::Lacking { keys: std::mem::take(&mut self.unread) };
        let Answer::Lacking(lacking) = sources.ask(self.reference, &question).await? else {
            return Err(NodeFailed(self.reference.0));
        };
        mutant!(JoinsByFirstKeys, let lacking = Vec::new());
        let skipped = page.rows.len().saturating_sub(lacking.len());
        self.unread = lacking;
        let read = sources.read(&mut self.unread).await?;
        Ok(Some(RowPage { skipped, floor: read.floor.max(page.floor), ..read }))
    }
}

impl Sources<'_> {
    /// Reads the first of these registers, at least one, and removes them from `keys`.
    pub async fn read(&self, keys: &mut Vec<RegisterKey>) -> Result<RowPage, NodeFailed> {
        self.complete(self.begin(), Vec::new(), keys).await
    }

    fn begin(&self) -> RowPage {
        let asked = self.cluster.runtime.clock.now();
        let view = self.cluster.views.current();
        RowPage { rows: Vec::new(), skipped: 0, floor: Ballot::ZERO, asked, view }
    }

    /// Like [`Self::read`], after the first sources have sent these `pages`.
    async fn complete(
        &self,
        began: RowPage,
        mut pages: Vec<RecordPage>,
        keys: &mut Vec<RegisterKey>,
    ) -> Result<RowPage, NodeFailed> {
        let wanted = &keys[..pages.first().map_or(keys.len(), |page| page.examined)];
        if !wanted.is_empty() {
            let read = |source: &Peer| self.page(*source, PageRequest::of_records(wanted.to_vec()));
            pages.extend(future::try_join_all(self.nodes[pages.len()..].iter().map(read)).await?);
        }
        let floor = pages.iter().map(|page| page.floor).max().unwrap_or(Ballot::ZERO);
        let latest = self.cluster.views.current().map(|view| view.vid);
        let view = began.view.filter(|view| Some(view.vid) == latest);
        Ok(RowPage { rows: RegisterRow::take(keys, &pages), floor, view, ..began })
    }

    async fn page(&self, source: Peer, request: PageRequest) -> Result<RecordPage, NodeFailed> {
        match self.ask(source, &Operation::Page(PageRequest { recovery: self.recovery, ..request })).await? {
            Answer::Page(page) => Ok(page),
            _ => Err(NodeFailed(source.0)),
        }
    }

    /// Asks a node until it answers.
    pub async fn ask(&self, (node, incarnation): Peer, question: &Operation) -> Result<Answer, NodeFailed> {
        let runtime = &self.cluster.runtime;
        let deadline = runtime.clock.now() + self.patience;
        while (self.goes_on)() {
            match rounds::ask_one(self.cluster, node, question).await {
                // The earlier answers came from another incarnation.
                Some((answered, _)) if answered != Some(incarnation) => break,
                Some((_, answer @ (Answer::Page(_) | Answer::Lacking(_) | Answer::Names(_)))) => {
                    return Ok(answer);
                }
                _ if runtime.may_retry(PAUSE, deadline).await => {}
                Some(_) | None => break,
            }
        }
        Err(NodeFailed(node))
    }
}
