//! [`Stalls`]: whether a node answers in time. Pure.
//!
//! A node whose disk needs seconds for a sync is available again after each one, and the other nodes hide it from
//! clients. But no other node can join without it, so the next restart would stop the cluster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::Moment;

/// A batch that takes this long is a stall, with or without an answer. No network on earth needs that much.
pub const STALL: Duration = Duration::from_millis(500);
/// A node is steady when it has answered in time for this long.
pub const QUIET_PERIOD: Duration = Duration::from_secs(10);
/// Until then it is slow, if it has stalled this often within [`WINDOW`].
const SLOW_STALLS: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);
/// For the usual time of an answer. The first answer says little, because it may follow a busy start.
const FIRST_GUESS: Duration = Duration::from_millis(1);

/// How a node has answered lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pace {
    /// In time.
    #[default]
    Steady,
    /// It has stalled within the quiet period, or was out of memory.
    Stalled,
    /// It stalls again and again.
    Slow,
}

/// The latest stalls of a node.
#[derive(Debug, Default)]
pub struct Stalls {
    /// When each ended, the oldest first.
    ends: VecDeque<Moment>,
    /// The first answer in time after the last one.
    quiet_since: Option<Moment>,
    /// The run of the server at its last answer.
    run: Option<Arc<str>>,
    /// When it was last out of memory. The daemons report what it has missed only afterwards.
    pub full_at: Option<Moment>,
    /// About the median time of the latest answers: each moves it by an eighth at most.
    pub usual: Duration,
    /// When the first batch after the latest answer was sent.
    pub silent_since: Option<Moment>,
}

impl Stalls {
    /// Notes a batch, with the run of the server if it has answered. Returns whether it is a new stall: the batches
    /// that wait behind a stalled one are none.
    pub fn note(&mut self, sent: Moment, ended: Moment, run: Option<&Arc<str>>) -> bool {
        if let Some(run) = run.filter(|run| self.run.as_ref() != Some(run)) {
            // A machine that reboots leaves batches unanswered, too.
            *self = Self { run: Some(run.clone()), usual: FIRST_GUESS, ..Self::default() };
        }
        if run.is_some() {
            self.silent_since = None;
            let step = self.usual / 8;
            self.usual =
                ended.since(sent).clamp(self.usual - step, self.usual + step + Duration::from_micros(10));
        }
        if ended.since(sent) < STALL {
            self.quiet_since = self.quiet_since.or(run.map(|_| ended));
            return false;
        }
        self.quiet_since = None;
        let is_new = self.ends.back().is_none_or(|last| *last <= sent);
        if is_new {
            self.ends.drain(..(self.ends.len() + 1).saturating_sub(SLOW_STALLS));
            self.ends.push_back(ended);
        }
        is_new
    }

    /// The pace at this time.
    pub fn pace(&self, now: Moment) -> Pace {
        if self.ends.is_empty() || self.quiet_since.is_some_and(|since| now.since(since) >= QUIET_PERIOD) {
            let was_full = self.full_at.is_some_and(|at| now.since(at) < QUIET_PERIOD);
            if was_full { Pace::Stalled } else { Pace::Steady }
        } else if self.ends.iter().filter(|end| now.since(**end) < WINDOW).count() == SLOW_STALLS {
            Pace::Slow
        } else {
            Pace::Stalled
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter takes a second: `.` a quick answer, `s` a slow one, `x` a timeout, `-` a broken connection, and
    /// `r` a quick answer after a restart.
    fn pace_after(batches: &str) -> Pace {
        let mut stalls = Stalls::default();
        let mut run = Arc::from("first");
        let mut now = Moment::ZERO;
        stalls.note(now, now, Some(&run));
        for letter in batches.chars() {
            if letter == 'r' {
                run = Arc::from("second");
            }
            let took = if "sx".contains(letter) { STALL } else { Duration::ZERO };
            stalls.note(now, now + took, ".sr".contains(letter).then_some(&run));
            now = now + Duration::from_secs(1);
        }
        stalls.pace(now)
    }

    #[test]
    fn node_is_steady_after_a_quiet_period() {
        for (batches, pace) in [
            ("..--..", Pace::Steady),
            ("x.........", Pace::Stalled),
            ("x..........", Pace::Steady),
            ("x------------.", Pace::Stalled),
            ("x--r", Pace::Steady),
            ("s.s.", Pace::Stalled),
            ("s.x.s.", Pace::Slow),
            ("sssss..........", Pace::Steady),
            ("sssss..........s", Pace::Slow),
        ] {
            assert_eq!(pace_after(batches), pace, "{batches}");
        }
        assert_eq!(pace_after(&format!("ss{}s", ".".repeat(60))), Pace::Stalled);
    }

    #[test]
    fn batches_behind_a_stall_do_not_count() {
        let mut stalls = Stalls::default();
        let end = Moment::ZERO + 2 * STALL;
        assert_eq!([(); 2].map(|()| stalls.note(Moment::ZERO, end, None)), [true, false]);
    }
}
