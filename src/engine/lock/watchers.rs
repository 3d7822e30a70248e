//! [`LockWatchers`]: which locks the streams of this daemon want to hear about.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;

use event_listener::{Event, EventListener};

use crate::types::ids::LockName;

/// The locks that `WatchLock` and `Hold` streams of this daemon depend on.
#[derive(Default)]
pub(super) struct LockWatchers {
    /// By lock name. Never iterated over, so the order does not matter.
    locks: Mutex<HashMap<String, WatchedLock>>,
}

#[derive(Default)]
struct WatchedLock {
    changed: Arc<Event>,
    subscriptions: usize,
}

impl LockWatchers {
    fn locks(&self) -> MutexGuard<'_, HashMap<String, WatchedLock>> {
        self.locks.lock()
    }

    /// Notifies the streams that the holder of a lock may have changed.
    pub fn notify(&self, name: &str) {
        if let Some(lock) = self.locks().get(name) {
            lock.changed.notify(usize::MAX);
        }
    }

    /// Subscribes to changes of a lock until the subscription is dropped.
    pub fn subscribe(self: &Arc<Self>, name: LockName) -> LockInterest {
        let changed = {
            let mut locks = self.locks();
            let lock = locks.entry(name.as_str().to_owned()).or_default();
            lock.subscriptions += 1;
            lock.changed.clone()
        };
        LockInterest { watchers: self.clone(), name, changed }
    }
}

/// A stream's interest in one lock.
pub(super) struct LockInterest {
    watchers: Arc<LockWatchers>,
    pub name: LockName,
    changed: Arc<Event>,
}

impl LockInterest {
    /// Completes when the holder may have changed after this call.
    pub fn next(&self) -> EventListener {
        self.changed.listen()
    }
}

impl Drop for LockInterest {
    fn drop(&mut self) {
        let mut locks = self.watchers.locks();
        if let Some(lock) = locks.get_mut(self.name.as_str()) {
            lock.subscriptions -= 1;
            if lock.subscriptions == 0 {
                locks.remove(self.name.as_str());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn subscription_hears_of_its_lock_only() {
        let watchers = Arc::new(LockWatchers::default());
        let name = |name| LockName::parse(name).unwrap();
        let one = watchers.subscribe(name("a"));
        let other = watchers.subscribe(name("b"));
        let heard_by_one = one.next();
        let heard_by_other = other.next();
        watchers.notify("a");
        assert!(heard_by_one.now_or_never().is_some());
        assert!(heard_by_other.now_or_never().is_none());
    }

    #[test]
    fn lock_is_removed_with_its_last_subscription() {
        let watchers = Arc::new(LockWatchers::default());
        let subscribe = || watchers.subscribe(LockName::parse("a").unwrap());
        let (one, other) = (subscribe(), subscribe());
        drop(one);
        assert_eq!(watchers.locks().len(), 1);
        drop(other);
        assert_eq!(watchers.locks().len(), 0);
    }
}
