//! The register that counts a queue's items in flight and its recent deliveries. A queue has one, and each
//! of its [shares](super::shares) has one. Pure.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::shares::{
    Allowance, Amount, SHARE_TTL, ShareRequest, Shares, StoredShare, limits_of, share_of_lease,
};
use crate::consensus::register::stored::{self, StoredForm};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, Publish, StampKind, Verdict};
use crate::node::operation::{Record, Stamp, Urgency};
use crate::queue::{Leased, QueueOptions};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::{ItemId, LeaseId};
use crate::types::kind::KIND_LIMITER;
use crate::types::limits;
use crate::types::token::{Ballot, Token};

/// Into how many parts the deliveries of one period are divided. Each part counts until its last delivery is
/// a period old, so at most one part of the rate goes unused.
const PARTS: u32 = 32;

pub struct LimiterKind;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimiterValue {
    /// The leases of the items in flight, and some that have ended.
    permits: Vec<Leased>,
    /// When the last delivery or renewal was counted; `None` if there are neither permits nor shares.
    since: Option<Stamp>,
    /// Numbers of deliveries, each with the stamp of the last one. The oldest come first.
    parts: Vec<(Stamp, u32)>,
    period: Duration,
    shares: Shares,
}

#[derive(Clone, Debug)]
pub enum LimiterChange {
    /// Read the room under these settings.
    Get(QueueOptions),
    /// The same, but expired deliveries alone are no reason for a write: the next `Take` or sweep removes them.
    Poll(QueueOptions),
    /// Count a delivery if there is room. Answers with the room before.
    Take(QueueOptions, Leased),
    /// Free the permits of leases that have ended.
    Free(Vec<Leased>),
    /// Open or renew a share.
    Renew(QueueOptions, ShareRequest),
    /// Close the share of a holder that has stopped using it.
    Close { holder: u64 },
    /// Shrink a closed share to what its limiter has counted.
    Trim { version: Token, used: Amount },
}

#[derive(Clone, Debug, Default)]
pub struct LimiterRoom {
    /// How many items may be delivered now.
    pub items: u32,
    /// If the rate is used up, and no share can give any back: about how long it is.
    pub wait: Option<Duration>,
    /// What this register has counted, without its shares.
    pub used: Amount,
    /// Only in the answer to [`LimiterChange::Get`].
    pub permits: Vec<Leased>,
    /// Only in the answers to [`LimiterChange::Get`] and [`LimiterChange::Renew`].
    pub shares: Shares,
    /// Only in the answer to [`LimiterChange::Renew`].
    pub allowance: Option<Allowance>,
    /// Only in the answer to [`LimiterChange::Take`]: other daemons deliver items, too.
    pub is_contended: bool,
}

impl LimiterValue {
    /// Forgets the deliveries of earlier periods, and closes expired shares.
    fn room(&mut self, options: &QueueOptions, attempt: &Attempt<'_>) -> LimiterRoom {
        self.parts
            .retain(|(stamp, _)| !attempt.ages.has_expired(StampKind::Delay, *stamp, options.rate_period));
        self.shares.close_expired(attempt.ages);
        let deliveries = self.parts.iter().fold(0, |sum, (_, count)| count.saturating_add(sum));
        let used = [self.permits.len() as u32, deliveries];
        let shared = self.shares.size();
        mutant!(SharesUncounted, let shared = [0, 0]);
        let limits = self.shares.lowest(limits_of(options));
        let [by_permits, by_rate] = [0, 1].map(|at| match limits[at] {
            0 => u32::MAX,
            limit => limit.saturating_sub(used[at]).saturating_sub(shared[at]),
        });
        if by_permits.min(by_rate) == 0 {
            attempt.ages.note_wait();
        }
        let oldest = self.parts.first().filter(|_| by_rate == 0 && self.shares.0.is_empty());
        LimiterRoom {
            items: by_rate.min(by_permits),
            wait: oldest
                .map(|(stamp, _)| attempt.ages.remaining(StampKind::Delay, *stamp, options.rate_period)),
            used,
            ..LimiterRoom::default()
        }
    }

    fn take(&mut self, options: &QueueOptions, lease: &Leased, attempt: &Attempt<'_>) {
        if options.max_in_flight > 0 {
            self.permits.push(lease.clone());
        }
        if options.rate_limit > 0 {
            let open = self.parts.pop_if(|(_, count)| *count < options.rate_limit.div_ceil(PARTS));
            self.parts.push((attempt.stamp(), open.map_or(1, |(_, count)| count + 1)));
            self.period = Duration::from_millis(millis(options.rate_period));
            self.join_smallest_parts();
        }
        self.touch(attempt);
    }

    /// Under a limit that grows, as that of a share does, the number of parts would grow with it.
    fn join_smallest_parts(&mut self) {
        let pairs = (1..self.parts.len()).filter(|_| self.parts.len() > PARTS as usize);
        if let Some(at) = pairs.min_by_key(|at| self.parts[at - 1].1 + self.parts[*at].1) {
            let (_, earlier) = self.parts.remove(at - 1);
            self.parts[at - 1].1 += earlier;
        }
    }

    fn touch(&mut self, attempt: &Attempt<'_>) {
        self.since = Some(Stamp { ordinal: u8::MAX, ..attempt.stamp() });
    }

    fn is_contended(&self, attempt: &Attempt<'_>) -> bool {
        let last = self.since.or(self.parts.last().map(|(stamp, _)| *stamp));
        last.is_some_and(|stamp| stamp.ballot.proposer != attempt.ballot.proposer)
            || self.shares.has_busy(None)
    }
}

/// The stamps of the parts come first in the record, and those of the open shares last.
#[derive(Clone, PartialEq, Message)]
struct StoredLimiter {
    /// The lease id, then the id of the item.
    #[prost(bytes = "vec", repeated, tag = "1")]
    permits: Vec<Vec<u8>>,
    #[prost(uint32, repeated, tag = "2")]
    parts: Vec<u32>,
    #[prost(uint64, tag = "3")]
    period_ms: u64,
    #[prost(message, repeated, tag = "4")]
    shares: Vec<StoredShare>,
}

impl StoredLimiter {
    fn load(self, form: &StoredForm) -> Option<LimiterValue> {
        let permit = |bytes: &Vec<u8>| {
            let (lease_id, id) = bytes.split_first_chunk()?;
            Some(Leased {
                id: ItemId::parse(str::from_utf8(id).ok()?).ok()?,
                lease_id: LeaseId::from_bytes(*lease_id),
            })
        };
        let mut stamps = (0..).map_while(|at| form.stamp(at));
        let parts = self.parts.iter().map(|count| Some((stamps.next()?, *count))).collect::<Option<_>>()?;
        let since = stamps.next();
        Some(LimiterValue {
            permits: self.permits.iter().map(permit).collect::<Option<_>>()?,
            since,
            parts,
            shares: Shares(self.shares.iter().map(|share| share.load(&mut stamps)).collect::<Option<_>>()?),
            period: Duration::from_millis(self.period_ms),
        })
    }
}

impl Kind for LimiterKind {
    const LETTER: char = KIND_LIMITER;
    type Value = LimiterValue;
    type Change = LimiterChange;
    type Answer = LimiterRoom;

    fn apply(
        change: &LimiterChange,
        old: &LimiterValue,
        attempt: &Attempt<'_>,
    ) -> Verdict<LimiterValue, LimiterRoom> {
        let mut new = old.clone();
        let room = match change {
            LimiterChange::Get(options) | LimiterChange::Poll(options) => {
                let room = new.room(options, attempt);
                if matches!(change, LimiterChange::Poll(_)) && new.shares == old.shares {
                    new.parts.clone_from(&old.parts);
                }
                LimiterRoom { permits: old.permits.clone(), shares: new.shares.clone(), ..room }
            }
            LimiterChange::Take(options, lease) => {
                let room = new.room(options, attempt);
                if room.items > 0 {
                    new.take(options, lease, attempt);
                }
                LimiterRoom { is_contended: old.is_contended(attempt), ..room }
            }
            LimiterChange::Free(ended) => {
                new.permits.retain(|permit| !ended.contains(permit));
                LimiterRoom::default()
            }
            LimiterChange::Renew(options, request) => {
                let room = new.room(options, attempt);
                let allowance = new.shares.renew(request, room.used, attempt);
                new.touch(attempt);
                LimiterRoom { allowance, shares: new.shares.clone(), ..room }
            }
            LimiterChange::Close { holder } => {
                new.shares.close(*holder);
                LimiterRoom::default()
            }
            LimiterChange::Trim { version, used } => {
                new.shares.trim(*version, *used);
                LimiterRoom::default()
            }
        };
        new.since = new.since.filter(|_| !new.permits.is_empty() || !new.shares.0.is_empty());
        Verdict::of(old, new, room)
    }

    fn encode(value: &LimiterValue, _: Ballot) -> Bytes {
        stored::write(&StoredLimiter {
            permits: value
                .permits
                .iter()
                .map(|permit| [&permit.lease_id.to_bytes(), permit.id.as_str().as_bytes()].concat())
                .collect(),
            parts: value.parts.iter().map(|(_, count)| *count).collect(),
            period_ms: millis(value.period),
            shares: value.shares.0.iter().map(StoredShare::of).collect(),
        })
    }

    fn decode(record: &Record) -> Result<LimiterValue, String> {
        let what = "a queue's limiter";
        stored::read::<StoredLimiter>(record, what)?
            .unwrap_or_default()
            .load(&StoredForm::of(record))
            .ok_or_else(|| stored::damaged(what))
    }

    fn is_read(change: &LimiterChange) -> bool {
        matches!(change, LimiterChange::Get(_) | LimiterChange::Poll(_))
    }

    fn urgency(change: &LimiterChange) -> Urgency {
        if matches!(change, LimiterChange::Free(_)) { Urgency::Urgent } else { Urgency::Normal }
    }

    fn stamps(value: &LimiterValue) -> Vec<(Stamp, Duration)> {
        value
            .parts
            .iter()
            .map(|(stamp, _)| (*stamp, value.period))
            .chain(value.since.map(|stamp| (stamp, limits::RECHECK_AFTER)))
            .chain(value.shares.stamps().map(|stamp| (stamp, SHARE_TTL)))
            .collect()
    }

    fn is_guarded(value: &LimiterValue) -> bool {
        Self::is_listed(value)
    }

    fn is_listed(value: &LimiterValue) -> bool {
        !value.permits.is_empty() || !value.parts.is_empty() || !value.shares.0.is_empty()
    }

    /// Consumers must be able to empty the queues of full nodes.
    fn need(_: &str, _: &LimiterChange, _: &LimiterValue, _: &LimiterValue) -> MemoryNeed {
        MemoryNeed::Nothing
    }

    /// A permit of a share is of use to its holder alone, so other daemons are not woken for it.
    fn publish(old: &LimiterValue, new: &LimiterValue) -> Publish {
        let [before, after] = [old, new].map(|value| {
            let permits = value.permits.iter().filter(|permit| share_of_lease(permit.lease_id).is_none());
            let [shared_permits, shared_rate] = value.shares.size();
            (permits.count() as u32, shared_permits, shared_rate)
        });
        let announce = after.0 < before.0 || after.1 < before.1 || after.2 < before.2;
        Publish { announce, wake: Vec::new() }
    }
}
