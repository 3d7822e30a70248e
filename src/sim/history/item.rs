//! The calls of queue clients as the history records them: requests and replies for one item.
//!
//! Each item has a name that its first put writes into the payload: the queue, and the item id or,
//! if the daemon chooses the id, the number of the request. So a delivered item shows which request
//! put it, even if no answer ever reported its id.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::queue::{ItemContent, ItemState, NewItem, Put, QueueError, Reserved, Settled};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{ItemId, QueueName};
use majorityd_engine::types::token::Token;

use super::{CallHistory, Outcome};

/// Recorded calls of a run, by item.
pub type ItemHistories = CallHistory<ItemRequest, ItemReply>;

/// Recorded calls of queue clients.
#[derive(Clone, Debug, Default)]
pub struct QueueNotes {
    /// Calls that concern one item.
    pub items: ItemHistories,
    /// Calls of operators that change many items of a queue.
    pub operations: Vec<QueueOperation>,
    /// Number of put requests so far.
    pub requests: u64,
    /// Whether the wall clocks of a majority step or slew.
    pub has_wrong_clocks: bool,
}

/// A request to put one item. All repeats of it are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemToPut {
    /// Unique number of the request.
    pub number: u64,
    /// Destination.
    pub queue: QueueName,
    /// Item id chosen by the client; `None` if the daemon chooses it.
    pub id: Option<ItemId>,
    /// Lower priorities are delivered first.
    pub priority: i32,
    /// Time before the item may be delivered.
    pub delay: Duration,
    /// Time after the delay in which the item must be delivered, or it is removed.
    pub expires_after: Option<Duration>,
}

/// A client's request about one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ItemRequest {
    /// Put the item.
    Put(ItemToPut),
    /// Reserve any item of the queue. The daemon delivered this one.
    Lease,
    /// Extend the lease with this fencing token, to this length if given.
    Extend(Token, Option<Duration>),
    /// Ack under the lease with this fencing token.
    Ack(Token),
    /// Nack under the lease with this fencing token, with this delay if given.
    Nack(Token, Option<Duration>),
    /// Read the item's state.
    Read,
}

/// The answer to an [`ItemRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ItemReply {
    /// The item is in the queue, put by this call or earlier.
    Put(Put),
    /// The item is leased to the client.
    Leased(DeliveredItem),
    /// The lease lasts until this moment of the world's clock.
    Until(Moment),
    /// How an ack, nack or extension ended.
    Settled(Settled),
    /// State of the item; `None` if there is no such item.
    Seen(Option<ItemState>),
}

/// An item as a daemon delivered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveredItem {
    /// Item id.
    pub id: ItemId,
    /// Number of the request that put the item, read from the payload.
    pub request: u64,
    /// Lower priorities are delivered first.
    pub priority: i32,
    /// How often the item has been leased, this time included.
    pub attempt: u32,
    /// Fencing token of the lease.
    pub token: Token,
    /// Until when the client relies on the lease, by the world's clock.
    pub until: Moment,
}

/// A purge or redrive of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueOperation {
    /// Name of the queue.
    pub queue: QueueName,
    /// `true` if it removes items (purge), `false` if it makes dead items ready again (redrive).
    pub removes: bool,
    /// When the call began.
    pub start: Moment,
    /// When the call took effect at the latest: [`Moment::FAR`] if unknown, `None` if it changed
    /// nothing.
    pub end: Option<Moment>,
}

impl ItemToPut {
    /// Name of the item in the history.
    pub fn item(&self) -> String {
        match &self.id {
            Some(id) => format!("{}/{id}", self.queue),
            None => format!("{}/#{}", self.queue, self.number),
        }
    }

    /// The item as it is sent to the daemon.
    #[allow(clippy::needless_update, reason = "a new field needs no change here")]
    pub fn new_item(&self) -> NewItem {
        let payload = Bytes::from(format!("{} {}", self.item(), self.number));
        let attributes = vec![("request".to_owned(), self.number.to_string())];
        NewItem {
            id: self.id.clone(),
            content: ItemContent {
                payload,
                attributes,
                priority: self.priority,
                expires_after: self.expires_after,
                ..ItemContent::default()
            },
            delay: self.delay,
        }
    }
}

/// Reads the name in the history and the delivery from a reserved item. Returns `None` if no client
/// put it like this.
pub fn delivery(reserved: &Reserved, until: Moment) -> Option<(String, DeliveredItem)> {
    let payload = std::str::from_utf8(&reserved.content.payload).ok()?;
    let (item, number) = payload.rsplit_once(' ')?;
    let request = number.parse().ok()?;
    let said = reserved.content.attributes.first().map(|(_, value)| value.as_str());
    let Reserved { id, content: ItemContent { priority, .. }, attempt, token, .. } = reserved.clone();
    (said == Some(number))
        .then(|| (item.to_owned(), DeliveredItem { id, request, priority, attempt, token, until }))
}

/// Translates an error to an outcome. The checks take errors at their word: after one that says
/// "nothing happened", the call must never take effect.
pub fn outcome_of<T>(error: &QueueError) -> Outcome<T> {
    match error {
        QueueError::Register(RegisterError::OutcomeUnknown)
        | QueueError::Unfinished { .. }
        | QueueError::Spreading { .. }
        | QueueError::GroupGap { .. } => Outcome::Unknown("outcome unknown".into()),
        QueueError::NoSuchQueue { .. }
        | QueueError::NoSuchItem { .. }
        | QueueError::QueueFull { .. }
        | QueueError::TooManyWaiters { .. }
        | QueueError::TooMuchToWrite { .. }
        | QueueError::Recovering(_)
        | QueueError::ShuttingDown
        | QueueError::Register(_) => Outcome::NotApplied(error.to_string().chars().take(40).collect()),
    }
}

impl fmt::Display for ItemRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(ItemToPut { number, priority, delay, expires_after, .. }) => {
                write!(
                    f,
                    "put #{number}, priority {priority}, delay {delay:?}, expires after {expires_after:?}"
                )
            }
            Self::Lease => write!(f, "reserve"),
            Self::Extend(token, ttl) => write!(f, "extend {token} to {ttl:?}"),
            Self::Ack(token) => write!(f, "ack {token}"),
            Self::Nack(token, delay) => write!(f, "nack {token} for {delay:?}"),
            Self::Read => write!(f, "read"),
        }
    }
}

impl fmt::Display for ItemReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(Put { id, duplicate: false, .. }) => write!(f, "put as {id}"),
            Self::Put(Put { id, duplicate: true, .. }) => write!(f, "already there as {id}"),
            Self::Leased(DeliveredItem { request, attempt, token, until, .. }) => {
                write!(f, "#{request}, attempt {attempt}, token {token}, until {until:?}")
            }
            Self::Until(until) => write!(f, "until {until:?}"),
            Self::Settled(settled) => write!(f, "{settled:?}"),
            Self::Seen(state) => write!(f, "{state:?}"),
        }
    }
}
