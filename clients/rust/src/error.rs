//! [`ClientError`].

use tonic::Status;

use super::call::from_proto;
use crate::proto::v1;

/// Why the client could not do what it was asked.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum ClientError {
    /// No endpoint was given.
    #[error("no endpoint given")]
    NoEndpoint,
    /// The text is not an endpoint.
    #[error("invalid endpoint {endpoint:?}: use http://HOST:PORT, https://HOST:PORT or unix:///PATH")]
    Endpoint {
        /// The text.
        endpoint: String,
    },
    /// The TLS settings or the token can't be used with this endpoint. The message contains neither
    /// a key nor a token.
    #[error("{endpoint}: {why}")]
    Unfit {
        /// The endpoint.
        endpoint: String,
        /// The problem.
        why: String,
    },
    /// The token can't be sent in a header.
    #[error("invalid token: it is empty, or contains spaces or control characters")]
    Token,
    /// Another client held the lock until the end of the wait.
    #[error("lock {name:?} {}", describe(.contention))]
    Contended {
        /// The lock.
        name: String,
        /// Its state.
        contention: Box<v1::Contention>,
    },
    /// The daemon refused the call, or no daemon answered.
    #[error("the call failed: {0}")]
    Call(#[from] Box<Status>),
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        Self::Call(Box::new(status))
    }
}

/// Follows the name of a lock.
pub(crate) const LACKS_MEMORY: &str =
    "is free, but the servers are out of memory: raise their maxmemory, or drain or purge the largest queues";

/// For example: `is held by "alice" for another 12 s`.
fn describe(contention: &v1::Contention) -> String {
    if contention.out_of_memory {
        return LACKS_MEMORY.to_owned();
    }
    let Some(holder) = &contention.holder else {
        return "is reserved for a client that has waited longer".to_owned();
    };
    let owner = &holder.owner;
    let seconds = from_proto(holder.remaining).as_millis().div_ceil(1_000);
    match contention.holders {
        0 | 1 if holder.released => format!("stays reserved for another {seconds} s; {owner:?} held it last"),
        0 | 1 => format!("is held by {owner:?} for another {seconds} s"),
        count => format!("is held by {count} clients; the first of their leases ends in {seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::to_proto;

    #[test]
    fn contention_names_the_holder_and_its_time() {
        let text = |holders, released| {
            let remaining = Some(to_proto(Duration::from_millis(11_100)));
            let holder = v1::Holder { owner: "alice".into(), remaining, released, ..v1::Holder::default() };
            let contention = v1::Contention { holder: Some(holder), holders, ..v1::Contention::default() };
            ClientError::Contended { name: "report".into(), contention: Box::new(contention) }.to_string()
        };
        assert_eq!(text(1, false), "lock \"report\" is held by \"alice\" for another 12 s");
        assert_eq!(
            text(3, false),
            "lock \"report\" is held by 3 clients; the first of their leases ends in 12 s"
        );
        assert_eq!(text(1, true), "lock \"report\" stays reserved for another 12 s; \"alice\" held it last");
    }
}
