//! Applies each request at most once, although a key remembers only its latest ones
//! (`docs/internals/design/keys.md#request-ids`). If the key may have forgotten a request, the outcome is unknown.

use super::value::{CompletedRequest, Generation, KeyValue, StoredResult};
use super::{Mutation, plain_ids};
use crate::consensus::register::{Attempt, StampKind};
use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::runtime::tiny_limits::capacity;
use crate::types::ids::{NumberedId, RequestId};
use crate::types::kind::KEY_HISTORY_STAMPS;
use crate::types::limits;
use crate::types::token::Token;

const REQUESTS_STAMP: u8 = KEY_HISTORY_STAMPS[0];
const CLOSED_STAMP: u8 = KEY_HISTORY_STAMPS[2];

/// Whether a request that is not listed may go on to its fence and precondition. If so, pins a client's repeat.
/// `first` is the token of the first accept, if the daemon itself repeats the write.
pub fn admit(value: &mut KeyValue, mutation: &Mutation, first: Option<Token>) -> bool {
    if first.is_some_and(|first| !are_complete_since(value, first)) {
        return false;
    }
    let Some(id) = mutation.request.and_then(RequestId::numbered) else { return true };
    if is_pinned(value, id) || is_superseded(value, id) {
        return false;
    }
    // An original is never compared with the mark, so neither load nor a wrong clock turns it away.
    !mutation.is_repeat || is_above_mark(value, id) && pin(value, id)
}

/// Whether a request with this id would push the first entry out of the list.
pub fn would_push_out(value: &KeyValue, id: RequestId) -> bool {
    value.requests.len() >= capacity(limits::REQUESTS_MAX) && entry_of_caller(value, id).is_none()
}

fn entry_of_caller(value: &KeyValue, id: RequestId) -> Option<usize> {
    let caller = id.numbered()?.caller;
    value.requests.iter().position(|other| other.id.numbered().is_some_and(|other| other.caller == caller))
}

/// Adds a request to the list. It replaces one entry at most, because [`are_complete_since`] relies on a list that
/// never shrinks.
pub fn remember(value: &mut KeyValue, request: CompletedRequest, attempt: &Attempt<'_>) {
    mutant!(
        RequestsShrink,
        while let Some(own) = entry_of_caller(value, request.id) {
            value.requests.remove(own);
        }
    );
    if let Some(own) = entry_of_caller(value, request.id) {
        value.requests.remove(own);
    }
    value.plain.last += u64::from(value.plain.last > 0 && request.id.numbered().is_none());
    value.requests.push(request);
    plain_ids::begin_serials(value, attempt.token());
    while value.requests.len() > capacity(limits::REQUESTS_MAX) {
        match value.requests.remove(0).id.numbered() {
            Some(pushed_out) => {
                mutant!(MarkFalls, value.open.mark = 0);
                value.open.mark = value.open.mark.max(pushed_out.number);
            }
            None => plain_ids::note_pushed_out(value),
        }
    }
    value.requests_stamp = Some(Stamp { ballot: attempt.ballot, ordinal: REQUESTS_STAMP });
}

/// Makes this the only request of a record in the archive.
pub fn keep_alone(value: &mut KeyValue, request: CompletedRequest, attempt: &Attempt<'_>) {
    value.requests = vec![request];
    value.requests_stamp = Some(Stamp { ballot: attempt.ballot, ordinal: REQUESTS_STAMP });
}

/// Drops the closed generation if it has expired, and closes the open one if there is room. So each mark and pin
/// lasts for at least [`limits::REQUESTS_KEPT`], and on a busy key for at most twice as long. Plain ids age with the
/// first generation that is closed after them.
pub fn rotate(value: &mut KeyValue, attempt: &Attempt<'_>) {
    let has_expired = |(_, stamp): &mut (Generation, Stamp)| {
        mutant!(GenerationsNeverExpire, return false);
        attempt.ages.has_expired(StampKind::KeyHistory, *stamp, limits::REQUESTS_KEPT)
    };
    let expired = value.closed.take_if(has_expired);
    let plain = &mut value.plain;
    if let Some((expired, _)) = &expired {
        plain.aged = plain.aged.max(expired.last_plain.min(plain.last));
        plain.archived = plain.archived.max(plain.aged);
    }
    mutant!(GenerationsExpireTogether, expired.inspect(|_| value.open = Generation::default()));
    if value.closed.is_none() && plain.last > plain.aged {
        value.open.last_plain = plain.last;
    }
    if value.closed.is_none() && value.open != Generation::default() {
        let stamp = Stamp { ballot: attempt.ballot, ordinal: CLOSED_STAMP };
        value.closed = Some((std::mem::take(&mut value.open), stamp));
    }
}

fn generations(value: &KeyValue) -> impl Iterator<Item = &Generation> {
    value.closed.iter().map(|(closed, _)| closed).chain([&value.open])
}

fn is_pinned(value: &KeyValue, id: NumberedId) -> bool {
    mutant!(PinsIgnored, return false);
    generations(value).any(|generation| generation.pins.contains(&id.into()))
}

/// Whether the caller has gone on to a later call, whose entry may have replaced that of this one.
fn is_superseded(value: &KeyValue, id: NumberedId) -> bool {
    mutant!(CallerOrderIgnored, return false);
    let mut listed = value.requests.iter().filter_map(|request| request.id.numbered());
    listed.any(|other| other.caller == id.caller && other.number > id.number)
}

fn is_above_mark(value: &KeyValue, id: NumberedId) -> bool {
    mutant!(MarkAdmitsEqual, return generations(value).all(|generation| id.number >= generation.mark));
    generations(value).all(|generation| id.number > generation.mark)
}

/// Returns `false` if there is no room.
fn pin(value: &mut KeyValue, id: NumberedId) -> bool {
    let pins: usize = generations(value).map(|generation| generation.pins.len()).sum();
    let has_room = pins < capacity(limits::PINS_MAX);
    value.open.pins.extend(has_room.then_some(RequestId::from(id)));
    mutant!(FullPinsAdmit, return true);
    has_room
}

/// Whether no request that was applied under the token `first`, or later, can have been pushed out of the list.
fn are_complete_since(value: &KeyValue, first: Token) -> bool {
    mutant!(RepeatTrustsFullList, return true);
    let is_earlier = |request: &CompletedRequest| own_version(request.result).is_some_and(|own| own < first);
    value.requests.len() < capacity(limits::REQUESTS_MAX)
        || value.requests_stamp.is_some_and(|latest| latest.ballot.token < first)
        || value.requests.iter().any(is_earlier)
}

/// The version that a request has made. A touch only reports that of an earlier write.
fn own_version(result: StoredResult) -> Option<Token> {
    match result {
        StoredResult::Set(version, _) | StoredResult::Counted(_, version) => Some(version),
        StoredResult::Deleted(version) => version,
        StoredResult::Touched(version, _) => {
            mutant!(RepeatTrustsTouch, return version);
            None
        }
    }
}
