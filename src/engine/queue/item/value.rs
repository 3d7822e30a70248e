//! The value that a register stores for one item of a queue. `stored` has its bytes.

use std::time::Duration;

use bytes::Bytes;
use ring::digest;

use crate::consensus::register::{Ages, StampKind};
use crate::node::operation::{ItemOrder, QueuePosition, Stamp};
use crate::queue::{ConsumerName, EffectSet, Ending, ItemContent, ItemState, ItemView, Trail};
use crate::types::ids::{GroupName, ItemId, LeaseId, ProposerId, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::limits;
use crate::types::ticket::Ticket;
use crate::types::token::Token;

/// About how many bytes an item has besides its texts and its payload.
pub(crate) const ITEM_BYTES: usize = 512;

/// The state of one id. The default is an id without an item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ItemValue {
    /// The item. It may be done.
    pub item: Option<Item>,
    /// For planned puts of this id, for an ack whose effects have not all happened, and for running exports.
    pub tickets: Vec<Ticket>,
    /// The first step of a put of several items into a group.
    pub draft: Option<Box<Draft>>,
    /// Set while the value has tickets or a draft, so that garbage collection finds it. A stored item may also have
    /// it because it is blocked or has to pass on its turn.
    pub waits_since: Option<Stamp>,
}

/// An item that is put into a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutItem {
    /// Payload, attributes, priority, expiry and group.
    pub content: ItemContent,
    /// Among items of one priority the lower order comes first.
    pub order: Token,
    /// The daemon that puts it.
    pub put_by: ProposerId,
    /// The time at that daemon, in milliseconds of Unix time.
    pub now_unix_ms: u64,
    /// The time until the item is ready.
    pub delay: Duration,
    /// Lease the item in the same step: a consumer at this daemon waits for it, and no other item comes first.
    pub lease: Option<NewLease>,
}

/// A lease that an item is about to get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLease {
    /// What the consumer needs to extend or settle the item.
    pub id: LeaseId,
    /// Counts from when the nodes store the lease.
    pub ttl: Duration,
    /// Shown to operators.
    pub consumer: ConsumerName,
}

/// An item that is stored, but not put yet. No client can see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The item.
    pub put: PutItem,
    /// The item keeps this as its entry in the group.
    pub entry: Token,
    /// The item before it in its call.
    pub after: Option<ItemId>,
}

/// Names the item that came before another one in its call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its id.
    pub id: ItemId,
    /// Tells it from a later item with this id; `None` if the entry is not known.
    pub entry: Option<Token>,
}

/// An item of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Whether it is ready, leased, done and so on.
    pub state: StoredState,
    /// Payload, attributes, priority and expiry. Once the item is done, only the priority is left.
    pub content: ItemContent,
    /// A token that the put drew. Among items of one priority the lower one comes first.
    pub order: Token,
    /// The daemon that put it. Together with `order` it identifies the put, because two daemons may
    /// draw the same token.
    pub put_by: ProposerId,
    /// When it was put, in milliseconds of Unix time by its daemon's clock. For display only.
    pub put_unix_ms: u64,
    /// How often a consumer received it.
    pub attempts: u32,
    /// The fencing token of the last lease; zero before the first.
    pub token: Token,
    /// The TTL of the latest extension, if the lease is longer because of an earlier promise.
    pub asked_ttl_ms: Option<u64>,
    /// The reason that the last nack gave, or why the item is dead. For display only.
    pub reason: String,
    /// When the item is removed if no consumer gets it; `None` for never. Lasts as long as its first delay
    /// and `expires_after` together.
    pub expiry: Option<Timer>,
    /// Whether it has the turn of its group.
    pub standing: Standing,
    /// It never gets the turn before this item.
    pub after: Option<Box<Link>>,
    /// Its content before its ack, while an export needs that.
    pub kept: Option<Box<ItemContent>>,
    /// What its ack left as the result.
    pub result: Option<Bytes>,
    /// How it ended. A stored item may lack this.
    pub ending: Ending,
    /// The effects of its ack that had become impossible.
    pub left_out: EffectSet,
    /// Its latest lease and failure.
    pub trail: Trail,
}

/// Where an item stands in its group. `entry` is new each time that the item enters the group, so a turn
/// that has ended never begins again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// It has no group, or has left it without a turn.
    #[default]
    Outside,
    /// It waits for the turn.
    Blocked {
        /// The token of the change that blocked it.
        entry: Token,
    },
    /// It has the turn, or had it when it finished.
    First {
        /// As while it was blocked.
        entry: Token,
        /// Takes the place of [`Item::order`] in the queue, so that groups take turns.
        place: Token,
    },
}

/// What an export keeps of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemBackup {
    /// The item. For one that is done, `remaining` is how long its id is still remembered.
    pub view: ItemView,
    /// As in [`Item::order`].
    pub order: Token,
}

/// The state of an item as it is stored. A delay or lease that has expired stays in the value until
/// the next change: see [`Item::state`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredState {
    /// The next consumer gets it.
    Ready,
    /// No consumer gets it until the delay has expired.
    Delayed(Timer),
    /// A consumer has it. The lease may have expired.
    Leased(LeaseId, Timer),
    /// It failed too often, and stays until it is redriven or purged.
    Dead,
    /// It was acked or purged. Its id is remembered until the timer has expired, if there is one.
    Done(Option<Timer>),
}

/// A delay or a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timer {
    /// It has expired when this stamp is older than the length.
    pub stamp: Stamp,
    /// In milliseconds.
    pub length_ms: u64,
}

impl Timer {
    /// How long it lasts.
    pub fn length(&self) -> Duration {
        Duration::from_millis(self.length_ms)
    }

    /// Whether it has expired.
    pub fn has_expired(&self, kind: StampKind, ages: &Ages) -> bool {
        ages.has_expired(kind, self.stamp, self.length())
    }

    /// About how long it still lasts.
    pub fn remaining(&self, kind: StampKind, ages: &Ages) -> Duration {
        ages.remaining(kind, self.stamp, self.length())
    }
}

impl StoredState {
    /// The timer of the state, if it has one.
    pub fn timer(&self) -> Option<&Timer> {
        match self {
            StoredState::Delayed(timer) | StoredState::Leased(_, timer) | StoredState::Done(Some(timer)) => {
                Some(timer)
            }
            StoredState::Ready | StoredState::Dead | StoredState::Done(None) => None,
        }
    }
}

impl Item {
    /// The state of the item now. If its delay or lease has expired, it is ready.
    pub fn state(&self, ages: &Ages) -> ItemState {
        match &self.state {
            _ if self.is_blocked() => ItemState::Blocked,
            StoredState::Ready => ItemState::Ready,
            StoredState::Delayed(timer) if !timer.has_expired(StampKind::Delay, ages) => ItemState::Delayed,
            StoredState::Leased(_, timer) if !timer.has_expired(StampKind::Lease, ages) => ItemState::Leased,
            StoredState::Delayed(_) | StoredState::Leased(..) => ItemState::Ready,
            StoredState::Dead => ItemState::Dead,
            StoredState::Done(_) => ItemState::Done,
        }
    }

    /// Its trail after a change that has found it ready. If it still has a lease then, that has expired.
    pub(super) fn trail_if_ready(&self) -> Trail {
        let has_expired = matches!(self.state, StoredState::Leased(..));
        Trail {
            expired_leases: self.trail.expired_leases.saturating_add(has_expired.into()),
            ..self.trail.clone()
        }
    }

    /// Whether it waits for the turn of its group.
    pub fn is_blocked(&self) -> bool {
        matches!(self.standing, Standing::Blocked { .. })
    }

    /// Whether it is done or dead.
    pub fn is_finished(&self) -> bool {
        matches!(self.state, StoredState::Done(_) | StoredState::Dead)
    }

    /// Whether it is done, although no consumer has acked it.
    pub fn is_discarded(&self) -> bool {
        !matches!(self.ending, Ending::Unknown | Ending::Acked)
    }

    /// The stamps in the value, with the age at which each has expired. That of the state comes
    /// first, because the nodes compute from it when the item is due.
    pub fn stamps(&self) -> Vec<(Stamp, Duration)> {
        let timers = self.state.timer().into_iter().chain(&self.expiry);
        let mut stamps: Vec<_> = timers.map(|timer| (timer.stamp, timer.length())).collect();
        // A put starts the delay and the expiry with the same stamp.
        stamps.dedup_by_key(|(stamp, _)| *stamp);
        stamps
    }

    /// The public part: everything but the lease id.
    pub fn view(&self, id: ItemId, ages: &Ages) -> ItemView {
        let state = self.state(ages);
        let remaining = self.state.timer().and_then(|timer| match state {
            ItemState::Delayed => Some(timer.remaining(StampKind::Delay, ages)),
            ItemState::Leased => Some(timer.remaining(StampKind::Lease, ages)),
            _ => None,
        });
        ItemView {
            id,
            state,
            content: self.content.clone(),
            attempts: self.attempts,
            put_unix_ms: self.put_unix_ms,
            remaining,
            token: self.token,
            reason: self.reason.clone(),
            trail: self.trail.clone(),
            result: self.result.clone(),
            ending: self.ending,
            has_pending_effects: false,
            left_out: self.left_out,
            expires_in: self.expiry.map(|expiry| expiry.remaining(StampKind::Ttl, ages)),
        }
    }

    /// Its position in the queue's index on the nodes.
    fn position(&self) -> QueuePosition {
        let (set, due) = match &self.state {
            StoredState::Ready => (IndexSet::Ready, Duration::ZERO),
            // To the nodes a length of zero means that there is no timer.
            StoredState::Delayed(timer) => (IndexSet::Delayed, timer.length().max(Duration::from_millis(1))),
            StoredState::Leased(_, timer) => (IndexSet::Leased, timer.length().max(Duration::from_millis(1))),
            StoredState::Dead => (IndexSet::Dead, Duration::ZERO),
            StoredState::Done(timer) => {
                (IndexSet::Done, timer.map_or(Duration::ZERO, |timer| timer.length()))
            }
        };
        let at = |token| QueuePosition { set, order: ItemOrder::new(self.content.priority, token), due };
        match (self.standing, &self.content.group) {
            (Standing::Blocked { .. }, Some(group)) => blocked_position(group, self.order),
            (Standing::First { place, .. }, _) => at(place),
            (Standing::Outside | Standing::Blocked { .. }, _) => at(self.order),
        }
    }
}

impl ItemValue {
    /// The public part of the item, if there is one.
    pub fn view(&self, id: ItemId, ages: &Ages) -> Option<ItemView> {
        let view = self.item.as_ref()?.view(id, ages);
        let has_pending_effects = view.state == ItemState::Done && self.has_commit();
        Some(ItemView { has_pending_effects, ..view })
    }

    /// Adds a ticket, unless the value has it.
    pub fn add_ticket(&mut self, ticket: Ticket) {
        if !self.tickets.contains(&ticket) {
            self.tickets.push(ticket);
        }
    }

    /// Whether some effects of an ack of this id are still to come.
    pub fn has_commit(&self) -> bool {
        self.tickets.iter().any(Ticket::is_commit)
    }

    /// The item, if it is not done.
    pub fn alive(&self) -> Option<&Item> {
        self.item.as_ref().filter(|item| !matches!(item.state, StoredState::Done(_)))
    }

    /// How the item ended, if it is done.
    pub fn ending(&self) -> Ending {
        self.item.as_ref().map_or(Ending::Unknown, |item| item.ending)
    }

    /// When the item is removed if no consumer gets it. Dead items stay, so that operators see them.
    pub fn expiry(&self) -> Option<&Timer> {
        let item = self.alive().filter(|item| item.state != StoredState::Dead)?;
        item.expiry.as_ref()
    }

    /// For how long the id of a done item is remembered.
    pub fn retention(&self) -> Duration {
        match &self.item {
            Some(Item { state: StoredState::Done(Some(timer)), .. }) => timer.length(),
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Its position in the index of its queue.
    pub fn position(&self) -> Option<QueuePosition> {
        let position = self.item.as_ref().map(Item::position);
        let order = position.map(|position| position.order).unwrap_or_default();
        if self.alive().is_none() && self.waits() {
            Some(QueuePosition { set: IndexSet::Hidden, order, due: Duration::ZERO })
        } else {
            position
        }
    }

    /// Whether it has tickets or a draft.
    pub fn waits(&self) -> bool {
        !self.tickets.is_empty() || self.draft.is_some()
    }

    /// The stamps of the item, then its own.
    pub fn stamps(&self) -> Vec<(Stamp, Duration)> {
        let mut stamps = self.item.as_ref().map_or_else(Vec::new, Item::stamps);
        let own = self.waits_since.filter(|own| stamps.iter().all(|(stamp, _)| stamp != own));
        stamps.extend(own.map(|stamp| (stamp, limits::RECHECK_AFTER)));
        stamps
    }

    /// Whether the item is leased under this id. The lease may have expired.
    pub fn has_lease(&self, lease_id: LeaseId) -> bool {
        matches!(self.item, Some(Item { state: StoredState::Leased(current, _), .. }) if current == lease_id)
    }

    /// Whether the item is done or dead, and all effects of its ack have happened.
    pub fn is_complete(&self) -> bool {
        self.item.as_ref().is_some_and(Item::is_finished) && !self.has_commit()
    }

    /// Where the item stands in its group.
    pub fn standing(&self) -> Standing {
        self.item.as_ref().map_or(Standing::Outside, |item| item.standing)
    }

    /// Whether it was stored without a reminder, and is in the index like a lease, so that a claim passes on its turn.
    pub fn must_pass_turn(&self) -> bool {
        matches!(self.standing(), Standing::First { .. }) && self.is_complete() && self.waits_since.is_some()
    }

    /// The group of the item, if that may need a new turn because of it.
    pub fn group_to_advance(&self) -> Option<&GroupName> {
        let item = self.item.as_ref()?;
        let group = item.content.group.as_ref()?;
        (item.is_blocked() || (item.is_finished() && item.standing != Standing::Outside)).then_some(group)
    }
}

/// The position of a blocked item. 72 bits of a digest keep the items of a group together, in their order.
pub(crate) fn blocked_position(group: &GroupName, order: Token) -> QueuePosition {
    let digest = digest::digest(&digest::SHA256, group.as_str().as_bytes());
    let bits = u128::from_be_bytes(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
    QueuePosition {
        set: IndexSet::Blocked,
        order: ItemOrder::new(bits as i32, order),
        due: Duration::from_millis((bits >> 88) as u64),
    }
}

/// The name of the register that stores an item.
pub(crate) fn name_of(queue: &QueueName, id: &ItemId) -> String {
    format!("{queue}{}{id}", QueuePosition::SEPARATOR)
}

/// The queue and the id that a register's name consists of.
pub(crate) fn split(name: &str) -> Option<(&str, &str)> {
    name.split_once(QueuePosition::SEPARATOR)
}

/// The reverse of [`ItemOrder::new`]: priority and order. `None` if the token is out of range.
pub(crate) fn parse_order(bytes: ItemOrder) -> Option<(i32, Token)> {
    let (biased, order) = bytes.0.split_first_chunk::<4>()?;
    let order = order.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    Some(((u32::from_be_bytes(*biased) ^ (1 << 31)).cast_signed(), Token::new(order)?))
}

/// The order and the id of an item, from its name in the index.
pub(crate) fn parse_member(member: &str) -> Option<(Token, ItemId)> {
    let (order, id) = member.split_at_checked(ItemOrder::TEXT_LENGTH)?;
    let order = Token::new(u64::from_str_radix(order.get(8..)?, 16).ok()?)?;
    Some((order, ItemId::parse(id).ok()?))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::change::ItemKind;
    use super::*;
    use crate::consensus::register::stored::record_of;
    use crate::node::operation::Record;
    use crate::types::token::Ballot;

    #[test]
    fn members_sort_by_priority_then_order() {
        let token = |token| Token::new(token).unwrap();
        let member = |priority, order, id| ItemOrder::new(priority, order).member(id);
        let last = token((1 << 53) - 1);
        let mut members = vec![
            member(i32::MIN, last, "z"),
            member(-1, token(0), "y"),
            member(-1, token(1), "x"),
            member(0, token(1 << 40), "w"),
            member(0, token((1 << 40) + 1), "v"),
            member(7, token(3), "u"),
            member(i32::MAX, token(2), "t"),
        ];
        assert!(members.is_sorted(), "{members:?}");
        for (member, id) in members.drain(..).zip(["z", "y", "x", "w", "v", "u", "t"]) {
            assert_eq!(parse_member(&member).map(|(_, id)| id.as_str().to_owned()), Some(id.to_owned()));
        }
        assert_eq!(parse_member(&member(0, last, "a")).map(|(order, _)| order), Some(last));
        for bad in ["", "0", &"g".repeat(30), &"0".repeat(22)] {
            assert_eq!(parse_member(bad), None, "{bad}");
        }
    }

    #[test]
    fn encoded_values_decode_unchanged() {
        let ballot = Ballot { token: Token::new(9).unwrap(), proposer: ProposerId(3) };
        let timer = |ordinal| Timer { stamp: Stamp { ballot, ordinal }, length_ms: 5 };
        let lease = LeaseId::from_bytes([7; 16]);
        for state in [
            StoredState::Ready,
            StoredState::Delayed(timer(1)),
            StoredState::Leased(lease, timer(1)),
            StoredState::Dead,
            StoredState::Done(None),
            StoredState::Done(Some(timer(1))),
        ] {
            let item = Item {
                state,
                content: ItemContent {
                    payload: Bytes::from_static(b"\x00\xff"),
                    attributes: vec![("a".into(), "b".into())],
                    priority: -3,
                    expires_after: Some(Duration::from_millis(4)),
                    group: None,
                },
                order: ballot.token,
                put_by: ballot.proposer,
                put_unix_ms: 1,
                attempts: 2,
                token: ballot.token,
                reason: "r".into(),
                expiry: Some(timer(2)),
                result: None,
                ending: Ending::Cancelled,
                left_out: EffectSet(5),
                asked_ttl_ms: None,
                standing: Default::default(),
                after: None,
                kept: None,
                trail: Default::default(),
            };
            let value = ItemValue { item: Some(item), ..Default::default() };
            let record = record_of::<ItemKind>(ballot, &value);
            assert_eq!(ItemValue::decode(&record), Ok(value));
            let damaged =
                |value: &'static [u8]| ItemValue::decode(&Record { value: value.into(), ..record.clone() });
            assert_eq!(damaged(b""), Ok(ItemValue::default()));
            assert!(damaged(b"\x02").unwrap_err().contains("version 2"));
            assert!(
                damaged(b"\x03\x02\x08\x02").unwrap_err().contains("out of range"),
                "a lease without a timer"
            );
        }
    }
}
