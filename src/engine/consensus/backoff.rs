//! [`ListBackoff`]: spreads out the attempts of many daemons to change the member list.
//!
//! Each prepare ends the rounds that are under way. If hundreds of daemons want the same change, as after a
//! common start, none would finish its round. So a daemon waits longer after each attempt that it has lost.

use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::{Moment, Runtime, mutant};

/// This many lost attempts cost no wait, unless there are more daemons than those on duty.
const FREE_LOSSES: u32 = 2;
/// The longest wait after the next loss. It doubles with each further one. The shortest is half as long, so that
/// the winner has quiet after all have tried at once.
const WAIT_FIRST: Duration = Duration::from_millis(500);
/// With this longest wait, 1,000 daemons make an attempt every 24 ms.
const WAIT_MAX: Duration = Duration::from_secs(32);

/// This daemon's lost attempts under its current member list.
#[derive(Default)]
pub(super) struct ListBackoff(Mutex<Attempts>);

#[derive(Default)]
struct Attempts {
    /// The latest attempt has met no conflict so far.
    is_open: bool,
    lost: u32,
    next: Moment,
}

impl ListBackoff {
    /// Begins an attempt, unless the daemon has to wait.
    pub(super) fn begin(&self, now: Moment) -> bool {
        let mut attempts = self.0.lock();
        if now.since(attempts.next) > WAIT_MAX {
            attempts.lost = 0;
        }
        let is_due = now >= attempts.next;
        mutant!(NoListBackoff, let is_due = true);
        attempts.is_open |= is_due;
        is_due
    }

    /// A node has refused maintenance because of a higher promise.
    pub(super) fn on_conflict(&self, runtime: &Runtime, is_one_of_many: bool) {
        let mut attempts = self.0.lock();
        if !std::mem::take(&mut attempts.is_open) {
            return;
        }
        attempts.lost = attempts.lost.max(if is_one_of_many { FREE_LOSSES } else { 0 }) + 1;
        attempts.next = runtime.clock.now();
        if let Some(doublings) = attempts.lost.checked_sub(FREE_LOSSES + 1) {
            let half = WAIT_FIRST.saturating_mul(2u32.saturating_pow(doublings)).min(WAIT_MAX) / 2;
            attempts.next = attempts.next + half + runtime.entropy.jitter(half);
        }
    }

    /// Some daemon has succeeded.
    pub(super) fn reset(&self) {
        *self.0.lock() = Attempts::default();
    }
}
