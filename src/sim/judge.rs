//! [`Judge`]: collects the trace and the calls of a run, and checks them.

use majorityd_engine::queue::QueueOptions;
use parking_lot::Mutex;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::history::JudgedCalls;
use crate::history::cell_history::{self, CellHistory};
use crate::history::item::QueueNotes;
use crate::history::key_history::{self, KeyHistory};
use crate::invariants::item_history;
use crate::invariants::lateness::LeasesEnd;
use crate::invariants::progress::ClientProgress;
use crate::invariants::watches::WatchRecords;
use crate::invariants::{self, ClientEvent, Invariant, Leasable};
use crate::world::World;
use crate::world::daemon::TTL_MAX;
use majorityd_engine::runtime::Moment;

/// Most steps for the history of one cell or key. A typical history takes a thousand.
pub const CELL_STEPS_MAX: u64 = 2_000_000;
/// Receives the reports of all clients, and checks the invariants.
pub struct Judge {
    world: World,
    trace: Mutex<String>,
    violation: Mutex<Option<String>>,
    invariants: Mutex<Vec<Box<dyn Invariant>>>,
    progress: Mutex<ClientProgress>,
    lateness: Mutex<LeasesEnd>,
    watches: Mutex<WatchRecords>,
    queues: Mutex<QueueNotes>,
    grants: AtomicU64,
    /// Answers until this moment may be about leases from before a loss of data.
    in_doubt_until: Mutex<Moment>,
    /// The clocks of all nodes were behind, and their correction was a jump forward.
    pub clocks_caught_up: AtomicBool,
    /// A node has lost its data while another was out, so too few may be left to confirm the age of a timer.
    pub timers_may_restart: AtomicBool,
    /// Recorded calls for cells.
    pub cells: Arc<Mutex<CellHistory>>,
    /// Recorded calls for keys.
    pub keys: Mutex<KeyHistory>,
}

impl Judge {
    /// Creates the judge of a run.
    pub fn new(world: &World) -> Self {
        Self {
            world: world.clone(),
            trace: Mutex::default(),
            violation: Mutex::default(),
            invariants: Mutex::new(invariants::all()),
            progress: Mutex::default(),
            lateness: Mutex::default(),
            watches: Mutex::default(),
            queues: Mutex::default(),
            grants: AtomicU64::new(0),
            in_doubt_until: Mutex::new(Moment::ZERO),
            clocks_caught_up: AtomicBool::new(false),
            timers_may_restart: AtomicBool::new(false),
            cells: Arc::default(),
            keys: Mutex::default(),
        }
    }

    /// Adds a line to the trace.
    pub fn log(&self, message: fmt::Arguments<'_>) {
        let seconds = self.world.now().since(Moment::ZERO).as_secs_f64();
        let mut trace = self.trace.lock();
        writeln!(trace, "{seconds:10.4}  {message}").expect("a string takes all");
    }

    /// Checks an event of a client against all invariants.
    pub fn observe(&self, event: &ClientEvent) {
        if matches!(event, ClientEvent::Holds(grant) if matches!(grant.name, Leasable::Lock(_))) {
            self.grants.fetch_add(1, Ordering::Relaxed);
        }
        self.watches(|watches| watches.observe(event));
        let now = self.world.now();
        let is_in_doubt = now < *self.in_doubt_until.lock();
        let mut invariants = self.invariants.lock();
        for invariant in invariants.iter_mut().filter(|rule| !is_in_doubt || rule.outlasts_losses(event)) {
            if let Err(message) = invariant.observe(now, event) {
                self.violated(message);
            }
        }
    }

    /// All servers lose their latest writes now. Exclusion is judged throughout. The other rules begin again
    /// when the leases from before have ended.
    pub fn note_loss(&self) {
        *self.in_doubt_until.lock() = self.world.now() + TTL_MAX;
        self.invariants.lock().iter_mut().for_each(|rule| rule.forget());
    }

    /// Records a violation. The first one is reported.
    pub fn violated(&self, message: String) {
        self.log(format_args!("VIOLATION {message}"));
        self.violation.lock().get_or_insert(message);
    }

    /// Records a violation if the check failed.
    pub fn expect(&self, judged: Result<(), String>) {
        if let Err(message) = judged {
            self.violated(message);
        }
    }

    /// Whether a violation was found. The run can stop then.
    pub fn is_violated(&self) -> bool {
        self.violation.lock().is_some()
    }

    /// What each client is doing.
    pub fn progress<T>(&self, with: impl FnOnce(&mut ClientProgress) -> T) -> T {
        with(&mut self.progress.lock())
    }

    /// What decides by when the lease of a dead holder must end.
    pub fn lateness<T>(&self, with: impl FnOnce(&mut LeasesEnd) -> T) -> T {
        with(&mut self.lateness.lock())
    }

    /// What watches reported.
    pub fn watches<T>(&self, with: impl FnOnce(&mut WatchRecords) -> T) -> T {
        with(&mut self.watches.lock())
    }

    /// Recorded calls for queue items.
    pub fn queues<T>(&self, with: impl FnOnce(&mut QueueNotes) -> T) -> T {
        with(&mut self.queues.lock())
    }

    /// Checks the recorded calls for cells, keys and queue items.
    pub fn judge_histories(&self, options: &QueueOptions) {
        self.judged("items", self.queues(|notes| item_history::judge(notes, options)));
        self.judged("cells", cell_history::judge(&self.cells.lock(), CELL_STEPS_MAX));
        self.judged("keys", key_history::judge(&self.keys.lock(), CELL_STEPS_MAX));
        self.expect(self.watches(|watches| watches.judge()));
    }

    fn judged(&self, of: &str, judged: Result<JudgedCalls, String>) {
        match judged {
            Ok(JudgedCalls { answered, not_applied, unknown, undecided, .. }) => self.log(format_args!(
                "{of}: {answered} calls answered, {not_applied} not applied, {unknown} unknown, undecided {undecided:?}"
            )),
            Err(message) => self.violated(message),
        }
    }

    /// The result of the run.
    pub fn report(&self) -> RunReport {
        RunReport {
            violation: self.violation.lock().clone(),
            trace: self.trace.lock().clone(),
            grants: self.grants.load(Ordering::Relaxed),
            cells: self.cells.lock().clone(),
            keys: self.keys.lock().clone(),
            queues: self.queues(|notes| notes.clone()),
        }
    }
}

/// Result of a run.
#[derive(Clone, Debug)]
pub struct RunReport {
    /// First violation; `None` if there was none.
    pub violation: Option<String>,
    /// The events of the run, one on each line, with the world's time in seconds.
    pub trace: String,
    /// How often a client got a lock.
    pub grants: u64,
    /// Recorded calls for cells.
    pub cells: CellHistory,
    /// Recorded calls for keys.
    pub keys: KeyHistory,
    /// Recorded calls for queue items.
    pub queues: QueueNotes,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::tests::{grant, lets_go};

    #[test]
    fn loss_excuses_lower_tokens_for_a_while_but_never_a_second_holder() {
        let world = World::new(1);
        let judge = Judge::new(&world);
        judge.observe(&grant(1, 9, 100));
        judge.note_loss();
        judge.observe(&grant(2, 10, 100));
        assert!(judge.is_violated(), "two holders");

        let judge = Judge::new(&world);
        let turn = |token: u64| {
            [grant(token as u32, token, 100), lets_go(token as u32, token)]
                .iter()
                .for_each(|event| judge.observe(event));
            world.run_until(world.now() + TTL_MAX);
        };
        turn(9);
        judge.note_loss();
        [8, 7].into_iter().for_each(turn);
        assert!(!judge.is_violated(), "the loss may have undone tokens");
        turn(6);
        assert!(judge.is_violated(), "a token has fallen after the loss");
    }
}
