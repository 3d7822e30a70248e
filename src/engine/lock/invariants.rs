//! What holds for a lock after any change (`docs/internals/protocol.md#invariants`). Pure.

use super::value::LockValue;

/// Returns what the step would do wrong.
pub(super) fn check(old: &LockValue, new: &LockValue) -> Result<(), &'static str> {
    if new.highest_token < old.highest_token {
        return Err("lower the lock's highest fencing token");
    }
    // Both lists are in the order of the grants, so one pass pairs them.
    let mut earlier = old.holders.iter();
    for holder in &new.holders {
        match earlier.find(|before| before.token == holder.token) {
            Some(before) if before.lease_id.is_none() && holder.lease_id.is_some() => {
                return Err("bring back a lease that has ended");
            }
            Some(_) => {}
            None if holder.token <= old.highest_token => {
                return Err("grant a fencing token that is not above the earlier ones");
            }
            None if holder.is_shared && new.holders.iter().any(|other| !other.is_shared) => {
                return Err("share the lock with a holder that does not share it");
            }
            None if !holder.is_shared && new.holders.len() > new.limit as usize => {
                return Err("give the lock more holders than its limit");
            }
            None => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::calls::Calls;
    use crate::lock::value::Holder;
    use crate::node::operation::Stamp;
    use crate::types::ids::{LeaseId, Owner};
    use crate::types::token::{Ballot, Token};

    /// The highest token, then a word for each holder: its token, `s` if it shares, and `-` if its lease has ended.
    fn lock(limit: u32, words: &str) -> LockValue {
        let token = |word: &str| Token::ZERO.plus(word[..1].parse().unwrap());
        let holder = |word: &str| Holder {
            lease_id: (!word.contains('-')).then(|| LeaseId::from_bytes([1; 16])),
            calls: Calls::ONE,
            owner: Owner::parse("alice").unwrap(),
            token: token(word),
            is_shared: word.contains('s'),
            ttl_ms: 1_000,
            lost_delay_ms: 0,
            stamp: Stamp { ballot: Ballot::ZERO, ordinal: 0 },
            shares_stamp: false,
            min_hold: None,
            attributes: Vec::new(),
            extended_by: None,
        };
        let holders = words.split(' ').skip(1).map(holder).collect();
        LockValue { limit, holders, highest_token: token(words), ..LockValue::default() }
    }

    #[test]
    fn steps_of_a_lock_are_checked() {
        for (limit, old, new, violation) in [
            (1, "0", "1 1", ""),
            (1, "1 1", "2 2", ""),
            (1, "1 1", "1 1-", ""),
            (2, "2 1 2", "3 2 3", ""),
            (1, "1 1s", "2 1s 2s", ""),
            (1, "1 1", "2 1 2", "more holders"),
            (1, "1 1-", "2 1- 2", "more holders"),
            (1, "1 1s", "2 1s 2", "more holders"),
            (1, "1 1", "2 1 2s", "does not share"),
            (1, "2", "2 2", "not above"),
            (1, "2 2", "1", "lower"),
            (1, "1 1-", "1 1", "has ended"),
            // A lock that is wrong already can be released or forced.
            (1, "3 1 2 3", "3 1 3", ""),
            (2, "1 3 2", "1 2", ""),
        ] {
            let found = check(&lock(limit, old), &lock(limit, new)).err().unwrap_or_default();
            assert!(
                found.contains(violation) && found.is_empty() == violation.is_empty(),
                "{old} to {new}: {found}"
            );
        }
    }
}
