//! Consume: items over a stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use harness::raw_http2::{DATA, END_HEADERS, HEADERS, Raw, call_headers, frame, message};
use majorityd::proto::v1;
use majorityd::proto::v1::LeaseOutcome;
use majorityd::proto::v1::consume_request::{Command, Open};
use majorityd::proto::v1::consume_response::settled::Result as Settled;
use majorityd::proto::v1::consume_response::{Event, Settled as SettledEvent};
use majorityd::runtime::liveness::AlwaysAlive;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use tonic_types::RpcStatusExt;

use super::queue::*;
use super::stage::*;

/// Both directions of a stream, as its client sees them.
struct Consumer {
    commands: mpsc::Sender<v1::ConsumeRequest>,
    events: Streaming<v1::ConsumeResponse>,
    /// Items that arrived before the answer that the test waited for.
    items: VecDeque<v1::ReservedItem>,
}

impl Consumer {
    async fn start(client: &mut QueueClient, timeout: Option<Duration>) -> Self {
        let (commands, sent) = mpsc::channel(16);
        let mut request = Request::new(ReceiverStream::new(sent));
        if let Some(timeout) = timeout {
            request.set_timeout(timeout);
        }
        let events = within(client.consume(request)).await.unwrap().into_inner();
        Self { commands, events, items: VecDeque::new() }
    }

    async fn open(client: &mut QueueClient, open: Open) -> Self {
        let consumer = Self::start(client, None).await;
        consumer.command(Command::Open(open)).await;
        consumer
    }

    async fn command(&self, command: Command) {
        self.send(v1::ConsumeRequest { command: Some(command), ..Default::default() }).await;
    }

    async fn send(&self, request: v1::ConsumeRequest) {
        within(self.commands.send(request)).await.expect("the stream is there");
    }

    async fn ack(&self, item: &v1::ReservedItem) {
        self.command(Command::Ack(lease_of(item))).await;
    }

    /// The next event that is not an extension; `None` at the end.
    async fn next_event(&mut self) -> Result<Option<Event>, Status> {
        loop {
            match self.next_event_or_extension().await? {
                Some(Event::Extended(_)) => {}
                event => return Ok(event),
            }
        }
    }

    async fn next_event_or_extension(&mut self) -> Result<Option<Event>, Status> {
        let reported = within(self.events.message()).await?;
        Ok(reported.map(|reported| reported.event.expect("set")))
    }

    async fn item(&mut self) -> v1::ReservedItem {
        if let Some(item) = self.items.pop_front() {
            return item;
        }
        match self.next_event().await {
            Ok(Some(Event::Item(item))) => item,
            other => panic!("{other:?}"),
        }
    }

    async fn settled(&mut self) -> (String, LeaseOutcome) {
        loop {
            match self.next_event().await {
                Ok(Some(Event::Item(item))) => self.items.push_back(item),
                Ok(Some(Event::Settled(SettledEvent {
                    lease: Some(lease),
                    result: Some(Settled::Outcome(outcome)),
                    ..
                }))) => return (lease.id, LeaseOutcome::try_from(outcome).expect("known")),
                other => panic!("{other:?}"),
            }
        }
    }

    /// How the stream ends. Earlier events are ignored.
    async fn end(mut self) -> Result<(), Status> {
        while self.next_event().await?.is_some() {}
        Ok(())
    }
}

/// With leases of five minutes, so that none expires unless a test advances time.
fn opening(queue: &str, max_in_flight: i32) -> Open {
    Open {
        queue: queue.to_owned(),
        max_in_flight: Some(max_in_flight),
        lease_ttl: seconds(300),
        ..Default::default()
    }
}

fn done(id: &str) -> (String, LeaseOutcome) {
    (id.to_owned(), LeaseOutcome::Ok)
}

#[tokio::test]
async fn consume_delivers_up_to_its_in_flight_limit() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let mut consumer = Consumer::open(&mut one, opening("mail", 2)).await;
    put(&mut two, "mail", ["a", "b", "c"].map(|id| item(id, id)).into()).await;
    let (first, second) = (consumer.item().await, consumer.item().await);
    let got = [first.clone(), second.clone()];
    assert_eq!(ids(&got), ["a", "b"]);
    assert_eq!((first.attempt, first.payload.as_ref()), (1, &b"a"[..]));
    assert_eq!(length(&first.ttl), Duration::from_secs(300));
    // Other consumers can get the third item until this one settles an item.
    assert_eq!(read(&mut two, "mail", "c").await.unwrap().state(), v1::ItemState::Ready);
    consumer.ack(&second).await;
    assert_eq!(consumer.settled().await, done("b"));
    let third = consumer.item().await;
    assert_eq!(third.id, "c");
    for item in [&first, &third] {
        consumer.ack(item).await;
        assert_eq!(consumer.settled().await, done(&item.id));
    }
    put(&mut two, "mail", vec![item("d", "d")]).await;
    assert_eq!(consumer.item().await.id, "d");
    for id in ["a", "b", "c"] {
        assert_eq!(read(&mut two, "mail", id).await.unwrap().state(), v1::ItemState::Done);
    }
}

#[tokio::test]
async fn item_nacked_on_the_stream_returns() {
    let (_cluster, _served, mut client) = queue_alone().await;
    put(&mut client, "mail", vec![item("a", "x")]).await;
    let mut consumer = Consumer::open(&mut client, opening("mail", 1)).await;
    let first = consumer.item().await;
    consumer.command(Command::Nack(nack_of(&first, seconds(0)))).await;
    assert_eq!(consumer.settled().await, done("a"));
    let again = consumer.item().await;
    assert_eq!((again.id.as_str(), again.attempt), ("a", 2));
    assert!(again.fencing_token > first.fencing_token);
    // The earlier lease has ended.
    consumer.ack(&first).await;
    assert_eq!(consumer.settled().await, ("a".to_owned(), LeaseOutcome::LeaseLost));
    consumer.ack(&again).await;
    assert_eq!(consumer.settled().await, done("a"));
}

#[tokio::test]
async fn consume_extends_leases_while_open() {
    let (cluster, _served, [mut one, mut two]) = queue_pair().await;
    put(&mut one, "mail", vec![item("a", "x")]).await;
    let mut consumer = Consumer::open(&mut one, Open { lease_ttl: seconds(1), ..opening("mail", 1) }).await;
    let first = consumer.item().await;
    // Longer than the first lease. The servers' clocks run like this machine's.
    within(async {
        let mut remaining = Duration::ZERO;
        let mut extended = 0;
        while extended < 6 {
            let shown = read(&mut two, "mail", "a").await.unwrap();
            assert_eq!(shown.fencing_token, first.fencing_token);
            let left = length(&shown.remaining);
            extended += usize::from(left > remaining);
            remaining = left;
            pause().await;
        }
    })
    .await;
    drop(consumer);
    let waiter = waiting_for_one(&two, "mail");
    cluster.advance(PAST_EVERY_LEASE);
    let again = within(waiter).await.unwrap();
    assert_eq!((again.id.as_str(), again.attempt), ("a", 2));
}

#[tokio::test]
async fn consume_reports_lease_expiry() {
    let (_cluster, _served, mut client) = queue_alone().await;
    put(&mut client, "mail", ["a", "b"].map(|id| item(id, "x")).into()).await;
    let mut consumer =
        Consumer::open(&mut client, Open { lease_ttl: seconds(1), ..opening("mail", 2) }).await;
    let items = [consumer.item().await, consumer.item().await];
    let mut extended = [0, 0];
    while extended.iter().any(|times| *times < 3) {
        match consumer.next_event_or_extension().await {
            Ok(Some(Event::Extended(reported))) => {
                let of = items
                    .iter()
                    .position(|item| Some(lease_of(item)) == reported.lease)
                    .expect("a lease of this client");
                let remaining = length(&reported.remaining);
                assert!(!remaining.is_zero() && remaining < Duration::from_secs(1), "{remaining:?}");
                extended[of] += 1;
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn unsent_items_are_returned_when_a_stream_ends() {
    use futures::{StreamExt as _, stream};
    use majorityd::queue::{ConsumeEvent, ConsumeRequest, QueueError};
    use majorityd::types::ids::QueueName;

    for daemon_stops in [true, false] {
        let (_cluster, [first, _second], [_, mut other]) = queue_pair().await;
        put(&mut other, "mail", ["a", "b"].map(|id| item(id, "x")).into()).await;
        let queue = QueueName::parse("mail").unwrap();
        let request = ConsumeRequest {
            queue,
            max_in_flight: 2,
            lease_ttl: Some(Duration::from_secs(300)),
            client_extends: false,
            consumer: None,
        };
        let mut events = first.inside().consume(
            request,
            std::sync::Arc::new(majorityd::runtime::liveness::AlwaysAlive),
            stream::pending().boxed(),
        );
        let sent = within(events.next()).await;
        assert!(matches!(&sent, Some(Ok(ConsumeEvent::Item(item))) if item.id.as_str() == "a"), "{sent:?}");
        within(async {
            while read(&mut other, "mail", "b").await.unwrap().state() != v1::ItemState::Leased {
                pause().await;
            }
        })
        .await;
        if daemon_stops {
            first.inside().shut_down();
            let end = within(events.next()).await;
            assert!(matches!(end, Some(Err(QueueError::ShuttingDown))), "{end:?}");
        } else {
            drop(events);
        }
        within(async {
            while read(&mut other, "mail", "b").await.unwrap().state() != v1::ItemState::Ready {
                pause().await;
            }
        })
        .await;
        assert_eq!(
            read(&mut other, "mail", "b").await.unwrap().attempts,
            0,
            "an unsent item does not count as an attempt"
        );
        // The client may be working on this item.
        assert_eq!(read(&mut other, "mail", "a").await.unwrap().state(), v1::ItemState::Leased);
    }
}

#[tokio::test]
async fn lease_ended_elsewhere_is_reported_as_lost() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    put(&mut one, "mail", vec![item("a", "x")]).await;
    let mut consumer = Consumer::open(&mut one, Open { lease_ttl: seconds(1), ..opening("mail", 1) }).await;
    let first = consumer.item().await;
    let states = vec![v1::ItemState::Leased.into()];
    let purging = v1::PurgeRequest { queue: "mail".to_owned(), states, ..Default::default() };
    within(two.purge(purging)).await.unwrap();
    match consumer.next_event().await {
        Ok(Some(Event::Lost(lost))) => assert_eq!(lost.lease, Some(lease_of(&first))),
        other => panic!("{other:?}"),
    }
    // The lost item no longer counts as in flight.
    put(&mut two, "mail", vec![item("b", "x")]).await;
    assert_eq!(consumer.item().await.id, "b");
}

#[tokio::test]
async fn half_closed_stream_gets_only_pending_answers() {
    let (cluster, _served, [mut one, mut two]) = queue_pair().await;
    put(&mut one, "mail", ["a", "b"].map(|id| item(id, "x")).into()).await;
    let mut consumer = Consumer::open(&mut one, opening("mail", 2)).await;
    let (first, second) = (consumer.item().await, consumer.item().await);
    put(&mut two, "mail", vec![item("c", "x")]).await;
    consumer.ack(&first).await;
    let Consumer { commands, mut events, .. } = consumer;
    drop(commands);
    // The next item may or may not arrive before the daemon sees the end of the client's side.
    let mut settled = Vec::new();
    while let Some(reported) = within(events.message()).await.unwrap() {
        match reported.event.expect("set") {
            Event::Settled(done) => settled.push(done.lease.expect("as it was named").id),
            Event::Item(item) => assert_eq!(item.id, "c"),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(settled, ["a"]);
    // Items in flight can be acked with other calls until their leases expire.
    assert_eq!(ack(&mut two, "mail", &second).await, LeaseOutcome::Ok);
    let waiter = waiting_for_one(&two, "mail");
    cluster.advance(PAST_EVERY_LEASE);
    assert_eq!(within(waiter).await.unwrap().id, "c");
}

#[tokio::test]
async fn invalid_command_does_not_end_the_stream() {
    let (_cluster, _served, mut client) = queue_alone().await;
    put(&mut client, "mail", vec![item("a", "x")]).await;
    let mut consumer = Consumer::open(&mut client, opening("mail", 1)).await;
    let first = consumer.item().await;
    let too_long = v1::ItemNack { reason: "x".repeat(1_025), ..nack_of(&first, None) };
    let no_lease = v1::ItemLease { lease_id: "none".to_owned(), ..lease_of(&first) };
    for (command, field, why) in [
        (Command::Nack(too_long), "nack.reason", "TOO_LARGE"),
        (Command::Ack(no_lease), "ack.lease_id", "INVALID_LEASE_ID"),
    ] {
        consumer.command(command).await;
        let settled = match consumer.next_event().await {
            Ok(Some(Event::Settled(settled))) => settled,
            other => panic!("{other:?}"),
        };
        assert_eq!(settled.lease.expect("as it was named").id, "a");
        let Some(Settled::Error(error)) = settled.result else { panic!("{field}") };
        assert_eq!((error.code, reason_in(&error).as_str()), (Code::InvalidArgument.into(), why));
        let named = error.get_error_details().bad_request().expect("BadRequest").field_violations.clone();
        assert_eq!((named.len(), named[0].field.as_str()), (1, field));
    }
    consumer.ack(&first).await;
    assert_eq!(consumer.settled().await, done("a"));
    // This message can't be processed.
    consumer.command(Command::Open(opening("mail", 1))).await;
    let status = consumer.end().await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::InvalidArgument, "INVALID_COMMAND"));
}

#[tokio::test]
async fn invalid_open_ends_the_stream() {
    let (_cluster, _served, mut client) = queue_alone().await;
    let open = |open| v1::ConsumeRequest { command: Some(Command::Open(open)), ..Default::default() };
    let ack = v1::ItemLease { id: "a".to_owned(), lease_id: "0".repeat(32) };
    let wrong =
        Open { queue: String::new(), max_in_flight: Some(0), lease_ttl: millis(1), ..Default::default() };
    let cases: Vec<(v1::ConsumeRequest, Vec<(&str, &str)>)> = vec![
        (v1::ConsumeRequest::default(), vec![("open", "INVALID_COMMAND")]),
        (
            v1::ConsumeRequest { command: Some(Command::Ack(ack)), ..Default::default() },
            vec![("open", "INVALID_COMMAND")],
        ),
        (
            open(wrong),
            vec![
                ("open.queue", "INVALID_NAME"),
                ("open.max_in_flight", "INVALID_COUNT"),
                ("open.lease_ttl", "INVALID_TTL"),
            ],
        ),
        (open(opening("mail", 1_001)), vec![("open.max_in_flight", "INVALID_COUNT")]),
    ];
    for (first, fields) in cases {
        let consumer = Consumer::start(&mut client, None).await;
        consumer.send(first).await;
        super::refusals::refused(consumer.end().await, &fields);
    }
}

#[tokio::test]
async fn unopened_stream_ends_with_client_deadline_or_daemon() {
    let (_cluster, served, mut client) = queue_alone().await;
    let Consumer { commands, mut events, .. } = Consumer::start(&mut client, None).await;
    drop(commands);
    assert!(within(events.message()).await.unwrap().is_none());

    let silent = Consumer::start(&mut client, Some(Duration::from_secs(1))).await;
    let status = silent.end().await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE_EXCEEDED"));

    let silent = Consumer::start(&mut client, None).await;
    served.stop.send(()).unwrap();
    let status = silent.end().await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "SHUTTING_DOWN"));
    within(served.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn stream_end_keeps_leases_of_delivered_items() {
    let (cluster, [first, _second], [mut one, mut two]) = queue_pair().await;
    put(&mut two, "mail", vec![item("a", "x")]).await;
    let timed = Consumer::start(&mut one, Some(Duration::from_secs(1))).await;
    timed.command(Command::Open(opening("empty", 1))).await;
    let status = timed.end().await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE_EXCEEDED"));

    let mut busy = Consumer::open(&mut one, opening("mail", 1)).await;
    let idle = Consumer::open(&mut one, opening("empty", 1)).await;
    assert_eq!(busy.item().await.id, "a");
    let waiting = start({
        let mut one = one.clone();
        async move { one.reserve(patiently(reserving("empty", 1))).await }
    });
    first.stop.send(()).unwrap();
    for status in [busy.end().await.unwrap_err(), idle.end().await.unwrap_err()] {
        assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "SHUTTING_DOWN"));
    }
    // The test can't see whether the message had reached the daemon.
    within(waiting).await.unwrap().unwrap_err();
    within(first.task).await.unwrap().unwrap();
    assert_eq!(reserve(&mut two, reserving("mail", 1)).await, []);
    let waiter = waiting_for_one(&two, "mail");
    cluster.advance(PAST_EVERY_LEASE);
    assert_eq!(within(waiter).await.unwrap().attempt, 2);
}

/// Mechanism: a stream that waits for its client to read also waits for the shutdown.
#[tokio::test]
async fn unread_stream_ends_at_shutdown() {
    use futures::{StreamExt, stream};
    use majorityd::queue::{ConsumeCommand, ConsumeRequest, Leased, QueueError};
    use majorityd::types::ids::{ItemId, LeaseId, QueueName};

    let (_cluster, served, _client) = queue_alone().await;
    let queue = QueueName::parse("mail").unwrap();
    let request =
        ConsumeRequest { queue, max_in_flight: 1, lease_ttl: None, client_extends: false, consumer: None };
    let lease_id = LeaseId::parse("0123456789abcdef0123456789abcdef").unwrap();
    let lease = Leased { id: ItemId::parse("nothing").unwrap(), lease_id };
    // The daemon answers each command, and these are more answers than the buffer holds. The end of
    // the guard shows that the stream's task has ended.
    let (guard, mut ended) = tokio::sync::oneshot::channel::<()>();
    let commands = stream::iter(vec![ConsumeCommand::Ack(lease); 100]).chain(stream::once(async move {
        let _guard = guard;
        std::future::pending().await
    }));
    let mut events = served.inside().consume(request, Arc::new(AlwaysAlive), commands.boxed());
    for _ in 0..50 {
        pause().await;
    }
    assert!(ended.try_recv().is_err_and(|error| error == tokio::sync::oneshot::error::TryRecvError::Empty));
    served.inside().shut_down();
    assert!(within(ended).await.is_err(), "dropped");
    let mut reported = Vec::new();
    while let Some(event) = within(events.next()).await {
        reported.push(event);
    }
    assert!(reported.len() < 100);
    assert!(matches!(reported.last(), Some(Err(QueueError::ShuttingDown))), "{reported:?}");
}

#[tokio::test]
async fn consumer_without_ping_replies_loses_its_items() {
    let mut cluster = Cluster::new();
    // The connection itself stays open meanwhile.
    cluster.grpc.keepalive_interval = Duration::from_secs(3600);
    let served = cluster.daemon().await;
    let mut client = served.queues().await;
    put(&mut client, "mail", vec![item("a", "a")]).await;
    let open = Open { lease_ttl: seconds(1), ..opening("mail", 2) };
    let open = v1::ConsumeRequest { command: Some(Command::Open(open)), ..Default::default() };
    let mut hung = Raw::open(served.address).await;
    hung.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(&format!("/{QUEUE_SERVICE}/Consume")))).await;
    hung.send(&frame(DATA, 0, 1, &message(&open.encode_to_vec()))).await;
    while within(hung.next()).await.expect("the connection stays open").kind != DATA {}

    let again = next(&mut client, "mail").await;
    assert_eq!((again.id.as_str(), again.attempt), ("a", 2));
    put(&mut client, "mail", vec![item("b", "b")]).await;
    let new = next(&mut client, "mail").await;
    assert_eq!((new.id.as_str(), new.attempt), ("b", 1), "the hanging consumer must not get the item");
}
