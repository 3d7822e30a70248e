//! Rules of agreement that a test can switch off. Each function is named after its rule and returns
//! what the correct protocol needs, unless a test has taken the rule out
//! ([`mutant`](crate::runtime::mutant)).

use std::time::Duration;

use crate::consensus::members::View;
use crate::node::operation::Stamp;
use crate::runtime::mutant::{self, Mutant};
use crate::types::quorum::{ClusterSize, QuorumStatus, Tally};
use crate::types::token::{Ballot, Token};

// ---- What answers show

/// A read needs the answers of q nodes.
pub(super) fn read_status(tally: &Tally) -> QuorumStatus {
    match tally.yes() > 0 && mutant::is_on(Mutant::ReadsFromOne) {
        true => QuorumStatus::Reached,
        false => tally.status(),
    }
}

/// A value that q nodes showed to a prepare is committed.
pub(super) fn is_committed(by_quorum: bool) -> bool {
    by_quorum || mutant::is_on(Mutant::AnswersUnfinished)
}

/// A value that q nodes showed to a read is committed.
pub(super) fn is_read_committed(by_quorum: bool) -> bool {
    is_committed(by_quorum) || mutant::is_on(Mutant::ReadsFromOne)
}

/// Under a fast ballot, a value that q nodes show may still lose to another one.
pub(super) fn nodes_to_commit(ballot: Ballot, size: ClusterSize) -> usize {
    if ballot.is_fast() && !mutant::is_on(Mutant::FastReadByQuorum) { size.nodes() } else { size.quorum() }
}

/// The current value is the one with the highest ballot.
pub(super) fn is_current(ballot: Ballot, highest: Ballot) -> bool {
    ballot != Ballot::ZERO && (ballot == highest || mutant::is_on(Mutant::NotTheHighest))
}

/// A record that was copied from another node proves nothing: its node took no part in the round.
pub(super) fn took_part(copied: bool) -> bool {
    !copied || mutant::is_on(Mutant::CopiedCounts)
}

/// Answers that were given under different member lists never count together.
pub(super) fn counts_anew_under_new_list() -> bool {
    !mutant::is_on(Mutant::MixedLists)
}

// ---- Time

/// A stamp is old enough when it is older than its whole length.
pub(super) fn whole_length(length: Duration) -> Duration {
    if mutant::is_on(Mutant::ExpiredEarly) { length / 2 } else { length }
}

/// q nodes must say that a stamp is old enough, because the clocks of fewer may be wrong.
pub(super) fn are_enough_clocks(nodes: usize, size: ClusterSize) -> bool {
    nodes >= size.quorum() || nodes > 0 && mutant::is_on(Mutant::ExpiredByOne)
}

/// For the same reason, a node learns only an age that q nodes confirm.
pub(super) fn witnesses_of_age(size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::AgeFromOne) { 1 } else { size.quorum() }
}

/// The age of another stamp says nothing about this one.
pub(super) fn is_same_stamp(held: Stamp, asked: Stamp) -> bool {
    held == asked || mutant::is_on(Mutant::ExpiredByAnyStamp)
}

/// Each lease ends a little early for its holder, because clocks run at slightly different speeds.
pub(super) fn drift_margin(margin: Duration) -> Duration {
    if mutant::is_on(Mutant::NoDriftMargin) { Duration::ZERO } else { margin }
}

/// No lease is granted until every lease from before a recovery has expired.
pub(super) fn may_grant(earlier_expired: bool) -> bool {
    earlier_expired || mutant::is_on(Mutant::GrantsWhileRecovering)
}

/// While a recovery waits, a lease is extended only by a daemon that knows that it is still
/// running.
pub(super) fn may_extend(is_running: bool) -> bool {
    is_running || mutant::is_on(Mutant::ExtendsWhileRecovering)
}

/// The warm path is closed as soon as a stamp may be old enough.
pub(super) fn needs_ages(may_be_aged: bool) -> bool {
    may_be_aged && !mutant::is_on(Mutant::WarmNeverExpires)
}

// ---- Changes

/// A change can't be withdrawn after its accept was sent. Takes and returns a state of
/// [`Cancellation`](super::cancellation::Cancellation), where 0 means that it can.
pub(super) fn state_once_sent(frozen: u8) -> u8 {
    if mutant::is_on(Mutant::ChangesetThaws) { 0 } else { frozen }
}

/// The rounds of the items of one put begin in their order, so each node receives the items in order.
pub(super) fn in_order<T>(mut rounds: Vec<T>) -> Vec<T> {
    if mutant::is_on(Mutant::PutsScattered) {
        rounds.reverse();
    }
    rounds
}

/// A round that failed leaves no warm promise.
pub(super) fn after_use<T>(promise: Option<T>) -> Option<T> {
    promise.filter(|_| mutant::is_on(Mutant::WarmTwice))
}

/// A claim also returns items for which a node has given a higher promise.
pub(super) fn is_claimed(is_promised: bool) -> bool {
    is_promised || !mutant::is_on(Mutant::OutbidLeftOut)
}

/// A round counts answers by the size of the list that they were given under.
pub(super) fn counts_by_new_size() -> bool {
    !mutant::is_on(Mutant::RoundKeepsSize)
}

/// An export reads the keys of a quorum, because any member may have missed a register.
pub(super) fn members_to_scan(size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::ExportsFromOne) { 1 } else { size.quorum() }
}

/// Tokens continue above those of an import, whatever the clocks say.
pub(super) fn imported_token(token: Token) -> Token {
    if mutant::is_on(Mutant::ImportIgnoresTokens) { Token::ZERO } else { token }
}

/// An extension with a shorter TTL keeps the time that the lease has left.
pub(super) fn keeps_promised_time(is_shorter: bool) -> bool {
    is_shorter && !mutant::is_on(Mutant::ExtendShortens)
}

/// A round finishes a creation only if all nodes that have answered show it.
pub(super) fn may_be_created(is_on_all: bool) -> bool {
    is_on_all || mutant::is_on(Mutant::FinishesAnyCreation)
}

/// A warm promise ends with a recovery, because its value may be lost.
pub(super) fn keeps_warm(then: Option<&View>, now: Option<&View>) -> bool {
    then.zip(now).is_some_and(|(then, now)| !now.has_recovered_since(then))
        || mutant::is_on(Mutant::WarmOutlivesRecovery)
}
