//! [`SharedGroupLease`]: one of several leases under which a process group works at the moment.

use rustix::process::Signal;
use tokio::sync::watch;

use super::deadline::{Deadline, watchdog_at};
use super::{Processes, changed};
use crate::client::LeaseState;
use crate::runtime::{Clock, Moment};

/// Until this is dropped, the watchdog kills the group before the lease expires.
pub struct SharedGroupLease<'a> {
    processes: &'a Processes,
    lease: watch::Receiver<LeaseState>,
    deadline: Deadline,
    kill_at: Moment,
}

impl<'a> SharedGroupLease<'a> {
    /// Whether enough of a lease is left to begin work.
    pub fn allows_work(lease: &LeaseState, now: Moment) -> bool {
        Deadline::default().signal_due(lease, now).is_none()
    }

    /// Call this before the work begins.
    pub fn new(processes: &'a Processes, lease: watch::Receiver<LeaseState>) -> Self {
        let kill_at = watchdog_at(&lease.borrow());
        processes.move_deadline(None, Some(kill_at));
        Self { processes, lease, deadline: Deadline::default(), kill_at }
    }

    /// Waits until the group has to get a signal. If an operator has ended the lease, the group still has the rest of
    /// its time, for its other work.
    pub async fn next_signal(&mut self, clock: &dyn Clock) -> Signal {
        loop {
            let state = LeaseState { loss: None, ..*self.lease.borrow_and_update() };
            let now = clock.now();
            self.processes.move_deadline(Some(self.kill_at), Some(watchdog_at(&state)));
            self.kill_at = watchdog_at(&state);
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

impl Drop for SharedGroupLease<'_> {
    fn drop(&mut self) {
        self.processes.move_deadline(Some(self.kill_at), None);
    }
}
