//! Refuses the writes of a lock's earlier holders, although a key remembers only some locks
//! (`docs/internals/design/keys.md#fences`). Pure.

use super::bookmarks::Subject;
use super::value::{FenceFloor, KeyBackup, KeyValue};
use super::{Fence, rules};
use crate::runtime::mutant;
use crate::runtime::tiny_limits::capacity;
use crate::types::limits;
use crate::types::token::Token;

fn highest(value: &KeyValue, lock: &str) -> Option<Token> {
    value.fences.iter().find(|(known, _)| known == lock).map(|(_, token)| *token)
}

/// The token of a later holder, if the key remembers that one has written it.
pub fn later_holder(value: &KeyValue, fence: &Fence) -> Option<Token> {
    highest(value, fence.lock.as_str()).filter(|highest| rules::is_fenced_off(fence.token, *highest))
}

/// The floor, if the key may have forgotten a later holder. The lock must then confirm the token. `confirmed_at` is
/// [`FenceFloor::writes`] from before such a confirmation.
pub fn doubt(value: &KeyValue, fence: &Fence, confirmed_at: Option<u64>) -> Option<FenceFloor> {
    mutant!(ForgottenFencesPass, return None);
    let floor = value.floor.filter(|floor| fence.token <= floor.token)?;
    // A new holder may have written since, but its fence stays for as many writes as the list has entries.
    let is_recent = |at: u64| floor.pushed_out_at <= at + capacity(limits::FENCES_MAX) as u64;
    let is_confirmed =
        confirmed_at.is_some_and(|at| is_recent(at) || Subject::from(fence).is_unwritten_since(value, at));
    mutant!(ConfirmationsNeverExpire, let is_confirmed = confirmed_at.is_some());
    (!is_confirmed && highest(value, fence.lock.as_str()).is_none()).then_some(floor)
}

/// Remembers the token. The latest fence is the last one. If there are too many, the first goes: no
/// client has written under that lock for longest. `now` is the token of the change.
pub fn note(value: &mut KeyValue, lock: &str, token: Token, now: Token) {
    let token = token.max(highest(value, lock).unwrap_or_default());
    value.fences.retain(|(known, _)| known != lock);
    value.fences.push((lock.to_owned(), token));
    let Some(surplus) = value.fences.len().checked_sub(capacity(limits::FENCES_MAX)) else { return };
    let floor = value.floor.get_or_insert(FenceFloor { writes: now.get(), ..FenceFloor::default() });
    floor.writes += 1;
    for (_, forgotten) in value.fences.drain(..surplus) {
        floor.token = floor.token.max(forgotten);
        floor.pushed_out_at = floor.writes;
    }
}

/// Adds the fences of a backup. Of two fences of a lock the higher one stays.
pub fn restore(value: &mut KeyValue, backup: &KeyBackup, now: Token) {
    let own = std::mem::take(&mut value.fences);
    value.bookmarks.clear();
    let own_floor = value.floor.map(|floor| floor.token);
    let their_floor = backup.floor.or(FenceFloor::guessed(&backup.fences).map(|floor| floor.token));
    for (fences, others, floor) in [(&backup.fences, &own, own_floor), (&own, &backup.fences, their_floor)] {
        for (lock, token) in fences {
            // The other side may have forgotten a higher token of this lock. The floor then stands for both.
            if Some(*token) > floor || others.iter().any(|(known, _)| known == lock) {
                note(value, lock, *token, now);
            }
        }
    }
    if let Some(token) = own_floor.max(their_floor) {
        let token = token.max(value.floor.map_or(Token::ZERO, |floor| floor.token));
        let writes = now.get().max(value.floor.map_or(0, |floor| floor.writes)) + limits::FENCES_MAX as u64;
        value.floor = Some(FenceFloor { token, writes, pushed_out_at: writes });
    }
}
