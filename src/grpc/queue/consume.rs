//! `Consume`: delivers items on a stream and takes acks and nacks for them.

use futures::channel::mpsc;
use futures::future::{self, Either};
use futures::stream::{self, BoxStream};
use futures::{SinkExt, Stream, StreamExt, TryStreamExt};
use tonic::{Status, Streaming};

use super::consume_batch;
use super::lease::{NACK_OF_STREAM, outcome, reserved};
use crate::client::reason::Reason;
use crate::grpc::call::{Api, StreamCall, failed, stopped};
use crate::grpc::fields::{Fields, ValidationLimits, duration};
use crate::grpc::handler::Events;
use crate::grpc::violation::Invalid;
use crate::grpc::{heartbeats, status};
use crate::proto::v1;
use crate::queue::{ConsumeCommand, ConsumeEvent, ConsumeRequest, Leased, QueueError, Settled};
use crate::runtime::Moment;

/// Most answers to invalid commands that wait for the client to read them. Past this the daemon
/// reads no further commands.
const REFUSALS_MAX: usize = 16;

/// One message to the client of a `Consume`.
type ConsumeResult = Result<v1::ConsumeResponse, Status>;

/// The messages of a `Consume`'s client.
type Messages = BoxStream<'static, Result<v1::ConsumeRequest, Status>>;

/// Answers the messages of a client, from the first to the end of the stream.
pub fn consume(call: StreamCall, messages: Streaming<v1::ConsumeRequest>) -> Events<v1::ConsumeResponse> {
    let events = async move {
        match start(&call, messages.boxed()).await {
            Ok(events) => events,
            Err(status) => stream::once(future::ready(Err(status))).boxed(),
        }
    };
    stream::once(events).flatten().boxed()
}

async fn start(call: &StreamCall, messages: Messages) -> Result<Events<v1::ConsumeResponse>, Status> {
    let Some((first, messages)) = first_message(messages, &call.api).await? else {
        return Ok(stream::empty().boxed());
    };
    let caller = &call.origin.caller;
    caller.permit(&first)?;
    let request = call.api.parse(first.clone(), parse_open)?;
    let (interval, has_batches) = match &first.command {
        Some(v1::consume_request::Command::Open(open)) => (open.heartbeat_interval, open.batches),
        Some(_) | None => (None, false),
    };
    let interval = heartbeats::interval(&call.api, "open.heartbeat_interval", interval)?;
    let (commands, refusals) = parse_commands(messages, call.api.limits.clone(), has_batches);
    let client = call.origin.connection.heartbeat.clone();
    let clock = call.api.clock.clone();
    let events = if has_batches {
        let batches = call.api.queues.consume_in_batches(request, client, commands);
        batches.map_ok(move |events| batch(events, clock.now())).left_stream()
    } else {
        let events = call.api.queues.consume(request, client, commands);
        events.map_ok(move |event| consume_event(event, clock.now())).right_stream()
    };
    let events = until_error(stream::select(events.map_err(failed), refusals)).boxed();
    let heartbeat = || v1::ConsumeResponse { heartbeat: Some(v1::Heartbeat {}), ..Default::default() };
    Ok(caller.until_revoked(first, heartbeats::add(&call.api, events, interval, heartbeat)))
}

/// Waits for the message that opens the stream. `None` if the client ends the stream without one.
async fn first_message(
    mut messages: Messages,
    api: &Api,
) -> Result<Option<(v1::ConsumeRequest, Messages)>, Status> {
    let stopped = std::pin::pin!(stopped(api.stopping.clone()));
    let first = match future::select(messages.next(), stopped).await {
        Either::Left((first, _)) => first,
        Either::Right(_) => return Err(failed(QueueError::ShuttingDown)),
    };
    let Some(first) = first else { return Ok(None) };
    Ok(Some((first.map_err(status::unreadable)?, messages)))
}

/// Parses the messages after the first. Returns the commands for the queue, and the answers to
/// invalid messages, which the queue never sees. Both end when the client closes its side or sends
/// a message that can't be parsed. In that case the last answer is an error with the reason.
fn parse_commands(
    messages: Messages,
    limits: ValidationLimits,
    has_batches: bool,
) -> (BoxStream<'static, ConsumeCommand>, mpsc::Receiver<ConsumeResult>) {
    let (sender, refusals) = mpsc::channel(REFUSALS_MAX);
    let parser = CommandParser { messages, refusals: sender, limits, has_batches };
    let next = |mut parser: CommandParser| async move { Some((parser.next().await?, parser)) };
    (stream::unfold(parser, next).boxed(), refusals)
}

struct CommandParser {
    messages: Messages,
    /// Sending fails if the stream has ended.
    refusals: mpsc::Sender<ConsumeResult>,
    limits: ValidationLimits,
    has_batches: bool,
}

impl CommandParser {
    async fn next(&mut self) -> Option<ConsumeCommand> {
        let error = loop {
            let message = match self.messages.next().await? {
                Ok(message) => message,
                Err(status) => break status::unreadable(status),
            };
            if consume_batch::list_in(&message).is_some() {
                let mut fields = Fields::new(&self.limits);
                let checked = consume_batch::check(&mut fields, &message, self.has_batches);
                match fields.finish(checked) {
                    Ok(()) => return self.parse_batch(message).await,
                    Err(invalid) => break status::invalid(&invalid),
                }
            }
            match parse_command(message, &self.limits) {
                Ok(command) => return Some(command),
                Err(BadCommand::Settle { lease, invalid }) => {
                    self.refusals.send(Ok(refusal(lease, &invalid))).await.ok()?;
                }
                Err(BadCommand::Other(invalid)) => break status::invalid(&invalid),
            }
        };
        self.refusals.send(Err(error)).await.ok()?;
        None
    }

    async fn parse_batch(&mut self, message: v1::ConsumeRequest) -> Option<ConsumeCommand> {
        let mut commands = Vec::new();
        for entry in consume_batch::entries(message, &self.limits) {
            match entry {
                Ok(command) => commands.push(command),
                Err((lease, invalid)) => self.refusals.send(Ok(refusal(lease, &invalid))).await.ok()?,
            }
        }
        Some(ConsumeCommand::Batch(commands))
    }
}

/// The first message of a `Consume`.
fn parse_open(request: v1::ConsumeRequest, limits: &ValidationLimits) -> Result<ConsumeRequest, Invalid> {
    use v1::consume_request::Command;
    let mut fields = Fields::new(limits);
    let Some(Command::Open(open)) = &request.command else {
        let refused = misplaced(&mut fields, "open", "must be the first message of the stream");
        return fields.finish(refused);
    };
    let alone = consume_batch::check(&mut fields, &request, false);
    let queue = fields.queue("open.queue", &open.queue);
    let max_in_flight = fields.items_max("open.max_in_flight", open.max_in_flight);
    let lease_ttl = fields.lease_ttl("open.lease_ttl", open.lease_ttl.as_ref());
    let consumer = fields.consumer("open.consumer", &open.consumer);
    let parsed = || {
        Some(ConsumeRequest {
            queue: queue?,
            max_in_flight: max_in_flight?,
            lease_ttl: lease_ttl?,
            client_extends: open.client_extends,
            consumer: consumer?,
        })
    };
    fields.finish(alone.and(parsed()))
}

fn misplaced<T>(fields: &mut Fields<'_>, field: &'static str, rule: &str) -> Option<T> {
    fields.refuse(field, Reason::InvalidCommand, rule.to_owned(), vec![])
}

/// A message of a `Consume` that is not a valid command.
#[derive(Debug)]
enum BadCommand {
    /// An invalid ack or nack. The client gets the same event as for one that failed.
    Settle {
        /// The lease as the client named it.
        lease: v1::ItemLease,
        /// The violations.
        invalid: Invalid,
    },
    /// Any other message. The client's intention is not clear, so the stream ends.
    Other(Invalid),
}

/// A message of a `Consume` after the first.
///
/// # Errors
/// [`BadCommand`]
fn parse_command(
    request: v1::ConsumeRequest,
    limits: &ValidationLimits,
) -> Result<ConsumeCommand, BadCommand> {
    use v1::consume_request::Command;
    let mut fields = Fields::new(limits);
    let (lease, parsed) = match request.command {
        Some(Command::Ack(lease)) => {
            let parsed = fields.leased(&lease, ["ack.id", "ack.lease_id"]).map(ConsumeCommand::Ack);
            (lease, parsed)
        }
        Some(Command::Nack(nack)) => {
            let lease = v1::ItemLease { id: nack.id.clone(), lease_id: nack.lease_id.clone() };
            (lease, fields.nack(nack, &NACK_OF_STREAM).map(ConsumeCommand::Nack))
        }
        Some(Command::Open(_)) | None => {
            let field = if request.command.is_some() { "open" } else { "command" };
            let rule = "is not allowed here: after the first message, send only acks and nacks";
            let refused = misplaced::<()>(&mut fields, field, rule);
            return Err(BadCommand::Other(fields.finish(refused).expect_err("it was refused")));
        }
    };
    fields.finish(parsed).map_err(|invalid| BadCommand::Settle { lease, invalid })
}

/// Ends a stream after its first error and drops what would follow.
fn until_error(
    events: impl Stream<Item = ConsumeResult> + Send + 'static,
) -> impl Stream<Item = ConsumeResult> + Send + 'static {
    stream::unfold(Some(events.boxed()), |events| async move {
        let mut events = events?;
        let event = events.next().await?;
        let rest = event.is_ok().then_some(events);
        Some((event, rest))
    })
}

fn batch(events: Vec<ConsumeEvent>, now: Moment) -> v1::ConsumeResponse {
    let batch = events.into_iter().map(|event| consume_event(event, now)).collect();
    v1::ConsumeResponse { batch, ..Default::default() }
}

fn consume_event(event: ConsumeEvent, now: Moment) -> v1::ConsumeResponse {
    use v1::consume_response::{Event, Extended, Lost};
    let event = match event {
        ConsumeEvent::Item(item) => Event::Item(reserved(item, now)),
        ConsumeEvent::Settled { lease, result } => {
            return settled(item_lease(&lease), result.map_err(failed));
        }
        ConsumeEvent::Extended { lease, valid_until } => Event::Extended(Extended {
            lease: Some(item_lease(&lease)),
            remaining: Some(duration(valid_until.since(now))),
        }),
        ConsumeEvent::Lost { lease } => Event::Lost(Lost { lease: Some(item_lease(&lease)) }),
    };
    v1::ConsumeResponse { event: Some(event), ..Default::default() }
}

/// The answer to an invalid ack or nack.
fn refusal(lease: v1::ItemLease, invalid: &Invalid) -> v1::ConsumeResponse {
    settled(lease, Err(status::invalid(invalid)))
}

/// The result of an ack or a nack.
fn settled(lease: v1::ItemLease, result: Result<Settled, Status>) -> v1::ConsumeResponse {
    use v1::consume_response::{Event, Settled, settled::Result as Sent};
    let ending = result.as_ref().ok().copied().and_then(super::lease::ending_of);
    let result = match result {
        Ok(settled) => Sent::Outcome(outcome(settled).into()),
        Err(status) => Sent::Error(status::as_message(&status)),
    };
    let settled = Settled { lease: Some(lease), result: Some(result), ending };
    v1::ConsumeResponse { event: Some(Event::Settled(settled)), ..Default::default() }
}

/// A lease that the client itself has named.
fn item_lease(lease: &Leased) -> v1::ItemLease {
    v1::ItemLease { id: lease.id.as_str().to_owned(), lease_id: lease.lease_id.expose() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::grpc::fields::testing::{refused, wire};
    use bytes::Bytes;

    use crate::queue::{ItemContent, Nack, Reserved};
    use crate::types::ids::{ItemId, LeaseId, QueueName};
    use crate::types::token::Token;
    use tonic::Code;
    use v1::consume_request::{Command, Open};

    const LEASE_ID: &str = "0123456789abcdef0123456789abcdef";
    const DAY: i64 = 86_400;

    fn lease_of(id: &str) -> v1::ItemLease {
        v1::ItemLease { id: id.to_owned(), lease_id: LEASE_ID.to_owned() }
    }

    fn nack_of(id: &str) -> v1::ItemNack {
        v1::ItemNack { id: id.to_owned(), lease_id: LEASE_ID.to_owned(), ..Default::default() }
    }

    fn leased_as(id: &str) -> Leased {
        Leased { id: ItemId::parse(id).unwrap(), lease_id: LeaseId::parse(LEASE_ID).unwrap() }
    }

    fn message(command: Command) -> v1::ConsumeRequest {
        v1::ConsumeRequest { command: Some(command), ..Default::default() }
    }

    #[test]
    fn only_the_first_message_opens_a_stream() {
        let limits = ValidationLimits::default();
        let opening = |open| message(Command::Open(open));
        let bare = v1::consume_request::Open { queue: "mail".to_owned(), ..Default::default() };
        let parsed = parse_open(opening(bare.clone()), &limits).unwrap();
        let queue = QueueName::parse("mail").unwrap();
        assert_eq!(
            parsed,
            ConsumeRequest {
                queue,
                max_in_flight: 1,
                lease_ttl: None,
                client_extends: false,
                consumer: None
            }
        );
        let wrong = v1::consume_request::Open {
            queue: String::new(),
            max_in_flight: Some(1_001),
            lease_ttl: wire(0, 1),
            client_extends: false,
            heartbeat_interval: None,
            ..Default::default()
        };
        let expected = [
            ("open.queue", Reason::InvalidName),
            ("open.max_in_flight", Reason::InvalidCount),
            ("open.lease_ttl", Reason::InvalidTtl),
        ];
        assert_eq!(refused(parse_open(opening(wrong), &limits)), expected);
        for first in [v1::ConsumeRequest::default(), message(Command::Ack(lease_of("i")))] {
            assert_eq!(refused(parse_open(first, &limits)), [("open", Reason::InvalidCommand)]);
        }
        for (later, field) in [(opening(bare), "open"), (v1::ConsumeRequest::default(), "command")] {
            let Err(BadCommand::Other(invalid)) = parse_command(later, &limits) else { panic!("{field}") };
            assert_eq!(refused::<()>(Err(invalid)), [(field, Reason::InvalidCommand)]);
        }
    }

    #[test]
    fn consume_commands_are_parsed() {
        let limits = ValidationLimits::default();
        let ack = parse_command(message(Command::Ack(lease_of("i"))), &limits).unwrap();
        assert_eq!(ack, ConsumeCommand::Ack(leased_as("i")));
        let given = v1::ItemNack {
            delay: wire(5, 0),
            reason: "broke\n".to_owned(),
            without_attempt: true,
            ..nack_of("i")
        };
        let nacked = parse_command(message(Command::Nack(given)), &limits).unwrap();
        let delay = Some(Duration::from_secs(5));
        let expected = Nack {
            lease: leased_as("i"),
            delay,
            reason: "broke\n".to_owned(),
            without_attempt: true,
            is_dead: false,
            details: None,
        };
        assert_eq!(nacked, ConsumeCommand::Nack(expected));

        let wrong = v1::ItemNack {
            delay: wire(7 * DAY, 1),
            reason: "x".repeat(1_025),
            lease_id: "secret?".to_owned(),
            ..nack_of("i")
        };
        let bad = parse_command(message(Command::Nack(wrong)), &limits).unwrap_err();
        assert!(!format!("{bad:?}").contains("secret"));
        let BadCommand::Settle { lease, invalid } = bad else { panic!("{bad:?}") };
        assert_eq!((lease.id.as_str(), lease.lease_id.as_str()), ("i", "secret?"));
        let expected = [
            ("nack.lease_id", Reason::InvalidLeaseId),
            ("nack.delay", Reason::InvalidDelay),
            ("nack.reason", Reason::TooLarge),
        ];
        assert_eq!(refused::<()>(Err(invalid)), expected);
        let wrong = v1::ItemLease { lease_id: String::new(), ..lease_of("") };
        let Err(BadCommand::Settle { invalid, .. }) = parse_command(message(Command::Ack(wrong)), &limits)
        else {
            panic!("an ack")
        };
        let expected = [("ack.id", Reason::InvalidItemId), ("ack.lease_id", Reason::InvalidLeaseId)];
        assert_eq!(refused::<()>(Err(invalid)), expected);
    }

    fn sent(command: Command) -> Result<v1::ConsumeRequest, Status> {
        Ok(v1::ConsumeRequest { command: Some(command), ..Default::default() })
    }

    fn ack(id: &str, lease_id: &str) -> Result<v1::ConsumeRequest, Status> {
        sent(Command::Ack(v1::ItemLease { id: id.to_owned(), lease_id: lease_id.to_owned() }))
    }

    fn acked(id: &str) -> ConsumeCommand {
        let lease_id = LeaseId::parse(LEASE_ID).unwrap();
        ConsumeCommand::Ack(Leased { id: ItemId::parse(id).unwrap(), lease_id })
    }

    fn messages_of(messages: Vec<Result<v1::ConsumeRequest, Status>>) -> Messages {
        stream::iter(messages).boxed()
    }

    #[tokio::test]
    async fn invalid_commands_do_not_end_the_stream() {
        let messages = vec![ack("a", LEASE_ID), ack("b", "none"), ack("", LEASE_ID), ack("c", LEASE_ID)];
        let (commands, refusals) = parse_commands(messages_of(messages), ValidationLimits::default(), false);
        assert_eq!(commands.collect::<Vec<_>>().await, [acked("a"), acked("c")]);
        let refused: Vec<ConsumeResult> = refusals.collect().await;
        assert_eq!(refused.len(), 2);
        assert!(refused.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn unreadable_message_ends_the_stream() {
        let open = || sent(Command::Open(Open::default()));
        let gone = || Err(Status::cancelled("the client has gone away"));
        for (bad, code) in [(open(), Code::InvalidArgument), (gone(), Code::Cancelled)] {
            let messages = vec![ack("a", LEASE_ID), bad, ack("c", LEASE_ID)];
            let (commands, mut refusals) =
                parse_commands(messages_of(messages), ValidationLimits::default(), false);
            assert_eq!(commands.collect::<Vec<_>>().await, [acked("a")]);
            assert_eq!(refusals.next().await.unwrap().unwrap_err().code(), code);
            assert!(refusals.next().await.is_none());
        }
    }

    /// A client that sends invalid commands and reads no answers must not fill the memory.
    #[tokio::test]
    async fn unread_refusals_block_further_commands() {
        let nonsense = stream::iter(std::iter::repeat_with(|| ack("", "")));
        let (mut commands, mut refusals) =
            parse_commands(nonsense.boxed(), ValidationLimits::default(), false);
        assert!(futures::poll!(commands.next()).is_pending());
        assert!(refusals.next().await.is_some());
        assert!(futures::poll!(commands.next()).is_pending());
    }

    #[tokio::test]
    async fn unread_refusals_block_the_rest_of_a_batch() {
        let nonsense = v1::ConsumeRequest { acks: vec![v1::ItemLease::default(); 128], ..Default::default() };
        let (mut commands, mut refusals) =
            parse_commands(messages_of(vec![Ok(nonsense)]), ValidationLimits::default(), true);
        assert!(futures::poll!(commands.next()).is_pending());
        assert!(std::iter::from_fn(|| refusals.try_recv().ok()).count() <= REFUSALS_MAX + 1);
    }

    #[tokio::test]
    async fn nothing_follows_an_error() {
        let lease = Leased { id: ItemId::parse("a").unwrap(), lease_id: LeaseId::parse(LEASE_ID).unwrap() };
        let event = || Ok(consume_event(ConsumeEvent::Lost { lease: lease.clone() }, Moment::ZERO));
        let events = stream::iter(vec![event(), event(), Err(Status::unavailable("over")), event()]);
        let events: Vec<ConsumeResult> = until_error(events).collect().await;
        assert_eq!(events.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false]);
    }

    #[test]
    fn debug_output_has_no_lease_id_or_payload() {
        let second = |s| Moment::from_start(Duration::from_secs(s));
        let item = Reserved {
            id: ItemId::parse("i").unwrap(),
            content: ItemContent { payload: Bytes::from_static(b"body"), ..ItemContent::default() },
            attempt: 1,
            put_unix_ms: 0,
            lease_id: LeaseId::parse(LEASE_ID).unwrap(),
            token: Token::new(7).unwrap(),
            ttl: Duration::from_secs(30),
            valid_until: second(100),
            expired_leases: 0,
        };
        let at = |now| reserved(item.clone(), now);
        assert_eq!((at(second(75)).remaining, at(second(101)).remaining), (wire(25, 0), wire(0, 0)));
        assert_eq!((at(second(75)).lease_id.as_str(), at(second(75)).fencing_token), (LEASE_ID, 7));
        let response = v1::ReserveResponse { items: vec![at(second(75))] };
        let nacks = v1::NackRequest { queue: "mail".to_owned(), items: vec![nack_of("i")] };
        let acks = message(Command::Ack(lease_of("i")));
        let lease = leased_as("i");
        let events = [
            ConsumeEvent::Settled { lease: lease.clone(), result: Ok(Settled::Done) },
            ConsumeEvent::Extended { lease: lease.clone(), valid_until: Moment::ZERO },
            ConsumeEvent::Lost { lease },
        ];
        let events = events.map(|event| consume_event(event, Moment::ZERO));
        for printed in
            [format!("{response:?}"), format!("{nacks:?}"), format!("{acks:?}"), format!("{events:?}")]
        {
            assert!(!printed.contains("0123456789") && !printed.contains("body"), "{printed}");
        }
    }
}
