//! Sees to the items that the nodes remind daemons of.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{FutureExt, future};

use crate::consensus::register::{RegisterError, wait_unless};
use crate::queue::Queues;
use crate::queue::heads::{GroupNews, REMINDERS_MAX, Reminder};
use crate::queue::index::QueueCensus;
use crate::runtime::Moment;
use crate::types::ids::{GroupName, QueueName};

/// A daemon asks for reminders after between one and two of these.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Queues {
    /// Starts the task that serves reminders until the daemon shuts down.
    pub fn start_reminders(&self) {
        let this = self.clone();
        let task = async move {
            let runtime = this.items.runtime();
            while !this.shutdown.has_begun() {
                runtime.sleep(POLL_INTERVAL + runtime.entropy.jitter(POLL_INTERVAL)).await;
                if !this.items.registers.cluster().duty.stands_by() {
                    this.serve_reminders(POLL_INTERVAL, Moment::FAR).await;
                }
            }
        };
        self.items.runtime().spawner.spawn(task.boxed());
    }

    /// Counts the items of a queue. First buries those whose last leases have expired, if there is time.
    pub(super) async fn current_census(
        &self,
        queue: &QueueName,
        kept_for: Duration,
        deadline: Moment,
    ) -> Result<QueueCensus, RegisterError> {
        let census = self.index.census(queue, kept_for, deadline).await?;
        if !census.has_reminders {
            return Ok(census);
        }
        let now = self.items.now();
        let this = self.clone();
        let until = now + (deadline.since(now) / 4).min(POLL_INTERVAL);
        self.items
            .detached(async move { this.serve_reminders(wait_unless(false), until).await }, until)
            .await;
        self.index.census(queue, kept_for, deadline).await
    }

    async fn serve_reminders(&self, wait: Duration, until: Moment) {
        while let Ok(due) = self.heads.reminders.take(wait, self.items.deadline()).await {
            let is_all = due.len() < REMINDERS_MAX;
            let mut groups = BTreeMap::<_, Vec<_>>::new();
            for reminder in due {
                groups.entry((reminder.queue.clone(), reminder.group.clone())).or_default().push(reminder);
            }
            let served = groups.into_iter().map(|((queue, group), reminders)| async move {
                match group {
                    Some(group) => self.see_to_group(queue, group, reminders).await,
                    None => {
                        _ = future::join_all(reminders.iter().map(|reminder| self.see_to_lease(reminder)))
                            .await
                    }
                }
            });
            future::join_all(served).await;
            if is_all || self.items.now() >= until || self.shutdown.has_begun() {
                return;
            }
        }
    }

    async fn see_to_lease(&self, reminder: &Reminder) {
        if self.tidy(&reminder.queue, &reminder.id, self.items.deadline()).await.is_ok() {
            self.heads.reminders.delete(reminder);
        }
    }

    async fn see_to_group(&self, queue: QueueName, name: GroupName, reminders: Vec<Reminder>) {
        let group = &self.heads.groups.get(&queue, &name, self.items.deadline());
        let checks = reminders.into_iter().map(|reminder| async move {
            // The accept that left the reminder may still be on its way to some nodes.
            let (value, work) =
                self.heads.touch(group.queue, &reminder.id, reminder.token, group.deadline).await.ok()?;
            let again = work
                .filter(|work| work.group == *group.group)
                .map(|work| Reminder { token: work.token, ..reminder.clone() });
            let is_checked = match value.item.and_then(|item| group.as_blocked(reminder.id.clone(), item)) {
                Some(item) => self.heads.confirm_before(group, item).await.is_ok(),
                None => true,
            };
            // The touch has left a reminder of its own, and one is enough.
            again.inspect(|again| self.heads.reminders.delete(again));
            is_checked.then_some(reminder)
        });
        let checked = future::join_all(checks).await.into_iter().flatten().collect();
        self.heads.clone().advance_and_clear(queue.clone(), name.clone(), GroupNews::Overdue, checked).await;
    }
}
