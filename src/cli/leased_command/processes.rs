//! [`Processes`]: signals a command and its descendants, through their watchdog.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use majorityd_command::watchdog::{Order, Watchdog};
use rustix::process::Signal;

use crate::runtime::Moment;
use crate::runtime::system::SharedMoment;

/// All processes of a command. After its end, the methods do nothing.
pub struct Processes {
    watchdog: Weak<Watchdog>,
    /// When each lease needs them killed, and how many leases have that moment.
    deadlines: RefCell<BTreeMap<Moment, usize>>,
    /// The watchdog has the earliest one.
    kill_at: Cell<Moment>,
}

impl Processes {
    pub(super) fn new(watchdog: &Rc<Watchdog>, kill_at: Moment) -> Self {
        let deadlines = RefCell::new([(kill_at, 1)].into());
        Self { watchdog: Rc::downgrade(watchdog), deadlines, kill_at: Cell::new(kill_at) }
    }

    /// Signals the command's own group. SIGKILL reaches the others, too.
    pub fn signal(&self, signal: Signal) {
        self.order(&Order::Signal(signal.as_raw()));
    }

    /// Sends SIGTERM to the command's own group, also if that is suspended.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// Sends any other order.
    pub fn order(&self, order: &Order) {
        self.watchdog.upgrade().inspect(|watchdog| watchdog.order(order));
    }

    /// Whether the watchdog follows [`Order::SpareNewSessions`].
    pub fn is_sparing(&self) -> bool {
        self.watchdog.upgrade().is_some_and(|watchdog| watchdog.status().is_sparing)
    }

    /// Names those that this process may not signal.
    pub fn denied(&self) -> Option<String> {
        Some(self.watchdog.upgrade()?.status().denied.clone()).filter(|names| !names.is_empty())
    }

    /// Adds, moves or removes the deadline of one lease.
    pub(super) fn move_deadline(&self, from: Option<Moment>, to: Option<Moment>) {
        let mut deadlines = self.deadlines.borrow_mut();
        if let Some(to) = to {
            *deadlines.entry(to).or_default() += 1;
        }
        if let Some((from, count @ 2..)) = from.and_then(|from| deadlines.remove_entry(&from)) {
            deadlines.insert(from, count - 1);
        }
        let first = deadlines.keys().next().copied().unwrap_or(Moment::FAR);
        if self.kill_at.replace(first) != first {
            self.order(&Order::KillAt(SharedMoment::from_local(first).0));
        }
    }
}
