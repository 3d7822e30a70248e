//! How an item is put, also into a group. Pure. See `docs/internals/design/groups.md#puts-of-several-items`.

use std::time::Duration;

use super::{Draft, Item, ItemValue, Link, PutItem, Standing, StoredState, Timer, rules};
use crate::consensus::register::Attempt;
use crate::queue::{EffectSet, Ending, ItemContent};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::ids::ItemId;
use crate::types::token::Token;

/// A step of a put into a group.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupStep {
    /// Put the first item of a call, unless its id is known.
    First {
        /// The group has given the turn to this entry in advance. Only an attempt below this token takes it.
        turn: Option<Token>,
        /// The call has more items. If it repeats another one, they all keep their places.
        has_more: bool,
    },
    /// Store a later item as a draft, unless its id is known. The id names the item before it.
    Draft(ItemId),
    /// Put the item if it still has the draft with this entry.
    Confirm { entry: Token, after: Option<Link> },
}

/// The new value if there is one, and whether the item or its draft is from this put.
pub fn in_group(
    put: &PutItem,
    step: &GroupStep,
    old: &ItemValue,
    attempt: &Attempt<'_>,
) -> (Option<ItemValue>, bool) {
    if let Some(is_own) = known(put, old, attempt) {
        return (None, is_own);
    }
    // An earlier call has left this, or a repeat that runs at the same time.
    let draft = old.draft.as_deref().filter(|draft| draft.put.content.group == put.content.group);
    let repeated = draft.filter(|draft| draft.put.content == put.content);
    let entry = draft.map_or(attempt.token(), |draft| draft.entry);
    let with = |item| ItemValue { item: Some(item), draft: None, ..old.clone() };
    let blocked = |order, after: Option<Link>| Item {
        order,
        standing: Standing::Blocked { entry },
        after: after.map(Box::new),
        ..new_item(put, old, attempt)
    };
    // A turn that the group has given in advance is taken only under a ballot that can be outbid.
    let token = attempt.token();
    mutant!(LateTurnTaken, let token = Token::ZERO);
    let new = match step {
        GroupStep::First { turn: Some(turn), .. } if draft.is_none() && token < *turn => with(Item {
            standing: Standing::First { entry: *turn, place: attempt.token() },
            ..new_item(put, old, attempt)
        }),
        GroupStep::First { has_more, .. } => {
            let order = repeated.filter(|_| *has_more).map_or(put.order, |draft| draft.put.order);
            with(blocked(order, repeated.and_then(Draft::link)))
        }
        GroupStep::Draft(after) => {
            let put = PutItem { order: repeated.map_or(put.order, |draft| draft.put.order), ..put.clone() };
            let draft = Some(Box::new(Draft { put, entry, after: Some(after.clone()) }));
            // The draft lasts from its latest put on.
            ItemValue { draft, waits_since: None, ..old.clone() }
        }
        GroupStep::Confirm { entry, after } if draft.is_some_and(|draft| draft.entry == *entry) => {
            with(blocked(put.order, after.clone()))
        }
        GroupStep::Confirm { .. } => return (None, false),
    };
    (Some(new), true)
}

impl Draft {
    /// The link that the item gets if its own call does not confirm it.
    pub fn link(&self) -> Option<Link> {
        self.after.clone().map(|id| Link { id, entry: None })
    }
}

/// If the id is taken: whether that was done by an earlier attempt of this put.
pub fn known(put: &PutItem, old: &ItemValue, attempt: &Attempt<'_>) -> Option<bool> {
    let item = old.item.as_ref()?;
    let is_own = rules::is_own_put(item, put.order, put.put_by);
    (is_own || rules::is_duplicate(item, attempt.ages)).then_some(is_own)
}

/// The item that a put makes. If it has a group, it is blocked.
pub fn new_item(put: &PutItem, old: &ItemValue, attempt: &Attempt<'_>) -> Item {
    Item {
        state: ready_after(put.delay, attempt),
        content: put.content.clone(),
        order: put.order,
        put_by: put.put_by,
        standing: entering(&put.content, attempt),
        after: None,
        kept: None,
        result: None,
        ending: Ending::Unknown,
        left_out: EffectSet::default(),
        asked_ttl_ms: None,
        put_unix_ms: put.now_unix_ms,
        attempts: 0,
        // If the id was used before, the fencing tokens must keep growing.
        token: old.item.as_ref().map_or(Token::ZERO, |item| item.token),
        reason: String::new(),
        expiry: expiry_of(put.delay, &put.content, attempt),
        trail: Default::default(),
    }
}

/// The standing of an item that is put, imported or redriven.
pub fn entering(content: &ItemContent, attempt: &Attempt<'_>) -> Standing {
    content.group.as_ref().map_or(Standing::Outside, |_| Standing::Blocked { entry: attempt.token() })
}

pub fn timer_of(length: Duration, attempt: &Attempt<'_>) -> Timer {
    Timer { stamp: attempt.stamp(), length_ms: millis(length) }
}

pub fn ready_after(delay: Duration, attempt: &Attempt<'_>) -> StoredState {
    if delay.is_zero() { StoredState::Ready } else { StoredState::Delayed(timer_of(delay, attempt)) }
}

/// The expiry of an item that becomes ready after `delay`.
pub fn expiry_of(delay: Duration, content: &ItemContent, attempt: &Attempt<'_>) -> Option<Timer> {
    content.expires_after.map(|after| timer_of(delay + after, attempt))
}
