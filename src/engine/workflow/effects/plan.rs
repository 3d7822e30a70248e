//! [`EffectPlan`]: effects and their cause, and how they are stored. Pure.

use bytes::Bytes;
use prost::Message;

use super::kind::StoredStep;
use crate::consensus::register::{RegisterError, stored};
use crate::queue::Leased;
use crate::types::ids::{ItemId, LeaseId, QueueName, ScheduleName};
use crate::types::token::Token;
use crate::workflow::AckEffect;

/// Effects that happen if and only if the register of their cause commits them.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectPlan {
    pub cause: PlanCause,
    pub effects: Vec<AckEffect>,
}

/// A register, and the state in which it can commit the plan. It never returns to that state.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanCause {
    Ack(QueueName, Leased),
    /// With the version of the schedule.
    Occurrence(ScheduleName, Token),
}

#[derive(Clone, PartialEq, Message)]
struct StoredPlan {
    /// Of the queue, or of the schedule if there is no id.
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, optional, tag = "2")]
    id: Option<String>,
    #[prost(bytes = "vec", tag = "3")]
    lease_id: Vec<u8>,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(message, repeated, tag = "5")]
    effects: Vec<StoredStep>,
}

impl EffectPlan {
    /// The bytes that its chore keeps.
    pub fn encode(&self) -> Bytes {
        StoredPlan::of(self).encode_to_vec().into()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, RegisterError> {
        let plan = StoredPlan::decode(bytes).ok().and_then(StoredPlan::load);
        plan.ok_or_else(|| RegisterError::Unreadable { detail: stored::damaged("a chore") })
    }
}

impl StoredPlan {
    fn of(plan: &EffectPlan) -> Self {
        let effects = plan.effects.iter().map(StoredStep::of).collect();
        match &plan.cause {
            PlanCause::Ack(queue, Leased { id, lease_id }) => Self {
                name: queue.to_string(),
                id: Some(id.to_string()),
                lease_id: lease_id.to_bytes().into(),
                version: 0,
                effects,
            },
            PlanCause::Occurrence(name, version) => {
                Self { name: name.to_string(), version: version.get(), effects, ..Self::default() }
            }
        }
    }

    /// `None` if it is damaged.
    fn load(self) -> Option<EffectPlan> {
        let cause = match self.id {
            Some(id) => {
                let lease_id = LeaseId::from_bytes(self.lease_id.try_into().ok()?);
                PlanCause::Ack(
                    QueueName::parse(&self.name).ok()?,
                    Leased { id: ItemId::parse(&id).ok()?, lease_id },
                )
            }
            None => PlanCause::Occurrence(ScheduleName::parse(&self.name).ok()?, Token::new(self.version)?),
        };
        Some(EffectPlan {
            cause,
            effects: self.effects.into_iter().map(StoredStep::load).collect::<Option<_>>()?,
        })
    }
}
