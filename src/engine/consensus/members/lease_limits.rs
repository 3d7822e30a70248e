//! [`LeaseLimits`]: how long leases may be, as the member list records it. Pure.
//!
//! After a recovery no locks are granted until every earlier lease has expired. With these limits
//! that takes as long as the longest lease that can still run, and not as long as the longest that
//! any daemon may grant.
//!
//! The two limits change one after the other:
//!
//! * To allow longer leases, `running_ms` is raised first. `granted_ms` follows when a quorum has
//!   the raise on disk, because a power cut must not take it back while such a lease runs.
//! * To shorten leases again, `granted_ms` is lowered first. `running_ms` follows when every longer
//!   lease has expired. No daemon can grant a longer one meanwhile: an accept is sent only under a
//!   list that allows its lease, and a node with a newer list refuses it.
//!
//! A founding or recovery sets `running_ms` for the leases from before it. That is lowered as soon
//! as its wait has ended, if the mark shows that no longer lease can have been granted since.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::token::Ballot;

/// The limit for longer leases is rounded up to one of these, in seconds, so that the list changes
/// rarely.
const STEPS: [u64; 8] = [30, 60, 120, 300, 900, 3_600, 14_400, 86_400];

/// More changes that add one to the mark than a wait ever sees, and too few for a random mark to
/// look like their result.
const INCREMENTS_MAX: u64 = 1_024;

/// The longest leases that may be granted, and that may still run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseLimits {
    /// The longest lease that may be granted or extended under this list, in milliseconds.
    pub granted_ms: u64,
    /// The longest lease that can still run, in milliseconds. Never below `granted_ms`.
    pub running_ms: u64,
    /// A quorum has this `running_ms`, or a higher one, on disk.
    pub saved: bool,
    /// Random, and new with each change of the other fields. If a daemon sees the same mark again,
    /// the limits have not changed in between. A change of `granted_ms` always draws a new one;
    /// others may add one.
    pub mark: u64,
}

/// The lengths of leases in one daemon's settings.
#[derive(Clone, Copy, Debug)]
pub struct OwnTtls {
    /// `locks.ttl_default`.
    pub default: Duration,
    /// `locks.ttl_max`.
    pub max: Duration,
}

/// The facts by which a daemon chooses the next change of the limits.
#[derive(Clone, Copy, Debug)]
pub struct LeaseDemand {
    /// The longest lease that a client is waiting for; zero for none.
    pub wanted: Duration,
    /// The default TTL, which is always allowed.
    pub usual: Duration,
    /// The longest lease that this daemon may grant.
    pub allowed: Duration,
    /// How long ago this daemon first read the current limits as committed.
    pub seen_for: Duration,
    /// How long longer leases stay allowed after the last client asked for one.
    pub keep: Duration,
    /// A quorum has the current list on disk.
    pub saved: bool,
    /// Every node either has each write on disk before it answers, or keeps nothing that a recovery
    /// would trust.
    pub saves_at_once: bool,
}

impl LeaseLimits {
    /// Limits for a new cluster: leases of up to `granted` may be granted, and leases of up to
    /// `running` may still run from before.
    pub fn new(granted: Duration, running: Duration, mark: u64) -> Self {
        let granted_ms = millis_rounded_up(granted);
        Self { granted_ms, running_ms: millis_rounded_up(running).max(granted_ms), saved: true, mark }
    }

    /// Whether a lease of this length may be granted or extended.
    pub fn allow(&self, lease: Duration) -> bool {
        lease <= Duration::from_millis(self.granted_ms)
    }

    /// Limits after a recovery that does not know which leases were granted: leases of up to
    /// `running` may still run.
    pub fn uncertain(self, running: Duration, mark: u64) -> Self {
        Self { running_ms: self.running_ms.max(millis_rounded_up(running)), saved: false, mark, ..self }
    }

    /// The mark of the limits that the founding or recovery with this ballot sets.
    pub fn first_mark(ballot: Ballot) -> u64 {
        // The odd factor keeps the marks of consecutive ballots far apart.
        ballot.token.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ ballot.proposer.0
    }

    /// The limits once no lease from before the founding or recovery with this stamp can run; `None`
    /// if they stay. They stay if `granted_ms` may have been higher since then, because such leases
    /// may still run.
    pub fn after_wait(self, waited: Stamp) -> Option<Self> {
        let has_first_limit = self.mark.wrapping_sub(Self::first_mark(waited.ballot)) < INCREMENTS_MAX;
        let lowered = Self { running_ms: self.granted_ms, mark: self.mark.wrapping_add(1), ..self };
        (has_first_limit && self.running_ms > self.granted_ms).then_some(lowered)
    }

    /// The next step towards the demanded limits; `None` if there is none, or if it must wait.
    pub fn next(&self, demand: &LeaseDemand, mark: u64) -> Option<Self> {
        let wanted =
            if demand.wanted.is_zero() { 0 } else { millis_rounded_up(step(demand.wanted, demand.allowed)) };
        let wanted = wanted.max(millis_rounded_up(demand.usual));
        let new = Self { mark, ..*self };
        if wanted > self.granted_ms {
            let running_ms = self.running_ms.max(wanted);
            let recorded = wanted <= self.running_ms && (self.saved || demand.saved);
            mutant!(RaiseNotSaved, let recorded = true);
            return if recorded || demand.saves_at_once {
                Some(Self { granted_ms: wanted, running_ms, saved: true, ..new })
            } else if wanted > self.running_ms {
                Some(Self { running_ms, saved: false, ..new })
            } else {
                None
            };
        }
        if wanted < self.granted_ms && demand.seen_for >= demand.keep {
            return Some(Self { granted_ms: wanted, ..new });
        }
        // 0.2 % more, because the clocks of two machines may run at different speeds.
        let have_expired = demand.seen_for > Duration::from_millis(self.running_ms + self.running_ms / 500);
        mutant!(LowersTooSoon, let have_expired = true);
        let may_lower = have_expired && self.running_ms > self.granted_ms;
        may_lower.then_some(Self { running_ms: self.granted_ms, ..new })
    }
}

/// The new limit for a lease that is longer than allowed.
fn step(lease: Duration, allowed: Duration) -> Duration {
    let steps = STEPS.map(Duration::from_secs);
    steps.into_iter().find(|step| *step >= lease).unwrap_or(lease).min(allowed).max(lease)
}

/// In milliseconds, rounded up.
fn millis_rounded_up(length: Duration) -> u64 {
    u64::try_from(length.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    const DEMAND: LeaseDemand = LeaseDemand {
        wanted: Duration::ZERO,
        usual: secs(30),
        allowed: secs(300),
        seen_for: Duration::ZERO,
        keep: secs(3_600),
        saved: false,
        saves_at_once: false,
    };

    /// Limits in seconds, and whether the second is on disk.
    fn limits(granted: u64, running: u64, saved: bool) -> LeaseLimits {
        LeaseLimits { saved, ..LeaseLimits::new(secs(granted), secs(running), 1) }
    }

    #[test]
    fn longer_leases_wait_until_the_raise_is_on_disk() {
        let waiting = LeaseDemand { wanted: secs(61), ..DEMAND };
        let saved = LeaseDemand { saved: true, ..waiting };
        let at_once = LeaseDemand { saves_at_once: true, ..waiting };
        for (from, demand, to) in [
            (limits(30, 30, true), waiting, Some(limits(30, 120, false))),
            (limits(30, 30, true), saved, Some(limits(30, 120, false))),
            (limits(30, 120, false), waiting, None),
            (limits(30, 120, false), saved, Some(limits(120, 120, true))),
            (limits(30, 60, false), saved, Some(limits(30, 120, false))),
            (limits(30, 300, true), waiting, Some(limits(120, 300, true))),
            (limits(30, 30, true), at_once, Some(limits(120, 120, true))),
            (limits(120, 120, true), waiting, None),
        ] {
            let next = from.next(&demand, 2);
            assert_eq!(next, to.map(|to| LeaseLimits { mark: 2, ..to }), "{from:?} {demand:?}");
        }
    }

    #[test]
    fn running_limit_is_lowered_after_leases_expired() {
        let after = |seen_for| LeaseDemand { seen_for: secs(seen_for), ..DEMAND };
        for (from, demand, to) in [
            (limits(120, 120, true), after(3_599), None),
            (limits(120, 120, true), after(3_600), Some(limits(30, 120, true))),
            (limits(30, 120, true), after(120), None),
            (limits(30, 120, true), after(121), Some(limits(30, 30, true))),
            (limits(30, 30, true), after(10_000), None),
            (limits(60, 300, true), after(300), None),
            (limits(60, 300, true), after(301), Some(limits(60, 60, true))),
            (limits(120, 120, true), LeaseDemand { wanted: secs(90), ..after(10_000) }, None),
        ] {
            let next = from.next(&demand, 2);
            assert_eq!(next, to.map(|to| LeaseLimits { mark: 2, ..to }), "{from:?} {demand:?}");
        }
    }

    #[test]
    fn limits_are_rounded_up_to_steps() {
        for (lease, allowed, rounded) in
            [(1, 300, 30), (31, 300, 60), (200, 250, 250), (300, 300, 300), (400, 300, 400)]
        {
            assert_eq!(step(secs(lease), secs(allowed)), secs(rounded), "{lease}");
        }
        let limits = LeaseLimits::new(Duration::from_micros(1_500_001), Duration::ZERO, 0);
        assert_eq!((limits.granted_ms, limits.running_ms), (1_501, 1_501));
        assert!(
            limits.allow(Duration::from_micros(1_500_001)) && !limits.allow(Duration::from_millis(1_502))
        );
    }
}
