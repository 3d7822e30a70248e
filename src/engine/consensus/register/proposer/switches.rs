//! Rules of the proposer that a test can switch off. Each function is named after its rule and does
//! what the correct protocol needs, unless a test has taken the rule out
//! ([`mutant`](crate::runtime::mutant)).

use super::super::kind::Kind;
use super::changeset::AppliedChangeset;
use super::core::{Proposer, Step};
use super::round::{ChangeOutcome, RoundResult};
use crate::consensus::machine::Action;
use crate::runtime::Moment;
use crate::runtime::mutant::{self, Mutant};
use crate::types::quorum::{ClusterSize, Tally};
use crate::types::token::{Ballot, Token};

// ---- The warm path

impl<K: Kind> Proposer<K> {
    /// Answers are current: if a changeset changes nothing, a read answers it, and never the value that
    /// this daemon remembers. Another daemon may have changed the value since.
    pub(super) fn answer_by_read(&mut self, changeset: AppliedChangeset<K>) -> Step<K> {
        if changeset.is_changed || !mutant::is_on(Mutant::WarmAnswers) {
            return self.read();
        }
        let outcomes = changeset.into_unchanged(Ballot::ZERO);
        Action::Done(RoundResult { outcomes, warm: self.warm.take(), agreed: None, unreadable: None })
    }
}

/// A warm promise is used once, because one ballot carries one value.
pub(super) fn use_once<T: Clone>(promise: &mut Option<T>) -> Option<T> {
    if mutant::is_on(Mutant::WarmTwice) { promise.clone() } else { promise.take() }
}

// ---- Promises

/// Items of a queue are leased only with the promises of q nodes.
pub(super) fn promises_needed(size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::LeasesOnFewer) { 0 } else { size.quorum() }
}

/// A node that only showed its record has promised nothing, so a change needs another prepare.
pub(super) fn lacks_promises(only_shown: usize) -> bool {
    only_shown > 0 && !mutant::is_on(Mutant::ProposesOnShown)
}

/// So does writing a value again. A creation can find its own value beside such a record.
pub(super) fn lacks_promises_to_finish(only_shown: usize) -> bool {
    only_shown > 0 && !mutant::is_on(Mutant::FinishesOnShown)
}

/// No later ballot uses a token that a change of the changeset may have got.
pub(super) fn reserved_up_to(last: Token) -> Token {
    if mutant::is_on(Mutant::TokensNotReserved) { Token::ZERO } else { last }
}

// ---- New names

/// A creation has a fast ballot, so that every value from an ordinary round takes precedence.
pub(super) fn ballot_of_creation(vid: Ballot) -> Ballot {
    if mutant::is_on(Mutant::CreatesUnderOwnBallot) { vid } else { vid.to_fast() }
}

/// A creation is agreed on only if all nodes have stored it.
pub(super) fn nodes_to_create(size: ClusterSize) -> usize {
    if mutant::is_on(Mutant::CreatedByQuorum) { size.quorum() } else { size.nodes() }
}

/// A creation counts as never sent only if all nodes have refused it.
pub(super) fn have_all_answered(tally: Tally) -> bool {
    tally.outstanding() == 0 || tally.yes() > 1 && mutant::is_on(Mutant::CreationRefusedByQuorum)
}

// ---- Retries

/// An attempt that is in the history of the value was applied, so it is not applied again.
pub(super) fn own_attempt(found: Option<usize>) -> Option<usize> {
    found.filter(|_| !mutant::is_on(Mutant::RetryAppliesAgain))
}

/// A retry applies the changes only if the history shows that no earlier attempt did.
pub(super) fn may_apply_again(history_is_complete: bool) -> bool {
    history_is_complete || mutant::is_on(Mutant::RetryAppliesAgain)
}

/// A value that was made under `first` or later may have been forgotten if the floor is as high.
pub(super) fn may_be_forgotten(first: Ballot, floor: Ballot) -> bool {
    floor >= first && !mutant::is_on(Mutant::RetryIgnoresFloor)
}

/// After an accept was sent, there is no answer without another accept.
pub(super) fn needs_accept(was_sent: bool) -> bool {
    was_sent && !mutant::is_on(Mutant::AnswersWithoutAccept)
}

/// A node whose answer is lost may have stored the value.
pub(super) fn lost_may_be_stored() -> bool {
    !mutant::is_on(Mutant::LostIsRefused)
}

// ---- Leases

/// A lease counts from before its accept was sent, and not from the answer.
pub(super) fn count_leases_from_sending<A>(
    mut outcomes: Vec<ChangeOutcome<A>>,
    answered: Moment,
) -> Vec<ChangeOutcome<A>> {
    if mutant::is_on(Mutant::LeaseFromAnswer) {
        for outcome in &mut outcomes {
            if let ChangeOutcome::Done { first_sent: Some(first_sent), .. } = outcome {
                *first_sent = answered;
            }
        }
    }
    outcomes
}
