//! Chores: stored timers that every daemon serves. A chore may be done early, twice, or by two daemons at once.
//! See "Chores" in `docs/internals/protocol.md`.

pub mod value;

#[cfg(test)]
mod value_tests;

use std::time::Duration;

use futures::{FutureExt, future};

use self::value::{CHORES, Chore, ChoreChange, PendingChore};
use super::effects::plan::EffectPlan;
use super::switches;
use crate::consensus::register::RegisterError;
use crate::node::operation::ClaimRequest;
use crate::queue::calls::queues::Queues;
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::settings::value::QueueOptions;
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::level::Level;
use crate::types::limits;

/// About how often a daemon looks for chores that others have added.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node hides a claimed chore from other daemons.
const MARK_TTL: Duration = Duration::from_millis(500);
/// A daemon claims between one and two of these after a chore is due, so that it is due on all nodes, and
/// daemons do not all claim at once.
const AFTER_DUE: Duration = Duration::from_millis(15);

impl Queues {
    /// Starts the task that does chores until the daemon shuts down.
    pub fn start_chores(&self) {
        let core = self.core.clone();
        let task = async move { future::join(core.do_chores(), core.watch_clocks()).await };
        self.core.runtime().spawner.spawn(task.map(drop).boxed());
    }
}

impl QueueCore {
    /// Makes a chore due now.
    pub async fn add_chore(&self, chore: &Chore, deadline: Moment) -> Result<(), RegisterError> {
        let name = chore.name();
        self.persist(deadline, || {
            self.chores.change(&name, ChoreChange::Add(Duration::ZERO, None), deadline)
        })
        .await?;
        self.new_chore.notify(1);
        Ok(())
    }

    /// Adds the chore of a queue that can expire. If that fails, the comparison adds it.
    pub async fn watch_expiry(&self, queue: &QueueName, options: &QueueOptions, deadline: Moment) {
        if !options.idle_expiry.is_zero() {
            let _ = self.add_chore(&Chore::Expiry(queue.clone()), deadline).await;
        }
    }

    async fn do_chores(&self) {
        let (clock, entropy) = (&self.runtime().clock, &self.runtime().entropy);
        while !self.shutdown.has_begun() && switches::does_chores() {
            let added = self.new_chore.listen();
            let poll = POLL_INTERVAL / 2 + entropy.jitter(POLL_INTERVAL);
            let pause = self.do_due_chores().await.map_or(poll, |due| due.min(poll));
            future::select(added, clock.sleep_until(self.now() + pause)).await;
            clock.sleep_until(self.now() + AFTER_DUE + entropy.jitter(AFTER_DUE)).await;
        }
    }

    /// Returns the time until the next one is due, if it is known.
    async fn do_due_chores(&self) -> Option<Duration> {
        if !self.chores.has_level(Level::WORKFLOWS) {
            return None;
        }
        let request = ClaimRequest {
            queue: CHORES.to_owned(),
            count: limits::BATCH_OPERATIONS_MAX,
            bytes: limits::BATCH_BYTES_MAX,
            mark: MARK_TTL,
            used: MARK_TTL,
            ballot: self.chores.cluster().next_ballot(),
            before: None,
        };
        let claimed = self.chores.claim(request, self.now() + self.settings.patience).await.ok()?;
        let chores: Vec<_> = claimed.items.iter().filter_map(|item| Chore::parse(&item.member)).collect();
        let taken = future::join_all(chores.iter().map(|chore| self.take_chore(chore))).await;
        if taken.contains(&true) { Some(Duration::ZERO) } else { claimed.next_due }
    }

    /// Does a chore if it is due. Returns whether it was.
    async fn take_chore(&self, chore: &Chore) -> bool {
        let (name, deadline) = (chore.name(), self.now() + 2 * self.settings.patience);
        let taken = self.chores.change(&name, ChoreChange::Take, deadline).await;
        let Some(taken) = taken.ok().and_then(|taken| taken.answer) else { return false };
        let finished = async {
            let again = self.do_chore(chore, &taken, deadline).await?;
            self.chores
                .change(&name, ChoreChange::Finish { taken: taken.timer.stamp, again }, deadline)
                .await?;
            Ok::<_, QueueError>(())
        };
        if let Err(error) = finished.await {
            self.meter().chores_failed.inc();
            match chore {
                Chore::Plan(_) => {
                    tracing::warn!(%error, "could not finish the effects of an ack or a schedule; will retry")
                }
                Chore::Schedule(schedule) => {
                    tracing::warn!(%schedule, %error, "could not run a schedule; will retry")
                }
                Chore::Expiry(queue) => {
                    tracing::debug!(%queue, %error, "could not check whether a queue has expired; will retry")
                }
            }
        }
        true
    }

    /// Returns when the chore is due again; `None` for never.
    async fn do_chore(
        &self,
        chore: &Chore,
        taken: &PendingChore,
        deadline: Moment,
    ) -> Result<Option<Duration>, QueueError> {
        match (chore, &taken.plan) {
            (Chore::Plan(id), Some(plan)) => {
                Ok(self.resume_plan(*id, &EffectPlan::decode(plan.clone())?, deadline).await?)
            }
            (Chore::Plan(_), None) => Ok(None),
            (Chore::Schedule(name), _) => self.tick(name, deadline).await,
            (Chore::Expiry(queue), _) => {
                Ok(self.options.expire(queue, self.is_empty(queue, deadline), deadline).await?)
            }
        }
    }
}
