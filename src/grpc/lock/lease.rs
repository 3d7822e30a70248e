//! `Extend`, `Release`, `ExtendAll` and `ReleaseAll`.

use std::time::Duration;

use tonic::Status;

use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ValidationLimits, duration};
use crate::grpc::violation::Invalid;
use crate::lock;
use crate::proto::v1;
use crate::runtime::Moment;
use crate::types::ids::{LeaseId, LockName};
use crate::types::token::Token;

/// Restarts a lease.
pub async fn extend(call: Call<'_>, request: v1::ExtendRequest) -> Result<v1::ExtendResponse, Status> {
    let (name, lease_id, ttl) = call.parse(request, parse_extend)?;
    let extended =
        call.api.locks.extend(&name, lease_id, ttl, call.recovery, call.deadline()).await.map_err(failed)?;
    Ok(v1::ExtendResponse { lease: Some(lease(&extended, call.now())) })
}

/// Ends a lease.
pub async fn release(call: Call<'_>, request: v1::ReleaseRequest) -> Result<v1::ReleaseResponse, Status> {
    let (name, lease_id) = call.parse(request, parse_release)?;
    let released = call.api.locks.release(&name, lease_id, call.deadline()).await.map_err(failed)?;
    Ok(v1::ReleaseResponse { released: Some(released) })
}

/// Restarts the lease of several locks.
pub async fn extend_all(
    call: Call<'_>,
    request: v1::ExtendAllRequest,
) -> Result<v1::ExtendAllResponse, Status> {
    let (names, lease_id, ttl) = call.parse(request, parse_extend_all)?;
    let extended = call
        .api
        .locks
        .extend_all(&names, lease_id, ttl, call.recovery, call.deadline())
        .await
        .map_err(failed)?;
    Ok(v1::ExtendAllResponse { lease: Some(joint_lease(&extended, call.now())) })
}

/// Ends the lease of several locks.
pub async fn release_all(
    call: Call<'_>,
    request: v1::ReleaseAllRequest,
) -> Result<v1::ReleaseAllResponse, Status> {
    let (names, lease_id) = call.parse(request, parse_release_all)?;
    let released = call.api.locks.release_all(&names, lease_id, call.deadline()).await.map_err(failed)?;
    Ok(v1::ReleaseAllResponse { released: released.iter().map(|name| name.as_str().to_owned()).collect() })
}

/// An `Extend`: the name, the lease id and the new TTL, if the request has one.
fn parse_extend(
    request: v1::ExtendRequest,
    limits: &ValidationLimits,
) -> Result<(LockName, LeaseId, Option<Duration>), Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(&request.name);
    let lease_id = fields.lease_id("lease_id", &request.lease_id);
    let ttl = fields.lease_ttl("ttl", request.ttl.as_ref());
    let parsed = || Some((name?, lease_id?, ttl?));
    fields.finish(parsed())
}

fn parse_release(
    request: v1::ReleaseRequest,
    limits: &ValidationLimits,
) -> Result<(LockName, LeaseId), Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(&request.name);
    let lease_id = fields.lease_id("lease_id", &request.lease_id);
    fields.finish(name.zip(lease_id))
}

/// An `ExtendAll`: the names, the lease id and the new TTL, if the request has one.
fn parse_extend_all(
    request: v1::ExtendAllRequest,
    limits: &ValidationLimits,
) -> Result<(Vec<LockName>, LeaseId, Option<Duration>), Invalid> {
    let mut fields = Fields::new(limits);
    let names = fields.names(&request.names);
    let lease_id = fields.lease_id("lease_id", &request.lease_id);
    let ttl = fields.lease_ttl("ttl", request.ttl.as_ref());
    let parsed = || Some((names?, lease_id?, ttl?));
    fields.finish(parsed())
}

fn parse_release_all(
    request: v1::ReleaseAllRequest,
    limits: &ValidationLimits,
) -> Result<(Vec<LockName>, LeaseId), Invalid> {
    let mut fields = Fields::new(limits);
    let names = fields.names(&request.names);
    let lease_id = fields.lease_id("lease_id", &request.lease_id);
    fields.finish(names.zip(lease_id))
}

/// A lease with the time that remains `now`. Only here a lease id leaves the daemon.
pub(super) fn lease(lease: &lock::Lease, now: Moment) -> v1::Lease {
    v1::Lease {
        name: lease.name.as_str().to_owned(),
        owner: lease.owner.as_str().to_owned(),
        lease_id: lease.lease_id.expose(),
        fencing_token: lease.token.get(),
        ttl: Some(duration(lease.ttl)),
        remaining: Some(duration(lease.valid_until.since(now))),
    }
}

/// The lease of several locks, with the time that remains `now`.
pub(super) fn joint_lease(lease: &lock::JointLease, now: Moment) -> v1::JointLease {
    let token = |(name, token): &(LockName, Token)| v1::LockToken {
        name: name.as_str().to_owned(),
        fencing_token: token.get(),
    };
    v1::JointLease {
        locks: lease.locks.iter().map(token).collect(),
        owner: lease.owner.as_str().to_owned(),
        lease_id: lease.lease_id.expose(),
        ttl: Some(duration(lease.ttl)),
        remaining: Some(duration(lease.valid_until.since(now))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::testing::wire;
    use crate::types::ids::Owner;

    #[test]
    fn errors_do_not_repeat_lease_ids() {
        let lease_id = "0123456789abcdef0123456789abcdeg";
        let request = v1::ReleaseRequest { name: "orders".to_owned(), lease_id: lease_id.to_owned() };
        let invalid = parse_release(request.clone(), &ValidationLimits::default()).unwrap_err();
        assert!(!format!("{invalid:?}").contains("0123456789"));
        assert!(!format!("{request:?}").contains("0123456789"));
        assert_eq!(invalid.violations()[0].reason, Reason::InvalidLeaseId);
    }

    #[test]
    fn remaining_time_of_a_lease_is_never_negative() {
        let second = |s| Moment::from_start(Duration::from_secs(s));
        let acquired = lock::Lease {
            name: LockName::parse("orders").unwrap(),
            owner: Owner::parse("pod-7").unwrap(),
            lease_id: LeaseId::from_bytes([0xab; 16]),
            token: Token::new(7).unwrap(),
            ttl: Duration::from_secs(30),
            valid_until: second(100),
        };
        let at = |now| lease(&acquired, now);
        assert_eq!(at(second(75)).remaining, wire(25, 0));
        assert_eq!(at(second(101)).remaining, wire(0, 0));
        assert_eq!(at(second(75)).lease_id, "ab".repeat(16));
        assert!(!format!("{:?}", at(second(75))).contains("abab"));
    }
}
