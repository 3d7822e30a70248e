//! [`Shards`]: the change queues of all registers, by name.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::change_queue::ChangeQueue;
use super::kind::Kind;
use super::proposer::WarmPromise;
use crate::consensus::warm_cache::{CacheOwner, WarmCache};
use crate::runtime::Moment;

/// The number of shards. Each has a mutex of its own, so that registers seldom wait for each other.
const SHARDS: usize = 64;

/// Memory of a queue without changes, with its places in the shard and the cache, in bytes.
const QUEUE_BYTES: usize = 400;

/// The change queues of all registers of one kind.
pub(super) struct Shards<K: Kind> {
    shards: Vec<Mutex<Shard<K>>>,
    cache: Arc<WarmCache>,
}

/// The change queues of some registers. A register has one while it has changes or an entry in the cache.
pub(super) struct Shard<K: Kind> {
    /// Never iterated over, so its random order does not matter.
    pub(super) queues: HashMap<Arc<str>, ChangeQueue<K>>,
}

impl<K: Kind> Shards<K> {
    pub(super) fn new(cache: Arc<WarmCache>) -> Arc<Self> {
        let shard = || Mutex::new(Shard { queues: HashMap::new() });
        Arc::new(Self { shards: (0..SHARDS).map(|_| shard()).collect(), cache })
    }

    /// No change of the register waits. Its queue is kept only for the warm promise.
    pub(super) fn set_idle(self: &Arc<Self>, mut shard: MutexGuard<'_, Shard<K>>, name: &Arc<str>) {
        let Some(queue) = shard.queues.get_mut(name) else { return };
        queue.is_running = false;
        let is_new = queue.cached == 0;
        if is_new && queue.warm.is_none() {
            return shard.remove(name);
        }
        // The buffer of waiting changes is larger than all the rest.
        queue.waiting.shrink_to_fit();
        let bytes = QUEUE_BYTES + name.len() + queue.warm.as_deref().map_or(0, WarmPromise::memory);
        let ended = queue.ended;
        self.cache.recount(std::mem::replace(&mut queue.cached, bytes), bytes);
        drop(shard);
        if is_new {
            self.cache.add(Arc::<Self>::downgrade(self), name.clone(), ended);
        }
        self.cache.trim();
    }

    /// Locks the shard of a register.
    pub(super) fn lock(&self, name: &str) -> MutexGuard<'_, Shard<K>> {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        self.shards[hasher.finish() as usize % SHARDS].lock()
    }
}

impl<K: Kind> CacheOwner for Shards<K> {
    fn evict(&self, name: &str, since: Moment) -> Option<Moment> {
        let mut shard = self.lock(name);
        let queue = shard.queues.get_mut(name)?;
        if queue.ended > since {
            return Some(queue.ended);
        }
        self.cache.recount(std::mem::take(&mut queue.cached), 0);
        // A running one gets a new entry when it is idle.
        if !queue.is_running {
            shard.remove(name);
        }
        None
    }
}

impl<K: Kind> Shard<K> {
    /// The queue of a register, which is created if need be. The name is stored once, and shared
    /// with the task that runs the register's rounds.
    pub(super) fn queue(&mut self, name: &str) -> (Arc<str>, &mut ChangeQueue<K>) {
        let name: Arc<str> = match self.queues.get_key_value(name) {
            Some((known, _)) => known.clone(),
            None => name.into(),
        };
        let queue = self.queues.entry(name.clone()).or_default();
        (name, queue)
    }

    fn remove(&mut self, name: &str) {
        self.queues.remove(name);
        if self.queues.capacity() > 8 * self.queues.len().max(4) {
            self.queues.shrink_to(2 * self.queues.len());
        }
    }
}
