//! Switches with which tests remove a rule of keys ([`mutant`]). Otherwise they decide nothing. Pure.

use super::WriteResult;
use super::value::KeyValue;
use crate::runtime::Moment;
use crate::runtime::mutant::{self, Mutant};
use crate::types::token::Token;

/// A read that finds an expired value commits the removal before it answers. Otherwise the value
/// could come back for the next reader, whose nodes have other clocks.
pub fn value_after_read(old: &KeyValue, without_expired: KeyValue) -> KeyValue {
    if mutant::is_on(Mutant::AbsentUnagreed) { old.clone() } else { without_expired }
}

/// Every request that was not refused is remembered, also if it had nothing to do.
pub fn must_remember(result: &WriteResult) -> bool {
    let had_nothing_to_do =
        matches!(result, WriteResult::Deleted { version: None } | WriteResult::Touched { version: None, .. });
    !had_nothing_to_do || !mutant::is_on(Mutant::NoOpUnremembered)
}

/// Fences stay when the value is removed, so that earlier holders of a lock can't write it again.
pub fn fences_after_removal(fences: Vec<(String, Token)>) -> Vec<(String, Token)> {
    if mutant::is_on(Mutant::FencesGoWithValue) { Vec::new() } else { fences }
}

/// If an earlier attempt of a write has an unknown outcome, an error of the last attempt does not
/// mean that nothing happened.
pub fn is_outcome_unknown(is_in_doubt: bool) -> bool {
    is_in_doubt && !mutant::is_on(Mutant::RepeatForgetsDoubt)
}

/// A watch reads all of its keys at this moment even if no change was announced, because
/// announcements can get lost.
pub fn scan_at(moment: Moment) -> Moment {
    if mutant::is_on(Mutant::WatchNeverScans) { Moment::FAR } else { moment }
}
