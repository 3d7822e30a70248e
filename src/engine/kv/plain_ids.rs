//! Ids that are not numbered. A key pushes out a young one only when it is in the archive, and from then on a write
//! has to look there (`docs/internals/design/keys.md#plain-ids`). Pure.

use super::value::{CompletedRequest, KeyValue};
use crate::runtime::mutant;
use crate::runtime::tiny_limits::capacity;
use crate::types::limits;
use crate::types::token::Token;

/// The plain ids of the list with their serials, the oldest first.
fn listed(value: &KeyValue) -> impl Iterator<Item = (u64, &CompletedRequest)> {
    let plain = || value.requests.iter().filter(|request| request.id.numbered().is_none());
    (value.plain.last.saturating_sub(plain().count() as u64) + 1..).zip(plain())
}

/// Starts the serials when the list is half full, so that its ids can age before they are pushed out.
pub fn begin_serials(value: &mut KeyValue, token: Token) {
    let most = capacity(limits::REQUESTS_MAX);
    if value.plain.last == 0 && value.requests.len() >= most / 2 && listed(value).next().is_some() {
        value.plain.last = token.get() + most as u64;
    }
}

/// If the first entry of the list must not be pushed out yet: all plain ids that the archive lacks.
pub fn unarchived(value: &KeyValue) -> Vec<(u64, CompletedRequest)> {
    mutant!(PlainIdsUnarchived, return Vec::new());
    let is_unsafe = |(serial, _): &(u64, _)| *serial > value.plain.archived;
    let is_first_plain = value.requests.first().is_some_and(|first| first.id.numbered().is_none());
    if !is_first_plain || !listed(value).next().is_some_and(|first| is_unsafe(&first)) {
        return Vec::new();
    }
    listed(value).map(|(serial, request)| (serial, request.clone())).collect()
}

/// The list has just pushed out a plain id.
pub fn note_pushed_out(value: &mut KeyValue) {
    let serial = value.plain.last.saturating_sub(listed(value).count() as u64);
    if serial > value.plain.aged {
        value.open.pushed_out = serial;
    }
}

/// The serial of the latest id that was pushed out and may still be young; zero for none.
pub fn pushed_out(value: &KeyValue) -> u64 {
    value.open.pushed_out.max(value.closed.as_ref().map_or(0, |(closed, _)| closed.pushed_out))
}

/// If an id is not in the list now, and not in the archive afterwards, it has no serial up to this one.
pub fn horizon(value: &KeyValue) -> u64 {
    mutant!(LookupsNeverExpire, return u64::MAX);
    value.plain.last.max(pushed_out(value))
}
