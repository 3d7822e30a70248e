//! `AckThen`: its effects, and the rights that they need.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use super::lease::{ending_of, outcome};
use crate::client::reason::Reason;
use crate::grpc::access::names::{NamedResource, USE_KEY, USE_QUEUE, also, name};
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::Leased;
use crate::types::ids::{Key, QueueName};
use crate::types::limits;
use crate::workflow::{AckEffect, Acked, EffectOutcome, WorkflowError};

/// Marks an item as done, with what follows.
pub async fn ack_then(call: Call<'_>, request: v1::AckThenRequest) -> Result<v1::AckThenResponse, Status> {
    let allows_pending = request.allow_pending;
    let (queue, lease, effects, result) = call.parse(request, parse)?;
    let id = lease.id.clone();
    let acked = call.api.workflows.ack_then(&queue, lease, effects, result, call.deadline()).await;
    let Acked { settled, effects, is_pending } = acked.map_err(failed)?;
    // Unless it says otherwise, a client takes an answer to mean that the effects have happened.
    if is_pending && !allows_pending {
        return Err(failed(WorkflowError::EffectsPending { queue, id }));
    }
    let effects = effects.into_iter().map(|effect| effect_outcome(effect).into()).collect();
    Ok(v1::AckThenResponse { outcome: outcome(settled).into(), effects, ending: ending_of(settled) })
}

fn effect_outcome(outcome: EffectOutcome) -> v1::EffectOutcome {
    match outcome {
        EffectOutcome::Applied => v1::EffectOutcome::Applied,
        EffectOutcome::Pending => v1::EffectOutcome::Pending,
        EffectOutcome::LeftOut => v1::EffectOutcome::LeftOut,
        EffectOutcome::Duplicate => v1::EffectOutcome::Duplicate,
    }
}

/// Each effect needs the right of the call that does the same.
pub fn resources(request: &v1::AckThenRequest) -> Vec<NamedResource<'_>> {
    use v1::effect::Effect;
    let effects = request.effects.iter().flat_map(|effect| &effect.effect).map(|effect| match effect {
        Effect::Put(put) => also(USE_QUEUE, &put.queue),
        Effect::Set(set) => also(USE_KEY, &set.key),
        Effect::Increment(increment) => also(USE_KEY, &increment.key),
        Effect::Delete(delete) => also(USE_KEY, &delete.key),
    });
    name(&request.queue).into_iter().chain(effects).collect()
}

fn parse(
    request: v1::AckThenRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Leased, Vec<AckEffect>, Option<Bytes>), Invalid> {
    use v1::ack_then_request::Content;
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let lease = fields.leased(&request.lease.unwrap_or_default(), ["lease.id", "lease.lease_id"]);
    let result = request.content.map(|content| match content {
        Content::Result(bytes) => bytes,
        Content::ResultText(text) => text.into(),
    });
    let bytes = result.as_ref().map_or(0, Bytes::len);
    let effects = fields.result_bytes(bytes).and_then(|()| fields.effects(request.effects, bytes));
    let parsed = || Some((queue?, lease?, effects?, result));
    fields.finish(parsed())
}

impl Fields<'_> {
    pub(in crate::grpc) fn result_bytes(&mut self, bytes: usize) -> Option<()> {
        self.bytes_within("result", bytes, limits::EFFECTS_BYTES_MAX, ["result_bytes", "result_bytes_max"])
    }

    fn effects(&mut self, effects: Vec<v1::Effect>, result_bytes: usize) -> Option<Vec<AckEffect>> {
        if effects.len() > limits::EFFECTS_MAX {
            return self.too_large(
                "effects",
                "entries",
                effects.len(),
                limits::EFFECTS_MAX,
                ["effects", "effects_max"],
            );
        }
        let bytes = result_bytes + effects.iter().map(Message::encoded_len).sum::<usize>();
        if bytes > limits::EFFECTS_BYTES_MAX {
            return self.too_large(
                "effects",
                "bytes together with the result",
                bytes,
                limits::EFFECTS_BYTES_MAX,
                ["effects_bytes", "effects_bytes_max"],
            );
        }
        let mut keys = BTreeSet::new();
        self.each("effects", effects, |fields, effect| fields.effect(effect, &mut keys))
    }

    fn effect(&mut self, effect: v1::Effect, keys: &mut BTreeSet<Key>) -> Option<AckEffect> {
        use v1::effect::{Effect, set::Content};
        match effect.effect {
            Some(Effect::Put(put)) => {
                let queue = self.queue("put.queue", &put.queue);
                let item = self.inside("put.item.", |fields| fields.new_item(put.item.unwrap_or_default()));
                Some(AckEffect::Put(queue?, item?))
            }
            Some(Effect::Set(set)) => self.inside("set.", |fields| {
                let key = fields.other_key(&set.key, keys);
                let data = fields.content(set.content.map(|content| match content {
                    Content::Value(value) => v1::set_request::Content::Value(value),
                    Content::Text(text) => v1::set_request::Content::Text(text),
                }));
                let ttl = fields.key_ttl(set.ttl.as_ref());
                Some(AckEffect::Set(key?, data?, ttl?))
            }),
            Some(Effect::Increment(increment)) => self.inside("increment.", |fields| {
                let key = fields.other_key(&increment.key, keys);
                let ttl = fields.key_ttl(increment.ttl.as_ref());
                Some(AckEffect::Increment(key?, increment.delta.unwrap_or(1), ttl?))
            }),
            Some(Effect::Delete(delete)) => {
                self.inside("delete.", |fields| fields.other_key(&delete.key, keys)).map(AckEffect::Delete)
            }
            None => self.refuse(
                "",
                Reason::InvalidValue,
                "is empty: set `put`, `set`, `increment` or `delete`".to_owned(),
                vec![],
            ),
        }
    }

    /// Each effect is checked against the key as it is before the ack, so a key may have only one.
    fn other_key(&mut self, text: &str, keys: &mut BTreeSet<Key>) -> Option<Key> {
        let key = self.key(text)?;
        if keys.insert(key.clone()) {
            Some(key)
        } else {
            self.refuse(
                "key",
                Reason::DuplicateKey,
                format!("is {key}, which an earlier effect has, too; combine the two"),
                vec![("key", key.to_string())],
            )
        }
    }
}
