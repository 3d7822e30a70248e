//! [`Sharing`]: tracks the other daemons that put and consume on one queue
//! (`docs/internals/design/queues.md#consumers-at-several-daemons`). Plain data.

use std::time::Duration;

use crate::node::operation::ItemOrder;
use crate::runtime::{Moment, mutant};
use crate::types::duration::millis;
use crate::types::token::Token;

/// For how long after a sign of them a queue counts as having consumers at other daemons.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// The bounds of [`Sharing::grace`].
const GRACE_MIN: Duration = Duration::from_millis(50);
const GRACE_MAX: Duration = Duration::from_millis(300);
/// A put and a lease need two round trips. On saturated cores they need many more, and claims would add to the load.
const GRACE_ROUND_TRIPS: u32 = 16;
/// A daemon that has put an item this recently leaves the latest items to others even if it has none of its
/// own: the next put is near.
const PUTS_FOR: Duration = Duration::from_millis(100);
/// After puts that follow each other within [`PUTS_FOR`], a daemon hears the queue's channel for this long.
const BUSY_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Sharing {
    /// When this daemon last put an item, and its place.
    last_put: Option<(Moment, ItemOrder)>,
    /// Until this moment the queue counts as having consumers at other daemons.
    shared_until: Moment,
    news: Option<News>,
    busy_until: Moment,
    /// Until this moment the announcements of this daemon count, too: it does not know the outcome of a put.
    pub hears_itself_until: Moment,
    /// The grace that the round trip called for at the last claim, before its bounds apply.
    wanted_grace: Duration,
}

/// When other daemons first and last announced a ready item that no claim has looked for yet.
#[derive(Clone, Copy)]
pub struct News {
    first: Moment,
    last: Moment,
}

impl Sharing {
    /// How long items that this daemon has put may pass those that another daemon has announced. Most are leased by
    /// then, by a consumer at the other daemon.
    fn grace(&self) -> Duration {
        mutant!(GraceIgnoresRoundTrips, return GRACE_MIN);
        self.wanted_grace.clamp(GRACE_MIN, GRACE_MAX)
    }

    /// A queue with limits keeps the shortest grace. With a long one, daemons would get their parts of a tight limit
    /// only over seconds.
    pub fn adapt_grace(&mut self, round_trip: Duration, is_limited: bool) {
        self.wanted_grace = if is_limited { GRACE_MIN } else { round_trip * GRACE_ROUND_TRIPS };
    }

    /// Items from this token on were put within the [grace](Self::grace).
    pub fn latest_from(&self, unix_ms: u64) -> Token {
        Token::at_unix_ms(unix_ms.saturating_sub(millis(self.grace())))
    }

    /// Whether the queue has consumers at other daemons.
    pub fn is_shared(&self, now: Moment) -> bool {
        now < self.shared_until
    }

    /// Another daemon has taken an item, or is claiming one.
    pub fn note_rival(&mut self, now: Moment) {
        self.shared_until = now + SHARED_FOR;
    }

    /// Other daemons have consumers if they claim, too, or for as long as their items go without this one.
    pub fn note_claimed(&mut self, is_contended: bool, found: usize, now: Moment) {
        if is_contended || (found == 0 && self.news.is_some() && self.is_shared(now)) {
            self.note_rival(now);
        }
    }

    /// This daemon has put an item that is ready.
    pub fn note_put(&mut self, place: ItemOrder, now: Moment) {
        if self.last_put.is_some_and(|(at, _)| now < at + PUTS_FOR) {
            self.busy_until = now + BUSY_FOR;
        }
        self.last_put = Some((now, place));
    }

    /// Until when this daemon needs every announcement: to keep the order of its own items, or because the idle list
    /// would not wake it for a put of its own that lands late.
    pub fn listens_until(&self) -> Moment {
        self.busy_until.max(self.hears_itself_until)
    }

    /// About the place of the next item that this daemon puts, if the queue is shared and that put is near.
    pub fn next_put(&self, now: Moment) -> Option<ItemOrder> {
        let (at, place) = self.last_put?;
        (self.is_shared(now) && now < at + PUTS_FOR).then(|| place.with_token(Token::MAX))
    }

    /// Another daemon has announced a ready item.
    pub fn add_news(&mut self, now: Moment) {
        self.news = Some(News { first: self.news.map_or(now, |news| news.first), last: now });
    }

    /// When an item that another daemon has announced should have found a consumer there.
    pub fn news_due(&self) -> Option<Moment> {
        self.news.map(|news| news.first + self.grace())
    }

    /// A claim looks for the announced items now.
    pub fn take_news(&mut self) -> Option<News> {
        self.news.take()
    }

    /// Leaves the news to the next claim, if the latest item may still find a consumer at its own daemon. Returns
    /// whether it does.
    pub fn keep_if_fresh(&mut self, news: News, now: Moment) -> bool {
        self.news = (now < news.last + self.grace()).then_some(News { first: now, ..news });
        self.news.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_follows_the_round_trip_within_bounds() {
        let mut sharing = Sharing::default();
        assert_eq!(millis(sharing.grace()), 50, "before the first claim");
        for (round_trip_ms, is_limited, grace_ms) in
            [(1, false, 50), (10, false, 160), (5_000, false, 300), (10, true, 50)]
        {
            sharing.adapt_grace(Duration::from_millis(round_trip_ms), is_limited);
            assert_eq!(millis(sharing.grace()), grace_ms, "{round_trip_ms} ms, limited: {is_limited}");
        }
    }
}
