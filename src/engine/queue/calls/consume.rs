//! `Consume`: sends items to a client as they become ready, and extends their leases for as long as
//! the client answers.
//!
//! A proxy answers pings for a client that hangs. So a client may extend its leases itself, at any
//! daemon. The stream then reads each item in place of extending it, to know which are in flight.
//!
//! When the stream ends, items that were leased for it but not sent are given back. Otherwise other
//! consumers would have to wait until the leases expire. Items that were sent stay leased: the
//! client may be working on them, and can ack them at another daemon.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::{mpsc, oneshot};
use futures::future::{self, BoxFuture, FusedFuture, OptionFuture};
use futures::stream::{self, BoxStream, FusedStream, FuturesUnordered};
use futures::{FutureExt, StreamExt, select_biased};

use super::consume_events::{Event, Events};
use crate::consensus::register::RegisterError;
use crate::extension;
use crate::queue::waiting::Wanted;
use crate::queue::{
    ConsumeCommand, ConsumeEvent, ConsumeRequest, Extended, ItemState, Leased, Nack, QueueError, Queues,
    Reserved, Settled,
};
use crate::runtime::liveness::{self, Liveness};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, LeaseId};
use crate::types::limits::CONSUME_COMMANDS_MAX;
use crate::types::token::Token;

/// How long an ack or a nack is tried. After that the client gets the error.
const SETTLE_FOR: Duration = Duration::from_secs(10);
/// The shortest delay of a suspect that must not meet another one.
const SUSPECT_DELAY_MIN: Duration = Duration::from_secs(1);
/// How long a stopping daemon keeps a stream open behind an item, so that the client can read it. A client with a
/// single daemon can't extend meanwhile, so this is also at most a tenth of the item's lease.
const READ_WITHIN: Duration = Duration::from_secs(2);

impl Queues {
    /// Sends items as they become ready, until the stream is dropped, and extends their leases for
    /// as long as the client answers pings. After the end of `commands` no more items are sent, and
    /// the stream ends with the answer to the last command. The leases of items that were not acked
    /// then run out.
    pub fn consume(
        &self,
        request: ConsumeRequest,
        liveness: Arc<dyn Liveness>,
        commands: BoxStream<'static, ConsumeCommand>,
    ) -> BoxStream<'static, Event> {
        self.start_consumer(request, liveness, commands).boxed()
    }

    /// Like [`Queues::consume`], but events that wait at the same time come together.
    pub fn consume_in_batches(
        &self,
        request: ConsumeRequest,
        liveness: Arc<dyn Liveness>,
        commands: BoxStream<'static, ConsumeCommand>,
    ) -> BoxStream<'static, Result<Vec<ConsumeEvent>, QueueError>> {
        self.start_consumer(request, liveness, commands).batches().boxed()
    }

    fn start_consumer(
        &self,
        request: ConsumeRequest,
        liveness: Arc<dyn Liveness>,
        commands: BoxStream<'static, ConsumeCommand>,
    ) -> Events {
        let queues = Arc::new(self.clone());
        // Room for each item in flight and the answer to its ack. If this is full, the client does
        // not read.
        let (events, receiver) = mpsc::channel(2 * request.max_in_flight);
        let (client, client_gone) = oneshot::channel();
        let stream = Events::new(queues.clone(), request.queue.clone(), receiver, client);
        let task = async move {
            let mut consumer = Consumer {
                queues,
                request,
                liveness,
                events,
                in_flight: BTreeMap::new(),
                work: FuturesUnordered::new(),
                expired: Vec::new(),
                has_expired: false,
                last_sent: None,
            };
            consumer.run(commands, client_gone).await;
        };
        self.shutdown.spawn(self.items.runtime(), task);
        stream
    }
}

/// The task behind one stream.
struct Consumer {
    queues: Arc<Queues>,
    request: ConsumeRequest,
    liveness: Arc<dyn Liveness>,
    events: mpsc::Sender<Event>,
    /// The items that the client has neither acked nor nacked.
    in_flight: BTreeMap<ItemId, ItemInFlight>,
    /// Acks, nacks and extensions that have not ended.
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Leases that have expired while there was no room to report them.
    expired: Vec<Leased>,
    /// A lease has expired, so the client may be hanging. It gets no more items until it answers a
    /// ping.
    has_expired: bool,
    /// The last item that was sent, and when the client will have read it.
    last_sent: Option<(ItemId, Moment)>,
}

/// An item that the client has.
struct ItemInFlight {
    lease_id: LeaseId,
    token: Token,
    ttl: Duration,
    /// If the client extends the lease, this is only an estimate.
    valid_until: Moment,
    /// When to extend or read the lease; [`Moment::FAR`] while that is running.
    next_extension: Moment,
    is_suspect: bool,
}

/// The result of an ack, a nack, an extension or a read.
enum Done {
    Settled(Leased, Result<Settled, QueueError>),
    Extended(Leased, Result<Extended, QueueError>),
    /// The time that the lease has left; `None` if it has ended.
    Read(Leased, Result<Option<Duration>, QueueError>),
}

/// Whether the stream continues.
enum Next {
    Continue,
    End,
}

impl Consumer {
    async fn run(
        &mut self,
        commands: BoxStream<'static, ConsumeCommand>,
        mut client_gone: oneshot::Receiver<()>,
    ) {
        let queues = self.queues.clone();
        let request = self.request.clone();
        let mut commands = commands.fuse();
        let mut reserving: Option<BoxFuture<'_, Result<Vec<Reserved>, QueueError>>> = None;
        let mut takes_commands = true;
        let shutdown = queues.clone();
        let mut stopping = std::pin::pin!(shutdown.shutdown.wait().fuse());
        // The timer may fire too early, but never too late: most timeouts move on with each item.
        let mut timer_at = self.next_timeout();
        let mut timer = queues.items.runtime().clock.sleep_until(timer_at).fuse();
        loop {
            if queues.shutdown.has_begun() {
                drop(reserving);
                return self.shut_down(commands).await;
            }
            if self.has_expired && request.client_extends {
                // An answer to a ping would prove nothing, and each further item would lose an attempt.
                takes_commands = false;
                reserving = None;
                self.in_flight.clear();
            }
            if !takes_commands && self.work.is_empty() {
                return;
            }
            if self.has_expired {
                reserving = None;
            }
            let free = request.max_in_flight.saturating_sub(self.in_flight.len());
            if takes_commands && free > 0 && reserving.is_none() && self.has_room() {
                let wanted = Wanted {
                    items: free,
                    lease_ttl: request.lease_ttl,
                    until: Moment::FAR,
                    consumer: request.consumer.clone(),
                };
                let items = queues.wait_for_items(&request.queue, wanted, Moment::FAR);
                let answer = std::mem::take(&mut self.has_expired).then(|| liveness::answer(&*self.liveness));
                reserving = Some(async { OptionFuture::from(answer).then(|_| items).await }.boxed());
            }
            self.report_expired();
            let has_room = self.has_room();
            let takes_more = self.takes_more();
            let next_timeout = self.next_timeout();
            if next_timeout < timer_at || timer.is_terminated() {
                (timer_at, timer) =
                    (next_timeout, queues.items.runtime().clock.sleep_until(next_timeout).fuse());
            }
            // A fixed order, because a simulation must give the same result each time.
            let step = select_biased! {
                _ = (&mut client_gone).fuse() => Next::End,
                () = stopping => Next::Continue,
                done = self.work.select_next_some() => self.on_done(done).await,
                command = next_if(takes_more, &mut commands) => match command.flatten() {
                    Some(command) => self.on_command(command),
                    None => {
                        takes_commands = false;
                        reserving = None;
                        Next::Continue
                    }
                },
                reserved = OptionFuture::from(reserving.as_mut()).map(wait_if_none).flatten() => {
                    reserving = None;
                    self.on_reserved(reserved).await
                }
                // The client reads again.
                _ = room(&mut self.events, !has_room).fuse() => Next::Continue,
                () = &mut timer => self.on_timeout(),
            };
            if let Next::End = step {
                return;
            }
        }
    }

    /// Takes commands until the client has read all items, answers them, and ends the stream
    /// (`docs/internals/design/queues.md#a-daemon-stops`).
    async fn shut_down(&mut self, mut commands: impl FusedStream<Item = ConsumeCommand> + Unpin) {
        mutant!(StopCutsStream, self.last_sent = None);
        while let Some((_, read_by)) =
            self.last_sent.as_ref().filter(|(id, _)| self.in_flight.contains_key(id))
            && !commands.is_terminated()
        {
            let mut is_read = self.queues.items.runtime().clock.sleep_until(*read_by).fuse();
            let takes_more = self.takes_more();
            let step = select_biased! {
                () = is_read => break,
                done = self.work.select_next_some() => self.on_done(done).await,
                command = next_if(takes_more, &mut commands) => {
                    command.flatten().map_or(Next::Continue, |command| self.on_command(command))
                }
            };
            if let Next::End = step {
                return;
            }
        }
        while let Some(done) = self.work.next().await {
            if let Next::End = self.on_done(done).await {
                return;
            }
        }
        self.send_last(Err(QueueError::ShuttingDown));
    }

    /// Whether to read further commands. An extension and an ack for each item always have room. A client that sends
    /// more has to wait, or it could fill the daemon's memory.
    fn takes_more(&self) -> bool {
        self.work.len() < 2 * self.request.max_in_flight + CONSUME_COMMANDS_MAX
    }

    /// Whether there is room for another event. If not, the client has stopped reading.
    fn has_room(&mut self) -> bool {
        let ready = future::poll_fn(|context| self.events.poll_ready(context)).now_or_never();
        matches!(ready, Some(Ok(())))
    }

    /// Sends an event. If the client does not read, this waits for room until the daemon shuts
    /// down.
    async fn send(&mut self, event: ConsumeEvent) -> Next {
        let queues = self.queues.clone();
        let mut room = future::poll_fn(|context| self.events.poll_ready(context)).fuse();
        let room = select_biased! {
            room = room => Some(room),
            () = queues.shutdown.wait().fuse() => None,
        };
        match room {
            Some(Ok(())) if self.events.start_send(Ok(event)).is_ok() => Next::Continue,
            Some(_) => Next::End,
            None => {
                self.send_last(Err(QueueError::ShuttingDown));
                Next::End
            }
        }
    }

    /// Sends the last event, even if the channel is full.
    fn send_last(&mut self, event: Event) {
        // Each clone of the sender adds room to the channel, so this fails only if the client is
        // gone.
        let _ = self.events.clone().try_send(event);
    }

    /// When the next lease has to be extended, or expires.
    fn next_timeout(&self) -> Moment {
        let moments = self.in_flight.values().map(|item| {
            if self.request.client_extends {
                item.next_extension
            } else {
                item.next_extension.min(item.valid_until)
            }
        });
        moments.min().unwrap_or(Moment::FAR)
    }

    async fn on_reserved(&mut self, reserved: Result<Vec<Reserved>, QueueError>) -> Next {
        let items = match reserved {
            Ok(items) => items,
            Err(QueueError::ShuttingDown) => return Next::Continue,
            Err(error) => {
                self.send_last(Err(error));
                return Next::End;
            }
        };
        let mut items = items.into_iter();
        while let Some(item) = items.next() {
            if self.would_meet_suspect(&item) {
                self.postpone(item);
                continue;
            }
            let in_flight = ItemInFlight {
                is_suspect: item.is_suspect(),
                lease_id: item.lease_id,
                token: item.token,
                ttl: item.ttl,
                valid_until: item.valid_until,
                next_extension: extension::next_time(self.queues.items.runtime(), item.ttl),
            };
            let lease = Leased { id: item.id.clone(), lease_id: item.lease_id };
            self.last_sent =
                Some((item.id.clone(), self.queues.items.now() + READ_WITHIN.min(item.ttl / 10)));
            // The item may come back before the stream has noticed that its last lease has ended.
            let mut next = match self.in_flight.insert(item.id.clone(), in_flight) {
                Some(last) => {
                    self.send(ConsumeEvent::Lost {
                        lease: Leased { lease_id: last.lease_id, ..lease.clone() },
                    })
                    .await
                }
                None => Next::Continue,
            };
            if let Next::Continue = next {
                next = self.send(ConsumeEvent::Item(item)).await;
            }
            if let Next::End = next {
                // The client has received neither this item nor the following ones.
                let rest = items.map(|item| Leased { id: item.id, lease_id: item.lease_id });
                for Leased { id, lease_id } in std::iter::once(lease).chain(rest) {
                    self.queues.returns.give_back(&self.request.queue, &id, lease_id);
                }
                return Next::End;
            }
        }
        Next::Continue
    }

    /// A stream has at most one suspect in flight. Otherwise an item that crashes its consumer would use up the attempts
    /// of those beside it (`docs/internals/design/queues.md#items-that-crash-their-consumer`).
    fn would_meet_suspect(&self, item: &Reserved) -> bool {
        mutant!(SuspectsMeet, return false);
        item.is_suspect() && self.in_flight.iter().any(|(id, other)| other.is_suspect && *id != item.id)
    }

    fn postpone(&self, Reserved { id, lease_id, ttl, .. }: Reserved) {
        let queues = self.queues.clone();
        let queue = self.request.queue.clone();
        let delay =
            SUSPECT_DELAY_MIN + queues.items.runtime().entropy.jitter(ttl.saturating_sub(SUSPECT_DELAY_MIN));
        let lease = Leased { id: id.clone(), lease_id };
        let free_permit = async move {
            let deadline = queues.items.deadline();
            if let Ok(options) = queues.options.or_default(&queue, deadline).await {
                queues.limiter.free(&queue, &lease, &options, deadline).await;
            }
        };
        self.queues.returns.postpone(&self.request.queue, &id, lease_id, delay, free_permit);
    }

    fn on_command(&mut self, command: ConsumeCommand) -> Next {
        match command {
            ConsumeCommand::Ack(lease) => self.settle(lease, None),
            ConsumeCommand::Nack(nack) => self.settle(nack.lease.clone(), Some(nack)),
            ConsumeCommand::Batch(commands) => {
                for command in commands {
                    self.on_command(command);
                }
            }
        }
        Next::Continue
    }

    /// Starts the nack, or an ack if there is none.
    fn settle(&mut self, lease: Leased, nack: Option<Nack>) {
        let queues = self.queues.clone();
        let queue = self.request.queue.clone();
        if self.in_flight.get(&lease.id).is_some_and(|item| item.lease_id == lease.lease_id) {
            self.in_flight.remove(&lease.id);
        }
        let deadline = self.queues.items.now() + SETTLE_FOR;
        let settle = async move {
            let result = match nack {
                None => queues.ack_one(&queue, &lease, deadline).await,
                Some(nack) => queues.nack_one(&queue, nack, deadline).await,
            };
            Done::Settled(lease, result)
        };
        self.work.push(settle.boxed());
    }

    async fn on_done(&mut self, done: Done) -> Next {
        match done {
            Done::Settled(lease, result) => self.send(ConsumeEvent::Settled { lease, result }).await,
            Done::Read(lease, left) => self.on_read(lease, left).await,
            Done::Extended(lease, result) => {
                let Some(item) = self.in_flight.get_mut(&lease.id) else { return Next::Continue };
                if item.lease_id != lease.lease_id {
                    return Next::Continue;
                }
                match result {
                    Ok(Extended::Until { ttl, valid_until }) => {
                        let event = ConsumeEvent::Extended { lease: lease.clone(), valid_until };
                        let is_told = self.events.try_send(Ok(event)).is_ok();
                        item.next_extension = extension::next_time(self.queues.items.runtime(), ttl);
                        // A client that does not read misses this event, and gives the item up when
                        // the time is over that it knows of. Then the item is no longer in flight.
                        if is_told {
                            item.valid_until = valid_until;
                        }
                        Next::Continue
                    }
                    Ok(Extended::Lost(_)) => {
                        self.in_flight.remove(&lease.id);
                        self.send(ConsumeEvent::Lost { lease }).await
                    }
                    Err(error) => {
                        tracing::debug!(queue = %self.request.queue, %error, "could not extend the lease of an item; will retry");
                        item.next_extension = extension::retry_time(self.queues.items.runtime());
                        Next::Continue
                    }
                }
            }
        }
    }

    async fn on_read(&mut self, lease: Leased, left: Result<Option<Duration>, QueueError>) -> Next {
        let runtime = self.queues.items.runtime();
        let now = self.queues.items.now();
        let item = self.in_flight.get_mut(&lease.id).filter(|item| item.lease_id == lease.lease_id);
        let Some(item) = item else { return Next::Continue };
        match left {
            Ok(Some(left)) if !left.is_zero() => {
                item.valid_until = now + left;
                item.next_extension = extension::next_time(runtime, item.ttl).min(item.valid_until);
            }
            Ok(None) if now < item.valid_until => {
                self.in_flight.remove(&lease.id);
                return self.send(ConsumeEvent::Lost { lease }).await;
            }
            Ok(_) => {
                self.queues.items.meter().leases.expired.inc();
                self.has_expired = true;
            }
            // The client's daemon may still have a quorum, so the lease does not count as lost.
            Err(_) => item.next_extension = extension::retry_time(runtime),
        }
        Next::Continue
    }

    /// Reads the items that are due, whose leases the client extends.
    fn read_due_items(&mut self) {
        let now = self.queues.items.now();
        for (id, item) in self.in_flight.iter_mut().filter(|(_, item)| item.next_extension <= now) {
            // An extension through this daemon shows the same, without the payload. The next one may come a little late.
            let shown_for = extension::interval(item.ttl) * 11 / 10;
            if let Some(until) = self.queues.leases.running_until(item.lease_id)
                && let Some(age) = item.ttl.checked_sub(until.since(now)).filter(|age| *age < shown_for)
            {
                (item.valid_until, item.next_extension) = (until, now + (shown_for - age));
                continue;
            }
            item.next_extension = Moment::FAR;
            let queues = self.queues.clone();
            let queue = self.request.queue.clone();
            let token = item.token;
            let lease = Leased { id: id.clone(), lease_id: item.lease_id };
            let deadline = now + extension::interval(item.ttl);
            let read = async move {
                let left = match queues.get_item(&queue, &lease.id, deadline).await {
                    Ok(item) if item.state == ItemState::Leased && item.token == token => Ok(item.remaining),
                    Ok(_) | Err(QueueError::NoSuchItem { .. }) => Ok(None),
                    Err(error) => Err(error),
                };
                Done::Read(lease, left)
            };
            self.work.push(read.boxed());
        }
    }

    /// Tells the client which leases have expired, as soon as it reads.
    fn report_expired(&mut self) {
        while !self.expired.is_empty() && self.has_room() {
            let lease = self.expired.remove(0);
            let _ = self.events.try_send(Ok(ConsumeEvent::Lost { lease }));
        }
    }

    /// Extends the leases that are due, and removes the items whose leases have expired.
    fn on_timeout(&mut self) -> Next {
        if self.request.client_extends {
            self.read_due_items();
            return Next::Continue;
        }
        let now = self.queues.items.now();
        let expired: Vec<ItemId> = self
            .in_flight
            .iter()
            .filter(|(_, item)| item.valid_until <= now)
            .map(|(id, _)| id.clone())
            .collect();
        for id in expired {
            let Some(item) = self.in_flight.remove(&id) else { continue };
            self.queues.items.meter().leases.expired.inc();
            self.has_expired = true;
            self.expired.push(Leased { id, lease_id: item.lease_id });
        }
        // The leases of a client that has stopped reading have to run out.
        let has_room = self.has_room();
        for (id, item) in self.in_flight.iter_mut().filter(|(_, item)| item.next_extension <= now) {
            if !has_room {
                item.next_extension = extension::retry_time(self.queues.items.runtime());
                continue;
            }
            item.next_extension = Moment::FAR;
            let queues = self.queues.clone();
            let queue = self.request.queue.clone();
            let lease = Leased { id: id.clone(), lease_id: item.lease_id };
            let deadline = item.valid_until;
            let ttl = self.request.lease_ttl;
            let client = self.liveness.clone();
            let extend = async move {
                let result = if extension::is_wanted(queues.items.runtime(), now, &*client, deadline).await {
                    queues.extend_one(&queue, &lease, ttl, None, deadline).await
                } else {
                    Err(RegisterError::DeadlineExceeded { waited: deadline.since(now) }.into())
                };
                Done::Extended(lease, result)
            };
            self.work.push(extend.boxed());
        }
        Next::Continue
    }
}

/// Completes when there is room for another event, if the caller waits for that.
async fn room(events: &mut mpsc::Sender<Event>, waits: bool) {
    if waits {
        // An error means that the client is gone, which the caller learns otherwise.
        drop(future::poll_fn(|context| events.poll_ready(context)).await);
    } else {
        future::pending().await
    }
}

/// Never completes for `None`.
async fn wait_if_none<T>(value: Option<T>) -> T {
    match value {
        Some(value) => value,
        None => future::pending().await,
    }
}

/// The next command. Unless it `is_wanted`, `select` leaves this branch out.
fn next_if<S: FusedStream + Unpin>(is_wanted: bool, commands: &mut S) -> OptionFuture<stream::Next<'_, S>> {
    is_wanted.then(|| commands.next()).into()
}
