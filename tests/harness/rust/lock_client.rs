//! A client of the lock service with short forms of its calls, for tests on real servers.

use std::time::{Duration, Instant};

use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::waiting::{in_time, now};

/// Deadline of a call, besides its wait.
const CALL: Duration = Duration::from_secs(20);

/// Client of the lock service.
#[derive(Clone)]
pub struct Client {
    /// The generated client.
    pub inner: LockServiceClient<Channel>,
}

/// A request with a deadline.
pub fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn seconds(length: Duration) -> Option<prost_types::Duration> {
    Some(length.try_into().expect("short enough"))
}

/// Converts a duration of the API.
pub fn length(length: Option<prost_types::Duration>) -> Duration {
    length.expect("is always set").try_into().expect("is never negative")
}

/// Reason of an error that the daemon returned; `None` for errors of the transport.
pub fn reason(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// A lease, and how long its holder may rely on it.
#[derive(Clone, Debug)]
pub struct Held {
    /// The lease.
    pub lease: v1::Lease,
    /// Until when the holder may rely on the lease, counted from when the request was sent. Too
    /// early for a lease that was waited for.
    pub valid_until: Instant,
}

impl Held {
    /// A lease that was requested at `sent` and has just arrived.
    pub fn new(lease: v1::Lease, sent: Instant) -> Self {
        let remaining = length(lease.remaining);
        Self { lease, valid_until: sent + remaining }
    }
}

impl Client {
    /// Tries once, or waits. `Err` contains the contention.
    pub async fn acquire(
        &self,
        name: &str,
        owner: &str,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Result<Held, v1::Contention>, Status> {
        let message = v1::AcquireRequest {
            name: name.into(),
            owner: Some(owner.into()),
            ttl: seconds(ttl),
            wait_timeout: seconds(wait),
            ..v1::AcquireRequest::default()
        };
        let sent = now();
        let answer = self.inner.clone().acquire(request(message, wait + CALL)).await?.into_inner();
        Ok(match answer.outcome.expect("one of the two") {
            Outcome::Lease(lease) => Ok(Held::new(lease, sent)),
            Outcome::Contention(contention) => Err(contention),
        })
    }

    /// Repeats a call for which a busy machine was too slow: it had no effect, although q nodes are available.
    async fn acquire_patiently(
        &self,
        name: &str,
        owner: &str,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Result<Held, v1::Contention>, Status> {
        let was_slow = |status: &Status| {
            let Some(info) = status.get_details_error_info() else { return false };
            let number = |key: &str| info.metadata.get(key).and_then(|text| text.parse::<u8>().ok());
            let counts = number("reachable").zip(number("quorum"));
            info.reason == "NO_QUORUM" && counts.is_some_and(|(reachable, quorum)| reachable >= quorum)
        };
        let give_up = now() + crate::waiting::PATIENCE;
        loop {
            match self.acquire(name, owner, ttl, wait).await {
                Err(status) if was_slow(&status) && now() < give_up => {}
                answer => return answer,
            }
        }
    }

    /// Acquires the lock, or fails the test.
    pub async fn must_acquire(&self, name: &str, owner: &str, ttl: Duration, wait: Duration) -> Held {
        match self.acquire_patiently(name, owner, ttl, wait).await {
            Ok(Ok(held)) => held,
            other => panic!("{owner} did not get {name}: {other:?}"),
        }
    }

    /// Tries once and checks that another client holds the lock.
    pub async fn must_be_held(&self, name: &str) -> v1::Contention {
        match self.acquire_patiently(name, "another client", Duration::from_secs(1), Duration::ZERO).await {
            Ok(Err(contention)) => contention,
            other => panic!("{name} should be held: {other:?}"),
        }
    }

    /// Tries once and checks that this lease holds the lock.
    pub async fn must_have_holder(&self, held: &Held) {
        let holder = self.must_be_held(&held.lease.name).await.holder.unwrap();
        assert_eq!(holder.fencing_token, held.lease.fencing_token);
    }

    /// Tries once and checks that there is no quorum. Returns the error message.
    pub async fn must_lack_quorum(&self, name: &str, owner: &str) -> String {
        match self.acquire(name, owner, Duration::from_secs(2), Duration::ZERO).await {
            Err(status) if reason(&status).as_deref() == Some("NO_QUORUM") => {
                assert_eq!(status.code(), tonic::Code::Unavailable);
                format!("{} {:?}", status.message(), status.get_details_error_info())
            }
            other => panic!("there should be no quorum: {other:?}"),
        }
    }

    /// Extends a lease.
    pub async fn extend(&self, held: &Held) -> Result<Held, Status> {
        let message = v1::ExtendRequest {
            name: held.lease.name.clone(),
            lease_id: held.lease.lease_id.clone(),
            ttl: None,
        };
        let sent = now();
        let answer = self.inner.clone().extend(request(message, CALL)).await?.into_inner();
        let lease = answer.lease.expect("is always set");
        Ok(Held::new(lease, sent))
    }

    /// Releases a lease. Returns whether it was still held.
    pub async fn release(&self, held: &Held) -> Result<bool, Status> {
        let message =
            v1::ReleaseRequest { name: held.lease.name.clone(), lease_id: held.lease.lease_id.clone() };
        Ok(self.inner.clone().release(request(message, CALL)).await?.into_inner().released())
    }

    /// Reads a lock.
    pub async fn get(&self, name: &str) -> Result<v1::Lock, Status> {
        let message = v1::GetLockRequest { name: name.into() };
        let answer = self.inner.clone().get_lock(request(message, CALL)).await?.into_inner();
        Ok(answer.lock.expect("is always set"))
    }

    /// Checks a fencing token.
    pub async fn check_token(&self, name: &str, fencing_token: u64) -> v1::CheckTokenResponse {
        let message = v1::CheckTokenRequest { name: name.into(), fencing_token };
        self.inner.clone().check_token(request(message, CALL)).await.expect("answered").into_inner()
    }

    /// Holds a lock with a stream without a deadline.
    pub async fn hold(
        &self,
        name: &str,
        ttl: Duration,
        policy: v1::DisconnectPolicy,
    ) -> Streaming<v1::HoldResponse> {
        let message = v1::HoldRequest {
            name: name.into(),
            owner: Some("holder".into()),
            ttl: seconds(ttl),
            wait_timeout: seconds(Duration::from_secs(20)),
            disconnect_policy: policy.into(),
            ..v1::HoldRequest::default()
        };
        self.inner.clone().hold(message).await.expect("a stream").into_inner()
    }
}

/// The lease of a stream that acquires.
pub async fn acquired(stream: &mut Streaming<v1::HoldResponse>) -> v1::Lease {
    use v1::hold_response::Event;
    in_time("the lock of a Hold", async {
        loop {
            match stream.message().await.expect("a stream").expect("it goes on").event {
                Some(Event::Acquired(lease)) => return lease,
                Some(Event::Waiting(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    })
    .await
}
