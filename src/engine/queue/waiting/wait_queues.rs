//! [`ItemWaitQueues`]: the wait queues of this daemon, one for each queue that its clients wait for.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::OwnItem;
use super::wait_queue::ItemWaitQueue;
use crate::node::operation::ItemOrder;
use crate::queue::ItemContent;
use crate::runtime::Runtime;
use crate::types::ids::{ItemId, QueueName};
use crate::types::token::Token;

/// How long after a put without a known outcome the item may still become ready.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);

pub struct ItemWaitQueues {
    /// Never iterated over, so the order does not matter.
    queues: Mutex<HashMap<QueueName, ItemWaitQueue>>,
    waiters: AtomicU64,
    runtime: Runtime,
}

impl ItemWaitQueues {
    pub fn new(runtime: Runtime) -> Self {
        Self { queues: Mutex::default(), waiters: AtomicU64::new(0), runtime }
    }

    /// Locks the map. Nothing may wait while it is locked.
    pub fn lock(&self) -> MutexGuard<'_, HashMap<QueueName, ItemWaitQueue>> {
        self.queues.lock()
    }

    /// Calls `visit` under the lock, if the queue has a wait queue.
    pub fn with<T>(&self, queue: &QueueName, visit: impl FnOnce(&mut ItemWaitQueue) -> T) -> Option<T> {
        self.lock().get_mut(queue).map(visit)
    }

    /// A new id for a waiter.
    pub fn next_id(&self) -> u64 {
        self.waiters.fetch_add(1, Ordering::Relaxed)
    }

    /// An item of the queue may have become ready.
    pub fn note_change(&self, queue: &QueueName) {
        self.with(queue, |waiting| {
            waiting.note_change();
            waiting.wake.notify(1);
        });
    }

    /// This daemon has just added an item to the end of the queue.
    pub fn note_ready(
        &self,
        queue: &QueueName,
        id: &ItemId,
        content: &ItemContent,
        place: Token,
        delay: Duration,
    ) {
        let order = ItemOrder::new(content.priority, place);
        let now = self.runtime.clock.now();
        self.with(queue, |waiting| waiting.note_put(order, OwnItem::new(id, content), now + delay, now));
        self.wake_for_waiters(queue);
    }

    /// Wakes the dispatcher if calls wait.
    pub fn wake_for_waiters(&self, queue: &QueueName) {
        if let Some(waiting) = self.lock().get(queue).filter(|waiting| !waiting.waiters.is_empty()) {
            waiting.wake.notify(1);
        }
    }

    /// Keep the guard during a change that can make an item ready. Unless it is disarmed, it wakes the dispatcher.
    pub fn wake_guard<'a>(&'a self, queue: &'a QueueName) -> WakeGuard<'a> {
        WakeGuard { wait_queues: self, queue }
    }
}

/// Tells the wait queue when it is dropped that items may become ready of which this call does not know:
/// the outcome of a put is unknown, or the call has ended early.
pub struct WakeGuard<'a> {
    wait_queues: &'a ItemWaitQueues,
    queue: &'a QueueName,
}

impl WakeGuard<'_> {
    /// The outcome is known.
    pub fn disarm(self) {
        std::mem::forget(self);
    }
}

impl Drop for WakeGuard<'_> {
    fn drop(&mut self) {
        let until = self.wait_queues.runtime.clock.now() + UNKNOWN_FOR;
        if let Some(waiting) = self.wait_queues.lock().get_mut(self.queue) {
            waiting.note_unknown_outcome(until);
            waiting.wake.notify(1);
        }
    }
}
