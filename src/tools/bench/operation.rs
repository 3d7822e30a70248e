//! The operations of a load test.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::ValueEnum;
use futures::channel::mpsc;
use majorityd_client::proto::v1;
use majorityd_client::proto::v1::acquire_response::Outcome as Acquired;
use majorityd_client::proto::v1::consume_request::{self, Command};
use majorityd_client::proto::v1::consume_response::{Event, settled};
use majorityd_client::proto::v1::kv_service_client::KvServiceClient;
use majorityd_client::proto::v1::lock_service_client::LockServiceClient;
use majorityd_client::proto::v1::new_item::Content as Payload;
use majorityd_client::proto::v1::put_response::result::Outcome as Put;
use majorityd_client::proto::v1::queue_service_client::QueueServiceClient;
use majorityd_client::proto::v1::set_request::{Content, Precondition};
use majorityd_client::proto::v1::settle_result::Result as Settled;
use majorityd_client::reason::Reason;
use majorityd_client::{CALL_TIMEOUT, Connection, Session, request, to_proto};
use majorityd_command::failure::{Failed, reason, reason_name};
use majorityd_engine::types::limits;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::generator::Work;
use super::generator::jobs::QueueClient;

/// The operation to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Operation {
    Locks,
    Get,
    Set,
    Cas,
    Increment,
    Queue,
    Consume,
    Jobs,
    Drain,
    Ping,
}

impl Operation {
    pub(super) fn is_on_queues(self) -> bool {
        matches!(self, Self::Queue | Self::Consume | Self::Jobs | Self::Drain)
    }
}

/// How long a caller waits for a lock or an item.
const WAIT: Duration = Duration::from_secs(30);
/// How long a caller waits for an item of a backlog.
const BACKLOG_WAIT: Duration = Duration::from_secs(5);
/// The most bytes of payloads in one put of a backlog.
const BACKLOG_PUT_BYTES: usize = 1 << 20;
/// The length of a lease. Short, so that locks are free again soon after a load test was killed.
const LEASE: Duration = Duration::from_secs(30);
/// The most items that the API lets a stream have in flight.
const IN_FLIGHT_MAX: usize = 1_000;
/// The TTL of keys, so that they disappear even if the load test is killed.
const KEY_TTL: Duration = Duration::from_secs(600);

/// The names and values that the callers use.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) prefix: String,
    pub(super) names: u64,
    pub(super) callers: u64,
    pub(super) payload: Bytes,
    /// The number of items to put into each queue before the test.
    pub(super) backlog: usize,
}

impl Target {
    fn name(&self, number: u64) -> String {
        format!("{}{}", self.prefix, number % self.names)
    }
}

/// Writes the keys and items that the operation reads.
pub(super) async fn prepare(
    operation: Operation,
    target: &Target,
    channel: &Connection,
) -> Result<(), Failed> {
    let mut keys = KvServiceClient::new(channel.clone());
    if matches!(operation, Operation::Get | Operation::Cas) {
        for number in 0..target.names {
            let message = set(target.name(number), &target.payload, None);
            keys.set(request(message, CALL_TIMEOUT)).await?;
        }
    }
    if operation == Operation::Drain {
        for number in 0..target.names {
            put_backlog(target, target.name(number), QueueServiceClient::new(channel.clone())).await?;
        }
    }
    Ok(())
}

async fn put_backlog(
    target: &Target,
    queue: String,
    mut queues: QueueServiceClient<Connection>,
) -> Result<(), Status> {
    let at_once = (BACKLOG_PUT_BYTES / target.payload.len().max(1)).clamp(1, limits::BATCH_ITEMS_MAX);
    for done in (0..target.backlog).step_by(at_once) {
        let items = vec![new_item(target.payload.clone()); at_once.min(target.backlog - done)];
        let put = queues.put(request(v1::PutRequest { queue: queue.clone(), items }, WAIT)).await?;
        all_put(put.into_inner()).map_err(Status::unavailable)?;
    }
    Ok(())
}

fn new_item(payload: Bytes) -> v1::NewItem {
    v1::NewItem { content: Some(Payload::Payload(payload)), ..Default::default() }
}

fn all_put(answer: v1::PutResponse) -> Result<(), String> {
    answer.results.into_iter().try_for_each(|result| match result.outcome {
        Some(Put::Error(error)) => Err(error.message),
        Some(_) => Ok(()),
        None => Err("the answer has no result for the item".to_owned()),
    })
}

/// Deletes the queues and the items left in them. Locks are already released, and keys expire.
pub(super) async fn clean_up(operation: Operation, target: &Target, channel: &Connection) {
    if !operation.is_on_queues() {
        return;
    }
    let mut queues = QueueServiceClient::new(channel.clone());
    for number in 0..target.names {
        let queue = target.name(number);
        let message = v1::DeleteQueueRequest { queue: queue.clone(), ..Default::default() };
        if let Err(status) = queues.delete_queue(request(message, WAIT)).await
            && reason(&status) != Some(Reason::NoSuchQueue)
        {
            eprintln!("majorityd: can't delete the queue {queue:?}: {}", why(status));
        }
    }
}

fn set(key: String, value: &Bytes, version: Option<u64>) -> v1::SetRequest {
    v1::SetRequest {
        key,
        content: Some(Content::Value(value.clone())),
        ttl: Some(to_proto(KEY_TTL)),
        precondition: version.map(Precondition::Version),
        ..Default::default()
    }
}

/// One of the concurrent callers.
#[derive(Clone)]
pub(super) struct Caller {
    operation: Operation,
    target: Target,
    /// The number of the next name to use. Each caller starts at its own number and advances by the
    /// number of callers, so two callers share a name only if there are fewer names than callers.
    next: u64,
    locks: LockServiceClient<Connection>,
    keys: KvServiceClient<Connection>,
    queues: QueueServiceClient<Connection>,
    producer: QueueServiceClient<Connection>,
    health: HealthClient<Connection>,
    consumer: SharedConsumer,
    /// Carries the calls for locks and queues, if there is one.
    session: Option<Session>,
}

impl Caller {
    pub(super) fn new(
        operation: Operation,
        number: u64,
        target: &Target,
        channel: Connection,
        session: Option<Session>,
        consumer: SharedConsumer,
    ) -> Self {
        Self {
            operation,
            target: target.clone(),
            next: number,
            locks: LockServiceClient::new(channel.clone()),
            keys: KvServiceClient::new(channel.clone()),
            queues: QueueServiceClient::new(channel.clone()),
            producer: QueueServiceClient::new(channel.clone()),
            health: HealthClient::new(channel),
            consumer,
            session,
        }
    }

    /// Sends its puts over this connection, unless it has a session.
    pub(super) fn putting_over(self, channel: Connection) -> Self {
        Self { producer: QueueServiceClient::new(channel), ..self }
    }

    fn next_name(&mut self) -> String {
        let name = self.target.name(self.next);
        self.next = self.next.wrapping_add(self.target.callers);
        name
    }

    async fn lock(&mut self) -> Result<(), String> {
        let name = self.next_name();
        let message = v1::AcquireRequest {
            name: name.clone(),
            ttl: Some(to_proto(LEASE)),
            wait_timeout: Some(to_proto(WAIT)),
            ..Default::default()
        };
        let acquired = match &self.session {
            Some(session) => session.acquire(message, WAIT + CALL_TIMEOUT).await,
            None => self.locks.acquire(waiting(message)).await.map(Response::into_inner),
        };
        let acquired = acquired.map_err(why)?;
        let Some(Acquired::Lease(lease)) = acquired.outcome else {
            return Err("timed out waiting for the lock".to_owned());
        };
        let message = v1::ReleaseRequest { name, lease_id: lease.lease_id };
        let released = match &self.session {
            Some(session) => session.release(message, CALL_TIMEOUT).await,
            None => self.locks.release(request(message, CALL_TIMEOUT)).await.map(Response::into_inner),
        };
        if released.map_err(why)?.released() { Ok(()) } else { Err("the lock was lost".to_owned()) }
    }

    async fn get(&mut self) -> Result<(), String> {
        let key = self.next_name();
        let got = self.keys.get(request(v1::GetRequest { key }, CALL_TIMEOUT)).await.map_err(why)?;
        got.into_inner().key_value.map(drop).ok_or_else(|| "the key has no value".to_owned())
    }

    async fn set(&mut self) -> Result<(), String> {
        let message = set(self.next_name(), &self.target.payload, None);
        self.keys.set(request(message, CALL_TIMEOUT)).await.map(drop).map_err(why)
    }

    async fn compare_and_set(&mut self) -> Result<(), String> {
        let key = self.next_name();
        loop {
            let message = v1::GetRequest { key: key.clone() };
            let got = self.keys.get(request(message, CALL_TIMEOUT)).await.map_err(why)?;
            let version = got.into_inner().key_value.map(|found| found.version);
            let message = set(key.clone(), &self.target.payload, version);
            match self.keys.set(request(message, CALL_TIMEOUT)).await {
                Ok(_) => return Ok(()),
                Err(status) if reason(&status) == Some(Reason::PreconditionFailed) => {}
                Err(status) => return Err(why(status)),
            }
        }
    }

    async fn increment(&mut self) -> Result<(), String> {
        let key = self.next_name();
        let message = v1::IncrementRequest { key, ttl: Some(to_proto(KEY_TTL)), ..Default::default() };
        self.keys.increment(request(message, CALL_TIMEOUT)).await.map(drop).map_err(why)
    }

    async fn put_into(&mut self, queue: &str, payload: Bytes) -> Result<(), String> {
        let message = v1::PutRequest { queue: queue.to_owned(), items: vec![new_item(payload)] };
        let put = match &self.session {
            Some(session) => session.put(message, CALL_TIMEOUT).await,
            None => self.producer.put(request(message, CALL_TIMEOUT)).await.map(Response::into_inner),
        };
        all_put(put.map_err(why)?)
    }

    /// Puts an item, then reserves and acks any item of the queue. Each caller puts as many as it
    /// takes.
    async fn put_and_ack(&mut self) -> Result<(), String> {
        let queue = self.next_name();
        self.put_into(&queue, self.target.payload.clone()).await?;
        let has_item = self.reserve_and_ack(queue, WAIT, |_| ()).await?;
        has_item.then_some(()).ok_or_else(|| "timed out waiting for an item".to_owned())
    }

    async fn drain(&mut self) -> Result<(), String> {
        let queue = self.next_name();
        let has_item = self.reserve_and_ack(queue, BACKLOG_WAIT, |_| ()).await?;
        has_item.then_some(()).ok_or_else(|| "no item is left: raise --backlog".to_owned())
    }

    /// Returns `false` if no item came within the `wait`.
    async fn reserve_and_ack(
        &mut self,
        queue: String,
        wait: Duration,
        delivered: impl FnOnce(&[u8]),
    ) -> Result<bool, String> {
        let message = v1::ReserveRequest {
            queue: queue.clone(),
            lease_ttl: Some(to_proto(LEASE)),
            wait_timeout: Some(to_proto(wait)),
            ..Default::default()
        };
        let reserved = match &self.session {
            Some(session) => session.reserve(message, WAIT + CALL_TIMEOUT).await,
            None => self.queues.reserve(waiting(message)).await.map(Response::into_inner),
        };
        let Some(item) = reserved.map_err(why)?.items.into_iter().next() else { return Ok(false) };
        delivered(&item.payload);
        let leases = vec![v1::ItemLease { id: item.id, lease_id: item.lease_id }];
        let message = v1::AckRequest { queue, leases };
        let acked = match &self.session {
            Some(session) => session.ack(message, CALL_TIMEOUT).await,
            None => self.queues.ack(request(message, CALL_TIMEOUT)).await.map(Response::into_inner),
        };
        match acked.map_err(why)?.results.into_iter().next().and_then(|result| result.result) {
            Some(Settled::Outcome(outcome)) if outcome == i32::from(v1::LeaseOutcome::Ok) => Ok(true),
            Some(Settled::Error(error)) => Err(error.message),
            _ => Err("the lease was lost".to_owned()),
        }
    }

    /// The same over a `Consume` stream, which is opened at the first call.
    async fn put_and_consume(&mut self) -> Result<(), String> {
        let queue = self.target.name(self.next);
        self.put_into(&queue, self.target.payload.clone()).await?;
        let mut stream = self.consumer.0.lock().await;
        let consumer = match &mut *stream {
            Some(consumer) => consumer,
            None => stream.insert(Consumer::open(&mut self.queues, queue, self.consumer.callers()).await?),
        };
        let done = consumer.take_and_ack().await;
        if done.is_err() {
            *stream = None;
        }
        done
    }

    async fn ping(&mut self) -> Result<(), String> {
        let request = request(HealthCheckRequest::default(), CALL_TIMEOUT);
        self.health.check(request).await.map(drop).map_err(why)
    }
}

impl Work for Caller {
    async fn once(&mut self) -> Result<(), String> {
        match self.operation {
            Operation::Locks => self.lock().await,
            Operation::Get => self.get().await,
            Operation::Set => self.set().await,
            Operation::Cas => self.compare_and_set().await,
            Operation::Increment => self.increment().await,
            Operation::Queue => self.put_and_ack().await,
            Operation::Consume => self.put_and_consume().await,
            Operation::Jobs => unreachable!("its callers are clients of a queue"),
            Operation::Drain => self.drain().await,
            Operation::Ping => self.ping().await,
        }
    }

    /// Another stream may have taken the item of this caller's last put.
    fn needs_others(&self) -> bool {
        self.operation == Operation::Consume
    }
}

impl QueueClient for Caller {
    async fn put(&mut self, payload: Vec<u8>) -> Result<(), String> {
        self.put_into(&self.target.name(self.next), payload.into()).await
    }

    async fn work(&mut self, delivered: impl FnOnce(&[u8]) + Send) -> Result<bool, String> {
        self.reserve_and_ack(self.target.name(self.next), WAIT, delivered).await
    }
}

/// The stream of one caller, or of several that take turns reading it.
#[derive(Clone, Default)]
pub(super) struct SharedConsumer(Arc<Mutex<Option<Consumer>>>);

impl SharedConsumer {
    fn callers(&self) -> usize {
        Arc::strong_count(&self.0)
    }
}

/// A stream of items, with one in flight for each caller.
struct Consumer {
    commands: mpsc::UnboundedSender<v1::ConsumeRequest>,
    events: Streaming<v1::ConsumeResponse>,
}

impl Consumer {
    async fn open(
        queues: &mut QueueServiceClient<Connection>,
        queue: String,
        callers: usize,
    ) -> Result<Self, String> {
        let (commands, sent) = mpsc::unbounded();
        let max_in_flight = i32::try_from(callers.min(IN_FLIGHT_MAX)).ok();
        let open = consume_request::Open {
            queue,
            lease_ttl: Some(to_proto(LEASE)),
            max_in_flight,
            client_extends: false,
            heartbeat_interval: None,
            ..Default::default()
        };
        let opened = Self::send(&commands, Command::Open(open));
        let events = queues.consume(sent).await.map_err(why)?.into_inner();
        opened.map(|()| Self { commands, events })
    }

    fn send(commands: &mpsc::UnboundedSender<v1::ConsumeRequest>, command: Command) -> Result<(), String> {
        let message = v1::ConsumeRequest { command: Some(command), ..Default::default() };
        commands.unbounded_send(message).map_err(|_| "the stream ended".to_owned())
    }

    async fn take_and_ack(&mut self) -> Result<(), String> {
        loop {
            let event = self.events.message().await.map_err(why)?.ok_or("the stream ended")?.event;
            match event {
                Some(Event::Item(item)) => {
                    let lease = v1::ItemLease { id: item.id, lease_id: item.lease_id };
                    Self::send(&self.commands, Command::Ack(lease))?;
                }
                Some(Event::Settled(settled)) => {
                    return match settled.result {
                        Some(settled::Result::Outcome(outcome))
                            if outcome == i32::from(v1::LeaseOutcome::Ok) =>
                        {
                            Ok(())
                        }
                        Some(settled::Result::Error(error)) => Err(error.message),
                        _ => Err("the lease was lost".to_owned()),
                    };
                }
                Some(Event::Lost(_)) => return Err("the lease was lost".to_owned()),
                // `None` is an event of a newer version of the API.
                Some(Event::Extended(_)) | None => {}
            }
        }
    }
}

/// A request that may wait for a lock or an item: its deadline covers the wait.
fn waiting<T>(message: T) -> Request<T> {
    request(message, WAIT + CALL_TIMEOUT)
}

/// The text under which a failure is counted. It leaves out the message, which may contain a name.
fn why(status: Status) -> String {
    match reason_name(&status) {
        Some(reason) => format!("{:?} ({reason})", status.code()),
        None => format!("{:?}: {}", status.code(), status.message()),
    }
}
