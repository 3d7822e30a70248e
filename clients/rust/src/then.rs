//! What follows an item: effects that happen exactly once, and a result.

use std::time::Duration;

use prost::bytes::Bytes;
use tonic::Status;

use super::call::{CALL_TIMEOUT, to_proto};
use super::core::Client;
use super::daemons::{Daemons, QueueStub};
use crate::proto::v1;
use crate::proto::v1::effect::{self, Effect};

/// What follows an ack: up to 16 effects, in their order, and a result. Together up to 64 KiB.
#[derive(Clone, Debug, Default)]
#[must_use = "nothing happens without `Client::ack_then`"]
pub struct Then(v1::AckThenRequest);

impl Then {
    /// Puts an item with this payload into any queue.
    pub fn put(self, queue: &str, payload: impl Into<Bytes>) -> Self {
        let item = v1::NewItem {
            content: Some(v1::new_item::Content::Payload(payload.into())),
            ..Default::default()
        };
        self.effect(Effect::Put(effect::Put { queue: queue.to_owned(), item: Some(item) }))
    }

    /// Sets a key.
    pub fn set(self, key: &str, value: impl Into<Bytes>) -> Self {
        self.effect(Effect::Set(effect::Set {
            key: key.to_owned(),
            content: Some(effect::set::Content::Value(value.into())),
            ttl: None,
        }))
    }

    /// Adds to the number in a key.
    pub fn increment(self, key: &str, delta: i64) -> Self {
        self.effect(Effect::Increment(effect::Increment {
            key: key.to_owned(),
            delta: Some(delta),
            ttl: None,
        }))
    }

    /// Removes a key.
    pub fn delete(self, key: &str) -> Self {
        self.effect(Effect::Delete(effect::Delete { key: key.to_owned() }))
    }

    /// Any effect, for example with a group, a delay or a TTL.
    pub fn effect(mut self, effect: Effect) -> Self {
        self.0.effects.push(v1::Effect { effect: Some(effect) });
        self
    }

    /// Keeps a result for [`Client::wait_for_item`].
    pub fn result(mut self, result: impl Into<Bytes>) -> Self {
        self.0.content = Some(v1::ack_then_request::Content::Result(result.into()));
        self
    }

    /// The request, for a session or a generated client.
    pub fn request(self, queue: &str, lease: v1::ItemLease) -> v1::AckThenRequest {
        v1::AckThenRequest { queue: queue.to_owned(), lease: Some(lease), ..self.0 }
    }
}

impl Client {
    /// Marks an item as done, with what follows. In a handler of [`Client::work`], make this the last step, and
    /// fail if it fails: a handler that succeeds is acked, with or without effects.
    ///
    /// ```no_run
    /// # use majorityd_client::{Client, Refused, Then, proto::v1};
    /// async fn charge(client: &Client, order: v1::ReservedItem) -> Result<(), Refused> {
    ///     let then = Then::default().increment("charged", 1).put("ship", order.payload.clone());
    ///     client.ack_then("charge", &order, then).await.map_err(|error| error.to_string())?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// That of the last daemon. It is safe to repeat the call, or to nack the item.
    pub async fn ack_then(
        &self,
        queue: &str,
        item: &v1::ReservedItem,
        then: Then,
    ) -> Result<v1::LeaseOutcome, Status> {
        let message =
            then.request(queue, v1::ItemLease { id: item.id.clone(), lease_id: item.lease_id.clone() });
        let call = |mut client: QueueStub, message| async move { client.ack_then(message).await };
        Ok(self.daemons().ask(Daemons::queues, message, CALL_TIMEOUT, call).await?.outcome())
    }

    /// Returns an item with its result as soon as it is done or dead, or as it is after `wait`. If a daemon
    /// fails, the wait starts again at the next one.
    ///
    /// # Errors
    /// That of the last daemon; `NOT_FOUND` if there is no such item.
    pub async fn wait_for_item(&self, queue: &str, id: &str, wait: Duration) -> Result<v1::Item, Status> {
        let message = v1::WaitForItemRequest {
            queue: queue.to_owned(),
            id: id.to_owned(),
            wait_timeout: Some(to_proto(wait)),
        };
        let call = |mut client: QueueStub, message| async move { client.wait_for_item(message).await };
        Ok(self
            .daemons()
            .ask(Daemons::queues, message, wait.saturating_add(CALL_TIMEOUT), call)
            .await?
            .item
            .unwrap_or_default())
    }
}
