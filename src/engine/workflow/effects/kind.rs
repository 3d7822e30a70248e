//! [`AckEffect`]: the kinds of effects, and how each is stored. Pure.

use std::time::Duration;

use bytes::Bytes;
use prost::{Enumeration, Message};

use crate::kv::{Precondition, Write};
use crate::queue::{ItemContent, NewItem};
use crate::types::duration::millis;
use crate::types::ids::{GroupName, ItemId, Key, QueueName};
use crate::types::ticket::Ticket;

/// Something that follows an ack. None has a condition, because it happens after the ack has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckEffect {
    /// Put an item, unless its id is known.
    Put(QueueName, NewItem),
    /// Set a key, with a TTL or without.
    Set(Key, Bytes, Option<Duration>),
    /// Add to a number, which starts at 0. Without a TTL the key keeps its own.
    Increment(Key, i64, Option<Duration>),
    /// Remove a key.
    Delete(Key),
}

/// What became of an [`AckEffect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectOutcome {
    /// It has happened.
    Applied,
    /// It is still to come.
    Pending,
    /// An increment had become impossible, or the id of a put was that of a removed item.
    LeftOut,
    /// Nothing was put, because the id was known.
    Duplicate,
}

/// The number under which an effect is stored. It never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
enum EffectKind {
    Put = 0,
    Set = 1,
    Increment = 2,
    Delete = 3,
}

/// An effect as a change of one register.
pub enum EffectStep<'a> {
    Put(&'a QueueName, ItemId, &'a NewItem),
    Write(&'a Key, Write),
}

impl AckEffect {
    /// An item without an id gets one from the ticket, so all daemons choose the same.
    pub(crate) fn step(&self, ticket: Ticket) -> EffectStep<'_> {
        let (key, write) = match self {
            Self::Put(queue, item) => {
                let unique = || ItemId::unique(ticket.plan ^ u128::from(ticket.step));
                return EffectStep::Put(queue, item.id.clone().unwrap_or_else(unique), item);
            }
            Self::Set(key, data, ttl) => {
                (key, Write::Set { data: data.clone(), ttl: *ttl, precondition: Precondition::None })
            }
            Self::Increment(key, delta, ttl) => {
                (key, Write::Increment { delta: *delta, initial: 0, ttl: *ttl })
            }
            Self::Delete(key) => (key, Write::Delete { version: None }),
        };
        EffectStep::Write(key, write)
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct StoredStep {
    #[prost(enumeration = "EffectKind", tag = "1")]
    kind: i32,
    /// The queue or the key.
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
    /// The priority or the increment.
    #[prost(sint64, tag = "4")]
    number: i64,
    /// The expiry of the item or the TTL of the key.
    #[prost(uint64, optional, tag = "5")]
    ttl_ms: Option<u64>,
    #[prost(string, optional, tag = "6")]
    id: Option<String>,
    #[prost(string, optional, tag = "7")]
    group: Option<String>,
    /// Keys and values in turn.
    #[prost(string, repeated, tag = "8")]
    attributes: Vec<String>,
    #[prost(uint64, tag = "9")]
    delay_ms: u64,
}

impl StoredStep {
    pub fn of(effect: &AckEffect) -> Self {
        let of_key = |kind: EffectKind, key: &Key, ttl: Option<Duration>| Self {
            kind: kind.into(),
            name: key.to_string(),
            ttl_ms: ttl.map(millis),
            ..Self::default()
        };
        match effect {
            AckEffect::Put(queue, NewItem { id, content, delay }) => Self {
                kind: EffectKind::Put.into(),
                name: queue.to_string(),
                data: content.payload.clone(),
                number: content.priority.into(),
                ttl_ms: content.expires_after.map(millis),
                id: id.as_ref().map(ItemId::to_string),
                group: content.group.as_ref().map(GroupName::to_string),
                attributes: content
                    .attributes
                    .iter()
                    .flat_map(|(key, value)| [key.clone(), value.clone()])
                    .collect(),
                delay_ms: millis(*delay),
            },
            AckEffect::Set(key, data, ttl) => {
                Self { data: data.clone(), ..of_key(EffectKind::Set, key, *ttl) }
            }
            AckEffect::Increment(key, delta, ttl) => {
                Self { number: *delta, ..of_key(EffectKind::Increment, key, *ttl) }
            }
            AckEffect::Delete(key) => of_key(EffectKind::Delete, key, None),
        }
    }

    /// `None` if it is damaged.
    pub fn load(self) -> Option<AckEffect> {
        let key = Key::parse(&self.name).ok();
        let ttl = self.ttl_ms.map(Duration::from_millis);
        Some(match EffectKind::try_from(self.kind).ok()? {
            EffectKind::Put => {
                let pair = |pair: &[String]| Some((pair.first()?.clone(), pair.get(1)?.clone()));
                let content = ItemContent {
                    payload: self.data,
                    attributes: self.attributes.chunks(2).map(pair).collect::<Option<_>>()?,
                    priority: self.number.try_into().ok()?,
                    expires_after: ttl,
                    group: self.group.as_deref().map(GroupName::parse).transpose().ok()?,
                };
                let id = self.id.as_deref().map(ItemId::parse).transpose().ok()?;
                AckEffect::Put(
                    QueueName::parse(&self.name).ok()?,
                    NewItem { id, content, delay: Duration::from_millis(self.delay_ms) },
                )
            }
            EffectKind::Set => AckEffect::Set(key?, self.data, ttl),
            EffectKind::Increment => AckEffect::Increment(key?, self.number, ttl),
            EffectKind::Delete => AckEffect::Delete(key?),
        })
    }
}
