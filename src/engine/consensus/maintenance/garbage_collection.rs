//! [`GarbageCollector`]: removes what has expired, and registers that say nothing, such as free locks. So the
//! nodes' memory holds only what is in use.
//!
//! Each node has an index of the registers that are due. A daemon takes them from there, and asks all members
//! for their ballots. If something has expired on q members, the module of that kind removes it ([`Sweep`]).
//!
//! Removing a register takes two steps, with a pause in between. First all members must have the same ballot, q
//! of them from a round and not from a copy. Then, under the same member list, each member removes the
//! record if it has not changed since, and remembers its promise in the floor. Nothing is removed
//! while a node joins. `docs/internals/protocol.md#garbage-collection` has the reasons.
//!
//! Most free locks and done items are gone before they are due, because their writer removes them
//! (`own_garbage.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};

use super::own_garbage::OwnGarbage;
use super::removal::{PAGE, allows_removal, remove};
use super::repair::repair_all;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::View;
use crate::consensus::register::Sweep;
use crate::node::operation::{
    Answer, Backlog, DuePage, DueRequest, ForgetRequest, Operation, RecordSummary, RegisterKey,
};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits::FORGET_LAG;
use crate::types::token::{Ballot, Token};

/// Average time between two looks at the index of the first node.
const INTERVAL: Duration = Duration::from_secs(1);
/// The other nodes have nearly the same entries. They are asked at every fifth look, and only for entries that
/// have been due for [`LEFT_FOR`].
const LOOKS_PER_TOUR: u32 = 5;
/// Longer than it takes to remove a register that the first node has handed out.
const LEFT_FOR: Duration = Duration::from_secs(20);
/// How many pages are served at a time, so that a distant node does not set the pace.
const PAGES_AT_ONCE: usize = 4;
/// How many sweeps of a page are under way at a time. A second's entries are due together, and all their sweeps at
/// once would keep calls waiting for a tenth of a second.
const SWEEPS_AT_ONCE: usize = 16;
/// If collection is further behind, each second of the lag doubles that number.
const USUAL_LAG: Duration = Duration::from_secs(2);
/// After the daemon had no quorum, holders get this time to extend their leases.
const HOLDERS_FIRST_FOR: Duration = Duration::from_secs(30);
/// Memory for the registers between the two steps, in bytes. Enough for 30,000 short names a second.
const CHECKED_BYTES_MAX: usize = 16 << 20;

/// Removes expired data, with one entry for each kind of register that can have some.
pub type Sweeps = Vec<Arc<dyn Sweep>>;

/// Sees to registers that are due. Cheap to clone.
#[derive(Clone)]
pub struct GarbageCollector {
    pub(super) cluster: Arc<Cluster>,
    sweeps: Arc<Sweeps>,
    /// The second steps. One task runs them.
    removals: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    checked_bytes: Arc<AtomicUsize>,
}

/// What [`GarbageCollector::serve`] has done, and what it has left.
#[derive(Default)]
pub(super) struct Served {
    /// Number of registers from which expired data was removed.
    pub(super) swept: u64,
    /// Registers that need a repair, with their highest ballots.
    pub(super) differing: Vec<(RegisterKey, Ballot)>,
}

impl GarbageCollector {
    /// Creates the task; [`GarbageCollector::run`] runs it.
    pub fn new(cluster: Arc<Cluster>, sweeps: Sweeps) -> Self {
        let (removals, waiting) = mpsc::unbounded();
        cluster.runtime.spawner.spawn(waiting.for_each_concurrent(None, |removal| removal).boxed());
        Self { cluster, sweeps: Arc::new(sweeps), removals, checked_bytes: Arc::default() }
    }

    /// Runs until the daemon stops. A node hands each entry to one daemon, so all that are in use take part.
    pub async fn run(self) {
        let Cluster { runtime, views, duty, backlog, .. } = &*self.cluster;
        runtime.spawner.spawn(OwnGarbage::new(self.cluster.clone()).run().boxed());
        let mut leases_from = Moment::ZERO;
        for look in (0..LOOKS_PER_TOUR).cycle() {
            runtime.sleep(INTERVAL / 2 + runtime.entropy.jitter(INTERVAL)).await;
            let Some(view) = views.current().filter(|_| !duty.stands_by()) else {
                *backlog.lock() = Backlog::default();
                continue;
            };
            let mut nodes = view.list.size().indexes().filter(|node| self.cluster.is_reachable(&view, *node));
            let Some(first) = nodes.next().filter(|_| self.cluster.reachable() >= view.list.size().quorum())
            else {
                leases_from = runtime.clock.now() + HOLDERS_FIRST_FOR;
                continue;
            };
            self.drain(first, Duration::ZERO, leases_from).await;
            for node in nodes.filter(|_| look == 0) {
                self.drain(node, LEFT_FOR, leases_from).await;
            }
        }
    }

    /// Serves all entries of a node that have been due for `late`. Expired leases stay until `leases_from`.
    async fn drain(&self, node: NodeIndex, late: Duration, leases_from: Moment) {
        let next = |has_more: bool| async move {
            let page = if has_more { self.take(node, late).await? } else { return None };
            if late.is_zero() {
                *self.cluster.backlog.lock() = page.backlog;
            }
            Some((page.keys, page.has_more))
        };
        stream::unfold(true, next)
            .for_each_concurrent(PAGES_AT_ONCE, |keys| self.serve_due(keys, leases_from))
            .await;
    }

    async fn take(&self, node: NodeIndex, late: Duration) -> Option<DuePage> {
        let cluster = &self.cluster;
        let view = cluster.views.current()?;
        let may_remove =
            allows_removal(&view) && view.members().all(|node| cluster.is_reachable(&view, node));
        let request = Operation::Due(DueRequest { bare: Vec::new(), limit: PAGE, late, may_remove });
        match cluster.ask_under(view.vid, std::iter::once((node, request.encode().unsaved()))).await.pop()? {
            (.., Answer::Due(page)) => Some(page),
            _ => None,
        }
    }

    /// Serves a page of the index. What fails here, the node hands out again.
    async fn serve_due(&self, keys: Vec<RegisterKey>, leases_from: Moment) {
        let cluster = &self.cluster;
        let has_waited = cluster.runtime.clock.now() >= leases_from;
        let may_sweep = |key: &RegisterKey| has_waited || !self.has_holders(key);
        let Served { differing, .. } = self.serve(keys, may_sweep).await;
        // A recent ballot is probably a write under way.
        let rested = Token::at_unix_ms(cluster.token_time_ms());
        let resting =
            differing.into_iter().filter(|(_, ballot)| rested.since(ballot.token) >= FORGET_LAG / 2);
        repair_all(cluster, resting.map(|(key, _)| key).collect(), None).await;
    }

    /// Removes expired data from these registers, and begins to remove those that say nothing. Leaves them out
    /// if fewer than q members answer.
    pub(super) async fn serve(
        &self,
        mut keys: Vec<RegisterKey>,
        may_sweep: impl Fn(&RegisterKey) -> bool,
    ) -> Served {
        let mut served = Served::default();
        while self.checked_bytes.load(Ordering::Relaxed) > CHECKED_BYTES_MAX {
            self.cluster.runtime.sleep(INTERVAL / 10).await;
        }
        while !keys.is_empty()
            && let Some(view) = self.cluster.views.current()
            && let Some(rows) = self.summaries(&view, &keys).await
        {
            let quorum = view.list.size().quorum();
            let members = view.members().count();
            mutant!(ForgottenByQuorum, let members = members.min(quorum));
            let mut rows: Vec<_> = keys.drain(..rows.len()).zip(rows).collect();
            if self.doubts_clocks(quorum) {
                let records = rows.iter_mut().flat_map(|(_, row)| row).flatten();
                records.for_each(|it| it.guarded |= std::mem::take(&mut it.guard_expired));
            }
            let records = rows.iter().filter(|(_, row)| row.len() >= members).filter_map(|(key, row)| {
                let (ballot, promise) = removable(row.iter().copied(), quorum)?;
                (!must_be_kept(row.iter().copied())).then(|| ForgetRequest {
                    key: key.clone(),
                    ballot,
                    promise,
                })
            });
            self.remove_later(&view, records.collect());
            let (expired, mut rest): (Vec<_>, Vec<_>) =
                rows.into_iter().partition(|(key, row)| has_expired(row, quorum) && may_sweep(key));
            let behind = self.cluster.backlog.lock().lag.saturating_sub(USUAL_LAG).as_secs().min(5);
            let sweeps: Vec<_> = expired.iter().map(|(key, _)| self.sweep(key).boxed()).collect();
            let outcomes: Vec<_> = stream::iter(sweeps).buffered(SWEEPS_AT_ONCE << behind).collect().await;
            served.swept += outcomes.iter().filter(|is_swept| **is_swept).count() as u64;
            // A sweep that writes also repairs.
            rest.extend(
                expired.into_iter().zip(outcomes).filter_map(|(row, is_swept)| (!is_swept).then_some(row)),
            );
            served
                .differing
                .extend(rest.into_iter().filter_map(|(key, row)| Some((key, to_repair(&row, quorum)?))));
        }
        self.cluster.meter.maintenance.swept.add(served.swept);
        served
    }

    /// See [`Sweep::has_holders`].
    pub(super) fn has_holders(&self, key: &RegisterKey) -> bool {
        let Some((kind, _)) = key.parts() else { return false };
        self.sweeps.iter().any(|sweep| sweep.has_holders() && sweep.letters().contains(&kind))
    }

    /// Whether q clocks have just jumped forward. If that was a mistake, it must not end all TTLs at once.
    fn doubts_clocks(&self, quorum: usize) -> bool {
        mutant!(SweptAfterClockStep, return false);
        self.cluster.batchers().iter().filter(|link| link.may_be_ahead()).count() >= quorum
    }

    /// For each of the first registers, the answers of at least q members. Large records leave room for few.
    async fn summaries(&self, view: &View, keys: &[RegisterKey]) -> Option<Vec<Vec<Option<RecordSummary>>>> {
        let answers = self.cluster.ask_members(view, &Operation::Ballots { keys: keys.to_vec() }).await;
        let pick = |(_, answer)| if let Answer::Ballots(column) = answer { Some(column) } else { None };
        let columns: Vec<_> = answers.into_iter().filter_map(pick).collect();
        let answered = columns.iter().map(Vec::len).min()?.min(keys.len());
        let rows = (0..answered).map(|at| columns.iter().map(|column| column[at]).collect());
        (answered > 0 && columns.len() >= view.list.size().quorum()).then(|| rows.collect())
    }

    /// Removes expired data from a register. Returns whether that changed anything.
    async fn sweep(&self, key: &RegisterKey) -> bool {
        let Some((kind, name)) = key.parts() else { return false };
        mutant!(NeverSwept, return false);
        for sweep in self.sweeps.iter().filter(|sweep| sweep.letters().contains(&kind)) {
            // If more is due, the write makes a new entry.
            if sweep.sweep(kind, name).await {
                return true;
            }
        }
        false
    }

    /// The second step: lets all members remove these records, if they have not changed since.
    fn remove_later(&self, checked_under: &View, records: Vec<ForgetRequest>) {
        if records.is_empty() || !allows_removal(checked_under) {
            return;
        }
        let this = self.clone();
        let list = checked_under.vid;
        let bytes =
            records.iter().map(|record| size_of::<ForgetRequest>() + 2 * record.key.as_bytes().len()).sum();
        self.checked_bytes.fetch_add(bytes, Ordering::Relaxed);
        let task = async move {
            let cluster = &this.cluster;
            cluster.runtime.sleep(FORGET_LAG).await;
            if let Some(view) = cluster.views.current().filter(|view| view.vid == list) {
                remove(cluster, &view, records).await;
            }
            this.checked_bytes.fetch_sub(bytes, Ordering::Relaxed);
        };
        // It fails only while the daemon stops.
        let _ = self.removals.unbounded_send(task.boxed());
    }
}

/// Whether something in a listed register has expired, by the clocks of q members.
fn has_expired(summaries: &[Option<RecordSummary>], quorum: usize) -> bool {
    summaries.iter().flatten().filter(|record| record.listed && record.guard_expired).count() >= quorum
}

/// The highest ballot, if the members differ, or too few have the value by a round of their own.
fn to_repair(summaries: &[Option<RecordSummary>], quorum: usize) -> Option<Ballot> {
    let ballots = || summaries.iter().map(|summary| summary.map_or(Ballot::ZERO, |summary| summary.ballot));
    let highest = ballots().max().filter(|highest| *highest != Ballot::ZERO)?;
    let not_copied = summaries.iter().flatten().filter(|record| !record.copied).count();
    (ballots().any(|ballot| ballot != highest) || not_copied < quorum).then_some(highest)
}

/// Whether an unlisted register must still be kept for a while, by the clock of a member.
fn must_be_kept(summaries: impl Iterator<Item = Option<RecordSummary>>) -> bool {
    mutant!(DoneForgottenEarly, return false);
    summaries.flatten().any(|summary| summary.guarded && !summary.listed)
}

/// The ballot that all members have, and the highest token promised, if the register may be
/// removed.
pub fn removable(
    summaries: impl Iterator<Item = Option<RecordSummary>> + Clone,
    quorum: usize,
) -> Option<(Ballot, Token)> {
    let ballot_of = |summary: &Option<RecordSummary>| summary.map_or(Ballot::ZERO, |summary| summary.ballot);
    let records = || summaries.clone().flatten();
    let first = summaries.clone().map(|summary| ballot_of(&summary)).next()?;
    let are_same = summaries.clone().all(|summary| ballot_of(&summary) == first);
    let is_listed = records().any(|record| record.listed);
    // A register without a value was never reported to a client, so its promise need not come from
    // a round.
    let not_copied = records().filter(|record| !record.copied).count();
    let is_proven = not_copied >= quorum || first == Ballot::ZERO;
    // If the value had to be kept for a while, that time must be over on q members.
    let was_never_guarded = records().all(|record| !record.guard_expired && !record.guarded);
    let is_time_over = was_never_guarded || records().filter(|record| record.guard_expired).count() >= quorum;
    let promise = records().map(|record| record.promise.token).max()?;
    mutant!(DoneForgottenEarly, let is_time_over = true);
    (are_same && !is_listed && is_proven && is_time_over).then_some((first, promise))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    /// A member's answer as a word: the ballot, then `c` for copied, `l` for listed, `g` for
    /// guarded and `e` for an expired guard. `-` stands for no record.
    fn summary(word: &str) -> Option<RecordSummary> {
        let (ballot, flags) = word.split_at(1);
        let token = ballot.parse().ok()?;
        let ballot = match token {
            0 => Ballot::ZERO,
            token => Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) },
        };
        let has = |flag| flags.contains(flag);
        let copied = has('c');
        let listed = has('l');
        let guarded = has('g');
        let guard_expired = has('e');
        Some(RecordSummary { ballot, promise: ballot, copied, listed, guard_expired, guarded })
    }

    #[test]
    fn answers_of_the_members_decide_what_a_register_needs() {
        for (words, expected) in [
            ("5l 5l 5l", ""),
            ("5l 5l", ""),
            ("5 5 5", "removal"),
            ("5 5 5c", "removal"),
            ("5 5c 5c", "repair"),
            ("5 5 6", "repair"),
            ("5 5 -", "repair"),
            ("5 5 5l", ""),
            ("0 0 -", "removal"),
            ("0c 0c -", "removal"),
            ("0 - 5", "repair"),
            ("- - -", ""),
            ("5l 5l 6l", "repair"),
            ("5l 5l -", "repair"),
            ("5lc 5lc 5l", "repair"),
            ("5lc 5l 5l", ""),
            // The clocks of q members decide what has expired.
            ("5le 5l 5l", ""),
            ("5le 5le 5l", "sweep"),
            ("5le 5le", "sweep"),
            ("5le 5lec 5l", "sweep"),
            ("5le 5le 6l", "sweep repair"),
            ("5lec 5lec 5le", "sweep repair"),
            // An unlisted value is kept until its guard has expired.
            ("5e 5e 5e", "removal"),
            ("5e 5e 5g", "removal"),
            ("5e 5g 5g", ""),
            ("5g 5g 5g", ""),
        ] {
            let row: Vec<_> = words.split_whitespace().map(summary).collect();
            let needs = [
                has_expired(&row, 2).then_some("sweep"),
                to_repair(&row, 2).map(|_| "repair"),
                removable(row.iter().copied(), 2).map(|_| "removal"),
            ];
            assert_eq!(needs.into_iter().flatten().collect::<Vec<_>>().join(" "), expected, "{words}");
        }
    }

    #[test]
    fn removal_names_the_highest_promise() {
        let plain = summary("5").unwrap();
        let later = summary("9").unwrap().ballot;
        let row = [plain, RecordSummary { promise: later, ..plain }, plain].map(Some);
        assert_eq!(removable(row.into_iter(), 2), Some((plain.ballot, later.token)));
    }
}
