//! [`CellKind`]: a register that only the simulation uses. It holds a number. [`CellModel`] says
//! what its clients must see.
//!
//! The number does not show which change made it. So only the rules for retries keep a
//! [`CellChange::Add`] from being applied twice. A number may expire. It then stays stored until
//! the next change finds it expired; that change first removes it and then does its own work. Added
//! and swapped numbers keep the expiry of the number before.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use majorityd_engine::consensus::register::{Attempt, Kind, Publish, Verdict};
use majorityd_engine::node::operation::{Record, Stamp};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::token::Ballot;
use serde::{Deserialize, Serialize};

use super::linearizable::Model;
use super::{Outcome, RecordedCall};

/// The register kind of cells.
#[derive(Debug)]
pub enum CellKind {}

/// Value of a cell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellValue(pub Option<StoredNumber>);

/// A number and its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredNumber {
    /// The number.
    pub number: u64,
    /// Stamp and lifetime in milliseconds; `None` for a number that never expires.
    pub lease: Option<(Stamp, u64)>,
}

/// A change of a cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CellChange {
    /// Changes nothing, unless the number has expired.
    Query,
    /// Stores a number that never expires.
    Write(u64),
    /// Stores a number that expires.
    WriteFor {
        /// The number.
        number: u64,
        /// Lifetime in milliseconds.
        ttl_ms: u64,
    },
    /// Stores `new` if the cell holds `expected`.
    CompareAndSet {
        /// Expected number; `None` for an empty cell.
        expected: Option<u64>,
        /// Number to store.
        new: u64,
    },
    /// Adds to the number. An empty cell counts as zero.
    Add(u64),
    /// Removes the number.
    Remove,
}

/// Answer of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellAnswer {
    /// Number before the change; `None` if it had expired.
    pub old: Option<u64>,
    /// Number after the change.
    pub new: Option<u64>,
    /// Whether the change found an expired number and removed it.
    pub expired: bool,
}

/// Expiry of the number that a change stores.
enum Stay {
    /// As for the number before it.
    AsBefore,
    /// Never.
    ForGood,
    /// After this many milliseconds.
    For(u64),
}

/// Applies a change to a number that has not expired.
fn effect(change: &CellChange, old: Option<u64>) -> (Option<u64>, Stay) {
    match change {
        CellChange::Query => (old, Stay::AsBefore),
        CellChange::Write(number) => (Some(*number), Stay::ForGood),
        CellChange::WriteFor { number, ttl_ms } => (Some(*number), Stay::For(*ttl_ms)),
        CellChange::CompareAndSet { expected, new } if old == *expected => (Some(*new), Stay::AsBefore),
        CellChange::CompareAndSet { .. } => (old, Stay::AsBefore),
        CellChange::Add(number) => (Some(old.unwrap_or_default().wrapping_add(*number)), Stay::AsBefore),
        CellChange::Remove => (None, Stay::ForGood),
    }
}

impl Kind for CellKind {
    // No register kind of the product uses this letter (`majorityd_engine::node::keyspace`).
    const LETTER: char = 'x';
    type Value = CellValue;
    type Change = CellChange;
    type Answer = CellAnswer;

    fn encode(value: &CellValue, _: Ballot) -> Bytes {
        rmp_serde::to_vec(value).expect("a cell has nothing that MessagePack can't hold").into()
    }

    fn decode(record: &Record) -> Result<CellValue, String> {
        if record.value.is_empty() {
            return Ok(CellValue::default());
        }
        rmp_serde::from_slice(&record.value).map_err(|error| error.to_string())
    }

    fn apply(change: &CellChange, old: &CellValue, attempt: &Attempt<'_>) -> Verdict<CellValue, CellAnswer> {
        let lease = old.0.as_ref().and_then(|held| held.lease);
        let expired = lease.is_some_and(|(stamp, ttl_ms)| {
            attempt.ages.has_expired(
                majorityd_engine::consensus::register::StampKind::Ttl,
                stamp,
                Duration::from_millis(ttl_ms),
            )
        });
        let before = if expired { None } else { old.0.as_ref() };
        let (number, stay) = effect(change, before.map(|held| held.number));
        let lease = match stay {
            Stay::AsBefore => before.and_then(|held| held.lease),
            Stay::ForGood => None,
            Stay::For(ttl_ms) => Some((Stamp { ballot: attempt.ballot, ordinal: 0 }, ttl_ms)),
        };
        let new = CellValue(number.map(|number| StoredNumber { number, lease }));
        let answer = CellAnswer { old: before.map(|held| held.number), new: number, expired };
        if new == *old { Verdict::Unchanged(answer) } else { Verdict::Changed(new, answer) }
    }

    fn is_soft(change: &CellChange) -> bool {
        *change == CellChange::Query
    }

    fn stamps(value: &CellValue) -> Vec<(Stamp, Duration)> {
        let lease = value.0.iter().filter_map(|held| held.lease);
        lease.map(|(stamp, ttl_ms)| (stamp, Duration::from_millis(ttl_ms))).collect()
    }

    /// A cell with an expiring number is guarded, so that reads of it use the soft prepare.
    fn is_guarded(value: &CellValue) -> bool {
        value.0.as_ref().is_some_and(|held| held.lease.is_some())
    }

    fn is_listed(value: &CellValue) -> bool {
        value.0.is_some()
    }

    fn publish(_: &CellValue, _: &CellValue) -> Publish {
        Publish::default()
    }
}

/// A client's request for a cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CellRequest {
    /// Read the number as stored, even if it has expired.
    Read,
    /// Change the cell.
    Change(CellChange),
}

/// The answer to a [`CellRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CellReply {
    /// The stored number.
    Number(Option<u64>),
    /// The answer of a change.
    Change(CellAnswer),
}

/// A recorded call for a cell.
pub type CellCall = RecordedCall<CellRequest, CellReply>;

/// How a cell must look to its clients: one number, changed by one call after the other.
#[derive(Debug)]
pub struct CellModel;

/// What [`CellModel`] knows between two calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CellState {
    /// The number, and a moment before which it can't expire.
    held: Option<(u64, Option<Moment>)>,
    /// A number has expired, so time has passed this moment.
    later_than: Option<Moment>,
}

impl CellState {
    fn number(&self) -> Option<u64> {
        self.held.map(|(number, _)| number)
    }

    /// The state if the call takes effect now. `None` if the call had ended before `later_than`.
    fn reached_by(&self, call: &CellCall, open: bool) -> Option<Self> {
        // An open call may take effect at any later time, whenever its client stopped waiting.
        let end = call.end.filter(|_| !open);
        match self.later_than {
            Some(moment) if end.is_some_and(|end| end <= moment) => None,
            // `later_than` is no longer needed: every later call starts after this one has started
            // or ended, and the order of starts and ends already ensures that.
            Some(moment) if call.start >= moment => Some(Self { later_than: None, ..self.clone() }),
            Some(_) | None => Some(self.clone()),
        }
    }

    /// The state after the number has expired; `None` if it can't expire.
    fn expire(&self) -> Option<Self> {
        let expires_after = self.held.and_then(|(_, expires_after)| expires_after)?;
        Some(Self { held: None, later_than: self.later_than.max(Some(expires_after)) })
    }

    fn change(&self, change: &CellChange, start: Moment) -> Self {
        let (number, stay) = effect(change, self.number());
        let expires_after = match stay {
            Stay::AsBefore => self.held.and_then(|(_, expires_after)| expires_after),
            Stay::ForGood => None,
            // The nodes store the number at some moment after the call began.
            Stay::For(ttl_ms) => Some(start + Duration::from_millis(ttl_ms)),
        };
        Self { held: number.map(|number| (number, expires_after)), later_than: self.later_than }
    }
}

impl Model for CellModel {
    type State = CellState;
    type Call = CellCall;

    fn initial(&self) -> CellState {
        CellState::default()
    }

    fn step(&self, state: &CellState, call: &CellCall, open: bool) -> Vec<CellState> {
        let reply = match &call.outcome {
            Outcome::Answered(reply) if !open => Some(reply),
            Outcome::Answered(_) | Outcome::UnderWay | Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
        };
        let change = match (&call.asked, reply) {
            (CellRequest::Change(change), None | Some(CellReply::Change(_))) => change,
            (CellRequest::Read, Some(CellReply::Number(number))) => {
                let reached = state.reached_by(call, open).filter(|_| *number == state.number());
                return reached.into_iter().collect();
            }
            // A read without an answer has no effect.
            (CellRequest::Read, None) => return vec![state.clone()],
            (CellRequest::Read, Some(CellReply::Change(_)))
            | (CellRequest::Change(_), Some(CellReply::Number(_))) => return Vec::new(),
        };
        let ways = [(Some(state.clone()), false), (state.expire(), true)];
        let ways = ways.into_iter().filter_map(|(before, expired)| {
            let before = before?.reached_by(call, open)?;
            let after = before.change(change, call.start);
            let answer = CellAnswer { old: before.number(), new: after.number(), expired };
            let fits = reply.is_none_or(|reply| *reply == CellReply::Change(answer));
            fits.then_some(after)
        });
        ways.collect()
    }

    fn are_alike(&self, one: &CellCall, other: &CellCall) -> bool {
        // Expiry counts from the start of the call, so such writes differ.
        let expires = matches!(one.asked, CellRequest::Change(CellChange::WriteFor { .. }));
        one.asked == other.asked && !expires
    }
}

struct Number(Option<u64>);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(number) => write!(f, "{number}"),
            None => write!(f, "nothing"),
        }
    }
}

impl fmt::Display for CellRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read => write!(f, "read"),
            Self::Change(CellChange::Query) => write!(f, "query"),
            Self::Change(CellChange::Write(number)) => write!(f, "write {number}"),
            Self::Change(CellChange::WriteFor { number, ttl_ms }) => {
                write!(f, "write {number} for {ttl_ms} ms")
            }
            Self::Change(CellChange::CompareAndSet { expected, new }) => {
                write!(f, "{} to {new}", Number(*expected))
            }
            Self::Change(CellChange::Add(number)) => write!(f, "add {number}"),
            Self::Change(CellChange::Remove) => write!(f, "remove"),
        }
    }
}

impl fmt::Display for CellReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{}", Number(*number)),
            Self::Change(CellAnswer { old, new, expired }) => {
                let expired = if *expired { ", after one that had expired" } else { "" };
                write!(f, "{} -> {}{expired}", Number(*old), Number(*new))
            }
        }
    }
}

impl fmt::Display for CellState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Number(self.number()))?;
        if let Some((_, Some(expires_after))) = self.held {
            write!(f, ", which can't expire before {expires_after:?}")?;
        }
        if let Some(moment) = self.later_than {
            write!(f, ", later than {moment:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::linearizable::{CheckResult, Timed, check};
    use majorityd_engine::consensus::register::Ages;
    use majorityd_engine::consensus::register::stored::record_of;
    use majorityd_engine::types::ids::ProposerId;
    use majorityd_engine::types::quorum::ClusterSize;
    use majorityd_engine::types::token::{Ballot, Token};

    fn ballot(token: u64) -> Ballot {
        Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) }
    }

    fn held(number: u64, lease: Option<(u64, u64)>) -> CellValue {
        let stamp = |token| Stamp { ballot: ballot(token), ordinal: 0 };
        CellValue(Some(StoredNumber { number, lease: lease.map(|(token, ttl_ms)| (stamp(token), ttl_ms)) }))
    }

    #[test]
    fn change_removes_an_expired_number_first() {
        use CellChange::{Add, CompareAndSet, Query, Remove, Write, WriteFor};
        let nothing = CellValue(None);
        let stays = held(5, None);
        let fresh = held(5, Some((1, 9_000)));
        let aged = held(5, Some((1, 1_000)));
        let swap = |expected, new| CompareAndSet { expected, new };
        let for_2_s = WriteFor { number: 7, ttl_ms: 2_000 };
        // The nodes have held the stamp of token 1 for two seconds; the attempt has token 2. Old
        // value, change, (old number, new number, expired), new value if it changes.
        for (old, change, (before, after, expired), new) in [
            (&nothing, Query, (None, None, false), None),
            (&stays, Query, (Some(5), Some(5), false), None),
            (&fresh, Query, (Some(5), Some(5), false), None),
            (&aged, Query, (None, None, true), Some(&nothing)),
            (&fresh, Write(5), (Some(5), Some(5), false), Some(&stays)),
            (&stays, Write(5), (Some(5), Some(5), false), None),
            (&nothing, for_2_s, (None, Some(7), false), Some(&held(7, Some((2, 2_000))))),
            (&fresh, Add(2), (Some(5), Some(7), false), Some(&held(7, Some((1, 9_000))))),
            (&aged, Add(2), (None, Some(2), true), Some(&held(2, None))),
            (&fresh, swap(Some(5), 6), (Some(5), Some(6), false), Some(&held(6, Some((1, 9_000))))),
            (&fresh, swap(Some(4), 6), (Some(5), Some(5), false), None),
            (&aged, swap(Some(5), 6), (None, None, true), Some(&nothing)),
            (&aged, swap(None, 6), (None, Some(6), true), Some(&held(6, None))),
            (&stays, Remove, (Some(5), None, false), Some(&nothing)),
            (&nothing, Remove, (None, None, false), None),
        ] {
            let size = ClusterSize::new(3).unwrap();
            let age = vec![(Stamp { ballot: ballot(1), ordinal: 0 }, Duration::from_secs(2))];
            let ages = Ages::of(size, vec![age.clone(), age], 0);
            let verdict = CellKind::apply(&change, old, &Attempt::new(ballot(2), &ages));
            let answer = CellAnswer { old: before, new: after, expired };
            let expected = match new {
                Some(new) => Verdict::Changed(new.clone(), answer),
                None => Verdict::Unchanged(answer),
            };
            assert_eq!(verdict, expected, "{change:?} of {old:?}");
            assert_eq!(CellKind::decode(&record_of::<CellKind>(ballot(2), old)).unwrap(), *old);
        }
    }

    /// A call from `start` to `end`, in milliseconds. Its places in the order of events are the
    /// same numbers.
    fn call(start: u64, end: u64, asked: CellRequest, outcome: Outcome<CellReply>) -> CellCall {
        let at = |ms| Moment::from_start(Duration::from_millis(ms));
        RecordedCall {
            client: 1,
            asked,
            start: at(start),
            end: Some(at(end)),
            began: start,
            ended: Some(end),
            outcome,
        }
    }

    fn changed(old: Option<u64>, new: Option<u64>, expired: bool) -> Outcome<CellReply> {
        Outcome::Answered(CellReply::Change(CellAnswer { old, new, expired }))
    }

    #[test]
    fn numbers_expire_only_after_their_ttl() {
        let write = |start| {
            let asked = CellRequest::Change(CellChange::WriteFor { number: 7, ttl_ms: 100 });
            call(start, start + 5, asked, changed(None, Some(7), false))
        };
        let query = |start, end, old: Option<u64>, expired| {
            call(start, end, CellRequest::Change(CellChange::Query), changed(old, old, expired))
        };
        let lost = |start| {
            call(start, start + 1, CellRequest::Change(CellChange::Query), Outcome::Unknown(String::new()))
        };
        let read = |start, number| {
            call(start, start + 1, CellRequest::Read, Outcome::Answered(CellReply::Number(number)))
        };
        for (calls, expected) in [
            (vec![write(0), query(90, 95, Some(7), false)], true),
            (vec![write(0), query(200, 205, Some(7), false)], true),
            (vec![write(0), query(90, 95, None, true)], false),
            (vec![write(0), query(90, 101, None, true)], true),
            (vec![write(0), query(90, 101, None, false)], false),
            (vec![write(0), read(50, None)], false),
            (vec![write(0), query(101, 102, None, true), read(103, Some(7))], false),
            // An unanswered change can have removed the number, but not before it expired.
            (vec![write(0), lost(10), read(50, None)], false),
            (vec![write(0), lost(10), read(150, None)], true),
            (vec![write(0), lost(10), query(150, 160, None, false)], true),
            (vec![write(0), read(150, None)], false),
        ] {
            let timed: Vec<_> = calls
                .iter()
                .map(|call| {
                    let ended = call.ended.filter(|_| matches!(call.outcome, Outcome::Answered(_)));
                    Timed { call, began: call.began, ended }
                })
                .collect();
            let found = matches!(check(&CellModel, &timed, 10_000), CheckResult::Linearizable { .. });
            assert_eq!(found, expected, "{calls:?}");
        }
    }
}
