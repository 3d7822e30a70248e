//! Tests of the mapping from errors to statuses.

use super::*;
use crate::consensus::register::leases::Recovering;
use crate::types::ids::LockName;
use crate::types::token::Token;

fn name() -> LockName {
    LockName::parse("orders").unwrap()
}

fn token(value: u64) -> Token {
    Token::new(value).unwrap()
}

fn no_quorum() -> LockError {
    let detail = "node 2 is joining".to_owned();
    RegisterError::NoQuorum { reachable: 1, nodes: 3, quorum: 2, detail }.into()
}

/// Every variant, with its code, reason and delay before a retry if a retry is safe.
fn cases() -> Vec<(LockError, Code, Reason, Option<u64>)> {
    use Code::*;
    let waited = Duration::from_millis(1500);
    let detail = "version 9".to_owned();
    vec![
        (LockError::LeaseLost { name: name() }, FailedPrecondition, Reason::LeaseLost, None),
        (
            LockError::TooManyWaiters { name: name(), waiting: 41, max: 40 },
            ResourceExhausted,
            Reason::TooManyWaiters,
            Some(1000),
        ),
        (LockError::ShuttingDown, Unavailable, Reason::ShuttingDown, Some(100)),
        (
            LockError::TokenNotHeld { name: name(), token: token(6), highest: token(7) },
            FailedPrecondition,
            Reason::TokenNotHeld,
            None,
        ),
        (
            LockError::Recovering(Recovering::New { wait_ms: 300_000 }),
            Unavailable,
            Reason::Recovering,
            Some(5_000),
        ),
        (no_quorum(), Unavailable, Reason::NoQuorum, Some(1000)),
        (RegisterError::OutcomeUnknown.into(), Unavailable, Reason::OutcomeUnknown, Some(200)),
        (RegisterError::DeadlineExceeded { waited }.into(), DeadlineExceeded, Reason::DeadlineExceeded, None),
        (
            RegisterError::Overloaded { waiting: 9, max: 8 }.into(),
            ResourceExhausted,
            Reason::Overloaded,
            Some(500),
        ),
        (
            RegisterError::OutOfMemory { nodes: "node 0 at redis://a:6379".into() }.into(),
            ResourceExhausted,
            Reason::OutOfMemory,
            Some(5_000),
        ),
        (
            RegisterError::NotDurable { nodes: "node 0 at redis://a:6379".into() }.into(),
            FailedPrecondition,
            Reason::NotDurable,
            None,
        ),
        (RegisterError::Unreadable { detail }.into(), Internal, Reason::UnreadableRecord, None),
        (
            RegisterError::Violation { violation: "lower the key's version" }.into(),
            Internal,
            Reason::InvariantViolated,
            None,
        ),
    ]
}

#[test]
fn lock_errors_map_to_code_reason_and_delay() {
    for (error, code, reason, retry_ms) in cases() {
        let status = error.status(Retry::Safe);
        let details = status.get_error_details();
        let info = details.error_info().expect("every status has ErrorInfo");
        assert_eq!((status.code(), info.reason.as_str()), (code, reason.as_str()), "{error}");
        assert_eq!(info.domain, "majorityd");
        assert_eq!(status.message(), error.to_string());
        let retry = details.retry_info().and_then(|info| info.retry_delay);
        assert_eq!(retry, retry_ms.map(Duration::from_millis), "{error}");
    }
}

#[test]
fn metadata_has_every_number_of_the_message() {
    for (error, _, _, _) in cases() {
        let status = error.status(Retry::Safe);
        let details = status.get_error_details();
        let values: Vec<&String> = details.error_info().unwrap().metadata.values().collect();
        let numbers = status.message().split(|c: char| !c.is_ascii_digit()).filter(|part| !part.is_empty());
        for number in numbers {
            assert!(values.iter().any(|value| value.contains(number)), "{number} of {error}");
        }
    }
}

#[test]
fn unknown_outcome_is_unavailable_only_if_a_retry_is_safe() {
    let error = LockError::from(RegisterError::OutcomeUnknown);
    assert_eq!(error.status(Retry::Safe).code(), Code::Unavailable);
    let status = error.status(Retry::Unsafe);
    assert_eq!(status.code(), Code::Unknown);
    assert!(status.get_details_retry_info().is_none());
}

#[test]
fn long_texts_are_cut_between_characters() {
    assert_eq!(bounded("short"), "short");
    let cut = bounded(&"ü".repeat(2000));
    assert!(cut.len() <= TEXT_BYTES_MAX && cut.ends_with('…'));
}

type Metadata = Vec<(&'static str, &'static str)>;

/// Every variant of `KvError`, with its code, reason and metadata.
fn key_cases() -> Vec<(KvError, Code, Reason, Metadata)> {
    use Code::*;
    let key = || crate::types::ids::Key::parse("stock").unwrap();
    let of_key = ("key", "stock");
    vec![
        (
            KvError::PreconditionFailed { key: key(), current: Some(token(7)) },
            FailedPrecondition,
            Reason::PreconditionFailed,
            vec![of_key, ("current_version", "7")],
        ),
        (
            KvError::PreconditionFailed { key: key(), current: None },
            FailedPrecondition,
            Reason::PreconditionFailed,
            vec![of_key],
        ),
        (KvError::NotAnInteger { key: key() }, FailedPrecondition, Reason::NotAnInteger, vec![of_key]),
        (
            KvError::Overflow { key: key(), number: i64::MAX, delta: 1 },
            OutOfRange,
            Reason::IntegerOverflow,
            vec![of_key, ("number", "9223372036854775807"), ("delta", "1")],
        ),
        (
            KvError::Fenced { key: key(), lock: name(), token: token(6), highest: token(7) },
            FailedPrecondition,
            Reason::Fenced,
            vec![of_key, ("lock", "orders"), ("fencing_token", "6"), ("highest_fencing_token", "7")],
        ),
        (KvError::RequestIdReused { key: key() }, FailedPrecondition, Reason::RequestIdReused, vec![of_key]),
        (
            KvError::TooManyKeys { prefix: "s".into(), max: 100 },
            ResourceExhausted,
            Reason::TooManyKeys,
            vec![("prefix", "s"), ("keys_max", "100")],
        ),
        (
            KvError::TooMuchToWrite { bytes: 41, max: 40 },
            ResourceExhausted,
            Reason::Overloaded,
            vec![("bytes", "41"), ("bytes_max", "40")],
        ),
        (KvError::ShuttingDown, Unavailable, Reason::ShuttingDown, vec![]),
        (RegisterError::OutcomeUnknown.into(), Unavailable, Reason::OutcomeUnknown, vec![]),
    ]
}

/// The same for `QueueError`.
fn queue_cases() -> Vec<(QueueError, Code, Reason, Metadata)> {
    use Code::*;
    let queue = || crate::types::ids::QueueName::parse("mail").unwrap();
    let id = crate::types::ids::ItemId::parse("i-7").unwrap();
    let of_queue = ("queue", "mail");
    vec![
        (QueueError::NoSuchQueue { queue: queue() }, NotFound, Reason::NoSuchQueue, vec![of_queue]),
        (
            QueueError::NoSuchItem { queue: queue(), id },
            NotFound,
            Reason::NoSuchItem,
            vec![of_queue, ("id", "i-7")],
        ),
        (
            QueueError::QueueFull { queue: queue(), items: 41, max: 40 },
            ResourceExhausted,
            Reason::QueueFull,
            vec![of_queue, ("items", "41"), ("items_max", "40")],
        ),
        (
            QueueError::TooManyWaiters { queue: queue(), waiting: 41, max: 40 },
            ResourceExhausted,
            Reason::TooManyWaiters,
            vec![of_queue, ("waiting", "41"), ("waiting_max", "40")],
        ),
        (
            QueueError::TooMuchToWrite { bytes: 41, max: 40 },
            ResourceExhausted,
            Reason::Overloaded,
            vec![("bytes", "41"), ("bytes_max", "40")],
        ),
        (
            QueueError::Recovering(Recovering::New { wait_ms: 300_000 }),
            Unavailable,
            Reason::Recovering,
            vec![("wait_ms", "300000")],
        ),
        (
            QueueError::Unfinished { queue: queue(), items: 41 },
            Unavailable,
            Reason::OutcomeUnknown,
            vec![of_queue, ("items", "41")],
        ),
        (QueueError::ShuttingDown, Unavailable, Reason::ShuttingDown, vec![]),
        (RegisterError::OutcomeUnknown.into(), Unavailable, Reason::OutcomeUnknown, vec![]),
    ]
}

fn check_statuses<E: ServiceError>(cases: Vec<(E, Code, Reason, Metadata)>) {
    for (error, code, reason, expected) in cases {
        let status = error.status(Retry::Safe);
        let info = status.get_details_error_info().expect("every status has ErrorInfo");
        assert_eq!((status.code(), info.reason.as_str()), (code, reason.as_str()), "{error}");
        let expected = expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        assert_eq!(info.metadata, expected.collect(), "{error}");
        for (name, value) in &info.metadata {
            // Messages show milliseconds as seconds.
            let shown = value.strip_suffix("000").filter(|_| name == "wait_ms").unwrap_or(value);
            assert!(status.message().contains(shown), "{shown} in {error}");
        }
    }
}

#[test]
fn kv_errors_map_to_code_reason_and_metadata() {
    check_statuses(key_cases());
}

#[test]
fn queue_errors_map_to_code_reason_and_metadata() {
    check_statuses(queue_cases());
}

#[test]
fn status_says_when_to_retry() {
    let queue = crate::types::ids::QueueName::parse("mail").unwrap();
    for (error, delay) in [
        (QueueError::QueueFull { queue, items: 1, max: 1 }, Duration::from_secs(1)),
        (QueueError::Recovering(Recovering::New { wait_ms: 300_000 }), Duration::from_secs(5)),
        (QueueError::Recovering(Recovering::New { wait_ms: 200 }), Duration::from_millis(200)),
    ] {
        let retry = error.status(Retry::Safe).get_details_retry_info();
        assert_eq!(retry.and_then(|info| info.retry_delay), Some(delay), "{error}");
    }
}

#[test]
fn unsafe_retry_is_not_suggested() {
    let error = KvError::from(RegisterError::OutcomeUnknown);
    assert_eq!(error.status(Retry::Safe).code(), Code::Unavailable);
    let harmful = error.status(Retry::Unsafe);
    assert_eq!(harmful.code(), Code::Unknown);
    assert!(harmful.get_details_retry_info().is_none());
}

#[test]
fn status_as_message_keeps_its_details() {
    use tonic_types::RpcStatusExt;
    let status = KvError::ShuttingDown.status(Retry::Safe);
    let message = as_message(&status);
    assert_eq!((message.code, message.message.as_str()), (status.code().into(), status.message()));
    let inside = message.get_error_details();
    let outside = status.get_error_details();
    assert_eq!(format!("{inside:?}"), format!("{outside:?}"));
    assert_eq!(inside.error_info().expect("ErrorInfo").reason, "SHUTTING_DOWN");
    let bare = as_message(&Status::not_found("gone"));
    assert_eq!((bare.code, bare.message.as_str(), bare.details.len()), (5, "gone", 0));
}

/// Trailers must stay below 8 KiB, however many items are invalid.
#[test]
fn only_the_first_of_many_violations_are_named() {
    use crate::grpc::fields::ValidationLimits;
    use crate::grpc::kv::write::parse_batch_set;
    use crate::proto::v1;
    let refused = |item| {
        let items = vec![item; 1_000];
        invalid(&parse_batch_set(v1::BatchSetRequest { items }, &ValidationLimits::default()).unwrap_err())
    };
    let status = refused(v1::SetRequest::default());
    assert!(status.message().starts_with("2000 fields are invalid"), "{status:?}");
    assert!(status.message().contains("items[0].key must not be empty"));
    assert_eq!(status.get_details_bad_request().unwrap().field_violations.len(), VIOLATIONS_MAX);
    assert_eq!(status.get_details_error_info().unwrap().metadata["violations"], "2000");
    let long = v1::SetRequest {
        key: "x".repeat(512),
        content: Some(v1::set_request::Content::Text(String::new())),
        ..Default::default()
    };
    let duplicates = refused(long);
    assert_eq!(duplicates.get_details_error_info().unwrap().metadata["violations"], "999");
    for status in [status, duplicates] {
        check_size(status);
    }
}

/// Some clients drop more than 8 KiB of trailers.
fn check_size(status: Status) {
    let headers = status.clone().into_http::<Body>().headers().clone();
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
    assert!(bytes < 8 << 10, "{bytes} bytes: {status:?}");
    assert!(status.details().len() <= DETAILS_BYTES_MAX, "{status:?}");
}

#[test]
fn longest_texts_fit_into_trailers() {
    use crate::grpc::fields::ValidationLimits;
    use crate::grpc::lock::acquire::parse_acquire;
    use crate::proto::v1;
    let name = "ü".repeat(256);
    let key = crate::types::ids::Key::parse(&name).unwrap();
    let lock = LockName::parse(&name).unwrap();
    check_size(KvError::Fenced { key, lock, token: token(6), highest: token(7) }.status(Retry::Safe));
    let detail = "ü".repeat(4_000);
    check_size(RegisterError::NoQuorum { reachable: 1, nodes: 3, quorum: 2, detail }.status(Retry::Safe));
    check_size(unknown_encoding(&"ü".repeat(8_000), "grpc-accept-encoding"));
    check_size(unknown_method(&"ü".repeat(8_000), None));
    check_size(malformed(&"ü".repeat(8_000), &"ü".repeat(8_000)));
    let attributes = (0..16).map(|number| (format!("{number}{}\t", "ü".repeat(120)), String::new()));
    let request = v1::AcquireRequest {
        name: "\t".repeat(500),
        owner: Some("ü".repeat(500)),
        ttl: Some(prost_types::Duration { seconds: i64::MIN, nanos: i32::MIN }),
        wait_timeout: Some(prost_types::Duration { seconds: i64::MIN, nanos: i32::MIN }),
        attributes: attributes.collect(),
        ..Default::default()
    };
    let status = invalid(&parse_acquire(request, &ValidationLimits::default()).unwrap_err());
    assert_eq!(status.get_details_bad_request().unwrap().field_violations.len(), 5);
    check_size(status);
}
