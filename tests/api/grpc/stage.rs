//! Short forms of all calls, and the usual setups of this suite.

use std::time::Duration;

use futures::FutureExt;
pub use harness::embedded::{Client, Cluster, KvClient, Network, QueueClient, Served, set_daemon_timeout};
pub use harness::waiting::{PATIENCE as LIMIT, beside as start, within};
use majorityd::proto::v1;
use majorityd::proto::v1::hold_response::Event;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tonic::{Status, Streaming};
use tonic_types::StatusExt;

pub const SERVICE: &str = "majority.v1.LockService";
pub const QUEUE_SERVICE: &str = "majority.v1.QueueService";
pub const KV_SERVICE: &str = "majority.v1.KvService";
pub const CLUSTER_SERVICE: &str = "majority.v1.ClusterService";

/// Names with a special meaning in Lua, Redis, MessagePack, glob patterns or this daemon's own
/// keys. They must work like others.
pub const ODD_NAMES: [&str; 19] = [
    "*",
    "?",
    "[a]",
    "{tag}",
    "a:b",
    ":",
    "l:",
    "l:a",
    "q:",
    "k:",
    "k:a",
    "%s",
    "\\",
    "'",
    "\"; return 1 --",
    "\u{a0}",
    "é",
    "e\u{301}",
    "0000000000000000000000a",
];

/// Three servers, one daemon, one client.
pub async fn alone() -> (Cluster, Served, Client) {
    let cluster = Cluster::new();
    let served = cluster.daemon().await;
    let client = served.client().await;
    (cluster, served, client)
}

/// Three servers, two daemons, a client of each.
pub async fn pair() -> (Cluster, [Served; 2], [Client; 2]) {
    let cluster = Cluster::new();
    let served = [cluster.daemon().await, cluster.daemon().await];
    let clients = [served[0].client().await, served[1].client().await];
    (cluster, served, clients)
}

/// Pause between two polls. No test depends on its length.
pub async fn pause() {
    harness::waiting::pause(Duration::from_millis(10)).await;
}

/// Reads a lock until it matches.
#[track_caller]
pub fn until(
    client: &Client,
    name: &str,
    wish: impl Fn(&v1::Lock) -> bool,
) -> impl Future<Output = v1::Lock> {
    let mut client = client.clone();
    let name = name.to_owned();
    within(async move {
        loop {
            let lock = get(&mut client, &name).await;
            if wish(&lock) {
                return lock;
            }
            pause().await;
        }
    })
}

pub fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

pub fn millis(millis: i32) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds: 0, nanos: millis * 1_000_000 })
}

pub fn length(wire: &Option<prost_types::Duration>) -> Duration {
    Duration::try_from(wire.expect("a duration")).expect("not negative")
}

/// With a TTL of five minutes, so that no lease expires unless a test advances time.
pub fn asking(name: &str, owner: &str) -> v1::AcquireRequest {
    let owner = Some(owner.to_owned()).filter(|owner| !owner.is_empty());
    v1::AcquireRequest { name: name.to_owned(), owner, ttl: seconds(300), ..Default::default() }
}

pub fn waiting(name: &str, owner: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { wait_timeout: seconds(600), ..asking(name, owner) }
}

pub fn holding(name: &str, owner: &str) -> v1::HoldRequest {
    let v1::AcquireRequest { name, owner, ttl, .. } = asking(name, owner);
    v1::HoldRequest { name, owner, ttl, ..Default::default() }
}

pub async fn acquire(client: &mut Client, request: v1::AcquireRequest) -> v1::acquire_response::Outcome {
    within(client.acquire(request)).await.unwrap().into_inner().outcome.expect("an outcome")
}

pub async fn lease(client: &mut Client, request: v1::AcquireRequest) -> v1::Lease {
    match acquire(client, request).await {
        v1::acquire_response::Outcome::Lease(lease) => lease,
        contended => panic!("{contended:?}"),
    }
}

pub async fn contention(client: &mut Client, request: v1::AcquireRequest) -> v1::Contention {
    match acquire(client, request).await {
        v1::acquire_response::Outcome::Contention(contention) => contention,
        acquired => panic!("{acquired:?}"),
    }
}

/// Acquires a lock in the background, for tests of waiters.
pub fn acquiring(client: &Client, request: v1::AcquireRequest) -> JoinHandle<v1::Lease> {
    let mut client = client.clone();
    start(async move { lease(&mut client, request).await })
}

pub async fn extend(client: &mut Client, lease: &v1::Lease) -> Result<v1::Lease, Status> {
    extend_for(client, lease, None).await
}

pub async fn extend_for(
    client: &mut Client,
    lease: &v1::Lease,
    ttl: Option<prost_types::Duration>,
) -> Result<v1::Lease, Status> {
    let name = lease.name.clone();
    let lease_id = lease.lease_id.clone();
    let extended = within(client.extend(v1::ExtendRequest { name, lease_id, ttl })).await?;
    Ok(extended.into_inner().lease.expect("a lease"))
}

pub async fn release(client: &mut Client, lease: &v1::Lease) -> bool {
    let name = lease.name.clone();
    let lease_id = lease.lease_id.clone();
    within(client.release(v1::ReleaseRequest { name, lease_id })).await.unwrap().into_inner().released()
}

pub async fn get(client: &mut Client, name: &str) -> v1::Lock {
    let request = v1::GetLockRequest { name: name.to_owned() };
    within(client.get_lock(request)).await.unwrap().into_inner().lock.expect("always there")
}

pub async fn force(client: &mut Client, name: &str, fencing_token: u64) -> Result<(), Status> {
    let name = name.to_owned();
    within(client.force_release(v1::ForceReleaseRequest { name, fencing_token })).await.map(drop)
}

pub async fn check_token(client: &mut Client, name: &str, fencing_token: u64) -> v1::CheckTokenResponse {
    let name = name.to_owned();
    within(client.check_token(v1::CheckTokenRequest { name, fencing_token })).await.unwrap().into_inner()
}

pub async fn hold(client: &mut Client, request: v1::HoldRequest) -> Streaming<v1::HoldResponse> {
    within(client.hold(request)).await.unwrap().into_inner()
}

/// The next event of a held lock, or how the stream ended.
#[track_caller]
pub fn event(
    stream: &mut Streaming<v1::HoldResponse>,
) -> impl Future<Output = Option<Result<Event, Status>>> + '_ {
    within(stream.next()).map(|next| next.map(|event| event.map(|event| event.event.expect("an event"))))
}

/// The next event that is neither an extension nor a position.
#[track_caller]
pub fn news(stream: &mut Streaming<v1::HoldResponse>) -> impl Future<Output = Event> + '_ {
    within(async {
        loop {
            let event = stream.next().await.expect("an event").expect("no error").event.expect("set");
            if !matches!(event, Event::Extended(_) | Event::Waiting(_)) {
                return event;
            }
        }
    })
}

/// The lease that the stream starts with, after any positions.
pub async fn held(stream: &mut Streaming<v1::HoldResponse>) -> v1::Lease {
    match news(stream).await {
        Event::Acquired(lease) => lease,
        other => panic!("{other:?}"),
    }
}

pub fn reason(status: &Status) -> String {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("no ErrorInfo: {status:?}"));
    assert_eq!(info.domain, "majorityd");
    info.reason
}

pub fn metadata(status: &Status, key: &str) -> String {
    let info = status.get_details_error_info().expect("ErrorInfo");
    info.metadata.get(key).unwrap_or_else(|| panic!("no {key} in {info:?}")).clone()
}
