//! Limits on what one client can take from others: memory, calls and connections.

use bytes::Bytes;
use h2::client::SendRequest;
use harness::raw_http2::{Raw, message};
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::types::limits::{NEWCOMERS_PART, OPEN_CALLS_PER_CONNECTION_MAX};
use prost::Message;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use super::access::{Guarded, grant, identity, known};
use super::hostile::{begin, status_of};
use super::stage::*;

const MIB: usize = 1 << 20;
const GET: &str = "/majority.v1.KvService/Get";
const GET_LOCK: &str = "/majority.v1.LockService/GetLock";
const WATCH: &str = "/majority.v1.KvService/Watch";
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";

/// Two identities, each with all rights on names that start with its own.
fn rules() -> String {
    let rules = ["greedy", "modest"].map(|name| {
        let prefix = format!("\"{name}/\"");
        identity(name, &[&grant("\"locks\", \"keys\"", &prefix, "\"read\", \"use\"")])
    });
    rules.concat()
}

/// A connection for raw HTTP/2 calls with this window for each stream, and a task that ends when it
/// is closed.
async fn by_hand(served: &Served, window: u32) -> (SendRequest<Bytes>, JoinHandle<()>) {
    let stream = TcpStream::connect(served.address).await.unwrap();
    let mut builder = h2::client::Builder::new();
    let (sender, connection) = builder.initial_window_size(window).handshake(stream).await.unwrap();
    (sender, start(async move { drop(connection.await) }))
}

fn value(key: &str, bytes: usize) -> v1::SetRequest {
    let value = Some(v1::set_request::Content::Value(vec![7; bytes].into()));
    v1::SetRequest { key: key.into(), content: value, ..Default::default() }
}

fn get_request(key: &str) -> Vec<u8> {
    message(&v1::GetRequest { key: key.into() }.encode_to_vec())
}

#[tokio::test]
async fn announced_but_unsent_bytes_block_no_client() {
    let served = Guarded::new(&rules()).cluster.daemon().await;
    let announced = [&[0][..], &(4_u32 << 20).to_be_bytes()].concat();
    let mut begun = Vec::new();
    for _ in 0..8 {
        let (sender, _) = by_hand(&served, 1_000).await;
        for _ in 0..32 {
            begun.push(begin(&sender, HEALTH_CHECK, &[], announced.clone(), false).await);
        }
        // The answer shows that the daemon has read everything before it.
        let (answer, _body) = begin(&sender, HEALTH_CHECK, &[], message(&[]), true).await;
        assert_eq!(status_of(answer).await.code(), Code::Ok);
    }
    let mut modest = KvServiceClient::new(known(&served, "modest").await);
    within(modest.set(value("modest/a", MIB))).await.unwrap();
}

#[tokio::test]
async fn unread_answers_of_one_client_block_no_other() {
    let mut guarded = Guarded::new(&rules());
    guarded.cluster.grpc.limits.value_bytes_max = 4 * MIB;
    let served = guarded.cluster.daemon().await;
    let mut greedy = KvServiceClient::new(known(&served, "greedy").await);
    within(greedy.set(value("greedy/a", 4 * MIB))).await.unwrap();
    let mut waiting = Vec::new();
    for _ in 0..6 {
        let (sender, _) = by_hand(&served, 0).await;
        for _ in 0..15 {
            let token = [("authorization", "Bearer greedy")];
            let (answer, _) = begin(&sender, GET, &token, get_request("greedy/a"), true).await;
            waiting.push(within(answer).await.unwrap());
        }
    }
    let refused: Vec<_> =
        waiting.iter().filter_map(|answer| Status::from_header_map(answer.headers())).collect();
    assert!(!refused.is_empty(), "the greedy client reaches its limit");
    let modest = KvServiceClient::new(known(&served, "modest").await);
    let mut modest = modest.max_decoding_message_size(5 * MIB);
    within(modest.set(value("modest/a", 4 * MIB))).await.unwrap();
    within(modest.get(v1::GetRequest { key: "modest/a".into() })).await.unwrap();
}

#[tokio::test]
async fn connection_with_unread_answers_is_closed() {
    let mut cluster = Cluster::new();
    cluster.grpc.reading_timeout = Duration::from_millis(300);
    let served = cluster.daemon().await;
    within(served.kv().await.set(value("large", MIB))).await.unwrap();

    // A consumer that has not read the last event of its stream yet is not closed.
    let (consumer, _) = by_hand(&served, 1_000).await;
    let target = Some(v1::watch_request::Target::Key("large".into()));
    let watch = v1::WatchRequest { target, ..Default::default() };
    let (events, _body) = begin(&consumer, WATCH, &[], message(&watch.encode_to_vec()), true).await;
    let _events = within(events).await.unwrap();

    let (sender, ended) = by_hand(&served, 1_000).await;
    let (answer, _body) = begin(&sender, GET, &[], get_request("large"), true).await;
    let _unread = within(answer).await.unwrap();
    within(ended).await.unwrap();
    let request = message(&v1::GetLockRequest { name: "orders".into() }.encode_to_vec());
    let (answer, _body) = begin(&consumer, GET_LOCK, &[], request, true).await;
    assert_eq!(status_of(answer).await.code(), Code::Ok);
}

#[tokio::test]
async fn health_watches_are_limited() {
    let served = Guarded::new(&rules()).cluster.daemon().await;
    let (sender, _) = by_hand(&served, 1_000).await;
    let mut watches = Vec::new();
    for _ in 0..OPEN_CALLS_PER_CONNECTION_MAX {
        let (answer, body) = begin(&sender, HEALTH_WATCH, &[], message(&[]), true).await;
        let answer = within(answer).await.unwrap();
        assert!(Status::from_header_map(answer.headers()).is_none());
        watches.push((answer, body));
    }
    let (answer, _body) = begin(&sender, HEALTH_WATCH, &[], message(&[]), true).await;
    let status = status_of(answer).await;
    assert_eq!((status.code(), reason(&status).as_str()), (Code::ResourceExhausted, "RATE_LIMITED"));
    assert_eq!(metadata(&status, "limit"), "open_calls_per_connection_max");
    // Other clients can still check the health.
    let (other, _) = by_hand(&served, 1_000).await;
    let (answer, _body) = begin(&other, HEALTH_CHECK, &[], message(&[]), true).await;
    assert_eq!(status_of(answer).await.code(), Code::Ok);
}

/// A call with a credential, on a connection that does not reconnect.
async fn call(sender: &SendRequest<Bytes>) -> Status {
    let request = message(&v1::GetLockRequest { name: "modest/a".into() }.encode_to_vec());
    let token = [("authorization", "Bearer modest")];
    let (answer, _body) = begin(sender, GET_LOCK, &token, request, true).await;
    status_of(answer).await
}

#[tokio::test]
async fn anonymous_connections_do_not_block_others() {
    const CONNECTIONS_MAX: usize = 3 * NEWCOMERS_PART;
    // Beside other identities, it would get only a share.
    let mut guarded = Guarded::new(&identity("modest", &[&grant("\"locks\"", "\"\"", "\"read\"")]));
    guarded.cluster.grpc.connections_max = CONNECTIONS_MAX;
    let served = guarded.cluster.daemon().await;
    let mut strangers = Vec::new();
    let mut known = Vec::new();
    for _ in 0..CONNECTIONS_MAX - 3 {
        for _ in 0..4 {
            strangers.push(Raw::open(served.address).await);
        }
        let (sender, _) = by_hand(&served, 1_000).await;
        assert_eq!(call(&sender).await.code(), Code::Ok);
        known.push(sender);
    }
    for sender in &known {
        assert_eq!(call(sender).await.code(), Code::Ok, "existing connections stay open");
    }
    // Beyond that, a client gets an error with the reason.
    let (sender, _) = by_hand(&served, 1_000).await;
    let status = call(&sender).await;
    assert_eq!((status.code(), reason(&status).as_str()), (Code::ResourceExhausted, "RATE_LIMITED"));
    assert_eq!(metadata(&status, "limit"), "grpc.max_connections");
}

#[tokio::test]
async fn anonymous_connection_is_closed_after_a_time() {
    let anonymous =
        "[anonymous]\ngrants = [{ services = [\"locks\"], prefixes = [\"open/\"], rights = [\"use\"] }]\n";
    let mut guarded = Guarded::new(&format!("{anonymous}{}", rules()));
    guarded.cluster.grpc.newcomer_timeout = Duration::from_millis(300);
    let served = guarded.cluster.daemon().await;
    let (sender, _) = by_hand(&served, 1_000).await;
    assert_eq!(call(&sender).await.code(), Code::Ok);
    // Calls that are permitted without a credential may continue for any time.
    let mut client = LockServiceClient::new(served.channel().await);
    let mut stream = hold(&mut client, v1::HoldRequest { ttl: seconds(1), ..holding("open/a", "ann") }).await;
    held(&mut stream).await;

    // This connection answers pings.
    let (_idle, ended) = by_hand(&served, 1_000).await;
    within(ended).await.unwrap();
    assert_eq!(call(&sender).await.code(), Code::Ok);
    for _ in 0..3 {
        event(&mut stream).await.expect("the stream goes on").unwrap();
    }
}
