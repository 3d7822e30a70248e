//! Finds damage in stored records, and makes the records that stand in for damaged ones on a joining node
//! (`docs/internals/design/data-loss.md#damaged-records`).

use bytes::Bytes;

use super::checksum::{self, STATE_AT};
use super::record::{BARE, TIME, bare, decode_named, decode_record};
use crate::node::constants::COPIED;
use crate::node::keyspace::FORMAT;
use crate::node::operation::{Record, RegisterKey};
use crate::runtime::mutant;
use crate::types::ids::ProposerId;
use crate::types::token::Ballot;

/// A fault in a stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// It can't be decoded, or fails a check.
    Broken,
    /// It is whole, but belongs to another register.
    Misplaced,
}

/// Decodes the record that a node has for this register.
///
/// # Errors
/// Its fault, unless it passes all checks.
pub fn decode_checked(key: &RegisterKey, raw: &[u8], now_us: u64) -> Result<Record, Damage> {
    let (record, name) = decode_named(raw, now_us).map_err(|_| Damage::Broken)?;
    mutant!(NameUnchecked, return Ok(record));
    if name.is_some_and(|name| name != checksum::name_sum(key)) { Err(Damage::Misplaced) } else { Ok(record) }
}

/// The record that a joining node gets for a damaged one, beside the `intact` ones of its other sources. If one of these is
/// at least as new, that is only its promise. Otherwise it is a record that counts as damaged, too, because the
/// latest value may be missing.
pub fn stand_in(key: &RegisterKey, damaged: &[u8], intact: &[&Bytes]) -> Bytes {
    let promise = ballot_at(damaged, 0).unwrap_or(Ballot::ZERO);
    if decode_checked(key, damaged, 0) == Err(Damage::Misplaced) {
        return Bytes::new();
    }
    let highest = highest_possible_ballot(damaged);
    let newest = intact.iter().filter_map(|raw| ballot_at(raw, Ballot::BYTES)).max().unwrap_or(Ballot::ZERO);
    let is_replaced =
        highest.is_some_and(|highest| highest <= newest) || intact.iter().any(|raw| is_twin(damaged, raw));
    mutant!(StubsStay, let is_replaced = false);
    match highest {
        _ if is_replaced => bare(promise),
        Some(highest) if highest > newest => stub(promise.max(highest), highest),
        // The node answers for itself that it can't read this.
        Some(_) | None => Bytes::new(),
    }
}

/// A record that counts as damaged, and that a merge prefers to all with this ballot.
pub fn stub_above(ballot: Ballot) -> Bytes {
    let above = Ballot { proposer: ProposerId(u64::MAX), ..ballot };
    stub(above, above)
}

fn stub(promise: Ballot, ballot: Ballot) -> Bytes {
    let mut out = bare(promise).to_vec();
    out[Ballot::BYTES..2 * Ballot::BYTES].copy_from_slice(&ballot.to_bytes());
    // The beginning of a length that does not end.
    out.push(u8::MAX);
    out.into()
}

fn ballot_at(raw: &[u8], at: usize) -> Option<Ballot> {
    Ballot::from_bytes(raw.get(at..at + Ballot::BYTES)?)
}

/// The highest ballot that a damaged record may have had. The flipped bit may be in the ballot itself, so this
/// also tries each bit there. `None` if the record does not tell.
fn highest_possible_ballot(damaged: &[u8]) -> Option<Ballot> {
    let ballots = ballot_at(damaged, 0).zip(ballot_at(damaged, Ballot::BYTES));
    let stated = ballots
        .filter(|(promise, ballot)| {
            ballot.token <= promise.token && damaged.get(STATE_AT - 1) == Some(&FORMAT)
        })
        .map(|(_, ballot)| ballot);
    mutant!(DamagedBallotTrusted, return stated);
    let mut record = damaged.to_vec();
    let mended = (0..8 * STATE_AT.min(record.len())).filter_map(|bit| {
        record[bit / 8] ^= 1 << (bit % 8);
        let ballot = decode_record(&record, 0).ok().map(|record| record.ballot);
        record[bit / 8] ^= 1 << (bit % 8);
        ballot
    });
    match mended.max() {
        // It has no room for a value.
        Some(Ballot::ZERO) if damaged.len() == BARE => Some(Ballot::ZERO),
        mended => mended.max(stated),
    }
}

/// Whether a damaged record is an intact one of another node with at most one bit flipped. Nodes have their own
/// promises, flags "copied" and times.
fn is_twin(damaged: &[u8], intact: &[u8]) -> bool {
    let Ok(record) = decode_record(intact, 0) else { return false };
    let shared = Ballot::BYTES..intact.len() - TIME * record.ages.len();
    let flipped = |at: usize| (damaged[at] ^ intact[at]) & if at == STATE_AT { !COPIED } else { u8::MAX };
    damaged.len() == intact.len() && shared.map(|at| flipped(at).count_ones()).sum::<u32>() <= 1
}
