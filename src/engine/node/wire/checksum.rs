//! The checksum after the value in a record (protocol, "Damaged records").
//!
//! It has two bytes of the CRC-32 of the register's key, and then the CRC-32 of the value's vid, the
//! value and those two bytes. The vid is stored as its distance from the ballot, so the ballot is covered,
//! too. Versions before 0.7 take the checksum for a part of the value: they ignore it, and keep it when they
//! write the same value again. Their own values have none.

use serde::Deserialize;
use serde::de::IgnoredAny;
use unsigned_varint::decode;

use crate::node::operation::RegisterKey;
use crate::runtime::mutant;
use crate::types::token::Ballot;

/// The part of a checksum that names its register.
pub(super) type NameSum = [u8; 2];

/// The first byte of the values of versions before 0.7, except for the member list.
const EARLIER_VERSION: u8 = 3;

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

/// Appends a value and its checksum. An empty value has none, because earlier versions would try to decode it.
pub(super) fn append(out: &mut Vec<u8>, key: &RegisterKey, vid: Ballot, value: &[u8]) {
    if !value.is_empty() {
        let start = out.len();
        out.extend_from_slice(value);
        out.extend(name_sum(key));
        out.extend(sum(vid, &out[start..]));
    }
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
        [EARLIER_VERSION, rest @ ..] => {
            decode::usize(rest).is_ok_and(|(length, message)| message.len() == length)
        }
        _ => false,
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
        let (message, list) =
            (b"\x03\x091000777xy".to_vec(), rmp_serde::to_vec(&("id", [1, 2, 3], 9)).unwrap());
        for (value, is_list) in [(message, false), (list, true)] {
            assert_eq!(check(vid(5), &value, is_list), Some((&value[..], None)), "of an earlier version");
            let mut stored = Vec::new();
            append(&mut stored, &key, vid(5), &value);
            assert_eq!(check(vid(5), &stored, is_list), Some((&value[..], Some(name_sum(&key)))));
            assert_eq!(check(vid(7), &stored, is_list), None);
            for bit in 0..8 * stored.len() {
                let mut flipped = stored.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(check(vid(5), &flipped, is_list), None, "bit {bit}");
            }
        }
    }
}
