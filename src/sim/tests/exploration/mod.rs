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

use self::calls::Call::{self, Acquire, Delete, Extend, Increment, Read, Release, Set, Swap, Wait};
use self::calls::Subject;
use self::cluster::Scene;
use self::search::explore;

fn scene(clients: &'static [&'static [Call]]) -> Scene {
    Scene { clients, creates: false, retries: 0, ticks: 0, collections: 0, joins: false }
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
    ];
    finds::<LockKind>(scene(&[&[Acquire], &[Acquire]]), &mutants);
}

#[test]
fn two_creations() {
    let scene = Scene { creates: true, ..scene(&[&[Acquire], &[Acquire]]) };
    finds::<LockKind>(
        scene,
        &[Mutant::CreatedByQuorum, Mutant::CreatesOverPromise, Mutant::CreatesUnderOwnBallot],
    );
    // The fault that d60ae4c6 has repaired. Either rule prevents it.
    breaks::<LockKind>(scene, &[Mutant::FinishesOnShown, Mutant::FinishesAnyCreation]);
}

#[test]
fn release_beside_a_waiter() {
    finds::<LockKind>(scene(&[&[Acquire, Release], &[Wait]]), &[]);
}

#[test]
fn leases_while_time_passes() {
    finds::<LockKind>(Scene { ticks: 1, ..scene(&[&[Acquire], &[Acquire]]) }, &[Mutant::ExpiredEarly]);
    finds::<LockKind>(Scene { ticks: 2, ..scene(&[&[Acquire, Extend]]) }, &[]);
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
        &[Mutant::RetryAppliesAgain],
    );
}

#[test]
fn garbage_collection() {
    finds::<KeyKind>(Scene { collections: 1, ..scene(&[&[Set(100), Delete, Set(200)]]) }, &[]);
    finds::<LockKind>(Scene { collections: 1, creates: true, ..scene(&[&[Acquire, Release]]) }, &[]);
}

#[test]
fn join() {
    finds::<KeyKind>(Scene { joins: true, ..scene(&[&[Increment]]) }, &[]);
}
