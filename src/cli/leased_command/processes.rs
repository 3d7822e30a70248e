//! [`Processes`]: signals a command and its descendants, through their watchdog.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use majorityd_command::watchdog::{Order, Watchdog};
use rustix::process::Signal;

use crate::runtime::Moment;
use crate::runtime::system::SharedMoment;

/// All processes of a command. After its end, the methods do nothing.
pub struct Processes {
    watchdog: Weak<Watchdog>,
    /// When each lease needs them killed. The watchdog has the earliest moment.
    deadlines: RefCell<Vec<Moment>>,
}

impl Processes {
    pub(super) fn new(watchdog: &Rc<Watchdog>, kill_at: Moment) -> Self {
        Self { watchdog: Rc::downgrade(watchdog), deadlines: RefCell::new(vec![kill_at]) }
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

    /// Why some of them can't be ended.
    pub fn obstacle(&self) -> Option<String> {
        Some(self.watchdog.upgrade()?.status().obstacle.clone()).filter(|text| !text.is_empty())
    }

    /// Adds, moves or removes the deadline of one lease.
    pub(super) fn move_deadline(&self, from: Option<Moment>, to: Option<Moment>) {
        let mut deadlines = self.deadlines.borrow_mut();
        let before = deadlines.iter().min().copied();
        if let Some(index) = deadlines.iter().position(|moment| Some(*moment) == from) {
            deadlines.swap_remove(index);
        }
        deadlines.extend(to);
        if let Some(&first) = deadlines.iter().min().filter(|first| Some(**first) != before) {
            self.order(&Order::KillAt(SharedMoment::from_local(first).0));
        }
    }
}
