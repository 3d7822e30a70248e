//! The rules of locks, one function each. [`super::change`] applies them.
//!
//! **The order of waiters** is decided here: [`is_next`] when a client asks for a lock with room,
//! and [`is_next_daemon`] when a lock gets room while clients wait for it.

use std::time::Duration;

use super::Terms;
use super::value::{Holder, LockValue, Offer, WaitRequest, WaitingDaemon};
use crate::consensus::register::{Ages, Attempt, StampKind};
use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::ids::{LeaseId, LockName, ProposerId};
use crate::types::limits;
use crate::types::token::{Ballot, Token};

/// Whether the lock has room for one more client next to these holders. Clients that share the lock
/// hold it together. Others keep to the limit, which is 1 for a lock that is shared.
pub fn has_room<'a>(is_shared: bool, limit: u32, holders: impl Iterator<Item = &'a Holder>) -> bool {
    let mut count = 0;
    let mut is_held_alone = false;
    for holder in holders {
        count += 1;
        is_held_alone |= !holder.is_shared;
    }
    mutant!(ReaderBesideWriter, is_held_alone = false);
    mutant!(LimitIgnored, let limit = limits::HOLDERS_MAX);
    if is_shared { !is_held_alone && count < limits::HOLDERS_MAX } else { count < limit }
}

/// Whether a client can probably have the lock at once on these terms.
pub fn is_open_for(value: &LockValue, terms: &Terms) -> bool {
    let has_room =
        || value.limit == terms.limit && has_room(terms.is_shared, value.limit, value.holders.iter());
    value.wait_queue.is_empty() && (value.holders.is_empty() || has_room())
}

/// All clients that use a lock at the same time must name the same limit. Otherwise a client with a
/// higher one would get in beside holders that rely on the lower one.
pub fn is_same_limit(agreed: u32, requested: u32) -> bool {
    mutant!(OtherLimitAccepted, return true);
    agreed == requested
}

/// Decides whether a client that asks for the lock now is next. `client` is its place among the
/// waiters, or `None` if it does not wait.
///
/// It is, unless another waiter arrived earlier. Only clients that want to share the lock pass each
/// other: they get it together anyway.
pub fn is_next(is_shared: bool, client: Option<WaitRequest>, value: &LockValue) -> bool {
    let place = client.map(|client| (client.rank, client.daemon));
    let is_ahead = |other: &&WaitingDaemon| {
        // The entry of the client's own daemon may be out of date: the daemon itself knows which of
        // its waiters is the first.
        let is_own_entry = client.is_some_and(|client| client.first && client.daemon == other.daemon);
        !is_own_entry && blocks(other, is_shared, place)
    };
    mutant!(WaitQueueIgnored, return true);
    !value.wait_queue.iter().any(|other| is_ahead(&other))
}

/// Whether the first waiter of this daemon can have the lock now. Then the lock is offered to the
/// daemon, which passes it on to that waiter (`first_attempt` in `wait_queue.rs`).
pub fn is_next_daemon(entry: &WaitingDaemon, value: &LockValue) -> bool {
    let is_shared = entry.is_shared();
    let place = Some((entry.rank, entry.daemon));
    has_room(is_shared, value.limit, value.holders.iter())
        && !value
            .wait_queue
            .iter()
            .any(|other| other.daemon != entry.daemon && blocks(other, is_shared, place))
}

/// Whether a waiter of this daemon has to get the lock before a client with this place.
fn blocks(other: &WaitingDaemon, is_shared: bool, place: Option<(Token, ProposerId)>) -> bool {
    mutant!(
        ReadersPassWriters,
        if is_shared {
            return false;
        }
    );
    let rank = if is_shared { other.exclusive } else { Some(other.rank) };
    rank.is_some_and(|rank| place.is_none_or(|place| (rank, other.daemon) < place))
}

/// Others can have the slot of a holder when a quorum of nodes has seen its lease for longer than
/// it lasts ([`Ages`]), and also `lost_delay` and `min_hold` have passed.
pub fn has_expired(holder: &Holder, ages: &Ages) -> bool {
    holder.have_expired(holder.timers(), ages)
}

/// Whether a replaced lease has expired, so that no client relies on it.
pub fn has_replaced_expired(holder: &Holder, ages: &Ages) -> bool {
    holder.have_expired(holder.replaced_timers(), ages)
}

/// So many holders of a lock have a stamp of their own. With more, they all get the latest one,
/// once for each extension, which keeps the value small. A lease then seems younger to others, and
/// never older: a slot whose holder has crashed may stay taken for up to twice the TTL.
pub const OWN_STAMPS_MAX: usize = 64;

/// Only the current lease id releases a lock.
pub fn may_release(holder: &Holder, lease_id: LeaseId) -> bool {
    mutant!(ReleaseByAnyone, return true);
    holder.lease_id == Some(lease_id)
}

/// The lease id of any acquire of the owner extends its lease. The latest one may be that of an old call,
/// whose answer no client has read.
pub fn may_extend(holder: &Holder, lease_id: LeaseId) -> bool {
    mutant!(ExtendByAnyone, return true);
    mutant!(FormerIdsInvalid, return holder.lease_id == Some(lease_id));
    holder.lease_id == Some(lease_id) || holder.calls.has_former_id(lease_id)
}

/// The end of a stream releases its lease only if no other call of the same owner may rely on it. The
/// client may have given up this stream before it began.
pub fn may_disconnect(holder: &Holder, lease_id: LeaseId) -> bool {
    mutant!(DisconnectEndsAll, return holder.lease_id == Some(lease_id));
    holder.lease_id == Some(lease_id) && holder.calls.is_original
}

/// Abandoning an acquire ends its lease only if no other call of the same owner may rely on it.
pub fn may_abandon(holder: &Holder, lease_id: LeaseId) -> bool {
    mutant!(AbandonIgnoresFirst, return holder.lease_id == Some(lease_id));
    holder.lease_id == Some(lease_id) && holder.calls.is_original
}

/// Whether `min_hold` counts from this acquire of the holder's owner: if a daemon repeats a call, whose client has
/// not heard of the earlier grant, or if the lease has ended. An estimate is enough, because a restart frees nothing.
pub fn restarts_min_hold(holder: &Holder, lease_id: LeaseId, terms: &Terms, ages: &Ages) -> bool {
    let is_repeated = holder.lease_id == Some(lease_id);
    mutant!(MinHoldFromLostGrant, let is_repeated = false);
    let has_ended = ages.remaining(StampKind::Timeout, holder.stamp, holder.ttl()).is_zero();
    mutant!(MinHoldFromExpiredLease, let has_ended = false);
    !terms.min_hold.is_zero() && (is_repeated || has_ended)
}

/// When an owner acquires its lock again, the lease keeps the longer of the two TTLs. The owner may
/// rely on the answer to the other call.
pub fn longer_ttl(current_ms: u64, requested_ms: u64) -> u64 {
    mutant!(TakenShorter, return requested_ms);
    current_ms.max(requested_ms)
}

/// The daemon that has an offer must take the lock within the grace period.
pub fn has_offer_expired(offer: &Offer, ages: &Ages) -> bool {
    mutant!(OffersNeverExpire, return false);
    ages.has_expired(StampKind::Timeout, offer.stamp, Duration::from_millis(offer.grace_ms))
}

/// A daemon that does not renew its entry in the wait queue has probably crashed.
pub fn has_entry_expired(waiting: &WaitingDaemon, ages: &Ages) -> bool {
    mutant!(EntriesNeverExpire, return false);
    ages.has_expired(StampKind::Timeout, waiting.stamp, Duration::from_millis(waiting.ttl_ms))
}

/// A new stamp, in place of the one before. Its name contains the ballot, so a node can't have
/// received the same name earlier from another attempt that was late or failed.
pub fn new_stamp(ordinal: u8, before: Option<Stamp>, attempt: &Attempt<'_>) -> Stamp {
    mutant!(StampsWithoutBallot, {
        let count = before.map_or(0, |stamp| stamp.ballot.token.get()) + 1;
        let token = Token::new(count).expect("a test extends a lease a few times only");
        return Stamp { ballot: Ballot { token, proposer: ProposerId(0) }, ordinal };
    });
    Stamp { ballot: attempt.ballot, ordinal }
}

/// The order in which a call acquires several locks. It must be the same for all calls, or two of
/// them could wait for each other for ever.
pub fn acquire_order(mut names: Vec<LockName>) -> Vec<LockName> {
    mutant!(LocksInAnyOrder, return names);
    names.sort_unstable();
    names
}
