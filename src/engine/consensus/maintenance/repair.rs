//! [`repair_all`]: brings the agreed value of a register to the members that lack it, or whose record is damaged.

use std::sync::Arc;

use futures::{StreamExt, future, stream};

use super::backdating::backdate;
use super::row::{RegisterRow, contradict};
use super::{damage, rounds};
use crate::consensus::cluster::{Cluster, ROUND_TIMEOUT};
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::{MemberState, View};
use crate::consensus::register::agreement::agree;
use crate::node::operation::{Accept, Answer, Operation, PageRequest, Record, RegisterKey, ReportAnswer};
use crate::node::storage::Storage;
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::token::{Ballot, Token};

/// How many damaged registers are repaired at a time.
const REPAIRS_AT_ONCE: usize = 8;

/// The result of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairResult {
    /// There was nothing to repair.
    Unneeded,
    /// The members that lacked the value have it now, or a quorum has accepted it again.
    Repaired,
    /// Too few members answered, or another daemon is writing the register.
    NotNow,
    /// A record is damaged, and could not be replaced. It is in the notes about damage, so it is tried again.
    Damaged,
}

/// The members' records of one register.
struct Copies {
    records: Vec<(NodeIndex, Option<Record>)>,
    /// Whether a member can't read its record, or two have the same ballot with different contents.
    has_damage: bool,
}

impl Copies {
    async fn read(cluster: &Cluster, view: &View, key: &RegisterKey) -> Self {
        let answers = cluster.ask_members(view, &Operation::Read { key: key.clone() }).await;
        let is_unreadable = !damaged_in(&answers).is_empty();
        let records: Vec<_> = answers
            .into_iter()
            .filter_map(|(node, answer)| match answer {
                Answer::Record(record) => Some((node, record)),
                _ => None,
            })
            .collect();
        let has_damage =
            is_unreadable || contradict(records.iter().filter_map(|(_, record)| record.as_ref()));
        Self { records, has_damage }
    }
}

/// Notes may name the member list. It has no gate, so only its own rounds may write it: they check each server, and
/// count by the highest list in the answers.
fn may_repair(key: &RegisterKey) -> bool {
    mutant!(ListRepaired, return true);
    !key.is_members()
}

/// Reads registers on all members and repairs differences. Those of a page are repaired together, so that they share
/// batches. Leaves out the last ones if too few members answer, or the one that is known to be `behind` does not.
pub async fn repair_all(
    cluster: &Cluster,
    mut keys: Vec<RegisterKey>,
    behind: Option<NodeIndex>,
) -> Vec<(RegisterKey, RepairResult)> {
    let left_alone = keys.extract_if(.., |key| !may_repair(key));
    let mut results: Vec<_> = left_alone.map(|key| (key, RepairResult::Unneeded)).collect();
    while !keys.is_empty()
        && let Some(view) = cluster.views.current()
    {
        let answers =
            cluster.ask_members(&view, &Operation::Page(PageRequest::of_records(keys.clone()))).await;
        let pick = |(node, answer)| if let Answer::Page(page) = answer { Some((node, page)) } else { None };
        let (nodes, pages): (Vec<_>, Vec<_>) = answers.into_iter().filter_map(pick).unzip();
        if nodes.len() < view.list.size().quorum() || behind.is_some_and(|node| !nodes.contains(&node)) {
            break;
        }
        let (damaged, intact): (Vec<_>, Vec<_>) =
            RegisterRow::take(&mut keys, &pages).into_iter().partition(RegisterRow::has_damage);
        drop(pages);
        let repairs = intact.into_iter().map(|row| {
            row.records().flatten().for_each(|record| cluster.observe_token(record.promise.token));
            let records: Vec<_> = nodes.iter().copied().zip(row.records().map(|it| it.cloned())).collect();
            let key = row.key;
            let view = &view;
            async move { (key.clone(), repair_intact(cluster, view, &key, &records).await) }
        });
        results.extend(future::join_all(repairs).await);
        results
            .extend(repair_damaged(cluster, &view, damaged.into_iter().map(|row| row.key).collect()).await);
    }
    results
}

/// The same for registers that may be damaged. They share one new member list, because each would stop the rounds of
/// the others.
async fn repair_damaged(
    cluster: &Cluster,
    view: &View,
    keys: Vec<RegisterKey>,
) -> Vec<(RegisterKey, RepairResult)> {
    let tries =
        stream::iter(keys).map(|key| async move { (Box::pin(overwrite(cluster, view, &key)).await, key) });
    let tries: Vec<_> = tries.buffered(REPAIRS_AT_ONCE).collect().await;
    let needs_list = tries.iter().any(|(tried, _)| matches!(tried, Overwrite::RefusedBy(_)));
    let renewed = &if needs_list { Box::pin(renew_list(cluster, view)).await } else { None };
    let ends = stream::iter(tries).map(|(tried, key)| async move {
        let is_replaced = match (tried, renewed) {
            (Overwrite::NoDamage(result), _) => return (key, result),
            (Overwrite::Done, _) => true,
            (Overwrite::RefusedBy(nodes), Some(renewed)) => Box::pin(discard(cluster, renewed, &key, nodes)).await,
            (Overwrite::RefusedBy(_), None) | (Overwrite::Failed, _) => false,
        };
        if is_replaced {
            tracing::warn!(record = ?key, "a damaged record was replaced: check the servers' disks and memory");
            return (key, RepairResult::Repaired);
        }
        let is_noted = Box::pin(damage::note(cluster, view.members().collect(), vec![key.clone()])).await;
        (key, if is_noted { RepairResult::Damaged } else { RepairResult::NotNow })
    });
    ends.buffered(REPAIRS_AT_ONCE).collect().await
}

async fn repair_intact(
    cluster: &Cluster,
    view: &View,
    key: &RegisterKey,
    records: &[(NodeIndex, Option<Record>)],
) -> RepairResult {
    let result = repair_value(cluster, view, key, records).await;
    // Also if the values were equal: a later change may have brought an old stamp to a node.
    let is_done = result != RepairResult::NotNow && backdate(cluster, view.list.size(), key, records).await;
    if is_done { result } else { RepairResult::NotNow }
}

/// Repairs some registers from the notes about damage, and removes the notes of those that all members have intact.
pub(super) async fn repair_noted_damage(
    cluster: &Cluster,
    view: &View,
    reports: &[(NodeIndex, ReportAnswer)],
) {
    let keepers: Vec<_> = reports.iter().filter(|(_, it)| it.damaged > 0).map(|(node, _)| *node).collect();
    let members = view.members().count();
    // A joining node may get a damaged record, too, and does not answer yet.
    let is_joining = view.list.entries.iter().any(|entry| entry.state == MemberState::Joining);
    if keepers.is_empty() || is_joining || reports.len() < members {
        return;
    }
    // Repairs may renew the list.
    let same_members = || cluster.views.current().filter(|current| current.list == view.list);
    let Some(view) = &same_members() else { return };
    let noted = damage::noted(cluster, keepers.clone()).await.into_iter().collect();
    let results = repair_damaged(cluster, view, noted).await;
    let Some(view) = &same_members() else { return };
    let repairs = stream::iter(results).map(|(key, result)| async move {
        if result == RepairResult::Damaged {
            return None;
        }
        let copies = Copies::read(cluster, view, &key).await;
        (copies.records.len() == members && !copies.has_damage).then_some(key)
    });
    let intact = repairs.buffered(REPAIRS_AT_ONCE).filter_map(future::ready).collect().await;
    damage::remove_notes(cluster, keepers, intact).await;
}

fn damaged_in(answers: &[(NodeIndex, Answer)]) -> Vec<NodeIndex> {
    answers
        .iter()
        .filter(|(_, answer)| matches!(answer, Answer::Damaged { .. }))
        .map(|(node, _)| *node)
        .collect()
}

enum Overwrite {
    NoDamage(RepairResult),
    Done,
    /// These nodes can't read their promises.
    RefusedBy(Vec<NodeIndex>),
    Failed,
}

/// Replaces the damaged records of a register with the value that a quorum of the other members has.
async fn overwrite(cluster: &Cluster, view: &View, key: &RegisterKey) -> Overwrite {
    if !may_repair(key) {
        return Overwrite::NoDamage(RepairResult::Unneeded);
    }
    let Copies { records, has_damage } = Copies::read(cluster, view, key).await;
    match (has_damage, records.len() >= view.list.size().quorum()) {
        (false, true) => Overwrite::NoDamage(repair_intact(cluster, view, key, &records).await),
        (false, false) => Overwrite::NoDamage(RepairResult::NotNow),
        (true, true) if write_again(cluster, view, key).await != RepairResult::NotNow => {
            let damaged = damaged_in(&cluster.ask_members(view, &Operation::Read { key: key.clone() }).await);
            if damaged.is_empty() { Overwrite::Done } else { Overwrite::RefusedBy(damaged) }
        }
        (true, _) => Overwrite::Failed,
    }
}

/// Under a new list, no round counts a promise that a node has forgotten.
async fn renew_list(cluster: &Cluster, view: &View) -> Option<Arc<View>> {
    let refreshed = cluster.views.refreshed();
    if !rounds::change(cluster, Some(MemberChange::Renew)).await {
        return None;
    }
    cluster.views.request_refresh();
    future::select(refreshed, cluster.runtime.sleep(ROUND_TIMEOUT)).await;
    cluster.views.current().filter(|new| new.vid > view.vid && new.list == view.list)
}

/// Removes the records that were `damaged` before the list was renewed. Returns whether they are replaced.
async fn discard(cluster: &Cluster, renewed: &View, key: &RegisterKey, damaged: Vec<NodeIndex>) -> bool {
    if write_again(cluster, renewed, key).await == RepairResult::NotNow {
        return false;
    }
    let discards = damaged.into_iter().map(|node| {
        let incarnation = renewed.list.entry(node).map(|entry| entry.incarnation);
        (node, Operation::Discard { key: key.clone(), incarnation }.encode())
    });
    cluster.ask_under(renewed.vid, discards).await;
    write_again(cluster, renewed, key).await != RepairResult::NotNow
}

async fn repair_value(
    cluster: &Cluster,
    view: &View,
    key: &RegisterKey,
    records: &[(NodeIndex, Option<Record>)],
) -> RepairResult {
    let agreement = agree(records.iter().map(|(_, record)| record.as_ref()), view.list.size());
    let Some(highest) = agreement.highest else { return RepairResult::Unneeded };
    if agreement.committed {
        let has_value =
            |record: &Option<Record>| record.as_ref().is_some_and(|record| record.ballot == highest.ballot);
        let behind: Vec<NodeIndex> = records
            .iter()
            .filter(|(node, record)| {
                !has_value(record) && !must_wait(cluster, *node, record.as_ref(), highest)
            })
            .map(|(node, _)| *node)
            .collect();
        if behind.is_empty() {
            return RepairResult::Unneeded;
        }
        // Repeat the accept that they have missed. That is harmless, however late it is.
        let accept = Operation::Accept(Arc::new(accept_of(key, highest.ballot, highest))).encode();
        let sent = behind.iter().map(|node| (*node, accept.clone()));
        let answers = cluster.ask_under(view.vid, sent).await;
        if answers.iter().filter(|(_, _, answer)| *answer == Answer::Accepted).count() == behind.len() {
            return RepairResult::Repaired;
        }
    }
    write_again(cluster, view, key).await
}

/// Whether a node is out of memory and would need more for the value. Later, anti-entropy repairs
/// it.
fn must_wait(cluster: &Cluster, node: NodeIndex, record: Option<&Record>, highest: &Record) -> bool {
    let is_full = cluster.batcher(node).is_some_and(|batcher| batcher.storage() == Storage::Full);
    is_full && highest.listed && highest.value.len() > record.map_or(0, |record| record.value.len())
}

/// Writes the current value again, under a new ballot.
pub(super) async fn write_again(cluster: &Cluster, view: &View, key: &RegisterKey) -> RepairResult {
    let ballot = cluster.next_ballot();
    let quorum = view.list.size().quorum();
    let prepare = Operation::Prepare { key: key.clone(), ballot, soft: false };
    let answers = cluster.ask_members(view, &prepare).await;
    let damaged = damaged_in(&answers);
    let promised: Vec<_> = answers
        .into_iter()
        .filter_map(|(node, answer)| match answer {
            Answer::Promised { record, .. } => Some((node, Some(record))),
            _ => None,
        })
        .collect();
    if promised.len() < quorum {
        return RepairResult::NotNow;
    }
    let records = promised.iter().map(|(_, record)| record.as_ref());
    let agreement = agree(records.clone(), view.list.size());
    let accept = match agreement.to_finish(records) {
        Some(highest) => match intact(cluster, view, key, highest.ballot, &promised).await {
            Some(intact) => accept_of(key, ballot, &intact),
            None => return RepairResult::NotNow,
        },
        None if agreement.highest.is_none() && damaged.is_empty() => return RepairResult::Unneeded,
        None => accept_of(key, ballot, &Record::default()),
    };
    let accept = Operation::Accept(Arc::new(accept));
    let answers = cluster.ask_members(view, &accept).await;
    let is_accepted = answers.iter().filter(|(_, answer)| *answer == Answer::Accepted).count() >= quorum;
    if is_accepted && backdate(cluster, view.list.size(), key, &promised).await {
        RepairResult::Repaired
    } else {
        RepairResult::NotNow
    }
}

/// Reconstructs the intact record from the copies with this ballot; `None` if nothing shows which is right.
async fn intact(
    cluster: &Cluster,
    view: &View,
    key: &RegisterKey,
    ballot: Ballot,
    records: &[(NodeIndex, Option<Record>)],
) -> Option<Record> {
    let without = |suspects: &[NodeIndex]| {
        let trusted = records.iter().filter(|(node, _)| !suspects.contains(node));
        cluster.header_rules.intact(key, ballot, trusted.filter_map(|(_, record)| record.as_ref()))
    };
    if let Some(intact) = without(&[]) {
        return Some(intact);
    }
    mutant!(IndexUnasked, return None);
    // The index of each node has a second copy of an item's order.
    without(&damaged_in(&cluster.ask_members(view, &Operation::CheckIndex { key: key.clone() }).await))
}

fn accept_of(key: &RegisterKey, ballot: Ballot, record: &Record) -> Accept {
    Accept {
        key: key.clone(),
        ballot,
        value: record.value.clone(),
        vid: record.vid,
        recent: record.recent.clone(),
        stamps: record.ages.iter().map(|(stamp, _)| *stamp).collect(),
        guard: record.guard,
        listed: record.listed,
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
        place: record.place.as_deref().cloned(),
    }
}
