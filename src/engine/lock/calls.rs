//! [`Calls`]: the acquires of one owner that may rely on a lease. Pure.
//!
//! Alice's acquire A times out, so she sends B. Both may be applied, in any order, and a daemon may give up either
//! one later. If giving up A ended the lease, Alice would rely on B's answer beside a second holder. If it never did,
//! a client that polls would keep the lock for ever. So the lease remembers which calls it has answered.

use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::ids::LeaseId;

/// A lease keeps this many former ids. A client loses its lease only if as many of its old acquires arrive
/// between two of its extensions.
const FORMER_IDS_MAX: usize = 4;

/// What a lease owes to calls other than the latest acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calls {
    /// No other call of the owner can rely on the lease. Abandoning an acquire ends only such a lease.
    pub is_original: bool,
    /// The lease as it was before its owner acquired the lock again. If that call is given up, this is
    /// the lease again. `None` if it has expired, or is not known.
    pub replaced: Option<ReplacedLease>,
    /// The lease ids before that one, the one that was used last at the end. They still extend the lease.
    pub former_ids: Vec<LeaseId>,
    /// The TTL of the latest extension, if the lease is longer because of an earlier promise.
    pub asked_ttl_ms: Option<u64>,
}

/// A lease under its former lease id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplacedLease {
    /// The former lease id.
    pub lease_id: LeaseId,
    /// As in [`Calls`].
    pub is_original: bool,
    /// The length of the lease in milliseconds.
    pub ttl_ms: u64,
    /// Marks the start of the lease, or its last extension.
    pub stamp: Stamp,
}

impl Calls {
    /// A lease that only one call has acquired.
    pub const ONE: Self =
        Self { is_original: true, replaced: None, former_ids: Vec::new(), asked_ttl_ms: None };

    /// The owner acquires the lock again as `new`. So far, the lease had this id, length and stamp.
    pub(super) fn add(&mut self, new: LeaseId, (old, ttl_ms, stamp): (LeaseId, u64, Stamp)) {
        // A late attempt of the call before may come back. These two are then still the only calls.
        let is_back = self.replaced.filter(|replaced| replaced.lease_id == new);
        let is_original = is_back.map_or(self.is_original, |replaced| replaced.is_original);
        let is_repeated = old == new;
        let replaced = if is_repeated {
            self.replaced
        } else {
            Some(ReplacedLease { lease_id: old, is_original, ttl_ms, stamp })
        };
        mutant!(GivenUpLeasesStay, let replaced = None::<ReplacedLease>);
        let stays_original = self.is_original && is_repeated;
        mutant!(FirstStays, let stays_original = self.is_original);
        self.is_original = stays_original;
        self.former_ids.extend(std::mem::replace(&mut self.replaced, replaced).map(|before| before.lease_id));
        self.former_ids.retain(|id| *id != new && replaced.is_none_or(|it| it.lease_id != *id));
        self.limit_ids();
    }

    /// Whether an earlier acquire of the owner was answered with this lease id.
    pub fn has_former_id(&self, lease_id: LeaseId) -> bool {
        self.replaced.is_some_and(|replaced| replaced.lease_id == lease_id)
            || self.former_ids.contains(&lease_id)
    }

    /// An earlier call has extended the lease. If the latest one is given up, the lease must still last that long.
    pub(super) fn extend(&mut self, lease_id: LeaseId, ttl_ms: u64, stamp: Stamp) {
        // It keeps the lease id to return to: a late release with an older one would end it.
        self.replaced = self.replaced.map(|replaced| ReplacedLease { stamp, ttl_ms, ..replaced });
        mutant!(ExtendRevivesId, self.replaced = self.replaced.map(|it| ReplacedLease { lease_id, ..it }));
        // The id that was used last is dropped last.
        self.former_ids.sort_by_key(|id| *id == lease_id);
    }

    /// Forgets one of the calls before the replaced one. Returns whether it was known.
    pub(super) fn remove_former(&mut self, lease_id: LeaseId) -> bool {
        self.former_ids.extract_if(.., |id| *id == lease_id).count() > 0
    }

    /// Only one of the latest two calls is left.
    pub(super) fn remove_one_of_two(&mut self) {
        self.is_original = self.replaced.take().map_or(self.is_original, |replaced| replaced.is_original);
    }

    /// The replaced lease has expired, and so have all before it.
    pub(super) fn expire_replaced(&mut self) {
        self.remove_one_of_two();
        self.former_ids.clear();
    }

    /// Keeps only the id of the replaced lease, because the lock has too many stamps.
    pub(super) fn drop_stamp(&mut self) {
        self.former_ids.extend(self.replaced.take().map(|replaced| replaced.lease_id));
        self.limit_ids();
    }

    fn limit_ids(&mut self) {
        self.former_ids.drain(..self.former_ids.len().saturating_sub(FORMER_IDS_MAX));
    }
}
