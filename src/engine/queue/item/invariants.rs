//! What holds for an item after any change (`docs/internals/protocol.md#invariants`). Pure.

use super::value::{ItemValue, StoredState};
use crate::types::ids::LeaseId;
use crate::types::token::Token;

/// Returns what the step would do wrong. A lease that has ended can't come back, because it would need a new token.
pub(super) fn check(old: &ItemValue, new: &ItemValue) -> Result<(), &'static str> {
    let Some((lease_id, token)) = lease_of(new) else { return Ok(()) };
    let last_token = old.item.as_ref().map_or(Token::ZERO, |item| item.token);
    let is_same_lease = lease_of(old).is_some_and(|(before, _)| before == lease_id);
    if is_same_lease && token < last_token {
        Err("lower the fencing token of the item's lease")
    } else if !is_same_lease && token <= last_token {
        Err("lease the item with a fencing token that is not above the last one")
    } else {
        Ok(())
    }
}

fn lease_of(value: &ItemValue) -> Option<(LeaseId, Token)> {
    let item = value.item.as_ref()?;
    if let StoredState::Leased(lease_id, _) = item.state { Some((lease_id, item.token)) } else { None }
}
