//! [`KeyModel`]: how a key must look to its clients. It has one value, and one call after the other
//! changes it.
//!
//! The rules are written from the documented guarantees and not from [`majorityd_engine::kv`], so that a bug
//! in one does not hide in the other. What an answer does not tell stays open in the state: a write
//! without an answer creates a version that is unknown until some client reads it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use majorityd_engine::kv::change::WriteRefusal;
use majorityd_engine::kv::{Entry, Fence, Mutation, Precondition, Write, WriteResult, Written};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::LockName;
use majorityd_engine::types::token::Token;

use super::linearizable::Model;

/// Clocks of nodes may run 0.1 % fast, so a value may expire earlier by this fraction.
const DRIFT: u32 = 500;

/// A client's request for one key.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyRequest {
    /// Read the value.
    Get,
    /// Write.
    Write(Mutation),
}

/// The answer to a [`KeyRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum KeyReply {
    /// The value, if there is one.
    Seen(Option<Entry>),
    /// The write was done.
    Written(Written),
    /// The write was refused.
    Refused(WriteRefusal),
}

/// Something that takes effect once: a single call, or all repeats of one request together.
#[derive(Clone, Debug)]
pub struct KeyOperation {
    /// The request.
    pub asked: KeyRequest,
    /// When it began.
    pub start: Moment,
    /// When the answer arrived.
    pub end: Option<Moment>,
    /// The answer.
    pub reply: Option<KeyReply>,
}

/// The model of a key.
#[derive(Debug)]
pub struct KeyModel;

/// The value in the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct StoredValue {
    data: Bytes,
    /// `None` while no answer has reported the version.
    version: Option<Token>,
    /// The value can't expire before this moment; `None` if it never expires.
    expires_after: Option<Moment>,
}

/// What [`KeyModel`] knows between two operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyState {
    held: Option<StoredValue>,
    /// Highest known version, of a value or a removal. All later versions are higher.
    known: Token,
    /// Highest fencing token of each lock that the key was written under.
    fences: BTreeMap<LockName, Token>,
    /// A value has expired, so time has passed this moment.
    later_than: Option<Moment>,
}

impl KeyState {
    /// The state if the operation takes effect now. `None` if the operation had ended before
    /// `later_than`.
    fn reached_by(&self, operation: &KeyOperation, open: bool) -> Option<Self> {
        let end = operation.end.filter(|_| !open);
        match self.later_than {
            Some(moment) if end.is_some_and(|end| end <= moment) => None,
            // `later_than` is no longer needed: every later operation starts after this one has
            // started or ended, and the order of starts and ends already ensures that.
            Some(moment) if operation.start >= moment => Some(Self { later_than: None, ..self.clone() }),
            Some(_) | None => Some(self.clone()),
        }
    }

    /// The state after the value has expired; `None` if it can't expire.
    fn expire(&self) -> Option<Self> {
        let expires_after = self.held.as_ref()?.expires_after?;
        Some(Self { held: None, later_than: self.later_than.max(Some(expires_after)), ..self.clone() })
    }

    fn version(&self) -> Option<Token> {
        self.held.as_ref()?.version
    }

    /// An answer reports the version of the value; `None` for no value.
    fn shows_version(mut self, reply: Option<Token>) -> Option<Self> {
        let known = self.known;
        let held = self.held.as_mut();
        match (held, reply) {
            (None, None) => Some(self),
            (Some(held), Some(reply)) => match held.version {
                Some(version) => (version == reply).then_some(self),
                None if reply > known => {
                    held.version = Some(reply);
                    self.known = reply;
                    Some(self)
                }
                None => None,
            },
            (None, Some(_)) | (Some(_), None) => None,
        }
    }

    /// An answer reports the value.
    fn shows(self, reply: Option<&Entry>) -> Option<Self> {
        let same = match (&self.held, reply) {
            (None, None) => true,
            (Some(held), Some(reply)) => {
                held.data == reply.data && held.expires_after.is_some() == reply.remaining.is_some()
            }
            _ => false,
        };
        if same { self.shows_version(reply.map(|entry| entry.version)) } else { None }
    }

    /// A write creates a new version. `reply` is `None` if no answer reported it.
    fn makes_version(&mut self, reply: Option<Token>) -> Option<()> {
        if let Some(version) = reply {
            if version <= self.known {
                return None;
            }
            self.known = version;
        }
        Some(())
    }

    fn check_fence(&self, fence: Option<&Fence>) -> Result<(), WriteRefusal> {
        let highest = fence.and_then(|fence| Some((fence, self.fences.get(&fence.lock)?)));
        match highest {
            Some((fence, highest)) if fence.token < *highest => Err(WriteRefusal::Fenced(*highest)),
            Some(_) | None => Ok(()),
        }
    }

    /// Why the key refuses the write; `None` if it accepts it.
    fn refuses(&self, mutation: &Mutation) -> Option<WriteRefusal> {
        if let Err(fenced) = self.check_fence(mutation.fence.as_ref()) {
            return Some(fenced);
        }
        let met = match &mutation.write {
            Write::Set { precondition, .. } => match precondition {
                Precondition::None => true,
                Precondition::Absent => self.held.is_none(),
                Precondition::Present => self.held.is_some(),
                // A client can only ask for a version that an answer reported, so the model knows
                // it too.
                Precondition::Version(version) => self.version() == Some(*version),
            },
            // Version zero stands for no value.
            Write::Delete { version: Some(version) } if version.get() == 0 => self.held.is_none(),
            Write::Delete { version: Some(version) } => self.version() == Some(*version),
            Write::Delete { version: None } | Write::Touch { .. } => true,
            Write::Increment { delta, initial, .. } => {
                let number = match &self.held {
                    Some(held) => match number_of(&held.data) {
                        Some(number) => number,
                        None => return Some(WriteRefusal::NotAnInteger),
                    },
                    None => *initial,
                };
                return number.checked_add(*delta).is_none().then_some(WriteRefusal::Overflow(number));
            }
        };
        (!met).then(|| WriteRefusal::Precondition(self.version()))
    }

    /// The state after a write. `reply` is what the answer reported; without an answer the new
    /// version is unknown.
    fn writes(&self, mutation: &Mutation, start: Moment, reply: Option<&WriteResult>) -> Option<Self> {
        let mut new = self.clone();
        if let Some(fence) = &mutation.fence {
            let highest = new.fences.entry(fence.lock.clone()).or_default();
            *highest = fence.token.max(*highest);
        }
        // The nodes store the value at some moment after the call began.
        let expires_after = |ttl: Option<Duration>| ttl.map(|ttl| start + (ttl - ttl / DRIFT));
        match &mutation.write {
            Write::Set { data, ttl, .. } => {
                let version = match reply {
                    None => None,
                    Some(WriteResult::Set { version, ttl: reply }) if reply == ttl => Some(*version),
                    Some(_) => return None,
                };
                new.makes_version(version)?;
                new.held =
                    Some(StoredValue { data: data.clone(), version, expires_after: expires_after(*ttl) });
            }
            Write::Delete { .. } => {
                let version = match reply {
                    None => None,
                    // Only the removal of an existing value has a version.
                    Some(WriteResult::Deleted { version }) if version.is_some() == self.held.is_some() => {
                        *version
                    }
                    Some(_) => return None,
                };
                new.makes_version(version)?;
                new.held = None;
            }
            Write::Increment { delta, initial, ttl } => {
                let number = match &self.held {
                    Some(held) => number_of(&held.data)?,
                    None => *initial,
                };
                let sum = number.checked_add(*delta)?;
                let version = match reply {
                    None => None,
                    Some(WriteResult::Counted { number, version }) if *number == sum => Some(*version),
                    Some(_) => return None,
                };
                new.makes_version(version)?;
                let kept = self.held.as_ref().and_then(|held| held.expires_after);
                new.held = Some(StoredValue {
                    data: sum.to_string().into(),
                    version,
                    expires_after: expires_after(*ttl).or(kept),
                });
            }
            Write::Touch { ttl } => {
                match reply {
                    None => {}
                    Some(WriteResult::Touched { version, ttl: reply }) if reply == ttl => {
                        new = new.shows_version(*version)?;
                    }
                    Some(_) => return None,
                }
                if let Some(held) = &mut new.held {
                    held.expires_after = expires_after(*ttl);
                }
            }
        }
        Some(new)
    }

    /// The state after the operation; `None` if its answer contradicts this state.
    fn after(&self, operation: &KeyOperation, open: bool) -> Option<Self> {
        let mutation = match (&operation.asked, &operation.reply) {
            (KeyRequest::Get, Some(KeyReply::Seen(reply))) if !open => {
                return self.clone().shows(reply.as_ref());
            }
            (KeyRequest::Get, _) => return open.then(|| self.clone()),
            (KeyRequest::Write(mutation), _) => mutation,
        };
        let refused = self.refuses(mutation);
        match operation.reply.as_ref().filter(|_| !open) {
            None if refused.is_some() => Some(self.clone()),
            None => self.writes(mutation, operation.start, None),
            Some(KeyReply::Refused(WriteRefusal::Precondition(reply))) => match refused? {
                WriteRefusal::Precondition(_) => self.clone().shows_version(*reply),
                _ => None,
            },
            Some(KeyReply::Refused(reply)) => (refused? == *reply).then(|| self.clone()),
            Some(KeyReply::Written(_)) if refused.is_some() => None,
            Some(KeyReply::Written(Written { result, previous, repeated })) => {
                let wanted = mutation.previous && !repeated;
                let before = if wanted { self.clone().shows(previous.as_ref())? } else { self.clone() };
                before.writes(mutation, operation.start, Some(result))
            }
            Some(KeyReply::Seen(_)) => None,
        }
    }
}

/// Parses a number as `increment` does: decimal, in the one canonical form.
fn number_of(data: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(data).ok()?;
    text.parse::<i64>().ok().filter(|number| number.to_string() == text)
}

impl Model for KeyModel {
    type State = KeyState;
    type Call = KeyOperation;

    fn initial(&self) -> KeyState {
        KeyState::default()
    }

    fn step(&self, state: &KeyState, call: &KeyOperation, open: bool) -> Vec<KeyState> {
        let mut ways: Vec<KeyState> = Vec::with_capacity(2);
        for before in [Some(state.clone()), state.expire()].into_iter().flatten() {
            let after = before.reached_by(call, open).and_then(|before| before.after(call, open));
            // If expiry leads to the same state, one way is enough.
            let differs = |after: &KeyState| {
                ways.first()
                    .is_none_or(|first| *first != KeyState { later_than: first.later_than, ..after.clone() })
            };
            ways.extend(after.filter(differs));
        }
        ways
    }

    fn are_alike(&self, one: &KeyOperation, other: &KeyOperation) -> bool {
        let (KeyRequest::Write(one), KeyRequest::Write(other)) = (&one.asked, &other.asked) else {
            return false;
        };
        // Expiry counts from the start of the call, so such writes differ.
        let stays = match &one.write {
            Write::Set { ttl, .. } | Write::Increment { ttl, .. } | Write::Touch { ttl } => ttl.is_none(),
            Write::Delete { .. } => true,
        };
        stays && one.write == other.write && one.fence == other.fence
    }
}

fn until(ttl: &Option<Duration>) -> String {
    ttl.map_or_else(String::new, |ttl| format!(" for {ttl:?}"))
}

fn of_version(version: &Option<Token>) -> String {
    version.map_or_else(|| "nothing".to_owned(), |version| format!("@{version}"))
}

struct Shown<'a>(&'a Entry);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry { data, version, remaining } = self.0;
        write!(f, "{} @{version}{}", String::from_utf8_lossy(data), until(remaining))
    }
}

impl fmt::Display for KeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Write(mutation) = self else { return write!(f, "get") };
        match &mutation.write {
            Write::Set { data, ttl, precondition } => {
                write!(f, "set {}{}", String::from_utf8_lossy(data), until(ttl))?;
                match precondition {
                    Precondition::None => {}
                    Precondition::Absent => write!(f, " if absent")?,
                    Precondition::Present => write!(f, " if present")?,
                    Precondition::Version(version) => write!(f, " if @{version}")?,
                }
            }
            Write::Delete { version: None } => write!(f, "delete")?,
            Write::Delete { version: Some(version) } => write!(f, "delete @{version}")?,
            Write::Increment { delta, initial, ttl } => {
                write!(f, "add {delta} (from {initial}){}", until(ttl))?
            }
            Write::Touch { ttl } => write!(f, "touch{}", until(ttl))?,
        }
        if let Some(Fence { lock, token }) = &mutation.fence {
            write!(f, ", {lock} {token}")?;
        }
        if let Some(id) = mutation.request {
            write!(f, ", request {}.{}", id.0, id.1)?;
        }
        Ok(())
    }
}

impl fmt::Display for KeyReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seen(None) => write!(f, "nothing"),
            Self::Seen(Some(entry)) => write!(f, "{}", Shown(entry)),
            Self::Refused(WriteRefusal::Precondition(version)) => write!(f, "no: {}", of_version(version)),
            Self::Refused(refused) => write!(f, "no: {refused:?}"),
            Self::Written(Written { result, previous, repeated }) => {
                match result {
                    WriteResult::Set { version, .. } => write!(f, "set @{version}")?,
                    WriteResult::Deleted { version } => write!(f, "deleted {}", of_version(version))?,
                    WriteResult::Counted { number, version } => write!(f, "{number} @{version}")?,
                    WriteResult::Touched { version, .. } => write!(f, "touched {}", of_version(version))?,
                }
                if let Some(previous) = previous {
                    write!(f, ", was {}", Shown(previous))?;
                }
                if *repeated { write!(f, ", again") } else { Ok(()) }
            }
        }
    }
}

impl fmt::Display for KeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.held {
            None => write!(f, "nothing after @{}", self.known)?,
            Some(StoredValue { data, version, expires_after }) => {
                write!(f, "{} ", String::from_utf8_lossy(data))?;
                match version {
                    Some(version) => write!(f, "@{version}")?,
                    None => write!(f, "@ more than {}", self.known)?,
                }
                if let Some(expires_after) = expires_after {
                    write!(f, ", which can't expire before {expires_after:?}")?;
                }
            }
        }
        for (lock, token) in &self.fences {
            write!(f, ", {lock} {token}")?;
        }
        if let Some(moment) = self.later_than {
            write!(f, ", later than {moment:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "key_tests.rs"]
mod tests;
