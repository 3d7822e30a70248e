//! [`Processes`]: signals a command's process group, and the [other groups](Descendants) that it has started.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use majorityd_command::descendants::{Descendants, OtherGroup};
use majorityd_command::process_table::{Process, ProcessTable, Scope, group_exists};
use majorityd_command::signals::{is_request_to_end, send_signal};
use majorityd_command::watchdog::WatchedCommand;
use rustix::process::{Pid, Signal};

use crate::runtime::{Clock, Moment};

thread_local! {
    static LAST_READING: RefCell<Option<Rc<Reading>>> = const { RefCell::new(None) };
}

/// A thousand commands can end together. So they share a table, for as long as it took to read.
struct Reading {
    table: ProcessTable,
    scope: Scope,
    began: Moment,
    shared_until: Moment,
}

/// All processes of a command.
pub struct Processes {
    group: Pid,
    pub(super) watched: WatchedCommand,
    clock: Arc<dyn Clock>,
    descendants: RefCell<Descendants>,
    /// The other groups that have got SIGTERM.
    terminated: RefCell<BTreeSet<i32>>,
    group_ended_at: Cell<Option<Moment>>,
}

impl Processes {
    pub(super) fn new(group: Pid, watched: WatchedCommand, clock: Arc<dyn Clock>) -> Self {
        let descendants = RefCell::new(Descendants::new(watched.mark(), Some(group)));
        Self {
            group,
            watched,
            clock,
            descendants,
            terminated: RefCell::default(),
            group_ended_at: Cell::new(None),
        }
    }

    /// The command's own process group.
    pub fn group(&self) -> Pid {
        self.group
    }

    /// Signals the command's own group. SIGKILL reaches the others, too.
    pub fn signal(&self, signal: Signal) {
        if signal == Signal::KILL {
            // Stopped processes do no more work, but keep their children for the search.
            self.signal_group(Signal::STOP);
            self.others().iter().for_each(|other| send_signal(other.id, signal));
        } else if is_request_to_end(signal) {
            // A dying shell loses its children.
            self.others();
        }
        self.signal_group(signal);
    }

    /// Sends SIGTERM to the command's own group, also if that is suspended.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// The same for all other groups, for a lease that can't wait.
    pub fn terminate_others(&self) {
        self.others().into_iter().for_each(|other| self.terminate_once(other));
    }

    /// The same for the groups to which no parent can pass the signal on any more. So no job gets it twice. Returns
    /// whether there are any.
    pub(super) fn terminate_orphans(&self) -> bool {
        let Some(mut others) = self.survivors() else { return false };
        self.terminated.borrow_mut().retain(|id| others.iter().any(|other| other.id.as_raw_pid() == *id));
        others.retain(|other| !other.has_parent);
        others.iter().for_each(|other| self.terminate_once(*other));
        !others.is_empty()
    }

    /// From now on, the present descendants end with the command even if they have called `setsid`.
    pub fn adopt_all(&self) {
        LAST_READING.set(None);
        let table = ProcessTable::read(Process::own(), Scope::Machine);
        self.search(|descendants| descendants.adopt_all(&table));
    }

    /// Whether a process of the command's own group has not ended.
    pub(super) fn group_runs(&self) -> bool {
        self.group_ended_at.get().is_none()
            && group_exists(self.group)
            && self.reading().table.group_runs(self.group)
    }

    /// Searches for the other groups while their parents still run, and tells the watchdog.
    /// A shared table may lack a job that has just started, but many commands can't each read their own.
    pub(super) fn remember_others(&self, may_share_table: bool) {
        if !may_share_table {
            LAST_READING.set(None);
        }
        self.others();
    }

    /// Whether a process of another group is known to run.
    pub(super) fn others_run(&self) -> bool {
        !self.others().is_empty()
    }

    /// Whether all processes have certainly ended. Call this only after the command was signalled.
    pub fn have_ended(&self) -> bool {
        self.survivors().is_some_and(|others| others.is_empty())
    }

    /// The groups that have outlived the command's own. `None` while that runs, and while the shared table is older
    /// than its end: a job that has finished may still run in that table.
    fn survivors(&self) -> Option<Vec<OtherGroup>> {
        if self.group_runs() {
            return None;
        }
        let ended_at = self.group_ended_at.get().unwrap_or_else(|| self.forget_group());
        (self.reading().began >= ended_at).then(|| self.others())
    }

    fn forget_group(&self) -> Moment {
        // Also if only zombies were seen: a process may have started during the search.
        self.signal_group(Signal::KILL);
        self.descendants.borrow_mut().group = None;
        self.watched.forget_group();
        let now = self.clock.now();
        self.group_ended_at.set(Some(now));
        now
    }

    fn signal_group(&self, signal: Signal) {
        if self.group_ended_at.get().is_none() {
            send_signal(self.group, signal);
        }
    }

    fn terminate_once(&self, other: OtherGroup) {
        if self.terminated.borrow_mut().insert(other.id.as_raw_pid()) {
            send_signal(other.id, Signal::TERM);
            send_signal(other.id, Signal::CONT);
        }
    }

    fn others(&self) -> Vec<OtherGroup> {
        let reading = self.reading();
        self.search(|descendants| descendants.find(&reading.table))
    }

    /// The watchdog learns what a search finds.
    fn search<T>(&self, search: impl FnOnce(&mut Descendants) -> T) -> T {
        let mut descendants = self.descendants.borrow_mut();
        let before = descendants.known.clone();
        let found = search(&mut descendants);
        descendants.known.difference(&before).for_each(|known| self.watched.add(*known));
        found
    }

    fn reading(&self) -> Rc<Reading> {
        let scope = self.descendants.borrow().scope;
        let began = self.clock.now();
        LAST_READING.with_borrow_mut(|last| match last {
            Some(reading) if reading.scope >= scope && began < reading.shared_until => reading.clone(),
            Some(_) | None => {
                let table = ProcessTable::read(Process::own(), scope);
                let now = self.clock.now();
                last.insert(Rc::new(Reading { table, scope, began, shared_until: now + now.since(began) }))
                    .clone()
            }
        })
    }
}
