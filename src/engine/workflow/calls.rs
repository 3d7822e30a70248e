//! The calls about queues that need workflows.

use std::sync::Arc;

use bytes::Bytes;

use super::chore::Chore;
use super::effects::{EffectOutcome, EffectPlan, PlanCause};
use super::plans::pending;
use super::{AckEffect, WorkflowError, Workflows};
use crate::queue::item::{ItemChange, persist};
use crate::queue::{Ending, Leased, QueueError, QueueOptions, QueueOptionsPatch, Settled};
use crate::runtime::Moment;
use crate::types::ids::QueueName;

/// The result of [`Workflows::ack_then`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acked {
    /// As for an ack without effects.
    pub settled: Settled,
    /// One for each effect, if this ack has marked the item as done.
    pub effects: Vec<EffectOutcome>,
    /// Effects of this ack, or of the one that it repeats, may still be to come.
    pub is_pending: bool,
}

impl Workflows {
    /// Marks an item as done. If and only if this ack does that, the result is kept and the effects happen, once
    /// and in order. The call waits for them until its deadline.
    ///
    /// # Errors
    /// [`WorkflowError`] says whether the ack may have happened. It is safe to repeat the call.
    pub async fn ack_then(
        &self,
        queue: &QueueName,
        lease: Leased,
        effects: Vec<AckEffect>,
        result: Option<Bytes>,
        deadline: Moment,
    ) -> Result<Acked, WorkflowError> {
        let queues = &self.queues;
        queues.check_open()?;
        let options = queues.options.or_default(queue, deadline).await?;
        let plan = EffectPlan { cause: PlanCause::Ack(queue.clone(), lease.clone()), effects };
        let stage = async {
            self.effects.admit(&plan, result.as_ref().map_or(0, Bytes::len), deadline).await?;
            self.effects.stage(&plan, deadline).await
        };
        let commit = match stage.await {
            Ok(commit) => commit,
            Err(error) => {
                return match queues.items.inspect(queue, &lease.id, deadline).await {
                    // This may be a repeat of the ack whose effects have filled the queue. A plain ack changes
                    // nothing now, and tells what became of the item.
                    Ok(value) if !value.has_lease(lease.lease_id) => {
                        let settled = queues.ack_one(queue, &lease, deadline).await?;
                        Ok(self.repeated(queue, &lease, settled, deadline).await)
                    }
                    Ok(_) | Err(_) => Err(error),
                };
            }
        };
        let ack = ItemChange::AckThen {
            lease_id: lease.lease_id,
            retention: options.done_retention,
            result,
            commit,
        };
        let (settled, work) =
            queues.settle(queue, &lease, ack, &queues.items.meter().acked, deadline).await?;
        let outcomes = Arc::new(pending(&plan));
        let this = self.clone();
        let noted = outcomes.clone();
        let name = queue.clone();
        let ended = lease.clone();
        let rest = async move {
            let deadline = deadline.max(this.queues.items.deadline());
            this.conclude_noting(commit, &plan, settled == Settled::Done, &noted, deadline).await;
            // If an effect has put the id again, only this call knows the group.
            this.queues.heads.pass_on(&name, work, deadline).await;
            this.queues.limiter.free(&name, &ended, &options, deadline).await;
        };
        queues.items.detached(rest, deadline).await;
        if settled != Settled::Done {
            return Ok(self.repeated(queue, &lease, settled, deadline).await);
        }
        let effects = outcomes.lock().clone();
        Ok(Acked { settled, is_pending: effects.contains(&EffectOutcome::Pending), effects })
    }

    /// The answer to an ack that has changed nothing. If it repeats another one, it waits for the effects of that.
    async fn repeated(&self, queue: &QueueName, lease: &Leased, settled: Settled, deadline: Moment) -> Acked {
        let finish = || self.finish_earlier(queue, &lease.id, deadline);
        let is_pending = matches!(settled, Settled::AlreadyDone(Ending::Acked | Ending::Unknown))
            && persist(self.queues.items.runtime(), deadline, finish).await.is_err();
        Acked { settled, effects: Vec::new(), is_pending }
    }

    /// Changes the settings of a queue, and creates the queue if it does not exist. Returns when all
    /// daemons use the new settings.
    ///
    /// # Errors
    /// [`QueueError::Register`] says whether the settings may have changed. It is safe to repeat
    /// the call.
    pub async fn configure_queue(
        &self,
        queue: &QueueName,
        patch: QueueOptionsPatch,
        deadline: Moment,
    ) -> Result<QueueOptions, QueueError> {
        self.queues.check_open()?;
        let (options, spreading) = self.queues.options.configure(queue, patch, deadline).await?;
        self.watch_expiry(queue, &options, deadline).await;
        self.queues.wait_queues.wake_for_waiters(queue);
        if let Some(token) = spreading {
            self.queues.wait_for_daemons(queue, deadline).await?;
            self.queues.options.note_spread(queue, token, deadline).await;
        }
        Ok(options)
    }

    /// Adds the chore of a queue that can expire. If that fails, anti-entropy adds it.
    pub(super) async fn watch_expiry(&self, queue: &QueueName, options: &QueueOptions, deadline: Moment) {
        if options.can_expire() {
            let _ = self.chores.add(&Chore::Expiry(queue.clone()), deadline).await;
        }
    }
}
