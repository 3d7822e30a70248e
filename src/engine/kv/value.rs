//! The value that a register stores for one key. `stored` has its bytes.

use std::time::Duration;

use bytes::Bytes;

use super::{Entry, WriteResult};
use crate::consensus::register::{Ages, StampKind};
use crate::node::operation::Stamp;
use crate::types::duration::millis;
use crate::types::ids::RequestId;
use crate::types::limits;
use crate::types::ticket::Ticket;
use crate::types::token::Token;

/// The state of a key. The default is a key without a record: it has no value, and never had one as
/// far as the nodes remember.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The value. It may have expired.
    pub stored: Option<Stored>,
    /// The version of the last write or removal; zero before the first.
    pub version: Token,
    /// The number of writes and removals. Shows a watch how many it has missed.
    pub writes: u64,
    /// Requests with an id that were completed, the oldest first.
    pub requests: Vec<CompletedRequest>,
    /// The requests are removed when this stamp is older than [`limits::REQUESTS_KEPT`].
    pub requests_stamp: Option<Stamp>,
    /// Which of the plain ids among them may be pushed out.
    pub plain: PlainIds,
    /// Collects marks and pins while there is a closed generation.
    pub open: Generation,
    /// Removed when its stamp is older than [`limits::REQUESTS_KEPT`].
    pub closed: Option<(Generation, Stamp)>,
    /// The locks that the key was written under lately, each with its highest fencing token. The lock of
    /// the latest write comes last.
    pub fences: Vec<(String, Token)>,
    /// Set once the list of fences is full.
    pub floor: Option<FenceFloor>,
    /// Set only while there is no value. The fences are removed when this stamp is older than
    /// [`limits::FENCES_KEPT`].
    pub fences_stamp: Option<Stamp>,
    /// Of writes whose checks have been overtaken, the oldest first.
    pub bookmarks: Vec<Bookmark>,
    /// The effects that are planned for this key.
    pub tickets: Vec<Ticket>,
    /// Set while there are tickets, so that garbage collection finds those that were left behind.
    pub tickets_stamp: Option<Stamp>,
}

/// Gives each id that is not numbered a *serial*, in the order of the list. All zero until the list is half full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlainIds {
    /// The serial of the latest one. Serials start at a token, so none is used twice.
    pub last: u64,
    /// Those up to this serial are older than [`limits::REQUESTS_KEPT`].
    pub aged: u64,
    /// Those up to this serial have aged, or are in the archive.
    pub archived: u64,
}

/// A summary of the fences that a key has pushed out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FenceFloor {
    /// The highest of their tokens.
    pub token: Token,
    /// Counts the writes with a fence. It starts at a token, so no count comes back.
    pub writes: u64,
    /// That count when the latest fence was pushed out.
    pub pushed_out_at: u64,
}

/// Says that the key was not written under some request id or lock for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bookmark {
    /// A hash of the id or the lock.
    pub subject: u64,
    /// A serial of [`PlainIds`] for an id, and [`FenceFloor::writes`] for a lock.
    pub since: u64,
}

impl FenceFloor {
    /// For a list that was stored without a floor. If it is full, it may have pushed out fences, and those are
    /// usually older than its own.
    pub fn guessed(fences: &[(String, Token)]) -> Option<Self> {
        let token = fences.iter().map(|(_, token)| *token).max()?;
        (fences.len() >= limits::FENCES_MAX).then(|| Self { token, ..Self::default() })
    }
}

/// What stops further copies of requests that are not in [`KeyValue::requests`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Generation {
    /// The highest number that was pushed out of the list; zero for none.
    pub mark: u64,
    /// Requests of which a repeat came first, so that the original may still arrive.
    pub pins: Vec<RequestId>,
    /// The serial of the latest plain id that was pushed out before it had aged; zero for none.
    pub pushed_out: u64,
    /// [`PlainIds::last`] when the generation was closed.
    pub last_plain: u64,
}

/// What an export keeps of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyBackup {
    /// Value, version and the rest of the TTL.
    pub entry: Entry,
    /// As in [`KeyValue::fences`].
    pub fences: Vec<(String, Token)>,
    /// As in [`FenceFloor::token`]; `None` if the backup does not say.
    pub floor: Option<Token>,
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The bytes.
    pub data: Bytes,
    /// `None` for a value without a TTL.
    pub expiry: Option<Expiry>,
}

/// The TTL of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The value has expired when this stamp is older than `ttl_ms`.
    pub stamp: Stamp,
    /// In milliseconds.
    pub ttl_ms: u64,
}

/// A completed request, remembered so that its repeats are recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedRequest {
    /// The id that the client gave it.
    pub id: RequestId,
    /// A hash of the request. Shows whether the id is reused for another request.
    pub fingerprint: u32,
    /// The answer for repeats of the request.
    pub result: StoredResult,
}

/// [`WriteResult`] as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredResult {
    /// Version and TTL in milliseconds.
    Set(Token, Option<u64>),
    /// Version of the removal.
    Deleted(Option<Token>),
    /// The new number and its version.
    Counted(i64, Token),
    /// Version and TTL in milliseconds.
    Touched(Option<Token>, Option<u64>),
}

impl From<&WriteResult> for StoredResult {
    fn from(result: &WriteResult) -> Self {
        let ms = |ttl: &Option<Duration>| ttl.map(millis);
        match result {
            WriteResult::Set { version, ttl } => Self::Set(*version, ms(ttl)),
            WriteResult::Deleted { version } => Self::Deleted(*version),
            WriteResult::Counted { number, version } => Self::Counted(*number, *version),
            WriteResult::Touched { version, ttl } => Self::Touched(*version, ms(ttl)),
        }
    }
}

impl From<StoredResult> for WriteResult {
    fn from(result: StoredResult) -> Self {
        let length = |ms: Option<u64>| ms.map(Duration::from_millis);
        match result {
            StoredResult::Set(version, ms) => Self::Set { version, ttl: length(ms) },
            StoredResult::Deleted(version) => Self::Deleted { version },
            StoredResult::Counted(number, version) => Self::Counted { number, version },
            StoredResult::Touched(version, ms) => Self::Touched { version, ttl: length(ms) },
        }
    }
}

impl Expiry {
    /// How long the value lasts.
    pub fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }
}

impl KeyValue {
    /// The value as clients see it, if there is one. Does not check whether it has expired.
    pub fn entry(&self, ages: &Ages) -> Option<Entry> {
        let Stored { data, expiry } = self.stored.as_ref()?;
        let remaining = expiry.map(|expiry| ages.remaining(StampKind::Ttl, expiry.stamp, expiry.ttl()));
        Some(Entry { data: data.clone(), version: self.version, remaining })
    }

    /// Whether the value has expired.
    pub fn has_expired(&self, ages: &Ages) -> bool {
        let expiry = self.stored.as_ref().and_then(|stored| stored.expiry);
        expiry.is_some_and(|expiry| ages.has_expired(StampKind::Ttl, expiry.stamp, expiry.ttl()))
    }

    /// All stamps, each with the age at which it has expired.
    pub fn stamps(&self) -> Vec<(Stamp, Duration)> {
        let expiry = self.stored.as_ref().and_then(|stored| stored.expiry);
        let expiry = expiry.map(|expiry| (expiry.stamp, expiry.ttl()));
        let requests = self.requests_stamp.map(|stamp| (stamp, limits::REQUESTS_KEPT));
        let closed = self.closed.as_ref().map(|(_, stamp)| (*stamp, limits::REQUESTS_KEPT));
        let fences = self.fences_stamp.map(|stamp| (stamp, limits::FENCES_KEPT));
        let tickets = self.tickets_stamp.map(|stamp| (stamp, limits::RECHECK_AFTER));
        tickets.into_iter().chain(expiry).chain(requests).chain(closed).chain(fences).collect()
    }

    /// Whether the record has to be kept. A version alone can be forgotten, because the nodes never
    /// accept a lower ballot afterwards.
    pub fn has_content(&self) -> bool {
        self.stored.is_some()
            || !self.requests.is_empty()
            || self.closed.is_some()
            || !self.fences.is_empty()
            || self.floor.is_some()
            || !self.tickets.is_empty()
    }
}
