//! The simulation ([`majorityd_sim`]): real code, virtual time, one seed for each run.
//!
//! ```sh
//! # One run with its trace.
//! cargo test --profile soak --package majorityd-sim --test sim one_seed -- --nocapture
//! ```
//!
//! `SIM_SEED=7` selects the seed, `SIM_MUTANT=expired-by-one` switches a mechanism off, and
//! `SIM_LOG=1` adds the daemons' logs. `SIM_SEEDS=1000` sets how many seeds
//! `seeds_keep_all_invariants` runs, from `SIM_FROM` on. `tests/seeds` does that with optimised
//! code. With `SIM_WORKFLOWS=1`, every run has groups, limits, effects and a schedule. With
//! `SIM_MISTAKES=1`, operators make mistakes in every run.

mod mutants;
mod queues;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use majorityd_engine::runtime::mutant::{Mutant, switch_on};
use majorityd_sim::judge::RunReport;

/// Most allocations of a run are Lua garbage, which mimalloc handles faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

fn run(seed: u64) -> RunReport {
    match mode() {
        Some("SIM_WORKFLOWS") => majorityd_sim::run::run_workflows(seed),
        Some(_) => majorityd_sim::run::run_mistakes(seed),
        None => majorityd_sim::run::run(seed),
    }
}

fn mode() -> Option<&'static str> {
    ["SIM_WORKFLOWS", "SIM_MISTAKES"].into_iter().find(|name| number(name, 0) != 0)
}

fn replay(seed: u64) -> String {
    let mode = mode().map(|name| format!("{name}=1 ")).unwrap_or_default();
    format!(
        "replay: {mode}SIM_SEED={seed} cargo test --package majorityd-sim --test sim one_seed -- --nocapture"
    )
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 1..=5 {
        assert_eq!(run(seed).trace, run(seed).trace, "seed {seed}");
    }
}

#[test]
fn one_seed_with_its_trace() {
    let seed = number("SIM_SEED", 1);
    let mutant = std::env::var("SIM_MUTANT").ok();
    let mutant = mutant.map(|name| Mutant::by_name(&name).unwrap_or_else(|| panic!("no mutant {name}")));
    let _out = mutant.map(switch_on);
    if std::env::var_os("SIM_LOG").is_some() {
        // Logs of the daemons, printed before the trace and without times.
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

/// Runs seeds on all cores, each run on one thread.
fn run_many(from: u64, seeds: u64) -> Found {
    let (next, found) = (AtomicU64::new(from), Mutex::new(Found::default()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= from + seeds {
                return;
            }
            let report = run(seed);
            let mut found = found.lock().expect("no run panics");
            found.runs += 1;
            found.grants += report.grants;
            if let Some(violation) = report.violation {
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
    let (from, seeds) = (number("SIM_FROM", 1), number("SIM_SEEDS", 20));
    let Found { runs, grants, violations } = run_many(from, seeds);
    println!("{runs} seeds, {grants} grants, {} violations", violations.len());
    assert_eq!(violations, []);
    assert!(grants > 5 * seeds, "clients rarely got a lock: {grants} grants in {seeds} runs");
}
