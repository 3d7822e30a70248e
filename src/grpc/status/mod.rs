//! Maps every error to a [`tonic::Status`]: its code, its [`Reason`], and details that programs can
//! read.
//!
//! The metadata of a status has every value that its message names, so no client has to parse a
//! message.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use prost::Message;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, FieldViolation, StatusExt};

use super::budget::{BudgetScope, Exceeded, Resource};
use super::violation::{Invalid, Violation};
use crate::backup::ExportError;
use crate::client::reason::{CallOutcome, Reason, Retry};
use crate::client::{FINAL_HEADER, RECOVERY_HEADER, recovery_id};
use crate::consensus::register::RegisterError;
use crate::consensus::register::leases::Recovering;
use crate::consensus::{BootstrapError, LowerError, RecoveryError, ResizeError, UpgradeError};
use crate::kv::KvError;
use crate::lock::LockError;
use crate::queue::QueueError;
use crate::security::access::{Asked, Need, Refusal};
use crate::types::ids::displayed;
use crate::workflow::WorkflowError;

/// The domain of every reason in `google.rpc.ErrorInfo`.
const DOMAIN: &str = "majorityd";
/// The plain metadata with the reason, for clients that can't decode the details.
pub const REASON: &str = "majorityd-reason";
/// The plain metadata that says whether the call may have changed something.
pub const OUTCOME: &str = "majorityd-outcome";
/// Longest message, and longest value in the metadata, in bytes.
const TEXT_BYTES_MAX: usize = 1024;
/// Longest encoded details, in bytes. Some clients drop more than 8 KiB of trailers, and these have the
/// details in base64 (4 KiB) and the message with up to three characters for each byte (3 KiB). Also,
/// the errors of 1,000 items with their ids stay below the 4 MiB that clients accept.
const DETAILS_BYTES_MAX: usize = 3 << 10;
/// Most violations that one status names. A batch may have thousands.
const VIOLATIONS_MAX: usize = 16;

/// An error of one of the modules that do the work.
pub trait ServiceError: std::error::Error + 'static {
    /// The answer to the call. `retry` says whether a retry of the call is safe.
    fn status(&self, retry: Retry) -> Status;
}

impl ServiceError for LockError {
    fn status(&self, retry: Retry) -> Status {
        let with = |reason, metadata: &[_]| build(reason, retry, &self.to_string(), metadata, None);
        match self {
            LockError::LeaseLost { name } => with(Reason::LeaseLost, &[("lock", name.as_str())]),
            LockError::OtherLimit { name, current, requested } => with(
                Reason::LimitMismatch,
                &[
                    ("lock", name.as_str()),
                    ("current_limit", &current.to_string()),
                    ("requested_limit", &requested.to_string()),
                ],
            ),
            LockError::TooManyWaiters { name, waiting, max } => with(
                Reason::TooManyWaiters,
                &[
                    ("lock", name.as_str()),
                    ("waiting", &waiting.to_string()),
                    ("waiting_max", &max.to_string()),
                ],
            ),
            LockError::ShuttingDown => with(Reason::ShuttingDown, &[]),
            LockError::TokenNotHeld { name, token, highest } => with(
                Reason::TokenNotHeld,
                &[
                    ("lock", name.as_str()),
                    ("fencing_token", &token.to_string()),
                    ("highest_fencing_token", &highest.to_string()),
                ],
            ),
            LockError::Recovering(error) => recovering(*error, retry, &self.to_string()),
            LockError::Register(error) => error.status(retry),
        }
    }
}

impl ServiceError for BootstrapError {
    fn status(&self, retry: Retry) -> Status {
        match self {
            BootstrapError::NotNew { wait_ms } => {
                let metadata = [("wait_ms", &*wait_ms.to_string())];
                build(Reason::ClusterNotNew, retry, &self.to_string(), &metadata, None)
            }
            BootstrapError::LivesElsewhere { .. } => {
                build(Reason::ClusterNotNew, retry, &self.to_string(), &[], None)
            }
            BootstrapError::Unconfirmed { .. } => {
                build(Reason::NoQuorum, retry, &self.to_string(), &[], None)
            }
        }
    }
}

impl ServiceError for UpgradeError {
    fn status(&self, retry: Retry) -> Status {
        match self {
            UpgradeError::Outdated { outdated } => {
                let metadata = [("daemons", outdated.join(", "))];
                let metadata = metadata.each_ref().map(|(name, value)| (*name, value.as_str()));
                build(Reason::DaemonsOutdated, retry, &self.to_string(), &metadata, None)
            }
            UpgradeError::Unconfirmed { .. } => build(Reason::NoQuorum, retry, &self.to_string(), &[], None),
        }
    }
}

impl ServiceError for RecoveryError {
    fn status(&self, retry: Retry) -> Status {
        let reason = match self {
            RecoveryError::Obstacle(_) | RecoveryError::Outdated => Reason::RecoveryRefused,
            RecoveryError::OutcomeUnknown => Reason::OutcomeUnknown,
            RecoveryError::Unconfirmed { .. } => Reason::NoQuorum,
        };
        build(reason, retry, &self.to_string(), &[], None)
    }
}

impl ServiceError for LowerError {
    fn status(&self, retry: Retry) -> Status {
        let reason = match self {
            Self::Waiting(_) | Self::Running { .. } | Self::RaisedAgain(_) => Reason::RecoveryRefused,
            Self::OutcomeUnknown => Reason::OutcomeUnknown,
            Self::Unconfirmed(_) => Reason::NoQuorum,
        };
        build(reason, retry, &self.to_string(), &[], None)
    }
}

impl ServiceError for ResizeError {
    fn status(&self, retry: Retry) -> Status {
        let refused = |metadata: &[_]| build(Reason::ResizeRefused, retry, &self.to_string(), metadata, None);
        match self {
            ResizeError::Address { field, rule } => {
                let reason = Reason::InvalidAddress;
                let description = rule.clone();
                invalid(&Invalid::new(vec![Violation {
                    element: None,
                    field,
                    reason,
                    description,
                    values: vec![],
                    parent: "",
                }]))
            }
            ResizeError::Embedded | ResizeError::Refused(_) | ResizeError::NotDurable { .. } => refused(&[]),
            ResizeError::Unfit { location, .. } | ResizeError::Unchecked { location, .. } => {
                refused(&[("address", location.as_str())])
            }
            ResizeError::TooFewLeft { available, needed } => {
                refused(&[("available", &*available.to_string()), ("needed", &*needed.to_string())])
            }
            ResizeError::Register(error) => error.status(retry),
        }
    }
}

impl ServiceError for KvError {
    fn status(&self, retry: Retry) -> Status {
        let with = |reason, metadata: &[_]| build(reason, retry, &self.to_string(), metadata, None);
        match self {
            KvError::PreconditionFailed { key, current: Some(version) } => with(
                Reason::PreconditionFailed,
                &[("key", key.as_str()), ("current_version", &version.to_string())],
            ),
            KvError::PreconditionFailed { key, current: None } => {
                with(Reason::PreconditionFailed, &[("key", key.as_str())])
            }
            KvError::NotAnInteger { key } => with(Reason::NotAnInteger, &[("key", key.as_str())]),
            KvError::Overflow { key, number, delta } => with(
                Reason::IntegerOverflow,
                &[("key", key.as_str()), ("number", &number.to_string()), ("delta", &delta.to_string())],
            ),
            KvError::Fenced { key, lock, token, highest }
            | KvError::Unconfirmed { key, lock, token, floor: highest } => with(
                Reason::Fenced,
                &[
                    ("key", key.as_str()),
                    ("lock", lock.as_str()),
                    ("fencing_token", &token.to_string()),
                    ("highest_fencing_token", &highest.to_string()),
                ],
            ),
            KvError::RequestIdReused { key } => with(Reason::RequestIdReused, &[("key", key.as_str())]),
            KvError::Forgotten { key } => {
                let metadata = [("key", key.as_str()), ("final", "true")];
                with_headers(build(Reason::OutcomeUnknown, Retry::Unsafe, &self.to_string(), &metadata, None))
            }
            KvError::TooManyKeys { prefix, max } => {
                with(Reason::TooManyKeys, &[("prefix", prefix), ("keys_max", &max.to_string())])
            }
            KvError::TooMuchToWatch { prefix, max } => with(
                Reason::RateLimited,
                &[("limit", "watched_bytes_max"), ("prefix", prefix), ("bytes_max", &max.to_string())],
            ),
            KvError::TooMuchToWrite { bytes, max } => {
                with(Reason::Overloaded, &[("bytes", &bytes.to_string()), ("bytes_max", &max.to_string())])
            }
            KvError::ShuttingDown => with(Reason::ShuttingDown, &[]),
            KvError::Register(error) => error.status(retry),
        }
    }
}

impl ServiceError for WorkflowError {
    fn status(&self, retry: Retry) -> Status {
        match self {
            WorkflowError::NoSuchSchedule { name } => {
                build(Reason::NoSuchSchedule, retry, &self.to_string(), &[("name", name.as_str())], None)
            }
            WorkflowError::Contended { waited } => build(
                Reason::Overloaded,
                retry,
                &self.to_string(),
                &[("waited", &format!("{waited:?}"))],
                None,
            ),
            WorkflowError::EffectsPending { queue, id } => {
                let metadata = [("queue", queue.as_str()), ("id", id.as_str())];
                build(Reason::OutcomeUnknown, retry, &self.to_string(), &metadata, None)
            }
            WorkflowError::Effect(error) => error.status(retry),
            WorkflowError::Queue(error) => error.status(retry),
        }
    }
}

impl ServiceError for QueueError {
    fn status(&self, retry: Retry) -> Status {
        let with = |reason, metadata: &[_]| build(reason, retry, &self.to_string(), metadata, None);
        match self {
            QueueError::NoSuchQueue { queue } => with(Reason::NoSuchQueue, &[("queue", queue.as_str())]),
            QueueError::NoSuchItem { queue, id } => {
                with(Reason::NoSuchItem, &[("queue", queue.as_str()), ("id", id.as_str())])
            }
            QueueError::QueueFull { queue, items, max } => with(
                Reason::QueueFull,
                &[("queue", queue.as_str()), ("items", &items.to_string()), ("items_max", &max.to_string())],
            ),
            QueueError::TooManyWaiters { queue, waiting, max } => with(
                Reason::TooManyWaiters,
                &[
                    ("queue", queue.as_str()),
                    ("waiting", &waiting.to_string()),
                    ("waiting_max", &max.to_string()),
                ],
            ),
            QueueError::TooMuchToWrite { bytes, max } => {
                with(Reason::Overloaded, &[("bytes", &bytes.to_string()), ("bytes_max", &max.to_string())])
            }
            QueueError::Unfinished { queue, items } => {
                with(Reason::OutcomeUnknown, &[("queue", queue.as_str()), ("items", &items.to_string())])
            }
            // A repeat with the same deadline would fail again.
            QueueError::Spreading { queue } => build(
                Reason::OutcomeUnknown,
                Retry::Unsafe,
                &self.to_string(),
                &[("queue", queue.as_str())],
                None,
            ),
            QueueError::GroupGap { queue, id } => {
                with(Reason::GroupGap, &[("queue", queue.as_str()), ("id", id)])
            }
            QueueError::Recovering(error) => recovering(*error, retry, &self.to_string()),
            QueueError::ShuttingDown => with(Reason::ShuttingDown, &[]),
            QueueError::Register(error) => error.status(retry),
        }
    }
}

impl ServiceError for ExportError {
    fn status(&self, retry: Retry) -> Status {
        match self {
            ExportError::Incomplete => build(Reason::ExportIncomplete, retry, &self.to_string(), &[], None),
            ExportError::Register(error) => error.status(retry),
        }
    }
}

impl ServiceError for RegisterError {
    fn status(&self, retry: Retry) -> Status {
        let with = |reason, metadata: &[_]| build(reason, retry, &self.to_string(), metadata, None);
        match self {
            RegisterError::NoQuorum { reachable, nodes, quorum, detail } => with(
                Reason::NoQuorum,
                &[
                    ("reachable", &reachable.to_string()),
                    ("nodes", &nodes.to_string()),
                    ("quorum", &quorum.to_string()),
                    ("detail", detail),
                ],
            ),
            RegisterError::OutcomeUnknown => with(Reason::OutcomeUnknown, &[]),
            RegisterError::DeadlineExceeded { waited } => {
                with(Reason::DeadlineExceeded, &[("waited", &format!("{waited:?}"))])
            }
            RegisterError::Overloaded { waiting, max } => with(
                Reason::Overloaded,
                &[("waiting", &waiting.to_string()), ("waiting_max", &max.to_string())],
            ),
            RegisterError::OutOfMemory { nodes } => with(Reason::OutOfMemory, &[("full_nodes", nodes)]),
            RegisterError::NotDurable { nodes } => with(Reason::NotDurable, &[("unsynced_nodes", nodes)]),
            RegisterError::Unreadable { detail } => with(Reason::UnreadableRecord, &[("detail", detail)]),
            RegisterError::Violation { violation } => {
                with(Reason::InvariantViolated, &[("detail", violation)])
            }
        }
    }
}

/// Only the nodes know when the recovery has ended, so clients should ask again every few seconds.
fn recovering(wait: Recovering, retry: Retry, text: &str) -> Status {
    let retry_after = Duration::from_secs(5).min(Duration::from_millis(wait.wait_ms()));
    let wait_ms = wait.wait_ms().to_string();
    let id = wait.id();
    let mut metadata = vec![("wait_ms", wait_ms.as_str())];
    metadata.extend(id.as_deref().map(|id| ("recovery", id)));
    with_headers(build(Reason::Recovering, retry, text, &metadata, Some(retry_after)))
}

/// Repeats the id of a recovery, and that an outcome is final, in the plain metadata.
fn with_headers(mut status: Status) -> Status {
    if let Some(id) = recovery_id(&status).and_then(|id| id.parse().ok()) {
        status.metadata_mut().insert(RECOVERY_HEADER, id);
    }
    if status.get_details_error_info().is_some_and(|info| info.metadata.contains_key("final")) {
        status.metadata_mut().insert(FINAL_HEADER, MetadataValue::from_static("true"));
    }
    status
}

/// A request that breaks rules. The status names every violation, or the first ones if there are
/// very many.
pub fn invalid(invalid: &Invalid) -> Status {
    fitting(|text_max| invalid_with(invalid.violations(), text_max))
}

fn invalid_with(violations: &[Violation], text_max: usize) -> Status {
    let mut metadata = HashMap::new();
    let mut fields = Vec::new();
    let mut parts: Vec<String> = Vec::new();
    for violation in violations.iter().take(VIOLATIONS_MAX) {
        if parts.iter().map(String::len).sum::<usize>() > 2 * text_max {
            break;
        }
        for (name, value) in &violation.values {
            metadata.insert((*name).to_owned(), cut(value, text_max));
        }
        let path = violation.path();
        parts.push(format!("{path} {}", violation.description));
        let mut field = FieldViolation::new(path, for_people(&violation.description, text_max));
        field.reason = violation.reason.as_str().to_owned();
        fields.push(field);
    }
    if violations.len() > fields.len() {
        parts.insert(0, format!("{} fields are invalid; the first are", violations.len()));
        metadata.insert("violations".to_owned(), violations.len().to_string());
    }
    let reason = violations[0].reason;
    let mut details = ErrorDetails::new();
    details.set_error_info(reason.as_str(), DOMAIN, metadata);
    details.set_bad_request(fields);
    with_details(reason.code(Retry::Safe), reason, for_people(&parts.join("; "), text_max), details)
}

/// In place of a value that does not fit into the answer to a batch.
pub fn answer_full(bytes_max: usize) -> Status {
    let text = format!(
        "the answer is full: it has at most {bytes_max} bytes, and earlier values use them; ask again for this key"
    );
    build(Reason::AnswerFull, Retry::Safe, &text, &[("answer_bytes_max", &bytes_max.to_string())], None)
}

/// The status as a message, for a result inside an answer. It has the same details as a status of a
/// call.
pub fn as_message(status: &Status) -> tonic_types::Status {
    let without_details = || tonic_types::Status {
        code: status.code().into(),
        message: status.message().to_owned(),
        details: vec![],
    };
    match status.details() {
        [] => without_details(),
        details => tonic_types::Status::decode(details).unwrap_or_else(|_| without_details()),
    }
}

/// The reverse of [`as_message`].
pub fn of_message(message: &tonic_types::Status) -> Status {
    let code = tonic::Code::from_i32(message.code);
    let mut status = Status::with_details(code, message.message.clone(), message.encode_to_vec().into());
    let Some(reason) = reason_of(&status) else { return status };
    status.metadata_mut().insert(REASON, MetadataValue::from_static(reason.as_str()));
    with_headers(with_outcome(status, reason.outcome()))
}

/// The reason in the details of a status.
pub(in crate::grpc) fn reason_of(status: &Status) -> Option<Reason> {
    Reason::parse(&status.get_details_error_info()?.reason)
}

/// The lease of an item has ended, or the item is done.
pub fn item_lost(queue: &str, id: &str) -> Status {
    let text = format!("the lease of the item {id:?} in the queue {queue:?} has ended");
    build(Reason::LeaseLost, Retry::Safe, &text, &[("queue", queue), ("item", id)], None)
}

/// A batch of `count` entries, of which those with these errors have failed. `list` is the field with its results.
pub(in crate::grpc) fn partial_failure(list: &str, errors: &[Status], count: usize) -> Status {
    let first = errors.first().map_or("", Status::message);
    let text = format!(
        "{} of {count} entries have failed, and the others have succeeded; see `{list}`. The first error: {first}",
        errors.len()
    );
    // A client that repeats every unknown outcome must not repeat this one.
    with_headers(build(Reason::PartialFailure, Retry::Unsafe, &text, &[("final", "true")], None))
}

/// A call that would use more than a budget allows.
pub fn exceeded(exceeded: &Exceeded) -> Status {
    let Exceeded { scope, resource, amount, max } = exceeded;
    let holder = match scope {
        BudgetScope::Connection => "one connection",
        BudgetScope::Client => "one client",
        BudgetScope::Daemon => "this daemon",
    };
    let text = match resource {
        Resource::Calls => format!("too many calls are in flight: {holder} may currently have {max}"),
        Resource::OpenCalls => {
            format!("too many health and reflection calls are in flight: {holder} may currently have {max}")
        }
        Resource::ArrivingBytes => format!(
            "too many requests are arriving at the same time: {holder} may currently have {max} bytes of incomplete \
             requests"
        ),
        Resource::LeavingBytes => format!(
            "too many answers are unread: {holder} may currently have {max} bytes of them, and this answer needs {amount}"
        ),
        Resource::Connections => {
            format!("too many connections (grpc.max_connections): {holder} may currently have {max}")
        }
        Resource::Operations => {
            format!("too many records are being read or changed: {holder} may currently have {max}")
        }
        Resource::Waiters => {
            format!("too many calls wait for locks (locks.waiters_max): {holder} may currently have {max}")
        }
        Resource::WrittenBytes => {
            format!("too much is being written: {holder} may currently write {max} bytes")
        }
        Resource::WatchedBytes => {
            format!("too many keys are watched: {holder} may currently have {max} bytes of them")
        }
    };
    // As if the whole daemon had reached the limit.
    let reason = match resource {
        Resource::Waiters => Reason::TooManyWaiters,
        Resource::Operations | Resource::WrittenBytes => Reason::Overloaded,
        _ => Reason::RateLimited,
    };
    over_limit(exceeded, reason, Retry::Safe, &format!("{text}; nothing happened"))
}

/// The same for a write that was carried out, but whose answer does not fit.
pub fn answer_dropped(exceeded: &Exceeded) -> Status {
    let Exceeded { amount, max, .. } = exceeded;
    let text = format!(
        "the call was carried out, but its answer was dropped: it needs {amount} bytes of memory, and because of unread \
         answers only {max} are allowed"
    );
    over_limit(exceeded, Reason::OutcomeUnknown, Retry::Unsafe, &text)
}

fn over_limit(exceeded: &Exceeded, reason: Reason, retry: Retry, text: &str) -> Status {
    let Exceeded { scope, resource, amount, max } = exceeded;
    let (limit, unit) = match resource {
        Resource::Calls => ("calls", "calls"),
        Resource::OpenCalls => ("open_calls", "calls"),
        Resource::ArrivingBytes => ("arriving_bytes", "bytes"),
        Resource::LeavingBytes => ("leaving_bytes", "bytes"),
        Resource::Connections => ("connections", "connections"),
        Resource::Operations => ("operations", "operations"),
        Resource::Waiters => ("waiters", "waiting"),
        Resource::WrittenBytes => ("written_bytes", "bytes"),
        Resource::WatchedBytes => ("watched_bytes", "bytes"),
    };
    let per = match scope {
        BudgetScope::Connection => "_per_connection",
        BudgetScope::Client => "_per_client",
        BudgetScope::Daemon => "",
    };
    let limit = format!("{limit}{per}_max");
    let unit_max = format!("{unit}_max");
    let metadata = [("limit", limit.as_str()), (unit, &amount.to_string()), (&unit_max, &max.to_string())];
    build(reason, retry, text, &metadata, None)
}

/// A call on a connection for which there is no permit.
pub fn too_many_connections(max: usize) -> Status {
    let text = format!(
        "this daemon has too many connections ({max}, grpc.max_connections); nothing happened: call another daemon, or \
         retry later"
    );
    let metadata = [("limit", "grpc.max_connections"), ("connections_max", &max.to_string())];
    build(Reason::RateLimited, Retry::Safe, &text, &metadata, None)
}

/// A request from a web page.
pub fn web_page(origin: &str) -> Status {
    let text = format!(
        "requests from web pages are refused, and this one has the header `origin: {}`; nothing happened. A proxy that \
         translates gRPC-Web must check that header and remove it",
        origin.escape_debug()
    );
    build(Reason::AccessDenied, Retry::Safe, &text, &[("origin", origin)], None)
}

/// A request whose content type is not one for its method. `streams` says whether that answers with a stream.
pub fn wrong_content_type(content_type: &str, streams: bool) -> Status {
    let expected = if streams {
        "application/connect+json (this method answers with a stream, so each message needs a prefix of \
             five bytes), application/connect+proto"
    } else {
        "application/json (curl: --json), application/proto"
    };
    let text = format!(
        "the content type must be {expected} or application/grpc, but is \"{}\"; nothing happened",
        content_type.escape_debug()
    );
    build(Reason::InvalidMessage, Retry::Safe, &text, &[("content_type", content_type)], None)
}

/// A request that can't be read. `rule` is the rest of a sentence about the field, or about the whole request
/// if `field` is empty.
pub fn malformed(field: &str, rule: &str) -> Status {
    refused_unread(Reason::InvalidMessage, field, rule)
}

/// A request that is not decoded, because its lists are too long. The limit was passed in this field.
pub fn too_many_entries(field: &str, max: usize) -> Status {
    let rule =
        format!("has too many entries: the request has more than {max} in its lists; send smaller batches");
    refused_unread(Reason::TooLarge, field, &rule)
}

fn refused_unread(reason: Reason, field: &str, rule: &str) -> Status {
    fitting(|text_max| {
        let field = for_people(field, text_max / 4);
        let mut details = ErrorDetails::with_error_info(reason.as_str(), DOMAIN, HashMap::new());
        if !field.is_empty() {
            let mut violation = FieldViolation::new(field.clone(), for_people(rule, text_max));
            violation.reason = reason.as_str().to_owned();
            details.set_bad_request(vec![violation]);
        }
        let text = format!("{} {rule}", if field.is_empty() { "the request" } else { &field });
        with_details(reason.code(Retry::Safe), reason, for_people(&text, text_max), details)
    })
}

/// A message whose prefix has flags that the request does not allow.
pub fn wrong_flags(flags: u8) -> Status {
    let rule = format!(
        "begins with the byte {flags}, but each message needs a prefix: the byte 0 (1 if it is compressed as a header \
         says), and its length in four bytes"
    );
    malformed("", &rule)
}

fn not_supported(text: &str, metadata: &[(&str, &str)]) -> Status {
    build(Reason::NotSupported, Retry::Safe, text, metadata, None)
}

/// A request for a path without a method. `operators` is the port that has pages.
pub fn unknown_method(path: &str, operators: Option<SocketAddr>) -> Status {
    let text = format!(
        "majorityd has no method at \"{}\"; a path looks like /majority.v1.LockService/Acquire.{}",
        cut(&path.escape_debug().to_string(), TEXT_BYTES_MAX / 4),
        console_hint(operators)
    );
    not_supported(&text, &[("path", path)])
}

/// Tells a browser's user where the console is. The text starts with a space, to follow another sentence.
pub fn console_hint(operators: Option<SocketAddr>) -> String {
    match operators {
        Some(address) if address.ip().is_unspecified() => {
            format!(" The console, metrics and probes are on port {}.", address.port())
        }
        Some(address) => format!(" The console, metrics and probes are at http://{address}/."),
        None => String::new(),
    }
}

/// A call with an HTTP method other than POST.
pub fn not_post(method: &str) -> Status {
    let text = format!("a call is a POST with a JSON body (curl: --json), but this is a {method}");
    not_supported(&text, &[("http_method", method)])
}

/// A call by Connect to a method whose client sends a stream.
pub fn needs_grpc(path: &str) -> Status {
    let text = format!(
        "{path} streams in both directions, which needs gRPC; in JSON, make single calls such as Reserve and Ack"
    );
    not_supported(&text, &[("path", path)])
}

/// A call of gRPC over HTTP/1, which mostly comes from a proxy.
pub fn grpc_over_http1() -> Status {
    not_supported("gRPC needs HTTP/2, but this request came over HTTP/1; let proxies use HTTP/2, too", &[])
}

/// A `Hold` whose client can't be pinged.
pub fn hold_without_pings() -> Status {
    let text = "without gRPC the daemon can't tell whether a client still runs, so it extends no lease: set \
                client_extends, and call Extend";
    not_supported(text, &[])
}

/// A call whose caller has no valid credentials, or lacks a right.
pub fn refused(refusal: &Refusal) -> Status {
    let with = |reason, metadata: &[_]| build(reason, Retry::Safe, &refusal.to_string(), metadata, None);
    match refusal {
        Refusal::NoCredentials => with(Reason::NoCredentials, &[]),
        Refusal::Malformed | Refusal::UnknownToken => with(Reason::UnknownCredentials, &[]),
        Refusal::UnknownCertificate { names } => {
            with(Reason::UnknownCredentials, &[("certificate_names", names)])
        }
        Refusal::CertificateLapsed { why } => with(Reason::CertificateLapsed, &[("why", why)]),
        Refusal::Denied { identity, need: Need { service, right }, asked } => {
            let service = service.to_string();
            let right = right.to_string();
            let mut metadata =
                vec![("identity", identity.as_str()), ("service", &service), ("right", &right)];
            if let Some(Asked { name, prefix }) = asked {
                metadata.push((if *prefix { "prefix" } else { "name" }, name));
            }
            with(Reason::AccessDenied, &metadata)
        }
    }
}

/// The same for a stream or a call that was admitted before the rules changed. If its token was removed, its client
/// may have a new one by now.
pub fn revoked(refusal: &Refusal) -> Status {
    if *refusal != Refusal::UnknownToken {
        return refused(refusal);
    }
    let text =
        "the token with which this call or stream began was removed: begin it again with the current token";
    build(Reason::UnknownCredentials, Retry::Safe, text, &[("token_removed", "true")], None)
}

/// A message, or the headers of a call, with more bytes than allowed. `part` says which. gRPC libraries
/// use RESOURCE_EXHAUSTED for that.
pub fn too_long(part: &str, bytes: usize, max: usize) -> Status {
    let text = format!("the {part} has {bytes} bytes, but at most {max} are allowed; nothing happened");
    let metadata = [("bytes", &*bytes.to_string()), ("bytes_max", &max.to_string())];
    build_as(Code::ResourceExhausted, Reason::TooLarge, &text, &metadata, None)
}

/// The same for a compressed message, which is not unpacked to its end.
pub fn too_long_unpacked(max: usize) -> Status {
    let text = format!("the request has more than {max} bytes when it is unpacked; nothing happened");
    build_as(Code::ResourceExhausted, Reason::TooLarge, &text, &[("bytes_max", &max.to_string())], None)
}

/// The same for the number of values in JSON.
pub fn too_many_values(max: usize) -> Status {
    let text = format!("the request has more than {max} JSON values; nothing happened");
    build_as(Code::ResourceExhausted, Reason::TooLarge, &text, &[("values_max", &max.to_string())], None)
}

/// A request with a compression other than gzip. The protocols require `header` to name those that work.
pub fn unknown_encoding(encoding: &str, header: &'static str) -> Status {
    let text = format!("the compression {encoding:?} is not supported: use gzip, or none");
    let mut status = not_supported(&text, &[("encoding", encoding)]);
    status.metadata_mut().insert(header, MetadataValue::from_static("gzip,identity"));
    status
}

/// A request that did not arrive in time.
pub fn request_timeout(timeout: Duration) -> Status {
    let text = format!("the request did not arrive within {timeout:?}; nothing happened");
    let metadata = [("arrival_timeout", &*format!("{timeout:?}"))];
    build(Reason::DeadlineExceeded, Retry::Safe, &text, &metadata, None)
}

/// Turns an error of tonic about an unreadable request into one with a reason, and leaves other
/// errors as they are. tonic uses INTERNAL, as the gRPC specification requires. But the fault is
/// the client's, and INTERNAL would alert operators. For a message that is too long it uses
/// OUT_OF_RANGE.
pub fn unreadable(status: Status) -> Status {
    if !is_unreadable(&status) {
        return status;
    }
    let text = format!("the request is not readable: {}", status.message());
    let detail = [("detail", status.message())];
    match status.code() {
        Code::OutOfRange => build_as(Code::ResourceExhausted, Reason::TooLarge, &text, &detail, None),
        _ => build(Reason::InvalidMessage, Retry::Safe, &text, &detail, None),
    }
}

/// The same for an answer that consists of an error.
pub fn with_reason(answer: http::Response<Body>) -> http::Response<Body> {
    match Status::from_header_map(answer.headers()) {
        Some(status) if is_unreadable(&status) => unreadable(status).into_http(),
        Some(_) | None => answer,
    }
}

fn is_unreadable(status: &Status) -> bool {
    matches!(status.code(), Code::Internal | Code::OutOfRange) && status.details().is_empty()
}

/// A call whose handler panicked. It may have changed something before.
pub fn panicked() -> Status {
    let text = "the daemon has a bug, and its log has the details; the outcome of the call is unknown";
    build(Reason::InternalError, Retry::Unsafe, text, &[], None)
}

/// `retry_after` replaces the time from the table of reasons.
fn build(
    reason: Reason,
    retry: Retry,
    text: &str,
    metadata: &[(&str, &str)],
    retry_after: Option<Duration>,
) -> Status {
    build_as(reason.code(retry), reason, text, metadata, retry_after)
}

fn build_as(
    code: Code,
    reason: Reason,
    text: &str,
    metadata: &[(&str, &str)],
    retry_after: Option<Duration>,
) -> Status {
    fitting(|text_max| {
        let values = metadata.iter().map(|(key, value)| ((*key).to_owned(), cut(value, text_max)));
        let mut details = ErrorDetails::new();
        details.set_error_info(reason.as_str(), DOMAIN, values.collect::<HashMap<_, _>>());
        // After UNKNOWN a client has to read the state first, so it must not simply retry.
        if code != Code::Unknown
            && let Some(delay) = retry_after.or(reason.retry_after())
        {
            details.set_retry_info(Some(delay));
        }
        with_details(code, reason, for_people(text, text_max), details)
    })
}

fn with_details(code: Code, reason: Reason, message: String, details: ErrorDetails) -> Status {
    let mut status = Status::with_error_details(code, message, details);
    status.metadata_mut().insert(REASON, MetadataValue::from_static(reason.as_str()));
    with_outcome(status, reason.outcome())
}

/// The same error, with another outcome in its plain metadata.
pub fn with_outcome(mut status: Status, outcome: CallOutcome) -> Status {
    let outcome = match outcome {
        CallOutcome::NotApplied => "not-applied",
        CallOutcome::Unknown => "unknown",
    };
    status.metadata_mut().insert(OUTCOME, MetadataValue::from_static(outcome));
    status
}

/// The status that `with` builds with the longest texts whose details fit into
/// [`DETAILS_BYTES_MAX`].
fn fitting(with: impl Fn(usize) -> Status) -> Status {
    let mut text_max = TEXT_BYTES_MAX;
    loop {
        let status = with(text_max);
        if status.details().len() <= DETAILS_BYTES_MAX || text_max <= TEXT_BYTES_MAX / 16 {
            return status;
        }
        text_max /= 2;
    }
}

/// A text for people. The metadata has its values unchanged.
fn for_people(text: &str, bytes_max: usize) -> String {
    cut(&displayed(text), bytes_max)
}

/// A text as long as the longest message.
pub fn bounded(text: &str) -> String {
    cut(text, TEXT_BYTES_MAX)
}

/// A text of at most `bytes_max` bytes: a longer one is cut between two characters.
fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let mark = "…";
    let end = (0..=bytes_max - mark.len()).rev().find(|&end| text.is_char_boundary(end)).unwrap_or(0);
    format!("{}{mark}", &text[..end])
}
