//! [`ItemWaitQueue`]: the waiters for one queue, in the order in which they came.

use std::collections::VecDeque;
use std::time::Duration;

use event_listener::Event;
use futures::channel::oneshot;

use super::OwnItem;
use super::audits::Audits;
use super::hearing::Hearing;
use super::marks::Marks;
use super::own_items::{OwnItems, token_of};
use super::sharing::Sharing;
use crate::consensus::register::RegisterError;
use crate::node::operation::{IdlePlace, ItemOrder};
use crate::queue::{ConsumerName, Reserved};
use crate::runtime::{Moment, mutant};

/// The most items of one claim.
pub const CLAIM_MAX: usize = 128;
/// For how many poll intervals the queue may be assumed to be empty. Bounded because announcements
/// from other daemons can get lost.
pub const EMPTY_FOR_POLLS: u32 = 2;

/// The calls of this daemon that wait for items of one queue, and what the daemon knows of that
/// queue.
#[derive(Default)]
pub struct ItemWaitQueue {
    /// In the order in which they came.
    pub waiters: VecDeque<ItemWaiter>,
    /// Wakes the dispatcher.
    pub wake: Event,
    /// When the dispatcher acts on the hints of the nodes.
    alarm: Option<Moment>,
    /// Tells the dispatcher that the alarm is earlier now.
    pub alarm_moved: Event,
    hearing: Hearing,
    /// Why the last claim failed.
    pub last_error: Option<RegisterError>,
    /// When the permits of the queue's limiter may be checked again.
    pub permits_check: Moment,
    /// The queue has limits, so only the dispatcher leases the items that this daemon has put.
    pub is_limited: bool,
    stock: Stock,
    /// The ready items that this daemon has put.
    pub own: OwnItems,
    pub sharing: Sharing,
    /// How often an item may have become ready.
    changes: u64,
    /// How often a waiter has come, or has come back.
    arrivals: u64,
    /// The waiters up to this arrival may leave without an item: a quorum has had none for them.
    refused: u64,
    pub marks: Marks,
    pub audits: Audits,
}

/// What this daemon knows about the ready items of a queue that it has not put itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stock {
    /// There may be some.
    #[default]
    Unknown,
    /// A claim found none that come before those that this daemon has put, and this daemon has made none
    /// ready since.
    Empty {
        /// Then the stock is unknown again: a delay may have ended, or an announcement got lost.
        until: Moment,
        /// Waiters that come before this moment need no claim of their own.
        recent_until: Moment,
    },
}

/// A call that waits for items.
pub struct ItemWaiter {
    id: u64,
    /// The most items that it takes.
    pub wanted: usize,
    /// The length of the leases; `None` for the default of the queue.
    pub lease_ttl: Option<Duration>,
    /// See [`ItemWaitQueue::arrivals`].
    arrival: u64,
    /// A claim has ended since it came, or just before.
    has_tried: bool,
    /// It leaves as soon as it is refused.
    is_last_try: bool,
    /// When its wait ends.
    until: Moment,
    /// Where the waiting call receives its items. Dropping this tells it that there are none.
    pub answer: oneshot::Sender<Vec<Reserved>>,
    /// The name of the consumer, for people.
    pub consumer: ConsumerName,
}

/// The items that a call waits for.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// The most items that it takes.
    pub items: usize,
    /// The length of the leases; `None` for the default of the queue.
    pub lease_ttl: Option<Duration>,
    /// When its wait ends.
    pub until: Moment,
    /// The name of the consumer, for people.
    pub consumer: ConsumerName,
}

impl ItemWaitQueue {
    /// Adds a waiter; returns where it receives its items.
    pub fn add(&mut self, id: u64, wanted: Wanted, now: Moment) -> oneshot::Receiver<Vec<Reserved>> {
        let (sender, answer) = oneshot::channel();
        let Wanted { items, lease_ttl, until, consumer } = wanted;
        // A wait that ends before the last claim is out of date gets a claim of its own.
        let has_tried = self.recently_empty_until(now).is_some_and(|recent_until| recent_until < until);
        let is_last_try = until <= now;
        self.arrivals += 1;
        self.waiters.push_back(ItemWaiter {
            id,
            arrival: self.arrivals,
            wanted: items,
            lease_ttl,
            consumer,
            has_tried,
            is_last_try,
            until,
            answer: sender,
        });
        answer
    }

    /// A waiter comes back without items. If its wait has ended meanwhile, it leaves after the next audit.
    pub fn put_first(&mut self, mut waiter: ItemWaiter, now: Moment) {
        self.arrivals += 1;
        waiter.arrival = self.arrivals;
        waiter.is_last_try |= waiter.until <= now;
        self.waiters.push_front(waiter);
    }

    /// Removes a waiter whose call has ended.
    pub fn remove(&mut self, id: u64) {
        self.waiters.retain(|waiter| waiter.id != id);
    }

    /// Removes a waiter whose time is up. `false` if it stays: it is being served, or no quorum has been
    /// asked for it. Then it gets an audit.
    pub fn time_out(&mut self, id: u64) -> bool {
        let Some(at) = self.waiters.iter().position(|waiter| waiter.id == id) else { return false };
        if self.waiters[at].arrival > self.refused {
            self.waiters[at].is_last_try = true;
            self.wake.notify(1);
            return false;
        }
        self.waiters.remove(at).is_some()
    }

    /// The number of items that all waiters want together.
    pub fn wanted(&self) -> usize {
        self.waiters.iter().map(|waiter| waiter.wanted).sum()
    }

    /// Whether no waiter needs a claim of its own.
    pub fn has_tried_all(&self) -> bool {
        self.waiters.iter().all(|waiter| waiter.has_tried && !waiter.is_last_try)
    }

    /// Whether a waiter leaves after the next audit.
    pub fn has_last_try(&self) -> bool {
        self.waiters.iter().any(|waiter| waiter.is_last_try)
    }

    /// Whether a wait ends before this moment, for which no quorum has been asked.
    pub fn needs_audit_before(&self, moment: Moment) -> bool {
        self.waiters.iter().any(|waiter| waiter.arrival > self.refused && waiter.until < moment)
    }

    /// Whether a waiter stays if the next claim finds nothing.
    pub fn has_patient_waiter(&self) -> bool {
        self.waiters.iter().any(|waiter| !waiter.is_last_try)
    }

    /// Asks for a claim at this moment at the latest.
    pub fn set_alarm(&mut self, at: Moment) {
        if self.alarm.is_none_or(|before| at < before) {
            self.alarm = Some(at);
            self.alarm_moved.notify(1);
        }
    }

    pub fn alarm(&self) -> Option<Moment> {
        self.alarm
    }

    /// The dispatcher looks at the queue now. That serves all hints so far, but no audit that is due later.
    pub fn clear_alarm(&mut self, now: Moment) {
        self.alarm = self.audits.requested().filter(|at| now < *at);
    }

    /// Asks for a claim at all nodes, at this moment at the latest.
    pub fn request_audit(&mut self, at: Moment) {
        self.audits.request(at);
        self.set_alarm(at);
    }

    pub fn hearing(&self) -> Hearing {
        self.hearing
    }

    /// A node has told this daemon's place in the idle list.
    pub fn set_place(&mut self, place: IdlePlace, now: Moment) {
        self.set_hearing(self.hearing.with_place(place, now));
    }

    /// A claim has told this daemon's place in the dealer's list.
    pub fn note_claimed_place(&mut self, place: IdlePlace, is_audit: bool, now: Moment) {
        self.set_place(place, now);
        let is_listed = place != IdlePlace::Absent;
        if is_audit {
            self.audits.note_listed_everywhere(is_listed);
        } else if is_listed {
            self.audits.note_listed_at_dealer(now);
            self.audits.requested().into_iter().for_each(|at| self.set_alarm(at));
        }
    }

    pub fn set_subscribed(&mut self, is_subscribed: bool) {
        if is_subscribed != self.hearing.is_subscribed() {
            self.set_hearing(self.hearing.with_subscription(is_subscribed));
        }
    }

    fn set_hearing(&mut self, hearing: Hearing) {
        self.hearing = hearing;
        self.forget_if_deaf();
    }

    fn hears_of_items(&self) -> bool {
        mutant!(DeafDaemonsTakeShortcuts, return true);
        self.hearing != Hearing::Deaf
    }

    fn forget_if_deaf(&mut self) {
        if !self.hears_of_items() {
            self.give_up_own();
        }
    }

    /// Take this number before the nodes are asked. Their answer says nothing to the waiters that come later.
    pub fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// There is no item for the waiters up to this arrival. Those whose wait has ended leave.
    pub fn refuse(&mut self, arrivals: u64) {
        self.refused = self.refused.max(arrivals);
        self.waiters.retain(|waiter| !waiter.is_last_try || waiter.arrival > arrivals);
    }

    /// A claim has ended. Waiters leave whose calls have ended while items were being leased for them, and that came
    /// back without any.
    pub fn finish_claim(&mut self) {
        self.waiters.retain(|waiter| !waiter.answer.is_canceled());
        self.waiters.iter_mut().for_each(|waiter| waiter.has_tried = true);
    }

    /// Removes the waiters that the next items put at this daemon are handed to: at most `max`, the
    /// first ones first. None if a ready item may come before the new ones. Each of them wants a
    /// single item, unless a single one is put.
    pub fn take_for_handoff(&mut self, max: usize, now: Moment) -> Vec<ItemWaiter> {
        let is_known_empty = self.is_known_empty(now);
        mutant!(HandsOffPastReady, let is_known_empty = true);
        if !is_known_empty {
            return Vec::new();
        }
        let fits = |waiter: &&ItemWaiter| waiter.has_tried && (max == 1 || waiter.wanted == 1);
        let count = self.waiters.iter().take(max).take_while(fits).count();
        self.waiters.drain(..count).collect()
    }

    /// Removes the first waiter and up to `most` items for it that this daemon has put. `None` if another
    /// item may come first, or if there are none.
    pub fn take_own(&mut self, most: usize, now: Moment) -> Option<(ItemWaiter, Vec<OwnItem>)> {
        if most == 0 || self.own.is_empty() || !self.comes_first(now) {
            return None;
        }
        let waiter = self.waiters.pop_front()?;
        let items = self.own.take(waiter.wanted.min(most));
        Some((waiter, items))
    }

    /// The same for a call that need not wait. None if others wait.
    pub fn take_own_at_once(&mut self, wanted: usize, now: Moment) -> Vec<OwnItem> {
        let is_next = self.waiters.is_empty() && self.comes_first(now);
        if is_next { self.own.take(wanted) } else { Vec::new() }
    }

    /// Whether no ready item comes before those that this daemon has put, as far as it knows.
    fn comes_first(&self, now: Moment) -> bool {
        mutant!(OwnItemsFirst, return true);
        let Stock::Empty { until, .. } = self.stock else { return false };
        now < until && self.sharing.news_due().is_none_or(|due| now < due)
    }

    /// An item that this daemon had put is no longer ready. If the others have waited for long, that is
    /// probably true of them, too, so claims find out which ones are left.
    pub fn note_conflict(&mut self, now: Moment, unix_ms: u64) {
        self.sharing.note_rival(now);
        if self.own.has_before(self.sharing.latest_from(unix_ms)) {
            self.give_up_own();
        }
    }

    /// A claim is about to be made. Returns the place before which it has to look for items; `None` for all
    /// items.
    pub fn begin_claim(&mut self, now: Moment, unix_ms: u64) -> Option<ItemOrder> {
        let news = self.sharing.take_news();
        let latest = self.sharing.latest_from(unix_ms);
        self.stock = Stock::Unknown;
        if news.is_some() && self.own.has_before(latest) {
            self.own.give_up();
        }
        let first = self.own.first().or_else(|| self.next_put(now))?;
        // The consumers of the other daemons get the latest items. The next claim looks for those. The last
        // one has no limit in time, because the clocks of daemons differ.
        let spares_latest = news.is_some_and(|news| self.sharing.keep_if_fresh(news, now));
        Some(if spares_latest { first.min(first.with_token(latest)) } else { first })
    }

    /// Another item may have come between those that this daemon has put.
    pub fn give_up_own(&mut self) {
        self.own.give_up();
        self.note_change();
    }

    /// This daemon does not know whether an item that it was putting is ready, or will be.
    pub fn note_unknown_outcome(&mut self, until: Moment) {
        self.sharing.hears_itself_until = until;
        self.give_up_own();
    }

    /// About the place of the next item that this daemon puts, if that is worth waiting for.
    fn next_put(&self, now: Moment) -> Option<ItemOrder> {
        self.sharing.next_put(now).filter(|_| !self.has_last_try())
    }

    /// This daemon has put an item that is ready from a moment on.
    pub fn note_put(&mut self, place: ItemOrder, item: OwnItem, ready_at: Moment, now: Moment) {
        if ready_at <= now {
            self.sharing.note_put(place, now);
        }
        if now < ready_at || !self.hears_of_items() {
            self.own.note_token(token_of(place));
            self.own.give_up();
        } else if self.own.add(place, item) {
            return;
        }
        self.note_change();
    }

    /// Until when the waiters need no claim, because only other daemons have announced items, and their
    /// consumers get those first.
    pub fn waits_for_put(&self, now: Moment) -> Option<Moment> {
        let due = self.sharing.news_due().filter(|due| now < *due && self.comes_first(now))?;
        self.next_put(now).map(|_| due)
    }

    /// A daemon has announced a ready item.
    pub fn note_news(&mut self, now: Moment) {
        if !self.sharing.is_shared(now) {
            return self.give_up_own();
        }
        self.sharing.add_news(now);
        // Waiting consumers get it, unless this daemon's own items are enough for them.
        if !self.waiters.is_empty() && self.next_put(now).is_none() {
            self.note_change();
        }
    }

    /// An item may have become ready.
    pub fn note_change(&mut self) {
        self.changes += 1;
        self.stock = Stock::Unknown;
    }

    /// How often an item may have become ready. Compare it before and after a claim.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// A claim found no ready item that it did not take, apart from those that this daemon has put.
    pub fn set_empty(&mut self, until: Moment, recent_until: Moment) {
        self.stock = Stock::Empty { until, recent_until };
    }

    /// Until when the queue counts as empty.
    pub fn empty_until(&self) -> Option<Moment> {
        if let Stock::Empty { until, .. } = self.stock { Some(until) } else { None }
    }

    /// A poll has found no item. `before` is [`Self::empty_until`] from when it began. Returns `false` if something
    /// has happened since.
    pub fn stays_empty(&mut self, before: Option<Moment>, new: Moment) -> bool {
        let Stock::Empty { until, .. } = &mut self.stock else { return false };
        let is_same = before == Some(*until);
        *until = if is_same { new } else { *until };
        is_same
    }

    /// Something becomes ready at this moment.
    pub fn note_due(&mut self, at: Moment) {
        if let Stock::Empty { until, .. } = &mut self.stock {
            *until = at.min(*until);
        }
    }

    /// Whether no item is ready, as far as this daemon knows.
    fn is_known_empty(&self, now: Moment) -> bool {
        let is_empty = matches!(self.stock, Stock::Empty { until, .. } if now < until);
        is_empty && self.own.is_empty() && self.sharing.news_due().is_none()
    }

    /// If a claim has found nothing a moment ago: until when new waiters need no claim of their
    /// own.
    pub fn recently_empty_until(&self, now: Moment) -> Option<Moment> {
        match self.stock {
            Stock::Empty { until, recent_until }
                if now < until && now < recent_until && self.sharing.news_due().is_none() =>
            {
                Some(recent_until)
            }
            Stock::Empty { .. } | Stock::Unknown => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    fn wanted(items: usize, until_ms: u64) -> Wanted {
        Wanted { items, lease_ttl: None, until: at(until_ms), consumer: None }
    }

    #[test]
    fn waiter_that_comes_back_after_its_call_has_ended_leaves() {
        let mut queue = ItemWaitQueue::default();
        let answer = queue.add(1, wanted(1, 9_000), at(0));
        let waiter = queue.waiters.pop_front().expect("it was added");
        queue.remove(1);
        drop(answer);
        queue.put_first(waiter, at(1));
        queue.finish_claim();
        assert!(queue.waiters.is_empty(), "it would keep the dispatcher polling");
    }

    #[test]
    fn waiter_that_comes_back_after_its_wait_has_ended_leaves() {
        let mut queue = ItemWaitQueue::default();
        let _answer = queue.add(1, wanted(1, 100), at(0));
        for (back_ms, staying) in [(99, 1), (100, 0)] {
            let waiter = queue.waiters.pop_front().expect("it waits");
            queue.put_first(waiter, at(back_ms));
            queue.refuse(queue.arrivals());
            assert_eq!(queue.waiters.len(), staying);
        }
    }

    #[test]
    fn handoff_takes_first_waiters_of_an_empty_queue() {
        let mut queue = ItemWaitQueue::default();
        let _answers = [1, 2, 3].map(|id| queue.add(id, wanted(1, 9_000), at(0)));
        queue.finish_claim();
        assert!(queue.take_for_handoff(2, at(1)).is_empty(), "an item may be ready");
        queue.set_empty(at(1_000), at(250));
        let taken = |waiters: Vec<ItemWaiter>| waiters.iter().map(|waiter| waiter.id).collect::<Vec<_>>();
        assert_eq!(taken(queue.take_for_handoff(2, at(1))), [1, 2]);
        assert!(queue.take_for_handoff(2, at(1_000)).is_empty(), "the claim is out of date");
        queue.note_change();
        assert!(queue.take_for_handoff(2, at(1)).is_empty(), "an item may have become ready");
    }

    #[test]
    fn waiter_that_wants_more_gets_no_handoff_of_many() {
        let mut queue = ItemWaitQueue::default();
        let _answer = queue.add(1, wanted(5, 9_000), at(0));
        queue.finish_claim();
        queue.set_empty(at(1_000), at(250));
        assert!(queue.take_for_handoff(2, at(1)).is_empty());
        assert_eq!(queue.take_for_handoff(1, at(1)).len(), 1);
    }

    #[test]
    fn wait_lasts_until_a_quorum_was_asked_for_it() {
        let mut queue = ItemWaitQueue::default();
        let before = queue.arrivals();
        let mut answer = queue.add(1, wanted(1, 5), at(0));
        queue.finish_claim();
        assert!(!queue.time_out(1), "only the dealer was asked");
        queue.refuse(before);
        assert_eq!(answer.try_recv(), Ok(None), "that audit had begun before the call came");
        queue.refuse(queue.arrivals());
        assert!(answer.try_recv().is_err(), "the wait ends without an item");
        let _answer = queue.add(2, wanted(1, 5), at(0));
        queue.refuse(queue.arrivals());
        assert!(queue.time_out(2) && queue.waiters.is_empty());
    }

    #[test]
    fn recent_claim_counts_for_new_waiters() {
        let mut queue = ItemWaitQueue::default();
        queue.set_empty(at(1_000), at(250));
        let _patient = queue.add(1, wanted(1, 9_000), at(100));
        assert!(queue.has_tried_all());
        let _impatient = queue.add(2, wanted(1, 200), at(100));
        assert!(!queue.has_tried_all(), "its wait ends before the claim is out of date");
    }
}
