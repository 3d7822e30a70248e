//! The calls of clients, as changes of a lock or a key, and what their answers tell the client.

use std::fmt::Debug;
use std::time::Duration;

use majorityd_engine::consensus::register::Kind;
use majorityd_engine::consensus::register::proposer::ChangeOutcome;
use majorityd_engine::kv::change::{KeyAnswer, KeyChange, KeyKind, WriteProgress};
use majorityd_engine::kv::{Mutation, Precondition, Write, WriteResult};
use majorityd_engine::lock::Terms;
use majorityd_engine::lock::change::{Acquire, LockAnswer, LockChange, LockKind};
use majorityd_engine::lock::value::WaitRequest;
use majorityd_engine::node::operation::Urgency;
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{LeaseId, Owner, ProposerId, RequestId};
use majorityd_engine::types::token::Token;

use crate::tests::directed::nodes::{GRACE, extend, release};

/// Seconds since the start.
pub type Time = u8;

pub const TTL: Time = 10;

pub fn moment(time: Time) -> Moment {
    Moment::from_start(Duration::from_secs(time.into()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Call {
    /// The holder of the lock, or the value of the key.
    Read,
    /// Tries once.
    Acquire,
    /// Tries once, with another lease id and owner.
    AcquireAgain,
    /// Acquires, or joins the wait queue.
    Wait,
    Extend,
    /// Extends by a second, which must not shorten the lease.
    ExtendBriefly,
    Release,
    Set(i64),
    SetWithTtl(i64),
    /// Compare-and-swap: sets the key if it is as the client has last seen it. At first that is absent.
    Swap(i64),
    Increment,
    Delete,
}

impl Call {
    /// The owner of the lease that a client means with this call.
    pub fn owner(self, client: u8) -> u8 {
        if self == Self::AcquireAgain { client + 10 } else { client }
    }
}

/// The part of an answer that follows from the order of the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    Done,
    Refused,
    /// The [owner](Call::owner) that holds the lock, or the number in the key.
    Value(Option<i64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Told {
    Answer {
        outcome: Outcome,
        /// The fencing token, or the version of the key.
        token: Option<u64>,
        /// The client relies on its lease before this time.
        until: Time,
    },
    NotApplied,
    Unknown,
}

impl Told {
    fn plain(outcome: Outcome, token: Option<Token>) -> Self {
        Self::Answer { outcome, token: token.map(Token::get), until: 0 }
    }

    pub fn of<K: Subject>(outcome: &ChangeOutcome<K::Answer>, call: Call) -> Self {
        match outcome {
            ChangeOutcome::Done { answer, first_sent, .. } => K::told(call, answer, *first_sent),
            ChangeOutcome::NotApplied | ChangeOutcome::Withdrawn => Self::NotApplied,
            ChangeOutcome::Unknown => Self::Unknown,
            other => panic!("no scene leads to {other:?}"),
        }
    }
}

/// A kind of register that is explored.
pub trait Subject: Kind + Debug + Sized {
    /// `version` is the one that the client has last seen.
    fn change(call: Call, client: u8, version: Option<u64>) -> Self::Change;

    /// The change with a request id. `first` is the token of its first accept, if this is a repeat.
    fn with_id(change: Self::Change, _: RequestId, _first: Option<Token>) -> Self::Change {
        change
    }

    fn told(call: Call, answer: &Self::Answer, first_sent: Option<Moment>) -> Told;
}

impl Subject for LockKind {
    fn change(call: Call, client: u8, _: Option<u64>) -> LockChange {
        let owner = call.owner(client);
        let lease_id = LeaseId::from_bytes([owner + 1; 16]);
        let waiting = WaitRequest {
            daemon: ProposerId(u64::from(client) + 1),
            rank: Token::ZERO.plus(u64::from(client) + 1),
            first: true,
            next: None,
            next_exclusive: None,
            count: 1,
            entry_ttl: Duration::from_secs(15),
            renew: false,
        };
        match call {
            Call::Read => LockChange::Read,
            Call::Acquire | Call::AcquireAgain | Call::Wait => LockChange::Acquire(Acquire {
                lease_id,
                owner: Owner::parse(&owner.to_string()).expect("digits"),
                terms: Terms::exclusive(Duration::from_secs(TTL.into())),
                attributes: Vec::new(),
                grace: GRACE,
                waiting: (call == Call::Wait).then_some(waiting),
                extended_by: None,
            }),
            Call::Extend => extend(lease_id),
            Call::ExtendBriefly => {
                LockChange::Extend { lease_id, ttl: Some(Duration::from_secs(1)), urgency: Urgency::Urgent }
            }
            Call::Release => release(lease_id),
            Call::Set(_) | Call::SetWithTtl(_) | Call::Swap(_) | Call::Increment | Call::Delete => {
                panic!("a lock has no {call:?}")
            }
        }
    }

    fn told(call: Call, answer: &LockAnswer, first_sent: Option<Moment>) -> Told {
        match answer {
            LockAnswer::Held { token, ttl, .. } => Told::Answer {
                outcome: Outcome::Done,
                token: Some(token.get()),
                until: first_sent.map_or(0, |sent| (sent + *ttl).since(moment(0)).as_secs() as Time),
            },
            LockAnswer::Contended(contention) if call == Call::Read => {
                let owner = contention.holder.as_ref().map(|holder| holder.owner.as_str().parse());
                Told::plain(Outcome::Value(owner.map(|owner| owner.expect("digits"))), None)
            }
            LockAnswer::Ended => Told::plain(Outcome::Done, None),
            LockAnswer::Contended(_)
            | LockAnswer::OtherLimit { .. }
            | LockAnswer::Waiting { .. }
            | LockAnswer::Lost { .. }
            | LockAnswer::NothingToEnd { .. } => Told::plain(Outcome::Refused, None),
        }
    }
}

impl Subject for KeyKind {
    fn change(call: Call, _: u8, version: Option<u64>) -> KeyChange {
        let set = |number: i64, precondition| Write::Set {
            data: number.to_string().into(),
            ttl: matches!(call, Call::SetWithTtl(_)).then_some(Duration::from_secs(TTL.into())),
            precondition,
        };
        let seen =
            version.map_or(Precondition::Absent, |version| Precondition::Version(Token::ZERO.plus(version)));
        let write = match call {
            Call::Read => return KeyChange::Get,
            Call::Set(number) | Call::SetWithTtl(number) => set(number, Precondition::None),
            Call::Swap(number) => set(number, seen),
            Call::Increment => Write::Increment { delta: 1, initial: 0, ttl: None },
            Call::Delete => Write::Delete { version: None },
            Call::Acquire
            | Call::AcquireAgain
            | Call::Wait
            | Call::Extend
            | Call::ExtendBriefly
            | Call::Release => {
                panic!("a key has no {call:?}")
            }
        };
        KeyChange::Write(write.into())
    }

    fn with_id(change: KeyChange, id: RequestId, first: Option<Token>) -> KeyChange {
        let KeyChange::Write(mutation) = change else { return change };
        let mutation = Mutation { request: Some(id), ..mutation };
        match first {
            None => KeyChange::Write(mutation),
            Some(first) => {
                KeyChange::WriteAgain(mutation, WriteProgress { first: Some(first), ..Default::default() })
            }
        }
    }

    fn told(_: Call, answer: &KeyAnswer, _: Option<Moment>) -> Told {
        match answer {
            KeyAnswer::Read(reading) => {
                let entry = reading.entry.as_ref();
                let number =
                    entry.map(|entry| String::from_utf8_lossy(&entry.data).parse().expect("a number"));
                Told::plain(Outcome::Value(number), entry.map(|entry| entry.version))
            }
            KeyAnswer::Written(written) => match written.result {
                WriteResult::Set { version, .. } => Told::plain(Outcome::Done, Some(version)),
                WriteResult::Counted { number, version } => {
                    Told::plain(Outcome::Value(Some(number)), Some(version))
                }
                WriteResult::Deleted { version: Some(_) } => Told::plain(Outcome::Done, None),
                WriteResult::Deleted { version: None } => Told::plain(Outcome::Refused, None),
                WriteResult::Touched { .. } => panic!("no call touches"),
            },
            KeyAnswer::Forgotten => Told::Unknown,
            KeyAnswer::Needs(_) => panic!("no call has a plain id or a fence"),
            KeyAnswer::Refused(_) => Told::plain(Outcome::Refused, None),
        }
    }
}
