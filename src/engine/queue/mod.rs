//! Queues: each item is leased to one consumer at a time, until it is acked.
//!
//! **Which consumer gets the next item?** The one that has waited longest at its daemon.
//! `delivery/dispatcher.rs` assigns items to waiters, in the function `start_leasing`. Items come by
//! priority, then in the order of their puts.
//!
//! Every item is a register of its own. Each folder uses only those before it:
//!
//! * [`item`]: what a register stores for one item, and how that changes.
//! * `exports`: the exports that are running.
//! * [`settings`]: the settings of a queue, and their cache.
//! * `index`: what the nodes' indexes say about a queue.
//! * `group`: which item of a group has the turn.
//! * `waiting`: the calls that wait for items, and what this daemon knows of their queues.
//! * `heads`: unblocks the item that has the turn.
//! * `limiter`: counts deliveries against the limits of a queue.
//! * `delivery`: brings items to the calls that wait for them.
//! * `calls`: [`Queues`], the interface for callers.
//!
//! This file has the requests and answers of that interface.

mod calls;
mod cursor;
mod delivery;
mod error;
pub(crate) mod exports;
mod group;
pub(crate) mod heads;
mod index;
pub mod item;
mod limiter;
pub mod settings;
mod waiting;

use std::time::Duration;

use bytes::Bytes;

use crate::runtime::Moment;
use crate::types::ids::{Attributes, GroupName, ItemId, LeaseId, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::limits;
use crate::types::memory::MemoryBudget;
use crate::types::token::Token;

pub use calls::largest::LargestQueues;
pub use calls::queues::Queues;
pub(crate) use delivery::{Dispatchers, QueueHint};
pub use error::QueueError;
pub use group::value::GroupKind;
pub use item::value::ItemBackup;
pub use item::{ConsumerName, Trail};
pub use settings::value::{QueueOptions, QueueOptionsPatch};

pub use cursor::ItemCursor;

/// The settings of all queues at this daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueServiceSettings {
    /// How long a round is retried without a quorum.
    pub patience: Duration,
    /// About how often the daemon claims items for its waiters if nothing was announced.
    pub poll_interval: Duration,
    /// The most bytes of payloads that may be written at a time.
    pub writes_bytes_max: usize,
    /// The most calls of this daemon that may wait for items of one queue.
    pub waiters_per_name_max: usize,
    /// The longest lease that this daemon grants.
    pub ttl_max: Duration,
}

impl Default for QueueServiceSettings {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(3),
            poll_interval: Duration::from_secs(2),
            writes_bytes_max: MemoryBudget::MAX.writes(),
            waiters_per_name_max: limits::WAITERS_PER_NAME_MAX,
            ttl_max: limits::TTL_MAX,
        }
    }
}

/// The part of an item that its producer chooses. Consumers and operators get it unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ItemContent {
    /// The work to do. Empty once the item is done.
    pub payload: Bytes,
    /// Labels for consumers and operators. Empty once the item is done.
    pub attributes: Attributes,
    /// Items with a lower priority come first.
    pub priority: i32,
    /// The item is removed if no consumer gets it within this time after it became ready; `None` for
    /// never. The nodes store whole milliseconds.
    pub expires_after: Option<Duration>,
    /// The items of a group are delivered in the order of their puts, one at a time.
    pub group: Option<GroupName>,
}

impl ItemContent {
    /// The length of payload and attributes, which an item loses when it is done.
    pub(crate) fn bytes(&self) -> usize {
        self.payload.len() + self.attributes.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }
}

/// An item to put into a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewItem {
    /// Putting the same id twice puts one item. `None` draws a new id.
    pub id: Option<ItemId>,
    /// Payload, attributes, priority and expiry.
    pub content: ItemContent,
    /// The time until the item is ready.
    pub delay: Duration,
}

/// The result of a put. The item is in the queue, or was there before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The id of the item.
    pub id: ItemId,
    /// Nothing was put, because the id was known: the item is in the queue, or was done recently.
    pub duplicate: bool,
    /// How that item ended, if it is done.
    pub ending: Ending,
}

/// A request for items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReserveRequest {
    /// The queue.
    pub queue: QueueName,
    /// The most items to lease, at least one.
    pub max_items: usize,
    /// The length of the leases; `None` for the default of the queue.
    pub lease_ttl: Option<Duration>,
    /// How long to wait for the first item.
    pub wait: Duration,
    /// The name of the consumer, for people.
    pub consumer: ConsumerName,
}

/// An item that is leased to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reserved {
    /// The id of the item.
    pub id: ItemId,
    /// Payload, attributes and priority.
    pub content: ItemContent,
    /// How often the item has been leased, including this time.
    pub attempt: u32,
    /// When the item was put, in milliseconds of Unix time by the clock of the producer's daemon.
    pub put_unix_ms: u64,
    /// Proves that a request comes from the holder of the lease. A secret.
    pub lease_id: LeaseId,
    /// The fencing token, higher than that of every earlier lease of the item.
    pub token: Token,
    /// The length of the lease.
    pub ttl: Duration,
    /// The lease is valid until this moment of the daemon's clock.
    pub valid_until: Moment,
    /// As in [`Trail`].
    pub expired_leases: u32,
}

/// Identifies a lease of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leased {
    /// The item.
    pub id: ItemId,
    /// The lease id that the consumer received.
    pub lease_id: LeaseId,
}

/// A request to give an item back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nack {
    /// The lease to end.
    pub lease: Leased,
    /// The time until the item is ready again; `None` for the back-off of the queue.
    pub delay: Option<Duration>,
    /// Kept with the item, to show to operators.
    pub reason: String,
    /// The consumer could not work on the item, so this delivery does not count as an attempt.
    pub without_attempt: bool,
    /// The item can never succeed. This overrides `delay` and `without_attempt`.
    pub is_dead: bool,
    /// From [`Trail::details_of`].
    pub details: Option<std::sync::Arc<str>>,
}

/// The result of an ack or a nack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// It succeeded.
    Done,
    /// The nack succeeded. It was the last attempt, so the item is dead now.
    Buried,
    /// The lease no longer holds the item: it was given back, or another consumer has leased the
    /// item since.
    LeaseLost,
    /// The item is done. This is also the answer to a repeated ack.
    AlreadyDone(Ending),
    /// The item was never put, or it is done and no longer remembered.
    NoSuchItem,
}

/// How a done item ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ending {
    /// It is not done, or its ending was not stored. It may have been acked then.
    #[default]
    Unknown,
    /// A consumer acked it.
    Acked,
    /// It was removed by its id.
    Cancelled,
    /// It was removed with all items of its state, or of its queue.
    Purged,
    /// No consumer got it in time.
    Expired,
    /// It was removed without an ack, and the cause was not stored.
    Removed,
}

/// Positions of effects, one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectSet(pub u32);

impl EffectSet {
    /// The same with one more.
    pub fn with(self, position: u8) -> Self {
        Self(self.0 | 1u32.unbounded_shl(position.into()))
    }

    /// Whether it has this one.
    pub fn contains(self, position: u8) -> bool {
        self.with(position) == self
    }

    /// The positions, the lowest first.
    pub fn positions(self) -> impl Iterator<Item = u8> {
        (0..32).filter(move |position| self.contains(*position))
    }
}

/// The result of extending a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extended {
    /// The lease was extended.
    Until {
        /// The new length of the lease.
        ttl: Duration,
        /// The lease is valid until this moment of the daemon's clock.
        valid_until: Moment,
    },
    /// The lease is lost. Never [`Settled::Done`] or [`Settled::Buried`].
    Lost(Settled),
}

/// A request for a stream of items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumeRequest {
    /// The queue.
    pub queue: QueueName,
    /// The most items that the consumer may have without acking or nacking them.
    pub max_in_flight: usize,
    /// The length of the leases; `None` for the default of the queue.
    pub lease_ttl: Option<Duration>,
    /// The client extends the leases by calls. Otherwise the daemon does, while the stream is open.
    pub client_extends: bool,
    /// The name of the consumer, for people.
    pub consumer: ConsumerName,
}

/// A message from the consumer on its stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumeCommand {
    /// The item is done.
    Ack(Leased),
    /// The consumer gives the item back.
    Nack(Nack),
    /// Commands of one message. The stream takes all of them before it asks for more items, or ends.
    Batch(Vec<ConsumeCommand>),
}

/// A message to the consumer on its stream.
#[derive(Debug)]
pub enum ConsumeEvent {
    /// An item that is leased to the consumer.
    Item(Reserved),
    /// The answer to an ack or a nack.
    Settled {
        /// The lease that the consumer named.
        lease: Leased,
        /// Whether that succeeded.
        result: Result<Settled, QueueError>,
    },
    /// The daemon has extended a lease.
    Extended {
        /// The extended lease.
        lease: Leased,
        /// The lease is valid until this moment of the daemon's clock.
        valid_until: Moment,
    },
    /// A lease expired or was taken, so another consumer can get the item. It no longer counts as
    /// in flight.
    Lost {
        /// The lost lease.
        lease: Leased,
    },
}

/// The state of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ItemState {
    /// The next consumer gets it.
    Ready,
    /// It becomes ready after a delay.
    Delayed,
    /// It waits for an earlier item of its group.
    Blocked,
    /// A consumer has it.
    Leased,
    /// It used up its attempts. It stays until it is redriven or purged.
    Dead,
    /// It was acked or removed. Its id is remembered for a while.
    Done,
}

impl ItemState {
    /// The set of the nodes' indexes that has the items in this state. Ready ones may be marked instead.
    pub(crate) fn index_set(self) -> IndexSet {
        match self {
            Self::Ready => IndexSet::Ready,
            Self::Delayed => IndexSet::Delayed,
            Self::Blocked => IndexSet::Blocked,
            Self::Leased => IndexSet::Leased,
            Self::Dead => IndexSet::Dead,
            Self::Done => IndexSet::Done,
        }
    }
}

/// An item, to show to operators. It has everything but the lease id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemView {
    /// The id of the item.
    pub id: ItemId,
    /// The state of the item.
    pub state: ItemState,
    /// Payload, attributes and priority.
    pub content: ItemContent,
    /// How often the item has been leased.
    pub attempts: u32,
    /// When the item was put, in milliseconds of Unix time.
    pub put_unix_ms: u64,
    /// The least time until the delay or the lease expires.
    pub remaining: Option<Duration>,
    /// The fencing token of the last lease; [`Token::ZERO`] before the first.
    pub token: Token,
    /// The reason that the last nack gave, or why the item is dead; empty if there is none.
    pub reason: String,
    /// The least time until the item is removed unless a consumer gets it; `None` for never.
    pub expires_in: Option<Duration>,
    /// What its ack left as the result.
    pub result: Option<Bytes>,
    /// How it ended, if it is done.
    pub ending: Ending,
    /// Some effects of its ack are still to come.
    pub has_pending_effects: bool,
    /// The effects of its ack that had become impossible.
    pub left_out: EffectSet,
    /// Its latest lease and failure.
    pub trail: Trail,
}

impl Reserved {
    /// Whether the item may be what crashes its consumers. One expired lease says little, because all items of a
    /// consumer expire with it.
    pub fn is_suspect(&self) -> bool {
        self.expired_leases >= 2
    }
}

/// The result of changing one item by its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    /// Whether this call changed the item.
    pub is_changed: bool,
    /// The state of the item after the call. If it was not changed, this says why.
    pub state: ItemState,
}

/// The number of items of a queue by state, from the indexes of a quorum. Exact if no item changes
/// meanwhile and no node has missed a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// [`ItemState::Ready`]
    pub ready: u64,
    /// [`ItemState::Delayed`]
    pub delayed: u64,
    /// [`ItemState::Blocked`]
    pub blocked: u64,
    /// [`ItemState::Leased`]
    pub leased: u64,
    /// [`ItemState::Dead`]
    pub dead: u64,
    /// [`ItemState::Done`], as long as they are remembered.
    pub done: u64,
}

impl QueueCounts {
    /// The number of items that are not done.
    pub fn alive(&self) -> u64 {
        let Self { ready, delayed, blocked, leased, dead, done: _ } = self;
        ready + blocked + delayed + leased + dead
    }
}

/// A queue, to show to operators.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueView {
    /// The name of the queue.
    pub queue: QueueName,
    /// Its settings.
    pub options: QueueOptions,
    /// The number of its items.
    pub counts: QueueCounts,
    /// About the memory that they take on each node.
    pub bytes: u64,
    /// How long ago the oldest ready item was put, by wall clocks; `None` if no item is ready.
    pub oldest_ready_age: Option<Duration>,
    /// The same for the oldest blocked item.
    pub oldest_blocked_age: Option<Duration>,
    /// How many items were done per second, over the last minute at most; `None` if done items are
    /// not remembered.
    pub done_rate: Option<f64>,
}

/// A page of a list of queues.
#[derive(Clone, Debug, PartialEq)]
pub struct QueuePage {
    /// In byte order of the names.
    pub queues: Vec<QueueView>,
    /// The next page starts after this name; `None` on the last page.
    pub next: Option<String>,
}

/// A request for a list of items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemListRequest {
    /// The queue.
    pub queue: QueueName,
    /// List the items in this state. Done items are not listed.
    pub state: ItemState,
    /// The most items of a page.
    pub page_size: usize,
    /// [`ItemPage::next`] of the page before; `None` for the first page.
    pub after: Option<ItemCursor>,
    /// The page ends when its items have more bytes, unless the first alone has. Payloads count even
    /// if they are not returned, because the nodes send them.
    pub bytes_max: usize,
    /// Whether to return payloads.
    pub with_payloads: bool,
}

/// A page of items in one state. Delayed and leased items come in the order in which they are due,
/// others in the order of the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemPage {
    /// The items.
    pub items: Vec<ItemView>,
    /// Where the next page starts; `None` on the last page.
    pub next: Option<ItemCursor>,
}

/// The items that consumers move: leased and nearly due ones, and the first ready ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFront {
    /// In the order of their ids.
    pub items: Vec<ItemView>,
    /// No limit has cut the list before the ready items that have never run.
    pub is_whole: bool,
}
