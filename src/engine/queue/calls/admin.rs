//! The calls for whole queues: count, list, pause, purge and delete.
//!
//! The indexes of the nodes tell which items exist. They may be out of date, so each item is then
//! changed by a quorum.

use std::time::Duration;

use futures::future;

use super::edit::Edit;
use super::purge::Purge;
use crate::queue::item::{ItemChange, parse_member};
use crate::queue::settings::cache::MAX_AGE;
use crate::queue::{ItemState, QueueError, QueueOptions, QueuePage, QueueView, Queues};
use crate::runtime::{Moment, mutant};
use crate::types::ids::QueueName;
use crate::types::index_set::IndexSet;

/// How many queues are read at the same time.
pub(super) const AT_ONCE: usize = 64;
/// Over how long the rate of done items is measured.
const RATE_WINDOW: Duration = Duration::from_secs(60);
/// After this time, all copies of the settings have expired, also by a clock that runs slowly.
const SETTINGS_SPREAD: Duration = MAX_AGE.saturating_add(Duration::from_millis(200));
/// Blocked items count as ready here.
const ALIVE: [ItemState; 4] = [ItemState::Ready, ItemState::Delayed, ItemState::Leased, ItemState::Dead];

impl Queues {
    /// The settings of a queue and the number of its items.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]; [`QueueError::Register`] without a quorum.
    pub async fn get(&self, queue: &QueueName, deadline: Moment) -> Result<QueueView, QueueError> {
        let view = self.view_queue(queue, deadline).await?;
        view.ok_or_else(|| QueueError::NoSuchQueue { queue: queue.clone() })
    }

    /// The queues after `after` whose names start with `prefix`, in byte order.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn list(
        &self,
        prefix: &str,
        page_size: usize,
        after: &str,
        deadline: Moment,
    ) -> Result<QueuePage, QueueError> {
        let names = self.options.names(prefix, after, page_size, deadline).await?;
        let known: Vec<_> = names.names.iter().filter_map(|name| QueueName::parse(name).ok()).collect();
        let queues = self.view_queues(&known, deadline).await?;
        Ok(QueuePage { queues, next: names.next })
    }

    /// Keeps items in the queue, or delivers them again. Consumers keep what they have. Returns when
    /// that holds at all daemons.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. It is safe to repeat the call.
    pub async fn set_paused(
        &self,
        queue: &QueueName,
        is_paused: bool,
        deadline: Moment,
    ) -> Result<(), QueueError> {
        self.check_open()?;
        if !self.options.pause(queue, is_paused, deadline).await? {
            return Err(QueueError::NoSuchQueue { queue: queue.clone() });
        }
        if is_paused {
            self.wait_queues.note_change(queue);
            return self.wait_for_daemons(queue, deadline).await;
        }
        self.dispatchers.on_resumed(queue);
        Ok(())
    }

    /// Waits until no daemon has a copy of the queue's settings from before this call.
    pub(crate) async fn wait_for_daemons(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<(), QueueError> {
        mutant!(SettingsUnawaited, return Ok(()));
        let until = self.items.now() + SETTINGS_SPREAD;
        if deadline < until {
            return Err(QueueError::Spreading { queue: queue.clone() });
        }
        self.items.runtime().clock.sleep_until(until).await;
        Ok(())
    }

    /// Removes the items that are in these states now. Returns their number.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. After any other error some items may have been removed. A
    /// repeat continues.
    pub async fn purge(
        &self,
        queue: &QueueName,
        states: &[ItemState],
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let options = self.check_exists(queue, deadline).await?;
        self.current_census(queue, Duration::ZERO, deadline).await?;
        Purge::new(self, queue, states, options.done_retention, deadline).run().await
    }

    /// Removes all items and the settings. Returns the number of items, when no daemon uses the settings any more.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. After any other error some items may have been removed. A
    /// repeat continues.
    pub async fn delete(&self, queue: &QueueName, deadline: Moment) -> Result<u64, QueueError> {
        // An interrupted deletion may have left items without settings.
        if self.options.current(queue, deadline).await?.is_none() && !self.has_items(queue, deadline).await? {
            return Err(QueueError::NoSuchQueue { queue: queue.clone() });
        }
        let removed = Purge::new(self, queue, &ALIVE, Duration::ZERO, deadline).run().await?;
        let after = |error: QueueError| error.after(queue, removed);
        self.options.remove(queue, deadline).await.map_err(|error| after(error.into()))?;
        let (queues, name) = (self.clone(), queue.clone());
        let rest = self.items.detached(async move { queues.keep_later_puts(&name).await }, deadline);
        rest.await.unwrap_or(Err(QueueError::Spreading { queue: queue.clone() })).map_err(after)?;
        Ok(removed)
    }

    /// Other daemons put items until their copies of the settings expire. Those items create the queue again.
    async fn keep_later_puts(&self, queue: &QueueName) -> Result<(), QueueError> {
        self.wait_for_daemons(queue, Moment::FAR).await?;
        let deadline = self.items.deadline();
        let keep = async {
            if self.has_items(queue, deadline).await? {
                self.options.create_for_items(queue, deadline).await?;
            }
            Ok(())
        };
        keep.await.map_err(|_: QueueError| QueueError::Unfinished { queue: queue.clone(), items: 0 })
    }

    async fn has_items(&self, queue: &QueueName, deadline: Moment) -> Result<bool, QueueError> {
        Purge::new(self, queue, &ALIVE, Duration::ZERO, deadline).finds_any().await
    }

    /// Purges the items in these states, or deletes the queue if there are none, and keeps the id of no done item.
    /// Returns the number of removed items, and that of earlier done items.
    ///
    /// # Errors
    /// As for [`Queues::purge`]. A deleted queue counts as long as it has done items.
    pub async fn remove_and_forget(
        &self,
        queue: &QueueName,
        states: Option<&[ItemState]>,
        deadline: Moment,
    ) -> Result<(u64, u64), QueueError> {
        let exists = self.options.current(queue, deadline).await?.is_some();
        let removed = match states {
            _ if !exists => 0,
            None => self.delete(queue, deadline).await?,
            Some(states) => {
                self.current_census(queue, Duration::ZERO, deadline).await?;
                Purge::new(self, queue, states, Duration::ZERO, deadline).run().await?
            }
        };
        let forget = Edit { queues: self, queue, change: ItemChange::Forget, deadline };
        // Done items are hidden while their effects are pending, or while an export keeps them.
        match async {
            Ok::<_, QueueError>(forget.all(IndexSet::Hidden).await? + forget.all(IndexSet::Kept).await?)
        }
        .await
        {
            Ok(0) if !exists => Err(QueueError::NoSuchQueue { queue: queue.clone() }),
            Ok(forgotten) => Ok((removed, forgotten)),
            Err(_) => Err(QueueError::Unfinished { queue: queue.clone(), items: removed }),
        }
    }

    pub(super) async fn check_exists(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<QueueOptions, QueueError> {
        let options = self.options.current(queue, deadline).await?;
        options.ok_or_else(|| QueueError::NoSuchQueue { queue: queue.clone() })
    }

    /// Leaves out deleted queues, which an index may still name.
    pub(super) async fn view_queues(
        &self,
        queues: &[QueueName],
        deadline: Moment,
    ) -> Result<Vec<QueueView>, QueueError> {
        let mut views = Vec::with_capacity(queues.len());
        for some in queues.chunks(AT_ONCE) {
            let some = some.iter().map(|queue| self.view_queue(queue, deadline));
            views.extend(future::try_join_all(some).await?.into_iter().flatten());
        }
        Ok(views)
    }

    async fn view_queue(&self, queue: &QueueName, deadline: Moment) -> Result<Option<QueueView>, QueueError> {
        let Some(options) = self.options.current(queue, deadline).await? else { return Ok(None) };
        // An item that was done within the window is remembered for nearly the whole retention time.
        let window = options.done_retention.min(RATE_WINDOW);
        let census = self.current_census(queue, options.done_retention - window, deadline).await?;
        let size = self.index.sizes(std::slice::from_ref(queue), true, deadline).await?.swap_remove(0);
        let age = async |member: Option<String>| match member.and_then(|member| parse_member(&member)) {
            Some((order, id)) => self.index.age_of(queue, &id, order, deadline).await.map(Some),
            None => Ok(None),
        };
        Ok(Some(QueueView {
            queue: queue.clone(),
            options,
            counts: census.counts,
            bytes: size.bytes,
            oldest_ready_age: age(size.oldest_ready).await?,
            oldest_blocked_age: age(census.oldest_blocked).await?,
            done_rate: (!window.is_zero()).then(|| census.kept as f64 / window.as_secs_f64()),
        }))
    }
}
