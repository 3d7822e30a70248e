//! [`StoredForm`]: what the values of locks, keys and items have in common when they are stored. A
//! value is one byte for its version, the length, and a protobuf message.
//!
//! Every change sends the whole value to all nodes, so it has to be small. The record around it
//! already has the value's stamps and the ballot that made it. Values refer to these: a stamp is its
//! position in the record, a token its distance from the ballot's.

use bytes::Bytes;
use prost::Message;

use crate::node::operation::{Record, Stamp};
use crate::types::token::{Ballot, Token};

/// The first byte of a value. A later format that older daemons can't read gets another one.
const VERSION: u8 = 3;

/// What a stored value refers to.
#[derive(Clone, Debug)]
pub struct StoredForm {
    ballot: Token,
    stamps: Vec<Stamp>,
}

impl StoredForm {
    /// For a value that is made under this ballot. `stamps` are those of
    /// [`Kind::stamps`](super::Kind::stamps).
    pub fn new(vid: Ballot, stamps: impl IntoIterator<Item = Stamp>) -> Self {
        Self { ballot: vid.token, stamps: stamps.into_iter().collect() }
    }

    /// For the value in a record.
    pub fn of(record: &Record) -> Self {
        Self::new(record.vid, record.ages.iter().map(|(stamp, _)| *stamp))
    }

    /// The position of a stamp. Values with many stamps refer to neighbours one after another.
    pub fn position(&self, stamp: Stamp) -> u32 {
        let position = self.stamps.iter().position(|other| *other == stamp);
        u32::try_from(position.expect("the record has all stamps of its value")).expect("there are few")
    }

    /// The stamp at a position; `None` if the value is damaged.
    pub fn stamp(&self, position: u32) -> Option<Stamp> {
        self.stamps.get(position as usize).copied()
    }

    /// The distance of a token: 0 for [`Token::ZERO`], 1 for that of the ballot.
    pub fn distance(&self, token: Token) -> i64 {
        let distance = token.get().cast_signed() - self.ballot.get().cast_signed();
        match token {
            Token::ZERO => 0,
            _ => distance + i64::from(distance >= 0),
        }
    }

    /// The token at a distance; `None` if the value is damaged.
    pub fn token(&self, distance: i64) -> Option<Token> {
        if distance == 0 {
            return Some(Token::ZERO);
        }
        Token::new(self.ballot.get().checked_add_signed(distance - i64::from(distance > 0))?)
    }
}

/// The bytes of a value.
pub fn write(message: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(message.encoded_len() + 5);
    bytes.push(VERSION);
    message.encode_length_delimited(&mut bytes).expect("a vector grows as needed");
    bytes.into()
}

/// Reads what [`write()`] wrote. `None` if the record has only a promise.
///
/// # Errors
/// A description of the damage, for log and error messages.
pub fn read<M: Message + Default>(record: &Record, what: &str) -> Result<Option<M>, String> {
    match record.value.first() {
        None => Ok(None),
        Some(&VERSION) => {
            M::decode_length_delimited(record.value.slice(1..)).map(Some).map_err(|error| error.to_string())
        }
        Some(version) => Err(format!("unknown version {version} of {what}")),
    }
}

/// The description of a value whose fields contradict each other.
pub fn damaged(what: &str) -> String {
    format!("a field of {what} is out of range")
}

/// The record of a value, with stamps that the node has just got.
#[cfg(any(test, debug_assertions))]
pub fn record_of<K: super::Kind>(vid: Ballot, value: &K::Value) -> Record {
    let ages = K::stamps(value).into_iter().map(|(stamp, _)| (stamp, Default::default()));
    Record {
        promise: vid,
        ballot: vid,
        value: K::encode(value, vid),
        vid,
        recent: Vec::new(),
        ages: ages.collect(),
        measure: Default::default(),
        copied: false,
        listed: K::is_listed(value),
        guard: Default::default(),
        place: K::place(value).map(Box::new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    #[test]
    fn tokens_near_the_ballot_are_short() {
        let token = |number| Token::new(number).unwrap();
        let form = StoredForm::new(Ballot { token: token(100), proposer: ProposerId(1) }, []);
        for (number, distance) in
            [(0, 0), (100, 1), (101, 2), (99, -1), (1, -99), (Token::MAX.get(), 1 << 53)]
        {
            assert_eq!(form.token(form.distance(token(number))), Some(token(number)));
            if number < 1_000 {
                assert_eq!(form.distance(token(number)), distance);
            }
        }
        assert_eq!((form.token(-101), form.token(i64::MAX)), (None, None));
    }
}
