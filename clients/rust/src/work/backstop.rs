//! [`Backstop`]: extends leases while a handler blocks the worker's task.
//!
//! Handlers run in the task that extends their leases. One that computes for longer than a lease
//! would lose its item each time. So a second task extends the leases that the worker has missed. It
//! stands still with the process, so a frozen worker still loses its items.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;

use super::calls::{Extension, extensions};
use super::job::Job;
use crate::call::before;
use crate::daemons::Daemons;
use crate::handled::HandledItem;
use crate::lease::{extension_interval, extension_timeout};
use crate::limits;
use crate::proto::v1;
use crate::runtime::{Moment, Runtime};

/// The time between two checks: a tenth of the shortest lease.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The leases that the task has not seen yet. Dropping this ends the task.
pub(super) struct Backstop(Arc<Mutex<Vec<WatchedLease>>>);

struct WatchedLease {
    lease: v1::ItemLease,
    /// Its channel for the lease is closed when the job is gone.
    item: Arc<HandledItem>,
    /// The end of the last extension by this task.
    until: Moment,
}

impl Backstop {
    pub(super) fn start(queue: String, runtime: &Runtime, daemons: Daemons) -> Self {
        let added = Arc::default();
        runtime.spawner.spawn(run(queue, runtime.clone(), daemons, Arc::downgrade(&added)).boxed());
        Self(added)
    }

    pub(super) fn add(&self, job: &Job) {
        let lease = job.item_lease();
        let item = job.handled.item.clone();
        self.0.lock().push(WatchedLease { lease, item, until: Moment::ZERO });
    }
}

impl WatchedLease {
    /// Whether the lease is valid, and in its last third. A worker that runs extends it long before.
    fn is_missed(&self, now: Moment) -> bool {
        let state = *self.item.lease.borrow();
        let left = self.until.max(state.until).since(now);
        state.loss.is_none() && !left.is_zero() && left < extension_interval(state.ttl)
    }
}

async fn run(queue: String, runtime: Runtime, mut daemons: Daemons, added: Weak<Mutex<Vec<WatchedLease>>>) {
    let mut watched = Vec::new();
    loop {
        runtime.sleep(CHECK_INTERVAL).await;
        let Some(added) = added.upgrade() else { return };
        watched.append(&mut added.lock());
        watched.retain(|one| one.item.lease.has_changed().is_ok() && !one.item.is_acked());
        let now = runtime.clock.now();
        let mut missed: Vec<_> = watched.iter_mut().filter(|one| one.is_missed(now)).collect();
        // The header speaks for all leases of a call. Those without one get it from the answer.
        let reclaim = missed.iter().map(|one| one.item.reclaim()).max().unwrap_or_default();
        missed.retain(|one| one.item.reclaim() == reclaim);
        missed.truncate(limits::BATCH_ITEMS_MAX);
        let Some(ttl) = missed.iter().map(|one| one.item.lease.borrow().ttl).min() else { continue };
        let leases: Vec<_> = missed.iter().map(|one| one.lease.clone()).collect();
        let keys = leases.iter().map(|lease| (lease.id.clone(), lease.lease_id.clone())).collect();
        let message = v1::QueueServiceExtendRequest { queue: queue.clone(), leases, ttl: None };
        let timeout = extension_timeout(ttl);
        let mut queues = daemons.queues();
        let answer = before(&runtime, now + timeout, queues.extend(reclaim.request(message, timeout))).await;
        let results = extensions(keys, answer.map(tonic::Response::into_inner), now);
        let mut failure = None;
        for (one, (_, extension)) in missed.into_iter().zip(results) {
            match extension {
                Extension::Extended { sent, remaining } => one.until = sent + remaining,
                Extension::Ended(_) => one.until = Moment::FAR,
                Extension::Failed(status) => {
                    let now = runtime.clock.now();
                    if now < one.until || one.item.lease.borrow().is_valid(now) {
                        one.item.learn_recovery(&status);
                    }
                    failure = Some(status);
                }
            }
        }
        if let Some(status) = failure {
            daemons.advance(&status);
        }
    }
}
