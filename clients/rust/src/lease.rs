//! When a lease expires and when to extend it. The rules are the same for locks and queue items.
//!
//! A daemon counts a lease from the moment at which it grants or extends it. A client must not
//! believe in its lease for longer than the daemon does. So it counts from the moment at which it
//! *sent* a request that was then answered. It can't do that for a lease that arrives in an event
//! of a stream, because the event may have been delayed. Such a lease is shortened by a quarter,
//! and soon extended by a call.

use std::time::Duration;

use super::call::CALL_TIMEOUT;
use crate::runtime::Moment;

/// How a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A daemon has reported that the lease has ended. Another client may hold the lock or the
    /// item.
    Taken,
    /// The lease could not be extended in time.
    Expired,
}

/// What this process knows about one of its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseState {
    /// The length of the lease.
    pub ttl: Duration,
    /// The lease is valid until this moment, by the clock of this process.
    pub until: Moment,
    /// `until` is counted from a request of this process. Otherwise it is an estimate; see the
    /// module.
    pub is_confirmed: bool,
    /// Set when the lease is lost. It stays lost.
    pub loss: Option<Loss>,
}

impl LeaseState {
    /// A lease that an event reported at `now`.
    pub(super) fn reported(ttl: Duration, remaining: Duration, now: Moment) -> Self {
        let until = now + remaining.saturating_sub(ttl / 4);
        Self { ttl, until, is_confirmed: false, loss: None }
    }

    /// Applies the answer to a request that was sent at `sent`. A late answer to an earlier request
    /// changes nothing.
    pub(super) fn extend(&mut self, sent: Moment, remaining: Duration) {
        let until = sent + remaining;
        self.until = if self.is_confirmed { self.until.max(until) } else { until };
        self.is_confirmed = true;
    }

    /// Whether the lease protects its holder at this moment.
    pub fn is_valid(&self, now: Moment) -> bool {
        self.loss.is_none() && now < self.until
    }

    /// The same, and its end is no estimate.
    pub(super) fn is_certain(&self, now: Moment) -> bool {
        self.is_confirmed && self.is_valid(now)
    }
}

/// When to extend a lease that an event has reported. Until then, it would not outlast a restart of all servers.
pub(super) fn first_extension(ttl: Duration) -> Duration {
    (ttl / 10).min(Duration::from_secs(3))
}

/// The time between two extensions. It counts from the request, as the lease does. Otherwise a slow
/// answer would use up the time that the next extension has for a second try.
pub(super) fn extension_interval(ttl: Duration) -> Duration {
    ttl / 3
}

/// How long an extension may take. Short enough to ask another daemon before the lease expires.
pub(super) fn extension_timeout(ttl: Duration) -> Duration {
    (ttl / 4).clamp(Duration::from_millis(250), CALL_TIMEOUT / 2)
}

/// The pause after an extension that failed.
pub(super) fn extension_retry_pause(ttl: Duration) -> Duration {
    (ttl / 20).clamp(Duration::from_millis(50), Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn extension_counts_from_the_request() {
        let now = Moment::from_start(ms(100_000));
        let mut lease = LeaseState::reported(ms(30_000), ms(30_000), now);
        assert_eq!(lease.until, now + ms(22_500));
        lease.extend(now + ms(10), ms(30_000));
        assert!(lease.is_confirmed && lease.until == now + ms(30_010));
        lease.extend(now, ms(30_000));
        assert_eq!(lease.until, now + ms(30_010), "a late answer shortens nothing");
        assert!(lease.is_valid(now) && !lease.is_valid(now + ms(30_010)));
    }

    #[test]
    fn reported_lease_is_extended_before_it_expires() {
        for ttl in [1_000, 30_000, 3_600_000].map(ms) {
            let lease = LeaseState::reported(ttl, ttl, Moment::ZERO);
            assert!(lease.is_valid(Moment::ZERO + first_extension(ttl) + extension_timeout(ttl)), "{ttl:?}");
        }
    }

    #[test]
    fn lease_without_a_length_is_expired() {
        let now = Moment::from_start(ms(9));
        assert!(!LeaseState::reported(Duration::ZERO, Duration::ZERO, now).is_valid(now));
    }
}
