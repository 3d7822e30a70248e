//! The bytes of a [`KeyValue`].

use bytes::Bytes;
use prost::Message;

use super::value::{
    Bookmark, CompletedRequest, Expiry, FenceFloor, Generation, KeyValue, PlainIds, Stored, StoredResult,
};
use crate::consensus::register::stored::{self, StoredForm};
use crate::node::operation::Record;
use crate::types::ids::RequestId;
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};

#[derive(Clone, PartialEq, Message)]
struct StoredKey {
    /// The value, if there is one. It must come first, because `node/lua/maintenance.lua` skips keys without it.
    #[prost(bytes = "bytes", optional, tag = "1")]
    data: Option<Bytes>,
    #[prost(uint64, optional, tag = "2")]
    ttl_ms: Option<u64>,
    #[prost(uint32, tag = "3")]
    ttl_stamp: u32,
    #[prost(sint64, tag = "4")]
    version: i64,
    #[prost(uint64, tag = "5")]
    writes: u64,
    #[prost(message, repeated, tag = "6")]
    requests: Vec<StoredRequest>,
    #[prost(uint32, optional, tag = "7")]
    requests_stamp: Option<u32>,
    #[prost(message, repeated, tag = "8")]
    fences: Vec<StoredFence>,
    #[prost(uint32, optional, tag = "9")]
    fences_stamp: Option<u32>,
    /// Their stamp is the first.
    #[prost(bytes = "bytes", tag = "10")]
    tickets: Bytes,
    /// The open generation and the closed one. Both or none.
    #[prost(message, repeated, tag = "11")]
    generations: Vec<StoredGeneration>,
    #[prost(uint32, tag = "12")]
    closed_stamp: u32,
    #[prost(uint64, tag = "13")]
    last_plain: u64,
    #[prost(uint64, tag = "14")]
    aged_plain: u64,
    #[prost(uint64, tag = "15")]
    archived_plain: u64,
    #[prost(message, optional, tag = "16")]
    floor: Option<StoredFloor>,
    /// The two numbers of each.
    #[prost(uint64, repeated, tag = "17")]
    bookmarks: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredFloor {
    #[prost(uint64, tag = "1")]
    token: u64,
    #[prost(uint64, tag = "2")]
    writes: u64,
    #[prost(uint64, tag = "3")]
    pushed_out_at: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredGeneration {
    #[prost(uint64, tag = "1")]
    mark: u64,
    /// The high and the low half of each id.
    #[prost(fixed64, repeated, tag = "2")]
    pins: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pushed_out: u64,
    #[prost(uint64, tag = "4")]
    last_plain: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredFence {
    #[prost(string, tag = "1")]
    lock: String,
    #[prost(sint64, tag = "2")]
    token: i64,
}

/// A completed request and its answer.
#[derive(Clone, Copy, PartialEq, Message)]
struct StoredRequest {
    #[prost(fixed64, tag = "1")]
    id_high: u64,
    #[prost(fixed64, tag = "2")]
    id_low: u64,
    #[prost(fixed32, tag = "3")]
    fingerprint: u32,
    /// 0 set, 1 deleted, 2 counted, 3 touched.
    #[prost(uint32, tag = "4")]
    result: u32,
    /// The version in the answer, if there is one.
    #[prost(sint64, optional, tag = "5")]
    version: Option<i64>,
    #[prost(uint64, optional, tag = "6")]
    ttl_ms: Option<u64>,
    #[prost(sint64, tag = "7")]
    number: i64,
}

impl KeyValue {
    /// The stored bytes, for a value that is made under this ballot.
    pub fn encode(&self, vid: Ballot) -> Bytes {
        let form = StoredForm::new(vid, self.stamps().into_iter().map(|(stamp, _)| stamp));
        let expiry = self.stored.as_ref().and_then(|stored| stored.expiry);
        let request = |request: &CompletedRequest| {
            let (result, version, ttl_ms, number) = match request.result {
                StoredResult::Set(version, ttl_ms) => (0, Some(version), ttl_ms, 0),
                StoredResult::Deleted(version) => (1, version, None, 0),
                StoredResult::Counted(number, version) => (2, Some(version), None, number),
                StoredResult::Touched(version, ttl_ms) => (3, version, ttl_ms, 0),
            };
            StoredRequest {
                id_high: request.id.0,
                id_low: request.id.1,
                fingerprint: request.fingerprint,
                result,
                version: version.map(|version| form.distance(version)),
                ttl_ms,
                number,
            }
        };
        let fence =
            |(lock, token): &(String, _)| StoredFence { lock: lock.clone(), token: form.distance(*token) };
        let generations = self.closed.iter().flat_map(|(closed, _)| [&self.open, closed]);
        stored::write(&StoredKey {
            data: self.stored.as_ref().map(|stored| stored.data.clone()),
            ttl_ms: expiry.map(|expiry| expiry.ttl_ms),
            ttl_stamp: expiry.map_or(0, |expiry| form.position(expiry.stamp)),
            version: form.distance(self.version),
            tickets: Ticket::encode_all(&self.tickets),
            writes: self.writes,
            requests: self.requests.iter().map(request).collect(),
            requests_stamp: self.requests_stamp.map(|stamp| form.position(stamp)),
            generations: generations.map(StoredGeneration::of).collect(),
            closed_stamp: self.closed.as_ref().map_or(0, |(_, stamp)| form.position(*stamp)),
            bookmarks: self.bookmarks.iter().flat_map(|mark| [mark.subject, mark.since]).collect(),
            last_plain: self.plain.last,
            aged_plain: self.plain.aged,
            archived_plain: self.plain.archived,
            floor: self.floor.map(|FenceFloor { token, writes, pushed_out_at }| StoredFloor {
                token: token.get(),
                writes,
                pushed_out_at,
            }),
            fences: self.fences.iter().map(fence).collect(),
            fences_stamp: self.fences_stamp.map(|stamp| form.position(stamp)),
        })
    }

    /// Reads the value in a record.
    ///
    /// # Errors
    /// A description of the damage, for log and error messages.
    pub fn decode(record: &Record) -> Result<Self, String> {
        let what = "a key";
        match stored::read::<StoredKey>(record, what)? {
            None => Ok(Self::default()),
            Some(key) => key.load(&StoredForm::of(record)).ok_or_else(|| stored::damaged(what)),
        }
    }
}

impl StoredKey {
    /// `None` if the value is damaged.
    fn load(self, form: &StoredForm) -> Option<KeyValue> {
        let stamp = |position: Option<u32>| match position {
            None => Some(None),
            Some(position) => form.stamp(position).map(Some),
        };
        let expiry = match self.ttl_ms {
            None => None,
            Some(ttl_ms) => Some(Expiry { stamp: form.stamp(self.ttl_stamp)?, ttl_ms }),
        };
        let fence = |fence: StoredFence| Some((fence.lock, form.token(fence.token)?));
        let (open, closed) = match &self.generations[..] {
            [] => Default::default(),
            [open, closed] => (open.load()?, Some((closed.load()?, form.stamp(self.closed_stamp)?))),
            _ => return None,
        };
        let fences: Vec<_> = self.fences.into_iter().map(fence).collect::<Option<_>>()?;
        let floor = match self.floor {
            Some(StoredFloor { token, writes, pushed_out_at }) => {
                Some(FenceFloor { token: Token::new(token)?, writes, pushed_out_at })
            }
            None => FenceFloor::guessed(&fences),
        };
        let (bookmarks, []) = self.bookmarks.as_chunks() else { return None };
        Some(KeyValue {
            bookmarks: bookmarks.iter().map(|&[subject, since]| Bookmark { subject, since }).collect(),
            plain: PlainIds { last: self.last_plain, aged: self.aged_plain, archived: self.archived_plain },
            open,
            closed,
            stored: self.data.map(|data| Stored { data, expiry }),
            version: form.token(self.version)?,
            writes: self.writes,
            requests: self.requests.iter().map(|request| request.load(form)).collect::<Option<_>>()?,
            requests_stamp: stamp(self.requests_stamp)?,
            fences,
            floor,
            fences_stamp: stamp(self.fences_stamp)?,
            tickets: Ticket::decode_all(&self.tickets)?,
            tickets_stamp: stamp((!self.tickets.is_empty()).then_some(0))?,
        })
    }
}

impl StoredGeneration {
    fn of(&Generation { mark, ref pins, pushed_out, last_plain }: &Generation) -> Self {
        Self { mark, pins: pins.iter().flat_map(|id| [id.0, id.1]).collect(), pushed_out, last_plain }
    }

    fn load(&self) -> Option<Generation> {
        let (halves, []) = self.pins.as_chunks() else { return None };
        Some(Generation {
            mark: self.mark,
            pushed_out: self.pushed_out,
            last_plain: self.last_plain,
            pins: halves.iter().map(|&[high, low]| RequestId(high, low)).collect(),
        })
    }
}

impl StoredRequest {
    fn load(&self, form: &StoredForm) -> Option<CompletedRequest> {
        let version = match self.version {
            None => None,
            Some(distance) => Some(form.token(distance)?),
        };
        let result = match self.result {
            0 => StoredResult::Set(version?, self.ttl_ms),
            1 => StoredResult::Deleted(version),
            2 => StoredResult::Counted(self.number, version?),
            3 => StoredResult::Touched(version, self.ttl_ms),
            _ => return None,
        };
        Some(CompletedRequest {
            id: RequestId(self.id_high, self.id_low),
            fingerprint: self.fingerprint,
            result,
        })
    }
}
