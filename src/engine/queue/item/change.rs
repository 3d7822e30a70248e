//! How an item changes: pure functions from one value to the next, and
//! an answer (`docs/internals/design/queues.md`).
//!
//! Whether a lease or a delay has expired is decided from the ages in the answers to the change's
//! own prepare. The change that leases an item also counts the attempt, so each attempt is counted
//! exactly once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::put::{self, GroupStep, entering, expiry_of, ready_after, timer_of};
use super::{ConsumerName, Item, ItemValue, NewLease, PutItem, Standing, StoredState, Timer, Trail, rules};
use crate::consensus::register::{Attempt, Kind, Leases, MemoryNeed, Publish, StampKind, Verdict};
use crate::node::operation::{QueuePosition, Record, Stamp};
use crate::queue::{Edited, EffectSet, Ending, ItemBackup, ItemContent, ItemState, Settled};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::{GroupName, LeaseId};
use crate::types::kind::KIND_ITEM;
use crate::types::limits;
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};

/// The kind of register that stores an item.
#[derive(Debug)]
pub struct ItemKind;

/// A change of an item, as data. One that ends or extends a lease applies only with the item's current
/// `lease_id`. `retention` is how long the id of a done item is remembered. `now_unix_ms` is only for its [`Trail`].
#[derive(Clone, Debug, PartialEq)]
pub enum ItemChange {
    /// Put the item into the queue, unless its id is known.
    Put(PutItem),
    /// A step of a put into a group. Answers with [`ItemAnswer::Entered`].
    Enter(Box<(PutItem, GroupStep)>),
    /// Write the value again, so that no earlier attempt can succeed any more. Answers with the value.
    Touch,
    /// Store an exported item, unless its id is known; a purged item does not count. Answers like a put, or
    /// with [`Settled::AlreadyDone`] if the item was acked since the export.
    Restore(Box<ItemBackup>),
    /// Lease the item. If it has used up its attempts, bury it instead; if it has expired, remove
    /// it.
    Lease {
        lease_id: LeaseId,
        ttl: Duration,
        /// After this many attempts the item is dead; 0 for no limit.
        max_attempts: u32,
        /// How long the id of an expired item is remembered.
        retention: Duration,
        consumer: ConsumerName,
        now_unix_ms: u64,
    },
    /// Restart the lease.
    Extend {
        lease_id: LeaseId,
        /// The new length of the lease; `None` keeps the old one. It never ends earlier than before.
        ttl: Option<Duration>,
    },
    /// The consumer has finished with the item.
    Ack { lease_id: LeaseId, retention: Duration },
    /// An ack with a result or with effects.
    AckThen {
        lease_id: LeaseId,
        /// How long the id and the result are remembered.
        retention: Duration,
        /// For the client that waits for the item.
        result: Option<Bytes>,
        /// Commits the plan with the effects.
        commit: Option<Ticket>,
    },
    /// An ack while exports run. Each gets its ticket if the item's order is not above its token.
    AckInExports(Box<ItemChange>, Vec<(Ticket, Token)>),
    /// Add the ticket of an export, if the item still has this lease. Answers with the value.
    KeepForExport(Ticket, LeaseId),
    /// The consumer gives the item back.
    Nack {
        lease_id: LeaseId,
        /// The time until the item is ready again.
        delay: Delay,
        /// After this many attempts the item is dead; 0 for no limit.
        max_attempts: u32,
        /// For display only.
        reason: String,
        /// The attempt does not count.
        without_attempt: bool,
        details: Option<Arc<str>>,
        now_unix_ms: u64,
    },
    /// Undo a lease that no consumer received. The attempt does not count.
    Return { lease_id: LeaseId, delay: Duration },
    /// Read the value.
    Inspect,
    /// End the lease if it has expired, so that it can't be extended any more.
    Revoke { lease_id: LeaseId },
    /// Add a ticket for a put.
    Stage(Ticket),
    /// Put the item if the value has the ticket, and remove the ticket. Otherwise the answer is
    /// [`ItemAnswer::NotReady`].
    Redeem(Ticket, Box<PutItem>),
    /// Remove a ticket.
    Discard(Ticket),
    /// Remove a commit ticket: its effects have happened, except for these. Answers with the value.
    Conclude(Ticket, EffectSet),
    /// Change the [`Standing`] of the item if it has this entry.
    Turn(TurnStep, Token),
    /// Make a dead item ready again.
    Redrive,
    /// Deliver the item after this delay. Not while a consumer has it.
    Reschedule { delay: Duration },
    /// Bury the item if its last lease has expired. Remove it, or its draft, if that has expired.
    Tidy { retention: Duration, max_attempts: u32, now_unix_ms: u64 },
    /// Remove the item if it is in one of these states.
    Purge { states: Vec<ItemState>, retention: Duration, ending: Ending },
    /// End the retention of a done item, and drop its result.
    Forget,
}

/// A step in the turn of an item.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum TurnStep {
    /// The group has given it the turn. It gets this place in the queue.
    Begin(Token),
    /// An earlier item was imported. This one is blocked again, unless a consumer has it.
    Yield,
}

/// The time until an item is ready again after a nack.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delay {
    Length(Duration),
    /// The first duration after the first attempt, doubled after each further attempt, up to the
    /// second duration. The random number adds up to a quarter, so that items which fail together don't return together.
    /// At the second duration, it takes up to a fifth away.
    Backoff(Duration, Duration, u16),
    /// The item is dead.
    Forever,
}

/// The answer to an [`ItemChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum ItemAnswer {
    /// This change put the item.
    Put,
    /// The id was known, so nothing was put. Says how the item ended, if it is done.
    Known(Ending),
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
    /// The value after the change.
    Value(Box<ItemValue>),
    /// Whether the item or its draft is from this put, and the value after the change.
    Entered(bool, Box<ItemValue>),
    /// The caller has to see to it that an item of the group has the turn.
    InGroup {
        answer: Box<ItemAnswer>,
        group: GroupName,
        /// The entry of the item, if its turn has ended.
        ended: Option<Token>,
        /// The token in the reminder that the change has left, if it wrote.
        token: Token,
    },
}

type ItemVerdict = Verdict<ItemValue, ItemAnswer>;

impl Kind for ItemKind {
    const LETTER: char = KIND_ITEM;
    // Claims divide the items of a queue among the daemons.
    const TAKES_TURNS: bool = false;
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
        let verdict = apply_to_item(change, old, attempt);
        if change.may_wait() {
            attempt.ages.note_wait();
        }
        let (mut new, answer) = match verdict {
            Verdict::Changed(new, answer) => (new, answer),
            Verdict::Unchanged(answer) if is_untidy(change, old, attempt) => {
                (ItemValue { draft: None, ..old.clone() }, answer)
            }
            Verdict::Unchanged(answer) => {
                return Verdict::Unchanged(with_group(change, old, answer, attempt));
            }
        };
        keep_for_exports(old, &mut new);
        new.waits_since = new.waits().then(|| new.waits_since.unwrap_or(attempt.stamp()));
        let answer = with_group(change, &new, answer, attempt);
        Verdict::Changed(new, answer)
    }

    fn check(old: &ItemValue, new: &ItemValue) -> Result<(), &'static str> {
        super::invariants::check(old, new)
    }

    fn need(_: &str, change: &ItemChange, old: &ItemValue, new: &ItemValue) -> MemoryNeed {
        match change {
            ItemChange::AckInExports(ack, _) => Self::need("", ack, old, new),
            ItemChange::Stage(_)
            | ItemChange::Redeem(..)
            | ItemChange::AckThen { result: Some(_), .. }
            | ItemChange::Nack { details: Some(_), .. } => MemoryNeed::Admitted,
            ItemChange::Restore(_) => MemoryNeed::Space,
            _ => MemoryNeed::Space.only_if(Self::is_listed(new) && !Self::is_listed(old)),
        }
    }

    fn is_read(change: &ItemChange) -> bool {
        matches!(change, ItemChange::Inspect | ItemChange::Revoke { .. } | ItemChange::Tidy { .. })
    }

    fn stamps(value: &ItemValue) -> Vec<(Stamp, Duration)> {
        value.stamps()
    }

    /// A lease needs no guard, because items have no soft changes. Maintenance needs one, to see
    /// when a done item may be forgotten, or when an item has probably expired.
    fn is_guarded(value: &ItemValue) -> bool {
        !value.retention().is_zero() || value.expiry().is_some() || value.waits_since.is_some()
    }

    /// The first stamp may be that of a delay or lease, which began later than the expiry.
    fn guard(value: &ItemValue, first: Duration) -> Duration {
        if value.waits_since.is_some() {
            return limits::RECHECK_AFTER;
        }
        value.expiry().map_or(first, |expiry| expiry.length().max(first))
    }

    fn is_listed(value: &ItemValue) -> bool {
        value.alive().is_some() || value.waits_since.is_some()
    }

    fn is_final(value: &ItemValue) -> bool {
        !Self::is_listed(value)
    }

    fn place(value: &ItemValue) -> Option<QueuePosition> {
        value.position()
    }

    fn lease(answer: &ItemAnswer) -> Duration {
        match answer {
            ItemAnswer::Leased(item) => item.state.timer().map_or(Duration::ZERO, |timer| timer.length()),
            ItemAnswer::Extended(length) => *length,
            ItemAnswer::Put
            | ItemAnswer::Known(_)
            | ItemAnswer::Buried
            | ItemAnswer::NotReady
            | ItemAnswer::Expired
            | ItemAnswer::Settled(_)
            | ItemAnswer::Edited(_)
            | ItemAnswer::Value(_)
            | ItemAnswer::Entered(..)
            | ItemAnswer::InGroup { .. } => Duration::ZERO,
        }
    }

    fn reminder(value: &ItemValue) -> Option<&str> {
        mutant!(NoReminders, return None);
        value.group_to_advance().map(GroupName::as_str)
    }

    fn publish(old: &ItemValue, new: &ItemValue) -> Publish {
        // Waiting consumers want to know of items that are ready now or later.
        let is_upcoming = |value: &ItemValue| {
            value.item.as_ref().is_some_and(|item| {
                !item.is_blocked() && matches!(item.state, StoredState::Ready | StoredState::Delayed(_))
            })
        };
        Publish { announce: is_upcoming(new) && old != new, wake: Vec::new() }
    }
}

impl ItemChange {
    /// Whether a lease or the id of a done item can keep this change's caller from its work.
    fn may_wait(&self) -> bool {
        matches!(
            self,
            Self::Put(_) | Self::Enter(_) | Self::Redeem(..) | Self::Lease { .. } | Self::Revoke { .. }
        )
    }
}

fn apply_to_item(change: &ItemChange, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    match change {
        ItemChange::Put(put) => apply_put(put, old, attempt),
        ItemChange::Enter(step) => match put::in_group(&step.0, &step.1, old, attempt) {
            (Some(new), is_own) => Verdict::Changed(new.clone(), ItemAnswer::Entered(is_own, Box::new(new))),
            (None, is_own) => Verdict::Unchanged(ItemAnswer::Entered(is_own, Box::new(old.clone()))),
        },
        ItemChange::Touch => Verdict::Changed(old.clone(), ItemAnswer::Value(Box::new(old.clone()))),
        ItemChange::Restore(backup) => apply_restore(backup, old, attempt),
        ItemChange::Lease { lease_id, ttl, max_attempts, retention, consumer, now_unix_ms } => apply_lease(
            NewLease { id: *lease_id, ttl: *ttl, consumer: consumer.clone() },
            *now_unix_ms,
            *max_attempts,
            *retention,
            old,
            attempt,
        ),
        ItemChange::Extend { lease_id, ttl } => with_lease(*lease_id, old, |item, timer| {
            let ttl = ttl.or(item.asked_ttl_ms.map(Duration::from_millis)).unwrap_or(timer.length());
            let length = Leases::extended_length((timer.stamp, timer.length()), ttl, attempt.ages);
            let state = StoredState::Leased(*lease_id, timer_of(length, attempt));
            let asked_ttl_ms = (ttl < length).then(|| millis(ttl));
            changed(old, Item { state, asked_ttl_ms, ..item.clone() }, ItemAnswer::Extended(ttl))
        }),
        ItemChange::Ack { lease_id, retention } => with_lease(*lease_id, old, |item, _| {
            changed(old, done(item, Ending::Acked, *retention, attempt), ItemAnswer::Settled(Settled::Done))
        }),
        ItemChange::AckThen { lease_id, retention, result, commit } => {
            with_lease(*lease_id, old, |item, _| {
                let item =
                    Some(Item { result: result.clone(), ..done(item, Ending::Acked, *retention, attempt) });
                let tickets = old.tickets.iter().copied().chain(*commit).collect();
                Verdict::Changed(
                    ItemValue { item, tickets, draft: None, ..*old },
                    ItemAnswer::Settled(Settled::Done),
                )
            })
        }
        ItemChange::AckInExports(ack, exports) => match apply_to_item(ack, old, attempt) {
            Verdict::Changed(mut new, answer) => {
                let needs_item = |(_, until): &&(Ticket, Token)| {
                    old.item.as_ref().is_some_and(|item| item.order <= *until)
                };
                exports.iter().filter(needs_item).for_each(|(ticket, _)| new.add_ticket(*ticket));
                Verdict::Changed(new, answer)
            }
            unchanged @ Verdict::Unchanged(_) => unchanged,
        },
        ItemChange::KeepForExport(ticket, lease_id) => updated(old, |new| {
            if new.has_lease(*lease_id) {
                new.add_ticket(*ticket);
            }
        }),
        ItemChange::Nack { lease_id, delay, max_attempts, reason, without_attempt, details, now_unix_ms } => {
            with_lease(*lease_id, old, |item, _| {
                let (mut item, settled) = nacked(item, *delay, *max_attempts, *without_attempt, attempt);
                if !without_attempt || settled == Settled::Buried {
                    item.trail = Trail {
                        details: details.clone(),
                        failure_unix_ms: Some(*now_unix_ms),
                        expired_leases: 0,
                        ..item.trail
                    };
                }
                changed(old, Item { reason: reason.clone(), ..item }, ItemAnswer::Settled(settled))
            })
        }
        ItemChange::Return { lease_id, delay } => with_lease(*lease_id, old, |item, _| {
            let attempts = rules::attempts_without_last(item.attempts);
            let trail = Trail { consumer: None, lease_unix_ms: None, ..item.trail.clone() };
            let item = Item { state: ready_after(*delay, attempt), attempts, trail, ..item.clone() };
            changed(old, item, ItemAnswer::Settled(Settled::Done))
        }),
        ItemChange::Inspect => Verdict::Unchanged(ItemAnswer::Value(Box::new(old.clone()))),
        ItemChange::Revoke { lease_id } => {
            let verdict = updated_item(old, |item| {
                if old.has_lease(*lease_id) && item.state(attempt.ages) == ItemState::Ready {
                    (item.trail, item.state) = (item.trail_if_ready(), StoredState::Ready);
                }
            });
            mutant!(
                ExpiredLeaseStays,
                if let Verdict::Changed(_, answer) = verdict {
                    return Verdict::Unchanged(answer);
                }
            );
            verdict
        }
        ItemChange::Stage(ticket) => updated(old, |new| new.tickets.push(*ticket)),
        ItemChange::Redeem(ticket, put) => apply_redeem(*ticket, put, old, attempt),
        ItemChange::Discard(ticket) => updated(old, |new| new.tickets.retain(|other| other != ticket)),
        ItemChange::Conclude(commit, left_out) => updated(old, |new| {
            let is_open = new.tickets.contains(commit);
            new.tickets.retain(|other| other != commit);
            if let Some(item) = new.item.as_mut().filter(|item| is_open && item.is_finished()) {
                item.left_out = *left_out;
            }
        }),
        ItemChange::Turn(step, entry) => updated_item(old, |item| apply_turn(*step, *entry, item, attempt)),
        ItemChange::Redrive => edit(old, attempt, |item, state| {
            (state == ItemState::Dead).then(|| rescheduled(item, Duration::ZERO, attempt))
        }),
        ItemChange::Reschedule { delay } => edit(old, attempt, |item, state| match state {
            ItemState::Ready | ItemState::Delayed | ItemState::Dead | ItemState::Blocked => {
                Some(rescheduled(item, *delay, attempt))
            }
            ItemState::Leased | ItemState::Done => None,
        }),
        ItemChange::Purge { states, retention, ending } => edit(old, attempt, |item, state| {
            (states.contains(&state) && state != ItemState::Done)
                .then(|| done(item, *ending, *retention, attempt))
        }),
        ItemChange::Forget => edit(old, attempt, |item, _| {
            // With a draft, the retention is over, and a put is under way.
            let is_kept = matches!(item.state, StoredState::Done(Some(_))) && old.draft.is_none();
            is_kept.then(|| Item { state: StoredState::Done(None), result: None, ..item.clone() })
        }),
        ItemChange::Tidy { retention, max_attempts, now_unix_ms } => edit(old, attempt, |item, state| {
            if rules::has_lost_last_lease(item, *max_attempts, attempt.ages) {
                return Some(buried(item, *now_unix_ms));
            }
            let is_waiting = matches!(state, ItemState::Ready | ItemState::Delayed | ItemState::Blocked);
            let is_over = is_waiting && rules::has_expired(item, attempt.ages);
            is_over.then(|| done(item, Ending::Expired, *retention, attempt))
        }),
    }
}

/// An item that is acked keeps its content for as long as it has the ticket of an export.
fn keep_for_exports(old: &ItemValue, new: &mut ItemValue) {
    let is_needed = new.tickets.iter().any(Ticket::is_of_export);
    let Some(item) = &mut new.item else { return };
    if !is_needed {
        item.kept = None;
    } else if let Some(before) = old.alive().filter(|_| item.ending == Ending::Acked) {
        item.kept = Some(Box::new(before.content.clone()));
    }
}

/// Whether the value has a draft whose call has long ended, or waits although it has neither tickets nor a draft.
fn is_untidy(change: &ItemChange, value: &ItemValue, attempt: &Attempt<'_>) -> bool {
    let (ItemChange::Lease { .. } | ItemChange::Tidy { .. }, Some(since)) = (change, value.waits_since)
    else {
        return false;
    };
    !value.waits()
        || (value.draft.is_some()
            && attempt.ages.has_expired(StampKind::Timeout, since, limits::RECHECK_AFTER))
}

/// Adds to the answer that the item's group needs attention, if it does.
fn with_group(
    change: &ItemChange,
    value: &ItemValue,
    answer: ItemAnswer,
    attempt: &Attempt<'_>,
) -> ItemAnswer {
    use ItemChange::{Enter, Extend, Inspect, Put, Return, Revoke, Stage, Turn};
    // Their callers either see to the group by themselves, or have nothing to do with it.
    let is_silent = matches!(
        change,
        Put(_) | Enter(_) | Extend { .. } | Return { .. } | Inspect | Revoke { .. } | Stage(_) | Turn(..)
    );
    let Some(group) = value.group_to_advance().filter(|_| !is_silent).cloned() else { return answer };
    let ended = match value.standing() {
        Standing::First { entry, .. } => value.is_complete().then_some(entry),
        Standing::Blocked { .. } | Standing::Outside => None,
    };
    ItemAnswer::InGroup { answer: Box::new(answer), group, ended, token: attempt.ballot.token }
}

/// Changes the value in place, and answers with the result.
fn updated(old: &ItemValue, update: impl FnOnce(&mut ItemValue)) -> ItemVerdict {
    let mut new = old.clone();
    update(&mut new);
    Verdict::of(old, new.clone(), ItemAnswer::Value(Box::new(new)))
}

fn updated_item(old: &ItemValue, update: impl FnOnce(&mut Item)) -> ItemVerdict {
    updated(old, |new| {
        if let Some(item) = &mut new.item {
            update(item);
        }
    })
}

fn changed(old: &ItemValue, item: Item, answer: ItemAnswer) -> ItemVerdict {
    Verdict::Changed(
        ItemValue {
            item: Some(item),
            tickets: old.tickets.clone(),
            draft: None,
            waits_since: old.waits_since,
        },
        answer,
    )
}

fn apply_redeem(ticket: Ticket, put: &PutItem, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    let mut new = old.clone();
    if !ticket.redeem(&mut new.tickets) {
        return Verdict::Unchanged(ItemAnswer::NotReady);
    }
    match apply_put(put, &new, attempt) {
        Verdict::Unchanged(answer) => Verdict::of(old, new, answer),
        changed @ Verdict::Changed(..) => changed,
    }
}

fn apply_turn(step: TurnStep, entry: Token, item: &mut Item, attempt: &Attempt<'_>) {
    let is_first = matches!(item.standing, Standing::First { entry: own, .. } if own == entry);
    let is_waiting = matches!(item.state, StoredState::Ready | StoredState::Delayed(_));
    item.standing = match step {
        TurnStep::Begin(place) if item.standing == (Standing::Blocked { entry }) => {
            mutant!(TurnKeepsPlace, let place = item.order);
            Standing::First { entry, place }
        }
        TurnStep::Yield if is_first && is_waiting => Standing::Blocked { entry: attempt.token() },
        TurnStep::Begin(_) | TurnStep::Yield => return,
    };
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
            let state = match new.state {
                StoredState::Done(_) => ItemState::Done,
                _ => new.state(attempt.ages),
            };
            changed(old, new, answer(true, state))
        }
        None => Verdict::Unchanged(answer(false, state)),
    }
}

fn nacked(
    item: &Item,
    delay: Delay,
    max_attempts: u32,
    without_attempt: bool,
    attempt: &Attempt<'_>,
) -> (Item, Settled) {
    let is_last = !without_attempt && max_attempts > 0 && item.attempts >= max_attempts;
    let Some(delay) = delay.length(item.attempts).filter(|_| !is_last) else {
        return (dead(item), Settled::Buried);
    };
    let state = ready_after(delay, attempt);
    let attempts = if without_attempt { rules::attempts_without_last(item.attempts) } else { item.attempts };
    // It keeps its standing, and so holds up its group.
    let item = Item { state, attempts, ..item.clone() };
    mutant!(TurnEndsAtNack, let item = Item { standing: Standing::default(), ..item });
    (item, Settled::Done)
}

/// The item as if it had been put again now, with this delay.
fn rescheduled(item: &Item, delay: Duration, attempt: &Attempt<'_>) -> Item {
    // A dead item of a group waits for the turn again.
    let is_dead = item.state == StoredState::Dead;
    let enters_again = is_dead;
    mutant!(RedriveKeepsTurn, let enters_again = false);
    Item {
        state: ready_after(delay, attempt),
        attempts: if is_dead { 0 } else { item.attempts },
        reason: if is_dead { String::new() } else { item.reason.clone() },
        trail: if is_dead { Trail::default() } else { item.trail_if_ready() },
        expiry: expiry_of(delay, &item.content, attempt),
        standing: if enters_again { entering(&item.content, attempt) } else { item.standing },
        ..item.clone()
    }
}

/// The item as it is remembered once it is done: without its content.
fn done(item: &Item, ending: Ending, retention: Duration, attempt: &Attempt<'_>) -> Item {
    let timer = (!retention.is_zero()).then(|| timer_of(retention, attempt));
    Item {
        state: StoredState::Done(timer),
        content: ItemContent {
            priority: item.content.priority,
            group: item.content.group.clone(),
            ..ItemContent::default()
        },
        expiry: None,
        trail: Trail::default(),
        ending,
        standing: if item.is_blocked() { Standing::Outside } else { item.standing },
        ..item.clone()
    }
}

/// Dead items are listed in the order of their puts.
fn dead(item: &Item) -> Item {
    let standing = match item.standing {
        Standing::First { entry, .. } => Standing::First { entry, place: item.order },
        Standing::Blocked { .. } | Standing::Outside => Standing::Outside,
    };
    Item { state: StoredState::Dead, standing, ..item.clone() }
}

/// The item after its last lease has expired.
fn buried(item: &Item, now_unix_ms: u64) -> Item {
    let reason = match item.reason.as_str() {
        "" if item.attempts == 1 => "its lease expired".to_owned(),
        "" => format!("its lease expired {} times", item.attempts),
        last => format!("{} attempts; the last nack said: {last}", item.attempts),
    };
    let trail = Trail { details: None, failure_unix_ms: Some(now_unix_ms), ..item.trail_if_ready() };
    Item { reason, trail, ..dead(item) }
}

/// Changes the item if this lease id holds it. The lease may have expired: as long as the value still has
/// its id, no other consumer has leased the item since.
fn with_lease(
    lease_id: LeaseId,
    old: &ItemValue,
    change: impl FnOnce(&Item, &Timer) -> ItemVerdict,
) -> ItemVerdict {
    let lost = |settled| Verdict::Unchanged(ItemAnswer::Settled(settled));
    let Some(item) = &old.item else { return lost(Settled::NoSuchItem) };
    match &item.state {
        StoredState::Done(_) => lost(Settled::AlreadyDone(item.ending)),
        StoredState::Leased(current, timer) if rules::holds(*current, lease_id) => change(item, timer),
        StoredState::Leased(..) | StoredState::Ready | StoredState::Delayed(_) | StoredState::Dead => {
            lost(Settled::LeaseLost)
        }
    }
}

fn apply_put(put: &PutItem, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    if let Some(is_own) = put::known(put, old, attempt) {
        return Verdict::Unchanged(if is_own { ItemAnswer::Put } else { ItemAnswer::Known(old.ending()) });
    }
    let item = put::new_item(put, old, attempt);
    match put.lease.clone() {
        None => changed(old, item, ItemAnswer::Put),
        Some(lease) => leased(old, &item, lease, put.now_unix_ms, attempt),
    }
}

fn apply_restore(backup: &ItemBackup, old: &ItemValue, attempt: &Attempt<'_>) -> ItemVerdict {
    let ItemBackup { view, order } = backup;
    if let Some(known) = old.item.as_ref().filter(|item| rules::is_duplicate(item, attempt.ages)) {
        if old.alive().is_some() || view.state == ItemState::Done {
            return Verdict::Unchanged(ItemAnswer::Known(known.ending));
        }
        if !known.is_discarded() {
            return Verdict::Unchanged(ItemAnswer::Settled(Settled::AlreadyDone(known.ending)));
        }
    }
    let remaining = view.remaining.unwrap_or_default();
    let item = Item {
        state: StoredState::Ready,
        content: view.content.clone(),
        order: *order,
        standing: entering(&view.content, attempt),
        after: None,
        kept: None,
        result: view.result.clone(),
        ending: Ending::Unknown,
        left_out: view.left_out,
        put_by: attempt.ballot.proposer,
        put_unix_ms: view.put_unix_ms,
        attempts: view.attempts,
        token: view.token,
        asked_ttl_ms: None,
        reason: view.reason.clone(),
        trail: Trail::default(),
        expiry: view
            .content
            .expires_after
            .map(|after| timer_of(view.expires_in.unwrap_or(remaining + after), attempt)),
    };
    let item = match view.state {
        // No consumer has a lease of this cluster, so it is as if the lease had expired.
        ItemState::Ready | ItemState::Leased => item,
        ItemState::Delayed | ItemState::Blocked => Item { state: ready_after(remaining, attempt), ..item },
        ItemState::Dead => dead(&item),
        ItemState::Done => done(&item, view.ending, remaining, attempt),
    };
    changed(old, item, ItemAnswer::Put)
}

fn apply_lease(
    lease: NewLease,
    now_unix_ms: u64,
    max_attempts: u32,
    retention: Duration,
    old: &ItemValue,
    attempt: &Attempt<'_>,
) -> ItemVerdict {
    let Some(item) = &old.item else { return Verdict::Unchanged(ItemAnswer::NotReady) };
    // This also refuses an item that another change has leased in the same round.
    if item.is_blocked() || !rules::may_lease(&item.state, attempt.ages) {
        return Verdict::Unchanged(ItemAnswer::NotReady);
    }
    if max_attempts > 0 && item.attempts >= max_attempts {
        return changed(old, buried(item, now_unix_ms), ItemAnswer::Buried);
    }
    if rules::has_expired(item, attempt.ages) {
        return changed(old, done(item, Ending::Expired, retention, attempt), ItemAnswer::Expired);
    }
    leased(old, item, lease, now_unix_ms, attempt)
}

/// The item with a new lease.
fn leased(
    old: &ItemValue,
    item: &Item,
    NewLease { id: lease_id, ttl, consumer }: NewLease,
    now_unix_ms: u64,
    attempt: &Attempt<'_>,
) -> ItemVerdict {
    let leased = Item {
        state: StoredState::Leased(lease_id, timer_of(ttl, attempt)),
        attempts: item.attempts.saturating_add(1),
        token: rules::next_token(item, attempt),
        trail: Trail { consumer, lease_unix_ms: Some(now_unix_ms), ..item.trail_if_ready() },
        asked_ttl_ms: None,
        ..item.clone()
    };
    let answer = ItemAnswer::Leased(Box::new(leased.clone()));
    changed(old, leased, answer)
}

impl Delay {
    /// The delay after this many attempts.
    pub(super) fn length(self, attempts: u32) -> Option<Duration> {
        match self {
            Delay::Length(length) => Some(length),
            Delay::Forever => None,
            Delay::Backoff(first, longest, random) => {
                let doubled = 2u32.saturating_pow(attempts.saturating_sub(1).min(31));
                let usual = first.saturating_mul(doubled).min(longest);
                let part = |spread: Duration| spread * random.into() / u16::MAX.into();
                Some(if usual + usual / 4 <= longest {
                    usual + part(usual / 4)
                } else {
                    longest - part((longest / 5).min(longest.saturating_sub(first)))
                })
            }
        }
    }
}
