//! [`Lock`]: a lock that is held, or several that were acquired together. A background task
//! ([`super::keeper`]) extends the lease until the lock is released or lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::{Notify, oneshot, watch};
use tonic::{Code, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};

use super::attempts::{HEARTBEAT_INTERVAL, is_cut};
use super::call::{
    CALL_TIMEOUT, before, from_proto, has_reason, lacks_answer, may_succeed_elsewhere, request, retry_delay,
    to_proto,
};
use super::core::Client;
use super::daemons::Daemons;
use super::doubt::Doubt;
use super::error::ClientError;
use super::keeper::{EventHandler, Keeper, LockEvent, RETRY_PAUSE, Released};
use super::lease::{LeaseState, Loss};
use crate::proto::v1;
use crate::proto::v1::acquire_all_response::{Contended, Outcome};
use crate::proto::v1::hold_response::{Event, Waiting};
use crate::runtime::{Moment, Runtime};

/// How to acquire a lock.
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct LockOptions {
    /// The name of the holder. A client that asks with the same owner gets the lock, too. This one then
    /// reports a loss, but only while it has the stream on which a single lock was granted. By default, a
    /// unique name with the host and the process id.
    pub owner: Option<String>,
    /// The length of the lease: how long other clients wait if this process dies. By default, the
    /// daemon's setting.
    pub ttl: Option<Duration>,
    /// How long to wait for the lock. Zero tries once.
    pub wait: Duration,
    /// Makes the lock a semaphore: at most this many clients hold it at a time. All clients must
    /// use the same limit. By default, one.
    pub limit: Option<u32>,
    /// Hold the lock together with all others that share it. Not together with `limit`.
    pub shared: bool,
    /// No other client gets the slot before so much time has passed since the grant, also after a
    /// release.
    pub min_hold: Duration,
    /// If the lock is lost, no other client gets the slot for this long.
    pub lost_delay: Duration,
    /// Shown to operators in `majorityd lock get`.
    pub attributes: BTreeMap<String, String>,
}

impl Released {
    /// If a daemon finds nothing to release after an earlier attempt failed, that attempt may have
    /// released the lock, or the lock was lost before.
    pub(super) fn of(was_released: bool, failed_before: bool) -> Self {
        match (was_released, failed_before) {
            (true, _) => Self::Yes,
            (false, false) => Self::WasLost,
            (false, true) => Self::Unknown,
        }
    }
}

/// A lock that is held until it is released, dropped or lost. Stop using the protected resource
/// when it is lost.
#[derive(Debug)]
pub struct Lock {
    locks: Vec<v1::LockToken>,
    is_exclusive: bool,
    state: watch::Receiver<LeaseState>,
    confirm: Arc<Notify>,
    /// Dropping it tells the background task to release the lock.
    stop: Option<oneshot::Sender<()>>,
    released: oneshot::Receiver<Released>,
}

impl Lock {
    /// The fencing token. Each holder gets a higher one than all holders before. The protected
    /// resource should reject lower tokens than it has seen. If there are several locks, this is
    /// the token of the first.
    pub fn fencing_token(&self) -> u64 {
        self.locks.first().map_or(0, |lock| lock.fencing_token)
    }

    /// The name of the lock, or of the first one.
    pub fn name(&self) -> &str {
        self.locks.first().map_or("", |lock| &lock.name)
    }

    /// The locks and their fencing tokens, by name. More than one only after [`Client::lock_all`].
    pub fn locks(&self) -> &[v1::LockToken] {
        &self.locks
    }

    /// Whether no other client can hold the lock at the same time. Only then the resource can reject
    /// lower fencing tokens.
    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// How the lock was lost, or `None` while it is held.
    pub fn loss(&self) -> Option<Loss> {
        self.state.borrow().loss
    }

    /// Completes when the lock is lost. Wait for it beside the work that the lock protects.
    pub async fn lost(&self) -> Loss {
        let mut state = self.state.clone();
        match state.wait_for(|state| state.loss.is_some()).await.map(|state| state.loss) {
            Ok(Some(loss)) => loss,
            // The background task has ended with its runtime, so the lease is no longer extended.
            Ok(None) | Err(_) => Loss::Expired,
        }
    }

    /// The state of the lease, for callers that need to know when it expires.
    pub fn state(&self) -> watch::Receiver<LeaseState> {
        self.state.clone()
    }

    /// Extends the lease now, and waits until it [is confirmed](LeaseState::is_confirmed).
    ///
    /// # Errors
    /// The lock was lost.
    pub async fn confirm(&self) -> Result<(), Loss> {
        self.confirm.notify_one();
        let mut state = self.state.clone();
        let confirmed = state.wait_for(|state| state.is_confirmed || state.loss.is_some()).await;
        confirmed.map_or(Err(Loss::Expired), |state| state.loss.map_or(Ok(()), Err))
    }

    /// Releases the lock. Returns whether it was certainly held until then. Dropping a lock
    /// releases it too, in the background.
    pub async fn release(self) -> bool {
        self.finish().await == Released::Yes
    }

    /// Releases the lock, and distinguishes a lost lock from an unknown outcome.
    pub async fn finish(mut self) -> Released {
        drop(self.stop.take());
        (&mut self.released).await.unwrap_or(Released::Unknown)
    }
}

impl Client {
    /// Acquires a lock and extends its lease until the returned [`Lock`] is released or dropped.
    ///
    /// Dropping the future ends the wait. A lock that was granted just then is released in the background, unless
    /// [`LockOptions::owner`] is set: another client may have that owner, too. Its `min_hold` still applies.
    ///
    /// # Errors
    /// [`ClientError::Contended`] if another client held the lock until the end of the wait, and
    /// [`ClientError::Call`].
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, ClientError> {
        self.lock_with_events(&mut self.daemons(), &[name.to_owned()], options, |_| {}).await
    }

    /// Like [`Client::lock`], but acquires several locks together: all of them or none.
    ///
    /// # Errors
    /// The same as [`Client::lock`].
    pub async fn lock_all(&self, names: &[String], options: LockOptions) -> Result<Lock, ClientError> {
        self.lock_with_events(&mut self.daemons(), names, options, |_| {}).await
    }

    /// Like [`Client::lock_all`], and calls `on_event` while the client waits for the lock and
    /// while it holds it.
    ///
    /// The client starts at the current one of `daemons`. After an error, that is the daemon which
    /// returned the error.
    ///
    /// # Errors
    /// The same as [`Client::lock`].
    pub async fn lock_with_events(
        &self,
        daemons: &mut Daemons,
        names: &[String],
        options: LockOptions,
        on_event: impl Fn(LockEvent) + Send + Sync + 'static,
    ) -> Result<Lock, ClientError> {
        if options.owner.is_some() {
            return self.acquire(daemons, names, options, false, on_event).await;
        }
        let options = LockOptions { owner: Some(unique_owner(&self.runtime)), ..options };
        let mut call = UnansweredCall { client: self, daemons, names, options: Some(options.clone()) };
        let acquired = self.acquire(call.daemons, names, options, true, on_event).await;
        call.options = None;
        acquired
    }

    /// Releases a lock whose grant may have been on its way when the call was cancelled. Only the grant has the lease
    /// id, so this acquires the lock again. The owner in `options` must be unique, or it would rob another client.
    #[doc(hidden)]
    pub async fn withdraw(&self, daemons: &mut Daemons, names: &[String], options: LockOptions) {
        let again = async {
            // Usually there was no grant. If that can't be read, as without the permission, the acquire finds out.
            let message = v1::GetLockRequest { name: names.first()?.clone() };
            if let Ok(found) = daemons.locks().get_lock(message).await {
                found
                    .into_inner()
                    .lock?
                    .holders
                    .iter()
                    .find(|holder| Some(&holder.owner) == options.owner.as_ref())?;
            }
            let (wait, min_hold, lost_delay) = Default::default();
            self.acquire(daemons, names, LockOptions { wait, min_hold, lost_delay, ..options }, true, drop)
                .await
                .ok()
        };
        tokio::select! {
            acquired = again => if let Some(lock) = acquired {
                lock.finish().await;
            },
            () = self.runtime.sleep(WITHDRAW_TIMEOUT) => {}
        }
    }

    async fn acquire(
        &self,
        daemons: &mut Daemons,
        names: &[String],
        options: LockOptions,
        is_owner_unique: bool,
        on_event: impl Fn(LockEvent) + Send + Sync + 'static,
    ) -> Result<Lock, ClientError> {
        let clock = &self.runtime.clock;
        let give_up_at = clock.now() + options.wait;
        let message = v1::AcquireAllRequest {
            names: names.to_vec(),
            // With an owner, a repeated call gets the same lock.
            owner: options.owner,
            ttl: options.ttl.map(to_proto),
            wait_timeout: None,
            rank: 0,
            attributes: options.attributes,
            limit: options.limit,
            shared: options.shared,
            min_hold: Some(to_proto(options.min_hold)),
            lost_delay: Some(to_proto(options.lost_delay)),
        };
        let mut waiter = Waiter {
            runtime: &self.runtime,
            give_up_at,
            rank: None,
            position: None,
            is_queued: false,
            has_lacked_memory: false,
        };
        // Call each daemon at least once, and a single one twice. After that, continue only while
        // there is time to wait.
        let mut untried = daemons.count().max(2);
        let mut has_failed = false;
        let mut doubt = Doubt::default();
        let is_exclusive = !message.shared && message.limit.is_none_or(|limit| limit <= 1);
        let on_event = Arc::new(on_event);
        loop {
            let began = clock.now();
            let status = match waiter.acquire(daemons, message.clone(), &*on_event).await {
                Ok(held) => {
                    let events = on_event.clone();
                    match self.keep(daemons.clone(), held, began, is_exclusive, is_owner_unique, events).await
                    {
                        Ok(lock) => return Ok(lock),
                        // Another attempt would take the lock back from a successor with the same owner.
                        Err(Loss::Taken) if !is_owner_unique => {
                            return Err(Status::aborted("the lock was granted, but was lost at once").into());
                        }
                        Err(Loss::Taken | Loss::Expired) => Box::new(Status::unavailable(
                            "the lock was granted, but its lease could not be extended",
                        )),
                    }
                }
                Err(ClientError::Call(status)) => Box::new(daemons.unless_renewed(*status)),
                Err(error) => return Err(error),
            };
            let now = clock.now();
            doubt.note(&status);
            // This time limit is the client's own, not that of a proxy.
            if status.code() == Code::DeadlineExceeded && now >= give_up_at + CALL_TIMEOUT {
                return Err(acquire_error(*status, doubt));
            }
            if waiter.is_queued && is_cut(&status, now.since(began)) {
                untried = daemons.count().max(2);
                daemons.advance(&status);
                continue;
            }
            untried = untried.saturating_sub(1);
            if !may_succeed_elsewhere(&status) || (untried == 0 && now >= give_up_at) {
                return Err(acquire_error(*status, doubt));
            }
            // Other daemons may be able to serve it at once. So report only that none was.
            if untried == 0 && !std::mem::replace(&mut has_failed, true) {
                let address = daemons.address().to_owned();
                let status = (*status).clone();
                on_event(LockEvent::DaemonFailed { address, status });
            }
            daemons.advance(&status);
            if untried == 0 {
                let pause = retry_delay(&status).unwrap_or_default().max(RETRY_PAUSE);
                clock.sleep_until(give_up_at.min(now + pause)).await;
            }
        }
    }

    /// Starts the background task for a lease that was asked for at `sent`. Fails if the lease is lost before
    /// the caller could rely on it.
    async fn keep(
        &self,
        daemons: Daemons,
        (stream, lease): Acquired,
        sent: Moment,
        is_exclusive: bool,
        is_owner_unique: bool,
        on_event: EventHandler,
    ) -> Result<Lock, Loss> {
        let ttl = from_proto(lease.ttl);
        let clock = &self.runtime.clock;
        let granted = LeaseState::granted(ttl, from_proto(lease.remaining), sent);
        let confirm_by = granted.confirm_by(clock.now());
        let (state, mut watched) = watch::channel(granted);
        let (stop, stopped) = oneshot::channel();
        let (released, is_released) = oneshot::channel();
        let confirm = Arc::new(Notify::new());
        let keeper = Keeper {
            runtime: self.runtime.clone(),
            daemons,
            names: lease.locks.iter().map(|lock| lock.name.clone()).collect(),
            exclusive_token: lease.locks.first().filter(|_| is_exclusive).map(|lock| lock.fencing_token),
            lease_id: lease.lease_id,
            is_owner_unique,
            ttl,
            state,
            confirm_by,
            on_event,
            is_failing: false,
            reclaim: Default::default(),
        };
        let confirming = confirm.clone();
        self.runtime.spawner.spawn(
            async move {
                // This fails if the lock was dropped: then nothing waits for the result.
                let _ = released.send(keeper.run(stream, stopped, confirming).await);
            }
            .boxed(),
        );
        if confirm_by.is_some() {
            // Gives up only when the task has ended. Its release could otherwise end the lease of the next attempt.
            if watched.wait_for(|state| state.is_confirmed && state.is_valid(clock.now())).await.is_err() {
                return Err(watched.borrow().loss.unwrap_or(Loss::Expired));
            }
        }
        Ok(Lock {
            locks: lease.locks,
            is_exclusive,
            state: watched,
            confirm,
            stop: Some(stop),
            released: is_released,
        })
    }
}

/// Together with the release, this takes at most the ten seconds after which containers are killed.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);

/// Withdraws a call for a lock if its future is dropped.
struct UnansweredCall<'a> {
    client: &'a Client,
    daemons: &'a mut Daemons,
    names: &'a [String],
    /// `None` once the call has ended.
    options: Option<LockOptions>,
}

impl Drop for UnansweredCall<'_> {
    fn drop(&mut self) {
        let Some(options) = self.options.take() else { return };
        let client = self.client.clone();
        let mut daemons = self.daemons.clone();
        let names = self.names.to_vec();
        self.client
            .runtime
            .spawner
            .spawn(async move { client.withdraw(&mut daemons, &names, options).await }.boxed());
    }
}

/// Neither RECOVERING nor an error without a reason says that no lease was granted: see docs/reference/errors.md.
fn acquire_error(last: Status, doubt: Doubt) -> ClientError {
    if lacks_answer(&last) || has_reason(&last, &["RECOVERING"]) {
        last.into()
    } else {
        doubt.error(last).into()
    }
}

/// The default owner. It is unique, so that a repeated call is safe and no other client takes the
/// lock over. Operators find the holder by its host and process id.
fn unique_owner(runtime: &Runtime) -> String {
    let system = rustix::system::uname();
    let host: String = system.nodename().to_string_lossy().chars().filter(|c| !c.is_control()).collect();
    format!("{host}:{}:{:016x}", std::process::id(), runtime.entropy.next_u64())
}

/// A lease, and the `Hold` stream on which it was granted if it is for a single lock.
type Acquired = (Option<Streaming<v1::HoldResponse>>, v1::JointLease);

/// A client that waits for locks, in one call or in several.
struct Waiter<'a> {
    runtime: &'a Runtime,
    give_up_at: Moment,
    /// Keeps the client's turn in the next call.
    rank: Option<u64>,
    /// The position that was reported last.
    position: Option<u32>,
    /// The last call has waited among other clients.
    is_queued: bool,
    has_lacked_memory: bool,
}

impl Waiter<'_> {
    /// Waits at the current daemon until it grants the locks.
    async fn acquire(
        &mut self,
        daemons: &Daemons,
        message: v1::AcquireAllRequest,
        on_event: &impl Fn(LockEvent),
    ) -> Result<Acquired, ClientError> {
        self.is_queued = false;
        if let [name] = message.names.as_slice() {
            return self.hold(daemons, name.clone(), message, on_event).await;
        }
        // Only an answer has a rank, and a call that is cut has no answer. So first try without a wait.
        if self.rank.is_none() && !self.wait().is_zero() {
            match self.acquire_all(daemons, message.clone(), Duration::ZERO).await {
                Err(ClientError::Contended { contention, .. }) => self.rank = Some(contention.rank),
                done => return done,
            }
        }
        let wait = self.wait();
        self.is_queued = !wait.is_zero();
        self.acquire_all(daemons, message, wait).await
    }

    fn report_lack_of_memory(&mut self, daemons: &Daemons, name: &str, on_event: &impl Fn(LockEvent)) {
        if !std::mem::replace(&mut self.has_lacked_memory, true) {
            let details = ErrorDetails::with_error_info("OUT_OF_MEMORY", "majorityd", []);
            let message = format!("lock {name:?} {}", crate::error::LACKS_MEMORY);
            let status = Status::with_error_details(tonic::Code::ResourceExhausted, message, details);
            on_event(LockEvent::DaemonFailed { address: daemons.address().to_owned(), status });
        }
    }

    fn wait(&self) -> Duration {
        self.give_up_at.since(self.runtime.clock.now())
    }

    /// The request with a wait, and its time limit. The daemon ends the wait. The additional time is for
    /// a daemon that does not answer.
    fn waiting(&self, message: v1::AcquireAllRequest, wait: Duration) -> (v1::AcquireAllRequest, Moment) {
        let wait_timeout = Some(to_proto(wait));
        let rank = self.rank.unwrap_or(0);
        (
            v1::AcquireAllRequest { wait_timeout, rank, ..message },
            self.runtime.clock.now() + wait + CALL_TIMEOUT,
        )
    }

    async fn acquire_all(
        &self,
        daemons: &Daemons,
        message: v1::AcquireAllRequest,
        wait: Duration,
    ) -> Result<Acquired, ClientError> {
        let (message, limit) = self.waiting(message, wait);
        let mut locks = daemons.locks();
        let call = locks.acquire_all(request(message, wait + CALL_TIMEOUT));
        match before(self.runtime, limit, call).await?.into_inner().outcome {
            Some(Outcome::Lease(lease)) => Ok((None, lease)),
            Some(Outcome::Contended(Contended { name, contention })) => {
                Err(ClientError::Contended { name, contention: Box::new(contention.unwrap_or_default()) })
            }
            None => Err(Status::internal("the daemon's answer has no outcome").into()),
        }
    }

    async fn hold(
        &mut self,
        daemons: &Daemons,
        name: String,
        message: v1::AcquireAllRequest,
        on_event: &impl Fn(LockEvent),
    ) -> Result<Acquired, ClientError> {
        let (message, limit) = self.waiting(message, self.wait());
        let message = hold_request(name.clone(), message);
        let mut stream = before(self.runtime, limit, daemons.locks().hold(message)).await?.into_inner();
        loop {
            let response = before(self.runtime, limit, stream.message()).await?;
            let response =
                response.ok_or_else(|| Status::unavailable("the daemon ended the stream too early"))?;
            match response.event {
                Some(Event::Acquired(lease)) => return Ok((Some(stream), joint(lease))),
                Some(Event::Waiting(Waiting { position, rank, out_of_memory })) => {
                    self.is_queued = true;
                    self.rank.get_or_insert(rank);
                    if out_of_memory {
                        self.report_lack_of_memory(daemons, &name, on_event);
                    } else if self.position.is_none_or(|before| position < before) {
                        // Positions go back and forth while waiters are cut and come back.
                        self.position = Some(position);
                        on_event(LockEvent::Waiting { position });
                    }
                }
                Some(Event::TimedOut(contention)) => {
                    return Err(ClientError::Contended { name, contention: Box::new(contention) });
                }
                Some(Event::Lost(_) | Event::Ended(_)) => {
                    return Err(Status::unavailable("the daemon is stopping").into());
                }
                Some(Event::Extended(_) | Event::Jeopardy(_)) | None => {}
            }
        }
    }
}

fn hold_request(name: String, message: v1::AcquireAllRequest) -> v1::HoldRequest {
    v1::HoldRequest {
        name,
        owner: message.owner,
        ttl: message.ttl,
        wait_timeout: message.wait_timeout,
        hold_limit: None,
        attributes: message.attributes,
        // The end of the stream must not end the lease: see the module.
        disconnect_policy: v1::DisconnectPolicy::Keep.into(),
        limit: message.limit,
        shared: message.shared,
        min_hold: message.min_hold,
        lost_delay: message.lost_delay,
        rank: message.rank,
        // A proxy would answer the daemon's pings even if this process is frozen.
        client_extends: true,
        heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)),
    }
}

/// The lease of one lock as that of several.
fn joint(lease: v1::Lease) -> v1::JointLease {
    v1::JointLease {
        locks: vec![v1::LockToken { name: lease.name, fencing_token: lease.fencing_token }],
        owner: lease.owner,
        lease_id: lease.lease_id,
        ttl: lease.ttl,
        remaining: lease.remaining,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_answer_leaves_the_release_unknown() {
        assert_eq!(Released::of(true, false), Released::Yes);
        assert_eq!(Released::of(true, true), Released::Yes);
        assert_eq!(Released::of(false, false), Released::WasLost);
        assert_eq!(Released::of(false, true), Released::Unknown);
    }
}
