//! Random runs: real code, virtual time, one seed for each run.
//!
//! ```sh
//! # One run with its trace.
//! SIM_SEED=7 tests/run one_seed
//! ```
//!
//! `SIM_SEED=7` selects the seed, `SIM_MUTANT=expired-by-one` switches a mechanism off, and
//! `SIM_LOG=1` adds the daemons' logs. `SIM_SEEDS=1000` sets how many seeds
//! `seeds_keep_all_invariants` runs, from `SIM_FROM` on. `tests/seeds` does that with optimised
//! code. With `SIM_WORKFLOWS=1`, every run has groups, limits, effects and a schedule. With
//! `SIM_MISTAKES=1`, operators make mistakes in every run. With `SIM_GROUPS=1`, runs have only the
//! clients of groups, and are short. With `SIM_NEW_NAMES=1`, clients race for new
//! locks and cells. `SIM_STEPS=1`, `SIM_PAUSED_MACHINES=1`, `SIM_SLEWS=1` and `SIM_SHORT_LIVES=1` each give
//! every run one of the faults of time. With `SIM_OLD_FILES=1`, servers restart on [any earlier files](crate::old_files).
//! With `SIM_CROWDS=1`, 8 to 32 daemons use a few names at full speed. With `SIM_TINY_LIMITS=1`, histories and
//! lists of request ids overflow all the time. With `SIM_RESIZES=1`, an operator resizes the cluster in every run.
//! With `SIM_POWER_CUTS=1`, every run has an [interrupted recovery](crate::power_cuts), as one in 25 has anyway.

mod dealer;
mod fleet;
mod histories;
mod mutants;
mod one_name;
mod pods;
mod queues;
mod turns;
mod wake_ups;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use crate::judge::RunReport;
use crate::run::run_adding;
use crate::world::options::{RunOptions, TimeFault};
use majorityd_engine::runtime::mutant::{Mutant, switch_on};

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

fn run(seed: u64) -> RunReport {
    match mode() {
        Some("SIM_WORKFLOWS") => crate::run::run_workflows(seed),
        Some("SIM_GROUPS") => crate::run::run_groups(seed),
        Some("SIM_NEW_NAMES") => crate::run::run_new_names(seed),
        Some("SIM_STEPS") => crate::run::run_time_fault(seed, TimeFault::Steps),
        Some("SIM_PAUSED_MACHINES") => crate::run::run_time_fault(seed, TimeFault::PausedMachines),
        Some("SIM_SLEWS") => crate::run::run_time_fault(seed, TimeFault::Slews),
        Some("SIM_SHORT_LIVES") => crate::run::run_time_fault(seed, TimeFault::ShortLives),
        Some("SIM_OLD_FILES") => crate::old_files::run(seed),
        Some("SIM_POWER_CUTS") => crate::power_cuts::run(seed),
        Some("SIM_CROWDS") => run_adding(seed, RunOptions::add_crowd),
        Some("SIM_TINY_LIMITS") => run_adding(seed, RunOptions::add_tiny_limits),
        Some("SIM_RESIZES") => run_adding(seed, |options, _| options.add_resizes()),
        Some(_) => run_adding(seed, |options, _| options.add_mistakes()),
        None => run_without_mode(seed),
    }
}

fn run_without_mode(seed: u64) -> RunReport {
    if seed.is_multiple_of(25) { crate::power_cuts::run(seed) } else { crate::run::run(seed) }
}

/// A run without a mode or a mutant. Several tests look at the first seeds, so those run only once.
fn plain_run(seed: u64) -> Arc<RunReport> {
    static FIRST: [OnceLock<Arc<RunReport>>; 21] = [const { OnceLock::new() }; 21];
    let run = || Arc::new(run_without_mode(seed));
    FIRST.get(seed as usize).map_or_else(run, |report| report.get_or_init(run).clone())
}

/// Like [`run`], but the report may be that of another test. Not for mutants.
fn shared_run(seed: u64) -> Arc<RunReport> {
    if mode().is_some() { Arc::new(run(seed)) } else { plain_run(seed) }
}

fn mode() -> Option<&'static str> {
    ["SIM_WORKFLOWS", "SIM_GROUPS", "SIM_NEW_NAMES", "SIM_MISTAKES", "SIM_OLD_FILES"]
        .into_iter()
        .chain(["SIM_STEPS", "SIM_PAUSED_MACHINES", "SIM_SLEWS", "SIM_SHORT_LIVES"])
        .chain(["SIM_CROWDS", "SIM_TINY_LIMITS", "SIM_RESIZES", "SIM_POWER_CUTS"])
        .find(|name| number(name, 0) != 0)
}

fn chosen_mutant() -> Option<Mutant> {
    let name = std::env::var("SIM_MUTANT").ok()?;
    Some(Mutant::by_name(&name).unwrap_or_else(|| panic!("no mutant {name}")))
}

fn replay(seed: u64) -> String {
    let mode = mode().map(|name| format!("{name}=1 ")).unwrap_or_default();
    format!("replay: {mode}SIM_SEED={seed} tests/run one_seed")
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 1..=5 {
        assert_eq!(shared_run(seed).trace, run(seed).trace, "seed {seed}");
    }
}

#[test]
fn one_seed_with_its_trace() {
    let seed = number("SIM_SEED", 1);
    let _out = chosen_mutant().map(switch_on);
    if std::env::var_os("SIM_LOG").is_some() {
        // Logs of the daemons, printed before the trace.
        tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(tracing::Level::INFO).init();
    }
    let report = run(seed);
    println!("{}", report.trace);
    assert_eq!(report.violation, None, "seed {seed}");
}

/// Result of many runs.
#[derive(Default)]
struct Found {
    runs: u64,
    grants: u64,
    violations: Vec<(u64, String)>,
}

/// Names its seed if the run panics. The other threads go on, and a soak may end them before the test fails.
struct RunningSeed(u64);

impl Drop for RunningSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("seed {}: the run has panicked\n{}", self.0, replay(self.0));
        }
    }
}

/// Runs seeds on all cores, each run on one thread.
fn run_many(from: u64, seeds: u64) -> Found {
    let next = AtomicU64::new(from);
    let found = Mutex::new(Found::default());
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= from + seeds {
                return;
            }
            let _running = RunningSeed(seed);
            let report = shared_run(seed);
            let mut found = found.lock().expect("no run panics");
            found.runs += 1;
            found.grants += report.grants;
            if let Some(violation) = report.violation.clone() {
                println!("seed {seed}: {violation}\n{}", replay(seed));
                found.violations.push((seed, violation));
            }
            if found.runs.is_multiple_of(1_000) {
                println!(
                    "{} seeds, {} grants, {} violations",
                    found.runs,
                    found.grants,
                    found.violations.len()
                );
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    found.into_inner().expect("no run panics")
}

#[test]
fn seeds_keep_all_invariants() {
    let from = number("SIM_FROM", 1);
    let seeds = number("SIM_SEEDS", 20);
    let Found { runs, grants, violations } = run_many(from, seeds);
    println!("{runs} seeds, {grants} grants, {} violations", violations.len());
    assert_eq!(violations, []);
    let has_locks = mode() != Some("SIM_GROUPS");
    assert!(!has_locks || grants > 5 * seeds, "clients rarely got a lock: {grants} grants in {seeds} runs");
}

/// For merges, which have no optimised build. Seed 2 would take minutes there, so it is left to the test above.
#[test]
fn first_seeds_find_no_violation() {
    assert_eq!(run_many(3, 3).violations, []);
}

/// The smallest crowd, without the checks for leftovers, because a merge has no optimised build.
#[test]
fn first_seeds_with_a_crowd() {
    let report = run_adding(1, |options, random| {
        options.add_crowd(random);
        (options.daemons, options.is_short, options.clients, options.cell_clients) = (8, true, 0, 0);
        (options.nodes, options.spares, options.queues) = (3, 0, Default::default());
    });
    assert_eq!(report.violation, None, "{}", report.trace);
}

#[test]
fn first_seeds_with_tiny_limits() {
    let report = run_adding(1, RunOptions::add_tiny_limits);
    assert_eq!(report.violation, None, "replay with SIM_TINY_LIMITS=1 SIM_SEED=1");
}

#[test]
fn power_cuts_lose_nothing() {
    for seed in 1..=3 {
        let report = crate::power_cuts::run(seed);
        assert_eq!(report.violation, None, "replay with SIM_POWER_CUTS=1 SIM_SEED={seed}");
    }
}

#[test]
fn new_names_keep_all_invariants() {
    for seed in 1..=12 {
        let report = crate::run::run_new_names(seed);
        assert_eq!(report.violation, None, "replay with SIM_NEW_NAMES=1 SIM_SEED={seed}");
    }
}

#[test]
fn random_runs_reach_shares_of_limits() {
    assert!((1..=100).any(|seed| crate::run::run_workflows(seed).trace.contains("in a share")));
}

#[test]
fn usual_leases_have_one_holder_on_any_files() {
    let mut grants = 0;
    for seed in 1..=3 {
        let report = crate::old_files::run(seed);
        assert_eq!(report.violation, None, "replay with SIM_OLD_FILES=1 SIM_SEED={seed}");
        grants += report.grants;
    }
    assert!(grants > 30, "clients rarely got a lock: {grants} grants");
}
