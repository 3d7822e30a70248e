//! The two checksums after the value in a record (`docs/internals/design/data-loss.md#damaged-records`).
//!
//! The *seal* covers the header. It has the ballot's token in 7 bytes, and then the CRC-32 of everything
//! from the ballot to the end of the history, except for the flag "copied", which nodes change.
//!
//! The checksum of the value follows. It has two bytes of the CRC-32 of the register's key, and then the CRC-32
//! of the value's vid, the value, the seal and those two bytes. The vid is stored as its distance from the
//! ballot, so the ballot's token is covered, too.
//!
//! A stored record may lack the seal, or both the seal and the checksum. It may also have a seal that was kept as
//! a part of the value when that was written again. The header is then another one, so
//! a seal only applies under its own token. A digest of the token would not do: with a collision, the
//! record would count as damaged on all nodes.

use serde::Deserialize;
use serde::de::IgnoredAny;
use unsigned_varint::decode;

use crate::node::constants::{COPIED, STATE, VALUE_VERSION};
use crate::node::operation::RegisterKey;
use crate::runtime::mutant;
use crate::types::token::Ballot;

/// The part of a checksum that names its register.
pub(super) type NameSum = [u8; 2];

/// The first byte of a token is zero.
const SEALED_TOKEN: usize = 7;
type Seal = [u8; SEALED_TOKEN + 4];

/// Position of the byte with the state in a record.
pub(super) const STATE_AT: usize = STATE - 1;

/// The part of the checksum for this register.
pub(super) fn name_sum(key: &RegisterKey) -> NameSum {
    let [.., high, low] = crc32fast::hash(key.as_bytes()).to_be_bytes();
    [high, low]
}

fn sum(vid: Ballot, named_value: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&vid.to_bytes());
    hasher.update(named_value);
    hasher.finalize().to_be_bytes()
}

/// Appends a value and its checksums to a header. An empty value has none.
pub(super) fn append(out: &mut Vec<u8>, key: &RegisterKey, vid: Ballot, value: &[u8]) {
    if !value.is_empty() {
        let start = out.len();
        let seal = seal_of(out);
        out.extend_from_slice(value);
        out.extend(seal);
        out.extend(name_sum(key));
        out.extend(sum(vid, &out[start..]));
    }
}

/// The seal of the bytes before a value.
fn seal_of(header: &[u8]) -> Seal {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header[Ballot::BYTES..STATE_AT]);
    hasher.update(&[header[STATE_AT] & !COPIED]);
    hasher.update(&header[STATE_AT + 1..]);
    let mut seal = Seal::default();
    seal[..SEALED_TOKEN].copy_from_slice(&header[Ballot::BYTES + 1..][..SEALED_TOKEN]);
    seal[SEALED_TOKEN..].copy_from_slice(&hasher.finalize().to_be_bytes());
    seal
}

/// Takes the seal off a value that has passed [`check`], if it has one. `None` if the header is damaged.
pub(super) fn unseal<'a>(header: &[u8], sealed: &'a [u8], is_list: bool) -> Option<&'a [u8]> {
    let Some((value, found)) = sealed.split_last_chunk() else { return Some(sealed) };
    let expected = seal_of(header);
    if *found == expected {
        return Some(value);
    }
    if value.is_empty() || !is_whole_without_sum(value, is_list) {
        return Some(sealed);
    }
    mutant!(HeaderUnchecked, return Some(value));
    let is_of_another_ballot = found[..SEALED_TOKEN] != expected[..SEALED_TOKEN];
    is_of_another_ballot.then_some(value)
}

/// Splits stored bytes into the value and the name in its checksum, if it has one. `None` if they are damaged.
pub(super) fn check(vid: Ballot, stored: &[u8], is_list: bool) -> Option<(&[u8], Option<NameSum>)> {
    let checked = |is_right: fn(Ballot, &[u8], [u8; 4]) -> bool| {
        let (named_value, found) = stored.split_last_chunk()?;
        let (value, name) = named_value.split_last_chunk()?;
        is_right(vid, named_value, *found).then_some((value, Some(*name)))
    };
    let parts = checked(|vid, named_value, found| sum(vid, named_value) == found)
        .or_else(|| is_whole_without_sum(stored, is_list).then_some((stored, None)));
    mutant!(ChecksumIgnored, return parts.or_else(|| checked(|_, _, _| true)));
    parts
}

/// Whether the bytes end where the value says that it ends, so that no checksum follows.
fn is_whole_without_sum(mut stored: &[u8], is_list: bool) -> bool {
    match stored {
        [] => true,
        _ if is_list => {
            IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut stored)).is_ok()
                && stored.is_empty()
        }
        [VALUE_VERSION, rest @ ..] => {
            decode::usize(rest).is_ok_and(|(length, message)| message.len() == length)
        }
        _ => false,
    }
}

/// A record without its seal. Unless `has_checksum`, it lacks the checksum, too.
#[cfg(debug_assertions)]
pub fn without_seal(raw: &[u8], vid: Ballot, times: usize, has_checksum: bool) -> Vec<u8> {
    let (rest, times) = raw.split_at(raw.len() - times);
    let named_end = rest.len() - 4;
    let found = &rest[rest.len() - 4..];
    let name = &rest[named_end - size_of::<NameSum>()..named_end];
    let rest = &rest[..named_end - name.len() - size_of::<Seal>()];
    let start = (0..rest.len()).find(|start| sum(vid, &raw[*start..named_end]) == found);
    let start = start.expect("the record is intact");
    let named = [&rest[start..], name].concat();
    if has_checksum {
        [&rest[..start], &named, &sum(vid, &named), times].concat()
    } else {
        [rest, times].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;
    use crate::types::token::Token;

    fn vid(token: u64) -> Ballot {
        Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) }
    }

    #[test]
    fn each_flipped_bit_is_found() {
        let key = RegisterKey::new('k', "balance");
        let message = b"\x03\x091000777xy".to_vec();
        let list = rmp_serde::to_vec(&("id", [1, 2, 3], 9)).unwrap();
        for (value, is_list) in [(message, false), (list, true)] {
            assert_eq!(check(vid(5), &value, is_list), Some((&value[..], None)), "without a checksum");
            let mut header = vec![0; 43];
            append(&mut header, &key, vid(5), &value);
            let stored = header.split_off(43);
            let (sealed, name) = check(vid(5), &stored, is_list).unwrap();
            assert_eq!((unseal(&header, sealed, is_list), name), (Some(&value[..]), Some(name_sum(&key))));
            assert_eq!(unseal(&header, &value, is_list), Some(&value[..]), "without a seal");
            header[Ballot::BYTES + 7] = 9;
            assert_eq!(unseal(&header, sealed, is_list), Some(&value[..]), "written again with its old seal");
            assert_eq!(check(vid(7), &stored, is_list), None);
            for bit in 0..8 * stored.len() {
                let mut flipped = stored.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(check(vid(5), &flipped, is_list), None, "bit {bit}");
            }
        }
    }
}
