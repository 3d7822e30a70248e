//! [`Findings`]: the result of a claim, which decides when the dispatcher claims again. Pure.

use std::time::Duration;

use crate::node::operation::IdlePlace;

/// How much of the queue a claim has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// It found as many items as it wanted, so more are probably ready.
    Full,
    /// It found fewer, but a search was cut short.
    Partial,
    /// It found all that it asked for.
    Whole,
}

impl Coverage {
    pub fn of(found: usize, wanted: usize, may_lack_items: bool) -> Self {
        if found >= wanted {
            Self::Full
        } else if may_lack_items {
            Self::Partial
        } else {
            Self::Whole
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Findings {
    pub coverage: Coverage,
    /// The claim looked only before some place, and a waiter needs what is behind it.
    pub may_hide_items: bool,
    /// When the items that other daemons have announced are worth a claim.
    pub news_in: Option<Duration>,
    /// When the next delay, lease or mark ends.
    pub next_due: Option<Duration>,
    /// A poll comes within this time.
    pub soon: Duration,
    pub has_found_items: bool,
    pub place: IdlePlace,
    /// This daemon looks after the limits or the expiry of the queue, which needs a regular claim.
    pub needs_claims: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextClaim {
    /// Claim again at once. This claim does not count as a try for the waiters.
    LookFurther,
    /// Claim again at once.
    ClaimMore,
    /// Claim after this time.
    ClaimNews(Duration),
    /// Claim after the poll interval, or when the next item is due.
    ClaimLater(Option<Duration>),
    /// Leave the queue to the poll of all idle queues.
    Rest,
}

impl Findings {
    pub fn next_claim(self) -> NextClaim {
        if self.may_hide_items || self.coverage == Coverage::Partial {
            return NextClaim::LookFurther;
        }
        if self.coverage == Coverage::Full {
            return NextClaim::ClaimMore;
        }
        if let Some(pause) = self.news_in {
            return NextClaim::ClaimNews(pause);
        }
        // A daemon that has found items may have marked more than it has leased.
        let keeps_timer = self.place != IdlePlace::Behind || self.has_found_items;
        let timer = self.next_due.filter(|due| keeps_timer && *due < self.soon);
        let may_rest = self.place != IdlePlace::Absent && !self.has_found_items && !self.needs_claims;
        if may_rest && timer.is_none() { NextClaim::Rest } else { NextClaim::ClaimLater(timer) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_decide_the_next_claim() {
        let second = Duration::from_secs(1);
        let empty = Findings {
            coverage: Coverage::Whole,
            may_hide_items: false,
            news_in: None,
            next_due: None,
            soon: second * 4,
            has_found_items: false,
            place: IdlePlace::Front,
            needs_claims: false,
        };
        let due = Findings { next_due: Some(second), ..empty };
        for (findings, expected) in [
            (empty, NextClaim::Rest),
            (Findings { needs_claims: true, ..empty }, NextClaim::ClaimLater(None)),
            (Findings { place: IdlePlace::Absent, ..empty }, NextClaim::ClaimLater(None)),
            (due, NextClaim::ClaimLater(Some(second))),
            (Findings { next_due: Some(second * 4), ..empty }, NextClaim::Rest),
            (Findings { place: IdlePlace::Behind, ..due }, NextClaim::Rest),
            (Findings { place: IdlePlace::Behind, needs_claims: true, ..due }, NextClaim::ClaimLater(None)),
            (
                Findings { place: IdlePlace::Behind, has_found_items: true, ..due },
                NextClaim::ClaimLater(Some(second)),
            ),
            (Findings { news_in: Some(second / 20), ..due }, NextClaim::ClaimNews(second / 20)),
            (
                Findings { coverage: Coverage::of(2, 2, true), news_in: Some(second), ..empty },
                NextClaim::ClaimMore,
            ),
            (Findings { coverage: Coverage::of(1, 2, true), ..empty }, NextClaim::LookFurther),
            (Findings { coverage: Coverage::Full, may_hide_items: true, ..empty }, NextClaim::LookFurther),
        ] {
            assert_eq!(findings.next_claim(), expected, "{findings:?}");
        }
    }
}
