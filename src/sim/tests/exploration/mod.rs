//! Explores every order of events within small bounds, on the real proposer and the real Lua scripts.
//!
//! A node and a daemon are deterministic. So [`acceptors`] and [`proposers`] run each of their steps once, and
//! remember it. [`cluster`] combines these steps, [`history`] judges the answers, and [`search`] visits all states.

mod acceptors;
mod calls;
mod cluster;
mod history;
mod maintenance;
mod proposers;
mod search;
mod table;
mod words;

use majorityd_engine::kv::change::KeyKind;
use majorityd_engine::lock::change::LockKind;
use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use self::calls::Call::{
    self, Acquire, AcquireAgain, Delete, Extend, Increment, Read, Release, Set, Swap, Wait,
};
use self::calls::Subject;
use self::cluster::Scene;
use self::search::explore;

fn scene(clients: &'static [&'static [Call]]) -> Scene {
    Scene { clients, created: None, retries: 0, ticks: 0, collections: 0, joins: false }
}

/// Checks the real code. Then checks that the scene breaks a promise without each of these mechanisms.
fn finds<K: Subject>(scene: Scene, mutants: &[Mutant]) {
    let states = explore::<K>(scene).unwrap_or_else(|trace| panic!("{scene:?}\n{trace}"));
    println!("{scene:?}: {states} states");
    mutants.iter().for_each(|mutant| breaks::<K>(scene, &[*mutant]));
}

fn breaks<K: Subject>(scene: Scene, mutants: &[Mutant]) {
    let _out = Vec::from_iter(mutants.iter().map(|mutant| switch_on(*mutant)));
    let Err(trace) = explore::<K>(scene) else { panic!("{scene:?} does not find {mutants:?}") };
    println!("{mutants:?}:\n{trace}");
}

#[test]
fn two_acquires() {
    let mutants = [
        Mutant::AcceptIgnoresPromise,
        Mutant::AcceptRaisesNoPromise,
        Mutant::NotTheHighest,
        Mutant::AnswersUnfinished,
        Mutant::SmallQuorum,
        Mutant::ReadsFromOne,
        Mutant::LimitIgnored,
    ];
    finds::<LockKind>(scene(&[&[Acquire], &[Acquire]]), &mutants);
}

#[test]
fn soft_prepares() {
    // `FinishesOnShown` is the fault that d60ae4c6 has repaired.
    let mutants = [Mutant::FinishesOnShown, Mutant::SoftPreparePromises];
    finds::<LockKind>(scene(&[&[Acquire, Release], &[Acquire]]), &mutants);
}

#[test]
fn calls_of_a_client_without_a_lease() {
    let mutants = [Mutant::ReleaseByAnyone, Mutant::ExtendByAnyone];
    finds::<LockKind>(scene(&[&[Acquire], &[Release, Extend]]), &mutants);
}

#[test]
fn fast_ballots() {
    let created = |clients| Scene { created: Some(Acquire), ..scene(clients) };
    finds::<LockKind>(created(&[&[Read], &[Acquire]]), &[Mutant::FastReadByQuorum]);
    finds::<LockKind>(Scene { collections: 1, ..created(&[&[Release]]) }, &[]);
    finds::<LockKind>(Scene { joins: true, ..created(&[&[Read]]) }, &[]);
}

#[test]
fn release_beside_a_waiter() {
    finds::<LockKind>(scene(&[&[Acquire, Release], &[Wait]]), &[]);
}

#[test]
fn leases_while_time_passes() {
    finds::<LockKind>(Scene { ticks: 1, ..scene(&[&[Acquire], &[Acquire]]) }, &[Mutant::ExpiredEarly]);
    let mutants = [Mutant::StampsInheritTime, Mutant::LeaseFromAnswer];
    finds::<LockKind>(Scene { ticks: 2, ..scene(&[&[Acquire, Extend]]) }, &mutants);
}

#[test]
fn warm_promises() {
    finds::<KeyKind>(scene(&[&[Increment, Increment], &[Increment]]), &[Mutant::NextNotPromised]);
    finds::<KeyKind>(scene(&[&[Set(100), Read], &[Set(200)]]), &[Mutant::WarmAnswers]);
}

#[test]
fn compare_and_swap() {
    finds::<KeyKind>(scene(&[&[Read, Swap(100)], &[Swap(200)]]), &[]);
}

#[test]
fn retry() {
    finds::<KeyKind>(
        Scene { retries: 1, ..scene(&[&[Increment], &[Increment]]) },
        &[Mutant::RetryAppliesAgain, Mutant::LostIsRefused],
    );
}

#[test]
fn garbage_collection() {
    let mutants =
        [Mutant::FloorIgnored, Mutant::ForgetsChanged, Mutant::ForgetsWithoutFloor, Mutant::VersionsCounted];
    finds::<KeyKind>(Scene { collections: 1, ..scene(&[&[Set(100), Delete, Set(200)]]) }, &mutants);
    finds::<LockKind>(Scene { collections: 1, ..scene(&[&[Acquire, Release]]) }, &[]);
}

#[test]
fn join() {
    finds::<KeyKind>(Scene { joins: true, ..scene(&[&[Increment]]) }, &[Mutant::GateOpen]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_soft_prepare_beside_a_second_lease() {
    finds::<LockKind>(scene(&[&[Acquire, Release, AcquireAgain], &[Acquire]]), &[Mutant::ProposesOnShown]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_join_beside_two_daemons() {
    let scene = Scene { joins: true, ..scene(&[&[Increment], &[Increment]]) };
    finds::<KeyKind>(scene, &[Mutant::MergeForgetsPromise]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_retry_beside_garbage_collection() {
    let scene = Scene { collections: 1, retries: 1, ..scene(&[&[Increment], &[Delete]]) };
    finds::<KeyKind>(scene, &[Mutant::RetryIgnoresFloor]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_lease_that_expires_beside_an_acquire() {
    finds::<LockKind>(Scene { ticks: 2, ..scene(&[&[Acquire], &[Acquire]]) }, &[]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_three_daemons() {
    finds::<KeyKind>(scene(&[&[Increment], &[Increment], &[Increment]]), &[]);
}
