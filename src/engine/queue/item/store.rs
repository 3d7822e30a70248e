//! [`Items`]: the registers of all items.

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};
use tracing::Instrument;

use super::{ItemAnswer, ItemChange, ItemKind, ItemValue, name_of};
use crate::consensus::Cluster;
use crate::consensus::register::{RegisterError, Registers};
use crate::counters::QueueMeter;
use crate::runtime::{Moment, Runtime};
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::token::Token;

/// The usual pause before a step with an unknown outcome is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(10);

/// Cheap to clone.
#[derive(Clone)]
pub struct Items {
    pub registers: Registers<ItemKind>,
    /// How long a round is retried without a quorum.
    pub patience: Duration,
}

/// After a change of one of its items, a group may need a new turn.
#[must_use = "the group stands still for seconds unless this is passed to `GroupHeads::pass_on`"]
pub struct GroupWork {
    pub group: GroupName,
    pub id: ItemId,
    /// The entry of the item, if its turn has ended.
    pub ended: Option<Token>,
    /// The token in the reminder that the change has left.
    pub token: Token,
}

impl GroupWork {
    /// Separates the answer to a change from the work that the change leaves.
    pub fn split(id: &ItemId, answer: ItemAnswer) -> (ItemAnswer, Option<Self>) {
        let ItemAnswer::InGroup { answer, group, ended, token } = answer else { return (answer, None) };
        (*answer, Some(Self { group, id: id.clone(), ended, token }))
    }
}

impl Items {
    pub fn cluster(&self) -> &Cluster {
        self.registers.cluster()
    }

    pub fn runtime(&self) -> &Runtime {
        &self.cluster().runtime
    }

    pub fn now(&self) -> Moment {
        self.runtime().clock.now()
    }

    /// The deadline of a step for which no caller sets one.
    pub fn deadline(&self) -> Moment {
        self.now() + self.patience
    }

    pub fn meter(&self) -> &QueueMeter {
        &self.cluster().meter.queues
    }

    pub async fn change(
        &self,
        queue: &QueueName,
        id: &ItemId,
        change: ItemChange,
        deadline: Moment,
    ) -> Result<(ItemAnswer, Option<GroupWork>), RegisterError> {
        Ok(GroupWork::split(id, self.registers.change(&name_of(queue, id), change, deadline).await?.answer))
    }

    /// Reads the value of an item, after the changes that this daemon has under way.
    pub async fn inspect(
        &self,
        queue: &QueueName,
        id: &ItemId,
        deadline: Moment,
    ) -> Result<ItemValue, RegisterError> {
        match self.registers.query(&name_of(queue, id), ItemChange::Inspect, deadline).await?.answer {
            ItemAnswer::Value(value) => Ok(*value),
            other => unreachable!("a read does not answer {other:?}"),
        }
    }

    /// The group of an item that this daemon has leased, if it remembers that.
    pub fn group_of(&self, queue: &QueueName, id: &ItemId) -> Option<GroupName> {
        let mut group = None;
        self.registers.is_idle_with(&name_of(queue, id), |value| {
            group = value.alive().and_then(|item| item.content.group.clone());
            true
        });
        group
    }

    /// Runs steps to their end, even if the caller goes away. Waits for them until the deadline.
    pub async fn detached<T: Send + 'static>(
        &self,
        steps: impl Future<Output = T> + Send + 'static,
        deadline: Moment,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.runtime().spawner.spawn(steps.map(|result| drop(sender.send(result))).in_current_span().boxed());
        match future::select(result, self.runtime().clock.sleep_until(deadline)).await {
            Either::Left((result, _)) => result.ok(),
            Either::Right(_) => None,
        }
    }

    /// The error of a step that clients can't see. Whatever became of it, nothing happened for them.
    pub fn harmless(&self, error: RegisterError) -> RegisterError {
        if error == RegisterError::OutcomeUnknown { self.registers.unfinished() } else { error }
    }

    /// The same for a step that was repeated from `began` up to its deadline. That may just have been short.
    pub fn harmless_since(&self, began: Moment, error: RegisterError) -> RegisterError {
        if error == RegisterError::OutcomeUnknown
            && self.cluster().reachable() >= self.cluster().size().quorum()
        {
            return RegisterError::DeadlineExceeded { waited: self.now().since(began) };
        }
        self.harmless(error)
    }
}

/// Repeats a step for as long as its outcome is unknown, up to the deadline. After any error, an earlier
/// try may have happened.
pub async fn persist<T, F>(runtime: &Runtime, deadline: Moment, step: impl Fn() -> F) -> F::Output
where
    F: Future<Output = Result<T, RegisterError>>,
{
    loop {
        match step().await {
            Err(RegisterError::OutcomeUnknown) => {}
            result => return result,
        }
        if !runtime.may_retry(REPEAT_PAUSE, deadline).await {
            return Err(RegisterError::OutcomeUnknown);
        }
    }
}
