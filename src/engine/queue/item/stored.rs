//! The bytes of an [`ItemValue`]. Priority and order of an item are not in its value:
//! the record has them for the index.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::{Draft, Item, ItemValue, Link, PutItem, Standing, StoredState, Timer, parse_order};
use crate::consensus::register::stored::{self, StoredForm};
use crate::node::operation::Record;
use crate::queue::{EffectSet, Ending, ItemContent, Trail};
use crate::types::duration::millis;
use crate::types::ids::{Attributes, GroupName, ItemId, LeaseId, ProposerId};
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};

/// The state of a value that has only tickets or a draft.
const ABSENT: u32 = 5;
const ENDINGS: [Ending; 6] =
    [Ending::Unknown, Ending::Acked, Ending::Cancelled, Ending::Purged, Ending::Expired, Ending::Removed];

#[derive(Clone, PartialEq, Message)]
struct StoredItem {
    /// 0 ready, 1 delayed, 2 leased, 3 dead, 4 done, or [`ABSENT`].
    #[prost(uint32, tag = "1")]
    state: u32,
    #[prost(message, optional, tag = "2")]
    timer: Option<StoredTimer>,
    #[prost(bytes = "bytes", tag = "3")]
    lease_id: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    payload: Bytes,
    /// Keys and values in turn.
    #[prost(string, repeated, tag = "5")]
    attributes: Vec<String>,
    #[prost(fixed64, tag = "6")]
    put_by: u64,
    /// How much later than its order says the item was put, in milliseconds.
    #[prost(sint64, tag = "7")]
    put_after_ms: i64,
    #[prost(uint32, tag = "8")]
    attempts: u32,
    #[prost(sint64, tag = "9")]
    token: i64,
    #[prost(string, tag = "10")]
    reason: String,
    #[prost(message, optional, tag = "11")]
    expiry: Option<StoredTimer>,
    #[prost(uint64, tag = "12")]
    expires_after_ms: u64,
    #[prost(message, optional, boxed, tag = "13")]
    group: Option<Box<StoredMember>>,
    #[prost(bytes = "bytes", optional, tag = "14")]
    result: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "15")]
    tickets: Bytes,
    #[prost(uint32, optional, tag = "16")]
    waits_since: Option<u32>,
    /// It was cancelled or purged. Only read: `ending` has replaced it.
    #[prost(bool, tag = "17")]
    is_purged: bool,
    /// A position in [`ENDINGS`].
    #[prost(uint32, tag = "18")]
    ending: u32,
    #[prost(uint32, tag = "19")]
    left_out: u32,
    #[prost(message, optional, boxed, tag = "20")]
    draft: Option<Box<StoredDraft>>,
    /// May be absent. The lease then keeps its longer TTL.
    #[prost(uint64, optional, tag = "21")]
    asked_ttl_ms: Option<u64>,
    /// From here on, the [`Trail`]. Its times count from the put, in milliseconds.
    #[prost(string, optional, tag = "22")]
    consumer: Option<String>,
    #[prost(sint64, optional, tag = "23")]
    leased_after_ms: Option<i64>,
    #[prost(string, optional, tag = "24")]
    details: Option<String>,
    #[prost(sint64, optional, tag = "25")]
    failed_after_ms: Option<i64>,
    #[prost(uint32, tag = "26")]
    expired_leases: u32,
    #[prost(message, optional, boxed, tag = "27")]
    kept: Option<Box<StoredContent>>,
}

/// The content that an item loses when it is done.
#[derive(Clone, PartialEq, Message)]
struct StoredContent {
    #[prost(bytes = "bytes", tag = "1")]
    payload: Bytes,
    /// Keys and values in turn.
    #[prost(string, repeated, tag = "2")]
    attributes: Vec<String>,
    #[prost(uint64, optional, tag = "3")]
    expires_after_ms: Option<u64>,
}

impl StoredContent {
    fn of(content: &ItemContent) -> Box<Self> {
        Box::new(Self {
            payload: content.payload.clone(),
            attributes: in_turn(&content.attributes),
            expires_after_ms: content.expires_after.map(millis),
        })
    }

    fn load(self, rest: &ItemContent) -> Option<Box<ItemContent>> {
        Some(Box::new(ItemContent {
            payload: self.payload,
            attributes: in_pairs(&self.attributes)?,
            expires_after: self.expires_after_ms.map(Duration::from_millis),
            ..rest.clone()
        }))
    }
}

#[derive(Clone, PartialEq, Message)]
struct StoredDraft {
    /// With the entry, and the item before it.
    #[prost(message, optional, tag = "1")]
    member: Option<StoredMember>,
    #[prost(bytes = "bytes", tag = "2")]
    payload: Bytes,
    /// Keys and values in turn.
    #[prost(string, repeated, tag = "3")]
    attributes: Vec<String>,
    #[prost(uint64, optional, tag = "4")]
    expires_after_ms: Option<u64>,
    #[prost(uint64, tag = "5")]
    delay_ms: u64,
    #[prost(fixed64, tag = "6")]
    put_by: u64,
    #[prost(uint64, tag = "7")]
    put_unix_ms: u64,
}

impl StoredDraft {
    fn of(Draft { put, entry, after }: &Draft) -> Box<Self> {
        let member = put.content.group.as_ref().map(|group| StoredMember {
            group: group.to_string(),
            priority: put.content.priority,
            order: put.order.get(),
            entry: Some(entry.get()),
            after: after.as_ref().map(ItemId::to_string),
            ..StoredMember::default()
        });
        Box::new(Self {
            member,
            payload: put.content.payload.clone(),
            attributes: in_turn(&put.content.attributes),
            expires_after_ms: put.content.expires_after.map(millis),
            delay_ms: millis(put.delay),
            put_by: put.put_by.0,
            put_unix_ms: put.now_unix_ms,
        })
    }

    fn load(self) -> Option<Box<Draft>> {
        let member = self.member?;
        let content = ItemContent {
            payload: self.payload,
            attributes: in_pairs(&self.attributes)?,
            priority: member.priority,
            expires_after: self.expires_after_ms.map(Duration::from_millis),
            group: Some(GroupName::parse(&member.group).ok()?),
        };
        let put = PutItem {
            content,
            order: Token::new(member.order)?,
            put_by: ProposerId(self.put_by),
            now_unix_ms: self.put_unix_ms,
            delay: Duration::from_millis(self.delay_ms),
            lease: None,
        };
        Some(Box::new(Draft {
            put,
            entry: Token::new(member.entry?)?,
            after: member.link().map(|link| link.id),
        }))
    }
}

fn in_turn(attributes: &Attributes) -> Vec<String> {
    attributes.iter().flat_map(|(key, value)| [key.clone(), value.clone()]).collect()
}

fn in_pairs(texts: &[String]) -> Option<Attributes> {
    texts.chunks(2).map(|pair| Some((pair.first()?.clone(), pair.get(1)?.clone()))).collect()
}

/// An item of a group. Its position in the index does not always show its priority and order.
#[derive(Clone, PartialEq, Message)]
struct StoredMember {
    #[prost(string, tag = "1")]
    group: String,
    #[prost(sint32, tag = "2")]
    priority: i32,
    #[prost(uint64, tag = "3")]
    order: u64,
    #[prost(uint64, optional, tag = "4")]
    entry: Option<u64>,
    #[prost(bool, tag = "5")]
    is_first: bool,
    #[prost(string, optional, tag = "6")]
    after: Option<String>,
    #[prost(uint64, optional, tag = "7")]
    after_entry: Option<u64>,
}

impl StoredMember {
    fn of(item: &Item) -> Option<Box<Self>> {
        let group = item.content.group.as_ref()?.to_string();
        let (entry, is_first) = match item.standing {
            Standing::Outside => (None, false),
            Standing::Blocked { entry } => (Some(entry.get()), false),
            Standing::First { entry, .. } => (Some(entry.get()), true),
        };
        Some(Box::new(Self {
            group,
            priority: item.content.priority,
            order: item.order.get(),
            entry,
            is_first,
            after: item.after.as_ref().map(|link| link.id.to_string()),
            after_entry: item.after.as_ref().and_then(|link| Some(link.entry?.get())),
        }))
    }

    fn link(&self) -> Option<Link> {
        Some(Link {
            id: ItemId::parse(self.after.as_ref()?).ok()?,
            entry: self.after_entry.and_then(Token::new),
        })
    }

    fn standing(&self, place: Token) -> Option<Standing> {
        Some(match self.entry.map(Token::new) {
            None => Standing::Outside,
            Some(entry) if self.is_first => Standing::First { entry: entry?, place },
            Some(entry) => Standing::Blocked { entry: entry? },
        })
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredTimer {
    #[prost(uint32, tag = "1")]
    stamp: u32,
    #[prost(uint64, tag = "2")]
    length_ms: u64,
}

impl ItemValue {
    /// The stored bytes, for a value that is made under this ballot.
    pub(super) fn encode(&self, vid: Ballot) -> Bytes {
        let form = StoredForm::new(vid, self.stamps().into_iter().map(|(stamp, _)| stamp));
        let tickets = Ticket::encode_all(&self.tickets);
        let waits_since = self.waits_since.map(|stamp| form.position(stamp));
        let draft = self.draft.as_deref().map(StoredDraft::of);
        let item = match &self.item {
            Some(item) => item,
            None if !self.waits() => return Bytes::new(),
            None => {
                return stored::write(&StoredItem {
                    state: ABSENT,
                    tickets,
                    waits_since,
                    draft,
                    ..StoredItem::default()
                });
            }
        };
        let timer =
            |timer: &Timer| StoredTimer { stamp: form.position(timer.stamp), length_ms: timer.length_ms };
        let (state, lease_id) = match &item.state {
            StoredState::Ready => (0, Bytes::new()),
            StoredState::Delayed(_) => (1, Bytes::new()),
            StoredState::Leased(lease_id, _) => (2, Bytes::copy_from_slice(&lease_id.to_bytes())),
            StoredState::Dead => (3, Bytes::new()),
            StoredState::Done(_) => (4, Bytes::new()),
        };
        let since_put = |unix_ms: u64| unix_ms.wrapping_sub(item.put_unix_ms).cast_signed();
        stored::write(&StoredItem {
            state,
            timer: item.state.timer().map(timer),
            lease_id,
            payload: item.content.payload.clone(),
            attributes: in_turn(&item.content.attributes),
            put_by: item.put_by.0,
            put_after_ms: item.put_unix_ms.cast_signed().wrapping_sub(item.order.unix_ms().cast_signed()),
            attempts: item.attempts,
            token: form.distance(item.token),
            asked_ttl_ms: item.asked_ttl_ms,
            reason: item.reason.clone(),
            consumer: item.trail.consumer.as_deref().map(str::to_owned),
            leased_after_ms: item.trail.lease_unix_ms.map(since_put),
            details: item.trail.details.as_deref().map(str::to_owned),
            failed_after_ms: item.trail.failure_unix_ms.map(since_put),
            expired_leases: item.trail.expired_leases,
            expiry: item.expiry.as_ref().map(timer),
            expires_after_ms: item.content.expires_after.map_or(0, millis),
            group: StoredMember::of(item),
            kept: item.kept.as_deref().map(StoredContent::of),
            result: item.result.clone(),
            is_purged: false,
            ending: ENDINGS.iter().position(|ending| *ending == item.ending).unwrap_or_default() as u32,
            left_out: item.left_out.0,
            tickets,
            waits_since,
            draft,
        })
    }

    /// Reads the value in a record.
    pub(super) fn decode(record: &Record) -> Result<Self, String> {
        let what = "an item";
        match stored::read::<StoredItem>(record, what)? {
            None => Ok(Self::default()),
            Some(item) => item.load_value(record).ok_or_else(|| stored::damaged(what)),
        }
    }
}

impl StoredItem {
    /// `None` if the value is damaged.
    fn load_value(mut self, record: &Record) -> Option<ItemValue> {
        let tickets = Ticket::decode_all(&self.tickets)?;
        let waits_since = match self.waits_since {
            None => None,
            Some(position) => Some(StoredForm::of(record).stamp(position)?),
        };
        let draft = match self.draft.take() {
            None => None,
            Some(draft) => Some(draft.load()?),
        };
        let item = if self.state == ABSENT { None } else { Some(self.load(record)?) };
        Some(ItemValue { item, tickets, draft, waits_since })
    }

    fn load(self, record: &Record) -> Option<Item> {
        let form = StoredForm::of(record);
        let load =
            |timer: StoredTimer| Some(Timer { stamp: form.stamp(timer.stamp)?, length_ms: timer.length_ms });
        let timer = self.timer.map(load);
        let state = match (self.state, timer) {
            (0, None) => StoredState::Ready,
            (1, Some(timer)) => StoredState::Delayed(timer?),
            (2, Some(timer)) => {
                StoredState::Leased(LeaseId::from_bytes(self.lease_id.as_ref().try_into().ok()?), timer?)
            }
            (3, None) => StoredState::Dead,
            (4, None) => StoredState::Done(None),
            (4, Some(timer)) => StoredState::Done(Some(timer?)),
            _ => return None,
        };
        let (priority, place) = parse_order(record.place.as_ref()?.order)?;
        let after = self.group.as_ref().and_then(|member| member.link()).map(Box::new);
        let (group, priority, order, standing) = match self.group {
            None => (None, priority, place, Standing::Outside),
            Some(member) => (
                Some(GroupName::parse(&member.group).ok()?),
                member.priority,
                Token::new(member.order)?,
                member.standing(place)?,
            ),
        };
        let ending = match ENDINGS.get(self.ending as usize).copied().unwrap_or_default() {
            // No consumer can have acked an item without an attempt.
            Ending::Unknown if self.state == 4 && (self.is_purged || self.attempts == 0) => Ending::Removed,
            ending => ending,
        };
        let expiry = match self.expiry {
            None => None,
            Some(timer) => Some(load(timer)?),
        };
        let content = ItemContent {
            payload: self.payload,
            group,
            attributes: in_pairs(&self.attributes)?,
            priority,
            expires_after: expiry.map(|_| Duration::from_millis(self.expires_after_ms)),
        };
        let kept = match self.kept {
            None => None,
            Some(kept) => Some(kept.load(&content)?),
        };
        let put_unix_ms = order.unix_ms().wrapping_add_signed(self.put_after_ms);
        let trail = Trail {
            consumer: self.consumer.map(Into::into),
            lease_unix_ms: self.leased_after_ms.map(|after| put_unix_ms.wrapping_add_signed(after)),
            details: self.details.map(Into::into),
            failure_unix_ms: self.failed_after_ms.map(|after| put_unix_ms.wrapping_add_signed(after)),
            expired_leases: self.expired_leases,
        };
        Some(Item {
            state,
            content,
            order,
            put_by: ProposerId(self.put_by),
            put_unix_ms,
            trail,
            attempts: self.attempts,
            token: form.token(self.token)?,
            asked_ttl_ms: self.asked_ttl_ms,
            reason: self.reason,
            standing,
            after,
            kept,
            result: self.result,
            ending,
            left_out: EffectSet(self.left_out),
            expiry,
        })
    }
}
