//! [`Events`]: the end of a `Consume` that its client reads, one event at a time or in batches. It
//! gives back the items that the client will not get.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::channel::{mpsc, oneshot};
use futures::{Stream, StreamExt, stream};

use crate::queue::{ConsumeEvent, QueueError, Queues};
use crate::types::ids::QueueName;

/// Size of a batch, in bytes, unless a single event is larger. A client that can read each item by
/// itself can read each batch, and one that stops reading holds up few more items than without them.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// The size of an event without its names and content. So a batch has at most 128 events.
const EVENT_BYTES: usize = 128;
/// The usual size of an error with its details.
const ERROR_BYTES: usize = 1 << 10;

pub(super) type Event = Result<ConsumeEvent, QueueError>;

/// Dropping it tells the stream's task that the client is gone.
pub(super) struct Events {
    queues: Arc<Queues>,
    queue: QueueName,
    /// The next event, if the last batch had no room for it. It has not been sent yet.
    left_over: Option<Event>,
    receiver: mpsc::Receiver<Event>,
    _client: oneshot::Sender<()>,
}

impl Events {
    pub(super) fn new(
        queues: Arc<Queues>,
        queue: QueueName,
        receiver: mpsc::Receiver<Event>,
        client: oneshot::Sender<()>,
    ) -> Self {
        Self { queues, queue, left_over: None, receiver, _client: client }
    }

    /// Each batch has the next event, and those that already wait behind it.
    pub(super) fn batches(mut self) -> impl Stream<Item = Result<Vec<ConsumeEvent>, QueueError>> {
        stream::poll_fn(move |context| {
            let first = ready!(self.poll_next_unpin(context));
            Poll::Ready(first.map(|first| Ok(self.fill_batch(first?, context))))
        })
    }

    fn fill_batch(&mut self, first: ConsumeEvent, context: &mut Context<'_>) -> Vec<ConsumeEvent> {
        let mut bytes = size(&first);
        let mut batch = vec![first];
        while let Poll::Ready(Some(next)) = self.poll_next_unpin(context) {
            match next {
                Ok(event) if bytes + size(&event) <= BATCH_BYTES_MAX => {
                    bytes += size(&event);
                    batch.push(event);
                }
                Ok(_) | Err(_) => {
                    self.left_over = Some(next);
                    break;
                }
            }
        }
        batch
    }

    fn give_back(&self, event: &Event) {
        if let Ok(ConsumeEvent::Item(item)) = event {
            self.queues.returns.give_back(&self.queue, &item.id, item.lease_id);
        }
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            let event = match self.left_over.take() {
                Some(event) => Some(event),
                None => ready!(self.receiver.poll_next_unpin(context)),
            };
            match event {
                // The stream is about to end, so the client could not ack the item here.
                Some(item @ Ok(ConsumeEvent::Item(_))) if self.queues.shutdown.has_begun() => {
                    self.give_back(&item);
                }
                event => return Poll::Ready(event),
            }
        }
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.receiver.close();
        while let Some(event) = self.left_over.take().or_else(|| self.receiver.try_recv().ok()) {
            self.give_back(&event);
        }
    }
}

/// About how many bytes the event has in a message.
fn size(event: &ConsumeEvent) -> usize {
    let variable = match event {
        ConsumeEvent::Item(item) => {
            let group = item.content.group.as_ref().map_or(0, |group| group.as_str().len());
            item.id.as_str().len() + group + item.content.bytes()
        }
        ConsumeEvent::Settled { lease, result: Err(_) } => lease.id.as_str().len() + ERROR_BYTES,
        ConsumeEvent::Settled { lease, result: Ok(_) }
        | ConsumeEvent::Extended { lease, .. }
        | ConsumeEvent::Lost { lease } => lease.id.as_str().len(),
    };
    EVENT_BYTES + variable
}
