//! [`ItemStream`]: the `Consume` stream that delivers items, and the pauses before it is opened
//! again.

use std::collections::VecDeque;
use std::future::pending;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::{Status, Streaming};

use super::commands::Commands;
use super::job::Job;
use super::options::Settlement;
use crate::call::{CALL_TIMEOUT, before};
use crate::daemons::Daemons;
use crate::proto::v1;
use crate::proto::v1::consume_request::{Command, Open};
use crate::proto::v1::consume_response::Event;
use crate::runtime::{Moment, Runtime};

/// The state of the stream.
pub(super) enum ItemStream {
    /// To be opened at this moment.
    Paused { open_at: Moment },
    /// Waiting for the daemon to accept the stream. It may already have leased items for it, so a
    /// stream that is no longer wanted is closed only after that.
    Opening { opening: BoxFuture<'static, Result<OpenStream, Status>>, is_wanted: bool },
    /// Delivering items.
    Open(Box<OpenStream>),
    /// Ended. It stays closed unless the worker replaces it.
    Closed,
}

pub(super) struct OpenStream {
    /// `None` after this side has closed the stream. The daemon then delivers no more items.
    commands: Option<Commands>,
    events: Streaming<v1::ConsumeResponse>,
    /// The rest of the last batch.
    unread: VecDeque<v1::ConsumeResponse>,
}

/// An event of the stream.
#[allow(clippy::large_enum_variant, reason = "it is handled at once, never stored")]
pub(super) enum StreamEvent {
    /// It is time to open the stream.
    Due,
    Opened,
    Received(Event),
    /// The stream broke, or the daemon ended it.
    Broken(Status),
}

impl ItemStream {
    /// Opens a stream at the current daemon.
    pub(super) fn open(runtime: &Runtime, daemons: &Daemons, open: Open) -> Self {
        let (commands, requests) = Commands::new(open);
        let mut queues = daemons.queues();
        let runtime = runtime.clone();
        let opening = async move {
            // The time limit is for the start of the answer. The stream itself has none.
            let limit = runtime.clock.now() + CALL_TIMEOUT;
            let (headers, mut events, _) =
                before(&runtime, limit, queues.consume(requests)).await?.into_parts();
            // The transport reports the error page of a proxy only when it is read.
            if !headers
                .get("content-type")
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
            {
                before(&runtime, limit, events.message()).await?;
                return Err(Status::unavailable("the answer is not from a daemon"));
            }
            Ok(OpenStream { commands: Some(commands), events, unread: VecDeque::new() })
        };
        Self::Opening { opening: opening.boxed(), is_wanted: true }
    }

    /// Waits for the next event. Dropping the returned future loses nothing.
    pub(super) async fn next(&mut self, runtime: &Runtime) -> StreamEvent {
        let broken = match self {
            Self::Paused { open_at } => {
                runtime.clock.sleep_until(*open_at).await;
                return StreamEvent::Due;
            }
            Self::Opening { opening, is_wanted } => match opening.await {
                Ok(mut stream) => {
                    stream.commands = stream.commands.filter(|_| *is_wanted);
                    *self = Self::Open(Box::new(stream));
                    return StreamEvent::Opened;
                }
                Err(status) => status,
            },
            Self::Open(stream) => match stream.next().await {
                Ok(event) => return StreamEvent::Received(event),
                Err(status) => status,
            },
            Self::Closed => return pending().await,
        };
        *self = Self::Closed;
        StreamEvent::Broken(broken)
    }

    /// Tells the daemon to deliver no more items. Items that were already sent may still arrive.
    pub(super) fn close(&mut self) {
        match self {
            Self::Open(stream) => stream.commands = None,
            Self::Opening { is_wanted, .. } => *is_wanted = false,
            Self::Paused { .. } | Self::Closed => *self = Self::Closed,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// Whether this side has closed the stream and the daemon has not ended it yet.
    pub(super) fn is_closing(&self) -> bool {
        match self {
            Self::Opening { is_wanted, .. } => !is_wanted,
            Self::Open(stream) => stream.commands.is_none(),
            Self::Paused { .. } | Self::Closed => false,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }

    /// Sends an ack or nack. Returns false if it has to be sent in a call.
    pub(super) fn send(&mut self, job: &Job, settlement: &Settlement) -> bool {
        let Self::Open(stream) = self else { return false };
        let Some(commands) = &mut stream.commands else { return false };
        let command = match settlement {
            Settlement::Ack => Command::Ack(job.item_lease()),
            Settlement::Nack(refused) => Command::Nack(job.nack(refused, false)),
            Settlement::Return(refused) => Command::Nack(job.nack(refused, true)),
            Settlement::Expire => return false,
        };
        commands.send(command)
    }
}

impl OpenStream {
    async fn next(&mut self) -> Result<Event, Status> {
        loop {
            let message = match self.unread.pop_front() {
                Some(message) => Some(message),
                None => self.events.message().await?,
            };
            let message = message.ok_or_else(|| Status::unavailable("the daemon ended the stream"))?;
            self.unread.extend(message.batch);
            // Heartbeats have no event, and a newer daemon may send events that this version does not know.
            if let Some(event) = message.event {
                return Ok(event);
            }
        }
    }
}
