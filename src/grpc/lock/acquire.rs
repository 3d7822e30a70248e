//! `Acquire` and `AcquireAll`.

use futures::{FutureExt, TryFutureExt, future};
use tonic::Status;

use super::lease::{joint_lease, lease};
use super::view::contention;
use super::{retry_of, terms};
use crate::grpc::call::{Call, failed_with};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::violation::Invalid;
use crate::lock::{AcquireAllRequest, AcquireRequest, Acquisition, JointAcquisition};
use crate::proto::v1;
use crate::runtime::Moment;
use crate::types::token::Token;

/// Acquires a lock, or waits for it.
// An `async fn` would keep the request in memory while the call waits.
pub fn acquire(
    call: Call<'_>,
    request: v1::AcquireRequest,
) -> impl Future<Output = Result<v1::AcquireResponse, Status>> {
    let start = || {
        let mut asked = call.parse(request, parse_acquire)?;
        let deadline = call.deadline_with(&mut asked.wait);
        let failed = failed_with(retry_of(asked.owner.as_ref()));
        let rank = asked.rank.unwrap_or_else(|| call.api.locks.next_rank());
        Ok((call.api.locks.acquire(asked, deadline).map_err(failed), rank))
    };
    match start() {
        Ok((acquiring, rank)) => {
            acquiring.map_ok(move |acquired| acquisition(&acquired, rank, call.now())).left_future()
        }
        Err(refusal) => future::ready(Err(refusal)).right_future(),
    }
}

/// Acquires several locks, or waits until it has all of them.
pub async fn acquire_all(
    call: Call<'_>,
    request: v1::AcquireAllRequest,
) -> Result<v1::AcquireAllResponse, Status> {
    let mut asked = call.parse(request, parse_acquire_all)?;
    let deadline = call.deadline_with(&mut asked.wait);
    let failed = failed_with(retry_of(asked.owner.as_ref()));
    let rank = asked.rank.unwrap_or_else(|| call.api.locks.next_rank());
    let acquired = call.api.locks.acquire_all(asked, deadline).await.map_err(failed)?;
    Ok(joint_acquisition(&acquired, rank, call.now()))
}

pub fn parse_acquire(
    request: v1::AcquireRequest,
    limits: &ValidationLimits,
) -> Result<AcquireRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(&request.name);
    let owner = fields.owner(request.owner.as_deref());
    let terms = terms!(fields, request);
    let wait = fields.wait(request.wait_timeout.as_ref());
    let rank = fields.rank(request.rank);
    let attributes = fields.attributes(request.attributes);
    let holder = fields.holder(owner, terms, attributes);
    let parsed = || {
        let (owner, terms, attributes) = holder?;
        Some(AcquireRequest { name: name?, owner, terms, wait: wait?, rank: rank?, attributes })
    };
    fields.finish(parsed())
}

fn parse_acquire_all(
    request: v1::AcquireAllRequest,
    limits: &ValidationLimits,
) -> Result<AcquireAllRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let names = fields.names(&request.names);
    let owner = fields.owner(request.owner.as_deref());
    let terms = terms!(fields, request);
    let wait = fields.wait(request.wait_timeout.as_ref());
    let rank = fields.rank(request.rank);
    let attributes = fields.attributes(request.attributes);
    let holder = fields.holder(owner, terms, attributes);
    let parsed = || {
        let (owner, terms, attributes) = holder?;
        Some(AcquireAllRequest { names: names?, owner, terms, wait: wait?, rank: rank?, attributes })
    };
    fields.finish(parsed())
}

/// The answer to an `Acquire`.
fn acquisition(acquisition: &Acquisition, rank: Token, now: Moment) -> v1::AcquireResponse {
    use v1::acquire_response::Outcome;
    let outcome = match acquisition {
        Acquisition::Acquired(acquired) => Outcome::Lease(lease(acquired, now)),
        Acquisition::Contended(contended) => Outcome::Contention(contention(contended, rank)),
    };
    v1::AcquireResponse { outcome: Some(outcome) }
}

/// The answer to an `AcquireAll`.
fn joint_acquisition(acquisition: &JointAcquisition, rank: Token, now: Moment) -> v1::AcquireAllResponse {
    use v1::acquire_all_response::{Contended, Outcome};
    let outcome = match acquisition {
        JointAcquisition::Acquired(acquired) => Outcome::Lease(joint_lease(acquired, now)),
        JointAcquisition::Contended(name, contended) => Outcome::Contended(Contended {
            name: name.as_str().to_owned(),
            contention: Some(contention(contended, rank)),
        }),
    };
    v1::AcquireAllResponse { outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::WIRE_SECONDS_MAX;
    use crate::grpc::fields::testing::{paths, refused, wire};
    use crate::lock::Terms;

    fn valid() -> v1::AcquireRequest {
        v1::AcquireRequest { name: "orders".to_owned(), ..Default::default() }
    }

    fn attributes(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn absent_fields_get_their_defaults() {
        let parsed = parse_acquire(valid(), &ValidationLimits::default()).unwrap();
        assert_eq!(parsed.name.as_str(), "orders");
        assert_eq!((parsed.owner, parsed.terms), (None, Terms::exclusive(Duration::from_secs(30))));
        assert_eq!((parsed.wait, parsed.attributes), (Duration::ZERO, vec![]));
    }

    #[test]
    fn ttls_outside_their_range_are_refused() {
        let cases = [
            (wire(1, 0), true),
            (wire(300, 0), true),
            (wire(1, 500_000_000), true),
            (wire(0, 0), false),
            (wire(0, 999_999_999), false),
            (wire(300, 1), false),
            (wire(-1, 0), false),
            (wire(0, -1), false),
            (wire(5, -1), false),
            (wire(-5, 1), false),
            (wire(5, 1_000_000_000), false),
            (wire(5, i32::MIN), false),
            (wire(10 * 365 * 86_400, 0), false),
            (wire(i64::MAX, 0), false),
            (wire(i64::MIN, i32::MIN), false),
        ];
        for (ttl, good) in cases {
            let result = parse_acquire(v1::AcquireRequest { ttl, ..valid() }, &ValidationLimits::default());
            if good {
                assert!(result.is_ok(), "{ttl:?}")
            } else {
                assert_eq!(refused(result), [("ttl", Reason::InvalidTtl)], "{ttl:?}")
            }
        }
    }

    #[test]
    fn long_waits_are_shortened() {
        let with = |wait_timeout| {
            parse_acquire(v1::AcquireRequest { wait_timeout, ..valid() }, &ValidationLimits::default())
        };
        assert_eq!(with(wire(WIRE_SECONDS_MAX, 0)).unwrap().wait, Duration::from_secs(86_400));
        assert_eq!(with(wire(5, 1)).unwrap().wait, Duration::new(5, 1));
        assert_eq!(refused(with(wire(-5, 0))), [("wait_timeout", Reason::InvalidWaitTimeout)]);
        assert_eq!(
            refused(with(wire(WIRE_SECONDS_MAX + 1, 0))),
            [("wait_timeout", Reason::InvalidWaitTimeout)]
        );
    }

    #[test]
    fn empty_owners_are_refused() {
        let with = |owner: &str| {
            parse_acquire(
                v1::AcquireRequest { owner: Some(owner.to_owned()), ..valid() },
                &ValidationLimits::default(),
            )
        };
        assert_eq!(with("pod-7").unwrap().owner.unwrap().as_str(), "pod-7");
        for owner in ["", "a\n", &"x".repeat(513)] {
            assert_eq!(refused(with(owner)), [("owner", Reason::InvalidOwner)]);
        }
    }

    #[test]
    fn invalid_attributes_are_refused() {
        let with = |attributes| {
            parse_acquire(v1::AcquireRequest { attributes, ..valid() }, &ValidationLimits::default())
        };
        let many = (0..17).map(|i| (i.to_string(), String::new())).collect();
        assert!(with(attributes(&[("a", ""), ("b", &"x".repeat(4094))])).is_ok());
        assert_eq!(refused(with(many)), [("attributes", Reason::InvalidAttributes)]);
        assert_eq!(
            refused(with(attributes(&[("a", &"x".repeat(4096))]))),
            [("attributes", Reason::TooLarge)]
        );
        for bad in [("", "x"), ("a\u{1b}", "x"), ("a", "x\r")] {
            assert_eq!(refused(with(attributes(&[bad]))), [("attributes", Reason::InvalidAttributes)]);
        }
    }

    #[test]
    fn limits_and_shared_mode_are_parsed() {
        let with = |limit, shared| {
            let request = v1::AcquireRequest { limit, shared, ..valid() };
            parse_acquire(request, &ValidationLimits::default()).map(|parsed| parsed.terms)
        };
        for (limit, shared, expected) in [
            (None, false, (1, false)),
            (Some(1), false, (1, false)),
            (Some(1_000), false, (1_000, false)),
            (None, true, (1, true)),
        ] {
            let terms = with(limit, shared).unwrap();
            assert_eq!((terms.limit, terms.is_shared), expected);
        }
        for (limit, shared) in [(0, false), (1_001, false), (u32::MAX, false), (0, true), (1, true)] {
            assert_eq!(refused(with(Some(limit), shared)), [("limit", Reason::InvalidLimit)]);
        }
    }

    #[test]
    fn one_of_many_holders_must_be_small() {
        let with = |limit, bytes: usize| {
            let attributes = attributes(&[("a", &"x".repeat(bytes - 6))]);
            let request =
                v1::AcquireRequest { limit, attributes, owner: Some("pod-7".to_owned()), ..valid() };
            parse_acquire(request, &ValidationLimits::default())
        };
        assert!(with(Some(2), 768).is_ok());
        assert_eq!(refused(with(Some(2), 769)), [("attributes", Reason::TooLarge)]);
        assert!(with(Some(1), 769).is_ok() && with(None, 4_000).is_ok());
    }

    #[test]
    fn names_of_several_locks_are_checked_one_by_one() {
        let with = |names: &[String]| {
            let request = v1::AcquireAllRequest { names: names.to_vec(), ..Default::default() };
            parse_acquire_all(request, &ValidationLimits::default())
        };
        let numbered = |count: usize| (0..count).map(|number| number.to_string()).collect::<Vec<_>>();
        assert_eq!(with(&numbered(64)).unwrap().names.len(), 64);
        for count in [0, 65] {
            assert_eq!(refused(with(&numbered(count))), [("names", Reason::InvalidCount)]);
        }
        let names = ["a", "", "b", "a"].map(str::to_owned);
        let expected = [("names[1]", Reason::InvalidName), ("names[3]", Reason::DuplicateLock)];
        assert_eq!(paths(with(&names)), expected.map(|(path, reason)| (path.to_owned(), reason)));
    }

    #[test]
    fn configured_limits_apply() {
        let limits = ValidationLimits {
            name_bytes_max: 4,
            ttl_max: Duration::from_secs(2),
            ..ValidationLimits::default()
        };
        let request = v1::AcquireRequest { ttl: wire(3, 0), ..valid() };
        let invalid = parse_acquire(request, &limits).unwrap_err();
        assert_eq!(invalid.violations()[0].description, "is 6 bytes long; at most 4 are allowed");
        assert_eq!(invalid.violations()[1].description, "is 3s, but must be from 1s to 2s");
    }
}
