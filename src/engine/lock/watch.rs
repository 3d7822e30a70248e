//! `WatchLock`: reports the current holder of a lock, then every change of holder. If the lock has
//! several holders, that is the one that acquired it last. A lease that has expired has no holder.
//!
//! Announcements from the nodes only say when to read. Every holder that a client receives was read
//! from a quorum. Announcements can get lost, so a watched lock is also read every few seconds.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future;
use futures::stream::{self, BoxStream};

use super::core::LockCore;
use super::locks::Locks;
use super::watchers::LockInterest;
use super::{HolderChange, LockError};
use crate::consensus::register::{RegisterError, StampKind, Subscription, Topic};
use crate::types::ids::LockName;
use crate::types::token::Token;

/// About how often a watched lock is read if no change is announced.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// No node announces that a lease has expired. So the lock is read about this long after the end of the
/// lease, when a quorum has seen it.
const AFTER_EXPIRY: Duration = Duration::from_millis(50);

impl Locks {
    /// Reports the current holder, then every change of holder. A holder that comes and goes
    /// between two reads may be left out.
    pub fn watch(&self, name: LockName) -> BoxStream<'static, Result<HolderChange, LockError>> {
        let watch = Watch::new(self.core.clone(), name);
        stream::unfold(watch, |mut watch| async move { watch.next().await.map(|event| (event, watch)) })
            .boxed()
    }
}

/// One watch. Dropping it ends the watch.
struct Watch {
    core: Arc<LockCore>,
    lock: LockInterest,
    _subscription: Subscription,
    /// The fencing token reported last; `None` before the first event, and zero for a free lock.
    reported: Option<Token>,
    has_failed: bool,
}

impl Watch {
    fn new(core: Arc<LockCore>, name: LockName) -> Self {
        let lock = core.watchers.subscribe(name);
        let _subscription = Subscription::new(core.registers.cluster(), Topic::Lock(lock.name.as_str()));
        Self { core, lock, _subscription, reported: None, has_failed: false }
    }

    /// The next event. After the first event, a missing quorum does not end the watch: the holder
    /// that the client has may be out of date, but it is not wrong.
    async fn next(&mut self) -> Option<Result<HolderChange, LockError>> {
        if self.has_failed {
            return None;
        }
        loop {
            let runtime = self.core.runtime().clone();
            // Listen before reading, so that a change in between is not missed.
            let announced = self.lock.next();
            if self.core.shutdown.has_begun() {
                return self.fail(LockError::ShuttingDown);
            }
            let deadline = runtime.clock.now() + self.core.settings.patience;
            let mut pause = POLL_INTERVAL / 2 + runtime.entropy.jitter(POLL_INTERVAL);
            match self.core.registers.read(self.lock.name.as_str(), deadline).await {
                Ok(observed) => {
                    let ages = &observed.ages;
                    let holder = observed.value.latest_holder(ages);
                    let token = holder.map_or(Token::ZERO, |holder| holder.token);
                    if self.reported.replace(token) != Some(token) {
                        return Some(Ok(HolderChange { holder: holder.map(|holder| holder.view(ages)) }));
                    }
                    if let Some(holder) = holder {
                        let margin = AFTER_EXPIRY + runtime.entropy.jitter(AFTER_EXPIRY);
                        pause =
                            pause.min(ages.remaining(StampKind::Lease, holder.stamp, holder.ttl()) + margin);
                    }
                }
                Err(error @ RegisterError::Unreadable { .. }) => return self.fail(error.into()),
                Err(error) if self.reported.is_none() => return self.fail(error.into()),
                Err(error) => {
                    tracing::debug!(lock = %self.lock.name, %error, "could not read a watched lock; will retry")
                }
            }
            let timer = runtime.sleep(pause);
            future::select(timer, future::select(announced, self.core.shutdown.wait())).await;
        }
    }

    fn fail(&mut self, error: LockError) -> Option<Result<HolderChange, LockError>> {
        self.has_failed = true;
        Some(Err(error))
    }
}
