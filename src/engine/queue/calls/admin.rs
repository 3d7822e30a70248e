//! The calls for whole queues: count, list, pause, purge and delete.
//!
//! The indexes of the nodes tell which items exist. They may be out of date, so each item is then
//! changed by a quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future;

use super::queues::Queues;
use crate::node::operation::CensusRequest;
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::item::change::{ItemChange, States};
use crate::queue::item::value::parse_member;
use crate::queue::{ItemState, QueuePage, QueueView};
use crate::runtime::Moment;
use crate::types::ids::QueueName;

/// How many queues are read at the same time.
const AT_ONCE: usize = 64;
/// How many items one request to the indexes returns.
const PAGE: usize = 512;

impl Queues {
    /// The settings of a queue and the number of its items.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]; [`QueueError::Register`] without a quorum.
    pub async fn get(&self, queue: &QueueName, deadline: Moment) -> Result<QueueView, QueueError> {
        let view = self.core.view_queue(queue, deadline).await?;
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
        let names = self.core.options.names(prefix, after, page_size, deadline).await?;
        let known: Vec<_> = names.names.iter().filter_map(|name| QueueName::parse(name).ok()).collect();
        // The index may be out of date and still name a deleted queue.
        let mut views = Vec::with_capacity(known.len());
        for some in known.chunks(AT_ONCE) {
            let some = some.iter().map(|queue| self.core.view_queue(queue, deadline));
            views.extend(future::try_join_all(some).await?);
        }
        let queues = views.into_iter().flatten().collect();
        let next = names.names.last().filter(|_| names.more).cloned();
        Ok(QueuePage { queues, next })
    }

    /// Keeps items in the queue until it is resumed. Consumers keep what they have. Other daemons
    /// follow within seconds.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. It is safe to repeat the call.
    pub async fn pause(&self, queue: &QueueName, deadline: Moment) -> Result<(), QueueError> {
        self.core.set_paused(queue, true, deadline).await
    }

    /// Delivers items again after [`Queues::pause`]. Other daemons follow within seconds.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. It is safe to repeat the call.
    pub async fn resume(&self, queue: &QueueName, deadline: Moment) -> Result<(), QueueError> {
        self.core.set_paused(queue, false, deadline).await
    }

    /// Removes the items in these states, as if they had been acked. Returns their number.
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
        let core = &self.core;
        let options = core.check_exists(queue, deadline).await?;
        let retention = options.done_retention;
        core.purge(queue, &ItemChange::Purge { states: States::of(states), retention }, deadline).await
    }

    /// Removes all items and the settings. Returns the number of items.
    ///
    /// # Errors
    /// [`QueueError::NoSuchQueue`]. After any other error some items may have been removed. A
    /// repeat continues.
    pub async fn delete(&self, queue: &QueueName, deadline: Moment) -> Result<u64, QueueError> {
        let core = &self.core;
        core.check_exists(queue, deadline).await?;
        let all = States { ready: true, blocked: true, delayed: true, leased: true, dead: true };
        let purge = ItemChange::Purge { states: all, retention: Duration::ZERO };
        let removed = core.purge(queue, &purge, deadline).await?;
        let after = |error: QueueError| error.after(queue, removed);
        core.options.remove(queue, deadline).await.map_err(|error| after(error.into()))?;
        // Other daemons may have put items before they learned that the queue was deleted.
        Ok(removed + core.purge(queue, &purge, deadline).await.map_err(after)?)
    }
}

impl QueueCore {
    async fn set_paused(
        &self,
        queue: &QueueName,
        is_paused: bool,
        deadline: Moment,
    ) -> Result<(), QueueError> {
        self.check_open()?;
        if !self.options.pause(queue, is_paused, deadline).await? {
            return Err(QueueError::NoSuchQueue { queue: queue.clone() });
        }
        if let Some(waiting) = self.wait_queues.lock().get_mut(queue) {
            waiting.note_change();
            waiting.wake.notify(1);
        }
        Ok(())
    }

    async fn purge(
        &self,
        queue: &QueueName,
        purge: &ItemChange,
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let mut removed = 0;
        let ItemChange::Purge { states, .. } = purge else { unreachable!("called with another change") };
        // The index has a set for each state, and one for items that were claimed a moment ago.
        // Items whose delay or lease has expired are in the set of ready items.
        let open = states.ready || states.delayed || states.leased;
        let sets = [
            ('b', states.blocked),
            ('r', open),
            ('m', open),
            ('w', states.delayed),
            ('l', states.leased),
            ('d', states.dead),
        ];
        for (set, _) in sets.into_iter().filter(|(_, wanted)| *wanted) {
            let changed = self.change_all(queue, set, purge, deadline).await;
            removed += changed.map_err(|error| error.after(queue, removed))?;
        }
        Ok(removed)
    }

    /// Changes all items of a set. The change must remove them from the set. Returns their number.
    pub async fn change_all(
        &self,
        queue: &QueueName,
        set: char,
        change: &ItemChange,
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let mut changed = 0;
        loop {
            match self.change_first(queue, set, change, deadline).await {
                // The index is out of date, or the rest are in another state.
                Ok(0) => return Ok(changed),
                Ok(some) => changed += some,
                Err(error) => return Err(error.after(queue, changed)),
            }
        }
    }

    /// Changes the first items of a set. Returns their number.
    async fn change_first(
        &self,
        queue: &QueueName,
        set: char,
        change: &ItemChange,
        deadline: Moment,
    ) -> Result<u64, QueueError> {
        let request = CensusRequest {
            queue: queue.as_str().to_owned(),
            set,
            limit: PAGE,
            after: None,
            kept_for: Duration::ZERO,
        };
        let censuses = self.ask_census(request, deadline).await?;
        let members: BTreeSet<String> = censuses.into_iter().flat_map(|census| census.members).collect();
        let ids = members.iter().filter_map(|member| parse_member(member)).map(|(_, id)| id).collect();
        self.change_each(queue, ids, change, deadline).await
    }
}

impl States {
    fn of(states: &[ItemState]) -> Self {
        let has = |state| states.contains(&state);
        Self {
            ready: has(ItemState::Ready),
            // Otherwise each would become ready during the purge, and be removed or not by chance.
            blocked: has(ItemState::Blocked) || has(ItemState::Ready),
            delayed: has(ItemState::Delayed),
            leased: has(ItemState::Leased),
            dead: has(ItemState::Dead),
        }
    }
}
