//! [`Deadline`]: decides when a command has to end. Pure.

use std::time::Duration;

use rustix::process::Signal;

use crate::client::LeaseState;
use crate::runtime::Moment;

/// The longest time between two checks of the lease.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a command may take to end after SIGTERM when another client may already hold its lock
/// or item.
const LOST_GRACE: Duration = Duration::from_secs(1);

/// The last signal that was sent to a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Running,
    Terminated,
    Killed,
}

/// Decides when a command has to end.
#[derive(Debug, Default)]
pub(super) struct Deadline {
    stage: Stage,
    /// When the loss of the lease was noticed.
    lost_at: Option<Moment>,
}

impl Deadline {
    /// The signal to send now. Each signal is returned once.
    pub(super) fn signal_due(&mut self, lease: &LeaseState, now: Moment) -> Option<Signal> {
        if lease.loss.is_some() {
            self.lost_at.get_or_insert(now);
        }
        let (terminate_at, kill_at) = self.ends(lease);
        let (stage, signal) = if now >= kill_at {
            (Stage::Killed, Signal::KILL)
        } else if now >= terminate_at {
            (Stage::Terminated, Signal::TERM)
        } else {
            return None;
        };
        let is_new = stage > self.stage;
        self.stage = self.stage.max(stage);
        is_new.then_some(signal)
    }

    /// Whether a signal was due because the lease was lost or about to expire.
    pub(super) fn has_ended_command(&self) -> bool {
        self.stage > Stage::Running
    }

    /// When SIGTERM and SIGKILL are due.
    fn ends(&self, lease: &LeaseState) -> (Moment, Moment) {
        match self.lost_at {
            Some(lost_at) => (lost_at, kill_at(lease).min(lost_at + LOST_GRACE)),
            None => (terminate_at(lease), kill_at(lease)),
        }
    }

    /// The next moment after `now` at which a signal may be due.
    pub(super) fn next_check(&self, lease: &LeaseState, now: Moment) -> Moment {
        let (terminate_at, kill_at) = self.ends(lease);
        let future = [terminate_at, kill_at].into_iter().filter(|&end| end > now);
        future.fold(now + CHECK_INTERVAL, Moment::min)
    }
}

/// A fifth of the lease before its end, but at least 1 s. Half of a lease that is shorter than 2 s.
fn terminate_at(lease: &LeaseState) -> Moment {
    lease.until - (lease.ttl / 5).max(Duration::from_secs(1)).min(lease.ttl / 2)
}

/// A tenth of the lease before its end, but from 200 ms to 1 s: the machine may be busy. A fifth of a
/// lease that is shorter than 1 s.
fn kill_at(lease: &LeaseState) -> Moment {
    let margin = (lease.ttl / 10).clamp(Duration::from_millis(200), Duration::from_secs(1));
    lease.until - margin.min(lease.ttl / 5)
}

/// When the watchdog kills a command that this process did not kill: a little after `kill_at`.
pub(super) fn watchdog_at(lease: &LeaseState) -> Moment {
    let kill_at = kill_at(lease);
    kill_at + lease.until.since(kill_at) / 4
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Loss;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn at(count: u64) -> Moment {
        Moment::from_start(ms(count))
    }

    fn lease(ttl_ms: u64) -> LeaseState {
        LeaseState { ttl: ms(ttl_ms), until: at(100_000), is_confirmed: true, loss: None }
    }

    #[test]
    fn command_ends_before_its_lease() {
        //   TTL      SIGTERM and SIGKILL, before the end
        for (ttl, terminate, kill) in [
            (300_000, 60_000, 1_000),
            (30_000, 6_000, 1_000),
            (5_000, 1_000, 500),
            (2_000, 1_000, 200),
            (1_000, 500, 200),
            (500, 250, 100),
        ] {
            let lease = lease(ttl);
            assert_eq!(lease.until.since(terminate_at(&lease)), ms(terminate), "{ttl}");
            assert_eq!(lease.until.since(kill_at(&lease)), ms(kill), "{ttl}");
        }
    }

    #[test]
    fn each_signal_is_sent_once() {
        let mut deadline = Deadline::default();
        let lease = lease(30_000);
        assert_eq!(deadline.signal_due(&lease, at(93_999)), None);
        assert_eq!(deadline.next_check(&lease, at(93_999)), at(94_000));
        assert_eq!(deadline.signal_due(&lease, at(94_000)), Some(Signal::TERM));
        assert_eq!(deadline.signal_due(&lease, at(94_001)), None);
        assert_eq!(deadline.signal_due(&lease, at(99_000)), Some(Signal::KILL));
        assert_eq!(deadline.signal_due(&lease, at(99_900)), None);
    }

    #[test]
    fn extension_moves_the_deadline() {
        let mut deadline = Deadline::default();
        let extended = LeaseState { until: at(110_000), ..lease(30_000) };
        assert_eq!(deadline.signal_due(&extended, at(99_800)), None);
    }

    #[test]
    fn lost_lease_leaves_one_second() {
        let mut deadline = Deadline::default();
        let lost = LeaseState { loss: Some(Loss::Taken), ..lease(30_000) };
        assert_eq!(deadline.signal_due(&lost, at(80_000)), Some(Signal::TERM));
        assert_eq!(deadline.signal_due(&lost, at(80_999)), None);
        assert_eq!(deadline.signal_due(&lost, at(81_000)), Some(Signal::KILL));
    }
}
