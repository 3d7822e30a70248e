//! [`Transfer`]: gives nodes the merged records of some sources, in a join or a recovery.
//!
//! A damaged record is never copied. If no intact one makes up for it, a joining node gets a stub, which counts as
//! damaged. Each step queues with the calls of clients, so the copy slows down when the servers are busy.

use std::borrow::Cow;

use bytes::Bytes;
use futures::future;

use super::row::{MergedRecord, RegisterRow};
use super::walk::{DataWalk, NodeFailed, PAUSE, Peer, RowPage, Sources};
use super::{backdating, damage, rounds};
use crate::node::operation::{Answer, Operation, Record, RegisterKey};
use crate::node::wire::damage::Damage;
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;
use crate::types::token::Ballot;

/// How often a page's ages are read if the nodes are slow. The quickest attempt counts.
const AGE_ATTEMPTS: u32 = 5;

pub(super) struct Transfer<'a> {
    pub sources: Sources<'a>,
    /// The nodes that get the records. Those that are no sources are emptied first.
    pub targets: &'a [Peer],
    pub size: ClusterSize,
    /// Called with the number of keys after each page, and with 0 while old data is being removed.
    pub on_page: &'a (dyn Fn(usize) + Sync),
}

/// Whether emptied targets may have a page's registers already. A node takes the ages in a merge only for a register
/// that is new to it.
///
/// Say a joining node gets the lock `report` in the first pass, with the age of its lease. The holder extends the
/// lease, so the join copies the lock again. This time the node ignores the age, which must follow in a second step.
#[derive(Clone, Copy, PartialEq)]
enum Visit {
    First,
    Again,
}

impl Transfer<'_> {
    /// Copies all records, at most `rate` each second unless that is zero.
    ///
    /// The first target is the walk's reference. In a join, that must be no source: a source can get a promise for a
    /// key after its scan, and the other sources' value would never be read. In a recovery the gates are closed.
    pub async fn all(&self, rate: usize) -> Result<(), NodeFailed> {
        for target in self.targets.iter().filter(|target| !self.sources.nodes.contains(target)) {
            // The node accepts no merge before it is empty.
            self.merge_as_stored(*target, Vec::new()).await?;
        }
        let Some(reference) = self.targets.first() else { return Ok(()) };
        let mut walk = DataWalk::new(self.sources, *reference, rate);
        let mut next = walk.next().await?;
        while let Some(page) = next {
            // No further ahead than one page, because its ages get old while it waits.
            ((), next) = future::try_join(self.store(&page, Visit::First), walk.next()).await?;
            (self.on_page)(page.rows.len() + page.skipped);
        }
        Ok(())
    }

    /// Copies these registers.
    pub async fn some(&self, mut keys: Vec<RegisterKey>) -> Result<(), NodeFailed> {
        while !keys.is_empty() {
            self.store(&self.sources.read(&mut keys).await?, Visit::Again).await?;
        }
        Ok(())
    }

    async fn store(&self, page: &RowPage, visit: Visit) -> Result<(), NodeFailed> {
        let stand_ins = self.note_damage(&page.rows).await?;
        let merged = self.merged(page);
        let merges = self.targets.iter().map(|target| self.merge(*target, page, &merged, visit));
        let needs_ages = future::try_join_all(merges).await?.contains(&true);
        if !stand_ins.is_empty() {
            self.merge_as_stored(self.targets[0], stand_ins).await?;
        }
        if needs_ages && self.was_slow(page) {
            let timed = merged.iter().filter(|(_, record)| !record.ages.is_empty());
            self.backdate_again(timed.map(|(row, _)| row.key.clone()).collect()).await?;
        }
        Ok(())
    }

    /// Each register once, because a scan may repeat keys. Items are in their order, which is cheaper for an index.
    fn merged<'p>(&self, page: &'p RowPage) -> Vec<(&'p RegisterRow, MergedRecord<'p>)> {
        let mut merged: Vec<_> =
            page.rows.iter().filter_map(|row| Some((row, row.merged(self.size)?))).collect();
        merged
            .sort_by_key(|(row, record)| (record.highest.place.as_ref().map(|place| place.order), &row.key));
        merged.dedup_by_key(|(row, _)| &row.key);
        merged
    }

    /// Sends a target what it lacks. Returns whether it has got ages.
    async fn merge(
        &self,
        target: Peer,
        page: &RowPage,
        merged: &[(&RegisterRow, MergedRecord<'_>)],
        visit: Visit,
    ) -> Result<bool, NodeFailed> {
        let Sources { nodes, recovery, .. } = self.sources;
        let was_read_by_quorum = recovery.is_none()
            && page.view.as_ref().is_some_and(|view| {
                view.list.size() == self.size && nodes.iter().all(|(node, id)| view.counts(*node, Some(*id)))
            });
        let new = merged.iter().filter(|(row, record)| !record.is_in(self.record_of(target, row)));
        let rows = new.map(|(row, record)| {
            (row.key.clone(), record.encode(was_read_by_quorum && !row.key.is_members()))
        });
        // The progress of a recovery counts each register once.
        let compared = page.rows.len() + if recovery.is_none() { page.skipped } else { 0 };
        // Also without rows: it carries the floor, and shows other daemons that the copy goes on.
        let merge =
            Operation::MergeAged { incarnation: target.1, floor: page.floor, rows: rows.collect(), compared };
        self.send(target.0, &merge).await?;
        // The member list is never emptied.
        let was_there =
            |row: &RegisterRow| visit == Visit::Again || nodes.contains(&target) || row.key.is_members();
        self.backdate(target, merged.iter().filter(|(row, _)| was_there(row)).collect()).await?;
        Ok(merged.iter().any(|(row, record)| self.is_late(target, row, record)))
    }

    /// The intact record of a target that is a source, too.
    fn record_of<'r>(&self, target: Peer, row: &'r RegisterRow) -> Option<&'r Record> {
        row.records().nth(self.sources.nodes.iter().position(|source| *source == target)?)?
    }

    fn is_late(&self, target: Peer, row: &RegisterRow, record: &MergedRecord<'_>) -> bool {
        backdating::is_late(&backdating::ages_in(&row.key, self.record_of(target, row)), &record.ages)
    }

    async fn backdate(
        &self,
        target: Peer,
        merged: Vec<&(&RegisterRow, MergedRecord<'_>)>,
    ) -> Result<(), NodeFailed> {
        let late = merged.into_iter().filter(|(row, record)| self.is_late(target, row, record));
        let rows: Vec<_> = late.map(|(row, record)| (row.key.clone(), record.ages.clone())).collect();
        if rows.is_empty() { Ok(()) } else { self.send(target.0, &Operation::Backdate { rows }).await }
    }

    /// Ages lack the time since they were read, and each join would pass that loss on to the next.
    fn was_slow(&self, page: &RowPage) -> bool {
        mutant!(SlowAgesKept, return false);
        self.now().since(page.asked) > backdating::USUAL_LAG
    }

    async fn backdate_again(&self, mut keys: Vec<RegisterKey>) -> Result<(), NodeFailed> {
        for _ in 0..AGE_ATTEMPTS {
            let mut unread = std::mem::take(&mut keys);
            while !unread.is_empty() {
                let page = self.sources.read(&mut unread).await?;
                let merged = self.merged(&page);
                future::try_join_all(
                    self.targets.iter().map(|target| self.backdate(*target, merged.iter().collect())),
                )
                .await?;
                if self.was_slow(&page) {
                    keys.extend(page.rows.iter().map(|row| row.key.clone()));
                }
            }
        }
        Ok(())
    }

    /// Has damaged records repaired later, and returns their stand-ins. A recovery has none, because they would
    /// overwrite the intact records of its sources.
    async fn note_damage(&self, rows: &[RegisterRow]) -> Result<Vec<(RegisterKey, Bytes)>, NodeFailed> {
        let Sources { cluster, nodes, recovery, .. } = self.sources;
        let mut stand_ins = Vec::new();
        for row in rows {
            for (source, damage) in row.damaged() {
                cluster.batcher(nodes[source].0).inspect(|link| link.note_damage(&row.key));
                if row.key.is_members() {
                    return Err(NodeFailed(nodes[source].0));
                }
                if recovery.is_some() && damage == Damage::Misplaced {
                    // The source can't tell that by itself.
                    self.merge_as_stored(nodes[source], vec![(row.key.clone(), Bytes::new())]).await?;
                }
            }
            if recovery.is_none() {
                stand_ins.extend(
                    row.stand_ins(&cluster.header_rules).into_iter().map(|raw| (row.key.clone(), raw)),
                );
            }
        }
        let keys: Vec<_> = stand_ins.iter().map(|(key, _)| key.clone()).collect();
        let keepers = nodes.iter().map(|(node, _)| *node).collect();
        let is_noted = keys.is_empty() || damage::note(cluster, keepers, keys).await;
        if is_noted { Ok(stand_ins) } else { Err(NodeFailed(nodes[0].0)) }
    }

    async fn merge_as_stored(
        &self,
        (node, incarnation): Peer,
        rows: Vec<(RegisterKey, Bytes)>,
    ) -> Result<(), NodeFailed> {
        self.send(node, &Operation::Merge { incarnation, floor: Ballot::ZERO, rows }).await
    }

    /// Sends an operation until the node accepts it. Repeating a merge is harmless.
    pub async fn send(&self, node: NodeIndex, operation: &Operation) -> Result<(), NodeFailed> {
        let Sources { cluster, patience, goes_on, .. } = self.sources;
        let mut operation = Cow::Borrowed(operation);
        let mut deadline = self.now() + patience;
        while goes_on() {
            match rounds::ask_one(cluster, node, &operation).await {
                Some((_, Answer::Accepted)) => return Ok(()),
                Some((_, Answer::Partly(done))) => {
                    (operation, deadline) = (Cow::Owned(operation.without_rows(done)), self.now() + patience);
                }
                Some((_, Answer::Wiping)) => {
                    deadline = self.now() + patience;
                    (self.on_page)(0);
                }
                Some((_, Answer::Conflict { .. })) => break,
                _ if cluster.runtime.may_retry(PAUSE, deadline).await => {}
                Some(_) | None => break,
            }
        }
        Err(NodeFailed(node))
    }

    fn now(&self) -> Moment {
        self.sources.cluster.runtime.clock.now()
    }
}
