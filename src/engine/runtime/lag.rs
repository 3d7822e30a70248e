//! [`TimerLag`]: how late the daemon's own timers are. Pure.
//!
//! A daemon that lacks processor time reads its answers too late, so all nodes seem slow to it.

use std::collections::VecDeque;
use std::time::Duration;

use super::Moment;

/// A timer may be this late on any machine.
const USUAL: Duration = Duration::from_millis(20);
/// A daemon is starved if its timers were late for a tenth of this time.
const WINDOW: Duration = Duration::from_secs(10);

/// The delays of one timer that fires several times a second.
#[derive(Debug, Default)]
pub struct TimerLag {
    /// When it fired, and how late.
    recent: VecDeque<(Moment, Duration)>,
    total: Duration,
}

impl TimerLag {
    /// Notes that the timer was due at `due`, and has fired `now`.
    pub fn note(&mut self, due: Moment, now: Moment) {
        let late = now.since(due);
        if late > USUAL {
            self.recent.retain(|(at, _)| now.since(*at) < WINDOW);
            self.recent.push_back((now, late));
            self.total += late;
        }
    }

    /// The sum of all delays.
    pub fn total(&self) -> Duration {
        self.total
    }

    /// A sentence for operators, if the daemon has been starved lately.
    pub fn starvation(&self, now: Moment) -> Option<String> {
        let recent = self.recent.iter().filter(|(at, _)| now.since(*at) < WINDOW);
        let late: Duration = recent.map(|(_, late)| *late).sum();
        (late >= WINDOW / 10).then(|| {
            format!(
                "This daemon lacks processor time or was paused: its timers were {:.1} s late. The nodes may be well, \
                 so ask another daemon.",
                late.as_secs_f64()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_delays_or_one_pause_starve_a_daemon() {
        for (late_ms, count, is_starved) in
            [(15, 100, false), (60, 10, false), (60, 30, true), (1_500, 1, true)]
        {
            let mut lag = TimerLag::default();
            let mut now = Moment::ZERO;
            for _ in 0..count {
                let due = now + Duration::from_millis(250);
                now = due + Duration::from_millis(late_ms);
                lag.note(due, now);
            }
            assert_eq!(lag.starvation(now).is_some(), is_starved, "{count} times {late_ms} ms");
            assert_eq!(lag.starvation(now + WINDOW), None);
        }
    }
}
