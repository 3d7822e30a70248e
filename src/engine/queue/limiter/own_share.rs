//! [`OwnShare`]: whether this daemon wants a share of a queue's limits, and what it may count there. Pure.

use std::array;
use std::time::Duration;

use super::shares::{Allowance, Amount, SHARES_MAX, ShareRequest, limits_of};
use crate::queue::QueueOptions;
use crate::runtime::{Moment, mutant};

/// The usual time between two renewals. The count of recent deliveries is halved as often.
pub const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// With this count a daemon becomes busy, which takes about 16 deliveries a second. Below that rate, daemons
/// seldom meet at the queue's limiter.
const BUSY_FROM: u32 = 16;
/// With less, it is no longer busy.
const BUSY_UNTIL: u32 = 4;
/// Daemons that wait for each other may be too slow to become busy. So a delivery counts once more for each such
/// time that it has waited beside others, up to half of [`BUSY_FROM`].
const WAIT_COUNTS: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct OwnShare {
    /// The settings of the last claim.
    pub options: QueueOptions,
    /// The share in which the items of that claim are counted; `None` for the queue's limiter.
    pub chosen: Option<u8>,
    /// Items that this daemon has put and is leasing without a claim. The share has not counted them yet.
    pub leasing: u32,
    /// A task renews the share.
    pub is_kept: bool,
    /// The name of this daemon in the queue's limiter, once it has asked for a share.
    pub holder: Option<u64>,
    held: Option<HeldShare>,
    /// The counts in the last answer of the share's limiter.
    used: Amount,
    /// The most items that consumers have had and waited for at a time, since the last renewal.
    demand: u32,
    /// The count of recent deliveries, and when it was last halved.
    recent: (u32, Moment),
    /// Until this moment, the queue's limiter counts as used by other daemons.
    contended_until: Moment,
}

pub struct HeldShare {
    pub allowance: Allowance,
    /// The settings under which it was renewed.
    pub options: QueueOptions,
    pub until: Moment,
}

impl HeldShare {
    /// The settings for the limiter of the share.
    pub fn limits(&self) -> QueueOptions {
        let [max_in_flight, rate_limit] = self.allowance.amount;
        QueueOptions { max_in_flight, rate_limit, ..self.options.clone() }
    }

    /// How many more items fit if the limiter has counted this much.
    pub fn room(&self, used: Amount) -> u32 {
        let limited = self.allowance.amount.into_iter().zip(used).filter(|(amount, _)| *amount > 0);
        limited.map(|(amount, used)| amount.saturating_sub(used)).min().unwrap_or(0)
    }
}

impl OwnShare {
    /// The share, if items may be delivered under it now, with these settings.
    pub fn usable(&self, options: &QueueOptions, now: Moment) -> Option<&HeldShare> {
        let limits = |options: &QueueOptions| (limits_of(options), options.rate_period);
        self.held.as_ref().filter(|held| {
            mutant!(ExpiredShareUsed, let now = Moment::ZERO);
            mutant!(ShareOutlastsSettings, let options = &held.options);
            now < held.until && limits(&held.options) == limits(options) && held.allowance.amount != [0, 0]
        })
    }

    /// Whether an item may be delivered that the limiter of this share has counted on top of `used`.
    pub fn covers(&self, number: u8, used: Amount, options: &QueueOptions, now: Moment) -> bool {
        self.usable(options, now).is_some_and(|held| held.allowance.number == number && held.room(used) > 0)
    }

    pub fn has_expired(&self, now: Moment) -> bool {
        self.held.as_ref().is_none_or(|held| held.until <= now)
    }

    /// The number of the last share, even if that has expired.
    pub fn number(&self) -> Option<u8> {
        self.held.as_ref().map(|held| held.allowance.number)
    }

    /// How many more items fit into the share, by the last answer of its limiter.
    pub fn room(&self, options: &QueueOptions, now: Moment) -> u32 {
        self.usable(options, now).map_or(0, |held| held.room(self.used).saturating_sub(self.leasing))
    }

    /// The limiter of the share has counted this much, while consumers wait for more items.
    pub fn note_used(&mut self, used: Amount, wanted: u32) {
        self.used = used;
        self.note_demand(used[0] + wanted);
    }

    pub fn note_demand(&mut self, items: u32) {
        self.demand = self.demand.max(items);
    }

    /// An item was leased. If other daemons use the same limiter, `contended` says how long counting it took.
    /// Returns whether a share is worthwhile.
    pub fn note_delivery(&mut self, contended: Option<Duration>, now: Moment) -> bool {
        let waits = contended.unwrap_or_default().as_millis() / WAIT_COUNTS.as_millis();
        // A share keeps its permits between two jobs. If there are few, taking turns makes better use of them.
        let waits = if (1..SHARES_MAX.into()).contains(&self.options.max_in_flight) { 0 } else { waits };
        let count = self.recent(now).saturating_add((waits + 1).min((BUSY_FROM / 2).into()) as u32);
        self.recent.0 = count;
        if contended.is_some() {
            self.contended_until = now + RENEW_INTERVAL;
        }
        count >= BUSY_FROM && now < self.contended_until
    }

    fn recent(&mut self, now: Moment) -> u32 {
        let (count, halved) = self.recent;
        let steps = (now.since(halved).as_millis() / RENEW_INTERVAL.as_millis()).min(32) as u32;
        self.recent =
            count.checked_shr(steps).map_or((0, now), |count| (count, halved + RENEW_INTERVAL * steps));
        self.recent.0
    }

    /// The next renewal; `None` if the daemon needs no share any more. `used` is what the limiter of the share
    /// has counted, read after the last [`Self::hold`].
    pub fn request(
        &mut self,
        holder: u64,
        used: Amount,
        others_are_busy: bool,
        now: Moment,
    ) -> Option<ShareRequest> {
        let demand = std::mem::take(&mut self.demand);
        let recent = self.recent(now);
        let is_busy = recent >= BUSY_UNTIL;
        self.used = used;
        let kept = self.held.as_ref().map(|HeldShare { allowance, .. }| {
            (allowance.version, array::from_fn(|at| allowance.amount[at].max(used[at])))
        });
        let need = [demand.max(used[0]), used[1].saturating_add(recent).saturating_add(demand)];
        let request = ShareRequest { holder, need, limits: limits_of(&self.options), is_busy, kept };
        (demand > 0 && (is_busy || others_are_busy)).then_some(request)
    }

    pub fn hold(&mut self, held: Option<HeldShare>) {
        self.held = held;
    }
}
