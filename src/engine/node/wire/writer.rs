//! [`Writer`]: writes the arguments of the batch script.

use std::time::Duration;

use crate::node::keyspace::RECORD_PREFIX;
use crate::node::operation::{IdleStanding, IdleTerms, RegisterKey, Sighting, StampAges};
use crate::types::duration::millis;
use crate::types::ids::Incarnation;
use crate::types::token::Ballot;

/// Writes MessagePack. All strings are encoded as `str`: Lua makes no difference, and cmsgpack
/// knows no `bin`.
#[derive(Default)]
pub(super) struct Writer(pub Vec<u8>);

impl Writer {
    pub const FITS: &'static str = "writing to memory does not fail";

    /// Begins an operation.
    pub fn code(&mut self, code: u8) -> &mut Self {
        self.number(code.into())
    }

    pub fn array(&mut self, length: usize) -> &mut Self {
        rmp::encode::write_array_len(&mut self.0, length as u32).expect(Self::FITS);
        self
    }

    /// Begins an array, or writes `false` for an empty one: the script would have to make a table for it.
    pub fn list(&mut self, length: usize) -> &mut Self {
        if length == 0 { self.flag(false) } else { self.array(length) }
    }

    pub fn flag(&mut self, value: bool) -> &mut Self {
        rmp::encode::write_bool(&mut self.0, value).expect(Self::FITS);
        self
    }

    pub fn number(&mut self, value: u64) -> &mut Self {
        rmp::encode::write_uint(&mut self.0, value).expect(Self::FITS);
        self
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.joined(bytes, &[])
    }

    /// Writes one string from two parts.
    pub fn joined(&mut self, start: &[u8], end: &[u8]) -> &mut Self {
        rmp::encode::write_str_len(&mut self.0, (start.len() + end.len()) as u32).expect(Self::FITS);
        self.0.extend_from_slice(start);
        self.0.extend_from_slice(end);
        self
    }

    pub fn millis(&mut self, length: Duration) -> &mut Self {
        self.number(millis(length))
    }

    /// Writes the ballot of a recovery; the empty string for none.
    pub fn recovery(&mut self, recovery: Option<Ballot>) -> &mut Self {
        match recovery {
            Some(ballot) => self.ballot(ballot),
            None => self.bytes(&[]),
        }
    }

    /// Writes an incarnation id; the empty string for none.
    pub fn incarnation(&mut self, incarnation: Option<Incarnation>) -> &mut Self {
        match incarnation {
            Some(incarnation) => self.bytes(&incarnation.0.to_be_bytes()),
            None => self.bytes(&[]),
        }
    }

    pub fn keys(&mut self, keys: &[RegisterKey]) -> &mut Self {
        self.array(keys.len());
        for key in keys {
            self.bytes(key.as_bytes());
        }
        self
    }

    /// The same with the prefix of records, which saves the script a string for each.
    pub fn full_keys(&mut self, keys: &[RegisterKey]) -> &mut Self {
        self.array(keys.len());
        for key in keys {
            self.joined(RECORD_PREFIX.as_bytes(), key.as_bytes());
        }
        self
    }

    pub fn ages(&mut self, ages: &StampAges) -> &mut Self {
        self.array(2 * ages.len());
        for (stamp, age) in ages {
            self.bytes(&stamp.to_bytes()).millis(*age);
        }
        self
    }

    pub fn sightings(&mut self, sightings: &[Sighting]) -> &mut Self {
        self.array(sightings.len());
        for Sighting { node, incarnation, location } in sightings {
            self.joined(&[&[node.0][..], &incarnation.0.to_be_bytes()].concat(), location.as_bytes());
        }
        self
    }

    pub fn idle(&mut self, terms: IdleTerms) -> &mut Self {
        self.number(terms.standing.map_or(0, IdleStanding::score))
            .number(terms.wakes as u64)
            .millis(terms.soon)
    }

    pub fn ballot(&mut self, ballot: Ballot) -> &mut Self {
        self.bytes(&ballot.to_bytes())
    }
}
