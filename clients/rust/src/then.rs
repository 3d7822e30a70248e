//! What follows an item: effects that happen exactly once, and a result.

use prost::bytes::Bytes;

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

    /// Keeps a result for [`Client::wait_for_item`](crate::Client::wait_for_item).
    pub fn result(mut self, result: impl Into<Bytes>) -> Self {
        self.0.content = Some(v1::ack_then_request::Content::Result(result.into()));
        self
    }

    /// The request, for a session or a generated client.
    pub fn request(self, queue: &str, lease: v1::ItemLease) -> v1::AckThenRequest {
        v1::AckThenRequest { queue: queue.to_owned(), lease: Some(lease), ..self.0 }
    }
}
