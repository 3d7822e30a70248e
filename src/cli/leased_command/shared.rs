//! [`SharedGroupLease`]: one of several leases under which a process group works at the moment.

use majorityd_command::watchdog::WatchedCommand;
use rustix::process::{Pid, Signal};
use tokio::sync::watch;

use super::changed;
use super::deadline::{Deadline, watchdog_at};
use crate::client::LeaseState;
use crate::runtime::{Clock, Moment};

/// Until this is dropped, the watchdog kills the group before the lease expires.
pub struct SharedGroupLease {
    group: Pid,
    lease: watch::Receiver<LeaseState>,
    deadline: Deadline,
    watched: WatchedCommand,
}

impl SharedGroupLease {
    /// Whether enough of a lease is left to begin work.
    pub fn allows_work(lease: &LeaseState, now: Moment) -> bool {
        Deadline::default().signal_due(lease, now).is_none()
    }

    /// Call this before the work begins.
    pub fn new(group: Pid, lease: watch::Receiver<LeaseState>) -> Self {
        let watched = WatchedCommand::running(group.as_raw_pid(), watchdog_at(&lease.borrow()));
        Self { group, lease, deadline: Deadline::default(), watched }
    }

    /// Waits until the group has to get a signal. If an operator has ended the lease, the group still has the rest of
    /// its time, for its other work.
    pub async fn next_signal(&mut self, clock: &dyn Clock) -> Signal {
        loop {
            let state = LeaseState { loss: None, ..*self.lease.borrow_and_update() };
            let now = clock.now();
            self.watched.set(self.group.as_raw_pid(), watchdog_at(&state));
            if let Some(signal) = self.deadline.signal_due(&state, now) {
                return signal;
            }
            tokio::select! {
                () = changed(&mut self.lease) => {}
                () = clock.sleep_until(self.deadline.next_check(&state, now)) => {}
            }
        }
    }
}
