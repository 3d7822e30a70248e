//! [`Duty`]: whether this daemon looks after the cluster, or leaves that to others.
//!
//! The nodes keep a roster of a few daemons. A daemon that is not on it, and has written nothing for a moment,
//! stands by: its background tasks pause, and it only checks now and then whether it is needed. Calls never depend
//! on this. `docs/internals/design/maintenance.md#duty-and-standby` has the rules.

use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::Moment;

/// A daemon stands by after it has been unused for this long. Its last reports fit into this time.
const STANDBY_AFTER: Duration = Duration::from_secs(3);

/// The part that a daemon has in maintenance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It is on the roster of a node, and does all background work.
    #[default]
    OnDuty,
    /// It is on no roster, and does not know that enough others are: it is starting, or has no quorum.
    Undecided,
    /// It leaves chores, repairs, walks over all data and changes of the members to the daemons on duty.
    OffDuty,
    /// It leaves all background work to them.
    Standby,
}

/// This daemon's role. The task that reports to the nodes sets it.
#[derive(Default)]
pub struct Duty(Mutex<State>);

#[derive(Default)]
struct State {
    role: Role,
    used: Moment,
    has_resigned: bool,
}

impl Duty {
    /// The current role.
    pub fn role(&self) -> Role {
        self.0.lock().role
    }

    /// Whether this daemon should do the work that one daemon does for all.
    pub fn is_on(&self) -> bool {
        self.role() == Role::OnDuty
    }

    /// Whether other daemons are known to be on duty.
    pub fn gives_way(&self) -> bool {
        matches!(self.role(), Role::OffDuty | Role::Standby)
    }

    /// Whether background tasks should pause.
    pub fn stands_by(&self) -> bool {
        self.role() == Role::Standby
    }

    /// Keeps this daemon out of standby for a while. Returns whether it was standing by.
    pub fn wake(&self, now: Moment) -> bool {
        let mut state = self.0.lock();
        state.used = now;
        let stood_by = state.role == Role::Standby;
        if stood_by {
            state.role = Role::OffDuty;
        }
        stood_by
    }

    /// Gives up this daemon's place on the roster for good, because it is shutting down.
    pub fn resign(&self) {
        self.0.lock().has_resigned = true;
    }

    pub(super) fn has_resigned(&self) -> bool {
        self.0.lock().has_resigned
    }

    /// Whether the daemon has been unused for long enough to stand by.
    pub(super) fn is_unused(&self, now: Moment) -> bool {
        self.0.lock().is_unused(now)
    }

    pub(super) fn set(&self, role: Role, now: Moment) {
        let mut state = self.0.lock();
        // The daemon may have been woken while it asked the nodes.
        state.role = if role == Role::Standby && !state.is_unused(now) { Role::OffDuty } else { role };
    }
}

impl State {
    fn is_unused(&self, now: Moment) -> bool {
        now.since(self.used) >= STANDBY_AFTER
    }
}
