//! [`Findings`]: what a claim says about a queue, and what its dispatcher does next. Pure.

use std::time::Duration;

/// How much of the queue a claim has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// It found as many items as it wanted, so more are probably ready.
    Full,
    /// It found fewer, but it asked a single node, or a search was cut short.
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
    /// The claim found nothing, and the queue has neither limits nor an expiry that need a regular look.
    pub may_rest: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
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
    pub fn follow_up(self) -> FollowUp {
        match self {
            Self { may_hide_items: true, .. } | Self { coverage: Coverage::Partial, .. } => {
                FollowUp::LookFurther
            }
            Self { coverage: Coverage::Full, .. } => FollowUp::ClaimMore,
            Self { news_in: Some(pause), .. } => FollowUp::ClaimNews(pause),
            Self { may_rest: true, next_due: None, .. } => FollowUp::Rest,
            Self { next_due, .. } => FollowUp::ClaimLater(next_due),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_decide_the_next_claim() {
        let soon = Duration::from_millis(50);
        let empty = Findings {
            coverage: Coverage::Whole,
            may_hide_items: false,
            news_in: None,
            next_due: None,
            may_rest: true,
        };
        for (findings, expected) in [
            (empty, FollowUp::Rest),
            (Findings { may_rest: false, ..empty }, FollowUp::ClaimLater(None)),
            (Findings { next_due: Some(soon), ..empty }, FollowUp::ClaimLater(Some(soon))),
            (Findings { news_in: Some(soon), next_due: Some(soon * 2), ..empty }, FollowUp::ClaimNews(soon)),
            (
                Findings { coverage: Coverage::of(2, 2, true), news_in: Some(soon), ..empty },
                FollowUp::ClaimMore,
            ),
            (Findings { coverage: Coverage::of(1, 2, true), ..empty }, FollowUp::LookFurther),
            (Findings { coverage: Coverage::Full, may_hide_items: true, ..empty }, FollowUp::LookFurther),
        ] {
            assert_eq!(findings.follow_up(), expected, "{findings:?}");
        }
    }
}
