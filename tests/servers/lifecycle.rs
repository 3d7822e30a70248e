//! Daemons that are stopped or killed under load: acknowledged calls took effect, refused calls did
//! not, and clients continue at another daemon with their leases.

mod hangup;
mod logs;
mod probes;
mod sidecar;
mod standby;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::lock_client::{Held, acquired, reason, request};
use harness::process::DaemonProcess;
use harness::redis_server::{addresses, servers};
use harness::waiting::{beside, in_time, now, pause, seen};
use majorityd::proto::v1;
use majorityd::proto::v1::consume_request::{Command, Open};
use majorityd::proto::v1::hold_response::Event;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use majorityd::proto::v1::{DisconnectPolicy, LeaseOutcome};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

const NO_WAIT: Duration = Duration::ZERO;
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(120);
const CALL: Duration = Duration::from_secs(20);

fn seconds(length: Duration) -> Option<prost_types::Duration> {
    Some(length.try_into().unwrap())
}

/// Increments without a request id, so that a repeat would count again.
async fn count(kv: &mut KvServiceClient<Channel>, key: &str) -> Result<(), Status> {
    let message = v1::IncrementRequest { key: key.into(), delta: Some(1), ..Default::default() };
    kv.increment(request(message, CALL)).await.map(drop)
}

async fn counted(daemon: &DaemonProcess, key: &str) -> u64 {
    let mut kv = KvServiceClient::new(daemon.channel().await);
    let message = v1::GetRequest { key: key.into() };
    let value = kv.get(request(message, CALL)).await.unwrap().into_inner().key_value;
    value.map_or(0, |value| String::from_utf8_lossy(&value.value).parse().expect("a number"))
}

/// The client library sent a call on a connection that was closing. The server did not read it and
/// says so with a GOAWAY, which the library reports as INTERNAL.
fn was_told_to_go(status: &Status) -> bool {
    status.code() == Code::Internal && format!("{status:?}").contains("GoAway(b\"\", NO_ERROR, Remote)")
}

/// The call was refused with SHUTTING_DOWN, or did not reach the daemon.
fn is_refusal(status: &Status) -> bool {
    match reason(status) {
        Some(reason) => (status.code(), reason.as_str()) == (Code::Unavailable, "SHUTTING_DOWN"),
        None => {
            matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled)
                || was_told_to_go(status)
        }
    }
}

async fn put(channel: Channel, queue: &str, ids: impl Iterator<Item = String>) {
    let item = |id| v1::NewItem {
        id: Some(id),
        content: Some(v1::new_item::Content::Text("x".into())),
        ..Default::default()
    };
    let message = v1::PutRequest { queue: queue.into(), items: ids.map(item).collect() };
    QueueServiceClient::new(channel).put(request(message, CALL)).await.unwrap();
}

struct Consumer {
    commands: mpsc::Sender<v1::ConsumeRequest>,
    events: Streaming<v1::ConsumeResponse>,
}

impl Consumer {
    async fn open(channel: Channel, queue: &str, lease_ttl: Duration) -> Self {
        let (commands, sent) = mpsc::channel(16);
        let open = Open {
            queue: queue.into(),
            max_in_flight: Some(1),
            lease_ttl: seconds(lease_ttl),
            ..Default::default()
        };
        commands
            .send(v1::ConsumeRequest { command: Some(Command::Open(open)), ..Default::default() })
            .await
            .unwrap();
        let events = QueueServiceClient::new(channel).consume(ReceiverStream::new(sent)).await.unwrap();
        Self { commands, events: events.into_inner() }
    }

    async fn item(&mut self) -> v1::ReservedItem {
        let reported =
            in_time("an item", self.events.message()).await.unwrap().expect("the stream must stay open");
        match reported.event.expect("set") {
            v1::consume_response::Event::Item(item) => item,
            other => panic!("{other:?}"),
        }
    }
}

fn lease_of(item: &v1::ReservedItem) -> v1::ItemLease {
    v1::ItemLease { id: item.id.clone(), lease_id: item.lease_id.clone() }
}

/// Mechanisms: accepted calls are finished, and later calls are refused before anything happens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_daemon_finishes_accepted_calls() {
    const CALLERS: usize = 16;
    let servers = servers(3);
    let mut stopping = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let acknowledged: Arc<AtomicU64> = Arc::default();
    let mut callers = Vec::new();
    for number in 0..CALLERS {
        let channel = stopping.channel().await;
        let locks = stopping.client().await;
        let acknowledged = acknowledged.clone();
        callers.push(beside(async move {
            let mut kv = KvServiceClient::new(channel);
            loop {
                if let Err(status) = count(&mut kv, "count").await {
                    return status;
                }
                acknowledged.fetch_add(1, Ordering::SeqCst);
                let name = format!("lock-{number}");
                let held = match locks.acquire(&name, "a", LONG, NO_WAIT).await {
                    Ok(held) => held.expect("its own lock"),
                    Err(status) => return status,
                };
                match locks.release(&held).await {
                    Ok(released) => assert!(released),
                    Err(status) => return status,
                }
            }
        }));
    }
    seen("much being done", || async { (acknowledged.load(Ordering::SeqCst) > 200).then_some(()) }).await;
    stopping.terminate();
    for caller in callers {
        let status = in_time("a refusal", caller).await.unwrap();
        assert!(is_refusal(&status), "{status:?}");
    }
    assert_eq!(stopping.until_ended().await.code(), Some(0));
    assert!(!stopping.log().contains("cut off"), "nothing was in flight at its end");
    // Acknowledged calls took effect once, and refused calls did not.
    assert_eq!(counted(&other, "count").await, acknowledged.load(Ordering::SeqCst));
}

/// Mechanism: no lease is bound to a daemon.
#[tokio::test]
async fn leases_survive_the_death_of_their_daemon() {
    let servers = servers(3);
    let mut doomed = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    put(other.channel().await, "jobs", ["a", "b"].map(str::to_owned).into_iter()).await;
    // At the daemon that will be killed: a `Hold` stream, a lease, and an item of a `Consume`
    // stream.
    let mut lost = doomed.client().await.hold("held", LONG, DisconnectPolicy::Keep).await;
    let held = Held::new(acquired(&mut lost).await, now());
    let leased = doomed.client().await.must_acquire("leased", "a", LONG, NO_WAIT).await;
    let mut consumer = Consumer::open(doomed.channel().await, "jobs", LONG).await;
    let item = consumer.item().await;
    // The same at the other daemon.
    let client = other.client().await;
    let mut goes_on = client.hold("mine", SHORT, DisconnectPolicy::Keep).await;
    let mine = acquired(&mut goes_on).await;
    let mut consumes = Consumer::open(other.channel().await, "jobs", SHORT).await;
    let others_item = consumes.item().await;

    doomed.kill();
    let end = in_time("the stream's end", async {
        loop {
            match lost.message().await {
                Ok(Some(_)) => {}
                end => return end.map(drop),
            }
        }
    })
    .await;
    assert!(end.is_err_and(|status| reason(&status).is_none()), "the daemon could say nothing");
    in_time("the consumer's end", consumer.events.message()).await.unwrap_err();

    // Streams at the other daemon are not affected: they continue beyond their leases' TTL.
    let past = now() + SHORT;
    while now() < past {
        let event = in_time("extensions", goes_on.message()).await.unwrap().unwrap().event;
        let Some(Event::Extended(extended)) = event else { panic!("{event:?}") };
        assert_eq!(extended.fencing_token, mine.fencing_token);
    }
    // Clients that move to the other daemon keep their leases with the same fencing tokens.
    for held in [&held, &leased] {
        for _ in 0..3 {
            let extended = client.extend(held).await.unwrap();
            assert_eq!(extended.lease.fencing_token, held.lease.fencing_token);
            assert_eq!(extended.lease.lease_id, held.lease.lease_id);
        }
        client.must_be_held(&held.lease.name).await;
        assert!(client.release(held).await.unwrap());
    }
    let mut queues = QueueServiceClient::new(other.channel().await);
    let extend = v1::QueueServiceExtendRequest {
        queue: "jobs".into(),
        leases: vec![lease_of(&item)],
        ttl: seconds(LONG),
    };
    let extended = queues.extend(request(extend, CALL)).await.unwrap().into_inner();
    assert!(
        matches!(
            extended.results[0].outcome,
            Some(v1::queue_service_extend_response::result::Outcome::Extended(_))
        ),
        "{extended:?}"
    );
    let ack = v1::AckRequest { queue: "jobs".into(), leases: vec![lease_of(&item)] };
    let acked = queues.ack(request(ack, CALL)).await.unwrap().into_inner();
    let outcome = v1::settle_result::Result::Outcome(LeaseOutcome::Ok.into());
    assert_eq!(acked.results[0].result, Some(outcome));
    // The consumer at the other daemon still has its item.
    let ack =
        v1::ConsumeRequest { command: Some(Command::Ack(lease_of(&others_item))), ..Default::default() };
    consumes.commands.send(ack).await.unwrap();
    let settled = loop {
        match in_time("the ack", consumes.events.message()).await.unwrap().unwrap().event {
            Some(v1::consume_response::Event::Settled(settled)) => break settled,
            Some(v1::consume_response::Event::Extended(_)) => {}
            other => panic!("{other:?}"),
        }
    };
    let ok = v1::consume_response::settled::Result::Outcome(LeaseOutcome::Ok.into());
    assert_eq!(settled.result, Some(ok));
}

/// Mechanism: clients of a killed daemon get no wrong answers. Every acknowledged increment is
/// counted, and besides those at most the increments with an unknown outcome.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_daemon_loses_no_acknowledged_write() {
    const CALLERS: usize = 16;
    let servers = servers(3);
    let mut doomed = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let acknowledged = Arc::<AtomicU64>::default();
    let open = Arc::<AtomicU64>::default();
    let elsewhere = Arc::<AtomicBool>::default();
    let mut callers = Vec::new();
    for _ in 0..CALLERS {
        let (first, second) = (doomed.channel().await, other.channel().await);
        let acknowledged = acknowledged.clone();
        let open = open.clone();
        let elsewhere = elsewhere.clone();
        callers.push(beside(async move {
            let mut kv = KvServiceClient::new(first);
            while count(&mut kv, "count").await.is_ok() {
                acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            open.fetch_add(1, Ordering::SeqCst);
            // The client continues at another daemon without errors.
            let mut kv = KvServiceClient::new(second);
            for _ in 0..5 {
                count(&mut kv, "count").await.unwrap();
                acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            elsewhere.store(true, Ordering::SeqCst);
        }));
    }
    seen("much being done", || async { (acknowledged.load(Ordering::SeqCst) > 200).then_some(()) }).await;
    doomed.kill();
    for caller in callers {
        in_time("the caller's end", caller).await.unwrap();
    }
    assert!(elsewhere.load(Ordering::SeqCst));
    let acknowledged = acknowledged.load(Ordering::SeqCst);
    let open = open.load(Ordering::SeqCst);
    let found = counted(&other, "count").await;
    assert!((acknowledged..=acknowledged + open).contains(&found), "{acknowledged}, {open} open, {found}");
}

/// A client that does not read its answers can't keep a daemon from stopping.
#[tokio::test]
async fn unread_stream_delays_shutdown_at_most_by_its_grace() {
    let servers = servers(3);
    let mut daemon = DaemonProcess::start(&addresses(&servers), &[("grpc.shutdown_grace", "1s")]).await;
    daemon.until_health(tonic_health::pb::health_check_response::ServingStatus::Serving).await;
    let endpoint = tonic::transport::Endpoint::from_shared(daemon.url()).unwrap();
    let channel = endpoint.initial_stream_window_size(1_000).connect().await.unwrap();
    let consumer = Consumer::open(channel, "jobs", LONG).await;
    let nothing = v1::ItemLease { id: "nothing".into(), lease_id: "0123456789abcdef0123456789abcdef".into() };
    // As many as the daemon accepts: it stops reading when the answers are not read.
    for _ in 0..2_000 {
        let ack = v1::ConsumeRequest { command: Some(Command::Ack(nothing.clone())), ..Default::default() };
        if consumer.commands.try_send(ack).is_err() {
            pause(Duration::from_millis(1)).await;
        }
    }
    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
}
