//! [`Doubt`]: keeps the error of a repeated write from saying "not applied".

use std::any::type_name;
use std::collections::HashMap;
use std::sync::Arc;

use prost::Message as _;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::call::{has_reason, is_broken, is_temporary, item_error, lacks_answer, retry_delay};
use crate::proto::v1;

const REASON_HEADER: &str = "majorityd-reason";
const OUTCOME_HEADER: &str = "majorityd-outcome";

/// The key, lock, queue or schedule itself has decided these. They describe its present state, which an earlier
/// attempt of a delete may have caused.
const DECIDED: &[&str] = &[
    "PRECONDITION_FAILED",
    "FENCED",
    "NOT_AN_INTEGER",
    "INTEGER_OVERFLOW",
    "REQUEST_ID_REUSED",
    "LEASE_LOST",
    "LIMIT_MISMATCH",
    "TOKEN_NOT_HELD",
    "NO_SUCH_QUEUE",
    "NO_SUCH_ITEM",
    "NO_SUCH_SCHEDULE",
];

/// Whether a failed attempt of a write may have been applied. A daemon's "not applied" covers only the attempt
/// that it answers, so every retry loop needs one of these.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubt(bool);

impl Doubt {
    /// Records the error of an attempt.
    pub fn note(&mut self, status: &Status) {
        self.0 |= is_broken(status) || says_unknown(status);
    }

    pub(crate) fn raise_if(&mut self, may_be_applied: bool) {
        self.0 |= may_be_applied;
    }

    /// Whether an attempt may have been applied.
    pub fn exists(self) -> bool {
        self.0
    }

    /// The error of the whole write, given that of its last attempt. If that one would hide the doubt, the result
    /// has the reason `OUTCOME_UNKNOWN`, and `last` as its source.
    pub fn error(self, last: Status) -> Status {
        let shows_doubt = says_unknown(&last) || (lacks_answer(&last) && is_broken(&last));
        if !self.0 || shows_doubt || has_reason(&last, DECIDED) {
            return last;
        }
        unknown(if is_temporary(&last) { Code::Unavailable } else { Code::Unknown }, last)
    }

    /// Does the same to the error of one item in a batch answer.
    pub fn correct_item(self, error: &mut tonic_types::pb::Status) {
        if let Ok(corrected) = tonic_types::pb::Status::decode(self.error(item_error(error)).details()) {
            *error = corrected;
        }
    }

    /// The same for a write whose id the caller does not know. `UNAVAILABLE` would invite a retry under another id.
    pub(crate) fn error_without_retry(self, last: Status) -> Status {
        let forbids_retry = last.code() == Code::Unknown && says_unknown(&last);
        if !self.0 || forbids_retry || has_reason(&last, DECIDED) {
            return last;
        }
        unknown(Code::Unknown, last)
    }
}

fn says_unknown(status: &Status) -> bool {
    has_reason(status, &["OUTCOME_UNKNOWN", "INTERNAL_ERROR"])
        || status.metadata().get(OUTCOME_HEADER).is_some_and(|outcome| outcome == "unknown")
}

fn unknown(code: Code, last: Status) -> Status {
    let reason = last.get_details_error_info().map(|info| info.reason);
    let with = reason.as_ref().map(|reason| format!(" with {reason}")).unwrap_or_default();
    let message = format!(
        "an attempt may have been applied, so the outcome is unknown; the last one failed{with}: {}",
        last.message().replace("; nothing happened", "")
    );
    let metadata = HashMap::from_iter(reason.map(|reason| ("last_reason".to_owned(), reason)));
    let mut details = ErrorDetails::with_error_info("OUTCOME_UNKNOWN", "majorityd", metadata);
    if let (Code::Unavailable, Some(delay)) = (code, retry_delay(&last)) {
        details.set_retry_info(Some(delay));
    }
    let mut status = Status::with_error_details(code, message, details);
    status.metadata_mut().insert(REASON_HEADER, MetadataValue::from_static("OUTCOME_UNKNOWN"));
    status.metadata_mut().insert(OUTCOME_HEADER, MetadataValue::from_static("unknown"));
    status.set_source(Arc::new(last));
    status
}

/// Whether a call with the answer `A` changes nothing. Any other type counts as a write, which is the safe side.
///
/// A trait or a `TypeId` would add a bound to released functions, so this compares names.
pub(crate) fn is_read<A>() -> bool {
    [
        type_name::<v1::BatchGetResponse>(),
        type_name::<v1::CheckTokenResponse>(),
        type_name::<v1::GetItemResponse>(),
        type_name::<v1::GetLockResponse>(),
        type_name::<v1::GetQueueResponse>(),
        type_name::<v1::GetRecoveryResponse>(),
        type_name::<v1::GetResponse>(),
        type_name::<v1::GetScheduleResponse>(),
        type_name::<v1::GetStatusResponse>(),
        type_name::<v1::ListItemsResponse>(),
        type_name::<v1::ListKeysResponse>(),
        type_name::<v1::ListLocksResponse>(),
        type_name::<v1::ListQueuesResponse>(),
        type_name::<v1::ListSchedulesResponse>(),
        type_name::<v1::WaitForItemResponse>(),
        type_name::<Streaming<v1::ExportResponse>>(),
        type_name::<Streaming<v1::WatchLockResponse>>(),
        type_name::<Streaming<v1::WatchResponse>>(),
        type_name::<Streaming<v1::WatchStatusResponse>>(),
    ]
    .contains(&type_name::<A>())
}

#[cfg(test)]
pub(crate) mod tests {
    use tonic::ConnectError;

    use super::*;

    pub(crate) fn from_daemon(code: Code, reason: &str) -> Status {
        Status::with_error_details(
            code,
            "",
            ErrorDetails::with_error_info(reason, "majorityd", HashMap::new()),
        )
    }

    #[test]
    fn refusal_after_a_doubt_is_unknown_unless_it_was_decided() {
        let refused = || Status::from_error(Box::new(ConnectError("connection refused".into())));
        let no_quorum = || from_daemon(Code::Unavailable, "NO_QUORUM");
        let broken = || Status::cancelled("");
        for (first, last, code, reason) in [
            (refused(), no_quorum(), Code::Unavailable, "NO_QUORUM"),
            (no_quorum(), no_quorum(), Code::Unavailable, "NO_QUORUM"),
            (broken(), from_daemon(Code::FailedPrecondition, "FENCED"), Code::FailedPrecondition, "FENCED"),
            (broken(), no_quorum(), Code::Unavailable, "OUTCOME_UNKNOWN"),
            (broken(), refused(), Code::Unavailable, "OUTCOME_UNKNOWN"),
            (
                broken(),
                from_daemon(Code::PermissionDenied, "ACCESS_DENIED"),
                Code::Unknown,
                "OUTCOME_UNKNOWN",
            ),
            (
                from_daemon(Code::Unavailable, "OUTCOME_UNKNOWN"),
                no_quorum(),
                Code::Unavailable,
                "OUTCOME_UNKNOWN",
            ),
        ] {
            let mut doubt = Doubt::default();
            [&first, &last].into_iter().for_each(|status| doubt.note(status));
            let error = doubt.error(last);
            assert!(error.code() == code && has_reason(&error, &[reason]), "{error:?} after {first:?}");
        }
    }
}
