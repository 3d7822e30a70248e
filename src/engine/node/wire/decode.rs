//! Decodes replies, answers and records.

use std::time::Duration;

use bytes::Bytes;

use super::record::{Malformed, decode_record, decode_summary};
use crate::node::admission::Excess;
use crate::node::constants::*;
use crate::node::incarnation_from_wire;
use crate::node::key_loss::KeyLoss;
use crate::node::keyspace::RECORD_PREFIX;
use crate::node::operation::{
    Answer, Backlog, Census, ClaimAnswer, DuePage, IdlePlace, Inventory, ItemOrder, JoinState, NameList,
    PeerReport, QueueSize, Record, RecordPage, RecordSummary, RegisterKey, ReportAnswer, Sighting,
    member_to_text,
};
use crate::node::stopwatch::{ClockReading, Measure};
use crate::types::ids::{Incarnation, NodeIndex, ProposerId};
use crate::types::token::{Ballot, Token};

/// The reply to a batch.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly every reply is the large one")]
pub enum BatchReply {
    /// The batch was run. Answers are `None` if the gate was closed.
    Done {
        /// The node's incarnation id.
        incarnation: Option<Incarnation>,
        /// The vid of the node's member list; [`Ballot::ZERO`] if it has none.
        list: Ballot,
        /// The node's clock, in microseconds of Unix time.
        now_us: u64,
        /// One per operation, in the same order.
        answers: Vec<Option<Answer>>,
        /// Number of batches that have changed something on this node; `None` if this one has not.
        writes: Option<u64>,
        /// An error if the server was out of memory; `None` if unknown.
        memory: Option<Result<(), Excess>>,
        /// The error of a refused write, or that the trial of all kinds of writes has passed.
        trial: Option<Result<(), String>>,
        /// The state of the node's clock; `None` for a plain read.
        clock: Option<ClockReading>,
    },
    /// The node record has been deleted (FLUSHALL). Nothing was done.
    NoRecord,
    /// The node record has changed since the handshake, or the server has been a replica. Nothing
    /// was done.
    Foreign,
    /// The node has counted fewer writes than the daemon knows of. Nothing was done.
    WentBack,
    /// The server has evicted or migrated keys, so the node has lost its incarnation id. Nothing was done.
    LostKeys,
}

pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn array(&mut self) -> Result<usize, Malformed> {
        let length =
            rmp::decode::read_array_len(&mut self.0).map_err(|_| Malformed("array expected"))? as usize;
        // Each element needs at least one byte. A longer array is invalid and must not cause an
        // allocation.
        if length > self.0.len() { Err(Malformed("array too long")) } else { Ok(length) }
    }

    pub(super) fn number(&mut self) -> Result<u64, Malformed> {
        rmp::decode::read_int(&mut self.0).map_err(|_| Malformed("number expected"))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length =
            rmp::decode::read_str_len(&mut self.0).map_err(|_| Malformed("string expected"))? as usize;
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(Malformed("string too long"))?;
        self.0 = rest;
        Ok(bytes)
    }

    fn text(&mut self) -> Result<String, Malformed> {
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    fn signed(&mut self) -> Result<i64, Malformed> {
        rmp::decode::read_int(&mut self.0).map_err(|_| Malformed("number expected"))
    }

    /// The code of a result or an answer. MessagePack writes small numbers as they are.
    fn code(&mut self) -> Result<u8, Malformed> {
        rmp::decode::read_pfix(&mut self.0).map_err(|_| Malformed("code expected"))
    }

    fn is_number(&self) -> bool {
        self.0.first().is_some_and(|first| *first < 0x80)
    }

    fn is_false(&mut self) -> bool {
        let is = self.0.first() == Some(&0xc2);
        if is {
            self.0 = &self.0[1..];
        }
        is
    }

    fn ballot(&mut self) -> Result<Ballot, Malformed> {
        Ballot::from_bytes(self.bytes()?).ok_or(Malformed("ballot of 16 bytes expected"))
    }

    /// The member of an item in its queue's index.
    fn member(&mut self) -> Result<String, Malformed> {
        Ok(member_to_text(self.bytes()?))
    }

    pub(super) fn incarnation(&mut self) -> Result<Option<Incarnation>, Malformed> {
        match self.bytes()? {
            [] => Ok(None),
            bytes => {
                let bytes = bytes.try_into().map_err(|_| Malformed("incarnation of 8 bytes expected"))?;
                Ok(incarnation_from_wire(u64::from_be_bytes(bytes)))
            }
        }
    }

    pub(super) fn sightings(&mut self) -> Result<Vec<Sighting>, Malformed> {
        let sighting = |bytes: &[u8]| {
            let (node, rest) = bytes.split_first()?;
            let (incarnation, location) = rest.split_first_chunk()?;
            let location = String::from_utf8_lossy(location).into_owned();
            Some(Sighting {
                node: NodeIndex(*node),
                incarnation: Incarnation(u64::from_be_bytes(*incarnation)),
                location,
            })
        };
        (0..self.array()?).map(|_| sighting(self.bytes()?).ok_or(Malformed("sighting expected"))).collect()
    }

    fn key(&mut self) -> Result<RegisterKey, Malformed> {
        Ok(RegisterKey::from_bytes(self.bytes()?))
    }

    fn full_keys(&mut self) -> Result<Vec<RegisterKey>, Malformed> {
        let key = |full: &[u8]| full.strip_prefix(RECORD_PREFIX.as_bytes()).map(RegisterKey::from_bytes);
        (0..self.array()?).map(|_| key(self.bytes()?).ok_or(Malformed("key of a record expected"))).collect()
    }

    pub(super) fn vid(&mut self) -> Result<Ballot, Malformed> {
        match self.bytes()? {
            [] => Ok(Ballot::ZERO),
            bytes => Ballot::from_bytes(bytes).ok_or(Malformed("ballot of 16 bytes expected")),
        }
    }
}

/// Decodes a reply of the batch script.
///
/// # Errors
/// [`Malformed`] if the reply is invalid.
pub fn decode(reply: &[u8]) -> Result<BatchReply, Malformed> {
    decode_with(reply, |input, now_us| (0..input.array()?).map(|_| decode_answer(input, now_us)).collect())
}

/// Decodes the reply to a batch of accepts, without its answers, if all `count` of them are "accepted".
pub fn decode_accepted(reply: &[u8], count: usize) -> Option<BatchReply> {
    let all_accepted = |input: &mut Reader<'_>, _| match input.array()? {
        answers if answers == count && input.0[..count].iter().all(|answer| *answer == ACCEPTED) => {
            input.0 = &input.0[count..];
            Ok(Vec::new())
        }
        _ => Err(Malformed("not all accepted")),
    };
    decode_with(reply, all_accepted).ok().filter(|reply| matches!(reply, BatchReply::Done { .. }))
}

fn decode_with(
    reply: &[u8],
    decode_answers: impl FnOnce(&mut Reader<'_>, u64) -> Result<Vec<Option<Answer>>, Malformed>,
) -> Result<BatchReply, Malformed> {
    let mut input = Reader(reply);
    input.array()?;
    match input.code()? {
        BATCH_DONE => {}
        BATCH_NO_RECORD => return Ok(BatchReply::NoRecord),
        BATCH_FOREIGN => return Ok(BatchReply::Foreign),
        BATCH_WENT_BACK => return Ok(BatchReply::WentBack),
        BATCH_LOST_KEYS => return Ok(BatchReply::LostKeys),
        _ => return Err(Malformed("unknown tag of a batch")),
    }
    let incarnation = input.incarnation()?;
    // A damaged vid counts as no list. Every reply contains it, so an error would also prevent its repair.
    let list = Ballot::from_bytes(input.bytes()?).unwrap_or(Ballot::ZERO);
    let now_us = input.number()?;
    let answers = decode_answers(&mut input, now_us)?;
    let writes = Some(input.number()?).filter(|writes| *writes != 0);
    let memory = if input.is_number() {
        (input.number()? != 0).then_some(Ok(()))
    } else {
        input.array()?;
        let used = input.number()?;
        let max = input.number()?;
        let locks = input.number()?;
        let once_keys = input.number()?;
        Some(Err(Excess { used, max, locks, once_keys }))
    };
    let refusal = if input.is_false() { None } else { Some(input.text()?) };
    let trial = refusal.map(|refusal| if refusal.is_empty() { Ok(()) } else { Err(refusal) });
    let clock = Some(read_clock(&mut input)?);
    Ok(BatchReply::Done { incarnation, list, now_us, answers, writes, memory, trial, clock })
}

fn decode_answer(input: &mut Reader<'_>, now_us: u64) -> Result<Option<Answer>, Malformed> {
    if input.is_number() {
        return match input.code()? {
            ACCEPTED => Ok(Some(Answer::Accepted)),
            NOT_SERVING => Ok(Some(Answer::NotServing)),
            GATED => Ok(None),
            WIPING_YET => Ok(Some(Answer::Wiping)),
            POSTPONED => Ok(Some(Answer::Postponed)),
            _ => Err(Malformed("unknown answer")),
        };
    }
    input.array()?;
    let answer = match input.code()? {
        RECORD if input.is_false() => Answer::Record(None),
        RECORD => stored(input.bytes()?, now_us, |record| Answer::Record(Some(record))),
        PROMISED => {
            let raw = input.bytes()?;
            let floor = input.ballot()?;
            stored(raw, now_us, |record| Answer::Promised { record, floor })
        }
        HELD => stored(input.bytes()?, now_us, |record| Answer::Held { record }),
        CONFLICT => Answer::Conflict { promise: input.ballot()? },
        NAMES => {
            let names = (0..input.array()?).map(|_| Ok(String::from_utf8_lossy(input.bytes()?).into_owned()));
            Answer::Names(names.collect::<Result<_, Malformed>>()?)
        }
        TURN_OF => Answer::Turn { others: input.number()?, was_queued: input.number()? == 1 },
        LIST_OF => {
            let names = (0..input.array()?).map(|_| input.text()).collect::<Result<_, _>>()?;
            let last = Some(input.text()?).filter(|last| !last.is_empty());
            Answer::Listing(NameList { names, last })
        }
        PAGE_OF => Answer::Page(decode_page(input, now_us)?),
        BALLOTS_OF => {
            let summaries = (0..input.array()? / 2).map(|_| decode_state(input));
            Answer::Ballots(summaries.collect::<Result<_, Malformed>>()?)
        }
        DUE_OF => Answer::Due(DuePage {
            keys: (0..input.array()?).map(|_| input.key()).collect::<Result<_, _>>()?,
            has_more: input.number()? == 1,
            backlog: Backlog { lag: Duration::from_secs(input.number()?), parked: input.number()? },
        }),
        LACKING_OF => Answer::Lacking(input.full_keys()?),
        PARTLY => Answer::Partly(input.number()? as usize),
        FORGOTTEN => Answer::Forgotten(input.number()?),
        CLAIMED => Answer::Claimed(decode_claimed(input)?),
        IDLE_AT => Answer::Idle(decode_place(input)?),
        CENSUS_OF => Answer::Census(decode_census(input)?),
        SIZES_OF => {
            Answer::Sizes((0..input.array()? / 3).map(|_| decode_size(input)).collect::<Result<_, _>>()?)
        }
        FIRST_OF => {
            let member = input.member()?;
            let raw = input.bytes()?;
            Answer::FirstBlocked(
                (!member.is_empty()).then(|| (member, decode_record(raw, now_us).ok().map(Box::new))),
            )
        }
        INVENTORY_OF => Answer::Inventory(decode_inventory(input)?),
        REPORTED => Answer::Reported(decode_reported(input)?),
        FAILED => Answer::Failed { message: input.text()? },
        DAMAGED => Answer::Damaged { detail: input.text()? },
        _ => return Err(Malformed("unknown answer")),
    };
    Ok(Some(answer))
}

/// Creates an answer that contains a record. If the record is damaged, only this answer is
/// affected, not the rest of the batch.
fn stored(raw: &[u8], now_us: u64, answer: impl FnOnce(Record) -> Answer) -> Answer {
    match decode_record(raw, now_us) {
        Ok(record) => answer(record),
        Err(malformed) => Answer::Damaged { detail: malformed.0.to_owned() },
    }
}

fn decode_page(input: &mut Reader<'_>, now_us: u64) -> Result<RecordPage, Malformed> {
    let cursor = Bytes::copy_from_slice(input.bytes()?);
    let floor = input.ballot()?;
    let mut rows: Vec<_> = input.full_keys()?.into_iter().map(|key| (key, None)).collect();
    let examined = input.array()?;
    for (_, raw) in rows.get_mut(..examined).ok_or(Malformed("more records than keys"))? {
        *raw = if input.is_false() { None } else { Some(Bytes::copy_from_slice(input.bytes()?)) };
    }
    Ok(RecordPage { cursor, now_us, measure: Measure::default(), rows, examined, floor })
}

fn decode_state(input: &mut Reader<'_>) -> Result<Option<RecordSummary>, Malformed> {
    let header = if input.is_false() { None } else { Some(input.bytes()?) };
    let is_guarded = input.number()? != 0;
    // A damaged record looks like a missing one, so a comparison repairs it.
    Ok(header.and_then(|header| decode_summary(header, is_guarded).ok()))
}

fn decode_claimed(input: &mut Reader<'_>) -> Result<ClaimAnswer, Malformed> {
    let items = (0..input.array()? / 2).map(|_| Ok((input.member()?, input.number()? as usize)));
    let items = items.collect::<Result<_, Malformed>>()?;
    let promised = Token::new(input.number()?).ok_or(Malformed("token expected"))?;
    let marked = input.bytes()?.as_chunks().0.iter().copied().map(ItemOrder).collect();
    let next_due = input.signed()?;
    let next_due = u64::try_from(next_due).ok().map(Duration::from_millis);
    let contended = input.number()? != 0;
    let is_cut_short = input.number()? != 0;
    let age = input.number()?;
    let length = input.number()?;
    let overdue = (length > 0).then(|| [age, length].map(Duration::from_millis));
    let place = decode_place(input)?;
    Ok(ClaimAnswer { items, promised, marked, next_due, contended, is_cut_short, overdue, place })
}

fn decode_place(input: &mut Reader<'_>) -> Result<IdlePlace, Malformed> {
    let number = input.number()?;
    let places = [IdlePlace::Absent, IdlePlace::Behind, IdlePlace::Front];
    places.into_iter().find(|place| *place as u64 == number).ok_or(Malformed("unknown place"))
}

fn decode_census(input: &mut Reader<'_>) -> Result<Census, Malformed> {
    let ready = input.number()?;
    let delayed = input.number()?;
    let leased = input.number()?;
    let dead = input.number()?;
    let done = input.number()?;
    let kept = input.number()?;
    let members = (0..input.array()?).map(|_| input.member()).collect::<Result<_, Malformed>>()?;
    let blocked = input.number()?;
    let oldest_blocked = Some(input.member()?).filter(|oldest| !oldest.is_empty());
    Ok(Census {
        ready,
        delayed,
        leased,
        blocked,
        dead,
        done,
        kept,
        oldest_blocked,
        reminders: input.number()?,
        misplaced: input.number()?,
        dues: (0..input.array()?).map(|_| input.number()).collect::<Result<_, Malformed>>()?,
        members,
    })
}

fn decode_size(input: &mut Reader<'_>) -> Result<QueueSize, Malformed> {
    let bytes = input.number()?;
    let dead = input.number()?;
    Ok(QueueSize { bytes, dead, oldest_ready: Some(input.member()?).filter(|oldest| !oldest.is_empty()) })
}

fn decode_inventory(input: &mut Reader<'_>) -> Result<Inventory, Malformed> {
    let locks = input.number()?;
    let keys = input.number()?;
    let queues = input.number()?;
    let daemons = input.number()?;
    let reported =
        (0..input.array()? / 2).map(|_| Ok((input.text()?, Duration::from_millis(input.number()?))));
    Ok(Inventory { locks, keys, queues, daemons, reported: reported.collect::<Result<_, Malformed>>()? })
}

fn decode_reported(input: &mut Reader<'_>) -> Result<ReportAnswer, Malformed> {
    let told = (0..input.array()? / 5).map(|_| {
        let unreached = Duration::from_micros(input.number()?);
        let incarnation = input.incarnation()?;
        let writes = input.number()?;
        let saved_writes = input.number()?;
        Ok(PeerReport { unreached, incarnation, writes, saved_writes, notes: input.number()? })
    });
    let nodes = told.collect::<Result<_, Malformed>>()?;
    let aside = input.incarnation()?;
    let writes = input.number()?;
    let phase = input.number()?;
    let join = JoinState {
        wiping: phase == WIPING,
        merged: input.number()?,
        idle: Duration::from_micros(input.number()?),
    };
    Ok(ReportAnswer {
        nodes,
        aside,
        writes,
        join: (phase != SERVING).then_some(join),
        sightings: input.sightings()?,
        token: Token::new(input.number()?).ok_or(Malformed("token out of range"))?,
        roster: (0..input.array()?).map(|_| decode_daemon(input)).collect::<Result<_, _>>()?,
        has_standby: input.number()? != 0,
        key_loss: KeyLoss::of(input.number()?),
        clock_behind: Duration::from_micros(input.number()?),
        damaged: input.number()?,
        is_copy: input.number()? != 0,
    })
}

fn decode_daemon(input: &mut Reader<'_>) -> Result<ProposerId, Malformed> {
    let id = input.bytes()?.try_into().map_err(|_| Malformed("id of a daemon expected"))?;
    Ok(ProposerId(u64::from_be_bytes(id)))
}

/// Reads the end of a reply. Stored checkpoints that are damaged or of another line are left out.
fn read_clock(input: &mut Reader<'_>) -> Result<ClockReading, Malformed> {
    let line = input.number()?;
    let era = input.number()?;
    let setback = input.number()?;
    let old_doubt = input.number()?;
    let doubt = [input.number()?, input.number()?];
    let inherited = read_stored(&mut Reader(input.bytes()?), line);
    Ok(ClockReading { timeline: [line, era], setback, old_doubt, doubt, inherited })
}

fn read_stored(input: &mut Reader<'_>, line: u64) -> Option<(u64, Vec<[u64; 2]>)> {
    input.number().ok().filter(|stored| *stored == line)?;
    let reported = input.number().ok()?;
    let checkpoints =
        (0..input.array().ok()? / 2).map(|_| Some([input.number().ok()?, input.number().ok()?]));
    Some((reported, checkpoints.collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn invalid_replies_do_not_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }
}
