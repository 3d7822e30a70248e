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
use majorityd_engine::runtime::tiny_limits::TinyLimits;

use self::calls::Call::{
    self, Acquire, AcquireAgain, Delete, Extend, ExtendBriefly, Increment, Read, Release, Set, SetWithTtl,
    Swap, Wait,
};
use self::calls::Subject;
use self::cluster::Scene;
use self::search::explore;

fn scene(clients: &'static [&'static [Call]]) -> Scene {
    Scene {
        clients,
        created: None,
        retries: 0,
        ticks: 0,
        clock_step: 0,
        collections: 0,
        joins: false,
        has_bystander: false,
        has_ids: false,
    }
}

/// Checks the real code. Then checks that the scene breaks a promise without each of these mechanisms.
fn finds<K: Subject>(scene: Scene, mutants: &[Mutant]) {
    let states = explore::<K>(scene).unwrap_or_else(|trace| panic!("{scene:?}\n{trace}"));
    println!("{scene:?}: {states} states");
    mutants.iter().for_each(|mutant| breaks::<K>(scene, &[*mutant]));
}

fn breaks<K: Subject>(scene: Scene, mutants: &[Mutant]) {
    // No scene has damaged records, and these checks would take what some mutants store for damage.
    // The invariants would refuse it.
    let checks = [Mutant::ValuesUncompared, Mutant::PromiseUnchecked, Mutant::InvariantsUnchecked];
    let _out = Vec::from_iter(mutants.iter().chain(&checks).map(|mutant| switch_on(*mutant)));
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
        Mutant::ChangesetThaws,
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
    finds::<LockKind>(Scene { ticks: 1, ..scene(&[&[Acquire, ExtendBriefly]]) }, &[Mutant::ExtendShortens]);
}

/// The daemons believe the nodes' clocks here. Real ones also measure how much time has passed.
#[test]
fn one_wrong_clock() {
    let steps = |ticks, clock_step, clients| Scene { ticks, clock_step, ..scene(clients) };
    finds::<KeyKind>(steps(0, 12, &[&[SetWithTtl(100)]]), &[Mutant::ExpiredByOne]);
    finds::<LockKind>(steps(2, 12, &[&[Acquire, Extend]]), &[Mutant::ExpiredByAnyStamp]);
    finds::<LockKind>(steps(2, -6, &[&[Acquire]]), &[]);
}

#[test]
fn key_that_expires() {
    finds::<KeyKind>(Scene { ticks: 2, ..scene(&[&[SetWithTtl(100), Read]]) }, &[Mutant::AbsentUnagreed]);
}

#[test]
fn daemons_that_draw_the_same_token() {
    // These two mechanisms back each other up.
    let scene = scene(&[&[Set(100)], &[Set(200)]]);
    finds::<KeyKind>(scene, &[]);
    breaks::<KeyKind>(scene, &[Mutant::PrepareByBallot, Mutant::NextNotPromised]);
}

#[test]
fn warm_promises() {
    finds::<LockKind>(scene(&[&[Acquire, Extend, Release]]), &[Mutant::WarmTwice]);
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
fn retry_after_later_changes_of_another_daemon() {
    let scene = Scene { retries: 1, has_bystander: true, ..scene(&[&[Increment], &[Increment, Increment]]) };
    finds::<KeyKind>(scene, &[Mutant::RetryIgnoresHistory]);
}

#[test]
fn retry_after_its_base_has_left_the_history() {
    let clients: &[&[Call]] = &[&[Increment], &[Increment, Increment, Increment]];
    let scene = Scene { retries: 1, has_bystander: true, ..scene(clients) };
    finds::<KeyKind>(scene, &[Mutant::HistoryDropsOthers]);
    for entries in 0..=2 {
        let _limits = TinyLimits::new(entries);
        finds::<KeyKind>(scene, if entries == 0 { &[Mutant::RetryAssumesHistory] } else { &[] });
    }
}

#[test]
fn own_repeat_beside_a_full_list_of_request_ids() {
    let clients: &[&[Call]] = &[&[Increment], &[Increment, Increment, Increment]];
    for entries in 1..=2 {
        let _limits = TinyLimits::new(entries);
        let scene = Scene { retries: 1, has_bystander: true, has_ids: true, ..scene(clients) };
        finds::<KeyKind>(scene, &[Mutant::RepeatTrustsFullList]);
    }
}

#[test]
#[ignore = "tests/run --long"]
fn large_two_retries_without_a_history() {
    let _limits = TinyLimits::new(0);
    finds::<KeyKind>(
        Scene { retries: 2, ..scene(&[&[Increment], &[Increment]]) },
        &[Mutant::RetryCountsFromLast],
    );
}

#[test]
fn retry_after_the_removal_of_its_record() {
    let removal = |clients| Scene { retries: 1, collections: 1, has_bystander: true, ..scene(clients) };
    finds::<KeyKind>(
        removal(&[&[Increment], &[Delete, Set(100)]]),
        &[Mutant::RetryIgnoresFloor, Mutant::RetryTrustsNewRecord],
    );
    finds::<KeyKind>(removal(&[&[Increment], &[Set(100), Read, Delete]]), &[Mutant::RetryAssumesHistory]);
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
    let scene = Scene { joins: true, ..scene(&[&[Increment]]) };
    finds::<KeyKind>(scene, &[Mutant::GateOpen, Mutant::MixedLists]);
    // These two mechanisms back each other up.
    breaks::<KeyKind>(scene, &[Mutant::ServesWithoutIncarnation, Mutant::IncarnationIgnored]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_join_beside_garbage_collection() {
    let scene = Scene { joins: true, collections: 1, ..scene(&[&[Set(100), Delete]]) };
    finds::<KeyKind>(scene, &[Mutant::KeepsOldData]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_extensions_beside_a_wrong_clock() {
    let scene = Scene { ticks: 2, clock_step: 12, ..scene(&[&[Acquire, Extend, Extend]]) };
    finds::<LockKind>(scene, &[Mutant::StampsWithoutBallot]);
}

#[test]
#[ignore = "tests/run --long"]
fn large_retry_while_a_lease_expires() {
    let scene = Scene { ticks: 2, retries: 1, ..scene(&[&[Acquire, AcquireAgain]]) };
    finds::<LockKind>(scene, &[Mutant::AnswersWithoutAccept]);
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
    finds::<KeyKind>(scene, &[Mutant::MergeForgetsPromise, Mutant::MergeUnmarked]);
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
