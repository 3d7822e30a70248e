//! [`Method`]: the description of a method. The table in [`methods`](super::methods) has all of them.

use crate::security::access::{Need, Right, Service};
use crate::types::limits::{IMPORT_BYTES_MAX, STREAM_REQUEST_BYTES_MAX};

/// A method that the daemon serves.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    /// The path of its calls: `/package.Service/Method`.
    pub path: &'static str,
    /// The condition for calling it.
    pub entrance: Entrance,
    /// Whether it is served however many calls are in flight. A client whose waiting calls fill its
    /// connection must still be able to extend and release what they wait for, and a full daemon has to
    /// report its status.
    pub unlimited: bool,
    /// Whether its calls may wait. They then end when their caller loses the right to them, so they may be
    /// dropped at any moment: a lease that they have got by then is released or expires.
    pub waits: bool,
    /// Whether a call may be repeated after an unknown outcome, whatever its fields are. Only a method that
    /// writes needs this mark.
    pub repeatable: bool,
    /// Whether some of its calls also need the permission `force`.
    pub may_force: bool,
    /// The longest message of the client, in bytes; `None` for the limit in the settings.
    pub bytes_max: Option<usize>,
    /// Whether the client sends one message or a stream.
    pub client_streams: bool,
    /// Whether the daemon answers with one message or a stream.
    pub server_streams: bool,
}

/// The condition for calling a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// Every client may call it, because health probes have no credentials.
    Open,
    /// Every known identity may call it; every client, if the rules set `open_reflection`.
    Reflection,
    /// Every known identity may open it. Each call in it is checked by itself.
    Session,
    /// The identity needs this permission for the names in the request.
    Needs(Need),
}

impl Method {
    /// A method with one request and one answer.
    pub const fn unary(path: &'static str, entrance: Entrance) -> Self {
        Self {
            path,
            entrance,
            unlimited: false,
            waits: false,
            repeatable: false,
            may_force: false,
            bytes_max: None,
            client_streams: false,
            server_streams: false,
        }
    }

    /// A method that answers with a stream.
    pub const fn stream(path: &'static str, entrance: Entrance) -> Self {
        // A put in a session is as large as one of its own.
        let bytes_max =
            if matches!(entrance, Entrance::Session) { None } else { Some(STREAM_REQUEST_BYTES_MAX) };
        Self { server_streams: true, bytes_max, ..Self::unary(path, entrance) }
    }

    /// A method with a stream in both directions.
    pub const fn exchange(path: &'static str, entrance: Entrance) -> Self {
        Self { client_streams: true, ..Self::stream(path, entrance) }
    }

    /// The same method, [served always](Self::unlimited).
    pub const fn unlimited(self) -> Self {
        Self { unlimited: true, ..self }
    }

    /// The same method, whose calls [may wait](Self::waits).
    pub const fn waits(self) -> Self {
        Self { waits: true, ..self }
    }

    /// The same method, whose calls [may be repeated](Self::repeatable).
    pub const fn repeatable(self) -> Self {
        Self { repeatable: true, ..self }
    }

    /// The same method, whose calls [may need `force`](Self::may_force).
    pub const fn may_force(self) -> Self {
        Self { may_force: true, ..self }
    }

    /// The same method, whose request may have the largest values that any settings allow.
    pub const fn large(self) -> Self {
        Self { bytes_max: Some(IMPORT_BYTES_MAX), ..self }
    }

    /// Whether a message of the method is part of a stream.
    pub const fn streams(&self) -> bool {
        self.client_streams || self.server_streams
    }

    /// Whether a call may change something.
    pub fn writes(&self) -> bool {
        matches!(self.entrance, Entrance::Needs(need) if need.right != Right::Read)
    }

    /// The permission that every call needs.
    pub fn need(&self) -> Option<Need> {
        match self.entrance {
            Entrance::Needs(need) => Some(need),
            Entrance::Open | Entrance::Reflection | Entrance::Session => None,
        }
    }

    /// The service whose names the request has.
    pub fn service(&self) -> Option<Service> {
        self.need().map(|need| need.service)
    }

    /// Whether a call may need the permission `force` or `admin`.
    pub fn is_audited(&self) -> bool {
        self.may_force || self.need().is_some_and(|need| need.right.is_audited())
    }
}
