//! Consume with `open.batches`: several events, acks or nacks in one message.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use majorityd::proto::v1;
use majorityd::proto::v1::consume_request::{Command, Open};
use majorityd::proto::v1::consume_response::{Event, settled};
use majorityd::proto::v1::{ItemState, LeaseOutcome};
use majorityd::queue::{ConsumeCommand, ConsumeEvent, ConsumeRequest, Leased, QueueError};
use majorityd::runtime::liveness::AlwaysAlive;
use majorityd::types::ids::{ItemId, LeaseId, QueueName};
use prost::Message as _;
use tonic::{Status, Streaming};
use tonic_types::RpcStatusExt;

use super::queue::*;
use super::refusals::refused;
use super::stage::*;

struct Consumer {
    commands: mpsc::UnboundedSender<v1::ConsumeRequest>,
    responses: Streaming<v1::ConsumeResponse>,
}

impl Consumer {
    async fn start(client: &mut QueueClient, first: v1::ConsumeRequest) -> Self {
        let (commands, sent) = mpsc::unbounded();
        let responses = within(client.consume(sent)).await.unwrap().into_inner();
        let consumer = Self { commands, responses };
        consumer.send(first);
        consumer
    }

    fn send(&self, request: v1::ConsumeRequest) {
        self.commands.unbounded_send(request).expect("the stream is there");
    }

    /// Reads messages until they have had this many events.
    async fn messages(&mut self, events: usize) -> Vec<v1::ConsumeResponse> {
        let mut messages = Vec::new();
        while events_of(&messages).len() < events {
            messages.push(within(self.responses.message()).await.unwrap().expect("the stream goes on"));
        }
        messages
    }

    async fn items(&mut self, count: usize) -> Vec<v1::ReservedItem> {
        items_of(&self.messages(count).await)
    }

    /// For each of the next answers: the item, and the outcome or the invalid field. Sorted.
    async fn answers(&mut self, count: usize) -> Vec<(String, Result<LeaseOutcome, String>)> {
        let answer = |event| {
            let Event::Settled(settled) = event else { panic!("{event:?} is no answer") };
            let result = match settled.result.expect("set") {
                settled::Result::Outcome(outcome) => Ok(LeaseOutcome::try_from(outcome).unwrap()),
                settled::Result::Error(error) => {
                    Err(error.get_details_bad_request().unwrap().field_violations.remove(0).field)
                }
            };
            (settled.lease.expect("set").id, result)
        };
        let mut answers: Vec<_> = events_of(&self.messages(count).await).into_iter().map(answer).collect();
        answers.sort();
        answers
    }

    async fn end(mut self) -> Result<(), Status> {
        while within(self.responses.message()).await?.is_some() {}
        Ok(())
    }
}

fn events_of(messages: &[v1::ConsumeResponse]) -> Vec<Event> {
    let entries = messages.iter().flat_map(|message| std::iter::once(message).chain(&message.batch));
    entries.filter_map(|entry| entry.event.clone()).collect()
}

fn items_of(messages: &[v1::ConsumeResponse]) -> Vec<v1::ReservedItem> {
    let item = |event| if let Event::Item(item) = event { item } else { panic!("{event:?} is no item") };
    events_of(messages).into_iter().map(item).collect()
}

fn opening(max_in_flight: i32, batches: bool) -> v1::ConsumeRequest {
    let open = Open {
        queue: "mail".to_owned(),
        max_in_flight: Some(max_in_flight),
        lease_ttl: seconds(300),
        batches,
        ..Default::default()
    };
    v1::ConsumeRequest { command: Some(Command::Open(open)), ..Default::default() }
}

fn batch(acks: Vec<v1::ItemLease>, nacks: Vec<v1::ItemNack>) -> v1::ConsumeRequest {
    v1::ConsumeRequest { acks, nacks, ..Default::default() }
}

fn numbered(count: usize, bytes: usize) -> Vec<v1::NewItem> {
    (0..count).map(|number| item(&format!("{number:03}"), &"x".repeat(bytes))).collect()
}

#[tokio::test]
async fn batches_come_only_if_the_client_asks() {
    for batches in [false, true] {
        let (_cluster, _served, mut client) = queue_alone().await;
        put(&mut client, "mail", numbered(4, 1)).await;
        let messages = Consumer::start(&mut client, opening(3, batches)).await.messages(3).await;
        assert!(messages.iter().all(|it| it.event.is_none() == batches && it.batch.is_empty() != batches));
        assert_eq!(ids(&items_of(&messages)), ["000", "001", "002"]);
        assert_eq!(read(&mut client, "mail", "003").await.unwrap().state(), ItemState::Ready);
    }
}

#[tokio::test]
async fn each_entry_of_a_batch_has_its_own_answer() {
    let (_cluster, _served, mut client) = queue_alone().await;
    put(&mut client, "mail", numbered(5, 1)).await;
    let mut consumer = Consumer::start(&mut client, opening(5, true)).await;
    let items = consumer.items(5).await;
    let no_lease = v1::ItemLease { lease_id: "none".to_owned(), ..lease_of(&items[1]) };
    let other_lease = v1::ItemLease { lease_id: "1".repeat(32), ..lease_of(&items[2]) };
    let too_long = v1::ItemNack { reason: "x".repeat(1_025), ..nack_of(&items[3], None) };
    let nacks = vec![too_long, nack_of(&items[4], seconds(300))];
    consumer.send(batch(vec![lease_of(&items[0]), no_lease, other_lease], nacks));
    let expected = [
        (Ok(LeaseOutcome::Ok), ItemState::Done),
        (Err("acks[1].lease_id".to_owned()), ItemState::Leased),
        (Ok(LeaseOutcome::LeaseLost), ItemState::Leased),
        (Err("nacks[0].reason".to_owned()), ItemState::Leased),
        (Ok(LeaseOutcome::Ok), ItemState::Delayed),
    ];
    let mut found = Vec::new();
    for (id, answer) in consumer.answers(5).await {
        found.push((answer, read(&mut client, "mail", &id).await.unwrap().state()));
    }
    assert_eq!(found, expected);
}

#[tokio::test]
async fn invalid_batch_ends_the_stream_and_is_not_applied() {
    for case in 0..6 {
        let (_cluster, _served, mut client) = queue_alone().await;
        put(&mut client, "mail", numbered(1, 1)).await;
        let held = next(&mut client, "mail").await;
        let of = |acks, nacks| batch(vec![lease_of(&held); acks], vec![nack_of(&held, None); nacks]);
        let with = |command, batch| v1::ConsumeRequest { command, ..batch };
        let ack = Some(Command::Ack(lease_of(&held)));
        let (first, second, refusal) = match case {
            0 => (opening(1, false), Some(of(1, 0)), ("acks", "INVALID_COMMAND")),
            1 => (opening(1, true), Some(with(ack, of(0, 1))), ("nacks", "INVALID_COMMAND")),
            2 => (with(opening(1, true).command, of(1, 0)), None, ("acks", "INVALID_COMMAND")),
            3 => (opening(1, true), Some(of(129, 0)), ("acks", "TOO_LARGE")),
            4 => (opening(1, true), Some(of(0, 129)), ("nacks", "TOO_LARGE")),
            _ => (opening(1, true), Some(of(64, 65)), ("acks", "TOO_LARGE")),
        };
        let consumer = Consumer::start(&mut client, first).await;
        second.into_iter().for_each(|second| consumer.send(second));
        refused(consumer.end().await, &[refusal]);
        assert_eq!(read(&mut client, "mail", &held.id).await.unwrap().state(), ItemState::Leased);
    }
}

#[tokio::test]
async fn batch_of_too_many_bytes_ends_the_stream() {
    let (_cluster, _served, mut client) = queue_alone().await;
    let consumer = Consumer::start(&mut client, opening(1, true)).await;
    let nack = v1::ItemNack { reason: "x".repeat(1_000), ..Default::default() };
    consumer.send(batch(vec![], vec![nack; 70]));
    assert_eq!(reason(&consumer.end().await.unwrap_err()), "TOO_LARGE");
}

#[tokio::test]
async fn many_small_events_come_in_several_batches() {
    let (_cluster, _served, mut client) = queue_alone().await;
    put(&mut client, "mail", numbered(256, 1)).await;
    let mut consumer = Consumer::start(&mut client, opening(256, true)).await;
    let mut messages = consumer.messages(256).await;
    let items = items_of(&messages);
    for part in items.chunks(128) {
        consumer.send(batch(part.iter().map(lease_of).collect(), vec![]));
    }
    messages.extend(consumer.messages(256).await);
    let longest = messages.iter().map(|message| message.batch.len()).max().unwrap();
    assert!((2..=128).contains(&longest), "the longest batch has {longest} events");
    for item in items {
        assert_eq!(read(&mut client, "mail", &item.id).await.unwrap().state(), ItemState::Done);
    }
}

/// Together, these items are more than the 4 MiB that this client takes in one message.
#[tokio::test]
async fn large_items_come_alone() {
    let (_cluster, _served, mut client) = queue_alone().await;
    for (number, bytes) in [[6_000; 7], [700_000; 7], [1; 7]].concat().into_iter().enumerate() {
        put(&mut client, "mail", vec![item(&format!("{number:03}"), &"x".repeat(bytes))]).await;
    }
    let messages = Consumer::start(&mut client, opening(21, true)).await.messages(21).await;
    assert!(ids(&items_of(&messages)).is_sorted());
    assert!(messages.iter().all(|message| message.batch.len() == 1 || message.encoded_len() <= 16 << 10));
}

type Batches = BoxStream<'static, Result<Vec<ConsumeEvent>, QueueError>>;

/// A stream for two items, without gRPC and its buffers.
fn batches_inside(served: &Served, commands: BoxStream<'static, ConsumeCommand>) -> Batches {
    let request = ConsumeRequest {
        queue: QueueName::parse("mail").unwrap(),
        max_in_flight: 2,
        lease_ttl: Some(Duration::from_secs(300)),
        client_extends: true,
        consumer: None,
    };
    served.inside().consume_in_batches(request, Arc::new(AlwaysAlive), commands)
}

async fn wait_for_state(client: &mut QueueClient, id: &str, state: ItemState) -> v1::Item {
    within(async {
        loop {
            match read(client, "mail", id).await.unwrap() {
                item if item.state() == state => return item,
                _ => pause().await,
            }
        }
    })
    .await
}

#[tokio::test]
async fn item_that_did_not_fit_a_batch_is_returned_when_the_stream_ends() {
    for daemon_stops in [true, false] {
        let (_cluster, [first, _second], [_, mut other]) = queue_pair().await;
        put(&mut other, "mail", numbered(2, 10_000)).await;
        let mut batches = batches_inside(&first, stream::pending().boxed());
        wait_for_state(&mut other, "001", ItemState::Leased).await;
        pause().await;
        assert_eq!(within(batches.next()).await.unwrap().unwrap().len(), 1);
        if daemon_stops {
            first.inside().shut_down();
            let end = within(batches.next()).await;
            assert!(matches!(end, Some(Err(QueueError::ShuttingDown))), "{end:?}");
        } else {
            drop(batches);
        }
        assert_eq!(wait_for_state(&mut other, "001", ItemState::Ready).await.attempts, 0);
        assert_eq!(read(&mut other, "mail", "000").await.unwrap().state(), ItemState::Leased);
    }
}

#[tokio::test]
async fn slow_reader_gets_every_answer_of_a_batch() {
    let (_cluster, served, _client) = queue_alone().await;
    let lease_id = LeaseId::parse(&"1".repeat(32)).unwrap();
    let ack = ConsumeCommand::Ack(Leased { id: ItemId::parse("nothing").unwrap(), lease_id });
    let (commands, received) = mpsc::unbounded();
    let mut batches = batches_inside(&served, received.boxed());
    commands.unbounded_send(ConsumeCommand::Batch(vec![ack; 128])).unwrap();
    for _ in 0..20 {
        pause().await;
    }
    // The stream buffers a few answers. The others come when the client reads.
    let mut answers = within(batches.next()).await.unwrap().unwrap().len();
    assert!(answers < 128, "{answers}");
    while answers < 128 {
        answers += within(batches.next()).await.unwrap().unwrap().len();
    }
    assert_eq!(answers, 128);
}
