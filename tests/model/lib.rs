//! The register with its member list, small enough to explore every order of events.
//!
//! `README.md` in this folder says what the model contains, its bounds and what it omits.
//! `tests/repository/model.rs` runs it. The files follow `docs/internals/protocol.md`:
//!
//! - [`state`]: the state. [`model`]: the possible steps, in the form of stateright. [`bounds`]:
//!   the size of an exploration.
//! - [`node`]: how a node handles a message.
//! - [`data`], [`members`], [`garbage_collection`]: what daemons do.
//! - [`properties`]: the rules that must hold. [`mutants`]: mechanisms that can be switched off to
//!   see the rules broken.
//! - [`resize`]: models of their own for a cluster that grows and shrinks.

pub mod bounds;
pub mod data;
pub mod garbage_collection;
pub mod members;
pub mod model;
pub mod mutants;
pub mod node;
pub mod properties;
pub mod resize;
pub mod state;

use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model};

use bounds::Bounds;
use model::{Action, Register};
use mutants::Mutant;

/// Result of an exploration.
pub struct Explored {
    /// Number of different states. Mirrored states count once.
    pub states: usize,
    /// Largest number of steps from the start.
    pub depth: usize,
    pub took: Duration,
    /// Whether everything was explored or a violation was found.
    pub is_done: bool,
    /// The violated rule, and the shortest way there from the very start.
    pub violation: Option<(&'static str, Vec<Action>)>,
    /// Situations that should occur and never did.
    pub never: Vec<&'static str>,
}

/// Explores all states within the bounds, or until the first violation.
#[expect(clippy::disallowed_methods, reason = "the model has no time in it, this is for the reader")]
pub fn explore(bounds: Bounds, mutant: Option<Mutant>) -> Explored {
    let started = Instant::now();
    let before = bounds.after.clone();
    let model = Register { bounds, mutant, found: false.into() };
    let names: Vec<_> = model.properties().into_iter().map(|p| (p.name, p.expectation)).collect();
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let mut found = checker.discoveries();
    let mut violation = None;
    let mut never = Vec::new();
    for (name, expectation) in names {
        match found.remove(name) {
            Some(path) if expectation.discovery_is_failure() => {
                violation = Some((name, [before.clone(), path.into_actions()].concat()));
            }
            None if !expectation.discovery_is_failure() => never.push(name),
            Some(_) | None => {}
        }
    }
    Explored {
        states: checker.unique_state_count(),
        depth: checker.max_depth() - 1,
        took: started.elapsed(),
        is_done: checker.is_done(),
        violation,
        never,
    }
}
