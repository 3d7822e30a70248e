//! The rules of items, one function each. [`super::change`] and the tasks of this module apply
//! them.
//!
//! Tests switch single rules off ([`mutant`]) to prove that another test notices. Without such a
//! switch each function is exactly the rule that its name states.

use std::time::Duration;

use super::value::{Item, ItemValue, Standing, StoredState};
use crate::consensus::register::{Ages, Attempt, Verdict};
use crate::runtime::mutant::{self, Mutant};
use crate::types::ids::{LeaseId, ProposerId};
use crate::types::token::Token;

/// Only the current lease id acks, nacks, extends or returns an item.
pub fn holds(current: LeaseId, lease_id: LeaseId) -> bool {
    current == lease_id || mutant::is_on(Mutant::AckByAnyone)
}

/// Whether an item can be leased now: it is ready, or its delay or earlier lease has expired. The
/// indexes of the nodes may be out of date, so this is decided from the agreed value.
pub fn may_lease(state: &StoredState, ages: &Ages) -> bool {
    let is_index_trusted = mutant::is_on(Mutant::IndexTrusted);
    match state {
        StoredState::Ready => true,
        StoredState::Delayed(timer) | StoredState::Leased(_, timer) => {
            timer.has_expired(ages) || is_index_trusted
        }
        StoredState::Dead | StoredState::Done(_) => is_index_trusted,
    }
}

/// Whether the item has waited too long for a consumer. Decided by the nodes' clocks, like all
/// other times.
pub fn has_expired(item: &Item, ages: &Ages) -> bool {
    item.expiry.is_some_and(|expiry| expiry.has_expired(ages) || mutant::is_on(Mutant::ExpiresAtOnce))
}

/// Whether the item was put by an earlier attempt of the same put: its order and daemon identify a
/// put.
pub fn is_own_put(item: &Item, order: Token, put_by: ProposerId) -> bool {
    (item.order, item.put_by) == (order, put_by) && !mutant::is_on(Mutant::PutsAgain)
}

/// Whether the id is taken: the item is in the queue, or it is done and still remembered.
pub fn is_duplicate(item: &Item, ages: &Ages) -> bool {
    let is_known = match &item.state {
        // Not to be remembered, although the record still exists.
        StoredState::Done(None) => false,
        StoredState::Done(Some(timer)) => !timer.has_expired(ages),
        StoredState::Ready | StoredState::Delayed(_) | StoredState::Leased(..) | StoredState::Dead => true,
    };
    is_known && !mutant::is_on(Mutant::PutsAgain)
}

/// Each lease of an item has a higher fencing token than the one before.
pub fn next_token(item: &Item, attempt: &Attempt<'_>) -> Token {
    if mutant::is_on(Mutant::ItemTokenStays) && item.token != Token::ZERO {
        return item.token;
    }
    attempt.token()
}

/// A lease that no consumer received does not count as an attempt.
pub fn attempts_without_last(attempts: u32) -> u32 {
    if mutant::is_on(Mutant::LostClaimsCount) { attempts } else { attempts.saturating_sub(1) }
}

/// A new item is handed to a waiter only if no other item is ready that comes before it.
pub fn may_hand_off(is_known_empty: bool) -> bool {
    is_known_empty || mutant::is_on(Mutant::HandsOffPastReady)
}

/// An item that this daemon has put is leased without a claim only if no other item is ready that comes
/// before it.
pub fn may_lease_own(comes_first: bool) -> bool {
    comes_first || mutant::is_on(Mutant::OwnItemsFirst)
}

/// If another item may have come between the items that this daemon has put, claims find them all.
pub fn gives_up_own() -> bool {
    !mutant::is_on(Mutant::OwnItemsKept)
}

/// Nodes keep only those marks of this daemon that are as young as its oldest claim in use. All
/// other marks end, so that no later item overtakes a marked one.
pub fn marks_to_keep(in_use_for: Duration, mark_ttl: Duration) -> Duration {
    if mutant::is_on(Mutant::MarksOutlastUse) { 2 * mark_ttl } else { in_use_for }
}

/// An item of a group waits for the turn when it is put, and again when it is redriven.
pub fn enters_group(old: Option<&Item>, new: &Item) -> bool {
    let is_redriven = old.is_some_and(|old| old.state == StoredState::Dead);
    !new.is_finished()
        && old.is_none_or(Item::is_finished)
        && !(is_redriven && mutant::is_on(Mutant::RedriveKeepsTurn))
}

/// An item that was given back holds up its group.
pub fn standing_after_nack(item: &Item) -> Standing {
    if mutant::is_on(Mutant::TurnEndsAtNack) { Standing::Outside } else { item.standing }
}

/// The turn of an item ends when the effects of its ack have happened, so the next one sees them.
pub fn has_turn_ended(value: &ItemValue) -> bool {
    value.is_complete() || (mutant::is_on(Mutant::TurnEndsBeforeEffects) && value.alive().is_none())
}

/// Of the daemons that pass on the same turn, only the first one does.
pub fn may_pass_turn(is_expected: bool) -> bool {
    is_expected || mutant::is_on(Mutant::TurnUnchecked)
}

/// The register of a group orders its items, whatever the daemons' clocks say.
pub fn orders_by_group() -> bool {
    !mutant::is_on(Mutant::OrderByClock)
}

/// The nodes answer at different times, so a scan may show an item without an earlier one.
pub fn is_next_in_group(is_confirmed: bool) -> bool {
    is_confirmed || mutant::is_on(Mutant::FirstScanTrusted)
}

/// An item that gets the turn goes to the end of the queue, behind those of other groups.
pub fn place_in_turn(item: &Item, now: Token) -> Token {
    if mutant::is_on(Mutant::TurnKeepsPlace) { item.order } else { now }
}

/// The change that counts a delivery checks the limits. An earlier read may be out of date.
pub fn may_deliver(room: u32) -> bool {
    room > 0 || mutant::is_on(Mutant::LimitsUnchecked)
}

/// An expired lease is ended before its slot is freed. Otherwise its holder could extend it.
pub fn revocation<V, A>(verdict: Verdict<V, A>) -> Verdict<V, A> {
    match verdict {
        Verdict::Changed(_, answer) if mutant::is_on(Mutant::ExpiredLeaseStays) => Verdict::Unchanged(answer),
        verdict => verdict,
    }
}

/// Only the effects of a committed plan happen.
pub fn carries_out(is_committed: bool) -> bool {
    is_committed || mutant::is_on(Mutant::EffectsWithoutCommit)
}

/// A plan stays for as long as it can be committed, however late.
pub fn keeps_plan(can_be_committed: bool) -> bool {
    can_be_committed && !mutant::is_on(Mutant::OpenPlansDropped)
}

/// A ticket stays for as long as its plan.
pub fn keeps_ticket(has_plan: bool) -> bool {
    has_plan && !mutant::is_on(Mutant::LiveTicketsSwept)
}

/// Each daemon does the chores that are due.
pub fn does_chores() -> bool {
    !mutant::is_on(Mutant::NoChores)
}

/// Of the daemons that put the same occurrence, only the first one does.
pub fn may_advance_schedule(is_expected: bool) -> bool {
    is_expected || mutant::is_on(Mutant::OccurrenceUnchecked)
}

/// The clocks of a quorum decide whether an occurrence is due.
pub fn schedule_time(of_nodes: Option<u64>, of_daemon: u64) -> Option<u64> {
    if mutant::is_on(Mutant::ScheduleByOwnClock) { Some(of_daemon) } else { of_nodes }
}
