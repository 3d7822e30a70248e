//! [`ServerRun`]: the server, from one start to its end.

use std::cell::{Cell, RefCell};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use majorityd_command::signals::signal_code;
use majorityd_command::watchdog::Order;
use rustix::process::Signal;
use tokio::sync::SetOnce;

use crate::cli::leased_command::{Processes, status_code};
use crate::cli::queue::item_command::describe;
use crate::runtime::{Moment, Runtime};

/// How often to look whether the server has started or ended.
pub(super) const POLL: Duration = Duration::from_millis(25);
/// The largest number of items that a message names.
const NAMES_MAX: usize = 20;

pub(super) struct ServerRun {
    pub processes: Rc<Processes>,
    /// It was ready at some time.
    pub was_ready: Cell<bool>,
    /// The number of items that it has got.
    pub posted: Cell<u64>,
    /// Requests whose answers are worth waiting for.
    pub open: Cell<usize>,
    /// The ids of the items that it has got, and has not answered.
    pub unanswered: RefCell<Vec<String>>,
    pub last_answer: Cell<Option<Moment>>,
    /// The last signal of the worker.
    signal: Cell<Option<Signal>>,
    /// Its first process has ended.
    has_exited: Cell<bool>,
    /// That was before any signal of the worker.
    has_exited_first: Cell<bool>,
    /// Why it gets no more requests.
    pub retired: SetOnce<String>,
    /// Set when all its processes have ended.
    pub ended: SetOnce<Ending>,
}

pub(super) struct Ending {
    /// Such as "exit status 3". `None` if the worker has ended the server.
    pub crash: Option<String>,
    /// The end of its stderr.
    pub output: String,
}

impl ServerRun {
    pub fn new(processes: Rc<Processes>) -> Self {
        Self {
            processes,
            was_ready: Cell::new(false),
            posted: Cell::new(0),
            open: Cell::new(0),
            unanswered: RefCell::default(),
            last_answer: Cell::new(None),
            signal: Cell::new(None),
            has_exited: Cell::new(false),
            has_exited_first: Cell::new(false),
            retired: SetOnce::new(),
            ended: SetOnce::new(),
        }
    }

    /// It gets no more requests, and is ended after the open ones. The first cause counts.
    pub fn retire(&self, cause: impl Into<String>) {
        let _ = self.retired.set(cause.into());
    }

    pub fn takes_requests(&self) -> bool {
        self.was_ready.get() && !self.retired.initialized()
    }

    /// Before the first job, each descendant is a part of the server, even if it calls `setsid`, as `php-fpm -F` does.
    pub async fn spare_what_jobs_detach(&self, runtime: &Runtime) {
        self.processes.order(&Order::SpareNewSessions);
        while !self.processes.is_sparing() {
            runtime.sleep(POLL).await;
        }
    }

    pub fn note_post(&self, id: &str) {
        self.posted.update(|count| count + 1);
        self.unanswered.borrow_mut().push(id.to_owned());
    }

    pub fn note_answer(&self, id: &str, now: Moment) {
        self.last_answer.set(Some(now));
        let mut unanswered = self.unanswered.borrow_mut();
        if let Some(index) = unanswered.iter().position(|other| other == id) {
            unanswered.remove(index);
        }
    }

    pub fn has_answered(&self) -> bool {
        self.last_answer.get().is_some()
    }

    pub fn note_exit(&self) {
        if !self.has_exited.replace(true) {
            self.has_exited_first.set(!self.is_signalled());
        }
        self.retire("it has exited");
    }

    pub fn has_exited(&self) -> bool {
        self.has_exited.get()
    }

    pub fn is_signalled(&self) -> bool {
        self.signal.get().is_some()
    }

    /// SIGTERM is sent once. Retire the server first.
    pub fn end_with(&self, signal: Signal) {
        if signal == Signal::KILL || !self.is_signalled() {
            self.signal.set(Some(signal));
            self.processes.signal(signal);
            self.processes.signal(Signal::CONT);
        }
    }

    /// Describes an exit status, unless the worker has caused it. A crash can also come just before its signal.
    pub fn crash_in(&self, status: ExitStatus) -> Option<String> {
        let is_cause =
            |signal| [0, signal_code(Signal::TERM), signal_code(signal)].contains(&status_code(status));
        let is_own = self.has_exited_first.get() || !self.signal.get().is_some_and(is_cause);
        is_own.then(|| describe(status))
    }

    /// Says why the server has ended, and which items it has left without an answer.
    pub async fn describe_end(&self) -> String {
        let end = match &self.ended.wait().await.crash {
            Some(crash) => format!("the server has ended ({crash})"),
            None => format!("the worker has ended the server, because {}", self.retired.wait().await),
        };
        let unanswered = self.unanswered.borrow();
        let mut names: Vec<_> = unanswered.iter().take(NAMES_MAX).map(|id| format!("{id:?}")).collect();
        if unanswered.len() > NAMES_MAX {
            names.push(format!("and {} more", unanswered.len() - NAMES_MAX));
        }
        if names.is_empty() { end } else { format!("{end}; open items: {}", names.join(", ")) }
    }
}
