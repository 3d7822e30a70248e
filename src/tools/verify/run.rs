//! [`Run`]: what all clients of one run share. They are futures of one task, so it needs no locks.

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal, Write as _};
use std::sync::Arc;
use std::time::Duration;

use majorityd_command::output::printable;
use majorityd_runtime::{Clock, Moment, system};

use super::call::{Time, clock_time};
use super::judge::{Guarantee, Judge};
use super::timeline::Timeline;

/// Calls start in bursts. Evenly spread, they would seldom meet, and a race would stay hidden.
const BURST: Duration = Duration::from_millis(200);

/// The choices of the user.
pub struct RunPlan {
    /// Every name of this run starts with it.
    pub prefix: String,
    pub duration: Duration,
    /// Calls per second.
    pub rate: u32,
    /// The length of leases.
    pub ttl: Duration,
    pub seed: u64,
    /// Whether the daemons are those of `--local`.
    pub is_local: bool,
}

pub struct Run {
    pub plan: RunPlan,
    pub judge: Judge,
    pub timeline: RefCell<Timeline>,
    /// Things that went wrong besides the guarantees. With one, the run as a whole shows nothing.
    pub problems: RefCell<Vec<String>>,
    clock: Arc<dyn Clock>,
    start: Moment,
    is_ending: Cell<bool>,
    events: Cell<u64>,
    /// Since when the clocks of the servers have been right, as far as this run knows.
    clocks_right_since: Cell<Time>,
    /// Since when the servers have synced each write, as far as this run knows.
    synced_since: Cell<Time>,
    next_call: Cell<Time>,
    random: RefCell<fastrand::Rng>,
}

impl Run {
    pub fn new(plan: RunPlan) -> Self {
        let clock = system::clock();
        let announce =
            |guarantee: Guarantee, text: &str| show(&format!("VIOLATED  {}: {text}", guarantee.text()));
        Self {
            judge: Judge::new(announce),
            timeline: RefCell::new(Timeline::new()),
            problems: RefCell::default(),
            start: clock.now(),
            clock,
            is_ending: Cell::new(false),
            events: Cell::default(),
            clocks_right_since: Cell::default(),
            synced_since: Cell::default(),
            next_call: Cell::default(),
            random: RefCell::new(fastrand::Rng::with_seed(plan.seed)),
            plan,
        }
    }

    pub fn now(&self) -> Time {
        self.clock.now().since(self.start)
    }

    pub async fn sleep(&self, length: Duration) {
        self.clock.sleep_until(self.clock.now() + length).await;
    }

    /// The name of a lock, queue or key of this run.
    pub fn name(&self, name: &str) -> String {
        format!("{}{name}", self.plan.prefix)
    }

    /// The address of a daemon or server, for people. Those of `--local` have numbers: `…/daemon-1.sock`.
    pub fn short<'a>(&self, address: &'a str) -> &'a str {
        let number = address.rsplit_once(".sock").and_then(|(path, _)| path.rsplit('-').next());
        number.filter(|_| self.plan.is_local).unwrap_or(address)
    }

    /// Choices for one client. They depend on the seed and on the number of earlier clients.
    pub fn random(&self) -> fastrand::Rng {
        self.random.borrow_mut().fork()
    }

    /// Clients begin nothing new from now on.
    pub fn end(&self) {
        self.is_ending.set(true);
    }

    pub fn is_ending(&self) -> bool {
        self.is_ending.get()
    }

    /// Takes the next turn of the rate. Returns how long to wait for it.
    pub fn take_turn(&self) -> Duration {
        let now = self.now();
        let turn = self.next_call.get().max(now);
        self.next_call.set(turn + Duration::from_secs(1) / self.plan.rate);
        (BURST * (turn.as_millis() / BURST.as_millis()) as u32).saturating_sub(now)
    }

    /// Notes and shows something that has happened to the cluster.
    pub fn event(&self, text: &str, is_fault: bool) {
        let now = self.now();
        let text = printable(text);
        show(&format!("{:>8}  {}{text}", clock_time(now), if is_fault { "FAULT: " } else { "" }));
        self.timeline.borrow_mut().add_event(now, text, is_fault);
        self.events.update(|count| count + 1);
    }

    /// The number of events so far.
    pub fn events(&self) -> u64 {
        self.events.get()
    }

    pub fn set_clocks_wrong(&self, are_wrong: bool) {
        self.clocks_right_since.set(if are_wrong { Time::MAX } else { self.now() });
    }

    pub fn were_clocks_right_since(&self, since: Time) -> bool {
        self.clocks_right_since.get() <= since
    }

    /// While this is set, a fault may take back what daemons answer.
    pub fn set_unsynced(&self, is_unsynced: bool) {
        self.synced_since.set(if is_unsynced { Time::MAX } else { self.now() });
    }

    pub fn was_synced_since(&self, since: Time) -> bool {
        self.synced_since.get() <= since
    }

    pub fn problem(&self, text: &str) {
        show(&format!("{:>8}  {text}", clock_time(self.now())));
        self.problems.borrow_mut().push(text.lines().map(printable).collect::<Vec<_>>().join("\n"));
    }
}

/// Writes a line to stderr, in place of the progress.
pub fn show(line: &str) {
    let lines: Vec<_> = line.lines().map(printable).collect();
    show_progress("");
    // A closed pipe is no reason to leave data behind.
    let _ = writeln!(std::io::stderr(), "{}", lines.join("\n"));
}

/// Replaces the last line of a terminal. Returns false if stderr is none.
pub fn show_progress(line: &str) -> bool {
    let is_terminal = std::io::stderr().is_terminal();
    if is_terminal {
        let _ = write!(std::io::stderr(), "\r\x1b[K{line}");
    }
    is_terminal
}
