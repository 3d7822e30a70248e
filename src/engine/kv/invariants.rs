//! What holds for a key after any change (`docs/internals/protocol.md#invariants`). Pure.

use super::value::KeyValue;

/// Returns what the step would do wrong. A removal always passes, so that a key with a wrong version can be deleted.
pub(super) fn check(old: &KeyValue, new: &KeyValue) -> Result<(), &'static str> {
    let Some(stored) = new.stored.as_ref().filter(|_| new.version <= old.version) else { return Ok(()) };
    if new.version < old.version {
        return Err("lower the key's version");
    }
    match &old.stored {
        Some(before) if before.data == stored.data => Ok(()),
        Some(_) | None => Err("change the key's value without a new version"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::value::Stored;
    use crate::types::token::Token;

    #[test]
    fn steps_of_a_key_are_checked() {
        let key = |(version, data): (u64, Option<&'static str>)| KeyValue {
            stored: data.map(|data| Stored { data: data.into(), expiry: None }),
            version: Token::ZERO.plus(version),
            ..KeyValue::default()
        };
        for (old, new, is_allowed) in [
            ((0, None), (1, Some("a")), true),
            ((1, Some("a")), (1, Some("a")), true),
            ((1, Some("a")), (1, Some("b")), false),
            ((1, None), (1, Some("a")), false),
            ((2, Some("a")), (1, Some("a")), false),
            ((9, Some("a")), (2, None), true),
        ] {
            assert_eq!(check(&key(old), &key(new)).is_ok(), is_allowed, "{old:?} to {new:?}");
        }
    }
}
