//! Mutants that random seeds find, each within a fixed number of seeds. The other mutants need the
//! directed steps in `src/sim/tests/directed/`.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use super::run;

/// The first of `seeds` that finds the mutant.
fn first_caught(mutant: Mutant, seeds: u64) -> Option<(u64, String)> {
    let _out = switch_on(mutant);
    (1..=seeds).find_map(|seed| run(seed).violation.map(|message| (seed, message)))
}

/// Mutants, and the number of seeds within which each is found.
const CAUGHT_WITHIN: &[(Mutant, u64)] = &[
    (Mutant::AcceptIgnoresPromise, 5),
    (Mutant::AcceptRaisesNoPromise, 5),
    (Mutant::NextNotPromised, 5),
    (Mutant::SmallQuorum, 5),
    (Mutant::StampsInheritTime, 5),
    (Mutant::ExpiredEarly, 5),
    (Mutant::WarmAnswers, 5),
    (Mutant::ExtendByAnyone, 5),
    (Mutant::FenceIgnored, 5),
    (Mutant::FenceRefusesEqual, 5),
    (Mutant::IndexTrusted, 20),
    (Mutant::LeasesOnFewer, 50),
    (Mutant::PutsAgain, 5),
    (Mutant::ItemTokenStays, 5),
    (Mutant::NotTheHighest, 10),
    (Mutant::ReadsFromOne, 10),
    (Mutant::StampsWithoutBallot, 10),
    (Mutant::RetryAppliesAgain, 10),
    (Mutant::ReleaseByAnyone, 30),
    (Mutant::ChangesetThaws, 15),
    (Mutant::LostIsRefused, 60),
    (Mutant::FencesGoWithValue, 15),
    (Mutant::RequestIdIgnored, 20),
    (Mutant::NoOpUnremembered, 20),
    (Mutant::AckByAnyone, 40),
    (Mutant::ExpiresAtOnce, 60),
    (Mutant::LimitIgnored, 10),
    (Mutant::OtherLimitAccepted, 20),
    (Mutant::ReaderBesideWriter, 10),
    (Mutant::MinHoldIgnored, 40),
    (Mutant::LostDelayIgnored, 40),
    (Mutant::ExpiredByOne, 80),
    (Mutant::NeverSwept, 10),
    (Mutant::OneLeaseOfEachLock, 25),
    (Mutant::GivenUpLeasesStay, 25),
    (Mutant::AcquiresSome, 10),
    (Mutant::WarmTwice, 80),
    (Mutant::NoChores, 10),
    (Mutant::EffectsWithoutTicket, 20),
    (Mutant::EffectsWithoutCommit, 10),
    (Mutant::TurnEndsAtNack, 10),
    (Mutant::LimitsUnchecked, 40),
    (Mutant::CopiesRestartTimers, 20),
];

#[test]
fn random_seeds_find_mutants() {
    let next = AtomicUsize::new(0);
    let missed = Mutex::new(Vec::new());
    let work = || {
        while let Some((mutant, seeds)) = CAUGHT_WITHIN.get(next.fetch_add(1, Ordering::Relaxed)) {
            match first_caught(*mutant, *seeds) {
                Some((seed, message)) => {
                    println!("{mutant}: seed {seed}: {}", message.lines().next().unwrap_or(""))
                }
                None => missed.lock().expect("no run panics").push((mutant.name(), *seeds)),
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(missed.into_inner().expect("no run panics"), [], "mutants that no seed found");
}

/// Prints for every mutant the first seed that finds it: `SIM_SEEDS=300 cargo test … survey --
/// --ignored --nocapture`.
#[test]
#[ignore = "a survey, not a test"]
fn survey_of_all_mutants() {
    let seeds = super::number("SIM_SEEDS", 100);
    let only = std::env::var("SIM_MUTANT").ok();
    let next = AtomicUsize::new(0);
    let work = || {
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(mutant) = Mutant::ALL.get(at) else { return };
            if only.as_ref().is_some_and(|only| only != mutant.name()) {
                continue;
            }
            let caught = std::panic::catch_unwind(|| first_caught(*mutant, seeds));
            match caught {
                Ok(Some((seed, message))) => {
                    println!("{mutant}: {seed}: {}", message.lines().next().unwrap_or_default());
                }
                Ok(None) => println!("{mutant}: not within {seeds}"),
                Err(_) => println!("{mutant}: panics"),
            }
        }
    };
    std::thread::scope(|scope| (0..2).for_each(|_| drop(scope.spawn(work))));
}
