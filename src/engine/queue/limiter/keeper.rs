//! [`LimitKeeper`]: counts this daemon's deliveries of one queue, in the queue's limiter or in a share. It keeps
//! a share for as long as the daemon needs one.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, future};
use parking_lot::Mutex;

use super::own_share::{HeldShare, OwnShare, RENEW_INTERVAL};
use super::shares::{SHARE_TTL, limits_of, mark_lease, share_of_lease};
use super::value::{LimiterChange, LimiterRoom};
use super::{Limiter, limiter_name};
use crate::consensus::register::{Leases, RegisterError, Turn};
use crate::node::operation::QueuePosition;
use crate::queue::{Leased, QueueOptions};
use crate::runtime::{Moment, Runtime, mutant};
use crate::types::ids::{LeaseId, QueueName};

/// How often a share without a free permit is read. Acks at other daemons don't announce that they free one.
const FULL_PAUSE: Duration = Duration::from_millis(25);
/// After the room has gone to other daemons, a daemon asks for this long how many of them are claiming.
const SCARCE_FOR: Duration = Duration::from_secs(30);
/// A claim, a lease, and the limiter's count with its wait for a turn.
const DELIVERY_ROUNDS: u32 = 4;

/// Enough other daemons are claiming items to fill the room.
pub struct RoomTaken;

pub struct LimitKeeper {
    limiter: Arc<Limiter>,
    queue: QueueName,
    own: Mutex<OwnShare>,
    scarce_until: Mutex<Moment>,
}

impl LimitKeeper {
    pub fn new(limiter: Arc<Limiter>, queue: QueueName) -> Self {
        Self { limiter, queue, own: Mutex::default(), scarce_until: Mutex::default() }
    }

    /// How many items are worth claiming now. Also chooses where they are counted, so the items of the last
    /// claim must have been leased.
    pub async fn room(
        self: &Arc<Self>,
        options: &QueueOptions,
        wanted: u32,
        deadline: Moment,
    ) -> Result<LimiterRoom, RegisterError> {
        let share = {
            let mut own = self.own.lock();
            own.note_demand(wanted);
            own.options = options.clone();
            let held = own.usable(options, self.now());
            let share = held.map(|held| (held.allowance, held.limits(), own.room(options, self.now())));
            own.chosen = share.as_ref().map(|(allowance, ..)| allowance.number);
            share
        };
        let mut wait = None;
        if let Some((allowance, limits, known)) = share {
            if known >= wanted {
                return Ok(LimiterRoom { items: known, ..LimiterRoom::default() });
            }
            let room = self.limiter.get(&self.queue, Some(allowance.number), &limits, deadline).await?;
            let items = {
                let mut own = self.own.lock();
                let leasing = own.leasing;
                own.note_used(room.used, leasing + wanted);
                own.room(options, self.now())
            };
            wait = room.wait.or(Some(FULL_PAUSE));
            if items > 0 || allowance.is_short {
                return Ok(LimiterRoom { items, wait, ..room });
            }
            self.own.lock().chosen = None;
        }
        let room = self.limiter.room(&self.queue, options, deadline).await?;
        if room.items == 0 && room.shares.has_busy(None) {
            self.start();
        }
        Ok(LimiterRoom { wait: wait.or(room.wait), ..room })
    }

    /// Lets hardly more daemons claim than there is `room` for (`docs/internals/design/turns.md#fewer-leases-in-vain`). Keep
    /// the result until the limiter has counted the items.
    pub async fn admit(&self, room: usize) -> Result<Option<Turn>, RoomTaken> {
        mutant!(AllDaemonsClaim, return Ok(None));
        if self.uses_share() || *self.scarce_until.lock() <= self.now() {
            return Ok(None);
        }
        let name = format!("{}{}claims", self.queue, QueuePosition::SEPARATOR);
        // One more, because a daemon ahead may have been counted already, or lose its item to another one.
        let limit = room as u64 + 1;
        match self.limiter.registers.announce_work(&name, DELIVERY_ROUNDS, limit).await {
            Some((_, others)) if others >= limit => {
                self.note_scarcity();
                Err(RoomTaken)
            }
            entered => Ok(entered.map(|(turn, _)| turn)),
        }
    }

    fn note_scarcity(&self) {
        *self.scarce_until.lock() = self.now() + SCARCE_FOR;
    }

    /// Whether the last [`Self::room`] has chosen a share.
    pub fn uses_share(&self) -> bool {
        self.own.lock().chosen.is_some()
    }

    /// Whether this daemon has a share, or is asking for one.
    pub fn holds_share(&self) -> bool {
        self.own.lock().is_kept
    }

    /// How many items may be leased without a claim. Only a share allows that: no other daemon takes its room.
    pub fn room_for_own(&self, options: &QueueOptions) -> usize {
        let own = self.own.lock();
        own.chosen.map_or(0, |_| own.room(options, self.now()) as usize)
    }

    pub fn begin_own(&self, items: usize) {
        self.own.lock().leasing += items as u32;
    }

    pub fn end_own(&self, items: usize) {
        self.own.lock().leasing -= items as u32;
    }

    /// The id under which to lease an item, so that it is counted where [`Self::room`] has chosen.
    pub fn lease_id(&self, random: LeaseId) -> LeaseId {
        self.own.lock().chosen.map_or(random, |number| mark_lease(random, number))
    }

    /// Whether a leased item may be delivered.
    pub async fn take(self: &Arc<Self>, lease: Leased, options: &QueueOptions, deadline: Moment) -> bool {
        if let Some(number) = share_of_lease(lease.lease_id) {
            return self.take_in_share(number, lease, options, deadline).await;
        }
        let take = LimiterChange::Take(options.clone(), lease);
        let began = self.now();
        let Ok(taken) = self.limiter.registers.change(self.queue.as_str(), take, deadline).await else {
            return false;
        };
        let contended = taken.answer.is_contended.then(|| self.now().since(began));
        if self.own.lock().note_delivery(contended, self.now()) {
            self.start();
        }
        if taken.answer.items == 0 && taken.answer.is_contended {
            self.note_scarcity();
        }
        mutant!(LimitsUnchecked, return true);
        taken.answer.items > 0
    }

    async fn take_in_share(
        &self,
        number: u8,
        lease: Leased,
        options: &QueueOptions,
        deadline: Moment,
    ) -> bool {
        let limits = {
            let own = self.own.lock();
            let held = own.usable(options, self.now()).filter(|held| held.allowance.number == number);
            held.map(HeldShare::limits)
        };
        let Some(limits) = limits else { return false };
        let name = limiter_name(&self.queue, Some(number));
        let take = LimiterChange::Take(limits, lease);
        let Ok(taken) = self.limiter.registers.change(&name, take, deadline).await else { return false };
        let LimiterRoom { items, used, .. } = taken.answer;
        let now = self.now();
        let mut own = self.own.lock();
        own.note_delivery(None, now);
        own.note_used(used.map(|count| count + 1), 0);
        // The share may have expired or shrunk while the change was under way.
        items > 0 && own.covers(number, used, options, now)
    }

    fn runtime(&self) -> &Runtime {
        self.limiter.index.items.runtime()
    }

    fn now(&self) -> Moment {
        self.limiter.index.items.now()
    }
}

/// The task that renews the share.
impl LimitKeeper {
    fn start(self: &Arc<Self>) {
        let mut own = self.own.lock();
        let can_share = !limits_of(&own.options).contains(&1);
        if !can_share || std::mem::replace(&mut own.is_kept, true) {
            return;
        }
        let holder = *own.holder.get_or_insert_with(|| self.runtime().entropy.next_u64());
        drop(own);
        self.runtime().spawner.spawn(self.clone().keep(holder).boxed());
    }

    async fn keep(self: Arc<Self>, holder: u64) {
        let limiter = &self.limiter;
        let queue = &self.queue;
        let mut others_are_busy = true;
        loop {
            match self.renew(holder, others_are_busy).await {
                Ok(Some(room)) => others_are_busy = room.shares.has_busy(Some(holder)),
                Ok(None) => break,
                Err(error) => {
                    tracing::debug!(%queue, %error, "could not renew a share of the limits");
                    if self.own.lock().has_expired(self.now()) {
                        break;
                    }
                }
            }
            limiter.wait_queues.wake_for_waiters(queue);
            let pause = RENEW_INTERVAL * 4 / 5 + self.runtime().entropy.jitter(RENEW_INTERVAL * 2 / 5);
            let check = future::OptionFuture::from(limiter.is_check_due(queue).then(|| self.check()));
            future::join(self.runtime().sleep(pause), check).await;
        }
        self.own.lock().hold(None);
        let close = LimiterChange::Close { holder };
        let deadline = limiter.index.items.deadline();
        // If this fails, the share expires.
        if limiter.registers.change(queue.as_str(), close, deadline).await.is_ok() {
            self.check().await;
        }
        self.own.lock().is_kept = false;
    }

    /// `None` if the daemon needs no share any more.
    async fn renew(&self, holder: u64, others_are_busy: bool) -> Result<Option<LimiterRoom>, RegisterError> {
        let limiter = &self.limiter;
        let queue = &self.queue;
        let deadline = self.limiter.index.items.deadline();
        let (number, options) = self.number_and_options();
        let used = match number {
            Some(_) => limiter.get(queue, number, &options, deadline).await?.used,
            None => [0, 0],
        };
        let wanted = limiter.wanted(queue);
        let (request, options) = {
            let mut own = self.own.lock();
            own.note_demand(wanted);
            (own.request(holder, used, others_are_busy, self.now()), own.options.clone())
        };
        let Some(request) = request else { return Ok(None) };
        let renew = LimiterChange::Renew(options.clone(), request);
        let renewed = limiter.registers.change(queue.as_str(), renew, deadline).await?;
        let held = renewed.answer.allowance.zip(renewed.first_sent).map(|(allowance, sent)| HeldShare {
            allowance,
            options,
            until: Leases::valid_until(sent, SHARE_TTL),
        });
        self.own.lock().hold(held);
        Ok(Some(renewed.answer))
    }

    /// After an error, the next check does the rest.
    async fn check(&self) {
        let (number, options) = self.number_and_options();
        let deadline = self.limiter.index.items.deadline();
        if let Ok(room) = self.limiter.get(&self.queue, None, &options, deadline).await {
            let _ = self.limiter.check(&self.queue, room, number, &options, deadline).await;
        }
    }

    fn number_and_options(&self) -> (Option<u8>, QueueOptions) {
        let own = self.own.lock();
        (own.number(), own.options.clone())
    }
}
