//! The bytes of a stored record: what a node keeps for one register.
//!
//! | bytes | content |
//! | --- | --- |
//! | 1 to 16 | the promise: token and proposer, the highest byte first |
//! | 17 to 32 | the ballot of the value; zeros if there is only a promise. A fast ballot begins with eight zeros |
//! | 33 | [`FORMAT`] |
//! | 34 | state in the index: 0 not there, 1 listed, 2 not listed; for an item 1 ready, 2 delayed, 3 leased, 4 dead, 5 done, 6 blocked, 7 hidden. Plus 32 for the member list, 64 for an item, 128 if the value was copied from another node |
//! | 35 to 39 | the guard in milliseconds: for how long after the first stamp a soft prepare only shows the record; 0 for none |
//! | 40 to 41 | the number of stamps |
//! | 42 on | for an item, 16 bytes: priority and time of its put ([`ItemOrder`]), and the milliseconds after the first stamp when it is ready again. For the member list, 32 bytes: its vid and the cluster's id. Otherwise nothing |
//! | then | the names of the stamps, 17 bytes each |
//! | then | the length of the history in bytes, and the history: the value's vid and those of previous values |
//! | then | the value, a protobuf message, a seal of 11 bytes for the fields above, and a checksum of 6 bytes for the value (`checksum.rs`) |
//! | at the end | for each stamp, since when this node has held it: 8 bytes, in microseconds of its clock |
//!
//! A daemon sends all of it but the times at the end; the node adds those. Numbers begin with their
//! highest byte, so the bytes of ballots sort like ballots, and the node compares them without
//! reading them. The scripts know the positions (`constants.rs`). A server hashes every byte of a
//! record several times, so each one counts.

use std::time::Duration;

use bytes::Bytes;
use unsigned_varint::{decode, encode as varint};

use super::checksum::{self, NameSum, STATE_AT};
use crate::node::constants::{COPIED, ITEM_FLAG, LIST_FLAG, LISTED, REST, TIME_LENGTH};
use crate::node::keyspace::FORMAT;
use crate::node::operation::{Accept, ItemOrder, QueuePosition, Record, RecordSummary, Stamp, StoredRecord};
use crate::node::stopwatch::Measure;
use crate::runtime::mutant;
use crate::types::duration;
use crate::types::index_set::IndexSet;
use crate::types::kind::KIND_ITEM;
use crate::types::limits;
use crate::types::token::{Ballot, Token};

pub(super) const TIME: usize = TIME_LENGTH;
/// A plain read gets the time before the records, so stamps may be a little ahead of it.
const READ_US_MAX: u64 = 1_000_000;
/// Length of a record with only a promise.
pub(super) const BARE: usize = REST - 1;

/// The state of a lock, key or queue that is not in use.
const UNLISTED: u8 = 2;
const LAST_ITEM_STATE: u8 = ITEM_FLAG + IndexSet::Hidden as u8;

/// A reply or a record has another format than expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reply of the node is invalid ({0})")]
pub struct Malformed(pub(super) &'static str);

impl Malformed {
    /// A plain read returned another number of values than it requested.
    pub const VALUES: Self = Self("wrong number of values");
}

/// Length of a cluster's id as text.
const CLUSTER_ID: usize = 16;

// Flags of an encoded vid.
const HIGHER: u64 = 1;
const OTHER: u64 = 2;
/// The vid of an absent value. No other vid has this flag without a distance.
const ABSENT: u8 = HIGHER as u8;

/// The record that an accept stores, without the times of its stamps.
pub(super) fn encode_record(accept: &Accept) -> Bytes {
    let Accept { ballot, stamps, .. } = accept;
    let mut out = Vec::with_capacity(accept.value.len() + Stamp::BYTES * stamps.len() + 96);

    out.extend(Ballot { token: accept.promise(), ..*ballot }.to_bytes());
    out.extend(ballot.to_bytes());
    out.push(FORMAT);
    let is_item = accept.key.as_bytes().first() == Some(&(KIND_ITEM as u8));
    let is_list = accept.key.is_members();
    out.push(match &accept.place {
        _ if is_list => LIST_FLAG,
        Some(place) => ITEM_FLAG + place.set as u8,
        None if is_item => ITEM_FLAG,
        None if accept.listed => LISTED,
        None => UNLISTED,
    });
    out.extend(millis(accept.guard));
    out.extend(u16::try_from(stamps.len()).expect("a value has fewer stamps").to_be_bytes());
    if is_item {
        let place = accept.place.as_ref();
        out.extend(place.map_or(ItemOrder::default(), |place| place.order).0);
        out.extend(millis(place.map_or(Duration::ZERO, |place| place.due)));
    } else if is_list {
        out.extend(accept.vid.to_bytes());
        out.extend(cluster_in(&accept.value));
    }
    stamps.iter().for_each(|stamp| out.extend(stamp.to_bytes()));
    let vids = std::iter::once(&accept.vid).chain(&accept.recent);
    let history = vids_after(*ballot, vids);
    out.extend(varint::usize(history.len(), &mut varint::usize_buffer()));
    out.extend(history);
    checksum::append(&mut out, &accept.key, accept.vid, &accept.value);
    out.into()
}

/// A length of time in 5 bytes: up to 34 years.
fn millis(length: Duration) -> [u8; 5] {
    let millis = duration::millis(length).min((1 << 40) - 1);
    let [_, _, _, bytes @ ..] = millis.to_be_bytes();
    bytes
}

/// The cluster's id in a member list: its first field. Zeros if the list is damaged.
fn cluster_in(mut list: &[u8]) -> [u8; CLUSTER_ID] {
    let is_list = rmp::decode::read_array_len(&mut list).is_ok();
    let length = rmp::decode::read_str_len(&mut list).unwrap_or(0);
    let id = list.first_chunk::<CLUSTER_ID>().filter(|_| is_list && length as usize == CLUSTER_ID);
    id.copied().unwrap_or_default()
}

/// Encodes vids, each relative to the one before, the first to `ballot`. Each is a varint (LEB128)
/// of the distance between the tokens times four, plus [`HIGHER`] if the token is higher, and
/// [`OTHER`] if the proposer differs and follows; or [`ABSENT`]. Most vids are from one daemon in a
/// row, so this is short.
fn vids_after<'a>(ballot: Ballot, vids: impl Iterator<Item = &'a Ballot>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut before = ballot;
    for vid in vids {
        if *vid == Ballot::ZERO {
            out.push(ABSENT);
            before = *vid;
            continue;
        }
        let token = vid.token.get();
        let last = before.token.get();
        let is_other = vid.proposer != before.proposer;
        let marks = u64::from(token > last) * HIGHER + u64::from(is_other) * OTHER;
        let marked = (token.abs_diff(last) << 2) | marks;
        out.extend_from_slice(varint::u64(marked, &mut varint::u64_buffer()));
        if is_other {
            out.extend_from_slice(&vid.proposer.0.to_be_bytes());
        }
        before = *vid;
    }
    out
}

/// Decodes the output of `vids_after`.
pub(super) fn decode_vids(ballot: Ballot, mut input: &[u8]) -> Result<Vec<Ballot>, Malformed> {
    let mut vids = Vec::new();
    let mut before = ballot;
    while !input.is_empty() {
        let (marked, after) = decode::u64(input).map_err(|_| Malformed("vid expected"))?;
        input = after;
        if marked == u64::from(ABSENT) {
            before = Ballot::ZERO;
            vids.push(before);
            continue;
        }
        let last = before.token.get();
        let distance = marked >> 2;
        let is_higher = marked & HIGHER != 0;
        let token = if is_higher { last.checked_add(distance) } else { last.checked_sub(distance) };
        let token = token.and_then(Token::new).ok_or(Malformed("token out of range"))?;
        let mut proposer = before.proposer;
        if marked & OTHER != 0 {
            let (bytes, rest) = input.split_first_chunk().ok_or(Malformed("proposer expected"))?;
            (proposer, input) = (crate::types::ids::ProposerId(u64::from_be_bytes(*bytes)), rest);
        }
        before = Ballot { token, proposer };
        vids.push(before);
    }
    Ok(vids)
}

/// Reads the parts of a record from the beginning.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(Malformed("the record is too short"))?;
        self.0 = rest;
        Ok(bytes)
    }

    fn ballot(&mut self) -> Result<Ballot, Malformed> {
        Ballot::from_bytes(self.take(Ballot::BYTES)?).ok_or(Malformed("token out of range"))
    }

    fn number(&mut self, length: usize) -> Result<u64, Malformed> {
        Ok(self.take(length)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn millis(&mut self) -> Result<Duration, Malformed> {
        self.number(5).map(Duration::from_millis)
    }
}

/// The part that all records have.
struct Header {
    promise: Ballot,
    ballot: Ballot,
    state: u8,
    guard: Duration,
    stamps: usize,
}

impl Header {
    fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let promise = input.ballot()?;
        let ballot = input.ballot()?;
        if input.number(1)? != u64::from(FORMAT) {
            return Err(Malformed("its format is unknown"));
        }
        let state = input.take(1)?[0];
        let guard = input.millis()?;
        let stamps = input.number(2)? as usize;
        Ok(Self { promise, ballot, state, guard, stamps })
    }

    fn is_copied(&self) -> bool {
        self.state & COPIED != 0
    }

    /// The set, if the register is an item in one.
    fn set(&self) -> Option<IndexSet> {
        IndexSet::stored_as(self.state % LIST_FLAG).filter(|_| self.state & ITEM_FLAG != 0)
    }

    fn is_listed(&self) -> bool {
        match self.set() {
            Some(set) => set != IndexSet::Done,
            None => self.state % LIST_FLAG == LISTED,
        }
    }
}

/// Decodes a stored record and computes the ages of its stamps.
///
/// # Errors
/// [`Malformed`] if the record is damaged.
pub fn decode_record(raw: &[u8], now_us: u64) -> Result<Record, Malformed> {
    decode_named(raw, now_us).map(|(record, _)| record)
}

/// The same, with the name in the record's checksum.
pub(super) fn decode_named(raw: &[u8], now_us: u64) -> Result<(Record, Option<NameSum>), Malformed> {
    let (mut record, list_vid, body) = decode_without_value(raw, now_us)?;
    let is_ordered = record.ballot.token <= record.promise.token;
    mutant!(PromiseUnchecked, let is_ordered = true);
    if !is_ordered {
        return Err(Malformed("its promise is below its ballot"));
    }
    let state = raw[STATE_AT] & !COPIED;
    if body.is_empty() && record.ballot == Ballot::ZERO {
        // Only a promise.
        let is_bare = state == 0 && record.guard.is_zero();
        return if is_bare { Ok((record, None)) } else { Err(Malformed("value expected")) };
    }
    if !matches!(state, LISTED | UNLISTED | LIST_FLAG | ITEM_FLAG..=LAST_ITEM_STATE) {
        return Err(Malformed("its state is unknown"));
    }
    let (length, rest) = decode::usize(body).map_err(|_| Malformed("history expected"))?;
    let (history, stored) = rest.split_at_checked(length).ok_or(Malformed("history too long"))?;
    record.recent = decode_vids(record.ballot, history)?;
    if !record.recent.is_empty() {
        record.vid = record.recent.remove(0);
    }
    record.recent.truncate(limits::RECENT_MAX);
    let checked = checksum::check(record.vid, stored, list_vid.is_some());
    let is_consistent = list_vid.is_none_or(|vid| vid == record.vid) && !(stored.is_empty() && record.listed);
    let checked = checked.filter(|_| is_consistent);
    let (sealed, name) = checked.ok_or(Malformed("its checksum is wrong"))?;
    let header = &raw[..raw.len() - TIME * record.ages.len() - stored.len()];
    let value = checksum::unseal(header, sealed, list_vid.is_some());
    let value = value.ok_or(Malformed("the checksum of its header is wrong"))?;
    Ok((Record { value: Bytes::copy_from_slice(value), ..record }, name))
}

/// Decodes a record, except for its history and value. Also returns the vid that the gate reads if this is the
/// member list, and the bytes that are left.
fn decode_without_value(raw: &[u8], now_us: u64) -> Result<(Record, Option<Ballot>, &[u8]), Malformed> {
    let mut input = Reader(raw);
    let header = Header::read(&mut input)?;
    let mut place = None;
    let mut list_vid = None;
    if header.state & ITEM_FLAG != 0 {
        let order = ItemOrder(input.take(11)?.try_into().expect("11 bytes"));
        let due = input.millis()?;
        place = header.set().map(|set| Box::new(QueuePosition { set, order, due }));
    } else if header.state & LIST_FLAG != 0 {
        list_vid = Some(input.ballot()?);
        input.take(CLUSTER_ID)?;
    }
    let names = input.take(Stamp::BYTES * header.stamps)?;
    let body =
        input.0.len().checked_sub(TIME * header.stamps).ok_or(Malformed("times of stamps expected"))?;
    let (body, times) = input.0.split_at(body);
    let ages = names.chunks(Stamp::BYTES).zip(times.chunks(TIME)).map(|(name, since)| {
        let name = Stamp::from_bytes(name).ok_or(Malformed("name of a stamp expected"))?;
        let since = Reader(since).number(TIME)?;
        // Rounded down, because an age must never be overestimated.
        Ok((name, Duration::from_millis(now_us.saturating_sub(since) / 1000)))
    });
    let ages = ages.collect::<Result<_, _>>()?;
    let record = Record {
        promise: header.promise,
        ballot: header.ballot,
        value: Bytes::new(),
        vid: Ballot::ZERO,
        recent: Vec::new(),
        ages,
        measure: Measure::default(),
        copied: header.is_copied(),
        listed: header.is_listed(),
        guard: header.guard,
        place,
    };
    Ok((record, list_vid, body))
}

/// Decodes the beginning of a stored record.
pub(super) fn decode_summary(header: &[u8], is_guarded: bool) -> Result<RecordSummary, Malformed> {
    let header = Header::read(&mut Reader(header))?;
    let has_guard = !header.guard.is_zero() && header.stamps > 0;
    Ok(RecordSummary {
        ballot: header.ballot,
        promise: header.promise,
        copied: header.is_copied(),
        listed: header.is_listed(),
        guard_expired: has_guard && !is_guarded,
        guarded: is_guarded,
    })
}

/// A stored record with another promise and flag. The times at its end become these ages of its stamps, in
/// milliseconds, or zero. `head` is the decoded record.
pub fn for_merge(
    raw: &[u8],
    head: &Record,
    promise: Ballot,
    is_copied: bool,
    ages: &[(Stamp, Duration)],
) -> Bytes {
    let mut out = raw.to_vec();
    out[..Ballot::BYTES].copy_from_slice(&promise.to_bytes());
    out[STATE_AT] = out[STATE_AT] & !COPIED | if is_copied { COPIED } else { 0 };
    out.truncate(out.len() - TIME * head.ages.len());
    for (stamp, _) in &head.ages {
        let age = ages.iter().find(|(known, _)| known == stamp).map_or(0, |(_, age)| age.as_millis() as u64);
        out.extend(age.to_be_bytes());
    }
    out.into()
}

/// A value that garbage collection may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// Its ballot.
    pub ballot: Ballot,
    /// The token that its accept promises.
    pub promise: Token,
    /// For how long it must be kept.
    pub retention: Duration,
}

/// The tombstone in the record of an accept, unless the value is listed.
pub(super) fn tombstone_in(raw: &[u8]) -> Option<Tombstone> {
    let header = Header::read(&mut Reader(raw)).ok().filter(|header| !header.is_listed())?;
    Some(Tombstone { ballot: header.ballot, promise: header.promise.token, retention: header.guard })
}

/// Whether a record has stamps.
pub fn has_timer(raw: &[u8]) -> bool {
    Header::read(&mut Reader(raw)).is_ok_and(|header| header.stamps > 0)
}

/// Decodes only the fields of a stored record that show whether other nodes have the same. A damaged
/// record differs from all others, so that the register is read again in a round of its own.
pub fn show(raw: &Bytes) -> StoredRecord {
    let (promise, ballot, copied) = match Header::read(&mut Reader(raw)) {
        Ok(header) => (header.promise, header.ballot, header.is_copied()),
        Err(_) => (Ballot::ZERO, Ballot::MAX, true),
    };
    StoredRecord { promise, ballot, copied, raw: raw.clone() }
}

/// The parts of a record that are the same on all nodes that have its ballot: all but the promise, the flag
/// "copied" and the times. `None` if the header is damaged.
fn shared_parts(raw: &[u8]) -> Option<(&[u8], u8, &[u8])> {
    let header = Header::read(&mut Reader(raw)).ok()?;
    let rest = raw.get(STATE_AT + 1..raw.len().checked_sub(TIME * header.stamps)?)?;
    Some((&raw[Ballot::BYTES..STATE_AT], header.state & !COPIED, rest))
}

impl StoredRecord {
    /// Whether another node has the same ballot with other bytes, so that one of the two may be damaged.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.ballot == other.ballot && shared_parts(&self.raw) != shared_parts(&other.raw)
    }

    /// Whether a stamp is from before the node's clock went back. Only the node's script knows its age.
    pub fn is_ahead_of(&self, now_us: u64) -> bool {
        let stamps = Header::read(&mut Reader(&self.raw)).map_or(0, |header| header.stamps);
        let mut times = self.raw.rchunks_exact(TIME).take(stamps);
        times.any(|since| Reader(since).number(TIME).is_ok_and(|since| since > now_us + READ_US_MAX))
    }

    /// Decodes the whole record. `now_us` is the node's clock, for the ages of stamps.
    ///
    /// # Errors
    /// [`Malformed`] if the record is damaged.
    pub fn record(&self, now_us: u64) -> Result<Record, Malformed> {
        decode_record(&self.raw, now_us)
    }
}

/// A record as a node would store it. `times` says since when the node has held each stamp, in
/// microseconds of its clock.
pub fn stored_record(accept: &Accept, times: &[u64]) -> Bytes {
    let mut out = encode_record(accept).to_vec();
    times.iter().for_each(|since| out.extend(since.to_be_bytes()));
    out.into()
}

/// The record of an accept on a node that has made another promise since, and may have copied the
/// value.
pub(super) fn restored(accept: &Accept, promise: Ballot, is_copied: bool, times: &[u64]) -> Bytes {
    let mut out = encode_record(accept).to_vec();
    out[..Ballot::BYTES].copy_from_slice(&promise.to_bytes());
    if is_copied {
        out[STATE_AT] |= COPIED;
    }
    times.iter().for_each(|since| out.extend(since.to_be_bytes()));
    out.into()
}

/// A record with only a promise.
pub(super) fn bare(promise: Ballot) -> Bytes {
    let mut out = [0; BARE];
    out[..Ballot::BYTES].copy_from_slice(&promise.to_bytes());
    out[STATE_AT - 1] = FORMAT;
    out.to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    proptest::proptest! {
        #[test]
        fn invalid_records_do_not_panic(bytes: Vec<u8>, is_valid: bool) {
            let mut bytes = bytes;
            if is_valid && bytes.len() > 41 {
                (bytes[0], bytes[16], bytes[32]) = (0, 0, FORMAT);
            }
            let _ = decode_record(&bytes, 0);
            let _ = show(&bytes.clone().into());
            let _ = decode_vids(Ballot::ZERO, &bytes);
        }

        #[test]
        fn vids_survive_encoding(numbers: Vec<(u64, u64)>) {
            let ballots: Vec<_> = numbers
                .iter()
                .map(|(token, proposer)| Ballot {
                    token: Token::new(token % (1 << 53)).expect("in range"),
                    proposer: ProposerId(proposer % 3),
                })
                .collect();
            let first = ballots.first().copied().unwrap_or(Ballot::ZERO);
            let written = vids_after(first, ballots.iter());
            assert_eq!(decode_vids(first, &written), Ok(ballots));
        }
    }
}
