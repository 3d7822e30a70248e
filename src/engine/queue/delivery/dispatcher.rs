//! [`Dispatcher`]: the task that gets items of one queue for the calls of this daemon that wait for
//! them.
//!
//! It claims as many items as all waiters want together, and assigns them to the waiters that came
//! first. Then [`Leasing`](super::Leasing) leases the items in the background, while the dispatcher
//! goes on with the next waiters. It wakes up when a waiter comes, when a node has chosen this daemon for an item,
//! when the next delay or lease expires, and every few seconds in case a wake-up got lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use event_listener::EventListener;
use futures::{FutureExt, select_biased};

use super::claim::{Claim, order_time_ms, share_of};
use super::dispatchers::{Candidates, Dispatchers};
use super::findings::{Coverage, Findings, NextClaim};
use crate::consensus::register::queue_claim::{ClaimResult, ClaimedItem};
use crate::consensus::register::{RegisterError, Subscription, Topic, Turn};
use crate::node::operation::{IdlePlace, IdleTerms};
use crate::queue::QueueOptions;
use crate::queue::item::parse_member;
use crate::queue::limiter::CHECK_INTERVAL;
use crate::queue::limiter::keeper::LimitKeeper;
use crate::queue::waiting::{CLAIM_MAX, ItemWaitQueue};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{NodeIndex, QueueName};

/// Waiters that come this soon after a claim that found nothing need no claim of their own.
const RECENT: Duration = Duration::from_millis(250);
/// How long the task stays when no call waits. Consumers often come back at once.
const LINGER: Duration = Duration::from_secs(5);
/// How long a daemon without waiters stays in the idle list, for the same reason.
const LEAVE_AFTER: Duration = Duration::from_millis(50);
/// A claim that leaves ready items wakes this many daemons. So their number doubles with each round trip of a burst.
const WAKES_MAX: usize = 2;
/// Claims pause while this many claimed items are being leased, because a claim may have to name them all.
const LEASING_MAX: usize = 1_024;
/// The longest pause after a failed claim, or while no item may be leased after a recovery.
const FAILED_PAUSE: Duration = Duration::from_millis(250);
/// When a delay or lease expires, the next claim follows within this time. The exact moment is
/// random, so that daemons do not all claim at once.
const AFTER_DUE: Duration = Duration::from_millis(10);

/// The pause until claimed items are leased, and counted by the limiter.
const LEASING_PAUSE: Duration = Duration::from_millis(1);
/// When to look whether the daemons that were claiming have left room.
const ROOM_TAKEN_PAUSE: Duration = Duration::from_millis(50);

/// The task of one wait queue.
struct Dispatcher {
    all: Arc<Dispatchers>,
    queue: QueueName,
    limits: Arc<LimitKeeper>,
}

/// The next step of the dispatcher after a claim.
#[derive(Clone, Copy)]
enum Next {
    /// No call waits.
    Idle,
    /// Claim again at once.
    Again,
    /// Wait this long, or until the queue's event wakes the dispatcher.
    Sleep(Duration),
    /// The daemon is in the idle list, and needs no timer.
    Rest,
}

impl Dispatchers {
    /// Starts the task of a wait queue that was just created.
    pub fn start(self: &Arc<Self>, queue: &QueueName) {
        let limits = Arc::new(LimitKeeper::new(self.leaser.limiter.clone(), queue.clone()));
        let dispatcher = Dispatcher { all: self.clone(), queue: queue.clone(), limits };
        self.items.runtime().spawner.spawn(dispatcher.run().boxed());
    }
}

impl Dispatcher {
    async fn run(self) {
        let all = &self.all;
        let _permits = Subscription::new(all.items.registers.cluster(), Topic::Permits);
        let mut subscription = None;
        let mut idle_since = None;
        // Listen before claiming, so that nothing that happens in between is missed.
        while let Some(woken) = self.begin_look() {
            if all.shutdown.has_begun() {
                self.leave_idle_list();
                all.wait_queues.lock().remove(&self.queue);
                return;
            }
            self.update_subscription(&mut subscription);
            let next = self.claim_for_waiters().await;
            let now = all.items.now();
            let was_idle_since = idle_since.take();
            match next {
                Next::Again => {}
                Next::Sleep(pause) => self.sleep(now + pause, woken).await,
                Next::Rest => all.idle_queues.poll_until(&self.queue, self.sleep(Moment::FAR, woken)).await,
                Next::Idle => {
                    let since = *idle_since.insert(was_idle_since.unwrap_or(now));
                    let Some(until) = self.wind_down(since, now) else { return };
                    self.sleep(until, woken).await;
                }
            }
        }
    }

    /// Returns the event of the next change. `None` if the wait queue has ended.
    fn begin_look(&self) -> Option<EventListener> {
        self.all.wait_queues.with(&self.queue, |waiting| {
            waiting.clear_alarm(self.all.items.now());
            waiting.wake.listen()
        })
    }

    /// Subscribes to the channel of the queue for as long as this daemon needs every announcement.
    fn update_subscription(&self, subscription: &mut Option<Subscription>) {
        let now = self.all.items.now();
        let is_needed = self.all.wait_queues.with(&self.queue, |waiting| {
            waiting.set_subscribed(now < waiting.sharing.listens_until());
            waiting.hearing().is_subscribed()
        });
        if is_needed != Some(true) {
            *subscription = None;
        } else if subscription.is_none() {
            let topic = Topic::Queue(self.queue.as_str());
            *subscription = Some(Subscription::new(self.all.items.registers.cluster(), topic));
        }
    }

    /// Sleeps until this moment, the alarm or the end of the subscription, or until it is `woken`.
    async fn sleep(&self, until: Moment, woken: EventListener) {
        let all = &self.all;
        let mut woken = woken.fuse();
        let next_reason = |waiting: &mut ItemWaitQueue| {
            let unsubscribe = waiting.hearing().is_subscribed().then(|| waiting.sharing.listens_until());
            let at = waiting.alarm().into_iter().chain(unsubscribe).fold(until, Moment::min);
            (at, waiting.alarm_moved.listen())
        };
        while let Some((at, moved)) = all.wait_queues.with(&self.queue, next_reason)
            && all.items.now() < at
        {
            select_biased! {
                () = woken => return,
                () = all.shutdown.wait().fuse() => return,
                () = moved.fuse() => {}
                () = all.items.runtime().clock.sleep_until(at).fuse() => {}
            }
        }
    }

    /// No call has waited `since` a moment. Leaves the idle list soon after it, and ends the wait queue later. Returns
    /// when to look again; `None` if it has ended.
    fn wind_down(&self, since: Moment, now: Moment) -> Option<Moment> {
        if now < since + LEAVE_AFTER {
            return Some(since + LEAVE_AFTER);
        }
        self.leave_idle_list();
        let mut queues = self.all.wait_queues.lock();
        if now >= since + LINGER && queues.get(&self.queue)?.waiters.is_empty() {
            queues.remove(&self.queue);
            return None;
        }
        Some(since + LINGER)
    }

    /// Also ends spare marks, which only this daemon's next claim would end in time.
    fn leave_idle_list(&self) {
        let now = self.all.items.now();
        let leave = |waiting: &mut ItemWaitQueue| {
            // A daemon that keeps putting claims again soon.
            let ends_marks = !waiting.hearing().is_subscribed() && waiting.marks.end_all(now);
            let was_listed = waiting.hearing().place() != IdlePlace::Absent;
            if was_listed {
                waiting.set_place(IdlePlace::Absent, now);
                waiting.audits.note_listed_everywhere(false);
            }
            (was_listed || ends_marks).then_some(ends_marks)
        };
        if let Some(ends_marks) = self.all.wait_queues.with(&self.queue, leave).flatten() {
            self.all.idle_queues.leave(&self.queue, ends_marks);
        }
    }

    /// Claims as many items as the waiters want, and starts to lease them.
    async fn claim_for_waiters(&self) -> Next {
        let all = &self.all;
        let arrivals =
            |waiting: &mut ItemWaitQueue| (!waiting.waiters.is_empty()).then(|| waiting.arrivals());
        let Some(arrivals) = all.wait_queues.with(&self.queue, arrivals).flatten() else { return Next::Idle };
        if all.leaser.leases.check_grants().is_err() {
            return self.fail(None);
        }
        let deadline = all.items.deadline();
        let options = match all.options.for_delivery(&self.queue, deadline).await {
            Ok(options) => options,
            Err(error) => return self.fail(Some(error)),
        };
        if options.is_paused {
            return self.wait_for_room(arrivals, all.poll_interval).await;
        }
        let room = match self.room(&options, arrivals, deadline).await {
            Ok(room) => room,
            Err(next) => return next,
        };
        let can_wait = || all.wait_queues.with(&self.queue, |waiting| waiting.has_last_try()) == Some(false);
        let admitted =
            if options.is_limited() && can_wait() { self.limits.admit(room).await } else { Ok(None) };
        let Ok(admission) = admitted.map(|turn| turn.map(Arc::new)) else {
            return self.wait_for_room(arrivals, ROOM_TAKEN_PAUSE).await;
        };
        let asked = all.items.now();
        let claim = match self.prepare_claim(asked, room, &options) {
            Ok(claim) => claim,
            Err(next) => return next,
        };
        match claim.send(&all.items, &self.queue, deadline).await {
            Ok(Some(claimed)) => self.assign(claimed, &claim, asked, &options, admission),
            Ok(None) => {
                self.note_unanswered();
                Next::Again
            }
            Err(error) => {
                self.note_unanswered();
                self.fail(Some(error))
            }
        }
    }

    /// The next claim asks all nodes, and ends the marks that this one may have left.
    fn note_unanswered(&self) {
        self.all.wait_queues.with(&self.queue, |waiting| {
            waiting.marks.note_spare();
            waiting.audits.request(Moment::ZERO);
        });
    }

    /// How many items may be delivered. The error says what to do instead, if the limits allow none.
    async fn room(&self, options: &QueueOptions, arrivals: u64, deadline: Moment) -> Result<usize, Next> {
        let all = &self.all;
        if !options.is_limited() {
            return Ok(usize::MAX);
        }
        if all.wait_queues.with(&self.queue, |waiting| waiting.marks.count_leasing() > 0) == Some(true) {
            return Err(Next::Sleep(LEASING_PAUSE));
        }
        let room = self.limits.room(options, all.leaser.limiter.wanted(&self.queue), deadline).await;
        let room = room.map_err(|error| self.fail(Some(all.items.harmless(error))))?;
        let leased = all.wait_queues.with(&self.queue, |waiting| {
            waiting.is_limited = true;
            if !self.limits.uses_share() {
                waiting.give_up_own();
            }
            self.lease_own_in_share(waiting, options)
        });
        if room.items == 0 {
            all.items.meter().limited.inc();
            return Err(self.wait_for_room(arrivals, room.wait.unwrap_or(CHECK_INTERVAL)).await);
        }
        match (room.items as usize).saturating_sub(leased.unwrap_or(0)) {
            0 => Err(Next::Again),
            left => Ok(left),
        }
    }

    /// A pause or a limit allows no item for these `arrivals`, perhaps for the time `wait`. The idle list wakes one
    /// daemon for a free permit, and only its front keeps timers. A daemon with a share looks after that by itself.
    async fn wait_for_room(&self, arrivals: u64, wait: Duration) -> Next {
        let all = &self.all;
        let began = all.items.now();
        let until = began + self.pause_waiters(arrivals, wait);
        let entry = |waiting: &mut ItemWaitQueue| {
            let is_idle = !waiting.waiters.is_empty() && !waiting.hearing().is_subscribed();
            is_idle.then_some(waiting.hearing())
        };
        let entry = all.wait_queues.with(&self.queue, entry).flatten().filter(|_| !self.limits.holds_share());
        let Some(hearing) = entry else { return Next::Sleep(until.since(began)) };
        let before = hearing.place();
        let mut place = before;
        if !hearing.is_listed_after(began - all.poll_interval / 2) {
            place = all.idle_queues.enter(&self.queue).await;
            all.wait_queues.with(&self.queue, |waiting| waiting.set_place(place, began));
        }
        match (before, place) {
            // A permit may have become free before the daemon was in the list.
            (IdlePlace::Absent, IdlePlace::Front | IdlePlace::Behind) => Next::Again,
            (_, IdlePlace::Behind) => Next::Sleep(self.pause(None)),
            (_, IdlePlace::Front | IdlePlace::Absent) => Next::Sleep(until.since(all.items.now())),
        }
    }

    /// Leases items that this daemon has put, as far as its share of the limits has room. Returns their number.
    fn lease_own_in_share(&self, waiting: &mut ItemWaitQueue, options: &QueueOptions) -> usize {
        let mut count = 0;
        while let Some((waiter, items)) =
            waiting.take_own(self.limits.room_for_own(options), self.all.items.now())
        {
            let lease_id = || self.limits.lease_id(self.all.leaser.new_lease_id());
            let leases: Vec<_> = items.into_iter().map(|item| (item.id, lease_id())).collect();
            count += leases.len();
            self.limits.begin_own(leases.len());
            let candidates =
                Candidates::OwnInShare { leases, options: options.clone(), limits: self.limits.clone() };
            self.all.start_delivery(&self.queue, waiter, candidates);
        }
        count
    }

    /// Decides what to claim. The error says what to do instead, if no claim is needed.
    fn prepare_claim(&self, now: Moment, room: usize, options: &QueueOptions) -> Result<Claim, Next> {
        let unix_ms = order_time_ms(self.all.items.cluster());
        let round_trip = self.all.items.cluster().round_trip();
        let dealer = self.all.items.cluster().dealer();
        let mut queues = self.all.wait_queues.lock();
        let Some(waiting) = queues.get_mut(&self.queue) else { return Err(Next::Idle) };
        waiting.is_limited = options.is_limited();
        waiting.sharing.adapt_grace(round_trip, waiting.is_limited);
        let wanted = waiting.wanted().min(room).min(CLAIM_MAX);
        let spare_room = room - wanted;
        if wanted == 0 {
            return Err(Next::Idle);
        }
        if waiting.marks.count_leasing() >= LEASING_MAX {
            return Err(Next::Sleep(LEASING_PAUSE));
        }
        if let Some(recent_until) = waiting.recently_empty_until(now)
            && !waiting.audits.is_requested(now)
            && waiting.has_tried_all()
            && waiting.own.is_empty()
        {
            return Err(Next::Sleep(recent_until.since(now)));
        }
        if let Some(until) = waiting.waits_for_put(now) {
            return Err(Next::Sleep(until.since(now)));
        }
        let before = waiting.begin_claim(now, unix_ms);
        let is_idle = waiting.has_patient_waiter() && !waiting.hearing().is_subscribed();
        let idle = IdleTerms {
            standing: is_idle.then(|| self.all.idle_queues.standing()),
            // Behind `before` are this daemon's own items, whose puts have woken others already.
            wakes: if before.is_some() { 0 } else { WAKES_MAX.min(spare_room) },
            soon: self.all.idle_queues.soon(),
        };
        mutant!(ClaimsWakeNoDaemon, let idle = IdleTerms { wakes: 0, ..idle });
        let is_audit = self.begins_audit(waiting, dealer, now);
        let ends_marks = is_audit || waiting.marks.has_spare();
        mutant!(MarksOutlastUse, let ends_marks = false);
        Ok(Claim {
            wanted,
            is_audit,
            changes: waiting.changes(),
            arrivals: waiting.arrivals(),
            ends_marks_except: ends_marks.then(|| waiting.marks.end_spare(now)),
            before,
            first_own: waiting.own.first(),
            idle,
        })
    }

    /// Whether the claim that begins now asks all nodes.
    fn begins_audit(&self, waiting: &mut ItemWaitQueue, dealer: Option<NodeIndex>, now: Moment) -> bool {
        // A call that leaves without an item must not miss one that a quorum has.
        let needs_quorum = waiting.has_last_try();
        // That saves a claim if the audit would follow soon.
        let is_near = waiting.needs_audit_before(now + self.all.idle_queues.soon())
            || !waiting.has_tried_all() && waiting.audits.requested().is_some();
        let is_early = is_near && waiting.audits.may_be_early(now);
        let is_audit = needs_quorum || is_early || waiting.audits.is_due(dealer, now);
        mutant!(NoAudits, let is_audit = needs_quorum || dealer.is_none());
        mutant!(DealerSaysEmpty, let is_audit = waiting.audits.is_due(dealer, now));
        if is_audit {
            let half = self.all.poll_interval / 2;
            waiting.audits.begin(dealer, now, now + half + self.all.items.runtime().entropy.jitter(half));
        }
        is_audit
    }

    /// Assigns claimed items to the waiters, and notes what the claim says about the queue.
    fn assign(
        &self,
        claimed: ClaimResult,
        claim: &Claim,
        asked: Moment,
        options: &QueueOptions,
        admission: Option<Arc<Turn>>,
    ) -> Next {
        let all = &self.all;
        let ClaimResult { mut items, next_due, contended, is_cut_short, place, lacks_dealer } = claimed;
        let found = items.len();
        let coverage = Coverage::of(found, claim.wanted, is_cut_short);

        let mut queues = all.wait_queues.lock();
        let Some(waiting) = queues.get_mut(&self.queue) else { return Next::Idle };
        let now = all.items.now();
        waiting.last_error = None;
        waiting.sharing.note_claimed(contended, found, now);
        items.iter().for_each(|item| waiting.own.remove(item.place));
        items.sort_by_key(|item| !waiting.audits.trusts(&item.nodes));
        items.truncate(claim.wanted);
        let mut items = VecDeque::from(items);
        self.start_leasing(waiting, &mut items, options, admission);
        let has_left_some = found > claim.wanted || !items.is_empty();
        if has_left_some || lacks_dealer {
            waiting.marks.note_spare();
        }
        let is_outdated = waiting.changes() != claim.changes;
        if coverage == Coverage::Whole && !has_left_some {
            self.note_empty(waiting, claim, asked, next_due, options);
        }
        waiting.note_claimed_place(place, claim.is_audit, asked);
        let findings = Findings {
            coverage,
            may_hide_items: claim.before.is_some()
                && (is_outdated || waiting.has_last_try() || !waiting.own.is_empty()),
            news_in: waiting.sharing.news_due().map(|due| due.since(now)),
            next_due,
            soon: all.idle_queues.soon(),
            has_found_items: found > 0,
            place,
            needs_claims: options.can_expire() || options.is_limited() && place != IdlePlace::Behind,
        };
        let next_claim = findings.next_claim();
        if next_claim != NextClaim::LookFurther {
            waiting.finish_claim();
        }
        let has_asked_quorum = claim.is_audit;
        mutant!(DealerSaysEmpty, let has_asked_quorum = true);
        if has_asked_quorum && coverage == Coverage::Whole && claim.before.is_none() {
            waiting.refuse(claim.arrivals);
        }
        if waiting.waiters.is_empty() {
            return Next::Idle;
        }
        match next_claim {
            NextClaim::LookFurther | NextClaim::ClaimMore => Next::Again,
            NextClaim::ClaimNews(pause) => Next::Sleep(pause),
            NextClaim::ClaimLater(next_due) => Next::Sleep(self.pause(next_due)),
            NextClaim::Rest => Next::Rest,
        }
    }

    /// A claim has left no item before those that this daemon has put, so the waiters get these. Otherwise a
    /// change during each claim could keep them waiting for ever.
    fn note_empty(
        &self,
        waiting: &mut ItemWaitQueue,
        claim: &Claim,
        asked: Moment,
        next_due: Option<Duration>,
        options: &QueueOptions,
    ) {
        let all = &self.all;
        let is_outdated = waiting.changes() != claim.changes;
        if is_outdated && waiting.own.first() != claim.first_own {
            return;
        }
        let until = |longest: Duration| asked + next_due.map_or(longest, |due| due.min(longest));
        waiting.set_empty(until(all.idle_queues.soon()), until(RECENT));
        if options.is_limited() {
            self.lease_own_in_share(waiting, options);
        } else {
            while let Some((waiter, items)) = waiting.take_own(usize::MAX, all.items.now()) {
                all.start_delivery(&self.queue, waiter, Candidates::Own(items));
            }
        }
        if is_outdated {
            waiting.note_change();
        }
    }

    /// Removes the first waiters from the queue, and starts to lease the first items for them. Items are left if calls
    /// have ended during the claim.
    fn start_leasing(
        &self,
        waiting: &mut ItemWaitQueue,
        items: &mut VecDeque<ClaimedItem>,
        options: &QueueOptions,
        admission: Option<Arc<Turn>>,
    ) {
        while !items.is_empty() {
            let Some(waiter) = waiting.waiters.pop_front() else { break };
            let items: Vec<_> = items.drain(..share_of(&waiter, items)).collect();
            for (order, id) in items.iter().filter_map(|item| parse_member(&item.member)) {
                waiting.own.note_leased(order, id);
            }
            let candidates = Candidates::Claimed {
                in_use: waiting.marks.use_for(items.iter().map(|item| item.place)),
                items,
                options: options.clone(),
                limits: options.is_limited().then(|| self.limits.clone()),
                admission: admission.clone(),
            };
            self.all.start_delivery(&self.queue, waiter, candidates);
        }
    }

    /// The queue is paused, or at its limit: calls wait as if it were empty. Returns the time until the next try.
    fn pause_waiters(&self, arrivals: u64, length: Duration) -> Duration {
        if let Some(waiting) = self.all.wait_queues.lock().get_mut(&self.queue) {
            waiting.last_error = None;
            waiting.finish_claim();
            waiting.refuse(arrivals);
        }
        self.pause(Some(length))
    }

    /// No item can be leased now.
    fn fail(&self, error: Option<RegisterError>) -> Next {
        if let Some(waiting) = self.all.wait_queues.lock().get_mut(&self.queue) {
            waiting.last_error = error;
            waiting.note_change();
            waiting.finish_claim();
            waiting.refuse(waiting.arrivals());
        }
        Next::Sleep(self.all.items.runtime().entropy.jitter(FAILED_PAUSE))
    }

    /// The time until the next claim if nothing wakes the dispatcher.
    fn pause(&self, next_due: Option<Duration>) -> Duration {
        let entropy = &self.all.items.runtime().entropy;
        let interval = self.all.poll_interval;
        let slow = interval / 2 + entropy.jitter(interval);
        next_due.map_or(slow, |due| slow.min(due + AFTER_DUE / 5 + entropy.jitter(AFTER_DUE)))
    }
}
