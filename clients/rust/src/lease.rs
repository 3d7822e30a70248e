//! When a lease expires and when to extend it. The rules are the same for locks and queue items.
//!
//! A daemon counts a lease from the moment at which it grants or extends it. A client must not
//! believe in its lease for longer than the daemon does. So it counts from the moment at which it
//! *sent* a request that was then answered. An event of a stream may be of any age, so its lease
//! counts from the last request that the daemon had read before it. After a long wait, little is
//! left by that rule. The client then extends the lease before the work begins.

use std::time::Duration;

use super::call::CALL_TIMEOUT;
use crate::runtime::Moment;

/// How a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Loss {
    /// A daemon has reported that the lease has ended. Another client may hold the lock or the
    /// item.
    Taken,
    /// The lease could not be extended in time.
    Expired,
}

/// What this process knows about one of its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct LeaseState {
    /// The length of the lease.
    pub ttl: Duration,
    /// The lease is valid until this moment, by the clock of this process.
    pub until: Moment,
    /// A call has extended the lease. `until` is reliable before that, too.
    pub is_confirmed: bool,
    /// Set when the lease is lost. It stays lost.
    pub loss: Option<Loss>,
}

impl LeaseState {
    /// A lease that a daemon has reported after it read a request that was sent at `sent`.
    pub(super) fn granted(ttl: Duration, remaining: Duration, sent: Moment) -> Self {
        Self { ttl, until: sent + remaining, is_confirmed: false, loss: None }
    }

    /// Applies the answer to a request that was sent at `sent`. A late answer to an earlier request
    /// changes nothing.
    pub(super) fn extend(&mut self, sent: Moment, remaining: Duration) {
        self.until = self.until.max(sent + remaining);
        self.is_confirmed = true;
    }

    /// Whether the lease protects its holder at this moment.
    pub fn is_valid(&self, now: Moment) -> bool {
        self.loss.is_none() && now < self.until
    }

    /// The time until a new lease is extended: when two thirds of it are left.
    pub(super) fn first_extension(&self, now: Moment) -> Duration {
        self.until.since(now).saturating_sub(self.ttl - extension_interval(self.ttl))
    }

    /// If a lease that arrives at `now` needs an extension before the work begins: until when to try that.
    pub(super) fn confirm_by(&self, now: Moment) -> Option<Moment> {
        self.first_extension(now).is_zero().then(|| now + self.ttl)
    }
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

/// The same before the work begins. A slow answer is then better than none: no work would start on a slow network.
/// But the work needs the other half of the lease, and so does a call to the next daemon.
pub(super) fn confirmation_timeout(ttl: Duration) -> Duration {
    extension_timeout(ttl.saturating_mul(2))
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
        let mut lease = LeaseState::granted(ms(30_000), ms(30_000), now);
        assert_eq!(lease.until, now + ms(30_000));
        lease.extend(now + ms(10), ms(30_000));
        assert!(lease.is_confirmed && lease.until == now + ms(30_010));
        lease.extend(now, ms(30_000));
        assert_eq!(lease.until, now + ms(30_010), "a late answer shortens nothing");
        assert!(lease.is_valid(now) && !lease.is_valid(now + ms(30_010)));
    }

    #[test]
    fn only_a_late_lease_is_confirmed_first() {
        let at = |count| Moment::from_start(ms(count));
        let lease = LeaseState::granted(ms(30_000), ms(30_000), at(0));
        assert_eq!((lease.first_extension(at(9_000)), lease.confirm_by(at(9_000))), (ms(1_000), None));
        assert_eq!(lease.confirm_by(at(10_000)), Some(at(40_000)));
    }

    #[test]
    fn lease_without_a_length_is_expired() {
        let now = Moment::from_start(ms(9));
        assert!(!LeaseState::granted(Duration::ZERO, Duration::ZERO, now).is_valid(now));
    }
}
