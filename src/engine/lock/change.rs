//! How a lock changes: pure functions from one [`LockValue`] to the next, and an answer
//! (`docs/internals/design/locks.md`).
//!
//! The waiter that arrived first, over all daemons, gets the lock next: see `rules.rs`. When the
//! lock has room, it is *offered* to that waiter's daemon for a short grace period. If the daemon
//! does not take it, it loses its entry in the wait queue, and the next daemon gets the offer. If a
//! client finds room but is not next, it makes the offer itself and keeps waiting. So no waiter
//! depends on a message that can get lost.

use std::time::Duration;

use bytes::Bytes;

use super::calls::Calls;
use super::value::{Holder, LockValue, MinHold, Offer, WaitRequest, WaitingDaemon};
use super::{Contention, Terms, audit, rules};
use crate::consensus::register::{
    Attempt, Kind, LeaseEvent, Leases, MemoryNeed, Publish, RECORD_BYTES, SMALL_RECORD_BYTES, Verdict,
};
use crate::node::operation::{Record, Stamp, Urgency};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::{Attributes, LeaseId, Owner, ProposerId};
use crate::types::kind::KIND_LOCK;
use crate::types::token::{Ballot, Token};

/// Ordinals that tell the stamps of one attempt apart.
const HOLDER_STAMP: u8 = 0;
const OFFER_STAMP: u8 = 1;
const WAITING_STAMP: u8 = 2;

/// The kind of register that stores a lock.
#[derive(Debug)]
pub struct LockKind;

/// A change of a lock, as data.
///
/// Several changes end a lease. Their `grace` is how long the lock is then offered to the next
/// waiter.
#[derive(Clone, Debug, PartialEq)]
pub enum LockChange {
    /// Acquire the lock, or join its wait queue.
    Acquire(Acquire),
    /// Read the holder and the number of waiters.
    Read,
    /// Restart a lease.
    Extend {
        /// The current lease id, or a former one.
        lease_id: LeaseId,
        /// The new length of the lease; `None` keeps the old one. It never ends earlier than before.
        ttl: Option<Duration>,
        /// Which daemons it passes when they take turns.
        urgency: Urgency,
    },
    /// End a lease at the request of its holder.
    Release {
        /// Must be the current lease id of the lock.
        lease_id: LeaseId,
        /// How long the next waiter has the offer.
        grace: Duration,
    },
    /// Release the lease of a stream that has ended, unless another call of its owner may rely on it.
    Disconnect {
        /// The lease id of the stream.
        lease_id: LeaseId,
        /// How long the next waiter has the offer.
        grace: Duration,
    },
    /// End a lease that no client knows of. If the same owner has acquired the lock by another call,
    /// too, the lease stays, under the lease id of that call.
    Abandon {
        /// The lease id of the call that is given up.
        lease_id: LeaseId,
        /// How long the next waiter has the offer.
        grace: Duration,
    },
    /// End the lease with this fencing token, at the request of an operator.
    Force {
        /// The fencing token of the lease.
        token: Token,
        /// How long the next waiter has the offer.
        grace: Duration,
    },
    /// Remove what has expired. Background work sends this for locks that no client asks for.
    Tidy {
        /// How long the next waiter has the offer.
        grace: Duration,
    },
    /// Remove a daemon from the wait queue.
    Leave {
        /// The daemon that has no more waiters.
        daemon: ProposerId,
        /// How long the next waiter has the offer.
        grace: Duration,
    },
}

/// An attempt to acquire a lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Acquire {
    /// The lease gets this id if the attempt succeeds.
    pub lease_id: LeaseId,
    /// The client's name. If it holds the lock already, in the same way, it gets the same lease
    /// again.
    pub owner: Owner,
    /// The terms on which the client wants the lock.
    pub terms: Terms,
    /// Labels that the client attached. For display only.
    pub attributes: Attributes,
    /// How long a waiter that is first in the queue has the offer.
    pub grace: Duration,
    /// The client's place among the waiters; `None` if it tries only once.
    pub waiting: Option<WaitRequest>,
    /// The daemon that will extend the lease for its client, and is notified when the lease ends.
    pub extended_by: Option<ProposerId>,
}

/// The answer to a [`LockChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum LockAnswer {
    /// The client holds the lock. Its lease starts now.
    Held {
        /// The current lease id.
        lease_id: LeaseId,
        /// The fencing token.
        token: Token,
        /// The client's name.
        owner: Owner,
        /// The length of the lease.
        ttl: Duration,
        /// The entry of the client's daemon, if others wait there.
        entry: Option<EntryView>,
    },
    /// The lock has no room for the caller, which does not wait. Also the answer to
    /// [`LockChange::Read`].
    Contended(Contention),
    /// The clients that hold the lock, or wait for it, have agreed on another limit.
    OtherLimit {
        /// Their limit.
        limit: u32,
    },
    /// The lock has no room for the caller, or other clients are next. The caller is in the wait
    /// queue.
    Waiting {
        /// The state of the lock.
        contention: Contention,
        /// The approximate number of waiters of other daemons that are ahead of the caller.
        ahead: u32,
        /// The number of waiters in the entry of the caller's daemon.
        recorded: u32,
    },
    /// The lease no longer holds the lock.
    Lost {
        /// The fencing token of the lease that an operator ended last.
        forced_token: Token,
    },
    /// The lease was ended, or the daemon's entry in the wait queue removed.
    Ended,
    /// Nothing changed, because there was no such lease or entry.
    NothingToEnd {
        /// The highest fencing token granted so far.
        highest_token: Token,
    },
}

/// The state of a daemon's entry in the wait queue, after one of its waiters has acquired the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct EntryView {
    /// The number of waiters in the entry.
    pub count: u32,
    /// The first of them can have the lock, too.
    pub is_offered: bool,
    /// The state of the lock.
    pub contention: Contention,
}

type LockVerdict = Verdict<LockValue, LockAnswer>;

impl Kind for LockKind {
    const LETTER: char = KIND_LOCK;
    type Value = LockValue;
    type Change = LockChange;
    type Answer = LockAnswer;

    fn encode(value: &LockValue, vid: Ballot) -> Bytes {
        value.encode(vid)
    }

    fn decode(record: &Record) -> Result<LockValue, String> {
        LockValue::decode(record)
    }

    fn apply(change: &LockChange, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
        let verdict = match change {
            LockChange::Acquire(acquire) => self::acquire(acquire, old, attempt),
            LockChange::Read => Verdict::Unchanged(LockAnswer::Contended(contention(old, attempt))),
            LockChange::Extend { lease_id, ttl, .. } => extend(*lease_id, *ttl, old, attempt),
            LockChange::Release { lease_id, grace } => {
                release(rules::may_release, *lease_id, *grace, old, attempt)
            }
            LockChange::Disconnect { lease_id, grace } => {
                release(rules::may_disconnect, *lease_id, *grace, old, attempt)
            }
            LockChange::Abandon { lease_id, grace } => abandon(*lease_id, *grace, old, attempt),
            LockChange::Force { token, grace } => force(*token, *grace, old, attempt),
            LockChange::Tidy { grace } => tidy(*grace, old, attempt),
            LockChange::Leave { daemon, grace } => leave(*daemon, *grace, old, attempt),
        };
        let (Verdict::Changed(_, answer) | Verdict::Unchanged(answer)) = &verdict;
        if matches!(
            answer,
            LockAnswer::Contended(_) | LockAnswer::OtherLimit { .. } | LockAnswer::Waiting { .. }
        ) {
            attempt.ages.note_wait();
        }
        verdict
    }

    fn check(old: &LockValue, new: &LockValue) -> Result<(), &'static str> {
        super::invariants::check(old, new)
    }

    /// A lock with several holders often has room, so the change would need real promises.
    fn is_soft(change: &LockChange) -> bool {
        match change {
            LockChange::Acquire(acquire) => {
                acquire.waiting.is_none() && acquire.terms.limit == 1 && !acquire.terms.is_shared
            }
            LockChange::Read => true,
            LockChange::Extend { .. }
            | LockChange::Release { .. }
            | LockChange::Disconnect { .. }
            | LockChange::Abandon { .. }
            | LockChange::Force { .. }
            | LockChange::Tidy { .. }
            | LockChange::Leave { .. } => false,
        }
    }

    fn is_read(change: &LockChange) -> bool {
        matches!(change, LockChange::Read)
    }

    /// A lock that is in use takes further holders and waiters, so that a busy semaphore keeps its size.
    fn need(name: &str, _: &LockChange, old: &LockValue, new: &LockValue) -> MemoryNeed {
        if Self::is_listed(old) || !Self::is_listed(new) {
            return MemoryNeed::Nothing;
        }
        let is_small = RECORD_BYTES + 2 * name.len() + new.encode(Ballot::ZERO).len() <= SMALL_RECORD_BYTES;
        match (is_small, name.starts_with(crate::types::limits::ONCE_PREFIX)) {
            // A released lock keeps its place in the reserve until its record is removed.
            (true, false) => MemoryNeed::Lock.only_if(*old == LockValue::default()),
            (true, true) => MemoryNeed::OnceLock,
            (false, _) => MemoryNeed::Space,
        }
    }

    /// `once` would run its job, and a power cut could lose the key that says so.
    fn is_addition(name: &str, change: &LockChange, old: &LockValue, new: &LockValue) -> bool {
        let is_grant = matches!(change, LockChange::Acquire(_)) && new.highest_token > old.highest_token;
        is_grant && name.starts_with(crate::types::limits::ONCE_PREFIX)
    }

    /// Not releases: a stream of them would starve the acquires.
    fn urgency(change: &LockChange) -> Urgency {
        if let LockChange::Extend { urgency, .. } = change { *urgency } else { Urgency::Normal }
    }

    /// Holders may share a stamp. Then it is listed once, with the shortest length.
    fn stamps(value: &LockValue) -> Vec<(Stamp, Duration)> {
        let ms = Duration::from_millis;
        let mut stamps: Vec<(Stamp, Duration)> = guard(value).into_iter().collect();
        let offers = value.wait_queue.iter().filter_map(|waiting| waiting.offer);
        let others = (value.holders.iter().flat_map(Holder::timers))
            .chain(value.holders.iter().flat_map(Holder::replaced_timers))
            .chain(offers.map(|offer| (offer.stamp, ms(offer.grace_ms))))
            .chain(value.wait_queue.iter().map(|waiting| (waiting.stamp, ms(waiting.ttl_ms))));
        for (stamp, length) in others {
            match stamps.iter_mut().rev().find(|(listed, _)| *listed == stamp) {
                Some((_, shortest)) => *shortest = length.min(*shortest),
                None => stamps.push((stamp, length)),
            }
        }
        stamps
    }

    /// A free lock with waiters always has an offer. Until the offer expires, a client that tries
    /// only once can't get the lock.
    fn is_guarded(value: &LockValue) -> bool {
        guard(value).is_some()
    }

    fn is_listed(value: &LockValue) -> bool {
        value.is_used()
    }

    fn lease(answer: &LockAnswer) -> Duration {
        match answer {
            LockAnswer::Held { ttl, .. } => *ttl,
            LockAnswer::Contended(_)
            | LockAnswer::OtherLimit { .. }
            | LockAnswer::Waiting { .. }
            | LockAnswer::Lost { .. }
            | LockAnswer::Ended
            | LockAnswer::NothingToEnd { .. } => Duration::ZERO,
        }
    }

    fn lease_events(change: &LockChange, old: &LockValue, new: &LockValue) -> Vec<LeaseEvent> {
        audit::events(|holder| cause_of_end(change, holder), old, new)
    }

    /// Wakes the daemons that have a new offer, and those that extended a lease which has ended.
    fn publish(old: &LockValue, new: &LockValue) -> Publish {
        let offer_of = |value: &LockValue, daemon| value.entry_of(daemon).and_then(|entry| entry.offer);
        let is_offered =
            |entry: &&WaitingDaemon| entry.offer.is_some() && entry.offer != offer_of(old, entry.daemon);
        let mut wake: Vec<_> = new.wait_queue.iter().filter(is_offered).map(|entry| entry.daemon).collect();
        let mut announce = old.holders.len() != new.holders.len();
        for holder in &old.holders {
            // Holders are sorted by token.
            let now = new.holders.binary_search_by_key(&holder.token, |other| other.token);
            let now = now.ok().map(|at| &new.holders[at]);
            announce |= now.is_none_or(|now| was_extended_late(holder, now));
            let has_ended = now.is_none_or(|now| now.lease_id != holder.lease_id);
            if let Some(daemon) = holder.extended_by.filter(|daemon| has_ended && !wake.contains(daemon)) {
                wake.push(daemon);
            }
        }
        Publish { announce, wake }
    }
}

/// Why a change has ended this lease. It may also remove the expired leases of other holders.
fn cause_of_end(change: &LockChange, holder: &Holder) -> &'static str {
    match change {
        LockChange::Force { token, .. } if *token == holder.token => "forced",
        LockChange::Release { lease_id, .. }
        | LockChange::Disconnect { lease_id, .. }
        | LockChange::Abandon { lease_id, .. }
            if holder.lease_id == Some(*lease_id) || holder.calls.has_former_id(*lease_id) =>
        {
            "released"
        }
        _ => "expired",
    }
}

/// Whether the holder extended its lease after the lease had expired, by the daemons' clocks. Watchers
/// have already received an event without a holder, so they need a new one.
fn was_extended_late(before: &Holder, now: &Holder) -> bool {
    let passed = now.stamp.ballot.token.since(before.stamp.ballot.token);
    passed > before.ttl()
}

/// The stamp after which the lock may have room for a client that tries only once, with its length:
/// that of the holder or offer that is likely to expire first.
fn guard(value: &LockValue) -> Option<(Stamp, Duration)> {
    let end = |(stamp, length): &(Stamp, Duration)| stamp.ballot.token.unix_ms() + millis(*length);
    let slots = value.holders.iter().filter_map(|holder| holder.timers().max_by_key(end));
    let offers = value.wait_queue.iter().filter_map(|waiting| waiting.offer);
    let offers = offers.map(|offer| (offer.stamp, Duration::from_millis(offer.grace_ms)));
    slots.chain(offers).min_by_key(end)
}

/// Grants the lock to the client if there is room and the client is next. Otherwise the client
/// waits, or is refused if it does not want to wait.
fn acquire(acquire: &Acquire, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let Terms { limit, is_shared, .. } = acquire.terms;
    // An owner that holds the lock in the other way counts as another client.
    let is_own = |holder: &Holder| {
        holder.lease_id.is_some() && holder.owner == acquire.owner && holder.is_shared == is_shared
    };
    if let Some(own) = old.holders.iter().position(is_own) {
        return acquire_again(own, acquire, old, attempt);
    }
    let holders = || old.holders.iter().filter(|holder| !rules::has_expired(holder, attempt.ages));
    if holders().next().is_some() {
        if !rules::is_same_limit(old.limit, limit) {
            return Verdict::Unchanged(LockAnswer::OtherLimit { limit: old.limit });
        }
        if !rules::has_room(is_shared, limit, holders()) {
            return wait_or_refuse(acquire, old, old.clone(), attempt);
        }
    }
    let mut new = old.clone();
    remove_expired(&mut new, attempt);
    // An entry of the client's own daemon stands for the client, or for waiters that have left.
    let own = acquire.waiting.map(|waiting| waiting.daemon);
    let is_used = !new.holders.is_empty() || new.wait_queue.iter().any(|entry| Some(entry.daemon) != own);
    if is_used && !rules::is_same_limit(new.limit, limit) {
        return Verdict::Unchanged(LockAnswer::OtherLimit { limit: new.limit });
    }
    new.limit = limit;
    if rules::is_next(is_shared, acquire.waiting, &new) {
        return grant(acquire, new, attempt);
    }
    update_offers(&mut new, acquire.grace, attempt);
    wait_or_refuse(acquire, old, new, attempt)
}

/// An owner that holds the lock acquires it again. It keeps its fencing token. The lease restarts
/// under a new lease id. The old one still extends the lease, but no longer releases it.
///
/// Calls of one owner can be applied out of order: an old call may come here after a newer one
/// whose answer the owner relies on. That is why the TTL and the delays never get shorter, and why
/// the lease remembers its [`Calls`].
fn acquire_again(own: usize, acquire: &Acquire, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    if !rules::is_same_limit(old.limit, acquire.terms.limit) {
        return Verdict::Unchanged(LockAnswer::OtherLimit { limit: old.limit });
    }
    let mut new = old.clone();
    let holder = &mut new.holders[own];
    let before = holder.lease_id.expect("the owner holds the lock");
    holder.calls.add(acquire.lease_id, (before, holder.ttl_ms, holder.stamp));
    if old.holders.len() > rules::OWN_STAMPS_MAX {
        holder.calls.drop_stamp();
    }
    // A late release under the old id has no effect.
    let lease_id = Some(acquire.lease_id);
    mutant!(KeepsLeaseId, let lease_id = holder.lease_id);
    holder.lease_id = lease_id;
    let longer = |ttl| rules::longer_ttl(millis(ttl), millis(acquire.terms.ttl));
    holder.set_ttl(longer(holder.ttl()), longer(holder.asked_ttl()));
    holder.lost_delay_ms = holder.lost_delay_ms.max(lost_delay_ms(&acquire.terms));
    let is_over = rules::has_expired(&old.holders[own], attempt.ages)
        && rules::has_replaced_expired(&old.holders[own], attempt.ages);
    mutant!(MinHoldFromExpiredLease, let is_over = false);
    if is_over {
        // No other call relies on anything, so this grant is the first.
        holder.calls = Calls { asked_ttl_ms: holder.calls.asked_ttl_ms, ..Calls::ONE };
        holder.min_hold = None;
    } else if rules::restarts_min_hold(&old.holders[own], acquire.lease_id, &acquire.terms, attempt.ages) {
        // The length stays, because it may be that of an earlier call.
        holder
            .min_hold
            .iter_mut()
            .for_each(|min| min.granted = rules::new_stamp(HOLDER_STAMP, None, attempt));
    }
    holder.min_hold = min_hold(&acquire.terms, holder.min_hold, attempt);
    if !acquire.attributes.is_empty() {
        holder.attributes = acquire.attributes.clone();
    }
    holder.extended_by = acquire.extended_by;
    forget_replaced(&mut new, attempt);
    restart(&mut new, own, attempt);
    leave_wait_queue(acquire, &mut new, attempt);
    update_offers(&mut new, acquire.grace, attempt);
    let answer = held(acquire, own, &new, attempt);
    Verdict::Changed(new, answer)
}

/// The time of a lease starts again, with a stamp of its own. If there are too many of these, all
/// such leases share the latest ([`rules::OWN_STAMPS_MAX`]).
fn restart(new: &mut LockValue, position: usize, attempt: &Attempt<'_>) {
    let holder = &mut new.holders[position];
    holder.stamp = rules::new_stamp(HOLDER_STAMP, Some(holder.stamp), attempt);
    holder.shares_stamp = false;
    let latest = holder.stamp;
    if new.holders.len() <= rules::OWN_STAMPS_MAX {
        return;
    }
    let own = || new.holders.iter().filter(|holder| !holder.shares_stamp).map(|holder| holder.stamp);
    if own().count() > rules::OWN_STAMPS_MAX {
        mutant!(EarliestStampShared, let latest = own().min().unwrap_or(latest));
        for holder in new.holders.iter_mut().filter(|holder| !holder.shares_stamp) {
            (holder.stamp, holder.shares_stamp) = (latest, true);
            holder.calls.drop_stamp();
        }
    }
}

fn held(acquire: &Acquire, position: usize, new: &LockValue, attempt: &Attempt<'_>) -> LockAnswer {
    let entry = acquire.waiting.and_then(|waiting| new.entry_of(waiting.daemon));
    let entry = entry.map(|entry| EntryView {
        count: entry.count,
        is_offered: entry.offer.is_some(),
        contention: contention(new, attempt),
    });
    let Holder { lease_id, token, owner, .. } = &new.holders[position];
    LockAnswer::Held {
        lease_id: lease_id.expect("the client holds the lock"),
        token: *token,
        owner: owner.clone(),
        ttl: acquire.terms.ttl,
        entry,
    }
}

fn grant(acquire: &Acquire, mut new: LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let terms = &acquire.terms;
    // Each change of a round has its own, so tokens also grow if a round grants several leases.
    let token = attempt.token();
    mutant!(SecondTokenInRound, let token = attempt.ballot.token);
    let stamp = rules::new_stamp(HOLDER_STAMP, None, attempt);
    new.holders.push(Holder {
        lease_id: Some(acquire.lease_id),
        calls: Calls::ONE,
        owner: acquire.owner.clone(),
        token,
        is_shared: terms.is_shared,
        ttl_ms: millis(terms.ttl),
        lost_delay_ms: lost_delay_ms(terms),
        stamp,
        shares_stamp: false,
        min_hold: min_hold(terms, None, attempt),
        attributes: acquire.attributes.clone(),
        extended_by: acquire.extended_by,
    });
    new.highest_token = token;
    let position = new.holders.len() - 1;
    restart(&mut new, position, attempt);
    leave_wait_queue(acquire, &mut new, attempt);
    update_offers(&mut new, acquire.grace, attempt);
    let answer = held(acquire, position, &new, attempt);
    Verdict::Changed(new, answer)
}

fn lost_delay_ms(terms: &Terms) -> u64 {
    mutant!(LostDelayIgnored, return 0);
    millis(terms.lost_delay)
}

/// The slot is reserved from the first grant on. An owner that acquires again can make that longer.
fn min_hold(terms: &Terms, before: Option<MinHold>, attempt: &Attempt<'_>) -> Option<MinHold> {
    let granted = before.map_or_else(|| rules::new_stamp(HOLDER_STAMP, None, attempt), |min| min.granted);
    let length_ms = before.map_or(0, |min| min.length_ms).max(millis(terms.min_hold));
    let is_relied_on = before.is_some_and(|min| min.is_relied_on);
    (length_ms > 0).then_some(MinHold { granted, length_ms, is_relied_on })
}

/// The client no longer waits. The entry of its daemon passes to that daemon's next waiter, if any.
fn leave_wait_queue(acquire: &Acquire, new: &mut LockValue, attempt: &Attempt<'_>) {
    let Some(waiting) = acquire.waiting else { return };
    new.wait_queue.retain(|other| other.daemon != waiting.daemon);
    if let Some(next) = waiting.next {
        let count = waiting.count.saturating_sub(1);
        let entry = new_entry(WaitRequest { count, ..waiting }, next, waiting.next_exclusive, attempt);
        join_wait_queue(entry, new);
    }
}

fn new_entry(
    waiting: WaitRequest,
    rank: Token,
    exclusive: Option<Token>,
    attempt: &Attempt<'_>,
) -> WaitingDaemon {
    WaitingDaemon {
        daemon: waiting.daemon,
        rank,
        exclusive,
        count: waiting.count,
        stamp: rules::new_stamp(WAITING_STAMP, None, attempt),
        ttl_ms: millis(waiting.entry_ttl),
        offer: None,
    }
}

/// Adds the entry of a daemon, which must not have one.
fn join_wait_queue(entry: WaitingDaemon, new: &mut LockValue) {
    new.wait_queue.push(entry);
    new.wait_queue.sort_by_key(|waiting| (waiting.rank, waiting.daemon));
}

/// Removes holders that have expired, expired entries from the wait queue, and daemons that let
/// their offer expire. If such a daemon is still running, it joins again with the same rank.
fn remove_expired(new: &mut LockValue, attempt: &Attempt<'_>) {
    new.holders.retain(|holder| !rules::has_expired(holder, attempt.ages));
    forget_replaced(new, attempt);
    remove_expired_entries(new, attempt);
}

/// Forgets replaced leases that have expired, and the ids that were used even earlier.
fn forget_replaced(new: &mut LockValue, attempt: &Attempt<'_>) {
    for holder in &mut new.holders {
        if holder.calls.replaced.is_some() && rules::has_replaced_expired(holder, attempt.ages) {
            holder.calls.expire_replaced();
        }
    }
}

fn remove_expired_entries(new: &mut LockValue, attempt: &Attempt<'_>) {
    let has_expired = |entry: &WaitingDaemon| {
        rules::has_entry_expired(entry, attempt.ages)
            || entry.offer.is_some_and(|offer| rules::has_offer_expired(&offer, attempt.ages))
    };
    new.wait_queue.retain(|entry| !has_expired(entry));
}

/// Offers the lock to every daemon whose first waiter can have it now, unless it is on offer to
/// that daemon already. Other daemons have no offer.
fn update_offers(new: &mut LockValue, grace: Duration, attempt: &Attempt<'_>) {
    for at in 0..new.wait_queue.len() {
        let is_next = rules::is_next_daemon(&new.wait_queue[at], new);
        let offer = &mut new.wait_queue[at].offer;
        *offer = offer.filter(|_| is_next);
        if is_next && offer.is_none() {
            let stamp = rules::new_stamp(OFFER_STAMP, None, attempt);
            *offer = Some(Offer { stamp, grace_ms: millis(grace) });
        }
    }
}

/// The client does not get the lock now. Puts it into the wait queue if it wants to wait.
fn wait_or_refuse(
    acquire: &Acquire,
    old: &LockValue,
    mut new: LockValue,
    attempt: &Attempt<'_>,
) -> LockVerdict {
    if let Some(waiting) = acquire.waiting {
        update_entry(waiting, &acquire.terms, &mut new, attempt);
        update_offers(&mut new, acquire.grace, attempt);
    }
    let contention = contention(&new, attempt);
    let answer = match acquire.waiting {
        None => LockAnswer::Contended(contention),
        Some(waiting) => {
            let is_ahead =
                |other: &&WaitingDaemon| other.daemon != waiting.daemon && other.rank < waiting.rank;
            let ahead = new.wait_queue.iter().filter(is_ahead);
            let ahead = ahead.fold(0u32, |sum, other| sum.saturating_add(other.count));
            let recorded = new.entry_of(waiting.daemon).map_or(0, |entry| entry.count);
            LockAnswer::Waiting { contention, ahead, recorded }
        }
    };
    if new == *old { Verdict::Unchanged(answer) } else { Verdict::Changed(new, answer) }
}

/// Makes the entry of the waiter's daemon right: its ranks must be those of the daemon's first
/// waiter, and of the first that does not want to share the lock.
fn update_entry(waiting: WaitRequest, terms: &Terms, new: &mut LockValue, attempt: &Attempt<'_>) {
    let entry = new.entry_of(waiting.daemon).copied();
    let own = (waiting.rank, waiting.exclusive(terms));
    // Only the first waiter knows the right ranks. Another one may lower them but not raise them,
    // or it would push the first waiter back.
    let (rank, exclusive) = match entry {
        Some(entry) if !waiting.first => {
            (entry.rank.min(own.0), entry.exclusive.into_iter().chain(own.1).min())
        }
        Some(_) | None => own,
    };
    let is_right = entry.is_some_and(|entry| (entry.rank, entry.exclusive) == (rank, exclusive));
    if !is_right || waiting.renew {
        new.wait_queue.retain(|other| other.daemon != waiting.daemon);
        let offer = entry.and_then(|entry| entry.offer);
        join_wait_queue(WaitingDaemon { offer, ..new_entry(waiting, rank, exclusive, attempt) }, new);
    }
}

fn contention(value: &LockValue, attempt: &Attempt<'_>) -> Contention {
    // One that has expired says nothing about the others.
    let first = |holder: &&Holder| {
        let left = holder.remaining(attempt.ages);
        (left.is_zero(), left)
    };
    let holders = || value.holders.iter().filter(|holder| !rules::has_expired(holder, attempt.ages));
    Contention {
        holder: holders().min_by_key(first).map(|holder| holder.view(attempt.ages)),
        holders: u32::try_from(holders().count()).unwrap_or(u32::MAX),
        limit: value.limit,
        waiters: value.waiters(),
        lacks_memory: false,
    }
}

fn extend(lease_id: LeaseId, ttl: Option<Duration>, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let Some(position) = old.holders.iter().position(|holder| rules::may_extend(holder, lease_id)) else {
        return Verdict::Unchanged(LockAnswer::Lost { forced_token: old.forced_token });
    };
    // An expired lease can be extended, too: while the value names the holder, no other client can
    // have used its slot.
    let mut new = old.clone();
    let holder = &mut new.holders[position];
    let ttl = ttl.unwrap_or(holder.asked_ttl());
    let length = Leases::extended_length((holder.stamp, holder.ttl()), ttl, attempt.ages);
    holder.set_ttl(millis(length), millis(ttl));
    let token = holder.token;
    let owner = holder.owner.clone();
    if holder.calls.has_former_id(lease_id) {
        holder.calls.extend(
            lease_id,
            holder.ttl_ms,
            rules::new_stamp(HOLDER_STAMP, Some(holder.stamp), attempt),
        );
    }
    forget_replaced(&mut new, attempt);
    restart(&mut new, position, attempt);
    let answer = LockAnswer::Held { lease_id, token, owner, ttl, entry: None };
    Verdict::Changed(new, answer)
}

/// Ends the lease that passes the test, and offers the lock to the next waiter. `left` says whether
/// the slot stays reserved.
fn end(
    may_end: impl Fn(&Holder) -> bool,
    left: impl Fn(&Holder) -> Option<Holder>,
    grace: Duration,
    old: &LockValue,
    attempt: &Attempt<'_>,
) -> LockVerdict {
    let Some(position) = old.holders.iter().position(may_end) else {
        return Verdict::Unchanged(LockAnswer::NothingToEnd { highest_token: old.highest_token });
    };
    let mut new = old.clone();
    let holder = new.holders.remove(position);
    if let Some(kept) = left(&holder) {
        let calls = Calls { is_original: kept.calls.is_original, ..Calls::ONE };
        new.holders.insert(position, Holder { lease_id: None, calls, extended_by: None, ..kept });
    }
    remove_expired(&mut new, attempt);
    update_offers(&mut new, grace, attempt);
    Verdict::Changed(new, LockAnswer::Ended)
}

/// Ends a lease at the request of its holder. The slot stays reserved for the rest of `min_hold`.
fn release(
    may_end: fn(&Holder, LeaseId) -> bool,
    lease_id: LeaseId,
    grace: Duration,
    old: &LockValue,
    attempt: &Attempt<'_>,
) -> LockVerdict {
    match end(|holder| may_end(holder, lease_id), kept_for_min_hold, grace, old, attempt) {
        // Another call of the owner may rely on the lease, but this one no longer does.
        Verdict::Unchanged(answer) => match without_call(lease_id, true, old) {
            Some(new) => Verdict::Changed(new, answer),
            None => Verdict::Unchanged(answer),
        },
        changed => changed,
    }
}

fn kept_for_min_hold(holder: &Holder) -> Option<Holder> {
    mutant!(MinHoldIgnored, return None);
    let MinHold { granted, length_ms, .. } = holder.min_hold?;
    Some(Holder { stamp: granted, ttl_ms: length_ms, lost_delay_ms: 0, min_hold: None, ..holder.clone() })
}

fn abandon(lease_id: LeaseId, grace: Duration, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let kept = |holder: &Holder| {
        holder.min_hold.filter(|min| min.is_relied_on).and_then(|_| kept_for_min_hold(holder))
    };
    match end(|holder| rules::may_abandon(holder, lease_id), kept, grace, old, attempt) {
        Verdict::Unchanged(answer) => match without_call(lease_id, false, old) {
            Some(mut new) => {
                remove_expired(&mut new, attempt);
                update_offers(&mut new, grace, attempt);
                Verdict::Changed(new, LockAnswer::Ended)
            }
            None => Verdict::Unchanged(answer),
        },
        changed => changed,
    }
}

/// A lease that two calls of its owner have acquired, after one of them was given up. `None` if there
/// is no such lease. If that call `was_answered`, its client relies on `min_hold`.
fn without_call(lease_id: LeaseId, was_answered: bool, old: &LockValue) -> Option<LockValue> {
    mutant!(AbandonEndsMinHold, let was_answered = false);
    let mut new = old.clone();
    new.holders.iter_mut().find_map(|holder| {
        if holder.calls.remove_former(lease_id) {
            return Some(());
        }
        let replaced = holder.calls.replaced?;
        if holder.lease_id == Some(lease_id) {
            (holder.lease_id, holder.extended_by) = (Some(replaced.lease_id), None);
            (holder.stamp, holder.shares_stamp) = (replaced.stamp, false);
            holder.set_ttl(replaced.ttl_ms, millis(holder.asked_ttl()));
            // Otherwise a client that polls would prolong the reservation. No other grant is later than that stamp.
            if let Some(min) = holder.min_hold.as_mut().filter(|min| !was_answered && !min.is_relied_on) {
                min.granted = min.granted.min(replaced.stamp);
            }
        } else if replaced.lease_id != lease_id {
            return None;
        }
        holder.calls.remove_one_of_two();
        holder.min_hold.iter_mut().for_each(|min| min.is_relied_on |= was_answered);
        Some(())
    })?;
    Some(new)
}

/// Ends a lease at the request of an operator, or frees the slot that its holder has left reserved.
/// A client that loses its lease may still be working, so its slot stays reserved for `lost_delay`.
fn force(token: Token, grace: Duration, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let was_forced = old.forced_token == token;
    let kept = |holder: &Holder| {
        let is_lost = holder.lease_id.is_some() && holder.lost_delay_ms > 0;
        let stamp = rules::new_stamp(HOLDER_STAMP, Some(holder.stamp), attempt);
        is_lost.then(|| Holder { stamp, ttl_ms: 0, min_hold: None, ..holder.clone() })
    };
    // Another lease may have been forced out between this call and its repetition.
    let is_delayed = |holder: &Holder| {
        mutant!(ForceEndsLostDelay, return false);
        holder.lease_id.is_none() && holder.lost_delay_ms > 0
    };
    match end(|holder| holder.token == token && !was_forced && !is_delayed(holder), kept, grace, old, attempt)
    {
        Verdict::Changed(new, answer) => Verdict::Changed(LockValue { forced_token: token, ..new }, answer),
        unchanged => unchanged,
    }
}

fn leave(daemon: ProposerId, grace: Duration, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let mut new = old.clone();
    new.wait_queue.retain(|waiting| waiting.daemon != daemon);
    remove_expired_entries(&mut new, attempt);
    update_offers(&mut new, grace, attempt);
    ended_if_changed(new, old)
}

fn tidy(grace: Duration, old: &LockValue, attempt: &Attempt<'_>) -> LockVerdict {
    let mut new = old.clone();
    remove_expired(&mut new, attempt);
    update_offers(&mut new, grace, attempt);
    ended_if_changed(new, old)
}

fn ended_if_changed(new: LockValue, old: &LockValue) -> LockVerdict {
    if new == *old {
        return Verdict::Unchanged(LockAnswer::NothingToEnd { highest_token: old.highest_token });
    }
    Verdict::Changed(new, LockAnswer::Ended)
}
