//! The task that does the chores that are due.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, Either};

use super::chore::backlog::DueChores;
use super::chore::{Chore, ChoreChange, PASS};
use super::effects::EffectPlan;
use super::schedule::occurrence::NextOccurrence;
use super::{WorkflowError, Workflows};
use crate::queue::Queues;
use crate::runtime::{Moment, mutant};
use crate::types::ids::ScheduleName;

/// About how often a daemon on duty looks for chores that others have added.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A daemon claims between one and two of these after a chore is due, so that it is due on all nodes, and
/// daemons do not all claim at once.
const AFTER_DUE: Duration = Duration::from_millis(15);

impl Workflows {
    /// Starts the task that does chores until the daemon shuts down.
    pub fn start_chores(&self) {
        let this = self.clone();
        let task = async move { future::join(this.do_chores(), this.schedules.watch_clocks()).await };
        self.queues.items.runtime().spawner.spawn(task.map(drop).boxed());
    }

    /// Lets the schedules under each of these prefixes take turns with all others, when too many are due.
    pub fn share_among(&self, prefixes: Vec<String>) {
        *self.chores.prefixes.lock() = prefixes;
    }

    async fn do_chores(&self) {
        let clock = &self.queues.items.runtime().clock;
        let entropy = &self.queues.items.runtime().entropy;
        let duty = &self.queues.items.registers.cluster().duty;
        let mut helps_until = Moment::ZERO;
        let mut backlog = DueChores::default();
        mutant!(NoChores, return);
        while !self.queues.shutdown.has_begun() {
            let added = self.chores.added.listen();
            let poll = POLL_INTERVAL / 2 + entropy.jitter(POLL_INTERVAL);
            let is_needed = duty.is_on() || clock.now() < helps_until || backlog.count() > 0;
            let due = if is_needed { self.do_due_chores(&mut backlog).await } else { None };
            let timer = clock.sleep_until(clock.now() + due.map_or(poll, |due| due.min(poll)));
            if let Either::Left(_) = future::select(added, timer).await {
                // By then, the daemons on duty have found the new chore.
                helps_until = clock.now() + 2 * POLL_INTERVAL;
            }
            clock.sleep_until(clock.now() + AFTER_DUE + entropy.jitter(AFTER_DUE)).await;
        }
        duty.resign();
    }

    /// Returns the time until the next one is due, if it is known.
    async fn do_due_chores(&self, backlog: &mut DueChores) -> Option<Duration> {
        let next_due = self.chores.claim_all(backlog, self.queues.items.deadline()).await;
        let chores: Vec<_> = std::iter::from_fn(|| backlog.take()).take(PASS).collect();
        let taken = future::join_all(chores.iter().map(|chore| self.take_chore(chore))).await;
        if taken.contains(&true) || backlog.count() > 0 { Some(Duration::ZERO) } else { next_due }
    }

    /// Does a chore if it is due. Returns whether it was.
    async fn take_chore(&self, chore: &Chore) -> bool {
        let deadline = self.queues.items.now() + 2 * self.queues.items.patience;
        let Ok(Some(taken)) = self.chores.change(chore, ChoreChange::Take, deadline).await else {
            return false;
        };
        let finished = async {
            let again = self.do_chore(chore, taken.plan, deadline).await?;
            let finish = ChoreChange::Finish { taken: taken.timer.stamp, again };
            self.chores.change(chore, finish, deadline).await?;
            Ok::<_, WorkflowError>(())
        };
        if let Err(error) = finished.await {
            self.queues.items.meter().chores_failed.inc();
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
        plan: Option<Bytes>,
        deadline: Moment,
    ) -> Result<Option<Duration>, WorkflowError> {
        let Queues { options, index, .. } = &*self.queues;
        Ok(match (chore, plan) {
            (Chore::Plan(id), Some(plan)) => {
                self.resume_plan(*id, &EffectPlan::decode(plan)?, deadline).await?
            }
            (Chore::Plan(_), None) => None,
            (Chore::Schedule(name), _) => self.tick(name, deadline).await?,
            (Chore::Expiry(queue), _) => {
                options.expire(queue, index.is_empty(queue, deadline), deadline).await?
            }
        })
    }

    /// Handles the next occurrence if it is due. Returns when to look again; `None` for never.
    async fn tick(&self, name: &ScheduleName, deadline: Moment) -> Result<Option<Duration>, WorkflowError> {
        let occurrence = match self.schedules.next(name, deadline).await? {
            NextOccurrence::After(wait) => return Ok(wait),
            NextOccurrence::Due(occurrence) => occurrence,
        };
        let commit = self.effects.stage(&occurrence.plan, deadline).await?;
        let is_committed = self.schedules.commit(name, &occurrence, commit, deadline).await?;
        self.conclude(commit, &occurrence.plan, is_committed, deadline).await;
        Ok(Some(if is_committed { self.schedules.report(name, &occurrence)? } else { Duration::ZERO }))
    }
}
