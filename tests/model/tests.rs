//! Explores the model in `tests/model` completely within bounds, and checks that it finds each
//! mutant.
//!
//! `tests/model/README.md` has the bounds. `tests/run --long model` explores wider ones.

use register_model::bounds::{Bounds, Role, attempt, copied, forgotten, joining, joining_as, promoted};
use register_model::explore;
use register_model::model::{Action, Keeps};
use register_model::mutants::Mutant;
use register_model::properties::AGREEMENT;
use register_model::resize::{self, ResizeMutant};

use Role::{Clear, NoChange, RetryOf, Write};

fn of(roles: &[Role]) -> Bounds {
    Bounds { roles: roles.to_vec(), mirrors: true, ..Bounds::default() }
}

/// One node restarts and joins again.
fn with_join(roles: &[Role]) -> Bounds {
    Bounds { lists: 2, restarts: 1, ..of(roles) }
}

/// Explores all states, and checks that none breaks a rule and that the interesting states were
/// reached.
fn holds(name: &str, bounds: Bounds) {
    let explored = explore(bounds, None);
    println!(
        "{name}: {} states, {} steps deep, {:.1} s",
        explored.states,
        explored.depth,
        explored.took.as_secs_f32()
    );
    assert_eq!(explored.violation, None, "{name}");
    assert!(explored.is_done, "{name}");
    assert!(explored.never.is_empty(), "{name} never reaches: {:?}", explored.never);
}

#[test]
fn model_two_writes_and_a_join() {
    holds("two writes, a join", Bounds { saves: true, ..with_join(&[Write; 2]) });
}

#[test]
fn model_read_and_join() {
    holds("a write, a read, a join", Bounds { saves: true, reads: true, ..with_join(&[Write]) });
    holds("a write, a look, a join", with_join(&[Write, NoChange]));
}

#[test]
fn model_garbage_collection() {
    holds("forgetting", Bounds { forgets: true, ..of(&[Write, Clear, Write]) });
    holds("forgetting and a retry", Bounds { forgets: true, ..of(&[Write, Clear, RetryOf(1)]) });
    holds("forgetting and a join", Bounds { forgets: true, ..with_join(&[Clear]) });
}

// Wider bounds, with the time that each takes on one core.

/// Starts when the first attempt is proposed and no node has accepted it.
fn once_proposed(bounds: Bounds) -> Bounds {
    bounds.after(&[attempt(1, 0, &[0, 1], &[])])
}

#[test]
#[ignore = "15 seconds"]
fn model_lists_prepared_by_message() {
    let bounds = with_join(&[Write]);
    holds("lists by message", Bounds { lists_by_message: true, reads: true, ..bounds });
}

#[test]
fn model_list_finished_by_another_daemon() {
    let bounds = once_proposed(with_join(&[Write]));
    holds("lists finished", Bounds { lists: 3, finishes: true, ..bounds });
}

#[test]
fn model_restarted_join() {
    let bounds = Bounds { lists: 3, restarts: 2, starts_over: true, ..with_join(&[Write]) };
    let accepted = Action::Accept { ballot: 1, node: 2, list: 0 };
    let again = Action::Restart { node: 2, keeps: Keeps::Nothing };
    let join = [joining(Keeps::Everything), copied(&[0])].concat();
    let begun = [attempt(1, 0, &[0, 1], &[]), vec![accepted], join, vec![again]];
    holds("started over", bounds.after(&begun));
}

#[test]
#[ignore = "half a minute"]
fn model_two_successive_joins() {
    holds("two joins", Bounds { lists: 4, restarts: 2, ..with_join(&[Write]) });
}

#[test]
#[ignore = "half a minute"]
fn model_three_writes_and_a_join() {
    // The first write is on node 0 only. The second is based on it, and no node has it yet.
    let begun = [attempt(1, 0, &[0, 1], &[0]), attempt(2, 0, &[0, 2], &[])];
    holds("three writes, a join", with_join(&[Write; 3]).after(&begun));
}

#[test]
#[ignore = "a minute and a half"]
fn model_two_writes_a_read_and_a_join() {
    holds("two writes, a read, a join", Bounds { reads: true, ..once_proposed(with_join(&[Write; 2])) });
}

#[test]
#[ignore = "a minute"]
fn model_garbage_collection_during_joins() {
    let bounds = once_proposed(with_join(&[Clear, Write]));
    holds("forgetting, a write, a join", Bounds { forgets: true, ..bounds });
}

/// Only node 0 has the first value, and the others have promised the second ballot. They join in turn.
fn second_join(roles: &[Role]) -> Bounds {
    Bounds { lists: 4, restarts: 2, mirrors: false, ..of(roles) }.after(&[
        attempt(1, 0, &[0, 1], &[0]),
        attempt(2, 0, &[1, 2], &[]),
        joining(Keeps::Nothing),
        copied(&[0, 1]),
        promoted(),
        joining_as(3, 1, Keeps::Nothing),
    ])
}

#[test]
fn model_garbage_collection_after_two_joins() {
    let explored = explore(Bounds { forgets: true, ..second_join(&[Clear, Write]) }, None);
    assert!(explored.is_done && explored.violation.is_none(), "{:?}", explored.violation);
}

/// Two writes are based on an empty value. Nodes 0 and 2 have promised the higher ballot, and node 0
/// has then removed its record. If node 2 restarts, only the floor of node 0 shows that promise.
#[test]
fn model_join_after_partial_removal() {
    let bounds = Bounds { forgets: true, ..with_join(&[Clear, Write, Write]) }.after(&[
        attempt(1, 0, &[0, 1], &[0, 1, 2]),
        attempt(2, 0, &[0, 1], &[]),
        attempt(3, 0, &[0, 2], &[]),
        forgotten(1, 0, 0b001),
    ]);
    let explored = explore(bounds.clone(), None);
    println!("partial removal: {} states, {:.1} s", explored.states, explored.took.as_secs_f32());
    assert_eq!(explored.violation, None);
    assert!(explored.is_done);

    let broken = explore(bounds, Some(Mutant::PromiseIgnoresFloor)).violation.map(|(rule, _)| rule);
    assert_eq!(broken, Some(AGREEMENT), "these bounds must lose a value if the join ignores the floor");
}

/// For each mutant, the steps before the exploration, and the bounds. Without the mutant the same
/// exploration finds nothing.
fn mutants() -> Vec<(Mutant, Bounds)> {
    let plain = |roles: &[Role]| Bounds { mirrors: false, ..of(roles) };
    let join = |roles: &[Role]| Bounds { mirrors: false, ..with_join(roles) };
    let reads = |bounds: Bounds| Bounds { reads: true, ..bounds };
    let forgets = |bounds: Bounds| Bounds { forgets: true, ..bounds };
    let everything = || joining(Keeps::Everything);
    // Node 2 has restarted, and node 0 does not have the list yet in which it is joining.
    let late = Action::AcceptList { ballot: 1, node: 0 };
    let noticed = || everything()[..5].iter().copied().filter(|step| *step != late).collect::<Vec<_>>();
    // The first write is proposed, and no node has it yet.
    let proposed = || attempt(1, 0, &[0, 1], &[]);
    // All nodes have the first write. The second one removes the value, and is proposed.
    let freed = || [attempt(1, 0, &[0, 1], &[0, 1, 2]), attempt(2, 0, &[0, 1], &[])].concat();
    let accepted = |ballot, nodes: &[usize]| -> Vec<Action> {
        nodes.iter().map(|node| Action::Accept { ballot, node: *node, list: 0 }).collect()
    };
    let all = &[0, 1, 2];
    vec![
        (Mutant::IncarnationNotChecked, reads(join(&[Write]))),
        (Mutant::NoGate, reads(join(&[Write])).after(&[proposed()])),
        (
            Mutant::PromotedEarly,
            reads(join(&[Write])).after(&[proposed(), accepted(1, &[0, 2]), everything()]),
        ),
        (Mutant::CopiedFromOne, reads(join(&[Write])).after(&[proposed()])),
        (Mutant::CopiedTooSoon, reads(join(&[Write])).after(&[proposed(), accepted(1, &[2]), noticed()])),
        (Mutant::BegunTwice, reads(join(&[Write])).after(&[proposed()])),
        (
            Mutant::MergeForgetsPromise,
            join(&[Write, Write]).after(&[proposed(), attempt(2, 0, &[0, 2], &[])]),
        ),
        (Mutant::LiveWhileJoining, join(&[Write, Write]).after(&[proposed(), attempt(2, 0, &[0, 2], &[])])),
        (
            Mutant::BegunAfterRestart,
            Bounds { restarts: 2, ..reads(join(&[Write])) }.after(&[
                proposed(),
                accepted(1, &[0, 2]),
                everything(),
            ]),
        ),
        // The first write is on node 0 only. The second is not based on it.
        (
            Mutant::CopiedCounts,
            reads(join(&[Write, Write])).after(&[
                attempt(1, 0, &[0, 1], &[0]),
                attempt(2, 0, &[1, 2], &[]),
                everything(),
            ]),
        ),
        (
            Mutant::CopiedAnswersAgain,
            join(&[Write, Write]).after(&[
                attempt(1, 0, &[0, 1], &[0]),
                attempt(2, 0, &[1, 2], &[]),
                everything(),
            ]),
        ),
        (Mutant::EqualBallotsSuffice, reads(second_join(&[Write, Write]))),
        // Node 2 loses its vote in a join, so the second write misses it. Then its old files come back.
        (
            Mutant::FlagFromFiles,
            reads(second_join(&[Write, Write])).after(&[
                attempt(1, 0, &[0, 1], &[2]),
                [&everything()[..1], &[Action::Save { node: 2 }], &everything()[1..]].concat(),
                copied(&[0, 1]),
                promoted(),
                (1..=2).map(|ballot| Action::SendAgain { ballot, list: 2 }).collect(),
                vec![Action::Accept { ballot: 1, node: 0, list: 2 }],
                attempt(2, 2, &[1, 2], &[]),
                joining_as(3, 2, Keeps::Saved),
            ]),
        ),
        (Mutant::NoFloor, forgets(plain(&[Write, Clear, Write])).after(&[freed()])),
        (Mutant::ForgottenByQuorum, forgets(plain(&[Write, Clear, Write])).after(&[freed()])),
        (Mutant::RetryIgnoresFloor, forgets(plain(&[Write, Clear, RetryOf(1)])).after(&[freed()])),
        // Node 2 is saved with the first write, before that is overwritten and its record removed.
        (
            Mutant::KeepsOldData,
            Bounds { saves: true, ..forgets(join(&[Write, Clear, Write])) }.after(&[
                attempt(1, 0, &[0, 1], all),
                vec![Action::Save { node: 2 }],
                attempt(2, 0, &[0, 1], all),
                forgotten(2, 0, 0b111),
                joining(Keeps::Saved),
            ]),
        ),
        // The record is removed before the node restarts that can still get the first write.
        (
            Mutant::MergeForgetsFloor,
            forgets(join(&[Write, Clear, Write])).after(&[
                freed(),
                accepted(2, all),
                forgotten(2, 0, 0b111),
                everything(),
            ]),
        ),
        // The records have only promises, and node 1 lacks the higher one. Neither attempt clears the
        // value, because the loss of an empty value breaks no rule.
        (
            Mutant::PromiseIgnoresFloor,
            forgets(join(&[Write, Write])).after(&[proposed(), attempt(2, 0, &[0, 2], &[])]),
        ),
        // The copy has the first write, the members have the second.
        (
            Mutant::ForgottenWhileJoining,
            forgets(join(&[Write, Clear, Write])).after(&[
                freed(),
                everything(),
                copied(&[0, 1]),
                vec![Action::SendAgain { ballot: 2, list: 1 }],
                (0..2).map(|node| Action::Accept { ballot: 2, node, list: 1 }).collect(),
            ]),
        ),
        // The same, with a complete copy.
        (
            Mutant::MergedAfterEnd,
            forgets(join(&[Write, Clear, Write])).after(&[
                freed(),
                everything(),
                copied(&[0, 1]),
                promoted(),
            ]),
        ),
    ]
}

#[test]
fn model_finds_every_mutant() {
    for (mutant, bounds) in mutants() {
        let given = bounds.after.len();
        let explored = explore(bounds, Some(mutant));
        let (name, steps) = explored.violation.clone().unwrap_or_default();
        println!(
            "{mutant:?}: {} steps ({given} of them given): {name}; {} states, {:.1} s",
            steps.len(),
            explored.states,
            explored.took.as_secs_f32()
        );
        if std::env::var_os("MODEL_TRACE").is_some() {
            steps.iter().for_each(|step| println!("    {step:?}"));
        }
        assert!(explored.violation.is_some(), "{mutant:?} shows nothing");
    }
}

/// A round under a list needs q answers from nodes that have the list and vote under it. With N = 3
/// that is as strict as reading the list as committed.
#[test]
fn member_list_check_replaces_committed_list_reads() {
    let second_write = with_join(&[Write, Write]).after(&[attempt(1, 0, &[0, 1], &[])]);
    for bounds in [Bounds { reads: true, ..with_join(&[Write]) }, second_write] {
        let explored = explore(bounds, Some(Mutant::GoesByUncommittedList));
        println!("{} states, {:.1} s", explored.states, explored.took.as_secs_f32());
        assert_eq!(explored.violation, None);
        assert!(explored.is_done);
    }
}

#[test]
fn model_holds_from_the_mutants_starting_points() {
    for (mutant, bounds) in mutants().into_iter().filter(|(_, bounds)| !bounds.after.is_empty()) {
        let explored = explore(Bounds { mirrors: true, ..bounds }, None);
        println!("{mutant:?}: {} states, {:.1} s", explored.states, explored.took.as_secs_f32());
        assert_eq!(explored.violation, None, "{mutant:?}");
        assert!(explored.is_done, "{mutant:?}");
    }
}

/// The voters of successive lists, one bit for each node.
const GROWING: &[u8] = &[0b00111, 0b01111, 0b11111];
const SHRINKING: &[u8] = &[0b11111, 0b01111, 0b00111];
const REPLACING: &[u8] = &[0b00111, 0b01111, 0b01110];
const FROM_ONE: &[u8] = &[0b001, 0b011, 0b111, 0b110, 0b100];

#[test]
fn model_changes_of_size() {
    let data = [GROWING, SHRINKING, REPLACING, FROM_ONE].map(|lists| resize::data::explore(lists, None));
    for explored in data.into_iter().chain([resize::lists::explore(None)]) {
        println!("{explored:?}");
        assert!(explored.violation.is_none() && explored.completes, "{explored:?}");
    }
}

#[test]
fn model_finds_every_mutant_of_a_resize() {
    let data = [
        (ResizeMutant::AddedEmpty, GROWING),
        (ResizeMutant::RemovedUndrained, REPLACING),
        (ResizeMutant::DrainIgnoresPromises, REPLACING),
        (ResizeMutant::DrainWithoutAgreement, SHRINKING),
        (ResizeMutant::AddedUnflagged, GROWING),
        (ResizeMutant::VotesKept, REPLACING),
    ];
    for (mutant, lists) in data {
        assert!(resize::data::explore(lists, Some(mutant)).violation.is_some(), "{mutant:?} shows nothing");
    }
    assert!(resize::lists::explore(Some(ResizeMutant::PlanUncommitted)).violation.is_some());
}
