//! How an item and the settings of a queue change: pure functions from one value to the next, and
//! an answer (section "Queues" of `docs/internals/protocol.md`).
//!
//! Whether a lease or a delay has expired is decided from the ages in the answers to the change's
//! own prepare. The change that leases an item also counts the attempt, so each attempt is counted
//! exactly once.

use std::time::Duration;

use bytes::Bytes;

use super::value::{Item, ItemBackup, ItemValue, QueueValue, StoredState, Timer, millis};
use super::{Edited, ItemContent, ItemState, QueueOptions, QueueOptionsPatch, Settled, rules};
use crate::consensus::register::{Attempt, Kind, Publish, Verdict};
use crate::node::operation::{QueuePosition, Record, Stamp};
use crate::types::ids::{LeaseId, ProposerId};
use crate::types::kind::{KIND_ITEM, KIND_QUEUE};
use crate::types::token::{Ballot, Token};

/// The kind of register that stores an item.
#[derive(Debug)]
pub struct ItemKind;

/// A change of an item, as data.
#[derive(Clone, Debug, PartialEq)]
pub enum ItemChange {
    /// Put the item into the queue, unless its id is known.
    Put(PutItem),
    /// Store an exported item, unless its id is known. Answers like a put.
    Restore(Box<ItemBackup>),
    /// Lease the item. If it has used up its attempts, bury it instead; if it has expired, remove
    /// it.
    Lease {
        /// The lease gets this id.
        lease_id: LeaseId,
        /// The length of the lease.
        ttl: Duration,
        /// After this many attempts the item is dead; 0 for no limit.
        max_attempts: u32,
        /// How long the id of an expired item is remembered.
        retention: Duration,
    },
    /// Restart the lease.
    Extend {
        /// Must be the current lease id of the item.
        lease_id: LeaseId,
        /// The new length of the lease; `None` keeps the old one.
        ttl: Option<Duration>,
    },
    /// The consumer has finished with the item.
    Ack {
        /// Must be the current lease id of the item.
        lease_id: LeaseId,
        /// How long the id is remembered.
        retention: Duration,
    },
    /// The consumer gives the item back.
    Nack {
        /// Must be the current lease id of the item.
        lease_id: LeaseId,
        /// The time until the item is ready again.
        delay: Delay,
        /// After this many attempts the item is dead; 0 for no limit.
        max_attempts: u32,
        /// For display only.
        reason: String,
        /// The attempt does not count.
        without_attempt: bool,
    },
    /// Undo a lease that no consumer received. The attempt does not count.
    Return {
        /// Must be the current lease id of the item.
        lease_id: LeaseId,
    },
    /// Make a dead item ready again.
    Redrive,
    /// Deliver the item after this delay. Not while a consumer has it.
    Reschedule {
        /// The time from now on.
        delay: Duration,
    },
    /// Remove the item if it has expired.
    Tidy {
        /// How long the id is remembered.
        retention: Duration,
    },
    /// Remove the item if it is in one of these states.
    Purge {
        /// The states.
        states: States,
        /// How long the id is remembered.
        retention: Duration,
    },
}

/// An item that is put into a queue.
#[derive(Clone, Debug, PartialEq)]
pub struct PutItem {
    /// Payload, attributes, priority and expiry.
    pub content: ItemContent,
    /// Among items of one priority the lower order comes first.
    pub order: Token,
    /// The daemon that puts the item.
    pub put_by: ProposerId,
    /// The time at that daemon, in milliseconds of Unix time.
    pub now_unix_ms: u64,
    /// The time until the item is ready.
    pub delay: Duration,
    /// Lease the item in the same step, with this id and length: a consumer at this daemon waits
    /// for it and no other item comes first.
    pub lease: Option<(LeaseId, Duration)>,
}

/// The time until an item is ready again after a nack.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delay {
    /// A fixed time.
    Length(Duration),
    /// The first duration after the first attempt, doubled after each further attempt, up to the
    /// second duration.
    Backoff(Duration, Duration),
}

/// A set of item states.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct States {
    /// [`ItemState::Ready`]
    pub ready: bool,
    /// [`ItemState::Delayed`]
    pub delayed: bool,
    /// [`ItemState::Leased`]
    pub leased: bool,
    /// [`ItemState::Dead`]
    pub dead: bool,
}

/// The answer to an [`ItemChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum ItemAnswer {
    /// This change put the item.
    Put,
    /// The id was known, so nothing was put.
    Known,
    /// The item is leased. For a put with a lease this change also put the item.
    Leased(Box<Item>),
    /// The item had used up its attempts and is dead now.
    Buried,
    /// The item had expired and is removed now.
    Expired,
    /// The item can't be leased: another consumer has it, or it is delayed, dead, done or absent.
    NotReady,
    /// The lease restarted, with this length.
    Extended(Duration),
    /// The result of ending or extending a lease.
    Settled(Settled),
    /// The result of a change by an operator; `None` if there is no such item.
    Edited(Option<Edited>),
}

type ItemVerdict = Verdict<ItemValue, ItemAnswer>;

impl Kind for ItemKind {
    const LETTER: char = KIND_ITEM;
    type Value = ItemValue;
    type Change = ItemChange;
    type Answer = ItemAnswer;

    fn encode(value: &ItemValue, vid: Ballot) -> Bytes {
        value.encode(vid)
    }

    fn decode(record: &Record) -> Result<ItemValue, String> {
        ItemValue::decode(record)
    }

    fn apply(change: &ItemChange, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
        match change {
            ItemChange::Put(put) => apply_put(put, old, attempt),
            ItemChange::Restore(backup) => apply_restore(backup, old, attempt),
            ItemChange::Lease { lease_id, ttl, max_attempts, retention } => {
                apply_lease((*lease_id, *ttl), *max_attempts, *retention, old, attempt)
            }
            ItemChange::Extend { lease_id, ttl } => match leased_item(*lease_id, old) {
                Err(lost) => Verdict::Unchanged(ItemAnswer::Settled(lost)),
                Ok((item, timer)) => {
                    let length = ttl.unwrap_or(timer.length());
                    let state = StoredState::Leased(*lease_id, timer_of(length, attempt));
                    changed(Item { state, ..item.clone() }, ItemAnswer::Extended(length))
                }
            },
            ItemChange::Ack { lease_id, retention } => match leased_item(*lease_id, old) {
                Err(lost) => Verdict::Unchanged(ItemAnswer::Settled(lost)),
                Ok((item, _)) => changed(done(item, *retention, attempt), ItemAnswer::Settled(Settled::Done)),
            },
            ItemChange::Nack { lease_id, delay, max_attempts, reason, without_attempt } => {
                let item = match leased_item(*lease_id, old) {
                    Err(lost) => return Verdict::Unchanged(ItemAnswer::Settled(lost)),
                    Ok((item, _)) => Item { reason: reason.clone(), ..item.clone() },
                };
                if !without_attempt && *max_attempts > 0 && item.attempts >= *max_attempts {
                    let dead = Item { state: StoredState::Dead, ..item };
                    return changed(dead, ItemAnswer::Settled(Settled::Buried));
                }
                let state = ready_after(delay.length(item.attempts), attempt);
                let attempts = match without_attempt {
                    true => rules::attempts_without_last(item.attempts),
                    false => item.attempts,
                };
                changed(Item { state, attempts, ..item }, ItemAnswer::Settled(Settled::Done))
            }
            ItemChange::Return { lease_id } => match leased_item(*lease_id, old) {
                Err(lost) => Verdict::Unchanged(ItemAnswer::Settled(lost)),
                Ok((item, _)) => {
                    let attempts = rules::attempts_without_last(item.attempts);
                    changed(
                        Item { state: StoredState::Ready, attempts, ..item.clone() },
                        ItemAnswer::Settled(Settled::Done),
                    )
                }
            },
            ItemChange::Redrive => edit(old, attempt, |item, state| {
                (state == ItemState::Dead).then(|| rescheduled(item, Duration::ZERO, attempt))
            }),
            ItemChange::Reschedule { delay } => edit(old, attempt, |item, state| match state {
                ItemState::Ready | ItemState::Delayed | ItemState::Dead => {
                    Some(rescheduled(item, *delay, attempt))
                }
                ItemState::Leased | ItemState::Done => None,
            }),
            ItemChange::Purge { states, retention } => edit(old, attempt, |item, state| {
                states.contain(state).then(|| done(item, *retention, attempt))
            }),
            ItemChange::Tidy { retention } => edit(old, attempt, |item, state| {
                let is_waiting = matches!(state, ItemState::Ready | ItemState::Delayed);
                let is_over = is_waiting && rules::has_expired(item, attempt.ages);
                is_over.then(|| done(item, *retention, attempt))
            }),
        }
    }

    fn is_soft(_: &ItemChange) -> bool {
        false
    }

    fn stamps(value: &ItemValue) -> Vec<(Stamp, Duration)> {
        value.item.as_ref().map_or_else(Vec::new, Item::stamps)
    }

    /// A lease needs no guard, because items have no soft changes. Maintenance needs one, to see
    /// when a done item may be forgotten, or when an item has probably expired.
    fn is_guarded(value: &ItemValue) -> bool {
        !Self::retention(value).is_zero() || value.expiry().is_some()
    }

    /// The first stamp may be that of a delay or lease, which began later than the expiry.
    fn guard(value: &ItemValue, first: Duration) -> Duration {
        value.expiry().map_or(first, |expiry| expiry.length().max(first))
    }

    fn weight(value: &ItemValue) -> usize {
        value.item.as_ref().map_or(0, |item| item.content.payload.len())
    }

    fn is_listed(value: &ItemValue) -> bool {
        value.alive().is_some()
    }

    fn is_final(value: &ItemValue) -> bool {
        !Self::is_listed(value)
    }

    fn retention(value: &ItemValue) -> Duration {
        match &value.item {
            Some(Item { state: StoredState::Done(Some(timer)), .. }) => timer.length(),
            Some(_) | None => Duration::ZERO,
        }
    }

    fn place(value: &ItemValue) -> Option<QueuePosition> {
        value.position()
    }

    fn lease(answer: &ItemAnswer) -> Duration {
        match answer {
            ItemAnswer::Leased(item) => item.state.timer().map_or(Duration::ZERO, |timer| timer.length()),
            ItemAnswer::Extended(length) => *length,
            ItemAnswer::Put
            | ItemAnswer::Known
            | ItemAnswer::Buried
            | ItemAnswer::NotReady
            | ItemAnswer::Expired
            | ItemAnswer::Settled(_)
            | ItemAnswer::Edited(_) => Duration::ZERO,
        }
    }

    fn publish(old: &ItemValue, new: &ItemValue) -> Publish {
        // Waiting consumers want to know of items that are ready now or later.
        let is_upcoming = |value: &ItemValue| {
            value
                .item
                .as_ref()
                .is_some_and(|item| matches!(item.state, StoredState::Ready | StoredState::Delayed(_)))
        };
        Publish { announce: is_upcoming(new) && old != new, wake: Vec::new() }
    }
}

fn changed(item: Item, answer: ItemAnswer) -> ItemVerdict {
    Verdict::Changed(ItemValue { item: Some(item) }, answer)
}

fn timer_of(length: Duration, attempt: &Attempt<'_>) -> Timer {
    // A round can apply several changes. The ordinal tells their timers apart.
    let ordinal = u8::try_from(attempt.place).unwrap_or(u8::MAX);
    Timer { stamp: Stamp { ballot: attempt.ballot, ordinal }, length_ms: millis(length) }
}

fn ready_after(delay: Duration, attempt: &Attempt<'_>) -> StoredState {
    if delay.is_zero() { StoredState::Ready } else { StoredState::Delayed(timer_of(delay, attempt)) }
}

/// Changes an item by its id. `change` gets the item and its state, and returns the new item, or
/// `None` if it does not apply in this state.
fn edit(
    old: &ItemValue,
    attempt: &Attempt<'_>,
    change: impl FnOnce(&Item, ItemState) -> Option<Item>,
) -> ItemVerdict {
    let Some(item) = &old.item else { return Verdict::Unchanged(ItemAnswer::Edited(None)) };
    let state = item.state(attempt.ages);
    let answer = |is_changed, state| ItemAnswer::Edited(Some(Edited { is_changed, state }));
    match change(item, state) {
        Some(new) => {
            let state = new.state(attempt.ages);
            changed(new, answer(true, state))
        }
        None => Verdict::Unchanged(answer(false, state)),
    }
}

/// The item as if it had been put again now, with this delay.
fn rescheduled(item: &Item, delay: Duration, attempt: &Attempt<'_>) -> Item {
    let is_dead = item.state == StoredState::Dead;
    Item {
        state: ready_after(delay, attempt),
        attempts: if is_dead { 0 } else { item.attempts },
        reason: if is_dead { String::new() } else { item.reason.clone() },
        expiry: expiry_of(delay, &item.content, attempt),
        ..item.clone()
    }
}

/// The expiry of an item that becomes ready after `delay`.
fn expiry_of(delay: Duration, content: &ItemContent, attempt: &Attempt<'_>) -> Option<Timer> {
    content.expires_after.map(|after| timer_of(delay + after, attempt))
}

/// The item as it is remembered once it is done: without its content.
fn done(item: &Item, retention: Duration, attempt: &Attempt<'_>) -> Item {
    let timer = (!retention.is_zero()).then(|| timer_of(retention, attempt));
    Item {
        state: StoredState::Done(timer),
        content: ItemContent { priority: item.content.priority, ..ItemContent::default() },
        expiry: None,
        ..item.clone()
    }
}

/// The item, if this lease id holds it. The lease may have expired: as long as the value still has
/// its id, no other consumer has leased the item since.
fn leased_item(lease_id: LeaseId, value: &ItemValue) -> Result<(&Item, &Timer), Settled> {
    match &value.item {
        None => Err(Settled::NoSuchItem),
        Some(item) => match &item.state {
            StoredState::Done(_) => Err(Settled::AlreadyDone),
            StoredState::Leased(current, timer) if rules::holds(*current, lease_id) => Ok((item, timer)),
            StoredState::Leased(..) | StoredState::Ready | StoredState::Delayed(_) | StoredState::Dead => {
                Err(Settled::LeaseLost)
            }
        },
    }
}

fn apply_put(put: &PutItem, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    if let Some(item) = &old.item {
        if rules::is_own_put(item, put.order, put.put_by) {
            return Verdict::Unchanged(ItemAnswer::Put);
        }
        if rules::is_duplicate(item, attempt.ages) {
            return Verdict::Unchanged(ItemAnswer::Known);
        }
    }
    let item = Item {
        state: ready_after(put.delay, attempt),
        content: put.content.clone(),
        order: put.order,
        put_by: put.put_by,
        put_unix_ms: put.now_unix_ms,
        attempts: 0,
        // If the id was used before, the fencing tokens must keep growing.
        token: old.item.as_ref().map_or(Token::ZERO, |item| item.token),
        reason: String::new(),
        expiry: expiry_of(put.delay, &put.content, attempt),
    };
    match put.lease {
        None => changed(item, ItemAnswer::Put),
        Some(lease) => leased(&item, lease, attempt),
    }
}

fn apply_restore(backup: &ItemBackup, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    if old.item.as_ref().is_some_and(|item| rules::is_duplicate(item, attempt.ages)) {
        return Verdict::Unchanged(ItemAnswer::Known);
    }
    let ItemBackup { view, order } = backup;
    let remaining = view.remaining.unwrap_or_default();
    let item = Item {
        state: StoredState::Ready,
        content: view.content.clone(),
        order: *order,
        put_by: attempt.ballot.proposer,
        put_unix_ms: view.put_unix_ms,
        attempts: view.attempts,
        token: view.token,
        reason: view.reason.clone(),
        expiry: view
            .content
            .expires_after
            .map(|after| timer_of(view.expires_in.unwrap_or(remaining + after), attempt)),
    };
    let item = match view.state {
        // No consumer has a lease of this cluster, so it is as if the lease had expired.
        ItemState::Ready | ItemState::Leased => item,
        ItemState::Delayed => Item { state: ready_after(remaining, attempt), ..item },
        ItemState::Dead => Item { state: StoredState::Dead, ..item },
        ItemState::Done => done(&item, remaining, attempt),
    };
    changed(item, ItemAnswer::Put)
}

fn apply_lease(
    lease: (LeaseId, Duration),
    max_attempts: u32,
    retention: Duration,
    old: &ItemValue,
    attempt: &Attempt<'_>,
) -> ItemVerdict {
    let Some(item) = &old.item else { return Verdict::Unchanged(ItemAnswer::NotReady) };
    // This also refuses an item that another change has leased in the same round.
    if !rules::may_lease(&item.state, attempt.ages) {
        return Verdict::Unchanged(ItemAnswer::NotReady);
    }
    if max_attempts > 0 && item.attempts >= max_attempts {
        let reason = match item.reason.as_str() {
            "" if item.attempts == 1 => "its lease expired".to_owned(),
            "" => format!("its lease expired {} times", item.attempts),
            last => format!("{} attempts; the last nack said: {last}", item.attempts),
        };
        return changed(Item { state: StoredState::Dead, reason, ..item.clone() }, ItemAnswer::Buried);
    }
    if rules::has_expired(item, attempt.ages) {
        return changed(done(item, retention, attempt), ItemAnswer::Expired);
    }
    leased(item, lease, attempt)
}

/// The item with a new lease.
fn leased(item: &Item, (lease_id, ttl): (LeaseId, Duration), attempt: &Attempt<'_>) -> ItemVerdict {
    let leased = Item {
        state: StoredState::Leased(lease_id, timer_of(ttl, attempt)),
        attempts: item.attempts.saturating_add(1),
        token: rules::next_token(item, attempt),
        ..item.clone()
    };
    let answer = ItemAnswer::Leased(Box::new(leased.clone()));
    changed(leased, answer)
}

impl Delay {
    /// The delay after this many attempts.
    fn length(self, attempts: u32) -> Duration {
        match self {
            Delay::Length(length) => length,
            Delay::Backoff(first, longest) => {
                let doubled = 2u32.saturating_pow(attempts.saturating_sub(1).min(31));
                first.saturating_mul(doubled).min(longest)
            }
        }
    }
}

impl States {
    fn contain(self, state: ItemState) -> bool {
        match state {
            ItemState::Ready => self.ready,
            ItemState::Delayed => self.delayed,
            ItemState::Leased => self.leased,
            ItemState::Dead => self.dead,
            ItemState::Done => false,
        }
    }
}

/// The kind of register that stores the settings of a queue.
#[derive(Debug)]
pub struct QueueKind;

/// A change of a queue's settings, as data.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueChange {
    /// Change some settings. Creates the queue if it does not exist.
    Configure(QueueOptionsPatch),
    /// Store exported settings. Answers with those from before.
    Restore {
        /// The settings.
        options: QueueOptions,
        /// Also if the queue exists.
        overwrite: bool,
    },
    /// Pause or resume the queue, if it exists.
    Pause(bool),
    /// Delete the queue's settings, and with them the queue.
    Remove,
}

/// The answer to a [`QueueChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum QueueAnswer {
    /// The settings after the change.
    Options(QueueOptions),
    /// The queue does not exist.
    NoSuchQueue,
    /// Whether the queue existed.
    Removed(bool),
}

impl Kind for QueueKind {
    const LETTER: char = KIND_QUEUE;
    type Value = QueueValue;
    type Change = QueueChange;
    type Answer = QueueAnswer;

    fn encode(value: &QueueValue, _: Ballot) -> Bytes {
        value.encode()
    }

    fn decode(record: &Record) -> Result<QueueValue, String> {
        QueueValue::decode(record)
    }

    fn apply(change: &QueueChange, old: &QueueValue, _: &Attempt<'_>) -> Verdict<QueueValue, QueueAnswer> {
        match change {
            QueueChange::Configure(patch) => {
                let options = patch.applied_to(old.options.clone().unwrap_or_default());
                with_options(old, options)
            }
            QueueChange::Restore { options, overwrite } => {
                let answer = old.options.clone().map_or(QueueAnswer::NoSuchQueue, QueueAnswer::Options);
                match *overwrite || old.options.is_none() {
                    true => Verdict::Changed(QueueValue { options: Some(options.clone()) }, answer),
                    false => Verdict::Unchanged(answer),
                }
            }
            QueueChange::Pause(is_paused) => match old.options.clone() {
                Some(options) => with_options(old, QueueOptions { is_paused: *is_paused, ..options }),
                None => Verdict::Unchanged(QueueAnswer::NoSuchQueue),
            },
            QueueChange::Remove if old.options.is_some() => {
                Verdict::Changed(QueueValue::default(), QueueAnswer::Removed(true))
            }
            QueueChange::Remove => Verdict::Unchanged(QueueAnswer::Removed(false)),
        }
    }

    fn is_soft(_: &QueueChange) -> bool {
        false
    }

    fn stamps(_: &QueueValue) -> Vec<(Stamp, Duration)> {
        Vec::new()
    }

    fn is_guarded(_: &QueueValue) -> bool {
        false
    }

    fn is_listed(value: &QueueValue) -> bool {
        value.options.is_some()
    }

    fn publish(_: &QueueValue, _: &QueueValue) -> Publish {
        Publish::default()
    }
}

fn with_options(old: &QueueValue, options: QueueOptions) -> Verdict<QueueValue, QueueAnswer> {
    let new = QueueValue { options: Some(options.clone()) };
    let answer = QueueAnswer::Options(options);
    if new == *old { Verdict::Unchanged(answer) } else { Verdict::Changed(new, answer) }
}

impl QueueOptionsPatch {
    /// These settings with the changes.
    pub fn applied_to(&self, old: QueueOptions) -> QueueOptions {
        QueueOptions {
            lease_ttl: self.lease_ttl.unwrap_or(old.lease_ttl),
            max_attempts: self.max_attempts.unwrap_or(old.max_attempts),
            backoff_min: self.backoff_min.unwrap_or(old.backoff_min),
            backoff_max: self.backoff_max.unwrap_or(old.backoff_max),
            max_items: self.max_items.unwrap_or(old.max_items),
            done_retention: self.done_retention.unwrap_or(old.done_retention),
            is_paused: old.is_paused,
        }
    }
}
