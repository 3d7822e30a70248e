//! How a key changes: pure functions from one [`KeyValue`] to the next, and an answer
//! (`docs/internals/design/keys.md`).
//!
//! Every change first removes what has expired, in the same step: a key is only reported as absent
//! if the nodes have agreed on that. Then a write checks, in this order, whether its request id is
//! known or may have been forgotten, its fence, and its precondition. Where the key has forgotten something that
//! other registers know, it answers with its [`WriteNeeds`].

use std::time::Duration;

use bytes::Bytes;

use super::bookmarks::Subject;
use super::value::{
    CompletedRequest, Expiry, FenceFloor, KeyBackup, KeyValue, PlainIds, Stored, StoredResult,
};
use super::{Entry, Mutation, Precondition, Write, WriteResult, Written, fences, plain_ids, requests, rules};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, Publish, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::runtime::mutant;
use crate::types::duration::millis;
use crate::types::kind::{EXPORT_PREFIX, KEY_HISTORY_STAMPS, KIND_KEY};
use crate::types::limits;
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};

/// Ordinals that tell the stamps of one attempt apart.
const EXPIRY_STAMP: u8 = 0;
const FENCES_STAMP: u8 = KEY_HISTORY_STAMPS[1];
const TICKETS_STAMP: u8 = 3;
/// The length of the longest decimal number of 64 bits.
const COUNTER_BYTES_MAX: usize = 20;
/// Longer than the values that `once` writes.
const ONCE_BYTES_MAX: usize = 64;

/// The kind of register that stores a key.
#[derive(Debug)]
pub struct KeyKind;

/// A change of a key, as data.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyChange {
    /// Read the value. Removes it if it has expired.
    Get,
    /// Change the value.
    Write(Mutation),
    /// The daemon's own repeat of a write, after an unknown outcome or after it has met the key's [`WriteNeeds`].
    WriteAgain(Mutation, WriteProgress),
    /// Keep a request of another key for [`limits::REQUESTS_KEPT`]. Answers like a read.
    Archive(CompletedRequest),
    /// Remove what has expired. Background work sends this for keys that no client reads.
    Tidy,
    /// Add a ticket, unless the write would be refused now. Answers like a read otherwise.
    Stage(Ticket, Write),
    /// Write if the key has the ticket, and remove the ticket. Answers like a read otherwise. An impossible
    /// write leaves [`Ticket::left_out`], and is refused from then on.
    Redeem(Ticket, Write),
    /// Remove a ticket. Answers like a read.
    Discard(Ticket),
    /// Store an exported value. Answers like a write that requires an absent key.
    Restore {
        /// The value.
        backup: KeyBackup,
        /// Also if the key has another value.
        overwrite: bool,
    },
}

/// The steps that a daemon has taken for a write so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteProgress {
    /// The token of the first accept whose outcome is unknown.
    pub first: Option<Token>,
    /// The plain ids up to this serial are in the archive.
    pub archived: u64,
    /// The id of the write is not among those up to this serial.
    pub looked_up: u64,
    /// The lock has confirmed the fence when [`FenceFloor::writes`] was at least this.
    pub confirmed_at: Option<u64>,
    /// The lock has not confirmed the fence. This was [`FenceFloor::token`].
    pub denied: Option<Token>,
}

/// A step that the daemon must take before the key can decide on a write.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteNeeds {
    /// Store these requests in the archive. Each has its serial.
    pub archive: Vec<(u64, CompletedRequest)>,
    /// Look for the write's id in the archive. If it is not there, this is [`WriteProgress::looked_up`].
    pub look_up: Option<u64>,
    /// Let the lock confirm the fence.
    pub confirm: Option<FenceFloor>,
}

/// The answer to a [`KeyChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum KeyAnswer {
    /// The value that a read found.
    Read(KeyReading),
    /// The write was done.
    Written(Written),
    /// The write was not done.
    Refused(WriteRefusal),
    /// The write was not done now, but the key can't tell whether an earlier copy of it was.
    Forgotten,
    /// The write was not done yet.
    Needs(Box<WriteNeeds>),
}

/// The answer to a read.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyReading {
    /// The value; `None` if the key has none.
    pub entry: Option<Entry>,
    /// The version of the last write or removal; zero if there is no record of one.
    pub version: Token,
    /// The number of writes and removals since the record was created.
    pub writes: u64,
}

/// Why a write was not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRefusal {
    /// The precondition is not met. The current version; `None` if the key has no value.
    Precondition(Option<Token>),
    /// The value is not a number.
    NotAnInteger,
    /// The sum does not fit into 64 bits. The current number.
    Overflow(i64),
    /// The fencing token is out of date. The highest token of the lock that the key was written
    /// under.
    Fenced(Token),
    /// The key may have forgotten a higher token of the lock, up to this one, and the lock has not confirmed the fence.
    Unconfirmed(Token),
    /// The request id was used for a different request.
    RequestIdReused,
}

type KeyVerdict = Verdict<KeyValue, KeyAnswer>;

impl Kind for KeyKind {
    const LETTER: char = KIND_KEY;
    type Value = KeyValue;
    type Change = KeyChange;
    type Answer = KeyAnswer;

    fn encode(value: &KeyValue, vid: Ballot) -> Bytes {
        value.encode(vid)
    }

    fn decode(record: &Record) -> Result<KeyValue, String> {
        KeyValue::decode(record)
    }

    fn apply(change: &KeyChange, old: &KeyValue, attempt: &Attempt<'_>) -> KeyVerdict {
        let mut current = without_expired(old, attempt);
        let (mut new, answer) = match change {
            KeyChange::Get => {
                let answer = KeyAnswer::Read(read(&current, attempt));
                mutant!(AbsentUnagreed, let current = old.clone());
                // An expired value is removed before the answer. Otherwise it could come back for a reader whose
                // nodes have other clocks.
                (current, answer)
            }
            KeyChange::Tidy => with_reading(current, attempt),
            KeyChange::Restore { backup, overwrite } => {
                let is_wanted = *overwrite || current.stored.is_none();
                if is_wanted {
                    let new = restored(backup, current, attempt);
                    let result = WriteResult::Set { version: new.version, ttl: backup.entry.remaining };
                    (new, KeyAnswer::Written(Written { result, previous: None, repeated: false }))
                } else {
                    let refused = WriteRefusal::Precondition(Some(current.version));
                    (current, KeyAnswer::Refused(refused))
                }
            }
            KeyChange::Write(mutation) => with_write(mutation, WriteProgress::default(), current, attempt),
            KeyChange::WriteAgain(mutation, progress) => with_write(mutation, *progress, current, attempt),
            KeyChange::Archive(request) => {
                if current.requests.is_empty() {
                    requests::keep_alone(&mut current, request.clone(), attempt);
                }
                with_reading(current, attempt)
            }
            KeyChange::Stage(ticket, write) => match carry_out(write, &mut current.clone(), attempt) {
                Ok(_) => {
                    current.tickets.push(*ticket);
                    with_reading(current, attempt)
                }
                Err(refused) => (current, KeyAnswer::Refused(refused)),
            },
            KeyChange::Redeem(ticket, write) => redeemed(*ticket, write, current, attempt),
            KeyChange::Discard(ticket) => {
                current.tickets.retain(|other| other != ticket);
                with_reading(current, attempt)
            }
        };
        requests::rotate(&mut new, attempt);
        new.tickets_stamp =
            (!new.tickets.is_empty()).then(|| old.tickets_stamp.unwrap_or(stamp(TICKETS_STAMP, attempt)));
        Verdict::of(old, new, answer)
    }

    fn check(old: &KeyValue, new: &KeyValue) -> Result<(), &'static str> {
        super::invariants::check(old, new)
    }

    fn is_soft(change: &KeyChange) -> bool {
        // Several daemons archive the same request.
        Self::is_read(change) || matches!(change, KeyChange::Archive(_))
    }

    fn is_read(change: &KeyChange) -> bool {
        matches!(change, KeyChange::Get | KeyChange::Tidy)
    }

    fn stamps(value: &KeyValue) -> Vec<(Stamp, Duration)> {
        value.stamps()
    }

    fn is_guarded(value: &KeyValue) -> bool {
        !value.stamps().is_empty()
    }

    fn is_listed(value: &KeyValue) -> bool {
        value.has_content()
    }

    /// A record of the archive is written once.
    fn is_final(value: &KeyValue) -> bool {
        value.writes == 0 && value.requests.len() == 1
    }

    fn need(name: &str, change: &KeyChange, old: &KeyValue, new: &KeyValue) -> MemoryNeed {
        match (change, length(new) > length(old)) {
            (KeyChange::Stage(..) | KeyChange::Redeem(..), _) => MemoryNeed::Admitted,
            // Full servers need a backup more than others.
            _ if name.starts_with(EXPORT_PREFIX) => MemoryNeed::Admitted,
            (KeyChange::Write(_) | KeyChange::WriteAgain(..), true) if is_of_once(name, new) => {
                MemoryNeed::OnceKey.only_if(!old.has_content())
            }
            (_, true) => MemoryNeed::Space,
            // The deletion of an absent key leaves its request id or fence.
            (_, false) => MemoryNeed::Margin.only_if(new.has_content() && !old.has_content()),
        }
    }

    /// The key of `once` is none, because its job has run. Nor is that of an export.
    fn is_addition(name: &str, change: &KeyChange, _: &KeyValue, new: &KeyValue) -> bool {
        match change {
            KeyChange::Write(mutation) | KeyChange::WriteAgain(mutation, _) => match mutation.write {
                Write::Set { .. } => !is_of_once(name, new) && !name.starts_with(EXPORT_PREFIX),
                Write::Increment { .. } => true,
                Write::Delete { .. } | Write::Touch { .. } => false,
            },
            KeyChange::Restore { .. } => true,
            KeyChange::Get
            | KeyChange::Tidy
            | KeyChange::Archive(_)
            | KeyChange::Stage(..)
            | KeyChange::Redeem(..)
            | KeyChange::Discard(_) => false,
        }
    }

    fn publish(old: &KeyValue, new: &KeyValue) -> Publish {
        // Watches read the key when its TTL ends, so they also have to know about a new TTL.
        let expiry = |value: &KeyValue| value.stored.as_ref().and_then(|stored| stored.expiry);
        let announce = old.version != new.version || expiry(old) != expiry(new);
        Publish { announce, wake: Vec::new() }
    }
}

fn is_of_once(name: &str, value: &KeyValue) -> bool {
    name.starts_with(limits::ONCE_PREFIX) && length(value) <= Some(ONCE_BYTES_MAX)
}

/// The length of the value. All that are as short as a number count the same, so that counters keep working on
/// full nodes.
pub(super) fn length(value: &KeyValue) -> Option<usize> {
    value.stored.as_ref().map(|stored| stored.data.len().max(COUNTER_BYTES_MAX))
}

fn stamp(ordinal: u8, attempt: &Attempt<'_>) -> Stamp {
    Stamp { ballot: attempt.ballot, ordinal }
}

fn read(value: &KeyValue, attempt: &Attempt<'_>) -> KeyReading {
    KeyReading { entry: value.entry(attempt.ages), version: value.version, writes: value.writes }
}

fn redeemed(
    ticket: Ticket,
    write: &Write,
    mut current: KeyValue,
    attempt: &Attempt<'_>,
) -> (KeyValue, KeyAnswer) {
    if current.tickets.contains(&ticket.left_out()) {
        let refused = WriteRefusal::Precondition(Some(current.version));
        return (current, KeyAnswer::Refused(refused));
    }
    if !ticket.redeem(&mut current.tickets) {
        return with_reading(current, attempt);
    }
    let (mut new, answer) = with_write(&write.clone().into(), WriteProgress::default(), current, attempt);
    new.tickets.extend(matches!(answer, KeyAnswer::Refused(_)).then_some(ticket.left_out()));
    (new, answer)
}

fn with_reading(value: KeyValue, attempt: &Attempt<'_>) -> (KeyValue, KeyAnswer) {
    let answer = KeyAnswer::Read(read(&value, attempt));
    (value, answer)
}

fn with_write(
    mutation: &Mutation,
    progress: WriteProgress,
    mut value: KeyValue,
    attempt: &Attempt<'_>,
) -> (KeyValue, KeyAnswer) {
    if let Some(answer) = first_answer(mutation, &value) {
        return (value, answer);
    }
    if progress.archived <= value.plain.last {
        value.plain.archived = value.plain.archived.max(progress.archived);
    }
    // Before the admission, because a repeat that comes back would find its own pin.
    if let Some(needs) = needs(mutation, progress, &mut value, attempt) {
        return (value, KeyAnswer::Needs(Box::new(needs)));
    }
    if !value.bookmarks.is_empty() {
        let subjects = [mutation.request.map(Subject::from), mutation.fence.as_ref().map(Subject::from)];
        subjects.into_iter().flatten().for_each(|subject| subject.unmark(&mut value));
    }
    mutant!(
        RefusalBeforeAdmission,
        if let Err(refused) = write(mutation, &value, attempt) {
            return (value, KeyAnswer::Refused(refused));
        }
    );
    if !requests::admit(&mut value, mutation, progress.first) {
        return (value, KeyAnswer::Forgotten);
    }
    if let Some(floor) = progress.denied {
        return (value, KeyAnswer::Refused(WriteRefusal::Unconfirmed(floor)));
    }
    match write(mutation, &value, attempt) {
        Ok((new, written)) => (new, KeyAnswer::Written(written)),
        Err(refused) => (value, KeyAnswer::Refused(refused)),
    }
}

fn needs(
    mutation: &Mutation,
    progress: WriteProgress,
    value: &mut KeyValue,
    attempt: &Attempt<'_>,
) -> Option<WriteNeeds> {
    let mut archive = Vec::new();
    if mutation.request.is_some_and(|id| requests::would_push_out(value, id)) {
        // A stored list may be full without serials.
        plain_ids::begin_serials(value, attempt.token());
        archive = plain_ids::unarchived(value);
    }
    let plain = mutation.request.filter(|id| id.numbered().is_none());
    let may_be_archived = plain.is_some_and(|id| {
        plain_ids::pushed_out(value) > progress.looked_up
            && !Subject::from(id).is_unwritten_since(value, progress.looked_up)
    });
    let fence = mutation.fence.as_ref().filter(|_| progress.denied.is_none());
    let doubt = |confirmed_at| fences::doubt(value, fence?, confirmed_at);
    let is_in_doubt = doubt(progress.confirmed_at).is_some();
    if archive.is_empty() && !may_be_archived && !is_in_doubt {
        return None;
    }
    // Earlier answers may be out of date by the next round, so the daemon gets them anew.
    let has_archive = plain_ids::pushed_out(value) > 0 || !archive.is_empty();
    let look_up = plain.filter(|_| has_archive).map(|_| plain_ids::horizon(value));
    let confirm = doubt(None);
    let is_overtaken =
        may_be_archived && progress.looked_up > 0 || is_in_doubt && progress.confirmed_at.is_some();
    if is_overtaken {
        let of_id = plain.map(Subject::from).zip(look_up);
        let of_lock = fence.map(Subject::from).zip(confirm.map(|floor| floor.writes));
        of_id.into_iter().chain(of_lock).for_each(|(subject, since)| subject.mark(value, since));
    }
    Some(WriteNeeds { archive, look_up, confirm })
}

/// The value without anything that has expired.
fn without_expired(old: &KeyValue, attempt: &Attempt<'_>) -> KeyValue {
    let mut value = old.clone();
    if value.has_expired(attempt.ages) {
        remove(&mut value, attempt);
    }
    if rules::have_requests_expired(&value, attempt.ages) {
        value.requests.clear();
        value.requests_stamp = None;
        value.plain = PlainIds::default();
    }
    requests::rotate(&mut value, attempt);
    if rules::have_fences_expired(&value, attempt.ages) {
        value.fences.clear();
        value.floor = None;
        value.fences_stamp = None;
    }
    value
}

/// Removes the value. Its fences stay for [`limits::FENCES_KEPT`].
fn remove(value: &mut KeyValue, attempt: &Attempt<'_>) {
    value.stored = None;
    count_write(value, attempt);
    mutant!(FencesGoWithValue, value.fences.clear());
    value.fences_stamp =
        (!value.fences.is_empty() || value.floor.is_some()).then(|| stamp(FENCES_STAMP, attempt));
}

/// Replaces the value.
fn store(value: &mut KeyValue, data: Bytes, expiry: Option<Expiry>, attempt: &Attempt<'_>) {
    value.stored = Some(Stored { data, expiry });
    value.fences_stamp = None;
    count_write(value, attempt);
}

/// The key with an exported value.
fn restored(backup: &KeyBackup, mut value: KeyValue, attempt: &Attempt<'_>) -> KeyValue {
    let expiry =
        backup.entry.remaining.map(|ttl| Expiry { stamp: stamp(EXPIRY_STAMP, attempt), ttl_ms: millis(ttl) });
    store(&mut value, backup.entry.data.clone(), expiry, attempt);
    fences::restore(&mut value, backup, attempt.token());
    value
}

/// Each write and removal gets a new version.
fn count_write(value: &mut KeyValue, attempt: &Attempt<'_>) {
    value.writes += 1;
    value.version = rules::next_version(value.writes, attempt);
}

fn write(
    mutation: &Mutation,
    old: &KeyValue,
    attempt: &Attempt<'_>,
) -> Result<(KeyValue, Written), WriteRefusal> {
    if let Some(highest) = mutation.fence.as_ref().and_then(|fence| fences::later_holder(old, fence)) {
        return Err(WriteRefusal::Fenced(highest));
    }
    let mut new = old.clone();
    let result = carry_out(&mutation.write, &mut new, attempt)?;
    if let Some(fence) = &mutation.fence {
        fences::note(&mut new, fence.lock.as_str(), fence.token, attempt.token());
        new.fences_stamp = new.stored.is_none().then(|| stamp(FENCES_STAMP, attempt));
    }
    // A request is remembered also if it had nothing to do.
    let request = mutation.request;
    mutant!(NoOpUnremembered, let request = match result { WriteResult::Deleted { version: None } | WriteResult::Touched { version: None, .. } => None, _ => request });
    if let Some(id) = request {
        let fingerprint = fingerprint(mutation);
        let result = StoredResult::from(&result);
        requests::remember(&mut new, CompletedRequest { id, fingerprint, result }, attempt);
    }
    let previous = mutation.previous.then(|| old.entry(attempt.ages)).flatten();
    Ok((new, Written { result, previous, repeated: false }))
}

/// The answer to a request whose id the key remembers.
pub(super) fn first_answer(mutation: &Mutation, old: &KeyValue) -> Option<KeyAnswer> {
    let request = rules::find_request(old, mutation.request?)?;
    // Fingerprints are short, so a malicious client can find two requests with the same one.
    Some(if request.fingerprint == fingerprint(mutation) && answers(request.result, &mutation.write) {
        KeyAnswer::Written(Written { result: request.result.into(), previous: None, repeated: true })
    } else {
        KeyAnswer::Refused(WriteRefusal::RequestIdReused)
    })
}

/// Whether a write of this kind can have had this result.
fn answers(result: StoredResult, write: &Write) -> bool {
    matches!(
        (result, write),
        (StoredResult::Set(..), Write::Set { .. })
            | (StoredResult::Deleted(..), Write::Delete { .. })
            | (StoredResult::Counted(..), Write::Increment { .. })
            | (StoredResult::Touched(..), Write::Touch { .. })
    )
}

fn carry_out(write: &Write, new: &mut KeyValue, attempt: &Attempt<'_>) -> Result<WriteResult, WriteRefusal> {
    let expires = |ttl: Option<Duration>| {
        ttl.map(|ttl| Expiry { stamp: stamp(EXPIRY_STAMP, attempt), ttl_ms: millis(ttl) })
    };
    let current = new.stored.as_ref().map(|_| new.version);
    match write {
        Write::Set { data, ttl, precondition } => {
            let met = match precondition {
                Precondition::None => true,
                Precondition::Absent => current.is_none(),
                Precondition::Present => current.is_some(),
                Precondition::Version(version) => current == Some(*version),
            };
            if !met {
                return Err(WriteRefusal::Precondition(current));
            }
            store(new, data.clone(), expires(*ttl), attempt);
            Ok(WriteResult::Set { version: new.version, ttl: *ttl })
        }
        Write::Delete { version } => {
            // Version zero stands for no value.
            if version.is_some_and(|version| current.unwrap_or_default() != version) {
                return Err(WriteRefusal::Precondition(current));
            }
            if current.is_none() {
                return Ok(WriteResult::Deleted { version: None });
            }
            remove(new, attempt);
            Ok(WriteResult::Deleted { version: Some(new.version) })
        }
        Write::Increment { delta, initial, ttl } => {
            let number = match &new.stored {
                Some(stored) => integer(&stored.data).ok_or(WriteRefusal::NotAnInteger)?,
                None => *initial,
            };
            let sum = number.checked_add(*delta).ok_or(WriteRefusal::Overflow(number))?;
            let kept = new.stored.as_ref().and_then(|stored| stored.expiry);
            store(new, Bytes::from(sum.to_string()), expires(*ttl).or(kept), attempt);
            Ok(WriteResult::Counted { number: sum, version: new.version })
        }
        Write::Touch { ttl } => {
            if let Some(stored) = &mut new.stored {
                stored.expiry = expires(*ttl);
            }
            Ok(WriteResult::Touched { version: current, ttl: *ttl })
        }
    }
}

/// Parses a number. Only the form that [`Write::Increment`] itself writes is accepted: an increment
/// must not turn `007` into `8`.
fn integer(data: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(data).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == data).then_some(number)
}

/// Detects two different requests with the same id. Covers what the write does, but neither its
/// fence nor whether it asks for the previous value.
fn fingerprint(mutation: &Mutation) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    let mut number = |number: u64| hasher.update(&number.to_be_bytes());
    let ttl = |ttl: &Option<Duration>| ttl.map_or(u64::MAX, millis);
    let data = match &mutation.write {
        Write::Set { data, ttl: length, precondition } => {
            let (tag, version) = match precondition {
                Precondition::None => (0, 0),
                Precondition::Absent => (1, 0),
                Precondition::Present => (2, 0),
                Precondition::Version(version) => (3, version.get()),
            };
            [1, ttl(length), tag, version].into_iter().for_each(&mut number);
            data.clone()
        }
        Write::Delete { version } => {
            [2, version.map_or(0, Token::get)].into_iter().for_each(&mut number);
            Bytes::new()
        }
        Write::Increment { delta, initial, ttl: length } => {
            [3, *delta as u64, *initial as u64, ttl(length)].into_iter().for_each(&mut number);
            Bytes::new()
        }
        Write::Touch { ttl: length } => {
            [4, ttl(length)].into_iter().for_each(&mut number);
            Bytes::new()
        }
    };
    hasher.update(&data);
    hasher.finalize()
}
