//! [`Shares`]: the parts of a queue's limits that busy daemons have for themselves. Pure.
//!
//! Each share has a limiter of its own, so its holder meets no other daemon there. The queue's limiter counts
//! the whole size of each share. A holder never delivers more than that size.

use std::array;
use std::time::Duration;

use prost::Message;

use crate::consensus::register::{Ages, Attempt, StampKind};
use crate::node::operation::Stamp;
use crate::queue::QueueOptions;
use crate::runtime::mutant;
use crate::types::ids::LeaseId;
use crate::types::token::Token;

/// For how long after a renewal its holder may use a share.
pub const SHARE_TTL: Duration = Duration::from_secs(2);
/// Further daemons count in the limiter of the queue.
pub const SHARES_MAX: u8 = 64;
/// The first bytes of the lease ids that are counted in a share. The next byte is its number.
const LEASE_MARK: [u8; 3] = [0x5a, 0xa7, 0xe1];

/// Permits, and deliveries in one period. As a limit, 0 means none.
pub type Amount = [u32; 2];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Share {
    pub number: u8,
    pub holder: u64,
    /// The token of the last renewal.
    pub version: Token,
    /// `None` if the share is closed: it has expired, or its holder has left it.
    pub renewed: Option<Stamp>,
    pub size: Amount,
    /// These three are from the last [`ShareRequest`].
    pub need: Amount,
    pub limits: Amount,
    pub is_busy: bool,
}

#[derive(Clone, Debug)]
pub struct ShareRequest {
    pub holder: u64,
    pub need: Amount,
    /// The limits of the queue, as far as the holder knows.
    pub limits: Amount,
    /// The holder delivers many items. Otherwise it needs a share only because others leave no room.
    pub is_busy: bool,
    /// The version of its share, and how much of that it has used or may still use.
    pub kept: Option<(Token, Amount)>,
}

/// The limits for the limiter of a share.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Allowance {
    pub number: u8,
    pub version: Token,
    pub amount: Amount,
    /// It is less than the holder needs, so the queue's limiter has nothing to spare.
    pub is_short: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shares(pub Vec<Share>);

pub fn limits_of(options: &QueueOptions) -> Amount {
    [options.max_in_flight, options.rate_limit]
}

/// Makes a lease id name its share, so that an ack at any daemon finds the permit. 96 random bits remain.
pub fn mark_lease(lease_id: LeaseId, number: u8) -> LeaseId {
    let mut bytes = lease_id.to_bytes();
    bytes[..3].copy_from_slice(&LEASE_MARK);
    bytes[3] = number;
    LeaseId::from_bytes(bytes)
}

/// One of 2^24 random ids seems to name a share. Then the next check of the permits frees its permit.
pub fn share_of_lease(lease_id: LeaseId) -> Option<u8> {
    lease_id.to_bytes().strip_prefix(&LEASE_MARK).map(|rest| rest[0])
}

fn sum(numbers: impl Iterator<Item = u32>) -> u32 {
    numbers.fold(0, u32::saturating_add)
}

impl Share {
    pub fn is_open(&self) -> bool {
        self.renewed.is_some()
    }
}

impl Shares {
    fn open(&self) -> impl Iterator<Item = &Share> {
        self.0.iter().filter(|share| share.is_open())
    }

    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        self.0.iter().filter_map(|share| share.renewed)
    }

    pub fn size(&self) -> Amount {
        array::from_fn(|at| sum(self.0.iter().map(|share| share.size[at])))
    }

    /// Whether a busy daemon other than this holder has a share.
    pub fn has_busy(&self, except: Option<u64>) -> bool {
        self.open().any(|share| share.is_busy && Some(share.holder) != except)
    }

    /// A holder relies on the limits that it knows of until its next renewal. So a daemon that knows of higher
    /// ones must not use them yet.
    pub fn lowest(&self, limits: Amount) -> Amount {
        mutant!(HigherLimitUsed, return limits);
        array::from_fn(|at| {
            let of_holders = self.open().map(|share| share.limits[at]).filter(|limit| *limit > 0);
            of_holders.fold(limits[at], u32::min)
        })
    }

    pub fn close_expired(&mut self, ages: &Ages) {
        for share in &mut self.0 {
            share.renewed =
                share.renewed.filter(|stamp| !ages.has_expired(StampKind::Lease, *stamp, SHARE_TTL));
        }
    }

    pub fn close(&mut self, holder: u64) {
        self.0.iter_mut().filter(|share| share.holder == holder).for_each(|share| share.renewed = None);
    }

    /// Shrinks a closed share to what its limiter had counted after this version was closed.
    pub fn trim(&mut self, version: Token, used: Amount) {
        let is_it = |share: &&mut Share| {
            mutant!(TrimUnchecked, return true);
            share.version == version && !share.is_open()
        };
        for share in self.0.iter_mut().filter(is_it) {
            share.size = array::from_fn(|at| share.size[at].min(used[at]));
        }
        self.0.retain(|share| share.is_open() || share.size != [0, 0]);
    }

    /// Opens or renews the holder's share. `used` is what the queue's limiter has counted itself. `None` if
    /// all numbers are taken.
    pub fn renew(
        &mut self,
        request: &ShareRequest,
        used: Amount,
        attempt: &Attempt<'_>,
    ) -> Option<Allowance> {
        let old = self.remove_for(request.holder)?;
        let ShareRequest { holder, need, limits, is_busy, kept } = *request;
        let lowest = self.lowest(limits);
        let mut amount: Amount = array::from_fn(|at| self.part(at, lowest[at], used[at], need[at]));
        if (0..2).any(|at| limits[at] > 0 && amount[at] == 0) {
            amount = [0, 0];
        }
        // The holder learns only from the answer that it has less, so the share shrinks at the next renewal.
        let kept = kept.filter(|(version, _)| *version == old.version).map_or(old.size, |(_, kept)| kept);
        mutant!(ShareShrinksAtOnce, let kept = [0, 0]);
        let size = array::from_fn(|at| amount[at].max(kept[at].min(old.size[at])));
        let number = old.number;
        let version = attempt.token();
        let renewed = Some(attempt.stamp());
        self.0.push(Share { number, holder, version, renewed, size, need, limits, is_busy });
        let is_short = (0..2).any(|at| limits[at] > 0 && amount[at] < need[at]);
        Some(Allowance { number, version, amount, is_short })
    }

    /// The holder's own share, or else a closed one, or else a new one.
    fn remove_for(&mut self, holder: u64) -> Option<Share> {
        let own = self.0.iter().position(|share| share.holder == holder);
        if let Some(at) = own.or_else(|| self.0.iter().position(|share| !share.is_open())) {
            return Some(self.0.remove(at));
        }
        let number = (0..SHARES_MAX).find(|number| self.0.iter().all(|share| share.number != *number))?;
        Some(Share { number, ..Share::default() })
    }

    /// How much of one limit a holder gets beside these shares. Each holder has a right to an even part, if it
    /// needs that much.
    fn part(&self, at: usize, limit: u32, used: u32, need: u32) -> u32 {
        let holders = self.open().count() as u32 + 1;
        if limit < holders.max(2) {
            // Some holders would never get anything. In the queue's limiter they take turns.
            return 0;
        }
        let closed = sum(self.0.iter().filter(|share| !share.is_open()).map(|share| share.size[at]));
        let pool = limit.saturating_sub(used).saturating_sub(closed);
        let left = |of: &dyn Fn(&Share) -> u32| pool.saturating_sub(sum(self.open().map(of)));
        let even = (pool / holders).max(1);
        let unclaimed = left(&|share| share.size[at].max(share.need[at].min(even)));
        // Half of what no holder needs stays with the queue's limiter, for daemons without a share.
        let headroom = left(&|share| share.need[at]).saturating_sub(need) / (2 * holders);
        (need + headroom.min(need)).min(even.max(unclaimed)).min(left(&|share| share.size[at]))
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct StoredShare {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(fixed64, tag = "2")]
    holder: u64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(bool, tag = "4")]
    is_open: bool,
    /// The size, the need and the limits.
    #[prost(uint32, repeated, tag = "5")]
    amounts: Vec<u32>,
    #[prost(bool, tag = "6")]
    is_busy: bool,
}

impl StoredShare {
    pub fn of(share: &Share) -> Self {
        Self {
            number: share.number.into(),
            holder: share.holder,
            version: share.version.get(),
            is_open: share.is_open(),
            amounts: [share.size, share.need, share.limits].concat(),
            is_busy: share.is_busy,
        }
    }

    /// An open share takes the next stamp.
    pub fn load(&self, stamps: &mut impl Iterator<Item = Stamp>) -> Option<Share> {
        let (&[size, need, limits], []) = self.amounts.as_chunks::<2>() else { return None };
        Some(Share {
            number: self.number.try_into().ok()?,
            holder: self.holder,
            version: Token::new(self.version)?,
            renewed: if self.is_open { Some(stamps.next()?) } else { None },
            size,
            need,
            limits,
            is_busy: self.is_busy,
        })
    }
}
