//! Clients of [cells](crate::history::cell). They call any daemon and record the answers.
//! [`judge`](crate::history::cell_history::judge) checks the recorded calls at the end.

use majorityd_engine::consensus::register::{RegisterError, Registers};
use majorityd_engine::runtime::Moment;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, Either};

use crate::history::Outcome;
use crate::history::cell::{CellChange, CellKind, CellReply, CellRequest};
use crate::history::cell_history::CellHistory;
use crate::random::Random;
use crate::world::World;
use crate::world::daemon::{SimDaemon, SimDaemons};

/// Mix of calls that clients make.
#[derive(Clone, Debug)]
pub struct CellWorkload {
    /// Number of cells.
    pub keys: u64,
    /// Whether the cells get new names all the time.
    pub new_names: bool,
    /// Longest pause between two calls of one client, in milliseconds.
    pub pause_ms: u64,
    /// Calls that the client cancels halfway, in percent.
    pub impatient: u64,
}

impl Default for CellWorkload {
    fn default() -> Self {
        Self { keys: 2, new_names: false, pause_ms: 300, impatient: 5 }
    }
}

/// A client of cells.
pub struct CellClient {
    world: World,
    client: u32,
    random: Random,
    settings: CellWorkload,
    history: Arc<Mutex<CellHistory>>,
    /// Last known number in each cell. It gives comparisons a chance to succeed.
    seen: BTreeMap<String, Option<u64>>,
}

/// Calls daemons until the faults are over, and then until one change and one read have been
/// answered.
pub async fn run_cell_client(
    mut client: CellClient,
    daemons: Arc<SimDaemons>,
    faults_over: impl Fn() -> bool,
) {
    let mut changed = false;
    let mut read = false;
    while !(changed && read) {
        let were_over = faults_over();
        match client.call(&daemons).await {
            Some(CellReply::Number(_)) => read |= were_over,
            Some(CellReply::Change(_)) => changed |= were_over,
            None => {}
        }
        client.rest().await;
    }
}

impl CellClient {
    /// Creates a client with a number that no other has.
    pub fn new(world: &World, client: u32, settings: CellWorkload, history: Arc<Mutex<CellHistory>>) -> Self {
        Self { world: world.clone(), client, random: world.fork(), settings, history, seen: BTreeMap::new() }
    }

    /// Makes one call to some daemon. Returns the answer, if there was one.
    pub async fn call(&mut self, daemons: &SimDaemons) -> Option<CellReply> {
        let daemon = daemons.pick(&mut self.random)?;
        let generation = super::generation(&self.world, self.settings.new_names);
        let key = format!("c{}{generation}", self.random.below(self.settings.keys));
        let asked = self.ask(&key);
        let deadline = daemon.now() + Duration::from_millis(50 + self.random.below(4_000));
        let patience = if self.random.chance(self.settings.impatient) {
            Duration::from_millis(self.random.below(20))
        } else {
            // Longer than any deadline plus any pause, so every call is answered by then.
            Duration::from_secs(60)
        };
        let call = self.begin(&key, asked.clone());
        let answer = make(daemon, key.clone(), asked.clone(), deadline);
        let outcome = match future::select(answer.boxed(), self.world.sleep(patience)).await {
            Either::Left((outcome, _)) => outcome,
            // A queued change continues without its caller. A read ends with its caller.
            Either::Right(_) if asked == CellRequest::Read => Outcome::NotApplied("dropped".into()),
            Either::Right(_) => Outcome::Unknown("dropped".into()),
        };
        let reply = match &outcome {
            Outcome::Answered(reply) => Some(reply.clone()),
            Outcome::UnderWay | Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
        };
        if let Some(CellReply::Number(number)) = &reply {
            self.seen.insert(key.clone(), *number);
        }
        if let Some(CellReply::Change(answer)) = &reply {
            self.seen.insert(key, answer.new);
        }
        self.history.lock().end(call, outcome, self.world.now());
        reply
    }

    /// Pauses between two calls, often only briefly, so that calls of several clients overlap.
    pub async fn rest(&mut self) {
        let longest = if self.random.chance(40) { 3 } else { self.settings.pause_ms };
        let pause = Duration::from_micros(self.random.below(longest * 1_000));
        self.world.sleep(pause).await;
    }

    fn begin(&self, key: &str, asked: CellRequest) -> crate::history::CallId {
        self.history.lock().begin(key, self.client, asked, self.world.now())
    }

    fn ask(&mut self, key: &str) -> CellRequest {
        let random = &mut self.random;
        // Written numbers rarely repeat, so that an old one can be recognised. Added numbers are
        // small and common.
        let number = 100 * random.below(1_000);
        let change = match random.below(100) {
            0..20 => return CellRequest::Read,
            20..33 => CellChange::Query,
            33..43 => CellChange::Write(number),
            43..57 => CellChange::WriteFor { number, ttl_ms: 200 + random.below(3_000) },
            57..70 => {
                let expected = self.seen.get(key).copied().unwrap_or_default();
                CellChange::CompareAndSet { expected, new: number }
            }
            70..96 => CellChange::Add(1 + random.below(3)),
            _ => CellChange::Remove,
        };
        CellRequest::Change(change)
    }
}

async fn make(
    daemon: Arc<SimDaemon>,
    key: String,
    asked: CellRequest,
    deadline: Moment,
) -> Outcome<CellReply> {
    let registers = daemon.cells.clone();
    let is_read = asked == CellRequest::Read;
    let call = async move { ask(&registers, &key, asked, deadline).await };
    match daemon.call(call).await {
        Some(outcome) => outcome,
        None if is_read => Outcome::NotApplied("the daemon died".into()),
        None => Outcome::Unknown("the daemon died".into()),
    }
}

async fn ask(
    registers: &Registers<CellKind>,
    key: &str,
    asked: CellRequest,
    deadline: Moment,
) -> Outcome<CellReply> {
    match asked {
        CellRequest::Read => match registers.read(key, deadline).await {
            Ok(seen) => Outcome::Answered(CellReply::Number(seen.value.0.map(|held| held.number))),
            Err(error) => outcome_of(&error),
        },
        CellRequest::Change(change) => match registers.change(key, change, deadline).await {
            Ok(committed) => Outcome::Answered(CellReply::Change(committed.answer)),
            Err(error) => outcome_of(&error),
        },
    }
}

/// Translates an error to an outcome. The checks take errors at their word: after one that says
/// "nothing happened", the call must never take effect.
fn outcome_of(error: &RegisterError) -> Outcome<CellReply> {
    match error {
        RegisterError::OutcomeUnknown => Outcome::Unknown("outcome unknown".into()),
        RegisterError::NoQuorum { .. } => Outcome::NotApplied("no quorum".into()),
        RegisterError::DeadlineExceeded { .. } => Outcome::NotApplied("deadline exceeded".into()),
        RegisterError::Overloaded { .. } => Outcome::NotApplied("overloaded".into()),
        RegisterError::OutOfMemory { .. } => Outcome::NotApplied("out of memory".into()),
        RegisterError::NotDurable { .. } => Outcome::NotApplied("not durable".into()),
        RegisterError::Unreadable { detail } => Outcome::NotApplied(format!("unreadable: {detail}")),
        RegisterError::Violation { violation } => Outcome::NotApplied(format!("it would {violation}")),
    }
}
