//! [`Keeper`]: the task behind a [`Lock`](super::Lock). It extends the lease until the lock is
//! released or lost.
//!
//! For a single lock, the task also reads the `Hold` stream on which the lock was granted. The
//! stream reports early that another client has taken the lock over or that an operator has
//! released it. The task needs the stream for nothing else, so the lock survives a broken stream
//! and a stopped daemon: any daemon can extend the lease. When the stream has ended, the task watches
//! the lock instead, and extends the lease at once if the holder changes.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Fuse};
use tokio::sync::{Notify, oneshot, watch};
use tonic::{Status, Streaming};

use super::attempts::{AttemptEnd, Attempts, HEARTBEAT_INTERVAL, repeat_if_broken};
use super::call::{before, from_proto, is_lease_lost, request, to_proto};
use super::daemons::{Daemons, LockStub};
use super::doubt::Doubt;
use super::lease::{
    LeaseState, Loss, confirmation_timeout, extension_interval, extension_retry_pause, extension_timeout,
};
use crate::proto::v1;
use crate::proto::v1::hold_response::Event;
use crate::reclaim::Reclaim;
use crate::runtime::{Moment, Runtime};

/// The pause between two attempts to acquire or release a lock, unless the daemon asks for a longer
/// one.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often a release is tried. If all attempts fail, the lease expires by itself.
const RELEASE_ATTEMPTS: usize = 3;
/// Time limit for each of them. All together take less than the ten seconds after which containers are
/// killed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Something that happened while a client waits for a lock or holds it. For messages and logs.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum LockEvent {
    /// The client waits for the lock. Sent again whenever it moves up.
    Waiting {
        /// How many other clients are served before this one.
        position: u32,
    },
    /// A daemon could not serve the request for the lock. The client tries again while it has time to
    /// wait. Sent for the first failure only, and once if the servers lack memory for the lock.
    DaemonFailed {
        /// The daemon that was called.
        address: String,
        /// Its answer.
        status: Status,
    },
    /// The lease could not be extended. The client tries again until the lease expires.
    ExtensionFailed {
        /// The daemon that was called.
        address: String,
        /// Its answer.
        status: Status,
        /// How long the lease is still valid.
        remaining: Duration,
    },
    /// The lease was extended after a failure.
    ExtensionResumed,
    /// Another client has taken the lock over: it has the same owner, or the lease had expired.
    TakenOver,
    /// An operator has released the lock.
    ForceReleased,
    /// The lease has ended.
    LeaseLost {
        /// The daemon that was called.
        address: String,
        /// Its answer.
        status: Status,
    },
    /// The lock could not be released. Its lease expires by itself.
    ReleaseFailed {
        /// The daemon that was called last.
        address: String,
        /// Its answer.
        status: Status,
    },
}

/// The result of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Released {
    /// The lock is free.
    Yes,
    /// The lock was already lost.
    WasLost,
    /// No daemon has answered, or the answer to an earlier attempt was lost. The lock is free at
    /// the latest when its lease has expired.
    Unknown,
}

/// Called with everything that happens to a lock.
pub(super) type EventHandler = Arc<dyn Fn(LockEvent) + Send + Sync>;

/// The background task of a [`Lock`].
pub(super) struct Keeper {
    pub runtime: Runtime,
    pub daemons: Daemons,
    /// One name if the lease is from `Hold`, several if it is from `AcquireAll`.
    pub names: Vec<String>,
    /// The fencing token of the first lock, unless other clients may hold it, too.
    pub exclusive_token: Option<u64>,
    pub lease_id: String,
    /// No other client knows the owner. So only an old call of this client can acquire the lock again.
    pub is_owner_unique: bool,
    pub ttl: Duration,
    pub state: watch::Sender<LeaseState>,
    /// See [`LeaseState::confirm_by`]. While this is set, the caller does not have the lock yet.
    pub confirm_by: Option<Moment>,
    pub on_event: EventHandler,
    /// The last extension failed.
    pub is_failing: bool,
    pub reclaim: Reclaim,
}

/// The answer to an extension: when it was sent, and how long the lease is valid from then on.
type Extended = Result<(Moment, Duration), Status>;

impl Keeper {
    /// Extends the lease until the lock is lost, or until it is released because `stopped` has
    /// completed.
    pub async fn run(
        mut self,
        mut stream: Option<Streaming<v1::HoldResponse>>,
        mut stopped: oneshot::Receiver<()>,
        confirm: Arc<Notify>,
    ) -> Released {
        let clock = self.runtime.clock.clone();
        let mut extension = self.extend_after(self.state.borrow().first_extension(clock.now()));
        let mut holder_changed = Fuse::terminated();
        loop {
            let until = self.confirm_by.unwrap_or(self.state.borrow().until);
            tokio::select! {
                biased;
                _ = &mut stopped => break,
                event = next_event(&mut stream) => match event {
                    Some(event) if self.may_be_own_call(&event) => extension = self.extend_after(Duration::ZERO),
                    Some(event) => if self.is_loss(&event) {
                        return self.lose(Loss::Taken);
                    },
                    None => (stream, holder_changed) = (None, self.holder_changed().fuse()),
                },
                () = &mut holder_changed => extension = self.extend_after(Duration::ZERO),
                () = confirm.notified() => extension = self.extend_after(Duration::ZERO),
                extended = &mut extension => match self.on_extended(extended) {
                    Ok(pause) => extension = self.extend_after(pause),
                    Err(loss) => return self.lose(loss),
                },
                () = clock.sleep_until(until) => return self.lose(Loss::Expired),
            }
        }
        drop((stream, extension, holder_changed));
        self.release().await
    }

    fn lose(&self, loss: Loss) -> Released {
        self.state.send_modify(|state| state.loss = Some(loss));
        Released::WasLost
    }

    /// Whether the stream may have ended because a call that this client had given up was applied late.
    /// The lease then goes on, and an extension shows that.
    fn may_be_own_call(&self, event: &Event) -> bool {
        self.is_owner_unique
            && matches!(event, Event::Lost(lost) if lost.reason() == v1::LostReason::Replaced)
    }

    /// Whether this event of the stream means that the lock is lost.
    fn is_loss(&self, event: &Event) -> bool {
        let Event::Lost(lost) = event else { return false };
        match lost.reason() {
            v1::LostReason::Replaced => (self.on_event)(LockEvent::TakenOver),
            v1::LostReason::Forced => (self.on_event)(LockEvent::ForceReleased),
            // An expired lease can be extended until another client gets the lock. Only an extension finds out.
            v1::LostReason::Expired | v1::LostReason::Unspecified => return false,
        }
        true
    }

    /// Completes when the lock has another holder, or none. Never completes if the lock can't be watched:
    /// then the next extension finds out.
    fn holder_changed(&self) -> BoxFuture<'static, ()> {
        let (Some(token), [name]) = (self.exclusive_token, self.names.as_slice()) else {
            return pending().boxed();
        };
        let mut daemons = self.daemons.clone();
        let name = name.clone();
        async move {
            let mut attempts = Attempts::of_stream();
            while let Err(status) = watch_holder(daemons.locks(), name.clone(), token, &mut attempts).await {
                if attempts.on_error(&mut daemons, &status).await == AttemptEnd::Final {
                    return pending().await;
                }
            }
        }
        .boxed()
    }

    /// Extends the lease once, at the current daemon.
    fn extend_after(&self, pause: Duration) -> BoxFuture<'static, Extended> {
        let timeout = if self.confirm_by.is_some() { confirmation_timeout } else { extension_timeout };
        let runtime = self.runtime.clone();
        let daemons = self.daemons.clone();
        let timeout = timeout(self.ttl);
        let names = self.names.clone();
        let lease_id = self.lease_id.clone();
        let reclaim = self.reclaim.clone();
        async move {
            runtime.clock.sleep_until(runtime.clock.now() + pause).await;
            let sent = runtime.clock.now();
            let call = || extend(daemons.locks(), names.clone(), lease_id.clone(), &reclaim, timeout);
            let extended = before(&runtime, sent + timeout, repeat_if_broken(call));
            Ok((sent, extended.await?))
        }
        .boxed()
    }

    /// Returns the pause before the next extension.
    fn on_extended(&mut self, extended: Extended) -> Result<Duration, Loss> {
        match extended {
            Ok((sent, remaining)) => {
                self.state.send_modify(|state| state.extend(sent, remaining));
                self.confirm_by = None;
                if std::mem::take(&mut self.is_failing) {
                    (self.on_event)(LockEvent::ExtensionResumed);
                }
                Ok((sent + extension_interval(self.ttl)).since(self.runtime.clock.now()))
            }
            Err(status) if is_lease_lost(&status) => {
                (self.on_event)(LockEvent::LeaseLost { address: self.daemons.address().to_owned(), status });
                Err(Loss::Taken)
            }
            Err(status) => {
                if self.state.borrow().is_valid(self.runtime.clock.now()) && self.reclaim.learn(&status) {
                    return Ok(Duration::ZERO);
                }
                let address = self.daemons.address().to_owned();
                self.daemons.advance(&status);
                // Report the first failure only.
                if !std::mem::replace(&mut self.is_failing, true) {
                    let remaining = self.state.borrow().until.since(self.runtime.clock.now());
                    (self.on_event)(LockEvent::ExtensionFailed { address, status, remaining });
                }
                Ok(extension_retry_pause(self.ttl))
            }
        }
    }

    async fn release(mut self) -> Released {
        let timeout = RELEASE_TIMEOUT;
        let clock = self.runtime.clock.clone();
        let mut doubt = Doubt::default();
        for attempt in 1..=RELEASE_ATTEMPTS {
            let call = release(self.daemons.locks(), self.names.clone(), self.lease_id.clone(), timeout);
            let status = match before(&self.runtime, clock.now() + timeout, call).await {
                Ok(was_released) => return Released::of(was_released, attempt > 1),
                Err(status) => status,
            };
            doubt.note(&status);
            if attempt == RELEASE_ATTEMPTS {
                let address = self.daemons.address().to_owned();
                (self.on_event)(LockEvent::ReleaseFailed { address, status: doubt.error(status) });
                break;
            }
            self.daemons.advance(&status);
            clock.sleep_until(clock.now() + RETRY_PAUSE).await;
        }
        Released::Unknown
    }
}

/// Returns when the holder with this token no longer has the lock.
async fn watch_holder(
    mut locks: LockStub,
    name: String,
    token: u64,
    attempts: &mut Attempts,
) -> Result<(), Status> {
    let message = v1::WatchLockRequest { name, heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)) };
    let mut stream = locks.watch_lock(message).await?.into_inner();
    while let Some(response) = stream.message().await? {
        attempts.on_message();
        let is_held = response.holder.is_some_and(|holder| holder.fencing_token == token && !holder.released);
        if !is_held && response.heartbeat.is_none() {
            return Ok(());
        }
    }
    Err(Status::unavailable("the daemon ended the stream"))
}

/// Extends the lease of one or several locks. Returns how long it is valid.
async fn extend(
    mut locks: LockStub,
    names: Vec<String>,
    lease_id: String,
    reclaim: &Reclaim,
    timeout: Duration,
) -> Result<Duration, Status> {
    let remaining = if let [name] = names.as_slice() {
        let message = v1::ExtendRequest { name: name.clone(), lease_id, ttl: None };
        locks
            .extend(reclaim.request(message, timeout))
            .await?
            .into_inner()
            .lease
            .and_then(|lease| lease.remaining)
    } else {
        let message = v1::ExtendAllRequest { names, lease_id, ttl: None };
        locks
            .extend_all(reclaim.request(message, timeout))
            .await?
            .into_inner()
            .lease
            .and_then(|lease| lease.remaining)
    };
    Ok(from_proto(remaining))
}

/// Releases one or several locks. Returns whether all of them were held until now.
async fn release(
    mut locks: LockStub,
    names: Vec<String>,
    lease_id: String,
    timeout: Duration,
) -> Result<bool, Status> {
    if let [name] = names.as_slice() {
        let message = v1::ReleaseRequest { name: name.clone(), lease_id };
        return Ok(locks.release(request(message, timeout)).await?.get_ref().released());
    }
    let count = names.len();
    let message = v1::ReleaseAllRequest { names, lease_id };
    Ok(locks.release_all(request(message, timeout)).await?.get_ref().released.len() == count)
}

/// The next event; `None` when the stream has ended. Never completes without a stream.
async fn next_event(stream: &mut Option<Streaming<v1::HoldResponse>>) -> Option<Event> {
    let Some(stream) = stream else { return pending().await };
    loop {
        let response = stream.message().await.ok().flatten()?;
        // Heartbeats have no event, and a newer daemon may send events that this version does not know.
        if response.event.is_some() {
            return response.event;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::system;
    use crate::security::Security;

    #[tokio::test]
    async fn slow_answer_does_not_put_off_the_next_extension() {
        let runtime = system::runtime();
        let ttl = Duration::from_millis(3);
        let sent = runtime.clock.now();
        runtime.sleep(ttl / 2).await;
        let mut keeper = Keeper {
            runtime,
            daemons: Daemons::new(
                vec!["http://127.0.0.1:1".to_owned()],
                &Security::default(),
                Default::default(),
            )
            .unwrap(),
            reclaim: Reclaim::default(),
            names: Vec::new(),
            exclusive_token: None,
            lease_id: String::new(),
            is_owner_unique: true,
            ttl,
            state: watch::Sender::new(LeaseState::granted(ttl, ttl, sent)),
            confirm_by: None,
            on_event: Arc::new(drop),
            is_failing: false,
        };
        assert_eq!(keeper.on_extended(Ok((sent, ttl))), Ok(Duration::ZERO));
    }
}
