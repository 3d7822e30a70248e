//! The worker loop.
//!
//! ```text
//! stream --item--> Waiting --slot free--> Running --handler ended--> Settling --confirmed--> gone
//!                     |                      |                          |
//!                     +----- lease lost -----+                          +-- lease expired
//!                                |                                      |
//!                                +-------> item is delivered again <----+
//! ```
//!
//! If a lease expires by the worker's own clock, the worker gives the item up and returns it.
//!
//! One task does everything: it waits for the stream, for answers to calls and for handlers, and
//! checks all leases every [`CHECK_INTERVAL`].
//!
//! The worker extends its leases itself, by calls, and counts them as [`lease`] says. So a frozen
//! worker loses its items, also behind a proxy that answers the daemon's pings. That costs one call per
//! third of a lease for all handlers together, and one for an item that arrives after a long
//! silence.
//!
//! When the stream breaks, handlers continue while calls to any daemon extend their leases, and
//! their results are sent in calls. Items that arrive on a new stream wait until there is room for
//! another handler.
//!
//! [`lease`]: crate::lease

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::{Abortable, Aborted, OptionFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tonic::Status;

use super::backstop::Backstop;
use super::calls::{Answer, Calls, Extension, LeaseEnd};
use super::job::{Job, Key, Settling, Stage};
use super::options::{Refused, Settlement, WorkEvent, WorkOptions};
use super::stream::{ItemStream, StreamEvent};
use super::verdict::Verdict;
use crate::attempts::{HEARTBEAT_INTERVAL, is_cut};
use crate::call::{is_temporary, item_error, pause_after, retry_delay, to_proto};
use crate::core::Client;
use crate::daemons::Daemons;
use crate::doubt::Doubt;
use crate::error::ClientError;
use crate::handled::{AckProgress, HandledItem, HandledItems};
use crate::lease::{LeaseState, Loss, extension_interval, extension_retry_pause, extension_timeout};
use crate::limits;
use crate::proto::v1;
use crate::proto::v1::consume_request::Open;
use crate::proto::v1::consume_response::{Event, Lost, Settled, settled};
use crate::runtime::{Clock, Moment, Runtime};

/// The longest time between two checks of all leases. Timers stand still while the machine sleeps,
/// but leases expire.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two counts of the items that can come. The queue is drained when two counts in a
/// row are zero: while items move, a single count can miss some.
const COUNT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a daemon may take to end a stream that the worker has closed. Until then the worker
/// waits for items that were already sent. It also keeps its nacks back: the daemon could deliver a
/// returned item on the same stream again.
const CLOSE_GRACE: Duration = Duration::from_secs(2);
/// How often an ack or nack is sent before the worker gives up because the lease has expired.
const SETTLE_ATTEMPTS: u32 = 3;

impl Client {
    /// Works on a queue until `stop` completes, and then until the running handlers have ended.
    ///
    /// Calls `handler` for each item, for up to `max_in_flight` items at a time. An item is done if
    /// its handler succeeds. If the lease of an item is lost, another worker may get the item, so
    /// the future of its handler is dropped. That does not stop a handler that blocks its thread.
    ///
    /// An item can be delivered more than once. Handlers should tolerate that, or check
    /// `fencing_token`.
    ///
    /// # Errors
    /// [`ClientError::Call`] if a daemon refuses the stream and a repetition can't help. Running
    /// handlers end first.
    pub async fn work<F, W>(
        &self,
        queue: &str,
        max_in_flight: u16,
        handler: F,
        stop: impl Future<Output = ()>,
    ) -> Result<(), ClientError>
    where
        F: Fn(v1::ReservedItem) -> W,
        W: Future<Output = Result<(), Refused>>,
    {
        let options = WorkOptions { max_in_flight, ..WorkOptions::default() };
        let handler =
            move |item, _| handler(item).map(|done| done.map_or_else(Settlement::Nack, |()| Settlement::Ack));
        self.work_with_events(queue, options, handler, |_| {}, stop).await
    }

    /// Like [`Client::work`], with more options. Handlers can watch their leases, and `on_event` is
    /// called for everything that an operator may want to know.
    ///
    /// # Errors
    /// The same as [`Client::work`], and an unreachable daemon if
    /// [`WorkOptions::fail_without_daemon`] is set. With [`WorkOptions::drain`], a daemon that refuses
    /// to count the items.
    pub async fn work_with_events<F, W>(
        &self,
        queue: &str,
        options: WorkOptions,
        handler: F,
        on_event: impl Fn(WorkEvent),
        stop: impl Future<Output = ()>,
    ) -> Result<(), ClientError>
    where
        F: Fn(v1::ReservedItem, watch::Receiver<LeaseState>) -> W,
        W: Future<Output = Settlement>,
    {
        let handler = move |item, lease| handler(item, lease).map(Verdict::from);
        self.run_worker(queue, options, handler, on_event, stop).await
    }

    pub(super) async fn run_worker<W: Future<Output = Verdict>>(
        &self,
        queue: &str,
        options: WorkOptions,
        handler: impl Fn(v1::ReservedItem, watch::Receiver<LeaseState>) -> W,
        on_event: impl Fn(WorkEvent),
        stop: impl Future<Output = ()>,
    ) -> Result<(), ClientError> {
        let runtime = self.runtime.clone();
        let daemons = self.daemons();
        let now = runtime.clock.now();
        let worker = Worker {
            queue: queue.to_owned(),
            handler,
            on_event,
            calls: Calls::new(queue.to_owned(), runtime.clone(), daemons.clone()),
            backstop: Backstop::start(queue.to_owned(), &runtime, daemons.clone()),
            stream: ItemStream::Paused { open_at: now },
            opened_at: None,
            events_after: now,
            is_cut: false,
            broken_streams: 0,
            // Try each daemon once, and a single one twice.
            first_attempts: options.fail_without_daemon.then(|| daemons.count().max(2)),
            is_disconnected: false,
            is_failing: false,
            jobs: BTreeMap::new(),
            handled: self.handled.clone(),
            running: FuturesUnordered::new(),
            items: 0,
            not_started: 0,
            streams: 0,
            stop: None,
            failure: None,
            closed_at: now,
            last_activity: now,
            empty_counts: 0,
            count_at: now + COUNT_INTERVAL,
            options,
            runtime,
            daemons,
        };
        worker.run(stop).await
    }
}

/// Why the worker takes no more items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The queue was empty. If an item still arrives, the worker goes on: more may follow from it.
    Drained,
    /// The worker has taken as many items as it should. Items that still arrive are returned.
    Enough,
    /// The caller has stopped the worker, or it has failed. Items whose handlers have not started
    /// are returned.
    Ended,
}

struct Worker<F, W, E> {
    queue: String,
    options: WorkOptions,
    handler: F,
    on_event: E,
    runtime: Runtime,
    /// The current daemon has the stream.
    daemons: Daemons,
    calls: Calls,
    backstop: Backstop,
    stream: ItemStream,
    /// When a daemon accepted the stream.
    opened_at: Option<Moment>,
    /// All further events of the stream have left the daemon after this moment: the worker then opened the stream, or
    /// sent a command whose answer it has read.
    events_after: Moment,
    /// A proxy or the daemon has ended the stream as a matter of routine, and the next one is not open yet.
    is_cut: bool,
    /// Streams that broke since the last event.
    broken_streams: u32,
    /// Attempts left to open the first stream. `None` if there is no limit, or once a stream was
    /// opened.
    first_attempts: Option<usize>,
    /// The stream is broken, and that was reported.
    is_disconnected: bool,
    /// Extensions fail, and that was reported.
    is_failing: bool,
    jobs: BTreeMap<Key, Job>,
    handled: HandledItems,
    running: FuturesUnordered<Handler<W>>,
    /// Items taken so far.
    items: u64,
    /// Those of them whose leases ended before their handlers could start.
    not_started: u64,
    /// Streams opened so far.
    streams: u64,
    stop: Option<Stop>,
    failure: Option<Status>,
    /// When the worker closed the stream.
    closed_at: Moment,
    /// When an item, a handler or a stream last changed something.
    last_activity: Moment,
    /// Counts in a row that found nothing to wait for.
    empty_counts: u32,
    count_at: Moment,
}

/// A running handler.
struct Handler<W> {
    key: Key,
    work: Abortable<Pin<Box<W>>>,
    /// Until the first poll. Another handler may block the task before that, for longer than the lease.
    unstarted: Option<(Arc<HandledItem>, Arc<dyn Clock>)>,
}

impl<W: Future<Output = Verdict>> Future for Handler<W> {
    type Output = (Key, Result<W::Output, Aborted>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut is_late = false;
        if let Some((item, clock)) = self.unstarted.take() {
            is_late = clock.now() >= item.lease.borrow().until;
            if !is_late {
                item.start();
            }
        }
        let ended = if is_late && !self.work.is_aborted() {
            Ok(Settlement::Expire.into())
        } else {
            ready!(self.work.poll_unpin(context))
        };
        Poll::Ready((std::mem::take(&mut self.key), ended))
    }
}

impl<F, W, E> Worker<F, W, E>
where
    F: Fn(v1::ReservedItem, watch::Receiver<LeaseState>) -> W,
    W: Future<Output = Verdict>,
    E: Fn(WorkEvent),
{
    async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), ClientError> {
        let clock = self.runtime.clock.clone();
        let mut stop = pin!(stop.fuse());
        loop {
            let now = clock.now();
            self.drop_expired(now);
            self.start_handlers(now);
            self.extend_due(now);
            self.settle_due(now);
            self.count_due(now);
            if self.is_over(now) {
                let goes_on = match self.stop {
                    Some(Stop::Drained) => self.empty_counts == 0,
                    Some(Stop::Enough) => self.items_left() > 0,
                    Some(Stop::Ended) | None => false,
                };
                if !goes_on {
                    return self.failure.map_or(Ok(()), |status| Err(status.into()));
                }
                (self.stop, self.stream) = (None, ItemStream::Paused { open_at: now });
            }
            let check = clock.sleep_until(now + CHECK_INTERVAL);
            let expiry = OptionFuture::from(self.next_expiry(now).map(|until| clock.sleep_until(until)));
            let waits_for_room = self.waits_for_room();
            tokio::select! {
                biased;
                () = &mut stop => self.stop(Stop::Ended),
                // This comes first, so that no handler takes a step after its lease.
                Some(()) = expiry => {}
                Some((key, ended)) = self.running.next(), if !self.running.is_empty() => {
                    // The handler may have made `stop` complete. Then close the stream before
                    // returning the item, or the daemon could deliver it here again.
                    if (&mut stop).now_or_never().is_some() {
                        self.stop(Stop::Ended);
                    }
                    self.on_handler_ended(&key, ended);
                }
                (answer, address) = self.calls.next() => self.on_answer(answer, &address),
                event = self.stream.next(&self.runtime), if !waits_for_room => self.on_stream_event(event),
                () = check => {}
            }
        }
    }

    fn is_over(&self, now: Moment) -> bool {
        let is_quiet = self.stream.is_closed() || now >= self.last_activity + CLOSE_GRACE;
        self.stop.is_some() && self.jobs.is_empty() && is_quiet
    }

    /// Takes no more items.
    fn stop(&mut self, why: Stop) {
        if self.stop != Some(Stop::Ended) {
            self.stop = Some(why);
        }
        let now = self.runtime.clock.now();
        if !self.stream.is_closing() {
            self.stream.close();
            self.closed_at = now;
        }
        self.last_activity = now;
        if why == Stop::Ended {
            self.jobs.values().for_each(|job| job.handled.item.stop());
            for key in self.keys_where(|job| matches!(job.stage, Stage::Waiting(_))) {
                self.settle(&key, not_started());
            }
        }
    }

    fn fail(&mut self, address: String, status: Status) {
        (self.on_event)(WorkEvent::Failed { address, status: status.clone() });
        self.failure = Some(status);
        self.stop(Stop::Ended);
    }

    fn keys_where(&self, condition: impl Fn(&Job) -> bool) -> Vec<Key> {
        self.jobs.iter().filter(|(_, job)| condition(job)).map(|(key, _)| key.clone()).collect()
    }

    /// How many more items [`WorkOptions::max_items`] allows.
    fn items_left(&self) -> u64 {
        self.options.max_items.unwrap_or(u64::MAX).saturating_sub(self.items - self.not_started)
    }

    fn max_in_flight(&self) -> usize {
        usize::from(self.options.max_in_flight.max(1))
    }

    // --------------------------------------------------------------------------------
    // Handlers

    /// When the first lease of a running handler expires.
    fn next_expiry(&self, now: Moment) -> Option<Moment> {
        let running = self.jobs.values().filter(|job| matches!(job.stage, Stage::Running(_)));
        running.map(|job| job.lease.borrow().until).filter(|until| *until > now).min()
    }

    /// Gives up items whose leases are no longer valid.
    fn drop_expired(&mut self, now: Moment) {
        let watches_lease = self.options.handler_watches_lease;
        for key in self.keys_where(|job| !job.may_be_valid(now)) {
            let job = &self.jobs[&key];
            match &job.stage {
                Stage::Waiting(_) => {
                    self.not_started += 1;
                    (self.on_event)(WorkEvent::NotStarted { id: key.0.clone() });
                }
                Stage::Running(_) if watches_lease || job.own_ack() == AckProgress::Running => continue,
                Stage::Running(handle) => handle.abort(),
                Stage::Settling(_) => continue,
            }
            self.give_up(&key);
        }
    }

    /// Returns an item that no handler works on any more, for the time when its lease expires, as far
    /// as this worker knows. So an item that was never started uses no attempt.
    fn give_up(&mut self, key: &Key) {
        let Some(job) = self.jobs.get(key) else { return };
        if job.is_lost() {
            self.jobs.remove(key);
            return;
        }
        let left = job.lease.borrow().until.since(self.runtime.clock.now());
        let reason = "its worker gave it up when the lease had expired".to_owned();
        let settlement = if job.handled.item.has_started() { Settlement::Nack } else { Settlement::Return };
        self.settle(key, settlement(Refused { reason, delay: Some(left) }));
        if let Some(settling) = self.settling(key) {
            settling.is_silent = true;
        }
    }

    /// Starts handlers for waiting items, in the order of their arrival.
    fn start_handlers(&mut self, now: Moment) {
        let running = self.jobs.values().filter(|job| matches!(job.stage, Stage::Running(_))).count();
        let free = self.max_in_flight().saturating_sub(running);
        let mut waiting = self.keys_where(|job| matches!(job.stage, Stage::Waiting(_)));
        waiting.sort_by_key(|key| self.jobs[key].number);
        for key in waiting.into_iter().take(free) {
            let Some(job) = self.jobs.get_mut(&key) else { continue };
            if job.confirm_by.is_some() || !job.may_be_valid(self.runtime.clock.now()) {
                return;
            }
            let Stage::Waiting(item) = &mut job.stage else { continue };
            let handler = (self.handler)(std::mem::take(item), job.lease.subscribe());
            let (work, handle) = abortable(Box::pin(handler));
            job.stage = Stage::Running(handle);
            // A handler may do its work before it returns its future.
            if !job.may_be_valid(self.runtime.clock.now()) {
                job.handled.item.start();
            }
            let unstarted = Some((job.handled.item.clone(), self.runtime.clock.clone()));
            self.running.push(Handler { key, work, unstarted });
            self.last_activity = now;
        }
    }

    fn on_handler_ended(&mut self, key: &Key, ended: Result<Verdict, Aborted>) {
        self.last_activity = self.runtime.clock.now();
        // The item was given up if its lease was lost and the handler was dropped.
        let Ok(Verdict { mut settlement, is_dead, details }) = ended else { return };
        let Some(job) = self.jobs.get_mut(key) else { return };
        (job.is_dead, job.details) = (is_dead, self.daemons.bearer().blank_in(details));
        if let Settlement::Nack(refused) | Settlement::Return(refused) = &mut settlement {
            refused.reason = self.daemons.bearer().blank_in(std::mem::take(&mut refused.reason));
        }
        match (job.own_ack(), settlement) {
            // A plain ack could finish the item without its effects.
            (AckProgress::Answered(v1::LeaseOutcome::Unspecified), _) => {
                let reason = "the ack has an outcome that this client does not know";
                self.settle(key, Settlement::Nack(reason.into()));
            }
            // The lease has ended, so this ack only frees the item's place on the stream.
            (AckProgress::Answered(outcome), _) => {
                self.settle(key, Settlement::Ack);
                if let Some(settling) = self.settling(key) {
                    settling.is_silent = outcome == v1::LeaseOutcome::Ok;
                }
            }
            (_, settlement) if settlement == Settlement::Expire || job.is_lost() => self.give_up(key),
            (AckProgress::Postponed, Settlement::Nack(refused)) => {
                self.settle(key, Settlement::Return(refused))
            }
            (AckProgress::None | AckProgress::Running | AckProgress::Postponed, settlement) => {
                self.settle(key, settlement);
            }
        }
    }

    // --------------------------------------------------------------------------------
    // Acks and nacks

    /// Sends an ack or nack on the stream that delivered the item. If that stream is gone,
    /// [`Worker::settle_due`] sends it in a call.
    fn settle(&mut self, key: &Key, settlement: Settlement) {
        let now = self.runtime.clock.now();
        let Some(job) = self.jobs.get_mut(key) else { return };
        job.handled.item.give_up();
        let is_on_stream = job.stream == self.streams && self.stream.send(job, &settlement);
        job.stage = Stage::Settling(Settling {
            settlement,
            is_on_stream,
            is_in_call: false,
            is_silent: false,
            failures: 0,
            doubt: Doubt::default(),
            try_at: now,
        });
    }

    /// Sends acks and nacks that are not on the stream.
    fn settle_due(&mut self, now: Moment) {
        for job in self.jobs.values_mut() {
            let patience = extension_timeout(job.ttl());
            if let Stage::Settling(settling) = &mut job.stage {
                // If the daemon of the stream hangs, another one has to get a call within the lease.
                if now >= settling.try_at + patience {
                    settling.leave_stream();
                }
            }
        }
        // See CLOSE_GRACE. Acks need not wait, because an item that is done is not delivered again.
        let keeps_nacks = self.stream.is_closing() && now < self.closed_at + CLOSE_GRACE;
        let is_due = |settling: &Settling| {
            let is_sent = settling.is_on_stream || settling.is_in_call;
            let is_kept = keeps_nacks && settling.settlement != Settlement::Ack;
            !is_sent && !is_kept && settling.try_at <= now
        };
        let mut keys =
            self.keys_where(|job| matches!(&job.stage, Stage::Settling(settling) if is_due(settling)));
        if keys.is_empty() || !self.calls.can_settle() {
            return;
        }
        keys.truncate(limits::BATCH_ITEMS_MAX);
        self.calls.settle(keys.iter().filter_map(|key| match self.jobs.get(key) {
            Some(job @ Job { stage: Stage::Settling(settling), .. }) => Some((job, &settling.settlement)),
            Some(_) | None => None,
        }));
        for key in &keys {
            if let Some(settling) = self.settling(key) {
                settling.is_in_call = true;
            }
        }
    }

    fn settling(&mut self, key: &Key) -> Option<&mut Settling> {
        match &mut self.jobs.get_mut(key)?.stage {
            Stage::Settling(settling) => Some(settling),
            Stage::Waiting(_) | Stage::Running(_) => None,
        }
    }

    fn on_settled(&mut self, key: &Key, result: Result<LeaseEnd, Status>, address: &str) {
        let LeaseEnd { outcome, is_removed } = match result {
            Ok(end) => end,
            Err(status) => return self.on_settle_failed(key, status, address),
        };
        let Some(settling) = self.settling(key) else { return };
        let was_done = settling.settlement == Settlement::Ack;
        // The first attempt of an ack may have succeeded although its answer was lost.
        let is_success = outcome == v1::LeaseOutcome::Ok
            || (was_done && outcome == v1::LeaseOutcome::AlreadyDone && !is_removed);
        if !is_success && !settling.is_silent {
            (self.on_event)(WorkEvent::LeaseEnded { id: key.0.clone(), outcome, was_done });
        }
        self.jobs.remove(key);
    }

    /// Tries again until the lease has expired.
    fn on_settle_failed(&mut self, key: &Key, status: Status, address: &str) {
        let now = self.runtime.clock.now();
        let entropy = self.runtime.entropy.clone();
        let Some(job) = self.jobs.get_mut(key) else { return };
        let is_expired = now >= job.lease.borrow().until;
        let Stage::Settling(settling) = &mut job.stage else { return };
        settling.failures = settling.failures.saturating_add(1);
        settling.try_at = now + pause_after(settling.failures, &*entropy);
        settling.is_in_call = false;
        settling.is_on_stream = false;
        settling.doubt.note(&status);
        if is_temporary(&status) && !(is_expired && settling.failures >= SETTLE_ATTEMPTS) {
            return;
        }
        let was_done = settling.settlement == Settlement::Ack;
        let is_silent = settling.is_silent;
        if !is_silent {
            let id = key.0.clone();
            let address = address.to_owned();
            (self.on_event)(WorkEvent::NotSettled {
                id,
                address,
                status: settling.doubt.error(status),
                was_done,
            });
        }
        // The item may still be in flight on its stream. There it would take the place of another one.
        if job.stream == self.streams && self.stop.is_none() && self.stream.is_open() {
            self.leave_stream();
            self.stream = ItemStream::Paused { open_at: now };
        }
        self.jobs.remove(key);
    }

    // --------------------------------------------------------------------------------
    // Leases

    /// Extends the leases that are due, together with those that are due soon.
    fn extend_due(&mut self, now: Moment) {
        let due = self.jobs.values().filter(|job| job.needs_lease() && job.extend_at <= now);
        let Some(first) = due.min_by_key(|job| job.extend_at).filter(|_| self.calls.can_extend()) else {
            return;
        };
        // The header speaks for all leases of a call.
        let reclaim = first.handled.item.reclaim();
        let is_due_soon = |job: &&Job| {
            job.needs_lease()
                && job.extend_at <= now + job.ttl() / 10
                && job.handled.item.reclaim() == reclaim
        };
        let jobs: Vec<&Job> = self.jobs.values().filter(is_due_soon).take(limits::BATCH_ITEMS_MAX).collect();
        self.calls.extend(&jobs, reclaim, self.running.is_empty());
    }

    fn on_extended(&mut self, key: &Key, extension: Extension, address: &str) {
        let now = self.runtime.clock.now();
        let Some(job) = self.jobs.get_mut(key) else { return };
        match extension {
            Extension::Extended { sent, remaining } => {
                // After one slow write, a second extension leaves more. If all are slow, little is better than nothing.
                let needed = if job.lease.borrow().is_confirmed { Duration::ZERO } else { job.ttl() / 2 };
                job.lease.send_modify(|lease| lease.extend(sent, remaining));
                job.confirm_by.take_if(|_| job.lease.borrow().is_valid(now + needed));
                job.extend_at = sent + extension_interval(job.ttl());
                if std::mem::take(&mut self.is_failing) {
                    (self.on_event)(WorkEvent::ExtensionResumed);
                }
            }
            Extension::Ended(outcome) => {
                // After an ack of the handler, the outcome of that ack is reported instead.
                if job.needs_lease() && matches!(job.own_ack(), AckProgress::None | AckProgress::Postponed) {
                    (self.on_event)(WorkEvent::LeaseEnded { id: key.0.clone(), outcome, was_done: false });
                }
                self.lose(key);
            }
            Extension::Failed(status) => {
                if job.lease.borrow().is_valid(now) && job.handled.item.learn_recovery(&status) {
                    job.extend_at = now;
                    return;
                }
                job.extend_at = now + extension_retry_pause(job.ttl());
                // Report the first failure only.
                if !std::mem::replace(&mut self.is_failing, true) {
                    (self.on_event)(WorkEvent::ExtensionFailed { address: address.to_owned(), status });
                }
            }
        }
    }

    /// A daemon has reported that the lease has ended.
    fn lose(&mut self, key: &Key) {
        let Some(job) = self.jobs.get_mut(key) else { return };
        match &mut job.stage {
            Stage::Waiting(_) | Stage::Running(_) => {
                job.lease.send_modify(|lease| lease.loss = Some(Loss::Taken));
            }
            // The lease may have ended because of this ack or nack. Another call returns its
            // outcome.
            Stage::Settling(settling) => settling.leave_stream(),
        }
    }

    fn on_answer(&mut self, answer: Answer, address: &str) {
        match answer {
            Answer::Extended(results) => {
                results.into_iter().for_each(|(key, extension)| self.on_extended(&key, extension, address));
            }
            Answer::Settled(results) => {
                results.into_iter().for_each(|(key, result)| self.on_settled(&key, result, address));
                self.last_activity = self.runtime.clock.now();
            }
            Answer::Counted { taken, more } => self.on_counted(taken, more, address),
        }
    }

    // --------------------------------------------------------------------------------
    // Draining

    /// While the worker has an item, more can come: from its effects, from its group, or the item itself.
    fn count_due(&mut self, now: Moment) {
        let is_due =
            self.options.drain && self.stop.is_none() && self.stream.is_open() && now >= self.count_at;
        if is_due && self.jobs.is_empty() && self.calls.can_count() {
            self.calls.count(self.items);
        }
    }

    fn on_counted(&mut self, taken: u64, more: Result<bool, Status>, address: &str) {
        self.count_at = self.runtime.clock.now() + COUNT_INTERVAL;
        if taken != self.items || self.stop.is_some() {
            return;
        }
        // A worker that may not count must not wait for ever.
        let is_idle = more.as_ref().map_or_else(|status| !is_temporary(status), |more| !more);
        self.empty_counts = if is_idle { self.empty_counts + 1 } else { 0 };
        match more {
            _ if self.empty_counts < 2 => {}
            Ok(_) => self.stop(Stop::Drained),
            Err(status) => self.fail(address.to_owned(), status),
        }
    }

    // --------------------------------------------------------------------------------
    // The stream

    /// Each new stream delivers `max_in_flight` more items. With every cut, a busy worker would keep more
    /// of them from other workers.
    fn waits_for_room(&self) -> bool {
        self.is_cut && self.jobs.values().filter(|job| job.needs_lease()).count() >= self.max_in_flight()
    }

    fn on_stream_event(&mut self, event: StreamEvent) {
        match event {
            StreamEvent::Due => self.open_stream(),
            StreamEvent::Opened => {
                self.first_attempts = None;
                self.calls.follow(&self.daemons);
                self.opened_at = Some(self.runtime.clock.now());
                if std::mem::take(&mut self.is_disconnected) {
                    let address = self.daemons.address().to_owned();
                    (self.on_event)(WorkEvent::Reconnected { address });
                }
            }
            StreamEvent::Received(event) => {
                self.broken_streams = 0;
                self.last_activity = self.runtime.clock.now();
                self.on_event_received(event);
            }
            StreamEvent::Broken(status) => self.on_stream_broken(self.daemons.unless_renewed(status)),
        }
    }

    fn open_stream(&mut self) {
        let left = usize::try_from(self.items_left().max(1)).unwrap_or(usize::MAX);
        let open = Open {
            queue: self.queue.clone(),
            max_in_flight: i32::try_from(self.max_in_flight().min(left)).ok(),
            lease_ttl: self.options.lease_ttl.map(to_proto),
            client_extends: true,
            consumer: super::consumer_name(),
            heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)),
            batches: true,
        };
        (self.opened_at, self.is_cut) = (None, false);
        self.streams += 1;
        self.events_after = self.runtime.clock.now();
        self.stream = ItemStream::open(&self.runtime, &self.daemons, open);
    }

    fn on_event_received(&mut self, event: Event) {
        match event {
            Event::Item(item) => self.take(item),
            Event::Settled(Settled { lease: Some(lease), result, ending }) => {
                let result = match result {
                    Some(settled::Result::Outcome(outcome)) => Ok(LeaseEnd::of(outcome, ending)),
                    Some(settled::Result::Error(error)) => Err(item_error(&error)),
                    None => Err(Status::unavailable("the daemon's answer has no result")),
                };
                let address = self.daemons.address().to_owned();
                let key = (lease.id, lease.lease_id);
                if let Some(&mut Settling { is_on_stream: true, try_at, .. }) = self.settling(&key) {
                    self.events_after = self.events_after.max(try_at);
                }
                self.on_settled(&key, result, &address);
            }
            Event::Lost(Lost { lease: Some(lease) }) => self.lose(&(lease.id, lease.lease_id)),
            // Leases are extended by calls; see the module.
            Event::Extended(_)
            | Event::Settled(Settled { lease: None, .. })
            | Event::Lost(Lost { lease: None }) => {}
        }
    }

    fn take(&mut self, item: v1::ReservedItem) {
        let now = self.runtime.clock.now();
        let job = Job::new(item, self.items, self.streams, &self.handled, self.events_after, now);
        let key = job.key();
        if self.jobs.contains_key(&key) {
            return;
        }
        self.backstop.add(&job);
        self.jobs.insert(key.clone(), job);
        self.empty_counts = 0;
        self.count_at = now + COUNT_INTERVAL;
        match self.stop {
            Some(Stop::Enough | Stop::Ended) => self.settle(&key, not_started()),
            Some(Stop::Drained) | None => self.items += 1,
        }
        let takes_items = matches!(self.stop, Some(Stop::Drained) | None);
        if takes_items && self.items_left() == 0 {
            self.stop(Stop::Enough);
        }
    }

    /// Acks and nacks on the stream get no answer any more.
    fn leave_stream(&mut self) {
        for job in self.jobs.values_mut() {
            if let Stage::Settling(settling) = &mut job.stage {
                settling.leave_stream();
            }
        }
    }

    fn on_stream_broken(&mut self, status: Status) {
        self.leave_stream();
        if self.stop.is_some() {
            return;
        }
        let now = self.runtime.clock.now();
        if self.opened_at.is_some_and(|opened_at| is_cut(&status, now.since(opened_at))) {
            self.daemons.advance(&status);
            (self.stream, self.is_cut, self.broken_streams) = (ItemStream::Paused { open_at: now }, true, 0);
            return;
        }
        let address = self.daemons.address().to_owned();
        self.first_attempts = self.first_attempts.map(|left| left.saturating_sub(1));
        if self.first_attempts == Some(0) || !is_temporary(&status) {
            return self.fail(address, status);
        }
        self.daemons.advance(&status);
        let pause = pause_after(self.broken_streams, &*self.runtime.entropy);
        let pause = pause.max(retry_delay(&status).unwrap_or_default());
        self.broken_streams = self.broken_streams.saturating_add(1);
        self.stream = ItemStream::Paused { open_at: now + pause };
        if self.first_attempts.is_none() && !std::mem::replace(&mut self.is_disconnected, true) {
            let in_flight = self.jobs.len();
            (self.on_event)(WorkEvent::Disconnected { address, status, in_flight });
        }
    }
}

/// Returns an item whose handler has not started, so that another worker can get it at once.
fn not_started() -> Settlement {
    let reason = "the worker was stopped before it started this item".to_owned();
    Settlement::Return(Refused { reason, delay: Some(Duration::ZERO) })
}
