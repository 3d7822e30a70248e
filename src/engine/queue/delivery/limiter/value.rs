//! The register that counts a queue's items in flight and its recent deliveries. Pure.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::consensus::register::stored::{self, StoredForm};
use crate::consensus::register::{Attempt, Kind, Publish, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::queue::{Leased, QueueOptions};
use crate::types::duration::millis;
use crate::types::ids::{ItemId, LeaseId};
use crate::types::kind::KIND_LIMITER;
use crate::types::limits;
use crate::types::token::Ballot;

/// Into how many parts the deliveries of one period are divided. Each part counts until its last delivery is
/// a period old, so at most one part of the rate goes unused.
const PARTS: u32 = 32;

pub struct LimiterKind;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimiterValue {
    /// The leases of the items in flight, and some that have ended.
    permits: Vec<Leased>,
    /// When the last permit was taken; `None` if there are none.
    since: Option<Stamp>,
    /// Numbers of deliveries, each with the stamp of the last one. The oldest come first.
    parts: Vec<(Stamp, u32)>,
    period: Duration,
}

#[derive(Clone, Debug)]
pub enum LimiterChange {
    /// Read the room under these settings.
    Get(QueueOptions),
    /// Count a delivery if there is room. Answers with the room before.
    Take(QueueOptions, Leased),
    /// Free the permits of leases that have ended.
    Free(Vec<Leased>),
}

#[derive(Clone, Debug, Default)]
pub struct LimiterRoom {
    /// How many items may be delivered now.
    pub items: u32,
    /// If the rate is used up: about how long it is.
    pub wait: Option<Duration>,
    /// Only in the answer to [`LimiterChange::Get`].
    pub permits: Vec<Leased>,
}

impl LimiterValue {
    /// Forgets the deliveries of earlier periods.
    fn room(&mut self, options: &QueueOptions, attempt: &Attempt<'_>) -> LimiterRoom {
        self.parts.retain(|(stamp, _)| !attempt.ages.is_older_than(*stamp, options.rate_period));
        let left = |limit: u32, used: u32| if limit == 0 { u32::MAX } else { limit.saturating_sub(used) };
        let by_rate =
            left(options.rate_limit, self.parts.iter().fold(0, |sum, (_, count)| count.saturating_add(sum)));
        let oldest = self.parts.first().filter(|_| by_rate == 0);
        LimiterRoom {
            items: by_rate.min(left(options.max_in_flight, self.permits.len() as u32)),
            wait: oldest.map(|(stamp, _)| attempt.ages.remaining(*stamp, options.rate_period)),
            permits: Vec::new(),
        }
    }

    fn take(&mut self, options: &QueueOptions, lease: &Leased, attempt: &Attempt<'_>) {
        if options.max_in_flight > 0 {
            self.permits.push(lease.clone());
            self.since = Some(Stamp { ordinal: u8::MAX, ..attempt.stamp() });
        }
        if options.rate_limit > 0 {
            let open = self.parts.pop_if(|(_, count)| *count < options.rate_limit.div_ceil(PARTS));
            self.parts.push((attempt.stamp(), open.map_or(1, |(_, count)| count + 1)));
            self.period = Duration::from_millis(millis(options.rate_period));
        }
    }
}

/// The stamps of the parts come first in the record.
#[derive(Clone, PartialEq, Message)]
struct StoredLimiter {
    /// The lease id, then the id of the item.
    #[prost(bytes = "vec", repeated, tag = "1")]
    permits: Vec<Vec<u8>>,
    #[prost(uint32, repeated, tag = "2")]
    parts: Vec<u32>,
    #[prost(uint64, tag = "3")]
    period_ms: u64,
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
        Some(LimiterValue {
            permits: self.permits.iter().map(permit).collect::<Option<_>>()?,
            since: form.stamp(self.parts.len() as u32),
            parts: (0..)
                .zip(self.parts)
                .map(|(at, count)| Some((form.stamp(at)?, count)))
                .collect::<Option<_>>()?,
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
            LimiterChange::Get(options) => {
                LimiterRoom { permits: old.permits.clone(), ..new.room(options, attempt) }
            }
            LimiterChange::Take(options, lease) => {
                let room = new.room(options, attempt);
                if room.items > 0 {
                    new.take(options, lease, attempt);
                }
                room
            }
            LimiterChange::Free(ended) => {
                new.permits.retain(|permit| !ended.contains(permit));
                new.since = new.since.filter(|_| !new.permits.is_empty());
                LimiterRoom::default()
            }
        };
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
        matches!(change, LimiterChange::Get(_))
    }

    fn stamps(value: &LimiterValue) -> Vec<(Stamp, Duration)> {
        value
            .parts
            .iter()
            .map(|(stamp, _)| (*stamp, value.period))
            .chain(value.since.map(|stamp| (stamp, limits::RECHECK_AFTER)))
            .collect()
    }

    fn is_guarded(value: &LimiterValue) -> bool {
        Self::is_listed(value)
    }

    fn weight(value: &LimiterValue) -> usize {
        value.permits.iter().map(|permit| size_of::<Leased>() + permit.id.as_str().len()).sum()
    }

    fn is_listed(value: &LimiterValue) -> bool {
        !value.permits.is_empty() || !value.parts.is_empty()
    }

    /// Consumers must be able to empty the queues of full nodes.
    fn adds(_: &LimiterValue, _: &LimiterValue) -> bool {
        false
    }

    fn publish(old: &LimiterValue, new: &LimiterValue) -> Publish {
        Publish { announce: new.permits.len() < old.permits.len(), wake: Vec::new() }
    }
}
