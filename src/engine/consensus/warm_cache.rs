//! [`WarmCache`]: which idle registers keep their warm promise. Losing one costs one round trip.
//!
//! All kinds of registers share one budget. A register has one entry, however often it is used. When that comes
//! to the front and the register was used since, the entry goes to the back instead (the "clock" algorithm).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;

use crate::runtime::{Moment, Runtime};
use crate::types::memory::MemoryBudget;

/// A register that has been idle for this long is dropped. Holders extend a lease of the default length three
/// times as often.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The registers of one kind.
pub trait CacheOwner: Send + Sync {
    /// Drops what is remembered of a register, and releases its bytes. If the register was
    /// used after `since`, returns that moment instead.
    fn evict(&self, name: &str, since: Moment) -> Option<Moment>;
}

struct Entry {
    owner: Weak<dyn CacheOwner>,
    name: Arc<str>,
    used: Moment,
}

/// The order in which the idle registers of a daemon are dropped, and their size.
pub struct WarmCache {
    entries: Mutex<VecDeque<Entry>>,
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
}

impl WarmCache {
    /// Also starts the task that drops idle registers. It ends with the cache.
    pub(super) fn new(runtime: Runtime) -> Arc<Self> {
        let bytes_max = MemoryBudget::MAX.cache().into();
        let cache = Arc::new(Self { entries: Mutex::default(), bytes: AtomicUsize::new(0), bytes_max });
        let weak = Arc::downgrade(&cache);
        let spawner = runtime.spawner.clone();
        let task = async move {
            while let Some(next) = weak.upgrade().map(|cache| cache.drop_old(runtime.clock.now())) {
                runtime.clock.sleep_until(next).await;
            }
        };
        spawner.spawn(task.boxed());
        cache
    }

    /// Sets the budget.
    pub fn set_bytes_max(&self, bytes: usize) {
        self.bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// The memory of all entries.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Notes that a register takes another amount of memory.
    pub(super) fn recount(&self, before: usize, after: usize) {
        if before != after {
            self.bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// Adds a register that has no entry.
    pub(super) fn add(&self, owner: Weak<dyn CacheOwner>, name: Arc<str>, used: Moment) {
        self.entries.lock().push_back(Entry { owner, name, used });
    }

    /// Drops registers until the rest fits. The caller must hold no lock of an owner.
    pub(super) fn trim(&self) {
        while self.bytes() > self.bytes_max.load(Ordering::Relaxed) && self.evict_first(Moment::FAR) {}
    }

    /// Returns when to call it again.
    fn drop_old(&self, now: Moment) -> Moment {
        while self.evict_first(now) {}
        let mut entries = self.entries.lock();
        if entries.is_empty() {
            entries.shrink_to_fit();
        }
        // Once a second is often enough.
        (entries.front().map_or(now, |first| first.used) + IDLE_MAX).max(now + Duration::from_secs(1))
    }

    /// Takes the first entry, if it is old by `now`. Returns whether it did.
    fn evict_first(&self, now: Moment) -> bool {
        let mut entries = self.entries.lock();
        let is_old = entries.front().is_some_and(|first| first.used + IDLE_MAX <= now);
        let Some(Entry { owner, name, used }) = is_old.then(|| entries.pop_front()).flatten() else {
            return false;
        };
        drop(entries);
        if let Some(used) = owner.upgrade().and_then(|owner| owner.evict(&name, used)) {
            self.add(owner, name, used);
        }
        true
    }
}
