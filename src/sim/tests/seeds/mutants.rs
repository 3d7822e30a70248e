//! Mutants that random seeds find. The other mutants need the directed steps in
//! `src/sim/tests/directed/`.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use super::run;
use crate::run::{run_adding, run_time_fault};
use crate::world::options::{RunOptions, TimeFault};

/// The first of `seeds` in which the judge finds the mutant. A run that the mutant makes panic does not count.
fn first_caught(mutant: Mutant, seeds: u64) -> Option<(u64, String)> {
    // The checks for damaged records would catch what these mutants store.
    let backup = match mutant {
        Mutant::WarmTwice | Mutant::ChecksumIgnored => Some(Mutant::ValuesUncompared),
        Mutant::AcceptRaisesNoPromise => Some(Mutant::PromiseUnchecked),
        _ => None,
    };
    let _out = (switch_on(mutant), backup.map(switch_on), switch_on(Mutant::InvariantsUnchecked));
    (1..=seeds).find_map(|seed| Some((seed, std::panic::catch_unwind(|| run(seed)).ok()?.violation?)))
}

/// Any change of timing shifts which of them finds a mutant, so all mutants
/// have this limit.
const SEEDS: u64 = 200;

const FOUND_BY_SEEDS: &[Mutant] = &[
    Mutant::AcceptIgnoresPromise,
    Mutant::AcceptRaisesNoPromise,
    Mutant::NextNotPromised,
    Mutant::SmallQuorum,
    Mutant::StampsInheritTime,
    Mutant::ExpiredEarly,
    Mutant::WarmAnswers,
    Mutant::ExtendByAnyone,
    Mutant::FenceIgnored,
    Mutant::FenceRefusesEqual,
    Mutant::IndexTrusted,
    Mutant::PutsAgain,
    Mutant::ItemTokenStays,
    Mutant::NotTheHighest,
    Mutant::ReadsFromOne,
    Mutant::StampsWithoutBallot,
    Mutant::RetryAppliesAgain,
    Mutant::ReleaseByAnyone,
    Mutant::ChangesetThaws,
    Mutant::LostIsRefused,
    Mutant::FencesGoWithValue,
    Mutant::RequestIdIgnored,
    Mutant::NoOpUnremembered,
    Mutant::AckByAnyone,
    Mutant::ExpiresAtOnce,
    Mutant::LimitIgnored,
    Mutant::OtherLimitAccepted,
    Mutant::ReaderBesideWriter,
    Mutant::MinHoldIgnored,
    Mutant::LostDelayIgnored,
    Mutant::ExpiredByOne,
    Mutant::NeverSwept,
    Mutant::OneLeaseOfEachLock,
    Mutant::GivenUpLeasesStay,
    Mutant::AcquiresSome,
    Mutant::WarmTwice,
    Mutant::NoChores,
    Mutant::EffectsWithoutTicket,
    Mutant::EffectsWithoutCommit,
    Mutant::TurnEndsAtNack,
    Mutant::LimitsUnchecked,
    Mutant::CopiesRestartTimers,
    Mutant::ExtendShortens,
    Mutant::FormerIdsInvalid,
    Mutant::LeasesByWallClock,
    Mutant::EvictionUnnoticed,
    Mutant::WarmOutlivesRecovery,
    Mutant::ChecksumIgnored,
    Mutant::AcksIgnoreExports,
    Mutant::PlainIdsUnarchived,
    Mutant::ForgottenFencesPass,
];

#[test]
#[ignore = "tests/run --long"]
fn random_seeds_find_mutants() {
    let next = AtomicUsize::new(0);
    let missed = Mutex::new(Vec::new());
    let work = || {
        while let Some(mutant) = FOUND_BY_SEEDS.get(next.fetch_add(1, Ordering::Relaxed)) {
            match first_caught(*mutant, SEEDS) {
                Some((seed, message)) => {
                    println!("{mutant}: seed {seed}: {}", message.lines().next().unwrap_or(""))
                }
                None => missed.lock().expect("no run panics").push(mutant.name()),
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(missed.into_inner().expect("no run panics"), [""; 0], "mutants that no seed found");
}

/// Few seeds have these faults, so here every run gets the one that the mutant needs.
#[test]
#[ignore = "tests/run --long"]
fn faults_of_time_find_mutants() {
    for (mutant, fault) in [
        (Mutant::DoubtsIgnored, TimeFault::PausedMachines),
        (Mutant::RepeatsByWallClock, TimeFault::Steps),
        (Mutant::OverdueUnnoted, TimeFault::ShortLives),
        (Mutant::NoLastReport, TimeFault::ShortLives),
    ] {
        let _out = switch_on(mutant);
        let is_found = (1..=SEEDS).any(|seed| run_time_fault(seed, fault).violation.is_some());
        assert!(is_found, "no seed with {fault:?} found {mutant}");
    }
}

#[test]
#[ignore = "tests/run --long"]
fn crowds_find_mutants() {
    for mutant in [Mutant::RepeatTrustsFullList, Mutant::HistoryDropsOthers, Mutant::PinsIgnored] {
        let _out = switch_on(mutant);
        let seed = (1..=SEEDS).find(|seed| run_adding(*seed, RunOptions::add_crowd).violation.is_some());
        println!("{mutant}: seed {}", seed.unwrap_or_else(|| panic!("no seed found {mutant}")));
    }
}

#[test]
#[ignore = "tests/run --long"]
fn old_files_find_mutants() {
    for mutant in [Mutant::GrantsWhileRecovering, Mutant::ExtendsWhileRecovering] {
        let _out = switch_on(mutant);
        let seed = (1..=SEEDS).find(|seed| crate::old_files::run(*seed).violation.is_some());
        println!("{mutant}: seed {}", seed.unwrap_or_else(|| panic!("no seed found {mutant}")));
    }
}

#[test]
#[ignore = "tests/run --long"]
fn power_cuts_find_mutants() {
    for mutant in [Mutant::AttemptForgetsIds, Mutant::HalfFilledTrusted, Mutant::NoSecondLook] {
        let _out = switch_on(mutant);
        let seed = (1..=SEEDS).find(|seed| crate::power_cuts::run(*seed).violation.is_some());
        println!("{mutant}: seed {}", seed.unwrap_or_else(|| panic!("no seed found {mutant}")));
    }
}

/// Prints for every mutant the first seed that finds it: `SIM_SEEDS=300 tests/run survey`.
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
            match first_caught(*mutant, seeds) {
                Some((seed, message)) => {
                    println!("{mutant}: {seed}: {}", message.lines().next().unwrap_or_default());
                }
                None => println!("{mutant}: not within {seeds}"),
            }
        }
    };
    std::thread::scope(|scope| (0..2).for_each(|_| drop(scope.spawn(work))));
}
