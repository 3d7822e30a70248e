//! `Hold`: acquires a lock, and extends its lease for as long as the client reads the stream and
//! answers pings. The stream reports when an extension fails and when the lease is lost.
//!
//! A proxy answers pings for a client that hangs. So a client may extend its lease itself, at any
//! daemon. The stream then only reports the loss.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use event_listener::EventListener;
use futures::channel::{mpsc, oneshot};
use futures::future::{self, Either};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, select_biased};

use super::change::LockChange;
use super::core::{LockCore, lost_reason};
use super::locks::Locks;
use super::watchers::LockInterest;
use super::{Acquisition, DisconnectPolicy, HoldEvent, HoldRequest, Lease, LockError, LostReason};
use crate::consensus::register::StampKind;
use crate::extension;
use crate::runtime::Moment;
use crate::runtime::liveness::Liveness;

/// How many events may wait for the client. When there are more, the client has stopped reading,
/// and its lease is no longer extended.
const EVENTS_MAX: usize = 16;

type Event = Result<HoldEvent, LockError>;

impl Locks {
    /// Acquires a lock and extends its lease until the stream is dropped or the client stops
    /// answering. The lock has to be acquired by the deadline.
    pub fn hold(
        &self,
        request: HoldRequest,
        liveness: Arc<dyn Liveness>,
        deadline: Moment,
    ) -> BoxStream<'static, Event> {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let (client, client_gone) = oneshot::channel();
        let core = self.core.clone();
        let task = async move {
            let mut hold = Hold { core, request, liveness, events, client_gone };
            hold.run(deadline).await;
        };
        self.core.shutdown.spawn(self.core.runtime(), task);
        Events { receiver, _client: client }.boxed()
    }
}

/// The stream that the client reads. Dropping it tells the task that the client is gone.
struct Events {
    receiver: mpsc::Receiver<Event>,
    _client: oneshot::Sender<()>,
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.receiver.poll_next_unpin(context)
    }
}

/// The task behind one stream.
struct Hold {
    core: Arc<LockCore>,
    request: HoldRequest,
    liveness: Arc<dyn Liveness>,
    events: mpsc::Sender<Event>,
    /// Completes when the client drops its stream.
    client_gone: oneshot::Receiver<()>,
}

/// Why [`Hold::pause`] ended.
enum Wakeup {
    /// It is time to extend the lease, and the client has answered a ping.
    Answered,
    /// The lease or the hold limit has ended.
    Ended,
    /// The lock may have another holder.
    Changed,
    ClientGone,
    Closing,
}

impl Hold {
    async fn run(&mut self, deadline: Moment) {
        let core = self.core.clone();
        let mut events = self.events.clone();
        let mut on_position = |position, lacks_memory| {
            // A slow client may miss a position. The next one replaces it.
            let _ = events.try_send(Ok(HoldEvent::Waiting { position, lacks_memory }));
        };
        let acquire = core.acquire(self.request.acquire.clone(), deadline, Some(&mut on_position));
        // When the client goes away, dropping this future withdraws the acquire or releases its
        // lease.
        let acquired = match future::select(acquire, &mut self.client_gone).await {
            Either::Left((acquired, _)) => acquired,
            Either::Right(_) => return,
        };
        match acquired {
            Ok(Acquisition::Acquired(lease)) => self.keep(lease).await,
            Ok(Acquisition::Contended(contention)) => self.send_last(Ok(HoldEvent::TimedOut(contention))),
            Err(error) => self.send_last(Err(error)),
        }
    }

    /// `false` if the client reads too slowly.
    fn send(&mut self, event: Event) -> bool {
        self.events.try_send(event).is_ok()
    }

    /// Sends the last event, even if the channel is full.
    fn send_last(&mut self, event: Event) {
        // Each clone of the sender adds a slot to the channel, so this fails only if the client is
        // gone.
        let _ = self.events.clone().try_send(event);
    }

    /// Extends the lease until it ends.
    async fn keep(&mut self, mut lease: Lease) {
        let core = self.core.clone();
        let _held = core.meter().holds.enter();
        let limit = self.request.hold_limit.map_or(Moment::FAR, |limit| self.core.now() + limit);
        let changes = core.watchers.subscribe(lease.name.clone());
        let mut changed = changes.next();
        if !self.send(Ok(HoldEvent::Acquired(lease.clone()))) {
            // The client has not even read the positions, so it does not know that it holds the
            // lock.
            return self.end(&lease).await;
        }
        if self.request.client_extends {
            return self.follow(lease, &changes, changed).await;
        }
        let mut next = extension::next_time(core.runtime(), lease.ttl);
        loop {
            let wakeup = self.pause(next, limit.min(lease.valid_until), &mut changed).await;
            match wakeup {
                Wakeup::ClientGone => return self.end(&lease).await,
                Wakeup::Closing => return self.stop(&lease),
                Wakeup::Changed => {
                    changed = changes.next();
                    if let Some(lost) = self.find_loss(&lease).await {
                        return self.send_last(Ok(HoldEvent::Lost(lost)));
                    }
                    continue;
                }
                Wakeup::Answered | Wakeup::Ended if self.core.now() >= limit => {
                    return self.reach_limit(&lease).await;
                }
                Wakeup::Answered | Wakeup::Ended => {}
            }
            // The client may also have extended the lease itself, by a call to this daemon.
            let known_until = self.core.leases.until(lease.lease_id);
            lease.valid_until = known_until.map_or(lease.valid_until, |until| until.max(lease.valid_until));
            if self.core.now() >= lease.valid_until {
                tracing::info!(
                    lock = %lease.name,
                    owner = %lease.owner,
                    "a held lock expired: its client did not answer, or no quorum of nodes did"
                );
                core.meter().leases.expired.inc();
                self.send_last(Ok(HoldEvent::Lost(LostReason::Expired)));
                return;
            }
            // The lease that ended had been extended by a call. That client may hang by now.
            if let Wakeup::Ended = wakeup {
                continue;
            }
            match self.extend(&lease).await {
                Some(Ok(extended)) => {
                    lease = extended;
                    next = extension::next_time(core.runtime(), lease.ttl);
                }
                Some(Err(lost)) => {
                    self.send_last(Ok(HoldEvent::Lost(lost)));
                    return;
                }
                None => next = extension::retry_time(core.runtime()),
            }
        }
    }

    /// Reports the end of a lease that the client extends itself. Reads the lock when it has changed,
    /// and when the lease would expire as far as this daemon knows.
    async fn follow(&mut self, mut lease: Lease, changes: &LockInterest, mut changed: EventListener) {
        let core = self.core.clone();
        let mut read_at = lease.valid_until;
        loop {
            let wakeup = self.pause(Moment::FAR, read_at, &mut changed).await;
            let known_until = core.leases.until(lease.lease_id);
            lease.valid_until = known_until.map_or(lease.valid_until, |until| until.max(lease.valid_until));
            match wakeup {
                Wakeup::ClientGone => {
                    // The client may have extended the lease elsewhere, so a release may take longer.
                    let valid_until = lease.valid_until.max(core.now() + core.settings.patience);
                    return self.end(&Lease { valid_until, ..lease }).await;
                }
                Wakeup::Closing => return self.stop(&lease),
                Wakeup::Changed => changed = changes.next(),
                Wakeup::Answered | Wakeup::Ended if core.now() < lease.valid_until => {
                    read_at = lease.valid_until;
                    continue;
                }
                Wakeup::Answered | Wakeup::Ended => {}
            }
            match self.time_left(&lease).await {
                Ok(left) => read_at = extension::retry_time(core.runtime()).max(core.now() + left),
                Err(lost) => return self.send_last(Ok(HoldEvent::Lost(lost))),
            }
        }
    }

    /// Reads the lock: about how long the lease lasts, or why it is lost. Zero if the read fails,
    /// because the client's daemon may still have a quorum.
    async fn time_left(&self, lease: &Lease) -> Result<Duration, LostReason> {
        let deadline = self.core.now() + self.core.settings.patience;
        let Ok(observed) = self.core.registers.read(lease.name.as_str(), deadline).await else {
            return Ok(Duration::ZERO);
        };
        let Some(holder) = observed.value.holder_of(lease.lease_id) else {
            return Err(self.core.loss_of(lease, &observed.value).unwrap_or(LostReason::Replaced));
        };
        if observed.ages.has_expired(StampKind::Lease, holder.stamp, holder.ttl()) {
            self.core.meter().leases.expired.inc();
            return Err(LostReason::Expired);
        }
        Ok(observed.ages.remaining(StampKind::Lease, holder.stamp, holder.ttl()))
    }

    /// Tries once to extend the lease. `None` if that failed and the lease is still valid, or if
    /// the client does not read.
    async fn extend(&mut self, lease: &Lease) -> Option<Result<Lease, LostReason>> {
        // If the channel is full, the client has stopped reading. It would not notice that it lost
        // the lock, so its lease has to run out.
        let ready = future::poll_fn(|context| self.events.poll_ready(context)).now_or_never();
        if !matches!(ready, Some(Ok(()))) {
            return None;
        }
        // The client has to learn of a failure while it still has time.
        let deadline = lease.valid_until.min(self.core.now() + extension::interval(lease.ttl));
        match self.core.extend(&lease.name, lease.lease_id, None, None, deadline).await {
            Ok(Ok(extended)) => {
                self.send(Ok(HoldEvent::Extended(extended.clone())));
                Some(Ok(extended))
            }
            Ok(Err(lost)) => Some(Err(lost_reason(lease.token, &lost))),
            Err(error) => {
                let remaining = lease.valid_until.since(self.core.now());
                tracing::warn!(lock = %lease.name, ?remaining, %error, "could not extend a held lock; will retry");
                self.core.meter().jeopardies.inc();
                self.send(Ok(HoldEvent::Jeopardy { remaining }));
                None
            }
        }
    }

    /// Waits until `next`, when the lease is to be extended, and then for the client to answer a
    /// ping. Ends at `end` at the latest.
    async fn pause(&mut self, next: Moment, end: Moment, changed: &mut EventListener) -> Wakeup {
        if self.core.shutdown.has_begun() {
            return Wakeup::Closing;
        }
        let is_wanted = extension::is_wanted(self.core.runtime(), next, &*self.liveness, end);
        let mut is_wanted = pin!(is_wanted.fuse());
        // A fixed order, because a simulation must give the same result each time.
        select_biased! {
            _ = (&mut self.client_gone).fuse() => Wakeup::ClientGone,
            () = self.core.shutdown.wait().fuse() => Wakeup::Closing,
            () = changed.fuse() => Wakeup::Changed,
            is_wanted = is_wanted => if is_wanted { Wakeup::Answered } else { Wakeup::Ended },
        }
    }

    /// Reads the lock: why the lease is lost, if it is. If the read fails, the next extension finds
    /// out.
    async fn find_loss(&self, lease: &Lease) -> Option<LostReason> {
        let deadline = lease.valid_until.min(self.core.now() + self.core.settings.patience);
        match self.core.registers.read(lease.name.as_str(), deadline).await {
            Ok(observed) => self.core.loss_of(lease, &observed.value),
            Err(error) => {
                tracing::debug!(lock = %lease.name, %error, "could not check whether a held lock is lost");
                None
            }
        }
    }

    /// The daemon stops serving. The lease stays valid, and another daemon can extend it.
    fn stop(&mut self, lease: &Lease) {
        let remaining = lease.valid_until.since(self.core.now());
        self.send_last(Ok(HoldEvent::Ended { remaining }));
    }

    async fn reach_limit(&mut self, lease: &Lease) {
        self.end(lease).await;
        let remaining = match self.request.disconnect {
            DisconnectPolicy::Keep => lease.valid_until.since(self.core.now()),
            DisconnectPolicy::Release => Duration::ZERO,
        };
        self.send_last(Ok(HoldEvent::Ended { remaining }));
    }

    /// Releases the lease, if the client asked for that.
    async fn end(&mut self, lease: &Lease) {
        if self.request.disconnect == DisconnectPolicy::Keep {
            return;
        }
        let grace = self.core.settings.offer_grace;
        let change = LockChange::Disconnect { lease_id: lease.lease_id, grace };
        if let Err(error) = self.core.end(&lease.name, change, lease.valid_until).await {
            tracing::debug!(lock = %lease.name, %error, "could not release a lock; its lease will expire");
        }
    }
}
