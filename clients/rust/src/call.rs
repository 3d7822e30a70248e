//! Time limits, durations and errors of calls.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use prost::Message as _;
use tonic::{Code, ConnectError, Request, Status};
use tonic_types::StatusExt as _;

use crate::runtime::{Entropy, Moment, Runtime};

/// Time limit of a call that the daemon answers without waiting for anything.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The header of a key write of which an earlier copy may have been applied. Its value is `true`.
pub const REPEAT_HEADER: &str = "majorityd-repeat";
/// The metadata of an unknown outcome that no repeat can clear up. Its value is `true`.
pub const FINAL_HEADER: &str = "majorityd-final";

/// The pause after the first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest such pause.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// A request that tells the daemon its time limit.
pub fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

/// Waits for a call, but no longer than until `limit`. A time limit in the request does not cover
/// an answer that stops halfway.
///
/// # Errors
/// The error of the call, or DEADLINE_EXCEEDED.
pub async fn before<T>(
    runtime: &Runtime,
    limit: Moment,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match select(pin!(call), runtime.clock.sleep_until(limit)).await {
        Either::Left((answer, _)) => answer,
        Either::Right(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// Converts a duration for the API.
pub fn to_proto(length: Duration) -> prost_types::Duration {
    // Only durations beyond the age of the universe don't fit.
    prost_types::Duration::try_from(length).unwrap_or(prost_types::Duration { seconds: i64::MAX, nanos: 0 })
}

/// Converts a duration from the API. A missing, negative or malformed one is zero.
pub fn from_proto(length: Option<prost_types::Duration>) -> Duration {
    // prost negates a negative one for its error, which can overflow.
    length
        .filter(|length| length.seconds >= 0)
        .and_then(|length| Duration::try_from(length).ok())
        .unwrap_or_default()
}

/// Converts the error of one item in a batch answer to the error of a call. Keeps its reason and
/// details.
pub fn item_error(error: &tonic_types::pb::Status) -> Status {
    Status::with_details(error.code.into(), error.message.clone(), error.encode_to_vec().into())
}

/// An error that the client makes of a daemon's answer.
pub(super) fn refusal(reason: &str, message: String) -> Status {
    let details = tonic_types::ErrorDetails::with_error_info(reason, "majorityd", []);
    Status::with_error_details(Code::FailedPrecondition, message, details)
}

/// Whether a call has ended without an answer of a daemon. Proxies and the transport report that with
/// any of these codes. An error of a daemon has a reason.
pub(super) fn lacks_answer(status: &Status) -> bool {
    let codes = [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::Internal, Code::DeadlineExceeded];
    codes.contains(&status.code()) && status.get_details_error_info().is_none()
}

/// Whether an error has one of these reasons.
pub(super) fn has_reason(status: &Status, reasons: &[&str]) -> bool {
    status.get_details_error_info().is_some_and(|info| reasons.contains(&info.reason.as_str()))
}

/// Whether a daemon has ended a call because the token with which it began was removed. The client may have a new one.
pub(super) fn has_lost_token(status: &Status) -> bool {
    status.code() == Code::Unauthenticated
        && status.get_details_error_info().is_some_and(|info| info.metadata.contains_key("token_removed"))
}

/// Whether a daemon no longer accepts the certificate of the call's connection, or the name in it.
pub(super) fn has_lapsed(status: &Status) -> bool {
    let info = status.get_details_error_info();
    info.is_some_and(|info| {
        info.reason == "CERTIFICATE_LAPSED" || info.metadata.contains_key("certificate_names")
    })
}

/// Whether a call had a connection, and ended without an answer of a daemon, or with the removal of its token. It may
/// have been applied.
pub fn is_broken(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    lacks_answer(status) && !causes.any(<dyn Error>::is::<ConnectError>) || has_lost_token(status)
}

/// Whether another daemon may be able to serve the same call.
pub(super) fn may_succeed_elsewhere(status: &Status) -> bool {
    status.code() == Code::Unavailable || lacks_answer(status) || has_lost_token(status)
}

/// Whether another attempt may succeed.
pub(super) fn is_temporary(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Internal | Code::DeadlineExceeded | Code::Cancelled => true,
        // The same request would be too large again.
        Code::ResourceExhausted => {
            status.get_details_error_info().is_none_or(|info| info.reason != "TOO_LARGE")
        }
        Code::Aborted => true,
        Code::InvalidArgument | Code::NotFound | Code::AlreadyExists | Code::FailedPrecondition => false,
        Code::OutOfRange | Code::Unimplemented | Code::PermissionDenied => false,
        Code::Unauthenticated => has_lost_token(status),
        Code::DataLoss | Code::Ok => false,
    }
}

/// The pause after this many earlier failures. Half of it is random, so that many workers don't
/// try again at once.
pub(super) fn pause_after(failures: u32, entropy: &dyn Entropy) -> Duration {
    let longest = BACKOFF_MIN.saturating_mul(1 << failures.min(16)).min(BACKOFF_MAX);
    longest / 2 + entropy.jitter(longest / 2)
}

/// How long the daemon asks clients to wait before they repeat the call.
pub(super) fn retry_delay(status: &Status) -> Option<Duration> {
    status.get_details_retry_info().and_then(|info| info.retry_delay)
}

/// Whether the daemon has refused an extension because the lease has ended.
pub(super) fn is_lease_lost(status: &Status) -> bool {
    let reason = status.get_details_error_info().map(|info| info.reason);
    status.code() == Code::FailedPrecondition && reason.as_deref() == Some("LEASE_LOST")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(u64);

    impl Entropy for Fixed {
        fn next_u64(&self) -> u64 {
            self.0
        }
    }

    #[test]
    fn pauses_double_up_to_a_limit() {
        let shortest: Vec<_> = (0..9).map(|failures| pause_after(failures, &Fixed(0)).as_millis()).collect();
        assert_eq!(shortest, [50, 100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
        assert_eq!(pause_after(0, &Fixed(u64::MAX)).as_millis(), 100);
        assert_eq!(pause_after(u32::MAX, &Fixed(u64::MAX)).as_secs(), 10);
    }

    #[test]
    fn broken_connection_has_no_reason() {
        let details = || {
            tonic_types::ErrorDetails::with_error_info(
                "INTERNAL",
                "majorityd",
                std::collections::HashMap::<String, String>::new(),
            )
        };
        for (code, from_transport, from_daemon) in [
            (Code::Unavailable, true, true),
            (Code::Unknown, true, false),
            (Code::Cancelled, true, false),
            (Code::Internal, true, false),
            (Code::DeadlineExceeded, true, false),
            (Code::InvalidArgument, false, false),
        ] {
            assert_eq!(may_succeed_elsewhere(&Status::new(code, "h2")), from_transport, "{code:?}");
            let status = Status::with_error_details(code, "told by a daemon", details());
            assert_eq!(may_succeed_elsewhere(&status), from_daemon, "{code:?}");
        }
    }

    #[test]
    fn item_errors_keep_their_reason() {
        use tonic_types::ErrorDetails;
        let details =
            ErrorDetails::with_error_info("QUEUE_FULL", "majorityd", std::collections::HashMap::new());
        let sent = Status::with_error_details(Code::ResourceExhausted, "full", details);
        let inside: tonic_types::pb::Status = tonic_types::pb::Status::decode(sent.details()).unwrap();
        let status = item_error(&inside);
        assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, "full"));
        assert_eq!(status.get_details_error_info().map(|info| info.reason).as_deref(), Some("QUEUE_FULL"));
    }
}
