//! [`HandledItems`]: the state that a worker shares with an ack in its handler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::lease::LeaseState;
use crate::proto::v1;
use crate::reclaim::Reclaim;

/// The items that the workers of a client have, by their lease ids.
#[derive(Clone, Default)]
pub(super) struct HandledItems(Arc<Mutex<BTreeMap<String, Arc<HandledItem>>>>);

/// An item whose lease a worker extends.
pub(super) struct HandledItem {
    pub lease: watch::Receiver<LeaseState>,
    is_stopping: AtomicBool,
    has_started: AtomicBool,
    ack: Mutex<AckProgress>,
    /// An ack or nack may have ended the lease.
    is_given_up: AtomicBool,
    reclaim: Mutex<Reclaim>,
}

/// The progress of the handler's own ack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckProgress {
    /// There is none, or the daemon has refused it for good.
    None,
    /// It is being sent or repeated. If the lease ends now, this ack may have ended it.
    Running,
    /// It has failed, and the item is not at fault.
    Postponed,
    Answered(v1::LeaseOutcome),
}

/// Keeps an item among the [`HandledItems`] until it is dropped.
pub(super) struct Registration {
    items: HandledItems,
    lease_id: String,
    pub item: Arc<HandledItem>,
}

/// An ack that is [`AckProgress::Running`] until this is dropped.
pub(super) struct RunningAck<'a> {
    item: &'a HandledItem,
    pub end: AckProgress,
}

impl HandledItems {
    pub fn add(&self, lease_id: String, lease: watch::Receiver<LeaseState>) -> Registration {
        let ack = Mutex::new(AckProgress::None);
        let item = Arc::new(HandledItem {
            lease,
            is_stopping: AtomicBool::new(false),
            has_started: AtomicBool::new(false),
            ack,
            is_given_up: AtomicBool::new(false),
            reclaim: Mutex::default(),
        });
        self.0.lock().insert(lease_id.clone(), item.clone());
        Registration { items: self.clone(), lease_id, item }
    }

    pub fn get(&self, lease_id: &str) -> Option<Arc<HandledItem>> {
        self.0.lock().get(lease_id).cloned()
    }
}

impl HandledItem {
    /// The worker was stopped, so an ack must not wait for room any more.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// The handler has begun its work, so from now on an expired lease uses an attempt.
    pub fn start(&self) {
        self.has_started.store(true, Ordering::Relaxed);
    }

    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// Whether the handler's own ack has ended the lease.
    pub fn is_acked(&self) -> bool {
        matches!(self.ack(), AckProgress::Answered(_))
    }

    pub fn ack(&self) -> AckProgress {
        *self.ack.lock()
    }

    /// Call this before an ack or nack is sent.
    pub fn give_up(&self) {
        self.is_given_up.store(true, Ordering::SeqCst);
    }

    /// See [`Reclaim::learn`].
    pub fn learn_recovery(&self, status: &Status) -> bool {
        !self.is_given_up.load(Ordering::SeqCst) && self.reclaim.lock().learn(status)
    }

    pub fn reclaim(&self) -> Reclaim {
        self.reclaim.lock().clone()
    }

    pub fn begin_ack(&self) -> RunningAck<'_> {
        self.give_up();
        *self.ack.lock() = AckProgress::Running;
        RunningAck { item: self, end: AckProgress::None }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.item.stop();
        self.items.0.lock().remove(&self.lease_id);
    }
}

impl Drop for RunningAck<'_> {
    fn drop(&mut self) {
        *self.item.ack.lock() = self.end;
    }
}
