//! [`Kind`]: the interface of a kind of register: a lock, a key or an item of a queue.
//!
//! The values and their rules belong to `lock`, `kv` and `queue`. This module only knows how to
//! agree on them.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;

use super::Ages;
use crate::consensus::comparison::Header;
use crate::node::admission::MemoryNeed;
use crate::node::operation::{QueuePosition, Record, Stamp, Urgency};
use crate::types::ids::{Owner, ProposerId};
use crate::types::token::{Ballot, Token};

/// One kind of register: a lock, a key, or an item of a queue.
pub trait Kind: Send + Sync + 'static {
    /// The letter that begins the keys of this kind ([`crate::types::kind`]).
    const LETTER: char;
    /// Whether daemons that keep colliding at such a register take turns.
    const TAKES_TURNS: bool = true;
    /// The value of a register. The default stands for "absent".
    type Value: Clone + Default + Debug + PartialEq + Send + Sync;
    /// A change of the value, as data.
    type Change: Clone + Debug + Send + Sync;
    /// The answer to a change.
    type Answer: Clone + Debug + Send;

    /// Encodes a value that is made under this ballot. See [`stored`](super::stored).
    fn encode(value: &Self::Value, vid: Ballot) -> Bytes;

    /// Decodes the value in a record.
    ///
    /// # Errors
    /// A description of the problem.
    fn decode(record: &Record) -> Result<Self::Value, String>;

    /// Applies a change. A pure function: it must depend on nothing but its arguments.
    fn apply(
        change: &Self::Change,
        old: &Self::Value,
        attempt: &Attempt<'_>,
    ) -> Verdict<Self::Value, Self::Answer>;

    /// Checks what must hold after any change, without relying on the rules that made it. It blames only what the
    /// step makes wrong, so that a value which is wrong already can still be ended or deleted.
    ///
    /// # Errors
    /// What the step would do, such as "lower the key's version".
    fn check(_old: &Self::Value, _new: &Self::Value) -> Result<(), &'static str> {
        Ok(())
    }

    /// Whether the change usually changes nothing, like an attempt to take a lock that is held.
    /// Nodes then show a guarded record without promising anything for it, so the holder's daemon
    /// keeps its warm promise.
    fn is_soft(_: &Self::Change) -> bool {
        false
    }

    /// Whether the change only reads. It begins with a read, and changes the value only to remove
    /// what has expired.
    fn is_read(_: &Self::Change) -> bool {
        false
    }

    /// Whether the change goes first when daemons take turns, because a delay would cost a lease or idle a permit.
    fn urgency(_: &Self::Change) -> Urgency {
        Urgency::Normal
    }

    /// The stamps in the value, each with the age at which it ends what it stands for. If the value
    /// has a guard, that is the first.
    fn stamps(value: &Self::Value) -> Vec<(Stamp, Duration)>;

    /// Whether the first stamp guards the value. Until it is old enough, nodes answer
    /// [soft](Kind::is_soft) changes with the record.
    fn is_guarded(value: &Self::Value) -> bool;

    /// How long a guarded value is guarded, from its first stamp on. Usually that is the length of
    /// this stamp, `first`.
    fn guard(_value: &Self::Value, first: Duration) -> Duration {
        first
    }

    /// Whether nodes list the register in their index. A value that is not listed says nothing, and
    /// garbage collection removes it.
    fn is_listed(value: &Self::Value) -> bool;

    /// Whether this is usually the last value of its register, so that the daemon need not remember it for
    /// the next change.
    fn is_final(_: &Self::Value) -> bool {
        false
    }

    /// The memory that a change of the register with this name needs. It is asked only while a node is full.
    /// Changes that keep a record in order, such as a lease, must need nothing, or a full node could never be emptied.
    fn need(_name: &str, _: &Self::Change, old: &Self::Value, new: &Self::Value) -> MemoryNeed {
        MemoryNeed::Space.only_if(Self::is_listed(new) && !Self::is_listed(old))
    }

    /// Whether a change adds data that a power cut must not lose. It is asked only while too few nodes sync each write.
    /// Changes that a holder needs, or that empty a queue, must be none.
    fn is_addition(name: &str, change: &Self::Change, old: &Self::Value, new: &Self::Value) -> bool {
        Self::need(name, change, old, new) == MemoryNeed::Space
    }

    /// The position of the register among the items of its queue, if it is an item.
    fn place(_value: &Self::Value) -> Option<QueuePosition> {
        None
    }

    /// The length of the lease that a change with this answer begins or extends; zero if it does
    /// neither.
    fn lease(_: &Self::Answer) -> Duration {
        Duration::ZERO
    }

    /// The leases that a change begins and ends, for the audit log.
    fn lease_events(_: &Self::Change, _old: &Self::Value, _new: &Self::Value) -> Vec<LeaseEvent> {
        Vec::new()
    }

    /// The subject of a reminder, if this value leaves work for a daemon. The nodes keep it until that is done.
    fn reminder(_: &Self::Value) -> Option<&str> {
        None
    }

    /// Which daemons and watchers to notify of this step.
    fn publish(_old: &Self::Value, _new: &Self::Value) -> Publish {
        Publish::default()
    }
}

/// The reminder that an accept with this token leaves for the register with this name.
pub fn reminder_text(token: Token, name: &str, subject: &str) -> String {
    let separator = QueuePosition::SEPARATOR;
    format!("{token}{separator}{name}{separator}{subject}")
}

/// A line of the audit log about a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseEvent {
    /// The outcome: `granted`, `released`, `forced` or `expired`.
    pub what: &'static str,
    /// Its holder.
    pub owner: Owner,
    /// Its fencing token.
    pub token: Token,
}

/// The notifications that an accept carries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publish {
    /// Whether to notify watchers.
    pub announce: bool,
    /// The daemons to wake.
    pub wake: Vec<ProposerId>,
}

/// The facts about an attempt that a change may use.
pub struct Attempt<'a> {
    /// The attempt's ballot. Each change of the round derives its own token from it ([`Attempt::token`]).
    pub ballot: Ballot,
    /// The ages of the value's stamps.
    pub ages: &'a Ages,
    /// The position of the change in its changeset, from 0.
    pub place: u32,
}

impl<'a> Attempt<'a> {
    /// An attempt for the first change of a changeset.
    pub fn new(ballot: Ballot, ages: &'a Ages) -> Self {
        Self { ballot, ages, place: 0 }
    }

    /// A stamp for this change alone.
    pub fn stamp(&self) -> Stamp {
        Stamp { ballot: self.ballot, ordinal: u8::try_from(self.place).unwrap_or(u8::MAX) }
    }

    /// A token for this change alone, above those of all earlier changes of the register: the
    /// ballot's own token for the first change of a changeset, and the ones after it for the others.
    /// The proposer makes sure that no later ballot uses them.
    pub fn token(&self) -> Token {
        self.ballot.token.plus(self.place.into())
    }
}

/// The result of applying a change to a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict<V, A> {
    /// The change leaves the value as it is.
    Unchanged(A),
    /// The change makes a new value.
    Changed(V, A),
}

impl<V: PartialEq, A> Verdict<V, A> {
    /// The verdict for a value that may be the same as before.
    pub fn of(old: &V, new: V, answer: A) -> Self {
        if new == *old { Self::Unchanged(answer) } else { Self::Changed(new, answer) }
    }
}

/// The header that belongs to a value with these [stamps](Kind::stamps).
pub(super) fn header_of<K: Kind>(value: &K::Value, stamps: &[(Stamp, Duration)]) -> Header {
    let guard = match stamps.first() {
        Some((_, length)) if K::is_guarded(value) => K::guard(value, *length),
        Some(_) | None => Duration::ZERO,
    };
    Header { guard, listed: K::is_listed(value), place: K::place(value) }
}

/// The header that belongs to the value in a record; `None` if that is no value of this kind.
pub(super) fn header_in<K: Kind>(record: &Record) -> Option<Header> {
    K::decode(record).ok().map(|value| header_of::<K>(&value, &K::stamps(&value)))
}
