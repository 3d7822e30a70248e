//! The wait queues of this daemon, one for each lock that its clients wait for. Plain data: nothing
//! here sends, sleeps or starts tasks.
//!
//! Waiters are sorted by rank, a token that each draws on arrival. The lock's register knows only
//! the first waiter of each daemon and their number
//! ([`WaitingDaemon`](super::value::WaitingDaemon)). The [`dispatcher`](super::dispatcher) tries to
//! acquire the lock for the first waiter, and [`waiter`](super::waiter) is the waiting call.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use event_listener::Event;

use super::change::{Acquire, LockAnswer};
use super::value::WaitRequest;
use super::{Contention, Lease, LockError};
use crate::consensus::register::RegisterError;
use crate::consensus::register::hint_count::HintCount;
use crate::consensus::register::registers::PendingChange;
use crate::runtime::inbox::InboxSender;
use crate::types::ids::{LeaseId, Owner, ProposerId};
use crate::types::token::Token;

/// All wait queues of this daemon.
#[derive(Default)]
pub(super) struct LockWaitQueues {
    /// By lock name. Never iterated over, so the order does not matter.
    queues: Mutex<HashMap<Arc<str>, LockWaitQueue>>,
    /// The number of waiters in all of them.
    total: AtomicUsize,
}

/// The clients of this daemon that wait for one lock.
#[derive(Default)]
pub(super) struct LockWaitQueue {
    /// By rank, so the first one gets the lock next.
    waiters: BTreeMap<Token, LockWaiter>,
    /// Wakes the dispatcher.
    pub wake: Arc<Event>,
    /// Attempts for the first waiter that were enqueued right behind a release. The dispatcher
    /// waits for their outcomes.
    pub attempts_after_release: Vec<(LeaseId, PendingChange<LockAnswer>)>,
    /// The lease ids of all attempts whose outcomes the dispatcher has not handled yet.
    pub attempted: Vec<LeaseId>,
    /// The number of waiters in this daemon's entry in the register, as far as known; `None`
    /// without an entry.
    pub recorded: Option<u32>,
    recount: Recount,
    /// The nodes that passed on a wake-up.
    pub hints: HintCount,
    /// A wake-up has come since the last attempt began.
    may_have_offer: bool,
    /// This daemon has released the lock, and no other one has been seen ahead of it since. So wake-ups probably
    /// come from its own writes, which leave its warm promise valid.
    pub offers_to_itself: bool,
    /// The result of the last attempt.
    pub last_result: Option<Result<Contention, RegisterError>>,
    /// The dispatcher has left out its last attempt, because the cluster granted no leases.
    pub is_paused: bool,
    /// The number of waiters of other daemons that are ahead of our first, as of the last attempt.
    pub ahead_elsewhere: u32,
    /// The number of waiters whose [`Interest`] is more than the lock itself.
    interested: usize,
}

/// Whether the number of waiters in the daemon's entry has to be written again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Recount {
    #[default]
    No,
    /// A timer is running.
    Scheduled,
    /// The next attempt writes it.
    Due,
}

/// A client that waits for the lock.
pub(super) struct LockWaiter {
    /// The attempt that the dispatcher makes for it.
    pub acquire: Acquire,
    /// Where the waiting call receives updates.
    pub updates: InboxSender<WaitUpdate>,
    /// Which updates it receives.
    pub interest: Interest,
    /// The client may hold the lock already: the outcome of an attempt for it is unknown.
    pub is_unsure: bool,
}

/// Which updates a waiter receives besides the grant. Most waiters want no others: waking a
/// thousand of them each time the lock changes hands takes longer than the change itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interest {
    /// Only the grant.
    Grant,
    /// Its position, whenever that may have changed.
    Position,
    /// The end of each attempt. For a waiter whose time is up before the first attempt ended.
    Attempts,
}

/// An update for a waiting call.
#[derive(Debug)]
pub(super) enum WaitUpdate {
    /// The number of waiters ahead of it, at all daemons, and whether the last attempt has lacked memory.
    Position(u32, bool),
    /// The dispatcher has finished an attempt.
    Attempted,
    /// The client has the lock. The waiter has been removed from the queue.
    Granted(Lease),
    /// Waiting would not help. The waiter has been removed from the queue.
    Refused(LockError),
}

impl LockWaitQueues {
    /// Locks the map. Nothing may wait while it is locked.
    pub fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, LockWaitQueue>> {
        self.queues.lock()
    }

    /// Whether there is a queue for the lock.
    pub fn has(&self, name: &str) -> bool {
        self.lock().contains_key(name)
    }

    /// Whether this daemon has no queue, so that no entry of it is left in a register.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// The number of waiters of this daemon.
    pub fn total(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    /// Counts a waiter that is being added.
    pub fn count_added(&self) {
        self.total.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a waiter that has been removed.
    pub fn count_removed(&self) {
        self.total.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LockWaitQueue {
    /// The ranks and owners of the waiters, the next one first.
    pub fn owners(&self) -> impl Iterator<Item = (Token, &Owner)> {
        self.waiters.iter().map(|(rank, waiter)| (*rank, &waiter.acquire.owner))
    }

    /// The number of waiters.
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Whether the queue can be removed: it has no waiters, and the dispatcher waits for no
    /// attempt.
    pub fn is_unused(&self) -> bool {
        self.waiters.is_empty() && self.attempts_after_release.is_empty()
    }

    /// The next attempt: acquires the lock for the first waiter. `None` without waiters.
    pub fn first_attempt(&self, daemon: ProposerId, entry_ttl: Duration, renew: bool) -> Option<Acquire> {
        self.attempts(1, daemon, entry_ttl, renew).pop()
    }

    /// Attempts for up to `most` of the first waiters. Each one after the first succeeds only if
    /// those before it do.
    pub fn attempts(
        &self,
        most: usize,
        daemon: ProposerId,
        entry_ttl: Duration,
        renew: bool,
    ) -> Vec<Acquire> {
        let exclusive = self.waiters.iter().filter(|(_, waiter)| !waiter.acquire.terms.is_shared);
        let mut exclusive = exclusive.map(|(rank, _)| *rank).peekable();
        let mut waiters = self.waiters.iter().peekable();
        let mut attempts = Vec::new();
        while attempts.len() < most
            && let Some((rank, waiter)) = waiters.next()
        {
            while exclusive.next_if(|exclusive| exclusive <= rank).is_some() {}
            let waiting = WaitRequest {
                daemon,
                rank: *rank,
                first: attempts.is_empty(),
                next: waiters.peek().map(|(rank, _)| **rank),
                next_exclusive: exclusive.peek().copied(),
                count: u32::try_from(self.waiters.len() - attempts.len()).unwrap_or(u32::MAX),
                entry_ttl,
                renew: renew && attempts.is_empty(),
            };
            attempts.push(Acquire { waiting: Some(waiting), ..waiter.acquire.clone() });
        }
        attempts
    }

    /// The limit that all waiters of the queue have named; `None` without waiters.
    pub fn limit(&self) -> Option<u32> {
        self.waiters.values().next().map(|waiter| waiter.acquire.terms.limit)
    }

    /// Whether the daemon's entry is wrong because this waiter has come: it is the first, or the
    /// first that does not want to share the lock. Until the entry says so, clients of other daemons
    /// may pass it.
    pub fn outdates_entry(&self, rank: Token) -> bool {
        let mut exclusive = self.waiters.iter().filter(|(_, waiter)| !waiter.acquire.terms.is_shared);
        let mut firsts = self.waiters.first_key_value().into_iter().chain(exclusive.next());
        firsts.any(|(first, _)| *first == rank)
    }

    /// Removes all waiters.
    pub fn remove_all(&mut self) -> Vec<LockWaiter> {
        self.interested = 0;
        std::mem::take(&mut self.waiters).into_values().collect()
    }

    /// Adds a waiter, and returns its rank. Clients bring ranks from other daemons, so two can have
    /// the same. The one that comes later then gets the next rank that is free.
    pub fn add(&mut self, mut rank: Token, waiter: LockWaiter) -> Token {
        for (taken, _) in self.waiters.range(rank..) {
            if *taken != rank {
                break;
            }
            rank = rank.plus(1);
        }
        self.interested += usize::from(waiter.interest != Interest::Grant);
        self.waiters.insert(rank, waiter);
        rank
    }

    /// Removes a waiter.
    pub fn remove(&mut self, rank: Token) -> Option<LockWaiter> {
        let waiter = self.waiters.remove(&rank)?;
        self.interested -= usize::from(waiter.interest != Interest::Grant);
        Some(waiter)
    }

    /// The waiter with this rank.
    pub fn get(&self, rank: Token) -> Option<&LockWaiter> {
        self.waiters.get(&rank)
    }

    /// Removes the waiter that an attempt with this lease id was made for.
    pub fn remove_by_lease(&mut self, lease_id: LeaseId) -> Option<LockWaiter> {
        let found = self.waiters.iter().find(|(_, waiter)| waiter.acquire.lease_id == lease_id);
        let rank = found.map(|(rank, _)| *rank)?;
        self.remove(rank)
    }

    /// Notes that an attempt with this lease id has an unknown outcome. `false` if its waiter is
    /// gone.
    pub fn mark_unsure(&mut self, lease_id: LeaseId) -> bool {
        let waiter = self.waiters.values_mut().find(|waiter| waiter.acquire.lease_id == lease_id);
        waiter.map(|waiter| waiter.is_unsure = true).is_some()
    }

    /// From now on the waiter receives [`WaitUpdate::Attempted`].
    pub fn report_attempts_to(&mut self, rank: Token) {
        if let Some(waiter) = self.waiters.get_mut(&rank) {
            self.interested += usize::from(waiter.interest == Interest::Grant);
            waiter.interest = Interest::Attempts;
        }
    }

    /// Records the result of an attempt, and informs the waiters that are interested.
    pub fn finish_attempt(&mut self, result: Result<Contention, RegisterError>) {
        self.last_result = Some(result);
        self.inform_waiters();
    }

    /// Sends each interested waiter its update.
    pub fn inform_waiters(&self) {
        let interested =
            self.waiters.values().enumerate().filter(|(_, waiter)| waiter.interest != Interest::Grant);
        for (position, waiter) in interested.take(self.interested) {
            self.inform(waiter, position);
        }
    }

    /// Sends a waiter that was just added its position. It is nearly always the last in the queue.
    pub fn inform_added(&self, rank: Token) {
        if let Some(waiter) = self.waiters.get(&rank) {
            self.inform(waiter, self.waiters.len() - self.waiters.range(rank..).count());
        }
    }

    /// `position` is the number of waiters of this daemon that are ahead.
    fn inform(&self, waiter: &LockWaiter, position: usize) {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let update = match waiter.interest {
            Interest::Grant => return,
            Interest::Position => {
                let lacks_memory = matches!(self.last_result, Some(Err(RegisterError::OutOfMemory { .. })));
                WaitUpdate::Position(self.ahead_elsewhere.saturating_add(position), lacks_memory)
            }
            Interest::Attempts => WaitUpdate::Attempted,
        };
        // This can't fail: the receiver exists for as long as the waiter is in the queue.
        let _ = waiter.updates.put(update, false);
    }

    /// Whether the caller has to start a timer that calls [`LockWaitQueue::recount_is_due`]: the
    /// number of waiters in the daemon's entry is wrong, and no timer is running.
    pub fn must_schedule_recount(&mut self) -> bool {
        if self.is_counted() || self.recount != Recount::No {
            return false;
        }
        self.recount = Recount::Scheduled;
        true
    }

    fn is_counted(&self) -> bool {
        self.recorded.is_none_or(|count| count as usize == self.waiters.len())
    }

    /// Wakes the dispatcher, because the lock has probably been offered to this daemon.
    pub fn note_offer(&mut self) {
        self.may_have_offer = true;
        self.wake.notify(1);
    }

    /// Whether the attempt that starts now will probably find an offer that another daemon has made.
    pub fn take_offer(&mut self) -> bool {
        std::mem::take(&mut self.may_have_offer) && !self.offers_to_itself
    }

    /// The next attempt writes the number of waiters, unless another one has done that meanwhile.
    pub fn recount_is_due(&mut self) {
        if self.is_counted() {
            self.recount = Recount::No;
            return;
        }
        self.recount = Recount::Due;
        self.wake.notify(1);
    }

    /// Whether the attempt that starts now has to write the number of waiters.
    pub fn take_recount(&mut self) -> bool {
        let is_due = self.recount == Recount::Due;
        if is_due {
            self.recount = Recount::No;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::Terms;
    use crate::runtime::inbox::Inbox;
    use crate::types::ids::Owner;

    const DAEMON: ProposerId = ProposerId(1);
    const ENTRY_TTL: Duration = Duration::from_secs(15);

    fn rank(number: u64) -> Token {
        Token::new(number).expect("a small number")
    }

    /// Adds a waiter with this rank, whose lease id has the same number.
    fn add(queue: &mut LockWaitQueue, number: u8, interest: Interest) -> Inbox<WaitUpdate> {
        let acquire = Acquire {
            lease_id: LeaseId::from_bytes([number; 16]),
            owner: Owner::parse(&format!("owner-{number}")).expect("a good owner"),
            terms: Terms::exclusive(Duration::from_secs(60)),
            attributes: vec![],
            grace: Duration::from_secs(2),
            waiting: None,
            extended_by: None,
        };
        let updates = Inbox::with_capacity(0);
        let waiter = LockWaiter { acquire, updates: updates.sender(), interest, is_unsure: false };
        queue.add(rank(number.into()), waiter);
        updates
    }

    fn positions(updates: &Inbox<WaitUpdate>) -> Vec<u32> {
        let position = |update| match update {
            WaitUpdate::Position(position, _) => position,
            other => panic!("a position was expected: {other:?}"),
        };
        std::iter::from_fn(|| updates.take()).map(position).collect()
    }

    #[test]
    fn attempt_is_for_the_lowest_rank() {
        let mut queue = LockWaitQueue::default();
        assert!(queue.first_attempt(DAEMON, ENTRY_TTL, false).is_none());
        let _updates = [9, 3, 5].map(|number| add(&mut queue, number, Interest::Grant));
        let attempt = queue.first_attempt(DAEMON, ENTRY_TTL, true).expect("there are waiters");
        let waiting = WaitRequest {
            daemon: DAEMON,
            rank: rank(3),
            first: true,
            next: Some(rank(5)),
            next_exclusive: Some(rank(5)),
            count: 3,
            entry_ttl: ENTRY_TTL,
            renew: true,
        };
        assert_eq!((attempt.owner.as_str(), attempt.waiting), ("owner-3", Some(waiting)));
    }

    #[test]
    fn positions_count_waiters_of_all_daemons() {
        let mut queue = LockWaitQueue { ahead_elsewhere: 10, ..LockWaitQueue::default() };
        let first = add(&mut queue, 1, Interest::Position);
        let silent = add(&mut queue, 2, Interest::Grant);
        let last = add(&mut queue, 3, Interest::Position);
        queue.inform_added(rank(3));
        assert_eq!((positions(&first), positions(&last)), (vec![], vec![12]));
        queue.inform_waiters();
        assert_eq!((positions(&first), positions(&last)), (vec![10], vec![12]));
        queue.remove(rank(1));
        queue.inform_waiters();
        assert_eq!(positions(&last), [11]);
        assert!(silent.take().is_none());
    }

    #[test]
    fn end_of_attempt_is_reported_to_late_waiters() {
        let mut queue = LockWaitQueue::default();
        let updates = add(&mut queue, 1, Interest::Grant);
        queue.finish_attempt(Err(RegisterError::OutcomeUnknown));
        assert!(updates.take().is_none());
        queue.report_attempts_to(rank(1));
        queue.finish_attempt(Err(RegisterError::OutcomeUnknown));
        assert!(matches!(updates.take(), Some(WaitUpdate::Attempted)));
    }

    #[test]
    fn recount_is_scheduled_once_and_then_taken_once() {
        let mut queue = LockWaitQueue::default();
        let _updates = [1, 2].map(|number| add(&mut queue, number, Interest::Grant));
        assert!(!queue.must_schedule_recount(), "the daemon has no entry");
        queue.recorded = Some(2);
        assert!(!queue.must_schedule_recount(), "the entry is right");
        queue.recorded = Some(1);
        assert!(queue.must_schedule_recount());
        assert!(!queue.must_schedule_recount(), "a timer is running");
        assert!(!queue.take_recount(), "the timer has not ended");
        queue.recount_is_due();
        assert!(queue.take_recount());
        assert!(!queue.take_recount());
    }

    #[test]
    fn recount_is_dropped_if_an_attempt_has_counted() {
        let mut queue = LockWaitQueue { recorded: Some(2), ..LockWaitQueue::default() };
        let _updates = add(&mut queue, 1, Interest::Grant);
        assert!(queue.must_schedule_recount());
        queue.recorded = Some(1);
        queue.recount_is_due();
        assert!(!queue.take_recount());
        queue.recorded = Some(2);
        assert!(queue.must_schedule_recount());
    }

    #[test]
    fn waiter_is_found_by_its_lease_id() {
        let mut queue = LockWaitQueue::default();
        let _updates = [1, 2].map(|number| add(&mut queue, number, Interest::Grant));
        let lease_id = LeaseId::from_bytes([2; 16]);
        assert!(queue.mark_unsure(lease_id));
        assert!(queue.remove_by_lease(lease_id).is_some_and(|waiter| waiter.is_unsure));
        assert!(!queue.mark_unsure(lease_id) && queue.remove_by_lease(lease_id).is_none());
        assert_eq!((queue.len(), queue.is_unused()), (1, false));
    }
}
