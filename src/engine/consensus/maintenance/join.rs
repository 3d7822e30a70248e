//! [`Join`]: makes a node a member again that has lost its data.
//!
//! It gives the node a new incarnation, copies everything from q other members to it, and changes the
//! member list. Only the daemon that made the incarnation's id runs the join, once for each id. If a
//! join stalls, any daemon can make a new id and start over. The node then refuses the old join,
//! which ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::copy::Transfer;
use super::walk::{NodeFailed, Sources};
use super::{damage, rounds};
use crate::consensus::cluster::Cluster;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::{MemberState, View};
use crate::node::operation::{Answer, DaemonReport, Operation, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::token::Ballot;

/// How often the progress of a join is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// How long to retry the last step, which makes the node a member.
const PROMOTE_FOR: Duration = Duration::from_secs(10);
/// How long the copy waits for a silent node, and then goes on where it was. If the cluster serves without that node,
/// a daemon starts the stalled join over much sooner, with other sources.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// How many notes are copied at a time.
const NOTES_AT_ONCE: usize = 200;
/// Enough for all notes that a node keeps. It ends a join that clients would otherwise keep going.
const NOTE_PAGES_MAX: usize = 500;

/// One join.
pub struct Join {
    /// The cluster.
    pub cluster: Arc<Cluster>,
    /// The joining node.
    pub node: NodeIndex,
    /// The id of the node's new incarnation, made by this daemon.
    pub incarnation: Incarnation,
    /// The member list with that id. This daemon has read it as committed.
    pub list: Ballot,
    /// How many records to copy each second; zero for no limit.
    pub rate: usize,
}

impl Join {
    /// Runs the join until the node is a member, or the join has failed.
    pub async fn run(self) {
        let started = self.cluster.runtime.clock.now();
        let begin = Operation::BeginJoin { list: self.list, incarnation: self.incarnation, recovery: None };
        // It is sent once: a late repeat would empty a node that has got data since.
        let begun = rounds::ask_one(&self.cluster, self.node, &begin).await;
        mutant!(BegunTwice, {
            let cluster = self.cluster.clone();
            let node = self.node;
            self.cluster.runtime.spawner.spawn(Box::pin(async move {
                cluster.runtime.sleep(Duration::from_secs(2)).await;
                rounds::ask_one(&cluster, node, &begin).await;
            }))
        });
        if !matches!(begun, Some((_, Answer::Accepted))) {
            tracing::info!(node = %self.node, "a join could not begin; it will be started over");
            return;
        }
        let meter = &self.cluster.meter.maintenance;
        meter.joins_begun.inc();
        tracing::info!(
            node = %self.node,
            "a node is joining: its old data is removed, and the cluster's data is copied to it"
        );
        let copied = AtomicU64::new(0);
        let result = self.copy(&copied, started).await;
        self.cluster.history.note(self.node, |notes| notes.join = None);
        let records = copied.load(Ordering::Relaxed);
        if let Err(error) = result {
            meter.joins_failed.inc();
            tracing::warn!(node = %self.node, records, %error, "a join failed; it will be started over");
            return;
        }
        self.store_sighting().await;
        if self.promote().await {
            meter.joins_done.inc();
            let took = self.cluster.runtime.clock.now().since(started);
            tracing::info!(node = %self.node, records, ?took, "a node has joined and is a member again");
        } else {
            meter.joins_failed.inc();
        }
    }

    /// Copies everything from q members.
    async fn copy(&self, copied: &AtomicU64, started: Moment) -> Result<(), String> {
        let logged = AtomicU64::new(0);
        let on_page = |records: usize| self.note_progress(copied, &logged, records, started);
        let view = self.current_view().ok_or("the member list no longer has this join")?;
        let nodes = &self.sources(&view).ok_or("too few members can be its sources")?[..];
        mutant!(PromotedEarly, let nodes = &nodes[..0]);
        let goes_on = &|| self.current_view().is_some() && !self.cluster.is_too_small(self.node);
        let patience = SILENCE_MAX;
        mutant!(JoinGivesUp, let patience = super::walk::PATIENCE);
        let copy = Transfer {
            sources: Sources { cluster: &self.cluster, nodes, recovery: None, patience, goes_on },
            targets: &[(self.node, self.incarnation)],
            size: view.list.size(),
            on_page: &on_page,
        };
        let explain = |failed: NodeFailed| {
            if goes_on() {
                failed.to_string()
            } else if self.cluster.is_too_small(self.node) {
                "the node is too small".to_owned()
            } else {
                format!("the member list no longer has this join, whose next step was for node {}", failed.0)
            }
        };
        copy.all(self.rate).await.map_err(explain)?;
        damage::until_known(&self.cluster).await;
        let known = self.cluster.history.damaged();
        self.catch_up(&copy).await.map_err(explain)?;
        if self.cluster.history.damaged() > known {
            damage::until_known(&self.cluster).await;
        }
        copy.send(self.node, &Operation::EndJoin { incarnation: self.incarnation }).await.map_err(explain)
    }

    /// q other members of one list, even if the size changes meanwhile. Reachable ones come first.
    fn sources(&self, view: &View) -> Option<Vec<(NodeIndex, Incarnation)>> {
        let size = view.list.size();
        let mut sources: Vec<_> = view.list.nodes().map(|(node, entry)| (node, *entry)).collect();
        sources.retain(|(node, entry)| size.contains(*node) && entry.state == MemberState::Member);
        // The next attempt has another id, so a source that fails is not chosen every time.
        if sources.len() > size.quorum() {
            let first = self.incarnation.0 as usize % sources.len();
            sources.rotate_left(first);
        }
        sources.sort_by_key(|(node, _)| !self.cluster.is_reachable(view, *node));
        let needed = size.quorum();
        mutant!(CopiedFromOne, let needed = 1);
        Some(sources.get(..needed)?.iter().map(|(node, entry)| (*node, entry.incarnation)).collect())
    }

    /// Copies the timers that were set meanwhile, by the notes of the daemons. A repair would bring them
    /// later, but once the node is a member, the operator may restart a node that knows their age.
    async fn catch_up(&self, copy: &Transfer<'_>) -> Result<(), NodeFailed> {
        let Some(&source) = copy.sources.nodes.last() else { return Ok(()) };
        let notes = |done| Operation::Missed { node: self.node, done, limit: NOTES_AT_ONCE, from: 0 };
        for _ in 0..NOTE_PAGES_MAX {
            let question = notes(Vec::new());
            mutant!(
                NotesAskedOnce,
                if rounds::ask_one(&self.cluster, source.0, &question).await.is_none() {
                    break;
                }
            );
            let Answer::Names(names) = copy.sources.ask(source, &question).await? else {
                return Err(NodeFailed(source.0));
            };
            let keys: Vec<_> = names.iter().map(|name| RegisterKey::from_bytes(name.as_bytes())).collect();
            if keys.is_empty() {
                break;
            }
            // Before the copy, so that a note about a later write stays.
            let keepers = copy.sources.nodes.iter().map(|(node, _)| *node).collect();
            self.cluster.ask_each(keepers, &notes(keys.clone())).await;
            copy.some(keys).await?;
            if names.len() < NOTES_AT_ONCE {
                break;
            }
        }
        Ok(())
    }

    /// The current view, while the list still has this join.
    fn current_view(&self) -> Option<Arc<View>> {
        let view = self.cluster.views.current()?;
        let entry = view.list.entry(self.node)?;
        let is_joining = entry.state == MemberState::Joining && entry.incarnation == self.incarnation;
        is_joining.then_some(view)
    }

    fn note_progress(&self, copied: &AtomicU64, logged: &AtomicU64, records: usize, started: Moment) {
        let merged = copied.fetch_add(records as u64, Ordering::Relaxed) + records as u64;
        self.cluster.meter.maintenance.join_records.add(records as u64);
        let elapsed = self.cluster.runtime.clock.now().since(started).as_secs();
        let interval = elapsed / LOG_INTERVAL.as_secs();
        if logged.fetch_max(interval, Ordering::Relaxed) < interval {
            tracing::info!(node = %self.node, records = merged, elapsed_s = elapsed, "joining");
        }
    }

    /// Stores the node's location before any list has it as a member. If a power cut undid the join and the sighting, but
    /// not the promotion, the recovery would take the server for a stranger.
    async fn store_sighting(&self) {
        mutant!(PromotedUnsighted, return);
        let Some(view) = self.current_view() else { return };
        let links = self.cluster.batchers();
        let members = links.iter().filter(|link| view.counts(link.index(), link.incarnation()));
        let nodes: Vec<_> = members.map(|link| link.index()).chain([self.node]).collect();
        let witnesses = rounds::witnesses(&self.cluster, nodes.clone()).await;
        if let Some(own) = witnesses.of(self.node).filter(|own| own.incarnation == Some(self.incarnation)) {
            let sightings = witnesses.sighted(self.node, self.incarnation, &own.location);
            rounds::reports(&self.cluster, nodes, DaemonReport { sightings, ..DaemonReport::default() })
                .await;
        }
    }

    /// Makes the node a member in the list.
    async fn promote(&self) -> bool {
        let runtime = &self.cluster.runtime;
        let deadline = runtime.clock.now() + PROMOTE_FOR;
        let node = self.node;
        let incarnation = self.incarnation;
        let mut has_ended_absence = false;
        while let Some(view) = self.current_view() {
            has_ended_absence = has_ended_absence || !view.list.is_drained(node);
            mutant!(PromotedWhileAbsent, has_ended_absence = true);
            if !has_ended_absence {
                let end = MemberChange::EndAbsence { node, incarnation };
                has_ended_absence = rounds::change(&self.cluster, Some(end)).await;
            }
            let promote = MemberChange::Promote { node, incarnation };
            if has_ended_absence && rounds::change(&self.cluster, Some(promote)).await {
                self.cluster.views.request_refresh();
                return true;
            }
            if !runtime.may_retry(Duration::from_millis(250), deadline).await {
                break;
            }
        }
        // A change without a quorum of answers may have been agreed on all the same.
        self.is_member()
    }

    fn is_member(&self) -> bool {
        let view = self.cluster.views.current();
        view.is_some_and(|view| view.list.counts(self.node, Some(self.incarnation)))
    }
}
