//! The bytes of records of format 4: MessagePack values, one after another.

use bytes::Bytes;

use super::decode::Reader;
use super::record::{self, Malformed, decode_vids};
use crate::node::constants::STATE_SIZE;
use crate::node::keyspace::{FORMAT, INDEX_PREFIX};
use crate::node::operation::{Accept, QueuePosition, Stamp};
use crate::types::duration::millis;
use crate::types::ids::ProposerId;
use crate::types::kind::KIND_ITEM;
use crate::types::token::{Ballot, Token};

/// Digits of the time after the name of each stamp, in microseconds.
const TIME_DIGITS: usize = 16;

/// A record of format 4.
#[derive(Clone, Debug, PartialEq)]
pub struct Record4 {
    /// The node refuses ballots below this one.
    pub promise: Ballot,
    /// The ballot of the value; [`Ballot::ZERO`] if there is only a promise.
    pub ballot: Ballot,
    /// Whether the value was copied from another node.
    pub is_copied: bool,
    /// Since when the node has held each stamp, in microseconds of its clock.
    pub times: Vec<(Stamp, u64)>,
    /// The ballot that made the value.
    pub vid: Ballot,
    /// The vids of previous values.
    pub recent: Vec<Ballot>,
    /// The value.
    pub value: Bytes,
}

impl Record4 {
    /// Decodes a stored record.
    ///
    /// # Errors
    /// [`Malformed`] if it is damaged.
    pub fn decode(raw: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader(raw);
        let promise = ballot(&mut input)?;
        let ballot = ballot(&mut input)?;
        let is_copied = input.number()? != 0;
        let _listed = input.number()?;
        let _place = input.bytes()?;
        let _due = input.number()?;
        let _guard = input.number()?;
        let times = input.bytes()?.chunks(Stamp::BYTES + TIME_DIGITS).map(time).collect::<Result<_, _>>()?;
        let vid = input.vid()?;
        let recent = decode_vids(vid, input.bytes()?)?;
        let value = Bytes::copy_from_slice(input.bytes()?);
        if !input.0.is_empty() {
            return Err(Malformed("the record is too long"));
        }
        Ok(Self { promise, ballot, is_copied, times, vid, recent, value })
    }
}

fn ballot(input: &mut Reader<'_>) -> Result<Ballot, Malformed> {
    let token = Token::new(input.number()?).ok_or(Malformed("token out of range"))?;
    let proposer = input.bytes()?.try_into().map_err(|_| Malformed("proposer of 8 bytes expected"))?;
    Ok(Ballot { token, proposer: ProposerId(u64::from_be_bytes(proposer)) })
}

fn time(stamp: &[u8]) -> Result<(Stamp, u64), Malformed> {
    let (name, since) = stamp.split_at_checked(Stamp::BYTES).ok_or(Malformed("stamp expected"))?;
    let name = Stamp::from_bytes(name).ok_or(Malformed("name of a stamp expected"))?;
    let since = std::str::from_utf8(since).ok().and_then(|since| since.parse().ok());
    Ok((name, since.ok_or(Malformed("time of a stamp expected"))?))
}

/// A register as a node stores it: its record, and its entry in the index.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredRegister {
    /// The record.
    pub record: Bytes,
    /// Sorted set, score and member, if the register is in the index.
    pub index: Option<(Bytes, String, Bytes)>,
}

impl StoredRegister {
    /// A register with only a promise.
    pub fn bare(promise: Ballot) -> Self {
        Self { record: record::bare(promise), index: None }
    }

    /// What an accept would have stored on the node of `old`: with its promise, and the times since
    /// when it has held the stamps.
    pub fn new(accept: &Accept, old: &Record4, now_us: u64) -> Self {
        let since = |stamp: &Stamp| {
            old.times.iter().find(|(known, _)| known == stamp).map_or(now_us, |(_, since)| *since)
        };
        let times: Vec<u64> = accept.stamps.iter().map(since).collect();
        Self {
            record: record::restored(accept, old.promise, old.is_copied, &times),
            index: index_entry(accept, times.first().copied()),
        }
    }
}

/// The same entry as `lua/index.lua` writes.
fn index_entry(accept: &Accept, since_us: Option<u64>) -> Option<(Bytes, String, Bytes)> {
    let (kind, name) = accept.key.parts().filter(|_| !accept.key.is_members())?;
    let set = |name: &str| Bytes::from(format!("{INDEX_PREFIX}{name}"));
    if kind != KIND_ITEM {
        return Some((set(&kind.to_string()), "0".to_owned(), Bytes::copy_from_slice(name.as_bytes())));
    }
    let place = accept.place.as_ref()?;
    let (queue, id) = name.split_once(QueuePosition::SEPARATOR)?;
    let due_ms = match millis(place.due) {
        0 => 0,
        due_ms => due_ms.saturating_add(since_us.unwrap_or(0) / 1000 + 1),
    };
    let state = (place.set as u64).saturating_sub(1);
    let score = (state * STATE_SIZE).saturating_add(due_ms).to_string();
    Some((set(&format!("q:{queue}")), score, [&place.order.0[..], id.as_bytes()].concat().into()))
}

/// The node record of a server that was converted. `run` is that of the present handshake, `cluster`
/// the id in the member list.
///
/// # Errors
/// [`Malformed`] if the earlier record is damaged.
pub fn node_record(raw: &[u8], replication_id: &str, cluster: &str) -> Result<Vec<u8>, Malformed> {
    let mut input = Reader(raw);
    input.array()?;
    let _format = input.number()?;
    let name = input.bytes()?;
    let nodes = input.number()?;
    let index = input.number()?;
    let run = input.bytes()?;
    let incarnation = input.bytes()?;
    let aside = input.bytes()?;
    let begun = input.bytes()?;
    // A join that was under way begins again.
    let incarnation = if input.number()? == 0 { incarnation } else { b"" };
    let run = [run, replication_id.as_bytes()].concat();
    let mut out = Vec::new();
    let fits = "writing to memory does not fail";
    let number = |out: &mut Vec<u8>, number: u64| {
        rmp::encode::write_uint(out, number).expect(fits);
    };
    let text = |out: &mut Vec<u8>, text: &[u8]| {
        rmp::encode::write_str_len(out, text.len() as u32).expect(fits);
        out.extend_from_slice(text);
    };
    rmp::encode::write_array_len(&mut out, 14).expect(fits);
    number(&mut out, FORMAT.into());
    text(&mut out, name);
    number(&mut out, nodes);
    number(&mut out, index);
    for field in [cluster.as_bytes(), &run, incarnation, aside, begun] {
        text(&mut out, field);
    }
    number(&mut out, 0);
    text(&mut out, b"0");
    text(&mut out, b"");
    number(&mut out, 0);
    number(&mut out, 0);
    Ok(out)
}
