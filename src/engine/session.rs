//! [`SessionLeases`]: the leases that a session has got, and which its heartbeats extend.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::runtime::{Moment, mutant};

/// How long a session keeps a lease after it has refused to release, ack or nack it. The client may
/// repeat the call, but it may also give up and count on the lease to run out.
pub const REFUSED_LEASE_KEPT_FOR: Duration = Duration::from_secs(60);

/// A lock or an item. Locks come first, then the items of each queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeasedResource {
    /// The lock with this name.
    Lock(String),
    /// An item.
    Item {
        /// The name of its queue.
        queue: String,
        /// The item's id.
        id: String,
    },
}

/// One of the leases of a lock or item.
#[derive(Clone, Debug)]
pub struct SessionLease {
    /// The lease id.
    pub id: String,
    /// The fencing token. Leases with the same token are one lease: its owner has acquired the lock
    /// again.
    pub token: u64,
    /// No other client has a lease of the same lock or item at the same time.
    pub is_alone: bool,
}

/// How a heartbeat reports a lease that was not extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotExtended {
    /// The client must not rely on the lease, or not for much longer.
    Failed,
    /// The lease is lost, but the session has a newer one of the same lock or item. Programs that know
    /// leases by the name of the lock or item would drop the newer one if this were reported as a failure.
    Replaced,
}

/// The leases of one session.
#[derive(Debug, Default)]
pub struct SessionLeases(BTreeMap<LeasedResource, Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    lease: SessionLease,
    /// The owner held the lock in this session before it acquired this lease.
    is_repeated: bool,
    /// Calls in flight that release, ack or nack the lease.
    ending_calls: u32,
    kept_until: Moment,
}

impl SessionLeases {
    /// Adds a lease. A session may have several of one lock, for example of a semaphore.
    pub fn remember(&mut self, of: LeasedResource, lease: SessionLease) {
        let entries = self.0.entry(of).or_default();
        mutant!(OneLeaseOfEachLock, entries.clear());
        // One id is enough to extend the lease, and only the latest releases it.
        let is_repeated = entries.extract_if(.., |entry| entry.lease.token == lease.token).count() > 0;
        entries.push(Entry { lease, is_repeated, ending_calls: 0, kept_until: Moment::FAR });
    }

    /// Removes a lease. Returns whether the session still had it.
    pub fn forget(&mut self, of: &LeasedResource, lease_id: &str) -> bool {
        let Some(entries) = self.0.get_mut(of) else { return false };
        let before = entries.len();
        entries.retain(|entry| entry.lease.id != lease_id);
        let has_forgotten = entries.len() < before;
        if entries.is_empty() {
            self.0.remove(of);
        }
        has_forgotten
    }

    /// A call begins that releases, acks or nacks a lease. Heartbeats still extend the lease, because the
    /// call may be refused. [`Self::forget`] or [`Self::keep`] must follow.
    pub fn begin_to_end(&mut self, of: &LeasedResource, lease_id: &str) {
        if let Some(entry) = self.entry(of, lease_id) {
            entry.ending_calls += 1;
        }
    }

    /// That call was refused. The session keeps the lease until this moment.
    pub fn keep(&mut self, of: &LeasedResource, lease_id: &str, until: Moment) {
        if let Some(entry) = self.entry(of, lease_id) {
            (entry.ending_calls, entry.kept_until) = (entry.ending_calls.saturating_sub(1), until);
        }
    }

    /// Removes the leases whose time from [`Self::keep`] is over.
    pub fn forget_given_up(&mut self, now: Moment) {
        self.retain(|entry| now < entry.kept_until || entry.ending_calls > 0);
    }

    /// Removes a lease that the client did not wait for, unless an earlier call relies on it.
    pub fn forget_unwanted(&mut self, lease_id: &str) {
        self.retain(|entry| entry.lease.id != lease_id || entry.is_repeated);
    }

    fn retain(&mut self, keeps: impl Fn(&Entry) -> bool) {
        self.0.retain(|_, entries| {
            entries.retain(&keeps);
            !entries.is_empty()
        });
    }

    fn entry(&mut self, of: &LeasedResource, lease_id: &str) -> Option<&mut Entry> {
        self.0.get_mut(of)?.iter_mut().find(|entry| entry.lease.id == lease_id)
    }

    /// All leases, in the order of [`LeasedResource`].
    pub fn all(&self) -> impl Iterator<Item = (&LeasedResource, &SessionLease)> {
        self.0.iter().flat_map(|(of, entries)| entries.iter().map(move |entry| (of, &entry.lease)))
    }

    /// Decides how to report a lease that was not extended, and removes it if it `is_lost`. `None` if
    /// there is nothing to report: the client has released the lease meanwhile, or has a newer id of it.
    pub fn not_extended(
        &mut self,
        of: &LeasedResource,
        lease: &SessionLease,
        is_lost: bool,
    ) -> Option<NotExtended> {
        if !is_lost {
            return Some(NotExtended::Failed);
        }
        // The client's own call may have ended it. If not, the next heartbeat reports it.
        if self.entry(of, &lease.id).is_some_and(|entry| entry.ending_calls > 0) {
            return None;
        }
        if !self.forget(of, &lease.id) {
            return None;
        }
        if lease.is_alone && self.tokens(of).any(|token| token > lease.token) {
            Some(NotExtended::Replaced)
        } else {
            Some(NotExtended::Failed)
        }
    }

    /// The fencing tokens of the session's leases of a lock or item.
    fn tokens(&self, of: &LeasedResource) -> impl Iterator<Item = u64> {
        self.0.get(of).into_iter().flatten().map(|entry| entry.lease.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(id: &str, token: u64, is_alone: bool) -> SessionLease {
        SessionLease { id: id.to_owned(), token, is_alone }
    }

    #[test]
    fn refused_lease_is_kept_for_its_time() {
        let lock = LeasedResource::Lock("a".to_owned());
        let held = lease("1", 1, true);
        let second = |count| Moment::from_start(Duration::from_secs(count));
        let mut leases = SessionLeases::default();
        leases.remember(lock.clone(), held.clone());
        leases.begin_to_end(&lock, "1");
        assert_eq!(leases.not_extended(&lock, &held, true), None, "the call may have ended it");
        leases.keep(&lock, "1", second(60));
        leases.forget_given_up(second(59));
        leases.begin_to_end(&lock, "1");
        leases.forget_given_up(second(61));
        assert_eq!(leases.all().count(), 1, "the client repeats the call");
        leases.keep(&lock, "1", second(121));
        leases.forget_given_up(second(121));
        assert_eq!(leases.all().count(), 0);
    }

    #[test]
    fn unwanted_lease_stays_only_for_an_earlier_call() {
        let lock = LeasedResource::Lock("a".to_owned());
        for (case, token, left) in [("acquired again", 1, 1), ("a new lease", 2, 0)] {
            let mut leases = SessionLeases::default();
            leases.remember(lock.clone(), lease("1", 1, true));
            leases.remember(lock.clone(), lease("2", token, true));
            leases.not_extended(&lock, &lease("1", 1, true), true);
            leases.forget_unwanted("2");
            assert_eq!(leases.all().count(), left, "{case}");
        }
    }

    #[test]
    fn lost_leases_are_reported_once() {
        let lock = LeasedResource::Lock("a".to_owned());
        let of = |held: &[SessionLease]| {
            let mut leases = SessionLeases::default();
            held.iter().for_each(|lease| leases.remember(lock.clone(), lease.clone()));
            leases
        };
        let first = lease("1", 1, true);
        let cases = [
            ("still valid, perhaps", vec![first.clone()], false, Some(NotExtended::Failed), 1),
            ("lost", vec![first.clone()], true, Some(NotExtended::Failed), 0),
            ("released meanwhile", vec![], true, None, 0),
            ("acquired again", vec![first.clone(), lease("2", 1, true)], true, None, 1),
            ("a new lease", vec![first.clone(), lease("2", 2, true)], true, Some(NotExtended::Replaced), 1),
            ("other slots", vec![first.clone(), lease("2", 0, true)], true, Some(NotExtended::Failed), 1),
        ];
        for (case, held, is_lost, report, left) in cases {
            let mut leases = of(&held);
            assert_eq!(leases.not_extended(&lock, &first, is_lost), report, "{case}");
            assert_eq!(leases.all().count(), left, "{case}");
        }
        let slot = lease("1", 1, false);
        let mut slots = of(&[slot.clone(), lease("2", 2, false)]);
        assert_eq!(slots.not_extended(&lock, &slot, true), Some(NotExtended::Failed));
    }
}
